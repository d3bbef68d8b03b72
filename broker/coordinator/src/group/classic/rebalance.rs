//! A rebalance: from the first member that asks for one until all members of the new generation have their assignment.
//!
//! The rules come from KIP-62 (timeouts) and KIP-134 (initial delay). A member that does not ask for its assignment within the
//! rebalance timeout is removed (KAFKA-13435).

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::group::{ClassicGroup, GroupState, JoinPhase};
use super::member::Member;
use crate::group::appends::Then;
use crate::group::command::{JoinReply, Reply, SyncReply};
use crate::group::records;
use crate::group::timers::TimerKind;
use crate::group::turn::Turn;

/// How long a rebalance waits at least for a static member. Clients choose the timeout, and this timer repeats until their sessions end.
const STATIC_WAIT_MS_MIN: u64 = 5_000;

impl ClassicGroup {
    pub(crate) fn rebalance_or_complete_join(&mut self, turn: &mut Turn<'_>) {
        if self.can_rebalance() {
            self.prepare_rebalance(turn);
        } else {
            self.maybe_complete_join(turn);
        }
    }

    /// A rebalance begins. An empty group waits for more members to come; others for their members to join again.
    pub(crate) fn prepare_rebalance(&mut self, turn: &mut Turn<'_>) {
        if self.state == GroupState::CompletingRebalance {
            self.refuse_syncs(turn, ErrorCode::RebalanceInProgress);
        }
        turn.cancel(&mut self.sync_timer, || TimerKind::Sync);
        let initial = self.state == GroupState::Empty;
        self.transition(GroupState::PreparingRebalance, turn.now.wall_ms);
        if initial {
            let delay_ms = turn.config.initial_rebalance_delay_ms;
            let remaining_ms = self.rebalance_timeout_ms().saturating_sub(delay_ms);
            self.join_phase = JoinPhase::Initial { delay_ms, remaining_ms };
            self.new_member_added = false;
            self.arm_join_timer(turn, delay_ms);
        } else {
            self.join_phase = JoinPhase::Rejoin;
            if self.has_all_joined() {
                self.complete_join(turn);
            } else {
                self.arm_join_timer(turn, self.rebalance_timeout_ms());
            }
        }
    }

    /// Ends the join phase early if nobody is missing. The initial delay is always waited for.
    pub(super) fn maybe_complete_join(&mut self, turn: &mut Turn<'_>) {
        let rejoining = self.state == GroupState::PreparingRebalance && self.join_phase == JoinPhase::Rejoin;
        if rejoining && self.has_all_joined() {
            self.complete_join(turn);
        }
    }

    pub(super) fn join_timer_expired(&mut self, turn: &mut Turn<'_>) {
        if self.state != GroupState::PreparingRebalance {
            return;
        }
        match self.join_phase {
            JoinPhase::Initial { delay_ms, remaining_ms } if self.new_member_added && remaining_ms != 0 => {
                self.new_member_added = false;
                let next_ms = turn.config.initial_rebalance_delay_ms.min(remaining_ms);
                let remaining_ms = remaining_ms.saturating_sub(delay_ms);
                self.join_phase = JoinPhase::Initial { delay_ms: next_ms, remaining_ms };
                self.arm_join_timer(turn, next_ms);
            }
            JoinPhase::Initial { .. } | JoinPhase::Rejoin => self.complete_join(turn),
        }
    }

