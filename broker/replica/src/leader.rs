//! What a leader knows: the progress of each follower, the committed ISR, and the ISR that it has proposed.

use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch};

use crate::partition::{Assignment, Effect, Effects, IsrAnswer, IsrState, Now};

/// After `INELIGIBLE_REPLICA`, do not propose the same follower again for this long. Otherwise the leader, whose
/// metadata is late, would propose it at every fetch.
const INELIGIBLE_RETRY_MS: u64 = 500;

/// A member of a proposed ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct IsrMember {
    /// Its id.
    pub broker: BrokerId,
    /// Broker epoch of its last fetch; -1 if unknown, or for the leader itself (the caller fills that in).
    pub broker_epoch: BrokerEpoch,
}

/// What the leader knows about a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerView {
    /// Its id.
    pub broker: BrokerId,
    /// Broker epoch of its last fetch; -1 if unknown.
    pub broker_epoch: BrokerEpoch,
    /// Its next offset; -1 if unknown.
    pub log_end: Offset,
    /// First offset of its log; -1 if unknown.
    pub log_start: Offset,
    /// When it last had the whole log of the leader; 0 if not since this leader was elected.
    pub last_caught_up_ms: u64,
    /// When it last fetched; 0 if not since this leader was elected.
    pub last_fetch_ms: u64,
    /// Member of the committed ISR.
    pub in_isr: bool,
    /// Its broker is up, and not shutting down.
    pub is_eligible: bool,
}

/// Progress of a follower. It is not stored: a new leader learns it from the next fetches.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Progress {
    pub(crate) broker: BrokerId,
    broker_epoch: BrokerEpoch,
    log_end: Offset,
    log_start: Offset,
    last_caught_up_ms: u64,
    last_fetch_ms: u64,
    /// End of the leader's log at the first fetch of the current offset. If a later fetch reaches it, the follower had caught up at
    /// that time, which is `first_fetch_ms`.
    leader_end_at_fetch: Offset,
    first_fetch_ms: u64,
    eligible: bool,
    /// Do not propose it before this time.
    propose_after_ms: u64,
}

/// A proposal that waits for the controller or for new metadata.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Pending {
    None,
    /// Proposed more members. They count immediately, because the controller may already have accepted them.
    Expand {
        isr: Vec<IsrMember>,
        sent: Sent,
    },
    /// Proposed fewer members. The committed ones count until the controller has confirmed.
    Shrink {
        isr: Vec<IsrMember>,
        sent: Sent,
    },
}

/// State of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Sent {
    /// Sent to the controller.
    InFlight,
    /// Not answered; the next tick sends it again.
    Again,
    /// Accepted, or refused as outdated: only new metadata ends it.
    WaitsForImage,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Leader {
    broker_id: BrokerId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) partition_epoch: PartitionEpoch,
    pub(crate) epoch_start_offset: Offset,
    pub(crate) isr: Vec<BrokerId>,
    pub(crate) pending: Pending,
    pub(crate) followers: Vec<Progress>,
}

impl Leader {
    pub(crate) fn new(now_ms: u64, broker_id: BrokerId, assignment: &Assignment) -> Self {
        let mut leader = Self {
            broker_id,
            leader_epoch: assignment.leader_epoch,
            partition_epoch: assignment.partition_epoch,
            epoch_start_offset: assignment.log_end,
            isr: assignment.isr.clone(),
            pending: Pending::None,
            followers: Vec::new(),
        };
        leader.set_replicas(&assignment.replicas, now_ms);
        leader
    }

    fn set_replicas(&mut self, replicas: &[BrokerId], now_ms: u64) {
        self.followers.retain(|follower| replicas.contains(&follower.broker));
        for &broker in replicas {
            if broker == self.broker_id || self.followers.iter().any(|follower| follower.broker == broker) {
                continue;
            }
            // Give members of the ISR the full lag time to appear; others must show that they have caught up.
            let last_caught_up_ms = if self.isr.contains(&broker) { now_ms.max(1) } else { 0 };
            self.followers.push(Progress {
                broker,
                broker_epoch: BrokerEpoch::UNKNOWN,
                log_end: Offset::UNKNOWN,
                log_start: Offset::UNKNOWN,
                last_caught_up_ms,
                last_fetch_ms: 0,
                first_fetch_ms: 0,
                leader_end_at_fetch: Offset::UNKNOWN,
                eligible: false,
                propose_after_ms: 0,
            });
        }
    }

