//! One process with a transactional id: its producer, its sequences and its transaction. It knows no network and draws no numbers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_verify::{Event, Outcome};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use crate::cluster::batch::{Batch, Kind};

/// The clients' way to say that there is no producer id yet.
const NONE: (i64, i16) = (-1, -1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// It needs a producer id, or another epoch.
    Initialising,
    /// It asks where its group is.
    Locating,
    Idle,
    /// It reads what is to be copied.
    Reading,
    Writing,
    /// It says how far it has copied.
    Committing,
    Ending,
    /// It is fenced, dead, or done.
    Over,
}

#[derive(Debug)]
pub(super) struct Record {
    pub(super) op: u64,
    pub(super) partition: usize,
    pub(super) batch: Batch,
}

#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) number: u64,
    /// Partitions of records that are still to be written.
    pub(super) left: VecDeque<usize>,
    /// What they are copies of, in their order: partition, writer, number.
    sources: VecDeque<(u32, u32, u64)>,
    /// Where the group is behind them.
    pub(super) next_offset: i64,
    pub(super) added: BTreeSet<usize>,
    pub(super) record: Option<Record>,
    pub(super) wants_commit: bool,
    /// The end was asked for so many times.
    pub(super) ends_asked: u32,
    /// Something was sent whose fate is not known.
    pub(super) is_unresolved: bool,
    /// Records were sent at all.
    pub(super) has_sent: bool,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Process {
    /// Which transactional id.
    pub(super) id: usize,
    pub(super) phase: Phase,
    pub(super) producer: (i64, i16),
    pub(super) sequences: BTreeMap<usize, i32>,
    numbers: BTreeMap<usize, u64>,
    pub(super) transaction: Option<Transaction>,
    /// What it has copied to; none: the group knows.
    pub(super) offset: Option<i64>,
    /// It was refused because of a sequence number: it needs an epoch before it can continue.
    pub(super) needs_epoch: bool,
    /// The request that is waited for, and what was asked before counts no more.
    pub(super) request: Option<u64>,
    pub(super) failures: u32,
    /// Zombies do nothing until then.
    pub(super) paused_until_us: u64,
    pub(super) is_dead: bool,
}

impl Transaction {
    /// It will write one record to each of the partitions in `left`.
    pub(super) fn new(number: u64, left: VecDeque<usize>, wants_commit: bool) -> Self {
        Self {
            number,
            left,
            sources: VecDeque::new(),
            next_offset: 0,
            added: BTreeSet::new(),
            record: None,
            wants_commit,
            ends_asked: 0,
            is_unresolved: false,
            has_sent: false,
        }
    }

    /// Its records are copies, and the group is at `next_offset` behind them.
    pub(super) fn copying(self, sources: VecDeque<(u32, u32, u64)>, next_offset: i64) -> Self {
        Self { sources, next_offset, ..self }
    }
}

impl Process {
    pub(super) fn new(id: usize) -> Self {
        Self {
            id,
            phase: Phase::Initialising,
            producer: NONE,
            sequences: BTreeMap::new(),
            numbers: BTreeMap::new(),
            transaction: None,
            offset: None,
            needs_epoch: false,
            request: None,
            failures: 0,
            paused_until_us: 0,
            is_dead: false,
        }
    }

    pub(super) fn transactional_id(&self) -> Text {
        Text::from(["transactor-0", "transactor-1", "transactor-2", "transactor-3"][self.id % 4])
    }

    /// The record that has no answer yet, or else the next one, which is sent as `op` by `writer`.
    pub(super) fn record(
        &mut self,
        now_us: u64,
        op: u64,
        writer: u32,
        history: &mut Vec<Event>,
    ) -> Option<Batch> {
        let transaction = self.transaction.as_mut()?;
        if transaction.record.is_none() {
            let partition = transaction.left.pop_front()?;
            let number = self.numbers.entry(partition).or_insert(0);
            let batch = Batch {
                producer_id: self.producer.0,
                producer_epoch: self.producer.1,
                sequence: *self.sequences.entry(partition).or_insert(0),
                writer,
                number: *number,
                kind: Kind::Transactional(transaction.number),
            };
            history.push(Event::Send {
                t: now_us,
                op,
                w: writer,
                p: u32::try_from(partition).unwrap_or(0),
                n: *number,
                c: 1,
                x: Some(transaction.number),
                src: transaction.sources.pop_front().map(|(p, w, n)| (p, w, n, 1)).into_iter().collect(),
            });
            *number += 1;
            transaction.has_sent = true;
            transaction.record = Some(Record { op, partition, batch });
        }
        transaction.record.as_ref().map(|record| record.batch.clone())
    }

    pub(super) fn give_up_record(&mut self, now_us: u64, history: &mut Vec<Event>) {
        if let Some(record) = self.transaction.as_mut().and_then(|transaction| transaction.record.take()) {
            history.push(Event::Unknown { t: now_us, op: record.op, why: "given up".to_owned() });
        }
    }

    /// The answer to a record is lost, and its client takes it for unsent: it aborts, and gives the sequence to the next record.
    pub(super) fn forget_record(&mut self, now_us: u64, history: &mut Vec<Event>) {
        self.give_up_record(now_us, history);
        if let Some(transaction) = &mut self.transaction {
            transaction.left.clear();
            transaction.wants_commit = false;
            self.phase = Phase::Ending;
        }
    }

    pub(super) fn abort(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.left.clear();
            (transaction.wants_commit, transaction.is_unresolved) = (false, true);
            self.phase = Phase::Ending;
        }
    }

    /// The coordinator has ended the transaction as asked. With transactions version 2, it names the `next` producer.
    pub(super) fn ended(&mut self, now_us: u64, next: Option<(i64, i16)>, copies: bool) -> Option<Event> {
        let transaction = self.transaction.take()?;
        self.failures = 0;
        if let Some(next) = next {
            self.producer = next;
            self.sequences.clear();
        }
        // Without an epoch for each transaction whatever may still be on its way must be kept out of the next one.
        let is_open_ended = transaction.is_unresolved || transaction.ends_asked > 1 || self.needs_epoch;
        self.offset = transaction.wants_commit.then_some(transaction.next_offset);
        self.phase = match (next.is_none() && is_open_ended, copies, self.offset) {
            (true, ..) => Phase::Initialising,
            (false, true, None) => Phase::Locating,
            _ => Phase::Idle,
        };
        let outcome = if transaction.wants_commit { Outcome::Committed } else { Outcome::Aborted };
        Some(Event::Ended { t: now_us, x: transaction.number, outcome })
    }

    /// The process ends in the midst of whatever it did, because of this error or (none) by itself.
    pub(super) fn over(&mut self, now_us: u64, error: ErrorCode, history: &mut Vec<Event>) {
        self.give_up_record(now_us, history);
        self.phase = Phase::Over;
        let Some(transaction) = self.transaction.take() else { return };
        // A first request that is refused has committed nothing.
        let is_definite = matches!(
            error,
            ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidTxnState
                | ErrorCode::InvalidProducerIdMapping
        );
        let is_refused = is_definite && transaction.ends_asked == 1;
        let may_be = transaction.wants_commit && transaction.ends_asked > 0 && !is_refused;
        let outcome = if may_be { Outcome::Unknown } else { Outcome::Aborted };
        history.push(Event::Ended { t: now_us, x: transaction.number, outcome });
    }
}
