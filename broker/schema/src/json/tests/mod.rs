//! JSON Schema through the crate's public interface.

mod compatibility;
mod limits;
mod texts;
mod values;

use serde_json::{Value, json};

use crate::{Budget, Import, Policy, Schema, SchemaError, SchemaType};

const DRAFT_4: &str = "http://json-schema.org/draft-04/schema#";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

fn parse(text: &str) -> Result<Schema, SchemaError> {
    Schema::parse(SchemaType::Json, text, &[])
}

fn schema(value: &Value) -> Schema {
    parse(&value.to_string()).unwrap()
}

fn with(mut object: Value, key: &str, value: impl Into<Value>) -> Value {
    object[key] = value.into();
    object
}

fn modern(object: Value) -> Value {
    with(object, "$schema", DRAFT_2020)
}

fn of(type_name: &str) -> Value {
    json!({"type": type_name})
}

fn problems(reader: &Value, writer: &Value, policy: Policy) -> Vec<String> {
    schema(reader).problems_reading(&schema(writer), policy, &mut Budget::default()).unwrap()
}

fn validate(schema: &Schema, value: &Value) -> Result<(), SchemaError> {
    schema.encode(value, &mut Vec::new(), &mut Budget::new(200_000))
}
