//! Tries every possible crash of a log. The test runs a script of appends, new segments, flushes, truncations, deletions and
//! compactions. After each change to the file system, it builds the disks that a crash at this moment could have left. When a log
//! opens on such a disk, it must contain everything that was promised and nothing that was never written. Its indexes must agree
//! with its batches.
//!
//! The model of a disk: data that was not synced may be complete, missing or incomplete, in any order. Renames and deletions
//! happen in order, but those after the last sync of the directory may be undone.

mod disk;
mod indexes;
mod lost_files;
mod script;
mod tiny_logs;

use std::io::Write;

use disk::{Disk, Loss};
use script::{Known, Run, Step, check, random};

use crate::fs::faults::{Made, Watcher, unwatch, watch};

/// Scripts that a test tries: four, or as many as the variable `OTTLA_CRASH_SEEDS` says, for a longer hunt, or the one of
/// `OTTLA_CRASH_SEED`, to see a failure again.
fn seeds(first: u64) -> std::ops::Range<u64> {
    let number = |name: &str| std::env::var(name).ok().and_then(|number| number.parse().ok());
    match number("OTTLA_CRASH_SEED") {
        Some(seed) => seed..seed + 1,
        None => first..first + number("OTTLA_CRASH_SEEDS").unwrap_or(4),
    }
}

/// Fast, where there is one: a crash test makes thousands of small disks.
fn temporary() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Runs a script without faults; gives what was changed and what was known at each note.
fn record(steps: &[Step], compacts: bool) -> (Vec<Made>, Vec<Known>) {
    let directory = temporary();
    watch(Watcher::default());
    let mut run = Run::create(directory.path(), compacts).unwrap();
    for step in steps {
        run.step(*step).unwrap();
    }
    (unwatch().made, run.knowns)
}

fn every_crash_point(seed: u64, compacts: bool) -> usize {
    every_crash_point_of(&script::steps(seed, compacts), seed, compacts)
}

fn every_crash_point_of(steps: &[Step], seed: u64, compacts: bool) -> usize {
    let (made, knowns) = record(steps, compacts);
    let mut points = 0;
    let mut disk = Disk::default();
    let mut now = 0;
    let mut rng = random(seed);
    for (at, change) in made.iter().enumerate() {
        if let Made::Note(number) = change {
            now = *number;
        }
        disk.apply(change);
        if knowns.is_empty() || !made[..=at].iter().any(|one| matches!(one, Made::Note(_))) {
            continue;
        }
        for loss in [Loss::Nothing, Loss::All, Loss::Bytes, Loss::Random, Loss::Random] {
            let directory = temporary();
            disk.write_to(directory.path(), loss, &mut rng);
            let context = format!("seed {seed}, change {at} {}, {loss:?}", describe(change));
            check(directory.path(), &knowns, now, loss == Loss::Nothing, true, compacts, &context);
            points += 1;
        }
    }
    points
}

fn describe(change: &Made) -> String {
    match change {
        Made::Write(path, at, bytes) => {
            format!("write of {} bytes at {at} of {}", bytes.len(), path.display())
        }
        other => format!("{other:?}"),
    }
}

/// Past the harness, which shows only what failing tests print: how much was tried is the half of what this says.
fn tell(what: &str) {
    let _ = writeln!(std::io::stderr(), "crash tests: {what}");
}

/// I25, I26, I27, I28, I33, I34, I35.
#[test]
fn no_crash_loses_what_was_flushed_or_makes_up_what_was_not_written() {
    let points: usize = seeds(1).map(|seed| every_crash_point(seed, false)).sum();
    tell(&format!("{points} states of a disk after a crash"));
    assert!(points > 3_000, "{points}");
}

/// I34, I77, I78 over every state of the disk.
#[test]
fn no_crash_of_a_compaction_loses_a_value_or_brings_one_back() {
    let points: usize = seeds(100_001).map(|seed| every_crash_point(seed, true)).sum();
    tell(&format!("{points} states of a disk after a crash"));
    assert!(points > 3_000, "{points}");
}

const APPEND: Step = Step::Append(1, 1);

/// The clean stop leaves a time index on disk that looks complete and is not.
#[test]
fn a_segment_that_ends_at_the_recovery_point_keeps_its_times() {
    use Step::{Flush, FlushAroundRoll, Kill, Reopen, Roll};
    let ends: [&[Step]; 4] = [
        &[Flush, Roll, APPEND, Flush],
        &[FlushAroundRoll, APPEND, Flush],
        &[Flush, Roll, Reopen],
        &[Flush, Roll, Kill, APPEND, Flush],
    ];
    for (seed, end) in (0..).zip(ends) {
        every_crash_point_of(&[&[APPEND, APPEND, APPEND, Reopen, APPEND], end].concat(), seed, false);
    }
}

#[test]
fn a_segment_that_is_closed_while_it_rests_keeps_its_times() {
    use Step::{Flush, Kill, Roll};
    every_crash_point_of(&[APPEND, APPEND, APPEND, Flush, Kill, APPEND, Kill, Roll, APPEND, Flush], 0, false);
    let directory = temporary();
    let mut run = Run::create(directory.path(), false).unwrap();
    for step in [APPEND; 4] {
        run.step(step).unwrap();
    }
    run.log.as_mut().unwrap().rest().unwrap();
    for step in [Roll, Step::Reopen] {
        run.step(step).unwrap();
    }
    indexes::check_indexes(run.log.as_ref().unwrap(), std::iter::empty(), "after a clean stop");
}

