//! Syncs a log without blocking appends. One sync serves everybody who waits for it (group commit).
//!
//! [`Log::begin_flush`] collects what to sync, under the lock of the log. [`FlushTicket::sync`] syncs it without the lock.
//! [`Log::finish_flush`] moves the recovery point, under the lock again. The next flush covers records that were appended in the
//! meantime.
//!
//! A failed sync is final: the operating system may have dropped the data that it could not write, and a second sync would
//! succeed without writing it. From then on, the log refuses everything. A file that could not even be opened is different:
//! [`Log::flush`] leaves the log as it was, and can be called again.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use ottla_files::Fault;

use crate::directory;
use crate::error::LogError;
use crate::fs;
use crate::health::Health;
use crate::log::{Log, SMALL_SEGMENT_BYTES};
use crate::segment::Segment;

/// Counts changes that a flush has to sync. They count as synced only when that flush has finished: a second flush can overtake it, and
/// must not move the recovery point without them.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    made: u64,
    synced: u64,
}

impl Changes {
    /// For what an earlier process may have left unsynced.
    pub(crate) const UNKNOWN: Self = Self { made: 1, synced: 0 };

    pub(crate) fn add(&mut self) {
        self.made += 1;
    }

    /// What to pass to [`Self::synced`] after a sync that begins now. `None`: there is nothing to sync.
    pub(crate) fn unsynced(&self) -> Option<u64> {
        (self.made > self.synced).then_some(self.made)
    }

    pub(crate) fn synced(&mut self, up_to: Option<u64>) {
        self.synced = self.synced.max(up_to.unwrap_or(0));
    }
}

/// What a flush has to sync, and up to where the log is on disk then.
#[derive(Debug)]
#[must_use = "nothing is synced until `sync`, and nobody knows until `finish_flush`"]
pub struct FlushTicket {
    target: i64,
    cuts: u64,
    data: Vec<(Arc<File>, PathBuf)>,
    /// Indexes of closed segments, snapshots: by name, for they are not open. One that is gone needs no sync.
    caches: Vec<PathBuf>,
    /// Those of `caches` that the log has handed over to this ticket alone. Later flushes sync them too for as long as it exists.
    handed_over: Option<Arc<Vec<PathBuf>>>,
    /// New names are to be made durable too.
    directory: Option<PathBuf>,
    /// Of a log that is new: the log directory, which holds its name.
    parent: Option<PathBuf>,
    /// The [`Changes`] of the leader epochs' file, and of the directory, that this flush syncs.
    epoch_changes: Option<u64>,
    name_changes: Option<u64>,
    is_synced: bool,
    /// Of the log that it is of.
    health: Arc<Health>,
}

impl FlushTicket {
    /// The offset up to which the log is on disk once this has succeeded.
    pub fn target(&self) -> i64 {
        self.target
    }

    /// Whether there is nothing to sync: no disk is asked.
    pub fn is_empty(&self) -> bool {
        self.data.is_empty() && self.caches.is_empty() && self.directory.is_none() && self.parent.is_none()
    }

    /// Syncs; to be called without the log's lock. On an error nothing of the log may be acknowledged any more.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.try_sync().map_err(|failure| match failure {
            Failure::Sync(error) => error,
            // What the ticket has collected is lost to the log, which must not go on without it.
            Failure::Open(error) => self.fail(error),
        })
    }

    fn try_sync(&mut self) -> Result<(), Failure> {
        for (file, path) in &self.data {
            fs::sync(file, path).map_err(|error| Failure::Sync(self.fail(error)))?;
        }
        for path in &self.caches {
            if let Some(file) = fs::open_if_there(path).map_err(Failure::Open)? {
                fs::sync(&file, path).map_err(|error| Failure::Sync(self.fail(error)))?;
            }
        }
        for path in self.directory.iter().chain(&self.parent) {
            let directory = fs::open_existing(path).map_err(Failure::Open)?;
            fs::sync_names(&directory, path).map_err(|error| Failure::Sync(self.fail(error)))?;
        }
        self.is_synced = true;
        Ok(())
    }

    fn fail(&self, error: LogError) -> LogError {
        self.health.fail(error.fault().unwrap_or(Fault::File));
        error
    }
}

/// Why a sync ended early.
enum Failure {
    /// A file could not be opened. Nothing is lost.
    Open(LogError),
    /// A sync failed, which is final.
    Sync(LogError),
}

