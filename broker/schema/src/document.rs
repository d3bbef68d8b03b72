//! The JSON text of a schema.
//!
//! Ids depend on every byte of a printed schema, and `serde_json` would change some: it rounds numbers and
//! escapes in lower case. It also refuses the comments that Java's Avro allows.

use std::fmt::{self, Display, Write};

use indexmap::IndexMap;
use serde_json::Value;

use crate::budget::BYTES_PER_STEP;
use crate::{Budget, SchemaError};

/// How deeply arrays and objects may nest. This bounds every recursion over a document.
pub(crate) const MAX_DEPTH: usize = 256;

/// The memory of an object with its smallest hash table, without its members.
const STEPS_PER_OBJECT: usize = 5;
/// The memory of a member, without its value and the text of its key.
const STEPS_PER_MEMBER: usize = 2;

/// The members of an object in the order given. Of two with one key, the last value takes the first place.
pub(crate) type Members = IndexMap<String, Document>;

/// A JSON value with its numbers as they were written. It displays as compact JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Document {
    Null,
    Boolean(bool),
    Number(String),
    String(String),
    Array(Vec<Document>),
    Object(Box<Members>),
}

/// Whether `/* */` and `//` count as white space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comments {
    Allowed,
    Refused,
}

impl Document {
    /// Pays for the memory as it grows: small objects take over 40 times as much as their text.
    pub(crate) fn parse(text: &str, comments: Comments, budget: &mut Budget) -> Result<Self, SchemaError> {
        let mut reader = Reader { rest: text, text_bytes: text.len(), comments, budget };
        let document = reader.value(0)?;
        reader.skip_space();
        if reader.rest.is_empty() { Ok(document) } else { Err(reader.expected("the end of the text")) }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.get(key)
    }

