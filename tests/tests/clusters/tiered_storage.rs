//! Tiered storage on real processes, with a folder as the store.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_tests::{Cluster, curl, eventually};

const PATIENCE: Duration = Duration::from_secs(60);
const TIERED: [&str; 3] = ["remote.storage.enable=true", "local.retention.bytes=1", "segment.bytes=1048576"];
const OFTEN: (&str, &str) = ("ottla.tier.upload.interval.ms", "300");
const READ: &str = "consume t --from beginning --exit-at-end --format %v\n";

fn start(nodes: usize, store: &Path) -> Cluster {
    start_with(nodes, store, &[])
}

fn start_with(nodes: usize, store: &Path, more: &[(&str, &str)]) -> Cluster {
    let url = format!("file://{}", store.display());
    let settings = [
        ("remote.log.storage.system.enable", "true"),
        ("ottla.tier.url", url.as_str()),
        ("remote.log.manager.task.interval.ms", "200"),
        ("log.retention.check.interval.ms", "200"),
    ];
    Cluster::start(nodes, &[&settings, more].concat()).unwrap()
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
    ok(cluster, READ).unwrap()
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

/// The entries of a folder in the store, without the notes of clusters.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name() != "owner" && entry.file_name() != "cluster")
        .map(|entry| entry.path())
}

fn files(directory: &Path) -> usize {
    entries(directory).map(|entry| if entry.is_dir() { files(&entry) } else { 1 }).sum()
}

/// Waits until a recovery would find these topics, with these ends of their partition 0.
fn await_found(cluster: &Cluster, expected: &[(&str, i64)]) {
    await_output(cluster, "tier recover --dry-run -o json", |found| {
        let found: serde_json::Value = serde_json::from_str(found).unwrap();
        let topics = found["topics"].as_array().unwrap().iter();
        topics
            .map(|topic| {
                (topic["name"].as_str().unwrap(), topic["partitions"][0]["end_offset"].as_i64().unwrap())
            })
            .eq(expected.iter().copied())
    });
}

fn await_output(cluster: &Cluster, line: &str, is_right: impl Fn(&str) -> bool) {
    eventually(PATIENCE, line, || {
        let output = ok(cluster, line)?;
        ensure!(is_right(&output), "{}", &output[..output.len().min(2_000)]);
        Ok(Some(()))
    })
    .unwrap();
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
    let topic = entries(store.path()).next().unwrap();
    eventually(PATIENCE, "the old objects are deleted", || Ok((!topic.join("0").exists()).then_some(())))
        .unwrap();
}

#[test]
fn the_console_waits_for_old_records_and_says_if_it_cannot_read_them() {
    let store = tempfile::tempdir().unwrap();
    let cluster = start(1, store.path());
    cluster.create_topic("t", 1, 1, &TIERED).unwrap();
    produce(&cluster, "first");
    let last_tiered = await_local_start(&cluster, 200) - 1;
    let folder = entries(store.path()).next().unwrap().join("0/00000");
    let oldest = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    std::fs::remove_file(oldest).unwrap();
    // On a busy machine, a request can run out of time. It then says so.
    let get = |query: &str| {
        let url = format!("http://{}/api/v1/topics/t/messages?partition=0&{query}", cluster.nodes[0].http());
        eventually(PATIENCE, query, || {
            let answer = curl(&url, &[])?;
            let body = answer.json()?;
            Ok((body["exhausted"] != true).then_some((answer.status, body)))
        })
        .unwrap()
    };
    let (_, found) = get(&format!("from=offset&offset={last_tiered}&limit=1"));
    assert_eq!(found["messages"][0]["offset"], last_tiered, "{found}");
    for query in ["from=oldest", "from=time&time=1", "from=before&offset=1"] {
        let (status, body) = get(query);
        assert!(status == 503 && body.to_string().contains("tiered storage"), "{query}: {body}");
    }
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

    let folder = entries(store.path()).next().unwrap().join("0/00000");
    let oldest = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    std::fs::remove_file(oldest).unwrap();
    let error = ok(&cluster, "tier check t").unwrap_err().to_string();
    assert!(error.contains("t-0, offsets 0 to ") && error.contains("the object is missing"), "{error}");
    let advice = error.split("'ottla ").nth(1).unwrap().split('\'').next().unwrap();
    ok(&cluster, &format!("{advice} --yes")).unwrap();
    assert_eq!(topic("tier check -o json")["unreadable_ranges"], 0);
    assert!(!read(&cluster).is_empty());
}

