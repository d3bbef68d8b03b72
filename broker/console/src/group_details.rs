//! Details of groups from their coordinators: members, assignments, committed offsets. Each broker gets one request for all of
//! its groups.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_api::context::BrokerContext;
use ottla_metadata::image::MetadataImage;
use ottla_wire::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, DescribeShareGroupOffsetsRequest,
    OffsetFetchRequest, Request, ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
    consumer_group_describe_response, describe_groups_response, describe_share_group_offsets_request,
    offset_fetch_request, share_group_describe_response, streams_group_describe_response,
};
use ottla_wire::persisted::{ConsumerProtocolAssignment, decode_consumer_protocol};
use ottla_wire::text::Text;
use serde_json::{Value, json};

use crate::groups::{Details, Listed};
use crate::peers::Peers;

const DESCRIBE_GROUPS_VERSION: i16 = 5;
const CONSUMER_GROUP_DESCRIBE_VERSION: i16 = 1;
const SHARE_GROUP_DESCRIBE_VERSION: i16 = 1;
const STREAMS_GROUP_DESCRIBE_VERSION: i16 = 0;
/// The version that tells how much is left to be delivered.
const SHARE_GROUP_OFFSETS_VERSION: i16 = 1;
/// The version that takes several groups, and names topics.
const OFFSET_FETCH_VERSION: i16 = 9;
/// The member epoch of somebody who is no member.
const NO_EPOCH: i32 = -1;
/// Topics and partitions that are read of the assignments of one group.
pub(crate) const ASSIGNED_MAX: usize = 100_000;
/// Bytes that are shown of a name that a client chooses. It can have 32 KB, and a page can repeat it 4,000 times.
pub(crate) const NAME_BYTES_MAX: usize = 256;
/// Members that are named for one partition.
const READERS_MAX: usize = 20;
/// A larger assignment of a classic member is not read. This is enough for all that can be shown.
const ASSIGNMENT_BYTES_MAX: usize = 1 << 20;

/// A group as its coordinator sees it. What was not answered is `None`.
#[derive(Debug, Default)]
pub(crate) struct Detail {
    pub(crate) assignor: String,
    pub(crate) members: Option<Vec<Member>>,
    pub(crate) committed: Option<BTreeMap<(Text, i32), Committed>>,
}

/// How far a group is in a partition. Of a share group: where what is not delivered yet begins.
#[derive(Debug)]
pub(crate) struct Committed {
    pub(crate) offset: i64,
    /// A slice of the coordinator's answer, which is counted. A copy would not be.
    pub(crate) metadata: Text,
    /// What the coordinator says is left; else it is what lies between the offset and the end.
    left: Option<i64>,
}

impl Committed {
    /// Records that the group has not got yet, in a partition that ends there.
    pub(crate) fn lag(&self, end: Option<i64>) -> Option<i64> {
        self.left.or_else(|| end.map(|end| (end - self.offset).max(0)))
    }
}

#[derive(Debug)]
pub(crate) struct Member {
    id: Text,
    instance_id: Option<Text>,
    client_id: Text,
    host: Text,
    epoch: Option<i32>,
    assigned: Vec<(Text, Vec<i32>)>,
}

/// A group's id, its assignor, its members.
type Described = (Text, String, Vec<Member>);

/// The text, or its beginning and an ellipsis.
pub(crate) fn shortened(text: Text, bytes_max: usize) -> Text {
    if text.as_bytes().len() <= bytes_max {
        return text;
    }
    let whole = text.as_str();
    let beginning = (0..=bytes_max).rev().find_map(|end| whole.get(..end)).unwrap_or_default();
    format!("{beginning}…").into()
}

/// Takes as much of an assignment as is `left` for its group. A topic counts too, because it takes memory without any partition.
fn within<Partitions: IntoIterator<Item = i32>>(
    left: &mut usize,
    topics: impl Iterator<Item = (Text, Partitions)>,
) -> Vec<(Text, Vec<i32>)> {
    let take = |(topic, partitions): (Text, Partitions)| {
        *left = left.checked_sub(1)?;
        let partitions: Vec<i32> = partitions.into_iter().take(*left).collect();
        *left -= partitions.len();
        Some((topic, partitions))
    };
    topics.map_while(take).collect()
}

