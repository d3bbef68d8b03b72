//! What the controllers granted this broker: its lease and its epoch, and the clock that the lease is measured by.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_metadata::leases::BROKEN_SESSION_GRACE_MS;
use ottla_replica::Now;
use parking_lot::Mutex;

use crate::log_limit::LogLimit;
use crate::simulation::simulator;
use crate::steady_time::SteadyTime;

/// The two clocks of a broker: a monotonic one for leases and lag, and the wall clock for timestamps.
///
/// The first one also runs while the machine is suspended, unlike that of the standard library, so that a broker that wakes up
/// knows that its lease has ended.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    started_ms: u64,
}

impl Default for Clock {
    fn default() -> Self {
        Self { started_ms: since_boot_ms() }
    }
}

/// Milliseconds since the machine was started, those among them that it was suspended for.
fn since_boot_ms() -> u64 {
    if let Some(simulator) = simulator() {
        return simulator.uptime_ms();
    }
    #[cfg(target_os = "linux")]
    let clock = rustix::time::ClockId::Boottime;
    // On macOS, this clock keeps running during sleep.
    #[cfg(not(target_os = "linux"))]
    let clock = rustix::time::ClockId::Monotonic;
    let now = rustix::time::clock_gettime(clock);
    let ms = now.tv_sec.saturating_mul(1_000).saturating_add(now.tv_nsec / 1_000_000);
    u64::try_from(ms).unwrap_or(0)
}

impl Clock {
    /// Milliseconds since the broker started, plus one: 0 stands for "never".
    pub fn monotonic_ms(&self) -> u64 {
        since_boot_ms().saturating_sub(self.started_ms).saturating_add(1)
    }

    /// Milliseconds since 1970.
    pub fn wall_ms() -> i64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    }

    /// [`Self::wall_ms`] for everything that is deleted because of its age: a jump of the clock does not count for a day. All callers
    /// of the process share what is known of jumps.
    pub fn steady_wall_ms() -> i64 {
        static TIME: Mutex<SteadyTime> = Mutex::new(SteadyTime::new());
        static JUMPED: LogLimit = LogLimit::of_troubles();
        let wall_ms = Self::wall_ms();
        let mut time = TIME.lock();
        let steady_ms = time.at(wall_ms, since_boot_ms());
        let is_in_doubt = time.is_in_doubt();
        drop(time);
        if is_in_doubt && JUMPED.line(&()).is_some() {
            tracing::warn!(
                wall_ms,
                steady_ms,
                "the system clock has jumped by more than an hour; for 24 hours, the jump does not count when old records are \
                 deleted. If the clock is wrong, correct it before then"
            );
        }
        steady_ms
    }
}

/// Well within the controllers' grace for a broken session, for this clock is read a moment before the session is closed.
const UNDISPUTED_WITHOUT_SESSION_MS: u64 = BROKEN_SESSION_GRACE_MS / 2;

/// A renewed lease only counts with current metadata: a newer image may say that the broker has been replaced.
#[derive(Debug, Default)]
struct AppliedMetadata {
    index: i64,
    /// A renewal that counts from an index on.
    renewal: Option<(i64, u64)>,
}

/// What the controller granted this broker: read by every partition, written by the link to the controller.
#[derive(Debug, Default)]
pub struct Grant {
    clock: Clock,
    lease_until_ms: AtomicU64,
    /// How long a lease is, as the controllers give it.
    lease_ms: AtomicU64,
    /// Until then nobody else can lead what this broker leads; at most the lease.
    undisputed_until_ms: AtomicU64,
    metadata: Mutex<AppliedMetadata>,
    broker_epoch: AtomicI64,
}

impl Grant {
    /// Without a lease and without a broker epoch (0).
    pub fn new() -> Self {
        Self::default()
    }

    /// The clock that leases are measured by.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// The broker may act as leader until this time of [`Clock::monotonic_ms`]. To be counted from the *sending* of the
    /// heartbeat that was answered. Says whether there was no valid lease before: whatever waited for one is then to be
    /// looked at again.
    pub fn renew_lease(&self, until_ms: u64) -> bool {
        self.renew_lease_as_of(until_ms, i64::MIN)
    }

