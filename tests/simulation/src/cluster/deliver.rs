//! Delivers messages, timers and committed metadata to nodes, and ends all faults.

use super::administrators::Administrators;
use super::ambush::AmbushState;
use super::client::ClientOutbox;
use super::host::{Host, Outbox, Timer};
use super::message::Message;
use super::network::{CLIENTS, CONTROLLERS, Node};
use super::places::{PLACES, PlacesOutbox};
use super::transactor::{TRANSACTORS, TransactorOutbox};
use super::trouble::Cure;
use super::{Cluster, Event, at, system};

/// How late a broker's timers may be.
const TICK_US: (u64, u64) = (5_000, 40_000);
/// A broker that is more entries behind gets a snapshot.
const BEHIND_MAX: usize = 20;

impl Cluster {
    pub(super) fn deliver(&mut self, from: Node, to: Node, incarnation: u64, message: Box<Message>) {
        let now_us = self.now_us();
        if to >= TRANSACTORS {
            let mut out = TransactorOutbox::default();
            if let Some(transactors) = &mut self.transactors {
                transactors.receive(now_us, to, *message, &mut out);
            }
            self.execute_transactors(out);
        } else if to == PLACES {
            let mut out = PlacesOutbox::default();
            if let Some(places) = &mut self.places {
                places.receive(now_us, &message, &mut out);
            }
            self.execute_places(out);
        } else if to >= CLIENTS {
            let mut out = ClientOutbox::default();
            self.clients.receive(now_us, to, from, *message, &mut out);
            self.execute_clients(out);
        } else if to >= CONTROLLERS {
            let mut out = Vec::new();
            self.quorum.receive(now_us, to, from, *message, &mut out);
            self.execute_quorum(out);
        } else if !self.brokers[at(to)].is_up() || self.brokers[at(to)].incarnation != incarnation {
            if let Some(connection) = message.connection() {
                self.break_connection(connection);
            }
        } else if let Some(wait) = self.pause_left(to) {
            self.schedule(wait, Event::Deliver { from, to, incarnation, message });
        } else {
            self.step(to, |host| host.receive(from, *message));
            if self.brokers[at(to)].wants_shut_down && self.brokers[at(to)].may_stop {
                self.stop_cleanly(to);
            }
        }
    }

    fn pause_left(&self, id: i32) -> Option<u64> {
        self.brokers[at(id)].paused_until_us.checked_sub(self.now_us()).filter(|left_us| *left_us > 0)
    }

    pub(super) fn broker_due(&mut self, id: i32, incarnation: u64, timer: Timer) {
        let broker = &self.brokers[at(id)];
        if !broker.is_up() || broker.incarnation != incarnation {
            return;
        }
        if let Some(wait) = self.pause_left(id) {
            return self.schedule(wait, Event::Broker(id, incarnation, timer));
        }
        match timer {
            Timer::Register => self.step(id, |host| host.register()),
            Timer::Heartbeat => self.step(id, |host| host.heartbeat()),
            Timer::Disk => self.step_or_crash(id, |_| {}),
            Timer::Tick => {
                let after_us = self.random.between(TICK_US.0, TICK_US.1);
                self.step(id, |host| host.remind(after_us, Timer::Tick));
            }
            Timer::Image => {
                let pause_us = if self.random.chance(20) { 500_000 } else { 50_000 };
                let after_us = self.random.between(2_000, pause_us);
                self.schedule(after_us, Event::Broker(id, incarnation, timer));
                self.bring_images(id);
            }
        }
    }

    /// Something happens to a broker, and it runs until it waits again.
    pub(super) fn step(&mut self, id: i32, happen: impl FnOnce(&mut Host)) {
        let host = &mut self.brokers[at(id)];
        host.enter(self.agenda.now_us());
        happen(host);
        let out = host.run();
        self.execute_broker(id, out);
    }

