//! What the metadata says about tiered storage: the generation of each topic, and the folders that brokers still have to delete.
//!
//! When somebody deletes a tiered topic or turns its tiered storage off, the same entry notes its folder. The note stays until a broker
//! reports that the folder is empty, so it does not matter who leads or is down at that moment. Turning tiered storage off also begins a
//! new generation with another folder: a deletion that is still running cannot hit what the topic uploads later.
//!
//! A cluster that has taken the place of a lost one also notes where each recovered partition has ended ([`recovered`]). Every replica
//! begins its log there.

mod catalog;

use std::collections::BTreeMap;

use ottla_proto::controller::RestoredTopic;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{ConfigRecord, MetadataRecord, ResourceType};
use ottla_proto::tier::Recovered;
use uuid::Uuid;

pub(crate) use self::catalog::is_being_deleted;
pub use self::catalog::{
    Restoration, catalog, read_only_topic, recovered_topic, restoration, restored_quotas, restored_settings,
};
use crate::image::{LeaderEpoch, MetadataImage, TopicId, TopicImage};
use crate::internal_topics::{SCHEMAS, is_internal};
use crate::record::record;

/// The setting of a topic that turns tiered storage on.
pub(crate) const ENABLE: &str = "remote.storage.enable";
/// A resource that has the generations by topic id; generation 0 is left out.
const GENERATIONS: &str = "generations";
/// A resource whose names are the folders to delete.
const DELETIONS: &str = "deletions";
/// A resource whose names are the ids of all topics that this cluster has ever recovered.
const TAKEN: &str = "taken";
/// A resource with one name, `generation`: see [`owner_generation`].
const OWNER: &str = "owner";

