//! Takes each request to the code for the group's kind. Requests that make a group one of another kind do that here.
//!
//! A request passes three steps: [`invalid`] checks it without its group, the coordinator finds or [makes](makes_group) the group, and
//! [`handle`] does the rest.

use ottla_wire::error_code::ErrorCode;

use super::classic::{self, ClassicGroup, GroupState};
use super::command::{Command, Heartbeat, Join, LeaveReply, MemberIdentity, Reply, Sync};
use super::config::GroupConfig;
use super::consumer::{LiveConsumer, group_not_found};
use super::kind::{GroupKind, LiveGroup};
use super::share::{self, LiveShare, not_a_share_group};
use super::state::DurableGroup;
use super::streams::{LiveStreams, not_streams};
use super::turn::Turn;
use super::{expire, offsets};
use crate::RequestToken;
use crate::consumer_group::{self, ConsumerHeartbeat, ConsumerHeartbeatReply, JOIN_EPOCH, Refusal};
use crate::share_group::{self, ShareHeartbeat, ShareHeartbeatReply, ShareStateCommand};
use crate::streams_group::{self, StreamsHeartbeat, StreamsHeartbeatReply};

/// The reply to a request that no group can take.
pub(super) fn invalid(command: &Command, config: &GroupConfig, topics_known: bool) -> Option<Reply> {
    let refused = |checked: Result<(), ErrorCode>| checked.err().map(|error| refuse(command, error));
    let needs_topics = |checked: Result<(), Refusal>| {
        let loading = || {
            let message = "The group coordinator has not loaded the list of topics yet.";
            (!topics_known).then(|| Refusal::new(ErrorCode::CoordinatorLoadInProgress, message))
        };
        checked.err().or_else(loading).map(|refusal| explain(command, refusal))
    };
    let needs_id = || command.group_id().is_empty().then(|| refuse(command, ErrorCode::InvalidGroupId));
    match command {
        Command::Join(join) => refused(classic::join::validate(join, config)),
        Command::Sync(sync) => refused(classic::sync::validate(sync)),
        Command::Heartbeat(_) | Command::Leave(_) => needs_id(),
        Command::ConsumerHeartbeat(beat) => {
            needs_topics(consumer_group::heartbeat::validate(beat, &config.consumer))
        }
        Command::ShareHeartbeat(beat) => needs_topics(share_group::heartbeat::validate(beat)),
        Command::StreamsHeartbeat(beat) => needs_topics(streams_group::heartbeat::validate(beat)),
        // Plain commits are taken for the empty group id, as they always were.
        Command::OffsetCommit(commit) if commit.transaction.is_some() => needs_id(),
        Command::OffsetCommit(_)
        | Command::ShareState(_)
        | Command::OffsetDelete(_)
        | Command::DeleteGroup(_) => None,
    }
}

/// Whether the request makes its group if that is not there.
pub(super) fn makes_group(command: &Command) -> bool {
    match command {
        Command::Join(join) => join.member_id.is_empty(),
        Command::ConsumerHeartbeat(beat) => beat.member_epoch == JOIN_EPOCH,
        Command::ShareHeartbeat(beat) => beat.member_epoch == JOIN_EPOCH,
        Command::StreamsHeartbeat(beat) => beat.member_epoch == JOIN_EPOCH,
        Command::ShareState(state) => state.change.creates(),
        // A client that is nobody's member uses the group as a simple store.
        Command::OffsetCommit(commit) => commit.generation_id < 0,
        Command::Sync(_)
        | Command::Heartbeat(_)
        | Command::Leave(_)
        | Command::OffsetDelete(_)
        | Command::DeleteGroup(_) => false,
    }
}

/// The reply to a request whose group cannot be made.
pub(super) fn not_made(command: &Command, error: ErrorCode) -> Reply {
    let message = match error {
        ErrorCode::InvalidGroupId => "The group id is too long.",
        _ => "There are too many groups.",
    };
    explain(command, Refusal::new(error, message))
}

/// The reply to a request whose group is not there.
pub(super) fn not_found(command: Command) -> Reply {
    match command {
        Command::Join(_) | Command::Sync(_) | Command::Heartbeat(_) => {
            refuse(&command, ErrorCode::UnknownMemberId)
        }
        Command::Leave(leave) => unknown_members(leave.members),
        // Clients that may be of either protocol know GROUP_ID_NOT_FOUND; the others do not.
        Command::OffsetCommit(ref commit) if !commit.takes_member_epoch => {
            refuse(&command, ErrorCode::IllegalGeneration)
        }
        _ => explain(&command, group_not_found(command.group_id())),
    }
}

