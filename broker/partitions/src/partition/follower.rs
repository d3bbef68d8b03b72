//! A partition as a follower: it appends what its leader has sent, truncates its log where the histories diverge, and starts
//! again if its offsets are outside the leader's log. The fetcher calls this code.

use bytes::Bytes;
use ottla_ids::{BrokerId, LeaderEpoch, Offset};
use ottla_log::{Log, LogError};
use ottla_replica::Input;
use ottla_replica::follower::{EpochEnd, truncation_offset};

use super::{Partition, State};
use crate::replication::lane::Lane;
use crate::shared::Following;
use crate::tier::replica::log_start;
use crate::waiter::Wakes;

/// Where a follower fetches next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPosition {
    /// Next offset of the log. With `flush.messages=1` all before it is on disk.
    pub offset: Offset,
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// Epoch of the last record; -1: none.
    pub last_fetched_epoch: LeaderEpoch,
    /// The epoch to fetch under.
    pub leader_epoch: LeaderEpoch,
}

/// What a follower's work waits for. Each kind has its own turns, so that a plain append never waits behind thousands of syncs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// An append that changes nothing else.
    PageCache,
    /// A sync, a new segment or a truncation.
    Disk,
}

/// Why an answer was not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FollowError {
    /// The replica does not follow in this epoch any more: drop the answer.
    #[error("the partition no longer follows leader epoch {0}")]
    Outdated(LeaderEpoch),
    /// The replica has no log.
    #[error("the partition is offline")]
    Offline,
    /// The records from this offset on have arrived damaged: try again later. The leader sends records without checking them, so it does
    /// not know if the damage is on its disk.
    #[error("the leader's records after offset {0} are damaged: {1}")]
    Damaged(Offset, String),
    /// The records do not continue the log, or there is no room: try again later.
    #[error("cannot append the leader's records: {0}")]
    Refused(String),
    /// With `flush.messages=1`, the leader must not hear of records that are not on disk: try again later.
    #[error("the disk has no room to sync the log")]
    NotSynced,
}

/// How far another log of the partition, which continues this one, shares its history. Followers and the copies for a move use the same
/// rule: the last leader epoch decides, not only where it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum History {
    /// To its end.
    Shared,
    /// Up to the largest epoch that this log has of those that the other could share.
    PartsAt(EpochEnd),
    /// Nothing is known as far back as its last record.
    Unknown,
}

impl History {
    /// Compares a log with one that has this latest epoch and this end.
    pub(super) fn compare(log: &Log, latest_epoch: LeaderEpoch, end_offset: Offset) -> Self {
        match log.end_offset_for_epoch(latest_epoch) {
            None => Self::Unknown,
            Some((epoch, end)) if epoch < latest_epoch || end < end_offset => {
                Self::PartsAt(EpochEnd { epoch, end_offset: end })
            }
            Some(_) => Self::Shared,
        }
    }
}

/// Where to cut a log whose history parts from another one there. Then the two are compared again.
pub(super) fn cut_for(log: &Log, log_start: Offset, diverging: EpochEnd) -> Offset {
    let own = log.end_offset_for_epoch(diverging.epoch);
    let own = own.map(|(epoch, end_offset)| EpochEnd { epoch, end_offset });
    truncation_offset(diverging, own, (log_start, log.end_offset()))
}

impl State {
    /// The partition has another leader, or none.
    pub(super) fn begin_to_follow(&mut self, leader: BrokerId, wakes: &mut Wakes) {
        // The leader does not know an epoch without records, and would have the log truncated before it sends anything (I51).
        if let Some(log) = self.log.as_mut().filter(|_| leader.is_known()) {
            log.own_epochs().forget_empty();
        }
        self.waiting.wake_fetches(wakes);
    }

    pub(super) fn lane(&self, leader_epoch: LeaderEpoch) -> Lane {
        if self.large_batches_epoch == Some(leader_epoch) { Lane::LargeBatches } else { Lane::Ordinary }
    }

    /// The log, if this replica follows in this leader epoch.
    pub(crate) fn followed_log(&self, leader_epoch: LeaderEpoch) -> Result<&Log, FollowError> {
        if !self.machine.is_follower() || self.machine.leader_epoch() != leader_epoch {
            return Err(FollowError::Outdated(leader_epoch));
        }
        self.log.as_deref().ok_or(FollowError::Offline)
    }
}

/// A partition as the follower of one leader epoch. It refuses to change the log when that epoch is over.
#[derive(Debug)]
pub struct Follower<'a> {
    partition: &'a Partition,
    leader_epoch: LeaderEpoch,
}

