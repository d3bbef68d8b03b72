//! The replica of one partition on this broker: its log, its state machine and the requests that wait for it, behind one lock.
//!
//! A request takes the lock once for each of its parts and never holds it across an await. Answers that have become ready are
//! sent after the lock is free.
//!
//! [`Partition`] itself has the lock, runs the state machine, takes its role from the image and handles faults. All other work goes
//! through a view for one purpose, such as [`Partition::as_leader`] or [`Partition::reader`].
//!
//! | module | contents |
//! |---|---|
//! | `leader` | `Leader` appends records and waits for followers |
//! | `delete_records` | `Leader` moves the start of the log |
//! | `follower` | `Follower` appends the leader's records and truncates the log |
//! | `read` | `Reader` fetches records and looks up offsets and leader epochs |
//! | `read_tiered` | reads and searches below the local start |
//! | `transactions` | `Transactions` verifies transactions, writes markers and lists producers |
//! | `flush` | `Flusher` brings records to the disk |
//! | `maintenance` | `Maintenance` checks the lag of followers, applies retention and releases memory |
//! | `sleep` | lets the timers skip a partition that has nothing to do |
//! | `moves` | `Move` copies the log to another directory |
//! | `lock` | the lock, under which nobody may sync |
//! | `waiting` | the requests that wait for the partition |
//! | `refused_batches` | batches that producers have to send again before the next ones |
//! | `view` | the state for describe requests and metrics |
//! | `traffic` | what was written and read |
//! | `writer` | who has written last, for the turns in the followers' fetches |

mod delete_records;
pub(crate) mod flush;
pub(crate) mod follower;
pub(crate) mod leader;
mod lock;
pub(crate) mod maintenance;
pub(crate) mod moves;
pub(crate) mod read;
mod read_tiered;
mod refused_batches;
mod sleep;
pub(crate) mod traffic;
pub(crate) mod transactions;
pub(crate) mod view;
mod waiting;
pub(crate) mod writer;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwap;
use ottla_ids::{BrokerId, LeaderEpoch, Offset};
use ottla_link::log_limit::LogLimit;
use ottla_link::simulation::{Rule, is_off};
use ottla_log::{Log, LogError};
use ottla_metadata::config::SchemaValidation;
use ottla_metadata::image::{INTERRUPTED_DIRECTORY, LOST_DIRECTORY, PartitionImage};
use ottla_proto::tier::Recovered;
use ottla_replica::{Assignment, Effect, Effects, Input, PartitionMachine, Rivals};
use ottla_wire::error_code::ErrorCode;
use uuid::Uuid;

use self::lock::{Locked, PartitionLock};
use self::moves::Moving;
use self::refused_batches::RefusedBatches;
use self::sleep::Sleep;
use self::traffic::PartitionTraffic;
use self::transactions::TransactionVerifier;
use self::waiting::WaitingRequests;
use crate::directories::checkpoints::Checkpointed;
use crate::directories::log_dir::LogDir;
use crate::directories::{Damaged, Directories, Renamed};
use crate::replication::lane::Lane;
use crate::rules::{ProduceRefusal, Rules};
use crate::shared::{Following, IsrProposal, PartitionId, ReplicaShared};
use crate::tier::replica::{ReplicaTier, log_start};
use crate::waiter::{FetchInterest, InterestKind, Wakes};

thread_local! {
    /// What a step of a machine says is executed before the next one: a thread needs one list, kept for its capacity, and ten
    /// thousand idle partitions none.
    static EFFECTS: Cell<Effects> = const { Cell::new(Effects::new()) };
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
    unusable: Option<Checkpointed>,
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
    pub(crate) waiting: WaitingRequests,
    pub(crate) verifier: TransactionVerifier,
    /// Batches that idempotent producers have to send again.
    pub(super) refused: RefusedBatches,
    /// When it last closed a small segment, or was opened; see `shared/rolls.rs`.
    early_roll_ms: u64,
    /// The last leader epoch in which this follower has met a large batch; see `replication/lane.rs`.
    large_batches_epoch: Option<LeaderEpoch>,
    /// The log's end when it was last looked at whether somebody appends; -1: not yet.
    end_seen: Offset,
    /// Tiered storage was turned off, and the next retention check removes its files. They do no harm: they name their generation.
    has_unused_tier_files: bool,
    sleep: Sleep,
}

