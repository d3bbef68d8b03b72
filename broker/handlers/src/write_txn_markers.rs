//! WriteTxnMarkers 1-2: writes markers to the partitions that this broker leads, for a coordinator or for an administrator who
//! aborts a hanging transaction.
//!
//! A tagged field that only Ottla knows tells the coordinator how many of the partitions had no records of the transaction.

use std::sync::Arc;
use std::time::Duration;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::TopicPartition;
use ottla_coordinator::transaction::TransactionVersion;
use ottla_coordinator_runtime::transactions::markers::WrittenMarkers;
use ottla_link::control_runtime::aside_if_many;
use ottla_partitions::EndMarker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::write_txn_markers_response::{Marker, Partition, Topic};
use ottla_wire::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::lists::{looked_at, partitions_together};
use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: WriteTxnMarkersRequest) -> Answer {
    let context = Arc::clone(context);
    let timeout = Duration::from_millis(context.options.transactions.commit_timeout_ms);
    let access = context.access(&call);
    if !access.has_cluster(Operation::Alter)
        && let Err(code) = access.cluster(Operation::ClusterAction)
    {
        return call.ready(&refused(&request, code));
    }
    let topics = request.markers.iter().flat_map(|asked| &asked.topics);
    let count = topics.map(|topic| topic.partition_indexes.len()).sum();
    let each = request.markers.into_iter().map(|asked| {
        let marker = EndMarker {
            producer_id: asked.producer_id,
            producer_epoch: asked.producer_epoch,
            commit: asked.transaction_result,
            coordinator_epoch: asked.coordinator_epoch,
            raises_epoch: TransactionVersion(asked.transaction_version.into()).supports_epoch_bump(),
            decided_ms: asked.decided_ms,
        };
        let topics = asked.topics.into_iter().map(|topic| (topic.name, topic.partition_indexes));
        let partitions: Vec<TopicPartition> = partitions_together(topics)
            .into_iter()
            .flat_map(|(topic, partitions)| {
                let count = looked_at(&topic, partitions.len());
                let of_topic = move |partition| TopicPartition { topic: topic.clone(), partition };
                partitions.into_iter().take(count).map(of_topic)
            })
            .collect();
        (asked.producer_id, WrittenMarkers::begin(&context.replicas, &context.groups, marker, &partitions))
    });
    let begun: Vec<(i64, WrittenMarkers)> = aside_if_many(count, || each.collect());
    call.waiting(async move {
        let groups = &context.groups;
        let each = begun.into_iter().map(|(producer_id, begun)| async move {
            let without_records = i32::try_from(begun.without_records()).unwrap_or(i32::MAX);
            let written = begun.finish(groups, timeout).await;
            Marker { producer_id, topics: by_topic(written), without_records }
        });
        let markers = futures_util::future::join_all(each).await;
        WriteTxnMarkersResponse { markers }
    })
}

fn refused(request: &WriteTxnMarkersRequest, code: ErrorCode) -> WriteTxnMarkersResponse {
    let markers = request.markers.iter().map(|asked| {
        let each = asked.topics.iter().flat_map(|topic| {
            topic
                .partition_indexes
                .iter()
                .map(|partition| (TopicPartition { topic: topic.name.clone(), partition: *partition }, code))
        });
        Marker { producer_id: asked.producer_id, topics: by_topic(each.collect()), without_records: 0 }
    });
    WriteTxnMarkersResponse { markers: markers.collect() }
}

fn by_topic(written: Vec<(TopicPartition, ErrorCode)>) -> Vec<Topic> {
    let mut topics: Vec<Topic> = Vec::new();
    for (partition, error) in written {
        let answer = Partition { partition_index: partition.partition, error_code: error.code() };
        match topics.last_mut() {
            Some(topic) if topic.name == partition.topic => topic.partitions.push(answer),
            _ => topics.push(Topic { name: partition.topic, partitions: vec![answer] }),
        }
    }
    topics
}
