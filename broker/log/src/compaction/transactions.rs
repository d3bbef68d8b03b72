//! Keeps track of transactions during a pass: which data was aborted, and which markers have no data left.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::io::ErrorKind;

use ottla_ids::Offset;
use ottla_wire::records::{BatchHeader, EndTransaction};

use super::CompactionError;
use super::plan::CompactionPlan;
use crate::error::LogError;
use crate::transaction_index::{Aborted, TransactionIndex};

/// A walk reads this many aborted transactions at a time, or up to twice as many. A log can have more than fit into memory.
const AHEAD_MAX: usize = 1 << 19;

/// An aborted transaction that has begun and not ended at the place of the walk.
#[derive(Debug)]
struct Open {
    aborted: Aborted,
    /// Batches of it are still there.
    has_data: bool,
}

/// The walk's state; offsets only rise.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// Not begun yet, by first offset.
    ahead: VecDeque<Aborted>,
    /// Where the walk has begun.
    from: Offset,
    /// The aborted transactions that begin before this offset have been read.
    read_until: Offset,
    aborted: HashMap<i64, Open>,
    /// Producers with data in a transaction that is committed, or not known to be aborted.
    committed: HashSet<i64>,
    /// Offsets of the snapshots in which a producer has an open transaction.
    open_in_snapshots: HashMap<i64, Vec<Offset>>,
}

impl Transactions {
    /// A walk that begins at an offset.
    pub(super) fn new(from: Offset) -> Self {
        Self { from, read_until: Offset(i64::MIN), ..Self::default() }
    }

    /// To be called before each batch: reads more of the transaction indexes if the batch needs that.
    pub(super) fn prepare(
        &mut self,
        plan: &CompactionPlan,
        header: &BatchHeader,
    ) -> Result<(), CompactionError> {
        while self.read_until <= Offset(header.last_offset()) && self.read_until < Offset::MAX {
            self.begin_up_to(Offset(header.last_offset()));
            self.read_ahead(plan, AHEAD_MAX).map_err(|error| match error {
                // The index has become shorter, so the log was truncated.
                CompactionError::Log(LogError::Io { source, .. })
                    if source.kind() == ErrorKind::UnexpectedEof =>
                {
                    CompactionError::Superseded
                }
                error => error,
            })?;
        }
        Ok(())
    }

