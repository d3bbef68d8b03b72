//! Deletes groups (DeleteGroups), offsets of deleted topics, and offsets that nobody has used for `offsets.retention.minutes`
//! (KIP-211).
//!
//! An offset expires
//!
//! * at the time that the client chose, if it chose one (OffsetCommit 2 to 4);
//! * otherwise one retention time after the last member left, if the group ever had members;
//! * otherwise one retention time after the commit.
//!
//! It does not expire while the group rebalances, while members subscribe to the topic (or may subscribe to it), while a group of
//! another type than consumer has members, or while a commit of the partition is being written or belongs to an open transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::command::{CoordinatorRecord, Effects, Now, Reply, RequestToken, Ticket};
use super::member::{CONSUMER_PROTOCOL_TYPE, LiveGroup};
use super::records;
use super::state::{CommittedOffset, DurableGroup, TopicPartition};
use super::{GroupCoordinator, GroupState, Then, Turn};
use crate::consumer_group::TopicsView;

/// Tombstones in one batch: what a group has may not fit one batch of the log.
const TOMBSTONES_PER_APPEND_MAX: usize = 1_000;
/// Likewise for their bytes: each repeats the id of the group.
const TOMBSTONES_PER_APPEND_BYTES_MAX: usize = 512 << 10;
/// Bytes of tombstones on their way to the log. The others wait: a deleted topic can have offsets in every group.
pub(super) const TOMBSTONES_IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// Bytes of a tombstone beside its texts.
const TOMBSTONE_BYTES: usize = 32;

/// The tombstones of offsets that are not committed yet. After a failover, the next leader finds these offsets again.
#[derive(Debug, Default)]
pub(super) struct Tombstones {
    /// Partitions whose tombstones are not built yet, by group. Clients no longer get their offsets.
    pub(super) waiting: BTreeMap<Text, BTreeSet<TopicPartition>>,
    pub(super) in_flight_bytes: usize,
}

impl GroupCoordinator {
    pub(super) fn delete_group(
        &mut self,
        now: Now,
        token: RequestToken,
        group_id: &Text,
        effects: &mut Effects,
    ) {
        // A refusal must be cheap, and a group can have very many offsets.
        let is_empty = self.groups.get(group_id).is_some_and(LiveGroup::is_empty);
        let mut covered = covered(self.durable.group(group_id).filter(|_| is_empty), |_| true);
        let found = self.with_group(now, effects, group_id, |turn, group| {
            if !group.is_empty() {
                turn.reply(token, Reply::DeleteGroup(ErrorCode::NonEmptyGroup));
            } else if tombstones_bytes(group_id, &covered) <= TOMBSTONES_IN_FLIGHT_BYTES_MAX {
                turn.delete_group(group, covered, Some(token));
            } else {
                // The client tries again. One offset stays, so that it still finds the group.
                covered.pop_last();
                turn.forget_offsets(group, covered);
                turn.reply(token, Reply::DeleteGroup(ErrorCode::CoordinatorLoadInProgress));
            }
        });
        if found.is_none() {
            effects.replies.push((token, Reply::DeleteGroup(ErrorCode::GroupIdNotFound)));
        }
    }

    /// These topics are deleted: their offsets are forgotten in every group.
    pub fn topics_deleted(&mut self, now: Now, topics: &[Text], effects: &mut Effects) {
        if !self.leading {
            return;
        }
        let topics: BTreeSet<&Text> = topics.iter().collect();
        let mut turn = Turn { now, config: &self.config, machinery: &mut self.machinery, effects };
        for (id, group) in self.groups.iter_mut().filter(|(_, group)| group.state != GroupState::Dead) {
            let deleted = |partition: &TopicPartition| topics.contains(&partition.topic);
            let mut partitions = covered(self.durable.group(id), deleted);
            partitions.extend(group.in_flight.keys().filter(|partition| deleted(partition)).cloned());
            turn.forget_offsets(group, partitions);
        }
    }

