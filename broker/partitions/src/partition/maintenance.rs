//! Periodic work for one partition: checks the lag of followers, applies retention, and releases memory when the partition is idle.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_ids::{BrokerEpoch, BrokerId, Offset};
use ottla_link::log_limit::LogLimit;
use ottla_log::{DeletionTicket, Log, LogError, TierFile};
use ottla_replica::Input;

use super::leader::is_lease_long_over;
use super::{Partition, State};
use crate::tier::replica::log_start;
use crate::waiter::Wakes;

/// The periodic work of a partition. Most of it keeps the partition from growing on disk and in memory.
#[derive(Debug)]
pub struct Maintenance<'a> {
    partition: &'a Partition,
}

impl Partition {
    /// To let time pass, to apply retention and to release memory.
    pub fn maintenance(&self) -> Maintenance<'_> {
        Maintenance { partition: self }
    }
}

impl Maintenance<'_> {
    /// Time passed: lag, unanswered proposals, replies whose clients are gone. `eligible` says of a broker which epoch the
    /// image has for it and whether it may join an ISR. A partition that waits for its disk is left for the next tick, so that the
    /// others get theirs.
    pub fn tick(&self, eligible: &dyn Fn(BrokerId) -> Option<(BrokerEpoch, bool)>) {
        let partition = self.partition;
        let Some(mut locked) = partition.state.lock_unless_stuck() else { return };
        let mut woken = Wakes::default();
        let (state, wakes) = (&mut *locked, &mut woken);
        let outside: Vec<BrokerId> = state
            .machine
            .followers()
            .filter(|follower| !follower.in_isr)
            .map(|follower| follower.broker)
            .collect();
        for broker in outside {
            let (broker_epoch, eligible) = eligible(broker).unwrap_or((BrokerEpoch::UNKNOWN, false));
            partition.step(state, Input::BrokerChanged { broker, broker_epoch, eligible }, wakes);
        }
        let leader_epoch = state.machine.leader_epoch();
        for broker in state.machine.predecessors(partition.shared.grant.now()) {
            // Who is fenced had no lease any more.
            if !partition.shared.others.lock().contains(&broker) {
                partition.step(state, Input::PredecessorSettled { broker, leader_epoch }, wakes);
            }
        }
        partition.step(state, Input::Tick, wakes);
        state.waiting.release_acks(&state.machine, wakes);
        state.waiting.release_deletions(&state.machine, wakes);
        if is_lease_long_over(partition.shared.grant.now()) {
            // Another leads by now, as far as this broker can know: producers are to look for it, and not to wait here until they
            // give up.
            state.waiting.release_all_acks(wakes);
        }
        state.waiting.drop_abandoned();
        state.verifier.expire(state.log.as_deref());
        drop(locked);
        woken.run();
    }

    /// Forgets what clients have left here beyond this partition's share, which shrinks when other partitions remember more. It skips
    /// a partition that is locked, so that one slow disk does not stop this for all.
    pub(crate) fn forget_surplus(&self, monotonic_ms: u64) {
        let Some(mut state) = self.partition.try_lock() else { return };
        if let Some(log) = &mut state.log {
            log.forget_surplus_producers();
        }
        state.verifier.limit(self.partition.topic());
        state.refused.expire(monotonic_ms);
    }

    /// Lets a log that nobody has appended to since the last call give its files and buffers back. The partition then falls
    /// asleep, unless a timer has work there.
    pub fn rest_if_idle(&self) {
        let mut state = self.partition.lock();
        let Some(end) = state.log.as_deref().map(Log::end_offset) else { return };
        if std::mem::replace(&mut state.end_seen, end) != end {
            return;
        }
        state.waiting.shrink();
        if let Some(Err(error)) = state.log.as_deref_mut().map(Log::rest) {
            let mut wakes = Wakes::default();
            self.partition.broken(&mut state, &error, &mut wakes);
            drop(state);
            return wakes.run();
        }
        state.sleep_if_idle(self.partition.shared.grant.now().ms);
    }

    /// Drops segments that are too old or too many. Gives the renamed files, which are removed later.
    pub fn enforce_retention(&self, now_ms: i64) -> Vec<PathBuf> {
        self.enforce_retention_with(now_ms, DeletionTicket::sync)
    }

    /// `sync` runs without the lock.
    pub(crate) fn enforce_retention_with(
        &self,
        now_ms: i64,
        sync: impl FnOnce(&mut DeletionTicket) -> Result<(), LogError>,
    ) -> Vec<PathBuf> {
        self.partition.locked(|state, wakes| self.apply_tier_retention(state, now_ms, wakes));
        let mut wakes = Wakes::default();
        let mut state = self.partition.lock();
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
                state = self.partition.lock();
                let Some(log) = &mut state.log else { return Vec::new() };
                deleted = synced.and_then(|()| log.finish_deletion(ticket));
            }
            Err(error) => deleted = Err(error),
        }
        let removed = match deleted {
            Ok(files) => {
                let log_start =
                    state.log.as_ref().map_or(Offset::ZERO, |log| log_start(log, state.tier.as_deref()));
                self.partition.step(&mut state, Input::LogStartMoved { log_start }, &mut wakes);
                files
            }
            Err(error) => {
                self.partition.broken_in(&log_dir, &mut state, &error, &mut wakes);
                Vec::new()
            }
        };
        drop(state);
        wakes.run();
        removed
    }

    /// Moves the log start and the local start as far as retention allows. The log then deletes the segments before the local start.
    fn apply_tier_retention(&self, state: &mut State, now_ms: i64, wakes: &mut Wakes) {
        if std::mem::take(&mut state.has_unused_tier_files)
            && state.tier.is_none()
            && let Some(Err(error)) = state.log.as_ref().map(|log| TierFile::remove_all(log.directory()))
        {
            self.partition.broken(state, &error, wakes);
        }
        let (Some(log), Some(tier), false) = (&mut state.log, &mut state.tier, self.partition.is_read_only())
        else {
            return;
        };
        static NO_STORE: LogLimit = LogLimit::of_troubles();
        if self.partition.shared.options.tier.is_none()
            && let Some(left_out) = NO_STORE.line(&())
        {
            tracing::error!(topic = %self.partition.topic(), left_out, "the topic uses tiered storage, but this broker has none, so it cannot \
                upload or read old records; set remote.log.storage.system.enable=true and ottla.tier.url");
        }
        match tier.apply_retention(log, &state.machine, now_ms) {
            Ok(None) => {}
            // If this fails, the partition is offline.
            Ok(Some(log_start)) => _ = self.partition.move_log_start(state, log_start, wakes),
            Err(error) => self.partition.broken(state, &error, wakes),
        }
    }
}
