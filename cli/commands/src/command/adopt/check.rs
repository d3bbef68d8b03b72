//! `ottla adopt check`: makes the decision of `ottla server --adopt` from the disks that it is given, and writes nothing.

use std::collections::BTreeMap;

use crate::failure::{self, Silent};
use crate::node_config::NodeConfig;
use crate::output::{self, Output, counted};
use clap::Args;
use ottla_metadata::kafka::{self, Verdict};
use ottla_proto::take_over::{KafkaState, NodeReport};
use serde::Serialize;

use super::{Loaded, Nodes};
use crate::adopt::{Beginning, Counts, Survey};
use crate::claims::{self, Claims};
use crate::disk_users;

/// Rough figures for the estimate: the roll call and the first elections, opening one replica, and checking records after an
/// unclean shutdown.
const FIRST_START_MS: u64 = 3_000;
const REPLICA_MS: u64 = 5;
const CHECKED_BYTES_PER_MS: u64 = 100_000;

/// The arguments.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  ottla adopt check server.properties\n\nKafka may still be running. Run the command \
                        on every node. The exit code is 1 if something is in the way."
)]
pub struct Check {
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Debug, Default, Serialize)]
struct Document {
    /// Whether nothing is in the way.
    possible: bool,
    cluster_id: Option<String>,
    nodes: Vec<Node>,
    /// Nodes that must take part, and whose disks the command was not given.
    other_nodes: Vec<i32>,
    taken_over: Option<Counts>,
    differences: Vec<String>,
    obstacles: Vec<String>,
    /// From the start of the last node until clients are served.
    estimated_seconds: u64,
}

#[derive(Debug, Serialize)]
struct Node {
    node_id: i32,
    /// `running`, `stopped` or `killed`.
    state: &'static str,
    replicas: usize,
    bytes: u64,
}

impl Check {
    pub(crate) fn run(&self, output: Output) -> anyhow::Result<()> {
        let mut document = Document::default();
        let mut reports = BTreeMap::new();
        for Loaded { source, config, findings } in self.nodes.load()? {
            document.obstacles.extend(findings.problems.iter().map(|problem| format!("{source}: {problem}")));
            document
                .differences
                .extend(findings.warnings.iter().map(|warning| format!("{source}: {warning}")));
            let Some(config) = config else { continue };
            match document.add_node(&config) {
                Ok(report) => reports.extend(report.map(|report| (report.node_id, report))),
                Err(error) => {
                    let text = failure::messages(&error).join("\n").replace("\nhint: ", "; ");
                    document.obstacles.extend(text.lines().map(str::to_owned));
                }
            }
        }
        document.compare(&reports);
        document.obstacles.dedup();
        document.possible = document.obstacles.is_empty();
        output.show(&document, text_of)?;
        if document.possible { Ok(()) } else { Err(Silent.into()) }
    }
}

impl Document {
    /// Gives the node's report, unless it is a cluster of its own.
    fn add_node(&mut self, config: &NodeConfig) -> anyhow::Result<Option<NodeReport>> {
        let node_id = config.node_id;
        if claims::look_at_owners(config, true)? != Claims::TakeOver {
            anyhow::bail!("node {node_id} already belongs to an Ottla cluster");
        }
        let mut beginning = Beginning::default();
        let survey = beginning.survey(config)?;
        let is_alone = survey.is_none();
        if is_alone {
            self.cluster_id = beginning.cluster_id;
            self.taken_over = Some(Counts::of(&beginning.records));
            self.differences.extend(beginning.differences);
        }
        // A single node can do without Kafka's metadata log. Then its size is not known here.
        let Some(survey) = survey.or_else(|| Survey::read(config).ok()) else { return Ok(None) };
        let directories = &survey.report.directories;
        let (state, unchecked_bytes) = if disk_users::user_of_disks(config).is_some() {
            ("running", 0)
        } else if directories.iter().any(|directory| directory.stopped_broker_epoch < 0) {
            ("killed", survey.unchecked_bytes)
        } else {
            ("stopped", 0)
        };
        let replicas = directories.iter().map(|directory| directory.replicas.len()).sum::<usize>();
        let estimate_ms =
            FIRST_START_MS + replicas as u64 * REPLICA_MS + unchecked_bytes / CHECKED_BYTES_PER_MS;
        self.estimated_seconds = self.estimated_seconds.max(estimate_ms.div_ceil(1_000));
        self.nodes.push(Node { node_id, state, replicas, bytes: survey.bytes });
        Ok((!is_alone).then_some(survey.report))
    }

    fn compare(&mut self, reports: &BTreeMap<i32, NodeReport>) {
        let Some(newest) = kafka::newest(reports.values()) else { return };
        let Some(mut state) = newest.state.clone() else { return };
        self.cluster_id = Some(newest.cluster_id.clone());
        self.other_nodes =
            kafka::needed_nodes(&state).into_iter().filter(|id| !reports.contains_key(id)).collect();
        // The logs of running nodes are read at different moments.
        let is_still = self.nodes.iter().all(|node| node.state != "running");
        let obstacles = match is_still.then(|| kafka::decide(&state.voters, reports)) {
            Some(Verdict::Agreed(agreement)) => {
                state = agreement.newest.and_then(|newest| newest.state).unwrap_or(state);
                Vec::new()
            }
            Some(Verdict::Refused(obstacles)) => obstacles,
            Some(Verdict::Waiting(_)) | None => {
                reports.values().flat_map(|report| kafka::wrong_setup(newest, report)).collect()
            }
        };
        self.obstacles.extend(obstacles.into_iter().map(|one| format!("{}; {}", one.problem, one.hint)));
        let KafkaState { records, differences, .. } = state;
        self.taken_over = Some(Counts::of(&records));
        self.differences.extend(differences);
    }
}

fn text_of(document: &Document) -> String {
    let mut parts = Vec::new();
    if let Some(cluster) = &document.cluster_id {
        parts.push(format!("Kafka cluster {cluster}\n"));
    }
    if !document.nodes.is_empty() {
        let row = |node: &Node| {
            let size = output::bytes(node.bytes);
            vec![node.node_id.to_string(), node.state.to_owned(), node.replicas.to_string(), size]
        };
        parts.push(output::table(&["NODE", "STATE", "REPLICAS", "SIZE"], document.nodes.iter().map(row)));
    }
    if !document.other_nodes.is_empty() {
        let others = kafka::listed(&document.other_nodes);
        parts.push(format!("These nodes must take part too, so check them as well: {others}\n"));
    }
    if let Some(counts) = &document.taken_over {
        parts.push(format!("Ottla takes over {counts}, with all records, groups and transactions.\n"));
    }
    for (heading, items) in [("Different", &document.differences), ("In the way", &document.obstacles)] {
        if !items.is_empty() {
            parts
                .push(format!("{heading}:\n{}", output::lines(items.iter().map(|item| format!("  {item}")))));
        }
    }
    parts.push(if document.possible {
        let seconds = document.estimated_seconds;
        format!(
            "Nothing is in the way. Clients are served about {seconds} s after the last node has started.\n"
        )
    } else {
        format!("{}\n", counted(document.obstacles.len(), "problem"))
    });
    parts.join("\n")
}
