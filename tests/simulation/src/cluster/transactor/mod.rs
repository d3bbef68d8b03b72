//! Transactional producers. Several processes use each transactional id, one after the other. Some die; others pause and continue
//! as zombies while their successor already writes. After a timeout, a request can still arrive late.

mod answers;
mod copying;
mod process;
mod steps;

use ottla_coordinator::partitioner::partition_for;
use ottla_coordinator::transaction::TransactionVersion;
use ottla_verify::Event;
use ottla_wire::error_code::ErrorCode;

use self::copying::Copying;
use self::process::{Phase, Process};
use super::message::Message;
use super::network::{CLIENTS, Node};
use super::plan::{Plan, Transactions};
use super::random::Random;

/// The first of them; each process has a node of its own.
pub const TRANSACTORS: Node = CLIENTS + 1_000;
/// A request without an answer for so long is given up, and made again.
const REQUEST_TIMEOUT_US: u64 = 1_500_000;
/// Before something is tried again.
const PAUSE_US: (u64, u64) = (20_000, 300_000);
/// Between two records, or two transactions.
const THINK_US: (u64, u64) = (1_000, 60_000);
/// After so many failures of one record its transaction is given up.
const FAILURES_MAX: u32 = 8;
/// Numbers of sendings and connections, apart from those of other clients.
const NUMBERS_FROM: u64 = 1 << 40;

/// Something that a process wants to be reminded of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactorTimer {
    /// The process continues.
    Act(usize),
    /// That request was not answered.
    Silent(usize, u64),
    /// The next process of a transactional id starts.
    Succeed(usize),
}

/// What comes out of a step.
#[derive(Debug, Default)]
pub struct TransactorOutbox {
    /// Messages: from whom, and to whom.
    pub sends: Vec<(Node, Node, Message)>,
    /// Timers.
    pub timers: Vec<(u64, TransactorTimer)>,
}

/// All processes.
#[derive(Debug)]
pub struct Transactors {
    random: Random,
    settings: Transactions,
    copying: Option<Copying>,
    brokers: i32,
    partitions: usize,
    leaders: Vec<(i32, i32)>,
    processes: Vec<Process>,
    next_number: u64,
    /// No more transactions.
    pub is_stopped: bool,
    /// What happened since it was taken last.
    pub history: Vec<Event>,
    /// Records acknowledged.
    pub acknowledged: u64,
    /// Processes that found that they were replaced.
    pub fenced: u64,
}

impl Transactors {
    /// The first process of each id is about to start.
    pub fn new(plan: &Plan, out: &mut TransactorOutbox) -> Option<Self> {
        let settings = plan.transactions.clone()?;
        let all = plan.all_partitions();
        out.timers.extend((0..settings.ids).map(|id| (10_000, TransactorTimer::Succeed(id))));
        Some(Self {
            random: Random::new(plan.seed, 8),
            copying: plan.copies.then(|| Copying::new(plan)),
            brokers: plan.brokers,
            partitions: usize::try_from(plan.partitions).unwrap_or(1),
            leaders: vec![(-1, -1); usize::try_from(all).unwrap_or(1)],
            processes: Vec::new(),
            next_number: NUMBERS_FROM,
            is_stopped: false,
            history: Vec::new(),
            acknowledged: 0,
            fenced: 0,
            settings,
        })
    }

    /// The leaders that they know, by partition.
    pub fn leaders(&self) -> &[(i32, i32)] {
        &self.leaders
    }

    /// Whether nobody is in a transaction any more.
    pub fn is_quiet(&self) -> bool {
        let has_copied_all =
            self.copying.as_ref().is_none_or(|copying| copying.finished.len() == self.settings.ids);
        has_copied_all && self.processes.iter().all(|process| process.phase == Phase::Over)
    }

    /// Between two records, or two transactions. Copies must keep up with what is written.
    fn think_us(&mut self) -> u64 {
        let (least, most) = if self.copying.is_some() { (500, 5_000) } else { THINK_US };
        self.random.between(least, most)
    }

    /// Whether nothing more is to be done under a transactional id.
    fn is_done(&self, id: usize) -> bool {
        self.copying.as_ref().map_or(self.is_stopped, |copying| copying.finished.contains(&id))
    }

