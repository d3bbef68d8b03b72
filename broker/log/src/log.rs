//! The log of a partition: a list of segments. New records go into the last one.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use ottla_wire::records::{
    BatchError, BatchHeader, BatchSlices, ControlRecord, EndTransaction, set_base_offset,
    set_partition_leader_epoch, verify_crc,
};
use uuid::Uuid;

use crate::compaction::Running;
use crate::config::LogConfig;
use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::flush::Changes;
use crate::health::Health;
use crate::producer_state::{ProducerState, Verdict};
use crate::remembered::{Remembered, SharedLimit};
use crate::segment::Segment;
use crate::{directory, fs, snapshot};

/// How many snapshots of the producer state to keep. Kafka keeps one for each segment; recovery only needs the latest ones.
const SNAPSHOTS_KEPT: usize = 10;
/// A snapshot of this size costs no more than the other files of a segment, so every new segment can have one.
const SMALL_SNAPSHOT_BYTES: u64 = 4096;

/// With fewer segments than this, a log starts a new one as soon as `segment.ms` or `segment.index.bytes` asks for it.
const SMALL_SEGMENTS_MAX: usize = 1_000;
/// If all logs together have many segments, that number is lower for the logs that have the most.
static SEGMENTS: SharedLimit = SharedLimit::new(250_000, SMALL_SEGMENTS_MAX - 1);
/// With more segments, a log waits until the last one has this size, the smallest value of `segment.bytes`. Every segment takes
/// several files, and otherwise clients could have one for each batch.
pub(crate) const SMALL_SEGMENT_BYTES: u64 = 1 << 20;

/// How many logs this process has opened.
static LOGS: AtomicU64 = AtomicU64::new(0);
/// So many changes that [`Log::generation`] counts are never made of one log.
const GENERATION_BITS: u32 = 32;

/// What an append did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendInfo {
    /// Offset of the first record.
    pub first_offset: i64,
    /// Offset of the last record.
    pub last_offset: i64,
    /// The log already has the batch at these offsets; nothing was written.
    pub is_duplicate: bool,
}

/// Whether an append begins a new segment, which waits for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Roll {
    /// The records go into the active segment.
    No,
    /// `segment.ms` or `segment.index.bytes` asks for it, but the active segment is still small.
    Early,
    /// The active segment is full, or old and not small.
    Needed,
}

