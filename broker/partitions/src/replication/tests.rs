//! Two brokers in one process: one leads, the other follows over a socket. The tests contain their own small server, so that a
//! failure can only come from replication.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use ottla_link::{Clock, Grant};
use ottla_metadata::image::LogIndex;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{ConfigRecord, MetadataRecord, ResourceType};
use ottla_replica::fetch_session::{PartitionKey, PartitionRequest, TopicKey};
use ottla_security::Principal;
use ottla_test_images::{TOPIC, image};
use ottla_tier::exchange::{Answer, Answers, Question, Questions, Start};
use ottla_tier_store::{TierOptions, TierStore};
use ottla_wire::between_brokers::{Body, BrokerRequest, ReadTierIndexes, response_frame};
use ottla_wire::decode::Decoder;
use ottla_wire::encode::{Records, encode_response_frame};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::header::RequestHeader;
use ottla_wire::messages::{FetchRequest, FetchResponse, Message, Request, fetch_response};
use ottla_wire::records::{BatchBuilder, BatchOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::lane::Lane;
use crate::tier::follower::STARTS_MAX;
use crate::{
    AckState, FetchRequest as Fetch, FetchSessions, FetchingReplica, Isolation, Partition, PartitionId,
    ReplicaManager, ReplicaOptions, Waiter,
};

const LARGE_BYTES: usize = 1_000;

struct Broker {
    manager: Arc<ReplicaManager>,
    sessions: Arc<FetchSessions>,
    /// Makes the server say that deleted records are in tiered storage.
    starts: Option<Starts>,
    /// Answers with more than [`LARGE_BYTES`] of records wait while a test holds this.
    large_answers: RwLock<()>,
    _dir: tempfile::TempDir,
}

/// The questions where to start.
#[derive(Default)]
struct Starts {
    asked: AtomicUsize,
    /// The answers wait while a test holds this.
    gate: RwLock<()>,
}

impl Broker {
    fn new(id: i32) -> Self {
        Self::with(id, |_| ())
    }

    fn with(id: i32, change: impl FnOnce(&mut ReplicaOptions)) -> Self {
        Self::with_properties(id, &[], change)
    }

    fn with_properties(
        id: i32,
        properties: &[(&str, &str)],
        change: impl FnOnce(&mut ReplicaOptions),
    ) -> Self {
        let properties: BTreeMap<_, _> =
            properties.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let dir = tempfile::tempdir().unwrap();
        let grant = Arc::new(Grant::new());
        grant.renew_lease(u64::MAX);
        grant.set_broker_epoch(i64::from(id) * 10);
        let mut options = ReplicaOptions::new(BrokerId(id), vec![dir.path().to_owned()]);
        // A busy machine must not look like a slow disk.
        options.slow_append_ms_min = u64::MAX;
        change(&mut options);
        let manager = ReplicaManager::open(options, Arc::new(properties), grant).unwrap();
        Self {
            manager,
            sessions: Arc::new(FetchSessions::new(100)),
            starts: None,
            large_answers: RwLock::default(),
            _dir: dir,
        }
    }

    fn partition(&self, index: i32) -> Arc<Partition> {
        self.manager.by_name(TOPIC, index).unwrap()
    }
}

fn batch(value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.add(Clock::wall_ms(), None, Some(value.as_bytes()), &[]).unwrap();
    builder.finish().unwrap()
}

/// Serves Fetch as the real handler does, requests of a connection side by side.
async fn serve(broker: Arc<Broker>, listener: TcpListener) {
    loop {
        let (socket, _) = listener.accept().await.unwrap();
        tokio::spawn(connection(Arc::clone(&broker), socket));
    }
}

async fn connection(broker: Arc<Broker>, socket: TcpStream) {
    let (mut reader, mut writer) = socket.into_split();
    let (sender, mut answers) = tokio::sync::mpsc::channel::<tokio::task::JoinHandle<Bytes>>(8);
    tokio::spawn(async move {
        while let Some(answer) = answers.recv().await {
            if writer.write_all(&answer.await.unwrap()).await.is_err() {
                return;
            }
        }
    });
    while let Ok(length) = reader.read_u32().await {
        let mut frame = vec![0; length as usize];
        if reader.read_exact(&mut frame).await.is_err() {
            return;
        }
        if frame.starts_with(&ReadTierIndexes::KEY.to_be_bytes()) {
            let answer = tokio::spawn(tell_starts(Arc::clone(&broker), frame.into()));
            _ = sender.send(answer).await;
            continue;
        }
        let mut decoder = Decoder::new(Bytes::from(frame));
        let header = RequestHeader::decode(&mut decoder).unwrap();
        let request = FetchRequest::decode(&mut decoder, header.api_version).unwrap();
        let broker = Arc::clone(&broker);
        let answer = tokio::spawn(async move {
            let response = fetch(&broker, request).await;
            let (version, id) = (header.api_version, header.correlation_id);
            encode_response_frame(FetchRequest::KEY, version, id, &response).unwrap().into_bytes()
        });
        if sender.send(answer).await.is_err() {
            return;
        }
    }
}

async fn tell_starts(broker: Arc<Broker>, frame: Bytes) -> Bytes {
    use ottla_tier::exchange::Message;
    // After the key and the version come the correlation id and the client id.
    let correlation_id = i32::from_be_bytes(frame[4..8].try_into().unwrap());
    let body = frame.slice(10 + usize::from(frame[9])..);
    let request = ReadTierIndexes::read(&mut Decoder::new(body)).unwrap();
    let Questions { questions } = <Questions as Message>::decode(request.questions).unwrap();
    let starts = broker.starts.as_ref().unwrap();
    starts.asked.fetch_add(questions.len(), Ordering::Relaxed);
    drop(starts.gate.read().await);
    let answer = |question: &Question| {
        let partition = broker.partition(question.partition);
        let offset = partition.view().log_start_offset;
        let past = partition.lock().log.as_deref_mut().unwrap().past_at(offset).unwrap();
        let start = Start {
            log_start_offset: offset.0,
            local_start_offset: offset.0,
            producers: past.producers,
            epochs: past.epochs.into_iter().map(|(epoch, start)| (epoch.0, start.0)).collect(),
        };
        Answer { parts: Vec::new(), start: Some(start) }
    };
    let answers = Bytes::from(Answers { answers: questions.iter().map(answer).collect() }.encode_to_vec());
    response_frame(correlation_id, &answers).unwrap().into_bytes()
}

async fn fetch(broker: &Broker, request: FetchRequest) -> FetchResponse {
    let key = |id: Uuid, index| PartitionKey { topic: TopicKey::Id(id.as_u128()), index };
    let mut asked = Fetch {
        wait_ms_max: u64::try_from(request.max_wait_ms).unwrap(),
        bytes_min: usize::try_from(request.min_bytes).unwrap(),
        bytes_max: usize::try_from(request.max_bytes).unwrap(),
        isolation: Isolation::ReadUncommitted,
        replica: Some(FetchingReplica {
            broker_id: BrokerId(request.replica_state.replica_id),
            broker_epoch: BrokerEpoch(request.replica_state.replica_epoch),
        }),
        allow_follower: false,
        rack: request.rack_id.to_string(),
        listener: String::new(),
        owner: Arc::new(Principal::anonymous()),
        reader: Default::default(),
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        uses_topic_ids: true,
        permits: None,
        download_quota: None,
        partitions: Vec::new(),
        forgotten: Vec::new(),
    };
    for topic in &request.topics {
        for partition in &topic.partitions {
            asked.partitions.push((
                key(topic.topic_id, partition.partition),
                PartitionRequest {
                    fetch_offset: Offset(partition.fetch_offset),
                    bytes_max: partition.partition_max_bytes,
                    current_leader_epoch: LeaderEpoch(partition.current_leader_epoch),
                    last_fetched_epoch: LeaderEpoch(partition.last_fetched_epoch),
                    log_start_offset: Offset(partition.log_start_offset),
                    high_watermark: Offset(partition.high_watermark),
                },
            ));
        }
    }
    for topic in &request.forgotten_topics_data {
        asked.forgotten.extend(topic.partitions.iter().map(|&index| key(topic.topic_id, index)));
    }
    let answer = broker.sessions.fetch(&broker.manager, asked).await;
    let mut slices = answer.partitions.iter().filter_map(|(_, result)| result.slice.as_ref());
    let is_large = slices.any(|slice| slice.length > LARGE_BYTES);
    if is_large {
        drop(broker.large_answers.read().await);
    }
    let mut response = FetchResponse {
        error_code: answer.error.code(),
        session_id: answer.session_id,
        ..Default::default()
    };
    for (key, result) in answer.partitions {
        let TopicKey::Id(id) = key.topic else { panic!("a follower names topics by id") };
        let (epoch, end_offset) = result.diverging.unwrap_or((LeaderEpoch::UNKNOWN, Offset::UNKNOWN));
        let is_moved = broker.starts.is_some() && result.error == ErrorCode::OffsetOutOfRange;
        let error = if is_moved { ErrorCode::OffsetMovedToTieredStorage } else { result.error };
        response.responses.push(fetch_response::Response {
            topic_id: Uuid::from_u128(id),
            partitions: vec![fetch_response::Partition {
                partition_index: key.index,
                error_code: error.code(),
                high_watermark: result.high_watermark.0,
                last_stable_offset: result.last_stable_offset.0,
                log_start_offset: result.log_start_offset.0,
                records: result.slice.map(|slice| Records::Bytes(slice.to_bytes().unwrap())),
                diverging_epoch: fetch_response::DivergingEpoch { epoch: epoch.0, end_offset: end_offset.0 },
                ..Default::default()
            }],
            ..Default::default()
        });
    }
    response
}

/// Broker 1 leads with broker 2 in the ISR; both run. Gives the port too, for later images.
async fn pair(partitions: i32) -> (Arc<Broker>, Arc<Broker>, u16, CancellationToken) {
    pair_with(partitions, Broker::new(2)).await
}

async fn pair_with(partitions: i32, follower: Broker) -> (Arc<Broker>, Arc<Broker>, u16, CancellationToken) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (one, two) = (Arc::new(Broker::new(1)), Arc::new(follower));
    tokio::spawn(serve(Arc::clone(&one), listener));
    let stop = CancellationToken::new();
    tokio::spawn(super::fetcher::run(Arc::clone(&two.manager), stop.clone()));
    let first = image(port, partitions, 1, (0, 0), &[1, 2]);
    one.manager.apply_image(&first, None);
    two.manager.apply_image(&first, None);
    (one, two, port, stop)
}