impl Log {
    /// Collects what is not on disk yet.
    pub fn begin_flush(&mut self) -> Result<FlushTicket, LogError> {
        self.check_usable()?;
        // A new epoch's entry must be on disk before the recovery point passes the batches that say it too. The ticket syncs it: fetches
        // wait for the lock, and one fetch serves the partitions of all users.
        let epoch_changes = match self.epochs.prepare_sync() {
            Err(error) if error.is_passing() => return Err(error),
            prepared => self.fatal(prepared)?,
        };
        let mut ticket = FlushTicket {
            target: self.end_offset,
            cuts: self.cuts,
            data: Vec::new(),
            caches: std::mem::take(&mut self.unsynced_snapshots),
            handed_over: None,
            directory: None,
            parent: None,
            epoch_changes,
            name_changes: None,
            is_synced: false,
            health: Arc::clone(&self.health),
        };
        if epoch_changes.is_some() {
            ticket.caches.push(self.epochs.path());
        }
        if self.is_new {
            ticket.caches.push(directory::topic_id_path(&self.directory));
            ticket.parent = self.directory.parent().map(Path::to_owned);
        }
        if let Err(error) = self.collect_unsynced(&mut ticket) {
            // They are to be synced all the same, when there is room again.
            self.sync_caches_later(&mut ticket.caches);
            return Err(error);
        }
        self.share_caches(&mut ticket);
        // Records in a file whose name is on disk need only the sync of that file, which includes its length. A new segment syncs its own
        // name. The other files may be new, and `name_changes` has the removals that a crash must not undo once later records count.
        let name_changes = self.name_changes.unsynced();
        if !ticket.caches.is_empty() || (!ticket.data.is_empty() && name_changes.is_some()) {
            (ticket.directory, ticket.name_changes) = (Some(self.directory.to_path_buf()), name_changes);
        }
        self.unflushed_records = 0;
        Ok(ticket)
    }

    /// A flush can overtake an earlier one, and must not move the recovery point past a snapshot or an aborted transaction that only the
    /// earlier one would have synced.
    fn share_caches(&mut self, ticket: &mut FlushTicket) {
        self.caches_being_synced.retain(|caches| caches.strong_count() > 0);
        let earlier: Vec<_> = self.caches_being_synced.iter().filter_map(Weak::upgrade).collect();
        if !ticket.caches.is_empty() {
            let own = ticket.handed_over.insert(Arc::new(ticket.caches.clone()));
            self.caches_being_synced.push(Arc::downgrade(own));
        }
        if !earlier.is_empty() {
            ticket.caches.extend(earlier.iter().flat_map(|caches| caches.iter().cloned()));
            ticket.caches.sort_unstable();
            ticket.caches.dedup();
        }
    }

    /// The flush of a young log, which no setting has asked for. It leaves the recovery point where it is, so that recovery treats the
    /// log like any other that was never flushed: a damaged end is a torn write, as in Kafka.
    pub fn begin_first_flush(&mut self) -> Result<FlushTicket, LogError> {
        let mut ticket = self.begin_flush()?;
        ticket.target = self.recovery_point;
        Ok(ticket)
    }

    /// Files that were written to since the recovery point.
    fn collect_unsynced(&mut self, ticket: &mut FlushTicket) -> Result<(), LogError> {
        if self.recovery_point < self.end_offset {
            let from = self
                .segments
                .partition_point(|segment| segment.base_offset() <= self.recovery_point)
                .saturating_sub(1);
            for segment in &mut self.segments[from..] {
                ticket.data.push((segment.file()?, segment.path()));
                segment.caches_to_sync(&mut ticket.caches)?;
            }
        }
        Ok(())
    }

    /// Whether a flush is worth its cost, although no setting asks for it: recovery would have to read all these closed segments,
    /// and the snapshots from before them have to stay.
    pub fn has_unsynced_segments(&self) -> bool {
        let closed = &self.segments[..self.segments.len().saturating_sub(1)];
        let unsynced = closed.iter().skip(self.segment_of(self.recovery_point));
        unsynced.map(Segment::size).sum::<u64>() >= SMALL_SEGMENT_BYTES
    }

    /// Records that were appended since the last flush began.
    pub fn unflushed_records(&self) -> i64 {
        self.unflushed_records
    }

    /// Whether a flush was begun with this log, and not with one that was here before it.
    pub fn has_begun(&self, ticket: &FlushTicket) -> bool {
        Arc::ptr_eq(&ticket.health, &self.health)
    }

    /// Takes note of a flush that has succeeded; gives the offset up to which everything is on disk.
    pub fn finish_flush(&mut self, ticket: FlushTicket) -> Result<i64, LogError> {
        self.check_usable()?;
        if !self.has_begun(&ticket) {
            return Ok(self.recovery_point);
        }
        if ticket.is_synced {
            self.is_new = false;
            self.epochs.changes.synced(ticket.epoch_changes);
            self.name_changes.synced(ticket.name_changes);
        }
        if ticket.is_synced && ticket.cuts == self.cuts {
            self.recovery_point = self.recovery_point.max(ticket.target);
            let forgotten = self.forget_cut();
            self.fatal(forgotten)?;
            self.recovery_point_told = self.recovery_point_told.max(self.recovery_point);
        }
        Ok(self.recovery_point)
    }