/// Reads the members of one group, with at most `assigned_max` topics and partitions in all.
fn members<Raw>(raw: Vec<Raw>, assigned_max: usize, read: impl Fn(Raw, &mut usize) -> Member) -> Vec<Member> {
    let mut left = assigned_max;
    raw.into_iter().map(|member| read(member, &mut left).with_short_names()).collect()
}

impl Member {
    fn with_short_names(self) -> Self {
        let short = |name| shortened(name, NAME_BYTES_MAX);
        Self {
            id: short(self.id),
            instance_id: self.instance_id.map(short),
            client_id: short(self.client_id),
            ..self
        }
    }

    /// Topics that the caller may not see are left out.
    pub(crate) fn shown(&self, seen: &impl Fn(&Text) -> bool) -> Value {
        let assigned: Vec<Value> = self
            .assigned
            .iter()
            .filter(|(topic, _)| seen(topic))
            .map(|(topic, partitions)| json!({ "topic": &**topic, "partitions": partitions }))
            .collect();
        json!({
            "id": &*self.id,
            "instance_id": self.instance_id.as_deref(),
            "client_id": &*self.client_id,
            "host": &*self.host,
            "epoch": self.epoch,
            "assigned": assigned,
        })
    }
}

impl Detail {
    /// Leaves out the assigned partitions that do not exist. The leader of a classic group can assign whatever it likes.
    pub(crate) fn keep_existing(&mut self, image: &MetadataImage) {
        let mut left = ASSIGNED_MAX;
        for member in self.members.iter_mut().flatten() {
            member.assigned.retain_mut(|(topic, partitions)| {
                let count = image.topic_by_name(topic).map_or(0, |topic| topic.partitions.len());
                partitions.retain(|index| usize::try_from(*index).is_ok_and(|index| index < count));
                partitions.truncate(left.min(count));
                left -= partitions.len();
                !partitions.is_empty()
            });
        }
    }

    /// Who reads which partition: of a share group it may be several.
    pub(crate) fn readers(&self) -> BTreeMap<(Text, i32), Vec<&str>> {
        let mut readers: BTreeMap<(Text, i32), Vec<&str>> = BTreeMap::new();
        for member in self.members.iter().flatten() {
            // An assignment can name a partition many times.
            let mut seen = BTreeSet::new();
            for (topic, partitions) in &member.assigned {
                for partition in partitions.iter().filter(|partition| seen.insert((topic, **partition))) {
                    let known = readers.entry((topic.clone(), *partition)).or_default();
                    known.extend((known.len() < READERS_MAX).then_some(&*member.client_id));
                }
            }
        }
        readers
    }
}

fn of_consumer(member: consumer_group_describe_response::Member, left: &mut usize) -> Member {
    let topics = member.assignment.topic_partitions.into_iter();
    Member {
        id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
        epoch: Some(member.member_epoch),
        assigned: within(left, topics.map(|topic| (topic.topic_name, topic.partitions))),
    }
}

fn of_share(member: share_group_describe_response::Member, left: &mut usize) -> Member {
    let topics = member.assignment.topic_partitions.into_iter();
    Member {
        id: member.member_id,
        instance_id: None,
        client_id: member.client_id,
        host: member.client_host,
        epoch: Some(member.member_epoch),
        assigned: within(left, topics.map(|topic| (topic.topic_name, topic.partitions))),
    }
}

