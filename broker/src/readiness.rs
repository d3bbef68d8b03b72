//! Decides when a broker that has just started is ready: it is not fenced, its replicas are in sync again, and it serves the
//! partitions that it leads.
//!
//! A rolling restart continues with the next broker when this one is ready. If it were ready while its replicas are still behind,
//! the next stop would leave partitions with fewer in-sync replicas than `min.insync.replicas`, and producers would have to wait.

use std::collections::VecDeque;

use ottla_metadata::image::{BrokerId, MetadataImage, PartitionImage, TopicId};

/// The count of replicas that are behind stops here. A broker that catches up counts them again for each image.
const COUNTED_MAX: usize = 1_000;

/// Why a broker is not ready.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    /// Once is enough: a broker that falls behind under load serves what it leads all the same.
    was_ready: bool,
    /// Replicas that were behind at the last look at all of them. The next such look is when none of these is left: 100,000 replicas
    /// return in a hundred images.
    behind: VecDeque<(TopicId, i32)>,
}

impl Readiness {
    /// Looks at the cluster as this broker knows it; `None`: ready.
    pub(crate) fn why_not(
        &mut self,
        is_fenced: bool,
        image: &MetadataImage,
        broker: BrokerId,
        unserved: impl FnOnce() -> usize,
    ) -> Option<String> {
        if is_fenced {
            return Some("fenced: the broker has not caught up with the cluster yet".to_owned());
        }
        if self.was_ready {
            return None;
        }
        let behind = self.count_behind(image, broker);
        if behind > 0 {
            let or_more = if behind == COUNTED_MAX { " or more" } else { "" };
            return Some(format!("replicas that are not in sync yet: {behind}{or_more}"));
        }
        let unserved = unserved();
        self.was_ready = unserved == 0;
        (unserved > 0)
            .then(|| format!("partitions that this broker leads but does not serve yet: {unserved}"))
    }

    fn count_behind(&mut self, image: &MetadataImage, broker: BrokerId) -> usize {
        let mut count = 0;
        while count < COUNTED_MAX.min(self.behind.len()) {
            let (topic, index) = self.behind[count];
            if image.partition(topic, index).is_some_and(|partition| is_behind(partition, broker)) {
                count += 1;
            } else {
                self.behind.swap_remove_front(count);
            }
        }
        if count == 0 {
            let behind = image.partitions_of(broker).filter(|(_, _, partition)| is_behind(partition, broker));
            self.behind = behind.map(|(topic, index, _)| (topic.id, index)).collect();
        }
        COUNTED_MAX.min(self.behind.len())
    }
}

/// Whether a broker's replica is to be in sync and is not. A replica that a reassignment adds is no part of the partition yet; one
/// of a partition without a leader has nobody to get in sync with.
fn is_behind(partition: &PartitionImage, broker: BrokerId) -> bool {
    partition.leader.is_some()
        && partition.replicas.contains(&broker)
        && !partition.isr.contains(&broker)
        && !partition.adding_replicas.contains(&broker)
}

#[cfg(test)]
mod tests {
    use ottla_test_images::{image, image_of};

    use super::*;

    const OTHER: BrokerId = BrokerId(2);

    #[test]
    fn not_all_of_very_many_replicas_are_counted() {
        let why_not = Readiness::default().why_not(false, &image(1, 1_001, 1, (0, 0), &[1]), OTHER, || 0);
        assert_eq!(why_not.as_deref(), Some("replicas that are not in sync yet: 1000 or more"));
    }

    #[test]
    fn all_replicas_are_looked_at_again_only_when_those_that_were_behind_are_back() {
        let mut readiness = Readiness::default();
        let mut count = |image: &MetadataImage| readiness.count_behind(image, OTHER);
        assert_eq!(count(&image(1, 3, 1, (0, 0), &[1])), 3);
        assert_eq!(count(&image(1, 5, 1, (0, 0), &[1])), 3, "the new ones are not found yet");
        assert_eq!(count(&image(1, 2, 1, (0, 0), &[1])), 2);
        assert_eq!(count(&image_of(8, 1, 7, 1, (0, 0), &[1])), 7, "another topic is behind now");
        assert_eq!(count(&image_of(8, 1, 7, 1, (0, 1), &[1, 2])), 0);
    }

    #[test]
    fn a_broker_is_ready_when_it_serves_and_its_replicas_are_in_sync() {
        let behind = image(1, 3, 1, (0, 0), &[1]);
        let in_sync = image(1, 3, 1, (0, 1), &[1, 2]);
        let mut readiness = Readiness::default();
        let fenced = readiness.why_not(true, &behind, OTHER, || 0).unwrap();
        assert!(fenced.starts_with("fenced"), "{fenced}");
        let why_not = readiness.why_not(false, &behind, OTHER, || 0);
        assert_eq!(why_not.as_deref(), Some("replicas that are not in sync yet: 3"));
        let why_not = readiness.why_not(false, &in_sync, OTHER, || 2);
        assert_eq!(why_not.as_deref(), Some("partitions that this broker leads but does not serve yet: 2"));
        assert_eq!(readiness.why_not(false, &in_sync, OTHER, || 0), None);
        assert_eq!(readiness.why_not(false, &behind, OTHER, || 2), None, "falling behind later is no reason");
        assert!(readiness.why_not(true, &in_sync, OTHER, || 0).is_some(), "being fenced is");
    }

    #[test]
    fn replicas_of_others_and_partitions_without_a_leader_are_not_waited_for() {
        let mut readiness = Readiness::default();
        assert_eq!(readiness.why_not(false, &image(1, 3, 1, (0, 0), &[1]), BrokerId(1), || 0), None);
        let leaderless = image(1, 1, -1, (0, 0), &[1]);
        assert_eq!(Readiness::default().why_not(false, &leaderless, OTHER, || 0), None);
    }
}
