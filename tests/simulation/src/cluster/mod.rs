//! A whole cluster in one thread: real brokers (`host`) among simulated controllers and clients, with a network and disks that fail.
//!
//! Time is simulated: the next event comes from a queue, and its results go back into the queue. Nothing else happens, so a seed
//! always gives the same run. After a time with faults, everything is repaired. Then the cluster must become quiet with every
//! acknowledged record in its place. The checker of `ottla verify` checks the history of the clients, and the simulation compares
//! the records below the high watermarks after every step.

pub mod administrators;
mod agenda;
mod ambush;
pub mod batch;
pub mod client;
mod connections;
mod deliver;
mod host;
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
mod scripts;
mod setup;
pub mod system;
pub mod transactor;
mod trap;
mod trouble;

use self::administrators::Administrators;
use self::agenda::Agenda;
use self::client::{ClientOutbox, ClientTimer, Clients};
use self::connections::Connections;
use self::host::{Host, Outbox, Timer};
use self::judge::Judge;
use self::message::Message;
use self::network::{CONTROLLERS, Network, Node};
use self::places::{PLACES, Places, PlacesOutbox, PlacesTimer};
use self::plan::Plan;
use self::quorum::{Output, Quorum};
use self::random::Random;
pub use self::run::{Outcome, run, run_apart};
use self::transactor::{TransactorOutbox, TransactorTimer, Transactors};
use self::trap::Trap;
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

/// The cluster.
struct Cluster {
    plan: Plan,
    agenda: Agenda<Event>,
    random: Random,
    trouble: Random,
    network: Network,
    quorum: Quorum,
    brokers: Vec<Host>,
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
    connections: Connections,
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
        let mut random = Random::new(plan.seed, 5);
        let brokers = ids
            .iter()
            .map(|id| Host::new(setup::settings_of(*id, &plan, &first, fault, random.below(1_000))))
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
            connections: Connections::default(),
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

    fn broker(&mut self, id: i32) -> &mut Host {
        &mut self.brokers[at(id)]
    }

    fn now_us(&self) -> u64 {
        self.agenda.now_us()
    }

    fn schedule(&mut self, after_us: u64, event: Event) {
        self.agenda.schedule(after_us, event);
    }

    // --- outputs ---

    fn send(&mut self, from: Node, to: Node, message: Message) {
        if self.trap.as_mut().is_some_and(|trap| trap.keeps(from, to, &message, &self.brokers)) {
            return;
        }
        let (now_us, incarnation) = (self.now_us(), self.incarnation(to));
        let mut at_us = self.network.delay_us(from, to).map(|delay_us| now_us + delay_us);
        if let Some(connection) = message.connection() {
            if matches!(message, Message::Request { .. } | Message::Produce { .. }) {
                self.connections.open(connection, from, (to, incarnation));
            }
            at_us = at_us.and_then(|at_us| self.connections.arrival_us(connection, to, at_us));
            if at_us.is_none() {
                self.break_connection(connection);
            }
        }
        if let Some(at_us) = at_us {
            self.schedule(
                at_us - now_us,
                Event::Deliver { from, to, incarnation, message: Box::new(message) },
            );
        }
    }

    /// A broker learns soon that its connection is broken, or after a timeout if the network is cut. Clients have their own timeouts.
    fn break_connection(&mut self, connection: u64) {
        let Some((to, from)) = self.connections.cut(connection).filter(|(caller, _)| *caller < CONTROLLERS)
        else {
            return;
        };
        let after_us =
            self.random.between(1_000, if self.network.connects(from, to) { 50_000 } else { 2_000_000 });
        let message = Box::new(Message::Reset { connection });
        self.schedule(after_us, Event::Deliver { from, to, incarnation: self.incarnation(to), message });
    }

    fn incarnation(&self, node: Node) -> u64 {
        if node < CONTROLLERS { self.brokers[at(node)].incarnation } else { 0 }
    }

    fn execute_broker(&mut self, id: i32, out: Outbox) {
        let (host, sent) = (&self.brokers[at(id)], out.sends.iter());
        self.judge.note(system::take_problem().map_or(Ok(()), Err));
        self.judge.check(self.agenda.now_us(), self.quorum.latest(), host, sent);
        let incarnation = host.incarnation;
        for (to, message) in out.sends {
            self.send(id, to, message);
        }
        for (after, timer) in out.timers {
            self.schedule(after, Event::Broker(id, incarnation, timer));
        }
    }

    fn execute_clients(&mut self, out: ClientOutbox) {
        for (from, to, message) in out.sends {
            self.send(from, to, message);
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
        for (from, to, message) in out.sends {
            self.send(from, to, message);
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
            self.send(PLACES, to, message);
        }
        for (after, timer) in out.timers {
            self.schedule(after, Event::Places(timer));
        }
    }

    fn execute_quorum(&mut self, out: Vec<Output>) {
        for output in out {
            match output {
                Output::Send(from, to, message) => self.send(from, to, message),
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
