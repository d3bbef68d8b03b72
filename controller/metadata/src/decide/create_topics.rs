//! CreateTopics: checks names, counts, assignments and configs, and places the replicas. Each topic succeeds or fails on its own.

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use ottla_proto::controller as proto;
use ottla_proto::metadata as records;
use ottla_proto::metadata::MetadataRecord;
use ottla_proto::metadata::metadata_record::Record;
use ottla_wire::error_code::ErrorCode;
use uuid::Uuid;

use super::alter_configs::Used;
use super::{Decision, Refusal, Situation, record, repeated};
use crate::config::{self, ConfigKind};
use crate::election::may_lead;
use crate::image::{BrokerId, LeaderEpoch, MetadataImage, PartitionImage, TopicId};
use crate::internal_topics::is_needed_by_cluster;
use crate::placement::{PlacementError, place, takes_nothing};
use crate::{tier, topic_name};

/// Partitions of one topic, and partitions that one request may create: more would make one log entry too large.
pub const PARTITIONS_MAX: usize = 10_000;

/// Where Kafka keeps its metadata log. Here it is no topic, and nobody may take the name.
const METADATA_TOPIC: &str = "__cluster_metadata";
/// Names with up to so many of `.` and `_` are looked up in each way in which they can be written: 64 look-ups.
const SEPARATORS_TRIED_MAX: usize = 6;
/// Such look-ups in one request. Other users' commands wait meanwhile, and a dry run counts for no quota.
const LOOKUPS_MAX: usize = 10_000;

pub(super) fn decide(
    situation: Situation<'_>,
    command: &proto::CreateTopics,
) -> Decision<proto::CreateTopicsReply> {
    let mut state = Creation::new(situation);
    let repeated = repeated(command.topics.iter().map(|topic| topic.name.as_str()));
    let topics = command
        .topics
        .iter()
        .map(|topic| {
            let outcome = if repeated.contains(topic.name.as_str()) {
                Err(Refusal::new(
                    ErrorCode::InvalidRequest,
                    "the topic appears in the request more than once",
                ))
            } else {
                state.create(topic, command.validate_only, None)
            };
            outcome.unwrap_or_else(|refusal| refused(&topic.name, refusal))
        })
        .collect();
    Decision { records: state.records, reply: proto::CreateTopicsReply { topics } }
}

fn refused(name: &str, refusal: Refusal) -> proto::CreatedTopic {
    let error_code = i32::from(refusal.code.code());
    proto::CreatedTopic { name: name.to_owned(), error_code, message: refusal.message, ..Default::default() }
}

/// RestoreTopics: the same for topics of another cluster, which keep their ids.
pub(super) fn restore(
    situation: Situation<'_>,
    command: &proto::RestoreTopics,
) -> Decision<proto::CreateTopicsReply> {
    let (image, mut state, mut ids) = (situation.image, Creation::new(situation), BTreeSet::new());
    let mut restore = |restored: &proto::RestoredTopic| {
        let topic = restored.topic.clone().unwrap_or_default();
        let id = Uuid::from_slice(&restored.topic_id).ok().filter(|id| !id.is_nil()).map(TopicId);
        let is_free = |id: &TopicId| {
            image.topic_by_id(*id).is_none() && !tier::is_being_deleted(image, *id) && ids.insert(id.0)
        };
        let taken = || {
            Refusal::new(
                ErrorCode::InvalidRequest,
                "this cluster has a topic with its id, or is deleting one",
            )
        };
        let outcome = id.filter(is_free).ok_or_else(taken).and_then(|id| {
            let created = state.create(&topic, false, Some((id, restored.leader_epoch.max(0))))?;
            state.records.extend(tier::topic_restored(id, restored));
            Ok(created)
        });
        outcome.unwrap_or_else(|refusal| refused(&topic.name, refusal))
    };
    let topics = command.topics.iter().map(&mut restore).collect();
    let mut records = state.records;
    if command.next_producer_id > image.next_producer_id() {
        let skipped =
            records::ProducerIdsRecord { next_producer_id: command.next_producer_id, ..Default::default() };
        records.push(record(Record::ProducerIds(skipped)));
    }
    records.extend(tier::recovery_finished(image, command.owner_generation));
    Decision { records, reply: proto::CreateTopicsReply { topics } }
}

/// The replicas that one request has given to each broker so far.
#[derive(Default)]
pub(super) struct NewReplicas(BTreeMap<BrokerId, usize>);

