//! Deletes the shared objects that nobody needs any more. One broker does that for all topics, from the notes of all brokers.

use std::collections::HashMap;
use std::time::Instant;

use ottla_metadata::image::MetadataImage;
use ottla_metadata::tier::{recovered, tiered_topics};
use ottla_tier::{Notes, ObjectName, TopicFolder, is_spent};
use ottla_tier_store::{StoreError, Sweep, Swept, TierStore};

use super::{DEFAULT_INTERVAL, is_first_broker, rounds, upload_interval};
use crate::manager::ReplicaManager;

/// A topic is swept once in so many of its upload intervals. Each sweep costs a LIST request.
const INTERVALS_OF_SWEEP: u32 = 8;

pub(super) async fn run(manager: &ReplicaManager, store: &TierStore) {
    let (mut rounds, mut swept_at) = (rounds(manager), HashMap::<TopicFolder, Instant>::new());
    let started = Instant::now();
    loop {
        rounds.tick().await;
        if !is_first_broker(manager) {
            continue;
        }
        let image = manager.image();
        let (earlier, mut due) = (std::mem::take(&mut swept_at), Vec::new());
        for (topic, generation) in tiered_topics(&image) {
            let folder = TopicFolder { topic_id: topic.id.0, generation };
            let interval = upload_interval(manager, &image, &topic.name).unwrap_or(DEFAULT_INTERVAL);
            // The first sweep comes early, so that frequent restarts cannot put it off for ever.
            let is_due = match earlier.get(&folder) {
                Some(at) => at.elapsed() >= interval.saturating_mul(INTERVALS_OF_SWEEP),
                None => started.elapsed() >= interval,
            };
            swept_at.extend(earlier.get(&folder).map(|at| (folder, *at)));
            due.extend(is_due.then_some(folder));
        }
        if due.is_empty() {
            continue;
        }
        let sweeps = async {
            let notes = own_notes(store).await?;
            for folder in &due {
                sweep(&image, store, &notes, *folder, Sweep::Quick).await?;
            }
            Ok::<_, StoreError>(())
        };
        // The store logs an outage. A sweep that fails only costs storage, so it waits as long as one that succeeds.
        if let Err(error @ (StoreError::Format(_) | StoreError::Disk(_))) = sweeps.await {
            tracing::warn!(%error, "cannot delete spent objects from tiered storage");
        }
        swept_at.extend(due.into_iter().map(|folder| (folder, Instant::now())));
    }
}

pub(super) async fn own_notes(store: &TierStore) -> Result<Notes, StoreError> {
    store.notes().replica_notes(store.ownership().notes_generation().await?).await
}

pub(super) async fn sweep(
    image: &MetadataImage,
    store: &TierStore,
    notes: &Notes,
    topic: TopicFolder,
    sweep: Sweep,
) -> Result<Swept, StoreError> {
    let is_spent = |partition, slice: &ObjectName| {
        is_spent(
            slice,
            &notes.of(&topic.partition(partition)),
            recovered(image, topic.topic_id.into(), partition).as_ref(),
        )
    };
    store.sweep(topic, sweep, is_spent).await
}
