//! Committed offsets: OffsetCommit, TxnOffsetCommit (KIP-98, KIP-447), OffsetFetch, OffsetDelete (KIP-496).

use std::collections::BTreeSet;

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::appends::{OffsetRecords, Then};
use super::classic::GroupState;
use super::command::{OffsetCommit, OffsetDelete, OffsetDeleteReply, OffsetToCommit, Reply, TopicResult};
use super::consumer::check_epoch;
use super::expire::is_of_deleted_topic;
use super::kind::GroupKind;
use super::records::{self, own};
use super::state::{CommittedOffset, DurableGroup};
use super::turn::{Shared, Turn};
use crate::consumer_group::ConsumerGroup;
use crate::memory;
use crate::streams_group::StreamsGroup;
use crate::{RequestToken, TopicPartition};

/// Bytes of a committed offset's record beside its texts.
const OFFSET_RECORD_BYTES: usize = 64;
/// Bytes of the records of one commit. One that needs more is refused with INVALID_COMMIT_OFFSET_SIZE.
const COMMIT_BYTES_MAX: usize = 8 << 20;
/// The offset that means that there is none.
const NO_OFFSET: i64 = -1;
/// The leader epoch that means that it is not known.
const NO_LEADER_EPOCH: i32 = -1;

/// A partition's answer to OffsetFetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedOffset {
    /// The partition.
    pub partition: i32,
    /// -1: none is committed.
    pub offset: i64,
    /// -1: not known.
    pub leader_epoch: i32,
    /// The client's own note; empty if none.
    pub metadata: Text,
    /// UNSTABLE_OFFSET_COMMIT, if stable offsets are asked for and a transaction is open on this one.
    pub error: ErrorCode,
}

/// A topic's answer to OffsetFetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedTopic {
    /// The topic.
    pub topic: Text,
    /// In the order of the request; by number if all were asked for.
    pub partitions: Vec<FetchedOffset>,
}

/// OffsetCommit and TxnOffsetCommit.
pub(super) fn commit(
    kind: &mut GroupKind,
    durable: Option<&DurableGroup>,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &mut OffsetCommit,
) -> Result<(), ErrorCode> {
    refuse_without_memory(command, durable, turn.offsets_bytes_left);
    match kind {
        GroupKind::Classic(classic) => classic.may_commit(command),
        GroupKind::Consumer(consumer) => consumer.may_commit(command, turn.topics),
        GroupKind::Share(_) => Err(ErrorCode::GroupIdNotFound),
        GroupKind::Streams(streams) => streams.may_commit(command),
    }?;
    if commit_bytes(&turn.group_id, command) > COMMIT_BYTES_MAX {
        return Err(ErrorCode::InvalidCommitOffsetSize);
    }
    if let GroupKind::Classic(classic) = kind
        && matches!(classic.state, GroupState::Stable | GroupState::PreparingRebalance)
    {
        classic.reschedule_session(turn, &command.member_id);
    }
    let mut results = Vec::with_capacity(command.topics.len());
    let (mut records, mut partitions) = (Vec::new(), Vec::new());
    for (topic, offsets) in &command.topics {
        let owned_topic = own(topic);
        let mut codes = Vec::with_capacity(offsets.len());
        for offset in offsets {
            let error = offset_error(turn, offset);
            codes.push((offset.partition, error));
            if error == ErrorCode::None {
                let key = TopicPartition { topic: owned_topic.clone(), partition: offset.partition };
                let committed = to_commit(command, offset, turn.now.wall_ms);
                let record = records::offset(&turn.group_id, &key, &committed);
                records.push(record.map_err(|_| ErrorCode::InvalidCommitOffsetSize)?);
                partitions.push(key);
            }
        }
        results.push(TopicResult { topic: topic.clone(), partitions: codes });
    }
    let reply = Reply::OffsetCommit(results);
    if records.is_empty() {
        turn.reply(token, reply);
    } else {
        let offsets =
            OffsetRecords { records, partitions, transaction: command.transaction, tombstones_bytes: 0 };
        turn.append_offsets(offsets, Then::Reply(token, reply));
    }
    Ok(())
}

