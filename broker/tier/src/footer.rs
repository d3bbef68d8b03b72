//! An object is a run of batches exactly as they were in the log, then a footer, then a trailer. The footer is a protocol buffer.
//! The trailer has 32 bytes, with all numbers in little-endian order:
//!
//! | bytes | contents |
//! |---|---|
//! | 8 | `OTTLTIER` |
//! | 2, 2 | version (1) and flags (0; 1 for the list of the parts of a note) |
//! | 4, 4 | length and CRC-32C of the footer |
//! | 8 | length of the whole object |
//! | 4 | CRC-32C of the 28 bytes before |

use bytes::{Buf, BufMut, Bytes};
use ottla_wire::records::checksum;
use prost::Message;

use crate::chunk::Chunk;
use crate::index::Part;
use crate::name::ObjectName;

/// The size of the trailer.
pub const TRAILER_BYTES: usize = 32;
const MAGIC: &[u8; 8] = b"OTTLTIER";
pub(crate) const VERSION: u16 = 1;
/// The largest message that [`seal`] accepts.
pub const FOOTER_BYTES_MAX: usize = 64 << 20;

/// Why an object or a tier index cannot be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The bytes are not those that were written.
    #[error("{0}")]
    Damaged(String),
    /// A newer version of Ottla wrote it.
    #[error("it has format version {0} with flags {1}, and this Ottla reads only version 1 without flags")]
    Newer(u16, u16),
    /// It does not fit into the format.
    #[error("it is too large")]
    TooLarge,
}

pub(crate) fn damaged(reason: &str) -> FormatError {
    FormatError::Damaged(reason.to_owned())
}

/// A transaction that was aborted.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AbortedTransaction {
    /// Its producer.
    #[prost(int64, tag = "1")]
    pub producer_id: i64,
    /// Its first record.
    #[prost(int64, tag = "2")]
    pub first_offset: i64,
    /// Its marker.
    #[prost(int64, tag = "3")]
    pub last_offset: i64,
}

/// What an object says about itself. With its name, that is all that a reader needs.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Footer {
    /// For people: the cluster that wrote it.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// For people: the name of the topic.
    #[prost(string, tag = "2")]
    pub topic: String,
    /// The random part of the object's name. It shows if somebody has put another object in its place.
    #[prost(fixed64, tag = "3")]
    pub random: u64,
    /// The time from which retention counts, in milliseconds since 1970.
    #[prost(int64, tag = "4")]
    pub newest_ms: i64,
    /// The leader epoch of the first record; -1 if it is not known.
    #[prost(int32, tag = "5")]
    pub first_leader_epoch: i32,
    /// All records, in order.
    #[prost(message, repeated, tag = "6")]
    pub chunks: Vec<Chunk>,
    /// All aborted transactions that have records in the object, wherever their markers are (T10).
    #[prost(message, repeated, tag = "7")]
    pub aborted: Vec<AbortedTransaction>,
}

/// Reads the trailer at the end of some bytes: how many bytes footer and trailer have together.
pub fn tail_bytes(end_of_object: &[u8]) -> Result<usize, FormatError> {
    Ok(Trailer::read(end_of_object, 0)?.footer_bytes + TRAILER_BYTES)
}

struct Trailer {
    footer_bytes: usize,
    footer_crc: u32,
    object_bytes: u64,
}

impl Trailer {
    fn read(end_of_object: &[u8], expected_flags: u16) -> Result<Self, FormatError> {
        let trailer =
            end_of_object.last_chunk::<TRAILER_BYTES>().filter(|trailer| trailer.starts_with(MAGIC));
        let trailer = trailer.ok_or_else(|| damaged("the object does not end with a trailer"))?;
        let (fields, mut crc) = trailer.split_at(TRAILER_BYTES - 4);
        if checksum(fields) != crc.get_u32_le() {
            return Err(damaged("wrong checksum of the trailer"));
        }
        let mut fields = &fields[MAGIC.len()..];
        let (version, flags) = (fields.get_u16_le(), fields.get_u16_le());
        if (version, flags) != (VERSION, expected_flags) {
            return Err(FormatError::Newer(version, flags));
        }
        let footer_bytes = fields.get_u32_le() as usize;
        if footer_bytes > FOOTER_BYTES_MAX {
            return Err(FormatError::TooLarge);
        }
        Ok(Self { footer_bytes, footer_crc: fields.get_u32_le(), object_bytes: fields.get_u64_le() })
    }
}

