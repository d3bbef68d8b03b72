//! The log of one partition on disk, byte for byte in Kafka's format. Synchronous, and usable on its own.
//!
//! | module | contents |
//! |---|---|
//! | `log` | a partition's log: holds the parts below, and calls them in the right order |
//! | `segments` | the segments of a log, its start and its end |
//! | [`segment`] | one segment: a data file and its indexes; `segment_file` has their names |
//! | [`index`] | offset and time indexes |
//! | `read`, `time_search` | finds records by offset, and by time |
//! | `batches` | checks the batches of an append, and takes note of them |
//! | `roll` | decides when a new segment begins |
//! | `truncate` | cuts a log; `cut_note` tells recovery about it |
//! | `flush` | knows what is on disk, and flushes a log while others append to it |
//! | `file_system` | flushes thousands of logs with one system call |
//! | `recovery` | opens a log after a clean stop or a crash |
//! | `segment_list` | notices when a data file or a transaction index has disappeared or lost its end |
//! | `retention` | moves the log start, and deletes old segments |
//! | `tiering` | what tiered storage needs from a log |
//! | [`compaction`] | keeps the last value of each key |
//! | `headers` | walks over the headers of batches |
//! | `batch_reader` | reads a data file from start to end and checks every batch |
//! | [`producer_state`] | sequence numbers and open transactions; [`snapshot`] is their file |
//! | `snapshots` | when to take a snapshot, and how to get the producer state back |
//! | [`transaction_index`] | aborted transactions |
//! | [`epoch_cache`] | the first offset of each leader epoch |
//! | [`checkpoint`], [`directory`] | files that belong to a whole log directory |
//! | `health` | whether a log can still be used |
//! | `held` | limits how many files stay open |
//! | `remembered` | shares limits for the whole process, such as the one for producers, among all partitions |
//! | `fs` | every file operation whose order matters in a crash |
//! | `config`, `error` | the settings of a log, and its errors |
//!
//! Start with `log.rs`. This crate uses only `ottla-wire`, `ottla-files` and `ottla-ids`.

mod batch_reader;
mod batches;
pub mod checkpoint;
pub mod compaction;
mod config;
#[cfg(test)]
mod crash_tests;
mod cut_note;
pub mod directory;
pub mod epoch_cache;
mod error;
mod file_system;
mod flush;
mod fs;
mod headers;
mod health;
mod held;
pub mod index;
mod log;
pub mod producer_state;
mod read;
mod recovery;
mod remembered;
mod retention;
mod roll;
pub mod segment;
mod segment_file;
mod segment_list;
mod segments;
pub mod snapshot;
mod snapshots;
mod tiering;
mod time_search;
pub mod transaction_index;
mod truncate;
#[cfg(test)]
mod unreadable_tests;

pub use compaction::{
    Cleanable, CleanedGroup, Compaction, CompactionError, CompactionPlan, CompactionReport, OffsetMap,
    compact,
};
pub use config::LogConfig;
pub use error::LogError;
pub use file_system::FileSystem;
pub use flush::FlushTicket;
pub use log::{AppendInfo, Closing, Log, OwnEpochs};
pub use read::ReadSlice;
pub use recovery::{LoadProgress, LoadReport, OpenOptions};
pub use remembered::{Remembered, SharedLimit};
pub use retention::{DeletionTicket, remove_files};
pub use roll::Roll;
pub use segments::{SegmentSummary, Segments};
pub use tiering::{Past, TierFile};
pub use time_search::{Found, TimeQuery, Timed, TimedBatch};
pub use transaction_index::Aborted;
