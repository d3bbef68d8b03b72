//! Bugs that we have fixed. Each test is named after the correct behaviour.

#![allow(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod common;

use common::{abort, create, idempotent, path, plain, transactional};
use ottla_ids::{LeaderEpoch, Offset};
use ottla_log::{Log, LogConfig, OpenOptions, TimeQuery};
use uuid::Uuid;

fn config() -> LogConfig {
    LogConfig { segment_bytes: 2_000, index_interval_bytes: 200, ..LogConfig::default() }
}

fn filled(root: &std::path::Path, batches: i64) -> Log {
    let mut log = create(root, config());
    for n in 0..batches {
        log.append_as_leader(&plain(1, n), LeaderEpoch(0)).unwrap();
    }
    log
}

fn open(root: &std::path::Path, options: OpenOptions) -> Log {
    Log::open(&path(root), config(), options).unwrap().0
}

fn clean(recovery_point: i64) -> OpenOptions {
    OpenOptions { clean_shutdown: true, recovery_point: Offset(recovery_point), ..Default::default() }
}

fn files(root: &std::path::Path, extension: &str) -> Vec<std::path::PathBuf> {
    let mut found: Vec<_> = std::fs::read_dir(path(root))
        .unwrap()
        .map(|one| one.unwrap().path())
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .collect();
    found.sort();
    found
}

#[test]
fn aborted_transactions_survive_a_crash_behind_a_later_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    log.append_as_leader(&transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&abort(9), LeaderEpoch(0)).unwrap();
    log.roll().unwrap();
    log.append_as_leader(&plain(1, 6), LeaderEpoch(0)).unwrap();
    let before = log.segments().aborted_transactions(Offset(0), Offset(3)).unwrap();
    assert_eq!(before.len(), 1);
    drop(log);
    let log = open(directory.path(), OpenOptions::default());
    assert_eq!(log.segments().aborted_transactions(Offset(0), Offset(3)).unwrap(), before);
}

/// As Kafka has it: without another open transaction the last stable offset of an abort is the one behind its marker.
#[test]
fn an_abort_notes_the_last_stable_offset_behind_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    log.append_as_leader(&transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&abort(9), LeaderEpoch(0)).unwrap();
    assert_eq!(
        log.segments().aborted_transactions(Offset(0), Offset(2)).unwrap()[0].last_stable_offset,
        Offset(2)
    );
}

#[test]
fn a_stale_epoch_file_is_completed_after_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    let file = path(directory.path()).join("leader-epoch-checkpoint");
    log.append_as_leader(&plain(1, 1), LeaderEpoch(1)).unwrap();
    let old = std::fs::read(&file).unwrap();
    log.append_as_leader(&plain(1, 1), LeaderEpoch(2)).unwrap();
    let expected = log.end_offset_for_epoch(LeaderEpoch(1));
    drop(log);
    std::fs::write(&file, old).unwrap();
    let log = open(directory.path(), OpenOptions::default());
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch(2)));
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(1)), expected);
}

#[test]
fn times_are_found_without_time_indexes() {
    let directory = tempfile::tempdir().unwrap();
    filled(directory.path(), 60).close().unwrap();
    for file in files(directory.path(), "timeindex") {
        std::fs::remove_file(file).unwrap();
    }
    let log = open(directory.path(), clean(60));
    assert_eq!(
        log.segments().find_time(TimeQuery::AtOrAfter(3)).unwrap().map(|found| found.offset),
        Some(Offset(3))
    );
}

/// Without their epochs, a follower would truncate them as records that its leader never had.
#[test]
fn deleted_records_that_a_crash_brings_back_have_their_epochs() {
    for deleted_before in 1..=6 {
        let directory = tempfile::tempdir().unwrap();
        let mut log = create(directory.path(), config());
        for n in 0..6 {
            log.append_as_leader(&plain(1, n.into()), LeaderEpoch(n / 2)).unwrap();
        }
        let expected = log.epoch_starts();
        log.increment_log_start_offset(Offset(deleted_before)).unwrap();
        drop(log);
        let log = open(directory.path(), OpenOptions::default());
        assert_eq!(log.log_start_offset(), Offset::ZERO);
        assert_eq!(log.epoch_starts(), expected, "deleted before {deleted_before}");
    }
}

#[test]
fn truncation_below_the_log_start_takes_it_along() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = filled(directory.path(), 10);
    log.increment_log_start_offset(Offset(8)).unwrap();
    log.truncate_to(Offset(5)).unwrap();
    assert!(log.log_start_offset() <= log.end_offset());
}

#[test]
fn a_topic_of_the_longest_name_can_be_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(format!("{}-0", "t".repeat(249)));
    let to = Log::create(&path, Uuid::from_u128(7), config(), 0).unwrap().rename_for_deletion().unwrap();
    assert!(to.file_name().unwrap().len() <= 255 && to.exists());
}

