//! Finds records by offset, for readers that send the bytes themselves.

use std::collections::HashSet;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_files::waits::ReadAside;
use ottla_ids::Offset;
use ottla_wire::records::{Batch, BatchHeader, BatchSlices, HEADER_BYTES};

use crate::error::LogError;
use crate::segment::Segment;
use crate::segments::Segments;
use crate::transaction_index::Aborted;

/// A list of this many aborted transactions is not worth shortening.
const FEW_ABORTED: usize = 16;

/// Whole batches as a range of a file.
#[derive(Debug, Clone)]
pub struct ReadSlice {
    /// The data file; it stays readable when the segment is deleted meanwhile.
    pub file: Arc<File>,
    /// First byte.
    pub position: u64,
    /// Bytes; 0: there is nothing.
    pub length: usize,
    /// The offset behind the last record of the slice, at most.
    pub next_offset_max: Offset,
}

impl ReadSlice {
    /// The bytes.
    pub fn to_bytes(&self) -> std::io::Result<Bytes> {
        let mut bytes = vec![0; self.length];
        self.file.read_exact_at(&mut bytes, self.position)?;
        Ok(bytes.into())
    }

    /// Shortens a list of aborted transactions (producer id, first offset), so that it is much smaller than the slice. Any number of
    /// transactions can begin before a slice and end after it, but a reader only needs those of the producers in it.
    pub fn drop_unrelated(&self, aborted: &mut Vec<(i64, Offset)>) -> std::io::Result<()> {
        // Only a list with more entries than there can be batches is a reason to read them.
        if aborted.len() > FEW_ABORTED + self.length / HEADER_BYTES {
            let bytes = self.to_bytes()?;
            let producers = BatchSlices::new(&bytes).map(|batch| batch.map(|(header, _)| header.producer_id));
            let producers: HashSet<i64> =
                producers.collect::<Result<_, _>>().map_err(std::io::Error::other)?;
            aborted.retain(|(producer_id, _)| producers.contains(producer_id));
            aborted.shrink_to_fit();
        }
        Ok(())
    }
}

impl Segments {
    /// See [`crate::Log::read`].
    pub(crate) fn read(
        &self,
        offset: Offset,
        bytes_max: usize,
        until: Offset,
        at_least_one: bool,
    ) -> Result<ReadSlice, LogError> {
        if offset < self.log_start_offset() || offset > self.end_offset() {
            return Err(LogError::OffsetOutOfRange {
                start: self.log_start_offset(),
                end: self.end_offset(),
            });
        }
        let until = until.min(self.end_offset());
        let mut at = self.index_of(offset);
        while let Some(segment) = self.all().get(at) {
            if offset >= until {
                return Ok(ReadSlice {
                    file: segment.file()?,
                    position: 0,
                    length: 0,
                    next_offset_max: offset,
                });
            }
            let found = segment.find(offset)?;
            let Some((header, position)) = found.filter(|(header, _)| Offset(header.base_offset) < until)
            else {
                // Compaction, or the end of a segment: continue with the next one.
                at += 1;
                continue;
            };
            let (end, next) =
                self.slice_end(at, segment, &header, position, bytes_max, until, at_least_one)?;
            return Ok(ReadSlice {
                file: segment.file()?,
                position,
                length: usize::try_from(end - position).unwrap_or(0),
                next_offset_max: next,
            });
        }
        let last =
            self.active().ok_or_else(|| LogError::corrupt(self.directory(), 0, "the log has no segments"))?;
        Ok(ReadSlice { file: last.file()?, position: 0, length: 0, next_offset_max: offset })
    }

    #[allow(clippy::too_many_arguments, reason = "one step of `read`, which has them all")]
    fn slice_end(
        &self,
        at: usize,
        segment: &Segment,
        first: &BatchHeader,
        position: u64,
        bytes_max: usize,
        until: Offset,
        at_least_one: bool,
    ) -> Result<(u64, Offset), LogError> {
        let segment_end = self.all().get(at + 1).map_or(self.end_offset(), Segment::base_offset);
        // Where the readable part of this segment ends.
        let (readable_end, readable_next) = if until >= segment_end {
            (segment.size(), segment_end)
        } else {
            segment
                .find(until)?
                .map_or((segment.size(), segment_end), |(header, at)| (at, Offset(header.base_offset)))
        };
        if readable_end - position <= bytes_max as u64 {
            return Ok((readable_end, readable_next));
        }
        let (cut, next) = segment.cut(position, bytes_max as u64, readable_next)?;
        if cut > position {
            return Ok((cut.min(readable_end), next.min(readable_next)));
        }
        if at_least_one {
            return Ok((position + first.total_length() as u64, Offset(first.next_offset())));
        }
        Ok((position, Offset(first.base_offset)))
    }

    /// Aborted transactions that have records in a range of offsets.
    pub fn aborted_transactions(&self, from: Offset, to: Offset) -> Result<Vec<Aborted>, LogError> {
        let mut found = Vec::new();
        for segment in &self.all()[self.index_of(from)..] {
            for aborted in segment.transactions.read_from(from)? {
                let aborted = aborted?;
                if aborted.last_offset >= from && aborted.first_offset < to {
                    found.push(aborted);
                }
                // Nothing that began before this one was open when its marker was written.
                if aborted.last_stable_offset >= to {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }
}

/// Checks that a segment holds a batch to its end.
pub(crate) fn check_whole(segment: &Segment, position: u64, header: &BatchHeader) -> Result<(), LogError> {
    if position + header.total_length() as u64 > segment.size() {
        let reason = "the batch extends beyond the end of the file".to_owned();
        return Err(LogError::corrupt(&segment.path(), position, reason));
    }
    Ok(())
}

/// Reads a batch whose header is known.
pub(crate) fn read_batch_of(
    header: &BatchHeader,
    file: &File,
    path: &Path,
    position: u64,
) -> Result<Batch, LogError> {
    let mut bytes = vec![0; header.total_length()];
    file.read_exact_at(&mut bytes, position).map_err(|error| LogError::io("cannot read", path)(error))?;
    Batch::parse(&Bytes::from(bytes)).map_err(|error| LogError::corrupt(path, position, error.to_string()))
}
