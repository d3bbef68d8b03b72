//! How a process handles an answer.

use ottla_coordinator::transaction::{ProducerReply, Reply};
use ottla_verify::Event;
use ottla_wire::error_code::ErrorCode;

use super::{PAUSE_US, Phase, TRANSACTORS, TransactorOutbox, TransactorTimer, Transactors};
use crate::cluster::message::{Message, Problem};
use crate::cluster::network::Node;

impl Transactors {
    /// A message for a process.
    pub fn receive(&mut self, now_us: u64, to: Node, message: Message, out: &mut TransactorOutbox) {
        let at = usize::try_from(to - TRANSACTORS).unwrap_or(0);
        match message {
            Message::MetadataAnswer(leaders) => {
                for (known, new) in self.leaders.iter_mut().zip(leaders) {
                    if new.1 > known.1 || new.1 == known.1 && new.0 >= 0 {
                        *known = new;
                    }
                }
            }
            Message::Produced { id, result, .. } if self.processes[at].request == Some(id.0) => {
                self.processes[at].request = None;
                self.produced(now_us, at, result, out);
            }
            Message::TransactionReply { id, reply } if self.processes[at].request == Some(id) => {
                self.processes[at].request = None;
                match reply {
                    Reply::InitProducerId(reply) => self.initialised(now_us, at, reply, out),
                    Reply::AddPartitions(error) => self.added(now_us, at, error, out),
                    Reply::EndTxn(reply) => self.ended(now_us, at, reply, out),
                    Reply::ProducerIdNeeded => self.again(now_us, at, out),
                }
            }
            Message::ReadAnswer { id, answer, .. } if self.processes[at].request == Some(id) => {
                self.processes[at].request = None;
                self.was_read(now_us, at, answer, out);
            }
            Message::ToldOffset { id, offset } if self.processes[at].request == Some(id) => {
                self.processes[at].request = None;
                self.located(now_us, at, offset, out);
            }
            Message::OffsetCommitted { id, error } if self.processes[at].request == Some(id) => {
                self.processes[at].request = None;
                self.offset_committed(now_us, at, error, out);
            }
            _ => {}
        }
    }

    fn produced(&mut self, now_us: u64, at: usize, result: Result<i64, Problem>, out: &mut TransactorOutbox) {
        if self.processes[at].is_dead {
            return;
        }
        let forgotten = self.settings.forgotten;
        match result {
            Ok(_) if forgotten > 0 && self.random.chance(forgotten) => {
                self.processes[at].forget_record(now_us, &mut self.history);
                out.timers.push((PAUSE_US.0, TransactorTimer::Act(at)));
            }
            Ok(offset) => {
                let process = &mut self.processes[at];
                process.failures = 0;
                let transaction = process.transaction.as_mut();
                let Some(record) = transaction.and_then(|transaction| transaction.record.take()) else {
                    return;
                };
                *process.sequences.entry(record.partition).or_insert(0) += 1;
                self.acknowledged += 1;
                self.history.push(Event::Sent { t: now_us, op: record.op, o: offset });
                let pause = self.think_us();
                out.timers.push((pause, TransactorTimer::Act(at)));
            }
            Err(Problem::Fenced) => self.replaced(now_us, at, ErrorCode::ProducerFenced, out),
            Err(problem @ (Problem::NotInTransaction | Problem::OutOfOrder)) => {
                self.processes[at].needs_epoch |= problem == Problem::OutOfOrder;
                self.processes[at].give_up_record(now_us, &mut self.history);
                self.processes[at].abort();
                out.timers.push((PAUSE_US.0, TransactorTimer::Act(at)));
            }
            Err(Problem::NotLeader | Problem::NotEnoughReplicas | Problem::Unknown | Problem::Concurrent) => {
                self.ask_for_leaders(at, out);
                self.again(now_us, at, out);
            }
        }
    }

    fn initialised(&mut self, now_us: u64, at: usize, reply: ProducerReply, out: &mut TransactorOutbox) {
        match reply.error {
            ErrorCode::None => {
                let process = &mut self.processes[at];
                process.producer = (reply.producer_id, reply.producer_epoch);
                process.sequences.clear();
                (process.offset, process.needs_epoch) = (None, false);
                let next = if self.copying.is_some() { Phase::Locating } else { Phase::Idle };
                (process.phase, process.failures) = (next, 0);
                out.timers.push((1_000, TransactorTimer::Act(at)));
            }
            error => self.refused(now_us, at, error, out),
        }
    }

    fn added(&mut self, now_us: u64, at: usize, error: ErrorCode, out: &mut TransactorOutbox) {
        if error != ErrorCode::None {
            return self.refused(now_us, at, error, out);
        }
        if let Some(transaction) = &mut self.processes[at].transaction {
            let next = transaction.record.as_ref().map(|record| record.partition);
            let next = next.or(transaction.left.front().copied());
            transaction.added.extend(next.or(self.copying.as_ref().map(|copying| copying.offsets_at)));
        }
        self.act(now_us, at, out);
    }

    fn ended(&mut self, now_us: u64, at: usize, reply: ProducerReply, out: &mut TransactorOutbox) {
        if reply.error != ErrorCode::None {
            return self.refused(now_us, at, reply.error, out);
        }
        let next = self.settings.is_version_2.then_some((reply.producer_id, reply.producer_epoch));
        let Some(ended) = self.processes[at].ended(now_us, next, self.copying.is_some()) else { return };
        self.history.push(ended);
        let pause = self.think_us();
        out.timers.push((pause, TransactorTimer::Act(at)));
    }

    fn refused(&mut self, now_us: u64, at: usize, error: ErrorCode, out: &mut TransactorOutbox) {
        match error {
            ErrorCode::ConcurrentTransactions
            | ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable => {
                self.ask_for_leaders(at, out);
                self.again(now_us, at, out);
            }
            error => self.replaced(now_us, at, error, out),
        }
    }
}
