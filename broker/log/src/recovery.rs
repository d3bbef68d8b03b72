//! Opens a log. After a clean stop, it reads only what the caches do not contain. After a crash, it reads and checks everything
//! from the recovery point on and truncates the log at the first invalid byte.
//!
//! The result is always a prefix of the old log. If the process crashes during recovery, the next recovery gives the same result.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_ids::{LeaderEpoch, Offset};

use crate::batch_reader::BatchReader;
use crate::compaction::finish_swaps;
use crate::cut_note::CutNote;
use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::flush::FlushState;
use crate::headers::Headers;
use crate::producer_state::ProducerState;
use crate::segment::{SWAP, Segment, file_name};
use crate::segments::{Segments, index_of};
use crate::snapshots::{self, Snapshots};
use crate::truncate::Truncation;
use crate::{cut_note, epoch_cache, fs, segment_list};

/// Progress is counted in steps of so many bytes.
const PROGRESS_BYTES: u64 = 16 << 20;

/// What the directory's checkpoints say of a log.
#[derive(Debug, Clone, Copy, Default)]
pub struct OpenOptions {
    /// Everything before this offset was synced.
    pub recovery_point: Offset,
    /// The last stop was a clean one.
    pub clean_shutdown: bool,
    /// First offset.
    pub log_start_offset: Offset,
    /// Wall clock.
    pub now_ms: i64,
    /// Damage before the recovery point, or a data file that is missing there, is [`LogError::Damaged`], and nothing is truncated: those
    /// records were on disk once and may have been acknowledged (I29). If this is false, the log is truncated there, as at an incomplete
    /// end.
    pub keeps_damage: bool,
}

/// How far the opening of logs has come, for who waits; many logs may count into one.
#[derive(Debug, Default)]
pub struct LoadProgress {
    /// Bytes that are to be read and checked, of the logs that were begun.
    pub bytes_to_check: AtomicU64,
    /// Bytes that were.
    pub bytes_checked: AtomicU64,
}

/// What opening a log took.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LoadReport {
    /// Bytes that were read and checked.
    pub checked_bytes: u64,
    /// Bytes that were cut off.
    pub truncated_bytes: u64,
    /// Segments behind the damage, which were removed.
    pub removed_segments: usize,
    /// Where the log was cut because of damage. Before the recovery point this is no torn tail: the disk has lost what it said
    /// it had, and the replica must get it from elsewhere.
    pub cut_at: Option<Offset>,
    /// The log ends before what was on disk once.
    pub is_short: bool,
    /// The broker crashed before it had flushed any record, and the data file is still there. A power failure may have emptied it.
    pub was_never_flushed: bool,
}

/// What a log begins with.
pub(crate) struct Loaded {
    pub(crate) segments: Segments,
    pub(crate) epochs: EpochCache,
    pub(crate) producers: ProducerState,
    pub(crate) snapshots: Snapshots,
    pub(crate) flushes: FlushState,
    pub(crate) high_watermark: Offset,
}

impl Loaded {
    /// Without producers, until somebody rebuilds their state.
    pub(crate) fn new(segments: Segments, epochs: EpochCache, flushes: FlushState) -> Self {
        Self {
            segments,
            epochs,
            producers: ProducerState::default(),
            snapshots: Snapshots::default(),
            flushes,
            high_watermark: Offset::ZERO,
        }
    }

    /// Removes all records, because the log starts behind them.
    fn start_at(&mut self, offset: Offset) -> Result<(), LogError> {
        let Self { segments, epochs, producers, snapshots, flushes, high_watermark } = self;
        *high_watermark = offset;
        Truncation { segments, epochs, producers, snapshots, flushes }.start_at(offset)
    }
}

