//! Metadata 0-13: returns brokers, topics and leaders. It creates unknown topics if the request and the broker allow it. If a
//! leader may be dead, the answer waits for the next one (`metadata_leaders.rs`).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_api::authorization::{Access, OPERATIONS_OMITTED, Operation};
use ottla_api::context::{BrokerContext, NodeAddress};
use ottla_link::log_limit::LogLimit;
use ottla_metadata::image::{BrokerId, MetadataImage, PartitionImage, TopicImage};
use ottla_metadata::internal_topics;
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::metadata_response::{Broker, Partition, Topic};
use ottla_wire::messages::{MetadataRequest, MetadataResponse};
use ottla_wire::text::Text;
use uuid::Uuid;

use super::lists::each_once;
use super::topic_creation::TopicCreation;
use super::{Answer, Call, Client, metadata_leaders};

/// In version 0 an empty list, later a null one, asks for all topics.
const NULL_IS_ALL_FROM: i16 = 1;
/// From this version on the client says whether topics may be created.
const CREATION_FLAG_FROM: i16 = 4;
/// From this version on a topic may have no name in the answer.
const NULL_NAME_FROM: i16 = 12;
/// Clients know from this version on that a leader may lack their listener.
const LISTENER_NOT_FOUND_FROM: i16 = 6;
/// A topic may be created within this time; else the client asks again.
const CREATION_PATIENCE: Duration = Duration::from_secs(5);

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    client: &mut Client,
    call: Call,
    mut request: MetadataRequest,
) -> Answer {
    let connected_at = client.connected_at;
    name_once(&mut request);
    let image = context.image.current();
    let may_create = context.options.auto_create_topics_enable
        && (call.version < CREATION_FLAG_FROM || request.allow_auto_topic_creation);
    let mut missing = if may_create { creatable(&image, &request) } else { Vec::new() };
    let forbidden = forbidden(&context.access(&call), &mut missing);
    // The client asks again for the others.
    missing.truncate(ottla_metadata::decide::RESOURCES_MAX);
    if missing.is_empty() {
        return existing(context, &image, (call, connected_at), request, forbidden);
    }
    let (context, at) = (Arc::clone(context), call);
    Answer::Exclusive(Box::pin(async move {
        let (mut refused, throttle_time_ms) = create(&context, &at, &missing).await;
        refused.extend(forbidden);
        let image = context.image.current();
        let mut response = answer(&context, &image, (&at, connected_at), &request);
        // Created a moment ago: as with Kafka the client asks again, when others know of it too.
        for topic in response.topics.iter_mut().filter(|topic| topic.error_code == 0) {
            // They are in order.
            if topic.name.as_ref().is_some_and(|name| missing.binary_search(name).is_ok()) {
                topic.partitions.clear();
                topic.error_code = ErrorCode::LeaderNotAvailable.code();
            }
        }
        explain(&mut response, &refused, ErrorCode::LeaderNotAvailable);
        response.throttle_time_ms = throttle_time_ms;
        at.respond(&response).muted(throttle_time_ms)
    }))
}

/// The answer where nothing is to be created: at once, unless a leader has to be asked whether it lives.
fn existing(
    context: &Arc<BrokerContext>,
    image: &MetadataImage,
    (call, connected_at): (Call, Instant),
    request: MetadataRequest,
    forbidden: Refused,
) -> Answer {
    let respond = move |context: &BrokerContext, call: &Call, request: &MetadataRequest| {
        let mut response = answer(context, &context.image.current(), (call, connected_at), request);
        explain(&mut response, &forbidden, ErrorCode::UnknownTopicOrPartition);
        response
    };
    let own = BrokerId(context.options.node_id);
    let to_dial = metadata_leaders::to_dial(image, own, asked(image, call.version, &request));
    if to_dial.is_empty() && context.replicas.shared().unreachable.now().is_empty() {
        return call.ready(&respond(context, &call, &request));
    }
    let context = Arc::clone(context);
    let at = call.clone();
    call.waiting(async move {
        let is_open = |image: &MetadataImage, unreachable: &[BrokerId]| {
            metadata_leaders::await_election(image, unreachable, asked(image, at.version, &request))
        };
        metadata_leaders::settle(&context, to_dial, is_open).await;
        respond(&context, &at, &request)
    })
}