/// Marks the offsets that there is no memory left for. Partitions that have a committed offset can always commit the next one.
fn refuse_without_memory(command: &mut OffsetCommit, group: Option<&DurableGroup>, left_bytes: usize) {
    let needed = |topic: &Text, offset: &OffsetToCommit| {
        memory::of_offset(&command.group_id, topic, offset.metadata.as_deref().unwrap_or_default())
    };
    let for_group = if group.is_some() { 0 } else { memory::of_group(&command.group_id) };
    let of_topic = |(topic, offsets): &(Text, Vec<OffsetToCommit>)| {
        let valid = offsets.iter().filter(|offset| offset.error == ErrorCode::None);
        valid.map(|offset| needed(topic, offset)).sum::<usize>()
    };
    if for_group + command.topics.iter().map(of_topic).sum::<usize>() <= left_bytes {
        return;
    }
    let producer_id = command.transaction.map(|transaction| transaction.producer_id);
    // What a partition has already. An offset of a transaction is stored beside the committed one, but only one at a time counts as
    // known: otherwise many producers could each store one.
    let known = |key: &TopicPartition| {
        let group = group?;
        let committed = group.offsets.get(key)?.memory_bytes(&command.group_id, key);
        let others = group.pending.get(key).into_iter().flatten().any(|id| Some(*id) != producer_id);
        (producer_id.is_none() || !others).then_some(committed)
    };
    let mut left = left_bytes.saturating_sub(for_group);
    for (topic, offsets) in &mut command.topics {
        for offset in offsets.iter_mut().filter(|offset| offset.error == ErrorCode::None) {
            let key = TopicPartition { topic: topic.clone(), partition: offset.partition };
            let more = needed(topic, offset).saturating_sub(known(&key).unwrap_or(0));
            if more > left {
                offset.error = ErrorCode::PolicyViolation;
            } else {
                left -= more;
            }
        }
    }
}

/// What is wrong with one offset alone.
fn offset_error(turn: &Turn<'_>, offset: &OffsetToCommit) -> ErrorCode {
    if offset.error != ErrorCode::None {
        return offset.error;
    }
    let length = offset.metadata.as_ref().map_or(0, |metadata| metadata.encode_utf16().count());
    if length > turn.config.offset_metadata_length_max {
        return ErrorCode::OffsetMetadataTooLarge;
    }
    // Deleted since the request was checked, or not known here yet: the client tries again.
    if turn.topics_known && !offset.topic_id.is_nil() && turn.topics.by_id(offset.topic_id).is_none() {
        return ErrorCode::UnknownTopicOrPartition;
    }
    ErrorCode::None
}

fn to_commit(command: &OffsetCommit, offset: &OffsetToCommit, wall_ms: i64) -> CommittedOffset {
    CommittedOffset {
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        metadata: offset.metadata.clone().unwrap_or_default(),
        topic_id: offset.topic_id,
        commit_timestamp_ms: wall_ms,
        expire_timestamp_ms: command.retention_ms.map(|kept_ms| wall_ms.saturating_add(kept_ms)),
        record_offset: 0,
    }
}

/// What the records of a commit need at least. A request can name a partition a million times, and each record repeats the group's id.
fn commit_bytes(group_id: &Text, command: &OffsetCommit) -> usize {
    let offsets =
        command.topics.iter().flat_map(|(topic, offsets)| offsets.iter().map(move |one| (topic, one)));
    let valid = offsets.filter(|(_, offset)| offset.error == ErrorCode::None);
    let one = |(topic, offset): (&Text, &OffsetToCommit)| {
        OFFSET_RECORD_BYTES
            + group_id.len()
            + topic.len()
            + offset.metadata.as_ref().map_or(0, |text| text.len())
    };
    valid.map(one).sum()
}

/// OffsetDelete.
pub(super) fn delete(
    kind: &GroupKind,
    durable: Option<&DurableGroup>,
    turn: &mut Turn<'_>,
    token: RequestToken,
    command: &OffsetDelete,
) -> Result<(), ErrorCode> {
    match kind {
        GroupKind::Share(_) => return Err(ErrorCode::GroupIdNotFound),
        GroupKind::Classic(classic) if classic.state != GroupState::Empty && !classic.is_of_consumers() => {
            return Err(ErrorCode::NonEmptyGroup);
        }
        GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Streams(_) => {}
    }
    let mut results = Vec::with_capacity(command.topics.len());
    let (mut records, mut partitions) = (Vec::new(), Vec::new());
    let (mut seen, is_subscribed) = (BTreeSet::new(), kind.subscription());
    for TopicResult { topic, partitions: asked } in &command.topics {
        let subscribed = asked.iter().any(|(_, error)| *error == ErrorCode::None) && is_subscribed(topic);
        let mut codes = Vec::with_capacity(asked.len());
        for (partition, error) in asked {
            let error = match error {
                ErrorCode::None if subscribed => ErrorCode::GroupSubscribedToTopic,
                other => *other,
            };
            codes.push((*partition, error));
            let key = TopicPartition { topic: topic.clone(), partition: *partition };
            let is_there = || {
                durable
                    .is_some_and(|group| group.offsets.contains_key(&key) || group.pending.contains_key(&key))
                    || turn.in_flight().has(&key)
            };
            if error == ErrorCode::None && is_there() && seen.insert((topic, *partition)) {
                let record = records::offset_tombstone(&turn.group_id, &key);
                records.push(record.map_err(|_| ErrorCode::UnknownServerError)?);
                partitions.push(TopicPartition { topic: own(topic), partition: *partition });
            }
        }
        results.push(TopicResult { topic: topic.clone(), partitions: codes });
    }
    let reply = Reply::OffsetDelete(OffsetDeleteReply { error: ErrorCode::None, topics: results });
    if records.is_empty() {
        turn.reply(token, reply);
    } else {
        turn.append_offsets(
            OffsetRecords { records, partitions, ..OffsetRecords::default() },
            Then::Reply(token, reply),
        );
    }
    Ok(())
}

