//! Chooses the parameters of a run from its seed: the size of the cluster, its settings, and how bad the network and the disks
//! are.

use super::network::{CONTROLLERS, Node};
use super::random::Random;

/// The shape of one run. All times are of the simulated clock.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The kind of run.
    pub family: Family,
    /// Of everything.
    pub seed: u64,
    /// 3 or 5.
    pub brokers: i32,
    /// 1 or 3.
    pub controllers: usize,
    /// Of the topic; each has three replicas.
    pub partitions: i32,
    /// `min.insync.replicas`.
    pub min_insync_replicas: usize,
    /// `flush.messages=1`.
    pub synced_only: bool,
    /// Producers are idempotent and send again; else each record is sent once.
    pub idempotent: bool,
    /// Records of one producer and partition on their way at once.
    pub in_flight_max: usize,
    /// Producers.
    pub producers: u32,
    /// Consumers; each reads all partitions.
    pub consumers: u32,
    /// Consumers may read from followers.
    pub follower_reads: bool,
    /// `replica.lag.time.max.ms`.
    pub lag_ms_max: u64,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// How long faults go on, in milliseconds.
    pub fault_ms: u64,
    /// Between two faults on average, in milliseconds.
    pub fault_pause_ms: u64,
    /// Of a message on its way, in microseconds.
    pub delay_us: (u64, u64),
    /// Messages lost, per thousand.
    pub loss: u64,
    /// Which kinds of fault happen, by their weights.
    pub weights: Vec<(Trouble, u64)>,
    /// Producers are transactional.
    pub transactions: Option<Transactions>,
    /// Disks lose data: logs are compared before a replica that was down can lead.
    pub failing_disks: bool,
    /// Partitions that committed offsets are kept in: one, or none.
    pub offsets: i32,
    /// Administrators make, change and delete topics.
    pub administrators: bool,
    /// What is laid.
    pub ambush: Option<Ambush>,
    /// Transactions copy the first half of the partitions to the second, each one to another, by a group's offsets.
    pub copies: bool,
}

/// Of transactional producers.
#[derive(Debug, Clone)]
pub struct Transactions {
    /// Transactional ids.
    pub ids: usize,
    /// Partitions of the coordinators' log: they come behind those of the topic.
    pub coordinators: i32,
    /// Transactions version 2 (KIP-890), or classic ones.
    pub is_version_2: bool,
    /// A transaction that is open for longer is aborted.
    pub timeout_ms: i32,
    /// How often a process is replaced by another: so many of a thousand transactions.
    pub successors: u64,
    /// How often a process takes a record for unsent that is written, and gives its sequence to the next one: so many of a thousand.
    pub forgotten: u64,
}

/// What kind of run a seed is of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// Random faults, plain and idempotent producers.
    Plain,
    /// Random faults, transactional producers.
    Transactions,
    /// Processes that end together, machines that lose what was not synced, disks that are replaced.
    Disks,
    /// Random faults, committed offsets.
    Groups,
    /// Topics that come and go while processes end.
    Administrators,
    /// Random faults, transactions that consume, transform and produce.
    Copies,
    /// Random faults, producers that use sequences again after a time-out.
    Reuse,
    /// Two machines lose power at once, without `flush.messages=1`.
    Outages,
    /// Random faults, and clients that reach only some brokers.
    Clients,
    /// Each node has its own `min.insync.replicas` in its properties file.
    Properties,
    /// With `flush.messages=1`, all brokers are killed after the last write.
    Recovery,
    /// Transactions, and all brokers are killed when the cluster has come to rest.
    Restart,
    /// An ambush.
    Ambush(Ambush),
}

impl Family {
    /// All of them.
    pub fn all() -> Vec<Self> {
        let ambushes = Ambush::ALL.into_iter().map(Self::Ambush);
        let random = [
            Self::Plain,
            Self::Transactions,
            Self::Disks,
            Self::Groups,
            Self::Administrators,
            Self::Copies,
            Self::Reuse,
            Self::Outages,
            Self::Clients,
            Self::Properties,
            Self::Recovery,
            Self::Restart,
        ];
        random.into_iter().chain(ambushes).collect()
    }

