//! The transactions in the partitions of a leader, as in `broker/partitions/src/partition/transactions.rs` and
//! `broker/api/src/handlers/produce/transactional.rs`: which records need a question to the coordinator first, and markers.

use ottla_coordinator::group::Transaction;
use ottla_coordinator::transaction::verification::{error_for_produce, error_for_txn_offset_commit};
use ottla_replica::verification::VerificationGuard;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::serve::Admission;
use super::{AckWait, Broker, Outbox, Timer, Told};
use crate::cluster::batch::{Batch, Kind};
use crate::cluster::message::{MarkerRequest, Message, Question};
use crate::cluster::network::Node;
use crate::fault::Fault;

/// How often the coordinator is asked again because a marker came between its answer and the append.
const ATTEMPTS_MAX: u32 = 5;
/// A question without an answer for so long is given up.
const ANSWER_TIMEOUT_US: u64 = 2_000_000;
/// TxnOffsetCommit of transactions version 2.
const OFFSET_COMMIT_VERSION: i16 = 5;
/// Produce of transactions version 2, and the last before.
const PRODUCE_VERSIONS: (i16, i16) = (12, 11);

/// A client's request to write.
#[derive(Debug, Clone)]
pub(super) struct Produce {
    pub(super) from: Node,
    pub(super) id: (u64, u64),
    pub(super) index: i32,
    pub(super) batch: Batch,
    /// Of a transaction: the partition of its coordinator's log, its id, whether it is of version 2.
    pub(super) transaction: Option<(i32, Text, bool)>,
}

/// A request that waits for a coordinator's answer.
#[derive(Debug)]
pub(super) struct Held {
    request: Produce,
    guard: VerificationGuard,
    attempts: u32,
}

/// A group's offset that is to count with a transaction.
#[derive(Debug, Clone)]
pub(super) struct OffsetOfTransaction {
    pub(super) from: Node,
    pub(super) id: u64,
    pub(super) group: u32,
    pub(super) offset: i64,
    pub(super) question: Question,
}

/// One that waits for a coordinator's answer.
#[derive(Debug)]
pub(super) struct HeldOffset {
    request: OffsetOfTransaction,
    guard: VerificationGuard,
    attempts: u32,
}

enum Standing {
    Open,
    Ask(VerificationGuard),
}

impl Broker {
    /// A client's record: at once, or when the coordinator has said that its transaction has this partition.
    pub(super) fn produce(&mut self, now_us: u64, request: Produce, out: &mut Outbox) {
        match self.standing(now_us, &request) {
            Some(Standing::Ask(guard)) => self.ask(request, guard, 1, out),
            // What cannot be asked is refused by the append itself.
            Some(Standing::Open) | None => self.append_for_client(now_us, &request, None, out),
        }
    }

    fn standing(&mut self, now_us: u64, request: &Produce) -> Option<Standing> {
        let (_, _, is_version_2) = request.transaction.as_ref()?;
        if self.settings.fault == Fault::NoVerification {
            return Some(Standing::Open);
        }
        let partition = self.partitions.get_mut(&request.index)?;
        if !partition.replica.machine.is_leader() {
            return None;
        }
        let (producer_id, epoch) = (request.batch.producer_id, request.batch.producer_epoch);
        if let Some(producer) = partition.producers.state.producer(producer_id) {
            if epoch < producer.epoch {
                return None;
            }
            if epoch == producer.epoch && producer.transaction_start.is_some() {
                return Some(Standing::Open);
            }
        }
        let sequence = (!is_version_2).then_some(request.batch.sequence);
        let now_ms = i64::try_from(now_us / 1_000).unwrap_or(i64::MAX);
        partition.verifications.begin(producer_id, epoch, sequence, now_ms).map(Standing::Ask)
    }

    fn ask(&mut self, request: Produce, guard: VerificationGuard, attempts: u32, out: &mut Outbox) {
        let Some((coordinator, transactional_id, is_version_2)) = request.transaction.clone() else { return };
        let leader = self.leader_of(coordinator);
        if leader < 0 {
            return self.refuse(&request, ErrorCode::NotEnoughReplicas, out);
        }
        self.next_id += 1;
        let id = self.next_id;
        let question = Question {
            coordinator,
            transactional_id,
            producer_id: request.batch.producer_id,
            producer_epoch: request.batch.producer_epoch,
            partition: request.index,
            add: is_version_2,
        };
        out.sends.push((self.id, leader, Message::Ask { id, question }));
        out.timers.push((ANSWER_TIMEOUT_US, Timer::AnswerTimeout(id)));
        self.held.insert(id, Held { request, guard, attempts });
    }

