//! Appends the deferred batches of a request, one in each turn: a request can have thousands.
//!
//! They first take turns as small batches. Those that turn out to be large then take turns with the large batches of other clients.

use std::time::{Duration, Instant};

use ottla_coordinator_runtime::schemas::Patience;
use ottla_link::control_runtime::aside;
use ottla_security::memory::Memory;
use ottla_security::turns::{Asker, Turns};
use ottla_wire::messages::ProduceResponse;
use ottla_wire::messages::produce_response::PartitionResponse;

use super::append::{Append, Deferred};
use crate::context::BrokerContext;
use crate::handlers::Call;

/// Why a client has to send large batches again.
const TOO_MUCH_WAITS: &str = "too many large batches from this client are waiting to be checked";

/// Completes the response. It does not wait for followers, so the client's next request can begin while they copy these records.
pub(super) async fn append_deferred(
    context: &BrokerContext,
    call: &Call,
    append: &mut Append,
    response: &mut ProduceResponse,
) {
    let asker = Asker::from(call);
    let Some(_waits) = context.large_batches.wait_with(&asker, call.request_bytes) else {
        for batch in append.take_deferred() {
            batch.place.put(response, append.refuse_for_now(&batch, TOO_MUCH_WAITS));
        }
        return;
    };
    let _memory = Memory::of_process().charge(call.request_bytes);
    let mut took = in_turns(&context.small_batches, &asker, append, response, Append::small_batch).await;
    if append.has_deferred() {
        let has_caught_up = append.deferred_need_schemas() && context.schemas.try_to_catch_up().await;
        let patience = if has_caught_up { Patience::CaughtUp } else { Patience::Behind };
        let large_batch = |append: &mut Append, batch: &Deferred| append.large_batch(batch, patience);
        took += in_turns(&context.large_batches, &asker, append, response, large_batch).await;
    }
    let wait_ms = context.quotas.count_time(&call.principal, call.client_name(), took);
    response.throttle_time_ms = response.throttle_time_ms.max(wait_ms);
}

/// Does `work` with each batch that is deferred now. Returns how long it has computed.
async fn in_turns(
    turns: &Turns,
    asker: &Asker,
    append: &mut Append,
    response: &mut ProduceResponse,
    work: impl Fn(&mut Append, &Deferred) -> PartitionResponse,
) -> Duration {
    let mut took = Duration::ZERO;
    let _first = turns.first_in_queue(asker).await;
    for batch in append.take_deferred() {
        if let Some(charge) = append.charge_to_wait_for(&batch) {
            charge.wait_for_room().await;
        }
        let _turn = turns.next().await;
        let began = Instant::now();
        batch.place.put(response, aside(|| work(append, &batch)));
        took += began.elapsed();
    }
    took
}
