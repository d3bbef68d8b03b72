//! Chooses the leader and the ISR of a partition when brokers come and go.
//!
//! The order is: the ISR; then eligible leader replicas, only if the ISR is empty; then the most complete of the replicas that
//! have been down (`returning`); then, if the topic allows unclean elections, any replica. Within each group, the order of the
//! replica list decides, so the preferred leader comes first.
//!
//! The same change also completes a reassignment (KIP-455) when every new replica is in the ISR and the partition has a leader. It
//! removes the old replicas from the partition and the ISR, and elects another leader if one of them led, all in one record.

use ottla_proto::metadata::LastStop;

use crate::features;
use crate::image::{
    BrokerId, INTERRUPTED_DIRECTORY, LeaderEpoch, LogReport, MetadataImage, PartitionEpoch, PartitionImage,
};
use crate::returning::{best_available, is_report_due, most_complete, report};

/// How far the leader epoch rises when a new leader continues from its own log alone.
///
/// That happens after every replica has crashed, and a restore from volume snapshots looks the same. The metadata may then be older than a
/// replica that returns later, the tiered store or a client, which all know later epochs. If one of those epochs were used again, different
/// records would look the same.
pub const NEW_BEGINNING_EPOCHS: i32 = 1_000;

/// What an election may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// A leader from the ISR or the eligible replicas; the one that leads stays if it can.
    Clean,
    /// As `Clean`, but the preferred leader takes over if it is in the ISR.
    Preferred,
    /// As `Clean`, but rather a leader that lacks records than none.
    Unclean,
    /// As `Unclean`, and at once: somebody asks for it who knows what is there.
    Forced,
}

/// Whether a broker may lead: registered, not fenced, not on its way out.
pub fn may_lead(image: &MetadataImage, broker: BrokerId) -> bool {
    image.broker(broker).is_some_and(crate::image::BrokerRegistration::is_eligible)
}

/// A change of one partition under way: what it was, what it becomes.
#[derive(Debug, Clone)]
pub struct PartitionChange<'a> {
    image: &'a MetadataImage,
    old: &'a PartitionImage,
    new: PartitionImage,
    min_insync_replicas: usize,
    election: Election,
    /// Brokers that must be taken as gone although the image still has them.
    gone: &'a [BrokerId],
    /// A change of the ISR alone that must fence the old leader's view.
    bump_leader_epoch: bool,
    /// Its process has started again: if it was complete, it has to show that it is.
    returned: Option<BrokerId>,
    /// See [`NEW_BEGINNING_EPOCHS`].
    is_new_beginning: bool,
}

impl<'a> PartitionChange<'a> {
    /// Nothing changed yet.
    pub fn new(image: &'a MetadataImage, old: &'a PartitionImage, min_insync_replicas: i32) -> Self {
        Self {
            image,
            old,
            new: old.clone(),
            min_insync_replicas: usize::try_from(min_insync_replicas).unwrap_or(1),
            election: Election::Clean,
            gone: &[],
            bump_leader_epoch: false,
            returned: None,
            is_new_beginning: false,
        }
    }

    /// More than there are replicas can never be in sync: as many as there are count as enough, as in Kafka.
    fn enough(&self) -> usize {
        self.min_insync_replicas.min(self.new.replicas.len())
    }

    /// Other replicas, of which some are being added or removed; each keeps its directory.
    pub fn with_replicas(
        mut self,
        replicas: Vec<BrokerId>,
        adding: Vec<BrokerId>,
        removing: Vec<BrokerId>,
    ) -> Self {
        self.set_replicas(replicas);
        self.new.adding_replicas = adding;
        self.new.removing_replicas = removing;
        let isr: Vec<BrokerId> =
            self.new.isr.iter().copied().filter(|id| self.new.replicas.contains(id)).collect();
        self.set_isr(isr);
        self
    }

    /// The only member of the ISR is one that may lack records: the leader that it becomes must recover.
    pub fn with_unclean_isr(mut self, member: BrokerId) -> Self {
        self.new.isr = vec![member];
        self.new.eligible_leader_replicas.clear();
        self.new.returning.clear();
        self.new.recovering = true;
        self
    }

