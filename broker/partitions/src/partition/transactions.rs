//! The transactions in one partition: which records can be appended (KIP-890 part 1), the markers that end transactions (KIP-98),
//! and the producers in the log (KIP-664).
//!
//! If a transaction is not open here, its records are appended only after the coordinator has confirmed that the partition
//! belongs to it. Otherwise, a late record could arrive after the marker of its transaction and hold back the last stable offset
//! for ever. Each question has a guard; a marker that arrives between the answer and the append makes the guard invalid.

use ottla_ids::{LeaderEpoch, Offset};
use ottla_link::Clock;
use ottla_link::simulation::{Rule, is_off};
use ottla_log::{Log, LogError, Remembered, SharedLimit};
use ottla_metadata::internal_topics::CONSUMER_OFFSETS;
use ottla_replica::ended::{End, WrittenEnds};
use ottla_replica::verification::{VerificationGuard, Verifications};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::{BatchHeader, EndTransaction, Marker, end_transaction_marker};

use super::Partition;
use super::leader::{AppendMode, AppendedRecords};
use crate::rules::ProduceRefusal;
use crate::tier::replica::log_start;

/// Where the attributes of a batch have the bit that says that it is part of a transaction.
const ATTRIBUTES_LOW_BYTE: usize = 22;
const TRANSACTIONAL_BIT: u8 = 0x10;

/// A question to the transaction coordinator that nobody came back to for so many milliseconds is forgotten.
const VERIFICATION_MS_MAX: i64 = 600_000;

/// The [`Verifications::weight`] of all partitions, and of one. Clients can cause questions about producer ids that they make up.
static VERIFICATIONS: SharedLimit = SharedLimit::new(1_000_000, 50_000);
/// All users share the partitions of the offsets topic, so these keep enough that a flood does not push out the questions of others.
const OFFSETS_VERIFICATIONS_MIN: usize = 10_000;

/// What records that are appended have to do with transactions.
#[derive(Debug, Clone, Copy)]
pub(super) enum Admission {
    /// Of a client: with the guard of the question that was answered yes.
    Client(Option<VerificationGuard>),
    /// Of the group coordinator: it relies on [`Transactions::confirm`]; of the others: without transactions.
    Coordinator,
    /// A marker.
    Marker(EndMarker),
}

/// The end of a transaction, for one partition.
#[derive(Debug, Clone, Copy)]
pub struct EndMarker {
    /// Whose transaction.
    pub producer_id: i64,
    /// With the epoch that the producer has from now on, or had.
    pub producer_epoch: i16,
    /// Commit, or abort.
    pub commit: bool,
    /// Leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
    /// Transactions version 2: each end has an epoch of its own.
    pub raises_epoch: bool,
    /// When the coordinator decided it, or [`ottla_replica::ended::NOT_TOLD_MS`].
    pub decided_ms: i64,
}

impl EndMarker {
    fn end(self) -> End {
        End { coordinator_epoch: self.coordinator_epoch, decided_ms: self.decided_ms }
    }
}

/// Why a marker is not appended.
#[derive(Debug, Clone)]
pub struct RefusedMarker {
    /// Kafka's error.
    pub code: ErrorCode,
    /// The producer is past the marker's epoch or time: this marker is in the log already, or a later one. As long as that is not
    /// committed it may be lost with this leader, and the transaction would be open again; so the refusal holds only when this
    /// is committed.
    pub known: Option<AppendedRecords>,
}

/// Whether a producer's transactional records can be appended without asking the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionCheck {
    /// It is open here, and the client's: nothing is asked.
    Open,
    /// The coordinator has to be asked; the guard names the question.
    Ask(VerificationGuard),
}

/// A producer that the log knows, as DescribeProducers shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActiveProducer {
    /// The producer.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
    /// Of its last record, or -1.
    pub last_sequence: i32,
    /// Of its last record or marker, milliseconds since the Unix epoch.
    pub last_timestamp_ms: i64,
    /// Of the last marker, or -1.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction, or -1.
    pub transaction_start_offset: Offset,
}

/// Whether a batch is part of a transaction: one look at one byte.
pub fn is_transactional(batch: &[u8]) -> bool {
    batch.get(ATTRIBUTES_LOW_BYTE).is_some_and(|attributes| attributes & TRANSACTIONAL_BIT != 0)
}

/// A partition as transactions use it: verifies them, appends their markers and lists their producers.
#[derive(Debug)]
pub struct Transactions<'a> {
    partition: &'a Partition,
}

impl Partition {
    /// For the transactions in this partition.
    pub fn transactions(&self) -> Transactions<'_> {
        Transactions { partition: self }
    }
}

