//! The replica of one partition on this broker: its log, its state machine and the requests that wait for it, behind one lock.
//!
//! A request takes the lock once for each of its parts and never holds it across an await. Answers that have become ready are
//! sent after the lock is free. The files next to this one contain what requests do with a partition: `appends`, `read`,
//! `delete_records`, `follow`.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwap;
use ottla_coordinator::transaction::ended::WrittenEnds;
use ottla_coordinator::transaction::verification::Verifications;
use ottla_link::{Clock, Lock};
use ottla_log::{Log, LogError, Remembered};
use ottla_metadata::image::PartitionImage;
use ottla_proto::tier::Recovered;
use ottla_replica::{Assignment, Effect, Effects, Input, PartitionMachine, Rivals};
use parking_lot::MutexGuard;
use uuid::Uuid;

use super::appends::{AckWait, is_lease_long_over};
use super::delete_records::LowWatermarkWait;
use super::directories::Damaged;
use super::durability::SyncWait;
use super::moves::Moving;
use super::refused::RefusedBatches;
use super::replication::directory_updates::Absence;
use super::rules::Rules;
use super::shared::{Following, IsrProposal, LogDir, PartitionId, ReplicaShared};
use super::tier::replica::{ReplicaTier, log_start};
use super::upkeep::Checkpointed;
use super::waiter::{FetchInterest, InterestKind, Wakes};
use crate::PartitionTraffic;

/// A question to the transaction coordinator that nobody came back to for so many milliseconds is forgotten.
const VERIFICATION_MS_MAX: i64 = 600_000;

thread_local! {
    /// What a step of a machine says is executed before the next one: a thread needs one list, kept for its capacity, and ten
    /// thousand idle partitions none.
    static EFFECTS: Cell<Effects> = const { Cell::new(Effects::new()) };
}

/// A fetch session that has this partition.
#[derive(Debug)]
pub(super) struct InterestEntry {
    pub(super) interest: Arc<FetchInterest>,
    pub(super) slot: u32,
}

/// What the lock guards.
#[derive(Debug)]
pub struct State {
    pub(crate) machine: PartitionMachine,
    /// None: it cannot be used, its directory is offline, or the replica was removed.
    pub log: Option<Box<Log>>,
    /// What this replica has in tiered storage. None: its topic does not use it.
    pub(crate) tier: Option<Box<ReplicaTier>>,
    /// What the checkpoints say about a log that exists but cannot be used.
    pub(super) unusable: Option<Checkpointed>,
    /// Where the log lies.
    pub log_dir: Arc<LogDir>,
    /// What the broker reports to the controller, so that another replica leads.
    absence: Option<Absence>,
    /// The log from before a move to another directory, and where it lies: it goes once the checkpoints there name the partition.
    pub(super) leaving: Option<(Box<Log>, Arc<LogDir>)>,
    /// The log was found without records that it had, and has not caught up since.
    pub(super) is_short: bool,
    /// The log was found after a crash with nothing flushed, and has not caught up since.
    pub(super) was_never_flushed: bool,
    /// The log stays closed and untouched until another replica is in sync.
    pub(super) damaged: Option<Box<Damaged>>,
    /// A copy of the log is being made in another directory.
    pub moving: Option<Arc<Moving>>,
    /// In order of offsets: appends are.
    pub(super) acks: VecDeque<AckWait>,
    /// Who waits for this replica's disk.
    pub(super) sync_waits: Vec<SyncWait>,
    /// Who waits for the followers to delete.
    pub(super) low_watermark_waits: Vec<LowWatermarkWait>,
    pub(super) interests: Vec<InterestEntry>,
    /// Transactions that the coordinator is asked about.
    pub(super) verifications: Verifications,
    /// Their weight.
    pub(super) counted_verifications: Remembered,
    /// Transactions that markers have ended.
    pub(super) ends: WrittenEnds,
    /// Batches that idempotent producers have to send again.
    pub(super) refused: RefusedBatches,
    /// When it last closed a small segment, or was opened; see `rolls.rs`.
    pub(super) early_roll_ms: u64,
    /// The log's end when it was last looked at whether somebody appends; -1: not yet.
    pub(super) end_seen: i64,
}

/// What a removed replica has on disk.
#[derive(Debug)]
pub struct Removed {
    /// None: there is none, or it could not be used.
    pub log: Option<Box<Log>>,
    /// Where it lies.
    pub log_dir: Arc<LogDir>,
    /// The log of before a move.
    pub leaving: Option<(Box<Log>, Arc<LogDir>)>,
}