/// Handles a request. `durable` is what the log has of the group.
pub(super) fn handle(
    group: &mut LiveGroup,
    durable: Option<&DurableGroup>,
    turn: &mut Turn<'_>,
    token: RequestToken,
    mut command: Command,
) {
    let kind = &mut group.kind;
    let handled = match &mut command {
        Command::Join(command) => join(kind, turn, token, command).map_err(Refused::Code),
        Command::Sync(command) => sync(kind, turn, token, command).map_err(Refused::Code),
        Command::Heartbeat(command) => return heartbeat(kind, turn, token, command),
        Command::Leave(command) => return leave(kind, turn, token, std::mem::take(&mut command.members)),
        Command::ConsumerHeartbeat(command) => {
            consumer_heartbeat(kind, turn, token, command).map_err(Refused::Explained)
        }
        Command::ShareHeartbeat(command) => {
            share_heartbeat(kind, durable, turn, token, command).map_err(Refused::Explained)
        }
        Command::StreamsHeartbeat(command) => {
            streams_heartbeat(kind, turn, token, command).map_err(Refused::Explained)
        }
        Command::ShareState(command) => {
            share_state(kind, durable, turn, token, command).map_err(Refused::Code)
        }
        Command::OffsetCommit(command) => {
            offsets::commit(kind, durable, turn, token, command).map_err(Refused::Code)
        }
        Command::OffsetDelete(command) => {
            offsets::delete(kind, durable, turn, token, command).map_err(Refused::Code)
        }
        Command::DeleteGroup(_) => expire::delete_group(group, durable, turn, token).map_err(Refused::Code),
    };
    match handled {
        Ok(()) => {}
        Err(Refused::Code(error)) => turn.reply(token, refuse(&command, error)),
        Err(Refused::Explained(refusal)) => turn.reply(token, explain(&command, refusal)),
    }
}

/// Why a group refuses a request. Only the newer protocols have a message for the client.
enum Refused {
    Code(ErrorCode),
    Explained(Refusal),
}

fn join(
    kind: &mut GroupKind,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &Join,
) -> Result<(), ErrorCode> {
    let is_empty = kind.is_empty();
    match kind {
        GroupKind::Classic(group) => {
            let known = classic::join::known_member(group, command);
            classic::join::check_memory(command, known, group.memory_bytes(), turn.memory_left())?;
            classic::join::join(group, turn, token, command)
        }
        GroupKind::Consumer(_) | GroupKind::Streams(_) if is_empty => {
            join_as_classic(kind, turn, token, command)
        }
        GroupKind::Consumer(consumer) => {
            consumer.classic_join(turn, token, command).map(|classic| kind.downgrade_to(classic))
        }
        GroupKind::Share(_) | GroupKind::Streams(_) => Err(ErrorCode::InconsistentGroupProtocol),
    }
}