/// Reads the log in a directory, and repairs it.
pub(crate) fn load(
    directory: &Arc<Path>,
    options: OpenOptions,
    progress: &LoadProgress,
) -> Result<(Loaded, LoadReport), LogError> {
    let mut files = finish_all_swaps(directory)?;
    let mut report = LoadReport::default();
    let list = if files.has(segment_list::NAME) { segment_list::read(directory)? } else { Vec::new() };
    let cut_note = if options.clean_shutdown { None } else { cut_note::read(directory)? };
    let recovery_point = cut_note.map_or(options.recovery_point, |note| note.min(options.recovery_point));
    let mut bases = files.bases.clone();
    report.was_never_flushed =
        !options.clean_shutdown && options.recovery_point <= Offset::ZERO && bases == [Offset::ZERO];
    let synced_offset = if options.clean_shutdown { Offset::MAX } else { recovery_point };
    let missing =
        segment_list::first_missing(directory, &list, &bases, options.log_start_offset, synced_offset)?;
    if let Some(missing) = missing {
        if !options.keeps_damage {
            remove_behind(directory, &mut bases, missing, &mut report)?;
        } else if options.clean_shutdown || missing < recovery_point {
            // Nothing was removed yet: if somebody brings the file back, the log is complete.
            return Err(LogError::Damaged {
                path: directory.to_path_buf(),
                offset: missing,
                recovery_point,
                reason: format!("{missing:020}.log is missing or too short"),
            });
        }
        // Otherwise nobody knows what was on disk, perhaps because somebody removed the checkpoint to use what is left of the log.
    }
    tidy(&files)?;
    // Somebody who deletes a segment's offset index has probably deleted its other indexes too. A tiny log relies on this as well.
    let lost_aborts = segment_list::first_with_lost_aborts(directory, &list, &bases)
        .into_iter()
        .chain(files.first_without_index())
        .min();
    let mut segments = Vec::with_capacity(bases.len().max(1));
    let active = bases.last().copied().filter(|_| options.clean_shutdown);
    for base in bases {
        let open = if active == Some(base) { Segment::open_active } else { Segment::open };
        segments.push(open(directory, base)?);
    }
    if let [only] = &mut segments[..]
        && files.lacks_first_indexes()
    {
        only.note_no_indexes();
    }
    if segments.is_empty() {
        segments.push(Segment::create(directory, options.log_start_offset.max(Offset::ZERO))?);
    }
    let is_put_off = segments.iter().all(Segment::is_tiny) && !files.has(epoch_cache::FILE);
    let (epochs, has_epochs) =
        if is_put_off { (EpochCache::put_off(directory), false) } else { EpochCache::open(directory) };
    let first = segments.first().map_or(Offset::ZERO, Segment::base_offset);
    let start = options.log_start_offset.max(first);
    let mut epochs_found = Vec::new();
    let mut snapshots_until = lost_aborts.unwrap_or(Offset::MAX);
    if options.clean_shutdown {
        if files.has(cut_note::NAME) {
            cut_note::remove(directory)?;
        }
    } else {
        // The transaction indexes from this segment on are built again, because later snapshots do not contain their aborted
        // transactions.
        let unflushed = &segments[index_of(&segments, recovery_point)..];
        snapshots_until = snapshots_until.min(unflushed.first().map_or(Offset::ZERO, Segment::base_offset));
        progress.bytes_to_check.fetch_add(unflushed.iter().map(Segment::size).sum(), Ordering::Relaxed);
        let mut recovery =
            Recovery { directory, segments: &mut segments, recovery_point, report: &mut report };
        epochs_found = recovery.run(&list, options.keeps_damage, progress)?;
    }
    let may_have_list = files.has(segment_list::NAME) || files.bases.len() > 1;
    // This comes before the indexes are built: a missing one may be the only sign of lost aborts. If we crash, the next start has to
    // read these batches too, and it does if they have no snapshot.
    let mut snapshots = std::mem::take(&mut files.snapshots);
    snapshots::remove_after(directory, &mut snapshots, snapshots_until)?;
    if !options.clean_shutdown {
        index_segment_ending_at(&mut segments, recovery_point)?;
    }
    restore_indexes(&mut segments, files.has_all_indexes())?;
    let end = segments.last_mut().map_or(Ok(Offset::ZERO), |active| find_end(active, &mut report))?;
    report.is_short = end < recovery_point;
    // Nobody knows whether it was ever synced: its names go with the next flush.
    let is_new = !options.clean_shutdown && options.recovery_point <= first;
    let cut_note = CutNote::new(cut_note, options.recovery_point);
    let flushes = FlushState::new(recovery_point.clamp(start.min(end), end), cut_note, is_new);
    let mut log = Loaded::new(Segments::new(Arc::clone(directory), segments, start, end), epochs, flushes);
    if start > end {
        log.start_at(start)?;
        snapshots.clear();
    }
    repair_epochs(&mut log.epochs, has_epochs, &log.segments)?;
    // The file may be older than the crash: what was checked knows better.
    for (epoch, start) in epochs_found.into_iter().filter(|(_, start)| *start < log.segments.end_offset()) {
        log.epochs.assign(epoch, start)?;
    }
    log.snapshots.rebuild_from(snapshots, &mut log.producers, &log.segments, snapshots_until)?;
    sync_rebuilt_indexes(&mut log.segments, log.flushes.recovery_point())?;
    if may_have_list {
        log.segments.list().correct(&list)?;
    }
    Ok((log, report))
}

