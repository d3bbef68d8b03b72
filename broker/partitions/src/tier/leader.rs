//! What the leader of a tiered partition does with the store: it fills gaps of its index, uploads closed segments, and deletes expired
//! objects.
//!
//! A leader that was replaced without knowing it does no harm. It can upload an object that nobody lists, which goes when the log start
//! has passed it (T2). And it can repeat a deletion that was right when it was decided (T5).

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_ids::{LeaderEpoch, Offset};
use ottla_link::Clock;
use ottla_link::log_limit::LogLimit;
use ottla_log::{Log, LogError};
use ottla_metadata::tier::current_generation;
use ottla_proto::tier::Recovered;
use ottla_tier::{
    AbortedTransaction, Folder, Footer, ObjectName, Part, TierIndex, TopicFolder, valid_end_offset,
};
use ottla_tier_store::{Source, StoreError, TierStore};
use tokio::task::JoinSet;

use super::read_only::{self, Followed};
use super::replica::{ReplicaTier, Told, spans};
use super::{on_disk, rounds};
use crate::manager::ReplicaManager;
use crate::partition::Partition;
use crate::shared::PartitionId;
use crate::topic_queue::TopicQueue;

/// An object lists at most so many aborted transactions, so that its footer stays small. A segment with more becomes several objects.
const ABORTED_MAX: usize = 100_000;
/// The partitions of a recovered topic share one listing of its slices for so long.
const SLICES_FRESH: Duration = Duration::from_secs(10);

/// The next thing that a partition needs.
#[derive(Debug)]
pub(super) enum Job {
    /// Look for the records before the local start that this index does not list.
    Survey { index: TierIndex, local_start: Offset, recovered: Option<Recovered> },
    /// In a read-only cluster: look for everything new.
    Follow(TierIndex, Told),
    /// Upload an object.
    Upload(Source),
    /// Delete the objects below an offset.
    Delete(Offset),
}

/// The result of a [`Job`].
#[derive(Debug)]
pub(super) enum Done {
    Surveyed(Vec<Part>),
    Followed(Box<Followed>),
    Uploaded(Part),
    Deleted(Offset),
}

/// How a partition's turn has ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// It waits for the next round.
    Rests,
    /// It may have more to do.
    GoesOn,
    /// The store takes nothing, so all partitions wait for the next round.
    StoreIsDown,
}

/// Gives the topics turns, and the partitions of each topic, one job at a time, so that one that is far behind does not hold up the others.
pub(super) async fn run(manager: &Arc<ReplicaManager>, store: &Arc<TierStore>) {
    let mut rounds = rounds(manager);
    let (mut waiting, mut known) = (TopicQueue::default(), HashSet::<PartitionId>::new());
    let mut running = JoinSet::new();
    let mut is_paused = false;
    loop {
        let pool = manager.current_number("remote.log.manager.copier.thread.pool.size");
        while !is_paused && (running.len() as u64) < if store.is_up() { pool } else { 1 } {
            let Some(id) = waiting.pop() else { break };
            let (manager, store) = (Arc::clone(manager), Arc::clone(store));
            running.spawn(async move { (id, take_turn(&manager, &store, id).await) });
        }
        tokio::select! {
            _ = rounds.tick() => {
                is_paused = false;
                let leads = |partition: &Arc<Partition>| partition.is_leader() && partition.rules().tier().is_some();
                let leaders = manager.partitions().into_iter().filter(leads);
                for partition in leaders.filter(|partition| known.insert(partition.id())) {
                    // These may need the slices of their topic, and the store remembers those of only a few topics.
                    if store.is_read_only() || partition.recovered.is_some() {
                        waiting.push_in_order(partition.id());
                    } else {
                        waiting.push(partition.id());
                    }
                }
            }
            Some(ended) = running.join_next() => match ended {
                Ok((id, Turn::GoesOn)) => waiting.push(id),
                Ok((id, turn)) => {
                    known.remove(&id);
                    is_paused |= turn == Turn::StoreIsDown;
                }
                Err(error) => {
                    tracing::error!(%error, "work with tiered storage failed unexpectedly");
                    // Nobody knows which partition it was. Two jobs for one partition only waste an upload.
                    known = waiting.partitions().collect();
                }
            },
        }
    }
}

