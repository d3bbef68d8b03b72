//! The segments of a log, and the offsets that they cover. `read` and `time_search` find records in them.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use ottla_ids::Offset;

use crate::error::LogError;
use crate::fs;
use crate::segment::Segment;
use crate::segment_list::{ListState, SegmentList};

/// A segment, as retention and uploads see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentSummary {
    /// Its first offset.
    pub base_offset: Offset,
    /// The first offset of the next segment, or the end of the log.
    pub end_offset: Offset,
    /// The size of its data file.
    pub size_bytes: u64,
    /// The time from which its age counts, in milliseconds since 1970.
    pub newest_ms: i64,
}

/// The segments of a log. New records go into the last one, the active segment.
#[derive(Debug)]
pub struct Segments {
    /// Every file of the log shares it.
    directory: Arc<Path>,
    /// Sorted by base offset and never empty.
    all: Vec<Segment>,
    list: ListState,
    log_start_offset: Offset,
    end_offset: Offset,
}

/// Index of the segment that would hold an offset.
pub(crate) fn index_of(segments: &[Segment], offset: Offset) -> usize {
    segments.partition_point(|segment| segment.base_offset() <= offset).saturating_sub(1)
}

impl Segments {
    pub(crate) fn new(
        directory: Arc<Path>,
        all: Vec<Segment>,
        log_start_offset: Offset,
        end_offset: Offset,
    ) -> Self {
        Self { directory, all, list: ListState::default(), log_start_offset, end_offset }
    }

    pub(crate) fn directory(&self) -> &Arc<Path> {
        &self.directory
    }

    pub(crate) fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    pub(crate) fn end_offset(&self) -> Offset {
        self.end_offset
    }

    pub(crate) fn all(&self) -> &[Segment] {
        &self.all
    }

    pub(crate) fn all_mut(&mut self) -> &mut [Segment] {
        &mut self.all
    }

    /// All but the active one.
    pub(crate) fn closed(&self) -> &[Segment] {
        &self.all[..self.all.len().saturating_sub(1)]
    }

    pub(crate) fn active(&self) -> Option<&Segment> {
        self.all.last()
    }

    pub(crate) fn active_mut(&mut self) -> Result<&mut Segment, LogError> {
        self.all.last_mut().ok_or_else(|| LogError::corrupt(&self.directory, 0, "the log has no segments"))
    }

    /// Index of the segment that would hold an offset.
    pub(crate) fn index_of(&self, offset: Offset) -> usize {
        index_of(&self.all, offset)
    }

    /// Where the segment begins that would hold an offset.
    pub(crate) fn base_offset_of(&self, offset: Offset) -> Offset {
        self.all.get(self.index_of(offset)).map_or(Offset::ZERO, Segment::base_offset)
    }

    /// Where the first segment begins. The log start can be later.
    pub(crate) fn first_base_offset(&self) -> Offset {
        self.all.first().map_or(Offset::ZERO, Segment::base_offset)
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.all.iter().map(Segment::size).sum()
    }

    /// Whether the data file is all that the log needs: it has all records since offset 0, and they fit into one page. Every start reads
    /// such a log whole, so it needs no indexes and no snapshot. A log is like that until its first append, or if a crash has lost its indexes.
    pub(crate) fn is_tiny(&self) -> bool {
        self.log_start_offset == Offset::ZERO && matches!(&self.all[..], [only] if only.is_tiny())
    }

    /// All segments, in order. The last one is active.
    pub fn summaries(&self, now_ms: i64) -> impl Iterator<Item = SegmentSummary> {
        let ends = self.all.iter().skip(1).map(Segment::base_offset).chain([self.end_offset]);
        self.all.iter().zip(ends).map(move |(segment, end_offset)| SegmentSummary {
            base_offset: segment.base_offset(),
            end_offset,
            size_bytes: segment.size(),
            newest_ms: if segment.size() == 0 { now_ms } else { segment.newest_ms(now_ms) },
        })
    }

