//! Handles StreamsGroupHeartbeat (KIP-1071): checks the request and decides what changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::command::{Status, StatusCode, StreamsHeartbeat, StreamsHeartbeatReply};
use super::configure::Configured;
use super::reconcile::is_subset;
use super::state::{
    AssignedTasks, CurrentTasks, StreamsGroup, StreamsMember, StreamsMemberMetadata, StreamsRecord,
    TaskOffsets, TaskSet,
};
use super::topology::Topology;
use super::update::{self, Context, Update, Updated};
use super::{MEMBER_ID_BYTES_MAX, TASK_OFFSETS_PER_MEMBER_MAX};
use crate::consumer_group::heartbeat::{fenced_instance, unknown_instance, unreleased_instance};
use crate::consumer_group::{JOIN_EPOCH, LEAVE_STATIC_EPOCH, MemberState, Refusal};
use crate::limits::{MEMBER_TEXTS_BYTES_MAX, MEMBERS_PER_GROUP_MAX};
use crate::memory;

/// What follows from a heartbeat.
#[derive(Debug)]
pub(crate) struct Decision {
    pub(crate) records: Vec<StreamsRecord>,
    pub(crate) reply: StreamsHeartbeatReply,
    /// The topology beside the topics there are now, where it was looked at.
    pub(crate) configured: Option<Arc<Configured>>,
    /// What the member's endpoint answers for is not what it was before.
    pub(crate) moves_endpoint: bool,
    /// The static member whose place it takes.
    pub(crate) gone: Option<Text>,
    /// The first members of the group wait for more.
    pub(crate) starts_delay: bool,
}

/// What is wrong with a request whatever the group.
pub(crate) fn validate(command: &StreamsHeartbeat) -> Result<(), Refusal> {
    let invalid = |message: &str| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    for offsets in [&command.task_offsets, &command.task_end_offsets].into_iter().flatten() {
        if let Err(refusal) = offsets {
            return Err(refusal.clone());
        }
    }
    if command.has_patterns {
        return invalid("Regular expressions for source topics are not supported yet.");
    }
    if command.member_id.is_empty() {
        return invalid("MemberId can't be empty.");
    }
    if command.group_id.is_empty() {
        return invalid("GroupId can't be empty.");
    }
    if command.instance_id.as_ref().is_some_and(|instance| instance.is_empty()) {
        return invalid("InstanceId can't be empty.");
    }
    if command.rack_id.as_ref().is_some_and(|rack| rack.is_empty()) {
        return invalid("RackId can't be empty.");
    }
    if command.owns_in_part {
        return invalid("If one task-type is non-null, all must be non-null.");
    }
    if command.member_epoch == JOIN_EPOCH {
        validate_join(command)?;
    } else if command.member_epoch == LEAVE_STATIC_EPOCH && command.instance_id.is_none() {
        return invalid("InstanceId can't be null.");
    } else if command.member_epoch < LEAVE_STATIC_EPOCH {
        return invalid("MemberEpoch must be greater than or equal to -2.");
    } else if command.topology.is_some() {
        return invalid("Topology can only be provided when (re-)joining.");
    }
    if command.process_id.iter().chain([&command.member_id]).any(|id| id.len() > MEMBER_ID_BYTES_MAX) {
        return invalid("MemberId or ProcessId is too long.");
    }
    if texts_bytes(command) > MEMBER_TEXTS_BYTES_MAX {
        return invalid("The member's metadata is too long.");
    }
    Ok(())
}

