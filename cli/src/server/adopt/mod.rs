//! `ottla server --adopt`: starts a new cluster of one node with the data that Apache Kafka has left on its disks.
//!
//! | file | contents |
//! |---|---|
//! | `mod.rs` | the first records of the new cluster's metadata |
//! | `disks.rs` | finds the partitions in the log directories |
//! | `metadata_log.rs` | reads Kafka's metadata log from its files |
//!
//! Logs stay where they are: records, offsets, leader epochs, sequence numbers of producers, committed offsets and transactions.
//! Topics with their settings, ACLs, users, tokens, quotas and producer ids come from Kafka's metadata log. If that is missing or
//! damaged, the topics come from the directories alone. No record may be lost because we do not know a setting, so the node
//! deletes and compacts nothing (`ottla.cleanup.enable=false` in the metadata) until somebody has confirmed the settings. Kafka's
//! own files are only read.
//!
//! A broker must have all partitions of every topic. Otherwise it is refused, because the records of the missing partitions are
//! on another broker.
//!
//! **If the first start is interrupted:** a marker is in the new metadata directory from the time before the cluster exists until
//! the broker has registered. If the next start finds it, it reads the disks again.

mod disks;
mod metadata_log;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_metadata::config::{self, CLEANUP_ENABLE};
use ottla_metadata::internal_topics;
use ottla_metadata::kafka::{KafkaLog, KafkaPartition};
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{
    ConfigRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord, ResourceType, TopicRecord,
};
use uuid::Uuid;

use self::disks::{Found, Place};
use self::metadata_log::ReadError;
pub(crate) use self::metadata_log::find as find_metadata_log;
use crate::failure::Failure;
use crate::node_config::NodeConfig;

/// Kafka hands out producer ids from 0 on. Where it is not known how far it has come, new producers begin here: they must not be taken for
/// old ones.
const FIRST_PRODUCER_ID: i64 = 1 << 40;

/// Settings of internal topics that decide what their logs keep: they are needed where Kafka's own are not known.
const KEPT_BY: [&str; 3] = ["cleanup.policy", "retention.ms", "segment.bytes"];

/// Stands in the metadata directory while a take-over is under way.
const MARKER: &str = "taking-over";

/// What a cluster that is formed begins with.
#[derive(Debug, Default)]
pub(crate) struct Beginning {
    /// Beside the cluster's own records.
    pub(crate) records: Vec<MetadataRecord>,
    /// `None`: drawn at random.
    pub(crate) cluster_id: Option<String>,
    /// The cluster that the log directories belong to although its metadata are not here: none is formed in its place.
    pub(crate) disks_of: Option<String>,
    /// Kafka's disks are taken over.
    pub(crate) adopts: bool,
    /// Partitions without a record, of which Kafka had not written down yet what topic they are of.
    unnamed: Vec<(PathBuf, Uuid)>,
}

impl From<Vec<MetadataRecord>> for Beginning {
    fn from(records: Vec<MetadataRecord>) -> Self {
        Self { records, ..Self::default() }
    }
}

/// Whether a take-over has begun in a metadata directory and not ended.
pub(crate) fn was_cut_short(metadata_dir: &Path) -> bool {
    metadata_dir.join(MARKER).exists()
}

