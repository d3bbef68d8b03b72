//! Converts keys and values between the JSON of requests and the bytes of records.

use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use ottla_coordinator_runtime::schemas::ParsedSchema;
use ottla_registry::Located;
use ottla_schema::framing::{self, SchemaMark};
use ottla_schema::{Budget, SchemaType};
use serde_json::value::RawValue;

use crate::client::Client;
use crate::error::{Code, Result};
use crate::limits::TREE_TEXT_BYTES_MAX;

/// Writes padding, and reads with or without it.
pub(crate) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Binary,
    Json,
    String,
    Schema(SchemaType),
}

impl Format {
    pub(crate) const NAMES: &str = "binary, json, string, avro, jsonschema or protobuf";

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Binary => "binary",
            Self::Json => "json",
            Self::String => "string",
            Self::Schema(SchemaType::Avro) => "avro",
            Self::Schema(SchemaType::Json) => "jsonschema",
            Self::Schema(SchemaType::Protobuf) => "protobuf",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        let with_schema = [SchemaType::Avro, SchemaType::Json, SchemaType::Protobuf].map(Self::Schema);
        [Self::Binary, Self::Json, Self::String]
            .into_iter()
            .chain(with_schema)
            .find(|format| format.name().eq_ignore_ascii_case(name))
    }

    pub(crate) fn media_type(self) -> String {
        format!("application/vnd.kafka.{}.v2+json", self.name())
    }

    pub(crate) fn from_media_type(media_type: &str) -> Option<Self> {
        Self::from_name(media_type.strip_prefix("application/vnd.kafka.")?.strip_suffix(".v2+json")?)
    }
}

/// Lends parsed schemas to work that has its turn to compute.
pub(crate) trait Schemas {
    /// Parsing is paid from `budget`.
    fn parsed(&self, schema: &Located, budget: &mut Budget) -> Result<ParsedSchema>;
}

impl Schemas for Client {
    fn parsed(&self, schema: &Located, budget: &mut Budget) -> Result<ParsedSchema> {
        Ok(self.context.schemas.parsed(schema, budget)?)
    }
}

/// In tests, every ID names this Avro schema.
#[cfg(test)]
impl Schemas for &str {
    fn parsed(&self, _: &Located, _: &mut Budget) -> Result<ParsedSchema> {
        Ok(ottla_schema::Schema::parse(SchemaType::Avro, self, &[]).unwrap().into())
    }
}

/// Makes the bytes of a key or value.
#[derive(Clone)]
pub(crate) enum Encoder {
    Binary,
    Json,
    String,
    Schema(Located),
}

impl Encoder {
    /// The encoder of a format that needs no schema.
    pub(crate) fn plain(format: Format) -> Option<Self> {
        match format {
            Format::Binary => Some(Self::Binary),
            Format::Json => Some(Self::Json),
            Format::String => Some(Self::String),
            Format::Schema(_) => None,
        }
    }

    /// The encoder of a registered schema, which must be of the format that the client expects.
    pub(crate) async fn of_schema(
        client: &Client,
        id: i32,
        subject: &str,
        expected: Option<Format>,
    ) -> Result<Self> {
        let encoder = Self::Schema(client.context.schemas.find(SchemaMark::Id(id), subject).await?);
        match expected {
            Some(expected) if expected != encoder.format() => {
                let (found, expected) = (encoder.format().name(), expected.name());
                Err(Code::INVALID_SCHEMA.because(format!("schema {id} is {found}, not {expected}")))
            }
            _ => Ok(encoder),
        }
    }

    pub(crate) fn format(&self) -> Format {
        match self {
            Self::Binary => Format::Binary,
            Self::Json => Format::Json,
            Self::String => Format::String,
            Self::Schema(Located { schema_type, .. }) => Format::Schema(*schema_type),
        }
    }

    pub(crate) fn schema_id(&self) -> Option<i32> {
        if let Self::Schema(Located { id, .. }) = self { Some(*id) } else { None }
    }

    pub(crate) fn encode(
        &self,
        data: &RawValue,
        schemas: &impl Schemas,
        budget: &mut Budget,
    ) -> Result<Bytes> {
        let string = || ottla_json::from_str::<String>(data.get()).ok();
        let bytes = match self {
            Self::Binary => string()
                .and_then(|text| BASE64.decode(text).ok())
                .ok_or_else(|| Code::INVALID_PAYLOAD.because("binary data must be a base64 string"))?,
            // A key has one partition, however it was formatted.
            Self::Json => ottla_json::compact(data.get().as_bytes()),
            Self::String => string()
                .ok_or_else(|| Code::INVALID_PAYLOAD.because("the data must be a string"))?
                .into_bytes(),
            Self::Schema(found @ Located { id, .. }) => {
                if data.get().len() > TREE_TEXT_BYTES_MAX {
                    return Err(Code::TOO_LARGE.because(format!(
                        "a key or value with a schema must not exceed {TREE_TEXT_BYTES_MAX} bytes of JSON"
                    )));
                }
                let schema = schemas.parsed(found, budget)?;
                let mut bytes = framing::prefix(*id).to_vec();
                schema.encode_json(data, &mut bytes, budget).map_err(|error| {
                    Code::SCHEMA_MISMATCH.because(format!("the data does not match schema {id}: {error}"))
                })?;
                bytes
            }
        };
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_makes_its_bytes() {
        let encode = |encoder: &Encoder, text: &str| {
            encoder.encode(serde_json::from_str(text).unwrap(), &"\"long\"", &mut Budget::default())
        };
        let avro = Encoder::Schema(Located { id: 7, ..Located::default() });
        assert_eq!(encode(&Encoder::Binary, "\"aGk\"").unwrap(), "hi");
        assert_eq!(encode(&Encoder::String, "\"hi\"").unwrap(), "hi");
        assert_eq!(encode(&Encoder::Json, "\"hi\"").unwrap(), "\"hi\"");
        assert_eq!(*encode(&avro, "1").unwrap(), [0, 0, 0, 0, 7, 2]);
        assert_eq!(encode(&avro, "\"hi\"").unwrap_err().code, Code::SCHEMA_MISMATCH);
        assert_eq!(encode(&Encoder::Binary, "\"!\"").unwrap_err().code, Code::INVALID_PAYLOAD);
    }

    #[test]
    fn trees_are_limited_in_size_and_depth() {
        let encoder = Encoder::Schema(Located { id: 7, ..Located::default() });
        let schema = r#"{"type": "map", "values": "string"}"#;
        let encode =
            |text: &str| encoder.encode(serde_json::from_str(text).unwrap(), &schema, &mut Budget::default());
        let status = |text: &str| encode(text).unwrap_err().status();
        assert_eq!(status(&format!("\"{}\"", "x".repeat(TREE_TEXT_BYTES_MAX))), 413);
        assert_eq!(status(&("[".repeat(100_000) + &"]".repeat(100_000))), 422);
        assert_eq!(status(r#"{"\u0024serde_json::private::RawValue": "{}"}"#), 422);
        assert!(encode(r#"{"$ref": "\n"}"#).is_ok());
    }
}
