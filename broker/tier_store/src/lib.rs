//! Moves the bytes of tiered storage: writes objects to S3 or a folder, and reads them back through a cache on disk. Start with
//! [`TierStore`].
//!
//! | module | contents |
//! |---|---|
//! | `options` | the properties of a node |
//! | `store` | the store's own threads, its limits and its counters |
//! | `objects` | single requests: read, list, delete |
//! | `upload` | turns a range of a log file into an object |
//! | `cache` | downloads what readers have asked for, and keeps it |
//! | `read` | finds records by offset and by time, without waiting |
//!
//! Nothing here runs on the threads that serve clients, except look-ups in the cache (T7). This crate knows no partitions; `ottla-tier`
//! has the formats and the decisions.

mod cache;
mod objects;
mod options;
mod read;
mod store;
#[cfg(test)]
mod tests;
mod upload;

pub use objects::StoreError;
pub use options::{Location, OptionsError, TierOptions};
pub use read::{Found, Lookup, Records};
pub use store::{Operation, Requests, TierCounters, TierStore};
pub use upload::Source;
