//! What a group may see and do while it handles one request, timer or result of an append.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::text::Text;

use super::appends::{Answer, Appends, InFlight, OffsetRecords, Then};
use super::command::{Effects, Reply};
use super::config::GroupConfig;
use super::timers::{Deadline, TimerKey, TimerKind, Timers, milliseconds};
use crate::consumer_group::{GroupOverrides, TopicsView};
use crate::{CoordinatorRecord, Now, RequestToken, TopicPartition};

/// What all groups of a coordinator share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) config: GroupConfig,
    /// The topics there are.
    pub(super) topics: Arc<TopicsView>,
    /// Whether they have been told: a group that took none for all would take everything from its members.
    pub(super) topics_known: bool,
    /// What single groups have set of their own.
    pub(super) overrides: Arc<BTreeMap<Text, GroupOverrides>>,
    /// Bytes that members may need beside what they need now.
    pub(super) memory_left: usize,
    /// Bytes that new groups and offsets may need beside what those in the log need now.
    pub(super) offsets_bytes_left: usize,
    pub(super) timers: Timers,
    pub(super) appends: Appends,
}

impl Shared {
    pub(super) fn new(config: GroupConfig) -> Self {
        Self {
            config,
            topics: Arc::default(),
            topics_known: false,
            overrides: Arc::default(),
            memory_left: usize::MAX,
            offsets_bytes_left: usize::MAX,
            timers: Timers::default(),
            appends: Appends::default(),
        }
    }

    /// Timers and appends keep `group_id`, so it must be the group's own copy and not a part of a request.
    pub(super) fn turn<'a>(&'a mut self, now: Now, group_id: &Text, effects: &'a mut Effects) -> Turn<'a> {
        Turn {
            group_id: group_id.clone(),
            now,
            config: &self.config,
            overrides: self.overrides.get(group_id),
            topics: &self.topics,
            topics_known: self.topics_known,
            offsets_bytes_left: self.offsets_bytes_left,
            memory_left: &mut self.memory_left,
            timers: &mut self.timers,
            appends: &mut self.appends,
            effects,
        }
    }
}

/// One group's turn. The group can read the time, settings and topics. It can reply, append and set timers, but only in its own name.
pub(crate) struct Turn<'a> {
    pub(crate) group_id: Text,
    pub(crate) now: Now,
    pub(crate) config: &'a GroupConfig,
    /// What this group has set of its own.
    pub(crate) overrides: Option<&'a GroupOverrides>,
    pub(crate) topics: &'a TopicsView,
    pub(crate) topics_known: bool,
    pub(crate) offsets_bytes_left: usize,
    memory_left: &'a mut usize,
    timers: &'a mut Timers,
    appends: &'a mut Appends,
    effects: &'a mut Effects,
}

