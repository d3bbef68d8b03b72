//! LeaveGroup: members that leave, and static members that an administrator removes (KIP-345).

use ottla_wire::error_code::ErrorCode;

use super::group::ClassicGroup;
use crate::group::command::{LeaveReply, MemberIdentity};
use crate::group::timers::TimerKind;
use crate::group::turn::Turn;

pub(crate) fn leave(
    group: &mut ClassicGroup,
    turn: &mut Turn<'_>,
    members: Vec<MemberIdentity>,
) -> LeaveReply {
    let errors: Vec<ErrorCode> = members.iter().map(|identity| leave_one(group, turn, identity)).collect();
    if errors.contains(&ErrorCode::None) {
        group.members_left(turn);
    }
    LeaveReply { error: ErrorCode::None, members: members.into_iter().zip(errors).collect() }
}

fn leave_one(group: &mut ClassicGroup, turn: &mut Turn<'_>, identity: &MemberIdentity) -> ErrorCode {
    let instance = identity.group_instance_id.as_ref();
    if identity.member_id.is_empty() {
        let holder = instance.and_then(|instance| group.static_members.get(instance)).cloned();
        let Some(member_id) = holder else { return ErrorCode::UnknownMemberId };
        group.remove_member(turn, &member_id, ErrorCode::UnknownMemberId);
        return ErrorCode::None;
    }
    if let Some(mut deadline) = group.pending_members.remove(&identity.member_id) {
        turn.cancel(&mut deadline, || TimerKind::session(&identity.member_id));
        return ErrorCode::None;
    }
    if let Err(error) = group.validate_member(&identity.member_id, instance) {
        return error;
    }
    group.remove_member(turn, &identity.member_id, ErrorCode::UnknownMemberId);
    ErrorCode::None
}