#[test]
fn aborted_transactions_that_recovery_has_listed_again_stay_aborted() {
    use Step::{Abort, Flush, Kill, Reopen, Roll};
    every_crash_point_of(&[Abort, Flush, Kill, Roll, APPEND, Flush], 0, false);
    every_crash_point_of(&[Abort, Flush, Kill, Reopen], 1, false);
}

#[test]
fn aborted_transactions_that_were_truncated_do_not_come_back() {
    use Step::{Abort, Flush, Roll, Truncate};
    every_crash_point_of(&[Abort, Abort, Flush, Truncate(2), APPEND, APPEND, Roll, APPEND, Flush], 0, false);
}

/// No flush goes back to a segment before the recovery point.
#[test]
fn indexes_that_were_missing_are_synced_when_they_are_built_again() {
    let directory = temporary();
    let mut run = Run::create(directory.path(), false).unwrap();
    for step in [APPEND, Step::Roll, APPEND, Step::Flush] {
        run.step(step).unwrap();
    }
    let times = directory.path().join("t-0/00000000000000000000.timeindex");
    std::fs::remove_file(&times).unwrap();
    watch(Watcher::default());
    run.step(Step::Reopen).unwrap();
    assert!(unwatch().made.iter().any(|change| matches!(change, Made::Sync(path) if *path == times)));
}

/// A rename over a file frees its blocks, and on ext4 it also starts to write the new one. Appends would wait for both.
#[test]
fn retention_and_compaction_rename_nothing_over_another_file() {
    use Step::{Compact, Delete, Flush, Roll};
    for (step, compacts) in [(Delete(2), false), (Compact(30), true)] {
        let (made, _) = record(&[APPEND, Roll, APPEND, APPEND, Roll, APPEND, Flush, step], compacts);
        let flushed = made.iter().position(|change| matches!(change, Made::Note(7))).unwrap();
        let (mut disk, mut renames) = (Disk::default(), 0);
        for (at, change) in made.iter().enumerate() {
            if let (true, Made::Rename(_, to)) = (at > flushed, change) {
                assert!(!disk.has(to), "{change:?}");
                renames += 1;
            }
            disk.apply(change);
        }
        assert!(renames >= 3, "{step:?}");
    }
}

/// I31, I32: whatever change fails, once or from then on, for want of space or for good: what was acknowledged stays.
#[test]
fn no_fault_of_the_disk_loses_what_was_acknowledged() {
    const ENOSPC: i32 = 28;
    const EMFILE: i32 = 24;
    const EIO: i32 = 5;
    let mut points = 0;
    let faulty = seeds(200_001).step_by(4).flat_map(|seed| [(seed, false), (seed, true)]);
    for (seed, compacts) in faulty {
        let steps = script::steps(seed, compacts);
        let count = record(&steps, compacts).0.len();
        for at in 0..count {
            for (code, fails_for_good) in [(ENOSPC, false), (ENOSPC, true), (EMFILE, false), (EIO, false)] {
                let directory = temporary();
                watch(Watcher::default());
                let mut run = Run::create(directory.path(), compacts).unwrap();
                watch(Watcher { fail_at: Some((at, code)), fails_for_good, ..Watcher::default() });
                let mut has_room_again = false;
                for step in &steps {
                    let Err(error) = run.step(*step) else { continue };
                    if !error.is_passing() || !run.can_go_on() {
                        break;
                    }
                    if fails_for_good && !has_room_again {
                        has_room_again = true;
                        watch(Watcher::default());
                    }
                }
                unwatch();
                let (mut knowns, attempt) = (run.knowns, run.attempt);
                drop(run.log);
                let now = knowns.len() - 1;
                knowns.push(attempt);
                let context = format!("seed {seed}, fault {code} at {at}, for good: {fails_for_good}");
                check(&directory.path().join("t-0"), &knowns, now, true, false, compacts, &context);
                points += 1;
            }
        }
    }
    tell(&format!("{points} faults"));
    assert!(points > 1_000, "{points}");
}

/// I33: a new log is created without a sync. Without its name and its topic id, nobody would find the records after a power failure.
#[test]
fn the_first_flush_of_a_new_log_syncs_its_name_and_topic_id() {
    let directory = temporary();
    let mut run = Run::create(directory.path(), false).unwrap();
    run.step(Step::Append(1, 0)).unwrap();
    watch(Watcher::default());
    run.step(Step::Flush).unwrap();
    let made = unwatch().made;
    let log = directory.path().join("t-0");
    for path in [log.join("partition.metadata"), log, directory.path().to_owned()] {
        let syncs = |change: &Made| match change {
            Made::Sync(synced) | Made::SyncDirectory(synced) => *synced == path,
            _ => false,
        };
        assert!(made.iter().any(syncs), "{} is not synced", path.display());
    }
}

/// A topic can have thousands of replicas in one log directory, and metadata waits while they are renamed.
#[test]
fn renaming_replicas_leaves_the_sync_to_the_caller() {
    let root = temporary();
    let path = |index: i32| root.path().join(format!("t-{index}"));
    let [log, ..] = [0, 1, 2].map(|index| {
        crate::Log::create(&path(index), uuid::Uuid::nil(), crate::LogConfig::default(), 0).unwrap()
    });
    watch(Watcher::default());
    log.rename_for_deletion().unwrap();
    crate::directory::rename_for_deletion(&path(1), "t", 1).unwrap();
    crate::directory::set_aside(&path(2), "t", 2).unwrap();
    crate::directory::sync_names(root.path()).unwrap();
    let made = unwatch().made;
    assert!(
        matches!(made[..], [Made::Rename(..), Made::Rename(..), Made::Rename(..), Made::SyncDirectory(_)]),
        "{made:?}"
    );
}
