//! One share-partition of a partition that this broker leads: its state machine behind a lock, its writes to the share
//! coordinator (one at a time), and the requests that wait for them or for records.
//!
//! The first fetch creates it and loads its state from the share coordinator. It ends when this broker loses the leadership, when
//! the last session of the group ends here, or when the share coordinator reports that another broker has taken over.

use std::net::IpAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::share_partition::{AcknowledgeType, Acknowledgement, SharePartition, StateWrite};
use ottla_coordinator::share_state::{Command, NO_START_OFFSET, ReadState, ShareKey};
use ottla_link::Clock;
use ottla_link::log_limit::LogLimit;
use ottla_partitions::waiter::FetchInterest;
use ottla_partitions::{Isolation, OffsetQuery, OffsetSearch, Partition};
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::settings::{self, GroupSettings, OffsetReset};
use super::{Refused, ShareService};
use crate::caller::Caller;
use crate::client_memory::Taken;

/// Estimated memory for a share-partition without its group's id.
const LIVE_BYTES: usize = 2_048;
/// How often a byte of that id counts: the requests to the share coordinator have copies.
const GROUP_ID_COPIES: usize = 4;
/// Estimated memory for a range of offsets that have the same state.
const RANGE_BYTES: usize = 128;
/// So many ranges are part of [`LIVE_BYTES`]. Members that process their records in order can go on with these when no memory is left.
const RANGES_INCLUDED: usize = 8;
/// A record of the share coordinator in its log, without the group's id and the batches.
const STATE_RECORD_BYTES: usize = 128;

/// Share-partitions whose states are loaded, initialized or deleted at the same time. They leave most connections to the acknowledgements.
pub(super) const LOADS_MAX: usize = 128;
/// And those of one client. For loads, that is an address.
pub(super) const LOADS_PER_CLIENT_MAX: usize = 32;

/// While members have locks, these are looked at so often at least.
const LOCK_CHECK_MAX: Duration = Duration::from_millis(500);
/// And not more often than that.
const LOCK_CHECK_MIN: Duration = Duration::from_millis(10);

/// Before a state is written again that nobody waits for.
const SAVE_PAUSE: Duration = Duration::from_secs(1);

/// What became of what a member said.
pub(crate) type AcknowledgeOutcome = Result<(), ErrorCode>;

/// Somebody who waits for a write of this number, or a later one.
type SaveWait = (u64, oneshot::Sender<AcknowledgeOutcome>);

/// What the lock guards.
pub(super) struct Inner {
    /// None: it is being loaded.
    pub(super) machine: Option<SharePartition>,
    state_epoch: i32,
    /// It is of no use any more.
    pub(super) ended: Option<ErrorCode>,
    /// A task is at it.
    pub(super) writes_dead_letters: bool,
    saves: Vec<SaveWait>,
    interests: Vec<(Arc<FetchInterest>, u32)>,
    /// The client that last got records. Its states and dead letters count for that one, also if they come of locks that expire.
    pub(super) caller: Caller,
    pub(super) memory: RangesMemory,
}

impl Inner {
    /// Takes note of the memory that the ranges need now.
    pub(super) fn weigh(&mut self) {
        self.memory.note(self.machine.as_ref().map_or(0, SharePartition::ranges_count));
    }
}

/// The memory of a share-partition, which grows with its ranges.
pub(super) struct RangesMemory {
    taken: Taken,
    fixed_bytes: usize,
}

impl RangesMemory {
    fn bytes(&self, ranges: usize) -> usize {
        self.fixed_bytes + ranges.saturating_sub(RANGES_INCLUDED) * RANGE_BYTES
    }

    pub(super) fn has_room_for(&self, ranges: usize) -> bool {
        self.taken.has_room_for(self.bytes(ranges))
    }

    fn note(&mut self, ranges: usize) {
        self.taken.note(self.bytes(ranges));
    }
}

/// See the module.
pub(super) struct LivePartition {
    pub(super) key: ShareKey,
    pub(super) leader_epoch: i32,
    pub(super) replica: Arc<Partition>,
    inner: Mutex<Inner>,
}

