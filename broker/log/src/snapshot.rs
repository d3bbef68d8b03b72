//! Reads and writes `.snapshot` files, which store the producer state at an offset in Kafka's format: version, CRC-32C of the
//! rest, entries.
//!
//! Kafka writes one entry for each producer, with its last batch. But a producer repeats every batch that was in flight when the node
//! stopped. So Ottla writes an entry for each batch that it knows, the oldest first. Kafka can read that too: of several entries for a
//! producer, it keeps the last.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_files::Durability;
use ottla_ids::Offset;
use ottla_wire::messages::Message;
use ottla_wire::persisted::{ProducerSnapshot, producer_snapshot::ProducerEntry};

use crate::error::LogError;
use crate::fs;
use crate::producer_state::{KnownBatch, Producer, ProducerState};

const VERSION: i16 = 1;
/// Behind the version and the checksum.
const ENTRIES_AT: usize = 6;

const ENTRY_BYTES: usize = 46;

/// Whether the snapshot of a state has at most so many bytes.
pub(crate) fn is_at_most(state: &ProducerState, bytes_max: u64) -> bool {
    let size = |entries: usize| (ENTRIES_AT + size_of::<i32>() + entries * ENTRY_BYTES) as u64;
    let entries = || state.producers().map(|(_, producer)| producer.batches.len().max(1)).sum();
    // Counting the batches of many producers takes time.
    size(state.len()) <= bytes_max && size(entries()) <= bytes_max
}

/// The name of the snapshot at an offset.
pub(crate) fn path(directory: &Path, offset: Offset) -> PathBuf {
    directory.join(format!("{offset:020}.snapshot"))
}

/// Writes a snapshot.
pub(crate) fn write(path: &Path, state: &ProducerState) -> Result<(), LogError> {
    let bytes = encode(state).map_err(|reason| LogError::corrupt(path, 0, reason))?;
    fs::replace(path, &bytes, Durability::Unsynced)
}

/// The content of a snapshot.
pub(crate) fn encode(state: &ProducerState) -> Result<Vec<u8>, String> {
    let entries = state.producers().flat_map(|(producer_id, producer)| {
        let entry = move |batch: Option<&KnownBatch>| ProducerEntry {
            producer_id,
            epoch: producer.epoch,
            last_sequence: batch.map_or(-1, |batch| batch.last_sequence),
            last_offset: batch.map_or(Offset::UNKNOWN, |batch| batch.last_offset).0,
            offset_delta: batch.map_or(0, |batch| batch.offset_delta),
            // The same in all entries: Kafka skips those that are too old, and must not skip only the last.
            timestamp: producer.timestamp,
            coordinator_epoch: producer.coordinator_epoch,
            current_txn_first_offset: producer.transaction_start.unwrap_or(Offset::UNKNOWN).0,
        };
        let without_batch = producer.batches.is_empty().then_some(None);
        producer.batches.iter().map(Some).chain(without_batch).map(entry)
    });
    let snapshot = ProducerSnapshot { crc: 0, producer_entries: entries.collect() };
    let mut encoder = ottla_wire::encode::Encoder::new();
    encoder.i16(VERSION);
    snapshot.encode(&mut encoder, VERSION).map_err(|error| error.to_string())?;
    let mut bytes = encoder.finish().into_bytes().to_vec();
    let crc = ottla_wire::records::checksum(&bytes[ENTRIES_AT..]);
    bytes[2..ENTRIES_AT].copy_from_slice(&crc.to_be_bytes());
    Ok(bytes)
}

/// Producers that had an open transaction when a snapshot was taken, each once for every batch that is known of it.
pub(crate) fn read_open(path: &Path) -> Result<impl Iterator<Item = i64>, LogError> {
    let open = read_entries(path)?.into_iter().filter(|entry| entry.current_txn_first_offset >= 0);
    Ok(open.map(|entry| entry.producer_id))
}

fn read_entries(path: &Path) -> Result<Vec<ProducerEntry>, LogError> {
    let bytes = std::fs::read(path).map_err(LogError::io("cannot read", path))?;
    let damaged = |reason: &str| LogError::corrupt(path, 0, reason);
    if bytes.len() < ENTRIES_AT || bytes[..2] != VERSION.to_be_bytes() {
        return Err(damaged("the file is not a producer snapshot, or has an unsupported version"));
    }
    let crc = ottla_wire::records::checksum(&bytes[ENTRIES_AT..]);
    if bytes[2..ENTRIES_AT] != crc.to_be_bytes() {
        return Err(damaged("the checksum is wrong"));
    }
    let mut decoder = ottla_wire::decode::Decoder::new(Bytes::from(bytes).slice(2..));
    let snapshot =
        ProducerSnapshot::decode(&mut decoder, VERSION).map_err(|error| damaged(&error.to_string()))?;
    Ok(snapshot.producer_entries)
}

