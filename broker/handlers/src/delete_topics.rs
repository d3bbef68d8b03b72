//! DeleteTopics 1-6: deletes topics by name or, from version 6 on, by id.

use std::sync::Arc;

use bytes::Bytes;
use ottla_api::authorization::{Operation, REFUSED};
use ottla_api::context::BrokerContext;
use ottla_api::operations::permissions;
use ottla_api::quotas::changes;
use ottla_metadata::image::TopicId;
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::delete_topics_response::Response as Deleted;
use ottla_wire::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_wire::text::Text;
use uuid::Uuid;

use super::forward::{QUOTA_EXCEEDED, Requester, check_resources, patience, submit_in_turn};
use super::{Answer, Call};

/// From this version on a client knows THROTTLING_QUOTA_EXCEEDED.
const STRICT_QUOTA_FROM: i16 = 5;
/// From this version on a topic may be named by its id.
const BY_ID_FROM: i16 = 6;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: DeleteTopicsRequest) -> Answer {
    let (context, requester) = (Arc::clone(context), Requester::from(&call));
    let mut asked: Vec<_> = if call.version >= BY_ID_FROM {
        request.topics.iter().map(|topic| named(topic.name.as_ref(), topic.topic_id)).collect()
    } else {
        request.topic_names.iter().map(|name| (Some(name.clone()), Uuid::nil())).collect()
    };
    if let Err((code, message)) = check_resources(asked.iter().map(|_| 0)) {
        let refused = asked.into_iter().map(|(name, topic_id)| Deleted {
            name,
            topic_id,
            error_code: code.code(),
            error_message: Some(message.clone()),
        });
        return call.ready(&DeleteTopicsResponse { responses: refused.collect(), ..Default::default() });
    }
    let ambiguous = take_ambiguous(&mut asked);
    let forbidden = hold_to_rights(&context, &call, &mut asked);
    let (mut refused, throttle_time_ms) = hold_to_quota(&context, &call, &mut asked);
    refused.extend(ambiguous.into_iter().chain(forbidden));
    call.exclusive(async move {
        let mut response = delete(&context, &requester, asked, request.timeout_ms).await;
        response.responses.extend(refused);
        response.throttle_time_ms = throttle_time_ms;
        response
    })
    .muted(throttle_time_ms)
}

/// An empty name is no name. Otherwise the rights to the topic "" would decide about any topic.
fn named(name: Option<&Text>, topic_id: Uuid) -> (Option<Text>, Uuid) {
    (name.filter(|name| !name.is_empty()).cloned(), topic_id)
}

/// Takes the entries out of a request that have both a name and an id. The two may belong to different topics, so we delete
/// neither, as Kafka does.
fn take_ambiguous(asked: &mut Vec<(Option<Text>, Uuid)>) -> Vec<Deleted> {
    asked
        .extract_if(.., |(name, topic_id)| name.is_some() && !topic_id.is_nil())
        .map(|(name, topic_id)| Deleted {
            name,
            topic_id,
            error_code: ErrorCode::InvalidRequest.code(),
            error_message: Some(Text::from_static("specify the name of a topic or its ID, but not both")),
        })
        .collect()
}

/// Takes the topics out of a request that its client may not delete. Who may not even see a topic that it names by id is not
/// told its name.
fn hold_to_rights(
    context: &BrokerContext,
    call: &Call,
    asked: &mut Vec<(Option<Text>, Uuid)>,
) -> Vec<Deleted> {
    let access = context.access(call);
    let refused = access.take_refused(asked, |access, (name, id)| match name {
        Some(name) => access.topic(Operation::Delete, name),
        None => access.topic_by_id(Operation::Delete, *id),
    });
    let image = context.image.current();
    refused
        .into_iter()
        .map(|((name, topic_id), code)| {
            let seen = || {
                let topic = image.topic_by_id(TopicId(topic_id))?;
                access.sees_topic(Operation::Describe, &topic.name).then(|| Text::from(&*topic.name))
            };
            Deleted {
                name: name.or_else(seen),
                topic_id,
                error_code: code.code(),
                error_message: Some(refusal_text(code)),
            }
        })
        .collect()
}

