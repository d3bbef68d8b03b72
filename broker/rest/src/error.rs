//! Why a request or a record fails, with the codes that clients of the REST proxy API know.

use std::sync::Arc;

use ottla_registry::Refusal;
use ottla_wire::error_code::ErrorCode;
use serde::Serialize;

use crate::limits::MESSAGE_CHARACTERS_MAX;

pub(crate) type Result<T> = std::result::Result<T, RestError>;

/// An `error_code`. Its first three digits are the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Code(u32);

impl Code {
    pub(crate) const BAD_REQUEST: Self = Self(400);
    pub(crate) const KAFKA_REFUSES: Self = Self(40002);
    pub(crate) const FORBIDDEN: Self = Self(40301);
    pub(crate) const NOT_SIGNED_IN: Self = Self(40101);
    pub(crate) const NOT_FOUND: Self = Self(404);
    pub(crate) const NO_TOPIC: Self = Self(40401);
    pub(crate) const NO_PARTITION: Self = Self(40402);
    pub(crate) const NO_INSTANCE: Self = Self(40403);
    pub(crate) const WRONG_METHOD: Self = Self(405);
    pub(crate) const WRONG_FORMAT: Self = Self(40601);
    pub(crate) const TOO_SLOW: Self = Self(408);
    pub(crate) const NAME_TAKEN: Self = Self(40902);
    pub(crate) const WRONG_STATE: Self = Self(40903);
    pub(crate) const TOO_LARGE: Self = Self(413);
    pub(crate) const WRONG_CONTENT_TYPE: Self = Self(415);
    pub(crate) const INVALID: Self = Self(422);
    pub(crate) const NO_KEY_SCHEMA: Self = Self(42201);
    pub(crate) const NO_VALUE_SCHEMA: Self = Self(42202);
    pub(crate) const SCHEMA_MISMATCH: Self = Self(42203);
    pub(crate) const INVALID_SETTING: Self = Self(42204);
    pub(crate) const INVALID_SCHEMA: Self = Self(42205);
    pub(crate) const INVALID_PAYLOAD: Self = Self(42206);
    pub(crate) const UNREADABLE_RECORD: Self = Self(42207);
    pub(crate) const TOO_MANY: Self = Self(429);
    pub(crate) const FAILED: Self = Self(50002);
    pub(crate) const TRY_AGAIN: Self = Self(50003);
    pub(crate) const NO_BROKER: Self = Self(50302);

    pub(crate) fn because(self, message: impl AsRef<str>) -> RestError {
        let message: String = message.as_ref().chars().take(MESSAGE_CHARACTERS_MAX).collect();
        RestError { code: self, message: message.into(), kafka: None }
    }
}

/// Why a request or a record fails. It serializes as the body of the response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RestError {
    pub(crate) code: Code,
    /// Shared, because thousands of records can fail for one reason.
    pub(crate) message: Arc<str>,
    /// Kafka's code for the cause, if it has one.
    pub(crate) kafka: Option<ErrorCode>,
}

impl RestError {
    /// The HTTP status.
    pub fn status(&self) -> u16 {
        let Code(code) = self.code;
        u16::try_from(if code < 1_000 { code } else { code / 100 }).unwrap_or(500)
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_retriable(&self) -> bool {
        [Code::TRY_AGAIN, Code::NO_BROKER, Code::TOO_MANY].contains(&self.code)
    }

    /// Puts what the error is about in front of its message.
    pub(crate) fn about(self, subject: impl std::fmt::Display) -> Self {
        Self { kafka: self.kafka, ..self.code.because(format!("{subject}: {self}")) }
    }

    pub(crate) fn stopping() -> Self {
        Code::NO_BROKER.because("this node is stopping; use another one")
    }

    /// The error for a broker's code, with the broker's own words if it has any.
    pub(crate) fn of_kafka(error: ErrorCode, message: Option<&str>) -> Self {
        let code = match error {
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed => Code::FORBIDDEN,
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => Code::TOO_LARGE,
            ErrorCode::ThrottlingQuotaExceeded => Code::TOO_MANY,
            ErrorCode::UnknownServerError => Code::FAILED,
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration | ErrorCode::UnknownMemberId => {
                Code::WRONG_STATE
            }
            _ if error.is_retriable() => Code::TRY_AGAIN,
            _ => Code::KAFKA_REFUSES,
        };
        let message = message.filter(|message| !message.is_empty()).unwrap_or(error.message());
        Self { kafka: Some(error), ..code.because(format!("{message} ({})", error.name())) }
    }
}

impl Serialize for RestError {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serde_json::json!({ "error_code": self.code, "message": &*self.message }).serialize(serializer)
    }
}

impl From<ErrorCode> for RestError {
    fn from(error: ErrorCode) -> Self {
        Self::of_kafka(error, None)
    }
}

/// The registry's codes mean other things here, so only their kind is kept.
impl From<Refusal> for RestError {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal.status() {
            401 | 403 => Code::FORBIDDEN,
            429 => Code::TOO_MANY,
            500.. => Code::TRY_AGAIN,
            _ => Code::INVALID_SCHEMA,
        };
        code.because(format!("schema registry: {}", refusal.message))
    }
}

/// Fails unless the error code of a Kafka response is 0.
pub(crate) fn check(error_code: i16) -> Result<()> {
    if error_code == 0 { Ok(()) } else { Err(ErrorCode::from_code(error_code).into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_errors_get_a_status_and_say_whether_to_try_again() {
        for (code, expected) in [
            (ErrorCode::TopicAuthorizationFailed, (403, false)),
            (ErrorCode::MessageTooLarge, (413, false)),
            (ErrorCode::NotLeaderOrFollower, (500, true)),
            (ErrorCode::TopicAlreadyExists, (400, false)),
        ] {
            let error = RestError::from(code).about("topic");
            assert_eq!((error.status(), error.is_retriable()), expected);
            assert_eq!(error.kafka, Some(code));
        }
    }

    #[test]
    fn long_messages_are_cut() {
        assert_eq!(Code::INVALID.because("é".repeat(9_999)).message.chars().count(), MESSAGE_CHARACTERS_MAX);
    }
}
