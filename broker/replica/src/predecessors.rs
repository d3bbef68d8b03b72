//! Earlier leaders of a partition that may not know yet that another replica leads.
//!
//! A leader answers from what it knows: committed offsets, states of transactions, the end of the log. These answers are correct
//! as long as no other leader can have committed more. If a leader dies, the next one is elected only after the old lease has
//! ended. But a leader can also be replaced while it runs: leadership returns to the preferred replica, a reassignment ends, or a
//! broker is drained or stops. The old leader continues to answer until it has applied the change or its lease ends.
//!
//! So the next leader commits nothing before that. Its high watermark does not move until each earlier leader
//! - has fetched from it, or has confirmed that it knows the new epoch, or
//! - is fenced, which happens only after the end of its lease, or
//! - certainly has no lease any more. This time is counted from the moment when this replica learned of the change: the
//!   controller renews a lease only for brokers that have applied its metadata.
//!
//! It does not matter whether the earlier leader is in the ISR, and `replica.lag.time.max.ms` does not matter either.

use std::sync::Arc;

use ottla_ids::{BrokerId, LeaderEpoch};

/// Clocks do not run equally fast, and a controller that does not know yet that another one leads gives a last lease.
const SLACK_MS: u64 = 1_000;

/// Who might lead without knowing better.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Rivals {
    /// Other brokers that may have a lease: those of the image that are not fenced, and those that it has lost without a fencing.
    pub brokers: Arc<[BrokerId]>,
    /// How long a lease is; 0: leaders are never replaced while they live.
    pub lease_ms: u64,
}

/// When a lease that may have been renewed just now is over.
fn lease_end_ms(now_ms: u64, lease_ms: u64) -> u64 {
    now_ms.saturating_add(lease_ms).saturating_add(SLACK_MS)
}

/// Brokers that were removed from the cluster without being fenced first. Nobody has waited for the end of their leases: if one of
/// them is cut off but alive, it answers clients until then. Later images do not mention it.
#[derive(Debug, Default)]
pub struct RemovedBrokers {
    /// Each with the end of its lease.
    known: Vec<(BrokerId, u64)>,
}

impl RemovedBrokers {
    /// An image does not have this broker any more.
    pub fn add(&mut self, now_ms: u64, broker: BrokerId, lease_ms: u64) {
        self.known.push((broker, lease_end_ms(now_ms, lease_ms)));
    }

    /// Those that may still have a lease.
    pub fn with_a_lease(&mut self, now_ms: u64) -> impl Iterator<Item = BrokerId> + '_ {
        self.known.retain(|(_, until_ms)| *until_ms > now_ms);
        self.known.iter().map(|(broker, _)| *broker)
    }
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Predecessors {
    /// Brokers that led, and until when each may answer as if it still did.
    known: Vec<(BrokerId, u64)>,
    /// Until then anybody may: this replica did not see who led before. 0: it did.
    unseen_until_ms: u64,
}

impl Predecessors {
    /// The image has a new leader epoch. `before`: leader and epoch that this replica knew, -1 where it knew none.
    pub(crate) fn note(
        &mut self,
        now_ms: u64,
        before: (BrokerId, LeaderEpoch),
        next: (BrokerId, LeaderEpoch),
        rivals: &Rivals,
    ) {
        let ((old_leader, old_epoch), (new_leader, new_epoch)) = (before, next);
        if rivals.lease_ms == 0 || new_epoch <= old_epoch {
            return;
        }
        self.known.retain(|(_, until_ms)| *until_ms > now_ms);
        let until_ms = lease_end_ms(now_ms, rivals.lease_ms);
        // Epochs begin with 0: before that one nobody led.
        if new_epoch > old_epoch.max(LeaderEpoch::UNKNOWN).next() {
            self.unseen_until_ms = until_ms;
        }
        if old_leader.is_known() && old_leader != new_leader {
            self.may_answer(old_leader, until_ms);
        }
    }

    /// At least until then.
    fn may_answer(&mut self, broker: BrokerId, until_ms: u64) {
        match self.known.iter_mut().find(|(known, _)| *known == broker) {
            Some((_, known_until_ms)) => *known_until_ms = until_ms.max(*known_until_ms),
            None => self.known.push((broker, until_ms)),
        }
    }

    /// This replica leads from now on.
    pub(crate) fn succeed(&mut self, now_ms: u64, own: BrokerId, rivals: &Rivals) {
        let unseen_until_ms = std::mem::take(&mut self.unseen_until_ms);
        if unseen_until_ms > now_ms {
            for broker in rivals.brokers.iter() {
                self.may_answer(*broker, unseen_until_ms);
            }
        }
        self.known.retain(|(broker, _)| *broker != own && rivals.brokers.contains(broker));
    }

    /// It knows the present epoch, or has no lease.
    pub(crate) fn settle(&mut self, broker: BrokerId) {
        self.known.retain(|(known, _)| *known != broker);
    }

