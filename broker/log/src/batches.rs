//! Checks the batches of one append, and adds them to the indexes, the leader epochs and the producer state once they are written.

use bytes::Bytes;
use ottla_ids::{LeaderEpoch, Offset};
use ottla_wire::records::{
    Batch, BatchError, BatchHeader, BatchSlices, ControlRecord, EndTransaction, HEADER_BYTES,
    set_base_offset, set_partition_leader_epoch, verify_crc,
};

use crate::config::LogConfig;
use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::flush::FlushState;
use crate::producer_state::{KnownBatch, ProducerState, Verdict};
use crate::segments::Segments;

/// A leader writes a smaller batch from a copy. For a larger one, a second system call is cheaper.
const COPIED_BYTES_MAX: usize = 64 * 1024;

/// Whole batches that continue a log.
pub(crate) struct Batches<'a> {
    bytes: &'a [u8],
    /// What to write in place of the first of those bytes. They belong to a request, so a leader cannot put its offsets into them.
    beginning: Vec<u8>,
    /// Each with its position in `bytes`.
    headers: Vec<(BatchHeader, usize)>,
}

/// What a leader makes of a producer's batches.
pub(crate) enum Assigned<'a> {
    New(Batches<'a>),
    /// The log already has one of them.
    Duplicate(KnownBatch),
}

impl<'a> Batches<'a> {
    /// For a leader: gives the batches the offsets from `offset` on, and the leader epoch.
    pub(crate) fn assign(
        records: &'a [u8],
        mut offset: Offset,
        leader_epoch: LeaderEpoch,
        producers: &ProducerState,
    ) -> Result<Assigned<'a>, LogError> {
        let mut headers = Vec::with_capacity(1);
        let mut position = 0;
        while position < records.len() {
            let mut header = BatchHeader::parse_whole(&records[position..])
                .map_err(|error| LogError::Malformed { position, reason: error.to_string() })?;
            if let Verdict::Duplicate(known) = producers.check(&header)? {
                return Ok(Assigned::Duplicate(known));
            }
            header.base_offset = offset.0;
            header.partition_leader_epoch = leader_epoch.0;
            offset = Offset(header.next_offset());
            headers.push((header, position));
            position += header.total_length();
        }
        let mut beginning = match headers.last() {
            Some((last, at)) if last.total_length() > COPIED_BYTES_MAX => {
                records[..at + HEADER_BYTES].to_vec()
            }
            _ => records.to_vec(),
        };
        for (header, at) in &headers {
            set_base_offset(&mut beginning[*at..], header.base_offset);
            set_partition_leader_epoch(&mut beginning[*at..], leader_epoch.0);
        }
        Ok(Assigned::New(Self { bytes: records, beginning, headers }))
    }

    /// For a follower: checks that the batches continue a log that ends before `next`, in `epoch`. Leaves out the first batch that is
    /// later than `leader_epoch`, and all after it.
    pub(crate) fn verify(
        records: &'a [u8],
        mut next: Offset,
        mut epoch: LeaderEpoch,
        leader_epoch: LeaderEpoch,
    ) -> Result<Self, LogError> {
        let mut headers = Vec::new();
        let mut slices = BatchSlices::new(records);
        let mut whole = 0;
        loop {
            let position = slices.position();
            let Some(batch) = slices.next() else { break };
            let malformed = |error: BatchError| LogError::Malformed { position, reason: error.to_string() };
            let (header, bytes) = batch.map_err(malformed)?;
            // A byte may have changed on the network or on the leader's disk: do not store it here too.
            verify_crc(bytes).map_err(malformed)?;
            if Offset(header.base_offset) < next || header.last_offset_delta < 0 {
                return Err(LogError::NotContiguous { expected: next, found: Offset(header.base_offset) });
            }
            let found = LeaderEpoch(header.partition_leader_epoch);
            if found < epoch {
                return Err(LogError::EpochWentBack { last: epoch, found });
            }
            if found > leader_epoch && leader_epoch.is_known() {
                break;
            }
            next = Offset(header.next_offset());
            epoch = found;
            whole = position + bytes.len();
            headers.push((header, position));
        }
        Ok(Self { bytes: &records[..whole], beginning: Vec::new(), headers })
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The bytes to write, in order.
    pub(crate) fn parts(&self) -> [&[u8]; 2] {
        [&self.beginning, &self.bytes[self.beginning.len()..]]
    }

    /// `None`: there are no batches.
    pub(crate) fn first_and_last(&self) -> Option<(&BatchHeader, &BatchHeader)> {
        Some((&self.headers.first()?.0, &self.headers.last()?.0))
    }

    pub(crate) fn max_timestamp(&self) -> Option<i64> {
        self.headers.iter().map(|(header, _)| header.max_timestamp).max()
    }

    /// Takes note of the batches, which were written at a position of the active segment.
    pub(crate) fn note(
        &self,
        position: u64,
        config: &LogConfig,
        segments: &mut Segments,
        epochs: &mut EpochCache,
        producers: &mut ProducerState,
        flushes: &mut FlushState,
    ) -> Result<(), LogError> {
        let active = segments.active_mut()?;
        for (header, at) in &self.headers {
            active.note(header, position + *at as u64, config.index_interval_bytes)?;
        }
        if !segments.is_tiny() {
            epochs.write_if_put_off()?;
        }
        for (header, at) in &self.headers {
            epochs.assign(LeaderEpoch(header.partition_leader_epoch), Offset(header.base_offset))?;
            if !header.is_control() {
                producers.append(header);
            } else if header.is_transactional() {
                note_markers(header, &self.bytes[*at..*at + header.total_length()], producers, segments)?;
            }
            flushes.note_records(header.record_count);
        }
        Ok(())
    }
}

/// Ends the transaction of a producer. An abort also goes into the transaction index of the active segment.
fn note_markers(
    header: &BatchHeader,
    bytes: &[u8],
    producers: &mut ProducerState,
    segments: &mut Segments,
) -> Result<(), LogError> {
    let damaged = |segments: &Segments, reason: String| LogError::corrupt(segments.directory(), 0, reason);
    let batch =
        Batch::parse(&Bytes::copy_from_slice(bytes)).map_err(|error| damaged(segments, error.to_string()))?;
    for record in batch.records().map_err(|error| damaged(segments, error.to_string()))? {
        let record = record.map_err(|error| damaged(segments, error.to_string()))?;
        if let Ok(ControlRecord::EndTransaction { end, coordinator_epoch }) = ControlRecord::parse(&record)
            && let Some(aborted) =
                producers.end_transaction(header, end == EndTransaction::Commit, coordinator_epoch)
        {
            segments.active_mut()?.transactions.push(aborted)?;
        }
    }
    Ok(())
}
