//! Drops requests that arrive after their client has given up.
//!
//! A client that gets no response closes its connection, sends the request again on a new one, and continues. But its operating system
//! still delivers the old request when the network works again, and a node that was paused still finds it in its socket. Carried out
//! then, the request would undo the client's newer work: a committed offset would go back, or a healthy producer would be fenced.
//!
//! Most of these requests have no sequence number, so we look at the connection. A late request follows a pause, and the end of the
//! connection follows the request within one round trip. So after a pause, the first request that changes something waits a moment
//! for that end. This is a best effort: it misses an end that is lost, or that needs longer than [`END_WAIT`].

use std::time::Duration;

use ottla_wire::api::ApiKey;
use tokio::time::{Instant, timeout_at};

use super::frame_reader::{FrameError, FrameReader};
use super::stream::ReadSide;

/// Clients do not give up on a request sooner than this.
pub(super) const PAUSE_MIN: Duration = Duration::from_secs(1);
/// A round trip between two zones of a data centre.
const END_WAIT: Duration = Duration::from_millis(2);
/// A client that fills so many reads during the wait is alive.
const READS_MAX: usize = 64;

/// Requests that would undo or disturb later ones. Those of producers and group members are not here: they have sequence numbers or
/// member epochs. Without idempotence, a late Produce request only adds the duplicate that such a producer has to expect.
const CHANGES: [ApiKey; 35] = [
    ApiKey::OffsetCommit,
    ApiKey::OffsetDelete,
    ApiKey::DeleteGroups,
    ApiKey::AlterShareGroupOffsets,
    ApiKey::DeleteShareGroupOffsets,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
    ApiKey::WriteTxnMarkers,
    ApiKey::InitializeShareGroupState,
    ApiKey::WriteShareGroupState,
    ApiKey::DeleteShareGroupState,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::CreatePartitions,
    ApiKey::DeleteRecords,
    ApiKey::AlterConfigs,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::AlterReplicaLogDirs,
    ApiKey::AlterPartitionReassignments,
    ApiKey::ElectLeaders,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::AlterClientQuotas,
    ApiKey::AlterUserScramCredentials,
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::UpdateFeatures,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
    ApiKey::UnregisterBroker,
    ApiKey::UnregisterController,
];

/// Whether the requests of one connection may be late.
pub(super) struct LateRequests {
    dispatched_at: Instant,
    /// There was a pause, and nothing has shown since that the client is still there. Requests that change nothing do not end this: they
    /// may be late too.
    is_in_doubt: bool,
}

impl LateRequests {
    pub(super) fn new(now: Instant) -> Self {
        Self { dispatched_at: now, is_in_doubt: false }
    }

    /// Whether the next request must wait for [`Self::has_client_left`]. If not, it counts as dispatched.
    pub(super) fn must_check(&mut self, api: i16, now: Instant) -> bool {
        self.is_in_doubt |= now.saturating_duration_since(self.dispatched_at) >= PAUSE_MIN;
        self.dispatched_at = now;
        self.is_in_doubt && is_change(api)
    }

    /// Reads ahead for a moment, to see whether the connection ends behind the requests that are there.
    pub(super) async fn has_client_left(
        &mut self,
        reader: &mut FrameReader,
        socket: &mut ReadSide<'_>,
    ) -> Result<bool, FrameError> {
        let until = Instant::now() + END_WAIT;
        for _ in 0..READS_MAX {
            let Ok(is_open) = timeout_at(until, reader.fill(socket)).await else { break };
            if !is_open? {
                return Ok(true);
            }
        }
        *self = Self::new(Instant::now());
        Ok(false)
    }
}

/// Whether a request of this API could replace a newer change if it arrives late.
pub fn is_change(api: i16) -> bool {
    CHANGES.iter().any(|change| change.code() == api)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_after_a_pause_is_checked_also_behind_other_requests() {
        let began = Instant::now();
        let mut late = LateRequests::new(began);
        let mut must_check = |api: ApiKey, ms| late.must_check(api.code(), began + Duration::from_millis(ms));
        assert!(!must_check(ApiKey::OffsetCommit, 900));
        assert!(!must_check(ApiKey::OffsetCommit, 1_800));
        assert!(!must_check(ApiKey::Heartbeat, 2_800));
        assert!(!must_check(ApiKey::Produce, 2_800));
        assert!(must_check(ApiKey::OffsetCommit, 2_800));
    }
}