/// The topics that a request is about and that exist.
fn asked<'a>(
    image: &'a MetadataImage,
    version: i16,
    request: &'a MetadataRequest,
) -> Box<dyn Iterator<Item = &'a TopicImage> + Send + 'a> {
    if asks_for_all(request, version) {
        return Box::new(image.topics());
    }
    let by_id = asks_by_id(request);
    Box::new(request.topics.iter().flatten().filter_map(move |topic| match &topic.name {
        Some(name) if !by_id => image.topic_by_name(name),
        _ => image.topic_by_id(topic.topic_id.into()),
    }))
}

fn asks_for_all(request: &MetadataRequest, version: i16) -> bool {
    request.topics.as_ref().is_none_or(|topics| topics.is_empty() && version < NULL_IS_ALL_FROM)
}

/// Names that are not created, and why.
type Refused = HashMap<String, ErrorCode>;

/// Kafka takes what is named as a set: an answer is no larger than the metadata, however often a topic is named.
fn name_once(request: &mut MetadataRequest) {
    let by_id = asks_by_id(request);
    if let Some(topics) = &mut request.topics {
        each_once(
            topics,
            |topic| if by_id { (None, topic.topic_id) } else { (topic.name.clone(), topic.topic_id) },
        );
    }
}

/// Takes the names out that the client may not create. Those that it may not even see are answered so anyway.
fn forbidden(access: &Access, missing: &mut Vec<Text>) -> Refused {
    let refused = access.take_refused(missing, |access, name| {
        if access.sees_topic(Operation::Describe, name) {
            access.create_topic(name)
        } else {
            Err(ErrorCode::TopicAuthorizationFailed)
        }
    });
    refused.into_iter().map(|(name, code)| (name.to_string(), code)).collect()
}

/// Says of topics that are not there why they are not.
fn explain(response: &mut MetadataResponse, refused: &Refused, otherwise: ErrorCode) {
    for topic in &mut response.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            topic.error_code = refused.get(name).copied().unwrap_or(otherwise).code();
        }
    }
}

/// Whether topics are asked for by their ids: then names do not count. Java's client leaves its topics' names empty, not null.
fn asks_by_id(request: &MetadataRequest) -> bool {
    request.topics.iter().flatten().any(|topic| !topic.topic_id.is_nil())
}

