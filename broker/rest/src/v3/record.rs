//! One document of a stream: finds its schemas and makes a record of it.

use bytes::Bytes;
use chrono::DateTime;
use ottla_schema::framing::SchemaMark;
use ottla_schema::{Budget, Schema};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::client::Client;
use crate::error::{Code, Result};
use crate::format::{Encoder, Format, Schemas};
use crate::json::{self, List};
use crate::limits::{BODY_BYTES_MAX, HEADERS_MAX, SUBJECT_BYTES_MAX, TREE_TEXT_BYTES_MAX};
use crate::producer::NewRecord;

#[derive(Deserialize)]
// Otherwise, a body of version 2, or data without its envelope, would be acknowledged and stored as a null.
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    partition_id: Option<i32>,
    timestamp: Option<Box<RawValue>>,
    headers: Option<List<Header, HEADERS_MAX>>,
    key: Option<Field>,
    value: Option<Field>,
}

#[derive(Deserialize)]
struct Header {
    name: String,
    value: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Field {
    #[serde(rename = "type")]
    format: Option<String>,
    subject: Option<String>,
    subject_name_strategy: Option<Strategy>,
    schema_id: Option<i32>,
    schema_version: Option<i32>,
    schema: Option<String>,
    data: Option<Box<RawValue>>,
}

#[derive(Deserialize, Clone, Copy, PartialEq, Eq)]
enum Strategy {
    #[serde(rename = "TOPIC_NAME")]
    Topic,
    #[serde(rename = "RECORD_NAME")]
    Record,
    #[serde(rename = "TOPIC_RECORD_NAME")]
    TopicRecord,
}

/// What the answer says about a key or value.
#[derive(Serialize, Clone, Default)]
pub(super) struct Described {
    #[serde(rename = "type")]
    format: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_version: Option<i32>,
    size: usize,
}

/// Finds the encoders for either the keys or the values of records that are written together.
pub(super) struct Side<'a> {
    client: &'a Client,
    topic: &'a str,
    name: &'static str,
    /// Most records use the schema of the one before, and need not ask the registry.
    last: Option<(Field, Encoder, Described)>,
}

/// A key or value whose encoder is known.
struct Prepared {
    encoder: Encoder,
    data: Option<Box<RawValue>>,
    described: Described,
}

impl Document {
    /// The caller must count the record before it waits for anything.
    pub(super) async fn into_record(
        self,
        [keys, values]: &mut [Side<'_>; 2],
    ) -> Result<(NewRecord, [Option<Described>; 2])> {
        let timestamp_ms = self.timestamp.as_deref().map(timestamp_ms).transpose()?;
        let (client, mut headers) = (keys.client, Vec::new());
        for Header { name, value } in self.headers.unwrap_or_default().0 {
            let bytes = value.as_ref().map_or(0, |data| data.get().len());
            let decode = |data| Encoder::Binary.encode(data, client, &mut Budget::default());
            let value = client.compute_linear(bytes, || value.as_deref().map(decode).transpose()).await;
            headers.push((name, value.map_err(|error| error.about("header"))?));
        }
        let key = keys.prepare(self.key).await.map_err(|error| error.about("key"))?;
        let value = values.prepare(self.value).await.map_err(|error| error.about("value"))?;
        let sides = || key.iter().chain(&value);
        let has_schema = sides().any(|side| side.data.is_some() && side.encoder.schema_id().is_some());
        let bytes = sides().filter_map(|side| side.data.as_ref()).map(|data| data.get().len()).sum();
        let record = NewRecord { partition: self.partition_id, headers, timestamp_ms, ..Default::default() };
        let work = || complete(record, key, value, client);
        if has_schema { client.compute(work).await } else { client.compute_linear(bytes, work).await }
    }
}

/// Adds the key and the value in one go. The defaults of a schema can make a short key huge, and nothing would count it while the value
/// waited for a turn of its own.
fn complete(
    mut record: NewRecord,
    key: Option<Prepared>,
    value: Option<Prepared>,
    schemas: &impl Schemas,
) -> Result<(NewRecord, [Option<Described>; 2])> {
    let check_size = |record: &NewRecord| {
        if record.bytes() > BODY_BYTES_MAX {
            return Err(Code::TOO_LARGE.because(format!("a record must not exceed {BODY_BYTES_MAX} bytes")));
        }
        Ok(())
    };
    let (mut budget, mut described) = (Budget::default(), [None, None]);
    (record.key, described[0]) = encode(key, schemas, &mut budget).map_err(|error| error.about("key"))?;
    check_size(&record)?;
    (record.value, described[1]) =
        encode(value, schemas, &mut budget).map_err(|error| error.about("value"))?;
    check_size(&record)?;
    Ok((record, described))
}

fn timestamp_ms(json: &RawValue) -> Result<i64> {
    let time_ms =
        DateTime::parse_from_rfc3339(&json::unquoted(json)).ok().map(|time| time.timestamp_millis());
    time_ms.filter(|time_ms| *time_ms >= 0).ok_or_else(|| {
        Code::BAD_REQUEST.because("the timestamp must look like 2030-01-31T12:00:00Z, and not be before 1970")
    })
}

fn encode(
    side: Option<Prepared>,
    schemas: &impl Schemas,
    budget: &mut Budget,
) -> Result<(Option<Bytes>, Option<Described>)> {
    let Some(Prepared { encoder, data, described }) = side else { return Ok((None, None)) };
    let bytes = data.map(|data| encoder.encode(&data, schemas, budget)).transpose()?;
    let (format, size) = (encoder.format().name().to_ascii_uppercase(), bytes.as_ref().map_or(0, Bytes::len));
    Ok((bytes, Some(Described { format, size, ..described })))
}

impl Field {
    /// All that says which schema to use.
    fn choice(&self) -> impl PartialEq {
        (
            &self.format,
            &self.subject,
            self.subject_name_strategy,
            self.schema_id,
            self.schema_version,
            &self.schema,
        )
    }

