//! Lets other threads have the processor while compaction is at work.
//!
//! A thread that wakes up for a request does not always get a processor at once. If a pass has it, the request may wait for milliseconds,
//! and a record with `acks=all` needs several threads in a row. So a pass offers its processor often.
//!
//! A lower priority would do that too, but the pass could then lose the processor while it holds a partition's lock, and on a busy node
//! it would hardly run. Here it gives way only where it holds no lock, and for a limited part of its time.

use std::time::Duration;

/// A pass works at least so long between two offers. An offer that nobody takes costs one system call.
const WORK_MIN: Duration = Duration::from_micros(100);
/// It gives way for at most so many times as long as it works.
const WAIT_PER_WORK_MAX: u32 = 2;

/// When one pass gives way.
#[derive(Debug, Default)]
pub(super) struct GiveWay {
    next: Duration,
}

impl GiveWay {
    /// To be called after each small piece of work. `elapsed` tells the time since the pass began, and `offer` gives the processor away.
    pub(super) fn if_due(&mut self, elapsed: impl Fn() -> Duration, offer: impl FnOnce()) {
        let before = elapsed();
        if before >= self.next {
            offer();
            let after = elapsed();
            self.next = after + WORK_MIN.max(after.saturating_sub(before) / WAIT_PER_WORK_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// How often a pass gives way during a second of work, if others take so long each time.
    fn offers(others: Duration) -> u32 {
        let (now, mut give_way, mut offers) = (Cell::new(Duration::ZERO), GiveWay::default(), 0);
        for _ in 0..100_000 {
            now.set(now.get() + Duration::from_micros(10));
            let offer = || {
                now.set(now.get() + others);
                offers += 1;
            };
            give_way.if_due(|| now.get(), offer);
        }
        offers
    }

    #[test]
    fn a_pass_gives_way_often_but_keeps_a_third_of_its_time() {
        assert_eq!(offers(Duration::ZERO), 10_000);
        assert_eq!(offers(Duration::from_millis(4)), 500);
    }
}
