//! Faults: when they happen and how they end.

use super::network::{CONTROLLERS, Node};
use super::plan::{Family, Trouble};
use super::{Cluster, Event};
use crate::fault::Fault;
use crate::metadata;

/// How a fault ends.
#[derive(Debug, Clone)]
pub(super) enum Cure {
    Start(i32),
    StartController(usize),
    Unblock(Vec<(Node, Node)>),
    GoodNetwork,
}

impl Cluster {
    fn any_broker(&mut self) -> i32 {
        let count = u64::from(self.plan.brokers.unsigned_abs());
        i32::try_from(self.trouble.between(1, count)).unwrap_or(1)
    }

    pub(super) fn nodes(&self) -> Vec<Node> {
        let controllers = (0..self.plan.controllers).map(|at| CONTROLLERS + i32::try_from(at).unwrap_or(0));
        (1..=self.plan.brokers).chain(controllers).collect()
    }

    fn is_live(&self, id: i32) -> bool {
        let (image, broker) = (self.quorum.latest(), &self.brokers[super::at(id)]);
        // Its registration must be the present process's: else the image tells of the one before.
        broker.is_up && !metadata::is_fenced(image, id) && metadata::broker_epoch(image, id) == broker.epoch
    }

    /// Records are only promised to survive if a replica that has them is back before the election.
    fn waits_for_complete_replicas(&self, id: i32) -> bool {
        let mut others = (1..=self.plan.brokers).filter(|other| !self.starting_last.contains(other));
        self.starting_last.contains(&id)
            && (self.network.has_cuts() || !others.all(|other| self.is_live(other)))
    }

    /// All nodes are alive, and every partition has all its replicas in sync: replicas that lost data have it again.
    pub(super) fn is_repaired(&self) -> bool {
        let image = self.quorum.latest();
        (1..=self.plan.brokers).all(|id| self.is_live(id))
            && (0..self.plan.partitions).all(|index| {
                metadata::partition(image, index)
                    .is_some_and(|partition| partition.isr.len() == partition.replicas.len())
            })
    }

    /// Draws a fault and lets it happen.
    pub(super) fn make_trouble(&mut self) {
        let total: u64 = self.plan.weights.iter().map(|(_, weight)| weight).sum();
        let mut at = self.trouble.below(total.max(1));
        let found = self.plan.weights.iter().find(|(_, weight)| {
            let is_it = at < *weight;
            at = at.saturating_sub(*weight);
            is_it
        });
        let Some((trouble, _)) = found.copied() else { return };
        // While a disk has lost data that another holds alone, a second unclean end may lose what was promised for one only.
        if self.is_repaired() {
            self.is_wounded = false;
            self.starting_last.clear();
        }
        // A cut could keep the only complete replica out of the election.
        if trouble == Trouble::Isolate && !self.starting_last.is_empty() {
            return;
        }
        let loses_a_disk = matches!(
            trouble,
            Trouble::KillAllAndWoundOne
                | Trouble::KillAllAndEmptyOne
                | Trouble::EmptyDisk
                | Trouble::PowerLossOfTwo
        );
        let ends_processes = loses_a_disk
            || matches!(trouble, Trouble::Kill | Trouble::KillAll | Trouble::PowerLoss | Trouble::CleanStop);
        if self.is_wounded && ends_processes && !self.plan.synced_only {
            return;
        }
        self.troubles += 1;
        self.happen(trouble);
    }

