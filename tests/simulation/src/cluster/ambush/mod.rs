//! Faults at an exact moment. Random faults almost never hit the few milliseconds in which a rule matters. An ambush watches the
//! cluster and strikes when a certain message is on its way or a node takes a certain role. Clients write and read during the
//! whole run; the seed decides delays and clocks.

mod scripts;
mod trap;

pub(super) use self::trap::Trap;
use super::broker::Broker;
use super::message::Message;
use super::network::{CONTROLLERS, Node};
use super::{Cluster, Event, at};
use crate::metadata;

/// How often the cluster is looked at.
const LOOK_US: u64 = 5_000;
/// A condition that does not come for so long foils the round.
const PATIENCE_US: u64 = 20_000_000;

/// What is laid.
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
}

impl Ambush {
    /// All of them.
    pub const ALL: [Self; 9] = [
        Self::Deposed,
        Self::Overslept,
        Self::Relapse,
        Self::Echo,
        Self::Wiped,
        Self::LateFetch,
        Self::LateMarker,
        Self::Handover,
        Self::Farewell,
    ];

    /// Whether it is laid for the partition of committed offsets.
    pub(crate) fn is_of_groups(self) -> bool {
        matches!(self, Self::Handover | Self::Farewell)
    }
}

/// A replica of the partition, by its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Who {
    First,
    Second,
    Third,
}

/// Which message is to be caught.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caught {
    /// The leader's proposal of an ISR with the second replica. Kept: it does not go on, nor do its repetitions.
    Proposal { is_kept: bool },
    /// A fetch of the third replica from the second, for more than the first replica has.
    Fetch,
    /// A marker for the partition.
    Marker,
}

/// One move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Move {
    /// Cut off from all brokers and controllers.
    Isolate(Who),
    /// Cut off from all controllers.
    CutFromControllers(Who),
    /// The two do not hear each other.
    Block(Who, Who),
    /// All links of it pass again.
    Join(Who),
    /// All is as before.
    JoinAll,
    /// It hears nothing of the metadata.
    Freeze(Who),
    /// Its process stands still for two session time-outs and a second.
    Sleep(Who),
    /// Its process ends, and its disk loses all that is not synced.
    LosePower(Who),
    /// A process starts.
    Start(Who),
    /// Leadership goes home.
    Rebalance,
    /// Its process is asked to stop.
    Stop(Who),
    /// From now on such a message is caught.
    Catch(Caught),
    /// The message that was held back continues.
    Release,
    /// So many milliseconds.
    Pause(u64),
    /// Until the cluster is so.
    Wait(Until),
}

/// What is waited for; most of it by the latest metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    /// All live and are in sync.
    Repaired,
    /// Fenced and not in sync.
    Out(Who),
    /// In sync.
    InSync(Who),
    /// Its present process is registered and not fenced.
    Unfenced(Who),
    /// It leads. If that does not come soon, that is well too: so it is when the rule holds.
    Leads(Who),
    /// It leads, and knows it.
    SettledOn(Who),
    /// The process continues.
    Awake(Who),
    /// The proposal is caught.
    ProposalCaught,
    /// The fetch is caught.
    FetchCaught,
    /// The marker is caught.
    MarkerCaught,
    /// The producer of the marker has the next transaction open where the marker went.
    OpenAgain,
    /// The log of this one is longer than that of the first.
    HasMore(Who),
    /// It follows the first replica and has nothing that is not there.
    FollowsWith(Who),
}

/// Where an ambush is.
#[derive(Debug)]
pub(super) struct AmbushState {
    ambush: Ambush,
    partition: i32,
    is_prepared: bool,
    next: usize,
    since_us: u64,
    /// Rounds that came to their end.
    pub(super) sprung: u64,
}

impl AmbushState {
    /// `places_at`: the partition of committed offsets.
    pub(super) fn new(ambush: Ambush, places_at: i32) -> Self {
        let partition = if ambush.is_of_groups() { places_at } else { 0 };
        Self { ambush, partition, is_prepared: false, next: 0, since_us: 0, sprung: 0 }
    }

