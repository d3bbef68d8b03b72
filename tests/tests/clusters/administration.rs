//! Adds and removes partitions and brokers with the command line on real processes. No record may be lost.

use std::time::Duration;

use ottla_tests::{Cluster, eventually};
use serde_json::Value;

fn run(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.ottla(arguments).unwrap().ok().unwrap().stdout
}

fn json(cluster: &Cluster, arguments: &[&str]) -> Value {
    let arguments: Vec<&str> = arguments.iter().copied().chain(["--output", "json"]).collect();
    cluster.ottla(&arguments).unwrap().ok().unwrap().json().unwrap()
}

fn produce(cluster: &Cluster, prefix: &str) -> Vec<String> {
    let values: Vec<String> = (0..200).map(|n| format!("{prefix}-{n}")).collect();
    let input = values.join("\n") + "\n";
    cluster.ottla_with_input(&["produce", "t", "-"], input.as_bytes()).unwrap().ok().unwrap();
    values
}

fn values(cluster: &Cluster) -> Vec<String> {
    let read = run(cluster, &["consume", "t", "--from", "beginning", "--exit-at-end", "--format", "%v\n"]);
    let mut values: Vec<String> = read.lines().map(str::to_owned).collect();
    values.sort();
    values
}

fn holders(cluster: &Cluster) -> Vec<i64> {
    let partitions = json(cluster, &["partition", "list", "t"]);
    let replicas = partitions["partitions"].as_array().unwrap().iter();
    let replicas = replicas.flat_map(|partition| partition["replicas"].as_array().unwrap().clone());
    let mut ids: Vec<i64> = replicas.map(|id| id.as_i64().unwrap()).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}

fn sorted(one: i32, other: i32) -> [i64; 2] {
    [one.min(other).into(), one.max(other).into()]
}