#[test]
fn a_damaged_swap_file_beside_the_old_segment_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    filled(directory.path(), 3).close().unwrap();
    let swap = path(directory.path()).join("00000000000000000000.log.swap");
    std::fs::write(&swap, b"x").unwrap();
    assert_eq!(open(directory.path(), OpenOptions::default()).end_offset(), Offset(3));
    assert!(!swap.exists());
}

#[test]
fn an_index_does_not_get_an_entry_for_each_of_very_many_small_batches() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), LogConfig { index_interval_bytes: 0, ..LogConfig::default() });
    for n in 0..5_000 {
        log.append_as_leader(&plain(1, n), LeaderEpoch(0)).unwrap();
    }
    log.close().unwrap();
    let entries = std::fs::read(&files(directory.path(), "index")[0]).unwrap().len() / 8;
    assert!((512..1_000).contains(&entries), "{entries}");
}

#[test]
fn a_wrong_index_of_an_old_segment_costs_time_only() {
    let directory = tempfile::tempdir().unwrap();
    filled(directory.path(), 60).close().unwrap();
    let index = files(directory.path(), "index").remove(0);
    let mut bytes = std::fs::read(&index).unwrap();
    assert!(!bytes.is_empty());
    for entry in bytes.chunks_exact_mut(8) {
        entry[7] ^= 0x15; // positions inside of batches
    }
    std::fs::write(&index, bytes).unwrap();
    let log = open(directory.path(), clean(60));
    let slice = log.read(Offset(10), 1_000, Offset(60), true).unwrap();
    let first = ottla_wire::records::BatchHeader::parse(&slice.to_bytes().unwrap()).unwrap();
    assert_eq!(first.base_offset, 10);
}

#[test]
fn a_short_data_file_behind_the_marker_of_a_clean_stop_keeps_its_prefix() {
    let directory = tempfile::tempdir().unwrap();
    filled(directory.path(), 10).close().unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(&files(directory.path(), "log")[0]).unwrap();
    let length = file.metadata().unwrap().len();
    file.set_len(length / 10 * 3).unwrap();
    assert_eq!(open(directory.path(), clean(10)).end_offset(), Offset(3));
}

#[test]
fn a_wrong_index_of_the_active_segment_costs_no_data() {
    let directory = tempfile::tempdir().unwrap();
    filled(directory.path(), 10).close().unwrap();
    let index = files(directory.path(), "index").remove(0);
    let mut bytes = std::fs::read(&index).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 0x15;
    std::fs::write(&index, bytes).unwrap();
    assert_eq!(open(directory.path(), clean(10)).end_offset(), Offset(10));
}

