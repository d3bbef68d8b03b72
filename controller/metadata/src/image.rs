//! The metadata image: one immutable value with everything that is committed.
//!
//! A new image shares everything that has not changed with the previous one. Topics are divided into reference-counted shards, so
//! a change copies its shard and a part of its topic, not the whole cluster.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

pub use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};
use ottla_proto::metadata::{LastStop, ResourceType};
use ottla_wire::id::ShownId;
use uuid::Uuid;

use crate::acl::Acls;
use crate::configs::Configs;
use crate::credentials::{DelegationToken, ScramCredential, ScramMechanism};
use crate::features::FeatureRange;
use crate::partition_index::PartitionIndex;
use crate::quotas::ClientQuotas;
use crate::refused::RefusedEntries;
use crate::topic_partitions::TopicPartitions;

/// Topics are spread over this many maps.
pub(crate) const SHARDS: usize = 256;

#[cfg(test)]
thread_local! {
    /// Counts what [`MetadataImage::topics`] has given, for tests of how much work something is.
    pub(crate) static TOPICS_VISITED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Position in the metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogIndex(pub i64);

impl From<i64> for LogIndex {
    fn from(value: i64) -> Self {
        Self(value)
    }
}

impl From<LogIndex> for i64 {
    fn from(value: LogIndex) -> Self {
        value.0
    }
}

impl fmt::Display for LogIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A topic's id, never used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TopicId(pub Uuid);

impl From<Uuid> for TopicId {
    fn from(id: Uuid) -> Self {
        Self(id)
    }
}

impl From<TopicId> for Uuid {
    fn from(id: TopicId) -> Self {
        id.0
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ShownId(self.0).fmt(f)
    }
}

/// An address of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Listener name, upper case.
    pub name: String,
    /// Host.
    pub host: String,
    /// Port.
    pub port: u16,
    /// PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL.
    pub security_protocol: String,
}

/// A broker that has registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerRegistration {
    /// Node id.
    pub id: BrokerId,
    /// Index of the registration's record.
    pub epoch: BrokerEpoch,
    /// New at each start of the process.
    pub incarnation: Uuid,
    /// Where clients and brokers reach it.
    pub endpoints: Vec<Endpoint>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// Ids of its log directories that work.
    pub log_directories: Vec<Uuid>,
    /// Those of them that take no new replica (KIP-1066).
    pub cordoned_directories: Vec<Uuid>,
    /// Those of them whose disks have no room for records.
    pub full_directories: Vec<Uuid>,
    /// Of its software.
    pub version: String,
    /// `host:port` of its gRPC listener; empty: none.
    pub grpc_endpoint: String,
    /// It may not lead, nor be in an ISR.
    pub fenced: bool,
    /// It is on its way out: it gives up leadership and enters no ISR.
    pub in_controlled_shutdown: bool,
    /// How the process before this one ended.
    pub last_stop: LastStop,
    /// What its software can; nothing: it does not say.
    pub features: Vec<FeatureRange>,
}

/// A controller that has registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerRegistration {
    /// Node id.
    pub node_id: i32,
    /// Of its disk.
    pub incarnation: Uuid,
    /// `host:port` of its gRPC listener.
    pub endpoint: String,
    /// Of its software.
    pub version: String,
    /// What its software can.
    pub features: Vec<FeatureRange>,
}

