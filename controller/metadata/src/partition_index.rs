//! Finds the partitions that a decision is about, without a look at all the others.
//!
//! The index follows from the partitions, so it is not in snapshots. It is divided into shards as the topics are, and lists partitions in the
//! same order as they do.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use crate::image::{BrokerId, MetadataImage, PartitionImage, SHARDS, TopicId, TopicImage, topic_shard};

/// Partitions of a topic that share one entry.
const RUN: i32 = 64;

/// By key, topic and the first partition of a run: one bit for each partition of the run, and never 0.
type Shard<Key> = BTreeMap<(Key, TopicId, i32), u64>;

/// A set of partitions for each key. A change copies only its shard.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PartitionSets<Key>(Arc<Vec<Arc<Shard<Key>>>>);

impl<Key> Default for PartitionSets<Key> {
    fn default() -> Self {
        Self(Arc::new(vec![Arc::default(); SHARDS]))
    }
}

impl<Key: Copy + Ord> PartitionSets<Key> {
    fn set(&mut self, key: Key, (topic, index): (TopicId, i32), is_member: bool) {
        let shard = Arc::make_mut(&mut Arc::make_mut(&mut self.0)[topic_shard(topic)]);
        let (run, bit) = ((key, topic, index - index % RUN), 1 << (index % RUN));
        let bits = shard.entry(run).or_default();
        *bits = if is_member { *bits | bit } else { *bits & !bit };
        if *bits == 0 {
            shard.remove(&run);
        }
    }

    fn get(&self, key: Key) -> impl Iterator<Item = (TopicId, i32)> {
        let of_key = (key, TopicId(Uuid::nil()), 0)..=(key, TopicId(Uuid::max()), i32::MAX);
        self.0.iter().flat_map(move |shard| shard.range(of_key.clone())).flat_map(
            |(&(_, topic, first), &bits)| {
                let rests = std::iter::successors(Some(bits), |rest| {
                    Some(rest & (rest - 1)).filter(|rest| *rest != 0)
                });
                rests.map(move |rest| (topic, first + rest.trailing_zeros().cast_signed()))
            },
        )
    }
}

/// The election that a partition may need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// It has no leader.
    Leader,
    /// Its preferred leader is in the ISR, and another replica leads.
    PreferredLeader,
}

impl Need {
    fn of(partition: &PartitionImage) -> Option<Self> {
        let Some(leader) = partition.leader else { return Some(Self::Leader) };
        let preferred = partition.replicas.first()?;
        (*preferred != leader && partition.isr.contains(preferred)).then_some(Self::PreferredLeader)
    }
}

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PartitionIndex {
    by_replica: PartitionSets<BrokerId>,
    by_need: PartitionSets<Need>,
}

impl PartitionIndex {
    /// A partition has changed. `None`: it did not exist, or no longer does.
    pub(crate) fn update(
        &mut self,
        at: (TopicId, i32),
        old: Option<&PartitionImage>,
        new: Option<&PartitionImage>,
    ) {
        let [had, has] =
            [old, new].map(|partition| partition.map_or(&[][..], |partition| &partition.replicas));
        if had != has {
            for broker in had {
                self.by_replica.set(*broker, at, false);
            }
            for broker in has {
                self.by_replica.set(*broker, at, true);
            }
        }
        let (needed, needs) = (old.and_then(Need::of), new.and_then(Need::of));
        if needed != needs {
            if let Some(need) = needed {
                self.by_need.set(need, at, false);
            }
            if let Some(need) = needs {
                self.by_need.set(need, at, true);
            }
        }
    }
}

impl MetadataImage {
    /// The partitions that have a replica on a broker, each with its topic and its number.
    pub fn partitions_of(
        &self,
        broker: BrokerId,
    ) -> impl Iterator<Item = (&TopicImage, i32, &PartitionImage)> {
        look_up(self, self.partition_index.by_replica.get(broker))
    }

    pub(crate) fn partitions_that_need(
        &self,
        need: Need,
    ) -> impl Iterator<Item = (&TopicImage, i32, &PartitionImage)> {
        look_up(self, self.partition_index.by_need.get(need))
    }
}

fn look_up(
    image: &MetadataImage,
    partitions: impl Iterator<Item = (TopicId, i32)>,
) -> impl Iterator<Item = (&TopicImage, i32, &PartitionImage)> {
    let mut last: Option<&TopicImage> = None;
    partitions.filter_map(move |(id, index)| {
        last = last.filter(|topic| topic.id == id).or_else(|| image.topic_by_id(id));
        let topic = last?;
        Some((topic, index, &**topic.partitions.get(usize::try_from(index).ok()?)?))
    })
}

/// Asserts that the index lists what a look at all partitions finds, in the same order.
#[cfg(test)]
pub(crate) fn check(image: &MetadataImage) {
    let scan = |is_wanted: &dyn Fn(&PartitionImage) -> bool| {
        let mut found = Vec::new();
        for topic in image.topics() {
            let wanted = (0..).zip(&topic.partitions).filter(|(_, partition)| is_wanted(partition));
            found.extend(wanted.map(|(index, _)| (topic.id, index)));
        }
        found
    };
    let PartitionIndex { by_replica, by_need } = &image.partition_index;
    for id in image.brokers().map(|broker| broker.id) {
        assert_eq!(
            by_replica.get(id).collect::<Vec<_>>(),
            scan(&|partition| partition.replicas.contains(&id))
        );
    }
    for need in [Need::Leader, Need::PreferredLeader] {
        assert_eq!(
            by_need.get(need).collect::<Vec<_>>(),
            scan(&|partition| Need::of(partition) == Some(need))
        );
    }
}
