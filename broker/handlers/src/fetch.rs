//! Fetch 4-18: returns records to consumers and followers.
//!
//! This file only converts requests and answers. `ottla_partitions` handles sessions, waiting and reading. The answer refers to
//! records as ranges of log files, and the connection sends these without reading them.

use std::sync::Arc;

use ottla_api::authorization::{Access, Operation, Permitted};
use ottla_api::context::BrokerContext;
use ottla_api::quotas::QuotaKind;
use ottla_ids::Offset;
use ottla_metadata::image::{BrokerEpoch, BrokerId, LeaderEpoch};
use ottla_partitions::{
    FetchAnswer, FetchRequest as Fetch, FetchResult, FetchingReplica, Isolation, PartitionTraffic, Permits,
};
use ottla_replica::fetch_session::{FINAL_EPOCH, PartitionKey, PartitionRequest, TopicKey};
use ottla_security::fetch_budgets::Reader;
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::fetch_request::Topic;
use ottla_wire::messages::fetch_response::{
    AbortedTransaction, CurrentLeader, DivergingEpoch, NodeEndpoint, Partition as PartitionData,
    Response as TopicData,
};
use ottla_wire::messages::{FetchRequest, FetchResponse};
use ottla_wire::text::Text;
use uuid::Uuid;

use super::lists::{is_short, looked_at};
use super::{Answer, Call, Client, FileRange, Response};

/// From this version on topics are named by id.
const BY_ID_FROM: i16 = 13;
/// From this version on a follower says who it is, and of which epoch, in a struct of its own.
const REPLICA_STATE_FROM: i16 = 15;
/// From this version on the answer names the endpoints of new leaders (KIP-951).
const ENDPOINTS_FROM: i16 = 16;
/// From this version on consumers may be sent to a nearer replica (KIP-392).
const RACK_FROM: i16 = 11;
/// From this version on the answer can say what is wrong with the session.
const SESSION_FROM: i16 = 7;
/// The default of `fetch.max.wait.ms`.
const EARLY_PAUSE_MS_MAX: i32 = 500;

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    client: &mut Client,
    call: Call,
    request: FetchRequest,
) -> Answer {
    let context = Arc::clone(context);
    let mut fetch = translate(&context, &call, request);
    let is_follower = fetch.replica.is_some();
    if is_follower {
        let permitted = context.access(&call).cluster(Operation::ClusterAction);
        client.is_broker |= permitted.is_ok();
        if permitted.is_err() {
            // It gets its refusals and nothing else. A follower's session would push out those of consumers.
            fetch.permits = Some(Permits::new(|_| Err(ErrorCode::TopicAuthorizationFailed)));
            (fetch.session_id, fetch.session_epoch) = (0, FINAL_EPOCH);
        }
    } else if context.authorizer.is_some() {
        let (principal, host) = (call.principal.to_string().into(), Arc::clone(&call.client_host));
        if context.access_of(&principal, &host).is_bound() {
            let context = Arc::clone(&context);
            // A request can wait for weeks, and its answer must respect the ACLs of that time.
            let permitted = move |topic: &_| check_readable(&context.access_of(&principal, &host), topic);
            fetch.permits = Some(Permits::new(permitted));
        }
    }
    if !is_follower {
        let burst = context.quotas.burst_bytes(QuotaKind::Fetch, &call.principal, call.client_name());
        fetch.bytes_max = fetch.bytes_max.min(burst);
        fetch.bytes_min = fetch.bytes_min.min(fetch.bytes_max);
        if context.replicas.shared().options.tier.is_some() {
            fetch.download_quota = context.quotas.for_downloads(&call.principal, call.client_id.as_ref());
        }
    }
    Answer::Waiting(Box::pin(async move {
        let is_full = fetch.session_epoch <= 0;
        let wait_ms = fetch.wait_ms_max;
        let answer = context.sessions.fetch(&context.replicas, fetch).await;
        let (error, session_id) = (answer.error, answer.session_id);
        let pause_ms = if answer.is_early { early_pause_ms(wait_ms) } else { 0 };
        let (response, sent) = respond(&context, &call, answer, is_follower);
        if is_follower {
            context.metrics.replicated_out_bytes.inc_by(sent.bytes);
            return response;
        }
        // As in Kafka the whole answer counts, and not its records alone; above the limit it is not sent.
        let bytes = response.segments.length() as u64;
        let quotas = &context.quotas;
        let throttle_time_ms =
            quotas.try_count_bytes(QuotaKind::Fetch, &call.principal, call.client_name(), bytes);
        if throttle_time_ms > 0 {
            let session_id = if is_full { 0 } else { session_id };
            return throttled(&call, error, session_id, throttle_time_ms);
        }
        context.metrics.fetched_bytes.inc_by(sent.bytes);
        sent.traffic.iter().for_each(|(traffic, bytes)| traffic.fetched_bytes.add(*bytes));
        response.muted(pause_ms)
    }))
}

