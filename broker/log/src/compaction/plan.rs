//! Plans a compaction: how much of the log is dirty, and a snapshot of its segments.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use ottla_ids::Offset;
use parking_lot::{RwLock, RwLockReadGuard};

use super::rewrite::CompactionReport;
use super::swap::Swap;
use super::{Compaction, CompactionError};
use crate::config::LogConfig;
use crate::error::LogError;
use crate::health::Health;
use crate::segment::Segment;
use crate::segment_file::SegmentFile;
use crate::segments::Segments;

/// For a replica that is not in sync, tombstones and markers stay for so much longer. A replica may be away for good, and applications that
/// use transactions write markers all the time.
const WAIT_FOR_REPLICA_MS: i64 = 7 * 24 * 3_600_000;

/// How much a log needs compaction; the dirtiest log should be next.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Cleanable {
    /// First offset that no pass has seen.
    pub first_dirty: Offset,
    /// What may be compacted ends before this offset.
    pub end: Offset,
    /// Bytes from the log's start to the first dirty offset, in whole segments.
    pub clean_bytes: u64,
    /// Bytes that a pass would look at first.
    pub dirty_bytes: u64,
    /// `dirty_bytes` over both.
    pub ratio: f64,
    /// `max.compaction.lag.ms` has passed for a dirty record: do it whatever the ratio.
    pub must: bool,
    /// The policy asks for it, and the ratio or the lag is reached.
    pub is_due: bool,
}

impl Cleanable {
    /// `first_dirty` comes from [`CompactionState::first_dirty`], and `stable_offset` is the last stable offset.
    pub(crate) fn of(
        segments: &Segments,
        config: &LogConfig,
        first_dirty: Offset,
        stable_offset: Offset,
        now_ms: i64,
    ) -> Result<Self, LogError> {
        let active_base = segments.active().map_or(Offset::ZERO, Segment::base_offset);
        let start = segments.log_start_offset();
        // One that lies outside is not of this log.
        let first_dirty = if (start..=active_base).contains(&first_dirty) { first_dirty } else { start };
        let inactive = segments.closed();
        let dirty_at = segments.index_of(first_dirty).min(inactive.len());
        let lag_ms = config.min_compaction_lag_ms;
        let too_young =
            |segment: &&Segment| lag_ms > 0 && segment.max_timestamp > now_ms.saturating_sub(lag_ms);
        let end = stable_offset
            .min(active_base)
            .min(inactive[dirty_at..].iter().find(too_young).map_or(active_base, Segment::base_offset))
            .max(first_dirty);
        let in_range = |from: Offset, to: Offset| {
            let segments =
                inactive.iter().filter(move |one| one.base_offset() >= from && one.base_offset() < to);
            segments.map(Segment::size).sum::<u64>()
        };
        let first_dirty_base = inactive.get(dirty_at).map_or(active_base, Segment::base_offset);
        let first_base = segments.first_base_offset();
        let dirty_bytes = if end > first_dirty { in_range(first_dirty_base, end) } else { 0 };
        let clean_bytes = in_range(first_base, first_dirty_base);
        let total = clean_bytes + dirty_bytes;
        let ratio = if total == 0 { 0.0 } else { dirty_bytes as f64 / total as f64 };
        let must = dirty_bytes > 0 && lag_has_passed(config, &inactive[dirty_at..], now_ms)?;
        let is_due = config.compacts && dirty_bytes > 0 && (must || ratio > config.min_cleanable_dirty_ratio);
        Ok(Self { first_dirty, end, clean_bytes, dirty_bytes, ratio, must, is_due })
    }
}

/// Whether a dirty record is older than `max.compaction.lag.ms` (KIP-354), by the first batch of each segment.
fn lag_has_passed(config: &LogConfig, dirty: &[Segment], now_ms: i64) -> Result<bool, LogError> {
    let lag_ms = config.max_compaction_lag_ms.max(config.min_compaction_lag_ms);
    if lag_ms == i64::MAX {
        return Ok(false);
    }
    for segment in dirty {
        let first = segment.first_time()?;
        if first.is_some_and(|first| first >= 0 && now_ms.saturating_sub(first) > lag_ms) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The last thing a producer wrote, which must stay.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastOfProducer {
    /// Offset of its last record; none: only markers.
    pub(super) data_offset: Option<Offset>,
    pub(super) epoch: i16,
}

/// A segment as it was when the pass was planned.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) base_offset: Offset,
    /// Where the next segment begins.
    pub(super) end_offset: Offset,
    pub(super) path: PathBuf,
    pub(super) size: u64,
}

/// A pass that is about to begin. While it exists the log gives no other.
#[derive(Debug)]
pub struct CompactionPlan {
    pub(super) directory: Arc<Path>,
    pub(super) config: Arc<LogConfig>,
    pub(super) sources: Vec<Source>,
    pub(super) transaction_indexes: Vec<SegmentFile>,
    pub(super) producers: HashMap<i64, LastOfProducer>,
    /// Offsets of the snapshots of producers.
    pub(super) snapshots: Vec<Offset>,
    pub(super) first_dirty: Offset,
    pub(super) end: Offset,
    pub(super) now_ms: i64,
    /// Tombstones and markers with a delete horizon up to this time can go.
    pub(super) expired_ms: i64,
    pub(super) generation: u64,
    pub(super) pass: Arc<Pass>,
    /// The log's; a sync that fails is the end of it.
    pub(super) health: Arc<Health>,
}

impl CompactionPlan {
    /// To be called if a replica is not in sync: it needs the tombstones and markers that it does not have yet. Otherwise, deleted keys
    /// would be back when it leads, and transactions open that ended long ago.
    pub fn wait_for_replica(&mut self) {
        self.expired_ms = self.now_ms.saturating_sub(WAIT_FOR_REPLICA_MS);
    }
}

/// A running pass. It works without the log's lock and uses file names. These belong to the log only as long as its directory does
/// not move: if the topic was deleted and created again, another log has the same names.
#[derive(Debug, Default)]
pub(super) struct Pass {
    has_left: RwLock<bool>,
}

impl Pass {
    /// The log's directory keeps its name as long as this is held: hold it over each use of a name, and never while waiting.
    pub(super) fn stay(&self) -> Result<RwLockReadGuard<'_, bool>, CompactionError> {
        let has_left = self.has_left.read_recursive();
        if *has_left { Err(CompactionError::Superseded) } else { Ok(has_left) }
    }
}

