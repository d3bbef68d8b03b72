//! Who writes to a partition. When a follower cannot copy everything at once, writers take turns (`sessions.rs`).

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_metadata::internal_topics::is_internal;
use ottla_security::asker::Asker;

/// Stands for a user at all its addresses, or for an address of ANONYMOUS. The default is nobody.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Writer(u64);

impl Writer {
    const COORDINATORS: Self = Self(1);

    /// The writer that a client counts as.
    pub fn of(client: &Asker) -> Self {
        static NAMES: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self(match client.user() {
            Some(user) => NAMES.hash_one(user),
            None => NAMES.hash_one(client.clone().by_network()),
        })
    }
}

/// The writer that has sent records to a partition last. It needs no lock.
#[derive(Debug)]
pub struct LastWriter(AtomicU64);

impl LastWriter {
    pub(super) fn new(topic: &str) -> Self {
        Self(AtomicU64::new(if is_internal(topic) { Writer::COORDINATORS } else { Writer::default() }.0))
    }

    /// Call this before the append, which wakes the followers' fetches.
    pub fn set(&self, writer: Writer) {
        self.0.store(writer.0, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Writer {
        Writer(self.0.load(Ordering::Relaxed))
    }
}
