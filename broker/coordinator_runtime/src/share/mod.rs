//! Share groups (KIP-932): share coordinators for the partitions of `__share_group_state` that this broker leads, and
//! share-partitions for the topic partitions that it leads.
//!
//! | module | contents |
//! |---|---|
//! | `coordinators` | the share coordinators on this broker |
//! | `states` | the coordinator of one partition of `__share_group_state` |
//! | `persister` | asks the share coordinator of a share-partition, here or on another broker |
//! | `live_partitions` | all share-partitions: acknowledgements, writes of their states, expiring locks, and when they end |
//! | `live` | one share-partition: its state machine, memory and waiting requests |
//! | `loading` | loads a share-partition, and finds a group's first offset |
//! | `dead_letters` | writes records that a group has given up to its dead-letter topic |
//! | `reading` | ShareFetch: reads, acquires and waits |
//! | `batches` | reads batches from a log, and finds markers and aborted transactions |
//! | `sessions` | share sessions, and what happens when they end |
//! | `metrics` | metrics for Prometheus |
//! | `settings` | the settings of groups |
//! | `tasks` | background work that ends when the broker stops |

mod batches;
mod coordinators;
mod dead_letters;
mod live;
mod live_partitions;
mod loading;
mod metrics;
mod persister;
mod reading;
mod sessions;
mod settings;
mod states;
mod tasks;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinator::share_partition::ShareLimits;
use ottla_coordinator::share_partition::session::ShareSessions;
use ottla_coordinator::share_state::{Command, ReadState, ShareKey, ShareStateConfig};
use ottla_link::ControllerClient;
use ottla_metadata::image::MetadataImage;
use ottla_partitions::ReplicaManager;
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::caller::Caller;
use crate::client_memory::CoordinatorsMemory;
use persister::Persister;
use settings::Settings;
use tasks::Tasks;

pub use coordinators::ShareCoordinators;
pub use live_partitions::LivePartitions;
pub use metrics::ShareCounters;
pub use reading::{ShareFetch, SharePartitionAnswer};
pub use sessions::{Sessions, ShareConnection};
pub use settings::{copies_records, dead_letter_topic};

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
    /// `group.share.max.size`.
    pub group_size_max: usize,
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
            group_size_max: 200,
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
    /// The memory that all coordinators of this broker share.
    pub memory: Arc<CoordinatorsMemory>,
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

/// All share coordinators and share-partitions of this broker.
pub struct ShareService {
    /// They keep the states of share-partitions, for this broker and for others.
    pub coordinators: Arc<ShareCoordinators>,
    /// They know which member has which records.
    pub partitions: Arc<LivePartitions>,
    /// The members that fetch from this broker.
    pub sessions: Arc<Sessions>,
    /// What is counted.
    pub counters: Arc<ShareCounters>,
    persister: Arc<Persister>,
    replicas: Arc<ReplicaManager>,
    settings: Settings,
    tasks: Tasks,
}

impl ShareService {
    /// Coordinates and leads nothing until an image says so.
    pub fn new(options: ShareOptions, foundation: ShareFoundation) -> Arc<Self> {
        let counters = Arc::default();
        let settings = Settings::new(&foundation.replicas, options.limits);
        let open_sessions =
            Arc::new(Mutex::new(ShareSessions::new(options.sessions_max, options.group_size_max)));
        let coordinators = Arc::new(ShareCoordinators::new(options, &foundation));
        let persister = Arc::new(Persister::new(&foundation, &coordinators));
        let partitions = LivePartitions::start(&foundation, &settings, &persister, &open_sessions, &counters);
        let sessions = Arc::new(Sessions::new(open_sessions, &partitions, &counters));
        let tasks = Tasks::new(&foundation.tasks, &foundation.stopping);
        let replicas = foundation.replicas;
        Arc::new(Self { coordinators, partitions, sessions, counters, persister, replicas, settings, tasks })
    }

    /// Follows leadership; the replica manager has applied the image before.
    pub fn apply_image(&self, image: &MetadataImage) {
        self.partitions.drop_lost();
        self.coordinators.follow(image);
    }

    /// Sends a client's command to the share coordinator, wherever that is. It waits until the client is within its rate.
    pub async fn persist_for(
        &self,
        caller: &Caller,
        key: &ShareKey,
        command: &Command,
    ) -> Result<(), Refused> {
        self.persister.persist_for(caller, key, command).await
    }

    /// Asks the share coordinator, wherever that is, how far a group has read a partition.
    pub async fn summary(&self, key: &ShareKey) -> Result<ReadState, Refused> {
        self.persister.summary(key).await
    }

    /// How long a member of a group has what it is given, in milliseconds, as answers tell it.
    pub fn lock_duration_ms(&self, group_id: &str) -> i32 {
        i32::try_from(self.settings.of(group_id).limits.lock_duration_ms).unwrap_or(i32::MAX)
    }

    /// Runs beside everything else, until the broker stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(|| task);
    }
}
