//! The checkpoints of log directories. Also closes all logs and then writes the marker of a clean stop.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use ottla_ids::{BrokerEpoch, Offset};
use ottla_log::{Log, LogError, directory};
use parking_lot::Mutex;

use super::loading::read_checkpoint;
use super::log_dir::LogDir;
use super::{Directories, Loaded};
use crate::shared::PartitionId;

/// Closing waits for the disk and not for processors: with more syncs at a time the file system commits its journal less often.
const CLOSE_THREADS_MIN: usize = 8;

/// A partition's offsets as checkpoints hold them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpointed {
    pub high_watermark: Offset,
    pub recovery_point: Offset,
    pub log_start: Offset,
}

impl Checkpointed {
    /// Of an open log.
    pub fn of(log: &Log, high_watermark: Offset) -> Self {
        Self { high_watermark, recovery_point: log.recovery_point(), log_start: log.log_start_offset() }
    }
}

/// A line of a checkpoint.
pub(crate) type Entry = (String, i32, Offset);

/// One checkpoint of one log directory, and the only writer of its file.
///
/// Several tasks write checkpoints: timers, new replicas, moves, passes of the compaction. Each asks for the offsets while it has
/// the file to itself: an answer from before must not replace one from after, in which a deleted replica is not named any more.
#[derive(Debug)]
pub(crate) struct CheckpointFile {
    path: PathBuf,
    /// Of the entries that were written last: the same ones are not written again.
    written: Mutex<Option<u64>>,
}

impl CheckpointFile {
    fn new(log_dir: &Path, name: &str) -> Self {
        Self { path: log_dir.join(name), written: Mutex::new(None) }
    }

    /// Replaces the file, if the entries say something else than the last time. Blocks on the disk. Takes the locks of
    /// partitions: nobody may call it who holds one.
    pub(crate) fn write(&self, entries: impl FnOnce() -> Vec<Entry>) -> Result<(), LogError> {
        let mut written = self.written.lock();
        let entries = entries();
        let sum = sum(&entries);
        if *written == Some(sum) {
            return Ok(());
        }
        // Until it has succeeded nobody knows what the file says.
        *written = None;
        directory::write_checkpoint(&self.path, &entries)?;
        *written = Some(sum);
        Ok(())
    }

    /// Changes what the file says, by partition. Takes the locks of partitions as [`Self::write`] does.
    pub(crate) fn revise(
        &self,
        change: impl FnOnce(&mut HashMap<(String, i32), Offset>),
    ) -> Result<(), LogError> {
        let mut written = self.written.lock();
        let before = read_checkpoint(&self.path)?;
        let mut offsets = before.clone();
        change(&mut offsets);
        if offsets == before {
            return Ok(());
        }
        let entries: Vec<Entry> =
            offsets.into_iter().map(|((topic, index), offset)| (topic, index, offset)).collect();
        *written = None;
        directory::write_checkpoint(&self.path, &entries)
    }
}

/// Names of deleted replicas that the checkpoints of a log directory may still contain, each with the number of its deletion.
#[derive(Debug, Default)]
pub struct StaleNames {
    names: HashMap<(String, i32), u64>,
    deletions: u64,
}

impl StaleNames {
    /// A replica was deleted.
    pub fn insert(&mut self, topic: &str, index: i32) {
        self.deletions += 1;
        self.names.insert((topic.to_owned(), index), self.deletions);
    }

    pub(crate) fn contains(&self, name: &(String, i32)) -> bool {
        self.names.contains_key(name)
    }

    /// A copy, to pass to [`Self::remove`] when the checkpoints are written.
    pub(crate) fn to_map(&self) -> HashMap<(String, i32), u64> {
        self.names.clone()
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.names.len()
    }

    /// Forgets the names that the checkpoints no longer contain, unless another replica of the same name was deleted since.
    pub(crate) fn remove(&mut self, written: &HashMap<(String, i32), u64>) {
        self.names.retain(|name, deletion| written.get(name) != Some(deletion));
        if self.names.is_empty() {
            self.names.shrink_to_fit();
        }
    }
}

impl FromIterator<(String, i32)> for StaleNames {
    fn from_iter<T: IntoIterator<Item = (String, i32)>>(names: T) -> Self {
        Self { names: names.into_iter().map(|name| (name, 0)).collect(), deletions: 0 }
    }
}

/// The checkpoints of one log directory.
#[derive(Debug)]
pub struct Checkpoints {
    pub(crate) high_watermarks: CheckpointFile,
    pub(crate) recovery_points: CheckpointFile,
    pub(crate) log_starts: CheckpointFile,
    /// First offsets that no pass of the compaction has seen.
    pub(crate) cleaner_offsets: CheckpointFile,
}

impl Checkpoints {
    pub(crate) fn new(log_dir: &Path) -> Self {
        Self {
            high_watermarks: CheckpointFile::new(log_dir, directory::HIGH_WATERMARKS),
            recovery_points: CheckpointFile::new(log_dir, directory::RECOVERY_POINTS),
            log_starts: CheckpointFile::new(log_dir, directory::LOG_STARTS),
            cleaner_offsets: CheckpointFile::new(log_dir, directory::CLEANER_OFFSETS),
        }
    }
}

