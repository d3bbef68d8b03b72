//! The durable state: exactly what the coordinator's log contains. Only [`DurableState::apply`] and
//! [`DurableState::apply_marker`] change it. The leader, a replay and a standby run the same code.
//!
//! Offsets of an open transaction are kept by producer until its marker arrives (KIP-98). If a partition has two commits, the one
//! that is later in the log counts, even if the earlier one belongs to a transaction whose marker comes last.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_wire::text::Text;
use uuid::Uuid;

use super::records::{self, Record};
use crate::consumer_group::{ConsumerGroup, ConsumerRecord};
use crate::memory;
use crate::share_group::{ShareGroup, ShareRecord};
use crate::streams_group::{StreamsGroup, StreamsRecord};
use crate::{Applied, RecordError, TopicPartition};

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset to read.
    pub offset: i64,
    /// -1: not known.
    pub leader_epoch: i32,
    /// The client's own note.
    pub metadata: Text,
    /// Of the topic that it was committed for; nil: not known.
    pub topic_id: Uuid,
    /// When it was committed, milliseconds since the Unix epoch.
    pub commit_timestamp_ms: i64,
    /// When it expires, if the client said so (OffsetCommit 2 to 4).
    pub expire_timestamp_ms: Option<i64>,
    /// Where in the coordinator's log it stands.
    pub record_offset: i64,
}

impl CommittedOffset {
    /// Estimated memory for it as a group's offset of this partition.
    pub(super) fn memory_bytes(&self, group_id: &str, partition: &TopicPartition) -> usize {
        memory::of_offset(group_id, &partition.topic, &self.metadata)
    }
}

/// A member as the log has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredMember {
    /// Its id.
    pub member_id: Text,
    /// Given by static members.
    pub group_instance_id: Option<Text>,
    /// The client's id.
    pub client_id: Text,
    /// As Kafka prints it.
    pub client_host: Text,
    /// Milliseconds.
    pub rebalance_timeout_ms: i32,
    /// Milliseconds.
    pub session_timeout_ms: i32,
    /// Its metadata of the group's protocol.
    pub subscription: Bytes,
    /// What the leader gave it.
    pub assignment: Bytes,
}

/// A generation of a classic group as the log has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMetadata {
    /// For example `consumer`; none for a group that never had members.
    pub protocol_type: Option<Text>,
    /// The generation.
    pub generation: i32,
    /// The chosen protocol; none without members.
    pub protocol_name: Option<Text>,
    /// The leader's member id.
    pub leader: Option<Text>,
    /// When it came to its state, milliseconds since the Unix epoch.
    pub state_timestamp_ms: Option<i64>,
    /// In the record's order.
    pub members: Vec<StoredMember>,
}

/// A group as the log has it. Each kind has records with keys of its own, and this keeps them apart as the log does. Usually there is one
/// kind. Two are there for a moment while the records of a change of kind are applied, and a log from elsewhere may keep both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DurableGroup {
    /// None: only offsets, or a group of another kind.
    pub metadata: Option<GroupMetadata>,
    /// Given for consumer groups (KIP-848).
    pub consumer: Option<Box<ConsumerGroup>>,
    /// Given for share groups (KIP-932).
    pub share: Option<Box<ShareGroup>>,
    /// Given for streams groups (KIP-1071).
    pub streams: Option<Box<StreamsGroup>>,
    /// What is committed.
    pub offsets: BTreeMap<TopicPartition, CommittedOffset>,
    /// The producers with an open transaction that commits an offset of the partition.
    pub pending: BTreeMap<TopicPartition, BTreeSet<i64>>,
    /// Estimated memory for its offsets, those of open transactions included.
    offsets_bytes: usize,
}

