//! Applies one member's heartbeat to its streams group: what the member sent, the topology, the group epoch, the target
//! assignment, and the member's next step. Also handles members that leave.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::text::Text;

use super::assignor::{self, AssigningMember};
use super::command::{Status, StatusCode};
use super::config::StreamsGroupConfig;
use super::configure::{Configured, configure};
use super::heartbeat::check_tasks;
use super::reconcile::Reconciliation;
use super::state::{
    CurrentTasks, GroupEpoch, NO_TOPOLOGY_EPOCH, StreamsGroup, StreamsMember, StreamsMemberMetadata,
    StreamsRecord, TaskOffsets, TaskSet,
};
use super::topology::Topology;
use crate::consumer_group::{NEVER_ASSIGNED_MS, Refusal, TopicsView, metadata_hash};
use crate::memory::Reserved;

// The settings whose change causes a new assignment, with their names in the group's record.
const STANDBY_REPLICAS: &str = "num.standby.replicas";
const RACK_TAGS: &str = "rack.aware.assignment.tags";

/// What decisions go by beside the group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Context<'a> {
    /// As it is for the group.
    pub(crate) config: &'a StreamsGroupConfig,
    pub(crate) topics: &'a TopicsView,
    /// Milliseconds since the Unix epoch.
    pub(crate) wall_ms: i64,
    /// The topics have changed since the group last looked at them.
    pub(crate) look_at_topics: bool,
    /// The topology beside the topics, as the group last looked at them.
    pub(crate) configured: Option<&'a Arc<Configured>>,
    /// The first members of the group wait for more.
    pub(crate) is_delayed: bool,
    /// How far members' tasks are.
    pub(crate) offsets: &'a BTreeMap<Text, TaskOffsets>,
    /// Bytes that members may need beside what they need now.
    pub(crate) memory_left: usize,
    /// The tasks that count already.
    pub(crate) reserved: Reserved,
    /// The least time between two assignments, because of the size of the group.
    pub(crate) pause_ms: i64,
}

/// A member and what its request says.
#[derive(Debug)]
pub(crate) struct Update<'a> {
    pub(crate) member_id: &'a Text,
    /// A static member's former id, which this one replaces.
    pub(crate) former_id: Option<&'a Text>,
    /// As it was; of a replaced static member, what it takes over. None: it is new.
    pub(crate) member: Option<&'a StreamsMember>,
    /// What it tells now; None: nothing new.
    pub(crate) told: Option<StreamsMemberMetadata>,
    /// The group's first topology.
    pub(crate) new_topology: Option<Arc<Topology>>,
    /// What it says it has; None: it did not say.
    pub(crate) owned: Option<&'a TaskSet>,
    /// How far its tasks are; None: as before.
    pub(crate) offsets: Option<&'a TaskOffsets>,
}

/// The member of an update as the next assignment sees it.
#[derive(Debug, Clone, Copy)]
struct Assignee<'a> {
    member_id: &'a Text,
    former_id: Option<&'a Text>,
    metadata: &'a StreamsMemberMetadata,
    offsets: Option<&'a TaskOffsets>,
}

impl<'a> Assignee<'a> {
    /// The id that its target has until now.
    fn known_as(&self) -> &'a Text {
        self.former_id.unwrap_or(self.member_id)
    }
}

/// What follows from it.
#[derive(Debug, Default)]
pub(crate) struct Updated {
    pub(crate) records: Vec<StreamsRecord>,
    /// What the member has, if that is new.
    pub(crate) current: Option<CurrentTasks>,
    pub(crate) configured: Option<Arc<Configured>>,
    pub(crate) delayed: Option<Status>,
    pub(crate) starts_delay: bool,
}

