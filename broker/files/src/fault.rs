//! Decides from the error of a file operation how much of a node goes offline.

use std::io::{self, ErrorKind};

use rustix::io::Errno;

use crate::FileError;

/// What is at fault when a file operation fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The disk or its file system: no file on it can be trusted. The log directory goes offline.
    Disk,
    /// The disk is full, or the quota is used up. It passes when there is room; until then writes are refused.
    Full,
    /// This process has too many open files, or the machine too little memory. It passes by itself; until then operations fail.
    Limit,
    /// One file is not there, is there already, is closed to this process, or is shorter than it was: somebody else touched it, or
    /// this program made a mistake. It says nothing of the files beside it, and costs one partition at most.
    File,
}

/// What drivers and file systems say when they cannot do their work: the device failed (`EIO`), is gone (`ENXIO`, `ENODEV`,
/// `ENOMEDIUM`), or was made read-only because it had failed (`EROFS`); the file system's own data are damaged (`EUCLEAN`,
/// `EBADMSG`); a path to the device, or the server of a network file system, is lost (the rest).
const OF_THE_DISK: &[Errno] = &[
    Errno::IO,
    Errno::NXIO,
    Errno::NODEV,
    #[cfg(target_os = "linux")]
    Errno::NOMEDIUM,
    #[cfg(target_os = "linux")]
    Errno::MEDIUMTYPE,
    Errno::ROFS,
    #[cfg(target_os = "linux")]
    Errno::UCLEAN,
    Errno::BADMSG,
    Errno::ILSEQ,
    Errno::NODATA,
    #[cfg(target_os = "linux")]
    Errno::BADE,
    Errno::STALE,
    Errno::NOLINK,
    #[cfg(target_os = "linux")]
    Errno::REMOTEIO,
    Errno::TIMEDOUT,
    Errno::NOTCONN,
    Errno::SHUTDOWN,
    Errno::HOSTDOWN,
];

const OF_NO_ROOM: [Errno; 2] = [Errno::NOSPC, Errno::DQUOT];

const OF_LIMITS: [Errno; 5] = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::AGAIN, Errno::INTR];

impl Fault {
    /// The fault behind an error of a file operation.
    ///
    /// `EACCES` and `EPERM` are faults of one file: somebody restored it as another user. Where a whole directory is closed to
    /// this process, its owner finds out by looking at the directory itself.
    pub fn of(error: &io::Error) -> Self {
        if let Some(number) = Errno::from_io_error(error) {
            return Self::of_number(number);
        }
        if let Some(inner) = error.get_ref().and_then(|inner| inner.downcast_ref::<FileError>()) {
            return Self::of(&inner.source);
        }
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::Full,
            ErrorKind::ReadOnlyFilesystem | ErrorKind::StaleNetworkFileHandle => Self::Disk,
            ErrorKind::OutOfMemory | ErrorKind::Interrupted | ErrorKind::WouldBlock => Self::Limit,
            _ => Self::File,
        }
    }

    fn of_number(number: Errno) -> Self {
        if OF_THE_DISK.contains(&number) {
            Self::Disk
        } else if OF_NO_ROOM.contains(&number) {
            Self::Full
        } else if OF_LIMITS.contains(&number) {
            Self::Limit
        } else {
            Self::File
        }
    }

    /// Whether it may go by itself: the same operation is worth another try later.
    pub fn is_passing(self) -> bool {
        matches!(self, Self::Full | Self::Limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every error number of Linux, by `errno.h`.
    #[cfg(target_os = "linux")]
    #[test]
    fn only_errors_of_the_disk_itself_are_faults_of_the_disk() {
        let disk = [5, 6, 19, 30, 52, 61, 67, 74, 84, 107, 108, 110, 112, 116, 117, 121, 123, 124];
        for number in 1..=133 {
            let expected = match number {
                28 | 122 => Fault::Full,
                4 | 11 | 12 | 23 | 24 => Fault::Limit,
                _ if disk.contains(&number) => Fault::Disk,
                _ => Fault::File,
            };
            let error = io::Error::from_raw_os_error(number);
            assert_eq!(Fault::of(&error), expected, "{number}: {error}");
        }
    }

    #[test]
    fn those_that_people_know_by_name() {
        const EPERM: i32 = 1;
        const ENOENT: i32 = 2;
        const EACCES: i32 = 13;
        const EEXIST: i32 = 17;
        const ENOTDIR: i32 = 20;
        const ENOTEMPTY: i32 = 39;
        for number in [EPERM, ENOENT, EACCES, EEXIST, ENOTDIR, ENOTEMPTY] {
            assert_eq!(Fault::of(&io::Error::from_raw_os_error(number)), Fault::File, "{number}");
        }
        assert_eq!(Fault::of(&io::Error::from(ErrorKind::UnexpectedEof)), Fault::File);
        assert_eq!(Fault::of(&io::Error::other("a mistake")), Fault::File);
        assert_eq!(Fault::of(&io::Error::new(ErrorKind::StorageFull, "kept free")), Fault::Full);
    }

    #[test]
    fn an_error_that_names_its_file_keeps_its_fault() {
        let source = io::Error::from_raw_os_error(5);
        let named = FileError { operation: "cannot sync", path: "x".into(), source };
        assert_eq!(Fault::of(&io::Error::from(named)), Fault::Disk);
    }
}
