//! ShareGroupDescribe (KIP-932).

use ottla_wire::text::Text;

use super::describe_consumer::{DescribedPartitions, described};
use crate::consumer_group::TopicsView;
use crate::share_group::{ShareGroup, ShareGroupState, ShareMetadata};

/// A member of a described share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareMemberDescription {
    /// Its id.
    pub member_id: Text,
    /// Its epoch.
    pub member_epoch: i32,
    /// What it sent about itself.
    pub metadata: ShareMetadata,
    /// What it reads. Topics that are gone are left out.
    pub assignment: Vec<DescribedPartitions>,
}

/// A described share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroupDescription {
    /// Its state.
    pub state: ShareGroupState,
    /// Its epoch.
    pub group_epoch: i32,
    /// Of the target.
    pub assignment_epoch: i32,
    /// By member id.
    pub members: Vec<ShareMemberDescription>,
}

impl ShareGroupDescription {
    pub(super) fn of(group: &ShareGroup, topics: &TopicsView) -> Self {
        let members = group.members().iter().map(|(member_id, member)| ShareMemberDescription {
            member_id: member_id.clone(),
            member_epoch: member.current.epoch,
            metadata: member.metadata.clone(),
            assignment: described(topics, &member.current.assigned),
        });
        Self {
            state: group.state(),
            group_epoch: group.epoch,
            assignment_epoch: group.target_epoch,
            members: members.collect(),
        }
    }
}