impl Transactions<'_> {
    /// Whether records of this producer's transaction may be appended, or what has to be asked before. `transactional_id`: the
    /// one that the client has named and has the right to. `sequence`: of the first record, unless the producer speaks
    /// transactions version 2.
    pub fn check(
        &self,
        transactional_id: &str,
        producer_id: i64,
        producer_epoch: i16,
        sequence: Option<i32>,
        now_ms: i64,
    ) -> Result<TransactionCheck, ProduceRefusal> {
        let mut state = self.partition.lock();
        if !state.machine.is_leader() {
            return Err(state.not_leader());
        }
        let log = state.log.as_ref().ok_or(ErrorCode::KafkaStorageError)?;
        if let Some(producer) = log.producers().producer(producer_id) {
            if producer_epoch < producer.epoch {
                return Err(refusal(&LogError::ProducerFenced {
                    producer_id,
                    current: producer.epoch,
                    found: producer_epoch,
                }));
            }
            let is_open = producer_epoch == producer.epoch && producer.transaction_start.is_some();
            if is_open && state.verifier.verifications.is_held_by(producer_id, transactional_id) {
                return Ok(TransactionCheck::Open);
            }
        }
        state.verifier.limit(self.partition.topic());
        let guard = state.verifier.verifications.begin(producer_id, producer_epoch, sequence, now_ms);
        guard.map(TransactionCheck::Ask).ok_or_else(|| ProduceRefusal::from(ErrorCode::NotEnoughReplicas))
    }

    /// The coordinator said that this producer id is the transactional id's.
    pub fn note_holder(&self, producer_id: i64, transactional_id: &str, now_ms: i64) {
        let mut state = self.partition.lock();
        state.verifier.verifications.hold(producer_id, transactional_id, now_ms);
        state.verifier.limit(self.partition.topic());
    }

    /// Whether the answer to a question still counts.
    pub fn is_verified(&self, producer_id: i64, guard: VerificationGuard) -> bool {
        self.partition.lock().verifier.verifications.verifies(producer_id, guard)
    }

    /// The coordinator said yes: the next append of this broker's group coordinator in this transaction is let in, unless
    /// a marker comes before. False: one has come already.
    pub fn confirm(&self, producer_id: i64, producer_epoch: i16, guard: VerificationGuard) -> bool {
        self.partition.lock().verifier.verifications.confirm(producer_id, producer_epoch, guard)
    }

    /// Whether the log has records of a transaction of this producer that has not ended.
    pub fn has_open_transaction(&self, producer_id: i64) -> bool {
        let state = self.partition.lock();
        let producer = state.log.as_ref().and_then(|log| log.producers().producer(producer_id));
        producer.is_some_and(|producer| producer.transaction_start.is_some())
    }

    /// Appends the marker that ends a transaction, as the leader. Then wait for it as for acks=all.
    pub fn append_marker(&self, marker: EndMarker, now_ms: i64) -> Result<AppendedRecords, RefusedMarker> {
        let leader_epoch = self.partition.lock().machine.leader_epoch();
        self.try_append_marker(marker, now_ms).map_err(|refusal| {
            let is_past =
                refusal.code == ErrorCode::InvalidProducerEpoch && !is_off(Rule::CommitBeforeRefusal);
            let known = is_past.then(|| self.end_as_appended(leader_epoch)).flatten();
            RefusedMarker { code: refusal.code, known }
        })
    }

    /// The last record of the log, as if it had been appended in that epoch: with whatever epoch it was, it is committed as
    /// soon as this is.
    fn end_as_appended(&self, leader_epoch: LeaderEpoch) -> Option<AppendedRecords> {
        let state = self.partition.lock();
        let log = state.log.as_ref()?;
        let last_offset = log.end_offset() - 1;
        Some(AppendedRecords {
            base_offset: last_offset,
            last_offset,
            log_append_time_ms: -1,
            log_start_offset: log_start(log, state.tier.as_deref()),
            leader_epoch,
            written_bytes: 0,
            work_bytes: 0,
            is_flush_due: false,
            is_committed: false,
        })
    }

    fn try_append_marker(&self, marker: EndMarker, now_ms: i64) -> Result<AppendedRecords, ProduceRefusal> {
        let end = if marker.commit { EndTransaction::Commit } else { EndTransaction::Abort };
        let records = end_transaction_marker(
            end,
            Marker {
                producer_id: marker.producer_id,
                producer_epoch: marker.producer_epoch,
                coordinator_epoch: marker.coordinator_epoch,
                timestamp_ms: now_ms,
            },
        )
        .map_err(|_| ErrorCode::UnknownServerError)?;
        let admission = Admission::Marker(marker);
        self.partition
            .as_leader()
            .append_with(records, AppendMode { acks: -1, leader_epoch_required: None, admission })
    }

    /// The producers that the log knows, by id. A follower's log knows them too: who looks for transactions that hang asks each
    /// replica for its own.
    pub fn active_producers(&self) -> Result<Vec<ActiveProducer>, ErrorCode> {
        let state = self.partition.lock();
        let log = state.log.as_ref().ok_or(ErrorCode::KafkaStorageError)?;
        let mut producers: Vec<ActiveProducer> = log
            .producers()
            .producers()
            .map(|(producer_id, producer)| ActiveProducer {
                producer_id,
                producer_epoch: producer.epoch,
                last_sequence: producer.batches.back().map_or(-1, |batch| batch.last_sequence),
                last_timestamp_ms: producer.timestamp,
                coordinator_epoch: producer.coordinator_epoch,
                transaction_start_offset: producer.transaction_start.unwrap_or(Offset::UNKNOWN),
            })
            .collect();
        producers.sort_unstable_by_key(|producer| producer.producer_id);
        Ok(producers)
    }
}

