//! Sends the markers of a coordinator to the leaders of the transaction's partitions.
//!
//! Each broker has its own queue and task, so a broker that does not answer delays only its own markers. A failed marker is
//! reported and not repeated here: the state machine asks again, and the partition may have another leader by then. The number of
//! waiting markers is limited by the partitions in open transactions.
//!
//! That can be millions, so they do not wait in one line. Clients take turns, and so do the small and the large transactions of one client.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::TopicPartition;
use ottla_coordinator::transaction::{MarkerOutcome, MarkerToken, SendMarkers, TransactionCoordinator};
use ottla_link::Clock;
use ottla_link::control_runtime::aside_if_many;
use ottla_link::log_limit::LogLimit;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::internal_topics::CONSUMER_OFFSETS;
use ottla_partitions::replication::peer::{Peer, PeerError};
use ottla_partitions::{AckState, AppendedRecords, EndMarker, Partition, ReplicaManager, Waiter};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::write_txn_markers_request::{Marker, Topic};
use ottla_wire::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ottla_wire::text::Text;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::Foundation;
use crate::groups::GroupService;
use crate::shard::{Shard, WrittenMarker};

/// The request that carries the transaction version.
const WRITE_MARKERS_VERSION: i16 = 2;
/// Transactions in one request.
const MARKERS_PER_REQUEST_MAX: usize = 1_000;
/// A request takes no further transaction once it has so many partitions. A broker refuses a request with too many items, however often
/// it comes, and with it the markers of all other producers. And the next transaction waits for the whole request.
const PARTITIONS_PER_REQUEST: usize = 1_000;
/// Markers of one transaction that are written before the next lane has its turn.
const PARTITIONS_PER_TURN: usize = 250;
/// While an answer is awaited: how often it is looked at whether the broker is alive at all.
const ALIVE_CHECK: Duration = Duration::from_millis(500);

/// The transactions that wait in one line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Lane {
    /// The address that the transactional id counts against; not known after a load.
    client: Option<IpAddr>,
    /// The logarithm of the number of partitions. Many users can have the same address.
    size: u32,
}

impl Lane {
    fn new(client: Option<IpAddr>, partitions: usize) -> Self {
        Self { client, size: partitions.max(1).ilog2() }
    }

    /// Large transactions have a connection of their own. A request is answered only when its slowest partition has the marker.
    fn is_large(self) -> bool {
        self.size >= PARTITIONS_PER_TURN.ilog2()
    }
}

/// What waits for one destination.
struct Queue<T> {
    arriving: mpsc::UnboundedReceiver<(Lane, T)>,
    /// None of them is empty.
    lanes: HashMap<Lane, VecDeque<T>>,
    /// The lanes, in the order of their next turns.
    turns: VecDeque<Lane>,
}

impl<T> Queue<T> {
    fn new(arriving: mpsc::UnboundedReceiver<(Lane, T)>) -> Self {
        Self { arriving, lanes: HashMap::new(), turns: VecDeque::new() }
    }

    fn push(&mut self, (lane, job): (Lane, T)) {
        let jobs = self.lanes.entry(lane).or_default();
        if jobs.is_empty() {
            self.turns.push_back(lane);
        }
        jobs.push_back(job);
    }

    /// The first job of the lane whose turn it is.
    fn try_next(&mut self) -> Option<T> {
        while let Ok(arrived) = self.arriving.try_recv() {
            self.push(arrived);
        }
        let lane = self.turns.pop_front()?;
        let jobs = self.lanes.get_mut(&lane)?;
        let job = jobs.pop_front();
        if jobs.is_empty() {
            self.lanes.remove(&lane);
        } else {
            self.turns.push_back(lane);
        }
        job
    }

    /// Waits for a job. `None`: no more can come.
    async fn next(&mut self) -> Option<T> {
        match self.try_next() {
            Some(job) => Some(job),
            None => self.arriving.recv().await.map(|(_, job)| job),
        }
    }
}