/// A member of a streams group: what it reads are the sources of its active tasks.
fn of_streams(
    member: streams_group_describe_response::Member,
    sources: &HashMap<Text, Vec<Text>>,
    left: &mut usize,
) -> Member {
    let mut assigned: BTreeMap<Text, Vec<i32>> = BTreeMap::new();
    let topics = member.assignment.active_tasks.iter().flat_map(|task| {
        let topics = sources.get(&task.subtopology_id).into_iter().flatten();
        topics.map(|topic| (topic.clone(), task.partitions.iter().copied()))
    });
    for (topic, partitions) in within(left, topics) {
        assigned.entry(topic).or_default().extend(partitions);
    }
    Member {
        id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
        epoch: Some(member.member_epoch),
        assigned: assigned.into_iter().collect(),
    }
}

/// The topics that each part of a topology reads.
fn sources(topology: Option<streams_group_describe_response::Topology>) -> HashMap<Text, Vec<Text>> {
    let parts = topology.into_iter().flat_map(|topology| topology.subtopologies.unwrap_or_default());
    parts
        .map(|part| {
            let repartitioned = part.repartition_source_topics.into_iter().map(|topic| topic.name);
            (part.subtopology_id, part.source_topics.into_iter().chain(repartitioned).collect())
        })
        .collect()
}

/// A member of the older protocol; what is no consumer's assignment only its own clients can read.
fn classic(member: describe_groups_response::Member, of_consumers: bool, left: &mut usize) -> Member {
    let bytes = Some(&member.member_assignment)
        .filter(|bytes| of_consumers && *left > 0 && bytes.len() <= ASSIGNMENT_BYTES_MAX);
    let assignment =
        bytes.and_then(|bytes| decode_consumer_protocol::<ConsumerProtocolAssignment>(bytes).ok());
    let topics = assignment.map(|assignment| assignment.assigned_partitions).unwrap_or_default();
    Member {
        id: member.member_id,
        instance_id: member.group_instance_id,
        client_id: member.client_id,
        host: member.client_host,
        epoch: None,
        assigned: within(left, topics.into_iter().map(|topic| (topic.topic, topic.partitions))),
    }
}

/// Asks the coordinators of these groups. A group whose coordinator does not answer is not in the result. Reads at most
/// `assigned_max` topics and partitions of each group's assignments.
pub(crate) async fn details(
    peers: &Peers,
    context: &Arc<BrokerContext>,
    groups: &[Listed],
    assigned_max: usize,
) -> Details {
    let mut by_broker: BTreeMap<i32, Vec<&Listed>> = BTreeMap::new();
    for group in groups {
        by_broker.entry(group.coordinator).or_default().push(group);
    }
    let asked = by_broker.into_iter().map(|(broker, groups)| async move {
        let of_kind = |kind: &str| -> Vec<Text> {
            let fits = groups.iter().filter(|group| group.kind.eq_ignore_ascii_case(kind));
            fits.map(|group| group.id.clone()).collect()
        };
        let (classic, consumer) = (of_kind("classic"), of_kind("consumer"));
        let (share, streams) = (of_kind("share"), of_kind("streams"));
        let with_offsets: Vec<Text> = classic.iter().chain(&consumer).chain(&streams).cloned().collect();
        let coordinator = Coordinator { peers, context, broker };
        tokio::join!(
            coordinator.classic_groups(classic, assigned_max),
            coordinator.consumer_groups(consumer, assigned_max),
            coordinator.share_groups(share.clone(), assigned_max),
            coordinator.streams_groups(streams, assigned_max),
            coordinator.committed(with_offsets),
            coordinator.delivered(share),
        )
    });
    let mut details = Details::new();
    for (classic, consumer, share, streams, committed, delivered) in join_all(asked).await {
        for (id, assignor, members) in [classic, consumer, share, streams].into_iter().flatten() {
            details.insert(id, Detail { assignor, members: Some(members), committed: None });
        }
        for (id, offsets) in committed.into_iter().chain(delivered) {
            details.entry(id).or_default().committed = Some(offsets);
        }
    }
    details
}

/// One broker that is asked about the groups that it coordinates.
struct Coordinator<'a> {
    peers: &'a Peers,
    context: &'a Arc<BrokerContext>,
    broker: i32,
}

