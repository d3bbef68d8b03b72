//! The state of a classic group.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_wire::decode::Decoder;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::Message;
use ottla_wire::persisted::{CONSUMER_PROTOCOL_ITEMS_MAX, ConsumerProtocolSubscription};
use ottla_wire::text::Text;

use super::member::{Member, PendingMembers, protocols_bytes};
use crate::RequestToken;
use crate::group::command::{JoinedMember, OffsetCommit, Protocol};
use crate::group::records::own;
use crate::group::state::{GroupMetadata, StoredMember};
use crate::group::timers::{Deadline, milliseconds};
use crate::memory;

/// The protocol type of consumers, whose subscriptions the coordinator reads.
pub(crate) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// The states of a classic group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GroupState {
    /// No members; perhaps offsets.
    #[default]
    Empty,
    /// A rebalance began: members are asked to join again.
    PreparingRebalance,
    /// All have joined; the leader's assignment is awaited.
    CompletingRebalance,
    /// Every member has its assignment.
    Stable,
    /// Deleted.
    Dead,
}

impl GroupState {
    /// As Kafka prints it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

/// What ends the join phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum JoinPhase {
    /// The first rebalance of an empty group: waits `delay_ms` now, at most `remaining_ms` more if members keep coming
    /// (KIP-134).
    Initial { delay_ms: u64, remaining_ms: u64 },
    /// Waits until all have joined again, or the rebalance timeout.
    #[default]
    Rejoin,
}

/// A classic group as the leader sees it now. The default is an empty one that never had members.
#[derive(Debug, Default)]
pub(crate) struct ClassicGroup {
    pub(crate) state: GroupState,
    /// Since when, milliseconds since the Unix epoch.
    pub(crate) state_timestamp_ms: Option<i64>,
    pub(crate) protocol_type: Option<Text>,
    pub(crate) protocol_name: Option<Text>,
    pub(crate) generation: i32,
    pub(crate) leader: Option<Text>,
    pub(crate) members: BTreeMap<Text, Member>,
    /// group.instance.id to member id.
    pub(super) static_members: BTreeMap<Text, Text>,
    /// See the type.
    pub(crate) pending_members: PendingMembers,
    /// Members of this generation that have not synced yet.
    pub(super) pending_sync: BTreeSet<Text>,
    /// How many members have a JoinGroup waiting.
    pub(super) awaiting_join_count: usize,
    /// How many members know each protocol.
    protocol_counts: BTreeMap<Text, usize>,
    /// What the members told and were assigned.
    told_bytes: usize,
    pub(super) join_phase: JoinPhase,
    /// During the initial delay: somebody came, so it may be extended.
    pub(super) new_member_added: bool,
    pub(super) join_timer: Deadline,
    pub(super) sync_timer: Deadline,
    /// The topics that the members of a consumer group read, if they can be told.
    pub(crate) subscribed_topics: Option<BTreeSet<Text>>,
}

impl ClassicGroup {
    /// A classic group as the log has it.
    pub(crate) fn from_metadata(metadata: &GroupMetadata) -> Self {
        let mut group = Self {
            state: if metadata.members.is_empty() { GroupState::Empty } else { GroupState::Stable },
            state_timestamp_ms: metadata.state_timestamp_ms,
            protocol_type: metadata.protocol_type.clone(),
            protocol_name: metadata.protocol_name.clone(),
            generation: metadata.generation,
            leader: metadata.leader.clone(),
            ..Self::default()
        };
        for stored in &metadata.members {
            group.insert(Member::from_stored(stored, metadata.protocol_name.as_ref()));
        }
        group.subscribed_topics = group.compute_subscribed_topics();
        group
    }