impl NewReplicas {
    /// Counts those of new partitions, unless a broker would have too many. Each costs memory and files, even if it stays empty.
    pub(super) fn add(
        &mut self,
        situation: Situation<'_>,
        partitions: &[Vec<BrokerId>],
    ) -> Result<(), Refusal> {
        const LIMIT: &str = "ottla.broker.replicas.max";
        let count_max = usize::try_from(config::get_i64(situation.properties, LIMIT)).unwrap_or(0);
        let mut added = BTreeMap::new();
        for broker in partitions.iter().flatten() {
            let count = added.entry(*broker).or_insert_with(|| self.0.get(broker).copied().unwrap_or(0));
            *count += 1;
            if situation.image.replica_count(*broker) + *count > count_max {
                return Err(Refusal::new(
                    ErrorCode::PolicyViolation,
                    format!(
                        "broker {broker} would have more than {count_max} replicas: delete topics, add brokers, or raise {LIMIT} on the controllers"
                    ),
                ));
            }
        }
        self.0.extend(added);
        Ok(())
    }
}

struct Creation<'a> {
    situation: Situation<'a>,
    records: Vec<MetadataRecord>,
    /// Names of this request, as metrics show them.
    names: BTreeMap<String, String>,
    /// Names of all topics, likewise: made when a name comes up that cannot be looked up in any other way.
    all_names: OnceCell<HashMap<String, String>>,
    /// See [`LOOKUPS_MAX`].
    lookups: Cell<usize>,
    partitions: usize,
    used: Used,
    new_replicas: NewReplicas,
    seed: u64,
}

impl<'a> Creation<'a> {
    fn new(situation: Situation<'a>) -> Self {
        Self {
            situation,
            records: Vec::new(),
            names: BTreeMap::new(),
            all_names: OnceCell::new(),
            lookups: Cell::new(0),
            partitions: 0,
            used: Used::new(situation.properties),
            new_replicas: NewReplicas::default(),
            seed: situation.seed,
        }
    }

    /// `restored`: the id and the first leader epoch of a topic that another cluster has begun.
    fn create(
        &mut self,
        topic: &proto::NewTopic,
        validate_only: bool,
        restored: Option<(TopicId, i32)>,
    ) -> Result<proto::CreatedTopic, Refusal> {
        let image = self.situation.image;
        self.check_name(&topic.name)?;
        let configs = check_configs(self.situation, topic, &mut self.used)?;
        let replicas = self.replicas(topic)?;
        let resource = (records::ResourceType::Topic, topic.name.as_str(), replicas.len());
        self.used.take(image, resource, &BTreeMap::new(), &configs)?;
        if !is_needed_by_cluster(&topic.name) {
            self.new_replicas.add(self.situation, &replicas)?;
        }
        let replication_factor = replicas.first().map_or(0, Vec::len);
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let (topic_id, leader_epoch) =
            restored.unwrap_or((TopicId(topic_id(self.situation.seed, self.seed)), 0));
        let created = proto::CreatedTopic {
            name: topic.name.clone(),
            topic_id: if validate_only {
                Bytes::copy_from_slice(Uuid::nil().as_bytes())
            } else {
                bytes_of(topic_id)
            },
            partitions: i32::try_from(replicas.len()).unwrap_or(i32::MAX),
            replication_factor: i32::try_from(replication_factor).unwrap_or(i32::MAX),
            ..Default::default()
        };
        self.names.insert(topic_name::collision_key(&topic.name), topic.name.clone());
        if validate_only {
            return Ok(created);
        }
        self.records.push(record(Record::Topic(records::TopicRecord {
            topic_id: bytes_of(topic_id),
            name: topic.name.clone(),
        })));
        for (name, value) in configs {
            self.records.push(record(Record::Config(records::ConfigRecord {
                resource_type: records::ResourceType::Topic.into(),
                resource_name: topic.name.clone(),
                name,
                value: Some(value),
            })));
        }
        for (index, replicas) in (0..).zip(replicas) {
            let partition =
                PartitionImage { leader_epoch: LeaderEpoch(leader_epoch), ..new_partition(image, replicas) };
            self.records.push(record(Record::Partition(partition.to_record(topic_id, index))));
        }
        Ok(created)
    }

