//! Copies records from leaders on other brokers. Each of these brokers gets one task for each [`Lane`] in use, with
//! one connection and one incremental fetch session.
//!
//! The leader holds a fetch until a partition has new records. If something changes here in the meantime (a new
//! partition, or one whose pause is over), the follower sends the next request of the session early, and the leader
//! then answers the waiting one.
//!
//! The task only writes to the page cache. A partition that needs more leaves the session until `disk_work.rs` has done it. So do the
//! remaining partitions of a response that takes long: thousands of logs may have to open their files, on a disk that is busy. A
//! partition whose next records are only in tiered storage leaves it too, and first waits in `behind_store.rs`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_ids::{BrokerId, LeaderEpoch, Offset};
use ottla_link::alarm::sleep_until;
use ottla_link::control_runtime::{aside, aside_if_many};
use ottla_link::log_limit::LogLimit;
use ottla_replica::follower::EpochEnd;
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{FetchRequest, FetchResponse, fetch_request, fetch_response};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::behind_store::{Answered, BehindStore};
use super::disk_work::{DiskWork, Done};
use super::lane::{Lane, NO_LARGE_BATCHES};
use super::peer::{Peer, PeerError};
use super::session::{FollowerSession, SessionRequest};
use crate::manager::ReplicaManager;
use crate::partition::Partition;
use crate::partition::follower::{FetchPosition, FollowError, Wait};
use crate::shared::{PartitionId, WorkQueue};

/// Version of Fetch that followers use: with topic ids, broker epochs, diverging epochs and log directories.
pub(super) const FETCH_VERSION: i16 = 17;

/// First pause after a leader refused a partition; it doubles up to `replica.fetch.backoff.ms`. It is short because
/// the leader's metadata is usually only a few milliseconds late.
const PAUSE_MS_MIN: u64 = 10;

/// The next fetch waits so long for the disk. That is enough for a fast one, and saves the requests that take a partition out of the session
/// and put it back.
const DISK_PATIENCE: Duration = Duration::from_millis(2);

/// How often a throttled fetcher checks whether it may continue.
const THROTTLE_CHECK_MS: u64 = 1_000;

/// Most requests in flight: one that waits at the leader, and one that changes its partitions.
const IN_FLIGHT_MAX: usize = 2;

/// The leader and the lane of a fetcher.
type Source = (BrokerId, Lane);

/// Starts, updates and stops the fetchers when partitions get or lose leaders. When cancelled, returns after all
/// fetchers have ended.
pub async fn run(manager: Arc<ReplicaManager>, stop: CancellationToken) {
    let mut fetchers: HashMap<Source, Running> = HashMap::new();
    let mut source_of: HashMap<PartitionId, Source> = HashMap::new();
    loop {
        let changes = tokio::select! {
            () = stop.cancelled() => break,
            changes = manager.shared().following.take() => changes,
        };
        for (id, following) in changes {
            let source = (following.leader, following.lane);
            if let Some(earlier) = source_of.remove(&id)
                && earlier != source
                && let Some(fetcher) = fetchers.get(&earlier)
            {
                fetcher.inbox.put(id, None);
            }
            if !following.leader.is_known() {
                continue;
            }
            source_of.insert(id, source);
            let fetcher = fetchers
                .entry(source)
                .or_insert_with(|| Running::start(Arc::clone(&manager), source, stop.child_token()));
            fetcher.inbox.put(id, Some(following.leader_epoch));
        }
    }
    for (_, fetcher) in fetchers {
        fetcher.stop.cancel();
        if let Err(error) = fetcher.task.await {
            tracing::error!(%error, "a fetcher failed unexpectedly");
        }
    }
}

