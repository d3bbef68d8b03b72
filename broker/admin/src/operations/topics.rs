//! Lists, describes, creates, extends and deletes topics. The offsets come from the leaders of the partitions.

use std::collections::{BTreeMap, HashMap, HashSet};

use ottla_api::authorization::{Access, Operation};
use ottla_api::operations::controller::code_of;
use ottla_api::operations::permissions;
use ottla_metadata::config::get_bool;
use ottla_metadata::image::TopicImage;
use ottla_metadata::internal_topics::is_internal;
use ottla_proto::admin as proto;
use ottla_proto::controller;
use ottla_proto::metadata::ResourceType;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::id::ShownId;

use super::cluster::ask_brokers;
use super::{AdminError, Kind, Node, Requester, permit};

type Offsets = HashMap<(String, i32), proto::Replica>;

/// The topics that the caller may see, in order.
pub async fn list(
    node: &Node,
    by: &Requester,
    include_internal: bool,
) -> Result<Vec<proto::TopicSummary>, AdminError> {
    node.ready().await?;
    let access = node.rights.access(by)?;
    let image = node.image.current();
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
    Ok(topics)
}

/// No names: all that the caller may see. The settings are left out where the caller may not see them.
pub async fn describe(
    node: &Node,
    by: &Requester,
    mut names: Vec<String>,
) -> Result<Vec<proto::Topic>, AdminError> {
    node.ready().await?;
    let access = node.rights.access(by)?;
    if names.is_empty() && access.is_bound() {
        names = visible_names(node, &access);
        if names.is_empty() {
            return Ok(Vec::new());
        }
    }
    permit(names.iter().try_for_each(|name| access.topic(Operation::Describe, name)))?;
    let image = node.image.current();
    // What is named twice is told once.
    let mut seen = HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    if names.is_empty() {
        names = image.topics().map(|topic| topic.name.to_string()).collect();
        names.sort();
    }
    if let Some(unknown) = names.iter().find(|name| image.topic_by_name(name).is_none()) {
        return Err(AdminError::new(
            Kind::NotFound,
            ErrorCode::UnknownTopicOrPartition,
            &format!("topic \"{unknown}\" does not exist"),
            "'ottla topic list' shows the existing topics",
        ));
    }
    let offsets = offsets(node, &names).await;
    let topics = names
        .iter()
        .filter_map(|name| image.topic_by_name(name))
        .map(|topic| {
            let configs = image
                .config(ResourceType::Topic, &topic.name)
                .filter(|_| access.sees_topic(Operation::DescribeConfigs, &topic.name));
            described(topic, configs.cloned().unwrap_or_default(), &offsets)
        })
        .collect();
    Ok(topics)
}

/// The names of all topics that somebody may see, in order.
fn visible_names(node: &Node, access: &Access) -> Vec<String> {
    let image = node.image.current();
    let seen = image.topics().filter(|topic| access.sees_topic(Operation::Describe, &topic.name));
    let mut names: Vec<_> = seen.map(|topic| topic.name.to_string()).collect();
    names.sort_unstable();
    names
}

/// What the leaders say of their partitions: every broker is asked for its own.
async fn offsets(node: &Node, names: &[String]) -> Offsets {
    let mut offsets = Offsets::new();
    let mut take = |reply: proto::DescribeReplicasReply| {
        for replica in reply.replicas.into_iter().filter(|replica| replica.is_leader) {
            offsets.insert((replica.topic.clone(), replica.partition), replica);
        }
    };
    for reply in ask_brokers(node, names).await.into_iter().filter_map(|(_, reply)| reply) {
        take(reply);
    }
    offsets
}

/// One result for each topic. For the number of partitions or replicas, 0 means the default.
pub async fn create(
    node: &Node,
    by: &Requester,
    topics: Vec<proto::NewTopic>,
    validate_only: bool,
) -> Result<Vec<proto::TopicResult>, AdminError> {
    let access = node.rights.access(by)?;
    permit(topics.iter().try_for_each(|topic| access.create_topic(&topic.name)))?;
    let default = |count: i32| if count == 0 { -1 } else { count };
    let topics = topics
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
    let command = controller::CreateTopics { validate_only, topics };
    let reply = node.changes.submit(&by.principal, command).await?;
    Ok(reply.topics.into_iter().map(created).collect())
}

/// One result for each topic.
pub async fn delete(
    node: &Node,
    by: &Requester,
    names: Vec<String>,
) -> Result<Vec<proto::TopicResult>, AdminError> {
    let access = node.rights.access(by)?;
    permit(names.iter().try_for_each(|name| access.topic(Operation::Delete, name)))?;
    let is_enabled = get_bool(&node.properties, "delete.topic.enable");
    if let Err((code, message)) = permissions::delete_topics(is_enabled) {
        let refused = |name| result(name, &[], code.code().into(), message.to_owned());
        return Ok(names.into_iter().map(refused).collect());
    }
    let topics =
        names.into_iter().map(|name| controller::TopicName { name, topic_id: bytes::Bytes::new() }).collect();
    let command = controller::DeleteTopics { topics };
    let reply = node.changes.submit(&by.principal, command).await?;
    let deleted = reply.topics.into_iter();
    Ok(deleted.map(|topic| result(topic.name, &topic.topic_id, topic.error_code, topic.message)).collect())
}

/// Gives a topic more partitions.
pub async fn add_partitions(
    node: &Node,
    by: &Requester,
    request: proto::CreatePartitionsRequest,
) -> Result<Option<proto::TopicResult>, AdminError> {
    permit(node.rights.access(by)?.topic(Operation::Alter, &request.name))?;
    let topic = controller::NewPartitions {
        name: request.name,
        count: request.count,
        assignments: assignments(request.assignments),
        assignments_given: false,
    };
    let command = controller::CreatePartitions { validate_only: request.validate_only, topics: vec![topic] };
    let reply = node.changes.submit(&by.principal, command).await?;
    Ok(reply.topics.into_iter().next().map(created))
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
    proto::TopicResult {
        name,
        id: uuid::Uuid::from_slice(topic_id).map(|id| ShownId(id).to_string()).unwrap_or_default(),
        error_code,
        error: if error_code == 0 { String::new() } else { code_of(error_code).name().to_owned() },
        message,
        ..Default::default()
    }
}

fn described(topic: &TopicImage, configs: BTreeMap<String, String>, offsets: &Offsets) -> proto::Topic {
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
