//! The share group that its records describe. Only [`ShareGroup::apply`] changes it: on the leader as soon as records are
//! decided, and during replay and on a standby as they are read. In a compacted log, the parts of a group can come in any order.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::text::Text;
use uuid::Uuid;

use crate::consumer_group::Partitions;
use crate::memory;

/// What a member sent about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareMetadata {
    /// The client's rack.
    pub rack_id: Option<Text>,
    /// The client's id.
    pub client_id: Text,
    /// As Kafka prints it.
    pub client_host: Text,
    /// Names it subscribes to.
    pub topics: BTreeSet<Text>,
}

impl ShareMetadata {
    /// See [`crate::memory`].
    pub(crate) fn memory_bytes(&self) -> usize {
        memory::of_all(self.rack_id.iter().chain([&self.client_id, &self.client_host]).chain(&self.topics))
    }
}

/// What a member has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareCurrent {
    /// Its epoch.
    pub epoch: i32,
    /// The one before: the answer that told the new one may have been lost.
    pub previous_epoch: i32,
    /// What it reads.
    pub assigned: Partitions,
}

impl ShareCurrent {
    fn count(&self) -> usize {
        self.assigned.values().map(BTreeSet::len).sum()
    }

    fn memory_bytes(&self) -> usize {
        self.count() * memory::ASSIGNED_BYTES
    }
}

/// A member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareMember {
    /// What it sent about itself.
    pub metadata: ShareMetadata,
    /// What it has.
    pub current: ShareCurrent,
}

/// Which share-partitions the share coordinator keeps for a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StatePartitions {
    /// It was told to, or is to be told.
    pub initializing: BTreeMap<Uuid, (Text, BTreeSet<i32>)>,
    /// It does.
    pub initialized: BTreeMap<Uuid, (Text, BTreeSet<i32>)>,
    /// It is to forget them.
    pub deleting: BTreeMap<Uuid, Text>,
}

impl StatePartitions {
    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.initializing.is_empty() && self.initialized.is_empty() && self.deleting.is_empty()
    }

    /// See [`crate::memory`].
    pub(super) fn memory_bytes(&self) -> usize {
        let kept = || self.initializing.values().chain(self.initialized.values());
        memory::of_all(kept().map(|(name, _)| name).chain(self.deleting.values()))
            + memory::of_numbers(kept().map(|(_, numbers)| numbers.len()))
    }
}

/// A change of a group: one record of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareRecord {
    /// A new group epoch, with the hash of the subscribed topics. None: no group any more.
    Group(Option<(i32, i64)>),
    /// What a member told; None: no member any more.
    Member(Text, Option<ShareMetadata>),
    /// The epoch of the target assignment and when it was made, milliseconds since the Unix epoch.
    TargetEpoch(Option<(i32, i64)>),
    /// What a member shall have.
    Target(Text, Option<Partitions>),
    /// What a member has.
    Current(Text, Option<ShareCurrent>),
    /// Which share-partitions are kept for the group.
    Partitions(Option<StatePartitions>),
}

impl ShareRecord {
    /// Whether it ends a part.
    pub fn is_tombstone(&self) -> bool {
        match self {
            Self::Group(value) | Self::TargetEpoch(value) => value.is_none(),
            Self::Member(_, value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
            Self::Partitions(value) => value.is_none(),
        }
    }
}

/// The states of a share group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShareGroupState {
    /// No members.
    Empty,
    /// Members.
    Stable,
}

impl ShareGroupState {
    /// As Kafka prints it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Stable => "Stable",
        }
    }
}

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareGroup {
    /// Rises whenever the target assignment must be computed again.
    pub epoch: i32,
    /// Of the subscribed topics that the epoch goes by.
    pub metadata_hash: i64,
    /// The epoch that the target is of.
    pub target_epoch: i32,
    /// When it was made, milliseconds since the Unix epoch.
    pub target_timestamp_ms: i64,
    members: BTreeMap<Text, ShareMember>,
    targets: BTreeMap<Text, Partitions>,
    /// See the type.
    pub partitions: StatePartitions,
    /// Derived: what members told, what they have and shall have, and which share-partitions are kept.
    told_bytes: usize,
    /// Derived: the partitions of each member, added up.
    owned_count: usize,
}

impl ShareGroup {
    /// By member id.
    pub fn members(&self) -> &BTreeMap<Text, ShareMember> {
        &self.members
    }

    /// What members shall have, by member id.
    pub fn targets(&self) -> &BTreeMap<Text, Partitions> {
        &self.targets
    }

    /// See [`crate::memory`].
    pub(crate) fn memory_bytes(&self) -> usize {
        self.members.len() * memory::MEMBER_BYTES + self.told_bytes
    }

