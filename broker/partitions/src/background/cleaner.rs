//! Compacts the logs whose policy asks for it: `log.cleaner.threads` passes at a time, each for one log.
//!
//! Topics take turns by the time that their passes take, and logs in the order in which they became due. So no setting of a topic can
//! keep the others from being compacted. Among logs that became due together, the ones that have reached `max.compaction.lag.ms` come
//! first, then the largest uncompacted part.
//!
//! A pass that is slow for its bytes stops, just as when the broker stops. Its log then takes turns with the other slow logs, which have
//! as many threads of their own and are never stopped. It comes back after a pass that was not slow.
//!
//! A pass reads and writes without the partition's lock and takes it only to rename files. If a log cannot be
//! compacted, the broker logs its name, counts it and does not try again until it restarts. The other logs are still compacted.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ottla_ids::Offset;
use ottla_link::Clock;
use ottla_link::control_runtime::on_disk;
use ottla_link::log_limit::LogLimit;
use ottla_log::compaction::{
    Cleanable, CleanedGroup, CompactionError, CompactionPlan, CompactionReport, OffsetMap, SwapProgress,
    compact,
};
use ottla_log::directory;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::cleaner_time::{PASS_MS_FREE, Pace, PassTime, TopicTimes};
use super::give_way::GiveWay;
use crate::directories::log_dir::LogDir;
use crate::manager::ReplicaManager;
use crate::options::CleanerOptions;
use crate::partition::Partition;
use crate::shared::PartitionId;

/// Which logs a thread compacts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lane {
    Ordinary,
    Slow,
}

/// What the passes share.
#[derive(Debug, Default)]
struct Progress {
    /// First offset of each log that no pass has seen.
    first_dirty: HashMap<PartitionId, Offset>,
    /// The same from the checkpoint files, until the broker has the partition.
    checkpointed: HashMap<PartitionId, Offset>,
    at_work: HashSet<PartitionId>,
    uncleanable: HashSet<PartitionId>,
    /// The logs of [`Lane::Slow`].
    slow: HashSet<PartitionId>,
    queue: Queue,
    slow_queue: Queue,
}

impl Progress {
    /// Forgets the logs that this broker no longer has.
    fn forget_removed(&mut self, manager: &ReplicaManager) {
        let is_here = |id: &PartitionId| manager.by_id(*id).is_some();
        self.first_dirty.retain(|id, _| is_here(id));
        self.uncleanable.retain(is_here);
        self.slow.retain(is_here);
        for queue in [&mut self.queue, &mut self.slow_queue] {
            queue.waiting.retain(|id, _| is_here(id));
            queue.interrupted.retain(is_here);
        }
    }

    fn lane_of(&self, id: PartitionId) -> Lane {
        if self.slow.contains(&id) { Lane::Slow } else { Lane::Ordinary }
    }

    fn queue(&mut self, lane: Lane) -> &mut Queue {
        match lane {
            Lane::Ordinary => &mut self.queue,
            Lane::Slow => &mut self.slow_queue,
        }
    }
}

/// The order of the logs that are due.
#[derive(Debug, Default)]
struct Queue {
    /// Counts the choices.
    round: u64,
    /// The round since which each log has been waiting.
    waiting: HashMap<PartitionId, u64>,
    /// Logs whose last pass has ended early, since the last pause for that reason.
    interrupted: HashSet<PartitionId>,
    times: TopicTimes,
}

impl Queue {
    /// Takes the next one out of all logs that are due now. If it is due again after its pass, it goes to the end.
    fn take(&mut self, due: &[(PartitionId, Cleanable)]) -> Option<usize> {
        self.round += 1;
        self.times.share_among(due.iter().map(|(id, _)| id.topic_id).collect::<HashSet<_>>().len());
        let ahead_ms = |id: &PartitionId| self.times.ahead_ms(id.topic_id);
        let since = |id: &PartitionId| self.waiting.get(id).copied().unwrap_or(self.round);
        let (at, (next, _)) = due.iter().enumerate().min_by(|(_, (id, log)), (_, (other_id, other))| {
            let by_wait = (ahead_ms(id), since(id)).cmp(&(ahead_ms(other_id), since(other_id)));
            by_wait.then(other.must.cmp(&log.must)).then(other.ratio.total_cmp(&log.ratio))
        })?;
        let waiting = due.iter().filter(|(id, _)| id != next).map(|(id, _)| (*id, since(id))).collect();
        self.waiting = waiting;
        Some(at)
    }

