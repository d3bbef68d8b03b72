//! Notices when appends to a log directory wait for its disk.
//!
//! An append only writes to the page cache, which takes less time than a change of threads. So the work threads append themselves. But if
//! too many pages are dirty, or the journal of the file system is stuck, the kernel makes each writer wait. After such a wait, appends to
//! the directory leave the work threads for a while.

use std::sync::atomic::{AtomicU64, Ordering};

/// After a wait, the directory counts as slow for so many times as long. So a work thread loses at most about a tenth of its time to it, and
/// a thread that only had to wait for a processor changes little.
const SLOW_FACTOR: u64 = 10;
const SLOW_MS_MAX: u64 = 60_000;

/// Whether one log directory is slow.
#[derive(Debug, Default)]
pub(crate) struct AppendPace {
    slow_until_ms: AtomicU64,
}

impl AppendPace {
    pub(crate) fn is_slow(&self, now_ms: u64) -> bool {
        now_ms < self.slow_until_ms.load(Ordering::Relaxed)
    }

    /// Takes note of an append, on whichever thread it ran. One that took `slow_ms_min` or longer has waited.
    pub(crate) fn note(&self, began_ms: u64, ended_ms: u64, slow_ms_min: u64) {
        let took_ms = ended_ms.saturating_sub(began_ms);
        if took_ms >= slow_ms_min {
            let slow_ms = took_ms.saturating_mul(SLOW_FACTOR).min(SLOW_MS_MAX);
            self.slow_until_ms.fetch_max(ended_ms + slow_ms, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_slow_for_longer_the_longer_an_append_has_waited() {
        let pace = AppendPace::default();
        pace.note(1_000, 1_019, 20);
        assert!(!pace.is_slow(1_019));
        pace.note(1_000, 1_200, 20);
        pace.note(1_200, 1_220, 20);
        assert!(pace.is_slow(3_199) && !pace.is_slow(3_200));
        pace.note(0, 1_000_000, 20);
        assert!(pace.is_slow(1_059_999) && !pace.is_slow(1_060_000));
    }
}
