//! Share groups (KIP-932) in the state machine: appends, timers and replies. [`crate::share_group`] makes the decisions. Like a
//! consumer group, a share group is ahead of the log (see `consumer.rs`).

use std::collections::BTreeMap;

use ottla_wire::encode::EncodeError;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use uuid::Uuid;

use super::classic::ClassicGroup;
use super::command::Reply;
use super::consumer::not_encoded;
use super::state::DurableGroup;
use super::timers::TimerKind;
use super::turn::{GroupTimers, Turn};
use crate::consumer_group::{Partitions, Refusal};
use crate::memory::Reserved;
use crate::share_group::heartbeat::{self, ShareContext};
use crate::share_group::{ShareGroup, ShareHeartbeat, ShareRecord, ShareStateCommand, offsets, records};
use crate::{CoordinatorRecord, RequestToken};

/// A share group as the leader sees it now.
#[derive(Debug, Default)]
pub(crate) struct LiveShare {
    /// With everything that was decided.
    pub(crate) group: ShareGroup,
    /// Members' sessions.
    pub(super) timers: GroupTimers,
    /// When the initialisation of share-partitions of a topic was begun, on the monotonic clock; topics that are not here
    /// were begun by an earlier leader.
    initializing: BTreeMap<Uuid, u64>,
    /// The topics that it last looked at. None: the share-partitions that are kept have changed since.
    looked_at: Option<i64>,
    reserved: Reserved,
}

impl LiveShare {
    pub(crate) fn new(group: ShareGroup) -> Self {
        Self { reserved: group.targeted(), group, ..Self::default() }
    }

    /// See [`crate::memory`].
    pub(crate) fn memory_bytes(&self) -> usize {
        self.group.memory_bytes() + self.reserved.unused_bytes(self.group.owned_count())
    }

    /// Changes the group. The epoch of a target comes after its parts.
    pub(super) fn apply(&mut self, record: ShareRecord) {
        let ends_target = matches!(record, ShareRecord::TargetEpoch(_));
        self.group.apply(record);
        if ends_target {
            self.reserved = self.group.targeted();
        }
    }

    /// The records that take it out of the log.
    pub(crate) fn tombstones(&self, id: &Text) -> Result<Vec<CoordinatorRecord>, EncodeError> {
        records::encode_all(id, &self.group.tombstones())
    }

    /// What an earlier leader, or this one long ago, began to initialise and nobody has ended.
    fn retries(&self, now_ms: u64, interval_ms: u64) -> Partitions {
        let is_due = |id: &Uuid| {
            self.initializing.get(id).is_none_or(|begun_ms| now_ms.saturating_sub(*begun_ms) >= interval_ms)
        };
        let initializing = self.group.partitions.initializing.iter();
        initializing.filter(|(id, _)| is_due(id)).map(|(id, (_, numbers))| (*id, numbers.clone())).collect()
    }

    fn context<'a>(&self, turn: &Turn<'a>) -> ShareContext<'a> {
        ShareContext {
            look_at_topics: self.looked_at != Some(turn.topics.version()),
            config: &turn.config.share,
            overrides: turn.overrides.map(|own| own.share).unwrap_or_default(),
            topics: turn.topics,
            wall_ms: turn.now.wall_ms,
            memory_left: turn.memory_left(),
            reserved: self.reserved,
        }
    }

    pub(super) fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        token: RequestToken,
        command: &ShareHeartbeat,
    ) -> Result<(), Refusal> {
        let retries = self.retries(turn.now.monotonic_ms, turn.config.share.initialize_retry_interval_ms);
        let decision = heartbeat::decide(&self.group, &self.context(turn), command, &retries)?;
        let records = records::encode_all(&turn.group_id, &decision.records).map_err(|_| not_encoded())?;
        self.looked_at = (!decision.waits_for_memory).then_some(turn.topics.version());
        for record in decision.records {
            self.apply(record);
        }
        if let Some(initialize) = &decision.reply.initialize {
            let topics = initialize.by_reset.keys().chain(initialize.from_first_record.keys());
            let begun = topics.map(|id| (*id, turn.now.monotonic_ms));
            self.initializing.extend(begun);
        }
        match &decision.member_id {
            Some(member_id) => self.arm_session(turn, member_id),
            None => self.timers.cancel(turn, TimerKind::session(&command.member_id)),
        }
        turn.append_ahead(records, Some((token, Reply::ShareHeartbeat(decision.reply))));
        Ok(())
    }

    /// Changes which share-partitions are kept. `is_new`: the log has no record of the group yet.
    pub(super) fn change_state(
        &mut self,
        turn: &mut Turn<'_>,
        token: RequestToken,
        command: &ShareStateCommand,
        is_new: bool,
    ) -> Result<(), ErrorCode> {
        if command.must_be_empty && !self.group.members().is_empty() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        let mut decided = Vec::from_iter(is_new.then_some(ShareRecord::Group(Some((0, 0)))));
        decided.extend(offsets::change(&self.group, turn.topics, &command.change)?);
        let records =
            records::encode_all(&turn.group_id, &decided).map_err(|_| ErrorCode::UnknownServerError)?;
        self.looked_at = None;
        for record in decided {
            self.apply(record);
        }
        self.initializing.retain(|id, _| self.group.partitions.initializing.contains_key(id));
        turn.append_ahead(records, Some((token, Reply::ShareState(ErrorCode::None))));
        Ok(())
    }

    /// A session's entry came up: a silent member is taken out.
    pub(super) fn timer_up(&mut self, turn: &mut Turn<'_>, timer: &TimerKind) {
        let TimerKind::Session(member_id) = timer else { return };
        if !self.timers.take_if_due(turn, timer) {
            return;
        }
        let decided = heartbeat::remove(&self.group, &self.context(turn), member_id);
        // The names are in the log already.
        let Ok(records) = records::encode_all(&turn.group_id, &decided) else { return };
        for record in decided {
            self.apply(record);
        }
        turn.append_ahead(records, None);
    }

    /// Starts the timeouts of all members.
    pub(super) fn arm_timers(&mut self, turn: &mut Turn<'_>) {
        let members: Vec<Text> = self.group.members().keys().cloned().collect();
        for member_id in members {
            self.arm_session(turn, &member_id);
        }
    }

    /// The member showed a sign of life.
    fn arm_session(&mut self, turn: &mut Turn<'_>, member_id: &Text) {
        let own_ms = turn.overrides.and_then(|own| own.share.session_timeout_ms);
        let timeout_ms = own_ms.unwrap_or(turn.config.share.session_timeout_ms);
        self.timers.arm(turn, TimerKind::session(member_id), timeout_ms);
    }
}

/// Whether a share group may take the id of this group: it never had members, it has no offsets, and none are being committed to it.
/// As in Kafka, a group that only stores offsets is a classic group, and keeps its id.
pub(super) fn may_replace(classic: &ClassicGroup, durable: Option<&DurableGroup>, turn: &Turn<'_>) -> bool {
    let in_flight = turn.in_flight();
    classic.is_bare()
        && classic.protocol_type.is_none()
        && in_flight.partitions().next().is_none()
        && durable.is_none_or(|durable| {
            let is_logged = durable.metadata.is_some() && !in_flight.has_deletion();
            !is_logged && durable.offsets.is_empty() && durable.pending.is_empty()
        })
}

/// A group that is of another type, or is not there.
pub(super) fn not_a_share_group(group_id: &Text) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {group_id} is not a share group."))
}