/// The task of a fetcher and its mailbox: partition and leader epoch, or `None` to stop.
struct Running {
    inbox: Arc<WorkQueue<Option<LeaderEpoch>>>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Running {
    fn start(manager: Arc<ReplicaManager>, (leader, lane): Source, stop: CancellationToken) -> Self {
        let inbox = Arc::new(WorkQueue::default());
        let fetcher = Fetcher {
            manager,
            leader,
            lane,
            inbox: Arc::clone(&inbox),
            followed: HashMap::new(),
            session: FollowerSession::default(),
            paused: HashSet::new(),
            leaving: HashMap::new(),
            disk_work: DiskWork::default(),
            behind_store: BehindStore::default(),
            failures: 0,
        };
        let token = stop.clone();
        let task = tokio::spawn(async move {
            tokio::select! {
                () = token.cancelled() => {}
                () = fetcher.run() => {}
            }
        });
        Self { inbox, stop, task }
    }
}

/// A partition that this fetcher copies.
struct Followed {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    /// Do not fetch before this time.
    paused_until: Option<Instant>,
    pause_ms: u64,
    /// The throttle causes the pause.
    is_throttled: bool,
    /// The last records have counted against the throttle, which applies if the log still ends before this offset.
    throttled_below: Option<Offset>,
    /// The partition's work for the disk was started in this leader epoch, and not for an earlier entry.
    owns_disk_work: bool,
}

struct Fetcher {
    manager: Arc<ReplicaManager>,
    leader: BrokerId,
    lane: Lane,
    inbox: Arc<WorkQueue<Option<LeaderEpoch>>>,
    followed: HashMap<PartitionId, Followed>,
    session: FollowerSession,
    /// Contains all partitions that have a `paused_until`.
    paused: HashSet<PartitionId>,
    /// Partitions on their way to the lane for large batches, each with the last request that asked for it.
    leaving: HashMap<PartitionId, u64>,
    disk_work: DiskWork,
    behind_store: BehindStore,
    /// Failures of the connection in a row.
    failures: u32,
}

impl Fetcher {
    async fn run(mut self) {
        loop {
            if self.followed.is_empty() {
                self.failures = 0;
                // Closes its connection.
                self.behind_store = BehindStore::default();
                let changes = self.inbox.take().await;
                self.change(changes);
                continue;
            }
            match self.connect_and_fetch().await {
                Ok(()) => self.failures = 0,
                Err(error) => {
                    self.manager.shared().counters.fetch_failures.add(1);
                    if self.failures == 0 {
                        if matches!(error, PeerError::Io { .. }) {
                            self.manager.shared().unreachable.broke(self.leader);
                        }
                        tracing::warn!(leader = self.leader.0, %error, "fetching from a leader failed; trying again");
                    }
                    self.failures = self.failures.saturating_add(1);
                    tokio::time::sleep(self.pause_after_failure()).await;
                }
            }
            let changes = self.inbox.take_now();
            self.change(changes);
        }
    }

    fn pause_after_failure(&self) -> Duration {
        let backoff = self.manager.shared().options.replica_fetch_backoff_ms;
        Duration::from_millis((PAUSE_MS_MIN << self.failures.min(16)).min(backoff))
    }

    /// Fetches until there are no partitions left or the leader has another address (`Ok`), or until the connection fails.
    async fn connect_and_fetch(&mut self) -> Result<(), PeerError> {
        self.session.reset();
        let options = &self.manager.shared().options;
        let timeout = Duration::from_millis(options.replica_socket_timeout_ms);
        let client_id = format!("broker-{}-fetcher", options.broker_id);
        let Some((host, port)) = self.manager.broker_endpoint(self.leader) else {
            return Err(PeerError::Protocol {
                peer: self.leader.to_string(),
                what: "it has not registered an address for other brokers".to_owned(),
            });
        };
        let mut peer = Peer::connect(&host, port, &client_id, timeout, &options.peer_security).await?;
        self.learn_port();
        while !(self.followed.is_empty() && peer.unanswered_count() == 0) {
            if !peer.is_to(self.manager.broker_endpoint(self.leader).as_ref()) {
                break;
            }
            let changes = self.inbox.take_now();
            self.change(changes);
            if self.hand_over() {
                continue;
            }
            while let Some(done) = self.disk_work.next_now() {
                self.disk_work_done(done);
            }
            if self.disk_work.is_full() {
                let done = self.disk_work.next().await;
                self.disk_work_done(done);
                continue;
            }
            self.ask_where_to_start();
            let next_pause_end = self.end_pauses();
            if self.may_send(&peer) {
                let request = self.request();
                peer.send(&request, FETCH_VERSION).await?;
                continue;
            }
            if peer.unanswered_count() == 0 {
                // All partitions are paused, or wait for the disk or for where to start.
                self.wait_for_changes(next_pause_end).await;
                continue;
            }
            let has_room = peer.unanswered_count() < IN_FLIGHT_MAX;
            tokio::select! {
                response = peer.receive::<FetchRequest>(FETCH_VERSION) => {
                    // The session is lost. Other requests of it may be in flight, so a new connection is the
                    // simplest solution.
                    self.answered(response?).await.map_err(|error| PeerError::Protocol {
                        peer: format!("{host}:{port}"),
                        what: format!("the fetch session was refused: {}", error.name()),
                    })?;
                    if self.failures > 0 {
                        self.failures = 0;
                        self.manager.shared().unreachable.answered(self.leader);
                    }
                }
                changes = self.inbox.take(), if has_room => self.change(changes),
                done = self.disk_work.next(), if has_room => self.disk_work_done(done),
                answers = self.behind_store.next() => self.start_behind_store(answers),
                () = sleep_until(next_pause_end), if has_room => {}
            }
        }
        Ok(())
    }

