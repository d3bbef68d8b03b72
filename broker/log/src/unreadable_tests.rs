//! A read that fails while a log opens must not count as a missing file or as the end of the records.

use std::path::Path;

use ottla_ids::Offset;

use crate::config::LogConfig;
use crate::cut_note;
use crate::error::LogError;
use crate::log::Log;
use crate::recovery::{LoadReport, OpenOptions, find_end, restore_indexes};
use crate::segment::Segment;

fn open(directory: &Path) -> Result<Log, LogError> {
    Log::open(directory, LogConfig::default(), OpenOptions::default()).map(|(log, _)| log)
}

/// A log whose segment has 1,000 bytes. Every read of them fails, because the file is shorter.
fn unreadable(directory: &Path) -> Log {
    let mut log = open(directory).unwrap();
    log.segments.all_mut()[0].set_size(1_000);
    log
}

#[test]
fn a_read_that_fails_does_not_truncate_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = unreadable(directory.path());
    assert!(matches!(
        find_end(&mut log.segments.all_mut()[0], &mut LoadReport::default()),
        Err(LogError::Io { .. })
    ));
    assert_eq!(log.segments.all()[0].size(), 1_000);
}

#[test]
fn bytes_that_are_no_batch_are_truncated() {
    for length in [10_u16, 1_000] {
        let directory = tempfile::tempdir().unwrap();
        let mut log = open(directory.path()).unwrap();
        log.segments.all_mut()[0].write(&[&vec![0xff; length.into()]]).unwrap();
        let mut report = LoadReport::default();
        find_end(&mut log.segments.all_mut()[0], &mut report).unwrap();
        assert_eq!((report.truncated_bytes, log.segments.all()[0].size()), (u64::from(length), 0));
    }
}

/// The segment would otherwise be used without its newest timestamp, and searches by time would skip it.
#[test]
fn a_segment_whose_times_were_not_read_is_indexed_again_or_refused() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path()).unwrap();
    let mut old = Segment::open(log.segments.directory(), Offset(0)).unwrap();
    old.set_size(1_000);
    // The second attempt to read the index would succeed.
    std::fs::write(old.times.path(), [1; 12]).unwrap();
    let mut segments = [old, Segment::create(log.segments.directory(), Offset(5)).unwrap()];
    assert!(matches!(restore_indexes(&mut segments, false), Err(LogError::Io { .. })));
}

#[test]
fn a_note_of_a_truncation_that_cannot_be_read_is_not_taken_for_none() {
    let directory = tempfile::tempdir().unwrap();
    let note = directory.path().join("recovery-point-cut");
    std::fs::write(&note, [0xff]).unwrap();
    assert_eq!(cut_note::read(directory.path()).unwrap(), Some(Offset(0)));
    std::fs::remove_file(&note).unwrap();
    std::fs::create_dir(&note).unwrap();
    assert!(matches!(open(directory.path()), Err(LogError::Io { .. })));
}
