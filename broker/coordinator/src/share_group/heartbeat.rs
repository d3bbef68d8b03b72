//! Handles ShareGroupHeartbeat (KIP-932): checks the request and decides what changes.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use uuid::Uuid;

use super::assignor;
use super::command::{ShareGroupConfig, ShareHeartbeat, ShareHeartbeatReply, ShareOverrides};
use super::offsets;
use super::state::{ShareCurrent, ShareGroup, ShareMember, ShareMetadata, ShareRecord};
use crate::consumer_group::{
    JOIN_EPOCH, LEAVE_EPOCH, NEVER_ASSIGNED_MS, Partitions, Refusal, TopicsView, UNKNOWN_HASH, metadata_hash,
};
use crate::limits::{MEMBER_TEXTS_BYTES_MAX, MEMBERS_PER_GROUP_MAX};
use crate::memory::{self, Reserved};

/// The topics of each member, added up. A heartbeat that changes the group looks at each of these pairs, and the other groups of the
/// coordinator wait.
pub(super) const SUBSCRIBED_PAIRS_MAX: usize = 250_000;

/// What a decision goes by beside the group.
pub(crate) struct ShareContext<'a> {
    pub(crate) config: &'a ShareGroupConfig,
    pub(crate) overrides: ShareOverrides,
    pub(crate) topics: &'a TopicsView,
    /// The topics, or the share-partitions that are kept, may have changed since the group last looked at them.
    pub(crate) look_at_topics: bool,
    /// Milliseconds since the Unix epoch.
    pub(crate) wall_ms: i64,
    /// Bytes that members may need beside what they need now.
    pub(crate) memory_left: usize,
    /// The partitions that count already.
    pub(crate) reserved: Reserved,
}

impl ShareContext<'_> {
    fn heartbeat_interval_ms(&self) -> i32 {
        self.overrides.heartbeat_interval_ms.unwrap_or(self.config.heartbeat_interval_ms)
    }

    fn assignment_interval_ms(&self) -> i64 {
        self.overrides.assignment_interval_ms.unwrap_or(self.config.assignment_interval_ms)
    }
}

/// What follows from a heartbeat.
#[derive(Debug)]
pub(crate) struct Decision {
    pub(crate) records: Vec<ShareRecord>,
    pub(crate) reply: ShareHeartbeatReply,
    /// The member after it; None: it leaves.
    pub(crate) member_id: Option<Text>,
    /// There was no memory for new partitions: the next heartbeat must look at the topics again.
    pub(crate) waits_for_memory: bool,
}

/// What is wrong with a request whatever the group.
pub(crate) fn validate(command: &ShareHeartbeat) -> Result<(), Refusal> {
    let invalid = |message: &str| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    if command.group_id.trim().is_empty() {
        return invalid("GroupId can't be empty.");
    }
    if command.member_id.trim().is_empty() {
        return invalid("MemberId can't be empty.");
    }
    if command.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()) {
        return invalid("RackId can't be empty.");
    }
    if command.member_epoch == JOIN_EPOCH {
        if command.topics.as_ref().is_none_or(Vec::is_empty) {
            return invalid("SubscribedTopicNames must be set in first request.");
        }
    } else if command.member_epoch < LEAVE_EPOCH {
        return invalid("MemberEpoch is invalid.");
    }
    let texts = command.topics.iter().flatten().chain(&command.rack_id);
    let bytes: usize = texts.chain([&command.member_id, &command.client_id]).map(|text| text.len()).sum();
    if bytes > MEMBER_TEXTS_BYTES_MAX {
        return invalid("The subscription is too long.");
    }
    Ok(())
}