    /// Syncs what is not on disk yet; gives the offset up to which everything is.
    pub fn flush(&mut self) -> Result<i64, LogError> {
        let unflushed_records = self.unflushed_records;
        let mut ticket = self.begin_flush()?;
        match ticket.try_sync() {
            Ok(()) => self.finish_flush(ticket),
            Err(Failure::Open(error)) if error.is_passing() => {
                self.sync_caches_later(&mut ticket.caches);
                self.unflushed_records = unflushed_records;
                Err(error)
            }
            Err(Failure::Open(error)) => Err(ticket.fail(error)),
            Err(Failure::Sync(error)) => Err(error),
        }
    }

    /// Each once, however often it was tried.
    fn sync_caches_later(&mut self, caches: &mut Vec<PathBuf>) {
        self.unsynced_snapshots.append(caches);
        self.unsynced_snapshots.sort_unstable();
        self.unsynced_snapshots.dedup();
    }

    /// After an error that leaves the log in an unknown state, it can only be reopened. Returns the result.
    pub(crate) fn fatal<T>(&mut self, result: Result<T, LogError>) -> Result<T, LogError> {
        if let Err(error) = &result {
            self.health.fail(error.fault().unwrap_or(Fault::File));
        }
        result
    }

    /// As [`Self::fatal`], where the error itself may be one that passes.
    pub(crate) fn cut_short<T>(&mut self, result: Result<T, LogError>, what: &str) -> Result<T, LogError> {
        self.fatal(result).map_err(|error| LogError::Unusable {
            path: self.directory.to_path_buf(),
            reason: format!("{what}: {error}"),
            fault: error.fault().unwrap_or(Fault::File),
        })
    }

    /// Whether the log can continue. If not, it can only be reopened.
    pub fn is_usable(&self) -> bool {
        self.health.fault().is_none()
    }

    pub(crate) fn check_usable(&self) -> Result<(), LogError> {
        let Some(fault) = self.health.fault() else { return Ok(()) };
        let (path, reason) =
            (self.directory.to_path_buf(), "an earlier change or sync has failed".to_owned());
        Err(LogError::Unusable { path, reason, fault })
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use ottla_wire::records::{BatchBuilder, BatchOptions};
    use uuid::Uuid;

    use crate::config::LogConfig;
    use crate::fs::faults::{Made, Watcher, unwatch, watch};
    use crate::log::Log;

    fn append(log: &mut Log, leader_epoch: i32) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(5, None, Some(b"value"), &[]).unwrap();
        log.append_as_leader(&mut BytesMut::from(&builder.finish().unwrap()[..]), leader_epoch, 5).unwrap();
    }

    fn flushed_log(directory: &tempfile::TempDir) -> Log {
        let mut log =
            Log::create(&directory.path().join("t-0"), Uuid::nil(), LogConfig::default(), 0).unwrap();
        append(&mut log, 0);
        log.flush().unwrap();
        log
    }

    /// The names of the files and directories that some work syncs.
    fn synced_by<T>(work: impl FnOnce() -> T) -> Vec<String> {
        watch(Watcher::default());
        work();
        let name = |change| match change {
            Made::Sync(path) | Made::SyncDirectory(path) => Some(path.file_name()?.to_str()?.to_owned()),
            _ => None,
        };
        unwatch().made.into_iter().filter_map(name).collect()
    }

    const DATA: &str = "00000000000000000000.log";

    #[test]
    fn a_flush_syncs_the_directory_only_if_names_may_have_changed() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = flushed_log(&directory);
        let next_flush = |log: &mut Log| {
            append(log, 0);
            synced_by(|| log.flush().unwrap())
        };
        assert_eq!(next_flush(&mut log), [DATA]);
        log.truncate_to(1).unwrap();
        assert_eq!(next_flush(&mut log), [DATA, "t-0"]);
        assert_eq!(next_flush(&mut log), [DATA, "t-0"], "the last flush has removed the note of the cut");
        assert_eq!(next_flush(&mut log), [DATA]);
    }

    #[test]
    fn a_new_epoch_is_synced_without_the_lock_and_also_by_a_flush_that_overtakes() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = flushed_log(&directory);
        append(&mut log, 1);
        assert!(synced_by(|| log.begin_flush().unwrap()).is_empty());
        assert_eq!(synced_by(|| log.flush().unwrap()), [DATA, "leader-epoch-checkpoint", "t-0"]);
        assert!(log.begin_flush().unwrap().is_empty());
    }

    #[test]
    fn a_flush_that_overtakes_syncs_the_snapshots_of_the_earlier_one() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = flushed_log(&directory);
        let snapshot = directory.path().join("t-0/00000000000000000001.snapshot");
        std::fs::write(&snapshot, b"").unwrap();
        log.unsynced_snapshots.push(snapshot);
        let earlier = log.begin_flush().unwrap();
        append(&mut log, 0);
        assert_eq!(synced_by(|| log.flush().unwrap()), [DATA, "00000000000000000001.snapshot", "t-0"]);
        drop(earlier);
        assert!(log.begin_flush().unwrap().is_empty());
    }
}
