//! Limits how often the logs of a broker begin a new segment while the last one is still small.
//!
//! A new segment takes several files on each replica. With `segment.ms=1`, a client could have that for each marker or tiny
//! batch in thousands of partitions. Above the rate, records go into the old segment, and a later append begins the new one.

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_link::Grant;
use ottla_log::{Log, Roll};

/// The broker's rate is one early roll in this time.
const INTERVAL_MS: u64 = 20;
/// It can be so many rolls ahead of that rate.
const BURST: u64 = 1_000;
/// Each log can roll this often whatever the others do, because retention and compaction need closed segments.
const OWN_INTERVAL_MS: u64 = 600_000;

/// The early rolls of a broker.
#[derive(Debug, Default)]
pub(crate) struct EarlyRolls {
    /// When those so far are paid for.
    paid_ms: AtomicU64,
}

impl EarlyRolls {
    /// Decides whether the append of these records, which comes next, begins a new segment and so can wait for the disk. `last_ms` is when
    /// the log last rolled early, or was opened.
    pub(crate) fn decide(&self, log: &mut Log, records: &[u8], grant: &Grant, last_ms: &mut u64) -> bool {
        match log.roll_for(records) {
            Roll::No => false,
            Roll::Needed => true,
            Roll::Early => {
                let rolls = self.take(grant.clock().monotonic_ms(), last_ms);
                log.put_off_early_roll(!rolls);
                rolls
            }
        }
    }

    /// Whether a log may roll now. `last_ms` is when it last did, or was opened.
    fn take(&self, now_ms: u64, last_ms: &mut u64) -> bool {
        let pay = |paid_ms: u64| {
            Some(paid_ms.max(now_ms) + INTERVAL_MS).filter(|paid_ms| *paid_ms <= now_ms + BURST * INTERVAL_MS)
        };
        let may_roll = now_ms >= *last_ms + OWN_INTERVAL_MS
            || self.paid_ms.fetch_update(Ordering::Relaxed, Ordering::Relaxed, pay).is_ok();
        if may_roll {
            *last_ms = now_ms;
        }
        may_roll
    }

    #[cfg(test)]
    pub(crate) fn use_up(&self) {
        self.paid_ms.store(u64::MAX / 2, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_storm_of_rolls_gets_the_rate_and_starves_no_log() {
        let rolls = EarlyRolls::default();
        let storm = |now_ms| (0..5_000).filter(|_| rolls.take(now_ms, &mut { now_ms })).count();
        assert_eq!((storm(0), storm(1_000)), (1_000, 50));
        let mut quiet = 0;
        assert!(!rolls.take(1_000, &mut quiet));
        assert_eq!(storm(OWN_INTERVAL_MS), 1_000);
        assert!(rolls.take(OWN_INTERVAL_MS, &mut quiet) && !rolls.take(OWN_INTERVAL_MS, &mut quiet));
    }
}
