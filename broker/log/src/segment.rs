//! One segment: a data file whose name is its first offset, and its indexes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_files::waits::ReadAside;
use ottla_ids::Offset;
use ottla_wire::records::{BatchHeader, HEADER_BYTES};
use parking_lot::Mutex;

use crate::config::LogConfig;
use crate::error::LogError;
use crate::fs;
use crate::headers::Headers;
use crate::held::HeldFile;
use crate::index::{Index, Position, Time};
use crate::segment_file::{Kind, SegmentFile};
use crate::transaction_index::TransactionIndex;

/// `index.interval.bytes` for indexes that are rebuilt; the setting of the topic does not matter there.
const INDEX_INTERVAL_BYTES: usize = 4096;
/// An offset index of this size gets no more entries than with that interval, whatever the topic says. It is in memory while it grows.
const DENSE_INDEX_BYTES_MAX: usize = 4096;
/// A start does not build the missing indexes of a first segment of this size, which is one page. The next append does.
const TINY_BYTES_MAX: u64 = 4096;

/// A new segment that compaction is writing, or an index that a start is building again. Opening the log deletes it.
pub(crate) const CLEANED: &str = ".cleaned";
/// A new segment that replaces old ones. Opening the log completes the replacement.
pub(crate) const SWAP: &str = ".swap";
/// A file that will be deleted later. Opening the log deletes it immediately.
pub(crate) const DELETED: &str = ".deleted";

/// The files of one segment.
#[derive(Debug)]
pub struct Segment {
    base_offset: Offset,
    data: SegmentFile,
    /// For a closed segment, the file is opened when somebody reads it, and stays open as long as it is needed.
    file: Mutex<Option<HeldFile>>,
    is_active: bool,
    /// The indexes have changed since the last flush.
    has_dirty_indexes: bool,
    /// Its offset and time indexes have neither files nor entries. Only the first segment of a log begins like that.
    is_bare: bool,
    size: u64,
    pub(crate) offsets: Index<Position>,
    pub(crate) times: Index<Time>,
    pub(crate) transactions: TransactionIndex,
    /// Largest timestamp so far, and the last offset of its batch; -1 if unknown or none.
    pub(crate) max_timestamp: i64,
    pub(crate) max_timestamp_offset: Offset,
    /// Timestamp of the first batch; `None` if the segment is empty or not read yet.
    pub(crate) first_timestamp: Option<i64>,
    bytes_since_index: usize,
}

/// Name of a file of the segment that begins at an offset.
pub(crate) fn file_name(directory: &Path, base_offset: Offset, extension: &str) -> PathBuf {
    directory.join(format!("{base_offset:020}.{extension}"))
}

/// A new name for an old file, which is removed later and by its name: `<name>.<number>.deleted`. No other file gets it as long as this
/// process runs. By then the topic may be deleted, and another log may have this one's place and names.
pub(crate) fn retired_name(path: &Path) -> PathBuf {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    fs::with_suffix(path, &format!(".{}{DELETED}", NEXT.fetch_add(1, Ordering::Relaxed)))
}

impl Segment {
    fn new(directory: &Arc<Path>, base_offset: Offset, is_cleaned: bool) -> Self {
        Self::with_names(base_offset, |kind| SegmentFile::new(directory, base_offset, kind, is_cleaned))
    }

    fn with_names(base_offset: Offset, named: impl Fn(Kind) -> SegmentFile) -> Self {
        Self {
            base_offset,
            data: named(Kind::Data),
            file: Mutex::new(None),
            is_active: false,
            has_dirty_indexes: false,
            is_bare: false,
            size: 0,
            offsets: Index::inactive(named(Kind::Offsets)),
            times: Index::inactive(named(Kind::Times)),
            transactions: TransactionIndex::new(named(Kind::Transactions)),
            max_timestamp: -1,
            max_timestamp_offset: Offset::UNKNOWN,
            first_timestamp: None,
            bytes_since_index: 0,
        }
    }

    /// Creates a new active segment.
    pub(crate) fn create(directory: &Arc<Path>, base_offset: Offset) -> Result<Self, LogError> {
        let segment = Self::create_unsynced(directory, base_offset)?;
        fs::sync_directory(directory)?;
        Ok(segment)
    }