fn validate_join(command: &StreamsHeartbeat) -> Result<(), Refusal> {
    let invalid = |message: &str| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    if command.rebalance_timeout_ms.is_none() {
        return invalid("RebalanceTimeoutMs must be provided in first request.");
    }
    if command.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
        return invalid("ActiveTasks, StandbyTasks and WarmupTasks must be empty when (re-)joining.");
    }
    let topology = match &command.topology {
        None => return invalid("Topology must be non-null when (re-)joining."),
        Some(Err(refusal)) => return Err(refusal.clone()),
        Some(Ok(topology)) => topology,
    };
    if topology.epoch < 0 {
        let message = "The epoch of a topology can't be negative.";
        return Err(Refusal::new(ErrorCode::StreamsInvalidTopologyEpoch, message));
    }
    if !topology.is_bounded() {
        return Err(Refusal::new(ErrorCode::StreamsInvalidTopology, "The topology is too large."));
    }
    let mut changelogs =
        topology.subtopologies.values().flat_map(|subtopology| &subtopology.state_changelog_topics);
    if let Some((name, topic)) = changelogs.find(|(_, topic)| topic.partitions != 0) {
        let message = format!(
            "Changelog topic {name} must have an undefined partition count, but it is set to {}.",
            topic.partitions
        );
        return Err(Refusal::new(ErrorCode::StreamsInvalidTopology, message));
    }
    let mut repartitioned =
        topology.subtopologies.values().flat_map(|subtopology| &subtopology.repartition_source_topics);
    if let Some((name, _)) = repartitioned.find(|(_, topic)| topic.partitions < 0) {
        let message = format!("Repartition topic {name} has a negative partition count.");
        return Err(Refusal::new(ErrorCode::StreamsInvalidTopology, message));
    }
    Ok(())
}

/// Of a member alone: the topology, of which a group keeps one, has bounds of its own.
fn texts_bytes(command: &StreamsHeartbeat) -> usize {
    let optional = [&command.instance_id, &command.rack_id, &command.process_id].into_iter().flatten();
    let tags = command.client_tags.iter().flatten().flat_map(|(key, value)| [key, value]);
    let host = command.user_endpoint.iter().map(|endpoint| &endpoint.host);
    let always = [&command.member_id, &command.client_id];
    optional.chain(tags).chain(host).chain(always).map(|text| text.len()).sum()
}

/// Decides a valid heartbeat that does not leave.
pub(crate) fn decide(
    group: &StreamsGroup,
    context: &Context<'_>,
    command: &StreamsHeartbeat,
) -> Result<Decision, Refusal> {
    let joins = command.member_epoch == JOIN_EPOCH;
    let member_id = command.member_id.detached();
    if joins {
        has_room(group, context, &member_id, command.instance_id.as_ref())?;
    }
    let (found, former_id) = find_member(group, command, &member_id)?;
    let replaced =
        former_id.and_then(|former_id| group.members().get(former_id)).map(|former| taken_over(former));
    let member = replaced.as_ref().or(found);
    let told = told(member.map(|member| &member.metadata), command, joins);
    let new_topology = new_topology(group, command)?;
    let before = member.map(|member| &member.metadata);
    let metadata = told.as_ref().or(before);
    let tells = metadata.map_or(0, StreamsMemberMetadata::memory_bytes)
        + new_topology.as_ref().map_or(0, |topology| topology.memory_bytes());
    let told_before = before.map(StreamsMemberMetadata::memory_bytes);
    memory::check(&member_id, told_before, tells, context.memory_left)?;
    let topology_epoch = metadata.map_or(0, |metadata| metadata.topology_epoch);
    let endpoint = metadata.and_then(|metadata| metadata.user_endpoint.as_ref());
    let changes_endpoint = endpoint != before.and_then(|before| before.user_endpoint.as_ref());
    let has_endpoint = endpoint.is_some();
    let missing_tags = metadata
        .filter(|_| command.knows_client_tags)
        .and_then(|metadata| missing_tags(&context.config.rack_tags, metadata));
    let is_as_before = told.is_none() && new_topology.is_none() && former_id.is_none();
    let settled = is_as_before && is_settled(group, context, member);
    let updated = if settled {
        Updated::default()
    } else {
        let offsets = command.task_offsets.as_ref().and_then(|offsets| offsets.as_ref().ok());
        let owned = command.owned.as_ref();
        let update = Update { member_id: &member_id, former_id, member, told, new_topology, owned, offsets };
        update::decide(group, context, update)?
    };
    let nothing = CurrentTasks::default();
    let before = member.map_or(&nothing, |member| &member.current);
    let after = updated.current.as_ref().unwrap_or(before);
    let moved = member.is_none() || after.assigned != before.assigned;
    // Who was not told or did not hear what it has.
    let asks = command.member_epoch != before.epoch
        || (command.rebalance_timeout_ms.is_some() && command.owned.is_some());
    let configured = updated.configured.as_ref().or(context.configured);
    let mut status = Vec::new();
    status.extend(stale(group, topology_epoch));
    status.extend(updated.delayed);
    status.extend(configured.and_then(|configured| configured.problem.clone()));
    status.extend(missing_tags);
    let reply = StreamsHeartbeatReply {
        heartbeat_interval_ms: context.config.heartbeat_interval_ms,
        acceptable_recovery_lag: context.config.acceptable_recovery_lag,
        task_offset_interval_ms: context.config.task_offset_interval_ms,
        status,
        tasks: (joins || asks || moved).then(|| after.assigned.tasks()),
        missing: configured.map(|configured| configured.missing.clone()).unwrap_or_default(),
        ..StreamsHeartbeatReply::of(member_id, after.epoch)
    };
    Ok(Decision {
        records: updated.records,
        reply,
        configured: updated.configured,
        moves_endpoint: changes_endpoint || (moved && has_endpoint),
        gone: former_id.cloned(),
        starts_delay: updated.starts_delay,
    })
}

