//! What happens to the files of a log: new segments, retention, flushes, replication and moves.

#![allow(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod common;

use bytes::{Bytes, BytesMut};
use common::{create, open, pairs, path, plain};
use ottla_ids::{LeaderEpoch, Offset};
use ottla_log::{Log, LogConfig, LogError, OpenOptions, directory, remove_files};
use ottla_wire::records::{set_base_offset, set_partition_leader_epoch};
use uuid::Uuid;

fn config() -> LogConfig {
    LogConfig { segment_bytes: 2_000, index_interval_bytes: 200, ..LogConfig::default() }
}

fn bases(root: &std::path::Path) -> Vec<i64> {
    let mut found: Vec<i64> = std::fs::read_dir(path(root))
        .unwrap()
        .filter_map(|one| one.unwrap().file_name().to_str()?.strip_suffix(".log")?.parse().ok())
        .collect();
    found.sort_unstable();
    found
}

fn at(offset: i64, epoch: i32) -> BytesMut {
    let mut batch = plain(1, 5);
    set_base_offset(&mut batch, offset);
    set_partition_leader_epoch(&mut batch, epoch);
    batch
}

#[test]
fn a_stop_after_a_few_batches_writes_no_file_and_the_start_knows_all_the_same() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| path(directory.path()).join(name);
    let has_snapshot = || file("00000000000000000003.snapshot").exists();
    let mut log = create(directory.path(), LogConfig::default());
    log.append_as_leader(&common::transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&plain(1, 1_000_000), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&plain(1, 5), LeaderEpoch(0)).unwrap();
    let newest = |log: &Log| log.segments().summaries(i64::MAX).map(|segment| segment.newest_ms).max();
    log.close().unwrap();
    assert!(!has_snapshot());
    assert_eq!(std::fs::metadata(file("00000000000000000000.timeindex")).unwrap().len(), 0);
    let mut log = open(directory.path(), LogConfig::default(), true);
    assert_eq!((log.last_stable_offset(Offset(3)), newest(&log)), (Offset(0), Some(1_000_000)));

    // Now only a snapshot can tell of the open transaction.
    log.update_high_watermark(Offset(3));
    log.increment_log_start_offset(Offset(1)).unwrap();
    log.close().unwrap();
    assert!(has_snapshot());
    let options = OpenOptions { log_start_offset: Offset(1), clean_shutdown: true, ..OpenOptions::default() };
    let (log, _) = Log::open(&path(directory.path()), LogConfig::default(), options).unwrap();
    assert_eq!(log.last_stable_offset(Offset(3)), Offset(1));
}

#[test]
fn a_producer_that_has_expired_stays_away_after_a_stop() {
    let directory = tempfile::tempdir().unwrap();
    let config = LogConfig { producer_id_expiration_ms: 1_000, retention_ms: -1, ..LogConfig::default() };
    let mut log = create(directory.path(), config.clone());
    log.append_as_leader(&common::idempotent(9, 0), LeaderEpoch(0)).unwrap();
    for now_ms in [10_000, 20_000] {
        log.delete_old_segments(now_ms, Offset(0)).unwrap();
    }
    assert!(log.producers().is_empty());
    log.close().unwrap();
    assert!(open(directory.path(), config, true).producers().is_empty());
}

#[test]
fn segments_roll_by_the_time_of_their_records() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), LogConfig { segment_ms: 1_000, ..LogConfig::default() });
    for timestamp in [0, 1_000, 500, 1_001, 1_500, 2_002] {
        // The clock is far ahead of the records.
        log.append_as_leader(&plain(1, timestamp), LeaderEpoch(0)).unwrap();
    }
    assert_eq!(bases(directory.path()), [0, 3, 5]);
}

#[test]
fn jitter_lets_segments_of_different_logs_roll_at_different_times() {
    let directory = tempfile::tempdir().unwrap();
    let config = LogConfig { segment_ms: 1_000, segment_jitter_ms: 900, ..LogConfig::default() };
    let ages = (0..20).map(|partition| {
        let path = directory.path().join(format!("topic-{partition}"));
        let mut log = Log::create(&path, Uuid::nil(), config.clone(), 0).unwrap();
        log.append_as_leader(&plain(1, 0), LeaderEpoch(0)).unwrap();
        (1..=1_001)
            .find(|timestamp| {
                log.append_as_leader(&plain(1, *timestamp), LeaderEpoch(0)).unwrap();
                path.join(format!("{timestamp:020}.log")).exists()
            })
            .unwrap()
    });
    let ages: Vec<i64> = ages.collect();
    assert!(ages.iter().all(|age| (100..=1_001).contains(age)), "{ages:?}");
    assert!(ages.iter().collect::<std::collections::HashSet<_>>().len() > 5, "{ages:?}");
}

