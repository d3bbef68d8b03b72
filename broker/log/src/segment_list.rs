//! A list of a log's segments, so that the log notices when a data file or a transaction index has disappeared or lost its end.
//!
//! The other files do not say which data files there must be. A log may begin at any offset, and compaction leaves gaps. Without the
//! list, a log whose first data file is gone looks like one whose old records were deleted, and its followers would delete their copies.
//!
//! The list is removed, durably, before the log removes or replaces a data file, and is written again afterwards. After a crash, some files
//! may be missing from it, but it never names a file that the log has removed itself. The sizes in it are lower limits.
//! After a power failure, it can also name the last segments although their files are gone, if no flush had covered them. That is no damage.
//! A log with a single segment has no list, unless it was closed with aborted transactions.
//!
//! The name ends with `.deleted` because Apache Kafka, and versions of Ottla without this list, remove such files when they open a log.
//! They would not update the list when they delete segments.

use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Weak};

use ottla_ids::Offset;

use crate::error::LogError;
use crate::fs;
use crate::segment::{Segment, file_name};

pub(crate) const NAME: &str = "segment-list.deleted";

/// Bytes of a line: three numbers of 20 digits and a checksum of 8, each followed by a space or the end of the line.
const LINE_BYTES: usize = 72;
/// A disk writes so many bytes completely or not at all.
const SECTOR_BYTES: usize = 512;

/// What the list says of a segment.
#[derive(Debug, Clone, Copy)]
struct Entry {
    base_offset: Offset,
    /// Of the data file; 0 for the active segment, which can still be truncated.
    data_bytes: u64,
    /// Of the transaction index. A segment without aborted transactions has none, so nothing else shows that it is missing.
    aborted_bytes: u64,
}

impl Entry {
    fn line(self) -> String {
        let numbers = format!("{:020} {:020} {:020}", self.base_offset, self.data_bytes, self.aborted_bytes);
        let checksum = ottla_wire::records::checksum(numbers.as_bytes());
        format!("{numbers} {checksum:08x}\n")
    }

    /// `None`: the line was not completely written.
    fn parse(line: &[u8]) -> Option<Self> {
        let mut numbers = std::str::from_utf8(line).ok()?.split(' ');
        let entry = Self {
            base_offset: Offset(numbers.next()?.parse().ok()?),
            data_bytes: numbers.next()?.parse().ok()?,
            aborted_bytes: numbers.next()?.parse().ok()?,
        };
        (entry.line().as_bytes() == line).then_some(entry)
    }
}

/// 0 for a file that is missing or cannot be examined. In the list that promises nothing, and in a check it counts as a loss.
fn bytes_of(path: &Path) -> u64 {
    std::fs::metadata(path).map_or(0, |file| file.len())
}

/// The last of `segments` is the active one.
fn lines(segments: &[Segment]) -> String {
    let entry = |(at, segment): (usize, &Segment)| Entry {
        base_offset: segment.base_offset(),
        data_bytes: if at + 1 < segments.len() { segment.size() } else { 0 },
        aborted_bytes: bytes_of(&segment.transactions.path()),
    };
    segments.iter().enumerate().map(entry).map(Entry::line).collect()
}

/// What is in the list; nothing if there is none. If it cannot be read, the disk may have lost data files too, so the log is not opened.
pub(crate) fn read(directory: &Path) -> Result<Vec<u8>, LogError> {
    let path = directory.join(NAME);
    match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        list => list.map_err(LogError::io("cannot read", &path)),
    }
}

/// The entries of a list, up to the first line that was not completely written.
fn parse(list: &[u8]) -> Vec<Entry> {
    list.chunks(LINE_BYTES).map_while(Entry::parse).collect()
}

/// The first data file that is in the list and missing, although it has records after the log's start and there is a later file. If the
/// last files are missing, the log ends too early, which its recovery notices. `found`: the files that are there, rising.
///
/// A file that ends too early counts as missing if it was on disk once: if it ends at or before `synced_offset`.
pub(crate) fn first_missing(
    directory: &Path,
    list: &[u8],
    found: &[Offset],
    log_start_offset: Offset,
    synced_offset: Offset,
) -> Result<Option<Offset>, LogError> {
    let (listed, Some(&last)) = (parse(list), found.last()) else { return Ok(None) };
    for (at, entry) in listed.iter().enumerate() {
        let (base, end) = (entry.base_offset, listed.get(at + 1).map_or(last, |next| next.base_offset));
        if base >= last || end <= log_start_offset {
            continue;
        }
        let path = file_name(directory, base, "log");
        let bytes =
            || std::fs::metadata(&path).map(|file| file.len()).map_err(LogError::io("cannot read", &path));
        if found.binary_search(&base).is_err() || (end <= synced_offset && bytes()? < entry.data_bytes) {
            return Ok(Some(base));
        }
    }
    Ok(None)
}

