//! Faults: when they happen and how they end.

use super::host::Host;
use super::network::Node;
use super::plan::{Family, Trouble};
use super::{Cluster, Event};
use crate::fault::Fault;

/// How a fault ends.
#[derive(Debug, Clone)]
pub(super) enum Cure {
    Start(i32),
    StartController(usize),
    Unblock(Vec<(Node, Node)>),
    GoodNetwork,
}

/// Lets random faults happen, but no more at once than the guarantees cover.
#[derive(Debug, Default)]
pub(super) struct Troubles {
    /// A disk has lost data, and the cluster has not been repaired since.
    is_wounded: bool,
    /// Brokers that lost power together and start after the others, until the cluster is repaired.
    starting_last: Vec<i32>,
    /// Faults so far.
    pub(super) count: u64,
    /// How often two replicas of a partition lost committed records at once.
    pub(super) double_losses: u64,
    /// `None` until the crash after the last write.
    pub(super) recovered_unsynced: Option<u64>,
}

impl Troubles {
    fn any_broker(cluster: &mut Cluster) -> i32 {
        let count = u64::from(cluster.plan.brokers.unsigned_abs());
        i32::try_from(cluster.trouble.between(1, count)).unwrap_or(1)
    }

    /// Records are only promised to survive if a replica that has them is back before the election.
    fn waits_for_complete_replicas(&self, cluster: &Cluster, id: i32) -> bool {
        let mut others = (1..=cluster.plan.brokers).filter(|other| !self.starting_last.contains(other));
        self.starting_last.contains(&id)
            && (cluster.network.has_cuts() || !others.all(|other| cluster.is_live(other)))
    }