#[test]
fn a_time_stamp_in_the_future_does_not_hold_a_segment_for_ever() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), LogConfig { retention_ms: 1_000, ..config() });
    let now_ms = i64::try_from(
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis(),
    )
    .unwrap();
    for _ in 0..40 {
        log.append_as_leader(&plain(1, now_ms + 1_000_000_000), LeaderEpoch(0)).unwrap();
    }
    assert!(log.delete_old_segments(now_ms, Offset(40)).unwrap().is_empty());
    assert!(!log.delete_old_segments(now_ms + 60_000, Offset(40)).unwrap().is_empty());
    assert_eq!((log.log_start_offset(), log.end_offset()), (Offset(40), Offset(40)));
}

/// A topic is deleted and created again before the old files' time has come: the new log has files of the same names.
#[test]
fn old_files_have_names_that_no_later_log_has() {
    let root = tempfile::tempdir().unwrap();
    let renamed = [0, 1].map(|_| {
        let mut log = create(root.path(), LogConfig { retention_bytes: 1, ..config() });
        for _ in 0..40 {
            log.append_as_leader(&plain(1, 5), LeaderEpoch(0)).unwrap();
        }
        log.update_high_watermark(Offset(40));
        let renamed = log.delete_old_segments(10, Offset(40)).unwrap();
        assert!(!renamed.is_empty());
        (renamed, log.rename_for_deletion().unwrap())
    });
    assert!(renamed[0].0.iter().all(|path| !renamed[1].0.contains(path)));
}

#[test]
fn a_log_is_made_only_where_nothing_is() {
    let root = tempfile::tempdir().unwrap();
    let mut log = create(root.path(), config());
    log.append_as_leader(&plain(1, 5), LeaderEpoch(0)).unwrap();
    log.close().unwrap();
    Log::create(&path(root.path()), Uuid::from_u128(8), config(), 0).unwrap_err();
    assert_eq!(directory::read_topic_id(&path(root.path())).unwrap(), Some(Uuid::from_u128(7)));
    assert_eq!(open(root.path(), config(), true).end_offset(), Offset(1));
}

#[test]
fn deleted_files_are_renamed_and_readers_go_on() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), LogConfig { retention_bytes: 1, ..config() });
    for _ in 0..40 {
        log.append_as_leader(&plain(1, 5), LeaderEpoch(0)).unwrap();
    }
    log.update_high_watermark(Offset(40));
    let slice = log.read(Offset(0), 1_000, Offset(40), true).unwrap();
    let renamed = log.delete_old_segments(10, Offset(40)).unwrap();
    assert!(renamed.iter().all(|path| path.exists() && path.extension().unwrap() == "deleted"));
    assert_eq!(slice.to_bytes().unwrap().len(), slice.length, "who reads goes on reading");
    remove_files(&renamed).unwrap();
    assert!(renamed.iter().all(|path| !path.exists()));
}

#[test]
fn segments_below_the_log_start_go_whatever_the_policy() {
    let directory = tempfile::tempdir().unwrap();
    let mut log =
        create(directory.path(), LogConfig { deletes: false, compacts: true, retention_ms: 1, ..config() });
    for _ in 0..60 {
        log.append_as_leader(&plain(1, 5), LeaderEpoch(0)).unwrap();
    }
    assert!(log.delete_old_segments(1 << 40, Offset(60)).unwrap().is_empty());
    log.increment_log_start_offset(Offset(40)).unwrap();
    assert!(!log.delete_old_segments(1 << 40, Offset(60)).unwrap().is_empty());
    let bases = bases(directory.path());
    assert!(bases[0] <= 40 && bases[1] > 40, "{bases:?}");
}

#[test]
fn a_flush_speaks_for_what_was_there_when_it_began() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    for _ in 0..30 {
        log.append_as_leader(&plain(1, 5), LeaderEpoch(0)).unwrap();
    }
    let mut ticket = log.begin_flush().unwrap();
    log.append_as_leader(&plain(1, 5), LeaderEpoch(0)).unwrap();
    ticket.sync().unwrap();
    assert_eq!(log.finish_flush(ticket).unwrap(), Offset(30));
    let mut ticket = log.begin_flush().unwrap();
    log.truncate_to(Offset(29)).unwrap();
    log.append_as_leader(&plain(5, 5), LeaderEpoch(0)).unwrap();
    ticket.sync().unwrap();
    assert_eq!(log.finish_flush(ticket).unwrap(), Offset(29), "what came behind the cut is not synced");
    let never_synced = log.begin_flush().unwrap();
    assert_eq!(log.finish_flush(never_synced).unwrap(), Offset(29));
    assert_eq!(log.flush().unwrap(), Offset(34));
}

