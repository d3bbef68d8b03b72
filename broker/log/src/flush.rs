//! Syncs a log without blocking appends. One sync serves everybody who waits for it (group commit).
//!
//! [`crate::Log::begin_flush`] collects what to sync, under the lock of the log. [`FlushTicket::sync`] syncs it without the lock.
//! [`crate::Log::finish_flush`] moves the recovery point, under the lock again. The next flush covers records that were appended in the
//! meantime.
//!
//! A failed sync is final: the operating system may have dropped the data that it could not write, and a second sync would
//! succeed without writing it. From then on, the log refuses everything. A file that could not even be opened is different:
//! [`crate::Log::flush`] leaves the log as it was, and can be called again.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use ottla_files::Fault;
use ottla_ids::Offset;

use crate::cut_note::CutNote;
use crate::directory;
use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::fs;
use crate::health::Health;
use crate::roll::SMALL_SEGMENT_BYTES;
use crate::segment::Segment;
use crate::segments::Segments;

/// Counts changes that a flush has to sync. They count as synced only when that flush has finished: a second flush can overtake it, and
/// must not move the recovery point without them.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    made: u64,
    synced: u64,
}

impl Changes {
    /// For what an earlier process may have left unsynced.
    pub(crate) const UNKNOWN: Self = Self { made: 1, synced: 0 };

    pub(crate) fn add(&mut self) {
        self.made += 1;
    }

    /// What to pass to [`Self::synced`] after a sync that begins now. `None`: there is nothing to sync.
    pub(crate) fn unsynced(&self) -> Option<u64> {
        (self.made > self.synced).then_some(self.made)
    }

    pub(crate) fn synced(&mut self, up_to: Option<u64>) {
        self.synced = self.synced.max(up_to.unwrap_or(0));
    }
}

/// What a flush has to sync, and up to where the log is on disk then.
#[derive(Debug)]
#[must_use = "nothing is synced until `sync`, and nobody knows until `finish_flush`"]
pub struct FlushTicket {
    target: Offset,
    cuts: u64,
    data: Vec<(Arc<File>, PathBuf)>,
    /// Indexes of closed segments, snapshots: by name, for they are not open. One that is gone needs no sync.
    caches: Vec<PathBuf>,
    /// Those of `caches` that the log has handed over to this ticket alone. Later flushes sync them too for as long as it exists.
    handed_over: Option<Arc<Vec<PathBuf>>>,
    /// New names are to be made durable too.
    directory: Option<PathBuf>,
    /// Of a log that is new: the log directory, which holds its name.
    parent: Option<PathBuf>,
    /// The [`Changes`] of the leader epochs' file, and of the directory, that this flush syncs.
    epoch_changes: Option<u64>,
    name_changes: Option<u64>,
    is_synced: bool,
    /// Of the log that it is of.
    health: Arc<Health>,
}

impl FlushTicket {
    /// The offset up to which the log is on disk once this has succeeded.
    pub fn target(&self) -> Offset {
        self.target
    }

    /// Whether there is nothing to sync: no disk is asked.
    pub fn is_empty(&self) -> bool {
        self.data.is_empty() && self.caches.is_empty() && self.directory.is_none() && self.parent.is_none()
    }

    /// Syncs; to be called without the log's lock. On an error nothing of the log may be acknowledged any more.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.try_sync().map_err(|failure| match failure {
            Failure::Sync(error) => error,
            // What the ticket has collected is lost to the log, which must not go on without it.
            Failure::Open(error) => self.fail(error),
        })
    }

    /// Whether this is a flush of the log with that health.
    pub(crate) fn is_of(&self, health: &Arc<Health>) -> bool {
        Arc::ptr_eq(&self.health, health)
    }

    /// Makes the flush stop short of the recovery point that it could reach.
    pub(crate) fn with_target(self, target: Offset) -> Self {
        Self { target, ..self }
    }

    fn try_sync(&mut self) -> Result<(), Failure> {
        for (file, path) in &self.data {
            fs::sync(file, path).map_err(|error| Failure::Sync(self.fail(error)))?;
        }
        for path in &self.caches {
            if let Some(file) = fs::open_if_there(path).map_err(Failure::Open)? {
                fs::sync(&file, path).map_err(|error| Failure::Sync(self.fail(error)))?;
            }
        }
        for path in self.directory.iter().chain(&self.parent) {
            let directory = fs::open_existing(path).map_err(Failure::Open)?;
            fs::sync_names(&directory, path).map_err(|error| Failure::Sync(self.fail(error)))?;
        }
        self.is_synced = true;
        Ok(())
    }

    fn fail(&self, error: LogError) -> LogError {
        self.health.fail(error.fault().unwrap_or(Fault::File));
        error
    }
}

/// Why a sync ended early.
enum Failure {
    /// A file could not be opened. Nothing is lost.
    Open(LogError),
    /// A sync failed, which is final.
    Sync(LogError),
}

