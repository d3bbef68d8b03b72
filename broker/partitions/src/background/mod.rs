//! Periodic work for all partitions: one task each for lag, checkpoints, retention and deletion, and for the group commit of
//! `flush.messages=1`. Disk work runs on blocking threads, and each log directory has its own tasks for it, so that a disk that hangs
//! does not stop the work on the others. `cleaner` compacts logs, `cleaner_time` measures its passes, and `first_flush` flushes new
//! logs.
//!
//! The timers that run every few seconds skip the partitions that sleep (`partition/sleep.rs`). If they have no work, they do not go to a
//! blocking thread either, because an idle node would have to start one. Retention runs more rarely, and looks at all partitions.

mod cleaner;
mod cleaner_time;
pub(crate) mod first_flush;
mod give_way;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use ottla_link::Clock;
use ottla_link::control_runtime::on_disk;
use ottla_log::producer_state::ProducerState;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::directories::disk_turns::DiskTurns;
use crate::directories::log_dir::LogDir;
use crate::manager::{ReplicaManager, backlog, moves};
use crate::partition::Partition;
use crate::shared::PartitionId;

/// A follower that lags is noticed within this part of `replica.lag.time.max.ms`; Kafka checks at half.
const LAG_CHECKS_PER_LAG_TIME: u64 = 2;

/// Proposals without an answer are sent again, and replies whose clients are gone dropped, at least this often.
const TICK_MS_MAX: u64 = 1_000;

/// `flush.ms` is looked at this often.
const FLUSH_CHECK_MS: u64 = 1_000;

/// A log without an append for so many of those rounds gives back what it holds in memory.
const REST_CHECK_ROUNDS: u64 = 10;

/// Every so many rounds also look at sleeping partitions: a fetch session that ends or a compaction leaves memory to give back.
const FULL_ROUNDS: u64 = 30 * REST_CHECK_ROUNDS;

/// What could not be synced because the disk is full is tried again after so long.
const FULL_DISK_PAUSE_MS: u64 = 500;

/// Removed replicas are looked at this often.
const DELETION_CHECK_MS: u64 = 1_000;

/// Partitions that remember more than their share forget the rest this often.
const SURPLUS_CHECK_MS: u64 = 1_000;

/// Starts all timers. They end when `stop` is cancelled; `tracker` tells when they have.
pub fn start(manager: &Arc<ReplicaManager>, tracker: &TaskTracker, stop: &CancellationToken) {
    let options = manager.shared().options.clone();
    let tick_ms = (options.replica_lag_time_ms_max / LAG_CHECKS_PER_LAG_TIME).clamp(1, TICK_MS_MAX);
    every(manager, tracker, stop, tick_ms, ReplicaManager::tick);
    every_in_each_directory(
        manager,
        tracker,
        stop,
        options.high_watermark_checkpoint_ms,
        checkpoint_high_watermarks,
    );
    every_in_each_directory(
        manager,
        tracker,
        stop,
        options.recovery_point_checkpoint_ms,
        checkpoint_recovery_points,
    );
    every_in_each_directory(manager, tracker, stop, options.retention_check_ms, |manager, log_dir| {
        if !manager.cleans_up() {
            return;
        }
        for partition in manager.partitions_in(log_dir) {
            let files = partition.maintenance().enforce_retention(Clock::steady_wall_ms());
            manager.directories().delete_later(
                manager.shared(),
                partition.rules().file_delete_delay_ms(),
                files,
            );
        }
    });
    every_in_each_directory(manager, tracker, stop, DELETION_CHECK_MS, |_, log_dir| {
        if !log_dir.is_offline() {
            log_dir.check();
            log_dir.measure_room();
        }
        // Appends that are refused for want of room are logged again.
        log_dir.clear_without_space();
    });
    every_on_disk(
        manager,
        tracker,
        stop,
        DELETION_CHECK_MS,
        ReplicaManager::has_offline,
        ReplicaManager::bring_back,
    );
    let may_have_surplus =
        |manager: &ReplicaManager| ProducerState::is_limit_tight() || !manager.shared().awake.is_empty();
    every_on_disk(manager, tracker, stop, SURPLUS_CHECK_MS, may_have_surplus, |manager| {
        let now_ms = manager.shared().grant.now().ms;
        // The share of a sleeping partition shrinks too.
        let is_tight = ProducerState::is_limit_tight();
        for partition in if is_tight { manager.partitions() } else { manager.awake_partitions() } {
            partition.maintenance().forget_surplus(now_ms);
        }
    });
    cleaner::start(manager, tracker, stop);
    moves::start(manager, tracker, stop);
    tracker.spawn(backlog::run(Arc::clone(manager), stop.clone()));
    tracker.spawn(checkpoint_cuts(Arc::clone(manager), stop.clone()));
    for log_dir in manager.directories().all() {
        tracker.spawn(flush_by_time(Arc::clone(manager), Arc::clone(log_dir), stop.clone()));
        tracker.spawn(first_flush::run(Arc::clone(manager), Arc::clone(log_dir), stop.clone()));
        tracker.spawn(remove_deleted(Arc::clone(manager), Arc::clone(log_dir), stop.clone()));
        let (manager, log_dir, stop) = (Arc::clone(manager), Arc::clone(log_dir), stop.clone());
        tracker.spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = group_commit(manager, log_dir) => {}
            }
        });
    }
}

