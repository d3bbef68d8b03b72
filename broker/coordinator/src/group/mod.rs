//! The state machine of one partition of `__consumer_offsets`: many groups, their members and committed offsets.
//!
//! How to use it:
//!
//! 1. While you read the log, to become the leader or as a standby, call [`GroupCoordinator::apply`] and
//!    [`GroupCoordinator::apply_marker`] in the order of offsets.
//! 2. When you have read the whole log and this node leads, call [`GroupCoordinator::lead`].
//! 3. Pass each request to [`GroupCoordinator::step`], or to a query: `fetch_offsets`, `describe`, `list`. Then carry out the
//!    [`Effects`]: append each batch and send each reply.
//! 4. When a batch is committed, `apply` its records with their offsets and call [`GroupCoordinator::committed`]. If it failed,
//!    call [`GroupCoordinator::failed`]. Both return the replies that waited for the append. If neither happens for too long,
//!    [`GroupCoordinator::timed_out`] answers the clients, and the append stays pending.
//! 5. Set a timer for [`GroupCoordinator::next_deadline_ms`], then call [`GroupCoordinator::tick`].
//! 6. To limit the memory that members need, add up [`Effects::memory`] and say with [`GroupCoordinator::set_memory_left`] how much
//!    more there is. For committed offsets, use [`Effects::offsets_memory`] and [`GroupCoordinator::set_offsets_bytes_left`].
//! 7. When this node no longer leads, call [`GroupCoordinator::resign`].
//!
//! Only committed records change the durable state ([`DurableState`]), so an answer that comes from it is never taken back. The
//! soft state (the current members, the waiting requests) is what Kafka keeps in memory for a classic group. A failover loses it;
//! see `member.rs`.

mod appends;
mod classic_member;
mod command;
mod consumer;
mod consumer_timers;
mod convert;
mod convert_consumer;
mod convert_share;
mod convert_streams;
mod describe;
mod describe_consumer;
mod describe_streams;
mod expire;
mod heartbeat;
mod join;
mod leave;
mod member;
mod migrate;
mod offsets;
mod records;
mod share;
mod state;
mod streams;
mod sync;
#[cfg(test)]
mod tests;
mod timers;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use crate::consumer_group::{ConsumerGroupConfig, GroupOverrides, TopicsView};
use crate::share_group::ShareGroupConfig;
use crate::streams_group::StreamsGroupConfig;

pub use command::{
    Append, Command, CoordinatorRecord, DeleteGroup, Effects, Heartbeat, Join, JoinReply, JoinedMember,
    Leave, LeaveReply, MemberIdentity, Now, OffsetCommit, OffsetDelete, OffsetDeleteReply, OffsetToCommit,
    Protocol, Reply, RequestToken, Sync, SyncReply, Ticket, TopicResult, Transaction,
};
pub use convert::Client;
pub use describe::{GroupDescription, GroupFilter, GroupListing, MemberDescription};
pub use describe_consumer::{ConsumerGroupDescription, ConsumerMemberDescription, DescribedPartitions};
pub use describe_streams::{StreamsGroupDescription, StreamsMemberDescription};
pub use member::GroupState;
pub use offsets::{FetchedOffset, FetchedTopic};
pub use records::{Applied, RecordError};
pub use share::{ShareGroupDescription, ShareMemberDescription};
pub use state::{CommittedOffset, DurableGroup, DurableState, GroupMetadata, StoredMember, TopicPartition};

use appends::{PendingAppend, Then};
use expire::Tombstones;
use member::LiveGroup;
use timers::{TimerKey, TimerKind, Timers};

