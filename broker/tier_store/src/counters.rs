//! What the store counts.

use ottla_link::{Counter, Times};

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Writes an object, in one request or in pieces.
    Put,
    /// Reads a range of an object, or its size.
    Get,
    /// Lists a folder.
    List,
    /// Deletes objects.
    Delete,
}

impl Operation {
    /// All kinds, with their names in metrics.
    pub const ALL: [(Self, &str); 4] =
        [(Self::Put, "put"), (Self::Get, "get"), (Self::List, "list"), (Self::Delete, "delete")];
}

/// The requests of one kind.
#[derive(Debug, Default)]
pub struct Requests {
    /// Those that succeeded.
    pub succeeded: Counter,
    /// Those that failed.
    pub failed: Counter,
}

/// What is counted, for the metrics page.
#[derive(Debug, Default)]
pub struct TierCounters {
    requests: [Requests; Operation::ALL.len()],
    /// How long requests took.
    pub request_times: Times,
    /// Bytes of records that were uploaded.
    pub copied_bytes: Counter,
    /// Bytes of records that were downloaded.
    pub fetched_bytes: Counter,
    /// Reads that found their records in the cache.
    pub cache_hits: Counter,
    /// Downloads that a reader had to wait for.
    pub cache_misses: Counter,
    /// Objects that were missing or damaged when somebody wanted to read them.
    pub unreadable_objects: Counter,
}

impl TierCounters {
    /// The requests of one kind.
    pub fn requests(&self, operation: Operation) -> &Requests {
        &self.requests[operation as usize]
    }
}