pub(crate) fn checkpoint_high_watermarks(manager: &ReplicaManager, log_dir: &Arc<LogDir>) {
    let checkpointer = manager.checkpointer_of(log_dir);
    checkpoint_unless_current(manager, &log_dir.high_watermark_changes, || {
        checkpointer.write_high_watermarks()
    });
}

pub(crate) fn checkpoint_recovery_points(manager: &ReplicaManager, log_dir: &Arc<LogDir>) {
    let checkpointer = manager.checkpointer_of(log_dir);
    // Writes the recovery points as well, if replicas were deleted.
    if checkpointer.forget_all_stale() {
        checkpoint_unless_current(manager, &log_dir.recovery_point_changes, || {
            checkpointer.write_recovery_points()
        });
    }
}

/// No offset changes while all partitions sleep.
fn checkpoint_unless_current(
    manager: &ReplicaManager,
    written_at: &Mutex<Option<u64>>,
    write: impl FnOnce() -> bool,
) {
    let changes = manager.shared().awake.changes();
    let is_current = *written_at.lock() == Some(changes) && manager.awake_partitions().is_empty();
    if !is_current && write() {
        *written_at.lock() = Some(changes);
    }
}

/// Removes deleted files and replicas when they are due. That takes long for a large topic, so nothing else waits for it.
async fn remove_deleted(manager: Arc<ReplicaManager>, log_dir: Arc<LogDir>, stop: CancellationToken) {
    let mut timer = timer(DELETION_CHECK_MS);
    while stop.run_until_cancelled(timer.tick()).await.is_some() {
        let (due, stop) = (manager.delete_due(log_dir.path()), stop.clone());
        if !due.is_empty()
            && let Err(error) = on_disk(move || crate::directories::remove_until(&due, &stop)).await
        {
            tracing::error!(%error, "removing deleted files failed unexpectedly");
        }
    }
}

/// Recovery points of logs that were cut are written soon: a crash would otherwise take what was appended there since for damage. The
/// compaction would take it for old records.
async fn checkpoint_cuts(manager: Arc<ReplicaManager>, stop: CancellationToken) {
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = manager.shared().log_was_cut.notified() => {}
        }
        let manager = Arc::clone(&manager);
        let written = on_disk(move || {
            manager.checkpointer().lower_cleaner_offsets();
            manager.checkpointer().write_recovery_points();
        });
        if let Err(error) = written.await {
            tracing::error!(%error, "writing checkpoints failed unexpectedly");
        }
    }
}

/// `flush.ms`, and rest for logs that nobody appends to.
async fn flush_by_time(manager: Arc<ReplicaManager>, log_dir: Arc<LogDir>, stop: CancellationToken) {
    let mut timer = timer(FLUSH_CHECK_MS);
    let mut rounds = 0_u64;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = timer.tick() => {}
        }
        rounds += 1;
        if manager.shared().awake.is_empty() && !rounds.is_multiple_of(FULL_ROUNDS) {
            continue;
        }
        let (manager, log_dir) = (Arc::clone(&manager), Arc::clone(&log_dir));
        let round = on_disk(move || {
            let now_ms = Clock::wall_ms();
            let is_full = rounds.is_multiple_of(FULL_ROUNDS);
            let partitions = if is_full { manager.partitions() } else { manager.awake_partitions() };
            for partition in partitions.iter().filter(|partition| partition.is_in(&log_dir)) {
                partition.flusher().flush_if_due(now_ms);
                if rounds.is_multiple_of(REST_CHECK_ROUNDS) {
                    partition.maintenance().rest_if_idle();
                }
            }
        });
        if let Err(error) = round.await {
            tracing::error!(%error, "flushing logs failed unexpectedly");
        }
    }
}