    fn check_name(&self, name: &str) -> Result<(), Refusal> {
        topic_name::validate(name)
            .map_err(|error| Refusal::new(ErrorCode::InvalidTopicException, error.to_string()))?;
        if name == METADATA_TOPIC {
            return Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!("clients cannot create the internal topic {name}"),
            ));
        }
        if self.situation.image.topic_by_name(name).is_some() {
            return Err(Refusal::new(
                ErrorCode::TopicAlreadyExists,
                format!("Topic '{name}' already exists."),
            ));
        }
        // A topic such as `.schemas` must not keep the cluster from creating its own.
        if is_needed_by_cluster(name) {
            return Ok(());
        }
        let key = topic_name::collision_key(name);
        // Only a name with one of the two characters can collide with another.
        let other =
            self.names.get(&key).cloned().or_else(|| key.contains('_').then(|| self.colliding(&key))?);
        match other {
            Some(other) => Err(Refusal::new(
                ErrorCode::InvalidTopicException,
                format!(
                    "Topic '{name}' collides with existing topic: {other} (metric names do not distinguish '.' from '_')"
                ),
            )),
            None => Ok(()),
        }
    }

    /// A topic whose name is shown as this one in metrics. A few separators are tried in all ways; for names with very many of them,
    /// or after very many names, the names of all topics are gone over, once for the whole request.
    fn colliding(&self, key: &str) -> Option<String> {
        let image = self.situation.image;
        let places: Vec<usize> = key.match_indices('_').map(|(at, _)| at).collect();
        if places.len() > SEPARATORS_TRIED_MAX || self.lookups.get() > LOOKUPS_MAX {
            let names = || {
                let names = image.topics().map(|topic| &*topic.name);
                names.map(|name| (topic_name::collision_key(name), name.to_owned())).collect()
            };
            return self.all_names.get_or_init(names).get(key).cloned();
        }
        (0..1usize << places.len()).find_map(|dots| {
            self.lookups.set(self.lookups.get() + 1);
            let mut name = key.to_owned();
            for (_, at) in places.iter().enumerate().filter(|(bit, _)| dots >> bit & 1 == 1) {
                name.replace_range(at..=at, ".");
            }
            image.topic_by_name(&name).map(|topic| topic.name.to_string())
        })
    }

    /// Counts new partitions before work is done for them: other commands wait meanwhile.
    fn take_room(&mut self, partitions: usize) -> Result<(), Refusal> {
        self.partitions = self.partitions.saturating_add(partitions);
        if self.partitions <= PARTITIONS_MAX {
            return Ok(());
        }
        Err(Refusal::new(
            ErrorCode::PolicyViolation,
            format!("you can create at most {PARTITIONS_MAX} partitions at once"),
        ))
    }

    fn replicas(&mut self, topic: &proto::NewTopic) -> Result<Vec<Vec<BrokerId>>, Refusal> {
        let image = self.situation.image;
        if !topic.assignments.is_empty() {
            if topic.replication_factor != -1 || topic.partitions != -1 {
                let what =
                    if topic.replication_factor == -1 { "a partition count" } else { "a replication factor" };
                return Err(Refusal::new(
                    ErrorCode::InvalidRequest,
                    format!("{what} cannot be combined with a replica assignment; use -1"),
                ));
            }
            self.take_room(topic.assignments.len())?;
            return check_assignments(image, &topic.assignments);
        }
        let default = |name: &str| config::get_i64(self.situation.properties, name);
        let partitions = match topic.partitions {
            -1 => default("num.partitions"),
            count => i64::from(count),
        };
        let factor = match topic.replication_factor {
            -1 => default("default.replication.factor"),
            factor => i64::from(factor),
        };
        let partitions = usize::try_from(partitions).ok().filter(|count| *count > 0).ok_or_else(|| {
            Refusal::new(ErrorCode::InvalidPartitions, "the number of partitions must be at least 1")
        })?;
        let factor = usize::try_from(factor).ok().filter(|factor| *factor > 0).ok_or_else(|| {
            Refusal::new(ErrorCode::InvalidReplicationFactor, "the replication factor must be at least 1")
        })?;
        if partitions > PARTITIONS_MAX {
            return Err(Refusal::new(
                ErrorCode::PolicyViolation,
                format!("a new topic can have at most {PARTITIONS_MAX} partitions"),
            ));
        }
        self.take_room(partitions)?;
        place(image, self.seed, 0, partitions, factor).map_err(|error| placement_refusal(&error))
    }
}

pub(super) fn placement_refusal(error: &PlacementError) -> Refusal {
    Refusal::new(ErrorCode::InvalidReplicationFactor, error.to_string())
}

