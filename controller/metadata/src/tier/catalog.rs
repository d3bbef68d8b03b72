//! Writes the metadata into the catalog in tiered storage, and turns another cluster's catalog into commands.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_proto::controller::{
    AlterClientQuotas, AlterConfigs, ConfigAlteration, ConfigChange, ConfigOperation, ConfigValue, NewTopic,
    QuotaAlteration, QuotaChange, RestoredTopic,
};
use ottla_proto::metadata::{ClientQuotaRecord, ConfigRecord, ResourceType};
use ottla_proto::tier::{Catalog, CatalogTopic, Recovered};
use uuid::Uuid;

use super::{DELETIONS, ENABLE, current_generation, key, recovered, taken};
use crate::config::{self, ConfigKind};
use crate::image::{MetadataImage, TopicId, TopicImage};
use crate::internal_topics::{SCHEMAS, is_internal};

/// If a topic does not set these, the defaults of the next cluster must not delete its records.
const INHERITED: [&str; 5] =
    ["cleanup.policy", "retention.ms", "retention.bytes", "local.retention.ms", "local.retention.bytes"];
/// These settings of a topic name brokers of the lost cluster.
const OF_BROKERS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// The lost cluster has given out fewer producer ids than this since it wrote its catalog.
const PRODUCER_ID_MARGIN: i64 = 1 << 32;
/// And the leader epoch of a partition has risen by less than this since its last note. Clients ignore an epoch that goes back.
const LEADER_EPOCH_MARGIN: i32 = 100 * crate::election::NEW_BEGINNING_EPOCHS;
/// The leader epochs of a read-only cluster are above those of all records that it will ever serve.
pub(super) const READ_ONLY_LEADER_EPOCH: i32 = 1 << 30;

fn count(items: usize) -> i32 {
    i32::try_from(items).unwrap_or(i32::MAX)
}

/// The same metadata gives the same bytes. It has no passwords, tokens or other secrets.
pub fn catalog(image: &MetadataImage, properties: &BTreeMap<String, String>, broker_id: i32) -> Catalog {
    let mut catalog = Catalog {
        cluster_id: image.cluster_id().to_owned(),
        acls: image.acls().iter().map(|(id, acl)| acl.to_record(id)).collect(),
        quotas: image.client_quotas().to_records().collect(),
        next_producer_id: (image.next_producer_id() / PRODUCER_ID_MARGIN)
            .saturating_add(2)
            .saturating_mul(PRODUCER_ID_MARGIN),
        taken_topic_ids: taken(image).map(|id| Bytes::copy_from_slice(id.as_bytes())).collect(),
        ..Catalog::default()
    };
    let topics: BTreeMap<&str, &TopicImage> = image.topics().map(|topic| (&*topic.name, topic)).collect();
    for (name, topic) in topics {
        let Some(generation) = current_generation(image, name) else {
            catalog.other_topics.extend((!is_internal(name) && name != SCHEMAS).then(|| name.to_owned()));
            continue;
        };
        let mut settings = image.config(ResourceType::Topic, name).cloned().unwrap_or_default();
        settings.retain(|setting, _| !OF_BROKERS.contains(&setting.as_str()));
        let value = |setting: &str| {
            Some((
                setting.to_owned(),
                config::topic_value(image, properties, Some(broker_id), name, setting)?.into_owned(),
            ))
        };
        let partitions = count(topic.partitions.len());
        let replicas = topic
            .partitions
            .iter()
            .map(|partition| partition.replicas.len() - partition.adding_replicas.len());
        catalog.topics.push(CatalogTopic {
            topic_id: Bytes::copy_from_slice(topic.id.0.as_bytes()),
            name: name.to_owned(),
            generation,
            partitions,
            replication_factor: count(replicas.max().unwrap_or(1)),
            inherited: INHERITED
                .into_iter()
                .filter(|setting| !settings.contains_key(*setting))
                .filter_map(value)
                .collect(),
            settings,
            recovered: (0..partitions)
                .filter_map(|index| Some((index, recovered(image, topic.id, index)?)))
                .collect(),
        });
    }
    for kind in [ResourceType::Broker, ResourceType::Group, ResourceType::ClientMetrics] {
        let mut resources: Vec<&str> = image
            .config_resources(kind)
            .filter(|name| kind != ResourceType::Broker || name.is_empty())
            .collect();
        resources.sort_unstable();
        let is_public = |name: &str| {
            let definition =
                ConfigKind::from_resource_type(kind).and_then(|kind| config::definition(kind, name));
            definition.is_some_and(|definition| !definition.sensitive)
        };
        for resource in resources {
            let values =
                image.config(kind, resource).into_iter().flatten().filter(|(name, _)| is_public(name));
            catalog.settings.extend(values.map(|(name, value)| ConfigRecord {
                resource_type: kind.into(),
                resource_name: resource.to_owned(),
                name: name.clone(),
                value: Some(value.clone()),
            }));
        }
    }
    catalog
}

/// Whether this cluster can recover a topic.
#[derive(Debug, Clone, PartialEq)]
pub enum Restoration {
    /// It can.
    Possible,
    /// It has, with these partitions.
    Done(Vec<Recovered>),
    /// It has, and somebody has deleted the topic or its objects since.
    Deleted,
    /// Why not.
    Refused(String),
}

