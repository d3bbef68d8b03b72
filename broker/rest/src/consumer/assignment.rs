//! Subscriptions and assignments in the classic consumer protocol.
//!
//! All members of a group must have an assignor in common, so an instance offers the default ones of all well-known clients. As a
//! follower, it takes what it gets. As the leader, it always assigns ranges, which members accept under any of these names.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::assignor;
use ottla_wire::messages::join_group_request::Protocol;
use ottla_wire::messages::join_group_response::Member;
use ottla_wire::messages::sync_group_request::Assignment;
use ottla_wire::persisted::consumer_protocol_assignment::AssignedPartition;
use ottla_wire::persisted::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, decode_consumer_protocol, encode_value,
};
use ottla_wire::text::Text;

use super::TopicPartition;
use crate::error::{Code, Result};
use crate::limits::{GROUP_BYTES_MAX, PARTITIONS_MAX};

/// Its members go on reading during a rebalance.
const COOPERATIVE: &str = "cooperative-sticky";
const ASSIGNORS: [&str; 4] = ["range", "roundrobin", "RoundRobinAssigner", COOPERATIVE];
const PROTOCOL_VERSION: i16 = 1;

/// The number of partitions of each topic that a member wants; 0 if it does not exist.
pub(super) type PartitionCounts = BTreeMap<String, usize>;

pub(super) fn protocols(topics: &BTreeSet<String>) -> Vec<Protocol> {
    let subscription = ConsumerProtocolSubscription {
        topics: topics.iter().map(Text::from).collect(),
        ..Default::default()
    };
    // The names are short, so they can be encoded.
    let metadata = encode_value(&subscription, PROTOCOL_VERSION).unwrap_or_default();
    ASSIGNORS.map(|name| Protocol { name: Text::from_static(name), metadata: metadata.clone() }).into()
}

/// The leader's work. Also returns what the result is based on: when that changes, the group must rebalance.
pub(super) fn assign(
    members: &[Member],
    assignor: &str,
    count_of: impl Fn(&str) -> usize,
) -> Result<(Vec<Assignment>, PartitionCounts)> {
    if members.iter().map(|member| member.metadata.len()).sum::<usize>() > GROUP_BYTES_MAX {
        return Err(
            Code::KAFKA_REFUSES.because("the subscriptions of this group are too large for an HTTP consumer")
        );
    }
    let (mut wanted, mut owners) = (BTreeMap::new(), HashMap::<Text, HashMap<i32, &str>>::new());
    for member in members {
        // A member whose subscription is unreadable gets nothing, and does not stop the others.
        let subscription: ConsumerProtocolSubscription =
            decode_consumer_protocol(&member.metadata).unwrap_or_default();
        wanted.insert(
            member.member_id.to_string(),
            subscription.topics.into_iter().map(String::from).collect::<Vec<_>>(),
        );
        for owned in subscription.owned_partitions.into_iter().filter(|_| assignor == COOPERATIVE) {
            owners
                .entry(owned.topic)
                .or_default()
                .extend(owned.partitions.into_iter().map(|index| (index, &*member.member_id)));
        }
    }
    let topics: BTreeSet<&String> = wanted.values().flatten().collect();
    if topics.len() > PARTITIONS_MAX {
        return Err(Code::KAFKA_REFUSES.because("this group reads too many topics for an HTTP consumer"));
    }
    let counts: PartitionCounts = topics.into_iter().map(|topic| (topic.clone(), count_of(topic))).collect();
    let partitions =
        counts.iter().map(|(topic, count)| (topic.clone(), (0..).take(*count).collect())).collect();
    let assignments = assignor::range(&wanted, &partitions).into_iter().map(|(member, topics)| {
        let assigned = topics.into_iter().map(|(topic, mut partitions)| {
            // A partition that another member still reads goes to nobody. That member gives it up and starts the next rebalance.
            if let Some(owners) = owners.get(topic.as_str()) {
                partitions.retain(|index| owners.get(index).is_none_or(|owner| *owner == member));
            }
            AssignedPartition { topic: topic.into(), partitions }
        });
        let assignment =
            ConsumerProtocolAssignment { assigned_partitions: assigned.collect(), ..Default::default() };
        Assignment {
            member_id: member.into(),
            assignment: encode_value(&assignment, PROTOCOL_VERSION).unwrap_or_default(),
        }
    });
    Ok((assignments.collect(), counts))
}

/// The partitions in an assignment, which any client may have written. An unreadable one has none.
pub(super) fn partitions(assignment: &Bytes) -> Result<Vec<TopicPartition>> {
    let too_many = || {
        Code::KAFKA_REFUSES.because(format!(
            "an HTTP consumer can read at most {PARTITIONS_MAX} partitions; subscribe to fewer topics"
        ))
    };
    if assignment.len() > GROUP_BYTES_MAX {
        return Err(too_many());
    }
    let assignment: ConsumerProtocolAssignment = decode_consumer_protocol(assignment).unwrap_or_default();
    let all = assignment
        .assigned_partitions
        .into_iter()
        .flat_map(|topic| std::iter::repeat(Arc::from(&*topic.topic)).zip(topic.partitions));
    let partitions: Vec<_> = all.take(PARTITIONS_MAX + 1).collect();
    if partitions.len() > PARTITIONS_MAX { Err(too_many()) } else { Ok(partitions) }
}

#[cfg(test)]
mod tests {
    use ottla_wire::persisted::consumer_protocol_subscription::OwnedPartition;

    use super::*;

    fn member(id: &str, owned: &[i32]) -> Member {
        let owned_partitions = vec![OwnedPartition { topic: "t".into(), partitions: owned.to_vec() }];
        let subscription =
            ConsumerProtocolSubscription { topics: vec!["t".into()], owned_partitions, ..Default::default() };
        Member {
            member_id: id.into(),
            metadata: encode_value(&subscription, 1).unwrap(),
            ..Default::default()
        }
    }

    fn assigned(members: &[Member], assignor: &str, count: usize) -> Result<Vec<Vec<i32>>> {
        let (assignments, _) = assign(members, assignor, |_| count)?;
        assignments
            .iter()
            .map(|one| Ok(partitions(&one.assignment)?.into_iter().map(|(_, index)| index).collect()))
            .collect()
    }

    #[test]
    fn a_cooperative_member_gives_a_partition_up_before_another_gets_it() {
        let before = [member("a", &[0, 1]), member("b", &[])];
        assert_eq!(assigned(&before, "range", 2).unwrap(), [[0], [1]]);
        assert_eq!(assigned(&before, COOPERATIVE, 2).unwrap(), [vec![0], vec![]]);
        assert_eq!(assigned(&[member("a", &[0]), member("b", &[])], COOPERATIVE, 2).unwrap(), [[0], [1]]);
    }

    #[test]
    fn what_other_members_send_is_limited() {
        assert!(assigned(&[member("a", &[])], "range", PARTITIONS_MAX).is_ok());
        assert!(assigned(&[member("a", &[])], "range", PARTITIONS_MAX + 1).is_err());
        assert!(assigned(&[member("a", &vec![0; GROUP_BYTES_MAX / 4])], "range", 1).is_err());
    }
}
