//! Reads what Kafka has left on the disks of this node, for the report to the controllers. It writes nothing.

use std::path::Path;

use crate::failure::Failure;
use crate::node_config::NodeConfig;
use bytes::Bytes;
use ottla_log::directory;
use ottla_metadata::config::get_i32;
use ottla_proto::take_over::{LogDirectory, NodeReport, Replica};
use prost::Message;

use super::disks::Found;
use super::metadata_log::{self, MetadataLog};
use super::{extent, refuse_log};

/// The first entry of the new Raft log has all records, and must fit into one message with room to spare.
const REPORT_BYTES_MAX: usize = ottla_controller::MESSAGE_BYTES_MAX / 2;

/// What was found.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// With the state of the metadata log, whatever roles the node has.
    pub(crate) report: NodeReport,
    /// Of all segments.
    pub(crate) bytes: u64,
    /// Of the last segments in directories that Kafka did not close cleanly.
    pub(crate) unchecked_bytes: u64,
}

impl Survey {
    /// Reads the disks. Blocks.
    pub(crate) fn read(config: &NodeConfig) -> anyhow::Result<Self> {
        Self::with_log(config, metadata_log::read(config).map_err(|error| refuse_log(config, error))?)
    }

    pub(super) fn with_log(config: &NodeConfig, log: MetadataLog) -> anyhow::Result<Self> {
        let MetadataLog { content, mut doubts } = log;
        // Another voter has the batch that is incomplete here, or it was never committed.
        if content.voters.as_ref().is_some_and(|voters| voters.len() > 1) {
            doubts.clear();
        }
        let mut configured_voters: Vec<i32> = config.voters.iter().map(|(id, _)| *id).collect();
        configured_voters.sort_unstable();
        let report = NodeReport {
            node_id: config.node_id,
            cluster_id: cluster_of_log(config)?,
            is_broker: config.roles.broker,
            is_controller: config.roles.controller,
            configured_voters,
            min_insync_replicas: get_i32(&config.properties, "min.insync.replicas"),
            position: Some(content.position),
            state: Some(content.state(&doubts)),
            epoch_starts: content.epoch_starts,
            ..NodeReport::default()
        };
        let mut survey = Self { report, ..Self::default() };
        if config.roles.broker {
            survey.add_replicas(&Found::scan(config)?)?;
        }
        if survey.report.encoded_len() > REPORT_BYTES_MAX {
            let text = format!("Kafka's metadata is larger than {} MiB", REPORT_BYTES_MAX >> 20);
            return Err(Failure::new(text)
                .hint("copy the data with MirrorMaker instead (docs/migrating.md)")
                .into());
        }
        Ok(survey)
    }

    fn add_replicas(&mut self, found: &Found) -> anyhow::Result<()> {
        self.report.blank_directories = found.blank();
        for (path, id) in &found.directories {
            refuse_read_only(path)?;
            let stopped = directory::read_clean_shutdown(path)?.map(i64::from);
            let mut replicas = Vec::new();
            for place in found.rest().filter(|place| place.path.parent() == Some(path.as_path())) {
                refuse_read_only(&place.path)?;
                // Without an id it is empty, and the broker creates it again.
                let Some(topic_id) = place.id else { continue };
                let extent = extent::measure(&place.path)?;
                self.bytes += extent.bytes;
                self.unchecked_bytes += if stopped.is_some() { 0 } else { extent.last_segment_bytes };
                replicas.push(Replica {
                    topic_id: Bytes::copy_from_slice(topic_id.as_bytes()),
                    partition: place.partition,
                    last_epoch: extent.last_epoch,
                    log_end: extent.log_end,
                });
            }
            self.report.directories.push(LogDirectory {
                directory_id: Bytes::copy_from_slice(id.as_bytes()),
                stopped_broker_epoch: stopped.unwrap_or(-1),
                replicas,
            });
        }
        Ok(())
    }
}

/// Kafka's metadata log does not name its cluster; the `meta.properties` beside it does.
fn cluster_of_log(config: &NodeConfig) -> anyhow::Result<String> {
    let log = metadata_log::find(config).unwrap_or_default();
    let base = log.parent().unwrap_or(&log);
    let owner = directory::read_owner(base)?.filter(|owner| !owner.cluster_id.is_empty());
    let unknown = || {
        Failure::new(format!("{} has no meta.properties file with a cluster id", base.display()))
            .hint("restore the file: it says which cluster Kafka's metadata log belongs to")
    };
    Ok(owner.ok_or_else(unknown)?.cluster_id)
}

fn refuse_read_only(path: &Path) -> Result<(), Failure> {
    if rustix::fs::access(path, rustix::fs::Access::WRITE_OK) != Err(rustix::io::Errno::ACCESS) {
        return Ok(());
    }
    Err(Failure::new(format!("this user cannot write to {}", path.display())).hint(super::OWN_THE_FILES))
}
