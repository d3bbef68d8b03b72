//! All share-partitions that this broker serves, and their writes to the share coordinator: one at a time for each of them.
//!
//! The first fetch creates a share-partition and loads its state. It ends when this broker loses the leadership, when the last session
//! of the group ends here, or when the share coordinator reports that another broker has taken over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::share_partition::session::ShareSessions;
use ottla_coordinator::share_partition::{AcknowledgeType, Acknowledgement, SharePartition, StateWrite};
use ottla_coordinator::share_state::{Command, ShareKey};
use ottla_link::Clock;
use ottla_link::log_limit::LogLimit;
use ottla_partitions::{Partition, ReplicaManager};
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use uuid::Uuid;

use super::dead_letters::{self, DeadLetterWriter};
use super::live::{AcknowledgeOutcome, Inner, LivePartition, RangesMemory, SaveWait};
use super::loading::Loader;
use super::persister::Persister;
use super::settings::Settings;
use super::tasks::Tasks;
use super::{ShareCounters, ShareFoundation};
use crate::client_memory::ClientMemory;

/// Estimated memory for the share-partitions that a broker serves. Fetches leave out further ones.
const LIVE_BYTES_MAX: usize = 512 << 20;

/// While members have locks, these are looked at so often at least.
const LOCK_CHECK_MAX: Duration = Duration::from_millis(500);
/// And not more often than that.
const LOCK_CHECK_MIN: Duration = Duration::from_millis(10);

/// Before a state is written again that nobody waits for.
const SAVE_PAUSE: Duration = Duration::from_secs(1);

/// The share-partitions of the topic partitions that this broker leads.
pub struct LivePartitions {
    by_key: Mutex<BTreeMap<ShareKey, Arc<LivePartition>>>,
    memory: Arc<ClientMemory>,
    clock: Clock,
    /// A lock may be over earlier than the timer knows.
    lock_taken: Notify,
    loader: Loader,
    dead_letters: DeadLetterWriter,
    persister: Arc<Persister>,
    /// Only read here: a group without sessions keeps no share-partitions.
    sessions: Arc<Mutex<ShareSessions>>,
    replicas: Arc<ReplicaManager>,
    settings: Settings,
    tasks: Tasks,
    counters: Arc<ShareCounters>,
}

impl LivePartitions {
    /// Also starts the timer that ends the locks of records.
    pub(super) fn start(
        foundation: &ShareFoundation,
        settings: &Settings,
        persister: &Arc<Persister>,
        sessions: &Arc<Mutex<ShareSessions>>,
        counters: &Arc<ShareCounters>,
    ) -> Arc<Self> {
        let partitions = Arc::new(Self {
            by_key: Mutex::default(),
            memory: foundation.memory.part("share partitions", LIVE_BYTES_MAX),
            clock: Clock::default(),
            lock_taken: Notify::new(),
            loader: Loader::new(Arc::clone(persister), settings.clone()),
            dead_letters: DeadLetterWriter::new(foundation, counters),
            persister: Arc::clone(persister),
            sessions: Arc::clone(sessions),
            replicas: Arc::clone(&foundation.replicas),
            settings: settings.clone(),
            tasks: Tasks::new(&foundation.tasks, &foundation.stopping),
            counters: Arc::clone(counters),
        });
        let timer = Arc::clone(&partitions);
        partitions.tasks.spawn(|| timer.expire_locks());
        partitions
    }