    /// As it is to be logged, with these assignments.
    pub(crate) fn to_metadata(&self, assignment: impl Fn(&Member) -> Bytes) -> GroupMetadata {
        let stored = |member: &Member| StoredMember {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(self.protocol_name.as_ref()),
            assignment: assignment(member),
        };
        GroupMetadata {
            protocol_type: self.protocol_type.clone(),
            generation: self.generation,
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.clone(),
            state_timestamp_ms: self.state_timestamp_ms,
            members: self.members.values().map(stored).collect(),
        }
    }

    pub(crate) fn transition(&mut self, to: GroupState, wall_ms: i64) {
        self.state = to;
        self.state_timestamp_ms = Some(wall_ms);
    }

    /// A new or loaded member. The first one gives the group its protocol type and is its leader.
    pub(crate) fn insert(&mut self, member: Member) {
        if self.leader.is_none() {
            self.leader = Some(member.member_id.clone());
        }
        if let Some(instance) = &member.group_instance_id {
            self.static_members.insert(instance.clone(), member.member_id.clone());
        }
        self.awaiting_join_count += usize::from(member.awaiting_join.is_some());
        self.count_protocols(&member.protocols, true);
        self.told_bytes += member.memory_bytes();
        self.members.insert(member.member_id.clone(), member);
    }

