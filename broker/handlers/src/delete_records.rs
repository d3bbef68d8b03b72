//! DeleteRecords 0-2: moves the start of logs. We answer when every running replica has moved it too.

use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_ids::Offset;
use ottla_link::control_runtime::aside;
use ottla_metadata::internal_topics::is_internal;
use ottla_partitions::{Partition, Waiter};
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::delete_records_request::Topic as Asked;
use ottla_wire::messages::delete_records_response::{Partition as Outcome, Topic};
use ottla_wire::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use ottla_wire::text::Text;

use super::lists::together;
use super::{Answer, Call};

/// A partition of which not every replica has moved its start.
struct Open {
    topic: usize,
    partition: usize,
    replica: Arc<Partition>,
    target: Offset,
}

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: DeleteRecordsRequest) -> Answer {
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let asked = offsets_once(request.topics);
    let waiter = Waiter::new(asked.values().map(IndexMap::len).sum());
    let context = Arc::clone(context);
    let (access, asker) = (context.access(&call), Asker::from(&call));
    call.exclusive(async move {
        let (mut response, mut open) = (DeleteRecordsResponse::default(), Vec::new());
        for (index, topic) in asked.into_iter().enumerate() {
            response.topics.push(delete((&context, &access, &asker), index, topic, &waiter, &mut open).await);
        }
        if !open.is_empty() {
            waiter.wait_at_most(timeout).await;
        }
        for open in &open {
            let outcome = open.replica.as_leader().deleted_up_to(open.target);
            let answer = response
                .topics
                .get_mut(open.topic)
                .and_then(|topic| topic.partitions.get_mut(open.partition));
            if let Some(answer) = answer {
                answer.low_watermark = outcome.unwrap_or(Offset::UNKNOWN).0;
                answer.error_code = outcome.err().unwrap_or(ErrorCode::None).code();
            }
        }
        response
    })
}

/// Offsets by topic and partition. If a request names a partition again, the last offset counts, as in Kafka.
fn offsets_once(topics: Vec<Asked>) -> IndexMap<Text, IndexMap<i32, i64>> {
    let offsets = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| (asked.partition_index, asked.offset));
        (topic.name, partitions.collect())
    });
    together(offsets, IndexMap::extend)
}

async fn delete(
    (context, access, asker): (&BrokerContext, &Access, &Asker),
    topic_index: usize,
    (name, offsets): (Text, IndexMap<i32, i64>),
    waiter: &Arc<Waiter>,
    open: &mut Vec<Open>,
) -> Topic {
    let known = access
        .topic(Operation::Delete, &name)
        .and_then(|()| context.replicas.topic_by_name(&name).ok_or(ErrorCode::UnknownTopicOrPartition))
        // What coordinators keep in topics is theirs to remove.
        .and_then(|topic| if is_internal(&name) { Err(ErrorCode::InvalidTopicException) } else { Ok(topic) });
    let mut partitions = Vec::with_capacity(offsets.len());
    for (partition_index, offset) in offsets {
        let replica = known.as_ref().map_err(|code| *code).and_then(|topic| topic.partition(partition_index));
        let deleted = match replica {
            Ok(replica) => {
                // To move the start of a log replaces a file, and a request can name thousands of logs.
                let _turn = context.small_batches.take(asker).await;
                aside(|| replica.as_leader().delete_records(Offset(offset), waiter))
                    .map(|offsets| (replica, offsets))
            }
            Err(code) => Err(code),
        };
        let (low_watermark, error) = match deleted {
            Ok((replica, (low_watermark, target))) => {
                if low_watermark < target {
                    open.push(Open { topic: topic_index, partition: partitions.len(), replica, target });
                } else {
                    waiter.complete_one();
                }
                (low_watermark, ErrorCode::None)
            }
            Err(error) => {
                waiter.complete_one();
                (Offset::UNKNOWN, error)
            }
        };
        partitions.push(Outcome {
            partition_index,
            low_watermark: low_watermark.0,
            error_code: error.code(),
        });
    }
    Topic { name, partitions }
}

#[cfg(test)]
mod tests {
    use ottla_wire::messages::delete_records_request::Partition as AskedPartition;

    use super::*;

    #[test]
    fn a_request_moves_the_start_of_a_log_once() {
        let topic = |offsets: std::ops::Range<i64>| Asked {
            name: Text::from("t"),
            partitions: offsets.map(|offset| AskedPartition { partition_index: 3, offset }).collect(),
        };
        let asked = offsets_once(vec![topic(0..500), topic(500..1_000)]);
        assert_eq!(asked.into_values().flatten().collect::<Vec<_>>(), [(3, 999)]);
    }
}
