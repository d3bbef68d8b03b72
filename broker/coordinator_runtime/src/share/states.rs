//! The coordinator of the share states in one partition of `__share_group_state`.
//!
//! A record changes the states as soon as it is in the log, because the next request is decided by them. Clients get their replies
//! when all records are committed that the reply depends on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{Append, CoordinatorRecord, Now, RequestToken, Ticket};
use ottla_coordinator::share_state::{Command, ReadState, ShareKey, ShareStates};
use ottla_ids::Offset;
use ottla_link::log_limit::LogLimit;
use ottla_metadata::image::{LeaderEpoch, MetadataImage};
use ottla_partitions::{Partition, ReplicaManager, Waiter};
use ottla_security::asker::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::{BatchHeader, Record};
use ottla_wire::text::Text;

use super::{Refused, ShareOptions};
use crate::client_memory::{ClientMemory, ShardMemory};
use crate::log::{Found, Machine, found};
use crate::shard::{self, Beside, Coordinator, Regularly, Shard};

/// Records of one round of upkeep.
const UPKEEP_RECORDS_MAX: usize = 10_000;
/// Bytes of these records in one append, unless a single one has more. The log refuses batches of more than about 1 MiB.
const UPKEEP_APPEND_BYTES_MAX: usize = 256 << 10;

/// The answer to a client.
pub(super) type Reply = Result<Option<ReadState>, Refused>;

/// What comes of a step.
#[derive(Default, PartialEq)]
pub(super) struct Effects {
    replies: Vec<(RequestToken, Reply)>,
    appends: Vec<Append>,
    /// Nothing before this offset of the log is needed any more.
    redundant_before: Option<i64>,
}

impl shard::Effects<Reply> for Effects {
    fn replies(&mut self) -> &mut Vec<(RequestToken, Reply)> {
        &mut self.replies
    }

    fn appends(&mut self) -> &mut Vec<Append> {
        &mut self.appends
    }
}

/// What waits for the commit of an append.
#[derive(Default)]
struct Pending {
    replies: Vec<(RequestToken, Reply)>,
    /// It takes too long.
    is_late: bool,
    is_upkeep: bool,
    /// The client that the group counts against if the records make it grow.
    owner: Option<Asker>,
    /// What a snapshot replaces goes only when the snapshot is committed: else both could be lost.
    redundant_before: Option<i64>,
}

/// The states with the replies that wait for their records.
pub(super) struct StateCoordinator {
    replicas: Arc<ReplicaManager>,
    states: ShareStates,
    /// What the states of all partitions need, by their owner.
    all_memory: Arc<ClientMemory>,
    /// What each group needs here, while this machine leads.
    memory: ShardMemory,
    /// The offset behind the last record.
    log_end: i64,
    pending: BTreeMap<Ticket, Pending>,
    last_ticket: u64,
}

impl StateCoordinator {
    fn new(replicas: Arc<ReplicaManager>, states: ShareStates, all_memory: Arc<ClientMemory>) -> Self {
        let memory = ShardMemory::new(&all_memory);
        Self { replicas, states, all_memory, memory, log_end: 0, pending: BTreeMap::new(), last_ticket: 0 }
    }

    fn step(
        &mut self,
        now: Now,
        token: RequestToken,
        (key, is_partition, command): (&ShareKey, bool, &Command),
        asker: Option<&Asker>,
        effects: &mut Effects,
    ) {
        // A group keeps its owner. Otherwise a user could hand its groups to another address, and start again with nothing.
        let owner = self.memory.client(&key.group_id).or_else(|| asker.cloned());
        self.states.set_bytes_left(self.memory.left(owner.as_ref()));
        let decision = match self.states.decide(now.wall_ms, key, is_partition, command) {
            Ok(decision) => decision,
            Err(refusal) => {
                let refused = Refused { error: refusal.error, message: Text::from(refusal.message) };
                return effects.replies.push((token, Err(refused)));
            }
        };
        match decision.record {
            Some(record) => {
                let replies = vec![(token, Ok(decision.read))];
                self.append(vec![record], Pending { replies, owner, ..Pending::default() }, effects);
            }
            None => self.tell(token, decision.read, effects),
        }
    }

