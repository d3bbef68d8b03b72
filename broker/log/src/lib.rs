//! The log of one partition on disk, byte for byte in Kafka's format. Synchronous, and usable on its own.
//!
//! | module | contents |
//! |---|---|
//! | `log` | a partition's log: append, start a new segment, truncate, flush |
//! | [`segment`] | one segment: a data file and its indexes; `segment_file` has their names |
//! | [`index`] | offset and time indexes |
//! | `read`, `time_search` | finds records by offset, and by time |
//! | `truncate` | cuts a log, and moves it to another directory |
//! | `flush` | flushes a log to disk while others append to it |
//! | `recovery` | opens a log after a clean stop or a crash |
//! | `segment_list` | notices when a data file or a transaction index has disappeared or lost its end |
//! | `retention` | chooses the segments to delete |
//! | `tiering` | what tiered storage needs from a log |
//! | [`compaction`] | keeps the last value of each key |
//! | `headers` | walks over the headers of batches |
//! | `batch_reader` | reads a data file from start to end and checks every batch |
//! | [`producer_state`] | sequence numbers and open transactions; [`snapshot`] is their file |
//! | [`transaction_index`] | aborted transactions |
//! | [`epoch_cache`] | the first offset of each leader epoch |
//! | [`checkpoint`], [`directory`] | files that belong to a whole log directory |
//! | `health` | whether a log can still be used |
//! | `held` | limits how many files stay open |
//! | `remembered` | shares limits for the whole process, such as the one for producers, among all partitions |
//! | `fs` | every file operation whose order matters in a crash |

mod batch_reader;
pub mod checkpoint;
pub mod compaction;
mod config;
#[cfg(test)]
mod crash_tests;
mod cut_note;
pub mod directory;
pub mod epoch_cache;
mod error;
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
pub mod segment;
mod segment_file;
mod segment_list;
pub mod snapshot;
mod tiering;
mod time_search;
pub mod transaction_index;
mod truncate;
#[cfg(test)]
mod unreadable_tests;

pub use compaction::{
    Cleanable, CleanedGroup, CompactionError, CompactionPlan, CompactionReport, OffsetMap, compact,
};
pub use config::LogConfig;
pub use error::LogError;
pub use flush::FlushTicket;
pub use log::{AppendInfo, Log, Roll};
pub use read::ReadSlice;
pub use recovery::{LoadProgress, LoadReport, OpenOptions};
pub use remembered::{Remembered, SharedLimit};
pub use retention::{DeletionTicket, remove_files};
pub use tiering::{Past, SegmentSummary, TierFile};
pub use time_search::{Found, TimeQuery, Timed, TimedBatch};
pub use transaction_index::Aborted;
