//! The replicas of this broker: partitions with their logs, the requests that wait for them, and the copies from other leaders. Start
//! with [`ReplicaManager`] and [`Partition`].
//!
//! | module | contents |
//! |---|---|
//! | [`manager`] | all partitions |
//! | `image_changes` | applies a new metadata image to them |
//! | `backlog` | creates and deletes replicas in the background if an image has too many |
//! | [`partition`] | one partition: its lock, log, state machine, metadata and waiting requests |
//! | [`appends`] | one partition: appends records and waits for followers |
//! | [`read`] | one partition: fetches, offsets, leader epochs, descriptions |
//! | `delete_records` | one partition: moves the start of the log |
//! | [`follow`] | one partition as a follower |
//! | [`transactions`] | one partition: verifies transactions, writes markers, lists producers |
//! | [`sessions`] | Fetch requests with fetch sessions |
//! | [`waiter`] | how requests wait |
//! | `refused` | one partition: batches that producers have to send again before the next ones |
//! | [`rules`] | the settings of a topic in the form that partitions need |
//! | `rolls` | limits how often logs close small segments |
//! | `durability` | one partition with `flush.messages=1` |
//! | `disk_turns` | lets topics take turns with work that waits for a disk |
//! | `unmade` | replicas that are offline and may come back |
//! | `unserved` | partitions that this broker leads but does not serve yet |
//! | [`directories`] | log directories: owners, placement, removal |
//! | `loading` | opens all logs at the start and reports the progress |
//! | `log_reports` | what the controller must learn about logs |
//! | `checkpoints` | writes the checkpoint files and closes all logs |
//! | [`background`] | periodic work: lag, checkpoints, retention, deletion, group commit |
//! | `cleaner` | compaction: which log, when, and how fast |
//! | [`shared`] | queues, counters and directories that all partitions share |
//! | [`options`] | settings |
//! | `traffic` | what was written to a partition and read from it |
//! | [`tier`] | tiered storage: uploads, retention, reads of old records |
//! | [`replication`] | copies records from other leaders, and proposes ISRs |
//!
//! This crate uses `ottla-log` for files and `ottla-replica` for decisions. It knows no coordinators, requests or clients.

pub mod appends;
pub mod background;
mod backlog;
mod checkpoints;
mod cleaner;
mod delete_records;
pub mod directories;
mod disk_turns;
mod durability;
pub mod follow;
mod image_changes;
mod loading;
mod log_reports;
pub mod manager;
pub mod moves;
pub mod options;
pub mod partition;
pub mod read;
mod refused;
pub mod replication;
mod rolls;
pub mod rules;
pub mod sessions;
pub mod shared;
pub mod throttles;
pub mod tier;
mod traffic;
pub mod transactions;
mod unmade;
pub mod unreachable;
mod unserved;
mod upkeep;
pub mod waiter;

pub use appends::{AckState, AppendedRecords, ClientAppend, ClientRequest, ProduceRefusal};
pub use cleaner::CleanerOptions;
pub use loading::Recovery;
pub use manager::{ReplicaManager, TopicReplicas};
pub use moves::HeldReplica;
pub use options::ReplicaOptions;
pub use ottla_log::ReadSlice;
pub use ottla_tier_store::{DownloadQuota, Operation, TierStore};
pub use partition::Partition;
pub use read::{
    FetchResult, FetchingReplica, FoundOffset, Isolation, OffsetQuery, OffsetSearch, PartitionView,
};
pub use sessions::{FetchAnswer, FetchRequest, FetchSessions, Permits};
pub use shared::{LogDir, PartitionId, ReplicaCounters, ReplicaShared};
pub use traffic::PartitionTraffic;
pub use transactions::is_transactional;
pub use transactions::{ActiveProducer, EndMarker, RefusedMarker, Standing};
pub use waiter::Waiter;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_durability;
#[cfg(test)]
mod tests_images;
#[cfg(test)]
mod tests_moves;
#[cfg(test)]
mod transaction_tests;
