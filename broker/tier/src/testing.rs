//! Batches and parts for tests.

use ottla_wire::records::{BatchBuilder, BatchOptions, set_base_offset};

use crate::{Chunk, Cut, ObjectName, Part};

/// A batch with one record for each timestamp.
pub(crate) fn batch(base_offset: i64, timestamps: &[i64], value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for timestamp in timestamps {
        builder.add(*timestamp, None, Some(&vec![7; value_bytes]), &[]).unwrap();
    }
    let mut bytes = builder.finish().unwrap().to_vec();
    set_base_offset(&mut bytes, base_offset);
    bytes
}

pub(crate) fn chunk_of(bytes: &[u8]) -> Chunk {
    let Ok(Cut::Chunk(chunk)) = Chunk::cut(bytes, None) else { panic!("no complete batch") };
    chunk
}

/// A whole object with 100 bytes for each offset. Its newest record has its end offset as the time.
pub(crate) fn part(first_offset: i64, end_offset: i64, leader_epoch: i32) -> Part {
    Part {
        object: ObjectName { first_offset, end_offset, leader_epoch, random: 1 },
        first_offset,
        end_offset,
        record_bytes: (end_offset - first_offset).unsigned_abs() * 100,
        tail_bytes: 50,
        max_timestamp: end_offset,
        newest_ms: end_offset,
        first_leader_epoch: leader_epoch,
        shared: None,
    }
}
