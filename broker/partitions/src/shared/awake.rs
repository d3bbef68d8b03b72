//! The partitions that the timers look at. `partition/sleep.rs` decides which those are.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::PartitionId;

/// See the module. Its lock is taken under the lock of a partition, and no other lock is taken under it.
#[derive(Debug, Default)]
pub(crate) struct AwakePartitions(Mutex<List>);

#[derive(Debug, Default)]
struct List {
    /// With the number of entries: a replica that was removed can outlive the creation of the next one.
    partitions: BTreeMap<PartitionId, u32>,
    changes: u64,
}

impl AwakePartitions {
    /// The partition is in the list until the entry is dropped.
    pub(crate) fn enter(self: &Arc<Self>, id: PartitionId) -> AwakeEntry {
        let mut list = self.0.lock();
        *list.partitions.entry(id).or_default() += 1;
        list.changes += 1;
        AwakeEntry { list: Arc::clone(self), id }
    }

    pub(crate) fn ids(&self) -> Vec<PartitionId> {
        self.0.lock().partitions.keys().copied().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().partitions.is_empty()
    }

    /// How often a partition has woken up or fallen asleep.
    pub(crate) fn changes(&self) -> u64 {
        self.0.lock().changes
    }
}

/// Keeps a partition in the list.
pub(crate) struct AwakeEntry {
    list: Arc<AwakePartitions>,
    id: PartitionId,
}

impl std::fmt::Debug for AwakeEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.id.fmt(f)
    }
}

impl Drop for AwakeEntry {
    fn drop(&mut self) {
        let mut list = self.list.0.lock();
        match list.partitions.get_mut(&self.id) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(list.partitions.remove(&self.id)),
        }
        list.changes += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_replica_does_not_take_its_successor_out_of_the_list() {
        let (awake, id) =
            (Arc::<AwakePartitions>::default(), PartitionId { topic_id: uuid::Uuid::nil(), index: 0 });
        let (removed, successor) = (awake.enter(id), awake.enter(id));
        drop(removed);
        assert_eq!(awake.ids(), [id]);
        drop(successor);
        assert!(awake.ids().is_empty());
    }
}
