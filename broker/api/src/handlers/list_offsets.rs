//! ListOffsets 1-11: returns the offset for a time, the first or last offset, or the offset with the newest timestamp.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_link::log_limit::LogLimit;
use ottla_partitions::{FoundOffset, Isolation, OffsetQuery};
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::list_offsets_request::{Partition as AskedPartition, Topic as Asked};
use ottla_wire::messages::list_offsets_response::{Partition, Topic};
use ottla_wire::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_wire::text::Text;
use tokio::runtime::Handle;

use super::authorization::{Access, Operation};
use super::{Answer, Call, Client, Dispatcher};
use crate::context::BrokerContext;

/// After so much time, a client's search lets those of others go on.
const TURN_MAX: Duration = Duration::from_millis(100);

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
/// The first offset on local disks: everything is local.
const EARLIEST_LOCAL: i64 = -4;
/// The last offset in, or on its way to, remote storage: there is none.
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The replica ID with which a tool asks any replica about its own log.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// From this version on a client knows `OFFSET_NOT_AVAILABLE`.
const NOT_AVAILABLE_FROM: i16 = 5;

pub(super) fn handle(
    dispatcher: &Dispatcher,
    _: &mut Client,
    call: Call,
    request: ListOffsetsRequest,
) -> Answer {
    let isolation =
        if request.isolation_level == 1 { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
    let is_consumer = request.replica_id < 0;
    let asking = Asking {
        context: Arc::clone(&dispatcher.context),
        access: dispatcher.context.access(&call),
        version: call.version,
        isolation: is_consumer.then_some(isolation),
        is_debugging: request.replica_id == DEBUGGING_REPLICA_ID,
    };
    let searches = |timestamp| timestamp >= 0 || timestamp == MAX_TIMESTAMP;
    if !request.topics.iter().flat_map(|topic| &topic.partitions).any(|asked| searches(asked.timestamp)) {
        return call.ready(&answer(&asking, &request, &mut || {}));
    }
    let (context, asker, request) = (Arc::clone(&dispatcher.context), Asker::from(&call), Arc::new(request));
    call.waiting(async move {
        // To find a time, the broker may have to decompress a whole batch, and 50 bytes can ask for that. So this runs on a thread that
        // serves no clients, and clients take turns.
        let first = context.searches.first_in_queue(&asker).await;
        let mut turn = context.searches.next().await.ok();
        let asked = Arc::clone(&request);
        let answered = tokio::task::spawn_blocking(move || {
            // The turn lasts as long as the search, even if the client has gone.
            let _first = first;
            let (runtime, mut began) = (Handle::current(), Instant::now());
            // A request can ask for thousands of searches: others come in between.
            let mut let_others_search = || {
                if began.elapsed() >= TURN_MAX {
                    drop(turn.take());
                    turn = runtime.block_on(context.searches.next()).ok();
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
    })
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

/// `between`: called before each search.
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
                        let list = |query| {
                            if *is_debugging {
                                partition.list_replica_offset(query, asked.current_leader_epoch)
                            } else {
                                partition.list_offset(query, isolation, asked.current_leader_epoch)
                            }
                        };
                        match query(asked.timestamp, version)? {
                            Some(query) => list(query),
                            // Of nothing, too, the leader tells.
                            None => list(OffsetQuery::Earliest).map(|_| FoundOffset::NONE),
                        }
                    })
                    .map_err(|code| told(code, version))
            };
            match found {
                Ok(found) => Partition {
                    partition_index: asked.partition_index,
                    timestamp: found.timestamp,
                    offset: found.offset,
                    leader_epoch: found.leader_epoch,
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

/// What a time stamp asks for; `None`: something of which there is none.
fn query(timestamp: i64, version: i16) -> Result<Option<OffsetQuery>, ErrorCode> {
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
    Ok(Some(match timestamp {
        LATEST => OffsetQuery::Latest,
        EARLIEST | EARLIEST_LOCAL => OffsetQuery::Earliest,
        MAX_TIMESTAMP => OffsetQuery::MaxTimestamp,
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => return Ok(None),
        time if time >= 0 => OffsetQuery::AtOrAfter(time),
        _ => return Err(ErrorCode::UnsupportedVersion),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_asked_for_is_known_from_its_version_on() {
        assert_eq!(query(LATEST, 1), Ok(Some(OffsetQuery::Latest)));
        assert_eq!(query(EARLIEST_LOCAL, 8), Ok(Some(OffsetQuery::Earliest)));
        assert_eq!(query(LATEST_TIERED, 9), Ok(None));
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