    /// Like the above, from a controller that had applied the metadata up to an index. Until this broker has applied them too, it
    /// may have been replaced without knowing it. It still acts as a leader, because its followers would know better. But for its
    /// answers, only the previous lease counts.
    pub fn renew_lease_as_of(&self, until_ms: u64, metadata_index: i64) -> bool {
        let mut metadata = self.metadata.lock();
        if metadata.index >= metadata_index {
            self.undisputed_until_ms.fetch_max(until_ms, Ordering::AcqRel);
        } else {
            // The first that waits: a later one would need ever later metadata.
            metadata.renewal.get_or_insert((metadata_index, until_ms));
        }
        drop(metadata);
        let before = self.lease_until_ms.fetch_max(until_ms, Ordering::AcqRel);
        before <= self.clock.monotonic_ms()
    }

    /// How long a lease is: that of another broker is over by then.
    pub fn lease_ms(&self) -> u64 {
        self.lease_ms.load(Ordering::Relaxed)
    }

    /// Notes how long a lease is.
    pub fn set_lease_ms(&self, lease_ms: u64) {
        self.lease_ms.store(lease_ms, Ordering::Relaxed);
    }

    /// The metadata is applied up to an index, by everything that leads or coordinates.
    pub fn applied(&self, index: i64) {
        let mut metadata = self.metadata.lock();
        metadata.index = index;
        if let Some((_, until_ms)) = metadata.renewal.take_if(|(needed, _)| *needed <= index) {
            self.undisputed_until_ms.fetch_max(until_ms, Ordering::AcqRel);
        }
    }

    /// The lease is void at once: the broker was fenced or replaced.
    pub fn lose_lease(&self) {
        let mut metadata = self.metadata.lock();
        metadata.renewal = None;
        self.undisputed_until_ms.store(0, Ordering::Release);
        drop(metadata);
        self.lease_until_ms.store(0, Ordering::Release);
    }

    /// The session with the controller ends now. The controller notices and cannot know that this broker is alive, so it lets
    /// others lead after a grace period, although the lease has not ended. Records that followers had to fetch still count, but
    /// from now on another leader may have committed more. The next answered heartbeat ends this doubt.
    pub fn session_ends(&self) {
        let until_ms = self.clock.monotonic_ms() + UNDISPUTED_WITHOUT_SESSION_MS;
        let mut metadata = self.metadata.lock();
        metadata.renewal = None;
        self.undisputed_until_ms.fetch_min(until_ms, Ordering::AcqRel);
    }

    /// Whether nobody else can lead at this moment: what this broker knows as a leader is the latest.
    pub fn is_undisputed(&self) -> bool {
        let until_ms = self.undisputed_until_ms.load(Ordering::Acquire);
        self.now().has_lease() && self.clock.monotonic_ms() < until_ms
    }

    /// Time and lease of this moment.
    pub fn now(&self) -> Now {
        Now { ms: self.clock.monotonic_ms(), lease_until_ms: self.lease_until_ms.load(Ordering::Acquire) }
    }

    /// The broker epoch of this registration; 0: not registered yet.
    pub fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Acquire)
    }

    /// The controller registered this process under an epoch.
    pub fn set_broker_epoch(&self, epoch: i64) {
        self.broker_epoch.store(epoch, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Set in a process that runs as if its machine had slept.
    const SLEPT: &str = "OTTLA_TEST_SLEPT";
    const SLEPT_SECONDS: u64 = 100_000;

    /// While a machine sleeps, the others elect new leaders. A time namespace shows the same difference between the clocks as a long sleep.
    #[test]
    fn leases_run_out_while_the_machine_sleeps() {
        if std::env::var_os(SLEPT).is_some() {
            println!("clock={}", since_boot_ms());
            return;
        }
        let before_ms = since_boot_ms();
        let name = "grant::tests::leases_run_out_while_the_machine_sleeps";
        let output = Command::new("unshare")
            .args(["--time", "--boottime", &SLEPT_SECONDS.to_string(), "--fork"])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", name, "--nocapture"])
            .env(SLEPT, "1")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let told =
            text.split("clock=").nth(1).and_then(|rest| rest.lines().next()?.trim().parse::<u64>().ok());
        let after_ms = told.unwrap_or_else(|| panic!("{text}{}", String::from_utf8_lossy(&output.stderr)));
        assert!(
            after_ms >= before_ms + SLEPT_SECONDS * 1_000,
            "{before_ms} before, {after_ms} after the sleep"
        );
    }
}