    fn happen(&mut self, trouble: Trouble) {
        let broker = self.any_broker();
        if self.trace {
            eprintln!("{:>10} us  {trouble:?} (broker {broker})", self.now_us);
        }
        match trouble {
            Trouble::Kill => self.kill(broker, false),
            Trouble::KillAll => (1..=self.plan.brokers).for_each(|broker| self.kill(broker, false)),
            Trouble::PowerLoss => {
                if self.plan.synced_only || self.is_repaired() {
                    self.is_wounded = true;
                    self.kill(broker, true);
                }
            }
            Trouble::KillAllAndWoundOne | Trouble::KillAllAndEmptyOne | Trouble::EmptyDisk => {
                if self.is_repaired() {
                    self.is_wounded = true;
                    self.lose_a_disk(trouble, broker);
                }
            }
            Trouble::PowerLossOfAll => (1..=self.plan.brokers).for_each(|broker| self.kill(broker, true)),
            Trouble::PowerLossOfTwo => self.cut_power_of_two(broker),
            Trouble::CutClients => self.cut_clients(broker),
            Trouble::CleanStop => self.broker(broker).wants_shut_down = true,
            Trouble::Pause => {
                let until =
                    self.now_us + self.trouble.between(10_000, 2 * self.plan.session_timeout_ms * 1_000);
                self.broker(broker).paused_until_us = until;
            }
            Trouble::Isolate => {
                let nodes = self.nodes();
                let Some(one) = self.trouble.pick(&nodes).copied() else { return };
                let links = nodes.into_iter().filter(|node| *node != one);
                self.cut(links.flat_map(|node| [(one, node), (node, one)]).collect());
            }
            Trouble::OneWay => {
                let nodes = self.nodes();
                let from = self.trouble.pick(&nodes).copied();
                if let (Some(from), Some(to)) = (from, self.trouble.pick(&nodes).copied()) {
                    self.cut(vec![(from, to)]);
                }
            }
            Trouble::Split => self.split(),
            Trouble::SlowDisk => {
                let until = self.now_us + self.trouble.between(500_000, 8_000_000);
                if self.trouble.chance(250) {
                    self.quorum.slow_down(until);
                } else {
                    self.broker(broker).slow_until_us = until;
                }
            }
            Trouble::BadNetwork => {
                self.network.slow_down(broker, self.trouble.between(2, 50));
                self.network.lose(self.trouble.between(0, 200));
                let after = self.trouble.between(500_000, 6_000_000);
                self.schedule(after, Event::Cure(Cure::GoodNetwork));
            }
            Trouble::KillController => {
                let member = usize::try_from(self.trouble.below(self.plan.controllers as u64)).unwrap_or(0);
                self.quorum.kill(member);
                let after = self.trouble.between(200_000, 6_000_000);
                self.schedule(after, Event::Cure(Cure::StartController(member)));
            }
            Trouble::Rebalance => {
                let mut out = Vec::new();
                self.quorum.rebalance(self.now_us, &mut out);
                self.execute_quorum(out);
            }
        }
    }

    fn split(&mut self) {
        let nodes = self.nodes();
        let sides: Vec<bool> = nodes.iter().map(|_| self.trouble.chance(500)).collect();
        let mut links = Vec::new();
        for (one, side) in nodes.iter().zip(&sides) {
            let others = nodes.iter().zip(&sides).filter(|(_, other)| *other != side);
            links.extend(others.map(|(other, _)| (*one, *other)));
        }
        self.cut(links);
    }

    fn lose_a_disk(&mut self, trouble: Trouble, broker: i32) {
        self.kill(broker, trouble == Trouble::KillAllAndWoundOne);
        if trouble != Trouble::KillAllAndWoundOne {
            self.broker(broker).empty_disk();
        }
        if trouble != Trouble::EmptyDisk {
            (1..=self.plan.brokers).for_each(|other| self.kill(other, false));
        }
    }

    /// Each partition has three replicas in sync, so at least one of them keeps all its records.
    fn cut_power_of_two(&mut self, first: i32) {
        if !self.is_repaired() {
            return;
        }
        self.is_wounded = true;
        let both = [first, first % self.plan.brokers + 1];
        if self.fault != Fault::CompleteReplicaIsLate {
            self.starting_last = both.to_vec();
        }
        for id in both {
            self.kill(id, true);
        }
        for (index, committed) in (0..).zip(&self.committed) {
            let end = i64::try_from(committed.len()).unwrap_or(i64::MAX);
            let is_short =
                |id| self.brokers[super::at(id)].disks.get(&index).is_some_and(|disk| disk.log.end() < end);
            self.double_losses += u64::from(both.into_iter().all(is_short));
        }
        if self.trouble.chance(500) {
            (1..=self.plan.brokers).for_each(|other| self.kill(other, false));
        }
    }

