//! A queue of partitions in which topics take turns, so that a small topic does not wait for all partitions of a large one.

use std::collections::{BTreeMap, HashMap};

use uuid::Uuid;

use crate::shared::PartitionId;

/// See the module. Each partition is in it at most once.
#[derive(Default)]
pub(crate) struct TopicQueue {
    /// By topic and by their number of arrival.
    waiting: BTreeMap<(Uuid, u64), PartitionId>,
    /// The keys in `waiting`.
    places: HashMap<PartitionId, (Uuid, u64)>,
    last_arrival: u64,
    /// The topic that had the last turn.
    last_topic: Uuid,
}

impl TopicQueue {
    /// The partition waits behind the others of its topic.
    pub(crate) fn push(&mut self, id: PartitionId) {
        self.push_at(id.topic_id, id);
    }

    /// The partition waits behind all others that were added this way. Together, they get the turns of one topic.
    pub(crate) fn push_in_order(&mut self, id: PartitionId) {
        self.push_at(Uuid::nil(), id);
    }

    fn push_at(&mut self, topic: Uuid, id: PartitionId) {
        self.remove(id);
        self.last_arrival += 1;
        self.places.insert(id, (topic, self.last_arrival));
        self.waiting.insert((topic, self.last_arrival), id);
    }

    pub(crate) fn remove(&mut self, id: PartitionId) {
        if let Some(place) = self.places.remove(&id) {
            self.waiting.remove(&place);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<PartitionId> {
        let mut later_topics = self.waiting.range((self.last_topic, u64::MAX)..);
        let (&(topic, _), &id) = later_topics.next().or_else(|| self.waiting.first_key_value())?;
        self.last_topic = topic;
        self.remove(id);
        Some(id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.waiting.values().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_take_turns_and_partitions_that_keep_their_order_count_as_one() {
        let id = |(topic, index)| PartitionId { topic_id: Uuid::from_u128(topic), index };
        let mut queue = TopicQueue::default();
        for partition in [(1, 0), (1, 1), (1, 2), (2, 0)] {
            queue.push(id(partition));
        }
        for partition in [(4, 0), (4, 1), (3, 0)] {
            queue.push_in_order(id(partition));
        }
        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(order, [(1, 0), (2, 0), (4, 0), (1, 1), (4, 1), (1, 2), (3, 0)].map(id));
        assert!(queue.is_empty() && queue.places.is_empty());
    }
}
