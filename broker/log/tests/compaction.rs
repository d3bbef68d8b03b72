//! Compaction: which records stay, at which offset, and what a pass must not change.

#![allow(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod common;

use common::{Keyed, abort, carry_out, commit, compact_all, create, keyed, open, pairs, path, transactional};
use ottla_ids::{LeaderEpoch, Offset};
use ottla_log::compaction::{SwapProgress, SwapTicket};
use ottla_log::{CompactionError, Log, LogConfig, LogError, OffsetMap, OpenOptions, compact};
use ottla_wire::compression::Codec;
use ottla_wire::records::Batches;

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 2_000,
        index_interval_bytes: 200,
        compacts: true,
        deletes: false,
        min_cleanable_dirty_ratio: 0.01,
        ..LogConfig::default()
    }
}

fn headers(log: &ottla_log::Log) -> Vec<ottla_wire::records::BatchHeader> {
    let mut found = Vec::new();
    let mut next = Offset::ZERO;
    while next < log.end_offset() {
        let slice = log.read(next, 1_000_000, log.end_offset(), true).unwrap();
        for batch in Batches::new(slice.to_bytes().unwrap()) {
            let batch = batch.unwrap();
            batch.verify_crc().unwrap();
            found.push(batch.header);
        }
        next = slice.next_offset_max.max(next + 1);
    }
    found
}

#[test]
fn the_last_value_of_each_key_stays_at_its_offset_and_batches_keep_their_range() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    for (codec, keys) in [(Codec::None, "abcab"), (Codec::Gzip, "cdefd"), (Codec::Zstd, "xxxxy")] {
        let records: Vec<Keyed> = keys.bytes().map(|key| (vec![key], Some(vec![key; 3]))).collect();
        log.append_as_leader(&keyed(&records, 5, codec), LeaderEpoch(3)).unwrap();
    }
    log.roll().unwrap();
    log.append_as_leader(&keyed(&[(b"end".to_vec(), Some(b"x".to_vec()))], 5, Codec::None), LeaderEpoch(3))
        .unwrap();
    log.update_high_watermark(Offset(16));
    assert_eq!(compact_all(&mut log, None, 1_000, 1 << 20), Offset(15));
    let offsets: Vec<i64> = pairs(&log).into_iter().map(|(offset, ..)| offset).collect();
    assert_eq!(offsets, [3, 4, 5, 7, 8, 9, 13, 14, 15]);
    let kept: Vec<_> = headers(&log)
        .iter()
        .map(|one| {
            (
                one.base_offset,
                one.last_offset(),
                one.attributes & 7,
                one.record_count,
                one.partition_leader_epoch,
            )
        })
        .collect();
    assert_eq!(kept, [(0, 4, 0, 2, 3), (5, 9, 1, 4, 3), (10, 14, 4, 2, 3), (15, 15, 0, 1, 3)]);
    let cleanable = log.cleanable(Some(Offset(15)), 2_000).unwrap();
    assert!(!cleanable.is_due && cleanable.dirty_bytes == 0, "{cleanable:?}");
    let log = open(directory.path(), config(), false);
    assert_eq!(pairs(&log).len(), 9);
}

#[test]
fn tombstones_stay_for_their_time_and_then_go() {
    let directory = tempfile::tempdir().unwrap();
    let settings = LogConfig { delete_retention_ms: 1_000, ..config() };
    let mut log = create(directory.path(), settings);
    let a = |value: Option<&[u8]>| vec![(b"a".to_vec(), value.map(<[u8]>::to_vec))];
    log.append_as_leader(&keyed(&a(Some(b"1")), 5, Codec::None), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&keyed(&a(None), 7, Codec::None), LeaderEpoch(0)).unwrap();
    let mut checkpoint = None;
    for (now_ms, left) in [(100, vec![1]), (1_099, vec![1]), (1_100, vec![])] {
        log.roll().unwrap();
        let end = keyed(&[(b"end".to_vec(), Some(b"x".to_vec()))], 5, Codec::None);
        log.append_as_leader(&end, LeaderEpoch(0)).unwrap();
        log.update_high_watermark(log.end_offset());
        checkpoint = Some(compact_all(&mut log, checkpoint, now_ms, 1 << 20));
        let found: Vec<i64> =
            pairs(&log).into_iter().filter(|(_, key, _)| key == b"a").map(|(offset, ..)| offset).collect();
        assert_eq!(found, left, "at {now_ms}");
        if let Some(header) = headers(&log).iter().find(|one| one.base_offset == 1 && one.record_count == 1) {
            assert_eq!(header.delete_horizon_ms(), Some(1_100));
            assert_eq!(header.max_timestamp, 7);
        }
    }
}

