//! Limits batches that grow because their topic has its own `compression.type`. One small request could otherwise write gigabytes.

use std::sync::Arc;

use ottla_api::quotas::{Quotas, WriteCharge};
use ottla_coordinator_runtime::caller::Account;
use ottla_partitions::Partition;

use crate::Call;

/// What one request writes, counted against the client's rate.
pub(super) struct Growth {
    /// Counts from the first topic on that has a codec of its own.
    charge: Option<WriteCharge>,
    /// With `acks=0`, the client would not send refused records again. So they wait here instead.
    may_refuse: bool,
    /// How long the client's quota has it be quiet because of what was counted.
    quota_pause_ms: i32,
}

impl Growth {
    pub(super) fn new(acks: i16) -> Self {
        Self { charge: None, may_refuse: acks != 0, quota_pause_ms: 0 }
    }

    /// Begins to count, if batches can grow in this partition.
    pub(super) fn watch(&mut self, replica: &Partition, quotas: &Arc<Quotas>, call: &Call) {
        if self.charge.is_none() && replica.recompresses() {
            self.charge = Some(WriteCharge::of_request(quotas, call));
        }
    }

    /// Whether the client has to send records for this partition again, because it is far ahead of its rate already.
    pub(super) fn must_refuse(&self, replica: &Partition) -> bool {
        let charge = self.charge.as_ref().filter(|_| self.may_refuse && replica.recompresses());
        charge.is_some_and(Account::is_overdrawn)
    }

    /// As [`Self::must_refuse`], for records that wait instead.
    pub(super) fn must_wait(&self, replica: &Partition) -> bool {
        self.to_wait_for(replica).is_some_and(Account::is_overdrawn)
    }

    /// The charge that must have room before records are appended to this partition.
    pub(super) fn to_wait_for(&self, replica: &Partition) -> Option<&WriteCharge> {
        self.charge.as_ref().filter(|_| !self.may_refuse && replica.recompresses())
    }

    /// Counts a batch with its size in the log.
    pub(super) fn count(&mut self, written_bytes: usize) {
        if let Some(charge) = &self.charge {
            self.quota_pause_ms = self.quota_pause_ms.max(charge.count_batch(written_bytes));
        }
    }

    /// How long the client has to be quiet after this request.
    pub(super) fn pause_ms(&self) -> i32 {
        self.charge.as_ref().map_or(0, |charge| charge.pause_ms().max(self.quota_pause_ms))
    }
}
