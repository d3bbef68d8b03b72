//! Compares a tier index with the objects that the store has.

use std::collections::{HashMap, HashSet};

use crate::index::{Part, TierIndex};
use crate::name::ObjectName;

/// Why some records cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The store does not have their object.
    Missing(ObjectName),
    /// Their object has another size than when it was uploaded.
    WrongSize(ObjectName),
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
    /// Those that the index does not list: duplicates, and expired ones. They do no harm.
    pub unused_objects: usize,
    /// Their bytes.
    pub unused_bytes: u64,
    /// In the order of the log.
    pub unreadable: Vec<Unreadable>,
}

impl TierIndex {
    /// Compares this index with the names and sizes of the objects that a later listing has found. Records before `log_start_offset` have
    /// expired by the end of that listing, so their objects may be gone.
    pub fn check(
        &self,
        found: &[(ObjectName, u64)],
        log_start_offset: i64,
        local_start_offset: i64,
    ) -> Checked {
        let sizes: HashMap<ObjectName, u64> = found.iter().copied().collect();
        let mut covered = log_start_offset.max(self.log_start_offset());
        let mut unreadable = Vec::new();
        let mut note = |first_offset: i64, end_offset: i64, fault| {
            unreadable.extend((first_offset < end_offset).then_some(Unreadable {
                first_offset,
                end_offset,
                fault,
            }));
        };
        for &Part { object, first_offset, end_offset, record_bytes, tail_bytes, .. } in
            self.parts_from(covered)
        {
            note(covered, first_offset.min(local_start_offset), Fault::NoObject);
            match sizes.get(&object) {
                Some(&size) if size == record_bytes + tail_bytes => {}
                Some(_) => note(first_offset.max(covered), end_offset, Fault::WrongSize(object)),
                None => note(first_offset.max(covered), end_offset, Fault::Missing(object)),
            }
            covered = end_offset;
        }
        note(covered, local_start_offset, Fault::NoObject);
        let listed: HashSet<ObjectName> = self.parts().iter().map(|part| part.object).collect();
        let unused = || found.iter().filter(|(name, _)| !listed.contains(name));
        Checked {
            objects: found.len(),
            unused_objects: unused().count(),
            unused_bytes: unused().map(|(_, size)| size).sum(),
            unreadable,
        }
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
            let unreadable = index.check(&found, log_start, local_start).unreadable;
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
        let Checked { objects, unused_objects, unused_bytes, .. } = index.check(&found, 0, 40);
        assert_eq!((objects, unused_objects, unused_bytes), (4, 1, 7));
    }
}