/// One replica of one partition.
#[derive(Debug)]
pub struct Partition {
    id: PartitionId,
    topic: Arc<str>,
    pub(crate) shared: Arc<ReplicaShared>,
    rules: ArcSwap<Rules>,
    /// What the machine says, readable without the lock: a request to a follower is refused before it costs anything.
    leads: AtomicBool,
    deleted: AtomicBool,
    /// What went in and out.
    pub traffic: Arc<PartitionTraffic>,
    /// Wall clock of the last sync by `flush.ms`; `i64::MIN`: it was not looked at yet.
    pub(super) flushed_ms: AtomicI64,
    /// What the store had of it when this cluster took the place of a lost one.
    pub(crate) recovered: Option<Recovered>,
    state: Lock<State>,
}

impl Partition {
    /// A replica without a role.
    pub fn new(
        shared: Arc<ReplicaShared>,
        topic: Arc<str>,
        id: PartitionId,
        rules: Arc<Rules>,
        mut log: Option<Box<Log>>,
        log_dir: Arc<LogDir>,
        (checkpointed, recovered): (Option<Checkpointed>, Option<Recovered>),
    ) -> Self {
        let options = rules.machine_options(&shared.options);
        let tier =
            log.as_deref_mut().and_then(|log| ReplicaTier::open(log, rules.tier(), recovered.as_ref()));
        let high_watermark = log.as_ref().map_or(0, |log| {
            let known = checkpointed.map_or(0, |checkpointed| checkpointed.high_watermark);
            known.clamp(log.log_start_offset(), log.end_offset().max(log.log_start_offset()))
        });
        if let Some(log) = &mut log {
            // The machine tells of changes only: transactions that ended below are stable from the start.
            log.update_high_watermark(high_watermark);
        }
        let machine = PartitionMachine::new(shared.options.broker_id, options, high_watermark);
        let state = State {
            machine,
            unusable: checkpointed.filter(|_| log.is_none()),
            absence: (checkpointed.is_some() && log.is_none()).then_some(Absence::Lost),
            leaving: None,
            log,
            tier,
            log_dir,
            is_short: false,
            was_never_flushed: false,
            damaged: None,
            moving: None,
            acks: VecDeque::new(),
            sync_waits: Vec::new(),
            low_watermark_waits: Vec::new(),
            interests: Vec::new(),
            verifications: Verifications::default(),
            counted_verifications: Remembered::new(&super::transactions::VERIFICATIONS),
            ends: WrittenEnds::default(),
            refused: RefusedBatches::default(),
            early_roll_ms: shared.grant.clock().monotonic_ms(),
            end_seen: -1,
        };
        Self {
            id,
            topic,
            shared,
            rules: ArcSwap::new(rules),
            leads: AtomicBool::new(false),
            deleted: AtomicBool::new(false),
            traffic: Arc::default(),
            flushed_ms: AtomicI64::new(i64::MIN),
            recovered,
            state: Lock::new(state),
        }
    }

    /// The topic's name.
    pub fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    /// The topic's id.
    pub fn topic_id(&self) -> Uuid {
        self.id.topic_id
    }

    /// Its index in the topic.
    pub fn index(&self) -> i32 {
        self.id.index
    }

    /// Topic id and index.
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// Whether this replica leads; a hint that may be old by the time it is read.
    pub fn is_leader(&self) -> bool {
        self.leads.load(Ordering::Acquire)
    }

    /// Whether the replica was removed: look it up again.
    pub fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    /// Where its log lies.
    pub fn log_dir(&self) -> Arc<LogDir> {
        Arc::clone(&self.state.lock().log_dir)
    }

    /// The topic's settings.
    pub fn rules(&self) -> Arc<Rules> {
        self.rules.load_full()
    }

    pub(super) fn loaded_rules(&self) -> arc_swap::Guard<Arc<Rules>> {
        self.rules.load()
    }

    /// What all partitions share.
    pub fn shared(&self) -> &Arc<ReplicaShared> {
        &self.shared
    }

