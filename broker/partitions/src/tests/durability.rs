//! What is on disk and what is not, and how a broker continues from there after a restart.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_ids::{BrokerId, LeaderEpoch, Offset};
use ottla_link::{Clock, Grant};
use ottla_metadata::image::MetadataImage;
use ottla_replica::follower::EpochEnd;
use ottla_test_images::{TOPIC, image, image_of, image_that_asks};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::{BatchBuilder, BatchOptions, EndTransaction, Marker, end_transaction_marker};

use super::*;
use crate::partition::Absence;
use crate::partition::follower::FollowError;

fn batch() -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
    builder.finish().unwrap()
}

/// Broker 1 on a directory, with leases without end. Dropped without `close` it has crashed.
fn start(directory: &Path, properties: &[(&str, &str)]) -> Arc<ReplicaManager> {
    let grant = Arc::new(Grant::new());
    grant.renew_lease(u64::MAX);
    let options = ReplicaOptions::new(BrokerId(1), vec![directory.to_owned()]);
    let properties = properties
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect::<BTreeMap<_, _>>();
    ReplicaManager::open(options, Arc::new(properties), grant).unwrap()
}

fn led(manager: &ReplicaManager, isr: &[i32], leader: i32, epoch: i32) -> Arc<Partition> {
    manager.apply_image(&image(1, 1, leader, (epoch, 0), isr), None);
    manager.by_name(TOPIC, 0).unwrap()
}

fn flip_first_value(directory: &Path) {
    let path = directory.join(format!("{TOPIC}-0/00000000000000000000.log"));
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[70] ^= 1;
    std::fs::write(&path, bytes).unwrap();
}

/// I25: with `flush.messages=1` an append with acks=1 counts when the leader has it on disk, and not before.
#[tokio::test]
async fn acks_1_waits_for_the_leaders_disk_when_every_record_is_flushed() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[("log.flush.interval.messages", "1")]);
    // Another replica is in sync and silent: the high watermark stays.
    let partition = led(&manager, &[1, 2], 1, 5);
    assert!(partition.is_synced_only());
    let appended = partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    let waiter = Waiter::new(1);
    assert_eq!(partition.flusher().await_synced(&appended, &waiter), AckState::Pending);
    let log_dir = partition.log_dir();
    assert_eq!(log_dir.sync_queue.take_now().len(), 1, "the group commit hears of it");
    assert!(partition.flusher().sync());
    waiter.wait().await;
    assert_eq!(partition.flusher().synced_result(&appended), AckState::Done);
    assert_eq!(
        partition.as_leader().ack_result(&appended),
        AckState::Pending,
        "acks=-1 waits for the follower too"
    );
    let appended = partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    let waiter = Waiter::new(1);
    assert_eq!(partition.flusher().await_synced(&appended, &waiter), AckState::Pending);
    led(&manager, &[1, 2], 2, 6);
    waiter.wait().await;
    assert_eq!(
        partition.flusher().synced_result(&appended),
        AckState::Failed(ErrorCode::NotLeaderOrFollower)
    );
}

/// One request can write to thousands of partitions, and the thread that appends serves other clients too.
#[test]
fn an_append_leaves_the_flush_that_is_due_to_the_group_commit() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[("log.flush.interval.messages", "2")]);
    let partition = led(&manager, &[1], 1, 5);
    let append = || partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    for _ in 0..2 {
        assert!(!append().is_flush_due);
        assert!(partition.log_dir().sync_queue.take_now().is_empty());
        let appended = append();
        assert!(appended.is_flush_due);
        assert_eq!(partition.flusher().synced_result(&appended), AckState::Pending);
        assert_eq!(partition.log_dir().sync_queue.take_now().len(), 1);
        assert!(partition.flusher().sync());
        assert_eq!(partition.flusher().synced_result(&appended), AckState::Done);
    }
}

/// One task looks at all partitions of a directory. If it synced them, a topic with thousands would make the others late.
#[test]
fn flush_ms_leaves_the_flush_that_is_due_to_the_group_commit() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[("log.flush.interval.ms", "100")]);
    let partition = led(&manager, &[1], 1, 5);
    let queued_at = |now_ms| {
        partition.flusher().flush_if_due(now_ms);
        partition.log_dir().sync_queue.take_now().len()
    };
    let appended = partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    assert_eq!([0, 99, 100, 101].map(queued_at), [0, 0, 1, 0]);
    assert_eq!(partition.flusher().synced_result(&appended), AckState::Pending);
    assert!(partition.flusher().sync());
    assert_eq!(queued_at(200), 0, "nothing is left to flush");
}

