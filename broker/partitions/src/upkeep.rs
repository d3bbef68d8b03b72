//! Periodic work for one partition: releases memory when it is idle, applies retention, and writes checkpoints. Also decides
//! whether old records can be deleted at all.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_log::{DeletionTicket, Log, LogError};
use ottla_metadata::config;
use ottla_metadata::image::MetadataImage;
use ottla_replica::Input;

use super::manager::ReplicaManager;
use super::partition::{Partition, State};
use super::shared::{LogDir, PartitionId};
use super::tier::replica::log_start;
use super::waiter::Wakes;

/// A partition's offsets as checkpoints hold them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpointed {
    pub high_watermark: i64,
    pub recovery_point: i64,
    pub log_start: i64,
}

impl Checkpointed {
    /// Of an open log.
    pub fn of(log: &Log, high_watermark: i64) -> Self {
        Self { high_watermark, recovery_point: log.recovery_point(), log_start: log.log_start_offset() }
    }
}

impl Partition {
    /// Forgets what clients have left here beyond this partition's share, which shrinks when other partitions remember more. It skips
    /// a partition that is locked, so that one slow disk does not stop this for all.
    pub(super) fn forget_surplus(&self, monotonic_ms: u64) {
        let Some(mut state) = self.try_lock() else { return };
        if let Some(log) = &mut state.log {
            log.forget_surplus_producers();
        }
        self.limit_verifications(&mut state);
        state.refused.expire(monotonic_ms);
    }

    /// Lets a log that nobody has appended to since the last call give its files and buffers back.
    pub fn rest_if_idle(&self) {
        let mut state = self.lock();
        let Some(end) = state.log.as_deref().map(Log::end_offset) else { return };
        if std::mem::replace(&mut state.end_seen, end) != end {
            return;
        }
        Self::shrink_waits(&mut state);
        if let Some(Err(error)) = state.log.as_deref_mut().map(Log::rest) {
            let mut wakes = Wakes::default();
            self.broken(&mut state, &error, &mut wakes);
            drop(state);
            wakes.run();
        }
    }

    /// As [`Self::broken`], for work that began in `log_dir` and did not hold the lock. If the replica has moved since, the fault says
    /// nothing about its new log or its new disk.
    pub(super) fn broken_in(
        &self,
        log_dir: &Arc<LogDir>,
        state: &mut State,
        error: &LogError,
        wakes: &mut Wakes,
    ) {
        if Arc::ptr_eq(&state.log_dir, log_dir) {
            self.broken(state, error, wakes);
        } else {
            log_dir.note(error);
        }
    }

    /// Work beside the partition's lock has found a fault of the log: it costs the partition only when the log cannot go on.
    pub fn note_fault(&self, log_dir: &Arc<LogDir>, error: &LogError) {
        let mut wakes = Wakes::default();
        let mut state = self.lock();
        let is_unusable = state.log.as_ref().is_some_and(|log| !log.is_usable());
        if is_unusable || error.is_disk_fault() {
            self.broken_in(log_dir, &mut state, error, &mut wakes);
        }
        drop(state);
        wakes.run();
    }

    /// `flush.ms`: syncs a log that was not synced for so long. Whatever the setting, it syncs a young log once: a loss of power
    /// takes the end of a log, and not the file that says whose it is, nor its directory. It also syncs closed segments, as Kafka
    /// does: after a crash, only the rest has to be read.
    pub fn flush_if_due(&self, now_ms: i64) {
        let needs = self.lock().log.as_deref().map(|log| (log.has_unsynced_segments(), log.is_young()));
        match needs {
            Some((true, _)) => _ = self.sync(),
            Some((false, true)) => _ = self.sync_with(Log::begin_first_flush),
            _ => {}
        }
        let flushed_ms = self.flushed_ms.load(Ordering::Relaxed);
        let is_due = flushed_ms != i64::MIN && now_ms.saturating_sub(flushed_ms) >= self.rules().flush_ms();
        if is_due {
            self.sync();
        }
        if is_due || flushed_ms == i64::MIN {
            self.flushed_ms.store(now_ms, Ordering::Relaxed);
        }
    }

