//! A client that commits rising offsets and keeps asking every broker for them. Most faults disconnect brokers from each other,
//! but not from clients.

use std::collections::BTreeMap;

use ottla_verify::Event;
use ottla_wire::error_code::ErrorCode;

use super::message::Message;
use super::network::{CLIENTS, Node};
use super::plan::Plan;
use super::random::Random;

/// The client.
pub const PLACES: Node = CLIENTS + 98;
/// A commit without an answer for so long may be carried out yet: the next ones go to another group.
const COMMIT_TIMEOUT_US: u64 = 1_500_000;
const COMMIT_PAUSE_US: (u64, u64) = (10_000, 150_000);
const ASK_PAUSE_US: (u64, u64) = (10_000, 60_000);

/// Something that the client wants to be reminded of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlacesTimer {
    /// The next commit.
    Commit,
    /// That commit was not answered.
    Silent(u64),
    /// The next question.
    Ask,
}

/// What comes out of a step.
#[derive(Debug, Default)]
pub struct PlacesOutbox {
    /// Messages and their receivers.
    pub sends: Vec<(Node, Message)>,
    /// Timers.
    pub timers: Vec<(u64, PlacesTimer)>,
}

/// See the module.
#[derive(Debug)]
pub struct Places {
    random: Random,
    brokers: i32,
    /// Who took the last commit, or is tried.
    coordinator: i32,
    group: u32,
    offset: i64,
    next_id: u64,
    commit: Option<u64>,
    /// When which broker was asked for which group.
    asked: BTreeMap<u64, (u64, i32, u32)>,
    /// What happened.
    pub history: Vec<Event>,
}

impl Places {
    /// None: the plan has no groups.
    pub fn new(plan: &Plan, out: &mut PlacesOutbox) -> Option<Self> {
        if plan.offsets == 0 {
            return None;
        }
        out.timers.extend([(100_000, PlacesTimer::Commit), (100_000, PlacesTimer::Ask)]);
        Some(Self {
            random: Random::new(plan.seed, 11),
            brokers: plan.brokers,
            coordinator: 1,
            group: 0,
            offset: 0,
            next_id: 0,
            commit: None,
            asked: BTreeMap::new(),
            history: Vec::new(),
        })
    }

    fn any_broker(&mut self) -> i32 {
        i32::try_from(self.random.between(1, u64::from(self.brokers.unsigned_abs()))).unwrap_or(1)
    }

    fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Something is due.
    pub fn due(&mut self, now_us: u64, timer: PlacesTimer, out: &mut PlacesOutbox) {
        match timer {
            PlacesTimer::Commit if self.commit.is_none() => {
                let id = self.id();
                self.offset += 1;
                let (g, o) = (self.group, self.offset);
                self.history.push(Event::Commit { t: now_us, op: id, g, p: 0, o, x: None });
                self.commit = Some(id);
                out.sends.push((self.coordinator, Message::CommitOffset { id, group: g, offset: o }));
                out.timers.push((COMMIT_TIMEOUT_US, PlacesTimer::Silent(id)));
            }
            PlacesTimer::Commit => {}
            PlacesTimer::Silent(id) => {
                if self.commit == Some(id) {
                    self.group += 1;
                    self.failed(out);
                }
            }
            PlacesTimer::Ask => {
                let (id, broker) = (self.id(), self.any_broker());
                self.asked.insert(id, (now_us, broker, self.group));
                out.sends.push((broker, Message::AskOffset { id, group: self.group }));
                out.timers.push((self.random.between(ASK_PAUSE_US.0, ASK_PAUSE_US.1), timer));
            }
        }
    }

    fn failed(&mut self, out: &mut PlacesOutbox) {
        (self.commit, self.coordinator) = (None, self.any_broker());
        out.timers.push((COMMIT_PAUSE_US.0, PlacesTimer::Commit));
    }

    /// A broker's answer.
    pub fn receive(&mut self, now_us: u64, message: &Message, out: &mut PlacesOutbox) {
        match *message {
            Message::OffsetCommitted { id, error } if self.commit == Some(id) => match error {
                ErrorCode::None => {
                    self.history.push(Event::Committed { t: now_us, op: id });
                    self.commit = None;
                    let pause = self.random.between(COMMIT_PAUSE_US.0, COMMIT_PAUSE_US.1);
                    out.timers.push((pause, PlacesTimer::Commit));
                }
                _ => {
                    self.group += 1;
                    self.failed(out);
                }
            },
            Message::ToldOffset { id, offset: Some(o) } => {
                if let Some((s, b, g)) = self.asked.remove(&id) {
                    self.history.push(Event::Told { s, t: now_us, b, g, p: 0, o });
                }
            }
            _ => {}
        }
    }
}
