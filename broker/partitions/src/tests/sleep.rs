//! The timers skip idle partitions, and find each one again as soon as it has work for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use ottla_link::{Clock, Grant};
use ottla_metadata::image::LogIndex;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{ConfigRecord, MetadataRecord, PartitionRecord, ResourceType};
use ottla_replica::Input;
use ottla_test_images::{TOPIC, image, partition_record};
use ottla_wire::records::{BatchBuilder, BatchOptions};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;

/// Broker 1 leads three partitions, and broker 2 is in sync. The first partition has a record. All of them sleep.
struct Node {
    manager: Arc<ReplicaManager>,
    first: Arc<Partition>,
    directory: tempfile::TempDir,
}

fn batch(options: BatchOptions) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    builder.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
    builder.finish().unwrap()
}

fn follower_catches_up(partition: &Partition) {
    partition.report(Input::FollowerFetched {
        broker: BrokerId(2),
        broker_epoch: BrokerEpoch(20),
        fetch_offset: partition.view().log_end_offset,
        log_start: Offset::ZERO,
        eligible: true,
    });
}

impl Node {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let grant = Arc::new(Grant::new());
        grant.renew_lease(u64::MAX);
        let mut options = ReplicaOptions::new(BrokerId(1), vec![directory.path().to_owned()]);
        options.replica_lag_time_ms_max = 0;
        let manager = ReplicaManager::open(options, Arc::default(), grant).unwrap();
        manager.apply_image(&image(1, 3, 1, (5, 0), &[1, 2]), None);
        let node = Self { first: manager.by_name(TOPIC, 0).unwrap(), manager, directory };
        node.append();
        node.manager.partitions().iter().for_each(|partition| follower_catches_up(partition));
        // The first tick may have come late enough to propose an ISR without the follower.
        for partition in node.manager.partitions() {
            let record =
                PartitionRecord { partition: partition.index(), ..partition_record(1, (5, 1), &[1, 2]) };
            node.hears(Record::Partition(record));
        }
        node.manager.shared().isr_queue.take_now();
        assert_eq!(node.awake(), [0, 1, 2]);
        node.rest();
        assert!(node.awake().is_empty());
        node
    }

    fn append(&self) {
        self.first.as_leader().append(batch(BatchOptions::default()), 1, Clock::wall_ms()).unwrap();
    }

    fn hears(&self, record: Record) {
        let (image, records) = (self.manager.image(), [MetadataRecord { record: Some(record) }]);
        let (next, news) = image.apply(LogIndex(image.index().0 + 1), &records).unwrap();
        self.manager.apply_image(&Arc::new(next), Some(&news));
    }

    /// Two rounds of the timer that lets logs rest.
    fn rest(&self) {
        for partition in [self.manager.awake_partitions(), self.manager.awake_partitions()].concat() {
            partition.flusher().flush_first();
            partition.flusher().flush_if_due(Clock::wall_ms());
            partition.maintenance().rest_if_idle();
        }
    }

    fn awake(&self) -> Vec<i32> {
        self.manager.awake_partitions().iter().map(|partition| partition.index()).collect()
    }
}

#[test]
fn a_follower_that_misses_a_record_of_a_sleeping_partition_leaves_the_isr_at_the_next_tick() {
    let node = Node::new();
    node.append();
    node.rest();
    assert_eq!(node.awake(), [0], "the follower is behind");
    std::thread::sleep(Duration::from_millis(3));
    node.manager.tick();
    let proposals: Vec<_> = node.manager.shared().isr_queue.take_now().into_values().collect();
    assert_eq!((proposals.len(), proposals[0].id, proposals[0].isr.len()), (1, node.first.id(), 1));
}

#[test]
fn requests_that_change_nothing_leave_a_partition_asleep() {
    let node = Node::new();
    follower_catches_up(&node.first);
    node.first.view();
    node.first.maintenance().enforce_retention(Clock::wall_ms());
    assert!(node.awake().is_empty());
}

#[test]
fn whatever_gives_a_timer_work_wakes_the_partition() {
    type Change = fn(&Node);
    let changes: [(&str, Change); 7] = [
        ("a read opens a file", |node| drop(node.first.reader().read_own(Offset::ZERO, 1, false).unwrap())),
        ("a follower may join", |node| node.hears(Record::Partition(partition_record(1, (5, 2), &[1])))),
        ("flush.ms has a record to flush", |node| {
            node.hears(Record::Config(ConfigRecord {
                resource_type: ResourceType::Topic.into(),
                resource_name: TOPIC.to_owned(),
                name: "flush.ms".to_owned(),
                value: Some("60000".to_owned()),
            }));
        }),
        ("a verification expires", |node| {
            node.first.transactions().check("id", 7, 0, None, 0).unwrap();
        }),
        ("a refusal expires", |node| {
            let options = BatchOptions { producer_id: 7, base_sequence: 0, ..BatchOptions::default() };
            drop(node.first.as_leader().refuse_for_now(&batch(options), "not now"));
        }),
        ("a reply waits", |node| {
            let appended = AppendedRecords {
                base_offset: Offset(1),
                last_offset: Offset(1),
                log_append_time_ms: -1,
                log_start_offset: Offset::ZERO,
                leader_epoch: LeaderEpoch(5),
                written_bytes: 0,
                work_bytes: 0,
                is_flush_due: false,
                is_committed: false,
            };
            node.first.as_leader().await_ack(&appended, &Waiter::new(1));
        }),
        ("the recovery point moves", |node| {
            // Under the lock, as in a truncation.
            let _allowed = ottla_files::waits::SyncUnderLock::Truncation.allow();
            node.first.locked(|state, _| {
                let log = state.log.as_mut().unwrap();
                log.flush().and_then(|_| log.rest()).unwrap();
            });
        }),
    ];
    for (why, change) in changes {
        let node = Node::new();
        change(&node);
        assert_eq!(node.awake(), [0], "{why}");
    }
}

