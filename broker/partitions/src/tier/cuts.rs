//! Uploads the newest records of open segments, once in each `ottla.tier.upload.interval.ms`. [`ottla_tier::Slicing`] decides.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_ids::{LeaderEpoch, Offset};
use ottla_link::Clock;
use ottla_link::log_limit::LogLimit;
use ottla_tier::{SLICE_BYTES_MAX, TopicFolder};
use ottla_tier_store::{PIECE_BYTES, Source, StoreError, TierStore};

use super::leader::source;
use super::{on_disk, rounds};
use crate::manager::ReplicaManager;
use crate::partition::Partition;

/// Topics that are cut at the same time.
const TOPICS_AT_ONCE: usize = 4;
/// Slices in one object. Each keeps a file open until the object is written.
const SLICES_MAX: usize = 500;
/// A partition whose newest records are in more segments than this merges instead.
const SLICES_OF_PARTITION_MAX: usize = 4;

/// One partition's part in a cut.
pub(super) struct Cut {
    partition: Arc<Partition>,
    topic: TopicFolder,
    leader_epoch: LeaderEpoch,
    /// The time, and the last stable offset then.
    at: (i64, i64),
    /// Where the sources end; 0 if there are none.
    sliced_end_offset: i64,
    sources: Vec<Source>,
}

pub(super) async fn run(manager: &Arc<ReplicaManager>, store: &TierStore) {
    let mut rounds = rounds(manager);
    loop {
        rounds.tick().await;
        round(manager, store, Clock::steady_wall_ms()).await;
    }
}

pub(super) async fn round(manager: &Arc<ReplicaManager>, store: &TierStore, now_ms: i64) {
    let asked = Arc::clone(manager);
    let due = on_disk(move || due_topics(&asked, now_ms)).await.unwrap_or_default();
    let cut = |partitions: Vec<Arc<Partition>>| async move {
        let topic = partitions.first().map(|partition| Arc::clone(partition.topic())).unwrap_or_default();
        match cut_topic(manager, store, partitions, now_ms).await {
            // The store logs these. The other topics wait for the next round too.
            Err(StoreError::Store(_) | StoreError::NotOwner(_)) => return Err(()),
            Err(error) => {
                static FAILED: LogLimit = LogLimit::of_troubles();
                if let Some(left_out) = FAILED.line(&topic) {
                    tracing::error!(%topic, %error, left_out, "cannot upload the newest records to tiered storage");
                }
            }
            Ok(()) => {}
        }
        Ok(())
    };
    let at_once = if store.is_up() { TOPICS_AT_ONCE } else { 1 };
    _ = stream::iter(due).map(Ok).try_for_each_concurrent(at_once, cut).await;
}

/// The partitions that this broker leads, of each topic in which one of them calls for a cut.
fn due_topics(manager: &ReplicaManager, now_ms: i64) -> Vec<Vec<Arc<Partition>>> {
    let mut topics: HashMap<_, (bool, Vec<Arc<Partition>>)> = HashMap::new();
    for partition in manager.partitions().into_iter().filter(|partition| partition.is_leader()) {
        let Some(interval_ms) = partition.rules().tier().and_then(|rules| rules.upload_interval_ms) else {
            continue;
        };
        let (is_due, partitions) = topics.entry(partition.topic_id()).or_default();
        *is_due |= Cut::is_due(&partition, now_ms, interval_ms);
        partitions.push(partition);
    }
    topics.into_values().filter(|(is_due, _)| *is_due).map(|(_, partitions)| partitions).collect()
}

async fn cut_topic(
    manager: &ReplicaManager,
    store: &TierStore,
    partitions: Vec<Arc<Partition>>,
    now_ms: i64,
) -> Result<(), StoreError> {
    let (mut cuts, mut bytes) = (Vec::<Cut>::new(), 0);
    for partition in partitions {
        let Some(cut) = on_disk(move || Cut::of(&partition, now_ms)).await.flatten() else { continue };
        let own_bytes: usize = cut.sources.iter().map(|source| source.length).sum();
        let is_other = cuts.first().is_some_and(|first| first.topic != cut.topic);
        if bytes + own_bytes > PIECE_BYTES || cuts.len() == SLICES_MAX || is_other {
            upload(manager, store, std::mem::take(&mut cuts)).await?;
            bytes = 0;
        }
        bytes += own_bytes;
        cuts.push(cut);
    }
    upload(manager, store, cuts).await
}