    /// Does the same, but its names are not on disk until the directory is flushed.
    pub(crate) fn create_unsynced(directory: &Arc<Path>, base_offset: Offset) -> Result<Self, LogError> {
        let mut segment = Self::create_files(directory, base_offset, false)?;
        segment.is_active = true;
        Ok(segment)
    }

    /// Creates the first segment in a new directory: only the data file, and without a sync. It rests until somebody writes.
    pub(crate) fn create_first(directory: &Arc<Path>) -> Result<Self, LogError> {
        let segment = Self { is_active: true, is_bare: true, ..Self::new(directory, Offset::ZERO, false) };
        fs::open(&segment.data)?;
        Ok(segment)
    }

    /// To be called after [`Self::open`] if this is the only segment, begins at 0, and has no index files.
    pub(crate) fn note_no_indexes(&mut self) {
        self.is_bare = self.size <= TINY_BYTES_MAX;
    }

    /// See `Segments::is_tiny`.
    pub(crate) fn is_tiny(&self) -> bool {
        self.is_bare && self.size <= TINY_BYTES_MAX
    }

    /// Creates the index files that a first segment may still lack. Without them, a start ignores all later snapshots.
    pub(crate) fn create_indexes(&mut self) -> Result<(), LogError> {
        if self.base_offset == Offset::ZERO {
            (self.is_bare, self.has_dirty_indexes) = (false, true);
            self.offsets.create_file()?;
            self.times.create_file()?;
        }
        Ok(())
    }

    /// Creates a segment for compaction, with names that nobody opens.
    pub(crate) fn create_cleaned(directory: &Arc<Path>, base_offset: Offset) -> Result<Self, LogError> {
        let mut segment = Self::create_files(directory, base_offset, true)?;
        // Always create it: then a single rename replaces the old file, and repeating the replacement does not lose
        // it.
        let transactions = segment.transactions.file();
        fs::set_length(&fs::open(transactions)?, transactions, 0)?;
        segment.is_active = true;
        Ok(segment)
    }

    /// Compaction has written all, and synced the data: makes the rest durable under the names that it has.
    pub(crate) fn finish_cleaned(&mut self) -> Result<(), LogError> {
        self.push_time()?;
        self.offsets.sync()?;
        self.times.sync()?;
        fs::sync_path(&self.transactions.path())
    }

    fn create_files(directory: &Arc<Path>, base_offset: Offset, is_cleaned: bool) -> Result<Self, LogError> {
        let mut segment = Self::new(directory, base_offset, is_cleaned);
        let file = fs::open(&segment.data)?;
        // If a file was ever cut to length 0, ext4 starts to write all of it to the disk when it is closed, and the closing thread waits.
        if file.metadata().map_err(LogError::io_at("cannot read", &segment.data))?.len() > 0 {
            fs::set_length(&file, &segment.data, 0)?;
        }
        segment.offsets.reset()?;
        segment.times.reset()?;
        fs::remove(segment.transactions.file())?;
        segment.has_dirty_indexes = true;
        *segment.file.lock() = HeldFile::hold(&Arc::new(file));
        Ok(segment)
    }

    /// Opens an existing segment. Its size is that of the file; nothing is read.
    pub(crate) fn open(directory: &Arc<Path>, base_offset: Offset) -> Result<Self, LogError> {
        Self::open_in_swap(directory, base_offset, |_| false)
    }

    /// The same for a segment that [`Self::activate`] gets next. It reads the time index once for both.
    pub(crate) fn open_active(directory: &Arc<Path>, base_offset: Offset) -> Result<Self, LogError> {
        let mut segment = Self::new(directory, base_offset, false);
        segment.times.activate()?;
        segment.with_size_and_time()
    }

    /// The same during a swap. `is_swap` says which of its files still end with [`SWAP`].
    pub(crate) fn open_in_swap(
        directory: &Arc<Path>,
        base_offset: Offset,
        is_swap: impl Fn(Kind) -> bool,
    ) -> Result<Self, LogError> {
        let named = |kind| SegmentFile::in_swap(directory, base_offset, kind, is_swap(kind));
        Self::with_names(base_offset, named).with_size_and_time()
    }

