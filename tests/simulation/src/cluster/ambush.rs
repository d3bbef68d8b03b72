//! Faults at an exact moment. Random faults almost never hit the few milliseconds in which a rule matters. An ambush watches the
//! cluster and strikes when a certain message is on its way or a node takes a certain role. Clients write and read during the
//! whole run; the seed decides delays and clocks.

use super::host::Host;
use super::network::{CONTROLLERS, Node};
use super::plan::{Ambush, Plan};
use super::trap::Trap;
use super::{Cluster, Event, at};
use crate::fault::Fault;
use crate::metadata;

/// How often the cluster is looked at.
const LOOK_US: u64 = 5_000;
/// A condition that does not come for so long foils the round.
const PATIENCE_US: u64 = 20_000_000;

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
    /// A marker.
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
    /// Its process ends, and each log loses so many bytes that are not synced.
    LoseTail(Who, u64),
    /// A process starts, unless the run lets the complete replica be late.
    StartInTime(Who),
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
    pub(super) fn new(ambush: Ambush, plan: &Plan) -> Self {
        let partition = match ambush {
            Ambush::Undecided => plan.partitions,
            _ if ambush.is_of_groups() => plan.places_at(),
            _ => 0,
        };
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
                // Those of coordinators come behind the topic's, and do not take turns.
                if self.partition < partitions {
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
            cluster.start_broker(id);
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
            Move::LosePower(who) => {
                cluster.end_process(id(who), false);
                cluster.broker(id(who)).lose_power(|_| 0);
            }
            Move::LoseTail(who, bytes) => {
                cluster.end_process(id(who), false);
                cluster.broker(id(who)).lose_power(|unsynced| unsynced.saturating_sub(bytes));
            }
            Move::StartInTime(_) if cluster.fault == Fault::CompleteReplicaIsLate => {}
            Move::StartInTime(who) => {
                cluster.start_broker(id(who));
                return cluster.is_live(id(who));
            }
            Move::Start(who) => cluster.start_broker(id(who)),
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
                let view = broker(who).replica(self.partition).map(|replica| replica.view());
                leads(who)
                    && view.is_some_and(|view| view.is_leader && view.leader_epoch == partition.leader_epoch)
            }
            Until::Awake(who) => broker(who).paused_until_us <= cluster.now_us(),
            Until::ProposalCaught | Until::FetchCaught | Until::MarkerCaught => caught.is_some(),
            Until::OpenAgain => {
                let marker = cluster.trap.as_ref().and_then(|trap| trap.marker);
                caught
                    .zip(marker)
                    .is_some_and(|((_, to, _), marker)| is_open(&cluster.brokers[at(*to)], marker))
            }
            Until::HasMore(who) => {
                end_of(broker(who), self.partition) > end_of(broker(Who::First), self.partition)
            }
            Until::FollowsWith(who) => self.is_prefix(broker(who), broker(Who::First)),
        }
    }

    /// Whether one follows the other, and the other has all of its log.
    fn is_prefix(&self, one: &Host, other: &Host) -> bool {
        let view = |host: &Host| host.replica(self.partition).map(|replica| replica.view());
        let follows = view(one)
            .zip(view(other))
            .is_some_and(|(one, other)| other.is_leader && one.leader_epoch == other.leader_epoch);
        follows && other.log_of(self.partition).starts_with(&one.log_of(self.partition))
    }
}

pub(super) fn end_of(host: &Host, partition: i32) -> i64 {
    host.replica(partition).map_or(i64::MAX, |replica| replica.view().log_end_offset.0)
}

/// Whether a producer has a transaction open in a partition, with this epoch.
fn is_open(host: &Host, (partition, producer_id, epoch): (i32, i64, i16)) -> bool {
    let producers = host
        .replica(partition)
        .and_then(|replica| replica.transactions().active_producers().ok())
        .unwrap_or_default();
    producers.iter().any(|it| {
        (it.producer_id, it.producer_epoch) == (producer_id, epoch) && it.transaction_start_offset.is_known()
    })
}