    /// The share-partition as this leadership has it; made and loaded if it is not there. `None`: the client has no
    /// memory left for another one.
    pub(super) fn get_or_load(
        self: &Arc<Self>,
        key: &ShareKey,
        replica: &Arc<Partition>,
        leader_epoch: i32,
        client: Option<&Asker>,
    ) -> Option<Arc<LivePartition>> {
        let mut all = self.by_key.lock();
        if let Some(known) = all.get(key)
            && known.leader_epoch == leader_epoch
            && Arc::ptr_eq(&known.replica, replica)
        {
            return Some(Arc::clone(known));
        }
        let Some(memory) = RangesMemory::take(&self.memory, client, &key.group_id) else {
            // One of an earlier leadership must not keep the memory that its successor needs.
            let former = all.remove(key)?;
            drop(all);
            former.end(ErrorCode::NotLeaderOrFollower);
            return None;
        };
        let key = ShareKey { group_id: key.group_id.detached(), ..*key };
        let live = LivePartition::new(key.clone(), leader_epoch, Arc::clone(replica), memory);
        let former = all.insert(key, Arc::clone(&live));
        drop(all);
        if let Some(former) = former {
            former.end(ErrorCode::NotLeaderOrFollower);
        }
        let (partitions, loading) = (Arc::clone(self), Arc::clone(&live));
        let asker = client.cloned().unwrap_or_default();
        self.tasks.spawn(move || async move { partitions.load(&loading, &asker).await });
        Some(live)
    }

