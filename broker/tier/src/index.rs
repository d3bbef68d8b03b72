//! The tier index: a replica's own list of the records that the store has.
//!
//! Each replica deletes local records only if its own index lists them (T3). So any replica can lead at once, without asking the store.

use std::ops::Range;

use ottla_wire::records::checksum;
use prost::Message;

use crate::footer::{FormatError, damaged};
use crate::name::ObjectName;
use crate::shared::SharedPlace;

const MAGIC: &[u8; 8] = b"OTTLTIDX";
const VERSION: u16 = 1;

/// A range of offsets, and the object that has their records. The range can be smaller than the object: two leaders cut their
/// segments at different offsets, and a replica lists nothing beyond the end of its own log.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Part {
    /// The object.
    #[prost(message, required, tag = "1")]
    pub object: ObjectName,
    /// The first offset that is read from it.
    #[prost(int64, tag = "2")]
    pub first_offset: i64,
    /// The offset after the last one that is read from it.
    #[prost(int64, tag = "3")]
    pub end_offset: i64,
    /// Bytes of all records of the object.
    #[prost(uint64, tag = "4")]
    pub record_bytes: u64,
    /// Bytes of its footer and trailer.
    #[prost(uint64, tag = "5")]
    pub tail_bytes: u64,
    /// The largest timestamp in the object; -1 if there is none.
    #[prost(int64, tag = "6")]
    pub max_timestamp: i64,
    /// The time from which retention counts, in milliseconds since 1970.
    #[prost(int64, tag = "7")]
    pub newest_ms: i64,
    /// The leader epoch of the object's first record; -1 if it is not known.
    #[prost(int32, tag = "8")]
    pub first_leader_epoch: i32,
    /// If it is a slice of a shared object. Only a cluster that has recovered the partition, or only reads it, lists these.
    #[prost(message, optional, tag = "9")]
    pub shared: Option<SharedPlace>,
}

impl Part {
    /// Its share of the object's bytes, estimated from its share of the offsets.
    pub fn bytes(&self) -> u64 {
        let own = u128::from(self.end_offset.abs_diff(self.first_offset));
        let all = u128::from(self.object.end_offset.abs_diff(self.object.first_offset)).max(1);
        u64::try_from(u128::from(self.record_bytes) * own / all).unwrap_or(u64::MAX)
    }

    fn within(self, offsets: Range<i64>) -> Option<Self> {
        let (first_offset, end_offset) =
            (self.first_offset.max(offsets.start), self.end_offset.min(offsets.end));
        (first_offset < end_offset).then_some(Self { first_offset, end_offset, ..self })
    }
}

/// See the module. It has gaps only after a replica has lost its file.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TierIndex {
    #[prost(uint32, tag = "1")]
    generation: u32,
    #[prost(int64, tag = "2")]
    log_start_offset: i64,
    /// Sorted, without overlaps, and none ends at or before the log start.
    #[prost(message, repeated, tag = "3")]
    parts: Vec<Part>,
}

impl TierIndex {
    /// An index without parts.
    pub fn new(generation: u32, log_start_offset: i64) -> Self {
        Self { generation, log_start_offset, parts: Vec::new() }
    }

    /// See [`crate::Folder::generation`].
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// The first offset of the whole log, in the store or on disk.
    pub fn log_start_offset(&self) -> i64 {
        self.log_start_offset
    }

    /// The offset after the last part; `None` if there is no part.
    pub fn end_offset(&self) -> Option<i64> {
        self.parts.last().map(|part| part.end_offset)
    }

    /// All parts, in order.
    pub fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// The parts that end after an offset.
    pub fn parts_from(&self, offset: i64) -> &[Part] {
        &self.parts[self.parts.partition_point(|part| part.end_offset <= offset)..]
    }

    /// The part with an offset.
    pub fn part_with(&self, offset: i64) -> Option<&Part> {
        self.parts_from(offset).first().filter(|part| part.first_offset <= offset)
    }

