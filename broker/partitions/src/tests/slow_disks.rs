//! What goes on while a disk is slow or hangs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ottla_ids::{BrokerId, Offset};
use ottla_link::{Clock, Grant};
use ottla_log::directory::{self, HIGH_WATERMARKS};
use ottla_test_images::{TOPIC, image};
use ottla_wire::records::{BatchBuilder, BatchOptions};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;

/// Broker 1 with two log directories. It leads two partitions, one in each.
fn start(
    root: &Path,
    isr: &[i32],
    properties: &[(&str, &str)],
) -> (Arc<ReplicaManager>, [Arc<Partition>; 2]) {
    let paths = ["a", "b"].map(|name| root.join(name));
    for path in &paths {
        std::fs::create_dir_all(path).unwrap();
    }
    let grant = Arc::new(Grant::new());
    grant.renew_lease(u64::MAX);
    let mut options = ReplicaOptions::new(BrokerId(1), paths.into());
    (options.high_watermark_checkpoint_ms, options.retention_check_ms) = (10, 10);
    (options.cleaner.backoff_ms, options.slow_append_ms_min) = (10, u64::MAX);
    let properties: BTreeMap<_, _> =
        properties.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let manager = ReplicaManager::open(options, Arc::new(properties), grant).unwrap();
    manager.apply_image(&image(1, 2, 1, (5, 0), isr), None);
    let partitions = [0, 1].map(|index| manager.by_name(TOPIC, index).unwrap());
    assert!(!partitions[0].is_in(&partitions[1].log_dir()));
    (manager, partitions)
}

fn append(partition: &Partition, timestamp: i64) -> AppendedRecords {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.add(timestamp, Some(b"key"), Some(b"value"), &[]).unwrap();
    partition.as_leader().append(builder.finish().unwrap(), -1, Clock::wall_ms()).unwrap()
}

/// Runs the periodic work until something is true.
fn run_until(manager: &Arc<ReplicaManager>, holds: impl Fn() -> bool) -> bool {
    let (runtime, stop) = (tokio::runtime::Runtime::new().unwrap(), CancellationToken::new());
    runtime.block_on(async { background::start(manager, &TaskTracker::new(), &stop) });
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(5));
    }
    stop.cancel();
    runtime.shutdown_background();
    holds()
}

/// Whether a work thread passes its other tasks to a new thread during some work.
fn steps_aside(work: impl FnOnce() + Send + 'static) -> bool {
    let threads = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&threads);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .on_thread_start(move || _ = counted.fetch_add(1, Ordering::Relaxed))
        .build()
        .unwrap();
    runtime.block_on(runtime.spawn(async { work() })).unwrap();
    drop(runtime);
    threads.load(Ordering::Relaxed) > 1
}

#[test]
fn a_work_thread_steps_aside_for_a_sync_and_for_appends_to_a_slow_directory() {
    let root = tempfile::tempdir().unwrap();
    let (manager, partitions) = start(root.path(), &[1], &[]);
    let append_steps_aside = |partition: &Arc<Partition>| {
        let partition = Arc::clone(partition);
        steps_aside(move || _ = append(&partition, 5))
    };
    assert_eq!(partitions.each_ref().map(append_steps_aside), [false, false]);
    let now_ms = manager.shared().grant.now().ms;
    partitions[0].log_dir().append_pace.note(now_ms, now_ms + 600_000, 0);
    assert_eq!(partitions.each_ref().map(append_steps_aside), [true, false]);
    assert!(steps_aside(move || assert!(partitions[1].flusher().sync())));
}

#[cfg(debug_assertions)]
#[test]
#[should_panic = "a sync under a partition's lock"]
fn a_sync_under_the_lock_of_a_partition_fails_the_tests() {
    let root = tempfile::tempdir().unwrap();
    let (_manager, [partition, _]) = start(root.path(), &[1], &[]);
    partition.lock().log.as_mut().unwrap().flush().unwrap();
}

/// A sync under the lock would end the append or the cleaner with a panic.
#[test]
fn new_segments_and_compaction_do_not_sync_under_the_lock() {
    let root = tempfile::tempdir().unwrap();
    let properties = [("log.cleanup.policy", "compact"), ("log.roll.ms", "1")];
    let (manager, [partition, _]) = start(root.path(), &[1], &properties);
    for timestamp in [0, 10, 20, 30] {
        append(&partition, timestamp);
    }
    let size_before = partition.view().size_bytes;
    assert!(run_until(&manager, || manager.shared().counters.compactions.get() > 0));
    assert_eq!(partition.view().size_bytes, size_before / 2);
}

#[test]
fn a_directory_that_hangs_does_not_stop_flushes_retention_and_checkpoints_in_another() {
    for hanging_at in [0, 1] {
        let root = tempfile::tempdir().unwrap();
        let properties = [("log.flush.interval.ms", "1"), ("log.roll.ms", "1000")];
        let (manager, partitions) = start(root.path(), &[1], &properties);
        let (hanging, other) = (&partitions[hanging_at], &partitions[1 - hanging_at]);
        append(other, 5);
        append(other, Clock::wall_ms());
        let checkpoint = other.log_dir().path().join(HIGH_WATERMARKS);
        let _held = hanging.lock();
        assert!(run_until(&manager, || {
            let written = directory::read_checkpoint(&checkpoint).unwrap_or_default();
            let state = other.lock();
            let log = state.log.as_ref().unwrap();
            (log.log_start_offset(), log.recovery_point()) == (Offset(1), Offset(2))
                && written.get(&(TOPIC.to_owned(), other.index())) == Some(&Offset(2))
        }));
    }
}

/// The followers of the other partitions would stay in the ISR however far they lag, and metadata would not be applied.
#[test]
fn a_tick_does_not_wait_for_a_partition_that_hangs() {
    let root = tempfile::tempdir().unwrap();
    let (manager, [hanging, _]) = start(root.path(), &[1, 2], &[]);
    let (_held, (sender, ticked)) = (hanging.lock(), std::sync::mpsc::channel());
    std::thread::spawn(move || {
        manager.tick();
        sender.send(())
    });
    ticked.recv_timeout(Duration::from_secs(60)).unwrap();
}

#[test]
fn an_append_says_if_nothing_is_left_to_wait_for() {
    let synced_only = [("log.flush.interval.messages", "1")];
    for (isr, properties, is_committed) in
        [(&[1][..], &[][..], true), (&[1, 2][..], &[][..], false), (&[1][..], &synced_only[..], false)]
    {
        let root = tempfile::tempdir().unwrap();
        let (_manager, [partition, _]) = start(root.path(), isr, properties);
        assert_eq!(append(&partition, 5).is_committed, is_committed, "{isr:?}, {properties:?}");
    }
}
