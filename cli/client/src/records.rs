//! Records as JSON, one object per line, in the same format for `produce --json` and `consume --json`. Bytes that are not UTF-8
//! are written as `{"base64": "…"}`, so that nothing is lost.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// Bytes that a record takes beside its key, value and headers, about.
const RECORD_OVERHEAD_BYTES: usize = 24;

/// A record to be written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewRecord {
    /// `None`: the partitioner chooses.
    pub partition: Option<i32>,
    /// `None`: the time of sending.
    pub timestamp_ms: Option<i64>,
    /// `None` is a null key, which differs from an empty one.
    pub key: Option<Bytes>,
    /// `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Names and values, in order. A name can repeat.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// Which parts of a record a schema will encode. They stay JSON, so a string keeps its quotes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Typed {
    /// Whether the key has a schema.
    pub key: bool,
    /// Whether the value has a schema.
    pub value: bool,
}

/// A record that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consumed {
    /// All records of a topic share its name.
    pub topic: std::sync::Arc<str>,
    /// The index of the partition.
    pub partition: i32,
    /// Its position in the partition.
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    /// `None` is a null key, which differs from an empty one.
    pub key: Option<Bytes>,
    /// `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Names and values, in order. A name can repeat.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

impl NewRecord {
    /// About what it takes in a batch.
    pub fn bytes(&self) -> usize {
        let length = |field: Option<&Bytes>| field.map_or(0, Bytes::len);
        let headers: usize =
            self.headers.iter().map(|(key, value)| key.len() + length(value.as_ref()) + 4).sum();
        length(self.key.as_ref()) + length(self.value.as_ref()) + headers + RECORD_OVERHEAD_BYTES
    }

    /// Reads `{"key", "value", "headers", "partition", "timestamp_ms"}`; all may be absent, and what `consume` adds to them
    /// (`topic`, `offset`) is passed over, so that what one cluster gave another can take.
    pub fn from_json(line: &str, typed: Typed) -> Result<Self, String> {
        let not_json = |error| format!("not valid JSON: {error}");
        let line: &RawValue = ottla_json::from_str(line).map_err(not_json)?;
        let fields: BTreeMap<String, &RawValue> =
            ottla_json::from_str(line.get()).map_err(|_| "not a JSON object")?;
        let mut record = Self::default();
        for (name, text) in fields {
            let value: Value = ottla_json::from_str(text.get()).map_err(not_json)?;
            // From the text, because `value` has rounded its numbers.
            let content = |is_typed: bool| match &value {
                Value::Null => Ok(None),
                value if is_typed || is_own_text(value) => {
                    Ok(Some(ottla_json::compact(text.get().as_bytes()).into()))
                }
                value => field(value),
            };
            match name.as_str() {
                "key" => record.key = content(typed.key)?,
                "value" => record.value = content(typed.value)?,
                "headers" => record.headers = headers(&value)?,
                "partition" => {
                    let number = whole(&name, &value)?;
                    record.partition = number
                        .map(i32::try_from)
                        .transpose()
                        .map_err(|_| "the partition number is too large")?;
                }
                "timestamp_ms" => record.timestamp_ms = whole(&name, &value)?,
                "topic" | "offset" => {}
                _ => {
                    return Err(format!(
                        "unknown field \"{name}\"; use key, value, headers, partition and timestamp_ms"
                    ));
                }
            }
        }
        Ok(record)
    }
}

/// One line of `consume --json`.
#[derive(Serialize)]
pub struct Line<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    key: Content,
    value: Content,
    headers: Vec<[Value; 2]>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Content {
    Plain(Value),
    Decoded(Box<RawValue>),
}

impl Consumed {
    /// `key` and `value`: as a schema has decoded them.
    pub fn to_json(&self, key: Option<Box<RawValue>>, value: Option<Box<RawValue>>) -> Line<'_> {
        let content = |decoded: Option<_>, bytes| {
            decoded.map_or_else(|| Content::Plain(shown(bytes)), Content::Decoded)
        };
        Line {
            topic: &self.topic,
            partition: self.partition,
            offset: self.offset,
            timestamp_ms: self.timestamp_ms,
            key: content(key, self.key.as_ref()),
            value: content(value, self.value.as_ref()),
            headers: self
                .headers
                .iter()
                .map(|(key, value)| [shown(Some(key)), shown(value.as_ref())])
                .collect(),
        }
    }
}

