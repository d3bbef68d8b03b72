//! The partitions of one topic in an image.
//!
//! They are divided into reference-counted runs, so a change copies only its run and the list of runs. When a broker leaves, a few
//! partitions change in very many topics.

use std::ops::{Index, Range};
use std::sync::Arc;

use crate::image::PartitionImage;

/// Partitions in each run but the last.
const RUN: usize = 16;

/// By partition number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicPartitions {
    /// None of them is empty.
    runs: Vec<Arc<Vec<Arc<PartitionImage>>>>,
    count: usize,
}

impl TopicPartitions {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The partition with a number.
    pub fn get(&self, index: usize) -> Option<&Arc<PartitionImage>> {
        self.runs.get(index / RUN)?.get(index % RUN)
    }

    /// Partition 0.
    pub fn first(&self) -> Option<&Arc<PartitionImage>> {
        self.get(0)
    }

    /// The partition with the highest number.
    pub fn last(&self) -> Option<&Arc<PartitionImage>> {
        self.runs.last()?.last()
    }

    /// All of them, in order.
    pub fn iter(&self) -> Iter<'_> {
        Iter { partitions: self, indexes: 0..self.count }
    }

    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut Arc<PartitionImage>> {
        Arc::make_mut(self.runs.get_mut(index / RUN)?).get_mut(index % RUN)
    }

    pub(crate) fn push(&mut self, partition: Arc<PartitionImage>) {
        match self.runs.last_mut().filter(|run| run.len() < RUN) {
            Some(run) => Arc::make_mut(run).push(partition),
            None => self.runs.push(Arc::new(vec![partition])),
        }
        self.count += 1;
    }
}

impl Index<usize> for TopicPartitions {
    type Output = Arc<PartitionImage>;

    fn index(&self, index: usize) -> &Self::Output {
        &self.runs[index / RUN][index % RUN]
    }
}

/// See [`TopicPartitions::iter`].
#[derive(Debug, Clone)]
pub struct Iter<'a> {
    partitions: &'a TopicPartitions,
    indexes: Range<usize>,
}

impl<'a> Iterator for Iter<'a> {
    type Item = &'a Arc<PartitionImage>;

    fn next(&mut self) -> Option<Self::Item> {
        self.partitions.get(self.indexes.next()?)
    }

    fn nth(&mut self, skipped: usize) -> Option<Self::Item> {
        self.partitions.get(self.indexes.nth(skipped)?)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.indexes.size_hint()
    }
}

impl ExactSizeIterator for Iter<'_> {}

impl<'a> IntoIterator for &'a TopicPartitions {
    type Item = &'a Arc<PartitionImage>;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::LeaderEpoch;

    #[test]
    fn a_change_copies_only_its_run_and_leaves_the_original_alone() {
        let numbered =
            |number| Arc::new(PartitionImage { leader_epoch: LeaderEpoch(number), ..Default::default() });
        let numbers = |all: &TopicPartitions| all.iter().map(|one| one.leader_epoch.0).collect::<Vec<_>>();
        let mut old = TopicPartitions::default();
        for number in 0..1_000 {
            old.push(numbered(number));
        }
        let mut new = old.clone();
        *new.get_mut(500).unwrap() = numbered(-1);
        assert_eq!(old.iter().filter(|one| Arc::strong_count(one) > 1).count(), RUN - 1);
        new.push(numbered(1_000));
        assert_eq!(numbers(&old), (0..1_000).collect::<Vec<_>>());
        assert_eq!(numbers(&new), (0..500).chain([-1]).chain(501..=1_000).collect::<Vec<_>>());
        assert_eq!((old.len(), old.get(1_000), new.last()), (1_000, None, Some(&new[1_000])));
    }
}
