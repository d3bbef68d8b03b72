//! Sends the markers of a coordinator to the leaders of the transaction's partitions.
//!
//! A failed marker is reported and not repeated here: the state machine asks again, and the partition may have another leader by then. The
//! number of waiting markers is limited by the partitions in open transactions.
//!
//! That can be millions, and a request is answered only when its slowest partition has the marker. So each lane (`lanes.rs`) has its own
//! task and requests. A broker that does not answer delays only its own markers, and so does a client with slow partitions.
//!
//! A marker that follows records costs no more than they did, so it is free. The others count for the owner of the transactional id. Only
//! the partition's leader knows which is which.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::TopicPartition;
use ottla_coordinator::transaction::{MarkerOutcome, MarkerToken, SendMarkers, TransactionCoordinator};
use ottla_link::Clock;
use ottla_link::control_runtime::aside_if_many;
use ottla_metadata::image::{BrokerId, MetadataImage};
use ottla_metadata::internal_topics::CONSUMER_OFFSETS;
use ottla_partitions::{AckState, AppendedRecords, EndMarker, Partition, ReplicaManager, Waiter};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::write_txn_markers_request::{Marker, Topic};
use ottla_wire::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ottla_wire::text::Text;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::lanes::{Busy, Lane, LaneChooser, MARKERS_PER_JOB, Queue, Size, Window};
use crate::caller::Caller;
use crate::groups::GroupService;
use crate::peers::Peers;
use crate::shard::{Shard, WrittenMarker};

/// What a marker in a partition without records counts for its client, in bytes: every replica writes a page for it.
pub(super) const EMPTY_MARKER_BYTES: usize = 4_096;
/// After a turn with such markers, a client above its rate rests for so many times as long as the turn took. It does not wait for its rate:
/// with a million markers that would take an hour, and consumers may be waiting for some of them.
const REST_FACTOR: u32 = 9;
/// A turn that takes so long probably waits for a replica that is down. The lane goes on without it, because the client's other transactions
/// may not need that replica. If the markers are just slow, this adds only one small turn per second.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);
/// Overdue turns of one lane.
const OVERDUE_MAX: usize = 32;
/// A leader waits for its replicas as long as we would. We wait so much longer, to hear which of its partitions did get the marker.
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// While an answer is awaited: how often it is looked at whether the broker is alive at all.
const ALIVE_CHECK: Duration = Duration::from_millis(500);

/// Markers for one destination.
struct Job {
    shard: Arc<Shard<TransactionCoordinator>>,
    owner: Caller,
    token: MarkerToken,
    marker: EndMarker,
    transaction_version: i8,
    partitions: Vec<TopicPartition>,
    _busy: Option<Busy>,
}

impl Job {
    fn answered(&self, outcomes: &[(TopicPartition, MarkerOutcome)]) {
        self.shard.markers_answered(self.token, outcomes);
    }

    /// Counts the markers in partitions without records. Returns how long the owner has to be quiet because of them.
    fn count(&self, without_records: usize) -> Duration {
        self.owner.count(without_records.min(self.partitions.len()) * EMPTY_MARKER_BYTES);
        let pause_ms =
            self.owner.account().filter(|_| without_records > 0).map_or(0, |owner| owner.pause_ms());
        Duration::from_millis(u64::try_from(pause_ms).unwrap_or(0))
    }

    fn no_answer(&self) {
        let outcomes: Vec<_> =
            self.partitions.iter().map(|partition| (partition.clone(), MarkerOutcome::NoAnswer)).collect();
        self.answered(&outcomes);
    }
}

/// Takes markers from the coordinators of this broker. Sending never blocks and never calls back at once.
pub(super) struct MarkerSender {
    jobs: mpsc::UnboundedSender<(Arc<Shard<TransactionCoordinator>>, Caller, SendMarkers)>,
}

