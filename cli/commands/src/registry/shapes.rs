//! The documents of the registry's API, and schemas in files.

use std::io::Read;
use std::path::Path;

use ottla_schema::SchemaType;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::failure::Failure;

/// The registry takes no larger request.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The compatibility levels.
pub(crate) const LEVELS: [&str; 7] =
    ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"];

/// Everything that a schema's id stands for.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Definition {
    pub(crate) schema: String,
    #[serde(default)]
    pub(crate) schema_type: SchemaType,
    #[serde(default)]
    pub(crate) references: Vec<Reference>,
    pub(crate) metadata: Option<Value>,
    pub(crate) rule_set: Option<Value>,
}

impl Definition {
    /// The body of a request that registers, looks up or checks it.
    pub(crate) fn to_request(&self) -> Value {
        json!({
            "schema": self.schema,
            "schemaType": self.schema_type,
            "references": self.references,
            "metadata": self.metadata,
            "ruleSet": self.rule_set,
        })
    }
}

/// A schema that another one uses.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Reference {
    /// What the text of the referring schema calls it.
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

impl Reference {
    /// The full name of its subject: without a context of its own, it is in that of the referring subject.
    pub(crate) fn subject_from(&self, referrer: &str) -> String {
        let context = referrer.strip_prefix(":.").and_then(|rest| rest.split_once(':'));
        match context {
            Some((context, _)) if !context.is_empty() && !self.subject.starts_with(":.") => {
                format!(":.{context}:{}", self.subject)
            }
            _ => self.subject.strip_prefix(":.:").unwrap_or(&self.subject).to_owned(),
        }
    }
}

/// A version of a subject.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(crate) struct Version {
    /// Empty in the answer to a registration.
    #[serde(default)]
    pub(crate) subject: String,
    pub(crate) version: i32,
    pub(crate) id: i32,
    #[serde(default)]
    pub(crate) deleted: bool,
    /// Other names of the subject; only in the list of all versions.
    #[serde(default)]
    pub(crate) aliases: Vec<String>,
    #[serde(flatten)]
    pub(crate) definition: Definition,
}

/// Whether a schema could be registered.
#[derive(Debug, Deserialize)]
pub(crate) struct Verdict {
    pub(crate) is_compatible: bool,
    #[serde(default)]
    pub(crate) messages: Vec<String>,
}

/// Of a config, only the compatibility level.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Level {
    pub(crate) compatibility_level: Option<String>,
}

/// One of some names of the API, as people type it: in any case, with dashes or underscores.
pub(crate) fn one_of(names: &[&str], text: &str) -> Result<String, String> {
    let name = text.to_ascii_uppercase().replace('-', "_");
    if names.contains(&name.as_str()) { Ok(name) } else { Err(format!("use one of: {}", names.join(", "))) }
}

/// A type as people type it.
pub(crate) fn schema_type(text: &str) -> Result<SchemaType, String> {
    SchemaType::from_name(&text.to_ascii_uppercase()).ok_or_else(|| "use avro, json or protobuf".to_owned())
}

/// The type of a schema for which none is given. A file that ends in `.json` can hold Avro too, and as JSON Schema that would
/// be refused or, worse, accept every value.
pub(crate) fn guess_type(file: &Path, text: &str) -> SchemaType {
    let is_json_schema = |document: Value| {
        document["type"] == "object"
            || ["$schema", "$ref", "oneOf", "anyOf", "allOf"]
                .iter()
                .any(|keyword| document.get(keyword).is_some())
    };
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("avsc") => SchemaType::Avro,
        Some("proto") => SchemaType::Protobuf,
        _ if ottla_json::from_str(text).is_ok_and(is_json_schema) => SchemaType::Json,
        _ if text.trim_start().starts_with(['{', '[', '"']) => SchemaType::Avro,
        _ => SchemaType::Protobuf,
    }
}

/// The text of a schema; `-` is standard input.
pub(crate) fn read_file(file: &Path) -> Result<String, Failure> {
    let cannot = |error: std::io::Error| Failure::new(format!("cannot read {}: {error}", file.display()));
    let input: Box<dyn Read> = if file == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(file).map_err(cannot)?)
    };
    let text = std::io::read_to_string(input.take(FILE_BYTES_MAX + 1)).map_err(cannot)?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(Failure::new(format!("{} is larger than {FILE_BYTES_MAX} bytes", file.display()))
            .hint("split the schema, and use references"));
    }
    if text.trim().is_empty() {
        return Err(Failure::new(format!("{} contains no schema", file.display())));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_follows_from_the_name_or_the_text() {
        for (file, text, expected) in [
            ("a.avsc", "broken", SchemaType::Avro),
            ("a.json", r#"{"type":"record"}"#, SchemaType::Avro),
            ("a.json", r#"{"type":"object"}"#, SchemaType::Json),
            ("-", r#"{"$schema":"x","type":"string"}"#, SchemaType::Json),
            ("-", r#" ["null","int"]"#, SchemaType::Avro),
            ("-", "message A {}", SchemaType::Protobuf),
        ] {
            assert_eq!(guess_type(Path::new(file), text), expected, "{text}");
        }
    }

    #[test]
    fn a_reference_is_in_the_context_of_its_referrer() {
        let to = |subject: &str| Reference { name: String::new(), subject: subject.to_owned(), version: 1 };
        assert_eq!(to("b").subject_from("a"), "b");
        assert_eq!(to("b").subject_from(":.dev:a"), ":.dev:b");
        assert_eq!(to(":.:b").subject_from(":.dev:a"), "b");
        assert_eq!(to(":.other:b").subject_from(":.dev:a"), ":.other:b");
    }

    #[test]
    fn a_file_that_is_too_large_is_refused_and_not_cut() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (bytes, is_taken) in [(0, false), (FILE_BYTES_MAX, true), (FILE_BYTES_MAX + 1, false)] {
            file.as_file().set_len(bytes).unwrap();
            assert_eq!(read_file(file.path()).is_ok(), is_taken, "{bytes}");
        }
    }
}
