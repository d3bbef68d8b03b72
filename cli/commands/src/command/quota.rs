//! `ottla quota list|set|unset`: limits for clients.

use std::collections::{BTreeMap, HashMap};

use clap::{Args, Subcommand};
use ottla_proto::admin::{AlterQuotaRequest, Quota as Limit, QuotaPart};
use serde::Serialize;

use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{self, counted};
use crate::profile::Session;

/// What can be done with quotas.
#[derive(Debug, Subcommand)]
pub(crate) enum Quota {
    /// List all quotas
    List(List),
    /// Set limits
    Set(Set),
    /// Remove limits
    Unset(Unset),
}

/// Whose limits.
#[derive(Debug, Args)]
#[command(next_help_heading = "Client")]
#[allow(clippy::option_option, reason = "an option whose value may be left out; an empty value is refused")]
pub(crate) struct Entity {
    /// User that the quota applies to; without a name, every user who does not have their own quota
    #[arg(long, value_name = "NAME")]
    user: Option<Option<String>>,
    /// Client ID that the quota applies to; without a name, every client ID that does not have its own quota
    #[arg(long, value_name = "ID")]
    client_id: Option<Option<String>>,
    /// IP address that the quota applies to; without an address, every address that does not have its own quota
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "client_id"])]
    ip: Option<Option<String>>,
}

impl Entity {
    fn parts(&self) -> Result<Vec<QuotaPart>, Failure> {
        let parts: Vec<_> = [("user", &self.user), ("client-id", &self.client_id), ("ip", &self.ip)]
            .into_iter()
            .filter_map(|(kind, part)| {
                // An empty name stays one, and is refused: the variable of a script may be empty.
                Some(QuotaPart { r#type: kind.to_owned(), name: part.clone()? })
            })
            .collect();
        if parts.is_empty() {
            return Err(Failure::usage("no client specified").hint("add --user, --client-id, both, or --ip"));
        }
        Ok(parts)
    }
}

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  ottla quota list")]
pub(crate) struct List {}

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla quota set producer_byte_rate=10485760 --user alice
  ottla quota set consumer_byte_rate=1048576 request_percentage=50 --client-id
  ottla quota set connection_creation_rate=10 --ip 10.0.0.7")]
pub(crate) struct Set {
    /// Limits: producer_byte_rate, consumer_byte_rate, controller_mutation_rate and connection_creation_rate (all per second), or
    /// request_percentage
    #[arg(required = true, value_name = "KEY=NUMBER", value_parser = limit)]
    limits: Vec<(String, f64)>,
    #[command(flatten)]
    entity: Entity,
    /// Only check whether the change is possible
    #[arg(long)]
    dry_run: bool,
}

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  ottla quota unset producer_byte_rate --user alice")]
pub(crate) struct Unset {
    /// Limits to remove
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
    #[command(flatten)]
    entity: Entity,
    /// Only check whether the change is possible
    #[arg(long)]
    dry_run: bool,
}

/// `key=number`.
fn limit(text: &str) -> Result<(String, f64), String> {
    let (key, value) = crate::parse::name_value(text)?;
    let value = value.parse().map_err(|_| format!("'{value}' is not a number"))?;
    Ok((key, value))
}

#[derive(Debug, Serialize)]
struct Document {
    quotas: Vec<Shown>,
}

#[derive(Debug, Serialize)]
struct Shown {
    /// By type; null: the default of the type.
    entity: BTreeMap<String, Option<String>>,
    limits: BTreeMap<String, f64>,
}

#[derive(Debug, Serialize)]
struct Changed {
    set: Vec<String>,
    unset: Vec<String>,
    dry_run: bool,
}

impl Quota {
    pub(crate) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        match self {
            Self::List(_) => list(session).await,
            Self::Set(set) => change(session, &set.entity, &set.limits, &[], set.dry_run).await,
            Self::Unset(unset) => change(session, &unset.entity, &[], &unset.keys, unset.dry_run).await,
        }
    }
}

async fn list(session: &Session) -> anyhow::Result<()> {
    let shown = |quota: Limit| Shown {
        entity: quota.entity.into_iter().map(|part| (part.r#type, part.name)).collect(),
        limits: quota.limits.into_iter().collect(),
    };
    let quotas = Admin::connect(session).await?.list_quotas().await?.into_iter().map(shown).collect();
    session.output.show(&Document { quotas }, table)
}

fn table(document: &Document) -> String {
    let rows = document.quotas.iter().flat_map(|quota| {
        let part = |kind: &str| match quota.entity.get(kind) {
            Some(name) => name.clone().unwrap_or_else(|| "(default)".to_owned()),
            None => "-".to_owned(),
        };
        let entity = [part("user"), part("client-id"), part("ip")];
        quota.limits.iter().map(move |(key, value)| {
            let mut row = entity.to_vec();
            row.extend([key.clone(), value.to_string()]);
            row
        })
    });
    output::table(&["USER", "CLIENT ID", "IP", "LIMIT", "VALUE"], rows)
}

async fn change(
    session: &Session,
    entity: &Entity,
    set: &[(String, f64)],
    unset: &[String],
    dry_run: bool,
) -> anyhow::Result<()> {
    let request = AlterQuotaRequest {
        entity: entity.parts()?,
        set: set.iter().cloned().collect::<HashMap<_, _>>(),
        unset: unset.to_vec(),
        validate_only: dry_run,
    };
    Admin::connect(session).await?.alter_quota(request).await?;
    let changed =
        Changed { set: set.iter().map(|(key, _)| key.clone()).collect(), unset: unset.to_vec(), dry_run };
    session.output.done(&changed, |changed| {
        let count = counted(changed.set.len() + changed.unset.len(), "limit");
        format!("{count} {}", if changed.dry_run { "could be changed" } else { "changed" })
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        entity: Entity,
    }

    /// The cluster refuses an empty name. The default of everybody is an option without a name.
    #[test]
    fn an_empty_name_is_not_everybody() {
        let names = |line: &[&str]| {
            let parts = Line::parse_from([&["quota"], line].concat()).entity.parts().unwrap();
            parts.into_iter().map(|part| part.name).collect::<Vec<_>>()
        };
        assert_eq!(names(&["--user"]), [None]);
        assert_eq!(names(&["--user", ""]), [Some(String::new())]);
        assert_eq!(names(&["--user", "a", "--client-id"]), [Some("a".to_owned()), None]);
    }
}
