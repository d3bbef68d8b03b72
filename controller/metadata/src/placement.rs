//! Places the replicas of new partitions so that leaders and replicas are spread over brokers and racks.
//!
//! The brokers of each rack are in a list that begins at a random place (from the seed), and the racks take turns. The first
//! replicas of successive partitions go through all brokers. The other replicas of a partition go to the following racks, one to
//! each as long as there are unused racks.

use std::collections::BTreeMap;

use crate::image::{BrokerId, BrokerRegistration, MetadataImage};

/// Why there is no place.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// More replicas than brokers.
    #[error(
        "a replication factor of {asked} is not possible: only {registered} brokers accept replicas{}",
        aside(cordoned)
    )]
    TooFewBrokers {
        /// Replicas asked for.
        asked: usize,
        /// Brokers that could have one.
        registered: usize,
        /// Brokers that would count if they were not cordoned.
        cordoned: Vec<BrokerId>,
    },
    /// Not one broker that is alive: nobody could lead.
    #[error("no running broker can lead the partition")]
    NoneAlive,
}

/// Why brokers are left out that are there.
fn aside(cordoned: &[BrokerId]) -> String {
    cordoned.iter().fold(String::new(), |text, id| text + "; " + &takes_nothing(*id))
}

/// The error if somebody wants to place a replica on a broker whose directories are all cordoned.
pub(crate) fn takes_nothing(id: BrokerId) -> String {
    format!(
        "broker {id} does not accept new replicas: cordoned.log.dirs contains all its directories ('ottla \
         broker undrain {id}' changes that)"
    )
}

/// Replicas for `count` partitions, from `first` on. Brokers that are fenced or shutting down get replicas only where
/// there are not enough others, and never come first. Brokers whose directories are all cordoned get none (KIP-1066).
pub fn place(
    image: &MetadataImage,
    seed: u64,
    first: usize,
    count: usize,
    replication_factor: usize,
) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
    let alive = Stripe::of(&rows(image, |broker| broker.is_eligible() && broker.takes_replicas(), seed));
    let rest = Stripe::of(&rows(image, |broker| !broker.is_eligible() && broker.takes_replicas(), seed));
    let alive_count = alive.brokers.len();
    let all_count = alive_count + rest.brokers.len();
    if replication_factor > all_count {
        let cordoned = image.brokers().filter(|broker| !broker.takes_replicas()).map(|broker| broker.id);
        return Err(PlacementError::TooFewBrokers {
            asked: replication_factor,
            registered: all_count,
            cordoned: cordoned.collect(),
        });
    }
    if alive_count == 0 {
        return Err(PlacementError::NoneAlive);
    }
    let start = usize::try_from(seed % alive_count as u64).unwrap_or(0);
    Ok((0..count)
        .map(|partition| {
            let turn = start + first + partition;
            let mut replicas = alive.choose(alive.order(turn), replication_factor);
            if replicas.len() < replication_factor {
                replicas.extend(rest.choose(rest.order(turn), replication_factor - replicas.len()));
            }
            replicas
        })
        .collect())
}

/// Brokers by rack, each row and the racks rotated by the seed.
fn rows(
    image: &MetadataImage,
    wanted: impl Fn(&BrokerRegistration) -> bool,
    seed: u64,
) -> Vec<Vec<BrokerId>> {
    let mut racks: BTreeMap<&str, Vec<BrokerId>> = BTreeMap::new();
    for broker in image.brokers().filter(|broker| wanted(broker)) {
        racks.entry(broker.rack.as_deref().unwrap_or_default()).or_default().push(broker.id);
    }
    let mut rows: Vec<Vec<BrokerId>> = racks.into_values().collect();
    let racks = rows.len();
    if racks > 0 {
        rows.rotate_left(usize::try_from((seed >> 16) % racks as u64).unwrap_or(0));
    }
    for row in &mut rows {
        let turn = usize::try_from((seed >> 32) % row.len() as u64).unwrap_or(0);
        row.rotate_left(turn);
    }
    rows
}

/// A broker, after the number of its rack.
type Candidate = (usize, BrokerId);

/// Racks side by side: broker 0 of each rack, then broker 1 of each, and so on.
struct Stripe {
    brokers: Vec<Candidate>,
    /// How many racks have a broker 0, a broker 1, and so on.
    widths: Vec<usize>,
}

impl Stripe {
    fn of(rows: &[Vec<BrokerId>]) -> Self {
        let (mut brokers, mut widths) = (Vec::new(), Vec::new());
        for at in 0..rows.iter().map(Vec::len).max().unwrap_or(0) {
            let before = brokers.len();
            brokers.extend(rows.iter().enumerate().filter_map(|(rack, row)| Some((rack, *row.get(at)?))));
            widths.push(brokers.len() - before);
        }
        Self { brokers, widths }
    }

