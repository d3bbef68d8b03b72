//! Consumer groups (KIP-848) in the state machine: appends, timers and replies. [`crate::consumer_group`] makes the decisions.
//!
//! A consumer group is ahead of the log: a decision applies to the next request immediately, so members need not wait for each
//! other. A reply waits until everything in it is committed. If an append fails, the state machine rebuilds the group from the
//! log and the remaining appends.

use std::collections::BTreeSet;

use ottla_wire::encode::EncodeError;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::appends::Answer;
use super::classic::ClassicGroup;
use super::command::{OffsetCommit, Reply};
use super::config::GroupConfig;
use super::migrate;
use super::timers::TimerKind;
use super::turn::{GroupTimers, Turn};
use crate::consumer_group::heartbeat::{self, Decision};
use crate::consumer_group::update::Context;
use crate::consumer_group::{
    Assigned, ConsumerGroup, ConsumerHeartbeat, ConsumerMember, ConsumerRecord, GroupOverrides, JOIN_EPOCH,
    MemberState, Refusal, TopicsView, leave,
};
use crate::memory::Reserved;
use crate::{CoordinatorRecord, Now, RequestToken};

/// How soon patterns are resolved again after topics have changed: many may change one after the other.
const REGEX_REFRESH_PAUSE_MS: u64 = 10_000;

/// The classic group that takes a consumer group's place, if the last member of the consumer protocol has gone.
pub(super) type Downgraded = Option<Box<ClassicGroup>>;

/// A consumer group as the leader sees it now.
#[derive(Debug)]
pub(crate) struct LiveConsumer {
    /// With everything that was decided.
    pub(crate) group: ConsumerGroup,
    pub(super) timers: GroupTimers,
    /// The topics that the group epoch goes by.
    looked_at: Option<i64>,
    /// The topics that patterns were resolved against, and when on the monotonic clock.
    resolved: Option<(i64, u64)>,
    reserved: Reserved,
}

impl LiveConsumer {
    pub(crate) fn new(group: ConsumerGroup) -> Self {
        let reserved = group.targeted();
        Self { group, timers: GroupTimers::default(), looked_at: None, resolved: None, reserved }
    }

    /// See [`crate::memory`].
    pub(crate) fn memory_bytes(&self) -> usize {
        self.group.memory_bytes() + self.reserved.unused_bytes(self.group.owned_count())
    }

    /// The records that take it out of the log.
    pub(crate) fn tombstones(&self, id: &Text) -> Result<Vec<CoordinatorRecord>, EncodeError> {
        encode(id, &leave::delete(&self.group))
    }

    /// Whether all patterns are to be compared with the topics again.
    fn patterns_are_due(&self, now: Now, config: &GroupConfig, topics_version: i64) -> bool {
        let interval_ms = u64::try_from(config.consumer.regex_refresh_interval_ms).unwrap_or(0);
        let is_due = |(version, at_ms): (i64, u64)| {
            let age_ms = now.monotonic_ms.saturating_sub(at_ms);
            age_ms >= interval_ms || (version != topics_version && age_ms >= REGEX_REFRESH_PAUSE_MS)
        };
        !self.group.regex_counts().is_empty() && self.resolved.is_none_or(is_due)
    }

    /// Who may commit offsets: members by their epoch, and those who are nobody's member while there are none.
    pub(crate) fn may_commit(&self, command: &OffsetCommit, topics: &TopicsView) -> Result<(), ErrorCode> {
        let epoch = command.generation_id;
        if commits_as_nobody(command, self.group.members().is_empty()) {
            return Ok(());
        }
        let transactional = command.transaction.is_some();
        let member = self.group.members().get(&command.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if !transactional && !member.is_classic() && !command.takes_member_epoch {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let is_older = !member.is_classic() && (0..member.current.epoch).contains(&epoch);
        let checked =
            if is_older { had_since(member, command, epoch, topics) } else { check_epoch(member, epoch) };
        // Older versions of TxnOffsetCommit speak of generations only.
        checked.map_err(|error| match error {
            ErrorCode::StaleMemberEpoch if !command.takes_member_epoch => ErrorCode::IllegalGeneration,
            other => other,
        })
    }

    /// Runs `act` with what decisions about the group go by.
    pub(super) fn with_context<R>(&self, turn: &Turn<'_>, act: impl FnOnce(&Context<'_>) -> R) -> R {
        let nothing = GroupOverrides::default();
        act(&Context {
            config: &turn.config.consumer,
            overrides: turn.overrides.unwrap_or(&nothing),
            topics: turn.topics,
            wall_ms: turn.now.wall_ms,
            look_at_topics: self.looked_at != Some(turn.topics.version()),
            refresh_regexes: false,
            memory_left: turn.memory_left(),
            reserved: self.reserved,
            matches: None,
        })
    }

    pub(super) fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        token: RequestToken,
        command: &ConsumerHeartbeat,
    ) -> Result<Downgraded, Refusal> {
        let (decision, refreshed) = self.decide(turn, command)?;
        if let (None, Some(gone)) = (&decision.member_id, &decision.gone) {
            let answer = Some((token, Reply::ConsumerHeartbeat(decision.reply)));
            return self.remove_members(turn, &BTreeSet::from([gone.clone()]), answer);
        }
        let records = encode(&turn.group_id, &decision.records).map_err(|_| not_encoded())?;
        let reply = self.carry_out(turn, command, decision, refreshed);
        turn.append_ahead(records, Some((token, reply)));
        Ok(None)
    }