/// Markers for one destination.
struct Job {
    shard: Arc<Shard<TransactionCoordinator>>,
    token: MarkerToken,
    marker: EndMarker,
    transaction_version: i8,
    partitions: Vec<TopicPartition>,
}

impl Job {
    fn answered(&self, outcomes: &[(TopicPartition, MarkerOutcome)]) {
        self.shard.markers_answered(self.token, outcomes);
    }

    fn no_answer(&self) {
        let outcomes: Vec<_> =
            self.partitions.iter().map(|partition| (partition.clone(), MarkerOutcome::NoAnswer)).collect();
        self.answered(&outcomes);
    }
}

/// Takes markers from the coordinators of this broker. Sending never blocks and never calls back at once.
pub(super) struct MarkerSender {
    jobs: mpsc::UnboundedSender<(Arc<Shard<TransactionCoordinator>>, Lane, SendMarkers)>,
}

impl MarkerSender {
    pub(super) fn start(foundation: &Foundation, timeout_ms: u64) -> Arc<Self> {
        let (jobs, receiver) = mpsc::unbounded_channel();
        let delivery = Arc::new(Delivery {
            replicas: Arc::clone(&foundation.replicas),
            groups: Arc::clone(&foundation.groups),
            timeout: Duration::from_millis(timeout_ms.max(1)),
            tasks: foundation.tasks.clone(),
            stopping: foundation.stopping.clone(),
        });
        let stopping = foundation.stopping.clone();
        foundation.tasks.spawn(async move {
            tokio::select! {
                () = delivery.sort(receiver) => {}
                () = stopping.cancelled() => {}
            }
        });
        Arc::new(Self { jobs })
    }

    pub(super) fn send(
        &self,
        shard: &Arc<Shard<TransactionCoordinator>>,
        client: Option<IpAddr>,
        markers: SendMarkers,
    ) {
        let lane = Lane::new(client, markers.partitions.len());
        // The task ends only with the broker.
        drop(self.jobs.send((Arc::clone(shard), lane, markers)));
    }
}

/// Where a partition's marker goes.
enum Destination {
    Gone,
    Nobody,
    Broker(i32),
}

fn destination(image: &MetadataImage, partition: &TopicPartition) -> Destination {
    let found = image
        .topic_by_name(&partition.topic)
        .and_then(|topic| topic.partitions.get(usize::try_from(partition.partition).ok()?));
    match found {
        None => Destination::Gone,
        Some(found) => found.leader.map_or(Destination::Nobody, |leader| Destination::Broker(leader.0)),
    }
}

struct Delivery {
    replicas: Arc<ReplicaManager>,
    groups: Arc<GroupService>,
    timeout: Duration,
    tasks: tokio_util::task::TaskTracker,
    stopping: CancellationToken,
}

impl Delivery {
    /// Hands each partition's marker to the task of its leader.
    async fn sort(
        self: Arc<Self>,
        mut jobs: mpsc::UnboundedReceiver<(Arc<Shard<TransactionCoordinator>>, Lane, SendMarkers)>,
    ) {
        let mut destinations: HashMap<(i32, bool), mpsc::UnboundedSender<(Lane, Job)>> = HashMap::new();
        while let Some((shard, lane, markers)) = jobs.recv().await {
            let image = self.replicas.image();
            let mut by_broker: HashMap<i32, Vec<TopicPartition>> = HashMap::new();
            let mut outcomes = Vec::new();
            let marker = EndMarker {
                producer_id: markers.producer_id,
                producer_epoch: markers.producer_epoch,
                commit: markers.commit,
                coordinator_epoch: markers.coordinator_epoch,
                raises_epoch: markers.transaction_version.supports_epoch_bump(),
                decided_ms: markers.decided_ms,
            };
            for partition in markers.partitions {
                match destination(&image, &partition) {
                    Destination::Gone => outcomes.push((partition, MarkerOutcome::Gone)),
                    Destination::Nobody => outcomes.push((partition, MarkerOutcome::NoAnswer)),
                    Destination::Broker(broker) => by_broker.entry(broker).or_default().push(partition),
                }
            }
            if !outcomes.is_empty() {
                shard.markers_answered(markers.token, &outcomes);
            }
            for (broker, partitions) in by_broker {
                let queue =
                    destinations.entry((broker, lane.is_large())).or_insert_with(|| self.destination(broker));
                for part in partitions.chunks(PARTITIONS_PER_TURN) {
                    let job = Job {
                        shard: Arc::clone(&shard),
                        token: markers.token,
                        marker,
                        transaction_version: i8::try_from(markers.transaction_version.0).unwrap_or(0),
                        partitions: part.to_vec(),
                    };
                    // Its task ends only with the broker.
                    drop(queue.send((lane, job)));
                }
            }
        }
    }

