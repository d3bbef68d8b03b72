//! Partitions whose next records are only in tiered storage. Each has to ask the leader where to start, and then needs several syncs. A new
//! broker can have thousands of them, so they ask beside the fetcher, a few at a time, and topics take turns.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_ids::BrokerId;
use ottla_tier::exchange::{Answer, Question};
use tokio::task::JoinSet;

use super::peer::{Peer, PeerError};
use crate::manager::ReplicaManager;
use crate::shared::PartitionId;
use crate::tier::follower::{Asking, STARTS_MAX, ask_on, connect};
use crate::topic_queue::TopicQueue;

/// Where a partition starts, or why the leader has not said it.
pub(super) type Answered = (PartitionId, Result<(Question, Answer), String>);

/// The questions of a request, and its connection with the answers.
type Exchange = (Vec<Asking>, Result<(Peer, Vec<Answer>), PeerError>);

/// Those of one fetcher. Nobody may fetch them: a late answer would remove records that the leader counts on.
#[derive(Default)]
pub(super) struct BehindStore {
    /// Those that have not asked yet.
    waiting: TopicQueue,
    /// At most one.
    request: JoinSet<Exchange>,
    /// Those in the request that still want their answers.
    asked: HashSet<PartitionId>,
    /// Those whose answers wait for the disk.
    starting: HashSet<PartitionId>,
    /// Stays open between two requests.
    peer: Option<Peer>,
}

impl BehindStore {
    pub(super) fn add(&mut self, id: PartitionId) {
        self.forget(id);
        self.waiting.push(id);
    }

    /// The partition gets no answer, even if it has asked already. So it may be fetched again.
    pub(super) fn forget(&mut self, id: PartitionId) {
        self.waiting.remove(id);
        self.asked.remove(&id);
    }

    /// The partitions for the next request, if it is time for one. Each answer has the state of all producers, so the requests stay only
    /// one ahead of the disk.
    pub(super) fn take_turns(&mut self) -> Vec<PartitionId> {
        if self.waiting.is_empty() {
            self.peer = None;
            return Vec::new();
        }
        if !self.request.is_empty() || self.starting.len() > STARTS_MAX {
            return Vec::new();
        }
        std::iter::from_fn(|| self.waiting.pop()).take(STARTS_MAX).collect()
    }

    /// Sends the questions of the partitions that [`Self::take_turns`] has given.
    pub(super) fn ask(&mut self, manager: Arc<ReplicaManager>, leader: BrokerId, asking: Vec<Asking>) {
        self.asked = asking.iter().map(|(partition, _)| partition.id()).collect();
        let open = self.peer.take().filter(|peer| peer.is_to(manager.broker_endpoint(leader).as_ref()));
        self.request.spawn(async move {
            let answers = async {
                let mut peer = match open {
                    Some(peer) => peer,
                    None => connect(&manager, leader).await?,
                };
                let answers = ask_on(&mut peer, leader, &asking).await?;
                Ok((peer, answers))
            };
            let answers = answers.await;
            (asking, answers)
        });
    }

    /// Waits for the answers to the request; for ever if there is none. It is safe to cancel.
    pub(super) async fn next(&mut self) -> Vec<Answered> {
        // The task cannot panic, and it is only cancelled when the runtime ends.
        let Some(Ok((asking, answers))) = self.request.join_next().await else {
            return std::future::pending().await;
        };
        let asking = asking.into_iter().map(|(partition, question)| (partition.id(), question));
        let mut answered: Vec<Answered> = match answers {
            Ok((peer, answers)) => {
                self.peer = Some(peer);
                asking.zip(answers).map(|((id, question), answer)| (id, Ok((question, answer)))).collect()
            }
            Err(error) => asking.map(|(id, _)| (id, Err(error.to_string()))).collect(),
        };
        answered.retain(|(id, _)| self.asked.remove(id));
        self.starting.extend(answered.iter().filter(|(_, answer)| answer.is_ok()).map(|(id, _)| *id));
        answered
    }

    /// The partition's work for the disk is over, so it holds no answer.
    pub(super) fn left_disk(&mut self, id: PartitionId) {
        self.starting.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_small_topic_does_not_wait_for_all_partitions_of_a_large_one() {
        let id = |topic, index| PartitionId { topic_id: Uuid::from_u128(topic), index };
        let mut behind = BehindStore::default();
        for index in (0..100).rev() {
            behind.add(id(1, index));
        }
        behind.add(id(2, 0));
        behind.forget(id(1, 98));
        let turns = behind.take_turns();
        assert_eq!(turns.len(), STARTS_MAX);
        assert_eq!(turns[..4], [id(1, 99), id(2, 0), id(1, 97), id(1, 96)]);
    }
}