/// Consumers need it to get past the removed records, and recovery to see how far the new segment reaches.
#[test]
fn an_emptied_batch_stays_only_while_it_is_the_last_of_its_segment() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), LogConfig { delete_retention_ms: 1_000, ..config() });
    let append = |log: &mut Log, key: u8, value: Option<Vec<u8>>| {
        log.append_as_leader(&keyed(&[(vec![key], value)], 5, Codec::None), LeaderEpoch(0)).unwrap();
        log.roll().unwrap();
        log.update_high_watermark(log.end_offset());
    };
    let compacted = |log: &mut Log, now_ms| {
        compact_all(log, None, now_ms, 1 << 20);
        headers(log).iter().map(|batch| (batch.base_offset, batch.record_count)).collect::<Vec<_>>()
    };
    append(&mut log, b'a', None);
    append(&mut log, b'b', None);
    assert_eq!(compacted(&mut log, 100), [(0, 1), (1, 1)]);
    assert_eq!(compacted(&mut log, 2_000), [(1, 0)]);
    append(&mut log, b'c', Some(vec![1]));
    assert_eq!(compacted(&mut log, 3_000), [(2, 1)]);
}

#[test]
fn aborted_records_go_markers_stay_for_their_time_and_each_producers_last_batch_stays() {
    let directory = tempfile::tempdir().unwrap();
    let settings = LogConfig { delete_retention_ms: 1_000, ..config() };
    let mut log = create(directory.path(), settings);
    log.append_as_leader(&keyed(&[(b"k".to_vec(), Some(b"good".to_vec()))], 5, Codec::None), LeaderEpoch(0))
        .unwrap();
    for sequence in 0..3 {
        log.append_as_leader(&transactional(9, sequence, b"k", b"bad"), LeaderEpoch(0)).unwrap();
    }
    log.append_as_leader(&abort(9), LeaderEpoch(0)).unwrap(); // offset 4
    log.append_as_leader(&transactional(8, 0, b"c", b"1"), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&commit(8), LeaderEpoch(0)).unwrap(); // offset 6
    log.append_as_leader(&transactional(8, 1, b"c", b"2"), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&commit(8), LeaderEpoch(0)).unwrap(); // offset 8
    let mut checkpoint = None;
    let mut seen = Vec::new();
    for now_ms in [100, 200, 1_500] {
        log.roll().unwrap();
        log.append_as_leader(
            &keyed(&[(b"end".to_vec(), Some(b"x".to_vec()))], 5, Codec::None),
            LeaderEpoch(0),
        )
        .unwrap();
        log.update_high_watermark(log.end_offset());
        checkpoint = Some(compact_all(&mut log, checkpoint, now_ms, 1 << 20));
        let offsets: Vec<_> = headers(&log)
            .iter()
            .filter(|one| one.base_offset < 9)
            .map(|one| (one.base_offset, one.record_count))
            .collect();
        seen.push(offsets);
    }
    // The aborted producer's last batch (3) is there without its record, and its marker until its data is known to be gone;
    // the first committed transaction leaves its marker for as long as somebody may need it.
    assert_eq!(seen[0], [(0, 1), (3, 0), (4, 1), (6, 1), (7, 1), (8, 1)]);
    assert_eq!(seen[1], seen[0]);
    assert!(!seen[2].contains(&(6, 1)), "{seen:?}");
    assert!(seen[2].contains(&(7, 1)) && seen[2].contains(&(3, 0)) && seen[2].contains(&(0, 1)), "{seen:?}");
    drop(log);
    let mut log = open(directory.path(), config(), false);
    log.update_high_watermark(log.end_offset());
    // Its transaction has ended, so what comes with the same sequence is no repetition; that it is refused shows that it is known.
    let again = log.append_as_leader(&transactional(8, 1, b"c", b"2"), LeaderEpoch(0));
    assert!(matches!(again, Err(LogError::OutOfOrderSequence { last: 1, found: 1, .. })), "{again:?}");
    assert!(!log.append_as_leader(&transactional(8, 2, b"c", b"3"), LeaderEpoch(0)).unwrap().is_duplicate);
    assert!(
        log.append_as_leader(&transactional(9, 7, b"c", b"2"), LeaderEpoch(0)).is_err(),
        "its sequence is known"
    );
}