    /// The join phase ends: who has not joined is dropped (static members stay until their session ends), the rest is
    /// the next generation.
    fn complete_join(&mut self, turn: &mut Turn<'_>) {
        turn.cancel(&mut self.join_timer, || TimerKind::Join);
        let missing = |member: &&Member| member.awaiting_join.is_none() && !member.is_static();
        let missing: Vec<Text> = self.members.values().filter(missing).map(|m| m.member_id.clone()).collect();
        for member_id in missing {
            self.remove_member(turn, &member_id, ErrorCode::UnknownMemberId);
        }
        if !self.elect_joined_leader() && !self.members.is_empty() {
            // Only static members, and none has joined: wait until one does or their sessions end.
            self.join_phase = JoinPhase::Rejoin;
            self.arm_join_timer(turn, self.rebalance_timeout_ms().max(STATIC_WAIT_MS_MIN));
            return;
        }
        // Generations are positive and wrap; a group does not live to see it.
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.pending_sync.clear();
        if self.members.is_empty() {
            self.protocol_name = None;
            self.subscribed_topics = self.compute_subscribed_topics();
            self.transition(GroupState::Empty, turn.now.wall_ms);
            // If it is not logged, the log still has members that are gone; they time out at the next coordinator.
            if let Ok(record) = records::group(&turn.group_id, &self.to_metadata(|_| Bytes::new())) {
                turn.append(vec![record], Then::Nothing);
            }
            return;
        }
        self.protocol_name = self.select_protocol();
        self.subscribed_topics = self.compute_subscribed_topics();
        self.transition(GroupState::CompletingRebalance, turn.now.wall_ms);
        self.answer_joins(turn);
        let timeout_ms = self.rebalance_timeout_ms().max(1);
        turn.arm(&mut self.sync_timer, || TimerKind::Sync, timeout_ms);
    }

    fn answer_joins(&mut self, turn: &mut Turn<'_>) {
        let ids: Vec<Text> = self.members.keys().cloned().collect();
        for member_id in ids {
            if let Some(token) = self.unpark_join(&member_id) {
                let reply = joined(self, &member_id, self.is_leader(&member_id));
                turn.reply(token, Reply::Join(reply));
            }
            if let Some(member) = self.members.get_mut(&member_id) {
                member.is_new = false;
            }
            self.reschedule_session(turn, &member_id);
            self.pending_sync.insert(member_id);
        }
    }

    /// The generation comes to nothing: who waits for an assignment is told, and those given are forgotten.
    pub(super) fn refuse_syncs(&mut self, turn: &mut Turn<'_>, error: ErrorCode) {
        self.set_assignments(|_| Bytes::new());
        let ids: Vec<Text> = self.members.keys().cloned().collect();
        for member_id in ids {
            let Some(member) = self.members.get_mut(&member_id) else { continue };
            if let Some(token) = member.awaiting_sync.take() {
                turn.reply(token, Reply::Sync(SyncReply::refused(error)));
                self.reschedule_session(turn, &member_id);
            }
        }
    }

    pub(super) fn sync_timer_expired(&mut self, turn: &mut Turn<'_>) {
        let completing = matches!(self.state, GroupState::CompletingRebalance | GroupState::Stable);
        if !completing || self.pending_sync.is_empty() {
            return;
        }
        for member_id in std::mem::take(&mut self.pending_sync) {
            self.remove_member(turn, &member_id, ErrorCode::UnknownMemberId);
        }
        self.prepare_rebalance(turn);
    }

    fn arm_join_timer(&mut self, turn: &mut Turn<'_>, delay_ms: u64) {
        turn.arm(&mut self.join_timer, || TimerKind::Join, delay_ms);
    }

    /// A leader that has joined: the one there is, else another. False: nobody has joined.
    fn elect_joined_leader(&mut self) -> bool {
        let joined = |member: &Member| member.awaiting_join.is_some();
        if self.leader.as_ref().and_then(|leader| self.members.get(leader)).is_some_and(joined) {
            return true;
        }
        let other =
            self.members.values().find(|member| joined(member)).map(|member| member.member_id.clone());
        let found = other.is_some();
        if found {
            self.leader = other;
        }
        found
    }
}

/// The generation as it is.
pub(super) fn joined(group: &ClassicGroup, member_id: &Text, with_members: bool) -> JoinReply {
    JoinReply {
        error: ErrorCode::None,
        generation_id: group.generation,
        protocol_type: group.protocol_type.clone(),
        protocol_name: group.protocol_name.clone(),
        leader: group.leader.clone().unwrap_or_default(),
        skip_assignment: false,
        member_id: member_id.clone(),
        members: if with_members { group.joined_members() } else { Vec::new() },
    }
}
