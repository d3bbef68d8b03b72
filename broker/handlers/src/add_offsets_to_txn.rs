//! AddOffsetsToTxn 0-4: adds the offsets of a group to a transaction. To do that, it adds the partition of the offsets topic that
//! stores the group.

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::TopicPartition;
use ottla_coordinator::partitioner::partition_for;
use ottla_coordinator::transaction::{
    AddPartitions, PRODUCER_FENCED_SINCE_ADD_OFFSETS, TransactionVersion, for_request_version,
};
use ottla_metadata::config::get_i32;
use ottla_metadata::internal_topics::CONSUMER_OFFSETS;
use ottla_wire::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: AddOffsetsToTxnRequest) -> Answer {
    let context = Arc::clone(context);
    let version = call.version;
    let access = context.access(&call);
    let permitted = access
        .transactional_id(Operation::Write, &request.transactional_id)
        .and_then(|()| access.group(Operation::Read, &request.group_id));
    if let Err(code) = permitted {
        return call.ready(&AddOffsetsToTxnResponse { error_code: code.code(), ..Default::default() });
    }
    // The topic may be created only when the group's coordinator is looked for; it has so many partitions then.
    let partition = context.groups.partition_of(&request.group_id).unwrap_or_else(|| {
        let count = get_i32(&context.options.properties, "offsets.topic.num.partitions").max(1);
        partition_for(&request.group_id, count)
    });
    let caller = call.caller.clone();
    call.exclusive(async move {
        let command = AddPartitions {
            transactional_id: request.transactional_id,
            producer_id: request.producer_id,
            producer_epoch: request.producer_epoch,
            client_version: TransactionVersion::V0,
            partitions: vec![TopicPartition { topic: CONSUMER_OFFSETS.into(), partition }],
            wait_ms_max: 0,
        };
        let error = context.transactions.submit(&caller, command).await;
        let error = for_request_version(error, version, PRODUCER_FENCED_SINCE_ADD_OFFSETS);
        AddOffsetsToTxnResponse { error_code: error.code(), ..Default::default() }
    })
}