#[test]
fn the_group_commit_goes_on_while_one_sync_takes_long() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[("log.flush.interval.messages", "1")]);
    manager.apply_image(&image(1, 2, 1, (5, 0), &[1]), None);
    let [slow, other] = [0, 1].map(|index| manager.by_name(TOPIC, index).unwrap());
    let append = |partition: &Partition| partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let is_synced = |partition: &Partition, appended: AppendedRecords| {
        let waiter = Waiter::new(1);
        partition.flusher().await_synced(&appended, &waiter) == AckState::Done
            || runtime.block_on(waiter.wait_at_most(std::time::Duration::from_secs(60)))
    };
    let first = append(&slow);
    let held = slow.lock();
    runtime.spawn(background::group_commit(Arc::clone(&manager), other.log_dir()));
    assert!((0..3).all(|_| is_synced(&other, append(&other))));
    drop(held);
    assert!(is_synced(&slow, first) && is_synced(&slow, append(&slow)));
}

/// A request for thousands of idle partitions must soon wait for turns.
#[test]
fn opening_the_files_of_an_idle_log_counts_as_work() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 5);
    let [first, second] =
        [(); 2].map(|()| partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap().work_bytes);
    assert!(first > 10 * second, "{first} and {second}");
}

#[test]
fn a_client_cannot_have_a_new_segment_for_each_batch() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[("log.roll.ms", "1")]);
    let partition = led(&manager, &[1], 1, 5);
    let rolls = |timestamp| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(timestamp, None, Some(b"value"), &[]).unwrap();
        let appended = partition.as_leader().append(builder.finish().unwrap(), 1, Clock::wall_ms()).unwrap();
        directory.path().join(format!("{TOPIC}-0/{:020}.log", appended.base_offset)).exists()
    };
    assert!(rolls(0) && rolls(10));
    manager.shared().early_rolls.use_up();
    assert!(!rolls(20) && !rolls(30));
}

/// What recovery has read may not be on disk: it is synced without an append, or nobody ever reads it again.
#[test]
fn what_a_crash_left_unsynced_is_synced_and_counts() {
    let directory = tempfile::tempdir().unwrap();
    let every_record = [("log.flush.interval.messages", "1")];
    let manager = start(directory.path(), &every_record);
    let partition = led(&manager, &[1], 1, 5);
    for _ in 0..3 {
        partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    }
    drop((partition, manager));
    let manager = start(directory.path(), &every_record);
    let partition = led(&manager, &[1], 1, 6);
    assert_eq!(manager.unserved().len(), 1, "nobody can be told where the log ends");
    let queued = partition.log_dir().sync_queue.take_now();
    assert_eq!(queued.len(), 1, "the group commit hears of it");
    assert!(partition.flusher().sync());
    assert_eq!((partition.high_watermark(), manager.unserved().len()), (Offset(3), 0));
    // As a follower it may not tell of them before.
    drop((partition, manager));
    let manager = start(directory.path(), &every_record);
    let partition = led(&manager, &[2], 2, 7);
    assert!(
        partition.flusher().must_sync() && partition.flusher().sync() && !partition.flusher().must_sync()
    );
}

#[test]
fn a_follower_tells_its_log_end_only_to_tools_that_inspect_replicas() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    led(&manager, &[1], 1, 5).as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    let follower = led(&manager, &[2], 2, 6);
    let latest = crate::OffsetQuery::Latest;
    let inspect =
        |epoch| follower.reader().search_offset(OffsetSearch::of_replica(latest, epoch), &mut || {});
    assert_eq!(inspect(LeaderEpoch::UNKNOWN).unwrap().offset, Offset(1));
    assert!(inspect(LeaderEpoch(5)).is_err());
    assert!(follower.reader().list_offset(latest, None, LeaderEpoch::UNKNOWN).is_err());
}

