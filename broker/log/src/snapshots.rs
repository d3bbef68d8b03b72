//! The producer snapshots of a log: when to take one, which to keep, and how to get the producer state back from them.
//! [`crate::snapshot`] has the format of the files.

use std::path::Path;

use ottla_ids::Offset;

use crate::config::LogConfig;
use crate::error::LogError;
use crate::flush::FlushState;
use crate::headers::Headers;
use crate::producer_state::ProducerState;
use crate::segment::Segment;
use crate::segments::{Segments, index_of};
use crate::transaction_index::Aborted;
use crate::{fs, snapshot};

/// How many snapshots of the producer state to keep. Kafka keeps one for each segment; recovery only needs the latest ones.
const SNAPSHOTS_KEPT: usize = 10;
/// A snapshot of this size costs no more than the other files of a segment, so every new segment can have one.
const SMALL_SNAPSHOT_BYTES: u64 = 4096;
/// Reading one page of batches again costs a start no more than reading a snapshot.
const SHORT_TAIL_BYTES_MAX: u64 = 4096;

/// The snapshots in a log's directory.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// Sorted.
    offsets: Vec<Offset>,
    /// Bytes of the batches after the latest snapshot.
    bytes_since_latest: u64,
}

impl Snapshots {
    pub(crate) fn offsets(&self) -> &[Offset] {
        &self.offsets
    }

    pub(crate) fn note_append(&mut self, bytes: usize) {
        self.bytes_since_latest += bytes as u64;
    }

    /// Keeps no more memory than the offsets take.
    pub(crate) fn rest(&mut self) {
        self.offsets.shrink_to_fit();
    }

    /// Whether a new segment gets a snapshot. A large one has to wait until as many bytes were appended: a small batch can add a
    /// producer, and every later snapshot contains it. Recovery reads the batches after the latest snapshot.
    pub(crate) fn is_due(&self, producers: &ProducerState) -> bool {
        snapshot::is_at_most(producers, self.bytes_since_latest.max(SMALL_SNAPSHOT_BYTES))
    }

    /// Whether a start gets the whole producer state from the latest snapshot and a few batches of the active segment. Without any
    /// snapshot it begins at the log's start, and would miss the producers of deleted records.
    pub(crate) fn has_short_tail(&self, segments: &Segments) -> bool {
        let from = match self.offsets.last() {
            Some(latest) => *latest,
            None if segments.log_start_offset() == Offset::ZERO => Offset::ZERO,
            None => return false,
        };
        self.bytes_since_latest <= SHORT_TAIL_BYTES_MAX
            && segments.active().is_some_and(|active| active.base_offset() <= from)
    }

    /// Saves the producer state at the end of the log and deletes old snapshots.
    pub(crate) fn take(
        &mut self,
        producers: &ProducerState,
        segments: &Segments,
        flushes: &mut FlushState,
        config: &LogConfig,
    ) -> Result<(), LogError> {
        // Also without producers: if there is no snapshot at all, the next start has to read the whole log.
        if segments.end_offset() <= segments.log_start_offset() && self.offsets.is_empty() {
            return Ok(());
        }
        let path = snapshot::path(segments.directory(), segments.end_offset());
        snapshot::write(&path, producers)?;
        flushes.note_snapshot(path);
        self.bytes_since_latest = 0;
        let floor = flushes.recovery_floor(segments);
        let needed = self.offsets.iter().rposition(|offset| *offset <= floor).unwrap_or(0);
        if self.offsets.last() != Some(&segments.end_offset()) {
            self.offsets.push(segments.end_offset());
        }
        let first = segments.first_base_offset();
        let of_deleted = self.offsets.partition_point(|offset| *offset < first);
        let kept = if config.is_tiered { usize::MAX } else { SNAPSHOTS_KEPT };
        let old = self.offsets.len().saturating_sub(kept).max(of_deleted).min(needed);
        for offset in &self.offsets[..old] {
            fs::remove(&snapshot::path(segments.directory(), *offset))?;
        }
        self.offsets.drain(..old);
        Ok(())
    }

    /// To be called before the segments before an offset are deleted. Not every segment has a snapshot, and after a crash, nothing
    /// else would tell of the producers that wrote to the deleted ones.
    pub(crate) fn keep_producers_before(
        &mut self,
        first_left: Offset,
        segments: &Segments,
        flushes: &mut FlushState,
        config: &LogConfig,
    ) -> Result<(), LogError> {
        let usable_until =
            if config.is_tiered { first_left } else { flushes.recovery_floor(segments).max(first_left) };
        if self.offsets.iter().any(|offset| (first_left..=usable_until).contains(offset)) {
            return Ok(());
        }
        let producers = self.producers_at(segments, first_left)?;
        let path = snapshot::path(segments.directory(), first_left);
        snapshot::write(&path, &producers)?;
        flushes.note_snapshot(path);
        let at = self.offsets.partition_point(|offset| *offset < first_left);
        self.offsets.insert(at, first_left);
        Ok(())
    }

