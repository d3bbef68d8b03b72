//! Limits how much batches grow when compaction rebuilds them.
//!
//! A producer can compress far better than the broker does: with linked blocks, LZ4 fits 64 MiB into 300 KB that independent blocks cannot
//! compress at all. And with a delete horizon, each timestamp can take nine more bytes.

/// A batch may get so many times as large, plus [`FREE_BYTES`].
const FACTOR_MAX: u64 = 8;
const FREE_BYTES: u64 = 64 << 10;
/// No batch grows beyond the largest that a topic takes. Followers could not fetch a much larger one.
const BATCH_BYTES_MAX: u64 = 128 << 20;
/// The index cannot point beyond this position, so readers would have to go over all later batches.
const SEGMENT_BYTES_MAX: u64 = u32::MAX as u64;

/// The room that is left in one new segment.
pub(super) struct Growth {
    left_bytes: u64,
}

impl Growth {
    /// For a segment that replaces so many bytes.
    pub(super) fn new(source_bytes: u64) -> Self {
        Self { left_bytes: SEGMENT_BYTES_MAX.saturating_sub(source_bytes) }
    }

    /// Counts a rebuilt batch. False: it has grown too much, so the old one has to stay.
    pub(super) fn try_count(&mut self, old_bytes: u64, new_bytes: u64) -> bool {
        let grown_bytes = new_bytes.saturating_sub(old_bytes);
        let bytes_max = (old_bytes * FACTOR_MAX + FREE_BYTES).min(BATCH_BYTES_MAX).max(old_bytes);
        let fits = new_bytes <= bytes_max && grown_bytes <= self.left_bytes;
        if fits {
            self.left_bytes -= grown_bytes;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_batch_nor_its_segment_grows_beyond_what_readers_can_handle() {
        let fits = |old_bytes, new_bytes| Growth::new(old_bytes).try_count(old_bytes, new_bytes);
        assert!(fits(100, 60_000) && fits(1 << 20, 8 << 20) && fits(200 << 20, 199 << 20));
        assert!(!fits(1 << 20, 9 << 20) && !fits(100 << 20, 129 << 20));
        let mut growth = Growth::new(1 << 30);
        assert_eq!((0..1_024).filter(|_| growth.try_count(1 << 20, 7 << 20)).count(), 511);
        assert!(growth.try_count(1 << 20, 1 << 10), "a batch can always shrink");
    }
}
