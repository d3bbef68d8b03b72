//! One run from its start to its report: a time with faults, the repair, and the checks when the cluster has become quiet.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use ottla_link::simulation;
use ottla_metadata::election::NEW_BEGINNING_EPOCHS;
use ottla_verify::{Checker, Header, Invariant, Report, State, Topic, VERSION, Verdict};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::ambush::AmbushState;
use super::host::{Host, Seams};
use super::message::Message;
use super::plan::{Family, Plan};
use super::trouble::Troubles;
use super::{Cluster, Event, at, system};
use crate::fault::Fault;
use crate::metadata;

/// How long the mended cluster may take to come to rest.
const REST_US_MAX: u64 = 60_000_000;
/// Events of one run; more mean that something goes round and round.
const EVENTS_MAX: u64 = 1_000_000;
/// How often a quiet cluster is looked at.
const LOOK_US: u64 = 500_000;
/// After so many looks at a cluster that is at rest, its high watermarks are in the checkpoints.
const LOOKS_BEFORE_RESTART: u32 = 6;
/// In real time. A seed that takes longer hangs.
const TIME_LIMIT: Duration = Duration::from_secs(600);

/// What became of a run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// Of the run.
    pub seed: u64,
    /// What was broken; none: nothing.
    pub problem: Option<String>,
    /// Committed offsets that clients were told.
    pub offsets_told: u64,
    /// Records that were copied in transactions, and the transactions that clients know to be committed.
    pub transformed: (u64, u64),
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
    /// A hash of the history and of all that brokers have sent each other, with its times.
    pub fingerprint: u64,
    /// What clients asked and learnt. [`run_apart`] leaves it out.
    #[serde(skip)]
    pub history: Vec<ottla_verify::Event>,
}

/// Runs a seed in a process of its own. `binary` is `ottla-simulation`. If that crashes or hangs, the outcome only has the problem.
pub fn run_apart(binary: &Path, family: Family, seed: u64, fault: Fault) -> Outcome {
    // A process that is killed cannot remove its files.
    let folder = new_folder(None);
    let create = |name: &str| File::create(folder.path().join(name)).expect("cannot create a file");
    let read = |name: &str| fs::read(folder.path().join(name)).expect("cannot read a file");
    let arguments =
        ["--json", "--family", &family.name(), "--seed", &seed.to_string(), "--fault", &format!("{fault:?}")];
    let mut command = Command::new(binary);
    command
        .args(arguments)
        .arg("--folder")
        .arg(folder.path())
        .stdout(create("stdout"))
        .stderr(create("stderr"));
    let status = wait_or_kill(command.spawn().expect("cannot start the simulation"));
    serde_json::from_slice(&read("stdout")).unwrap_or_else(|_| {
        let end = match status {
            Some(status) => format!("ended with {status}"),
            None => format!("was killed after {} s", TIME_LIMIT.as_secs()),
        };
        let problem = format!("the simulation {end}: {}", String::from_utf8_lossy(&read("stderr")));
        Outcome {
            seed,
            problem: Some(problem),
            replay: Plan::of(family, seed).replay(),
            ..Outcome::default()
        }
    })
}

