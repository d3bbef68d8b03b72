//! Asks brokers that led a partition earlier whether they know that this broker leads it now. Until they do, they answer clients
//! from their old state, and this leader commits nothing new (`broker/replica/src/predecessors.rs`).
//!
//! The question is a fetch with the new leader epoch, which every version understands: a broker that does not know the epoch
//! answers UNKNOWN_LEADER_EPOCH. Most earlier leaders are never asked, because they already follow this broker and fetch from it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_ids::{BrokerId, LeaderEpoch};
use ottla_replica::Input;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{FetchRequest, fetch_request};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::fetcher::FETCH_VERSION;
use super::peer::{Peer, PeerError};
use crate::manager::ReplicaManager;
use crate::shared::PartitionId;

/// Who follows this broker has fetched by then.
const GRACE: Duration = Duration::from_millis(5);
/// Between two questions to a broker that did not know the epoch.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// So long a broker is asked; then the next tick of the partitions begins again.
const PATIENCE: Duration = Duration::from_secs(1);

/// Partitions that a broker is asked about, with the epoch in which this one leads them.
type Questions = BTreeMap<PartitionId, LeaderEpoch>;

/// Asks until cancelled.
pub async fn run(manager: Arc<ReplicaManager>, stop: CancellationToken) {
    stop.run_until_cancelled(ask_all(&manager)).await;
}

async fn ask_all(manager: &Arc<ReplicaManager>) {
    // Those that are still under way end with it.
    let mut running = JoinSet::new();
    loop {
        let asked = manager.shared().predecessors.take().await;
        tokio::time::sleep(GRACE).await;
        while running.try_join_next().is_some() {}
        for (broker, questions) in by_broker(manager, asked.into_keys()) {
            let manager = Arc::clone(manager);
            running.spawn(async move {
                let asking = ask(&manager, broker, questions);
                if let Ok(Err(error)) = tokio::time::timeout(PATIENCE, asking).await {
                    tracing::debug!(broker = broker.0, %error, "cannot query a broker that previously led partitions");
                }
            });
        }
    }
}

fn by_broker(
    manager: &ReplicaManager,
    asked: impl Iterator<Item = PartitionId>,
) -> BTreeMap<BrokerId, Questions> {
    let mut questions: BTreeMap<BrokerId, Questions> = BTreeMap::new();
    for id in asked {
        let Some(partition) = manager.by_id(id) else { continue };
        let (leader_epoch, brokers) = partition.predecessors();
        for broker in brokers {
            questions.entry(broker).or_default().insert(id, leader_epoch);
        }
    }
    questions
}

/// Asks one broker until it knows of all of them.
async fn ask(manager: &ReplicaManager, broker: BrokerId, mut questions: Questions) -> Result<(), PeerError> {
    let Some((host, port)) = manager.broker_endpoint(broker) else { return Ok(()) };
    let options = &manager.shared().options;
    let client_id = format!("broker-{}-successor", options.broker_id);
    let mut peer = Peer::connect(&host, port, &client_id, PATIENCE, &options.peer_security).await?;
    while !questions.is_empty() {
        let answer = peer.call(&request(manager, &questions), FETCH_VERSION).await?;
        for topic in answer.responses {
            for partition in topic.partitions {
                let id = PartitionId { topic_id: topic.topic_id, index: partition.partition_index };
                if !knows(ErrorCode::from_code(partition.error_code)) {
                    continue;
                }
                let Some(leader_epoch) = questions.remove(&id) else { continue };
                if let Some(partition) = manager.by_id(id) {
                    partition.report(Input::PredecessorSettled { broker, leader_epoch });
                }
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

/// Whether an answer is one of a broker that does not take itself for the leader of an earlier epoch.
fn knows(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::KafkaStorageError
    )
}

/// A fetch of nothing, outside of any session.
fn request(manager: &ReplicaManager, questions: &Questions) -> FetchRequest {
    let shared = manager.shared();
    let mut request = FetchRequest { session_id: 0, session_epoch: -1, ..FetchRequest::default() };
    request.replica_state.replica_id = shared.options.broker_id.0;
    request.replica_state.replica_epoch = shared.grant.broker_epoch();
    // Sorted by topic: the partitions of one share its entry.
    for (id, leader_epoch) in questions {
        let partition = fetch_request::Partition {
            partition: id.index,
            current_leader_epoch: leader_epoch.0,
            last_fetched_epoch: -1,
            ..Default::default()
        };
        match request.topics.last_mut() {
            Some(topic) if topic.topic_id == id.topic_id => topic.partitions.push(partition),
            _ => request.topics.push(fetch_request::Topic {
                topic_id: id.topic_id,
                partitions: vec![partition],
                ..Default::default()
            }),
        }
    }
    request
}
