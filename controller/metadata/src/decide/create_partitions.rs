//! CreatePartitions: adds partitions to a topic. A topic can never have fewer than before.

use ottla_proto::controller as proto;
use ottla_proto::metadata::MetadataRecord;
use ottla_proto::metadata::metadata_record::Record;
use ottla_wire::error_code::ErrorCode;

use super::create_topics::{
    NewReplicas, PARTITIONS_MAX, check_assignments, new_partition, placement_refusal,
};
use super::{Decision, Refusal, Situation, record, repeated};
use crate::image::PartitionImage;
use crate::internal_topics::is_internal;
use crate::placement::place;
use crate::tier::epoch_of_new_partitions;
use crate::topic_name;

pub(super) fn decide(
    situation: Situation<'_>,
    command: &proto::CreatePartitions,
) -> Decision<proto::CreatePartitionsReply> {
    let (mut records, mut left, mut new_replicas) = (Vec::new(), PARTITIONS_MAX, NewReplicas::default());
    let repeated = repeated(command.topics.iter().map(|topic| topic.name.as_str()));
    let mut topics: Vec<_> = command
        .topics
        .iter()
        .map(|topic| {
            let outcome = if repeated.contains(topic.name.as_str()) {
                Err(Refusal::new(
                    ErrorCode::InvalidRequest,
                    "the topic appears in the request more than once",
                ))
            } else {
                grow(situation, topic, left, &mut new_replicas)
            };
            match outcome {
                Ok(new) => {
                    left -= new.len();
                    if !command.validate_only {
                        records.extend(new);
                    }
                    proto::CreatedTopic {
                        name: topic.name.clone(),
                        partitions: topic.count,
                        ..Default::default()
                    }
                }
                Err(refusal) => proto::CreatedTopic {
                    name: topic.name.clone(),
                    error_code: i32::from(refusal.code.code()),
                    message: refusal.message,
                    ..Default::default()
                },
            }
        })
        .collect();
    // As in Kafka: what is too large is so as a whole, not from some topic on.
    let too_many = i32::from(ErrorCode::PolicyViolation.code());
    if let Some(refused) = topics.iter().find(|topic| topic.error_code == too_many) {
        let message = refused.message.clone();
        records.clear();
        for topic in &mut topics {
            (topic.error_code, topic.message, topic.partitions) = (too_many, message.clone(), 0);
        }
    }
    Decision { records, reply: proto::CreatePartitionsReply { topics } }
}

/// `left`: how many partitions the request may still add.
fn grow(
    situation: Situation<'_>,
    asked: &proto::NewPartitions,
    left: usize,
    new_replicas: &mut NewReplicas,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let topic = situation.image.topic_by_name(&asked.name).ok_or_else(|| {
        Refusal::new(ErrorCode::UnknownTopicOrPartition, format!("topic '{}' does not exist", asked.name))
    })?;
    if is_internal(&asked.name) {
        // A group is found by the count of partitions: with another count its offsets are lost.
        let message = format!("the partitions of internal topic '{}' cannot be changed", asked.name);
        return Err(Refusal::new(ErrorCode::InvalidPartitions, message));
    }
    let now = topic.partitions.len();
    let count = usize::try_from(asked.count).unwrap_or(0);
    let refuse = |message: String| Err(Refusal::new(ErrorCode::InvalidPartitions, message));
    if count == now {
        return refuse(format!("Topic already has {now} partition(s)."));
    }
    if count < now {
        return refuse(format!(
            "The topic {} currently has {now} partition(s); {} would not be an increase.",
            asked.name, asked.count
        ));
    }
    // A new topic has too few partitions to reach this limit.
    let count_max = topic_name::partitions_max(&asked.name);
    if count > count_max {
        return refuse(format!(
            "a topic whose name has {} characters can have at most {count_max} partitions, because the names of their directories would be too long",
            asked.name.len()
        ));
    }
    if count - now > left {
        let message = format!("you can add at most {PARTITIONS_MAX} partitions at once");
        return Err(Refusal::new(ErrorCode::PolicyViolation, message));
    }
    let replication_factor = topic.partitions.first().map_or(1, |partition| partition.replicas.len());
    let replicas = if asked.assignments.is_empty() && !asked.assignments_given {
        place(situation.image, situation.seed, now, count - now, replication_factor)
            .map_err(|error| placement_refusal(&error))?
    } else {
        // They come in order; whatever numbers they carry.
        let assignments: Vec<_> = (0..)
            .zip(&asked.assignments)
            .map(|(partition, given)| proto::ReplicaAssignment {
                partition,
                replicas: given.replicas.clone(),
            })
            .collect();
        let replicas = check_assignments(situation.image, &assignments)?;
        if replicas.len() != count - now {
            return Err(Refusal::new(
                ErrorCode::InvalidReplicaAssignment,
                format!(
                    "the request adds {} partitions but assigns brokers to {}",
                    count - now,
                    replicas.len()
                ),
            ));
        }
        if replicas.iter().any(|replicas| replicas.len() != replication_factor) {
            return Err(Refusal::new(
                ErrorCode::InvalidReplicaAssignment,
                format!(
                    "the existing partitions have {replication_factor} replicas; new ones must have the same number"
                ),
            ));
        }
        replicas
    };
    new_replicas.add(situation, &replicas)?;
    let leader_epoch = epoch_of_new_partitions(situation.image, topic);
    Ok((i32::try_from(now).unwrap_or(i32::MAX)..)
        .zip(replicas)
        .map(|(index, replicas)| {
            let partition = PartitionImage { leader_epoch, ..new_partition(situation.image, replicas) };
            record(Record::Partition(partition.to_record(topic.id, index)))
        })
        .collect())
}