impl Beginning {
    /// Adds what Kafka has left. Changes nothing on disk.
    pub(crate) fn adopt(&mut self, config: &NodeConfig) -> anyhow::Result<()> {
        if !(config.roles.broker && config.roles.controller && config.voters.len() == 1) {
            return Err(Failure::usage(
                "--adopt requires a single-node cluster with process.roles=broker,controller; other nodes \
                 can join it afterwards",
            )
            .into());
        }
        let found = Found::scan(config)?;
        self.cluster_id = Some(found.cluster_id.clone()).filter(|id| !id.is_empty());
        self.adopts = true;
        let node_id = config.node_id;
        let (taken, doubts) = match metadata_log::read(config) {
            Ok(log) => {
                let mut doubts = log.doubts;
                let taken = with_settings(found, &log.content, node_id, &mut doubts)?;
                (taken, doubts)
            }
            Err(ReadError::Newer(why)) => {
                return Err(Failure::new(format!("cannot take over Kafka's metadata log: {why}"))
                    .hint(
                        "try a newer version of Ottla. To start without Kafka's settings, users and ACLs, \
                           move __cluster_metadata-0 to another location",
                    )
                    .into());
            }
            Err(ReadError::Unreadable(why)) => {
                return Err(Failure::new(format!("cannot read Kafka's metadata log: {why}"))
                        .hint("make the user that runs Ottla the owner of all files in log.dirs and metadata.log.dir")
                        .into());
            }
            Err(ReadError::Missing(_)) if is_of_zookeeper(config) => {
                return Err(Failure::new("--adopt cannot take over a Kafka cluster that uses ZooKeeper")
                    .hint("copy the data with MirrorMaker instead (docs/migrating.md)")
                    .into());
            }
            Err(ReadError::Missing(why) | ReadError::Damaged(why)) => {
                refuse_open_doors(config)?;
                let text = format!("cannot take over Kafka's settings, users, ACLs and quotas: {why}");
                (without_settings(found, node_id)?, vec![text])
            }
        };
        let count = |wanted: fn(&Record) -> bool| {
            taken.records.iter().filter(|record| record.record.as_ref().is_some_and(wanted)).count()
        };
        tracing::info!(
            cluster = self.cluster_id,
            topics = count(|record| matches!(record, Record::Topic(_))),
            partitions = count(|record| matches!(record, Record::Partition(_))),
            settings = count(|record| matches!(record, Record::Config(_))),
            acls = count(|record| matches!(record, Record::Acl(_))),
            users = count(|record| matches!(record, Record::ScramCredential(_))),
            tokens = count(|record| matches!(record, Record::DelegationToken(_))),
            quotas = count(|record| matches!(record, Record::ClientQuota(_))),
            "taking over Kafka's cluster"
        );
        // What was given by hand comes last and wins.
        let given = std::mem::replace(&mut self.records, taken.records);
        self.unnamed = taken.unnamed;
        if !doubts.is_empty() {
            for doubt in doubts {
                tracing::warn!("{doubt}");
            }
            self.records.push(setting(ResourceType::Broker, "", CLEANUP_ENABLE, "false"));
        }
        self.records.extend(given);
        Ok(())
    }

    /// Before the cluster is formed: from now on the take-over has begun. Blocks.
    pub(crate) fn begin(&self, metadata_dir: &Path) -> std::io::Result<()> {
        if !self.adopts {
            return Ok(());
        }
        std::fs::File::create(metadata_dir.join(MARKER))?.sync_all()?;
        std::fs::File::open(metadata_dir)?.sync_all()?;
        for (path, topic_id) in &self.unnamed {
            ottla_log::directory::write_topic_id(path, *topic_id).map_err(std::io::Error::other)?;
        }
        Ok(())
    }
}

/// The broker is registered: the cluster knows everything that was taken over, and from now on logs are written to. Blocks.
pub(crate) fn end(metadata_dir: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(metadata_dir.join(MARKER)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        // A crash must not bring it back: the next start could give the disks up.
        Ok(()) => std::fs::File::open(metadata_dir)?.sync_all(),
    }
}

/// The broker was never registered, so no log was written to yet: without the new metadata directory the disks are Kafka's again,
/// which does not start beside one. Blocks.
pub(crate) fn undo(metadata_dir: &Path) -> std::io::Result<()> {
    if was_cut_short(metadata_dir) { std::fs::remove_dir_all(metadata_dir) } else { Ok(()) }
}

/// Topics that rules protected must not be open to everybody because the rules are not known.
fn refuse_open_doors(config: &NodeConfig) -> anyhow::Result<()> {
    let properties = &config.properties;
    let is_open = !config::get_string(properties, "authorizer.class.name").is_empty()
        && config::get_bool(properties, "allow.everyone.if.no.acl.found");
    if !is_open {
        return Ok(());
    }
    Err(Failure::new(
        "cannot read Kafka's ACLs, and allow.everyone.if.no.acl.found=true would give everyone access to \
         everything",
    )
    .hint("start with allow.everyone.if.no.acl.found=false, and create the ACLs again with 'ottla acl add'")
    .into())
}

/// What the disks give.
#[derive(Debug, Default)]
struct OnDisk {
    records: Vec<MetadataRecord>,
    unnamed: Vec<(PathBuf, Uuid)>,
}

impl OnDisk {
    fn push(&mut self, record: Record) {
        self.records.push(MetadataRecord { record: Some(record) });
    }

    fn topic(&mut self, id: Uuid, name: &str) {
        let topic_id = Bytes::copy_from_slice(id.as_bytes());
        self.push(Record::Topic(TopicRecord { topic_id, name: name.to_owned() }));
    }