impl BrokerRegistration {
    /// Whether it may be in an ISR and lead.
    pub fn is_eligible(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// Whether it says what its replicas hold; older software does not.
    pub fn reports_logs(&self) -> bool {
        self.last_stop != LastStop::Unspecified
    }

    /// Whether it takes new replicas: one of its directories is not cordoned (KIP-1066).
    pub fn takes_replicas(&self) -> bool {
        self.log_directories.is_empty()
            || self.log_directories.iter().any(|directory| !self.cordoned_directories.contains(directory))
    }

    /// Whether the disk of a directory has no room for records. If nobody has named the directory yet, all disks must be full.
    pub fn is_full(&self, directory: Uuid) -> bool {
        let are_all_full = || self.full_directories.len() >= self.log_directories.len();
        !self.full_directories.is_empty()
            && (self.full_directories.contains(&directory) || is_unnamed(directory) && are_all_full())
    }

    /// Whether a directory of its works. One that nobody has named yet counts as working.
    pub fn has_directory(&self, directory: Uuid) -> bool {
        is_unnamed(directory) || self.log_directories.is_empty() || self.log_directories.contains(&directory)
    }
}

/// Kafka's directory ids that name no directory: not assigned, and being moved.
const UNNAMED_DIRECTORIES: [Uuid; 2] = [Uuid::from_u128(0), Uuid::from_u128(2)];

/// Kafka's id for the directory of a replica that has none that works.
pub const LOST_DIRECTORY: Uuid = Uuid::from_u128(1);
/// As [`LOST_DIRECTORY`], but the broker expects the replica back within seconds, with all its records. This is the last of the hundred
/// ids that Kafka never gives to a directory.
pub const INTERRUPTED_DIRECTORY: Uuid = Uuid::from_u128(99);

fn is_unnamed(directory: Uuid) -> bool {
    UNNAMED_DIRECTORIES.contains(&directory)
}

/// A partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Hash)]
pub struct PartitionImage {
    /// Brokers that have a replica; the first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// In-sync replicas.
    pub isr: Vec<BrokerId>,
    /// Replicas that are complete although they left the ISR: it was under min.insync.replicas (KIP-966).
    pub eligible_leader_replicas: Vec<BrokerId>,
    /// The last leader, when the ISR and the eligible replicas are empty.
    pub last_known_leader: Vec<BrokerId>,
    /// Replicas that a reassignment adds.
    pub adding_replicas: Vec<BrokerId>,
    /// Replicas that a reassignment removes.
    pub removing_replicas: Vec<BrokerId>,
    /// The directory of each replica, in their order (KIP-858); empty: none is known yet.
    pub directories: Vec<Uuid>,
    /// Who leads.
    pub leader: Option<BrokerId>,
    /// See the type.
    pub leader_epoch: LeaderEpoch,
    /// See the type.
    pub partition_epoch: PartitionEpoch,
    /// An unclean leader has not yet confirmed that it recovered.
    pub recovering: bool,
    /// There are records, or were: an empty log is not all of the partition. The election of an empty replica resets it.
    pub has_records: bool,
    /// Kafka stopped one of the returning replicas cleanly. So the logs of replicas that are not returning do not count.
    pub has_flushed_member: bool,
    /// Replicas that were complete when their process ended. What is left of their logs they must show before they lead.
    pub returning: Vec<BrokerId>,
    /// What replicas have reported about their logs. Only used while there is no leader and a replica is returning.
    pub log_reports: Vec<LogReport>,
}

/// What a replica holds, by its broker's word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LogReport {
    /// Whose it is.
    pub broker: BrokerId,
    /// In which registration it was said: a process that starts again has to say it again.
    pub broker_epoch: BrokerEpoch,
    /// Leader epoch of the last record; -1: there is none.
    pub last_epoch: i32,
    /// Next offset; -1: the log cannot be read.
    pub log_end: i64,
    /// As far as the broker knows, nothing is missing that it once had.
    pub is_whole: bool,
}

impl LogReport {
    /// Logs are compared by this: of two, the one with the larger value has every committed record that the other has.
    pub fn rank(&self) -> (i32, i64) {
        (self.last_epoch, self.log_end)
    }

    /// The log had records, and all have expired or were deleted. They were committed, but their epoch is not known any more.
    pub fn has_only_deleted_records(&self) -> bool {
        self.last_epoch < 0 && self.log_end > 0
    }

    /// The broker could not open the log, so nobody knows what is in it.
    pub fn is_unreadable(&self) -> bool {
        self.log_end < 0
    }

    /// Whether there is anything in it, or was never to be.
    pub fn may_lead(&self) -> bool {
        self.is_whole || self.log_end > 0
    }
}

impl PartitionImage {
    /// The directory of a replica; nil: not known.
    pub fn directory(&self, replica: BrokerId) -> Uuid {
        let at = self.replicas.iter().position(|id| *id == replica);
        at.and_then(|at| self.directories.get(at)).copied().unwrap_or_default()
    }

    /// Whether the only replica has reported that its records are gone, also before its broker last started. It waits with a new, empty
    /// log then. After a crash, that log looks like one whose records were never flushed, which may lead.
    pub fn has_lost_only_copy(&self) -> bool {
        self.replicas.len() == 1
            && self.log_reports.iter().any(|report| report.log_end == 0 && !report.is_whole)
    }

    /// Whether its replicas are to say what they hold: the one that has most is to lead.
    pub fn compares_logs(&self) -> bool {
        self.leader.is_none() && !self.returning.is_empty()
    }

    /// Whether replicas are being added or removed.
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }
}

