//! `ottla log …`: files on disk.

mod agree;
mod caches;
mod dump;
mod segment;

use clap::Subcommand;

use crate::output::Output;

/// What can be looked at.
#[derive(Debug, Subcommand)]
pub(crate) enum Log {
    /// Show segments, indexes, snapshots and checkpoints, and report any damage; the exit code is 1 if there is damage
    Dump(dump::Dump),
}

impl Log {
    pub(crate) fn run(&self, output: Output) -> anyhow::Result<()> {
        let Self::Dump(dump) = self;
        dump.run(output)
    }
}