    fn with_size_and_time(mut self) -> Result<Self, LogError> {
        self.size = std::fs::metadata(self.path()).map_err(LogError::io_at("cannot read", &self.data))?.len();
        if let Some(last) = self.times.last() {
            self.max_timestamp = last.timestamp;
            self.max_timestamp_offset = self.base_offset + i64::from(last.relative_offset);
        }
        Ok(self)
    }

    /// Makes it the active segment.
    pub(crate) fn activate(&mut self) -> Result<(), LogError> {
        if self.is_bare {
            self.offsets.activate_empty();
            self.times.activate_empty();
        }
        self.offsets.activate()?;
        self.times.activate()?;
        self.is_active = true;
        self.file().map(drop)
    }

    /// Frees the memory and the file of a segment that nobody has written to for a while; [`Self::activate`] loads
    /// them again.
    pub(crate) fn rest(&mut self) -> Result<(), LogError> {
        self.offsets.deactivate()?;
        self.times.deactivate()?;
        *self.file.lock() = None;
        Ok(())
    }

    /// Whether it keeps its file open. A read does that too, until the next [`Self::rest`].
    pub(crate) fn holds_file(&mut self) -> bool {
        self.file.get_mut().is_some()
    }

    /// Ends writing: adds the last entry to the time index and allows the file to close.
    pub(crate) fn deactivate(&mut self) -> Result<(), LogError> {
        self.is_bare = false;
        // An index that rests takes no entries.
        self.times.activate()?;
        self.push_time()?;
        self.offsets.deactivate()?;
        self.times.deactivate()?;
        self.is_active = false;
        *self.file.lock() = None;
        Ok(())
    }

    /// First offset.
    pub fn base_offset(&self) -> Offset {
        self.base_offset
    }

    /// Size of the data file in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Path of the data file.
    pub fn path(&self) -> PathBuf {
        self.data.path()
    }

    /// The time from which its age counts: that of its newest record. A timestamp in the future would keep a segment for ever, so then
    /// the time at which the file was last written counts.
    pub(crate) fn newest_ms(&self, now_ms: i64) -> i64 {
        let written_ms = || {
            let modified = std::fs::metadata(self.path()).and_then(|metadata| metadata.modified()).ok()?;
            i64::try_from(modified.duration_since(std::time::UNIX_EPOCH).ok()?.as_millis()).ok()
        };
        match self.max_timestamp {
            timestamp if timestamp < 0 || timestamp > now_ms => written_ms().unwrap_or(now_ms),
            timestamp => timestamp,
        }
    }

    /// Opens the data file.
    pub(crate) fn file(&self) -> Result<Arc<File>, LogError> {
        let mut place = self.file.lock();
        if let Some(held) = &*place {
            return Ok(held.file());
        }
        let file = Arc::new(fs::open_again(&self.data)?);
        if self.is_active {
            *place = HeldFile::hold(&file);
        }
        Ok(file)
    }

    /// Whether more bytes, up to an offset, still fit into this segment.
    pub(crate) fn has_room(&self, bytes: usize, last_offset: Offset, config: &LogConfig) -> bool {
        let is_near = last_offset - self.base_offset <= i64::from(i32::MAX);
        is_near && (self.size == 0 || self.size + bytes as u64 <= config.segment_bytes as u64)
    }

    /// Whether a record with a timestamp should begin a new segment, although it fits into this one. The age of a segment is
    /// the time from its first record to the new one.
    pub(crate) fn is_due(&self, record_ms: i64, config: &LogConfig, jitter_ms: i64) -> bool {
        if self.size == 0 {
            return false;
        }
        let is_index_full = self.offsets.bytes().max(self.times.bytes()) >= config.segment_index_bytes;
        let age_ms_max = config.segment_age_ms_max().saturating_sub(jitter_ms);
        is_index_full
            || self.first_timestamp.is_some_and(|first| record_ms.saturating_sub(first) > age_ms_max)
    }

    /// Writes these parts at the end. If that fails, it restores the file as far as the disk allows. A crash between two parts leaves an
    /// incomplete batch, like a crash in the middle of one.
    pub(crate) fn write(&mut self, parts: &[&[u8]]) -> Result<u64, LogError> {
        let (position, mut end) = (self.size, self.size);
        let file = self.file()?;
        for part in parts.iter().filter(|part| !part.is_empty()) {
            if let Err(error) = fs::write_at(&file, &self.data, part, end) {
                // Part of the bytes may have been written. If they stayed, recovery and the next append would have to
                // remove them.
                let _ = fs::set_length(&file, &self.data, position);
                return Err(error);
            }
            end += part.len() as u64;
        }
        self.size = end;
        Ok(position)
    }