/// How long a connection is not read after a fetch that was not allowed to wait. Otherwise its client would ask again at once.
pub(super) fn early_pause_ms(wait_ms: u64) -> i32 {
    i32::try_from(wait_ms).unwrap_or(i32::MAX).min(EARLY_PAUSE_MS_MAX)
}

fn check_readable(access: &Access, topic: &TopicKey) -> Permitted {
    match topic {
        TopicKey::Name(name) => access.topic(Operation::Read, name),
        TopicKey::Id(id) => access.topic_by_id(Operation::Read, Uuid::from_u128(*id)),
    }
}

/// The answer of a consumer above its quota: nothing, and when to ask again. A full fetch makes no session by it.
fn throttled(call: &Call, error: ErrorCode, session_id: i32, throttle_time_ms: i32) -> Response {
    let response =
        FetchResponse { throttle_time_ms, error_code: error.code(), session_id, ..Default::default() };
    call.respond(&response).muted(throttle_time_ms)
}

/// The records of an answer, to be counted when it is sent.
#[derive(Default)]
struct Sent {
    bytes: u64,
    traffic: Vec<(Arc<PartitionTraffic>, usize)>,
}

/// The session of a request and its epoch. A session keeps the names of topics long after the request, and how many it keeps is limited, not how
/// long they are. So a request with a name that is too long for any topic is answered without a session.
fn session_of(version: i16, request: &FetchRequest) -> (i32, i32) {
    if version < SESSION_FROM {
        return (0, FINAL_EPOCH);
    }
    let may_be_kept = request.topics.iter().all(|topic| is_short(&topic.topic));
    (request.session_id, if may_be_kept { request.session_epoch } else { FINAL_EPOCH })
}

fn translate(context: &BrokerContext, call: &Call, request: FetchRequest) -> Fetch {
    let version = call.version;
    let uses_topic_ids = version >= BY_ID_FROM;
    let (replica_id, replica_epoch) = if version >= REPLICA_STATE_FROM {
        (request.replica_state.replica_id, request.replica_state.replica_epoch)
    } else {
        (request.replica_id, -1)
    };
    let (session_id, session_epoch) = session_of(version, &request);
    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data {
        let key = topic_key(uses_topic_ids, topic.topic_id, &topic.topic);
        let count = looked_at(&topic.topic, topic.partitions.len());
        let partitions = topic.partitions.into_iter().take(count);
        forgotten.extend(partitions.map(|index| PartitionKey { topic: key.clone(), index }));
    }
    Fetch {
        wait_ms_max: u64::try_from(request.max_wait_ms).unwrap_or(0),
        bytes_min: usize::try_from(request.min_bytes).unwrap_or(0),
        bytes_max: usize::try_from(request.max_bytes).unwrap_or(0).min(context.options.fetch_bytes_max),
        isolation: if request.isolation_level == 1 {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        },
        replica: (replica_id >= 0).then_some(FetchingReplica {
            broker_id: BrokerId(replica_id),
            broker_epoch: BrokerEpoch(replica_epoch),
        }),
        allow_follower: version >= RACK_FROM,
        rack: request.rack_id.to_string(),
        listener: call.listener.to_string(),
        owner: Arc::clone(&call.principal),
        reader: if replica_id >= 0 { Reader::default() } else { call.reader() },
        session_id,
        session_epoch,
        uses_topic_ids,
        permits: None,
        download_quota: None,
        partitions: request.topics.into_iter().flat_map(|topic| partitions(uses_topic_ids, topic)).collect(),
        forgotten,
    }
}

fn partitions(uses_topic_ids: bool, topic: Topic) -> impl Iterator<Item = (PartitionKey, PartitionRequest)> {
    let key = topic_key(uses_topic_ids, topic.topic_id, &topic.topic);
    let count = looked_at(&topic.topic, topic.partitions.len());
    topic.partitions.into_iter().take(count).map(move |partition| {
        (
            PartitionKey { topic: key.clone(), index: partition.partition },
            PartitionRequest {
                fetch_offset: Offset(partition.fetch_offset),
                bytes_max: partition.partition_max_bytes,
                current_leader_epoch: LeaderEpoch(partition.current_leader_epoch),
                last_fetched_epoch: LeaderEpoch(partition.last_fetched_epoch),
                log_start_offset: Offset(partition.log_start_offset),
                high_watermark: Offset(partition.high_watermark),
            },
        )
    })
}

