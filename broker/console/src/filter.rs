//! Filters messages by a part of the key, the value or a header: as text, as hexadecimal bytes, or by a field of a JSON document.

use bytes::Bytes;
use ottla_wire::records::Record;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::answer::ApiError;
use crate::parameters::Parameters;

/// What a message must have.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    key: Option<Pattern>,
    value: Option<Pattern>,
    header: Option<Header>,
}

/// A header of this name; with a value: one that has this in it, as text.
#[derive(Debug, PartialEq, Eq)]
struct Header {
    name: String,
    value: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum Pattern {
    /// These bytes somewhere in it.
    Bytes(Vec<u8>),
    /// A JSON document whose field at this path is this text, number, `true`, `false` or `null`.
    Field(Vec<String>, String),
}

impl Filter {
    /// Reads `key`, `value` and `as`: `text`, `hex` or `json` (`path.to.field=wanted`); `header`: `name` or `name=value`.
    pub(crate) fn read(parameters: &Parameters) -> Result<Self, ApiError> {
        let kind = parameters.word("as", &["text", "hex", "json"])?;
        let pattern = |name: &str| {
            let pattern = parameters.text(name).map(|text| Pattern::read(kind, text)).transpose();
            pattern.map_err(|error| {
                let why = error.message();
                ApiError::invalid(format!(
                    "cannot filter by {name}: {why} (the type applies to both key and value)"
                ))
            })
        };
        let header = parameters.text("header").map(Header::read).transpose()?;
        Ok(Self { key: pattern("key")?, value: pattern("value")?, header })
    }

    /// Whether everything passes.
    pub(crate) fn is_empty(&self) -> bool {
        self.key.is_none() && self.value.is_none() && self.header.is_none()
    }

    /// Whether a record passes.
    pub(crate) fn fits(&self, record: &Record) -> bool {
        let fits = |pattern: &Option<Pattern>, field: &Option<Bytes>| {
            pattern.as_ref().is_none_or(|pattern| field.as_ref().is_some_and(|field| pattern.fits(field)))
        };
        fits(&self.key, &record.key)
            && fits(&self.value, &record.value)
            && self.header.as_ref().is_none_or(|header| header.fits(record))
    }
}

impl Header {
    fn read(text: &str) -> Result<Self, ApiError> {
        let (name, value) = match text.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (text, None),
        };
        if name.trim().is_empty() {
            return Err(ApiError::invalid("a header filter must have the format name or name=value"));
        }
        Ok(Self { name: name.trim().to_owned(), value })
    }

    fn fits(&self, record: &Record) -> bool {
        let mut named = record.headers.iter().filter(|header| *header.key == *self.name.as_bytes());
        named.any(|header| {
            let value = header.value.as_deref();
            self.value
                .as_deref()
                .is_none_or(|wanted| value.is_some_and(|value| contains(value, wanted.as_bytes())))
        })
    }
}

impl Pattern {
    fn read(kind: &str, text: &str) -> Result<Self, ApiError> {
        match kind {
            "hex" => bytes_of_hex(text).map(Self::Bytes).ok_or_else(|| {
                ApiError::invalid("a hex filter must consist of pairs of hexadecimal digits, such as 00 ff")
            }),
            "json" => {
                let (path, wanted) =
                    text.split_once('=').filter(|(path, _)| !path.trim().is_empty()).ok_or_else(|| {
                        ApiError::invalid("a JSON filter must have the format path.to.field=value")
                    })?;
                let path = path.trim().trim_start_matches("$.").split('.').map(str::to_owned).collect();
                Ok(Self::Field(path, wanted.trim().to_owned()))
            }
            _ => Ok(Self::Bytes(text.as_bytes().to_vec())),
        }
    }

    fn fits(&self, field: &[u8]) -> bool {
        match self {
            Self::Bytes(wanted) => contains(field, wanted),
            Self::Field(path, wanted) => {
                let mut document = serde_json::Deserializer::from_slice(field);
                let fits = Field { path, wanted }.deserialize(&mut document);
                fits.unwrap_or(false) && document.end().is_ok()
            }
        }
    }
}

/// Finds a field in a JSON document without keeping the rest: a document of a few megabytes can take gigabytes as objects.
#[derive(Clone, Copy)]
struct Field<'a> {
    path: &'a [String],
    wanted: &'a str,
}

impl Field<'_> {
    fn is(self, shown: &str) -> bool {
        self.path.is_empty() && shown == self.wanted
    }
}

