//! Parses JSON from strangers. Brokers and commands use this crate for all JSON that they read.
//!
//! serde_json limits the depth of a document. But when it builds a `Value`, it takes the string under one reserved key for another
//! document, and counts that one's depth from zero. Some kilobytes of such strings inside each other overflow the stack.

use serde::Deserialize;
use serde::de::Error as _;

const RESERVED_PREFIX: &str = "$serde_json::private";

/// Like `serde_json::from_slice`, but refuses the reserved keys, however they are escaped.
pub fn from_slice<'a, T: Deserialize<'a>>(text: &'a [u8]) -> serde_json::Result<T> {
    let is_harmless =
        str::from_utf8(text).is_ok_and(|text| !text.contains(RESERVED_PREFIX) && !text.contains("\\u00"));
    let mut rest = if is_harmless { &[] } else { text };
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

/// The same for a string.
pub fn from_str<'a, T: Deserialize<'a>>(text: &'a str) -> serde_json::Result<T> {
    from_slice(text.as_bytes())
}

/// Follows JSON byte by byte to tell strings from the rest.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Lexer {
    /// Between strings.
    #[default]
    Outside,
    /// After an opening quote.
    InString,
    /// In a string, before an escaped byte.
    AfterBackslash,
}

impl Lexer {
    /// Takes the next byte, and says whether it belongs to a string or its quotes.
    pub fn is_quoted(&mut self, byte: u8) -> bool {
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

/// The same JSON without white space. Numbers keep all their digits, which they would not in a `Value`.
pub fn compact(json: &[u8]) -> Vec<u8> {
    let (mut lexer, mut bytes) = (Lexer::default(), json.to_vec());
    bytes.retain(|byte| lexer.is_quoted(*byte) || !byte.is_ascii_whitespace());
    bytes
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn no_other_code_parses_json_directly() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
        let (mut paths, mut files) =
            (vec![root.join("broker"), root.join("cli/src"), root.join("cli/commands/src")], 0);
        while let Some(path) = paths.pop() {
            if path.ends_with("broker/json") || path.file_name().unwrap().to_string_lossy().contains("tests")
            {
                continue;
            }
            if path.is_dir() {
                paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(&path).unwrap();
                let code = text.split("\nmod tests {").next().unwrap();
                for parser in ["serde_json::from_slice", "serde_json::from_str", "serde_json::from_reader"] {
                    assert!(!code.contains(parser), "{} uses {parser}: use ottla_json", path.display());
                }
                files += 1;
            }
        }
        assert!(files > 100, "the sources were not found");
    }

    #[test]
    fn compacting_keeps_strings_and_digits() {
        let json = br#"{ "a \" \\" : [ 1.10, 123456789012345678901234567890 ] }"#;
        assert_eq!(compact(json), br#"{"a \" \\":[1.10,123456789012345678901234567890]}"#);
    }

    #[test]
    fn a_string_is_never_parsed_as_another_document() {
        assert!(from_slice::<Value>(br#"["\"", {"\u0024serde_json::private::RawValue" : "[]"}]"#).is_err());
        assert!(from_slice::<Value>(br#"{"$ref": "$serde_json::private::RawValue", "\\": ""}"#).is_ok());
    }
}
