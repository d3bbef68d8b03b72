//! Stores the first offset of each leader epoch (`leader-epoch-checkpoint`). Truncation and fetching need it (KIP-101, KIP-279).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_files::Durability;
use ottla_ids::{LeaderEpoch, Offset};

use crate::checkpoint::{read_lines, text_of, write_lines};
use crate::error::LogError;
use crate::flush::Changes;
use crate::fs;

pub(crate) const FILE: &str = "leader-epoch-checkpoint";
/// The file has something else than the first of the entries.
const OTHER: usize = usize::MAX;

/// Epochs and their first offsets, both rising.
#[derive(Debug)]
pub struct EpochCache {
    /// Of the log.
    directory: Arc<Path>,
    entries: Vec<(LeaderEpoch, Offset)>,
    /// How many of them are in the file. Those behind are epochs without a record: opening the log drops such in any case.
    in_file: usize,
    /// The log is tiny and has no file yet. It needs none for epoch 0 alone: opening the log finds that in the batches.
    is_put_off: bool,
    /// In the file, the first epoch begins before the log's start. That is still true, and a crash could always leave it so.
    has_old_start: bool,
    /// Of the file.
    pub(crate) changes: Changes,
}

impl EpochCache {
    /// Reads the file in a log's directory. If it is damaged or missing, the entries are built again from the log.
    pub(crate) fn open(directory: &Arc<Path>) -> (Self, bool) {
        let path = directory.join(FILE);
        let parse = |line: &String| {
            let (epoch, offset) = line.split_once(' ')?;
            Some((LeaderEpoch(epoch.parse().ok()?), Offset(offset.trim().parse().ok()?)))
        };
        let entries: Option<Vec<(LeaderEpoch, Offset)>> = match read_lines(&path) {
            Ok(lines) if !lines.is_empty() || path.exists() => lines.iter().map(parse).collect(),
            _ => None,
        };
        let entries = entries
            .filter(|entries| entries.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].1 <= pair[1].1));
        let was_there = entries.is_some();
        let entries = entries.unwrap_or_default();
        let (directory, changes) = (Arc::clone(directory), Changes::default());
        (
            Self {
                directory,
                in_file: entries.len(),
                entries,
                is_put_off: false,
                has_old_start: false,
                changes,
            },
            was_there,
        )
    }

    /// For a tiny log that has no such file.
    pub(crate) fn put_off(directory: &Arc<Path>) -> Self {
        let (directory, changes) = (Arc::clone(directory), Changes::default());
        Self { directory, entries: Vec::new(), in_file: 0, is_put_off: true, has_old_start: false, changes }
    }

    /// To be called when the log is no longer tiny.
    pub(crate) fn write_if_put_off(&mut self) -> Result<(), LogError> {
        if self.is_put_off && !self.entries.is_empty() {
            return self.write();
        }
        self.is_put_off = false;
        Ok(())
    }

    /// To be called for a clean stop.
    pub(crate) fn write_for_close(&mut self) -> Result<(), LogError> {
        if self.has_old_start { self.write() } else { self.write_if_put_off() }
    }

    /// Notes that there is a record of an epoch from an offset on; an epoch that is known already begins where it did.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> Result<(), LogError> {
        let is_news = self.begin(epoch, start) || self.in_file != self.entries.len();
        let can_wait = self.is_put_off && self.entries == [(LeaderEpoch(0), Offset::ZERO)];
        if is_news && !can_wait { self.write() } else { Ok(()) }
    }

    /// The same for several epochs, with one write. The next start would take a file with only the first of them for complete.
    pub(crate) fn assign_all(&mut self, epochs: &[(LeaderEpoch, Offset)]) -> Result<(), LogError> {
        let Some(((last, last_start), earlier)) = epochs.split_last() else { return Ok(()) };
        for (epoch, start) in earlier {
            self.begin(*epoch, *start);
        }
        self.assign(*last, *last_start)
    }

    /// Adds the epochs of records that lie before the first entry. That entry's own epoch may begin earlier than it says.
    pub(crate) fn prepend(&mut self, mut earlier: Vec<(LeaderEpoch, Offset)>) -> Result<(), LogError> {
        let Some((first, _)) = self.entries.first().copied() else { return self.assign_all(&earlier) };
        earlier.retain(|(epoch, _)| epoch.is_known() && *epoch <= first);
        let Some((last, _)) = earlier.last().copied() else { return Ok(()) };
        self.entries.splice(..usize::from(last == first), earlier);
        self.write()
    }

    /// Where the first known epoch begins.
    pub(crate) fn first_offset(&self) -> Option<Offset> {
        self.entries.first().map(|(_, start)| *start)
    }

    /// Notes that an epoch begins at an offset, which is the log's end. The file hears of it with the first record: a broker that
    /// starts begins an epoch in each of its logs, and most see no record in it. True: the epoch is new.
    pub(crate) fn begin(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        if !epoch.is_known() || self.latest().is_some_and(|latest| latest >= epoch) {
            return false;
        }
        // An epoch in which nothing was written ends where it began: the next one takes its place in lookups.
        self.entries.retain(|(_, offset)| *offset <= start);
        if self.entries.len() < self.in_file {
            self.in_file = OTHER;
        }
        self.entries.push((epoch, start));
        true
    }

    /// Forgets the epochs that begin at the log's end, as far as they are not in the file.
    pub(crate) fn forget_unwritten(&mut self, log_end: Offset) {
        let with_records = self.entries.partition_point(|(_, start)| *start < log_end);
        self.entries.truncate(with_records.max(self.in_file));
    }

    /// The latest epoch.
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|(epoch, _)| *epoch)
    }

    /// The epoch of an offset.
    pub fn epoch_for_offset(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.entries.iter().rev().find(|(_, start)| *start <= offset).map(|(epoch, _)| *epoch)
    }

    /// The largest epoch that is at most the one asked for, and where it ends: where the next one begins, or at the log's
    /// end.
    pub fn end_offset(&self, epoch: LeaderEpoch, log_end: Offset) -> Option<(LeaderEpoch, Offset)> {
        let at = self.entries.iter().rposition(|(known, _)| *known <= epoch)?;
        let end = self.entries.get(at + 1).map_or(log_end, |(_, start)| *start);
        Some((self.entries[at].0, end))
    }

    /// Where the first known epoch above one begins.
    pub fn start_of_next(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.entries.iter().find(|(known, _)| *known > epoch).map(|(_, start)| *start)
    }

    /// Forgets what began at or behind an offset.
    pub(crate) fn truncate_from_end(&mut self, offset: Offset) -> Result<(), LogError> {
        let before = self.entries.len();
        self.entries.retain(|(_, start)| *start < offset);
        let is_in_step = self.entries.len() == before || self.entries.len() == self.in_file;
        if is_in_step || self.is_put_off { Ok(()) } else { self.write() }
    }

    /// Forgets what ended before an offset; the epoch that contains it begins there now.
    pub(crate) fn truncate_from_start(&mut self, offset: Offset) -> Result<(), LogError> {
        let Some(at) = self.entries.iter().rposition(|(_, start)| *start <= offset) else { return Ok(()) };
        if at == 0 && self.entries[0].1 == offset {
            return Ok(());
        }
        self.entries.drain(..at);
        self.entries[0].1 = offset;
        // Every deletion of segments comes here, on each replica, and appends wait meanwhile. Replacing a file can wait for the disk.
        if at == 0 && (1..=self.entries.len()).contains(&self.in_file) {
            self.has_old_start = true;
            return Ok(());
        }
        self.write()
    }

    /// Forgets the leader epochs of records that are gone. The file may wait for room: it is a cache, and the next flush writes it.
    pub(crate) fn forget_before(&mut self, offset: Offset) -> Result<(), LogError> {
        match self.truncate_from_start(offset) {
            Err(error) if error.is_passing() => Ok(()),
            forgotten => forgotten,
        }
    }

    /// The epochs that began before an offset, with their first offsets.
    pub(crate) fn before(&self, offset: Offset) -> Vec<(LeaderEpoch, Offset)> {
        self.entries.iter().copied().filter(|(_, start)| *start < offset).collect()
    }

    /// Replaces all entries, on disk too: no record of this log could bring them back.
    pub(crate) fn replace(&mut self, entries: &[(LeaderEpoch, Offset)]) -> Result<(), LogError> {
        self.entries.clear();
        for (epoch, start) in entries {
            self.begin(*epoch, *start);
        }
        self.write_as(Durability::Synced)?;
        self.changes.synced(self.changes.unsynced());
        Ok(())
    }

    pub(crate) fn clear(&mut self) -> Result<(), LogError> {
        self.entries.clear();
        self.write()
    }

    /// The log's directory has another name.
    pub(crate) fn move_to(&mut self, directory: &Arc<Path>) {
        self.directory = Arc::clone(directory);
    }

    /// Keeps no more memory than the entries take.
    pub(crate) fn rest(&mut self) {
        self.entries.shrink_to_fit();
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.directory.join(FILE)
    }

    /// How many epochs are known.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Takes back epochs that were assigned last.
    pub(crate) fn keep_first(&mut self, count: usize) {
        self.entries.truncate(count);
        if self.in_file > count {
            self.in_file = OTHER;
            self.changes.add();
        }
    }

    /// Brings the file up to date for a flush. Returns its [`Changes::unsynced`].
    pub(crate) fn prepare_sync(&mut self) -> Result<Option<u64>, LogError> {
        if self.in_file == OTHER && self.changes.unsynced().is_some() {
            self.write()?;
        }
        Ok(self.changes.unsynced())
    }

    /// A cache: a crash may lose the last change, which opening the log makes again.
    fn write(&mut self) -> Result<(), LogError> {
        self.write_as(Durability::Unsynced)
    }

    fn write_as(&mut self, durability: Durability) -> Result<(), LogError> {
        self.changes.add();
        let is_new = self.is_put_off && durability == Durability::Unsynced;
        (self.in_file, self.is_put_off, self.has_old_start) = (OTHER, false, false);
        let lines: Vec<String> =
            self.entries.iter().map(|(epoch, start)| format!("{epoch} {start}")).collect();
        if is_new {
            fs::write_new(&self.path(), text_of(&lines).as_bytes())?;
        } else {
            write_lines(&self.path(), &lines, durability)?;
        }
        self.in_file = self.entries.len();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_end_where_the_next_begins() {
        let directory = tempfile::tempdir().unwrap();
        let path: Arc<Path> = Arc::from(directory.path());
        let (mut cache, was_there) = EpochCache::open(&path);
        assert!(!was_there);
        for (epoch, start) in [(1, 0), (3, 10), (3, 99), (5, 20)] {
            cache.assign(LeaderEpoch(epoch), Offset(start)).unwrap();
        }
        assert_eq!(cache.end_offset(LeaderEpoch(0), Offset(30)), None);
        assert_eq!(cache.end_offset(LeaderEpoch(2), Offset(30)), Some((LeaderEpoch(1), Offset(10))));
        assert_eq!(cache.end_offset(LeaderEpoch(3), Offset(30)), Some((LeaderEpoch(3), Offset(20))));
        assert_eq!(cache.end_offset(LeaderEpoch(9), Offset(30)), Some((LeaderEpoch(5), Offset(30))));
        assert_eq!(cache.epoch_for_offset(Offset(19)), Some(LeaderEpoch(3)));
        let (again, was_there) = EpochCache::open(&path);
        assert!(was_there);
        assert_eq!(again.entries, cache.entries);
        cache.truncate_from_start(Offset(15)).unwrap();
        assert_eq!(cache.entries, [(LeaderEpoch(3), Offset(15)), (LeaderEpoch(5), Offset(20))]);
        cache.truncate_from_end(Offset(20)).unwrap();
        assert_eq!(cache.entries, [(LeaderEpoch(3), Offset(15))]);
    }
}
