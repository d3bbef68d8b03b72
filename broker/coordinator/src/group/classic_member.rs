//! Members that use the classic protocol in a consumer group (KIP-848). JoinGroup, SyncGroup, Heartbeat and LeaveGroup use the
//! coordinator's assignment: the generation is the member's epoch, and no member is the leader. To take partitions away or to
//! raise the epoch, the coordinator answers REBALANCE_IN_PROGRESS, and the member joins again with the partitions that it then
//! has.

use std::collections::BTreeSet;

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::classic::{self, CONSUMER_PROTOCOL_TYPE, own_protocols};
use super::command::{Heartbeat, Join, JoinReply, LeaveReply, MemberIdentity, Reply, Sync, SyncReply};
use super::consumer::{Downgraded, LiveConsumer, encode};
use super::migrate::{self, classic_assignment, partitions_by_id, subscription_of};
use super::records::own;
use super::timers::TimerKind;
use super::turn::Turn;
use crate::RequestToken;
use crate::consumer_group::update::{self, Update, Updated, interval_is_over};
use crate::consumer_group::{
    ClassicMetadata, ConsumerGroup, ConsumerMember, MemberMetadata, MemberState, MigrationPolicy, heartbeat,
    reconcile,
};
use crate::memory;

/// Who joins: its id, and the static member whose place it takes.
struct Joiner {
    member_id: Text,
    former_id: Option<Text>,
}