    /// The group that replaces a classic one because a member joins with this heartbeat. A refusal leaves the classic group as it is.
    pub(super) fn replacing(
        classic: &mut ClassicGroup,
        turn: &mut Turn<'_>,
        token: RequestToken,
        command: &ConsumerHeartbeat,
    ) -> Result<Self, Refusal> {
        let (group, mut records) = migrate::upgrade(classic, turn)?;
        let mut consumer = Self::new(group);
        let (decision, refreshed) = consumer.decide(turn, command)?;
        records.extend(encode(&turn.group_id, &decision.records).map_err(|_| not_encoded())?);
        classic.drop_soft_state(turn, ErrorCode::RebalanceInProgress);
        consumer.arm_timers(turn);
        let reply = consumer.carry_out(turn, command, decision, refreshed);
        turn.append_ahead(records, Some((token, reply)));
        Ok(consumer)
    }

    /// Also returns the version of the topics, if all patterns were compared with them.
    fn decide(
        &self,
        turn: &Turn<'_>,
        command: &ConsumerHeartbeat,
    ) -> Result<(Decision, Option<i64>), Refusal> {
        // If topics were created since the caller asked which patterns to compare, the next heartbeat compares them again.
        let refresh_regexes = self.patterns_are_due(turn.now, turn.config, turn.topics.version())
            && self.group.regex_counts().keys().all(|pattern| command.matches.topics.contains_key(pattern));
        let decision = self.with_context(turn, |context| {
            let context = &Context { matches: Some(&command.matches), refresh_regexes, ..*context };
            heartbeat::decide(&self.group, context, command)
        })?;
        Ok((decision, refresh_regexes.then_some(command.matches.version)))
    }

    fn carry_out(
        &mut self,
        turn: &mut Turn<'_>,
        command: &ConsumerHeartbeat,
        decision: Decision,
        refreshed: Option<i64>,
    ) -> Reply {
        let Decision { records, reply, member_id, gone } = decision;
        let leaves = command.member_epoch < JOIN_EPOCH;
        self.apply_decided(turn, &records, refreshed, !leaves);
        if let Some(gone) = &gone {
            self.timers.cancel_member(turn, gone);
        }
        if let Some(member_id) = member_id.filter(|_| !leaves) {
            self.arm_session(turn, &member_id);
        }
        Reply::ConsumerHeartbeat(reply)
    }

    /// What is decided counts from now on. `refreshed`: all patterns were compared with the topics of this version. `looked`: the decision
    /// went by the topics there are.
    pub(super) fn apply_decided(
        &mut self,
        turn: &mut Turn<'_>,
        decided: &[ConsumerRecord],
        refreshed: Option<i64>,
        looked: bool,
    ) {
        let version = turn.topics.version();
        let target_epoch = self.group.target_epoch;
        let mut moved = BTreeSet::new();
        for record in decided {
            if let ConsumerRecord::Current(member_id, Some(_)) = record {
                moved.insert(member_id.clone());
            }
            self.group.apply(record.clone());
        }
        if self.group.target_epoch != target_epoch || self.group.members().is_empty() {
            self.reserved = self.group.targeted();
        }
        if looked {
            self.looked_at = Some(version);
            let first = decided.iter().find_map(|record| match record {
                ConsumerRecord::Regex(_, Some(resolved)) => Some(resolved.version),
                _ => None,
            });
            let resolved = refreshed.or(first.filter(|_| self.resolved.is_none()));
            if let Some(version) = resolved {
                self.resolved = Some((version, turn.now.monotonic_ms));
            }
        }
        for member_id in moved {
            self.arm_revocation(turn, &member_id);
        }
    }

    /// Removes members; the others share the partitions again. If only members of the classic protocol are left, the group may
    /// become a classic one again.
    pub(super) fn remove_members(
        &mut self,
        turn: &mut Turn<'_>,
        gone: &BTreeSet<Text>,
        answer: Option<Answer>,
    ) -> Result<Downgraded, Refusal> {
        if migrate::downgrades(&self.group, turn.config, gone) {
            let mut classic = migrate::downgrade(self, turn, gone, answer)?;
            classic.prepare_rebalance(turn);
            return Ok(Some(classic));
        }
        let decided = self.with_context(turn, |context| leave::remove(&self.group, context, gone));
        let records = encode(&turn.group_id, &decided).map_err(|_| not_encoded())?;
        for member_id in gone {
            self.timers.cancel_member(turn, member_id);
        }
        self.apply_decided(turn, &decided, None, false);
        turn.append_ahead(records, answer);
        Ok(None)
    }

