//! Removes duplicates from the lists of a request. If a client lists the same thing a thousand times, we do the work and answer
//! only once. This takes linear time, and no handler compares the items of a request in any other way.

use std::collections::HashSet;
use std::hash::Hash;

use indexmap::IndexMap;
use ottla_wire::text::Text;

/// Bytes of a topic's name at most.
const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Keeps the first of those items that have the same key.
pub(super) fn each_once<Item, Key: Hash + Eq>(items: &mut Vec<Item>, key: impl Fn(&Item) -> Key) {
    if items.len() > 1 {
        let mut seen = HashSet::with_capacity(items.len());
        items.retain(|item| seen.insert(key(item)));
    }
}

/// What belongs together under one key, in the order in which the keys came first.
pub(super) fn together<Key: Hash + Eq, Value>(
    items: impl IntoIterator<Item = (Key, Value)>,
    merge: impl Fn(&mut Value, Value),
) -> IndexMap<Key, Value> {
    let mut merged = IndexMap::new();
    for (key, value) in items {
        match merged.entry(key) {
            indexmap::map::Entry::Occupied(mut known) => merge(known.get_mut(), value),
            indexmap::map::Entry::Vacant(new) => drop(new.insert(value)),
        }
    }
    merged
}

/// Partitions by topic, each topic and each partition once.
pub(super) fn partitions_together<Topic: Hash + Eq>(
    topics: impl IntoIterator<Item = (Topic, Vec<i32>)>,
) -> IndexMap<Topic, Vec<i32>> {
    let mut merged = together(topics, |known, mut more| known.append(&mut more));
    merged.values_mut().for_each(|partitions| each_once(partitions, |partition| *partition));
    merged
}

/// Whether a topic could have this name, as far as its length goes.
pub(super) fn is_short(name: &Text) -> bool {
    name.as_bytes().len() <= TOPIC_NAME_BYTES_MAX
}

/// How many of the partitions that stand below a topic's name are looked at. Of a name that is too long for any topic one tells it all:
/// to look for the name as often as a partition of four bytes is named would cost thousands of times the request.
pub(super) fn looked_at(name: &Text, count: usize) -> usize {
    if is_short(name) { count } else { count.min(1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_each_stays_in_its_place() {
        let mut items = vec![("b", 1), ("a", 2), ("b", 3), ("c", 4), ("a", 5)];
        each_once(&mut items, |(name, _)| *name);
        assert_eq!(items, [("b", 1), ("a", 2), ("c", 4)]);
    }

    #[test]
    fn partitions_of_a_topic_that_is_named_twice_stand_together() {
        let topics = [("b", vec![1, 0]), ("a", vec![7, 7]), ("b", vec![1, 2])];
        let merged: Vec<_> = partitions_together(topics).into_iter().collect();
        assert_eq!(merged, [("b", vec![1, 0, 2]), ("a", vec![7])]);
    }
}
