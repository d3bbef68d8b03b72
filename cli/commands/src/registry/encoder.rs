//! `ottla produce --schema`: turns JSON into the bytes that a serializer would write.

use bytes::Bytes;
use clap::Args;
use ottla_client::records::NewRecord;
use ottla_schema::{Budget, Schema, framing};

use super::shapes::Version;
use super::{Registry, version_path};
use crate::failure::Failure;
use crate::profile::Session;

/// The arguments that choose schemas.
#[derive(Debug, Args)]
pub(crate) struct SchemaChoice {
    /// Read values as JSON, and encode them with a schema from the registry
    #[arg(long)]
    pub(crate) schema: bool,
    /// Use this subject for values [default: TOPIC-value]
    #[arg(long, value_name = "SUBJECT", requires = "schema")]
    subject: Option<String>,
    /// Use this version of the subject for values [default: the latest]
    #[arg(long, value_name = "N", requires = "schema", value_parser = clap::value_parser!(i32).range(1..))]
    schema_version: Option<i32>,
    /// Read keys as JSON, and encode them with the latest schema of their subject
    #[arg(long)]
    pub(crate) key_schema: bool,
    /// Use this subject for keys [default: TOPIC-key]
    #[arg(long, value_name = "SUBJECT", requires = "key_schema")]
    key_subject: Option<String>,
}

/// The schemas of keys and values. A side without one stays as it is.
#[derive(Debug, Default)]
pub(crate) struct Encoder {
    key: Option<Chosen>,
    value: Option<Chosen>,
}

#[derive(Debug)]
struct Chosen {
    id: i32,
    schema: Schema,
    /// `version 2 of orders-value`.
    name: String,
}

impl Encoder {
    /// Asks the registry only if a schema is wanted.
    pub(crate) async fn new(session: &Session, topic: &str, choice: &SchemaChoice) -> Result<Self, Failure> {
        let mut encoder = Self::default();
        if !choice.schema && !choice.key_schema {
            return Ok(encoder);
        }
        let registry = Registry::connect(session).await?;
        if choice.key_schema {
            let subject = choice.key_subject.clone().unwrap_or_else(|| format!("{topic}-key"));
            encoder.key = Some(Chosen::fetch(&registry, &subject, None).await?);
        }
        if choice.schema {
            let subject = choice.subject.clone().unwrap_or_else(|| format!("{topic}-value"));
            encoder.value = Some(Chosen::fetch(&registry, &subject, choice.schema_version).await?);
        }
        Ok(encoder)
    }

    /// Replaces JSON text by its encoding. A key or value that is absent stays absent.
    pub(crate) fn encode(&self, mut record: NewRecord) -> Result<NewRecord, String> {
        for (side, chosen, field, header) in [
            ("key", &self.key, &mut record.key, framing::KEY_HEADER),
            ("value", &self.value, &mut record.value, framing::VALUE_HEADER),
        ] {
            if let (Some(chosen), Some(text)) = (chosen, field) {
                *text = chosen.encode(text).map_err(|reason| format!("the {side} {reason}"))?;
                // A copied record may name its old schema there, and readers look at the header first.
                record.headers.retain(|(name, _)| name != header);
            }
        }
        Ok(record)
    }
}

impl Chosen {
    async fn fetch(registry: &Registry, subject: &str, version: Option<i32>) -> Result<Self, Failure> {
        let Version { subject, version, id, definition, .. } =
            registry.get(&version_path(subject, version)).await?;
        let name = format!("version {version} of {subject}");
        let imports = registry.imports(&subject, &definition).await?;
        let schema = Schema::parse(definition.schema_type, &definition.schema, &imports)
            .map_err(|error| Failure::new(format!("cannot parse {name}: {error}")))?;
        Ok(Self { id, schema, name })
    }

    fn encode(&self, text: &[u8]) -> Result<Bytes, String> {
        let value = ottla_json::from_slice(text).map_err(|error| format!("is not valid JSON: {error}"))?;
        let mut bytes = framing::prefix(self.id).to_vec();
        self.schema
            .encode_json(value, &mut bytes, &mut Budget::default())
            .map_err(|error| format!("does not match {}: {error}", self.name))?;
        Ok(bytes.into())
    }
}
