//! Decides which requests can begin while earlier ones of their connection still wait.
//!
//! Kafka begins a request when the one before it is answered, so a later answer never shows an older state. Clients rely on that. Java's
//! consumer sends ListOffsets behind a waiting Fetch, and keeps the end offset that comes last. If we looked it up at once, it would be
//! older than the fetched records, and the consumer's lag would be negative.
//!
//! So most requests wait for the earlier ones. Their answers would have to wait anyway.

use ottla_wire::api::ApiKey;

/// Producers, commits and transaction coordinators need the overlap for their throughput, and members of a group must not miss a deadline
/// behind a slow commit.
const OVERLAPPING: [ApiKey; 13] = [
    ApiKey::Produce,
    ApiKey::AddPartitionsToTxn,
    ApiKey::WriteTxnMarkers,
    ApiKey::OffsetCommit,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::StreamsGroupHeartbeat,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
];

/// Whether a client's request can begin early. All requests of a broker can: a follower ends its waiting Fetch with the next one.
pub(super) fn may_overlap(api: i16) -> bool {
    OVERLAPPING.iter().any(|key| key.code() == api)
}