/// Nothing of the group or the member can move.
fn is_settled(group: &StreamsGroup, context: &Context<'_>, member: Option<&StreamsMember>) -> bool {
    let there = member.is_some_and(|member| {
        member.current.state == MemberState::Stable && member.current.epoch == group.target_epoch
    });
    there
        && group.head.epoch == group.target_epoch
        && !context.look_at_topics
        && update::has_configs(group, context)
}

/// Decides a valid heartbeat that leaves. Gives the record of a static member that will be back; `None`: the member leaves for good.
pub(crate) fn leave(
    group: &StreamsGroup,
    command: &StreamsHeartbeat,
) -> Result<Option<StreamsRecord>, Refusal> {
    if let Some(instance) = &command.instance_id {
        match group.static_member(instance) {
            None => return Err(unknown_instance(instance)),
            Some(holder) if *holder != command.member_id => return Err(fenced_instance(instance)),
            Some(_) => {}
        }
    }
    let Some((member_id, member)) = group.members().get_key_value(&command.member_id) else {
        return Err(Refusal::unknown_member(&command.member_id));
    };
    if command.member_epoch != LEAVE_STATIC_EPOCH {
        return Ok(None);
    }
    // It keeps its tasks, except those that it had to give up. Its session timeout continues.
    let current = CurrentTasks {
        epoch: LEAVE_STATIC_EPOCH,
        revoking: AssignedTasks::default(),
        ..member.current.clone()
    };
    Ok(Some(StreamsRecord::Current(member_id.clone(), Some(current))))
}

/// What a static member that comes back takes over from its former self.
fn taken_over(former: &StreamsMember) -> StreamsMember {
    let current = CurrentTasks {
        epoch: JOIN_EPOCH,
        previous_epoch: JOIN_EPOCH,
        state: MemberState::Stable,
        assigned: former.current.assigned.clone(),
        revoking: AssignedTasks::default(),
    };
    StreamsMember { metadata: former.metadata.clone(), current }
}

/// Offsets of tasks that the topology has. A member may tell of any number of others.
pub(crate) fn known_offsets(configured: &Configured, told: &TaskOffsets) -> TaskOffsets {
    let mut known = TaskOffsets::new();
    let each =
        told.iter().flat_map(|(id, offsets)| offsets.iter().map(move |(task, offset)| (id, task, offset)));
    let is_known = |(id, task, _): &(&Text, &i32, &i64)| {
        configured.tasks.get(*id).is_some_and(|tasks| (0..tasks.count).contains(*task))
    };
    for (id, task, offset) in each.filter(is_known).take(TASK_OFFSETS_PER_MEMBER_MAX) {
        known.entry(id.clone()).or_default().insert(*task, *offset);
    }
    known
}

