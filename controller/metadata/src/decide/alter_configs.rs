//! AlterConfigs and IncrementalAlterConfigs. For each resource, either all changes are made or none.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use ottla_proto::controller as proto;
use ottla_proto::metadata as records;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{MetadataRecord, ResourceType};
use ottla_wire::error_code::ErrorCode;

use super::{Decision, Refusal, Situation, record, repeated};
use crate::config::{self, ConfigDefinition, ConfigKind, ConfigType, UpdateMode};
use crate::election::PartitionChange;
use crate::image::{BrokerId, LogIndex, MetadataImage, TopicImage};
use crate::internal_topics::is_needed_by_cluster;
use crate::{configs, tier};

/// Estimated memory for the settings of one resource, in bytes. A change that would need more is refused with POLICY_VIOLATION.
const SETTINGS_OF_RESOURCE_BYTES_MAX: usize = 1024 * 1024;
/// The same for one topic, to which each partition adds [`SETTINGS_OF_PARTITION_BYTES`]. A change of a list writes the whole list to every
/// node, however short the change is.
const SETTINGS_OF_TOPIC_BYTES_MAX: usize = 64 * 1024;
/// Room for `partition:broker` of five replicas in both lists of throttled replicas: Kafka's tools write them when they move a topic.
const SETTINGS_OF_PARTITION_BYTES: usize = 128;
/// The same for all groups together, and for all subscriptions to client metrics together: anybody can make up their names, and every
/// node has all settings in memory. A group with a few settings needs less than 1 KB.
pub const SETTINGS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The property with the same for all topics together. With the snapshots, a node needs up to five times as much.
const SETTINGS_OF_TOPICS_LIMIT: &str = "ottla.topic.settings.bytes";
/// Bytes of the name of a resource that gets more settings: as many as a new group's ID can have. Each record repeats the name.
pub(super) const NAME_BYTES_MAX: usize = 8_192;
/// Bytes of the values that one request makes it check: as many as one command can write. A few bytes can add an item to a long list.
const CHECKED_BYTES_MAX: usize = 8 * 1024 * 1024;

pub(super) fn decide(
    situation: Situation<'_>,
    command: &proto::AlterConfigs,
) -> Decision<proto::AlterConfigsReply> {
    let mut records = Vec::new();
    let mut used = Used::new(situation.properties);
    let keys = command.resources.iter().map(|one| (one.resource_type, one.resource_name.as_str()));
    let repeated = repeated(keys);
    let resources = command
        .resources
        .iter()
        .map(|resource| {
            let outcome = if repeated.contains(&(resource.resource_type, resource.resource_name.as_str())) {
                Err(Refusal::new(
                    ErrorCode::InvalidRequest,
                    "the resource appears in the request more than once",
                ))
            } else {
                alter(situation, resource, command.replace_all, &mut used)
            };
            let mut unchanged = false;
            let (error_code, message) = match outcome {
                Ok(new) => {
                    unchanged = new.is_empty();
                    if !command.validate_only {
                        records.extend(new);
                    }
                    (0, String::new())
                }
                Err(refusal) => (i32::from(refusal.code.code()), refusal.message),
            };
            proto::AlteredConfig {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                error_code,
                message,
                unchanged,
            }
        })
        .collect();
    Decision { records, reply: proto::AlterConfigsReply { resources } }
}

/// What one request has used up so far of what is limited.
pub(super) struct Used {
    /// Memory for settings, by the kind of resource.
    pub(super) added_bytes: BTreeMap<ResourceType, usize>,
    /// Names that no property has.
    pub(super) unknown_names: usize,
    /// See [`CHECKED_BYTES_MAX`].
    checked_bytes: usize,
    pub(super) of_topics_bytes_max: usize,
}