    /// Forgets offsets of topics that were deleted while nobody was here to hear of it, or whose tombstones the log did not take, also where
    /// there is another topic of the name by now.
    pub fn forget_gone(&mut self, now: Now, effects: &mut Effects) {
        if !self.leading || !self.machinery.topics_known {
            return;
        }
        let topics = Arc::clone(&self.machinery.topics);
        let mut turn = Turn { now, config: &self.config, machinery: &mut self.machinery, effects };
        for (id, group) in self.groups.iter_mut().filter(|(_, group)| group.state != GroupState::Dead) {
            // A tombstone takes all along that the partition has.
            let is_gone = |partition: &TopicPartition| {
                let mut offsets = self.durable.offsets_of(id, partition);
                offsets.all(|committed| is_of_deleted_topic(&topics, partition, committed))
            };
            let mut partitions = covered(self.durable.group(id), is_gone);
            let in_flight = group.in_flight.keys();
            partitions
                .extend(in_flight.filter(|partition| topics.by_name(&partition.topic).is_none()).cloned());
            turn.forget_offsets(group, partitions);
        }
    }

    /// Expires what has not been used for long, and groups of which nothing is left. To be called every
    /// `offsets.retention.check.interval.ms`.
    pub fn expire_offsets(&mut self, now: Now, effects: &mut Effects) {
        if !self.leading {
            return;
        }
        self.forget_gone(now, effects);
        let retention_ms = self.config.offsets_retention_ms;
        let mut turn = Turn { now, config: &self.config, machinery: &mut self.machinery, effects };
        for (id, group) in self.groups.iter_mut().filter(|(_, group)| group.state != GroupState::Dead) {
            let nothing = DurableGroup::default();
            let durable = self.durable.group(id).unwrap_or(&nothing);
            let expires = |(partition, committed): (&TopicPartition, &CommittedOffset)| {
                let used = group.is_subscribed(&partition.topic)
                    || group.in_flight.contains_key(partition)
                    || durable.pending.contains_key(partition);
                let expired = !used && is_expired(group, committed, now.wall_ms, retention_ms);
                expired.then(|| partition.clone())
            };
            let expired: BTreeSet<TopicPartition> = durable.offsets.iter().filter_map(expires).collect();
            // What a share group has of partitions lies elsewhere; it goes when it is deleted.
            let nothing_left = group.share.is_none()
                && expired.len() == durable.offsets.len()
                && durable.pending.is_empty()
                && group.appends_in_flight == 0;
            // Otherwise the offsets go first, and the group with the next check.
            let fits = expired.is_empty()
                || turn.machinery.tombstones.in_flight_bytes + tombstones_bytes(id, &expired)
                    <= TOMBSTONES_IN_FLIGHT_BYTES_MAX;
            if nothing_left && fits && group.is_empty() && group.pending_members.is_empty() {
                turn.delete_group(group, expired, None);
            } else {
                turn.forget_offsets(group, expired);
            }
        }
    }

    /// Appends the tombstones that there is room for now.
    pub(super) fn append_waiting_tombstones(&mut self, now: Now, effects: &mut Effects) {
        let mut turn = Turn { now, config: &self.config, machinery: &mut self.machinery, effects };
        while turn.machinery.tombstones.in_flight_bytes < TOMBSTONES_IN_FLIGHT_BYTES_MAX
            && let Some((id, partitions)) = turn.machinery.tombstones.waiting.pop_first()
        {
            if let Some(group) = self.groups.get_mut(&id) {
                turn.forget_offsets(group, partitions);
            }
        }
    }
}

