//! Reads and writes `.txnindex` files, which list the aborted transactions that end in a segment. Consumers with `read_committed`
//! use them to skip aborted records.

use std::collections::HashSet;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_files::Durability;
use ottla_files::waits::ReadAside;
use ottla_ids::Offset;

use crate::error::LogError;
use crate::fs;
use crate::segment_file::SegmentFile;

/// Bytes of one entry: version, producer id, first offset, last offset, last stable offset.
const ENTRY_BYTES: usize = 2 + 4 * 8;

/// A transaction that was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Aborted {
    /// Whose.
    pub producer_id: i64,
    /// Its first record.
    pub first_offset: Offset,
    /// Its marker.
    pub last_offset: Offset,
    /// The last stable offset when the marker was written.
    pub last_stable_offset: Offset,
}

impl Aborted {
    fn write(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&0i16.to_be_bytes());
        for value in [self.producer_id, self.first_offset.0, self.last_offset.0, self.last_stable_offset.0] {
            out.extend_from_slice(&value.to_be_bytes());
        }
    }

    fn parse(entry: &[u8]) -> Self {
        let number =
            |at: usize| entry.get(at..at + 8).and_then(|b| b.try_into().ok()).map_or(0, i64::from_be_bytes);
        Self {
            producer_id: number(2),
            first_offset: Offset(number(10)),
            last_offset: Offset(number(18)),
            last_stable_offset: Offset(number(26)),
        }
    }
}

/// A part of a file.
struct Rest {
    file: File,
    position: u64,
    end: u64,
}

impl Read for Rest {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = buffer.len().min(usize::try_from(self.end - self.position).unwrap_or(usize::MAX));
        self.file.read_exact_at(&mut buffer[..count], self.position)?;
        self.position += count as u64;
        Ok(count)
    }
}