/// Turns a consumer or streams group without members into a classic one, because a classic member joins it.
fn join_as_classic(
    kind: &mut GroupKind,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &Join,
) -> Result<(), ErrorCode> {
    classic::join::check_memory(command, None, kind.memory_bytes(), turn.memory_left())?;
    if !command.member_id.is_empty() {
        return Err(ErrorCode::UnknownMemberId);
    }
    if command.protocol_type.is_empty() || command.protocols.is_empty() {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    let tombstones = kind.tombstones(&turn.group_id).map_err(|_| ErrorCode::UnknownServerError)?;
    kind.drop_soft_state(turn, ErrorCode::RebalanceInProgress);
    turn.append_ahead(tombstones, None);
    let mut group = Box::<ClassicGroup>::default();
    let joined = classic::join::join(&mut group, turn, token, command);
    *kind = GroupKind::Classic(group);
    joined
}

fn sync(
    kind: &mut GroupKind,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &Sync,
) -> Result<(), ErrorCode> {
    match kind {
        GroupKind::Classic(group) => classic::sync::sync(group, turn, token, command),
        GroupKind::Consumer(consumer) => consumer.classic_sync(turn, token, command),
        GroupKind::Share(_) | GroupKind::Streams(_) => Err(ErrorCode::UnknownMemberId),
    }
}

fn heartbeat(kind: &mut GroupKind, turn: &mut Turn<'_>, token: RequestToken, command: &Heartbeat) {
    let error = match kind {
        GroupKind::Classic(group) => classic::heartbeat(group, turn, command),
        GroupKind::Consumer(consumer) => {
            consumer.classic_heartbeat(turn, command).err().unwrap_or(ErrorCode::None)
        }
        GroupKind::Share(_) | GroupKind::Streams(_) => ErrorCode::UnknownMemberId,
    };
    turn.reply(token, Reply::Heartbeat(error));
}

fn leave(kind: &mut GroupKind, turn: &mut Turn<'_>, token: RequestToken, members: Vec<MemberIdentity>) {
    match kind {
        GroupKind::Classic(group) => {
            let reply = classic::leave(group, turn, members);
            turn.reply(token, Reply::Leave(reply));
        }
        GroupKind::Consumer(consumer) => {
            let downgraded = consumer.classic_leave(turn, token, members);
            kind.downgrade_to(downgraded);
        }
        GroupKind::Share(_) | GroupKind::Streams(_) => turn.reply(token, unknown_members(members)),
    }
}

fn consumer_heartbeat(
    kind: &mut GroupKind,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &ConsumerHeartbeat,
) -> Result<(), Refusal> {
    match kind {
        GroupKind::Consumer(consumer) => {
            consumer.heartbeat(turn, token, command).map(|classic| kind.downgrade_to(classic))
        }
        GroupKind::Classic(classic) if command.member_epoch == JOIN_EPOCH => {
            *kind = GroupKind::Consumer(Box::new(LiveConsumer::replacing(classic, turn, token, command)?));
            Ok(())
        }
        _ => Err(group_not_found(&turn.group_id)),
    }
}

fn streams_heartbeat(
    kind: &mut GroupKind,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &StreamsHeartbeat,
) -> Result<(), Refusal> {
    match kind {
        GroupKind::Streams(streams) => streams.heartbeat(turn, token, command),
        // In a group without members, the next member that joins decides the type.
        GroupKind::Classic(classic)
            if command.member_epoch == JOIN_EPOCH && classic.state == GroupState::Empty =>
        {
            *kind = GroupKind::Streams(Box::new(LiveStreams::replacing(classic, turn, token, command)?));
            Ok(())
        }
        _ => Err(not_streams(&turn.group_id)),
    }
}

fn share_heartbeat(
    kind: &mut GroupKind,
    durable: Option<&DurableGroup>,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &ShareHeartbeat,
) -> Result<(), Refusal> {
    match kind {
        GroupKind::Share(share) => share.heartbeat(turn, token, command),
        GroupKind::Classic(classic)
            if command.member_epoch == JOIN_EPOCH && share::may_replace(classic, durable, turn) =>
        {
            let mut share = Box::<LiveShare>::default();
            share.heartbeat(turn, token, command)?;
            *kind = GroupKind::Share(share);
            Ok(())
        }
        _ => Err(not_a_share_group(&turn.group_id)),
    }
}

fn share_state(
    kind: &mut GroupKind,
    durable: Option<&DurableGroup>,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &ShareStateCommand,
) -> Result<(), ErrorCode> {
    match kind {
        GroupKind::Share(share) => share.change_state(turn, token, command, false),
        GroupKind::Classic(classic)
            if command.change.creates() && share::may_replace(classic, durable, turn) =>
        {
            let mut share = Box::<LiveShare>::default();
            share.change_state(turn, token, command, true)?;
            *kind = GroupKind::Share(share);
            Ok(())
        }
        _ => Err(ErrorCode::GroupIdNotFound),
    }
}

fn unknown_members(members: Vec<MemberIdentity>) -> Reply {
    let members = members.into_iter().map(|member| (member, ErrorCode::UnknownMemberId)).collect();
    Reply::Leave(LeaveReply { error: ErrorCode::None, members })
}

/// Refuses a request. Partitions of a commit keep the errors that they have already.
fn refuse(command: &Command, error: ErrorCode) -> Reply {
    match command {
        Command::OffsetCommit(commit) => Reply::OffsetCommit(commit.results(error)),
        other => other.refusal(error),
    }
}

/// Refuses a request, with the message if the reply has a place for one.
fn explain(command: &Command, refusal: Refusal) -> Reply {
    match command {
        Command::ConsumerHeartbeat(_) => Reply::ConsumerHeartbeat(ConsumerHeartbeatReply::refused(refusal)),
        Command::ShareHeartbeat(_) => Reply::ShareHeartbeat(ShareHeartbeatReply::refused(refusal)),
        Command::StreamsHeartbeat(_) => {
            Reply::StreamsHeartbeat(Box::new(StreamsHeartbeatReply::refused(refusal)))
        }
        other => refuse(other, refusal.error),
    }
}