/// After a crash: checks the segments that were not flushed, and cuts the log at the first invalid byte.
struct Recovery<'a> {
    directory: &'a Path,
    segments: &'a mut Vec<Segment>,
    recovery_point: Offset,
    report: &'a mut LoadReport,
}

impl Recovery<'_> {
    /// Reads every segment that was written to since the recovery point. Returns the leader epochs in them, with their first offsets.
    fn run(
        &mut self,
        list: &[u8],
        keeps_damage: bool,
        progress: &LoadProgress,
    ) -> Result<Vec<(LeaderEpoch, Offset)>, LogError> {
        let (mut epochs, closed) = (Vec::new(), segment_list::closed_segments(list));
        let mut at = index_of(self.segments, self.recovery_point);
        while at < self.segments.len() {
            let segment = &mut self.segments[at];
            let (valid, end, reason) = check_segment(segment, self.report, &mut epochs, progress)?;
            let is_damaged = valid < segment.size();
            // A segment ends where the next one begins: otherwise its tail was lost, and what is behind does not count. Our compaction
            // only leaves gaps of more offsets than a segment could have lost. Kafka's leaves any, and only the list can tell.
            let next = self.segments.get(at + 1).map_or(end, Segment::base_offset);
            let has_lost_tail = (1..=i64::from(i32::MAX)).contains(&(next - end))
                && !closed.contains(&(self.segments[at].base_offset(), valid, next));
            let is_cut = is_damaged || next < end || has_lost_tail;
            let is_last = at + 1 >= self.segments.len();
            if keeps_damage && end < self.recovery_point && (is_cut || is_last) {
                return Err(LogError::Damaged {
                    path: self.directory.to_path_buf(),
                    offset: end,
                    recovery_point: self.recovery_point,
                    reason: reason.unwrap_or_else(|| "the log ends there".to_owned()),
                });
            }
            if is_cut {
                self.report.cut_at = Some(end);
                self.cut_behind(at, valid)?;
            }
            if at + 1 < self.segments.len() {
                self.segments[at].deactivate()?;
            }
            at += 1;
        }
        Ok(epochs)
    }

    /// Keeps the first bytes of a segment, and nothing behind it. The last segments go first: a crash leaves no hole.
    fn cut_behind(&mut self, at: usize, valid: u64) -> Result<(), LogError> {
        while self.segments.len() > at + 1
            && let Some(segment) = self.segments.pop()
        {
            self.report.truncated_bytes += segment.size();
            self.report.removed_segments += 1;
            segment.remove()?;
        }
        fs::sync_directory(self.directory)?;
        let segment = &mut self.segments[at];
        if valid < segment.size() {
            self.report.truncated_bytes += segment.size() - valid;
            let file = segment.file()?;
            let path = segment.path();
            fs::set_length(&file, &path, valid)?;
            fs::sync(&file, &path)?;
            segment.set_size(valid);
        }
        tracing::warn!(
            directory = %self.directory.display(),
            truncated_bytes = self.report.truncated_bytes,
            removed_segments = self.report.removed_segments,
            "truncated the log at its first damaged, incomplete or missing batch"
        );
        Ok(())
    }
}

