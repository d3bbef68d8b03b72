//! Classic groups, whose leader assigns the partitions. This is soft state: only the current coordinator has it.
//!
//! A failover loses the waiting requests, a rebalance in progress, member ids that no member has used yet, and how long each
//! member has been silent. The next coordinator continues with the last generation in the log and starts a new session for every
//! member.
//!
//! | file | contents |
//! |---|---|
//! | `group.rs`, `member.rs` | the state of a group and of its members |
//! | `rebalance.rs` | how a group gets from one generation to the next |
//! | `sessions.rs` | how members stay in a group and drop out of it |
//! | `join.rs`, `sync.rs`, `heartbeat.rs`, `leave.rs` | one request each |

mod group;
mod heartbeat;
pub(super) mod join;
mod leave;
mod member;
mod rebalance;
mod sessions;
pub(super) mod sync;

pub use group::GroupState;
pub(super) use group::{CONSUMER_PROTOCOL_TYPE, ClassicGroup};
pub(super) use heartbeat::heartbeat;
pub(super) use leave::leave;
pub(super) use member::{Member, own_protocols};
