//! AlterShareGroupOffsets 0: changes the offsets at which a share group without members continues (KIP-932).

use std::sync::Arc;

use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_coordinator::consumer_group::{Partitions, Refusal};
use ottla_coordinator::share_group::{ShareStateChange, ShareStateCommand};
use ottla_coordinator::share_state::{Command as StateCommand, ShareKey};
use ottla_coordinator_runtime::caller::Caller;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::alter_share_group_offsets_request::Topic as Asked;
use ottla_wire::messages::alter_share_group_offsets_response::{Partition, Response as Topic};
use ottla_wire::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use ottla_wire::text::Text;
use uuid::Uuid;

use super::lists::{each_once, together};
use super::{Answer, Call};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: AlterShareGroupOffsetsRequest,
) -> Answer {
    let context = Arc::clone(context);
    let (at, topics) = (call.clone(), each_partition_once(request.topics));
    call.exclusive(async move {
        match alter(&context, &at, request.group_id, topics).await {
            Ok(responses) => AlterShareGroupOffsetsResponse { responses, ..Default::default() },
            Err(refusal) => AlterShareGroupOffsetsResponse {
                error_code: refusal.error.code(),
                error_message: Some(Text::from(refusal.message.as_str())),
                ..Default::default()
            },
        }
    })
}

/// Each partition takes a write, and some bytes can name one: it is written once.
fn each_partition_once(topics: Vec<Asked>) -> Vec<Asked> {
    let topics = topics.into_iter().map(|topic| (topic.topic_name.clone(), topic));
    let topics = together(topics, |topic, mut more| topic.partitions.append(&mut more.partitions));
    let mut topics: Vec<Asked> = topics.into_values().collect();
    for topic in &mut topics {
        each_once(&mut topic.partitions, |one| one.partition_index);
    }
    topics
}

async fn alter(
    context: &BrokerContext,
    call: &Call,
    group_id: Text,
    topics: Vec<Asked>,
) -> Result<Vec<Topic>, Refusal> {
    let access = context.access(call);
    access.group(Operation::Read, &group_id).map_err(Refusal::from_code)?;
    let group_id = group_id.detached();
    // The next state epoch outdates what leaders of partitions have read so far. A group that is not there yet is made, unless
    // nothing of it would be set.
    let create = topics.iter().any(|topic| sets_something(context, &access, topic));
    change(context, &call.caller, &group_id, ShareStateChange::NextEpoch { create }).await?;
    let found = context.groups.query(&group_id, |machine| Ok(machine.share_partitions(&group_id)));
    let (_, _, state_epoch) = found.map_err(Refusal::from_code)??;
    let mut responses = Vec::with_capacity(topics.len());
    let mut initialized = Partitions::new();
    for topic in topics {
        let image = context.image.current();
        // The earlier topics may have taken a while, and the ACLs may have changed meanwhile.
        let access = context.access(call);
        let permitted = access
            .group(Operation::Read, &group_id)
            .and_then(|()| access.topic(Operation::Read, &topic.topic_name));
        let known = match (permitted, image.topic_by_name(&topic.topic_name)) {
            (Err(code), _) => Err(code),
            (Ok(()), None) => Err(ErrorCode::UnknownTopicOrPartition),
            (Ok(()), Some(found)) => Ok((Uuid::from(found.id), found.partitions.len())),
        };
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            let number = asked.partition_index;
            let fits = |count: usize| usize::try_from(number).is_ok_and(|index| index < count);
            let outcome = match known {
                Err(code) => Err(code.into()),
                Ok((_, count)) if !fits(count) => Err(ErrorCode::UnknownTopicOrPartition.into()),
                // The share coordinator takes these for a new share-partition.
                Ok(_) if asked.start_offset < 0 => Err(ErrorCode::InvalidRequest.into()),
                Ok((topic_id, _)) => {
                    let key = ShareKey { group_id: group_id.clone(), topic_id, partition: number };
                    let start_offset = asked.start_offset;
                    let command = StateCommand::Initialize { state_epoch, start_offset };
                    let outcome = context.share.persist_for(&call.caller, &key, &command).await;
                    if outcome.is_ok() {
                        initialized.entry(topic_id).or_default().insert(number);
                    }
                    outcome
                }
            };
            partitions.push(match outcome {
                Ok(()) => Partition { partition_index: number, ..Default::default() },
                Err(failed) => Partition {
                    partition_index: number,
                    error_code: failed.error.code(),
                    error_message: Some(failed.message),
                },
            });
        }
        let topic_id = known.map(|(id, _)| id).unwrap_or_default();
        responses.push(Topic { topic_name: topic.topic_name, topic_id, partitions });
    }
    let told = ShareStateChange::Initialized { partitions: initialized, create: false };
    change(context, &call.caller, &group_id, told).await?;
    Ok(responses)
}

/// Whether a partition is there whose offset may be set.
fn sets_something(context: &BrokerContext, access: &Access, asked: &Asked) -> bool {
    let image = context.image.current();
    let count = image.topic_by_name(&asked.topic_name).map_or(0, |topic| topic.partitions.len());
    let is_there = |index: i32| usize::try_from(index).is_ok_and(|index| index < count);
    access.topic(Operation::Read, &asked.topic_name).is_ok()
        && asked.partitions.iter().any(|partition| is_there(partition.partition_index))
}

/// Changes a group that must have no members.
pub(super) async fn change(
    context: &BrokerContext,
    caller: &Caller,
    group_id: &Text,
    change: ShareStateChange,
) -> Result<(), Refusal> {
    let command = ShareStateCommand { group_id: group_id.clone(), must_be_empty: true, change };
    match context.groups.submit(caller, command).await {
        ErrorCode::None => Ok(()),
        code => Err(Refusal::from_code(code)),
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::messages::alter_share_group_offsets_request::Partition as AskedPartition;

    use super::*;

    #[test]
    fn a_partition_that_is_named_twice_is_written_once() {
        let topic = |name, partitions: &[(i32, i64)]| Asked {
            topic_name: Text::from_static(name),
            partitions: partitions
                .iter()
                .map(|&(partition_index, start_offset)| AskedPartition { partition_index, start_offset })
                .collect(),
        };
        let asked = vec![topic("a", &[(0, 5), (0, 6)]), topic("b", &[(0, 7)]), topic("a", &[(1, 8), (0, 9)])];
        assert_eq!(each_partition_once(asked), [topic("a", &[(0, 5), (1, 8)]), topic("b", &[(0, 7)])]);
    }
}