/// Whether the group's epoch was made with the settings that it has now.
pub(crate) fn has_configs(group: &StreamsGroup, context: &Context<'_>) -> bool {
    let known = &group.head.assignment_configs;
    let tags = known.get(RACK_TAGS).map_or("", |tags| &**tags).split(',').filter(|tag| !tag.is_empty());
    known.get(STANDBY_REPLICAS).is_some_and(|known| known.parse() == Ok(context.config.standby_replicas))
        && tags.eq(context.config.rack_tags.iter().map(|tag| &**tag))
}

/// Whether a change in what a member sends causes a new assignment. A static member may return on another host.
fn is_relevant(told: &StreamsMemberMetadata, before: Option<&StreamsMember>) -> bool {
    let Some(before) = before.map(|member| &member.metadata).filter(|_| told.instance_id.is_some()) else {
        return true;
    };
    told.topology_epoch != before.topology_epoch
        || told.rack_id != before.rack_id
        || told.client_tags != before.client_tags
        || told.process_id != before.process_id
}

/// Decides an update.
pub(crate) fn decide(
    group: &StreamsGroup,
    context: &Context<'_>,
    update: Update<'_>,
) -> Result<Updated, Refusal> {
    let mut records = Vec::new();
    let is_new = update.member.is_none() || update.former_id.is_some();
    let fallback = StreamsMemberMetadata::default();
    let metadata = update.told.as_ref().or(update.member.map(|member| &member.metadata)).unwrap_or(&fallback);
    if let Some(former_id) = update.former_id {
        records.extend(member_tombstones(former_id));
        let target = group.targets().get(former_id).cloned();
        records.extend(target.map(|target| StreamsRecord::Target(update.member_id.clone(), Some(target))));
    }
    if is_new || update.told.is_some() {
        records.push(StreamsRecord::Member(update.member_id.clone(), Some(metadata.clone())));
    }
    if let Some(topology) = &update.new_topology {
        records.push(StreamsRecord::Topology(Some(Arc::clone(topology))));
    }
    let (configured, hash) = look(group, context, update.new_topology.as_ref())?;
    if configured.is_ready() {
        check_tasks(&configured, update.owned)?;
    }
    let topology = update.new_topology.as_ref().or(group.topology());
    let valid =
        topology.filter(|_| configured.is_ready()).map_or(NO_TOPOLOGY_EPOCH, |topology| topology.epoch);
    let moves_on = update.told.as_ref().is_some_and(|told| is_relevant(told, update.member))
        || update.new_topology.is_some()
        || hash != group.head.metadata_hash
        || valid != group.head.validated_topology_epoch
        || !has_configs(group, context);
    let mut epoch = group.head.epoch;
    if moves_on {
        epoch = epoch.saturating_add(1);
        records.push(StreamsRecord::Group(Some(head(context, epoch, hash, valid))));
    }
    let starts_delay =
        group.members().is_empty() && !context.is_delayed && context.config.initial_rebalance_delay_ms > 0;
    let is_delayed = context.is_delayed || starts_delay;
    let Update { member_id, former_id, offsets, .. } = update;
    let assignee = Assignee { member_id, former_id, metadata, offsets };
    let target = next_target(group, context, &configured, epoch, is_delayed, assignee, &mut records);
    let reconciliation = Reconciliation {
        group,
        member_id,
        former_id,
        process_id: &metadata.process_id,
        target_epoch: target.epoch,
        target: &target.tasks,
        owned: update.owned,
    };
    let nothing = CurrentTasks::default();
    let before = update.member.map_or(&nothing, |member| &member.current);
    let next = reconciliation.next(before);
    let current = if is_new { Some(next.unwrap_or_else(|| before.clone())) } else { next };
    if let Some(current) = &current {
        records.push(StreamsRecord::Current(member_id.clone(), Some(current.clone())));
    }
    let configured = Some(configured);
    Ok(Updated { records, current, configured, delayed: target.delayed, starts_delay })
}

