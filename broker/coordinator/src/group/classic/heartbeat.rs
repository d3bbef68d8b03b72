//! Heartbeat: keeps a member's session alive, and tells the member when it has to join again.

use ottla_wire::error_code::ErrorCode;

use super::group::{ClassicGroup, GroupState};
use crate::group::command::Heartbeat;
use crate::group::turn::Turn;

pub(crate) fn heartbeat(group: &mut ClassicGroup, turn: &mut Turn<'_>, command: &Heartbeat) -> ErrorCode {
    if let Err(error) = group.validate_member(&command.member_id, command.group_instance_id.as_ref()) {
        return error;
    }
    if command.generation_id != group.generation {
        return ErrorCode::IllegalGeneration;
    }
    let error = match group.state {
        GroupState::Empty | GroupState::Dead => return ErrorCode::UnknownMemberId,
        GroupState::PreparingRebalance => ErrorCode::RebalanceInProgress,
        GroupState::CompletingRebalance | GroupState::Stable => ErrorCode::None,
    };
    group.reschedule_session(turn, &command.member_id);
    error
}
