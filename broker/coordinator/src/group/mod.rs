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
//! 5. Set a timer for [`GroupCoordinator::next_deadline_ms`], then call [`GroupCoordinator::tick`]. If the next deadline has passed too,
//!    let waiting requests in before you call it again.
//! 6. To limit the memory that members need, add up [`Effects::memory`] and say with [`GroupCoordinator::set_memory_left`] how much
//!    more there is. For committed offsets, use [`Effects::offsets_memory`] and [`GroupCoordinator::set_offsets_bytes_left`].
//! 7. When this node no longer leads, call [`GroupCoordinator::resign`].
//!
//! # Two copies of a group's members
//!
//! Offsets exist once, in the durable state ([`DurableState`]). Only committed records change it, so an answer that comes from it is
//! never taken back. A standby has nothing else. The leader also has a live copy of each group's members, which is never behind the log:
//!
//! | kind | the live copy has | the durable copy has |
//! |---|---|---|
//! | classic | the rebalance in progress, all protocols of each member, the waiting requests | the last generation that was logged |
//! | consumer, share, streams | all decisions, also those that are not committed yet | the committed decisions |
//!
//! Requests of members use the live copy, and a reply about a decision waits until that is committed. The durable copy has two
//! uses. ConsumerGroupDescribe, ShareGroupDescribe, StreamsGroupDescribe and the epoch check of OffsetFetch answer from it at once.
//! And a group goes back to it when an append fails.
//!
//! Clients would notice if either copy were missing. With only the durable one, each heartbeat that changes something would have to wait
//! for the commit of the one before it, so a group of 1,000 members would need 1,000 commits in a row to form. With only the live one,
//! these queries would have to wait for a commit, and fail while there is none. A failed append could only be undone by reading the
//! log again, which stops all groups of the partition.
//!
//! # Files
//!
//! | file | contents |
//! |---|---|
//! | `command.rs`, `convert*.rs` | commands and replies, and how they map to Kafka's messages |
//! | `state.rs`, `records.rs` | the durable state and its records |
//! | `kind.rs` | the live copy of a group, which is of exactly one kind |
//! | `requests.rs` | takes a request to the code for that kind |
//! | `classic/`, `consumer.rs`, `share.rs`, `streams.rs` | the four kinds |
//! | `classic_member.rs`, `migrate.rs` | classic members in a consumer group, and the change between these two kinds |
//! | `offsets.rs`, `expire.rs` | commits, fetches and deletes offsets; deletes groups |
//! | `queries.rs`, `describe*.rs` | the questions that change nothing |
//! | `turn.rs`, `appends.rs`, `timers.rs` | how a group replies, appends and sets timers |
//! | `config.rs` | settings; the fixed limits are in the crate's `limits.rs` |

mod appends;
mod classic;
mod classic_member;
mod command;
mod config;
mod consumer;
mod convert;
mod convert_consumer;
mod convert_share;
mod convert_streams;
mod describe;
mod describe_consumer;
mod describe_share;
mod describe_streams;
mod expire;
mod kind;
mod migrate;
mod offsets;
mod queries;
mod records;
mod requests;
mod share;
mod state;
mod streams;
#[cfg(test)]
mod tests;
mod timers;
mod turn;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use crate::consumer_group::{GroupOverrides, TopicsView};

pub use crate::limits::{
    GROUP_ID_BYTES_MAX, GROUP_MEMBERS_BYTES_MAX, GROUPS_MAX, MEMBER_PROTOCOLS_BYTES_MAX,
    MEMBER_PROTOCOLS_MAX, MEMBER_TEXTS_BYTES_MAX, MEMBERS_PER_GROUP_MAX, NEW_MEMBER_JOIN_TIMEOUT_MS,
    PATTERNS_PER_GROUP_MAX, PENDING_MEMBERS_PER_GROUP_MAX, PROTOCOL_TYPE_BYTES_MAX,
};
pub use crate::{
    Append, Applied, CoordinatorRecord, Now, RecordError, RequestToken, Ticket, TopicPartition, Transaction,
};
pub use classic::GroupState;
pub use command::{
    Command, DeleteGroup, Effects, Heartbeat, Join, JoinReply, JoinedMember, Leave, LeaveReply,
    MemberIdentity, OffsetCommit, OffsetDelete, OffsetDeleteReply, OffsetToCommit, Protocol, Reply, Sync,
    SyncReply, TopicResult,
};
pub use config::GroupConfig;
pub use convert::Client;
pub use describe::{GroupDescription, GroupFilter, GroupListing, MemberDescription};
pub use describe_consumer::{ConsumerGroupDescription, ConsumerMemberDescription, DescribedPartitions};
pub use describe_share::{ShareGroupDescription, ShareMemberDescription};
pub use describe_streams::{StreamsGroupDescription, StreamsMemberDescription};
pub use offsets::{FetchedOffset, FetchedTopic};
pub use state::{CommittedOffset, DurableGroup, DurableState, GroupMetadata, StoredMember};

