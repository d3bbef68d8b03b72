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

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::appends::{Appends, OffsetRecords, TOMBSTONES_APPEND_BYTES, Then};
use super::classic::GroupState;
use super::command::Reply;
use super::kind::{GroupKind, LiveGroup};
use super::records;
use super::state::{CommittedOffset, DurableGroup, DurableState};
use super::turn::Turn;
use crate::consumer_group::TopicsView;
use crate::{RequestToken, TopicPartition};

/// Tombstones in one batch: what a group has may not fit one batch of the log.
const TOMBSTONES_PER_APPEND_MAX: usize = 1_000;
/// Likewise for their bytes: each repeats the id of the group.
const TOMBSTONES_PER_APPEND_BYTES_MAX: usize = 512 << 10;
/// Bytes of tombstones on their way to the log. The others wait: a deleted topic can have offsets in every group.
pub(super) const TOMBSTONES_IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// Bytes of a tombstone beside its texts.
const TOMBSTONE_BYTES: usize = 32;

/// One group of a DeleteGroups.
pub(super) fn delete_group(
    group: &mut LiveGroup,
    durable: Option<&DurableGroup>,
    turn: &mut Turn<'_>,
    token: RequestToken,
) -> Result<(), ErrorCode> {
    // A refusal must be cheap, and a group can have very many offsets.
    if !group.is_empty() {
        return Err(ErrorCode::NonEmptyGroup);
    }
    let mut covered = covered(durable, |_| true);
    if tombstones_bytes(&group.id, &covered) > TOMBSTONES_IN_FLIGHT_BYTES_MAX {
        // The client tries again. One offset stays, so that it still finds the group.
        covered.pop_last();
        forget_offsets(turn, covered);
        return Err(ErrorCode::CoordinatorLoadInProgress);
    }
    delete(group, turn, covered, Then::MetadataReply(token, Reply::DeleteGroup(ErrorCode::None)));
    Ok(())
}

/// By group, the partitions of these topics that have an offset, in the log or on its way there.
pub(super) fn of_topics(
    durable: &DurableState,
    appends: &Appends,
    topics: &[Text],
) -> BTreeMap<Text, BTreeSet<TopicPartition>> {
    let topics: BTreeSet<&Text> = topics.iter().collect();
    let mut found: BTreeMap<Text, BTreeSet<TopicPartition>> = BTreeMap::new();
    for topic in &topics {
        for id in durable.groups_with(topic) {
            let partitions = durable.group(id).into_iter().flat_map(|group| group.partitions_of(topic));
            found.entry(id.clone()).or_default().extend(partitions.cloned());
        }
    }
    for (id, partition) in appends.partitions().filter(|(_, partition)| topics.contains(&partition.topic)) {
        found.entry(id.clone()).or_default().insert(partition.clone());
    }
    found
}

/// Forgets a group's offsets of topics that no longer exist.
pub(super) fn forget_gone(durable: &DurableState, turn: &mut Turn<'_>) {
    // A tombstone takes all along that the partition has.
    let is_gone = |partition: &TopicPartition| {
        let mut offsets = durable.offsets_of(&turn.group_id, partition);
        offsets.all(|committed| is_of_deleted_topic(turn.topics, partition, committed))
    };
    let mut partitions = covered(durable.group(&turn.group_id), is_gone);
    let in_flight = turn.in_flight().partitions();
    partitions.extend(in_flight.filter(|partition| turn.topics.by_name(&partition.topic).is_none()).cloned());
    forget_offsets(turn, partitions);
}