impl Directories {
    /// Closes all logs, so many at a time in each directory, and writes the last checkpoints, and after them the marker that
    /// vouches for them: a directory of which one log could not be closed gets none.
    pub fn close(&self, open: Vec<(PartitionId, Loaded)>, broker_epoch: BrokerEpoch, threads: usize) {
        let mut by_dir: HashMap<PathBuf, Vec<(PartitionId, Loaded)>> = HashMap::new();
        for (id, loaded) in open {
            by_dir.entry(loaded.log_dir.path().to_owned()).or_default().push((id, loaded));
        }
        std::thread::scope(|scope| {
            for log_dir in self.all().iter().filter(|dir| !dir.is_offline()) {
                let logs = by_dir.remove(log_dir.path()).unwrap_or_default();
                scope.spawn(move || close_directory(log_dir, logs, broker_epoch, threads));
            }
        });
    }
}

/// What closing a directory's logs has come to.
#[derive(Default)]
struct Closed {
    /// High watermarks, recovery points, starts.
    offsets: [Vec<Entry>; 3],
    failures: usize,
}

fn close_directory(
    log_dir: &LogDir,
    mut logs: Vec<(PartitionId, Loaded)>,
    broker_epoch: BrokerEpoch,
    threads: usize,
) {
    let threads = threads.max(CLOSE_THREADS_MIN);
    let synced = sync_together(log_dir, &mut logs, threads);
    if log_dir.is_offline() {
        return;
    }
    let queue = Mutex::new(logs.into_iter().zip(synced));
    let closed = Mutex::new(Closed::default());
    let work = || {
        loop {
            let Some(((id, loaded), is_synced)) = queue.lock().next() else { return };
            let mut offsets = loaded.offsets();
            let Loaded { topic, log, .. } = loaded;
            let log_end = log.as_ref().map(|log| log.end_offset());
            // One that could not be used has to be read and checked by the next start.
            let mut is_clean = log.is_some();
            if let Some(Err(error)) = log.filter(|_| !is_synced).map(|log| log.close()) {
                tracing::error!(topic, partition = id.index, %error, "a log was not closed cleanly");
                is_clean = false;
            }
            if is_clean {
                offsets.recovery_point = log_end.unwrap_or(offsets.recovery_point);
            }
            let mut closed = closed.lock();
            closed.failures += usize::from(!is_clean);
            let offsets = [offsets.high_watermark, offsets.recovery_point, offsets.log_start];
            for (list, offset) in closed.offsets.iter_mut().zip(offsets) {
                list.push((topic.clone(), id.index, offset));
            }
        }
    };
    on_threads(threads, work);
    let Closed { offsets, failures } = closed.into_inner();
    let files = &log_dir.checkpoints;
    let files = [&files.high_watermarks, &files.recovery_points, &files.log_starts];
    let mut is_clean = failures == 0;
    for (file, entries) in files.into_iter().zip(offsets) {
        is_clean &= is_written(log_dir, file.write(|| entries));
    }
    if is_clean && let Err(error) = directory::write_clean_shutdown(log_dir.path(), broker_epoch) {
        tracing::error!(directory = %log_dir.path().display(), %error, "cannot write the clean-shutdown marker");
    }
}

/// If many logs have something to sync, writes their last files and syncs the file system once. Says for each log whether it is on disk
/// now. The others have to be closed one by one, which also reports what is wrong with them.
fn sync_together(log_dir: &LogDir, logs: &mut [(PartitionId, Loaded)], threads: usize) -> Vec<bool> {
    let mut are_written = vec![false; logs.len()];
    let mut unsynced = Vec::new();
    for ((_, loaded), is_written) in logs.iter_mut().zip(&mut are_written) {
        if let Some(log) = loaded.log.as_deref_mut()
            && log.closing().needs_sync()
        {
            unsynced.push((log, is_written));
        }
    }
    let Some(file_system) = log_dir.file_system_for(unsynced.len()) else { return are_written };
    let queue = Mutex::new(unsynced);
    on_threads(threads, || {
        loop {
            let Some((log, is_written)) = queue.lock().pop() else { return };
            *is_written = file_system.holds(log.directory()) && log.closing().write().is_ok();
        }
    });
    if !log_dir.sync_file_system() {
        are_written.fill(false);
    }
    are_written
}

fn on_threads(threads: usize, work: impl Fn() + Sync) {
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(&work);
        }
    });
}

/// Whether a checkpoint was written. A disk that refuses takes the directory offline.
pub(crate) fn is_written(log_dir: &LogDir, result: Result<(), LogError>) -> bool {
    let Err(error) = result else { return true };
    if !log_dir.note(&error) {
        // What the file said before still holds, and costs the next start time.
        tracing::warn!(%error, "cannot write a checkpoint");
    }
    false
}

/// The same for the same entries, in whatever order.
fn sum(entries: &[Entry]) -> u64 {
    entries.iter().fold(entries.len() as u64, |sum, entry| {
        let mut hasher = DefaultHasher::new();
        entry.hash(&mut hasher);
        sum.wrapping_add(hasher.finish())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_is_deleted_while_checkpoints_are_written_stays_stale() {
        let mut stale = StaleNames::from_iter([("found".to_owned(), 0)]);
        stale.insert("once", 0);
        stale.insert("twice", 0);
        let written = stale.names.clone();
        stale.insert("twice", 0);
        stale.remove(&written);
        assert_eq!(stale.names.into_keys().collect::<Vec<_>>(), [("twice".to_owned(), 0)]);
    }
}
