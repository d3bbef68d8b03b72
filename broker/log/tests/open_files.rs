//! A process that has too many files open. The limit holds for the whole process, so this test has one to itself.

#![allow(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod common;

use common::{create, plain};
use ottla_ids::{LeaderEpoch, Offset};
use ottla_log::LogConfig;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// A file that cannot be opened says nothing about the disk, so the log goes on.
#[test]
fn a_flush_that_can_open_no_file_can_be_tried_again() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = create(directory.path(), LogConfig::default());
    log.append_as_leader(&plain(1, 5), LeaderEpoch(0)).unwrap();
    let usual = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(0), ..usual }).unwrap();
    let appended: Vec<_> = (1..5).map(|_| log.append_as_leader(&plain(1, 5), LeaderEpoch(0))).collect();
    let flushed = log.flush();
    setrlimit(Resource::Nofile, usual).unwrap();
    let offsets: Vec<_> = appended.into_iter().map(|info| info.unwrap().first_offset).collect();
    assert_eq!(
        (offsets, log.recovery_point()),
        (vec![Offset(1), Offset(2), Offset(3), Offset(4)], Offset(0))
    );
    assert!(flushed.unwrap_err().is_passing());
    assert_eq!(log.flush().unwrap(), Offset(5));
}