    /// Whether this broker leads in this epoch, and nobody else can lead at this moment.
    pub fn leads_undisputed(&self, leader_epoch: i32) -> bool {
        let leads = {
            let state = self.lock();
            state.machine.is_leader() && state.machine.leader_epoch() == leader_epoch
        };
        leads && self.shared.grant.is_undisputed()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// For work that can be left for the next time.
    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, State>> {
        self.state.try_lock()
    }

    /// Runs work under the lock, and then wakes those whom it names.
    pub(crate) fn locked<T>(&self, work: impl FnOnce(&mut State, &mut Wakes) -> T) -> T {
        let mut wakes = Wakes::default();
        let result = work(&mut self.state.lock(), &mut wakes);
        wakes.run();
        result
    }

    // --- steps of the machine ---

    /// Reports a fact to the machine and executes its effects, except wake-ups: those are the caller's, without the lock.
    pub fn step(&self, state: &mut State, input: Input, wakes: &mut Wakes) {
        let mut effects = EFFECTS.take();
        state.machine.step(self.shared.grant.now(), input, &mut effects);
        for effect in effects.drain(..) {
            self.execute(state, effect, wakes);
        }
        EFFECTS.set(effects);
    }

    fn execute(&self, state: &mut State, effect: Effect, wakes: &mut Wakes) {
        match effect {
            Effect::HighWatermarkAdvanced(high_watermark) => {
                Self::high_watermark_advanced(state, high_watermark, wakes);
            }
            Effect::ProposeIsr { isr, leader_epoch, partition_epoch } => {
                self.shared.isr_queue.push(IsrProposal { id: self.id, isr, leader_epoch, partition_epoch });
            }
            Effect::IsrShrunk(count) => self.shared.counters.isr_shrinks.add(count),
            Effect::IsrExpanded(count) => self.shared.counters.isr_expands.add(count),
            Effect::BecameLeader { leader_epoch, start_offset } => {
                self.leads.store(true, Ordering::Release);
                if let Some(log) = &mut state.log {
                    log.begin_leader_epoch(leader_epoch, start_offset);
                }
                tracing::debug!(topic = %self.topic, partition = self.id.index, leader_epoch, start_offset, "leads");
            }
            Effect::AskPredecessors => self.shared.predecessors.put(self.id, ()),
            Effect::LeadershipLost => {
                self.leads.store(false, Ordering::Release);
                state.verifications.clear();
                state.ends.clear();
                for wait in state.acks.drain(..) {
                    wakes.add_waiter(wait.waiter);
                }
                for wait in state.sync_waits.drain(..) {
                    wakes.add_waiter(wait.waiter);
                }
                for wait in state.low_watermark_waits.drain(..) {
                    wakes.add_waiter(wait.waiter);
                }
                Self::mark_all(state, wakes);
            }
            Effect::Follow { leader, leader_epoch } => {
                self.shared.following.push(Following { id: self.id, leader, leader_epoch });
                Self::mark_all(state, wakes);
            }
            Effect::StopFollowing => {
                self.shared.following.push(Following { id: self.id, leader: -1, leader_epoch: -1 });
                Self::mark_all(state, wakes);
            }
        }
    }

    fn high_watermark_advanced(state: &mut State, high_watermark: i64, wakes: &mut Wakes) {
        if let Some(log) = &mut state.log {
            log.update_high_watermark(high_watermark);
        }
        Self::release_acks(state, wakes);
        for entry in &state.interests {
            entry.interest.mark(entry.slot);
            if entry.interest.kind() == InterestKind::Consumer {
                wakes.add_interest(&entry.interest);
            }
        }
    }

    pub(crate) fn mark_all(state: &State, wakes: &mut Wakes) {
        for entry in &state.interests {
            entry.interest.mark(entry.slot);
            wakes.add_interest(&entry.interest);
        }
    }

    /// The log is longer: followers have something to fetch.
    pub(super) fn wake_followers(state: &State, wakes: &mut Wakes) {
        for entry in &state.interests {
            if entry.interest.kind() == InterestKind::Follower {
                entry.interest.mark(entry.slot);
                wakes.add_interest(&entry.interest);
            }
        }
    }

    /// An operation of the log has failed, and not because of the request. What that costs depends on the fault: the directory when
    /// the disk cannot do its work, the partition when the log cannot go on, and only the operation when the same may succeed later
    /// (no room, too many open files).
    pub fn broken(&self, state: &mut State, error: &LogError, wakes: &mut Wakes) {
        let is_directory_lost = state.log_dir.note(error);
        let Some(log) = &state.log else { return };
        if !is_directory_lost && error.is_passing() && log.is_usable() {
            self.tell_of_refusal(state, error);
            return;
        }
        let is_to_resume = !is_directory_lost && error.can_be_opened_again();
        tracing::error!(topic = %self.topic, partition = self.id.index, %error, is_to_resume, "taking the partition offline");
        if is_to_resume {
            self.shared.interrupted.put(self.id, log.end_offset());
        }
        // A leader cannot continue in its epoch, even if it is back in a moment: another replica may as well lead now.
        if !is_directory_lost && (!is_to_resume || state.machine.is_leader()) {
            state.absence = Some(if is_to_resume { Absence::Interrupted } else { Absence::Lost });
            self.shared.placement_changed.notify_one();
        }
        self.shared.counters.partitions_failed.add(1);
        state.unusable = Self::known_offsets(state);
        state.log = None;
        self.step(state, Input::Offline, wakes);
    }

    // --- the image's word ---

    /// The image gives the partition a role, and its topic these settings. The machine takes both in one step: an ISR and a
    /// `min.insync.replicas` of different images could commit what neither image allows.
    pub fn assign_as(&self, partition: &PartitionImage, rules: &Arc<Rules>) {
        let mut wakes = Wakes::default();
        let mut state = self.state.lock();
        self.take_rules(&mut state, rules, &mut wakes);
        state.machine.set_options(rules.machine_options(&self.shared.options));
        if let Some(log) = &state.log {
            let assignment = Assignment {
                leader: partition.leader.map_or(-1, |leader| leader.0),
                leader_epoch: partition.leader_epoch.0,
                partition_epoch: partition.partition_epoch.0,
                replicas: partition.replicas.iter().map(|replica| replica.0).collect(),
                isr: partition.isr.iter().map(|replica| replica.0).collect(),
                log_start: log_start(log, state.tier.as_deref()),
                log_end: log.end_offset(),
                synced_end: log.recovery_point(),
                rivals: Rivals {
                    brokers: Arc::clone(&self.shared.others.lock()),
                    lease_ms: self.shared.grant.lease_ms(),
                },
            };
            self.step(&mut state, Input::Assigned(assignment), &mut wakes);
            self.sync_rest(&state);
            // A replica that is back does not lead in an epoch that it has given up. The controller raises the epoch when it hears that
            // the replica is absent, and lets it lead again when it hears that it is not.
            let is_named = partition.leader == Some(self.shared.options.broker_id.into());
            let absence = (is_named && !state.machine.is_leader()).then_some(Absence::Interrupted);
            // The controller may have heard that the replica is absent after it was back.
            let known = Absence::of(partition.directory(self.shared.options.broker_id.into()));
            if std::mem::replace(&mut state.absence, absence) != absence || known != absence {
                self.shared.placement_changed.notify_one();
            }
        }
        drop(state);
        wakes.run();
    }

    /// The log of a replica that could not be made, or not go on, before. False: its directory has failed meanwhile.
    pub fn take_log(&self, mut log: Box<Log>, log_dir: Arc<LogDir>) -> bool {
        let mut state = self.state.lock();
        if log_dir.is_offline() {
            return false;
        }
        log.update_high_watermark(state.machine.high_watermark());
        state.tier = ReplicaTier::open(&mut log, self.rules().tier(), self.recovered.as_ref());
        state.log = Some(log);
        state.unusable = None;
        state.log_dir = log_dir;
        true
    }

    /// Settings of the topic changed, and not the partition's role.
    pub fn set_rules(&self, rules: &Arc<Rules>) {
        let mut wakes = Wakes::default();
        let mut state = self.state.lock();
        self.take_rules(&mut state, rules, &mut wakes);
        self.step(&mut state, Input::Options(rules.machine_options(&self.shared.options)), &mut wakes);
        self.sync_rest(&state);
        drop(state);
        wakes.run();
    }

    fn take_rules(&self, state: &mut State, rules: &Arc<Rules>, wakes: &mut Wakes) {
        self.rules.store(Arc::clone(rules));
        if let Some(log) = &mut state.log {
            log.set_config(rules.log_config());
        }
        self.take_tier_rules(state, rules.tier(), wakes);
    }

    /// The log is not back: somebody else is to lead.
    pub(super) fn give_up_place(&self, absence: Absence) {
        let mut state = self.state.lock();
        state.absence = state.absence.max(Some(absence));
    }

    pub(crate) fn absence(&self) -> Option<Absence> {
        self.state.lock().absence
    }

    /// The replica is removed: nobody can find it any more, and all waiting requests get an error. Returns what is on disk.
    pub fn remove(&self) -> Removed {
        self.deleted.store(true, Ordering::Release);
        let mut wakes = Wakes::default();
        let mut state = self.state.lock();
        self.step(&mut state, Input::Offline, &mut wakes);
        Self::mark_all(&state, &mut wakes);
        if let Some(moving) = state.moving.take() {
            moving.cancel();
        }
        let (log, leaving) = (state.log.take(), state.leaving.take());
        let log_dir = Arc::clone(&state.log_dir);
        drop(state);
        wakes.run();
        Removed { log, log_dir, leaving }
    }

    /// The log directory has failed: if the log is in it, the broker no longer serves the log, even if some of it could still be
    /// read.
    pub fn go_offline(&self, log_dir: &Arc<LogDir>) {
        let mut wakes = Wakes::default();
        let mut state = self.state.lock();
        if state.moving.as_ref().is_some_and(|moving| moving.is_to(log_dir))
            && let Some(moving) = state.moving.take()
        {
            moving.cancel();
        }
        if Arc::ptr_eq(&state.log_dir, log_dir) && state.log.take().is_some() {
            self.shared.counters.partitions_failed.add(1);
            self.step(&mut state, Input::Offline, &mut wakes);
            Self::mark_all(&state, &mut wakes);
        }
        drop(state);
        wakes.run();
    }

    /// The leader epoch, and who led before and may not know of it; nobody: this replica does not lead.
    pub fn predecessors(&self) -> (i32, Vec<i32>) {
        let now = self.shared.grant.now();
        let state = self.state.lock();
        (state.machine.leader_epoch(), state.machine.predecessors(now))
    }

    /// Reports any other fact.
    pub fn report(&self, input: Input) {
        let mut wakes = Wakes::default();
        let mut state = self.state.lock();
        self.step(&mut state, input, &mut wakes);
        drop(state);
        wakes.run();
    }

    /// Time passed: lag, unanswered proposals, replies whose clients are gone. `eligible` says of a broker which epoch the
    /// image has for it and whether it may join an ISR.
    pub fn tick(&self, eligible: &dyn Fn(i32) -> Option<(i64, bool)>) {
        let mut wakes = Wakes::default();
        let mut state = self.state.lock();
        let outside: Vec<i32> = state
            .machine
            .followers()
            .filter(|follower| !follower.in_isr)
            .map(|follower| follower.broker)
            .collect();
        for broker in outside {
            let (broker_epoch, eligible) = eligible(broker).unwrap_or((-1, false));
            self.step(&mut state, Input::BrokerChanged { broker, broker_epoch, eligible }, &mut wakes);
        }
        let leader_epoch = state.machine.leader_epoch();
        for broker in state.machine.predecessors(self.shared.grant.now()) {
            // Who is fenced had no lease any more.
            if !self.shared.others.lock().contains(&broker) {
                self.step(&mut state, Input::PredecessorSettled { broker, leader_epoch }, &mut wakes);
            }
        }
        self.step(&mut state, Input::Tick, &mut wakes);
        Self::release_acks(&mut state, &mut wakes);
        Self::release_low_watermark(&mut state, &mut wakes);
        if is_lease_long_over(self.shared.grant.now()) {
            // Another leads by now, as far as this broker can know: producers are to look for it, and not to wait here until they
            // give up.
            for wait in state.acks.drain(..) {
                wakes.add_waiter(wait.waiter);
            }
        }
        state.acks.retain(|wait| Arc::strong_count(&wait.waiter) > 1);
        state.sync_waits.retain(|wait| Arc::strong_count(&wait.waiter) > 1);
        state.low_watermark_waits.retain(|wait| Arc::strong_count(&wait.waiter) > 1);
        state.verifications.expire(Clock::wall_ms() - VERIFICATION_MS_MAX);
        let State { ends, log, .. } = &mut *state;
        if let Some(log) = log {
            ends.retain(log.producers().len(), |producer_id| log.producers().producer(producer_id).is_some());
        }
        drop(state);
        wakes.run();
    }

    // --- interests of fetches ---

    /// Keeps no more memory than those take who wait.
    pub(super) fn shrink_waits(state: &mut State) {
        state.acks.shrink_to_fit();
        state.sync_waits.shrink_to_fit();
        state.low_watermark_waits.shrink_to_fit();
        state.interests.shrink_to_fit();
    }

    /// A fetch session has this partition at this slot: mark it when there is news.
    pub fn add_interest(&self, interest: &Arc<FetchInterest>, slot: u32) {
        self.state.lock().interests.push(InterestEntry { interest: Arc::clone(interest), slot });
    }

    /// The session dropped the slot, or ended.
    pub fn remove_interest(&self, interest: &Arc<FetchInterest>, slot: u32) {
        let mut state = self.state.lock();
        if let Some(at) = state
            .interests
            .iter()
            .position(|entry| entry.slot == slot && Arc::ptr_eq(&entry.interest, interest))
        {
            state.interests.swap_remove(at);
        }
    }
}

/// The leader that this replica knows, and its epoch.
pub fn hint(state: &State) -> (i32, i32) {
    (state.machine.leader(), state.machine.leader_epoch())
}
