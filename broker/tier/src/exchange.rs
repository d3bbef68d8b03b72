//! What followers ask their leaders about tiered storage. These protocol buffers are the body of a `ReadTierIndexes` request and of its
//! response.

use std::collections::BTreeMap;

use bytes::Bytes;
pub use prost::Message;

use crate::index::Part;

/// Questions for one broker.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Questions {
    /// One for each partition.
    #[prost(message, repeated, tag = "1")]
    pub questions: Vec<Question>,
}

/// Asks for the leader's tier index.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Question {
    /// 16 bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub topic_id: Bytes,
    /// The partition's index.
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// The leader answers only in this epoch.
    #[prost(int32, tag = "3")]
    pub leader_epoch: i32,
    /// And only in this generation.
    #[prost(uint32, tag = "4")]
    pub generation: u32,
    /// The follower has the leader's parts up to this offset.
    #[prost(int64, tag = "5")]
    pub from_offset: i64,
    /// The leader has refused the follower's fetch, because those records are only in the store. The follower will start again.
    #[prost(bool, tag = "6")]
    pub wants_start: bool,
    /// The follower's broker, if its index on disk has those parts. Until all have said so, the leader deletes no orphan.
    #[prost(int32, optional, tag = "7")]
    pub saved_by: Option<i32>,
}

/// One answer for each question, in the same order.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Answers {
    /// See the type.
    #[prost(message, repeated, tag = "1")]
    pub answers: Vec<Answer>,
}

/// The leader's tier index.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Answer {
    /// The next parts. There may be more.
    #[prost(message, repeated, tag = "1")]
    pub parts: Vec<Part>,
    /// If the follower has asked for it, and the broker could answer.
    #[prost(message, optional, tag = "2")]
    pub start: Option<Start>,
}

/// Where a follower starts again.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Start {
    /// The first offset of the whole log.
    #[prost(int64, tag = "1")]
    pub log_start_offset: i64,
    /// The first offset that the follower copies.
    #[prost(int64, tag = "2")]
    pub local_start_offset: i64,
    /// The state of the producers at that offset, in the format of a `.snapshot` file.
    #[prost(bytes = "bytes", tag = "3")]
    pub producers: Bytes,
    /// The leader epochs before that offset, with their first offsets.
    #[prost(btree_map = "int32, int64", tag = "4")]
    pub epochs: BTreeMap<i32, i64>,
}