    fn set_replicas(&mut self, replicas: Vec<BrokerId>) {
        if !self.new.directories.is_empty() {
            self.new.directories = replicas.iter().map(|id| self.new.directory(*id)).collect();
        }
        self.new.eligible_leader_replicas.retain(|id| replicas.contains(id));
        self.new.last_known_leader.retain(|id| replicas.contains(id));
        self.new.returning.retain(|id| replicas.contains(id));
        self.new.log_reports.retain(|report| replicas.contains(&report.broker));
        self.new.replicas = replicas;
    }

    /// The removed replicas go as soon as every other replica is in sync: the partition never has fewer in sync than its
    /// target has replicas. Without a leader they all stay: after a loss of power, one that is to go may have the most records.
    fn complete_reassignment(&mut self) {
        if !self.new.is_reassigning() || self.new.leader.is_none() {
            return;
        }
        let stays = |id: &BrokerId| !self.new.removing_replicas.contains(id);
        let replicas: Vec<BrokerId> = self.new.replicas.iter().copied().filter(stays).collect();
        let isr: Vec<BrokerId> = self.new.isr.iter().copied().filter(stays).collect();
        if isr.is_empty() || !replicas.iter().all(|id| isr.contains(id)) {
            return;
        }
        self.new.adding_replicas.clear();
        self.new.removing_replicas.clear();
        self.set_replicas(replicas);
        self.set_isr(isr);
        self.elect();
    }

    /// How to elect.
    pub fn election(mut self, election: Election) -> Self {
        self.election = election;
        self
    }

    /// Brokers that leave the ISR and may not lead. The last member of an ISR stays in it: it has every record, and may
    /// lead again when it is back.
    pub fn without(mut self, gone: &'a [BrokerId]) -> Self {
        self.gone = gone;
        let staying: Vec<BrokerId> = self.new.isr.iter().copied().filter(|id| !gone.contains(id)).collect();
        self.set_isr(if staying.is_empty() { self.last_of(&self.new.isr) } else { staying });
        self
    }

    /// The ISR that a leader asked for, already checked.
    pub fn with_isr(mut self, isr: Vec<BrokerId>, recovering: bool) -> Self {
        // The leader is alive and has everything that is committed. No other log matters, and a replica that has not reported its
        // log does not count as complete.
        let unproven = std::mem::take(&mut self.new.returning);
        self.set_isr(isr);
        self.new.eligible_leader_replicas.retain(|id| !unproven.contains(id));
        self.new.recovering = recovering;
        self
    }

    /// KIP-966: a broker that came back without a clean shutdown may lack the end of its log, so that it is not eligible
    /// any more; and where it is the only member of the ISR, an eligible replica, which has every committed record, takes
    /// its place there. Without one it stays: nobody has more.
    pub fn after_unclean_shutdown(mut self, id: BrokerId) -> Self {
        self.new.eligible_leader_replicas.retain(|other| *other != id);
        if self.new.isr == [id] && !self.new.eligible_leader_replicas.is_empty() {
            self.new.isr = vec![self.new.eligible_leader_replicas.remove(0)];
        }
        self
    }

    /// A broker's process has started again. Where it was complete (in the ISR, or eligible), what is left of its log counts from now
    /// on, and not that it was.
    pub fn returned(mut self, id: BrokerId) -> Self {
        let was_complete = self.old.isr.contains(&id) || self.old.eligible_leader_replicas.contains(&id);
        self.returned = Some(id).filter(|_| was_complete || self.old.returning.contains(&id));
        if !self.new.has_lost_only_copy() {
            self.new.log_reports.retain(|report| report.broker != id);
        }
        self
    }

    /// A broker says what its replica holds. Who stopped in order and lacks nothing is as complete as it was before.
    pub fn with_report(mut self, report: LogReport) -> Self {
        self.new.has_records |= report.log_end > 0;
        if self.new.compares_logs() {
            self.new.log_reports.retain(|other| other.broker != report.broker);
            self.new.log_reports.push(report);
            let stopped_in_order =
                self.image.broker(report.broker).is_some_and(|broker| broker.last_stop == LastStop::Clean);
            if stopped_in_order && report.is_whole {
                self.new.returning.retain(|id| *id != report.broker);
            }
        }
        self
    }

