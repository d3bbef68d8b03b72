//! The log of a partition. [`Log`] holds the parts that make it up, and calls them in the right order.

mod append;
mod close;
mod flush;
mod own_epochs;
mod remove;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_files::Durability;
use ottla_files::waits::SyncUnderLock;
use ottla_ids::{LeaderEpoch, Offset};
use uuid::Uuid;

pub use self::append::AppendInfo;
pub use self::close::Closing;
pub use self::own_epochs::OwnEpochs;
use crate::compaction::{Cleanable, Compaction, CompactionState};
use crate::config::LogConfig;
use crate::cut_note::CutNote;
use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::flush::FlushState;
use crate::health::Health;
use crate::producer_state::ProducerState;
use crate::read::ReadSlice;
use crate::recovery::{self, LoadProgress, LoadReport, Loaded, OpenOptions};
use crate::roll::RollPolicy;
use crate::segment::Segment;
use crate::segments::Segments;
use crate::snapshots::Snapshots;
use crate::tiering::Past;
use crate::{directory, fs, snapshot};

/// How many logs this process has opened.
static LOGS: AtomicU64 = AtomicU64::new(0);
/// So many changes that [`Log::generation`] counts are never made of one log.
const GENERATION_BITS: u32 = 32;

/// The log of one partition. Only one writer at a time; the owner makes sure of that.
#[derive(Debug)]
pub struct Log {
    /// All partitions of the topic share them.
    config: Arc<LogConfig>,
    pub(crate) segments: Segments,
    pub(crate) rolls: RollPolicy,
    epochs: EpochCache,
    producers: ProducerState,
    snapshots: Snapshots,
    flushes: FlushState,
    high_watermark: Offset,
    /// A sync failed, or a change of several files was cut short: what the disk holds is not known any more.
    health: Arc<Health>,
    /// Counts truncations and moves of the log's start: a compaction that began before one does not count. No two logs of a
    /// process begin with the same number.
    generation: u64,
    compaction: CompactionState,
}

impl Log {
    /// A new, empty log in a directory that is not there yet. One that is there is another log's, and is left alone.
    ///
    /// Nothing is synced: thousands of partitions may come at once, and nothing was promised of them. The first flush syncs the
    /// directory's own name and what is in it before any record counts as being on disk (I33); a crash before that leaves a
    /// directory that is created again, or none.
    pub fn create(
        path: &Path,
        topic_id: Uuid,
        config: impl Into<Arc<LogConfig>>,
        _now_ms: i64,
    ) -> Result<Self, LogError> {
        std::fs::create_dir(path).map_err(LogError::io("cannot create", path))?;
        Self::begin_in(path, topic_id, config.into()).inspect_err(|_| {
            // Nobody else knows of it yet, and it is in the way of the next attempt.
            drop(std::fs::remove_dir_all(path));
        })
    }

    fn begin_in(path: &Path, topic_id: Uuid, config: Arc<LogConfig>) -> Result<Self, LogError> {
        directory::write_first_topic_id(path, topic_id)?;
        let path = Arc::from(path);
        let segment = Segment::create_first(&path)?;
        let epochs = EpochCache::put_off(&path);
        let segments = Segments::new(path, vec![segment], Offset::ZERO, Offset::ZERO);
        Ok(Self::assemble(
            config,
            Loaded::new(segments, epochs, FlushState::new(Offset::ZERO, CutNote::default(), true)),
        ))
    }

    /// Opens a log that is there.
    pub fn open(
        directory: &Path,
        config: impl Into<Arc<LogConfig>>,
        options: OpenOptions,
    ) -> Result<(Self, LoadReport), LogError> {
        Self::open_with_progress(directory, config, options, &LoadProgress::default())
    }

    /// As [`Self::open`]; somebody watches.
    pub fn open_with_progress(
        directory: &Path,
        config: impl Into<Arc<LogConfig>>,
        options: OpenOptions,
        progress: &LoadProgress,
    ) -> Result<(Self, LoadReport), LogError> {
        let (loaded, report) = recovery::load(&Arc::from(directory), options, progress)?;
        let mut log = Self::assemble(config.into(), loaded);
        // Most partitions of many are not written to at once.
        log.rest()?;
        Ok((log, report))
    }

    fn assemble(config: Arc<LogConfig>, loaded: Loaded) -> Self {
        let Loaded { segments, epochs, producers, snapshots, flushes, high_watermark } = loaded;
        Self {
            rolls: RollPolicy::new(segments.directory(), &config),
            // Passes may have seen records that are lost now, or those of another log of this name. Others will have their offsets.
            compaction: CompactionState::new(segments.end_offset()),
            config,
            segments,
            epochs,
            producers,
            snapshots,
            flushes,
            high_watermark,
            health: Arc::default(),
            generation: LOGS.fetch_add(1, Ordering::Relaxed) << GENERATION_BITS,
        }
    }

