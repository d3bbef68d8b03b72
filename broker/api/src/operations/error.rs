//! Why an administrative operation failed.

use ottla_link::{LinkError, SubmitError};
use ottla_metadata::decide::Refusal;
use ottla_wire::error_code::ErrorCode;

use crate::authorization::REFUSED;

/// Why an operation failed as a whole. The text is for Kafka clients.
#[derive(Debug, thiserror::Error)]
pub enum OperationError {
    /// The caller lacks a right. The code names the type of the resource.
    #[error("{REFUSED}")]
    Denied(ErrorCode),
    /// The operation is about ACLs, and nobody looks at ACLs.
    #[error("No Authorizer is configured.")]
    NoAuthorizer,
    /// The controller, or one of its checks, has refused it.
    #[error("{1}")]
    Refused(ErrorCode, String),
    /// No controller has answered. A change may have taken effect.
    #[error(transparent)]
    NoController(#[from] LinkError),
}

impl OperationError {
    /// The code in a Kafka response.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Denied(code) | Self::Refused(code, _) => *code,
            Self::NoAuthorizer => ErrorCode::SecurityDisabled,
            Self::NoController(_) => ErrorCode::RequestTimedOut,
        }
    }
}

impl From<SubmitError> for OperationError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Link(error) => Self::NoController(error),
            SubmitError::Refused(code, message) => Self::Refused(code, message),
        }
    }
}

impl From<Refusal> for OperationError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.code, refusal.message)
    }
}

/// The code and the message in a Kafka response.
impl From<OperationError> for (ErrorCode, String) {
    fn from(error: OperationError) -> Self {
        (error.code(), error.to_string())
    }
}
