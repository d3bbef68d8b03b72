//! CreatePartitions 0-3: adds partitions to a topic.

use std::sync::Arc;

use ottla_api::authorization::{Operation, REFUSED};
use ottla_api::context::BrokerContext;
use ottla_api::quotas::changes;
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::create_partitions_request::Topic as Asked;
use ottla_wire::messages::create_partitions_response::Result as Outcome;
use ottla_wire::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use ottla_wire::text::Text;

use super::forward::{QUOTA_EXCEEDED, Requester, check_resources, patience, submit_in_turn};
use super::{Answer, Call};

/// From this version on a client knows THROTTLING_QUOTA_EXCEEDED.
const STRICT_QUOTA_FROM: i16 = 3;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: CreatePartitionsRequest) -> Answer {
    let items =
        |topic: &Asked| topic.assignments.iter().flatten().map(|one| 1 + one.broker_ids.len()).sum::<usize>();
    if let Err((code, message)) = check_resources(request.topics.iter().map(items)) {
        let refused = request.topics.into_iter().map(|topic| Outcome {
            name: topic.name,
            error_code: code.code(),
            error_message: Some(message.clone()),
        });
        return call.ready(&CreatePartitionsResponse { results: refused.collect(), ..Default::default() });
    }
    let (context, requester) = (Arc::clone(context), Requester::from(&call));
    let mut request = request;
    let forbidden = context
        .access(&call)
        .take_refused(&mut request.topics, |access, topic| access.topic(Operation::Alter, &topic.name));
    let (mut refused, throttle_time_ms) = hold_to_quota(&context, &call, &mut request);
    refused.extend(forbidden.into_iter().map(|(topic, code)| Outcome {
        name: topic.name,
        error_code: code.code(),
        error_message: Some(REFUSED.into()),
    }));
    call.exclusive(async move {
        let mut response = create(&context, &requester, request).await;
        response.results.extend(refused);
        response.throttle_time_ms = throttle_time_ms;
        response
    })
    .muted(throttle_time_ms)
}

/// Takes the topics out of a request that are too much for its client (KIP-599).
fn hold_to_quota(
    context: &BrokerContext,
    call: &Call,
    request: &mut CreatePartitionsRequest,
) -> (Vec<Outcome>, i32) {
    let mut refused = Vec::new();
    if request.validate_only {
        return (refused, 0);
    }
    let image = context.image.current();
    let strict = call.version >= STRICT_QUOTA_FROM;
    let mut mutations = context.quotas.mutations(&call.principal, call.client_name(), strict);
    request.topics.retain(|topic| {
        let admitted = mutations.try_take(changes::of_new_partitions(&image, &topic.name, topic.count));
        if !admitted {
            refused.push(Outcome {
                name: topic.name.clone(),
                error_code: ErrorCode::ThrottlingQuotaExceeded.code(),
                error_message: Some(QUOTA_EXCEEDED.into()),
            });
        }
        admitted
    });
    (refused, mutations.throttle_time_ms())
}

async fn create(
    context: &BrokerContext,
    requester: &Requester,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let refuse_all = |code: ErrorCode, message: &str| {
        request
            .topics
            .iter()
            .map(|topic| Outcome {
                name: topic.name.clone(),
                error_code: code.code(),
                error_message: Some(message.into()),
            })
            .collect()
    };
    let patience = patience(request.timeout_ms);
    let command = proto::CreatePartitions {
        validate_only: request.validate_only,
        topics: request.topics.iter().map(to_command).collect(),
    };
    let results = match submit_in_turn(context, requester, command, patience).await {
        Ok(reply) => reply.topics.into_iter().map(to_answer).collect(),
        Err((code, message)) => refuse_all(code, &message),
    };
    CreatePartitionsResponse { results, ..Default::default() }
}

fn to_command(topic: &Asked) -> proto::NewPartitions {
    proto::NewPartitions {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: topic
            .assignments
            .iter()
            .flatten()
            .zip(0..)
            .map(|(assignment, partition)| proto::ReplicaAssignment {
                partition,
                replicas: assignment.broker_ids.clone(),
            })
            .collect(),
        assignments_given: topic.assignments.is_some(),
    }
}

fn to_answer(created: proto::CreatedTopic) -> Outcome {
    Outcome {
        name: Text::from(created.name),
        error_code: i16::try_from(created.error_code).unwrap_or(-1),
        error_message: (created.error_code != 0).then(|| Text::from(created.message)),
    }
}