    /// As it is written in commands.
    pub fn name(self) -> String {
        match self {
            Self::Plain => "plain".to_owned(),
            Self::Transactions => "transactions".to_owned(),
            Self::Disks => "disks".to_owned(),
            Self::Groups => "groups".to_owned(),
            Self::Administrators => "administrators".to_owned(),
            Self::Copies => "copies".to_owned(),
            Self::Reuse => "reuse".to_owned(),
            Self::Outages => "outages".to_owned(),
            Self::Clients => "clients".to_owned(),
            Self::Properties => "properties".to_owned(),
            Self::Recovery => "recovery".to_owned(),
            Self::Restart => "restart".to_owned(),
            Self::Ambush(ambush) => format!("{ambush:?}").to_lowercase(),
        }
    }
}

/// What is laid; `scripts.rs` has the moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ambush {
    /// See the scripts.
    Deposed,
    /// See the scripts.
    Overslept,
    /// See the scripts.
    Relapse,
    /// See the scripts.
    Echo,
    /// See the scripts.
    Wiped,
    /// See the scripts.
    LateFetch,
    /// See the scripts.
    LateMarker,
    /// See the scripts.
    Handover,
    /// See the scripts.
    Farewell,
    /// See the scripts.
    Undecided,
    /// See the scripts.
    Latecomer,
    /// See the scripts.
    Lonely,
}

impl Ambush {
    /// All of them.
    pub const ALL: [Self; 12] = [
        Self::Deposed,
        Self::Overslept,
        Self::Relapse,
        Self::Echo,
        Self::Wiped,
        Self::LateFetch,
        Self::LateMarker,
        Self::Handover,
        Self::Farewell,
        Self::Undecided,
        Self::Latecomer,
        Self::Lonely,
    ];

    /// Whether it is laid for the partition of committed offsets.
    pub(crate) fn is_of_groups(self) -> bool {
        matches!(self, Self::Handover | Self::Farewell)
    }
}

/// Kinds of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// kill -9 of a broker.
    Kill,
    /// kill -9 of all brokers at once.
    KillAll,
    /// A broker's machine loses power.
    PowerLoss,
    /// All machines of brokers lose power (`flush.messages=1` only).
    PowerLossOfAll,
    /// SIGTERM.
    CleanStop,
    /// SIGSTOP for a while.
    Pause,
    /// One node is cut off from all.
    Isolate,
    /// One direction between two nodes is cut.
    OneWay,
    /// The nodes fall into two halves.
    Split,
    /// A disk is slow for a while.
    SlowDisk,
    /// Messages are slow, or lost, for a while.
    BadNetwork,
    /// A controller's process ends.
    KillController,
    /// Leadership goes back to the preferred leaders.
    Rebalance,
    /// All processes of brokers end at once, and one machine loses what it had not synced.
    KillAllAndWoundOne,
    /// All processes of brokers end at once, and one of them comes back with an empty disk.
    KillAllAndEmptyOne,
    /// A broker's disk is replaced by an empty one.
    EmptyDisk,
    /// Two machines lose power at once. The other brokers keep their records, but may be killed.
    PowerLossOfTwo,
    /// Some clients are cut off from some brokers.
    CutClients,
}

const ALL: [Trouble; 13] = [
    Trouble::Kill,
    Trouble::KillAll,
    Trouble::PowerLoss,
    Trouble::PowerLossOfAll,
    Trouble::CleanStop,
    Trouble::Pause,
    Trouble::Isolate,
    Trouble::OneWay,
    Trouble::Split,
    Trouble::SlowDisk,
    Trouble::BadNetwork,
    Trouble::KillController,
    Trouble::Rebalance,
];

