//! The first metadata of a new cluster that takes over Kafka's disks: Kafka's settings, ACLs, users, tokens, quotas, features and
//! producer ids, converted into our records.
//!
//! If a setting does not exist here, it is reported and left out. If it may have decided which records to keep, it counts as a
//! doubt: nothing may be deleted until somebody has checked the settings.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_proto::metadata as proto;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{MetadataRecord, ResourceType};
use ottla_proto::take_over::KafkaState;
use uuid::Uuid;

use super::{KafkaLog, KafkaMetadata, KafkaPartition};
use crate::config::{self, CLEANUP_ENABLE, ConfigDefinition, ConfigKind, UpdateMode};
use crate::features::{KRAFT_VERSION, METADATA_VERSION, SUPPORTED, supported};
use crate::image::ConfigResource;

/// A setting with one of these in its name says which records stay, whichever Kafka knows it.
const OF_OLD_RECORDS: [&str; 4] = ["retention", "cleanup", "compaction", "clean"];
/// Of the metadata's own form and of the quorum's protocol: both are those of this software.
const OF_OUR_OWN: [&str; 2] = [METADATA_VERSION, KRAFT_VERSION];
pub(super) const MIN_ISR: &str = "min.insync.replicas";
const REMOTE_STORAGE: &str = "remote.storage.enable";

/// The beginning, topics and partitions aside.
#[derive(Debug, Clone, Default)]
pub struct Taken {
    /// The records.
    pub records: Vec<MetadataRecord>,
    /// What is left out, and why: a sentence each.
    pub left_out: Vec<String>,
    /// What was not understood and may say which records stay: a sentence each.
    pub doubts: Vec<String>,
}

impl Taken {
    fn push(&mut self, record: Record) {
        self.records.push(MetadataRecord { record: Some(record) });
    }
}