fn shown(bytes: Option<&Bytes>) -> Value {
    match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => Value::Null,
        Some((_, Ok(text))) => Value::from(text),
        Some((bytes, Err(_))) => json!({ "base64": STANDARD.encode(bytes) }),
    }
}

/// JSON other than null, a string or `{"base64": …}` is stored as its own text, since that is what one means by a JSON value.
fn is_own_text(value: &Value) -> bool {
    let is_base64 =
        value.as_object().is_some_and(|fields| fields.len() == 1 && fields.contains_key("base64"));
    !(value.is_null() || value.is_string() || is_base64)
}

fn field(value: &Value) -> Result<Option<Bytes>, String> {
    match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(Bytes::from(text.clone()))),
        other if is_own_text(other) => Ok(Some(Bytes::from(other.to_string()))),
        other => {
            let text = other["base64"].as_str().ok_or("base64 must be a string")?;
            let bytes = STANDARD.decode(text).map_err(|error| format!("base64: {error}"))?;
            Ok(Some(bytes.into()))
        }
    }
}

fn whole(name: &str, value: &Value) -> Result<Option<i64>, String> {
    match value {
        Value::Null => Ok(None),
        other => other.as_i64().map(Some).ok_or_else(|| format!("{name} must be a whole number")),
    }
}

/// `[["k","v"],…]` or `{"k":"v",…}`.
fn headers(value: &Value) -> Result<Vec<(Bytes, Option<Bytes>)>, String> {
    let wrong = || "headers must be pairs: [[\"k\",\"v\"],…]".to_owned();
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Object(fields) => fields
            .iter()
            .map(|(key, value)| Ok((Bytes::from(key.clone().into_bytes()), field(value)?)))
            .collect(),
        Value::Array(pairs) => pairs
            .iter()
            .map(|pair| match pair.as_array().map(Vec::as_slice) {
                Some([key, value]) => Ok((field(key)?.ok_or_else(wrong)?, field(value)?)),
                _ => Err(wrong()),
            })
            .collect(),
        _ => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consumed() -> Consumed {
        Consumed {
            topic: "orders".into(),
            partition: 1,
            offset: 42,
            timestamp_ms: 1_700_000_000_000,
            key: Some("k".into()),
            value: None,
            headers: vec![("h".into(), Some(Bytes::from_static(b"\xff"))), ("h".into(), None)],
        }
    }

    fn line(record: &Consumed) -> String {
        serde_json::to_string(&record.to_json(None, None)).unwrap()
    }

    #[test]
    fn numbers_keep_their_digits() {
        let numbers = "[12345678901234567.89,18446744073709551617]";
        let decoded = RawValue::from_string(numbers.to_owned()).ok();
        let line = serde_json::to_string(&consumed().to_json(None, decoded)).unwrap();
        for value in [false, true] {
            assert_eq!(
                NewRecord::from_json(&line, Typed { key: false, value }).unwrap().value.unwrap(),
                numbers
            );
        }
    }

    #[test]
    fn a_record_is_one_object_with_the_promised_keys() {
        assert_eq!(
            line(&consumed()),
            "{\"topic\":\"orders\",\"partition\":1,\"offset\":42,\"timestamp_ms\":1700000000000,\"key\":\"k\",\
             \"value\":null,\"headers\":[[\"h\",{\"base64\":\"/w==\"}],[\"h\",null]]}"
        );
    }

    #[test]
    fn what_was_read_can_be_written_again() {
        let read = consumed();
        let record = NewRecord::from_json(&line(&read), Typed::default()).unwrap();
        assert_eq!((record.key, record.value, record.headers), (read.key, read.value, read.headers));
        assert_eq!((record.partition, record.timestamp_ms), (Some(1), Some(read.timestamp_ms)));
    }

    #[test]
    fn lines_that_are_no_records_are_refused() {
        for line in [
            "",
            "1",
            "[]",
            "{\"kez\":1}",
            "{\"partition\":\"a\"}",
            "{\"headers\":[1]}",
            "{\"key\":{\"base64\":\"?\"}}",
            "{\"partition\":4294967296}",
        ] {
            assert!(NewRecord::from_json(line, Typed::default()).is_err(), "{line}");
        }
        assert_eq!(NewRecord::from_json("{}", Typed::default()).unwrap(), NewRecord::default());
        assert_eq!(
            NewRecord::from_json("{\"value\":{\"a\":1}}", Typed::default()).unwrap().value,
            Some("{\"a\":1}".into())
        );
    }
}
