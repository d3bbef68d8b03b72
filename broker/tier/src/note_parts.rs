//! A large note is stored in parts, so that its size has no limit and nobody has to hold all of it.
//!
//! Each part is a sealed message of the note's type, and the parts merge into the whole note as protocol buffers do. A note with one part
//! is just that object. Otherwise the note's object lists the names of its parts. Its trailer then has a flag, so that no reader can
//! take the list for an empty note.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use crate::footer::{FormatError, VERSION, seal_with_flags, unseal_into};

/// A part ends with the entry that makes it so large.
pub const PART_BYTES: usize = 4 << 20;
const LIST_FLAG: u16 = 1;

/// The encoded parts of a note, at least one. Taking the next one can block. An item `None`: the rest is not known at the moment.
pub type Parts = Box<dyn Iterator<Item = Option<Vec<u8>>> + Send>;

#[derive(Clone, PartialEq, Eq, Message)]
struct List {
    #[prost(fixed64, repeated, tag = "1")]
    names: Vec<u64>,
}

/// Splits a message between its fields, and between the entries of its lists.
pub fn split(message: &impl Message, part_bytes: usize) -> Parts {
    let mut rest = Some(Bytes::from(message.encode_to_vec()));
    Box::new(std::iter::from_fn(move || {
        let all = rest.take()?;
        let mut after = all.clone();
        while !after.is_empty() && all.len() - after.len() < part_bytes {
            let skipped = decode_key(&mut after).and_then(|(tag, wire_type)| {
                skip_field(wire_type, tag, &mut after, DecodeContext::default())
            });
            if skipped.is_err() {
                return Some(None);
            }
        }
        let part = all[..all.len() - after.len()].to_vec();
        rest = Some(after).filter(|after| !after.is_empty());
        Some(Some(part))
    }))
}

/// Adds a sealed part to the parts before it.
pub fn merge(note: &mut impl Message, part: &[u8]) -> Result<(), FormatError> {
    unseal_into(note, part, 0).map(drop)
}

/// The object of a note that has these parts.
pub fn seal_list(names: Vec<u64>) -> Result<Bytes, FormatError> {
    seal_with_flags(List { names }.encode_to_vec(), 0, LIST_FLAG)
}

/// The names of the parts that the object of a note lists. `None`: the object is the only part.
pub fn listed(object: &[u8]) -> Result<Option<Vec<u64>>, FormatError> {
    let mut list = List::default();
    match unseal_into(&mut list, object, LIST_FLAG) {
        Err(FormatError::Newer(VERSION, 0)) => Ok(None),
        read => read.map(|_| Some(list.names)),
    }
}

#[cfg(test)]
mod tests {
    use ottla_proto::tier::{Catalog, CatalogTopic};

    use super::*;
    use crate::{seal, seal_encoded, unseal};

    #[test]
    fn the_parts_of_a_note_are_small_and_merge_into_the_whole() {
        let topic = |number: i32| CatalogTopic { name: format!("{number:x<90}"), ..CatalogTopic::default() };
        let topics = (0..100).map(topic).collect();
        let whole = Catalog { cluster_id: "c".to_owned(), topics, next_producer_id: 7, ..Catalog::default() };
        let mut merged = Catalog::default();
        for part in split(&whole, 1_000).map(Option::unwrap) {
            assert!(part.len() < 1_100);
            merge(&mut merged, &seal_encoded(part, 0).unwrap()).unwrap();
        }
        assert_eq!(merged, whole);
        assert_eq!(split(&Catalog::default(), 1_000).collect::<Vec<_>>(), [Some(Vec::new())]);
    }

    #[test]
    fn a_list_of_parts_is_never_taken_for_a_note() {
        let list = seal_list(vec![3, 1]).unwrap();
        assert_eq!(listed(&list), Ok(Some(vec![3, 1])));
        assert!(unseal::<Catalog>(&list).is_err() && listed(&list[1..]).is_err());
        assert_eq!(listed(&seal(&Catalog::default(), 0).unwrap()), Ok(None));
    }
}
