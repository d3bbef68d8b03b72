//! Consumer groups of KIP-848: the coordinator assigns the partitions, and each member moves to its target assignment at its own
//! pace. Pure: a group, a request and a snapshot of the topics give records and a reply.
//!
//! * `state`: the group that the records describe, and the only code that changes one.
//! * `heartbeat`, `leave`, `update`: decisions; `reconcile`: the next step of a member; `assignor`: the target assignment.
//! * `command`: commands and replies; `records`: Kafka's formats; `view`: topics; `config`: settings.
//!
//! The state machine of a coordinator partition ([`crate::group`]) keeps these groups together with classic ones. It appends the
//! records and sends the replies when the records are committed.

mod assignor;
mod command;
mod config;
pub(crate) mod heartbeat;
pub(crate) mod leave;
pub(crate) mod reconcile;
pub(crate) mod records;
mod state;
pub(crate) mod update;
mod view;

pub use crate::refusal::Refusal;
pub use assignor::ASSIGNORS;
pub use command::{ConsumerHeartbeat, ConsumerHeartbeatReply, PatternMatches};
pub use config::{ConsumerGroupConfig, GroupOverrides, MigrationPolicy};
pub(crate) use leave::NEVER_ASSIGNED_MS;
pub use state::{
    Assigned, ClassicMetadata, ConsumerGroup, ConsumerGroupState, ConsumerMember, ConsumerRecord,
    CurrentAssignment, JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, MemberMetadata, MemberState, Partitions,
    ResolvedRegex,
};
pub use view::{TopicView, TopicsView};
pub(crate) use view::{UNKNOWN_HASH, metadata_hash};