    /// The member `key`, if it is a string.
    pub(crate) fn text_of(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    pub(crate) fn as_bool(&self) -> Option<bool> {
        if let Self::Boolean(value) = self { Some(*value) } else { None }
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// The nearest number that `serde_json` can hold.
    pub(crate) fn as_number(&self) -> Option<serde_json::Number> {
        let Self::Number(text) = self else { return None };
        let farthest = if text.starts_with('-') { f64::MIN } else { f64::MAX };
        text.parse().ok().or_else(|| serde_json::Number::from_f64(farthest))
    }

    pub(crate) fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    /// The items of an array that holds only strings.
    pub(crate) fn as_strings(&self) -> Option<Vec<&str>> {
        self.as_array()?.iter().map(Self::as_str).collect()
    }

    pub(crate) fn as_object(&self) -> Option<&Members> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    pub(crate) fn to_value(&self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Boolean(value) => Value::Bool(*value),
            Self::Number(_) => self.as_number().map_or(Value::Null, Value::Number),
            Self::String(text) => Value::String(text.clone()),
            Self::Array(items) => items.iter().map(Self::to_value).collect(),
            Self::Object(members) => members.iter().map(|(key, value)| (key, value.to_value())).collect(),
        }
    }

    /// The memory of this value and of everything in it, which is the price of a copy.
    pub(crate) fn steps(&self) -> usize {
        let inner = match self {
            Self::Array(items) => items.iter().map(Self::steps).sum(),
            Self::Object(members) => {
                members.iter().map(|(key, value)| member_steps(key) + value.steps()).sum()
            }
            _ => 0,
        };
        self.own_steps() + inner
    }

    /// Its memory without its items or members.
    fn own_steps(&self) -> usize {
        match self {
            Self::Number(text) | Self::String(text) => 1 + text.len().div_ceil(BYTES_PER_STEP),
            Self::Object(_) => STEPS_PER_OBJECT,
            Self::Null | Self::Boolean(_) | Self::Array(_) => 1,
        }
    }

    /// How deeply its arrays and objects nest.
    pub(crate) fn depth(&self) -> usize {
        match self {
            Self::Array(items) => 1 + items.iter().map(Self::depth).max().unwrap_or(0),
            Self::Object(members) => 1 + members.values().map(Self::depth).max().unwrap_or(0),
            _ => 0,
        }
    }

    /// Calls `change` on this value and on every value in it.
    pub(crate) fn change_all(&mut self, change: fn(&mut Self)) {
        change(self);
        match self {
            Self::Array(items) => items.iter_mut().for_each(|item| item.change_all(change)),
            Self::Object(members) => members.values_mut().for_each(|value| value.change_all(change)),
            _ => {}
        }
    }

    /// The same with its keys sorted at every depth.
    pub(crate) fn sorted(mut self) -> Self {
        self.change_all(|value| {
            if let Self::Object(members) = value {
                members.sort_unstable_by(|left, _, right, _| java_order(left, right));
            }
        });
        self
    }
}

/// The memory of a member without its value.
pub(crate) fn member_steps(key: &str) -> usize {
    STEPS_PER_MEMBER + key.len().div_ceil(BYTES_PER_STEP)
}

/// Java sorts strings by their UTF-16 units.
pub(crate) fn java_order(left: &str, right: &str) -> std::cmp::Ordering {
    left.encode_utf16().cmp(right.encode_utf16())
}

pub(crate) fn too_deep() -> SchemaError {
    SchemaError::TooComplex(format!("the schema is nested more than {MAX_DEPTH} levels deep: flatten it"))
}

impl From<&str> for Document {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl Display for Document {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |position| if position == 0 { "" } else { "," };
        match self {
            Self::Null => out.write_str("null"),
            Self::Boolean(value) => value.fmt(out),
            Self::Number(text) => out.write_str(text),
            Self::String(text) => write_string(text, out),
            Self::Array(items) => {
                out.write_char('[')?;
                for (position, item) in items.iter().enumerate() {
                    out.write_str(separator(position))?;
                    item.fmt(out)?;
                }
                out.write_char(']')
            }
            Self::Object(members) => {
                out.write_char('{')?;
                for (position, (key, value)) in members.iter().enumerate() {
                    out.write_str(separator(position))?;
                    write_string(key, out)?;
                    out.write_char(':')?;
                    value.fmt(out)?;
                }
                out.write_char('}')
            }
        }
    }
}

fn write_string(text: &str, out: &mut fmt::Formatter<'_>) -> fmt::Result {
    out.write_char('"')?;
    for character in text.chars() {
        match character {
            '"' | '\\' => write!(out, "\\{character}"),
            '\u{8}' => out.write_str("\\b"),
            '\t' => out.write_str("\\t"),
            '\n' => out.write_str("\\n"),
            '\u{c}' => out.write_str("\\f"),
            '\r' => out.write_str("\\r"),
            ..' ' => write!(out, "\\u{:04X}", u32::from(character)),
            _ => out.write_char(character),
        }?;
    }
    out.write_char('"')
}

struct Reader<'a> {
    rest: &'a str,
    text_bytes: usize,
    comments: Comments,
    budget: &'a mut Budget,
}