/// Expires the offsets of a group, and the group if nothing is left of it.
pub(super) fn expire(group: &mut LiveGroup, durable: &DurableState, turn: &mut Turn<'_>) {
    let nothing = DurableGroup::default();
    let durable = durable.group(&group.id).unwrap_or(&nothing);
    let in_flight = turn.in_flight();
    let is_subscribed = group.kind.subscription();
    let expires = |(partition, committed): (&TopicPartition, &CommittedOffset)| {
        let used = is_subscribed(&partition.topic)
            || in_flight.has(partition)
            || durable.pending.contains_key(partition);
        let expired =
            !used && is_expired(group, committed, turn.now.wall_ms, turn.config.offsets_retention_ms);
        expired.then(|| partition.clone())
    };
    let expired: BTreeSet<TopicPartition> = durable.offsets.iter().filter_map(expires).collect();
    drop(is_subscribed);
    let may_go = match &group.kind {
        GroupKind::Classic(classic) => classic.pending_members.is_empty(),
        GroupKind::Consumer(_) | GroupKind::Streams(_) => true,
        // What a share group has of partitions lies elsewhere; it goes when it is deleted.
        GroupKind::Share(_) => false,
    };
    let nothing_left =
        expired.len() == durable.offsets.len() && durable.pending.is_empty() && in_flight.is_empty();
    // Otherwise the offsets go first, and the group with the next check.
    let fits =
        turn.tombstones_bytes() + tombstones_bytes(&group.id, &expired) <= TOMBSTONES_IN_FLIGHT_BYTES_MAX;
    if may_go && nothing_left && fits && group.is_empty() {
        delete(group, turn, expired, Then::Nothing);
    } else {
        forget_offsets(turn, expired);
    }
}

/// The group is gone from now on; if the log does not take it, it comes back.
fn delete(group: &mut LiveGroup, turn: &mut Turn<'_>, mut partitions: BTreeSet<TopicPartition>, then: Then) {
    // Commits on their way come before the tombstones in the log.
    partitions.extend(turn.in_flight().partitions().cloned());
    let Ok(records) = group.kind.tombstones(&group.id) else { return };
    if let GroupKind::Classic(classic) = &mut group.kind {
        classic.drop_pending_members(turn);
    }
    // The group's own record goes last: a deletion cut short by a failure leaves a group that can be deleted again.
    while !partitions.is_empty() {
        append_tombstones(turn, &mut partitions);
    }
    turn.append_deletion(records, then);
    group.is_deleted = true;
}

/// Appends as many tombstones as there is room for; the others wait.
pub(super) fn forget_offsets(turn: &mut Turn<'_>, mut partitions: BTreeSet<TopicPartition>) {
    while !partitions.is_empty() && turn.tombstones_bytes() < TOMBSTONES_IN_FLIGHT_BYTES_MAX {
        append_tombstones(turn, &mut partitions);
    }
    if !partitions.is_empty() {
        turn.delay_tombstones(partitions);
    }
}

/// Takes the first partitions out and appends their tombstones as one batch.
fn append_tombstones(turn: &mut Turn<'_>, partitions: &mut BTreeSet<TopicPartition>) {
    let (mut chunk, mut bytes) = (Vec::new(), TOMBSTONES_APPEND_BYTES);
    while chunk.len() < TOMBSTONES_PER_APPEND_MAX
        && bytes < TOMBSTONES_PER_APPEND_BYTES_MAX
        && let Some(partition) = partitions.pop_first()
    {
        bytes += tombstones_bytes(&turn.group_id, [&partition]);
        chunk.push(partition);
    }
    let tombstone = |partition: &TopicPartition| records::offset_tombstone(&turn.group_id, partition).ok();
    let records = chunk.iter().filter_map(tombstone).collect();
    let offsets = OffsetRecords { records, partitions: chunk, transaction: None, tombstones_bytes: bytes };
    turn.append_offsets(offsets, Then::Nothing);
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
    let committed_ms = committed.commit_timestamp_ms;
    let since_ms = match &group.kind {
        // Members that read a quiet partition commit nothing for long: what counts is when they left.
        GroupKind::Consumer(_) | GroupKind::Streams(_) => {
            let left_ms = group.last_used_ms.filter(|_| group.is_empty());
            committed_ms.max(left_ms.unwrap_or(i64::MIN))
        }
        GroupKind::Classic(classic) if classic.protocol_type.is_some() => match classic.state {
            GroupState::Empty => classic.state_timestamp_ms.unwrap_or(committed_ms),
            GroupState::Stable if classic.is_of_consumers() && classic.subscribed_topics.is_some() => {
                committed_ms
            }
            _ => return false,
        },
        // Only a store of offsets.
        GroupKind::Classic(_) | GroupKind::Share(_) => committed_ms,
    };
    match committed.expire_timestamp_ms {
        Some(expire_ms) => now_ms >= expire_ms,
        None => now_ms.saturating_sub(since_ms) >= retention_ms,
    }
}
