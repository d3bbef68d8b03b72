//! What tiered storage needs from a log. The log itself knows only its local records: for it, the local start is the start.

use bytes::Bytes;
use ottla_files::Durability;

use crate::error::LogError;
use crate::log::Log;
use crate::segment::Segment;
use crate::{fs, snapshot};

/// The files that tiered storage keeps in a log's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TierFile {
    /// Lists the records in the store.
    Index,
    /// A second copy of the log start. The store can rebuild the rest of a lost index, but not that.
    Start,
}

impl TierFile {
    fn name(self) -> &'static str {
        match self {
            Self::Index => "tier-index",
            Self::Start => "tier-start",
        }
    }
}

/// A segment, as retention and uploads see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentSummary {
    /// Its first offset.
    pub base_offset: i64,
    /// The first offset of the next segment, or the end of the log.
    pub end_offset: i64,
    /// The size of its data file.
    pub size_bytes: u64,
    /// The time from which its age counts, in milliseconds since 1970.
    pub newest_ms: i64,
}

/// What records that are only in tiered storage have left behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Past {
    /// The state of the producers, as the content of a snapshot file.
    pub producers: Bytes,
    /// Their leader epochs, each with its first offset.
    pub epochs: Vec<(i32, i64)>,
}

impl Log {
    /// All segments, in order. The last one is active.
    pub fn summaries(&self, now_ms: i64) -> impl Iterator<Item = SegmentSummary> {
        let ends = self.segments.iter().skip(1).map(Segment::base_offset).chain([self.end_offset]);
        self.segments.iter().zip(ends).map(move |(segment, end_offset)| SegmentSummary {
            base_offset: segment.base_offset(),
            end_offset,
            size_bytes: segment.size(),
            newest_ms: if segment.size() == 0 { now_ms } else { segment.newest_ms(now_ms) },
        })
    }

    /// What a log has to know about the records before an offset if it does not have them.
    pub fn past_at(&mut self, offset: i64) -> Result<Past, LogError> {
        let producers = snapshot::encode(&self.producers_at(offset)?);
        let producers = producers.map_err(|reason| LogError::corrupt(&self.directory, 0, reason))?;
        Ok(Past { producers: producers.into(), epochs: self.epochs.before(offset) })
    }

    /// Deletes all records and starts again at an offset, with what [`Self::past_at`] gave for that offset.
    pub fn start_after(&mut self, past: &Past, offset: i64) -> Result<(), LogError> {
        self.truncate_fully_and_start_at(offset)?;
        self.epochs.replace(&past.epochs)?;
        // Nothing here could build it again.
        fs::replace(&snapshot::path(&self.directory, offset), &past.producers, Durability::Synced)?;
        self.rebuild_producers(offset)
    }

    /// Takes over the leader epochs of the log that this one is a copy of.
    pub fn copy_epochs(&mut self, original: &Self) -> Result<(), LogError> {
        self.epochs.replace(&original.epochs.before(self.end_offset))
    }

    /// The content of a file; `None` if there is no such file.
    pub fn read_tier_file(&self, file: TierFile) -> Result<Option<Vec<u8>>, LogError> {
        let path = self.directory.join(file.name());
        match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(LogError::io("cannot read", &path)),
        }
    }

    /// Replaces a file. It is on disk when this returns.
    pub fn write_tier_file(&self, file: TierFile, content: &[u8]) -> Result<(), LogError> {
        fs::replace(&self.directory.join(file.name()), content, Durability::Synced)
    }

    /// Removes both files. After a crash they may be there again.
    pub fn remove_tier_files(&self) -> Result<(), LogError> {
        [TierFile::Index, TierFile::Start]
            .iter()
            .try_for_each(|file| fs::remove(&self.directory.join(file.name())))
    }
}
