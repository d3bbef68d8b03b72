//! How every port sends commands and changes of the quorum to the controller, and what it does with the replies.

use std::time::Duration;

use ottla_link::{ControllerClient, Decided, ImageHandle, Question};
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;

use super::OperationError;
use super::audit::Author;
use crate::hang_ups;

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

/// Has the active controller carry out a client's command, and writes the audit log. Both go on if the client leaves, and keep its `turn`.
pub async fn submit<R: Send + 'static>(
    controller: &ControllerClient,
    author: Author,
    turn: impl Send + 'static,
    question: Question<R>,
    patience: Duration,
) -> Result<Decided<R>, OperationError> {
    let controller = controller.clone();
    outlive_caller(turn, async move {
        let decided = controller.submit_and_observe(question, patience, |command, reply, is_answer_lost| {
            author.log_command(command, reply, is_answer_lost);
        });
        Ok(decided.await?)
    })
    .await
}

/// As [`submit`], for a change of the quorum.
pub async fn change_quorum(
    controller: &ControllerClient,
    image: &ImageHandle,
    author: Author,
    turn: impl Send + 'static,
    change: proto::change_quorum_request::Change,
    patience: Duration,
) -> Result<proto::ChangeQuorumReply, OperationError> {
    let request = proto::ChangeQuorumRequest {
        cluster_id: image.current().cluster_id().to_owned(),
        timeout_ms: i64::try_from(patience.as_millis()).unwrap_or(i64::MAX),
        change: Some(change.clone()),
    };
    let controller = controller.clone();
    outlive_caller(turn, async move {
        let reply = controller.change_quorum(request, patience).await.map_err(OperationError::from);
        let changed = reply.and_then(|mut reply| match reply.failure.take() {
            Some(failure) => outcome(failure.error_code, failure.message).map(|()| reply),
            None => Ok(reply),
        });
        match &changed {
            Ok(_) => author.log_quorum(&change, true),
            Err(error) if error.code() == ErrorCode::RequestTimedOut => author.log_quorum(&change, false),
            Err(_) => {}
        }
        changed
    })
    .await
}

/// The controller commits a change even if the client hangs up, so that must not stop the audit log. The task keeps the client's turn:
/// otherwise a client could pile up such tasks.
async fn outlive_caller<T: Send + 'static>(
    turn: impl Send + 'static,
    change: impl Future<Output = Result<T, OperationError>> + Send + 'static,
) -> Result<T, OperationError> {
    hang_ups::outlive_caller(turn, change).await.unwrap_or_else(|| {
        let message = "the node stopped waiting for the controller".to_owned();
        Err(OperationError::Refused(ErrorCode::RequestTimedOut, message))
    })
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::{Semaphore, oneshot};

    use super::*;

    #[tokio::test]
    async fn a_change_goes_on_without_its_caller_and_keeps_the_turn() {
        static TURNS: Semaphore = Semaphore::const_new(1);
        let (answer, answered) = oneshot::channel();
        let change = async move { Ok(answered.await.is_ok()) };
        assert!(outlive_caller(TURNS.try_acquire().unwrap(), change).now_or_never().is_none());
        tokio::task::yield_now().await;
        assert_eq!(TURNS.available_permits(), 0);
        answer.send(()).unwrap();
        drop(TURNS.acquire().await.unwrap());
    }
}
