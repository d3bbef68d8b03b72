//! ConsumerGroupDescribe (KIP-848).

use std::collections::BTreeSet;

use ottla_wire::text::Text;
use uuid::Uuid;

use crate::consumer_group::update::most_wanted;
use crate::consumer_group::{
    ConsumerGroup, ConsumerGroupConfig, ConsumerGroupState, ConsumerMember, MemberMetadata, Partitions,
    TopicsView,
};

/// Partitions of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedPartitions {
    /// Its id.
    pub topic_id: Uuid,
    /// Its name.
    pub topic_name: Text,
    /// By number.
    pub partitions: Vec<i32>,
}

/// A member of a described consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerMemberDescription {
    /// Its id.
    pub member_id: Text,
    /// Its epoch.
    pub member_epoch: i32,
    /// What it sent about itself.
    pub metadata: MemberMetadata,
    /// What it has, with what it has not let go of yet. Topics that are gone are left out.
    pub assignment: Vec<DescribedPartitions>,
    /// What it shall have.
    pub target: Vec<DescribedPartitions>,
}

impl ConsumerMemberDescription {
    /// Whether it is served by JoinGroup and SyncGroup.
    pub fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }
}

/// A described consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGroupDescription {
    /// Its state.
    pub state: ConsumerGroupState,
    /// Its epoch.
    pub group_epoch: i32,
    /// Of the target.
    pub assignment_epoch: i32,
    /// The assignor that the next target is made by.
    pub assignor: Text,
    /// By member id.
    pub members: Vec<ConsumerMemberDescription>,
}

impl ConsumerGroupDescription {
    pub(super) fn of(group: &ConsumerGroup, topics: &TopicsView, config: &ConsumerGroupConfig) -> Self {
        let votes = group.assignor_counts().iter().map(|(name, count)| (name, *count));
        let describe = |member_id: &Text, member: &ConsumerMember| ConsumerMemberDescription {
            member_id: member_id.clone(),
            member_epoch: member.current.epoch,
            metadata: member.metadata.clone(),
            assignment: has(member, topics),
            target: group
                .targets()
                .get(member_id)
                .map(|target| described(topics, target))
                .unwrap_or_default(),
        };
        Self {
            state: group.state(),
            group_epoch: group.epoch,
            assignment_epoch: group.target_epoch,
            assignor: most_wanted(votes, config),
            members: group.members().iter().map(|(id, member)| describe(id, member)).collect(),
        }
    }
}

fn has(member: &ConsumerMember, topics: &TopicsView) -> Vec<DescribedPartitions> {
    let mut all = Partitions::new();
    for (topic, numbers) in member.current.assigned.iter().chain(&member.current.revoking) {
        all.entry(*topic).or_default().extend(numbers.keys());
    }
    described(topics, &all)
}

pub(super) fn described(topics: &TopicsView, partitions: &Partitions) -> Vec<DescribedPartitions> {
    let one = |(topic_id, numbers): (&Uuid, &BTreeSet<i32>)| {
        let topic = topics.by_id(*topic_id)?;
        let partitions = numbers.iter().copied().collect();
        Some(DescribedPartitions { topic_id: *topic_id, topic_name: topic.name.clone(), partitions })
    };
    partitions.iter().filter_map(one).collect()
}
