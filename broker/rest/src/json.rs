//! Reads JSON from strangers. Keys and values stay text wherever possible: that needs no memory, and keeps every digit of a number.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::error::{Code, Result};

/// Not for types that contain a `Value`, because nothing here limits the size of its tree. Use `RawValue` instead.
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

/// The text of a setting. Clients send numbers and booleans with quotes or without.
pub(crate) fn unquoted(json: &RawValue) -> String {
    ottla_json::from_str(json.get()).unwrap_or_else(|_| json.get().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_end_at_their_limit() {
        assert_eq!(parse::<List<u8, 2>>(b"[1,2]").unwrap().0, [1, 2]);
        assert_eq!(parse::<List<u8, 2>>(b"[1,2,3]").unwrap_err().status(), 422);
    }
}