    /// Whether to go on without a pause after a log has changed during its pass. A client can cause that for each of its logs, so the
    /// others do not wait for it. But a missing file looks the same and stays missing, so there is a pause when a log fails again.
    fn goes_on_after(&mut self, interrupted: PartitionId) -> bool {
        let is_first = self.interrupted.insert(interrupted);
        if !is_first {
            self.interrupted.clear();
        }
        is_first
    }
}

struct Cleaner {
    manager: Arc<ReplicaManager>,
    options: CleanerOptions,
    progress: Mutex<Progress>,
    /// See [`PASS_MS_FREE`].
    pass_ms_free: u64,
    /// Of both lanes. They share `log.cleaner.io.max.bytes.per.second`.
    running_passes: AtomicUsize,
    new_slow_log: Notify,
    stop: CancellationToken,
}

/// Starts the passes.
pub(crate) fn start(manager: &Arc<ReplicaManager>, tracker: &TaskTracker, stop: &CancellationToken) {
    if !manager.shared().options.cleaner.enable {
        return;
    }
    let cleaner = Arc::new(Cleaner::new(Arc::clone(manager), stop.clone()));
    for _ in 0..cleaner.options.threads {
        tracker.spawn(run(Arc::clone(&cleaner), Lane::Ordinary));
        tracker.spawn(run(Arc::clone(&cleaner), Lane::Slow));
    }
}

/// Why the cleaner gives up a log after a pass with [`CompactionReport::is_stuck`].
const STUCK: &str =
    "a batch has a record with too many headers, or would grow too much without its replaced records";

/// The files have names. A later topic of the same name must not inherit an offset: compaction would remove its tombstones before that
/// offset, and keep the values that they delete.
fn read_checkpoints(manager: &ReplicaManager) -> HashMap<PartitionId, Offset> {
    let mut entries = HashMap::new();
    for log_dir in manager.directories().all() {
        match directory::read_checkpoint(&log_dir.path().join(directory::CLEANER_OFFSETS)) {
            Ok(read) => entries.extend(read.into_iter().filter_map(|((topic, index), offset)| {
                let topic_id = directory::read_topic_id(
                    &log_dir.path().join(directory::partition_directory_name(&topic, index)),
                )
                .ok()??;
                Some((PartitionId { topic_id, index }, offset))
            })),
            // A cache: without it everything is looked at again.
            Err(error) => {
                tracing::warn!(directory = %log_dir.path().display(), %error, "cannot use the compaction checkpoint; starting compaction from the beginning");
            }
        }
    }
    entries
}

async fn run(cleaner: Arc<Cleaner>, lane: Lane) {
    let share = cleaner.options.dedupe_buffer_bytes / cleaner.options.threads.max(1);
    let mut map = OffsetMap::with_budget(share);
    // Most brokers never have a slow log, and then do not look for one.
    if lane == Lane::Slow && cleaner.stop.run_until_cancelled(cleaner.new_slow_log.notified()).await.is_none()
    {
        return;
    }
    loop {
        let working = Arc::clone(&cleaner);
        let pass = on_disk(move || {
            let has_worked = working.pass(lane, &mut map);
            (map, has_worked)
        });
        let has_worked;
        (map, has_worked) = match pass.await {
            Ok(done) => done,
            Err(error) => {
                tracing::error!(%error, "compaction failed unexpectedly");
                return;
            }
        };
        let backoff_ms = cleaner.manager.own_value("log.cleaner.backoff.ms", |text| text.parse().ok());
        let backoff_ms = backoff_ms.unwrap_or(cleaner.options.backoff_ms).max(1);
        let pause = if has_worked { Duration::ZERO } else { Duration::from_millis(backoff_ms) };
        tokio::select! {
            () = cleaner.stop.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
            () = cleaner.new_slow_log.notified(), if lane == Lane::Slow => {}
        }
    }
}

impl Cleaner {
    fn new(manager: Arc<ReplicaManager>, stop: CancellationToken) -> Self {
        Self {
            options: manager.shared().options.cleaner.clone(),
            progress: Mutex::new(Progress {
                checkpointed: read_checkpoints(&manager),
                ..Progress::default()
            }),
            manager,
            pass_ms_free: PASS_MS_FREE,
            running_passes: AtomicUsize::new(0),
            new_slow_log: Notify::new(),
            stop,
        }
    }

