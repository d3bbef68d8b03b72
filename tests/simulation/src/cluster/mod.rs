//! A whole cluster in one thread: brokers, controllers, clients, and a network and disks that fail, all controlled by one seed.
//!
//! Time is simulated: the next event comes from a queue, and its results go back into the queue. Nothing else happens, so a seed
//! always gives the same run. After a time with faults, everything is repaired. Then the cluster must become quiet with every
//! acknowledged record in its place. The checker of `ottla verify` checks the history of the clients, and the simulation compares
//! the records below the high watermarks after every step.

pub mod administrators;
mod agenda;
pub mod ambush;
pub mod batch;
pub mod broker;
pub mod client;
mod deliver;
pub mod isolation;
mod judge;
pub mod message;
pub mod network;
pub mod oracle;
pub mod places;
pub mod plan;
mod processes;
pub mod quorum;
pub mod random;
mod run;
mod setup;
pub mod transactor;
mod trouble;

use std::collections::BTreeMap;

use self::administrators::Administrators;
use self::agenda::Agenda;
use self::ambush::Trap;
use self::broker::{Broker, Outbox, Timer};
use self::client::{ClientOutbox, ClientTimer, Clients};
use self::judge::Judge;
use self::message::Message;
use self::network::{CLIENTS, CONTROLLERS, Network, Node};
use self::places::{PLACES, Places, PlacesOutbox, PlacesTimer};
use self::plan::Plan;
use self::quorum::{Output, Quorum};
use self::random::Random;
pub use self::run::{Outcome, run};
use self::transactor::{TransactorOutbox, TransactorTimer, Transactors};
use self::trouble::Cure;
use crate::fault::Fault;

/// Between two looks of controllers at their leases and at each other.
const QUORUM_TICK_US: u64 = 50_000;

#[derive(Debug)]
enum Event {
    Deliver { from: Node, to: Node, incarnation: u64, message: Box<Message> },
    Broker(i32, u64, Timer),
    Client(ClientTimer),
    Transactor(TransactorTimer),
    Places(PlacesTimer),
    Ambush,
    Administrate,
    QuorumTick,
    EntryThrough(usize, u64),
    Barrier(usize, u64),
    SessionBroken(i32, i64),
    Trouble,
    Cure(Cure),
}

/// A producer's connection.
#[derive(Debug)]
struct Connection {
    process: (Node, u64),
    /// Of the last message to the broker, and to the client.
    arrivals: [u64; 2],
    is_broken: bool,
}

/// The cluster.
#[derive(Debug)]
struct Cluster {
    plan: Plan,
    agenda: Agenda<Event>,
    random: Random,
    trouble: Random,
    network: Network,
    quorum: Quorum,
    brokers: Vec<Broker>,
    clients: Clients,
    transactors: Option<Transactors>,
    places: Option<Places>,
    administrators: Option<Administrators>,
    fault: Fault,
    judge: Judge,
    /// What an ambush has laid for a message.
    trap: Option<Trap>,
    /// Brokers that hear nothing of the metadata.
    frozen: Vec<i32>,
    connections: BTreeMap<u64, Connection>,
    is_mended: bool,
    trace: bool,
}

fn at(broker: i32) -> usize {
    usize::try_from(broker - 1).unwrap_or(0)
}

