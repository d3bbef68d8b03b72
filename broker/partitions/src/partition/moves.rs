//! Moves replicas between the log directories of this broker while clients write to them (KIP-113).
//!
//! The copy is in a `-future` directory next to the replica. It reads batches as a follower does. When it is complete, it
//! replaces the replica under the lock of the partition.
//!
//! In a crash: the copy is synced, then renamed to the name of the partition, then the old directory is renamed away. After a
//! crash before the first rename, the next start keeps the old replica and deletes the copy. After a crash between the two, both
//! exist, and the next start keeps the one with more records. After the second rename, only the copy exists.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use ottla_files::waits::SyncUnderLock;
use ottla_ids::{LeaderEpoch, Offset};
use ottla_link::Clock;
use ottla_log::{Log, LogError, directory};
use ottla_wire::error_code::ErrorCode;
use tokio_util::sync::CancellationToken;

use super::follower::{History, cut_for};
use super::{Partition, State};
use crate::directories::log_dir::LogDir;
use crate::directories::{Directories, Renamed};

/// Bytes that are copied at a time.
const COPY_BYTES_MAX: usize = 1 << 20;
/// A copy waits so long before it looks again whether it may take the replica's place.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// A copy that waits for its rate checks so often whether the rate has changed or the move is over, in milliseconds.
const RATE_CHECK_MS: u64 = 100;
/// The last bytes are copied under the partition's lock when they are at most so many, at the first attempt; at each further one
/// twice as many. A producer may write more than this while the copy is synced, again and again.
const LAST_BYTES_FIRST: usize = 64 << 10;
/// So many at the most: the partition stands still for as long as they take.
const LAST_BYTES_MAX: usize = 64 << 20;

/// A replica on its way to another directory.
#[derive(Debug)]
pub struct Moving {
    target: Arc<LogDir>,
    cancelled: AtomicBool,
    /// Of the copy.
    end_offset: AtomicI64,
    size_bytes: AtomicU64,
}

impl Moving {
    fn to(target: Arc<LogDir>) -> Arc<Self> {
        let (end_offset, size_bytes) = (AtomicI64::new(0), AtomicU64::new(0));
        Arc::new(Self { target, cancelled: AtomicBool::new(false), end_offset, size_bytes })
    }

    pub(crate) fn is_to(&self, log_dir: &Arc<LogDir>) -> bool {
        Arc::ptr_eq(&self.target, log_dir)
    }

    pub(crate) fn cancel(&self) {
        self.cancelled.store(true, Ordering::Release);
    }
}

/// A replica, or the copy of one, in a log directory.
#[derive(Debug, Clone)]
pub struct HeldReplica {
    /// The topic's name.
    pub topic: Arc<str>,
    /// Index of the partition.
    pub partition: i32,
    /// Where it lies.
    pub log_dir: Arc<LogDir>,
    /// Of all its segments.
    pub size_bytes: u64,
    /// How far its end is behind the committed records, or, of a copy, behind the replica's end.
    pub offset_lag: i64,
    /// It is a copy that will take the replica's place.
    pub is_future: bool,
}

/// What a copy is to do next.
enum Next {
    /// These bytes, read when the log's generation was this.
    Append(ottla_log::ReadSlice, u64),
    /// Its records from there on are not the log's any more.
    Truncate(Offset),
    /// The log begins there.
    StartOver(Offset),
    /// It has everything.
    CaughtUp,
}