/// What a log remembers of compaction.
#[derive(Debug)]
pub(crate) struct CompactionState {
    /// Since the log was opened, compaction has not processed records from this offset on.
    first_dirty_max: Offset,
    /// The pass that is under way, if there is one.
    pass: Weak<Pass>,
    /// The swap that this pass has begun.
    pub(super) swap: Option<Box<Swap>>,
}

impl CompactionState {
    pub(crate) fn new(first_dirty_max: Offset) -> Self {
        Self { first_dirty_max, pass: Weak::new(), swap: None }
    }

    /// See [`crate::Log::first_dirty`].
    pub(crate) fn first_dirty(&self, checkpoint: Offset) -> Offset {
        checkpoint.min(self.first_dirty_max)
    }

    /// The next pass must not take the records that are appended after a cut for old ones.
    pub(crate) fn note_cut(&mut self, offset: Offset) {
        self.first_dirty_max = self.first_dirty_max.min(offset);
    }

    /// The log has taken the place of another one. What compaction has done there says nothing of this one.
    pub(crate) fn start_over(&mut self, log_start_offset: Offset) {
        self.first_dirty_max = log_start_offset;
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.pass.strong_count() > 0
    }

    /// Whether a swap has steps left. Nobody else may rename or remove closed segments then.
    pub(crate) fn is_swapping(&self) -> bool {
        self.swap.as_ref().is_some_and(|swap| !swap.is_over())
    }

    /// On return the pass uses no name in the log's directory any more. To be called before that is renamed.
    pub(crate) fn end_pass(&self) {
        if let Some(pass) = self.pass.upgrade() {
            *pass.has_left.write() = true;
        }
    }
}

impl Drop for CompactionState {
    /// The log is closed. Another log that opens here can now use the file names.
    fn drop(&mut self) {
        self.end_pass();
    }
}

impl Compaction<'_> {
    /// A pass over what [`crate::Log::cleanable`] says; none if there is nothing, or another pass is under way.
    pub fn plan(
        &mut self,
        first_dirty: Option<Offset>,
        now_ms: i64,
    ) -> Result<Option<CompactionPlan>, LogError> {
        let first_dirty = self.state.first_dirty(first_dirty.unwrap_or(self.segments.log_start_offset()));
        let cleanable = Cleanable::of(self.segments, self.config, first_dirty, self.stable_offset, now_ms)?;
        if cleanable.dirty_bytes == 0 || self.state.is_under_way() {
            return Ok(None);
        }
        let sources = self.segments.all().windows(2).take_while(|pair| pair[0].base_offset() < cleanable.end);
        let sources: Vec<Source> = sources
            .map(|pair| Source {
                base_offset: pair[0].base_offset(),
                end_offset: pair[1].base_offset(),
                path: pair[0].path(),
                size: pair[0].size(),
            })
            .collect();
        let producers = self.producers.producers().map(|(id, producer)| {
            let data_offset = producer.batches.back().map(|batch| batch.last_offset);
            (id, LastOfProducer { data_offset, epoch: producer.epoch })
        });
        let pass = Arc::new(Pass::default());
        let plan = CompactionPlan {
            directory: Arc::clone(self.segments.directory()),
            config: Arc::clone(self.config),
            sources,
            transaction_indexes: self
                .segments
                .all()
                .iter()
                .map(|one| one.transactions.file().clone())
                .collect(),
            producers: producers.collect(),
            snapshots: self.snapshots.to_vec(),
            first_dirty: cleanable.first_dirty,
            end: cleanable.end,
            now_ms,
            expired_ms: now_ms,
            generation: self.generation,
            pass: Arc::clone(&pass),
            health: Arc::clone(self.health),
        };
        self.state.pass = Arc::downgrade(&pass);
        Ok(Some(plan))
    }

    /// A pass came to its end: gives the entry for `cleaner-offset-checkpoint`. None: the log was cut meanwhile, and what the
    /// checkpoint has stays (unless it lies beyond the cut, see [`crate::Log::cleanable`]).
    pub fn finish(&mut self, plan: CompactionPlan, report: &CompactionReport) -> Option<Offset> {
        if plan.generation != self.generation {
            return None;
        }
        self.state.first_dirty_max = Offset::MAX;
        Some(report.first_dirty)
    }
}
