//! Counts the items in the lists of a gRPC request before it is decoded. Two bytes on the wire can become 200 in memory.
//!
//! This does not know the request's type, so it reads every string as if it were a message. It can count too many, but never too few:
//! where it stops at bytes that make no sense, the decoder stops too.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// Items in all lists of messages or strings in one request. A list of numbers grows only eightfold, and does not count.
pub(super) const ITEMS_MAX: usize = 100_000;
/// No request of the admin plane is nested more deeply.
const DEPTH_MAX: usize = 8;

/// Of all messages in a body. Each has a flag and its length in front.
pub(super) fn count(mut body: &[u8]) -> usize {
    let mut items = 0;
    while let Some(([_flag, length @ ..], rest)) = body.split_first_chunk::<5>()
        && let Some((message, rest)) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)
    {
        count_in(message, DEPTH_MAX, &mut items);
        body = rest;
    }
    items
}

/// The first item of each list does not count, because it looks like any other field. `None`: the rest is not a message.
fn count_in(mut message: &[u8], depth: usize, items: &mut usize) -> Option<()> {
    let mut seen_fields = 0_u64;
    while !message.is_empty() && depth > 0 {
        let (field, wire_type) = decode_key(&mut message).ok()?;
        if wire_type != WireType::LengthDelimited {
            skip_field(wire_type, field, &mut message, DecodeContext::default()).ok()?;
            continue;
        }
        let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
        let inner = message.split_off(..length)?;
        let bit = 1 << (field % u64::BITS);
        *items += usize::from(seen_fields & bit != 0);
        seen_fields |= bit;
        if *items > ITEMS_MAX {
            return None;
        }
        count_in(inner, depth - 1, items);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(message: &[u8]) -> Vec<u8> {
        [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
    }

    #[test]
    fn items_count_wherever_they_are() {
        let list = [0x0a, 0].repeat(11);
        assert_eq!(count(&body(&list)), 10);
        assert_eq!(count(&body(&[&[0x12, 22][..], &list].concat())), 10, "in a field");
        assert_eq!(
            count(&body(&[&[0x7b, 0x7c, 0x08, 1][..], &list].concat())),
            10,
            "behind a group and a number"
        );
        assert_eq!(count(&body(&[&[0x12, 1, 0xff][..], &list].concat())), 10, "behind a string");
        assert_eq!(count(&[body(&[]), body(&list)].concat()), 10, "in a second message");
        assert!(count(&body(&[0x0a, 0].repeat(2_000_000))) > ITEMS_MAX);
    }
}
