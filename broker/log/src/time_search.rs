//! Finds records by time.
//!
//! A search has two steps. The log finds a batch by its indexes and headers, which is quick. Then [`TimedBatch::first_record`] reads and
//! decompresses that batch, which can take seconds. It does not need the log, so others can use the log meanwhile.
//!
//! A segment knows its greatest timestamp, but that record may be before the log's start. The search for the newest record then goes
//! over the remaining headers of that segment, a limited number at a time, and reads only the newest batch among them.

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

impl Found {
    /// The one with the greater timestamp, or the earlier one if both are equally new.
    pub fn newest(earlier: Option<Self>, later: Option<Self>) -> Option<Self> {
        later.filter(|later| earlier.is_none_or(|earlier| later.timestamp > earlier.timestamp)).or(earlier)
    }
}

/// A batch that holds a record new enough, unless all such records are before the log's start.
#[derive(Debug)]
pub struct TimedBatch {
    /// The data file; it stays readable when the segment is deleted meanwhile.
    file: Arc<File>,
    path: PathBuf,
    position: u64,
    header: BatchHeader,
    query: TimeQuery,
    /// Where the part of the log begins that the search has not looked at. None: there is no such part.
    rest: Option<Offset>,
    log_start_offset: Offset,
}

impl TimedBatch {
    /// Where the search continues after this batch, given what it has found so far. None: that is the answer.
    pub fn continues_at(&self, found: Option<Found>) -> Option<Offset> {
        self.rest.filter(|_| found.is_none() || self.query == TimeQuery::Newest)
    }

    /// Reads the batch and finds the first record that fits the query, among those that are not before the log's start.
    pub fn first_record(&self) -> Result<Option<Found>, LogError> {
        let damaged = |reason: String| LogError::corrupt(&self.path, self.position, reason);
        let batch = read_batch_of(&self.header, &self.file, &self.path, self.position)?;
        let (least, enough) = match self.query {
            TimeQuery::AtOrAfter(timestamp) => (timestamp, timestamp),
            TimeQuery::Newest => (0, self.header.max_timestamp),
        };
        let leader_epoch = LeaderEpoch(self.header.partition_leader_epoch);
        let mut found = None;
        // Only times are compared, and any client may ask: keys and values stay where they are.
        for record in batch.heads(0).map_err(|error| damaged(error.to_string()))? {
            let record = record.map_err(|error| damaged(error.to_string()))?;
            let (timestamp, offset) = (record.timestamp, Offset(record.offset));
            if timestamp >= least && offset >= self.log_start_offset {
                found = Found::newest(found, Some(Found { timestamp, offset, leader_epoch }));
                if timestamp >= enough {
                    break;
                }
            }
        }
        Ok(found)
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
        let (mut from, mut found) = (self.log_start_offset(), None);
        loop {
            from = match self.timed_batch(query, from)? {
                Timed::Nothing => return Ok(found),
                Timed::NothingBefore(offset) => offset,
                Timed::Batch(batch) => {
                    found = Found::newest(found, batch.first_record()?);
                    let Some(offset) = batch.continues_at(found) else { return Ok(found) };
                    offset
                }
            };
        }
    }

    /// The next batch with an offset of at least `from` that may hold the record.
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
                    let rest = Some(Offset(header.next_offset()));
                    return self.timed(segment, (header, position), TimeQuery::AtOrAfter(timestamp), rest);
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
        for segment in self.all().iter().skip(self.index_of(from)) {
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
        if Offset(header.base_offset) < from {
            return self.newest_of_next_batches(from);
        }
        self.timed(segment, (header, position), TimeQuery::Newest, None)
    }

    /// The newest of at most [`HEADERS_MAX`] batches of the segment that holds `from`.
    fn newest_of_next_batches(&self, from: Offset) -> Result<Timed, LogError> {
        let at = self.index_of(from);
        let Some(segment) = self.all().get(at) else { return Ok(Timed::Nothing) };
        let mut rest = self.all().get(at + 1).map(Segment::base_offset);
        let Some(mut newest) = segment.find(from)? else {
            return Ok(rest.map_or(Timed::Nothing, Timed::NothingBefore));
        };
        if Offset(newest.0.base_offset) < from {
            // Its header may have the timestamp of a deleted record, so it cannot be compared with the others.
            return self.timed(segment, newest, TimeQuery::Newest, Some(Offset(newest.0.next_offset())));
        }
        let file = segment.file()?;
        let (mut walk, mut headers) = (Headers::new(&file, newest.1), 0);
        while let Some((header, position)) = walk.advance(segment)? {
            if header.max_timestamp > newest.0.max_timestamp {
                newest = (header, position);
            }
            headers += 1;
            if headers >= HEADERS_MAX && Offset(header.next_offset()) > from {
                rest = Some(Offset(header.next_offset()));
                break;
            }
        }
        self.timed(segment, newest, TimeQuery::Newest, rest)
    }

    fn timed(
        &self,
        segment: &Segment,
        (header, position): (BatchHeader, u64),
        query: TimeQuery,
        rest: Option<Offset>,
    ) -> Result<Timed, LogError> {
        check_whole(segment, position, &header)?;
        let log_start_offset = self.log_start_offset();
        let (file, path) = (segment.file()?, segment.path());
        Ok(Timed::Batch(TimedBatch { file, path, position, header, query, rest, log_start_offset }))
    }
}