    /// New metadata arrived in the same leader epoch.
    pub(crate) fn image_changed(
        &mut self,
        partition_epoch: PartitionEpoch,
        isr: Vec<BrokerId>,
        replicas: &[BrokerId],
        now_ms: u64,
        out: &mut Effects,
    ) {
        if partition_epoch > self.partition_epoch {
            if isr == self.isr {
                // The controller refused a member, so the proposal is void; its answer is still on the way.
                self.revert(now_ms);
            }
            let leader_epoch = self.leader_epoch;
            self.commit(IsrState { leader_epoch, partition_epoch, isr }, out);
        }
        self.set_replicas(replicas, now_ms);
    }

    /// Applies a committed ISR; proposals based on an older one are void.
    fn commit(&mut self, state: IsrState, out: &mut Effects) {
        let expanded = state.isr.iter().filter(|broker| !self.isr.contains(broker)).count();
        let shrunk = self.isr.iter().filter(|broker| !state.isr.contains(broker)).count();
        if expanded > 0 {
            out.push(Effect::IsrExpanded(expanded));
        }
        if shrunk > 0 {
            out.push(Effect::IsrShrunk(shrunk));
        }
        self.partition_epoch = state.partition_epoch;
        self.isr = state.isr;
        self.pending = Pending::None;
    }

    /// Records a fetch of a follower; returns false for an unknown broker or an earlier incarnation.
    #[allow(clippy::too_many_arguments, reason = "the fields of one fetch")]
    pub(crate) fn fetched(
        &mut self,
        now_ms: u64,
        broker: BrokerId,
        broker_epoch: BrokerEpoch,
        offset: Offset,
        log_start: Offset,
        leader_end: Offset,
        eligible: bool,
    ) -> bool {
        let Some(follower) = self.followers.iter_mut().find(|follower| follower.broker == broker) else {
            return false;
        };
        if broker_epoch < follower.broker_epoch {
            return false;
        }
        if offset >= leader_end {
            follower.last_caught_up_ms = follower.last_caught_up_ms.max(now_ms);
        } else if follower.leader_end_at_fetch.is_known() && offset >= follower.leader_end_at_fetch {
            follower.last_caught_up_ms = follower.last_caught_up_ms.max(follower.first_fetch_ms);
        }
        // A request that was sent ahead repeats the offset. The follower goes on with the answer to the first one, which has less.
        if offset != follower.log_end || offset >= follower.leader_end_at_fetch {
            (follower.leader_end_at_fetch, follower.first_fetch_ms) = (leader_end, now_ms);
        }
        follower.broker_epoch = broker_epoch;
        follower.log_end = offset;
        follower.log_start = log_start;
        follower.last_fetch_ms = now_ms;
        follower.eligible = eligible;
        true
    }

    /// The log will grow beyond `before`: followers that had everything were caught up until now. Without this,
    /// followers of an idle partition would have to keep fetching to show that.
    pub(crate) fn log_grew(&mut self, now_ms: u64, before: Offset) {
        for follower in &mut self.followers {
            if follower.log_end == before {
                follower.last_caught_up_ms = follower.last_caught_up_ms.max(now_ms);
            }
        }
    }

    pub(crate) fn broker_changed(&mut self, broker: BrokerId, broker_epoch: BrokerEpoch, eligible: bool) {
        if let Some(follower) = self.followers.iter_mut().find(|follower| follower.broker == broker) {
            // The stored progress must come from the incarnation with this epoch; otherwise it is void (KIP-903).
            follower.eligible = eligible
                && (follower.broker_epoch == broker_epoch || follower.broker_epoch == BrokerEpoch::UNKNOWN);
        }
    }

    pub(crate) fn maximal_isr(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let joining = match &self.pending {
            Pending::Expand { isr, .. } => isr.as_slice(),
            _ => &[],
        };
        let added = joining.iter().map(|member| member.broker).filter(|broker| !self.isr.contains(broker));
        self.isr.iter().copied().chain(added)
    }

