//! Commands, replies and effects of the state machine: plain data in Kafka's terms. The caller converts them from and to the
//! messages of each API version.

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use uuid::Uuid;

use crate::consumer_group::{ConsumerHeartbeat, ConsumerHeartbeatReply};
use crate::question::questions;
use crate::share_group::{ShareHeartbeat, ShareHeartbeatReply, ShareStateCommand};
use crate::streams_group::{StreamsHeartbeat, StreamsHeartbeatReply};
use crate::{Append, RequestToken, Transaction};

/// What the caller has to do after a step, in this order. The state machine keeps replies that depend on an append until it knows
/// the result of the append; the replies here can be sent immediately.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Batches for the log, in order.
    pub appends: Vec<Append>,
    /// Answers that are true now.
    pub replies: Vec<(RequestToken, Reply)>,
    /// Groups that may have changed, each with the memory that its members need now, in bytes. An estimate.
    pub memory: Vec<(Text, usize)>,
    /// Likewise for what the groups themselves and their offsets need, also those that are not committed yet.
    pub offsets_memory: Vec<(Text, usize)>,
}

/// A request that may change something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// JoinGroup.
    Join(Join),
    /// SyncGroup.
    Sync(Sync),
    /// Heartbeat.
    Heartbeat(Heartbeat),
    /// LeaveGroup.
    Leave(Leave),
    /// ConsumerGroupHeartbeat (KIP-848).
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// ShareGroupHeartbeat (KIP-932).
    ShareHeartbeat(Box<ShareHeartbeat>),
    /// A change of a share group's share-partitions.
    ShareState(Box<ShareStateCommand>),
    /// StreamsGroupHeartbeat (KIP-1071).
    StreamsHeartbeat(Box<StreamsHeartbeat>),
    /// OffsetCommit and TxnOffsetCommit.
    OffsetCommit(OffsetCommit),
    /// OffsetDelete.
    OffsetDelete(OffsetDelete),
    /// One group of a DeleteGroups.
    DeleteGroup(DeleteGroup),
}

/// Deletes a group without members, and its offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteGroup {
    /// The group.
    pub group_id: Text,
}

/// The answer to a command, of its own kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// To JoinGroup.
    Join(JoinReply),
    /// To SyncGroup.
    Sync(SyncReply),
    /// To Heartbeat.
    Heartbeat(ErrorCode),
    /// To LeaveGroup.
    Leave(LeaveReply),
    /// To ConsumerGroupHeartbeat.
    ConsumerHeartbeat(ConsumerHeartbeatReply),
    /// To ShareGroupHeartbeat.
    ShareHeartbeat(ShareHeartbeatReply),
    /// To a change of share-partitions.
    ShareState(ErrorCode),
    /// To StreamsGroupHeartbeat.
    StreamsHeartbeat(Box<StreamsHeartbeatReply>),
    /// To OffsetCommit and TxnOffsetCommit: one code a partition, in the order of the request.
    OffsetCommit(Vec<TopicResult>),
    /// To OffsetDelete.
    OffsetDelete(OffsetDeleteReply),
    /// To one group of DeleteGroups.
    DeleteGroup(ErrorCode),
}

/// A way of assignment that a member knows, with what it tells the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protocol {
    /// Its name, for example `range`.
    pub name: Text,
    /// Opaque except for consumers, whose subscribed topics are read from it.
    pub metadata: Bytes,
}

/// A JoinGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Join {
    /// The group.
    pub group_id: Text,
    /// Empty at the first attempt.
    pub member_id: Text,
    /// Given by static members (KIP-345).
    pub group_instance_id: Option<Text>,
    /// Milliseconds without a heartbeat after which the member is removed.
    pub session_timeout_ms: i32,
    /// Milliseconds it may take to join again in a rebalance. Version 0 has none: the session timeout.
    pub rebalance_timeout_ms: i32,
    /// For example `consumer`.
    pub protocol_type: Text,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    /// The client id of the request's header, or empty.
    pub client_id: Text,
    /// As Kafka prints it: `/` and the address.
    pub client_host: Text,
    /// A member id never used before, `<group.instance.id or client id>-<uuid>`, made by the shell because it is random.
    pub new_member_id: Text,
    /// Since version 4 a member must come back with the id that it is given (KIP-394).
    pub require_known_member_id: bool,
    /// Since version 9 a returning static leader is told to skip the assignment (KIP-814).
    pub supports_skip_assignment: bool,
}

