//! Tracks appends until they are committed or have failed, then updates the groups and answers the requests that wait for them.

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::command::{
    Append, CoordinatorRecord, Effects, JoinReply, LeaveReply, Now, OffsetDeleteReply, Reply, RequestToken,
    SyncReply, Ticket, Transaction,
};
use super::join;
use super::member::LiveGroup;
use super::state::TopicPartition;
use super::sync::PendingAssignment;
use super::{GroupCoordinator, Turn};
use crate::consumer_group::ConsumerHeartbeatReply;
use crate::memory;
use crate::share_group::ShareHeartbeatReply;
use crate::streams_group::StreamsHeartbeatReply;

/// An append on its way.
#[derive(Debug)]
pub(super) struct PendingAppend {
    pub(super) group: Text,
    /// Partitions whose offsets it commits or deletes.
    partitions: Vec<TopicPartition>,
    /// Whether these are of a transaction.
    is_transactional: bool,
    pub(super) then: Then,
    /// Of a consumer group, which is ahead of the log by these.
    pub(super) ahead: Vec<CoordinatorRecord>,
    /// Answers that changed nothing themselves, but tell what this append makes true.
    pub(super) followers: Vec<(RequestToken, Reply)>,
    /// Its part of the tombstones on their way.
    pub(super) tombstones_bytes: usize,
    /// Estimated memory for the offsets that it commits.
    offsets_bytes: usize,
}

/// What follows from an append's fate.
#[derive(Debug)]
pub(super) enum Then {
    /// Nothing.
    Nothing,
    /// The reply if it is committed; its form with an error if not.
    Reply(RequestToken, Reply),
    /// Likewise, of what is no offset commit.
    MetadataReply(RequestToken, Reply),
    /// The generation's assignment counts.
    Assigned(PendingAssignment),
    /// A returned static member holds its place.
    Replaced(join::StaticReplacement),
    /// The group is gone.
    Deleted(Option<RequestToken>),
}

impl Turn<'_> {
    /// Records on their way to the log, of these partitions' offsets if of any.
    pub(super) fn append(
        &mut self,
        group: &mut LiveGroup,
        records: Vec<CoordinatorRecord>,
        partitions: Vec<TopicPartition>,
        transaction: Option<Transaction>,
        then: Then,
    ) {
        self.machinery.tickets += 1;
        let ticket = Ticket(self.machinery.tickets);
        group.appends_in_flight += 1;
        // A tombstone that came after this append would delete a newer offset.
        if let Some(waiting) = self.machinery.tombstones.waiting.get_mut(&group.id) {
            for partition in &partitions {
                waiting.remove(partition);
            }
        }
        for partition in &partitions {
            let ways = group.in_flight.entry(partition.clone()).or_default();
            ways.all += 1;
            ways.transactional += u32::from(transaction.is_some());
        }
        let commits = !partitions.is_empty() && records.iter().all(|record| record.value.is_some());
        let mut offsets_bytes = 0;
        if commits {
            offsets_bytes =
                memory::of_committing(records.len(), records.iter().map(CoordinatorRecord::bytes).sum());
            *self.machinery.committing_bytes.entry(group.id.clone()).or_default() += offsets_bytes;
        }
        let pending = PendingAppend {
            group: group.id.clone(),
            partitions,
            is_transactional: transaction.is_some(),
            then,
            ahead: Vec::new(),
            followers: Vec::new(),
            tombstones_bytes: 0,
            offsets_bytes,
        };
        self.machinery.pending.insert(ticket, pending);
        self.effects.appends.push(Append { ticket, records, transaction });
    }
}

impl GroupCoordinator {
    /// The group that a pending append is about.
    pub fn group_of(&self, ticket: Ticket) -> Option<&Text> {
        self.machinery.pending.get(&ticket).map(|pending| &pending.group)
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
        let Some(pending) = self.machinery.pending.get_mut(&ticket) else { return };
        if matches!(pending.then, Then::Assigned(_) | Then::Replaced(_)) {
            self.settle(now, ticket, Some(ErrorCode::RequestTimedOut), effects);
            return;
        }
        let metadata_error = metadata_append_error(ErrorCode::RequestTimedOut);
        for (token, reply) in std::mem::take(&mut pending.followers) {
            effects.replies.push((token, reply.failed(metadata_error)));
        }
        match std::mem::replace(&mut pending.then, Then::Nothing) {
            Then::Reply(token, reply) => {
                let error = offset_append_error(ErrorCode::RequestTimedOut);
                effects.replies.push((token, reply.failed(error)));
            }
            Then::MetadataReply(token, reply) => effects.replies.push((token, reply.failed(metadata_error))),
            Then::Deleted(token) => {
                pending.then = Then::Deleted(None);
                effects.replies.extend(token.map(|token| (token, Reply::DeleteGroup(metadata_error))));
            }
            Then::Nothing | Then::Assigned(_) | Then::Replaced(_) => {}
        }
    }

    fn settle(&mut self, now: Now, ticket: Ticket, error: Option<ErrorCode>, effects: &mut Effects) {
        let Some(pending) = self.machinery.pending.remove(&ticket) else { return };
        if let Some(bytes) = self.machinery.committing_bytes.get_mut(&pending.group) {
            *bytes -= pending.offsets_bytes;
            if *bytes == 0 {
                self.machinery.committing_bytes.remove(&pending.group);
            }
        }
        if let Some(group) = self.groups.get_mut(&pending.group) {
            group.appends_in_flight -= 1;
            for partition in &pending.partitions {
                if let Some(ways) = group.in_flight.get_mut(partition) {
                    ways.all -= 1;
                    ways.transactional -= u32::from(pending.is_transactional);
                    if ways.all == 0 {
                        group.in_flight.remove(partition);
                    }
                }
            }
        }
        if let Some(error) = error
            && !pending.ahead.is_empty()
        {
            self.consumer_append_failed(now, &pending.group, &pending.ahead, error, effects);
        }
        for (token, reply) in pending.followers {
            let reply = error
                .map_or_else(|| reply.clone(), |error| reply.clone().failed(metadata_append_error(error)));
            effects.replies.push((token, reply));
        }
        match (pending.then, error) {
            (Then::Nothing, _) => {}
            (Then::Reply(token, reply) | Then::MetadataReply(token, reply), None) => {
                effects.replies.push((token, reply));
            }
            (Then::Reply(token, reply), Some(error)) => {
                effects.replies.push((token, reply.failed(offset_append_error(error))));
            }
            (Then::MetadataReply(token, reply), Some(error)) => {
                effects.replies.push((token, reply.failed(metadata_append_error(error))));
            }
            (Then::Assigned(assignment), error) => {
                let error = error.map(metadata_append_error);
                self.with_group(now, effects, &pending.group, |turn, group| {
                    turn.assignment_settled(group, assignment, error);
                });
            }
            (Then::Replaced(replacement), error) => {
                let error = error.map(metadata_append_error);
                self.with_group(now, effects, &pending.group, |turn, group| {
                    turn.replacement_settled(group, replacement, error);
                });
            }
            (Then::Deleted(token), error) => {
                if let Some(token) = token {
                    let error = error.map_or(ErrorCode::None, metadata_append_error);
                    effects.replies.push((token, Reply::DeleteGroup(error)));
                }
            }
        }
        self.machinery.tombstones.in_flight_bytes -= pending.tombstones_bytes;
        self.append_waiting_tombstones(now, effects);
        self.drop_if_gone(&pending.group);
        self.weigh(&pending.group, effects);
        self.tick(now, effects);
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
fn metadata_append_error(error: ErrorCode) -> ErrorCode {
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
