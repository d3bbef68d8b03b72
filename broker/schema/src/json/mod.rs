//! JSON Schema, from draft 4 to 2020-12.
//!
//! `format` and the `content` keywords only describe a value. `$dynamicRef` and `$recursiveRef` lead to
//! where a `$ref` would.

mod compatibility;
mod model;
mod parse;
mod patterns;
mod references;
#[cfg(test)]
mod tests;
mod uri;
mod validate;
mod values;

use serde_json::Value;

use crate::budget::STEPS_PER_VALUE;
use crate::document::{Comments, Document};
use crate::{Budget, Import, Policy, SchemaError};
use model::Graph;

#[derive(Debug)]
pub(crate) struct JsonSchema {
    canonical_text: String,
    title: Option<String>,
    field_names: Vec<String>,
    graph: Graph,
}

impl JsonSchema {
    pub(crate) fn parse(text: &str, imports: &[Import], budget: &mut Budget) -> Result<Self, SchemaError> {
        // The documents are not kept, and the price of the text covers the time to read them. So they share
        // a limit of their own, and add nothing to the weight of the schema.
        let mut room = Budget::default();
        let mut read = |text: &str| Document::parse(text, Comments::Refused, &mut room);
        let document = read(text)?;
        if !matches!(document, Document::Object(_) | Document::Boolean(_)) {
            return Err(SchemaError::Invalid("a JSON schema must be an object, true or false".into()));
        }
        let imports = imports
            .iter()
            .map(|import| Ok((import.name.as_str(), read(&import.text)?)))
            .collect::<Result<Vec<_>, SchemaError>>()?;
        let properties = document.get("properties").and_then(Document::as_object);
        Ok(Self {
            graph: parse::parse(&document, &imports, budget)?,
            canonical_text: document.to_string(),
            title: document.text_of("title").map(str::to_owned),
            field_names: properties.into_iter().flatten().map(|(name, _)| name.clone()).collect(),
        })
    }

    pub(crate) fn pattern_steps(&self) -> usize {
        self.graph.patterns.kept_steps()
    }

    pub(crate) fn check_new(&self) -> Result<(), SchemaError> {
        self.graph.first_flaw.clone().map_or(Ok(()), |flaw| Err(SchemaError::Invalid(flaw)))
    }

    pub(crate) fn canonical_text(&self) -> String {
        self.canonical_text.clone()
    }

    pub(crate) fn normalized_text(&self) -> String {
        // The document takes many times the memory of its text, so it is read again and not kept.
        Document::parse(&self.canonical_text, Comments::Refused, &mut Budget::default())
            .map_or_else(|_| self.canonical_text(), |document| document.sorted().to_string())
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        self.title.clone()
    }

    pub(crate) fn field_names(&self) -> Vec<String> {
        self.field_names.clone()
    }

    pub(crate) fn problems_reading(
        &self,
        writer: &Self,
        policy: Policy,
        budget: &mut Budget,
    ) -> Result<Vec<String>, SchemaError> {
        compatibility::problems(&self.graph, &writer.graph, policy, budget)
    }

    pub(crate) fn encode(
        &self,
        value: &Value,
        out: &mut Vec<u8>,
        budget: &mut Budget,
    ) -> Result<(), SchemaError> {
        validate::validate(&self.graph, value, budget)?;
        let text = value.to_string();
        out.extend(text.as_bytes());
        budget.spend_on_bytes(text.len())
    }

    /// Does not validate: serializers do not by default, and what they wrote must stay readable.
    #[expect(clippy::unused_self, reason = "schemas of all types decode through the same method")]
    pub(crate) fn decode(&self, bytes: &[u8], budget: &mut Budget) -> Result<Value, SchemaError> {
        // An upper bound of the values, known before any is made. A new list has room for several.
        let values = bytes.iter().map(|byte| match byte {
            b'[' | b'{' => 3,
            b',' => 1,
            _ => 0,
        });
        budget.spend(values.sum::<usize>().saturating_mul(STEPS_PER_VALUE))?;
        budget.spend_on_bytes(bytes.len())?;
        ottla_json::from_slice(bytes)
            .map_err(|error| SchemaError::Mismatch(format!("the data is not JSON: {error}")))
    }
}
