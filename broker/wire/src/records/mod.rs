//! Record batches of message format 2 (KIP-98), the only format that Kafka 4 writes.
//!
//! The broker does not decode batches when it stores or sends them. It reads the 61-byte header ([`batch`]), verifies the
//! checksum, and changes the offset and the leader epoch in place. [`iterate`] reads the records of a batch, [`build`] writes
//! batches, [`control`] handles the markers that end a transaction, and [`validate`] checks what a producer has sent.

mod aborted;
pub mod batch;
pub mod build;
pub mod control;
pub mod inspect;
pub mod iterate;
mod outline;
mod source;
pub mod validate;

pub use aborted::Aborted;
pub use batch::{
    BATCH_OVERHEAD_BYTES, BatchError, BatchHeader, HEADER_BYTES, TimestampType, checksum, log_append_time,
    set_base_offset, set_max_timestamp, set_partition_leader_epoch, verify_crc,
};
pub use build::{BatchBuilder, BatchOptions, BuildError, empty_batch};
pub use control::{ControlRecord, EndTransaction, Marker, end_transaction_marker};
pub use iterate::{
    Batch, BatchSlices, Batches, Record, RecordHead, RecordHeader, RecordHeads, RecordIterator,
};
pub use source::RecordError;
pub use validate::{
    ProduceRules, Refusal, RefusalReason, TargetCompression, ValidatedBatch, validate_produce,
};
