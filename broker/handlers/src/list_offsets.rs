//! ListOffsets 1-11: returns the offset for a time, the first or last offset, or the offset with the newest timestamp.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_link::log_limit::LogLimit;
use ottla_metadata::image::LeaderEpoch;
use ottla_partitions::{Isolation, OffsetQuery, OffsetSearch};
use ottla_security::turns::{Asker, Capacity};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::list_offsets_request::{Partition as AskedPartition, Topic as Asked};
use ottla_wire::messages::list_offsets_response::{Partition, Topic};
use ottla_wire::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_wire::text::Text;
use tokio::runtime::Handle;

use super::{Answer, Call};

/// After so much time, a client's search lets those of others go on.
const TURN_MAX: Duration = Duration::from_millis(100);
/// Searches that have begun. Each keeps a thread while it waits for its next turn. If they had all 512 threads for blocking work, the
/// search whose turn it is could not begin, and none would ever go on.
static BEGUN: LazyLock<Capacity> = LazyLock::new(|| Capacity::new(128));

/// A search that waits for tiered storage looks again after this time, and then twice as long each time, up to the maximum.
const DOWNLOAD_CHECK_MIN: Duration = Duration::from_millis(5);
const DOWNLOAD_CHECK_MAX: Duration = Duration::from_millis(200);

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The replica ID with which a tool asks any replica about its own log.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// From this version on a client knows `OFFSET_NOT_AVAILABLE`.
const NOT_AVAILABLE_FROM: i16 = 5;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: ListOffsetsRequest) -> Answer {
    let isolation =
        if request.isolation_level == 1 { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
    let is_consumer = request.replica_id < 0;
    let asking = Asking {
        context: Arc::clone(context),
        access: context.access(&call),
        version: call.version,
        isolation: is_consumer.then_some(isolation),
        is_debugging: request.replica_id == DEBUGGING_REPLICA_ID,
    };
    let searches = |timestamp| timestamp >= 0 || timestamp == MAX_TIMESTAMP;
    if !request.topics.iter().flat_map(|topic| &topic.partitions).any(|asked| searches(asked.timestamp)) {
        return call.ready(&answer(&asking, &request, &mut || {}));
    }
    let (asking, asker) = (Arc::new(asking), Asker::from(&call));
    let patience_ms = asking.context.replicas.current_number("remote.list.offsets.request.timeout.ms");
    let own_ms = u64::try_from(request.timeout_ms).ok().filter(|own_ms| *own_ms > 0);
    let patience = Duration::from_millis(own_ms.map_or(patience_ms, |own_ms| own_ms.min(patience_ms)));
    call.waiting(async move {
        let (began, request) = (Instant::now(), Arc::new(request));
        let mut response = search(&asking, &asker, Arc::clone(&request)).await;
        // Nobody holds a turn while records are downloaded from tiered storage.
        let mut pause = DOWNLOAD_CHECK_MIN;
        let mut waiting = still_downloading(&request, &response);
        while let Some(rest) = waiting {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(DOWNLOAD_CHECK_MAX);
            let later = if began.elapsed() < patience {
                search(&asking, &asker, Arc::clone(&rest)).await
            } else {
                refuse_all(&rest, ErrorCode::RequestTimedOut)
            };
            waiting = still_downloading(&rest, &later);
            let open = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            let later = later.topics.into_iter().flat_map(|topic| topic.partitions);
            for (open, later) in open.filter(|answer| is_downloading(answer)).zip(later) {
                *open = later;
            }
        }
        response
    })
}

/// To find a time, the broker may have to decompress a whole batch, and 50 bytes can ask for that. So this runs on a thread that serves no
/// clients, and clients take turns.
async fn search(
    asking: &Arc<Asking>,
    asker: &Asker,
    request: Arc<ListOffsetsRequest>,
) -> ListOffsetsResponse {
    let (asking, asked) = (Arc::clone(asking), Arc::clone(&request));
    let first = asking.context.searches.first_in_queue(asker).await;
    let begun = BEGUN.take(asker).await;
    let mut turn = asking.context.searches.next(asker).await.ok();
    let asker = asker.clone();
    let answered = tokio::task::spawn_blocking(move || {
        // The turn lasts as long as the search, even if the client has gone.
        let _places = (first, begun);
        let (runtime, mut began) = (Handle::current(), Instant::now());
        // A request can ask for thousands of searches, and one search can go over gigabytes: others come in between.
        let mut let_others_search = || {
            if began.elapsed() >= TURN_MAX {
                drop(turn.take());
                turn = runtime.block_on(asking.context.searches.next(&asker)).ok();
                began = Instant::now();
            }
        };
        answer(&asking, &asked, &mut let_others_search)
    });
    answered.await.unwrap_or_else(|error| {
        static FAILED: LogLimit = LogLimit::of_events();
        if let Some(left_out) = FAILED.line(&()) {
            tracing::error!(%error, left_out, "cannot search for offsets by timestamp");
        }
        refuse_all(&request, ErrorCode::UnknownServerError)
    })
}

fn is_downloading(answer: &Partition) -> bool {
    answer.error_code == ErrorCode::ReplicaNotAvailable.code()
}

/// The part of a request whose searches wait for tiered storage.
fn still_downloading(
    request: &ListOffsetsRequest,
    response: &ListOffsetsResponse,
) -> Option<Arc<ListOffsetsRequest>> {
    let open = request.topics.iter().zip(&response.topics).filter_map(|(topic, answers)| {
        let open =
            topic.partitions.iter().zip(&answers.partitions).filter(|(_, answer)| is_downloading(answer));
        let partitions: Vec<_> = open.map(|(asked, _)| asked.clone()).collect();
        (!partitions.is_empty()).then(|| Asked { name: topic.name.clone(), partitions })
    });
    let topics: Vec<_> = open.collect();
    (!topics.is_empty()).then(|| Arc::new(ListOffsetsRequest { topics, ..Default::default() }))
}

fn refused(asked: &AskedPartition, error: ErrorCode) -> Partition {
    Partition { partition_index: asked.partition_index, error_code: error.code(), ..Default::default() }
}

fn refuse_all(request: &ListOffsetsRequest, error: ErrorCode) -> ListOffsetsResponse {
    let refuse = |topic: &Asked| Topic {
        name: topic.name.clone(),
        partitions: topic.partitions.iter().map(|asked| refused(asked, error)).collect(),
    };
    ListOffsetsResponse { topics: request.topics.iter().map(refuse).collect(), ..Default::default() }
}

/// `between`: called before each search, and between the steps of a long one.
fn answer(asking: &Asking, request: &ListOffsetsRequest, between: &mut dyn FnMut()) -> ListOffsetsResponse {
    let repeated = repeated(&request.topics);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        topics.push(list(asking, repeated.get(&topic.name), topic, between));
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

/// Who asks, and how.
struct Asking {
    context: Arc<BrokerContext>,
    access: Access,
    version: i16,
    /// `None`: a follower.
    isolation: Option<Isolation>,
    is_debugging: bool,
}

/// By topic, the partitions that the request names more than once.
fn repeated(topics: &[Asked]) -> HashMap<Text, HashSet<i32>> {
    let mut seen: HashMap<&Text, HashSet<i32>> = HashMap::new();
    let mut repeated: HashMap<Text, HashSet<i32>> = HashMap::new();
    for topic in topics {
        let seen = seen.entry(&topic.name).or_default();
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        let again: Vec<i32> = indexes.filter(|index| !seen.insert(*index)).collect();
        if !again.is_empty() {
            repeated.entry(topic.name.clone()).or_default().extend(again);
        }
    }
    repeated
}

fn list(asking: &Asking, repeated: Option<&HashSet<i32>>, topic: &Asked, between: &mut dyn FnMut()) -> Topic {
    let Asking { context, access, version, isolation, is_debugging } = asking;
    let (version, isolation) = (*version, *isolation);
    let replicas = access
        .topic(Operation::Describe, &topic.name)
        .and_then(|()| context.replicas.topic_by_name(&topic.name).ok_or(ErrorCode::UnknownTopicOrPartition));
    let partitions = topic
        .partitions
        .iter()
        .map(|asked| {
            between();
            let found = if repeated.is_some_and(|repeated| repeated.contains(&asked.partition_index)) {
                Err(ErrorCode::InvalidRequest)
            } else {
                replicas
                    .as_ref()
                    .map_err(|code| *code)
                    .and_then(|topic| topic.partition(asked.partition_index))
                    .and_then(|partition| {
                        let query = query(asked.timestamp, version)?;
                        let search = if *is_debugging {
                            OffsetSearch::of_replica(query, LeaderEpoch(asked.current_leader_epoch))
                        } else {
                            OffsetSearch::new(query, isolation, LeaderEpoch(asked.current_leader_epoch))
                        };
                        partition.reader().search_offset(search, &mut *between)
                    })
                    .map_err(|code| told(code, version))
            };
            match found {
                Ok(found) => Partition {
                    partition_index: asked.partition_index,
                    timestamp: found.timestamp,
                    offset: found.offset.0,
                    leader_epoch: found.leader_epoch.0,
                    ..Default::default()
                },
                Err(error) => refused(asked, error),
            }
        })
        .collect();
    Topic { name: topic.name.clone(), partitions }
}

/// `OFFSET_NOT_AVAILABLE` (KIP-207) as clients from before know it.
fn told(code: ErrorCode, version: i16) -> ErrorCode {
    match code {
        ErrorCode::OffsetNotAvailable if version < NOT_AVAILABLE_FROM => ErrorCode::LeaderNotAvailable,
        other => other,
    }
}

/// What a timestamp asks for.
fn query(timestamp: i64, version: i16) -> Result<OffsetQuery, ErrorCode> {
    let since = match timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => 0,
    };
    if version < since {
        return Err(ErrorCode::UnsupportedVersion);
    }
    Ok(match timestamp {
        LATEST => OffsetQuery::Latest,
        EARLIEST => OffsetQuery::Earliest,
        EARLIEST_LOCAL => OffsetQuery::EarliestLocal,
        MAX_TIMESTAMP => OffsetQuery::MaxTimestamp,
        LATEST_TIERED => OffsetQuery::LatestTiered,
        EARLIEST_PENDING_UPLOAD => OffsetQuery::EarliestPendingUpload,
        time if time >= 0 => OffsetQuery::AtOrAfter(time),
        _ => return Err(ErrorCode::UnsupportedVersion),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_asked_for_is_known_from_its_version_on() {
        assert_eq!(query(LATEST, 1), Ok(OffsetQuery::Latest));
        assert_eq!(query(EARLIEST_LOCAL, 8), Ok(OffsetQuery::EarliestLocal));
        assert_eq!(query(LATEST_TIERED, 9), Ok(OffsetQuery::LatestTiered));
        for (timestamp, version) in
            [(MAX_TIMESTAMP, 6), (EARLIEST_LOCAL, 7), (LATEST_TIERED, 8), (-6, 10), (-7, 11)]
        {
            assert_eq!(query(timestamp, version), Err(ErrorCode::UnsupportedVersion), "{timestamp}");
        }
    }

    #[test]
    fn old_clients_are_told_that_there_is_no_leader_yet() {
        assert_eq!(told(ErrorCode::OffsetNotAvailable, 4), ErrorCode::LeaderNotAvailable);
        assert_eq!(told(ErrorCode::OffsetNotAvailable, 5), ErrorCode::OffsetNotAvailable);
        assert_eq!(told(ErrorCode::NotLeaderOrFollower, 4), ErrorCode::NotLeaderOrFollower);
    }
}