/// The end of any object: a message, and the trailer. `leading_bytes` come before them.
pub fn seal(message: &impl Message, leading_bytes: u64) -> Result<Bytes, FormatError> {
    if message.encoded_len() > FOOTER_BYTES_MAX {
        return Err(FormatError::TooLarge);
    }
    seal_encoded(message.encode_to_vec(), leading_bytes)
}

/// Like [`seal`], for a message that is encoded already.
pub fn seal_encoded(tail: Vec<u8>, leading_bytes: u64) -> Result<Bytes, FormatError> {
    seal_with_flags(tail, leading_bytes, 0)
}

pub(crate) fn seal_with_flags(
    mut tail: Vec<u8>,
    leading_bytes: u64,
    flags: u16,
) -> Result<Bytes, FormatError> {
    // Otherwise the trailer would double the capacity.
    tail.reserve_exact(TRAILER_BYTES);
    let (footer_bytes, footer_crc) = (tail.len(), checksum(&tail));
    let length = u32::try_from(footer_bytes).ok().filter(|_| footer_bytes <= FOOTER_BYTES_MAX);
    tail.put_slice(MAGIC);
    tail.put_u16_le(VERSION);
    tail.put_u16_le(flags);
    tail.put_u32_le(length.ok_or(FormatError::TooLarge)?);
    tail.put_u32_le(footer_crc);
    tail.put_u64_le(leading_bytes + (footer_bytes + TRAILER_BYTES) as u64);
    tail.put_u32_le(checksum(&tail[footer_bytes..]));
    Ok(tail.into())
}

/// Reads what [`seal`] has made: the message, and the number of bytes before it.
pub fn unseal<T: Message + Default>(tail: &[u8]) -> Result<(T, u64), FormatError> {
    let mut message = T::default();
    unseal_into(&mut message, tail, 0).map(|leading_bytes| (message, leading_bytes))
}

/// Like [`unseal`], but adds to what the message has already.
pub(crate) fn unseal_into(message: &mut impl Message, tail: &[u8], flags: u16) -> Result<u64, FormatError> {
    let trailer = Trailer::read(tail, flags)?;
    let bytes = &tail[..tail.len() - TRAILER_BYTES];
    let leading_bytes = trailer.object_bytes.checked_sub(tail.len() as u64);
    let is_sound = bytes.len() == trailer.footer_bytes && checksum(bytes) == trailer.footer_crc;
    let leading_bytes =
        leading_bytes.filter(|_| is_sound).ok_or_else(|| damaged("wrong checksum of the footer"))?;
    message.merge(bytes).map_err(|error| FormatError::Damaged(error.to_string()))?;
    Ok(leading_bytes)
}

impl Footer {
    /// The footer and the trailer: what follows the records.
    pub fn to_tail(&self) -> Result<Bytes, FormatError> {
        seal(self, self.record_bytes())
    }

    /// Reads the bytes of [`Self::to_tail`], and checks that they belong to this object.
    pub fn from_tail(tail: &[u8], name: &ObjectName) -> Result<Self, FormatError> {
        let (footer, record_bytes) = unseal::<Self>(tail)?;
        let end_offset = footer.chunks.last().map(|chunk| chunk.end_offset);
        if footer.record_bytes() != record_bytes
            || footer.random != name.random
            || end_offset != Some(name.end_offset)
        {
            return Err(damaged("the footer belongs to another object"));
        }
        Ok(footer)
    }

    /// Bytes of all chunks.
    pub fn record_bytes(&self) -> u64 {
        self.chunks.last().map_or(0, Chunk::end_position)
    }