/// A replaced disk, and one that lost its last writes: the controllers must know before they let this replica lead.
#[test]
fn a_replica_reports_that_its_log_lacks_records() {
    type Loss = fn(&Path);
    let cut: Loss = |log| {
        let data = log.join("00000000000000000000.log");
        let length = std::fs::metadata(&data).unwrap().len();
        std::fs::File::options().write(true).open(&data).unwrap().set_len(length / 5 * 3).unwrap();
    };
    let emptied: Loss = |log| std::fs::remove_dir_all(log).unwrap();
    for (loss, log_end, is_whole) in [((|_| ()) as Loss, 5, true), (cut, 3, false), (emptied, 0, false)] {
        let directory = tempfile::tempdir().unwrap();
        let manager = start(directory.path(), &[]);
        let partition = led(&manager, &[1], 1, 5);
        for _ in 0..5 {
            partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
        }
        // The records were committed, and only the others have them on disk.
        manager.checkpointer().write_high_watermarks();
        drop((partition, manager));
        loss(&directory.path().join(format!("{TOPIC}-0")));
        let manager = start(directory.path(), &[]);
        manager.apply_image(&image_that_asks(6), None);
        let id = manager.by_name(TOPIC, 0).unwrap().id();
        let report = manager.log_report(id).unwrap();
        assert_eq!((report.log_end, report.is_whole), (log_end, is_whole));
    }
}

/// A cluster whose coordinators cannot answer yet is not healthy.
#[test]
fn a_partition_that_its_coordinator_still_reads_is_not_served() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 5);
    assert!(manager.unserved().is_empty());
    let load = manager.shared().loads.begin(partition.id());
    assert_eq!(manager.unserved().len(), 1);
    drop(load);
    assert!(manager.unserved().is_empty());
}

/// After a crash, a broker checks everything from the recovery point on. Without a setting that asks for flushes, this must not be all
/// that it has written since its last start.
#[test]
fn closed_segments_are_flushed_whatever_the_settings() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[("log.segment.bytes", "1048576")]);
    let partition = led(&manager, &[1], 1, 5);
    let mut large = BatchBuilder::new(BatchOptions::default());
    large.add(Clock::wall_ms(), None, Some(&vec![0; 600_000]), &[]).unwrap();
    let large = large.finish().unwrap();
    let mut recovery_points = Vec::new();
    for _ in 0..5 {
        partition.as_leader().append(large.clone(), 1, Clock::wall_ms()).unwrap();
        partition.flusher().flush_if_due(Clock::wall_ms());
        many_logs::flush_young_logs(&manager, &tokio_util::sync::CancellationToken::new());
        assert!(!partition.lock().log.as_ref().unwrap().is_young(), "a new log is flushed once");
        recovery_points.push(partition.lock().log.as_ref().unwrap().recovery_point());
    }
    assert_eq!(
        recovery_points,
        [0, 0, 3, 3, 3].map(Offset),
        "only closed segments of more than 1 MiB move it"
    );
}

/// The same where the setting is new: what was appended before is waited for too.
#[test]
fn what_was_appended_before_flush_messages_was_set_is_synced() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 5);
    partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    assert!(partition.log_dir().sync_queue.take_now().is_empty());
    let every_record = BTreeMap::from([("log.flush.interval.messages".to_owned(), "1".to_owned())]);
    partition.set_rules(&Arc::new(rules::Rules::of(
        &MetadataImage::default(),
        &every_record,
        BrokerId(1),
        TOPIC,
    )));
    assert_eq!(partition.log_dir().sync_queue.take_now().len(), 1);
}

/// A topic of a name that another one had must not be cut to the old one's offsets after a crash.
#[test]
fn a_new_topic_of_an_old_name_has_its_own_checkpoints() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let old = led(&manager, &[1], 1, 5);
    for _ in 0..20 {
        old.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    }
    old.flusher().sync();
    old.as_leader().delete_records(Offset(15), &Waiter::new(1)).unwrap();
    manager.checkpointer().write_recovery_points();
    manager.apply_image(&Arc::new(MetadataImage::default()), None);
    let new = led(&manager, &[1], 1, 5);
    for _ in 0..3 {
        new.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    }
    drop((old, new, manager));
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 6);
    let state = partition.lock();
    let log = state.log.as_ref().expect("the partition is served");
    assert_eq!((log.log_start_offset(), log.end_offset()), (Offset(0), Offset(3)));
}

