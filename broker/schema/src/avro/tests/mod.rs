//! Avro through the crate's public interface.

mod compatibility;
mod limits;
mod texts;
mod values;

use serde_json::{Value, json};

use crate::{Budget, Import, Policy, Schema, SchemaError, SchemaType};

fn parse(text: &str) -> Result<Schema, SchemaError> {
    Schema::parse(SchemaType::Avro, text, &[])
}

fn schema(value: &Value) -> Schema {
    parse(&value.to_string()).unwrap()
}

fn import(value: &Value) -> Import {
    Import { name: value["name"].to_string(), text: value.to_string().into() }
}

fn record(name: &str, fields: Value) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

/// A record whose only field is `held`.
fn holder(name: &str, held: Value) -> Value {
    record(name, json!([{"name": "held", "type": held}]))
}

fn with(mut object: Value, key: &str, value: Value) -> Value {
    object[key] = value;
    object
}

fn problems(reader: &Schema, writer: &Schema) -> Vec<String> {
    reader.problems_reading(writer, Policy::Strict, &mut Budget::default()).unwrap()
}

fn encode(schema: &Schema, value: &Value) -> Result<Vec<u8>, SchemaError> {
    let mut out = Vec::new();
    schema.encode(value, &mut out, &mut Budget::default()).map(|()| out)
}
