//! FindCoordinator 0-6: returns the broker that coordinates a group, a transactional id or a share-partition
//! (`group:topicId:partition`). The first request creates the coordinators' topic.

use std::sync::Arc;
use std::time::Duration;

use ottla_api::authorization::{Access, Operation, REFUSED, Resource};
use ottla_api::context::BrokerContext;
use ottla_coordinator::share_state::ShareKey;
use ottla_link::log_limit::LogLimit;
use ottla_metadata::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE, new_topic};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::find_coordinator_response::Coordinator;
use ottla_wire::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_wire::text::Text;

use super::lists::each_once;
use super::topic_creation::TopicCreation;
use super::{Answer, Call};

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;
/// From this version on several keys are asked for at once.
const MANY_FROM: i16 = 4;
const CREATION_PATIENCE: Duration = Duration::from_secs(5);

/// The topic whose partitions' leaders coordinate what is asked for.
fn topic_of(key_type: i8) -> Option<&'static str> {
    match key_type {
        GROUP => Some(CONSUMER_OFFSETS),
        TRANSACTION => Some(TRANSACTION_STATE),
        SHARE => Some(SHARE_GROUP_STATE),
        _ => None,
    }
}

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    mut request: FindCoordinatorRequest,
) -> Answer {
    each_once(&mut request.coordinator_keys, Clone::clone);
    let missing = topic_of(request.key_type)
        .filter(|topic| context.image.current().topic_by_name(topic).is_none())
        .filter(|_| is_for_somebody(&context.access(&call), &request));
    if let Some(topic) = missing {
        let context = Arc::clone(context);
        let at = call.clone();
        return call.exclusive(async move {
            let creation = TopicCreation::of_cluster(vec![new_topic(&context.options.properties, topic)]);
            let refusal = match creation.submit(&context, CREATION_PATIENCE).await {
                Ok(created) => {
                    created.into_iter().find(|topic| topic.error_code != 0).map(|topic| topic.message)
                }
                Err((_, message)) => Some(message),
            };
            static NOT_CREATED: LogLimit = LogLimit::of_events();
            if let Some(reason) = refusal
                && let Some(left_out) = NOT_CREATED.line(&topic)
            {
                tracing::info!(topic, reason, left_out, "cannot create the coordinators' internal topic");
            }
            answer(&context, &at, &request)
        });
    }
    call.ready(&answer(context, &call, &request))
}

/// Whether the client may learn about any of the requested coordinators. If not, we do not create the topic.
fn is_for_somebody(access: &Access, request: &FindCoordinatorRequest) -> bool {
    let mut keys = std::iter::once(&request.key).chain(&request.coordinator_keys);
    match request.key_type {
        GROUP => keys.any(|key| access.sees(Operation::Describe, Resource::Group, key)),
        TRANSACTION => keys.any(|key| access.sees(Operation::Describe, Resource::TransactionalId, key)),
        _ => access.has_cluster(Operation::ClusterAction),
    }
}

fn answer(context: &BrokerContext, call: &Call, request: &FindCoordinatorRequest) -> FindCoordinatorResponse {
    let access = context.access(call);
    let find = |key: &Text| find(context, (call, &access), request.key_type, key);
    if call.version >= MANY_FROM {
        let coordinators = request.coordinator_keys.iter().map(find).collect();
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let found = find(&request.key);
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..Default::default()
    }
}

fn find(context: &BrokerContext, (call, access): (&Call, &Access), key_type: i8, key: &Text) -> Coordinator {
    let refused = |error: ErrorCode, why: &str| Coordinator {
        key: key.clone(),
        node_id: -1,
        port: -1,
        error_code: error.code(),
        error_message: Some(why.into()),
        ..Default::default()
    };
    let permitted = match key_type {
        GROUP => access.group(Operation::Describe, key),
        TRANSACTION => access.transactional_id(Operation::Describe, key),
        SHARE => access.cluster(Operation::ClusterAction),
        _ => Ok(()),
    };
    if let Err(code) = permitted {
        return refused(code, REFUSED);
    }
    let Some(topic) = topic_of(key_type) else {
        return refused(ErrorCode::InvalidRequest, "unknown key type");
    };
    if key_type == SHARE && ShareKey::parse(key).is_none() {
        return refused(ErrorCode::InvalidRequest, "the key must have the format group:topicId:partition");
    }
    let image = context.image.current();
    let node = image.topic_by_name(topic).and_then(|topic| {
        let count = i32::try_from(topic.partitions.len()).ok()?;
        let partition = ottla_coordinator::partitioner::partition_for(key, count);
        let leader = topic.partitions.get(usize::try_from(partition).ok()?)?.leader?;
        context.node(leader.0, &call.listener)
    });
    match node {
        Some(node) => Coordinator {
            key: key.clone(),
            node_id: node.id,
            host: node.host,
            port: node.port,
            ..Default::default()
        },
        None => refused(
            ErrorCode::CoordinatorNotAvailable,
            "this coordinator's partition currently has no leader",
        ),
    }
}