/// Most names never return: a broker that remembered them all would run out of memory.
#[test]
fn names_of_deleted_topics_are_forgotten_with_the_next_checkpoint() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 5);
    partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    manager.checkpointer().write_recovery_points();
    manager.apply_image(&Arc::new(MetadataImage::default()), None);
    let log_dir = partition.log_dir();
    assert_eq!(log_dir.stale_names.lock().len(), 1);
    assert!(manager.checkpointer().forget_all_stale());
    assert_eq!(log_dir.stale_names.lock().len(), 0);
    let points =
        std::fs::read_to_string(directory.path().join(ottla_log::directory::RECOVERY_POINTS)).unwrap();
    assert!(!points.contains(TOPIC), "{points}");
}

fn damaged_below_the_recovery_point(directory: &Path) {
    let manager = start(directory, &[]);
    let partition = led(&manager, &[1], 1, 5);
    for _ in 0..10 {
        partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    }
    partition.flusher().sync();
    manager.checkpointer().write_recovery_points();
    drop((partition, manager));
    flip_first_value(directory);
}

/// I29: records that were on disk are not cut off silently when they may be the only copy.
#[test]
fn damage_below_the_recovery_point_takes_the_only_copy_offline_and_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    damaged_below_the_recovery_point(directory.path());
    let path = directory.path().join(format!("{TOPIC}-0/00000000000000000000.log"));
    let size = std::fs::metadata(&path).unwrap().len();
    for is_stopped in [false, true, false] {
        let manager = start(directory.path(), &[]);
        let partition = led(&manager, &[1], 1, 6);
        let refusal = partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::KafkaStorageError);
        assert!(!partition.log_dir().is_offline(), "alone");
        assert_eq!(std::fs::metadata(&path).unwrap().len(), size);
        if is_stopped {
            manager.close();
        } else {
            manager.checkpointer().write_recovery_points();
        }
    }
    // The way out that the log names.
    std::fs::remove_file(directory.path().join(ottla_log::directory::RECOVERY_POINTS)).unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 7);
    assert_eq!(partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap().base_offset, Offset(0));
}

/// I29: with another replica in sync the log is cut at the damage, and gets the rest from there.
#[test]
fn damage_below_the_recovery_point_is_replicated_again_when_others_have_it() {
    let directory = tempfile::tempdir().unwrap();
    damaged_below_the_recovery_point(directory.path());
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[2], 2, 6);
    assert_eq!(partition.as_follower(LeaderEpoch(6)).fetch_position().unwrap().offset, Offset(0));
}

/// I29: the replica need not restart if the others get in sync only later.
#[test]
fn damage_below_the_recovery_point_is_replicated_again_once_others_have_it() {
    let directory = tempfile::tempdir().unwrap();
    damaged_below_the_recovery_point(directory.path());
    let manager = start(directory.path(), &[]);
    assert!(led(&manager, &[1], -1, 6).view().is_offline);
    let partition = led(&manager, &[2], 2, 7);
    assert_eq!(partition.as_follower(LeaderEpoch(7)).fetch_position().unwrap().offset, Offset(0));
    assert_eq!(partition.absence(), None);
}

/// A leader does not check what it sends, so only its follower can tell that the leader's replica is damaged.
#[test]
fn a_follower_tells_damaged_records_from_other_refusals() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[2], 2, 6);
    let follower = partition.as_follower(LeaderEpoch(6));
    let append = |records: Bytes| follower.append(&records, Offset(0), Offset(0));
    let mut records = batch().to_vec();
    ottla_wire::records::set_partition_leader_epoch(&mut records, 6);
    append(records.clone().into()).unwrap();
    let repeated = append(records.clone().into());
    assert!(matches!(repeated, Err(FollowError::Refused(_))), "{repeated:?}");
    ottla_wire::records::set_base_offset(&mut records, 1);
    records[70] ^= 1;
    let damaged = append(records.into());
    assert!(matches!(damaged, Err(FollowError::Damaged(Offset(1), _))), "{damaged:?}");
    assert_eq!(follower.fetch_position().unwrap().offset, Offset(1), "the follower's own log is still sound");
}

/// I28: a checkpoint that cannot be read costs time, and no directory.
#[test]
fn damaged_checkpoints_are_not_believed() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    led(&manager, &[1], 1, 5).as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    manager.close();
    drop(manager);
    for content in ["", "7\n", "0\n1\n", "0\n1\nno entry\n"] {
        use ottla_log::directory::{HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS};
        for file in [HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS] {
            std::fs::write(directory.path().join(file), content).unwrap();
        }
        let manager = start(directory.path(), &[]);
        let partition = led(&manager, &[1], 1, 6);
        assert_eq!(partition.lock().log.as_ref().unwrap().end_offset(), Offset(1), "{content:?}");
    }
}