impl State {
    /// The leader that this replica knows, and its epoch.
    fn current_leader(&self) -> (BrokerId, LeaderEpoch) {
        (self.machine.leader(), self.machine.leader_epoch())
    }

    /// The offsets of the log, or those that it had when it could still be used.
    fn known_offsets(&self) -> Option<Checkpointed> {
        let Some(log) = &self.log else { return self.unusable };
        Some(Checkpointed::of(log, self.machine.high_watermark()))
    }

    fn not_leader(&self) -> ProduceRefusal {
        if self.log.is_none() {
            return ProduceRefusal::from(ErrorCode::KafkaStorageError);
        }
        ProduceRefusal {
            // Without a lease, this broker is no longer the leader, and it does not know who is.
            current_leader: Some(self.current_leader()).filter(|_| !self.machine.is_leader()),
            ..ProduceRefusal::from(ErrorCode::NotLeaderOrFollower)
        }
    }
}

/// Why another replica is to lead, although the directory of this one works. The worse reason is the greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Absence {
    /// Its log will probably be open again in a moment, or it is open and the replica needs a new leader epoch. Only a replica that has
    /// all records takes over.
    Interrupted,
    /// Its log does not come back soon, if at all. If the topic allows unclean elections, any replica takes over.
    Lost,
}

impl Absence {
    /// What a replica's directory in the metadata stands for.
    pub(crate) fn of(directory: Uuid) -> Option<Self> {
        [Self::Interrupted, Self::Lost].into_iter().find(|absence| absence.directory() == directory)
    }

    pub(crate) fn directory(self) -> Uuid {
        match self {
            Self::Interrupted => INTERRUPTED_DIRECTORY,
            Self::Lost => LOST_DIRECTORY,
        }
    }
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

impl Removed {
    /// The replica goes: its directory is renamed at once and removed after `log.segment.delete.delay.ms`.
    pub(crate) fn delete(self, topic: &str, id: PartitionId, renamed: &mut Renamed) {
        let Self { log, log_dir, leaving } = self;
        let log = log.map(|log| *log);
        Directories::delete(topic, id, log, &log_dir, renamed);
        if let Some((log, log_dir)) = leaving {
            Directories::delete(topic, id, Some(*log), &log_dir, renamed);
        }
    }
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
    /// Whose turns it uses in the followers' fetches.
    pub last_writer: writer::LastWriter,
    /// Wall clock of the last sync by `flush.ms`; `i64::MIN`: it was not looked at yet.
    flushed_ms: AtomicI64,
    /// What the store had of it when this cluster took the place of a lost one.
    pub(crate) recovered: Option<Recovered>,
    /// The same as in the state, readable without the lock: work for one directory must not wait for a partition in another.
    log_dir: ArcSwap<LogDir>,
    state: PartitionLock,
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
        let high_watermark = log.as_ref().map_or(Offset::ZERO, |log| {
            let known = checkpointed.map_or(Offset::ZERO, |checkpointed| checkpointed.high_watermark);
            known.clamp(log.log_start_offset(), log.end_offset().max(log.log_start_offset()))
        });
        if let Some(log) = &mut log
            && !is_off(Rule::StableFromStart)
        {
            // The machine tells of changes only: transactions that ended below are stable from the start.
            log.update_high_watermark(high_watermark);
        }
        let machine = PartitionMachine::new(shared.options.broker_id, options, high_watermark);
        // A log that the start has found rests already, so it can fall asleep at the first look.
        let end_seen = checkpointed.and(log.as_deref()).map_or(Offset::UNKNOWN, Log::end_offset);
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
            waiting: WaitingRequests::default(),
            verifier: TransactionVerifier::new(),
            refused: RefusedBatches::default(),
            early_roll_ms: shared.grant.clock().monotonic_ms(),
            large_batches_epoch: None,
            end_seen,
            has_unused_tier_files: false,
            sleep: Sleep::awake(&shared.awake, id),
        };
        Self {
            id,
            last_writer: writer::LastWriter::new(&topic),
            topic,
            rules: ArcSwap::new(rules),
            leads: AtomicBool::new(false),
            deleted: AtomicBool::new(false),
            traffic: Arc::default(),
            flushed_ms: AtomicI64::new(i64::MIN),
            recovered,
            log_dir: ArcSwap::new(Arc::clone(&state.log_dir)),
            state: PartitionLock::new(state, Arc::clone(&shared.awake), id),
            shared,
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
        self.log_dir.load_full()
    }