    /// A partition whose only replica is here. `place` is empty if nothing is on disk yet.
    fn partition(
        &mut self,
        (topic_id, partition): (Uuid, i32),
        node_id: i32,
        place: Option<&Place>,
        known: &KafkaPartition,
    ) {
        let directory = place.map(|place| place.directory_id).unwrap_or_default();
        let on_disk = place.map_or(0, |place| place.leader_epoch);
        self.push(Record::Partition(PartitionRecord {
            topic_id: Bytes::copy_from_slice(topic_id.as_bytes()),
            partition,
            replicas: vec![node_id],
            isr: vec![node_id],
            leader: -1,
            leader_epoch: known.leader_epoch.max(on_disk),
            partition_epoch: known.partition_epoch,
            directories: if directory.is_nil() {
                Vec::new()
            } else {
                vec![Bytes::copy_from_slice(directory.as_bytes())]
            },
            ..PartitionRecord::default()
        }));
        if let Some(place) = place.filter(|place| place.id.is_none()) {
            self.unnamed.push((place.path.clone(), topic_id));
        }
    }
}

/// Topics as Kafka's metadata have them, each partition where it lies.
fn with_settings(
    mut found: Found,
    log: &KafkaLog,
    node_id: i32,
    doubts: &mut Vec<String>,
) -> anyhow::Result<OnDisk> {
    let mut on_disk = OnDisk::default();
    for (id, topic) in log.metadata.topics() {
        on_disk.topic(*id, &topic.name);
        for (partition, known) in &topic.partitions {
            let place = found.take(*id, &topic.name, *partition)?;
            found.check(&topic.name, *partition, known, place.as_ref(), node_id)?;
            on_disk.partition((*id, *partition), node_id, place.as_ref(), known);
        }
    }
    for place in found.rest() {
        tracing::warn!(
            path = %place.path.display(),
            "the replica does not belong to any of Kafka's topics; giving its directory the suffix \
             -stray"
        );
    }
    let taken = log.metadata.taken(node_id);
    for text in taken.left_out {
        tracing::info!("not taken over: {text}");
    }
    on_disk.records.extend(taken.records);
    let of_voters = log.voters.as_ref().filter(|voters| voters.iter().eq([&node_id]));
    if of_voters.is_none() {
        // A producer id that Kafka gave out behind the end of this log must not be given out again.
        on_disk.push(Record::ProducerIds(ProducerIdsRecord {
            next_producer_id: FIRST_PRODUCER_ID,
            ..ProducerIdsRecord::default()
        }));
        doubts.push(
            "Kafka's metadata log lists other controllers besides this node: its last changes may be \
             missing, or may never have been committed"
                .to_owned(),
        );
    }
    doubts.extend(taken.doubts.into_iter().map(|text| format!("unknown setting: {text}")));
    Ok(on_disk)
}

/// Only brokers that use ZooKeeper have a `broker.id` in `meta.properties`.
fn is_of_zookeeper(config: &NodeConfig) -> bool {
    let files = config.log_dirs.iter().map(|path| std::fs::read_to_string(path.join("meta.properties")));
    files.flatten().any(|text| text.lines().any(|line| line.starts_with("broker.id")))
}

/// Topics as the directories have them, with the node's defaults.
fn without_settings(found: Found, node_id: i32) -> anyhow::Result<OnDisk> {
    let mut on_disk = OnDisk::default();
    on_disk.push(Record::ProducerIds(ProducerIdsRecord {
        next_producer_id: FIRST_PRODUCER_ID,
        ..ProducerIdsRecord::default()
    }));
    for (name, places) in found.whole_topics()? {
        let Some(id) = places.iter().find_map(|place| place.id) else {
            tracing::warn!(topic = name, "skipping a topic that has neither records nor a topic id");
            continue;
        };
        on_disk.topic(id, &name);
        for place in &places {
            on_disk.partition((id, place.partition), node_id, Some(place), &KafkaPartition::default());
        }
        if internal_topics::is_internal(&name) || name == internal_topics::SCHEMAS {
            let defaults = internal_topics::new_topic(&BTreeMap::new(), &name).configs;
            for config in defaults.iter().filter(|config| KEPT_BY.contains(&config.name.as_str())) {
                on_disk.records.push(setting(ResourceType::Topic, &name, &config.name, config.value()));
            }
        }
    }
    Ok(on_disk)
}

fn setting(kind: ResourceType, resource: &str, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord {
        record: Some(Record::Config(ConfigRecord {
            resource_type: kind.into(),
            resource_name: resource.to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        })),
    }
}

#[cfg(test)]
mod tests;