    /// Adds a written batch to the indexes.
    pub(crate) fn note(
        &mut self,
        header: &BatchHeader,
        position: u64,
        interval_bytes: usize,
    ) -> Result<(), LogError> {
        self.has_dirty_indexes = true;
        self.first_timestamp.get_or_insert(header.max_timestamp);
        // Compaction leaves batches without records: there is nothing to find.
        if header.max_timestamp > self.max_timestamp && header.record_count > 0 {
            self.max_timestamp = header.max_timestamp;
            self.max_timestamp_offset = Offset(header.last_offset());
        }
        let is_large = self.offsets.bytes() >= DENSE_INDEX_BYTES_MAX;
        if self.bytes_since_index
            > if is_large { interval_bytes.max(INDEX_INTERVAL_BYTES) } else { interval_bytes }
        {
            (self.bytes_since_index, self.is_bare) = (0, false);
            let relative = Offset(header.last_offset()) - self.base_offset;
            if let (Ok(relative_offset), Ok(position)) = (u32::try_from(relative), u32::try_from(position)) {
                self.offsets.push(Position { relative_offset, position })?;
            }
            self.push_time()?;
        }
        self.bytes_since_index += header.total_length();
        Ok(())
    }

    fn push_time(&mut self) -> Result<(), LogError> {
        let is_news = self.times.last().is_none_or(|last| last.timestamp < self.max_timestamp);
        if self.max_timestamp >= 0
            && is_news
            && let Ok(relative_offset) = u32::try_from(self.max_timestamp_offset - self.base_offset)
        {
            self.times.push(Time { timestamp: self.max_timestamp, relative_offset })?;
        }
        Ok(())
    }

    /// Timestamp of the first batch; `None` if there is no batch.
    pub(crate) fn first_time(&self) -> Result<Option<i64>, LogError> {
        if self.first_timestamp.is_some() || self.size == 0 {
            return Ok(self.first_timestamp);
        }
        Ok(self.header_at(&*self.file()?, 0)?.map(|header| header.max_timestamp))
    }

    /// Reads the header at a position; `None` at the end of the file. For more than one, use [`Headers`].
    pub(crate) fn header_at(&self, file: &File, position: u64) -> Result<Option<BatchHeader>, LogError> {
        if position >= self.size {
            return Ok(None);
        }
        let mut bytes = [0; HEADER_BYTES];
        #[cfg(test)]
        crate::headers::tests::count_read(HEADER_BYTES);
        file.read_exact_at(&mut bytes, position).map_err(LogError::io_at("cannot read", &self.data))?;
        BatchHeader::parse(&bytes)
            .map(Some)
            .map_err(|error| LogError::corrupt(&self.path(), position, error.to_string()))
    }

    /// The header at a position, if a complete batch begins there. A read that fails is an error: it says nothing about the bytes.
    pub(crate) fn complete_header_at(
        &self,
        file: &File,
        position: u64,
    ) -> Result<Option<BatchHeader>, LogError> {
        let left = self.size.saturating_sub(position);
        if left < HEADER_BYTES as u64 {
            return Ok(None);
        }
        match self.header_at(file, position) {
            Err(error @ LogError::Io { .. }) => Err(error),
            read => Ok(read.ok().flatten().filter(|header| header.total_length() as u64 <= left)),
        }
    }

    /// First batch that ends at or after an offset: its header and position.
    pub(crate) fn find(&self, offset: Offset) -> Result<Option<(BatchHeader, u64)>, LogError> {
        let file = self.file()?;
        let relative = u32::try_from((offset - self.base_offset).max(0)).unwrap_or(u32::MAX);
        let near = self
            .offsets
            .find(|entry| entry.relative_offset <= relative)
            // Nobody checks the indexes of old segments when the log opens. A wrong index only makes the search
            // slower.
            .filter(|entry| self.is_active || self.entry_fits(&file, *entry))
            .map_or(0, |entry| u64::from(entry.position));
        let mut headers = Headers::new(&file, near);
        while let Some((header, position)) = headers.advance(self)? {
            if Offset(header.last_offset()) >= offset {
                return Ok(Some((header, position)));
            }
        }
        Ok(None)
    }

