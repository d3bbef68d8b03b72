//! Writes records with `acks=all`, as an idempotent producer.
//!
//! A request borrows one of its user's producer IDs and has one batch per partition in flight. So it can send a batch again when a
//! leader moves or a connection breaks, and the log still has the batch once. `queue.rs` decides what each response means.

mod queue;
pub(crate) mod sequences;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_api::BrokerContext;
use ottla_api::authorization::Operation;
use ottla_api::identity::Identity;
use ottla_api::quotas::QuotaKind;
use ottla_api::relay::CLIENT_ID;
use ottla_metadata::image::{TopicId, TopicImage};
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::produce_request::{PartitionData, TopicData};
use ottla_wire::messages::{
    InitProducerIdRequest, MetadataRequest, ProduceRequest, ProduceResponse, metadata_request,
};
use ottla_wire::partitioner::partition_of_key;
use ottla_wire::records::BatchOptions;
use tokio::time::{Instant, sleep};

use self::queue::Queue;
use self::sequences::Producer;
use crate::client::{Client, no_topic, partition_of, retry};
use crate::error::{Code, RestError, Result, check};
use crate::limits::{IDLE_PRODUCERS_MAX, PATIENCE, RETRY_PAUSE, SEQUENCES_MAX};
use crate::throttle::Quota;

/// It names topics by ID, so a retry never reaches a new topic with the same name.
const PRODUCE_VERSION: i16 = 13;
const INIT_PRODUCER_ID_VERSION: i16 = 4;
const METADATA_VERSION: i16 = 12;
/// How long a leader waits for its followers in one attempt.
const REPLICATION_TIMEOUT_MS: i32 = 10_000;
/// About what a record or a header takes in memory beside its bytes, which is more than it takes in a batch.
const OVERHEAD_BYTES: usize = 64;

/// A record to write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewRecord {
    /// `None`: the key decides, or chance if there is no key.
    pub partition: Option<i32>,
    /// Null and empty are different.
    pub key: Option<Bytes>,
    /// `None` is a tombstone.
    pub value: Option<Bytes>,
    /// In order; names can repeat.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// `None`: now.
    pub timestamp_ms: Option<i64>,
}

impl NewRecord {
    pub(crate) fn bytes(&self) -> usize {
        let length = |field: Option<&Bytes>| field.map_or(0, Bytes::len);
        let headers =
            self.headers.iter().map(|(name, value)| OVERHEAD_BYTES + name.len() + length(value.as_ref()));
        OVERHEAD_BYTES + length(self.key.as_ref()) + length(self.value.as_ref()) + headers.sum::<usize>()
    }
}

/// Where a record is, now that all in-sync replicas have it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Produced {
    /// The partition.
    pub partition: i32,
    /// The offset in the partition.
    pub offset: i64,
}

/// Where a record is and its timestamp in milliseconds, or why it was not acknowledged.
pub(crate) type Outcome = Result<(Produced, i64)>;

/// Writes one record to a topic that exists, with the rights and quotas of `identity`.
///
/// After an error, the record is not in the log, unless the message begins with "the outcome is unknown".
pub async fn produce_one(
    context: &Arc<BrokerContext>,
    identity: &Identity,
    topic: &str,
    record: NewRecord,
) -> std::result::Result<Produced, RestError> {
    let client = Client::new(context, identity.clone());
    let place = client.admit().await?;
    let topic = client.topic(Operation::Write, topic).await?;
    // In a task, so that the throttle time is noted even if the caller gives up. It ends by its own deadline.
    let writing = tokio::spawn(async move {
        let _place = place;
        write(&client, &topic, vec![record]).await.pop()
    });
    let outcome = writing.await.ok().flatten().ok_or_else(|| queue::unknown(&RestError::stopping()))?;
    outcome.map(|(produced, _)| produced)
}

/// The topic that a client wants to write to. It is created if a Kafka producer's request would create it.
pub(crate) async fn writable_topic(client: &Client, name: &str) -> Result<TopicImage> {
    client.may(Operation::Write, name)?;
    let options = &client.context.options;
    if options.auto_create_topics_enable && client.image().topic_by_name(name).is_none() {
        let topics = Some(vec![metadata_request::Topic { name: Some(name.into()), ..Default::default() }]);
        let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
        client.slow_down(client.ask(options.node_id, &request, METADATA_VERSION).await?.throttle_time_ms);
    }
    client.topic(Operation::Write, name).await
}

/// Writes records, and returns their outcomes in the same order.
pub(crate) async fn write(client: &Client, topic: &TopicImage, records: Vec<NewRecord>) -> Vec<Outcome> {
    let outcomes = match borrow_producer(client).await {
        Ok(producer) => write_as(client, producer, topic, records).await,
        Err(error) => vec![Err(error); records.len()],
    };
    let written = outcomes.iter().flatten().count();
    client.node.metrics.produced_records.inc_by(written as u64);
    client.node.metrics.failed_records.inc_by((outcomes.len() - written) as u64);
    outcomes
}