impl MarkerSender {
    pub(super) fn start(
        replicas: &Arc<ReplicaManager>,
        groups: &Arc<GroupService>,
        tasks: &TaskTracker,
        stopping: &CancellationToken,
        timeout_ms: u64,
    ) -> Arc<Self> {
        let (jobs, receiver) = mpsc::unbounded_channel();
        let timeout = Duration::from_millis(timeout_ms.max(1));
        let delivery = Arc::new(Delivery {
            replicas: Arc::clone(replicas),
            groups: Arc::clone(groups),
            leaders: Peers::new("ottla-markers", timeout + ANSWER_TIME),
            timeout,
            tasks: tasks.clone(),
            stopping: stopping.clone(),
        });
        tasks.spawn(stopping.clone().run_until_cancelled_owned(delivery.sort(receiver)));
        Arc::new(Self { jobs })
    }

    pub(super) fn send(
        &self,
        shard: &Arc<Shard<TransactionCoordinator>>,
        owner: Caller,
        markers: SendMarkers,
    ) {
        // The task ends only with the broker.
        drop(self.jobs.send((Arc::clone(shard), owner, markers)));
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

type Lanes = HashMap<Lane, mpsc::UnboundedSender<(Size, Job)>>;

struct Delivery {
    replicas: Arc<ReplicaManager>,
    groups: Arc<GroupService>,
    leaders: Peers,
    timeout: Duration,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Delivery {
    /// Hands each partition's marker to the task of its lane.
    async fn sort(
        self: Arc<Self>,
        mut jobs: mpsc::UnboundedReceiver<(Arc<Shard<TransactionCoordinator>>, Caller, SendMarkers)>,
    ) {
        let (mut lanes, mut chooser) = (Lanes::new(), LaneChooser::default());
        while let Some((shard, owner, markers)) = jobs.recv().await {
            let size = Size::of(markers.partitions.len());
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
                let (lane, busy) = chooser.choose(owner.owner(), broker, size);
                for part in partitions.chunks(MARKERS_PER_JOB) {
                    let job = Job {
                        shard: Arc::clone(&shard),
                        owner: owner.clone(),
                        token: markers.token,
                        marker,
                        transaction_version: i8::try_from(markers.transaction_version.0).unwrap_or(0),
                        partitions: part.to_vec(),
                        _busy: busy.clone(),
                    };
                    self.hand_over(&mut lanes, &lane, (size, job));
                }
            }
        }
    }

    /// Starts a task for the lane if it has none, or if its task has ended because it was idle.
    fn hand_over(self: &Arc<Self>, lanes: &mut Lanes, lane: &Lane, job: (Size, Job)) {
        let job = match lanes.get(lane) {
            Some(queue) => match queue.send(job) {
                Ok(()) => return,
                Err(refused) => refused.0,
            },
            None => job,
        };
        if lanes.len() == lanes.capacity() {
            lanes.retain(|_, queue| !queue.is_closed());
        }
        let (queue, arriving) = mpsc::unbounded_channel();
        let mut jobs = Queue::new(arriving);
        jobs.push(job);
        lanes.insert(lane.clone(), queue);
        let served = Arc::clone(self).serve(lane.broker, jobs);
        self.tasks.spawn(self.stopping.clone().run_until_cancelled_owned(served));
    }

    /// One lane's markers. The next turn begins when all replicas have those of the last, or when that one is overdue.
    async fn serve(self: Arc<Self>, broker: i32, mut jobs: Queue<Job>) {
        let (mut window, mut overdue) = (Window::default(), JoinSet::new());
        while let Some((turn, markers)) = jobs.next_turn(window.markers(), |job| job.partitions.len()).await {
            let began = Instant::now();
            let mut writing = Box::pin(Arc::clone(&self).write(broker, turn, markers));
            let written = tokio::time::timeout(OVERDUE_AFTER, &mut writing).await;
            let pause = written.unwrap_or_else(|_| {
                overdue.spawn(writing);
                Duration::ZERO
            });
            let took = began.elapsed();
            window.note(markers, took);
            if !pause.is_zero() {
                tokio::time::sleep(pause.min(took * REST_FACTOR)).await;
            }
            while overdue.try_join_next().is_some() {}
            if overdue.len() >= OVERDUE_MAX {
                overdue.join_next().await;
            }
        }
        while overdue.join_next().await.is_some() {}
    }

    /// One turn. Returns how long the owner has to be quiet.
    async fn write(self: Arc<Self>, broker: i32, jobs: Vec<Job>, markers: usize) -> Duration {
        if BrokerId(broker) == self.replicas.shared().options.broker_id {
            self.write_here(jobs, markers).await
        } else {
            self.write_elsewhere(broker, &jobs).await
        }
    }

    /// For the partitions that this broker leads.
    async fn write_here(self: &Arc<Self>, jobs: Vec<Job>, markers: usize) -> Duration {
        let mut pause = Duration::ZERO;
        let begin = |job: Job| {
            let begun = WrittenMarkers::begin(&self.replicas, &self.groups, job.marker, &job.partitions);
            pause = pause.max(job.count(begun.without_records()));
            let delivery = Arc::clone(self);
            self.tasks.spawn(self.stopping.clone().run_until_cancelled_owned(async move {
                let written = begun.finish(&delivery.groups, delivery.timeout).await;
                let answered = |(partition, error)| (partition, MarkerOutcome::Answered(error));
                job.answered(&written.into_iter().map(answered).collect::<Vec<_>>());
            }))
        };
        let finishing: Vec<_> = aside_if_many(markers, || jobs.into_iter().map(begin).collect());
        for task in finishing {
            drop(task.await);
        }
        pause
    }

    /// The same for another broker, with one request.
    async fn write_elsewhere(&self, broker: i32, jobs: &[Job]) -> Duration {
        let answers = self.ask(broker, jobs).await.map(|answer| answer.markers).unwrap_or_default();
        let mut pause = Duration::ZERO;
        for (index, job) in jobs.iter().enumerate() {
            let answer = answers.get(index);
            let without_records = answer.and_then(|answer| usize::try_from(answer.without_records).ok());
            pause = pause.max(job.count(without_records.unwrap_or(0)));
            match outcomes(job, answer) {
                Some(outcomes) => job.answered(&outcomes),
                None => job.no_answer(),
            }
        }
        pause
    }

    /// `None`: the request failed, or the broker died while its answer was awaited.
    async fn ask(&self, broker: i32, jobs: &[Job]) -> Option<WriteTxnMarkersResponse> {
        let request = WriteTxnMarkersRequest { markers: jobs.iter().map(marker_of).collect() };
        // All jobs of a lane have the same user.
        let owner = jobs.first().and_then(|job| job.owner.owner());
        let died = async {
            while self.is_alive(broker) {
                tokio::time::sleep(ALIVE_CHECK).await;
            }
        };
        tokio::select! {
            answer = self.leaders.ask_for(owner, &self.replicas, broker, &request) => answer.ok(),
            () = died => None,
        }
    }

    fn is_alive(&self, broker: i32) -> bool {
        self.replicas.image().broker(broker.into()).is_some_and(|broker| !broker.fenced)
    }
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
    without_records: usize,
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
        let (mut open, mut without_records) = (Vec::new(), 0);
        for (index, partition) in partitions.iter().enumerate() {
            let replica = replicas
                .topic_by_name(&partition.topic)
                .ok_or(ErrorCode::UnknownTopicOrPartition)
                .and_then(|topic| topic.partition(partition.partition));
            let error = match replica {
                Ok(replica) => {
                    let has_records = replica.transactions().has_open_transaction(marker.producer_id);
                    let (then, appended) =
                        match replica.transactions().append_marker(marker, Clock::wall_ms()) {
                            Ok(appended) => {
                                without_records += usize::from(!has_records);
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
        Self { outcomes, open, waiter, without_records }
    }

    /// How many were written to partitions in which the transaction has no records.
    pub fn without_records(&self) -> usize {
        self.without_records
    }

    /// Waits until every in-sync replica has them; the offsets that the transaction commits count from then on.
    pub async fn finish(
        mut self,
        groups: &GroupService,
        timeout: Duration,
    ) -> Vec<(TopicPartition, ErrorCode)> {
        for open in &self.open {
            if open.replica.as_leader().await_ack(&open.appended, &self.waiter) != AckState::Pending {
                self.waiter.complete_one();
            }
        }
        self.waiter.wait_at_most(timeout).await;
        for open in &self.open {
            let standing = open.replica.as_leader().ack_result(&open.appended);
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
