//! SyncGroup: the leader's assignment is written to the log, then every member of the generation gets its part.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::group::{ClassicGroup, GroupState};
use crate::RequestToken;
use crate::group::appends::{PendingAssignment, Then};
use crate::group::command::{Reply, Sync, SyncReply};
use crate::group::records::{self, own, own_bytes};
use crate::group::timers::TimerKind;
use crate::group::turn::Turn;
use crate::memory;

/// Checks what does not depend on the group.
pub(crate) fn validate(command: &Sync) -> Result<(), ErrorCode> {
    if command.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    if command.protocol_required && (command.protocol_type.is_none() || command.protocol_name.is_none()) {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    Ok(())
}

pub(crate) fn sync(
    group: &mut ClassicGroup,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &Sync,
) -> Result<(), ErrorCode> {
    group.validate_member(&command.member_id, command.group_instance_id.as_ref())?;
    if command.generation_id != group.generation {
        return Err(ErrorCode::IllegalGeneration);
    }
    let differs = |theirs: &Option<Text>, ours: &Option<Text>| theirs.is_some() && theirs != ours;
    if differs(&command.protocol_type, &group.protocol_type)
        || differs(&command.protocol_name, &group.protocol_name)
    {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    match group.state {
        GroupState::Empty | GroupState::Dead => Err(ErrorCode::UnknownMemberId),
        GroupState::PreparingRebalance => Err(ErrorCode::RebalanceInProgress),
        GroupState::CompletingRebalance => {
            park_sync(group, turn, token, &command.member_id);
            if group.is_leader(&command.member_id) {
                log_assignment(group, turn, command);
            }
            Ok(())
        }
        GroupState::Stable => {
            member_synced(group, turn, &command.member_id);
            group.reschedule_session(turn, &command.member_id);
            let reply = synced(group, &command.member_id);
            turn.reply(token, Reply::Sync(reply));
            Ok(())
        }
    }
}

fn park_sync(group: &mut ClassicGroup, turn: &mut Turn<'_>, token: RequestToken, member_id: &Text) {
    member_synced(group, turn, member_id);
    let Some(member) = group.members.get_mut(member_id) else { return };
    if let Some(before) = member.awaiting_sync.replace(token) {
        turn.reply(before, Reply::Sync(SyncReply::refused(ErrorCode::RebalanceInProgress)));
    }
}

fn member_synced(group: &mut ClassicGroup, turn: &mut Turn<'_>, member_id: &Text) {
    group.pending_sync.remove(member_id);
    if group.pending_sync.is_empty() {
        turn.cancel(&mut group.sync_timer, || TimerKind::Sync);
    }
}

/// Who the leader left out is assigned nothing.
fn log_assignment(group: &mut ClassicGroup, turn: &mut Turn<'_>, command: &Sync) {
    let given: BTreeMap<&Text, &Bytes> = command.assignments.iter().map(|(id, bytes)| (id, bytes)).collect();
    let of = |id: &Text| given.get(id).map(|bytes| own_bytes(bytes)).unwrap_or_default();
    let assignments = group.members.keys().map(|id| (own(id), of(id))).collect();
    let assignment = PendingAssignment { generation: group.generation, assignments };
    let needed: usize = assignment.assignments.values().map(|part| memory::of_bytes(part)).sum();
    if needed > turn.memory_left().saturating_add(group.assignments_bytes()) {
        assignment_settled(group, turn, assignment, Some(ErrorCode::CoordinatorNotAvailable));
        return;
    }
    let given = &assignment.assignments;
    let record = records::group(
        &turn.group_id,
        &group.to_metadata(|member| given.get(&member.member_id).cloned().unwrap_or_default()),
    );
    match record {
        Ok(record) => turn.append(vec![record], Then::Assigned(assignment)),
        Err(_) => assignment_settled(group, turn, assignment, Some(ErrorCode::UnknownServerError)),
    }
}

/// The log has the assignment, or will not have it. Members may have come and gone in between: then the group is
/// in another state or generation, and this one is nobody's any more.
pub(crate) fn assignment_settled(
    group: &mut ClassicGroup,
    turn: &mut Turn<'_>,
    mut assignment: PendingAssignment,
    error: Option<ErrorCode>,
) {
    if group.state != GroupState::CompletingRebalance || group.generation != assignment.generation {
        return;
    }
    if let Some(error) = error {
        group.refuse_syncs(turn, error);
        group.rebalance_or_complete_join(turn);
        return;
    }
    group.set_assignments(|member_id| assignment.assignments.remove(member_id).unwrap_or_default());
    group.transition(GroupState::Stable, turn.now.wall_ms);
    let ids: Vec<Text> = group.members.keys().cloned().collect();
    for member_id in ids {
        let waiting = group.members.get_mut(&member_id).and_then(|member| member.awaiting_sync.take());
        if let Some(token) = waiting {
            turn.reply(token, Reply::Sync(synced(group, &member_id)));
            // Its session ended, if it did, while it waited, and did not count.
            group.reschedule_session(turn, &member_id);
        }
    }
}

fn synced(group: &ClassicGroup, member_id: &Text) -> SyncReply {
    SyncReply {
        error: ErrorCode::None,
        protocol_type: group.protocol_type.clone(),
        protocol_name: group.protocol_name.clone(),
        assignment: group.members.get(member_id).map(|member| member.assignment.clone()).unwrap_or_default(),
    }
}