impl Partition {
    /// What lies of this replica in which directory. Nothing of a partition whose directory is offline.
    pub fn held(&self) -> Vec<HeldReplica> {
        let state = self.lock();
        let Some(log) = &state.log else { return Vec::new() };
        let end = log.end_offset();
        let mut held = vec![HeldReplica {
            topic: Arc::clone(self.topic()),
            partition: self.index(),
            log_dir: Arc::clone(&state.log_dir),
            size_bytes: log.size_bytes(),
            offset_lag: (state.machine.high_watermark() - end).max(0),
            is_future: false,
        }];
        held.extend(state.moving.as_ref().map(|moving| HeldReplica {
            topic: Arc::clone(self.topic()),
            partition: self.index(),
            log_dir: Arc::clone(&moving.target),
            size_bytes: moving.size_bytes.load(Ordering::Relaxed),
            offset_lag: (end - Offset(moving.end_offset.load(Ordering::Relaxed))).max(0),
            is_future: true,
        }));
        held
    }

    /// Begins, changes or ends a move. Says whether a copy has to be made.
    pub(crate) fn begin_move(&self, target: &Arc<LogDir>) -> Result<bool, ErrorCode> {
        let mut state = self.lock();
        if state.log.is_none() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if let Some(moving) = &state.moving {
            if Arc::ptr_eq(&moving.target, target) {
                return Ok(false);
            }
            moving.cancel();
            state.moving = None;
        }
        if Arc::ptr_eq(&state.log_dir, target) {
            return Ok(false);
        }
        state.moving = Some(Moving::to(Arc::clone(target)));
        Ok(true)
    }
}

/// One run of a move: it copies the log and puts the copy in the replica's place.
pub(crate) struct Move<'a> {
    partition: &'a Partition,
    moving: Arc<Moving>,
}

impl<'a> Move<'a> {
    /// `None`: nobody wants the partition to move any more.
    pub(crate) fn of(partition: &'a Partition) -> Option<Self> {
        let moving = partition.lock().moving.clone()?;
        Some(Self { partition, moving })
    }

    /// Makes the copy and puts it in its place. Blocks.
    pub(crate) fn run(
        &self,
        directories: &Directories,
        write_checkpoints: impl FnOnce(),
        stop: &CancellationToken,
    ) {
        let Self { partition, moving } = self;
        let name = directory::future_directory_name(partition.topic(), partition.index());
        let path = moving.target.path().join(name);
        match self.copy_until_replaced(directories, &path, stop) {
            Ok(()) => {
                // Before the old directory goes, whose checkpoints name the partition.
                write_checkpoints();
                self.leave(directories);
                partition.shared().placement_changed.notify_one();
                tracing::info!(topic = %partition.topic(), partition = partition.index(),
                    directory = %moving.target.path().display(), "the replica has moved");
            }
            Err(end) => {
                let mut state = partition.lock();
                if self.is_wanted(&state) {
                    state.moving = None;
                }
                drop(state);
                if let CopyEnd::Failed(error) = end {
                    tracing::error!(topic = %partition.topic(), partition = partition.index(), %error,
                        "cannot move the replica");
                    for log_dir in [&moving.target, &partition.log_dir()] {
                        if error.path().is_some_and(|at| at.starts_with(log_dir.path())) {
                            log_dir.note(&error);
                        }
                    }
                }
                crate::directories::remove(&path);
            }
        }
    }

    fn copy_until_replaced(
        &self,
        directories: &Directories,
        path: &Path,
        stop: &CancellationToken,
    ) -> Result<(), CopyEnd> {
        let Self { partition, moving } = self;
        let config = partition.rules().log_config();
        let mut copy = Box::new(Log::create(path, partition.topic_id(), config, Clock::wall_ms())?);
        let rate = || partition.shared().throttles.move_bytes_per_second();
        // A replica that is deleted or offline has no log.
        let is_over = || {
            moving.cancelled.load(Ordering::Acquire) || partition.lock().log.is_none() || stop.is_cancelled()
        };
        let mut last_bytes_max = LAST_BYTES_FIRST;
        loop {
            if is_over() {
                return Err(CopyEnd::Stopped);
            }
            let size_before = copy.size_bytes();
            let has_everything = self.copy_step(&mut copy)?;
            moving.end_offset.store(copy.end_offset().0, Ordering::Relaxed);
            moving.size_bytes.store(copy.size_bytes(), Ordering::Relaxed);
            if has_everything {
                copy.flush()?;
                match self.replace(directories, copy, last_bytes_max)? {
                    Replaced::Done => return Ok(()),
                    Replaced::NotYet(again) => copy = again,
                }
                last_bytes_max = (last_bytes_max * 2).min(LAST_BYTES_MAX);
                std::thread::sleep(RETRY_PAUSE);
            } else {
                let copied = copy.size_bytes().saturating_sub(size_before);
                wait_for_rate(copied, rate, is_over, std::thread::sleep);
            }
        }
    }