/// The files other than data files that need a sync. Unlike [`Changes`], they have no fixed names, so a ticket takes their names along.
#[derive(Debug, Default)]
struct UnsyncedCaches {
    /// For the next flush.
    waiting: Vec<PathBuf>,
    /// Those that the unfinished flushes sync.
    being_synced: Vec<Weak<Vec<PathBuf>>>,
}

impl UnsyncedCaches {
    /// A flush can overtake an earlier one, and must not move the recovery point past a snapshot or an aborted transaction that only the
    /// earlier one would have synced.
    fn share(&mut self, ticket: &mut FlushTicket) {
        self.being_synced.retain(|caches| caches.strong_count() > 0);
        let earlier: Vec<_> = self.being_synced.iter().filter_map(Weak::upgrade).collect();
        if !ticket.caches.is_empty() {
            let own = ticket.handed_over.insert(Arc::new(ticket.caches.clone()));
            self.being_synced.push(Arc::downgrade(own));
        }
        if !earlier.is_empty() {
            ticket.caches.extend(earlier.iter().flat_map(|caches| caches.iter().cloned()));
        }
        // The indexes of a closed segment can be both waiting and behind the recovery point.
        ticket.caches.sort_unstable();
        ticket.caches.dedup();
    }

    /// For the next flush: each once, however often it was tried.
    fn take_back(&mut self, caches: &mut Vec<PathBuf>) {
        self.waiting.append(caches);
        self.waiting.sort_unstable();
        self.waiting.dedup();
    }
}

/// What of a log is on disk, and what the next flush has to sync.
#[derive(Debug)]
pub(crate) struct FlushState {
    recovery_point: Offset,
    cut_note: CutNote,
    /// Counts truncations: a flush that began before one says nothing of what was appended since.
    cuts: u64,
    unflushed_records: i64,
    /// Created and not flushed since: not even the name of its directory is on disk.
    is_new: bool,
    /// Segments were begun, or files were removed, without a sync of the directory. If a crash brought back a snapshot from before a
    /// truncation, or an incomplete segment, recovery would misread the records that were appended afterwards.
    name_changes: Changes,
    caches: UnsyncedCaches,
}

impl FlushState {
    pub(crate) fn new(recovery_point: Offset, cut_note: CutNote, is_new: bool) -> Self {
        Self {
            recovery_point,
            cut_note,
            cuts: 0,
            unflushed_records: 0,
            is_new,
            name_changes: Changes::UNKNOWN,
            caches: UnsyncedCaches::default(),
        }
    }

    pub(crate) fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// Where recovery after a crash would begin: at a segment. It builds the transaction indexes from there on again, so it cannot
    /// use later snapshots.
    pub(crate) fn recovery_floor(&self, segments: &Segments) -> Offset {
        segments.base_offset_of(self.recovery_point)
    }

    pub(crate) fn is_new(&self) -> bool {
        self.is_new
    }

    /// The directory's name and the topic id are on disk.
    pub(crate) fn note_name_synced(&mut self) {
        self.is_new = false;
    }

    pub(crate) fn unflushed_records(&self) -> i64 {
        self.unflushed_records
    }

    pub(crate) fn has_unsynced_segments(&self, segments: &Segments) -> bool {
        let unsynced = segments.closed().iter().skip(segments.index_of(self.recovery_point));
        unsynced.map(Segment::size).sum::<u64>() >= SMALL_SEGMENT_BYTES
    }

    /// Whether a segment can only begin at an offset after a flush. The checkpoint of the directory may still contain a recovery point
    /// from before the log was truncated. Recovery begins at that segment, so everything before it must be on disk.
    pub(crate) fn must_flush_before_roll(&self, offset: Offset) -> bool {
        self.recovery_point < offset && self.cut_note.may_checkpoint_cover(offset)
    }

    pub(crate) fn note_records(&mut self, count: i32) {
        self.unflushed_records += i64::from(count);
    }

    /// A snapshot was written without a sync.
    pub(crate) fn note_snapshot(&mut self, path: PathBuf) {
        self.caches.waiting.push(path);
    }

    /// A segment was begun without a sync of the directory. The one before it may end at the recovery point, now or when a flush that
    /// is under way has finished. Then no flush looks at it again, so its indexes have to wait here.
    pub(crate) fn note_new_segment(&mut self, segments: &Segments) {
        if let Some(closed) = segments.closed().last() {
            self.caches.waiting.extend([closed.offsets.path(), closed.times.path()]);
        }
        self.name_changes.add();
    }

    /// Files are removed without a sync of the directory.
    pub(crate) fn note_removal(&mut self) {
        self.name_changes.add();
    }

    /// To be called before anything from an offset on is cut. A flush that is under way has not synced what is appended then.
    pub(crate) fn begin_cut(&mut self, segments: &Segments, offset: Offset) -> Result<(), LogError> {
        let on_disk = segments.base_offset_of(offset).min(offset).min(self.recovery_point).max(Offset::ZERO);
        self.cut_note.write(segments.directory(), on_disk)?;
        self.cuts += 1;
        self.name_changes.add();
        Ok(())
    }

