//! A map with a limit on the weight of its entries. It drops those that were used longest ago.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

#[derive(Debug)]
struct Entry<V> {
    value: V,
    weight: u64,
    used: u64,
}

/// See the module.
#[derive(Debug)]
pub struct Lru<K, V> {
    entries: HashMap<K, Entry<V>>,
    by_use: BTreeMap<u64, K>,
    uses: u64,
    weight: u64,
    weight_max: u64,
}

impl<K: Copy + Eq + Hash, V> Lru<K, V> {
    /// An empty map.
    pub fn new(weight_max: u64) -> Self {
        Self { entries: HashMap::new(), by_use: BTreeMap::new(), uses: 0, weight: 0, weight_max }
    }

    /// The weight of all entries.
    pub fn weight(&self) -> u64 {
        self.weight
    }

    /// Uses an entry.
    pub fn get(&mut self, key: &K) -> Option<&V> {
        let entry = self.entries.get_mut(key)?;
        self.uses += 1;
        self.by_use.remove(&std::mem::replace(&mut entry.used, self.uses));
        self.by_use.insert(self.uses, *key);
        Some(&entry.value)
    }

    /// Adds an entry, and returns those that had to go. The new one stays even if it is too heavy: somebody waits for it.
    pub fn insert(&mut self, key: K, value: V, weight: u64) -> Vec<V> {
        let mut dropped = Vec::from_iter(self.remove(&key));
        while self.weight + weight > self.weight_max
            && let Some(oldest) = self.by_use.values().next().copied()
        {
            dropped.extend(self.remove(&oldest));
        }
        self.uses += 1;
        self.weight += weight;
        self.by_use.insert(self.uses, key);
        self.entries.insert(key, Entry { value, weight, used: self.uses });
        dropped
    }

    /// Removes an entry.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let entry = self.entries.remove(key)?;
        self.by_use.remove(&entry.used);
        self.weight -= entry.weight;
        Some(entry.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entries_that_were_used_longest_ago_go_first() {
        let mut map = Lru::new(10);
        assert!(map.insert(1, 'a', 4).is_empty() && map.insert(2, 'b', 4).is_empty());
        assert_eq!(map.get(&1), Some(&'a'));
        assert_eq!((map.insert(3, 'c', 4), map.weight()), (vec!['b'], 8));
        assert_eq!(map.insert(3, 'd', 11), ['c', 'a']);
        assert_eq!((map.remove(&3), map.weight()), (Some('d'), 0));
    }
}
