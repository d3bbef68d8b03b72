//! The records of `_schemas`: JSON as Confluent's registry writes it, so that either can take over the other's topic.
//!
//! Compaction compares the bytes of keys, so their fields have a fixed order. Confluent's registry stops at a key type that it does not
//! know. So the highest id of a context, which it does not store, is in the value of a `NOOP` record, which it does not read.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ottla_schema::SchemaType;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::content::{Content, Reference};
use crate::contract::{Metadata, RuleSet, or_default};
use crate::settings::{Config, Mode};
use crate::subject::{DEFAULT_CONTEXT, GLOBAL, qualified};

/// The subject in the key of our `NOOP` records. Without one, compaction would replace them with those of Confluent's registry.
pub(crate) const HIGHEST_ID: &str = "__highest_id";

/// A record as the log has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecord {
    /// JSON.
    pub key: Bytes,
    /// JSON; `None` removes what the key names.
    pub value: Option<Bytes>,
}

/// What a record says about its subject or scope. `None` is a tombstone.
#[derive(Debug)]
pub(crate) enum Record {
    Version(i32, Option<Box<StoredSchema>>),
    Config(Option<Box<Config>>),
    Mode(Option<Mode>),
    /// Soft-deletes the versions up to this one.
    DeleteSubject(Option<i32>),
    /// Forgets soft-deleted versions. Only Confluent's registry writes this.
    ClearSubject,
    Context {
        exists: bool,
    },
    HighestId(i32),
}

#[derive(Debug)]
pub(crate) struct StoredSchema {
    pub(crate) id: i32,
    pub(crate) guid: Uuid,
    pub(crate) content: Content,
    pub(crate) is_deleted: bool,
}

#[derive(Deserialize)]
struct Key {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
    context: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaValue {
    id: i32,
    schema: String,
    /// Of the content before Confluent's registry encrypted its sensitive properties.
    md5: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    schema_type: SchemaType,
    #[serde(default, deserialize_with = "or_default")]
    references: Vec<Reference>,
    metadata: Option<Metadata>,
    rule_set: Option<RuleSet>,
    #[serde(default, deserialize_with = "or_default")]
    deleted: bool,
}

#[derive(Deserialize)]
struct ModeValue {
    mode: Mode,
}

#[derive(Deserialize)]
struct DeleteValue {
    version: i32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NoopValue {
    highest_id: i32,
}

impl SchemaValue {
    fn stored(self) -> Box<StoredSchema> {
        let Self { id, schema, md5, schema_type, references, metadata, rule_set, deleted } = self;
        let content = Content { schema_type, references, metadata, rule_set, text: schema.into() };
        let given = md5.and_then(|text| Uuid::from_slice(&BASE64.decode(text).ok()?).ok());
        Box::new(StoredSchema {
            id,
            guid: given.unwrap_or_else(|| content.guid()),
            content,
            is_deleted: deleted,
        })
    }
}

fn read<T: DeserializeOwned>(value: Option<&[u8]>) -> serde_json::Result<Option<T>> {
    value.map(ottla_json::from_slice).transpose()
}

/// Adds the fields of a struct to an object.
fn with_fields(mut object: Value, more: &impl Serialize) -> Value {
    if let (Some(object), Value::Object(more)) = (object.as_object_mut(), json!(more)) {
        object.extend(more);
    }
    object
}

impl Record {
    /// The scope and what is said about it. `None`: the record says nothing that we keep.
    pub(crate) fn decode(key: &[u8], value: Option<&[u8]>) -> serde_json::Result<Option<(String, Self)>> {
        let key: Key = ottla_json::from_slice(key)?;
        let record = match (key.keytype.as_str(), key.version) {
            ("SCHEMA", Some(version)) => Some(Self::Version(version, read(value)?.map(SchemaValue::stored))),
            ("CONFIG", _) => Some(Self::Config(read(value)?)),
            ("MODE", _) => Some(Self::Mode(read(value)?.map(|ModeValue { mode }| mode))),
            ("DELETE_SUBJECT", _) => {
                Some(Self::DeleteSubject(read(value)?.map(|DeleteValue { version }| version)))
            }
            ("CLEAR_SUBJECT", _) => value.map(|_| Self::ClearSubject),
            ("CONTEXT", _) => Some(Self::Context { exists: value.is_some() }),
            ("NOOP", _) => read(value)?.map(|NoopValue { highest_id }| Self::HighestId(highest_id)),
            _ => None,
        };
        let context = key.context.as_deref().unwrap_or(DEFAULT_CONTEXT);
        Ok(record.map(|record| (qualified(context, key.subject.as_deref().unwrap_or(GLOBAL)), record)))
    }

    pub(crate) fn encode(&self, scope: &str) -> LogRecord {
        let mut names = match self {
            Self::Context { .. } => {
                json!({"tenant": "default", "context": crate::subject::context_of(scope)})
            }
            Self::Version(version, _) => json!({"subject": scope, "version": version}),
            _ if scope == GLOBAL => json!({}),
            _ => json!({"subject": scope}),
        };
        let (keytype, fields) = match self {
            Self::Version(_, stored) => ("SCHEMA", stored.as_deref().map(StoredSchema::fields)),
            Self::Config(config) => ("CONFIG", config.as_ref().map(|config| json!(config))),
            Self::Mode(mode) => ("MODE", mode.map(|mode| json!({"mode": mode}))),
            Self::DeleteSubject(version) => {
                ("DELETE_SUBJECT", version.map(|version| json!({"version": version})))
            }
            Self::ClearSubject => ("CLEAR_SUBJECT", Some(json!({}))),
            Self::Context { exists } => ("CONTEXT", exists.then(|| json!({}))),
            Self::HighestId(id) => ("NOOP", Some(json!({"highestId": id}))),
        };
        let value = fields.map(|fields| with_fields(names.clone(), &fields).to_string().into());
        names["magic"] = u8::from(keytype == "SCHEMA").into();
        LogRecord { key: with_fields(json!({"keytype": keytype}), &names).to_string().into(), value }
    }
}

impl StoredSchema {
    fn fields(&self) -> Value {
        let mut fields = with_fields(json!({"id": self.id}), &self.content);
        if self.guid != self.content.guid() {
            fields["md5"] = BASE64.encode(self.guid).into();
        }
        fields["deleted"] = self.is_deleted.into();
        fields
    }
}
