//! Several changes of the metadata that reach a leader together, or one after another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_link::{Clock, Grant};
use ottla_metadata::image::{LogIndex, MetadataDelta, MetadataImage};
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{
    ConfigRecord, MetadataRecord, PartitionRecord, ResourceType, UnregisterBrokerRecord,
};
use ottla_replica::{Assignment, Input, Rivals};
use ottla_test_images::{TOPIC, image, image_of, partition_record};
use ottla_wire::records::{BatchBuilder, BatchOptions};

use super::*;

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
        let options = ReplicaOptions::new(1, vec![dir.path().to_owned()]);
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
        self.partition().append_as_leader(batch, 1, Clock::wall_ms()).unwrap()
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

/// The follower is suspended. Somebody raises the minimum, and then the controller fences the follower. Neither state of the cluster
/// allows the leader to acknowledge a record that only it has.
#[test]
fn a_minimum_that_was_raised_before_the_isr_shrank_counts() {
    let node = Node::new(&image(1, 1, 1, (5, 0), &[1, 2]));
    let (appended, waiter) = (node.append(), Waiter::new(1));
    assert_eq!(node.partition().await_ack(&appended, &waiter), AckState::Pending);
    node.hears(vec![minimum(2), role(1, (5, 1), &[1])]);
    assert_eq!((node.partition().high_watermark(), waiter.is_complete()), (0, false));
    node.hears(vec![minimum(1)]);
    assert_eq!((node.partition().high_watermark(), waiter.is_complete()), (1, true), "as somebody wants it");
}

/// Under the minimum a replica outside the ISR can take over, because nothing is committed without it (KIP-966). A lower minimum is for
/// its successor, and not for the leader that was replaced.
#[test]
fn a_minimum_that_was_lowered_after_the_leader_was_replaced_commits_nothing_there() {
    let node = Node::new(&image(1, 1, 1, (5, 0), &[1, 2]));
    node.hears(vec![minimum(2), role(1, (5, 1), &[1])]);
    node.append();
    node.hears(vec![role(2, (6, 2), &[2]), minimum(1)]);
    assert_eq!((node.partition().is_leader(), node.partition().high_watermark()), (false, 0));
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
        assert_eq!(node.partition().high_watermark(), 0);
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
        leader: 1,
        leader_epoch: 6,
        partition_epoch: 1,
        replicas: vec![1, 2],
        isr: vec![1],
        log_start: 0,
        log_end: 0,
        synced_end: 0,
        rivals: Rivals { brokers: Arc::default(), lease_ms: 0 },
    };
    std::thread::scope(|scope| {
        let mut state = partition.lock();
        let writer = scope.spawn(|| partition.append_as_leader(batch, 1, 0));
        // Time for the writer to reach the lock. If it comes later, it succeeds too.
        std::thread::sleep(std::time::Duration::from_millis(100));
        partition.step(&mut state, Input::Assigned(assignment), &mut waiter::Wakes::default());
        drop(state);
        assert_eq!(writer.join().unwrap().unwrap().base_offset, 0);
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
    assert_eq!(node.append().base_offset, 0, "the new topic of the same name is empty");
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
        partition.append_as_leader(builder.finish().unwrap(), 1, 5).unwrap();
    }
    let mut pauses = 0;
    let mut pause = || {
        assert!(partition.try_lock().is_some());
        pauses += 1;
    };
    let found = partition.search_offset(OffsetSearch::new(OffsetQuery::AtOrAfter(6), None, -1), &mut pause);
    assert_eq!((found.unwrap().offset, pauses), (BATCHES, 2));
}