#[test]
fn the_timers_do_not_take_the_lock_of_a_sleeping_partition() {
    let node = Node::new();
    background::checkpoint_high_watermarks(&node.manager, &node.manager.directories().all()[0]);
    background::checkpoint_recovery_points(&node.manager, &node.manager.directories().all()[0]);
    let (state, (done, is_done)) = (node.first.lock(), std::sync::mpsc::channel());
    let manager = Arc::clone(&node.manager);
    std::thread::spawn(move || {
        manager.tick();
        background::checkpoint_high_watermarks(&manager, &manager.directories().all()[0]);
        background::checkpoint_recovery_points(&manager, &manager.directories().all()[0]);
        done.send(()).unwrap();
    });
    is_done.recv_timeout(Duration::from_secs(60)).unwrap();
    drop(state);
}

#[test]
fn a_high_watermark_is_checkpointed_even_if_its_partition_sleeps_again() {
    let node = Node::new();
    let path = node.directory.path().join(ottla_log::directory::HIGH_WATERMARKS);
    for high_watermark in 1..3 {
        background::checkpoint_high_watermarks(&node.manager, &node.manager.directories().all()[0]);
        assert!(std::fs::read_to_string(&path).unwrap().contains(&format!("{TOPIC} 0 {high_watermark}\n")));
        node.append();
        follower_catches_up(&node.first);
        node.rest();
        assert!(node.awake().is_empty());
    }
}

#[test]
fn a_recovery_point_is_checkpointed_even_if_its_partition_sleeps_again() {
    let node = Node::new();
    let path = node.directory.path().join(ottla_log::directory::RECOVERY_POINTS);
    for recovery_point in 0..2 {
        background::checkpoint_recovery_points(&node.manager, &node.manager.directories().all()[0]);
        assert!(std::fs::read_to_string(&path).unwrap().contains(&format!("{TOPIC} 0 {recovery_point}\n")));
        node.first.flusher().sync();
        node.rest();
        assert!(node.awake().is_empty());
    }
}

#[test]
fn the_cleaner_only_looks_at_compacted_topics() {
    let node = Node::new();
    assert!(node.manager.compacted_partitions().is_empty());
    node.hears(Record::Config(ConfigRecord {
        resource_type: ResourceType::Topic.into(),
        resource_name: TOPIC.to_owned(),
        name: "cleanup.policy".to_owned(),
        value: Some("compact".to_owned()),
    }));
    assert_eq!(node.manager.compacted_partitions().len(), 3);
}

#[tokio::test]
async fn a_timer_without_work_starts_no_job() {
    static ROUNDS: AtomicUsize = AtomicUsize::new(0);
    let node = Node::new();
    assert!(!node.manager.has_offline() && node.manager.shared().awake.is_empty());
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let (worked, mut rounds) = tokio::sync::mpsc::unbounded_channel();
    let has_work = |_: &ReplicaManager| ROUNDS.fetch_add(1, Ordering::Relaxed) == 4;
    background::every_on_disk(&node.manager, &tasks, &stop, 1, has_work, move |_| {
        worked.send(ROUNDS.load(Ordering::Relaxed)).unwrap();
    });
    assert_eq!(rounds.recv().await, Some(5));
    stop.cancel();
    assert_eq!(rounds.recv().await, None);
}

#[test]
fn an_interrupted_log_is_work_for_the_timer_that_brings_replicas_back() {
    let node = Node::new();
    node.manager.shared().interrupted.put(node.first.id(), Offset(1));
    assert!(node.manager.has_offline());
    // The next attempt has to follow too.
    std::fs::rename(node.directory.path().join(format!("{TOPIC}-0")), node.directory.path().join("aside"))
        .unwrap();
    node.manager.bring_back();
    assert!(node.manager.shared().interrupted.is_empty() && node.manager.has_offline());
}

#[test]
fn after_a_start_idle_partitions_fall_asleep_at_the_first_look() {
    let Node { manager, first, directory } = Node::new();
    manager.close();
    drop((manager, first));
    let options = ReplicaOptions::new(BrokerId(1), vec![directory.path().to_owned()]);
    let manager = ReplicaManager::open(options, Arc::default(), Arc::new(Grant::new())).unwrap();
    manager.apply_image(&image(1, 3, 2, (6, 2), &[1, 2]), None);
    manager.partitions().iter().for_each(|partition| partition.maintenance().rest_if_idle());
    assert!(manager.awake_partitions().is_empty());
}