fn every(
    manager: &Arc<ReplicaManager>,
    tracker: &TaskTracker,
    stop: &CancellationToken,
    period_ms: u64,
    work: fn(&ReplicaManager),
) {
    let (manager, stop) = (Arc::clone(manager), stop.clone());
    tracker.spawn(async move {
        let mut timer = timer(period_ms);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = timer.tick() => work(&manager),
            }
        }
    });
}

fn every_in_each_directory(
    manager: &Arc<ReplicaManager>,
    tracker: &TaskTracker,
    stop: &CancellationToken,
    period_ms: u64,
    work: fn(&ReplicaManager, &Arc<LogDir>),
) {
    for log_dir in manager.directories().all() {
        let log_dir = Arc::clone(log_dir);
        every_on_disk(manager, tracker, stop, period_ms, |_| true, move |manager| work(manager, &log_dir));
    }
}

/// `has_work` runs on a work thread, so it must not wait.
pub(crate) fn every_on_disk(
    manager: &Arc<ReplicaManager>,
    tracker: &TaskTracker,
    stop: &CancellationToken,
    period_ms: u64,
    has_work: fn(&ReplicaManager) -> bool,
    work: impl Fn(&ReplicaManager) + Clone + Send + 'static,
) {
    let (manager, stop) = (Arc::clone(manager), stop.clone());
    tracker.spawn(async move {
        let mut timer = timer(period_ms);
        timer.tick().await; // The first one is due at once, and there is nothing to do yet.
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = timer.tick() => {}
            }
            if !has_work(&manager) {
                continue;
            }
            let (manager, work) = (Arc::clone(&manager), work.clone());
            if let Err(error) = on_disk(move || work(&manager)).await {
                tracing::error!(%error, "background work on logs failed unexpectedly");
            }
        }
    });
}

fn timer(period_ms: u64) -> tokio::time::Interval {
    let mut timer = tokio::time::interval(Duration::from_millis(period_ms.max(1)));
    timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    timer
}

/// Syncs what partitions of one directory with `flush.messages` or `flush.ms` have appended. A partition has one sync at a time,
/// and the next one serves all appends that came meanwhile. No partition waits for the end of another one's sync, except for a turn.
pub(super) async fn group_commit(manager: Arc<ReplicaManager>, log_dir: Arc<LogDir>) {
    let (turns, mut syncs) = (Arc::new(DiskTurns::default()), JoinSet::new());
    // The partitions in `syncs`, and whether they have asked again: their sync may have begun before that append.
    let mut asked_again: HashMap<PartitionId, bool> = HashMap::new();
    loop {
        tokio::select! {
            ids = log_dir.sync_queue.take() => {
                for partition in ids.into_keys().filter_map(|id| manager.by_id(id)) {
                    match asked_again.entry(partition.id()) {
                        Entry::Occupied(mut syncing) => *syncing.get_mut() = true,
                        Entry::Vacant(idle) => {
                            idle.insert(false);
                            syncs.spawn(sync_in_turn(Arc::clone(&turns), partition));
                        }
                    }
                }
            }
            // The tasks cannot panic, and they are only cancelled when the runtime ends.
            Some(Ok((id, is_over))) = syncs.join_next() => {
                if asked_again.remove(&id) == Some(true) || !is_over {
                    log_dir.sync_queue.put(id, ());
                }
            }
        }
    }
}

/// False: the disk was full, and it is time to try again.
async fn sync_in_turn(turns: Arc<DiskTurns>, partition: Arc<Partition>) -> (PartitionId, bool) {
    let id = partition.id();
    let is_over = turns.run(id.topic_id, move || partition.flusher().sync()).await.unwrap_or_else(|error| {
        tracing::error!(%error, "flushing a log to disk failed unexpectedly");
        true
    });
    if !is_over {
        tokio::time::sleep(Duration::from_millis(FULL_DISK_PAUSE_MS)).await;
    }
    (id, is_over)
}
