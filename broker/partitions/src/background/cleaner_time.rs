//! Measures the time that compaction takes, so that topics can share it. Bytes are no measure: a few kilobytes can decompress to so
//! much that a pass needs a second for them.

use std::collections::HashMap;
use std::time::Duration;

use uuid::Uuid;

/// A pass is slow once it has taken so long, plus the time for its bytes.
pub(super) const PASS_MS_FREE: u64 = 1_000;
/// The time for its bytes: it reads and writes at least so many in a millisecond, which is 8 MB per second.
const BYTES_PER_MS_MIN: u64 = 8_000;

/// How far one pass has come. Times are in milliseconds of a clock that never goes back.
#[derive(Debug)]
pub(super) struct PassTime {
    /// Moves on with each pause for a swap, for other threads or for `log.cleaner.io.max.bytes.per.second`, which is not the log's fault.
    began_ms: u64,
    free_ms: u64,
    bytes: u64,
}

impl PassTime {
    pub(super) fn new(now_ms: u64, free_ms: u64) -> Self {
        Self { began_ms: now_ms, free_ms, bytes: 0 }
    }

    /// Counts bytes that were read or written.
    pub(super) fn count(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    pub(super) fn leave_out(&mut self, pause_ms: u64) {
        self.began_ms = self.began_ms.saturating_add(pause_ms);
    }

    pub(super) fn is_slow(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.began_ms) >= self.free_ms.saturating_add(self.bytes / BYTES_PER_MS_MIN)
    }
}

/// Keeps one pass to `log.cleaner.io.max.bytes.per.second`. Times count from the beginning of the pass.
#[derive(Debug)]
pub(super) struct Pace {
    bytes_per_second: f64,
    since: Duration,
    bytes: u64,
}

impl Pace {
    pub(super) fn new(bytes_per_second: f64, now: Duration) -> Self {
        Self { bytes_per_second, since: now, bytes: 0 }
    }

    /// Counts bytes, and returns the pause that they need, one second at most. Before each pause it asks for the rate again, and
    /// forgives what was owed at another one.
    pub(super) fn pause_after(
        &mut self,
        bytes: u64,
        now: Duration,
        rate: impl Fn() -> f64,
    ) -> Option<Duration> {
        self.bytes = self.bytes.saturating_add(bytes);
        #[allow(clippy::cast_precision_loss, reason = "a pause needs no last digit")]
        let due = self.bytes as f64 / self.bytes_per_second - now.saturating_sub(self.since).as_secs_f64();
        let pause = (due > 0.001).then(|| Duration::from_secs_f64(due.min(1.0)))?;
        let bytes_per_second = rate();
        if bytes_per_second.to_bits() != self.bytes_per_second.to_bits() {
            *self = Self::new(bytes_per_second, now);
            return None;
        }
        Some(pause)
    }
}

/// By how many milliseconds the passes of each topic are ahead of an equal share of the time. Most topics have no entry.
#[derive(Debug, Default)]
pub(super) struct TopicTimes {
    ahead_ms: HashMap<Uuid, u64>,
    /// The topics that were due at the last choice.
    sharers: u64,
}

impl TopicTimes {
    /// So many topics are due now. If there are none, the past no longer counts.
    pub(super) fn share_among(&mut self, topics: usize) {
        self.sharers = topics as u64;
        if topics == 0 {
            self.ahead_ms = HashMap::new();
        }
    }

    pub(super) fn ahead_ms(&self, topic: Uuid) -> u64 {
        self.ahead_ms.get(&topic).copied().unwrap_or(0)
    }

    /// Counts a pass. Each one brings the other topics nearer to their turns, so none waits for ever, even if new topics keep coming.
    pub(super) fn count(&mut self, topic: Uuid, took_ms: u64) {
        let took_ms = took_ms.max(1);
        let share_ms = took_ms.div_ceil(self.sharers.max(1));
        self.ahead_ms.retain(|_, ahead_ms| {
            *ahead_ms = ahead_ms.saturating_sub(share_ms);
            *ahead_ms > 0
        });
        *self.ahead_ms.entry(topic).or_default() += took_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_that_waits_for_its_rate_follows_a_new_one() {
        let second = Duration::from_secs(1);
        let mut pace = Pace::new(10.0, Duration::ZERO);
        assert_eq!(pace.pause_after(1_000_000, Duration::ZERO, || 10.0), Some(second));
        assert_eq!(pace.pause_after(100, second, || 1_000.0), None);
        assert_eq!(pace.pause_after(500, second, || 1_000.0), Some(second / 2));
        assert_eq!(pace.pause_after(500, second * 2, || 1_000.0), None);
    }

    #[test]
    fn a_pass_is_slow_for_its_time_but_not_for_its_bytes_or_its_pauses() {
        let mut time = PassTime::new(500, PASS_MS_FREE);
        assert_eq!([1_499, 1_500].map(|now_ms| time.is_slow(now_ms)), [false, true]);
        time.count(80_000_000);
        time.leave_out(5_000);
        assert_eq!([16_499, 16_500].map(|now_ms| time.is_slow(now_ms)), [false, true]);
    }
}