impl LivePartition {
    fn new(key: ShareKey, leader_epoch: i32, replica: Arc<Partition>, memory: RangesMemory) -> Arc<Self> {
        let inner = Inner {
            machine: None,
            state_epoch: 0,
            ended: None,
            writes_dead_letters: false,
            saves: Vec::new(),
            interests: Vec::new(),
            caller: Caller::default(),
            memory,
        };
        Arc::new(Self { key, leader_epoch, replica, inner: Mutex::new(inner) })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Offsets that members have now.
    pub(super) fn acquired(&self) -> i64 {
        self.inner.lock().machine.as_ref().map_or(0, SharePartition::acquired)
    }

    /// Offsets that wait for their dead letters.
    pub(super) fn archiving(&self) -> i64 {
        self.inner.lock().machine.as_ref().map_or(0, SharePartition::archiving)
    }

    pub(super) fn add_interest(&self, interest: &Arc<FetchInterest>, slot: u32) {
        self.inner.lock().interests.push((Arc::clone(interest), slot));
    }

    pub(super) fn remove_interest(&self, interest: &Arc<FetchInterest>, slot: u32) {
        let is_it = |(other, at): &(Arc<FetchInterest>, u32)| *at == slot && Arc::ptr_eq(other, interest);
        let mut inner = self.inner.lock();
        if let Some(at) = inner.interests.iter().position(is_it) {
            inner.interests.swap_remove(at);
        }
    }

    /// Tells clients that wait for records to look again.
    fn wake(&self) {
        let interests = self.inner.lock().interests.clone();
        for (interest, slot) in interests {
            interest.mark(slot);
            interest.wake();
        }
    }

    /// Nobody gets anything from it any more.
    fn end(&self, error: ErrorCode) {
        let saves = {
            let mut inner = self.inner.lock();
            inner.ended.get_or_insert(error);
            std::mem::take(&mut inner.saves)
        };
        for (_, waiting) in saves {
            // Its client may be gone.
            let _ = waiting.send(Err(error));
        }
        self.wake();
    }

    /// Whether nothing of it would be lost by giving it up.
    fn is_saved(&self) -> bool {
        let inner = self.inner.lock();
        let is_saved = |machine: &SharePartition| {
            !machine.is_writing() && !machine.has_unsaved() && machine.archiving() == 0
        };
        inner.machine.as_ref().is_none_or(is_saved)
    }
}

impl ShareService {
    /// The share-partition as this leadership has it; made and loaded if it is not there. `None`: the client at this address has no
    /// memory left for another one.
    pub(super) fn live(
        self: &Arc<Self>,
        key: &ShareKey,
        replica: &Arc<Partition>,
        leader_epoch: i32,
        address: Option<IpAddr>,
    ) -> Option<Arc<LivePartition>> {
        let mut all = self.live.lock();
        if let Some(known) = all.get(key)
            && known.leader_epoch == leader_epoch
            && Arc::ptr_eq(&known.replica, replica)
        {
            return Some(Arc::clone(known));
        }
        let fixed_bytes = LIVE_BYTES + GROUP_ID_COPIES * key.group_id.len();
        let Some(taken) = self.live_memory.take(address, fixed_bytes) else {
            // One of an earlier leadership must not keep the memory that its successor needs.
            let former = all.remove(key)?;
            drop(all);
            former.end(ErrorCode::NotLeaderOrFollower);
            return None;
        };
        let key = ShareKey { group_id: key.group_id.detached(), ..*key };
        let live = LivePartition::new(
            key.clone(),
            leader_epoch,
            Arc::clone(replica),
            RangesMemory { taken, fixed_bytes },
        );
        let former = all.insert(key, Arc::clone(&live));
        drop(all);
        if let Some(former) = former {
            former.end(ErrorCode::NotLeaderOrFollower);
        }
        let (service, loading) = (Arc::clone(self), Arc::clone(&live));
        self.foundation.tasks.spawn(async move {
            let stopping = service.foundation.stopping.clone();
            let asker = address.map_or_else(|| Asker::new("", ""), Asker::stranger);
            tokio::select! {
                () = service.load(&loading, &asker) => {}
                () = stopping.cancelled() => {}
            }
        });
        Some(live)
    }

    /// The share-partition, if it is there and of use.
    pub(super) fn known(&self, key: &ShareKey) -> Option<Arc<LivePartition>> {
        self.live.lock().get(key).cloned()
    }