/// Groups of one coordinator partition that are kept in memory. One more is refused with POLICY_VIOLATION.
pub const GROUPS_MAX: usize = 1_000_000;
/// Members of one group, whatever `group.max.size` says.
pub const MEMBERS_PER_GROUP_MAX: usize = 100_000;
/// Member ids of one group that were handed out and not used yet; each lives for one session timeout.
pub const PENDING_MEMBERS_PER_GROUP_MAX: usize = 10_000;
/// Bytes of a group's id. A group with a longer one is not made: INVALID_GROUP_ID. Each record about the group repeats its id.
pub const GROUP_ID_BYTES_MAX: usize = 8_192;
/// Bytes of a classic group's protocol type, such as `consumer`. A longer one is refused with INVALID_REQUEST. An empty group keeps its
/// type, so the type must fit into the fixed estimate for a group.
pub const PROTOCOL_TYPE_BYTES_MAX: usize = 255;
/// Protocols of one member. One more is refused with INVALID_REQUEST.
pub const MEMBER_PROTOCOLS_MAX: usize = 100;
/// Estimated memory for all members of one classic group. One that would need more is refused with GROUP_MAX_SIZE_REACHED: a record about the
/// group has what all members told.
pub const GROUP_MEMBERS_BYTES_MAX: usize = 32 << 20;
/// Bytes of names and metadata of all protocols of one member. One more is refused with INVALID_REQUEST.
pub const MEMBER_PROTOCOLS_BYTES_MAX: usize = 1 << 20;
/// Bytes of all texts that a member of a consumer group tells. One more is refused with INVALID_REQUEST.
pub const MEMBER_TEXTS_BYTES_MAX: usize = 1 << 20;
/// Patterns of one consumer group; each is matched against every topic. One more is refused with INVALID_REQUEST.
pub const PATTERNS_PER_GROUP_MAX: usize = 1_000;
/// How long a new member's JoinGroup may wait: it cannot send heartbeats yet, so nothing else tells that it is gone.
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: u64 = 5 * 60 * 1000;

/// The settings of classic groups and offsets; Kafka's names and defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`
    pub session_timeout_ms_max: i32,
    /// `group.max.size`
    pub group_size_max: usize,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: u64,
    /// `offset.metadata.max.bytes`; UTF-16 code units, as Kafka counts.
    pub offset_metadata_length_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// Of consumer groups (KIP-848).
    pub consumer: ConsumerGroupConfig,
    /// Of share groups (KIP-932).
    pub share: ShareGroupConfig,
    /// Of streams groups (KIP-1071).
    pub streams: StreamsGroupConfig,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            group_size_max: usize::MAX,
            initial_rebalance_delay_ms: 3_000,
            offset_metadata_length_max: 4_096,
            offsets_retention_ms: 10_080 * 60 * 1000,
            consumer: ConsumerGroupConfig::default(),
            share: ShareGroupConfig::default(),
            streams: StreamsGroupConfig::default(),
        }
    }
}

/// The coordinator of the groups of one partition of the offsets topic.
#[derive(Debug)]
pub struct GroupCoordinator {
    config: GroupConfig,
    durable: DurableState,
    leading: bool,
    groups: BTreeMap<Text, LiveGroup>,
    /// Bytes that new groups and offsets may need beside what those in the log need now.
    offsets_bytes_left: usize,
    machinery: Machinery,
}

/// What all groups share: timers and appends on their way.
#[derive(Debug, Default)]
struct Machinery {
    timers: Timers,
    pending: BTreeMap<Ticket, PendingAppend>,
    tickets: u64,
    tombstones: Tombstones,
    /// Estimated memory for the offsets in pending appends, by group. Otherwise a client could send any number before the first counts.
    committing_bytes: BTreeMap<Text, usize>,
    /// The topics there are.
    topics: Arc<TopicsView>,
    /// Whether they have been told: a group that took none for all would take everything from its members.
    topics_known: bool,
    /// What single groups have set of their own.
    overrides: Arc<BTreeMap<Text, GroupOverrides>>,
    /// Bytes that members may need beside what they need now. None: no limit.
    memory_left: Option<usize>,
}

impl Machinery {
    fn memory_left(&self) -> usize {
        self.memory_left.unwrap_or(usize::MAX)
    }
}

/// One step's view of everything but the groups.
struct Turn<'a> {
    now: Now,
    config: &'a GroupConfig,
    machinery: &'a mut Machinery,
    effects: &'a mut Effects,
}

