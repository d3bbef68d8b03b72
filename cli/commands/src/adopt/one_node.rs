//! The first records of a cluster of one node that takes over a Kafka node.
//!
//! If Kafka's metadata log is missing or damaged, the topics come from the directories alone. No record may be lost because we do
//! not know a setting, so the node deletes and compacts nothing (`ottla.cleanup.enable=false` in the metadata) until somebody has
//! confirmed the settings.
//!
//! The broker must have all partitions of every topic. Otherwise it is refused, because the records of the missing partitions are
//! on another broker.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::failure::Failure;
use crate::node_config::NodeConfig;
use bytes::Bytes;
use ottla_metadata::config::{self, CLEANUP_ENABLE};
use ottla_metadata::internal_topics;
use ottla_metadata::kafka::{KafkaLog, KafkaPartition, setting};
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{MetadataRecord, PartitionRecord, ProducerIdsRecord, ResourceType, TopicRecord};
use uuid::Uuid;

use super::disks::{Found, Place};
use super::metadata_log::{MetadataLog, ReadError};
use super::{is_of_zookeeper, refuse_log};

/// Kafka hands out producer ids from 0 on. Where it is not known how far it has come, new producers begin here: they must not be taken for
/// old ones.
pub(super) const FIRST_PRODUCER_ID: i64 = 1 << 40;

/// Settings of internal topics that decide what their logs keep: they are needed where Kafka's own are not known.
const KEPT_BY: [&str; 3] = ["cleanup.policy", "retention.ms", "segment.bytes"];

/// Converts what Kafka has left. Changes nothing on disk.
pub(super) fn read(
    config: &NodeConfig,
    found: Found,
    log: Result<MetadataLog, ReadError>,
) -> anyhow::Result<OnDisk> {
    let node_id = config.node_id;
    let (mut taken, doubts) = match log {
        Ok(log) => {
            let mut doubts = log.doubts;
            (with_settings(found, &log.content, node_id, &mut doubts)?, doubts)
        }
        Err(error @ ReadError::Missing(_)) if is_of_zookeeper(config) => {
            return Err(refuse_log(config, error).into());
        }
        Err(ReadError::Missing(why) | ReadError::Damaged(why)) => {
            refuse_open_doors(config)?;
            let text = format!("cannot take over Kafka's settings, users, ACLs and quotas: {why}");
            (without_settings(found, node_id)?, vec![text])
        }
        Err(error) => return Err(refuse_log(config, error).into()),
    };
    if !doubts.is_empty() {
        taken.records.push(setting(ResourceType::Broker, "", CLEANUP_ENABLE, "false"));
    }
    taken.differences.extend(doubts);
    Ok(taken)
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
pub(super) struct OnDisk {
    pub(super) records: Vec<MetadataRecord>,
    pub(super) unnamed: Vec<(PathBuf, Uuid)>,
    pub(super) differences: Vec<String>,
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
        on_disk.differences.push(format!(
            "{} does not belong to any of Kafka's topics, so it gets the suffix -stray",
            place.path.display()
        ));
    }
    let taken = log.metadata.taken(&[node_id]);
    on_disk.differences.extend(taken.left_out.iter().map(|text| format!("not taken over: {text}")));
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

/// Topics as the directories have them, with the node's defaults.
pub(super) fn without_settings(found: Found, node_id: i32) -> anyhow::Result<OnDisk> {
    let mut on_disk = OnDisk::default();
    on_disk.push(Record::ProducerIds(ProducerIdsRecord {
        next_producer_id: FIRST_PRODUCER_ID,
        ..ProducerIdsRecord::default()
    }));
    for (name, places) in found.whole_topics()? {
        let Some(id) = places.iter().find_map(|place| place.id) else {
            on_disk
                .differences
                .push(format!("not taken over: topic {name}, which has neither records nor a topic id"));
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
