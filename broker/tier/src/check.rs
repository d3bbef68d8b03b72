//! Compares a tier index with the objects that the store has.

use std::collections::{HashMap, HashSet};

use crate::index::{Part, TierIndex};
use crate::name::ObjectName;
use crate::shared::SharedName;

/// Why some records cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The store does not have their object.
    Missing(ObjectName),
    /// Their object has another size than when it was uploaded.
    WrongSize(ObjectName),
    /// The store does not have the shared object with their slice, or not all of it.
    MissingShared(SharedName),
    /// No object is known for them.
    NoObject,
}

/// Records that cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unreadable {
    /// The first of them.
    pub first_offset: i64,
    /// The offset after the last one.
    pub end_offset: i64,
    /// The reason.
    pub fault: Fault,
}

/// The result of [`TierIndex::check`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checked {
    /// Objects that the store has.
    pub objects: usize,
    /// Those that the index does not list, with their sizes: duplicates, and expired ones. They do no harm.
    pub unused: Vec<(ObjectName, u64)>,
    /// In the order of the log.
    pub unreadable: Vec<Unreadable>,
}

impl TierIndex {
    /// Compares this index with the names and sizes of the objects that a later listing has found. Records before `log_start_offset` have
    /// expired by the end of that listing, so their objects may be gone.
    pub fn check(
        &self,
        found: &[(ObjectName, u64)],
        shared: &[(SharedName, u64)],
        log_start_offset: i64,
        local_start_offset: i64,
    ) -> Checked {
        let sizes: HashMap<ObjectName, u64> = found.iter().copied().collect();
        let shared_sizes: HashMap<SharedName, u64> = shared.iter().copied().collect();
        let mut covered = log_start_offset.max(self.log_start_offset());
        let mut unreadable = Vec::new();
        let mut note = |first_offset: i64, end_offset: i64, fault| {
            unreadable.extend((first_offset < end_offset).then_some(Unreadable {
                first_offset,
                end_offset,
                fault,
            }));
        };
        for &Part { object, first_offset, end_offset, record_bytes, tail_bytes, shared, .. } in
            self.parts_from(covered)
        {
            note(covered, first_offset.min(local_start_offset), Fault::NoObject);
            let fault = match (shared, sizes.get(&object)) {
                (Some(place), _) => {
                    let is_there = |size: &u64| *size > place.position + record_bytes + tail_bytes;
                    (!shared_sizes.get(&place.name).is_some_and(is_there))
                        .then_some(Fault::MissingShared(place.name))
                }
                (None, Some(size)) => {
                    (*size != record_bytes + tail_bytes).then_some(Fault::WrongSize(object))
                }
                (None, None) => Some(Fault::Missing(object)),
            };
            if let Some(fault) = fault {
                note(first_offset.max(covered), end_offset, fault);
            }
            covered = end_offset;
        }
        note(covered, local_start_offset, Fault::NoObject);
        let listed: HashSet<ObjectName> = self.parts().iter().map(|part| part.object).collect();
        let unused = found.iter().filter(|(name, _)| !listed.contains(name)).copied().collect();
        Checked { objects: found.len(), unused, unreadable }
    }
}

/// What a leader knows about the indexes of all replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Agreed {
    /// The leader's epoch.
    pub leader_epoch: i32,
    /// Every replica has saved the leader's index up to this offset, and its log starts where the leader's does.
    pub end_offset: i64,
}

impl Agreed {
    /// Whether an object that the leader does not list may be deleted (T5). No replica lists it, and it is no upload that still runs:
    /// this leader's uploads end after its index, and a later leader's have a higher epoch.
    pub fn is_orphan(&self, unused: &ObjectName) -> bool {
        unused.leader_epoch <= self.leader_epoch && unused.end_offset <= self.end_offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::part;

    #[test]
    fn each_range_that_cannot_be_read_is_named_unless_it_has_expired() {
        let parts = [part(0, 10, 1), part(10, 20, 1), part(25, 30, 1), part(30, 40, 1)];
        let mut index = TierIndex::new(0, 0);
        for part in parts {
            index.put(part, i64::MAX);
        }
        let whole = |part: Part| (part.object, part.record_bytes + part.tail_bytes);
        let found = [whole(parts[1]), (parts[2].object, 1), whole(parts[3]), (part(30, 40, 0).object, 7)];
        let faults = |log_start, local_start| -> Vec<_> {
            let unreadable = index.check(&found, &[], log_start, local_start).unreadable;
            unreadable.iter().map(|one| (one.first_offset, one.end_offset, one.fault)).collect()
        };
        let expected = [
            (5, 10, Fault::Missing(parts[0].object)),
            (20, 25, Fault::NoObject),
            (25, 30, Fault::WrongSize(parts[2].object)),
            (40, 45, Fault::NoObject),
        ];
        assert_eq!(faults(5, 45), expected);
        assert_eq!(faults(30, 40), []);
        let Checked { objects, unused, .. } = index.check(&found, &[], 0, 40);
        assert_eq!((objects, unused), (4, vec![found[3]]));
    }
}
