//! Share groups (KIP-932): share coordinators for the partitions of `__share_group_state` that this broker leads, and
//! share-partitions for the topic partitions that it leads.
//!
//! | module | contents |
//! |---|---|
//! | `states` | the coordinator of one partition of `__share_group_state` |
//! | `persister` | asks the share coordinator of a share-partition, here or on another broker |
//! | `live` | one share-partition: its state machine, writes and waiting requests |
//! | `dead_letters` | writes records that a group has given up to its dead-letter topic |
//! | `reading` | ShareFetch: reads, acquires and waits |
//! | `sessions` | share sessions, and what happens when they end |
//! | `metrics` | metrics for Prometheus |
//! | `settings` | the settings of groups |

mod dead_letters;
mod live;
mod metrics;
mod persister;
mod reading;
mod sessions;
mod settings;
mod states;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinator::share_partition::ShareLimits;
use ottla_coordinator::share_partition::session::ShareSessions;
use ottla_coordinator::share_state::{Command, ReadState, ShareKey, ShareStateConfig};
use ottla_link::ControllerClient;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::internal_topics::SHARE_GROUP_STATE;
use ottla_proto::controller as proto;
use ottla_security::turns::Turns;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use ottla_link::{Clock, Counter};
use ottla_partitions::ReplicaManager;

use crate::client_memory::ClientMemory;
use crate::peers::Peers;
use crate::shard::Shard;
use crate::shards::Shards;
use live::LivePartition;
pub use settings::{copies_records, dead_letter_topic};
use states::StateCoordinator;

pub use reading::{ShareFetch, SharePartitionAnswer};
pub use sessions::ShareConnection;

/// Estimated memory for the share states that a broker keeps. More are refused with POLICY_VIOLATION.
const STATES_BYTES_MAX: usize = 512 << 20;
/// Estimated memory for the share-partitions that a broker serves. Fetches leave out further ones.
const LIVE_BYTES_MAX: usize = 512 << 20;

/// What share groups are configured with beside the group machine's own settings.
#[derive(Debug, Clone)]
pub struct ShareOptions {
    /// Of the machine of share states.
    pub states: ShareStateConfig,
    /// `share.coordinator.write.timeout.ms`.
    pub write_timeout_ms: u64,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval_ms: u64,
    /// `group.share.max.share.sessions`.
    pub sessions_max: usize,
    /// What holds for groups that have set nothing of their own.
    pub limits: ShareLimits,
}

impl Default for ShareOptions {
    fn default() -> Self {
        Self {
            states: ShareStateConfig::default(),
            write_timeout_ms: 5_000,
            prune_interval_ms: 300_000,
            sessions_max: 2_000,
            limits: ShareLimits::default(),
        }
    }
}

/// What the service is built on.
pub struct ShareFoundation {
    /// The partitions of this broker.
    pub replicas: Arc<ReplicaManager>,
    /// Where topics are created.
    pub controller: ControllerClient,
    /// The topic of share states, for its creation on first use.
    pub state_topic: proto::NewTopic,
    /// The node's file.
    pub properties: Arc<BTreeMap<String, String>>,
    /// Waits for the tasks of this service when the broker stops.
    pub tasks: TaskTracker,
    /// Cancelled when the broker stops.
    pub stopping: CancellationToken,
}

/// Why something could not be done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// The code for the client.
    pub error: ErrorCode,
    /// What the client is told.
    pub message: Text,
}

impl From<ErrorCode> for Refused {
    fn from(error: ErrorCode) -> Self {
        Self { error, message: Text::from(error.message()) }
    }
}

/// Counted since the start, for Prometheus.
#[derive(Debug, Default)]
pub struct ShareCounters {
    /// ShareFetch requests.
    pub fetches: Counter,
    /// ShareFetch requests that were refused.
    pub failed_fetches: Counter,
    /// ShareAcknowledge requests.
    pub acknowledges: Counter,
    /// ShareAcknowledge requests that were refused.
    pub failed_acknowledges: Counter,
    /// By type of acknowledgement.
    pub acknowledged: [Counter; 5],
    /// Records that members acquired.
    pub acquired_records: Counter,
    /// Records that members kept for too long.
    pub expired_locks: Counter,
    /// Sessions that ended because another client needed one and there were too many.
    pub sessions_replaced: Counter,
    /// Records written to dead-letter topics.
    pub dead_letters: Counter,
    /// Records that could not be written to a dead-letter topic.
    pub lost_dead_letters: Counter,
}

/// What there is now, for Prometheus.
#[derive(Debug)]
struct ShareCounts {
    sessions: usize,
    session_partitions: usize,
    partitions: usize,
    /// Offsets that members have.
    acquired: i64,
    /// Offsets that wait for their dead letters.
    archiving: i64,
}