/// After a crash the transactions that had ended are stable, also when nothing new moves the high watermark.
#[test]
fn ended_transactions_are_stable_after_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 5);
    let options = BatchOptions {
        producer_id: 9,
        producer_epoch: 0,
        base_sequence: 0,
        transactional: true,
        ..BatchOptions::default()
    };
    let mut data = BatchBuilder::new(options);
    data.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
    let marker =
        Marker { producer_id: 9, producer_epoch: 0, coordinator_epoch: 0, timestamp_ms: Clock::wall_ms() };
    let marker = end_transaction_marker(EndTransaction::Commit, marker).unwrap();
    {
        let mut state = partition.lock();
        let log = state.log.as_mut().unwrap();
        for records in [data.finish().unwrap(), marker] {
            log.append_as_leader(&BytesMut::from(&records[..]), LeaderEpoch(5)).unwrap();
        }
    }
    partition.report(ottla_replica::Input::Appended { log_end: Offset(2) });
    manager.checkpointer().write_high_watermarks();
    drop((partition, manager));
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 6);
    let state = partition.lock();
    assert_eq!(state.machine.high_watermark(), Offset(2));
    assert_eq!(state.log.as_ref().unwrap().last_stable_offset(Offset(2)), Offset(2));
}

/// I36: what lies where a replica is to be made, and is not it, is neither served nor written over.
#[test]
fn files_of_nobody_are_set_aside() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(format!("{TOPIC}-0"));
    for metadata in ["", "version: 0\n"] {
        std::fs::create_dir(&path).unwrap();
        std::fs::write(path.join("partition.metadata"), metadata).unwrap();
        std::fs::write(path.join("00000000000000000000.log"), "precious").unwrap();
        if metadata.is_empty() {
            std::fs::remove_file(path.join("partition.metadata")).unwrap();
        }
        let manager = start(directory.path(), &[]);
        let partition = led(&manager, &[1], 1, 6);
        assert_eq!(
            partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap().base_offset,
            Offset(0)
        );
        drop((partition, manager));
        std::fs::remove_dir_all(&path).unwrap();
    }
    let aside: Vec<_> = std::fs::read_dir(directory.path())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_dir() && path.to_str().unwrap().ends_with("-stray"))
        .map(|path| std::fs::read_to_string(path.join("00000000000000000000.log")).unwrap())
        .collect();
    assert_eq!(aside, ["precious", "precious"]);
}

/// I36: a replica of a topic that the cluster does not know is not served, and not removed either.
#[test]
fn a_replica_of_an_unknown_topic_is_set_aside() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    led(&manager, &[1], 1, 5).as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    manager.close();
    drop(manager);
    let manager = start(directory.path(), &[]);
    manager.apply_image(&Arc::new(MetadataImage::default()), None);
    assert!(manager.partitions().is_empty());
    let names: Vec<String> = std::fs::read_dir(directory.path())
        .unwrap()
        .filter_map(|entry| entry.unwrap().file_name().into_string().ok())
        .filter(|name| name.starts_with(TOPIC))
        .collect();
    assert!(names.len() == 1 && names[0].ends_with("-stray"), "{names:?}");
}

/// Of ten thousand partitions a checkpoint every five seconds is much to write: only what is new is written.
#[test]
fn a_checkpoint_is_written_when_it_says_something_new() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 5);
    let path = directory.path().join(ottla_log::directory::HIGH_WATERMARKS);
    manager.checkpointer().write_high_watermarks();
    std::fs::remove_file(&path).unwrap();
    manager.checkpointer().write_high_watermarks();
    assert!(!path.exists());
    partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    manager.checkpointer().write_high_watermarks();
    assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("0\n1\n{TOPIC} 0 1\n"));
}

