//! Why an operation failed. The gRPC service makes a status of it, and the console an HTTP error.

use ottla_api::authorization::{Permitted, REFUSED};
use ottla_api::operations::OperationError;
use ottla_wire::error_code::ErrorCode;

/// The hint for callers who lack a right.
pub const NO_RIGHT_HINT: &str = "a super user can add an ACL with 'ottla acl add'";

/// Decides the gRPC code and the HTTP status. The names are gRPC's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The request is wrong in itself.
    InvalidArgument,
    /// It names something that does not exist.
    NotFound,
    /// It would create something that exists.
    AlreadyExists,
    /// The cluster's state does not allow it.
    FailedPrecondition,
    /// The caller lacks a right.
    PermissionDenied,
    /// The caller has to sign in.
    Unauthenticated,
    /// A limit or a quota is reached.
    ResourceExhausted,
    /// It may work later.
    Unavailable,
}

/// Why an operation failed as a whole.
#[derive(Debug)]
pub struct AdminError {
    /// For gRPC and HTTP.
    pub kind: Kind,
    /// Kafka's code for it.
    pub code: ErrorCode,
    /// What is wrong.
    pub message: String,
    /// What to do next; can be empty.
    pub hint: String,
}

impl AdminError {
    /// See the fields.
    pub fn new(kind: Kind, code: ErrorCode, message: &str, hint: &str) -> Self {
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
pub fn permit(permitted: Permitted) -> Result<(), AdminError> {
    Ok(permitted.map_err(OperationError::Denied)?)
}

/// A field that says what a change is about: one that was forgotten must not mean number 0.
pub(super) fn given<T>(field: Option<T>, name: &str) -> Result<T, AdminError> {
    field.ok_or_else(|| AdminError::invalid(&format!("{name} is missing"), "send it even if it is 0"))
}
