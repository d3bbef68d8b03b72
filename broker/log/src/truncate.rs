//! Truncates a log. The order of the steps decides what a crash can leave.

use ottla_ids::Offset;

use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::flush::FlushState;
use crate::producer_state::ProducerState;
use crate::segments::Segments;
use crate::snapshots::Snapshots;
use crate::{fs, snapshot};

/// The segments, and all that describes their records and has to be cut with them. After an error they no longer agree, and the log can
/// only be reopened.
pub(crate) struct Truncation<'a> {
    pub(crate) segments: &'a mut Segments,
    pub(crate) epochs: &'a mut EpochCache,
    pub(crate) producers: &'a mut ProducerState,
    pub(crate) snapshots: &'a mut Snapshots,
    pub(crate) flushes: &'a mut FlushState,
}

impl Truncation<'_> {
    /// Removes the batch that holds an offset, and all after it.
    pub(crate) fn cut_to(self, offset: Offset) -> Result<(), LogError> {
        self.flushes.begin_cut(self.segments, offset)?;
        self.segments.truncate_to(offset)?;
        let (directory, end_offset) = (self.segments.directory(), self.segments.end_offset());
        self.flushes.set_recovery_point(self.flushes.recovery_point().min(end_offset));
        self.epochs.truncate_from_end(end_offset)?;
        for offset in snapshot::list(directory)?.into_iter().filter(|offset| *offset > end_offset) {
            fs::remove(&snapshot::path(directory, offset))?;
        }
        self.snapshots.rebuild_producers(self.producers, self.segments, end_offset)?;
        self.segments.list().update()
    }

    /// Removes all records, and starts again at an offset.
    pub(crate) fn start_at(self, offset: Offset) -> Result<(), LogError> {
        // Segments go one by one: what a crash leaves may end anywhere.
        self.flushes.begin_cut(self.segments, Offset::ZERO)?;
        self.segments.remove_all()?;
        for snapshot_offset in snapshot::list(self.segments.directory())? {
            fs::remove(&snapshot::path(self.segments.directory(), snapshot_offset))?;
        }
        self.segments.start_at(offset)?;
        self.epochs.clear()?;
        *self.producers = ProducerState::default();
        *self.snapshots = Snapshots::default();
        self.flushes.set_recovery_point(offset);
        Ok(())
    }

    /// Removes batches that were written but not indexed, because the disk filled up in between. Otherwise the next
    /// append would use their offsets again, and recovery would remove everything from there on, including
    /// acknowledged records.
    pub(crate) fn undo_append(
        self,
        position: u64,
        offset: Offset,
        epochs_before: usize,
    ) -> Result<(), LogError> {
        self.flushes.note_removal();
        self.epochs.keep_first(epochs_before);
        self.segments.active_mut()?.truncate(position, offset)?;
        let end_offset = self.segments.end_offset();
        self.snapshots.rebuild_producers(self.producers, self.segments, end_offset)
    }
}