/// Timers, new replicas and moves write the same checkpoints: none disturbs another, and an older answer never replaces a newer one.
#[test]
fn a_checkpoint_has_one_writer_at_a_time() {
    const WRITES: i64 = 100;
    let directory = tempfile::tempdir().unwrap();
    let log_dir = LogDir::new(directory.path().to_owned());
    let offset = std::sync::atomic::AtomicI64::new(0);
    let next = || offset.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..WRITES {
                    log_dir
                        .checkpoints
                        .cleaner_offsets
                        .write(|| vec![("topic".into(), 0, Offset(next()))])
                        .unwrap();
                }
            });
        }
    });
    let path = directory.path().join(ottla_log::directory::CLEANER_OFFSETS);
    assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("0\n1\ntopic 0 {}\n", 4 * WRITES - 1));
}

fn directories_of_topic(directory: &Path) -> Vec<String> {
    let names = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<String> = names.filter_map(|name| name.into_string().ok()).collect();
    names.retain(|name| name.starts_with(TOPIC));
    names.sort();
    names
}

/// A topic is deleted and made again while this broker is down. The old replica is set aside, the new one is nobody's stray.
#[test]
fn a_topic_made_again_while_the_broker_was_down_has_its_own_directory() {
    for is_stopped in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let manager = start(directory.path(), &[]);
        led(&manager, &[1], 1, 5).as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
        if is_stopped {
            manager.close();
        }
        drop(manager);
        let manager = start(directory.path(), &[]);
        manager.apply_image(&image_of(8, 1, 1, 1, (5, 0), &[1]), None);
        let partition = manager.by_name(TOPIC, 0).unwrap();
        assert_eq!(
            partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap().base_offset,
            Offset(0)
        );
        assert!(partition.flusher().sync() && !partition.log_dir().is_offline());
        let place = directory.path().join(format!("{TOPIC}-0"));
        let owner = ottla_log::directory::read_topic_id(&place).unwrap();
        assert_eq!(owner, Some(uuid::Uuid::from_u128(8)));
        let names = directories_of_topic(directory.path());
        assert!(names.len() == 2 && names[1].ends_with("-stray"), "{names:?}");
    }
}

/// A replica whose log cannot be used goes with its topic like any other, and leaves its place to the next one.
#[test]
fn an_offline_replica_goes_with_its_topic() {
    let directory = tempfile::tempdir().unwrap();
    damaged_below_the_recovery_point(directory.path());
    let manager = start(directory.path(), &[]);
    assert!(led(&manager, &[1], 1, 6).lock().log.is_none());
    manager.apply_image(&image_of(8, 1, 1, 1, (5, 0), &[1]), None);
    let partition = manager.by_name(TOPIC, 0).unwrap();
    assert_eq!(partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap().base_offset, Offset(0));
    let names = directories_of_topic(directory.path());
    assert!(names.len() == 2 && names[1].ends_with("-delete"), "{names:?}");
}

/// A broker that was killed while it made a replica makes it again, and leaves nothing behind.
#[test]
fn what_a_crash_leaves_of_a_new_replica_is_no_stray() {
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path().join(format!("{TOPIC}-0"));
    std::fs::create_dir(&place).unwrap();
    std::fs::write(place.join("partition.metadata.tmp"), "version: 0").unwrap();
    let manager = start(directory.path(), &[]);
    led(&manager, &[1], 1, 6).as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    let names = directories_of_topic(directory.path());
    assert!(names.len() == 2 && names[1].ends_with("-delete"), "{names:?}");
}

/// What no image has claimed yet is in the checkpoints, and a broker that ends so early closes it.
#[test]
fn logs_that_no_image_has_claimed_yet_keep_their_offsets() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 5);
    for _ in 0..4 {
        partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    }
    partition.as_leader().delete_records(Offset(3), &Waiter::new(1)).unwrap();
    manager.close();
    drop((partition, manager));
    for is_stopped in [false, true] {
        let manager = start(directory.path(), &[]);
        manager.checkpointer().write_recovery_points();
        manager.checkpointer().write_high_watermarks();
        if is_stopped {
            manager.close();
        }
    }
    let manager = start(directory.path(), &[]);
    let view = led(&manager, &[1], 1, 6).view();
    assert_eq!(
        (view.log_start_offset, view.high_watermark, view.log_end_offset),
        (Offset(3), Offset(4), Offset(4))
    );
}