    /// The producer state from the latest usable snapshot and the batches behind it.
    pub(crate) fn rebuild_producers(
        &mut self,
        producers: &mut ProducerState,
        segments: &Segments,
        snapshots_until: Offset,
    ) -> Result<(), LogError> {
        self.rebuild_from(snapshot::list(segments.directory())?, producers, segments, snapshots_until)
    }

    /// The same for those who know the offsets of the snapshots in the directory.
    pub(crate) fn rebuild_from(
        &mut self,
        offsets: Vec<Offset>,
        producers: &mut ProducerState,
        segments: &Segments,
        snapshots_until: Offset,
    ) -> Result<(), LogError> {
        let usable_until = snapshots_until.min(segments.end_offset());
        self.offsets = offsets;
        remove_after(segments.directory(), &mut self.offsets, usable_until)?;
        let (saved, from) = self.latest(segments, usable_until)?;
        *producers = saved;
        let replayed = replay(segments.all(), producers, from, segments.end_offset())?;
        self.bytes_since_latest = replayed.bytes;
        // Aborts that the index has not: recovery emptied it, or it was lost.
        for found in replayed.aborted.chunk_by(|one, next| one.0 == next.0) {
            let index = &segments.all()[found[0].0].transactions;
            index.add_missing(found.iter().map(|(_, aborted)| *aborted))?;
        }
        Ok(())
    }

    /// The state of the producers before an offset.
    pub(crate) fn producers_at(
        &mut self,
        segments: &Segments,
        offset: Offset,
    ) -> Result<ProducerState, LogError> {
        let (mut producers, from) = self.latest(segments, offset)?;
        replay(segments.all(), &mut producers, from, offset)?;
        Ok(producers)
    }

    /// The latest usable snapshot up to an offset, and where it was taken. Without one, the state before the first record.
    fn latest(&mut self, segments: &Segments, until: Offset) -> Result<(ProducerState, Offset), LogError> {
        let first_on_disk = segments.first_base_offset();
        while let Some(at) = self.offsets.partition_point(|offset| *offset <= until).checked_sub(1) {
            let offset = self.offsets[at];
            // The batches after it are deleted. A transaction that one of them has ended would stay open for ever.
            if offset < first_on_disk {
                break;
            }
            let path = snapshot::path(segments.directory(), offset);
            match snapshot::read(&path) {
                Ok(state) => return Ok((state, offset)),
                Err(error) if error.is_passing() => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, "cannot use a producer snapshot");
                    fs::remove(&path)?;
                    self.offsets.remove(at);
                }
            }
        }
        Ok((ProducerState::default(), segments.log_start_offset()))
    }
}

/// Removes the snapshots after an offset, from the directory and from their sorted offsets.
pub(crate) fn remove_after(
    directory: &Path,
    offsets: &mut Vec<Offset>,
    last: Offset,
) -> Result<(), LogError> {
    while let Some(offset) = offsets.pop_if(|offset| *offset > last) {
        fs::remove(&snapshot::path(directory, offset))?;
    }
    Ok(())
}

/// What batches have changed besides the producer state.
#[derive(Default)]
struct Replayed {
    bytes: u64,
    /// With the number of the segment that contains the marker.
    aborted: Vec<(usize, Aborted)>,
}

/// Adds the batches from one offset up to another to a producer state.
fn replay(
    segments: &[Segment],
    producers: &mut ProducerState,
    from: Offset,
    until: Offset,
) -> Result<Replayed, LogError> {
    let mut replayed = Replayed::default();
    if from >= until {
        return Ok(replayed);
    }
    let first = index_of(segments, from);
    let end = segments.partition_point(|segment| segment.base_offset() < until);
    for (at, segment) in segments.iter().enumerate().take(end).skip(first) {
        let start = segment.find(from)?.map_or(segment.size(), |(_, position)| position);
        let file = segment.file()?;
        let mut headers = Headers::new(&file, start);
        while let Some((header, position)) = headers.advance(segment)? {
            if !(from..until).contains(&Offset(header.base_offset)) {
                continue;
            }
            replayed.bytes += header.total_length() as u64;
            if !header.is_control() {
                producers.append(&header);
            } else if header.is_transactional() {
                let batch = headers.batch(segment, &header, position)?;
                if let Some((commit, epoch)) = marker(&batch)
                    && let Some(found) = producers.end_transaction(&header, commit, epoch)
                {
                    replayed.aborted.push((at, found));
                }
            }
        }
    }
    Ok(replayed)
}

fn marker(batch: &ottla_wire::records::Batch) -> Option<(bool, i32)> {
    use ottla_wire::records::{ControlRecord, EndTransaction};
    let record = batch.records().ok()?.next()?.ok()?;
    match ControlRecord::parse(&record) {
        Ok(ControlRecord::EndTransaction { end, coordinator_epoch }) => {
            Some((end == EndTransaction::Commit, coordinator_epoch))
        }
        _ => None,
    }
}