    /// Remembers whether the leader's port accepted this broker. Only then does a later refusal mean that the leader
    /// is gone.
    fn learn_port(&self) {
        let image = self.manager.image();
        let Some(registration) = image.broker(self.leader) else { return };
        let (leader, address) = (self.leader, registration.grpc_endpoint.clone());
        if !address.is_empty() {
            let shared = Arc::clone(self.manager.shared());
            tokio::spawn(async move { shared.unreachable.dial(leader, &address).await });
        }
    }

    /// The next fetch, or an early one because the leader must learn about changes.
    fn may_send(&self, peer: &Peer) -> bool {
        match peer.unanswered_count() {
            0 if !self.session.is_empty() => true,
            // If partitions only wait for the disk, the leader does not have to forget them.
            0 => self.disk_work.is_empty() && self.session.is_established() && self.session.has_changes(),
            count => {
                count < IN_FLIGHT_MAX && self.session.is_established() && self.session.has_urgent_changes()
            }
        }
    }

    async fn wait_for_changes(&mut self, until: Option<Instant>) {
        tokio::select! {
            changes = self.inbox.take() => self.change(changes),
            done = self.disk_work.next() => self.disk_work_done(done),
            answers = self.behind_store.next() => self.start_behind_store(answers),
            () = sleep_until(until) => {}
        }
    }

    fn change(&mut self, changes: HashMap<PartitionId, Option<LeaderEpoch>>) {
        for (id, leader_epoch) in changes {
            self.behind_store.forget(id);
            self.leaving.remove(&id);
            let found = leader_epoch
                .and_then(|epoch| Some((epoch, self.manager.by_id(id)?)))
                .filter(|(epoch, partition)| partition.as_follower(*epoch).lane() == self.lane);
            let Some((leader_epoch, partition)) = found else {
                self.followed.remove(&id);
                self.session.drop(id);
                continue;
            };
            let followed = Followed {
                partition,
                leader_epoch,
                paused_until: None,
                pause_ms: PAUSE_MS_MIN,
                is_throttled: false,
                throttled_below: None,
                owns_disk_work: false,
            };
            self.followed.insert(id, followed);
            self.go_on(id);
        }
    }

    /// Gives up the leaving partitions that no request in flight asks for, and says whether there were any. Such a request could
    /// tell the leader an old end of the log after the other lane has told it the new one.
    fn hand_over(&mut self) -> bool {
        let count = self.leaving.len();
        for (id, _) in self.leaving.extract_if(|_, request| self.session.is_over(*request)) {
            if let Some(Followed { partition, leader_epoch, .. }) = self.followed.remove(&id) {
                partition.as_follower(leader_epoch).move_to_large_batches(self.leader);
            }
        }
        self.leaving.len() < count
    }

    /// Adds partitions whose pause is over; returns when the next pause ends.
    fn end_pauses(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let throttled_until = throttled_until(&self.manager, now);
        let mut ended = Vec::new();
        let mut next: Option<Instant> = None;
        self.paused.retain(|id| {
            let Some(followed) = self.followed.get_mut(id) else { return false };
            if followed.paused_until.is_some_and(|until| until <= now) {
                // The topic's throttle may have been removed meanwhile.
                followed.paused_until = throttled_until.filter(|_| {
                    followed.is_throttled && followed.partition.rules().is_throttled_as_follower(id.index)
                });
                followed.is_throttled = followed.paused_until.is_some();
                ended.extend(followed.paused_until.is_none().then_some(*id));
            }
            next = [next, followed.paused_until].into_iter().flatten().min();
            followed.paused_until.is_some()
        });
        for id in ended {
            self.go_on(id);
        }
        next
    }

