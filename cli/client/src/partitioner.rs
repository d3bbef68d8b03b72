//! Chooses the partition of a record. For a key, it does what Java's producer does, so records with the same key go to the same
//! partition whichever client writes them. Records without a key stay with one partition for a batch, then move to the next.

use ottla_wire::partitioner::partition_of_key;

use crate::records::NewRecord;

/// Chooses partitions of one topic.
#[derive(Debug)]
pub struct Partitioner {
    partitions: Vec<i32>,
    sticky: usize,
    stuck_bytes: usize,
    sticky_bytes_max: usize,
}

impl Partitioner {
    /// `partitions` are all of the topic, rising from 0. `seed` spreads where keyless records begin.
    pub fn new(partitions: Vec<i32>, seed: usize, sticky_bytes_max: usize) -> Self {
        let sticky = if partitions.is_empty() { 0 } else { seed % partitions.len() };
        Self { partitions, sticky, stuck_bytes: 0, sticky_bytes_max }
    }

    /// The partition for a record.
    pub fn choose(&mut self, record: &NewRecord) -> i32 {
        let count = self.partitions.len();
        if count == 0 {
            return 0;
        }
        if let Some(key) = &record.key {
            return self.partitions[partition_of_key(key, count)];
        }
        if self.stuck_bytes >= self.sticky_bytes_max {
            self.sticky = (self.sticky + 1) % count;
            self.stuck_bytes = 0;
        }
        self.stuck_bytes += record.bytes();
        self.partitions[self.sticky]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_always_meets_the_same_partition_and_keyless_records_move_on() {
        let mut partitioner = Partitioner::new(vec![0, 1, 2], 1, 100);
        let keyed = NewRecord { key: Some("k".into()), ..NewRecord::default() };
        assert_eq!(partitioner.choose(&keyed), partitioner.choose(&keyed));
        let plain = NewRecord { value: Some(vec![0; 60].into()), ..NewRecord::default() };
        let chosen: Vec<i32> = (0..6).map(|_| partitioner.choose(&plain)).collect();
        assert_eq!(chosen, [1, 1, 2, 2, 0, 0]);
    }
}
