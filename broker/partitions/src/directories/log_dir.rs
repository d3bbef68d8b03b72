//! One log directory: whether its disk works, and how much room it has.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ottla_files::Fault;
use ottla_log::{FileSystem, LogError};
use parking_lot::Mutex;
use rustix::fs::Access;

use super::append_pace::AppendPace;
use super::checkpoints::{Checkpoints, StaleNames};
use super::disk_turns::DiskTurns;
use crate::shared::WorkQueue;

/// Space that is reserved for the metadata log, checkpoints, indexes and new replicas. The broker refuses records before the disk
/// is completely full. Otherwise, a node with its metadata on the same disk would have to stop.
const RESERVED_BYTES: i64 = 64 << 20;
/// Of a small disk only this part.
const RESERVED_PART: i64 = 20;
/// With less space for records than this part of what is reserved, other replicas take over.
const SHORT_PART: i64 = 16;
/// They do so until there is this part of it.
const ENOUGH_PART: i64 = 2;
/// The system may refuse to write although it reports space, for example because of a quota: try again after this long.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10);
/// So many logs are flushed with one sync of their file system. Fewer do not make up for waiting for all other files on it.
pub(crate) const TOGETHER_MIN: usize = 500;

/// One of `log.dirs`.
#[derive(Debug)]
pub struct LogDir {
    path: PathBuf,
    /// Device and inode; none: it was not there when this process began.
    identity: Option<(u64, u64)>,
    is_offline: AtomicBool,
    is_full: AtomicBool,
    is_out_of_space: AtomicBool,
    /// When an append was refused for want of space.
    refused_at: Mutex<Option<Instant>>,
    /// Bytes that may be appended before the next measurement.
    room_bytes: AtomicI64,
    is_cordoned: AtomicBool,
    /// For placement.
    pub partitions: AtomicUsize,
    /// To its group commit: partitions with `flush.messages=1` that have bytes to sync.
    pub sync_queue: WorkQueue<()>,
    /// To `background::first_flush`: partitions whose logs have records and were never flushed.
    pub(crate) young_logs: WorkQueue<()>,
    /// None: logs can only be flushed one by one.
    file_system: Option<FileSystem>,
    /// Followers that wait for this disk take turns, so that they need only a few threads.
    pub(crate) follower_turns: DiskTurns,
    /// The same for their appends that only wait for the page cache.
    pub(crate) follower_append_turns: DiskTurns,
    pub(crate) append_pace: AppendPace,
    /// What the checkpoints may still say of replicas that are gone.
    pub stale_names: Mutex<StaleNames>,
    /// Its checkpoint files.
    pub checkpoints: Checkpoints,
    /// How often partitions had woken up or fallen asleep when the timer last wrote the high watermarks.
    pub(crate) high_watermark_changes: Mutex<Option<u64>>,
    /// The same for the recovery points and log starts.
    pub(crate) recovery_point_changes: Mutex<Option<u64>>,
    #[cfg(test)]
    pub(crate) syncs_of_file_system: AtomicUsize,
}

