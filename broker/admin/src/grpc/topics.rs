//! Lists, describes, creates, extends and deletes topics. The offsets come from the leaders of the partitions.

use std::collections::{BTreeMap, HashMap, HashSet};

use ottla_api::handlers::authorization::{Access, Operation};
use ottla_metadata::image::TopicImage;
use ottla_metadata::internal_topics::is_internal;
use ottla_proto::admin as proto;
use ottla_proto::controller;
use ottla_proto::metadata::ResourceType;
use ottla_security::Principal;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::id::ShownId;
use tonic::{Code, Status};

use super::{AdminService, status};

type Offsets = HashMap<(String, i32), proto::Replica>;

impl AdminService {
    pub(super) fn list(&self, access: &Access, include_internal: bool) -> proto::ListTopicsReply {
        let image = self.image.current();
        let mut topics: Vec<proto::TopicSummary> = image
            .topics()
            .filter(|topic| include_internal || !is_internal(&topic.name))
            .filter(|topic| access.sees_topic(Operation::Describe, &topic.name))
            .map(|topic| proto::TopicSummary {
                name: topic.name.to_string(),
                id: topic.id.to_string(),
                internal: is_internal(&topic.name),
                partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
                replication_factor: topic
                    .partitions
                    .first()
                    .map_or(0, |partition| i32::try_from(partition.replicas.len()).unwrap_or(i32::MAX)),
            })
            .collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        proto::ListTopicsReply { topics }
    }

    /// The names of all topics that somebody may see, in order.
    pub(super) fn seen(&self, access: &Access) -> Vec<String> {
        let image = self.image.current();
        let seen = image.topics().filter(|topic| access.sees_topic(Operation::Describe, &topic.name));
        let mut names: Vec<_> = seen.map(|topic| topic.name.to_string()).collect();
        names.sort_unstable();
        names
    }

    /// The settings are left out where the caller may not see them.
    pub(super) async fn describe(
        &self,
        access: &Access,
        names: Vec<String>,
    ) -> Result<proto::DescribeTopicsReply, Status> {
        let image = self.image.current();
        let mut names = names;
        // What is named twice is told once.
        let mut seen = HashSet::new();
        names.retain(|name| seen.insert(name.clone()));
        if names.is_empty() {
            names = image.topics().map(|topic| topic.name.to_string()).collect();
            names.sort();
        }
        if let Some(unknown) = names.iter().find(|name| image.topic_by_name(name).is_none()) {
            return Err(status(
                Code::NotFound,
                ErrorCode::UnknownTopicOrPartition,
                &format!("topic \"{unknown}\" does not exist"),
                "'ottla topic list' shows the existing topics",
            ));
        }
        let offsets = self.offsets(&names).await;
        let topics = names
            .iter()
            .filter_map(|name| image.topic_by_name(name))
            .map(|topic| {
                let configs = image
                    .config(ResourceType::Topic, &topic.name)
                    .filter(|_| access.sees_topic(Operation::DescribeConfigs, &topic.name));
                describe(topic, configs.cloned().unwrap_or_default(), &offsets)
            })
            .collect();
        Ok(proto::DescribeTopicsReply { topics })
    }

    /// What the leaders say of their partitions: every broker is asked for its own.
    async fn offsets(&self, names: &[String]) -> Offsets {
        let mut offsets = Offsets::new();
        let mut take = |reply: proto::DescribeReplicasReply| {
            for replica in reply.replicas.into_iter().filter(|replica| replica.is_leader) {
                offsets.insert((replica.topic.clone(), replica.partition), replica);
            }
        };
        for reply in self.ask_brokers(names).await.into_iter().filter_map(|(_, reply)| reply) {
            take(reply);
        }
        offsets
    }

