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

use super::appends::Answer;
use super::classic::ClassicGroup;
use super::command::{OffsetCommit, Reply};
use super::consumer::{commits_as_nobody, not_encoded};
use super::migrate::classic_tombstone;
use super::timers::TimerKind;
use super::turn::{GroupTimers, Turn};
use crate::consumer_group::{JOIN_EPOCH, MemberState, Refusal};
use crate::memory::{self, Reserved};
use crate::streams_group::configure::Configured;
use crate::streams_group::endpoints::endpoints;
use crate::streams_group::heartbeat::{self, Decision};
use crate::streams_group::update::{self, Context};
use crate::streams_group::{
    Status, StatusCode, StreamsGroup, StreamsGroupConfig, StreamsHeartbeat, StreamsHeartbeatReply,
    StreamsMember, StreamsRecord, TaskOffsets,
};
use crate::{CoordinatorRecord, RequestToken};

/// A streams group as the leader sees it now.
#[derive(Debug)]
pub(crate) struct LiveStreams {
    /// With everything that was decided.
    pub(crate) group: StreamsGroup,
    pub(super) timers: GroupTimers,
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
}

impl LiveStreams {
    pub(crate) fn new(group: StreamsGroup) -> Self {
        Self {
            reserved: group.targeted(),
            group,
            timers: GroupTimers::default(),
            looked_at: None,
            configured: None,
            shutdown_by: None,
            endpoint_epoch: 0,
            offsets: BTreeMap::new(),
            end_offsets: BTreeMap::new(),
            offsets_count: 0,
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

    /// Asserts that the counts agree with what they count. It looks at the whole group.
    pub(super) fn check(&self) {
        self.group.check();
        assert_eq!(
            self.offsets_count,
            self.offsets.values().chain(self.end_offsets.values()).map(count).sum::<usize>()
        );
    }

    /// Runs `act` with what decisions about the group go by.
    fn with_context<R>(&self, turn: &Turn<'_>, act: impl FnOnce(&Context<'_>) -> R) -> R {
        act(&Context {
            config: &config(turn),
            topics: turn.topics,
            wall_ms: turn.now.wall_ms,
            look_at_topics: self.looked_at != Some(turn.topics.version()),
            configured: self.configured.as_ref(),
            is_delayed: self.timers.is_armed(&TimerKind::InitialRebalance),
            offsets: &self.offsets,
            memory_left: turn.memory_left(),
            reserved: self.reserved,
            // An assignment also looks at all members and their offsets. They count as the tasks that need the same memory.
            pause_ms: Reserved(self.memory_bytes() / memory::ASSIGNED_BYTES).pause_ms(),
        })
    }

    pub(super) fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        token: RequestToken,
        command: &StreamsHeartbeat,
    ) -> Result<(), Refusal> {
        if command.member_epoch < JOIN_EPOCH {
            return self.leave(turn, token, command);
        }
        let decision = self.with_context(turn, |context| heartbeat::decide(&self.group, context, command))?;
        let records = encode(&turn.group_id, &decision.records).map_err(|_| not_encoded())?;
        let reply = self.carry_out(turn, command, decision);
        turn.append_ahead(records, Some((token, reply)));
        Ok(())
    }

    /// The group that replaces an empty classic one because a member joins with this heartbeat. A refusal leaves the classic group as
    /// it is.
    pub(super) fn replacing(
        classic: &mut ClassicGroup,
        turn: &mut Turn<'_>,
        token: RequestToken,
        command: &StreamsHeartbeat,
    ) -> Result<Self, Refusal> {
        let mut records = classic_tombstone(classic, turn)?;
        let mut streams = Self::new(StreamsGroup::default());
        let decision =
            streams.with_context(turn, |context| heartbeat::decide(&streams.group, context, command))?;
        records.extend(encode(&turn.group_id, &decision.records).map_err(|_| not_encoded())?);
        classic.drop_soft_state(turn, ErrorCode::RebalanceInProgress);
        let reply = streams.carry_out(turn, command, decision);
        turn.append_ahead(records, Some((token, reply)));
        Ok(streams)
    }

    fn carry_out(&mut self, turn: &mut Turn<'_>, command: &StreamsHeartbeat, decision: Decision) -> Reply {
        let Decision { records, mut reply, configured, moves_endpoint, gone, starts_delay } = decision;
        self.apply_decided(turn, &records, configured);
        if let Some(gone) = &gone {
            self.timers.cancel_member(turn, gone);
        }
        if starts_delay {
            let delay_ms = config(turn).initial_rebalance_delay_ms;
            self.timers.arm(turn, TimerKind::InitialRebalance, delay_ms);
        }
        self.arm_session(turn, &reply.member_id);
        if moves_endpoint {
            self.endpoint_epoch = self.endpoint_epoch.wrapping_add(1);
        }
        self.keep_offsets(&reply.member_id, command, turn.memory_left());
        reply.endpoint_epoch = self.endpoint_epoch;
        if command.endpoint_epoch != self.endpoint_epoch {
            reply.endpoints = endpoints(&self.group, turn.topics);
        }
        if command.shutdown_application {
            self.shutdown_by = Some(reply.member_id.clone());
        }
        reply.status.extend(self.shutdown_by.as_ref().map(shutdown));
        Reply::StreamsHeartbeat(Box::new(reply))
    }

