//! Decides which records of a batch stay.

use bytes::Bytes;
use ottla_ids::Offset;
use ottla_wire::compression::CompressionError;
use ottla_wire::records::{
    Batch, BatchBuilder, BatchHeader, BuildError, ControlRecord, EndTransaction, Record, RecordError,
    empty_batch,
};
use std::cell::Cell;
use std::collections::HashMap;

use super::offset_map::OffsetMap;
use super::plan::LastOfProducer;
use super::rewrite::KEY_BYTES_MAX;
use super::transactions::Transactions;
use crate::transaction_index::Aborted;

/// Plain bytes of a batch that is taken apart. One that is larger stays as it is, and so do the tombstones behind it.
pub(super) const PLAIN_BYTES_MAX: u64 = 64 << 20;
/// The same for a batch in which a record has so many headers: two bytes make a header that takes a hundred in memory.
const HEADERS_MAX: usize = 100_000;

/// What a pass goes by.
pub(super) struct Filter<'a> {
    pub(super) map: &'a OffsetMap,
    /// Offsets before this are in the map.
    pub(super) mapped_end: Offset,
    pub(super) producers: &'a HashMap<i64, LastOfProducer>,
    pub(super) now_ms: i64,
    /// Delete horizons up to this time have passed.
    pub(super) expired_ms: i64,
    pub(super) delete_retention_ms: i64,
    pub(super) plain_bytes_max: u64,
    /// A batch had to stay although some of its records may have been replaced. Without the tombstones behind it, deleted keys would be
    /// back.
    pub(super) has_kept_replaced: Cell<bool>,
    /// That was because it could not be rebuilt. Only a pass whose map has the same keys would try again, and notice it.
    pub(super) has_failed_to_rebuild: Cell<bool>,
}

/// What is left.
pub(super) enum Left {
    /// All of it.
    Whole,
    /// Less, in this form.
    Rebuilt(Bytes),
    Nothing,
}

