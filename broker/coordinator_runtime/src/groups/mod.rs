//! The group coordinator: one state machine for each partition of `__consumer_offsets` that this broker leads.
//!
//! | module | contents |
//! |---|---|
//! | `backup` | encodes committed offsets for tiered storage |
//! | `coordinator` | the coordinator of one partition |
//! | `counts` | counts groups for Prometheus |
//! | `creations` | creates the internal topics of streams groups |
//! | `lag` | measures the lag of groups for Prometheus |
//! | `loading` | reads the log of the partition into the state machine |
//! | `topics` | tells the state machines about topics and settings of groups |

mod backup;
mod coordinator;
mod counts;
mod creations;
mod lag;
mod loading;
#[cfg(test)]
mod tests;
mod topics;

use ottla_metadata::internal_topics::CONSUMER_OFFSETS;
use ottla_partitions::ReplicaManager;

use std::sync::Arc;

use ottla_coordinator::Question;
use ottla_coordinator::consumer_group::{ConsumerHeartbeat, TopicsView};
use ottla_coordinator::group::{Command, GroupConfig, GroupCoordinator, Reply};
use ottla_metadata::image::{MetadataDelta, MetadataImage};
use ottla_partitions::tier::{PART_BYTES, Parts};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::caller::Caller;
use crate::client_memory::{ClientMemory, CoordinatorsMemory};
use crate::shard::{Shard, WrittenMarker, reply_of};
use crate::shards::Shards;

use creations::TopicCreations;
use topics::ClusterView;

/// What groups are configured with beside the machine's own settings.
#[derive(Debug, Clone)]
pub struct GroupOptions {
    /// Of the machine.
    pub machine: GroupConfig,
    /// `offsets.commit.timeout.ms`: a commit that is not on every in-sync replica by then has failed.
    pub commit_timeout_ms: u64,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_ms: u64,
    /// Whether `group.coordinator.rebalance.protocols` has `streams`.
    pub serves_streams: bool,
    /// `ottla.group.memory.bytes`.
    pub memory_bytes: usize,
    /// `ottla.offsets.memory.bytes`.
    pub offsets_memory_bytes: usize,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            machine: GroupConfig::default(),
            commit_timeout_ms: 5_000,
            retention_check_ms: 600_000,
            serves_streams: true,
            memory_bytes: 256 * 1024 * 1024,
            offsets_memory_bytes: 1024 * 1024 * 1024,
        }
    }
}

