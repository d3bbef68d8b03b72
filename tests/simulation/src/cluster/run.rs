//! One run from its start to its report: a time with faults, the repair, and the checks when the cluster has become quiet.

use ottla_verify::{Checker, Header, Invariant, Report, State, Topic, VERSION, Verdict};

use super::ambush::AmbushState;
use super::plan::{Family, Plan};
use super::trouble::Troubles;
use super::{Cluster, Event, at};
use crate::fault::Fault;
use crate::metadata;

/// How long the mended cluster may take to come to rest.
const REST_US_MAX: u64 = 120_000_000;
/// Events of one run; more mean that something goes round and round.
const EVENTS_MAX: u64 = 3_000_000;

/// What became of a run.
#[derive(Debug)]
pub struct Outcome {
    /// Of the run.
    pub seed: u64,
    /// What was broken; none: nothing.
    pub problem: Option<String>,
    /// The checker's report.
    pub report: Option<Report>,
    /// Events taken.
    pub events: u64,
    /// Records acknowledged.
    pub acknowledged: u64,
    /// Faults.
    pub troubles: u64,
    /// Leaders of the quorum.
    pub elections: u64,
    /// Truncations of followers.
    pub truncations: u64,
    /// Messages lost.
    pub lost: u64,
    /// The leader epochs of all partitions in the end.
    pub leader_changes: i64,
    /// Simulated, in milliseconds.
    pub simulated_ms: u64,
    /// Transactions with records that were committed, and aborted.
    pub transactions: (usize, usize),
    /// Ambushes that went as they were laid.
    pub ambushes: u64,
    /// Replicas of topics that administrators have made.
    pub replicas: u64,
    /// How often two replicas of a partition lost committed records at once.
    pub double_losses: u64,
    /// Messages that were lost because a client reached only some brokers.
    pub client_messages_cut: u64,
    /// Nodes that use another `min.insync.replicas` than the one in their file.
    pub overruled_files: u64,
    /// Records that did not count as synced after the crash that followed the last write.
    pub recovered_unsynced: u64,
    /// The command that runs it again.
    pub replay: String,
    /// What clients asked and learnt.
    pub history: Vec<ottla_verify::Event>,
}

/// Runs a seed of a family; with `trace` it tells what happens on standard error.
pub fn run(family: Family, seed: u64, fault: Fault, trace: bool) -> Outcome {
    let plan = Plan::of(family, seed);
    let ambush = plan.ambush.map(|ambush| AmbushState::new(ambush, plan.places_at()));
    Run { cluster: Cluster::new(plan, fault, trace), troubles: Troubles::default(), ambush, events: 0 }.run()
}

/// A cluster, and those that make trouble for it.
struct Run {
    cluster: Cluster,
    troubles: Troubles,
    ambush: Option<AmbushState>,
    events: u64,
}

impl Run {
    /// Runs to the end and judges.
    fn run(mut self) -> Outcome {
        if self.cluster.trace {
            eprintln!("{:?}", self.cluster.plan);
        }
        let faults_end_us = 5_000_000 + self.cluster.plan.fault_ms * 1_000;
        let writes_end_us = faults_end_us + 5_000_000;
        let mut next_look_us = 0;
        while let Some(event) = self.cluster.agenda.advance() {
            self.events += 1;
            if !self.cluster.is_mended && self.cluster.now_us() >= faults_end_us {
                self.cluster.mend();
            }
            self.cluster.clients.is_stopped |= self.cluster.now_us() >= writes_end_us;
            if let Some(transactors) = &mut self.cluster.transactors {
                transactors.is_stopped |= self.cluster.clients.is_stopped;
                if self.cluster.clients.is_stopped && self.cluster.clients.is_quiet() {
                    transactors.sources_stand_still();
                }
            }
            self.take(event);
            self.troubles.kill_all_after_the_last_write(&mut self.cluster);
            if self.cluster.judge.problem.is_some() {
                break;
            }
            if self.cluster.now_us() >= writes_end_us && self.cluster.now_us() >= next_look_us {
                next_look_us = self.cluster.now_us() + 500_000;
                let unrest = self.unrest();
                if unrest.is_none() {
                    break;
                }
                if self.cluster.now_us() >= writes_end_us + REST_US_MAX || self.events >= EVENTS_MAX {
                    let brokers: Vec<String> = self
                        .cluster
                        .brokers
                        .iter()
                        .map(|broker| broker.describe(self.cluster.now_us()))
                        .collect();
                    let state = format!("{}; {}", brokers.join("; "), self.cluster.quorum.describe());
                    self.cluster.judge.problem = unrest
                        .map(|unrest| format!("the mended cluster does not come to rest: {unrest}; {state}"));
                    break;
                }
            }
        }
        if self.cluster.judge.problem.is_none() {
            self.cluster.judge.problem = self.cluster.check_replicas(None);
        }
        self.judge()
    }