    /// How many partitions the members have.
    pub(crate) fn owned_count(&self) -> usize {
        self.owned_count
    }

    /// How many partitions the members shall have.
    pub(crate) fn targeted(&self) -> memory::Reserved {
        memory::Reserved(self.targets.values().flat_map(BTreeMap::values).map(BTreeSet::len).sum())
    }

    fn put_metadata(&mut self, member_id: Text, metadata: ShareMetadata) {
        let after = memory::of_member(&member_id, metadata.memory_bytes());
        let before = self.members.get(&member_id).map(|member| member.metadata.memory_bytes());
        self.told_bytes += after;
        self.told_bytes -= memory::of_member(&member_id, before.unwrap_or(0));
        self.members.entry(member_id).or_default().metadata = metadata;
    }

    fn put_current(&mut self, member_id: Text, current: ShareCurrent) {
        let member = self.members.entry(member_id).or_default();
        self.told_bytes += current.memory_bytes();
        self.told_bytes -= member.current.memory_bytes();
        self.owned_count = self.owned_count + current.count() - member.current.count();
        member.current = current;
    }

    fn put_target(&mut self, member_id: Text, target: Option<Partitions>) {
        let bytes = |target: &Partitions| memory::of_numbers(target.values().map(BTreeSet::len));
        self.told_bytes += target.as_ref().map_or(0, bytes);
        let before = match target {
            Some(target) => self.targets.insert(member_id, target),
            None => self.targets.remove(&member_id),
        };
        self.told_bytes -= before.as_ref().map_or(0, bytes);
    }

    fn remove_member(&mut self, member_id: &Text) {
        if let Some(member) = self.members.remove(member_id) {
            self.told_bytes -= memory::of_member(member_id, member.metadata.memory_bytes());
            self.told_bytes -= member.current.memory_bytes();
            self.owned_count -= member.current.count();
        }
    }

    /// See the type.
    pub fn state(&self) -> ShareGroupState {
        if self.members.is_empty() { ShareGroupState::Empty } else { ShareGroupState::Stable }
    }

    /// The only mutator.
    pub fn apply(&mut self, record: ShareRecord) {
        match record {
            ShareRecord::Group(Some((epoch, metadata_hash))) => {
                self.epoch = epoch;
                self.metadata_hash = metadata_hash;
            }
            ShareRecord::Group(None) => *self = Self::default(),
            ShareRecord::Member(member_id, Some(metadata)) => self.put_metadata(member_id, metadata),
            ShareRecord::Member(member_id, None) => self.remove_member(&member_id),
            ShareRecord::TargetEpoch(value) => {
                (self.target_epoch, self.target_timestamp_ms) = value.unwrap_or_default();
            }
            ShareRecord::Target(member_id, target) => self.put_target(member_id, target),
            ShareRecord::Current(member_id, Some(current)) => self.put_current(member_id, current),
            ShareRecord::Current(member_id, None) => {
                if self.members.contains_key(&member_id) {
                    self.put_current(member_id, ShareCurrent::default());
                }
            }
            ShareRecord::Partitions(partitions) => {
                self.told_bytes -= self.partitions.memory_bytes();
                self.partitions = partitions.unwrap_or_default();
                self.told_bytes += self.partitions.memory_bytes();
            }
        }
    }

    /// Asserts that what is derived agrees with the members. It looks at the whole group.
    pub(crate) fn check(&self) {
        let told =
            self.members.iter().map(|(id, member)| memory::of_member(id, member.metadata.memory_bytes()));
        let assigned = self.members.values().map(|member| member.current.memory_bytes());
        let targets =
            self.targets.values().map(|target| memory::of_numbers(target.values().map(BTreeSet::len)));
        assert_eq!(
            self.told_bytes,
            told.chain(assigned).chain(targets).sum::<usize>() + self.partitions.memory_bytes()
        );
        assert_eq!(
            self.owned_count,
            self.members.values().map(|member| member.current.count()).sum::<usize>()
        );
    }

    /// The records that take it out of the log.
    pub(crate) fn tombstones(&self) -> Vec<ShareRecord> {
        let mut records: Vec<ShareRecord> = Vec::new();
        for member_id in self.members.keys() {
            records.push(ShareRecord::Current(member_id.clone(), None));
        }
        for member_id in self.targets.keys() {
            records.push(ShareRecord::Target(member_id.clone(), None));
        }
        records.push(ShareRecord::TargetEpoch(None));
        for member_id in self.members.keys() {
            records.push(ShareRecord::Member(member_id.clone(), None));
        }
        if !self.partitions.is_empty() {
            records.push(ShareRecord::Partitions(None));
        }
        records.push(ShareRecord::Group(None));
        records
    }
}
