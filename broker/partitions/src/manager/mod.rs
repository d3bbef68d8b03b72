//! All partitions of this broker.
//!
//! Most accesses only read; a request looks up each topic once.
//!
//! | module | contents |
//! |---|---|
//! | `images` | `ImageApplier` applies a new metadata image |
//! | `factory` | `ReplicaFactory` gives a new replica its log |
//! | `backlog` | creates and deletes replicas in the background if an image has too many |
//! | `offline` | brings back replicas that are offline for a temporary reason |
//! | `checkpointer` | `Checkpointer` writes the offsets of all replicas |
//! | `log_reports` | what the controller must learn about logs |
//! | `moves` | begins and runs moves between log directories |

pub(crate) mod backlog;
pub(crate) mod checkpointer;
mod factory;
mod images;
mod log_reports;
pub(crate) mod moves;
mod offline;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use ottla_link::Grant;
use ottla_metadata::config;
use ottla_metadata::image::MetadataImage;
use ottla_proto::metadata::ResourceType;
use ottla_replica::fetch_session::TopicKey;
use ottla_wire::error_code::ErrorCode;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use uuid::Uuid;

use self::backlog::Backlog;
use self::images::Applied;
use self::offline::OfflineReplicas;
use crate::directories::loading::FoundLogs;
use crate::directories::log_dir::LogDir;
use crate::directories::{Directories, Loaded, OpenError};
use crate::options::ReplicaOptions;
use crate::partition::read::FetchingReplica;
use crate::partition::{Partition, Removed};
use crate::shared::{PartitionId, ReplicaShared};

/// End of the name of Kafka's class that sends consumers to replicas of their rack.
const RACK_AWARE_SELECTOR: &str = "RackAwareReplicaSelector";

/// The partitions of one topic that have a replica here.
#[derive(Debug, Clone)]
pub struct TopicReplicas {
    id: Uuid,
    name: Arc<str>,
    /// How many partitions the topic has in the cluster.
    partition_count: usize,
    pub(super) partitions: HashMap<i32, Arc<Partition>>,
    /// Replicas that belong here and are not created yet; see `backlog`.
    waiting: BTreeSet<i32>,
}

impl TopicReplicas {
    /// The topic's id.
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// The topic's name.
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// The replica of a partition: `UNKNOWN_TOPIC_OR_PARTITION` when the topic has no such partition,
    /// `NOT_LEADER_OR_FOLLOWER` when other brokers have it, or this one has not created it yet.
    pub fn partition(&self, index: i32) -> Result<Arc<Partition>, ErrorCode> {
        match self.partitions.get(&index) {
            Some(partition) => Ok(Arc::clone(partition)),
            None if usize::try_from(index).is_ok_and(|index| index < self.partition_count) => {
                Err(ErrorCode::NotLeaderOrFollower)
            }
            None => Err(ErrorCode::UnknownTopicOrPartition),
        }
    }

    /// All replicas here.
    pub fn partitions(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.partitions.values()
    }
}

#[derive(Debug, Default)]
struct Topics {
    by_id: HashMap<Uuid, Arc<TopicReplicas>>,
    by_name: HashMap<Arc<str>, Uuid>,
}

impl Topics {
    fn partitions(&self) -> Vec<Arc<Partition>> {
        self.by_id.values().flat_map(|topic| topic.partitions.values().cloned()).collect()
    }
}

/// All partitions of this broker.
#[derive(Debug)]
pub struct ReplicaManager {
    shared: Arc<ReplicaShared>,
    topics: RwLock<Topics>,
    image: ArcSwap<MetadataImage>,
    directories: Directories,
    /// Logs found at start that the image has not claimed yet. Emptied by the first image.
    found: Mutex<FoundLogs>,
    offline: OfflineReplicas,
    /// Only changes under `applying`.
    backlog: Mutex<Backlog>,
    backlog_grew: Notify,
    /// Static properties of this node that topics take defaults from, by Kafka's names.
    pub(super) properties: Arc<BTreeMap<String, String>>,
    /// `replica.selector.class` is the one that sends consumers to replicas of their rack.
    selects_by_rack: bool,
    /// One change of the image at a time.
    applying: Mutex<Applied>,
}