    fn now_ms(&self) -> u64 {
        self.manager.shared().grant.clock().monotonic_ms()
    }

    /// Compacts the next log; false if a pause is to follow.
    fn pass(&self, lane: Lane, map: &mut OffsetMap) -> bool {
        let Some((partition, first_dirty)) = self.choose(lane) else { return false };
        let id = partition.id();
        let log_dir = partition.log_dir();
        let began_ms = self.now_ms();
        let mut time = PassTime::new(began_ms, self.pass_ms_free);
        self.running_passes.fetch_add(1, Ordering::Relaxed);
        let outcome = self.compact(&partition, first_dirty, map, lane, &mut time);
        self.running_passes.fetch_sub(1, Ordering::Relaxed);
        let ended_ms = self.now_ms();
        let mut progress = self.progress.lock();
        progress.at_work.remove(&id);
        progress.queue(lane).times.count(id.topic_id, ended_ms.saturating_sub(began_ms));
        if time.is_slow(ended_ms) {
            progress.slow.insert(id);
            if lane == Lane::Ordinary {
                self.new_slow_log.notify_one();
            }
        } else if matches!(outcome, Ok(Some(_))) {
            progress.slow.remove(&id);
        }
        let counters = &self.manager.shared().counters;
        match outcome {
            Ok(Some((next, report))) => {
                progress.first_dirty.insert(id, next);
                progress.queue(lane).interrupted.remove(&id);
                counters.compactions.add(1);
                counters.compacted_bytes.add(usize::try_from(report.bytes_read).unwrap_or(usize::MAX));
                tracing::debug!(
                    topic = %partition.topic(), partition = id.index, next = next.0, read = report.bytes_read,
                    written = report.bytes_written, keys = report.keys, "compacted"
                );
                // It stays due, and each further pass would end in the same way.
                if report.is_stuck {
                    self.give_up(&mut progress, &partition, &STUCK);
                }
            }
            Ok(None) | Err(CompactionError::Superseded) => return progress.queue(lane).goes_on_after(id),
            Err(CompactionError::Stopped) => return !self.stop.is_cancelled(),
            Err(CompactionError::Log(error)) if error.is_fatal() => {
                // It may have left the log in between, or tell of the disk.
                partition.note_fault(&log_dir, &error);
                if error.can_be_opened_again() {
                    return false;
                }
                self.give_up(&mut progress, &partition, &error);
            }
            Err(CompactionError::Log(error)) => {
                tracing::warn!(topic = %partition.topic(), partition = id.index, %error, "compaction failed; trying again later");
                return false;
            }
        }
        drop(progress);
        self.write_checkpoint(&partition);
        true
    }

    fn give_up(&self, progress: &mut Progress, partition: &Partition, error: &dyn std::fmt::Display) {
        static FAILED: LogLimit = LogLimit::of_troubles();
        if let Some(left_out) = FAILED.line(&partition.id()) {
            tracing::error!(
                topic = %partition.topic(), partition = partition.index(), %error, left_out,
                "the log cannot be compacted; leaving it alone until the broker restarts"
            );
        }
        self.manager.shared().counters.uncleanable_partitions.add(1);
        progress.uncleanable.insert(partition.id());
    }

    fn choose(&self, lane: Lane) -> Option<(Arc<Partition>, Option<Offset>)> {
        if !self.manager.cleans_up() {
            return None;
        }
        let now_ms = Clock::steady_wall_ms();
        let (mut due, mut partitions) = (Vec::new(), Vec::new());
        let mut progress = self.progress.lock();
        progress.forget_removed(&self.manager);
        for partition in self.manager.compacted_partitions() {
            let id = partition.id();
            if let Some(offset) = progress.checkpointed.remove(&id) {
                progress.first_dirty.insert(id, offset);
                if partition.lock().log.as_ref().is_some_and(|log| log.first_dirty(offset) < offset) {
                    // It was cut when it was opened. The next start must not believe the file either.
                    self.manager.shared().log_was_cut.notify_one();
                }
            }
            if !partition.rules().compacts()
                || progress.lane_of(id) != lane
                || progress.at_work.contains(&id)
                || progress.uncleanable.contains(&id)
            {
                continue;
            }
            let first_dirty = progress.first_dirty.get(&id).copied();
            let cleanable = match partition.lock().log.as_ref().map(|log| log.cleanable(first_dirty, now_ms))
            {
                Some(Ok(cleanable)) if cleanable.is_due => cleanable,
                Some(Err(error)) if error.is_passing() => continue,
                Some(Err(error)) => {
                    self.give_up(&mut progress, &partition, &error);
                    continue;
                }
                _ => continue,
            };
            due.push((id, cleanable));
            partitions.push((partition, first_dirty));
        }
        let (partition, first_dirty) = partitions.swap_remove(progress.queue(lane).take(&due)?);
        progress.at_work.insert(partition.id());
        Some((partition, first_dirty))
    }