    /// The markers for the partitions that this broker leads.
    async fn serve_here(&self, mut jobs: Queue<Job>) {
        let mut written = 0;
        while let Some(job) = jobs.next().await {
            written += job.partitions.len();
            aside_if_many(job.partitions.len(), || self.write_here(job));
            // Appends do not wait, so nothing else would give up the thread.
            if written >= PARTITIONS_PER_TURN {
                written = 0;
                tokio::task::yield_now().await;
            }
        }
    }

    fn write_here(&self, job: Job) {
        let begun = WrittenMarkers::begin(&self.replicas, &self.groups, job.marker, &job.partitions);
        let (groups, timeout) = (Arc::clone(&self.groups), self.timeout);
        let stopping = self.stopping.clone();
        self.tasks.spawn(async move {
            let written = tokio::select! {
                written = begun.finish(&groups, timeout) => written,
                () = stopping.cancelled() => return,
            };
            let answered = |(partition, error)| (partition, MarkerOutcome::Answered(error));
            job.answered(&written.into_iter().map(answered).collect::<Vec<_>>());
        });
    }

    fn destination(self: &Arc<Self>, broker: i32) -> mpsc::UnboundedSender<(Lane, Job)> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let (delivery, stopping) = (Arc::clone(self), self.stopping.clone());
        self.tasks.spawn(async move {
            tokio::select! {
                () = delivery.serve(broker, Queue::new(receiver)) => {}
                () = stopping.cancelled() => {}
            }
        });
        sender
    }

    /// One broker's markers, a request at a time.
    async fn serve(&self, broker: i32, mut jobs: Queue<Job>) {
        static UNREACHABLE: LogLimit = LogLimit::of_troubles();
        if broker == self.replicas.shared().options.broker_id {
            return self.serve_here(jobs).await;
        }
        let mut connection: Option<Peer> = None;
        let mut batch = Vec::new();
        while next_request(&mut jobs, &mut batch, |job| job.partitions.len()).await {
            let answer = match self.ask(broker, &mut connection, &batch).await {
                Ok(answer) => answer,
                Err(error) => {
                    connection = None;
                    if let Some(error) = error
                        && let Some(left_out) = UNREACHABLE.line(&broker)
                    {
                        tracing::warn!(broker, %error, left_out, "cannot send transaction markers; trying again");
                    }
                    batch.drain(..).for_each(|job| job.no_answer());
                    continue;
                }
            };
            for (index, job) in batch.drain(..).enumerate() {
                match outcomes(&job, answer.markers.get(index)) {
                    Some(outcomes) => job.answered(&outcomes),
                    None => job.no_answer(),
                }
            }
        }
    }

    /// Fails without a reason when the broker has no address, or is dead while its answer is awaited.
    async fn ask(
        &self,
        broker: i32,
        connection: &mut Option<Peer>,
        jobs: &[Job],
    ) -> Result<WriteTxnMarkersResponse, Option<PeerError>> {
        let request = WriteTxnMarkersRequest { markers: jobs.iter().map(marker_of).collect() };
        let asking = async {
            let peer = match connection {
                Some(peer) => peer,
                None => connection.insert(self.connect(broker).await?),
            };
            peer.call(&request, WRITE_MARKERS_VERSION).await.map_err(Some)
        };
        let died = async {
            while self.is_alive(broker) {
                tokio::time::sleep(ALIVE_CHECK).await;
            }
        };
        tokio::select! {
            answer = asking => answer,
            () = died => Err(None),
        }
    }

    fn is_alive(&self, broker: i32) -> bool {
        self.replicas.image().broker(broker.into()).is_some_and(|broker| !broker.fenced)
    }

    async fn connect(&self, broker: i32) -> Result<Peer, Option<PeerError>> {
        let (host, port) = self.replicas.broker_endpoint(broker).ok_or(None)?;
        let security = &self.replicas.shared().options.peer_security;
        Peer::connect(&host, port, "ottla-markers", self.timeout, security).await.map_err(Some)
    }
}