    /// Drops segments that are too old or too many. Gives the renamed files, which are removed later.
    pub fn enforce_retention(&self, now_ms: i64) -> Vec<PathBuf> {
        self.enforce_retention_with(now_ms, DeletionTicket::sync)
    }

    /// `sync` runs without the lock.
    pub(super) fn enforce_retention_with(
        &self,
        now_ms: i64,
        sync: impl FnOnce(&mut DeletionTicket) -> Result<(), LogError>,
    ) -> Vec<PathBuf> {
        self.locked(|state, wakes| self.apply_tier_retention(state, now_ms, wakes));
        let mut wakes = Wakes::default();
        let mut state = self.lock();
        let log_dir = Arc::clone(&state.log_dir);
        let high_watermark = state.machine.high_watermark();
        let Some(log) = &mut state.log else { return Vec::new() };
        let mut deleted = Ok(Vec::new());
        match log.begin_deletion(now_ms, high_watermark) {
            Ok(None) => {}
            Ok(Some(mut ticket)) => {
                // Appends do not wait for the disk.
                drop(state);
                let synced = sync(&mut ticket);
                state = self.lock();
                let Some(log) = &mut state.log else { return Vec::new() };
                deleted = synced.and_then(|()| log.finish_deletion(&ticket));
            }
            Err(error) => deleted = Err(error),
        }
        let removed = match deleted {
            Ok(files) => {
                let log_start = state.log.as_ref().map_or(0, |log| log_start(log, state.tier.as_deref()));
                self.step(&mut state, Input::LogStartMoved { log_start }, &mut wakes);
                files
            }
            Err(error) => {
                self.broken_in(&log_dir, &mut state, &error, &mut wakes);
                Vec::new()
            }
        };
        drop(state);
        wakes.run();
        removed
    }

    /// For the checkpoints of a log directory; none: the replica has nothing there. Of a log that cannot be used they go on saying
    /// what they said: without its recovery point the next start would cut off what is damaged, and may be the only copy (I29).
    pub fn checkpointed(&self, log_dir: &Arc<LogDir>) -> Option<Checkpointed> {
        let state = self.lock();
        if self.is_deleted() || !Arc::ptr_eq(&state.log_dir, log_dir) {
            return None;
        }
        Self::known_offsets(&state)
    }

    /// The offsets of the log, or those that it had when it could still be used.
    pub(super) fn known_offsets(state: &State) -> Option<Checkpointed> {
        let Some(log) = &state.log else { return state.unusable };
        Some(Checkpointed::of(log, state.machine.high_watermark()))
    }
}

impl ReplicaManager {
    /// Whether old records are deleted and compacted here (`ottla.cleanup.enable`): asked each time, for it changes while the broker
    /// runs.
    pub fn cleans_up(&self) -> bool {
        self.cleans_up_in(&self.image())
    }

    fn cleans_up_in(&self, image: &MetadataImage) -> bool {
        config::cleans_up(image, &self.properties, self.shared.options.broker_id)
    }

    /// Whether all replicas of a partition are in sync, also those that a reassignment adds.
    pub(super) fn has_all_in_sync(&self, id: PartitionId) -> bool {
        let image = self.image();
        let partition = image.partition(id.topic_id.into(), id.index);
        partition.is_some_and(|partition| partition.isr.len() >= partition.replicas.len())
    }

    /// Says that nothing is deleted or compacted: at the start, `old` being none, and whenever that changes.
    pub(super) fn tell_cleanup(&self, old: Option<&MetadataImage>, new: &MetadataImage) {
        let is_on = self.cleans_up_in(new);
        if old.is_some_and(|old| self.cleans_up_in(old) == is_on) {
            return;
        }
        if !is_on {
            tracing::warn!(
                "ottla.cleanup.enable is false: no old records are deleted or compacted, and the disks will \
                 fill up. Once the topics' settings are correct, confirm them: ottla config set --cluster \
                 ottla.cleanup.enable=true"
            );
        } else if old.is_some() {
            tracing::info!(
                "ottla.cleanup.enable is true: old records are deleted and compacted as configured for their \
                 topics"
            );
        }
    }
}
