//! The options that every command takes.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::failure::Failure;
use crate::output::{Format, Output};
use crate::parse;

/// Flags of every command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Options for every command")]
pub struct Global {
    /// gRPC addresses of one or more nodes in the cluster [default: 127.0.0.1:9093]
    #[arg(long, global = true, env = "OTTLA_SERVER", value_name = "HOST:PORT[,…]", hide_env_values = true)]
    pub server: Option<String>,
    /// Kafka addresses for reading and writing records, instead of the ones that --server reports
    #[arg(
        long,
        global = true,
        env = "OTTLA_BOOTSTRAP",
        value_name = "HOST:PORT[,…]",
        hide_env_values = true
    )]
    pub(crate) bootstrap: Option<String>,
    /// Output format
    #[arg(long, short, global = true, value_enum, default_value_t, hide_default_value = true)]
    pub output: Format,
    /// Print nothing when the command succeeds
    #[arg(long, short, global = true)]
    pub(crate) quiet: bool,
    /// How long to wait for the cluster [default: 30s]
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse::duration)]
    pub(crate) timeout: Option<Duration>,
    /// Connection profile to use
    #[arg(long, global = true, env = "OTTLA_PROFILE", value_name = "NAME", hide_env_values = true)]
    pub(crate) profile: Option<String>,
    #[command(flatten)]
    pub(crate) access: crate::access::Flags,
    /// The file that `--config` names. The binary fills this in.
    #[arg(skip)]
    pub profiles: Option<PathBuf>,
    /// `--bootstrap` was typed, and `--server` was not. The binary fills this in.
    #[arg(skip)]
    pub is_bootstrap_alone: bool,
}

impl Global {
    /// Where the results go, for every command except `config reference`.
    pub fn output_without_markdown(&self) -> anyhow::Result<Output> {
        if self.output == Format::Markdown {
            return Err(Failure::usage("only 'config reference' can print Markdown")
                .hint("use --output table, json or yaml")
                .into());
        }
        Ok(Output { format: self.output, quiet: self.quiet })
    }
}
