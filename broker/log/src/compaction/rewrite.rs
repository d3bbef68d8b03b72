//! Does the work of a pass: fills the map from the dirty part, then rewrites the segments, one group at a time.

use std::cell::Cell;
use std::collections::HashMap;
use std::io::ErrorKind;
use std::path::Path;

use bytes::Bytes;
use ottla_files::Fault;
use ottla_ids::Offset;
use ottla_wire::records::{Batch, BatchHeader};
use std::sync::Arc;

use super::filter::{Filter, Left, PLAIN_BYTES_MAX, marker_of};
use super::growth::Growth;
use super::offset_map::OffsetMap;
use super::plan::{CompactionPlan, Pass, Source};
use super::transactions::Transactions;
use super::{CompactionError, Throttle};
use crate::batch_reader::BatchReader;
use crate::error::LogError;
use crate::segment::Segment;
use crate::{fs, snapshot};

/// Bytes of a key that takes part. Of a longer one every record stays: keeping too much is no loss.
pub(super) const KEY_BYTES_MAX: usize = 64 << 20;
/// Bytes that wait before they are written. The pass cannot give way to other threads during a write.
const WRITE_BYTES: usize = 128 << 10;

/// What a pass did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionReport {
    /// The new entry for `cleaner-offset-checkpoint`: the first offset that no pass has seen.
    pub first_dirty: Offset,
    /// Of the dirty part and of all rewritten segments.
    pub bytes_read: u64,
    /// Of the new segments.
    pub bytes_written: u64,
    /// Segments before.
    pub segments_before: usize,
    /// Segments after.
    pub segments_after: usize,
    /// Different keys of the dirty part.
    pub keys: usize,
    /// The map was full before the dirty part was at its end: another pass should follow.
    pub map_was_full: bool,
    /// A batch could not be rebuilt without its replaced records, so `first_dirty` has not moved. A pass that began further on would not
    /// know of these records, and would remove the tombstones that delete them.
    pub is_stuck: bool,
}

/// A new segment that stands ready, on disk, to take the place of others. Dropped, it leaves nothing.
#[derive(Debug)]
pub struct CleanedGroup {
    pub(super) segment: Option<Segment>,
    pub(super) sources: Vec<Source>,
    pub(super) generation: u64,
    /// The pass is under way as long as this is there.
    pass: Arc<Pass>,
}

impl Drop for CleanedGroup {
    fn drop(&mut self) {
        // Where the log is not any more, its files went with it.
        let Ok(_stay) = self.pass.stay() else { return };
        if let Some(segment) = self.segment.take()
            && let Err(error) = segment.remove()
        {
            tracing::warn!(%error, "cannot remove the files of an incomplete compaction; they will be removed at the next start");
        }
    }
}

/// Carries out a pass without the log's lock. `swap` takes the lock and calls [`super::Compaction::begin_swap`] on what it is
/// given. A group's files are written and synced before that.
pub fn compact(
    plan: &CompactionPlan,
    map: &mut OffsetMap,
    throttle: Throttle<'_>,
    swap: &mut dyn FnMut(CleanedGroup) -> Result<(), CompactionError>,
) -> Result<CompactionReport, CompactionError> {
    let result = run(plan, map, throttle, swap);
    map.release();
    match result {
        // The whole directory was renamed: the topic was deleted, or the log moved.
        Err(CompactionError::Log(LogError::Io { source, .. })) if source.kind() == ErrorKind::NotFound => {
            Err(CompactionError::Superseded)
        }
        result => result,
    }
}

