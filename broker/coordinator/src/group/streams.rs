//! Streams groups (KIP-1071) in the state machine: appends, timers and replies. [`crate::streams_group`] makes the decisions.
//! Like consumer groups, they are ahead of the log: see [`super::consumer`].
//!
//! A failover loses the soft state. The next coordinator checks again how the topology fits the topics, and no longer waits for
//! more members of a new group. It does not know who asked for a shutdown. Members send their endpoints and the progress of their
//! tasks again.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_wire::encode::EncodeError;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::command::{CoordinatorRecord, Effects, Now, OffsetCommit, Reply, RequestToken, Ticket};
use super::consumer::{commits_as_nobody, group_not_found, not_encoded};
use super::member::{LiveGroup, milliseconds};
use super::migrate::classic_tombstone;
use super::timers::{Deadline, TimerKind};
use super::{GroupCoordinator, GroupState, Turn};
use crate::consumer_group::{JOIN_EPOCH, Refusal};
use crate::memory::{self, Reserved};
use crate::streams_group::configure::Configured;
use crate::streams_group::endpoints::endpoints;
use crate::streams_group::heartbeat::{self, Decision};
use crate::streams_group::update::{self, Context};
use crate::streams_group::{
    Status, StatusCode, StreamsGroup, StreamsGroupConfig, StreamsHeartbeat, StreamsHeartbeatReply,
    StreamsMember, StreamsRecord, TaskOffsets,
};

/// A streams group as the leader sees it now.
#[derive(Debug)]
pub(crate) struct LiveStreams {
    /// With everything that was decided.
    pub(crate) group: StreamsGroup,
    /// By what they are for; none is kept that is not armed.
    pub(super) timers: BTreeMap<TimerKind, Deadline>,
    /// The topics that the group epoch goes by.
    looked_at: Option<i64>,
    /// The topology beside them.
    configured: Option<Arc<Configured>>,
    /// The member that asked for the whole application to stop, until the group is empty.
    shutdown_by: Option<Text>,
    /// Grows when what an endpoint answers for changes.
    endpoint_epoch: i32,
    /// How far the tasks of each member are.
    offsets: BTreeMap<Text, TaskOffsets>,
    /// Where the changelogs of these tasks end.
    end_offsets: BTreeMap<Text, TaskOffsets>,
    /// How many offsets both have.
    offsets_count: usize,
    reserved: Reserved,
    /// The last append about it.
    pub(super) last_append: Option<Ticket>,
}

impl LiveStreams {
    pub(crate) fn new(group: StreamsGroup) -> Self {
        Self {
            reserved: group.targeted(),
            group,
            timers: BTreeMap::new(),
            looked_at: None,
            configured: None,
            shutdown_by: None,
            endpoint_epoch: 0,
            offsets: BTreeMap::new(),
            end_offsets: BTreeMap::new(),
            offsets_count: 0,
            last_append: None,
        }
    }

    /// The records that take it out of the log.
    pub(crate) fn tombstones(&self, id: &Text) -> Result<Vec<CoordinatorRecord>, EncodeError> {
        encode(id, &update::delete(&self.group))
    }

    /// What the failure of an append need not take along.
    pub(super) fn keep_soft_state(&mut self, before: &Self) {
        self.shutdown_by.clone_from(&before.shutdown_by);
        self.endpoint_epoch = before.endpoint_epoch;
        self.offsets.clone_from(&before.offsets);
        self.end_offsets.clone_from(&before.end_offsets);
        self.offsets_count = before.offsets_count;
    }

    /// See [`crate::memory`].
    pub(crate) fn memory_bytes(&self) -> usize {
        self.group.memory_bytes()
            + self.reserved.unused_bytes(self.group.owned_count())
            + self.offsets_count * memory::ASSIGNED_BYTES
    }

    /// How far a member's tasks are, and where their changelogs end.
    pub(super) fn offsets_of(&self, member_id: &Text) -> (TaskOffsets, TaskOffsets) {
        let of = |all: &BTreeMap<Text, TaskOffsets>| all.get(member_id).cloned().unwrap_or_default();
        (of(&self.offsets), of(&self.end_offsets))
    }

