//! A parsed schema of any type.

use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::avro::AvroSchema;
use crate::budget::BYTES_PER_STEP;
use crate::json::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::{Budget, Import, Policy, SchemaError, SchemaType};

/// Bytes that a parser reads for one step of a budget.
const PARSED_BYTES_PER_STEP: usize = 4;
/// The memory that an ordinary schema takes for each byte of its text.
const MEMORY_BYTES_PER_TEXT_BYTE: usize = 20;

/// A parsed schema with everything that it refers to.
#[derive(Debug)]
pub struct Schema {
    parsed: Parsed,
    /// Without compiled patterns.
    memory_bytes: usize,
}

#[derive(Debug)]
enum Parsed {
    Avro(Box<AvroSchema>),
    Json(Box<JsonSchema>),
    Protobuf(Box<ProtobufSchema>),
}

/// Does the same with a schema of whichever type.
macro_rules! with_any_type {
    ($schema:expr, $parsed:ident => $action:expr) => {
        match &$schema.parsed {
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
        Self::parse_within(schema_type, text, imports, &mut Budget::default())
    }

    /// Does the same and pays from `budget`. Use it wherever one request can parse many schemas.
    pub fn parse_within(
        schema_type: SchemaType,
        text: &str,
        imports: &[Import],
        budget: &mut Budget,
    ) -> Result<Self, SchemaError> {
        let text_bytes =
            text.len() + imports.iter().map(|import| import.name.len() + import.text.len()).sum::<usize>();
        budget.spend(1 + text_bytes / PARSED_BYTES_PER_STEP)?;
        // The price of the text includes one step for each byte. Ordinary schemas need no more.
        let (parsed, steps) = budget.with_prepaid(text_bytes, |budget| match schema_type {
            SchemaType::Avro => AvroSchema::parse(text, imports, budget).map(Box::new).map(Parsed::Avro),
            SchemaType::Json => JsonSchema::parse(text, imports, budget).map(Box::new).map(Parsed::Json),
            SchemaType::Protobuf => {
                ProtobufSchema::parse_within(text, imports, budget).map(Box::new).map(Parsed::Protobuf)
            }
        });
        let memory_bytes =
            (text_bytes * MEMORY_BYTES_PER_TEXT_BYTE).max(steps.saturating_mul(BYTES_PER_STEP));
        Ok(Self { parsed: parsed?, memory_bytes })
    }

    /// An estimate of its memory. It grows when a JSON schema compiles its patterns.
    pub fn memory_bytes(&self) -> usize {
        match &self.parsed {
            Parsed::Json(parsed) => self.memory_bytes + parsed.pattern_steps() * BYTES_PER_STEP,
            Parsed::Avro(_) | Parsed::Protobuf(_) => self.memory_bytes,
        }
    }

    /// Checks what only a schema that is registered now must satisfy, such as defaults that fit.
    pub fn check_new(&self) -> Result<(), SchemaError> {
        with_any_type!(self, parsed => parsed.check_new())
    }

    /// The language that the schema is written in.
    pub fn schema_type(&self) -> SchemaType {
        match self.parsed {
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
        match &self.parsed {
            Parsed::Avro(parsed) => parsed.formatted(format),
            Parsed::Json(_) => None,
            Parsed::Protobuf(parsed) => parsed.formatted(format),
        }
    }

    /// The name that subjects are made of: Avro's full name, the title of a JSON schema, or the
    /// Protobuf message at `message_indexes` (the first, if there are none).
    pub fn record_name(&self, message_indexes: &[u32]) -> Option<String> {
        match &self.parsed {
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
        match (&self.parsed, &writer.parsed) {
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

    #[test]
    fn short_texts_that_stand_for_much_are_paid_for_and_weighed() {
        let aliases: Vec<_> = (0..200).map(|number| format!("A{number}")).collect();
        let names = serde_json::json!({"type": "fixed", "size": 1, "name": "F", "namespace": "a".repeat(2000), "aliases": aliases});
        let nested = format!(r#"{}{{"x":{:?}}}{}"#, r#"{"allOf":["#.repeat(40), [0; 200], "]}".repeat(40));
        for (schema_type, text) in [
            (SchemaType::Avro, names.to_string()),
            (SchemaType::Json, nested),
            (SchemaType::Protobuf, "import 'google/protobuf/descriptor.proto';".to_owned()),
        ] {
            let refused = Schema::parse_within(schema_type, &text, &[], &mut Budget::new(text.len() as u64));
            assert!(matches!(refused, Err(SchemaError::TooComplex(_))), "{schema_type:?}");
            let memory_bytes = Schema::parse(schema_type, &text, &[]).unwrap().memory_bytes();
            assert!(memory_bytes > 100 * text.len(), "{schema_type:?}");
        }
    }

    #[test]
    fn ordinary_schemas_cost_only_their_text() {
        for (schema_type, text) in [
            (
                SchemaType::Avro,
                r#"{"type":"record","name":"com.shop.Order","fields":[{"name":"id","type":"long"}]}"#,
            ),
            (
                SchemaType::Json,
                r#"{"type":"object","properties":{"id":{"type":"integer"},"note":{"type":"string"}}}"#,
            ),
            (
                SchemaType::Protobuf,
                "syntax = \"proto3\";\npackage shop;\n\nmessage Order {\n  int64 id = 1;\n}\n",
            ),
        ] {
            let mut budget = Budget::new((1 + text.len() / PARSED_BYTES_PER_STEP) as u64);
            assert!(Schema::parse_within(schema_type, text, &[], &mut budget).is_ok(), "{schema_type:?}");
            assert!(budget.spend(1).is_err());
        }
    }

    #[test]
    fn compiled_patterns_add_to_the_weight() {
        let schema = Schema::parse(SchemaType::Json, r#"{"pattern":"a"}"#, &[]).unwrap();
        let before = schema.memory_bytes();
        schema.encode(&"a".into(), &mut Vec::new(), &mut Budget::default()).unwrap();
        assert!(schema.memory_bytes() > before + 100_000);
    }
}
