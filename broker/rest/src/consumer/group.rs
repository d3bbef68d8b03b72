//! Requests to the coordinator of a group. Each is one attempt; after an error that may pass, the next one looks for the coordinator again.

use ottla_wire::api::ApiKey;
use ottla_wire::messages::{
    FindCoordinatorRequest, OffsetCommitRequest, OffsetFetchRequest, Request, offset_commit_request,
    offset_fetch_request,
};
use ottla_wire::text::Text;
use parking_lot::Mutex;

use super::{Commits, TopicPartition, by_topic};
use crate::client::Client;
use crate::error::{Result, check};

// The newest versions that name topics, and only one group.
const FIND_COORDINATOR_VERSION: i16 = 3;
const OFFSET_COMMIT_VERSION: i16 = 8;
const OFFSET_FETCH_VERSION: i16 = 7;

/// What shows that a request comes from a current member. The default is that of a consumer outside of the group.
#[derive(Debug, Clone)]
pub(super) struct Generation {
    pub(super) member_id: Text,
    pub(super) id: i32,
}

impl Default for Generation {
    fn default() -> Self {
        Self { member_id: Text::new(), id: -1 }
    }
}

pub(crate) struct Group {
    pub(super) id: Text,
    coordinator: Mutex<Option<i32>>,
}

impl Group {
    pub(super) fn new(id: &str) -> Self {
        Self { id: id.into(), coordinator: Mutex::default() }
    }

    pub(super) async fn ask<R: Request>(
        &self,
        client: &Client,
        request: &R,
        version: i16,
    ) -> Result<R::Response> {
        let known = *self.coordinator.lock();
        let coordinator = match known {
            Some(coordinator) => coordinator,
            None => {
                let find = FindCoordinatorRequest { key: self.id.clone(), ..Default::default() };
                let found =
                    client.ask(client.context.options.node_id, &find, FIND_COORDINATOR_VERSION).await?;
                self.check(client, found.error_code, found.throttle_time_ms)?;
                *self.coordinator.lock().insert(found.node_id)
            }
        };
        // A rebalance ends only when all members have joined, so members must not wait for each other's places.
        let response = match R::KEY {
            ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::Heartbeat => {
                client.ask_now(coordinator, request, version).await
            }
            _ => client.ask(coordinator, request, version).await,
        };
        response.inspect_err(|_| *self.coordinator.lock() = None)
    }

    /// Handles the two fields that every response has.
    pub(super) fn check(&self, client: &Client, error_code: i16, throttle_time_ms: i32) -> Result<()> {
        client.slow_down(throttle_time_ms);
        check(error_code).map_err(|error| {
            self.coordinator.lock().take_if(|_| error.is_retriable());
            error.about(format_args!("group \"{}\"", self.id))
        })
    }

    /// Leaves out partitions for which the group has no offset.
    pub(crate) async fn committed(&self, client: &Client, partitions: &[TopicPartition]) -> Result<Commits> {
        let mut found = Commits::new();
        if partitions.is_empty() {
            return Ok(found);
        }
        let topics = by_topic(partitions.iter().map(|partition| (partition, partition.1)))
            .map(|(name, partition_indexes)| offset_fetch_request::Topic { name, partition_indexes })
            .collect();
        let request = OffsetFetchRequest {
            group_id: self.id.clone(),
            topics: Some(topics),
            require_stable: true,
            ..Default::default()
        };
        let response = self.ask(client, &request, OFFSET_FETCH_VERSION).await?;
        self.check(client, response.error_code, response.throttle_time_ms)?;
        for topic in response.topics {
            for one in topic.partitions {
                self.check(client, one.error_code, 0)?;
                if one.committed_offset >= 0 {
                    found.insert(
                        (topic.name.as_str().into(), one.partition_index),
                        (one.committed_offset, one.metadata.unwrap_or_default().into()),
                    );
                }
            }
        }
        Ok(found)
    }

    pub(super) async fn commit(
        &self,
        client: &Client,
        generation: Generation,
        commits: &Commits,
    ) -> Result<()> {
        if commits.is_empty() {
            return Ok(());
        }
        let topics = by_topic(commits.iter().map(|(partition, (offset, metadata))| {
            let entry = offset_commit_request::Partition {
                partition_index: partition.1,
                committed_offset: *offset,
                committed_metadata: Some(metadata.into()),
                ..Default::default()
            };
            (partition, entry)
        }));
        let request = OffsetCommitRequest {
            group_id: self.id.clone(),
            generation_id_or_member_epoch: generation.id,
            member_id: generation.member_id,
            topics: topics
                .map(|(name, partitions)| offset_commit_request::Topic {
                    name,
                    partitions,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let response = self.ask(client, &request, OFFSET_COMMIT_VERSION).await?;
        let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.error_code);
        self.check(client, codes.find(|code| *code != 0).unwrap_or(0), response.throttle_time_ms)
    }
}
