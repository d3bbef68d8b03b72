//! `ottla schema get (SUBJECT | --id ID)`.

use clap::Args;
use ottla_schema::SchemaType;
use serde::Serialize;
use serde_json::Value;

use crate::profile::Session;
use crate::registry::shapes::{Definition, Reference, Version};
use crate::registry::{Registry, version_path};

/// The arguments.
#[derive(Debug, Args)]
#[command(
    disable_version_flag = true,
    after_help = "Examples:
  ottla schema get orders-value > order.avsc
  ottla schema get orders-value --version 2 --output json
  ottla schema get --id 7"
)]
pub(crate) struct Get {
    /// Print a schema from this subject
    #[arg(required_unless_present = "id", value_parser = super::subject)]
    subject: Option<String>,
    /// Print this version, even if it is soft-deleted [default: the latest]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    version: Option<i32>,
    /// Print the schema with this ID
    #[arg(long, conflicts_with_all = ["subject", "version"], value_parser = clap::value_parser!(i32).range(0..))]
    id: Option<i32>,
}

#[derive(Debug, Serialize)]
struct Document {
    /// Null with `--id`, as are `version` and `deleted`: several subjects can have the schema.
    subject: Option<String>,
    version: Option<i32>,
    deleted: Option<bool>,
    id: i32,
    r#type: SchemaType,
    schema: String,
    references: Vec<Reference>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
}

impl Document {
    fn new(id: i32, definition: Definition) -> Self {
        let Definition { schema, schema_type, references, metadata, rule_set } = definition;
        Self {
            subject: None,
            version: None,
            deleted: None,
            id,
            r#type: schema_type,
            schema,
            references,
            metadata,
            rule_set,
        }
    }
}

impl Get {
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let registry = Registry::connect(session).await?;
        let document = if let Some(id) = self.id {
            Document::new(id, registry.get(&format!("/schemas/ids/{id}")).await?)
        } else {
            let subject = self.subject.as_deref().unwrap_or_default();
            let Version { subject, version, id, deleted, definition, .. } = match self.version {
                Some(version) => registry.any_version(subject, version).await?,
                None => registry.get(&version_path(subject, None)).await?,
            };
            let (subject, version, deleted) = (Some(subject), Some(version), Some(deleted));
            Document { subject, version, deleted, ..Document::new(id, definition) }
        };
        session.output.show(&document, |document| indented(&document.schema))
    }
}

/// JSON on several lines, unless that would change how a number is written: the result must still be the same schema.
fn indented(text: &str) -> String {
    let is_exact = |value: &Value| serde_json::to_string(value).is_ok_and(|again| again == text);
    let value = ottla_json::from_str(text).ok().filter(is_exact);
    value.map_or_else(|| text.to_owned(), |value| format!("{value:#}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indenting_never_changes_a_schema() {
        assert_eq!(indented(r#"{"type":"int"}"#), "{\n  \"type\": \"int\"\n}");
        for text in [r#"{"maximum":1.50}"#, "message A {}\n"] {
            assert_eq!(indented(text), text);
        }
    }
}