/// The entries from the first one whose marker is at or behind an offset.
fn seek_marker(file: File, offset: Offset) -> std::io::Result<Rest> {
    let count = file.metadata()?.len() / ENTRY_BYTES as u64;
    let (mut low, mut high, mut entry) = (0, count, [0; ENTRY_BYTES]);
    while low < high {
        let middle = low.midpoint(high);
        file.read_exact_at(&mut entry, middle * ENTRY_BYTES as u64)?;
        if Aborted::parse(&entry).last_offset < offset {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(Rest { file, position: low * ENTRY_BYTES as u64, end: count * ENTRY_BYTES as u64 })
}

/// The file of one segment; it is there only if something was aborted.
#[derive(Debug)]
pub struct TransactionIndex {
    file: SegmentFile,
    /// Written to since the last sync.
    is_dirty: bool,
}

impl TransactionIndex {
    pub(crate) fn new(file: SegmentFile) -> Self {
        Self { file, is_dirty: false }
    }

    /// Which file it is.
    pub(crate) fn file(&self) -> &SegmentFile {
        &self.file
    }

    pub(crate) fn push(&mut self, aborted: Aborted) -> Result<(), LogError> {
        let file = fs::open(&self.file)?;
        let end = file.metadata().map_err(LogError::io_at("cannot read", &self.file))?.len();
        let end = end - end % ENTRY_BYTES as u64;
        let mut bytes = Vec::with_capacity(ENTRY_BYTES);
        aborted.write(&mut bytes);
        self.is_dirty = true;
        fs::write_at(&file, &self.file, &bytes, end)
    }

    /// Adds the entries that the file does not have. It replaces the file in one step, and syncs it: the next start may trust it, and a
    /// new segment or a clean stop can put it before the recovery point without a flush.
    pub(crate) fn add_missing(&self, found: impl Iterator<Item = Aborted>) -> Result<(), LogError> {
        let mut all = self.read()?;
        let (count, known): (_, HashSet<Offset>) =
            (all.len(), all.iter().map(|one| one.last_offset).collect());
        all.extend(found.filter(|one| !known.contains(&one.last_offset)));
        if all.len() == count {
            return Ok(());
        }
        all.sort_by_key(|one| one.last_offset);
        let mut bytes = Vec::with_capacity(all.len() * ENTRY_BYTES);
        for aborted in all {
            aborted.write(&mut bytes);
        }
        fs::replace(&self.path(), &bytes, Durability::Synced)
    }

    /// Whether entries were added since the last call. They must be on disk before the recovery point passes the markers from which
    /// they could be built again.
    pub(crate) fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.is_dirty)
    }

    /// Its directory has another name.
    pub(crate) fn move_to(&mut self, directory: &Arc<Path>) {
        self.file = self.file.in_directory(directory);
    }

    /// All entries, in order of their markers.
    pub fn read(&self) -> Result<Vec<Aborted>, LogError> {
        let bytes = match std::fs::read(self.path()) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(LogError::io_at("cannot read", &self.file)(error)),
        };
        Ok(bytes.chunks_exact(ENTRY_BYTES).map(Aborted::parse).collect())
    }

    /// The entries whose markers are at or behind an offset, read as they are needed. Every fetch asks, and a file can have millions.
    pub(crate) fn read_from(
        &self,
        offset: Offset,
    ) -> Result<impl Iterator<Item = Result<Aborted, LogError>>, LogError> {
        let failed = |error| LogError::io_at("cannot read", &self.file)(error);
        let file = fs::open_if_there(&self.path())?;
        let rest = file.map(|file| seek_marker(file, offset)).transpose().map_err(failed)?;
        let left = rest.as_ref().map_or(0, |rest| (rest.end - rest.position) / ENTRY_BYTES as u64);
        let mut reader = rest.map(BufReader::new);
        Ok((0..left).map_while(move |_| {
            let mut entry = [0; ENTRY_BYTES];
            let read = reader.as_mut()?.read_exact(&mut entry);
            Some(read.map(|()| Aborted::parse(&entry)).map_err(failed))
        }))
    }

    /// Forgets transactions whose marker is at or behind an offset.
    pub(crate) fn truncate(&mut self, offset: Offset) -> Result<(), LogError> {
        let all = self.read()?;
        let keep = all.iter().take_while(|aborted| aborted.last_offset < offset).count();
        if keep == 0 {
            return fs::remove(&self.file);
        }
        let length = (keep * ENTRY_BYTES) as u64;
        let file = fs::open(&self.file)?;
        fs::set_length(&file, &self.file, length)?;
        // An entry that a crash brought back would abort the records that have these offsets by then.
        if keep < all.len() { fs::sync(&file, &self.file) } else { Ok(()) }
    }

    /// Where the file is.
    pub fn path(&self) -> PathBuf {
        self.file.path()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment_file::Kind;

    #[test]
    fn reading_begins_at_the_first_marker_that_matters() {
        let directory = tempfile::tempdir().unwrap();
        let file = SegmentFile::new(&Arc::from(directory.path()), Offset(0), Kind::Transactions, false);
        let mut index = TransactionIndex::new(file);
        assert_eq!(index.read_from(Offset(0)).unwrap().count(), 0);
        for last_offset in (1..600).step_by(2) {
            let (first_offset, last_stable_offset) = (last_offset - 1, last_offset + 1);
            index
                .push(Aborted {
                    producer_id: 7,
                    first_offset: Offset(first_offset),
                    last_offset: Offset(last_offset),
                    last_stable_offset: Offset(last_stable_offset),
                })
                .unwrap();
        }
        let all = index.read().unwrap();
        for offset in [0, 1, 2, 3, 300, 598, 599, 600] {
            let read: Vec<_> = index.read_from(Offset(offset)).unwrap().map(Result::unwrap).collect();
            assert_eq!(read, all[usize::try_from(offset / 2).unwrap()..], "{offset}");
        }
    }
}