/// Decides a valid heartbeat. `retries`: share-partitions whose initialisation is to be tried again. If there is no memory for more
/// partitions, the group keeps those that it has and refuses new members.
pub(crate) fn decide(
    group: &ShareGroup,
    context: &ShareContext<'_>,
    command: &ShareHeartbeat,
    retries: &Partitions,
) -> Result<Decision, Refusal> {
    let found = group.members().get(&command.member_id);
    if command.member_epoch == LEAVE_EPOCH {
        if found.is_none() {
            return Err(Refusal::unknown_member(&command.member_id));
        }
        let reply = reply_of(&command.member_id, LEAVE_EPOCH, 0);
        let records = remove(group, context, &command.member_id);
        return Ok(Decision { records, reply, member_id: None, waits_for_memory: false });
    }
    check_member(group, context, command, found)?;
    let is_quiet = |(member_id, member): &(&Text, &ShareMember)| {
        !context.look_at_topics
            && retries.is_empty()
            && says_nothing_new(&member.metadata, command)
            && is_settled(group, member_id, &member.current)
    };
    if let Some((member_id, member)) = group.members().get_key_value(&command.member_id).filter(is_quiet) {
        // Most heartbeats: they must not cost more in a large group.
        let current = &member.current;
        let is_unsure = command.member_epoch != current.epoch;
        let reply = ShareHeartbeatReply {
            assignment: is_unsure.then(|| current.assigned.clone()),
            ..reply_of(member_id, current.epoch, context.heartbeat_interval_ms())
        };
        return Ok(Decision {
            records: Vec::new(),
            reply,
            member_id: Some(member_id.clone()),
            waits_for_memory: false,
        });
    }
    let member_id = command.member_id.detached();
    let nobody = ShareMember::default();
    let before = found.unwrap_or(&nobody);
    let metadata = told(&before.metadata, command);
    let told_before = found.map(|member| member.metadata.memory_bytes());
    memory::check(&member_id, told_before, metadata.memory_bytes(), context.memory_left)?;
    check_pairs(group, metadata.topics.len().saturating_sub(before.metadata.topics.len()))?;
    let mut records = Vec::new();
    let mut after = group.clone();
    let record = |record: ShareRecord, after: &mut ShareGroup, records: &mut Vec<ShareRecord>| {
        after.apply(record.clone());
        records.push(record);
    };
    let subscribes_anew = found.is_none() || metadata.topics != before.metadata.topics;
    if found.is_none() || metadata != before.metadata {
        record(ShareRecord::Member(member_id.clone(), Some(metadata)), &mut after, &mut records);
    }
    let hash = metadata_hash(names(&after).into_iter(), context.topics);
    if let Some(partitions) = offsets::without_deleted_topics(&after, context.topics) {
        record(ShareRecord::Partitions(Some(partitions)), &mut after, &mut records);
    }
    let memory_left = |after: &ShareGroup| {
        context.memory_left.saturating_sub(after.memory_bytes().saturating_sub(group.memory_bytes()))
    };
    let mut waits_for_memory = offsets::to_initialize_bytes(&after, context.topics) > memory_left(&after);
    let initialize =
        if waits_for_memory { Partitions::new() } else { offsets::to_initialize(&after, context.topics) };
    if !initialize.is_empty() {
        let partitions = offsets::initializing(&after, context.topics, &initialize);
        record(ShareRecord::Partitions(Some(partitions)), &mut after, &mut records);
    }
    // What was initialised since the target was made is to be shared out.
    let readable = offsets::readable(&after, context.topics);
    let pending = readable != targeted(&after);
    if subscribes_anew || hash != after.metadata_hash || (pending && after.epoch == after.target_epoch) {
        let fills_in =
            after.metadata_hash == UNKNOWN_HASH && !subscribes_anew && after.epoch > after.target_epoch;
        let epoch = if fills_in { after.epoch } else { after.epoch + 1 };
        record(ShareRecord::Group(Some((epoch, hash))), &mut after, &mut records);
    }
    if after.epoch > after.target_epoch && interval_is_over(&after, context) {
        let wanted = readable.values().map(BTreeSet::len).sum();
        if context.reserved.has_room(wanted, after.owned_count(), memory_left(&after)) {
            for target in new_target(&after, context, &readable) {
                record(target, &mut after, &mut records);
            }
        } else {
            waits_for_memory = true;
        }
    }
    if waits_for_memory && found.is_none() {
        return Err(memory::used_up());
    }
    let target = after.targets().get(&member_id).cloned().unwrap_or_default();
    let current = &before.current;
    let epoch = after.target_epoch.max(1);
    let moves = found.is_none() || current.epoch != epoch || current.assigned != target;
    if moves {
        let current = ShareCurrent { epoch, previous_epoch: current.epoch, assigned: target.clone() };
        record(ShareRecord::Current(member_id.clone(), Some(current)), &mut after, &mut records);
    }
    // Who tells everything, or an epoch from before, may not have got the last answer.
    let is_unsure = command.topics.is_some() || command.member_epoch != current.epoch;
    let tells = is_unsure || current.assigned != target;
    let reply = ShareHeartbeatReply {
        assignment: tells.then_some(target),
        initialize: offsets::initialization(group, after.epoch, initialize, retries),
        ..reply_of(&member_id, epoch, context.heartbeat_interval_ms())
    };
    Ok(Decision { records, reply, member_id: Some(member_id), waits_for_memory })
}