pub(super) async fn take_turn(manager: &ReplicaManager, store: &TierStore, id: PartitionId) -> Turn {
    let Some(partition) = manager.by_id(id) else { return Turn::Rests };
    let asked = Arc::clone(&partition);
    let Some((folder, leader_epoch, job)) =
        on_disk(move || asked.as_tier_leader().next_job()).await.flatten()
    else {
        return Turn::Rests;
    };
    let (is_deletion, is_survey) = (matches!(job, Job::Delete(_)), matches!(job, Job::Survey { .. }));
    let done = match carry_out(manager, store, &folder, job).await {
        Ok(done) => done,
        // The deletion of its folder may have hit it. That is no reason for other topics to wait.
        Err(_) if is_abandoned(manager, &folder.topic()) => return Turn::Rests,
        // The store logs an outage. One that only refuses deletions must not stop uploads.
        Err(StoreError::Store(_) | StoreError::NotOwner(_)) => {
            return if is_deletion { Turn::Rests } else { Turn::StoreIsDown };
        }
        Err(error) => {
            static FAILED: LogLimit = LogLimit::of_troubles();
            if let Some(left_out) = FAILED.line(&id) {
                tracing::error!(topic = %partition.topic(), partition = id.index, %error, left_out,
                    "cannot upload a segment to tiered storage");
            }
            return Turn::Rests;
        }
    };
    if let Done::Uploaded(part) = &done
        && is_abandoned(manager, &folder.topic())
    {
        // Its folder may have been deleted before the upload ended. If this fails too, the store has logged why.
        drop(store.discard(&folder, &[part.object]).await);
        return Turn::Rests;
    }
    let has_gap = on_disk(move || partition.as_tier_leader().finish_job(&folder, leader_epoch, done)).await;
    // Somebody may restore the missing objects, so the next round looks again.
    if is_survey && has_gap == Some(true) { Turn::Rests } else { Turn::GoesOn }
}

/// Whether the topic was deleted, or its tiered storage was turned off.
pub(super) fn is_abandoned(manager: &ReplicaManager, folder: &TopicFolder) -> bool {
    let image = manager.image();
    let topic = image.topic_by_id(folder.topic_id.into());
    topic.and_then(|topic| current_generation(&image, &topic.name)) != Some(folder.generation)
}

pub(super) async fn carry_out(
    manager: &ReplicaManager,
    store: &TierStore,
    folder: &Folder,
    job: Job,
) -> Result<Done, StoreError> {
    Ok(match job {
        Job::Survey { index, local_start, recovered } => {
            let is_wanted = |name: &ObjectName, until: i64| {
                index.covered_from(name.first_offset) < name.end_offset.min(until)
            };
            let mut found = store.list(folder, local_start.0).await?;
            found.retain(|(name, _)| is_wanted(name, local_start.0));
            let mut parts = store.describe(folder, found).await?;
            // Only the slices that the partition was recovered from stay until they expire (T13).
            if let Some(end) =
                recovered.as_ref().map(|recovered| recovered.end_offset).filter(|end| index.has_gap(*end))
            {
                let now = Instant::now();
                let slices =
                    store.slices(folder.topic(), now.checked_sub(SLICES_FRESH).unwrap_or(now)).await?;
                parts.extend(
                    slices
                        .get(&folder.partition)
                        .into_iter()
                        .flatten()
                        .filter(|part| is_wanted(&part.object, end)),
                );
            }
            Done::Surveyed(with_valid_offsets(parts, recovered.as_ref()))
        }
        Job::Follow(index, told) => {
            Done::Followed(Box::new(read_only::follow(store, folder, &index, told).await?))
        }
        Job::Upload(mut source) => {
            manager.image().cluster_id().clone_into(&mut source.footer.cluster_id);
            Done::Uploaded(store.uploader().upload(folder, source).await?)
        }
        Job::Delete(offset) => {
            store.delete_below(folder, offset.0).await?;
            Done::Deleted(offset)
        }
    })
}

/// Cuts off what a replaced cluster has uploaded after the recovery, and what it had discarded.
pub(super) fn with_valid_offsets(mut parts: Vec<Part>, recovered: Option<&Recovered>) -> Vec<Part> {
    for part in &mut parts {
        part.end_offset = part.end_offset.min(valid_end_offset(&part.object, recovered));
    }
    parts.retain(|part| part.first_offset < part.end_offset);
    parts
}

