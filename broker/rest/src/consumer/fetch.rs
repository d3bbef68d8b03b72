//! Asks the leaders of partitions for records and offsets. Nothing is fetched ahead, so an idle consumer holds no records.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, fetch_request, list_offsets_request,
};
use ottla_wire::records::Aborted;
use rand::seq::SliceRandom;
use tokio::time::{Instant, timeout_at};

use super::page::{Fetched, Page};
use super::{Offsets, TopicPartition, by_topic};
use crate::client::{Client, Held, retry};
use crate::error::{Result, check};
use crate::format::Format;
use crate::limits::READ_BYTES_MAX;
use crate::throttle::Quota;

/// The newest version that names topics.
const FETCH_VERSION: i16 = 12;
const LIST_OFFSETS_VERSION: i16 = 7;
/// How long the only leader may wait for records. After that, the read notices seeks and rebalances.
const WAIT_ALONE: Duration = Duration::from_millis(500);
/// How long each of several leaders may wait. Records of one wait for the others, because giving up a fetch costs its connection.
const WAIT_TOGETHER: Duration = Duration::from_millis(100);
/// A read goes on without a leader that is silent for this long.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// With the numbers of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Isolation {
    Uncommitted = 0,
    Committed = 1,
}

/// An end of a partition, with the timestamp that asks for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Edge {
    Beginning = -2,
    End = -1,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadOptions {
    pub(crate) format: Format,
    pub(crate) isolation: Isolation,
    pub(crate) bytes_min: i32,
    /// Of keys and values.
    pub(crate) bytes_max: usize,
}

/// Leaves out partitions that have no leader.
fn by_leader<'a>(
    client: &Client,
    partitions: impl Iterator<Item = &'a TopicPartition>,
) -> BTreeMap<i32, Vec<&'a TopicPartition>> {
    let (image, mut leaders) = (client.image(), BTreeMap::<_, Vec<_>>::new());
    for partition in partitions {
        if let Some(leader) =
            image.topic_by_name(&partition.0).and_then(|topic| image.partition(topic.id, partition.1)?.leader)
        {
            leaders.entry(leader.0).or_default().push(partition);
        }
    }
    leaders
}

/// Reads what is there, or else waits a moment for more. Trouble that passes by itself gives an empty page.
pub(crate) async fn read(
    client: &Client,
    offsets: &Offsets,
    options: ReadOptions,
    deadline: Instant,
) -> Page {
    if !client.has_room(READ_BYTES_MAX) {
        return Page::default();
    }
    let leaders = by_leader(client, offsets.keys());
    let waits: &[Duration] = match leaders.len() {
        1 => &[WAIT_ALONE],
        _ if options.bytes_min > 1 => &[WAIT_TOGETHER],
        _ => &[Duration::ZERO, WAIT_TOGETHER],
    };
    let share = ReadOptions { bytes_max: options.bytes_max.div_ceil(leaders.len().max(1)), ..options };
    let (mut page, mut fetched, mut held) = (Page::default(), Vec::new(), Held::default());
    for wait in waits {
        let wait = deadline.saturating_duration_since(Instant::now()).min(*wait);
        let mut responses = FuturesUnordered::new();
        for (leader, partitions) in &leaders {
            responses.push(fetch(client, *leader, fetch_request(partitions.clone(), offsets, share, wait)));
        }
        let silent_at = Instant::now() + SILENCE_MAX;
        while let Ok(Some(response)) = timeout_at(silent_at, responses.next()).await {
            let before = fetched.len();
            sort_response(response.unwrap_or_default(), offsets, &mut fetched, &mut page);
            if client.hold(&mut held, fetched.iter().map(|one| one.batches.len()).sum()).is_err() {
                fetched.truncate(before);
            }
        }
        if !fetched.is_empty() || !page.errors.is_empty() || !responses.is_empty() {
            break;
        }
    }
    if !fetched.is_empty() {
        // The page may not have room for all, and no partition should always come last.
        fetched.shuffle(&mut rand::rng());
        page.fill(client, fetched, held, options).await;
    }
    page
}

