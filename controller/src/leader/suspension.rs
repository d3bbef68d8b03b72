//! Detects that the machine was suspended. After it wakes up, this controller remembers that it leads a quorum. But its timers
//! stood still, and another one may have led since. So a confirmation of the quorum from before the suspension no longer counts.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Clocks are not read at the same moment.
const SLACK_MS: u64 = 20;

/// When the machine woke up.
#[derive(Debug, Default)]
pub(super) struct Suspension {
    /// For how long it was suspended in all, as far as was looked.
    suspended_ms: u64,
    woke_ms: Option<u64>,
}

impl Suspension {
    /// Looks at the clocks; `now_ms` is of the one that stands still meanwhile.
    pub(super) fn look(&mut self, now_ms: u64) {
        self.take_note(now_ms, suspended_ms());
    }

    fn take_note(&mut self, now_ms: u64, suspended_ms: u64) {
        if suspended_ms > self.suspended_ms + SLACK_MS {
            self.woke_ms = Some(now_ms);
            self.suspended_ms = suspended_ms;
        }
    }

    /// Whether something that was so long ago was before the machine woke up.
    pub(super) fn is_between(&self, now_ms: u64, ago: Duration) -> bool {
        let awake_ms = self.woke_ms.map(|woke_ms| now_ms.saturating_sub(woke_ms));
        awake_ms.is_some_and(|awake_ms| ago >= Duration::from_millis(awake_ms))
    }
}

/// The part of the time since the machine was started in which it was suspended.
#[cfg(target_os = "linux")]
fn suspended_ms() -> u64 {
    let ms = |clock| {
        let now = clock_gettime(clock);
        now.tv_sec.saturating_mul(1_000).saturating_add(now.tv_nsec / 1_000_000)
    };
    // In this order the difference is never too large.
    let (all, awake) = (ms(ClockId::Boottime), ms(ClockId::Monotonic));
    u64::try_from(all.saturating_sub(awake)).unwrap_or(0)
}

/// The same since the first call. On macOS, the monotonic clock keeps running during sleep, and `Instant` does not.
#[cfg(not(target_os = "linux"))]
fn suspended_ms() -> u64 {
    use std::sync::LazyLock;
    use std::time::Instant;

    fn all() -> Duration {
        Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
    }
    // In these orders the difference is never too large.
    static FIRST: LazyLock<(Instant, Duration)> = LazyLock::new(|| (Instant::now(), all()));
    let (awake_since, all_before) = *FIRST;
    let suspended = all().saturating_sub(all_before).saturating_sub(awake_since.elapsed());
    u64::try_from(suspended.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_quorum_said_before_the_machine_slept_counts_for_nothing() {
        let mut suspension = Suspension::default();
        suspension.take_note(1_000, 0);
        suspension.take_note(1_100, 5);
        assert!(
            !suspension.is_between(1_100, Duration::from_millis(900)),
            "clocks that are read one after the other"
        );
        suspension.take_note(1_200, 60_005);
        assert!(suspension.is_between(1_200, Duration::from_millis(50)));
        assert!(suspension.is_between(1_300, Duration::from_millis(150)));
        assert!(!suspension.is_between(1_300, Duration::from_millis(40)), "a quorum has answered since");
        suspension.take_note(1_400, 60_006);
        assert!(!suspension.is_between(1_400, Duration::from_millis(60)), "it slept once");
    }
}
