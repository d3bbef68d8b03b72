//! `ottla server --adopt` and `ottla adopt` with three nodes that are broker and controller, and one that is only a broker. These
//! tests write Kafka's files themselves. `tests/interop/test_adopt_cluster.py` uses the files of a real Kafka cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_tests::{Cluster, Node, Output, eventually};
use ottla_wire::encode::Encoder;
use ottla_wire::persisted::{ConfigRecord, PartitionRecord, Persisted, RegisterBrokerRecord, TopicRecord};
use ottla_wire::records::{BatchBuilder, BatchOptions};
use uuid::Uuid;

use crate::take_over::{METADATA_LOG, PATIENCE, count, files};

const CLUSTER: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const TOPIC_ID: Uuid = Uuid::from_u128(777);
const FIRST_SEGMENT: &str = "00000000000000000000.log";
const LEADER_EPOCH: i32 = 5;
/// Kafka was killed while it replicated: each broker with the number of records that it has.
const REPLICAS: [(i32, i64); 3] = [(1, 8), (4, 10), (2, 9)];

fn value<R: Persisted>(record: &R) -> Vec<u8> {
    let version = *R::VERSIONS.end();
    let mut encoder = Encoder::new();
    for number in [1, R::TYPE, version] {
        encoder.unsigned_varint(number.try_into().unwrap());
    }
    record.encode(&mut encoder, version).unwrap();
    encoder.finish().into_bytes().to_vec()
}

/// A batch for each value.
fn segment(partition_leader_epoch: i32, values: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let batch = |(base_offset, value): (i64, Vec<u8>)| {
        let mut builder =
            BatchBuilder::new(BatchOptions { base_offset, partition_leader_epoch, ..Default::default() });
        builder.add(1, None, Some(&value), &[]).unwrap();
        builder.finish().unwrap().to_vec()
    };
    (0..).zip(values).flat_map(batch).collect()
}

/// Only node 3 has the last record, which keeps the old records from being deleted.
fn metadata_log(node_id: i32) -> Vec<u8> {
    let register = |broker_id| {
        value(&RegisterBrokerRecord {
            broker_id,
            broker_epoch: i64::from(broker_id) - 1,
            fenced: false,
            ..Default::default()
        })
    };
    let replicas = REPLICAS.map(|(id, _)| id).to_vec();
    let mut values: Vec<_> = (1..=4).map(register).collect();
    values.push(value(&TopicRecord { name: "orders".into(), topic_id: TOPIC_ID }));
    values.push(value(&PartitionRecord {
        partition_id: 0,
        topic_id: TOPIC_ID,
        directories: replicas.iter().map(|id| directory_id(*id)).collect(),
        isr: replicas.clone(),
        replicas,
        leader: 4,
        leader_epoch: LEADER_EPOCH,
        partition_epoch: 9,
        ..Default::default()
    }));
    if node_id == 3 {
        let (resource_name, name) = ("orders".into(), "retention.ms".into());
        values.push(value(&ConfigRecord { resource_type: 2, resource_name, name, value: Some("-1".into()) }));
    }
    segment(1, values)
}

fn directory_id(node_id: i32) -> Uuid {
    Uuid::from_u128(1_000 + u128::try_from(node_id).unwrap())
}

fn write(node: &Node, name: &str, content: impl AsRef<[u8]>) {
    let path = node.data_directory().join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, content).unwrap();
}

fn write_owner(node: &Node, cluster: &str) {
    let (id, directory) = (node.id, URL_SAFE_NO_PAD.encode(directory_id(node.id)));
    write(
        node,
        "meta.properties",
        format!("version=1\ncluster.id={cluster}\nnode.id={id}\ndirectory.id={directory}\n"),
    );
}

/// Not started; every node has `--adopt`.
fn left_by_kafka() -> Cluster {
    let mut cluster = Cluster::prepare(3, &[]).unwrap();
    cluster.add_newcomer(&[("process.roles", "broker")]).unwrap();
    for node in &mut cluster.nodes {
        node.set_arguments(&["--adopt"]);
        write_owner(node, CLUSTER);
        write(node, ".lock", "");
        write(node, &format!("{METADATA_LOG}/{FIRST_SEGMENT}"), metadata_log(node.id));
        let voters = r#"{"currentVoters":[{"voterId":1},{"voterId":2},{"voterId":3}]}"#;
        write(node, &format!("{METADATA_LOG}/quorum-state"), voters);
        if let Some((_, records)) = REPLICAS.iter().find(|(id, _)| *id == node.id) {
            write(
                node,
                "orders-0/partition.metadata",
                format!("version: 0\ntopic_id: {}\n", URL_SAFE_NO_PAD.encode(TOPIC_ID)),
            );
            let values = (0..*records).map(|number| number.to_string().into_bytes());
            write(node, &format!("orders-0/{FIRST_SEGMENT}"), segment(LEADER_EPOCH, values));
        }
    }
    cluster
}

/// Every file below this name in the nodes' log directories. What is in a lock does not matter.
fn contents(cluster: &Cluster, below: &str) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let paths = cluster.nodes.iter().flat_map(|node| files(&node.data_directory().join(below)));
    paths.map(|path| (path.clone(), std::fs::read(&path).ok().filter(|_| !path.ends_with(".lock")))).collect()
}

