//! `ottla schema list [PATTERN]`.

use clap::Args;
use ottla_schema::SchemaType;
use serde::Serialize;

use crate::failure::Failure;
use crate::profile::Session;
use crate::registry::{Registry, gather};
use crate::{output, parse};

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla schema list\n  ottla schema list 'orders-*' --deleted")]
pub(crate) struct List {
    /// List only subjects whose names contain this text; with * or ?, the whole name must match the pattern
    pattern: Option<String>,
    /// Also show soft-deleted subjects and versions
    #[arg(long)]
    deleted: bool,
}

#[derive(Debug, Serialize)]
struct Document {
    subjects: Vec<Subject>,
}

#[derive(Debug, Serialize)]
struct Subject {
    subject: String,
    /// Of the latest version, as is the id.
    r#type: SchemaType,
    id: i32,
    versions: Vec<i32>,
    /// Empty unless they are asked for.
    deleted_versions: Vec<i32>,
    compatibility: String,
}

impl List {
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let registry = Registry::connect(session).await?;
        let mut names = registry.subjects(self.deleted).await?;
        names.retain(|name| self.pattern.as_ref().is_none_or(|pattern| parse::matches(pattern, name)));
        let subjects = gather(names.into_iter().map(|name| self.describe(&registry, name))).await?;
        let document = Document { subjects: subjects.into_iter().flatten().collect() };
        session.output.show(&document, |document| {
            let mut headings = vec!["SUBJECT", "TYPE", "LATEST ID", "COMPATIBILITY", "VERSIONS"];
            headings.extend(self.deleted.then_some("DELETED"));
            let row = |one: &Subject| {
                let mut row = vec![
                    one.subject.clone(),
                    one.r#type.name().to_owned(),
                    one.id.to_string(),
                    one.compatibility.clone(),
                    output::list(&one.versions),
                ];
                row.extend(self.deleted.then(|| output::list(&one.deleted_versions)));
                row
            };
            output::table(&headings, document.subjects.iter().map(row))
        })
    }

    /// `None`: somebody has just deleted it.
    async fn describe(&self, registry: &Registry, subject: String) -> Result<Option<Subject>, Failure> {
        let mut deleted_versions =
            if self.deleted { registry.versions(&subject, true).await? } else { Vec::new() };
        let versions = registry.versions(&subject, false).await?;
        deleted_versions.retain(|version| versions.binary_search(version).is_err());
        let Some(latest) = versions.last().or(deleted_versions.last()) else { return Ok(None) };
        let latest = registry.any_version(&subject, *latest).await?;
        let compatibility = registry.level(Some(&subject)).await?;
        let (r#type, id) = (latest.definition.schema_type, latest.id);
        Ok(Some(Subject { subject, r#type, id, versions, deleted_versions, compatibility }))
    }
}
