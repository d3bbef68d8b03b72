//! Translates the short messages of simulated clients into Kafka requests, and the responses back.

use bytes::Bytes;
use ottla_coordinator::transaction::{Command, ProducerReply, Reply};
use ottla_partitions::ReplicaManager;
use ottla_wire::decode::Decoder;
use ottla_wire::encode::{Records, encode_request_frame};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::header::RequestHeader;
use ottla_wire::messages::{self as wire, Message as _, Request};
use ottla_wire::records::Batches;
use ottla_wire::text::Text;

use super::listener::Call;
use crate::cluster::batch::Batch;
use crate::cluster::message::{Message, Problem, Producer, ReadAnswer};
use crate::metadata::{self, TOPIC};

/// About 20 batches.
const FETCH_BYTES_MAX: i32 = 2_000;
const PRODUCE_TIMEOUT_MS: i32 = 5_000;
/// The length and the correlation id.
const RESPONSE_HEAD_BYTES: usize = 8;

/// A request's frame without its length.
pub(in crate::cluster) fn encode<R: Request>(request: &R, version: i16, correlation_id: i32) -> Bytes {
    let frame = encode_request_frame(R::KEY, version, correlation_id, Some("simulation"), request);
    frame.expect("cannot encode a request").into_bytes().slice(4..)
}

/// The request in a frame, if it is an `R`.
pub(in crate::cluster) fn decode<R: Request>(frame: &Bytes) -> Option<(RequestHeader, R)> {
    let mut decoder = Decoder::new(frame.clone());
    let header = RequestHeader::decode(&mut decoder).ok().filter(|header| header.api_key == R::KEY.code())?;
    let request = R::decode(&mut decoder, header.api_version).ok()?;
    Some((header, request))
}

fn call<R: Request<Response: 'static>>(
    request: &R,
    version: i16,
    reply: impl FnOnce(R::Response) -> Message + Send + 'static,
) -> Call {
    let has_tags = R::KEY.response_header_version(version) >= 1;
    let decode: fn(&mut Decoder, i16) -> _ = R::Response::decode;
    let reply = move |frame: Bytes| {
        let mut decoder = Decoder::new(frame.slice(RESPONSE_HEAD_BYTES + usize::from(has_tags)..));
        reply(decode(&mut decoder, version).expect("cannot decode a response"))
    };
    Call { frame: encode(request, version, 0), reply: Box::new(reply) }
}

/// The request for a client's message. `None`: it is no request.
pub(super) fn translate(message: Message, replicas: &ReplicaManager) -> Option<Call> {
    Some(match message {
        Message::Metadata => leaders(),
        Message::Produce { id, partition, batch, transaction } => produce(id, partition, &batch, transaction),
        Message::Read { id, partition, offset, leader_epoch, committed } => {
            let is_leader = replicas.by_name(TOPIC, partition).is_some_and(|replica| replica.is_leader());
            read(id, partition, (offset, leader_epoch), committed, is_leader)
        }
        Message::Look { id, partition, leader_epoch } => look(id, partition, leader_epoch),
        Message::Transaction { id, command } => transact(id, command),
        Message::CommitOffset { id, group, offset } => commit(id, group, offset),
        Message::CommitWithTransaction { id, group, offset, producer } => {
            commit_in(id, group, offset, producer)
        }
        Message::AskOffset { id, group } => ask_offset(id, group),
        _ => return None,
    })
}

fn leaders() -> Call {
    let request = wire::MetadataRequest { topics: None, ..Default::default() };
    call(&request, 12, |mut response| {
        let mut leaders = Vec::new();
        for name in metadata::TOPICS {
            for topic in response.topics.iter_mut().filter(|topic| topic.name.as_deref() == Some(name)) {
                topic.partitions.sort_by_key(|partition| partition.partition_index);
                leaders.extend(topic.partitions.iter().map(|it| (it.leader_id, it.leader_epoch)));
            }
        }
        Message::MetadataAnswer(leaders)
    })
}

