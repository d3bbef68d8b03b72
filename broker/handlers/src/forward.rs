//! Shared code of the handlers that send a change to the controller.

use std::sync::Arc;
use std::time::Duration;

use ottla_api::context::BrokerContext;
use ottla_api::operations::OperationError;
use ottla_api::operations::audit::Author;
use ottla_api::operations::controller::{self, await_image};
use ottla_link::Question;
use ottla_metadata::decide::{self, ITEMS_MAX};
use ottla_security::Principal;
use ottla_security::turns::{Asker, Turn, Turns};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::Call;
pub(super) use ottla_api::operations::controller::code_of;

/// A client that asks for longer than this is answered sooner all the same.
const PATIENCE_MAX: Duration = Duration::from_secs(120);
/// A change is tried for at least this long, however impatient the client: it may be committed anyway.
const PATIENCE_MIN: Duration = Duration::from_millis(500);

/// A change waits for its turn for at least this long. Some clients ask for no wait at all, and expect the change all the same.
const TURN_PATIENCE_MIN: Duration = Duration::from_secs(5);

/// Memory for an item of a request and for its copy in the command: an estimate.
const ITEM_MEMORY_BYTES: usize = 128;
/// The fewest bytes that such an item has in a request.
const ITEM_BYTES_MIN: usize = 3;

/// How long a change is tried whose request names no timeout: `request.timeout.ms` of Kafka's brokers.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Changes that need a right on the cluster, and that this process has at the controller at the same time.
const CLUSTER_CHANGES_MAX: usize = 64;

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

/// Refuses a request whose command would be too large, before anything is built, charged or kept for it. Takes the number of items in
/// each of its topics or resources.
pub(super) fn check_resources(items: impl ExactSizeIterator<Item = usize>) -> Result<(), (ErrorCode, Text)> {
    decide::check_resources(items).map_err(|refusal| (refusal.code, Text::from(refusal.message)))
}

/// The texts of errors: none where there is no error.
pub(super) fn message_of(error_code: i32, message: String) -> Option<Text> {
    (error_code != 0).then(|| Text::from(message))
}

/// Has the controller carry out a client's change, writes the audit log, and waits until this broker has seen the change, so that the
/// client's next request does. `Err`: it was refused as a whole.
pub(super) async fn submit<R: Send + 'static>(
    context: &BrokerContext,
    by: &Principal,
    question: impl Into<Question<R>>,
    patience: Duration,
) -> Result<R, (ErrorCode, String)> {
    let (question, turn) = (question.into(), cluster_turn(patience).await?);
    let decided =
        controller::submit(&context.controller, Author::kafka(by), turn, question, patience).await?;
    Ok(await_image(&context.image, decided, patience).await)
}

/// Waits for the turn of a change that needs a right on the cluster. These do not wait behind the changes of other clients.
pub(super) async fn cluster_turn(
    patience: Duration,
) -> Result<SemaphorePermit<'static>, (ErrorCode, String)> {
    static TURNS: Semaphore = Semaphore::const_new(CLUSTER_CHANGES_MAX);
    let turn = tokio::time::timeout(patience.max(TURN_PATIENCE_MIN), TURNS.acquire()).await;
    turn.ok().and_then(Result::ok).ok_or_else(no_turn)
}

fn no_turn() -> (ErrorCode, String) {
    (ErrorCode::RequestTimedOut, "too many changes are waiting for the controller: try again".to_owned())
}

/// As [`submit`], for what the cluster needs for itself. That is no matter for the audit log.
pub(super) async fn submit_for_cluster<R>(
    context: &BrokerContext,
    question: impl Into<Question<R>>,
    patience: Duration,
) -> Result<R, (ErrorCode, String)> {
    let decided = context.controller.submit(question, patience).await;
    Ok(await_image(&context.image, decided.map_err(OperationError::from)?, patience).await)
}

/// The client that wants a change.
pub(super) struct Requester {
    principal: Arc<Principal>,
    asker: Asker,
    request_bytes: usize,
}

impl From<&Call> for Requester {
    fn from(call: &Call) -> Self {
        Self {
            principal: Arc::clone(&call.principal),
            asker: Asker::from(call),
            request_bytes: call.request_bytes,
        }
    }
}

impl Requester {
    /// The client in the audit log.
    pub(super) fn author(&self) -> Author {
        Author::kafka(&self.principal)
    }

    /// `None`: too much of this client waits already, or the turn did not come in time.
    async fn turn(&self, turns: &Turns, command_bytes: usize, patience: Duration) -> Option<Turn> {
        let bytes = self.request_bytes.max(command_bytes);
        let memory_bytes = 2 * bytes + (bytes / ITEM_BYTES_MIN).min(ITEMS_MAX) * ITEM_MEMORY_BYTES;
        let _waiting = turns.wait_with(&self.asker, memory_bytes)?;
        tokio::time::timeout(patience, turns.take(&self.asker)).await.ok()?.ok()
    }
}

/// As [`submit`], for changes that need no right on the cluster. Clients take turns, so that none can fill the controller's queue.
pub(super) async fn submit_in_turn<R: Send + 'static>(
    context: &BrokerContext,
    requester: &Requester,
    question: impl Into<Question<R>>,
    patience: Duration,
) -> Result<R, (ErrorCode, String)> {
    let (question, started) = (question.into(), Instant::now());
    let command_bytes = question.command().encoded_len();
    // What will be refused anyway must not wait.
    decide::check_size(question.command()).map_err(|refusal| (refusal.code, refusal.message))?;
    let turn = requester.turn(&context.changes, command_bytes, patience.max(TURN_PATIENCE_MIN)).await;
    let turn = turn.ok_or_else(no_turn)?;
    let left = patience.saturating_sub(started.elapsed()).max(PATIENCE_MIN);
    let decided = controller::submit(&context.controller, requester.author(), turn, question, left).await?;
    Ok(await_image(&context.image, decided, patience).await)
}

/// Kafka's number of a controller's error, which is always one of Kafka's.
pub(super) fn number_of(error_code: i32) -> i16 {
    i16::try_from(error_code).unwrap_or(-1)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn one_client_has_few_changes_at_the_controller_and_few_large_ones_that_wait() {
        let turns = Turns::for_changes();
        let requester = |user: &str| Requester {
            principal: Arc::new(Principal::user(user)),
            asker: Asker::named(user),
            request_bytes: 300_000,
        };
        let (eve, bob) = (requester("User:eve"), requester("User:bob"));
        let turn = |requester| Box::pin(Requester::turn(requester, &turns, 0, PATIENCE_MAX));
        let at_controller: Vec<_> = (0..100).map_while(|_| turn(&eve).now_or_never().flatten()).collect();
        assert_eq!(at_controller.len(), 4);
        let mut waiting = [turn(&eve), turn(&eve)];
        assert!(waiting.iter_mut().all(|one| one.now_or_never().is_none()));
        assert!(matches!(turn(&eve).now_or_never(), Some(None)), "a third one is refused");
        assert!(matches!(turn(&bob).now_or_never(), Some(Some(_))));
    }
}