    /// Those who may still answer.
    pub(crate) fn answering(&self, now_ms: u64) -> impl Iterator<Item = BrokerId> + '_ {
        self.known.iter().filter(move |(_, until_ms)| *until_ms > now_ms).map(|(broker, _)| *broker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rivals(brokers: &[i32]) -> Rivals {
        Rivals { brokers: brokers.iter().copied().map(BrokerId).collect(), lease_ms: 1_000 }
    }

    fn answering(predecessors: &Predecessors, now_ms: u64) -> Vec<i32> {
        predecessors.answering(now_ms).map(i32::from).collect()
    }

    #[test]
    fn who_led_before_may_answer_until_its_lease_is_over_or_it_knows_better() {
        let mut predecessors = Predecessors::default();
        predecessors.note(10, (BrokerId(2), LeaderEpoch(5)), (BrokerId(1), LeaderEpoch(6)), &rivals(&[2, 3]));
        predecessors.succeed(10, BrokerId(1), &rivals(&[2, 3]));
        assert_eq!((answering(&predecessors, 2_009), answering(&predecessors, 2_010)), (vec![2], vec![]));
        predecessors.settle(BrokerId(2));
        assert_eq!(answering(&predecessors, 11), []);
    }

    #[test]
    fn leaders_of_several_epochs_are_remembered_and_those_without_a_lease_are_not() {
        let mut predecessors = Predecessors::default();
        predecessors.note(
            10,
            (BrokerId(2), LeaderEpoch(5)),
            (BrokerId(3), LeaderEpoch(6)),
            &rivals(&[2, 3, 4]),
        );
        predecessors.note(
            20,
            (BrokerId(3), LeaderEpoch(6)),
            (BrokerId(4), LeaderEpoch(7)),
            &rivals(&[2, 3, 4]),
        );
        predecessors.note(30, (BrokerId(4), LeaderEpoch(7)), (BrokerId(1), LeaderEpoch(8)), &rivals(&[2, 4]));
        predecessors.succeed(30, BrokerId(1), &rivals(&[2, 4]));
        assert_eq!(answering(&predecessors, 31), [2, 4], "3 is fenced");
    }

    #[test]
    fn where_epochs_were_not_seen_anybody_may_have_led() {
        for before in [(BrokerId::NONE, LeaderEpoch::UNKNOWN), (BrokerId(2), LeaderEpoch(3))] {
            let mut predecessors = Predecessors::default();
            predecessors.note(10, before, (BrokerId(1), LeaderEpoch(5)), &rivals(&[2, 3, 4]));
            predecessors.succeed(10, BrokerId(1), &rivals(&[2, 3, 4]));
            assert_eq!(answering(&predecessors, 11), [2, 3, 4], "{before:?}");
        }
        let mut new = Predecessors::default();
        new.note(
            10,
            (BrokerId::NONE, LeaderEpoch::UNKNOWN),
            (BrokerId(1), LeaderEpoch(0)),
            &rivals(&[2, 3, 4]),
        );
        new.succeed(10, BrokerId(1), &rivals(&[2, 3, 4]));
        assert_eq!(answering(&new, 11), [], "nobody led before the first epoch");
    }

    #[test]
    fn epochs_that_were_not_seen_do_not_shorten_the_time_of_a_leader_that_was() {
        let mut predecessors = Predecessors::default();
        predecessors.note(
            10,
            (BrokerId::NONE, LeaderEpoch::UNKNOWN),
            (BrokerId(2), LeaderEpoch(5)),
            &rivals(&[2, 3]),
        );
        predecessors.note(
            1_010,
            (BrokerId(2), LeaderEpoch(5)),
            (BrokerId(1), LeaderEpoch(6)),
            &rivals(&[2, 3]),
        );
        predecessors.succeed(1_010, BrokerId(1), &rivals(&[2, 3]));
        assert_eq!(answering(&predecessors, 2_009), [2, 3]);
        assert_eq!((answering(&predecessors, 3_009), answering(&predecessors, 3_010)), (vec![2], vec![]));
    }

    #[test]
    fn a_removed_broker_is_remembered_until_its_lease_is_over() {
        let mut removed = RemovedBrokers::default();
        removed.add(10, BrokerId(2), 1_000);
        removed.add(500, BrokerId(3), 1_000);
        let mut known = |now_ms| removed.with_a_lease(now_ms).map(i32::from).collect::<Vec<_>>();
        assert_eq!([known(2_009), known(2_010), known(2_500)], [vec![2, 3], vec![3], vec![]]);
    }

    #[test]
    fn a_leader_that_stays_in_a_new_epoch_replaces_nobody() {
        let mut predecessors = Predecessors::default();
        predecessors.note(10, (BrokerId(1), LeaderEpoch(5)), (BrokerId(1), LeaderEpoch(6)), &rivals(&[2, 3]));
        predecessors.succeed(10, BrokerId(1), &rivals(&[2, 3]));
        assert_eq!(answering(&predecessors, 11), []);
    }
}