fn produce(id: (u64, u64), partition: i32, batch: &Batch, transaction: Option<(Text, bool)>) -> Call {
    use wire::produce_request::{PartitionData, TopicData};
    let (transactional_id, is_version_2) = transaction.unzip();
    let data = PartitionData { index: partition, records: Some(Records::Bytes(batch.encode())) };
    let topic = TopicData { name: TOPIC.into(), partition_data: vec![data], ..Default::default() };
    let request = wire::ProduceRequest {
        transactional_id,
        acks: -1,
        timeout_ms: PRODUCE_TIMEOUT_MS,
        topic_data: vec![topic],
    };
    let number = batch.number;
    call(&request, if is_version_2 == Some(false) { 11 } else { 12 }, move |response| {
        let answer = &response.responses[0].partition_responses[0];
        let result = match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => Ok(answer.base_offset),
            ErrorCode::NotLeaderOrFollower | ErrorCode::UnknownTopicOrPartition => Err(Problem::NotLeader),
            ErrorCode::NotEnoughReplicas => Err(Problem::NotEnoughReplicas),
            ErrorCode::NotEnoughReplicasAfterAppend | ErrorCode::RequestTimedOut => Err(Problem::Unknown),
            ErrorCode::OutOfOrderSequenceNumber => Err(Problem::OutOfOrder),
            ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced => Err(Problem::Fenced),
            ErrorCode::ConcurrentTransactions => Err(Problem::Concurrent),
            _ => Err(Problem::NotInTransaction),
        };
        Message::Produced { id, partition, number, result }
    })
}

fn read(
    id: u64,
    partition: i32,
    (offset, leader_epoch): (i64, i32),
    committed: bool,
    is_leader: bool,
) -> Call {
    use wire::fetch_request::{Partition, Topic};
    let asked = Partition {
        partition,
        current_leader_epoch: leader_epoch,
        fetch_offset: offset,
        partition_max_bytes: FETCH_BYTES_MAX,
        ..Default::default()
    };
    let request = wire::FetchRequest {
        replica_id: -1,
        max_bytes: FETCH_BYTES_MAX,
        isolation_level: committed.into(),
        session_epoch: -1,
        topics: vec![Topic { topic: TOPIC.into(), partitions: vec![asked], ..Default::default() }],
        ..Default::default()
    };
    call(&request, 12, move |mut response| {
        let found = response.responses.swap_remove(0).partitions.swap_remove(0);
        let answer = match ErrorCode::from_code(found.error_code) {
            ErrorCode::None => {
                let bytes =
                    if let Some(Records::Bytes(bytes)) = found.records { bytes } else { Bytes::new() };
                let batches = Batches::new(bytes).map_while(Result::ok);
                let aborted = found.aborted_transactions.into_iter().flatten();
                ReadAnswer::Records {
                    entries: batches.flat_map(|batch| Batch::entries(&batch)).collect(),
                    high_watermark: found.high_watermark,
                    leader_epoch,
                    is_leader,
                    aborted: aborted.map(|one| (one.producer_id, one.first_offset)).collect(),
                }
            }
            // A follower that is behind sends the consumer back to the leader.
            ErrorCode::OffsetOutOfRange if is_leader => ReadAnswer::OutOfRange,
            _ => ReadAnswer::Refused,
        };
        Message::ReadAnswer { id, partition, answer }
    })
}

fn look(id: u64, partition: i32, leader_epoch: i32) -> Call {
    use wire::list_offsets_request::{Partition, Topic};
    let latest = Partition { partition_index: partition, current_leader_epoch: leader_epoch, timestamp: -1 };
    let topics = vec![Topic { name: TOPIC.into(), partitions: vec![latest] }];
    call(&wire::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }, 7, move |response| {
        let answer = &response.topics[0].partitions[0];
        Message::LookAnswer { id, partition, end: (answer.error_code == 0).then_some(answer.offset) }
    })
}

