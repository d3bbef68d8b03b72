//! Shared objects: the newest records of several partitions of a topic, which are uploaded by time, with one request.
//!
//! A *slice* is a range of one partition in the format of a whole object, with its own footer. A shared object is a run of slices, then a
//! [`Directory`] and a trailer. A running cluster never reads its slices: they only bound what is lost with the whole cluster. Later, the
//! leader uploads the same records in an object of the partition's own, and the slices are spent.

use std::fmt;

use ottla_proto::tier::{Recovered, ReplicaNote};
use prost::Message;

use crate::index::Part;
use crate::name::ObjectName;

/// The name of a shared object in its topic's folder. Names sort by age within one owner of the store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct SharedName {
    /// Counts the clusters that have owned the store.
    #[prost(uint32, tag = "1")]
    pub owner_generation: u32,
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub written_ms: u64,
    /// Makes sure that no name is used twice (T2).
    #[prost(fixed64, tag = "3")]
    pub random: u64,
}

impl SharedName {
    /// Reads a name. `None`: it is not that of a shared object.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.strip_suffix(".slices")?.split('-');
        let name = Self {
            owner_generation: fields.next()?.parse().ok()?,
            written_ms: fields.next()?.parse().ok()?,
            random: u64::from_str_radix(fields.next()?, 16).ok()?,
        };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for SharedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}-{:013}-{:016x}.slices", self.owner_generation, self.written_ms, self.random)
    }
}

/// Where a slice is.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SharedPlace {
    /// The shared object.
    #[prost(message, required, tag = "1")]
    pub name: SharedName,
    /// The first byte of the slice.
    #[prost(uint64, tag = "2")]
    pub position: u64,
}

/// What a shared object says about itself.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Directory {
    /// In the order of their bytes.
    #[prost(message, repeated, tag = "1")]
    pub slices: Vec<SliceEntry>,
}

/// One slice.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SliceEntry {
    /// The partition's index.
    #[prost(int32, tag = "1")]
    pub partition: i32,
    /// What a tier index would say about it.
    #[prost(message, required, tag = "2")]
    pub part: Part,
}

/// Whether nobody needs a slice any more (T13): it has expired on every replica, or the partition's own objects have its records. A
/// recovered partition reads the slices that it was recovered from, so those stay until they expire.
pub fn is_spent(slice: &ObjectName, note: &ReplicaNote, recovered: Option<&Recovered>) -> bool {
    let may_be_listed = recovered.is_some_and(|recovered| slice.first_offset < recovered.end_offset);
    slice.is_below(note.low_watermark) || (!may_be_listed && slice.end_offset <= note.listed_end_offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::footer::{seal, unseal};
    use crate::testing::part;

    const NAME: SharedName = SharedName { owner_generation: 2, written_ms: 3, random: 0xab };

    /// Objects stay in stores for years.
    #[test]
    fn names_and_directories_have_fixed_bytes() {
        let text = "0000000002-0000000000003-00000000000000ab.slices";
        assert_eq!((NAME.to_string().as_str(), SharedName::parse(text)), (text, Some(NAME)));
        assert_eq!(SharedName::parse("2-3-ab.slices"), None);
        let part = Part { shared: Some(SharedPlace { name: NAME, position: 9 }), ..part(1, 3, 4) };
        let directory = Directory { slices: vec![SliceEntry { partition: 7, part }] };
        let tail = seal(&directory, 259).unwrap();
        let expected: &[u8] =
            b"\x0a\x37\x08\x07\x12\x33\x0a\x0f\x08\x01\x10\x03\x18\x04\x21\x01\0\0\0\0\0\0\0\
            \x10\x01\x18\x03\x20\xc8\x01\x28\x32\x30\x03\x38\x03\x40\x04\
            \x4a\x11\x0a\x0d\x08\x02\x10\x03\x19\xab\0\0\0\0\0\0\0\x10\x09OTTLTIER\x01\0\0\0";
        assert_eq!(&tail[..expected.len()], expected);
        assert_eq!(unseal(&tail), Ok((directory, 259)));
    }

    #[test]
    fn a_slice_stays_until_another_object_has_its_records_or_they_have_expired() {
        let slice = part(10, 20, 1).object;
        let spent = |low_watermark, listed_end_offset, end_offset: Option<i64>| {
            let recovered = end_offset.map(|end_offset| Recovered { end_offset, ..Recovered::default() });
            is_spent(
                &slice,
                &ReplicaNote { low_watermark, listed_end_offset, ..ReplicaNote::default() },
                recovered.as_ref(),
            )
        };
        assert_eq!([spent(0, 19, None), spent(0, 20, None), spent(20, 0, None)], [false, true, true]);
        assert_eq!(
            [spent(19, 99, Some(11)), spent(20, 99, Some(11)), spent(0, 99, Some(10))],
            [false, true, true]
        );
    }
}
