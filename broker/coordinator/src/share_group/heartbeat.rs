//! Handles ShareGroupHeartbeat (KIP-932): checks the request and decides what changes.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use uuid::Uuid;

use super::assignor;
use super::command::{ShareGroupConfig, ShareHeartbeat, ShareHeartbeatReply, ShareOverrides};
use super::offsets::{self, Subscribed};
use super::state::{ShareCurrent, ShareGroup, ShareMember, ShareMetadata, ShareRecord, StatePartitions};
use crate::consumer_group::{
    JOIN_EPOCH, LEAVE_EPOCH, NEVER_ASSIGNED_MS, Partitions, Refusal, TopicsView, UNKNOWN_HASH, metadata_hash,
};
use crate::limits::{MEMBER_TEXTS_BYTES_MAX, MEMBERS_PER_GROUP_MAX};
use crate::memory::{self, Reserved};

/// The topics of each member, added up. A heartbeat that changes the group looks at each of these pairs, and the other groups of the
/// coordinator wait.
pub(super) const SUBSCRIBED_PAIRS_MAX: usize = 250_000;

/// The names that each member subscribes to.
type Subscriptions<'a> = BTreeMap<&'a Text, &'a BTreeSet<Text>>;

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
    let subscribes_anew = found.is_none() || metadata.topics != before.metadata.topics;
    // The group can be large, so this works out what it will be without a copy of it.
    let others = group.members().iter().filter(|(id, _)| **id != member_id);
    let mut subscriptions: Subscriptions<'_> =
        others.map(|(id, other)| (id, &other.metadata.topics)).collect();
    subscriptions.insert(&member_id, &metadata.topics);
    let subscribed = subscribed(&subscriptions, context.topics);
    let names: BTreeSet<&Text> = subscribed.values().map(|topic| &topic.name).collect();
    let hash = metadata_hash(names.into_iter(), context.topics);
    if found.is_none() || metadata != before.metadata {
        records.push(ShareRecord::Member(member_id.clone(), Some(metadata.clone())));
    }
    let mut known = Cow::Borrowed(&group.partitions);
    if let Some(partitions) = offsets::without_deleted_topics(&known, context.topics) {
        records.push(ShareRecord::Partitions(Some(partitions.clone())));
        known = Cow::Owned(partitions);
    }
    let member_bytes = |told: usize| memory::MEMBER_BYTES + memory::of_member(&member_id, told);
    let bytes_before = told_before.map_or(0, member_bytes) + group.partitions.memory_bytes();
    let memory_left = |known: &StatePartitions| {
        let bytes = member_bytes(metadata.memory_bytes()) + known.memory_bytes();
        context.memory_left.saturating_sub(bytes.saturating_sub(bytes_before))
    };
    let mut waits_for_memory = offsets::to_initialize_bytes(&known, &subscribed) > memory_left(&known);
    let initialize =
        if waits_for_memory { Partitions::new() } else { offsets::to_initialize(&known, &subscribed) };
    if !initialize.is_empty() {
        let partitions = offsets::initializing(&known, context.topics, &initialize);
        records.push(ShareRecord::Partitions(Some(partitions.clone())));
        known = Cow::Owned(partitions);
    }
    // What was initialised since the target was made is to be shared out.
    let readable = offsets::readable(&known, &subscribed);
    let (mut group_epoch, mut target_epoch) = (group.epoch, group.target_epoch);
    if subscribes_anew
        || hash != group.metadata_hash
        || (group_epoch == target_epoch && readable != targeted(group))
    {
        let fills_in = group.metadata_hash == UNKNOWN_HASH && !subscribes_anew && group_epoch > target_epoch;
        group_epoch += i32::from(!fills_in);
        records.push(ShareRecord::Group(Some((group_epoch, hash))));
    }
    let mut target = group.targets().get(&member_id).cloned().unwrap_or_default();
    if group_epoch > target_epoch && interval_is_over(group, context) {
        let wanted = readable.values().map(BTreeSet::len).sum();
        if context.reserved.has_room(wanted, group.owned_count(), memory_left(&known)) {
            for (id, partitions) in changed_targets(group, &subscriptions, context, &readable) {
                if id == member_id {
                    target.clone_from(&partitions);
                }
                records.push(ShareRecord::Target(id, Some(partitions)));
            }
            target_epoch = group_epoch;
            records.push(ShareRecord::TargetEpoch(Some((target_epoch, context.wall_ms))));
        } else {
            waits_for_memory = true;
        }
    }
    if waits_for_memory && found.is_none() {
        return Err(memory::used_up());
    }
    let current = &before.current;
    let epoch = target_epoch.max(1);
    let moves = found.is_none() || current.epoch != epoch || current.assigned != target;
    if moves {
        let current = ShareCurrent { epoch, previous_epoch: current.epoch, assigned: target.clone() };
        records.push(ShareRecord::Current(member_id.clone(), Some(current)));
    }
    // Who tells everything, or an epoch from before, may not have got the last answer.
    let is_unsure = command.topics.is_some() || command.member_epoch != current.epoch;
    let tells = is_unsure || current.assigned != target;
    let reply = ShareHeartbeatReply {
        assignment: tells.then_some(target),
        initialize: offsets::initialization(group, group_epoch, initialize, retries),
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
    if more == 0 || pairs(group) + more <= SUBSCRIBED_PAIRS_MAX {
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

/// See [`SUBSCRIBED_PAIRS_MAX`].
fn pairs(group: &ShareGroup) -> usize {
    group.members().values().map(|member| member.metadata.topics.len()).sum()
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
    let pause_ms = || Reserved(group.targeted().0 + pairs(group)).pause_ms();
    // A clock that went back must not stop assignments.
    group.target_epoch == 0
        || since_ms < 0
        || (since_ms >= context.assignment_interval_ms() && since_ms >= pause_ms())
}

/// The parts of a new target that differ from the group's.
fn changed_targets(
    group: &ShareGroup,
    subscriptions: &Subscriptions<'_>,
    context: &ShareContext<'_>,
    readable: &Partitions,
) -> BTreeMap<Text, Partitions> {
    let may_have = |names: &BTreeSet<Text>| -> BTreeMap<Uuid, &BTreeSet<i32>> {
        let ids = names.iter().filter_map(|name| context.topics.by_name(name));
        ids.filter_map(|topic| Some((topic.id, readable.get(&topic.id)?))).collect()
    };
    let members: BTreeMap<Text, _> =
        subscriptions.iter().map(|(member_id, names)| ((*member_id).clone(), may_have(names))).collect();
    let mut assigned = assignor::assign(&members, group.targets());
    assigned.retain(|member_id, partitions| group.targets().get(member_id) != Some(partitions));
    assigned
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

/// The topics that exist and that members subscribe to.
fn subscribed<'a>(subscriptions: &Subscriptions<'_>, topics: &'a TopicsView) -> Subscribed<'a> {
    let mut subscribed = Subscribed::new();
    for topic in subscriptions.values().copied().flatten().filter_map(|name| topics.by_name(name)) {
        subscribed.insert(topic.id, &**topic);
    }
    subscribed
}
