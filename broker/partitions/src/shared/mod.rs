//! What all partitions of a broker share: options, leases, queues to the background tasks, counters.
//!
//! | module | contents |
//! |---|---|
//! | `awake` | the partitions that the timers look at |
//! | `coordinator_loads` | coordinators that are reading their partitions |
//! | `rolls` | limits how often logs close small segments |
//! | `unreachable` | leaders that may be dead |

pub(crate) mod awake;
mod coordinator_loads;
mod rolls;
pub mod unreachable;

use std::collections::HashMap;
use std::sync::Arc;

use ottla_ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch};
use ottla_link::control_runtime::aside;
use ottla_link::{Counter, Grant, Times};
use ottla_replica::IsrMember;
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use self::awake::AwakePartitions;
use self::coordinator_loads::{LoadReport, Loads};
use self::rolls::EarlyRolls;
use self::unreachable::Unreachable;
use crate::options::ReplicaOptions;
use crate::replication::lane::Lane;
use crate::throttles::Throttles;

/// A partition by its topic's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionId {
    /// The topic's id.
    pub topic_id: Uuid,
    /// Its index in the topic.
    pub index: i32,
}

/// An ISR that a leader asks the controller for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrProposal {
    /// The partition.
    pub id: PartitionId,
    /// The members; the own epoch is -1.
    pub isr: Vec<IsrMember>,
    /// Of the state that it changes.
    pub leader_epoch: LeaderEpoch,
    /// Of the state that it changes.
    pub partition_epoch: PartitionEpoch,
}

/// The leader that a partition follows from now on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Following {
    /// The partition.
    pub id: PartitionId,
    /// The leader; -1: nobody.
    pub leader: BrokerId,
    /// The epoch to fetch under.
    pub leader_epoch: LeaderEpoch,
    /// The connection to fetch on.
    pub lane: Lane,
}

/// Work of partitions for one background task: at most one item a partition, the latest; one wake-up for many.
#[derive(Debug)]
pub struct WorkQueue<T> {
    items: Mutex<HashMap<PartitionId, T>>,
    notify: Notify,
}

impl<T> Default for WorkQueue<T> {
    fn default() -> Self {
        Self { items: Mutex::new(HashMap::new()), notify: Notify::new() }
    }
}

impl<T> WorkQueue<T> {
    /// Adds or replaces the partition's item.
    pub fn put(&self, id: PartitionId, item: T) {
        self.items.lock().insert(id, item);
        self.notify.notify_one();
    }

    /// Waits until there is something, and takes all of it.
    pub async fn take(&self) -> HashMap<PartitionId, T> {
        loop {
            let items = self.take_now();
            if !items.is_empty() {
                return items;
            }
            self.notify.notified().await;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.lock().is_empty()
    }

    /// Takes what there is.
    pub fn take_now(&self) -> HashMap<PartitionId, T> {
        std::mem::take(&mut *self.items.lock())
    }
}

impl WorkQueue<IsrProposal> {
    /// One proposal a partition is in flight, so that a newer one replaces only one that is void.
    pub fn push(&self, proposal: IsrProposal) {
        self.put(proposal.id, proposal);
    }
}

impl WorkQueue<Following> {
    /// The latest word counts.
    pub fn push(&self, following: Following) {
        self.put(following.id, following);
    }
}

/// What is counted; read by the metrics page.
#[derive(Debug, Default)]
pub struct ReplicaCounters {
    /// Members that left an ISR led here.
    pub isr_shrinks: Counter,
    /// Members that joined an ISR led here.
    pub isr_expands: Counter,
    /// `AlterPartitions` requests that the controller refused, partition by partition.
    pub isr_refusals: Counter,
    /// Partitions taken offline.
    pub partitions_failed: Counter,
    /// Partitions whose log was opened again and went on.
    pub partitions_resumed: Counter,
    /// Appends refused because a disk is full.
    pub appends_without_space: Counter,
    /// Bytes that followers here have fetched.
    pub replicated_bytes: Counter,
    /// Truncations after leader changes.
    pub truncations: Counter,
    /// Passes of the compaction that came to their end.
    pub compactions: Counter,
    /// Bytes that they read.
    pub compacted_bytes: Counter,
    /// Logs that cannot be compacted and are left alone.
    pub uncleanable_partitions: Counter,
    /// Fetches from leaders that failed as a whole.
    pub fetch_failures: Counter,
    /// How long the disks take to sync what was appended to a log.
    pub flush_times: Times,
}

/// Shared by all partitions of a broker.
#[derive(Debug)]
pub struct ReplicaShared {
    /// Settings.
    pub options: ReplicaOptions,
    /// Lease, broker epoch, clock.
    pub grant: Arc<Grant>,
    /// To `replication::isr_updates`.
    pub isr_queue: WorkQueue<IsrProposal>,
    /// To `replication::fetcher`.
    pub following: WorkQueue<Following>,
    /// To `replication::log_reports`.
    pub logs_to_tell: WorkQueue<()>,
    /// To `replication::predecessors`.
    pub predecessors: WorkQueue<()>,
    /// Other brokers that may have a lease, as of the last image.
    pub others: Mutex<Arc<[BrokerId]>>,
    /// To the moves between log directories.
    pub move_queue: WorkQueue<()>,
    /// Partitions whose log could not go on, and may when it is opened again: the log's end.
    pub interrupted: WorkQueue<Offset>,
    /// Leaders that clients are not sent to for a moment.
    pub unreachable: Unreachable,
    /// How fast partitions are moved.
    pub throttles: Throttles,
    pub(crate) early_rolls: EarlyRolls,
    pub(crate) awake: Arc<AwakePartitions>,
    /// A log was cut: its recovery point is to be checkpointed, which may be too large now.
    pub log_was_cut: Notify,
    /// Replicas lie elsewhere than before: the controller is to be told.
    pub placement_changed: Notify,
    /// What is counted.
    pub counters: ReplicaCounters,
    /// Coordinators that do not answer yet.
    pub loads: Loads,
    /// Coordinators that have just loaded, for the log.
    pub load_report: Arc<LoadReport>,
}

impl ReplicaShared {
    /// With empty queues.
    pub fn new(options: ReplicaOptions, grant: Arc<Grant>) -> Arc<Self> {
        // Work threads use the logs from now on.
        ottla_files::waits::step_aside_with(|call| aside(call));
        Arc::new(Self {
            options,
            grant,
            isr_queue: WorkQueue::default(),
            following: WorkQueue::default(),
            logs_to_tell: WorkQueue::default(),
            predecessors: WorkQueue::default(),
            others: Mutex::default(),
            move_queue: WorkQueue::default(),
            interrupted: WorkQueue::default(),
            unreachable: Unreachable::default(),
            throttles: Throttles::default(),
            early_rolls: EarlyRolls::default(),
            awake: Arc::default(),
            log_was_cut: Notify::new(),
            placement_changed: Notify::new(),
            counters: ReplicaCounters::default(),
            loads: Loads::default(),
            load_report: Arc::default(),
        })
    }
}
