//! Tracks appends until they are committed or have failed, with the replies that wait for them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::command::{JoinReply, LeaveReply, OffsetDeleteReply, Protocol, Reply, SyncReply};
use crate::consumer_group::ConsumerHeartbeatReply;
use crate::memory;
use crate::share_group::ShareHeartbeatReply;
use crate::streams_group::StreamsHeartbeatReply;
use crate::{Append, CoordinatorRecord, RequestToken, Ticket, TopicPartition, Transaction};

/// What an append adds to the tombstones in flight beside its records. Each group needs its own, and they take far longer than a record.
pub(super) const TOMBSTONES_APPEND_BYTES: usize = 4_096;

/// A reply, and the request that it is for.
pub(crate) type Answer = (RequestToken, Reply);

/// The appends of all groups that have no result yet.
#[derive(Debug, Default)]
pub(crate) struct Appends {
    pending: BTreeMap<Ticket, PendingAppend>,
    last_ticket: u64,
    /// Only groups that have pending appends.
    groups: BTreeMap<Text, InFlight>,
    /// Partitions whose tombstones are not built yet, by group. Clients no longer get their offsets. After a failover, the next
    /// leader finds these offsets again.
    delayed_tombstones: BTreeMap<Text, BTreeSet<TopicPartition>>,
    /// Of all pending appends.
    tombstones_bytes: usize,
}

/// The pending appends of one group. They outlast the group's deletion or change of kind, because the log has them first.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    appends: u32,
    /// Partitions whose offsets they commit or delete. A deletion must cover them, because the log has them first; an expiry must
    /// leave them alone.
    partitions: BTreeMap<TopicPartition, OnTheirWay>,
    /// Estimated memory for the offsets that they commit. Otherwise a client could send any number before the first counts.
    offsets_bytes: usize,
    /// The last one whose records the group has applied already.
    last_ahead: Option<Ticket>,
    /// The last one that deletes the group, while it is pending.
    deletion: Option<Ticket>,
}

/// How many commits and deletions of a partition's offset are on their way to the log.
#[derive(Debug, Clone, Copy, Default)]
struct OnTheirWay {
    /// All of them.
    all: u32,
    /// Of transactions.
    transactional: u32,
}

/// Commits or tombstones of offsets, for one append.
#[derive(Debug, Default)]
pub(crate) struct OffsetRecords {
    pub(crate) records: Vec<CoordinatorRecord>,
    pub(crate) partitions: Vec<TopicPartition>,
    pub(crate) transaction: Option<Transaction>,
    /// How much they count towards the limit on tombstones in flight.
    pub(crate) tombstones_bytes: usize,
}

/// An append on its way.
#[derive(Debug)]
pub(super) struct PendingAppend {
    pub(super) group: Text,
    /// Partitions whose offsets it commits or deletes.
    partitions: Vec<TopicPartition>,
    /// Whether these are of a transaction.
    is_transactional: bool,
    then: Then,
    /// Records that a consumer, share or streams group has applied already.
    pub(super) ahead: Vec<CoordinatorRecord>,
    /// Answers that changed nothing themselves, but tell what this append makes true.
    followers: Vec<Answer>,
    /// Its part of the tombstones on their way.
    tombstones_bytes: usize,
    /// Estimated memory for the offsets that it commits.
    offsets_bytes: usize,
}

/// What follows from an append's fate.
#[derive(Debug)]
pub(crate) enum Then {
    /// Nothing.
    Nothing,
    /// The reply if it is committed; its form with an error if not.
    Reply(RequestToken, Reply),
    /// Likewise, of what is no offset commit.
    MetadataReply(RequestToken, Reply),
    /// The generation's assignment counts.
    Assigned(PendingAssignment),
    /// A returned static member holds its place.
    Replaced(StaticReplacement),
}

/// An assignment on its way to the log.
#[derive(Debug)]
pub(crate) struct PendingAssignment {
    pub(crate) generation: i32,
    pub(crate) assignments: BTreeMap<Text, Bytes>,
}

