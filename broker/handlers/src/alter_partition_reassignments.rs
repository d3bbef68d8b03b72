//! AlterPartitionReassignments 0-1: moves partitions to other brokers, or cancels such a move (KIP-455).

use std::sync::Arc;

use ottla_api::authorization::REFUSED;
use ottla_api::context::BrokerContext;
use ottla_api::operations::permissions;
use ottla_proto::controller as proto;
use ottla_security::Principal;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::alter_partition_reassignments_response::{Partition, Response};
use ottla_wire::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
use ottla_wire::text::Text;

use super::forward::{check_flat, message_of, number_of, patience, submit};
use super::{Answer, Call};

/// From this version on a request may hold the number of replicas fixed (KIP-860).
const FACTOR_FROM: i16 = 1;

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: AlterPartitionReassignmentsRequest,
) -> Answer {
    let context = Arc::clone(context);
    let version = call.version;
    if let Err(code) = context.access(&call).cluster(permissions::ALTER_REASSIGNMENTS) {
        let mut response = AlterPartitionReassignmentsResponse::default();
        refuse(&mut response, code, REFUSED);
        return call.ready(&response);
    }
    let by = Arc::clone(&call.principal);
    call.exclusive(async move { alter(&context, &by, version, request).await })
}

async fn alter(
    context: &BrokerContext,
    by: &Principal,
    version: i16,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let may_change_factor = version < FACTOR_FROM || request.allow_replication_factor_change;
    let mut response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_change_factor,
        ..Default::default()
    };
    if let Err((code, message)) =
        check_flat(request.topics.iter().map(|topic| (&topic.name, topic.partitions.len())))
    {
        refuse(&mut response, code, &message);
        return response;
    }
    let command = proto::AlterReassignments {
        allow_replication_factor_change: may_change_factor,
        partitions: request
            .topics
            .iter()
            .flat_map(|topic| {
                topic.partitions.iter().map(|partition| proto::Reassignment {
                    topic: topic.name.to_string(),
                    partition: partition.partition_index,
                    cancel: partition.replicas.is_none(),
                    replicas: partition.replicas.clone().unwrap_or_default(),
                })
            })
            .collect(),
    };
    let outcome =
        submit(context, by, command, patience(request.timeout_ms)).await.map(|reply| reply.partitions);
    match outcome {
        Ok(outcomes) => response.responses = answers(outcomes),
        Err((code, message)) => refuse(&mut response, code, &message),
    }
    response
}

fn refuse(response: &mut AlterPartitionReassignmentsResponse, code: ErrorCode, message: &str) {
    response.error_code = code.code();
    response.error_message = Some(Text::from(message));
}

/// The outcomes come in the order asked: those of one topic stand together.
fn answers(outcomes: Vec<proto::ElectedLeader>) -> Vec<Response> {
    let mut topics: Vec<Response> = Vec::new();
    for outcome in outcomes {
        let partition = Partition {
            partition_index: outcome.partition,
            error_code: number_of(outcome.error_code),
            error_message: message_of(outcome.error_code, outcome.message),
        };
        match topics.last_mut() {
            Some(topic) if *topic.name == *outcome.topic => topic.partitions.push(partition),
            _ => topics.push(Response { name: Text::from(outcome.topic), partitions: vec![partition] }),
        }
    }
    topics
}