/// All coordinators of this broker.
pub struct GroupService {
    options: GroupOptions,
    replicas: Arc<ReplicaManager>,
    shards: Shards<GroupCoordinator>,
    view: Arc<Mutex<ClusterView>>,
    lag: lag::Lag,
    creations: TopicCreations,
    memory: Arc<ClientMemory>,
    offsets_memory: Arc<ClientMemory>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl GroupService {
    /// Coordinates nothing until an image says so.
    pub fn new(
        options: GroupOptions,
        replicas: Arc<ReplicaManager>,
        memory: &Arc<CoordinatorsMemory>,
        tasks: TaskTracker,
        stopping: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            memory: memory.part("group members (ottla.group.memory.bytes)", options.memory_bytes),
            offsets_memory: memory
                .part("committed offsets (ottla.offsets.memory.bytes)", options.offsets_memory_bytes),
            options,
            replicas,
            shards: Shards::new(CONSUMER_OFFSETS, &tasks, &stopping),
            view: Arc::default(),
            lag: lag::Lag::default(),
            creations: TopicCreations::default(),
            tasks,
            stopping,
        })
    }

    /// Whether this node serves streams groups.
    pub fn serves_streams(&self) -> bool {
        self.options.serves_streams
    }

    /// What members need.
    pub fn memory(&self) -> &ClientMemory {
        &self.memory
    }

    /// What committed offsets need.
    pub fn offsets_memory(&self) -> &ClientMemory {
        &self.offsets_memory
    }

    /// Internal topics of streams groups on their way.
    pub fn creations(&self) -> &TopicCreations {
        &self.creations
    }

    /// Does something on its own, until it is done or the node stops.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.stopping.child_token();
        self.tasks.spawn(async move {
            tokio::select! {
                () = work => {}
                () = stopping.cancelled() => {}
            }
        });
    }

    /// The partition of the offsets topic that holds a group, as far as the topic exists.
    pub fn partition_of(&self, group_id: &str) -> Option<i32> {
        self.shards.partition_of(group_id)
    }

    /// Follows topics, configs of groups, and leadership of the offsets topic; the replica manager has applied the image
    /// before. `delta`: what changed since the last one, as far as that is known.
    pub fn apply_image(&self, image: &MetadataImage, delta: Option<&MetadataDelta>) {
        let (is_changed, view) = {
            let mut view = self.view.lock();
            (view.follow(image, delta), view.clone())
        };
        if is_changed {
            for shard in self.shards.all() {
                shard.set_view(&self.view, delta.is_none());
            }
        }
        // A name may be gone and there again: only the change tells.
        let deleted: Arc<[Text]> = delta
            .into_iter()
            .flat_map(|delta| &delta.deleted_topics)
            .map(|name| Text::from(&**name))
            .collect();
        if !deleted.is_empty() {
            for shard in self.shards.all() {
                shard.topics_deleted(&deleted);
            }
        }
        self.shards.follow(image, &self.replicas, |partition, leader_epoch| {
            Shard::new(partition, leader_epoch, &self.options, &view, &self.memory, &self.offsets_memory)
        });
    }

    /// A marker is in the log of a partition of `__consumer_offsets`. When it is committed, the offsets of the transaction count or
    /// are dropped, even if nobody waits for the result any more.
    pub fn marker_appended(&self, partition: i32, marker: WrittenMarker) {
        let shard = self.shards.at(partition);
        // A shard that is not there yet will read it in the log.
        if let Some(shard) = shard.filter(|shard| shard.leadership().1 == marker.appended.leader_epoch) {
            shard.marker_appended(marker);
        }
    }

    /// Whatever is committed in a partition of the offsets topic counts from now on.
    pub fn settle(&self, partition: i32) {
        let shard = self.shards.at(partition);
        if let Some(shard) = shard {
            shard.settle_now();
        }
    }

    /// Patterns that must be compared with these topics before a heartbeat. Mostly none.
    pub fn patterns_to_match(&self, command: &ConsumerHeartbeat) -> (Vec<Text>, Arc<TopicsView>) {
        let shard = self.shards.of(&command.group_id);
        shard.map(|shard| shard.patterns_to_match(command)).unwrap_or_default()
    }

    /// Begins a command now, in the order of the caller, and gives its reply later.
    pub fn submit<Q: Question<Command, Reply>>(
        &self,
        caller: &Caller,
        question: Q,
    ) -> impl Future<Output = Q::Reply> + use<Q> {
        self.submit_if(caller, Ok(()), question)
    }

    /// As [`Self::submit`], if that is permitted; otherwise the reply says why not.
    pub fn submit_if<Q: Question<Command, Reply>>(
        &self,
        caller: &Caller,
        permitted: Result<(), ErrorCode>,
        question: Q,
    ) -> impl Future<Output = Q::Reply> + use<Q> {
        let command: Command = question.clone().into();
        let begun = permitted.and_then(|()| self.shards.of(command.group_id())?.submit(caller, command));
        async move { question.reply(reply_of(begun).await) }
    }

    /// Reads from the machine that coordinates a group.
    pub fn query<T>(
        &self,
        group_id: &str,
        read: impl FnOnce(&GroupCoordinator) -> Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        self.shards.of(group_id)?.query(read)
    }

    /// All committed offsets in a partition of the offsets topic, as parts of a `GroupOffsets`. `None`: this broker does not serve it now.
    pub fn offsets_in(&self, partition: i32) -> Option<Parts> {
        Some(backup::parts(self.shards.at(partition)?, PART_BYTES))
    }

    /// Reads from every machine of this broker; one that cannot answer now is an error.
    pub fn query_all<T>(
        &self,
        read: impl Fn(&GroupCoordinator) -> Result<T, ErrorCode>,
    ) -> Result<Vec<T>, ErrorCode> {
        self.shards.query_all(read)
    }
}