    pub(super) fn settings(&self, group_id: &str) -> GroupSettings {
        settings::of(&self.foundation.replicas.image(), group_id, self.options.limits)
    }

    async fn load(self: &Arc<Self>, live: &Arc<LivePartition>, asker: &Asker) {
        match self.restored(live, asker).await {
            Ok((machine, state_epoch)) => {
                let mut inner = live.lock();
                if !inner.memory.has_room_for(machine.ranges_count()) {
                    drop(inner);
                    // A later fetch tries again.
                    return live.end(ErrorCode::CoordinatorNotAvailable);
                }
                inner.machine = Some(machine);
                inner.weigh();
                inner.state_epoch = state_epoch;
                drop(inner);
                live.wake();
                // The leader before did not come to write these.
                self.write_dead_letters(live);
            }
            Err(refused) => {
                let key = live.key.coordinator_key();
                static NOT_LOADED: LogLimit = LogLimit::of_events();
                if let Some(left_out) = NOT_LOADED.line(&key) {
                    tracing::info!(key, error = %refused.error, message = &*refused.message, left_out, "cannot load a share partition");
                }
                // The next look tells, and forgets it.
                live.end(partition_error(refused.error));
            }
        }
    }

    /// One fetch can start thousands of loads, so clients take turns.
    async fn persist_in_turn(
        &self,
        live: &LivePartition,
        asker: &Asker,
        command: &Command,
    ) -> Result<ReadState, Refused> {
        // Nobody closes the semaphores, so this does not fail.
        let _turn = self.load_turns.take(asker).await;
        // If it has ended meanwhile, it must not hold up its successor.
        let ended = live.inner.lock().ended;
        match ended {
            Some(error) => Err(error.into()),
            None => self.persist(&live.key, command, None).await,
        }
    }

    /// What the share coordinator has. A start offset that is found here is written before anything is given to anybody:
    /// another leader would find another one, and leave out what came between.
    async fn restored(&self, live: &LivePartition, asker: &Asker) -> Result<(SharePartition, i32), Refused> {
        let leader_epoch = live.leader_epoch;
        let state = self.persist_in_turn(live, asker, &Command::Read { leader_epoch }).await?;
        let settings = self.settings(&live.key.group_id);
        let mut start_offset = state.start_offset;
        if start_offset == NO_START_OFFSET {
            start_offset = self.first_offset(&live.replica, settings).await?;
            let begins = Command::Write {
                state_epoch: state.state_epoch,
                leader_epoch,
                start_offset,
                delivery_complete_count: 0,
                batches: Vec::new(),
            };
            self.persist_in_turn(live, asker, &begins).await?;
        }
        let machine = SharePartition::restore(settings.limits, start_offset, &state.batches);
        let mut machine = machine.map_err(|error| {
            static UNREADABLE: LogLimit = LogLimit::of_troubles();
            let key = live.key.coordinator_key();
            if let Some(left_out) = UNREADABLE.line(&key) {
                tracing::error!(key, %error, left_out, "cannot read the state of a share partition");
            }
            ErrorCode::UnknownServerError
        })?;
        let view = live.replica.view();
        machine.log_ends_at(view.log_end_offset.max(0));
        machine.log_starts_at(view.log_start_offset);
        Ok((machine, state.state_epoch))
    }

    /// Where a group begins that has never read the partition.
    ///
    /// A search by time may decompress a large batch, and one fetch can start thousands. So they run one at a time, and not on a worker.
    async fn first_offset(
        &self,
        replica: &Arc<Partition>,
        settings: GroupSettings,
    ) -> Result<i64, ErrorCode> {
        let isolation = Some(Isolation::ReadUncommitted);
        let latest = || replica.list_offset(OffsetQuery::Latest, isolation, -1).map(|found| found.offset);
        let since_ms = match settings.reset {
            OffsetReset::Latest => return latest(),
            OffsetReset::Earliest => return Ok(replica.view().log_start_offset.max(0)),
            OffsetReset::By(duration_ms) => Clock::wall_ms().saturating_sub(duration_ms).max(0),
        };
        let mut search = OffsetSearch::new(OffsetQuery::AtOrAfter(since_ms), isolation, -1);
        loop {
            // Only for one step, because a search can go over gigabytes.
            let _turn = self.search_turn.lock().await;
            let replica = Arc::clone(replica);
            let step = tokio::task::spawn_blocking(move || replica.search_step(search)).await;
            match step.unwrap_or(Err(ErrorCode::UnknownServerError))? {
                ControlFlow::Break(found) if found.offset >= 0 => return Ok(found.offset),
                ControlFlow::Break(_) => return latest(),
                ControlFlow::Continue(rest) => search = rest,
            }
        }
    }

