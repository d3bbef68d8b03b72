//! The replicas of this broker: partitions with their logs, the requests that wait for them, and the copies from other leaders. Start
//! with [`ReplicaManager`] and [`Partition`].
//!
//! | module | contents |
//! |---|---|
//! | [`manager`] | all partitions: finds, creates and removes them, and writes their checkpoints |
//! | [`partition`] | one partition: appends, reads, transactions, flushes, retention, moves |
//! | [`sessions`] | Fetch requests with fetch sessions |
//! | [`waiter`] | how requests wait |
//! | [`replication`] | copies records from other leaders, and proposes ISRs |
//! | [`tier`] | tiered storage: uploads, retention, the tier index |
//! | [`background`] | periodic work: lag, checkpoints, retention, deletion, group commit, compaction |
//! | [`directories`] | log directories: owners, placement, removal, opening and closing all logs |
//! | `recovery` | how far the start has come with the logs |
//! | [`shared`] | queues, counters and limits that all partitions share |
//! | [`options`] | the settings of the broker |
//! | [`rules`] | the settings of a topic in the form that partitions need, and the checks of a client's records |
//! | [`throttles`] | how fast replicas are copied |
//! | `topic_queue` | lets topics take turns with work that waits for tiered storage |
//!
//! This crate uses `ottla-log` for files and `ottla-replica` for decisions. It knows no coordinators, requests or clients.

pub mod background;
pub mod directories;
pub mod manager;
pub mod options;
pub mod partition;
mod recovery;
pub mod replication;
pub mod rules;
pub mod sessions;
pub mod shared;
#[cfg(test)]
mod tests;
pub mod throttles;
pub mod tier;
mod topic_queue;
pub mod waiter;

pub use directories::log_dir::LogDir;
pub use manager::checkpointer::Checkpointer;
pub use manager::{ReplicaManager, TopicReplicas};
pub use options::{CleanerOptions, ReplicaOptions};
pub use ottla_log::ReadSlice;
pub use ottla_tier_store::{DownloadQuota, Operation, TierStore};
pub use partition::Partition;
pub use partition::flush::Flusher;
pub use partition::follower::{FetchPosition, FollowError, Follower};
pub use partition::leader::{AckState, AppendedRecords, ClientAppend, Leader};
pub use partition::maintenance::Maintenance;
pub use partition::moves::HeldReplica;
pub use partition::read::{
    FetchPartition, FetchResult, FetchingReplica, FoundOffset, Isolation, OffsetQuery, OffsetSearch, Reader,
};
pub use partition::traffic::PartitionTraffic;
pub use partition::transactions::{
    ActiveProducer, EndMarker, RefusedMarker, TransactionCheck, Transactions, is_transactional,
};
pub use partition::view::PartitionView;
pub use partition::writer::{LastWriter, Writer};
pub use recovery::Recovery;
pub use rules::{ClientRequest, ProduceRefusal};
pub use sessions::{FetchAnswer, FetchRequest, FetchSessions, Permits};
pub use shared::{PartitionId, ReplicaCounters, ReplicaShared};
pub use waiter::Waiter;
