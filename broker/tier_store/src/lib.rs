//! Moves the bytes of tiered storage: writes objects to a bucket or a folder, and reads them back through a cache on disk. Start with
//! [`TierStore`].
//!
//! | module | contents |
//! |---|---|
//! | `options` | the properties of a node |
//! | `clients` | S3, Google Cloud Storage, Azure and folders, with their credentials |
//! | `store` | holds the parts below |
//! | `threads`, `counters` | the store's own threads, and what it counts |
//! | `bucket` | sends single requests, and notices outages |
//! | `objects` | lists, checks and deletes the objects of partitions |
//! | `upload` | turns ranges of log files into objects |
//! | `shared` | the objects that the partitions of a topic share |
//! | `owner` | lets only one cluster change the store |
//! | `notes` | what a cluster notes about itself, for a recovery |
//! | `note_parts` | writes and reads a note in parts |
//! | `cache` | downloads what readers have asked for, and keeps it |
//! | `requester`, `queue` | whose quota a download counts for, and whose turn it is |
//! | `courtesy` | lets other threads go first while a download copies bytes |
//! | `read` | finds records by offset and by time, without waiting |
//!
//! Nothing here runs on the threads that serve clients, except look-ups in the cache (T7). This crate knows no partitions; `ottla-tier`
//! has the formats and the decisions.

mod bucket;
mod cache;
mod clients;
mod counters;
mod courtesy;
mod note_parts;
mod notes;
mod objects;
mod options;
mod owner;
mod queue;
mod read;
mod requester;
mod shared;
mod store;
#[cfg(test)]
mod tests;
mod threads;
mod upload;

pub use bucket::StoreError;
pub use cache::Cache;
pub use counters::{Operation, Requests, TierCounters};
pub use note_parts::{NoteReader, NoteWriter};
pub use notes::{ClusterNotes, Note, Origin};
pub use options::{Location, OptionsError, Provider, TierOptions};
pub use owner::{Owner, Ownership};
pub use read::{Found, Lookup, Records};
pub use requester::{DownloadQuota, Requester};
pub use shared::{Slices, Sweep, Swept};
pub use store::TierStore;
pub use upload::{PIECE_BYTES, Source, Uploader};