    /// The same, but where topics come and go, the process may end in the middle of its work on the disk.
    fn step_or_crash(&mut self, id: i32, happen: impl FnOnce(&mut Host)) {
        let administrators = self.administrators.as_mut().filter(|_| !self.is_mended);
        let Some(changes) = administrators.and_then(Administrators::crash_after) else {
            return self.step(id, happen);
        };
        let host = &mut self.brokers[at(id)];
        host.enter(self.agenda.now_us());
        let (disk, copy) = (host.settings.disk.clone(), host.settings.disk.with_extension("crashed"));
        let mut out = Outbox::default();
        let has_crashed = system::copy_during(changes, &disk, &copy, || {
            happen(host);
            out = host.run();
        });
        if has_crashed {
            self.kill(id, false);
            self.brokers[at(id)].replace_disk(Some(&copy));
        } else {
            self.execute_broker(id, out);
        }
    }

    /// The stream of committed entries from a controller.
    fn bring_images(&mut self, id: i32) {
        if self.frozen.contains(&id) {
            return;
        }
        let (stream, applied) = (self.brokers[at(id)].stream, self.brokers[at(id)].applied);
        let node = CONTROLLERS + i32::try_from(stream).unwrap_or(0);
        let reached = self.quorum.applied(stream).filter(|_| self.network.connects(node, id));
        let Some(mut known) = reached else {
            self.broker(id).stream = (stream + 1) % self.quorum.size();
            return;
        };
        // A controller that has just started may still be reading its log.
        if applied.is_none() && self.plan.administrators && self.random.chance(300) {
            known = usize::try_from(self.random.between(0, known as u64)).unwrap_or(0);
        }
        // Who begins, or is far behind, is given a snapshot; else what has come is applied one by one.
        let next = applied.filter(|applied| known <= applied + BEHIND_MAX).map(|applied| applied + 1);
        for entry in next.unwrap_or(known)..=known {
            let (image, delta) =
                (self.quorum.entries()[entry].clone(), next.map(|_| self.quorum.delta(entry).clone()));
            let count = |host: &Host| host.replicas().map_or(0, |replicas| replicas.partitions().len());
            let count_before = count(&self.brokers[at(id)]);
            self.step_or_crash(id, |host| host.apply_image(entry, &image, delta.as_ref()));
            self.check_replicas(id);
            let has_created = next.is_some() && count(&self.brokers[at(id)]) > count_before;
            // The next process must be there before the new topic is deleted again.
            if has_created && self.plan.administrators && !self.is_mended && self.random.chance(150) {
                self.end_process(id, false);
                return self.schedule(50_000, Event::Cure(Cure::Start(id)));
            }
        }
    }

    /// Somebody does something with the topics that come and go.
    pub(super) fn administrate(&mut self) {
        let Some(mut administrators) = self.administrators.take() else { return };
        let work = administrators.work(self.plan.brokers);
        if self.trace {
            eprintln!("{:>10} us  {work:?}", self.now_us());
        }
        let mut out = Vec::new();
        self.quorum.administer(self.now_us(), &work, &mut out);
        self.execute_quorum(out);
        for id in 1..=self.plan.brokers {
            if self.brokers[at(id)].is_up() && self.pause_left(id).is_none() {
                self.step(id, |host| administrators.use_replicas(host));
            }
        }
        self.schedule(administrators.pause_us(), Event::Administrate);
        self.administrators = Some(administrators);
    }

    pub(super) fn check_replicas(&mut self, id: i32) {
        if let Some(administrators) = &mut self.administrators {
            self.judge.note(administrators.check(&self.brokers[at(id)], self.quorum.entries()));
        }
    }

    pub(super) fn mend(&mut self) {
        self.is_mended = true;
        self.network.heal();
        self.quorum.slow_down(0);
        if self.plan.ambush.is_some() {
            AmbushState::join_all(self);
        }
        for broker in &mut self.brokers {
            // A pause ends by itself: messages that wait for its end must stay ahead of later ones.
            broker.slow_until_us = 0;
        }
        for member in 0..self.quorum.size() {
            self.schedule(100_000, Event::Cure(Cure::StartController(member)));
        }
    }
}