impl Used {
    /// Nothing yet. `properties` are the controller's.
    pub(super) fn new(properties: &BTreeMap<String, String>) -> Self {
        let bytes_max = config::get_i64(properties, SETTINGS_OF_TOPICS_LIMIT);
        let of_topics_bytes_max = usize::try_from(bytes_max).unwrap_or(0);
        Self { added_bytes: BTreeMap::new(), unknown_names: 0, checked_bytes: 0, of_topics_bytes_max }
    }

    /// To be called before a value of so many bytes is checked.
    pub(super) fn check(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.checked_bytes += bytes;
        if self.checked_bytes > CHECKED_BYTES_MAX {
            return Err(Refusal::new(
                ErrorCode::PolicyViolation,
                "the request changes too much at once: split it",
            ));
        }
        Ok(())
    }

    /// Refuses settings that need too much. What needs no more than before is always allowed. A topic comes with its number of partitions.
    pub(super) fn take(
        &mut self,
        image: &MetadataImage,
        (resource_type, name, partitions): (ResourceType, &str, usize),
        old: &BTreeMap<String, String>,
        new: &BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        let after = configs::bytes_of(name, new);
        let grown = after.saturating_sub(configs::bytes_of(name, old));
        if grown == 0 {
            return Ok(());
        }
        let (of_one_max, of_all_max) = match resource_type {
            ResourceType::Topic => (
                SETTINGS_OF_TOPIC_BYTES_MAX + partitions * SETTINGS_OF_PARTITION_BYTES,
                if is_needed_by_cluster(name) { usize::MAX } else { self.of_topics_bytes_max },
            ),
            ResourceType::Group | ResourceType::ClientMetrics => {
                (SETTINGS_OF_RESOURCE_BYTES_MAX, SETTINGS_BYTES_MAX)
            }
            // There are no more of these than brokers.
            _ => (SETTINGS_OF_RESOURCE_BYTES_MAX, usize::MAX),
        };
        let refuse = |message: String| Err(Refusal::new(ErrorCode::PolicyViolation, message));
        if name.len() > NAME_BYTES_MAX {
            return refuse(format!(
                "the name of a resource with settings can have at most {NAME_BYTES_MAX} bytes"
            ));
        }
        if after > of_one_max {
            return refuse(format!(
                "the settings would need {after} bytes, but can have at most {of_one_max}"
            ));
        }
        let added = self.added_bytes.entry(resource_type).or_default();
        if image.configs.bytes(resource_type.into()) + *added + grown > of_all_max {
            let raise = match resource_type {
                ResourceType::Topic => format!(", or raise {SETTINGS_OF_TOPICS_LIMIT}"),
                _ => String::new(),
            };
            return refuse(format!(
                "the cluster has too many settings of this kind: remove those that you no longer need{raise}"
            ));
        }
        *added += grown;
        Ok(())
    }
}

/// What kind of properties a resource has, once it is known to exist.
fn check_resource(
    situation: Situation<'_>,
    resource: &proto::ConfigAlteration,
) -> Result<(ResourceType, ConfigKind), Refusal> {
    let name = resource.resource_name.as_str();
    let kind = ResourceType::try_from(resource.resource_type).unwrap_or(ResourceType::Unspecified);
    match kind {
        ResourceType::Topic if name.is_empty() => {
            Err(Refusal::new(ErrorCode::InvalidRequest, "the topic name is empty"))
        }
        ResourceType::Topic => {
            crate::topic_name::validate(name)
                .map_err(|error| Refusal::new(ErrorCode::InvalidTopicException, error.to_string()))?;
            if situation.image.topic_by_name(name).is_none() {
                return Err(Refusal::new(
                    ErrorCode::UnknownTopicOrPartition,
                    format!("topic '{name}' does not exist"),
                ));
            }
            Ok((kind, ConfigKind::Topic))
        }
        ResourceType::Broker => {
            let known = name.is_empty()
                || BrokerId::named(name).is_some_and(|id| situation.image.broker(id).is_some());
            if !known {
                return Err(Refusal::new(
                    ErrorCode::InvalidRequest,
                    format!("broker '{name}' is not registered"),
                ));
            }
            Ok((kind, ConfigKind::Broker))
        }
        ResourceType::Group | ResourceType::ClientMetrics if name.is_empty() => {
            Err(Refusal::new(ErrorCode::InvalidRequest, "the resource name is empty"))
        }
        ResourceType::Group => Ok((kind, ConfigKind::Group)),
        ResourceType::ClientMetrics => Ok((kind, ConfigKind::ClientMetrics)),
        ResourceType::Unspecified | ResourceType::Beginning | ResourceType::Tier => Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("resources of type {} have no settings", resource.resource_type),
        )),
    }
}

