//! Appends the deferred batches of a request in turns: a request can have thousands.
//!
//! They first take turns as small batches. Those that turn out to be large then take turns with the large batches of other clients.

use std::time::Duration;

use ottla_api::context::BrokerContext;
use ottla_api::quotas::WriteCharge;
use ottla_coordinator_runtime::caller::Account;
use ottla_coordinator_runtime::schemas::Patience;
use ottla_link::control_runtime::aside;
use ottla_security::memory::Memory;
use ottla_security::turns::{Asker, Taken, Turns};
use ottla_wire::messages::ProduceResponse;
use ottla_wire::messages::produce_response::PartitionResponse;
use tokio::sync::{AcquireError, OwnedSemaphorePermit};
use tokio::time::Instant;

use super::append::{Append, Deferred};
use crate::Call;

/// A request keeps its turn until its batches have taken this long. Otherwise, each of its quick batches would wait for a slow batch
/// of another client.
const TURN_TIME: Duration = Duration::from_millis(100);

/// Why a client has to send large batches again.
const TOO_MUCH_WAITS: &str = "too many large batches from this client are waiting to be checked";

/// Completes the response. It does not wait for followers, so the client's next request can begin while they copy these records.
pub(super) async fn append_deferred(
    context: &BrokerContext,
    call: &Call,
    acks: i16,
    append: &mut Append,
    response: &mut ProduceResponse,
) {
    let asker = Asker::from(call);
    let Some(_waits) = wait_with(&context.large_batches, &asker, call.request_bytes, acks) else {
        for batch in append.take_deferred() {
            batch.place.put(response, append.refuse_for_now(&batch, TOO_MUCH_WAITS));
        }
        return;
    };
    let _memory = Memory::of_process().charge(call.request_bytes);
    let count = |took| context.quotas.count_time(&call.principal, call.client_name(), took);
    in_turns(&context.small_batches, &asker, count, append, response, Append::small_batch).await;
    if append.has_deferred() {
        let has_caught_up = append.deferred_need_schemas() && context.schemas.try_to_catch_up().await;
        let patience = if has_caught_up { Patience::CaughtUp } else { Patience::Behind };
        let large_batch = |append: &mut Append, batch: &Deferred| append.large_batch(batch, patience);
        in_turns(&context.large_batches, &asker, count, append, response, large_batch).await;
    }
}

/// Counts the bytes of a request that waits. `None`: its batches are refused.
///
/// With `acks=0`, that loses the records, so a client is not refused because of its user's other machines. Large requests still stop
/// arriving when the node's memory is full.
pub(super) fn wait_with(turns: &Turns, asker: &Asker, bytes: usize, acks: i16) -> Option<Taken> {
    if acks == 0 {
        turns.count_for_client(asker, bytes).map(Taken::from)
    } else {
        turns.wait_with(asker, bytes)
    }
}

/// Does `work` with each batch that is deferred now. `count` gets the time of each at once, because the client can hang up before
/// the last one. It returns the throttle time.
async fn in_turns(
    turns: &Turns,
    asker: &Asker,
    count: impl Fn(Duration) -> i32,
    append: &mut Append,
    response: &mut ProduceResponse,
    work: impl Fn(&mut Append, &Deferred) -> PartitionResponse,
) {
    let mut queue = Queue::new(turns, asker);
    for batch in append.take_deferred() {
        // Nobody closes the semaphores, so this does not fail.
        let _ = queue.next_turn(append.charge_to_wait_for(&batch)).await;
        let began = Instant::now();
        batch.place.put(response, aside(|| work(append, &batch)));
        let took = began.elapsed();
        queue.count(took);
        response.throttle_time_ms = response.throttle_time_ms.max(count(took));
    }
}

/// One request in the queue that all connections of a user at one address share.
struct Queue<'a> {
    turns: &'a Turns,
    asker: &'a Asker,
    /// The request keeps its place at the front from one turn to the next.
    first: Option<OwnedSemaphorePermit>,
    /// Its turn, and the time that is left of it.
    turn: Option<(Taken, Duration)>,
}

