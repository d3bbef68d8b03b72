//! Several changes of the metadata that reach a leader together, or one after another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch};
use ottla_link::{Clock, Grant};
use ottla_metadata::image::{LogIndex, MetadataDelta, MetadataImage};
use ottla_metadata::internal_topics::CONSUMER_OFFSETS;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{
    ConfigRecord, MetadataRecord, PartitionRecord, RemoveTopicRecord, ResourceType, TopicRecord,
    UnregisterBrokerRecord,
};
use ottla_replica::fetch_session::TopicKey;
use ottla_replica::{Assignment, Input, Rivals};
use ottla_test_images::{TOPIC, image, image_of, partition_record};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::{BatchBuilder, BatchOptions};
use tracing::span;
use uuid::Uuid;

use super::*;
use crate::manager::backlog::AT_ONCE_MAX;

/// Broker 1 with one partition, and what the cluster decides.
struct Node {
    manager: Arc<ReplicaManager>,
    grant: Arc<Grant>,
    _dir: tempfile::TempDir,
}

impl Node {
    fn new(first: &Arc<MetadataImage>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let grant = Arc::new(Grant::new());
        grant.renew_lease(u64::MAX);
        let options = ReplicaOptions::new(BrokerId(1), vec![dir.path().to_owned()]);
        let manager = ReplicaManager::open(options, Arc::new(BTreeMap::new()), Arc::clone(&grant)).unwrap();
        manager.apply_image(first, None);
        Self { manager, grant, _dir: dir }
    }

    fn partition(&self) -> Arc<Partition> {
        self.manager.by_name(TOPIC, 0).unwrap()
    }

    fn append(&self) -> AppendedRecords {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
        let batch: Bytes = builder.finish().unwrap();
        self.partition().as_leader().append(batch, 1, Clock::wall_ms()).unwrap()
    }

    /// Each record is an entry of the metadata log, and all of them arrive together.
    fn hears(&self, records: Vec<Record>) {
        let mut image = (*self.manager.image()).clone();
        let mut news = MetadataDelta::default();
        for record in records {
            let index = LogIndex(image.index().0 + 1);
            let (next, delta) = image.apply(index, &[MetadataRecord { record: Some(record) }]).unwrap();
            image = next;
            news.merge(delta);
        }
        self.manager.apply_image(&Arc::new(image), Some(&news));
    }

    fn replicas_of(&self, topic: &str) -> usize {
        self.manager.topic_by_name(topic).map_or(0, |topic| topic.partitions().count())
    }

    /// Directories that have the name of one of the topic's partitions.
    fn directories_of(&self, topic: &str) -> usize {
        let entries = std::fs::read_dir(self.manager.directories().all()[0].path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.rsplit_once('-').is_some_and(|(start, _)| start == topic)).count()
    }
}

fn id_bytes(id: u128) -> Bytes {
    Uuid::from_u128(id).as_bytes().to_vec().into()
}

/// A topic that broker 1 leads.
fn new_topic(id: u128, name: &str, partitions: usize) -> Vec<Record> {
    let topic = Record::Topic(TopicRecord { topic_id: id_bytes(id), name: name.to_owned() });
    let partition = |partition| {
        let record = partition_record(1, (0, 0), &[1]);
        Record::Partition(PartitionRecord { topic_id: id_bytes(id), partition, ..record })
    };
    std::iter::once(topic).chain((0..).take(partitions).map(partition)).collect()
}

fn removal(id: u128) -> Record {
    Record::RemoveTopic(RemoveTopicRecord { topic_id: id_bytes(id) })
}

fn minimum(count: usize) -> Record {
    Record::Config(ConfigRecord {
        resource_type: ResourceType::Topic.into(),
        resource_name: TOPIC.to_owned(),
        name: "min.insync.replicas".to_owned(),
        value: Some(count.to_string()),
    })
}

fn role(leader: i32, epochs: (i32, i32), isr: &[i32]) -> Record {
    Record::Partition(partition_record(leader, epochs, isr))
}