impl Turn<'_> {
    /// The group is gone from now on; if the log does not take it, it comes back.
    fn delete_group(
        &mut self,
        group: &mut LiveGroup,
        mut partitions: BTreeSet<TopicPartition>,
        token: Option<RequestToken>,
    ) {
        // Commits on their way come before the tombstones in the log.
        partitions.extend(group.in_flight.keys().cloned());
        let records = match (&group.consumer, &group.share, &group.streams) {
            (Some(consumer), ..) => consumer.tombstones(&group.id),
            (None, Some(share), _) => share.tombstones(&group.id),
            (None, None, Some(streams)) => streams.tombstones(&group.id),
            (None, None, None) => records::group_tombstone(&group.id).map(|record| vec![record]),
        };
        let Ok(records) = records else { return };
        for (member_id, mut deadline) in std::mem::take(&mut group.pending_members) {
            self.machinery.timers.cancel(&mut deadline, || group.session_key(&member_id));
        }
        // The group's own record goes last: a deletion cut short by a failure leaves a group that can be deleted again.
        while !partitions.is_empty() {
            self.append_tombstones(group, &mut partitions);
        }
        self.append(group, records, Vec::new(), None, Then::Deleted(token));
        group.transition(GroupState::Dead, self.now.wall_ms);
    }

    /// Appends as many tombstones as there is room for; the others wait.
    fn forget_offsets(&mut self, group: &mut LiveGroup, mut partitions: BTreeSet<TopicPartition>) {
        while !partitions.is_empty()
            && self.machinery.tombstones.in_flight_bytes < TOMBSTONES_IN_FLIGHT_BYTES_MAX
        {
            self.append_tombstones(group, &mut partitions);
        }
        if !partitions.is_empty() {
            self.machinery.tombstones.waiting.entry(group.id.clone()).or_default().append(&mut partitions);
        }
    }

    /// Takes the first partitions out and appends their tombstones as one batch.
    fn append_tombstones(&mut self, group: &mut LiveGroup, partitions: &mut BTreeSet<TopicPartition>) {
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while chunk.len() < TOMBSTONES_PER_APPEND_MAX
            && bytes < TOMBSTONES_PER_APPEND_BYTES_MAX
            && let Some(partition) = partitions.pop_first()
        {
            bytes += tombstones_bytes(&group.id, [&partition]);
            chunk.push(partition);
        }
        let tombstone = |partition: &TopicPartition| records::offset_tombstone(&group.id, partition).ok();
        let tombstones: Vec<CoordinatorRecord> = chunk.iter().filter_map(tombstone).collect();
        self.append(group, tombstones, chunk, None, Then::Nothing);
        if let Some(pending) = self.machinery.pending.get_mut(&Ticket(self.machinery.tickets)) {
            pending.tombstones_bytes = bytes;
            self.machinery.tombstones.in_flight_bytes += bytes;
        }
    }
}

fn tombstones_bytes<'a>(group_id: &str, partitions: impl IntoIterator<Item = &'a TopicPartition>) -> usize {
    partitions.into_iter().map(|partition| TOMBSTONE_BYTES + group_id.len() + partition.topic.len()).sum()
}

/// Whether an offset was committed for a topic that was deleted; there may be another one of the name by now. The topics are never older than
/// a committed offset: it is refused until its topic is known, and the next leader knows at least as much.
pub(super) fn is_of_deleted_topic(
    topics: &TopicsView,
    partition: &TopicPartition,
    committed: &CommittedOffset,
) -> bool {
    let id = committed.topic_id;
    topics.by_name(&partition.topic).is_none_or(|topic| !id.is_nil() && id != topic.id)
}

/// The partitions that the log has something of, committed or in open transactions.
fn covered(
    durable: Option<&DurableGroup>,
    wanted: impl Fn(&TopicPartition) -> bool,
) -> BTreeSet<TopicPartition> {
    let all = durable.into_iter().flat_map(|group| group.offsets.keys().chain(group.pending.keys()));
    all.filter(|partition| wanted(partition)).cloned().collect()
}

fn is_expired(group: &LiveGroup, committed: &CommittedOffset, now_ms: i64, retention_ms: i64) -> bool {
    let consumers = group.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE);
    let since_ms = match (&group.protocol_type, group.state) {
        // Members that read a quiet partition commit nothing for long: what counts is when they left.
        _ if group.consumer.is_some() || group.streams.is_some() => {
            let left_ms = group.last_used_ms.filter(|_| group.is_empty());
            committed.commit_timestamp_ms.max(left_ms.unwrap_or(i64::MIN))
        }
        // Only a store of offsets.
        (None, _) => committed.commit_timestamp_ms,
        (Some(_), GroupState::Empty) => group.state_timestamp_ms.unwrap_or(committed.commit_timestamp_ms),
        (Some(_), GroupState::Stable) if consumers && group.subscribed_topics.is_some() => {
            committed.commit_timestamp_ms
        }
        (Some(_), _) => return false,
    };
    match committed.expire_timestamp_ms {
        Some(expire_ms) => now_ms >= expire_ms,
        None => now_ms.saturating_sub(since_ms) >= retention_ms,
    }
}
