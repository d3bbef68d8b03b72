//! Throttles replication while partitions move (KIP-73): how fast a leader sends and a follower receives records of the
//! partitions in `leader.replication.throttled.replicas` and `follower.replication.throttled.replicas`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_ids::BrokerId;
use ottla_link::Throttle;
use ottla_metadata::config::broker_value;
use ottla_metadata::image::MetadataImage;

/// Which replicas of a topic are held back on this broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// None.
    #[default]
    None,
    /// `*`.
    All,
    /// These partitions. There can be thousands, and each fetch of a follower looks its own up.
    Partitions(BTreeSet<i32>),
}

impl ThrottledReplicas {
    /// Reads `partition:broker,…` or `*`, as far as it is about this broker.
    pub fn parse(text: &str, broker_id: BrokerId) -> Self {
        if text.trim() == "*" {
            return Self::All;
        }
        let of_this = |item: &str| {
            let (partition, broker) = item.trim().split_once(':')?;
            (BrokerId(broker.trim().parse().ok()?) == broker_id).then(|| partition.trim().parse().ok())?
        };
        let partitions: BTreeSet<i32> = text.split(',').filter_map(of_this).collect();
        if partitions.is_empty() { Self::None } else { Self::Partitions(partitions) }
    }

    /// Whether a partition is among them.
    pub fn contains(&self, index: i32) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Partitions(partitions) => partitions.contains(&index),
        }
    }
}

/// The throttles of a broker.
#[derive(Debug, Default)]
pub struct Throttles {
    /// `leader.replication.throttled.rate`.
    pub leader: Throttle,
    /// `follower.replication.throttled.rate`.
    pub follower: Throttle,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`; 0: nobody has said anything.
    move_rate: AtomicU64,
}

impl Throttles {
    /// Takes the rates that hold on a broker now.
    pub fn apply(&self, image: &MetadataImage, properties: &BTreeMap<String, String>, broker_id: BrokerId) {
        let rate = |name: &str| rate(image, properties, broker_id, name);
        self.leader.set_rate(rate("leader.replication.throttled.rate"));
        self.follower.set_rate(rate("follower.replication.throttled.rate"));
        let move_rate = rate("replica.alter.log.dirs.io.max.bytes.per.second");
        self.move_rate.store(move_rate, Ordering::Relaxed);
    }

    /// How fast replicas are copied between directories.
    pub fn move_bytes_per_second(&self) -> u64 {
        match self.move_rate.load(Ordering::Relaxed) {
            0 => Throttle::UNLIMITED,
            rate => rate,
        }
    }
}

/// A rate as it applies to a broker now, in bytes per second.
pub(crate) fn rate(
    image: &MetadataImage,
    properties: &BTreeMap<String, String>,
    broker_id: BrokerId,
    name: &str,
) -> u64 {
    let value = broker_value(image, properties, Some(broker_id.0), name);
    // The default is the largest number there is, and means no limit.
    let rate: Option<i64> = value.and_then(|text| text.parse().ok()).filter(|rate| *rate < i64::MAX);
    rate.and_then(|rate| u64::try_from(rate).ok()).unwrap_or(Throttle::UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_named_by_partition_and_broker() {
        assert_eq!(ThrottledReplicas::parse("", BrokerId(1)), ThrottledReplicas::None);
        assert_eq!(ThrottledReplicas::parse("*", BrokerId(1)), ThrottledReplicas::All);
        let some = ThrottledReplicas::parse("0:1, 1:2,2:1", BrokerId(1));
        assert_eq!([0, 1, 2, 3].map(|index| some.contains(index)), [true, false, true, false]);
        assert_eq!(ThrottledReplicas::parse("0:2,x:1,3", BrokerId(1)), ThrottledReplicas::None);
    }

    #[test]
    fn a_partition_that_is_named_again_is_kept_once() {
        let repeated = ThrottledReplicas::parse(&"2:1,0:1,".repeat(1_000), BrokerId(1));
        assert_eq!(repeated, ThrottledReplicas::parse("0:1,2:1", BrokerId(1)));
    }
}
