//! How followers learn what is in the store. In each round they ask their leaders for new parts, on a connection of their own, so that
//! replication never waits for it. A follower that misses an answer only keeps its local records for longer (T3).
//!
//! In each leader epoch a follower asks for the whole index again, and the leader's parts replace its own. After an unclean election,
//! its own may belong to a history that is lost (T4).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_ids::{BrokerId, LeaderEpoch, Offset};
use ottla_link::Clock;
use ottla_link::log_limit::LogLimit;
use ottla_log::Past;
use ottla_replica::Input;
use ottla_tier::exchange::{Answer, Answers, Message, Question, Questions, Start};
use ottla_tier::{Folder, Part};
use ottla_tier_store::{StoreError, TierStore};
use ottla_wire::between_brokers::{Body, ReadTierIndexes};
use uuid::Uuid;

use super::leader::TierLeader;
use super::{on_disk, rounds};
use crate::manager::ReplicaManager;
use crate::partition::Partition;
use crate::partition::follower::{FetchPosition, FollowError};
use crate::replication::peer::{Peer, PeerError};
use crate::shared::PartitionId;

/// Questions in one request.
const QUESTIONS_MAX: usize = 1_000;
/// The same if they ask where to start: each answer has the state of all producers.
pub(crate) const STARTS_MAX: usize = 10;
/// Parts in one response, about 10 MB. The follower gets the rest in its next round.
const PARTS_MAX: usize = 100_000;
/// How long a follower waits for a response.
const PATIENCE: Duration = Duration::from_secs(10);

/// A partition, and what it asks its leader.
pub(crate) type Asking = (Arc<Partition>, Question);

pub(super) async fn run(manager: &Arc<ReplicaManager>, store: &TierStore) {
    let mut rounds = rounds(manager);
    loop {
        rounds.tick().await;
        let asked = Arc::clone(manager);
        for (leader, asking) in on_disk(move || questions_by_leader(&asked)).await.unwrap_or_default() {
            match ask(manager, leader, &asking).await {
                Ok(answers) => adopt(store, asking, answers).await,
                Err(error) => {
                    tracing::debug!(leader = leader.0, %error, "cannot ask a leader for its tier indexes");
                }
            }
        }
    }
}

fn questions_by_leader(manager: &ReplicaManager) -> BTreeMap<BrokerId, Vec<Asking>> {
    let mut by_leader: BTreeMap<BrokerId, Vec<Asking>> = BTreeMap::new();
    for partition in manager.partitions() {
        if !partition.is_leader()
            && partition.rules().tier().is_some()
            && let Some((leader, question)) = partition.as_tier_follower().question(false)
        {
            by_leader.entry(leader).or_default().push((partition, question));
        }
    }
    by_leader
}

/// Asks a broker, and returns one answer for each question.
async fn ask(
    manager: &ReplicaManager,
    leader: BrokerId,
    asking: &[Asking],
) -> Result<Vec<Answer>, PeerError> {
    ask_on(&mut connect(manager, leader).await?, leader, asking).await
}

/// Opens a connection for questions.
pub(crate) async fn connect(manager: &ReplicaManager, leader: BrokerId) -> Result<Peer, PeerError> {
    let (host, port) = manager.broker_endpoint(leader).ok_or_else(|| PeerError::Protocol {
        peer: leader.to_string(),
        what: "it has no address for other brokers".to_owned(),
    })?;
    let options = &manager.shared().options;
    let client_id = format!("broker-{}-tier", options.broker_id);
    Peer::connect(&host, port, &client_id, PATIENCE, &options.peer_security).await
}

/// As [`ask`], on an open connection.
pub(crate) async fn ask_on(
    peer: &mut Peer,
    leader: BrokerId,
    asking: &[Asking],
) -> Result<Vec<Answer>, PeerError> {
    let unexpected = |what: String| PeerError::Protocol { peer: leader.to_string(), what };
    let wants_start = asking.iter().any(|(_, question)| question.wants_start);
    let mut all = Vec::with_capacity(asking.len());
    for some in asking.chunks(if wants_start { STARTS_MAX } else { QUESTIONS_MAX }) {
        let questions = Questions { questions: some.iter().map(|(_, question)| question.clone()).collect() };
        let request = ReadTierIndexes { questions: questions.encode_to_vec().into() };
        let response = peer.call_broker(&request, Bytes::read).await?;
        let Answers { answers } = Answers::decode(response).map_err(|error| unexpected(error.to_string()))?;
        if answers.len() != some.len() {
            return Err(unexpected("the number of answers is wrong".to_owned()));
        }
        all.extend(answers);
    }
    Ok(all)
}