fn run(
    plan: &CompactionPlan,
    map: &mut OffsetMap,
    throttle: Throttle<'_>,
    swap: &mut dyn FnMut(CleanedGroup) -> Result<(), CompactionError>,
) -> Result<CompactionReport, CompactionError> {
    let mut report = CompactionReport::default();
    let mapped_end = fill(plan, map, throttle, &mut report)?;
    sync_dirty(plan, mapped_end)?;
    let filter = Filter {
        map,
        mapped_end,
        producers: &plan.producers,
        now_ms: plan.now_ms,
        expired_ms: plan.expired_ms,
        delete_retention_ms: plan.config.delete_retention_ms,
        plain_bytes_max: PLAIN_BYTES_MAX,
        has_kept_replaced: Cell::default(),
        has_failed_to_rebuild: Cell::default(),
    };
    let first = plan.sources.first().map_or(Offset::ZERO, |source| source.base_offset);
    let mut transactions = Transactions::new(first);
    transactions.keep_markers_for(open_in_snapshots(plan)?);
    for group in groups(plan, mapped_end) {
        report.segments_before += group.len();
        report.segments_after += 1;
        let is_empty = group.iter().all(|source| source.size == 0);
        if is_empty {
            report.segments_after += group.len() - 1;
            continue;
        }
        if let Some(cleaned) = rewrite(plan, group, &filter, &mut transactions, throttle, &mut report)? {
            // In order: a tombstone must not go before what it deletes, so a group that fails ends the pass.
            swap(cleaned)?;
        }
    }
    report.keys = map.len();
    report.is_stuck = filter.has_failed_to_rebuild.get();
    report.first_dirty = if report.is_stuck { plan.first_dirty } else { mapped_end };
    Ok(report)
}

/// The snapshots in which each producer has an open transaction.
fn open_in_snapshots(plan: &CompactionPlan) -> Result<HashMap<i64, Vec<Offset>>, CompactionError> {
    let mut open: HashMap<i64, Vec<Offset>> = HashMap::new();
    for offset in &plan.snapshots {
        let _stay = plan.pass.stay()?;
        match snapshot::read_open(&snapshot::path(&plan.directory, *offset)) {
            Ok(producers) => producers.for_each(|id| open.entry(id).or_default().push(*offset)),
            Err(error) if error.is_passing() => return Err(error.into()),
            // It is damaged or was removed: recovery cannot use it either.
            Err(_) => {}
        }
    }
    Ok(open)
}

/// The latest offset of each key of the dirty part; gives where the map ends.
fn fill(
    plan: &CompactionPlan,
    map: &mut OffsetMap,
    throttle: Throttle<'_>,
    report: &mut CompactionReport,
) -> Result<Offset, CompactionError> {
    let dirty = || plan.sources.iter().filter(|source| source.end_offset > plan.first_dirty);
    let keys_max: i64 = dirty()
        .map(|source| source.end_offset.min(plan.end) - source.base_offset.max(plan.first_dirty))
        .filter(|offsets| *offsets > 0)
        .sum();
    map.reset(u64::try_from(keys_max).unwrap_or(0));
    let mut transactions = Transactions::new(plan.first_dirty);
    let mut mapped_end = plan.first_dirty;
    for source in dirty() {
        let file = open(plan, source)?;
        let mut reader = BatchReader::new(&file, &source.path, 0, source.size);
        while let Some(header) = reader.advance()? {
            let length = header.total_length() as u64;
            report.bytes_read += length;
            if !throttle(length) {
                return Err(CompactionError::Stopped);
            }
            if Offset(header.base_offset) >= plan.end {
                break;
            }
            if Offset(header.last_offset()) < plan.first_dirty {
                continue;
            }
            transactions.prepare(plan, &header)?;
            let full_at = put_all(&header, &reader, plan.first_dirty, map, &mut transactions)?;
            if let Some(offset) = full_at {
                report.map_was_full = true;
                return Ok(offset);
            }
        }
        mapped_end = source.end_offset.min(plan.end);
    }
    Ok(mapped_end)
}

/// Makes the part that is in the map durable. The new segments will be: if a crash then lost a record that has replaced an
/// older one, both would be gone.
fn sync_dirty(plan: &CompactionPlan, mapped_end: Offset) -> Result<(), CompactionError> {
    let dirty = plan.sources.iter().filter(|source| source.end_offset > plan.first_dirty);
    for source in dirty.take_while(|source| source.base_offset < mapped_end) {
        if let Err(error) = fs::sync(&open(plan, source)?, &source.path) {
            plan.health.fail(error.fault().unwrap_or(Fault::File));
            return Err(error.into());
        }
    }
    Ok(())
}