fn alter(
    situation: Situation<'_>,
    resource: &proto::ConfigAlteration,
    replace_all: bool,
    used: &mut Used,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let (resource_type, kind) = check_resource(situation, resource)?;
    let target = Target { situation, resource_type, kind, name: &resource.resource_name };
    let nothing = BTreeMap::new();
    let old = situation.image.config(resource_type, &resource.resource_name).unwrap_or(&nothing);
    // Who replaces everything does not know of the switch that keeps old records, and says nothing of it.
    let is_kept = |name: &str| !replace_all || (kind == ConfigKind::Broker && name == config::CLEANUP_ENABLE);
    let mut new = old.clone();
    new.retain(|name, _| is_kept(name));
    let mut names = BTreeSet::new();
    for change in &resource.changes {
        if !names.insert(change.name.as_str()) {
            return Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!("'{}' appears in the request more than once", change.name),
            ));
        }
        target.change(change, &mut new, used)?;
    }
    if kind == ConfigKind::Topic {
        config::validate_topic(situation.image, situation.properties, old, &new)
            .and_then(|()| tier::check_topic(&resource.resource_name, &new))
            .map_err(|problem| Refusal::new(ErrorCode::InvalidConfig, problem))?;
    }
    if kind == ConfigKind::Group {
        config::validate_group_set(situation.properties, &new)
            .map_err(|problem| Refusal::new(ErrorCode::InvalidConfig, problem))?;
    }
    let topic = situation.image.topic_by_name(&resource.resource_name);
    let partitions = topic.map_or(0, |topic| topic.partitions.len());
    used.take(situation.image, (resource_type, &resource.resource_name, partitions), old, &new)?;
    let set = |name: &String, value: Option<&String>| {
        record(Record::Config(records::ConfigRecord {
            resource_type: resource_type.into(),
            resource_name: resource.resource_name.clone(),
            name: name.clone(),
            value: value.cloned(),
        }))
    };
    let removed = old.keys().filter(|name| !new.contains_key(*name)).map(|name| set(name, None));
    let changed = new
        .iter()
        .filter(|(name, value)| old.get(*name) != Some(*value))
        .map(|(name, value)| set(name, Some(value)));
    let mut records: Vec<MetadataRecord> = removed.chain(changed).collect();
    if old.get(MIN_ISR) != new.get(MIN_ISR) {
        let affected = changed_minimum(situation, resource_type, &resource.resource_name, &records);
        records.extend(affected);
    }
    if let Some(topic) = topic.filter(|_| tier::is_enabled(old) && !tier::is_enabled(&new)) {
        records.extend(tier::turned_off(situation.image, topic.id));
    }
    Ok(records)
}

const MIN_ISR: &str = "min.insync.replicas";

/// The topics whose minimum a resource says: one is looked up, not looked for.
fn affected<'a>(image: &'a MetadataImage, resource_type: ResourceType, name: &str) -> Vec<&'a TopicImage> {
    match resource_type {
        ResourceType::Topic => image.topic_by_name(name).into_iter().collect(),
        _ if name.is_empty() => image.topics().collect(),
        _ => Vec::new(),
    }
}

/// What the file of the first controller says of properties on which all nodes must agree is the cluster's from then on.
pub fn begin_properties(situation: Situation<'_>) -> Vec<MetadataRecord> {
    let mut records = config::first_values(situation.image, situation.properties);
    if !records.is_empty() {
        records.extend(changed_minimum(situation, ResourceType::Broker, "", &records));
    }
    records
}