/// When a broker returns, each image changes a few partitions of many large topics.
#[test]
fn an_image_leaves_the_other_partitions_of_a_topic_alone() {
    let node = Node::new(&image(1, 2, 1, (5, 0), &[1, 2]));
    let (replicas, other) =
        (node.manager.topic_by_name(TOPIC).unwrap(), node.manager.by_name(TOPIC, 1).unwrap());
    let (done, is_done) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let _locked = other.lock();
        scope.spawn(|| {
            node.hears(vec![role(2, (6, 1), &[1, 2])]);
            done.send(()).unwrap();
        });
        is_done.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
    });
    assert_eq!((node.partition().is_leader(), other.is_leader()), (false, true));
    assert!(Arc::ptr_eq(&replicas, &node.manager.topic_by_name(TOPIC).unwrap()), "the list was not copied");
}

/// Otherwise the next leader would find an epoch that it does not know, and have the log truncated before it sends anything.
#[test]
fn a_former_leader_fetches_with_the_epoch_of_its_last_record() {
    let node = Node::new(&image(1, 1, 1, (5, 0), &[1, 2]));
    node.append();
    let epoch_when_following = |epoch| {
        node.hears(vec![role(2, (epoch, epoch), &[1, 2])]);
        node.partition().as_follower(LeaderEpoch(epoch)).fetch_position().unwrap().last_fetched_epoch
    };
    assert_eq!(epoch_when_following(6), LeaderEpoch(5));
    node.hears(vec![role(1, (7, 7), &[1, 2])]);
    node.hears(vec![role(1, (8, 8), &[1, 2])]);
    assert_eq!(epoch_when_following(9), LeaderEpoch(5));
}

/// The follower is suspended. Somebody raises the minimum, and then the controller fences the follower. Neither state of the cluster
/// allows the leader to acknowledge a record that only it has.
#[test]
fn a_minimum_that_was_raised_before_the_isr_shrank_counts() {
    let node = Node::new(&image(1, 1, 1, (5, 0), &[1, 2]));
    let (appended, waiter) = (node.append(), Waiter::new(1));
    assert_eq!(node.partition().as_leader().await_ack(&appended, &waiter), AckState::Pending);
    node.hears(vec![minimum(2), role(1, (5, 1), &[1])]);
    assert_eq!((node.partition().high_watermark(), waiter.is_complete()), (Offset(0), false));
    node.hears(vec![minimum(1)]);
    assert_eq!(
        (node.partition().high_watermark(), waiter.is_complete()),
        (Offset(1), true),
        "as somebody wants it"
    );
}

/// Under the minimum a replica outside the ISR can take over, because nothing is committed without it (KIP-966). A lower minimum is for
/// its successor, and not for the leader that was replaced.
#[test]
fn a_minimum_that_was_lowered_after_the_leader_was_replaced_commits_nothing_there() {
    let node = Node::new(&image(1, 1, 1, (5, 0), &[1, 2]));
    node.hears(vec![minimum(2), role(1, (5, 1), &[1])]);
    node.append();
    node.hears(vec![role(2, (6, 2), &[2]), minimum(1)]);
    assert_eq!((node.partition().is_leader(), node.partition().high_watermark()), (false, Offset(0)));
}

/// Nobody has waited for the end of its lease: if it is cut off, it answers clients until then.
#[test]
fn a_leader_that_was_unregistered_may_answer_for_a_whole_lease() {
    let node = Node::new(&image(1, 1, 2, (5, 0), &[1, 2]));
    node.grant.set_lease_ms(60_000);
    let gone = UnregisterBrokerRecord { broker_id: 2, broker_epoch: 20 };
    node.hears(vec![role(1, (6, 1), &[1]), Record::UnregisterBroker(gone)]);
    node.append();
    for _ in 0..2 {
        node.manager.tick();
        assert_eq!(node.partition().high_watermark(), Offset(0));
        node.hears(vec![minimum(1)]);
    }
}