use appends::{PendingAppend, Then, metadata_append_error};
use kind::{GroupKind, LiveGroup};
use turn::{Shared, Turn};

/// Where a record of the group's log stands that is applied before its offset is known. Only offset commits carry one.
const NO_RECORD_OFFSET: i64 = -1;

/// Timers that one call handles. All members of all groups can time out together, and requests wait while a call runs.
const TIMERS_PER_TICK_MAX: usize = 100;

/// The coordinator of the groups of one partition of the offsets topic.
#[derive(Debug)]
pub struct GroupCoordinator {
    durable: DurableState,
    leading: bool,
    /// Empty unless it leads.
    groups: BTreeMap<Text, LiveGroup>,
    shared: Shared,
}

impl GroupCoordinator {
    /// An empty one, not leading.
    pub fn new(config: GroupConfig) -> Self {
        Self {
            durable: DurableState::default(),
            leading: false,
            groups: BTreeMap::new(),
            shared: Shared::new(config),
        }
    }

    /// What the log says.
    pub fn durable(&self) -> &DurableState {
        &self.durable
    }

    /// The settings.
    pub fn config(&self) -> &GroupConfig {
        &self.shared.config
    }

    /// The settings; new ones count from the next step on.
    pub fn set_config(&mut self, config: GroupConfig) {
        self.shared.config = config;
    }

    /// The topics there are.
    pub fn topics(&self) -> &Arc<TopicsView> {
        &self.shared.topics
    }

    /// The topics there are, after every change of the metadata. Groups look at them with their members' next requests;
    /// before the first call members of consumer groups are told COORDINATOR_LOAD_IN_PROGRESS.
    pub fn set_topics(&mut self, topics: Arc<TopicsView>) {
        self.shared.topics = topics;
        self.shared.topics_known = true;
    }

    /// What single groups have set of their own.
    pub fn overrides(&self) -> &Arc<BTreeMap<Text, GroupOverrides>> {
        &self.shared.overrides
    }

    /// What single groups have set of their own. Counts from the next request on.
    pub fn set_overrides(&mut self, overrides: Arc<BTreeMap<Text, GroupOverrides>>) {
        self.shared.overrides = overrides;
    }

    /// How many bytes members may need beside what they need now, from the next step on. Requests that would need more are refused with
    /// COORDINATOR_NOT_AVAILABLE.
    pub fn set_memory_left(&mut self, bytes: usize) {
        self.shared.memory_left = bytes;
    }

    /// How many bytes new offsets and their groups may need beside what [`Effects::offsets_memory`] has told, from the next step on. Offsets that
    /// would need more are refused with POLICY_VIOLATION.
    pub fn set_offsets_bytes_left(&mut self, bytes: usize) {
        self.shared.offsets_bytes_left = bytes;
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
        self.shared.timers.clear();
        self.shared.appends.clear();
        let groups = self.durable.groups();
        self.groups =
            groups.map(|(id, durable)| (id.clone(), LiveGroup::new(id.clone(), Some(durable)))).collect();
        self.with_each_group(now, effects, |group, _, turn| {
            group.last_used_ms = Some(now.wall_ms);
            group.kind.arm_timers(turn);
            if let GroupKind::Classic(classic) = &mut group.kind
                && classic.members.len() > turn.config.group_size_max
            {
                classic.rebalance_or_complete_join(turn);
            }
        });
        for id in self.groups.keys() {
            self.weigh(id, effects);
        }
    }