    /// The first offset from `offset` on that is in the log and not in a part.
    pub fn covered_from(&self, offset: i64) -> i64 {
        let mut covered = offset.max(self.log_start_offset);
        for part in self.parts_from(covered) {
            if part.first_offset > covered {
                break;
            }
            covered = part.end_offset;
        }
        covered
    }

    /// Whether some records of the log are neither listed nor on disk (T4).
    pub fn has_gap(&self, local_start_offset: i64) -> bool {
        self.covered_from(self.log_start_offset) < local_start_offset
    }

    /// Lists a part, as far as it is before `until`. It replaces what was listed for its offsets.
    pub fn put(&mut self, part: Part, until: i64) {
        let part = part.within(part.object.first_offset..part.object.end_offset.min(until));
        let Some(part) = part.filter(|part| part.end_offset > self.log_start_offset) else { return };
        let from = self.parts.partition_point(|other| other.end_offset <= part.first_offset);
        let to = self.parts.partition_point(|other| other.first_offset < part.end_offset);
        let replaced = &self.parts[from..to];
        let before = replaced.first().and_then(|first| first.within(i64::MIN..part.first_offset));
        let before = before.filter(|before| before.end_offset > self.log_start_offset);
        let after = replaced.last().and_then(|last| last.within(part.end_offset..i64::MAX));
        self.parts.splice(from..to, [before, Some(part), after].into_iter().flatten());
    }

    /// Fills the gaps before `until` with objects that were found in the store (T11). Where two have the same offset, that of the later
    /// leader counts: after an unclean election, they hold different records. The partition's own objects replace slices.
    pub fn fill(&mut self, mut found: Vec<Part>, until: i64) {
        found.sort_by_key(|part| (part.object.leader_epoch, part.first_offset));
        let known = std::mem::take(&mut self.parts);
        for is_slice in [true, false] {
            for (parts, until) in [(&found, until), (&known, i64::MAX)] {
                for part in parts.iter().filter(|part| part.shared.is_some() == is_slice) {
                    self.put(*part, until);
                }
            }
        }
    }

    /// A copy without some parts.
    #[must_use]
    pub fn with_only(&self, is_kept: impl Fn(&Part) -> bool) -> Self {
        Self { parts: self.parts.iter().copied().filter(is_kept).collect(), ..*self }
    }

    /// Whether the partition's own objects are listed for all offsets of a range that are in the log.
    pub fn lists_own_objects_for(&self, offsets: Range<i64>) -> bool {
        let mut parts =
            self.parts_from(offsets.start).iter().take_while(|part| part.first_offset < offsets.end);
        self.covered_from(offsets.start) >= offsets.end && parts.all(|part| part.shared.is_none())
    }

    /// Moves the log start forward.
    pub fn start_at(&mut self, offset: i64) {
        self.log_start_offset = self.log_start_offset.max(offset);
        self.parts.drain(..self.parts.partition_point(|part| part.end_offset <= offset));
    }

    /// Forgets everything from an offset on, because the log ends there now. Other records may get these offsets.
    pub fn truncate_to(&mut self, offset: i64) {
        self.log_start_offset = self.log_start_offset.min(offset);
        self.parts.truncate(self.parts.partition_point(|part| part.first_offset < offset));
        if let Some(last) = self.parts.last_mut() {
            last.end_offset = last.end_offset.min(offset);
        }
        self.start_at(self.log_start_offset);
    }

