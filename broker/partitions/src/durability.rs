//! A partition with `flush.messages=1`: a record counts when it is on disk. One sync serves everybody who waits.
//!
//! With `acks=all`, the state machine ensures this: the high watermark never passes a record that is not synced. With `acks=1`, a
//! producer waits only for the leader's disk, as in Kafka, which syncs before such an append returns.

use std::sync::Arc;
use std::time::Instant;

use ottla_log::{FlushTicket, Log, LogError};
use ottla_replica::Input;
use ottla_wire::error_code::ErrorCode;

use super::appends::{AckState, AppendedRecords};
use super::partition::{Partition, State};
use super::waiter::{Waiter, Wakes};

/// A parked reply to acks=1.
#[derive(Debug)]
pub(super) struct SyncWait {
    last_offset: i64,
    pub(super) waiter: Arc<Waiter>,
}

/// Whether a log has records that are not on disk yet.
fn has_rest(log: &Log) -> bool {
    log.recovery_point() < log.end_offset()
}

impl Partition {
    /// Whether only what is on disk counts.
    pub fn is_synced_only(&self) -> bool {
        self.loaded_rules().is_synced_only()
    }

    /// Whether an append is on this replica's disk; if not yet, `waiter` is completed once when that changes.
    pub fn await_synced(&self, appended: &AppendedRecords, waiter: &Arc<Waiter>) -> AckState {
        let mut state = self.lock();
        let standing = Self::synced_state(&state, appended);
        if standing == AckState::Pending {
            let wait = SyncWait { last_offset: appended.last_offset, waiter: Arc::clone(waiter) };
            state.sync_waits.push(wait);
        }
        standing
    }

    /// Where an append stands: asked after the waiter was completed, or timed out (`Pending` then).
    pub fn synced_result(&self, appended: &AppendedRecords) -> AckState {
        Self::synced_state(&self.lock(), appended)
    }

    /// What is in the log and was never synced counts for nothing with `flush.messages=1`, and no append may come that would have
    /// it synced: after a crash, when recovery has read it, or when the setting is new.
    pub(super) fn sync_rest(&self, state: &State) {
        if state.log.as_deref().is_some_and(has_rest) {
            self.sync_later(state);
        }
    }

    /// Whether this replica must bring records to the disk before it may say that it has them.
    pub fn must_sync(&self) -> bool {
        self.is_synced_only() && self.lock().log.as_deref().is_some_and(has_rest)
    }

    fn synced_state(state: &State, appended: &AppendedRecords) -> AckState {
        let Some(log) = &state.log else { return AckState::Failed(ErrorCode::KafkaStorageError) };
        if !state.machine.is_leader() || state.machine.leader_epoch() != appended.leader_epoch {
            return AckState::Failed(ErrorCode::NotLeaderOrFollower);
        }
        if log.recovery_point() > appended.last_offset { AckState::Done } else { AckState::Pending }
    }

    fn release_synced(state: &mut State, synced_end: i64, wakes: &mut Wakes) {
        for wait in state.sync_waits.extract_if(.., |wait| wait.last_offset < synced_end) {
            wakes.add_waiter(wait.waiter);
        }
    }

    /// Brings all that was appended to the disk. Blocks: only on a blocking thread. False: the disk is full, and it is to be tried
    /// again.
    pub fn sync(&self) -> bool {
        self.sync_with(Log::begin_flush)
    }

    pub(super) fn sync_with(&self, begin: fn(&mut Log) -> Result<FlushTicket, LogError>) -> bool {
        let (log_dir, begun) = {
            let mut state = self.lock();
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
                    self.shared.counters.flush_times.observe(begun.elapsed());
                }
                Ok((ticket, synced))
            }
            Some(Err(error)) if error.is_passing() => return false,
            Some(Err(error)) => Err(error),
        };
        let mut wakes = Wakes::default();
        let mut state = self.lock();
        if let Some(log) = &mut state.log {
            let flushed = synced.and_then(|(ticket, synced)| match synced {
                // Another log has taken the place of the one that could not be synced, and was synced before that.
                Err(error) if log.has_begun(&ticket) => Err(error),
                _ => log.finish_flush(ticket),
            });
            match flushed {
                Ok(synced_end) => {
                    Self::release_synced(&mut state, synced_end, &mut wakes);
                    self.step(&mut state, Input::Synced { synced_end }, &mut wakes);
                }
                Err(error) => self.broken_in(&log_dir, &mut state, &error, &mut wakes),
            }
        }
        drop(state);
        wakes.run();
        true
    }
}