async fn borrow_producer(client: &Client) -> Result<Producer> {
    if let Some(producer) = client.user.idle_producers.lock().pop() {
        return Ok(producer);
    }
    let request = InitProducerIdRequest {
        transactional_id: None,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    retry(|| async {
        let response = client.ask(client.context.options.node_id, &request, INIT_PRODUCER_ID_VERSION).await?;
        client.slow_down(response.throttle_time_ms);
        check(response.error_code)?;
        Ok(Producer { id: response.producer_id, epoch: response.producer_epoch, sequences: HashMap::new() })
    })
    .await
}

async fn write_as(
    client: &Client,
    mut producer: Producer,
    topic: &TopicImage,
    records: Vec<NewRecord>,
) -> Vec<Outcome> {
    let bytes = records.iter().map(NewRecord::bytes).sum();
    let mut queues = client.compute_linear(bytes, || distribute(&producer, topic, records)).await;
    let deadline = Instant::now() + PATIENCE;
    while !queues.values().all(Queue::is_done) && Instant::now() < deadline {
        send_round(client, topic, &mut queues, deadline).await;
        if queues.values().any(Queue::is_retrying) {
            sleep(RETRY_PAUSE).await;
        }
    }
    let (mut outcomes, mut is_reusable) = (Vec::new(), true);
    for (partition, queue) in queues {
        let (sequence, finished) = queue.finish();
        outcomes.extend(finished);
        match sequence {
            Some(0) => drop(producer.sequences.remove(&(topic.id, partition))),
            Some(sequence) => drop(producer.sequences.insert((topic.id, partition), sequence)),
            None => is_reusable = false,
        }
    }
    outcomes.sort_unstable_by_key(|(place, _)| *place);
    let mut idle = client.user.idle_producers.lock();
    let sequences: usize = idle.iter().chain([&producer]).map(|one| one.sequences.len()).sum();
    if is_reusable && idle.len() < IDLE_PRODUCERS_MAX && sequences <= SEQUENCES_MAX {
        idle.push(producer);
    }
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

/// Puts each record into the queue of its partition. Those without a key stay together, in a partition that has a leader.
fn distribute(producer: &Producer, topic: &TopicImage, records: Vec<NewRecord>) -> BTreeMap<i32, Queue> {
    let count = topic.partitions.len();
    let from_anywhere = topic.partitions.iter().enumerate().cycle().skip(rand::random_range(0..count.max(1)));
    let keyless = from_anywhere
        .take(count)
        .find(|(_, partition)| partition.leader.is_some())
        .map_or(0, |(index, _)| index);
    let (mut queues, now_ms) = (BTreeMap::new(), BrokerContext::now_ms());
    for (place, record) in records.into_iter().enumerate() {
        let by_key = || record.key.as_ref().map_or(keyless, |key| partition_of_key(key, count));
        let partition = record.partition.unwrap_or_else(|| i32::try_from(by_key()).unwrap_or(0));
        let queue = queues.entry(partition).or_insert_with(|| {
            let base_sequence = producer.sequences.get(&(topic.id, partition)).copied().unwrap_or(0);
            Queue::new(
                BatchOptions {
                    producer_id: producer.id,
                    producer_epoch: producer.epoch,
                    base_sequence,
                    ..Default::default()
                },
                now_ms,
            )
        });
        queue.push(place, record);
    }
    queues
}

/// Sends the next batch of each partition, to all leaders at the same time.
async fn send_round(
    client: &Client,
    topic: &TopicImage,
    queues: &mut BTreeMap<i32, Queue>,
    deadline: Instant,
) {
    let image = client.image();
    let current = image.topic_by_id(topic.id).ok_or_else(|| no_topic(&topic.name));
    let mut by_leader: BTreeMap<i32, BTreeMap<i32, &mut Queue>> = BTreeMap::new();
    for (index, queue) in queues.iter_mut().filter(|(_, queue)| !queue.is_done()) {
        match current.clone().and_then(|topic| partition_of(topic, *index)).map(|partition| partition.leader)
        {
            Ok(Some(leader)) => drop(by_leader.entry(leader.0).or_default().insert(*index, queue)),
            Ok(None) => queue.failed(ErrorCode::LeaderNotAvailable.into()),
            Err(error) => queue.give_up(&error),
        }
    }
    join_all(
        by_leader.into_iter().map(|(leader, queues)| send_to(client, leader, topic.id, queues, deadline)),
    )
    .await;
}

async fn send_to(
    client: &Client,
    leader: i32,
    topic: TopicId,
    mut queues: BTreeMap<i32, &mut Queue>,
    deadline: Instant,
) {
    let bytes = queues.values_mut().map(|queue| queue.choose_batch()).sum();
    let mut partition_data = Vec::new();
    client
        .compute_linear(bytes, || {
            for (index, queue) in &queues {
                partition_data
                    .push(PartitionData { index: *index, records: queue.batch().map(Records::Bytes) });
            }
        })
        .await;
    let topic_data = vec![TopicData { topic_id: topic.0, partition_data, ..Default::default() }];
    let request =
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: REPLICATION_TIMEOUT_MS, topic_data };
    let error = match send_within_quota(client, leader, &request, bytes, deadline).await {
        Ok(response) => {
            for answer in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
                if let Some(queue) = queues.remove(&answer.index) {
                    queue.answered(answer);
                }
            }
            Code::NO_BROKER.because(format!("broker {leader} did not respond for this partition"))
        }
        Err(error) => error,
    };
    for queue in queues.into_values() {
        queue.failed(error.clone());
    }
}

async fn send_within_quota(
    client: &Client,
    broker: i32,
    request: &ProduceRequest,
    bytes: usize,
    deadline: Instant,
) -> Result<ProduceResponse> {
    let (throttle, quota) = (&client.user.throttle, Quota::Produce { broker });
    let _share =
        match client.context.quotas.burst_bytes(QuotaKind::Produce, &client.identity.principal, CLIENT_ID) {
            usize::MAX => None,
            burst_bytes => {
                let share = throttle.share(bytes, burst_bytes, deadline).await?;
                throttle.wait(quota, deadline).await?;
                Some(share)
            }
        };
    let response = client.ask(broker, request, PRODUCE_VERSION).await?;
    throttle.note(quota, response.throttle_time_ms);
    Ok(response)
}