/// While a replica is away, keys are deleted and transactions end. It must hear of that, also when it is back after days.
#[test]
fn tombstones_and_markers_wait_for_a_replica_that_is_not_in_sync() {
    const DAY_MS: i64 = 24 * 3_600_000;
    let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (mut log, mut replica) = (create(here.path(), config()), create(there.path(), config()));
    let record = |key: &[u8], value: Option<&[u8]>| {
        keyed(&[(key.to_vec(), value.map(<[u8]>::to_vec))], 5, Codec::None)
    };
    let fetch = |log: &Log, replica: &mut Log| {
        while replica.end_offset() < log.end_offset() {
            let slice = log.read(replica.end_offset(), 3_000, log.end_offset(), true).unwrap();
            replica.append_as_follower(&slice.to_bytes().unwrap(), LeaderEpoch(0)).unwrap();
        }
    };
    log.append_as_leader(&record(b"deleted", Some(b"v")), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    fetch(&log, &mut replica);
    log.append_as_leader(&commit(9), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&record(b"deleted", None), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&record(b"k", Some(b"new")), LeaderEpoch(0)).unwrap();
    let mut checkpoint = None;
    let mut pass = |log: &mut Log, now_ms, waits| {
        log.delete_old_segments(now_ms, log.end_offset()).unwrap();
        log.roll().unwrap();
        log.append_as_leader(&record(b"end", Some(b"x")), LeaderEpoch(0)).unwrap();
        log.update_high_watermark(log.end_offset());
        let mut plan = log.compaction().plan(checkpoint, now_ms).unwrap().unwrap();
        if waits {
            plan.wait_for_replica();
        }
        checkpoint = Some(carry_out(log, plan, 1 << 20));
    };
    for now_ms in [0, 2 * DAY_MS, 4 * DAY_MS, 7 * DAY_MS] {
        pass(&mut log, now_ms, true);
    }
    fetch(&log, &mut replica);
    replica.update_high_watermark(log.end_offset());
    assert_eq!(replica.last_stable_offset(replica.end_offset()), replica.end_offset());
    let last = pairs(&replica).into_iter().rfind(|(_, key, _)| key == b"deleted");
    assert_eq!(last.unwrap().2, None);
    // They go when it is in sync. If it never is, they do not stay for ever.
    let has_tombstone = |log: &Log| pairs(log).iter().any(|(_, key, _)| key == b"deleted");
    assert!(has_tombstone(&log));
    pass(&mut log, 9 * DAY_MS, true);
    assert!(!has_tombstone(&log));
    pass(&mut replica, 9 * DAY_MS, false);
    pass(&mut replica, 11 * DAY_MS, false);
    assert!(!has_tombstone(&replica));
}

/// After a crash, recovery begins with the snapshot of the first segment that was not synced. In that snapshot the transaction is open.
#[test]
fn a_transaction_that_has_ended_stays_so_whichever_snapshot_recovery_begins_with() {
    const DAY_MS: i64 = 24 * 3_600_000;
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    let record = |key: &[u8], bytes| keyed(&[(key.to_vec(), Some(vec![1; bytes]))], 5, Codec::None);
    // The first two segments are so full that compaction does not merge them.
    log.append_as_leader(&transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&record(b"large", 1_700), LeaderEpoch(0)).unwrap();
    log.roll().unwrap();
    log.append_as_leader(&commit(9), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&record(b"k", 200), LeaderEpoch(0)).unwrap();
    let mut checkpoint = None;
    for now_ms in [0, 2 * DAY_MS, 4 * DAY_MS, 6 * DAY_MS] {
        log.delete_old_segments(now_ms, log.end_offset()).unwrap();
        log.roll().unwrap();
        log.append_as_leader(&record(b"end", 1), LeaderEpoch(0)).unwrap();
        log.update_high_watermark(log.end_offset());
        checkpoint = Some(compact_all(&mut log, checkpoint, now_ms, 1 << 20));
    }
    assert!(log.producers().is_empty() && pairs(&log).iter().all(|(offset, ..)| *offset != 0));
    drop(log);
    let options = OpenOptions { recovery_point: Offset(3), ..Default::default() };
    let (mut log, _) = Log::open(&path(directory.path()), config(), options).unwrap();
    log.update_high_watermark(log.end_offset());
    assert_eq!(log.last_stable_offset(log.end_offset()), log.end_offset());
}

#[test]
fn open_transactions_young_records_and_the_active_segment_are_not_touched() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), LogConfig { min_compaction_lag_ms: 100, ..config() });
    let same = |timestamp| keyed(&[(b"a".to_vec(), Some(b"1".to_vec()))], timestamp, Codec::None);
    for timestamp in [0, 10, 500, 510] {
        log.append_as_leader(&same(timestamp), LeaderEpoch(0)).unwrap();
        log.roll().unwrap();
    }
    log.append_as_leader(&same(510), LeaderEpoch(0)).unwrap();
    log.update_high_watermark(Offset(5));
    assert_eq!(log.cleanable(None, 550).unwrap().end, Offset(2), "younger than the lag");
    assert_eq!(log.cleanable(None, 700).unwrap().end, Offset(4), "the active segment");
    log.update_high_watermark(Offset(3));
    assert_eq!(log.cleanable(None, 700).unwrap().end, Offset(3), "the high watermark");
    log.append_as_leader(&transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    log.roll().unwrap();
    log.append_as_leader(&same(510), LeaderEpoch(0)).unwrap();
    log.update_high_watermark(Offset(7));
    assert_eq!(log.cleanable(None, 700).unwrap().end, Offset(5), "an open transaction");
    log.set_config(LogConfig { max_compaction_lag_ms: 300, min_cleanable_dirty_ratio: 1.0, ..config() });
    assert!(!log.cleanable(None, 300).unwrap().is_due);
    assert!(log.cleanable(None, 301).unwrap().must);
}

