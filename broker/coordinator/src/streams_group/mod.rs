//! Streams groups of KIP-1071. The members of a Kafka Streams application send their topology. The coordinator computes the tasks
//! and internal topics, and each member moves to its target tasks at its own pace. Pure: a group, a request and a snapshot of the
//! topics give records and a reply.
//!
//! * `state`: the group that the records describe, and the only code that changes one; `topology`: what the members run.
//! * `configure`: compares the topology with the existing topics; `assignor`: the target assignment; `reconcile`: the next step
//!   of a member.
//! * `heartbeat`, `update`: decisions; `records`: Kafka's formats; `config`: settings; `endpoints`: interactive queries.
//!
//! The state machine of a coordinator partition ([`crate::group`]) keeps these groups together with those of other types. It
//! appends the records and sends the replies when the records are committed.
//!
//! As in Kafka 4.4, there are no warm-up tasks, source topics cannot be patterns, and a topology cannot change.

mod assignor;
mod command;
mod config;
pub(crate) mod configure;
pub(crate) mod endpoints;
pub(crate) mod heartbeat;
mod reconcile;
pub(crate) mod records;
mod state;
mod topology;
pub(crate) mod update;

pub use command::{
    EndpointPartitions, MissingTopic, Status, StatusCode, StreamsHeartbeat, StreamsHeartbeatReply,
};
pub use config::{StreamsGroupConfig, StreamsOverrides};
pub use state::{
    AssignedTasks, CurrentTasks, Endpoint, GroupEpoch, StreamsGroup, StreamsGroupState, StreamsMember,
    StreamsMemberMetadata, StreamsRecord, TaskOffsets, TaskSet, Tasks, TasksWithEpochs,
};
pub use topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};

/// The assignor of the server, the only one (`group.streams.assignors`).
pub const STREAMS_ASSIGNOR: &str = "sticky";

/// Tasks of which one member's offsets are kept. Offsets of more tasks are left out.
pub const TASK_OFFSETS_PER_MEMBER_MAX: usize = 1_000;
/// Tasks of one group, all subtopologies together. A topology with more is refused with STREAMS_INVALID_TOPOLOGY.
pub const TASKS_PER_GROUP_MAX: i64 = 100_000;
/// Subtopologies of one topology. One more is refused with STREAMS_INVALID_TOPOLOGY.
pub const SUBTOPOLOGIES_MAX: usize = 1_000;
/// Largest number of topic names in one topology; a name counts as often as it occurs. A larger topology is refused in the same
/// way.
pub const TOPOLOGY_NAMES_MAX: usize = 10_000;
/// Bytes of all texts of one topology. One more is refused likewise.
pub const TOPOLOGY_TEXTS_BYTES_MAX: usize = 1 << 20;
/// Bytes of a subtopology's id; Kafka Streams numbers them. Assignments and task offsets repeat the id, so it must fit into the fixed estimate
/// for a task. A topology with a longer one is refused likewise.
pub const SUBTOPOLOGY_ID_BYTES_MAX: usize = 64;
/// Bytes of a member's id and of its process id; Kafka Streams uses UUIDs. They are compared for each task of the member. A longer one is
/// refused with INVALID_REQUEST.
pub const MEMBER_ID_BYTES_MAX: usize = 255;
/// Tags that a group can require of its members; Kafka Streams allows 5. Further ones are ignored, because each new group epoch writes
/// all of them to the log.
pub const RACK_TAGS_MAX: usize = 16;
/// Bytes of such a tag; Kafka Streams allows 20. A longer one is ignored too.
pub const RACK_TAG_BYTES_MAX: usize = 64;