impl Filter<'_> {
    /// Judges a batch. `is_last`: of its group, so that it stays if only as a header. Gives also the entry that the
    /// transaction index of the new segment needs.
    pub(super) fn judge(
        &self,
        header: &BatchHeader,
        bytes: &Bytes,
        is_last: bool,
        transactions: &mut Transactions,
    ) -> Result<(Left, Option<Aborted>), String> {
        if Offset(header.base_offset) >= self.mapped_end {
            // The rest of the last segment. It may be above the high watermark, so an abort there may still disappear.
            let aborted = if header.is_control() {
                transactions.end(header, marker_of(bytes)).1
            } else {
                transactions.is_aborted(header);
                None
            };
            return Ok((Left::Whole, aborted));
        }
        if header.is_control() {
            return self.judge_marker(header, bytes, is_last, transactions);
        }
        if transactions.is_aborted(header) {
            return Ok((self.emptied(header, is_last), None));
        }
        self.judge_records(header, bytes, is_last).map(|left| (left, None))
    }

    /// A batch stays as it is, with records that should go.
    pub(super) fn note_failure_to_rebuild(&self) {
        self.has_kept_replaced.set(true);
        self.has_failed_to_rebuild.set(true);
    }

    /// A batch of which no record is left.
    fn emptied(&self, header: &BatchHeader, is_last: bool) -> Left {
        if !is_last && !self.is_last_of_producer(header) {
            return Left::Nothing;
        }
        if header.record_count == 0 { Left::Whole } else { Left::Rebuilt(empty_batch(header)) }
    }

    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        let last = self.producers.get(&header.producer_id).filter(|_| header.has_producer_id());
        last.is_some_and(|last| match last.data_offset {
            Some(offset) => Offset(header.last_offset()) == offset,
            None => header.is_control() && header.producer_epoch == last.epoch,
        })
    }

    fn judge_marker(
        &self,
        header: &BatchHeader,
        bytes: &Bytes,
        is_last: bool,
        transactions: &mut Transactions,
    ) -> Result<(Left, Option<Aborted>), String> {
        let batch = Batch::parse(bytes).map_err(|error| error.to_string())?;
        let first = batch.records().map_err(|error| error.to_string())?.next();
        let first = first.transpose().map_err(|error| error.to_string())?;
        let end = match first.as_ref().map(ControlRecord::parse) {
            Some(Ok(ControlRecord::EndTransaction { end, .. })) => Some(end),
            // Of a kind that is not known: it is not for us to remove.
            Some(_) => return Ok((Left::Whole, None)),
            None => None,
        };
        let (has_no_data, aborted) = transactions.end(header, end);
        if !has_no_data {
            return Ok((Left::Whole, aborted));
        }
        let left = match (first, header.delete_horizon_ms()) {
            (None, _) => self.emptied(header, is_last),
            // It fences the producer's older epochs.
            _ if self.is_last_of_producer(header) => Left::Whole,
            (Some(_), Some(horizon_ms)) if horizon_ms <= self.expired_ms => self.emptied(header, is_last),
            (Some(_), Some(_)) => Left::Whole,
            (Some(record), None) => self.rebuild(header, [Ok(record)], true)?,
        };
        Ok((left, aborted))
    }

    fn judge_records(&self, header: &BatchHeader, bytes: &Bytes, is_last: bool) -> Result<Left, String> {
        let batch = Batch::parse(bytes).map_err(|error| error.to_string())?;
        let tombstones_stay = self.has_kept_replaced.get()
            || header.delete_horizon_ms().is_none_or(|horizon_ms| self.expired_ms < horizon_ms);
        // Only one record is in memory at a time: a record of seven bytes takes a hundred there.
        let records = || batch.records_limited(self.plain_bytes_max).map_err(|error| error.to_string());
        let mut stays = Vec::with_capacity(usize::try_from(header.record_count).unwrap_or(0).min(4096));
        let mut has_tombstones = false;
        for record in records()?.with_headers_max(0) {
            let record = match record {
                Ok(record) => record,
                Err(RecordError::Compression(CompressionError::OutputLimit { .. })) => {
                    self.has_kept_replaced.set(true);
                    return Ok(Left::Whole);
                }
                Err(error) => return Err(error.to_string()),
            };
            let is_mapped = Offset(record.offset) < self.mapped_end;
            // Without a key nothing ever replaces it, and nobody can ask for it: as Kafka has it, it goes.
            let is_needed = record.key.as_ref().is_some_and(|key| {
                let is_replaced = self.map.get(key).is_some_and(|latest| latest > record.offset);
                !is_replaced && (record.value.is_some() || tombstones_stay || key.len() > KEY_BYTES_MAX)
            });
            has_tombstones |= is_mapped && is_needed && record.value.is_none();
            stays.push(is_needed || !is_mapped);
        }
        if !stays.contains(&true) {
            return Ok(self.emptied(header, is_last));
        }
        let needs_horizon = has_tombstones && !header.has_delete_horizon();
        if !stays.contains(&false) && !needs_horizon {
            return Ok(Left::Whole);
        }
        let kept = records()?.with_headers_max(HEADERS_MAX).zip(stays).filter(|(_, stays)| *stays);
        self.rebuild(header, kept.map(|(record, _)| record), needs_horizon)
    }

    /// The batch with these records, in its codec.
    fn rebuild(
        &self,
        header: &BatchHeader,
        records: impl IntoIterator<Item = Result<Record, RecordError>>,
        needs_horizon: bool,
    ) -> Result<Left, String> {
        let horizon_ms = if needs_horizon {
            Some(self.now_ms.saturating_add(self.delete_retention_ms))
        } else {
            header.delete_horizon_ms()
        };
        let mut builder = BatchBuilder::replacing(header, horizon_ms);
        for record in records {
            let record = record.map_err(|error| error.to_string())?;
            builder = builder.and_then(|mut builder| {
                if record.headers.len() >= HEADERS_MAX {
                    return Err(BuildError::TooLarge);
                }
                let headers: Vec<_> =
                    record.headers.iter().map(|one| (one.key.as_ref(), one.value.as_deref())).collect();
                let delta = i32::try_from(record.offset - header.base_offset).unwrap_or(-1);
                builder.add_at(
                    delta,
                    record.timestamp,
                    record.key.as_deref(),
                    record.value.as_deref(),
                    &headers,
                )?;
                Ok(builder)
            });
        }
        match builder.and_then(BatchBuilder::finish) {
            Ok(bytes) => Ok(Left::Rebuilt(bytes)),
            // It does not fit its own format any more.
            Err(BuildError::TooLarge) => {
                self.note_failure_to_rebuild();
                Ok(Left::Whole)
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Whether a marker says that data was aborted; for the walk that fills the map.
pub(super) fn marker_of(bytes: &Bytes) -> Option<EndTransaction> {
    let record = Batch::parse(bytes).ok()?.records().ok()?.next()?.ok()?;
    match ControlRecord::parse(&record) {
        Ok(ControlRecord::EndTransaction { end, .. }) => Some(end),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::compression::Codec;
    use ottla_wire::records::BatchOptions;

    use super::*;

    fn batch(value: Option<&[u8]>, horizon_ms: Option<i64>) -> (BatchHeader, Bytes) {
        let mut builder = BatchBuilder::new(BatchOptions { codec: Codec::Zstd, ..Default::default() });
        builder.add(5, Some(b"k"), value, &[]).unwrap();
        let bytes = builder.finish().unwrap();
        let header = BatchHeader::parse(&bytes).unwrap();
        if horizon_ms.is_none() {
            return (header, bytes);
        }
        let mut builder = BatchBuilder::replacing(&header, horizon_ms).unwrap();
        builder.add_at(0, 5, Some(b"k"), value, &[]).unwrap();
        let bytes = builder.finish().unwrap();
        (BatchHeader::parse(&bytes).unwrap(), bytes)
    }

    #[test]
    fn a_record_with_too_many_headers_is_not_taken_apart_and_loses_none() {
        let (map, producers) = (OffsetMap::with_budget(1_000), HashMap::new());
        for (count, is_rebuilt) in [(HEADERS_MAX - 1, true), (HEADERS_MAX, false), (HEADERS_MAX + 1, false)] {
            let filter = Filter {
                map: &map,
                mapped_end: Offset(100),
                producers: &producers,
                now_ms: 1_000,
                expired_ms: 1_000,
                delete_retention_ms: 1,
                plain_bytes_max: PLAIN_BYTES_MAX,
                has_kept_replaced: Cell::default(),
                has_failed_to_rebuild: Cell::default(),
            };
            let mut builder = BatchBuilder::new(ottla_wire::records::BatchOptions::default());
            builder.add(5, None, Some(b"goes"), &[]).unwrap();
            builder.add(5, Some(b"k"), Some(b"stays"), &vec![(&b""[..], None); count]).unwrap();
            let bytes = builder.finish().unwrap();
            let header = BatchHeader::parse(&bytes).unwrap();
            match filter.judge(&header, &bytes, false, &mut Transactions::default()).unwrap().0 {
                Left::Rebuilt(left) if is_rebuilt => {
                    let records = Batch::parse(&left).unwrap().records().unwrap();
                    assert_eq!(
                        records.map(|record| record.unwrap().headers.len()).collect::<Vec<_>>(),
                        [count]
                    );
                }
                Left::Whole if !is_rebuilt => assert!(filter.has_kept_replaced.get()),
                _ => panic!("{count}"),
            }
        }
    }

    #[test]
    fn a_tombstone_stays_behind_a_batch_that_is_too_large_to_take_apart() {
        let (map, producers) = (OffsetMap::with_budget(1_000), HashMap::new());
        let (tombstone, tombstone_bytes) = batch(None, Some(10));
        for (plain_bytes_max, stays) in [(100, true), (10_000, false)] {
            let filter = Filter {
                map: &map,
                mapped_end: Offset(100),
                producers: &producers,
                now_ms: 1_000,
                expired_ms: 1_000,
                delete_retention_ms: 1,
                plain_bytes_max,
                has_kept_replaced: Cell::default(),
                has_failed_to_rebuild: Cell::default(),
            };
            let mut transactions = Transactions::default();
            let mut judge = |header, bytes| filter.judge(header, bytes, false, &mut transactions).unwrap().0;
            assert!(
                matches!(judge(&tombstone, &tombstone_bytes), Left::Nothing),
                "nothing before it needs it"
            );
            let (large, large_bytes) = batch(Some(&[0; 5_000]), None);
            assert!(matches!(judge(&large, &large_bytes), Left::Whole));
            assert_eq!(matches!(judge(&tombstone, &tombstone_bytes), Left::Whole), stays);
        }
    }
}
