//! What only the active controller does: decide commands, one after the other, and watch the brokers.
//!
//! One task does all of this. It decides from the applied image and puts the decisions into one entry. It continues when that
//! entry is applied, so a decision never depends on something that is not committed. Commands that arrive in the meantime share
//! the next entry. The decisions themselves are computed on another thread (`round.rs`).

mod announce;
mod batch;
mod chore;
mod probe;
mod remembered;
mod round;
mod schedule;
mod suspension;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ReadPolicy};
use ottla_metadata::config;
use ottla_metadata::decide::{Refusal, delegation_tokens_enabled};
use ottla_metadata::election::may_lead;
use ottla_metadata::image::{BrokerEpoch, BrokerId, BrokerRegistration, MetadataImage};
use ottla_metadata::leases::{Heartbeat, LeaseOptions, Leases};
use ottla_proto::controller as proto;
use ottla_proto::metadata::MetadataRecord;
use ottla_wire::error_code::ErrorCode;
use tokio::sync::{mpsc, oneshot};

use crate::identity::Identity;
use crate::leadership::{Leader, Leadership};
use crate::state_machine::{Raft, StateMachine};
pub(crate) use announce::Decided;
use batch::{Batch, InFlight, Outcome};
#[cfg(test)]
pub(crate) use batch::{NotWritten, write};
pub(crate) use chore::Chore;
use remembered::Remembered;
use round::{Backlog, Round};
use schedule::Rebalance;
use suspension::Suspension;

/// Commands that may wait; who comes then waits at the door.
pub(crate) const COMMANDS_MAX: usize = 1_024;
/// Heartbeats that may wait.
pub(crate) const HEARTBEATS_MAX: usize = 1_024;
/// A lease ends for the broker this much before it ends here, in milliseconds: clocks do not run equally fast.
const LEASE_MARGIN_MS: u64 = 50;
/// How often a broker whose session broke is asked whether its process lives; about as long as the grace.
const DIALS_AFTER_BREAK: u32 = 15;
/// How often a broker that has not come to a new leader yet is asked.
const DIALS_AFTER_ELECTION: u32 = 5;

/// Tokens that are over are not looked for more often.
const SWEEP_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// How long a new leader waits for its barrier before it looks again whether it leads.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// How the leader acts.
#[derive(Debug, Clone)]
pub(crate) struct LeaderOptions {
    pub(crate) identity: Arc<Identity>,
    /// For a cluster that is new.
    pub(crate) first_records: Vec<MetadataRecord>,
    pub(crate) properties: BTreeMap<String, String>,
    pub(crate) leases: LeaseOptions,
    pub(crate) rebalance: Option<Duration>,
    pub(crate) rebalance_soon: Duration,
    /// A leader that no quorum has answered for so long gives no leases: another may lead soon.
    /// Not above the longest election timeout: followers elect nobody within that.
    pub(crate) quorum_silence_max: Duration,
    /// Counts of what is decided.
    pub(crate) decided: Arc<Decided>,
}

/// A change that somebody asks for.
pub(crate) enum Ask {
    Command(proto::Command, oneshot::Sender<proto::CommandReply>),
    Register(Box<proto::RegisterBrokerRequest>, oneshot::Sender<proto::RegisterBrokerReply>),
}

/// A sign of life, or of its end.
pub(crate) enum Life {
    Heartbeat(proto::BrokerHeartbeat, oneshot::Sender<proto::BrokerHeartbeatReply>),
    /// The session of this number.
    SessionBroken(BrokerId, BrokerEpoch, u64),
    /// Nobody listens at the broker's address.
    Refused(BrokerId, BrokerEpoch),
}

/// The doors of the leader's task.
#[derive(Clone)]
pub(crate) struct Doors {
    pub(crate) asks: mpsc::Sender<Ask>,
    pub(crate) lives: mpsc::Sender<Life>,
}

