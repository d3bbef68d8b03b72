//! What was written to a partition and read from it, for the metrics.

use ottla_link::Counter;

/// What a partition did since the node started; the hot path adds, a scrape reads.
#[derive(Debug, Default)]
pub struct PartitionTraffic {
    /// Bytes of batches that producers sent and that were appended.
    pub produced_bytes: Counter,
    /// Offsets that those took: records, but for a batch that compaction had thinned before it was sent.
    pub produced_records: Counter,
    /// Bytes of batches that consumers were sent.
    pub fetched_bytes: Counter,
}
