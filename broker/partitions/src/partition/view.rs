//! The state of a partition, for describe requests, metrics and health checks.

use std::sync::Arc;

use ottla_ids::{BrokerId, LeaderEpoch, Offset};
use ottla_replica::FollowerView;

use super::{Partition, State};
use crate::directories::log_dir::LogDir;
use crate::tier::replica::{TierView, log_start};

/// A partition for describe requests and metrics.
#[derive(Debug, Clone)]
pub struct PartitionView {
    /// First offset.
    pub log_start_offset: Offset,
    /// Next offset.
    pub log_end_offset: Offset,
    /// First offset that is not committed.
    pub high_watermark: Offset,
    /// Bytes of all segments.
    pub size_bytes: u64,
    /// Whether this replica leads.
    pub is_leader: bool,
    /// Whether the replica has no log: its directory is offline.
    pub is_offline: bool,
    /// The leader epoch that it knows.
    pub leader_epoch: LeaderEpoch,
    /// The committed ISR; empty: not the leader.
    pub isr: Vec<BrokerId>,
    /// Replicas; 0: not the leader.
    pub replica_count: usize,
    /// Fewer in the ISR than `min.insync.replicas`.
    pub is_under_min_isr: bool,
    /// Just as many in the ISR as `min.insync.replicas` wants.
    pub is_at_min_isr: bool,
    /// Where transactions that are not over begin, or the high watermark.
    pub last_stable_offset: Offset,
    /// Producers with sequence numbers whose state the log keeps.
    pub producers: usize,
    /// What the leader knows of its followers.
    pub followers: Vec<FollowerView>,
    /// The log directory.
    pub log_dir: Arc<LogDir>,
}

impl PartitionView {
    fn of(state: &State) -> Self {
        let log = state.log.as_deref();
        Self {
            log_start_offset: log.map_or(Offset::UNKNOWN, |log| log_start(log, state.tier.as_deref())),
            log_end_offset: log.map_or(Offset::UNKNOWN, ottla_log::Log::end_offset),
            high_watermark: state.machine.high_watermark(),
            size_bytes: log.map_or(0, ottla_log::Log::size_bytes),
            is_leader: state.machine.is_leader(),
            is_offline: log.is_none(),
            leader_epoch: state.machine.leader_epoch(),
            isr: state.machine.isr().to_vec(),
            replica_count: state.machine.replica_count(),
            is_under_min_isr: state.machine.is_under_min_isr(),
            is_at_min_isr: state.machine.is_at_min_isr(),
            last_stable_offset: log
                .map_or(Offset::UNKNOWN, |log| log.last_stable_offset(state.machine.high_watermark())),
            producers: log.map_or(0, |log| log.producers().len()),
            followers: state.machine.followers().collect(),
            log_dir: Arc::clone(&state.log_dir),
        }
    }
}

impl Partition {
    /// A picture of the partition.
    pub fn view(&self) -> PartitionView {
        PartitionView::of(&self.lock())
    }

    /// What this replica has in tiered storage; `None` if its topic does not use it.
    pub fn tier_view(&self) -> Option<TierView> {
        self.rules().tier()?;
        let state = &mut *self.lock();
        Some(state.tier.as_deref_mut()?.view(state.log.as_deref()?, &state.machine))
    }

    /// What is committed lies below it.
    pub fn high_watermark(&self) -> Offset {
        self.lock().machine.high_watermark()
    }

    /// Whether this replica leads, could serve, and does not yet.
    pub(crate) fn is_unserved(&self) -> bool {
        if !self.is_leader() {
            return false;
        }
        let state = self.lock();
        let machine = &state.machine;
        let is_read =
            machine.leader_epoch_start_offset().is_none_or(|start| machine.high_watermark() >= start);
        machine.can_accept_acks_all() && (!is_read || self.shared.loads.contains(self.id()))
    }
}