    // --- what it is ---

    /// The segments, for searches other than [`Self::read`].
    pub fn segments(&self) -> &Segments {
        &self.segments
    }

    /// First offset.
    pub fn log_start_offset(&self) -> Offset {
        self.segments.log_start_offset()
    }

    /// Next offset.
    pub fn end_offset(&self) -> Offset {
        self.segments.end_offset()
    }

    /// Bytes of all segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments.size_bytes()
    }

    /// Directory of the log.
    pub fn directory(&self) -> &Path {
        self.segments.directory()
    }

    /// Batches from the one that holds `offset` on, whole ones, at most `bytes_max` bytes, all of them before `until`
    /// (the log's end, the high watermark, the last stable offset: always between two batches). The first batch may be
    /// larger if `at_least_one`.
    pub fn read(
        &self,
        offset: Offset,
        bytes_max: usize,
        until: Offset,
        at_least_one: bool,
    ) -> Result<ReadSlice, LogError> {
        self.segments.read(offset, bytes_max, until, at_least_one)
    }

    /// Counts truncations and changes of the log's start: records that were read before one may no longer exist.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether the log can continue. If not, it can only be reopened.
    pub fn is_usable(&self) -> bool {
        self.health.fault().is_none()
    }

    /// Settings of the log.
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Changes the settings from the next append on.
    pub fn set_config(&mut self, config: impl Into<Arc<LogConfig>>) {
        self.config = config.into();
        self.rolls.configure(self.segments.directory(), &self.config);
    }

    /// What the log knows about producers.
    pub fn producers(&self) -> &ProducerState {
        &self.producers
    }

    /// Forgets producers if this log has more than its share of what all logs may remember. Appends do that too, but the share also
    /// shrinks when other logs grow, so call it regularly.
    pub fn forget_surplus_producers(&mut self) {
        self.producers.forget_surplus();
    }

    /// The high watermark has moved: transactions that end before it are stable.
    pub fn update_high_watermark(&mut self, high_watermark: Offset) {
        self.high_watermark = high_watermark;
        self.producers.set_high_watermark(high_watermark);
    }

    /// End of what consumers with read_committed can see. If some records of a transaction were deleted, only the
    /// remaining ones count.
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        let first = self.producers.first_unstable_offset().map(|first| first.max(self.log_start_offset()));
        first.map_or(high_watermark, |first| first.min(high_watermark))
    }

    // --- leader epochs ---

    /// Latest epoch with a record.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest()
    }

    /// Whether every record of another log of the same partition is in this one, or was deleted from it. A record is known by its offset and leader epoch, and
    /// so is everything before it.
    pub fn has_all_of(&self, other: &Self) -> bool {
        let last = other.end_offset() - 1;
        let is_in_both = || {
            self.log_start_offset() <= last
                && last < self.end_offset()
                && self.epoch_for_offset(last) == other.epoch_for_offset(last)
        };
        other.end_offset() <= other.log_start_offset() || is_in_both()
    }

    /// The epochs that began before the end of the log, each with its first offset, in order.
    pub fn epoch_starts(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.epochs.before(self.end_offset())
    }

    /// Epoch of an offset.
    pub fn epoch_for_offset(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.epoch_for_offset(offset)
    }

    /// Largest epoch that is not larger than the given one, and its end.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.end_offset(epoch, self.end_offset())
    }

    /// Start of the first epoch after the given one that has records in this log.
    pub fn start_of_next_epoch(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.epochs.start_of_next(epoch)
    }

    // --- tiered storage ---

    /// What a log has to know about the records before an offset if it does not have them.
    pub fn past_at(&mut self, offset: Offset) -> Result<Past, LogError> {
        let producers = snapshot::encode(&self.snapshots.producers_at(&self.segments, offset)?);
        let producers = producers.map_err(|reason| LogError::corrupt(self.directory(), 0, reason))?;
        Ok(Past { producers: producers.into(), epochs: self.epochs.before(offset) })
    }

    /// Deletes all records and starts again at an offset, with what [`Self::past_at`] gave for that offset.
    pub fn start_after(&mut self, past: &Past, offset: Offset) -> Result<(), LogError> {
        let _allowed = SyncUnderLock::Truncation.allow();
        self.truncate_fully_and_start_at(offset)?;
        self.epochs.replace(&past.epochs)?;
        // Nothing here could build it again.
        fs::replace(&snapshot::path(self.directory(), offset), &past.producers, Durability::Synced)?;
        self.snapshots.rebuild_producers(&mut self.producers, &self.segments, offset)
    }

    /// Takes over the leader epochs of the log that this one is a copy of.
    pub fn copy_epochs(&mut self, original: &Self) -> Result<(), LogError> {
        self.epochs.replace(&original.epochs.before(self.end_offset()))
    }

    // --- compaction ---

    /// Whether compaction processes this log.
    pub fn is_being_compacted(&self) -> bool {
        self.compaction.is_under_way()
    }

    /// The first offset that no pass has seen, by an entry of `cleaner-offset-checkpoint`. The entry may be older than a truncation, and
    /// then it would take new records for old ones.
    pub fn first_dirty(&self, checkpoint: Offset) -> Offset {
        self.compaction.first_dirty(checkpoint)
    }

    /// How much there is to compact. `first_dirty` is the log's entry in `cleaner-offset-checkpoint`; none: nothing was ever
    /// compacted.
    pub fn cleanable(&self, first_dirty: Option<Offset>, now_ms: i64) -> Result<Cleanable, LogError> {
        let first_dirty = self.first_dirty(first_dirty.unwrap_or(self.log_start_offset()));
        let stable_offset = self.last_stable_offset(self.high_watermark);
        Cleanable::of(&self.segments, &self.config, first_dirty, stable_offset, now_ms)
    }

    /// Plans a pass, swaps its segments in, and finishes it.
    pub fn compaction(&mut self) -> Compaction<'_> {
        let (stable_offset, generation) = (self.last_stable_offset(self.high_watermark), self.generation);
        let Self { compaction: state, segments, config, producers, snapshots, health, .. } = self;
        let snapshots = snapshots.offsets();
        Compaction { state, segments, config, producers, snapshots, health, stable_offset, generation }
    }

    // --- rest, move and close ---

    /// Whether the next append has to open its files first, as after [`Self::rest`].
    pub fn is_resting(&self) -> bool {
        self.segments.active().is_some_and(|active| !active.offsets.is_in_memory())
    }

    /// Whether it rests with no file open, and needs no flush however much time passes.
    pub fn is_idle(&mut self) -> bool {
        let waits_for_flush = self.config.flush_ms != i64::MAX && self.recovery_point() < self.end_offset();
        self.is_resting()
            && !self.segments.all_mut().last_mut().is_some_and(Segment::holds_file)
            && !(waits_for_flush || self.is_young() || self.has_unsynced_segments())
    }

    /// Closes the file and frees the index entries of a log that nobody writes to, as for all closed segments. The
    /// next append loads them again; reads work but are a little slower. Useful after some seconds without an append.
    pub fn rest(&mut self) -> Result<(), LogError> {
        self.flushes.rest();
        self.snapshots.rest();
        self.rolls.count(&self.segments);
        self.epochs.rest();
        self.producers.rest();
        self.segments.rest()
    }

    /// Gives the log's directory another name, on the same file system, and syncs that: a copy that was made in a `-future`
    /// directory takes the partition's name. Slices that were read before stay readable.
    pub fn rename_directory(&mut self, to: &Path) -> Result<(), LogError> {
        self.health.check(self.directory())?;
        self.compaction.end_pass();
        fs::rename(self.directory(), to)?;
        self.generation += 1;
        self.compaction.start_over(self.segments.log_start_offset());
        self.segments.move_to(to);
        self.epochs.move_to(self.segments.directory());
        self.flushes.move_to(to);
        self.rolls.configure(to, &self.config);
        to.parent().map_or(Ok(()), fs::sync_directory)
    }

    /// Flushes and closes everything, so that the next start does not have to read any segment. If nobody has written
    /// to the log since it was opened after a clean stop, this changes nothing.
    pub fn close(mut self) -> Result<(), LogError> {
        self.closing().write()?;
        self.flush()?;
        self.segments.active_mut()?.sync_indexes()
    }

    /// Renames the directory to `topic-partition.<uuid>-delete`, so that nothing finds it; returns the name, to
    /// delete it later. Call [`directory::sync_names`] before that.
    pub fn rename_for_deletion(self) -> Result<PathBuf, LogError> {
        self.compaction.end_pass();
        let name = self.directory().file_name().and_then(std::ffi::OsStr::to_str).unwrap_or_default();
        let (topic, partition) = name.rsplit_once('-').unwrap_or((name, "0"));
        let to = self.directory().with_file_name(directory::name_with_id(topic, partition, "-delete"));
        fs::rename(self.directory(), &to)?;
        Ok(to)
    }
}