/// See [`Restoration`].
pub fn restoration(image: &MetadataImage, topic: &CatalogTopic) -> Restoration {
    let Ok(id) = Uuid::from_slice(&topic.topic_id).map(TopicId) else {
        return Restoration::Refused("its id is damaged".to_owned());
    };
    match (0..topic.partitions).map(|index| recovered(image, id, index)).collect() {
        Some(partitions) => Restoration::Done(partitions),
        None if taken(image).any(|taken| taken == id.0) => Restoration::Deleted,
        None if image.topic_by_name(&topic.name).is_some() || image.topic_by_id(id).is_some() => {
            let why = "this cluster already has a topic of that name. If a client has created it by \
                       accident, stop the client, delete the topic, and recover again";
            Restoration::Refused(why.to_owned())
        }
        None if is_being_deleted(image, id) => {
            Restoration::Refused("this cluster is deleting its objects".to_owned())
        }
        None => Restoration::Possible,
    }
}

pub(crate) fn is_being_deleted(image: &MetadataImage, id: TopicId) -> bool {
    let key = key(id);
    let next =
        image.config(ResourceType::Tier, DELETIONS).and_then(|folders| folders.range(key.clone()..).next());
    next.is_some_and(|(folder, _)| folder.starts_with(&key))
}

fn restored<'a>(
    topic: &CatalogTopic,
    replication_factor: i32,
    settings: impl Iterator<Item = (&'a str, &'a str)>,
) -> RestoredTopic {
    let configs = settings
        .map(|(name, value)| ConfigValue { name: name.to_owned(), value: Some(value.to_owned()) })
        .collect();
    let new = NewTopic {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication_factor,
        configs,
        ..Default::default()
    };
    RestoredTopic {
        topic: Some(new),
        topic_id: topic.topic_id.clone(),
        generation: topic.generation,
        ..Default::default()
    }
}

/// The topic as this cluster continues it. `found`: the offsets, the highest leader epoch and the valid ends of each partition.
pub fn recovered_topic(
    image: &MetadataImage,
    properties: &BTreeMap<String, String>,
    broker_id: i32,
    topic: &CatalogTopic,
    found: Vec<Recovered>,
) -> RestoredTopic {
    let default = |name: &str| config::topic_value(image, properties, Some(broker_id), &topic.name, name);
    let differing = topic.inherited.iter().filter(|(name, value)| default(name).as_deref() != Some(value));
    let settings =
        topic.settings.iter().chain(differing).map(|(name, value)| (name.as_str(), value.as_str()));
    let leader_epoch = found
        .iter()
        .map(|partition| partition.leader_epoch)
        .fold(0, i32::max)
        .saturating_add(LEADER_EPOCH_MARGIN);
    let earlier =
        |last: &Recovered| last.earlier.clone().into_iter().chain([(last.leader_epoch, last.end_offset)]);
    let partition = |index, found| Recovered {
        generation: topic.generation,
        leader_epoch,
        earlier: topic.recovered.get(&index).into_iter().flat_map(earlier).collect(),
        ..found
    };
    let factor = topic.replication_factor.min(count(image.brokers().count()));
    RestoredTopic {
        leader_epoch,
        recovered: (0..).zip(found).map(|(index, found)| (index, partition(index, found))).collect(),
        ..restored(topic, factor, settings)
    }
}

/// The topic as a read-only cluster shows it. The other cluster decides which records stay.
pub fn read_only_topic(topic: &CatalogTopic) -> RestoredTopic {
    let settings =
        [(ENABLE, "true"), ("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
    RestoredTopic { leader_epoch: READ_ONLY_LEADER_EPOCH, ..restored(topic, 1, settings.into_iter()) }
}

/// The command that sets some quotas of a catalog.
pub fn restored_quotas(quotas: &[ClientQuotaRecord]) -> AlterClientQuotas {
    let entries = quotas.chunk_by(|one, other| one.entity == other.entity).map(|of_entity| QuotaAlteration {
        entity: of_entity[0].entity.clone(),
        changes: of_entity
            .iter()
            .map(|quota| QuotaChange { key: quota.key.clone(), value: quota.value })
            .collect(),
    });
    AlterClientQuotas { validate_only: false, entries: entries.collect() }
}

/// The commands that make the settings of a catalog, each for at most so many resources.
pub fn restored_settings(settings: &[ConfigRecord], resources_max: usize) -> Vec<AlterConfigs> {
    let is_same = |one: &ConfigRecord, other: &ConfigRecord| {
        (one.resource_type, &one.resource_name) == (other.resource_type, &other.resource_name)
    };
    let change = |set: &ConfigRecord| ConfigChange {
        name: set.name.clone(),
        operation: ConfigOperation::Set.into(),
        value: set.value.clone(),
    };
    let resources = settings
        .chunk_by(is_same)
        .map(|of_resource| ConfigAlteration {
            resource_type: of_resource[0].resource_type,
            resource_name: of_resource[0].resource_name.clone(),
            changes: of_resource.iter().map(change).collect(),
        })
        .collect::<Vec<_>>();
    resources
        .chunks(resources_max)
        .map(|resources| AlterConfigs { resources: resources.to_vec(), ..Default::default() })
        .collect()
}
