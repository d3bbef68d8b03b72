//! Why an operation failed. The gRPC service makes a status of it, and the console an HTTP error.

use ottla_api::authorization::{Permitted, REFUSED};
use ottla_api::operations::OperationError;
use ottla_wire::error_code::ErrorCode;

/// The hint for callers who lack a right.
pub(crate) const NO_RIGHT_HINT: &str = "a super user can add an ACL with 'ottla acl add'";

/// Decides the gRPC code and the HTTP status. The names are gRPC's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    InvalidArgument,
    NotFound,
    AlreadyExists,
    FailedPrecondition,
    PermissionDenied,
    Unauthenticated,
    ResourceExhausted,
    Unavailable,
}

/// Why an operation failed as a whole.
#[derive(Debug)]
pub(crate) struct AdminError {
    pub(crate) kind: Kind,
    pub(crate) code: ErrorCode,
    /// What is wrong.
    pub(crate) message: String,
    /// What to do next; can be empty.
    pub(crate) hint: String,
}

impl AdminError {
    pub(crate) fn new(kind: Kind, code: ErrorCode, message: &str, hint: &str) -> Self {
        Self { kind, code, message: message.to_owned(), hint: hint.to_owned() }
    }

    /// The request makes no sense, or it leaves out what it is about and would change more than anybody means.
    pub(super) fn invalid(message: &str, hint: &str) -> Self {
        Self::new(Kind::InvalidArgument, ErrorCode::InvalidRequest, message, hint)
    }

    pub(super) fn with_hint(self, hint: &str) -> Self {
        Self { hint: hint.to_owned(), ..self }
    }
}

impl From<OperationError> for AdminError {
    fn from(error: OperationError) -> Self {
        match error {
            OperationError::Denied(code) => Self::new(Kind::PermissionDenied, code, REFUSED, NO_RIGHT_HINT),
            OperationError::NoAuthorizer => Self::new(
                Kind::FailedPrecondition,
                ErrorCode::SecurityDisabled,
                "no authorizer is configured, so everyone can do everything",
                "set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer on every node",
            ),
            OperationError::Refused(code, message) => Self::new(kind_of(code), code, &message, ""),
            OperationError::NoController(error) => Self::new(
                Kind::Unavailable,
                ErrorCode::NotController,
                &error.to_string(),
                "run 'ottla quorum status': a majority of the controllers must be running, and when a new cluster starts for the first time, all of them",
            ),
        }
    }
}

/// Of a refusal by the controller.
fn kind_of(error: ErrorCode) -> Kind {
    match error {
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId | ErrorCode::GroupIdNotFound => {
            Kind::NotFound
        }
        ErrorCode::TopicAlreadyExists => Kind::AlreadyExists,
        ErrorCode::RequestTimedOut | ErrorCode::NotController => Kind::Unavailable,
        ErrorCode::ThrottlingQuotaExceeded => Kind::ResourceExhausted,
        _ => Kind::InvalidArgument,
    }
}

/// A refusal for want of a right.
pub(crate) fn permit(permitted: Permitted) -> Result<(), AdminError> {
    Ok(permitted.map_err(OperationError::Denied)?)
}

/// A field that says what a change is about: one that was forgotten must not mean number 0.
pub(super) fn given<T>(field: Option<T>, name: &str) -> Result<T, AdminError> {
    field.ok_or_else(|| AdminError::invalid(&format!("{name} is missing"), "send it even if it is 0"))
}