/// A static member came back to a stable group under a new member id; the log must know before it is told.
#[derive(Debug)]
pub(crate) struct StaticReplacement {
    pub(crate) instance: Text,
    pub(crate) member_id: Text,
    pub(crate) generation: i32,
    /// What to go back to if the log does not take it.
    pub(crate) old_member_id: Text,
    pub(crate) old_protocols: Vec<Protocol>,
    pub(crate) old_rebalance_timeout_ms: i32,
    pub(crate) old_session_timeout_ms: i32,
    /// The leader before, which is what versions before 9 are told: a leader that learned that it leads would assign.
    pub(crate) leader_before: Text,
    pub(crate) supports_skip_assignment: bool,
}

impl InFlight {
    pub(crate) fn is_empty(&self) -> bool {
        self.appends == 0
    }

    pub(super) fn has_deletion(&self) -> bool {
        self.deletion.is_some()
    }

    /// The partitions whose offsets are being committed or deleted.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.keys()
    }

    pub(crate) fn has(&self, partition: &TopicPartition) -> bool {
        self.partitions.contains_key(partition)
    }

    pub(crate) fn has_transactional(&self, partition: &TopicPartition) -> bool {
        self.partitions.get(partition).is_some_and(|ways| ways.transactional > 0)
    }

    pub(crate) fn offsets_bytes(&self) -> usize {
        self.offsets_bytes
    }

    pub(super) fn check(&self) {
        assert!(self.offsets_bytes == 0 || !self.partitions.is_empty(), "memory is counted for no offset");
        assert!(!self.is_empty() || self.partitions.is_empty(), "offsets are in flight without an append");
    }
}

impl Appends {
    pub(super) fn in_flight(&self, group: &str) -> &InFlight {
        static NOTHING: InFlight = InFlight {
            appends: 0,
            partitions: BTreeMap::new(),
            offsets_bytes: 0,
            last_ahead: None,
            deletion: None,
        };
        self.groups.get(group).unwrap_or(&NOTHING)
    }