/// Names that are asked for, do not exist, and could be created.
fn creatable(image: &MetadataImage, request: &MetadataRequest) -> Vec<Text> {
    if asks_by_id(request) {
        return Vec::new();
    }
    let mut names: Vec<Text> = request
        .topics
        .iter()
        .flatten()
        .filter_map(|topic| topic.name.clone())
        .filter(|name| {
            image.topic_by_name(name).is_none() && ottla_metadata::topic_name::validate(name).is_ok()
        })
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Creates topics, as far as the client's quota goes; gives what was not created, and how long the client is to be quiet. Also old clients
/// are refused: one request may name any number.
async fn create(context: &BrokerContext, call: &Call, names: &[Text]) -> (Refused, i32) {
    let topics =
        names.iter().map(|name| internal_topics::new_topic(&context.options.properties, name)).collect();
    let command = proto::CreateTopics { validate_only: false, topics };
    let within = TopicCreation::of_client(context, call, true, command);
    let mut refused: Refused = match within.creation.submit(context, CREATION_PATIENCE).await {
        Ok(created) => created
            .into_iter()
            .filter(|topic| topic.error_code != 0)
            .map(|topic| (topic.name, super::forward::code_of(topic.error_code)))
            .filter(|(_, code)| *code != ErrorCode::TopicAlreadyExists)
            .collect(),
        Err((code, message)) => {
            static NOT_CREATED: LogLimit = LogLimit::of_events();
            if let Some(left_out) = NOT_CREATED.line(&code.code()) {
                tracing::info!(?code, message, left_out, "cannot create topics automatically");
            }
            Refused::new()
        }
    };
    // Clients ask again for what is not there.
    refused.extend(within.refused.into_iter().map(|name| (name, ErrorCode::UnknownTopicOrPartition)));
    (refused, within.throttle_time_ms)
}

fn answer(
    context: &BrokerContext,
    image: &MetadataImage,
    (call, connected_at): (&Call, Instant),
    request: &MetadataRequest,
) -> MetadataResponse {
    let nodes = context.nodes_known(image, &call.listener, connected_at);
    let unreachable = context.replicas.shared().unreachable.now();
    let view = View {
        image,
        nodes: &nodes,
        unreachable: &unreachable,
        listener: &call.listener,
        version: call.version,
    };
    let all = asks_for_all(request, call.version);
    let access = context.access(call);
    let describe = |topic: &TopicImage| Topic {
        topic_authorized_operations: if request.include_topic_authorized_operations {
            access.topic_operations(&topic.name)
        } else {
            OPERATIONS_OMITTED
        },
        ..view.topic(topic)
    };
    let topics = if all {
        image
            .topics()
            .filter(|topic| access.sees_topic(Operation::Describe, &topic.name))
            .map(&describe)
            .collect()
    } else {
        let by_id = asks_by_id(request);
        request
            .topics
            .iter()
            .flatten()
            .filter(|asked| !by_id || !asked.topic_id.is_nil())
            .map(|asked| match asked.name.as_ref().filter(|_| !by_id) {
                Some(name) => match access.topic(Operation::Describe, name) {
                    Ok(()) => image.topic_by_name(name).map_or_else(|| unknown(name), &describe),
                    Err(code) => {
                        Topic { error_code: code.code(), name: Some(name.clone()), ..Default::default() }
                    }
                },
                None => {
                    let id = asked.topic_id;
                    let refused = |code: ErrorCode, name: Option<Text>| Topic {
                        error_code: code.code(),
                        topic_id: id,
                        // Before version 12 a name cannot be null.
                        name: name.or_else(|| (call.version < NULL_NAME_FROM).then(Text::default)),
                        ..Default::default()
                    };
                    let deleted = || {
                        let name = context.deleted_topics.name(id.into());
                        name.filter(|name| access.topic(Operation::Describe, name).is_ok())
                    };
                    match image.topic_by_id(id.into()) {
                        None => refused(ErrorCode::UnknownTopicId, deleted().as_deref().map(Text::from)),
                        Some(topic) => match access.topic(Operation::Describe, &topic.name) {
                            Ok(()) => describe(topic),
                            Err(code) => refused(code, None),
                        },
                    }
                }
            })
            .collect()
    };
    MetadataResponse {
        controller_id: context.controller_id(&nodes),
        brokers: nodes
            .iter()
            .map(|node| Broker {
                node_id: node.id,
                host: node.host.clone(),
                port: node.port,
                rack: node.rack.as_deref().map(Text::from),
            })
            .collect(),
        cluster_id: Some(Text::from(image.cluster_id())),
        topics,
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            access.cluster_operations()
        } else {
            OPERATIONS_OMITTED
        },
        ..Default::default()
    }
}

fn unknown(name: &Text) -> Topic {
    let code = if ottla_metadata::topic_name::validate(name).is_ok() {
        ErrorCode::UnknownTopicOrPartition
    } else {
        ErrorCode::InvalidTopicException
    };
    Topic { error_code: code.code(), name: Some(name.clone()), ..Default::default() }
}

/// What one client sees.
struct View<'a> {
    image: &'a MetadataImage,
    /// That the answer names, in order.
    nodes: &'a [NodeAddress],
    unreachable: &'a [BrokerId],
    listener: &'a str,
    version: i16,
}