    /// Takes what a member says of one partition; answers when it is written.
    pub async fn acknowledge(
        self: &Arc<Self>,
        key: &ShareKey,
        member: &str,
        said: &[Acknowledgement],
    ) -> AcknowledgeOutcome {
        self.check_led(key)?;
        // Who has nothing from here has nothing to say here.
        let live = self.known(key).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let renews = said.iter().any(|said| said.types.contains(&AcknowledgeType::Renew));
        let settings = self.settings(&key.group_id);
        if renews && !settings.may_renew {
            return Err(ErrorCode::InvalidRecordState);
        }
        let waiting = {
            let mut inner = live.lock();
            if let Some(error) = inner.ended {
                return Err(error);
            }
            let Inner { machine, memory, .. } = &mut *inner;
            let machine = machine.as_mut().ok_or(ErrorCode::InvalidRecordState)?;
            // One byte of a request can make a range. The member keeps its records, as after a write that failed.
            if !memory.has_room_for(machine.ranges_after(said)) {
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
            machine.set_limits(settings.limits);
            let number = machine.acknowledge(self.clock.monotonic_ms(), member, said)?;
            inner.weigh();
            number.map(|number| {
                let (sender, receiver) = oneshot::channel();
                inner.saves.push((number, sender));
                receiver
            })
        };
        for one in said {
            let records = usize::try_from(one.last.saturating_sub(one.first).saturating_add(1)).unwrap_or(0);
            match one.types[..] {
                [all] => self.counters.acknowledged[all as usize].add(records),
                _ => one.types.iter().for_each(|kind| self.counters.acknowledged[*kind as usize].add(1)),
            }
        }
        let Some(waiting) = waiting else { return Ok(()) };
        self.save(&live);
        waiting.await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower))
    }

