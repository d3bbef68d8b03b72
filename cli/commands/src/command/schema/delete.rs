//! `ottla schema delete SUBJECT`.

use clap::Args;
use serde::Serialize;

use crate::confirm::confirm;
use crate::profile::Session;
use crate::registry::{Registry, escaped, version_path};

/// The arguments.
#[derive(Debug, Args)]
#[command(
    disable_version_flag = true,
    after_help = "Examples:
  ottla schema delete orders-value --version 2
  ottla schema delete orders-value --yes

Without --permanent, this is a soft delete: consumers can still read records that were written with the schemas."
)]
pub(crate) struct Delete {
    /// Subject to delete
    #[arg(value_parser = super::subject)]
    subject: String,
    /// Delete only this version [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    version: Option<i32>,
    /// Completely remove what is already soft-deleted. Records that use these schemas may become unreadable
    #[arg(long)]
    permanent: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Document<'a> {
    subject: &'a str,
    versions: Vec<i32>,
    permanent: bool,
}

impl Delete {
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let (subject, permanent) = (&self.subject, self.permanent);
        let verb = if permanent { "permanently delete" } else { "soft-delete" };
        let which =
            self.version.map_or_else(|| "all versions".to_owned(), |version| format!("version {version}"));
        if !self.yes {
            confirm(&format!("{verb} {which} of {subject}?"))?;
        }
        let registry = Registry::connect(session).await?;
        let versions = if self.version.is_some() {
            vec![
                registry
                    .delete(&format!("{}?permanent={permanent}", version_path(subject, self.version)))
                    .await?,
            ]
        } else {
            registry.delete(&format!("/subjects/{}?permanent={permanent}", escaped(subject))).await?
        };
        session
            .output
            .done(&Document { subject, versions, permanent }, |_| format!("{verb}d {which} of {subject}"))
    }
}