    /// This node no longer leads: sends waiting clients to the new coordinator and drops the soft state. Pending appends may still
    /// be committed; then they come back through `apply`.
    pub fn resign(&mut self, effects: &mut Effects) {
        self.leading = false;
        self.shared.appends.resign(&mut effects.replies);
        for group in std::mem::take(&mut self.groups).into_values() {
            if let GroupKind::Classic(classic) = group.kind {
                classic.resign(&mut effects.replies);
            }
        }
        self.shared.timers.clear();
    }

    /// A request that may change something. Its answer, under its token, is among these effects or later ones.
    pub fn step(&mut self, now: Now, token: RequestToken, command: Command, effects: &mut Effects) {
        if !self.leading {
            effects.replies.push((token, command.refusal(ErrorCode::NotCoordinator)));
            return;
        }
        let was_due = self.is_due(now);
        let id = command.group_id().clone();
        if let Some(reply) = requests::invalid(&command, &self.shared.config, self.shared.topics_known) {
            effects.replies.push((token, reply));
        } else if requests::makes_group(&command)
            && let Err(error) = self.ensure_group(&id)
        {
            effects.replies.push((token, requests::not_made(&command, error)));
        } else if self.live(&id).is_none() {
            effects.replies.push((token, requests::not_found(command)));
        } else {
            self.with_group(now, effects, &id, |group, durable, turn| {
                requests::handle(group, durable, turn, token, command);
            });
        }
        self.end_zero_delays(now, was_due, effects);
    }

    fn is_due(&self, now: Now) -> bool {
        self.next_deadline_ms().is_some_and(|at_ms| at_ms <= now.monotonic_ms)
    }

    /// A delay of zero ends in the step that began it. But if timers were due before the step, all wait for the caller's tick. Otherwise
    /// the commit of one timer's records would fire the next timers, and a caller that commits at once would never get a break.
    fn end_zero_delays(&mut self, now: Now, was_due: bool, effects: &mut Effects) {
        if !was_due {
            self.tick(now, effects);
        }
    }

