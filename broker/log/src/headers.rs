//! Walks over the headers of a segment's batches. Every such walk uses this, because a client can write batches of 68 bytes, and a system
//! call for each would take far longer than reading all their bytes.

use std::fs::File;

use bytes::Bytes;
use ottla_files::waits::ReadAside;
use ottla_wire::records::{Batch, BatchHeader, HEADER_BYTES};

use crate::error::LogError;
use crate::read::{check_whole, read_batch_of};
use crate::segment::Segment;

/// After a batch of this size or more, the next header is read by itself.
const LARGE_BATCH_BYTES: u64 = 1024;
/// After smaller ones, a walk reads as far ahead as it has come, but not further than this. So a short walk copies little.
const AHEAD_BYTES_MAX: u64 = 64 << 10;

/// A walk from a position to the end of a segment. It does not borrow the segment, so the caller can fill the indexes on the way.
#[derive(Debug)]
pub(crate) struct Headers<'a> {
    file: &'a File,
    start: u64,
    /// Where the next batch begins.
    position: u64,
    is_after_small_batch: bool,
    /// Bytes that were read ahead, and where they begin in the file.
    block: Vec<u8>,
    block_at: u64,
}

impl<'a> Headers<'a> {
    /// Begins with the batch at a position of the segment's data file.
    pub(crate) fn new(file: &'a File, position: u64) -> Self {
        Self { file, start: position, position, is_after_small_batch: false, block: Vec::new(), block_at: 0 }
    }

    /// Where the next batch begins.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// The next header and its position; `None` at the end of the segment.
    pub(crate) fn advance(&mut self, segment: &Segment) -> Result<Option<(BatchHeader, u64)>, LogError> {
        let header = match self.read_ahead(segment) {
            Some(header) => Some(header),
            None => segment.header_at(self.file, self.position)?,
        };
        Ok(header.map(|header| self.pass(header)))
    }

    /// The same, but also `None` where no complete batch begins.
    pub(crate) fn advance_complete(
        &mut self,
        segment: &Segment,
    ) -> Result<Option<(BatchHeader, u64)>, LogError> {
        let left = segment.size().saturating_sub(self.position);
        let header = match self.read_ahead(segment) {
            Some(header) => (header.total_length() as u64 <= left).then_some(header),
            None => segment.complete_header_at(self.file, self.position)?,
        };
        Ok(header.map(|header| self.pass(header)))
    }

    /// The whole batch of a header that this walk has given.
    pub(crate) fn batch(
        &self,
        segment: &Segment,
        header: &BatchHeader,
        position: u64,
    ) -> Result<Batch, LogError> {
        check_whole(segment, position, header)?;
        let Some(bytes) = self.in_block(position, header.total_length()) else {
            return read_batch_of(header, self.file, &segment.path(), position);
        };
        Batch::parse(&Bytes::copy_from_slice(bytes))
            .map_err(|error| LogError::corrupt(&segment.path(), position, error.to_string()))
    }

    fn pass(&mut self, header: BatchHeader) -> (BatchHeader, u64) {
        let (position, length) = (self.position, header.total_length() as u64);
        self.position += length;
        self.is_after_small_batch = length < LARGE_BATCH_BYTES;
        (header, position)
    }

    /// The next header, if it is in the block or a new block is worth reading. Whatever goes wrong here, the caller then reads the header
    /// by itself. That reports the error, and damage further ahead does not fail a walk that ends before it.
    fn read_ahead(&mut self, segment: &Segment) -> Option<BatchHeader> {
        let left = segment.size().saturating_sub(self.position);
        if left > 0 && self.is_after_small_batch && self.in_block(self.position, HEADER_BYTES).is_none() {
            let ahead = (self.position - self.start).min(AHEAD_BYTES_MAX);
            self.block.resize(usize::try_from(left.min(ahead + HEADER_BYTES as u64)).ok()?, 0);
            #[cfg(test)]
            tests::count_read(self.block.len());
            if self.file.read_exact_at(&mut self.block, self.position).is_err() {
                self.block.clear();
            }
            self.block_at = self.position;
        }
        BatchHeader::parse(self.in_block(self.position, HEADER_BYTES)?).ok()
    }

