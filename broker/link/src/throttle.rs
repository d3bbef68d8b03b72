//! Limits how many bytes per second a broker copies: between replicas, and to and from tiered storage.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Bytes may be sent ahead for so long: a rate is kept over a second, not over every moment.
const BURST_MS: u64 = 1_000;

/// Bytes a second, with a debt: what was sent beyond the rate is waited for.
#[derive(Debug)]
pub struct Throttle {
    bytes_per_second: AtomicU64,
    /// When all that was sent is paid for, in milliseconds of the monotonic clock.
    paid_ms: Mutex<u64>,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { bytes_per_second: AtomicU64::new(Self::UNLIMITED), paid_ms: Mutex::new(0) }
    }
}

impl Throttle {
    /// The rate of a throttle that holds nothing back.
    pub const UNLIMITED: u64 = u64::MAX;

    /// Changes the rate; what was owed at another one is forgiven.
    pub fn set_rate(&self, bytes_per_second: u64) {
        if self.bytes_per_second.swap(bytes_per_second, Ordering::Relaxed) != bytes_per_second {
            *self.paid_ms.lock() = 0;
        }
    }

    /// Whether nothing may be sent now.
    pub fn is_exceeded(&self, now_ms: u64) -> bool {
        self.bytes_per_second.load(Ordering::Relaxed) != Self::UNLIMITED
            && *self.paid_ms.lock() > now_ms.saturating_add(BURST_MS)
    }

    /// When something may be sent again.
    pub fn due_ms(&self) -> u64 {
        self.paid_ms.lock().saturating_sub(BURST_MS)
    }

    /// The most that may be sent at once, but for a first batch that is larger.
    pub fn bytes_max(&self, now_ms: u64) -> usize {
        let rate = self.bytes_per_second.load(Ordering::Relaxed);
        if rate == Self::UNLIMITED {
            return usize::MAX;
        }
        let free_ms = now_ms.saturating_add(BURST_MS).saturating_sub((*self.paid_ms.lock()).max(now_ms));
        usize::try_from(rate.saturating_mul(free_ms) / 1_000).unwrap_or(usize::MAX)
    }

    /// Counts what was sent.
    pub fn count(&self, now_ms: u64, bytes: u64) {
        let rate = self.bytes_per_second.load(Ordering::Relaxed);
        if rate == Self::UNLIMITED || bytes == 0 {
            return;
        }
        let mut paid_ms = self.paid_ms.lock();
        // At least a millisecond: a first batch counts, however large the rate.
        let cost_ms = (bytes.saturating_mul(1_000) / rate.max(1)).max(1);
        *paid_ms = (*paid_ms).max(now_ms).saturating_add(cost_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_sent_beyond_the_rate_is_waited_for() {
        let throttle = Throttle::default();
        throttle.count(0, 1 << 40);
        assert!(!throttle.is_exceeded(0), "without a rate nothing is counted");
        throttle.set_rate(1_000);
        assert_eq!(throttle.bytes_max(5_000), 1_000);
        throttle.count(5_000, 10_000);
        assert!(throttle.is_exceeded(5_000) && throttle.is_exceeded(13_999));
        assert!(!throttle.is_exceeded(14_000), "a second may be sent ahead");
        throttle.set_rate(2_000);
        assert!(!throttle.is_exceeded(5_000), "the debt was at another rate");
    }
}