/// Reads a snapshot.
pub fn read(path: &Path) -> Result<ProducerState, LogError> {
    let mut state = ProducerState::default();
    for entry in read_entries(path)? {
        if entry.last_offset >= 0
            && (entry.offset_delta < 0 || i64::from(entry.offset_delta) > entry.last_offset)
        {
            return Err(LogError::corrupt(path, 0, "a batch's offset is outside the log"));
        }
        let batch = KnownBatch {
            first_sequence: first_sequence(entry.last_sequence, entry.offset_delta),
            last_sequence: entry.last_sequence,
            last_offset: Offset(entry.last_offset),
            offset_delta: entry.offset_delta,
        };
        let producer = Producer {
            epoch: entry.epoch,
            batches: if entry.last_offset < 0 { [].into() } else { [batch].into() },
            coordinator_epoch: entry.coordinator_epoch,
            transaction_start: (entry.current_txn_first_offset >= 0)
                .then_some(Offset(entry.current_txn_first_offset)),
            timestamp: entry.timestamp,
            silent_since_ms: i64::MAX,
            last_offset: Offset(entry.last_offset),
        };
        state.restore(entry.producer_id, producer);
    }
    Ok(state)
}

/// The sequence `delta` before another; it wraps.
fn first_sequence(last: i32, delta: i32) -> i32 {
    const SEQUENCES: i64 = 1 << 31;
    let first = (i64::from(last) - i64::from(delta)).rem_euclid(SEQUENCES);
    i32::try_from(first).unwrap_or(i32::MAX)
}

/// Offsets of the snapshots in a directory, rising.
pub(crate) fn list(directory: &Path) -> Result<Vec<Offset>, LogError> {
    let mut offsets = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(LogError::io("cannot list", directory))? {
        let entry = entry.map_err(LogError::io("cannot list", directory))?;
        let name = entry.file_name();
        if let Some(offset) =
            name.to_str().and_then(|name| name.strip_suffix(".snapshot")).and_then(|o| o.parse().ok())
        {
            offsets.push(Offset(offset));
        }
    }
    offsets.sort_unstable();
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_is_known_before_a_snapshot_is_written() {
        let directory = tempfile::tempdir().unwrap();
        let path = path(directory.path(), Offset(7));
        let mut state = ProducerState::default();
        let batch =
            KnownBatch { first_sequence: 0, last_sequence: 0, last_offset: Offset(0), offset_delta: 0 };
        for id in 0..5 {
            write(&path, &state).unwrap();
            let size = std::fs::metadata(&path).unwrap().len();
            assert!(is_at_most(&state, size) && !is_at_most(&state, size - 1));
            let producer = Producer {
                epoch: 0,
                batches: vec![batch; usize::try_from(id).unwrap()].into(),
                coordinator_epoch: 0,
                transaction_start: None,
                timestamp: 0,
                silent_since_ms: i64::MAX,
                last_offset: Offset::UNKNOWN,
            };
            state.restore(id, producer);
        }
    }

    #[test]
    fn sequences_wrap_and_no_number_of_a_file_overflows() {
        assert_eq!(first_sequence(9, 4), 5);
        assert_eq!(first_sequence(1, 3), i32::MAX - 1);
        for (last, delta) in [(-1, i32::MAX), (i32::MIN, i32::MAX), (i32::MAX, i32::MIN)] {
            assert!(first_sequence(last, delta) >= 0);
        }
    }

    #[test]
    fn a_batch_that_begins_outside_of_the_log_is_damage() {
        let directory = tempfile::tempdir().unwrap();
        let path = path(directory.path(), Offset(7));
        for (last_offset, offset_delta, is_sound) in
            [(6, 6, true), (6, 7, false), (6, -1, false), (-1, -1, true)]
        {
            let entry = ProducerEntry {
                producer_id: 1,
                last_sequence: -1,
                last_offset,
                offset_delta,
                ..Default::default()
            };
            let snapshot = ProducerSnapshot { crc: 0, producer_entries: vec![entry] };
            let mut encoder = ottla_wire::encode::Encoder::new();
            encoder.i16(VERSION);
            snapshot.encode(&mut encoder, VERSION).unwrap();
            let mut bytes = encoder.finish().into_bytes().to_vec();
            let crc = ottla_wire::records::checksum(&bytes[ENTRIES_AT..]);
            bytes[2..ENTRIES_AT].copy_from_slice(&crc.to_be_bytes());
            std::fs::write(&path, &bytes).unwrap();
            assert_eq!(read(&path).is_ok(), is_sound, "{last_offset} {offset_delta}");
        }
    }
}
