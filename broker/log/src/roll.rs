//! Decides when a log begins a new segment.

use std::path::Path;

use ottla_ids::Offset;

use crate::config::LogConfig;
use crate::remembered::{Remembered, SharedLimit};
use crate::segments::Segments;

/// With fewer segments than this, a log starts a new one as soon as `segment.ms` or `segment.index.bytes` asks for it.
const SMALL_SEGMENTS_MAX: usize = 1_000;
/// If all logs together have many segments, that number is lower for the logs that have the most.
static SEGMENTS: SharedLimit = SharedLimit::new(250_000, SMALL_SEGMENTS_MAX - 1);
/// With more segments, a log waits until the last one has this size, the smallest value of `segment.bytes`. Every segment takes
/// several files, and otherwise clients could have one for each batch.
pub(crate) const SMALL_SEGMENT_BYTES: u64 = 1 << 20;

/// Whether an append begins a new segment. That creates files, which can wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Roll {
    /// The records go into the active segment.
    No,
    /// `segment.ms` or `segment.index.bytes` asks for it, but the active segment is still small.
    Early,
    /// The active segment is full, or old and not small.
    Needed,
}

/// What decides about a new segment, besides the topic's settings.
#[derive(Debug)]
pub(crate) struct RollPolicy {
    /// How much earlier than `segment.ms` this log starts a new segment.
    jitter_ms: i64,
    /// Their number at the last append or rest.
    counted_segments: Remembered,
    is_early_roll_put_off: bool,
}

impl RollPolicy {
    pub(crate) fn new(directory: &Path, config: &LogConfig) -> Self {
        let jitter_ms = jitter(directory, config.segment_jitter_ms);
        Self { jitter_ms, counted_segments: Remembered::new(&SEGMENTS), is_early_roll_put_off: false }
    }

    /// To be called when the settings or the name of the directory have changed.
    pub(crate) fn configure(&mut self, directory: &Path, config: &LogConfig) {
        self.jitter_ms = jitter(directory, config.segment_jitter_ms);
    }

    /// Counts the segments against the limit for all logs.
    pub(crate) fn count(&mut self, segments: &Segments) {
        self.counted_segments.set(segments.all().len());
    }

    pub(crate) fn put_off_early_roll(&mut self, is_put_off: bool) {
        self.is_early_roll_put_off = is_put_off;
    }

    /// Whether so many bytes, up to an offset and a timestamp, would begin a new segment.
    pub(crate) fn roll_before(
        &self,
        segments: &Segments,
        config: &LogConfig,
        bytes: usize,
        last_offset: Offset,
        record_ms: i64,
    ) -> Roll {
        match segments.active().filter(|active| active.has_room(bytes, last_offset, config)) {
            None => Roll::Needed,
            Some(active) if !active.is_due(record_ms, config, self.jitter_ms) => Roll::No,
            Some(active) if active.size() >= SMALL_SEGMENT_BYTES => Roll::Needed,
            Some(_) if self.counted_segments.exceeded_share().is_some() => Roll::No,
            Some(_) => Roll::Early,
        }
    }

    /// Whether the append that is under way follows [`Self::roll_before`]. An early roll is only put off once.
    pub(crate) fn follows(&mut self, roll: Roll) -> bool {
        let is_put_off = std::mem::take(&mut self.is_early_roll_put_off);
        roll == Roll::Needed || (roll == Roll::Early && !is_put_off)
    }
}

/// A part of the jitter that differs between logs but stays the same for each log.
fn jitter(directory: &Path, jitter_ms_max: i64) -> i64 {
    let name = directory.file_name().map(std::ffi::OsStr::as_encoded_bytes).unwrap_or_default();
    let hash = name.iter().fold(17u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(u32::from(*byte)));
    if jitter_ms_max <= 0 { 0 } else { i64::from(hash) % jitter_ms_max }
}

#[cfg(test)]
mod segment_limit_tests {
    use bytes::BytesMut;
    use ottla_ids::LeaderEpoch;
    use ottla_wire::records::{BatchBuilder, BatchOptions};
    use uuid::Uuid;

    use super::*;
    use crate::Log;

    #[test]
    fn a_log_gets_fewer_small_segments_if_other_logs_have_many() {
        static LIMIT: SharedLimit = SharedLimit::new(20, 999);
        let mut other = Remembered::new(&LIMIT);
        other.set(500);
        let directory = tempfile::tempdir().unwrap();
        let config = LogConfig { segment_ms: 1, ..LogConfig::default() };
        let mut log = Log::create(&directory.path().join("t-0"), Uuid::from_u128(7), config, 0).unwrap();
        log.rolls.counted_segments = Remembered::new(&LIMIT);
        for time_ms in (0..200).step_by(10) {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.add(time_ms, None, Some(b"v"), &[]).unwrap();
            log.append_as_leader(&BytesMut::from(&builder.finish().unwrap()[..]), LeaderEpoch(0)).unwrap();
        }
        assert_eq!(log.segments.all().len(), 11);
    }
}