async fn eventually(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..1_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("never: {what}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acks_all_append_is_acknowledged_when_the_follower_has_it() {
    let (one, two, _, stop) = pair(1).await;
    let leader = one.partition(0);
    for round in 0..20 {
        let appended = leader.as_leader().append(batch("value"), -1, Clock::wall_ms()).unwrap();
        assert_eq!(appended.base_offset, Offset(round));
        let waiter = Waiter::new(1);
        if leader.as_leader().await_ack(&appended, &waiter) == AckState::Pending {
            assert!(waiter.wait_at_most(Duration::from_secs(10)).await, "round {round}");
        }
        assert_eq!(leader.as_leader().ack_result(&appended), AckState::Done);
        assert!(two.partition(0).view().log_end_offset > Offset(round));
    }
    // The watermark of the last append reaches the follower with the end of its waiting fetch.
    eventually("the follower's watermark", || two.partition(0).high_watermark() == Offset(20)).await;
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_goes_to_the_corrected_address_of_its_leader() {
    let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = |listener: &TcpListener| image(listener.local_addr().unwrap().port(), 1, 1, (0, 0), &[1, 2]);
    let (wrong, right) = (listen().await, listen().await);
    let (one, two, stranger) = (Arc::new(Broker::new(1)), Broker::new(2), Arc::new(Broker::new(2)));
    one.manager.apply_image(&at(&right), None);
    one.partition(0).as_leader().append(batch("value"), 1, Clock::wall_ms()).unwrap();
    stranger.manager.apply_image(&at(&wrong), None);
    two.manager.apply_image(&at(&wrong), None);
    let stop = CancellationToken::new();
    tokio::spawn(super::fetcher::run(Arc::clone(&two.manager), stop.clone()));
    tokio::spawn(connection(stranger, wrong.accept().await.unwrap().0));
    two.manager.apply_image(&at(&right), None);
    tokio::spawn(serve(one, right));
    eventually("the record", || two.partition(0).view().log_end_offset == Offset(1)).await;
    stop.cancel();
}

/// Otherwise a user with thousands of such partitions could stall everybody else's writes.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_waits_for_its_disk_goes_on_with_other_partitions() {
    let dated = |timestamp| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(timestamp, None, Some(b"value"), &[]).unwrap();
        builder.finish().unwrap()
    };
    let follower = Broker::with_properties(2, &[("log.roll.ms", "1000")], |_| ());
    let (one, two, port, stop) = pair_with(2, follower).await;
    let now_ms = Clock::wall_ms();
    let append =
        |index, timestamp| one.partition(index).as_leader().append(dated(timestamp), -1, now_ms).unwrap();
    let log_dir = two.partition(0).log_dir();
    let disk = log_dir.follower_turns.take_all().await;
    let first = append(0, now_ms - 5_000);
    eventually("the first record", || one.partition(0).as_leader().ack_result(&first) == AckState::Done)
        .await;
    let rolling = append(0, now_ms);
    for _ in 0..3 {
        let other = append(1, now_ms);
        eventually("the other partition", || {
            one.partition(1).as_leader().ack_result(&other) == AckState::Done
        })
        .await;
    }
    assert_eq!(one.partition(0).as_leader().ack_result(&rolling), AckState::Pending);
    // The work is of the old epoch and fails. That must not end the replication in the new one.
    let later = image(port, 2, 1, (1, 1), &[1, 2]);
    one.manager.apply_image(&later, None);
    two.manager.apply_image(&later, None);
    let other = append(1, now_ms);
    eventually("the new epoch", || one.partition(1).as_leader().ack_result(&other) == AckState::Done).await;
    assert_eq!(two.partition(0).view().log_end_offset, Offset(1));
    drop(disk);
    eventually("the new segment", || one.partition(0).high_watermark() == Offset(2)).await;
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_batch_on_its_way_holds_up_only_its_own_partition() {
    let limit = i32::try_from(LARGE_BYTES).unwrap();
    let follower = Broker::with(2, |options| options.replica_fetch_response_bytes_max = limit);
    let (one, two, port, stop) = pair_with(2, follower).await;
    let append = |index, value: &str| {
        one.partition(index).as_leader().append(batch(value), -1, Clock::wall_ms()).unwrap()
    };
    // Each leader epoch begins in the ordinary lane.
    for epoch in 0..2 {
        let next = image(port, 2, 1, (epoch, epoch), &[1, 2]);
        one.manager.apply_image(&next, None);
        two.manager.apply_image(&next, None);
        let lane = |index| two.partition(index).as_follower(LeaderEpoch(epoch)).lane();
        assert_eq!(lane(0), Lane::Ordinary);
        let slow_network = one.large_answers.write().await;
        let large = append(0, &"x".repeat(LARGE_BYTES));
        for _ in 0..3 {
            let small = append(1, "value");
            eventually("the small batch", || {
                one.partition(1).as_leader().ack_result(&small) == AckState::Done
            })
            .await;
        }
        assert_eq!(one.partition(0).as_leader().ack_result(&large), AckState::Pending);
        drop(slow_network);
        let after = append(0, "value");
        eventually("the large batch", || one.partition(0).as_leader().ack_result(&after) == AckState::Done)
            .await;
        assert_eq!((lane(0), lane(1)), (Lane::LargeBatches, Lane::Ordinary));
    }
    stop.cancel();
}

/// A new broker can have thousands of partitions whose first records are only in tiered storage.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_starts_behind_the_store_goes_on_with_other_partitions() {
    const PARTITIONS: i32 = 26;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let one = Arc::new(Broker { starts: Some(Starts::default()), ..Broker::new(1) });
    tokio::spawn(serve(Arc::clone(&one), listener));
    let store = tempfile::tempdir().unwrap();
    let url = format!("file://{}", store.path().display());
    let properties = [("remote.log.storage.system.enable", "true"), ("ottla.tier.url", url.as_str())];
    let two = Broker::with_properties(2, &properties, |options| {
        let properties = BTreeMap::from(properties.map(|(name, value)| (name.to_owned(), value.to_owned())));
        options.tier = Some(
            TierStore::open(TierOptions::of(&properties, &options.log_dirs[0]).unwrap().unwrap()).unwrap(),
        );
        options.fetcher_append_ms_max = 600_000;
    });
    let tiered = [MetadataRecord {
        record: Some(Record::Config(ConfigRecord {
            resource_type: ResourceType::Topic.into(),
            resource_name: TOPIC.to_owned(),
            name: "remote.storage.enable".to_owned(),
            value: Some("true".to_owned()),
        })),
    }];
    let in_epoch = |epoch| image(port, PARTITIONS, 1, (epoch, epoch), &[1]);
    let follow = |epoch| {
        two.manager.apply_image(&Arc::new(in_epoch(epoch).apply(LogIndex(1_000), &tiered).unwrap().0), None);
    };
    let append =
        |index| one.partition(index).as_leader().append(batch("value"), 1, Clock::wall_ms()).unwrap();
    let end = |index| two.partition(index).view().log_end_offset;
    let copies_the_first_partition = async || {
        let last_offset = append(0).last_offset;
        eventually("the first partition", || end(0) > last_offset).await;
    };
    one.manager.apply_image(&in_epoch(0), None);
    for index in 1..PARTITIONS {
        append(index);
        append(index);
        one.partition(index).as_leader().delete_records(Offset(1), &Waiter::new(1)).unwrap();
    }
    follow(0);
    let (starts, log_dir) = (one.starts.as_ref().unwrap(), two.partition(0).log_dir());
    let asked = || starts.asked.load(Ordering::Relaxed);
    let (gate, disk) = (starts.gate.write().await, log_dir.follower_turns.take_all().await);
    let stop = CancellationToken::new();
    tokio::spawn(super::fetcher::run(Arc::clone(&two.manager), stop.clone()));
    eventually("the first questions", || asked() > 0).await;
    copies_the_first_partition().await;

    // The answers that are on their way are of the old epoch. That must not end the replication in the new one.
    one.manager.apply_image(&in_epoch(1), None);
    follow(1);
    copies_the_first_partition().await;
    let outdated = asked();
    drop(gate);
    eventually("more questions", || asked() > outdated + STARTS_MAX).await;
    for _ in 0..3 {
        copies_the_first_partition().await;
    }
    assert!(asked() <= outdated + 2 * STARTS_MAX, "the answers do not pile up");
    assert!((1..PARTITIONS).all(|index| end(index) == Offset(0)), "a start needs a turn with the disk");

    drop(disk);
    for index in 1..PARTITIONS {
        eventually("the start", || end(index) == Offset(2)).await;
    }
    stop.cancel();
}

