//! Begins moves between log directories, and runs a limited number at a time. `partition/moves.rs` moves one replica.

use std::path::Path;
use std::sync::Arc;

use ottla_link::control_runtime::on_disk;
use ottla_metadata::config;
use ottla_wire::error_code::ErrorCode;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::ReplicaManager;
use crate::partition::moves::Move;
use crate::shared::PartitionId;

impl ReplicaManager {
    /// Moves a replica to the log directory with this path. Returns `LOG_DIR_NOT_FOUND` if it does not exist,
    /// `INVALID_REPLICA_ASSIGNMENT` if it accepts no new replicas (KIP-1066), and `REPLICA_NOT_AVAILABLE` if the replica is not on
    /// this broker. The move runs in the background.
    pub fn move_replica(&self, topic: &str, index: i32, path: &str) -> Result<(), ErrorCode> {
        let target = self.directories().configured().find(|dir| dir.path() == Path::new(path));
        let target = target.ok_or(ErrorCode::LogDirNotFound)?;
        if target.is_offline() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let partition = self.by_name(topic, index);
        // Where it is it may stay: that is how a move is taken back.
        let is_there = partition.as_ref().is_some_and(|partition| Arc::ptr_eq(&partition.log_dir(), target));
        if target.is_cordoned() && !is_there {
            return Err(ErrorCode::InvalidReplicaAssignment);
        }
        let Some(partition) = partition else {
            // It may be on its way to this broker: then it is made there.
            self.directories().prefer(topic, index, target);
            return Err(ErrorCode::ReplicaNotAvailable);
        };
        if partition.begin_move(target)? {
            self.shared().move_queue.put(partition.id(), ());
        }
        Ok(())
    }

    /// After the first image: continues the moves that were running when the last process ended.
    pub fn resume_moves(&self) {
        for (id, path) in self.directories().take_interrupted_moves() {
            let Some(partition) = self.by_id(id) else { continue };
            let path = path.to_string_lossy();
            if let Err(code) = self.move_replica(partition.topic(), id.index, &path) {
                tracing::warn!(topic = %partition.topic(), partition = id.index, directory = %path,
                    error = code.name(), "cannot continue an interrupted move");
            }
        }
    }

    /// `num.replica.alter.log.dirs.threads`: one for each directory unless it is set.
    fn move_threads(&self) -> usize {
        let threads = config::get_i32(&self.properties, "num.replica.alter.log.dirs.threads");
        let threads = usize::try_from(threads).unwrap_or(0);
        if threads > 0 { threads } else { self.directories.all().len().max(1) }
    }

    fn run_move(&self, id: PartitionId, stop: &CancellationToken) {
        let Some(partition) = self.by_id(id) else { return };
        let Some(wanted) = Move::of(&partition) else { return };
        let write_checkpoints = || {
            self.checkpointer().write_high_watermarks();
            self.checkpointer().write_recovery_points();
        };
        wanted.run(&self.directories, write_checkpoints, stop);
    }
}

/// Makes the copies that are asked for, `num.replica.alter.log.dirs.threads` at a time, until `stop`.
pub(crate) fn start(manager: &Arc<ReplicaManager>, tracker: &TaskTracker, stop: &CancellationToken) {
    let (manager, stop) = (Arc::clone(manager), stop.clone());
    let threads = manager.move_threads();
    let tasks = tracker.clone();
    tracker.spawn(async move {
        let permits = Arc::new(tokio::sync::Semaphore::new(threads));
        loop {
            let asked = tokio::select! {
                () = stop.cancelled() => return,
                asked = manager.shared().move_queue.take() => asked,
            };
            for id in asked.into_keys() {
                let (manager, permits, stop) = (Arc::clone(&manager), Arc::clone(&permits), stop.clone());
                tasks.spawn(async move {
                    let permit = tokio::select! {
                        () = stop.cancelled() => return,
                        permit = permits.acquire_owned() => permit,
                    };
                    let work = move || manager.run_move(id, &stop);
                    if let Err(error) = on_disk(work).await {
                        tracing::error!(%error, "moving a replica failed unexpectedly");
                    }
                    drop(permit);
                });
            }
        }
    });
}