impl ReplicaManager {
    /// Claims the log directories and loads every log in them. Blocks.
    pub fn open(
        options: ReplicaOptions,
        properties: Arc<BTreeMap<String, String>>,
        grant: Arc<Grant>,
    ) -> Result<Arc<Self>, OpenError> {
        let directories = Directories::claim(&options, &properties)?;
        Self::load(directories, options, properties, grant)
    }

    /// Loads every log in the directories, in parallel. Blocks.
    pub fn load(
        directories: Directories,
        options: ReplicaOptions,
        properties: Arc<BTreeMap<String, String>>,
        grant: Arc<Grant>,
    ) -> Result<Arc<Self>, OpenError> {
        if let Some(store) = &options.tier {
            store.cache().clear();
        }
        let shared = ReplicaShared::new(options, grant);
        let found = directories.load(&shared, &properties)?;
        let selector = config::get_string(&properties, "replica.selector.class");
        let selects_by_rack = selector.ends_with(RACK_AWARE_SELECTOR);
        Ok(Arc::new(Self {
            shared,
            topics: RwLock::default(),
            image: ArcSwap::default(),
            directories,
            found: Mutex::new(found),
            offline: OfflineReplicas::default(),
            backlog: Mutex::default(),
            backlog_grew: Notify::new(),
            properties,
            selects_by_rack,
            applying: Mutex::default(),
        }))
    }

    /// What all partitions share.
    pub fn shared(&self) -> &Arc<ReplicaShared> {
        &self.shared
    }

    /// The log directories.
    pub fn directories(&self) -> &Directories {
        &self.directories
    }

    /// The image that was applied last.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    // --- lookups ---

    /// A topic by id.
    pub fn topic_by_id(&self, id: Uuid) -> Option<Arc<TopicReplicas>> {
        self.topics.read().by_id.get(&id).cloned()
    }

    /// A topic by name.
    pub fn topic_by_name(&self, name: &str) -> Option<Arc<TopicReplicas>> {
        let topics = self.topics.read();
        topics.by_name.get(name).and_then(|id| topics.by_id.get(id)).cloned()
    }

    /// A partition by its topic's id; none: there is no replica here.
    pub fn by_id(&self, id: PartitionId) -> Option<Arc<Partition>> {
        self.topics.read().by_id.get(&id.topic_id)?.partitions.get(&id.index).cloned()
    }

    /// A partition by its topic's name; none: there is no replica here.
    pub fn by_name(&self, topic: &str, index: i32) -> Option<Arc<Partition>> {
        self.topic_by_name(topic)?.partitions.get(&index).cloned()
    }