impl Cluster {
    /// The cluster of a plan, about to start.
    fn new(plan: Plan, fault: Fault, trace: bool) -> Self {
        let (controller, first) = setup::first_controller(&plan, fault);
        let ids: Vec<i32> = (1..=plan.brokers).collect();
        let settings = |id| setup::settings_of(id, &plan, &first, fault, trace);
        let mut random = Random::new(plan.seed, 5);
        let brokers = ids
            .iter()
            .map(|id| Broker::new(*id, settings(*id), plan.controllers, random.below(1_000)))
            .collect();
        let mut out = ClientOutbox::default();
        let clients = Clients::new(&plan, &mut out);
        let mut transactor_out = TransactorOutbox::default();
        let transactors = Transactors::new(&plan, &mut transactor_out);
        let mut places_out = PlacesOutbox::default();
        let places = Places::new(&plan, &mut places_out);
        let mut cluster = Self {
            agenda: Agenda::new(),
            random,
            trouble: Random::new(plan.seed, 6),
            network: Network::new(&plan),
            quorum: Quorum::new(&plan, &controller, first, fault),
            brokers,
            clients,
            transactors,
            places,
            administrators: plan.administrators.then(|| Administrators::new(plan.seed)),
            fault,
            judge: Judge::new(plan.all_partitions()),
            trap: None,
            frozen: Vec::new(),
            connections: BTreeMap::new(),
            is_mended: false,
            trace,
            plan,
        };
        cluster.execute_clients(out);
        cluster.execute_transactors(transactor_out);
        cluster.execute_places(places_out);
        for id in ids {
            cluster.start_broker(id);
        }
        cluster.schedule(QUORUM_TICK_US, Event::QuorumTick);
        let pause = cluster.plan.fault_pause_ms * 1_000;
        cluster.schedule(5_000_000 + pause, Event::Trouble);
        if cluster.plan.ambush.is_some() {
            cluster.schedule(5_000_000, Event::Ambush);
        }
        if cluster.administrators.is_some() {
            cluster.schedule(3_000_000, Event::Administrate);
        }
        cluster
    }

    fn broker(&mut self, id: i32) -> &mut Broker {
        &mut self.brokers[at(id)]
    }

    fn now_us(&self) -> u64 {
        self.agenda.now_us()
    }

    fn schedule(&mut self, after_us: u64, event: Event) {
        self.agenda.schedule(after_us, event);
    }

    fn start_broker(&mut self, id: i32) {
        let mut out = Outbox::default();
        self.broker(id).start(&mut out);
        self.execute_broker(id, out);
    }

    // --- outputs ---

    fn send(&mut self, from: Node, to: Node, message: Message, order: Option<u64>) {
        let connection = match (&message, order) {
            (Message::Produced { id, .. }, _) => Some(id.0),
            (_, order) => order,
        };
        let incarnation = self.incarnation(to);
        if self.trap.as_mut().is_some_and(|trap| trap.keeps(from, to, &message, &self.brokers)) {
            return;
        }
        if let Some(connection) = connection {
            // A connection is to one process; what is lost on it, or finds another process, breaks it.
            let process = if to < CONTROLLERS { (to, incarnation) } else { (from, self.incarnation(from)) };
            let known = self.connections.entry(connection).or_insert(Connection {
                process,
                arrivals: [0, 0],
                is_broken: false,
            });
            known.is_broken |= known.process != process;
            if known.is_broken {
                return;
            }
        }
        let delay = self.network.delay_us(from, to);
        if let Some(connection) = connection.and_then(|connection| self.connections.get_mut(&connection)) {
            let Some(delay) = delay else {
                connection.is_broken = true;
                return;
            };
            // It arrives in the order of sending.
            let now_us = self.agenda.now_us();
            let arrival = &mut connection.arrivals[usize::from(to >= CLIENTS)];
            *arrival = (*arrival).max(now_us + delay);
            let delay = *arrival - now_us;
            self.schedule(delay, Event::Deliver { from, to, incarnation, message: Box::new(message) });
        } else if let Some(delay) = delay {
            self.schedule(delay, Event::Deliver { from, to, incarnation, message: Box::new(message) });
        }
    }

    fn incarnation(&self, node: Node) -> u64 {
        if node < CONTROLLERS { self.brokers[at(node)].incarnation } else { 0 }
    }

