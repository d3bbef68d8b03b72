//! When the leader has to look at its leases and its periodic work. It sleeps until then, because each look wakes an idle node.

use std::time::{Duration, Instant};

/// The least time between two looks, and the time between them while something is wrong.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The most time between two looks. No deadline says that a controller has left the quorum.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Changes of ISRs put off a rebalance for at most so many times its usual delay.
const DELAYS_MAX: u32 = 10;

/// The time of the next look, for deadlines that are known now.
pub(super) fn next_look(last: Instant, deadlines: impl IntoIterator<Item = Instant>) -> Instant {
    deadlines.into_iter().fold(last + PAUSE_MAX, Instant::min).max(last + PAUSE_MIN)
}

/// When leadership goes back to the preferred replicas.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rebalance {
    pub(super) due: Instant,
    /// Set once a replica may be back.
    latest: Option<Instant>,
}

impl Rebalance {
    pub(super) fn at(due: Instant) -> Self {
        Self { due, latest: None }
    }

    /// A replica may be back. The rebalance waits until no more of them come: a broker with many partitions needs seconds for that, and
    /// elections in between would keep the others out of sync for longer.
    pub(super) fn note_isr_change(&mut self, now: Instant, delay: Duration) {
        let latest = *self.latest.get_or_insert(now + delay * DELAYS_MAX);
        self.due = latest.min(now + delay);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_look_is_at_the_first_deadline_and_never_at_once() {
        let last = Instant::now();
        let after = |deadlines_ms: &[u64]| {
            let deadlines = deadlines_ms.iter().map(|ms| last + Duration::from_millis(*ms));
            next_look(last, deadlines) - last
        };
        assert_eq!(after(&[9_000, 300, 480]), Duration::from_millis(300));
        assert_eq!([after(&[]), after(&[9_000])], [PAUSE_MAX; 2]);
        assert_eq!(after(&[9_000, 0]), PAUSE_MIN);
    }

    #[test]
    fn a_rebalance_waits_for_the_last_replica_but_not_for_ever() {
        let (start, delay) = (Instant::now(), Duration::from_secs(1));
        let mut rebalance = Rebalance::at(start + delay * 300);
        let mut due_after_change_at = |ms| {
            rebalance.note_isr_change(start + Duration::from_millis(ms), delay);
            (rebalance.due - start).as_millis()
        };
        assert_eq!([0, 900, 9_500, 9_900].map(&mut due_after_change_at), [1_000, 1_900, 10_000, 10_000]);
    }
}
