//! Runs coordinators: a broker coordinates what belongs to the partitions that it leads of `__consumer_offsets`, `__transaction_state`
//! and `__share_group_state`. The decisions are in `ottla-coordinator`.
//!
//! | module | contents |
//! |---|---|
//! | [`groups`] | coordinators of groups: members and committed offsets |
//! | [`transactions`] | coordinators of transactions, and their markers |
//! | [`share`] | share groups: records that members acquire and acknowledge, and the state of their partitions |
//! | [`schemas`] | the schema registry on `_schemas`, of which every broker has a copy |
//! | [`shard`] | runs the state machine of one partition: its appends, replies and timers; the same for all coordinators |
//! | [`shards`] | follows which partitions this broker leads |
//! | [`log`] | reads and writes the partition of a coordinator |
//! | [`term`] | one leadership of a coordinator: when it can answer, and who waits |
//! | [`peers`] | asks other brokers |
//! | [`client_memory`] | limits the memory for group members, committed offsets, transactional IDs and share states, and shares it out among clients |
//! | [`caller`] | counts what the coordinators write for a client |
//!
//! Start with `shard.rs`. This crate knows no requests or connections.

pub mod caller;
pub mod client_memory;
pub mod groups;
pub mod log;
pub mod peers;
pub mod schemas;
pub mod shard;
pub mod shards;
pub mod share;
pub mod term;
#[cfg(test)]
mod test_replicas;
pub mod transactions;