    /// The format that the client has named, if the other fields go with it.
    fn checked_format(&self) -> Result<Option<Format>> {
        let wrong = |message: &str| Err(Code::BAD_REQUEST.because(message));
        let format = self.format.as_deref().and_then(Format::from_name);
        let schemas = usize::from(self.schema_id.is_some())
            + usize::from(self.schema_version.is_some())
            + usize::from(self.schema.is_some());
        match format {
            None if self.format.is_some() => wrong(&format!("the type must be {}", Format::NAMES)),
            None if self.schema.is_some() => wrong("a schema needs a type: AVRO, JSONSCHEMA or PROTOBUF"),
            Some(Format::Binary | Format::Json | Format::String) if schemas > 0 || self.subject.is_some() => {
                wrong("only AVRO, JSONSCHEMA and PROTOBUF have schemas and subjects")
            }
            _ if schemas > 1 => wrong("send only one of schema, schema_id and schema_version"),
            _ if self.schema.as_ref().is_some_and(|text| text.len() > TREE_TEXT_BYTES_MAX) => {
                wrong("the schema is too large")
            }
            _ => Ok(format),
        }
    }
}

impl<'a> Side<'a> {
    pub(super) fn both(client: &'a Client, topic: &'a str) -> [Self; 2] {
        ["key", "value"].map(|name| Self { client, topic, name, last: None })
    }

    async fn prepare(&mut self, field: Option<Field>) -> Result<Option<Prepared>> {
        let Some(mut field) = field.filter(|field| field.data.is_some() || field.format.is_some()) else {
            return Ok(None);
        };
        let data = field.data.take();
        let (encoder, described) = match self.last.take().filter(|(last, ..)| last.choice() == field.choice())
        {
            Some((_, encoder, described)) => (encoder, described),
            None => self.choose(&field).await?,
        };
        let (_, encoder, described) = self.last.insert((field, encoder, described));
        Ok(Some(Prepared { encoder: encoder.clone(), data, described: described.clone() }))
    }