/// `ottla adopt` with the property files of these nodes.
fn adopt(cluster: &Cluster, words: &[&str], ids: &[i32]) -> Output {
    let nodes = cluster.nodes.iter().filter(|node| ids.contains(&node.id));
    let files: Vec<_> =
        nodes.map(|node| node.directory().join("server.properties").display().to_string()).collect();
    let files: Vec<_> = files.iter().map(String::as_str).collect();
    cluster.ottla(&[&["adopt"], words, &files].concat()).unwrap()
}

fn start(cluster: &mut Cluster, ids: &[i32]) {
    for id in ids {
        cluster.node(*id).unwrap().start().unwrap();
    }
}

fn await_line(node: &Node, text: &str) {
    eventually(PATIENCE, text, || Ok(node.log().contains(text).then_some(()))).unwrap();
}

fn assert_taken_over(cluster: &mut Cluster) {
    cluster.await_brokers(4).unwrap();
    cluster.await_in_sync("orders", REPLICAS.len(), PATIENCE).unwrap();
    eventually(PATIENCE, "the longest log is served", || Ok((count(cluster, "orders") == 10).then_some(())))
        .unwrap();
    let described = cluster.ottla(&["topic", "describe", "orders"]).unwrap().ok().unwrap().stdout;
    assert!(described.contains("retention.ms"), "{described}");
}

#[test]
fn a_cluster_waits_for_all_its_nodes_and_begins_with_the_newest_metadata_and_the_longest_log() {
    let mut cluster = left_by_kafka();
    let (before, kafkas_log) = (contents(&cluster, ""), contents(&cluster, METADATA_LOG));
    let checked = adopt(&cluster, &["check"], &[1, 2, 3, 4]).ok().unwrap().stdout;
    assert!(
        checked.contains("1 topic, 1 partition, 1 setting") && checked.contains("Nothing is in the way"),
        "{checked}"
    );
    let checked = adopt(&cluster, &["check"], &[4]).ok().unwrap().stdout;
    assert!(checked.contains("check them as well: 1, 2, 3"), "{checked}");
    start(&mut cluster, &[1, 2, 3]);
    await_line(&cluster.nodes[1], "waiting for these nodes to start with --adopt: 4");
    assert_eq!(contents(&cluster, ""), before);
    start(&mut cluster, &[4]);
    assert_taken_over(&mut cluster);

    for node in cluster.nodes.iter_mut().rev() {
        node.kill().unwrap();
        node.set_arguments(&[]);
    }
    for id in 1..=4 {
        let refused = adopt(&cluster, &["undo"], &[id]);
        assert!(
            refused.code == Some(1) && refused.stderr.contains("restore the snapshots"),
            "{}",
            refused.stderr
        );
    }
    start(&mut cluster, &[1, 2, 3, 4]);
    assert_taken_over(&mut cluster);
    assert_eq!(contents(&cluster, METADATA_LOG), kafkas_log);
}

#[test]
fn the_first_start_survives_kills_at_any_moment() {
    let mut cluster = left_by_kafka();
    start(&mut cluster, &[1, 2, 3, 4]);
    for round in 0..10 {
        std::thread::sleep(Duration::from_millis(40 * round));
        for id in [[1, 4], [2, 3], [1, 2]][usize::try_from(round % 3).unwrap()] {
            cluster.node(id).unwrap().kill().unwrap();
            start(&mut cluster, &[id]);
        }
    }
    assert_taken_over(&mut cluster);
}

#[test]
fn disks_of_another_moment_or_cluster_are_refused_and_nothing_is_written() {
    let mut cluster = left_by_kafka();
    write(&cluster.nodes[3], ".kafka_cleanshutdown", r#"{"version":0,"brokerEpoch":1}"#);
    let before = contents(&cluster, "");
    start(&mut cluster, &[1, 2, 3, 4]);
    for node in &mut cluster.nodes {
        assert!(!node.wait(PATIENCE).unwrap().success());
        assert!(node.log().contains("the disks of node 4 are from before its last start"), "{}", node.log());
    }
    assert_eq!(contents(&cluster, ""), before);
    write_owner(&cluster.nodes[1], "b3R0bGFiZW5jaG1hcmtzIQ");
    let checked = adopt(&cluster, &["check"], &[1, 2, 3, 4]);
    assert!(
        checked.code == Some(1) && checked.stdout.contains("node 2 belong to cluster b3R0"),
        "{}",
        checked.stdout
    );
}

#[test]
fn a_take_over_that_has_not_finished_is_undone_without_a_trace() {
    let mut cluster = left_by_kafka();
    let before = contents(&cluster, "");
    start(&mut cluster, &[1, 2, 3]);
    await_line(&cluster.nodes[0], "start with --adopt: 4");
    // It has reported, so the others agree. But they cannot form a cluster without it.
    cluster.nodes[2].kill().unwrap();
    start(&mut cluster, &[4]);
    let has_agreed = |id: usize| {
        cluster.nodes[id - 1].data_directory().join("__cluster_metadata/kafka-agreement").exists()
    };
    eventually(PATIENCE, "the agreement is stored", || {
        Ok([1, 2, 4].into_iter().all(has_agreed).then_some(()))
    })
    .unwrap();
    assert!(adopt(&cluster, &["undo"], &[1]).stderr.contains("stop all nodes first"));
    for id in [1, 2, 4] {
        cluster.node(id).unwrap().kill().unwrap();
    }
    adopt(&cluster, &["undo", "--dry-run"], &[1, 2, 3, 4]).ok().unwrap();
    assert_ne!(contents(&cluster, ""), before);
    adopt(&cluster, &["undo"], &[1, 2, 3, 4]).ok().unwrap();
    assert_eq!(contents(&cluster, ""), before);
}
