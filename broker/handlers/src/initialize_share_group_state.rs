//! InitializeShareGroupState 0: starts to store the state of share-partitions for a group (KIP-932). Only brokers send it. Each
//! share-partition gets its own result.

use std::sync::Arc;

use ottla_api::context::BrokerContext;
use ottla_coordinator::share_state::Command;
use ottla_wire::messages::initialize_share_group_state_response::{Partition, Result as Topic};
use ottla_wire::messages::{InitializeShareGroupStateRequest, InitializeShareGroupStateResponse};

use super::share_state_requests::{StateRequest, told};
use super::{Answer, Call};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: InitializeShareGroupStateRequest,
) -> Answer {
    let state = StateRequest::new(context, &call, request.group_id).with_owner(request.owner.as_ref());
    call.waiting(async move {
        let mut results = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for asked in topic.partitions {
                let command =
                    Command::Initialize { state_epoch: asked.state_epoch, start_offset: asked.start_offset };
                let outcome = state.decide(topic.topic_id, asked.partition, &command).await;
                let (error_code, error_message) = told(outcome);
                partitions.push(Partition { partition: asked.partition, error_code, error_message });
            }
            results.push(Topic { topic_id: topic.topic_id, partitions });
        }
        InitializeShareGroupStateResponse { results }
    })
}
