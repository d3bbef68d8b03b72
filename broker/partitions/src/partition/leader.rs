//! How the leader of a partition appends records: it checks them, writes them, and waits until the followers have
//! copies.
//!
//! If the process crashes, nothing is lost: a record is in the page cache before anyone hears of it. A power failure
//! loses what was not flushed. That is why `acks=all` asks for copies on other machines.

use std::sync::Arc;

use bytes::Bytes;
use ottla_ids::{LeaderEpoch, Offset};
use ottla_link::control_runtime::aside;
use ottla_log::LogError;
use ottla_replica::{Input, Now};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::BatchHeader;
use ottla_wire::records::inspect::Inspector;

use super::transactions::Admission;
use super::{Partition, State};
use crate::rules::{Checked, ClientRequest, ProduceRefusal, Unchecked};
use crate::tier::replica::log_start;
use crate::waiter::{Waiter, Wakes};

/// A reply stops waiting for followers this long after the lease has expired.
const LEASE_OVER_MS: u64 = 500;

/// A new segment counts as so much work; see [`AppendedRecords::work_bytes`].
const ROLL_WORK_BYTES: u64 = 4 << 20;
/// The same for opening the files of a log that was idle. The first append to a log also creates three.
const OPEN_WORK_BYTES: u64 = 64 << 10;

/// How to append records.
#[derive(Debug, Clone, Copy)]
pub(super) struct AppendMode {
    /// The acks of the request: 0, 1 or -1.
    pub(super) acks: i16,
    /// Refuse unless this replica leads in exactly this epoch.
    pub(super) leader_epoch_required: Option<LeaderEpoch>,
    /// The transaction that the records belong to, if any.
    pub(super) admission: Admission,
}

/// Where the records are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendedRecords {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Offset of the last record; the acknowledgement waits for it.
    pub last_offset: Offset,
    /// The time that was written into the records (log-append time); otherwise -1.
    pub log_append_time_ms: i64,
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// Leader epoch at the time of the append.
    pub leader_epoch: LeaderEpoch,
    /// Bytes that were written. The topic's codec can make them many more than the client has sent.
    pub written_bytes: usize,
    /// Estimated time that a client's records took, as the number of uncompressed bytes that can be checked in that time.
    pub work_bytes: u64,
    /// These records have reached `flush.messages`: the producer waits for the leader's disk.
    pub is_flush_due: bool,
    /// The append itself has committed them, because no other replica is in sync: nobody has to call [`Leader::await_ack`].
    pub is_committed: bool,
}

/// State of an append with acks=all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckState {
    /// Not committed yet. After a timeout, the client gets `REQUEST_TIMED_OUT`.
    Pending,
    /// Committed, and the ISR is large enough.
    Done,
    /// The records may be lost.
    Failed(ErrorCode),
}

impl From<ottla_replica::AckState> for AckState {
    fn from(state: ottla_replica::AckState) -> Self {
        match state {
            ottla_replica::AckState::Pending => Self::Pending,
            ottla_replica::AckState::Done => Self::Done,
            ottla_replica::AckState::NotEnoughReplicasAfterAppend => {
                Self::Failed(ErrorCode::NotEnoughReplicasAfterAppend)
            }
            ottla_replica::AckState::NoLongerLeader => Self::Failed(ErrorCode::NotLeaderOrFollower),
        }
    }
}

/// What became of a client's records.
#[derive(Debug)]
pub enum ClientAppend {
    /// They are in the log, or refused.
    Over(Result<AppendedRecords, ProduceRefusal>),
    /// Nothing was done, and the records come back. Checking them takes long: they are many, or grow much when they are decompressed.
    Large(Bytes),
}

/// A partition as its writers use it. Each call checks under the lock that this replica leads.
#[derive(Debug)]
pub struct Leader<'a> {
    pub(super) partition: &'a Partition,
}

impl Partition {
    /// To append or delete records, and to wait for the followers.
    pub fn as_leader(&self) -> Leader<'_> {
        Leader { partition: self }
    }
}

