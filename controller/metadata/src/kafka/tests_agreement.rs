//! Three brokers that are also the voters, and one partition.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{MetadataRecord, PartitionRecord, ResourceType, TopicRecord};
use ottla_proto::take_over::{
    Agreement, EpochStart, KafkaBroker, KafkaState, LogDirectory, LogPosition, NodeReport, Replica,
};

use super::obstacles::partitions;
use super::{Verdict, admit, decide, setting};

const VOTERS: [i32; 3] = [1, 2, 3];
const BROKER_EPOCH: i64 = 50;
const LEADER_EPOCH: i32 = 4;

type Reports = BTreeMap<i32, NodeReport>;

fn id(number: i32) -> Bytes {
    vec![u8::try_from(number).unwrap(); 16].into()
}

fn reports(isr: &[i32], eligible: &[i32]) -> Reports {
    let partition = PartitionRecord {
        topic_id: id(9),
        replicas: VOTERS.to_vec(),
        isr: isr.to_vec(),
        eligible_leader_replicas: eligible.to_vec(),
        leader: -1,
        leader_epoch: LEADER_EPOCH,
        directories: VOTERS.map(id).to_vec(),
        ..Default::default()
    };
    let records =
        [Record::Topic(TopicRecord { topic_id: id(9), name: "orders".into() }), Record::Partition(partition)];
    let state = KafkaState {
        voters: VOTERS.to_vec(),
        brokers: VOTERS
            .map(|broker_id| KafkaBroker { broker_id, broker_epoch: BROKER_EPOCH, has_served: true })
            .to_vec(),
        records: records.map(|record| MetadataRecord { record: Some(record) }).to_vec(),
        differences: Vec::new(),
    };
    let report = |node_id| NodeReport {
        node_id,
        cluster_id: "abc".into(),
        is_broker: true,
        is_controller: true,
        configured_voters: VOTERS.to_vec(),
        min_insync_replicas: 2,
        position: Some(LogPosition { last_epoch: 2, end_offset: 100 }),
        epoch_starts: vec![EpochStart { epoch: 2, checksum: 22 }],
        state: Some(state.clone()),
        directories: vec![LogDirectory {
            directory_id: id(node_id),
            stopped_broker_epoch: BROKER_EPOCH,
            replicas: vec![Replica { topic_id: id(9), partition: 0, last_epoch: LEADER_EPOCH, log_end: 10 }],
        }],
        blank_directories: Vec::new(),
    };
    VOTERS.map(|node_id| (node_id, report(node_id))).into()
}

fn changed(mut reports: Reports, node_id: i32, change: impl FnOnce(&mut NodeReport)) -> Reports {
    change(reports.get_mut(&node_id).unwrap());
    reports
}

fn ends_at(last_epoch: i32, end_offset: i64) -> impl FnOnce(&mut NodeReport) {
    move |report| report.position = Some(LogPosition { last_epoch, end_offset })
}

fn agreed(reports: &Reports) -> Agreement {
    match decide(&VOTERS, reports) {
        Verdict::Agreed(agreement) => *agreement,
        other => panic!("{other:?}"),
    }
}

fn first_state(reports: &Reports) -> KafkaState {
    agreed(reports).newest.unwrap().state.unwrap()
}

fn first_partition(reports: &Reports) -> PartitionRecord {
    partitions(&first_state(reports)).next().unwrap().1.clone()
}