/// A command that was carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletedCommand {
    /// Its id.
    pub id: bytes::Bytes,
    /// The encoded answer.
    pub reply: bytes::Bytes,
    /// The entry that carried it out.
    pub index: LogIndex,
}

/// A topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    /// Its id.
    pub id: TopicId,
    /// Its name.
    pub name: Arc<str>,
    /// By partition number.
    pub partitions: TopicPartitions,
}

/// What a config belongs to. Ordered as Kafka's numbers are.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    /// Kafka's number of the kind.
    pub kind: i32,
    /// Topic, broker id, group; an empty broker id is the default of the cluster.
    pub name: String,
}

impl ConfigResource {
    /// A resource of a kind.
    pub fn new(kind: ResourceType, name: impl Into<String>) -> Self {
        Self { kind: kind.into(), name: name.into() }
    }
}

type TopicShard = Arc<BTreeMap<TopicId, Arc<TopicImage>>>;
type NameShard = Arc<BTreeMap<Arc<str>, TopicId>>;

/// Everything that is committed, at one index of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetadataImage {
    pub(crate) index: LogIndex,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) features: Arc<BTreeMap<String, i16>>,
    pub(crate) brokers: Arc<BTreeMap<BrokerId, Arc<BrokerRegistration>>>,
    pub(crate) controllers: Arc<BTreeMap<i32, ControllerRegistration>>,
    topics: Vec<TopicShard>,
    names: Vec<NameShard>,
    /// Follows from `topics`; never 0.
    replica_counts: Arc<BTreeMap<BrokerId, usize>>,
    /// Follows from `topics` too.
    pub(crate) partition_index: PartitionIndex,
    pub(crate) configs: Configs,
    pub(crate) next_producer_id: i64,
    pub(crate) quotas: Arc<ClientQuotas>,
    pub(crate) acls: Arc<Acls>,
    pub(crate) scram: Arc<BTreeMap<(String, ScramMechanism), ScramCredential>>,
    /// Each by itself: a change copies the map, and not what every token says.
    pub(crate) tokens: Arc<BTreeMap<String, Arc<DelegationToken>>>,
    pub(crate) completed: Arc<VecDeque<CompletedCommand>>,
    pub(crate) refused: Arc<RefusedEntries>,
}

impl Default for MetadataImage {
    fn default() -> Self {
        Self {
            index: LogIndex(-1),
            cluster_id: Arc::from(""),
            features: Arc::default(),
            brokers: Arc::default(),
            controllers: Arc::default(),
            topics: vec![Arc::default(); SHARDS],
            replica_counts: Arc::default(),
            partition_index: PartitionIndex::default(),
            names: vec![Arc::default(); SHARDS],
            configs: Configs::default(),
            next_producer_id: 0,
            quotas: Arc::default(),
            acls: Arc::default(),
            scram: Arc::default(),
            tokens: Arc::default(),
            completed: Arc::default(),
            refused: Arc::default(),
        }
    }
}

pub(crate) fn topic_shard(id: TopicId) -> usize {
    // Ids are random: any bits do.
    usize::from(id.0.as_bytes()[15]) % SHARDS
}

pub(crate) fn name_shard(name: &str) -> usize {
    let hash = name
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    usize::try_from(hash % SHARDS as u64).unwrap_or(0)
}