/// A producer that the old leader has sent here arrives just when this replica takes over.
#[test]
fn a_replica_that_is_taking_over_accepts_a_write() {
    let node = Node::new(&image(1, 1, 2, (5, 0), &[1, 2]));
    let partition = node.partition();
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.add(0, None, Some(b"value"), &[]).unwrap();
    let batch = builder.finish().unwrap();
    let assignment = Assignment {
        leader: BrokerId(1),
        leader_epoch: LeaderEpoch(6),
        partition_epoch: PartitionEpoch(1),
        replicas: vec![BrokerId(1), BrokerId(2)],
        isr: vec![BrokerId(1)],
        log_start: Offset(0),
        log_end: Offset(0),
        synced_end: Offset(0),
        rivals: Rivals { brokers: Arc::default(), lease_ms: 0 },
    };
    std::thread::scope(|scope| {
        let mut state = partition.lock();
        let writer = scope.spawn(|| partition.as_leader().append(batch, 1, 0));
        // Time for the writer to reach the lock. If it comes later, it succeeds too.
        std::thread::sleep(std::time::Duration::from_millis(100));
        partition.step(&mut state, Input::Assigned(assignment), &mut waiter::Wakes::default());
        drop(state);
        assert_eq!(writer.join().unwrap().unwrap().base_offset, Offset(0));
    });
}

/// No other metadata is applied meanwhile, and coordinators do not answer while the metadata is old.
#[test]
fn replicas_that_go_together_share_one_sync_of_their_log_directory() {
    let node = Node::new(&image(1, 20, 1, (5, 0), &[1]));
    let directories = node.manager.directories();
    let syncs_and_removals =
        || (directories.syncs_of_renamed.swap(0, Ordering::Relaxed), directories.take_due(u64::MAX).len());
    assert_eq!(syncs_and_removals(), (0, 0));
    let moved = |partition| {
        Record::Partition(PartitionRecord {
            partition,
            replicas: vec![2],
            ..partition_record(2, (6, 1), &[2])
        })
    };
    node.hears((10..20).map(moved).collect());
    assert_eq!(syncs_and_removals(), (1, 10));
    node.append();
    node.manager.apply_image(&image_of(8, 1, 20, 1, (0, 0), &[1]), None);
    assert_eq!(syncs_and_removals(), (1, 10));
    assert_eq!(node.append().base_offset, Offset(0), "the new topic of the same name is empty");
}

#[test]
fn an_image_with_many_new_replicas_leaves_those_of_large_topics_for_later() {
    let node = Node::new(&image(1, 1, 1, (5, 0), &[1]));
    let counts = || ["large", "larger", "small", CONSUMER_OFFSETS].map(|topic| node.replicas_of(topic));
    let topics = [
        new_topic(20, "larger", AT_ONCE_MAX + 2),
        new_topic(21, "large", AT_ONCE_MAX + 1),
        new_topic(22, "small", 3),
    ];
    node.hears(topics.concat());
    assert_eq!(counts(), [AT_ONCE_MAX - 3, 0, 3, 0]);
    let find = |replica| node.manager.find(&TopicKey::Id(20), 0, replica).map(|replica| replica.is_leader());
    assert_eq!(find(None), Err(ErrorCode::NotLeaderOrFollower));
    let successor = FetchingReplica { broker_id: BrokerId(2), broker_epoch: BrokerEpoch(20) };
    assert_eq!(find(Some(successor)), Err(ErrorCode::UnknownLeaderEpoch), "it may lead yet");

    let other_leader = PartitionRecord { topic_id: id_bytes(20), ..partition_record(2, (1, 1), &[1, 2]) };
    node.hears([vec![Record::Partition(other_leader)], new_topic(23, CONSUMER_OFFSETS, 5)].concat());
    assert_eq!(counts(), [AT_ONCE_MAX - 3, 0, 3, 5], "later images do not take on the backlog");
    assert!(node.manager.work_on_backlog());
    assert_eq!(counts(), [AT_ONCE_MAX + 1, 100, 3, 5], "topics take turns");
    assert_eq!(find(None), Ok(false), "it has the role of the newest image");
    assert!(node.manager.by_name("larger", 1).unwrap().is_leader());

    node.hears(vec![removal(20)]);
    while node.manager.work_on_backlog() {}
    assert_eq!(node.directories_of("larger"), 0, "what was deleted meanwhile is not created");
}

#[test]
fn replicas_from_the_backlog_need_no_report_if_there_is_one_log_directory() {
    let node = Node::new(&image(1, 1, 1, (5, 0), &[1]));
    node.hears(new_topic(20, "large", AT_ONCE_MAX + 1));
    while node.manager.work_on_backlog() {}
    assert!(
        futures_util::FutureExt::now_or_never(node.manager.shared().placement_changed.notified()).is_none()
    );
}