    fn is_wanted(&self, state: &State) -> bool {
        state.moving.as_ref().is_some_and(|other| Arc::ptr_eq(other, &self.moving))
    }

    fn next_of(state: &State, copy: &Log) -> Result<Option<Next>, LogError> {
        let Some(log) = &state.log else { return Ok(None) };
        let (start, end) = (log.log_start_offset(), log.end_offset());
        // The replica may have started over behind the copy's end, or before its beginning.
        if copy.end_offset() < start || copy.log_start_offset() > start {
            return Ok(Some(Next::StartOver(start)));
        }
        if let Some(epoch) = copy.latest_epoch() {
            match History::compare(log, epoch, copy.end_offset()) {
                History::Shared => {}
                History::PartsAt(diverging) => {
                    return Ok(Some(Next::Truncate(cut_for(copy, copy.log_start_offset(), diverging))));
                }
                History::Unknown => return Ok(Some(Next::StartOver(start))),
            }
        }
        if copy.end_offset() >= end {
            return Ok(Some(Next::CaughtUp));
        }
        let slice = log.read(copy.end_offset(), COPY_BYTES_MAX, end, true)?;
        Ok(Some(Next::Append(slice, log.generation())))
    }

    /// Does one step of a copy; true: it has everything.
    fn copy_step(&self, copy: &mut Log) -> Result<bool, CopyEnd> {
        let next = Self::next_of(&self.partition.lock(), copy)?.ok_or(CopyEnd::Stopped)?;
        match next {
            Next::CaughtUp => return Ok(true),
            Next::StartOver(offset) => copy.truncate_fully_and_start_at(offset)?,
            Next::Truncate(offset) => copy.truncate_to(offset)?,
            Next::Append(slice, generation) => {
                let bytes =
                    slice.to_bytes().map_err(LogError::io("cannot read", self.partition.log_dir().path()))?;
                // Where the log was cut meanwhile, others may stand now in what was read.
                let is_same =
                    self.partition.lock().log.as_ref().is_some_and(|log| log.generation() == generation);
                if is_same {
                    copy.append_as_follower(&bytes, LeaderEpoch::UNKNOWN)?;
                }
            }
        }
        Ok(false)
    }