/// State of one leadership.
struct Reign {
    /// A later term of the same node is another leadership: others may have led in between.
    term: u64,
    leases: Leases,
    /// Since then no quorum answers: nobody can renew a lease, so nobody's lease ends.
    cut_off_since_ms: Option<u64>,
    probed: bool,
    /// Brokers whose fencing is decided and may not be applied yet: they get no lease any more.
    fencing: BTreeMap<BrokerId, BrokerEpoch>,
    /// Brokers that were fenced under this leadership, and how much of the metadata log they must have applied to be unfenced: with a
    /// lease, and without knowing that others lead by now what it led, a broker would take records that are lost.
    fenced: BTreeMap<BrokerId, i64>,
    /// `None`: leadership does not go back by itself.
    rebalance: Option<Rebalance>,
    /// When tokens that are over are looked for again; `None`: there are no tokens.
    sweep_due: Option<Instant>,
}

pub(crate) struct LeaderTask {
    raft: Raft,
    machine: StateMachine,
    leadership: Leadership,
    options: Arc<LeaderOptions>,
    own: i32,
    started: Instant,
    last_tick: Instant,
    reign: Option<Reign>,
    asks: VecDeque<Ask>,
    chores: VecDeque<Chore>,
    /// An entry was refused: the next one waits for the next tick.
    is_held_up: bool,
    round: Option<Round>,
    in_flight: Option<InFlight>,
    remembered: Remembered,
    own_lives: mpsc::Sender<Life>,
    suspension: Suspension,
}

pub(crate) fn not_controller(leader: Option<Leader>) -> proto::Failure {
    proto::Failure {
        error_code: ErrorCode::NotController.code().into(),
        message: "this controller is not the leader".to_owned(),
        leader_id: leader.as_ref().map_or(-1, |leader| leader.node_id),
        leader_endpoint: leader.map_or_else(String::new, |leader| leader.endpoint),
    }
}

impl LeaderTask {
    /// Starts the task; it ends when all doors are closed.
    pub(crate) fn start(
        raft: Raft,
        machine: StateMachine,
        leadership: Leadership,
        options: LeaderOptions,
        stop: tokio_util::sync::CancellationToken,
    ) -> (Doors, tokio::task::JoinHandle<()>) {
        let (asks_in, asks) = mpsc::channel(COMMANDS_MAX);
        let (lives_in, lives) = mpsc::channel(HEARTBEATS_MAX);
        let task = Self {
            raft,
            machine,
            leadership,
            own: options.identity.raft_id().node_id,
            options: Arc::new(options),
            started: Instant::now(),
            last_tick: Instant::now(),
            reign: None,
            asks: VecDeque::new(),
            chores: VecDeque::new(),
            is_held_up: false,
            round: None,
            in_flight: None,
            remembered: Remembered::default(),
            own_lives: lives_in.clone(),
            suspension: Suspension::default(),
        };
        let handle = tokio::spawn(task.run(asks, lives, stop));
        (Doors { asks: asks_in, lives: lives_in }, handle)
    }

