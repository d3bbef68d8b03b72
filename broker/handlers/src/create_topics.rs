//! CreateTopics 2-7: the controller decides. We answer when this broker also knows the topics, so that the client's next request
//! finds them.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_api::authorization::{Access, Operation, REFUSED};
use ottla_api::context::BrokerContext;
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::create_topics_request::Topic as Asked;
use ottla_wire::messages::create_topics_response::{Config, Topic};
use ottla_wire::messages::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_wire::text::Text;
use uuid::Uuid;

use super::forward::{QUOTA_EXCEEDED, check_resources, patience};
use super::topic_creation::{TopicCreation, WithinQuota};
use super::{Answer, Call};

/// From this version on a client knows THROTTLING_QUOTA_EXCEEDED.
const STRICT_QUOTA_FROM: i16 = 6;
/// Topics whose settings an answer tells: they are fifty times as long as a name.
const DESCRIBED_MAX: usize = 1_000;
/// From this version on the answer carries the topic's configs and counts.
const DESCRIBES_FROM: i16 = 5;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: CreateTopicsRequest) -> Answer {
    if let Err((code, message)) = check_resources(request.topics.iter().map(items)) {
        let refused = request.topics.into_iter().map(|topic| Topic {
            name: topic.name,
            error_code: code.code(),
            error_message: Some(message.clone()),
            ..Default::default()
        });
        return call.ready(&CreateTopicsResponse { topics: refused.collect(), ..Default::default() });
    }
    let context = Arc::clone(context);
    let version = call.version;
    let mut request = request;
    let access = context.access(&call);
    let forbidden =
        access.take_refused(&mut request.topics, |access, topic| access.create_topic(&topic.name));
    let command = proto::CreateTopics {
        validate_only: request.validate_only,
        topics: request.topics.iter().map(to_command).collect(),
    };
    let within = TopicCreation::of_client(&context, &call, version >= STRICT_QUOTA_FROM, command);
    let WithinQuota { creation, refused, throttle_time_ms } = within;
    call.exclusive(async move {
        let mut response = create(&context, version, request, creation, &refused).await;
        response.topics.iter_mut().for_each(|topic| hide_configs(&access, topic));
        response.topics.extend(refused.into_iter().map(|name| Topic {
            name: Text::from(name),
            error_code: ErrorCode::ThrottlingQuotaExceeded.code(),
            error_message: Some(QUOTA_EXCEEDED.into()),
            ..Default::default()
        }));
        response.topics.extend(forbidden.into_iter().map(|(topic, code)| Topic {
            name: topic.name,
            error_code: code.code(),
            error_message: Some(REFUSED.into()),
            ..Default::default()
        }));
        response.throttle_time_ms = throttle_time_ms;
        response
    })
    .muted(throttle_time_ms)
}

fn items(topic: &Asked) -> usize {
    topic.configs.len() + topic.assignments.iter().map(|one| 1 + one.broker_ids.len()).sum::<usize>()
}

/// Who may create a topic but not see configs is told so, and neither them nor the counts (KIP-525).
fn hide_configs(access: &Access, topic: &mut Topic) {
    if topic.error_code == 0 && !access.sees_topic(Operation::DescribeConfigs, &topic.name) {
        topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
        (topic.num_partitions, topic.replication_factor, topic.configs) = (-1, -1, Some(Vec::new()));
    }
}

async fn create(
    context: &BrokerContext,
    version: i16,
    request: CreateTopicsRequest,
    creation: TopicCreation,
    refused: &[String],
) -> CreateTopicsResponse {
    let refused: HashSet<&str> = refused.iter().map(String::as_str).collect();
    let topics = match creation.submit(context, patience(request.timeout_ms)).await {
        Ok(created) => {
            let answer = |(at, topic): (usize, _)| to_answer(context, version, topic, at < DESCRIBED_MAX);
            created.into_iter().enumerate().map(answer).collect()
        }
        Err((code, message)) => request
            .topics
            .iter()
            .filter(|topic| !refused.contains(&*topic.name))
            .map(|topic| Topic {
                name: topic.name.clone(),
                error_code: code.code(),
                error_message: Some(message.as_str().into()),
                ..Default::default()
            })
            .collect(),
    };
    CreateTopicsResponse { topics, ..Default::default() }
}

fn to_command(topic: &Asked) -> proto::NewTopic {
    proto::NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: i32::from(topic.replication_factor),
        assignments: topic
            .assignments
            .iter()
            .map(|assignment| proto::ReplicaAssignment {
                partition: assignment.partition_index,
                replicas: assignment.broker_ids.clone(),
            })
            .collect(),
        configs: topic
            .configs
            .iter()
            .map(|config| proto::ConfigValue {
                name: config.name.to_string(),
                value: config.value.as_ref().map(ToString::to_string),
            })
            .collect(),
    }
}

fn to_answer(
    context: &BrokerContext,
    version: i16,
    created: proto::CreatedTopic,
    is_described: bool,
) -> Topic {
    let mut answer = Topic {
        name: Text::from(created.name),
        error_code: i16::try_from(created.error_code).unwrap_or(-1),
        error_message: (created.error_code != 0).then(|| Text::from(created.message)),
        ..Default::default()
    };
    if created.error_code == 0 {
        answer.topic_id = Uuid::from_slice(&created.topic_id).unwrap_or_default();
        answer.num_partitions = created.partitions;
        answer.replication_factor = i16::try_from(created.replication_factor).unwrap_or(-1);
        if version >= DESCRIBES_FROM && !is_described {
            answer.topic_config_error_code = ErrorCode::PolicyViolation.code();
        } else if version >= DESCRIBES_FROM {
            answer.configs = Some(
                context
                    .describe_topic_configs(&answer.name)
                    .into_iter()
                    .map(|config| Config {
                        name: config.name.into(),
                        value: config.value.map(Text::from),
                        read_only: config.read_only,
                        config_source: config.source,
                        is_sensitive: config.sensitive,
                    })
                    .collect(),
            );
        }
    }
    answer
}