/// `None`: it has reached the time limit.
fn wait_or_kill(mut child: Child) -> Option<ExitStatus> {
    let began = Instant::now();
    while began.elapsed() < TIME_LIMIT {
        if let Some(status) = child.try_wait().expect("cannot wait for the simulation") {
            return Some(status);
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    child.kill().and_then(|()| child.wait()).expect("cannot end the simulation");
    None
}

/// Without a parent, it is in memory if possible.
fn new_folder(parent: Option<&Path>) -> TempDir {
    let prefix = "ottla-simulation-";
    TempDir::with_prefix_in(prefix, parent.unwrap_or(Path::new("/dev/shm")))
        .or_else(|_| TempDir::with_prefix(prefix))
        .expect("cannot create a folder")
}

/// Runs a seed of a family; with `trace` it tells what happens on standard error. The brokers' disks lie below `folder`, if there is one.
/// This takes the whole process over, see [`system`].
pub fn run(family: Family, seed: u64, fault: Fault, trace: bool, folder: Option<&Path>) -> Outcome {
    let disks = new_folder(folder);
    // With relative paths, no broker sees the folder's random name.
    std::env::set_current_dir(&disks).expect("cannot enter the folder");
    let seams = Box::leak(Box::new(Seams { broken_rule: fault.broken_rule() }));
    assert!(simulation::install(seams), "simulated clusters need `--features seams`");
    assert!(system::take_over(seed), "simulated clusters need Linux with a dynamically linked C library");
    let plan = Plan::of(family, seed);
    let ambush = plan.ambush.map(|ambush| AmbushState::new(ambush, &plan));
    let cluster = Cluster::new(plan, fault, trace);
    let mut run =
        Run { cluster, troubles: Troubles::default(), ambush, events: 0, fingerprint: DefaultHasher::new() };
    run.go_to_the_end();
    run.outcome()
}

/// A cluster, and those that make trouble for it.
struct Run {
    cluster: Cluster,
    troubles: Troubles,
    ambush: Option<AmbushState>,
    events: u64,
    fingerprint: DefaultHasher,
}

impl Run {
    /// Runs until the mended cluster is at rest, or a rule is broken.
    fn go_to_the_end(&mut self) {
        if self.cluster.trace {
            eprintln!("{:?}", self.cluster.plan);
        }
        let faults_end_us = 5_000_000 + self.cluster.plan.fault_ms * 1_000;
        let writes_end_us = faults_end_us + 5_000_000;
        let mut next_look_us = writes_end_us;
        let mut looks_left =
            if self.cluster.plan.family == Family::Restart { LOOKS_BEFORE_RESTART } else { 0 };
        while self.cluster.judge.problem.is_none()
            && let Some(event) = self.cluster.agenda.advance()
        {
            let cluster = &mut self.cluster;
            let now_us = cluster.now_us();
            if !cluster.is_mended && now_us >= faults_end_us {
                cluster.mend();
            }
            cluster.clients.is_stopped |= now_us >= writes_end_us;
            if let Some(transactors) = &mut cluster.transactors {
                transactors.is_stopped |= cluster.clients.is_stopped;
                if cluster.clients.is_stopped && cluster.clients.is_quiet() {
                    transactors.sources_stand_still();
                }
            }
            self.take(event);
            let cluster = &mut self.cluster;
            self.troubles.kill_all_after_the_last_write(cluster);
            if now_us < next_look_us {
                continue;
            }
            next_look_us = now_us + LOOK_US;
            match cluster.unrest() {
                None if looks_left == 0 => {
                    let compared = cluster.compare_logs();
                    cluster.judge.note(compared);
                    return (1..=cluster.plan.brokers).for_each(|id| cluster.check_replicas(id));
                }
                None => {
                    looks_left -= 1;
                    if looks_left == 0 {
                        (1..=cluster.plan.brokers).for_each(|id| cluster.kill(id, false));
                    }
                }
                Some(unrest) if now_us >= writes_end_us + REST_US_MAX || self.events >= EVENTS_MAX => {
                    let brokers: Vec<String> = cluster.brokers.iter().map(Host::describe).collect();
                    let state = format!("{}; {}", brokers.join("; "), cluster.quorum.describe());
                    cluster
                        .judge
                        .note(Err(format!("the mended cluster does not come to rest: {unrest}; {state}")));
                }
                Some(_) => {}
            }
        }
    }

    fn take(&mut self, event: Event) {
        let cluster = &mut self.cluster;
        self.events += 1;
        if let Event::Deliver { message, .. } = &event
            && let Message::Request { frame, .. } | Message::Response { frame, .. } = &**message
        {
            (cluster.now_us(), frame).hash(&mut self.fingerprint);
        }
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

    fn outcome(mut self) -> Outcome {
        let cluster = &mut self.cluster;
        let (plan, image) = (&cluster.plan, cluster.quorum.latest());
        let mut history = vec![ottla_verify::Event::History(header(plan))];
        history.append(&mut cluster.clients.history);
        if cluster.judge.problem.is_none() {
            let t = cluster.now_us();
            history.extend(plan.copies.then_some(ottla_verify::Event::Drained { t }));
            history.push(ottla_verify::Event::Final { t, ends: cluster.judge.ends(plan.partitions) });
        }
        let report = check(&history);
        // Among so many faults that not one transaction was committed: nothing is proven, which is no fault.
        let has_hardly_run = plan.transactions.is_some() && cluster.judge.oracle.counts().0 == 0;
        let problem = cluster.judge.problem.take().or_else(|| match &report {
            Err(error) => Some(format!("the history cannot be checked: {error}")),
            Ok(report) => verdict(report, plan.idempotent, has_hardly_run),
        });
        let counts = report.map(|report| report.counts).unwrap_or_default();
        let partitions = (0..plan.partitions).filter_map(|index| metadata::partition(image, index));
        let files = cluster.nodes().into_iter().map(|node| plan.minimum_in_file(node));
        let ambushes = self.ambush.map_or(0, |ambush| ambush.sprung);
        serde_json::to_vec(&history).unwrap_or_default().hash(&mut self.fingerprint);
        Outcome {
            seed: plan.seed,
            problem,
            offsets_told: counts.offsets_told,
            transformed: (counts.transformed, counts.transactions_committed),
            events: self.events,
            transactions: cluster.judge.oracle.counts(),
            replay: plan.replay(),
            replicas: cluster.administrators.as_ref().map_or(0, |administrators| administrators.replicas),
            ambushes,
            acknowledged: cluster.clients.acknowledged
                + cluster.transactors.as_ref().map_or(0, |all| all.acknowledged),
            troubles: self.troubles.count + ambushes,
            elections: cluster.quorum.elections,
            truncations: cluster.brokers.iter().map(Host::truncations).sum(),
            lost: cluster.network.lost,
            double_losses: self.troubles.double_losses,
            client_messages_cut: cluster.network.client_messages_cut,
            overruled_files: files.filter(|in_file| metadata::minimum(image, *in_file) != *in_file).count()
                as u64,
            recovered_unsynced: self.troubles.recovered_unsynced.unwrap_or(0),
            leader_changes: partitions
                .map(|partition| partition.leader_epoch.0)
                .map(|epoch| i64::from(epoch / NEW_BEGINNING_EPOCHS + epoch % NEW_BEGINNING_EPOCHS))
                .sum(),
            simulated_ms: cluster.now_us() / 1_000,
            fingerprint: self.fingerprint.finish(),
            history,
        }
    }
}

impl Cluster {
    /// I50: at rest, every replica has exactly what was committed. The judge reads each record only once, and would miss a later change.
    fn compare_logs(&self) -> Result<(), String> {
        for (index, committed) in (0..).zip(&self.judge.committed) {
            let Some(partition) = metadata::partition(self.quorum.latest(), index) else { continue };
            for id in &partition.replicas {
                let log = self.brokers[at(id.0)].log_of(index);
                if log != *committed {
                    let offset =
                        log.iter().zip(committed).take_while(|(found, known)| found == known).count();
                    let (found, known) = (log.get(offset), committed.get(offset));
                    return Err(format!(
                        "I50: offset {offset} of partition {index} was committed as {known:?}; at rest, broker {id} has {found:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// What is not yet as it should be at rest.
    fn unrest(&self) -> Option<String> {
        if !self.clients.is_quiet() {
            return Some(self.clients.describe_waiting());
        }
        if let Some(transactors) = self.transactors.as_ref().filter(|transactors| !transactors.is_quiet()) {
            return Some(transactors.describe_waiting());
        }
        if let Some(hanging) = self.judge.oracle.hanging() {
            return Some(format!("I65: {hanging}"));
        }
        let ends = self.judge.ends(self.plan.all_partitions());
        for (index, end) in (0..).zip(&ends) {
            let partition = metadata::partition(self.quorum.latest(), index)?;
            if partition.leader.is_none() || partition.isr.len() < partition.replicas.len() {
                return Some(format!(
                    "partition {index} has no leader, or not all are in sync: {partition:?}"
                ));
            }
            for id in &partition.replicas {
                let view = self.brokers[at(id.0)].replica(index).map(|replica| replica.view());
                let offsets = view.map(|view| {
                    [view.last_stable_offset, view.high_watermark, view.log_end_offset].map(i64::from)
                });
                if offsets != Some([*end; 3]) {
                    return Some(format!(
                        "partition {index} is committed to {end}, but broker {id} has the stable offset, watermark and end {offsets:?}"
                    ));
                }
            }
        }
        (!self.clients.have_read_to(&ends)).then(|| "consumers have not read to the end".to_owned())
    }
}

/// The checker is to see two topics: what is copied, and the copies.
fn header(plan: &Plan) -> Header {
    let topic =
        |name: &str, partitions: i32| Topic { name: name.to_owned(), partitions: partitions.unsigned_abs() };
    let mut topics = vec![topic(metadata::TOPIC, plan.sources())];
    topics.extend(plan.copies.then(|| topic("copies", plan.partitions - plan.sources())));
    Header {
        version: VERSION,
        topics,
        idempotent: plan.idempotent,
        transactions: plan.transactions.is_some(),
        copies: false,
        seed: plan.seed,
        started_ms: 0,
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
