//! Processes that consume, transform and produce. Each transactional id copies one partition to another. Its progress is
//! committed in the transaction, as the offset of a group, and the next process continues from there.

use std::collections::{BTreeSet, VecDeque};

use ottla_wire::error_code::ErrorCode;

use super::process::Transaction;
use super::{PAUSE_US, Phase, REQUEST_TIMEOUT_US, THINK_US, TransactorOutbox, TransactorTimer, Transactors};
use crate::cluster::message::{Message, Producer, ReadAnswer};
use crate::cluster::plan::Plan;

/// Groups of copies have numbers of their own.
const GROUPS_FROM: u32 = 1_000_000;

/// What is copied.
#[derive(Debug)]
pub(super) struct Copying {
    /// As many partitions, from the first on; each is copied to the one that lies so many behind it.
    sources: usize,
    /// The partition of committed offsets.
    pub(super) offsets_at: usize,
    /// Nobody writes to the sources any more.
    sources_stand_still: bool,
    /// Transactional ids that have copied all.
    pub(super) finished: BTreeSet<usize>,
}

impl Copying {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            sources: usize::try_from(plan.sources()).unwrap_or(1),
            offsets_at: usize::try_from(plan.places_at()).unwrap_or(0),
            sources_stand_still: false,
            finished: BTreeSet::new(),
        }
    }
}

impl Transactors {
    /// Nobody writes any more to what is copied.
    pub fn sources_stand_still(&mut self) {
        if let Some(copying) = &mut self.copying {
            copying.sources_stand_still = true;
        }
    }

    fn group(id: usize) -> u32 {
        GROUPS_FROM + u32::try_from(id).unwrap_or(0)
    }

    /// Sends to the leader of a partition, if one is known.
    fn ask_leader_of(
        &mut self,
        at: usize,
        partition: usize,
        message: impl FnOnce(u64, i32) -> Message,
        out: &mut TransactorOutbox,
    ) {
        let (leader, leader_epoch) = self.leaders[partition];
        if leader < 0 {
            self.ask_for_leaders(at, out);
            out.timers.push((PAUSE_US.1, TransactorTimer::Act(at)));
            return;
        }
        let id = self.number();
        self.processes[at].request = Some(id);
        out.sends.push((Self::node(at), leader, message(id, leader_epoch)));
        out.timers.push((REQUEST_TIMEOUT_US, TransactorTimer::Silent(at, id)));
    }

    /// Where is the group?
    pub(super) fn locate(&mut self, at: usize, out: &mut TransactorOutbox) {
        let Some(offsets_at) = self.copying.as_ref().map(|copying| copying.offsets_at) else { return };
        let group = Self::group(self.processes[at].id);
        self.ask_leader_of(at, offsets_at, |id, _| Message::AskOffset { id, group }, out);
    }

    pub(super) fn located(
        &mut self,
        now_us: u64,
        at: usize,
        offset: Option<i64>,
        out: &mut TransactorOutbox,
    ) {
        let Some(offset) = offset else {
            self.ask_for_leaders(at, out);
            return self.again(now_us, at, out);
        };
        let process = &mut self.processes[at];
        (process.offset, process.phase, process.failures) = (Some(offset.max(0)), Phase::Idle, 0);
        self.act(now_us, at, out);
    }

    /// What comes next of the source?
    pub(super) fn read(&mut self, at: usize, out: &mut TransactorOutbox) {
        let process = &self.processes[at];
        let (source, offset) = (process.id, process.offset.unwrap_or(0));
        let partition = i32::try_from(source).unwrap_or(0);
        let read = |id, leader_epoch| Message::Read { id, partition, offset, leader_epoch, committed: true };
        self.ask_leader_of(at, source, read, out);
    }

    pub(super) fn was_read(
        &mut self,
        now_us: u64,
        at: usize,
        answer: ReadAnswer,
        out: &mut TransactorOutbox,
    ) {
        let ReadAnswer::Records { entries, high_watermark, .. } = answer else {
            self.ask_for_leaders(at, out);
            return self.again(now_us, at, out);
        };
        let id = self.processes[at].id;
        let offset = self.processes[at].offset.unwrap_or(0);
        let Some(copying) = &mut self.copying else { return };
        if entries.is_empty() {
            if copying.sources_stand_still && offset >= high_watermark {
                copying.finished.insert(id);
                self.processes[at].phase = Phase::Over;
                return;
            }
            out.timers.push((THINK_US.1, TransactorTimer::Act(at)));
            return;
        }
        let (target, source) = (copying.sources + id, u32::try_from(id).unwrap_or(0));
        let count = usize::try_from(self.random.between(1, 12)).unwrap_or(1).min(entries.len());
        let sources: VecDeque<_> = entries[..count]
            .iter()
            .map(|entry| (source, entry.payload.writer, entry.payload.number))
            .collect();
        let left = sources.iter().map(|_| target).collect();
        let transaction = Transaction::new(self.number(), left, self.random.chance(850))
            .copying(sources, offset + i64::try_from(count).unwrap_or(0));
        (self.processes[at].transaction, self.processes[at].phase) = (Some(transaction), Phase::Writing);
        self.act(now_us, at, out);
    }

    /// How far the group has come counts with the transaction.
    pub(super) fn commit_offset(&mut self, at: usize, out: &mut TransactorOutbox) {
        let Some(offsets_at) = self.copying.as_ref().map(|copying| copying.offsets_at) else { return };
        let is_version_2 = self.settings.is_version_2;
        let process = &self.processes[at];
        let Some(transaction) = &process.transaction else { return };
        if !is_version_2 && !transaction.added.contains(&offsets_at) {
            return self.add(at, offsets_at, out);
        }
        let (group, offset) = (Self::group(process.id), transaction.next_offset);
        let (id, epoch) = process.producer;
        let producer = Producer { transactional_id: process.transactional_id(), id, epoch, is_version_2 };
        let commit = |id, _| Message::CommitWithTransaction { id, group, offset, producer };
        self.ask_leader_of(at, offsets_at, commit, out);
    }

    pub(super) fn offset_committed(
        &mut self,
        now_us: u64,
        at: usize,
        error: ErrorCode,
        out: &mut TransactorOutbox,
    ) {
        match error {
            ErrorCode::None => {
                (self.processes[at].phase, self.processes[at].failures) = (Phase::Ending, 0);
                self.act(now_us, at, out);
            }
            ErrorCode::InvalidProducerEpoch
            | ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerIdMapping => self.replaced(now_us, at, error, out),
            ErrorCode::InvalidTxnState | ErrorCode::TransactionAbortable => {
                self.processes[at].abort();
                out.timers.push((PAUSE_US.0, TransactorTimer::Act(at)));
            }
            _ => {
                self.ask_for_leaders(at, out);
                self.again(now_us, at, out);
            }
        }
    }
}