    pub(super) async fn create(
        &self,
        by: &Principal,
        request: proto::CreateTopicsRequest,
    ) -> Result<proto::CreateTopicsReply, Status> {
        let default = |count: i32| if count == 0 { -1 } else { count };
        let topics = request
            .topics
            .into_iter()
            .map(|topic| controller::NewTopic {
                name: topic.name,
                partitions: if topic.assignments.is_empty() { default(topic.partitions) } else { -1 },
                replication_factor: if topic.assignments.is_empty() {
                    default(topic.replication_factor)
                } else {
                    -1
                },
                assignments: assignments(topic.assignments),
                configs: topic
                    .configs
                    .into_iter()
                    .map(|(name, value)| controller::ConfigValue { name, value: Some(value) })
                    .collect(),
            })
            .collect();
        let command = controller::CreateTopics { validate_only: request.validate_only, topics };
        let reply = self.submit(by, command).await?;
        Ok(proto::CreateTopicsReply { topics: reply.topics.into_iter().map(created).collect() })
    }

    pub(super) async fn delete(
        &self,
        by: &Principal,
        names: Vec<String>,
    ) -> Result<proto::DeleteTopicsReply, Status> {
        let topics = names
            .into_iter()
            .map(|name| controller::TopicName { name, topic_id: bytes::Bytes::new() })
            .collect();
        let command = controller::DeleteTopics { topics };
        let reply = self.submit(by, command).await?;
        Ok(proto::DeleteTopicsReply {
            topics: reply
                .topics
                .into_iter()
                .map(|topic| result(topic.name, &topic.topic_id, topic.error_code, topic.message))
                .collect(),
        })
    }

    pub(super) async fn add_partitions(
        &self,
        by: &Principal,
        request: proto::CreatePartitionsRequest,
    ) -> Result<proto::CreatePartitionsReply, Status> {
        let topic = controller::NewPartitions {
            name: request.name,
            count: request.count,
            assignments: assignments(request.assignments),
            assignments_given: false,
        };
        let command =
            controller::CreatePartitions { validate_only: request.validate_only, topics: vec![topic] };
        let reply = self.submit(by, command).await?;
        Ok(proto::CreatePartitionsReply { topic: reply.topics.into_iter().next().map(created) })
    }
}

fn assignments(given: Vec<proto::Replicas>) -> Vec<controller::ReplicaAssignment> {
    (0..)
        .zip(given)
        .map(|(partition, replicas)| controller::ReplicaAssignment { partition, replicas: replicas.brokers })
        .collect()
}

fn created(topic: controller::CreatedTopic) -> proto::TopicResult {
    let (partitions, replication_factor) = (topic.partitions, topic.replication_factor);
    let result = result(topic.name, &topic.topic_id, topic.error_code, topic.message);
    proto::TopicResult { partitions, replication_factor, ..result }
}

fn result(name: String, topic_id: &[u8], error_code: i32, message: String) -> proto::TopicResult {
    let code = i16::try_from(error_code).map_or(ErrorCode::UnknownServerError, ErrorCode::from_code);
    proto::TopicResult {
        name,
        id: uuid::Uuid::from_slice(topic_id).map(|id| ShownId(id).to_string()).unwrap_or_default(),
        error_code,
        error: if error_code == 0 { String::new() } else { code.name().to_owned() },
        message,
        ..Default::default()
    }
}

fn describe(topic: &TopicImage, configs: BTreeMap<String, String>, offsets: &Offsets) -> proto::Topic {
    let partitions = (0..)
        .zip(&topic.partitions)
        .map(|(index, partition)| {
            let ids = |ids: &[ottla_metadata::image::BrokerId]| ids.iter().map(|id| id.0).collect();
            let known = offsets.get(&(topic.name.to_string(), index));
            proto::Partition {
                partition: index,
                leader: partition.leader.map_or(-1, |leader| leader.0),
                leader_epoch: partition.leader_epoch.0,
                replicas: ids(&partition.replicas),
                isr: ids(&partition.isr),
                elr: ids(&partition.eligible_leader_replicas),
                adding_replicas: ids(&partition.adding_replicas),
                removing_replicas: ids(&partition.removing_replicas),
                start_offset: known.map(|known| known.start_offset),
                end_offset: known.map(|known| known.end_offset),
                tier: known.and_then(|known| known.tier),
                high_watermark: known.map(|known| known.high_watermark),
                size_bytes: known.map(|known| known.size_bytes),
            }
        })
        .collect();
    proto::Topic {
        name: topic.name.to_string(),
        id: topic.id.to_string(),
        internal: is_internal(&topic.name),
        partitions,
        configs: configs.into_iter().collect(),
    }
}