    /// Offsets only help to place tasks, so those that need more than `left_bytes` are left out.
    fn keep_offsets(&mut self, member_id: &Text, command: &StreamsHeartbeat, left_bytes: usize) {
        let count_max = self.offsets_count + left_bytes / memory::ASSIGNED_BYTES;
        let Some(configured) = &self.configured else { return };
        let told =
            [(&command.task_offsets, &mut self.offsets), (&command.task_end_offsets, &mut self.end_offsets)];
        for (told, kept) in told {
            if let Some(Ok(told)) = told {
                let known = heartbeat::known_offsets(configured, told);
                let after = self.offsets_count + count(&known) - kept.get(member_id).map_or(0, count);
                if after <= count_max {
                    self.offsets_count = after;
                    kept.insert(member_id.clone(), known);
                }
            }
        }
    }

    fn forget_offsets(&mut self, member_id: &Text) {
        for kept in [&mut self.offsets, &mut self.end_offsets] {
            self.offsets_count -= kept.remove(member_id).as_ref().map_or(0, count);
        }
    }

    /// Who may commit offsets: members by their epoch, and those who are nobody's member while there are none.
    pub(crate) fn may_commit(&self, command: &OffsetCommit) -> Result<(), ErrorCode> {
        let epoch = command.generation_id;
        if commits_as_nobody(command, self.group.members().is_empty()) {
            return Ok(());
        }
        let transactional = command.transaction.is_some();
        let member = self.group.members().get(&command.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if !transactional && !command.takes_member_epoch {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let current = member.current.epoch;
        if epoch == current || ((0..current).contains(&epoch) && self.ran_since(member, command, epoch)) {
            return Ok(());
        }
        // Older versions of TxnOffsetCommit speak of generations only.
        let knows_epochs = command.takes_member_epoch;
        Err(if knows_epochs { ErrorCode::StaleMemberEpoch } else { ErrorCode::IllegalGeneration })
    }

    /// An older epoch is as good as the member's own where it has run every task since then: only others' tasks have
    /// moved.
    fn ran_since(&self, member: &StreamsMember, command: &OffsetCommit, epoch: i32) -> bool {
        let Some(topology) = self.group.topology() else { return false };
        let since = |subtopology: &Text, number: i32| {
            let both = [&member.current.assigned, &member.current.revoking];
            both.into_iter().find_map(|tasks| tasks.active.get(subtopology)?.get(&number).copied())
        };
        command.topics.iter().all(|(topic, offsets)| {
            topology.reader_of(topic).is_some_and(|subtopology| {
                let mut numbers = offsets.iter().map(|offset| offset.partition);
                numbers.all(|number| since(subtopology, number).is_some_and(|since| since <= epoch))
            })
        })
    }
}

fn count(offsets: &TaskOffsets) -> usize {
    offsets.values().map(BTreeMap::len).sum()
}

fn encode(id: &Text, records: &[StreamsRecord]) -> Result<Vec<CoordinatorRecord>, EncodeError> {
    records.iter().map(|record| crate::streams_group::records::encode(id, record)).collect()
}

fn not_streams(group_id: &Text) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {group_id} is not a streams group."))
}

impl GroupCoordinator {
    pub(super) fn streams_heartbeat(
        &mut self,
        now: Now,
        token: RequestToken,
        command: &StreamsHeartbeat,
        effects: &mut Effects,
    ) {
        let refuse = |refusal: Refusal| {
            (token, Reply::StreamsHeartbeat(Box::new(StreamsHeartbeatReply::refused(refusal))))
        };
        let joins = command.member_epoch == JOIN_EPOCH;
        let ready = self.ready_for(heartbeat::validate(command), &command.group_id, joins);
        if let Err(refusal) = ready {
            effects.replies.push(refuse(refusal));
            return;
        }
        let found = self.with_group(now, effects, &command.group_id, |turn, group| {
            if let Err(refusal) = turn.streams_heartbeat(group, token, command) {
                let (token, reply) = refuse(refusal);
                turn.reply(token, reply);
            }
        });
        if found.is_none() {
            effects.replies.push(refuse(group_not_found(&command.group_id)));
        }
    }
}

impl Turn<'_> {
    /// The settings of streams groups as they are for this one.
    pub(super) fn streams_config(&self, id: &Text) -> StreamsGroupConfig {
        self.config.streams.of_group(self.machinery.overrides.get(id).map(|own| &own.streams))
    }

