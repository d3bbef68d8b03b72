//! Chooses the segments to delete: whole segments below the high watermark, the oldest first, never the active one.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_ids::Offset;

use crate::config::LogConfig;
use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::flush::FlushState;
use crate::segment::Segment;
use crate::segment_list::ListHold;
use crate::segments::Segments;
use crate::snapshots::Snapshots;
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
    first_left: Offset,
    is_synced: bool,
    list_hold: ListHold,
}

impl DeletionTicket {
    /// Prepares the deletion of the segments before an offset: saves the state of their producers, and removes the list of segments.
    pub(crate) fn prepare(
        first_left: Offset,
        generation: u64,
        config: &LogConfig,
        segments: &mut Segments,
        snapshots: &mut Snapshots,
        flushes: &mut FlushState,
    ) -> Result<Self, LogError> {
        match snapshots.keep_producers_before(first_left, segments, flushes, config) {
            // A full disk needs the room, and damage in the old segments is about to go.
            Err(error) if !error.is_disk_fault() => {
                tracing::warn!(%error, "cannot save producer state before deleting segments");
            }
            kept => kept?,
        }
        let file = fs::open_existing(segments.directory())?;
        let list_hold = segments.list().hold_back()?;
        Ok(Self {
            directory: Arc::clone(segments.directory()),
            file,
            generation,
            first_left,
            is_synced: false,
            list_hold,
        })
    }

    /// Syncs the removal of the list of segments, the producer snapshot that replaces them, and the name of the first segment that
    /// stays; to be called without the log's lock.
    pub fn sync(&mut self) -> Result<(), LogError> {
        fs::sync_path(&snapshot::path(&self.directory, self.first_left))?;
        fs::sync_names(&self.file, &self.directory)?;
        self.is_synced = true;
        Ok(())
    }
}

/// Moves the start of a log, and deletes the segments before it.
pub(crate) struct Retention<'a> {
    pub(crate) config: &'a LogConfig,
    pub(crate) segments: &'a mut Segments,
    pub(crate) epochs: &'a mut EpochCache,
    /// See [`crate::Log::generation`].
    pub(crate) generation: &'a mut u64,
}

impl Retention<'_> {
    /// Whether all records are old. The active segment can only go when another one is written to.
    pub(crate) fn needs_roll(&self, now_ms: i64, high_watermark: Offset) -> bool {
        self.config.deletes
            && self.segments.active().is_some_and(|active| self.is_expired(active, now_ms))
            && self.segments.end_offset() <= high_watermark
    }

    /// Where the first segment that stays begins. `None`: all of them stay.
    pub(crate) fn first_left(&self, now_ms: i64, high_watermark: Offset) -> Option<Offset> {
        let mut bytes_left = self.segments.size_bytes();
        let is_passed = |pair: &&[Segment]| {
            let next = pair[1].base_offset();
            bytes_left -= pair[0].size();
            // The log is larger than allowed even without the segment.
            let is_surplus =
                u64::try_from(self.config.retention_bytes).is_ok_and(|limit| bytes_left >= limit);
            let is_old = || self.config.deletes && (is_surplus || self.is_expired(&pair[0], now_ms));
            next <= high_watermark && (next <= self.segments.log_start_offset() || is_old())
        };
        self.segments.all().windows(2).take_while(is_passed).last().map(|pair| pair[1].base_offset())
    }

    fn is_expired(&self, segment: &Segment, now_ms: i64) -> bool {
        let retention_ms = self.config.retention_ms;
        retention_ms >= 0 && segment.size() > 0 && now_ms - segment.newest_ms(now_ms) > retention_ms
    }

    /// Takes out the segments of a ticket, unless they have changed.
    pub(crate) fn finish_deletion(&mut self, ticket: DeletionTicket) -> Result<Vec<PathBuf>, LogError> {
        drop(ticket.list_hold);
        if !Arc::ptr_eq(self.segments.directory(), &ticket.directory) {
            return Ok(Vec::new());
        }
        if ticket.is_synced {
            self.segments.list().note_removal_synced();
        }
        let all = self.segments.all();
        let count = all.partition_point(|segment| segment.base_offset() < ticket.first_left);
        let is_same = all.get(count).is_some_and(|left| left.base_offset() == ticket.first_left);
        if !is_same || *self.generation != ticket.generation {
            return self.segments.list().update().map(|()| Vec::new());
        }
        // This only syncs if the ticket has not.
        self.segments.list().forget()?;
        let mut renamed = Vec::new();
        let mut result = Ok(());
        let (mut gone, mut bytes) = (0, 0);
        for segment in &self.segments.all()[..count] {
            // Also if some of its files keep their names: it cannot be read any more.
            gone += 1;
            bytes += segment.size();
            result = segment.rename_for_deletion().map(|files| renamed.extend(files));
            if result.is_err() {
                break;
            }
        }
        self.segments.drop_first(gone);
        *self.generation += 1;
        tracing::info!(
            directory = %self.segments.directory().display(),
            segments = gone,
            bytes,
            log_start_offset = self.segments.log_start_offset().0,
        "deleted old segments"
        );
        self.forget_first_epochs()?;
        result.and(self.segments.list().update()).map(|()| renamed)
    }

    pub(crate) fn increment_log_start_offset(&mut self, offset: Offset) -> Result<(), LogError> {
        if offset > self.segments.log_start_offset() {
            *self.generation += 1;
            self.segments.set_log_start_offset(offset);
            self.forget_first_epochs()?;
        }
        Ok(())
    }

    fn forget_first_epochs(&mut self) -> Result<(), LogError> {
        if self.config.is_tiered {
            Ok(())
        } else {
            self.epochs.forget_before(self.segments.log_start_offset())
        }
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
