//! Changes the protocol of a group that has members (KIP-848). A classic group of consumers becomes a consumer group when a
//! member with the new protocol joins, and a classic group again when the last such member leaves. In a group without members,
//! the next member that joins decides the type. Offsets stay.
//!
//! One batch removes the old type from the log and adds the new one, so a crash never leaves both.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::persisted::{
    self, CONSUMER_PROTOCOL_ITEMS_MAX, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    consumer_protocol_assignment,
};
use ottla_wire::text::Text;

use super::appends::Answer;
use super::classic::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, GroupState, Member};
use super::command::Protocol;
use super::config::GroupConfig;
use super::consumer::{LiveConsumer, encode, group_not_found, not_encoded};
use super::records;
use super::timers::Deadline;
use super::turn::Turn;
use crate::CoordinatorRecord;
use crate::consumer_group::{
    Assigned, ClassicMetadata, ConsumerGroup, ConsumerMember, ConsumerRecord, CurrentAssignment,
    MemberMetadata, MemberState, Partitions, Refusal, TopicsView,
};
use crate::memory;

/// The newest version of the consumers' own protocol.
const CONSUMER_PROTOCOL_VERSION_MAX: i16 = 3;

/// What a classic consumer tells in its metadata of a way of assignment.
pub(super) fn subscription_of(metadata: &Bytes) -> Option<ConsumerProtocolSubscription> {
    persisted::decode_consumer_protocol(metadata).ok()
}

/// Names to ids; topics that are gone, and partitions that do not exist, are left out.
pub(super) fn partitions_by_id<'a>(
    topics: &TopicsView,
    named: impl Iterator<Item = (&'a Text, &'a Vec<i32>)>,
) -> Partitions {
    let mut partitions = Partitions::new();
    for (name, numbers) in named {
        if let Some(topic) = topics.by_name(name) {
            partitions
                .entry(topic.id)
                .or_default()
                .extend(numbers.iter().filter(|number| (0..topic.partitions).contains(number)));
        }
    }
    partitions
}

/// What a member may use, as a classic consumer understands it, in the version of its own metadata.
pub(super) fn classic_assignment(topics: &TopicsView, member: &ConsumerMember) -> Bytes {
    let classic = member.metadata.classic.as_ref();
    let metadata = classic.and_then(|classic| classic.protocols.first()).map(|(_, metadata)| metadata);
    let version = metadata.and_then(|metadata| persisted::prefix(metadata).ok()).unwrap_or(0);
    let partitions = member.current.assigned.iter().filter_map(|(topic, numbers)| {
        let topic = topics.by_id(*topic)?;
        Some(consumer_protocol_assignment::AssignedPartition {
            topic: topic.name.clone(),
            partitions: numbers.keys().copied().collect(),
        })
    });
    let assignment =
        ConsumerProtocolAssignment { assigned_partitions: partitions.collect(), user_data: None };
    let version = version.clamp(0, CONSUMER_PROTOCOL_VERSION_MAX);
    persisted::encode_value(&assignment, version).unwrap_or_default()
}

/// The consumer group that a classic one becomes for a member that joins it, with the records of that.
pub(super) fn upgrade(
    group: &ClassicGroup,
    turn: &Turn<'_>,
) -> Result<(ConsumerGroup, Vec<CoordinatorRecord>), Refusal> {
    let mut converted = classic_tombstone(group, turn)?;
    let mut consumer = ConsumerGroup::default();
    if group.state != GroupState::Empty {
        let upgraded = upgraded(group, turn)?;
        converted.extend(encode(&turn.group_id, &upgraded).map_err(|_| not_encoded())?);
        for record in upgraded {
            consumer.apply(record);
        }
    }
    Ok((consumer, converted))
}

/// A classic group with members as the records of a consumer group.
fn upgraded(group: &ClassicGroup, turn: &Turn<'_>) -> Result<Vec<ConsumerRecord>, Refusal> {
    let may_upgrade = turn.config.consumer.migration_policy.upgrades() && group.is_of_consumers();
    if !may_upgrade {
        return Err(group_not_found(&turn.group_id));
    }
    if group.members.len() > turn.config.consumer.group_size_max {
        let message = "The classic group has more members than a consumer group may have.";
        return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message));
    }
    let mut records = vec![ConsumerRecord::Group(Some((group.generation, 0)))];
    let (mut partitions_count, mut needed_bytes) = (0, 0);
    // Members that never completed a join do not know their id: they join again.
    for member in group.members.values().filter(|member| !member.is_new) {
        let (metadata, assigned) =
            upgraded_member(group, turn, member).ok_or_else(|| group_not_found(&turn.group_id))?;
        // The leader of a classic group can give every partition to every member.
        let count: usize = assigned.values().map(BTreeSet::len).sum();
        partitions_count += count;
        needed_bytes += count * memory::ASSIGNED_BYTES + memory::of_all(&metadata.topics);
        if partitions_count > CONSUMER_PROTOCOL_ITEMS_MAX {
            let message = "The classic group has too many assigned partitions to change its protocol while it has members.";
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message));
        }
        if needed_bytes > turn.memory_left() {
            return Err(memory::used_up());
        }
        let epochs = |numbers: &BTreeSet<i32>| -> BTreeMap<i32, i32> {
            numbers.iter().map(|number| (*number, group.generation)).collect()
        };
        let current = CurrentAssignment {
            epoch: group.generation,
            previous_epoch: group.generation,
            state: MemberState::Stable,
            assigned: assigned.iter().map(|(topic, numbers)| (*topic, epochs(numbers))).collect(),
            revoking: Assigned::new(),
        };
        let id = &member.member_id;
        records.push(ConsumerRecord::Member(id.clone(), Some(metadata)));
        records.push(ConsumerRecord::Target(id.clone(), Some(assigned)));
        records.push(ConsumerRecord::Current(id.clone(), Some(current)));
    }
    records.push(ConsumerRecord::TargetEpoch(Some((group.generation, 0))));
    Ok(records)
}

