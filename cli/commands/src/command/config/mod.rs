//! `ottla config …`: property files, and the settings of a running cluster.

mod check;
mod live;
mod loggers;
mod reference;

use clap::Subcommand;

use crate::profile::Session;

/// What can be done with settings.
#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Check a property file and report all problems at once
    Check(check::Check),
    /// List all properties with their types, defaults and descriptions
    Reference(reference::Reference),
    /// Show the settings of a topic, a broker, a group or the cluster
    Get(live::Get),
    /// Change settings of a running cluster
    Set(live::Set),
    /// Reset settings to their defaults
    Unset(live::Unset),
}

impl Config {
    /// The commands that talk to a cluster.
    pub(crate) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        match self {
            Self::Get(get) => get.run(session).await,
            Self::Set(set) => set.run(session).await,
            Self::Unset(unset) => unset.run(session).await,
            Self::Check(check) => check.run(session.output),
            Self::Reference(reference) => reference.run(session.output),
        }
    }
}