    fn append(&mut self, records: Vec<CoordinatorRecord>, pending: Pending, effects: &mut Effects) {
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.pending.insert(ticket, pending);
        effects.appends.push(Append { ticket, records, transaction: None });
    }

    /// Tells a client what the states say, once that is committed.
    fn tell(&mut self, token: RequestToken, read: Option<ReadState>, effects: &mut Effects) {
        match self.pending.last_entry() {
            None => effects.replies.push((token, Ok(read))),
            Some(last) if last.get().is_late => effects.replies.push((token, Err(late()))),
            Some(mut last) => last.get_mut().replies.push((token, Ok(read))),
        }
    }

    /// Writes new snapshots of what is cold, and has the log before the oldest snapshot deleted.
    fn keep_short(&mut self, now: Now, effects: &mut Effects) {
        let redundant_before = Some(self.states.redundant_before(self.log_end));
        match self.pending.last_entry() {
            None => effects.redundant_before = redundant_before,
            Some(mut last) => last.get_mut().redundant_before = redundant_before,
        }
        let image = self.replicas.image();
        let is_there = |key: &ShareKey| is_partition(&image, key);
        let records = self.states.maintain(now.wall_ms, UPKEEP_RECORDS_MAX, is_there);
        for records in in_appends(records) {
            self.append(records, Pending { is_upkeep: true, ..Pending::default() }, effects);
        }
    }
}

/// See [`UPKEEP_APPEND_BYTES_MAX`].
fn in_appends(records: Vec<CoordinatorRecord>) -> Vec<Vec<CoordinatorRecord>> {
    let (mut appends, mut bytes) = (Vec::<Vec<_>>::new(), 0);
    for record in records {
        bytes += record.bytes();
        match appends.last_mut() {
            Some(last) if bytes <= UPKEEP_APPEND_BYTES_MAX => last.push(record),
            _ => {
                bytes = record.bytes();
                appends.push(vec![record]);
            }
        }
    }
    appends
}

/// Whether there is such a partition.
pub(super) fn is_partition(image: &MetadataImage, key: &ShareKey) -> bool {
    let topic = image.topic_by_id(key.topic_id.into());
    let index = usize::try_from(key.partition).ok();
    topic.zip(index).is_some_and(|(topic, index)| index < topic.partitions.len())
}

fn late() -> Refused {
    ErrorCode::CoordinatorNotAvailable.into()
}

impl Machine for StateCoordinator {
    const COORDINATOR: &'static str = "share";

    fn take(&mut self, header: &BatchHeader, record: &Record) -> Result<Found, String> {
        self.log_end = record.offset + 1;
        let Some(key) = record.key.as_ref().filter(|_| !header.is_control()) else {
            return Ok(Found::Nothing);
        };
        found(key, self.states.apply(record.offset, key, record.value.as_ref()))
    }
}

impl Coordinator for StateCoordinator {
    type Reply = Reply;
    type Effects = Effects;
    type Beside = OwnLog;
    type News = ();

    fn emptied(&self) -> Self {
        Self::new(
            Arc::clone(&self.replicas),
            ShareStates::new(self.states.config()),
            Arc::clone(&self.all_memory),
        )
    }

    fn take_settings(&mut self, _: &Self) {}

    fn lead(&mut self, _: Now, _: i32, _: &mut Effects) {
        self.memory.note(self.states.weigh_all(), None);
    }

    fn resign(&mut self, _: &mut Effects) {
        self.pending.clear();
        self.memory.clear();
    }

    fn appended(&mut self, ticket: Ticket, base_offset: i64, records: &[CoordinatorRecord]) {
        for (offset, record) in (base_offset..).zip(records) {
            self.log_end = offset + 1;
            if let Err(error) = self.states.apply(offset, &record.key, record.value.as_ref()) {
                static UNREADABLE: LogLimit = LogLimit::of_events();
                if let Some(left_out) = UNREADABLE.line(&()) {
                    tracing::error!(%error, offset, left_out, "cannot decode a record that this coordinator wrote");
                }
            }
        }
        let owner = self.pending.get_mut(&ticket).and_then(|pending| pending.owner.take());
        self.memory.note(
            records.iter().filter_map(|record| self.states.weigh(&record.key)).collect(),
            owner.as_ref(),
        );
        if let Some(pending) = self.pending.get_mut(&ticket).filter(|pending| pending.is_upkeep) {
            pending.redundant_before = Some(self.states.redundant_before(self.log_end));
        }
    }

