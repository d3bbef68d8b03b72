//! One limit for the memory that clients can make the process use: incoming requests and answers that clients have not read yet,
//! for all connections together. Small ones do not count, because a connection has only a few of them.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use ottla_link::Counter;
use parking_lot::Mutex;

use super::holdings::Holdings;
use super::recipient::Ledger;

/// What is smaller is not counted.
pub(super) const COUNTED_BYTES_MIN: usize = 16 * 1024;
/// `ottla.network.memory.bytes` before it is read.
const BYTES_MAX: usize = 256 * 1024 * 1024;
/// How often a connection that holds memory is looked at.
pub const STALL_LOOK: Duration = Duration::from_secs(1);
/// Bytes that a client must send or read to count as making progress.
pub const STALL_BYTES: u64 = 64 * 1024;
/// When memory is short, a connection that holds some without making progress is closed after this time.
const STALL_SHORT: Duration = Duration::from_secs(5);
/// `ottla.connections.stalled.max.ms` before it is read.
const STALLED_MS_MAX: u64 = 30_000;
/// What all clients that have not signed in yet may hold together, beyond what is not counted.
const STRANGERS_BYTES_MAX: usize = 32 * 1024 * 1024;

/// See the module.
#[derive(Debug)]
pub struct Memory {
    max: AtomicUsize,
    held: AtomicUsize,
    /// The part of `held` that requests use.
    request_bytes: AtomicUsize,
    pub(super) ledger: Mutex<Ledger>,
    /// Read buffers that are too small for a [`Charge`]. They can use as much again as `max`.
    pub(super) buffers: Holdings,
    /// Whose the larger read buffers are. They have a [`Charge`] too.
    pub(super) large_buffers: Holdings,
    /// Requests that wait for their answers. They can use half as much, because they take more when they are decoded.
    pub(super) waiting: Holdings,
    stalled_ms_max: AtomicU64,
    /// Connections that were closed because they held some and went on with nothing.
    pub stalled: Counter,
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            max: AtomicUsize::new(BYTES_MAX),
            held: AtomicUsize::new(0),
            request_bytes: AtomicUsize::new(0),
            ledger: Mutex::default(),
            buffers: Holdings::default(),
            large_buffers: Holdings::default(),
            waiting: Holdings::default(),
            stalled_ms_max: AtomicU64::new(STALLED_MS_MAX),
            stalled: Counter::default(),
        }
    }
}

impl Memory {
    /// The one of this process.
    pub fn of_process() -> &'static Self {
        static MEMORY: std::sync::LazyLock<Memory> = std::sync::LazyLock::new(Memory::default);
        &MEMORY
    }

    /// That of clients that have not signed in yet. They cannot use up what others need.
    pub fn of_strangers() -> &'static Self {
        static MEMORY: std::sync::LazyLock<Memory> = std::sync::LazyLock::new(|| {
            let memory = Memory::default();
            memory.set_max(STRANGERS_BYTES_MAX);
            memory
        });
        &MEMORY
    }

    /// `ottla.network.memory.bytes`.
    pub fn set_max(&self, bytes: usize) {
        self.max.store(bytes, Ordering::Relaxed);
    }

    /// See [`Self::set_max`].
    pub fn max(&self) -> usize {
        self.max.load(Ordering::Relaxed)
    }

    /// `ottla.connections.stalled.max.ms`.
    pub fn set_stalled_max(&self, longest: Duration) {
        let longest_ms = u64::try_from(longest.as_millis()).unwrap_or(u64::MAX);
        self.stalled_ms_max.store(longest_ms, Ordering::Relaxed);
    }

    /// How long a connection can hold memory without making progress.
    pub fn stalled_max(&self) -> Duration {
        Duration::from_millis(self.stalled_ms_max.load(Ordering::Relaxed))
    }

    /// How long a connection that can usually hold memory for `longest` without making progress can do so now.
    pub fn patience(&self, longest: Duration) -> Duration {
        if self.is_full() { longest.min(STALL_SHORT) } else { longest }
    }

    /// Counts a request until the charge is dropped; `None`: it is too little to count.
    pub fn charge(&'static self, bytes: usize) -> Option<Charge> {
        (bytes >= COUNTED_BYTES_MIN).then(|| {
            self.held.fetch_add(bytes, Ordering::Relaxed);
            self.request_bytes.fetch_add(bytes, Ordering::Relaxed);
            Charge { memory: self, bytes, is_request: true }
        })
    }

    /// Counts an answer, however small it is: for connections that can have many requests at the same time.
    pub fn charge_all(&'static self, bytes: usize) -> Charge {
        self.held.fetch_add(bytes, Ordering::Relaxed);
        Charge { memory: self, bytes, is_request: false }
    }

    /// Whether nobody who holds some may take more.
    pub fn is_full(&self) -> bool {
        self.held.load(Ordering::Relaxed) >= self.max()
    }

    /// Whether large requests have to wait. Answers do not count here, or a client that reads slowly would stop others from writing.
    pub fn is_full_of_requests(&self) -> bool {
        self.request_bytes.load(Ordering::Relaxed) >= self.max()
    }

    /// Bytes held now.
    pub fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed) + self.buffers.bytes() + self.waiting.bytes()
    }
}

/// Memory that somebody holds.
#[derive(Debug)]
pub struct Charge {
    memory: &'static Memory,
    bytes: usize,
    is_request: bool,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.memory.held.fetch_sub(self.bytes, Ordering::Relaxed);
        if self.is_request {
            self.memory.request_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_held_counts_until_it_is_let_go() {
        let memory: &'static Memory = Box::leak(Box::default());
        memory.set_max(100_000);
        assert!(memory.charge(COUNTED_BYTES_MIN - 1).is_none());
        let one = memory.charge(60_000);
        assert!(one.is_some() && !memory.is_full());
        let other = memory.charge(140_000);
        assert!(memory.is_full() && memory.is_full_of_requests());
        drop(other);
        assert!(!memory.is_full() && !memory.is_full_of_requests());
        drop(one);
        assert_eq!(memory.held(), 0);
    }
}
