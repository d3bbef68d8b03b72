//! A follower has up to one connection to each leader for each lane. An answer holds up all partitions of its connection until it has
//! arrived and is in the logs, so partitions whose answers take long must not share one with the others.
//!
//! In the ordinary lane, the leader answers MESSAGE_TOO_LARGE instead of sending a batch that exceeds the limit of the whole response.
//! The follower then fetches that partition in the lane for large batches until the leader epoch ends. So what a partition holds
//! decides, and no setting of its topic.

/// What a follower's Fetch has as its `rack_id` if it takes no batch above its `max_bytes`. Only consumers have another use for that
/// field. A leader that ignores it sends the batch, and the follower takes it.
pub(crate) const NO_LARGE_BATCHES: &str = "no-large-batches";

/// Which of the connections to its leader a partition uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Where each partition begins.
    Ordinary,
    /// For partitions that have had a batch above `replica.fetch.response.max.bytes`.
    LargeBatches,
}