impl MetadataImage {
    /// Index of the last applied entry; -1: none.
    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// The cluster's id; empty: not written yet.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Finalised features and their levels.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.features.iter().map(|(name, level)| (name.as_str(), *level))
    }

    /// Registered controllers by node id; none below metadata.version 32.
    pub fn controllers(&self) -> impl Iterator<Item = &ControllerRegistration> {
        self.controllers.values()
    }

    /// A registered controller.
    pub fn controller(&self, node_id: i32) -> Option<&ControllerRegistration> {
        self.controllers.get(&node_id)
    }

    /// The finalised level of a feature; 0: it is off.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// Limits of clients.
    pub fn client_quotas(&self) -> &ClientQuotas {
        &self.quotas
    }

    /// Who may do what.
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// Every credential, to keep: as long as no credential changes, each image has the same map.
    pub fn scram_credentials_by_user(&self) -> &Arc<BTreeMap<(String, ScramMechanism), ScramCredential>> {
        &self.scram
    }

    /// A user's credential.
    pub fn scram_credential(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.scram.get(&(user.to_owned(), mechanism))
    }

    /// Every credential, by user and mechanism.
    pub fn scram_credentials(&self) -> impl Iterator<Item = (&str, ScramMechanism, &ScramCredential)> {
        self.scram.iter().map(|((user, mechanism), credential)| (user.as_str(), *mechanism, credential))
    }

    /// A delegation token by its id, expired or not.
    pub fn delegation_token(&self, id: &str) -> Option<&DelegationToken> {
        self.tokens.get(id).map(Arc::as_ref)
    }

    /// Every delegation token, by id.
    pub fn delegation_tokens(&self) -> impl Iterator<Item = &DelegationToken> {
        self.tokens.values().map(Arc::as_ref)
    }

    /// The same, to keep: as long as the tokens do not change, each image has the same map.
    pub fn delegation_tokens_by_id(&self) -> &Arc<BTreeMap<String, Arc<DelegationToken>>> {
        &self.tokens
    }

    /// What a command that was carried out lately was answered.
    pub fn completed_command(&self, id: &[u8]) -> Option<&CompletedCommand> {
        self.completed.iter().rev().find(|completed| completed.id == id)
    }

    /// Whether a replica can be written and read: its broker is there and its directory works.
    pub fn is_replica_online(&self, partition: &PartitionImage, replica: BrokerId) -> bool {
        self.broker(replica).is_some_and(|broker| broker.has_directory(partition.directory(replica)))
    }

    /// The replicas of a partition that clients of a listener cannot read from: brokers that are gone, that have no such listener, or
    /// whose disk has failed.
    pub fn offline_replicas(&self, partition: &PartitionImage, listener: &str) -> Vec<i32> {
        let serves = |broker: &BrokerRegistration| {
            !broker.fenced
                && broker.endpoints.iter().any(|endpoint| endpoint.name == listener)
                && broker.has_directory(partition.directory(broker.id))
        };
        partition.replicas.iter().filter(|id| !self.broker(**id).is_some_and(serves)).map(|id| id.0).collect()
    }

    /// Whether a replica cannot take records, because its disk is full.
    pub fn is_replica_full(&self, partition: &PartitionImage, replica: BrokerId) -> bool {
        self.broker(replica).is_some_and(|broker| broker.is_full(partition.directory(replica)))
    }

    /// Partitions that are being reassigned, in no particular order.
    pub fn reassignments(&self) -> impl Iterator<Item = (&TopicImage, i32, &PartitionImage)> {
        self.topics().flat_map(|topic| {
            let partitions = (0..).zip(&topic.partitions).filter(|(_, partition)| partition.is_reassigning());
            partitions.map(move |(index, partition)| (topic, index, &**partition))
        })
    }

    /// Registered brokers, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &BrokerRegistration> {
        self.brokers.values().map(|broker| &**broker)
    }

    /// A registered broker.
    pub fn broker(&self, id: BrokerId) -> Option<&BrokerRegistration> {
        self.brokers.get(&id).map(|broker| &**broker)
    }

    /// All topics, in no particular order.
    pub fn topics(&self) -> impl Iterator<Item = &TopicImage> {
        self.topics.iter().flat_map(|shard| shard.values()).map(|topic| {
            #[cfg(test)]
            TOPICS_VISITED.set(TOPICS_VISITED.get() + 1);
            &**topic
        })
    }

    /// How many topics there are.
    pub fn topic_count(&self) -> usize {
        self.topics.iter().map(|shard| shard.len()).sum()
    }

    /// How many replicas are assigned to a broker.
    pub fn replica_count(&self, broker: BrokerId) -> usize {
        self.replica_counts.get(&broker).copied().unwrap_or(0)
    }

    /// A topic by its id.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&TopicImage> {
        self.topics[topic_shard(id)].get(&id).map(|topic| &**topic)
    }

    /// A topic by its name.
    pub fn topic_by_name(&self, name: &str) -> Option<&TopicImage> {
        self.names[name_shard(name)].get(name).and_then(|id| self.topic_by_id(*id))
    }

    /// A partition.
    pub fn partition(&self, id: TopicId, partition: i32) -> Option<&PartitionImage> {
        let index = usize::try_from(partition).ok()?;
        self.topic_by_id(id)?.partitions.get(index).map(|partition| &**partition)
    }

    /// What is set on a resource itself.
    pub fn config(&self, kind: ResourceType, name: &str) -> Option<&BTreeMap<String, String>> {
        self.configs.get(&ConfigResource::new(kind, name))
    }

    /// Every resource of a kind on which something is set, by name.
    pub fn config_resources(&self, kind: ResourceType) -> impl Iterator<Item = &str> {
        self.configs.names(kind.into()).into_iter()
    }

    /// The next producer id that no broker has.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    pub(crate) fn put_topic(&mut self, topic: Arc<TopicImage>) {
        Arc::make_mut(&mut self.names[name_shard(&topic.name)]).insert(Arc::clone(&topic.name), topic.id);
        Arc::make_mut(&mut self.topics[topic_shard(topic.id)]).insert(topic.id, topic);
    }

    pub(crate) fn topic_mut(&mut self, id: TopicId) -> Option<&mut TopicImage> {
        Arc::make_mut(&mut self.topics[topic_shard(id)]).get_mut(&id).map(Arc::make_mut)
    }

    pub(crate) fn remove_topic(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = Arc::make_mut(&mut self.topics[topic_shard(id)]).remove(&id)?;
        Arc::make_mut(&mut self.names[name_shard(&topic.name)]).remove(&topic.name);
        for (index, partition) in (0..).zip(&topic.partitions) {
            self.count_replicas(&partition.replicas, &[]);
            self.partition_index.update((id, index), Some(partition), None);
        }
        Some(topic)
    }

    /// A partition that had the replicas `old` now has `new`.
    pub(crate) fn count_replicas(&mut self, old: &[BrokerId], new: &[BrokerId]) {
        if old == new {
            return;
        }
        let counts = Arc::make_mut(&mut self.replica_counts);
        for broker in new {
            *counts.entry(*broker).or_default() += 1;
        }
        for broker in old {
            match counts.get_mut(broker) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(counts.remove(broker)),
            }
        }
    }
}