impl Turn<'_> {
    fn reply(&mut self, token: RequestToken, reply: Reply) {
        self.effects.replies.push((token, reply));
    }
}

impl GroupCoordinator {
    /// An empty one, not leading.
    pub fn new(config: GroupConfig) -> Self {
        Self {
            config,
            durable: DurableState::default(),
            leading: false,
            groups: BTreeMap::new(),
            offsets_bytes_left: usize::MAX,
            machinery: Machinery::default(),
        }
    }

    /// What the log says.
    pub fn durable(&self) -> &DurableState {
        &self.durable
    }

    /// The settings.
    pub fn config(&self) -> &GroupConfig {
        &self.config
    }

    /// The settings; new ones count from the next step on.
    pub fn set_config(&mut self, config: GroupConfig) {
        self.config = config;
    }

    /// How many bytes members may need beside what they need now, from the next step on. Requests that would need more are refused with
    /// COORDINATOR_NOT_AVAILABLE.
    pub fn set_memory_left(&mut self, bytes: usize) {
        self.machinery.memory_left = Some(bytes);
    }

    /// How many bytes new offsets and their groups may need beside what [`Effects::offsets_memory`] has told, from the next step on. Offsets that
    /// would need more are refused with POLICY_VIOLATION.
    pub fn set_offsets_bytes_left(&mut self, bytes: usize) {
        self.offsets_bytes_left = bytes;
    }

    /// Estimated memory for the members of a group. Their description has about that size at most.
    pub fn members_bytes(&self, group_id: &str) -> usize {
        self.groups.get(group_id).map_or(0, LiveGroup::memory_bytes)
    }