impl<'a> Queue<'a> {
    fn new(turns: &'a Turns, asker: &'a Asker) -> Self {
        Self { turns, asker, first: None, turn: None }
    }

    /// Counts the time of a batch, and ends the turn if it is used up.
    fn count(&mut self, took: Duration) {
        self.turn = self.turn.take().and_then(|(turn, left)| Some((turn, left.checked_sub(took)?)));
    }

    /// Waits until `charge` has room, and for a turn, unless the request still has one.
    ///
    /// The request leaves the queue while it waits for room, because the requests behind it may have nothing to do with that rate. It checks
    /// again when it is back at the front. Otherwise, all requests that waited would use the same room.
    async fn next_turn(&mut self, charge: Option<&WriteCharge>) -> Result<(), AcquireError> {
        loop {
            if self.first.is_none() {
                self.first = Some(self.turns.first_in_queue(self.asker).await?);
            }
            let Some(charge) = charge.filter(|charge| charge.is_overdrawn()) else {
                if self.turn.is_none() {
                    self.turn = Some((self.turns.next(self.asker).await?, TURN_TIME));
                }
                return Ok(());
            };
            (self.turn, self.first) = (None, None);
            charge.wait_for_room().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;

    use futures_util::FutureExt;
    use ottla_coordinator_runtime::caller::Caller;
    use ottla_security::Principal;
    use ottla_wire::api::ApiKey;

    use super::*;
    use ottla_api::quotas::{QuotaWindows, Quotas};

    #[tokio::test]
    async fn a_request_that_waits_for_its_rate_does_not_hold_up_the_other_requests_of_its_client() {
        let call = Call {
            api_key: ApiKey::Produce,
            version: 13,
            correlation_id: 1,
            client_id: None,
            request_bytes: 100,
            principal: Arc::new(Principal::user("eve")),
            client_host: "10.0.0.1".into(),
            listener: "clients".into(),
            caller: Caller::default(),
        };
        let charge = WriteCharge::of_request(&Quotas::new(QuotaWindows::default()), &call);
        let (turns, asker) = (Turns::default(), Asker::from(&call));
        let another_has_a_turn = || Queue::new(&turns, &asker).next_turn(None).now_or_never().is_some();
        let mut queue = Queue::new(&turns, &asker);
        assert!(queue.next_turn(Some(&charge)).now_or_never().is_some());
        queue.count(2 * TURN_TIME);
        assert!(!another_has_a_turn(), "within its rate, a request keeps its place");
        assert!(queue.next_turn(Some(&charge)).now_or_never().is_some());
        charge.count_batch(1 << 30);
        let mut waiting = pin!(queue.next_turn(Some(&charge)));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(another_has_a_turn());
    }

    #[tokio::test]
    async fn many_quick_batches_wait_for_one_slow_batch_of_another_user() {
        let (turns, order) = (Turns::default(), std::cell::RefCell::new(String::new()));
        let request = async |user: &str, batches: usize, each_ms: u64| {
            let asker = Asker::new(&Principal::user(user), [10, 0, 0, 1].into());
            let mut queue = Queue::new(&turns, &asker);
            for _ in 0..batches {
                queue.next_turn(None).await.unwrap();
                order.borrow_mut().push_str(user);
                tokio::task::yield_now().await;
                queue.count(Duration::from_millis(each_ms));
            }
        };
        futures_util::future::join(request("e", 4, 1_000), request("b", 6, 30)).await;
        assert_eq!(*order.borrow(), "ebbbbebbee");
    }

    #[test]
    fn records_without_acks_are_not_lost_because_of_other_machines() {
        let (turns, eve) = (Turns::default(), Principal::user("eve"));
        let wait = |host, acks| wait_with(&turns, &Asker::new(&eve, [10, 0, 0, host].into()), 30 << 20, acks);
        let waiting: Vec<_> = (1..250).filter_map(|host| wait(host, 1)).collect();
        assert!(!waiting.is_empty() && wait(0, 1).is_none());
        let without_acks = wait(0, 0);
        assert!(without_acks.is_some() && wait(0, 0).is_none(), "the client's own limit holds");
    }
}