    fn apply_own(&mut self, _: i64, _: Option<i64>, _: &CoordinatorRecord) -> Result<(), String> {
        Ok(())
    }

    fn committed(&mut self, _: Now, ticket: Ticket, effects: &mut Effects) {
        let Some(pending) = self.pending.remove(&ticket) else { return };
        effects.replies.extend(pending.replies);
        effects.redundant_before = pending.redundant_before.or(effects.redundant_before);
    }

    fn failed(&mut self, _: Now, ticket: Ticket, error: ErrorCode, effects: &mut Effects) {
        let replies = self.pending.remove(&ticket).map(|pending| pending.replies).unwrap_or_default();
        effects.replies.extend(replies.into_iter().map(|(token, _)| (token, Err(error.into()))));
    }

    fn timed_out(&mut self, _: Now, ticket: Ticket, effects: &mut Effects) {
        let Some(pending) = self.pending.get_mut(&ticket) else { return };
        pending.is_late = true;
        let replies = std::mem::take(&mut pending.replies);
        effects.replies.extend(replies.into_iter().map(|(token, _)| (token, Err(late()))));
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        None
    }

    fn tick(&mut self, _: Now, _: &mut Effects) {}
}

/// Deletes the records that share states do not need any more.
pub(super) struct OwnLog {
    partition: Arc<Partition>,
}

impl Beside<StateCoordinator> for OwnLog {
    fn carry_out(&mut self, _: &Arc<Shard<StateCoordinator>>, effects: &mut Effects) {
        let Some(before) = effects.redundant_before.take() else { return };
        let view = self.partition.view();
        let before = Offset(before).min(view.high_watermark);
        if before > view.log_start_offset
            && let Err(error) = self.partition.as_leader().delete_records(before, &Waiter::new(1))
        {
            tracing::debug!(partition = self.partition.index(), %error, "cannot delete old share states; trying again later");
        }
    }
}

impl Shard<StateCoordinator> {
    pub(super) fn new(
        replicas: &Arc<ReplicaManager>,
        partition: Arc<Partition>,
        leader_epoch: LeaderEpoch,
        options: &ShareOptions,
        memory: &Arc<ClientMemory>,
    ) -> Arc<Self> {
        let machine =
            StateCoordinator::new(Arc::clone(replicas), ShareStates::new(options.states), Arc::clone(memory));
        let beside = OwnLog { partition: Arc::clone(&partition) };
        let keep_short = Regularly {
            every: Duration::from_millis(options.prune_interval_ms.max(1)),
            act: StateCoordinator::keep_short,
        };
        let timeout_ms = options.write_timeout_ms.max(1);
        Self::leading(partition, leader_epoch, timeout_ms, machine, beside, vec![keep_short])
    }

    /// Carries a command out; answers when it is committed.
    pub(super) async fn submit(
        self: &Arc<Self>,
        key: &ShareKey,
        is_partition: bool,
        command: &Command,
        owner: Option<&Asker>,
    ) -> Result<Option<ReadState>, Refused> {
        let reply = self.request(|machine, _, now, token, effects| {
            machine.step(now, token, (key, is_partition, command), owner, effects);
        })?;
        reply.await.unwrap_or_else(|_| Err(ErrorCode::NotCoordinator.into()))
    }

    /// How far a group has read, when that is committed.
    pub(super) async fn summary(self: &Arc<Self>, key: &ShareKey) -> Result<ReadState, Refused> {
        let reply = self.request(|machine, _, _, token, effects| {
            let summary = machine.states.summary(key);
            machine.tell(token, Some(summary), effects);
        })?;
        let told = reply.await.unwrap_or_else(|_| Err(ErrorCode::NotCoordinator.into()));
        told.map(Option::unwrap_or_default)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_snapshots_go_into_appends_of_their_own() {
        let record = |kib: usize| CoordinatorRecord { key: vec![0; kib << 10].into(), value: None };
        let appends = in_appends([1, 1, 900, 900, 100, 100, 100].map(record).into());
        assert_eq!(appends.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1, 1, 2, 1]);
    }
}