/// The record that sets a property.
pub fn setting(kind: ResourceType, resource: &str, name: &str, value: &str) -> MetadataRecord {
    let config = proto::ConfigRecord {
        resource_type: kind.into(),
        resource_name: resource.to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    MetadataRecord { record: Some(Record::Config(config)) }
}

impl KafkaLog {
    /// Everything that a cluster of several nodes begins with, as far as this log can tell. `doubts`: why it may be incomplete.
    pub fn state(&self, doubts: &[String]) -> KafkaState {
        let metadata = &self.metadata;
        let mut taken = metadata.taken(&metadata.brokers());
        for (id, topic) in &metadata.topics {
            taken
                .push(Record::Topic(proto::TopicRecord { topic_id: id_bytes(id), name: topic.name.clone() }));
            for (index, partition) in &topic.partitions {
                taken.push(Record::Partition(partition.to_record(id, *index)));
            }
        }
        let Taken { mut records, left_out, doubts: unknown } = taken;
        let mut differences: Vec<_> = left_out.iter().map(|text| format!("not taken over: {text}")).collect();
        for doubt in doubts.iter().chain(&unknown) {
            differences.push(format!(
                "nothing is deleted or compacted until you set {CLEANUP_ENABLE}=true: {doubt}"
            ));
        }
        if !doubts.is_empty() || !unknown.is_empty() {
            records.push(setting(ResourceType::Broker, "", CLEANUP_ENABLE, "false"));
        }
        KafkaState {
            voters: self.voters.iter().flatten().copied().collect(),
            brokers: metadata.nodes.brokers.values().copied().collect(),
            records,
            differences,
        }
    }
}

impl KafkaPartition {
    /// The partition as it was, without a leader.
    fn to_record(&self, topic_id: &Uuid, partition: i32) -> proto::PartitionRecord {
        proto::PartitionRecord {
            topic_id: id_bytes(topic_id),
            partition,
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            eligible_leader_replicas: self.eligible_leader_replicas.clone(),
            adding_replicas: self.adding_replicas.clone(),
            removing_replicas: self.removing_replicas.clone(),
            leader: -1,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            recovering: self.is_recovering,
            directories: self.directories.iter().map(id_bytes).collect(),
            ..Default::default()
        }
    }
}

fn id_bytes(id: &Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

impl KafkaMetadata {
    /// What a cluster of these brokers begins with. Settings of other brokers are left behind.
    pub fn taken(&self, brokers: &[i32]) -> Taken {
        let mut taken = Taken::default();
        self.features(&mut taken);
        let topics: BTreeSet<&str> = self.topics.values().map(|topic| topic.name.as_str()).collect();
        let all: BTreeMap<_, _> = self.image.configs.iter().collect();
        for (resource, values) in all {
            let kind = ResourceType::try_from(resource.kind).unwrap_or(ResourceType::Unspecified);
            let is_here = match kind {
                ResourceType::Topic => topics.contains(resource.name.as_str()),
                ResourceType::Broker => {
                    resource.name.is_empty() || resource.name.parse().is_ok_and(|id| brokers.contains(&id))
                }
                ResourceType::Group | ResourceType::ClientMetrics => true,
                ResourceType::Unspecified | ResourceType::Beginning | ResourceType::Tier => false,
            };
            match ConfigKind::from_resource_type(kind).filter(|_| is_here) {
                Some(kind) => settings(kind, resource, values, &mut taken),
                None => taken.left_out.push(format!("the settings for {}", words(resource))),
            }
        }
        if self.image.next_producer_id > 0 {
            let next_producer_id = self.image.next_producer_id;
            taken.push(Record::ProducerIds(proto::ProducerIdsRecord {
                next_producer_id,
                ..Default::default()
            }));
        }
        for record in self.image.client_quotas().to_records() {
            taken.push(Record::ClientQuota(record));
        }
        for (id, rule) in self.image.acls().iter() {
            taken.push(Record::Acl(rule.to_record(id)));
        }
        for (user, mechanism, credential) in self.image.scram_credentials() {
            taken.push(Record::ScramCredential(credential.to_record(user, mechanism)));
        }
        for token in self.image.delegation_tokens() {
            taken.push(Record::DelegationToken(token.to_record()));
        }
        taken
    }

    /// Levels stay as they were agreed on, as far as they exist here: what is off stays off.
    fn features(&self, taken: &mut Taken) {
        for (name, level) in self.image.features().filter(|(name, _)| !OF_OUR_OWN.contains(name)) {
            match supported(name) {
                None => taken.left_out.push(format!("the feature {name}, which Ottla does not have")),
                Some(feature) if level > feature.level_max => taken.left_out.push(format!(
                    "level {level} of {name}: the highest level that Ottla supports is {}",
                    feature.level_max
                )),
                Some(_) => {}
            }
        }
        for feature in SUPPORTED.iter().filter(|feature| !OF_OUR_OWN.contains(&feature.name)) {
            let level = self.image.feature_level(feature.name).clamp(feature.level_min, feature.level_max);
            let name = feature.name.to_owned();
            taken.push(Record::Feature(proto::FeatureRecord { name, level: level.into() }));
        }
    }
}

fn settings(
    kind: ConfigKind,
    resource: &ConfigResource,
    values: &BTreeMap<String, String>,
    taken: &mut Taken,
) {
    let secrets: BTreeSet<_> = values.keys().filter_map(|name| family_of_secret(kind, name)).collect();
    for (name, value) in values {
        let found = config::definition(kind, name);
        let is_of_secret = found.is_some_and(|found| secrets.contains(&family(found, name)));
        let outcome = match found {
            None => {
                Err(config::replacement_note(name).unwrap_or("Ottla does not have this setting").to_owned())
            }
            Some(_) if is_of_secret => Err(
                "it is used together with a secret, and Ottla does not store secrets in the metadata: set it in the \
                 property file"
                    .to_owned(),
            ),
            Some(found) => check(kind, resource, found, name, value),
        };
        match outcome {
            Ok(value) => taken.push(Record::Config(proto::ConfigRecord {
                resource_type: resource.kind,
                resource_name: resource.name.clone(),
                name: name.clone(),
                value: Some(value),
            })),
            Err(why) => {
                let text = format!("{name} for {}: {why}", words(resource));
                // What is understood and has nothing to do here leaves no doubt.
                let is_understood = config::replacement_note(name).is_some();
                let is_doubt = match kind {
                    ConfigKind::Topic => found.is_none() || is_of_old_records(name),
                    ConfigKind::Broker => is_of_old_records(name),
                    ConfigKind::Group | ConfigKind::ClientMetrics => false,
                };
                if is_doubt && !is_understood {
                    taken.doubts.push(text);
                } else {
                    taken.left_out.push(text);
                }
            }
        }
    }
}

/// The value as it is stored, or why it is not.
fn check(
    kind: ConfigKind,
    resource: &ConfigResource,
    found: &ConfigDefinition,
    name: &str,
    value: &str,
) -> Result<String, String> {
    if kind == ConfigKind::Broker && found.mode == UpdateMode::ReadOnly {
        return Err("set it in the property file".to_owned());
    }
    if kind == ConfigKind::Broker && found.name == MIN_ISR && !resource.name.is_empty() {
        return Err("it applies to the whole cluster or to a topic, not to individual brokers".to_owned());
    }
    if found.name == REMOTE_STORAGE && value == "true" {
        return Err("Ottla cannot take over records in remote storage".to_owned());
    }
    config::validate(kind, name, value)
}

fn is_of_old_records(name: &str) -> bool {
    OF_OLD_RECORDS.iter().any(|word| name.contains(word))
}

/// Settings that are of use together only: those of one listener's TLS, or of its SASL.
fn family<'a>(found: &'static ConfigDefinition, name: &'a str) -> (&'a str, &'static str) {
    let prefix = name.strip_suffix(found.name).unwrap_or_default();
    (prefix, found.name.split('.').next().unwrap_or_default())
}

fn family_of_secret(kind: ConfigKind, name: &str) -> Option<(&str, &'static str)> {
    let found = config::definition(kind, name).filter(|found| found.sensitive)?;
    Some(family(found, name))
}

fn words(resource: &ConfigResource) -> String {
    let kind = match ResourceType::try_from(resource.kind) {
        Ok(ResourceType::Topic) => "topic",
        Ok(ResourceType::Broker) if resource.name.is_empty() => return "all brokers".to_owned(),
        Ok(ResourceType::Broker) => "broker",
        Ok(ResourceType::Group) => "group",
        Ok(ResourceType::ClientMetrics) => "client metrics",
        _ => return format!("'{}', a resource of type {}", resource.name, resource.kind),
    };
    format!("{kind} {}", resource.name)
}
