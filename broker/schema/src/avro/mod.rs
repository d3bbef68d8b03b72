//! Avro schemas, read, printed and compared as Java's Avro 1.12 does it.

mod check;
mod compatibility;
mod decode;
mod encode;
mod model;
mod numbers;
mod parse;
mod print;
#[cfg(test)]
mod tests;

use serde_json::Value;

use crate::{Budget, Import, SchemaError};
use model::{Kind, Types};
use print::Style;

/// How deeply the types of one value may nest. Only recursive types get near it.
const MAX_VALUE_DEPTH: usize = 200;

/// The depth of what lies in a value at `depth`.
fn deeper(depth: usize) -> Result<usize, SchemaError> {
    if depth == MAX_VALUE_DEPTH {
        return Err(SchemaError::TooComplex(format!(
            "the value is nested more than {MAX_VALUE_DEPTH} levels deep"
        )));
    }
    Ok(depth + 1)
}

#[derive(Debug)]
pub(crate) struct AvroSchema {
    types: Types,
    canonical_text: String,
}

impl AvroSchema {
    pub(crate) fn parse(text: &str, imports: &[Import], budget: &mut Budget) -> Result<Self, SchemaError> {
        let types = parse::parse(text, imports, budget)?;
        // Printing moves a definition to its first use, which can nest too deeply to be read again.
        let canonical_text = print::print(&types, Style::Canonical)?;
        Ok(Self { types, canonical_text })
    }

    pub(crate) fn check_new(&self) -> Result<(), SchemaError> {
        check::names_and_defaults(&self.types)
    }

    pub(crate) fn canonical_text(&self) -> String {
        self.canonical_text.clone()
    }

    pub(crate) fn normalized_text(&self) -> String {
        // It nests no deeper than the canonical text, which could be printed.
        print::print(&self.types, Style::Normalized).unwrap_or_else(|_| self.canonical_text())
    }

    pub(crate) fn formatted(&self, format: &str) -> Option<String> {
        format.eq_ignore_ascii_case("resolved").then(|| print::print(&self.types, Style::Resolved).ok())?
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        self.types[self.types.root].named.as_ref().map(|named| named.name.full().to_owned())
    }

    pub(crate) fn field_names(&self) -> Vec<String> {
        match &self.types[self.types.root].kind {
            Kind::Record { fields, .. } => fields.keys().cloned().collect(),
            _ => Vec::new(),
        }
    }

    pub(crate) fn problems_reading(
        &self,
        writer: &Self,
        budget: &mut Budget,
    ) -> Result<Vec<String>, SchemaError> {
        compatibility::problems(&self.types, &writer.types, budget)
    }

    pub(crate) fn encode(
        &self,
        value: &Value,
        out: &mut Vec<u8>,
        budget: &mut Budget,
    ) -> Result<(), SchemaError> {
        encode::encode(&self.types, value, out, budget)
    }

    pub(crate) fn decode(&self, bytes: &[u8], budget: &mut Budget) -> Result<Value, SchemaError> {
        decode::decode(&self.types, bytes, budget)
    }
}