fn head(context: &Context<'_>, epoch: i32, metadata_hash: i64, validated_topology_epoch: i32) -> GroupEpoch {
    let replicas = Text::from(context.config.standby_replicas.to_string());
    let mut assignment_configs = BTreeMap::from([(Text::from_static(STANDBY_REPLICAS), replicas)]);
    if !context.config.rack_tags.is_empty() {
        let tags = Text::from(context.config.rack_tags.join(","));
        assignment_configs.insert(Text::from_static(RACK_TAGS), tags);
    }
    GroupEpoch { epoch, metadata_hash, validated_topology_epoch, assignment_configs }
}

/// The topology beside the topics, and a number that changes with those that it needs.
fn look(
    group: &StreamsGroup,
    context: &Context<'_>,
    new_topology: Option<&Arc<Topology>>,
) -> Result<(Arc<Configured>, i64), Refusal> {
    if let Some(known) = context.configured
        && new_topology.is_none()
        && !context.look_at_topics
    {
        return Ok((Arc::clone(known), group.head.metadata_hash));
    }
    let nothing = Arc::default();
    let topology = new_topology.or(group.topology()).unwrap_or(&nothing);
    let hash = metadata_hash(topology.required_topics().into_iter(), context.topics);
    match context.configured.filter(|_| new_topology.is_none() && hash == group.head.metadata_hash) {
        Some(known) => Ok((Arc::clone(known), hash)),
        None => Ok((Arc::new(configure(topology, context.topics)?), hash)),
    }
}

/// A member's target.
struct NextTarget<'a> {
    epoch: i32,
    tasks: Cow<'a, TaskSet>,
    /// Why it is not that of the newest group epoch.
    delayed: Option<Status>,
}

/// The target of the member and its epoch: a new one if the group has moved on and it is time.
fn next_target<'a>(
    group: &'a StreamsGroup,
    context: &Context<'_>,
    configured: &Configured,
    epoch: i32,
    is_delayed: bool,
    assignee: Assignee<'_>,
    records: &mut Vec<StreamsRecord>,
) -> NextTarget<'a> {
    let status = |detail: &'static str| Status {
        code: StatusCode::AssignmentDelayed,
        detail: Text::from_static(detail),
    };
    let known =
        || group.targets().get(assignee.known_as()).map_or(Cow::Owned(TaskSet::default()), Cow::Borrowed);
    if epoch <= group.target_epoch {
        return NextTarget { epoch: group.target_epoch, tasks: known(), delayed: None };
    }
    if is_delayed {
        let delayed = Some(status("Assignment delayed due to the configured initial rebalance delay."));
        return NextTarget { epoch: group.target_epoch, tasks: Cow::Owned(TaskSet::default()), delayed };
    }
    if !interval_is_over(group, context) {
        let delayed = Some(status("Assignment delayed due to the configured assignment interval."));
        return NextTarget { epoch: group.target_epoch, tasks: known(), delayed };
    }
    let Some((targets, mine)) = retarget(group, context, configured, epoch, Some(assignee)) else {
        // The next attempt waits for the assignment interval.
        records.push(StreamsRecord::TargetEpoch(Some((group.target_epoch, context.wall_ms))));
        let delayed =
            Some(status("The coordinator has no memory left for the tasks (ottla.group.memory.bytes)."));
        return NextTarget { epoch: group.target_epoch, tasks: known(), delayed };
    };
    records.extend(targets);
    NextTarget { epoch, tasks: Cow::Owned(mine), delayed: None }
}

fn interval_is_over(group: &StreamsGroup, context: &Context<'_>) -> bool {
    let since_ms = context.wall_ms.saturating_sub(group.target_timestamp_ms);
    // A clock that went back must not stop assignments.
    since_ms < 0 || since_ms >= context.config.assignment_interval_ms.max(context.pause_ms)
}

