//! `ottla adopt undo`: removes what an unfinished take-over has left. `docs/adr/003-taking-over-a-cluster.md` explains why it cannot
//! undo a finished one.

use crate::failure::Failure;
use crate::output::{Output, lines};
use anyhow::Context;
use clap::Args;
use serde::Serialize;

use super::Nodes;
use crate::adopt::progress;
use crate::{claims, disk_users};

/// The arguments.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  ottla adopt undo server.properties --dry-run\n\nStop Ottla on all nodes first. \
                        Once a broker has opened its logs, the command refuses and changes nothing."
)]
pub struct Undo {
    #[command(flatten)]
    nodes: Nodes,
    /// Only check whether the disks can go back to Kafka
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Serialize)]
struct Document {
    dry_run: bool,
    nodes: Vec<Node>,
}

#[derive(Debug, Serialize)]
struct Node {
    node_id: i32,
    /// Ottla's directory; null: there is none.
    removed: Option<String>,
}

impl Undo {
    pub(crate) fn run(&self, output: Output) -> anyhow::Result<()> {
        let mut configs = Vec::new();
        // All nodes first: if one of them cannot go back, none does.
        for loaded in self.nodes.load()? {
            let config = loaded.config.ok_or_else(|| {
                Failure::usage(format!("{} is not valid", loaded.source))
                    .hint("'ottla config check' shows why")
            })?;
            if let Some((path, user)) = disk_users::user_of_disks(&config) {
                let text = format!("{} is in use by {user}", path.display());
                return Err(Failure::new(text).hint("stop all nodes first").into());
            }
            claims::refuse_others(&config)?;
            progress::refuse_too_late(&config)?;
            configs.push(config);
        }
        let mut nodes = Vec::new();
        for config in configs {
            let path = &config.metadata_dir;
            let removed = path.exists().then(|| path.display().to_string());
            if removed.is_some() && !self.dry_run {
                progress::give_back(path).with_context(|| format!("cannot remove {}", path.display()))?;
            }
            nodes.push(Node { node_id: config.node_id, removed });
        }
        output.done(&Document { dry_run: self.dry_run, nodes }, |document| {
            lines(document.nodes.iter().map(|Node { node_id, removed }| match removed {
                None => format!("Node {node_id} has no take-over to undo"),
                Some(_) if document.dry_run => format!("Node {node_id} can go back to Kafka"),
                Some(path) => format!("Removed {path}: the disks of node {node_id} belong to Kafka again"),
            }))
        })
    }
}