/// Somebody moves a file of a log: only the partition goes offline, not its directory, and it continues when the file is back. If it led,
/// another replica is to lead, or this one in a new epoch.
#[test]
fn a_log_that_lost_a_file_comes_back_with_it() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 5);
    let append = || partition.as_leader().append(batch(), 1, Clock::wall_ms());
    let data = directory.path().join(format!("{TOPIC}-0/00000000000000000000.log"));
    let aside = directory.path().join("aside");
    for round in 0..2 {
        for offset in 0..3 {
            assert_eq!(append().unwrap().base_offset, Offset(round * 3 + offset));
        }
        // Twice, and its files are closed.
        partition.maintenance().rest_if_idle();
        partition.maintenance().rest_if_idle();
        std::fs::rename(&data, &aside).unwrap();
        assert_eq!(append().unwrap_err().code, ErrorCode::KafkaStorageError);
        assert!(partition.lock().log.is_none() && !partition.log_dir().is_offline());
        std::fs::rename(&aside, &data).unwrap();
        manager.bring_back();
        assert!(
            partition.lock().log.is_some()
                && !partition.is_leader()
                && partition.absence() == Some(Absence::Interrupted)
        );
        let epoch = 6 + i32::try_from(round).unwrap() * 2;
        led(&manager, &[1], -1, epoch);
        assert!(partition.absence().is_none(), "the broker reports that the replica is back");
        led(&manager, &[1], 1, epoch + 1);
        assert!(partition.is_leader());
    }
    assert_eq!(append().unwrap().base_offset, Offset(6));
    // Without its records it does not go on, and another one is to lead.
    partition.maintenance().rest_if_idle();
    partition.maintenance().rest_if_idle();
    std::fs::remove_file(&data).unwrap();
    append().unwrap_err();
    manager.bring_back();
    assert!(
        partition.lock().log.is_none() && partition.absence().is_some() && !partition.log_dir().is_offline()
    );
}

/// Nobody waits for the records of a follower.
#[test]
fn a_follower_that_may_be_back_in_a_moment_is_not_lost() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1, 2], 2, 5);
    let mut next = batch().to_vec();
    next[7] = 1; // Its offset.
    partition.as_follower(LeaderEpoch(5)).append(&batch(), Offset(0), Offset(0)).unwrap();
    let data = directory.path().join(format!("{TOPIC}-0/00000000000000000000.log"));
    partition.maintenance().rest_if_idle();
    partition.maintenance().rest_if_idle();
    std::fs::remove_file(&data).unwrap();
    partition.as_follower(LeaderEpoch(5)).append(&next.into(), Offset(0), Offset(0)).unwrap_err();
    assert!(partition.lock().log.is_none() && partition.absence().is_none());
}

/// An unmounted disk leaves an empty directory in its place: nothing may be made there.
#[test]
fn another_directory_in_the_place_of_a_log_directory_is_a_failed_one() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("data");
    std::fs::create_dir(&path).unwrap();
    let log_dir = LogDir::new(path.clone());
    log_dir.check();
    assert!(!log_dir.is_offline());
    std::fs::rename(&path, directory.path().join("unmounted")).unwrap();
    std::fs::create_dir(&path).unwrap();
    log_dir.check();
    assert!(log_dir.is_offline());
}

/// A tombstone that is fetched again after a truncation would otherwise be removed before compaction has removed what it deletes.
#[test]
fn what_is_appended_after_a_truncation_is_new_to_the_compaction_after_a_restart_too() {
    let directory = tempfile::tempdir().unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[1], 1, 5);
    for _ in 0..5 {
        partition.as_leader().append(batch(), 1, Clock::wall_ms()).unwrap();
    }
    manager.close();
    drop((partition, manager));
    let path = directory.path().join(ottla_log::directory::CLEANER_OFFSETS);
    ottla_log::directory::write_checkpoint(&path, &[(TOPIC.to_owned(), 0, Offset(4))]).unwrap();
    let manager = start(directory.path(), &[]);
    let partition = led(&manager, &[2], 2, 6);
    for (cut_at, first_dirty) in [(5, 4), (2, 2)] {
        partition
            .as_follower(LeaderEpoch(6))
            .truncate_to_leader(EpochEnd { epoch: LeaderEpoch(5), end_offset: Offset(cut_at) })
            .unwrap();
        manager.checkpointer().lower_cleaner_offsets();
        let offsets = ottla_log::directory::read_checkpoint(&path).unwrap();
        assert_eq!(offsets[&(TOPIC.to_owned(), 0)], Offset(first_dirty));
    }
}