async fn upload(manager: &ReplicaManager, store: &TierStore, mut cuts: Vec<Cut>) -> Result<(), StoreError> {
    let Some(topic) = cuts.first().map(|cut| cut.topic) else { return Ok(()) };
    let mut slices = Vec::new();
    for cut in &mut cuts {
        for mut source in cut.sources.drain(..) {
            manager.image().cluster_id().clone_into(&mut source.footer.cluster_id);
            slices.push((cut.partition.index(), source));
        }
    }
    if !slices.is_empty() {
        store.uploader().upload_shared(&topic, slices).await?;
        if super::leader::is_abandoned(manager, &topic) {
            // Its folder may have been deleted before the upload ended.
            return store.delete_prefix(&topic.to_string()).await;
        }
    }
    on_disk(move || cuts.iter().for_each(Cut::finish)).await;
    Ok(())
}

impl Cut {
    /// Whether this partition calls for a cut.
    fn is_due(partition: &Partition, now_ms: i64, interval_ms: i64) -> bool {
        let state = &mut *partition.lock();
        let (Some(log), Some(tier)) = (state.log.as_deref(), state.tier.as_deref_mut()) else { return false };
        let (listed, stable_offset) =
            (tier.listed(log, now_ms), log.last_stable_offset(state.machine.high_watermark()).0);
        tier.progress(state.machine.leader_epoch()).slicing.is_due(listed, stable_offset, now_ms, interval_ms)
    }

    /// `None`: it does not lead, or cannot read its log.
    fn of(partition: &Arc<Partition>, now_ms: i64) -> Option<Self> {
        partition.locked(|state, wakes| {
            if !state.machine.is_leader() || !partition.shared.grant.now().has_lease() {
                return None;
            }
            let (log, tier) = (state.log.as_deref()?, state.tier.as_deref_mut()?);
            let (leader_epoch, listed) = (state.machine.leader_epoch(), tier.listed(log, now_ms));
            let stable_offset = log.last_stable_offset(state.machine.high_watermark()).0;
            let mut from = tier.progress(leader_epoch).slicing.stored_end_offset(listed);
            let (mut sources, mut bytes_left) = (Vec::new(), SLICE_BYTES_MAX);
            while from < stable_offset && sources.len() < SLICES_OF_PARTITION_MAX {
                match source(partition, log, Offset(from)..Offset(stable_offset), leader_epoch) {
                    Ok(Some(next)) if next.length <= bytes_left => {
                        (from, bytes_left) = (next.end_offset, bytes_left - next.length);
                        sources.push(next);
                    }
                    Ok(_) => break,
                    Err(error) => {
                        if error.is_storage_fault() {
                            partition.broken(state, &error, wakes);
                        }
                        return None;
                    }
                }
            }
            if from < stable_offset {
                // The merge takes it all.
                sources.clear();
            }
            Some(Self {
                partition: Arc::clone(partition),
                topic: tier.folder(partition.id()).topic(),
                leader_epoch,
                at: (now_ms, stable_offset),
                sliced_end_offset: sources.last().map_or(0, |last| last.end_offset),
                sources,
            })
        })
    }

    fn finish(&self) {
        let state = &mut *self.partition.lock();
        let (Some(log), Some(tier)) = (state.log.as_deref(), state.tier.as_deref_mut()) else { return };
        let leads = state.machine.is_leader() && state.machine.leader_epoch() == self.leader_epoch;
        if leads && tier.rules.generation == self.topic.generation {
            let listed = tier.listed(log, self.at.0);
            tier.progress(self.leader_epoch).slicing.note_cut(listed, self.sliced_end_offset, self.at);
        }
    }
}