    /// All brokers for the partition whose turn it is: the first by the turn over all brokers, then those that follow it.
    fn order(&self, turn: usize) -> impl Iterator<Item = Candidate> + Clone {
        let count = self.brokers.len();
        (0..count).map(move |place| {
            // After a whole walk the followers shift by one, so that one broker's partitions do not all share their followers.
            let step = if place == 0 { 0 } else { 1 + (place - 1 + turn / count) % (count - 1) };
            self.brokers[(turn + step) % count]
        })
    }

    /// Takes the first brokers of an order, but uses a rack again only when every rack has as many replicas.
    fn choose(&self, order: impl Iterator<Item = Candidate> + Clone, count: usize) -> Vec<BrokerId> {
        let mut chosen: Vec<Candidate> = Vec::with_capacity(count);
        for (round, width) in self.widths.iter().enumerate().take(count) {
            // Each round takes one broker from each rack that has one left.
            let (goal, mut candidates) = (count.min(chosen.len() + width), order.clone());
            while chosen.len() < goal
                && let Some(candidate) = candidates.next()
            {
                let in_rack = chosen.iter().filter(|(rack, _)| *rack == candidate.0).count();
                if in_rack <= round && !chosen.contains(&candidate) {
                    chosen.push(candidate);
                }
            }
        }
        chosen.into_iter().map(|(_, id)| id).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::decide::testing::cluster;

    fn counts(placed: &[Vec<BrokerId>], at: impl Fn(&[BrokerId]) -> Vec<BrokerId>) -> BTreeMap<i32, usize> {
        let mut counts = BTreeMap::new();
        for replicas in placed {
            for id in at(replicas) {
                *counts.entry(id.0).or_default() += 1;
            }
        }
        counts
    }

    #[test]
    fn leaders_and_replicas_spread_evenly() {
        let image = cluster(&[(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c"), (6, "c")]);
        let placed = place(&image, 7, 0, 600, 3).unwrap();
        assert!(counts(&placed, |replicas| vec![replicas[0]]).values().all(|count| *count == 100));
        assert!(counts(&placed, <[BrokerId]>::to_vec).values().all(|count| (250..=350).contains(count)));
    }

    #[test]
    fn a_partition_costs_the_same_however_many_brokers_there_are() {
        for racks in 1..5 {
            let row = |rack: i32| (0..250).map(|at| BrokerId(rack * 250 + at)).collect();
            let stripe = Stripe::of(&(0..racks).map(row).collect::<Vec<_>>());
            for turn in (0..5_000).step_by(7) {
                let looks = std::cell::Cell::new(0);
                let chosen = stripe.choose(stripe.order(turn).inspect(|_| looks.set(looks.get() + 1)), 3);
                assert!(chosen.len() == 3 && looks.get() < 10, "{} looks in {racks} racks", looks.get());
            }
        }
    }

    #[test]
    fn too_few_brokers_are_refused() {
        let image = cluster(&[(1, ""), (2, "")]);
        assert_eq!(
            place(&image, 0, 0, 1, 3),
            Err(PlacementError::TooFewBrokers { asked: 3, registered: 2, cordoned: Vec::new() })
        );
    }

    proptest! {
        #[test]
        fn replicas_are_distinct_and_every_rack_is_used_before_one_is_used_twice(
            racks in proptest::collection::vec(0u8..4, 1..9),
            seed in any::<u64>(),
            partitions in 1usize..40,
            factor in 1usize..6,
        ) {
            let brokers: Vec<(i32, String)> = (1..).zip(racks.iter().map(|rack| format!("r{rack}"))).collect();
            let brokers: Vec<(i32, &str)> = brokers.iter().map(|(id, rack)| (*id, rack.as_str())).collect();
            let image = cluster(&brokers);
            let factor = factor.min(brokers.len());
            let rack_count = brokers.iter().map(|(_, rack)| rack).collect::<std::collections::BTreeSet<_>>().len();
            for replicas in place(&image, seed, 0, partitions, factor).unwrap() {
                let distinct: std::collections::BTreeSet<_> = replicas.iter().collect();
                prop_assert_eq!(distinct.len(), factor);
                let used: std::collections::BTreeSet<_> =
                    replicas.iter().map(|id| image.broker(*id).unwrap().rack.clone()).collect();
                prop_assert_eq!(used.len(), factor.min(rack_count));
            }
        }
    }
}
