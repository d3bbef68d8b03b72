//! Sessions of classic members. The coordinator removes a member that is silent for its session timeout.

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::group::{ClassicGroup, GroupState};
use crate::RequestToken;
use crate::group::command::Reply;
use crate::group::timers::{TimerKind, milliseconds};
use crate::group::turn::Turn;

impl ClassicGroup {
    /// The member showed a sign of life.
    pub(crate) fn reschedule_session(&mut self, turn: &mut Turn<'_>, member_id: &Text) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        let timeout_ms = milliseconds(member.session_timeout_ms);
        turn.arm(&mut member.session, || TimerKind::session(&member.member_id), timeout_ms);
    }

    pub(crate) fn reschedule_all_sessions(&mut self, turn: &mut Turn<'_>) {
        let ids: Vec<Text> = self.members.keys().cloned().collect();
        for member_id in ids {
            self.reschedule_session(turn, &member_id);
        }
    }

    /// Members that wait for the others are not silent, it is the coordinator that owes them an answer; but a new
    /// member's wait ends here, because nothing else would tell that its client is gone.
    fn session_expired(&mut self, turn: &mut Turn<'_>, member_id: &Text) {
        let Some(member) = self.members.get(member_id) else { return };
        let waiting = member.awaiting_join.is_some() || member.awaiting_sync.is_some();
        if waiting && !member.is_new {
            return;
        }
        self.remove_member(turn, member_id, ErrorCode::UnknownMemberId);
        self.members_left(turn);
    }

    /// Takes a member out; what it waits for is refused.
    pub(super) fn remove_member(&mut self, turn: &mut Turn<'_>, member_id: &Text, error: ErrorCode) {
        let Some(mut member) = self.take(member_id) else { return };
        turn.cancel(&mut member.session, || TimerKind::session(member_id));
        // Without its member id: it has to start again.
        member.refuse_waiting(turn.replies(), error, &Text::default());
    }

    /// After members have left: the others share the partitions again, or a rebalance that waited for them ends.
    pub(super) fn members_left(&mut self, turn: &mut Turn<'_>) {
        match self.state {
            GroupState::Stable | GroupState::CompletingRebalance => self.prepare_rebalance(turn),
            GroupState::PreparingRebalance => self.maybe_complete_join(turn),
            GroupState::Empty | GroupState::Dead => {}
        }
    }

    /// A timer's entry came up; whether it is due, its deadline knows.
    pub(crate) fn timer_up(&mut self, turn: &mut Turn<'_>, timer: &TimerKind) {
        match timer {
            TimerKind::Session(member_id) => {
                if let Some(member) = self.members.get_mut(member_id) {
                    if turn.is_due(&mut member.session, timer) {
                        self.session_expired(turn, member_id);
                    }
                } else if let Some(deadline) = self.pending_members.get_mut(member_id)
                    && turn.is_due(deadline, timer)
                {
                    self.pending_members.remove(member_id);
                    self.maybe_complete_join(turn);
                }
            }
            TimerKind::Join if turn.is_due(&mut self.join_timer, timer) => self.join_timer_expired(turn),
            TimerKind::Sync if turn.is_due(&mut self.sync_timer, timer) => self.sync_timer_expired(turn),
            // Not due, or from the time when the group was of another kind.
            _ => {}
        }
    }

    /// Forgets the member ids that were handed out and not used yet.
    pub(crate) fn drop_pending_members(&mut self, turn: &mut Turn<'_>) {
        for (member_id, mut deadline) in std::mem::take(&mut self.pending_members) {
            turn.cancel(&mut deadline, || TimerKind::session(&member_id));
        }
    }

    /// Refuses all waiting requests and removes all timers, because another group takes its place.
    pub(crate) fn drop_soft_state(&mut self, turn: &mut Turn<'_>, error: ErrorCode) {
        let members: Vec<Text> = self.members.keys().cloned().collect();
        for member_id in members {
            self.remove_member(turn, &member_id, error);
        }
        self.drop_pending_members(turn);
        turn.cancel(&mut self.sync_timer, || TimerKind::Sync);
        turn.cancel(&mut self.join_timer, || TimerKind::Join);
    }

    /// Sends the members that wait to the next coordinator.
    pub(crate) fn resign(self, replies: &mut Vec<(RequestToken, Reply)>) {
        for (member_id, mut member) in self.members {
            member.refuse_waiting(replies, ErrorCode::NotCoordinator, &member_id);
        }
    }
}
