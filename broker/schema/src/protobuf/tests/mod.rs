//! Protobuf schemas as their users see them.

mod compatibility;
mod descriptors;
mod limits;
mod texts;
mod values;

use serde_json::Value;

use super::ProtobufSchema;
use crate::{Budget, Import, SchemaError};

/// Every construct of proto2, in its canonical text.
const EVERYTHING: &str = include_str!("everything.proto");

fn schema(text: &str) -> ProtobufSchema {
    ProtobufSchema::parse(text, &[]).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn proto3(body: &str) -> String {
    format!("syntax = 'proto3'; {body}")
}

fn import(name: &str, text: &str) -> Import {
    Import { name: name.into(), text: text.into() }
}

fn encode(schema: &ProtobufSchema, value: &Value) -> Result<Vec<u8>, SchemaError> {
    let mut bytes = Vec::new();
    schema.encode(value, &mut bytes, &mut Budget::default()).map(|()| bytes)
}

fn decode(schema: &ProtobufSchema, bytes: &[u8]) -> Result<Value, SchemaError> {
    schema.decode(bytes, &mut Budget::default())
}

fn problems(reader: &ProtobufSchema, writer: &ProtobufSchema) -> Vec<String> {
    reader.problems_reading(writer, &mut Budget::default()).unwrap()
}
