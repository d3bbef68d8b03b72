//! A group as the leader sees it now, and what each kind of group does where all kinds have the same task.

use std::cell::OnceCell;

use ottla_wire::encode::EncodeError;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::appends::InFlight;
use super::classic::{ClassicGroup, GroupState};
use super::consumer::{Downgraded, LiveConsumer};
use super::records::{self, Record};
use super::share::LiveShare;
use super::state::DurableGroup;
use super::streams::LiveStreams;
use super::timers::TimerKind;
use super::turn::{GroupTimers, Turn};
use crate::CoordinatorRecord;
use crate::consumer_group::{ConsumerGroup, ConsumerRecord};
use crate::memory;
use crate::share_group::ShareRecord;
use crate::streams_group::{StreamsGroup, StreamsRecord};

/// A group without its offsets, which only the durable state has.
#[derive(Debug)]
pub(crate) struct LiveGroup {
    pub(crate) id: Text,
    pub(crate) kind: GroupKind,
    /// Its tombstones are on their way to the log. Clients no longer find it.
    pub(crate) is_deleted: bool,
    /// When the group last had members, milliseconds since the Unix epoch. The log does not have it: a new leader begins with the time at
    /// which it began to lead.
    pub(crate) last_used_ms: Option<i64>,
}

/// What kind of group it is, with the state of that kind. A group that only stores offsets is an empty classic one.
#[derive(Debug)]
pub(crate) enum GroupKind {
    Classic(Box<ClassicGroup>),
    /// KIP-848.
    Consumer(Box<LiveConsumer>),
    /// KIP-932.
    Share(Box<LiveShare>),
    /// KIP-1071.
    Streams(Box<LiveStreams>),
}

impl LiveGroup {
    /// The group as the log has it, or a new one.
    pub(super) fn new(id: Text, durable: Option<&DurableGroup>) -> Self {
        Self {
            id,
            kind: durable.map(GroupKind::from_durable).unwrap_or_default(),
            is_deleted: false,
            last_used_ms: None,
        }
    }

    /// Nobody is in it, so it may be deleted.
    pub(super) fn is_empty(&self) -> bool {
        !self.is_deleted && self.kind.is_empty()
    }

    /// An append that the group was ahead by has failed, or its deletion has. The group goes back to what the log has, with the records
    /// that are still on their way.
    pub(super) fn rebuild(
        &mut self,
        turn: &mut Turn<'_>,
        durable: Option<&DurableGroup>,
        ahead: &[CoordinatorRecord],
    ) {
        self.kind.drop_soft_state(turn, ErrorCode::CoordinatorNotAvailable);
        let mut rebuilt = durable.map(GroupKind::from_durable).unwrap_or_default();
        for record in ahead {
            rebuilt.apply_ahead(record);
        }
        if let (GroupKind::Streams(streams), GroupKind::Streams(before)) = (&mut rebuilt, &self.kind) {
            streams.keep_soft_state(before);
        }
        rebuilt.arm_timers(turn);
        self.kind = rebuilt;
        self.is_deleted = false;
    }

    /// Asserts what must hold after every turn. It looks at single members only in small groups.
    pub(super) fn check(&self, in_flight: &InFlight) {
        if !crate::CHECKS {
            return;
        }
        let id = &self.id;
        in_flight.check();
        if self.is_deleted {
            assert!(self.kind.is_empty(), "{id} is deleted, but has members");
            assert!(!in_flight.is_empty(), "{id} is deleted, and nothing will remove it");
        }
        let is_small = memory::is_small(self.kind.memory_bytes());
        // A member without a session would stay forever.
        let check_session = |timers: &GroupTimers, member_id: &Text| {
            assert!(timers.is_armed(&TimerKind::session(member_id)), "{member_id} of {id} has no session");
        };
        match &self.kind {
            GroupKind::Classic(classic) => classic.check(),
            GroupKind::Consumer(consumer) if is_small => {
                consumer.group.check();
                consumer
                    .group
                    .members()
                    .keys()
                    .for_each(|member_id| check_session(&consumer.timers, member_id));
            }
            GroupKind::Share(share) if is_small => {
                share.group.check();
                share.group.members().keys().for_each(|member_id| check_session(&share.timers, member_id));
            }
            GroupKind::Streams(streams) if is_small => {
                streams.check();
                streams
                    .group
                    .members()
                    .keys()
                    .for_each(|member_id| check_session(&streams.timers, member_id));
            }
            GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => {}
        }
    }
}

impl Default for GroupKind {
    fn default() -> Self {
        Self::Classic(Box::default())
    }
}

impl GroupKind {
    /// If the log has records of several kinds, the first in this order counts.
    pub(super) fn from_durable(durable: &DurableGroup) -> Self {
        if let Some(consumer) = &durable.consumer {
            Self::Consumer(Box::new(LiveConsumer::new((**consumer).clone())))
        } else if let Some(share) = &durable.share {
            Self::Share(Box::new(LiveShare::new((**share).clone())))
        } else if let Some(streams) = &durable.streams {
            Self::Streams(Box::new(LiveStreams::new((**streams).clone())))
        } else {
            Self::Classic(Box::new(
                durable.metadata.as_ref().map(ClassicGroup::from_metadata).unwrap_or_default(),
            ))
        }
    }

