//! The coordinator of the transactional ids in one partition of `__transaction_state`. The [`MarkerSender`] sends its markers and
//! reports the results.
//!
//! Much is written for a transactional id without a request of its client to this broker: other brokers add partitions, and transactions
//! time out. That counts for the id's owner.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{Append, CoordinatorRecord, Now, RequestToken, Ticket, TopicPartition};
use ottla_coordinator::transaction::{
    Command, Effects, MarkerOutcome, MarkerToken, Reply, TransactionConfig, TransactionCoordinator,
};
use ottla_link::Clock;
use ottla_metadata::image::LeaderEpoch;
use ottla_partitions::Partition;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use tokio::sync::oneshot;

use super::TransactionOptions;
use super::markers::MarkerSender;
use crate::caller::Caller;
use crate::client_memory::{ClientMemory, ShardMemory, forget};
use crate::shard::{self, Beside, Coordinator, Regularly, Shard};

/// Bytes of a state that do not count for the owner. They hold about 450 partitions, and each such write follows a request of the client.
const STATE_FREE_BYTES: usize = 2_048;

/// What transactions need besides their log.
pub struct MarkersAndMemory {
    markers: Arc<MarkerSender>,
    /// For transactional ids.
    memory: ShardMemory,
    /// By transactional id: the client that changed it last. The log does not say that, so after a load it is the first
    /// client that changes it, or for which a broker adds a partition.
    owners: HashMap<Text, Caller>,
}

impl Beside<TransactionCoordinator> for MarkersAndMemory {
    fn carry_out(&mut self, shard: &Arc<Shard<TransactionCoordinator>>, effects: &mut Effects) {
        for markers in std::mem::take(&mut effects.markers) {
            let owner = self.owners.get(&markers.transactional_id).cloned().unwrap_or_default();
            self.markers.send(shard, owner, markers);
        }
        for (id, bytes) in std::mem::take(&mut effects.written) {
            if let Some(owner) = self.owners.get(&id) {
                owner.count(bytes.saturating_sub(STATE_FREE_BYTES));
            }
        }
        for (forgotten, _) in effects.memory.iter().filter(|(_, bytes)| *bytes == 0) {
            forget(&mut self.owners, forgotten);
        }
        self.memory.note(std::mem::take(&mut effects.memory), None);
    }

    fn clear(&mut self) {
        self.memory.clear();
        self.owners.clear();
    }
}

impl shard::Effects<Reply> for Effects {
    fn replies(&mut self) -> &mut Vec<(RequestToken, Reply)> {
        &mut self.replies
    }

    fn appends(&mut self) -> &mut Vec<Append> {
        &mut self.appends
    }
}

impl Coordinator for TransactionCoordinator {
    type Reply = Reply;
    type Effects = Effects;
    type Beside = MarkersAndMemory;
    type News = ();

    fn emptied(&self) -> Self {
        Self::new(self.config().clone())
    }

    fn take_settings(&mut self, before: &Self) {
        self.set_config(before.config().clone());
    }

    fn lead(&mut self, now: Now, leader_epoch: i32, effects: &mut Effects) {
        self.lead(now, leader_epoch, effects);
    }

    fn resign(&mut self, effects: &mut Effects) {
        self.resign(effects);
    }

    fn apply_own(&mut self, _: i64, _: Option<i64>, record: &CoordinatorRecord) -> Result<(), String> {
        self.apply(&record.key, record.value.as_ref()).map(drop).map_err(|error| error.to_string())
    }

    fn committed(&mut self, now: Now, ticket: Ticket, effects: &mut Effects) {
        self.committed(now, ticket, effects);
    }

    fn failed(&mut self, now: Now, ticket: Ticket, error: ErrorCode, effects: &mut Effects) {
        self.failed(now, ticket, error, effects);
    }

    fn timed_out(&mut self, _: Now, ticket: Ticket, effects: &mut Effects) {
        self.timed_out(ticket, effects);
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        self.next_deadline_ms()
    }

    fn tick(&mut self, now: Now, effects: &mut Effects) {
        self.tick(now, effects);
    }
}

impl Shard<TransactionCoordinator> {
    pub(super) fn new(
        partition: Arc<Partition>,
        leader_epoch: LeaderEpoch,
        config: TransactionConfig,
        options: &TransactionOptions,
        markers: &Arc<MarkerSender>,
        memory: &Arc<ClientMemory>,
    ) -> Arc<Self> {
        let beside = MarkersAndMemory {
            markers: Arc::clone(markers),
            memory: ShardMemory::new(memory),
            owners: HashMap::new(),
        };
        let every = |pause_ms: u64, act| Regularly { every: Duration::from_millis(pause_ms.max(1)), act };
        let regularly = vec![
            every(options.abort_check_ms, TransactionCoordinator::abort_timed_out as fn(&mut _, _, &mut _)),
            every(options.expiry_check_ms, |machine: &mut TransactionCoordinator, now, effects| {
                machine.expire_ids(Now { wall_ms: Clock::steady_wall_ms(), ..now }, effects);
            }),
        ];
        let machine = TransactionCoordinator::new(config);
        Self::leading(partition, leader_epoch, options.commit_timeout_ms, machine, beside, regularly)
    }

    /// Begins a command; its reply comes by the channel, which is closed without one when leadership is lost. Partitions that a broker adds count
    /// for the id's owner. If it has none, that is `producer` from now on: the client for which the broker asks.
    pub(super) fn submit(
        self: &Arc<Self>,
        caller: &Caller,
        command: &Command,
        producer: &Caller,
    ) -> Result<oneshot::Receiver<Reply>, ErrorCode> {
        caller.check()?;
        self.request(|machine, MarkersAndMemory { memory, owners, .. }, now, token, effects| {
            let is_of_broker = caller.account().is_none();
            if is_of_broker
                && let Some(Err(error)) = owners.get(command.transactional_id()).map(Caller::check)
            {
                effects.replies.push((token, command.refusal(error)));
                return;
            }
            let id = command.transactional_id();
            let client =
                caller.owner().cloned().or_else(|| memory.client(id)).or_else(|| producer.owner().cloned());
            machine.set_ids_bytes_left(memory.left(client.as_ref()));
            machine.step(now, token, command, effects);
            memory.note(std::mem::take(&mut effects.memory), client.as_ref());
            if !is_of_broker {
                caller.count_appends(effects.appends.iter());
                owners.extend(effects.written.drain(..).map(|(id, _)| (id, caller.for_later())));
            } else if producer.account().is_some()
                && let Some((id, _)) = effects.written.iter().find(|(written, _)| written == id)
            {
                owners.entry(id.detached()).or_insert_with(|| producer.for_later());
            }
        })
    }

    /// What became of markers.
    pub(super) fn markers_answered(
        self: &Arc<Self>,
        token: MarkerToken,
        outcomes: &[(TopicPartition, MarkerOutcome)],
    ) {
        self.tell(|machine, now, effects| machine.markers_answered(now, token, outcomes, effects));
    }
}
