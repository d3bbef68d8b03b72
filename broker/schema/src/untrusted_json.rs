//! Parses JSON from strangers into types that contain a `serde_json::Value`.
//!
//! serde_json limits the depth of a document. But when it builds a `Value`, it takes the string under one reserved key for another
//! document, and counts that one's depth from zero. Some kilobytes of such strings inside each other overflow the stack.

use serde::Deserialize;
use serde::de::Error as _;

const RESERVED_PREFIX: &str = "$serde_json::private";

/// Like `serde_json::from_slice`, but refuses the reserved keys, however they are escaped.
pub fn from_slice<'a, T: Deserialize<'a>>(text: &'a [u8]) -> serde_json::Result<T> {
    let mut rest = text;
    while let Some(quote) = rest.iter().position(|byte| *byte == b'"') {
        rest = rest.get(quote..).unwrap_or_default();
        let mut strings = serde_json::Deserializer::from_slice(rest).into_iter::<String>();
        let Some(string) = strings.next().transpose()? else { break };
        rest = rest.get(strings.byte_offset()..).unwrap_or_default();
        if string.starts_with(RESERVED_PREFIX) && rest.trim_ascii_start().starts_with(b":") {
            return Err(serde_json::Error::custom(format!("a key must not begin with {RESERVED_PREFIX}")));
        }
    }
    serde_json::from_slice(text)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_string_is_never_parsed_as_another_document() {
        assert!(from_slice::<Value>(br#"["\"", {"\u0024serde_json::private::RawValue" : "[]"}]"#).is_err());
        assert!(from_slice::<Value>(br#"{"$ref": "$serde_json::private::RawValue", "\\": ""}"#).is_ok());
    }
}
