//! Limits for requests and answers that can be streams: they end when the caller's login does, and answers count towards the memory for
//! clients until they are read.
//!
//! As on a Kafka listener, what has arrived before the login ends is still carried out and answered.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use hyper::body::{Frame, SizeHint};
use ottla_security::Unread;
use ottla_security::asker::Asker;
use tokio::time::{Instant, Sleep};

/// After its login has ended, a stream has this long to tell the client what became of its last records.
const LAST_ANSWERS_MAX: Duration = Duration::from_secs(5);

/// The whole body of a request. `None`: it is longer than `bytes_max`, or it broke off.
///
/// Each part is copied as it arrives. A part of one byte would otherwise keep a whole read buffer of its connection.
pub async fn read_body(body: Body, bytes_max: usize) -> Option<Bytes> {
    let (mut parts, mut whole) = (body.into_data_stream(), Vec::new());
    while let Some(part) = parts.next().await {
        let part = part.ok().filter(|part| whole.len() + part.len() <= bytes_max)?;
        whole.extend_from_slice(&part);
    }
    whole.shrink_to_fit();
    Some(whole.into())
}

/// The body of a request, which fails if it is not complete at `ends_at`.
pub(super) fn request(body: Body, ends_at: Option<Instant>) -> Body {
    if ends_at.is_none() || body.is_end_stream() { body } else { Limited::around(body, None, ends_at) }
}

/// An answer to a caller whose login ends at `ends_at`.
pub(super) fn answer(
    response: Response,
    unread: Arc<Unread>,
    client: Asker,
    ends_at: Option<Instant>,
) -> Response {
    let is_stream =
        response.size_hint().exact().is_none() && !response.headers().contains_key(CONTENT_LENGTH);
    let ends_at = ends_at.filter(|_| is_stream).and_then(|at| at.checked_add(LAST_ANSWERS_MAX));
    response.map(|body| Limited::around(body, Some((unread, client)), ends_at))
}

struct Limited {
    inner: Body,
    unread: Option<(Arc<Unread>, Asker)>,
    end: Option<Pin<Box<Sleep>>>,
}

impl Limited {
    fn around(inner: Body, unread: Option<(Arc<Unread>, Asker)>, ends_at: Option<Instant>) -> Body {
        Body::new(Self { inner, unread, end: ends_at.map(|at| Box::pin(tokio::time::sleep_until(at))) })
    }
}

impl HttpBody for Limited {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // A timer that is due only fires after it has been polled once.
        if let Some(end) = &mut self.end
            && (end.deadline() <= Instant::now() || end.as_mut().poll(task).is_ready())
        {
            let message =
                "the token has expired, or connections.max.reauth.ms has passed: send a new request";
            return Poll::Ready(Some(Err(axum::Error::new(message))));
        }
        let next = ready!(Pin::new(&mut self.inner).poll_frame(task));
        Poll::Ready(match (next, &self.unread) {
            (Some(Ok(frame)), Some((unread, client))) => {
                Some(Ok(frame.map_data(|bytes| unread.count(client, bytes))))
            }
            (next, _) => next,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};
    use http_body_util::BodyExt;
    use ottla_security::Memory;

    use super::*;

    /// Has three bytes and then stays open.
    fn open_stream() -> Body {
        Body::from_stream(stream::iter([Ok::<_, std::io::Error>("one")]).chain(stream::pending()))
    }

    #[tokio::test]
    async fn a_request_ends_with_its_login_whether_it_is_silent_or_not() {
        let mut body = request(open_stream(), Some(Instant::now() + Duration::from_secs(1)));
        assert!(body.frame().await.unwrap().is_ok());
        assert!(body.frame().await.unwrap().is_err());
        assert!(request(open_stream(), Some(Instant::now())).frame().await.unwrap().is_err());
    }

    #[tokio::test]
    async fn a_stream_of_answers_ends_after_the_login_and_a_complete_answer_is_delivered() {
        let first = async |body, ended| {
            answer(Response::new(body), Arc::default(), Asker::default(), Some(ended)).frame().await.unwrap()
        };
        assert!(first(open_stream(), Instant::now()).await.is_ok());
        assert!(first(open_stream(), Instant::now() - LAST_ANSWERS_MAX).await.is_err());
        assert!(first(Body::from("all"), Instant::now() - LAST_ANSWERS_MAX).await.is_ok());
    }

    #[tokio::test]
    async fn each_part_of_an_answer_counts_until_it_is_sent() {
        let memory: &'static Memory = Box::leak(Box::default());
        let mut body =
            answer(Response::new(open_stream()), Arc::new(Unread::new(memory)), Asker::default(), None);
        let part = body.frame().await;
        assert_eq!(memory.held(), 3);
        drop(part);
        assert_eq!(memory.held(), 0);
    }

    #[tokio::test]
    async fn a_body_that_is_arriving_keeps_no_read_buffer() {
        let buffer = Bytes::from(vec![0; 8 << 10]);
        let parts = stream::iter([Ok::<_, std::io::Error>(buffer.slice(..1))]).chain(stream::pending());
        let mut reading = Box::pin(read_body(Body::from_stream(parts), 100));
        assert!((&mut reading).now_or_never().is_none());
        assert!(buffer.is_unique());
        assert_eq!(read_body(Body::from("all"), 3).await.unwrap(), "all");
        assert!(read_body(open_stream(), 2).await.is_none());
    }
}
