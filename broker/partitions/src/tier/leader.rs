//! What the leader of a tiered partition does with the store: it fills gaps of its index, uploads closed segments, and deletes expired
//! objects.
//!
//! A leader that was replaced without knowing it does no harm. It can upload an object that nobody lists, which goes when the log start
//! has passed it (T2). And it can repeat a deletion that was right when it was decided (T5).

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use ottla_link::Clock;
use ottla_link::log_limit::LogLimit;
use ottla_log::{Log, LogError};
use ottla_metadata::tier::current_generation;
use ottla_tier::{AbortedTransaction, Folder, Footer, Part, TierIndex};
use ottla_tier_store::{Source, StoreError, TierStore};
use tokio::task::JoinSet;

use super::replica::{ReplicaTier, spans};
use super::{on_disk, rounds};
use crate::manager::ReplicaManager;
use crate::partition::Partition;
use crate::shared::PartitionId;

/// An object lists at most so many aborted transactions, so that its footer stays small. A segment with more becomes several objects.
const ABORTED_MAX: usize = 100_000;

/// The next thing that a partition needs.
#[derive(Debug)]
pub(super) enum Job {
    /// Look for the records before the local start that this index does not list.
    Survey { index: TierIndex, local_start: i64 },
    /// Upload up to an offset.
    Upload(Source, i64),
    /// Delete the objects below an offset.
    Delete(i64),
}

/// The result of a [`Job`].
#[derive(Debug)]
pub(super) enum Done {
    Surveyed(Vec<Part>),
    Uploaded(Part),
    Deleted(i64),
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

/// Gives the partitions turns, one job at a time, so that one that is far behind does not hold up the others.
pub(super) async fn run(manager: &Arc<ReplicaManager>, store: &Arc<TierStore>) {
    let mut rounds = rounds(manager);
    let (mut waiting, mut known) = (VecDeque::new(), HashSet::<PartitionId>::new());
    let mut running = JoinSet::new();
    let mut is_paused = false;
    loop {
        let pool = manager.current_number("remote.log.manager.copier.thread.pool.size");
        while !is_paused && (running.len() as u64) < if store.is_up() { pool } else { 1 } {
            let Some(id) = waiting.pop_front() else { break };
            let (manager, store) = (Arc::clone(manager), Arc::clone(store));
            running.spawn(async move { (id, take_turn(&manager, &store, id).await) });
        }
        tokio::select! {
            _ = rounds.tick() => {
                is_paused = false;
                let leads = |partition: &Arc<Partition>| partition.is_leader() && partition.rules().tier().is_some();
                let leaders = manager.partitions().into_iter().filter(leads).map(|partition| partition.id());
                waiting.extend(leaders.filter(|id| known.insert(*id)));
            }
            Some(ended) = running.join_next() => match ended {
                Ok((id, Turn::GoesOn)) => waiting.push_back(id),
                Ok((id, turn)) => {
                    known.remove(&id);
                    is_paused |= turn == Turn::StoreIsDown;
                }
                Err(error) => {
                    tracing::error!(%error, "work with tiered storage failed unexpectedly");
                    // Nobody knows which partition it was. Two jobs for one partition only waste an upload.
                    known = waiting.iter().copied().collect();
                }
            },
        }
    }
}

pub(super) async fn take_turn(manager: &ReplicaManager, store: &TierStore, id: PartitionId) -> Turn {
    let Some(partition) = manager.by_id(id) else { return Turn::Rests };
    let asked = Arc::clone(&partition);
    let Some((folder, leader_epoch, job)) = on_disk(move || asked.next_job()).await.flatten() else {
        return Turn::Rests;
    };
    let (is_deletion, is_survey) = (matches!(job, Job::Delete(_)), matches!(job, Job::Survey { .. }));
    let done = match carry_out(manager, store, &folder, job).await {
        Ok(done) => done,
        // The store logs an outage. One that only refuses deletions must not stop uploads.
        Err(StoreError::Store(_)) => return if is_deletion { Turn::Rests } else { Turn::StoreIsDown },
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
        && is_abandoned(manager, &folder)
    {
        // Its folder may have been deleted before the upload ended. If this fails too, the store has logged why.
        drop(store.discard(&folder, &part.object).await);
        return Turn::Rests;
    }
    let has_gap = on_disk(move || partition.finish_job(&folder, leader_epoch, done)).await;
    // Somebody may restore the missing objects, so the next round looks again.
    if is_survey && has_gap == Some(true) { Turn::Rests } else { Turn::GoesOn }
}

fn is_abandoned(manager: &ReplicaManager, folder: &Folder) -> bool {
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
        Job::Survey { index, local_start } => {
            let is_wanted = |name: &ottla_tier::ObjectName| {
                index.covered_from(name.first_offset) < name.end_offset.min(local_start)
            };
            Done::Surveyed(store.survey(folder, local_start, is_wanted).await?)
        }
        Job::Upload(mut source, end_offset) => {
            manager.image().cluster_id().clone_into(&mut source.footer.cluster_id);
            Done::Uploaded(store.upload(folder, source, end_offset).await?)
        }
        Job::Delete(offset) => {
            store.delete_below(folder, offset).await?;
            Done::Deleted(offset)
        }
    })
}

