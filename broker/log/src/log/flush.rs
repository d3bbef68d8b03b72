//! The steps of a flush that need the log. [`crate::flush`] explains them.

use ottla_ids::Offset;

use super::Log;
use crate::error::LogError;
use crate::flush::FlushTicket;

impl Log {
    /// Everything before this offset is on disk. It goes back when the log is truncated.
    pub fn recovery_point(&self) -> Offset {
        self.flushes.recovery_point()
    }

    /// Whether it has records and was never synced: not even its directory's name may be on disk.
    pub fn is_young(&self) -> bool {
        self.flushes.is_new() && self.end_offset() > Offset::ZERO
    }

    /// Whether a flush is worth its cost, although no setting asks for it: recovery would have to read all these closed segments,
    /// and the snapshots from before them have to stay.
    pub fn has_unsynced_segments(&self) -> bool {
        self.flushes.has_unsynced_segments(&self.segments)
    }

    /// Records that were appended since the last flush began.
    pub fn unflushed_records(&self) -> i64 {
        self.flushes.unflushed_records()
    }

    /// Collects what is not on disk yet.
    pub fn begin_flush(&mut self) -> Result<FlushTicket, LogError> {
        self.flushes.begin(&mut self.segments, &mut self.epochs, &self.health)
    }

    /// The flush of a young log, which no setting has asked for. It leaves the recovery point where it is, so that recovery treats the
    /// log like any other that was never flushed: a damaged end is a torn write, as in Kafka.
    pub fn begin_first_flush(&mut self) -> Result<FlushTicket, LogError> {
        Ok(self.begin_flush()?.with_target(self.recovery_point()))
    }

    /// A [`crate::FileSystem::sync`] has taken the place of the first flush. `generation` is what [`Self::generation`] was before that
    /// sync began: another log, or this one under another name, may not be on disk.
    pub fn note_first_flush(&mut self, generation: u64) {
        if generation == self.generation {
            self.flushes.note_name_synced();
        }
    }

    /// Whether a flush was begun with this log, and not with one that was here before it.
    pub fn has_begun(&self, ticket: &FlushTicket) -> bool {
        ticket.is_of(&self.health)
    }

    /// Takes note of a flush that has succeeded; gives the offset up to which everything is on disk.
    pub fn finish_flush(&mut self, ticket: FlushTicket) -> Result<Offset, LogError> {
        self.health.check(self.directory())?;
        if !self.has_begun(&ticket) {
            return Ok(self.recovery_point());
        }
        self.flushes.finish(&ticket, self.segments.directory(), &mut self.epochs)
    }

    /// Syncs what is not on disk yet; gives the offset up to which everything is.
    pub fn flush(&mut self) -> Result<Offset, LogError> {
        let ticket = self.flushes.sync_now(&mut self.segments, &mut self.epochs, &self.health)?;
        self.finish_flush(ticket)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use ottla_ids::{LeaderEpoch, Offset};
    use ottla_wire::records::{BatchBuilder, BatchOptions};
    use uuid::Uuid;

    use crate::config::LogConfig;
    use crate::fs::faults::{Made, Watcher, unwatch, watch};
    use crate::log::Log;

    fn append(log: &mut Log, leader_epoch: i32) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(5, None, Some(b"value"), &[]).unwrap();
        log.append_as_leader(&BytesMut::from(&builder.finish().unwrap()[..]), LeaderEpoch(leader_epoch))
            .unwrap();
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
        log.truncate_to(Offset(1)).unwrap();
        assert_eq!(next_flush(&mut log), [DATA, "t-0"]);
        assert_eq!(next_flush(&mut log), [DATA, "t-0"], "the last flush has removed the note of the cut");
        assert_eq!(next_flush(&mut log), [DATA]);
    }

    #[test]
    fn a_new_segment_leaves_the_sync_of_its_name_to_the_flush() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = flushed_log(&directory);
        append(&mut log, 0);
        assert!(synced_by(|| log.roll().unwrap()).is_empty());
        append(&mut log, 0);
        let mut synced = synced_by(|| log.flush().unwrap());
        assert_eq!(synced.last().unwrap(), "t-0");
        synced.retain(|name| name.ends_with("index"));
        assert_eq!(synced, ["00000000000000000000.index", "00000000000000000000.timeindex"], "each once");
    }

    /// On ext4, the next roll would wait while the whole file is sent to the disk.
    #[test]
    fn a_new_data_file_is_not_truncated() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = flushed_log(&directory);
        watch(Watcher::default());
        log.roll().unwrap();
        assert!(!unwatch().made.iter().any(|change| matches!(change, Made::Length(..))));
    }

    #[test]
    fn the_name_of_a_new_segment_without_a_snapshot_is_synced_too() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = flushed_log(&directory);
        let append_as = |log: &mut Log, producer_id| {
            let options =
                BatchOptions { producer_id, producer_epoch: 0, base_sequence: 0, ..Default::default() };
            let mut builder = BatchBuilder::new(options);
            builder.add(5, None, None, &[]).unwrap();
            log.append_as_leader(&BytesMut::from(&builder.finish().unwrap()[..]), LeaderEpoch(0)).unwrap();
        };
        (0..200).for_each(|producer_id| append_as(&mut log, producer_id));
        log.roll().unwrap();
        append_as(&mut log, 200);
        log.flush().unwrap();
        log.roll().unwrap();
        append_as(&mut log, 201);
        let (offsets, times) = ("00000000000000000201.index", "00000000000000000201.timeindex");
        assert_eq!(synced_by(|| log.flush().unwrap()), ["00000000000000000202.log", offsets, times, "t-0"]);
    }

    #[test]
    fn a_new_segment_does_not_make_retention_sync_under_the_lock() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = flushed_log(&directory);
        log.roll().unwrap();
        log.increment_log_start_offset(Offset(1)).unwrap();
        let mut ticket = log.begin_deletion(5, Offset(1)).unwrap().unwrap();
        ticket.sync().unwrap();
        append(&mut log, 0);
        log.roll().unwrap();
        assert!(synced_by(|| assert!(!log.finish_deletion(ticket).unwrap().is_empty())).is_empty());
        assert!(log.directory().join(crate::segment_list::NAME).exists());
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
        log.flushes.note_snapshot(snapshot);
        let earlier = log.begin_flush().unwrap();
        append(&mut log, 0);
        assert_eq!(synced_by(|| log.flush().unwrap()), [DATA, "00000000000000000001.snapshot", "t-0"]);
        drop(earlier);
        assert!(log.begin_flush().unwrap().is_empty());
    }
}