impl DurableGroup {
    /// Its partitions of a topic that have an offset, also in open transactions. One that has both comes twice.
    pub(super) fn partitions_of(&self, topic: &Text) -> impl Iterator<Item = &TopicPartition> + use<'_> {
        let at = |partition| TopicPartition { topic: topic.clone(), partition };
        let all = at(i32::MIN)..=at(i32::MAX);
        let committed = self.offsets.range(all.clone()).map(|(partition, _)| partition);
        committed.chain(self.pending.range(all).map(|(partition, _)| partition))
    }

    /// The log has nothing of it.
    fn is_bare(&self) -> bool {
        self.metadata.is_none()
            && self.consumer.is_none()
            && self.share.is_none()
            && self.streams.is_none()
            && self.offsets.is_empty()
            && self.pending.is_empty()
    }
}

/// Everything that the log of one coordinator partition says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DurableState {
    groups: BTreeMap<Text, DurableGroup>,
    /// Offsets of open transactions, by producer id.
    transactions: BTreeMap<i64, BTreeMap<(Text, TopicPartition), CommittedOffset>>,
    /// Each topic with each group that has offsets of it, also in open transactions. A client can delete topics many times per second, so
    /// that must not visit all groups.
    by_topic: BTreeSet<(Text, Text)>,
}

impl DurableState {
    /// The group, if the log knows it.
    pub fn group(&self, group_id: &str) -> Option<&DurableGroup> {
        self.groups.get(group_id)
    }

    /// All groups by id.
    pub fn groups(&self) -> impl Iterator<Item = (&Text, &DurableGroup)> {
        self.groups.iter()
    }

    /// The same from an id on.
    pub fn groups_from(&self, first: Text) -> impl Iterator<Item = (&Text, &DurableGroup)> {
        self.groups.range(first..)
    }

    /// The groups that have offsets of a topic, also in open transactions.
    pub(super) fn groups_with<'a>(&'a self, topic: &'a Text) -> impl Iterator<Item = &'a Text> {
        let from_first = self.by_topic.range((topic.clone(), Text::new())..);
        from_first.take_while(move |(other, _)| other == topic).map(|(_, group)| group)
    }

    /// What is committed for a partition, also in open transactions.
    pub fn offsets_of(
        &self,
        group_id: &Text,
        partition: &TopicPartition,
    ) -> impl Iterator<Item = &CommittedOffset> {
        let group = self.groups.get(group_id);
        let committed = group.and_then(|group| group.offsets.get(partition));
        let key = (group_id.clone(), partition.clone());
        let producers = group.and_then(|group| group.pending.get(partition)).into_iter().flatten();
        let staged = producers.filter_map(move |producer_id| self.transactions.get(producer_id)?.get(&key));
        committed.into_iter().chain(staged)
    }

    /// Estimated memory for the groups and their offsets, also for offsets of open transactions, but not for members.
    pub fn memory_bytes(&self) -> usize {
        self.groups.iter().map(|(id, group)| memory::of_group(id) + group.offsets_bytes).sum()
    }

    /// Likewise for the offsets of one group.
    pub(super) fn offsets_bytes(&self, group_id: &str) -> usize {
        self.groups.get(group_id).map_or(0, |group| group.offsets_bytes)
    }

    /// The groups for which a producer's open transaction commits offsets.
    pub(super) fn groups_of(&self, producer_id: i64) -> Vec<Text> {
        let staged = self.transactions.get(&producer_id).into_iter().flat_map(BTreeMap::keys);
        let mut groups: Vec<Text> = staged.map(|(group, _)| group.clone()).collect();
        groups.dedup();
        groups
    }

    /// How many groups there are.
    pub fn groups_count(&self) -> usize {
        self.groups.len()
    }

