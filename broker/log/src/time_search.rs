//! Finds records by time.
//!
//! A search has two steps. The log finds a batch by its indexes and headers, which is quick. Then [`TimedBatch::first_record`] reads and
//! decompresses that batch, which can take seconds. It does not need the log, so others can use the log meanwhile.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_ids::{LeaderEpoch, Offset};
use ottla_wire::records::BatchHeader;

use crate::error::LogError;
use crate::headers::Headers;
use crate::read::{check_whole, read_batch_of};
use crate::segment::Segment;
use crate::segments::Segments;

/// The time that a record is searched by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeQuery {
    /// The first record whose timestamp is not smaller; milliseconds since 1970.
    AtOrAfter(i64),
    /// The first record with the greatest timestamp.
    Newest,
}

/// A record found by its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found {
    /// Its timestamp.
    pub timestamp: i64,
    /// Its offset.
    pub offset: Offset,
    /// The leader epoch in which it was written.
    pub leader_epoch: LeaderEpoch,
}

/// A batch that holds a record new enough, unless all such records are before the log's start.
#[derive(Debug)]
pub struct TimedBatch {
    /// The data file; it stays readable when the segment is deleted meanwhile.
    file: Arc<File>,
    path: PathBuf,
    position: u64,
    header: BatchHeader,
    timestamp: i64,
    log_start_offset: Offset,
}

impl TimedBatch {
    /// The offset behind the batch. If it has no record, the search continues there.
    pub fn next_offset(&self) -> Offset {
        Offset(self.header.next_offset())
    }

    /// Reads the batch and finds its first record that is new enough and not before the log's start.
    pub fn first_record(&self) -> Result<Option<Found>, LogError> {
        let damaged = |reason: String| LogError::corrupt(&self.path, self.position, reason);
        let batch = read_batch_of(&self.header, &self.file, &self.path, self.position)?;
        // Only times are compared, and any client may ask: keys and values stay where they are.
        for record in batch.heads(0).map_err(|error| damaged(error.to_string()))? {
            let record = record.map_err(|error| damaged(error.to_string()))?;
            if record.timestamp >= self.timestamp && Offset(record.offset) >= self.log_start_offset {
                let leader_epoch = LeaderEpoch(self.header.partition_leader_epoch);
                return Ok(Some(Found {
                    timestamp: record.timestamp,
                    offset: Offset(record.offset),
                    leader_epoch,
                }));
            }
        }
        Ok(None)
    }
}

/// What a look at the log has found.
#[derive(Debug)]
pub enum Timed {
    /// A batch that may hold the record.
    Batch(TimedBatch),
    /// Nothing before this offset. There is more to look at, and others who need the log come first.
    NothingBefore(Offset),
    /// No batch is new enough.
    Nothing,
}

/// Headers that one look goes over. If timestamps go up and down, the index does not help.
const HEADERS_MAX: usize = 10_000;

impl Segments {
    /// Finds a record by its time. Use the two steps of the search instead where others wait for the log.
    pub fn find_time(&self, query: TimeQuery) -> Result<Option<Found>, LogError> {
        let mut from = self.log_start_offset();
        loop {
            from = match self.timed_batch(query, from)? {
                Timed::Nothing => return Ok(None),
                Timed::NothingBefore(offset) => offset,
                Timed::Batch(batch) => match batch.first_record()? {
                    Some(found) => return Ok(Some(found)),
                    None => batch.next_offset(),
                },
            };
        }
    }

    /// The first batch with an offset of at least `from` that may hold the record.
    pub fn timed_batch(&self, query: TimeQuery, from: Offset) -> Result<Timed, LogError> {
        let from = from.max(self.log_start_offset());
        match query {
            TimeQuery::AtOrAfter(timestamp) => self.batch_at_or_after(timestamp, from),
            TimeQuery::Newest => self.newest_batch(from),
        }
    }

    fn batch_at_or_after(&self, timestamp: i64, from: Offset) -> Result<Timed, LogError> {
        let mut headers = 0;
        let first = self.index_of(from);
        for (at, segment) in self.all().iter().enumerate().skip(first) {
            let is_last = at + 1 == self.all().len();
            if segment.max_timestamp < timestamp && !(is_last && segment.max_timestamp < 0) {
                continue;
            }
            let indexed = segment
                .times
                .find(|entry| entry.timestamp < timestamp)
                .map_or(segment.base_offset(), |entry| {
                    segment.base_offset() + i64::from(entry.relative_offset)
                });
            let Some((_, start)) = segment.find(indexed.max(from))? else { continue };
            let file = segment.file()?;
            let mut walk = Headers::new(&file, start);
            while let Some((header, position)) = walk.advance(segment)? {
                // A damaged file can have smaller offsets behind greater ones. The search must not go back to them.
                if header.max_timestamp >= timestamp && Offset(header.last_offset()) >= from {
                    return self.timed(segment, Arc::clone(&file), position, header, timestamp);
                }
                headers += 1;
                if headers == HEADERS_MAX && Offset(header.next_offset()) > from {
                    return Ok(Timed::NothingBefore(Offset(header.next_offset())));
                }
            }
        }
        Ok(Timed::Nothing)
    }

    fn newest_batch(&self, from: Offset) -> Result<Timed, LogError> {
        let mut newest: Option<&Segment> = None;
        for segment in self.all() {
            if segment.max_timestamp >= 0
                && newest.is_none_or(|newest| segment.max_timestamp > newest.max_timestamp)
            {
                newest = Some(segment);
            }
        }
        let Some(segment) = newest else { return Ok(Timed::Nothing) };
        let Some((header, position)) = segment.find(segment.max_timestamp_offset)? else {
            return Ok(Timed::Nothing);
        };
        if Offset(header.last_offset()) < from {
            return Ok(Timed::Nothing);
        }
        self.timed(segment, segment.file()?, position, header, segment.max_timestamp)
    }

    fn timed(
        &self,
        segment: &Segment,
        file: Arc<File>,
        position: u64,
        header: BatchHeader,
        timestamp: i64,
    ) -> Result<Timed, LogError> {
        check_whole(segment, position, &header)?;
        let log_start_offset = self.log_start_offset();
        let path = segment.path();
        Ok(Timed::Batch(TimedBatch { file, path, position, header, timestamp, log_start_offset }))
    }
}