fn reply_of(member_id: &Text, member_epoch: i32, heartbeat_interval_ms: i32) -> ShareHeartbeatReply {
    ShareHeartbeatReply {
        error: ErrorCode::None,
        message: None,
        member_id: Some(member_id.clone()),
        member_epoch,
        heartbeat_interval_ms,
        assignment: None,
        initialize: None,
    }
}

fn check_member(
    group: &ShareGroup,
    context: &ShareContext<'_>,
    command: &ShareHeartbeat,
    found: Option<&ShareMember>,
) -> Result<(), Refusal> {
    let most = context.config.group_size_max.min(MEMBERS_PER_GROUP_MAX);
    match found {
        None if command.member_epoch != JOIN_EPOCH => Err(Refusal::unknown_member(&command.member_id)),
        None if group.members().len() >= most => {
            let message = format!("The share group has reached its maximum capacity of {most} members.");
            Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message))
        }
        None => Ok(()),
        Some(member) => {
            let (epoch, current) = (command.member_epoch, &member.current);
            // The answer that told the new epoch may have been lost.
            if epoch == JOIN_EPOCH || epoch == current.epoch || epoch == current.previous_epoch {
                return Ok(());
            }
            let message = format!(
                "The share group member has another member epoch ({epoch}) than the one known by the group \
                 coordinator ({}). The member must abandon all its partitions and rejoin.",
                current.epoch
            );
            Err(Refusal::new(ErrorCode::FencedMemberEpoch, message))
        }
    }
}

/// See [`SUBSCRIBED_PAIRS_MAX`]. `more`: how many topics a member adds.
fn check_pairs(group: &ShareGroup, more: usize) -> Result<(), Refusal> {
    let pairs: usize = group.members().values().map(|member| member.metadata.topics.len()).sum();
    if more == 0 || pairs + more <= SUBSCRIBED_PAIRS_MAX {
        return Ok(());
    }
    let message = "The members of the share group subscribe to too many topics.";
    Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message))
}

fn says_nothing_new(before: &ShareMetadata, command: &ShareHeartbeat) -> bool {
    command.topics.is_none()
        && (command.rack_id.is_none() || command.rack_id == before.rack_id)
        && command.client_id == before.client_id
        && command.client_host == before.client_host
}

/// The member has what it shall have, and nobody has changed anything since that was decided.
fn is_settled(group: &ShareGroup, member_id: &Text, current: &ShareCurrent) -> bool {
    let target = group.targets().get(member_id);
    group.epoch == group.target_epoch
        && current.epoch == group.target_epoch.max(1)
        && target.map_or(current.assigned.is_empty(), |target| *target == current.assigned)
}