impl Partition {
    /// To apply what the leader of this epoch has answered.
    pub fn as_follower(&self, leader_epoch: LeaderEpoch) -> Follower<'_> {
        Follower { partition: self, leader_epoch }
    }
}

impl Follower<'_> {
    /// Where to fetch next.
    pub fn fetch_position(&self) -> Result<FetchPosition, FollowError> {
        let state = self.partition.lock();
        let log = state.followed_log(self.leader_epoch)?;
        Ok(FetchPosition {
            offset: log.end_offset(),
            log_start_offset: log_start(log, state.tier.as_deref()),
            last_fetched_epoch: log.latest_epoch().unwrap_or(LeaderEpoch::UNKNOWN),
            leader_epoch: self.leader_epoch,
        })
    }

    /// The only lane in which the partition may be fetched.
    pub(crate) fn lane(&self) -> Lane {
        self.partition.lock().lane(self.leader_epoch)
    }

    /// Hands the partition to the fetcher for large batches, unless the epoch is over. The caller must be done with it.
    pub(crate) fn move_to_large_batches(&self, leader: BrokerId) {
        let (mut state, leader_epoch) = (self.partition.lock(), self.leader_epoch);
        if state.followed_log(leader_epoch).is_ok() {
            state.large_batches_epoch = Some(leader_epoch);
            // Under the lock, so that this cannot replace the news of a later epoch.
            let following =
                Following { id: self.partition.id(), leader, leader_epoch, lane: Lane::LargeBatches };
            self.partition.shared.following.push(following);
        }
    }

    /// What [`Self::append`] could wait for. `None`: it only changes the page cache, and that is fast at present.
    pub(crate) fn waits_for(&self, records: &[u8], leader_log_start: Offset) -> Option<Wait> {
        let (state, shared) = (&mut *self.partition.lock(), &self.partition.shared);
        let log = state.log.as_mut()?;
        if shared.early_rolls.decide(log, records, &shared.grant, &mut state.early_roll_ms)
            || (log_start(log, state.tier.as_deref()) < leader_log_start
                && leader_log_start <= log.end_offset())
        {
            return Some(Wait::Disk);
        }
        let is_slow =
            !records.is_empty() && state.log_dir.append_pace.is_slow(shared.grant.clock().monotonic_ms());
        is_slow.then_some(Wait::PageCache)
    }

    /// Appends what the leader sent and adopts its high watermark and log start. Gives the next position.
    pub fn append(
        &self,
        records: &Bytes,
        leader_high_watermark: Offset,
        leader_log_start: Offset,
    ) -> Result<FetchPosition, FollowError> {
        self.partition.locked(|state, wakes| {
            self.append_locked(state, records, (leader_high_watermark, leader_log_start), wakes)
        })?;
        self.fetch_position()
    }

    fn append_locked(
        &self,
        state: &mut State,
        records: &Bytes,
        (leader_high_watermark, leader_log_start): (Offset, Offset),
        wakes: &mut Wakes,
    ) -> Result<(), FollowError> {
        let leader_epoch = self.leader_epoch;
        state.followed_log(leader_epoch)?;
        let room = state.log_dir.take_room(records.len());
        let Some(log) = &mut state.log else { return Err(FollowError::Offline) };
        if !records.is_empty() {
            let shared = &self.partition.shared;
            let began_ms = shared.grant.clock().monotonic_ms();
            let appended = room.and_then(|()| log.append_as_follower(records, leader_epoch));
            let ended_ms = shared.grant.clock().monotonic_ms();
            state.log_dir.append_pace.note(began_ms, ended_ms, shared.options.slow_append_ms_min);
            if let Err(error) = appended {
                let refused = match &error {
                    LogError::Malformed { reason, .. } => {
                        FollowError::Damaged(log.end_offset(), reason.clone())
                    }
                    _ => FollowError::Refused(error.to_string()),
                };
                if error.is_storage_fault() {
                    self.partition.broken(state, &error, wakes);
                }
                return Err(if state.log.is_none() { FollowError::Offline } else { refused });
            }
            self.partition.shared.counters.replicated_bytes.add(records.len());
        }
        let log_end = log.end_offset();
        if let Some(tier) = &mut state.tier {
            tier.reconciled(leader_epoch);
        }
        // With `flush.messages=1`, the fetcher syncs before it asks for more. The group commit would sync the same records again.
        if !records.is_empty() && !self.partition.is_synced_only() {
            self.partition.flusher().sync_later(state);
        }
        self.partition.step(
            state,
            Input::LeaderAnswered { leader_epoch, high_watermark: leader_high_watermark, log_end },
            wakes,
        );
        // The leader deleted records: so does every replica, after it has what comes behind them.
        if leader_log_start <= log_end {
            self.partition
                .move_log_start(state, leader_log_start, wakes)
                .map_err(|_| FollowError::Offline)?;
        }
        Ok(())
    }

    /// The leader says where histories part: cut there. Gives the next position.
    pub fn truncate_to_leader(&self, diverging: EpochEnd) -> Result<FetchPosition, FollowError> {
        self.partition.locked(|state, wakes| self.truncate_locked(state, diverging, wakes))?;
        self.fetch_position()
    }

    fn truncate_locked(
        &self,
        state: &mut State,
        diverging: EpochEnd,
        wakes: &mut Wakes,
    ) -> Result<(), FollowError> {
        state.followed_log(self.leader_epoch)?;
        let Some(log) = &mut state.log else { return Err(FollowError::Offline) };
        let offset = cut_for(log, log_start(log, state.tier.as_deref()), diverging);
        let high_watermark = state.machine.high_watermark();
        if offset < high_watermark {
            tracing::warn!(topic = %self.partition.topic(), partition = self.partition.index(), offset = offset.0, high_watermark = high_watermark.0, "truncating committed records because of an unclean election or data loss at the leader");
        }
        tracing::info!(topic = %self.partition.topic(), partition = self.partition.index(), offset = offset.0, log_end = log.end_offset().0, diverging_epoch = diverging.epoch.0, diverging_end = diverging.end_offset.0, own_epoch = log.latest_epoch().map(i32::from), "truncating records that the leader does not have");
        self.partition.shared.counters.truncations.add(1);
        let cut = match &mut state.tier {
            Some(tier) => tier.truncate_log(log, offset),
            None => log.truncate_to(offset),
        };
        if let Err(error) = cut {
            self.partition.broken(state, &error, wakes);
            return Err(self.cut_short(state, &error, offset));
        }
        let (log_start, log_end) = (log_start(log, state.tier.as_deref()), log.end_offset());
        self.partition.shared.log_was_cut.notify_one();
        self.partition.step(state, Input::Truncated { log_start, log_end }, wakes);
        Ok(())
    }

    /// A log that was to be cut needs what was to stay, and no more, to go on when it is opened again.
    pub(crate) fn cut_short(&self, state: &State, error: &LogError, offset: Offset) -> FollowError {
        if state.log.is_some() {
            return FollowError::Refused(error.to_string());
        }
        if error.can_be_opened_again() {
            self.partition.shared.interrupted.put(self.partition.id(), offset);
        }
        FollowError::Offline
    }

    /// The leader does not have the offset, nor an epoch that this log shares: start over where its log begins. The
    /// leader has all that is committed, so nothing committed is lost.
    pub fn start_over(&self, leader_start: Offset) -> Result<FetchPosition, FollowError> {
        self.partition.locked(|state, wakes| self.start_over_locked(state, leader_start, wakes))?;
        self.fetch_position()
    }

    fn start_over_locked(
        &self,
        state: &mut State,
        leader_start: Offset,
        wakes: &mut Wakes,
    ) -> Result<(), FollowError> {
        state.followed_log(self.leader_epoch)?;
        let Some(log) = &mut state.log else { return Err(FollowError::Offline) };
        let own_end = log.end_offset();
        if log.log_start_offset() == own_end {
            // A new replica of a log of which the beginning is gone: nothing is lost, and nothing is wrong.
            tracing::debug!(topic = %self.partition.topic(), partition = self.partition.index(), own_end = own_end.0, leader_start = leader_start.0, "starting where the leader's log begins");
        } else {
            tracing::warn!(topic = %self.partition.topic(), partition = self.partition.index(), own_end = own_end.0, leader_start = leader_start.0, "the leader no longer has the next record that this replica needs; starting over");
            self.partition.shared.counters.truncations.add(1);
        }
        let cleared = state.tier.as_mut().map_or(Ok(()), |tier| tier.clear(leader_start, log));
        if let Err(error) = cleared.and_then(|()| log.truncate_fully_and_start_at(leader_start)) {
            self.partition.broken(state, &error, wakes);
            return Err(self.cut_short(state, &error, Offset::ZERO));
        }
        let (log_start, log_end) = (log.log_start_offset(), log.end_offset());
        self.partition.shared.log_was_cut.notify_one();
        self.partition.step(state, Input::Truncated { log_start, log_end }, wakes);
        Ok(())
    }
}