    /// Whether this broker leads the partition.
    fn check_led(&self, key: &ShareKey) -> Result<(), ErrorCode> {
        let topic = self.foundation.replicas.topic_by_id(key.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let replica = topic.partition(key.partition)?;
        if replica.is_leader() { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// A member's session is over: what it has goes to others.
    pub(super) fn release(self: &Arc<Self>, group_id: &Text, member: &str) {
        for live in self.of_group(group_id) {
            let mut inner = live.lock();
            let released = inner.machine.as_mut().is_some_and(|machine| machine.release_member(member));
            drop(inner);
            if released {
                self.save(&live);
                live.wake();
            }
        }
    }

    fn of_group(&self, group_id: &Text) -> Vec<Arc<LivePartition>> {
        let from = ShareKey { group_id: group_id.clone(), topic_id: Uuid::nil(), partition: i32::MIN };
        let all = self.live.lock();
        let of_it = all.range(from..).take_while(|(key, _)| key.group_id == *group_id);
        of_it.map(|(_, live)| Arc::clone(live)).collect()
    }

    /// As `persist`, for a client: it waits until the client is within its rate, and counts the record for it.
    pub async fn persist_for(
        &self,
        caller: &Caller,
        key: &ShareKey,
        command: &Command,
    ) -> Result<(), Refused> {
        let batches =
            if let Command::Write { batches, .. } = command { size_of_val(&batches[..]) } else { 0 };
        caller.wait().await;
        caller.count(STATE_RECORD_BYTES + key.group_id.len() + batches);
        let owner = caller.owner().map(|owner| owner.name());
        // One request can initialize or delete thousands of states, so clients take turns. A client that waits for its rate has none.
        let _turn = if matches!(command, Command::Write { .. }) {
            None
        } else {
            let asker = Asker::new(owner.as_deref().unwrap_or_default(), "");
            Some(self.load_turns.take(&asker).await)
        };
        self.persist(key, command, owner.as_ref()).await.map(drop)
    }

    /// Writes what there is to write, if nothing is on its way.
    pub(super) fn save(self: &Arc<Self>, live: &Arc<LivePartition>) {
        let write = live.lock().machine.as_mut().and_then(SharePartition::begin_write);
        let Some(write) = write else { return };
        let (service, live) = (Arc::clone(self), Arc::clone(live));
        self.foundation.tasks.spawn(async move {
            let stopping = service.foundation.stopping.clone();
            tokio::select! {
                () = service.write(&live, write) => {}
                () = stopping.cancelled() => {}
            }
        });
    }

    async fn write(self: &Arc<Self>, live: &Arc<LivePartition>, first: StateWrite) {
        let mut next = Some(first);
        while let Some(write) = next {
            let (state_epoch, caller) = {
                let inner = live.lock();
                (inner.state_epoch, inner.caller.clone())
            };
            let command = Command::Write {
                state_epoch,
                leader_epoch: live.leader_epoch,
                start_offset: write.start_offset,
                delivery_complete_count: write.delivery_complete_count,
                batches: write.batches,
            };
            let outcome = self.persist_for(&caller, &live.key, &command).await;
            let error = outcome.err().map(|refused| refused.error);
            let (answered, is_saved): (Vec<SaveWait>, bool) = {
                let mut inner = live.lock();
                let Inner { machine, saves, memory, .. } = &mut *inner;
                let Some(machine) = machine else { return };
                machine.write_done(error.is_none());
                memory.note(machine.ranges_count());
                let (answered, left) =
                    std::mem::take(saves).into_iter().partition(|(at, _)| *at <= write.number);
                *saves = left;
                // What nobody waits for has time.
                let goes_on = error.is_none() || !saves.is_empty();
                next = if goes_on { machine.begin_write() } else { None };
                (answered, next.is_some() || !machine.has_unsaved())
            };
            for (_, waiting) in answered {
                // Its client may be gone.
                let _ = waiting.send(error.map_or(Ok(()), |error| Err(partition_error(error))));
            }
            live.wake();
            if let Some(error) = error {
                static NOT_WRITTEN: LogLimit = LogLimit::of_events();
                let key = live.key.coordinator_key();
                if let Some(left_out) = NOT_WRITTEN.line(&key) {
                    tracing::info!(key, %error, left_out, "cannot write the state of a share partition");
                }
                if is_outdated(error) {
                    self.give_up(live, partition_error(error));
                    return;
                }
                if !is_saved {
                    self.save_later(live);
                }
            } else {
                self.write_dead_letters(live);
            }
        }
        self.drop_unused(&live.key.group_id);
    }

    /// Nobody waits for what is left to save, except dead letters.
    fn save_later(self: &Arc<Self>, live: &Arc<LivePartition>) {
        let (service, live) = (Arc::clone(self), Arc::clone(live));
        self.spawn(async move {
            tokio::time::sleep(SAVE_PAUSE).await;
            if live.lock().ended.is_none() {
                service.save(&live);
            }
        });
    }

    /// The share-partition is not to be used any more; the next fetch makes another.
    pub(super) fn give_up(&self, live: &Arc<LivePartition>, error: ErrorCode) {
        let mut all = self.live.lock();
        if all.get(&live.key).is_some_and(|known| Arc::ptr_eq(known, live)) {
            all.remove(&live.key);
        }
        drop(all);
        live.end(error);
    }

    /// Gives up what belongs to leaderships that are over.
    pub(super) fn drop_lost_partitions(&self) {
        let all: Vec<Arc<LivePartition>> = self.live.lock().values().cloned().collect();
        for live in all {
            if live.replica.is_deleted() || !live.replica.is_leader() {
                self.give_up(&live, ErrorCode::NotLeaderOrFollower);
            }
        }
    }

    /// Gives up what a group without sessions here has: who changes its offsets meanwhile is not to be met by old ones.
    pub(super) fn drop_unused(&self, group_id: &Text) {
        if self.sessions.lock().has_group(group_id) {
            return;
        }
        for live in self.of_group(group_id) {
            if live.is_saved() {
                self.give_up(&live, ErrorCode::NotLeaderOrFollower);
            }
        }
    }

    /// Takes back what members have had for too long, for as long as the broker runs.
    pub(super) async fn expire_locks(self: Arc<Self>) {
        loop {
            let all: Vec<Arc<LivePartition>> = self.live.lock().values().cloned().collect();
            let mut next_ms: Option<u64> = None;
            let now_ms = self.clock.monotonic_ms();
            for live in &all {
                let mut inner = live.lock();
                let Some(machine) = &mut inner.machine else { continue };
                if machine.next_expiry_ms().is_some_and(|at_ms| at_ms <= now_ms) {
                    // What becomes of a record that comes back is up to the group as it is set now.
                    machine.set_limits(self.settings(&live.key.group_id).limits);
                }
                let before = machine.acquired();
                let is_changed = machine.expire_locks(now_ms);
                let expired = before - machine.acquired();
                next_ms = next_ms.into_iter().chain(machine.next_expiry_ms()).min();
                drop(inner);
                if is_changed {
                    self.counters.expired_locks.add(usize::try_from(expired).unwrap_or(0));
                    self.save(live);
                    live.wake();
                }
            }
            match next_ms {
                Some(at_ms) => {
                    let wait = Duration::from_millis(at_ms.saturating_sub(now_ms));
                    tokio::time::sleep(wait.clamp(LOCK_CHECK_MIN, LOCK_CHECK_MAX)).await;
                }
                None => self.lock_taken.notified().await,
            }
        }
    }
}

/// Whether the share coordinator knows of somebody newer.
fn is_outdated(error: ErrorCode) -> bool {
    !matches!(
        error,
        ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NetworkException
    )
}

/// What a member is told when the share coordinator refuses.
fn partition_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::OffsetNotAvailable
        // The search for the first offset waits for tiered storage.
        | ErrorCode::ReplicaNotAvailable
        | ErrorCode::NetworkException => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound => ErrorCode::UnknownTopicOrPartition,
        ErrorCode::FencedLeaderEpoch | ErrorCode::NotLeaderOrFollower => ErrorCode::NotLeaderOrFollower,
        ErrorCode::FencedStateEpoch => ErrorCode::FencedStateEpoch,
        _ => ErrorCode::UnknownServerError,
    }
}

#[cfg(test)]
mod tests {
    use ottla_coordinator::share_partition::{AcquireMode, FetchedBatch, ShareLimits, Wanted};