pub(super) async fn adopt(store: &TierStore, asking: Vec<Asking>, answers: Vec<Answer>) {
    for ((partition, question), Answer { parts, .. }) in asking.into_iter().zip(answers) {
        let Some(newest) = parts.last() else { continue };
        let folder = Folder {
            topic_id: partition.topic_id(),
            generation: question.generation,
            partition: question.partition,
        };
        // If this broker has another store than the leader, it must not give up its own copy.
        match store.check(&folder, newest).await {
            Ok(()) => _ = on_disk(move || partition.as_tier_follower().adopt_parts(&question, &parts)).await,
            Err(StoreError::Store(_)) => return,
            // Somebody has turned tiered storage off since the question, and that deletes the folder.
            Err(_) if partition.rules().tier().is_none_or(|rules| rules.generation != folder.generation) => {}
            // Retention may have deleted it a moment ago.
            Err(_) if newest.object.is_below(partition.view().log_start_offset.0) => {}
            Err(error) => {
                static UNSEEN: LogLimit = LogLimit::of_troubles();
                if let Some(left_out) = UNSEEN.line(&()) {
                    tracing::error!(topic = %partition.topic(), partition = folder.partition, %error, left_out,
                        "this broker does not see what the leader has uploaded, so it keeps its own copy; \
                         all brokers need the same ottla.tier.url");
                }
            }
        }
    }
}

impl ReplicaManager {
    /// Answers a `ReadTierIndexes` request. `None`: it cannot be read. Blocks.
    pub fn answer_tier_questions(&self, request: Bytes) -> Option<Bytes> {
        let Questions { questions } = Questions::decode(request).ok()?;
        let starts = questions.iter().filter(|question| question.wants_start).count();
        if questions.len() > QUESTIONS_MAX || starts > STARTS_MAX {
            return None;
        }
        let mut parts_left = PARTS_MAX;
        let answer = |question: &Question| {
            let id = PartitionId {
                topic_id: Uuid::from_slice(&question.topic_id).ok()?,
                index: question.partition,
            };
            let answer = self.by_id(id)?.as_tier_leader().answer(question, parts_left)?;
            parts_left -= answer.parts.len();
            Some(answer)
        };
        let answers = questions.iter().map(answer).map(Option::unwrap_or_default).collect();
        Some(Answers { answers }.encode_to_vec().into())
    }
}

impl TierLeader<'_> {
    pub(super) fn answer(&self, question: &Question, parts_max: usize) -> Option<Answer> {
        let leader_epoch = LeaderEpoch(question.leader_epoch);
        self.partition.locked(|state, wakes| {
            let (log, tier) = (state.log.as_deref_mut()?, state.tier.as_deref_mut()?);
            let leads = state.machine.is_leader() && state.machine.leader_epoch() == leader_epoch;
            if !leads || tier.rules.generation != question.generation || tier.needs_survey(log, leader_epoch)
            {
                return None;
            }
            if let Some(follower) = question
                .saved_by
                .map(BrokerId)
                .filter(|id| state.machine.followers().any(|known| known.broker == *id))
            {
                tier.progress(leader_epoch).saved_offsets.insert(follower, Offset(question.from_offset));
            }
            let parts = tier.index.parts_from(question.from_offset).iter().take(parts_max).copied().collect();
            if !question.wants_start {
                return Some(Answer { parts, start: None });
            }
            let skipped = tier.index.end_offset().filter(|_| tier.rules.new_replicas_skip_store);
            let local_start_offset = skipped.unwrap_or(0).max(log.log_start_offset().0);
            let log_start_offset = tier.index.log_start_offset();
            match log.past_at(Offset(local_start_offset)) {
                Ok(Past { producers, epochs }) => {
                    let epochs = epochs.into_iter().map(|(epoch, start)| (epoch.0, start.0)).collect();
                    Some(Answer {
                        parts,
                        start: Some(Start { log_start_offset, local_start_offset, producers, epochs }),
                    })
                }
                Err(error) => {
                    if error.is_storage_fault() {
                        self.partition.broken(state, &error, wakes);
                    }
                    None
                }
            }
        })
    }
}