    /// The eligible replicas under a `min.insync.replicas` that has changed: once the ISR is large enough for the high
    /// watermark to move, nobody outside it may count as complete.
    pub fn with_changed_minimum(mut self) -> Self {
        let isr = self.new.isr.clone();
        self.set_isr(isr);
        self
    }

    fn last_of(&self, isr: &[BrokerId]) -> Vec<BrokerId> {
        // The leader has the most records.
        let leader = self.new.leader.filter(|leader| isr.contains(leader));
        leader.or_else(|| isr.first().copied()).into_iter().collect()
    }

    /// KIP-966: who leaves an ISR that falls under min.insync.replicas stays eligible, because the high watermark does
    /// not move without it. As soon as the ISR is large enough nobody is.
    fn set_isr(&mut self, isr: Vec<BrokerId>) {
        if isr.len() >= self.enough() || !features::has_eligible_leader_replicas(self.image) {
            self.new.eligible_leader_replicas.clear();
            self.new.last_known_leader.clear();
        } else {
            let mut eligible: Vec<BrokerId> = self.new.eligible_leader_replicas.clone();
            eligible.extend(self.new.isr.iter().copied());
            eligible.retain(|id| !isr.contains(id) && self.new.replicas.contains(id));
            eligible.sort_unstable();
            eligible.dedup();
            self.new.eligible_leader_replicas = eligible;
        }
        self.new.isr = isr;
    }

    fn is_available(&self, id: BrokerId) -> bool {
        !self.gone.contains(&id) && may_lead(self.image, id) && self.image.is_replica_online(&self.new, id)
    }

    fn is_alive(&self, id: BrokerId) -> bool {
        !self.gone.contains(&id)
            && self.image.broker(id).is_some_and(|broker| !broker.fenced)
            && self.image.is_replica_online(&self.new, id)
    }

    /// Whether a member of the ISR will probably be back in a moment. If not, its broker reports it as lost or is fenced, and both lead to
    /// another election.
    fn is_member_interrupted(&self) -> bool {
        self.new.isr.iter().any(|id| {
            self.new.directory(*id) == INTERRUPTED_DIRECTORY
                && !self.gone.contains(id)
                && self.image.broker(*id).is_some_and(|broker| !broker.fenced)
        })
    }

    fn lead(&mut self, leader: BrokerId) {
        self.new.leader = Some(leader);
        self.new.last_known_leader.clear();
    }

    /// Nobody else counts as complete any more. `recovering`: the leader may lack records.
    fn lead_alone(&mut self, leader: BrokerId, recovering: bool) {
        // From now on, an empty log is all of the partition. Otherwise it would need another unclean election after each restart.
        if report(self.image, &self.new, leader).is_some_and(|report| report.log_end == 0) {
            self.new.has_records = false;
        }
        self.new.isr = vec![leader];
        self.new.eligible_leader_replicas.clear();
        self.new.returning.clear();
        self.new.recovering |= recovering;
        self.is_new_beginning = true;
        self.lead(leader);
    }