    /// The partitions whose offsets are being committed or deleted, each with its group.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&Text, &TopicPartition)> {
        self.groups
            .iter()
            .flat_map(|(id, in_flight)| in_flight.partitions().map(move |partition| (id, partition)))
    }

    pub(super) fn group_of(&self, ticket: Ticket) -> Option<&Text> {
        self.pending.get(&ticket).map(|pending| &pending.group)
    }

    pub(super) fn add(&mut self, group: &Text, records: Vec<CoordinatorRecord>, then: Then) -> Append {
        self.add_offsets(group, OffsetRecords { records, ..OffsetRecords::default() }, then)
    }

    pub(super) fn add_offsets(&mut self, group: &Text, offsets: OffsetRecords, then: Then) -> Append {
        let OffsetRecords { records, partitions, transaction, tombstones_bytes } = offsets;
        // A tombstone that came after this append would delete a newer offset.
        if let Some(delayed) = self.delayed_tombstones.get_mut(group) {
            for partition in &partitions {
                delayed.remove(partition);
            }
        }
        let in_flight = self.groups.entry(group.clone()).or_default();
        in_flight.appends += 1;
        for partition in &partitions {
            let ways = in_flight.partitions.entry(partition.clone()).or_default();
            ways.all += 1;
            ways.transactional += u32::from(transaction.is_some());
        }
        let commits = !partitions.is_empty() && records.iter().all(|record| record.value.is_some());
        let offsets_bytes = if commits {
            memory::of_committing(records.len(), records.iter().map(CoordinatorRecord::bytes).sum())
        } else {
            0
        };
        in_flight.offsets_bytes += offsets_bytes;
        self.tombstones_bytes += tombstones_bytes;
        let pending = PendingAppend {
            group: group.clone(),
            partitions,
            is_transactional: transaction.is_some(),
            then,
            ahead: Vec::new(),
            followers: Vec::new(),
            tombstones_bytes,
            offsets_bytes,
        };
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.pending.insert(ticket, pending);
        Append { ticket, records, transaction }
    }

    /// Adds records that the group has applied already, and keeps a copy to rebuild the group from.
    pub(super) fn add_ahead(
        &mut self,
        group: &Text,
        records: Vec<CoordinatorRecord>,
        answer: Option<Answer>,
    ) -> Append {
        let then = answer.map_or(Then::Nothing, |(token, reply)| Then::MetadataReply(token, reply));
        let append = self.add(group, records.clone(), then);
        if let (Some(pending), Some(in_flight)) =
            (self.pending.get_mut(&append.ticket), self.groups.get_mut(group))
        {
            pending.ahead = records;
            in_flight.last_ahead = Some(append.ticket);
        }
        append
    }

    /// Adds the records that take the group itself out of the log.
    pub(super) fn add_deletion(
        &mut self,
        group: &Text,
        records: Vec<CoordinatorRecord>,
        then: Then,
    ) -> Append {
        let deletion =
            OffsetRecords { records, tombstones_bytes: TOMBSTONES_APPEND_BYTES, ..OffsetRecords::default() };
        let append = self.add_offsets(group, deletion, then);
        if let Some(in_flight) = self.groups.get_mut(group) {
            in_flight.deletion = Some(append.ticket);
        }
        append
    }

    /// Whether the last pending append of the group deletes it.
    pub(super) fn ends_with_deletion(&self, group: &Text) -> bool {
        self.in_flight(group).deletion.is_some_and(|deletion| {
            self.pending.range(deletion..).skip(1).all(|(_, pending)| pending.group != *group)
        })
    }

    /// Where an answer waits until the log has caught up with the group. `None`: it has.
    pub(super) fn followers(&mut self, group: &str) -> Option<&mut Vec<Answer>> {
        let ticket = self.groups.get(group)?.last_ahead?;
        self.pending.get_mut(&ticket).map(|pending| &mut pending.followers)
    }

    /// The records by which a group is still ahead of the log after one of its appends has failed. Answers wait for these from now on.
    /// Records before a pending deletion no longer count.
    pub(super) fn still_ahead(&mut self, group: &Text) -> Vec<CoordinatorRecord> {
        let Some(in_flight) = self.groups.get_mut(group) else { return Vec::new() };
        let first = in_flight.deletion.unwrap_or(Ticket(0));
        let ahead = self
            .pending
            .range(first..)
            .filter(|(_, pending)| pending.group == *group && !pending.ahead.is_empty());
        in_flight.last_ahead = ahead.clone().next_back().map(|(ticket, _)| *ticket);
        ahead.flat_map(|(_, pending)| &pending.ahead).cloned().collect()
    }

    /// Takes out an append that has a result.
    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<PendingAppend> {
        let pending = self.pending.remove(&ticket)?;
        self.tombstones_bytes -= pending.tombstones_bytes;
        if let Some(in_flight) = self.groups.get_mut(&pending.group) {
            in_flight.appends -= 1;
            in_flight.deletion.take_if(|deletion| *deletion == ticket);
            in_flight.offsets_bytes -= pending.offsets_bytes;
            for partition in &pending.partitions {
                if let Some(ways) = in_flight.partitions.get_mut(partition) {
                    ways.all -= 1;
                    ways.transactional -= u32::from(pending.is_transactional);
                    if ways.all == 0 {
                        in_flight.partitions.remove(partition);
                    }
                }
            }
            if in_flight.is_empty() {
                self.groups.remove(&pending.group);
            }
        }
        Some(pending)
    }

    /// Whether the append is a generation of a classic group.
    pub(super) fn is_generation(&self, ticket: Ticket) -> bool {
        self.pending
            .get(&ticket)
            .is_some_and(|pending| matches!(pending.then, Then::Assigned(_) | Then::Replaced(_)))
    }

    /// Tells the clients that wait for an append that it takes too long. The append stays pending.
    pub(super) fn time_out(&mut self, ticket: Ticket, replies: &mut Vec<Answer>) {
        if let Some(pending) = self.pending.get_mut(&ticket) {
            pending.answer(Some(ErrorCode::RequestTimedOut), replies);
        }
    }

    /// Forgets all appends and sends the clients that wait to the next coordinator. Tickets are never used again.
    pub(super) fn resign(&mut self, replies: &mut Vec<Answer>) {
        for pending in self.pending.values_mut() {
            pending.answer(Some(ErrorCode::NotCoordinator), replies);
        }
        self.clear();
    }

    pub(super) fn clear(&mut self) {
        *self = Self { last_ticket: self.last_ticket, ..Self::default() };
    }

    pub(super) fn tombstones_bytes(&self) -> usize {
        self.tombstones_bytes
    }

    pub(super) fn delay_tombstones(&mut self, group: &Text, mut partitions: BTreeSet<TopicPartition>) {
        self.delayed_tombstones.entry(group.clone()).or_default().append(&mut partitions);
    }

    pub(super) fn delayed_tombstones(&self, group: &str) -> Option<&BTreeSet<TopicPartition>> {
        self.delayed_tombstones.get(group)
    }

    /// Takes out the delayed tombstones of one group.
    pub(super) fn pop_delayed_tombstones(&mut self) -> Option<(Text, BTreeSet<TopicPartition>)> {
        self.delayed_tombstones.pop_first()
    }

    pub(super) fn check(&self) {
        assert!(self.groups.len() <= self.pending.len(), "a group counts appends that are not pending");
        assert_eq!(self.groups.is_empty(), self.pending.is_empty(), "an append counts for no group");
        assert!(
            self.tombstones_bytes == 0 || !self.pending.is_empty(),
            "tombstones are in flight without an append"
        );
    }
}

