//! Tests a coordinator with its own log and real markers: which client pays for its writes, and that one client does not delay others.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_coordinator::group::{CoordinatorRecord, Now, TopicPartition};
use ottla_coordinator::transaction::{AddPartitions, EndTxn, InitProducerId};
use ottla_link::Clock;
use ottla_metadata::image::{LeaderEpoch, LogIndex};
use ottla_partitions::TransactionCheck;
use ottla_proto::metadata::MetadataRecord;
use ottla_proto::metadata::metadata_record::Record;
use ottla_test_images::{TOPIC, image, partition_record};

use super::markers::EMPTY_MARKER_BYTES;
use super::*;
use crate::groups::GroupOptions;
use crate::log::encode;
use crate::test_replicas::{led, user};

/// A wait for something that happens at once, unless the machine is busy.
const PATIENCE: Duration = Duration::from_secs(20);
/// Nothing is ever committed in this partition.
const STUCK: i32 = 0;
/// The coordinator's partition. Those after it are for transactions.
const LOG: i32 = 1;
/// A user is overdrawn once more than this is written for it.
const USER_BYTES_MAX: usize = 100_000;

async fn eventually(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap();
}

fn addition(producer_id: i64, partitions: Range<i32>) -> AddPartitions {
    AddPartitions {
        transactional_id: producer_id.to_string().as_str().into(),
        producer_id,
        producer_epoch: 0,
        client_version: TransactionVersion::V2,
        partitions: partitions.map(|partition| TopicPartition { topic: TOPIC.into(), partition }).collect(),
        wait_ms_max: 0,
    }
}

/// Each producer has its number as its transactional id.
struct Node {
    replicas: Arc<ReplicaManager>,
    shard: Arc<Shard<TransactionCoordinator>>,
    _dir: tempfile::TempDir,
}

impl Node {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (replicas, _) = led(dir.path());
        let stuck = MetadataRecord { record: Some(Record::Partition(partition_record(1, (5, 2), &[1, 2]))) };
        let image = image(1, 5, 1, (5, 1), &[1]).apply(LogIndex(100), &[stuck]).unwrap().0;
        replicas.apply_image(&Arc::new(image), None);
        let (tasks, stopping) = (TaskTracker::new(), CancellationToken::new());
        let groups = GroupService::new(
            GroupOptions::default(),
            Arc::clone(&replicas),
            &CoordinatorsMemory::new(usize::MAX),
            tasks.clone(),
            stopping.clone(),
        );
        let markers = MarkerSender::start(&replicas, &groups, &tasks, &stopping, 600_000);
        let (log, memory) = (replicas.by_name(TOPIC, LOG).unwrap(), ClientMemory::new("ids", usize::MAX));
        let options = TransactionOptions::default();
        let shard = Shard::<TransactionCoordinator>::new(
            log,
            LeaderEpoch(5),
            options.machine.clone(),
            &options,
            &markers,
            &memory,
        );
        tokio::spawn(Arc::clone(&shard).run(stopping));
        eventually(|| shard.query(|_| Ok(())).is_ok()).await;
        Self { replicas, shard, _dir: dir }
    }

    async fn submit<Q: Question<Command, Reply>>(&self, caller: &Caller, question: Q) -> Q::Reply {
        let command: Command = question.clone().into();
        question.reply(reply_of(self.shard.submit(caller, &command, &Caller::default())).await)
    }

    async fn init(&self, caller: &Caller, producer_id: i64) {
        let command = InitProducerId {
            transactional_id: producer_id.to_string().as_str().into(),
            timeout_ms: 600_000,
            producer_id: -1,
            producer_epoch: -1,
            enable_two_phase_commit: false,
            keep_prepared: false,
            fresh_producer_id: Some(producer_id),
        };
        assert_eq!(self.submit(caller, command).await.error, ErrorCode::None);
    }

    /// As a broker does it for a Produce request.
    async fn add(&self, producer_id: i64, partitions: Range<i32>) -> ErrorCode {
        self.submit(&Caller::default(), addition(producer_id, partitions)).await
    }

    /// A whole transaction with one partition.
    async fn abort_in(&self, caller: &Caller, producer_id: i64, partition: i32) {
        self.init(caller, producer_id).await;
        assert_eq!(self.add(producer_id, partition..partition + 1).await, ErrorCode::None);
        let command = EndTxn {
            transactional_id: producer_id.to_string().as_str().into(),
            producer_id,
            producer_epoch: 0,
            commit: false,
            client_version: TransactionVersion::V2,
            fresh_producer_id: None,
        };
        assert_eq!(self.submit(caller, command).await.error, ErrorCode::None);
    }

    fn has_ended(&self, producer_id: i64) -> bool {
        let has_ended = |machine: &TransactionCoordinator| {
            let found = machine.durable().transaction(&producer_id.to_string());
            Ok(found.is_some_and(|found| found.partitions.is_empty()))
        };
        self.shard.query(has_ended).unwrap()
    }

    fn produce(&self, producer_id: i64, partition: i32) {
        let (partition, now_ms) = (self.replicas.by_name(TOPIC, partition).unwrap(), Clock::wall_ms());
        let standing = partition.transactions().check(&producer_id.to_string(), producer_id, 0, None, now_ms);
        let Ok(TransactionCheck::Ask(guard)) = standing else { panic!("{standing:?}") };
        assert!(partition.transactions().confirm(producer_id, 0, guard));
        let record = CoordinatorRecord { key: "key".into(), value: None };
        let batch = encode(&[record], Some((producer_id, 0))).unwrap();
        partition.as_leader().append_as_coordinator(batch, -1, LeaderEpoch(5)).unwrap();
    }
}