    fn elect(&mut self) {
        let preferred = self.new.replicas.first().copied();
        let is_proven = |id: &BrokerId| self.is_available(*id) && !self.new.returning.contains(id);
        let in_sync = |id: &BrokerId| self.new.isr.contains(id) && is_proven(id);
        let stays = self.new.leader.filter(in_sync);
        let chosen = match self.election {
            Election::Preferred => preferred.filter(in_sync).or(stays),
            Election::Clean | Election::Unclean | Election::Forced => stays,
        };
        let chosen = chosen.or_else(|| self.new.replicas.iter().copied().find(in_sync));
        // A leader that wants to stop continues as long as no other member of the ISR can take over.
        let chosen = chosen.or(self.new.leader.filter(|id| self.new.isr.contains(id) && self.is_alive(*id)));
        if let Some(leader) = chosen {
            self.lead(leader);
            return;
        }
        // The ISR's last member is not available: an eligible replica has every committed record as well.
        let eligible = |id: &BrokerId| self.new.eligible_leader_replicas.contains(id) && is_proven(id);
        if let Some(leader) = self.new.replicas.iter().copied().find(eligible) {
            let was: Vec<BrokerId> = self.new.isr.clone();
            self.new.eligible_leader_replicas.retain(|id| *id != leader);
            let is_complete = |id: &BrokerId| *id != leader && !self.new.returning.contains(id);
            let complete: Vec<BrokerId> = was.into_iter().filter(is_complete).collect();
            self.new.eligible_leader_replicas.extend(complete);
            self.new.isr = vec![leader];
            if self.enough() <= 1 {
                self.new.eligible_leader_replicas.clear();
            }
            self.lead(leader);
            return;
        }
        if let Some(most) = most_complete(self.image, &self.new, |id| self.is_available(id)) {
            self.lead_alone(most.leader, !most.is_whole);
            return;
        }
        let takes_any = match self.election {
            Election::Clean | Election::Preferred => false,
            Election::Unclean => !is_report_due(self.image, &self.new) && !self.is_member_interrupted(),
            Election::Forced => true,
        };
        if takes_any && let Some(leader) = best_available(self.image, &self.new, |id| self.is_available(id)) {
            self.lead_alone(leader, true);
            return;
        }
        if let Some(leader) = self.new.leader.take() {
            self.new.last_known_leader = vec![leader];
        }
    }

    /// The partition's new state, if it is another: epochs are raised here and nowhere else.
    pub fn finish(mut self) -> Option<PartitionImage> {
        self.elect();
        self.complete_reassignment();
        self.tidy_returning();
        self.new.has_flushed_member &= self.new.leader.is_none();
        // A replica that is none any more must not be heard under the old epoch.
        let left_replicas = self.old.replicas.iter().any(|id| !self.new.replicas.contains(id));
        let leader_changed = self.new.leader != self.old.leader;
        // A smaller ISR alone raises nothing: a fetch of who left it does not count any more, and it comes back only by its
        // current broker epoch. A new epoch would refuse every client and fail the appends that wait, at each dead follower.
        if leader_changed || self.bump_leader_epoch || left_replicas {
            // A node that crashes again and again must not use up the epochs.
            let jumps = self.is_new_beginning && self.old.leader_epoch.0 < i32::MAX / 2;
            self.new.leader_epoch =
                LeaderEpoch(self.old.leader_epoch.0 + if jumps { NEW_BEGINNING_EPOCHS } else { 1 });
        }
        if self.new == *self.old {
            return None;
        }
        self.new.partition_epoch = PartitionEpoch(self.old.partition_epoch.0 + 1);
        Some(self.new)
    }

    /// While the partition has a leader, we no longer wait for missing replicas, and reports are only useful without a leader.
    fn tidy_returning(&mut self) {
        if self.new.leader.is_some() {
            self.new.returning.retain(|id| !self.gone.contains(id));
        }
        // A reassignment that completes in the same change may have taken its replica away.
        if let Some(id) = self.returned
            && self.new.replicas.contains(&id)
            && !self.new.returning.contains(&id)
        {
            self.new.returning.push(id);
        }
        if !self.new.compares_logs() {
            self.new.log_reports.clear();
        }
    }

