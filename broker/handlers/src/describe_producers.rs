//! DescribeProducers 0: lists the producers that partitions know, with their open transactions (KIP-664).

use std::sync::Arc;

use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_partitions::TopicReplicas;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::describe_producers_response::{ActiveProducer, Partition, Topic};
use ottla_wire::messages::{DescribeProducersRequest, DescribeProducersResponse};
use ottla_wire::text::Text;

use super::lists::partitions_together;
use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: DescribeProducersRequest) -> Answer {
    let access = context.access(&call);
    let asked = request.topics.into_iter().map(|topic| (topic.name, topic.partition_indexes));
    let topics = partitions_together(asked)
        .into_iter()
        .map(|(name, indexes)| {
            let known = find(context, &access, &name);
            let partitions = indexes.into_iter().map(|index| describe(&known, index)).collect();
            Topic { name, partitions }
        })
        .collect();
    call.ready(&DescribeProducersResponse { topics, ..Default::default() })
}

/// A topic: how many partitions it has, and those that are here.
type Known = Result<(usize, Option<Arc<TopicReplicas>>), ErrorCode>;

fn find(context: &BrokerContext, access: &Access, topic: &Text) -> Known {
    access.topic(Operation::Read, topic)?;
    let image = context.image.current();
    let known = image.topic_by_name(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok((known.partitions.len(), context.replicas.topic_by_name(topic)))
}

fn describe(known: &Known, partition_index: i32) -> Partition {
    let producers = match known {
        Err(code) => Err(*code),
        Ok((count, here)) if usize::try_from(partition_index).is_ok_and(|index| index < *count) => {
            let replica = here.as_ref().and_then(|topic| topic.partition(partition_index).ok());
            replica
                .ok_or(ErrorCode::NotLeaderOrFollower)
                .and_then(|replica| replica.transactions().active_producers())
        }
        Ok(_) => Err(ErrorCode::UnknownTopicOrPartition),
    };
    match producers {
        Ok(producers) => Partition {
            partition_index,
            active_producers: producers
                .into_iter()
                .map(|producer| ActiveProducer {
                    producer_id: producer.producer_id,
                    producer_epoch: producer.producer_epoch.into(),
                    last_sequence: producer.last_sequence,
                    last_timestamp: producer.last_timestamp_ms,
                    coordinator_epoch: producer.coordinator_epoch,
                    current_txn_start_offset: producer.transaction_start_offset.0,
                })
                .collect(),
            ..Default::default()
        },
        Err(error) => Partition { partition_index, error_code: error.code(), ..Default::default() },
    }
}