    /// One committed record of the log; `producer_id` is given for records of transactional batches.
    pub fn apply(
        &mut self,
        offset: i64,
        producer_id: Option<i64>,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Applied, RecordError> {
        self.durable.apply(offset, producer_id, key, value)
    }

    /// A committed end-of-transaction marker of the log.
    pub fn apply_marker(&mut self, offset: i64, producer_id: i64, commit: bool) {
        self.durable.apply_marker(offset, producer_id, commit);
    }

    /// As [`Self::apply_marker`], for the leader: it also tells what the groups of the transaction need now.
    pub fn marker_committed(&mut self, offset: i64, producer_id: i64, commit: bool, effects: &mut Effects) {
        let groups = self.durable.groups_of(producer_id);
        self.apply_marker(offset, producer_id, commit);
        for id in &groups {
            self.weigh(id, effects);
        }
    }

    /// Leadership begins: the log is applied to its end. Members of stable groups keep their generation and have one
    /// session timeout to show up.
    pub fn lead(&mut self, now: Now, effects: &mut Effects) {
        self.leading = true;
        self.groups.clear();
        self.machinery.timers.clear();
        self.machinery.pending.clear();
        self.machinery.tombstones = Tombstones::default();
        self.machinery.committing_bytes.clear();
        for (id, durable) in self.durable.groups() {
            self.groups.insert(id.clone(), LiveGroup::from_durable(id.clone(), durable));
        }
        let machinery = &mut self.machinery;
        let mut turn = Turn { now, config: &self.config, machinery, effects: &mut *effects };
        for group in self.groups.values_mut() {
            group.last_used_ms = Some(now.wall_ms);
            turn.reschedule_all_sessions(group);
            turn.arm_consumer_timers(group);
            turn.arm_share_sessions(group);
            if group.members.len() > self.config.group_size_max {
                turn.rebalance_or_complete_join(group);
            }
        }
        for id in self.groups.keys() {
            self.weigh(id, effects);
        }
    }

    /// This node no longer leads: sends waiting clients to the new coordinator and drops the soft state. Pending appends may still
    /// be committed; then they come back through `apply`.
    pub fn resign(&mut self, effects: &mut Effects) {
        self.leading = false;
        self.machinery.tombstones = Tombstones::default();
        self.machinery.committing_bytes.clear();
        let error = ErrorCode::NotCoordinator;
        for (_, pending) in std::mem::take(&mut self.machinery.pending) {
            let followers = pending.followers.into_iter();
            effects.replies.extend(followers.map(|(token, reply)| (token, reply.failed(error))));
            match pending.then {
                Then::Reply(token, reply) | Then::MetadataReply(token, reply) => {
                    effects.replies.push((token, reply.failed(error)));
                }
                Then::Deleted(Some(token)) => effects.replies.push((token, Reply::DeleteGroup(error))),
                Then::Nothing | Then::Deleted(None) | Then::Assigned(_) | Then::Replaced(_) => {}
            }
        }
        for (_, group) in std::mem::take(&mut self.groups) {
            for member in group.members.into_values() {
                if let Some(token) = member.awaiting_join {
                    let reply = JoinReply::refused(error, member.member_id);
                    effects.replies.push((token, Reply::Join(reply)));
                }
                if let Some(token) = member.awaiting_sync {
                    effects.replies.push((token, Reply::Sync(SyncReply::refused(error))));
                }
            }
        }
        self.machinery.timers.clear();
    }

    /// A request that may change something. Its answer, under its token, is among these effects or later ones.
    pub fn step(&mut self, now: Now, token: RequestToken, command: Command, effects: &mut Effects) {
        if !self.leading {
            effects.replies.push((token, command.refusal(ErrorCode::NotCoordinator)));
            return;
        }
        match command {
            Command::Join(command) => self.join(now, token, command, effects),
            Command::Sync(command) => self.sync(now, token, command, effects),
            Command::Heartbeat(command) => self.heartbeat(now, token, &command, effects),
            Command::Leave(command) => self.leave(now, token, command, effects),
            Command::ConsumerHeartbeat(command) => self.consumer_heartbeat(now, token, &command, effects),
            Command::ShareHeartbeat(command) => self.share_heartbeat(now, token, &command, effects),
            Command::ShareState(command) => self.share_state(now, token, &command, effects),
            Command::StreamsHeartbeat(command) => self.streams_heartbeat(now, token, &command, effects),
            Command::OffsetCommit(command) => self.commit_offsets(now, token, command, effects),
            Command::OffsetDelete(command) => self.delete_offsets(now, token, command, effects),
            Command::DeleteGroup(DeleteGroup { group_id }) => {
                self.delete_group(now, token, &group_id, effects);
            }
        }
        // A delay of zero ends in the step that began it.
        self.tick(now, effects);
    }

    /// When something may be due, on the monotonic clock. Possibly earlier than anything is.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.machinery.timers.next_ms()
    }

    /// Does what has become due: silent members, ends of rebalances.
    pub fn tick(&mut self, now: Now, effects: &mut Effects) {
        while let Some(key) = self.machinery.timers.pop(now.monotonic_ms) {
            let id = key.group.clone();
            self.with_group(now, effects, &id, |turn, group| turn.timer_up(group, key));
        }
    }

