//! `ottla topic delete NAME…`.

use clap::Args;
use serde::Serialize;

use super::refusal;
use crate::admin::Admin;
use crate::confirm::confirm;
use crate::failure::Failures;
use crate::output;
use crate::profile::Session;

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  ottla topic delete orders --yes")]
pub(crate) struct Delete {
    /// Names of the topics
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Document {
    deleted: Vec<String>,
}

impl Delete {
    /// Before anything is asked of a cluster.
    pub(super) fn confirm(&self) -> anyhow::Result<()> {
        if self.yes {
            Ok(())
        } else {
            confirm(&format!("delete {}, including all records?", self.names.join(", ")))
        }
    }

    pub(super) async fn run(&self, session: &Session, mut admin: Admin) -> anyhow::Result<()> {
        let results = admin.delete_topics(self.names.clone()).await?;
        let failures = results
            .iter()
            .filter(|result| result.error_code != 0)
            .map(|result| refusal(result, "delete"))
            .collect();
        let deleted: Vec<_> =
            results.into_iter().filter(|result| result.error_code == 0).map(|result| result.name).collect();
        if !deleted.is_empty() {
            let sentence = |document: &Document| {
                output::lines(document.deleted.iter().map(|name| format!("deleted {name}")))
            };
            session.output.done(&Document { deleted }, sentence)?;
        }
        Failures::check(failures)
    }
}