    async fn run(
        mut self,
        mut asks: mpsc::Receiver<Ask>,
        mut lives: mpsc::Receiver<Life>,
        stop: tokio_util::sync::CancellationToken,
    ) {
        let mut leaders = self.leadership.watch();
        let mut unreadable = self.machine.watch_unreadable();
        loop {
            self.follow_leadership().await;
            self.begin_round();
            let has_room = self.asks.len() + self.round.as_ref().map_or(0, |round| round.asks) < COMMANDS_MAX;
            let next_tick = self.next_tick();
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                outcome = batch::finished(&mut self.in_flight) => self.settle(outcome),
                (round, batch, backlog) = round::ended(&mut self.round) => self.propose(&round, batch, backlog),
                Some(life) = lives.recv() => self.live(life),
                Some(ask) = asks.recv(), if has_room => self.admit(ask),
                changed = leaders.changed() => if changed.is_err() { return },
                Ok(()) = unreadable.changed() => {}
                () = tokio::time::sleep_until(next_tick.unwrap_or(self.last_tick).into()),
                    if next_tick.is_some() => self.tick(),
            }
        }
    }

    /// `None`: another controller leads, or nobody. If you give [`Self::tick`] new work, add its deadline here.
    fn next_tick(&self) -> Option<Instant> {
        let soon = schedule::next_look(self.last_tick, [self.last_tick]);
        let Some(reign) = &self.reign else {
            return self.leadership.leader().filter(|leader| leader.node_id == self.own).map(|_| soon);
        };
        if self.is_held_up || reign.cut_off_since_ms.is_some() {
            return Some(soon);
        }
        let deadlines = [
            reign.leases.next_deadline_ms().map(|ms| self.started + Duration::from_millis(ms)),
            self.quorum_silent_at(),
            reign.rebalance.map(|rebalance| rebalance.due),
            reign.sweep_due,
        ];
        Some(schedule::next_look(self.last_tick, deadlines.into_iter().flatten()))
    }

    /// When the quorum is lost unless it answers again. `None`: this controller is the quorum.
    fn quorum_silent_at(&self) -> Option<Instant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.membership().voter_ids().count() == 1;
        let ago = metrics.last_quorum_acked.as_ref().map_or(Duration::MAX, |at| at.elapsed());
        let silent_at = (Instant::now() + self.options.quorum_silence_max).checked_sub(ago);
        (!is_alone).then(|| silent_at.unwrap_or(self.last_tick))
    }

    /// Milliseconds of a clock that never goes back.
    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    async fn follow_leadership(&mut self) {
        let leader = self.leadership.leader().filter(|leader| leader.node_id == self.own);
        let leads = self.raft.is_leader() && !self.machine.is_unreadable();
        let term = leader.filter(|_| leads).map(|leader| leader.term);
        let reigned = self.reign.as_ref().map(|reign| reign.term);
        if term == reigned {
            return;
        }
        if reigned.is_some() {
            tracing::info!("this controller is no longer the leader");
            self.reign = None;
            self.chores.clear();
            for ask in std::mem::take(&mut self.asks) {
                self.refuse(ask);
            }
        }
        let Some(term) = term else { return };
        // Everything that earlier leaders committed is applied before anything is decided.
        let barrier = self.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        if !matches!(tokio::time::timeout(BARRIER_TIMEOUT, barrier).await, Ok(Ok(_))) {
            return;
        }
        tracing::info!("this controller is now the leader");
        let mut leases = Leases::new(self.options.leases);
        leases.begin(self.now_ms(), &self.machine.image());
        let rebalance =
            self.options.rebalance.map(|_| Rebalance::at(Instant::now() + self.options.rebalance_soon));
        self.reign = Some(Reign {
            term,
            leases,
            cut_off_since_ms: None,
            probed: false,
            fencing: BTreeMap::new(),
            fenced: BTreeMap::new(),
            rebalance,
            sweep_due: delegation_tokens_enabled(&self.options.properties).then(Instant::now),
        });
        // What was answered under an earlier leadership may not be what was committed.
        self.remembered = Remembered::default();
        announce::ignored_users(&self.machine.image(), &self.options.first_records);
        self.chores.extend([Chore::Begin, Chore::ElectLeaderless]);
        // Who died with the last leader is to be known soon.
        self.tick();
    }

    fn refuse(&self, ask: Ask) {
        let failure = Some(not_controller(self.leadership.leader()));
        // The client may have disconnected; nothing is lost then.
        match ask {
            Ask::Command(_, reply) => drop(reply.send(proto::CommandReply { failure, ..Default::default() })),
            Ask::Register(_, reply) => {
                drop(reply.send(proto::RegisterBrokerReply { failure, ..Default::default() }));
            }
        }
    }

    fn admit(&mut self, ask: Ask) {
        if self.reign.is_none() {
            return self.refuse(ask);
        }
        if let Ask::Command(command, reply) = ask {
            if let Some(answer) = self.remembered.get(&command.command_id) {
                drop(reply.send(answer));
                return;
            }
            self.asks.push_back(Ask::Command(command, reply));
        } else {
            self.asks.push_back(ask);
        }
    }

    fn begin_round(&mut self) {
        let Some(reign) = &self.reign else { return };
        let is_busy = self.is_held_up || self.round.is_some() || self.in_flight.is_some();
        if is_busy || (self.asks.is_empty() && self.chores.is_empty()) {
            return;
        }
        let (now_ms, image) = (self.now_ms(), self.machine.image());
        let held =
            image.brokers().map(|broker| broker.id).filter(|id| reign.leases.is_held(now_ms, *id)).collect();
        let backlog = Backlog {
            chores: std::mem::take(&mut self.chores),
            asks: std::mem::take(&mut self.asks),
            remembered: std::mem::take(&mut self.remembered),
        };
        self.round = Some(Round {
            term: reign.term,
            follows_refused: self.machine.has_refused(),
            asks: backlog.asks.len(),
            thread: round::decide(image, Arc::clone(&self.options), backlog, held),
        });
    }

    /// A round has ended. What it has left comes before what has arrived meanwhile.
    fn propose(&mut self, round: &Round, batch: Batch, mut left: Backlog) {
        if self.reign.as_ref().is_none_or(|reign| reign.term != round.term) {
            batch.fail(&not_controller(self.leadership.leader()));
            return left.asks.into_iter().for_each(|ask| self.refuse(ask));
        }
        left.chores.append(&mut self.chores);
        left.asks.append(&mut self.asks);
        (self.chores, self.asks, self.remembered) = (left.chores, left.asks, left.remembered);
        self.in_flight = batch.propose(&self.raft, round.term, round.follows_refused);
    }

    /// An entry is applied, or is known not to be led by us any more.
    fn settle(&mut self, outcome: Outcome) {
        self.in_flight = None;
        let (index, waiting) = match outcome {
            Outcome::Applied { index, waiting } => (index, waiting),
            Outcome::Failed { waiting, chores, term } => {
                // A leader that no quorum has answered for a moment is refused, and leads on. What it does of itself nobody asks for
                // again: without its beginning a cluster has no name, and a broker that is not fenced in the end gets no lease.
                if self.reign.as_ref().is_some_and(|reign| reign.term == term) {
                    for chore in chores.into_iter().rev() {
                        self.chores.push_front(chore);
                    }
                    self.is_held_up = true;
                }
                for ask in waiting {
                    ask.fail(not_controller(
                        self.leadership.leader().filter(|leader| leader.node_id != self.own),
                    ));
                }
                return;
            }
        };
        for ask in waiting {
            if ask.changed_isr()
                && let Some(Reign { rebalance: Some(rebalance), .. }) = &mut self.reign
            {
                rebalance.note_isr_change(Instant::now(), self.options.rebalance_soon);
            }
            if let Some((id, answer)) = ask.release(index) {
                self.remembered.keep(&id, &answer);
            }
        }
    }

    fn live(&mut self, life: Life) {
        let now_ms = self.now_ms();
        match life {
            Life::Heartbeat(beat, reply) => {
                let answer = self.heartbeat(now_ms, &beat);
                drop(reply.send(answer));
            }
            Life::SessionBroken(id, epoch, session) => {
                if let Some(reign) = &mut self.reign {
                    reign.leases.session_broken(now_ms, id, epoch, session);
                    let address = self.machine.image().broker(id).and_then(dialled_at);
                    let asked = address.map(|address| (id, epoch, address)).into_iter().collect();
                    probe::start(asked, DIALS_AFTER_BREAK, &self.own_lives);
                }
            }
            Life::Refused(id, epoch) => {
                if let Some(reign) = &mut self.reign {
                    tracing::info!(
                        broker = id.0,
                        "the broker's port refuses connections: its process has ended"
                    );
                    reign.leases.process_ended(now_ms, id, epoch);
                }
                self.tick();
            }
        }
    }

    /// Whether a quorum has lately taken this node for its leader.
    fn has_quorum(&mut self) -> bool {
        let now_ms = self.now_ms();
        self.suspension.look(now_ms);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.membership().voter_ids().count() == 1;
        is_alone
            || metrics.last_quorum_acked.as_ref().map(|at| at.elapsed()).is_some_and(|ago| {
                ago < self.options.quorum_silence_max && !self.suspension.is_between(now_ms, ago)
            })
    }

    fn heartbeat(&mut self, now_ms: u64, beat: &proto::BrokerHeartbeat) -> proto::BrokerHeartbeatReply {
        let failed = |failure| proto::BrokerHeartbeatReply {
            failure: Some(failure),
            is_fenced: true,
            ..Default::default()
        };
        if self.reign.is_none() {
            return failed(not_controller(self.leadership.leader()));
        }
        let image = self.machine.image();
        let id = BrokerId(beat.broker_id);
        let Some(broker) = image.broker(id) else {
            let text = format!("broker {id} is not registered");
            return failed(Refusal::new(ErrorCode::BrokerIdNotRegistered, text).to_failure());
        };
        if broker.epoch.0 != beat.broker_epoch {
            let text = format!("broker {id} has epoch {}, not {}", broker.epoch, beat.broker_epoch);
            return failed(Refusal::new(ErrorCode::StaleBrokerEpoch, text).to_failure());
        }
        let has_quorum = self.has_quorum();
        let Some(reign) = &mut self.reign else { return failed(not_controller(None)) };
        if !has_quorum {
            // No deadline tells of a suspended machine, and this broker needs the time to come back.
            reign.cut_off_since_ms.get_or_insert(now_ms);
            return failed(not_controller(None));
        }
        if broker.fenced && reign.fencing.remove(&id).is_some() {
            reign.fenced.insert(id, image.index().0);
        } else if !broker.fenced {
            reign.fenced.remove(&id);
        }
        let needed = reign.fenced.get(&id).copied().unwrap_or(0);
        let is_fencing = reign.fencing.get(&id) == Some(&broker.epoch);
        let heartbeat = Heartbeat {
            epoch: broker.epoch,
            session: beat.session,
            metadata_index: beat.metadata_index,
            wants_fence: beat.want_fence,
            wants_shut_down: beat.want_shut_down,
        };
        reign.leases.heartbeat(now_ms, id, heartbeat);
        // Its own registration is what a broker must have seen to be of use, and that it was fenced.
        let is_caught_up = beat.metadata_index >= broker.epoch.0.max(needed);
        let told = chore::of_directories(broker, beat).chain(chore::of_features(broker, beat));
        // What nobody else could lead does not hold a broker up: it would have to wait for ever.
        let leads_any = beat.want_shut_down
            && image.partitions_of(id).any(|(_, _, partition)| {
                let another = |other: &BrokerId| *other != id && may_lead(&image, *other);
                partition.leader == Some(id) && partition.isr.iter().any(another)
            });
        let chore = if beat.want_shut_down && !broker.in_controlled_shutdown {
            Some(Chore::Shutdown(id, broker.epoch))
        } else if broker.fenced && !beat.want_fence && !beat.want_shut_down && is_caught_up {
            Some(Chore::Unfence(id, broker.epoch))
        } else if !broker.fenced && beat.want_fence {
            reign.fencing.insert(id, broker.epoch);
            Some(Chore::Fence(id, broker.epoch))
        } else {
            None
        };
        for chore in told.chain(chore) {
            if self.chores.contains(&chore) {
                continue;
            }
            let unfences = matches!(chore, Chore::Unfence(..));
            self.chores.push_back(chore);
            if unfences {
                self.chores.push_back(Chore::ElectLeaderless);
            }
        }
        proto::BrokerHeartbeatReply {
            failure: None,
            is_fenced: broker.fenced || is_fencing,
            is_caught_up,
            should_shut_down: beat.want_shut_down && broker.in_controlled_shutdown && !leads_any,
            lease_ms: i64::try_from(self.options.leases.session_timeout_ms.saturating_sub(LEASE_MARGIN_MS))
                .unwrap_or(i64::MAX),
            metadata_index: image.index().0,
        }
    }

    fn tick(&mut self) {
        (self.is_held_up, self.last_tick) = (false, Instant::now());
        let now_ms = self.now_ms();
        let has_quorum = self.has_quorum();
        let Some(reign) = &mut self.reign else { return };
        // Without a quorum, the decision to fence a broker would wait in the log and take effect when the quorum is back, even if
        // the broker is alive then.
        if !has_quorum {
            reign.cut_off_since_ms.get_or_insert(now_ms);
            return;
        }
        if let Some(since_ms) = reign.cut_off_since_ms.take() {
            reign.leases.resume(now_ms, since_ms, &self.machine.image());
            reign.probed = false;
        }
        for chore in strangers(&self.machine.image(), &self.raft).into_iter().map(Chore::ForgetController) {
            if !self.chores.contains(&chore) {
                self.chores.push_back(chore);
            }
        }
        for (id, epoch) in reign.leases.expired(now_ms) {
            if has_stopped(&self.machine.image(), id) {
                tracing::info!(broker = id.0, "the broker has shut down as announced: fencing it");
            } else {
                tracing::warn!(broker = id.0, "the broker's lease has expired: fencing it");
            }
            reign.fencing.insert(id, epoch);
            // Partitions without a leader may have waited for what it has.
            self.chores.extend([Chore::Fence(id, epoch), Chore::ElectLeaderless]);
        }
        if !reign.probed {
            reign.probed = true;
            let silent = silent_brokers(&self.machine.image(), &reign.leases);
            probe::start(silent, DIALS_AFTER_ELECTION, &self.own_lives);
        }
        let is_due = reign.rebalance.is_some_and(|rebalance| Instant::now() >= rebalance.due);
        if is_due && reign.leases.is_anyone_silent(now_ms) {
            // A broker that is cut off does not learn that another one leads, and would continue until its lease ends.
            reign.rebalance = Some(Rebalance::at(Instant::now() + self.options.rebalance_soon));
        } else if is_due {
            reign.rebalance = self.options.rebalance.map(|interval| Rebalance::at(Instant::now() + interval));
            self.chores.extend([Chore::ElectLeaderless, Chore::Rebalance]);
        }
        if reign.sweep_due.is_some_and(|due| Instant::now() >= due) {
            let interval =
                config::get_i64(&self.options.properties, "delegation.token.expiry.check.interval.ms");
            let interval =
                Duration::from_millis(u64::try_from(interval).unwrap_or(0)).max(SWEEP_INTERVAL_MIN);
            reign.sweep_due = Some(Instant::now() + interval);
            self.chores.push_back(Chore::SweepTokens(crate::now_ms()));
        }
    }
}