#[test]
fn a_follower_takes_rising_epochs_up_to_its_leaders() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    let join = |batches: &[BytesMut]| Bytes::from(batches.concat());
    log.append_as_follower(&join(&[at(0, 1), at(1, 3)]), LeaderEpoch(4)).unwrap();
    assert_eq!(log.end_offset(), Offset(2));
    let refused = log.append_as_follower(&join(&[at(2, 2)]), LeaderEpoch(4));
    assert!(
        matches!(refused, Err(LogError::EpochWentBack { last: LeaderEpoch(3), found: LeaderEpoch(2) })),
        "{refused:?}"
    );
    let refused = log.append_as_follower(&join(&[at(2, 4), at(3, 3)]), LeaderEpoch(4));
    assert!(matches!(refused, Err(LogError::EpochWentBack { .. })), "{refused:?}");
    let refused = log.append_as_follower(&join(&[at(1, 4)]), LeaderEpoch(4));
    assert!(
        matches!(refused, Err(LogError::NotContiguous { expected: Offset(2), found: Offset(1) })),
        "{refused:?}"
    );
    assert_eq!(log.end_offset(), Offset(2));
    log.append_as_follower(&join(&[at(2, 4), at(3, 5)]), LeaderEpoch(4)).unwrap();
    assert_eq!(
        log.end_offset(),
        Offset(3),
        "a batch of an epoch that the leader does not know is not its own"
    );
}

/// KAFKA-10706: who led an epoch and wrote nothing in it must forget it when another epoch takes over.
#[test]
fn an_epoch_without_records_is_forgotten() {
    for by_truncation in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let mut log = create(directory.path(), config());
        log.append_as_follower(&Bytes::from(at(0, 1)), LeaderEpoch(1)).unwrap();
        log.own_epochs().begin(LeaderEpoch(5), Offset(1));
        assert_eq!(log.latest_epoch(), Some(LeaderEpoch(5)));
        if by_truncation {
            log.truncate_to(Offset(1)).unwrap();
            assert_eq!(log.latest_epoch(), Some(LeaderEpoch(1)));
        }
        log.append_as_follower(&Bytes::from(at(1, 4)), LeaderEpoch(6)).unwrap();
        assert_eq!(
            (log.latest_epoch(), log.epoch_for_offset(Offset(1))),
            (Some(LeaderEpoch(4)), Some(LeaderEpoch(4)))
        );
    }
}

/// KIP-113: a copy in another directory catches up and takes the original's place.
#[test]
fn a_copy_takes_the_place_of_the_original() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut original = create(one.path(), config());
    for n in 0..60 {
        original.append_as_leader(&plain(1, n), LeaderEpoch(i32::try_from(n / 20).unwrap())).unwrap();
    }
    original.increment_log_start_offset(Offset(7)).unwrap();
    let name = directory::future_directory_name("t", 0);
    let mut copy = Log::create(&two.path().join(&name), Uuid::from_u128(7), config(), 0).unwrap();
    copy.truncate_fully_and_start_at(Offset(7)).unwrap();
    let found = directory::scan(two.path()).unwrap();
    assert_eq!(
        (found[0].topic.as_str(), found[0].partition, found[0].kind),
        ("t", 0, directory::Kind::Future)
    );
    let mut next = 7;
    while copy.end_offset() < original.end_offset() {
        let slice = original.read(Offset(next), 300, original.end_offset(), true).unwrap();
        // The batch that holds the copy's end; here batches have one record each.
        copy.append_as_follower(&slice.to_bytes().unwrap(), LeaderEpoch(9)).unwrap();
        next = copy.end_offset().0;
    }
    let slice = copy.read(Offset(50), 500, Offset(60), true).unwrap();
    copy.rename_directory(&path(two.path())).unwrap();
    let gone = original.rename_for_deletion().unwrap();
    assert!(gone.exists() && !path(one.path()).exists());
    assert_eq!(slice.to_bytes().unwrap().len(), slice.length);
    copy.append_as_leader(&plain(1, 99), LeaderEpoch(3)).unwrap();
    copy.roll().unwrap();
    copy.append_as_leader(&plain(1, 99), LeaderEpoch(4)).unwrap();
    let (before, epochs) = (pairs(&copy), copy.end_offset_for_epoch(LeaderEpoch(1)));
    copy.close().unwrap();
    let options = OpenOptions { log_start_offset: Offset(7), ..Default::default() };
    let (copy, _) = Log::open(&path(two.path()), config(), options).unwrap();
    assert_eq!((pairs(&copy), copy.end_offset_for_epoch(LeaderEpoch(1))), (before, epochs));
    assert_eq!((copy.log_start_offset(), copy.end_offset()), (Offset(7), Offset(62)));
}
