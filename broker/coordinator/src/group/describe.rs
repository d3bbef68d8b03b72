//! DescribeGroups and ListGroups (KIP-518, KIP-848, KIP-1043). They only read.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::classic::{ClassicGroup, GroupState, Member};
use super::kind::{GroupKind, LiveGroup};

/// The types of groups, as ListGroups names them.
const CLASSIC_GROUP_TYPE: &str = "classic";
const CONSUMER_GROUP_TYPE: &str = "consumer";
const SHARE_GROUP_TYPE: &str = "share";
/// Also their protocol type.
const STREAMS_GROUP_TYPE: &str = "streams";

/// A member of a described group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDescription {
    /// Its id.
    pub member_id: Text,
    /// Given by static members.
    pub group_instance_id: Option<Text>,
    /// The client's id.
    pub client_id: Text,
    /// As Kafka prints it.
    pub client_host: Text,
    /// Of the chosen protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// Empty unless the group is stable.
    pub assignment: Bytes,
}

/// A described group. One that is not there is dead, with GROUP_ID_NOT_FOUND; before version 6 that code is not sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// GROUP_ID_NOT_FOUND or none.
    pub error: ErrorCode,
    /// Its state.
    pub state: GroupState,
    /// Empty for one that never had members.
    pub protocol_type: Text,
    /// The chosen protocol; empty unless the group is stable.
    pub protocol_data: Text,
    /// By member id.
    pub members: Vec<MemberDescription>,
}

/// Which groups to list. An empty list of states or types means all; names are compared without case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupFilter {
    /// Names of states.
    pub states: Vec<Text>,
    /// Names of types.
    pub types: Vec<Text>,
}

/// A listed group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListing {
    /// The group.
    pub group_id: Text,
    /// Empty for one that never had members.
    pub protocol_type: Text,
    /// Its state, as Kafka prints it.
    pub state: &'static str,
    /// `classic`, `consumer`, `share` or `streams`.
    pub group_type: &'static str,
}

impl GroupDescription {
    pub(super) fn of(group: &ClassicGroup) -> Self {
        let stable = group.state == GroupState::Stable;
        let protocol_data = group.protocol_name.clone().filter(|_| stable);
        Self {
            error: ErrorCode::None,
            state: group.state,
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            protocol_data: protocol_data.unwrap_or_default(),
            members: group.members.values().map(|member| described(group, member, stable)).collect(),
        }
    }

    pub(super) fn not_found() -> Self {
        Self {
            error: ErrorCode::GroupIdNotFound,
            state: GroupState::Dead,
            protocol_type: Text::default(),
            protocol_data: Text::default(),
            members: Vec::new(),
        }
    }
}

/// The groups that pass the filter.
pub(super) fn list<'a>(
    groups: impl Iterator<Item = &'a LiveGroup>,
    filter: &GroupFilter,
) -> Vec<GroupListing> {
    // There are few types and states, but any number of names in a filter: each is looked for once, not for each group.
    let mut known: BTreeMap<(bool, &'static str), bool> = BTreeMap::new();
    let mut passes = |is_type: bool, name: &'static str| {
        let names = if is_type { &filter.types } else { &filter.states };
        *known.entry((is_type, name)).or_insert_with(|| {
            names.is_empty() || names.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
        })
    };
    let listing = |group: &LiveGroup| {
        let (group_type, state) = type_and_state(&group.kind);
        let protocol_type = match &group.kind {
            GroupKind::Classic(classic) => classic.protocol_type.clone().unwrap_or_default(),
            // These have their type's name.
            _ => Text::from_static(group_type),
        };
        GroupListing { group_id: group.id.clone(), protocol_type, state, group_type }
    };
    groups
        .map(listing)
        .filter(|listing| passes(true, listing.group_type) && passes(false, listing.state))
        .collect()
}

pub(super) fn type_and_state(kind: &GroupKind) -> (&'static str, &'static str) {
    match kind {
        GroupKind::Classic(classic) => (CLASSIC_GROUP_TYPE, classic.state.name()),
        GroupKind::Consumer(consumer) => (CONSUMER_GROUP_TYPE, consumer.group.state().name()),
        GroupKind::Share(share) => (SHARE_GROUP_TYPE, share.group.state().name()),
        GroupKind::Streams(streams) => (STREAMS_GROUP_TYPE, streams.group.state().name()),
    }
}

fn described(group: &ClassicGroup, member: &Member, stable: bool) -> MemberDescription {
    MemberDescription {
        member_id: member.member_id.clone(),
        group_instance_id: member.group_instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        metadata: if stable { member.metadata(group.protocol_name.as_ref()) } else { Bytes::new() },
        assignment: if stable { member.assignment.clone() } else { Bytes::new() },
    }
}
