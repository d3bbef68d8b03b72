//! Compaction (`cleanup.policy=compact`): keeps the last value of each key at its offset and removes older values.
//!
//! A pass has four steps. It never holds the lock of the log while it reads or writes data:
//!
//! 1. [`Compaction::plan`], under the lock: chooses the segments and the last offset.
//! 2. [`compact`], without the lock: reads the *dirty* part (everything that no pass has read yet) into an [`OffsetMap`]. Then it
//!    rewrites the segments from the first one on, one group at a time, into `.cleaned` files.
//! 3. [`Compaction::begin_swap`], for each group: replaces the old segments with the new one. It renames files under the lock, and syncs
//!    without it.
//! 4. [`Compaction::finish`], under the lock: stores the new first dirty offset for the checkpoint.
//!
//! If the log was truncated or its start moved between steps 1 and 3, the pass ends with [`CompactionError::Superseded`] and the
//! new segment is not used.
//!
//! Besides the last value of each key, these records stay:
//!
//! * records in the active segment, records after the last stable offset, and records younger than `min.compaction.lag.ms`;
//! * tombstones and transaction markers, until `delete.retention.ms` after the first pass that read them. That pass writes the
//!   time when they can be removed (the *delete horizon*) into the header of the batch (KIP-534). If a replica is not in sync, they
//!   stay for another week, so that it still gets them when it is back;
//! * the marker of a transaction that is still open in a snapshot of the producers, because recovery may begin with that snapshot;
//! * the last batch of each producer, if necessary without records, because otherwise its sequence number would be forgotten
//!   (KIP-98);
//! * the last batch of each group of segments. It shows how far the new segment reaches, which is needed if the process crashes
//!   during the replacement.
//!
//! Records of aborted transactions are removed immediately.
//!
//! A record is removed only when the record that replaces it is on disk.

mod filter;
mod growth;
mod offset_map;
mod plan;
mod rewrite;
mod swap;
mod transactions;

use std::sync::Arc;

pub use offset_map::{OffsetMap, SLOT_BYTES};
pub(crate) use plan::CompactionState;
pub use plan::{Cleanable, CompactionPlan};
pub use rewrite::{CleanedGroup, CompactionReport, compact};
pub(crate) use swap::finish_swaps;
pub use swap::{SwapProgress, SwapTicket};

use ottla_ids::Offset;

use crate::config::LogConfig;
use crate::error::LogError;
use crate::health::Health;
use crate::producer_state::ProducerState;
use crate::segments::Segments;

/// The steps of a pass that need the log, and so its lock. [`crate::Log::compaction`] gives it.
#[derive(Debug)]
pub struct Compaction<'a> {
    pub(crate) state: &'a mut CompactionState,
    pub(crate) segments: &'a mut Segments,
    pub(crate) config: &'a Arc<LogConfig>,
    pub(crate) producers: &'a ProducerState,
    /// Offsets of the snapshots of producers.
    pub(crate) snapshots: &'a [Offset],
    pub(crate) health: &'a Arc<Health>,
    /// The last stable offset.
    pub(crate) stable_offset: Offset,
    pub(crate) generation: u64,
}

/// Called with the bytes that were read or written since the last call; it may wait (`log.cleaner.io.max.bytes.per.second`).
/// `false` ends the pass: the broker stops, or the log is about to be deleted.
pub type Throttle<'a> = &'a mut dyn FnMut(u64) -> bool;

/// Why a pass ended early. Segments that it has already replaced stay; the next pass starts again.
#[derive(Debug, thiserror::Error)]
pub enum CompactionError {
    /// A file is damaged or could not be read or written; the error names it. If [`LogError::is_fatal`] is false (no space), a
    /// later pass may succeed. Otherwise, do not compact this log again until it has been reopened; compact the others.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The log was cut, or its start moved.
    #[error("the log changed during compaction")]
    Superseded,
    /// The throttle said so.
    #[error("compaction was stopped")]
    Stopped,
}