fn topic_key(uses_topic_ids: bool, id: Uuid, name: &Text) -> TopicKey {
    if uses_topic_ids { TopicKey::Id(id.as_u128()) } else { TopicKey::Name(Arc::from(&**name)) }
}

fn respond(context: &BrokerContext, call: &Call, answer: FetchAnswer, is_follower: bool) -> (Response, Sent) {
    let mut response = FetchResponse {
        error_code: answer.error.code(),
        session_id: answer.session_id,
        ..Default::default()
    };
    let mut files = Vec::new();
    let mut leaders = Vec::new();
    let mut sent = Sent::default();
    for (key, mut result) in answer.partitions {
        // A leader that this listener does not lead to is of no use to the client.
        result.current_leader =
            result.current_leader.filter(|(leader, _)| context.is_reached(leader.0, &call.listener));
        if let Some((leader, _)) = result.current_leader {
            leaders.push(leader.0);
        }
        if result.error != ErrorCode::None {
            context.metrics.failed_fetches.inc();
        }
        // By topic only what consumers get is counted.
        if !is_follower && let (Some(traffic), Some(slice)) = (result.traffic.take(), &result.slice) {
            sent.traffic.push((traffic, slice.length));
        }
        let data = partition_data(key.index, result, &mut files, &mut sent.bytes);
        // Partitions of one topic stand together; the session gives them in the order of room, topic after topic.
        match response.responses.last_mut() {
            Some(last) if is_same(last, &key.topic) => last.partitions.push(data),
            _ => response.responses.push(topic_data(&key.topic, data)),
        }
    }
    if call.version >= ENDPOINTS_FROM && !leaders.is_empty() {
        response.node_endpoints = context
            .endpoints(leaders, &call.listener)
            .map(|node| NodeEndpoint {
                node_id: node.id,
                host: node.host,
                port: node.port,
                rack: node.rack.map(Text::from),
            })
            .collect();
    }
    (call.respond_with_files(&response, files), sent)
}

fn topic_data(topic: &TopicKey, data: PartitionData) -> TopicData {
    let mut answer = TopicData { partitions: vec![data], ..Default::default() };
    match topic {
        TopicKey::Name(name) => answer.topic = Text::from(&**name),
        TopicKey::Id(id) => answer.topic_id = Uuid::from_u128(*id),
    }
    answer
}

fn is_same(answer: &TopicData, topic: &TopicKey) -> bool {
    match topic {
        TopicKey::Name(name) => *answer.topic == **name,
        TopicKey::Id(id) => answer.topic_id.as_u128() == *id,
    }
}

fn partition_data(
    index: i32,
    result: FetchResult,
    files: &mut Vec<FileRange>,
    bytes: &mut u64,
) -> PartitionData {
    let records = match result.slice {
        Some(slice) if slice.length > 0 => {
            let token = u32::try_from(files.len()).unwrap_or(u32::MAX);
            let length = slice.length;
            *bytes += length as u64;
            files.push(FileRange { file: slice.file, position: slice.position, length: length as u64 });
            Records::External { token, length }
        }
        _ => Records::Bytes(bytes::Bytes::new()),
    };
    PartitionData {
        partition_index: index,
        error_code: result.error.code(),
        high_watermark: result.high_watermark.0,
        last_stable_offset: result.last_stable_offset.0,
        log_start_offset: result.log_start_offset.0,
        aborted_transactions: result.aborted.map(|aborted| {
            aborted
                .into_iter()
                .map(|(producer_id, first_offset)| AbortedTransaction {
                    producer_id,
                    first_offset: first_offset.0,
                })
                .collect()
        }),
        preferred_read_replica: result.preferred_read_replica.0,
        records: Some(records),
        diverging_epoch: result
            .diverging
            .map(|(epoch, end_offset)| DivergingEpoch { epoch: epoch.0, end_offset: end_offset.0 })
            .unwrap_or_default(),
        current_leader: result
            .current_leader
            .map(|(leader, epoch)| CurrentLeader { leader_id: leader.0, leader_epoch: epoch.0 })
            .unwrap_or_default(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_keeps_no_name_that_is_too_long_for_a_topic() {
        let request = |name_bytes: usize| FetchRequest {
            session_id: 7,
            session_epoch: 3,
            topics: vec![Topic { topic: Text::from("x".repeat(name_bytes)), ..Default::default() }],
            ..Default::default()
        };
        assert_eq!(session_of(SESSION_FROM, &request(249)), (7, 3));
        assert_eq!(session_of(SESSION_FROM, &request(250)), (7, FINAL_EPOCH));
        assert_eq!(session_of(SESSION_FROM - 1, &request(1)), (0, FINAL_EPOCH));
    }
}