    /// Applies a record that is on its way to the log. Any record but a tombstone makes the group one of the record's kind.
    fn apply_ahead(&mut self, record: &CoordinatorRecord) {
        let Ok(record) = records::decode(&record.key, record.value.as_ref()) else { return };
        match (&mut *self, record) {
            (Self::Classic(_), Record::Group { metadata: None, .. })
            | (Self::Consumer(_), Record::Consumer { record: ConsumerRecord::Group(None), .. })
            | (Self::Share(_), Record::Share { record: ShareRecord::Group(None), .. })
            | (Self::Streams(_), Record::Streams { record: StreamsRecord::Group(None), .. }) => {
                *self = Self::default();
            }
            (Self::Consumer(consumer), Record::Consumer { record, .. }) => consumer.group.apply(record),
            (Self::Share(share), Record::Share { record, .. }) => share.apply(record),
            (Self::Streams(streams), Record::Streams { record, .. }) => streams.group.apply(record),
            (_, Record::Group { metadata: Some(metadata), .. }) => {
                *self = Self::Classic(Box::new(ClassicGroup::from_metadata(&metadata)));
            }
            (_, Record::Consumer { record, .. }) if !record.is_tombstone() => {
                let mut consumer = LiveConsumer::new(ConsumerGroup::default());
                consumer.group.apply(record);
                *self = Self::Consumer(Box::new(consumer));
            }
            (_, Record::Share { record, .. }) if !record.is_tombstone() => {
                let mut share = LiveShare::default();
                share.apply(record);
                *self = Self::Share(Box::new(share));
            }
            (_, Record::Streams { record, .. }) if !record.is_tombstone() => {
                let mut streams = LiveStreams::new(StreamsGroup::default());
                streams.group.apply(record);
                *self = Self::Streams(Box::new(streams));
            }
            _ => {}
        }
    }

    /// Becomes the classic group that a consumer group has left in its place, if it has.
    pub(super) fn downgrade_to(&mut self, downgraded: Downgraded) {
        if let Some(classic) = downgraded {
            *self = Self::Classic(classic);
        }
    }

    pub(crate) fn as_classic(&self) -> Option<&ClassicGroup> {
        if let Self::Classic(classic) = self { Some(classic) } else { None }
    }

    pub(crate) fn as_consumer(&self) -> Option<&LiveConsumer> {
        if let Self::Consumer(consumer) = self { Some(consumer) } else { None }
    }

    pub(crate) fn as_share(&self) -> Option<&LiveShare> {
        if let Self::Share(share) = self { Some(share) } else { None }
    }

    pub(crate) fn as_streams(&self) -> Option<&LiveStreams> {
        if let Self::Streams(streams) = self { Some(streams) } else { None }
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Classic(classic) => classic.state == GroupState::Empty,
            Self::Consumer(consumer) => consumer.group.members().is_empty(),
            Self::Share(share) => share.group.members().is_empty(),
            Self::Streams(streams) => streams.group.members().is_empty(),
        }
    }

    /// Tells whether offsets of a topic must be kept. It goes through a group's patterns once, however many topics it is asked about.
    pub(crate) fn subscription(&self) -> impl Fn(&Text) -> bool {
        let of_consumers = OnceCell::new();
        move |topic| match self {
            Self::Classic(classic) => classic.is_subscribed(topic),
            Self::Consumer(consumer) => {
                of_consumers.get_or_init(|| consumer.group.subscribed_topics()).contains(topic)
            }
            Self::Share(_) => false,
            Self::Streams(streams) => streams.group.is_subscribed(topic),
        }
    }

    /// What its members need; see [`crate::memory`].
    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Self::Classic(classic) => classic.memory_bytes(),
            Self::Consumer(consumer) => consumer.memory_bytes(),
            Self::Share(share) => share.memory_bytes(),
            Self::Streams(streams) => streams.memory_bytes(),
        }
    }

    /// The records that take it out of the log, without its offsets.
    pub(super) fn tombstones(&self, id: &Text) -> Result<Vec<CoordinatorRecord>, EncodeError> {
        match self {
            Self::Classic(_) => records::group_tombstone(id).map(|record| vec![record]),
            Self::Consumer(consumer) => consumer.tombstones(id),
            Self::Share(share) => share.tombstones(id),
            Self::Streams(streams) => streams.tombstones(id),
        }
    }

    /// Starts the timeouts of all members, when leadership begins or the group was rebuilt from the log.
    pub(super) fn arm_timers(&mut self, turn: &mut Turn<'_>) {
        match self {
            Self::Classic(classic) => classic.reschedule_all_sessions(turn),
            Self::Consumer(consumer) => consumer.arm_timers(turn),
            Self::Share(share) => share.arm_timers(turn),
            Self::Streams(streams) => streams.arm_timers(turn),
        }
    }

    /// A timer's entry came up; whether it is due, its deadline knows.
    pub(super) fn timer_up(&mut self, turn: &mut Turn<'_>, timer: &TimerKind) {
        match self {
            Self::Classic(classic) => classic.timer_up(turn, timer),
            Self::Consumer(consumer) => {
                let downgraded = consumer.timer_up(turn, timer);
                self.downgrade_to(downgraded);
            }
            Self::Share(share) => share.timer_up(turn, timer),
            Self::Streams(streams) => streams.timer_up(turn, timer),
        }
    }

    /// Refuses all waiting requests and removes all timers.
    pub(super) fn drop_soft_state(&mut self, turn: &mut Turn<'_>, error: ErrorCode) {
        match self {
            Self::Classic(classic) => classic.drop_soft_state(turn, error),
            Self::Consumer(consumer) => consumer.timers.cancel_all(turn),
            Self::Share(share) => share.timers.cancel_all(turn),
            Self::Streams(streams) => streams.timers.cancel_all(turn),
        }
    }
}