/// A member as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    /// Its id.
    pub member_id: Text,
    /// Given by static members.
    pub group_instance_id: Option<Text>,
    /// Of the chosen protocol.
    pub metadata: Bytes,
}

/// The answer to a JoinGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinReply {
    /// Zero, or why not.
    pub error: ErrorCode,
    /// The generation, or -1.
    pub generation_id: i32,
    /// The group's.
    pub protocol_type: Option<Text>,
    /// The chosen one. Before version 7 it is empty where this is none.
    pub protocol_name: Option<Text>,
    /// The leader's member id.
    pub leader: Text,
    /// The leader need not assign.
    pub skip_assignment: bool,
    /// The member's id.
    pub member_id: Text,
    /// All members, for the leader only.
    pub members: Vec<JoinedMember>,
}

impl JoinReply {
    /// A refusal.
    pub fn refused(error: ErrorCode, member_id: Text) -> Self {
        Self {
            error,
            generation_id: -1,
            protocol_type: None,
            protocol_name: None,
            leader: Text::default(),
            skip_assignment: false,
            member_id,
            members: Vec::new(),
        }
    }
}

/// A SyncGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sync {
    /// The group.
    pub group_id: Text,
    /// The generation that was joined.
    pub generation_id: i32,
    /// The member.
    pub member_id: Text,
    /// Given by static members.
    pub group_instance_id: Option<Text>,
    /// Since version 5.
    pub protocol_type: Option<Text>,
    /// Since version 5.
    pub protocol_name: Option<Text>,
    /// Since version 5 both of the above are mandatory (KIP-559).
    pub protocol_required: bool,
    /// From the leader: member id and what it is assigned.
    pub assignments: Vec<(Text, Bytes)>,
}

/// The answer to a SyncGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncReply {
    /// Zero, or why not.
    pub error: ErrorCode,
    /// The group's.
    pub protocol_type: Option<Text>,
    /// The chosen one.
    pub protocol_name: Option<Text>,
    /// The member's own.
    pub assignment: Bytes,
}

impl SyncReply {
    /// A refusal.
    pub fn refused(error: ErrorCode) -> Self {
        Self { error, protocol_type: None, protocol_name: None, assignment: Bytes::new() }
    }
}

/// A Heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The group.
    pub group_id: Text,
    /// The member's generation.
    pub generation_id: i32,
    /// The member.
    pub member_id: Text,
    /// Given by static members.
    pub group_instance_id: Option<Text>,
}

/// A member of a LeaveGroup. An administrator removes a static member by its instance id alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberIdentity {
    /// Empty, if only the instance id is meant.
    pub member_id: Text,
    /// Given by static members.
    pub group_instance_id: Option<Text>,
}

/// A LeaveGroup; the single form before version 3 is one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leave {
    /// The group.
    pub group_id: Text,
    /// Who leaves.
    pub members: Vec<MemberIdentity>,
}

/// The answer to a LeaveGroup. Before version 3 the one member's error is the answer's, where that is zero.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaveReply {
    /// Of the whole request.
    pub error: ErrorCode,
    /// Each member with its own error, in the order of the request.
    pub members: Vec<(MemberIdentity, ErrorCode)>,
}

/// An offset to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetToCommit {
    /// The partition.
    pub partition: i32,
    /// The next offset to read.
    pub offset: i64,
    /// -1: not known.
    pub leader_epoch: i32,
    /// None is stored as empty.
    pub metadata: Option<Text>,
    /// Of the topic as the shell knows it, so that the offset is not taken for that of a later topic of the same name. Nil: not known.
    pub topic_id: Uuid,
    /// An error that the shell found (no such topic or partition): it is answered and nothing is written.
    pub error: ErrorCode,
}

/// An OffsetCommit or TxnOffsetCommit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetCommit {
    /// The group.
    pub group_id: Text,
    /// Negative: not a member.
    pub generation_id: i32,
    /// Empty: not a member.
    pub member_id: Text,
    /// Given by static members.
    pub group_instance_id: Option<Text>,
    /// Versions 2 to 4 of OffsetCommit: milliseconds to keep the offset. None (-1 on the wire): the broker's setting.
    pub retention_ms: Option<i64>,
    /// Since version 9 of OffsetCommit and 6 of TxnOffsetCommit `generation_id` may be a member epoch. Those who join by
    /// ConsumerGroupHeartbeat cannot commit by an older OffsetCommit; an older TxnOffsetCommit is answered as if there were generations only.
    pub takes_member_epoch: bool,
    /// Given: a TxnOffsetCommit; the offsets count once the transaction commits. The shell has verified with the
    /// transaction coordinator that this partition of the offsets topic is part of it.
    pub transaction: Option<Transaction>,
    /// The offsets, by topic.
    pub topics: Vec<(Text, Vec<OffsetToCommit>)>,
}