/// A partition as it begins: everyone who can be is in the ISR, and the first of them leads.
pub(super) fn new_partition(image: &MetadataImage, replicas: Vec<BrokerId>) -> PartitionImage {
    let mut isr: Vec<BrokerId> = replicas.iter().copied().filter(|id| may_lead(image, *id)).collect();
    let leader = isr.first().copied();
    if isr.is_empty() {
        // Nobody is alive: the first replica becomes the leader when it is.
        isr.extend(replicas.first());
    }
    PartitionImage { replicas, isr, leader, ..PartitionImage::default() }
}

/// Checks an assignment by hand: partitions 0, 1, … each once, the same number of known, distinct brokers.
pub(super) fn check_assignments(
    image: &MetadataImage,
    assignments: &[proto::ReplicaAssignment],
) -> Result<Vec<Vec<BrokerId>>, Refusal> {
    let refuse = |message: String| Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    let mut by_partition = BTreeMap::new();
    for assignment in assignments {
        let replicas: Vec<BrokerId> = assignment.replicas.iter().copied().map(BrokerId).collect();
        let distinct: BTreeSet<BrokerId> = replicas.iter().copied().collect();
        if replicas.is_empty() {
            return refuse(format!("partition {} has no replicas", assignment.partition));
        }
        if distinct.len() != replicas.len() {
            return refuse(format!("partition {} lists a broker more than once", assignment.partition));
        }
        if let Some(unknown) = replicas.iter().find(|id| image.broker(**id).is_none()) {
            return refuse(format!("partition {}: broker {unknown} is not registered", assignment.partition));
        }
        let is_cordoned = |id: &&BrokerId| image.broker(**id).is_some_and(|broker| !broker.takes_replicas());
        if let Some(cordoned) = replicas.iter().find(is_cordoned) {
            return refuse(format!("partition {}: {}", assignment.partition, takes_nothing(*cordoned)));
        }
        if by_partition.insert(assignment.partition, replicas).is_some() {
            return refuse(format!("partition {} appears more than once", assignment.partition));
        }
    }
    if !by_partition.keys().copied().eq((0..).take(by_partition.len())) {
        return refuse("the partitions must be numbered from 0 without gaps".to_owned());
    }
    let all: Vec<Vec<BrokerId>> = by_partition.into_values().collect();
    if all.windows(2).any(|pair| pair[0].len() != pair[1].len()) {
        return refuse("all partitions must have the same number of replicas".to_owned());
    }
    if all.iter().any(|replicas| !replicas.iter().any(|id| may_lead(image, *id))) {
        return refuse("every partition needs a replica on a running broker".to_owned());
    }
    Ok(all)
}

fn check_configs(
    situation: Situation<'_>,
    topic: &proto::NewTopic,
    used: &mut Used,
) -> Result<BTreeMap<String, String>, Refusal> {
    let refuse = |message: String| Refusal::new(ErrorCode::InvalidConfig, message);
    let mut configs = BTreeMap::new();
    for config in &topic.configs {
        let value = config
            .value
            .as_deref()
            .ok_or_else(|| refuse(format!("Null value not supported for topic configs: {}", config.name)))?;
        if config::definition(ConfigKind::Topic, &config.name).is_none() {
            return Err(refuse(config::unknown_name(
                ConfigKind::Topic,
                &config.name,
                &mut used.unknown_names,
            )));
        }
        used.check(value.len())?;
        let value = config::validate(ConfigKind::Topic, &config.name, value).map_err(refuse)?;
        configs.insert(config.name.clone(), value);
    }
    config::validate_topic(situation.image, situation.properties, &BTreeMap::new(), &configs)
        .map_err(refuse)?;
    tier::check_topic(&topic.name, &configs).map_err(refuse)?;
    Ok(configs)
}

fn bytes_of(id: TopicId) -> Bytes {
    Bytes::copy_from_slice(id.0.as_bytes())
}

/// A random (version 4) id from the seed.
fn topic_id(a: u64, b: u64) -> Uuid {
    fn mix(mut x: u64) -> u64 {
        // SplitMix64: neighbouring seeds give unrelated ids.
        x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    }
    uuid::Builder::from_random_bytes(
        ((u128::from(mix(a)) << 64) | u128::from(mix(b ^ a.rotate_left(32)))).to_be_bytes(),
    )
    .into_uuid()
}
