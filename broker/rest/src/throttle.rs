//! Makes a user wait as long as the brokers' quotas say.
//!
//! A broker slows a Kafka client down by not reading its connection. Relayed requests share connections, so the waiting happens here,
//! for all requests of a user together.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::error::{Code, RestError, Result};

/// The bytes that a quota allows in one burst are divided into so many shares.
const SHARES_OF_BURST: usize = 1_000;
/// Shares that can be in flight. Without this limit, any number of writes could leave before the first throttle time comes back.
const SHARES_IN_FLIGHT: u16 = 100;

/// What a pause applies to. Each broker has its own quotas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Quota {
    Produce {
        broker: i32,
    },
    Fetch {
        broker: i32,
    },
    /// Delays the user's next HTTP requests, but never a heartbeat.
    Requests,
}

/// The pauses of one user.
pub(crate) struct Throttle {
    quiet_until: Mutex<HashMap<Quota, Instant>>,
    shares: Semaphore,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { quiet_until: Mutex::default(), shares: Semaphore::new(SHARES_IN_FLIGHT.into()) }
    }
}

impl Throttle {
    pub(crate) fn note(&self, quota: Quota, throttle_time_ms: i32) {
        let Ok(pause_ms @ 1..) = u64::try_from(throttle_time_ms) else { return };
        let until = Instant::now() + Duration::from_millis(pause_ms);
        self.quiet_until.lock().entry(quota).and_modify(|known| *known = until.max(*known)).or_insert(until);
    }

    pub(crate) fn is_pausing(&self) -> bool {
        self.quiet_until.lock().values().any(|until| *until > Instant::now())
    }

    /// Waits until the pause is over. Fails at once if that is after the deadline.
    pub(crate) async fn wait(&self, quota: Quota, deadline: Instant) -> Result<()> {
        loop {
            let until = self.quiet_until.lock().get(&quota).copied();
            match until.filter(|until| *until > Instant::now()) {
                None => return Ok(()),
                Some(until) if until > deadline => return Err(over_quota()),
                Some(until) => tokio::time::sleep_until(until).await,
            }
        }
    }

    /// Waits until `bytes` more may be in flight. Keep the permit until the throttle time of the response is noted.
    pub(crate) async fn share(
        &self,
        bytes: usize,
        burst_bytes: usize,
        deadline: Instant,
    ) -> Result<SemaphorePermit<'_>> {
        let shares = bytes.saturating_mul(SHARES_OF_BURST).div_ceil(burst_bytes.max(1));
        let shares = u16::try_from(shares).unwrap_or(u16::MAX).min(SHARES_IN_FLIGHT);
        let permit = tokio::time::timeout_at(deadline, self.shares.acquire_many(shares.into())).await;
        permit.map_err(|_| over_quota())?.map_err(|_| RestError::stopping())
    }
}

fn over_quota() -> RestError {
    Code::TOO_MANY.because("this user is over its quota; send less, and try again later")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_longest_pause_holds_for_its_quota_only() {
        let (throttle, began) = (Throttle::default(), Instant::now());
        let (quota, deadline) = (Quota::Produce { broker: 1 }, began + Duration::from_secs(30));
        throttle.note(quota, 20);
        throttle.wait(quota, deadline).await.unwrap();
        assert!(began.elapsed() >= Duration::from_millis(20));
        throttle.note(quota, 60_000);
        throttle.note(quota, 1);
        assert_eq!(throttle.wait(quota, deadline).await.unwrap_err().status(), 429);
        throttle.wait(Quota::Produce { broker: 2 }, deadline).await.unwrap();
    }

    #[tokio::test]
    async fn small_writes_go_together_and_large_ones_alone() {
        let (throttle, now) = (Throttle::default(), Instant::now());
        let small =
            (throttle.share(10, 10_000, now).await.unwrap(), throttle.share(10, 10_000, now).await.unwrap());
        assert!(throttle.share(1 << 20, 10_000, now).await.is_err());
        drop(small);
        assert!(throttle.share(1 << 20, 10_000, now).await.is_ok());
    }
}