    fn execute_broker(&mut self, id: i32, out: Outbox) {
        for problem in out.problems {
            self.judge.problem.get_or_insert(problem);
        }
        for (from, to, message) in out.sends {
            self.judge.check_lease(self.quorum.latest(), id, &message);
            self.send(from, to, message, None);
        }
        let incarnation = self.brokers[at(id)].incarnation;
        for (after, timer) in out.timers {
            self.schedule(after, Event::Broker(id, incarnation, timer));
        }
        for note in out.notes {
            eprintln!("{:>10} us  broker {id}: {note}", self.now_us());
        }
        for advanced in out.advanced {
            self.judge.compare(self.quorum.latest(), &self.brokers[at(id)], advanced);
        }
    }

    fn execute_clients(&mut self, out: ClientOutbox) {
        for (from, to, message, order) in out.sends {
            self.send(from, to, message, order);
        }
        for (after, timer) in out.timers {
            self.schedule(after, Event::Client(timer));
        }
    }

    fn execute_transactors(&mut self, out: TransactorOutbox) {
        if let Some(transactors) = &mut self.transactors {
            self.clients.history.append(&mut transactors.history);
            // What one client knows of a later leader the others know.
            self.clients.hear_of(transactors.leaders());
        }
        for (from, to, message, order) in out.sends {
            self.send(from, to, message, order);
        }
        for (after, timer) in out.timers {
            self.schedule(after, Event::Transactor(timer));
        }
    }

    fn execute_places(&mut self, out: PlacesOutbox) {
        if let Some(places) = &mut self.places {
            self.clients.history.append(&mut places.history);
        }
        for (to, message) in out.sends {
            self.send(PLACES, to, message, None);
        }
        for (after, timer) in out.timers {
            self.schedule(after, Event::Places(timer));
        }
    }

    fn execute_quorum(&mut self, out: Vec<Output>) {
        for output in out {
            match output {
                Output::Send(from, to, message) => self.send(from, to, message, None),
                Output::Later(after, member, term) => self.schedule(after, Event::EntryThrough(member, term)),
                Output::Barrier(after, member, term) => self.schedule(after, Event::Barrier(member, term)),
            }
        }
    }

    // --- events ---

    fn take(&mut self, event: Event) {
        match event {
            Event::Deliver { from, to, incarnation, message } => self.deliver(from, to, incarnation, message),
            Event::Broker(id, incarnation, timer) => self.broker_due(id, incarnation, timer),
            Event::Client(timer) => {
                let mut out = ClientOutbox::default();
                self.clients.due(self.now_us(), timer, &mut out);
                self.execute_clients(out);
            }
            Event::Transactor(timer) => {
                let mut out = TransactorOutbox::default();
                if let Some(transactors) = &mut self.transactors {
                    transactors.due(self.agenda.now_us(), timer, &mut out);
                }
                self.execute_transactors(out);
            }
            Event::Places(timer) => {
                let mut out = PlacesOutbox::default();
                if let Some(places) = self.places.as_mut().filter(|_| !self.clients.is_stopped) {
                    places.due(self.agenda.now_us(), timer, &mut out);
                }
                self.execute_places(out);
            }
            Event::Administrate => self.administrate(),
            Event::QuorumTick => {
                let mut out = Vec::new();
                self.quorum.tick(self.now_us(), &self.network, &mut out);
                self.execute_quorum(out);
                self.schedule(QUORUM_TICK_US, Event::QuorumTick);
            }
            Event::EntryThrough(member, term) => {
                let mut out = Vec::new();
                self.quorum.entry_is_through(self.now_us(), member, term, &self.network, &mut out);
                self.execute_quorum(out);
            }
            Event::Barrier(member, term) => {
                let mut out = Vec::new();
                self.quorum.barrier_is_passed(self.now_us(), member, term, &self.network, &mut out);
                self.execute_quorum(out);
            }
            Event::SessionBroken(id, epoch) => {
                self.quorum.session_broken(self.now_us(), id, epoch, &self.network);
            }
            // The run has those that make trouble.
            Event::Ambush | Event::Trouble | Event::Cure(_) => {}
        }
    }
}