fn missing_tags(needed: &[Text], metadata: &StreamsMemberMetadata) -> Option<Status> {
    let is_missing = |tag: &&Text| !metadata.client_tags.contains_key(*tag);
    let missing: Vec<&str> = needed.iter().filter(is_missing).map(|tag| &**tag).collect();
    if missing.is_empty() {
        return None;
    }
    let detail = format!(
        "The group needs client tags that this member does not have: {}. Set client.tag.NAME in the Streams application.",
        missing.join(", ")
    );
    Some(Status { code: StatusCode::MissingClientTags, detail: Text::from(detail) })
}

/// Whether `group.streams.max.size` lets the member in. A static member that comes back has its place.
fn has_room(
    group: &StreamsGroup,
    context: &Context<'_>,
    member_id: &Text,
    instance: Option<&Text>,
) -> Result<(), Refusal> {
    let most = context.config.group_size_max.min(MEMBERS_PER_GROUP_MAX);
    let is_member = group.members().contains_key(member_id)
        || instance.is_some_and(|instance| group.static_member(instance).is_some());
    if is_member || group.members().len() < most {
        return Ok(());
    }
    let message = format!("The streams group has reached its maximum capacity of {most} members.");
    Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message))
}

/// The member that the heartbeat is of, if there is one, or the static member whose place it takes.
fn find_member<'a>(
    group: &'a StreamsGroup,
    command: &StreamsHeartbeat,
    member_id: &Text,
) -> Result<(Option<&'a StreamsMember>, Option<&'a Text>), Refusal> {
    let joins = command.member_epoch == JOIN_EPOCH;
    if let Some(instance) = &command.instance_id {
        match group.static_member(instance) {
            None if !joins => return Err(unknown_instance(instance)),
            Some(holder) if holder != member_id => {
                if !joins {
                    return Err(fenced_instance(instance));
                }
                let holds = |member: &StreamsMember| member.current.epoch != LEAVE_STATIC_EPOCH;
                if group.members().get(holder).is_some_and(|former| holds(former)) {
                    return Err(unreleased_instance(instance));
                }
                return Ok((None, Some(holder)));
            }
            _ => {}
        }
    }
    let Some(member) = group.members().get(member_id) else {
        return if joins { Ok((None, None)) } else { Err(Refusal::unknown_member(member_id)) };
    };
    check_epoch(member, command)?;
    Ok((Some(member), None))
}

/// Accepts the member's current epoch. Also accepts the previous one if the member has nothing that it should not have now, because
/// the answer with the new epoch may have been lost. Joining again is always allowed.
fn check_epoch(member: &StreamsMember, command: &StreamsHeartbeat) -> Result<(), Refusal> {
    let current = &member.current;
    if command.member_epoch == JOIN_EPOCH || command.member_epoch == current.epoch {
        return Ok(());
    }
    let has_no_more = command.owned.as_ref().is_some_and(|owned| is_subset(owned, &current.assigned));
    if command.member_epoch == current.previous_epoch && has_no_more {
        return Ok(());
    }
    let compared = if command.member_epoch > current.epoch { "greater" } else { "smaller" };
    let message = format!(
        "The streams group member has a {compared} member epoch ({}) than the one known by the group coordinator \
         ({}). The member must abandon all its partitions and rejoin.",
        command.member_epoch, current.epoch
    );
    Err(Refusal::new(ErrorCode::FencedMemberEpoch, message))
}

/// The topology that the group gets. It keeps the one it has; a member with an older one is told so.
fn new_topology(group: &StreamsGroup, command: &StreamsHeartbeat) -> Result<Option<Arc<Topology>>, Refusal> {
    match (&command.topology, group.topology()) {
        (Some(Ok(told)), None) => Ok(Some(Arc::new(told.clone()))),
        (Some(Ok(told)), Some(known)) if told.epoch >= known.epoch && *told != **known => {
            Err(Refusal::new(ErrorCode::InvalidRequest, "Topology updates are not supported yet."))
        }
        (_, Some(_)) => Ok(None),
        // Only a damaged log has members without a topology: they have to send it again.
        (_, None) => {
            let message =
                "The group's topology is not known. The member must abandon all its tasks and rejoin.";
            Err(Refusal::new(ErrorCode::FencedMemberEpoch, message))
        }
    }
}