impl Partition {
    /// The next job, and the leader epoch that it belongs to.
    pub(super) fn next_job(&self) -> Option<(Folder, i32, Job)> {
        self.locked(|state, wakes| {
            if !state.machine.is_leader() || !self.shared.grant.now().has_lease() {
                return None;
            }
            let (log, tier) = (state.log.as_deref()?, state.tier.as_deref_mut()?);
            let (folder, leader_epoch) = (tier.folder(self), state.machine.leader_epoch());
            let local_start = log.log_start_offset();
            let survey = |tier: &ReplicaTier| Job::Survey { index: tier.index.clone(), local_start };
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
                    let job =
                        upload.or(deletion).or_else(|| tier.index.has_gap(local_start).then(|| survey(tier)));
                    job.map(|job| (folder, leader_epoch, job))
                }
                Err(error) => {
                    if error.is_storage_fault() {
                        self.broken(state, &error, wakes);
                    }
                    None
                }
            }
        })
    }

    fn next_upload(
        &self,
        log: &Log,
        tier: &ReplicaTier,
        stable_offset: i64,
        leader_epoch: i32,
    ) -> Result<Option<Job>, LogError> {
        let now_ms = Clock::steady_wall_ms();
        let (segments, first_offset) = (spans(log, now_ms), tier.index.covered_from(log.log_start_offset()));
        let (mut from, mut bytes_max) = (first_offset, usize::MAX);
        while let Some(span) = tier.rules.next_upload(&segments, from, stable_offset, now_ms) {
            let slice = log.read(first_offset, bytes_max, span.end_offset, true)?;
            if slice.length == 0 {
                // Compaction has once removed the rest of this segment.
                from = span.end_offset;
                continue;
            }
            let aborted = log.aborted_transactions(first_offset, slice.next_offset_max)?;
            if aborted.len() > ABORTED_MAX && bytes_max > 0 {
                bytes_max = slice.length.min(bytes_max) / 2;
                continue;
            }
            let aborted = aborted.iter().map(|one| AbortedTransaction {
                producer_id: one.producer_id,
                first_offset: one.first_offset,
                last_offset: one.last_offset,
            });
            let footer = Footer {
                topic: self.topic().to_string(),
                newest_ms: span.newest_ms,
                first_leader_epoch: log.epoch_for_offset(first_offset).unwrap_or(-1),
                aborted: aborted.collect(),
                ..Footer::default()
            };
            let (file, position, length) = (slice.file, slice.position, slice.length);
            let source = Source { file, position, length, first_offset, leader_epoch, footer };
            return Ok(Some(Job::Upload(source, slice.next_offset_max)));
        }
        Ok(None)
    }

    /// Takes over the result of a job, unless the leadership has ended meanwhile: then the log may have other records. Returns whether
    /// the index has a gap.
    pub(super) fn finish_job(&self, folder: &Folder, leader_epoch: i32, done: Done) -> bool {
        self.locked(|state, wakes| {
            let (Some(log), Some(tier)) = (state.log.as_deref(), state.tier.as_deref_mut()) else {
                return false;
            };
            let leads = state.machine.is_leader() && state.machine.leader_epoch() == leader_epoch;
            if !leads || tier.folder(self) != *folder {
                return false;
            }
            let has_changed = match done {
                Done::Deleted(offset) => {
                    tier.progress(leader_epoch).deleted_offset = offset;
                    false
                }
                Done::Uploaded(part) => {
                    tier.index.put(part, log.end_offset());
                    true
                }
                Done::Surveyed(parts) => self.take_survey(log, tier, leader_epoch, parts),
            };
            let (log_start, has_gap) =
                (tier.index.log_start_offset(), tier.index.has_gap(log.log_start_offset()));
            match has_changed.then(|| tier.save(log)) {
                None => {}
                Some(Ok(())) => self.step(state, ottla_replica::Input::LogStartMoved { log_start }, wakes),
                Some(Err(error)) => self.broken(state, &error, wakes),
            }
            has_gap
        })
    }

    /// Returns whether the index has changed. A known log start stays, however little the store shows (T6).
    fn take_survey(&self, log: &Log, tier: &mut ReplicaTier, leader_epoch: i32, parts: Vec<Part>) -> bool {
        let (found, local_start) = (parts.len(), log.log_start_offset());
        let (topic, partition) = (self.topic(), self.index());
        tier.index.fill(parts, local_start);
        let is_first = !std::mem::replace(&mut tier.progress(leader_epoch).is_surveyed, true);
        if !std::mem::replace(&mut tier.is_start_known, true) {
            let first = tier.index.parts().first().map_or(local_start, |part| part.first_offset);
            tier.index.start_at(first.min(local_start));
            tracing::warn!(%topic, partition, log_start = tier.index.log_start_offset(),
                "this replica has no tier index, so its log starts with the oldest record in tiered storage or on disk");
        }
        if !tier.index.has_gap(local_start) {
            tracing::info!(%topic, partition, objects = found, "restored the tier index from tiered storage");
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
    pub(super) fn needs_survey(&mut self, log: &Log, leader_epoch: i32) -> bool {
        let is_incomplete = !self.is_start_known || self.index.has_gap(log.log_start_offset());
        is_incomplete && !self.progress(leader_epoch).is_surveyed
    }
}
