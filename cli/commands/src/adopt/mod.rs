//! `ottla server --adopt`: starts a new cluster with the data that Apache Kafka has left on the disks of its nodes.
//!
//! | file | contents |
//! |---|---|
//! | `mod.rs` | what the new cluster begins with |
//! | `one_node.rs` | the first records of a cluster of one node |
//! | `survey.rs` | what one of several nodes reports about its disks |
//! | `roll_call.rs` | collects these reports, and hands out the agreement |
//! | `progress.rs` | the files that say how far the take-over has come, and how to undo it |
//! | `disks.rs` | finds the partitions in the log directories |
//! | `extent.rs` | finds the end of a partition's log |
//! | `metadata_log.rs` | reads Kafka's metadata log from its files |
//!
//! Logs stay where they are: records, offsets, leader epochs, sequence numbers of producers, committed offsets and transactions.
//! Topics with their settings, ACLs, users, tokens, quotas and producer ids come from Kafka's metadata log, which is only read.
//! `docs/adr/003-taking-over-a-cluster.md` has the contract, including what happens after a crash at each step.

mod disks;
mod extent;
mod metadata_log;
mod one_node;
pub mod progress;
pub mod roll_call;
mod survey;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::failure::Failure;
use crate::node_config::NodeConfig;
use crate::output::counted;
use ottla_metadata::kafka;
use ottla_proto::metadata::MetadataRecord;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::take_over::{Agreement, NodeReport};
use serde::Serialize;
use uuid::Uuid;

use self::disks::Found;
pub(crate) use self::metadata_log::find as find_metadata_log;
use self::metadata_log::{MetadataLog, ReadError};
pub(crate) use self::survey::Survey;

const OWN_THE_FILES: &str =
    "make the user that runs Ottla the owner of all files in log.dirs and metadata.log.dir";

/// What a cluster that is formed begins with.
#[derive(Debug, Default)]
pub struct Beginning {
    /// Beside the cluster's own records.
    pub records: Vec<MetadataRecord>,
    /// `None`: drawn at random.
    pub cluster_id: Option<String>,
    /// The cluster that the log directories belong to although its metadata are not here: none is formed in its place.
    pub disks_of: Option<String>,
    /// Kafka's disks are taken over.
    pub adopts: bool,
    /// What will not be as it was in Kafka: a sentence each.
    pub differences: Vec<String>,
    /// What this node has to tell the controllers, if Kafka had several nodes.
    pub report: Option<NodeReport>,
    /// What these nodes have agreed on.
    pub agreement: Option<Arc<Agreement>>,
    /// Partitions without a record, of which Kafka had not written down yet what topic they are of.
    unnamed: Vec<(PathBuf, Uuid)>,
}

impl From<Vec<MetadataRecord>> for Beginning {
    fn from(records: Vec<MetadataRecord>) -> Self {
        Self { records, ..Self::default() }
    }
}

impl Beginning {
    /// Adds what Kafka has left. Changes nothing on disk.
    pub fn adopt(&mut self, config: &NodeConfig) -> anyhow::Result<()> {
        let given = std::mem::take(&mut self.records);
        match self.survey(config)? {
            None => self.announce(),
            Some(Survey { mut report, .. }) => {
                if !config.roles.controller {
                    report.state = None;
                } else if config.voters.is_empty() {
                    // Nobody would decide.
                    roll_call::refuse(kafka::wrong_setup(&report, &report))?;
                }
                self.report = Some(report);
                self.recall(config)?;
            }
        }
        // What was given by hand comes last and wins.
        self.records.extend(given);
        Ok(())
    }

    /// Reads the disks. `None`: the node is a cluster of its own, and this is its beginning now.
    pub(crate) fn survey(&mut self, config: &NodeConfig) -> anyhow::Result<Option<Survey>> {
        self.adopts = true;
        let log = metadata_log::read(config);
        if !is_alone(config, log.as_ref().ok()) {
            return Survey::with_log(config, log.map_err(|error| refuse_log(config, error))?).map(Some);
        }
        let found = Found::scan(config)?;
        self.cluster_id = Some(found.cluster_id.clone()).filter(|id| !id.is_empty());
        let taken = one_node::read(config, found, log)?;
        (self.records, self.unnamed, self.differences) = (taken.records, taken.unnamed, taken.differences);
        Ok(None)
    }

    /// Reads the agreement that an earlier start has stored. A controller hands it to the nodes that do not have it yet.
    pub fn recall(&mut self, config: &NodeConfig) -> anyhow::Result<()> {
        self.agreement = progress::agreement(&config.metadata_dir)?.map(Arc::new);
        Ok(())
    }

    /// Takes what the nodes have agreed on, if the disks still fit it: Kafka may have run while this node waited. Blocks.
    pub fn agree(&mut self, config: &NodeConfig, agreement: Arc<Agreement>) -> anyhow::Result<()> {
        super::disk_users::refuse_used(config, true)?;
        let report = Survey::read(config)?.report;
        roll_call::refuse(kafka::admit(&agreement, &report))?;
        self.cluster_id = Some(report.cluster_id);
        if let Some(newest) = agreement.newest.as_ref().filter(|_| config.roles.controller) {
            let state = newest.state.clone().unwrap_or_default();
            let end_offset = newest.position.unwrap_or_default().end_offset;
            tracing::info!(
                node = newest.node_id,
                end_offset,
                "the controllers use this node's copy of Kafka's metadata log"
            );
            self.records.splice(..0, state.records);
            self.differences = state.differences;
            self.announce();
        }
        self.agreement = Some(agreement);
        Ok(())
    }

