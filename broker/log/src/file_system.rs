//! Flushes thousands of logs with one `syncfs`. One by one, each of them takes about five syncs, and each sync waits for the disk.
//!
//! `syncfs` also waits for the files of all other programs on that file system, so it only pays for many logs. We only trust it where
//! it does as much as a sync of each file:
//!
//! * on ext4, XFS and tmpfs. Others, such as FUSE, may return without asking their storage.
//! * since Linux 5.8. Before that, it did not report failed writes.
//! * with a directory that was opened before the logs were written. It reports all writes that have failed since then, once.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::LogError;
use crate::fs;

/// The file system of a log directory.
#[derive(Debug)]
pub struct FileSystem {
    directory: File,
    path: PathBuf,
    device: u64,
    /// Some write has failed, and `syncfs` will not say so again.
    has_failed: AtomicBool,
}

impl FileSystem {
    /// Call it before any log in the directory is opened. `None`: its logs have to be synced one by one.
    pub fn of(log_directory: &Path) -> Option<Self> {
        let directory = File::open(log_directory).ok().filter(is_trusted)?;
        let device = directory.metadata().ok()?.dev();
        Some(Self { directory, path: log_directory.to_owned(), device, has_failed: AtomicBool::new(false) })
    }

    /// Whether [`Self::sync`] covers a log's directory, which may be a link to another disk.
    pub fn holds(&self, directory: &Path) -> bool {
        std::fs::metadata(directory).is_ok_and(|found| found.dev() == self.device)
    }

    /// Brings everything to the disk that was written before this call. Only one caller at a time.
    ///
    /// False: some write has failed, perhaps one of another program. Sync the logs one by one: the system keeps the error for the file
    /// that it belongs to, just as if it had written that file in the background. An error is a failed sync of the log directory, and final.
    pub fn sync(&self) -> Result<bool, LogError> {
        if self.has_failed.load(Ordering::Acquire) {
            return Ok(false);
        }
        if let Err(error) = fs::sync_file_system(&self.directory, &self.path) {
            self.has_failed.store(true, Ordering::Release);
            tracing::warn!(%error, "flushing the logs in this directory one by one from now on");
            return Ok(false);
        }
        // `syncfs` writes the last blocks after it has flushed the disk's cache, and until Linux 5.17 it did not report a failed journal.
        let synced = fs::sync_names(&self.directory, &self.path);
        synced.map(|()| true).inspect_err(|_| self.has_failed.store(true, Ordering::Release))
    }
}

#[cfg(target_os = "linux")]
fn is_trusted(directory: &File) -> bool {
    const EXT4: rustix::fs::FsWord = 0xef53;
    const XFS: rustix::fs::FsWord = 0x5846_5342;
    const TMPFS: rustix::fs::FsWord = 0x0102_1994;
    reports_failed_writes(&rustix::system::uname().release().to_string_lossy())
        && rustix::fs::fstatfs(directory).is_ok_and(|found| [EXT4, XFS, TMPFS].contains(&found.f_type))
}

#[cfg(not(target_os = "linux"))]
fn is_trusted(_: &File) -> bool {
    false
}

/// By the release of Linux, such as `6.1.0-18-amd64`.
#[cfg(target_os = "linux")]
fn reports_failed_writes(release: &str) -> bool {
    let mut numbers = release.split(['.', '-']).map_while(|number| number.parse::<u32>().ok());
    numbers.next().zip(numbers.next()).is_some_and(|version| version >= (5, 8))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::fs::faults::{Watcher, unwatch, watch};

    #[test]
    fn old_kernels_and_other_file_systems_are_not_trusted() {
        let releases = ["4.18.0-553.el8", "5.4.0", "5.8.0", "5.15.0-91-generic", "6.1-rc1", "unknown"];
        assert_eq!(releases.map(reports_failed_writes), [false, false, true, true, true, false]);
        assert!(FileSystem::of(Path::new("/proc")).is_none());
    }

    #[test]
    fn a_link_to_another_file_system_is_not_covered() {
        let root = tempfile::tempdir().unwrap();
        let Some(file_system) = FileSystem::of(root.path()) else { return };
        std::fs::create_dir(root.path().join("t-0")).unwrap();
        std::os::unix::fs::symlink("/proc", root.path().join("t-1")).unwrap();
        let holds = |name| file_system.holds(&root.path().join(name));
        assert_eq!(["t-0", "t-1", "t-2"].map(holds), [true, false, false]);
    }

    /// I31: the second call would succeed, without the bytes that the first one could not write.
    #[test]
    fn a_sync_that_has_failed_is_not_repeated() {
        const EIO: i32 = 5;
        let root = tempfile::tempdir_in("/dev/shm").unwrap();
        for (fails_at, outcome) in [(0, Some(false)), (1, None)] {
            let Some(file_system) = FileSystem::of(root.path()) else { return };
            assert!(file_system.sync().unwrap());
            watch(Watcher { fail_at: Some((fails_at, EIO)), ..Watcher::default() });
            assert_eq!(file_system.sync().ok(), outcome);
            assert!(!file_system.sync().unwrap());
            assert_eq!(unwatch().count, fails_at + 1);
        }
    }
}
