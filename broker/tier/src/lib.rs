//! Tiered storage (KIP-405) without any I/O: the formats, and the decisions what to upload, keep and delete. Start with [`TierIndex`].
//! `docs/adr/002-tiered-storage.md` explains the design and its rules (T1 to T11).
//!
//! | module | contents |
//! |---|---|
//! | `name` | where an object is in the store |
//! | `footer` | what an object says about itself |
//! | `chunk` | the pieces in which records are checked and read back |
//! | `index` | a replica's list of what the store has |
//! | `check` | what the store lacks of that list |
//! | `plan` | what to upload next, and how far retention moves the start of the log |
//! | `lru` | which entries a cache keeps |
//! | [`exchange`] | what followers ask their leaders |
//!
//! There is no clock, file, socket, thread or random source here. `ottla-tier-store` moves the bytes.

mod check;
mod chunk;
pub mod exchange;
mod footer;
mod index;
mod lru;
mod name;
mod plan;
#[cfg(test)]
mod testing;

pub use check::{Checked, Fault, Unreadable};
pub use chunk::{BatchMarks, CHUNK_BYTES, Chunk, Cut, Slice, Wanted};
pub use footer::{AbortedTransaction, Footer, FormatError, TRAILER_BYTES, tail_bytes};
pub use index::{Part, TierIndex};
pub use lru::Lru;
pub use name::{Folder, ObjectName};
pub use plan::{Limits, Span, TierRules};