/// The records of a new target for everybody, and the target of the member that the group does not have yet as it is now.
/// `None`: there is no memory for it.
fn retarget(
    group: &StreamsGroup,
    context: &Context<'_>,
    configured: &Configured,
    epoch: i32,
    assignee: Option<Assignee<'_>>,
) -> Option<(Vec<StreamsRecord>, TaskSet)> {
    let mut members: BTreeMap<&Text, AssigningMember<'_>> = BTreeMap::new();
    for (member_id, member) in group.members() {
        let one = AssigningMember {
            process_id: &member.metadata.process_id,
            target: group.targets().get(member_id),
            offsets: context.offsets.get(member_id),
        };
        members.insert(member_id, one);
    }
    if let Some(assignee) = &assignee {
        members.remove(assignee.known_as());
        let one = AssigningMember {
            process_id: &assignee.metadata.process_id,
            target: group.targets().get(assignee.known_as()),
            offsets: assignee.offsets.or_else(|| context.offsets.get(assignee.member_id)),
        };
        members.insert(assignee.member_id, one);
    }
    // While the topics do not fit nobody runs anything.
    let mut targets = if configured.is_ready() {
        let wanted = assignor::count(&members, &configured.tasks, context.config.standby_replicas);
        if !context.reserved.has_room(wanted, group.owned_count(), context.memory_left) {
            return None;
        }
        assignor::assign(&members, &configured.tasks, context.config.standby_replicas)
    } else {
        members.keys().map(|member_id| ((*member_id).clone(), TaskSet::default())).collect()
    };
    let mine = assignee.and_then(|assignee| targets.get(assignee.member_id)).cloned().unwrap_or_default();
    targets.retain(|member_id, target| {
        let is_mine = |assignee: &Assignee<'_>| assignee.member_id == member_id;
        let before = match assignee.filter(is_mine) {
            Some(assignee) => group.targets().get(assignee.known_as()),
            None => group.targets().get(member_id),
        };
        before.map_or(!target.is_empty(), |before| before != target)
    });
    let mut records: Vec<StreamsRecord> = targets
        .into_iter()
        .map(|(member_id, target)| StreamsRecord::Target(member_id, Some(target)))
        .collect();
    records.push(StreamsRecord::TargetEpoch(Some((epoch, context.wall_ms))));
    Some((records, mine))
}

/// The first members have waited long enough: the records of their target. Without memory for it, a later heartbeat tries again.
pub(crate) fn delay_over(group: &StreamsGroup, context: &Context<'_>) -> Vec<StreamsRecord> {
    match context.configured {
        Some(configured) if !group.members().is_empty() && group.head.epoch > group.target_epoch => {
            retarget(group, context, configured, group.head.epoch, None).unwrap_or_default().0
        }
        _ => Vec::new(),
    }
}

fn member_tombstones(member_id: &Text) -> [StreamsRecord; 3] {
    [
        StreamsRecord::Current(member_id.clone(), None),
        StreamsRecord::Target(member_id.clone(), None),
        StreamsRecord::Member(member_id.clone(), None),
    ]
}

/// The records that remove a member. The others share the tasks again.
pub(crate) fn remove(group: &StreamsGroup, member_id: &Text) -> Vec<StreamsRecord> {
    let mut records = member_tombstones(member_id).to_vec();
    let epoch = group.head.epoch.saturating_add(1);
    records.push(StreamsRecord::Group(Some(GroupEpoch { epoch, ..group.head.clone() })));
    if group.members().keys().all(|other| other == member_id) {
        records.push(StreamsRecord::TargetEpoch(Some((epoch, NEVER_ASSIGNED_MS))));
    }
    records
}

/// The records that take a whole group out of the log.
pub(crate) fn delete(group: &StreamsGroup) -> Vec<StreamsRecord> {
    let members: BTreeSet<&Text> = group.members().keys().chain(group.targets().keys()).collect();
    let mut records: Vec<StreamsRecord> = members.into_iter().flat_map(member_tombstones).collect();
    records.push(StreamsRecord::TargetEpoch(None));
    records.push(StreamsRecord::Topology(None));
    records.push(StreamsRecord::Group(None));
    records
}
