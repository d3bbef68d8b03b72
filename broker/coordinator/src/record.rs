//! A record of a coordinator's log, and what can come of applying one.

use bytes::Bytes;
use ottla_wire::decode::DecodeError;

/// A record for the coordinator's log, in Kafka's own format. No value: a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoordinatorRecord {
    /// The key with its type in front.
    pub key: Bytes,
    /// The value with its version in front.
    pub value: Option<Bytes>,
}

impl CoordinatorRecord {
    /// The size of its key and value.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// What a record did to the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// It is part of the state now.
    Changed,
    /// It is of a kind that is not kept.
    Skipped,
}

/// A record that cannot be understood: the log is damaged, or written by a newer version.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// Key or value ends too early or holds nonsense.
    #[error("cannot decode a coordinator record: {0}")]
    Decode(#[from] DecodeError),
    /// A streams group's topology that points at nothing.
    #[error("a coordinator record contains an invalid topology")]
    Topology,
    /// A value of a version that is not known.
    #[error("a coordinator record with key type {key} has an unknown value version: {version}")]
    Version {
        /// The type of the key.
        key: i16,
        /// The version of the value.
        version: i16,
    },
}