/// As much of some offsets as fits into one object: the rest of a segment at most. `None`: compaction has once removed them all.
pub(super) fn source(
    partition: &Partition,
    log: &Log,
    offsets: Range<Offset>,
    leader_epoch: LeaderEpoch,
) -> Result<Option<Source>, LogError> {
    let (first_offset, mut bytes_max) = (offsets.start, usize::MAX);
    loop {
        let slice = log.read(first_offset, bytes_max, offsets.end, true)?;
        if slice.length == 0 {
            return Ok(None);
        }
        let end_offset = slice.next_offset_max;
        let aborted = log.segments().aborted_transactions(first_offset, end_offset)?;
        if aborted.len() > ABORTED_MAX && bytes_max > 0 {
            bytes_max = slice.length.min(bytes_max) / 2;
            continue;
        }
        let aborted = aborted.iter().map(|one| AbortedTransaction {
            producer_id: one.producer_id,
            first_offset: one.first_offset.0,
            last_offset: one.last_offset.0,
        });
        let now_ms = Clock::steady_wall_ms();
        let segment = log.segments().summaries(now_ms).find(|segment| segment.end_offset >= end_offset);
        let footer = Footer {
            topic: partition.topic().to_string(),
            newest_ms: segment.map_or(now_ms, |segment| segment.newest_ms),
            first_leader_epoch: log.epoch_for_offset(first_offset).unwrap_or(LeaderEpoch::UNKNOWN).0,
            aborted: aborted.collect(),
            ..Footer::default()
        };
        let (file, position, length) = (slice.file, slice.position, slice.length);
        return Ok(Some(Source {
            file,
            position,
            length,
            first_offset: first_offset.0,
            end_offset: end_offset.0,
            leader_epoch: leader_epoch.0,
            footer,
        }));
    }
}

/// The leader of a tiered partition, as the tasks that work with the store use it. Each call takes the partition's lock.
#[derive(Debug)]
pub(super) struct TierLeader<'a> {
    pub(super) partition: &'a Partition,
}

impl Partition {
    pub(super) fn as_tier_leader(&self) -> TierLeader<'_> {
        TierLeader { partition: self }
    }
}