fn fetch_request(
    mut partitions: Vec<&TopicPartition>,
    offsets: &Offsets,
    options: ReadOptions,
    wait: Duration,
) -> FetchRequest {
    // A leader fills its response in the order of the request.
    let first = rand::random_range(0..partitions.len().max(1));
    partitions.rotate_left(first);
    let max_bytes = i32::try_from(options.bytes_max).unwrap_or(i32::MAX);
    let topics = by_topic(partitions.into_iter().filter_map(|partition| {
        let entry = fetch_request::Partition {
            partition: partition.1,
            fetch_offset: *offsets.get(partition)?,
            partition_max_bytes: max_bytes,
            ..Default::default()
        };
        Some((partition, entry))
    }));
    FetchRequest {
        replica_id: -1,
        max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(0),
        min_bytes: options.bytes_min.min(max_bytes),
        max_bytes,
        isolation_level: options.isolation as i8,
        session_epoch: -1,
        topics: topics
            .map(|(topic, partitions)| fetch_request::Topic { topic, partitions, ..Default::default() })
            .collect(),
        ..Default::default()
    }
}

/// A leader sends no records to a user above its quota, so fetches in parallel gain nothing.
async fn fetch(client: &Client, broker: i32, request: FetchRequest) -> Result<FetchResponse> {
    let (throttle, quota) = (&client.user.throttle, Quota::Fetch { broker });
    throttle.wait(quota, Instant::now()).await?;
    let response = client.ask(broker, &request, FETCH_VERSION).await?;
    throttle.note(quota, response.throttle_time_ms);
    Ok(response)
}

/// Puts the batches of a response into `fetched`, and its errors on the page.
fn sort_response(response: FetchResponse, offsets: &Offsets, fetched: &mut Vec<Fetched>, page: &mut Page) {
    for topic in response.responses {
        let name: std::sync::Arc<str> = topic.topic.as_str().into();
        for data in topic.partitions {
            let partition = (name.clone(), data.partition_index);
            let Some(&offset) = offsets.get(&partition) else { continue };
            match (check(data.error_code), data.records) {
                (Err(error), _) => page.fail(&partition, offset, error),
                (Ok(()), Some(Records::Bytes(batches))) if !batches.is_empty() => {
                    let aborted = Aborted::new(data.aborted_transactions.unwrap_or_default());
                    fetched.push(Fetched { partition, offset, batches, aborted });
                }
                _ => {}
            }
        }
    }
}

/// One attempt: the offsets that leaders have told, and an error if any is missing.
pub(super) async fn list_offsets(
    client: &Client,
    partitions: &[TopicPartition],
    edge: Edge,
    isolation: Isolation,
) -> (Offsets, Result<()>) {
    let (mut offsets, mut failure) = (Offsets::new(), ErrorCode::LeaderNotAvailable.into());
    for (leader, partitions) in by_leader(client, partitions.iter()) {
        let entry = |partition_index| list_offsets_request::Partition {
            partition_index,
            current_leader_epoch: -1,
            timestamp: edge as i64,
        };
        let topics = by_topic(partitions.into_iter().map(|partition| (partition, entry(partition.1))))
            .map(|(name, partitions)| list_offsets_request::Topic { name, partitions })
            .collect();
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: isolation as i8,
            topics,
            ..Default::default()
        };
        let Ok(response) = client.ask(leader, &request, LIST_OFFSETS_VERSION).await else { continue };
        client.slow_down(response.throttle_time_ms);
        for topic in response.topics {
            for one in topic.partitions {
                match check(one.error_code) {
                    Ok(()) => {
                        offsets.insert((topic.name.as_str().into(), one.partition_index), one.offset);
                    }
                    Err(error) => {
                        failure = error
                            .about(format_args!("partition {} of \"{}\"", one.partition_index, topic.name));
                    }
                }
            }
        }
    }
    let outcome = if offsets.len() == partitions.len() { Ok(()) } else { Err(failure) };
    (offsets, outcome)
}

/// The offsets at one end of all these partitions.
pub(crate) async fn edges_of(
    client: &Client,
    partitions: &[TopicPartition],
    edge: Edge,
    isolation: Isolation,
) -> Result<Offsets> {
    retry(|| async {
        let (offsets, outcome) = list_offsets(client, partitions, edge, isolation).await;
        outcome.map(|()| offsets)
    })
    .await
}

pub(crate) async fn edge_of(
    client: &Client,
    partition: &TopicPartition,
    edge: Edge,
    isolation: Isolation,
) -> Result<i64> {
    let offsets = edges_of(client, std::slice::from_ref(partition), edge, isolation).await?;
    offsets.get(partition).copied().ok_or_else(|| ErrorCode::LeaderNotAvailable.into())
}
