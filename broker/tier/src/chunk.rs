//! An object's records are cut into chunks of whole batches. A reader downloads and checks one chunk at a time.

use bytes::Bytes;
use ottla_wire::records::{BatchHeader, BatchSlices, Batches, checksum, verify_crc};

use crate::footer::FormatError;

/// A chunk has at most so many bytes, unless it is a single batch.
pub const CHUNK_BYTES: usize = 4 << 20;
/// A search goes over so many bytes of batches at most.
const MARK_INTERVAL_BYTES: usize = 4096;

/// Some batches of an object.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Chunk {
    /// The offset after its last record.
    #[prost(int64, tag = "1")]
    pub end_offset: i64,
    /// Its first byte in the object.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// Its size in bytes.
    #[prost(uint32, tag = "3")]
    pub length: u32,
    /// CRC-32C of all its bytes. The checksum of a batch leaves out the offset.
    #[prost(fixed32, tag = "4")]
    pub crc: u32,
    /// The largest timestamp of its records; -1 if they have none.
    #[prost(int64, tag = "5")]
    pub max_timestamp: i64,
}

/// What [`Chunk::cut`] has found.
#[derive(Debug, PartialEq, Eq)]
pub enum Cut {
    /// The complete batches at the beginning.
    Chunk(Chunk),
    /// The first batch is longer: it has so many bytes.
    Needs(usize),
}

impl Chunk {
    /// Checks the complete batches at the beginning of some bytes of a log. `previous` is the chunk before them.
    pub fn cut(bytes: &[u8], previous: Option<&Self>) -> Result<Cut, FormatError> {
        let damaged = |error: ottla_wire::records::BatchError| FormatError::Damaged(error.to_string());
        let mut end_offset = previous.map_or(0, |previous| previous.end_offset);
        let (mut length, mut max_timestamp) = (0, -1);
        for batch in BatchSlices::new(bytes) {
            let (header, batch) = batch.map_err(damaged)?;
            verify_crc(batch).map_err(damaged)?;
            if header.base_offset < end_offset || header.last_offset_delta < 0 {
                return Err(FormatError::Damaged("the offsets of a batch are out of order".to_owned()));
            }
            end_offset = header.next_offset();
            length += batch.len();
            if header.record_count > 0 {
                max_timestamp = max_timestamp.max(header.max_timestamp);
            }
        }
        if length == 0 {
            return Ok(Cut::Needs(BatchHeader::parse(bytes).map_err(damaged)?.total_length()));
        }
        Ok(Cut::Chunk(Self {
            end_offset,
            position: previous.map_or(0, Self::end_position),
            length: u32::try_from(length).map_err(|_| FormatError::TooLarge)?,
            crc: checksum(&bytes[..length]),
            max_timestamp,
        }))
    }

    /// The byte after it.
    pub fn end_position(&self) -> u64 {
        self.position.saturating_add(self.length.into())
    }

    /// Checks that these are the bytes that were uploaded (T9), and finds their batches.
    pub fn check(&self, bytes: &[u8]) -> Result<BatchMarks, FormatError> {
        if bytes.len() != self.length as usize || checksum(bytes) != self.crc {
            return Err(FormatError::Damaged(format!(
                "wrong checksum of the records at byte {}",
                self.position
            )));
        }
        let mut marks: Vec<Mark> = Vec::new();
        let mut position = 0;
        for (header, batch) in BatchSlices::new(bytes).map_while(Result::ok) {
            if marks.last().is_none_or(|last| position - last.position >= MARK_INTERVAL_BYTES) {
                marks.push(Mark { base_offset: header.base_offset, position });
            }
            position += batch.len();
        }
        Ok(BatchMarks { marks: marks.into(), length: position })
    }

    /// The first record of a chunk that has at least this timestamp and one of these offsets: timestamp, offset and leader epoch.
    pub fn find_time(
        bytes: Bytes,
        timestamp: i64,
        offsets: std::ops::Range<i64>,
    ) -> Result<Option<(i64, i64, i32)>, FormatError> {
        let damaged = |error: ottla_wire::records::RecordError| FormatError::Damaged(error.to_string());
        for batch in Batches::new(bytes).map_while(Result::ok) {
            if batch.header.base_offset >= offsets.end {
                break;
            }
            if batch.header.max_timestamp < timestamp || batch.header.last_offset() < offsets.start {
                continue;
            }
            for record in batch.heads(0).map_err(damaged)? {
                let record = record.map_err(damaged)?;
                if record.timestamp >= timestamp && offsets.contains(&record.offset) {
                    return Ok(Some((record.timestamp, record.offset, batch.header.partition_leader_epoch)));
                }
            }
        }
        Ok(None)
    }
}

#[derive(Debug, Clone, Copy)]
struct Mark {
    base_offset: i64,
    position: usize,
}

/// Where some of the batches of a chunk begin.
#[derive(Debug)]
pub struct BatchMarks {
    marks: Box<[Mark]>,
    length: usize,
}

/// What a reader asks for.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    /// The first offset.
    pub offset: i64,
    /// Only batches that begin before this offset.
    pub until: i64,
    /// At most so many bytes.
    pub bytes_max: usize,
    /// The first batch may be larger.
    pub at_least_one_batch: bool,
}

/// Complete batches of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slice {
    /// The first byte, counted from the beginning of the chunk.
    pub position: usize,
    /// Bytes; 0 if the first batch does not fit.
    pub length: usize,
    /// All its records are before this offset.
    pub next_offset_max: i64,
}

