//! EndTxn 0-5: commits or aborts a transaction. We answer when the decision is in the coordinator's log; the markers follow
//! later. From version 5 on, the answer contains the producer's next epoch (KIP-890).

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::transaction::{
    EndTxn, PRODUCER_FENCED_SINCE_END_TXN, TransactionVersion, for_request_version,
};
use ottla_wire::messages::{EndTxnRequest, EndTxnResponse};

use super::{Answer, Call};

/// From this version on each end raises the epoch.
const VERSION_2_FROM: i16 = 5;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: EndTxnRequest) -> Answer {
    let context = Arc::clone(context);
    let version = call.version;
    if let Err(code) = context.access(&call).transactional_id(Operation::Write, &request.transactional_id) {
        return call.ready(&EndTxnResponse { error_code: code.code(), ..Default::default() });
    }
    let caller = call.caller.clone();
    call.exclusive(async move {
        let command = EndTxn {
            transactional_id: request.transactional_id,
            producer_id: request.producer_id,
            producer_epoch: request.producer_epoch,
            commit: request.committed,
            client_version: if version >= VERSION_2_FROM {
                TransactionVersion::V2
            } else {
                TransactionVersion::V0
            },
            fresh_producer_id: None,
        };
        let reply = context.transactions.submit(&caller, command).await;
        let error = for_request_version(reply.error, version, PRODUCER_FENCED_SINCE_END_TXN);
        let mut response = EndTxnResponse { error_code: error.code(), ..Default::default() };
        if version >= VERSION_2_FROM {
            response.producer_id = reply.producer_id;
            response.producer_epoch = reply.producer_epoch;
        }
        response
    })
}