    /// To be called after the cut.
    pub(crate) fn set_recovery_point(&mut self, offset: Offset) {
        self.recovery_point = offset;
    }

    /// Collects what is not on disk yet.
    pub(crate) fn begin(
        &mut self,
        segments: &mut Segments,
        epochs: &mut EpochCache,
        health: &Arc<Health>,
    ) -> Result<FlushTicket, LogError> {
        health.check(segments.directory())?;
        // A new epoch's entry must be on disk before the recovery point passes the batches that say it too. The ticket syncs it: fetches
        // wait for the lock, and one fetch serves the partitions of all users.
        let epoch_changes = match epochs.prepare_sync() {
            Err(error) if error.is_passing() => return Err(error),
            prepared => health.fatal(prepared)?,
        };
        let mut ticket = FlushTicket {
            target: segments.end_offset(),
            cuts: self.cuts,
            data: Vec::new(),
            caches: std::mem::take(&mut self.caches.waiting),
            handed_over: None,
            directory: None,
            parent: None,
            epoch_changes,
            name_changes: None,
            is_synced: false,
            health: Arc::clone(health),
        };
        if epoch_changes.is_some() {
            ticket.caches.push(epochs.path());
        }
        if self.is_new {
            ticket.caches.push(directory::topic_id_path(segments.directory()));
            ticket.parent = segments.directory().parent().map(Path::to_owned);
        }
        if let Err(error) = self.collect_unsynced(segments, &mut ticket) {
            // They are to be synced all the same, when there is room again.
            self.caches.take_back(&mut ticket.caches);
            return Err(error);
        }
        self.caches.share(&mut ticket);
        // Records in a file whose name is on disk need only the sync of that file, which includes its length. The other files may be new,
        // and `name_changes` has the new segments and the removals that a crash must not undo once later records count.
        let name_changes = self.name_changes.unsynced();
        if !ticket.caches.is_empty() || (!ticket.data.is_empty() && name_changes.is_some()) {
            (ticket.directory, ticket.name_changes) =
                (Some(segments.directory().to_path_buf()), name_changes);
        }
        self.unflushed_records = 0;
        Ok(ticket)
    }

    /// Files that were written to since the recovery point.
    fn collect_unsynced(&self, segments: &mut Segments, ticket: &mut FlushTicket) -> Result<(), LogError> {
        if self.recovery_point < segments.end_offset() {
            let from = segments.index_of(self.recovery_point);
            for segment in &mut segments.all_mut()[from..] {
                ticket.data.push((segment.file()?, segment.path()));
                segment.caches_to_sync(&mut ticket.caches)?;
            }
        }
        Ok(())
    }

    /// Takes note of a flush of this log; gives the recovery point.
    pub(crate) fn finish(
        &mut self,
        ticket: &FlushTicket,
        directory: &Path,
        epochs: &mut EpochCache,
    ) -> Result<Offset, LogError> {
        if ticket.is_synced {
            self.is_new = false;
            epochs.changes.synced(ticket.epoch_changes);
            self.name_changes.synced(ticket.name_changes);
        }
        if ticket.is_synced && ticket.cuts == self.cuts {
            self.recovery_point = self.recovery_point.max(ticket.target);
            if ticket.health.fatal(self.cut_note.advance(directory, self.recovery_point))? {
                self.name_changes.add();
            }
        }
        Ok(self.recovery_point)
    }

    /// Begins a flush and syncs it. If a file cannot be opened for now, the next flush takes over.
    pub(crate) fn sync_now(
        &mut self,
        segments: &mut Segments,
        epochs: &mut EpochCache,
        health: &Arc<Health>,
    ) -> Result<FlushTicket, LogError> {
        let unflushed_records = self.unflushed_records;
        let mut ticket = self.begin(segments, epochs, health)?;
        match ticket.try_sync() {
            Ok(()) => Ok(ticket),
            Err(Failure::Open(error)) if error.is_passing() => {
                self.caches.take_back(&mut ticket.caches);
                self.unflushed_records = unflushed_records;
                Err(error)
            }
            Err(Failure::Open(error)) => Err(ticket.fail(error)),
            Err(Failure::Sync(error)) => Err(error),
        }
    }

    /// The log's directory has another name.
    pub(crate) fn move_to(&mut self, to: &Path) {
        for path in &mut self.caches.waiting {
            if let Some(name) = path.file_name() {
                *path = to.join(name);
            }
        }
    }

    /// Frees the memory that is not in use.
    pub(crate) fn rest(&mut self) {
        self.caches.waiting.shrink_to_fit();
        self.caches.being_synced.retain(|caches| caches.strong_count() > 0);
        self.caches.being_synced.shrink_to_fit();
    }
}