    use super::*;
    use crate::client_memory::ClientMemory;

    #[test]
    fn ranges_count_for_the_client_and_only_a_few_are_free() {
        let all = <ClientMemory>::new("tests", 1 << 20);
        let taken = all.take(Some(IpAddr::from([10, 0, 0, 1])), LIVE_BYTES).unwrap();
        let mut memory = RangesMemory { taken, fixed_bytes: LIVE_BYTES };
        let mut machine = SharePartition::restore(ShareLimits::default(), 0, &[]).unwrap();
        let wanted = Wanted { records_max: 1, batch_size: 1, mode: AcquireMode::BatchOptimized };
        machine.acquire(0, &"m".into(), 0, &[FetchedBatch { first: 0, last: 9_999, is_void: false }], wanted);
        let alternating = |last: i64| {
            let kind = |at| if at % 2 == 0 { AcknowledgeType::Release } else { AcknowledgeType::Accept };
            [Acknowledgement { first: 0, last, types: (0..=last).map(kind).collect() }]
        };
        assert!(!memory.has_room_for(machine.ranges_after(&alternating(9_999))));
        assert_eq!(machine.ranges_after(&alternating(999)), 1_001);
        assert!(memory.has_room_for(1_001));
        machine.acknowledge(0, "m", &alternating(999)).unwrap();
        memory.note(machine.ranges_count());
        assert_eq!(all.needed_and_max().0, LIVE_BYTES + (1_001 - RANGES_INCLUDED) * RANGE_BYTES);
        let rest = [Acknowledgement { first: 1_000, last: 9_999, types: vec![AcknowledgeType::Accept] }];
        assert_eq!(machine.ranges_after(&rest), 1_001, "a whole range needs no memory");
        drop(memory);
        assert_eq!(all.needed_and_max().0, 0);
    }
}
