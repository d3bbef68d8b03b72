//! What `ottla cluster await` reports when its attempts fail.

use std::time::Duration;

/// If `await` has less time than this left for an attempt, even a node that works may not respond in time.
const AWAIT_ATTEMPT_MIN: Duration = Duration::from_secs(1);

/// Why `await` still waits after an attempt has failed. One that the deadline may have cut short says less than the one before it.
pub(super) fn reason_after_failure(earlier: Option<String>, failure: String, left: Duration) -> String {
    earlier.filter(|_| left < AWAIT_ATTEMPT_MIN).unwrap_or(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_that_the_deadline_cuts_short_does_not_hide_the_reason() {
        let reason = |earlier: Option<&str>, left_ms| {
            reason_after_failure(
                earlier.map(str::to_owned),
                "silent".to_owned(),
                Duration::from_millis(left_ms),
            )
        };
        assert_eq!(reason(Some("no leader"), 130), "no leader");
        assert_eq!(reason(Some("no leader"), 5_000), "silent");
        assert_eq!(reason(None, 130), "silent");
    }
}
