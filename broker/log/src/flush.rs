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
use std::sync::Arc;

use ottla_files::Fault;

use crate::directory;
use crate::error::LogError;
use crate::fs;
use crate::health::Health;
use crate::log::{Log, SMALL_SEGMENT_BYTES};
use crate::segment::Segment;

/// What a flush has to sync, and up to where the log is on disk then.
#[derive(Debug)]
#[must_use = "nothing is synced until `sync`, and nobody knows until `finish_flush`"]
pub struct FlushTicket {
    target: i64,
    cuts: u64,
    data: Vec<(Arc<File>, PathBuf)>,
    /// Indexes of closed segments, snapshots: by name, for they are not open. One that is gone needs no sync.
    caches: Vec<PathBuf>,
    /// New names are to be made durable too.
    directory: Option<PathBuf>,
    /// Of a log that is new: the log directory, which holds its name.
    parent: Option<PathBuf>,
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
        // Small and rare: a new epoch's entry must be there before the recovery point passes the batches that say it too.
        match self.epochs.sync() {
            Err(error) if error.is_passing() => return Err(error),
            synced => self.fatal(synced)?,
        }
        let mut ticket = FlushTicket {
            target: self.end_offset,
            cuts: self.cuts,
            data: Vec::new(),
            caches: std::mem::take(&mut self.unsynced_snapshots),
            directory: None,
            parent: None,
            is_synced: false,
            health: Arc::clone(&self.health),
        };
        if !ticket.caches.is_empty() {
            ticket.directory = Some(self.directory.to_path_buf());
        }
        if self.is_new {
            ticket.caches.push(directory::topic_id_path(&self.directory));
            ticket.directory = Some(self.directory.to_path_buf());
            ticket.parent = self.directory.parent().map(Path::to_owned);
        }
        if let Err(error) = self.collect_unsynced(&mut ticket) {
            // They are to be synced all the same, when there is room again.
            self.sync_caches_later(&mut ticket.caches);
            return Err(error);
        }
        self.unflushed_records = 0;
        Ok(ticket)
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
            ticket.directory = Some(self.directory.to_path_buf());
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
        self.is_new &= !ticket.is_synced;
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

    /// Flushes if `flush.messages` asks for it. To be called when records were appended. They are in the log, so an error that
    /// passes must not fail the append: the producer would write them again, and the followers would not hear of them. They count as
    /// not flushed, and the next append tries again.
    pub(crate) fn flush_appended(&mut self) -> Result<(), LogError> {
        let is_due = self.config.flush_messages > 1 && self.unflushed_records >= self.config.flush_messages;
        if !is_due {
            return Ok(());
        }
        match self.flush() {
            Err(error) if error.is_passing() && self.is_usable() => {
                tracing::debug!(%error, "cannot flush the log; trying again with the next append");
                Ok(())
            }
            flushed => flushed.map(drop),
        }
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
    use crate::fs::faults::{Watcher, unwatch, watch};
    use crate::log::Log;

    fn append(log: &mut Log) -> bool {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(5, None, Some(b"value"), &[]).unwrap();
        log.append_as_leader(&mut BytesMut::from(&builder.finish().unwrap()[..]), 0, 5).is_ok()
    }

    /// A producer writes a record again if its append has failed, and the replication state never hears of it.
    #[test]
    fn an_append_that_fails_has_left_no_record() {
        const ENOSPC: i32 = 28;
        const EMFILE: i32 = 24;
        for code in [ENOSPC, EMFILE] {
            let mut usable = 0;
            for at in 0.. {
                let directory = tempfile::tempdir().unwrap();
                let config = LogConfig { flush_messages: 2, ..LogConfig::default() };
                let mut log = Log::create(&directory.path().join("t-0"), Uuid::nil(), config, 0).unwrap();
                assert!(append(&mut log));
                watch(Watcher { fail_at: Some((at, code)), ..Watcher::default() });
                let is_appended = append(&mut log);
                let changes = unwatch().count;
                if log.is_usable() {
                    usable += 1;
                    assert_eq!(log.end_offset(), 1 + i64::from(is_appended), "error {code} at change {at}");
                    // What could not be flushed is flushed with the next append.
                    while log.end_offset() < 3 {
                        assert!(append(&mut log));
                    }
                    assert!(log.recovery_point() >= 2, "error {code} at change {at}");
                }
                if at >= changes {
                    break;
                }
            }
            assert!(usable > 2, "{usable}");
        }
    }
}