/// The answer for a topic: partition and error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicResult {
    /// The topic.
    pub topic: Text,
    /// In the order of the request.
    pub partitions: Vec<(i32, ErrorCode)>,
}

/// An OffsetDelete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetDelete {
    /// The group.
    pub group_id: Text,
    /// Partitions with the error that the shell found already, or none.
    pub topics: Vec<TopicResult>,
}

/// The answer to an OffsetDelete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetDeleteReply {
    /// Of the whole request.
    pub error: ErrorCode,
    /// By topic; empty where the whole request failed.
    pub topics: Vec<TopicResult>,
}

impl Command {
    /// The group that it is about.
    pub fn group_id(&self) -> &Text {
        match self {
            Self::Join(command) => &command.group_id,
            Self::Sync(command) => &command.group_id,
            Self::Heartbeat(command) => &command.group_id,
            Self::Leave(command) => &command.group_id,
            Self::ConsumerHeartbeat(command) => &command.group_id,
            Self::ShareHeartbeat(command) => &command.group_id,
            Self::ShareState(command) => &command.group_id,
            Self::StreamsHeartbeat(command) => &command.group_id,
            Self::OffsetCommit(command) => &command.group_id,
            Self::OffsetDelete(command) => &command.group_id,
            Self::DeleteGroup(command) => &command.group_id,
        }
    }

    /// The address of the client, if it is a member or wants to be one.
    pub fn client_host(&self) -> Option<&Text> {
        match self {
            Self::Join(command) => Some(&command.client_host),
            Self::ConsumerHeartbeat(command) => Some(&command.client_host),
            Self::ShareHeartbeat(command) => Some(&command.client_host),
            Self::StreamsHeartbeat(command) => Some(&command.client_host),
            Self::Sync(_)
            | Self::Heartbeat(_)
            | Self::Leave(_)
            | Self::ShareState(_)
            | Self::OffsetCommit(_)
            | Self::OffsetDelete(_)
            | Self::DeleteGroup(_) => None,
        }
    }
}

questions! {
    Join => Join(JoinReply), refused: |join, error| JoinReply::refused(error, join.member_id.clone());
    Sync => Sync(SyncReply), refused: |_, error| SyncReply::refused(error);
    Heartbeat => Heartbeat(ErrorCode), refused: |_, error| error;
    Leave => Leave(LeaveReply), refused: |_, error| LeaveReply { error, members: Vec::new() };
    ConsumerHeartbeat => ConsumerHeartbeat(ConsumerHeartbeatReply),
        refused: |_, error| ConsumerHeartbeatReply::failed(error);
    ShareHeartbeat => ShareHeartbeat(ShareHeartbeatReply), refused: |_, error| ShareHeartbeatReply::failed(error);
    ShareStateCommand => ShareState(ErrorCode), refused: |_, error| error;
    StreamsHeartbeat => StreamsHeartbeat(Box<StreamsHeartbeatReply>),
        refused: |_, error| Box::new(StreamsHeartbeatReply::failed(error));
    OffsetCommit => OffsetCommit(Vec<TopicResult>), refused: OffsetCommit::all_refused;
    OffsetDelete => OffsetDelete(OffsetDeleteReply), refused: |_, error| OffsetDeleteReply { error, topics: Vec::new() };
    DeleteGroup => DeleteGroup(ErrorCode), refused: |_, error| error;
}

impl OffsetCommit {
    /// The answer with this code for every partition.
    fn all_refused(&self, error: ErrorCode) -> Vec<TopicResult> {
        let mut results = self.results(error);
        for (_, code) in results.iter_mut().flat_map(|topic| &mut topic.partitions) {
            *code = error;
        }
        results
    }

    /// The answer with this code for every partition that has none of its own.
    pub(crate) fn results(&self, error: ErrorCode) -> Vec<TopicResult> {
        let one = |offset: &OffsetToCommit| {
            (offset.partition, if offset.error == ErrorCode::None { error } else { offset.error })
        };
        let topic = |(topic, offsets): &(Text, Vec<OffsetToCommit>)| TopicResult {
            topic: topic.clone(),
            partitions: offsets.iter().map(one).collect(),
        };
        self.topics.iter().map(topic).collect()
    }
}