/// Puts a batch's keys into the map; gives the offset of the first record that found no room.
fn put_all(
    header: &BatchHeader,
    reader: &BatchReader<'_>,
    first_dirty: Offset,
    map: &mut OffsetMap,
    transactions: &mut Transactions,
) -> Result<Option<Offset>, LogError> {
    if header.is_control() {
        transactions.end(header, marker_of(&bytes_of(reader)?));
        return Ok(None);
    }
    if transactions.is_aborted(header) || header.record_count == 0 {
        return Ok(None);
    }
    let bytes = bytes_of(reader)?;
    let damaged = |reason: String| reader.corrupt(reason);
    let batch = Batch::parse(&bytes).map_err(|error| damaged(error.to_string()))?;
    for record in batch.heads(KEY_BYTES_MAX).map_err(|error| damaged(error.to_string()))? {
        let record = record.map_err(|error| damaged(error.to_string()))?;
        let Some(key) = record.key.filter(|_| Offset(record.offset) >= first_dirty) else { continue };
        if !map.put(&key, record.offset) {
            return Ok(Some(Offset(record.offset)));
        }
    }
    Ok(None)
}

/// Neighbours that fit into one segment together, if nothing of them goes.
fn groups(plan: &CompactionPlan, mapped_end: Offset) -> Vec<&[Source]> {
    let count = plan.sources.iter().take_while(|source| source.base_offset < mapped_end).count();
    let sources = &plan.sources[..count];
    let mut groups = Vec::new();
    let mut from = 0;
    while from < sources.len() {
        let (mut bytes, mut index_bytes_total) = (0, 0);
        let fits = |source: &&Source| {
            bytes += source.size;
            index_bytes_total += index_bytes(&source.path);
            bytes <= plan.config.segment_bytes as u64
                && index_bytes_total <= plan.config.segment_index_bytes as u64
                && source.end_offset - sources[from].base_offset <= i64::from(i32::MAX)
        };
        let to = from + sources[from..].iter().take_while(fits).count().max(1);
        groups.push(&sources[from..to]);
        from = to;
    }
    groups
}

/// Bytes of the larger index of a segment; one that is not there will be made.
fn index_bytes(data_path: &Path) -> u64 {
    let length =
        |extension| std::fs::metadata(data_path.with_extension(extension)).map_or(0, |one| one.len());
    length("index").max(length("timeindex"))
}