fn refusal(voters: &[i32], reports: &Reports) -> String {
    match decide(voters, reports) {
        Verdict::Refused(obstacles) => format!("{obstacles:?}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_log_with_the_latest_epoch_counts_and_of_those_the_longest() {
    let longer = changed(reports(&VOTERS, &[]), 1, ends_at(2, 300));
    assert_eq!(agreed(&longer).newest.unwrap().node_id, 1);
    assert_eq!(agreed(&changed(longer, 2, ends_at(3, 101))).newest.unwrap().node_id, 2);
}

#[test]
fn every_voter_and_every_registered_broker_with_a_replica_is_awaited() {
    let mut all = reports(&[1], &[]);
    all.remove(&3);
    assert_eq!(decide(&VOTERS, &all), Verdict::Waiting(vec![3]));
    all.remove(&2);
    let mut alone = changed(all, 1, |report| {
        report.configured_voters = vec![1];
        report.state.as_mut().unwrap().voters = vec![1];
    });
    assert_eq!(decide(&[1], &alone), Verdict::Waiting(vec![2, 3]));
    alone = changed(alone, 1, |report| report.state.as_mut().unwrap().brokers.truncate(1));
    assert!(matches!(decide(&[1], &alone), Verdict::Agreed(_)));
}

#[test]
fn disks_of_other_clusters_and_moments_are_refused_by_name() {
    type Change = fn(&mut NodeReport);
    let cases: [(Change, &str); 9] = [
        (
            |report| {
                report
                    .directories
                    .push(LogDirectory { stopped_broker_epoch: -1, ..report.directories[0].clone() });
            },
            "only some log directories of node 2",
        ),
        (|report| report.cluster_id = "xyz".into(), "node 2 belong to cluster xyz"),
        (|report| report.epoch_starts[0].checksum = 23, "differ in epoch 2"),
        (|report| ends_at(1, BROKER_EPOCH)(report), "node 2 are from before its last start"),
        (|report| report.directories[0].stopped_broker_epoch = 7, "node 2 are from before its last start"),
        (
            |report| report.directories[0].replicas[0].last_epoch += 1,
            "partition 0 of topic orders has records",
        ),
        (|report| report.directories.clear(), "not listed in log.dirs on node 2"),
        (|report| report.is_broker = false, "node 2 has replicas in Kafka"),
        (|report| report.configured_voters.truncate(2), "1@HOST:PORT,2@HOST:PORT,3@HOST:PORT"),
    ];
    for (change, expected) in cases {
        let text = refusal(&VOTERS, &changed(reports(&VOTERS, &[]), 2, change));
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_part_of_the_quorum_cannot_agree_alone() {
    let mut two = reports(&VOTERS, &[]);
    two.remove(&3);
    for report in two.values_mut() {
        report.configured_voters = vec![1, 2];
    }
    assert!(refusal(&[1, 2], &two).contains("the voters of Kafka's quorum: 1, 2, 3"));
}

#[test]
fn a_killed_node_that_is_a_little_behind_and_lacks_a_new_replica_takes_part() {
    let killed = changed(reports(&VOTERS, &[]), 2, |report| {
        ends_at(1, BROKER_EPOCH + 1)(report);
        report.directories[0].stopped_broker_epoch = -1;
        report.directories[0].replicas.clear();
    });
    let partition = first_partition(&killed);
    assert_eq!((partition.returning, partition.has_records), (VOTERS.to_vec(), true));
}

#[test]
fn complete_replicas_return_and_so_does_one_that_has_more_than_they_have() {
    let partition = first_partition(&reports(&[3], &[2]));
    assert_eq!(
        (partition.isr, partition.eligible_leader_replicas, partition.returning),
        (vec![3], vec![2], vec![2, 3])
    );
    for complete in [reports(&[3], &[]), reports(&[], &[3])] {
        let partition =
            first_partition(&changed(complete, 1, |report| report.directories[0].replicas[0].log_end = 11));
        assert_eq!(
            (partition.returning, partition.has_flushed_member),
            (vec![3], true),
            "node 3 has lost nothing"
        );
    }
    let log_of_first = |last_epoch| {
        let killed = changed(reports(&[3], &[]), 3, |report| report.directories[0].stopped_broker_epoch = -1);
        changed(killed, 1, move |report| {
            let replica = &mut report.directories[0].replicas[0];
            (replica.last_epoch, replica.log_end) = (last_epoch, 11);
        })
    };
    assert_eq!(first_partition(&log_of_first(LEADER_EPOCH)).returning, [1, 3]);
    // Its last records are from a leader that was replaced.
    assert_eq!(first_partition(&log_of_first(LEADER_EPOCH - 1)).returning, [3]);
    assert_eq!(first_partition(&reports(&[], &[])).returning, VOTERS);
}

#[test]
fn a_replica_is_assigned_to_the_directory_that_it_is_in() {
    let moved = changed(reports(&VOTERS, &[]), 2, |report| report.directories[0].directory_id = id(7));
    assert_eq!(first_partition(&moved).directories, [id(1), id(7), id(3)]);
}

#[test]
fn the_brokers_minimum_of_in_sync_replicas_is_not_lowered() {
    let minimum = setting(ResourceType::Broker, "", "min.insync.replicas", "2");
    assert!(!first_state(&reports(&VOTERS, &[])).records.contains(&minimum));
    let state = first_state(&changed(reports(&VOTERS, &[]), 1, |report| report.min_insync_replicas = 1));
    assert!(state.records.contains(&minimum) && state.differences.len() == 1, "{state:?}");
}

#[test]
fn after_the_agreement_a_log_that_has_moved_on_is_refused() {
    let all = reports(&VOTERS, &[]);
    let agreement = agreed(&all);
    assert_eq!(admit(&agreement, &all[&2]), []);
    let ran_again = changed(all.clone(), 2, ends_at(3, 120));
    assert!(admit(&agreement, &ran_again[&2])[0].hint.contains("ottla adopt undo"));
    // It has no replicas, so nobody waited for it.
    let late = NodeReport { node_id: 4, is_controller: false, state: None, ..all[&2].clone() };
    assert_eq!(admit(&agreement, &late), []);
    let ahead = NodeReport { position: ran_again[&2].position, ..late };
    assert!(admit(&agreement, &ahead)[0].problem.contains("older than those of node 4"));
}