impl Reader<'_> {
    fn expected(&self, what: &str) -> SchemaError {
        let position = self.text_bytes - self.rest.len();
        SchemaError::Invalid(format!("the schema is not JSON: expected {what} at byte {position}"))
    }

    fn skip_space(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r']);
            if self.comments == Comments::Refused {
                return;
            }
            if let Some(comment) = self.rest.strip_prefix("//") {
                self.rest = comment.trim_start_matches(|character| !matches!(character, '\n' | '\r'));
            } else if let Some((_, rest)) =
                self.rest.strip_prefix("/*").and_then(|rest| rest.split_once("*/"))
            {
                self.rest = rest;
            } else {
                return;
            }
        }
    }

    fn take(&mut self, token: char) -> bool {
        self.skip_space();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn value(&mut self, depth: usize) -> Result<Document, SchemaError> {
        self.skip_space();
        let document = match self.rest.chars().next() {
            Some('[' | '{') if depth == MAX_DEPTH => Err(too_deep()),
            Some('[') => self.array(depth + 1),
            Some('{') => self.object(depth + 1),
            Some('"') => self.string().map(Document::String),
            _ => self.word(),
        }?;
        self.budget.spend(document.own_steps())?;
        Ok(document)
    }

    fn array(&mut self, depth: usize) -> Result<Document, SchemaError> {
        let mut items = Vec::new();
        self.take('[');
        while !self.take(']') {
            if !items.is_empty() && !self.take(',') {
                return Err(self.expected("',' or ']'"));
            }
            items.push(self.value(depth)?);
        }
        items.shrink_to_fit();
        Ok(Document::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Document, SchemaError> {
        let mut members = Box::<Members>::default();
        self.take('{');
        while !self.take('}') {
            if !members.is_empty() && !self.take(',') {
                return Err(self.expected("',' or '}'"));
            }
            self.skip_space();
            let key = self.string()?;
            if !self.take(':') {
                return Err(self.expected("':'"));
            }
            self.budget.spend(member_steps(&key))?;
            members.insert(key, self.value(depth)?);
        }
        members.shrink_to_fit();
        Ok(Document::Object(members))
    }

    fn string(&mut self) -> Result<String, SchemaError> {
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter();
        let text = strings.next().and_then(Result::ok).ok_or_else(|| self.expected("a complete string"))?;
        self.rest = self.rest.get(strings.byte_offset()..).unwrap_or_default();
        Ok(text)
    }

    fn word(&mut self) -> Result<Document, SchemaError> {
        let rest =
            self.rest.trim_start_matches(|sign: char| sign.is_ascii_alphanumeric() || "+-.".contains(sign));
        let document = match self.rest.get(..self.rest.len() - rest.len()).unwrap_or_default() {
            "null" => Document::Null,
            "true" => Document::Boolean(true),
            "false" => Document::Boolean(false),
            number if ottla_json::from_str::<serde::de::IgnoredAny>(number).is_ok() => {
                Document::Number(number.into())
            }
            _ => return Err(self.expected("a value")),
        };
        self.rest = rest;
        Ok(document)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Document, SchemaError> {
        Document::parse(text, Comments::Refused, &mut Budget::default())
    }

    #[test]
    fn order_and_numbers_stay_as_written() {
        let document =
            parse(r#" {"z": 0, "a": [2.50, 1e999, true, null], "z": "\u001f\/\u00e9\n\""} "#).unwrap();
        assert_eq!(document.to_string(), r#"{"z":"\u001F/é\n\"","a":[2.50,1e999,true,null]}"#);
    }

    #[test]
    fn what_is_not_json_is_refused() {
        for text in [
            "",
            "[1,]",
            "[,1]",
            "[1 2]",
            "{1:2}",
            r#"{"a" 1}"#,
            r#"{"a":1,}"#,
            "01",
            "1.",
            "nul",
            "\"a",
            "1 1",
            "é",
        ] {
            assert!(matches!(parse(text), Err(SchemaError::Invalid(_))), "{text}");
        }
    }

    #[test]
    fn comments_are_white_space_only_where_allowed() {
        let text = "/* a */ [1, // b\n 2] // c";
        assert_eq!(Document::parse(text, Comments::Allowed, &mut Budget::default()), parse("[1,2]"));
        assert!(parse(text).is_err());
        assert!(Document::parse("1 /* open", Comments::Allowed, &mut Budget::default()).is_err());
    }

    #[test]
    fn a_document_pays_for_its_memory_and_has_no_spare_room() {
        let text = r#"{"a":[1,"two",null,{"":{}}]}"#;
        let document = parse(text).unwrap();
        assert_eq!(document.as_object().unwrap().capacity(), 1);
        let within = |steps: usize| Document::parse(text, Comments::Refused, &mut Budget::new(steps as u64));
        assert!(within(document.steps()).is_ok());
        assert!(matches!(within(document.steps() - 1), Err(SchemaError::TooComplex(_))));
    }

    #[test]
    fn nesting_is_bounded() {
        let nested = |depth| format!("{}1{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
        let deepest = parse(&nested(MAX_DEPTH)).unwrap();
        assert_eq!(deepest.depth(), MAX_DEPTH);
        assert_eq!(deepest.clone().sorted().to_string(), deepest.to_value().to_string());
        assert_eq!(parse(&nested(MAX_DEPTH + 1)), Err(too_deep()));
    }
}