/// Writes what is left of a group into one new segment. None: it would be as it was.
fn rewrite(
    plan: &CompactionPlan,
    group: &[Source],
    filter: &Filter<'_>,
    transactions: &mut Transactions,
    throttle: Throttle<'_>,
    report: &mut CompactionReport,
) -> Result<Option<CleanedGroup>, CompactionError> {
    let base_offset = group.first().map_or(Offset::ZERO, |source| source.base_offset);
    let created = {
        let _stay = plan.pass.stay()?;
        Segment::create_cleaned(&plan.directory, base_offset)?
    };
    let mut cleaned = CleanedGroup {
        segment: Some(created),
        sources: group.to_vec(),
        generation: plan.generation,
        pass: Arc::clone(&plan.pass),
    };
    let Some(segment) = cleaned.segment.as_mut() else { return Ok(None) };
    let mut out = Writer { segment, pending: Vec::new(), interval_bytes: plan.config.index_interval_bytes };
    let mut has_changed = group.len() > 1;
    let mut growth = Growth::new(group.iter().map(|source| source.size).sum());
    let last_with_data = group.iter().rposition(|source| source.size > 0).unwrap_or(0);
    for (at, source) in group.iter().enumerate() {
        let file = open(plan, source)?;
        let mut reader = BatchReader::new(&file, &source.path, 0, source.size);
        while let Some(header) = reader.advance()? {
            let end = reader.position() + header.total_length() as u64;
            let is_last = at == last_with_data && end == source.size;
            let bytes = bytes_of(&reader)?;
            transactions.prepare(plan, &header)?;
            let (left, aborted) = filter
                .judge(&header, &bytes, is_last, transactions)
                .map_err(|reason| reader.corrupt(reason))?;
            let stay = plan.pass.stay()?;
            if let Some(aborted) = aborted {
                out.segment.transactions.push(aborted)?;
            }
            let written = match left {
                Left::Whole => out.add(&header, &bytes)?,
                Left::Rebuilt(rebuilt) if !growth.try_count(bytes.len() as u64, rebuilt.len() as u64) => {
                    filter.note_failure_to_rebuild();
                    out.add(&header, &bytes)?
                }
                Left::Rebuilt(bytes) => {
                    has_changed = true;
                    let header =
                        BatchHeader::parse(&bytes).map_err(|error| reader.corrupt(error.to_string()))?;
                    out.add(&header, &bytes)?
                }
                Left::Nothing => {
                    has_changed = true;
                    0
                }
            };
            drop(stay);
            let read = header.total_length() as u64;
            report.bytes_read += read;
            report.bytes_written += written;
            if !throttle(read + written) {
                return Err(CompactionError::Stopped);
            }
        }
    }
    if !has_changed {
        return Ok(None);
    }
    let data = {
        let _stay = plan.pass.stay()?;
        out.write_pending()?;
        segment.file()?
    };
    // It may take long, and needs no name.
    fs::sync(&data, &segment.path())?;
    let stay = plan.pass.stay()?;
    segment.finish_cleaned()?;
    keep_time(group, &segment.path());
    drop(stay);
    Ok(Some(cleaned))
}

/// The new file is as old as the last of the old ones: retention may go by it. It is a courtesy.
fn keep_time(group: &[Source], path: &Path) {
    let modified =
        group.last().and_then(|last| std::fs::metadata(&last.path).and_then(|one| one.modified()).ok());
    if let (Some(modified), Ok(file)) = (modified, fs::open_existing(path)) {
        let _ = file.set_modified(modified);
    }
}

fn open(plan: &CompactionPlan, source: &Source) -> Result<std::fs::File, CompactionError> {
    let _stay = plan.pass.stay()?;
    match std::fs::File::open(&source.path) {
        // Retention took it, or a truncation.
        Err(error) if error.kind() == ErrorKind::NotFound => Err(CompactionError::Superseded),
        result => Ok(result.map_err(LogError::io("cannot open", &source.path))?),
    }
}

fn bytes_of(reader: &BatchReader<'_>) -> Result<Bytes, LogError> {
    let bytes = reader.bytes();
    if bytes.is_empty() { Ok(reader.read_large()?.into()) } else { Ok(Bytes::copy_from_slice(bytes)) }
}

/// Batches on their way into a new segment.
struct Writer<'a> {
    segment: &'a mut Segment,
    pending: Vec<u8>,
    interval_bytes: usize,
}

