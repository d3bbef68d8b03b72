//! Shared code of the handlers that send a change to the controller.

use std::time::Duration;

use ottla_link::{Question, SubmitError};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use crate::context::BrokerContext;

/// A client that asks for longer than this is answered sooner all the same.
const PATIENCE_MAX: Duration = Duration::from_secs(120);
/// A change is tried for at least this long, however impatient the client: it may be committed anyway.
const PATIENCE_MIN: Duration = Duration::from_millis(500);

/// How long a change is tried whose request names no timeout: `request.timeout.ms` of Kafka's brokers.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// What a client is told whose changes of the metadata come too fast.
pub(super) const QUOTA_EXCEEDED: &str = "The throttling quota has been exceeded.";

/// How long to wait for the controller, from a request's timeout.
pub(super) fn patience(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).clamp(PATIENCE_MIN, PATIENCE_MAX)
}

/// Bytes of a command at most in which the partitions of a request stand with the names of their topics.
const FLAT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Of a partition, beside its topic's name.
const FLAT_PARTITION_BYTES: usize = 64;

/// Whether a request whose partitions are to stand one by one, each with the name of its topic, is of a size to do so: a long name and
/// many partitions would be thousands of times the request. Takes the names and how many partitions stand below each.
pub(super) fn check_flat<'a>(
    topics: impl IntoIterator<Item = (&'a Text, usize)>,
) -> Result<(), (ErrorCode, String)> {
    let of =
        |(name, count): (&Text, usize)| count.saturating_mul(name.as_bytes().len() + FLAT_PARTITION_BYTES);
    let bytes = topics.into_iter().map(of).fold(0, usize::saturating_add);
    if bytes <= FLAT_BYTES_MAX {
        return Ok(());
    }
    let message = "the request contains too many partitions: split it into several requests".to_owned();
    Err((ErrorCode::InvalidRequest, message))
}

/// Kafka's error code of a controller's answer.
pub(super) fn code_of(code: i32) -> ErrorCode {
    i16::try_from(code).map_or(ErrorCode::UnknownServerError, ErrorCode::from_code)
}

/// The texts of errors: none where there is no error.
pub(super) fn message_of(error_code: i32, message: String) -> Option<Text> {
    (error_code != 0).then(|| Text::from(message))
}

/// Has the controller carry out a change and waits until this broker has seen it, so that the client's next request does;
/// `Err`: it was refused as a whole.
pub(super) async fn submit<R>(
    context: &BrokerContext,
    question: impl Into<Question<R>>,
    patience: Duration,
) -> Result<R, (ErrorCode, String)> {
    let decided = context.controller.submit(question, patience).await.map_err(|error| match error {
        SubmitError::Link(error) => (ErrorCode::RequestTimedOut, error.to_string()),
        SubmitError::Refused(code, message) => (code, message),
    })?;
    if decided.index > 0 {
        context.image.wait_for(decided.index, patience).await;
    }
    Ok(decided.reply)
}

/// Kafka's number of a controller's error, which is always one of Kafka's.
pub(super) fn number_of(error_code: i32) -> i16 {
    i16::try_from(error_code).unwrap_or(-1)
}
