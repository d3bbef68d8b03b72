//! Counts the work of a decoder that its output does not show: it begins frames and blocks, and builds their tables.
//!
//! A dozen bytes can describe tables that take microseconds to build and are never used. The unit of this work is the time that it
//! takes to check one uncompressed byte, about a nanosecond, so callers can add it to the size of the output.

use super::CompressionError;

/// Setup that any stream may need: its window and the tables of its first block come before any output.
const FREE_BYTES: u64 = 48 << 10;
/// Further setup for each compressed byte.
const PER_COMPRESSED_BYTE: u64 = 16;
/// An encoder that flushes after each record needs more than that, so its output counts too. This is enough for a frame or a new table
/// for each record, however small.
const PER_PLAIN_BYTE: u64 = 256;
/// Output is cheap to make up, so it pays for no more than this at that rate: some 30,000 tables. That is as much as any batch may
/// cost by growing. After that, setup may take as long as the output does.
const FLUSHES_BYTES_MAX: u64 = 64 << 20;

/// The setup of one stream so far.
pub(super) struct Setup {
    bytes: u64,
    limit: u64,
    compressed_bytes: u64,
    plain_bytes: u64,
}

impl Setup {
    /// `limit` is the caller's own; the limit that follows from the sizes always applies too.
    pub(super) fn new(compressed_bytes: usize, limit: u64) -> Self {
        Self { bytes: 0, limit, compressed_bytes: compressed_bytes as u64, plain_bytes: 0 }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn count_output(&mut self, bytes: usize) {
        self.plain_bytes += bytes as u64;
    }

    pub(super) fn charge(&mut self, bytes: u64) -> Result<(), CompressionError> {
        self.bytes += bytes;
        let for_flushes = self.plain_bytes.saturating_mul(PER_PLAIN_BYTE).min(FLUSHES_BYTES_MAX);
        if self.bytes
            > FREE_BYTES + self.compressed_bytes * PER_COMPRESSED_BYTE + for_flushes + self.plain_bytes
        {
            return Err(CompressionError::TooManyBlocks);
        }
        if self.bytes > self.limit {
            return Err(CompressionError::SetupLimit);
        }
        Ok(())
    }
}
