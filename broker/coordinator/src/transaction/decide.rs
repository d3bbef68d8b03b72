//! Decides what a request changes, given the state of its transactional id: pure functions of what the log contains, without side
//! effects. `mod.rs` keeps track of pending transitions; this module only refuses requests because of them.
//!
//! If the protocol hands out the next id or epoch before a transition is complete, we check for a pending transition before we
//! compare ids and epochs. Otherwise a producer of version 2 that already has its next epoch would be refused as unknown. Kafka
//! uses the same order.

use std::collections::BTreeSet;

use ottla_wire::error_code::ErrorCode;

use super::command::{AddPartitions, EndTxn, InitProducerId, ProducerReply, Reply};
use super::state::{
    NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_TIME_MS, PRODUCER_EPOCH_FOR_CLIENTS_MAX, TransactionMetadata,
    TransactionState, TransactionVersion, partitions_bytes,
};
use super::{PARTITIONS_PER_TRANSACTION_MAX, SMALL_PARTITIONS_MAX, TransactionConfig};
use crate::TopicPartition;

/// What follows from a request that is not refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// It is so already, or the shell has to repeat the command.
    Answer(Reply),
    /// This is to be written; the reply holds once it is committed.
    Write(Transition),
}

/// A change of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Transition {
    pub(crate) next: TransactionMetadata,
    /// The epoch that a repeated InitProducerId may name (KIP-360), or -1. Not in the log.
    pub(crate) last_producer_epoch: i16,
    pub(crate) reply: Reply,
}

/// What a decision is made on.
pub(crate) struct View<'a> {
    pub(crate) config: &'a TransactionConfig,
    /// Milliseconds since the Unix epoch.
    pub(crate) now_ms: i64,
    /// None: the id is not known.
    pub(crate) current: Option<&'a TransactionMetadata>,
    pub(crate) last_producer_epoch: i16,
    /// A change of the id is not committed yet.
    pub(crate) is_changing: bool,
    /// Memory for more ids and partitions.
    pub(crate) bytes_left: usize,
    /// A small transaction can go on without that memory.
    pub(crate) admits_small: bool,
}

/// Why an open transaction is aborted against its producer's will.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fencing {
    /// The transaction timed out, or its own producer starts again.
    NoOther,
    /// Another producer takes over the id.
    ByAnother,
}

type Decided = Result<Decision, ErrorCode>;