    /// The entry of a tier index for the whole object.
    pub fn part(&self, object: ObjectName, tail_bytes: usize) -> Part {
        Part {
            object,
            first_offset: object.first_offset,
            end_offset: object.end_offset,
            record_bytes: self.record_bytes(),
            tail_bytes: tail_bytes as u64,
            max_timestamp: self.chunks.iter().map(|chunk| chunk.max_timestamp).max().unwrap_or(-1),
            newest_ms: self.newest_ms,
            first_leader_epoch: self.first_leader_epoch,
            shared: None,
        }
    }

    /// The chunks that have records from an offset on.
    pub fn chunks_from(&self, offset: i64) -> &[Chunk] {
        &self.chunks[self.chunks.partition_point(|chunk| chunk.end_offset <= offset)..]
    }

    /// The aborted transactions with records in a range of offsets: producer id and first offset.
    pub fn aborted_in(&self, offsets: std::ops::Range<i64>) -> Vec<(i64, i64)> {
        // They are in the order of their markers.
        let later = &self.aborted[self.aborted.partition_point(|one| one.last_offset < offsets.start)..];
        let begun = later.iter().filter(|one| one.first_offset < offsets.end);
        begun.map(|one| (one.producer_id, one.first_offset)).collect()
    }

    /// Estimates the memory that it takes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.cluster_id.len()
            + self.topic.len()
            + size_of_val(&*self.chunks)
            + size_of_val(&*self.aborted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: ObjectName = ObjectName { first_offset: 0, end_offset: 9, leader_epoch: 2, random: 5 };

    fn footer() -> Footer {
        let aborted = |producer_id, first_offset, last_offset| AbortedTransaction {
            producer_id,
            first_offset,
            last_offset,
        };
        Footer {
            cluster_id: "c".to_owned(),
            topic: "t".to_owned(),
            random: 5,
            newest_ms: 70,
            first_leader_epoch: 1,
            chunks: vec![Chunk { end_offset: 9, position: 0, length: 100, crc: 3, max_timestamp: 70 }],
            aborted: vec![aborted(1, 2, 4), aborted(2, 1, 20)],
        }
    }

    /// Objects stay in stores for years.
    #[test]
    fn the_tail_has_fixed_bytes() {
        let tail = footer().to_tail().unwrap();
        let expected: &[u8] = b"\x0a\x01c\x12\x01t\x19\x05\0\0\0\0\0\0\0\x20\x46\x28\x01\
            \x32\x0b\x08\x09\x18\x64\x25\x03\0\0\0\x28\x46\
            \x3a\x06\x08\x01\x10\x02\x18\x04\x3a\x06\x08\x02\x10\x01\x18\x14\
            OTTLTIER\x01\0\0\0\x30\0\0\0";
        assert_eq!(&tail[..expected.len()], expected);
        assert_eq!((tail.len(), tail_bytes(&tail)), (80, Ok(80)));
        assert_eq!(tail[68..76], 180_u64.to_le_bytes());
        assert_eq!(Footer::from_tail(&tail, &NAME), Ok(footer()));
    }

    #[test]
    fn a_changed_cut_or_foreign_tail_is_refused() {
        let tail = footer().to_tail().unwrap();
        for at in 0..tail.len() {
            let mut changed = tail.to_vec();
            changed[at] ^= 1;
            assert!(Footer::from_tail(&changed, &NAME).is_err(), "{at}");
            assert!(Footer::from_tail(&tail[..at], &NAME).is_err(), "{at}");
        }
        assert!(Footer::from_tail(&tail, &ObjectName { random: 6, ..NAME }).is_err());
    }

    #[test]
    fn a_newer_format_is_named() {
        let mut tail = footer().to_tail().unwrap().to_vec();
        tail[58] = 1;
        let crc = checksum(&tail[48..76]);
        tail[76..].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Footer::from_tail(&tail, &NAME), Err(FormatError::Newer(1, 1)));
    }

    #[test]
    fn an_aborted_transaction_is_listed_wherever_its_marker_is() {
        assert_eq!(footer().aborted_in(0..2), [(2, 1)]);
        assert_eq!(footer().aborted_in(4..9), [(1, 2), (2, 1)]);
        assert_eq!(footer().aborted_in(5..9), [(2, 1)]);
    }
}