/// The log of one partition. Only one writer at a time; the owner makes sure of that.
#[derive(Debug)]
pub struct Log {
    /// Every file of the log shares it.
    pub(crate) directory: Arc<Path>,
    /// All partitions of the topic share them.
    pub(crate) config: Arc<LogConfig>,
    /// Sorted by base offset and never empty; the last segment is active.
    pub(crate) segments: Vec<Segment>,
    /// Their number at the last append or rest.
    counted_segments: Remembered,
    is_early_roll_put_off: bool,
    /// How many of the segments are in the list of segments, beginning with the first.
    pub(crate) listed: usize,
    /// The list was removed, and after a crash it could be there again.
    pub(crate) may_list_return: bool,
    pub(crate) epochs: EpochCache,
    pub(crate) producers: ProducerState,
    pub(crate) log_start_offset: i64,
    pub(crate) end_offset: i64,
    pub(crate) recovery_point: i64,
    pub(crate) high_watermark: i64,
    /// How much earlier than `segment.ms` this log starts a new segment.
    pub(crate) jitter_ms: i64,
    pub(crate) unflushed_records: i64,
    /// Created and not flushed since: not even the name of its directory is on disk.
    pub(crate) is_new: bool,
    /// Files were removed without a sync of the directory. If a crash brought back a snapshot from before a truncation, or an incomplete
    /// segment, recovery would misread the records that were appended afterwards.
    pub(crate) name_changes: Changes,
    /// Written since the last flush.
    pub(crate) unsynced_snapshots: Vec<PathBuf>,
    /// The files other than data files that the unfinished flushes sync.
    pub(crate) caches_being_synced: Vec<std::sync::Weak<Vec<PathBuf>>>,
    /// Offsets of the snapshots of producers, sorted.
    pub(crate) snapshots: Vec<i64>,
    /// Bytes of the batches after the latest snapshot.
    pub(crate) bytes_since_snapshot: u64,
    /// Largest recovery point that was ever reported: a checkpoint may still contain it.
    pub(crate) recovery_point_told: i64,
    /// What the note of a cut says; none: there is no note.
    pub(crate) cut_note: Option<i64>,
    /// Counts truncations: a flush that began before one says nothing of what was appended since.
    pub(crate) cuts: u64,
    /// A sync failed, or a change of several files was cut short: what the disk holds is not known any more.
    pub(crate) health: Arc<Health>,
    /// Counts truncations and moves of the log's start: a compaction that began before one does not count. No two logs of a
    /// process begin with the same number.
    pub(crate) generation: u64,
    /// Since the log was opened, compaction has not processed records from this offset on.
    pub(crate) first_dirty_max: i64,
    pub(crate) compaction: Running,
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
        directory::write_topic_id(path, topic_id)?;
        let path = Arc::from(path);
        let mut segment = Segment::create_unsynced(&path, 0)?;
        // With many partitions, most of them are not written at the same time.
        segment.rest()?;
        let (epochs, _) = EpochCache::open(&path);
        let mut log = Self::assemble(&path, config, vec![segment], epochs, ProducerState::default());
        log.is_new = true;
        // A checkpoint may still have the progress in another log of this name.
        log.first_dirty_max = 0;
        Ok(log)
    }

    pub(crate) fn assemble(
        directory: &Arc<Path>,
        config: Arc<LogConfig>,
        segments: Vec<Segment>,
        epochs: EpochCache,
        producers: ProducerState,
    ) -> Self {
        let jitter_ms = jitter(directory, config.segment_jitter_ms);
        Self {
            directory: Arc::clone(directory),
            config,
            segments,
            counted_segments: Remembered::new(&SEGMENTS),
            is_early_roll_put_off: false,
            listed: 0,
            may_list_return: false,
            epochs,
            producers,
            log_start_offset: 0,
            end_offset: 0,
            recovery_point: 0,
            high_watermark: 0,
            jitter_ms,
            unflushed_records: 0,
            is_new: false,
            name_changes: Changes::UNKNOWN,
            unsynced_snapshots: Vec::new(),
            caches_being_synced: Vec::new(),
            snapshots: Vec::new(),
            bytes_since_snapshot: 0,
            recovery_point_told: 0,
            cut_note: None,
            cuts: 0,
            health: Arc::default(),
            generation: LOGS.fetch_add(1, Ordering::Relaxed) << GENERATION_BITS,
            first_dirty_max: i64::MAX,
            compaction: Running::default(),
        }
    }

    // --- what it is ---

    /// First offset.
    pub fn log_start_offset(&self) -> i64 {
        self.log_start_offset
    }

    /// Next offset.
    pub fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// Everything before this offset is on disk. It goes back when the log is truncated.
    pub fn recovery_point(&self) -> i64 {
        self.recovery_point
    }

    /// Whether it has records and was never synced: not even its directory's name may be on disk.
    pub fn is_young(&self) -> bool {
        self.is_new && self.end_offset > 0
    }

    /// Whether the next append has to open its files first, as after [`Self::rest`].
    pub fn is_resting(&self) -> bool {
        self.segments.last().is_some_and(|active| !active.offsets.is_in_memory())
    }

    /// Bytes of all segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(Segment::size).sum()
    }

    /// Directory of the log.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Counts truncations and changes of the log's start: records that were read before one may no longer exist.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether compaction processes this log.
    pub fn is_being_compacted(&self) -> bool {
        self.compaction.is_under_way()
    }

    /// Settings of the log.
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Changes the settings from the next append on.
    pub fn set_config(&mut self, config: impl Into<Arc<LogConfig>>) {
        let config = config.into();
        self.jitter_ms = jitter(&self.directory, config.segment_jitter_ms);
        self.config = config;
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
    pub fn update_high_watermark(&mut self, high_watermark: i64) {
        self.high_watermark = high_watermark;
        self.producers.set_high_watermark(high_watermark);
    }

    /// End of what consumers with read_committed can see. If some records of a transaction were deleted, only the
    /// remaining ones count.
    pub fn last_stable_offset(&self, high_watermark: i64) -> i64 {
        let first = self.producers.first_unstable_offset().map(|first| first.max(self.log_start_offset()));
        first.map_or(high_watermark, |first| first.min(high_watermark))
    }

    // --- leader epochs ---

    /// Starts a new leader epoch at an offset.
    pub fn begin_leader_epoch(&mut self, epoch: i32, start: i64) {
        self.epochs.begin(epoch, start);
    }

    /// Latest epoch with a record.
    pub fn latest_epoch(&self) -> Option<i32> {
        self.epochs.latest()
    }

    /// Whether every record of another log of the same partition is in this one. A record is known by its offset and leader epoch, and
    /// so is everything before it.
    pub fn has_all_of(&self, other: &Self) -> bool {
        let last = other.end_offset - 1;
        let is_in_both = || {
            self.log_start_offset <= last
                && last < self.end_offset
                && self.epoch_for_offset(last) == other.epoch_for_offset(last)
        };
        other.end_offset <= other.log_start_offset || is_in_both()
    }

    /// The epochs that began before the end of the log, each with its first offset, in order.
    pub fn epoch_starts(&self) -> Vec<(i32, i64)> {
        self.epochs.before(self.end_offset)
    }

    /// Epoch of an offset.
    pub fn epoch_for_offset(&self, offset: i64) -> Option<i32> {
        self.epochs.epoch_for_offset(offset)
    }

    /// Largest epoch that is not larger than the given one, and its end.
    pub fn end_offset_for_epoch(&self, epoch: i32) -> Option<(i32, i64)> {
        self.epochs.end_offset(epoch, self.end_offset)
    }

    /// Start of the first epoch after the given one that has records in this log.
    pub fn start_of_next_epoch(&self, epoch: i32) -> Option<i64> {
        self.epochs.start_of_next(epoch)
    }

    // --- append ---

    /// Appends validated batches as the leader, and writes offsets and leader epoch into them.
    pub fn append_as_leader(
        &mut self,
        records: &mut BytesMut,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<AppendInfo, LogError> {
        let mut headers = Vec::with_capacity(1);
        let mut position = 0;
        let mut offset = self.end_offset;
        while position < records.len() {
            let batch = &mut records[position..];
            let mut header = BatchHeader::parse_whole(batch)
                .map_err(|error| LogError::Malformed { position, reason: error.to_string() })?;
            if let Verdict::Duplicate(known) = self.producers.check(&header)? {
                return Ok(AppendInfo {
                    first_offset: known.first_offset(),
                    last_offset: known.last_offset,
                    is_duplicate: true,
                });
            }
            set_base_offset(batch, offset);
            set_partition_leader_epoch(batch, leader_epoch);
            header.base_offset = offset;
            header.partition_leader_epoch = leader_epoch;
            offset = header.next_offset();
            headers.push((header, position));
            position += header.total_length();
        }
        // Only here: a follower must take what the leader has, even if `segment.bytes` is smaller by now.
        if records.len() > self.config.segment_bytes {
            return Err(LogError::TooLarge { bytes: records.len(), limit: self.config.segment_bytes });
        }
        self.append(records, &headers, now_ms)
    }

    /// Appends batches that a leader has ordered. They must continue this log in offsets and leader epochs. Batches
    /// of a later epoch did not come from this leader, so they and everything after them are left out.
    pub fn append_as_follower(&mut self, records: &Bytes, leader_epoch: i32) -> Result<AppendInfo, LogError> {
        self.begin_with(records)?;
        let mut headers = Vec::new();
        let mut slices = BatchSlices::new(records);
        let mut next = self.end_offset;
        let mut epoch = self.epochs.epoch_for_offset(next - 1).unwrap_or(-1);
        let mut whole = 0;
        loop {
            let position = slices.position();
            let Some(batch) = slices.next() else { break };
            let malformed = |error: BatchError| LogError::Malformed { position, reason: error.to_string() };
            let (header, bytes) = batch.map_err(malformed)?;
            // A byte may have changed on the network or on the leader's disk: do not store it here too.
            verify_crc(bytes).map_err(malformed)?;
            if header.base_offset < next || header.last_offset_delta < 0 {
                return Err(LogError::NotContiguous { expected: next, found: header.base_offset });
            }
            if header.partition_leader_epoch < epoch {
                return Err(LogError::EpochWentBack { last: epoch, found: header.partition_leader_epoch });
            }
            if header.partition_leader_epoch > leader_epoch && leader_epoch >= 0 {
                break;
            }
            next = header.next_offset();
            epoch = header.partition_leader_epoch;
            whole = position + bytes.len();
            headers.push((header, position));
        }
        if self.epochs.latest() > Some(epoch) && !headers.is_empty() {
            // An epoch that this log began as leader without writing anything.
            self.epochs.truncate_from_end(self.end_offset)?;
        }
        let now_ms = headers.first().map_or(0, |(header, _)| header.max_timestamp);
        self.append(&records[..whole], &headers, now_ms)
    }

    /// DeleteRecords can leave the start of the leader's log inside a batch. A follower that begins there gets the whole batch, so its empty
    /// log begins with it. Then the follower takes over the leader's log start.
    fn begin_with(&mut self, records: &[u8]) -> Result<(), LogError> {
        if self.size_bytes() > 0 {
            return Ok(());
        }
        let Ok(first) = BatchHeader::parse(records) else { return Ok(()) };
        if first.base_offset < self.end_offset && self.end_offset <= first.last_offset() {
            self.truncate_fully_and_start_at(first.base_offset)?;
        }
        Ok(())
    }

    fn append(
        &mut self,
        bytes: &[u8],
        headers: &[(BatchHeader, usize)],
        now_ms: i64,
    ) -> Result<AppendInfo, LogError> {
        let (Some((first, _)), Some((last, _))) = (headers.first(), headers.last()) else {
            return Ok(AppendInfo {
                first_offset: self.end_offset,
                last_offset: self.end_offset - 1,
                is_duplicate: false,
            });
        };
        self.check_usable()?;
        self.counted_segments.set(self.segments.len());
        self.segments.last_mut().map_or(Ok(()), Segment::activate)?;
        let record_ms = headers.iter().map(|(header, _)| header.max_timestamp).max().unwrap_or(now_ms);
        let is_put_off = std::mem::take(&mut self.is_early_roll_put_off);
        let roll = self.roll_before(bytes.len(), last.last_offset(), record_ms);
        if roll == Roll::Needed || (roll == Roll::Early && !is_put_off) {
            // Use the end of the log, even if the first record has a higher offset because compaction removed those
            // before it. A segment ends where the next one begins, and recovery uses that to notice missing data.
            // The exception is a gap that is too large for one segment.
            let is_far = last.last_offset() - self.end_offset > i64::from(i32::MAX);
            self.roll_at(if is_far { first.base_offset } else { self.end_offset })?;
        }
        let interval_bytes = self.config.index_interval_bytes;
        let Some(active) = self.segments.last_mut() else {
            return Err(LogError::corrupt(&self.directory, 0, "the log has no segments"));
        };
        let position = active.write(bytes)?;
        let epochs_before = self.epochs.len();
        if let Err(error) = self.note_append(bytes, headers, position, interval_bytes) {
            self.undo_append(position, first.base_offset, epochs_before)?;
            return Err(error);
        }
        self.end_offset = last.next_offset();
        self.bytes_since_snapshot += bytes.len() as u64;
        Ok(AppendInfo {
            first_offset: first.base_offset,
            last_offset: last.last_offset(),
            is_duplicate: false,
        })
    }

    fn roll_before(&self, bytes: usize, last_offset: i64, record_ms: i64) -> Roll {
        match self.segments.last().filter(|active| active.has_room(bytes, last_offset, &self.config)) {
            None => Roll::Needed,
            Some(active) if !active.is_due(record_ms, &self.config, self.jitter_ms) => Roll::No,
            Some(active) if active.size() >= SMALL_SEGMENT_BYTES => Roll::Needed,
            Some(_) if self.counted_segments.exceeded_share().is_some() => Roll::No,
            Some(_) => Roll::Early,
        }
    }

    /// Whether these batches would begin a new segment. It misses rare cases, such as a gap in the offsets that is too large for one.
    pub fn roll_for(&self, records: &[u8]) -> Roll {
        let times = BatchSlices::new(records).map_while(Result::ok).map(|(header, _)| header.max_timestamp);
        times.max().map_or(Roll::No, |record_ms| self.roll_before(records.len(), self.end_offset, record_ms))
    }

    /// Says whether the next append leaves out a [`Roll::Early`].
    pub fn put_off_early_roll(&mut self, is_put_off: bool) {
        self.is_early_roll_put_off = is_put_off;
    }

    /// Adds written batches to the indexes, epochs and producer state.
    fn note_append(
        &mut self,
        bytes: &[u8],
        headers: &[(BatchHeader, usize)],
        position: u64,
        interval_bytes: usize,
    ) -> Result<(), LogError> {
        if let Some(active) = self.segments.last_mut() {
            for (header, at) in headers {
                active.note(header, position + *at as u64, interval_bytes)?;
            }
        }
        for (header, at) in headers {
            self.epochs.assign(header.partition_leader_epoch, header.base_offset)?;
            let batch = &bytes[*at..*at + header.total_length()];
            self.note_producer(header, || Ok(Bytes::copy_from_slice(batch)))?;
            self.unflushed_records += i64::from(header.record_count);
        }
        Ok(())
    }

    /// Removes batches that were written but not indexed, because the disk filled up in between. Otherwise the next
    /// append would use their offsets again, and recovery would remove everything from there on, including
    /// acknowledged records.
    fn undo_append(&mut self, position: u64, offset: i64, epochs_before: usize) -> Result<(), LogError> {
        self.name_changes.add();
        let undone = self
            .segments
            .last_mut()
            .map_or(Ok(()), |active| active.truncate(position, offset))
            .and_then(|()| self.rebuild_producers(self.end_offset));
        self.epochs.keep_first(epochs_before);
        self.producers.set_high_watermark(self.high_watermark);
        // Whatever the reason, a log that cannot be taken back is not a good prefix any more.
        self.cut_short(undone, "cannot remove incomplete records")
    }

    /// Adds a batch to the producer state. An abort also goes into the transaction index of the active segment.
    pub(crate) fn note_producer(
        &mut self,
        header: &BatchHeader,
        batch: impl FnOnce() -> Result<Bytes, LogError>,
    ) -> Result<(), LogError> {
        if !header.is_control() {
            self.producers.append(header);
            return Ok(());
        }
        if !header.is_transactional() {
            return Ok(());
        }
        let bytes = batch()?;
        let damaged = |reason: String| LogError::corrupt(&self.directory, 0, reason);
        let batch = ottla_wire::records::Batch::parse(&bytes).map_err(|error| damaged(error.to_string()))?;
        let records = batch.records().map_err(|error| damaged(error.to_string()))?;
        for record in records {
            let record = record.map_err(|error| damaged(error.to_string()))?;
            if let Ok(ControlRecord::EndTransaction { end, coordinator_epoch }) =
                ControlRecord::parse(&record)
            {
                let commit = end == EndTransaction::Commit;
                let aborted = self.producers.end_transaction(header, commit, coordinator_epoch);
                if let (Some(aborted), Some(active)) = (aborted, self.segments.last_mut()) {
                    active.transactions.push(aborted)?;
                }
            }
        }
        Ok(())
    }

    // --- segments ---

    /// Starts a new segment at the end of the log.
    pub fn roll(&mut self) -> Result<(), LogError> {
        self.roll_at(self.end_offset)
    }

    fn roll_at(&mut self, offset: i64) -> Result<(), LogError> {
        if self.segments.last().is_some_and(|active| active.size() == 0 && active.base_offset() == offset) {
            return Ok(());
        }
        if self.recovery_point < offset && offset <= self.recovery_point_told {
            // The checkpoint of the directory may still contain a recovery point from before the log was truncated.
            // Recovery begins at that segment, so everything before it must be on disk.
            self.flush()?;
        }
        if self.is_snapshot_due() {
            self.take_snapshot()?;
        }
        let begun = Segment::create(&self.directory, offset).and_then(|new| {
            self.segments.last_mut().map_or(Ok(()), Segment::deactivate)?;
            Ok(new)
        });
        match begun {
            Ok(new) => self.segments.push(new),
            Err(error) => {
                // Continue in the old segment if there is space again. An empty file in the middle would make
                // recovery remove everything after it.
                self.name_changes.add();
                let undone = Segment::remove_files(&self.directory, offset)
                    .and_then(|()| self.segments.last_mut().map_or(Ok(()), Segment::activate));
                self.cut_short(undone, "cannot remove an incomplete segment")?;
                return Err(error);
            }
        }
        self.list_segments()
    }

    /// Closes the file and frees the index entries of a log that nobody writes to, as for all closed segments. The
    /// next append loads them again; reads work but are a little slower. Useful after some seconds without an append.
    pub fn rest(&mut self) -> Result<(), LogError> {
        self.unsynced_snapshots.shrink_to_fit();
        self.caches_being_synced.retain(|caches| caches.strong_count() > 0);
        self.caches_being_synced.shrink_to_fit();
        self.snapshots.shrink_to_fit();
        self.segments.shrink_to_fit();
        self.counted_segments.set(self.segments.len());
        self.epochs.rest();
        self.producers.rest();
        match self.segments.last_mut().map_or(Ok(()), Segment::rest) {
            // On a full disk the entries stay in memory until there is room.
            Err(error) if error.is_passing() => Ok(()),
            rested => rested,
        }
    }

    /// Whether a new segment gets a snapshot. A large one has to wait until as many bytes were appended: a small batch can add a
    /// producer, and every later snapshot contains it. Recovery reads the batches after the latest snapshot.
    fn is_snapshot_due(&self) -> bool {
        snapshot::is_at_most(&self.producers, self.bytes_since_snapshot.max(SMALL_SNAPSHOT_BYTES))
    }

    /// Saves the producer state at the end of the log and deletes old snapshots.
    fn take_snapshot(&mut self) -> Result<(), LogError> {
        // Also without producers: if there is no snapshot at all, the next start has to read the whole log.
        if self.end_offset <= self.log_start_offset && self.snapshots.is_empty() {
            return Ok(());
        }
        let path = snapshot::path(&self.directory, self.end_offset);
        snapshot::write(&path, &self.producers)?;
        self.unsynced_snapshots.push(path);
        self.bytes_since_snapshot = 0;
        let floor = self.recovery_floor();
        let needed = self.snapshots.iter().rposition(|offset| *offset <= floor).unwrap_or(0);
        if self.snapshots.last() != Some(&self.end_offset) {
            self.snapshots.push(self.end_offset);
        }
        let first = self.segments.first().map_or(0, Segment::base_offset);
        let of_deleted = self.snapshots.partition_point(|offset| *offset < first);
        let kept = if self.config.is_tiered { usize::MAX } else { SNAPSHOTS_KEPT };
        let old = self.snapshots.len().saturating_sub(kept).max(of_deleted).min(needed);
        for offset in &self.snapshots[..old] {
            fs::remove(&snapshot::path(&self.directory, *offset))?;
        }
        self.snapshots.drain(..old);
        Ok(())
    }

    /// Where recovery after a crash would begin: at a segment. It builds the transaction indexes from there on again, so it cannot
    /// use later snapshots.
    pub(crate) fn recovery_floor(&self) -> i64 {
        self.segments.get(self.segment_of(self.recovery_point)).map_or(0, Segment::base_offset)
    }

    // --- the end ---

    /// Flushes and closes everything, so that the next start does not have to read any segment. If nobody has written
    /// to the log since it was opened after a clean stop, this changes nothing.
    pub fn close(mut self) -> Result<(), LogError> {
        if self.snapshots.last() != Some(&self.end_offset) {
            self.take_snapshot()?;
        }
        self.flush()?;
        self.segments.last_mut().map_or(Ok(()), Segment::sync_indexes)?;
        self.list_last_aborts()
    }

    /// Renames the directory to `topic-partition.<uuid>-delete`, so that nothing finds it; returns the name, to
    /// delete it later. Call [`directory::sync_names`] before that.
    pub fn rename_for_deletion(self) -> Result<PathBuf, LogError> {
        self.compaction.end();
        let name = self.directory.file_name().and_then(std::ffi::OsStr::to_str).unwrap_or_default();
        let (topic, partition) = name.rsplit_once('-').unwrap_or((name, "0"));
        let to = self.directory.with_file_name(directory::name_with_id(topic, partition, "-delete"));
        fs::rename(&self.directory, &to)?;
        Ok(to)
    }
}

/// A part of the jitter that differs between logs but stays the same for each log.
fn jitter(directory: &Path, jitter_ms_max: i64) -> i64 {
    let name = directory.file_name().map(std::ffi::OsStr::as_encoded_bytes).unwrap_or_default();
    let hash = name.iter().fold(17u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(u32::from(*byte)));
    if jitter_ms_max <= 0 { 0 } else { i64::from(hash) % jitter_ms_max }
}

#[cfg(test)]
mod segment_limit_tests {
    use ottla_wire::records::{BatchBuilder, BatchOptions};

    use super::*;

    #[test]
    fn a_log_gets_fewer_small_segments_if_other_logs_have_many() {
        static LIMIT: SharedLimit = SharedLimit::new(20, 999);
        let mut other = Remembered::new(&LIMIT);
        other.set(500);
        let directory = tempfile::tempdir().unwrap();
        let config = LogConfig { segment_ms: 1, ..LogConfig::default() };
        let mut log = Log::create(&directory.path().join("t-0"), Uuid::from_u128(7), config, 0).unwrap();
        log.counted_segments = Remembered::new(&LIMIT);
        for time_ms in (0..200).step_by(10) {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.add(time_ms, None, Some(b"v"), &[]).unwrap();
            log.append_as_leader(&mut BytesMut::from(&builder.finish().unwrap()[..]), 0, time_ms).unwrap();
        }
        assert_eq!(log.segments.len(), 11);
    }
}
