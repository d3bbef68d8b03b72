//! `ottla schema …`: the subjects of the schema registry.

mod compatibility;
mod delete;
mod get;
mod list;
mod register;

use clap::Subcommand;

use crate::profile::Session;

/// What can be done with schemas.
#[derive(Debug, Subcommand)]
pub(crate) enum Schema {
    /// List subjects with their versions
    List(list::List),
    /// Print a schema
    Get(get::Get),
    /// Add a schema to a subject, unless the subject already has it
    Register(register::Register),
    /// Check whether a schema is compatible with a subject, without registering it
    Check(register::Check),
    /// Delete a subject or one of its versions
    Delete(delete::Delete),
    /// Show or change the compatibility level of a subject or of the whole registry
    Compatibility(compatibility::Compatibility),
}

impl Schema {
    pub(crate) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        match self {
            Self::List(list) => list.run(session).await,
            Self::Get(get) => get.run(session).await,
            Self::Register(register) => register.run(session).await,
            Self::Check(check) => check.run(session).await,
            Self::Delete(delete) => delete.run(session).await,
            Self::Compatibility(compatibility) => compatibility.run(session).await,
        }
    }
}

/// An empty name, as from a variable that is not set, would leave a path that means something else.
fn subject(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("a subject cannot be empty") } else { Ok(text.to_owned()) }
}