fn refusal(error: &LogError) -> ProduceRefusal {
    ProduceRefusal { message: error.to_string(), ..ProduceRefusal::from(error.code()) }
}

/// What a leader remembers to decide which transactional records and markers it appends.
#[derive(Debug)]
pub(crate) struct TransactionVerifier {
    /// Transactions that the coordinator is asked about.
    verifications: Verifications,
    /// Their weight.
    counted: Remembered,
    /// Transactions that markers have ended.
    ends: WrittenEnds,
}

impl TransactionVerifier {
    pub(super) fn new() -> Self {
        Self {
            verifications: Verifications::default(),
            counted: Remembered::new(&VERIFICATIONS),
            ends: WrittenEnds::default(),
        }
    }

    /// Judges records before they are appended. Gives the producer whose question is settled by the append.
    pub(super) fn admit(
        &self,
        log: &Log,
        records: &[u8],
        admission: Admission,
    ) -> Result<Option<i64>, ProduceRefusal> {
        if let Admission::Marker(marker) = admission {
            let EndMarker { producer_id, producer_epoch, coordinator_epoch, raises_epoch, .. } = marker;
            log.producers()
                .check_marker(producer_id, producer_epoch, coordinator_epoch, raises_epoch)
                .map_err(|error| refusal(&error))?;
            if !raises_epoch && self.ends.is_written(producer_id, marker.end()) {
                return Err(ProduceRefusal {
                    message: format!("this transaction of producer {producer_id} has already ended"),
                    ..ProduceRefusal::from(ErrorCode::InvalidProducerEpoch)
                });
            }
            return Ok(Some(producer_id));
        }
        if !is_transactional(records) {
            return Ok(None);
        }
        let header = BatchHeader::parse(records).map_err(|_| ErrorCode::CorruptMessage)?;
        let (producer_id, epoch) = (header.producer_id, header.producer_epoch);
        let known = log.producers().producer(producer_id);
        if known.is_some_and(|known| {
            epoch < known.epoch || (epoch == known.epoch && known.transaction_start.is_some())
        }) {
            // One of an older epoch is refused by the log.
            return Ok(None);
        }
        let verifications = &self.verifications;
        let is_verified = match admission {
            Admission::Client(guard) => guard.is_some_and(|guard| verifications.verifies(producer_id, guard)),
            Admission::Coordinator => verifications.is_confirmed(producer_id, epoch),
            Admission::Marker(_) => true,
        };
        if !is_verified {
            return Err(ProduceRefusal {
                message: format!("producer {producer_id} has not added this partition to a transaction"),
                ..ProduceRefusal::from(ErrorCode::InvalidTxnState)
            });
        }
        if header.base_sequence >= 0 && !verifications.may_start_at(producer_id, epoch, header.base_sequence)
        {
            return Err(refusal(&LogError::OutOfOrderSequence {
                producer_id,
                last: -1,
                found: header.base_sequence,
            }));
        }
        Ok(Some(producer_id))
    }

    /// The records are in the log. `producer` is what [`Self::admit`] has returned for them.
    pub(super) fn appended(&mut self, producer: Option<i64>, admission: Admission) {
        if let Some(producer_id) = producer {
            self.verifications.end(producer_id);
        }
        if let Admission::Marker(marker) = admission
            && !marker.raises_epoch
        {
            self.ends.written(marker.producer_id, marker.end());
        }
    }

    /// Keeps the verifications within this partition's share of what all partitions may remember.
    pub(super) fn limit(&mut self, topic: &str) {
        self.counted.set(self.verifications.weight());
        if let Some(share) = self.counted.exceeded_share() {
            let is_of_all_users = topic == CONSUMER_OFFSETS;
            self.verifications.limit_to(if is_of_all_users {
                share.max(OFFSETS_VERIFICATIONS_MIN)
            } else {
                share
            });
            self.counted.set(self.verifications.weight());
        }
    }

    /// Forgets old questions, and the markers of producers that the log no longer knows.
    pub(super) fn expire(&mut self, log: Option<&Log>) {
        self.verifications.expire(Clock::wall_ms() - VERIFICATION_MS_MAX);
        if let Some(log) = log {
            self.ends
                .retain(log.producers().len(), |producer_id| log.producers().producer(producer_id).is_some());
        }
    }

    /// Whether [`Self::limit`] and [`Self::expire`] have nothing to do.
    pub(super) fn is_idle(&self, log: &Log) -> bool {
        self.verifications.weight() == 0
            && self.counted.is_zero()
            && !self.ends.has_more_than(log.producers().len())
    }

    /// The replica no longer leads.
    pub(super) fn clear(&mut self) {
        self.verifications.clear();
        self.ends.clear();
    }

    #[cfg(test)]
    pub(crate) fn weight(&self) -> usize {
        self.verifications.weight()
    }
}