/// Partitions whose ISR is large enough under a new `min.insync.replicas`: in the same entry their eligible replicas go,
/// before a high watermark moves that those have not seen.
fn changed_minimum(
    situation: Situation<'_>,
    resource_type: ResourceType,
    name: &str,
    changes: &[MetadataRecord],
) -> Vec<MetadataRecord> {
    // A request may change many topics: the metadata is only changed to try it where there is something to do.
    let has_eligible = |topic: &&TopicImage| {
        topic.partitions.iter().any(|partition| !partition.eligible_leader_replicas.is_empty())
    };
    if !affected(situation.image, resource_type, name).iter().any(has_eligible) {
        return Vec::new();
    }
    let index = LogIndex(situation.image.index().0.saturating_add(1));
    let Ok((image, _)) = situation.image.apply(index, changes) else { return Vec::new() };
    let mut records = Vec::new();
    for topic in affected(&image, resource_type, name) {
        let min_isr = config::min_insync_replicas(&image, situation.properties, &topic.name);
        for (index, partition) in (0..).zip(&topic.partitions) {
            if partition.eligible_leader_replicas.is_empty() {
                continue;
            }
            if let Some(new) =
                PartitionChange::new(&image, partition, min_isr).with_changed_minimum().finish()
            {
                records.push(record(Record::Partition(new.to_record(topic.id, index))));
            }
        }
    }
    records
}

/// The resource that is altered.
#[derive(Clone, Copy)]
struct Target<'a> {
    situation: Situation<'a>,
    resource_type: ResourceType,
    kind: ConfigKind,
    name: &'a str,
}