fn transact(id: u64, command: Command) -> Call {
    let answer = move |reply| Message::TransactionReply { id, reply };
    let producer = |error, producer_id, producer_epoch| ProducerReply {
        error: ErrorCode::from_code(error),
        producer_id,
        producer_epoch,
    };
    match command {
        Command::InitProducerId(init) => {
            let request = wire::InitProducerIdRequest {
                transactional_id: Some(init.transactional_id),
                transaction_timeout_ms: init.timeout_ms,
                producer_id: init.producer_id,
                producer_epoch: init.producer_epoch,
                ..Default::default()
            };
            call(&request, 5, move |it| {
                answer(Reply::InitProducerId(producer(it.error_code, it.producer_id, it.producer_epoch)))
            })
        }
        Command::AddPartitions(add) if &*add.partitions[0].topic != TOPIC => {
            let request = wire::AddOffsetsToTxnRequest {
                transactional_id: add.transactional_id,
                producer_id: add.producer_id,
                producer_epoch: add.producer_epoch,
                // All groups share one partition.
                group_id: group_id(0),
            };
            call(&request, 3, move |it| answer(Reply::AddPartitions(ErrorCode::from_code(it.error_code))))
        }
        Command::AddPartitions(add) => {
            let partitions = vec![add.partitions[0].partition];
            let request = wire::AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: add.transactional_id,
                v3_and_below_producer_id: add.producer_id,
                v3_and_below_producer_epoch: add.producer_epoch,
                v3_and_below_topics: vec![wire::add_partitions_to_txn_request::V3AndBelowTopic {
                    name: TOPIC.into(),
                    partitions,
                }],
                ..Default::default()
            };
            call(&request, 3, move |it| {
                let error = it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code;
                answer(Reply::AddPartitions(ErrorCode::from_code(error)))
            })
        }
        Command::EndTxn(end) => {
            let request = wire::EndTxnRequest {
                transactional_id: end.transactional_id,
                producer_id: end.producer_id,
                producer_epoch: end.producer_epoch,
                committed: end.commit,
            };
            let version = if end.client_version.supports_epoch_bump() { 5 } else { 4 };
            call(&request, version, move |it| {
                answer(Reply::EndTxn(producer(it.error_code, it.producer_id, it.producer_epoch)))
            })
        }
    }
}

fn group_id(group: u32) -> Text {
    format!("group-{group}").as_str().into()
}

fn committed(id: u64, error: i16) -> Message {
    Message::OffsetCommitted { id, error: ErrorCode::from_code(error) }
}

fn commit(id: u64, group: u32, offset: i64) -> Call {
    use wire::offset_commit_request::{Partition, Topic};
    let partitions = vec![Partition { committed_offset: offset, ..Default::default() }];
    let request = wire::OffsetCommitRequest {
        group_id: group_id(group),
        generation_id_or_member_epoch: -1,
        topics: vec![Topic { name: TOPIC.into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    call(&request, 8, move |response| committed(id, response.topics[0].partitions[0].error_code))
}

fn commit_in(id: u64, group: u32, offset: i64, producer: Producer) -> Call {
    use wire::txn_offset_commit_request::{Partition, Topic};
    let partitions = vec![Partition { committed_offset: offset, ..Default::default() }];
    let request = wire::TxnOffsetCommitRequest {
        transactional_id: producer.transactional_id,
        group_id: group_id(group),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        generation_id_or_member_epoch: -1,
        topics: vec![Topic { name: TOPIC.into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    let version = if producer.is_version_2 { 5 } else { 4 };
    call(&request, version, move |response| committed(id, response.topics[0].partitions[0].error_code))
}

fn ask_offset(id: u64, group: u32) -> Call {
    let topics =
        Some(vec![wire::offset_fetch_request::Topic { name: TOPIC.into(), partition_indexes: vec![0] }]);
    let request = wire::OffsetFetchRequest {
        groups: Vec::new(),
        group_id: group_id(group),
        topics,
        require_stable: true,
    };
    call(&request, 7, move |response| {
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        let found = found.filter(|found| response.error_code == 0 && found.error_code == 0);
        Message::ToldOffset { id, offset: found.map(|found| found.committed_offset) }
    })
}