/// Asserts that an image's indexes agree with what an entry has changed. Release builds never do. A record cannot break this, only a bug
/// can: [`MetadataImage::apply`] refuses records that do not fit, in every build.
pub(crate) fn check(image: &MetadataImage, delta: &MetadataDelta) {
    if !cfg!(any(test, debug_assertions)) {
        return;
    }
    let topics: usize = image.topics.iter().map(|shard| shard.len()).sum();
    assert_eq!(image.names.iter().map(|shard| shard.len()).sum::<usize>(), topics, "each topic has one name");
    assert!(image.replica_counts.values().all(|count| *count > 0), "a broker without replicas is counted");
    for topic in delta.topics.iter().filter_map(|id| image.topic_by_id(*id)) {
        assert_eq!(image.topic_by_name(&topic.name).map(|found| found.id), Some(topic.id), "{}", topic.name);
        // The delta does not say which partitions have changed, and a topic can have very many.
        let ends = topic.partitions.first().into_iter().chain(topic.partitions.last());
        for broker in ends.flat_map(|partition| &partition.replicas) {
            assert!(
                image.replica_counts.contains_key(broker),
                "the replicas of broker {broker} are not counted"
            );
        }
    }
    for name in &delta.deleted_topics {
        let id = image.names[name_shard(name)].get(name);
        assert!(
            id.is_none_or(|id| image.topic_by_id(*id).is_some()),
            "the name {name} has outlived its topic"
        );
    }
}

/// What changed between two images.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MetadataDelta {
    /// Topics that are new, changed in a partition, or gone.
    pub topics: BTreeSet<TopicId>,
    /// Names of topics that are gone.
    pub deleted_topics: Vec<Arc<str>>,
    /// Brokers that are new, changed or gone.
    pub brokers: BTreeSet<BrokerId>,
    /// Resources of which a config changed.
    pub configs: BTreeSet<ConfigResource>,
    /// The cluster's id or a feature changed.
    pub cluster: bool,
    /// A limit of clients changed.
    pub quotas: bool,
    /// A rule of access came or went.
    pub acls: bool,
    /// Users whose SCRAM credentials changed.
    pub scram_users: BTreeSet<String>,
    /// Delegation tokens that are new, changed or gone.
    pub tokens: BTreeSet<String>,
}

impl MetadataDelta {
    /// Adds what a later delta changed.
    pub fn merge(&mut self, later: Self) {
        self.topics.extend(later.topics);
        self.deleted_topics.extend(later.deleted_topics);
        self.brokers.extend(later.brokers);
        self.configs.extend(later.configs);
        self.cluster |= later.cluster;
        self.quotas |= later.quotas;
        self.acls |= later.acls;
        self.scram_users.extend(later.scram_users);
        self.tokens.extend(later.tokens);
    }
}