    /// One record of the log. `producer_id` is given for records of transactional batches.
    pub fn apply(
        &mut self,
        offset: i64,
        producer_id: Option<i64>,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Applied, RecordError> {
        let record = records::decode(key, value)?;
        let touched = record.group().filter(|_| crate::CHECKS).cloned();
        match record {
            Record::Other => return Ok(Applied::Skipped),
            Record::Offset { group, partition, value: Some(mut committed) } => {
                committed.record_offset = offset;
                match producer_id {
                    None => self.put(group, partition, committed),
                    Some(producer_id) => self.stage(producer_id, group, partition, committed),
                }
            }
            Record::Offset { group, partition, value: None } => self.remove_offset(&group, &partition),
            Record::Group { group, metadata: Some(metadata) } => {
                self.group_mut(group).metadata = Some(metadata);
            }
            Record::Group { group, metadata: None } => {
                if let Some(found) = self.groups.get_mut(&group) {
                    found.metadata = None;
                }
                self.drop_if_bare(&group);
            }
            Record::Consumer { group, record } => self.apply_consumer(group, record),
            Record::Share { group, record } => self.apply_share(group, record),
            Record::Streams { group, record } => self.apply_streams(group, record),
        }
        if let Some(group) = touched {
            self.check(&group);
        }
        Ok(Applied::Changed)
    }

    /// The end of a producer's transaction: what it staged before this offset of the log counts, or never was. A marker that
    /// is told late, or a second time, does not end the producer's next transaction.
    pub fn apply_marker(&mut self, offset: i64, producer_id: i64, commit: bool) {
        let touched = if crate::CHECKS { self.groups_of(producer_id) } else { Vec::new() };
        let staged = self.transactions.remove(&producer_id).unwrap_or_default();
        let (ended, later): (BTreeMap<_, _>, BTreeMap<_, _>) =
            staged.into_iter().partition(|(_, committed)| committed.record_offset < offset);
        if !later.is_empty() {
            self.transactions.insert(producer_id, later);
        }
        for ((group, partition), committed) in ended {
            if let Some(found) = self.groups.get_mut(&group) {
                found.offsets_bytes -= committed.memory_bytes(&group, &partition);
                if let Some(producers) = found.pending.get_mut(&partition) {
                    producers.remove(&producer_id);
                    if producers.is_empty() {
                        found.pending.remove(&partition);
                    }
                }
                let newer = |existing: &CommittedOffset| existing.record_offset < committed.record_offset;
                if commit && found.offsets.get(&partition).is_none_or(newer) {
                    self.put(group.clone(), partition.clone(), committed);
                }
            }
            self.unlist_if_unused(&group, &partition.topic);
            self.drop_if_bare(&group);
        }
        for group in &touched {
            self.check(group);
        }
    }

    /// Asserts what must hold for a group that a record has touched. It looks at single offsets only in small groups.
    fn check(&self, id: &Text) {
        let Some(group) = self.groups.get(id) else { return };
        assert!(!group.is_bare(), "nothing is left of {id}, but it is kept");
        assert_eq!(group.offsets_bytes == 0, group.offsets.is_empty() && group.pending.is_empty(), "{id}");
        if !memory::is_small(group.offsets_bytes) {
            return;
        }
        for partition in group.offsets.keys().chain(group.pending.keys()) {
            let is_listed = self.by_topic.contains(&(partition.topic.clone(), id.clone()));
            assert!(is_listed, "{partition:?} of {id} would outlast its topic");
        }
        let mut bytes: usize =
            group.offsets.iter().map(|(partition, offset)| offset.memory_bytes(id, partition)).sum();
        for (partition, producers) in &group.pending {
            assert!(!producers.is_empty(), "{partition:?} of {id} waits for no transaction");
            let key = (id.clone(), partition.clone());
            for producer_id in producers {
                let staged = self.transactions.get(producer_id).and_then(|staged| staged.get(&key));
                assert!(staged.is_some(), "no marker will release {partition:?} of {id}");
                bytes += staged.map_or(0, |offset| offset.memory_bytes(id, partition));
            }
        }
        assert_eq!(group.offsets_bytes, bytes, "{id}");
    }

    /// A part of a consumer group. What ends a part that is not there changes nothing: a compacted log may have
    /// tombstones of groups that are long gone.
    fn apply_consumer(&mut self, group: Text, record: ConsumerRecord) {
        if record.is_tombstone() {
            let Some(found) = self.groups.get_mut(&group) else { return };
            match &mut found.consumer {
                consumer @ Some(_) if matches!(record, ConsumerRecord::Group(None)) => *consumer = None,
                Some(consumer) => consumer.apply(record),
                None => {}
            }
            self.drop_if_bare(&group);
        } else {
            self.group_mut(group).consumer.get_or_insert_default().apply(record);
        }
    }

    /// Likewise of a share group.
    fn apply_share(&mut self, group: Text, record: ShareRecord) {
        if record.is_tombstone() {
            let Some(found) = self.groups.get_mut(&group) else { return };
            match &mut found.share {
                share @ Some(_) if matches!(record, ShareRecord::Group(None)) => *share = None,
                Some(share) => share.apply(record),
                None => {}
            }
            self.drop_if_bare(&group);
        } else {
            self.group_mut(group).share.get_or_insert_default().apply(record);
        }
    }

    /// Likewise of a streams group.
    fn apply_streams(&mut self, group: Text, record: StreamsRecord) {
        if record.is_tombstone() {
            let Some(found) = self.groups.get_mut(&group) else { return };
            match &mut found.streams {
                streams @ Some(_) if matches!(record, StreamsRecord::Group(None)) => *streams = None,
                Some(streams) => streams.apply(record),
                None => {}
            }
            self.drop_if_bare(&group);
        } else {
            self.group_mut(group).streams.get_or_insert_default().apply(record);
        }
    }

    /// The group, which is made if it is not there.
    fn group_mut(&mut self, group: Text) -> &mut DurableGroup {
        self.groups.entry(group).or_default()
    }

    fn put(&mut self, group: Text, partition: TopicPartition, committed: CommittedOffset) {
        let found = self.group_mut(group.clone());
        found.offsets_bytes += committed.memory_bytes(&group, &partition);
        let old = found.offsets.insert(partition.clone(), committed);
        match old {
            Some(old) => found.offsets_bytes -= old.memory_bytes(&group, &partition),
            None => drop(self.by_topic.insert((partition.topic, group))),
        }
    }

    fn stage(
        &mut self,
        producer_id: i64,
        group: Text,
        partition: TopicPartition,
        committed: CommittedOffset,
    ) {
        let found = self.groups.entry(group.clone()).or_default();
        found.pending.entry(partition.clone()).or_default().insert(producer_id);
        found.offsets_bytes += committed.memory_bytes(&group, &partition);
        let staged = self.transactions.entry(producer_id).or_default();
        let old = staged.insert((group.clone(), partition.clone()), committed);
        found.offsets_bytes -= old.map_or(0, |old| old.memory_bytes(&group, &partition));
        self.by_topic.insert((partition.topic, group));
    }

    /// A tombstone takes the staged offsets of the partition along: else the marker would bring back an offset of a
    /// group or topic that was deleted in the meantime.
    fn remove_offset(&mut self, group: &Text, partition: &TopicPartition) {
        let Some(found) = self.groups.get_mut(group) else { return };
        if let Some(old) = found.offsets.remove(partition) {
            found.offsets_bytes -= old.memory_bytes(group, partition);
        }
        for producer_id in found.pending.remove(partition).unwrap_or_default() {
            if let Some(staged) = self.transactions.get_mut(&producer_id) {
                if let Some(old) = staged.remove(&(group.clone(), partition.clone())) {
                    found.offsets_bytes -= old.memory_bytes(group, partition);
                }
                if staged.is_empty() {
                    self.transactions.remove(&producer_id);
                }
            }
        }
        self.unlist_if_unused(group, &partition.topic);
        self.drop_if_bare(group);
    }

    fn unlist_if_unused(&mut self, group: &Text, topic: &Text) {
        if self.groups.get(group).is_none_or(|found| found.partitions_of(topic).next().is_none()) {
            self.by_topic.remove(&(topic.clone(), group.clone()));
        }
    }

    fn drop_if_bare(&mut self, group: &Text) {
        if self.groups.get(group).is_some_and(DurableGroup::is_bare) {
            self.groups.remove(group);
        }
    }
}
