//! The share coordinators on this broker: one for each partition of `__share_group_state` that it leads.

use std::sync::Arc;

use ottla_coordinator::share_state::{Command, ReadState, ShareKey};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::internal_topics::SHARE_GROUP_STATE;
use ottla_partitions::ReplicaManager;
use ottla_security::asker::Asker;
use ottla_wire::error_code::ErrorCode;

use super::states::{StateCoordinator, is_partition};
use super::{Refused, ShareFoundation, ShareOptions};
use crate::client_memory::ClientMemory;
use crate::shard::Shard;
use crate::shards::Shards;

/// Estimated memory for the share states that a broker keeps. More are refused with POLICY_VIOLATION.
const STATES_BYTES_MAX: usize = 512 << 20;

/// The share coordinators on this broker. Other brokers reach them through the share state APIs.
pub struct ShareCoordinators {
    shards: Shards<StateCoordinator>,
    /// For share states, by their owner.
    memory: Arc<ClientMemory>,
    options: ShareOptions,
    replicas: Arc<ReplicaManager>,
}

impl ShareCoordinators {
    pub(super) fn new(options: ShareOptions, foundation: &ShareFoundation) -> Self {
        Self {
            shards: Shards::new(SHARE_GROUP_STATE, &foundation.tasks, &foundation.stopping),
            memory: foundation.memory.part("share states", STATES_BYTES_MAX),
            options,
            replicas: Arc::clone(&foundation.replicas),
        }
    }

    /// Starts and stops coordinators as this broker's leaderships change.
    pub(super) fn follow(&self, image: &MetadataImage) {
        self.shards.follow(image, &self.replicas, |partition, leader_epoch| {
            Shard::new(&self.replicas, partition, leader_epoch, &self.options, &self.memory)
        });
    }

    /// The partition of `__share_group_state` that holds a share-partition. `None`: the topic does not exist yet.
    pub(super) fn partition_of(&self, key: &ShareKey) -> Option<i32> {
        self.shards.partition_of(&key.coordinator_key())
    }

    /// Carries out a command. `owner` is the client that it is for.
    pub async fn submit(
        &self,
        key: &ShareKey,
        command: &Command,
        owner: Option<&Asker>,
    ) -> Result<Option<ReadState>, Refused> {
        let shard = self.shard_of(key)?;
        shard.submit(key, is_partition(&self.replicas.image(), key), command, owner).await
    }

    /// How far a group has read a partition.
    pub async fn summary(&self, key: &ShareKey) -> Result<ReadState, Refused> {
        if key.group_id.is_empty() || key.topic_id.is_nil() || key.partition < 0 {
            return Err(ErrorCode::InvalidRequest.into());
        }
        if !is_partition(&self.replicas.image(), key) {
            return Err(ErrorCode::UnknownTopicOrPartition.into());
        }
        self.shard_of(key)?.summary(key).await
    }

    fn shard_of(&self, key: &ShareKey) -> Result<Arc<Shard<StateCoordinator>>, ErrorCode> {
        self.shards.of(&key.coordinator_key())
    }
}