    /// The file that lists the segments.
    pub(crate) fn list(&mut self) -> SegmentList<'_> {
        SegmentList { directory: &self.directory, segments: &self.all, state: &mut self.list }
    }

    /// The active segment has the records before this offset now.
    pub(crate) fn extend_to(&mut self, end_offset: Offset) {
        self.end_offset = end_offset;
    }

    /// Moves the log start, at most to the end.
    pub(crate) fn set_log_start_offset(&mut self, offset: Offset) {
        self.log_start_offset = offset.min(self.end_offset);
    }

    /// Begins a new active segment. After an error, call [`Self::undo_roll`].
    ///
    /// The next flush syncs its name. If a power failure comes first and takes the file, it takes only records that were not flushed, and
    /// the log ends with the old segment.
    pub(crate) fn roll(&mut self, base_offset: Offset) -> Result<(), LogError> {
        let new = Segment::create_unsynced(&self.directory, base_offset)?;
        self.all.last_mut().map_or(Ok(()), Segment::deactivate)?;
        self.all.push(new);
        Ok(())
    }

    /// Continues in the old segment if there is space again. An empty file in the middle would make recovery remove everything after it.
    pub(crate) fn undo_roll(&mut self, base_offset: Offset) -> Result<(), LogError> {
        Segment::remove_files(&self.directory, base_offset)?;
        self.all.last_mut().map_or(Ok(()), Segment::activate)
    }

    /// Removes the batch that holds an offset, and all after it.
    pub(crate) fn truncate_to(&mut self, offset: Offset) -> Result<(), LogError> {
        let count = self.all.len();
        if count > 1 && self.all.last().is_some_and(|last| last.base_offset() >= offset) {
            self.list().forget()?;
        }
        // The last one first: what a crash leaves is a log without a hole.
        while self.all.len() > 1 && self.all.last().is_some_and(|last| last.base_offset() >= offset) {
            if let Some(last) = self.all.pop() {
                last.remove()?;
            }
        }
        if self.all.len() < count {
            fs::sync_directory(&self.directory)?;
        }
        if let Some(active) = self.all.last_mut() {
            active.activate()?;
            // A follower gets the batch again.
            if let Some((header, position)) = active.find(offset)? {
                active.truncate(position, Offset(header.base_offset))?;
                self.end_offset = Offset(header.base_offset);
            } else {
                // Compaction took what was there. Segments end where the next one begins, or recovery sees a hole.
                self.end_offset = active.end_offset()?;
            }
        }
        self.log_start_offset = self.log_start_offset.min(self.end_offset);
        Ok(())
    }

    /// Removes all segments, the last one first. [`Self::start_at`] has to follow.
    pub(crate) fn remove_all(&mut self) -> Result<(), LogError> {
        self.list().forget()?;
        while let Some(segment) = self.all.pop() {
            segment.remove()?;
        }
        Ok(())
    }

    /// Creates the only segment.
    pub(crate) fn start_at(&mut self, offset: Offset) -> Result<(), LogError> {
        self.all.push(Segment::create(&self.directory, offset)?);
        (self.log_start_offset, self.end_offset) = (offset, offset);
        Ok(())
    }

    /// Takes out the first segments, whose files have other names by now. The log start moves behind them.
    pub(crate) fn drop_first(&mut self, count: usize) {
        self.log_start_offset = self.log_start_offset.max(self.all[count].base_offset());
        self.all.drain(..count);
    }

    /// Puts a compacted segment into the place of those that it was made of.
    pub(crate) fn replace(&mut self, old: Range<usize>, new: Segment) {
        self.all.splice(old, [new]);
    }

    /// The directory has a new name.
    pub(crate) fn move_to(&mut self, directory: &Path) {
        self.directory = Arc::from(directory);
        for segment in &mut self.all {
            segment.move_to(&self.directory);
        }
    }

    /// Closes the active segment's file and frees its index entries.
    pub(crate) fn rest(&mut self) -> Result<(), LogError> {
        self.all.shrink_to_fit();
        match self.all.last_mut().map_or(Ok(()), Segment::rest) {
            // On a full disk the entries stay in memory until there is room.
            Err(error) if error.is_passing() => Ok(()),
            rested => rested,
        }
    }
}
