//! How a consumer, share or streams group refuses a request: with a code and a message.

use ottla_wire::error_code::ErrorCode;

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The code on the wire.
    pub error: ErrorCode,
    /// For people.
    pub message: String,
}

impl Refusal {
    pub(crate) fn new(error: ErrorCode, message: impl Into<String>) -> Self {
        Self { error, message: message.into() }
    }

    pub(crate) fn unknown_member(member_id: &str) -> Self {
        Self::new(ErrorCode::UnknownMemberId, format!("Member {member_id} is not a member of the group."))
    }
}