    /// A group's offset, when the coordinator has said that the transaction has the partition of committed offsets
    /// (`broker/coordinator_runtime/src/transactions/verification.rs`).
    pub(super) fn admit_offset(
        &mut self,
        now_us: u64,
        request: OffsetOfTransaction,
        attempts: u32,
        out: &mut Outbox,
    ) {
        let (own, from, id) = (self.id, request.from, request.id);
        let refuse = |error, out: &mut Outbox| {
            out.sends.push((own, from, Message::OffsetCommitted { id, error }));
        };
        let (producer_id, producer_epoch) = (request.question.producer_id, request.question.producer_epoch);
        let partition = self.partitions.get_mut(&request.question.partition);
        let Some(partition) = partition.filter(|partition| partition.replica.machine.is_leader()) else {
            return refuse(ErrorCode::NotCoordinator, out);
        };
        if let Some(producer) = partition.producers.state.producer(producer_id) {
            if producer_epoch < producer.epoch {
                return refuse(ErrorCode::InvalidProducerEpoch, out);
            }
            if producer_epoch == producer.epoch && producer.transaction_start.is_some() {
                return self.commit_with_transaction(now_us, &request, out);
            }
        }
        let now_ms = i64::try_from(now_us / 1_000).unwrap_or(i64::MAX);
        let guard = partition.verifications.begin(producer_id, producer_epoch, None, now_ms);
        let leader = self.leader_of(request.question.coordinator);
        let Some(guard) = guard.filter(|_| leader >= 0) else {
            return refuse(ErrorCode::CoordinatorLoadInProgress, out);
        };
        self.next_id += 1;
        let id = self.next_id;
        out.sends.push((self.id, leader, Message::Ask { id, question: request.question.clone() }));
        out.timers.push((ANSWER_TIMEOUT_US, Timer::AnswerTimeout(id)));
        self.held_offsets.insert(id, HeldOffset { request, guard, attempts });
    }

    fn commit_with_transaction(&mut self, now_us: u64, request: &OffsetOfTransaction, out: &mut Outbox) {
        let Question { producer_id, producer_epoch, .. } = request.question;
        let transaction = Some(Transaction { producer_id, producer_epoch });
        let what = (request.id, request.group, request.offset);
        self.commit_offset(now_us, request.from, what, transaction, out);
    }

    fn offset_answered(&mut self, now_us: u64, held: HeldOffset, error: ErrorCode, out: &mut Outbox) {
        let HeldOffset { request, guard, attempts } = held;
        let (producer_id, producer_epoch) = (request.question.producer_id, request.question.producer_epoch);
        let partition = self.partitions.get_mut(&request.question.partition);
        let error = match error {
            ErrorCode::None => {
                if partition
                    .is_some_and(|known| known.verifications.confirm(producer_id, producer_epoch, guard))
                {
                    return self.commit_with_transaction(now_us, &request, out);
                }
                if attempts < ATTEMPTS_MAX {
                    return self.admit_offset(now_us, request, attempts + 1, out);
                }
                ErrorCode::ConcurrentTransactions
            }
            error => error_for_txn_offset_commit(error, OFFSET_COMMIT_VERSION),
        };
        out.sends.push((self.id, request.from, Message::OffsetCommitted { id: request.id, error }));
    }

    /// The coordinator's answer, or that there is none.
    pub(super) fn answered(&mut self, now_us: u64, id: u64, error: ErrorCode, out: &mut Outbox) {
        if let Some(held) = self.held_offsets.remove(&id) {
            return self.offset_answered(now_us, held, error, out);
        }
        let Some(Held { request, guard, attempts }) = self.held.remove(&id) else { return };
        let is_version_2 = request.transaction.as_ref().is_some_and(|(_, _, is_version_2)| *is_version_2);
        if error != ErrorCode::None {
            let version = if is_version_2 { PRODUCE_VERSIONS.0 } else { PRODUCE_VERSIONS.1 };
            return self.refuse(&request, error_for_produce(error, version), out);
        }
        let verifies = |broker: &Self| {
            let partition = broker.partitions.get(&request.index);
            partition.is_some_and(|known| known.verifications.verifies(request.batch.producer_id, guard))
        };
        if verifies(self) || attempts >= ATTEMPTS_MAX {
            return self.append_for_client(now_us, &request, Some(guard), out);
        }
        match self.standing(now_us, &request) {
            Some(Standing::Ask(guard)) => self.ask(request, guard, attempts + 1, out),
            Some(Standing::Open) | None => self.append_for_client(now_us, &request, None, out),
        }
    }

    /// A coordinator has a marker written; it is answered when that is committed.
    pub(super) fn write_marker(
        &mut self,
        now_us: u64,
        from: Node,
        id: u64,
        request: &MarkerRequest,
        out: &mut Outbox,
    ) {
        let admission =
            Admission::Marker { raises_epoch: request.raises_epoch, decided_ms: request.decided_ms };
        let told = Told::Coordinator { from, id, error: ErrorCode::None };
        let index = request.partition;
        let error = match self.append(now_us, index, &request.batch, admission, Some(told), out) {
            Err(error) => error,
            Ok(appended) => {
                if let Kind::Marker { commit, .. } = request.batch.kind {
                    self.note_marker(index, appended.offset, request.batch.producer_id, commit);
                }
                return;
            }
        };
        if error == ErrorCode::InvalidProducerEpoch
            && self.settings.fault != Fault::RefusesEarly
            && let Some(partition) = self.partitions.get_mut(&index)
        {
            // It is there already, or something later is; as long as that is not committed it may be lost with this leader.
            let (offset, epoch) = (partition.replica.log.end() - 1, partition.replica.machine.leader_epoch());
            partition.waits.push(AckWait { told: Told::Coordinator { from, id, error }, offset, epoch });
            return self.release(now_us, index, out);
        }
        out.sends.push((self.id, from, Message::MarkerWritten { id, error }));
    }
}