    fn take(&mut self, event: Event) {
        let cluster = &mut self.cluster;
        match event {
            Event::Ambush => {
                if let Some(ambush) = &mut self.ambush {
                    ambush.go_on(cluster);
                }
            }
            Event::Trouble if !cluster.is_mended => {
                self.troubles.make_trouble(cluster);
                let pause = cluster.trouble.between(1, 2 * cluster.plan.fault_pause_ms) * 1_000;
                cluster.schedule(pause, Event::Trouble);
            }
            Event::Cure(cure) => self.troubles.cure(cluster, cure),
            event => cluster.take(event),
        }
    }

    /// What is not yet as it should be at rest.
    fn unrest(&self) -> Option<String> {
        if !self.cluster.clients.is_quiet() {
            return Some(self.cluster.clients.describe_waiting());
        }
        if let Some(transactors) =
            self.cluster.transactors.as_ref().filter(|transactors| !transactors.is_quiet())
        {
            return Some(transactors.describe_waiting());
        }
        if let Some(hanging) = self.cluster.judge.oracle.hanging() {
            return Some(format!("I65: {hanging}"));
        }
        let image = self.cluster.quorum.latest();
        let mut ends = Vec::new();
        for index in 0..self.cluster.plan.all_partitions() {
            let partition = metadata::partition(image, index)?;
            let Some(leader) = partition.leader else {
                return Some(format!("partition {index} has no leader"));
            };
            if partition.isr.len() < partition.replicas.len() {
                return Some(format!("partition {index}: not all in sync: {partition:?}"));
            }
            let leader =
                self.cluster.brokers[at(leader.0)].partitions.get(&index).map(|found| &found.replica);
            let Some(leader) = leader else {
                return Some(format!("partition {index}: its leader has no replica"));
            };
            let end = leader.log.end();
            for id in &partition.replicas {
                let replica =
                    self.cluster.brokers[at(id.0)].partitions.get(&index).map(|found| &found.replica);
                let is_same = replica.is_some_and(|replica| {
                    replica.machine.high_watermark() == end
                        && replica.log.slice(0, replica.log.end()) == leader.log.slice(0, end)
                });
                if !is_same {
                    return Some(format!("partition {index}: broker {id} is not where its leader is"));
                }
            }
            ends.push(end);
        }
        (!self.cluster.clients.have_read_to(&ends)).then(|| "consumers have not read to the end".to_owned())
    }

    fn ends(&self) -> Vec<i64> {
        let image = self.cluster.quorum.latest();
        let end = |index: i32| {
            let leader = metadata::partition(image, index)?.leader?;
            Some(self.cluster.brokers[at(leader.0)].partitions.get(&index)?.replica.log.end())
        };
        (0..self.cluster.plan.partitions).map(|index| end(index).unwrap_or(0)).collect()
    }

    /// As the checker is to see the partitions: what is copied, and the copies.
    fn topics(&self) -> Vec<Topic> {
        let topic = |name: &str, partitions: i32| Topic {
            name: name.to_owned(),
            partitions: partitions.unsigned_abs(),
        };
        let mut topics = vec![topic(metadata::TOPIC, self.cluster.plan.sources())];
        if self.cluster.plan.copies {
            topics.push(topic("copies", self.cluster.plan.partitions - self.cluster.plan.sources()));
        }
        topics
    }