impl TierLeader<'_> {
    /// The next job, and the leader epoch that it belongs to.
    pub(super) fn next_job(&self) -> Option<(Folder, LeaderEpoch, Job)> {
        self.partition.locked(|state, wakes| {
            if !state.machine.is_leader() || !self.partition.shared.grant.now().has_lease() {
                return None;
            }
            let (log, tier) = (state.log.as_deref()?, state.tier.as_deref_mut()?);
            let (folder, leader_epoch) = (tier.folder(self.partition.id()), state.machine.leader_epoch());
            let local_start = log.log_start_offset();
            if self.partition.is_read_only() {
                let told = tier.progress(leader_epoch).to_follow.clone()?;
                return Some((folder, leader_epoch, Job::Follow(tier.index.clone(), told)));
            }
            let recovered = self
                .partition
                .recovered
                .as_ref()
                .filter(|recovered| recovered.generation == folder.generation);
            let survey = |tier: &ReplicaTier| Job::Survey {
                index: tier.index.clone(),
                local_start,
                recovered: recovered.cloned(),
            };
            if tier.needs_survey(log, leader_epoch) {
                return Some((folder, leader_epoch, survey(tier)));
            }
            let stable_offset = log.last_stable_offset(state.machine.high_watermark());
            // Every replica has moved its log start this far, so no later leader needs what is below it (T5).
            let low_watermark = state.machine.low_watermark();
            let deletion = (low_watermark > tier.progress(leader_epoch).deleted_offset)
                .then_some(Job::Delete(low_watermark));
            match self.next_upload(log, tier, stable_offset, leader_epoch) {
                Ok(upload) => {
                    let job = upload
                        .or(deletion)
                        .or_else(|| tier.index.has_gap(local_start.0).then(|| survey(tier)));
                    job.map(|job| (folder, leader_epoch, job))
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

    fn next_upload(
        &self,
        log: &Log,
        tier: &mut ReplicaTier,
        stable_offset: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Result<Option<Job>, LogError> {
        let now_ms = Clock::steady_wall_ms();
        let (segments, first_offset) =
            (spans(log, now_ms), tier.index.covered_from(log.log_start_offset().0));
        let (mut from, ends) =
            (first_offset, (stable_offset.0, tier.progress(leader_epoch).slicing.merge_end_offset()));
        while let Some(span) = tier.rules.next_upload(&segments, from, ends, now_ms) {
            if let Some(source) =
                source(self.partition, log, Offset(first_offset)..Offset(span.end_offset), leader_epoch)?
            {
                return Ok(Some(Job::Upload(source)));
            }
            from = span.end_offset;
        }
        Ok(None)
    }

    /// Takes over the result of a job, unless the leadership has ended meanwhile: then the log may have other records. Returns whether
    /// the index has a gap.
    pub(super) fn finish_job(&self, folder: &Folder, leader_epoch: LeaderEpoch, done: Done) -> bool {
        self.partition.locked(|state, wakes| {
            let (Some(log), Some(tier)) = (state.log.as_deref(), state.tier.as_deref_mut()) else {
                return false;
            };
            let leads = state.machine.is_leader() && state.machine.leader_epoch() == leader_epoch;
            if !leads || tier.folder(self.partition.id()) != *folder {
                return false;
            }
            let listed_end = tier.index.end_offset();
            let has_changed = match done {
                Done::Followed(followed) => {
                    self.take_followed(state, *followed, wakes);
                    return false;
                }
                Done::Deleted(offset) => {
                    tier.progress(leader_epoch).deleted_offset = offset;
                    false
                }
                Done::Uploaded(part) => {
                    tier.index.put(part, log.end_offset().0);
                    let progress = tier.progress(leader_epoch);
                    progress.slicing.note_upload();
                    progress.has_refilled |= Some(part.first_offset) < listed_end;
                    true
                }
                Done::Surveyed(parts) => {
                    let progress = tier.progress(leader_epoch);
                    progress.has_refilled |= !parts.is_empty() && !progress.saved_offsets.is_empty();
                    self.take_survey(log, tier, leader_epoch, parts)
                }
            };
            let (log_start, has_gap) =
                (tier.index.log_start_offset(), tier.index.has_gap(log.log_start_offset().0));
            match has_changed.then(|| tier.save(log)) {
                None => {}
                Some(Ok(())) => {
                    self.partition.step(
                        state,
                        ottla_replica::Input::LogStartMoved { log_start: Offset(log_start) },
                        wakes,
                    );
                }
                Some(Err(error)) => self.partition.broken(state, &error, wakes),
            }
            has_gap
        })
    }

    /// Returns whether the index has changed. A known log start stays, however little the store shows (T6).
    fn take_survey(
        &self,
        log: &Log,
        tier: &mut ReplicaTier,
        leader_epoch: LeaderEpoch,
        parts: Vec<Part>,
    ) -> bool {
        let (found, local_start) = (parts.len(), log.log_start_offset().0);
        let (topic, partition) = (self.partition.topic(), self.partition.index());
        tier.index.fill(parts, local_start);
        let is_first = !std::mem::replace(&mut tier.progress(leader_epoch).is_surveyed, true);
        if !std::mem::replace(&mut tier.is_start_known, true) {
            let first = tier.index.parts().first().map_or(local_start, |part| part.first_offset);
            tier.index.start_at(first.min(local_start));
            tracing::warn!(%topic, partition, log_start = tier.index.log_start_offset(),
                "this replica has no tier index, so its log starts with the oldest record in tiered storage or on disk");
        }
        if !tier.index.has_gap(local_start) {
            static RESTORED: LogLimit = LogLimit::of_events();
            if let Some(left_out) = RESTORED.line(&()) {
                tracing::info!(%topic, partition, objects = found, left_out, "restored the tier index from tiered storage");
            }
        } else if is_first {
            let offset = tier.index.covered_from(0);
            tracing::error!(%topic, partition, offset, "tiered storage does not have some records, so consumers stop \
                there. Check ottla.tier.url on this broker, and run 'ottla tier check'");
        }
        is_first || found > 0
    }
}

impl ReplicaTier {
    /// Whether this leader still has to look in the store for records that its index lacks.
    pub(super) fn needs_survey(&mut self, log: &Log, leader_epoch: LeaderEpoch) -> bool {
        let is_incomplete = !self.is_start_known || self.index.has_gap(log.log_start_offset().0);
        is_incomplete && !self.progress(leader_epoch).is_surveyed
    }
}