    fn compact(
        &self,
        partition: &Partition,
        first_dirty: Option<Offset>,
        map: &mut OffsetMap,
        lane: Lane,
        time: &mut PassTime,
    ) -> Result<Option<(Offset, CompactionReport)>, CompactionError> {
        let Some(mut plan) = Self::plan(partition, first_dirty)? else { return Ok(None) };
        if !self.manager.has_all_in_sync(partition.id()) {
            plan.wait_for_replica();
        }
        let began = Instant::now();
        let number = |name: &str| self.manager.own_value(name, |text| text.parse::<f64>().ok());
        let rate = || {
            number("log.cleaner.io.max.bytes.per.second")
                .filter(|rate| *rate > 0.0)
                .unwrap_or(self.options.io_bytes_per_second_max)
        };
        let mut pace = Pace::new(rate(), Duration::ZERO);
        let mut give_way = GiveWay::default();
        // A swap that waits for the disk does not make the log a slow one.
        let swaps_ms = Cell::new(0);
        let mut throttle = |bytes: u64| {
            let step_back = || {
                let paused_at_ms = self.now_ms();
                std::thread::yield_now();
                time.leave_out(self.now_ms().saturating_sub(paused_at_ms));
            };
            give_way.if_due(|| began.elapsed(), step_back);
            let passes = self.running_passes.load(Ordering::Relaxed).max(1);
            // The bytes of all passes that share the rate with this one, if they are as fast.
            if let Some(pause) = pace.pause_after(bytes.saturating_mul(passes as u64), began.elapsed(), rate)
            {
                let paused_at_ms = self.now_ms();
                std::thread::sleep(pause);
                time.leave_out(self.now_ms().saturating_sub(paused_at_ms));
            }
            time.leave_out(swaps_ms.take());
            time.count(bytes);
            let is_over = self.stop.is_cancelled() || partition.is_deleted();
            !is_over && (lane == Lane::Slow || !time.is_slow(self.now_ms()))
        };
        let mut swap = |group| {
            let began_ms = self.now_ms();
            let old = Self::swap(partition, group)?;
            swaps_ms.set(swaps_ms.get() + self.now_ms().saturating_sub(began_ms));
            self.manager.directories().delete_later(
                self.manager.shared(),
                partition.rules().file_delete_delay_ms(),
                old,
            );
            Ok(())
        };
        let report = compact(&plan, map, &mut throttle, &mut swap)?;
        time.leave_out(swaps_ms.take());
        let mut state = partition.lock();
        let log = state.log.as_mut().ok_or(CompactionError::Superseded)?;
        Ok(log.compaction().finish(plan, &report).map(|next| (next, report)))
    }

    /// Returns the old files. Appends and fetches go on during the syncs.
    fn swap(partition: &Partition, group: CleanedGroup) -> Result<Vec<PathBuf>, CompactionError> {
        let mut ticket = partition
            .lock()
            .log
            .as_mut()
            .ok_or(CompactionError::Superseded)?
            .compaction()
            .begin_swap(group)?;
        loop {
            ticket.sync()?;
            let mut state = partition.lock();
            match state.log.as_mut().ok_or(CompactionError::Superseded)?.compaction().continue_swap(ticket)? {
                SwapProgress::Sync(next) => ticket = next,
                SwapProgress::Done(old) => return Ok(old),
            }
        }
    }

    fn plan(
        partition: &Partition,
        first_dirty: Option<Offset>,
    ) -> Result<Option<CompactionPlan>, CompactionError> {
        let mut state = partition.lock();
        let log = state.log.as_mut().ok_or(CompactionError::Superseded)?;
        Ok(log.compaction().plan(first_dirty, Clock::steady_wall_ms())?)
    }