impl BatchMarks {
    /// Finds the batches for a reader. `header_at` reads the header at a position. `None`: the chunk has no batch with these offsets.
    pub fn slice<E>(
        &self,
        wanted: Wanted,
        header_at: impl Fn(usize) -> Result<BatchHeader, E>,
    ) -> Result<Option<Slice>, E> {
        let find = |mut position: usize, is_found: &dyn Fn(&BatchHeader, usize) -> bool| {
            while position < self.length {
                let header = header_at(position)?;
                if is_found(&header, position) {
                    return Ok(Some((header, position)));
                }
                position += header.total_length();
            }
            Ok(None)
        };
        let near = self.last_mark(|mark| mark.base_offset <= wanted.offset);
        let first = find(near, &|header, _| header.last_offset() >= wanted.offset)?;
        let Some((first, position)) = first.filter(|(header, _)| header.base_offset < wanted.until) else {
            return Ok(None);
        };
        let first_bytes = if wanted.at_least_one_batch { first.total_length() } else { 0 };
        let limit = position.saturating_add(wanted.bytes_max.max(first_bytes));
        let near = self.last_mark(|mark| mark.position <= limit && mark.base_offset < wanted.until);
        let is_left_out = |header: &BatchHeader, at| {
            header.base_offset >= wanted.until || at + header.total_length() > limit
        };
        let (end, next_offset_max) = find(near.max(position), &is_left_out)?
            .map_or((self.length, wanted.until), |(header, at)| (at, header.base_offset));
        Ok(Some(Slice { position, length: end - position, next_offset_max }))
    }

    fn last_mark(&self, is_before: impl Fn(&Mark) -> bool) -> usize {
        self.marks[..self.marks.partition_point(is_before)].last().map_or(0, |mark| mark.position)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{batch, chunk_of};

    #[test]
    fn a_chunk_has_only_complete_and_sound_batches() {
        let (one, two) = (batch(5, &[100, 300], 10), batch(7, &[200], 10));
        let bytes = [&one[..], &two[..]].concat();
        let first = chunk_of(&bytes[..bytes.len() - 1]);
        assert_eq!((first.end_offset, first.length as usize, first.max_timestamp), (7, one.len(), 300));
        let Ok(Cut::Chunk(second)) = Chunk::cut(&two, Some(&first)) else { panic!() };
        assert_eq!((second.position, second.end_offset), (one.len() as u64, 8));
        assert_eq!(Chunk::cut(&one[..one.len() - 1], None), Ok(Cut::Needs(one.len())));
        assert!(Chunk::cut(&one, Some(&second)).is_err(), "offsets go back");
        let mut damaged = one;
        *damaged.last_mut().unwrap() ^= 1;
        assert!(Chunk::cut(&damaged, None).is_err());
    }

    #[test]
    fn every_changed_byte_of_a_download_is_noticed() {
        let bytes = batch(5, &[100], 10);
        let chunk = chunk_of(&bytes);
        assert!(chunk.check(&bytes).is_ok() && chunk.check(&bytes[1..]).is_err());
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 4;
            assert!(chunk.check(&changed).is_err(), "{at}");
        }
    }

    #[test]
    fn a_search_by_time_stays_within_its_offsets() {
        let bytes = Bytes::from([batch(0, &[10, 50, 20], 1), batch(3, &[30, 60], 1)].concat());
        let find = |timestamp, offsets| Chunk::find_time(bytes.clone(), timestamp, offsets).unwrap();
        assert_eq!(find(25, 0..5).map(|found| (found.0, found.1)), Some((50, 1)));
        assert_eq!(find(25, 2..5).map(|found| (found.0, found.1)), Some((30, 3)));
        assert_eq!((find(55, 0..3), find(61, 0..5)), (None, None));
    }

    proptest! {
        #[test]
        fn a_slice_is_what_a_walk_over_all_batches_gives(
            shapes in prop::collection::vec((0..3_i64, 1..4_usize, 0..3000_usize), 1..30),
            (offset, ahead, bytes_max, at_least_one_batch) in (0..120_i64, 1..120_i64, 0..20_000_usize, any::<bool>()),
        ) {
            let (mut bytes, mut all, mut next) = (Vec::new(), Vec::new(), 0);
            for (gap, records, size) in shapes {
                let one = batch(next + gap, &vec![1; records], size);
                let header = BatchHeader::parse(&one).unwrap();
                next = header.next_offset();
                all.push((header, bytes.len()));
                bytes.extend(one);
            }
            let wanted = Wanted { offset, until: offset + ahead, bytes_max, at_least_one_batch };
            let marks = chunk_of(&bytes).check(&bytes).unwrap();
            let slice = marks.slice(wanted, |at| BatchHeader::parse(&bytes[at..])).unwrap();
            all.retain(|(header, _)| header.last_offset() >= offset && header.base_offset < wanted.until);
            let expected = all.first().map(|(_, position)| {
                let ends = all.iter().map(|(header, at)| at + header.total_length() - position).enumerate();
                let fitting = ends.take_while(|(n, end)| *end <= bytes_max || (*n == 0 && at_least_one_batch));
                (*position, fitting.last().map_or(0, |(_, end)| end))
            });
            prop_assert_eq!(slice.map(|slice| (slice.position, slice.length)), expected);
        }
    }
}