    /// Puts a synced copy in the replica's place, if it still has everything. Gives the copy back if it does not.
    fn replace(
        &self,
        directories: &Directories,
        mut copy: Box<Log>,
        last_bytes_max: usize,
    ) -> Result<Replaced, CopyEnd> {
        let _allowed = SyncUnderLock::EndOfMove.allow();
        let (mut state, moving) = (self.partition.lock(), &self.moving);
        if !self.is_wanted(&state) || self.partition.is_deleted() {
            return Err(CopyEnd::Stopped);
        }
        let path = moving
            .target
            .path()
            .join(directory::partition_directory_name(self.partition.topic(), self.partition.index()));
        // A pass of the compaction would end with files of the old directory; and an earlier move away from the target may not
        // have given its place free.
        if state.log.as_deref().is_some_and(Log::is_being_compacted) || state.leaving.is_some() {
            return Ok(Replaced::NotYet(copy));
        }
        // Nobody else would remove what a crash has left there. Under the lock, no later topic of this name can have that place.
        directories.clear_place(&path, self.partition.topic(), self.partition.id())?;
        let mut bytes_left = last_bytes_max;
        loop {
            match Self::next_of(&state, &copy)?.ok_or(CopyEnd::Stopped)? {
                Next::CaughtUp => break,
                Next::Append(slice, _) if slice.length <= bytes_left => {
                    bytes_left -= slice.length;
                    let bytes =
                        slice.to_bytes().map_err(LogError::io("cannot read", state.log_dir.path()))?;
                    copy.append_as_follower(&bytes, LeaderEpoch::UNKNOWN)?;
                }
                Next::Append(..) | Next::Truncate(_) | Next::StartOver(_) => {
                    return Ok(Replaced::NotYet(copy));
                }
            }
        }
        if bytes_left < last_bytes_max {
            // What was told to be on disk must be so in the copy.
            copy.flush()?;
        }
        let Some(old) = state.log.take() else { return Err(CopyEnd::Stopped) };
        if let Err(error) = Self::adopt(&mut state, &old, &mut copy, &path) {
            state.log = Some(old);
            return Err(error.into());
        }
        copy.set_config(self.partition.rules().log_config());
        moving.target.partitions.fetch_add(1, Ordering::Relaxed);
        let old_dir = self.partition.set_log_dir(&mut state, Arc::clone(&moving.target));
        state.log = Some(copy);
        state.leaving = Some((old, old_dir));
        state.moving = None;
        Ok(Replaced::Done)
    }

    /// Deletes the replica at its old place after a move. It holds the lock: if somebody deletes the partition now, they wait, and
    /// the name is free when the next topic with this name is created.
    fn leave(&self, directories: &Directories) {
        let _allowed = SyncUnderLock::EndOfMove.allow();
        let mut state = self.partition.lock();
        if let Some((log, log_dir)) = state.leaving.take() {
            let mut renamed = Renamed::default();
            Directories::delete(
                self.partition.topic(),
                self.partition.id(),
                Some(*log),
                &log_dir,
                &mut renamed,
            );
            directories.finish_renaming(&self.partition.shared, &mut renamed);
        }
    }

    fn adopt(state: &mut State, old: &Log, copy: &mut Log, path: &Path) -> Result<(), LogError> {
        let start = old.log_start_offset();
        if start > copy.log_start_offset() {
            copy.increment_log_start_offset(start)?;
        }
        if let Some(tier) = &mut state.tier {
            copy.copy_epochs(old)?;
            tier.save(copy)?;
        }
        if let Some(epoch) = old.latest_epoch().filter(|epoch| Some(*epoch) > copy.latest_epoch()) {
            // A leader has begun, and has written nothing yet.
            let end_offset = copy.end_offset();
            copy.own_epochs().begin(epoch, end_offset);
        }
        copy.update_high_watermark(state.machine.high_watermark());
        copy.rename_directory(path)
    }
}

/// What became of the attempt to put a copy in a replica's place.
enum Replaced {
    NotYet(Box<Log>),
    Done,
}

/// Why a copy ended before its time.
#[derive(Debug)]
enum CopyEnd {
    /// It is not wanted any more.
    Stopped,
    Failed(LogError),
}

impl From<LogError> for CopyEnd {
    fn from(error: LogError) -> Self {
        Self::Failed(error)
    }
}