impl Turn<'_> {
    /// Answers a request now.
    pub(crate) fn reply(&mut self, token: RequestToken, reply: Reply) {
        self.effects.replies.push((token, reply));
    }

    pub(crate) fn replies(&mut self) -> &mut Vec<Answer> {
        &mut self.effects.replies
    }

    /// Bytes that members may need beside what they need now.
    pub(crate) fn memory_left(&self) -> usize {
        *self.memory_left
    }

    /// Leaves less memory for the other groups of this step. The caller tells only between steps how much is left.
    pub(crate) fn take_memory(&mut self, bytes: usize) {
        *self.memory_left = self.memory_left.saturating_sub(bytes);
    }

    /// Sets a deadline to `after_ms` from now.
    pub(crate) fn arm(&mut self, deadline: &mut Deadline, kind: impl FnOnce() -> TimerKind, after_ms: u64) {
        let due_ms = self.now.monotonic_ms.saturating_add(after_ms);
        self.timers.arm(deadline, || TimerKey { group: self.group_id.clone(), kind: kind() }, due_ms);
    }

    pub(crate) fn cancel(&mut self, deadline: &mut Deadline, kind: impl FnOnce() -> TimerKind) {
        self.timers.cancel(deadline, || TimerKey { group: self.group_id.clone(), kind: kind() });
    }

    /// See [`Timers::is_due`].
    pub(crate) fn is_due(&mut self, deadline: &mut Deadline, kind: &TimerKind) -> bool {
        let key = TimerKey { group: self.group_id.clone(), kind: kind.clone() };
        self.timers.is_due(deadline, key, self.now.monotonic_ms)
    }

    /// The group's appends that have no result yet.
    pub(crate) fn in_flight(&self) -> &InFlight {
        self.appends.in_flight(&self.group_id)
    }

    /// Appends records about the group that count when they are committed.
    pub(crate) fn append(&mut self, records: Vec<CoordinatorRecord>, then: Then) {
        self.effects.appends.push(self.appends.add(&self.group_id, records, then));
    }

    /// Appends the records that take the group itself out of the log.
    pub(crate) fn append_deletion(&mut self, records: Vec<CoordinatorRecord>, then: Then) {
        self.effects.appends.push(self.appends.add_deletion(&self.group_id, records, then));
    }

    /// Appends commits or tombstones of offsets.
    pub(crate) fn append_offsets(&mut self, offsets: OffsetRecords, then: Then) {
        self.effects.appends.push(self.appends.add_offsets(&self.group_id, offsets, then));
    }

    /// Appends records that the group has applied already. The answer waits for them, or without any for those before.
    pub(crate) fn append_ahead(&mut self, records: Vec<CoordinatorRecord>, answer: Option<Answer>) {
        if !records.is_empty() {
            self.effects.appends.push(self.appends.add_ahead(&self.group_id, records, answer));
        } else if let Some(answer) = answer {
            self.appends.followers(&self.group_id).unwrap_or(&mut self.effects.replies).push(answer);
        }
    }

    /// Bytes of the tombstones that all groups have on their way to the log.
    pub(crate) fn tombstones_bytes(&self) -> usize {
        self.appends.tombstones_bytes()
    }

    /// Hides these offsets from clients until there is room for their tombstones.
    pub(crate) fn delay_tombstones(&mut self, partitions: BTreeSet<TopicPartition>) {
        self.appends.delay_tombstones(&self.group_id, partitions);
    }
}

/// The armed timers of a consumer, share or streams group. Their members are state of the log, which has no place for deadlines.
#[derive(Debug, Default)]
pub(crate) struct GroupTimers(BTreeMap<TimerKind, Deadline>);

impl GroupTimers {
    pub(crate) fn arm(&mut self, turn: &mut Turn<'_>, kind: TimerKind, after_ms: i32) {
        turn.arm(self.0.entry(kind.clone()).or_default(), || kind, milliseconds(after_ms));
    }

    pub(crate) fn is_armed(&self, kind: &TimerKind) -> bool {
        self.0.contains_key(kind)
    }

    /// Whether a timer whose entry came up is due. If so, it is no longer armed.
    pub(crate) fn take_if_due(&mut self, turn: &mut Turn<'_>, kind: &TimerKind) -> bool {
        let is_due = self.0.get_mut(kind).is_some_and(|deadline| turn.is_due(deadline, kind));
        if is_due {
            self.0.remove(kind);
        }
        is_due
    }

    /// A member that `revokes` has its rebalance timeout to give up partitions or tasks; after that it is removed.
    pub(crate) fn set_revocation(
        &mut self,
        turn: &mut Turn<'_>,
        member_id: &Text,
        revokes: bool,
        timeout_ms: i32,
    ) {
        let kind = TimerKind::Revocation(member_id.clone());
        if revokes {
            self.arm(turn, kind, timeout_ms);
        } else {
            self.cancel(turn, kind);
        }
    }

    pub(crate) fn cancel(&mut self, turn: &mut Turn<'_>, kind: TimerKind) {
        if let Some(mut deadline) = self.0.remove(&kind) {
            turn.cancel(&mut deadline, || kind);
        }
    }

    pub(crate) fn cancel_member(&mut self, turn: &mut Turn<'_>, member_id: &Text) {
        for kind in [TimerKind::Session, TimerKind::Revocation, TimerKind::Rejoin, TimerKind::Resync] {
            self.cancel(turn, kind(member_id.clone()));
        }
    }

    pub(crate) fn cancel_all(&mut self, turn: &mut Turn<'_>) {
        for (kind, mut deadline) in std::mem::take(&mut self.0) {
            turn.cancel(&mut deadline, || kind);
        }
    }
}