    fn in_maximal_isr(&self, broker: BrokerId) -> bool {
        self.isr.contains(&broker)
            || matches!(&self.pending, Pending::Expand { isr, .. } if isr.iter().any(|member| member.broker == broker))
    }

    /// Smallest log end of the maximal ISR and of followers that are about to join. Without the latter, the high
    /// watermark would always stay ahead of a fast follower.
    pub(crate) fn least_log_end(
        &self,
        now_ms: u64,
        own_end: Offset,
        leader_end: Offset,
        lag_ms_max: u64,
    ) -> Offset {
        let mut least = own_end;
        for follower in &self.followers {
            let waits_to_join = || follower.eligible && follower.is_caught_up(now_ms, leader_end, lag_ms_max);
            if follower.log_end < least && (self.in_maximal_isr(follower.broker) || waits_to_join()) {
                least = follower.log_end;
            }
        }
        least
    }

    /// Whether all followers are in the ISR and have the whole log. They stay caught up until the log grows.
    pub(crate) fn is_settled(&self, leader_end: Offset) -> bool {
        matches!(self.pending, Pending::None)
            && self
                .followers
                .iter()
                .all(|follower| follower.log_end == leader_end && self.isr.contains(&follower.broker))
    }

    pub(crate) fn try_expand(
        &mut self,
        now: Now,
        broker: BrokerId,
        high_watermark: Offset,
        out: &mut Effects,
    ) {
        if !matches!(self.pending, Pending::None) || !now.has_lease() || self.isr.contains(&broker) {
            return;
        }
        if !self.may_join(now.ms, broker, high_watermark) {
            return;
        }
        // Propose all new members at once, because each proposal costs the partition a round trip to the controller.
        let joining = self.followers.iter().map(|follower| follower.broker).filter(|&other| {
            !self.isr.contains(&other) && (other == broker || self.may_join(now.ms, other, high_watermark))
        });
        let members: Vec<BrokerId> = self.isr.iter().copied().chain(joining).collect();
        let isr = self.members(&members);
        self.propose(&isr, out);
        self.pending = Pending::Expand { isr, sent: Sent::InFlight };
    }

    /// A replica may join when it has all committed records and everything that the leader had when its epoch began,
    /// because an earlier leader may have committed that.
    fn may_join(&self, now_ms: u64, broker: BrokerId, high_watermark: Offset) -> bool {
        let least = high_watermark.max(self.epoch_start_offset);
        self.followers.iter().any(|follower| {
            follower.broker == broker
                && follower.eligible
                && follower.log_end >= least
                && now_ms >= follower.propose_after_ms
        })
    }

    pub(crate) fn try_expand_any(&mut self, now: Now, high_watermark: Offset, out: &mut Effects) {
        for index in 0..self.followers.len() {
            let broker = self.followers[index].broker;
            self.try_expand(now, broker, high_watermark, out);
        }
    }

    pub(crate) fn try_shrink(&mut self, now_ms: u64, leader_end: Offset, lag_ms_max: u64, out: &mut Effects) {
        if !matches!(self.pending, Pending::None) {
            return;
        }
        let lags = |broker: BrokerId| {
            self.followers.iter().any(|follower| {
                follower.broker == broker && !follower.is_caught_up(now_ms, leader_end, lag_ms_max)
            })
        };
        let members: Vec<BrokerId> = self.isr.iter().copied().filter(|broker| !lags(*broker)).collect();
        if members.len() == self.isr.len() {
            return;
        }
        let isr = self.members(&members);
        self.propose(&isr, out);
        self.pending = Pending::Shrink { isr, sent: Sent::InFlight };
    }

    /// Sends a proposal again if its result is unknown. This is harmless, because the controller compares the epochs.
    pub(crate) fn propose_again(&mut self, out: &mut Effects) {
        let isr = match &mut self.pending {
            Pending::Expand { isr, sent } | Pending::Shrink { isr, sent } if *sent == Sent::Again => {
                *sent = Sent::InFlight;
                isr.clone()
            }
            _ => return,
        };
        self.propose(&isr, out);
    }

