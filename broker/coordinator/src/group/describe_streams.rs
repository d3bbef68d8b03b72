//! StreamsGroupDescribe (KIP-1071).

use std::sync::Arc;

use ottla_wire::text::Text;

use super::streams::LiveStreams;
use crate::consumer_group::TopicsView;
use crate::streams_group::{StreamsGroup, StreamsGroupState, StreamsMember, TaskOffsets, TaskSet, Topology};

/// A member of a described streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsMemberDescription {
    /// Its id.
    pub member_id: Text,
    /// What it told and what it has.
    pub member: StreamsMember,
    /// What it shall have.
    pub target: TaskSet,
    /// How far its tasks are.
    pub offsets: TaskOffsets,
    /// Where the changelogs of these tasks end.
    pub end_offsets: TaskOffsets,
}

/// A described streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroupDescription {
    /// Its state.
    pub state: StreamsGroupState,
    /// Its epoch.
    pub group_epoch: i32,
    /// Of the target.
    pub assignment_epoch: i32,
    /// What its members run. Where it fits the topics there are, every internal topic has the partitions that it has.
    pub topology: Option<Arc<Topology>>,
    /// By member id.
    pub members: Vec<StreamsMemberDescription>,
}

impl StreamsGroupDescription {
    /// The log does not have the progress of tasks: that comes from `live`.
    pub(super) fn of(group: &StreamsGroup, live: Option<&LiveStreams>, topics: &TopicsView) -> Self {
        let describe = |member_id: &Text, member: &StreamsMember| {
            let (offsets, end_offsets) = live.map(|live| live.offsets_of(member_id)).unwrap_or_default();
            StreamsMemberDescription {
                member_id: member_id.clone(),
                member: member.clone(),
                target: group.targets().get(member_id).cloned().unwrap_or_default(),
                offsets,
                end_offsets,
            }
        };
        Self {
            state: group.state(),
            group_epoch: group.head.epoch,
            assignment_epoch: group.target_epoch,
            topology: group.topology().map(|topology| with_partitions(topology, topics)),
            members: group.members().iter().map(|(id, member)| describe(id, member)).collect(),
        }
    }
}

fn with_partitions(topology: &Arc<Topology>, topics: &TopicsView) -> Arc<Topology> {
    let count = |name: &Text| topics.by_name(name).map(|topic| topic.partitions);
    let fits = topology.required_topics().into_iter().all(|name| count(name).is_some());
    if !fits {
        return Arc::clone(topology);
    }
    let mut described = (**topology).clone();
    for subtopology in described.subtopologies.values_mut() {
        let changelogs = subtopology.state_changelog_topics.iter_mut();
        for (name, topic) in changelogs.chain(&mut subtopology.repartition_source_topics) {
            topic.partitions = count(name).unwrap_or(topic.partitions);
        }
    }
    Arc::new(described)
}