impl View<'_> {
    pub(crate) fn init_producer_id(&self, command: &InitProducerId) -> Decided {
        let has_id = command.producer_id != NO_PRODUCER_ID;
        if has_id != (command.producer_epoch != NO_PRODUCER_EPOCH) || command.transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        // Two-phase commit (KIP-939) is switched off, as `transaction.two.phase.commit.enable` is by default.
        if command.enable_two_phase_commit {
            return Err(ErrorCode::TransactionalIdAuthorizationFailed);
        }
        if command.keep_prepared {
            return Err(ErrorCode::UnsupportedVersion);
        }
        if command.timeout_ms <= 0 || command.timeout_ms > self.config.timeout_ms_max {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        self.check_settled()?;
        let expected = has_id.then_some((command.producer_id, command.producer_epoch));
        let Some(current) = self.current else {
            return Ok(self.first_producer(command));
        };
        if expected.is_some_and(|expected| !may_be(current, expected)) {
            return Err(ErrorCode::ProducerFenced);
        }
        if current.state != TransactionState::Ongoing {
            return self.next_producer(command, current, expected.map(|(_, epoch)| epoch));
        }
        // The producer has to ask again when the transaction is aborted.
        match expected {
            None => Ok(Decision::Write(self.fence(current, Fencing::ByAnother))),
            Some(expected) if expected == (current.producer_id, current.producer_epoch) => {
                Ok(Decision::Write(self.fence(current, Fencing::NoOther)))
            }
            // Who is late must not end the transaction of who has come since.
            Some(_) => Err(ErrorCode::ProducerFenced),
        }
    }

    /// Refuses while a change of the id is on its way, or partitions have yet to be told how the last transaction ended.
    fn check_settled(&self) -> Result<(), ErrorCode> {
        let is_prepared = self.current.is_some_and(|current| current.state.is_prepared());
        if self.is_changing || is_prepared { Err(ErrorCode::ConcurrentTransactions) } else { Ok(()) }
    }

    /// The epoch that the producer of the current one had before, or -1. Where the last end raised it, the log tells.
    fn epoch_before(&self, current: &TransactionMetadata) -> i16 {
        let is_ended =
            matches!(current.state, TransactionState::CompleteCommit | TransactionState::CompleteAbort);
        if self.last_producer_epoch != NO_PRODUCER_EPOCH
            || !is_ended
            || !current.client_version.supports_epoch_bump()
        {
            return self.last_producer_epoch;
        }
        current
            .producer_epoch
            .checked_sub(1)
            .filter(|epoch| *epoch >= 0)
            .unwrap_or(PRODUCER_EPOCH_FOR_CLIENTS_MAX)
    }

    fn first_producer(&self, command: &InitProducerId) -> Decision {
        let Some(producer_id) = command.fresh_producer_id else {
            return Decision::Answer(Reply::ProducerIdNeeded);
        };
        Decision::Write(Transition {
            next: self.initialized(command, producer_id, 0, NO_PRODUCER_ID, TransactionVersion::V0),
            last_producer_epoch: NO_PRODUCER_EPOCH,
            reply: Reply::InitProducerId(ProducerReply::granted(producer_id, 0)),
        })
    }

    fn next_producer(
        &self,
        command: &InitProducerId,
        current: &TransactionMetadata,
        expected_epoch: Option<i16>,
    ) -> Decided {
        // A repetition of what went well: no other producer has come since, or the last epoch would be unknown.
        let is_repeated = expected_epoch.is_some_and(|expected| expected != current.producer_epoch);
        if is_repeated && expected_epoch != Some(self.epoch_before(current)) {
            return Err(ErrorCode::ProducerFenced);
        }
        let (producer_id, epoch, last_epoch) = match expected_epoch {
            Some(expected) if is_repeated && current.producer_epoch <= PRODUCER_EPOCH_FOR_CLIENTS_MAX => {
                (current.producer_id, current.producer_epoch, expected)
            }
            expected => {
                let last_epoch = expected.unwrap_or(NO_PRODUCER_EPOCH);
                if current.is_epoch_exhausted() {
                    let Some(producer_id) = command.fresh_producer_id else {
                        return Ok(Decision::Answer(Reply::ProducerIdNeeded));
                    };
                    (producer_id, 0, last_epoch)
                } else {
                    (current.producer_id, current.producer_epoch + 1, last_epoch)
                }
            }
        };
        // Who repeats its request under an id whose epochs ran out may do so again.
        let previous_id = if producer_id == current.producer_id && epoch == current.producer_epoch {
            current.previous_producer_id
        } else {
            current.producer_id
        };
        Ok(Decision::Write(Transition {
            next: self.initialized(command, producer_id, epoch, previous_id, current.client_version),
            last_producer_epoch: last_epoch,
            reply: Reply::InitProducerId(ProducerReply::granted(producer_id, epoch)),
        }))
    }

    /// Never earlier than the change before, even if the clock was set back.
    fn updated_ms(&self) -> i64 {
        self.current.map_or(self.now_ms, |current| self.now_ms.max(current.last_update_ms))
    }

    /// When an end is decided: later than each change before, since partitions tell two ends of a producer apart by it
    /// (`broker/replica/src/ended.rs`).
    fn decided_ms(&self) -> i64 {
        let after = self.current.map_or(self.now_ms, |current| current.last_update_ms.saturating_add(1));
        self.now_ms.max(after)
    }

    fn initialized(
        &self,
        command: &InitProducerId,
        producer_id: i64,
        producer_epoch: i16,
        previous_producer_id: i64,
        client_version: TransactionVersion,
    ) -> TransactionMetadata {
        TransactionMetadata {
            producer_id,
            producer_epoch,
            previous_producer_id,
            next_producer_id: NO_PRODUCER_ID,
            timeout_ms: command.timeout_ms,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            start_ms: NO_TIME_MS,
            last_update_ms: self.updated_ms(),
            client_version,
        }
    }

    /// Aborts an open transaction against the producer's will, with the next epoch: Kafka's PrepareEpochFence.
    ///
    /// If no other producer wants the id, the record looks as if the producer had aborted the transaction itself with EndTxn 5. The
    /// producer learns the raised epoch when it tries to abort, and continues. If another producer wants the id, the record is a
    /// classic abort, and nobody gets the epoch: a fenced producer must not learn it (I59).
    pub(crate) fn fence(&self, current: &TransactionMetadata, fencing: Fencing) -> Transition {
        let client_version = match fencing {
            Fencing::NoOther if self.config.version.supports_epoch_bump() => self.config.version,
            _ => TransactionVersion::V0,
        };
        Transition {
            next: TransactionMetadata {
                producer_epoch: current.producer_epoch.saturating_add(1),
                previous_producer_id: current.producer_id,
                next_producer_id: NO_PRODUCER_ID,
                state: TransactionState::PrepareAbort,
                last_update_ms: self.decided_ms(),
                client_version,
                ..current.clone()
            },
            last_producer_epoch: NO_PRODUCER_EPOCH,
            reply: Reply::InitProducerId(ProducerReply::refused(ErrorCode::ConcurrentTransactions)),
        }
    }

    pub(crate) fn add_partitions(&self, command: &AddPartitions) -> Decided {
        self.check_settled()?;
        let current = self.known(&command.transactional_id, command.producer_id, command.producer_epoch)?;
        let is_open = current.state == TransactionState::Ongoing;
        let is_there = |partition| is_open && current.partitions.contains(partition);
        if command.partitions.iter().all(is_there) {
            return Ok(Decision::Answer(Reply::AddPartitions(ErrorCode::None)));
        }
        let mut partitions = if is_open { current.partitions.clone() } else { BTreeSet::new() };
        partitions.extend(command.partitions.iter().cloned());
        if partitions.len() > PARTITIONS_PER_TRANSACTION_MAX {
            return Err(ErrorCode::PolicyViolation);
        }
        let is_admitted = self.admits_small && partitions.len() <= SMALL_PARTITIONS_MAX;
        // Others will end their transactions: the producer tries again.
        if !is_admitted
            && partitions_bytes(&partitions) > partitions_bytes(&current.partitions) + self.bytes_left
        {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        Ok(Decision::Write(Transition {
            next: TransactionMetadata {
                previous_producer_id: current.producer_id,
                state: TransactionState::Ongoing,
                partitions,
                start_ms: if is_open { current.start_ms } else { self.now_ms },
                last_update_ms: self.updated_ms(),
                client_version: self.spoken(command.client_version),
                ..current.clone()
            },
            last_producer_epoch: self.last_producer_epoch,
            reply: Reply::AddPartitions(ErrorCode::None),
        }))
    }

    /// Whether these partitions are part of this very transaction (KIP-890 part 1); what is still on its way is not. Only
    /// classic producers are asked about, who keep their epoch: it is compared first.
    pub(crate) fn verify(
        &self,
        transactional_id: &str,
        producer_id: i64,
        producer_epoch: i16,
        partitions: &[TopicPartition],
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let current = self.known(transactional_id, producer_id, producer_epoch)?;
        if current.state.is_prepared() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        let of_partition = |partition| {
            if current.partitions.contains(partition) {
                ErrorCode::None
            } else {
                ErrorCode::TransactionAbortable
            }
        };
        Ok(partitions.iter().map(of_partition).collect())
    }

    fn known(
        &self,
        transactional_id: &str,
        producer_id: i64,
        producer_epoch: i16,
    ) -> Result<&TransactionMetadata, ErrorCode> {
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let current = self.current.filter(|current| current.producer_id == producer_id);
        let current = current.ok_or(ErrorCode::InvalidProducerIdMapping)?;
        if current.producer_epoch != producer_epoch {
            return Err(ErrorCode::ProducerFenced);
        }
        Ok(current)
    }

    /// A client speaks no newer version than the cluster.
    fn spoken(&self, client_version: TransactionVersion) -> TransactionVersion {
        client_version.min(self.config.version)
    }

    pub(crate) fn end(&self, command: &EndTxn) -> Decided {
        if self.spoken(command.client_version).supports_epoch_bump() {
            self.end_with_new_epoch(command)
        } else {
            self.end_classic(command)
        }
    }

    fn end_classic(&self, command: &EndTxn) -> Decided {
        // A classic producer keeps its epoch: one with another epoch is fenced, whatever is under way.
        let current = self.known(&command.transactional_id, command.producer_id, command.producer_epoch)?;
        self.check_settled()?;
        match (current.state, command.commit) {
            (TransactionState::Ongoing, _) => Ok(self.prepare(command, current, current.start_ms)),
            (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) => {
                Ok(answer(current))
            }
            _ => Err(ErrorCode::InvalidTxnState),
        }
    }

    /// KIP-890 part 2. The epoch before the current one repeats an end; the current one ends what came after.
    fn end_with_new_epoch(&self, command: &EndTxn) -> Decided {
        if command.transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let current = self.current.ok_or(ErrorCode::InvalidProducerIdMapping)?;
        self.check_settled()?;
        let raised = current.client_version.supports_epoch_bump();
        let overflowed = raised
            && current.state.is_at_rest()
            && current.previous_producer_id == command.producer_id
            && command.producer_epoch == PRODUCER_EPOCH_FOR_CLIENTS_MAX
            && current.producer_epoch == 0;
        if current.producer_id != command.producer_id && !overflowed {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        let before = raised && command.producer_epoch.checked_add(1) == Some(current.producer_epoch);
        let is_ended =
            matches!(current.state, TransactionState::CompleteCommit | TransactionState::CompleteAbort);
        let is_repeated = is_ended && (before || overflowed);
        if !is_repeated && current.producer_epoch != command.producer_epoch {
            return Err(ErrorCode::ProducerFenced);
        }
        match (current.state, command.commit) {
            (TransactionState::Ongoing, _) => Ok(self.prepare(command, current, current.start_ms)),
            // Aborted for lack of time at the last epoch: the one that this raised it to is not for clients.
            (TransactionState::CompleteAbort, false)
                if is_repeated && current.producer_epoch > PRODUCER_EPOCH_FOR_CLIENTS_MAX =>
            {
                Ok(self.prepare(command, current, self.now_ms))
            }
            (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false)
                if is_repeated =>
            {
                Ok(answer(current))
            }
            // Nobody repeats a commit as an abort: the coordinator has aborted it for lack of time.
            (TransactionState::CompleteAbort, true) if is_repeated => Err(ErrorCode::ProducerFenced),
            // A producer whose records may or may not have opened a transaction gets out with a new epoch.
            (state, false) if state.is_at_rest() && !is_repeated => {
                Ok(self.prepare(command, current, self.now_ms))
            }
            _ => Err(ErrorCode::InvalidTxnState),
        }
    }

    fn prepare(&self, command: &EndTxn, current: &TransactionMetadata, start_ms: i64) -> Decision {
        let client_version = self.spoken(command.client_version);
        let (mut epoch, mut next_id, mut last_epoch) =
            (current.producer_epoch, NO_PRODUCER_ID, self.last_producer_epoch);
        if client_version.supports_epoch_bump() {
            if current.is_epoch_exhausted() {
                let Some(fresh) = command.fresh_producer_id else {
                    return Decision::Answer(Reply::ProducerIdNeeded);
                };
                next_id = fresh;
            }
            epoch = epoch.saturating_add(1);
            last_epoch = current.producer_epoch;
        }
        let state =
            if command.commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort };
        let next = TransactionMetadata {
            producer_epoch: epoch,
            previous_producer_id: current.producer_id,
            next_producer_id: next_id,
            state,
            partitions: if current.state.is_at_rest() { BTreeSet::new() } else { current.partitions.clone() },
            start_ms,
            last_update_ms: self.decided_ms(),
            client_version,
            ..current.clone()
        };
        // From now on, the client has the id and epoch that are valid after the markers are written.
        let after = complete(&next, self.now_ms);
        let reply = Reply::EndTxn(ProducerReply::granted(after.producer_id, after.producer_epoch));
        Decision::Write(Transition { next, last_producer_epoch: last_epoch, reply })
    }
}

/// A prepared transaction whose markers are written.
pub(crate) fn complete(prepared: &TransactionMetadata, now_ms: i64) -> TransactionMetadata {
    let has_next = prepared.next_producer_id != NO_PRODUCER_ID;
    let committed = prepared.state == TransactionState::PrepareCommit;
    TransactionMetadata {
        producer_id: if has_next { prepared.next_producer_id } else { prepared.producer_id },
        producer_epoch: if has_next { 0 } else { prepared.producer_epoch },
        previous_producer_id: prepared.producer_id,
        next_producer_id: NO_PRODUCER_ID,
        state: if committed { TransactionState::CompleteCommit } else { TransactionState::CompleteAbort },
        partitions: BTreeSet::new(),
        last_update_ms: now_ms.max(prepared.last_update_ms),
        ..prepared.clone()
    }
}

/// The end is decided and done as asked.
fn answer(current: &TransactionMetadata) -> Decision {
    Decision::Answer(Reply::EndTxn(ProducerReply::granted(current.producer_id, current.producer_epoch)))
}

/// Whether a producer that names itself (KIP-360) may be the one that is known. The epoch is looked at later. If the
/// epochs ran out, it may not have heard of its new id.
fn may_be(current: &TransactionMetadata, (producer_id, producer_epoch): (i64, i16)) -> bool {
    producer_id == current.producer_id
        || (producer_id == current.previous_producer_id && producer_epoch >= PRODUCER_EPOCH_FOR_CLIENTS_MAX)
}