/// Brokers that hold a lease of the last leader and have not come to this one yet.
fn silent_brokers(image: &Arc<MetadataImage>, leases: &Leases) -> Vec<(BrokerId, BrokerEpoch, String)> {
    image
        .brokers()
        .filter(|broker| !broker.fenced && !leases.is_caught_up(broker.id, 0))
        .filter_map(|broker| Some((broker.id, broker.epoch, dialled_at(broker)?)))
        .collect()
}

/// Registered controllers that are no members of the quorum, not even as observers.
fn strangers(image: &MetadataImage, raft: &Raft) -> Vec<i32> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let is_member = |id: i32| membership.nodes().any(|(member, _)| member.node_id == id);
    let ids = image.controllers().map(|controller| controller.node_id);
    ids.filter(|id| !is_member(*id)).collect()
}

/// Whether the end of a broker's lease is what it had asked for: nobody need be told as of a fault.
fn has_stopped(image: &MetadataImage, id: BrokerId) -> bool {
    image.broker(id).is_some_and(|broker| broker.in_controlled_shutdown)
}

/// Where a broker's process listens: its gRPC port, else its first listener.
fn dialled_at(broker: &BrokerRegistration) -> Option<String> {
    let kafka = || broker.endpoints.first().map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port));
    let grpc = Some(broker.grpc_endpoint.clone()).filter(|endpoint| !endpoint.is_empty());
    grpc.or_else(kafka)
}
