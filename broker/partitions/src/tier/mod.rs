//! Tiered storage (KIP-405) for the replicas of this broker. `ottla-tier` decides, and `ottla-tier-store` moves the bytes.
//!
//! | module | contents |
//! |---|---|
//! | `replica` | one replica's tier index: keeps it in step with the log, and applies retention |
//! | `leader` | uploads, deletes expired objects, and fills gaps of the index from the store |
//! | `cuts` | uploads the newest records of open segments, in objects that partitions share |
//! | `sweeps` | deletes those objects when they are spent |
//! | `notes` | notes metadata, schemas and offsets of groups in the store, for a recovery |
//! | `read_only` | follows the store of another cluster |
//! | `follower` | takes over the leader's index, and starts a new replica where the leader's disk starts |
//! | `check` | compares the leader's index with the store when an administrator asks |
//! | `folders` | deletes the objects of deleted topics |
//!
//! A partition has three offsets that matter here: log start ≤ local start ≤ end of the tiered records. The `Log` knows only the local
//! start. The tier index has the log start. `partition/read_tiered.rs` reads the records between the two.

mod check;
mod cuts;
mod folders;
pub(crate) mod follower;
mod leader;
mod notes;
mod read_only;
pub(crate) mod replica;
mod sweeps;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use ottla_link::ControllerClient;
use ottla_metadata::config;
use ottla_metadata::image::MetadataImage;
use ottla_tier::Folder;
use ottla_tier_store::{Owner, TierStore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::manager::ReplicaManager;
use crate::shared::PartitionId;

pub use self::check::{CheckError, CheckReport, check};
pub use self::notes::ReadOffsets;
pub use self::replica::TierView;
pub use ottla_tier::note_parts::{PART_BYTES, Parts};

/// For notes and sweeps, if no topic has a shorter `ottla.tier.upload.interval.ms`.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(3_600);

/// Starts the work with the store, on the store's own threads. Without a store it does nothing.
pub fn start(
    manager: &Arc<ReplicaManager>,
    controller: ControllerClient,
    offsets: ReadOffsets,
    tracker: &TaskTracker,
    stop: &CancellationToken,
) {
    let Some(store) = manager.shared().options.tier.clone() else { return };
    let (manager, stop, threads) = (Arc::clone(manager), stop.clone(), store.threads().clone());
    let work = async move {
        let with_the_cluster = async {
            if store.is_read_only() {
                return read_only::run(&manager, &store, &controller).await;
            }
            tokio::join!(
                cuts::run(&manager, &store),
                sweeps::run(&manager, &store),
                notes::run(&manager, &store, &offsets)
            );
        };
        tokio::select! {
            () = with_the_cluster => {}
            () = stop.cancelled() => {}
            () = wake_readers(&manager, &store) => {}
            () = leader::run(&manager, &store) => {}
            () = follower::run(&manager, &store) => {}
            () = folders::run(&manager, &store, &controller) => {}
        }
    };
    tracker.spawn_on(work, &threads);
}

/// When a download has ended, waiting fetches look again.
async fn wake_readers(manager: &ReplicaManager, store: &TierStore) {
    loop {
        for Folder { topic_id, partition: index, .. } in store.cache().arrivals().await {
            if let Some(partition) = manager.by_id(PartitionId { topic_id, index }) {
                // The partition's lock can wait for a disk.
                tokio::task::spawn_blocking(move || {
                    partition.locked(|state, wakes| state.waiting.wake_fetches(wakes));
                });
            }
        }
    }
}

/// Whether this broker does the work that one does for all. Two that do it at the same time do no harm.
fn is_first_broker(manager: &ReplicaManager) -> bool {
    let image = manager.image();
    let first = image.brokers().find(|broker| broker.is_eligible());
    first.is_some_and(|broker| broker.id == manager.shared().options.broker_id)
}

/// A topic's `ottla.tier.upload.interval.ms` on this broker; `None`: it uploads only closed segments.
fn upload_interval(manager: &ReplicaManager, image: &MetadataImage, topic: &str) -> Option<Duration> {
    let own = Some(manager.shared().options.broker_id.0);
    let interval_ms = config::topic_value(image, &manager.properties, own, topic, config::UPLOAD_INTERVAL)?;
    interval_ms.trim().parse().ok().map(Duration::from_millis)
}

/// Ticks every `remote.log.manager.task.interval.ms`, and once at the start.
fn rounds(manager: &ReplicaManager) -> tokio::time::Interval {
    let period_ms = config::get_i64(&manager.properties, "remote.log.manager.task.interval.ms");
    let mut timer = tokio::time::interval(Duration::from_millis(period_ms.unsigned_abs().max(1)));
    timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    timer
}

/// Runs work that takes the locks of partitions or waits for a disk. `None`: it has panicked, or the broker stops.
async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    tokio::task::spawn_blocking(work).await.ok()
}

impl ReplicaManager {
    /// Why this broker cannot upload, in words.
    pub fn tier_trouble(&self) -> Option<String> {
        let store = self.shared().options.tier.as_ref()?;
        let url = store.url();
        if let Some(down) = store.down_for() {
            return Some(format!("cannot use {url} for {} s", down.as_secs()));
        }
        if let Some(Owner { cluster_id, .. }) = store.ownership().foreign_owner() {
            return Some(format!(
                "{url} belongs to cluster {cluster_id}; use another ottla.tier.url, or run 'ottla tier recover'"
            ));
        }
        store
            .ownership()
            .is_recovering()
            .then(|| format!("the recovery from {url} is not finished; run 'ottla tier recover' again"))
    }
}
