//! `DeleteRecords` for one partition: moves the start of this log first, then waits until the followers that are up have moved theirs.

use std::sync::Arc;

use ottla_ids::Offset;
use ottla_wire::error_code::ErrorCode;

use super::State;
use super::leader::Leader;
use crate::waiter::{Waiter, Wakes};

impl Leader<'_> {
    /// Moves the log's start up to `before` (-1: the high watermark). Gives the low watermark of now; while that is below
    /// the offset that was moved to, `waiter` is completed once when it gets there.
    pub fn delete_records(
        &self,
        before: Offset,
        waiter: &Arc<Waiter>,
    ) -> Result<(Offset, Offset), ErrorCode> {
        self.partition.locked(|state, wakes| self.delete_records_locked(state, before, waiter, wakes))
    }

    fn delete_records_locked(
        &self,
        state: &mut State,
        before: Offset,
        waiter: &Arc<Waiter>,
        wakes: &mut Wakes,
    ) -> Result<(Offset, Offset), ErrorCode> {
        if state.log.is_none() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if !state.machine.is_leader() || !self.partition.shared.grant.now().has_lease() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        // Readers of a compacted topic rely on the last record of each key.
        if self.partition.loaded_rules().is_only_compacted() || self.partition.is_read_only() {
            return Err(ErrorCode::PolicyViolation);
        }
        let high_watermark = state.machine.high_watermark();
        let target = if before == Offset::UNKNOWN { high_watermark } else { before };
        if target < Offset::ZERO || target > high_watermark {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        self.partition.move_log_start(state, target, wakes)?;
        let low_watermark = state.machine.live_low_watermark();
        if low_watermark < target {
            state.waiting.add_deletion(target, waiter);
        }
        Ok((low_watermark, target))
    }

    /// What became of a deletion when the wait for it is over: the low watermark, `REQUEST_TIMED_OUT` while that is lower, or
    /// `NOT_LEADER_OR_FOLLOWER` where nobody can say here any more.
    pub fn deleted_up_to(&self, target: Offset) -> Result<Offset, ErrorCode> {
        let state = self.partition.lock();
        if !state.machine.is_leader() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Some(state.machine.live_low_watermark())
            .filter(|low| *low >= target)
            .ok_or(ErrorCode::RequestTimedOut)
    }
}