impl Leader<'_> {
    /// Appends a client's batches as the leader. With `acks=-1`, the caller then waits with [`Self::await_ack`].
    pub fn append(&self, records: Bytes, acks: i16, now_ms: i64) -> Result<AppendedRecords, ProduceRefusal> {
        self.append_of_client(
            records,
            &ClientRequest { acks, version: i16::MAX, verified: None, now_ms, has_turn: false },
            None,
        )
    }

    /// Appends the records of a client's request. It can take seconds to check them.
    pub fn append_of_client(
        &self,
        records: Bytes,
        request: &ClientRequest,
        inspector: Option<&mut dyn Inspector>,
    ) -> Result<AppendedRecords, ProduceRefusal> {
        self.check_leads(&records)?;
        // Check the records before taking the lock: this takes the most time, and other appends can continue
        // meanwhile.
        let checked =
            self.partition.loaded_rules().check(records, request.version, request.now_ms, inspector)?;
        self.append_checked(checked, request)
    }

    /// Does the same, but gives back records that take more than a few milliseconds to check.
    pub fn append_quickly(
        &self,
        records: Bytes,
        request: &ClientRequest,
        inspector: Option<&mut dyn Inspector>,
    ) -> ClientAppend {
        if let Err(refusal) = self.check_leads(&records) {
            return ClientAppend::Over(Err(refusal));
        }
        match self.partition.loaded_rules().check_quickly(records, request, inspector) {
            Ok(checked) => ClientAppend::Over(self.append_checked(checked, request)),
            Err(Unchecked::Refused(refusal)) => ClientAppend::Over(Err(refusal)),
            Err(Unchecked::Large(records)) => ClientAppend::Large(records),
        }
    }

    /// Refuses a client's records without a look at them. The error is one after which every client sends them again, and an idempotent
    /// producer's next batches are refused until it has done so.
    pub fn refuse_for_now(&self, records: &[u8], reason: &str) -> ProduceRefusal {
        let code = ErrorCode::NotEnoughReplicas;
        self.partition.lock().refused.note(records, Some(code), self.partition.shared.grant.now().ms);
        ProduceRefusal { message: reason.to_owned(), ..ProduceRefusal::from(code) }
    }

    fn check_leads(&self, records: &[u8]) -> Result<(), ProduceRefusal> {
        if self.partition.is_leader() {
            return Ok(());
        }
        let mut state = self.partition.lock();
        // It may have become the leader while this request waited for the lock. A refusal could then name no leader at all.
        if state.machine.is_leader() {
            return Ok(());
        }
        state.refused.note(
            records,
            Some(ErrorCode::NotLeaderOrFollower),
            self.partition.shared.grant.now().ms,
        );
        Err(state.not_leader())
    }

    fn append_checked(
        &self,
        checked: Checked,
        request: &ClientRequest,
    ) -> Result<AppendedRecords, ProduceRefusal> {
        let Checked { records, log_append_time_ms, work_bytes } = checked;
        let mode = AppendMode {
            acks: request.acks,
            leader_epoch_required: None,
            admission: Admission::Client(request.verified),
        };
        let appended = self.append_with(records, mode)?;
        let work_bytes = work_bytes.saturating_add(appended.work_bytes);
        Ok(AppendedRecords { log_append_time_ms, work_bytes, ..appended })
    }

    /// Appends batches of a coordinator on this broker without changes, including control batches. Refuses unless
    /// this replica leads in `leader_epoch`, because decisions from another epoch are no longer valid.
    pub fn append_as_coordinator(
        &self,
        records: Bytes,
        acks: i16,
        leader_epoch: LeaderEpoch,
    ) -> Result<AppendedRecords, ProduceRefusal> {
        let admission = Admission::Coordinator;
        self.append_with(records, AppendMode { acks, leader_epoch_required: Some(leader_epoch), admission })
    }

    pub(super) fn append_with(
        &self,
        records: Bytes,
        mode: AppendMode,
    ) -> Result<AppendedRecords, ProduceRefusal> {
        let mut wakes = Wakes::default();
        let mut state = self.partition.lock();
        if !state.refused.is_empty()
            && let Some(code) = state.refused.error_for(&records, self.partition.shared.grant.now().ms)
            && !Self::follows_the_log(&state, &records)
        {
            return Err(ProduceRefusal::from(code));
        }
        let appended = self.append_locked(&mut state, mode, &records, &mut wakes);
        let error = appended.as_ref().err().map(|refusal| refusal.code);
        if error.is_some() || !state.refused.is_empty() {
            state.refused.note(&records, error, self.partition.shared.grant.now().ms);
        }
        drop(state);
        wakes.run();
        appended
    }

    /// Whether a batch comes right after what the log has of its producer. Another leader may have taken the batches in between.
    fn follows_the_log(state: &State, records: &[u8]) -> bool {
        let (Some(log), Ok(header)) = (&state.log, BatchHeader::parse(records)) else { return false };
        log.producers().producer(header.producer_id).is_some() && log.producers().check(&header).is_ok()
    }

    fn append_locked(
        &self,
        state: &mut State,
        mode: AppendMode,
        records: &[u8],
        wakes: &mut Wakes,
    ) -> Result<AppendedRecords, ProduceRefusal> {
        let leader_epoch = state.machine.leader_epoch();
        let is_other_epoch = mode.leader_epoch_required.is_some_and(|required| required != leader_epoch);
        let began = self.partition.shared.grant.now();
        if !state.machine.is_leader() || is_other_epoch || !began.has_lease() {
            return Err(state.not_leader());
        }
        if self.partition.is_read_only() {
            // For the coordinator, the transaction has ended here. It cannot have had records.
            let code = if matches!(mode.admission, Admission::Marker(_)) {
                ErrorCode::InvalidProducerEpoch
            } else {
                ErrorCode::PolicyViolation
            };
            let message =
                "this cluster only reads the topic from the tiered storage of another (ottla.tier.read.only)"
                    .to_owned();
            return Err(ProduceRefusal { message, ..ProduceRefusal::from(code) });
        }
        if mode.acks == -1 && !state.machine.can_accept_acks_all() {
            return Err(ProduceRefusal {
                message: format!(
                    "The ISR {:?} of partition {}-{} is smaller than min.insync.replicas",
                    state.machine.isr(),
                    self.partition.topic(),
                    self.partition.index()
                ),
                ..ProduceRefusal::from(ErrorCode::NotEnoughReplicas)
            });
        }
        if let Err(error) = state.log_dir.take_room(records.len()) {
            return Err(self.refuse_append(state, error, wakes));
        }
        let Some(log) = &mut state.log else {
            return Err(ProduceRefusal::from(ErrorCode::KafkaStorageError));
        };
        let producer = state.verifier.admit(log, records, mode.admission)?;
        let shared = &self.partition.shared;
        let rolls = shared.early_rolls.decide(log, records, &shared.grant, &mut state.early_roll_ms);
        let bytes = records.len();
        let open_work_bytes = if log.is_resting() { OPEN_WORK_BYTES } else { 0 };
        let mut append = || log.append_as_leader(records, leader_epoch);
        let pace = &state.log_dir.append_pace;
        let appended = if rolls || pace.is_slow(began.ms) { aside(append) } else { append() };
        let now = shared.grant.now();
        pace.note(began.ms, now.ms, shared.options.slow_append_ms_min);
        let info = match appended {
            Ok(info) => info,
            Err(error) => return Err(self.refuse_append(state, error, wakes)),
        };
        let (log_start_offset, log_end) = (log_start(log, state.tier.as_deref()), log.end_offset());
        state.verifier.appended(producer, mode.admission);
        if !info.is_duplicate {
            if info.first_offset == Offset::ZERO {
                // The controller is to know that an empty log is not all of this partition.
                self.partition.shared.logs_to_tell.put(self.partition.id(), ());
            }
            self.partition.step(state, Input::Appended { log_end }, wakes);
            state.waiting.wake_followers(wakes);
            self.partition.flusher().sync_later(state);
        }
        Ok(AppendedRecords {
            base_offset: info.first_offset,
            last_offset: info.last_offset,
            log_append_time_ms: -1,
            log_start_offset,
            leader_epoch,
            written_bytes: if info.is_duplicate { 0 } else { bytes },
            work_bytes: if rolls { ROLL_WORK_BYTES } else { open_work_bytes },
            is_flush_due: !info.is_duplicate && self.partition.flusher().is_flush_due(state),
            is_committed: AckState::Done
                == state.machine.ack_state(now, leader_epoch, info.last_offset).into(),
        })
    }

    fn refuse_append(&self, state: &mut State, error: LogError, wakes: &mut Wakes) -> ProduceRefusal {
        let code = error.code();
        if error.is_storage_fault() {
            self.partition.broken(state, &error, wakes);
        }
        ProduceRefusal { message: error.to_string(), ..ProduceRefusal::from(code) }
    }

    /// Returns whether an append is committed. If it is not, `waiter` is completed once when that changes.
    pub fn await_ack(&self, appended: &AppendedRecords, waiter: &Arc<Waiter>) -> AckState {
        let now = self.partition.shared.grant.now();
        let last_offset = appended.last_offset;
        let mut state = self.partition.lock();
        let ack = state.machine.ack_state(now, appended.leader_epoch, last_offset).into();
        if ack == AckState::Pending {
            state.waiting.add_ack(last_offset, waiter);
        }
        ack
    }

    /// Returns the state of an append, after the waiter was completed or timed out (then `Pending`).
    pub fn ack_result(&self, appended: &AppendedRecords) -> AckState {
        let now = self.partition.shared.grant.now();
        let state = self.partition.lock();
        match state.machine.ack_state(now, appended.leader_epoch, appended.last_offset).into() {
            AckState::Pending if is_lease_long_over(now) => AckState::Failed(ErrorCode::NotLeaderOrFollower),
            ack => ack,
        }
    }
}

/// The lease may only be late because the machine was busy. It can come back before another broker leads.
pub(super) fn is_lease_long_over(now: Now) -> bool {
    now.ms >= now.lease_until_ms.saturating_add(LEASE_OVER_MS)
}
