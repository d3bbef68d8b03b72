//! Tells the objects of a partition's log from those that an unclean election has discarded (T14). Both stay in the store, because another
//! unclean election can bring the discarded records back.
//!
//! An object's name has the epoch of the leader that uploaded it. That leader's log agrees with the present one up to some offset, and a
//! replica can know this offset in two ways. If its log has records of that epoch, it is where the next epoch begins. If not, it is at
//! least the end of what its index lists from that leader.

use std::collections::BTreeMap;

use ottla_proto::tier::Lineage;

use crate::index::TierIndex;

/// A note has the starts of so many epochs. For older ones, it goes by the index.
const EPOCHS_MAX: usize = 16;

/// What a replica knows about its log.
#[derive(Debug, Clone, Copy)]
pub struct History<'a> {
    /// The epochs that began before the end of the log, each with its first offset, in order.
    pub epochs: &'a [(i32, i64)],
    /// The current leader's epoch.
    pub leader_epoch: i32,
    /// The end of the log.
    pub end_offset: i64,
    /// The index and this leader's slices have all records before this offset. `None`: the index has a gap.
    pub stored_end_offset: Option<i64>,
}

impl History<'_> {
    /// What a note says about it. A log without records rules out nothing: its disk may have been lost.
    pub fn lineage(&self, index: &TierIndex) -> Option<Lineage> {
        let newest = self.epochs.iter().rev().take(EPOCHS_MAX);
        let epoch_starts: BTreeMap<i32, i64> = newest.copied().collect();
        let starts = self.epochs.iter().copied().chain([(self.leader_epoch, self.end_offset)]);
        let settled = starts.filter(|(_, start)| Some(*start) <= self.stored_end_offset);
        let settled_epoch = settled.map(|(epoch, _)| epoch).max().unwrap_or(0);
        // Later parts replace earlier ones, and end later.
        let listed = index.parts().iter().map(|part| (part.object.leader_epoch, part.end_offset));
        let listed_ends =
            listed.filter(|(epoch, _)| *epoch < settled_epoch && !epoch_starts.contains_key(epoch)).collect();
        (!self.epochs.is_empty()).then_some(Lineage { epoch_starts, settled_epoch, listed_ends })
    }
}

/// The offset up to which the objects of a leader count.
pub(crate) fn valid_end_offset(lineage: &Lineage, leader_epoch: i32) -> i64 {
    if leader_epoch < lineage.settled_epoch && !lineage.epoch_starts.contains_key(&leader_epoch) {
        return lineage.listed_ends.get(&leader_epoch).copied().unwrap_or(0);
    }
    let next = lineage.epoch_starts.iter().find(|(epoch, _)| **epoch > leader_epoch);
    next.map_or(i64::MAX, |(_, start)| *start)
}

/// Which of two replicas knows more, if both follow the same leader.
pub(crate) fn progress(lineage: Option<&Lineage>) -> Option<(i32, i32)> {
    let lineage = lineage?;
    Some((*lineage.epoch_starts.last_key_value()?.0, lineage.settled_epoch))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::part;

    const ALL: i64 = i64::MAX;

    /// For the leaders 1 to 4, of a log that ends at 100. Its index lists 0..30 from leader 2.
    fn valid_ends(epochs: &[(i32, i64)], stored_end_offset: Option<i64>) -> [i64; 4] {
        let mut index = TierIndex::new(0, 0);
        index.put(part(0, 30, 2), ALL);
        let history = History { epochs, leader_epoch: 4, end_offset: 100, stored_end_offset };
        let lineage = history.lineage(&index).unwrap_or_default();
        [1, 2, 3, 4].map(|epoch| valid_end_offset(&lineage, epoch))
    }

    #[test]
    fn a_leader_counts_until_the_next_epoch_of_the_log_begins() {
        assert_eq!(valid_ends(&[(1, 0), (4, 60)], Some(30)), [60, 60, 60, ALL]);
        assert_eq!(valid_ends(&[(1, 0), (4, 60)], None), [60, 60, 60, ALL]);
        assert_eq!(valid_ends(&[], Some(100)), [ALL; 4]);
    }

    #[test]
    fn a_leader_without_records_in_the_log_counts_only_as_far_as_it_is_needed() {
        assert_eq!(valid_ends(&[(1, 0), (4, 60)], Some(60)), [60, 30, 0, ALL]);
        assert_eq!(valid_ends(&[(1, 0)], Some(100)), [ALL, 30, 0, ALL], "the leader has written nothing yet");
    }
}