    /// Who is, for reports.
    pub fn describe_waiting(&self) -> String {
        let busy = self.processes.iter().enumerate().filter(|(_, process)| process.phase != Phase::Over);
        let texts = busy.map(|(at, process)| {
            format!(
                "process {at} of transactional id {} is {:?} with {:?} after {} failures: {:?}",
                process.id, process.phase, process.producer, process.failures, process.transaction
            )
        });
        texts.collect::<Vec<_>>().join("; ")
    }

    fn node(at: usize) -> Node {
        TRANSACTORS + i32::try_from(at).unwrap_or(0)
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    /// The partition of a process's coordinator.
    fn coordinator(&self, at: usize) -> usize {
        let index = partition_for(&self.processes[at].transactional_id(), self.settings.coordinators);
        self.partitions + usize::try_from(index).unwrap_or(0)
    }

    fn version(&self) -> TransactionVersion {
        if self.settings.is_version_2 { TransactionVersion::V2 } else { TransactionVersion::V0 }
    }

    fn ask_for_leaders(&mut self, at: usize, out: &mut TransactorOutbox) {
        let broker = self.random.between(1, u64::from(self.brokers.unsigned_abs()));
        out.sends.push((Self::node(at), i32::try_from(broker).unwrap_or(1), Message::Metadata));
    }

    /// Something is due.
    pub fn due(&mut self, now_us: u64, timer: TransactorTimer, out: &mut TransactorOutbox) {
        match timer {
            TransactorTimer::Succeed(id) => {
                if !self.is_done(id) {
                    self.processes.push(Process::new(id));
                    self.act(now_us, self.processes.len() - 1, out);
                }
            }
            TransactorTimer::Act(at) => self.act(now_us, at, out),
            TransactorTimer::Silent(at, request) => {
                if self.processes[at].request == Some(request) {
                    self.processes[at].request = None;
                    if let Some(transaction) = &mut self.processes[at].transaction {
                        transaction.is_unresolved = true;
                    }
                    self.ask_for_leaders(at, out);
                    self.again(now_us, at, out);
                }
            }
        }
    }

    /// The process does its next step, unless it waits for an answer.
    fn act(&mut self, now_us: u64, at: usize, out: &mut TransactorOutbox) {
        let process = &self.processes[at];
        if process.is_dead || process.phase == Phase::Over || process.request.is_some() {
            return;
        }
        if process.paused_until_us > now_us {
            out.timers.push((process.paused_until_us - now_us, TransactorTimer::Act(at)));
            return;
        }
        match process.phase {
            Phase::Over => {}
            Phase::Initialising => self.initialise(at, out),
            Phase::Locating => self.locate(at, out),
            Phase::Idle => self.begin(now_us, at, out),
            Phase::Reading => self.read(at, out),
            Phase::Writing => self.write(now_us, at, out),
            Phase::Committing => self.commit_offset(at, out),
            Phase::Ending => self.end(now_us, at, out),
        }
    }

    /// Something failed: it is tried again after a pause; a record is given up after a while.
    fn again(&mut self, now_us: u64, at: usize, out: &mut TransactorOutbox) {
        let process = &mut self.processes[at];
        process.failures += 1;
        let has_record = process.transaction.as_ref().is_some_and(|transaction| transaction.record.is_some());
        let can_give_up = matches!(process.phase, Phase::Writing | Phase::Committing);
        if can_give_up && process.failures > FAILURES_MAX {
            if has_record {
                self.processes[at].give_up_record(now_us, &mut self.history);
            }
            self.processes[at].abort();
        }
        let pause = self.random.between(PAUSE_US.0, PAUSE_US.1);
        out.timers.push((pause, TransactorTimer::Act(at)));
    }

    /// It is replaced, or cannot go on: another process takes its place by and by.
    fn replaced(&mut self, now_us: u64, at: usize, error: ErrorCode, out: &mut TransactorOutbox) {
        self.fenced += 1;
        self.processes[at].over(now_us, error, &mut self.history);
        let id = self.processes[at].id;
        let is_alone = !self.processes.iter().any(|process| process.id == id && process.phase != Phase::Over);
        if is_alone {
            out.timers.push((self.random.between(100_000, 1_000_000), TransactorTimer::Succeed(id)));
        }
    }
}