    /// Offset after the last batch.
    pub(crate) fn end_offset(&self) -> Result<Offset, LogError> {
        let file = self.file()?;
        let near = self.offsets.last().filter(|entry| self.entry_fits(&file, *entry));
        let mut headers = Headers::new(&file, near.map_or(0, |entry| u64::from(entry.position)));
        let mut end = self.base_offset;
        while let Some((header, _)) = headers.advance(self)? {
            end = Offset(header.next_offset());
        }
        Ok(end)
    }

    /// Where to cut at most `bytes_max` from a position on, without splitting a batch: the position after the last
    /// complete batch, and the offset of the next one (`end_offset` at the end of the segment).
    pub(crate) fn cut(
        &self,
        from: u64,
        bytes_max: u64,
        end_offset: Offset,
    ) -> Result<(u64, Offset), LogError> {
        if self.size - from <= bytes_max {
            return Ok((self.size, end_offset));
        }
        let file = self.file()?;
        let limit = from + bytes_max;
        let near = self
            .offsets
            .find(|entry| u64::from(entry.position) <= limit)
            .map_or(0, |entry| u64::from(entry.position));
        let mut headers = Headers::new(&file, near.max(from));
        while let Some((header, position)) = headers.advance(self)? {
            if headers.position() > limit {
                return Ok((position, Offset(header.base_offset)));
            }
        }
        Ok((headers.position(), end_offset))
    }

    /// Truncates the data file and the indexes before an offset.
    pub(crate) fn truncate(&mut self, position: u64, offset: Offset) -> Result<(), LogError> {
        let file = self.file()?;
        fs::set_length(&file, &self.data, position)?;
        fs::sync(&file, &self.data)?;
        self.size = position;
        self.has_dirty_indexes = true;
        let base = self.base_offset;
        self.offsets.truncate(|entry| base + i64::from(entry.relative_offset) < offset)?;
        self.times.truncate(|entry| base + i64::from(entry.relative_offset) < offset)?;
        self.transactions.truncate(offset)?;
        let last = self.times.last();
        self.max_timestamp = last.map_or(-1, |last| last.timestamp);
        self.max_timestamp_offset =
            last.map_or(Offset::UNKNOWN, |last| base + i64::from(last.relative_offset));
        self.first_timestamp = self.header_at(&file, 0)?.map(|header| header.max_timestamp);
        self.bytes_since_index = 0;
        // Batches after the last entry of the time index.
        let mut headers = Headers::new(&file, self.offsets.last().map_or(0, |last| u64::from(last.position)));
        while let Some((header, _)) = headers.advance(self)? {
            if header.max_timestamp > self.max_timestamp && header.record_count > 0 {
                self.max_timestamp = header.max_timestamp;
                self.max_timestamp_offset = Offset(header.last_offset());
            }
        }
        Ok(())
    }

    /// Keeps the data but empties the indexes, to rebuild them.
    pub(crate) fn reset_indexes(&mut self) -> Result<(), LogError> {
        self.reset_offset_and_time_indexes()?;
        fs::remove(self.transactions.file())
    }

    /// Like [`Self::reset_indexes`], but keeps the transaction index, because the batches alone cannot restore it.
    pub(crate) fn reset_offset_and_time_indexes(&mut self) -> Result<(), LogError> {
        self.has_dirty_indexes = true;
        if !self.is_bare {
            self.offsets.reset()?;
            self.times.reset()?;
        }
        self.max_timestamp = -1;
        self.max_timestamp_offset = Offset::UNKNOWN;
        self.first_timestamp = None;
        self.bytes_since_index = 0;
        Ok(())
    }

    /// Fills empty indexes from the data file, up to the first byte that does not belong to a batch.
    pub(crate) fn index_again(&mut self) -> Result<(), LogError> {
        let file = self.file()?;
        let mut headers = Headers::new(&file, 0);
        while let Some((header, position)) = headers.advance_complete(self)? {
            self.note(&header, position, INDEX_INTERVAL_BYTES)?;
        }
        Ok(())
    }

