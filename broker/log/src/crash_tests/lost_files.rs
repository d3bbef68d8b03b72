//! A start builds missing files again, and crashes meanwhile. The next start must not trust what is half built.

use std::path::Path;

use ottla_ids::Offset;

use super::disk::{Disk, Loss};
use super::script::random;
use super::tiny_logs::{answers, append, changes_of, create};
use super::{describe, temporary};
use crate::fs::faults::Made;
use crate::segment::file_name;
use crate::{Log, LogConfig, OpenOptions, epoch_cache, fs, segment_list};

const INDEXES: [&str; 3] = ["index", "timeindex", "txnindex"];

/// The answers of a log, and the bytes of the indexes of its closed segments.
fn state(log: &mut Log) -> (String, Vec<Vec<u8>>) {
    let bases = log.segments.closed().iter().map(crate::segment::Segment::base_offset);
    let paths = bases.flat_map(|base| INDEXES.map(|kind| file_name(log.directory(), base, kind)));
    let indexes = paths.map(|path| std::fs::read(path).unwrap_or_default()).collect();
    (answers(log), indexes)
}

/// Removes these indexes of a segment before the recovery point, and these other files. Then tries every crash of the next start.
fn every_crash_without(indexes: &[&str], others: &[&str]) {
    for clean_shutdown in [true, false] {
        let root = temporary();
        let path = root.path().join("t-0");
        let ((expected, recovery_point), history) = changes_of(|| {
            let mut log = create(root.path());
            for epoch in 0..4 {
                log.roll().unwrap();
                append(&mut log, i64::from(epoch) * 50..i64::from(epoch + 1) * 50, epoch);
            }
            let (known, base) = ((state(&mut log), log.end_offset()), log.segments.all()[1].base_offset());
            log.close().unwrap();
            let lost = indexes.iter().map(|kind| file_name(&path, base, kind));
            lost.chain(others.iter().map(|name| path.join(name))).for_each(|file| fs::remove(&file).unwrap());
            known
        });
        assert!(expected.1.iter().all(|index| !index.is_empty()));
        let open = |path: &Path, clean_shutdown| {
            let log_start_offset = Offset::ZERO;
            let options = OpenOptions {
                recovery_point,
                clean_shutdown,
                log_start_offset,
                now_ms: 0,
                keeps_damage: true,
            };
            Log::open(path, LogConfig::default(), options).unwrap().0
        };
        let (mut disk, mut random) = (Disk::default(), random(1));
        history.iter().chain([&Made::SyncFileSystem]).for_each(|change| disk.apply(change));
        for change in changes_of(|| open(&path, clean_shutdown)).1 {
            disk.apply(&change);
            for loss in [Loss::Nothing, Loss::All, Loss::Bytes, Loss::Random, Loss::Random, Loss::Random] {
                let after = temporary();
                disk.write_to(after.path(), loss, &mut random);
                let is_same = state(&mut open(after.path(), false)) == expected;
                assert!(
                    is_same,
                    "{indexes:?}, clean: {clean_shutdown}, {loss:?} after {}",
                    describe(&change)
                );
            }
        }
    }
}

#[test]
fn a_crash_leaves_no_half_built_offset_index() {
    every_crash_without(&["index"], &[]);
}

/// Retention would take the segment for older than it is.
#[test]
fn a_crash_leaves_no_half_built_time_index() {
    every_crash_without(&["timeindex"], &[]);
}

/// Consumers with `read_committed` would get aborted records. Without the list of segments, only the missing offset index shows the loss.
#[test]
fn a_crash_leaves_no_half_built_transaction_index() {
    every_crash_without(&["txnindex"], &[]);
    every_crash_without(&INDEXES, &[segment_list::NAME]);
}

/// Followers would truncate at the wrong offset.
#[test]
fn a_crash_leaves_no_half_built_list_of_leader_epochs() {
    every_crash_without(&[], &[epoch_cache::FILE]);
}