#[test]
fn idle_producers_are_forgotten() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    for id in 0..100 {
        log.append_as_leader(&transactional(id, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
        log.append_as_leader(&abort(id), LeaderEpoch(0)).unwrap();
    }
    let day_ms = log.config().producer_id_expiration_ms;
    for (now_ms, known) in [(5, 100), (5 + day_ms, 100), (6 + day_ms, 0)] {
        log.delete_old_segments(now_ms, Offset(0)).unwrap();
        assert_eq!(log.producers().producers().count(), known, "at {now_ms}");
    }
}

/// Records that are copied from elsewhere keep their old timestamps.
#[test]
fn a_producer_that_writes_is_known_whatever_timestamps_its_records_have() {
    const NOW_MS: i64 = 1_700_000_000_000;
    let directory = tempfile::tempdir().unwrap();
    let settings = || LogConfig { retention_ms: -1, ..config() };
    let hour_ms = 3_600_000;
    let mut log = create(directory.path(), settings());
    let mut now_ms = NOW_MS;
    for sequence in 0..50 {
        log.append_as_leader(&idempotent(9, sequence), LeaderEpoch(0)).unwrap();
        now_ms += hour_ms;
        log.delete_old_segments(now_ms, Offset(0)).unwrap();
        let again = log.append_as_leader(&idempotent(9, sequence), LeaderEpoch(0)).unwrap();
        assert!(again.is_duplicate, "record {sequence}");
    }
    log.close().unwrap();
    let mut log = open(directory.path(), clean(50));
    // It may have written a moment before the stop.
    log.delete_old_segments(now_ms, Offset(0)).unwrap();
    assert!(log.append_as_leader(&idempotent(9, 49), LeaderEpoch(0)).unwrap().is_duplicate);
}

/// Without producers there is nothing to learn from the batches. Seen by damage in an old segment: nobody notices.
#[test]
fn opening_after_a_clean_stop_walks_no_old_segment() {
    let directory = tempfile::tempdir().unwrap();
    let log = filled(directory.path(), 200);
    log.close().unwrap();
    let old = files(directory.path(), "log");
    assert!(old.len() > 3);
    for file in &old[..old.len() - 1] {
        let length = usize::try_from(std::fs::metadata(file).unwrap().len()).unwrap();
        std::fs::write(file, vec![0xff; length]).unwrap();
    }
    assert_eq!(open(directory.path(), clean(200)).end_offset(), Offset(200));
}

/// The tail of a closed segment was not synced and is lost, but the segment behind it has its name. The log would end behind
/// records that it does not have, and nobody would ever send them again.
#[test]
fn a_lost_tail_of_a_closed_segment_leaves_no_hole() {
    let directory = tempfile::tempdir().unwrap();
    let log = filled(directory.path(), 60);
    drop(log);
    let data = files(directory.path(), "log");
    assert!(data.len() > 2);
    let file = std::fs::OpenOptions::new().write(true).open(&data[1]).unwrap();
    let one = plain(1, 0).len() as u64;
    file.set_len(file.metadata().unwrap().len() - one).unwrap();
    let next: i64 = data[2].file_stem().unwrap().to_str().unwrap().parse().unwrap();
    let (log, report) = Log::open(&path(directory.path()), config(), OpenOptions::default()).unwrap();
    assert_eq!((log.end_offset(), report.cut_at), (Offset(next - 1), Some(Offset(next - 1))));
    assert_eq!(files(directory.path(), "log").len(), 2);
}

/// A follower of a compacted log gets gaps, also larger ones than a segment can span.
#[test]
fn gaps_that_compaction_left_on_the_leader_are_no_holes() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    let mut expected = Vec::new();
    for n in 0..60i64 {
        let offset = n * 10 + if n > 30 { 3_000_000_000 } else { 0 };
        let mut batch = plain(1, 5);
        ottla_wire::records::set_base_offset(&mut batch, offset + 5);
        log.append_as_follower(&batch.freeze(), LeaderEpoch(0)).unwrap();
        expected.push(offset + 5);
    }
    let offsets = |log: &Log| common::pairs(log).into_iter().map(|(offset, ..)| offset).collect::<Vec<_>>();
    assert_eq!(offsets(&log), expected);
    drop(log);
    let mut log = open(directory.path(), OpenOptions::default());
    assert_eq!(offsets(&log), expected);
    log.truncate_to(Offset(3_000_000_400)).unwrap();
    log.append_as_leader(&plain(1, 5), LeaderEpoch(1)).unwrap();
    let left = offsets(&log);
    drop(log);
    assert_eq!(offsets(&open(directory.path(), OpenOptions::default())), left);
}

/// After a crash, every cache of the part that is read again is built from scratch, whatever it contains.
#[test]
fn a_flipped_byte_in_any_cache_changes_nothing_after_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    for n in 0..30 {
        log.append_as_leader(&transactional(9, n, b"k", b"v"), LeaderEpoch(n / 10)).unwrap();
    }
    log.append_as_leader(&abort(9), LeaderEpoch(3)).unwrap();
    log.append_as_leader(&plain(1, 9), LeaderEpoch(3)).unwrap();
    log.roll().unwrap();
    log.append_as_leader(&plain(1, 11), LeaderEpoch(3)).unwrap();
    let observe = |log: &Log| {
        let aborted = log.segments().aborted_transactions(Offset(0), Offset(40)).unwrap();
        let times: Vec<_> =
            (0..12).map(|time| log.segments().find_time(TimeQuery::AtOrAfter(time)).unwrap()).collect();
        (
            common::pairs(log),
            aborted,
            times.into_iter().map(|found| found.map(|one| one.offset)).collect::<Vec<_>>(),
        )
    };
    let expected = observe(&log);
    log.close().unwrap();
    let mut tried = 0;
    for extension in ["index", "timeindex", "txnindex", "snapshot", "deleted"] {
        for file in files(directory.path(), extension) {
            let Ok(good) = std::fs::read(&file) else { continue };
            for at in 0..good.len() {
                let mut bad = good.clone();
                bad[at] ^= 0x55;
                std::fs::write(&file, &bad).unwrap();
                let log = open(directory.path(), OpenOptions::default());
                assert_eq!(observe(&log), expected, "byte {at} of {}", file.display());
                tried += 1;
            }
        }
    }
    println!("{tried} bytes flipped");
    assert!(tried > 100, "{tried}");
}