    /// Builds the offset and time indexes of a closed segment again. The next start trusts whatever has their names, so a crash must leave
    /// each of them as it was, or complete.
    pub(crate) fn replace_indexes(&mut self) -> Result<(), LogError> {
        self.offsets.use_temporary_name();
        self.times.use_temporary_name();
        self.reset_offset_and_time_indexes()?;
        self.index_again()?;
        self.deactivate()?;
        self.times.put_in_place()?;
        self.offsets.put_in_place()
    }

    /// Whether the last entry of the offset index points to the right batch.
    pub(crate) fn last_index_entry_fits(&self, file: &File) -> bool {
        let Some(entry) = self.offsets.last() else { return true };
        self.entry_fits(file, entry)
    }

    fn entry_fits(&self, file: &File, entry: Position) -> bool {
        let position = u64::from(entry.position);
        let offset = self.base_offset + i64::from(entry.relative_offset);
        matches!(self.header_at(file, position), Ok(Some(header))
            if Offset(header.base_offset) >= self.base_offset
                && Offset(header.base_offset) <= offset
                && position + header.total_length() as u64 <= self.size)
    }

    pub(crate) fn set_size(&mut self, size: u64) {
        self.size = size;
    }

    /// Files to flush, besides the data file, before the recovery point passes this segment. After that, recovery
    /// does not read it again. The indexes of the active segment are always rebuilt from its data.
    pub(crate) fn caches_to_sync(&mut self, paths: &mut Vec<PathBuf>) -> Result<(), LogError> {
        if self.transactions.take_dirty() {
            paths.push(self.transactions.path());
        }
        self.offsets.write_pending()?;
        self.times.write_pending()?;
        if !self.is_active {
            paths.extend([self.offsets.path(), self.times.path()]);
        }
        Ok(())
    }

    /// The directory has a new name.
    pub(crate) fn move_to(&mut self, directory: &Arc<Path>) {
        self.data = self.data.in_directory(directory);
        self.offsets.move_to(directory);
        self.times.move_to(directory);
        self.transactions.move_to(directory);
    }

    /// Ends the time index with the largest timestamp, as Kafka does at a clean stop. Our own start finds that in the last batches.
    pub(crate) fn add_last_time(&mut self) -> Result<(), LogError> {
        if self.has_dirty_indexes || self.is_bare { self.push_time() } else { Ok(()) }
    }

    /// Brings the index files up to date for a clean stop, without a sync.
    pub(crate) fn write_indexes(&mut self) -> Result<(), LogError> {
        if self.has_dirty_indexes || self.is_bare {
            self.create_indexes()?;
            self.offsets.write_pending()?;
            self.times.write_pending()?;
        }
        Ok(())
    }

    /// Whether [`Self::sync_indexes`] has something to do.
    pub(crate) fn has_unsynced_indexes(&self) -> bool {
        self.has_dirty_indexes && !self.is_bare
    }

    /// Flushes the indexes, because the next start trusts them. Call it before a clean stop, after [`Self::write_indexes`].
    pub(crate) fn sync_indexes(&mut self) -> Result<(), LogError> {
        if self.has_unsynced_indexes() {
            self.offsets.sync()?;
            self.times.sync()?;
            self.has_dirty_indexes = false;
        }
        Ok(())
    }

    /// Renames all files to [`retired_name`], which recovery deletes; returns the names, to delete them later.
    pub(crate) fn rename_for_deletion(&self) -> Result<Vec<PathBuf>, LogError> {
        let mut renamed = Vec::new();
        for path in [self.path(), self.offsets.path(), self.times.path(), self.transactions.path()] {
            if path.exists() {
                let to = retired_name(&path);
                fs::rename(&path, &to)?;
                renamed.push(to);
            }
        }
        Ok(renamed)
    }

    /// Deletes the files of a segment that could not be completed.
    pub(crate) fn remove_files(directory: &Path, base_offset: Offset) -> Result<(), LogError> {
        for extension in ["log", "index", "timeindex", "txnindex"] {
            fs::remove(&file_name(directory, base_offset, extension))?;
        }
        Ok(())
    }

    /// Deletes all files immediately.
    pub(crate) fn remove(self) -> Result<(), LogError> {
        for path in [self.path(), self.offsets.path(), self.times.path(), self.transactions.path()] {
            fs::remove(&path)?;
        }
        Ok(())
    }
}