/// Which segments the list shows as closed, each with the size that it had then and the base offset of the next.
///
/// Apache Kafka's cleaner leaves gaps between segments. If a file still has this size, a gap behind it is no lost tail.
pub(crate) fn closed_segments(list: &[u8]) -> HashSet<(Offset, u64, Offset)> {
    let listed = parse(list);
    // The line of an empty segment is the same as when it was active. A power failure can keep that old line beside a new next one.
    let is_sure =
        |at: usize| listed[at].data_bytes > 0 || !((at + 1) * LINE_BYTES).is_multiple_of(SECTOR_BYTES);
    let pairs = listed.windows(2).enumerate().filter(|(at, _)| is_sure(*at));
    pairs.map(|(_, pair)| (pair[0].base_offset, pair[0].data_bytes, pair[1].base_offset)).collect()
}

/// The first segment whose transaction index has lost entries.
pub(crate) fn first_with_lost_aborts(directory: &Path, list: &[u8], found: &[Offset]) -> Option<Offset> {
    let has_lost = |entry: &Entry| {
        entry.aborted_bytes > 0
            && found.binary_search(&entry.base_offset).is_ok()
            && bytes_of(&file_name(directory, entry.base_offset, "txnindex")) < entry.aborted_bytes
    };
    parse(list).into_iter().find(has_lost).map(|entry| entry.base_offset)
}

/// What an open log knows about its list.
#[derive(Debug, Default)]
pub(crate) struct ListState {
    /// How many of the segments are in the list, beginning with the first.
    listed: usize,
    /// The list was removed, and after a crash it could be there again.
    may_return: bool,
    /// See [`ListHold`].
    hold: Weak<()>,
}

/// Nobody writes the list while this exists. Otherwise a new segment could bring it back while the sync of its removal runs without the
/// log's lock, and it would have to be removed and synced once more.
#[derive(Debug)]
pub(crate) struct ListHold {
    _count: Arc<()>,
}

/// Keeps the list in step with the segments.
pub(crate) struct SegmentList<'a> {
    pub(crate) directory: &'a Path,
    pub(crate) segments: &'a [Segment],
    pub(crate) state: &'a mut ListState,
}

impl SegmentList<'_> {
    /// To be called before any data file is removed, replaced or gets another name.
    pub(crate) fn forget(&mut self) -> Result<(), LogError> {
        self.remove()?;
        if self.state.may_return {
            fs::sync_directory(self.directory)?;
            self.state.may_return = false;
        }
        Ok(())
    }

    /// The same without the sync of the directory, which has to follow. Call [`Self::update`] after the result is dropped.
    pub(crate) fn hold_back(&mut self) -> Result<ListHold, LogError> {
        self.remove()?;
        let count = self.state.hold.upgrade().unwrap_or_default();
        self.state.hold = Arc::downgrade(&count);
        Ok(ListHold { _count: count })
    }

    fn remove(&mut self) -> Result<(), LogError> {
        self.state.listed = 0;
        let path = self.directory.join(NAME);
        if path.exists() {
            self.state.may_return = true;
            fs::remove(&path)?;
        }
        Ok(())
    }

    /// The directory was synced after [`Self::hold_back`].
    pub(crate) fn note_removal_synced(&mut self) {
        self.state.may_return = false;
    }

    /// Adds the segments to the list that are not in it.
    pub(crate) fn update(&mut self) -> Result<(), LogError> {
        let count = self.segments.len();
        if count < 2 || count <= self.state.listed {
            return Ok(());
        }
        self.write()
    }

    /// To be called when the log is closed. After a clean stop, nobody reads the active segment to build its transaction index again.
    pub(crate) fn add_last_aborts(&mut self) -> Result<(), LogError> {
        let has_aborts = self.segments.last().is_some_and(|active| bytes_of(&active.transactions.path()) > 0);
        if has_aborts { self.write() } else { Ok(()) }
    }

    /// Begins with the last line that is there, because that segment was the active one then.
    fn write(&mut self) -> Result<(), LogError> {
        if self.state.hold.strong_count() > 0 {
            return Ok(());
        }
        let (first, count) = (self.state.listed.saturating_sub(1), self.segments.len());
        let lines = lines(&self.segments[first..]);
        let path = self.directory.join(NAME);
        let position = (first * LINE_BYTES) as u64;
        match fs::open(&path).and_then(|file| fs::write_at(&file, &path, lines.as_bytes(), position)) {
            // The next segment brings the rest. Until then, the log does not notice if one of these files disappears.
            Err(error) if error.is_passing() => Ok(()),
            written => {
                written?;
                self.state.listed = count;
                Ok(())
            }
        }
    }

    /// To be called when the log has been opened, with what was in the list before.
    pub(crate) fn correct(&mut self, list: &[u8]) -> Result<(), LogError> {
        if !list.is_empty() && list == lines(self.segments).as_bytes() {
            self.state.listed = self.segments.len();
            return Ok(());
        }
        self.forget()?;
        self.update()
    }
}