/// Behind the high watermark an abort may be undone by the next leader.
#[test]
fn nothing_behind_the_high_watermark_is_touched_in_a_segment_that_reaches_beyond_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    let same = || keyed(&[(b"a".to_vec(), Some(b"1".to_vec()))], 5, Codec::None);
    log.append_as_leader(&same(), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&same(), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&transactional(9, 0, b"k", b"v"), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&transactional(9, 1, b"k", b"v"), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&abort(9), LeaderEpoch(0)).unwrap();
    log.append_as_leader(&keyed(&[(b"a".to_vec(), None)], 5, Codec::None), LeaderEpoch(0)).unwrap();
    log.roll().unwrap();
    log.append_as_leader(&same(), LeaderEpoch(0)).unwrap();
    log.update_high_watermark(Offset(2));
    let checkpoint = compact_all(&mut log, None, 1_000, 1 << 20);
    assert_eq!(checkpoint, Offset(2));
    let kept: Vec<_> = headers(&log).iter().map(|one| (one.base_offset, one.record_count)).collect();
    assert_eq!(kept, [(1, 1), (2, 1), (3, 1), (4, 1), (5, 1), (6, 1)]);
    assert_eq!(log.segments().aborted_transactions(Offset(0), Offset(7)).unwrap().len(), 1);
    assert!(headers(&log).iter().all(|one| !one.has_delete_horizon()));
}