/// Three brokers become two: what the third holds leaves it, and then it is forgotten.
#[test]
fn a_broker_is_drained_and_decommissioned() {
    // A short lease, but one that outlasts a stall of a few seconds.
    let leases = [("broker.session.timeout.ms", "6000"), ("broker.heartbeat.interval.ms", "500")];
    let mut cluster = Cluster::start(3, &leases).unwrap();
    cluster.create_topic("t", 6, 2, &[]).unwrap();
    let mut expected = produce(&cluster, "before");
    assert_eq!(holders(&cluster), [1, 2, 3]);
    run(&cluster, &["broker", "drain", "3", "--watch"]);
    assert_eq!(holders(&cluster), [1, 2]);
    let states = || {
        let list = json(&cluster, &["broker", "list"]);
        list["brokers"].as_array().unwrap().iter().map(|broker| broker["state"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(states(), ["running", "running", "cordoned"]);
    run(&cluster, &["broker", "undrain", "3"]);
    eventually(Duration::from_secs(10), "it takes replicas again", || {
        Ok((states()[2] == "running").then_some(()))
    })
    .unwrap();
    run(&cluster, &["broker", "drain", "3", "--watch"]);
    cluster.create_topic("later", 4, 2, &[]).unwrap();
    assert_eq!(json(&cluster, &["broker", "list"])["brokers"][2]["replicas"], 0, "nothing new comes to it");
    let refused = cluster.ottla(&["broker", "decommission", "3"]).unwrap();
    assert!(refused.stderr.contains("its node is still running"), "{}", refused.stderr);
    cluster.node(3).unwrap().stop().unwrap();
    eventually(Duration::from_secs(30), "the broker is forgotten", || {
        Ok(cluster.ottla(&["broker", "decommission", "3"])?.ok().ok())
    })
    .unwrap();
    assert_eq!(json(&cluster, &["broker", "list"])["brokers"].as_array().unwrap().len(), 2);
    expected.extend(produce(&cluster, "after"));
    expected.sort();
    assert_eq!(values(&cluster), expected);

    // The next broker with this id starts like any other.
    cluster.node(3).unwrap().start().unwrap();
    eventually(Duration::from_secs(30), "a broker of the same number takes replicas", || {
        let list = json(&cluster, &["broker", "list"]);
        Ok(list["brokers"]
            .as_array()
            .unwrap()
            .iter()
            .any(|one| one["id"] == 3 && one["state"] == "running")
            .then_some(()))
    })
    .unwrap();
    cluster.create_topic("wide", 1, 3, &[]).unwrap();
}

/// A partition goes where it is told to, leadership when it is told to, and a throttle leaves nothing behind.
#[test]
fn a_partition_moves_and_leadership_follows_on_request() {
    let cluster = Cluster::start(3, &[]).unwrap();
    cluster.create_topic("t", 1, 2, &[]).unwrap();
    let mut expected = produce(&cluster, "v");
    expected.sort();
    let old = cluster.leader("t", 0).unwrap();
    let new = (1..=3).find(|id| {
        let replicas = cluster.partition("t", 0).unwrap()["replicas"].as_array().unwrap().clone();
        !replicas.contains(&Value::from(*id))
    });
    let to = format!("{},{old}", new.unwrap());
    run(&cluster, &["partition", "move", "t", "--to", &to, "--throttle", "10MB", "--watch"]);
    assert_eq!(holders(&cluster), sorted(old, new.unwrap()));
    let configs = json(&cluster, &["topic", "describe", "t"])["topics"][0]["configs"].clone();
    assert_eq!(configs, serde_json::json!({}), "the throttle is lifted");
    run(&cluster, &["partition", "elect", "t:0"]);
    assert_eq!(Some(cluster.leader("t", 0).unwrap()), new);
    assert_eq!(values(&cluster), expected);
    // What a command leaves behind if it dies while it watches.
    run(&cluster, &["topic", "alter", "t", "--set", "leader.replication.throttled.replicas=*"]);
    let refused = cluster.ottla(&["partition", "move", "t:0", "--cancel"]).unwrap();
    assert!(refused.stderr.contains("no reassignment is in progress"), "{}", refused.stderr);
    let configs = json(&cluster, &["topic", "describe", "t"])["topics"][0]["configs"].clone();
    assert_eq!(configs, serde_json::json!({}), "--cancel lifts the throttle too");
}

#[test]
fn a_throttle_stays_until_the_last_move_of_its_topic_ends() {
    let mut cluster = Cluster::start(3, &[]).unwrap();
    cluster.create_topic("t", 2, 1, &[]).unwrap();
    run(&cluster, &["partition", "move", "t", "--to", "1", "--watch"]);
    // A move to this broker cannot end.
    cluster.node(3).unwrap().stop().unwrap();
    run(&cluster, &["partition", "move", "t:0", "--to", "1,3"]);
    run(&cluster, &["partition", "move", "t:1", "--to", "2", "--throttle", "10MB", "--watch"]);
    let configs = || json(&cluster, &["topic", "describe", "t"])["topics"][0]["configs"].clone();
    assert_ne!(configs(), serde_json::json!({}));
    run(&cluster, &["partition", "move", "t:0", "--cancel"]);
    assert_eq!(configs(), serde_json::json!({}));
}

#[test]
fn a_follower_catches_up_at_once_when_its_topic_is_no_longer_throttled() {
    const LIST: &str = "follower.replication.throttled.replicas";
    let cluster = Cluster::start(3, &[("replica.fetch.max.bytes", "1000")]).unwrap();
    cluster.create_topic("t", 1, 1, &[]).unwrap();
    run(&cluster, &["partition", "move", "t", "--to", "1", "--watch"]);
    for prefix in ["a", "b", "c"] {
        produce(&cluster, prefix);
    }
    run(&cluster, &["config", "set", "--broker", "2", "follower.replication.throttled.rate=1"]);
    run(&cluster, &["topic", "alter", "t", "--set", &format!("{LIST}=*")]);
    run(&cluster, &["partition", "move", "t", "--to", "2"]);
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(holders(&cluster), [1, 2]);
    run(&cluster, &["topic", "alter", "t", "--unset", LIST]);
    eventually(Duration::from_secs(30), "the move ends", || Ok((holders(&cluster) == [2]).then_some(())))
        .unwrap();
}

/// Features go down and up, and not where they cannot.
#[test]
fn features_change_by_command() {
    let cluster = Cluster::start(1, &[]).unwrap();
    let level = |name: &str| {
        let features = json(&cluster, &["feature", "list"]);
        let found = features["features"].as_array().unwrap().iter().find(|one| one["name"] == name).cloned();
        found.unwrap()["level"].as_i64().unwrap()
    };
    let before = level("transaction.version");
    run(&cluster, &["feature", "downgrade", "transaction.version", "1", "--dry-run"]);
    assert_eq!(level("transaction.version"), before);
    run(&cluster, &["feature", "downgrade", "transaction.version", "1"]);
    assert_eq!(level("transaction.version"), 1);
    run(&cluster, &["feature", "upgrade", "transaction.version", "2"]);
    assert_eq!(level("transaction.version"), 2);
    assert!(cluster.ottla(&["feature", "upgrade", "transaction.version", "9"]).unwrap().ok().is_err());
    assert!(cluster.ottla(&["feature", "downgrade", "metadata.version", "7"]).unwrap().ok().is_err());
}

#[test]
fn a_broker_checks_its_new_settings_whichever_node_is_asked() {
    let cluster = Cluster::start(2, &[]).unwrap();
    let server = cluster.nodes[0].grpc();
    for broker in ["1", "2"] {
        let words = ["--server", &server, "config", "set", "cordoned.log.dirs=/no/such", "--broker", broker];
        let refused = ottla_tests::ottla(&words, b"").unwrap();
        assert!(refused.stderr.contains("/no/such is not one of log.dirs"), "{broker}: {}", refused.stderr);
    }
}
