//! An answer that waits to be sent. Its memory is counted from the moment when it is complete, also while it waits for earlier
//! answers.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use ottla_security::holdings::Holding;
use ottla_security::recipient::{AnswerCharge, Recipient};
use ottla_wire::api::ApiKey;

use crate::Response;

/// Requests that are answered in few bytes, or out of files, and that keep a cluster going: they are served also where there is no memory
/// for answers.
const STEADY: [ApiKey; 7] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::OffsetCommit,
    ApiKey::Heartbeat,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ApiVersions,
    ApiKey::WriteTxnMarkers,
];

/// Whether this is the code of one of [`STEADY`].
pub(super) fn is_steady(api: i16) -> bool {
    STEADY.iter().any(|steady| steady.code() == api)
}

/// What a connection remembers of a request until its answer is there.
#[derive(Clone, Copy)]
pub(super) struct Asked {
    pub(super) api: i16,
    /// What the request takes while it waits. The records of a Produce request are in the log by then, and its handler counts the rest.
    pub(super) held_bytes: usize,
}

impl Asked {
    pub(super) fn of(frame: &[u8]) -> Self {
        let api = frame.first_chunk().map_or(-1, |code| i16::from_be_bytes(*code));
        Self { api, held_bytes: if api == ApiKey::Produce.code() { 0 } else { frame.len() } }
    }
}

/// An answer that is there.
pub(super) struct Arrived {
    pub(super) response: Response,
    pub(super) charge: Option<AnswerCharge>,
    /// Bytes of the request, if it had to wait.
    pub(super) waited_bytes: usize,
    /// Counts it while it is queued behind another answer.
    pub(super) parked: Option<Holding>,
}

impl Arrived {
    pub(super) fn new(response: Response, asked: Asked, recipient: &Recipient) -> Self {
        // Data in files needs no memory.
        let of_files: u64 = response.files.iter().map(|range| range.length).sum();
        let bytes =
            response.segments.length().saturating_sub(usize::try_from(of_files).unwrap_or(usize::MAX));
        Self { charge: recipient.charge(asked.api, bytes), response, waited_bytes: 0, parked: None }
    }
}

/// An answer that is there or comes later.
pub(super) enum InFlight {
    Here(Option<Arrived>),
    Later(Pin<Box<dyn Future<Output = Response> + Send>>, Asked, Arc<Recipient>, Option<Holding>),
}

impl Future for InFlight {
    type Output = Arrived;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Arrived> {
        match &mut *self {
            // It is asked once.
            Self::Here(arrived) => arrived.take().map_or(Poll::Pending, Poll::Ready),
            // The connection is about to end. Many answers can become possible at once, and it would build them all first.
            Self::Later(_, _, recipient, _) if recipient.must_give_back() => Poll::Pending,
            Self::Later(answer, asked, recipient, parked) => {
                let response = ready!(answer.as_mut().poll(task));
                Poll::Ready(Arrived {
                    waited_bytes: asked.held_bytes,
                    parked: parked.take(),
                    ..Arrived::new(response, *asked, recipient)
                })
            }
        }
    }
}
