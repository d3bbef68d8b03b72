//! A parsed schema of any type.

use std::sync::Arc;

use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::avro::AvroSchema;
use crate::json::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::{Budget, SchemaError, SchemaType};

/// The text of a schema that another one refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// What the referrer calls it: a full name (Avro), a URL (JSON Schema) or a path (Protobuf).
    pub name: String,
    /// The schema.
    pub text: Arc<str>,
}

/// How JSON schemas are compared. The other types have one set of rules.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Policy {
    /// An open object may have held anything under a name that its schema does not mention.
    #[default]
    Strict,
    /// Writers are trusted to write only what their schema mentions, and readers to skip the rest.
    Lenient,
}

/// A parsed schema with everything that it refers to.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(Box<AvroSchema>),
    Json(Box<JsonSchema>),
    Protobuf(Box<ProtobufSchema>),
}

/// Does the same with a schema of whichever type.
macro_rules! with_any_type {
    ($schema:expr, $parsed:ident => $action:expr) => {
        match &$schema.0 {
            Parsed::Avro($parsed) => $action,
            Parsed::Json($parsed) => $action,
            Parsed::Protobuf($parsed) => $action,
        }
    };
}

impl Schema {
    /// Parses `text`, leniently enough for what other registries have stored; see [`Self::check_new`].
    ///
    /// `imports` are all that it refers to, directly or not: dependencies first, each name once.
    pub fn parse(schema_type: SchemaType, text: &str, imports: &[Import]) -> Result<Self, SchemaError> {
        Ok(Self(match schema_type {
            SchemaType::Avro => Parsed::Avro(Box::new(AvroSchema::parse(text, imports)?)),
            SchemaType::Json => Parsed::Json(Box::new(JsonSchema::parse(text, imports)?)),
            SchemaType::Protobuf => Parsed::Protobuf(Box::new(ProtobufSchema::parse(text, imports)?)),
        }))
    }

    /// Checks what only a schema that is registered now must satisfy, such as defaults that fit.
    pub fn check_new(&self) -> Result<(), SchemaError> {
        with_any_type!(self, parsed => parsed.check_new())
    }

    /// The language that the schema is written in.
    pub fn schema_type(&self) -> SchemaType {
        match self.0 {
            Parsed::Avro(_) => SchemaType::Avro,
            Parsed::Json(_) => SchemaType::Json,
            Parsed::Protobuf(_) => SchemaType::Protobuf,
        }
    }

    /// The text that a registry stores, and that ids and guids depend on.
    pub fn canonical_text(&self) -> String {
        with_any_type!(self, parsed => parsed.canonical_text())
    }

    /// The text that is stored with `normalize`, in which more ways to say the same look alike.
    pub fn normalized_text(&self) -> String {
        with_any_type!(self, parsed => parsed.normalized_text())
    }

    /// The text in a format that a client asks for, if the schema's type has that format.
    pub fn formatted(&self, format: &str) -> Option<String> {
        match &self.0 {
            Parsed::Avro(parsed) => parsed.formatted(format),
            Parsed::Json(_) => None,
            Parsed::Protobuf(parsed) => parsed.formatted(format),
        }
    }

    /// The name that subjects are made of: Avro's full name, the title of a JSON schema, or the
    /// Protobuf message at `message_indexes` (the first, if there are none).
    pub fn record_name(&self, message_indexes: &[u32]) -> Option<String> {
        match &self.0 {
            Parsed::Avro(parsed) => parsed.record_name(),
            Parsed::Json(parsed) => parsed.record_name(),
            Parsed::Protobuf(parsed) => parsed.record_name(message_indexes),
        }
    }

    /// The names of the fields at the top level.
    pub fn field_names(&self) -> Vec<String> {
        with_any_type!(self, parsed => parsed.field_names())
    }