fn refusal_text(code: ErrorCode) -> Text {
    Text::from_static(if code == ErrorCode::UnknownTopicId { code.message() } else { REFUSED })
}

/// Takes the topics out of a request that are too much for its client (KIP-599).
fn hold_to_quota(
    context: &BrokerContext,
    call: &Call,
    asked: &mut Vec<(Option<Text>, Uuid)>,
) -> (Vec<Deleted>, i32) {
    let image = context.image.current();
    let strict = call.version >= STRICT_QUOTA_FROM;
    let mut mutations = context.quotas.mutations(&call.principal, call.client_name(), strict);
    let mut refused = Vec::new();
    asked.retain(|(name, topic_id)| {
        let topic = match name {
            Some(name) => image.topic_by_name(name),
            None => image.topic_by_id(TopicId(*topic_id)),
        };
        let admitted = mutations.try_take(changes::of_deleted_topic(topic));
        if !admitted {
            refused.push(Deleted {
                name: name.clone(),
                topic_id: *topic_id,
                error_code: ErrorCode::ThrottlingQuotaExceeded.code(),
                error_message: Some(QUOTA_EXCEEDED.into()),
            });
        }
        admitted
    });
    (refused, mutations.throttle_time_ms())
}

async fn delete(
    context: &BrokerContext,
    requester: &Requester,
    asked: Vec<(Option<Text>, Uuid)>,
    timeout_ms: i32,
) -> DeleteTopicsResponse {
    let refuse_all = |code: ErrorCode, message: &str| {
        asked
            .iter()
            .map(|(name, topic_id)| Deleted {
                name: name.clone(),
                topic_id: *topic_id,
                error_code: code.code(),
                error_message: Some(message.into()),
            })
            .collect()
    };
    if let Err((code, message)) = permissions::delete_topics(context.options.delete_topic_enable) {
        return DeleteTopicsResponse { responses: refuse_all(code, message), ..Default::default() };
    }
    let command = proto::DeleteTopics {
        topics: asked
            .iter()
            .map(|(name, topic_id)| proto::TopicName {
                name: name.as_ref().map(ToString::to_string).unwrap_or_default(),
                topic_id: if topic_id.is_nil() {
                    Bytes::new()
                } else {
                    Bytes::copy_from_slice(topic_id.as_bytes())
                },
            })
            .collect(),
    };
    let patience = patience(timeout_ms);
    let responses = match submit_in_turn(context, requester, command, patience).await {
        Ok(reply) => reply.topics.into_iter().map(to_answer).collect(),
        Err((code, message)) => refuse_all(code, &message),
    };
    DeleteTopicsResponse { responses, ..Default::default() }
}

fn to_answer(deleted: proto::DeletedTopic) -> Deleted {
    Deleted {
        name: (!deleted.name.is_empty()).then(|| Text::from(deleted.name)),
        topic_id: Uuid::from_slice(&deleted.topic_id).unwrap_or_default(),
        error_code: i16::try_from(deleted.error_code).unwrap_or(-1),
        error_message: (deleted.error_code != 0).then(|| Text::from(deleted.message)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_meant_by_its_name_or_by_its_id_but_not_by_both() {
        let id = Uuid::from_u128(7);
        let (empty, name) = (Text::from(""), Text::from("t"));
        let mut asked = vec![
            named(Some(&empty), id),
            named(None, id),
            named(Some(&name), id),
            named(Some(&name), Uuid::nil()),
        ];
        let refused = take_ambiguous(&mut asked);
        assert_eq!(asked, [(None, id), (None, id), (Some(name.clone()), Uuid::nil())]);
        let refused: Vec<_> = refused.into_iter().map(|one| (one.name, one.error_code)).collect();
        assert_eq!(refused, [(Some(name), ErrorCode::InvalidRequest.code())]);
    }
}