    /// Draws a fault and lets it happen.
    pub(super) fn make_trouble(&mut self, cluster: &mut Cluster) {
        let total: u64 = cluster.plan.weights.iter().map(|(_, weight)| weight).sum();
        let mut at = cluster.trouble.below(total.max(1));
        let found = cluster.plan.weights.iter().find(|(_, weight)| {
            let is_it = at < *weight;
            at = at.saturating_sub(*weight);
            is_it
        });
        let Some((trouble, _)) = found.copied() else { return };
        // While a disk has lost data that another holds alone, a second unclean end may lose what was promised for one only.
        if cluster.is_repaired() {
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
        if self.is_wounded && ends_processes && !cluster.plan.synced_only {
            return;
        }
        self.count += 1;
        self.happen(cluster, trouble);
    }

    fn happen(&mut self, cluster: &mut Cluster, trouble: Trouble) {
        let broker = Self::any_broker(cluster);
        if cluster.trace {
            eprintln!("{:>10} us  {trouble:?} (broker {broker})", cluster.now_us());
        }
        match trouble {
            Trouble::Kill => cluster.kill(broker, false),
            Trouble::KillAll => (1..=cluster.plan.brokers).for_each(|broker| cluster.kill(broker, false)),
            Trouble::PowerLoss => {
                if cluster.plan.synced_only || cluster.is_repaired() {
                    self.is_wounded = true;
                    cluster.kill(broker, true);
                }
            }
            Trouble::KillAllAndWoundOne | Trouble::KillAllAndEmptyOne | Trouble::EmptyDisk => {
                if cluster.is_repaired() {
                    self.is_wounded = true;
                    Self::lose_a_disk(cluster, trouble, broker);
                }
            }
            Trouble::PowerLossOfAll => {
                (1..=cluster.plan.brokers).for_each(|broker| cluster.kill(broker, true));
            }
            Trouble::PowerLossOfTwo => self.cut_power_of_two(cluster, broker),
            Trouble::CutClients => Self::cut_clients(cluster, broker),
            Trouble::CleanStop => cluster.broker(broker).wants_shut_down = true,
            Trouble::Pause => {
                let until = cluster.now_us()
                    + cluster.trouble.between(10_000, 2 * cluster.plan.session_timeout_ms * 1_000);
                cluster.broker(broker).paused_until_us = until;
            }
            Trouble::Isolate => {
                let nodes = cluster.nodes();
                let Some(one) = cluster.trouble.pick(&nodes).copied() else { return };
                let links = nodes.into_iter().filter(|node| *node != one);
                Self::cut(cluster, links.flat_map(|node| [(one, node), (node, one)]).collect());
            }
            Trouble::OneWay => {
                let nodes = cluster.nodes();
                let from = cluster.trouble.pick(&nodes).copied();
                if let (Some(from), Some(to)) = (from, cluster.trouble.pick(&nodes).copied()) {
                    Self::cut(cluster, vec![(from, to)]);
                }
            }
            Trouble::Split => Self::split(cluster),
            Trouble::SlowDisk => {
                let until = cluster.now_us() + cluster.trouble.between(500_000, 8_000_000);
                if cluster.trouble.chance(250) {
                    cluster.quorum.slow_down(until);
                } else {
                    cluster.broker(broker).slow_until_us = until;
                }
            }
            Trouble::BadNetwork => {
                cluster.network.slow_down(broker, cluster.trouble.between(2, 50));
                cluster.network.lose(cluster.trouble.between(0, 200));
                let after = cluster.trouble.between(500_000, 6_000_000);
                cluster.schedule(after, Event::Cure(Cure::GoodNetwork));
            }
            Trouble::KillController => {
                let member =
                    usize::try_from(cluster.trouble.below(cluster.plan.controllers as u64)).unwrap_or(0);
                cluster.quorum.kill(member);
                let after = cluster.trouble.between(200_000, 6_000_000);
                cluster.schedule(after, Event::Cure(Cure::StartController(member)));
            }
            Trouble::Rebalance => {
                let mut out = Vec::new();
                cluster.quorum.rebalance(cluster.now_us(), &mut out);
                cluster.execute_quorum(out);
            }
        }
    }

    fn split(cluster: &mut Cluster) {
        let nodes = cluster.nodes();
        let sides: Vec<bool> = nodes.iter().map(|_| cluster.trouble.chance(500)).collect();
        let mut links = Vec::new();
        for (one, side) in nodes.iter().zip(&sides) {
            let others = nodes.iter().zip(&sides).filter(|(_, other)| *other != side);
            links.extend(others.map(|(other, _)| (*one, *other)));
        }
        Self::cut(cluster, links);
    }

    fn lose_a_disk(cluster: &mut Cluster, trouble: Trouble, broker: i32) {
        cluster.kill(broker, trouble == Trouble::KillAllAndWoundOne);
        if trouble != Trouble::KillAllAndWoundOne {
            cluster.broker(broker).replace_disk(None);
        }
        if trouble != Trouble::EmptyDisk {
            (1..=cluster.plan.brokers).for_each(|other| cluster.kill(other, false));
        }
    }

    /// Each partition has three replicas in sync, so at least one of them keeps all its records.
    fn cut_power_of_two(&mut self, cluster: &mut Cluster, first: i32) {
        if !cluster.is_repaired() {
            return;
        }
        self.is_wounded = true;
        let both = [first, first % cluster.plan.brokers + 1];
        if cluster.fault != Fault::CompleteReplicaIsLate {
            self.starting_last = both.to_vec();
        }
        for id in both {
            cluster.kill(id, true);
        }
        for (index, committed) in (0..).zip(&cluster.judge.committed) {
            let is_short = |id| {
                let host = &cluster.brokers[super::at(id)];
                host.directory_of(index).exists() && host.log_of(index).len() < committed.len()
            };
            self.double_losses += u64::from(both.into_iter().all(is_short));
        }
        if cluster.trouble.chance(500) {
            (1..=cluster.plan.brokers).for_each(|other| cluster.kill(other, false));
        }
    }

    /// Each client loses its own choice of brokers, but not `spared`. Some cuts only stop responses.
    fn cut_clients(cluster: &mut Cluster, spared: i32) {
        let mut links = Vec::new();
        for client in &cluster.network.clients {
            for broker in (1..=cluster.plan.brokers).filter(|broker| *broker != spared) {
                match cluster.trouble.below(4) {
                    0 => links.extend([(*client, broker), (broker, *client)]),
                    1 => links.push((broker, *client)),
                    _ => {}
                }
            }
        }
        Self::cut(cluster, links);
    }

    /// No write may follow this crash, because it would sync the recovered records along with its own.
    pub(super) fn kill_all_after_the_last_write(&mut self, cluster: &mut Cluster) {
        let is_due = cluster.plan.family == Family::Recovery && self.recovered_unsynced.is_none();
        if is_due && cluster.clients.is_stopped && cluster.clients.is_quiet() {
            (1..=cluster.plan.brokers).for_each(|broker| cluster.kill(broker, false));
            let of_host = |host: &Host| {
                (0..cluster.plan.partitions).map(|index| host.unsynced_after_crash(index)).sum::<u64>()
            };
            self.recovered_unsynced = Some(cluster.brokers.iter().map(of_host).sum());
        }
    }

    fn cut(cluster: &mut Cluster, links: Vec<(Node, Node)>) {
        for (from, to) in &links {
            cluster.network.block(*from, *to);
        }
        let after = cluster.trouble.between(100_000, 3 * cluster.plan.session_timeout_ms * 1_000);
        cluster.schedule(after, Event::Cure(Cure::Unblock(links)));
    }

    pub(super) fn cure(&self, cluster: &mut Cluster, cure: Cure) {
        if cluster.trace {
            eprintln!("{:>10} us  {cure:?}", cluster.now_us());
        }
        match cure {
            Cure::Start(id) if self.waits_for_complete_replicas(cluster, id) => {
                cluster.schedule(200_000, Event::Cure(Cure::Start(id)));
            }
            Cure::Start(id) => cluster.start_broker(id),
            Cure::StartController(member) => cluster.quorum.start(cluster.now_us(), member),
            Cure::Unblock(links) => {
                for (from, to) in links {
                    cluster.network.unblock(from, to);
                }
            }
            Cure::GoodNetwork => {
                for node in cluster.nodes() {
                    cluster.network.slow_down(node, 1);
                }
                cluster.network.lose(0);
            }
        }
    }
}