/// All share coordinators and share-partitions of this broker.
pub struct ShareService {
    options: ShareOptions,
    foundation: ShareFoundation,
    clock: Clock,
    shards: Shards<StateCoordinator>,
    /// For share states, by the name of their owner.
    states_memory: Arc<ClientMemory<Text>>,
    /// Share coordinators on other brokers.
    coordinators: Peers,
    /// Held by who creates the topic of share states: when the controller refused it.
    creation: tokio::sync::Mutex<Option<tokio::time::Instant>>,
    live: Mutex<BTreeMap<ShareKey, Arc<LivePartition>>>,
    live_memory: Arc<ClientMemory>,
    sessions: Mutex<ShareSessions>,
    connections: std::sync::atomic::AtomicU64,
    /// A lock may be over earlier than the timer knows.
    lock_taken: Notify,
    /// Limits how many tasks build batches of dead letters at the same time.
    dead_letter_turns: Semaphore,
    dead_letter_leaders: Peers,
    /// For the requests to share coordinators that load, initialize or delete share-partitions.
    load_turns: Turns,
    /// Held during a search for a first offset by time.
    search_turn: tokio::sync::Mutex<()>,
    /// What is counted.
    pub counters: ShareCounters,
}

impl ShareService {
    /// Coordinates and leads nothing until an image says so.
    pub fn new(options: ShareOptions, foundation: ShareFoundation) -> Arc<Self> {
        let sessions = Mutex::new(ShareSessions::new(options.sessions_max));
        let shards = Shards::new(SHARE_GROUP_STATE, &foundation.tasks, &foundation.stopping);
        let service = Arc::new(Self {
            options,
            foundation,
            clock: Clock::default(),
            shards,
            states_memory: ClientMemory::new("share states", STATES_BYTES_MAX),
            coordinators: Peers::new("ottla-share", persister::ANSWER_TIMEOUT),
            creation: tokio::sync::Mutex::default(),
            live: Mutex::default(),
            live_memory: ClientMemory::new("share partitions", LIVE_BYTES_MAX),
            sessions,
            connections: std::sync::atomic::AtomicU64::new(1),
            lock_taken: Notify::new(),
            dead_letter_turns: Semaphore::new(dead_letters::WRITES_AT_ONCE),
            dead_letter_leaders: Peers::new("ottla-dead-letters", dead_letters::ANSWER_TIMEOUT),
            load_turns: Turns::new(live::LOADS_MAX, live::LOADS_PER_CLIENT_MAX),
            search_turn: tokio::sync::Mutex::default(),
            counters: ShareCounters::default(),
        });
        let (timer, stopping) = (Arc::clone(&service), service.foundation.stopping.clone());
        service.foundation.tasks.spawn(async move {
            tokio::select! {
                () = timer.expire_locks() => {}
                () = stopping.cancelled() => {}
            }
        });
        service
    }

    /// Follows leadership; the replica manager has applied the image before.
    pub fn apply_image(self: &Arc<Self>, image: &MetadataImage) {
        self.drop_lost_partitions();
        let replicas = &self.foundation.replicas;
        self.shards.follow(image, replicas, |partition, leader_epoch| {
            Shard::new(replicas, partition, leader_epoch, &self.options, &self.states_memory)
        });
    }

    /// Asks the share coordinator of this very broker, as other brokers do by the share state APIs. `owner` names the client that
    /// the command is for.
    pub async fn state_here(
        &self,
        key: &ShareKey,
        command: &Command,
        owner: Option<&Text>,
    ) -> Result<Option<ReadState>, Refused> {
        let shard = self.shard_of(key)?;
        shard.submit(key, is_partition(&self.foundation.replicas.image(), key), command, owner).await
    }

    /// What this very broker knows of a share-partition as its share coordinator.
    pub async fn summary_here(&self, key: &ShareKey) -> Result<ReadState, Refused> {
        if key.group_id.is_empty() || key.topic_id.is_nil() || key.partition < 0 {
            return Err(ErrorCode::InvalidRequest.into());
        }
        if !is_partition(&self.foundation.replicas.image(), key) {
            return Err(ErrorCode::UnknownTopicOrPartition.into());
        }
        self.shard_of(key)?.summary(key).await
    }

    fn shard_of(&self, key: &ShareKey) -> Result<Arc<Shard<StateCoordinator>>, ErrorCode> {
        self.shards.of(&key.coordinator_key())
    }

    /// How long a member of a group has what it is given, in milliseconds, as answers tell it.
    pub fn lock_duration_ms(&self, group_id: &str) -> i32 {
        i32::try_from(self.settings(group_id).limits.lock_duration_ms).unwrap_or(i32::MAX)
    }

    /// Runs beside everything else, until the broker stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.foundation.stopping.clone();
        self.foundation.tasks.spawn(async move {
            tokio::select! {
                () = task => {}
                () = stopping.cancelled() => {}
            }
        });
    }

    fn counts(&self) -> ShareCounts {
        let (sessions, session_partitions) = self.sessions.lock().counts();
        let live: Vec<Arc<LivePartition>> = self.live.lock().values().cloned().collect();
        ShareCounts {
            sessions,
            session_partitions,
            partitions: live.len(),
            acquired: live.iter().map(|live| live.acquired()).sum(),
            archiving: live.iter().map(|live| live.archiving()).sum(),
        }
    }
}

/// Whether there is such a partition.
fn is_partition(image: &MetadataImage, key: &ShareKey) -> bool {
    let topic = image.topic_by_id(key.topic_id.into());
    let index = usize::try_from(key.partition).ok();
    topic.zip(index).is_some_and(|(topic, index)| index < topic.partitions.len())
}