impl Plan {
    /// The plan of a seed: sizes, settings and the distribution of faults are all drawn from it.
    pub fn of(family: Family, seed: u64) -> Self {
        let plan = Self { family, ..Self::plain(seed) };
        match family {
            Family::Plain => plan,
            Family::Transactions => plan.with_transactions(),
            Family::Disks => plan.with_failing_disks(),
            Family::Groups => Self { offsets: 1, ..plan },
            Family::Administrators => plan.with_administrators(),
            Family::Copies => plan.with_transactions().with_copies(),
            Family::Reuse => plan.with_transactions().with_forgotten_records(),
            Family::Outages => plan.with_outages(),
            Family::Clients if seed % 2 == 1 => plan.with_transactions().with_cut_clients(),
            Family::Clients => plan.with_cut_clients(),
            Family::Properties => plan.with_shrinking_isr(),
            Family::Recovery => Self {
                synced_only: true,
                fault_ms: 5_000,
                weights: vec![(Trouble::Kill, 1)],
                ..plan.with_failing_disks()
            },
            Family::Restart => {
                Self { fault_ms: 2_000, weights: Vec::new(), ..plan.with_failing_disks().with_transactions() }
            }
            Family::Ambush(ambush @ (Ambush::LateMarker | Ambush::Undecided)) => {
                let plan = plan.with_ambush(ambush).with_transactions().with_steady_producers();
                // A late marker takes less than a second.
                Self { fault_ms: if ambush == Ambush::LateMarker { 4_000 } else { plan.fault_ms }, ..plan }
            }
            // On a slow network, several batches of a producer are on their way when the ISR is large enough again.
            Family::Ambush(Ambush::Lonely) => {
                Self { partitions: 3, delay_us: (1_000, 40_000), ..plan.with_ambush(Ambush::Lonely) }
            }
            Family::Ambush(Ambush::Latecomer) => plan.with_failing_disks().with_ambush(Ambush::Latecomer),
            // Leases are longer than the time that a follower may lag: a follower that does not fetch leaves the ISR before its
            // lease ends.
            Family::Ambush(ambush) if ambush.is_of_groups() => {
                Self { offsets: 1, lag_ms_max: 500, session_timeout_ms: 6_000, ..plan.with_ambush(ambush) }
            }
            Family::Ambush(ambush) => plan.with_ambush(ambush),
        }
    }

    /// Partitions of the topic that plain producers write to: the first ones.
    pub fn sources(&self) -> i32 {
        if self.copies { self.partitions / 2 } else { self.partitions }
    }

    /// Of the topic and of the coordinators' logs.
    pub fn all_partitions(&self) -> i32 {
        self.places_at() + self.offsets
    }

    /// The partition of committed offsets, if there is one: the last.
    pub fn places_at(&self) -> i32 {
        self.partitions + self.transactions.as_ref().map_or(0, |transactions| transactions.coordinators)
    }

    /// Whether the properties files of the nodes differ.
    pub fn has_different_files(&self) -> bool {
        matches!(self.family, Family::Properties | Family::Ambush(Ambush::Lonely))
    }

    /// `min.insync.replicas` in a node's properties file. The first controller creates the cluster, so its value counts.
    pub fn minimum_in_file(&self, node: Node) -> usize {
        if !self.has_different_files() || node == CONTROLLERS {
            return self.min_insync_replicas;
        }
        let mut random = Random::new(self.seed, 1_000 + u64::from(node.unsigned_abs()));
        usize::try_from(random.between(1, 3)).unwrap_or(1)
    }

    /// The command that runs it again.
    pub fn replay(&self) -> String {
        format!(
            "cargo run --release -p ottla-simulation --features seams -- --family {} --seed {} --trace",
            self.family.name(),
            self.seed
        )
    }

    fn with_transactions(self) -> Self {
        let mut random = Random::new(self.seed, 7);
        let transactions = Transactions {
            ids: usize::try_from(random.between(1, 3)).unwrap_or(1),
            coordinators: i32::try_from(random.between(1, 2)).unwrap_or(1),
            is_version_2: random.chance(700),
            timeout_ms: i32::try_from(random.between(2_000, 10_000)).unwrap_or(5_000),
            successors: random.between(0, 120),
            forgotten: 0,
        };
        Self { idempotent: true, producers: 0, transactions: Some(transactions), ..self }
    }

    fn with_copies(self) -> Self {
        let sources = self.partitions.min(2);
        let ids = usize::try_from(sources).unwrap_or(1);
        let transactions = self.transactions.map(|transactions| Transactions { ids, ..transactions });
        Self { partitions: 2 * sources, producers: 2, offsets: 1, copies: true, transactions, ..self }
    }

    /// If each transaction has its own epoch, sequence numbers always start again.
    fn with_forgotten_records(self) -> Self {
        let classic = |transactions| Transactions { is_version_2: false, forgotten: 100, ..transactions };
        Self { transactions: self.transactions.map(classic), ..self }
    }

    fn with_failing_disks(self) -> Self {
        let weights = vec![
            (Trouble::Kill, 2),
            (Trouble::KillAll, 1),
            (Trouble::CleanStop, 2),
            (Trouble::Isolate, 2),
            (Trouble::KillController, 1),
            (Trouble::KillAllAndWoundOne, 4),
            (Trouble::KillAllAndEmptyOne, 4),
            (Trouble::EmptyDisk, 4),
        ];
        Self { synced_only: false, failing_disks: true, weights, ..self }
    }