impl Target<'_> {
    /// Kafka's code for a property or value that is not allowed: it depends on the resource.
    fn invalid(self, message: String) -> Refusal {
        let code = match self.kind {
            ConfigKind::Topic | ConfigKind::Group => ErrorCode::InvalidConfig,
            ConfigKind::Broker | ConfigKind::ClientMetrics => ErrorCode::InvalidRequest,
        };
        Refusal::new(code, message)
    }

    fn change(
        self,
        change: &proto::ConfigChange,
        values: &mut BTreeMap<String, String>,
        used: &mut Used,
    ) -> Result<(), Refusal> {
        use proto::ConfigOperation::{Append, Delete, Set, Subtract};
        let operation = proto::ConfigOperation::try_from(change.operation).map_err(|_| {
            Refusal::new(ErrorCode::UnknownServerError, format!("unknown operation {}", change.operation))
        })?;
        if operation == Delete {
            // As in Kafka, any name can be deleted: also one that cannot be set here, or that another version left.
            values.remove(&change.name);
            return Ok(());
        }
        let Some(definition) = config::definition(self.kind, &change.name) else {
            return Err(self.invalid(config::unknown_name(self.kind, &change.name, &mut used.unknown_names)));
        };
        if self.kind == ConfigKind::Broker {
            self.check_mode(definition, &change.name)?;
        }
        let given = change.value.as_deref().ok_or_else(|| {
            Refusal::new(ErrorCode::InvalidRequest, format!("'{}' has no value", change.name))
        })?;
        let is_relative = matches!(operation, Append | Subtract);
        let old_bytes = values.get(&change.name).filter(|_| is_relative).map_or(0, String::len);
        used.check(old_bytes + given.len())?;
        let joined;
        let value = match operation {
            Append | Subtract if definition.config_type != ConfigType::List => {
                return Err(self
                    .invalid(format!("'{}' is not a list: set it instead of appending to it", change.name)));
            }
            Append | Subtract => {
                let now =
                    values.get(&change.name).cloned().unwrap_or_else(|| self.value_in_force(definition));
                let given: Vec<&str> = split(given).collect();
                let mut known: BTreeSet<&str> = BTreeSet::new();
                let items: Vec<&str> = if operation == Append {
                    // Those that are there stay as they are, be they double.
                    known.extend(split(&now));
                    split(&now).chain(given.into_iter().filter(|item| known.insert(*item))).collect()
                } else {
                    known.extend(given);
                    split(&now).filter(|item| !known.contains(item)).collect()
                };
                joined = items.join(",");
                joined.as_str()
            }
            Set | Delete => given,
        };
        values.insert(change.name.clone(), self.validated(&change.name, value)?);
        Ok(())
    }

    /// Where appending to a list begins when the resource itself does not say anything.
    fn value_in_force(self, definition: &'static ConfigDefinition) -> String {
        let Situation { image, properties, .. } = self.situation;
        let value = match self.kind {
            ConfigKind::Topic => {
                config::topic_value(image, properties, None, self.name, definition.name).map(Cow::into_owned)
            }
            ConfigKind::Broker => {
                config::broker_value(image, properties, self.broker_id(), definition.name).map(str::to_owned)
            }
            ConfigKind::Group | ConfigKind::ClientMetrics => definition.default.map(str::to_owned),
        };
        value.unwrap_or_default()
    }

    fn broker_id(self) -> Option<i32> {
        BrokerId::named(self.name).map(|id| id.0)
    }

    /// Whether a broker's property can be set on this resource.
    fn check_mode(self, definition: &ConfigDefinition, name: &str) -> Result<(), Refusal> {
        let refuse = |code, message: String| Err(Refusal::new(code, message));
        let is_default = self.name.is_empty();
        if definition.mode == UpdateMode::ReadOnly || definition.decides_on_logins() {
            return refuse(
                ErrorCode::InvalidRequest,
                format!(
                    "'{name}' cannot be changed while a broker is running: set it in the property file and restart the broker"
                ),
            );
        }
        if is_default && definition.mode == UpdateMode::PerBroker {
            return refuse(
                ErrorCode::InvalidRequest,
                format!("'{name}' can only be set for individual brokers, not for the whole cluster"),
            );
        }
        if definition.sensitive {
            return refuse(
                ErrorCode::InvalidRequest,
                format!(
                    "'{name}' is a secret, and Ottla does not store secrets in the metadata: set it in the property file"
                ),
            );
        }
        if definition.name == MIN_ISR && !is_default {
            return refuse(
                ErrorCode::InvalidConfig,
                format!(
                    "'{name}' applies to the whole cluster or to a topic, not to individual brokers (KIP-966)"
                ),
            );
        }
        Ok(())
    }

    fn validated(self, name: &str, value: &str) -> Result<String, Refusal> {
        let Situation { image, properties, .. } = self.situation;
        let value = match self.kind {
            ConfigKind::Group => config::validate_group(properties, name, value),
            _ => config::validate(self.kind, name, value),
        };
        let value = value.map_err(|problem| self.invalid(problem))?;
        if self.kind == ConfigKind::Broker {
            config::check_thread_count(image, properties, self.broker_id(), name, &value)
                .map_err(|problem| self.invalid(problem))?;
        }
        if self.resource_type == ResourceType::ClientMetrics && name == "match" {
            check_match(&value).map_err(|problem| Refusal::new(ErrorCode::InvalidConfig, problem))?;
        }
        Ok(value)
    }
}

/// What a subscription to metrics can select clients by (KIP-714).
const MATCH_KEYS: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

fn check_match(value: &str) -> Result<(), String> {
    for item in split(value) {
        let Some((key, pattern)) = item.split_once('=') else {
            return Err(format!("'{item}' must have the format name=pattern"));
        };
        if !MATCH_KEYS.contains(&key.trim()) {
            return Err(format!("clients cannot be selected by '{key}', only by {}", MATCH_KEYS.join(", ")));
        }
        if pattern.trim().is_empty() {
            return Err(format!("'{key}' has no pattern"));
        }
        ottla_expression::Java::new(pattern.trim())
            .map_err(|problem| format!("'{pattern}' is not a valid pattern for '{key}': {problem}"))?;
    }
    Ok(())
}

fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}
