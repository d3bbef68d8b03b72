//! Work on disk for many logs at once: their first flush, a clean stop, and their removal.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_ids::{BrokerId, Offset};
use ottla_link::{Clock, Grant};
use ottla_log::directory::{RECOVERY_POINTS, read_checkpoint, read_clean_shutdown};
use ottla_test_images::{TOPIC, image, image_of};
use ottla_wire::records::{BatchBuilder, BatchOptions};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::background::first_flush;
use crate::directories::log_dir::TOGETHER_MIN;
use crate::directories::remove_until;

/// In memory where that is possible: a sync of the file system waits for the files of all other tests.
fn temporary() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

fn start(directory: &Path, partitions: usize) -> Arc<ReplicaManager> {
    let grant = Arc::new(Grant::new());
    grant.renew_lease(u64::MAX);
    let options = ReplicaOptions::new(BrokerId(1), vec![directory.to_owned()]);
    let manager = ReplicaManager::open(options, Arc::default(), grant).unwrap();
    manager.apply_image(&image(1, partitions.try_into().unwrap(), 1, (0, 0), &[1]), None);
    manager
}

fn write_to_all(manager: &ReplicaManager) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
    let batch = builder.finish().unwrap();
    for partition in manager.partitions() {
        partition.as_leader().append(batch.clone(), 1, Clock::wall_ms()).unwrap();
        partition.flusher().flush_if_due(Clock::wall_ms());
    }
}

pub(super) fn flush_young_logs(manager: &ReplicaManager, stop: &CancellationToken) {
    for log_dir in manager.directories().all() {
        first_flush::flush(manager, log_dir, log_dir.young_logs.take_now().into_keys(), stop);
    }
}

fn young_logs(manager: &ReplicaManager) -> usize {
    let partitions = manager.partitions();
    partitions.iter().filter(|partition| partition.lock().log.as_ref().unwrap().is_young()).count()
}

fn syncs_of_file_system(manager: &ReplicaManager) -> usize {
    manager.directories().all()[0].syncs_of_file_system.load(Ordering::Relaxed)
}

fn syncs_together(manager: &ReplicaManager) -> bool {
    manager.directories().all()[0].file_system_for(usize::MAX).is_some()
}

/// I33.
#[test]
fn many_young_logs_share_one_sync_and_a_few_do_not_wait_for_other_files() {
    for count in [3, TOGETHER_MIN] {
        let directory = temporary();
        let manager = start(directory.path(), count);
        write_to_all(&manager);
        assert_eq!(young_logs(&manager), count);
        flush_young_logs(&manager, &CancellationToken::new());
        let one_by_one = usize::try_from(manager.shared().counters.flush_times.read().1).unwrap();
        let expected = if count == TOGETHER_MIN && syncs_together(&manager) { (1, 0) } else { (0, count) };
        assert_eq!((syncs_of_file_system(&manager), one_by_one), expected);
        assert_eq!(young_logs(&manager), 0);
    }
}

#[test]
fn many_logs_share_one_sync_at_a_stop_and_idle_ones_need_none() {
    let directory = temporary();
    for is_written in [true, false] {
        let manager = start(directory.path(), TOGETHER_MIN);
        if is_written {
            write_to_all(&manager);
        }
        manager.close();
        assert_eq!(syncs_of_file_system(&manager), usize::from(is_written && syncs_together(&manager)));
        assert!(read_clean_shutdown(directory.path()).unwrap().is_some());
        let points = read_checkpoint(&directory.path().join(RECOVERY_POINTS)).unwrap();
        assert_eq!(points.into_values().collect::<Vec<_>>(), [Offset(1); TOGETHER_MIN]);
    }
}

/// The marker vouches for all logs, and a recovery point for all records before it.
#[test]
fn one_log_of_many_that_cannot_be_closed_keeps_the_stop_from_counting_as_clean() {
    let directory = temporary();
    let manager = start(directory.path(), TOGETHER_MIN);
    write_to_all(&manager);
    std::fs::rename(directory.path().join(format!("{TOPIC}-7")), directory.path().join("aside")).unwrap();
    manager.close();
    assert!(read_clean_shutdown(directory.path()).unwrap().is_none());
    let points = read_checkpoint(&directory.path().join(RECOVERY_POINTS)).unwrap();
    assert_eq!([7, 8].map(|index| points[&(TOPIC.to_owned(), index)]), [Offset(0), Offset(1)]);
}

#[test]
fn a_stop_waits_neither_for_first_flushes_nor_for_the_removal_of_deleted_replicas() {
    let (directory, stop) = (temporary(), CancellationToken::new());
    stop.cancel();
    let manager = start(directory.path(), 3);
    write_to_all(&manager);
    flush_young_logs(&manager, &stop);
    assert_eq!(young_logs(&manager), 3);
    manager.apply_image(&image_of(8, 1, 3, 1, (0, 0), &[1]), None);
    let deleted = manager.directories().take_due(u64::MAX);
    let left = || deleted.iter().filter(|path| path.exists()).count();
    remove_until(&deleted, &stop);
    manager.close();
    drop(manager);
    assert_eq!(left(), 3);
    remove_until(&start(directory.path(), 3).delete_due(directory.path()), &CancellationToken::new());
    assert_eq!(left(), 0, "the next start removes them");
}