    /// Removes a member without answering its waiting requests.
    pub(crate) fn take(&mut self, member_id: &Text) -> Option<Member> {
        let member = self.members.remove(member_id)?;
        self.awaiting_join_count -= usize::from(member.awaiting_join.is_some());
        self.count_protocols(&member.protocols, false);
        self.told_bytes -= member.memory_bytes();
        self.pending_sync.remove(member_id);
        if let Some(instance) = &member.group_instance_id
            && self.static_members.get(instance) == Some(member_id)
        {
            self.static_members.remove(instance);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Whether the log has yet to take the new id of a static member that came back. Nothing else lets a member of a stable group wait.
    pub(crate) fn is_return_being_logged(&self, member_id: &Text) -> bool {
        let member = self.members.get(member_id);
        self.state == GroupState::Stable && member.is_some_and(|member| member.awaiting_join.is_some())
    }

    /// Parks a JoinGroup; gives back the one that the member had waiting before.
    pub(crate) fn park_join(&mut self, member_id: &Text, token: RequestToken) -> Option<RequestToken> {
        let member = self.members.get_mut(member_id)?;
        let before = member.awaiting_join.replace(token);
        self.awaiting_join_count += usize::from(before.is_none());
        before
    }

    /// The JoinGroup that the member has waiting, which is now to be answered.
    pub(crate) fn unpark_join(&mut self, member_id: &Text) -> Option<RequestToken> {
        let token = self.members.get_mut(member_id)?.awaiting_join.take();
        self.awaiting_join_count -= usize::from(token.is_some());
        token
    }

    /// Replaces what a member knows.
    pub(crate) fn set_protocols(&mut self, member_id: &Text, protocols: Vec<Protocol>) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        let before = std::mem::replace(&mut member.protocols, protocols.clone());
        self.count_protocols(&before, false);
        self.count_protocols(&protocols, true);
    }

    /// Gives every member its part of an assignment.
    pub(crate) fn set_assignments(&mut self, mut part_of: impl FnMut(&Text) -> Bytes) {
        for member in self.members.values_mut() {
            self.told_bytes -= memory::of_bytes(&member.assignment);
            member.assignment = part_of(&member.member_id);
            self.told_bytes += memory::of_bytes(&member.assignment);
        }
    }

    /// What the members were assigned; see [`crate::memory`].
    pub(crate) fn assignments_bytes(&self) -> usize {
        self.members.values().map(|member| memory::of_bytes(&member.assignment)).sum()
    }

    /// What its members need; see [`crate::memory`].
    pub(crate) fn memory_bytes(&self) -> usize {
        self.told_bytes
            + self.members.len() * memory::MEMBER_BYTES
            + self.pending_members.memory_bytes()
            + memory::of_subscribed_topics(self.subscribed_topics.as_ref().map_or(0, BTreeSet::len))
    }

    fn count_protocols(&mut self, protocols: &[Protocol], add: bool) {
        let bytes = protocols_bytes(protocols);
        if add {
            self.told_bytes += bytes;
        } else {
            self.told_bytes -= bytes;
        }
        let names: BTreeSet<&Text> = protocols.iter().map(|protocol| &protocol.name).collect();
        for name in names {
            if add {
                *self.protocol_counts.entry(name.clone()).or_default() += 1;
            } else if let Some(count) = self.protocol_counts.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.protocol_counts.remove(name);
                }
            }
        }
    }

    pub(crate) fn is_leader(&self, member_id: &Text) -> bool {
        self.leader.as_ref() == Some(member_id)
    }

    /// Whether someone with these protocols can be a member beside those that are.
    pub(crate) fn supports(&self, protocol_type: &Text, protocols: &[Protocol]) -> bool {
        if self.state == GroupState::Empty || self.members.is_empty() {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let by_all =
            |protocol: &Protocol| self.protocol_counts.get(&protocol.name) == Some(&self.members.len());
        self.protocol_type.as_ref() == Some(protocol_type) && protocols.iter().any(by_all)
    }

    /// The protocol that all members know and most prefer; of equal ones the one that its leader prefers.
    pub(crate) fn select_protocol(&self) -> Option<Text> {
        let everyone = self.members.len();
        let known_by_all = |name: &Text| self.protocol_counts.get(name) == Some(&everyone);
        let mut votes: BTreeMap<&Text, usize> = BTreeMap::new();
        for member in self.members.values() {
            let first = member.protocols.iter().find(|protocol| known_by_all(&protocol.name));
            if let Some(protocol) = first {
                *votes.entry(&protocol.name).or_default() += 1;
            }
        }
        let most = votes.values().max().copied()?;
        let leader = self.leader.as_ref().and_then(|leader| self.members.get(leader));
        let mut preferred =
            leader.into_iter().flat_map(|member| &member.protocols).map(|protocol| &protocol.name);
        let by_leader = preferred.find(|name| votes.get(name) == Some(&most)).cloned();
        by_leader.or_else(|| votes.iter().find(|(_, count)| **count == most).map(|(name, _)| (*name).clone()))
    }

    /// The longest time that any member may take to join again.
    pub(crate) fn rebalance_timeout_ms(&self) -> u64 {
        let longest = self.members.values().map(|member| member.rebalance_timeout_ms).max();
        milliseconds(longest.unwrap_or(0))
    }

    pub(crate) fn has_all_joined(&self) -> bool {
        self.members.len() == self.awaiting_join_count && self.pending_members.is_empty()
    }

    /// A rebalance can begin: it has not begun yet.
    pub(crate) fn can_rebalance(&self) -> bool {
        matches!(self.state, GroupState::Empty | GroupState::CompletingRebalance | GroupState::Stable)
    }

    /// Whether this is a member, by the rules of static membership (KIP-345).
    pub(crate) fn validate_member(&self, member_id: &Text, instance: Option<&Text>) -> Result<(), ErrorCode> {
        if let Some(instance) = instance {
            match self.static_members.get(instance) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(holder) if holder != member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// The members as the leader is told them.
    pub(crate) fn joined_members(&self) -> Vec<JoinedMember> {
        let one = |member: &Member| JoinedMember {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            metadata: member.metadata(self.protocol_name.as_ref()),
        };
        self.members.values().map(one).collect()
    }

    /// The topics that consumers subscribe to. None: cannot be told (another protocol type, or metadata of a form that
    /// is not the consumers', or too many topics).
    pub(crate) fn compute_subscribed_topics(&self) -> Option<BTreeSet<Text>> {
        if !self.is_of_consumers() {
            return None;
        }
        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }
        let protocol = self.protocol_name.as_ref()?;
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(subscribed_topics(member.metadata(Some(protocol)))?);
            if topics.len() > CONSUMER_PROTOCOL_ITEMS_MAX {
                return None;
            }
        }
        Some(topics)
    }

    /// Whether offsets of the topic must be kept. Consumers whose subscriptions cannot be read count as subscribed to everything.
    pub(crate) fn is_subscribed(&self, topic: &Text) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.is_of_consumers(),
        }
    }

    pub(crate) fn is_of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
    }

    /// Nobody is in it or about to join, and it never had a generation.
    pub(crate) fn is_bare(&self) -> bool {
        self.state == GroupState::Empty && self.pending_members.is_empty() && self.generation == 0
    }

    /// Asserts what must hold after every turn. It looks at single members only in small groups.
    pub(crate) fn check(&self) {
        let (state, count) = (self.state, self.members.len());
        let is_preparing = state == GroupState::PreparingRebalance;
        assert_ne!(state, GroupState::Dead, "only descriptions have this state");
        assert!(
            is_preparing || (state == GroupState::Empty) == (count == 0),
            "{state:?} with {count} members"
        );
        assert!(!is_preparing || self.join_timer.is_armed(), "nothing will end the join phase");
        assert!(
            self.awaiting_join_count.max(self.static_members.len()).max(self.pending_sync.len()) <= count
        );
        if !memory::is_small(self.memory_bytes()) {
            return;
        }
        let members = || self.members.values();
        assert_eq!(
            self.awaiting_join_count,
            members().filter(|member| member.awaiting_join.is_some()).count()
        );
        let told = members().map(|member| member.memory_bytes() + protocols_bytes(&member.protocols));
        assert_eq!(self.told_bytes, told.sum::<usize>());
        let may_wait = state == GroupState::CompletingRebalance;
        assert!(
            may_wait || members().all(|member| member.awaiting_sync.is_none()),
            "nothing will answer a SyncGroup"
        );
        assert!(self.pending_sync.iter().all(|member_id| self.members.contains_key(member_id)));
        for (instance, member_id) in &self.static_members {
            let member = self.members.get(member_id);
            assert_eq!(member.and_then(|member| member.group_instance_id.as_ref()), Some(instance));
        }
        for (name, count) in &self.protocol_counts {
            let knows = |member: &&Member| member.protocols.iter().any(|protocol| protocol.name == *name);
            assert_eq!(*count, members().filter(knows).count(), "members that know {name}");
        }
    }

    /// Who may commit: members of this generation; and those who are nobody's member while the group has none.
    pub(crate) fn may_commit(&self, command: &OffsetCommit) -> Result<(), ErrorCode> {
        let transactional = command.transaction.is_some();
        if command.generation_id < 0 && self.state == GroupState::Empty {
            return Ok(());
        }
        let instance = command.group_instance_id.as_ref();
        if command.generation_id >= 0 || !command.member_id.is_empty() || instance.is_some() {
            self.validate_member(&command.member_id, instance)?;
            if command.generation_id != self.generation {
                return Err(ErrorCode::IllegalGeneration);
            }
        } else if !transactional && self.state != GroupState::Empty {
            // Transactions may: older versions of TxnOffsetCommit do not name the member.
            return Err(ErrorCode::UnknownMemberId);
        }
        // The member knows the generation, but not yet what it is assigned in it.
        if !transactional && self.state == GroupState::CompletingRebalance {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }
}

/// The topics of a consumer's metadata: the version in front, then the subscription. A later version than the newest
/// known begins like that one.
fn subscribed_topics(metadata: Bytes) -> Option<BTreeSet<Text>> {
    let mut decoder = Decoder::new(metadata).with_items_max(CONSUMER_PROTOCOL_ITEMS_MAX);
    let version = decoder.i16().ok()?;
    if version < 0 {
        return None;
    }
    // The topics come first in every version; what follows them is not needed, and clients differ in it.
    let subscription = ConsumerProtocolSubscription::decode(&mut decoder, 0).ok()?;
    Some(subscription.topics.iter().map(own).collect())
}