impl View<'_> {
    fn topic(&self, topic: &TopicImage) -> Topic {
        let partitions = topic.partitions.iter().zip(0..);
        Topic {
            name: Some(Text::from(&*topic.name)),
            topic_id: Uuid::from(topic.id),
            is_internal: internal_topics::is_internal(&topic.name),
            partitions: partitions.map(|(partition, index)| self.partition(partition, index)).collect(),
            ..Default::default()
        }
    }

    fn partition(&self, partition: &PartitionImage, partition_index: i32) -> Partition {
        let leader = partition.leader.filter(|id| !self.unreachable.contains(id)).map(|leader| leader.0);
        // A leader that the answer does not name is none: clients look it up there.
        let named = leader.filter(|leader| self.nodes.binary_search_by_key(leader, |node| node.id).is_ok());
        let code = match (leader, named) {
            (_, Some(_)) => ErrorCode::None,
            // It lives but has no listener of this name.
            (Some(_), None) if self.version >= LISTENER_NOT_FOUND_FROM => ErrorCode::ListenerNotFound,
            _ => ErrorCode::LeaderNotAvailable,
        };
        Partition {
            error_code: code.code(),
            partition_index,
            leader_id: named.unwrap_or(-1),
            leader_epoch: partition.leader_epoch.0,
            replica_nodes: partition.replicas.iter().map(|broker| broker.0).collect(),
            isr_nodes: partition.isr.iter().map(|broker| broker.0).collect(),
            offline_replicas: self.image.offline_replicas(partition, self.listener),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::messages::metadata_request;

    use super::*;

    fn asked(name: Option<&str>, id: u128) -> metadata_request::Topic {
        metadata_request::Topic { topic_id: Uuid::from_u128(id), name: name.map(Text::from) }
    }

    /// Brokers 1 and 2; only 1 has the listener `SIX`. Partition 0 is led by 1, partition 1 by 2, partition 2 by nobody.
    fn image() -> MetadataImage {
        use ottla_metadata::image::LogIndex;
        use ottla_proto::metadata::metadata_record::Record;
        use ottla_proto::metadata::{
            BrokerChangeRecord, Endpoint, MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
        };
        let topic_id = bytes::Bytes::copy_from_slice(Uuid::from_u128(7).as_bytes());
        let endpoint =
            |name: &str| Endpoint { name: name.into(), host: "h".into(), port: 9, ..Default::default() };
        let mut records = vec![Record::Topic(TopicRecord { topic_id: topic_id.clone(), name: "t".into() })];
        for (broker_id, listeners) in [(1, &["PLAINTEXT", "SIX"][..]), (2, &["PLAINTEXT"])] {
            records.push(Record::RegisterBroker(RegisterBrokerRecord {
                broker_id,
                incarnation_id: vec![0; 16].into(),
                endpoints: listeners.iter().map(|name| endpoint(name)).collect(),
                ..Default::default()
            }));
            let unfenced =
                BrokerChangeRecord { broker_id, broker_epoch: 1, fenced: Some(false), ..Default::default() };
            records.push(Record::BrokerChange(unfenced));
        }
        for (partition, leader) in [(0, 1), (1, 2), (2, -1)] {
            records.push(Record::Partition(PartitionRecord {
                topic_id: topic_id.clone(),
                partition,
                replicas: vec![1, 2],
                isr: vec![1, 2],
                leader,
                ..Default::default()
            }));
        }
        let records: Vec<_> =
            records.into_iter().map(|record| MetadataRecord { record: Some(record) }).collect();
        MetadataImage::default().apply(LogIndex(1), &records).unwrap().0
    }

    #[test]
    fn a_leader_without_the_clients_listener_is_none() {
        let image = image();
        let seen = |listener: &str, version: i16| {
            let nodes = BrokerContext::nodes(&image, listener);
            let view = View { image: &image, nodes: &nodes, unreachable: &[], listener, version };
            let topic = view.topic(image.topic_by_name("t").unwrap());
            let one =
                |one: Partition| (ErrorCode::from_code(one.error_code), one.leader_id, one.offline_replicas);
            topic.partitions.into_iter().map(one).collect::<Vec<_>>()
        };
        use ErrorCode::{LeaderNotAvailable, ListenerNotFound, None};
        let nobody = || (LeaderNotAvailable, -1, vec![]);
        assert_eq!(seen("PLAINTEXT", 12), [(None, 1, vec![]), (None, 2, vec![]), nobody()]);
        let six = |code| [(None, 1, vec![2]), (code, -1, vec![2]), (LeaderNotAvailable, -1, vec![2])];
        assert_eq!(seen("SIX", 6), six(ListenerNotFound));
        assert_eq!(seen("SIX", 5), six(LeaderNotAvailable));
        let topic = image.topic_by_name("t").unwrap();
        let described = super::super::describe_topic_partitions::describe(&image, "SIX", topic, 0, 3);
        let leaders: Vec<i32> = described.partitions.iter().map(|partition| partition.leader_id).collect();
        assert_eq!(leaders, [1, -1, -1]);
    }

    #[test]
    fn one_id_makes_names_count_for_nothing() {
        let request = |topics: Vec<metadata_request::Topic>| MetadataRequest {
            topics: Some(topics),
            allow_auto_topic_creation: true,
            ..Default::default()
        };
        // Java's client asks so for the topics of a subscription by a regular expression.
        assert!(asks_by_id(&request(vec![asked(Some(""), 7)])));
        assert!(asks_by_id(&request(vec![asked(Some("t"), 0), asked(None, 7)])));
        assert!(!asks_by_id(&request(vec![asked(Some("t"), 0)])));
        assert!(!asks_by_id(&MetadataRequest::default()));
    }
}
