//! Answers a request when its records are as safe as its `acks` asks for.

use std::sync::Arc;
use std::time::Duration;

use ottla_api::context::BrokerContext;
use ottla_coordinator_runtime::log::fate;
use ottla_partitions::{AckState, AppendedRecords, Partition, Waiter};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{ProduceRequest, ProduceResponse};

use super::response::{Place, add_endpoints, leader_of};
use crate::{Answer, Call};

/// What the answer to one request waits for.
pub(super) struct Acks {
    /// The request's `acks`: 0, 1, or -1 for all.
    required: i16,
    timeout: Duration,
    open: Vec<Open>,
}

impl Acks {
    pub(super) fn of(request: &ProduceRequest) -> Self {
        let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        Self { required: request.acks, timeout, open: Vec::new() }
    }

    pub(super) fn required(&self) -> i16 {
        self.required
    }

    /// Has the answer wait for these records, if it must.
    pub(super) fn expect(&mut self, place: Place, replica: &Arc<Partition>, appended: AppendedRecords) {
        let open = |is_own_disk| Open { place, replica: Arc::clone(replica), appended, is_own_disk };
        // With `flush.messages=1`, the high watermark already waits for the disk.
        let waits_for_disk = if replica.is_synced_only() {
            self.required == 1
        } else {
            self.required != 0 && appended.is_flush_due
        };
        if waits_for_disk {
            self.open.push(open(true));
        }
        if self.required == -1 && !appended.is_committed {
            self.open.push(open(false));
        }
    }

    /// Answers at once, or when all records are acknowledged. `failed`: the response refuses some records already.
    pub(super) fn answer(
        self,
        context: Arc<BrokerContext>,
        call: Call,
        mut response: ProduceResponse,
        failed: bool,
    ) -> Answer {
        let Self { required, timeout, mut open } = self;
        if required == 0 {
            return if failed { close_after_failure() } else { Answer::None };
        }
        if failed {
            add_endpoints(&context, &call, &mut response);
        }
        if open.is_empty() {
            return call.ready(&response);
        }
        let waiter = Waiter::new(open.len());
        open.retain(|open| {
            let is_pending = open.wait(&waiter) == AckState::Pending;
            if !is_pending {
                open.settle(&context, &mut response);
                waiter.complete_one();
            }
            is_pending
        });
        if open.is_empty() {
            add_endpoints(&context, &call, &mut response);
            return call.ready(&response);
        }
        let at = call.clone();
        call.waiting(async move {
            let _ = tokio::time::timeout(timeout, waiter.wait()).await;
            for open in &open {
                open.settle(&context, &mut response);
            }
            add_endpoints(&context, &at, &mut response);
            response
        })
    }
}

/// With `acks=0`, the client reads no response. Only a closed connection tells it that a write failed.
pub(super) fn close_after_failure() -> Answer {
    Answer::Close("a write with acks=0 failed".into())
}

/// A partition that has not acknowledged its records yet.
struct Open {
    place: Place,
    replica: Arc<Partition>,
    appended: AppendedRecords,
    /// It waits for the leader's own disk, because of `flush.messages`, and not for followers.
    is_own_disk: bool,
}

impl Open {
    fn wait(&self, waiter: &Arc<Waiter>) -> AckState {
        if self.is_own_disk {
            self.replica.flusher().await_synced(&self.appended, waiter)
        } else {
            self.replica.as_leader().await_ack(&self.appended, waiter)
        }
    }

    fn result(&self) -> AckState {
        if self.is_own_disk {
            self.replica.flusher().synced_result(&self.appended)
        } else {
            // If only the lease is late, the records are in the log, and the client must not send them again as new ones.
            fate(&self.replica, &self.appended)
        }
    }

    /// Writes the result for one partition into the answer. If another broker leads the partition now, the answer names
    /// it (KIP-951), because that is what clients need when leadership moves while records are in flight.
    fn settle(&self, context: &BrokerContext, response: &mut ProduceResponse) {
        let code = match self.result() {
            AckState::Done => return,
            AckState::Pending => ErrorCode::RequestTimedOut,
            AckState::Failed(code) => code,
        };
        let Some(answer) = self.place.find(response) else { return };
        answer.error_code = code.code();
        answer.base_offset = -1;
        answer.log_append_time_ms = -1;
        answer.log_start_offset = -1;
        if code == ErrorCode::NotLeaderOrFollower {
            answer.current_leader = leader_of(context, self.replica.id());
        }
    }
}
