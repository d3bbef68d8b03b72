//! `ottla schema register SUBJECT FILE`, and `ottla schema check`, which only tries it.

use std::path::PathBuf;

use clap::Args;
use ottla_schema::SchemaType;
use serde::Serialize;

use crate::failure::{Failure, Silent};
use crate::output;
use crate::profile::Session;
use crate::registry::Registry;
use crate::registry::shapes::{self, Definition, Reference};

/// What the registry takes for the latest version.
const LATEST: i32 = -1;

/// A schema for a subject.
#[derive(Debug, Args)]
struct Candidate {
    /// Name of the subject; serializers use TOPIC-value and TOPIC-key by default
    #[arg(value_parser = super::subject)]
    subject: String,
    /// File containing the schema; - reads standard input
    file: PathBuf,
    /// Read the file as avro, json (JSON Schema) or protobuf [default: detected from its name and content]
    #[arg(long = "type", value_name = "TYPE", value_parser = shapes::schema_type)]
    schema_type: Option<SchemaType>,
    /// Map an Avro name, a $ref or an import to a subject (the latest version by default); repeatable
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    references: Vec<Reference>,
}

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla schema register orders-value order.avsc
  ottla schema register payments-value payment.proto --reference money.proto=money:1")]
pub(crate) struct Register {
    #[command(flatten)]
    candidate: Candidate,
    /// Normalize the schema before storing it, so that the order of properties or imports does not matter
    #[arg(long)]
    normalize: bool,
}

/// The arguments.
#[derive(Debug, Args)]
#[command(
    disable_version_flag = true,
    after_help = "Example:
  ottla schema check orders-value order.avsc

The exit code is 1 if the schema is not valid or not compatible."
)]
pub(crate) struct Check {
    #[command(flatten)]
    candidate: Candidate,
    /// Compare only with this version [default: all versions that the compatibility level requires]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    version: Option<i32>,
}

#[derive(Debug, Serialize)]
struct Registered<'a> {
    subject: &'a str,
    version: i32,
    id: i32,
    r#type: SchemaType,
}

#[derive(Debug, Serialize)]
struct Checked<'a> {
    subject: &'a str,
    compatible: bool,
    problems: Vec<String>,
}

fn reference(text: &str) -> Result<Reference, &'static str> {
    let parts = text.split_once('=').filter(|(name, target)| !name.is_empty() && !target.is_empty());
    let (name, target) = parts.ok_or("use NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    // A subject may contain colons too.
    let numbered =
        target.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = numbered.unwrap_or((target, LATEST));
    Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version })
}

impl Candidate {
    fn read(&self) -> Result<Definition, Failure> {
        let schema = shapes::read_file(&self.file)?;
        let schema_type = self.schema_type.unwrap_or_else(|| shapes::guess_type(&self.file, &schema));
        Ok(Definition { schema, schema_type, references: self.references.clone(), ..Definition::default() })
    }
}

impl Register {
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let (subject, definition) = (&self.candidate.subject, self.candidate.read()?);
        let registry = Registry::connect(session).await?;
        let made = registry.register(subject, &definition.to_request(), self.normalize).await?;
        let document =
            Registered { subject, version: made.version, id: made.id, r#type: definition.schema_type };
        session.output.done(&document, |made| {
            format!(
                "the {} schema is version {} of {subject} and has ID {}",
                made.r#type.name(),
                made.version,
                made.id
            )
        })
    }
}

impl Check {
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let (subject, definition) = (&self.candidate.subject, self.candidate.read()?);
        let registry = Registry::connect(session).await?;
        let verdict = registry.check(subject, &definition, self.version).await?;
        let document = Checked { subject, compatible: verdict.is_compatible, problems: verdict.messages };
        if document.compatible {
            // Everything is compatible with a misspelt subject.
            let note = if registry.versions(subject, false).await?.is_empty() {
                ", which has no versions yet"
            } else {
                ""
            };
            return session
                .output
                .done(&document, |_| format!("the schema is compatible with {subject}{note}"));
        }
        session.output.show(&document, |document| {
            let problems = output::lines(document.problems.iter().map(|problem| format!("  {problem}")));
            format!("the schema is not compatible with {subject}:\n{problems}")
        })?;
        Err(Silent.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_has_a_version_only_if_it_ends_in_a_number() {
        let read = |text| reference(text).map(|one| (one.subject, one.version));
        assert_eq!(read("a.proto=money:3"), Ok(("money".to_owned(), 3)));
        assert_eq!(read("urn:a=:.dev:money"), Ok((":.dev:money".to_owned(), LATEST)));
        assert!(["money", "=money", "a="].into_iter().all(|wrong| read(wrong).is_err()));
    }
}
