//! The rules of replication as pure state machines: no clock, file, socket, thread or random source.
//!
//! | module | contents |
//! |---|---|
//! | [`partition`] | one replica of a partition: its role, ISR and high watermark |
//! | `leader` | what a leader knows about its followers and the ISR (KIP-497, KIP-841, KIP-903, KIP-966) |
//! | `predecessors` | earlier leaders that may still answer: until they know better, nothing is committed |
//! | [`follower`] | where a follower truncates its log, and which high watermark it may use (KIP-101, KIP-279, KIP-320) |
//! | [`fetch_session`] | incremental fetch sessions (KIP-227), and which ones to keep |
//! | [`on_disk`] | what becomes of the replicas that a broker finds on its disks |
//! | [`verification`] | what a leader knows while it asks whether a transaction has its partition (KIP-890) |
//! | [`ended`] | the markers that a leader has written, so that a late copy ends no other transaction |
//!
//! Start with `partition.rs`. This crate uses only `ottla-ids`.
#![warn(missing_docs)]

pub mod ended;
pub mod fetch_session;
pub mod follower;
mod leader;
pub mod on_disk;
pub mod partition;
mod predecessors;
pub mod verification;

pub use leader::{FollowerView, IsrMember};
pub use partition::{
    AckState, Assignment, Effect, Effects, Input, IsrAnswer, IsrState, MachineOptions, Now, PartitionMachine,
};
pub use predecessors::{RemovedBrokers, Rivals};

/// Whether the machines check their state after every step. Release builds never do.
const CHECKS: bool = cfg!(any(test, debug_assertions));