    /// Fetches a partition from where its log ends, unless it still waits for the disk.
    fn go_on(&mut self, id: PartitionId) {
        let Some(followed) = self.followed.get(&id).filter(|_| !self.disk_work.has(id)) else { return };
        let position = followed.partition.as_follower(followed.leader_epoch).fetch_position();
        self.went_on(id, position);
    }

    /// Takes a partition out of the session until a change that waits for the disk is done.
    fn on_disk(
        &mut self,
        id: PartitionId,
        wait: Wait,
        held_bytes: usize,
        change: impl FnOnce(&Partition) -> Result<(), FollowError> + Send + 'static,
    ) {
        let Some(followed) = self.followed.get_mut(&id) else { return };
        followed.owns_disk_work = true;
        self.session.drop(id);
        self.disk_work.start(Arc::clone(&followed.partition), wait, held_bytes, change);
    }

    fn disk_work_done(&mut self, (id, result): Done) {
        self.behind_store.left_disk(id);
        let Some(followed) = self.followed.get_mut(&id) else { return };
        match (std::mem::take(&mut followed.owns_disk_work), result) {
            (true, Err(error)) => self.went_on(id, Err(error)),
            (true, Ok(())) => {
                followed.pause_ms = PAUSE_MS_MIN;
                self.go_on(id);
            }
            (false, _) => self.go_on(id),
        }
    }

    /// Asks for the records from a position on. With `flush.messages=1`, that tells the leader that all before it is on disk.
    fn want(&mut self, id: PartitionId, position: FetchPosition) {
        let Some(followed) = self.followed.get_mut(&id) else { return };
        if followed.partition.flusher().must_sync() {
            return self.on_disk(id, Wait::Disk, 0, |_| Ok(()));
        }
        // In-sync replicas are not throttled (KIP-73).
        if followed.throttled_below.take().is_some_and(|high_watermark| position.offset < high_watermark)
            && let Some(until) = throttled_until(&self.manager, Instant::now())
        {
            (followed.is_throttled, followed.paused_until) = (true, Some(until));
            self.paused.insert(id);
            return self.session.drop(id);
        }
        self.session.want(id, position);
    }

    /// Takes a partition's new position, or what became of it.
    fn went_on(&mut self, id: PartitionId, position: Result<FetchPosition, FollowError>) {
        match position {
            Ok(position) => self.want(id, position),
            Err(FollowError::NotSynced) => self.pause(id),
            Err(FollowError::Outdated(_) | FollowError::Offline) => {
                self.followed.remove(&id);
                self.session.drop(id);
            }
            Err(FollowError::Damaged(offset, why)) => {
                static DAMAGED: LogLimit = LogLimit::of_troubles();
                if let Some(followed) = self.followed.get(&id)
                    && let Some(left_out) = DAMAGED.line(&id)
                {
                    tracing::warn!(
                        topic = %followed.partition.topic(),
                        partition = id.index,
                        leader = self.leader.0,
                        fetch_offset = offset.0,
                        why,
                        left_out,
                        "the leader sent damaged records; fetching them again. If this repeats, the leader's replica is \
                         damaged and will not repair itself: see \"Replace a damaged replica\" in the runbook"
                    );
                }
                self.pause(id);
            }
            Err(FollowError::Refused(why)) => {
                static REFUSED: LogLimit = LogLimit::of_troubles();
                if let Some(left_out) = REFUSED.line(&id) {
                    tracing::warn!(
                        ?id,
                        leader = self.leader.0,
                        why,
                        left_out,
                        "rejected a fetched batch; fetching it again"
                    );
                }
                self.pause(id);
            }
        }
    }