impl Writer<'_> {
    fn add(&mut self, header: &BatchHeader, bytes: &[u8]) -> Result<u64, LogError> {
        let position = self.segment.size() + self.pending.len() as u64;
        self.pending.extend_from_slice(bytes);
        self.segment.note(header, position, self.interval_bytes)?;
        if self.pending.len() >= WRITE_BYTES {
            self.write_pending()?;
        }
        Ok(bytes.len() as u64)
    }

    fn write_pending(&mut self) -> Result<(), LogError> {
        if !self.pending.is_empty() {
            self.segment.write(&[&self.pending])?;
            self.pending.clear();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{DefaultHasher, Hash, Hasher};

    use ottla_ids::LeaderEpoch;
    use ottla_wire::compression::Codec;
    use ottla_wire::records::{BatchBuilder, BatchOptions, HEADER_BYTES, TimestampType, set_max_timestamp};

    use super::*;
    use crate::compaction::SwapProgress;
    use crate::{Log, LogConfig};

    /// Two megabytes that repeat at a greater distance than the size of the broker's Snappy blocks. Its first record has the key `old`.
    fn well_compressed_batch() -> Vec<u8> {
        const DISTANCE: u16 = 40_000;
        let random = |seed: u16| {
            let mut hasher = DefaultHasher::new();
            seed.hash(&mut hasher);
            hasher.finish().to_le_bytes()[0]
        };
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(5, Some(b"old"), Some(b"value"), &[]).unwrap();
        builder
            .add(5, Some(b"k"), Some(&(0..DISTANCE).map(random).collect::<Vec<_>>().repeat(50)), &[])
            .unwrap();
        let whole = builder.finish().unwrap();
        let (header, plain) = whole.split_at(HEADER_BYTES);
        let mut batch = header.to_vec();
        // One raw Snappy block: its length as a varint, and then literals and copies.
        batch.extend(
            [(0, 0x80), (7, 0x80), (14, 0)]
                .map(|(shift, more)| (plain.len() >> shift).to_le_bytes()[0] & 0x7f | more),
        );
        for (at, piece) in (0_usize..).step_by(50).zip(plain.chunks(50)) {
            let tag = u8::try_from(piece.len() - 1).unwrap() << 2;
            if at.checked_sub(DISTANCE.into()).is_some_and(|earlier| plain[earlier..].starts_with(piece)) {
                batch.push(tag | 2);
                batch.extend(DISTANCE.to_le_bytes());
            } else {
                batch.push(tag);
                batch.extend(piece);
            }
        }
        let length = u32::try_from(batch.len() - 12).unwrap();
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        batch[21..23].copy_from_slice(&Codec::Snappy.id().to_be_bytes());
        // This renews the checksum.
        set_max_timestamp(&mut batch, TimestampType::CreateTime, 5).unwrap();
        batch
    }

    #[test]
    fn a_batch_that_would_grow_too_much_stays_and_so_does_the_tombstone_of_its_key() {
        let directory = tempfile::tempdir().unwrap();
        let config = LogConfig {
            compacts: true,
            deletes: false,
            min_cleanable_dirty_ratio: 0.0,
            ..LogConfig::default()
        };
        let mut log =
            Log::create(&directory.path().join("t-0"), uuid::Uuid::from_u128(7), config, 0).unwrap();
        let batch = well_compressed_batch();
        log.append_as_leader(&batch, LeaderEpoch(0)).unwrap();
        let mut first_dirty = None;
        // Each pass has a new tombstone to look at, and comes long after the delete horizons of the last one.
        for (day, key) in [(10, b"old"), (20, b"one"), (30, b"two")] {
            let mut tombstone = BatchBuilder::new(BatchOptions::default());
            tombstone.add(5, Some(key), None, &[]).unwrap();
            log.append_as_leader(&tombstone.finish().unwrap(), LeaderEpoch(0)).unwrap();
            log.roll().unwrap();
            log.update_high_watermark(log.end_offset());
            let plan = log.compaction().plan(first_dirty, day * 86_400_000).unwrap().unwrap();
            let mut swap = |group| {
                let mut ticket = log.compaction().begin_swap(group)?;
                loop {
                    ticket.sync()?;
                    match log.compaction().continue_swap(ticket)? {
                        SwapProgress::Sync(next) => ticket = next,
                        SwapProgress::Done(_) => return Ok(()),
                    }
                }
            };
            let report =
                compact(&plan, &mut OffsetMap::with_budget(1_000), &mut |_| true, &mut swap).unwrap();
            assert!(report.is_stuck && log.size_bytes() < batch.len() as u64 + 1_000);
            first_dirty = log.compaction().finish(plan, &report);
        }
        let data = std::fs::read(log.segments.all()[0].path()).unwrap();
        assert!(data[batch.len()..].windows(3).any(|bytes| bytes == b"old"), "the deleted key is back");
    }
}