    /// A group that is there, and what remains of it afterwards.
    fn with_group<R>(
        &mut self,
        now: Now,
        effects: &mut Effects,
        id: &Text,
        act: impl FnOnce(&mut Turn<'_>, &mut LiveGroup) -> R,
    ) -> Option<R> {
        let group = self.groups.get_mut(id).filter(|group| group.state != GroupState::Dead)?;
        let machinery = &mut self.machinery;
        let mut turn = Turn { now, config: &self.config, machinery, effects: &mut *effects };
        let last_used_ms = if group.is_empty() { group.last_used_ms } else { Some(now.wall_ms) };
        let result = act(&mut turn, group);
        // The group may be another one now: a consumer group that became a classic one.
        group.last_used_ms = if group.is_empty() { last_used_ms } else { Some(now.wall_ms) };
        self.drop_if_gone(id);
        self.weigh(id, effects);
        Some(result)
    }

    /// Tells what a group needs now for its members and for its offsets.
    fn weigh(&self, id: &Text, effects: &mut Effects) {
        // Not the id that was given: that may be a part of a large request.
        let found = self.groups.get_key_value(id).map(|(id, group)| (id.clone(), group.memory_bytes()));
        let is_there = found.is_some() || self.durable.group(id).is_some();
        let (id, members_bytes) = found.unwrap_or_else(|| (records::own(id), 0));
        let group_bytes = if is_there { crate::memory::of_group(&id) } else { 0 };
        let committing_bytes = self.machinery.committing_bytes.get(&id).copied().unwrap_or(0);
        let bytes = group_bytes + self.durable.offsets_bytes(&id) + committing_bytes;
        effects.offsets_memory.push((id.clone(), bytes));
        effects.memory.push((id, members_bytes));
    }

    /// Makes the group if it is not there.
    fn ensure_group(&mut self, id: &Text) -> Result<(), ErrorCode> {
        if let Some(group) = self.groups.get_mut(id) {
            if group.state == GroupState::Dead {
                // The group is deleted, but the log does not have that yet: later requests belong to a new group. Pending appends
                // of the old one still count.
                let mut new = LiveGroup::new(group.id.clone());
                new.in_flight = std::mem::take(&mut group.in_flight);
                new.appends_in_flight = group.appends_in_flight;
                *group = new;
            }
            return Ok(());
        }
        if id.len() > GROUP_ID_BYTES_MAX {
            return Err(ErrorCode::InvalidGroupId);
        }
        // A group stays when its members have left, so it needs room beside the committed offsets, even if it has none.
        let has_room =
            self.durable.group(id).is_some() || crate::memory::of_group(id) <= self.offsets_bytes_left;
        if self.groups.len() >= GROUPS_MAX || !has_room {
            return Err(ErrorCode::PolicyViolation);
        }
        let id = records::own(id);
        self.groups.insert(id.clone(), LiveGroup::new(id));
        Ok(())
    }

    /// Forgets a deleted group once its deletion is settled, and one that never came to anything. If the log did not
    /// take all of a deletion, the group is what the log has left of it.
    fn drop_if_gone(&mut self, id: &Text) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let durable = self.durable.group(id);
        if group.state == GroupState::Dead && group.appends_in_flight == 0 {
            match durable {
                Some(durable) => *group = LiveGroup::from_durable(group.id.clone(), durable),
                None => drop(self.groups.remove(id)),
            }
        } else if group.is_bare() && durable.is_none() {
            self.groups.remove(id);
        }
    }
}

impl Turn<'_> {
    /// A timer's entry came up; whether it is due, its deadline knows.
    fn timer_up(&mut self, group: &mut LiveGroup, key: TimerKey) {
        if group.timers().is_some() {
            self.consumer_timer_up(group, key);
            return;
        }
        if group.share.is_some() {
            self.share_timer_up(group, key);
            return;
        }
        let now_ms = self.now.monotonic_ms;
        let timers = &mut self.machinery.timers;
        match key.kind.clone() {
            TimerKind::Session(member_id) => {
                if let Some(member) = group.members.get_mut(&member_id) {
                    if timers.is_due(&mut member.session, key, now_ms) {
                        self.session_expired(group, &member_id);
                    }
                } else if let Some(deadline) = group.pending_members.get_mut(&member_id)
                    && timers.is_due(deadline, key, now_ms)
                {
                    group.pending_members.remove(&member_id);
                    self.maybe_complete_join(group);
                }
            }
            TimerKind::Join => {
                if timers.is_due(&mut group.join_timer, key, now_ms) {
                    self.join_timer_expired(group);
                }
            }
            TimerKind::Sync => {
                if timers.is_due(&mut group.sync_timer, key, now_ms) {
                    self.sync_timer_expired(group);
                }
            }
            // Of consumer groups; this one was one.
            TimerKind::Revocation(_)
            | TimerKind::Rejoin(_)
            | TimerKind::Resync(_)
            | TimerKind::InitialRebalance => {}
        }
    }
}
