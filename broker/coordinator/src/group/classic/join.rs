//! JoinGroup. The rules come from KIP-345 (static members), KIP-394 (a member gets its id first and then joins with it) and
//! KIP-814 (a static leader that returns skips the assignment).

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::group::{ClassicGroup, GroupState};
use super::member::{Member, own_protocols, protocols_bytes};
use super::rebalance::joined;
use crate::RequestToken;
use crate::group::appends::{StaticReplacement, Then};
use crate::group::command::{Join, JoinReply, Protocol, Reply};
use crate::group::config::GroupConfig;
use crate::group::records::{self, own};
use crate::group::timers::{Deadline, TimerKind, milliseconds};
use crate::group::turn::Turn;
use crate::limits::{
    GROUP_MEMBERS_BYTES_MAX, MEMBER_PROTOCOLS_BYTES_MAX, MEMBER_PROTOCOLS_MAX, MEMBERS_PER_GROUP_MAX,
    NEW_MEMBER_JOIN_TIMEOUT_MS, PENDING_MEMBERS_PER_GROUP_MAX, PROTOCOL_TYPE_BYTES_MAX,
};
use crate::memory;

/// Checks what does not depend on the group.
pub(crate) fn validate(command: &Join, config: &GroupConfig) -> Result<(), ErrorCode> {
    if command.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    if !(config.session_timeout_ms_min..=config.session_timeout_ms_max).contains(&command.session_timeout_ms)
    {
        return Err(ErrorCode::InvalidSessionTimeout);
    }
    let size = |protocol: &Protocol| protocol.name.len().saturating_add(protocol.metadata.len());
    if command.protocols.len() > MEMBER_PROTOCOLS_MAX
        || command.protocol_type.len() > PROTOCOL_TYPE_BYTES_MAX
        || command.protocols.iter().map(size).sum::<usize>() > MEMBER_PROTOCOLS_BYTES_MAX
    {
        return Err(ErrorCode::InvalidRequest);
    }
    Ok(())
}

/// The member that joins again, or the static member whose place the new one takes.
pub(crate) fn known_member<'a>(group: &'a ClassicGroup, command: &Join) -> Option<&'a Member> {
    let holder = command.group_instance_id.as_ref().and_then(|instance| group.static_members.get(instance));
    group.members.get(holder.unwrap_or(&command.member_id))
}

/// Whether there is memory for what the member tells, in a group that needs `group_bytes` now.
pub(crate) fn check_memory(
    command: &Join,
    known: Option<&Member>,
    group_bytes: usize,
    left_bytes: usize,
) -> Result<(), ErrorCode> {
    let texts = command.group_instance_id.iter().chain([&command.client_id, &command.client_host]);
    let tells = memory::of_all(texts) + protocols_bytes(&command.protocols);
    let before = known.map(Member::told_bytes);
    if group_bytes.saturating_sub(before.unwrap_or(0)) + tells > GROUP_MEMBERS_BYTES_MAX {
        return Err(ErrorCode::GroupMaxSizeReached);
    }
    memory::check(&command.new_member_id, before, tells, left_bytes).map_err(|refusal| refusal.error)
}

