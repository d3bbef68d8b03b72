//! The rules of group and transaction coordinators as pure state machines: no clock, randomness, socket, file or thread. Callers
//! pass in times and new ids. All state comes from the records of a log, so that another broker can take over.
//!
//! * [`partitioner`]: finds the partition that stores a group or a transactional id.
//! * [`Question`]: ties each command to the type of its reply.
//! * [`group`]: one partition of `__consumer_offsets`: classic groups (KIP-62, KIP-345, KIP-394, KIP-814) and committed offsets, including those of
//!   transactions (KIP-98, KIP-447). It also contains the other group types:
//! * [`consumer_group`] (KIP-848), [`streams_group`] (KIP-1071) and [`share_group`] (KIP-932).
//! * [`transaction`]: one partition of `__transaction_state` (KIP-98, KIP-360, KIP-890).
//! * [`share_partition`]: what a share group has read from one partition; it runs on the leader of that partition.
//! * [`share_state`]: one partition of `__share_group_state`, which stores that.
//! * `step`, `record`, `refusal`, `topic_partition`, `limits`, `memory`: what the machines share.
//!
//! Each machine has a `check` that asserts what must hold in its state. Debug builds and tests run it after every step, on the group,
//! transactional id or share-partition that the step touched.
//!
//! Start with `group/mod.rs` or `transaction/mod.rs`. This crate uses only `ottla-wire`.

pub mod consumer_group;
pub mod group;
mod limits;
mod memory;
pub mod partitioner;
mod question;
mod record;
mod refusal;
pub mod share_group;
pub mod share_partition;
pub mod share_state;
mod step;
pub mod streams_group;
mod topic_partition;
pub mod transaction;

pub use question::Question;
pub use record::{Applied, CoordinatorRecord, RecordError};
pub use step::{Append, Now, RequestToken, Ticket, Transaction};
pub use topic_partition::TopicPartition;

/// Whether the machines check their state after every step. Release builds never do.
const CHECKS: bool = cfg!(any(test, debug_assertions));