/// A segment that was closed at the recovery point has its records and aborted transactions on disk, but its other indexes had to wait
/// for the next flush. Any part of them may be lost, so they are built from the beginning.
fn index_segment_ending_at(segments: &mut [Segment], recovery_point: Offset) -> Result<(), LogError> {
    let next = index_of(segments, recovery_point);
    if next == 0 || segments[next].base_offset() != recovery_point {
        return Ok(());
    }
    let closed = &mut segments[next - 1];
    closed.reset_offset_and_time_indexes()?;
    closed.index_again()?;
    closed.deactivate()
}

/// The next start trusts the indexes before the recovery point, and no flush goes back there.
fn sync_rebuilt_indexes(segments: &mut Segments, recovery_point: Offset) -> Result<(), LogError> {
    let passed = segments.index_of(recovery_point);
    let mut has_new_names = false;
    for segment in &mut segments.all_mut()[..passed] {
        has_new_names |= segment.has_unsynced_indexes();
        segment.sync_indexes()?;
    }
    if has_new_names { fs::sync_directory(segments.directory()) } else { Ok(()) }
}

/// Builds the indexes of segments that lack a file, or whose time index was empty or unreadable when they were opened.
/// A search by time would skip such a segment. `are_listed`: the directory had the files of all segments.
pub(crate) fn restore_indexes(segments: &mut [Segment], are_listed: bool) -> Result<(), LogError> {
    let inactive = segments.len().saturating_sub(1);
    for (at, segment) in segments.iter_mut().enumerate() {
        let is_there = are_listed
            || segment.is_tiny()
            || segment.offsets.path().exists() && segment.times.path().exists();
        let has_times = at == inactive || segment.size() == 0 || segment.max_timestamp_offset.is_known();
        if is_there && has_times {
            continue;
        }
        if at < inactive {
            segment.replace_indexes()?;
        } else {
            // After a crash, the next start builds the indexes of the active segment in any case.
            segment.reset_offset_and_time_indexes()?;
            segment.index_again()?;
        }
    }
    Ok(())
}

/// Walks from the active segment's last index entry to its end, and returns the end offset.
pub(crate) fn find_end(active: &mut Segment, report: &mut LoadReport) -> Result<Offset, LogError> {
    active.activate()?;
    let base = active.base_offset();
    let file = active.file()?;
    if !active.last_index_entry_fits(&file) {
        // A cache that is wrong must not decide where the log ends.
        active.reset_offset_and_time_indexes()?;
        active.index_again()?;
    }
    let mut headers = Headers::new(&file, active.offsets.last().map_or(0, |entry| u64::from(entry.position)));
    let mut end = base;
    active.first_timestamp = active.complete_header_at(&file, 0)?.map(|header| header.max_timestamp);
    while let Some((header, _)) = headers.advance_complete(active)? {
        if header.max_timestamp > active.max_timestamp && header.record_count > 0 {
            active.max_timestamp = header.max_timestamp;
            active.max_timestamp_offset = Offset(header.last_offset());
        }
        end = Offset(header.next_offset());
    }
    if headers.position() < active.size() {
        // A copied or damaged directory with a marker of a clean stop: what is not a batch cannot be served.
        report.truncated_bytes += active.size() - headers.position();
        active.truncate(headers.position(), end)?;
    }
    Ok(end)
}

/// Makes the epochs cover the log's records: none begins after its end, and those that the file lacks come from the batches.
fn repair_epochs(epochs: &mut EpochCache, has_epochs: bool, segments: &Segments) -> Result<(), LogError> {
    epochs.truncate_from_end(segments.end_offset())?;
    match epochs.first_offset() {
        // The file forgets deleted records before the checkpoint has the new log start. A crash in between brings them back.
        Some(first) if first > segments.log_start_offset() => epochs.prepend(epochs_before(segments, first)?),
        Some(_) => Ok(()),
        None if has_epochs && segments.end_offset() == segments.log_start_offset() => Ok(()),
        None => epochs.assign_all(&epochs_before(segments, Offset::MAX)?),
    }
}