impl LogDir {
    /// A directory in service.
    pub fn new(mut path: PathBuf) -> Arc<Self> {
        // Without a final slash, as Kafka reports it: tools compare these names as text.
        path = path.components().collect();
        let checkpoints = Checkpoints::new(&path);
        let identity = std::fs::metadata(&path).ok().map(|found| (found.dev(), found.ino()));
        let file_system = FileSystem::of(&path);
        Arc::new(Self {
            path,
            identity,
            is_offline: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            is_out_of_space: AtomicBool::new(false),
            refused_at: Mutex::default(),
            room_bytes: AtomicI64::new(i64::MAX),
            is_cordoned: AtomicBool::new(false),
            partitions: AtomicUsize::new(0),
            sync_queue: WorkQueue::default(),
            young_logs: WorkQueue::default(),
            file_system,
            follower_turns: DiskTurns::default(),
            follower_append_turns: DiskTurns::default(),
            append_pace: AppendPace::default(),
            stale_names: Mutex::default(),
            checkpoints,
            high_watermark_changes: Mutex::default(),
            recovery_point_changes: Mutex::default(),
            #[cfg(test)]
            syncs_of_file_system: AtomicUsize::new(0),
        })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether its disk failed. It stays so until the broker is started again: after a failed fsync nothing that the page
    /// cache holds can be trusted.
    pub fn is_offline(&self) -> bool {
        self.is_offline.load(Ordering::Acquire)
    }

    /// Whether it takes no new replicas (KIP-1066).
    pub fn is_cordoned(&self) -> bool {
        self.is_cordoned.load(Ordering::Relaxed)
    }

    pub(crate) fn set_cordoned(&self, is_cordoned: bool) {
        self.is_cordoned.store(is_cordoned, Ordering::Relaxed);
    }

    /// Its disk failed: no partition of it is served any more. Logged once, the first reason wins.
    pub fn fail(&self, error: &LogError) {
        if !self.is_offline.swap(true, Ordering::AcqRel) {
            tracing::error!(directory = %self.path.display(), %error, "taking the log directory offline");
        }
    }

    /// Takes note of an error of a file in this directory. True: it is a fault of the disk, or the directory itself is gone, and
    /// nothing in it is served any more. Anything else concerns the file alone.
    pub fn note(&self, error: &LogError) -> bool {
        if error.is_disk_fault() {
            self.fail(error);
        } else if matches!(error, LogError::Io { .. }) && !error.is_passing() {
            self.check();
        }
        self.is_offline()
    }

    /// Looks whether it is there and the same as when this process began. A disk that was unmounted leaves an empty directory in
    /// its place, or none.
    pub fn check(&self) {
        let Some(identity) = self.identity else { return };
        let found = std::fs::metadata(&self.path).and_then(|found| {
            let rights = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
            rustix::fs::access(&self.path, rights)?;
            if found.is_dir() && (found.dev(), found.ino()) == identity {
                return Ok(());
            }
            Err(std::io::Error::other(
                "the directory is not the same as when this node started; is its disk mounted?",
            ))
        });
        if let Err(error) = found
            && !Fault::of(&error).is_passing()
        {
            self.fail(&LogError::io("cannot use", &self.path)(error));
        }
    }

    /// The file system, if one sync of it is the better way to flush so many logs.
    pub(crate) fn file_system_for(&self, logs: usize) -> Option<&FileSystem> {
        self.file_system.as_ref().filter(|_| logs >= TOGETHER_MIN)
    }

    /// Syncs the whole file system. False: the logs have to be flushed one by one, unless the directory is offline now.
    pub(crate) fn sync_file_system(&self) -> bool {
        #[cfg(test)]
        self.syncs_of_file_system.fetch_add(1, Ordering::Relaxed);
        let synced = self.file_system.as_ref().map_or(Ok(false), FileSystem::sync);
        synced.inspect_err(|error| self.fail(error)).unwrap_or(false)
    }

    /// Asks the system how much room is left on the disk.
    pub fn measure_room(&self) {
        let Ok(space) = rustix::fs::statvfs(&self.path) else { return };
        let bytes = |blocks: u64| i64::try_from(blocks.saturating_mul(space.f_frsize)).unwrap_or(i64::MAX);
        // Some file systems do not say how large they are.
        let (room_bytes, reserved_bytes) = match bytes(space.f_blocks) {
            0 => (i64::MAX, RESERVED_BYTES),
            total => {
                let reserved_bytes = RESERVED_BYTES.min(total / RESERVED_PART);
                (bytes(space.f_bavail) - reserved_bytes, reserved_bytes)
            }
        };
        self.room_bytes.store(room_bytes, Ordering::Relaxed);
        let mut refused_at = self.refused_at.lock();
        if refused_at.is_some_and(|at| at.elapsed() > REFUSAL_PAUSE) {
            *refused_at = None;
        }
        if room_bytes < reserved_bytes / SHORT_PART {
            self.is_out_of_space.store(true, Ordering::Relaxed);
        } else if refused_at.is_none() && room_bytes > reserved_bytes / ENOUGH_PART {
            self.is_out_of_space.store(false, Ordering::Relaxed);
        }
    }

    /// The system or [`Self::take_room`] has refused an append for want of space. Returns whether there seemed to be space before.
    pub fn note_refusal(&self) -> bool {
        *self.refused_at.lock() = Some(Instant::now());
        !self.is_out_of_space.swap(true, Ordering::Relaxed)
    }

    /// Whether other replicas had better lead, because this one cannot take records.
    pub fn is_out_of_space(&self) -> bool {
        self.is_out_of_space.load(Ordering::Relaxed)
    }

    /// Takes room for an append, or refuses it as the system does when a disk is full.
    pub fn take_room(&self, bytes: usize) -> Result<(), LogError> {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        if self.room_bytes.load(Ordering::Relaxed) < bytes {
            let kept = "the remaining space is reserved for metadata and checkpoints";
            let full = std::io::Error::new(std::io::ErrorKind::StorageFull, kept);
            return Err(LogError::io("no space left for records in", &self.path)(full));
        }
        self.room_bytes.fetch_sub(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Whether records are taken.
    pub fn has_room(&self) -> bool {
        self.room_bytes.load(Ordering::Relaxed) > 0
    }

    /// True for the first refusal since there was room, or since it was tried again.
    pub fn first_without_space(&self) -> bool {
        !self.is_full.swap(true, Ordering::AcqRel)
    }

    /// There is room again, or it may be tried.
    pub fn clear_without_space(&self) {
        self.is_full.store(false, Ordering::Release);
    }
}