    /// The content of the file: `OTTLTIDX`, a version of 2 bytes, a protocol buffer, and the CRC-32C of all that. Little-endian.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = [&MAGIC[..], &VERSION.to_le_bytes(), &self.encode_to_vec()].concat();
        bytes.extend(checksum(&bytes).to_le_bytes());
        bytes
    }

    /// Reads the content of a file.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, FormatError> {
        let checked =
            bytes.split_last_chunk().filter(|(rest, crc)| checksum(rest) == u32::from_le_bytes(**crc));
        let content = checked.and_then(|(rest, _)| rest.strip_prefix(MAGIC)?.split_first_chunk());
        let (version, message) = content.ok_or_else(|| damaged("wrong checksum"))?;
        match u16::from_le_bytes(*version) {
            VERSION => Self::decode(message).map_err(|error| FormatError::Damaged(error.to_string())),
            other => Err(FormatError::Newer(other, 0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::part;

    fn ranges(index: &TierIndex) -> Vec<(i64, i64, i32)> {
        index
            .parts
            .iter()
            .map(|part| (part.first_offset, part.end_offset, part.object.leader_epoch))
            .collect()
    }

    #[test]
    fn a_replica_lists_nothing_beyond_its_own_log() {
        let mut index = TierIndex::new(0, 0);
        index.put(part(0, 100, 1), 60);
        assert_eq!((ranges(&index), index.parts[0].bytes()), (vec![(0, 60, 1)], 6000));
        index.put(part(0, 100, 1), 200);
        assert_eq!(ranges(&index), [(0, 100, 1)]);
        index.truncate_to(30);
        assert_eq!((index.covered_from(0), index.part_with(30)), (30, None));
    }

    #[test]
    fn gaps_are_filled_with_the_history_of_the_latest_leader() {
        let mut index = TierIndex::new(0, 0);
        index.put(part(80, 90, 2), i64::MAX);
        assert!(index.has_gap(90));
        index.fill(vec![part(50, 85, 3), part(40, 120, 1), part(0, 40, 1)], 90);
        assert_eq!(ranges(&index), [(0, 40, 1), (40, 50, 1), (50, 80, 3), (80, 90, 2)]);
        assert!(!index.has_gap(90));
    }

    #[test]
    fn the_file_has_fixed_bytes_and_every_change_is_noticed() {
        let mut index = TierIndex::new(1, 2);
        index.put(part(1, 3, 4), 9);
        let bytes = index.to_bytes();
        let expected: &[u8] = b"OTTLTIDX\x01\0\x08\x01\x10\x02\x1a\x20\
            \x0a\x0f\x08\x01\x10\x03\x18\x04\x21\x01\0\0\0\0\0\0\0\
            \x10\x01\x18\x03\x20\xc8\x01\x28\x32\x30\x03\x38\x03\x40\x04";
        assert_eq!(&bytes[..bytes.len() - 4], expected);
        assert_eq!(TierIndex::from_bytes(&bytes), Ok(index));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(TierIndex::from_bytes(&changed).is_err() && TierIndex::from_bytes(&bytes[..at]).is_err());
        }
    }

    proptest! {
        #[test]
        fn the_index_agrees_with_a_list_of_single_offsets(
            steps in prop::collection::vec((0..6_u8, 0..40_i64, 1..12_i64, 0..60_i64), 0..30),
        ) {
            let (mut index, mut start, mut owners) = (TierIndex::new(0, 0), 0, [None; 64]);
            for (epoch, (kind, offset, length, until)) in (0..).zip(steps) {
                let changed = match kind {
                    0 => {
                        index.start_at(offset);
                        start = start.max(offset);
                        (0..start, None)
                    }
                    1 => {
                        index.truncate_to(offset);
                        start = start.min(offset);
                        (offset..64, None)
                    }
                    _ => {
                        index.put(part(offset, offset + length, epoch), until);
                        (offset..until.min(offset + length), Some(epoch))
                    }
                };
                for offset in changed.0 {
                    owners[usize::try_from(offset).unwrap()] = changed.1;
                }
                prop_assert_eq!(index.log_start_offset(), start);
                for (offset, owner) in (0..).zip(owners).filter(|(offset, _)| *offset >= start) {
                    prop_assert_eq!(index.part_with(offset).map(|part| part.object.leader_epoch), owner);
                    prop_assert_eq!(index.covered_from(offset) > offset, owner.is_some());
                }
                prop_assert!(index.parts.windows(2).all(|pair| pair[0].end_offset <= pair[1].first_offset));
                prop_assert!(index.parts.iter().all(|part| part.end_offset > start.max(part.first_offset)));
            }
        }
    }
}