    /// Each client loses its own choice of brokers, but not `spared`. Some cuts only stop responses.
    fn cut_clients(&mut self, spared: i32) {
        let mut links = Vec::new();
        for client in &self.network.clients {
            for broker in (1..=self.plan.brokers).filter(|broker| *broker != spared) {
                match self.trouble.below(4) {
                    0 => links.extend([(*client, broker), (broker, *client)]),
                    1 => links.push((broker, *client)),
                    _ => {}
                }
            }
        }
        self.cut(links);
    }

    /// No write may follow this crash, because it would sync the recovered records along with its own.
    pub(super) fn kill_all_after_the_last_write(&mut self) {
        let is_due = self.plan.family == Family::Recovery && self.recovered_unsynced.is_none();
        if is_due && self.clients.is_stopped && self.clients.is_quiet() {
            (1..=self.plan.brokers).for_each(|broker| self.kill(broker, false));
            let disks = self.brokers.iter().flat_map(|broker| broker.disks.values());
            self.recovered_unsynced =
                Some(disks.map(|disk| disk.log.end().abs_diff(disk.log.synced_end())).sum());
        }
    }

    fn cut(&mut self, links: Vec<(Node, Node)>) {
        for (from, to) in &links {
            self.network.block(*from, *to);
        }
        let after = self.trouble.between(100_000, 3 * self.plan.session_timeout_ms * 1_000);
        self.schedule(after, Event::Cure(Cure::Unblock(links)));
    }

    /// The process ends without a word; with `loses_power` the disk keeps the synced part and some of the rest.
    pub(super) fn kill(&mut self, id: i32, loses_power: bool) {
        if !self.brokers[super::at(id)].is_up {
            return;
        }
        let mut random = self.trouble.clone();
        self.trouble.draw();
        if self.trace {
            eprintln!("{:>10} us  broker {id} ends, power lost: {loses_power}", self.now_us);
        }
        self.end_process(id, |synced_end, end| {
            loses_power.then(|| {
                let lost = random.below(u64::try_from(end - synced_end).unwrap_or(0) + 1);
                end - i64::try_from(lost).unwrap_or(0)
            })
        });
        let after = self.trouble.between(50_000, 8_000_000);
        self.schedule(after, Event::Cure(Cure::Start(id)));
    }

    /// The process ends; `cut` says what is left of logs, by what is synced and what there is.
    pub(super) fn end_process(&mut self, id: i32, cut: impl FnMut(i64, i64) -> Option<i64>) {
        let epoch = self.brokers[super::at(id)].epoch;
        self.broker(id).stop(false, cut);
        self.broker(id).paused_until_us = 0;
        self.note_end(id, epoch);
    }

    /// A controlled shutdown is through.
    pub(super) fn stop_cleanly(&mut self, id: i32) {
        let epoch = self.brokers[super::at(id)].epoch;
        self.broker(id).stop(true, |_, _| None);
        self.note_end(id, epoch);
        let after = self.trouble.between(50_000, 3_000_000);
        self.schedule(after, Event::Cure(Cure::Start(id)));
    }

    fn note_end(&mut self, id: i32, epoch: i64) {
        // All clients of the process see their connection break.
        let after = self.trouble.between(500, 50_000);
        self.schedule(after, Event::SessionBroken(id, epoch));
    }

    pub(super) fn cure(&mut self, cure: Cure) {
        if self.trace {
            eprintln!("{:>10} us  {cure:?}", self.now_us);
        }
        match cure {
            Cure::Start(id) if self.waits_for_complete_replicas(id) => {
                self.schedule(200_000, Event::Cure(Cure::Start(id)));
            }
            Cure::Start(id) => {
                if !self.brokers[super::at(id)].is_up {
                    self.start_broker(id);
                }
            }
            Cure::StartController(member) => self.quorum.start(self.now_us, member),
            Cure::Unblock(links) => {
                for (from, to) in links {
                    self.network.unblock(from, to);
                }
            }
            Cure::GoodNetwork => {
                for node in self.nodes() {
                    self.network.slow_down(node, 1);
                }
                self.network.lose(0);
            }
        }
    }
}