/// A sequence that an ended transaction has used names no record of the next one, neither after a restart from a snapshot, nor
/// after a cut, nor on a replica that has it all from its leader.
#[test]
fn a_sequence_of_an_ended_transaction_is_no_repetition_wherever_the_state_comes_from() {
    let directory = tempfile::tempdir().unwrap();
    let is_refused = |log: &mut Log| {
        let reused = log.append_as_leader(&transactional(9, 0, b"k", b"another"), LeaderEpoch(0));
        matches!(reused, Err(ottla_log::LogError::OutOfOrderSequence { .. }))
    };
    let mut log = create(directory.path(), config());
    log.append_as_leader(&transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    let repeated = log.append_as_leader(&transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    assert!(repeated.is_duplicate, "its transaction is open");
    log.append_as_leader(&abort(9), LeaderEpoch(0)).unwrap();
    assert!(is_refused(&mut log));
    log.close().unwrap();
    let mut log = open(directory.path(), clean(i64::MAX));
    assert!(is_refused(&mut log), "from a snapshot");

    log.append_as_leader(&transactional(9, 1, b"k", b"next"), LeaderEpoch(0)).unwrap();
    assert!(is_refused(&mut log), "with the next transaction open");
    log.truncate_to(Offset(2)).unwrap();
    assert!(is_refused(&mut log), "after a cut");

    let elsewhere = tempfile::tempdir().unwrap();
    let mut follower = create(elsewhere.path(), config());
    let all = log.read(Offset(0), 1 << 20, log.end_offset(), true).unwrap().to_bytes().unwrap();
    follower.append_as_follower(&all, LeaderEpoch(0)).unwrap();
    assert!(is_refused(&mut follower), "on a follower that comes to lead");

    log.truncate_to(Offset(1)).unwrap();
    let repeated = log.append_as_leader(&transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    assert!(repeated.is_duplicate, "the marker was cut: its transaction is open again");
}

/// A producer may have five batches in flight when a node restarts, and repeats all of them.
#[test]
fn every_batch_in_flight_is_known_after_a_restart() {
    const PRODUCER: i64 = 9;
    let repeated = |log: &mut Log, sequence| {
        let info = log.append_as_leader(&idempotent(PRODUCER, sequence), LeaderEpoch(0)).unwrap();
        (info.is_duplicate, info.first_offset)
    };
    for (rolls, is_clean) in [(false, true), (true, true), (true, false)] {
        let directory = tempfile::tempdir().unwrap();
        let mut log = create(directory.path(), config());
        for sequence in 0..7 {
            log.append_as_leader(&idempotent(PRODUCER, sequence), LeaderEpoch(0)).unwrap();
            log.append_as_leader(&idempotent(PRODUCER + 1 + i64::from(sequence), 0), LeaderEpoch(0)).unwrap();
        }
        if rolls {
            log.roll().unwrap();
            log.append_as_leader(&plain(1, 5), LeaderEpoch(0)).unwrap();
        }
        let end = log.end_offset();
        let options = if is_clean {
            log.close().unwrap();
            clean(end.0)
        } else {
            let recovery_point = log.flush().unwrap();
            drop(log);
            OpenOptions { recovery_point, ..Default::default() }
        };
        let mut log = open(directory.path(), options);
        for sequence in 2..7 {
            assert_eq!(
                repeated(&mut log, sequence),
                (true, Offset(i64::from(sequence) * 2)),
                "{rolls} {is_clean}"
            );
        }
        assert_eq!(repeated(&mut log, 7), (false, end));
    }
}

/// A power failure can damage the snapshot at the start of the log, and leave an older one.
#[test]
fn a_transaction_whose_marker_was_deleted_stays_ended_after_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    log.append_as_leader(&transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    log.roll().unwrap();
    let older = files(directory.path(), "snapshot").remove(0);
    let with_open_transaction = std::fs::read(&older).unwrap();
    log.append_as_leader(&abort(9), LeaderEpoch(0)).unwrap();
    log.roll().unwrap();
    log.append_as_leader(&plain(1, 6), LeaderEpoch(0)).unwrap();
    log.increment_log_start_offset(Offset(2)).unwrap();
    assert!(!log.delete_old_segments(6, Offset(3)).unwrap().is_empty());
    drop(log);
    for snapshot in files(directory.path(), "snapshot") {
        std::fs::write(snapshot, "").unwrap();
    }
    std::fs::write(older, with_open_transaction).unwrap();
    assert_eq!(open(directory.path(), OpenOptions::default()).last_stable_offset(Offset(3)), Offset(3));
}

/// The leader took the batch before somebody lowered `segment.bytes`. The follower would fetch it again and again.
#[test]
fn a_follower_takes_a_batch_that_is_larger_than_its_segments() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), LogConfig { segment_bytes: 100, ..config() });
    assert!(log.append_as_leader(&plain(50, 5), LeaderEpoch(0)).is_err());
    log.append_as_follower(&plain(50, 5).freeze(), LeaderEpoch(0)).unwrap();
    assert_eq!(log.end_offset(), Offset(50));
}