    /// Writes the checkpoint of the partition's directory.
    fn write_checkpoint(&self, changed: &Partition) {
        let log_dir: Arc<LogDir> = Arc::clone(&changed.lock().log_dir);
        let entries = || {
            let partitions = self.manager.partitions();
            let progress = self.progress.lock();
            let entry = |partition: &Arc<Partition>| {
                let offset = *progress.first_dirty.get(&partition.id())?;
                let state = partition.lock();
                let log = state.log.as_ref().filter(|_| Arc::ptr_eq(&state.log_dir, &log_dir))?;
                Some((partition.topic().to_string(), partition.index(), log.first_dirty(offset)))
            };
            partitions.iter().filter_map(entry).collect()
        };
        if let Err(error) = log_dir.checkpoints.cleaner_offsets.write(entries) {
            tracing::warn!(%error, "cannot save the progress of compaction");
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn id(index: i32) -> PartitionId {
        PartitionId { topic_id: uuid::Uuid::nil(), index }
    }

    fn log(index: i32, must: bool, ratio: f64) -> (PartitionId, Cleanable) {
        (id(index), Cleanable { must, ratio, is_due: true, ..Cleanable::default() })
    }

    #[test]
    fn logs_that_are_always_urgent_do_not_starve_the_others() {
        let mut queue = Queue::default();
        let due = [log(0, false, 0.6), log(1, true, 0.1), log(2, false, 0.9), log(3, true, 1.0)];
        let order: Vec<usize> = (0..8).map(|_| queue.take(&due).unwrap()).collect();
        assert_eq!(order, [3, 1, 2, 0, 3, 1, 2, 0]);
    }

    #[test]
    fn new_logs_wait_behind_those_that_were_due_before() {
        let mut queue = Queue::default();
        assert_eq!(queue.take(&[log(0, false, 0.6), log(1, true, 1.0)]), Some(1));
        assert_eq!(queue.take(&[log(0, false, 0.6), log(2, true, 1.0)]), Some(0));
    }

    #[test]
    fn topics_share_the_time_however_many_logs_they_have() {
        let of_bob = |index| (PartitionId { topic_id: uuid::Uuid::max(), index }, log(0, false, 0.6).1);
        let due: Vec<_> = (0..100).map(|index| log(index, true, 1.0)).chain((0..2).map(of_bob)).collect();
        let (mut queue, mut passes) = (Queue::default(), [0; 2]);
        for _ in 0..1_010 {
            let at = queue.take(&due).unwrap();
            queue.times.count(due[at].0.topic_id, if at < 100 { 1_000 } else { 10 });
            passes[usize::from(at >= 100)] += 1;
        }
        assert!((5..=15).contains(&passes[0]), "{passes:?}");
    }

    #[test]
    fn a_topic_that_is_ahead_gets_its_turn_although_new_topics_keep_coming() {
        let mut queue = Queue::default();
        queue.times.count(id(0).topic_id, 1_000);
        let is_its_turn = |number| {
            let topic_id = uuid::Uuid::from_u128(number);
            let due = [log(0, false, 0.6), (PartitionId { topic_id, index: 0 }, log(0, true, 1.0).1)];
            let at = queue.take(&due).unwrap();
            queue.times.count(due[at].0.topic_id, 100);
            at == 0
        };
        assert_eq!((1..100).position(is_its_turn), Some(20));
    }

    #[tokio::test]
    async fn a_slow_log_is_compacted_apart_from_the_others_until_it_is_fast_again() {
        let directory = tempfile::tempdir().unwrap();
        let options = crate::ReplicaOptions::new(ottla_ids::BrokerId(1), vec![directory.path().to_owned()]);
        let properties = [
            ("log.cleanup.policy", "compact"),
            ("log.roll.ms", "1"),
            ("log.cleaner.min.cleanable.ratio", "0"),
        ];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let grant = Arc::new(ottla_link::Grant::new());
        grant.renew_lease(u64::MAX);
        let manager = ReplicaManager::open(options, Arc::new(properties.into()), grant).unwrap();
        manager.apply_image(&ottla_test_images::image(1, 1, 1, (5, 0), &[1]), None);
        let mut times_ms = (Clock::wall_ms() - 60_000..).step_by(1_000);
        let mut write = || {
            for time_ms in times_ms.by_ref().take(4) {
                let mut batch = BatchBuilder::new(BatchOptions::default());
                batch.add(time_ms, Some(b"key"), Some(b"value"), &[]).unwrap();
                manager.partitions()[0].as_leader().append(batch.finish().unwrap(), 1, time_ms).unwrap();
            }
        };
        let pass = |cleaner: &Cleaner, lane| {
            let has_worked = cleaner.pass(lane, &mut OffsetMap::with_budget(1_000));
            (has_worked, manager.shared().counters.compactions.get())
        };
        let mut cleaner = Cleaner::new(Arc::clone(&manager), CancellationToken::new());
        cleaner.pass_ms_free = 0;
        write();
        assert_eq!(pass(&cleaner, Lane::Slow), (false, 0));
        assert_eq!(pass(&cleaner, Lane::Ordinary), (true, 0), "it stops, and the next log follows at once");
        assert_eq!(pass(&cleaner, Lane::Ordinary), (false, 0));
        assert_eq!(pass(&cleaner, Lane::Slow), (true, 1));
        cleaner.pass_ms_free = u64::MAX;
        write();
        assert_eq!(pass(&cleaner, Lane::Ordinary), (false, 1));
        assert_eq!(pass(&cleaner, Lane::Slow), (true, 2));
        write();
        assert_eq!(pass(&cleaner, Lane::Ordinary), (true, 3));
    }

    #[test]
    fn interrupted_passes_cause_one_pause_for_all_logs() {
        let mut queue = Queue::default();
        let goes_on = [0, 1, 2, 0, 1, 2].map(|index| queue.goes_on_after(id(index)));
        assert_eq!(goes_on, [true, true, true, false, true, true]);
    }

    #[test]
    fn a_checkpoint_stays_with_its_log_and_is_not_inherited_by_name() {
        let directory = tempfile::tempdir().unwrap();
        let options = crate::ReplicaOptions::new(ottla_ids::BrokerId(1), vec![directory.path().to_owned()]);
        let properties = Arc::new([("log.cleanup.policy".to_owned(), "compact".to_owned())].into());
        let manager = ReplicaManager::open(options, properties, Arc::new(ottla_link::Grant::new())).unwrap();
        manager.apply_image(&ottla_test_images::image(1, 1, 1, (5, 0), &[1]), None);
        let path = directory.path().join(directory::CLEANER_OFFSETS);
        let entries = [0, 1].map(|index| (ottla_test_images::TOPIC.to_owned(), index, Offset(0)));
        directory::write_checkpoint(&path, &entries).unwrap();
        let cleaner = Cleaner::new(Arc::clone(&manager), CancellationToken::new());
        // Partition 1 is a new log with a name that is in the file.
        manager.apply_image(&ottla_test_images::image(2, 2, 1, (5, 0), &[1]), None);
        assert!(cleaner.choose(Lane::Ordinary).is_none());
        let known: Vec<i32> = cleaner.progress.lock().first_dirty.keys().map(|id| id.index).collect();
        assert_eq!(known, [0]);
    }

    #[test]
    fn the_logs_of_a_deleted_topic_are_forgotten() {
        let directory = tempfile::tempdir().unwrap();
        let options = crate::ReplicaOptions::new(ottla_ids::BrokerId(1), vec![directory.path().to_owned()]);
        let manager =
            ReplicaManager::open(options, Arc::default(), Arc::new(ottla_link::Grant::new())).unwrap();
        let cleaner = Cleaner::new(manager, CancellationToken::new());
        cleaner.manager.apply_image(&ottla_test_images::image(1, 1, 1, (5, 0), &[1]), None);
        let id = cleaner.manager.partitions()[0].id();
        *cleaner.progress.lock() = Progress {
            first_dirty: HashMap::from([(id, Offset(1))]),
            checkpointed: HashMap::new(),
            uncleanable: HashSet::from([id]),
            slow: HashSet::from([id]),
            queue: Queue {
                round: 1,
                waiting: HashMap::from([(id, 1)]),
                interrupted: HashSet::from([id]),
                ..Queue::default()
            },
            ..Progress::default()
        };
        let remembered = || {
            cleaner.choose(Lane::Ordinary);
            let Progress { first_dirty, uncleanable, slow, queue, .. } = &*cleaner.progress.lock();
            [first_dirty.len(), uncleanable.len(), slow.len(), queue.waiting.len(), queue.interrupted.len()]
        };
        assert_eq!(remembered(), [1; 5]);
        cleaner.manager.apply_image(&Arc::default(), None);
        assert_eq!(remembered(), [0; 5]);
    }
}
