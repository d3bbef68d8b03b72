//! The partitions of a coordinator's topic that this broker leads, each with its [`Shard`].

use std::collections::HashMap;
use std::sync::Arc;

use ottla_coordinator::partitioner::partition_for;
use ottla_metadata::image::{LeaderEpoch, MetadataImage};
use ottla_partitions::{Partition, ReplicaManager};
use ottla_wire::error_code::ErrorCode;
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::log::of_many;
use crate::shard::{Coordinator, Shard};

/// By partition: the topic's id, and the leader epoch.
type Led = HashMap<i32, (Uuid, LeaderEpoch)>;

/// See the module.
pub struct Shards<C: Coordinator> {
    topic: &'static str,
    /// Partitions of the topic in the last image; 0: it does not exist yet.
    partitions: Mutex<i32>,
    by_partition: RwLock<HashMap<i32, Arc<Shard<C>>>>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl<C: Coordinator> Shards<C> {
    /// This broker leads nothing of the topic until an image says so. Its shards run among `tasks` until `stopping` is cancelled.
    pub fn new(topic: &'static str, tasks: &TaskTracker, stopping: &CancellationToken) -> Self {
        Self {
            topic,
            partitions: Mutex::new(0),
            by_partition: RwLock::default(),
            tasks: tasks.clone(),
            stopping: stopping.clone(),
        }
    }

    /// Follows leadership; the replica manager has applied the image before. `shard` makes the shard of a partition that this
    /// broker leads from now on, in this leader epoch.
    pub fn follow(
        &self,
        image: &MetadataImage,
        replicas: &ReplicaManager,
        shard: impl Fn(Arc<Partition>, LeaderEpoch) -> Arc<Shard<C>>,
    ) {
        let broker_id = replicas.shared().options.broker_id;
        let topic = image.topic_by_name(self.topic);
        let count = topic.map_or(0, |topic| topic.partitions.len());
        *self.partitions.lock() = i32::try_from(count).unwrap_or(i32::MAX);
        let mut led = Led::new();
        if let Some(topic) = topic {
            let partitions = (0..).zip(topic.partitions.iter());
            let here = partitions.filter(|(_, one)| one.leader == Some(broker_id));
            led.extend(here.map(|(index, one)| (index, (topic.id.into(), one.leader_epoch))));
        }
        self.resign_except(&led);
        for (index, (_, leader_epoch)) in led {
            if self.at(index).is_none()
                && let Some(partition) = replicas.by_name(self.topic, index)
            {
                let shard = shard(partition, leader_epoch);
                // Add the shard before it starts to read the log, so that it gets the markers that are appended meanwhile.
                self.by_partition.write().insert(index, Arc::clone(&shard));
                self.tasks.spawn(shard.run(self.stopping.child_token()));
            }
        }
    }

    /// Gives up every partition that is not led any more, or led in another epoch.
    fn resign_except(&self, led: &Led) {
        let is_lost = |index: &i32, shard: &mut Arc<Shard<C>>| led.get(index) != Some(&shard.leadership());
        let lost: Vec<Arc<Shard<C>>> =
            self.by_partition.write().extract_if(is_lost).map(|(_, shard)| shard).collect();
        for shard in lost {
            shard.resign();
        }
    }

    /// The partition of the topic that holds a key, as far as the topic exists.
    pub fn partition_of(&self, key: &str) -> Option<i32> {
        let partitions = *self.partitions.lock();
        (partitions > 0).then(|| partition_for(key, partitions))
    }

    /// The shard of a partition, if this broker leads it.
    pub fn at(&self, partition: i32) -> Option<Arc<Shard<C>>> {
        self.by_partition.read().get(&partition).cloned()
    }

    /// The shard that holds a key.
    pub fn of(&self, key: &str) -> Result<Arc<Shard<C>>, ErrorCode> {
        self.partition_of(key).and_then(|partition| self.at(partition)).ok_or(ErrorCode::NotCoordinator)
    }

    /// All shards.
    pub fn all(&self) -> Vec<Arc<Shard<C>>> {
        self.by_partition.read().values().cloned().collect()
    }

    /// Reads from every machine of this broker; one that cannot answer now is an error.
    pub fn query_all<T>(&self, read: impl Fn(&C) -> Result<T, ErrorCode>) -> Result<Vec<T>, ErrorCode> {
        self.all().iter().map(|shard| shard.query(&read).map_err(of_many)).collect()
    }
}