    fn leave(
        &mut self,
        turn: &mut Turn<'_>,
        token: RequestToken,
        command: &StreamsHeartbeat,
    ) -> Result<(), Refusal> {
        let returns = heartbeat::leave(&self.group, command)?;
        if command.shutdown_application {
            self.shutdown_by = Some(command.member_id.detached());
        }
        let reply = StreamsHeartbeatReply::of(command.member_id.clone(), command.member_epoch);
        let answer = Some((token, Reply::StreamsHeartbeat(Box::new(reply))));
        let Some(returns) = returns else {
            return self.remove_member(turn, &command.member_id, answer);
        };
        let decided = [returns];
        let records = encode(&turn.group_id, &decided).map_err(|_| not_encoded())?;
        self.apply_decided(turn, &decided, None);
        turn.append_ahead(records, answer);
        Ok(())
    }

    /// Removes a member; the others share the tasks again.
    fn remove_member(
        &mut self,
        turn: &mut Turn<'_>,
        member_id: &Text,
        answer: Option<Answer>,
    ) -> Result<(), Refusal> {
        let Some(member) = self.group.members().get(member_id) else { return Ok(()) };
        if member.metadata.user_endpoint.is_some() {
            self.endpoint_epoch = self.endpoint_epoch.wrapping_add(1);
        }
        let decided = update::remove(&self.group, &member_id.detached());
        let records = encode(&turn.group_id, &decided).map_err(|_| not_encoded())?;
        self.timers.cancel_member(turn, member_id);
        self.apply_decided(turn, &decided, None);
        turn.append_ahead(records, answer);
        Ok(())
    }

    /// The first members of a group have waited for more: now they get their tasks.
    fn initial_rebalance(&mut self, turn: &mut Turn<'_>) {
        let decided = self.with_context(turn, |context| update::delay_over(&self.group, context));
        // If it could not be encoded, the next heartbeat would work the target out.
        let Ok(records) = encode(&turn.group_id, &decided) else { return };
        let before_bytes = self.memory_bytes();
        self.apply_decided(turn, &decided, None);
        // The timers of many groups can be due in one step.
        turn.take_memory(self.memory_bytes().saturating_sub(before_bytes));
        turn.append_ahead(records, None);
    }

    /// What is decided counts from now on.
    fn apply_decided(
        &mut self,
        turn: &mut Turn<'_>,
        decided: &[StreamsRecord],
        configured: Option<Arc<Configured>>,
    ) {
        let version = turn.topics.version();
        let target_epoch = self.group.target_epoch;
        let mut moved = Vec::new();
        for record in decided {
            if let StreamsRecord::Current(member_id, Some(_)) = record {
                moved.push(member_id.clone());
            }
            if let StreamsRecord::Member(member_id, None) = record {
                self.forget_offsets(member_id);
            }
            self.group.apply(record.clone());
        }
        if self.group.target_epoch != target_epoch {
            self.reserved = self.group.targeted();
        }
        if self.group.members().is_empty() {
            self.shutdown_by = None;
        }
        if configured.is_some() {
            self.configured = configured;
            self.looked_at = Some(version);
        }
        for member_id in moved {
            self.arm_revocation(turn, &member_id);
        }
    }

    /// A timer's entry came up: ends the wait for the first members, or removes a member that is silent or slow.
    pub(super) fn timer_up(&mut self, turn: &mut Turn<'_>, timer: &TimerKind) {
        if !self.timers.take_if_due(turn, timer) {
            return;
        }
        if let Some(member_id) = timer.member_id() {
            let removed = self.remove_member(turn, member_id, None);
            // It cannot fail: the names are in the log already. If it did, the member would stay until it is silent again.
            debug_assert!(removed.is_ok());
        } else {
            self.initial_rebalance(turn);
        }
    }

    /// Starts the timeouts of all members.
    pub(super) fn arm_timers(&mut self, turn: &mut Turn<'_>) {
        let members: Vec<Text> = self.group.members().keys().cloned().collect();
        for member_id in members {
            self.arm_session(turn, &member_id);
            self.arm_revocation(turn, &member_id);
        }
    }

    /// The member showed a sign of life.
    fn arm_session(&mut self, turn: &mut Turn<'_>, member_id: &Text) {
        let timeout_ms = config(turn).session_timeout_ms;
        self.timers.arm(turn, TimerKind::session(member_id), timeout_ms);
    }

    fn arm_revocation(&mut self, turn: &mut Turn<'_>, member_id: &Text) {
        let Some(member) = self.group.members().get(member_id) else { return };
        let revokes =
            member.current.state == MemberState::UnrevokedPartitions && !member.current.revoking.is_empty();
        self.timers.set_revocation(turn, member_id, revokes, member.metadata.rebalance_timeout_ms);
    }
}

/// The settings of streams groups as they are for this one.
fn config(turn: &Turn<'_>) -> StreamsGroupConfig {
    turn.config.streams.of_group(turn.overrides.map(|own| &own.streams))
}

fn count(offsets: &TaskOffsets) -> usize {
    offsets.values().map(BTreeMap::len).sum()
}

fn encode(id: &Text, records: &[StreamsRecord]) -> Result<Vec<CoordinatorRecord>, EncodeError> {
    records.iter().map(|record| crate::streams_group::records::encode(id, record)).collect()
}

pub(super) fn not_streams(group_id: &Text) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {group_id} is not a streams group."))
}

fn shutdown(member_id: &Text) -> Status {
    let detail = format!(
        "Streams group member {member_id} encountered a fatal error and requested a shutdown for the entire application."
    );
    Status { code: StatusCode::ShutdownApplication, detail: Text::from(detail) }
}