#[tokio::test]
async fn markers_of_a_timeout_count_for_the_owner_unless_they_follow_records() {
    let (node, (eve, counted)) = (Node::start().await, user("eve", USER_BYTES_MAX));
    node.init(&eve, 7).await;
    counted.store(0, Ordering::Relaxed);
    assert_eq!(node.add(7, 2..5).await, ErrorCode::None);
    node.produce(7, 2);
    node.shard.tell(|machine, now, effects| {
        machine.abort_timed_out(Now { wall_ms: now.wall_ms + 700_000, ..now }, effects);
    });
    eventually(|| node.has_ended(7)).await;
    assert_eq!(counted.load(Ordering::Relaxed), 2 * EMPTY_MARKER_BYTES);
}

#[tokio::test]
async fn long_lists_of_partitions_that_brokers_add_count_for_the_owner() {
    let (node, (eve, _), (bob, of_bob)) =
        (Node::start().await, user("eve", USER_BYTES_MAX), user("bob", USER_BYTES_MAX));
    node.init(&eve, 7).await;
    node.init(&bob, 8).await;
    // Each of these writes 40 KB.
    for end in [10_000, 10_001, 10_002] {
        assert_eq!(node.add(7, 0..end).await, ErrorCode::None);
    }
    assert_eq!(node.add(7, 0..10_003).await, ErrorCode::CoordinatorLoadInProgress);
    of_bob.store(0, Ordering::Relaxed);
    for partition in 0..400 {
        assert_eq!(node.add(8, partition..partition + 1).await, ErrorCode::None);
    }
    assert_eq!(of_bob.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_stuck_partition_holds_up_neither_other_clients_nor_the_other_transactions_of_its_own() {
    let (node, (eve, _), (bob, _)) =
        (Node::start().await, user("eve", USER_BYTES_MAX), user("bob", USER_BYTES_MAX));
    let in_progress =
        || node.replicas.by_name(TOPIC, STUCK).unwrap().transactions().active_producers().unwrap().len();
    node.abort_in(&eve, 7, STUCK).await;
    eventually(|| in_progress() == 1).await;
    node.abort_in(&bob, 9, 2).await;
    eventually(|| node.has_ended(9)).await;
    node.abort_in(&eve, 8, 2).await;
    eventually(|| node.has_ended(8)).await;
    assert!(!node.has_ended(7));
}

#[tokio::test]
async fn an_id_without_an_owner_gets_the_producer_for_which_a_broker_adds_partitions() {
    let (node, (eve, of_eve), (bob, of_bob)) =
        (Node::start().await, user("eve", USER_BYTES_MAX), user("bob", USER_BYTES_MAX));
    // As after a load, nobody owns it.
    node.init(&Caller::default(), 7).await;
    for (producer, end) in [(&eve, 10_000), (&bob, 10_001)] {
        let command = addition(7, 0..end);
        let reply = reply_of(node.shard.submit(&Caller::default(), &command.clone().into(), producer)).await;
        assert_eq!(command.reply(reply), ErrorCode::None);
    }
    assert!(of_eve.load(Ordering::Relaxed) > 70_000 && of_bob.load(Ordering::Relaxed) == 0);
}