/// The epochs of the batches that begin before an offset, with their first offsets.
fn epochs_before(segments: &Segments, end: Offset) -> Result<Vec<(LeaderEpoch, Offset)>, LogError> {
    let mut found = Vec::new();
    for segment in segments.all() {
        let file = segment.file()?;
        let mut headers = Headers::new(&file, 0);
        while let Some((header, _)) = headers.advance(segment)? {
            if Offset(header.base_offset) >= end {
                return Ok(found);
            }
            let epoch = LeaderEpoch(header.partition_leader_epoch);
            if found.last().is_none_or(|(last, _)| *last < epoch) {
                found.push((epoch, Offset(header.base_offset)));
            }
        }
    }
    Ok(found)
}

/// Finishes the swaps that a crash has interrupted; gives the files that are there then.
fn finish_all_swaps(directory: &Path) -> Result<Files, LogError> {
    let found = list(directory)?;
    if found.swaps.is_empty() && !found.has_index_swaps {
        return Ok(found);
    }
    finish_swaps(directory, &found.swaps, &found.bases)?;
    list(directory)
}

/// Removes what is left of a missing segment, and those behind it: readers would skip what was in it.
/// The last ones go first, so after a crash, it is still the first one that is missing.
fn remove_behind(
    directory: &Path,
    bases: &mut Vec<Offset>,
    missing: Offset,
    report: &mut LoadReport,
) -> Result<(), LogError> {
    report.cut_at = Some(missing);
    while let Some(base) = bases.pop_if(|base| *base >= missing) {
        let path = file_name(directory, base, "log");
        report.truncated_bytes += std::fs::metadata(&path).map_err(LogError::io("cannot read", &path))?.len();
        report.removed_segments += 1;
        Segment::remove_files(directory, base)?;
    }
    tracing::warn!(
        directory = %directory.display(),
        missing = missing.0,
        truncated_bytes = report.truncated_bytes,
        removed_segments = report.removed_segments,
        "truncated the log at a missing data file"
    );
    fs::sync_directory(directory)
}

/// Removes what a crash left of deletions and cleanings, and indexes without a data file.
fn tidy(found: &Files) -> Result<(), LogError> {
    for path in &found.leftovers {
        fs::remove(path)?;
    }
    for (base, path) in &found.indexes {
        if found.bases.binary_search(base).is_err() {
            fs::remove(path)?;
        }
    }
    Ok(())
}

/// The files of a log's directory, by what is to be done with them.
#[derive(Debug, Default)]
struct Files {
    /// Of data files, rising.
    bases: Vec<Offset>,
    /// Of data files that compaction was about to put into their place, rising.
    swaps: Vec<Offset>,
    has_index_swaps: bool,
    indexes: Vec<(Offset, PathBuf)>,
    /// Rising.
    snapshots: Vec<Offset>,
    /// Those of [`FIXED_NAMES`] that are there. With many partitions, looking for each of them again would add seconds to a start.
    fixed_names: Vec<&'static str>,
    /// To be removed; indexes to be swapped are among them, once no data file is.
    leftovers: Vec<PathBuf>,
}

const FIXED_NAMES: [&str; 3] = [segment_list::NAME, cut_note::NAME, epoch_cache::FILE];

impl Files {
    fn has(&self, fixed_name: &str) -> bool {
        self.fixed_names.contains(&fixed_name)
    }

    /// Whether there is only the segment that a log begins with, and it has neither an offset index nor a time index.
    fn lacks_first_indexes(&self) -> bool {
        let is_of_aborts = |path: &PathBuf| path.extension().is_some_and(|it| it == "txnindex");
        self.bases == [Offset::ZERO] && self.indexes.iter().all(|(_, path)| is_of_aborts(path))
    }

