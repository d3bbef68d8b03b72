//! Flushes the log of a partition.
//!
//! With `flush.messages=1`, a record counts when it is on disk. One sync serves everybody who waits.
//!
//! With `acks=all`, the state machine ensures this: the high watermark never passes a record that is not synced. With `acks=1`, a
//! producer waits only for the leader's disk, as in Kafka, which syncs before such an append returns.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use ottla_link::simulation::{Rule, is_off};
use ottla_log::{FlushTicket, Log, LogError};
use ottla_replica::Input;
use ottla_wire::error_code::ErrorCode;

use super::leader::{AckState, AppendedRecords};
use super::{Partition, State};
use crate::waiter::{Waiter, Wakes};

/// Whether a log has records that are not on disk yet.
fn has_rest(log: &Log) -> bool {
    log.recovery_point() < log.end_offset()
}

/// Brings the records of a partition to the disk, and lets producers wait for that.
#[derive(Debug)]
pub struct Flusher<'a> {
    partition: &'a Partition,
}

impl Partition {
    /// To flush the log, or to wait for a flush.
    pub fn flusher(&self) -> Flusher<'_> {
        Flusher { partition: self }
    }
}

impl Flusher<'_> {
    /// Whether an append is on this replica's disk; if not yet, `waiter` is completed once when that changes.
    pub fn await_synced(&self, appended: &AppendedRecords, waiter: &Arc<Waiter>) -> AckState {
        let mut state = self.partition.lock();
        let ack = Self::synced_state(&state, appended);
        if ack == AckState::Pending {
            state.waiting.add_sync(appended.last_offset, waiter);
        }
        ack
    }

    /// Where an append stands: asked after the waiter was completed, or timed out (`Pending` then).
    pub fn synced_result(&self, appended: &AppendedRecords) -> AckState {
        Self::synced_state(&self.partition.lock(), appended)
    }

    /// Notes that the partition has bytes that may have to be flushed before they count.
    pub(super) fn sync_later(&self, state: &State) {
        if self.partition.loaded_rules().is_synced_only() || self.is_flush_due(state) {
            state.log_dir.sync_queue.put(self.partition.id(), ());
        }
    }

    pub(super) fn is_flush_due(&self, state: &State) -> bool {
        state
            .log
            .as_ref()
            .is_some_and(|log| self.partition.loaded_rules().is_flush_due(log.unflushed_records()))
    }

    /// `flush.ms`: leaves a log that was not synced for so long to the group commit, where topics take turns. Whatever the setting, it
    /// leaves a young log to `background::first_flush`.
    ///
    /// It also syncs closed segments, as Kafka does: after a crash, only the rest has to be read. They can be large, so they must not take
    /// the threads of the group commit, for which producers wait.
    pub fn flush_if_due(&self, now_ms: i64) {
        let needs =
            self.partition.lock().log.as_deref().map(|log| (log.has_unsynced_segments(), log.is_young()));
        match needs {
            Some((true, _)) => _ = self.sync(),
            Some((false, true)) => self.partition.log_dir().young_logs.put(self.partition.id(), ()),
            _ => {}
        }
        let flushed_ms = self.partition.flushed_ms.load(Ordering::Relaxed);
        let is_due =
            flushed_ms != i64::MIN && now_ms.saturating_sub(flushed_ms) >= self.partition.rules().flush_ms();
        if is_due {
            let state = self.partition.lock();
            if state.log.as_deref().is_some_and(has_rest) {
                state.log_dir.sync_queue.put(self.partition.id(), ());
            }
        }
        if is_due || flushed_ms == i64::MIN {
            self.partition.flushed_ms.store(now_ms, Ordering::Relaxed);
        }
    }

    /// The first flush of a young log by itself. Blocks: only on a blocking thread.
    pub(crate) fn flush_first(&self) {
        self.sync_with(Log::begin_first_flush);
    }

    /// What is in the log and was never synced counts for nothing with `flush.messages=1`, and no append may come that would have
    /// it synced: after a crash, when recovery has read it, or when the setting is new.
    pub(super) fn sync_rest(&self, state: &State) {
        if state.log.as_deref().is_some_and(has_rest) && !is_off(Rule::SyncAfterRecovery) {
            self.sync_later(state);
        }
    }

    /// Whether this replica must bring records to the disk before it may say that it has them.
    pub fn must_sync(&self) -> bool {
        self.partition.is_synced_only() && self.partition.lock().log.as_deref().is_some_and(has_rest)
    }

    fn synced_state(state: &State, appended: &AppendedRecords) -> AckState {
        let Some(log) = &state.log else { return AckState::Failed(ErrorCode::KafkaStorageError) };
        if !state.machine.is_leader() || state.machine.leader_epoch() != appended.leader_epoch {
            return AckState::Failed(ErrorCode::NotLeaderOrFollower);
        }
        if log.recovery_point() > appended.last_offset { AckState::Done } else { AckState::Pending }
    }

    /// Brings all that was appended to the disk. Blocks: only on a blocking thread. False: the disk is full, and it is to be tried
    /// again.
    pub fn sync(&self) -> bool {
        self.sync_with(Log::begin_flush)
    }

    fn sync_with(&self, begin: fn(&mut Log) -> Result<FlushTicket, LogError>) -> bool {
        let (log_dir, begun) = {
            let mut state = self.partition.lock();
            (Arc::clone(&state.log_dir), state.log.as_deref_mut().map(begin))
        };
        // Appends go on while the disk is at work.
        let synced = match begun {
            None => return true,
            Some(Ok(mut ticket)) => {
                let asks_disk = !ticket.is_empty();
                let begun = Instant::now();
                let synced = ticket.sync();
                if asks_disk {
                    self.partition.shared.counters.flush_times.observe(begun.elapsed());
                }
                Ok((ticket, synced))
            }
            Some(Err(error)) if error.is_passing() => return false,
            Some(Err(error)) => Err(error),
        };
        let mut wakes = Wakes::default();
        let mut state = self.partition.lock();
        if let Some(log) = &mut state.log {
            let flushed = synced.and_then(|(ticket, synced)| match synced {
                // Another log has taken the place of the one that could not be synced, and was synced before that.
                Err(error) if log.has_begun(&ticket) => Err(error),
                _ => log.finish_flush(ticket),
            });
            match flushed {
                Ok(synced_end) => {
                    state.waiting.release_syncs(synced_end, &mut wakes);
                    self.partition.step(&mut state, Input::Synced { synced_end }, &mut wakes);
                }
                Err(error) => self.partition.broken_in(&log_dir, &mut state, &error, &mut wakes),
            }
        }
        drop(state);
        wakes.run();
        true
    }
}
