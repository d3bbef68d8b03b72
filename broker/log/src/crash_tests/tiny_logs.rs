//! Logs that do without indexes and snapshots at first, and logs that are closed together with many others.

use std::path::Path;

use bytes::BytesMut;
use ottla_ids::{LeaderEpoch, Offset};
use ottla_wire::records::{BatchBuilder, BatchOptions, EndTransaction, Marker, end_transaction_marker};
use uuid::Uuid;

use super::disk::{Disk, Loss};
use super::script::{Step, close, random};
use super::{every_crash_point_of, temporary};
use crate::fs::faults::{Made, Watcher, unwatch, watch};
use crate::{Log, LogConfig, OpenOptions, TimeQuery};

const DATA: &str = "00000000000000000000.log";

pub(super) fn create(root: &Path) -> Log {
    Log::create(&root.join("t-0"), Uuid::from_u128(7), LogConfig::default(), 0).unwrap()
}

fn open(path: &Path, clean_shutdown: bool, log_start_offset: Offset) -> Log {
    let recovery_point = if clean_shutdown { Offset::MAX } else { Offset::ZERO };
    let options =
        OpenOptions { recovery_point, clean_shutdown, log_start_offset, now_ms: 0, keeps_damage: true };
    Log::open(path, LogConfig::default(), options).unwrap().0
}

/// Each producer begins a transaction, and every other one aborts it.
pub(super) fn append(log: &mut Log, producers: std::ops::Range<i64>, epoch: i32) {
    for producer_id in producers {
        let options = BatchOptions {
            producer_id,
            producer_epoch: 0,
            base_sequence: 0,
            transactional: true,
            ..BatchOptions::default()
        };
        let mut builder = BatchBuilder::new(options);
        builder.add(producer_id, None, Some(b"value"), &[]).unwrap();
        let marker = Marker { producer_id, producer_epoch: 0, coordinator_epoch: 0, timestamp_ms: 0 };
        let abort = end_transaction_marker(EndTransaction::Abort, marker).unwrap();
        for batch in [builder.finish().unwrap()].into_iter().chain((producer_id % 2 == 0).then_some(abort)) {
            log.append_as_leader(&BytesMut::from(&batch[..]), LeaderEpoch(epoch)).unwrap();
        }
    }
}

/// All that a log answers with the help of its other files.
pub(super) fn answers(log: &mut Log) -> String {
    let (start, end) = (log.log_start_offset(), log.end_offset());
    log.update_high_watermark(end);
    let times =
        [TimeQuery::AtOrAfter(2), TimeQuery::Newest].map(|time| log.segments().find_time(time).unwrap());
    let aborted = log.segments().aborted_transactions(start, end).unwrap();
    let (producers, stable) = (log.producers().len(), log.last_stable_offset(end));
    format!("{start} {end} {producers} {stable} {times:?} {aborted:?} {:?}", log.epoch_starts())
}