    fn with_outages(self) -> Self {
        let weights = vec![
            (Trouble::Kill, 1),
            (Trouble::CleanStop, 1),
            (Trouble::Isolate, 2),
            (Trouble::KillController, 1),
            (Trouble::PowerLossOfTwo, 8),
        ];
        Self { weights, ..self.with_failing_disks() }
    }

    /// Half of all faults cut off clients.
    fn with_cut_clients(mut self) -> Self {
        let others: u64 = self.weights.iter().map(|(_, weight)| weight).sum();
        self.weights.push((Trouble::CutClients, others.max(1)));
        Self { offsets: 1, ..self }
    }

    /// The minimum matters when a leader loses its followers and then fails itself.
    fn with_shrinking_isr(self) -> Self {
        let weights = vec![
            (Trouble::Kill, 2),
            (Trouble::Pause, 3),
            (Trouble::Isolate, 3),
            (Trouble::Split, 1),
            (Trouble::KillController, 1),
        ];
        Self {
            brokers: 3,
            fault_pause_ms: self.fault_pause_ms.min(1_500),
            weights,
            ..self.with_failing_disks()
        }
    }

    fn with_administrators(self) -> Self {
        let weights = vec![
            (Trouble::Kill, 6),
            (Trouble::KillAll, 1),
            (Trouble::CleanStop, 4),
            (Trouble::Pause, 1),
            (Trouble::Isolate, 1),
            (Trouble::OneWay, 3),
            (Trouble::SlowDisk, 1),
            (Trouble::KillController, 2),
        ];
        Self { administrators: true, fault_pause_ms: self.fault_pause_ms.min(1_500), weights, ..self }
    }

    /// No process is replaced, and each transaction has an epoch of its own.
    fn with_steady_producers(self) -> Self {
        let steady = |transactions| Transactions {
            is_version_2: true,
            successors: 0,
            timeout_ms: 10_000,
            coordinators: 1,
            ..transactions
        };
        Self { transactions: self.transactions.map(steady), ..self }
    }

    fn with_ambush(self, ambush: Ambush) -> Self {
        let mut random = Random::new(self.seed, 9);
        Self {
            brokers: 3,
            controllers: 3,
            synced_only: false,
            idempotent: true,
            in_flight_max: 5,
            producers: 4,
            // Who is behind for a moment stays in the ISR.
            lag_ms_max: random.between(3_000, 5_000),
            session_timeout_ms: random.between(1_500, 2_500),
            fault_ms: random.between(25_000, 35_000),
            loss: 0,
            weights: Vec::new(),
            ambush: Some(ambush),
            ..self
        }
    }

    fn plain(seed: u64) -> Self {
        let mut random = Random::new(seed, 1);
        let synced_only = random.chance(250);
        let mut weights = Vec::new();
        for trouble in ALL {
            // Some kinds not at all, some often.
            let weight = if random.chance(350) { 0 } else { random.between(1, 10) };
            let is_allowed = synced_only || trouble != Trouble::PowerLossOfAll;
            if is_allowed && weight > 0 {
                weights.push((trouble, weight));
            }
        }
        let idempotent = random.chance(750);
        Self {
            family: Family::Plain,
            seed,
            brokers: if random.chance(250) { 5 } else { 3 },
            controllers: if random.chance(150) { 1 } else { 3 },
            partitions: i32::try_from(random.between(1, 3)).unwrap_or(1),
            min_insync_replicas: 2,
            synced_only,
            idempotent,
            in_flight_max: if idempotent { usize::try_from(random.between(1, 5)).unwrap_or(1) } else { 1 },
            producers: 2,
            consumers: 2,
            follower_reads: random.chance(300),
            lag_ms_max: random.between(500, 4_000),
            session_timeout_ms: random.between(1_500, 6_000),
            fault_ms: random.between(10_000, 40_000),
            fault_pause_ms: random.between(500, 5_000),
            delay_us: (random.between(50, 500), random.between(500, 20_000)),
            loss: if random.chance(500) { 0 } else { random.between(1, 30) },
            weights,
            transactions: None,
            failing_disks: false,
            offsets: 0,
            administrators: false,
            ambush: None,
            copies: false,
        }
    }
}