    /// The share-partition, if it is there and of use.
    pub(super) fn known(&self, key: &ShareKey) -> Option<Arc<LivePartition>> {
        self.by_key.lock().get(key).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<LivePartition>> {
        self.by_key.lock().values().cloned().collect()
    }

    fn of_group(&self, group_id: &Text) -> Vec<Arc<LivePartition>> {
        let from = ShareKey { group_id: group_id.clone(), topic_id: Uuid::nil(), partition: i32::MIN };
        let all = self.by_key.lock();
        let of_it = all.range(from..).take_while(|(key, _)| key.group_id == *group_id);
        of_it.map(|(_, live)| Arc::clone(live)).collect()
    }

    async fn load(self: &Arc<Self>, live: &Arc<LivePartition>, asker: &Asker) {
        match self.loader.restore(live, asker).await {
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
        let settings = self.settings.of(&key.group_id);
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
            if !memory.may_grow(machine.ranges_count(), machine.ranges_after(said)) {
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
            machine.set_limits(settings.limits);
            let number = machine.acknowledge(self.now_ms(), member, said)?;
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
        let topic = self.replicas.topic_by_id(key.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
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

    /// Writes what there is to write, if nothing is on its way.
    pub(super) fn save(self: &Arc<Self>, live: &Arc<LivePartition>) {
        let write = live.lock().machine.as_mut().and_then(SharePartition::begin_write);
        let Some(write) = write else { return };
        let (partitions, live) = (Arc::clone(self), Arc::clone(live));
        self.tasks.spawn(move || async move { partitions.write(&live, write).await });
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
            let outcome = self.persister.persist_for(&caller, &live.key, &command).await;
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
        self.drop_if_unused(live);
    }

    /// Nobody waits for what is left to save, except dead letters.
    fn save_later(self: &Arc<Self>, live: &Arc<LivePartition>) {
        let (partitions, live) = (Arc::clone(self), Arc::clone(live));
        self.tasks.spawn(move || async move {
            tokio::time::sleep(SAVE_PAUSE).await;
            if live.lock().ended.is_none() {
                partitions.save(&live);
            }
        });
    }

    /// Writes what waits for its dead letters, unless that is under way.
    fn write_dead_letters(self: &Arc<Self>, live: &Arc<LivePartition>) {
        if !dead_letters::begin(live) {
            return;
        }
        let (partitions, live) = (Arc::clone(self), Arc::clone(live));
        self.tasks.spawn(move || async move {
            partitions.dead_letters.write_all(&live, || partitions.save(&live)).await;
        });
    }

    /// The share-partition is not to be used any more; the next fetch makes another.
    pub(super) fn give_up(&self, live: &Arc<LivePartition>, error: ErrorCode) {
        let mut all = self.by_key.lock();
        if all.get(&live.key).is_some_and(|known| Arc::ptr_eq(known, live)) {
            all.remove(&live.key);
        }
        drop(all);
        live.end(error);
    }

    /// Gives up what belongs to leaderships that are over.
    pub(super) fn drop_lost(&self) {
        for live in self.all() {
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

    /// The same for one share-partition. All of a group's can finish their writes together, so each must not look at the others.
    fn drop_if_unused(&self, live: &Arc<LivePartition>) {
        let is_used = self.sessions.lock().has_group(&live.key.group_id);
        if !is_used && live.is_saved() {
            self.give_up(live, ErrorCode::NotLeaderOrFollower);
        }
    }

    /// The time that the locks of records go by.
    pub(super) fn now_ms(&self) -> u64 {
        self.clock.monotonic_ms()
    }

    /// Starts the timer of the locks, if it waits for the first one.
    pub(super) fn note_lock(&self) {
        self.lock_taken.notify_one();
    }

    /// Takes back what members have had for too long, for as long as the broker runs.
    async fn expire_locks(self: Arc<Self>) {
        loop {
            let mut next_ms: Option<u64> = None;
            let now_ms = self.now_ms();
            // The list goes before the wait. Otherwise it would keep the memory of share-partitions that end meanwhile.
            for live in &self.all() {
                let mut inner = live.lock();
                let Some(machine) = &mut inner.machine else { continue };
                if machine.next_expiry_ms().is_none_or(|at_ms| at_ms > now_ms) {
                    next_ms = next_ms.into_iter().chain(machine.next_expiry_ms()).min();
                    continue;
                }
                // What becomes of a record that comes back is up to the group as it is set now.
                machine.set_limits(self.settings.of(&live.key.group_id).limits);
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
                    // With many share-partitions, this takes only a part of a worker's time.
                    let pause_ms = 4 * self.now_ms().saturating_sub(now_ms);
                    let wait = Duration::from_millis(at_ms.saturating_sub(now_ms).max(pause_ms));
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
    use ottla_coordinator::share_partition::ShareLimits;
    use ottla_test_images::{TOPIC, image};

    use super::*;
    use crate::share::tests::service;
    use crate::test_replicas::led;

    /// Share-partitions of a group without sessions. They are loaded and have nothing to save.
    fn loaded(dir: &std::path::Path, count: i32) -> (Arc<LivePartitions>, Vec<Arc<LivePartition>>) {
        let (replicas, _grant) = led(dir);
        replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
        let replica = replicas.by_name(TOPIC, 0).unwrap();
        let partitions = Arc::clone(&service(replicas).partitions);
        for partition in 0..count {
            let key = ShareKey { group_id: "g".into(), topic_id: Uuid::nil(), partition };
            let memory = RangesMemory::take(&partitions.memory, None, "g").unwrap();
            let live = LivePartition::new(key.clone(), 5, Arc::clone(&replica), memory);
            live.lock().machine = SharePartition::restore(ShareLimits::default(), 0, &[]).ok();
            partitions.by_key.lock().insert(key, live);
        }
        let all = partitions.all();
        (partitions, all)
    }

    #[tokio::test]
    async fn the_tasks_of_a_share_partition_fit_into_what_it_counts() {
        let dir = tempfile::tempdir().unwrap();
        let (partitions, all) = loaded(dir.path(), 1);
        let write =
            StateWrite { number: 1, start_offset: 0, delivery_complete_count: 0, batches: Vec::new() };
        let sizes = [
            size_of_val(&partitions.load(&all[0], &Asker::default())),
            size_of_val(&partitions.write(&all[0], write)),
            size_of_val(&partitions.dead_letters.write_all(&all[0], || ())),
        ];
        assert!(sizes.iter().all(|bytes| *bytes <= 1_024), "{sizes:?}");
    }

    #[tokio::test]
    async fn a_write_gives_up_only_its_own_share_partition_and_the_timer_keeps_none() {
        let dir = tempfile::tempdir().unwrap();
        let (partitions, all) = loaded(dir.path(), 2);
        // The timer looks at both, and then waits for a lock.
        tokio::time::sleep(LOCK_CHECK_MIN).await;
        partitions.drop_if_unused(&all[0]);
        assert_eq!(partitions.all().len(), 1);
        partitions.drop_if_unused(&all[1]);
        drop(all);
        assert_eq!(partitions.memory.needed_and_max().0, 0);
    }
}
