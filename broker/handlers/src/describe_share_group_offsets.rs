//! DescribeShareGroupOffsets 0-1: returns how far share groups have read, and from version 1 on also their lag (KIP-932,
//! KIP-1226).

use std::collections::HashMap;
use std::sync::Arc;

use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_coordinator::consumer_group::Refusal;
use ottla_coordinator::share_state::ShareKey;
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::describe_share_group_offsets_request::Group as Asked;
use ottla_wire::messages::describe_share_group_offsets_response::{Group, Partition, Topic};
use ottla_wire::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
use ottla_wire::text::Text;
use uuid::Uuid;

use super::groups::{PARTITION_BYTES, ResponseBudget};
use super::lists::{partitions_together, together};
use super::{Answer, Call};

/// Share-partitions that are asked for at a time.
const QUESTIONS_AT_ONCE: usize = 32;

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: DescribeShareGroupOffsetsRequest,
) -> Answer {
    let context = Arc::clone(context);
    let at = call.clone();
    let asked = request.groups.into_iter().map(|asked| (asked.group_id.clone(), asked));
    // Who asks for everything of a group in one place asks for everything.
    let asked = together(asked, |asked, more| match (asked.topics.as_mut(), more.topics) {
        (Some(topics), Some(mut more)) => topics.append(&mut more),
        _ => asked.topics = None,
    });
    let asker = Asker::from(&call);
    call.waiting(async move {
        // A few bytes can ask for thousands of partitions, so nothing is copied or asked for before it is the client's turn.
        let _turn = context.share_descriptions.take(&asker).await;
        let mut groups = Vec::with_capacity(asked.len());
        let mut budget = ResponseBudget::default();
        for (group_id, asked) in asked {
            groups.push(match describe(&context, &context.access(&at), asked, &mut budget).await {
                Ok(topics) => Group { group_id, topics, ..Default::default() },
                Err(refusal) => Group {
                    group_id,
                    error_code: refusal.error.code(),
                    error_message: Some(Text::from(refusal.message.as_str())),
                    ..Default::default()
                },
            });
        }
        DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
    })
}

async fn describe(
    context: &BrokerContext,
    access: &Access,
    asked: Asked,
    budget: &mut ResponseBudget,
) -> Result<Vec<Topic>, Refusal> {
    access.group(Operation::Describe, &asked.group_id).map_err(Refusal::from_code)?;
    budget.check().map_err(Refusal::from_code)?;
    let found =
        context.groups.query(&asked.group_id, |machine| Ok(machine.share_partitions(&asked.group_id)));
    let (kept, _, _) = found.map_err(Refusal::from_code)??;
    let image = context.image.current();
    // Those that were not asked for by name are left out where they may not be seen.
    let wanted: Vec<(Text, Vec<i32>)> = match asked.topics {
        Some(topics) => {
            let topics = topics.into_iter().map(|topic| (topic.topic_name, topic.partitions));
            partitions_together(topics).into_iter().collect()
        }
        None => kept
            .initialized
            .iter()
            .filter(|(id, (name, _))| {
                image.topic_by_name(name).is_some_and(|topic| Uuid::from(topic.id) == **id)
                    && access.sees_topic(Operation::Describe, name)
            })
            .map(|(_, (name, numbers))| (name.clone(), numbers.iter().copied().collect()))
            .collect(),
    };
    let mut topics = Vec::with_capacity(wanted.len());
    for (name, numbers) in wanted {
        budget.spend(name.len() + numbers.len() * PARTITION_BYTES);
        let known = match (access.topic(Operation::Describe, &name), image.topic_by_name(&name)) {
            (Err(code), _) => Err(code),
            (Ok(()), None) => Err(ErrorCode::UnknownTopicOrPartition),
            (Ok(()), Some(topic)) => Ok(topic),
        };
        topics.push(match known {
            Ok(topic) => {
                let id = Uuid::from(topic.id);
                let (there, unknown) = those_there(numbers, topic.partitions.len());
                let mut partitions = offsets(context, &asked.group_id, (id, &name), there).await;
                partitions.extend(unknown);
                Topic { topic_name: name, topic_id: id, partitions }
            }
            Err(code) => Topic {
                topic_name: name,
                partitions: numbers.into_iter().map(|number| refused(number, code, code.message())).collect(),
                ..Default::default()
            },
        });
    }
    Ok(topics)
}

/// The partitions that a topic with so many has, and the refusals of the others. The share coordinator may be another broker, and a number
/// of four bytes must not cost a question to it for nothing.
fn those_there(numbers: Vec<i32>, count: usize) -> (Vec<i32>, Vec<Partition>) {
    let is_there = |number: &i32| usize::try_from(*number).is_ok_and(|index| index < count);
    let (there, unknown): (Vec<i32>, Vec<i32>) = numbers.into_iter().partition(is_there);
    let code = ErrorCode::UnknownTopicOrPartition;
    (there, unknown.into_iter().map(|number| refused(number, code, code.message())).collect())
}

async fn offsets(
    context: &BrokerContext,
    group_id: &Text,
    (topic_id, name): (Uuid, &Text),
    numbers: Vec<i32>,
) -> Vec<Partition> {
    use futures_util::stream::StreamExt;
    let positions: Vec<_> =
        numbers.iter().map(|number| (group_id.clone(), name.clone(), *number, 0)).collect();
    let ends = context.groups.partition_ends(&positions).await;
    let questions = numbers.into_iter().map(|number| {
        let key = ShareKey { group_id: group_id.clone(), topic_id, partition: number };
        let ends: &HashMap<(Text, i32), i64> = &ends;
        async move {
            match context.share.summary(&key).await {
                Ok(summary) => {
                    let end = ends.get(&(name.clone(), number)).copied();
                    let is_known = summary.start_offset >= 0 && summary.delivery_complete_count >= 0;
                    let left = end
                        .filter(|_| is_known)
                        .map(|end| end - summary.start_offset - i64::from(summary.delivery_complete_count));
                    Partition {
                        partition_index: number,
                        start_offset: summary.start_offset,
                        leader_epoch: summary.leader_epoch,
                        lag: left.map_or(-1, |left| left.max(0)),
                        ..Default::default()
                    }
                }
                Err(failed) => refused(number, failed.error, &failed.message),
            }
        }
    });
    futures_util::stream::iter(questions).buffered(QUESTIONS_AT_ONCE).collect().await
}

fn refused(partition_index: i32, code: ErrorCode, message: &str) -> Partition {
    Partition {
        partition_index,
        start_offset: -1,
        lag: -1,
        error_code: code.code(),
        error_message: Some(Text::from(message)),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_asked_about_partitions_that_a_topic_does_not_have() {
        let (there, unknown) = those_there(vec![2, 0, -1, 3, i32::MAX], 3);
        let unknown: Vec<_> = unknown.iter().map(|one| (one.partition_index, one.error_code)).collect();
        let code = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!((there, unknown), (vec![2, 0], vec![(-1, code), (3, code), (i32::MAX, code)]));
    }
}