    /// Reads the aborted transactions that begin next. The indexes list them in the order in which they end.
    fn read_ahead(&mut self, plan: &CompactionPlan, count: usize) -> Result<(), CompactionError> {
        let order = |aborted: &Aborted| (aborted.first_offset, aborted.last_offset);
        let (mut found, mut until) = (Vec::new(), Offset::MAX);
        'indexes: for file in &plan.transaction_indexes {
            let _stay = plan.pass.stay()?;
            let index = TransactionIndex::new(file.clone());
            for aborted in index.read_from(self.from.max(self.read_until))? {
                let aborted = aborted?;
                if (self.read_until..until).contains(&aborted.first_offset) {
                    found.push(aborted);
                }
                if found.len() == 2 * count {
                    until = found.select_nth_unstable_by_key(count - 1, order).1.first_offset + 1;
                    found.retain(|aborted| aborted.first_offset < until);
                }
                // All that end later have begun after this offset.
                if aborted.last_stable_offset >= until {
                    break 'indexes;
                }
            }
        }
        found.sort_unstable_by_key(order);
        (self.ahead, self.read_until) = (found.into(), until);
        Ok(())
    }

    /// Recovery may begin with any of these snapshots. Then it needs the markers that end what is open there.
    pub(super) fn keep_markers_for(&mut self, open_in_snapshots: HashMap<i64, Vec<Offset>>) {
        self.open_in_snapshots = open_in_snapshots;
    }

    fn ends_open_in_snapshot(&mut self, marker: &BatchHeader) -> bool {
        let Some(snapshots) = self.open_in_snapshots.get_mut(&marker.producer_id) else { return false };
        let count = snapshots.len();
        snapshots.retain(|taken_at| *taken_at > Offset(marker.last_offset()));
        snapshots.len() < count
    }

    fn begin_up_to(&mut self, offset: Offset) {
        while self.ahead.front().is_some_and(|aborted| aborted.first_offset <= offset) {
            let Some(aborted) = self.ahead.pop_front() else { return };
            let open = Open { aborted, has_data: false };
            match self.aborted.entry(aborted.producer_id) {
                Entry::Vacant(place) => drop(place.insert(open)),
                // The one before has ended, and its marker is gone.
                Entry::Occupied(mut place) if place.get().aborted.last_offset < aborted.first_offset => {
                    place.insert(open);
                }
                Entry::Occupied(_) => {}
            }
        }
    }

    /// A batch of data: whether its transaction was aborted.
    pub(super) fn is_aborted(&mut self, header: &BatchHeader) -> bool {
        self.begin_up_to(Offset(header.last_offset()));
        if !header.is_transactional() {
            return false;
        }
        let open = self.aborted.get_mut(&header.producer_id);
        // Behind its marker, should that be gone, a producer's data is not aborted any more.
        if let Some(open) = open.filter(|open| Offset(header.last_offset()) <= open.aborted.last_offset) {
            open.has_data = true;
            return true;
        }
        self.committed.insert(header.producer_id);
        false
    }

    /// A marker: whether nobody needs it for its transaction any more, and, of an aborted one of which something was seen, the entry that
    /// the transaction index needs for those who read while the data is still there. A marker without a record (`None`)
    /// only keeps a producer's epoch.
    pub(super) fn end(
        &mut self,
        header: &BatchHeader,
        end: Option<EndTransaction>,
    ) -> (bool, Option<Aborted>) {
        self.begin_up_to(Offset(header.last_offset()));
        let is_needed = end.is_some() && self.ends_open_in_snapshot(header);
        let (has_no_data, aborted) = match end {
            None => (true, None),
            Some(EndTransaction::Commit) => (!self.committed.remove(&header.producer_id), None),
            Some(EndTransaction::Abort) => match self.aborted.remove(&header.producer_id) {
                Some(open) if open.has_data => (false, Some(open.aborted)),
                _ => (true, None),
            },
        };
        (has_no_data && !is_needed, aborted)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use ottla_ids::LeaderEpoch;
    use ottla_wire::records::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::{Log, LogConfig};

    #[test]
    fn aborted_transactions_are_read_in_parts_and_none_is_missed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("t-0");
        let mut log = Log::create(&path, uuid::Uuid::from_u128(7), LogConfig::default(), 0).unwrap();
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(5, Some(b"k"), Some(b"v"), &[]).unwrap();
        log.append_as_leader(&BytesMut::from(&builder.finish().unwrap()[..]), LeaderEpoch(0)).unwrap();
        log.roll().unwrap();
        log.update_high_watermark(Offset(1));
        // In each of three rounds, ten transactions begin, and then end in the opposite order.
        let mut begun = Vec::new();
        for start in [0, 20, 40] {
            for n in (0..10).rev() {
                let (first_offset, last_offset) = (start + n, start + 19 - n);
                let last_stable_offset = if n == 0 { last_offset + 1 } else { start };
                let aborted = Aborted {
                    producer_id: n,
                    first_offset: Offset(first_offset),
                    last_offset: Offset(last_offset),
                    last_stable_offset: Offset(last_stable_offset),
                };
                log.segments.all_mut()[usize::from(last_offset > 35)].transactions.push(aborted).unwrap();
            }
            begun.extend(start..start + 10);
        }
        let plan = log.compaction().plan(None, 5).unwrap().unwrap();
        let (mut walk, mut read) = (Transactions::new(Offset(0)), Vec::new());
        while walk.read_until < Offset::MAX {
            walk.read_ahead(&plan, 2).unwrap();
            assert!(walk.ahead.len() < 4);
            read.extend(walk.ahead.iter().map(|aborted| aborted.first_offset));
        }
        assert_eq!(read, begun.into_iter().map(Offset).collect::<Vec<_>>());
    }
}
