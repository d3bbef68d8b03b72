//! Decides which requests can begin while earlier ones of their connection still wait.
//!
//! Kafka begins a request when the one before it is answered, so a later answer never shows an older state. Clients rely on that. Java's
//! consumer sends ListOffsets behind a waiting Fetch, and keeps the end offset that comes last. If we looked it up at once, it would be
//! older than the fetched records, and the consumer's lag would be negative.
//!
//! So a request that reads waits for the earlier ones. Its answer would have to wait for theirs anyway.

use ottla_wire::api::ApiKey;

use super::late_requests::is_change;

/// Like the requests of [`is_change`], these are sent for their effect. Producers need the overlap for their throughput, and members of
/// a group must not miss a deadline behind a slow commit.
const OF_PRODUCERS_AND_MEMBERS: [ApiKey; 10] = [
    ApiKey::Produce,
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
    OF_PRODUCERS_AND_MEMBERS.iter().any(|key| key.code() == api) || is_change(api)
}
