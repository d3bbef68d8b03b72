//! Decides when to write a snapshot besides the regular ones: after a number of bytes, or after a time in which there were any
//! records (`metadata.log.max.record.bytes.between.snapshots`, `metadata.log.max.snapshot.interval.ms`; KIP-630, KIP-876).
//!
//! It also limits the bytes of the log behind a snapshot. Raft only counts entries, and each can have several megabytes.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::state_machine::{Raft, StateMachine};

/// How often it is looked at.
const INTERVAL: Duration = Duration::from_secs(1);

/// The log keeps between one and two times so many bytes of entries that are in a snapshot, if Raft's number of entries allows that many.
const KEPT_BYTES: u64 = 64 << 20;

/// The place in the log up to which it is purged next.
#[derive(Debug, Default)]
struct PurgeMark {
    index: Option<u64>,
    applied_bytes: u64,
}

impl PurgeMark {
    /// Takes the position of the last applied entry. Once enough bytes follow the mark, returns its index and moves it to that position.
    fn advance(&mut self, index: Option<u64>, applied_bytes: u64) -> Option<u64> {
        if applied_bytes.saturating_sub(self.applied_bytes) < KEPT_BYTES {
            return None;
        }
        std::mem::replace(self, Self { index, applied_bytes }).index
    }
}

/// The two limits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SnapshotLimits {
    /// Bytes of entries.
    pub(crate) bytes_max: u64,
    /// `None`: time alone is no reason.
    pub(crate) interval: Option<Duration>,
}

/// Runs until the controller stops.
pub(crate) async fn write_in_time(
    raft: Raft,
    machine: StateMachine,
    limits: SnapshotLimits,
    stop: CancellationToken,
) {
    let mut written = (machine.snapshots(), Instant::now());
    let (applied, mut mark) = (machine.watch_applied(), PurgeMark::default());
    while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
        let index = u64::try_from(*applied.borrow()).ok();
        // Raft never purges entries that are not in a snapshot.
        if let Some(up_to) = mark.advance(index, machine.applied_bytes())
            && raft.trigger().purge_log(up_to).await.is_err()
        {
            return;
        }
        if written.0 != machine.snapshots() {
            written = (machine.snapshots(), Instant::now());
        }
        let bytes = machine.bytes_since_snapshot();
        let is_time = limits.interval.is_some_and(|interval| written.1.elapsed() >= interval);
        if bytes < limits.bytes_max && !(is_time && bytes > 0) {
            continue;
        }
        // A snapshot that is not written yet is asked for again.
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_entries_are_purged_long_before_there_are_thousands() {
        let (mut mark, mut purged) = (PurgeMark::default(), 0);
        for index in 1..100 {
            purged = mark.advance(Some(index), index * KEPT_BYTES / 8).unwrap_or(purged);
            assert!((index.min(8)..16).contains(&(index - purged)), "{purged} of {index}");
        }
    }
}