    /// Among so many faults that not one transaction was committed: nothing is proven, which is no fault.
    fn has_hardly_run(&self) -> bool {
        self.cluster.plan.transactions.is_some() && self.cluster.judge.oracle.counts().0 == 0
    }

    fn judge(mut self) -> Outcome {
        let header = Header {
            version: VERSION,
            topics: self.topics(),
            idempotent: self.cluster.plan.idempotent,
            transactions: self.cluster.plan.transactions.is_some(),
            copies: false,
            seed: self.cluster.plan.seed,
            started_ms: 0,
        };
        let mut history = vec![ottla_verify::Event::History(header)];
        history.append(&mut self.cluster.clients.history);
        if self.cluster.judge.problem.is_none() {
            if self.cluster.plan.copies {
                history.push(ottla_verify::Event::Drained { t: self.cluster.now_us() });
            }
            history.push(ottla_verify::Event::Final { t: self.cluster.now_us(), ends: self.ends() });
        }
        let report = check(&history);
        let problem = self.cluster.judge.problem.clone().or_else(|| match &report {
            Err(error) => Some(format!("the history cannot be checked: {error}")),
            Ok(report) => verdict(report, self.cluster.plan.idempotent, self.has_hardly_run()),
        });
        let leader_changes = (0..self.cluster.plan.partitions)
            .filter_map(|index| metadata::partition(self.cluster.quorum.latest(), index))
            .map(|partition| i64::from(partition.leader_epoch.0))
            .sum();
        let files = self.cluster.nodes().into_iter().map(|node| self.cluster.plan.minimum_in_file(node));
        let overruled =
            files.filter(|in_file| metadata::minimum(self.cluster.quorum.latest(), *in_file) != *in_file);
        let ambushes = self.ambush.as_ref().map_or(0, |ambush| ambush.sprung);
        Outcome {
            seed: self.cluster.plan.seed,
            problem,
            report: report.ok(),
            events: self.events,
            transactions: self.cluster.judge.oracle.counts(),
            replay: self.cluster.plan.replay(),
            replicas: self
                .cluster
                .administrators
                .as_ref()
                .map_or(0, |administrators| administrators.replicas),
            ambushes,
            acknowledged: self.cluster.clients.acknowledged
                + self.cluster.transactors.as_ref().map_or(0, |transactors| transactors.acknowledged),
            troubles: self.troubles.count + ambushes,
            elections: self.cluster.quorum.elections,
            truncations: self.cluster.brokers.iter().map(|broker| broker.truncations).sum(),
            lost: self.cluster.network.lost,
            double_losses: self.troubles.double_losses,
            client_messages_cut: self.cluster.network.client_messages_cut,
            overruled_files: overruled.count() as u64,
            recovered_unsynced: self.troubles.recovered_unsynced.unwrap_or(0),
            leader_changes,
            simulated_ms: self.cluster.now_us() / 1_000,
            history,
        }
    }
}

fn check(history: &[ottla_verify::Event]) -> Result<Report, ottla_verify::HistoryError> {
    let mut checker = Checker::new(&history[0])?;
    for event in &history[1..] {
        checker.take(event)?;
    }
    Ok(checker.finish())
}

/// Every invariant must be proven, but the one that plain producers are not promised.
fn verdict(report: &Report, idempotent: bool, has_hardly_run: bool) -> Option<String> {
    let is_bad = |verdict: &&Verdict| match verdict.state {
        State::Held => false,
        State::Refuted => idempotent || verdict.invariant != Invariant::NoDuplicates,
        State::Unproven => !has_hardly_run && (idempotent || verdict.invariant != Invariant::NoDuplicates),
    };
    let tell = |verdict: &Verdict| {
        format!("{:?} {:?}: {}", verdict.invariant, verdict.state, verdict.examples.join("; "))
    };
    report.verdicts.iter().find(is_bad).map(tell)
}
