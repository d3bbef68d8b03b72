//! `ottla adopt`: what comes before and after `ottla server --adopt`. Both commands work on the disks and talk to no cluster.

mod check;
mod undo;

use std::path::PathBuf;

use crate::failure::Failure;
use crate::node_config::{self, Findings, NodeConfig};
use crate::output::Output;
use crate::parse;
use clap::{Args, Subcommand};

use crate::adopt::refuse_zookeeper_file;

/// A command.
#[derive(Debug, Subcommand)]
pub enum Adopt {
    /// Show what --adopt would take over from Kafka's disks, and what is in the way. Changes nothing
    Check(check::Check),
    /// Give the disks back to Kafka after a take-over that has not finished
    Undo(undo::Undo),
}

impl Adopt {
    /// Runs the check or the undo.
    pub fn run(&self, output: Output) -> anyhow::Result<()> {
        match self {
            Self::Check(check) => check.run(output),
            Self::Undo(undo) => undo.run(output),
        }
    }
}

/// The nodes whose disks this machine can read.
#[derive(Debug, Args)]
struct Nodes {
    /// Property files, one for each node. Without any, the OTTLA_ environment variables describe one node
    #[arg(value_name = "FILE", env = "OTTLA_CONFIG", hide_env_values = true)]
    files: Vec<PathBuf>,
    /// Property that overrides the files and the environment; repeatable
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse::name_value)]
    set: Vec<(String, String)>,
}

/// One node's configuration, read as `ottla server` would read it.
struct Loaded {
    /// Where it is from, for messages.
    source: String,
    config: Option<NodeConfig>,
    findings: Findings,
}

impl Nodes {
    fn load(&self) -> anyhow::Result<Vec<Loaded>> {
        let load = |source: String, text: &str| {
            let (config, findings) = NodeConfig::load(text, node_config::environment(), &self.set);
            Loaded { source, config, findings }
        };
        if self.files.is_empty() {
            if std::env::var_os("OTTLA_PROCESS_ROLES").is_none() {
                let hint = "name the property file of at least one Kafka node";
                return Err(Failure::usage("no node is specified").hint(hint).into());
            }
            return Ok(vec![load("the environment".to_owned(), "")]);
        }
        let mut all = Vec::new();
        for file in &self.files {
            let text = node_config::read_file(file)?;
            refuse_zookeeper_file(&text)?;
            all.push(load(file.display().to_string(), &text));
        }
        Ok(all)
    }
}
