//! Counts recent failed logins, by address or by what else tells guessers from others. After each failure, the next attempt waits longer.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

/// So many failures wait only `connection.failed.authentication.delay.ms`: people mistype, and many clients may share an address.
const FREE_COUNT: u32 = 10;
/// No answer waits longer.
const DELAY_MAX: Duration = Duration::from_secs(2);
/// After this time without a failure, a count starts again.
const MEMORY: Duration = Duration::from_secs(60);
/// Sources of failures that are remembered; when there are more, the one that failed longest ago is forgotten.
const SOURCES_MAX: usize = 4096;

/// Failures by their source.
#[derive(Debug)]
pub struct Failures<S>(HashMap<S, Failed>);

impl<S> Default for Failures<S> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

/// What is known of a source.
#[derive(Debug, Clone, Copy)]
struct Failed {
    count: u32,
    last: Instant,
    /// How long the last failure had to wait for its answer.
    delay: Duration,
    /// When the next attempt is due, where attempts are held back.
    next: Instant,
    /// The time between `next` and the attempt before it.
    gap: Duration,
}

impl Failed {
    fn is_guessing(&self, now: Instant) -> bool {
        self.count > FREE_COUNT && now.saturating_duration_since(self.last) <= MEMORY
    }
}

impl<S: Copy + Eq + Hash> Failures<S> {
    /// Counts a failure; gives how long its answer waits, from `base` up.
    pub fn count(&mut self, source: S, base: Duration, now: Instant) -> Duration {
        if !self.0.contains_key(&source) && self.0.len() >= SOURCES_MAX {
            let oldest = self.0.iter().min_by_key(|(_, failed)| failed.last).map(|(source, _)| *source);
            if let Some(oldest) = oldest {
                self.0.remove(&oldest);
            }
        }
        let first = Failed { count: 0, last: now, delay: base, next: now, gap: base };
        let failed = self.0.entry(source).or_insert(first);
        if now.saturating_duration_since(failed.last) > MEMORY {
            failed.count = 0;
        }
        failed.count = failed.count.saturating_add(1);
        failed.last = now;
        let doublings = failed.count.saturating_sub(FREE_COUNT).min(16);
        failed.delay = if doublings == 0 {
            base
        } else {
            (base.max(Duration::from_millis(1)) * (1 << doublings)).clamp(base, DELAY_MAX.max(base))
        };
        failed.delay
    }

    /// Whether a source has failed more often lately than people mistype.
    pub fn is_guessing(&self, source: S, now: Instant) -> bool {
        self.0.get(&source).is_some_and(|failed| failed.is_guessing(now))
    }

    /// How long a further attempt has to wait before it is looked at. Each takes a place behind the one before it, as if that one had
    /// failed already, so that many at once are not faster. `None`: longer than `pause_max`, and it takes no place.
    pub fn pause(&mut self, source: S, now: Instant, pause_max: Duration) -> Option<Duration> {
        let Some(failed) = self.0.get_mut(&source).filter(|failed| failed.is_guessing(now)) else {
            return Some(Duration::ZERO);
        };
        let at = failed.next.max(now);
        let pause = at.saturating_duration_since(now);
        if pause > pause_max {
            return None;
        }
        let gap = if pause.is_zero() { Duration::ZERO } else { (failed.gap * 2).min(DELAY_MAX) };
        failed.gap = gap.max(failed.delay);
        failed.next = at + failed.gap;
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    #[test]
    fn who_guesses_waits_longer_and_longer_up_to_a_bound() {
        let mut failures = Failures::default();
        let (address, base, now) = (IpAddr::from([10, 0, 0, 1]), Duration::from_millis(100), Instant::now());
        for _ in 0..FREE_COUNT {
            assert_eq!(failures.count(address, base, now), base);
        }
        let later: Vec<u128> = (0..6).map(|_| failures.count(address, base, now).as_millis()).collect();
        assert_eq!(later, [200, 400, 800, 1600, 2000, 2000]);
        assert_eq!(failures.count(IpAddr::from([10, 0, 0, 2]), base, now), base);
        assert_eq!(failures.count(address, base, now + MEMORY * 2), base);
        // A longer delay that was set stays.
        let long = Duration::from_secs(10);
        assert_eq!((0..20).map(|_| failures.count(address, long, now)).max(), Some(long));
    }

    /// A hundred guesses at once are no more in a minute than one after another.
    #[test]
    fn attempts_of_a_source_that_guesses_come_one_after_another() {
        let mut failures = Failures::default();
        let (address, base, now) = (IpAddr::from([10, 0, 0, 1]), Duration::from_millis(100), Instant::now());
        let max = Duration::from_secs(5);
        assert_eq!(failures.pause(address, now, max), Some(Duration::ZERO));
        for _ in 0..FREE_COUNT + 5 {
            failures.count(address, base, now);
        }
        let pauses: Vec<_> = (0..100).map_while(|_| failures.pause(address, now, max)).collect();
        assert_eq!(pauses.iter().map(Duration::as_secs).collect::<Vec<_>>(), [0, 2, 4]);
        assert_eq!(failures.pause(IpAddr::from([10, 0, 0, 2]), now, max), Some(Duration::ZERO));
        assert_eq!(failures.pause(address, now + MEMORY * 2, max), Some(Duration::ZERO));
        assert!(failures.is_guessing(address, now) && !failures.is_guessing(address, now + MEMORY * 2));
    }

    #[test]
    fn a_burst_does_not_keep_the_short_delay_of_its_beginning() {
        let mut failures = Failures::default();
        let (address, base, now) = (IpAddr::from([10, 0, 0, 1]), Duration::from_millis(100), Instant::now());
        for _ in 0..=FREE_COUNT {
            failures.count(address, base, now);
        }
        let pauses = (0..100).map_while(|_| failures.pause(address, now, Duration::from_secs(5)));
        assert_eq!(
            pauses.map(|pause| pause.as_millis()).collect::<Vec<_>>(),
            [0, 200, 600, 1400, 3000, 5000]
        );
    }

    #[test]
    fn sources_are_bounded() {
        let mut failures = Failures::default();
        let now = Instant::now();
        for number in 0..10_000_u32 {
            failures.count(IpAddr::from(number.to_be_bytes()), Duration::ZERO, now);
        }
        assert_eq!(failures.0.len(), SOURCES_MAX);
    }
}