    async fn choose(&self, field: &Field) -> Result<(Encoder, Described)> {
        let format = field.checked_format()?;
        if let Some(encoder) = format.and_then(Encoder::plain) {
            return Ok((encoder, Described::default()));
        }
        let subject = match (&field.subject, field.subject_name_strategy) {
            (Some(subject), _) => subject.clone(),
            (None, None | Some(Strategy::Topic)) => format!("{}-{}", self.topic, self.name),
            (None, Some(Strategy::Record)) => self.record_name(field, format).await?,
            (None, Some(Strategy::TopicRecord)) => {
                format!("{}-{}", self.topic, self.record_name(field, format).await?)
            }
        };
        if subject.len() > SUBJECT_BYTES_MAX {
            return Err(
                Code::BAD_REQUEST.because(format!("a subject must not exceed {SUBJECT_BYTES_MAX} bytes"))
            );
        }
        let Client { context, identity, .. } = self.client;
        let (id, schema_version) = if let Some(id) = field.schema_id {
            (id, None)
        } else {
            let registered = match (&field.schema, format) {
                (Some(text), Some(Format::Schema(schema_type))) => {
                    context.register_schema(identity, &subject, schema_type, text).await?
                }
                _ => context.schema_version(identity, &subject, field.schema_version).await?,
            };
            (registered.id, Some(registered.version))
        };
        let encoder = Encoder::of_schema(self.client, id, &subject, format).await?;
        let described =
            Described { subject: Some(subject), schema_id: Some(id), schema_version, ..Default::default() };
        Ok((encoder, described))
    }

    async fn record_name(&self, field: &Field, format: Option<Format>) -> Result<String> {
        let name = match (field.schema_id, &field.schema, format) {
            (Some(id), ..) => {
                let schemas = &self.client.context.schemas;
                let found = schemas.find(SchemaMark::Id(id), "").await?;
                let name =
                    || schemas.parsed(&found, &mut Budget::default()).map(|schema| schema.record_name(&[]));
                self.client.compute(name).await?
            }
            (_, Some(text), Some(Format::Schema(schema_type))) => {
                let name = self
                    .client
                    .compute(|| Schema::parse(schema_type, text, &[]).map(|schema| schema.record_name(&[])))
                    .await;
                name.map_err(|error| Code::INVALID_SCHEMA.because(error.to_string()))?
            }
            _ => None,
        };
        name.ok_or_else(|| {
            Code::BAD_REQUEST
                .because("this subject_name_strategy needs the schema or schema_id of a named record")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_that_contradict_each_other_are_refused() {
        let check = |text: &str| json::parse::<Field>(text.as_bytes())?.checked_format();
        assert_eq!(check(r#"{"schema_id": 1}"#), Ok(None));
        for wrong in [
            r#"{"type": "XML"}"#,
            r#"{"schema": "x"}"#,
            r#"{"type": "JSON", "schema_id": 1}"#,
            r#"{"schema_id": 1, "schema_version": 1}"#,
            r#"{"price": 1}"#,
        ] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_key_that_defaults_make_too_large_is_refused_before_the_value_is_encoded() {
        let field = format!(r#"{{"name": "f", "type": "string", "default": "{}"}}"#, "x".repeat(10_000));
        let schema = format!(
            r#"{{"type": "array", "items": {{"type": "record", "name": "R", "fields": [{field}]}}}}"#
        );
        let side = |text: &str| Prepared {
            encoder: Encoder::Schema(ottla_registry::Located { id: 7, ..Default::default() }),
            data: Some(RawValue::from_string(text.to_owned()).unwrap()),
            described: Described::default(),
        };
        let refusal = |key: &str, value: &str| {
            let outcome =
                complete(NewRecord::default(), Some(side(key)), Some(side(value)), &schema.as_str());
            outcome.err().map(|error| error.code)
        };
        let large = format!("[{}]", ["{}"; 1_000].join(","));
        assert_eq!(refusal("[{}]", "[{}]"), None);
        assert_eq!(refusal("[{}]", "1"), Some(Code::SCHEMA_MISMATCH));
        assert_eq!(refusal(&large, "1"), Some(Code::TOO_LARGE));
        assert_eq!(refusal("[{}]", &large), Some(Code::TOO_LARGE));
    }

    #[test]
    fn timestamps_have_zones() {
        let parse = |text: &str| timestamp_ms(json::parse(text.as_bytes()).unwrap()).ok();
        assert_eq!(parse("\"1970-01-01T01:00:01.5+01:00\""), Some(1_500));
        assert_eq!(parse("\"1969-01-01T00:00:00Z\""), None);
    }
}