impl PendingAppend {
    /// Answers the requests that wait for it, once. A classic group answers for its generation itself: this returns what it needs.
    pub(super) fn answer(&mut self, error: Option<ErrorCode>, replies: &mut Vec<Answer>) -> Then {
        let outcome = |reply: Reply, error: Option<ErrorCode>| match error {
            Some(error) => reply.failed(error),
            None => reply,
        };
        let metadata_error = error.map(metadata_append_error);
        replies
            .extend(self.followers.drain(..).map(|(token, reply)| (token, outcome(reply, metadata_error))));
        match std::mem::replace(&mut self.then, Then::Nothing) {
            Then::Reply(token, reply) => {
                replies.push((token, outcome(reply, error.map(offset_append_error))));
            }
            Then::MetadataReply(token, reply) => replies.push((token, outcome(reply, metadata_error))),
            other => return other,
        }
        Then::Nothing
    }
}

impl Reply {
    /// The same answer where it is an error after all.
    pub(super) fn failed(self, error: ErrorCode) -> Self {
        match self {
            Self::Join(reply) => Self::Join(JoinReply::refused(error, reply.member_id)),
            Self::Sync(_) => Self::Sync(SyncReply::refused(error)),
            Self::Heartbeat(_) => Self::Heartbeat(error),
            Self::Leave(_) => Self::Leave(LeaveReply { error, members: Vec::new() }),
            Self::ConsumerHeartbeat(_) => Self::ConsumerHeartbeat(ConsumerHeartbeatReply::failed(error)),
            Self::ShareHeartbeat(_) => Self::ShareHeartbeat(ShareHeartbeatReply::failed(error)),
            Self::ShareState(_) => Self::ShareState(error),
            Self::StreamsHeartbeat(_) => {
                Self::StreamsHeartbeat(Box::new(StreamsHeartbeatReply::failed(error)))
            }
            Self::OffsetCommit(mut topics) => {
                for (_, code) in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    if *code == ErrorCode::None {
                        *code = error;
                    }
                }
                Self::OffsetCommit(topics)
            }
            Self::OffsetDelete(_) => Self::OffsetDelete(OffsetDeleteReply { error, topics: Vec::new() }),
            Self::DeleteGroup(_) => Self::DeleteGroup(error),
        }
    }
}

/// What members are told when a generation could not be logged.
pub(super) fn metadata_append_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidFetchSize => {
            ErrorCode::UnknownServerError
        }
        other => other,
    }
}

/// What clients are told when their offsets could not be logged.
fn offset_append_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidFetchSize => {
            ErrorCode::InvalidCommitOffsetSize
        }
        other => metadata_append_error(other),
    }
}