    /// Whether its log lies in this directory.
    pub(crate) fn is_in(&self, log_dir: &Arc<LogDir>) -> bool {
        Arc::ptr_eq(&self.log_dir.load(), log_dir)
    }

    /// Returns the directory that it was in before.
    fn set_log_dir(&self, state: &mut State, log_dir: Arc<LogDir>) -> Arc<LogDir> {
        self.log_dir.store(Arc::clone(&log_dir));
        std::mem::replace(&mut state.log_dir, log_dir)
    }

    /// The topic's settings.
    pub fn rules(&self) -> Arc<Rules> {
        self.rules.load_full()
    }

    fn loaded_rules(&self) -> arc_swap::Guard<Arc<Rules>> {
        self.rules.load()
    }

    /// Which parts of a client's records must name a registered schema. The caller of an append checks that, with an inspector.
    pub fn schema_validation(&self) -> Option<SchemaValidation> {
        self.loaded_rules().schema_validation()
    }

    /// Whether batches can grow on their way into the log, because the topic has a codec of its own.
    pub fn recompresses(&self) -> bool {
        self.loaded_rules().recompresses()
    }

    /// Whether only what is on disk counts.
    pub fn is_synced_only(&self) -> bool {
        self.loaded_rules().is_synced_only()
    }

    /// Whether this is a topic of the other cluster, which nobody can change here.
    pub(crate) fn is_read_only(&self) -> bool {
        self.shared.options.tier.as_ref().is_some_and(|store| store.is_read_only())
            && self.loaded_rules().tier().is_some()
    }

    /// What all partitions share.
    pub fn shared(&self) -> &Arc<ReplicaShared> {
        &self.shared
    }

    /// Whether this broker leads in this epoch, and nobody else can lead at this moment.
    pub fn leads_undisputed(&self, leader_epoch: LeaderEpoch) -> bool {
        let leads = {
            let state = self.lock();
            state.machine.is_leader() && state.machine.leader_epoch() == leader_epoch
        };
        leads && self.shared.grant.is_undisputed()
    }

