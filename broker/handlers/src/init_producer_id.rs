//! InitProducerId 0-5: gives an idempotent producer a new producer id with epoch 0. With a transactional id, the coordinator
//! chooses the producer id and epoch, and fences the earlier producer (KIP-98, KIP-360).

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::transaction::{
    InitProducerId, PRODUCER_FENCED_SINCE_INIT_PRODUCER_ID, for_request_version,
};
use ottla_link::SubmitError;
use ottla_link::log_limit::LogLimit;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_wire::text::Text;

use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, mut request: InitProducerIdRequest) -> Answer {
    let context = Arc::clone(context);
    let access = context.access(&call);
    let permitted = match &request.transactional_id {
        Some(id) => access.transactional_id(Operation::Write, id),
        None => access.idempotent_write(),
    };
    if let Err(code) = permitted {
        return call.ready(&refused(code));
    }
    if let Some(transactional_id) = request.transactional_id.take() {
        let at = call.clone();
        return call
            .exclusive(async move { of_transactional_id(&context, &at, transactional_id, &request).await });
    }
    if (request.producer_id < 0) != (request.producer_epoch < 0) {
        return call.ready(&refused(ErrorCode::InvalidRequest));
    }
    // KIP-360: an idempotent producer that bumps its epoch keeps its id as long as the epoch has room.
    if request.producer_id >= 0 && request.producer_epoch < i16::MAX - 1 {
        return call.ready(&InitProducerIdResponse {
            producer_id: request.producer_id,
            producer_epoch: request.producer_epoch + 1,
            ..Default::default()
        });
    }
    call.exclusive(async move {
        match context.producer_ids.next(context.broker_epoch()).await {
            Ok(producer_id) => {
                InitProducerIdResponse { producer_id, producer_epoch: 0, ..Default::default() }
            }
            Err(error) => {
                static FAILED: LogLimit = LogLimit::of_events();
                if let Some(left_out) = FAILED.line(&()) {
                    tracing::warn!(%error, left_out, "cannot assign a producer id");
                }
                refused(match error {
                    SubmitError::Link(_) => ErrorCode::CoordinatorNotAvailable,
                    SubmitError::Refused(code, _) => code,
                })
            }
        }
    })
}

fn refused(error: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse {
        error_code: error.code(),
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    }
}

async fn of_transactional_id(
    context: &BrokerContext,
    call: &Call,
    transactional_id: Text,
    request: &InitProducerIdRequest,
) -> InitProducerIdResponse {
    let command = InitProducerId {
        transactional_id,
        timeout_ms: request.transaction_timeout_ms,
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch,
        enable_two_phase_commit: request.enable2_pc,
        keep_prepared: request.keep_prepared_txn,
        fresh_producer_id: None,
    };
    let reply = context.transactions.submit(&call.caller, command).await;
    let error = for_request_version(reply.error, call.version, PRODUCER_FENCED_SINCE_INIT_PRODUCER_ID);
    InitProducerIdResponse {
        error_code: error.code(),
        producer_id: reply.producer_id,
        producer_epoch: reply.producer_epoch,
        ..Default::default()
    }
}