/// The follower `two` appends a new record only when it gets a turn, but it does not wait behind syncs.
async fn assert_append_needs_a_turn(one: &Broker, two: &Broker) {
    let log_dir = two.partition(0).log_dir();
    let (_syncs, appends) =
        (log_dir.follower_turns.take_all().await, log_dir.follower_append_turns.take_all().await);
    let appended = one.partition(0).as_leader().append(batch("value"), -1, Clock::wall_ms()).unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(two.partition(0).view().log_end_offset, Offset(0));
    drop(appends);
    eventually("the append", || one.partition(0).as_leader().ack_result(&appended) == AckState::Done).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetcher_that_is_out_of_time_leaves_the_appends_to_other_threads() {
    let (one, two, _, stop) =
        pair_with(1, Broker::with(2, |options| options.fetcher_append_ms_max = 0)).await;
    assert_append_needs_a_turn(&one, &two).await;
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetcher_leaves_the_appends_to_a_slow_directory_to_other_threads() {
    let (one, two, _, stop) = pair_with(1, Broker::new(2)).await;
    let (log_dir, now_ms) = (two.partition(0).log_dir(), two.manager.shared().grant.now().ms);
    log_dir.append_pace.note(now_ms, now_ms + 600_000, 0);
    assert_append_needs_a_turn(&one, &two).await;
    stop.cancel();
}

/// I25.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_flushes_every_record_reports_only_what_is_on_its_disk() {
    // The fetcher appends the record itself, or leaves that to another thread.
    for append_ms_max in [60_000, 0] {
        assert_only_synced_records_are_reported(append_ms_max).await;
    }
}

async fn assert_only_synced_records_are_reported(append_ms_max: u64) {
    let properties = [("log.flush.interval.messages", "1")];
    let follower =
        Broker::with_properties(2, &properties, |options| options.fetcher_append_ms_max = append_ms_max);
    let (one, two, _, stop) = pair_with(1, follower).await;
    let log_dir = two.partition(0).log_dir();
    let disk = log_dir.follower_turns.take_all().await;
    let appended = one.partition(0).as_leader().append(batch("value"), -1, Clock::wall_ms()).unwrap();
    eventually("the append", || two.partition(0).view().log_end_offset == Offset(1)).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(one.partition(0).as_leader().ack_result(&appended), AckState::Pending);
    assert!(log_dir.sync_queue.take_now().is_empty(), "one sync is enough");
    drop(disk);
    eventually("the sync", || one.partition(0).as_leader().ack_result(&appended) == AckState::Done).await;
    assert!(!two.partition(0).flusher().must_sync());
    stop.cancel();
}

/// DeleteRecords can keep a part of a batch, and the leader still sends it whole.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_follower_of_a_log_that_starts_inside_a_batch_catches_up() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (one, two) = (Arc::new(Broker::new(1)), Arc::new(Broker::new(2)));
    tokio::spawn(serve(Arc::clone(&one), listener));
    let alone = image(port, 1, 1, (0, 0), &[1]);
    one.manager.apply_image(&alone, None);
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..10 {
        builder.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
    }
    let leader = one.partition(0);
    leader.as_leader().append(builder.finish().unwrap(), 1, Clock::wall_ms()).unwrap();
    leader.as_leader().delete_records(Offset(5), &Waiter::new(1)).unwrap();
    assert_eq!(leader.view().log_start_offset, Offset(5));
    let stop = CancellationToken::new();
    tokio::spawn(super::fetcher::run(Arc::clone(&two.manager), stop.clone()));
    two.manager.apply_image(&alone, None);
    eventually("caught up", || {
        let view = two.partition(0).view();
        (view.log_start_offset, view.log_end_offset) == (Offset(5), Offset(10))
    })
    .await;
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_partition_is_fetched_at_once_although_a_fetch_waits() {
    // Far longer than a stall of a busy machine.
    let follower = Broker::with(2, |options| options.replica_fetch_wait_ms_max = 20_000);
    let (one, two, port, stop) = pair_with(1, follower).await;
    let first = one.partition(0);
    let appended = first.as_leader().append(batch("value"), -1, Clock::wall_ms()).unwrap();
    eventually("the first ack", || first.as_leader().ack_result(&appended) == AckState::Done).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    let more = image(port, 5, 1, (0, 0), &[1, 2]);
    one.manager.apply_image(&more, None);
    let started = std::time::Instant::now();
    two.manager.apply_image(&more, None);
    for index in 1..5 {
        let leader = one.partition(index);
        let appended = leader.as_leader().append(batch("value"), -1, Clock::wall_ms()).unwrap();
        eventually("the ack", || leader.as_leader().ack_result(&appended) == AckState::Done).await;
    }
    assert!(started.elapsed() < Duration::from_secs(10), "took {:?}", started.elapsed());
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_cuts_what_its_new_leader_does_not_have() {
    let (one, two, port, stop) = pair(1).await;
    let leader = one.partition(0);
    for _ in 0..3 {
        leader.as_leader().append(batch("common"), 1, Clock::wall_ms()).unwrap();
    }
    eventually("replicated", || two.partition(0).view().log_end_offset == Offset(3)).await;
    // Broker 2 leads for a while, alone, and appends what nobody else has.
    let alone = image(port, 1, 2, (1, 1), &[2]);
    two.manager.apply_image(&alone, None);
    for _ in 0..4 {
        two.partition(0).as_leader().append(batch("lost"), 1, Clock::wall_ms()).unwrap();
    }
    assert_eq!(two.partition(0).view().log_end_offset, Offset(7));
    // Broker 1 never heard of it and leads again in a later epoch: an unclean election.
    let back = image(port, 1, 1, (2, 2), &[1]);
    one.manager.apply_image(&back, None);
    one.partition(0).as_leader().append(batch("kept"), 1, Clock::wall_ms()).unwrap();
    two.manager.apply_image(&back, None);
    eventually("cut and continued", || two.partition(0).view().log_end_offset == Offset(4)).await;
    let id = PartitionId { topic_id: one.partition(0).topic_id(), index: 0 };
    let own = |broker: &Broker| {
        let state = broker.manager.by_id(id).unwrap();
        let log = state.lock();
        log.log.as_ref().unwrap().read(Offset(0), 1 << 20, Offset(4), true).unwrap().to_bytes().unwrap()
    };
    assert_eq!(own(&one), own(&two), "replicas are the same bytes");
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn leaders_and_followers_sleep_between_records() {
    let (one, two, _, stop) = pair(2).await;
    let all_sleep = || {
        let awake = [one.manager.awake_partitions(), two.manager.awake_partitions()].concat();
        for partition in &awake {
            partition.flusher().flush_first();
            partition.flusher().flush_if_due(Clock::wall_ms());
            partition.maintenance().rest_if_idle();
        }
        awake.is_empty()
    };
    for end in [1, 2].map(Offset) {
        eventually("sleep", all_sleep).await;
        one.partition(0).as_leader().append(batch("value"), -1, Clock::wall_ms()).unwrap();
        eventually("the commit", || two.partition(0).high_watermark() == end).await;
        assert_eq!([&one, &two].map(|broker| broker.manager.awake_partitions().len()), [1, 1]);
    }
    stop.cancel();
}

/// A leader that leaves the ISR with its leadership, as when its broker stops or is drained, fetches nothing before it has heard of that,
/// and answers clients meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_commits_when_the_one_before_it_knows() {
    let (one, two, port, stop) = pair(1).await;
    two.manager.shared().grant.set_lease_ms(60_000);
    tokio::spawn(super::predecessors::run(Arc::clone(&two.manager), stop.clone()));
    let moved = image(port, 1, 2, (1, 1), &[2]);
    two.manager.apply_image(&moved, None);
    let leader = two.partition(0);
    let appended = leader.as_leader().append(batch("value"), -1, Clock::wall_ms()).unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(
        (leader.as_leader().ack_result(&appended), one.partition(0).is_leader()),
        (AckState::Pending, true)
    );
    one.manager.apply_image(&moved, None);
    let is_committed = || {
        two.manager.tick();
        leader.as_leader().ack_result(&appended) == AckState::Done
    };
    eventually("the commit", is_committed).await;
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_consumer_is_woken_when_the_follower_has_the_record() {
    let (one, _two, _, stop) = pair(2).await;
    let id = one.partition(0).topic_id();
    let consumer = Arc::clone(&one);
    let key = move |index| PartitionKey { topic: TopicKey::Id(id.as_u128()), index };
    let asked = PartitionRequest {
        fetch_offset: Offset(0),
        bytes_max: 1 << 20,
        current_leader_epoch: LeaderEpoch::UNKNOWN,
        last_fetched_epoch: LeaderEpoch::UNKNOWN,
        log_start_offset: Offset::UNKNOWN,
        high_watermark: Offset::UNKNOWN,
    };
    let fetch = |session: (i32, i32), partitions: Vec<i32>| Fetch {
        wait_ms_max: 20_000,
        bytes_min: 1,
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        replica: None,
        allow_follower: true,
        rack: String::new(),
        listener: String::new(),
        owner: Arc::new(Principal::anonymous()),
        reader: Default::default(),
        session_id: session.0,
        session_epoch: session.1,
        uses_topic_ids: true,
        permits: None,
        download_quota: None,
        // In the second round partition 1 has a record already.
        partitions: partitions
            .into_iter()
            .map(|index| {
                (
                    key(index),
                    PartitionRequest {
                        fetch_offset: Offset(i64::from(session.1 < 0 && index == 1)),
                        ..asked
                    },
                )
            })
            .collect(),
        forgotten: Vec::new(),
    };
    for session in [(0, 0), (0, -1)] {
        let request = fetch(session, vec![0, 1]);
        let consumer = Arc::clone(&consumer);
        let waiting = tokio::spawn(async move { consumer.sessions.fetch(&consumer.manager, request).await });
        tokio::time::sleep(Duration::from_millis(30)).await;
        let index = i32::from(session.1 == 0);
        one.partition(index).as_leader().append(batch("value"), 1, Clock::wall_ms()).unwrap();
        let answer = tokio::time::timeout(Duration::from_secs(10), waiting).await.unwrap().unwrap();
        assert_eq!(answer.partitions.len(), 2, "a full answer names all");
        assert!(answer.partitions.iter().any(|(key, result)| key.index == index && result.slice.is_some()));
    }
    stop.cancel();
}

/// A follower sends ahead, so that it may use a session that it has just emptied.
#[tokio::test(flavor = "multi_thread")]
async fn a_followers_session_outlives_its_last_partition() {
    let (one, _two, _, stop) = pair(1).await;
    let id = one.partition(0).topic_id();
    let key = PartitionKey { topic: TopicKey::Id(id.as_u128()), index: 0 };
    let asked = PartitionRequest {
        fetch_offset: Offset(0),
        bytes_max: 1 << 20,
        current_leader_epoch: LeaderEpoch::UNKNOWN,
        last_fetched_epoch: LeaderEpoch::UNKNOWN,
        log_start_offset: Offset(0),
        high_watermark: Offset::UNKNOWN,
    };
    let fetch = |session_id, session_epoch, partitions, forgotten| Fetch {
        wait_ms_max: 0,
        bytes_min: 1,
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        replica: Some(FetchingReplica { broker_id: BrokerId(9), broker_epoch: BrokerEpoch(1) }),
        allow_follower: false,
        rack: String::new(),
        listener: String::new(),
        owner: Arc::new(Principal::anonymous()),
        reader: Default::default(),
        session_id,
        session_epoch,
        uses_topic_ids: true,
        permits: None,
        download_quota: None,
        partitions,
        forgotten,
    };
    let answered = one.sessions.fetch(&one.manager, fetch(0, 0, vec![(key.clone(), asked)], vec![])).await;
    let session = answered.session_id;
    assert_ne!(session, 0);
    let emptied = one.sessions.fetch(&one.manager, fetch(session, 1, vec![], vec![key.clone()])).await;
    assert_eq!((emptied.error, emptied.session_id), (ErrorCode::None, session));
    let again = one.sessions.fetch(&one.manager, fetch(session, 2, vec![(key, asked)], vec![])).await;
    assert_eq!((again.error, again.partitions.len()), (ErrorCode::None, 1));
    stop.cancel();
}
