//! Shares a limit for the whole process among all partitions.
//!
//! Clients decide how much a partition remembers: for example, they can make up a new producer id for every batch. A limit for each
//! partition is not enough, because a client can write to thousands of them. So when all partitions together remember too much, those
//! that have the most must do with less. A partition that has less than an equal part of the limit is never affected.

use std::sync::atomic::{AtomicUsize, Ordering};

/// A partition can always remember this many, so that it goes on working however many partitions there are.
const SHARE_MIN: usize = 8;
/// Class `n` has the partitions with at least 2^n and fewer than 2^(n+1). The last one also has all larger ones.
const CLASSES: usize = 18;

/// Counts one kind of thing that partitions remember. It has no lock, so its numbers can be off for a moment.
#[derive(Debug)]
pub struct SharedLimit {
    of_all_max: usize,
    of_one_max: usize,
    classes: [Class; CLASSES],
}

#[derive(Debug)]
struct Class {
    partitions: AtomicUsize,
    sum: AtomicUsize,
}

impl SharedLimit {
    /// A limit for all partitions together, and one for each of them.
    pub const fn new(of_all_max: usize, of_one_max: usize) -> Self {
        let classes =
            [const { Class { partitions: AtomicUsize::new(0), sum: AtomicUsize::new(0) } }; CLASSES];
        Self { of_all_max, of_one_max, classes }
    }

    /// How many one partition may have now. If none has more, all together are within the limit.
    fn share(&self) -> usize {
        let read =
            |class: &Class| (class.partitions.load(Ordering::Relaxed), class.sum.load(Ordering::Relaxed));
        let classes = self.classes.each_ref().map(read);
        let mut left = self.of_all_max;
        let mut larger: usize = classes.iter().map(|(partitions, _)| partitions).sum();
        for (class, (partitions, sum)) in classes.into_iter().enumerate() {
            // A class keeps all that it has if that leaves at least as much for each of the larger partitions.
            if sum + (larger - partitions) * (2 << class) > left {
                return (left / larger.max(1)).clamp(SHARE_MIN, self.of_one_max);
            }
            left -= sum;
            larger -= partitions;
        }
        self.of_one_max
    }

    /// Whether the partitions together remember so much that some may have to do with less.
    pub(crate) fn is_tight(&self) -> bool {
        self.share() < self.of_one_max
    }

    fn class_of(&self, count: usize) -> Option<&Class> {
        self.classes.get((count.checked_ilog2()? as usize).min(CLASSES - 1))
    }
}

/// What one partition remembers. It counts until this is dropped.
#[derive(Debug)]
pub struct Remembered {
    limit: &'static SharedLimit,
    count: usize,
}

impl Remembered {
    /// Nothing yet.
    pub fn new(limit: &'static SharedLimit) -> Self {
        Self { limit, count: 0 }
    }

    /// Notes how many the partition has now.
    pub fn set(&mut self, count: usize) {
        if count == self.count {
            return;
        }
        if let Some(class) = self.limit.class_of(self.count) {
            class.partitions.fetch_sub(1, Ordering::Relaxed);
            class.sum.fetch_sub(self.count, Ordering::Relaxed);
        }
        if let Some(class) = self.limit.class_of(count) {
            class.partitions.fetch_add(1, Ordering::Relaxed);
            class.sum.fetch_add(count, Ordering::Relaxed);
        }
        self.count = count;
    }

    /// Whether nothing is counted.
    pub fn is_zero(&self) -> bool {
        self.count == 0
    }

    /// How many the partition may have, if it has more than that.
    pub fn exceeded_share(&self) -> Option<usize> {
        // Most partitions have few, and need not read what all threads write.
        (self.count > SHARE_MIN).then(|| self.limit.share()).filter(|share| self.count > *share)
    }
}

impl Clone for Remembered {
    fn clone(&self) -> Self {
        let mut clone = Self::new(self.limit);
        clone.set(self.count);
        clone
    }
}

impl Drop for Remembered {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partitions_that_have_the_most_must_do_with_less() {
        static LIMIT: SharedLimit = SharedLimit::new(2_000_000, 100_000);
        let partitions = |partitions: usize, count: usize| {
            let mut one = Remembered::new(&LIMIT);
            one.set(count);
            vec![one; partitions]
        };
        let (usual, busy) = (partitions(10_000, 50), partitions(1, 5_000));
        assert_eq!(LIMIT.share(), 100_000);
        assert!(!LIMIT.is_tight());

        let few = partitions(100, 100_000);
        assert!(LIMIT.is_tight());
        assert_eq!(few[0].exceeded_share(), Some((2_000_000 - 505_000) / 100));
        assert_eq!((usual[0].exceeded_share(), busy[0].exceeded_share()), (None, None));
        drop(few);

        let many = partitions(9_000, 1_000);
        assert_eq!(many[0].exceeded_share(), Some((2_000_000 - 500_000) / 9_001));
        assert_eq!(usual[0].exceeded_share(), None);
        drop(many);
        assert_eq!(LIMIT.share(), 100_000);
    }
}