fn upgraded_member(
    group: &ClassicGroup,
    turn: &Turn<'_>,
    member: &Member,
) -> Option<(MemberMetadata, Partitions)> {
    let chosen = member.protocols.iter().find(|known| Some(&known.name) == group.protocol_name.as_ref());
    let subscription = subscription_of(&chosen.or(member.protocols.first())?.metadata)?;
    let assigned = if member.assignment.is_empty() {
        Partitions::new()
    } else {
        let assignment: ConsumerProtocolAssignment =
            persisted::decode_consumer_protocol(&member.assignment).ok()?;
        let named = assignment.assigned_partitions.iter().map(|one| (&one.topic, &one.partitions));
        partitions_by_id(turn.topics, named)
    };
    let protocols = member.protocols.iter().map(|known| (known.name.clone(), known.metadata.clone()));
    let metadata = MemberMetadata {
        instance_id: member.group_instance_id.clone(),
        rack_id: subscription.rack_id.as_ref().map(Text::detached),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: subscription.topics.iter().map(Text::detached).collect(),
        regex: None,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        server_assignor: None,
        classic: Some(ClassicMetadata {
            session_timeout_ms: member.session_timeout_ms,
            protocols: protocols.collect(),
        }),
    };
    Some((metadata, assigned))
}

/// Whether the group is one of the classic protocol again once these are gone.
pub(super) fn downgrades(group: &ConsumerGroup, config: &GroupConfig, gone: &BTreeSet<Text>) -> bool {
    let members = group.members();
    let gone = gone.iter().filter_map(|member_id| members.get(member_id));
    let left = members.len() - gone.clone().count();
    let classic_gone = gone.filter(|member| member.is_classic()).count();
    config.consumer.migration_policy.downgrades()
        && left > 0
        && left <= config.group_size_max
        && group.classic_count().saturating_sub(classic_gone) == left
}

/// The classic group of the members that are left. They have what they had; the caller has them join again, and puts the new group in
/// the place of the old one.
pub(super) fn downgrade(
    consumer: &mut LiveConsumer,
    turn: &mut Turn<'_>,
    gone: &BTreeSet<Text>,
    answer: Option<Answer>,
) -> Result<Box<ClassicGroup>, Refusal> {
    let mut converted = consumer.tombstones(&turn.group_id).map_err(|_| not_encoded())?;
    let mut classic = Box::<ClassicGroup>::default();
    classic.protocol_type = Some(Text::from_static(CONSUMER_PROTOCOL_TYPE));
    classic.generation = consumer.group.epoch;
    let left = consumer.group.members().iter().filter(|(member_id, _)| !gone.contains(*member_id));
    for (member_id, member) in left {
        let assignment = classic_assignment(turn.topics, member);
        classic.insert(downgraded_member(member_id, member, assignment));
    }
    classic.protocol_name = classic.select_protocol();
    classic.subscribed_topics = classic.compute_subscribed_topics();
    classic.transition(GroupState::Stable, turn.now.wall_ms);
    let metadata = classic.to_metadata(|member| member.assignment.clone());
    converted.push(records::group(&turn.group_id, &metadata).map_err(|_| not_encoded())?);
    consumer.timers.cancel_all(turn);
    turn.append_ahead(converted, answer);
    classic.reschedule_all_sessions(turn);
    Ok(classic)
}

/// What takes a classic group out of the log, if it may be in it.
pub(super) fn classic_tombstone(
    group: &ClassicGroup,
    turn: &Turn<'_>,
) -> Result<Vec<CoordinatorRecord>, Refusal> {
    // Generations are logged; a group that has none may still have one on its way.
    let logged = group.generation > 0 || group.protocol_type.is_some() || !turn.in_flight().is_empty();
    let tombstone = logged.then(|| records::group_tombstone(&turn.group_id)).transpose();
    Ok(tombstone.map_err(|_| not_encoded())?.into_iter().collect())
}

fn downgraded_member(member_id: &Text, member: &ConsumerMember, assignment: Bytes) -> Member {
    let classic = member.metadata.classic.as_ref();
    let protocol =
        |(name, metadata): &(Text, Bytes)| Protocol { name: name.clone(), metadata: metadata.clone() };
    Member {
        member_id: member_id.clone(),
        group_instance_id: member.metadata.instance_id.clone(),
        client_id: member.metadata.client_id.clone(),
        client_host: member.metadata.client_host.clone(),
        rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
        session_timeout_ms: classic.map_or(0, |classic| classic.session_timeout_ms),
        protocols: classic.into_iter().flat_map(|classic| &classic.protocols).map(protocol).collect(),
        assignment,
        awaiting_join: None,
        awaiting_sync: None,
        is_new: false,
        session: Deadline::default(),
    }
}