    fn members(&self, brokers: &[BrokerId]) -> Vec<IsrMember> {
        let epoch_of = |broker: BrokerId| {
            self.followers
                .iter()
                .find(|follower| follower.broker == broker)
                .map_or(BrokerEpoch::UNKNOWN, |found| found.broker_epoch)
        };
        brokers.iter().map(|&broker| IsrMember { broker, broker_epoch: epoch_of(broker) }).collect()
    }

    fn propose(&self, isr: &[IsrMember], out: &mut Effects) {
        out.push(Effect::ProposeIsr {
            isr: isr.to_vec(),
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
        });
    }

    pub(crate) fn answered(
        &mut self,
        now_ms: u64,
        leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
        answer: IsrAnswer,
        out: &mut Effects,
    ) {
        if leader_epoch != self.leader_epoch || partition_epoch != self.partition_epoch {
            return; // The image has moved on since; the proposal is void.
        }
        match answer {
            // Nothing was changed, so no image will tell of it.
            IsrAnswer::Accepted(state) if state.partition_epoch == self.partition_epoch => {
                self.commit(state, out);
            }
            // The answer may overtake the image, and with it a `min.insync.replicas` that was raised before the ISR shrank. So the
            // ISR only comes from the image, and until then the maximal ISR counts.
            IsrAnswer::Accepted(_) | IsrAnswer::Outdated(_) => self.set_sent(Sent::WaitsForImage),
            IsrAnswer::Unknown => self.set_sent(Sent::Again),
            IsrAnswer::Ineligible => self.revert(now_ms),
        }
    }

    fn set_sent(&mut self, to: Sent) {
        if let Pending::Expand { sent, .. } | Pending::Shrink { sent, .. } = &mut self.pending {
            *sent = to;
        }
    }

    /// Returns to the last committed ISR (KIP-841).
    fn revert(&mut self, now_ms: u64) {
        if let Pending::Expand { isr, .. } = std::mem::replace(&mut self.pending, Pending::None) {
            for follower in &mut self.followers {
                if isr.iter().any(|member| member.broker == follower.broker) {
                    follower.propose_after_ms = now_ms.saturating_add(INELIGIBLE_RETRY_MS);
                }
            }
        }
    }

    /// Asserts that each follower is there once, and that a proposal only adds members or only removes followers.
    pub(crate) fn check(&self) {
        for (at, follower) in self.followers.iter().enumerate() {
            let is_repeated = self.followers[..at].iter().any(|other| other.broker == follower.broker);
            assert!(follower.broker != self.broker_id && !is_repeated, "{self:?}");
        }
        let has = |isr: &[IsrMember], broker: BrokerId| isr.iter().any(|member| member.broker == broker);
        match &self.pending {
            Pending::None => {}
            Pending::Expand { isr, .. } => {
                assert!(
                    isr.len() > self.isr.len() && self.isr.iter().all(|broker| has(isr, *broker)),
                    "{self:?}"
                );
            }
            Pending::Shrink { isr, .. } => {
                assert!(
                    isr.len() < self.isr.len() && isr.iter().all(|member| self.isr.contains(&member.broker)),
                    "{self:?}"
                );
                assert_eq!(has(isr, self.broker_id), self.isr.contains(&self.broker_id), "{self:?}");
            }
        }
    }

    pub(crate) fn views(&self) -> impl Iterator<Item = FollowerView> + '_ {
        self.followers.iter().map(|follower| FollowerView {
            broker: follower.broker,
            broker_epoch: follower.broker_epoch,
            log_end: follower.log_end,
            log_start: follower.log_start,
            last_caught_up_ms: follower.last_caught_up_ms,
            last_fetch_ms: follower.last_fetch_ms,
            in_isr: self.isr.contains(&follower.broker),
            is_eligible: follower.eligible,
        })
    }
}

impl Progress {
    fn is_caught_up(&self, now_ms: u64, leader_end: Offset, lag_ms_max: u64) -> bool {
        self.log_end == leader_end
            || (self.last_caught_up_ms > 0 && now_ms.saturating_sub(self.last_caught_up_ms) <= lag_ms_max)
    }
}
