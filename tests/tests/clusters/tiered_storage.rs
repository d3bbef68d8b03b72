//! Tiered storage on real processes, with a folder as the store.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_tests::{Cluster, eventually};

const PATIENCE: Duration = Duration::from_secs(60);
const TIERED: [&str; 3] = ["remote.storage.enable=true", "local.retention.bytes=1", "segment.bytes=1048576"];

fn start(nodes: usize, store: &Path) -> Cluster {
    let url = format!("file://{}", store.display());
    let settings = [
        ("remote.log.storage.system.enable", "true"),
        ("ottla.tier.url", url.as_str()),
        ("remote.log.manager.task.interval.ms", "200"),
        ("log.retention.check.interval.ms", "200"),
    ];
    Cluster::start(nodes, &settings).unwrap()
}

fn ok(cluster: &Cluster, line: &str) -> Result<String> {
    Ok(cluster.ottla(&line.split(' ').collect::<Vec<_>>())?.ok()?.stdout)
}

/// Writes 4 MB: three closed segments and a bit. Returns the lines.
fn produce(cluster: &Cluster, name: &str) -> String {
    let lines = (0..400)
        .map(|number| format!("{name} {number:03} {}\n", "x".repeat(10_000)))
        .collect::<Vec<_>>()
        .concat();
    cluster
        .ottla_with_input(&["produce", "t", "--compression", "none", "-"], lines.as_bytes())
        .unwrap()
        .ok()
        .unwrap();
    lines
}

fn read(cluster: &Cluster) -> String {
    ok(cluster, "consume t --from beginning --exit-at-end --format %v\n").unwrap()
}

/// Waits until the leader has deleted its local records below an offset; returns its local start.
fn await_local_start(cluster: &Cluster, offset: i64) -> i64 {
    eventually(PATIENCE, "old records leave the disk", || {
        let tier = cluster.partition("t", 0)?["tier"].clone();
        let local_start = tier["local_start_offset"].as_i64().unwrap_or(0);
        ensure!(
            local_start >= offset && tier["tiered_offset"] == local_start - 1 && tier["lag_bytes"] == 0,
            "{tier}"
        );
        Ok(Some(local_start))
    })
    .unwrap()
}

fn files(directory: &Path) -> usize {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| if entry.path().is_dir() { files(&entry.path()) } else { 1 }).sum()
}

#[test]
fn a_wiped_replica_takes_over_and_serves_what_only_the_store_has() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = start(3, store.path());
    cluster.create_topic("t", 1, 2, &TIERED).unwrap();
    let mut written = produce(&cluster, "first");
    await_local_start(&cluster, 200);
    assert!(read(&cluster) == written);

    let partition = cluster.partition("t", 0).unwrap();
    let leader = cluster.leader("t", 0).unwrap();
    let mut replicas = partition["replicas"]
        .as_array()
        .unwrap()
        .iter()
        .map(|id| i32::try_from(id.as_i64().unwrap()).unwrap());
    let follower = cluster.node(replicas.find(|id| *id != leader).unwrap()).unwrap();
    follower.stop().unwrap();
    let directory = follower.data_directory().join("t-0");
    std::fs::remove_dir_all(&directory).unwrap();
    follower.start().unwrap();
    eventually(PATIENCE, "it has started again", || Ok(directory.join("tier-index").exists().then_some(())))
        .unwrap();
    cluster.await_in_sync("t", 2, PATIENCE).unwrap();
    assert!(!directory.join("00000000000000000000.log").exists(), "it has not copied what the store has");

    cluster.node(leader).unwrap().kill().unwrap();
    eventually(PATIENCE, "another leader", || {
        Ok((![-1, leader].contains(&cluster.leader("t", 0)?)).then_some(()))
    })
    .unwrap();
    written += &produce(&cluster, "second");
    await_local_start(&cluster, 600);
    assert!(read(&cluster) == written);
    eventually(PATIENCE, "the topic is deleted", || ok(&cluster, "topic delete t --yes").map(Some)).unwrap();
    eventually(PATIENCE, "its objects are deleted", || Ok((files(store.path()) == 0).then_some(()))).unwrap();
}

#[test]
fn old_records_are_found_by_time_and_go_when_tiered_storage_is_turned_off() {
    let store = tempfile::tempdir().unwrap();
    let cluster = start(1, store.path());
    cluster.create_topic("t", 1, 1, &TIERED).unwrap();
    let written = produce(&cluster, "first");
    let local_start = await_local_start(&cluster, 200);
    let first = ok(&cluster, "consume t --from 2001-01-01T00:00:00Z --count 1 --format %v\n").unwrap();
    assert!(written.starts_with(&first) && !first.is_empty());
    assert!(ok(&cluster, "topic describe t").unwrap().contains("LOCAL START"));

    let off = "topic alter t --set remote.storage.enable=false";
    assert!(ok(&cluster, off).is_err() && files(store.path()) > 0);
    ok(&cluster, &format!("{off} --set remote.log.delete.on.disable=true")).unwrap();
    // The deletion of the old objects may still be running.
    ok(&cluster, "topic alter t --set remote.storage.enable=true").unwrap();
    let second = produce(&cluster, "second");
    await_local_start(&cluster, 600);
    let kept: String = written.split_inclusive('\n').skip(usize::try_from(local_start).unwrap()).collect();
    assert!(read(&cluster) == kept + &second);
    let topic = std::fs::read_dir(store.path()).unwrap().next().unwrap().unwrap().path();
    eventually(PATIENCE, "the old objects are deleted", || Ok((!topic.join("0").exists()).then_some(())))
        .unwrap();
}

#[test]
fn a_check_names_the_records_whose_object_is_gone() {
    let store = tempfile::tempdir().unwrap();
    let cluster = start(1, store.path());
    assert_eq!(ok(&cluster, "tier status").unwrap(), "no topic uses tiered storage\n");
    cluster.create_topic("t", 1, 1, &TIERED).unwrap();
    produce(&cluster, "first");
    let local_start = await_local_start(&cluster, 200);
    let topic = |line| {
        serde_json::from_str::<serde_json::Value>(&ok(&cluster, line).unwrap()).unwrap()["topics"][0].clone()
    };
    assert!(topic("tier status -o json")["tiered_bytes"].as_i64().unwrap() > local_start * 10_000);
    assert_eq!(topic("tier check -o json")["objects"], files(store.path()));

    let folder = std::fs::read_dir(store.path()).unwrap().next().unwrap().unwrap().path().join("0/00000");
    let oldest = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    std::fs::remove_file(oldest).unwrap();
    let error = ok(&cluster, "tier check t").unwrap_err().to_string();
    assert!(error.contains("t-0, offsets 0 to ") && error.contains("the object is missing"), "{error}");
    let advice = error.split("'ottla ").nth(1).unwrap().split('\'').next().unwrap();
    ok(&cluster, &format!("{advice} --yes")).unwrap();
    assert_eq!(topic("tier check -o json")["unreadable_ranges"], 0);
    assert!(!read(&cluster).is_empty());
}