fn stale(group: &StreamsGroup, topology_epoch: i32) -> Option<Status> {
    let known = group.topology()?.epoch;
    let detail =
        format!("The member's topology epoch {topology_epoch} is behind the group's topology epoch {known}.");
    (topology_epoch < known).then(|| Status { code: StatusCode::StaleTopology, detail: Text::from(detail) })
}

/// Most heartbeats: nothing is copied for them.
fn says_nothing_new(before: &StreamsMemberMetadata, command: &StreamsHeartbeat, joins: bool) -> bool {
    let as_before = |told: &Option<Text>, known: Option<&Text>| told.is_none() || told.as_ref() == known;
    command.topology.is_none()
        && command.rebalance_timeout_ms.is_none_or(|timeout_ms| timeout_ms == before.rebalance_timeout_ms)
        && as_before(&command.instance_id, before.instance_id.as_ref())
        && as_before(&command.rack_id, before.rack_id.as_ref())
        && as_before(&command.process_id, Some(&before.process_id))
        && ((!joins && command.user_endpoint.is_none()) || command.user_endpoint == before.user_endpoint)
        && command.client_tags.as_ref().is_none_or(|tags| *tags == before.client_tags)
        && command.client_id == before.client_id
        && command.client_host == before.client_host
}

/// What the member told, if that is new.
fn told(
    before: Option<&StreamsMemberMetadata>,
    command: &StreamsHeartbeat,
    joins: bool,
) -> Option<StreamsMemberMetadata> {
    if before.is_some_and(|before| says_nothing_new(before, command, joins)) {
        return None;
    }
    let mut metadata = before.cloned().unwrap_or_default();
    if let Some(instance) = &command.instance_id {
        metadata.instance_id = Some(instance.detached());
    }
    if let Some(rack) = &command.rack_id {
        metadata.rack_id = Some(rack.detached());
    }
    if let Some(timeout_ms) = command.rebalance_timeout_ms {
        metadata.rebalance_timeout_ms = timeout_ms;
    }
    if let Some(Ok(topology)) = &command.topology {
        metadata.topology_epoch = topology.epoch;
    }
    if let Some(process_id) = &command.process_id {
        metadata.process_id = process_id.detached();
    }
    // Who joins without an endpoint has none any more.
    if joins || command.user_endpoint.is_some() {
        metadata.user_endpoint.clone_from(&command.user_endpoint);
    }
    if let Some(tags) = &command.client_tags {
        metadata.client_tags.clone_from(tags);
    }
    if joins || metadata.client_id != command.client_id || metadata.client_host != command.client_host {
        metadata.client_id = command.client_id.detached();
        metadata.client_host = command.client_host.detached();
    }
    (before != Some(&metadata)).then_some(metadata)
}

/// What a member says that it has is of the topology.
pub(crate) fn check_tasks(configured: &Configured, owned: Option<&TaskSet>) -> Result<(), Refusal> {
    let Some(owned) = owned else { return Ok(()) };
    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    let check = |tasks: &BTreeMap<Text, BTreeSet<i32>>| {
        for (id, numbers) in tasks {
            let Some(known) = configured.tasks.get(id) else {
                return invalid(format!("Subtopology {id} does not exist in the topology."));
            };
            if let Some(number) = numbers.iter().find(|number| !(0..known.count).contains(*number)) {
                return invalid(format!(
                    "Task {number} for subtopology {id} is invalid. Number of tasks for this subtopology: {}",
                    known.count
                ));
            }
        }
        Ok(())
    };
    [&owned.active, &owned.standby, &owned.warmup].into_iter().try_for_each(check)
}