    fn moves(&self) -> &'static [Move] {
        if self.is_prepared { self.ambush.moves() } else { Ambush::preparation() }
    }

    /// The brokers of the partition's replicas, by [`Who`].
    fn replicas(&self, cluster: &Cluster) -> [i32; 3] {
        let replicas =
            metadata::partition(cluster.quorum.latest(), self.partition).map(|found| &found.replicas);
        [0, 1, 2].map(|place| replicas.and_then(|replicas| replicas.get(place)).map_or(1, |id| id.0))
    }

    /// Checks the cluster and continues as far as possible.
    pub(super) fn go_on(&mut self, cluster: &mut Cluster) {
        if cluster.is_mended {
            return;
        }
        while let Some(next) = self.next_move(cluster.plan.partitions) {
            let now_us = cluster.now_us();
            if cluster.trace && !matches!(next, Move::Wait(_) | Move::Pause(_)) {
                eprintln!("{now_us:>10} us  ambush: {next:?}");
            }
            if !self.make(cluster, next) {
                if now_us >= self.since_us + PATIENCE_US {
                    self.foil(cluster);
                }
                break;
            }
            (self.next, self.since_us) = (self.next + 1, now_us);
        }
        cluster.schedule(LOOK_US, Event::Ambush);
    }

    fn next_move(&mut self, partitions: i32) -> Option<Move> {
        if self.next == self.moves().len() {
            if self.is_prepared {
                self.sprung += 1;
                if !self.ambush.is_of_groups() {
                    self.partition = (self.partition + 1) % partitions;
                }
            }
            (self.is_prepared, self.next) = (!self.is_prepared, 0);
        }
        self.moves().get(self.next).copied()
    }

    /// The cluster does not do what the script needs: from the start again.
    fn foil(&mut self, cluster: &mut Cluster) {
        if cluster.trace {
            eprintln!("{:>10} us  ambush is foiled", cluster.now_us());
        }
        Self::join_all(cluster);
        (self.is_prepared, self.next, self.since_us) = (false, 0, cluster.now_us());
    }

    /// As if nothing had been laid.
    pub(super) fn join_all(cluster: &mut Cluster) {
        for id in 1..=cluster.plan.brokers {
            cluster.network.join(id, &cluster.nodes());
            if !cluster.brokers[at(id)].is_up {
                cluster.start_broker(id);
            }
        }
        cluster.frozen.clear();
        cluster.trap = None;
    }

    /// Makes a move; false: it is not done yet.
    fn make(&self, cluster: &mut Cluster, next: Move) -> bool {
        let replicas = self.replicas(cluster);
        let id = |who: Who| replicas[who as usize];
        match next {
            Move::Isolate(who) => cluster.network.separate(id(who), &cluster.nodes()),
            Move::CutFromControllers(who) => {
                let controllers: Vec<Node> =
                    cluster.nodes().into_iter().filter(|node| *node >= CONTROLLERS).collect();
                cluster.network.separate(id(who), &controllers);
            }
            Move::Block(one, other) => cluster.network.separate(id(one), &[id(other)]),
            Move::Join(who) => cluster.network.join(id(who), &cluster.nodes()),
            Move::JoinAll => Self::join_all(cluster),
            Move::Freeze(who) => cluster.frozen.push(id(who)),
            Move::Sleep(who) => {
                let until_us = cluster.now_us() + 2 * cluster.plan.session_timeout_ms * 1_000 + 1_000_000;
                cluster.broker(id(who)).paused_until_us = until_us;
            }
            Move::LosePower(who) => cluster.end_process(id(who), |synced_end, _| Some(synced_end)),
            Move::Start(who) => {
                if !cluster.brokers[at(id(who))].is_up {
                    cluster.start_broker(id(who));
                }
            }
            Move::Rebalance => {
                let mut out = Vec::new();
                cluster.quorum.rebalance(cluster.now_us(), &mut out);
                cluster.execute_quorum(out);
            }
            Move::Stop(who) => cluster.broker(id(who)).wants_shut_down = true,
            Move::Catch(caught) => cluster.trap = Some(Trap::new(caught, self.partition, replicas)),
            Move::Release => Self::release_caught(cluster),
            Move::Pause(milliseconds) => return cluster.now_us() >= self.since_us + milliseconds * 1_000,
            Move::Wait(until) => return self.is_so(cluster, until),
        }
        true
    }

    fn release_caught(cluster: &mut Cluster) {
        let Some((from, to, message)) = cluster.trap.take().and_then(|trap| trap.caught) else { return };
        // A proposal goes to the current leader of the quorum.
        let to = if to >= CONTROLLERS { cluster.quorum.leader().unwrap_or(to) } else { to };
        let incarnation = cluster.incarnation(to);
        cluster.schedule(1_000, Event::Deliver { from, to, incarnation, message: Box::new(message) });
    }

    fn is_so(&self, cluster: &Cluster, until: Until) -> bool {
        let image = cluster.quorum.latest();
        let Some(partition) = metadata::partition(image, self.partition) else { return false };
        let replicas = self.replicas(cluster);
        let id = |who: Who| replicas[who as usize];
        let broker = |who: Who| &cluster.brokers[at(id(who))];
        let in_sync = |who: Who| partition.isr.iter().any(|member| member.0 == id(who));
        let leads = |who: Who| partition.leader.is_some_and(|leader| leader.0 == id(who));
        let caught = cluster.trap.as_ref().and_then(|trap| trap.caught.as_ref());
        match until {
            Until::Repaired => cluster.is_repaired(),
            Until::Out(who) => {
                metadata::is_fenced(image, id(who)) && (!in_sync(who) || partition.isr.len() == 1)
            }
            Until::InSync(who) => in_sync(who),
            Until::Unfenced(who) => {
                !metadata::is_fenced(image, id(who))
                    && metadata::broker_epoch(image, id(who)) == broker(who).epoch
            }
            Until::Leads(who) => {
                leads(who) || cluster.now_us() - self.since_us >= 2 * cluster.plan.session_timeout_ms * 1_000
            }
            Until::SettledOn(who) => {
                leads(who)
                    && broker(who).partitions.get(&self.partition).is_some_and(|found| {
                        found.replica.machine.is_leader()
                            && found.replica.machine.leader_epoch() == partition.leader_epoch.0
                    })
            }
            Until::Awake(who) => broker(who).paused_until_us <= cluster.now_us(),
            Until::ProposalCaught | Until::FetchCaught | Until::MarkerCaught => caught.is_some(),
            Until::OpenAgain => {
                caught.is_some_and(|(_, to, marker)| self.is_open_again(&cluster.brokers[at(*to)], marker))
            }
            Until::HasMore(who) => {
                end_of(broker(who), self.partition) > end_of(broker(Who::First), self.partition)
            }
            Until::FollowsWith(who) => self.is_prefix(broker(who), broker(Who::First)),
        }
    }

    fn is_open_again(&self, broker: &Broker, marker: &Message) -> bool {
        let Message::WriteMarker { request, .. } = marker else { return false };
        let Some(partition) = broker.partitions.get(&self.partition) else { return false };
        let producer = partition.producers.state.producer(request.batch.producer_id);
        producer.is_some_and(|known| {
            known.epoch == request.batch.producer_epoch && known.transaction_start.is_some()
        })
    }

    /// Whether one follows the other, and the other has all of its log.
    fn is_prefix(&self, one: &Broker, other: &Broker) -> bool {
        let (Some(follower), Some(leader)) =
            (one.partitions.get(&self.partition), other.partitions.get(&self.partition))
        else {
            return false;
        };
        let (machine, log, of_leader) =
            (&follower.replica.machine, &follower.replica.log, &leader.replica.log);
        machine.is_follower()
            && machine.leader() == other.id
            && log.end() <= of_leader.end()
            && log.slice(log.start(), log.end()) == of_leader.slice(log.start(), log.end())
    }
}

fn end_of(broker: &Broker, partition: i32) -> i64 {
    broker.partitions.get(&partition).map_or(i64::MAX, |partition| partition.replica.log.end())
}
