//! `ottla apply FILE…`: changes a cluster until it matches the files, or exports its current state.

mod cluster;
mod document;
mod duplicates;
mod file;
mod plan;
mod schemas;
mod show;
mod state;

use std::path::PathBuf;

use clap::Args;
use ottla_metadata::internal_topics::SCHEMAS;

use self::document::Document;
use self::show::PlanDocument;
use self::state::State;
use crate::admin::Admin;
use crate::confirm::ask;
use crate::failure::{Drifted, Failure, Failures};
use crate::output;
use crate::profile::Session;
use crate::registry::{Registry, RegistryError};

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla apply --export > cluster.yaml
  ottla apply --export --with-keys > secret.yaml  also export the stored password keys
  ottla apply cluster.yaml
  ottla apply topics.yaml access.yaml --yes
  ottla apply cluster.yaml --check              exit code 2 if the cluster differs from the file
  ottla apply cluster.yaml --delete             also delete anything that the file does not mention

A file may contain the sections below. If you omit a section, Ottla leaves everything of that kind unchanged.
  topics:
    - name: orders
      partitions: 6
      replication_factor: 3
      configs: {retention.ms: 86400000}
  configs:
    - scope: cluster                            or broker, group, client-metrics, with a name
      configs: {log.retention.ms: 604800000}
  users:
    - name: alice
      password_file: alice.password             or password_env: ALICE_PASSWORD
  quotas:
    - entity: {user: alice}                     user, client-id or ip; null sets the default
      limits: {producer_byte_rate: 1048576}
  acls:
    - principal: User:alice
      resource_type: topic
      resource_name: orders
      operation: [read, write]
  schemas:
    - subject: orders-value                     omit it for the settings of the whole registry
      compatibility: full
      versions:
        - file: order.avsc                      or schema: TEXT; an export also has version and id

Ottla does not change the passwords of existing users; use 'ottla user add' for that.

If something is missing from a file, such as a new user's password, Ottla skips that entry and applies all the others. It then lists the
skipped entries and exits with code 1.")]
#[command(group = clap::ArgGroup::new("source").required(true).args(["files", "export"]))]
pub(crate) struct Apply {
    /// YAML or JSON files; - reads standard input
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Do not change anything; the exit code is 2 if the cluster differs from the files
    #[arg(long, conflicts_with_all = ["yes", "export"])]
    check: bool,
    /// Do not ask for confirmation
    #[arg(long, short, conflicts_with = "export")]
    yes: bool,
    /// Delete anything that the files do not mention: topics (including all their records), settings, users, quotas, ACLs and subjects (soft delete)
    #[arg(long, conflicts_with = "export")]
    delete: bool,
    /// Print the current state of the cluster in the same format as these files
    #[arg(long)]
    export: bool,
    /// Also export the stored password keys, so that users can authenticate to the new cluster. Protect the file as you would a password
    #[arg(long, requires = "export")]
    with_keys: bool,
}

impl Apply {
    pub(crate) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        if self.export {
            return export(session, self.with_keys).await;
        }
        let wanted = document::read(&self.files)?;
        let mut admin = Admin::connect(session).await?;
        let mut current = cluster::read(&mut admin, &wanted, self.delete).await?;
        let registry = read_schemas(&mut admin, session, &wanted, &mut current).await?;
        let plan = plan::plan(&wanted, &current, self.delete).map_err(Failures)?;
        let changes = &plan.changes;
        Failures::check(cluster::check(&mut admin, registry.as_ref(), changes).await)?;
        let shown = PlanDocument::new(&plan, false);
        if self.check || changes.is_empty() {
            let drifted = !changes.is_empty() || !plan.missing.is_empty();
            // In quiet mode the exit code alone tells.
            session.output.done(&shown, PlanDocument::table)?;
            return if self.check && drifted { Err(Drifted.into()) } else { Failures::check(plan.missing) };
        }
        if !session.output.is_machine() && !session.output.quiet {
            output::print(&shown.table())?;
        }
        if !self.yes {
            ask(
                "make these changes?",
                "add --yes to make changes without a terminal",
                "nothing was changed",
            )?;
        }
        let mut done = 0;
        while let Some(left) = changes.get(done..).filter(|left| !left.is_empty()) {
            let count = cluster::together(left);
            let step = left.get(..count).unwrap_or(left);
            if let Err(failure) = cluster::carry_out_all(&mut admin, registry.as_ref(), step).await {
                let made = format!("{done} of {} steps succeeded; the next one failed: ", changes.len());
                return Err(failure.prefixed(&made).into());
            }
            done += count;
        }
        session.output.done(&PlanDocument::new(&plan, true), PlanDocument::sum)?;
        Failures::check(plan.missing)
    }
}

/// Adds the schemas to `current`, if the files have that section. Without a registry, all other sections are still applied.
async fn read_schemas(
    admin: &mut Admin,
    session: &Session,
    wanted: &State,
    current: &mut State,
) -> Result<Option<Registry>, Failure> {
    let Some(subjects) = &wanted.schemas else { return Ok(None) };
    match Registry::find(admin, session).await {
        Ok(registry) => {
            current.schemas = Some(schemas::cluster::read(&registry, subjects).await?);
            return Ok(Some(registry));
        }
        Err(RegistryError::Unsupported) if subjects.is_empty() => {}
        Err(error) => current.homeless.push(Failure::from(error).prefixed("skipped the schemas: ")),
    }
    Ok(None)
}

async fn export(session: &Session, with_keys: bool) -> anyhow::Result<()> {
    let mut admin = Admin::connect(session).await?;
    let mut state = cluster::read_all(&mut admin, with_keys).await?;
    let has_schemas = admin.list_topics(true).await?.iter().any(|topic| topic.name == SCHEMAS);
    let subjects = match Registry::find(&mut admin, session).await {
        Ok(registry) => schemas::cluster::read_all(&registry).await.map(Some),
        Err(RegistryError::Unsupported) => Ok(None),
        Err(_) if !has_schemas => Ok(None),
        Err(error) => Err(error.into()),
    };
    // The rest is worth having, but a script must notice that its backup is not complete.
    let outcome = subjects.map(|subjects| state.schemas = subjects);
    let document = Document::of(state);
    let yaml = |document: &Document| match serde_json::to_value(document) {
        Ok(value) => output::yaml(&value),
        Err(error) => Failure::new(error.to_string()).to_string(),
    };
    session.output.show(&document, yaml)?;
    Ok(outcome.map_err(|failure| failure.prefixed("the export does not contain the schemas: "))?)
}
