//! How a record says which schema it was written with.
//!
//! A mark stands before the payload of a key or value, or alone in a header of the record. For Protobuf
//! the indexes of the message in its file follow the mark.

/// The record header that holds the mark of the key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The record header that holds the mark of the value.
pub const VALUE_HEADER: &str = "__value_schema_id";

const ID_FOLLOWS: u8 = 0;
const GUID_FOLLOWS: u8 = 1;

/// The most message indexes of a record: no schema nests its messages deeper.
const MAX_MESSAGE_INDEXES: u32 = 128;

/// What names a schema in a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaMark {
    /// The number that one registry gave it.
    Id(i32),
    /// The hash of its content, which is the same in every registry.
    Guid([u8; 16]),
}

/// The mark that `bytes` begin with, and what follows it.
pub fn split(bytes: &[u8]) -> Option<(SchemaMark, &[u8])> {
    match bytes.split_first()? {
        (&ID_FOLLOWS, rest) => {
            rest.split_first_chunk().map(|(id, rest)| (SchemaMark::Id(i32::from_be_bytes(*id)), rest))
        }
        (&GUID_FOLLOWS, rest) => rest.split_first_chunk().map(|(guid, rest)| (SchemaMark::Guid(*guid), rest)),
        _ => None,
    }
}

/// The mark of the schema with this id.
pub fn prefix(id: i32) -> [u8; 5] {
    let [first, second, third, fourth] = id.to_be_bytes();
    [ID_FOLLOWS, first, second, third, fourth]
}

/// The path to a Protobuf message that `bytes` begin with, and what follows it. The path is never
/// empty: a count of zero is short for the first message.
pub fn message_indexes(mut bytes: &[u8]) -> Option<(Vec<u32>, &[u8])> {
    let mut next = || u32::try_from(take_zigzag(&mut bytes)?).ok();
    let indexes = match next()? {
        0 => vec![0],
        count @ 1..=MAX_MESSAGE_INDEXES => (0..count).map(|_| next()).collect::<Option<_>>()?,
        _ => return None,
    };
    Some((indexes, bytes))
}

/// Takes a zigzag varint off the front of `bytes`.
pub(crate) fn take_zigzag(bytes: &mut &[u8]) -> Option<i64> {
    let mut bits = 0_u64;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        bits |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed());
        }
    }
    None
}

/// Appends a zigzag varint.
pub(crate) fn put_zigzag(number: i64, out: &mut Vec<u8>) {
    let mut bits = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while bits >= 0x80 {
        out.push((bits & 0x7f) as u8 | 0x80);
        bits >>= 7;
    }
    out.push((bits & 0x7f) as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_split_from_its_payload() {
        assert_eq!(prefix(258), [0, 0, 0, 1, 2]);
        assert_eq!(split(&[0, 0, 0, 1, 2, 9]), Some((SchemaMark::Id(258), &[9][..])));
        assert_eq!(split(&[1; 18]), Some((SchemaMark::Guid([1; 16]), &[1][..])));
        for unmarked in [&[][..], &[0; 4], &[1; 16], &[2; 20]] {
            assert_eq!(split(unmarked), None);
        }
    }

    #[test]
    fn message_indexes_are_counted_and_bounded() {
        assert_eq!(message_indexes(&[0, 9]), Some((vec![0], &[9][..])));
        assert_eq!(message_indexes(&[4, 2, 0, 9]), Some((vec![1, 0], &[9][..])));
        let mut too_many = Vec::new();
        put_zigzag(i64::from(MAX_MESSAGE_INDEXES) + 1, &mut too_many);
        too_many.resize(1000, 0);
        for broken in [&[][..], &[4, 2], &[1, 0], &[2, 1], &[0xff; 20], &too_many] {
            assert_eq!(message_indexes(broken), None);
        }
    }

    #[test]
    fn every_long_survives_zigzag() {
        for number in [0, -1, 1, 63, 64, -65, i64::MAX, i64::MIN] {
            let mut bytes = Vec::new();
            put_zigzag(number, &mut bytes);
            assert_eq!(take_zigzag(&mut bytes.as_slice()), Some(number));
        }
    }
}