#[test]
fn a_log_can_be_cut_trimmed_or_closed_between_the_steps_of_a_swap() {
    for (steps, change) in (0..5).flat_map(|steps| ["cut", "trim", "close"].map(|change| (steps, change))) {
        let directory = tempfile::tempdir().unwrap();
        let mut log = create(directory.path(), config());
        // Three closed segments, which become one. Only the first record goes.
        for (n, key) in (0..).zip(b"aabcdef") {
            let batch = keyed(&[(vec![*key], Some(vec![1]))], n, Codec::None);
            log.append_as_leader(&batch, LeaderEpoch(0)).unwrap();
            if n % 2 == 1 {
                log.roll().unwrap();
            }
        }
        log.update_high_watermark(Offset(7));
        let offsets = |log: &Log| pairs(log).iter().map(|pair| pair.0).collect::<Vec<_>>();
        let plan = log.compaction().plan(None, 1_000).unwrap().unwrap();
        let mut ticket = None;
        compact(&plan, &mut OffsetMap::with_budget(1 << 20), &mut |_| true, &mut |group| {
            assert!(ticket.replace(log.compaction().begin_swap(group)?).is_none());
            Ok(())
        })
        .unwrap();
        let step = |log: &mut Log, ticket: Option<SwapTicket>| {
            let mut ticket = ticket.unwrap();
            ticket.sync().unwrap();
            log.compaction().continue_swap(ticket).map(|progress| match progress {
                SwapProgress::Sync(ticket) => Some(ticket),
                SwapProgress::Done(_) => None,
            })
        };
        for _ in 0..steps {
            ticket = step(&mut log, ticket).unwrap();
        }
        let expected: Vec<i64> = match change {
            "cut" => {
                log.truncate_to(Offset(3)).unwrap();
                assert!(step(&mut log, ticket.take()).unwrap().is_none());
                vec![1, 2]
            }
            "trim" => {
                log.increment_log_start_offset(Offset(6)).unwrap();
                assert!(log.delete_old_segments(1_000, Offset(7)).unwrap().is_empty());
                while ticket.is_some() {
                    ticket = step(&mut log, ticket).unwrap();
                }
                assert!(!log.delete_old_segments(1_000, Offset(7)).unwrap().is_empty());
                vec![6]
            }
            _ => (i64::from(steps > 0)..7).collect(),
        };
        log.close().unwrap();
        let options = OpenOptions { clean_shutdown: true, keeps_damage: true, ..OpenOptions::default() };
        let mut log = Log::open(&path(directory.path()), config(), options).unwrap().0;
        assert_eq!(offsets(&log), expected, "{change} after {steps} steps");
        assert!(ticket.is_none() || matches!(step(&mut log, ticket), Err(CompactionError::Superseded)));
    }
}

#[test]
fn a_pass_whose_log_is_cut_or_begins_later_counts_for_nothing() {
    for change in 0..2 {
        let directory = tempfile::tempdir().unwrap();
        let mut log = create(directory.path(), config());
        for n in 0..40 {
            log.append_as_leader(
                &keyed(&[(b"a".to_vec(), Some(vec![1; 100]))], n, Codec::None),
                LeaderEpoch(0),
            )
            .unwrap();
        }
        log.update_high_watermark(Offset(40));
        let plan = log.compaction().plan(None, 1_000).unwrap().unwrap();
        assert!(log.compaction().plan(None, 1_000).unwrap().is_none(), "one at a time");
        if change == 0 {
            log.truncate_to(Offset(35)).unwrap();
        } else {
            log.increment_log_start_offset(Offset(3)).unwrap();
        }
        let before = pairs(&log);
        let result = compact(&plan, &mut OffsetMap::with_budget(1 << 20), &mut |_| true, &mut |group| {
            log.compaction().swap(group).map(drop)
        });
        assert!(matches!(result, Err(CompactionError::Superseded)), "{result:?}");
        assert_eq!(pairs(&log), before);
        drop(plan);
        let left = std::fs::read_dir(path(directory.path())).unwrap();
        let left: Vec<_> = left.map(|one| one.unwrap().file_name().into_string().unwrap()).collect();
        assert!(left.iter().all(|name| !name.contains("cleaned") && !name.contains("swap")), "{left:?}");
        assert!(log.compaction().plan(Some(Offset(38)), 1_000).unwrap().is_some());
    }
}

#[test]
fn a_damaged_segment_is_named_and_nothing_is_changed() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    for n in 0..40 {
        log.append_as_leader(&keyed(&[(b"a".to_vec(), Some(vec![1; 100]))], n, Codec::None), LeaderEpoch(0))
            .unwrap();
    }
    log.update_high_watermark(Offset(40));
    let mut files: Vec<_> = std::fs::read_dir(path(directory.path()))
        .unwrap()
        .map(|one| one.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    files.sort();
    let mut bytes = std::fs::read(&files[1]).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&files[1], bytes).unwrap();
    let plan = log.compaction().plan(None, 1_000).unwrap().unwrap();
    let error = compact(&plan, &mut OffsetMap::with_budget(1 << 20), &mut |_| true, &mut |group| {
        log.compaction().swap(group).map(drop)
    })
    .unwrap_err();
    let CompactionError::Log(LogError::Corrupt { path, .. }) = error else { panic!("{error}") };
    assert_eq!(path, files[1]);
}

