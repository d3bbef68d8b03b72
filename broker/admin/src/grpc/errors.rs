//! Errors as gRPC statuses.

use ottla_wire::error_code::ErrorCode;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::operations::{AdminError, Kind};

/// A refusal with Kafka's code and what to do in the trailers.
pub(super) fn status(code: Code, error: ErrorCode, message: &str, hint: &str) -> Status {
    let mut status = Status::new(code, message);
    if let Ok(value) = MetadataValue::try_from(error.name()) {
        status.metadata_mut().insert("ottla-error-code", value);
    }
    if let Some(value) =
        Some(hint).filter(|hint| !hint.is_empty()).and_then(|hint| MetadataValue::try_from(hint).ok())
    {
        status.metadata_mut().insert("ottla-hint", value);
    }
    status
}

impl From<AdminError> for Status {
    fn from(error: AdminError) -> Self {
        let code = match error.kind {
            Kind::InvalidArgument => Code::InvalidArgument,
            Kind::NotFound => Code::NotFound,
            Kind::AlreadyExists => Code::AlreadyExists,
            Kind::FailedPrecondition => Code::FailedPrecondition,
            Kind::PermissionDenied => Code::PermissionDenied,
            Kind::Unauthenticated => Code::Unauthenticated,
            Kind::ResourceExhausted => Code::ResourceExhausted,
            Kind::Unavailable => Code::Unavailable,
        };
        status(code, error.code, &error.message, &error.hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_the_code_and_the_hint_in_its_trailers() {
        let error = AdminError::new(Kind::NotFound, ErrorCode::UnknownTopicOrPartition, "no topic", "look");
        let status = Status::from(error);
        let text = |key| status.metadata().get(key).unwrap().to_str().unwrap();
        assert_eq!((status.code(), status.message()), (Code::NotFound, "no topic"));
        assert_eq!((text("ottla-error-code"), text("ottla-hint")), ("UNKNOWN_TOPIC_OR_PARTITION", "look"));
    }
}