/// Whether these settings of a topic turn tiered storage on.
pub(crate) fn is_enabled(settings: &BTreeMap<String, String>) -> bool {
    settings.get(ENABLE).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

fn key(id: TopicId) -> String {
    id.0.simple().to_string()
}

fn generation(image: &MetadataImage, id: TopicId) -> Option<u32> {
    image.config(ResourceType::Tier, GENERATIONS)?.get(&key(id))?.parse().ok()
}

/// Refuses tiered storage for the cluster's own topics. Their coordinators read only from disk.
pub(crate) fn check_topic(topic: &str, settings: &BTreeMap<String, String>) -> Result<(), String> {
    if is_enabled(settings) && (is_internal(topic) || topic == SCHEMAS) {
        return Err(format!("the internal topic {topic} cannot use tiered storage ({ENABLE})"));
    }
    Ok(())
}

/// The generation in which a topic uploads; `None` if it does not use tiered storage.
pub fn current_generation(image: &MetadataImage, topic: &str) -> Option<u32> {
    image.config(ResourceType::Topic, topic).filter(|settings| is_enabled(settings))?;
    Some(generation(image, image.topic_by_name(topic)?.id).unwrap_or(0))
}

/// The topics that use tiered storage, each with its generation.
pub fn tiered_topics(image: &MetadataImage) -> impl Iterator<Item = (&TopicImage, u32)> {
    let names = image.config_resources(ResourceType::Topic);
    names.filter_map(|name| Some((image.topic_by_name(name)?, current_generation(image, name)?)))
}

/// In which generation this cluster has begun to own the store: 1, unless it has finished a recovery.
pub fn owner_generation(image: &MetadataImage) -> u32 {
    noted_generation(image).unwrap_or(1)
}

/// Whether this cluster has left its name in the store. From then on, an empty store is the wrong one.
pub fn has_claimed_store(image: &MetadataImage) -> bool {
    noted_generation(image).is_some()
}

fn noted_generation(image: &MetadataImage) -> Option<u32> {
    image.config(ResourceType::Tier, OWNER)?.get("generation")?.parse().ok()
}

/// The resource whose names are the recovered partitions of a topic.
fn recovered_resource(id: TopicId) -> String {
    format!("recovered/{}", key(id))
}

/// What a partition had in the store when this cluster recovered it.
pub fn recovered(image: &MetadataImage, id: TopicId, partition: i32) -> Option<Recovered> {
    let mut numbers =
        image.config(ResourceType::Tier, &recovered_resource(id))?.get(&partition.to_string())?.split(' ');
    let all = numbers.clone();
    let pairs = |separator: char| {
        let pairs = all.clone().filter_map(|pair| pair.split_once(separator));
        pairs
            .filter_map(|(epoch, end_offset)| Some((epoch.parse().ok()?, end_offset.parse().ok()?)))
            .collect()
    };
    Some(Recovered {
        generation: numbers.next()?.parse().ok()?,
        start_offset: numbers.next()?.parse().ok()?,
        end_offset: numbers.next()?.parse().ok()?,
        leader_epoch: numbers.next()?.parse().ok()?,
        earlier: pairs(':'),
        valid_ends: pairs('='),
    })
}

/// The leader epoch of a topic's new partitions. A replaced cluster may add the same partition, and its epochs must be lower (T12).
pub(crate) fn epoch_of_new_partitions(image: &MetadataImage, topic: &TopicImage) -> LeaderEpoch {
    let first = topic.partitions.first().map_or(0, |first| first.leader_epoch.0);
    let was_recovered =
        image.config(ResourceType::Tier, TAKEN).is_some_and(|ids| ids.contains_key(&key(topic.id)));
    LeaderEpoch(match first {
        catalog::READ_ONLY_LEADER_EPOCH.. => catalog::READ_ONLY_LEADER_EPOCH,
        _ if was_recovered => first,
        _ => 0,
    })
}

/// The topics that this cluster has recovered, also those that it has deleted since.
fn taken(image: &MetadataImage) -> impl Iterator<Item = Uuid> {
    image
        .config(ResourceType::Tier, TAKEN)
        .into_iter()
        .flat_map(BTreeMap::keys)
        .filter_map(|id| id.parse().ok())
}

/// The records that go with a topic of another cluster.
pub(crate) fn topic_restored(id: TopicId, topic: &RestoredTopic) -> Vec<MetadataRecord> {
    let partitions = topic.recovered.iter().map(
        |(
            partition,
            Recovered { generation, start_offset, end_offset, leader_epoch, earlier, valid_ends },
        )| {
            let earlier = earlier.iter().map(|(epoch, end)| format!(" {epoch}:{end}"));
            let valid_ends = valid_ends.iter().map(|(epoch, end)| format!(" {epoch}={end}"));
            let pairs = earlier.chain(valid_ends).collect::<Vec<_>>().concat();
            set(
                &recovered_resource(id),
                partition.to_string(),
                Some(format!("{generation} {start_offset} {end_offset} {leader_epoch}{pairs}")),
            )
        },
    );
    partitions
        .chain((!topic.recovered.is_empty()).then(|| set(TAKEN, key(id), Some(String::new()))))
        .chain((topic.generation > 0).then(|| set(GENERATIONS, key(id), Some(topic.generation.to_string()))))
        .collect()
}

/// The record that ends a recovery, or notes that this cluster is the store's first owner.
pub(crate) fn recovery_finished(image: &MetadataImage, generation: u32) -> Option<MetadataRecord> {
    (generation > noted_generation(image).unwrap_or(0))
        .then(|| set(OWNER, "generation".to_owned(), Some(generation.to_string())))
}

fn forget_recovery(image: &MetadataImage, id: TopicId) -> Vec<MetadataRecord> {
    let resource = recovered_resource(id);
    let partitions = image.config(ResourceType::Tier, &resource).into_iter().flat_map(BTreeMap::keys);
    partitions.map(|partition| set(&resource, partition.clone(), None)).collect()
}

/// The folders to delete: `<topic id>` or `<topic id>/<generation>`.
pub fn folders_to_delete(image: &MetadataImage) -> impl Iterator<Item = &str> {
    image.config(ResourceType::Tier, DELETIONS).into_iter().flat_map(BTreeMap::keys).map(String::as_str)
}

fn set(resource: &str, name: String, value: Option<String>) -> MetadataRecord {
    let (resource_type, resource_name) = (ResourceType::Tier.into(), resource.to_owned());
    record(Record::Config(ConfigRecord { resource_type, resource_name, name, value }))
}

/// The records that go with turning tiered storage off.
pub(crate) fn turned_off(image: &MetadataImage, id: TopicId) -> Vec<MetadataRecord> {
    let ended = generation(image, id).unwrap_or(0);
    let mut records = forget_recovery(image, id);
    records.push(set(DELETIONS, format!("{}/{ended}", key(id)), Some(String::new())));
    records.push(set(GENERATIONS, key(id), Some(ended.wrapping_add(1).to_string())));
    records
}

/// The records that go with the deletion of a topic.
pub(crate) fn topic_deleted(image: &MetadataImage, topic: &TopicImage) -> Vec<MetadataRecord> {
    let had_earlier = generation(image, topic.id).is_some();
    let has_objects = had_earlier || current_generation(image, &topic.name).is_some();
    let deletion = has_objects.then(|| set(DELETIONS, key(topic.id), Some(String::new())));
    let mut records = if has_objects { forget_recovery(image, topic.id) } else { Vec::new() };
    records.extend(deletion.into_iter().chain(had_earlier.then(|| set(GENERATIONS, key(topic.id), None))));
    records
}

/// The records that remove the notes of folders that are empty now.
pub(crate) fn folders_deleted(image: &MetadataImage, folders: &[String]) -> Vec<MetadataRecord> {
    let Some(noted) = image.config(ResourceType::Tier, DELETIONS) else { return Vec::new() };
    let known = folders.iter().filter(|folder| noted.contains_key(*folder));
    known.map(|folder| set(DELETIONS, folder.clone(), None)).collect()
}
