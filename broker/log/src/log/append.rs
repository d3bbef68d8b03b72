//! Appends batches, and begins new segments.

use bytes::Bytes;
use ottla_files::waits::SyncUnderLock;
use ottla_ids::{LeaderEpoch, Offset};
use ottla_wire::records::{BatchHeader, BatchSlices};

use super::Log;
use crate::batches::{Assigned, Batches};
use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::roll::Roll;
use crate::segments::Segments;

/// What an append did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendInfo {
    /// Offset of the first record.
    pub first_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// The log already has the batch at these offsets; nothing was written.
    pub is_duplicate: bool,
}

/// Creates the files that a new log has done without. A log with records has the same files as in Kafka.
fn create_missing_files(epochs: &mut EpochCache, segments: &mut Segments) -> Result<(), LogError> {
    epochs.write_if_put_off()?;
    segments.active_mut()?.create_indexes()
}

impl Log {
    /// Appends validated batches as the leader, and gives them offsets and the leader epoch.
    pub fn append_as_leader(
        &mut self,
        records: &[u8],
        leader_epoch: LeaderEpoch,
    ) -> Result<AppendInfo, LogError> {
        let batches = match Batches::assign(records, self.end_offset(), leader_epoch, &self.producers)? {
            Assigned::New(batches) => batches,
            Assigned::Duplicate(known) => {
                let (first_offset, last_offset) = (known.first_offset(), known.last_offset);
                return Ok(AppendInfo { first_offset, last_offset, is_duplicate: true });
            }
        };
        // Only here: a follower must take what the leader has, even if `segment.bytes` is smaller by now.
        let (bytes, limit) = (batches.size_bytes(), self.config.segment_bytes);
        if bytes > limit { Err(LogError::TooLarge { bytes, limit }) } else { self.append(&batches) }
    }

    /// Appends batches that a leader has ordered. They must continue this log in offsets and leader epochs. Batches
    /// of a later epoch did not come from this leader, so they and everything after them are left out.
    pub fn append_as_follower(
        &mut self,
        records: &Bytes,
        leader_epoch: LeaderEpoch,
    ) -> Result<AppendInfo, LogError> {
        self.begin_with(records)?;
        let end_offset = self.end_offset();
        let epoch = self.epochs.epoch_for_offset(end_offset - 1).unwrap_or(LeaderEpoch::UNKNOWN);
        let batches = Batches::verify(records, end_offset, epoch, leader_epoch)?;
        if batches
            .first_and_last()
            .is_some_and(|(_, last)| self.epochs.latest() > Some(LeaderEpoch(last.partition_leader_epoch)))
        {
            // An epoch that this log began as leader without writing anything.
            self.epochs.truncate_from_end(end_offset)?;
        }
        self.append(&batches)
    }

    /// DeleteRecords can leave the start of the leader's log inside a batch. A follower that begins there gets the whole batch, so its empty
    /// log begins with it. Then the follower takes over the leader's log start.
    fn begin_with(&mut self, records: &[u8]) -> Result<(), LogError> {
        if self.size_bytes() > 0 {
            return Ok(());
        }
        let Ok(first) = BatchHeader::parse(records) else { return Ok(()) };
        if Offset(first.base_offset) < self.end_offset() && self.end_offset() <= Offset(first.last_offset()) {
            self.truncate_fully_and_start_at(Offset(first.base_offset))?;
        }
        Ok(())
    }

    fn append(&mut self, batches: &Batches<'_>) -> Result<AppendInfo, LogError> {
        let (bytes, end_offset) = (batches.size_bytes(), self.end_offset());
        let Some(((first, last), record_ms)) = batches.first_and_last().zip(batches.max_timestamp()) else {
            return Ok(AppendInfo {
                first_offset: end_offset,
                last_offset: end_offset - 1,
                is_duplicate: false,
            });
        };
        let (first_offset, last_offset) = (Offset(first.base_offset), Offset(last.last_offset()));
        self.health.check(self.directory())?;
        self.rolls.count(&self.segments);
        self.segments.active_mut()?.activate()?;
        if self.segments.is_tiny() {
            create_missing_files(&mut self.epochs, &mut self.segments)?;
        }
        let roll = self.rolls.roll_before(&self.segments, &self.config, bytes, last_offset, record_ms);
        if self.rolls.follows(roll) {
            // Use the end of the log, even if the first record has a higher offset because compaction removed those
            // before it. A segment ends where the next one begins, and recovery uses that to notice missing data.
            // The exception is a gap that is too large for one segment.
            let is_far = last_offset - end_offset > i64::from(i32::MAX);
            self.roll_at(if is_far { first_offset } else { end_offset })?;
        }
        let position = self.segments.active_mut()?.write(&batches.parts())?;
        let epochs_before = self.epochs.len();
        let Self { segments, epochs, producers, flushes, config, .. } = self;
        if let Err(error) = batches.note(position, config, segments, epochs, producers, flushes) {
            let _allowed = SyncUnderLock::Truncation.allow();
            let undone = self.truncation().undo_append(position, first_offset, epochs_before);
            self.producers.set_high_watermark(self.high_watermark);
            // Whatever the reason, a log that cannot be taken back is not a good prefix any more.
            self.health.cut_short(undone, self.directory(), "cannot remove incomplete records")?;
            return Err(error);
        }
        self.segments.extend_to(Offset(last.next_offset()));
        self.snapshots.note_append(bytes);
        Ok(AppendInfo { first_offset, last_offset, is_duplicate: false })
    }

    /// Whether these batches would begin a new segment. It misses rare cases, such as a gap in the offsets that is too large for one.
    pub fn roll_for(&self, records: &[u8]) -> Roll {
        let times = BatchSlices::new(records).map_while(Result::ok).map(|(header, _)| header.max_timestamp);
        times.max().map_or(Roll::No, |record_ms| {
            self.rolls.roll_before(&self.segments, &self.config, records.len(), self.end_offset(), record_ms)
        })
    }

    /// Says whether the next append leaves out a [`Roll::Early`].
    pub fn put_off_early_roll(&mut self, is_put_off: bool) {
        self.rolls.put_off_early_roll(is_put_off);
    }

    /// Starts a new segment at the end of the log.
    pub fn roll(&mut self) -> Result<(), LogError> {
        self.roll_at(self.end_offset())
    }

    fn roll_at(&mut self, offset: Offset) -> Result<(), LogError> {
        if self.segments.active().is_some_and(|active| active.size() == 0 && active.base_offset() == offset) {
            return Ok(());
        }
        // What a tiny log has done without. The new segment syncs these names along with its own.
        create_missing_files(&mut self.epochs, &mut self.segments)?;
        if self.flushes.must_flush_before_roll(offset) {
            let _allowed = SyncUnderLock::RollAfterTruncation.allow();
            self.flush()?;
        }
        if self.snapshots.is_due(&self.producers) {
            self.snapshots.take(&self.producers, &self.segments, &mut self.flushes, &self.config)?;
        }
        if let Err(error) = self.segments.roll(offset) {
            self.flushes.note_removal();
            let undone = self.segments.undo_roll(offset);
            self.health.cut_short(undone, self.directory(), "cannot remove an incomplete segment")?;
            return Err(error);
        }
        self.flushes.note_new_segment(&self.segments);
        self.segments.list().update()
    }
}