    /// A partition as a fetch names it.
    pub fn find(
        &self,
        topic: &TopicKey,
        index: i32,
        replica: Option<FetchingReplica>,
    ) -> Result<Arc<Partition>, ErrorCode> {
        let topic = match topic {
            TopicKey::Id(id) => self.topic_by_id(Uuid::from_u128(*id)).ok_or(ErrorCode::UnknownTopicId),
            TopicKey::Name(name) => self.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition),
        }?;
        // A new leader takes NOT_LEADER_OR_FOLLOWER as a promise that this broker will not lead in an earlier epoch
        // (`replication/predecessors.rs`). A replica that waits may still get that role from an old image.
        if replica.is_some() && topic.waiting.contains(&index) {
            return Err(ErrorCode::UnknownLeaderEpoch);
        }
        topic.partition(index)
    }

    /// A partition's leader and its epoch by the newest image, which replicas see before anybody is told that one of them leads
    /// no more; -1: none, or there is no such partition.
    pub fn leader_of(&self, id: PartitionId) -> (BrokerId, LeaderEpoch) {
        let image = self.image.load();
        image
            .partition(id.topic_id.into(), id.index)
            .map_or((BrokerId::NONE, LeaderEpoch::UNKNOWN), |partition| {
                (partition.leader.unwrap_or(BrokerId::NONE), partition.leader_epoch)
            })
    }

    /// Every partition with a replica here.
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.topics.read().partitions()
    }

    /// Those of compacted topics. The partitions of a topic share their rules, so it asks only one of each.
    pub(crate) fn compacted_partitions(&self) -> Vec<Arc<Partition>> {
        let topics = self.topics.read();
        let compacts =
            |topic: &&Arc<TopicReplicas>| topic.partitions().next().is_some_and(|one| one.rules().compacts());
        topics.by_id.values().filter(compacts).flat_map(|topic| topic.partitions().cloned()).collect()
    }

    /// Those in one log directory. It takes no partition's lock.
    pub(crate) fn partitions_in(&self, log_dir: &Arc<LogDir>) -> impl Iterator<Item = Arc<Partition>> {
        self.partitions().into_iter().filter(|partition| partition.is_in(log_dir))
    }

    /// The partitions in which a timer may have work; see `partition/sleep.rs`.
    pub(crate) fn awake_partitions(&self) -> Vec<Arc<Partition>> {
        let (ids, topics) = (self.shared.awake.ids(), self.topics.read());
        let mut partitions = Vec::with_capacity(ids.len());
        for of_topic in ids.chunk_by(|one, next| one.topic_id == next.topic_id) {
            if let Some(topic) = topics.by_id.get(&of_topic[0].topic_id) {
                partitions.extend(of_topic.iter().filter_map(|id| topic.partitions.get(&id.index)).cloned());
            }
        }
        partitions
    }

    /// Where a broker listens for other brokers.
    pub fn broker_endpoint(&self, broker: BrokerId) -> Option<(String, u16)> {
        let image = self.image.load();
        let registration = image.broker(broker)?;
        let listener = &self.shared.options.inter_broker_listener;
        let endpoint = registration.endpoints.iter().find(|endpoint| endpoint.name == *listener)?;
        Some((endpoint.host.clone(), endpoint.port))
    }

    /// Whether a follower may join the ISR of a partition: the image has it registered with this epoch, not fenced and not shutting down
    /// (KIP-841, KIP-903), and its replica has room.
    pub fn is_eligible(&self, replica: FetchingReplica, partition: PartitionId) -> bool {
        eligibility(&self.image.load(), replica.broker_id, partition).is_some_and(|(epoch, eligible)| {
            eligible && (replica.broker_epoch == BrokerEpoch::UNKNOWN || replica.broker_epoch == epoch)
        })
    }

    /// A property of this broker that was set while it runs, for itself or for all.
    pub fn own_value<T>(&self, name: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let image = self.image.load();
        let own = self.shared.options.broker_id.to_string();
        let set = |resource: &str| image.config(ResourceType::Broker, resource)?.get(name);
        set(&own).or_else(|| set("")).and_then(|text| parse(text.trim()))
    }

    /// Where a consumer of a rack had better read (KIP-392); -1: here, which it is also for leaders of the same rack.
    pub fn preferred_read_replica(
        &self,
        partition: &Partition,
        rack: &str,
        listener: &str,
        offset: Offset,
    ) -> BrokerId {
        if rack.is_empty() || !self.selects_by_rack || !partition.is_leader() {
            return BrokerId::NONE;
        }
        let image = self.image.load();
        let is_near = |broker: BrokerId| {
            let registration = image.broker(broker).filter(|registration| !registration.fenced);
            registration.is_some_and(|registration| {
                registration.rack.as_deref() == Some(rack)
                    && registration.endpoints.iter().any(|endpoint| endpoint.name == listener)
            })
        };
        if is_near(self.shared.options.broker_id) {
            BrokerId::NONE
        } else {
            partition.reader().nearest_follower(offset, is_near)
        }
    }

    /// Whether a switch of the broker is on, as it is set now.
    pub fn is_enabled(&self, name: &str) -> bool {
        let image = self.image();
        let value =
            config::broker_value(&image, &self.properties, Some(self.shared.options.broker_id.0), name);
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// A setting of this broker as it applies now.
    pub fn current_number(&self, name: &str) -> u64 {
        let in_file = || config::get_i64(&self.properties, name).unsigned_abs();
        self.own_value(name, |text| text.parse().ok()).unwrap_or_else(in_file)
    }

    /// Whether old records are deleted and compacted here (`ottla.cleanup.enable`): asked each time, for it changes while the broker
    /// runs.
    pub fn cleans_up(&self) -> bool {
        self.cleans_up_in(&self.image())
    }

    fn cleans_up_in(&self, image: &MetadataImage) -> bool {
        config::cleans_up(image, &self.properties, self.shared.options.broker_id.0)
    }

    /// Whether all replicas of a partition are in sync, also those that a reassignment adds.
    pub(crate) fn has_all_in_sync(&self, id: PartitionId) -> bool {
        let image = self.image();
        let partition = image.partition(id.topic_id.into(), id.index);
        partition.is_some_and(|partition| partition.isr.len() >= partition.replicas.len())
    }

    /// Partitions that this broker leads but does not serve yet. As long as there are any, the cluster is not healthy, and a starting
    /// node is not ready.
    ///
    /// A new leader does not know the end of its log until every in-sync replica has all records that the leader began with. A
    /// coordinator answers only when it has read its partition and everything in it is committed. Both take one or two fetches. If
    /// the ISR is too small, they may take for ever. Then the small ISR is the problem, and we report that instead.
    pub fn unserved(&self) -> Vec<Arc<Partition>> {
        self.partitions().into_iter().filter(|partition| partition.is_unserved()).collect()
    }

    /// Takes everything in a directory that has failed offline.
    pub fn take_offline(&self, log_dir: &Arc<LogDir>) {
        for partition in self.partitions() {
            partition.go_offline(log_dir);
        }
    }

    // --- time ---

    /// Lag, unanswered proposals, acknowledgements that waited for a lease. To be called regularly, and when a lease was
    /// renewed after it had run out.
    pub fn tick(&self) {
        let image = self.image.load_full();
        for partition in self.awake_partitions() {
            if partition.is_leader() {
                partition.maintenance().tick(&|broker| eligibility(&image, broker, partition.id()));
            }
        }
    }

    /// Gives up leadership of nothing, but syncs and closes all logs and writes the clean-shutdown marker, so that the next
    /// start reads no segment. To be called last, when no request is served any more. Blocks.
    pub fn close(&self) {
        self.close_backlog();
        // What no image has claimed yet is closed too.
        let mut open = std::mem::take(&mut *self.found.lock()).into_all();
        for partition in self.partitions() {
            let log_dir = partition.log_dir();
            let Some(checkpointed) = partition.checkpointed(&log_dir) else { continue };
            let Removed { log, log_dir, .. } = partition.remove();
            let topic = partition.topic().to_string();
            let loaded = Loaded {
                topic,
                log,
                log_dir,
                checkpointed,
                is_short: false,
                was_never_flushed: false,
                damaged: None,
                is_to_retry: false,
            };
            open.push((partition.id(), loaded));
        }
        let threads = self.shared.options.recovery_threads;
        self.directories.close(open, BrokerEpoch(self.shared.grant.broker_epoch()), threads);
    }

    /// Paths of removed files and replicas in a log directory whose time has come.
    pub(crate) fn delete_due(&self, log_dir: &Path) -> Vec<PathBuf> {
        self.directories.take_due_in(log_dir, self.shared.grant.clock().monotonic_ms())
    }
}

/// A broker's epoch in the image, and whether it may join the ISR of a partition.
fn eligibility(
    image: &MetadataImage,
    broker: BrokerId,
    partition: PartitionId,
) -> Option<(BrokerEpoch, bool)> {
    let registration = image.broker(broker)?;
    // Most brokers have room everywhere.
    let is_full = !registration.full_directories.is_empty()
        && image
            .partition(partition.topic_id.into(), partition.index)
            .is_some_and(|partition| registration.is_full(partition.directory(broker)));
    Some((registration.epoch, registration.is_eligible() && !is_full))
}