    /// When something may be due, on the monotonic clock. Possibly earlier than anything is.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.shared.timers.next_ms()
    }

    /// Does what has become due: silent members, ends of rebalances. If that is much, it does only the oldest part, and
    /// [`Self::next_deadline_ms`] stays in the past. A request that comes before the rest counts as in time.
    pub fn tick(&mut self, now: Now, effects: &mut Effects) {
        for _ in 0..TIMERS_PER_TICK_MAX {
            let Some(key) = self.shared.timers.pop(now.monotonic_ms) else { break };
            self.with_group(now, effects, &key.group, |group, _, turn| group.kind.timer_up(turn, &key.kind));
        }
    }

    /// These topics are deleted: their offsets are forgotten in every group.
    pub fn topics_deleted(&mut self, now: Now, topics: &[Text], effects: &mut Effects) {
        for (id, partitions) in expire::of_topics(&self.durable, &self.shared.appends, topics) {
            if let Some(group) = self.groups.get(&id).filter(|group| !group.is_deleted) {
                expire::forget_offsets(&mut self.shared.turn(now, &group.id, effects), partitions);
                self.check(&id);
            }
        }
    }

    /// Forgets offsets of topics that were deleted while nobody was here to hear of it, or whose tombstones the log did not take, also where
    /// there is another topic of the name by now.
    pub fn forget_gone(&mut self, now: Now, effects: &mut Effects) {
        if self.shared.topics_known {
            self.with_each_group(now, effects, |_, durable, turn| expire::forget_gone(durable, turn));
        }
    }

    /// Expires what has not been used for long, and groups of which nothing is left. To be called every
    /// `offsets.retention.check.interval.ms`.
    pub fn expire_offsets(&mut self, now: Now, effects: &mut Effects) {
        self.forget_gone(now, effects);
        self.with_each_group(now, effects, expire::expire);
    }

    /// The group that a pending append is about.
    pub fn group_of(&self, ticket: Ticket) -> Option<&Text> {
        self.shared.appends.group_of(ticket)
    }

    /// The records of this append are committed and have been applied.
    pub fn committed(&mut self, now: Now, ticket: Ticket, effects: &mut Effects) {
        self.settle(now, ticket, None, effects);
    }

    /// The append failed with this code. Should its records be committed all the same, they are applied like any others.
    /// One that is only late has not failed: see [`Self::timed_out`]. REQUEST_TIMED_OUT here says that the records are in
    /// the log and that nobody will tell more of them: consumer groups, which are ahead of the log, count on them, since
    /// they can only be lost together with this leadership. After any other code they go back to what the log has. So an append
    /// that was not made must be told before the next request of its group: what was decided after it counted on it.
    pub fn failed(&mut self, now: Now, ticket: Ticket, error: ErrorCode, effects: &mut Effects) {
        self.settle(now, ticket, Some(error), effects);
    }

    /// The append is in the log but was not committed in time. Each client that waits for it gets one error. The append is still
    /// pending: [`Self::committed`] or [`Self::failed`] reports its result. If a generation could not be logged in time, it is
    /// given up, and the members begin another one.
    pub fn timed_out(&mut self, now: Now, ticket: Ticket, effects: &mut Effects) {
        if self.shared.appends.is_generation(ticket) {
            self.settle(now, ticket, Some(ErrorCode::RequestTimedOut), effects);
        } else {
            self.shared.appends.time_out(ticket, &mut effects.replies);
        }
    }

    fn settle(&mut self, now: Now, ticket: Ticket, error: Option<ErrorCode>, effects: &mut Effects) {
        let Some(mut pending) = self.shared.appends.remove(ticket) else { return };
        let was_due = self.is_due(now);
        if let Some(error) = error
            && !pending.ahead.is_empty()
        {
            self.append_ahead_failed(now, &pending, error, effects);
        }
        let then = pending.answer(error, &mut effects.replies);
        if !matches!(then, Then::Nothing) {
            let error = error.map(metadata_append_error);
            self.with_group(now, effects, &pending.group, |group, _, turn| match (&mut group.kind, then) {
                (GroupKind::Classic(group), Then::Assigned(assignment)) => {
                    classic::sync::assignment_settled(group, turn, assignment, error);
                }
                (GroupKind::Classic(group), Then::Replaced(replacement)) => {
                    classic::join::replacement_settled(group, turn, replacement, error);
                }
                // The group has become one of another kind, and has refused the members that waited.
                _ => {}
            });
        }
        self.append_delayed_tombstones(now, effects);
        self.drop_if_gone(now, &pending.group, effects);
        self.weigh(&pending.group, effects);
        self.check(&pending.group);
        self.end_zero_delays(now, was_due, effects);
    }

    /// The group is what the log has and what is still on its way. Records that are in the log, but were not committed
    /// in time, count as if they were.
    fn append_ahead_failed(
        &mut self,
        now: Now,
        failed: &PendingAppend,
        error: ErrorCode,
        effects: &mut Effects,
    ) {
        if error == ErrorCode::RequestTimedOut {
            for record in &failed.ahead {
                // It was encoded here.
                let applied = self.durable.apply(NO_RECORD_OFFSET, None, &record.key, record.value.as_ref());
                debug_assert!(applied.is_ok());
            }
        } else if let Some(group) = self.groups.get_mut(&failed.group) {
            let ahead = self.shared.appends.still_ahead(&failed.group);
            let turn = &mut self.shared.turn(now, &failed.group, effects);
            // The log is about to lose a group whose deletion is pending, so there is nothing to go back to.
            let durable = self.durable.group(&failed.group).filter(|_| !turn.in_flight().has_deletion());
            group.rebuild(turn, durable, &ahead);
            group.is_deleted = self.shared.appends.ends_with_deletion(&failed.group);
        }
    }

    /// Appends the tombstones that there is room for now.
    fn append_delayed_tombstones(&mut self, now: Now, effects: &mut Effects) {
        while self.shared.appends.tombstones_bytes() < expire::TOMBSTONES_IN_FLIGHT_BYTES_MAX
            && let Some((id, partitions)) = self.shared.appends.pop_delayed_tombstones()
        {
            if self.groups.contains_key(&id) {
                expire::forget_offsets(&mut self.shared.turn(now, &id, effects), partitions);
            }
        }
    }

    /// The group as it is now, unless it is deleted.
    fn live(&self, id: &str) -> Option<&GroupKind> {
        self.groups.get(id).filter(|group| !group.is_deleted).map(|group| &group.kind)
    }

    /// Gives a group its turn, if it is there, and tells what remains of it afterwards.
    fn with_group(
        &mut self,
        now: Now,
        effects: &mut Effects,
        id: &Text,
        act: impl FnOnce(&mut LiveGroup, Option<&DurableGroup>, &mut Turn<'_>),
    ) {
        let Some(group) = self.groups.get_mut(id).filter(|group| !group.is_deleted) else { return };
        let was_empty = group.is_empty();
        let mut turn = self.shared.turn(now, &group.id, effects);
        act(group, self.durable.group(id), &mut turn);
        if !was_empty || !group.is_empty() {
            group.last_used_ms = Some(now.wall_ms);
        }
        self.drop_if_gone(now, id, effects);
        self.weigh(id, effects);
        self.check(id);
    }

    /// Gives every group its turn.
    fn with_each_group(
        &mut self,
        now: Now,
        effects: &mut Effects,
        act: impl Fn(&mut LiveGroup, &DurableState, &mut Turn<'_>),
    ) {
        for (id, group) in self.groups.iter_mut().filter(|(_, group)| !group.is_deleted) {
            act(group, &self.durable, &mut self.shared.turn(now, id, effects));
            group.check(self.shared.appends.in_flight(id));
        }
    }

    /// Asserts what must hold for a group that a step has touched.
    fn check(&self, id: &Text) {
        if !crate::CHECKS {
            return;
        }
        self.shared.appends.check();
        let in_flight = self.shared.appends.in_flight(id);
        match self.groups.get(id) {
            Some(group) => group.check(in_flight),
            None => assert!(in_flight.is_empty(), "{id} is gone before the results of its appends"),
        }
    }

    /// Tells what a group needs now for its members and for its offsets.
    fn weigh(&self, id: &Text, effects: &mut Effects) {
        // Not the id that was given: that may be a part of a large request.
        let found = self.groups.get_key_value(id).map(|(id, group)| (id.clone(), group.kind.memory_bytes()));
        let is_there = found.is_some() || self.durable.group(id).is_some();
        let (id, members_bytes) = found.unwrap_or_else(|| (records::own(id), 0));
        let group_bytes = if is_there { crate::memory::of_group(&id) } else { 0 };
        let committing_bytes = self.shared.appends.in_flight(&id).offsets_bytes();
        let bytes = group_bytes + self.durable.offsets_bytes(&id) + committing_bytes;
        effects.offsets_memory.push((id.clone(), bytes));
        effects.memory.push((id, members_bytes));
    }

    /// Makes the group if it is not there.
    fn ensure_group(&mut self, id: &Text) -> Result<(), ErrorCode> {
        if let Some(group) = self.groups.get_mut(id) {
            if group.is_deleted {
                // The group is deleted, but the log does not have that yet: later requests belong to a new group. Pending appends
                // of the old one still count.
                *group = LiveGroup::new(group.id.clone(), None);
            }
            return Ok(());
        }
        if id.len() > GROUP_ID_BYTES_MAX {
            return Err(ErrorCode::InvalidGroupId);
        }
        // A group stays when its members have left, so it needs room beside the committed offsets, even if it has none.
        let has_room =
            self.durable.group(id).is_some() || crate::memory::of_group(id) <= self.shared.offsets_bytes_left;
        if self.groups.len() >= GROUPS_MAX || !has_room {
            return Err(ErrorCode::PolicyViolation);
        }
        let id = records::own(id);
        self.groups.insert(id.clone(), LiveGroup::new(id, None));
        Ok(())
    }

    /// Forgets a deleted group once its deletion is settled, and one that never came to anything. If the log did not
    /// take all of a deletion, the group is what the log has left of it.
    fn drop_if_gone(&mut self, now: Now, id: &Text, effects: &mut Effects) {
        let Some(group) = self.groups.get_mut(id) else { return };
        if !self.shared.appends.in_flight(id).is_empty() {
            return;
        }
        let is_bare = group.kind.as_classic().is_some_and(classic::ClassicGroup::is_bare);
        match self.durable.group(id) {
            Some(durable) if group.is_deleted => {
                let turn = &mut self.shared.turn(now, &group.id, effects);
                group.rebuild(turn, Some(durable), &[]);
            }
            None if group.is_deleted || is_bare => drop(self.groups.remove(id)),
            _ => {}
        }
    }
}