    fn pause(&mut self, id: PartitionId) {
        self.session.drop(id);
        let backoff = self.manager.shared().options.replica_fetch_backoff_ms;
        if let Some(followed) = self.followed.get_mut(&id) {
            followed.throttled_below = None;
            followed.paused_until = Some(Instant::now() + Duration::from_millis(followed.pause_ms));
            followed.pause_ms = (followed.pause_ms * 2).min(backoff.max(PAUSE_MS_MIN));
            self.paused.insert(id);
        }
    }

    fn request(&mut self) -> FetchRequest {
        let SessionRequest { session_id, session_epoch, asked, forgotten } = self.session.next_request();
        let shared = self.manager.shared();
        let options = &shared.options;
        let mut request = FetchRequest {
            max_wait_ms: options.replica_fetch_wait_ms_max,
            min_bytes: options.replica_fetch_bytes_min,
            max_bytes: options.replica_fetch_response_bytes_max,
            session_id,
            session_epoch,
            ..FetchRequest::default()
        };
        if self.lane == Lane::Ordinary {
            request.rack_id = NO_LARGE_BATCHES.into();
        }
        request.replica_state.replica_id = options.broker_id.0;
        request.replica_state.replica_epoch = shared.grant.broker_epoch();
        // Sort by topic: consecutive partitions of a topic share its entry.
        for (id, position) in asked {
            let partition = fetch_request::Partition {
                partition: id.index,
                current_leader_epoch: position.leader_epoch.0,
                fetch_offset: position.offset.0,
                last_fetched_epoch: position.last_fetched_epoch.0,
                log_start_offset: position.log_start_offset.0,
                partition_max_bytes: options.replica_fetch_partition_bytes_max,
                ..Default::default()
            };
            match request.topics.last_mut() {
                Some(topic) if topic.topic_id == id.topic_id => topic.partitions.push(partition),
                _ => request.topics.push(fetch_request::Topic {
                    topic_id: id.topic_id,
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }
        for id in forgotten {
            request.forgotten_topics_data.push(fetch_request::ForgottenTopicsData {
                topic_id: id.topic_id,
                partitions: vec![id.index],
                ..Default::default()
            });
        }
        request
    }

    async fn answered(&mut self, response: FetchResponse) -> Result<(), ErrorCode> {
        let error = ErrorCode::from_code(response.error_code);
        if error != ErrorCode::None {
            return Err(error);
        }
        self.session.answered(response.session_id);
        let waiting_before = self.disk_work.len();
        let count = response.responses.iter().map(|topic| topic.partitions.len()).sum();
        let append_ms_max = self.manager.shared().options.fetcher_append_ms_max;
        let append_until = Instant::now() + Duration::from_millis(append_ms_max);
        let lane = self.lane;
        let apply = || {
            for topic in response.responses {
                for answer in topic.partitions {
                    let id = PartitionId { topic_id: topic.topic_id, index: answer.partition_index };
                    self.answered_partition(id, answer, append_until);
                }
            }
        };
        match lane {
            Lane::Ordinary => aside_if_many(count, apply),
            Lane::LargeBatches => aside(apply),
        }
        if self.disk_work.len() > waiting_before {
            let deadline = Instant::now() + DISK_PATIENCE;
            while !self.disk_work.is_empty()
                && let Ok(done) = tokio::time::timeout_at(deadline, self.disk_work.next()).await
            {
                self.disk_work_done(done);
            }
        }
        self.session.end_answer();
        Ok(())
    }

    /// Asks the leader where the next few partitions start, and for their tier indexes.
    fn ask_where_to_start(&mut self) {
        loop {
            let ids = self.behind_store.take_turns();
            if ids.is_empty() {
                return;
            }
            let mut asking = Vec::new();
            for id in ids {
                let Some(Followed { partition, leader_epoch, .. }) = self.followed.get(&id) else { continue };
                match partition
                    .as_tier_follower()
                    .question(true)
                    .filter(|(_, question)| LeaderEpoch(question.leader_epoch) == *leader_epoch)
                {
                    Some((_, question)) => asking.push((Arc::clone(partition), question)),
                    None => self.pause(id),
                }
            }
            if !asking.is_empty() {
                return self.behind_store.ask(Arc::clone(&self.manager), self.leader, asking);
            }
        }
    }

    /// Partitions that got no answer fetch again after a pause.
    fn start_behind_store(&mut self, answers: Vec<Answered>) {
        for (id, answer) in answers {
            match answer {
                // `BehindStore` limits these answers. If their bytes counted here, they could make the whole fetcher wait.
                Ok((question, answer)) => self.on_disk(id, Wait::Disk, 0, move |partition| {
                    partition.as_tier_follower().start_behind_store(&question, answer).map(drop)
                }),
                Err(why) => self.went_on(id, Err(FollowError::Refused(why))),
            }
        }
    }

    /// Applies the answer for one partition.
    fn answered_partition(
        &mut self,
        id: PartitionId,
        answer: fetch_response::Partition,
        append_until: Instant,
    ) {
        if !self.session.is_answered(id) {
            return;
        }
        let Some(epoch) = self.followed.get(&id).map(|followed| followed.leader_epoch) else { return };
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None if answer.diverging_epoch.end_offset >= 0 => {
                let diverging = EpochEnd {
                    epoch: LeaderEpoch(answer.diverging_epoch.epoch),
                    end_offset: Offset(answer.diverging_epoch.end_offset),
                };
                self.on_disk(id, Wait::Disk, 0, move |partition| {
                    partition.as_follower(epoch).truncate_to_leader(diverging).map(drop)
                });
            }
            ErrorCode::None => self.append(id, answer, append_until),
            ErrorCode::OffsetOutOfRange => {
                let leader_start = answer.log_start_offset.max(0);
                self.on_disk(id, Wait::Disk, 0, move |partition| {
                    partition.as_follower(epoch).start_over(Offset(leader_start)).map(drop)
                });
            }
            ErrorCode::MessageTooLarge if self.lane == Lane::Ordinary => {
                self.session.drop(id);
                self.leaving.insert(id, self.session.last_sent());
            }
            ErrorCode::OffsetMovedToTieredStorage => {
                self.session.drop(id);
                self.behind_store.add(id);
            }
            error => {
                tracing::debug!(
                    ?id,
                    leader = self.leader.0,
                    error = error.name(),
                    "the leader refused a fetch"
                );
                self.pause(id);
            }
        }
    }

    fn append(&mut self, id: PartitionId, answer: fetch_response::Partition, append_until: Instant) {
        let Some(followed) = self.followed.get_mut(&id) else { return };
        let fetch_response::Partition { high_watermark, log_start_offset, .. } = answer;
        let epoch = followed.leader_epoch;
        let records = match answer.records {
            Some(Records::Bytes(records)) => records,
            _ => Bytes::new(),
        };
        if !records.is_empty() && followed.partition.rules().is_throttled_as_follower(id.index) {
            let shared = self.manager.shared();
            shared.throttles.follower.count(shared.grant.clock().monotonic_ms(), records.len() as u64);
            followed.throttled_below = Some(Offset(high_watermark));
        }
        // This comes first, because it also decides whether the append begins a new segment.
        let wait = followed.partition.as_follower(epoch).waits_for(&records, Offset(log_start_offset));
        let is_out_of_time = || !records.is_empty() && Instant::now() >= append_until;
        if let Some(wait) = wait.or_else(|| is_out_of_time().then_some(Wait::PageCache)) {
            // A copy, because a slice would keep the whole response in memory.
            let records = Bytes::copy_from_slice(&records);
            return self.on_disk(id, wait, records.len(), move |partition| {
                partition
                    .as_follower(epoch)
                    .append(&records, Offset(high_watermark), Offset(log_start_offset))
                    .map(drop)
            });
        }
        let position = followed.partition.as_follower(epoch).append(
            &records,
            Offset(high_watermark),
            Offset(log_start_offset),
        );
        if position.is_ok() {
            followed.pause_ms = PAUSE_MS_MIN;
        }
        self.went_on(id, position);
    }
}

/// When throttled partitions may continue to catch up; `None` means now. Checked every second, because the rate may
/// change.
fn throttled_until(manager: &ReplicaManager, now: Instant) -> Option<Instant> {
    let shared = manager.shared();
    let (throttle, now_ms) = (&shared.throttles.follower, shared.grant.clock().monotonic_ms());
    let wait_ms = throttle.due_ms().saturating_sub(now_ms).min(THROTTLE_CHECK_MS);
    throttle.is_exceeded(now_ms).then(|| now + Duration::from_millis(wait_ms.max(1)))
}