    /// Raises the leader epoch even if the leader stays.
    pub fn bump_leader_epoch(mut self) -> Self {
        self.bump_leader_epoch = true;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::testing::{cluster, fence};

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn partition(isr: &[i32], leader: i32) -> PartitionImage {
        PartitionImage {
            replicas: ids(&[1, 2, 3]),
            isr: ids(isr),
            leader: Some(BrokerId(leader)),
            leader_epoch: LeaderEpoch(5),
            partition_epoch: PartitionEpoch(9),
            ..PartitionImage::default()
        }
    }

    #[test]
    fn a_dead_follower_leaves_the_isr_and_the_leader_epoch_stays() {
        let image = cluster(&[(1, ""), (3, "")]);
        let gone = ids(&[2]);
        let new = PartitionChange::new(&image, &partition(&[1, 2, 3], 1), 1).without(&gone).finish().unwrap();
        assert_eq!((new.leader, new.isr), (Some(BrokerId(1)), ids(&[1, 3])));
        assert_eq!((new.leader_epoch, new.partition_epoch), (LeaderEpoch(5), PartitionEpoch(10)));
    }

    #[test]
    fn a_dead_leader_is_replaced_from_the_isr_and_the_epochs_rise() {
        let image = cluster(&[(1, ""), (2, ""), (3, "")]);
        let gone = ids(&[1]);
        let new = PartitionChange::new(&image, &partition(&[1, 2, 3], 1), 1).without(&gone).finish().unwrap();
        assert_eq!((new.leader, new.isr.clone()), (Some(BrokerId(2)), ids(&[2, 3])));
        assert_eq!((new.leader_epoch, new.partition_epoch), (LeaderEpoch(6), PartitionEpoch(10)));
    }

    #[test]
    fn the_last_member_stays_in_the_isr_without_leading() {
        let image = fence(cluster(&[(1, ""), (2, ""), (3, "")]), 1);
        let gone = ids(&[1]);
        let old = partition(&[1], 1);
        let new = PartitionChange::new(&image, &old, 1).without(&gone).finish().unwrap();
        assert_eq!((new.leader, new.isr.clone()), (None, ids(&[1])));
        let image = cluster(&[(1, ""), (2, ""), (3, "")]);
        let back = PartitionChange::new(&image, &new, 1).finish().unwrap();
        assert_eq!(back.leader, Some(BrokerId(1)));
        assert!(back.leader_epoch > new.leader_epoch);
    }

    #[test]
    fn who_leaves_an_isr_under_the_minimum_stays_eligible_and_leads_when_the_isr_is_gone() {
        let image = cluster(&[(1, ""), (2, ""), (3, "")]);
        let old = partition(&[1, 2], 1);
        let first = PartitionChange::new(&image, &old, 2).without(&ids(&[2])).finish().unwrap();
        assert_eq!((first.isr.clone(), first.eligible_leader_replicas.clone()), (ids(&[1]), ids(&[2])));
        let image = fence(image, 1);
        let second = PartitionChange::new(&image, &first, 2).without(&ids(&[1])).finish().unwrap();
        assert_eq!((second.leader, second.isr.clone()), (Some(BrokerId(2)), ids(&[2])));
        assert_eq!(second.eligible_leader_replicas, ids(&[1]));
        let third = PartitionChange::new(&image, &second, 2).with_isr(ids(&[2, 3]), false).finish().unwrap();
        assert!(third.eligible_leader_replicas.is_empty());
    }

    #[test]
    fn an_unclean_election_takes_anyone_and_says_so() {
        let image = fence(cluster(&[(1, ""), (2, ""), (3, "")]), 1);
        let old = partition(&[1], 1);
        let gone = ids(&[1]);
        let change = PartitionChange::new(&image, &old, 1).election(Election::Unclean).without(&gone);
        let new = change.finish().unwrap();
        assert_eq!((new.leader, new.recovering), (Some(BrokerId(2)), true));
    }

    #[test]
    fn a_leader_that_begins_alone_skips_the_epochs_that_a_restore_may_have_forgotten() {
        let image = fence(cluster(&[(1, ""), (2, ""), (3, "")]), 1);
        for (epoch, step) in [(5, NEW_BEGINNING_EPOCHS), (i32::MAX / 2, 1)] {
            let old = PartitionImage { leader: None, leader_epoch: LeaderEpoch(epoch), ..partition(&[1], 1) };
            let new = PartitionChange::new(&image, &old, 1).election(Election::Forced).finish().unwrap();
            assert_eq!(new.leader_epoch, LeaderEpoch(epoch + step));
        }
    }

    #[test]
    fn the_preferred_leader_takes_over_only_when_asked_and_in_sync() {
        let image = cluster(&[(1, ""), (2, ""), (3, "")]);
        let old = partition(&[1, 2], 2);
        assert!(PartitionChange::new(&image, &old, 1).finish().is_none());
        let new = PartitionChange::new(&image, &old, 1).election(Election::Preferred).finish().unwrap();
        assert_eq!(new.leader, Some(BrokerId(1)));
        let behind = partition(&[2, 3], 2);
        assert!(PartitionChange::new(&image, &behind, 1).election(Election::Preferred).finish().is_none());
    }
}