    fn in_block(&self, position: u64, length: usize) -> Option<&[u8]> {
        let from = usize::try_from(position.checked_sub(self.block_at)?).ok()?;
        self.block.get(from..)?.get(..length)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use bytes::BytesMut;
    use ottla_ids::{LeaderEpoch, Offset};
    use ottla_wire::records::{BatchBuilder, BatchOptions};
    use uuid::Uuid;

    use super::*;
    use crate::{Log, LogConfig, TimeQuery};

    thread_local! {
        static READS: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
    }

    pub(crate) fn count_read(bytes: usize) {
        let (count, total) = READS.get();
        READS.set((count + 1, total + bytes));
    }

    /// How often some work reads headers from a file, and how many bytes.
    fn reads(work: impl FnOnce()) -> (usize, usize) {
        READS.take();
        work();
        READS.take()
    }

    /// A log with the sparsest index that a topic can have, and a batch for each size of a value. Timestamps equal offsets.
    fn filled(sizes: impl IntoIterator<Item = usize>) -> (Log, tempfile::TempDir) {
        let directory = tempfile::tempdir().unwrap();
        let config = LogConfig { index_interval_bytes: 65_536, ..LogConfig::default() };
        let mut log = Log::create(&directory.path().join("t-0"), Uuid::nil(), config, 0).unwrap();
        for (time_ms, size) in (0..).zip(sizes) {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.add(time_ms, None, Some(&vec![0; size]), &[]).unwrap();
            log.append_as_leader(&BytesMut::from(&builder.finish().unwrap()[..]), LeaderEpoch(0)).unwrap();
        }
        (log, directory)
    }

    #[test]
    fn tiny_batches_do_not_cost_a_read_each() {
        let (mut log, _directory) = filled(vec![0; 5_000]);
        let (fetch, _) = reads(|| {
            let slice = log.read(Offset(900), 60_000, Offset(4_700), true).unwrap();
            assert_eq!((slice.position, slice.length), (900 * 68, 60_000 / 68 * 68));
        });
        let (search, _) = reads(|| {
            assert_eq!(
                log.segments().find_time(TimeQuery::AtOrAfter(900)).unwrap().unwrap().offset,
                Offset(900)
            );
        });
        let (truncation, _) = reads(|| log.truncate_to(Offset(4_700)).unwrap());
        assert!(fetch < 50 && search < 50 && truncation < 50, "{fetch}, {search}, {truncation}");
    }

    #[test]
    fn of_large_batches_and_of_the_first_one_only_the_headers_are_read() {
        let (log, _directory) = filled([0, 0, 0, 2_000, 2_000, 2_000, 2_000]);
        let segment = &log.segments.all()[0];
        assert_eq!(reads(|| assert!(segment.find(Offset(0)).unwrap().is_some())), (1, HEADER_BYTES));
        let (file, (_, position)) = (segment.file().unwrap(), segment.find(Offset(3)).unwrap().unwrap());
        let mut headers = Headers::new(&file, position);
        assert_eq!(reads(|| while headers.advance(segment).unwrap().is_some() {}), (4, 4 * HEADER_BYTES));
    }

    #[test]
    fn a_walk_gives_every_batch_whatever_their_sizes() {
        let (mut log, _directory) =
            filled((0..1_000).map(|n| if n % 97 == 96 { 70_000 } else { n * 37 % 1_100 }));
        let segment = &mut log.segments.all_mut()[0];
        let file = segment.file().unwrap();
        let mut headers = Headers::new(&file, 0);
        for offset in 0..1_000 {
            let (header, position) = headers.advance(segment).unwrap().unwrap();
            assert_eq!(
                (header.base_offset, Some(header)),
                (offset, segment.header_at(&file, position).unwrap())
            );
            assert_eq!(headers.batch(segment, &header, position).unwrap().header, header);
        }
        assert!(headers.advance(segment).unwrap().is_none());
        segment.set_size(segment.size() - 1);
        let mut headers = Headers::new(&file, 0);
        assert_eq!(std::iter::from_fn(|| headers.advance_complete(segment).unwrap()).count(), 999);
    }
}