impl Coordinator<'_> {
    /// What it answers about groups; nothing if there are none to ask about, or if it is not responding.
    async fn ask<R: Request>(
        &self,
        groups: Vec<Text>,
        version: i16,
        request: impl FnOnce(Vec<Text>) -> R,
    ) -> R::Response
    where
        R::Response: Default,
    {
        if groups.is_empty() {
            return R::Response::default();
        }
        self.peers.call(self.context, self.broker, &request(groups), version).await.unwrap_or_default()
    }

    async fn classic_groups(&self, groups: Vec<Text>, assigned_max: usize) -> Vec<Described> {
        let request = |groups| DescribeGroupsRequest { groups, include_authorized_operations: false };
        let answer = self.ask(groups, DESCRIBE_GROUPS_VERSION, request).await;
        let fits = answer.groups.into_iter().filter(|group| group.error_code == 0);
        fits.map(|group| {
            let of_consumers = &*group.protocol_type == "consumer";
            let members =
                members(group.members, assigned_max, |member, left| classic(member, of_consumers, left));
            (group.group_id, group.protocol_data.to_string(), members)
        })
        .collect()
    }

    async fn consumer_groups(&self, groups: Vec<Text>, assigned_max: usize) -> Vec<Described> {
        let request =
            |group_ids| ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: false };
        let answer = self.ask(groups, CONSUMER_GROUP_DESCRIBE_VERSION, request).await;
        let fits = answer.groups.into_iter().filter(|group| group.error_code == 0);
        let members = |raw| members(raw, assigned_max, of_consumer);
        fits.map(|group| (group.group_id, group.assignor_name.to_string(), members(group.members))).collect()
    }

    async fn share_groups(&self, groups: Vec<Text>, assigned_max: usize) -> Vec<Described> {
        let request =
            |group_ids| ShareGroupDescribeRequest { group_ids, include_authorized_operations: false };
        let answer = self.ask(groups, SHARE_GROUP_DESCRIBE_VERSION, request).await;
        let fits = answer.groups.into_iter().filter(|group| group.error_code == 0);
        let members = |raw| members(raw, assigned_max, of_share);
        fits.map(|group| (group.group_id, group.assignor_name.to_string(), members(group.members))).collect()
    }

    async fn streams_groups(&self, groups: Vec<Text>, assigned_max: usize) -> Vec<Described> {
        let request = |group_ids| StreamsGroupDescribeRequest { group_ids, ..Default::default() };
        let answer = self.ask(groups, STREAMS_GROUP_DESCRIBE_VERSION, request).await;
        let fits = answer.groups.into_iter().filter(|group| group.error_code == 0);
        fits.map(|group| {
            let sources = sources(group.topology);
            let members =
                members(group.members, assigned_max, |member, left| of_streams(member, &sources, left));
            (group.group_id, String::new(), members)
        })
        .collect()
    }

    /// How far share groups are.
    async fn delivered(&self, groups: Vec<Text>) -> Vec<(Text, BTreeMap<(Text, i32), Committed>)> {
        let all = |group_id| describe_share_group_offsets_request::Group { group_id, topics: None };
        let request = |groups: Vec<Text>| DescribeShareGroupOffsetsRequest {
            groups: groups.into_iter().map(all).collect(),
        };
        let answer = self.ask(groups, SHARE_GROUP_OFFSETS_VERSION, request).await;
        let fits = answer.groups.into_iter().filter(|group| group.error_code == 0);
        fits.map(|group| {
            let mut offsets = BTreeMap::new();
            for topic in group.topics {
                let known = topic.partitions.into_iter();
                for one in known.filter(|one| one.error_code == 0 && one.start_offset >= 0) {
                    let left = Some(one.lag).filter(|lag| *lag >= 0);
                    let delivered = Committed { offset: one.start_offset, metadata: Text::new(), left };
                    offsets.insert((topic.topic_name.clone(), one.partition_index), delivered);
                }
            }
            (group.group_id, offsets)
        })
        .collect()
    }

    async fn committed(&self, groups: Vec<Text>) -> Vec<(Text, BTreeMap<(Text, i32), Committed>)> {
        let group = |group_id| offset_fetch_request::Group {
            group_id,
            member_epoch: NO_EPOCH,
            topics: None,
            ..Default::default()
        };
        let request = |groups: Vec<Text>| OffsetFetchRequest {
            groups: groups.into_iter().map(group).collect(),
            ..Default::default()
        };
        let answer = self.ask(groups, OFFSET_FETCH_VERSION, request).await;
        let fits = answer.groups.into_iter().filter(|group| group.error_code == 0);
        fits.map(|group| {
            let mut offsets = BTreeMap::new();
            for topic in group.topics {
                for one in topic.partitions.into_iter().filter(|one| one.committed_offset >= 0) {
                    let metadata = one.metadata.unwrap_or_default();
                    let committed = Committed { offset: one.committed_offset, metadata, left: None };
                    offsets.insert((topic.name.clone(), one.partition_index), committed);
                }
            }
            (group.group_id, offsets)
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use ottla_test_images::{TOPIC, image};

    use super::*;

    /// A classic member with so many entries that all assign these partitions of one topic.
    fn assigned(entries: usize, partitions: &[i32]) -> describe_groups_response::Member {
        let count = |count: usize| i32::try_from(count).unwrap().to_be_bytes();
        let mut entry = [&[0, 1, b't'][..], &count(partitions.len())].concat();
        entry.extend(partitions.iter().flat_map(|index| index.to_be_bytes()));
        let bytes = [&[0, 0][..], &count(entries), &entry.repeat(entries), &count(0)].concat();
        describe_groups_response::Member { member_assignment: bytes.into(), ..Default::default() }
    }

    fn items(members: &[Member]) -> usize {
        members.iter().flat_map(|member| &member.assigned).map(|(_, partitions)| 1 + partitions.len()).sum()
    }

    #[test]
    fn a_reader_is_named_once_and_briefly() {
        let member =
            describe_groups_response::Member { client_id: "€".repeat(10_000).into(), ..assigned(20, &[0]) };
        let members = members(vec![member], ASSIGNED_MAX, |member, left| classic(member, true, left));
        let detail = Detail { members: Some(members), ..Detail::default() };
        let name = format!("{}…", "€".repeat(NAME_BYTES_MAX / 3));
        assert_eq!(detail.readers().into_values().collect::<Vec<_>>(), [[name.as_str()]]);
    }

    #[test]
    fn the_assignments_of_a_group_share_one_budget() {
        for (assigned_max, expected) in [(0, 0), (150, 150), (ASSIGNED_MAX, 300)] {
            let read = members(vec![assigned(100, &[]); 3], assigned_max, |member, left| {
                classic(member, true, left)
            });
            assert_eq!((read.len(), items(&read)), (3, expected));
        }
        let sources =
            HashMap::from([(Text::new(), (0..100).map(|index| index.to_string().into()).collect())]);
        let mut member = streams_group_describe_response::Member::default();
        member.assignment.active_tasks.resize_with(1, Default::default);
        member.assignment.active_tasks[0].partitions = (0..100).collect();
        assert_eq!(
            items(&members(vec![member; 3], 150, |member, left| of_streams(member, &sources, left))),
            150
        );
    }

    #[test]
    fn only_assigned_partitions_that_exist_become_rows() {
        let member = |_| Member {
            assigned: ["no such topic", TOPIC].map(|topic| (topic.into(), (-5..10_000).collect())).into(),
            ..classic(describe_groups_response::Member::default(), true, &mut 0)
        };
        let mut detail = Detail { members: Some((0..50).map(member).collect()), ..Detail::default() };
        detail.keep_existing(&image(1, 1, 1, (0, 0), &[1]));
        let readers = detail.readers().into_iter().map(|(key, readers)| (key, readers.len()));
        assert_eq!(readers.collect::<Vec<_>>(), [((TOPIC.into(), 0), READERS_MAX)]);
    }
}
