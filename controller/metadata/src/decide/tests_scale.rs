//! What happens to one broker costs as much as that broker has, however large the cluster is.

use std::collections::BTreeMap;

use ottla_proto::controller::command::Command;

use super::testing::{cluster, next};
use super::tests::{after, assigned, created, run, topic};
use super::*;
use crate::image::{BrokerId, TOPICS_VISITED};
use crate::partition_index::{self, Need};

/// Ten topics with 150 partitions on five brokers, and one partition that only broker 1 has.
fn large() -> MetadataImage {
    let image = cluster(&[(1, ""), (2, ""), (3, ""), (4, ""), (5, "")]);
    let image = (0..10).fold(image, |image, number| created(&image, topic(&format!("t{number}"), 150, 3)));
    created(&image, assigned("alone", &[(0, &[1])]))
}

#[test]
fn decisions_about_a_broker_and_elections_do_not_go_through_all_topics() {
    type Chore<'a> = &'a dyn Fn(Situation<'_>) -> Vec<MetadataRecord>;
    let (mut image, properties, id) = (large(), BTreeMap::new(), BrokerId(1));
    let epoch = image.broker(id).unwrap().epoch;
    let chores: [(Chore<'_>, usize); 6] = [
        (&|situation| fence(situation, id, epoch), 1 + image.replica_count(id)),
        (&elect_leaderless, 0),
        (&|situation| unfence(situation, id, epoch), 1),
        (&elect_leaderless, 1),
        (&rebalance_preferred, 0),
        (&|situation| set_controlled_shutdown(situation, id, epoch), 1),
    ];
    for (at, (chore, count)) in chores.into_iter().enumerate() {
        TOPICS_VISITED.set(0);
        let records = chore(Situation { image: &image, properties: &properties, seed: 0 });
        assert_eq!((records.len(), TOPICS_VISITED.get()), (count, 0), "{at}");
        image = after(&image, &records);
        partition_index::check(&image);
    }
}

#[test]
fn deleted_topics_leave_nothing_in_the_index() {
    let (image, id) = (large(), BrokerId(1));
    let situation = Situation { image: &image, properties: &BTreeMap::new(), seed: 0 };
    let image = next(&image, &fence(situation, id, image.broker(id).unwrap().epoch));
    assert_eq!(image.partitions_that_need(Need::Leader).count(), 1);
    let name = |name: &str| proto::TopicName { name: name.to_owned(), ..Default::default() };
    let topics = image.topics().map(|topic| name(&topic.name)).collect();
    let (_, image) = run(&image, Command::DeleteTopics(proto::DeleteTopics { topics }));
    assert_eq!(image.partition_index, MetadataImage::default().partition_index);
}

#[test]
fn the_first_records_of_a_snapshot_need_only_the_first_topic() {
    let image = large();
    TOPICS_VISITED.set(0);
    assert_eq!(crate::snapshot::records(&image).take(100).count(), 100);
    assert!(TOPICS_VISITED.get() <= 2, "{}", TOPICS_VISITED.get());
}
