//! Removes records: truncation from the end of the log, and retention from its start.

use std::path::PathBuf;

use ottla_files::waits::SyncUnderLock;
use ottla_ids::Offset;

use super::Log;
use crate::error::LogError;
use crate::retention::{DeletionTicket, Retention};
use crate::truncate::Truncation;

impl Log {
    pub(super) fn truncation(&mut self) -> Truncation<'_> {
        let Self { segments, epochs, producers, snapshots, flushes, .. } = self;
        Truncation { segments, epochs, producers, snapshots, flushes }
    }

    /// Cuts the log back to an offset. The batch that holds the offset goes whole.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<(), LogError> {
        if offset >= self.end_offset() {
            // There may be an epoch that began at the log's end and in which nothing was written: the leader does not know it.
            return self.epochs.truncate_from_end(self.end_offset());
        }
        if offset <= self.log_start_offset() && offset <= self.segments.first_base_offset() {
            return self.truncate_fully_and_start_at(offset);
        }
        let _allowed = SyncUnderLock::Truncation.allow();
        self.begin_cut(offset)?;
        let result = self.truncation().cut_to(offset);
        self.health.fatal(result)?;
        self.compaction.note_cut(self.segments.end_offset());
        self.update_high_watermark(self.high_watermark.min(self.end_offset()));
        Ok(())
    }

    /// Deletes all records; the log starts again at an offset.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset) -> Result<(), LogError> {
        let _allowed = SyncUnderLock::Truncation.allow();
        self.begin_cut(offset.min(self.end_offset()))?;
        let result = self.truncation().start_at(offset);
        self.health.fatal(result)?;
        self.high_watermark = offset;
        Ok(())
    }

    /// A compaction that is under way must not bring back what is cut.
    fn begin_cut(&mut self, offset: Offset) -> Result<(), LogError> {
        self.health.check(self.directory())?;
        self.compaction().complete_swap()?;
        self.generation += 1;
        self.compaction.note_cut(offset);
        Ok(())
    }

    fn retention(&mut self) -> Retention<'_> {
        let Self { config, segments, epochs, generation, .. } = self;
        Retention { config, segments, epochs, generation }
    }

    /// [`Self::begin_deletion`] and what follows, for those who need not leave the log's lock in between.
    pub fn delete_old_segments(
        &mut self,
        now_ms: i64,
        high_watermark: Offset,
    ) -> Result<Vec<PathBuf>, LogError> {
        let Some(mut ticket) = self.begin_deletion(now_ms, high_watermark)? else { return Ok(Vec::new()) };
        ticket.sync()?;
        self.finish_deletion(ticket)
    }

    /// Chooses the segments that time, size or the log's start have passed. None: there are none.
    pub fn begin_deletion(
        &mut self,
        now_ms: i64,
        high_watermark: Offset,
    ) -> Result<Option<DeletionTicket>, LogError> {
        self.producers.expire(now_ms, self.config.producer_id_expiration_ms);
        if self.retention().needs_roll(now_ms, high_watermark) {
            self.roll()?;
        }
        let Some(first_left) = self.retention().first_left(now_ms, high_watermark) else { return Ok(None) };
        let Self { config, segments, snapshots, flushes, .. } = self;
        DeletionTicket::prepare(first_left, self.generation, config, segments, snapshots, flushes).map(Some)
    }

    /// Takes out the chosen segments; their files are renamed, for removal after `file.delete.delay.ms`. If the log was truncated in the
    /// meantime, or compaction replaces segments or has replaced these, they wait for the next time.
    pub fn finish_deletion(&mut self, ticket: DeletionTicket) -> Result<Vec<PathBuf>, LogError> {
        if self.compaction.is_swapping() {
            return Ok(Vec::new());
        }
        self.retention().finish_deletion(ticket)
    }

    /// Moves the log's start; what is before it is not served any more.
    pub fn increment_log_start_offset(&mut self, offset: Offset) -> Result<(), LogError> {
        self.retention().increment_log_start_offset(offset)
    }

    /// Forgets the leader epochs of records that are gone. The file may wait for room: it is a cache, and the next flush writes it.
    pub fn forget_epochs_before(&mut self, offset: Offset) -> Result<(), LogError> {
        self.epochs.forget_before(offset)
    }
}