/// Waits for jobs and moves those for one request into `batch`. Returns false if no more can come.
async fn next_request<T>(jobs: &mut Queue<T>, batch: &mut Vec<T>, partitions_of: fn(&T) -> usize) -> bool {
    let mut next = jobs.next().await;
    let mut partitions = 0;
    while let Some(job) = next {
        partitions += partitions_of(&job);
        batch.push(job);
        let has_room = batch.len() < MARKERS_PER_REQUEST_MAX && partitions < PARTITIONS_PER_REQUEST;
        next = if has_room { jobs.try_next() } else { None };
    }
    !batch.is_empty()
}

fn marker_of(job: &Job) -> Marker {
    let mut topics: Vec<Topic> = Vec::new();
    for partition in &job.partitions {
        match topics.last_mut() {
            Some(topic) if topic.name == partition.topic => topic.partition_indexes.push(partition.partition),
            _ => topics
                .push(Topic { name: partition.topic.clone(), partition_indexes: vec![partition.partition] }),
        }
    }
    Marker {
        producer_id: job.marker.producer_id,
        producer_epoch: job.marker.producer_epoch,
        transaction_result: job.marker.commit,
        coordinator_epoch: job.marker.coordinator_epoch,
        transaction_version: job.transaction_version,
        decided_ms: job.marker.decided_ms,
        topics,
    }
}

/// What the answer says of each partition that was asked for; none: it is about somebody else.
fn outcomes(
    job: &Job,
    answer: Option<&ottla_wire::messages::write_txn_markers_response::Marker>,
) -> Option<Vec<(TopicPartition, MarkerOutcome)>> {
    let answer = answer.filter(|answer| answer.producer_id == job.marker.producer_id)?;
    let mut codes: HashMap<(&Text, i32), i16> = HashMap::new();
    for topic in &answer.topics {
        codes.extend(topic.partitions.iter().map(|p| ((&topic.name, p.partition_index), p.error_code)));
    }
    let outcome = |partition: &TopicPartition| {
        let code = codes.get(&(&partition.topic, partition.partition));
        let outcome =
            code.map_or(MarkerOutcome::NoAnswer, |code| MarkerOutcome::Answered(ErrorCode::from_code(*code)));
        (partition.clone(), outcome)
    };
    Some(job.partitions.iter().map(outcome).collect())
}

/// A marker that is in the log, or what the log has in its place.
struct Open {
    index: usize,
    replica: Arc<Partition>,
    appended: AppendedRecords,
    /// What is answered when that is committed.
    then: ErrorCode,
}

/// Markers of one transaction in the logs of this broker, whose commit is still to come.
pub struct WrittenMarkers {
    outcomes: Vec<(TopicPartition, ErrorCode)>,
    open: Vec<Open>,
    waiter: Arc<Waiter>,
}

