//! Chooses the segments to delete: whole segments below the high watermark, the oldest first, never the active one.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::LogError;
use crate::log::Log;
use crate::segment::Segment;
use crate::{fs, snapshot};

/// Segments that are about to be deleted.
#[derive(Debug)]
#[must_use = "nothing is deleted until `finish_deletion`"]
pub struct DeletionTicket {
    /// Of this log only: another one in the same place has its own.
    directory: Arc<Path>,
    file: File,
    generation: u64,
    /// Where the first segment that stays begins.
    first_left: i64,
    is_synced: bool,
}

impl DeletionTicket {
    /// Syncs the removal of the list of segments, and the producer snapshot that replaces them; to be called without the log's lock.
    pub fn sync(&mut self) -> Result<(), LogError> {
        fs::sync_path(&snapshot::path(&self.directory, self.first_left))?;
        fs::sync_names(&self.file, &self.directory)?;
        self.is_synced = true;
        Ok(())
    }
}

impl Log {
    /// [`Self::begin_deletion`] and what follows, for those who need not leave the log's lock in between.
    pub fn delete_old_segments(
        &mut self,
        now_ms: i64,
        high_watermark: i64,
    ) -> Result<Vec<PathBuf>, LogError> {
        let Some(mut ticket) = self.begin_deletion(now_ms, high_watermark)? else { return Ok(Vec::new()) };
        ticket.sync()?;
        self.finish_deletion(&ticket)
    }

    /// Chooses the segments that time, size or the log's start have passed. None: there are none.
    pub fn begin_deletion(
        &mut self,
        now_ms: i64,
        high_watermark: i64,
    ) -> Result<Option<DeletionTicket>, LogError> {
        self.producers.expire(now_ms, self.config.producer_id_expiration_ms);
        if self.config.deletes && self.is_active_expired(now_ms) && self.end_offset <= high_watermark {
            // All of it is old: the active segment can only go when another one is written to.
            self.roll()?;
        }
        let count = self.count_passed(now_ms, high_watermark);
        if count == 0 {
            return Ok(None);
        }
        let first_left = self.segments[count].base_offset();
        match self.keep_producers_before(first_left) {
            // A full disk needs the room, and damage in the old segments is about to go.
            Err(error) if !error.is_disk_fault() => {
                tracing::warn!(%error, "cannot save producer state before deleting segments");
            }
            kept => kept?,
        }
        let file = fs::open_existing(&self.directory)?;
        self.remove_list()?;
        Ok(Some(DeletionTicket {
            directory: Arc::clone(&self.directory),
            file,
            generation: self.generation,
            first_left,
            is_synced: false,
        }))
    }

    /// Takes out the chosen segments; their files are renamed, for removal after `file.delete.delay.ms`. If the log was truncated in the
    /// meantime, or compaction has replaced them, they wait for the next time.
    pub fn finish_deletion(&mut self, ticket: &DeletionTicket) -> Result<Vec<PathBuf>, LogError> {
        if !Arc::ptr_eq(&self.directory, &ticket.directory) {
            return Ok(Vec::new());
        }
        self.may_list_return &= !ticket.is_synced;
        let count = self.segments.partition_point(|segment| segment.base_offset() < ticket.first_left);
        let is_same = self.segments.get(count).is_some_and(|left| left.base_offset() == ticket.first_left);
        if !is_same || self.generation != ticket.generation {
            return self.list_segments().map(|()| Vec::new());
        }
        // A new segment may have brought the list back.
        self.forget_segments()?;
        let mut renamed = Vec::new();
        let mut result = Ok(());
        let (mut gone, mut bytes) = (0, 0);
        for segment in &self.segments[..count] {
            // Also if some of its files keep their names: it cannot be read any more.
            gone += 1;
            bytes += segment.size();
            result = segment.rename_for_deletion().map(|files| renamed.extend(files));
            if result.is_err() {
                break;
            }
        }
        self.log_start_offset = self.log_start_offset.max(self.segments[gone].base_offset());
        self.segments.drain(..gone);
        self.generation += 1;
        tracing::info!(
            directory = %self.directory.display(),
            segments = gone,
            bytes,
            log_start_offset = self.log_start_offset,
            "deleted old segments"
        );
        self.forget_first_epochs()?;
        result.and(self.list_segments()).map(|()| renamed)
    }

    /// How many of the first segments are to go.
    fn count_passed(&self, now_ms: i64, high_watermark: i64) -> usize {
        let mut bytes_left = self.size_bytes();
        let is_passed = |pair: &&[Segment]| {
            let next = pair[1].base_offset();
            bytes_left -= pair[0].size();
            // The log is larger than allowed even without the segment.
            let is_surplus =
                u64::try_from(self.config.retention_bytes).is_ok_and(|limit| bytes_left >= limit);
            let is_old = || self.config.deletes && (is_surplus || self.is_expired(&pair[0], now_ms));
            next <= high_watermark && (next <= self.log_start_offset || is_old())
        };
        self.segments.windows(2).take_while(is_passed).count()
    }

    fn forget_first_epochs(&mut self) -> Result<(), LogError> {
        if self.config.is_tiered { Ok(()) } else { self.forget_epochs_before(self.log_start_offset) }
    }

    /// Forgets the leader epochs of records that are gone. The file may wait for room: it is a cache, and the next flush writes it.
    pub fn forget_epochs_before(&mut self, offset: i64) -> Result<(), LogError> {
        match self.epochs.truncate_from_start(offset) {
            Err(error) if error.is_passing() => Ok(()),
            forgotten => forgotten,
        }
    }

    fn is_active_expired(&self, now_ms: i64) -> bool {
        self.segments.last().is_some_and(|active| active.size() > 0 && self.is_expired(active, now_ms))
    }

    fn is_expired(&self, segment: &Segment, now_ms: i64) -> bool {
        let retention_ms = self.config.retention_ms;
        retention_ms >= 0 && segment.size() > 0 && now_ms - segment.newest_ms(now_ms) > retention_ms
    }

    /// Moves the log's start; what is before it is not served any more.
    pub fn increment_log_start_offset(&mut self, offset: i64) -> Result<(), LogError> {
        if offset > self.log_start_offset {
            self.generation += 1;
            self.log_start_offset = offset.min(self.end_offset);
            self.forget_first_epochs()?;
        }
        Ok(())
    }
}

/// Removes files; those that are gone already (their whole log was deleted) are no error. Goes on behind an error, and gives
/// the first one.
pub fn remove_files(paths: &[PathBuf]) -> Result<(), LogError> {
    let mut result = Ok(());
    for path in paths {
        result = result.and(fs::remove(path));
    }
    result
}