#[test]
fn a_new_cluster_takes_the_place_of_a_lost_one_and_can_be_lost_too() {
    let store = tempfile::tempdir().unwrap();
    let authorizer = [
        OFTEN,
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ];
    let mut old = start_with(3, store.path(), &authorizer);
    old.create_topic("t", 1, 3, &TIERED).unwrap();
    old.create_topic("plain", 1, 3, &[]).unwrap();
    ok(&old, "acl add --principal User:alice --operation read --topic t").unwrap();
    ok(&old, "quota set --user alice producer_byte_rate=123456").unwrap();
    old.ottla_with_input(&["schema", "register", "t-value", "-"], b"\"string\"").unwrap().ok().unwrap();
    let mut written = produce(&old, "first");
    ok(&old, "group reset readers --topic t --to 123 --execute").unwrap();

    for (lost_topics, end_offset) in [(serde_json::json!(["plain"]), 400), (serde_json::json!([]), 800)] {
        let mut new = start_with(3, store.path(), &authorizer);
        await_output(&new, "cluster status", |status| status.contains("belongs to cluster"));
        await_output(&new, "tier recover --dry-run -o json", |found| {
            let found: serde_json::Value = serde_json::from_str(found).unwrap();
            let counts =
                ["groups", "acls", "quotas", "schema_records"].map(|name| found[name].as_u64() > Some(0));
            let is_newest = found["lost_topics"] == lost_topics;
            found["topics"][0]["partitions"][0]["end_offset"] == end_offset
                && counts == [true; 4]
                && is_newest
        });
        for id in 1..=3 {
            old.node(id).unwrap().kill().unwrap();
        }
        ok(&new, "tier recover --yes").unwrap();
        await_output(&new, READ, |records| records == written);
        for (line, expected) in [
            ("acl list", "User:alice"),
            ("quota list", "123456"),
            ("schema get t-value", "string"),
            ("group describe readers", "123"),
            ("topic describe t", "segment.bytes=1048576"),
        ] {
            await_output(&new, line, |output| output.contains(expected));
        }
        written += &produce(&new, "next");
        ok(&new, "tier recover --yes").expect("it can be repeated");
        new.await_in_sync("t", 3, PATIENCE).unwrap();
        let leader = new.leader("t", 0).unwrap();
        new.node(leader).unwrap().stop().unwrap();
        await_output(&new, READ, |records| records == written);
        new.node(leader).unwrap().start().unwrap();
        await_output(&new, "tier check", |_| true);
        old = new;
    }
}

#[test]
fn a_replaced_cluster_that_still_runs_changes_nothing() {
    let store = tempfile::tempdir().unwrap();
    let old = start_with(1, store.path(), &[OFTEN]);
    old.create_topic("t", 1, 1, &TIERED).unwrap();
    let written = produce(&old, "first");
    let mut new = start_with(1, store.path(), &[OFTEN]);
    await_found(&new, &[("t", 400)]);
    ok(&new, "tier recover --yes").unwrap();
    produce(&old, "late");
    // Unless it has noticed already, it uploads segments with other records than the new cluster will have there.
    eventually(PATIENCE, "a late upload", || {
        let has_uploaded = old.partition("t", 0)?["tier"]["tiered_offset"].as_i64() > Some(600);
        Ok((has_uploaded || ok(&old, "cluster status")?.contains("belongs to cluster")).then_some(()))
    })
    .unwrap();
    ok(&old, "topic delete t --yes").unwrap();
    await_output(&old, "cluster status", |status| status.contains("belongs to cluster"));
    new.ottla_with_input(&["produce", "t", "-"], b"second\n").unwrap().ok().unwrap();
    let written = written + "second\n";
    await_output(&new, READ, |records| records == written);

    let next = start_with(1, store.path(), &[OFTEN]);
    await_found(&next, &[("t", 401)]);
    new.node(1).unwrap().kill().unwrap();
    ok(&next, "tier recover --yes").unwrap();
    await_output(&next, READ, |records| records == written);
}

#[test]
fn topics_wait_in_the_store_until_some_cluster_recovers_them() {
    let store = tempfile::tempdir().unwrap();
    let mut first = start_with(1, store.path(), &[OFTEN]);
    for topic in ["early", "t"] {
        first.create_topic(topic, 1, 1, &TIERED).unwrap();
    }
    let written = produce(&first, "first");
    let mut second = start_with(1, store.path(), &[OFTEN]);
    await_found(&second, &[("early", 0), ("t", 400)]);
    first.node(1).unwrap().kill().unwrap();
    // A copy of the store may lack it.
    std::fs::remove_dir_all(store.path().join("owner")).unwrap();
    ok(&second, "tier recover --topic early --yes").unwrap();
    ok(&second, "topic delete early --yes").unwrap();
    await_found(&second, &[("t", 400)]);

    let third = start_with(1, store.path(), &[OFTEN]);
    await_found(&third, &[("t", 400)]);
    second.node(1).unwrap().kill().unwrap();
    ok(&third, "tier recover --yes").unwrap();
    await_output(&third, READ, |records| records == written);
}

#[test]
fn a_read_only_cluster_follows_the_store_and_takes_no_records() {
    let store = tempfile::tempdir().unwrap();
    let owner = start_with(1, store.path(), &[OFTEN]);
    let reader = start_with(1, store.path(), &[("ottla.tier.read.only", "true")]);
    owner.create_topic("t", 1, 1, &TIERED).unwrap();
    let mut written = String::new();
    for name in ["first", "second"] {
        written += &produce(&owner, name);
        await_output(&reader, READ, |records| records == written);
    }
    let refused = reader.ottla_with_input(&["produce", "t", "-"], b"new\n").unwrap().ok().unwrap_err();
    assert!(refused.to_string().contains("read"), "{refused}");
    assert!(ok(&reader, "topic trim t --partition 0 --before-offset 5 --yes").is_err());
    ok(&owner, "topic delete t --yes").unwrap();
    await_output(&reader, "topic list -o json", |topics| !topics.contains("\"t\""));
}
