//! The leader of a partition remembers the markers that it has written, so that a late copy of a marker does not end another
//! transaction.
//!
//! If a marker is not answered, the coordinator sends it again. If the first one was only late, it may arrive when the next
//! transaction is already open. From transaction version 2 on, each transaction ends with its own epoch, and the log refuses the
//! late marker. A classic producer keeps its epoch, and the coordinator may be the same too. Then only the time of the decision
//! tells the two markers apart: no two transactions of one transactional id end at the same time (the coordinator sees to that).
//!
//! This memory is not in the log. A leader that lost the partition and got it back does not have it any more.

use std::collections::BTreeMap;

/// When a marker says that its end was decided, if it does not: of an administrator, or of another system's coordinator.
pub const NOT_TOLD_MS: i64 = -1;

/// An end as a marker tells it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    /// Leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
    /// Milliseconds since the Unix epoch, or [`NOT_TOLD_MS`].
    pub decided_ms: i64,
}

/// The last end of each classic producer that the leader of a partition wrote.
#[derive(Debug, Clone, Default)]
pub struct WrittenEnds {
    last: BTreeMap<i64, End>,
}

impl WrittenEnds {
    /// Whether this end, or a later one, is in the log. One that a later coordinator repeats is not meant: its marker keeps
    /// the coordinators before it out.
    pub fn is_written(&self, producer_id: i64, end: End) -> bool {
        let last = self.last.get(&producer_id).filter(|_| end.decided_ms != NOT_TOLD_MS);
        last.is_some_and(|last| {
            end.coordinator_epoch <= last.coordinator_epoch && end.decided_ms <= last.decided_ms
        })
    }

    /// A marker was appended.
    pub fn written(&mut self, producer_id: i64, end: End) {
        if end.decided_ms != NOT_TOLD_MS {
            self.last.insert(producer_id, end);
        }
    }

    /// Forgets producers that the log does not know any more: it looks for them when there are more than the log has.
    pub fn retain(&mut self, count: usize, is_known: impl Fn(i64) -> bool) {
        if self.has_more_than(count) {
            self.last.retain(|producer_id, _| is_known(*producer_id));
        }
    }

    /// Whether it has the ends of more than so many producers.
    pub fn has_more_than(&self, count: usize) -> bool {
        self.last.len() > count
    }

    /// Leadership is lost.
    pub fn clear(&mut self) {
        self.last.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_written_once_by_each_coordinator() {
        let end = |coordinator_epoch, decided_ms| End { coordinator_epoch, decided_ms };
        let mut ends = WrittenEnds::default();
        assert!(!ends.is_written(7, end(3, 100)));
        ends.written(7, end(3, 100));
        assert!(ends.is_written(7, end(3, 100)) && ends.is_written(7, end(3, 99)));
        assert!(!ends.is_written(7, end(3, 101)), "of the next transaction");
        assert!(!ends.is_written(7, end(4, 100)), "the next coordinator repeats it");
        assert!(!ends.is_written(8, end(3, 100)), "of another producer");
        assert!(!ends.is_written(7, end(3, NOT_TOLD_MS)), "an administrator's");
        ends.written(7, end(3, NOT_TOLD_MS));
        assert!(ends.is_written(7, end(3, 100)));
        ends.retain(1, |_| false);
        assert!(ends.is_written(7, end(3, 100)));
        ends.retain(0, |_| false);
        assert!(!ends.is_written(7, end(3, 100)));
    }
}