#[test]
fn a_map_that_is_too_small_needs_more_passes_and_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), config());
    for n in 0..300u32 {
        let key = (n % 50).to_be_bytes().to_vec();
        log.append_as_leader(
            &keyed(&[(key, Some(n.to_be_bytes().to_vec()))], 5, Codec::None),
            LeaderEpoch(0),
        )
        .unwrap();
    }
    log.roll().unwrap();
    log.append_as_leader(&keyed(&[(b"end".to_vec(), Some(b"x".to_vec()))], 5, Codec::None), LeaderEpoch(0))
        .unwrap();
    log.update_high_watermark(Offset(301));
    let mut checkpoint = None;
    let mut passes = 0;
    while log.cleanable(checkpoint, 1_000).unwrap().is_due {
        checkpoint = Some(compact_all(&mut log, checkpoint, 1_000, 20 * ottla_log::compaction::SLOT_BYTES));
        passes += 1;
        assert!(passes < 100);
    }
    assert!(passes > 10, "{passes}");
    let values: std::collections::BTreeMap<_, _> = pairs(&log).into_iter().map(|(_, k, v)| (k, v)).collect();
    for n in 250..300u32 {
        assert_eq!(values[&(n % 50).to_be_bytes().to_vec()], Some(n.to_be_bytes().to_vec()));
    }
}

#[test]
fn a_pass_that_is_stopped_or_whose_topic_is_deleted_leaves_nothing() {
    for delete in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let mut log = create(directory.path(), config());
        for n in 0..40 {
            log.append_as_leader(
                &keyed(&[(b"a".to_vec(), Some(vec![1; 100]))], n, Codec::None),
                LeaderEpoch(0),
            )
            .unwrap();
        }
        log.update_high_watermark(Offset(40));
        let plan = log.compaction().plan(None, 1_000).unwrap().unwrap();
        let mut map = OffsetMap::with_budget(1 << 20);
        let never = &mut |_| panic!("nothing is ready");
        let (place, result) = if delete {
            let place = log.rename_for_deletion().unwrap();
            (place, compact(&plan, &mut map, &mut |_| true, never))
        } else {
            let mut bytes = 0;
            let mut throttle = |more| {
                bytes += more;
                bytes < 7_500
            };
            (path(directory.path()), compact(&plan, &mut map, &mut throttle, never))
        };
        let expected = if delete { CompactionError::Superseded } else { CompactionError::Stopped };
        assert_eq!(result.unwrap_err().to_string(), expected.to_string());
        let names: Vec<_> = std::fs::read_dir(place).unwrap().map(|one| one.unwrap().file_name()).collect();
        assert!(names.iter().all(|name| !name.to_str().unwrap().ends_with(".cleaned")), "{names:?}");
    }
}

/// While a pass reads or writes, its topic is deleted and created again: the files there now belong to another log.
#[test]
fn a_pass_leaves_the_next_log_of_the_same_name_alone() {
    for step in [1, 20, 38] {
        let directory = tempfile::tempdir().unwrap();
        let write = |log: &mut ottla_log::Log, count: i64| {
            for n in 0..count {
                log.append_as_leader(
                    &keyed(&[(b"a".to_vec(), Some(vec![1; 100]))], n, Codec::None),
                    LeaderEpoch(0),
                )
                .unwrap();
            }
            log.update_high_watermark(Offset(count));
        };
        let mut log = create(directory.path(), config());
        write(&mut log, 40);
        let plan = log.compaction().plan(None, 1_000).unwrap().unwrap();
        let (mut old, mut next, mut steps) = (Some(log), None, 0);
        let mut throttle = |_| {
            steps += 1;
            if steps == step {
                old.take().unwrap().rename_for_deletion().unwrap();
                let mut log = create(directory.path(), config());
                write(&mut log, 25);
                next = Some(log);
            }
            true
        };
        let never = &mut |_| panic!("nothing is ready");
        let result = compact(&plan, &mut OffsetMap::with_budget(1 << 20), &mut throttle, never);
        assert_eq!(result.unwrap_err().to_string(), CompactionError::Superseded.to_string(), "step {step}");
        let names = std::fs::read_dir(path(directory.path())).unwrap().map(|one| one.unwrap().file_name());
        let names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
        assert!(names.iter().all(|name| !name.ends_with(".cleaned")), "step {step}: {names:?}");
        assert_eq!(pairs(&next.unwrap()).len(), 25, "step {step}");
    }
}
