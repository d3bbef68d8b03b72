//! What a client can make a log cost: disk space, files and memory grow only with the bytes that it sends, whatever the settings of the
//! topic are.

#![allow(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod common;

use std::path::Path;

use bytes::BytesMut;
use common::{create, path};
use ottla_ids::{LeaderEpoch, Offset};
use ottla_log::{Log, LogConfig, OpenOptions};
use ottla_wire::records::{BatchBuilder, BatchOptions};

/// Bytes that a file takes at least.
const BLOCK_BYTES: u64 = 4096;

/// The smallest batch of a producer.
fn batch(producer_id: i64, base_sequence: i32, timestamp: i64) -> BytesMut {
    let options = BatchOptions { producer_id, producer_epoch: 0, base_sequence, ..Default::default() };
    let mut builder = BatchBuilder::new(options);
    builder.add(timestamp, None, None, &[]).unwrap();
    BytesMut::from(&builder.finish().unwrap()[..])
}

/// How many files a log has, and how much space they take.
fn usage(root: &Path) -> (u64, u64) {
    let files = std::fs::read_dir(path(root)).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len());
    files.fold((0, 0), |(count, bytes), length| (count + 1, bytes + length.next_multiple_of(BLOCK_BYTES)))
}

fn in_memory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Settings that ask for a new segment with every batch.
fn tiny_segments() -> [LogConfig; 3] {
    let usual = LogConfig::default;
    [
        LogConfig { segment_ms: 1, ..usual() },
        LogConfig { compacts: true, max_compaction_lag_ms: 1, ..usual() },
        LogConfig { segment_index_bytes: 4, index_interval_bytes: 0, ..usual() },
    ]
}

#[test]
fn tiny_segments_do_not_multiply_what_a_client_sends() {
    const PRODUCERS: i64 = 20_000;
    const ROLLS: i64 = 3_000;
    for config in tiny_segments() {
        let directory = in_memory();
        let mut log = create(directory.path(), LogConfig { segment_index_bytes: 10 << 20, ..config.clone() });
        let mut sent = 0;
        let mut send = |log: &mut Log, producer_id, timestamp| {
            let batch = batch(producer_id, 0, timestamp);
            sent += batch.len() as u64;
            log.append_as_leader(&batch, LeaderEpoch(0)).unwrap();
        };
        for producer_id in 0..PRODUCERS {
            send(&mut log, producer_id, 0);
        }
        // Every snapshot from now on contains many producers.
        log.set_config(config.clone());
        for n in 0..ROLLS {
            send(&mut log, PRODUCERS + n, n * 10);
        }
        let (files, bytes) = usage(directory.path());
        println!("{files} files with {bytes} bytes for {sent} bytes");
        assert!(files > 2_000, "a log can have some small segments: {files}, {config:?}");
        assert!(files < 4_100, "{files} files, {config:?}");
        assert!(bytes < 3 * sent + files * BLOCK_BYTES, "{bytes} bytes for {sent}, {config:?}");
    }
}

/// Not every segment has a snapshot of the producers. After a crash, the log knows all of them nevertheless, also those whose records
/// were deleted.
#[test]
fn no_producer_is_forgotten_with_the_segments_that_are_deleted() {
    const PRODUCERS: i64 = 400;
    let config = LogConfig { segment_bytes: 2_000, index_interval_bytes: 200, ..LogConfig::default() };
    for (deleted, flushed) in [(30, 0), (150, 90), (233, 300), (399, 10), (400, 0)] {
        let directory = in_memory();
        let mut log = create(directory.path(), config.clone());
        for producer_id in 0..PRODUCERS {
            log.append_as_leader(&batch(producer_id, 7, 5), LeaderEpoch(0)).unwrap();
            if producer_id == flushed {
                log.flush().unwrap();
            }
        }
        log.increment_log_start_offset(Offset(deleted)).unwrap();
        assert!(!log.delete_old_segments(5, Offset(PRODUCERS)).unwrap().is_empty());
        let options = OpenOptions {
            recovery_point: log.recovery_point(),
            log_start_offset: log.log_start_offset(),
            ..OpenOptions::default()
        };
        drop(log);
        let mut log = Log::open(&path(directory.path()), config.clone(), options).unwrap().0;
        assert_eq!(log.producers().len(), 400, "{deleted} deleted, {flushed} flushed");
        for producer_id in 0..PRODUCERS {
            let repeated = log.append_as_leader(&batch(producer_id, 7, 5), LeaderEpoch(0)).unwrap();
            assert!(repeated.is_duplicate, "{producer_id}: {deleted} deleted, {flushed} flushed");
        }
    }
}

/// Recovery reads what is not synced, and the snapshots from before it stay.
#[test]
fn closed_segments_ask_for_a_flush() {
    let directory = in_memory();
    let mut log = create(directory.path(), LogConfig::default());
    let append = |log: &mut Log| {
        let mut large = BatchBuilder::new(BatchOptions::default());
        large.add(5, None, Some(&vec![0; 600_000]), &[]).unwrap();
        log.append_as_leader(&BytesMut::from(&large.finish().unwrap()[..]), LeaderEpoch(0)).unwrap();
    };
    append(&mut log);
    append(&mut log);
    assert!(!log.has_unsynced_segments(), "the last segment is still growing");
    log.roll().unwrap();
    assert!(log.has_unsynced_segments());
    log.flush().unwrap();
    assert!(!log.has_unsynced_segments());
    append(&mut log);
    log.roll().unwrap();
    assert!(!log.has_unsynced_segments(), "a small one can wait");
}

/// A node may open 100,000 logs before it serves anybody.
#[cfg(target_os = "linux")]
#[test]
fn a_log_that_was_closed_is_opened_with_few_reads() {
    let reads = || {
        let counts = std::fs::read_to_string("/proc/thread-self/io").ok()?;
        counts.lines().find_map(|line| line.strip_prefix("syscr: ")?.parse::<u64>().ok())
    };
    let directory = in_memory();
    let mut log = create(directory.path(), LogConfig::default());
    for _ in 0..2 {
        log.append_as_leader(&common::plain(100, 1), LeaderEpoch(0)).unwrap();
    }
    log.close().unwrap();
    // Not every kernel counts them.
    let (Some(first), Some(before)) = (reads(), reads()) else { return };
    drop(common::open(directory.path(), LogConfig::default(), true));
    let count = reads().unwrap() - before - (before - first);
    // Five of them count twice where the file system cannot read without waiting.
    assert!(count <= 14, "{count}");
}