fn names(root: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(root.join("t-0")).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

pub(super) fn changes_of<T>(work: impl FnOnce() -> T) -> (T, Vec<Made>) {
    watch(Watcher::default());
    (work(), unwatch().made)
}

/// Files are what thousands of new partitions cost.
#[test]
fn a_log_has_two_files_until_its_first_write() {
    let root = temporary();
    let mut log = create(root.path());
    // It leads for a while without a write, and follows again.
    log.own_epochs().begin(LeaderEpoch(1), Offset(0));
    log.truncate_to(Offset(0)).unwrap();
    let expected = answers(&mut log);
    log.close().unwrap();
    for clean_shutdown in [true, false, true] {
        let (mut log, made) = changes_of(|| open(&root.path().join("t-0"), clean_shutdown, Offset::ZERO));
        assert!(made.is_empty(), "{made:?}");
        assert_eq!(answers(&mut log), expected);
        let ((), made) = changes_of(|| log.close().unwrap());
        assert!(made.is_empty() || !clean_shutdown, "{made:?}");
        assert_eq!(names(root.path()), [DATA, "partition.metadata"]);
    }
    append(&mut open(&root.path().join("t-0"), true, Offset::ZERO), 1..2, 0);
    let (offsets, times) = ("00000000000000000000.index", "00000000000000000000.timeindex");
    assert_eq!(names(root.path()), [offsets, DATA, times, "leader-epoch-checkpoint", "partition.metadata"]);
}

/// Otherwise each start would read the whole log.
#[test]
fn a_log_that_is_no_longer_tiny_gets_its_other_files() {
    let has = |root: &Path, end: &str| names(root).iter().any(|name| name.ends_with(end));
    for rolls in [false, true] {
        let root = temporary();
        let mut log = create(root.path());
        append(&mut log, 1..2, 0);
        if rolls {
            log.roll().unwrap();
        } else {
            append(&mut log, 2..100, 0);
        }
        assert!(has(root.path(), "leader-epoch-checkpoint"));
        log.close().unwrap();
        for end in ["00.index", "00.timeindex", ".snapshot"] {
            assert!(has(root.path(), end), "{end}, rolls: {rolls}");
        }
    }
}

/// I28: the next start trusts what a clean stop has left, even if the power fails right after it.
#[test]
fn a_clean_stop_leaves_nothing_to_the_page_cache() {
    let histories: [fn(&mut Log); 7] = [
        |_| {},
        |log| append(log, 0..5, 0),
        |log| append(log, 0..200, 0),
        |log| (0..3).for_each(|epoch| append(log, i64::from(epoch)..i64::from(epoch) + 1, epoch)),
        |log| {
            append(log, 0..5, 0);
            log.increment_log_start_offset(Offset(3)).unwrap();
        },
        |log| {
            append(log, 0..5, 0);
            log.flush().unwrap();
            log.roll().unwrap();
            append(log, 5..7, 0);
        },
        |log| {
            append(log, 0..200, 0);
            log.rest().unwrap();
            log.truncate_to(Offset(3)).unwrap();
        },
    ];
    for (number, history) in histories.into_iter().enumerate() {
        for is_one_of_many in [false, true] {
            let root = temporary();
            let ((expected, start), made) = changes_of(|| {
                let mut log = create(root.path());
                history(&mut log);
                let known = (answers(&mut log), log.log_start_offset());
                close(log, is_one_of_many).unwrap();
                known
            });
            let mut disk = Disk::default();
            for change in &made {
                disk.apply(change);
            }
            for loss in [Loss::All, Loss::Bytes, Loss::Random] {
                let after = temporary();
                disk.write_to(after.path(), loss, &mut random(1));
                let found = answers(&mut open(after.path(), true, start));
                assert_eq!(found, expected, "history {number}, one of many: {is_one_of_many}, {loss:?}");
            }
        }
    }
}

/// I25, I26: the random scripts rarely stop a log before it has its indexes.
#[test]
fn no_crash_of_a_tiny_log_loses_what_was_flushed() {
    use Step::{Append, Delete, Flush, Reopen, Roll, Truncate};
    for next in [Append(3, 2), Roll, Delete(1), Truncate(1)] {
        // A log is closed by itself in odd steps, and as one of many in even ones.
        for first in [&[Reopen][..], &[Reopen, Reopen]] {
            let steps = [first, &[Append(2, 1), Reopen, next, Reopen, Append(1, 3), Flush]].concat();
            assert!(every_crash_point_of(&steps, 1, false) > 0);
        }
    }
}

/// I33: a log that has taken the place of the one that was synced still needs its first flush.
#[test]
fn a_sync_of_the_file_system_only_counts_for_the_log_that_was_there_before() {
    let roots = [temporary(), temporary()];
    let [earlier, mut log] = [0, 1].map(|at| create(roots[at].path()));
    append(&mut log, 1..2, 0);
    log.note_first_flush(earlier.generation());
    assert!(log.is_young());
    log.note_first_flush(log.generation());
    assert_eq!((log.is_young(), log.recovery_point()), (false, Offset::ZERO));
}
