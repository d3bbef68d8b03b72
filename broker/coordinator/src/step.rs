//! What the group and transaction coordinators exchange with their caller in a step: the time, requests and appends.

use crate::record::CoordinatorRecord;

/// The time of a step. Timeouts count on the monotonic clock, so that a jump of the wall clock expires nobody;
/// records and offsets carry the wall clock, because the next coordinator must understand them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds of a clock that never goes back, of this process.
    pub monotonic_ms: u64,
    /// Milliseconds since the Unix epoch.
    pub wall_ms: i64,
}

/// The shell's name of a request that waits for an answer. Each is answered exactly once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestToken(pub u64);

/// The machine's name of an append that the shell was told to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The producer in whose transaction records are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transaction {
    /// Its producer id.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
}

/// One batch to append. The shell calls the machine's `committed` once every record is committed and applied, or else its
/// `failed`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Append {
    /// Names it.
    pub ticket: Ticket,
    /// Never empty; all or none.
    pub records: Vec<CoordinatorRecord>,
    /// Given: the batch is transactional.
    pub transaction: Option<Transaction>,
}