/// What the member is, with what it tells now.
fn told(before: &ShareMetadata, command: &ShareHeartbeat) -> ShareMetadata {
    ShareMetadata {
        rack_id: command.rack_id.as_ref().map(Text::detached).or_else(|| before.rack_id.clone()),
        client_id: command.client_id.detached(),
        client_host: command.client_host.detached(),
        topics: match &command.topics {
            Some(topics) => topics.iter().map(Text::detached).collect(),
            None => before.topics.clone(),
        },
    }
}

/// Names that members subscribe to.
pub(super) fn names(group: &ShareGroup) -> BTreeSet<&Text> {
    group.members().values().flat_map(|member| &member.metadata.topics).collect()
}

/// What the target gives to anybody.
fn targeted(group: &ShareGroup) -> Partitions {
    let mut all = Partitions::new();
    for (topic, numbers) in group.targets().values().flatten() {
        all.entry(*topic).or_default().extend(numbers);
    }
    all
}

fn interval_is_over(group: &ShareGroup, context: &ShareContext<'_>) -> bool {
    let since_ms = context.wall_ms.saturating_sub(group.target_timestamp_ms);
    // A clock that went back must not stop assignments.
    group.target_epoch == 0
        || since_ms < 0
        || (since_ms >= context.assignment_interval_ms() && since_ms >= group.targeted().pause_ms())
}

/// The records of a target for the group's epoch.
fn new_target(group: &ShareGroup, context: &ShareContext<'_>, readable: &Partitions) -> Vec<ShareRecord> {
    let may_have = |member: &ShareMember| -> BTreeMap<Uuid, &BTreeSet<i32>> {
        let ids = member.metadata.topics.iter().filter_map(|name| context.topics.by_name(name));
        ids.filter_map(|topic| Some((topic.id, readable.get(&topic.id)?))).collect()
    };
    let members: BTreeMap<Text, _> =
        group.members().iter().map(|(member_id, member)| (member_id.clone(), may_have(member))).collect();
    let assigned = assignor::assign(&members, group.targets());
    let mut records: Vec<ShareRecord> = assigned
        .into_iter()
        .filter(|(member_id, partitions)| group.targets().get(member_id) != Some(partitions))
        .map(|(member_id, partitions)| ShareRecord::Target(member_id, Some(partitions)))
        .collect();
    records.push(ShareRecord::TargetEpoch(Some((group.epoch, context.wall_ms))));
    records
}

/// The records that remove a member. The others share the partitions again with their next heartbeats. It takes no longer in a large
/// group: see [`UNKNOWN_HASH`].
pub(crate) fn remove(group: &ShareGroup, context: &ShareContext<'_>, member_id: &Text) -> Vec<ShareRecord> {
    let Some(member) = group.members().get(member_id) else { return Vec::new() };
    let other = group.members().iter().find(|(id, _)| *id != member_id).map(|(_, other)| other);
    let hash = match other {
        None => 0,
        // Usually all members have the same topics.
        Some(other) if !context.look_at_topics && member.metadata.topics == other.metadata.topics => {
            group.metadata_hash
        }
        Some(_) => UNKNOWN_HASH,
    };
    let epoch = group.epoch + 1;
    let mut records = vec![
        ShareRecord::Current(member_id.clone(), None),
        ShareRecord::Target(member_id.clone(), None),
        ShareRecord::Member(member_id.clone(), None),
        ShareRecord::Group(Some((epoch, hash))),
    ];
    if other.is_none() {
        records.push(ShareRecord::TargetEpoch(Some((epoch, NEVER_ASSIGNED_MS))));
    }
    records
}

/// The ids of topics that members subscribe to.
pub(super) fn subscribed(group: &ShareGroup, topics: &TopicsView) -> BTreeSet<Uuid> {
    names(group).into_iter().filter_map(|name| topics.by_name(name)).map(|topic| topic.id).collect()
}
