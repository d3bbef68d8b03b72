//! The next step of a process: get a producer id, begin a transaction, write records, end it.

use ottla_coordinator::group::TopicPartition;
use ottla_coordinator::transaction::{AddPartitions, Command, EndTxn, InitProducerId, TransactionVersion};
use ottla_metadata::internal_topics::CONSUMER_OFFSETS;
use ottla_verify::{Event, Outcome};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::process::Transaction;
use super::{PAUSE_US, Phase, REQUEST_TIMEOUT_US, TransactorOutbox, TransactorTimer, Transactors};
use crate::cluster::message::Message;
use crate::metadata::TOPIC;

impl Transactors {
    pub(super) fn initialise(&mut self, at: usize, out: &mut TransactorOutbox) {
        if self.is_done(self.processes[at].id) {
            self.processes[at].phase = Phase::Over;
            return;
        }
        let process = &self.processes[at];
        let command = Command::InitProducerId(InitProducerId {
            transactional_id: process.transactional_id(),
            timeout_ms: self.settings.timeout_ms,
            producer_id: process.producer.0,
            producer_epoch: process.producer.1,
            enable_two_phase_commit: false,
            keep_prepared: false,
            fresh_producer_id: None,
        });
        self.request(at, command, out);
    }

    pub(super) fn begin(&mut self, now_us: u64, at: usize, out: &mut TransactorOutbox) {
        if self.is_done(self.processes[at].id) {
            self.processes[at].phase = Phase::Over;
            return;
        }
        if !self.is_stopped && self.random.chance(self.settings.successors) {
            let id = self.processes[at].id;
            let after = self.random.between(0, 200_000);
            out.timers.push((after, TransactorTimer::Succeed(id)));
            // It dies or pauses somewhere in the middle, or it does not know about the other one and continues.
            let goes_on = self.copying.is_some() && self.random.chance(500);
            if !goes_on && self.random.chance(500) {
                self.processes[at].paused_until_us = now_us + self.random.between(200_000, 4_000_000);
            } else if !goes_on {
                self.processes[at].is_dead = true;
                self.processes[at].phase = Phase::Over;
                return;
            }
        }
        if self.copying.is_some() {
            self.processes[at].phase = Phase::Reading;
            return self.act(now_us, at, out);
        }
        let number = self.number();
        let count = self.random.between(1, 4);
        let partitions = self.partitions as u64;
        let left = (0..count).map(|_| usize::try_from(self.random.below(partitions)).unwrap_or(0)).collect();
        let transaction = Transaction::new(number, left, self.random.chance(700));
        (self.processes[at].transaction, self.processes[at].phase) = (Some(transaction), Phase::Writing);
        self.act(now_us, at, out);
    }

    pub(super) fn write(&mut self, now_us: u64, at: usize, out: &mut TransactorOutbox) {
        // In the midst of a transaction too processes die, and pause.
        if self.random.chance(self.settings.successors / 4) && !self.is_stopped {
            let id = self.processes[at].id;
            out.timers.push((self.random.between(0, 200_000), TransactorTimer::Succeed(id)));
            if self.random.chance(500) {
                self.processes[at].give_up_record(now_us, &mut self.history);
                self.processes[at].over(now_us, ErrorCode::None, &mut self.history);
                self.processes[at].is_dead = true;
                return;
            }
            self.processes[at].paused_until_us = now_us + self.random.between(200_000, 4_000_000);
            return self.act(now_us, at, out);
        }
        let Some(transaction) = &self.processes[at].transaction else { return };
        let partition = match (&transaction.record, transaction.left.front()) {
            (Some(record), _) => record.partition,
            (None, Some(partition)) => *partition,
            (None, None) => {
                let commits_offset = self.copying.is_some() && transaction.wants_commit;
                self.processes[at].phase = if commits_offset { Phase::Committing } else { Phase::Ending };
                return self.act(now_us, at, out);
            }
        };
        if !self.settings.is_version_2 && !transaction.added.contains(&partition) {
            return self.add(at, partition, out);
        }
        self.produce(now_us, at, partition, out);
    }

    /// A partition becomes part of the transaction.
    pub(super) fn add(&mut self, at: usize, partition: usize, out: &mut TransactorOutbox) {
        let process = &self.processes[at];
        let (topic, index) =
            if partition < self.partitions { (TOPIC, partition) } else { (CONSUMER_OFFSETS, 0) };
        let command = Command::AddPartitions(AddPartitions {
            transactional_id: process.transactional_id(),
            producer_id: process.producer.0,
            producer_epoch: process.producer.1,
            client_version: TransactionVersion::V0,
            partitions: vec![TopicPartition {
                topic: Text::from(topic),
                partition: i32::try_from(index).unwrap_or(0),
            }],
            wait_ms_max: 0,
        });
        self.request(at, command, out);
    }

    fn produce(&mut self, now_us: u64, at: usize, partition: usize, out: &mut TransactorOutbox) {
        let (op, request) = (self.number(), self.number());
        let writer = u32::try_from(at).unwrap_or(0);
        let Some(batch) = self.processes[at].record(now_us, op, writer, &mut self.history) else { return };
        let (leader, _) = self.leaders[partition];
        if leader < 0 {
            self.ask_for_leaders(at, out);
            return self.again(now_us, at, out);
        }
        self.processes[at].request = Some(request);
        let id = self.processes[at].transactional_id();
        let produce = Message::Produce {
            // Each request has a connection of its own: what is late of an earlier one may come behind it.
            id: (request, request),
            partition: i32::try_from(partition).unwrap_or(0),
            batch,
            transaction: Some((id, self.settings.is_version_2)),
        };
        out.sends.push((Self::node(at), leader, produce));
        out.timers.push((REQUEST_TIMEOUT_US, TransactorTimer::Silent(at, request)));
    }

    pub(super) fn end(&mut self, now_us: u64, at: usize, out: &mut TransactorOutbox) {
        let version = self.version();
        let process = &mut self.processes[at];
        let Some(transaction) = &mut process.transaction else { return };
        if !transaction.has_sent && transaction.added.is_empty() {
            // Nobody knows of it.
            let x = transaction.number;
            process.transaction = None;
            process.phase = Phase::Idle;
            self.history.push(Event::Ended { t: now_us, x, outcome: Outcome::Aborted });
            out.timers.push((PAUSE_US.1, TransactorTimer::Act(at)));
            return;
        }
        transaction.ends_asked += 1;
        let commit = transaction.wants_commit;
        self.history.push(Event::End { t: now_us, x: transaction.number, commit });
        let command = Command::EndTxn(EndTxn {
            transactional_id: process.transactional_id(),
            producer_id: process.producer.0,
            producer_epoch: process.producer.1,
            commit,
            client_version: version,
            fresh_producer_id: None,
        });
        self.request(at, command, out);
    }

    /// To the coordinator.
    fn request(&mut self, at: usize, command: Command, out: &mut TransactorOutbox) {
        let coordinator = self.coordinator(at);
        let (leader, _) = self.leaders[coordinator];
        if leader < 0 {
            self.ask_for_leaders(at, out);
            out.timers.push((PAUSE_US.1, TransactorTimer::Act(at)));
            return;
        }
        let id = self.number();
        self.processes[at].request = Some(id);
        out.sends.push((Self::node(at), leader, Message::Transaction { id, command }));
        out.timers.push((REQUEST_TIMEOUT_US, TransactorTimer::Silent(at, id)));
    }
}
