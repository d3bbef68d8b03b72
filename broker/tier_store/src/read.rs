//! Finds records by offset and by time. Neither waits for the store: what is not in the cache is downloaded for the next attempt.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use ottla_tier::{Chunk, Folder, Footer, Part, Wanted};
use ottla_wire::records::{BatchHeader, HEADER_BYTES};

use crate::cache::{Cache, Download, Need};
use crate::requester::Requester;

/// So many chunks after the one that somebody reads are downloaded too.
const CHUNKS_AHEAD: usize = 2;

/// The result of a look into the cache.
#[derive(Debug, PartialEq, Eq)]
pub enum Lookup<T> {
    /// It is there.
    Ready(T),
    /// Look again when [`Cache::arrivals`] names the partition.
    Pending,
    /// The reader's quota allows no download now, so none has begun.
    Throttled,
    /// It could not be downloaded a moment ago.
    Failed,
}

/// Like `?`.
macro_rules! ready {
    ($lookup:expr) => {
        match $lookup {
            Lookup::Ready(found) => found,
            Lookup::Pending => return Lookup::Pending,
            Lookup::Throttled => return Lookup::Throttled,
            Lookup::Failed => return Lookup::Failed,
        }
    };
}

/// The result of a search in one chunk.
#[derive(Debug, PartialEq, Eq)]
pub enum Found<T> {
    /// What was wanted.
    Here(T),
    /// There is nothing before this offset: go on there.
    NotBefore(i64),
}

/// Complete batches, as a range of a file.
#[derive(Debug)]
pub struct Records {
    /// It stays readable when the cache drops it.
    pub file: Arc<File>,
    /// The first byte.
    pub position: u64,
    /// Bytes; 0 if the first batch does not fit.
    pub length: usize,
    /// All records are before this offset.
    pub next_offset_max: i64,
    /// If the reader has asked for them: the aborted transactions among the records, as producer id and first offset.
    pub aborted: Option<Vec<(i64, i64)>>,
}

impl Cache {
    /// Reads from a part that has `wanted.offset`. `next` is the part after it.
    pub fn read(
        self: &Arc<Self>,
        folder: Folder,
        (part, next): (Part, Option<Part>),
        wanted: Wanted,
        wants_aborted: bool,
        by: Requester<'_>,
    ) -> Lookup<Found<Records>> {
        let footer = ready!(self.footer(folder, part, Need::Now, by));
        let Some((chunk, later)) = footer.chunks_from(wanted.offset).split_first() else {
            return Lookup::Failed;
        };
        let download = Download { folder, part, chunk: Some(*chunk) };
        let cached = ready!(self.chunk(download, Need::Now, by));
        let until = wanted.until.min(part.end_offset).min(chunk.end_offset);
        let read = File::open(&cached.path).and_then(|file| {
            let slice =
                cached.marks.slice(Wanted { until, ..wanted }, |position| header_at(&file, position))?;
            Ok(slice.map(|slice| (file, slice)))
        });
        let (file, slice) = match read {
            Ok(Some(found)) => found,
            Ok(None) => return Lookup::Ready(Found::NotBefore(until)),
            Err(error) => return self.lost(download, &error, by),
        };
        self.count_hit();
        self.read_ahead(folder, part, later, next, by);
        Lookup::Ready(Found::Here(Records {
            file: Arc::new(file),
            position: slice.position as u64,
            length: slice.length,
            next_offset_max: slice.next_offset_max,
            aborted: wants_aborted.then(|| footer.aborted_in(wanted.offset..slice.next_offset_max)),
        }))
    }

    fn read_ahead(
        self: &Arc<Self>,
        folder: Folder,
        part: Part,
        later: &[Chunk],
        next: Option<Part>,
        by: Requester<'_>,
    ) {
        for chunk in later.iter().take(CHUNKS_AHEAD) {
            self.chunk(Download { folder, part, chunk: Some(*chunk) }, Need::Ahead, by);
        }
        if let Some(part) = next.filter(|_| later.len() < CHUNKS_AHEAD)
            && let Lookup::Ready(footer) = self.footer(folder, part, Need::Ahead, by)
            && let Some(chunk) = footer.chunks_from(part.first_offset).first()
        {
            self.chunk(Download { folder, part, chunk: Some(*chunk) }, Need::Ahead, by);
        }
    }

    /// Searches some offsets of a part for the first record with at least this timestamp: its timestamp, offset and leader epoch. This
    /// reads and decompresses one chunk, so it can take long.
    pub fn find_time(
        self: &Arc<Self>,
        folder: Folder,
        part: Part,
        timestamp: i64,
        offsets: Range<i64>,
    ) -> Lookup<Found<(i64, i64, i32)>> {
        // Searches take turns before they get here.
        let by = Requester::default();
        let footer = ready!(self.footer(folder, part, Need::Now, by));
        let Some(chunk) = first_with_time(&footer, timestamp, &offsets) else {
            return Lookup::Ready(Found::NotBefore(offsets.end));
        };
        let download = Download { folder, part, chunk: Some(chunk) };
        let read = std::fs::read(&ready!(self.chunk(download, Need::Now, by)).path);
        let bytes = match read.and_then(|bytes| chunk.check(&bytes).map(|_| bytes).map_err(damaged)) {
            Ok(bytes) => bytes,
            Err(error) => return self.lost(download, &error, by),
        };
        let next_offset = chunk.end_offset.min(offsets.end);
        match Chunk::find_time(bytes.into(), timestamp, offsets) {
            Ok(found) => Lookup::Ready(found.map_or(Found::NotBefore(next_offset), Found::Here)),
            Err(_) => Lookup::Failed,
        }
    }
}

fn first_with_time(footer: &Footer, timestamp: i64, offsets: &Range<i64>) -> Option<Chunk> {
    let mut first_offset = offsets.start;
    let within = |chunk: &&Chunk| std::mem::replace(&mut first_offset, chunk.end_offset) < offsets.end;
    footer
        .chunks_from(offsets.start)
        .iter()
        .take_while(within)
        .find(|chunk| chunk.max_timestamp >= timestamp)
        .copied()
}

fn header_at(file: &File, position: usize) -> io::Result<BatchHeader> {
    let mut bytes = [0; HEADER_BYTES];
    file.read_exact_at(&mut bytes, position as u64)?;
    BatchHeader::parse(&bytes).map_err(damaged)
}

fn damaged(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
