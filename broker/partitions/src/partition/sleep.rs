//! Lets the timers skip partitions that have nothing to do, so that those cost no processor time.
//!
//! A partition falls asleep when its log rests and no timer could change anything, however much time passes. Each release of the lock of a
//! sleeping partition checks that this still holds, and wakes the partition if not. So no other code has to think of waking it, and the
//! timers find it in the same round as if it had never slept.
//!
//! If you give a timer new work for a partition, add its condition to `State::is_idle`.

use std::sync::Arc;

use super::State;
use crate::directories::checkpoints::Checkpointed;
use crate::shared::PartitionId;
use crate::shared::awake::{AwakeEntry, AwakePartitions};

/// Whether the timers look at a partition.
#[derive(Debug)]
pub(super) enum Sleep {
    Awake {
        _entry: AwakeEntry,
    },
    Asleep {
        /// By the monotonic clock. What is idle at one time is idle at all later ones, so nobody has to read the clock again.
        since_ms: u64,
        /// The checkpoints have to hear of other offsets.
        offsets: Option<Checkpointed>,
    },
}

impl Sleep {
    pub(super) fn awake(list: &Arc<AwakePartitions>, id: PartitionId) -> Self {
        Self::Awake { _entry: list.enter(id) }
    }
}

impl State {
    pub(super) fn sleep_if_idle(&mut self, monotonic_ms: u64) {
        if matches!(self.sleep, Sleep::Awake { .. }) && self.is_idle(monotonic_ms) {
            self.sleep = Sleep::Asleep { since_ms: monotonic_ms, offsets: self.known_offsets() };
        }
    }

    pub(super) fn wake_unless_idle(&mut self, list: &Arc<AwakePartitions>, id: PartitionId) {
        if let Sleep::Asleep { since_ms, offsets } = self.sleep
            && !(self.is_idle(since_ms) && self.known_offsets() == offsets)
        {
            self.sleep = Sleep::awake(list, id);
        }
    }

    /// Whether `tick`, `flush_if_due`, `rest_if_idle` and the expiries of `forget_surplus` have nothing to do.
    fn is_idle(&mut self, monotonic_ms: u64) -> bool {
        let Some(log) = &mut self.log else { return false };
        log.is_idle()
            && self.machine.is_idle(monotonic_ms)
            && self.waiting.has_no_replies()
            && self.verifier.is_idle(log)
            && self.refused.is_empty()
            && self.moving.is_none()
    }
}