impl LiveConsumer {
    /// A JoinGroup on a consumer group with members. The policy decides whether it may have members of both protocols.
    pub(super) fn classic_join(
        &mut self,
        turn: &mut Turn<'_>,
        token: RequestToken,
        command: &Join,
    ) -> Result<Downgraded, ErrorCode> {
        if !turn.topics_known {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        if turn.config.consumer.migration_policy == MigrationPolicy::Disabled {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let known_by_all =
            |name: &Text| self.group.classic_protocol_count(name) == self.group.classic_count();
        if &*command.protocol_type != CONSUMER_PROTOCOL_TYPE
            || !command.protocols.iter().any(|protocol| known_by_all(&protocol.name))
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let is_anonymous = command.member_id.is_empty() && command.group_instance_id.is_none();
        heartbeat::has_room(
            &self.group,
            &turn.config.consumer,
            &command.member_id,
            command.group_instance_id.as_ref(),
        )
        .map_err(|refusal| refusal.error)?;
        if is_anonymous && command.require_known_member_id {
            // A member with an unknown id can join, so we need not keep this id.
            let member_id = own(&command.new_member_id);
            turn.reply(token, Reply::Join(JoinReply::refused(ErrorCode::MemberIdRequired, member_id)));
            return Ok(None);
        }
        let joiner = joiner(&self.group, command)?;
        if let Some(former_id) = &joiner.former_id {
            let gone = BTreeSet::from([former_id.clone()]);
            let was_new = self.group.members().get(former_id).is_some_and(|member| !member.is_classic());
            if was_new && migrate::downgrades(&self.group, turn.config, &gone) {
                // The last member of the consumer protocol comes back as one of the classic protocol.
                let mut classic =
                    migrate::downgrade(self, turn, &gone, None).map_err(|refusal| refusal.error)?;
                classic::join::add_member(&mut classic, turn, token, command, joiner.member_id);
                return Ok(Some(classic));
            }
        }
        self.update_classic_member(turn, token, command, &joiner).map(|()| None)
    }

    fn update_classic_member(
        &mut self,
        turn: &mut Turn<'_>,
        token: RequestToken,
        command: &Join,
        joiner: &Joiner,
    ) -> Result<(), ErrorCode> {
        let (metadata, owned) = {
            let first = command.protocols.first().map(|protocol| &protocol.metadata);
            let subscription = first.and_then(subscription_of).ok_or(ErrorCode::InconsistentGroupProtocol)?;
            let named = subscription.owned_partitions.iter().map(|one| (&one.topic, &one.partitions));
            let owned = partitions_by_id(turn.topics, named);
            let topics: BTreeSet<Text> = subscription.topics.iter().map(Text::detached).collect();
            (classic_metadata(command, topics, subscription.rack_id.as_ref().map(Text::detached)), owned)
        };
        let Joiner { member_id, former_id } = joiner;
        let members = self.group.members();
        let taken_over =
            former_id.as_ref().and_then(|id| members.get(id)).map(|former| heartbeat::taken_over(former));
        let member = taken_over.as_ref().or_else(|| members.get(member_id).map(|member| &**member));
        let is_changed = member.is_none_or(|member| member.metadata != metadata);
        let told_before = member.map(|member| member.metadata.memory_bytes());
        memory::check(member_id, told_before, metadata.memory_bytes(), turn.memory_left())
            .map_err(|refusal| refusal.error)?;
        let update = Update {
            member_id,
            former_id: former_id.as_ref(),
            member,
            metadata: is_changed.then_some(metadata),
            owned: Some(&owned),
        };
        let Updated { records: decided, member } = self
            .with_context(turn, |context| update::decide(&self.group, context, update))
            .map_err(|refusal| refusal.error)?;
        let records = encode(&turn.group_id, &decided).map_err(|_| ErrorCode::UnknownServerError)?;
        self.apply_decided(turn, &decided, None, true);
        if let Some(former_id) = former_id {
            self.timers.cancel_member(turn, former_id);
        }
        self.arm_session(turn, member_id);
        self.timers.cancel(turn, TimerKind::Rejoin(member_id.clone()));
        let sync_ms = member.metadata.rebalance_timeout_ms;
        self.timers.arm(turn, TimerKind::Resync(member_id.clone()), sync_ms);
        let reply = JoinReply {
            error: ErrorCode::None,
            generation_id: member.current.epoch,
            protocol_type: Some(Text::from_static(CONSUMER_PROTOCOL_TYPE)),
            protocol_name: command.protocols.first().map(|protocol| own(&protocol.name)),
            leader: Text::default(),
            skip_assignment: false,
            member_id: member_id.clone(),
            members: Vec::new(),
        };
        turn.append_ahead(records, Some((token, Reply::Join(reply))));
        Ok(())
    }

    /// A SyncGroup.
    pub(super) fn classic_sync(
        &mut self,
        turn: &mut Turn<'_>,
        token: RequestToken,
        command: &Sync,
    ) -> Result<(), ErrorCode> {
        let instance = command.group_instance_id.as_ref();
        let member = classic_member(&self.group, &command.member_id, instance)?;
        if command.generation_id != member.current.epoch {
            return Err(ErrorCode::IllegalGeneration);
        }
        let protocols = member.metadata.classic.iter().flat_map(|classic| &classic.protocols);
        let knows = |name: &Text| protocols.clone().any(|(known, _)| known == name);
        if command.protocol_type.as_ref().is_some_and(|kind| &**kind != CONSUMER_PROTOCOL_TYPE)
            || command.protocol_name.as_ref().is_some_and(|name| !knows(name))
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        // Who has to let go of partitions first learns which it keeps.
        let lets_go = member.current.state == MemberState::UnrevokedPartitions;
        if !lets_go && self.is_behind(turn, member) {
            self.ask_to_rejoin(turn, &command.member_id);
            return Err(ErrorCode::RebalanceInProgress);
        }
        let protocol_name = protocols.clone().next().map(|(name, _)| name.clone());
        let reply = SyncReply {
            error: ErrorCode::None,
            protocol_type: Some(Text::from_static(CONSUMER_PROTOCOL_TYPE)),
            protocol_name: command.protocol_name.clone().or(protocol_name),
            assignment: classic_assignment(turn.topics, member),
        };
        self.timers.cancel(turn, TimerKind::Resync(command.member_id.clone()));
        self.arm_session(turn, &command.member_id);
        turn.append_ahead(Vec::new(), Some((token, Reply::Sync(reply))));
        Ok(())
    }

    /// A Heartbeat.
    pub(super) fn classic_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        command: &Heartbeat,
    ) -> Result<(), ErrorCode> {
        let instance = command.group_instance_id.as_ref();
        let member = classic_member(&self.group, &command.member_id, instance)?;
        if command.generation_id != member.current.epoch {
            return Err(ErrorCode::IllegalGeneration);
        }
        let rejoins = match member.current.state {
            MemberState::UnrevokedPartitions => true,
            MemberState::UnreleasedPartitions
                if reconcile::can_go_on(&self.group, &command.member_id, member) =>
            {
                true
            }
            _ => self.is_behind(turn, member),
        };
        self.arm_session(turn, &command.member_id);
        if rejoins {
            self.ask_to_rejoin(turn, &command.member_id);
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// A LeaveGroup. An administrator removes static members of both protocols.
    pub(super) fn classic_leave(
        &mut self,
        turn: &mut Turn<'_>,
        token: RequestToken,
        leaving: Vec<MemberIdentity>,
    ) -> Downgraded {
        let mut gone = BTreeSet::new();
        let mut members = Vec::with_capacity(leaving.len());
        for identity in leaving {
            let found = leaver(&self.group, &identity, &gone);
            let error = found.as_ref().err().copied().unwrap_or(ErrorCode::None);
            gone.extend(found);
            members.push((identity, error));
        }
        let reply = Reply::Leave(LeaveReply { error: ErrorCode::None, members });
        if gone.is_empty() {
            turn.reply(token, reply);
            return None;
        }
        self.remove_members(turn, &gone, Some((token, reply))).unwrap_or_else(|refusal| {
            turn.reply(token, Reply::Leave(LeaveReply { error: refusal.error, members: Vec::new() }));
            None
        })
    }

    /// The group has moved on, and joining again would bring the member to a newer epoch.
    fn is_behind(&self, turn: &Turn<'_>, member: &ConsumerMember) -> bool {
        let may_assign = self.with_context(turn, |context| interval_is_over(&self.group, context));
        self.group.target_epoch > member.current.epoch
            || (self.group.epoch > member.current.epoch && may_assign)
    }

    /// The member has its rebalance timeout to join again.
    fn ask_to_rejoin(&mut self, turn: &mut Turn<'_>, member_id: &Text) {
        let timeout_ms =
            self.group.members().get(member_id).map_or(0, |member| member.metadata.rebalance_timeout_ms);
        let kind = TimerKind::Rejoin(member_id.clone());
        if !self.timers.is_armed(&kind) {
            self.timers.arm(turn, kind, timeout_ms);
        }
    }
}

/// Who joins, by the rules of static membership (KIP-345). A dynamic member's id is taken as it is.
fn joiner(group: &ConsumerGroup, command: &Join) -> Result<Joiner, ErrorCode> {
    let holder = command.group_instance_id.as_ref().map(|instance| group.static_member(instance));
    if command.member_id.is_empty() {
        let former_id = holder.flatten().cloned();
        return Ok(Joiner { member_id: own(&command.new_member_id), former_id });
    }
    match holder {
        Some(None) => Err(ErrorCode::UnknownMemberId),
        Some(Some(holder)) if *holder != command.member_id => Err(ErrorCode::FencedInstanceId),
        _ => Ok(Joiner { member_id: own(&command.member_id), former_id: None }),
    }
}

fn classic_metadata(command: &Join, topics: BTreeSet<Text>, rack_id: Option<Text>) -> MemberMetadata {
    let protocols = own_protocols(&command.protocols).into_iter();
    MemberMetadata {
        instance_id: command.group_instance_id.as_ref().map(own),
        rack_id,
        client_id: own(&command.client_id),
        client_host: own(&command.client_host),
        topics,
        regex: None,
        rebalance_timeout_ms: command.rebalance_timeout_ms,
        server_assignor: None,
        classic: Some(ClassicMetadata {
            session_timeout_ms: command.session_timeout_ms,
            protocols: protocols.map(|protocol| (protocol.name, protocol.metadata)).collect(),
        }),
    }
}

/// The member, if it is one and of the classic protocol.
fn classic_member<'a>(
    group: &'a ConsumerGroup,
    member_id: &Text,
    instance: Option<&Text>,
) -> Result<&'a ConsumerMember, ErrorCode> {
    if let Some(instance) = instance {
        match group.static_member(instance) {
            None => return Err(ErrorCode::UnknownMemberId),
            Some(holder) if holder != member_id => return Err(ErrorCode::FencedInstanceId),
            Some(_) => {}
        }
    }
    let member = group.members().get(member_id).filter(|member| member.is_classic());
    member.map(|member| &**member).ok_or(ErrorCode::UnknownMemberId)
}

/// The id of a member that is to leave.
fn leaver(
    group: &ConsumerGroup,
    identity: &MemberIdentity,
    gone: &BTreeSet<Text>,
) -> Result<Text, ErrorCode> {
    let instance = identity.group_instance_id.as_ref();
    let member_id = if identity.member_id.is_empty() {
        let holder = instance.and_then(|instance| group.static_member(instance));
        holder.cloned().ok_or(ErrorCode::UnknownMemberId)?
    } else {
        classic_member(group, &identity.member_id, instance)?;
        own(&identity.member_id)
    };
    if gone.contains(&member_id) { Err(ErrorCode::UnknownMemberId) } else { Ok(member_id) }
}
