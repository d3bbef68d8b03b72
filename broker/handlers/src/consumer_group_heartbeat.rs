//! ConsumerGroupHeartbeat 0-1: lets a member join a consumer group, stay in it and leave it, and tells the member what to read
//! (KIP-848).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::consumer_group::{ConsumerHeartbeat, ConsumerHeartbeatReply, PatternMatches};
use ottla_metadata::features::GROUP_VERSION;
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::ConsumerGroupHeartbeatRequest;

use super::groups::client_of;
use super::{Answer, Call};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: ConsumerGroupHeartbeatRequest,
) -> Answer {
    if context.image.current().feature_level(GROUP_VERSION) == 0 {
        return call.ready(&ConsumerHeartbeatReply::failed(ErrorCode::UnsupportedVersion).into_response());
    }
    let access = context.access(&call);
    let mut permitted = access.group(Operation::Read, &request.group_id);
    for topic in request.subscribed_topic_names.iter().flatten() {
        permitted = permitted.and_then(|()| access.topic(Operation::Describe, topic));
    }
    if let Err(code) = permitted {
        return call.ready(&ConsumerHeartbeatReply::failed(code).into_response());
    }
    let uuid = uuid::Uuid::new_v4();
    let heartbeat = ConsumerHeartbeat::from_request(request, call.version, client_of(&call), uuid);
    if context.groups.patterns_to_match(&heartbeat).0.is_empty() {
        let reply = context.groups.submit(&call.caller, heartbeat);
        return call.waiting(async move { reply.await.into_response() });
    }
    let (context, at) = (Arc::clone(context), call.clone());
    call.waiting(async move {
        let matches = match_patterns(&context, &at, &heartbeat).await;
        // The patterns may have waited for their turns, and the ACLs may have changed meanwhile.
        if let Err(code) = context.access(&at).group(Operation::Read, &heartbeat.group_id) {
            return ConsumerHeartbeatReply::failed(code).into_response();
        }
        let command = ConsumerHeartbeat { matches, ..heartbeat };
        context.groups.submit(&at.caller, command).await.into_response()
    })
}

/// Compares patterns with the topics. The client learns only of topics that it may see.
async fn match_patterns(
    context: &Arc<BrokerContext>,
    call: &Call,
    heartbeat: &ConsumerHeartbeat,
) -> PatternMatches {
    let asker = Asker::from(call);
    let (patterns, topics) = context.groups.patterns_to_match(heartbeat);
    let mut matches = BTreeMap::new();
    for pattern in patterns {
        let (all, within, at) = (Arc::clone(&topics), Arc::clone(context), call.clone());
        let names = move || Ok(all.topics().map(|topic| topic.name.clone()).collect::<Vec<_>>());
        // Taken when it is the pattern's turn.
        let access = OnceLock::new();
        let sees = move |topic: &str| {
            access.get_or_init(|| within.access(&at)).sees_topic(Operation::Describe, topic)
        };
        let found = context.expressions.matching(&asker, pattern.clone(), names, sees).await;
        matches.insert(pattern, found.map(BTreeSet::from_iter).map_err(|(_, message)| message));
        // Another member's heartbeat may have brought the rest in the meantime.
        if context.groups.patterns_to_match(heartbeat).0.iter().all(|pattern| matches.contains_key(pattern)) {
            break;
        }
    }
    PatternMatches { version: topics.version(), topics: Arc::new(matches) }
}