#[test]
fn a_second_batch_does_not_overtake_the_first_that_came_before_the_replica_was_created() {
    let node = Node::new(&image(1, 1, 1, (5, 0), &[1]));
    node.hears(new_topic(20, "large", AT_ONCE_MAX + 1));
    while node.manager.work_on_backlog() {}
    let late = node.manager.by_name("large", AT_ONCE_MAX.try_into().unwrap()).unwrap();
    let append = |base_sequence| {
        let options =
            BatchOptions { producer_id: 7, producer_epoch: 0, base_sequence, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
        let appended = late.as_leader().append(builder.finish().unwrap(), 1, Clock::wall_ms());
        appended.err().map(|refusal| refusal.code)
    };
    assert_eq!([1, 0, 1].map(append), [Some(ErrorCode::NotLeaderOrFollower), None, None]);
}

#[test]
fn a_new_topic_waits_until_a_large_deleted_one_has_given_up_its_name() {
    let node = Node::new(&image(1, i32::try_from(AT_ONCE_MAX).unwrap() + 150, 1, (5, 0), &[1]));
    node.append();
    let old = node.partition();
    node.hears([vec![removal(7)], new_topic(8, TOPIC, 2)].concat());
    assert!(old.is_deleted());
    for left in [150, 50, 0] {
        assert_eq!((node.directories_of(TOPIC), node.replicas_of(TOPIC)), (left, 0));
        assert!(node.manager.work_on_backlog());
    }
    assert_eq!((node.directories_of(TOPIC), node.append().base_offset), (2, Offset(0)));
    assert_eq!(node.manager.directories().take_due(u64::MAX).len(), AT_ONCE_MAX + 150);
}

#[test]
fn a_broker_that_stops_renames_the_deleted_replicas_that_still_wait() {
    let node = Node::new(&image(1, i32::try_from(AT_ONCE_MAX).unwrap() + 1, 1, (5, 0), &[1]));
    node.hears(vec![removal(7)]);
    assert_eq!(node.directories_of(TOPIC), 1);
    node.manager.close();
    assert_eq!(node.directories_of(TOPIC), 0);
}

/// One request can search gigabytes, and other clients wait for their turn.
#[test]
fn a_search_by_time_can_pause_inside_a_partition() {
    const BATCHES: i64 = 25_000;
    let node = Node::new(&image(1, 1, 1, (5, 0), &[1]));
    let partition = node.partition();
    for offset in 0..=BATCHES {
        // The time index has no entries for timestamps that stay the same.
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(5 + offset / BATCHES, None, None, &[]).unwrap();
        partition.as_leader().append(builder.finish().unwrap(), 1, 5).unwrap();
    }
    let mut pauses = 0;
    let mut pause = || {
        assert!(partition.try_lock().is_some());
        pauses += 1;
    };
    let found = partition
        .reader()
        .search_offset(OffsetSearch::new(OffsetQuery::AtOrAfter(6), None, LeaderEpoch::UNKNOWN), &mut pause);
    assert_eq!((found.unwrap().offset, pauses), (Offset(BATCHES), 2));
}

/// Counts the log lines that say that cleanup is off.
#[derive(Default)]
struct CleanupWarnings(AtomicUsize);

impl tracing::Subscriber for CleanupWarnings {
    fn event(&self, event: &tracing::Event<'_>) {
        event.record(&mut |_: &tracing::field::Field, value: &dyn std::fmt::Debug| {
            let is_warning = format!("{value:?}").starts_with("ottla.cleanup.enable is false");
            self.0.fetch_add(usize::from(is_warning), Ordering::Relaxed);
        });
    }

    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn a_broker_that_starts_without_cleanup_warns_once() {
    let dir = tempfile::tempdir().unwrap();
    let options = ReplicaOptions::new(BrokerId(1), vec![dir.path().to_owned()]);
    let properties = BTreeMap::from([("ottla.cleanup.enable".to_owned(), "false".to_owned())]);
    let manager = ReplicaManager::open(options, Arc::new(properties), Arc::new(Grant::new())).unwrap();
    let (warnings, empty) = (Arc::new(CleanupWarnings::default()), manager.image());
    for _ in 0..2 {
        tracing::subscriber::with_default(Arc::clone(&warnings), || manager.apply_image(&empty, None));
        assert_eq!(warnings.0.load(Ordering::Relaxed), 1);
    }
}