/// A follower of a tiered partition: it asks its leader for the tier index and takes it over.
#[derive(Debug)]
pub(crate) struct TierFollower<'a> {
    partition: &'a Partition,
}

impl Partition {
    /// To keep the tier index in step with the leader's.
    pub(crate) fn as_tier_follower(&self) -> TierFollower<'_> {
        TierFollower { partition: self }
    }
}

impl TierFollower<'_> {
    /// The leader, and what to ask it. `None`: nothing at the moment.
    pub(crate) fn question(&self, wants_start: bool) -> Option<(BrokerId, Question)> {
        let state = &mut *self.partition.lock();
        let (leader, leader_epoch) = (state.machine.leader(), state.machine.leader_epoch());
        state.followed_log(leader_epoch).ok()?;
        let tier = state.tier.as_deref_mut()?;
        tier.listed(state.log.as_deref()?, Clock::steady_wall_ms());
        let (generation, saved_by) =
            (tier.rules.generation, (!tier.is_unsaved).then_some(self.partition.shared.options.broker_id));
        let progress = tier.progress(leader_epoch);
        let question = Question {
            topic_id: Bytes::copy_from_slice(self.partition.topic_id().as_bytes()),
            partition: self.partition.index(),
            leader_epoch: leader_epoch.0,
            generation,
            from_offset: if wants_start { 0 } else { progress.adopted_offset.0 },
            wants_start,
            saved_by: saved_by.map(i32::from),
        };
        (wants_start || progress.is_reconciled).then_some((leader, question))
    }

    /// Lists the leader's parts, as far as this log reaches.
    pub(super) fn adopt_parts(&self, question: &Question, parts: &[Part]) {
        let leader_epoch = LeaderEpoch(question.leader_epoch);
        self.partition.locked(|state, wakes| {
            if state.followed_log(leader_epoch).is_err() {
                return;
            }
            let (Some(log), Some(tier)) = (state.log.as_deref(), state.tier.as_deref_mut()) else { return };
            if tier.rules.generation != question.generation || !tier.progress(leader_epoch).is_reconciled {
                return;
            }
            let before = tier.index.clone();
            for part in parts {
                tier.index.put(*part, log.end_offset().0);
            }
            let adopted =
                parts.last().map_or(Offset::ZERO, |last| Offset(last.end_offset).min(log.end_offset()));
            tier.progress(leader_epoch).adopted_offset = adopted;
            if tier.index != before
                && let Err(error) = tier.save(log)
            {
                self.partition.broken(state, &error, wakes);
            }
        });
    }

    /// The leader no longer has the next records on disk: starts again where it says, with its parts for everything before.
    pub(crate) fn start_behind_store(
        &self,
        question: &Question,
        answer: Answer,
    ) -> Result<FetchPosition, FollowError> {
        let leader_epoch = LeaderEpoch(question.leader_epoch);
        let follower = self.partition.as_follower(leader_epoch);
        self.partition.locked(|state, wakes| {
            state.followed_log(leader_epoch)?;
            let not_ready = || FollowError::Refused("the leader's tier index is not ready".to_owned());
            let Start { log_start_offset, local_start_offset, producers, epochs } = answer.start.ok_or_else(not_ready)?;
            let epochs = epochs.into_iter().map(|(epoch, start)| (LeaderEpoch(epoch), Offset(start))).collect();
            let tier = state.tier.as_deref_mut().filter(|tier| tier.rules.generation == question.generation);
            let (log, tier) = state.log.as_deref_mut().zip(tier).ok_or_else(not_ready)?;
            tracing::info!(topic = %self.partition.topic(), partition = self.partition.index(), own_end = log.end_offset().0, local_start_offset,
                "starting after the records that are in tiered storage");
            // A crash in between leaves a gap in the index, which the leader or the store fills.
            let started = tier.clear(Offset(log_start_offset), log).and_then(|()| {
                log.start_after(&Past { producers, epochs }, Offset(local_start_offset))?;
                for part in answer.parts {
                    tier.index.put(part, local_start_offset);
                }
                tier.save(log)
            });
            let log_end = log.end_offset();
            self.partition.shared.log_was_cut.notify_one();
            self.partition.step(state, Input::Truncated { log_start: Offset(log_start_offset).min(log_end), log_end }, wakes);
            started.map_err(|error| {
                self.partition.broken(state, &error, wakes);
                follower.cut_short(state, &error, Offset::ZERO)
            })
        })?;
        follower.fetch_position()
    }
}
