//! `ottla consume --schema`: turns keys and values that name a schema into JSON.

use std::collections::HashMap;

use bytes::Bytes;
use ottla_client::records::Consumed;
use ottla_schema::framing::{self, SchemaMark};
use ottla_schema::{Budget, Schema};
use serde_json::Value;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::shapes::Definition;
use super::{Registry, escaped};
use crate::failure::Failure;
use crate::output::visible;
use crate::profile::Session;

/// Schemas that are remembered, with those that do not exist. Binary keys can look like any number of ids.
const REMEMBERED_MAX: usize = 10_000;

/// A record's key and value as JSON, where they could be decoded.
#[derive(Debug, Default)]
pub(crate) struct Decoded {
    pub(crate) key: Option<Box<RawValue>>,
    pub(crate) value: Option<Box<RawValue>>,
}

/// A mark, and the subject that tells which context an id is from.
type Named = (SchemaMark, String);

/// Decodes records, and asks for each schema once.
pub(crate) struct Decoder<'a> {
    session: &'a Session,
    registry: Registry,
    /// With the reason, for those that cannot be used.
    schemas: HashMap<Named, Result<Schema, String>>,
}

impl<'a> Decoder<'a> {
    pub(crate) async fn new(session: &'a Session) -> Result<Self, Failure> {
        Ok(Self { session, registry: Registry::connect(session).await?, schemas: HashMap::new() })
    }

    /// Fails only if the registry does not answer: one bad record must not keep a group from the next ones.
    pub(crate) async fn decode(&mut self, record: &Consumed) -> Result<Decoded, Failure> {
        let key = self.side(record, "key", record.key.as_ref(), framing::KEY_HEADER).await?;
        let value = self.side(record, "value", record.value.as_ref(), framing::VALUE_HEADER).await?;
        // Not for keys: many are binary numbers, which begin with a zero as an id does.
        if let Some(Err(reason)) = &value {
            let Consumed { topic, partition, offset, .. } = record;
            let reason = visible(reason, |_| false);
            eprintln!("warning: cannot decode the value at offset {offset} of {topic}-{partition}: {reason}");
        }
        Ok(Decoded { key: key.and_then(Result::ok), value: value.and_then(Result::ok) })
    }

    /// `None`: it names no schema.
    async fn side(
        &mut self,
        record: &Consumed,
        side: &str,
        field: Option<&Bytes>,
        header_name: &str,
    ) -> Result<Option<Result<Box<RawValue>, String>>, Failure> {
        let header = record.headers.iter().rfind(|(name, _)| name == header_name);
        let header = header.and_then(|(_, value)| value.as_deref());
        let Some(field) = field else { return Ok(None) };
        let framed = [header.unwrap_or_default(), field].concat();
        let Some((mark, payload)) = framing::split(&framed) else { return Ok(None) };
        let named = (mark, format!("{}-{side}", record.topic));
        self.remember(&named).await?;
        Ok(self.schemas.get(&named).map(|schema| {
            let schema = schema.as_ref().map_err(String::clone)?;
            schema.decode_json(payload, &mut Budget::default()).map_err(|error| error.to_string())
        }))
    }

    async fn remember(&mut self, named: &Named) -> Result<(), Failure> {
        if self.schemas.contains_key(named) {
            return Ok(());
        }
        let schema = match self.fetch(named).await {
            Ok(schema) => schema,
            // A consumer can run for longer than the broker that it first asked.
            Err(_) => {
                self.registry = Registry::connect(self.session).await?;
                self.fetch(named).await?
            }
        };
        if self.schemas.len() >= REMEMBERED_MAX {
            self.schemas.clear();
        }
        self.schemas.insert(named.clone(), schema);
        Ok(())
    }

    async fn fetch(&self, (mark, subject): &Named) -> Result<Result<Schema, String>, Failure> {
        let (kind, name) = match *mark {
            SchemaMark::Id(id @ ..1) => return Ok(Err(format!("{id} is not a schema ID"))),
            SchemaMark::Id(id) => ("ids", id.to_string()),
            SchemaMark::Guid(guid) => ("guids", Uuid::from_bytes(guid).to_string()),
        };
        let target = format!("/schemas/{kind}/{name}");
        let query = format!("subject={}&deleted=true", escaped(subject));
        let Some(definition) = self.registry.get_optional::<Definition>(&format!("{target}?{query}")).await?
        else {
            return Ok(Err(format!("schema {name} does not exist")));
        };
        let imports = if definition.references.is_empty() {
            Vec::new()
        } else {
            self.registry.imports(&self.referrer(*mark, &target, &query).await?, &definition).await?
        };
        let parsed = Schema::parse(definition.schema_type, &definition.schema, &imports);
        Ok(parsed.map_err(|error| format!("cannot parse schema {name}: {error}")))
    }

    /// A name in the context of the schema at `target`, in which its references are to be found.
    async fn referrer(&self, mark: SchemaMark, target: &str, query: &str) -> Result<String, Failure> {
        Ok(match mark {
            SchemaMark::Id(_) => {
                let subjects: Value = self.registry.get(&format!("{target}/subjects?{query}")).await?;
                subjects[0].as_str().unwrap_or_default().to_owned()
            }
            SchemaMark::Guid(_) => {
                let ids: Value = self.registry.get(&format!("{target}/ids")).await?;
                format!(":{}:", ids[0]["context"].as_str().unwrap_or("."))
            }
        })
    }
}
