//! Tiered storage (KIP-405) without any I/O: the formats, and the decisions what to upload, keep and delete. Start with [`TierIndex`].
//! `docs/adr/002-tiered-storage.md` explains the design and its rules (T1 to T14).
//!
//! | module | contents |
//! |---|---|
//! | `name` | where an object is in the store |
//! | `footer` | what an object says about itself |
//! | `chunk` | the pieces in which records are checked and read back |
//! | `index` | a replica's list of what the store has |
//! | `check` | what the store lacks of that list |
//! | `plan` | what to upload next, and how far retention moves the start of the log |
//! | `slicing`, `shared` | when the records of open segments are uploaded, and the objects that partitions share for them |
//! | `recovery` | what the store alone says about a partition |
//! | [`note_parts`] | how a large note is split into parts |
//! | `lineage` | which objects an unclean election has discarded |
//! | `lru` | which entries a cache keeps |
//! | [`exchange`] | what followers ask their leaders |
//!
//! There is no clock, file, socket, thread or random source here. `ottla-tier-store` moves the bytes.

mod check;
mod chunk;
pub mod exchange;
mod footer;
mod index;
mod lineage;
mod lru;
mod name;
pub mod note_parts;
mod plan;
mod recovery;
mod shared;
mod slicing;
#[cfg(test)]
mod testing;

pub use check::{Agreed, Checked, Fault, Unreadable};
pub use chunk::{BatchMarks, CHUNK_BYTES, Chunk, Cut, Slice, Wanted};
pub use footer::{
    AbortedTransaction, FOOTER_BYTES_MAX, Footer, FormatError, TRAILER_BYTES, seal, seal_encoded, tail_bytes,
    unseal,
};
pub use index::{Part, TierIndex};
pub use lineage::History;
pub use lru::Lru;
pub use name::{Folder, ObjectName, TopicFolder};
pub use plan::{Limits, Span, TierRules};
pub use recovery::{Extent, Notes, valid_end_offset};
pub use shared::{Directory, SharedName, SharedPlace, SliceEntry, is_spent};
pub use slicing::{Listed, SLICE_BYTES_MAX, Slicing};