/// `replica.alter.log.dirs.io.max.bytes.per.second`. At a low rate, one batch can take hours, and other moves need the thread.
fn wait_for_rate(
    bytes: u64,
    bytes_per_second: impl Fn() -> u64,
    is_over: impl Fn() -> bool,
    mut sleep: impl FnMut(Duration),
) {
    let mut waited_ms = 0;
    loop {
        let wait_ms = bytes.saturating_mul(1_000) / bytes_per_second().max(1);
        let step_ms = wait_ms.saturating_sub(waited_ms).min(RATE_CHECK_MS);
        if step_ms == 0 || is_over() {
            return;
        }
        sleep(Duration::from_millis(step_ms));
        waited_ms += step_ms;
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use ottla_ids::BrokerId;
    use ottla_link::Grant;
    use ottla_log::LogConfig;
    use ottla_test_images::{TOPIC, image};
    use ottla_wire::records::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::{ReplicaManager, ReplicaOptions};

    /// A log with one batch for each record: the leader epochs, each with the offset at which it ends.
    fn log_of(path: &Path, epochs: &[(i32, i64)]) -> Box<Log> {
        let mut log = Log::create(path, uuid::Uuid::from_u128(7), LogConfig::default(), 0).unwrap();
        for (epoch, end_offset) in epochs {
            while log.end_offset() < Offset(*end_offset) {
                let mut builder = BatchBuilder::new(BatchOptions::default());
                builder.add(0, None, Some(epoch.to_string().as_bytes()), &[]).unwrap();
                let batch = BytesMut::from(&builder.finish().unwrap()[..]);
                log.append_as_leader(&batch, LeaderEpoch(*epoch)).unwrap();
            }
        }
        Box::new(log)
    }

    #[test]
    fn the_wait_for_the_rate_follows_a_new_rate_and_ends_with_the_move() {
        // Both changes come after one second.
        let waited_ms = |later_rate: u64, is_cancelled: bool| {
            let slept = std::cell::Cell::new(Duration::ZERO);
            let is_later = || slept.get() >= Duration::from_secs(1);
            let rate = || if is_later() { later_rate } else { 1_000 };
            wait_for_rate(
                900_050,
                rate,
                || is_cancelled && is_later(),
                |pause| slept.set(slept.get() + pause),
            );
            slept.get().as_millis()
        };
        assert_eq!(waited_ms(1_000, false), 900_050);
        assert_eq!(waited_ms(100_000, false), 9_000);
        assert_eq!(waited_ms(u64::MAX, false), 1_000);
        assert_eq!(waited_ms(1_000, true), 1_000);
    }

    /// While a replica is copied, it follows other leaders, which replace what was copied already.
    #[test]
    fn a_copy_gives_up_every_record_that_the_replica_does_not_have() {
        let dir = tempfile::tempdir().unwrap();
        let options = ReplicaOptions::new(BrokerId(1), vec![dir.path().join("logs")]);
        std::fs::create_dir(dir.path().join("logs")).unwrap();
        let manager = ReplicaManager::open(options, Arc::default(), Arc::new(Grant::new())).unwrap();
        manager.apply_image(&image(1, 1, 2, (6, 0), &[1, 2]), None);
        let partition = manager.by_name(TOPIC, 0).unwrap();
        let histories: [&[(i32, i64)]; 6] = [
            &[(3, 80), (5, 100)],
            &[(3, 70), (5, 100)],
            &[(3, 80), (4, 88), (5, 99)],
            &[(5, 100)],
            &[(3, 80), (4, 85)],
            &[],
        ];
        for (number, copied) in histories.iter().enumerate() {
            let path = |name: &str| dir.path().join(format!("{name}{number}"));
            partition.lock().log = Some(log_of(&path("log"), &[(3, 80), (4, 90), (6, 110)]));
            let mut copy = log_of(&path("copy"), copied);
            if copied.is_empty() {
                // The replica began there, until it started over with another leader's log.
                copy.truncate_fully_and_start_at(Offset(120)).unwrap();
            }
            let mut steps = 0;
            let one_move = Move { partition: &partition, moving: Moving::to(partition.log_dir()) };
            while !one_move.copy_step(&mut copy).unwrap() {
                steps += 1;
                assert!(steps < 20, "{copied:?}: the copy ends at {}", copy.end_offset());
            }
            let bytes =
                |log: &Log| log.read(Offset(0), 1 << 20, Offset(110), true).unwrap().to_bytes().unwrap();
            assert!(bytes(&copy) == bytes(partition.lock().log.as_ref().unwrap()), "{copied:?}");
        }
    }
}