    fn with_streams_context<R>(
        &self,
        id: &Text,
        streams: &LiveStreams,
        act: impl FnOnce(&Context<'_>) -> R,
    ) -> R {
        let topics = &*self.machinery.topics;
        act(&Context {
            config: &self.streams_config(id),
            topics,
            wall_ms: self.now.wall_ms,
            look_at_topics: streams.looked_at != Some(topics.version()),
            configured: streams.configured.as_ref(),
            is_delayed: streams.timers.contains_key(&TimerKind::InitialRebalance),
            offsets: &streams.offsets,
            memory_left: self.machinery.memory_left(),
            reserved: streams.reserved,
            // An assignment also looks at all members and their offsets. They count as the tasks that need the same memory.
            pause_ms: Reserved(streams.memory_bytes() / memory::ASSIGNED_BYTES).pause_ms(),
        })
    }

    fn streams_heartbeat(
        &mut self,
        group: &mut LiveGroup,
        token: RequestToken,
        command: &StreamsHeartbeat,
    ) -> Result<(), Refusal> {
        if command.member_epoch < JOIN_EPOCH {
            return self.leave_streams_group(group, token, command);
        }
        let joins = command.member_epoch == JOIN_EPOCH;
        let (converted, mut records) = match &group.streams {
            Some(_) => (None, Vec::new()),
            // In a group without members, the next member that joins decides the type.
            None if joins
                && group.consumer.is_none()
                && group.share.is_none()
                && group.state == GroupState::Empty =>
            {
                let tombstone = classic_tombstone(group)?;
                (Some(LiveStreams::new(StreamsGroup::default())), tombstone)
            }
            None => return Err(not_streams(&group.id)),
        };
        let live = converted.as_ref().or(group.streams.as_deref());
        let Some(streams) = live else { return Err(not_streams(&group.id)) };
        let decision = self.with_streams_context(&group.id, streams, |context| {
            heartbeat::decide(&streams.group, context, command)
        })?;
        let Decision { records: decided, mut reply, configured, moves_endpoint, gone, starts_delay } =
            decision;
        records.extend(encode(&group.id, &decided).map_err(|_| not_encoded())?);
        if let Some(converted) = converted {
            self.become_streams_group(group, converted);
        }
        self.apply_streams(group, &decided, configured);
        if let Some(gone) = &gone {
            self.cancel_member_timers(group, gone);
        }
        if starts_delay {
            let delay_ms = milliseconds(self.streams_config(&group.id).initial_rebalance_delay_ms);
            self.arm_consumer_timer(group, TimerKind::InitialRebalance, delay_ms);
        }
        self.arm_session(group, &reply.member_id);
        let topics = Arc::clone(&self.machinery.topics);
        if let Some(streams) = group.streams.as_deref_mut() {
            if moves_endpoint {
                streams.endpoint_epoch = streams.endpoint_epoch.wrapping_add(1);
            }
            streams.keep_offsets(&reply.member_id, command, self.machinery.memory_left());
            reply.endpoint_epoch = streams.endpoint_epoch;
            if command.endpoint_epoch != streams.endpoint_epoch {
                reply.endpoints = endpoints(&streams.group, &topics);
            }
            if command.shutdown_application {
                streams.shutdown_by = Some(reply.member_id.clone());
            }
            reply.status.extend(streams.shutdown_by.as_ref().map(shutdown));
        }
        self.append_ahead(group, records, Some((token, Reply::StreamsHeartbeat(Box::new(reply)))));
        Ok(())
    }

    fn leave_streams_group(
        &mut self,
        group: &mut LiveGroup,
        token: RequestToken,
        command: &StreamsHeartbeat,
    ) -> Result<(), Refusal> {
        let Some(streams) = group.streams.as_deref_mut() else { return Err(not_streams(&group.id)) };
        let returns = heartbeat::leave(&streams.group, command)?;
        if command.shutdown_application {
            streams.shutdown_by = Some(command.member_id.detached());
        }
        let reply = StreamsHeartbeatReply::of(command.member_id.clone(), command.member_epoch);
        let answer = Some((token, Reply::StreamsHeartbeat(Box::new(reply))));
        let Some(returns) = returns else {
            return self.remove_streams_member(group, &command.member_id, answer);
        };
        let decided = [returns];
        let records = encode(&group.id, &decided).map_err(|_| not_encoded())?;
        self.apply_streams(group, &decided, None);
        self.append_ahead(group, records, answer);
        Ok(())
    }

    /// Removes a member; the others share the tasks again.
    pub(super) fn remove_streams_member(
        &mut self,
        group: &mut LiveGroup,
        member_id: &Text,
        answer: Option<(RequestToken, Reply)>,
    ) -> Result<(), Refusal> {
        let Some(streams) = group.streams.as_deref_mut() else { return Ok(()) };
        let Some(member) = streams.group.members().get(member_id) else { return Ok(()) };
        if member.metadata.user_endpoint.is_some() {
            streams.endpoint_epoch = streams.endpoint_epoch.wrapping_add(1);
        }
        let decided = update::remove(&streams.group, &member_id.detached());
        let records = encode(&group.id, &decided).map_err(|_| not_encoded())?;
        self.cancel_member_timers(group, member_id);
        self.apply_streams(group, &decided, None);
        self.append_ahead(group, records, answer);
        Ok(())
    }

    /// The first members of a group have waited for more: now they get their tasks.
    pub(super) fn initial_rebalance(&mut self, group: &mut LiveGroup) {
        let Some(streams) = group.streams.as_deref() else { return };
        let decided = self
            .with_streams_context(&group.id, streams, |context| update::delay_over(&streams.group, context));
        // If it could not be encoded, the next heartbeat would work the target out.
        let Ok(records) = encode(&group.id, &decided) else { return };
        let before_bytes = group.memory_bytes();
        self.apply_streams(group, &decided, None);
        // The timers of many groups can be due in one step.
        if let Some(left) = &mut self.machinery.memory_left {
            *left = left.saturating_sub(group.memory_bytes().saturating_sub(before_bytes));
        }
        self.append_ahead(group, records, None);
    }

    /// What is decided counts from now on.
    fn apply_streams(
        &mut self,
        group: &mut LiveGroup,
        decided: &[StreamsRecord],
        configured: Option<Arc<Configured>>,
    ) {
        let version = self.machinery.topics.version();
        let Some(streams) = &mut group.streams else { return };
        let target_epoch = streams.group.target_epoch;
        let mut moved = Vec::new();
        for record in decided {
            if let StreamsRecord::Current(member_id, Some(_)) = record {
                moved.push(member_id.clone());
            }
            if let StreamsRecord::Member(member_id, None) = record {
                streams.forget_offsets(member_id);
            }
            streams.group.apply(record.clone());
        }
        if streams.group.target_epoch != target_epoch {
            streams.reserved = streams.group.targeted();
        }
        if streams.group.members().is_empty() {
            streams.shutdown_by = None;
        }
        if configured.is_some() {
            streams.configured = configured;
            streams.looked_at = Some(version);
        }
        for member_id in moved {
            self.arm_revocation(group, &member_id);
        }
    }

    fn become_streams_group(&mut self, group: &mut LiveGroup, streams: LiveStreams) {
        self.drop_soft_state(group, ErrorCode::RebalanceInProgress);
        let mut converted = LiveGroup::new(group.id.clone());
        converted.in_flight = std::mem::take(&mut group.in_flight);
        converted.appends_in_flight = group.appends_in_flight;
        converted.streams = Some(Box::new(streams));
        *group = converted;
    }
}

fn shutdown(member_id: &Text) -> Status {
    let detail = format!(
        "Streams group member {member_id} encountered a fatal error and requested a shutdown for the entire application."
    );
    Status { code: StatusCode::ShutdownApplication, detail: Text::from(detail) }
}
