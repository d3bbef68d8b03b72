//! What every port does with the controller's replies, and changes of the quorum.

use std::time::Duration;

use ottla_link::{ControllerClient, Decided, ImageHandle};
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;

use super::OperationError;

/// Kafka's error code of a controller's answer.
pub fn code_of(code: i32) -> ErrorCode {
    i16::try_from(code).map_or(ErrorCode::UnknownServerError, ErrorCode::from_code)
}

/// The outcome of one item of a command.
pub fn outcome(error_code: i32, message: String) -> Result<(), OperationError> {
    if error_code == 0 { Ok(()) } else { Err(OperationError::Refused(code_of(error_code), message)) }
}

/// Waits until this node has seen a change, so that the client's next request does.
pub async fn await_image<R>(image: &ImageHandle, decided: Decided<R>, patience: Duration) -> R {
    if decided.index > 0 {
        image.wait_for(decided.index, patience).await;
    }
    decided.reply
}

/// Kafka's number of how the level of a feature may change.
pub fn upgrade_type(may_downgrade: bool) -> i32 {
    const UPGRADE: i32 = 1;
    const SAFE_DOWNGRADE: i32 = 2;
    if may_downgrade { SAFE_DOWNGRADE } else { UPGRADE }
}

/// Has the active controller change the quorum.
pub async fn change_quorum(
    controller: &ControllerClient,
    image: &ImageHandle,
    change: proto::change_quorum_request::Change,
    patience: Duration,
) -> Result<proto::ChangeQuorumReply, OperationError> {
    let request = proto::ChangeQuorumRequest {
        cluster_id: image.current().cluster_id().to_owned(),
        timeout_ms: i64::try_from(patience.as_millis()).unwrap_or(i64::MAX),
        change: Some(change),
    };
    let mut reply = controller.change_quorum(request, patience).await?;
    if let Some(failure) = reply.failure.take() {
        outcome(failure.error_code, failure.message)?;
    }
    Ok(reply)
}
