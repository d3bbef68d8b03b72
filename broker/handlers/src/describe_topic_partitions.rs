//! DescribeTopicPartitions 0: lists topics by name and their partitions, one page at a time, with the eligible leader replicas
//! (KIP-966).

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_api::context::node_in;
use ottla_metadata::image::{BrokerId, MetadataImage, PartitionImage, TopicImage};
use ottla_metadata::internal_topics;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::describe_topic_partitions_response::{NextCursor, Partition, Topic};
use ottla_wire::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use ottla_wire::text::Text;
use uuid::Uuid;

use super::{Answer, Call};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: DescribeTopicPartitionsRequest,
) -> Answer {
    let image = context.image.current();
    let limit = usize::try_from(request.response_partition_limit)
        .unwrap_or(0)
        .clamp(1, context.options.describe_partitions_max.max(1));
    let access = context.access(&call);
    let mut names: Vec<Text> = if request.topics.is_empty() {
        image
            .topics()
            .filter(|topic| access.sees_topic(Operation::Describe, &topic.name))
            .map(|topic| Text::from(&*topic.name))
            .collect()
    } else {
        request.topics.iter().map(|topic| topic.name.clone()).collect()
    };
    names.sort_unstable();
    names.dedup();
    let (first_name, first_partition) = match &request.cursor {
        Some(cursor) if cursor.partition_index < 0 => return call.ready(&invalid_cursor(&names)),
        Some(cursor) => (cursor.topic_name.clone(), usize::try_from(cursor.partition_index).unwrap_or(0)),
        None => (Text::default(), 0),
    };
    let mut response = DescribeTopicPartitionsResponse::default();
    let mut room = limit;
    for name in names.iter().filter(|name| **name >= first_name) {
        let from = if *name == first_name { first_partition } else { 0 };
        if room == 0 {
            response.next_cursor = Some(cursor(name, from));
            break;
        }
        if let Err(code) = access.topic(Operation::Describe, name) {
            response.topics.push(refused(name, code));
            continue;
        }
        let Some(topic) = image.topic_by_name(name) else {
            response.topics.push(unknown(name));
            continue;
        };
        let end = topic.partitions.len().min(from.saturating_add(room));
        let topic_authorized_operations = access.topic_operations(name);
        response.topics.push(Topic {
            topic_authorized_operations,
            ..describe(&image, &call.listener, topic, from, end)
        });
        room -= end.saturating_sub(from);
        if end < topic.partitions.len() {
            response.next_cursor = Some(cursor(name, end));
            break;
        }
    }
    call.ready(&response)
}

/// The answer to a cursor below partition 0.
fn invalid_cursor(names: &[Text]) -> DescribeTopicPartitionsResponse {
    let topics = names.iter().map(|name| refused(name, ErrorCode::InvalidRequest));
    DescribeTopicPartitionsResponse { topics: topics.collect(), ..Default::default() }
}

fn cursor(name: &Text, partition: usize) -> NextCursor {
    NextCursor { topic_name: name.clone(), partition_index: i32::try_from(partition).unwrap_or(i32::MAX) }
}

fn unknown(name: &Text) -> Topic {
    let code = if ottla_metadata::topic_name::validate(name).is_ok() {
        ErrorCode::UnknownTopicOrPartition
    } else {
        ErrorCode::InvalidTopicException
    };
    refused(name, code)
}

fn refused(name: &Text, code: ErrorCode) -> Topic {
    Topic { error_code: code.code(), name: Some(name.clone()), ..Default::default() }
}

pub(super) fn describe(
    image: &MetadataImage,
    listener: &str,
    topic: &TopicImage,
    from: usize,
    end: usize,
) -> Topic {
    let partitions = (0..).zip(topic.partitions.iter()).take(end).skip(from);
    Topic {
        name: Some(Text::from(&*topic.name)),
        topic_id: Uuid::from(topic.id),
        is_internal: internal_topics::is_internal(&topic.name),
        partitions: partitions
            .map(|(index, partition)| describe_partition(image, listener, index, partition))
            .collect(),
        ..Default::default()
    }
}

/// As Kafka's, without an error of its own: a leader that is not there, or not on this listener, is -1.
fn describe_partition(
    image: &MetadataImage,
    listener: &str,
    partition_index: i32,
    partition: &PartitionImage,
) -> Partition {
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
    let leader = partition.leader.map(|leader| leader.0);
    Partition {
        partition_index,
        leader_id: leader.filter(|id| node_in(image, *id, listener).is_some()).unwrap_or(-1),
        leader_epoch: partition.leader_epoch.0,
        replica_nodes: ids(&partition.replicas),
        isr_nodes: ids(&partition.isr),
        eligible_leader_replicas: Some(ids(&partition.eligible_leader_replicas)),
        last_known_elr: Some(ids(&partition.last_known_leader)),
        offline_replicas: image.offline_replicas(partition, listener),
        ..Default::default()
    }
}