    /// Whether each data file has an offset index and a time index.
    fn has_all_indexes(&self) -> bool {
        let is_needed = |(base, path): &&(Offset, PathBuf)| {
            self.bases.binary_search(base).is_ok() && path.extension().is_some_and(|it| it != "txnindex")
        };
        self.indexes.iter().filter(is_needed).count() == 2 * self.bases.len()
    }

    fn first_without_index(&self) -> Option<Offset> {
        let offset_indexes =
            self.indexes.iter().filter(|(_, path)| path.extension().is_some_and(|it| it == "index"));
        let indexed: HashSet<Offset> = offset_indexes.map(|(base, _)| *base).collect();
        self.bases.iter().copied().find(|base| !indexed.contains(base))
    }
}

fn list(directory: &Path) -> Result<Files, LogError> {
    let mut files = Files::default();
    for entry in std::fs::read_dir(directory).map_err(LogError::io("cannot list", directory))? {
        let entry = entry.map_err(LogError::io("cannot list", directory))?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        if let Some(fixed_name) = FIXED_NAMES.into_iter().find(|fixed_name| *fixed_name == name) {
            files.fixed_names.push(fixed_name);
            continue;
        }
        let Some((stem, extension)) = name.split_once('.') else { continue };
        if extension.ends_with("deleted") || extension.ends_with("cleaned") || extension.ends_with("tmp") {
            files.leftovers.push(entry.path());
            continue;
        }
        let Ok(base) = stem.parse().map(Offset) else { continue };
        match extension {
            "log" => files.bases.push(base),
            "index" | "timeindex" | "txnindex" => files.indexes.push((base, entry.path())),
            "snapshot" => files.snapshots.push(base),
            "log.swap" => files.swaps.push(base),
            _ if extension.ends_with(SWAP) => {
                files.has_index_swaps = true;
                files.leftovers.push(entry.path());
            }
            _ => {}
        }
    }
    files.bases.sort_unstable();
    files.swaps.sort_unstable();
    files.snapshots.sort_unstable();
    Ok(files)
}

/// Reads a segment from its start, checks every batch and builds the indexes. Returns the length of the valid part, the offset
/// after it, and what is wrong there.
fn check_segment(
    segment: &mut Segment,
    report: &mut LoadReport,
    epochs: &mut Vec<(LeaderEpoch, Offset)>,
    progress: &LoadProgress,
) -> Result<(u64, Offset, Option<String>), LogError> {
    segment.activate()?;
    segment.reset_indexes()?;
    let file = segment.file()?;
    let path = segment.path();
    let mut reader = BatchReader::new(&file, &path, 0, segment.size());
    let mut valid = 0;
    let mut next_offset = segment.base_offset();
    let mut reason = None;
    let mut told = 0;
    // The base offset lies outside the checksum; beyond this it cannot be of this segment.
    let offset_max = Offset(segment.base_offset().0.saturating_add(i64::from(i32::MAX)));
    loop {
        let header = match reader.advance() {
            Ok(Some(header)) => header,
            Ok(None) => break,
            Err(error @ LogError::Corrupt { .. }) => {
                reason = Some(error.to_string());
                break;
            }
            Err(error) => return Err(error),
        };
        if !(next_offset..=offset_max).contains(&Offset(header.base_offset))
            || Offset(header.last_offset()) > offset_max
        {
            reason = Some(reader.corrupt("the offsets of the batch are out of order".to_owned()).to_string());
            break;
        }
        // The default of `index.interval.bytes`: recovery does not know the topic's setting.
        segment.note(&header, reader.position(), 4096)?;
        let epoch = LeaderEpoch(header.partition_leader_epoch);
        if epochs.last().is_none_or(|(last, _)| *last < epoch) {
            epochs.push((epoch, Offset(header.base_offset)));
        }
        next_offset = Offset(header.next_offset());
        valid = reader.position() + header.total_length() as u64;
        if valid - told >= PROGRESS_BYTES {
            progress.bytes_checked.fetch_add(valid - told, Ordering::Relaxed);
            told = valid;
        }
    }
    progress.bytes_checked.fetch_add(segment.size() - told, Ordering::Relaxed);
    report.checked_bytes += valid;
    Ok((valid, next_offset, reason))
}
