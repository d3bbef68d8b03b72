//! TxnOffsetCommit 0-6: stores offsets that count when the transaction commits (KIP-98, KIP-447). From version 5 on, this request
//! also adds the group's partition to the transaction; before, the client had to send AddOffsetsToTxn first (KIP-890). From
//! version 6 on, requests contain topic ids instead of names (KIP-1319).

use std::sync::Arc;

use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::{OffsetCommit, TopicPartition};
use ottla_coordinator::transaction::verification::error_for_txn_offset_commit;
use ottla_coordinator_runtime::caller::Caller;
use ottla_coordinator_runtime::transactions::verification::Question;
use ottla_metadata::internal_topics::CONSUMER_OFFSETS;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::txn_offset_commit_response::{Partition, Topic};
use ottla_wire::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use uuid::Uuid;

use super::offset_commit::check_topics;
use super::{Answer, Call};

/// From this version on the group's partition is added here.
const ADDS_FROM: i16 = 5;
/// From this version on topics are named by id.
const BY_ID_FROM: i16 = 6;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: TxnOffsetCommitRequest) -> Answer {
    let context = Arc::clone(context);
    let version = call.version;
    let access = context.access(&call);
    let caller = call.caller.clone();
    call.exclusive(async move { commit(&context, &access, &caller, version, request).await })
}

async fn commit(
    context: &BrokerContext,
    access: &Access,
    caller: &Caller,
    version: i16,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let (transactional_id, group_id) = (request.transactional_id.clone(), request.group_id.clone());
    let (producer_id, producer_epoch) = (request.producer_id, request.producer_epoch);
    let ids: Vec<Uuid> = request.topics.iter().map(|topic| topic.topic_id).collect();
    let mut commit = OffsetCommit::from_transaction_request(request).of_version(version);
    let permitted = access
        .transactional_id(Operation::Write, &transactional_id)
        .and_then(|()| access.group(Operation::Read, &group_id));
    if let Err(code) = permitted {
        return refused(&commit, &ids, code);
    }
    let by_id = (version >= BY_ID_FROM).then_some(&ids[..]);
    check_topics(&context.image.current(), access, by_id, &mut commit);
    let has_known = commit.topics.iter().flat_map(|(_, offsets)| offsets).any(|o| o.error == ErrorCode::None);
    if group_id.is_empty() {
        return refused(&commit, &ids, ErrorCode::InvalidGroupId);
    }
    if has_known {
        let group = context.groups.partition_of(&group_id).and_then(|index| {
            let replica =
                context.replicas.by_name(CONSUMER_OFFSETS, index).filter(|replica| replica.is_leader());
            replica.map(|replica| (index, replica))
        });
        let Some((partition, replica)) = group else {
            return refused(&commit, &ids, ErrorCode::NotCoordinator);
        };
        let question = Question {
            transactional_id,
            producer_id,
            producer_epoch,
            partitions: vec![TopicPartition { topic: CONSUMER_OFFSETS.into(), partition }],
            add: version >= ADDS_FROM,
            producer: caller.clone(),
        };
        if let Err(error) = context.transactions.admit_offsets(&replica, &question).await {
            let error = match error {
                // Of the group's partition: its coordinator is elsewhere by now.
                ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
                error => error_for_txn_offset_commit(error, version),
            };
            return refused(&commit, &ids, error);
        }
    }
    let results = context.groups.submit(caller, commit).await;
    // The results have the order of the request.
    let topics = results
        .into_iter()
        .zip(ids)
        .map(|(result, topic_id)| Topic {
            topic_id,
            name: result.topic,
            partitions: result
                .partitions
                .into_iter()
                .map(|(partition_index, error)| Partition { partition_index, error_code: error.code() })
                .collect(),
        })
        .collect();
    TxnOffsetCommitResponse { topics, ..Default::default() }
}

/// Every partition gets the error, except those that have one.
fn refused(commit: &OffsetCommit, ids: &[Uuid], error: ErrorCode) -> TxnOffsetCommitResponse {
    let topics = commit.topics.iter().zip(ids).map(|((name, offsets), topic_id)| Topic {
        topic_id: *topic_id,
        name: name.clone(),
        partitions: offsets
            .iter()
            .map(|offset| Partition {
                partition_index: offset.partition,
                error_code: if offset.error == ErrorCode::None { error } else { offset.error }.code(),
            })
            .collect(),
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}
