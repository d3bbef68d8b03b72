//! Reads JSON from strangers. Keys and values stay text wherever possible: that needs no memory, and keeps every digit of a number.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::{Code, Result};
use crate::limits::TREE_TEXT_BYTES_MAX;

/// Not for types that contain a `Value`: see [`tree`].
pub(crate) fn parse<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T> {
    ottla_json::from_slice(text).map_err(|error| {
        if error.is_data() {
            Code::INVALID.because(format!("invalid request: {error}"))
        } else {
            Code::BAD_REQUEST.because(format!("invalid JSON: {error}"))
        }
    })
}

pub(crate) fn write(value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    // It fails only for maps whose keys are not strings, and we have none.
    let _ = serde_json::to_writer(out, value);
}

/// A list that is refused as soon as it has more than `MAX` items.
#[derive(Debug)]
pub(crate) struct List<T, const MAX: usize>(pub(crate) Vec<T>);

impl<T, const MAX: usize> Default for List<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for List<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_seq(ListVisitor(PhantomData))
    }
}

struct ListVisitor<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for ListVisitor<T, MAX> {
    type Value = List<T, MAX>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> std::result::Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element()? {
            if items.len() == MAX {
                return Err(A::Error::custom(format!("a list has more than {MAX} items")));
            }
            items.push(item);
        }
        Ok(List(items))
    }
}

/// Follows JSON byte by byte to tell strings from the rest.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lexer {
    #[default]
    Outside,
    InString,
    AfterBackslash,
}

impl Lexer {
    /// Takes the next byte, and says whether it belongs to a string or its quotes.
    pub(crate) fn is_quoted(&mut self, byte: u8) -> bool {
        *self = match (*self, byte) {
            (Self::Outside, b'"') => Self::InString,
            (Self::Outside, _) => return false,
            (Self::InString, b'"') => Self::Outside,
            (Self::InString, b'\\') => Self::AfterBackslash,
            _ => Self::InString,
        };
        true
    }
}

/// The same JSON without white space, so that a key has one partition however it was formatted.
pub(crate) fn compact(json: &RawValue) -> Vec<u8> {
    let (mut lexer, mut bytes) = (Lexer::default(), json.get().as_bytes().to_vec());
    bytes.retain(|byte| lexer.is_quoted(*byte) || !byte.is_ascii_whitespace());
    bytes
}

/// The tree that a schema encodes.
pub(crate) fn tree(json: &RawValue) -> Result<Value> {
    let text = json.get().as_bytes();
    if text.len() > TREE_TEXT_BYTES_MAX {
        return Err(Code::TOO_LARGE.because(format!(
            "a key or value with a schema must not exceed {TREE_TEXT_BYTES_MAX} bytes of JSON"
        )));
    }
    ottla_json::from_slice(text).map_err(|error| Code::INVALID_PAYLOAD.because(error.to_string()))
}

/// The text of a setting. Clients send numbers and booleans with quotes or without.
pub(crate) fn unquoted(json: &RawValue) -> String {
    ottla_json::from_str(json.get()).unwrap_or_else(|_| json.get().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(text: &str) -> &RawValue {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn compacting_keeps_strings_and_digits() {
        let json = raw(r#"{ "a \" \\" : [ 1.10, 123456789012345678901234567890 ] }"#);
        assert_eq!(compact(json), br#"{"a \" \\":[1.10,123456789012345678901234567890]}"#);
    }

    #[test]
    fn lists_end_at_their_limit() {
        assert_eq!(parse::<List<u8, 2>>(b"[1,2]").unwrap().0, [1, 2]);
        assert_eq!(parse::<List<u8, 2>>(b"[1,2,3]").unwrap_err().status(), 422);
    }

    #[test]
    fn trees_are_limited_in_size_and_depth() {
        let status = |text: &str| tree(raw(text)).unwrap_err().status();
        assert_eq!(status(&format!("\"{}\"", "x".repeat(TREE_TEXT_BYTES_MAX))), 413);
        assert_eq!(status(&("[".repeat(100_000) + &"]".repeat(100_000))), 422);
        assert_eq!(status(r#"[{"\u0024serde_json::private::RawValue": "[]"}]"#), 422);
        assert!(tree(raw(r#"{"$ref": "\n"}"#)).is_ok());
    }
}