impl<'de> DeserializeSeed<'de> for Field<'_> {
    /// Whether the field is there and is what is wanted.
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, document: D) -> Result<bool, D::Error> {
        document.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Field<'_> {
    type Value = bool;

    fn expecting(&self, text: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        text.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        Ok(self.is("null"))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<bool, E> {
        Ok(self.is(if value { "true" } else { "false" }))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<bool, E> {
        Ok(self.is(&value.to_string()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<bool, E> {
        Ok(self.is(&value.to_string()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<bool, E> {
        Ok(self.is(&serde_json::Value::from(value).to_string()))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<bool, E> {
        Ok(self.is(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
        let wanted =
            self.path.split_first().and_then(|(name, rest)| Some((name.parse::<usize>().ok()?, rest)));
        let (mut fits, mut at) = (false, 0);
        loop {
            let is_over = match wanted {
                Some((index, path)) if index == at => {
                    let item = items.next_element_seed(Field { path, ..self })?;
                    fits = item.unwrap_or(false);
                    item.is_none()
                }
                _ => items.next_element::<IgnoredAny>()?.is_none(),
            };
            if is_over {
                return Ok(fits);
            }
            at += 1;
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<bool, A::Error> {
        let mut fits = false;
        while let Some(name) = fields.next_key::<String>()? {
            match self.path.split_first() {
                // Of fields with the same name, the last one counts.
                Some((wanted, path)) if *wanted == name => {
                    fits = fields.next_value_seed(Field { path, ..self })?;
                }
                _ => {
                    fields.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(fits)
    }
}

/// Takes time that is linear in the field, whatever the pattern is.
fn contains(field: &[u8], wanted: &[u8]) -> bool {
    // Preparing the search is linear in the pattern, which would add up over many short fields.
    wanted.len() <= field.len() && memchr::memmem::find(field, wanted).is_some()
}

fn bytes_of_hex(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u8> = text
        .chars()
        .filter(|letter| !letter.is_whitespace())
        .map(|letter| letter.to_digit(16).and_then(|digit| u8::try_from(digit).ok()))
        .collect::<Option<_>>()?;
    let is_whole = digits.len() >= 2 && digits.len().is_multiple_of(2);
    is_whole.then(|| digits.chunks_exact(2).map(|pair| pair[0] << 4 | pair[1]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(kind: &str, text: &str, field: &[u8]) -> bool {
        Pattern::read(kind, text).unwrap().fits(field)
    }

    #[test]
    fn an_error_names_the_filter_that_is_wrong() {
        let parameters = Parameters::parse(Some("as=json&key=order-1&value=user.id%3D34")).unwrap();
        let error = Filter::read(&parameters).err().unwrap();
        assert!(error.message().starts_with("cannot filter by key: a JSON filter"), "{error:?}");
    }

    #[test]
    fn a_part_is_found_wherever_it_stands() {
        assert!(fits("text", "aab", b"xaaab") && fits("text", "ä", "bär".as_bytes()));
        assert!(!fits("text", "aab", b"aa") && !fits("text", "A", b"a"));
        assert!(fits("hex", "00 FF", &[1, 0, 255]) && !fits("hex", "00ff", &[0, 1, 255]));
        for wrong in ["0", "0g", "", "00f"] {
            assert!(Pattern::read("hex", wrong).is_err(), "{wrong}");
        }
    }

    /// Comparing at each position would take many minutes.
    #[test]
    fn a_pattern_that_nearly_fits_everywhere_is_no_slower() {
        let pattern = "a".repeat(4 << 20) + "b";
        let field = "a".repeat(8 << 20);
        assert!(!fits("text", &pattern, field.as_bytes()));
        assert!(fits("text", &pattern, (field + "b").as_bytes()));
    }

    #[test]
    fn a_header_is_found_by_its_name_and_a_part_of_its_value() {
        use ottla_wire::records::RecordHeader as Given;
        let header = |key: &'static str, value: Option<&'static str>| Given {
            key: Bytes::from_static(key.as_bytes()),
            value: value.map(|value| Bytes::from_static(value.as_bytes())),
        };
        let headers = vec![header("trace", Some("a=b1")), header("trace", Some("c2")), header("empty", None)];
        let record = Record { offset: 0, timestamp: 0, key: None, value: None, headers };
        for good in ["trace", "trace=a=b", "trace=2", " trace =c", "empty", "trace="] {
            assert!(Header::read(good).unwrap().fits(&record), "{good}");
        }
        for other in ["trac", "Trace", "trace=d", "empty=x", "a=b1"] {
            assert!(!Header::read(other).unwrap().fits(&record), "{other}");
        }
        assert!(Header::read("=x").is_err() && Header::read("  ").is_err());
    }

    #[test]
    fn a_field_is_found_by_its_path() {
        let document = br#"{"user": {"id": 42, "name": "Ada", "tags": ["x", null]}}"#;
        assert!(fits("json", "user.id=42", document) && fits("json", "$.user.name=Ada", document));
        assert!(fits("json", "user.tags.0=x", document) && fits("json", "user.tags.1=null", document));
        assert!(!fits("json", "user.id=4", document) && !fits("json", "user=1", document));
        assert!(!fits("json", "a=1", b"no json") && !fits("json", "a=1", &b"[".repeat(100_000)));
        assert!(Pattern::read("json", "=1").is_err() && Pattern::read("json", "a").is_err());
    }
}
