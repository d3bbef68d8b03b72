//! Creates and deletes replicas in the background if one image has too many of them.
//!
//! While a broker applies an image, it applies no other one, and renewals of its lease do not count. One request can create or delete
//! tens of thousands of partitions, so an image does the work on disk only for [`AT_ONCE_MAX`] of each, small topics first. The
//! other replicas wait here, and topics take turns. The topics of the coordinators never wait.
//!
//! A new replica that waits does not exist on this broker, as if the image had not arrived yet. Clients get NOT_LEADER_OR_FOLLOWER
//! and try again. If it is in the ISR, its leader commits nothing without it. It gets its role from the newest image.
//!
//! A deleted replica that waits serves nobody, and only its directory still has its name. A new topic of that name waits until all
//! these directories are renamed and their new names are flushed.
//!
//! In a crash: none of this is stored on disk. A starting broker creates all missing replicas with its first image. It sets aside what
//! is left of a deleted topic, as if the topic had been deleted while the broker was down. It may have to check these logs first.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use ottla_link::control_runtime::on_disk;
use tokio_util::sync::CancellationToken;

use super::ReplicaManager;
use crate::directories::Renamed;
use crate::partition::Removed;
use crate::shared::PartitionId;

/// One image creates so many replicas, and renames so many, before it counts as applied. That takes about 0.2 s.
pub(crate) const AT_ONCE_MAX: usize = 1_000;
/// Replicas in one round: images wait meanwhile.
const ROUND_MAX: usize = 200;
/// Replicas in one turn of a topic.
const TURN_MAX: usize = 100;
/// Deleted replicas that can wait. Their logs are still in memory, so images rename any further ones themselves.
const DELETED_MAX: usize = 100_000;

type Deleted = Vec<(PartitionId, Removed)>;

/// The topics with replicas that wait. It goes by name, because directories do. Each topic knows its own new replicas.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    turns: VecDeque<Arc<str>>,
    /// Has an entry for each name in `turns`.
    deleted: HashMap<Arc<str>, Deleted>,
    deleted_count: usize,
}

impl Backlog {
    pub(crate) fn has(&self, topic: &str) -> bool {
        self.deleted.contains_key(topic)
    }

    pub(crate) fn has_room(&self) -> bool {
        self.deleted_count < DELETED_MAX
    }

    /// The topic gets turns until nothing of it waits.
    pub(crate) fn add(&mut self, topic: &Arc<str>, deleted: Option<(PartitionId, Removed)>) {
        self.deleted_count += usize::from(deleted.is_some());
        match self.deleted.entry(Arc::clone(topic)) {
            Entry::Occupied(known) => known.into_mut().extend(deleted),
            Entry::Vacant(new) => {
                new.insert(deleted.into_iter().collect());
                self.turns.push_back(Arc::clone(topic));
            }
        }
    }

    /// Whose turn it is, with up to `count` of the deleted replicas of that name.
    fn begin_turn(&mut self, count: usize) -> Option<(Arc<str>, Deleted)> {
        let topic = self.turns.pop_front()?;
        let all = self.deleted.get_mut(&topic)?;
        let deleted = all.split_off(all.len().saturating_sub(count));
        self.deleted_count -= deleted.len();
        Some((topic, deleted))
    }

    fn end_turn(&mut self, topic: Arc<str>, is_done: bool) {
        if is_done {
            self.deleted.remove(&topic);
        } else {
            self.turns.push_back(topic);
        }
    }
}

/// Works on the backlog until `stop`.
pub(crate) async fn run(manager: Arc<ReplicaManager>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let working = Arc::clone(&manager);
        let has_more = on_disk(move || working.work_on_backlog()).await;
        let has_more = has_more.unwrap_or_else(|error| {
            tracing::error!(%error, "creating or deleting replicas failed unexpectedly");
            false
        });
        if !has_more {
            stop.run_until_cancelled(manager.backlog_grew.notified()).await;
        }
    }
}

impl ReplicaManager {
    /// One round. True: it needs another one. Blocks on the disk.
    pub(crate) fn work_on_backlog(&self) -> bool {
        // No image takes a replica away, or gives it another role, before it has both its log and its role.
        let applier = self.image_applier();
        let (mut left, mut renamed) = (ROUND_MAX, Renamed::default());
        // One turn at most for each topic, so a name that has become free is flushed before a new replica takes it.
        let topics = self.backlog.lock().turns.len();
        for _ in 0..topics {
            let count_max = left.min(TURN_MAX);
            let Some((topic, deleted)) = self.backlog.lock().begin_turn(count_max) else { break };
            let count =
                if deleted.is_empty() { applier.create_waiting(&topic, count_max) } else { deleted.len() };
            rename_all(&topic, deleted, &mut renamed);
            self.backlog.lock().end_turn(topic, count == 0);
            left = left.saturating_sub(count.max(1));
            if left == 0 {
                break;
            }
        }
        self.directories.finish_renaming(&self.shared, &mut renamed);
        let has_more = !self.backlog.lock().turns.is_empty();
        applier.unlock_fair();
        has_more
    }

    /// Before the broker stops. The next start would keep the files of deleted replicas that still have their names.
    pub(super) fn close_backlog(&self) {
        let backlog = std::mem::take(&mut *self.backlog.lock());
        let mut renamed = Renamed::default();
        for (topic, deleted) in backlog.deleted {
            rename_all(&topic, deleted, &mut renamed);
        }
        self.directories.finish_renaming(&self.shared, &mut renamed);
    }
}

fn rename_all(topic: &str, deleted: Deleted, renamed: &mut Renamed) {
    for (id, removed) in deleted {
        // The disk may have failed while the replica waited.
        if !removed.log_dir.is_offline() {
            removed.delete(topic, id, renamed);
        }
    }
}