/// The caller has checked that there is memory for the member.
pub(crate) fn join(
    group: &mut ClassicGroup,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &Join,
) -> Result<(), ErrorCode> {
    // A static member that comes back takes its own place.
    let holder = command.group_instance_id.as_ref().and_then(|instance| group.static_members.get(instance));
    if !has_room(group, turn, holder.unwrap_or(&command.member_id)) {
        return Err(ErrorCode::GroupMaxSizeReached);
    }
    if !group.supports(&command.protocol_type, &command.protocols) {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    if !command.member_id.is_empty() {
        return join_known(group, turn, token, command);
    }
    let member_id = own(&command.new_member_id);
    if let Some(instance) = &command.group_instance_id {
        match group.static_members.get(instance).cloned() {
            // The log gets the whole group for each return, however short the request: one at a time.
            Some(old) if group.is_return_being_logged(&old) => {
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
            Some(old) => replace_static(group, turn, token, command, &old, member_id),
            None => add_member(group, turn, token, command, member_id),
        }
        return Ok(());
    }
    if !command.require_known_member_id {
        add_member(group, turn, token, command, member_id);
        return Ok(());
    }
    if group.pending_members.len() >= PENDING_MEMBERS_PER_GROUP_MAX {
        return Err(ErrorCode::GroupMaxSizeReached);
    }
    let mut deadline = Deadline::default();
    turn.arm(&mut deadline, || TimerKind::session(&member_id), milliseconds(command.session_timeout_ms));
    group.pending_members.insert(member_id.clone(), deadline);
    turn.reply(token, Reply::Join(JoinReply::refused(ErrorCode::MemberIdRequired, member_id)));
    Ok(())
}

/// Whether `group.max.size` lets this member in. While a rebalance gathers members, those that have joined count:
/// so the last to come are kept out, also where the limit was lowered.
fn has_room(group: &ClassicGroup, turn: &Turn<'_>, member_id: &Text) -> bool {
    let most = turn.config.group_size_max.min(MEMBERS_PER_GROUP_MAX);
    match group.state {
        GroupState::Empty | GroupState::Dead => true,
        GroupState::PreparingRebalance => {
            let waits = group.members.get(member_id).is_some_and(|member| member.awaiting_join.is_some());
            waits || group.awaiting_join_count < most
        }
        GroupState::CompletingRebalance | GroupState::Stable => {
            group.members.contains_key(member_id) || group.members.len() < most
        }
    }
}

fn join_known(
    group: &mut ClassicGroup,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &Join,
) -> Result<(), ErrorCode> {
    let member_id = own(&command.member_id);
    if let Some(mut deadline) = group.pending_members.remove(&member_id) {
        turn.cancel(&mut deadline, || TimerKind::session(&member_id));
        if command.group_instance_id.is_some() {
            return Err(ErrorCode::UnknownMemberId);
        }
        add_member(group, turn, token, command, member_id);
        return Ok(());
    }
    group.validate_member(&member_id, command.group_instance_id.as_ref())?;
    let changed = group.members.get(&member_id).is_none_or(|member| member.protocols != command.protocols);
    match group.state {
        // The group has lost this member's generation: it must join again.
        GroupState::Empty | GroupState::Dead => return Err(ErrorCode::UnknownMemberId),
        // It did not get the answer to its join: it is given again.
        GroupState::CompletingRebalance if !changed => {
            let members = group.is_leader(&member_id);
            turn.reply(token, Reply::Join(joined(group, &member_id, members)));
        }
        // A follower that has nothing new can go on to sync. A leader that joins again asks for a new assignment,
        // for example because a topic has more partitions now.
        GroupState::Stable if !changed && !group.is_leader(&member_id) => {
            turn.reply(token, Reply::Join(joined(group, &member_id, false)));
        }
        GroupState::PreparingRebalance | GroupState::CompletingRebalance | GroupState::Stable => {
            update_member(group, turn, token, command, &member_id);
            group.rebalance_or_complete_join(turn);
        }
    }
    Ok(())
}

pub(crate) fn add_member(
    group: &mut ClassicGroup,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &Join,
    member_id: Text,
) {
    if group.members.is_empty() {
        group.protocol_type = Some(own(&command.protocol_type));
    }
    group.new_member_added = true;
    let mut member = Member {
        member_id: member_id.clone(),
        group_instance_id: command.group_instance_id.as_ref().map(own),
        client_id: own(&command.client_id),
        client_host: own(&command.client_host),
        rebalance_timeout_ms: command.rebalance_timeout_ms,
        session_timeout_ms: command.session_timeout_ms,
        protocols: own_protocols(&command.protocols),
        assignment: Bytes::new(),
        awaiting_join: Some(token),
        awaiting_sync: None,
        is_new: true,
        session: Deadline::default(),
    };
    turn.arm(&mut member.session, || TimerKind::session(&member_id), NEW_MEMBER_JOIN_TIMEOUT_MS);
    group.insert(member);
    group.rebalance_or_complete_join(turn);
}

fn update_member(
    group: &mut ClassicGroup,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &Join,
    member_id: &Text,
) {
    group.set_protocols(member_id, own_protocols(&command.protocols));
    if let Some(member) = group.members.get_mut(member_id) {
        member.rebalance_timeout_ms = command.rebalance_timeout_ms;
        member.session_timeout_ms = command.session_timeout_ms;
    }
    if let Some(before) = group.park_join(member_id, token) {
        // Asked twice: the client gave up on the first, only one answer can be the generation's.
        let reply = JoinReply::refused(ErrorCode::RebalanceInProgress, member_id.clone());
        turn.reply(before, Reply::Join(reply));
    }
}

/// A static member is back under a new member id. Its old self is fenced, wherever it still waits.
fn replace_static(
    group: &mut ClassicGroup,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &Join,
    old_member_id: &Text,
    member_id: Text,
) {
    let leader_before = group.leader.clone().unwrap_or_default();
    let Some(old) = rename_member(group, turn, old_member_id, &member_id, ErrorCode::FencedInstanceId) else {
        return;
    };
    update_member(group, turn, token, command, &member_id);
    group.reschedule_session(turn, &member_id);
    match group.state {
        GroupState::Stable if group.select_protocol() == group.protocol_name => {
            let replacement = StaticReplacement {
                instance: old.instance,
                member_id,
                generation: group.generation,
                old_member_id: old_member_id.clone(),
                old_protocols: old.protocols,
                old_rebalance_timeout_ms: old.rebalance_timeout_ms,
                old_session_timeout_ms: old.session_timeout_ms,
                leader_before,
                supports_skip_assignment: command.supports_skip_assignment,
            };
            match records::group(&turn.group_id, &group.to_metadata(|member| member.assignment.clone())) {
                Ok(record) => {
                    turn.append(vec![record], Then::Replaced(replacement));
                }
                Err(_) => {
                    replacement_settled(group, turn, replacement, Some(ErrorCode::UnknownServerError));
                }
            }
        }
        // The chosen protocol would change; or the leader may have been given the old member id already, and
        // would assign to nobody.
        GroupState::Stable | GroupState::CompletingRebalance => group.prepare_rebalance(turn),
        GroupState::PreparingRebalance => group.maybe_complete_join(turn),
        GroupState::Empty | GroupState::Dead => {}
    }
}

/// Gives a member another id; who waits under the old one is refused.
fn rename_member(
    group: &mut ClassicGroup,
    turn: &mut Turn<'_>,
    from: &Text,
    to: &Text,
    error: ErrorCode,
) -> Option<RenamedMember> {
    let leads = group.is_leader(from);
    let mut member = group.take(from)?;
    turn.cancel(&mut member.session, || TimerKind::session(from));
    member.refuse_waiting(turn.replies(), error, from);
    let renamed = RenamedMember {
        instance: member.group_instance_id.clone().unwrap_or_default(),
        protocols: member.protocols.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        session_timeout_ms: member.session_timeout_ms,
    };
    member.member_id = to.clone();
    group.insert(member);
    if leads {
        group.leader = Some(to.clone());
    }
    Some(renamed)
}

/// The log has a static member's new id, or will not have it.
pub(crate) fn replacement_settled(
    group: &mut ClassicGroup,
    turn: &mut Turn<'_>,
    replacement: StaticReplacement,
    error: Option<ErrorCode>,
) {
    let StaticReplacement { instance, member_id, generation, .. } = replacement;
    let current = group.state == GroupState::Stable
        && group.generation == generation
        && group.static_members.get(&instance) == Some(&member_id);
    // Otherwise a rebalance has begun, which answers it, or yet another took its place, which fenced it.
    if !current {
        return;
    }
    let Some(token) = group.unpark_join(&member_id) else { return };
    if let Some(error) = error {
        let old = &replacement.old_member_id;
        rename_member(group, turn, &member_id, old, error);
        group.set_protocols(old, replacement.old_protocols);
        if let Some(member) = group.members.get_mut(old) {
            member.rebalance_timeout_ms = replacement.old_rebalance_timeout_ms;
            member.session_timeout_ms = replacement.old_session_timeout_ms;
        }
        group.reschedule_session(turn, old);
        turn.reply(token, Reply::Join(JoinReply::refused(error, Text::default())));
        return;
    }
    group.reschedule_session(turn, &member_id);
    let mut reply = joined(group, &member_id, false);
    if replacement.supports_skip_assignment {
        reply.skip_assignment = group.is_leader(&member_id);
        if reply.skip_assignment {
            reply.members = group.joined_members();
        }
    } else {
        reply.leader = replacement.leader_before;
    }
    turn.reply(token, Reply::Join(reply));
}

/// What a member was before it was given another id.
struct RenamedMember {
    instance: Text,
    protocols: Vec<Protocol>,
    rebalance_timeout_ms: i32,
    session_timeout_ms: i32,
}