    /// What keeps this schema from reading data that was written with `writer`; empty if nothing does.
    pub fn problems_reading(
        &self,
        writer: &Self,
        policy: Policy,
        budget: &mut Budget,
    ) -> Result<Vec<String>, SchemaError> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.problems_reading(writer, budget),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.problems_reading(writer, policy, budget),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.problems_reading(writer, budget),
            _ => Ok(vec![format!(
                "a schema of type {} cannot read data written with one of type {}",
                self.schema_type().name(),
                writer.schema_type().name()
            )]),
        }
    }

    /// Appends all that follows [`crate::framing::prefix`] in a record that holds `json`. After an error `out` is as it was.
    ///
    /// It takes text because a tree rounds numbers, and a record with a JSON schema must keep their digits.
    pub fn encode_json(
        &self,
        json: &RawValue,
        out: &mut Vec<u8>,
        budget: &mut Budget,
    ) -> Result<(), SchemaError> {
        let length_before = out.len();
        self.encode(&ottla_json::from_str(json.get()).map_err(mismatch)?, out, budget)?;
        if self.schema_type() == SchemaType::Json {
            out.truncate(length_before);
            out.extend(ottla_json::compact(json.get().as_bytes()));
        }
        Ok(())
    }

    /// The reverse of [`Self::encode_json`], without white space. The budget also bounds the memory of the result.
    pub fn decode_json(&self, bytes: &[u8], budget: &mut Budget) -> Result<Box<RawValue>, SchemaError> {
        let value = self.decode(bytes, budget)?;
        match self.schema_type() {
            SchemaType::Json => ottla_json::from_slice(&ottla_json::compact(bytes)),
            SchemaType::Avro | SchemaType::Protobuf => to_raw_value(&value),
        }
        .map_err(mismatch)
    }

    pub(crate) fn encode(
        &self,
        value: &Value,
        out: &mut Vec<u8>,
        budget: &mut Budget,
    ) -> Result<(), SchemaError> {
        let length_before = out.len();
        with_any_type!(self, parsed => parsed.encode(value, out, budget))
            .inspect_err(|_| out.truncate(length_before))
    }

    pub(crate) fn decode(&self, bytes: &[u8], budget: &mut Budget) -> Result<Value, SchemaError> {
        with_any_type!(self, parsed => parsed.decode(bytes, budget))
    }
}

fn mismatch(error: serde_json::Error) -> SchemaError {
    SchemaError::Mismatch(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schemas_of_different_types_do_not_read_each_other() {
        let [avro, json] = [SchemaType::Avro, SchemaType::Json]
            .map(|schema_type| Schema::parse(schema_type, r#"{"type":"string"}"#, &[]).unwrap());
        let problems = avro.problems_reading(&json, Policy::Lenient, &mut Budget::default()).unwrap();
        assert_eq!(problems, ["a schema of type AVRO cannot read data written with one of type JSON"]);
    }

    #[test]
    fn numbers_in_json_records_keep_their_digits() {
        let schema = Schema::parse(SchemaType::Json, r#"{"type":"array"}"#, &[]).unwrap();
        let text = "[ 12345678901234567.89,\n18446744073709551617, 10.50 ]";
        let (mut out, exact) = (vec![7], "[12345678901234567.89,18446744073709551617,10.50]");
        schema.encode_json(serde_json::from_str(text).unwrap(), &mut out, &mut Budget::default()).unwrap();
        assert_eq!((out[0], &out[1..]), (7, exact.as_bytes()));
        assert_eq!(schema.decode_json(text.as_bytes(), &mut Budget::default()).unwrap().get(), exact);
    }

    #[test]
    fn a_refused_value_leaves_no_bytes_behind() {
        let schema = Schema::parse(SchemaType::Avro, r#"{"type":"array","items":"int"}"#, &[]).unwrap();
        let mut out = vec![7];
        assert!(schema.encode(&serde_json::json!([1, "two"]), &mut out, &mut Budget::default()).is_err());
        assert_eq!(out, [7]);
    }
}