impl WrittenMarkers {
    /// Appends, in the order of the calls. It tells the group coordinator immediately: perhaps nobody waits for the answer any
    /// more, and a second request would only learn that the marker exists.
    pub fn begin(
        replicas: &ReplicaManager,
        groups: &GroupService,
        marker: EndMarker,
        partitions: &[TopicPartition],
    ) -> Self {
        let mut outcomes = Vec::with_capacity(partitions.len());
        let mut open = Vec::new();
        for (index, partition) in partitions.iter().enumerate() {
            let replica = replicas
                .topic_by_name(&partition.topic)
                .ok_or(ErrorCode::UnknownTopicOrPartition)
                .and_then(|topic| topic.partition(partition.partition));
            let error = match replica {
                Ok(replica) => {
                    let (then, appended) = match replica.append_marker(marker, Clock::wall_ms()) {
                        Ok(appended) => {
                            if partition.topic == CONSUMER_OFFSETS {
                                let EndMarker { producer_id, commit, .. } = marker;
                                let written = WrittenMarker { appended, producer_id, commit };
                                groups.marker_appended(partition.partition, written);
                            }
                            (ErrorCode::None, Some(appended))
                        }
                        Err(refused) => (refused.code, refused.known),
                    };
                    open.extend(appended.map(|appended| Open { index, replica, appended, then }));
                    then
                }
                Err(error) => error,
            };
            outcomes.push((partition.clone(), error));
        }
        let waiter = Waiter::new(open.len());
        Self { outcomes, open, waiter }
    }

    /// Waits until every in-sync replica has them; the offsets that the transaction commits count from then on.
    pub async fn finish(
        mut self,
        groups: &GroupService,
        timeout: Duration,
    ) -> Vec<(TopicPartition, ErrorCode)> {
        for open in &self.open {
            if open.replica.await_ack(&open.appended, &self.waiter) != AckState::Pending {
                self.waiter.complete_one();
            }
        }
        self.waiter.wait_at_most(timeout).await;
        for open in &self.open {
            let standing = open.replica.ack_result(&open.appended);
            let error = match standing {
                AckState::Done => open.then,
                AckState::Pending => ErrorCode::RequestTimedOut,
                AckState::Failed(code) => code,
            };
            let Some((partition, outcome)) = self.outcomes.get_mut(open.index) else { continue };
            *outcome = error;
            if matches!(standing, AckState::Done) && partition.topic == CONSUMER_OFFSETS {
                groups.settle(partition.partition);
            }
        }
        self.outcomes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_transactions_go_into_several_requests() {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut jobs = Queue::new(receiver);
        for partitions in [1, PARTITIONS_PER_REQUEST, 2, 3] {
            sender.send((Lane::new(None, 1), partitions)).unwrap();
        }
        drop(sender);
        let (mut requests, mut batch) = (Vec::new(), Vec::new());
        while next_request(&mut jobs, &mut batch, |partitions| *partitions).await {
            requests.push(std::mem::take(&mut batch));
        }
        assert_eq!(requests, [[1, PARTITIONS_PER_REQUEST], [2, 3]]);
    }

    #[test]
    fn small_transactions_and_other_clients_do_not_wait_behind_many_large_ones() {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut jobs = Queue::new(receiver);
        let (eve, bob) = (Some(IpAddr::from([10, 0, 0, 1])), Some(IpAddr::from([10, 0, 0, 2])));
        for _ in 0..1_000 {
            sender.send((Lane::new(eve, 9_000), "large")).unwrap();
        }
        assert_eq!(jobs.try_next(), Some("large"));
        sender.send((Lane::new(eve, 3), "small")).unwrap();
        sender.send((Lane::new(bob, 9_000), "other")).unwrap();
        let order: Vec<_> = std::iter::from_fn(|| jobs.try_next()).collect();
        assert_eq!(order[..4], ["large", "small", "other", "large"]);
        assert!(order.len() == 1_001 && jobs.lanes.is_empty());
    }
}