/// See [`super::GroupCoordinator::fetch_offsets`].
pub(super) fn fetch(
    group_id: &str,
    durable: Option<&DurableGroup>,
    shared: &Shared,
    topics: Option<&[(Text, Vec<i32>)]>,
    require_stable: bool,
) -> Vec<FetchedTopic> {
    let in_flight = shared.appends.in_flight(group_id);
    let is_pending = |key: &TopicPartition| {
        durable.is_some_and(|group| group.pending.contains_key(key)) || in_flight.has_transactional(key)
    };
    let forgotten = shared.appends.delayed_tombstones(group_id);
    let counts = |key: &TopicPartition, committed: &CommittedOffset| {
        (!shared.topics_known || !is_of_deleted_topic(&shared.topics, key, committed))
            && forgotten.is_none_or(|forgotten| !forgotten.contains(key))
    };
    let one = |topic: &Text, partition: i32| {
        let key = TopicPartition { topic: topic.clone(), partition };
        let unstable = require_stable && is_pending(&key);
        let committed = durable.and_then(|group| group.offsets.get(&key));
        let committed = committed.filter(|committed| !unstable && counts(&key, committed));
        FetchedOffset {
            partition,
            offset: committed.map_or(NO_OFFSET, |committed| committed.offset),
            leader_epoch: committed.map_or(NO_LEADER_EPOCH, |committed| committed.leader_epoch),
            metadata: committed.map(|committed| committed.metadata.clone()).unwrap_or_default(),
            error: if unstable { ErrorCode::UnstableOffsetCommit } else { ErrorCode::None },
        }
    };
    if let Some(topics) = topics {
        let fetched = |(topic, partitions): &(Text, Vec<i32>)| FetchedTopic {
            topic: topic.clone(),
            partitions: partitions.iter().map(|partition| one(topic, *partition)).collect(),
        };
        return topics.iter().map(fetched).collect();
    }
    let mut all: Vec<FetchedTopic> = Vec::new();
    let offsets = durable.into_iter().flat_map(|group| &group.offsets);
    for (key, _) in offsets.filter(|(key, committed)| counts(key, committed)) {
        let fetched = one(&key.topic, key.partition);
        match all.last_mut() {
            Some(last) if last.topic == key.topic => last.partitions.push(fetched),
            _ => all.push(FetchedTopic { topic: key.topic.clone(), partitions: vec![fetched] }),
        }
    }
    all
}

/// See [`super::GroupCoordinator::may_fetch_offsets`].
pub(super) fn may_fetch(
    group: &DurableGroup,
    member_id: Option<&Text>,
    member_epoch: i32,
) -> Result<(), ErrorCode> {
    if group.consumer.is_none() && group.streams.is_none() {
        return Ok(());
    }
    let Some(member_id) = fetching_member(member_id, member_epoch)? else { return Ok(()) };
    let of_consumers = |consumer: &ConsumerGroup| {
        let member = consumer.members().get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        check_epoch(member, member_epoch)
    };
    let of_streams = |streams: &StreamsGroup| {
        let member = streams.members().get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if member_epoch == member.current.epoch { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    };
    group.consumer.as_deref().map_or(Ok(()), of_consumers)?;
    group.streams.as_deref().map_or(Ok(()), of_streams)
}

/// The member that fetches offsets; `None` if the client does not say that it is a member.
fn fetching_member(member_id: Option<&Text>, epoch: i32) -> Result<Option<&Text>, ErrorCode> {
    match member_id.filter(|member_id| !member_id.is_empty() || epoch >= 0) {
        None if epoch >= 0 => Err(ErrorCode::UnknownMemberId),
        named => Ok(named),
    }
}
