//! Names a partition, in committed offsets and in transactions.

use ottla_wire::text::Text;

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Text,
    /// The partition.
    pub partition: i32,
}