    /// A timer's entry came up: removes a member that is silent or slow.
    pub(super) fn timer_up(&mut self, turn: &mut Turn<'_>, timer: &TimerKind) -> Downgraded {
        if !self.timers.take_if_due(turn, timer) {
            return None;
        }
        let removed = self.remove_members(turn, &BTreeSet::from([timer.member_id()?.clone()]), None);
        // It cannot fail: the names are in the log already. If it did, the member would stay until it is silent again.
        debug_assert!(removed.is_ok());
        removed.ok().flatten()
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
    pub(super) fn arm_session(&mut self, turn: &mut Turn<'_>, member_id: &Text) {
        let Some(member) = self.group.members().get(member_id) else { return };
        let own_ms = turn.overrides.and_then(|own| own.session_timeout_ms);
        let timeout_ms = match &member.metadata.classic {
            Some(classic) => classic.session_timeout_ms,
            None => own_ms.unwrap_or(turn.config.consumer.session_timeout_ms),
        };
        self.timers.arm(turn, TimerKind::session(member_id), timeout_ms);
    }

    fn arm_revocation(&mut self, turn: &mut Turn<'_>, member_id: &Text) {
        let Some(member) = self.group.members().get(member_id) else { return };
        let revokes =
            member.current.state == MemberState::UnrevokedPartitions && !member.current.revoking.is_empty();
        self.timers.set_revocation(turn, member_id, revokes, member.metadata.rebalance_timeout_ms);
    }
}

/// See [`super::GroupCoordinator::patterns_to_match`]. `consumer`: the group, if it is a consumer group yet.
pub(super) fn patterns_to_match(
    consumer: Option<&LiveConsumer>,
    now: Now,
    config: &GroupConfig,
    topics_version: i64,
    command: &ConsumerHeartbeat,
) -> Vec<Text> {
    if command.member_epoch < JOIN_EPOCH {
        return Vec::new();
    }
    let member = consumer.and_then(|consumer| consumer.group.members().get(&command.member_id));
    let before = member.and_then(|member| member.metadata.pattern());
    let own = command.regex.as_ref().filter(|pattern| !pattern.is_empty());
    let own = own.or(before.filter(|_| command.regex.is_none()));
    let due = consumer.filter(|consumer| consumer.patterns_are_due(now, config, topics_version));
    let mut wanted: Vec<Text> =
        due.into_iter().flat_map(|consumer| consumer.group.regex_counts().keys()).cloned().collect();
    let is_known = |pattern: &&Text| {
        consumer.is_some_and(|consumer| {
            let group = &consumer.group;
            group.regexes().contains_key(*pattern)
                || (due.is_some() && group.regex_counts().contains_key(*pattern))
        })
    };
    wanted.extend(own.filter(|pattern| !is_known(pattern)).map(Text::detached));
    wanted
}

/// Whether the offsets are nobody's member's, who may commit while there are none; clients that do not name theirs in
/// transactions may too.
pub(super) fn commits_as_nobody(command: &OffsetCommit, is_empty: bool) -> bool {
    let names_nobody = command.member_id.is_empty() && command.group_instance_id.is_none();
    command.generation_id < 0 && (is_empty || (command.transaction.is_some() && names_nobody))
}

/// An older epoch is as good as the member's own where it has had every partition since then: only others' partitions
/// have moved (KIP-1251).
fn had_since(
    member: &ConsumerMember,
    command: &OffsetCommit,
    epoch: i32,
    topics: &TopicsView,
) -> Result<(), ErrorCode> {
    let current = &member.current;
    let since = |id: uuid::Uuid, partition: i32| {
        let of =
            |partitions: &Assigned| partitions.get(&id).and_then(|numbers| numbers.get(&partition)).copied();
        of(&current.assigned).or_else(|| of(&current.revoking))
    };
    let had = command.topics.iter().all(|(name, offsets)| {
        topics.by_name(name).is_some_and(|topic| {
            let mut numbers = offsets.iter().map(|offset| offset.partition);
            numbers.all(|number| since(topic.id, number).is_some_and(|since| since <= epoch))
        })
    });
    if had { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
}

pub(super) fn check_epoch(member: &ConsumerMember, epoch: i32) -> Result<(), ErrorCode> {
    if epoch == member.current.epoch {
        Ok(())
    } else if member.is_classic() {
        Err(ErrorCode::IllegalGeneration)
    } else {
        Err(ErrorCode::StaleMemberEpoch)
    }
}

pub(super) fn encode(id: &Text, records: &[ConsumerRecord]) -> Result<Vec<CoordinatorRecord>, EncodeError> {
    records.iter().map(|record| crate::consumer_group::records::encode(id, record)).collect()
}

pub(super) fn group_not_found(group_id: &Text) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {group_id} not found."))
}

pub(super) fn not_encoded() -> Refusal {
    Refusal::new(ErrorCode::UnknownServerError, "The change is too large for the group's records.")
}
