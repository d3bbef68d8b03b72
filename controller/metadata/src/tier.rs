//! What the metadata says about tiered storage: the generation of each topic, and the folders that brokers still have to delete.
//!
//! When somebody deletes a tiered topic or turns its tiered storage off, the same entry notes its folder. The note stays until a broker
//! reports that the folder is empty, so it does not matter who leads or is down at that moment. Turning tiered storage off also begins a
//! new generation with another folder: a deletion that is still running cannot hit what the topic uploads later.

use std::collections::BTreeMap;

use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{ConfigRecord, MetadataRecord, ResourceType};

use crate::decide::record;
use crate::image::{MetadataImage, TopicId, TopicImage};
use crate::internal_topics::{SCHEMAS, is_internal};

/// The setting of a topic that turns tiered storage on.
pub(crate) const ENABLE: &str = "remote.storage.enable";
/// A resource that has the generations by topic id; generation 0 is left out.
const GENERATIONS: &str = "generations";
/// A resource whose names are the folders to delete.
const DELETIONS: &str = "deletions";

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

/// The folders to delete: `<topic id>` or `<topic id>/<generation>`.
pub fn folders_to_delete(image: &MetadataImage) -> impl Iterator<Item = &str> {
    image.config(ResourceType::Tier, DELETIONS).into_iter().flat_map(BTreeMap::keys).map(String::as_str)
}

fn set(resource: &str, name: String, value: Option<String>) -> MetadataRecord {
    let (resource_type, resource_name) = (ResourceType::Tier.into(), resource.to_owned());
    record(Record::Config(ConfigRecord { resource_type, resource_name, name, value }))
}

/// The records that go with turning tiered storage off.
pub(crate) fn turned_off(image: &MetadataImage, id: TopicId) -> [MetadataRecord; 2] {
    let ended = generation(image, id).unwrap_or(0);
    [
        set(DELETIONS, format!("{}/{ended}", key(id)), Some(String::new())),
        set(GENERATIONS, key(id), Some(ended.wrapping_add(1).to_string())),
    ]
}

/// The records that go with the deletion of a topic.
pub(crate) fn topic_deleted(image: &MetadataImage, topic: &TopicImage) -> Vec<MetadataRecord> {
    let had_earlier = generation(image, topic.id).is_some();
    let has_objects = had_earlier || current_generation(image, &topic.name).is_some();
    let deletion = has_objects.then(|| set(DELETIONS, key(topic.id), Some(String::new())));
    deletion.into_iter().chain(had_earlier.then(|| set(GENERATIONS, key(topic.id), None))).collect()
}

/// The records that remove the notes of folders that are empty now.
pub(crate) fn folders_deleted(image: &MetadataImage, folders: &[String]) -> Vec<MetadataRecord> {
    let Some(noted) = image.config(ResourceType::Tier, DELETIONS) else { return Vec::new() };
    let known = folders.iter().filter(|folder| noted.contains_key(*folder));
    known.map(|folder| set(DELETIONS, folder.clone(), None)).collect()
}