    pub(crate) fn lock(&self) -> Locked<'_> {
        self.state.lock()
    }

    /// For work that can be left for the next time.
    pub(super) fn try_lock(&self) -> Option<Locked<'_>> {
        self.state.try_lock()
    }

    /// Runs work under the lock, and then wakes the requests that it has completed.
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
                if let Some(log) = &mut state.log {
                    log.update_high_watermark(high_watermark);
                }
                state.waiting.release_acks(&state.machine, wakes);
                state.waiting.mark_fetches_and_wake(InterestKind::Consumer, wakes);
            }
            Effect::ProposeIsr { isr, leader_epoch, partition_epoch } => {
                self.shared.isr_queue.push(IsrProposal { id: self.id, isr, leader_epoch, partition_epoch });
            }
            Effect::IsrShrunk(count) => self.shared.counters.isr_shrinks.add(count),
            Effect::IsrExpanded(count) => self.shared.counters.isr_expands.add(count),
            Effect::BecameLeader { leader_epoch, start_offset } => {
                self.leads.store(true, Ordering::Release);
                if let Some(log) = &mut state.log {
                    log.own_epochs().begin(leader_epoch, start_offset);
                }
                tracing::debug!(topic = %self.topic, partition = self.id.index, leader_epoch = leader_epoch.0, start_offset = start_offset.0, "leads");
            }
            Effect::AskPredecessors => self.shared.predecessors.put(self.id, ()),
            Effect::LeadershipLost => {
                self.leads.store(false, Ordering::Release);
                state.verifier.clear();
                state.waiting.release_all(wakes);
            }
            Effect::Follow { leader, leader_epoch } => {
                state.begin_to_follow(leader, wakes);
                let lane = state.lane(leader_epoch);
                self.shared.following.push(Following { id: self.id, leader, leader_epoch, lane });
            }
            Effect::StopFollowing => {
                self.shared.following.push(Following {
                    id: self.id,
                    leader: BrokerId::NONE,
                    leader_epoch: LeaderEpoch::UNKNOWN,
                    lane: Lane::Ordinary,
                });
                state.waiting.wake_fetches(wakes);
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
        state.unusable = state.known_offsets();
        state.log = None;
        self.step(state, Input::Offline, wakes);
    }

    /// As [`Self::broken`], for work that began in `log_dir` and did not hold the lock. If the replica has moved since, the fault says
    /// nothing about its new log or its new disk.
    pub(super) fn broken_in(
        &self,
        log_dir: &Arc<LogDir>,
        state: &mut State,
        error: &LogError,
        wakes: &mut Wakes,
    ) {
        if Arc::ptr_eq(&state.log_dir, log_dir) {
            self.broken(state, error, wakes);
        } else {
            log_dir.note(error);
        }
    }

    /// Work beside the partition's lock has found a fault of the log: it costs the partition only when the log cannot go on.
    pub fn note_fault(&self, log_dir: &Arc<LogDir>, error: &LogError) {
        self.locked(|state, wakes| {
            let is_unusable = state.log.as_ref().is_some_and(|log| !log.is_usable());
            if is_unusable || error.is_disk_fault() {
                self.broken_in(log_dir, state, error, wakes);
            }
        });
    }

    /// The disk is full, or there are too many open files. The log is still valid and continues when that has passed.
    fn tell_of_refusal(&self, state: &State, error: &LogError) {
        let directory = state.log_dir.path().display();
        if error.is_no_space() {
            self.shared.counters.appends_without_space.add(1);
            if state.log_dir.note_refusal() {
                // Tell the controller soon, so that another replica leads.
                self.shared.placement_changed.notify_one();
            }
            if state.log_dir.first_without_space() {
                tracing::error!(%directory, "the disk is full; refusing writes until there is space");
            }
        } else {
            static FAILED: LogLimit = LogLimit::of_troubles();
            if let Some(left_out) = FAILED.line(&state.log_dir.path()) {
                tracing::error!(%directory, %error, left_out, "cannot read or write a log; trying again");
            }
        }
    }

    /// For the checkpoints of a log directory; none: the replica has nothing there. Of a log that cannot be used they go on saying
    /// what they said: without its recovery point the next start would cut off what is damaged, and may be the only copy (I29).
    pub fn checkpointed(&self, log_dir: &Arc<LogDir>) -> Option<Checkpointed> {
        let state = self.is_in(log_dir).then(|| self.lock())?;
        if self.is_deleted() || !Arc::ptr_eq(&state.log_dir, log_dir) {
            return None;
        }
        state.known_offsets()
    }

    pub(crate) fn move_log_start(
        &self,
        state: &mut State,
        target: Offset,
        wakes: &mut Wakes,
    ) -> Result<(), ErrorCode> {
        let Some(log) = &mut state.log else { return Err(ErrorCode::KafkaStorageError) };
        if target <= log_start(log, state.tier.as_deref()).min(log.log_start_offset()) {
            return Ok(());
        }
        let in_store = state.tier.as_mut().map_or(Ok(()), |tier| tier.start_at(target, log));
        if let Err(error) = in_store.and_then(|()| log.increment_log_start_offset(target)) {
            self.broken(state, &error, wakes);
            return Err(ErrorCode::KafkaStorageError);
        }
        self.step(state, Input::LogStartMoved { log_start: target }, wakes);
        // Followers delete too, and somebody waits for that.
        state.waiting.mark_fetches_and_wake(InterestKind::Follower, wakes);
        Ok(())
    }

    // --- the image's word ---

    /// The image gives the partition a role, and its topic these settings. The machine takes both in one step: an ISR and a
    /// `min.insync.replicas` of different images could commit what neither image allows.
    pub fn assign_as(&self, partition: &PartitionImage, rules: &Arc<Rules>) {
        self.locked(|state, wakes| {
            self.take_rules(state, rules, wakes);
            state.machine.set_options(rules.machine_options(&self.shared.options));
            if let Some(log) = &state.log {
                let assignment = Assignment {
                    leader: partition.leader.unwrap_or(BrokerId::NONE),
                    leader_epoch: partition.leader_epoch,
                    partition_epoch: partition.partition_epoch,
                    replicas: partition.replicas.clone(),
                    isr: partition.isr.clone(),
                    log_start: log_start(log, state.tier.as_deref()),
                    log_end: log.end_offset(),
                    synced_end: log.recovery_point(),
                    rivals: Rivals {
                        brokers: Arc::clone(&self.shared.others.lock()),
                        lease_ms: self.shared.grant.lease_ms(),
                    },
                };
                self.step(state, Input::Assigned(assignment), wakes);
                self.flusher().sync_rest(state);
                // A replica that is back does not lead in an epoch that it has given up. The controller raises the epoch when it hears that
                // the replica is absent, and lets it lead again when it hears that it is not.
                let is_named = partition.leader == Some(self.shared.options.broker_id);
                let absence = (is_named && !state.machine.is_leader()).then_some(Absence::Interrupted);
                // The controller may have heard that the replica is absent after it was back.
                let known = Absence::of(partition.directory(self.shared.options.broker_id));
                if std::mem::replace(&mut state.absence, absence) != absence || known != absence {
                    self.shared.placement_changed.notify_one();
                }
            }
        });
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
        self.set_log_dir(&mut state, log_dir);
        // It may be shorter than the one that the checkpoints know.
        self.shared.log_was_cut.notify_one();
        true
    }

    /// Settings of the topic changed, and not the partition's role.
    pub fn set_rules(&self, rules: &Arc<Rules>) {
        self.locked(|state, wakes| {
            self.take_rules(state, rules, wakes);
            self.step(state, Input::Options(rules.machine_options(&self.shared.options)), wakes);
            self.flusher().sync_rest(state);
        });
    }

    fn take_rules(&self, state: &mut State, rules: &Arc<Rules>, wakes: &mut Wakes) {
        // A store visits every thread of the process, and each image gives all partitions of a changed topic their rules again.
        if !Arc::ptr_eq(&self.loaded_rules(), rules) {
            self.rules.store(Arc::clone(rules));
        }
        let Some(log) = &mut state.log else { return };
        log.set_config(rules.log_config());
        let log_start = log.log_start_offset();
        if ReplicaTier::take_rules(&mut state.tier, log_start, rules.tier()) {
            state.has_unused_tier_files = state.tier.is_none();
            // What only the store had is gone now.
            self.step(state, Input::LogStartMoved { log_start }, wakes);
            state.waiting.wake_fetches(wakes);
        }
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
        state.waiting.wake_fetches(&mut wakes);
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
        self.locked(|state, wakes| {
            if state.moving.as_ref().is_some_and(|moving| moving.is_to(log_dir))
                && let Some(moving) = state.moving.take()
            {
                moving.cancel();
            }
            if Arc::ptr_eq(&state.log_dir, log_dir) && state.log.take().is_some() {
                self.shared.counters.partitions_failed.add(1);
                self.step(state, Input::Offline, wakes);
                state.waiting.wake_fetches(wakes);
            }
        });
    }

    /// The leader epoch, and who led before and may not know of it; nobody: this replica does not lead.
    pub fn predecessors(&self) -> (LeaderEpoch, Vec<BrokerId>) {
        let now = self.shared.grant.now();
        let state = self.state.lock();
        (state.machine.leader_epoch(), state.machine.predecessors(now))
    }

    /// Reports any other fact.
    pub fn report(&self, input: Input) {
        self.locked(|state, wakes| self.step(state, input, wakes));
    }

    // --- interests of fetches ---

    /// A fetch session has this partition at this slot: mark it when there is news.
    pub fn add_interest(&self, interest: &Arc<FetchInterest>, slot: u32) {
        self.state.lock().waiting.add_fetch(interest, slot);
    }

    /// The session dropped the slot, or ended.
    pub fn remove_interest(&self, interest: &Arc<FetchInterest>, slot: u32) {
        self.state.lock().waiting.remove_fetch(interest, slot);
    }
}
