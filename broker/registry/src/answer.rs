//! The JSON of responses.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::content::Content;
use crate::state::{Entry, Version};
use crate::{Reason, Refusal};

/// Bytes of a list.
const LIST_BYTES_MAX: usize = 32 << 20;

/// The part of a response that a producer needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Registered {
    /// For the records.
    pub id: i32,
    /// In the subject.
    pub version: i32,
}

impl Registered {
    /// Reads the response to [`Call::register`](crate::Call::register) or [`Call::version`](crate::Call::version).
    pub fn read(answer: &[u8]) -> Result<Self, Refusal> {
        ottla_json::from_slice(answer).map_err(failed)
    }
}

/// A schema in a response. Each kind of response has some of the fields.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Shown<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<i32>,
    pub(crate) guid: String,
    #[serde(flatten)]
    pub(crate) content: Cow<'a, Content>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deleted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) aliases: Option<&'a [&'a str]>,
}

impl<'a> Shown<'a> {
    pub(crate) fn schema(entry: &'a Entry) -> Self {
        let (guid, content) = (entry.guid.to_string(), Cow::Borrowed(&entry.content));
        Self {
            subject: None,
            version: None,
            id: None,
            guid,
            content,
            max_id: None,
            ts: None,
            deleted: None,
            aliases: None,
        }
    }

    pub(crate) fn registered(entry: &'a Entry, version: i32) -> Self {
        Self { version: Some(version), id: Some(entry.id), ..Self::schema(entry) }
    }

    /// As registries answered before there were guids. Only newer clients can use a schema with metadata or rules, so it keeps all fields.
    pub(crate) fn old_fields(&self) -> Value {
        let known: &[&str] = match (self.id, self.subject) {
            (Some(_), None) => &["id"],
            (Some(_), Some(_)) => &["subject", "version", "id", "schemaType", "references", "schema"],
            (None, _) => &["schemaType", "references", "schema", "maxId"],
        };
        let mut shown = json!(self);
        if let (None, None, Value::Object(fields)) =
            (&self.content.metadata, &self.content.rule_set, &mut shown)
        {
            fields.retain(|name, value| {
                known.contains(&name.as_str()) && (name != "schemaType" || value != "AVRO")
            });
        }
        shown
    }

    pub(crate) fn version(version: &'a Version) -> Self {
        Self {
            subject: Some(&version.subject),
            ts: Some(version.timestamp_ms),
            deleted: Some(version.is_deleted),
            ..Self::registered(&version.entry, version.number)
        }
    }
}

fn failed(error: serde_json::Error) -> Refusal {
    Reason::LogFailed.because(format!("Cannot build the response: {error}"))
}

pub(crate) fn document(value: &impl Serialize) -> Result<Bytes, Refusal> {
    serde_json::to_vec(value).map(Bytes::from).map_err(failed)
}

pub(crate) fn list(items: impl Iterator<Item = impl Serialize>) -> Result<Bytes, Refusal> {
    let mut bytes = vec![b'['];
    for item in items {
        if bytes.len() > LIST_BYTES_MAX {
            return Err(Reason::Unprocessable.because(format!(
                "The list is larger than {LIST_BYTES_MAX} bytes: use offset and limit to request part of it"
            )));
        }
        if bytes.len() > 1 {
            bytes.push(b',');
        }
        serde_json::to_writer(&mut bytes, &item).map_err(failed)?;
    }
    bytes.push(b']');
    Ok(bytes.into())
}