    fn announce(&self) {
        tracing::info!(
            cluster = self.cluster_id,
            "taking over Kafka's cluster: {}",
            Counts::of(&self.records)
        );
        for difference in &self.differences {
            tracing::warn!("{difference}");
        }
    }

    /// Before the cluster is formed: from now on the take-over has begun. Blocks.
    pub fn begin(&self, metadata_dir: &Path) -> std::io::Result<()> {
        if !self.adopts {
            return Ok(());
        }
        progress::begin(metadata_dir, self.agreement.as_deref())?;
        for (path, topic_id) in &self.unnamed {
            ottla_log::directory::write_topic_id(path, *topic_id).map_err(std::io::Error::other)?;
        }
        Ok(())
    }
}

/// Whether the node takes over its disks without asking others. The only controller of a cluster with other brokers does not.
fn is_alone(config: &NodeConfig, log: Option<&MetadataLog>) -> bool {
    let has_brokers = log.is_some_and(|MetadataLog { content, .. }| {
        content.voters.as_ref().is_some_and(|voters| voters.iter().eq([&config.node_id]))
            && content.metadata.brokers().iter().any(|id| *id != config.node_id)
    });
    config.roles.broker && config.roles.controller && config.voters.len() == 1 && !has_brokers
}

/// Why a node cannot do without Kafka's metadata log.
fn refuse_log(config: &NodeConfig, error: ReadError) -> Failure {
    let cannot_read = |why| Failure::new(format!("cannot read Kafka's metadata log: {why}"));
    match error {
        ReadError::Newer(why) => Failure::new(format!("cannot take over Kafka's metadata log: {why}")).hint(
            "try a newer version of Ottla. To start a single node without Kafka's settings, users and ACLs, move \
             __cluster_metadata-0 to another location",
        ),
        ReadError::Unreadable(why) => cannot_read(why).hint(OWN_THE_FILES),
        ReadError::Migrating => of_zookeeper(),
        ReadError::Missing(_) if is_of_zookeeper(config) => of_zookeeper(),
        ReadError::Missing(why) => cannot_read(why)
            .hint("set log.dirs and metadata.log.dir as in Kafka; omit --adopt only for a new node with empty disks"),
        ReadError::Damaged(why) => {
            cannot_read(why).hint("repair this node in Kafka first, so that it copies the log from the controllers again")
        }
    }
}

fn of_zookeeper() -> Failure {
    Failure::new("--adopt cannot take over a Kafka cluster that uses ZooKeeper").hint(
        "first upgrade to Kafka 3.9 and finish its migration to KRaft, or copy the data with MirrorMaker instead \
         (docs/migrating.md)",
    )
}

/// The property file of a broker that uses ZooKeeper lacks so much that its other problems would only confuse.
pub fn refuse_zookeeper_file(text: &str) -> Result<(), Failure> {
    let sets = |name: &str| {
        text.lines().any(|line| line.split(['=', ':']).next().is_some_and(|key| key.trim() == name))
    };
    if sets("zookeeper.connect") && !sets("process.roles") { Err(of_zookeeper()) } else { Ok(()) }
}

/// Only brokers that use ZooKeeper have a `broker.id` in `meta.properties`.
fn is_of_zookeeper(config: &NodeConfig) -> bool {
    let files = config.log_dirs.iter().map(|path| std::fs::read_to_string(path.join("meta.properties")));
    files.flatten().any(|text| text.lines().any(|line| line.starts_with("broker.id")))
}

/// How much is taken over.
#[derive(Debug, Serialize)]
pub(crate) struct Counts {
    topics: usize,
    partitions: usize,
    settings: usize,
    acls: usize,
    credentials: usize,
    tokens: usize,
    quotas: usize,
}

impl Counts {
    pub(crate) fn of(records: &[MetadataRecord]) -> Self {
        let count = |wanted: fn(&Record) -> bool| {
            records.iter().filter(|record| record.record.as_ref().is_some_and(wanted)).count()
        };
        Self {
            topics: count(|record| matches!(record, Record::Topic(_))),
            partitions: count(|record| matches!(record, Record::Partition(_))),
            settings: count(|record| matches!(record, Record::Config(_))),
            acls: count(|record| matches!(record, Record::Acl(_))),
            credentials: count(|record| matches!(record, Record::ScramCredential(_))),
            tokens: count(|record| matches!(record, Record::DelegationToken(_))),
            quotas: count(|record| matches!(record, Record::ClientQuota(_))),
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [
            (self.topics, "topic"),
            (self.partitions, "partition"),
            (self.settings, "setting"),
            (self.acls, "ACL"),
            (self.credentials, "SCRAM credential"),
            (self.tokens, "delegation token"),
            (self.quotas, "quota"),
        ];
        f.write_str(&all.map(|(count, what)| counted(count, what)).join(", "))
    }
}

#[cfg(test)]
mod tests;
