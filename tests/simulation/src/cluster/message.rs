//! The messages between nodes. Brokers send each other Kafka frames; `host/requests.rs` turns those of clients into such frames.

use bytes::Bytes;
use ottla_coordinator::transaction::{Command, Reply};
use ottla_proto::controller::{CommandReply, command};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use uuid::Uuid;

use super::batch::Batch;
use crate::log::Entry;

/// A broker's sign of life.
#[derive(Debug, Clone)]
pub struct HeartbeatRequest {
    /// Who.
    pub broker: i32,
    /// Of its registration.
    pub epoch: i64,
    /// What it has applied.
    pub metadata_index: i64,
    /// It wants to stop.
    pub wants_shut_down: bool,
    /// On its own clock.
    pub sent_at_ms: u64,
}

/// The controller's answer.
#[derive(Debug, Clone)]
pub struct HeartbeatReply {
    /// Of which registration: it comes on the connection of that process.
    pub epoch: i64,
    /// As asked.
    pub sent_at_ms: u64,
    /// It may not serve.
    pub is_fenced: bool,
    /// Its process may end.
    pub should_shut_down: bool,
    /// Counted from the sending.
    pub lease_ms: u64,
    /// What the controller had applied.
    pub metadata_index: i64,
}

/// Why a client's request was not carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Problem {
    /// Another broker leads, or another epoch has come.
    NotLeader,
    /// Certainly not appended.
    NotEnoughReplicas,
    /// Appended; it may be lost.
    Unknown,
    /// Sequences do not follow on each other.
    OutOfOrder,
    /// The producer is replaced.
    Fenced,
    /// The transaction before is not over yet.
    Concurrent,
    /// The transaction cannot go on.
    NotInTransaction,
}

/// A transactional producer.
#[derive(Debug, Clone)]
pub struct Producer {
    /// Whose transaction.
    pub transactional_id: Text,
    /// Its producer id.
    pub id: i64,
    /// Its epoch.
    pub epoch: i16,
    /// It speaks transactions version 2.
    pub is_version_2: bool,
}

/// A message.
#[derive(Debug, Clone)]
pub enum Message {
    /// Broker to controller.
    Heartbeat(HeartbeatRequest),
    /// Its answer.
    HeartbeatReply(HeartbeatReply),
    /// The broker's registration is void.
    RegisterAgain,
    /// Ask another one.
    NotController(Option<usize>),
    /// A process registers.
    Register {
        /// Of the process.
        incarnation: u64,
        /// Of the clean shutdown before; -1: there was none.
        marker: i64,
        /// Its log directories.
        directories: Vec<Uuid>,
    },
    /// It is registered.
    Registered {
        /// As asked.
        incarnation: u64,
        /// Its epoch.
        epoch: i64,
    },
    /// A broker's command for the active controller.
    Command {
        /// Names the answer.
        id: u64,
        /// What it asks for.
        command: command::Command,
    },
    /// The answer.
    Decided {
        /// As asked.
        id: u64,
        /// `None`: this controller is not the active one.
        reply: Option<CommandReply>,
    },
    /// A broker's request to another one.
    Request {
        /// Names the connection.
        connection: u64,
        /// Without its length.
        frame: Bytes,
    },
    /// The response.
    Response {
        /// As asked.
        connection: u64,
        /// With its length.
        frame: Bytes,
    },
    /// A broker closes a connection that it has opened.
    HangUp {
        /// Which one.
        connection: u64,
    },
    /// A broker learns that a connection that it has opened is broken.
    Reset {
        /// Which one.
        connection: u64,
    },
    /// A client asks who leads.
    Metadata,
    /// The answer: by partition the leader and its epoch.
    MetadataAnswer(Vec<(i32, i32)>),
    /// A client's record.
    Produce {
        /// Names the answer: the connection and the request.
        id: (u64, u64),
        /// Of the topic.
        partition: i32,
        /// The record.
        batch: Batch,
        /// Of a transaction: its transactional id, and whether it is of version 2.
        transaction: Option<(Text, bool)>,
    },
    /// The answer: the offset, or what was wrong.
    Produced {
        /// As asked.
        id: (u64, u64),
        /// Of the topic.
        partition: i32,
        /// The record's number.
        number: u64,
        /// The answer.
        result: Result<i64, Problem>,
    },
    /// A consumer's fetch.
    Read {
        /// Names the answer.
        id: u64,
        /// Of the topic.
        partition: i32,
        /// From where.
        offset: i64,
        /// The leader epoch that the client knows.
        leader_epoch: i32,
        /// Only what is committed: up to the last stable offset.
        committed: bool,
    },
    /// The answer.
    ReadAnswer {
        /// As asked.
        id: u64,
        /// Of the topic.
        partition: i32,
        /// The answer.
        answer: ReadAnswer,
    },
    /// A client asks for the end.
    Look {
        /// Names the answer.
        id: u64,
        /// Of the topic.
        partition: i32,
        /// The leader epoch that the client knows.
        leader_epoch: i32,
    },
    /// The answer; none: ask again.
    LookAnswer {
        /// As asked.
        id: u64,
        /// Of the topic.
        partition: i32,
        /// The end.
        end: Option<i64>,
    },
    /// A producer asks its transaction coordinator.
    Transaction {
        /// Names the answer.
        id: u64,
        /// What it asks.
        command: Command,
    },
    /// The answer.
    TransactionReply {
        /// As asked.
        id: u64,
        /// The answer.
        reply: Reply,
    },
    /// A client commits an offset of a group.
    CommitOffset {
        /// Names the answer.
        id: u64,
        /// The group.
        group: u32,
        /// The offset.
        offset: i64,
    },
    /// The answer.
    OffsetCommitted {
        /// As asked.
        id: u64,
        /// The answer.
        error: ErrorCode,
    },
    /// A client commits an offset of a group with a transaction.
    CommitWithTransaction {
        /// Names the answer, which is an [`Self::OffsetCommitted`].
        id: u64,
        /// The group.
        group: u32,
        /// The offset.
        offset: i64,
        /// Whose transaction.
        producer: Producer,
    },
    /// A client asks where a group will go on, whatever becomes of transactions.
    AskOffset {
        /// Names the answer.
        id: u64,
        /// The group.
        group: u32,
    },
    /// The answer; none: ask again, maybe elsewhere. -1: nothing is committed.
    ToldOffset {
        /// As asked.
        id: u64,
        /// The answer.
        offset: Option<i64>,
    },
}

impl Message {
    /// The connection whose order it keeps. Every other message travels alone.
    pub fn connection(&self) -> Option<u64> {
        match self {
            Self::Request { connection, .. }
            | Self::Response { connection, .. }
            | Self::HangUp { connection } => Some(*connection),
            Self::Produce { id, .. } | Self::Produced { id, .. } => Some(id.0),
            _ => None,
        }
    }
}

/// What a consumer is told.
#[derive(Debug, Clone)]
pub enum ReadAnswer {
    /// Ask for the leader again.
    Refused,
    /// There is no such offset.
    OutOfRange,
    /// What there is.
    Records {
        /// From the offset asked for on.
        entries: Vec<Entry<Batch>>,
        /// The high watermark.
        high_watermark: i64,
        /// Of who answered.
        leader_epoch: i32,
        /// Who answered leads.
        is_leader: bool,
        /// For readers of committed records: transactions that were aborted, by producer and first offset.
        aborted: Vec<(i64, i64)>,
    },
}
