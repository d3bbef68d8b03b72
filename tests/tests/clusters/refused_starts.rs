//! When a node refuses to start, for any reason, its disks must not change by a single byte.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_tests::{Cluster, Node};

const PATIENCE: Duration = Duration::from_secs(60);
const RECORDS: &str = "one\ntwo\nthree\n";

/// Every file below a directory with its content, and every directory. Only what a lock says of the last process that had it is left out.
fn snapshot(root: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut open = vec![root.to_owned()];
    while let Some(path) = open.pop() {
        if path.is_symlink() || !path.is_dir() {
            if !path.ends_with(".lock") {
                found.insert(path.clone(), std::fs::read(&path).ok());
            }
            continue;
        }
        open.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        found.insert(path, None);
    }
    found
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Starts a node, which must refuse, say why, and have changed nothing below `root`.
fn assert_refused(node: &mut Node, root: &Path, why: &str) {
    let before = snapshot(root);
    let logged = node.log().len();
    node.start().unwrap();
    let status = node.wait(PATIENCE).unwrap();
    let log = node.log().split_off(logged);
    assert!(!status.success() && log.contains(why), "not refused with '{why}':\n{log}");
    let after = snapshot(root);
    let changed: Vec<_> =
        before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path)).collect();
    assert!(changed.is_empty(), "refused with '{why}', and changed {changed:#?}\n{log}");
}

fn write(cluster: &Cluster) {
    cluster.create_topic("orders", 3, 1, &[]).unwrap();
    cluster.ottla_with_input(&["produce", "orders"], RECORDS.as_bytes()).unwrap().ok().unwrap();
}

fn assert_records(cluster: &Cluster) {
    let arguments = ["consume", "orders", "--from", "beginning", "--exit-at-end", "--format", "%v\n"];
    let read = cluster.ottla(&arguments).unwrap().ok().unwrap().stdout;
    let mut read: Vec<&str> = read.lines().collect();
    let mut expected: Vec<&str> = RECORDS.lines().collect();
    read.sort_unstable();
    expected.sort_unstable();
    assert_eq!(read, expected, "{}", cluster.logs());
}

#[test]
fn a_node_that_is_set_up_wrongly_changes_nothing() {
    let mut cluster = Cluster::start(1, &[]).unwrap();
    write(&cluster);
    assert!(cluster.nodes[0].stop().unwrap().success());
    let root = cluster.nodes[0].directory().join("data");
    let other = root.with_file_name("other");
    let both = |first: &Path, second: &Path| format!("{},{}", first.display(), second.display());
    let voters = format!("2@{}", cluster.nodes[0].grpc());
    let mut refuse = |properties: &[(&str, &str)], why: &str| {
        cluster.rewrite(1, properties).unwrap();
        assert_refused(&mut cluster.nodes[0], &root, why);
    };

    refuse(&[("node.id", "2"), ("controller.quorum.voters", &voters)], "belongs to node 1");
    refuse(&[("cordoned.log.dirs", "/no/such")], "/no/such is not one of log.dirs");
    let tls = [
        ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:SSL"),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", "/no/such.pem"),
    ];
    refuse(&tls, "/no/such.pem");
    std::fs::create_dir(&other).unwrap();
    let hint = format!("set metadata.log.dir={}", root.display());
    refuse(&[("log.dirs", &both(&other, &root))], &hint);
    std::fs::remove_dir_all(&other).unwrap();
    std::os::unix::fs::symlink(&root, &other).unwrap();
    refuse(&[("log.dirs", &both(&root, &other))], "are the same directory");
    std::fs::remove_file(&other).unwrap();
    copy(&root, &other);
    refuse(&[("log.dirs", &both(&root, &other))], "is a copy of");
    std::fs::remove_file(other.join("meta.properties")).unwrap();
    refuse(&[("log.dirs", &both(&root, &other))], "no meta.properties file");
    std::fs::remove_dir_all(&other).unwrap();

    let taken = TcpListener::bind(cluster.nodes[0].kafka()).unwrap();
    cluster.rewrite(1, &[]).unwrap();
    assert_refused(&mut cluster.nodes[0], &root, "cannot listen on");
    drop(taken);

    // A new node leaves nothing that would be in the way of the next start.
    let new = root.with_file_name("new");
    std::fs::create_dir(&new).unwrap();
    let mut properties = tls.to_vec();
    let path = new.display().to_string();
    properties.push(("log.dirs", &path));
    cluster.rewrite(1, &properties).unwrap();
    assert_refused(&mut cluster.nodes[0], &new, "/no/such.pem");

    cluster.rewrite(1, &[]).unwrap();
    cluster.nodes[0].start().unwrap();
    cluster.await_brokers(1).unwrap();
    assert_records(&cluster);
}

/// Node 1 is the controller, the others are brokers.
fn with_roles(nodes: usize) -> Cluster {
    let cluster = Cluster::prepare(nodes, &[]).unwrap();
    for node in &cluster.nodes {
        cluster.rewrite(node.id, &roles(node, &cluster.nodes[0]).each_ref().map(pair)).unwrap();
    }
    cluster
}

fn pair<'a>((name, value): &'a (&'static str, String)) -> (&'static str, &'a str) {
    (name, value)
}

fn roles(node: &Node, controller: &Node) -> [(&'static str, String); 3] {
    let (role, listeners) = if node.id == 1 {
        ("controller", format!("CONTROLLER://{}", node.grpc()))
    } else {
        ("broker", format!("PLAINTEXT://{},CONTROLLER://{}", node.kafka(), node.grpc()))
    };
    [
        ("process.roles", role.to_owned()),
        ("listeners", listeners),
        ("controller.quorum.voters", format!("1@{}", controller.grpc())),
    ]
}

#[test]
fn a_node_that_the_cluster_refuses_changes_nothing() {
    let (mut own, mut other) = (with_roles(3), with_roles(1));
    own.nodes[0].start().unwrap();
    own.nodes[1].start().unwrap();
    own.await_brokers(1).unwrap();
    write(&own);
    assert!(own.nodes[1].stop().unwrap().success());
    let data = own.nodes[1].data_directory();
    assert!(data.join(".kafka_cleanshutdown").exists());

    // The controllers are another cluster's.
    other.nodes[0].start().unwrap();
    let elsewhere = roles(&own.nodes[1], &other.nodes[0]);
    own.rewrite(2, &elsewhere.each_ref().map(pair)).unwrap();
    assert_refused(&mut own.nodes[1], &data, "the broker's disk belongs to cluster");

    // So are the other voters of a controller.
    assert!(own.nodes[0].stop().unwrap().success());
    let mut mixed = roles(&own.nodes[0], &own.nodes[0]);
    mixed[2].1 = format!("1@{},2@{}", own.nodes[0].grpc(), other.nodes[0].grpc());
    own.rewrite(1, &mixed.each_ref().map(pair)).unwrap();
    let metadata = own.nodes[0].data_directory();
    assert_refused(&mut own.nodes[0], &metadata, "belongs to cluster");
    drop(other);

    // The disks were copied to another machine, and the node runs on the first one.
    for at in [0, 1] {
        let as_before = roles(&own.nodes[at], &own.nodes[0]);
        own.rewrite(own.nodes[at].id, &as_before.each_ref().map(pair)).unwrap();
    }
    let twin = own.nodes[2].data_directory();
    copy(&data, &twin);
    let mut properties = roles(&own.nodes[2], &own.nodes[0]).to_vec();
    properties.push(("node.id", "2".to_owned()));
    // Only the twin is to give up soon. The others may have to wait for a controller that starts slowly.
    properties.push(("initial.broker.registration.timeout.ms", "3000".to_owned()));
    own.rewrite(3, &properties.iter().map(pair).collect::<Vec<_>>()).unwrap();
    own.nodes[0].start().unwrap();
    own.nodes[1].start().unwrap();
    own.await_brokers(1).unwrap();
    assert_refused(&mut own.nodes[2], &twin, "another process is running as broker 2");
    // It says once where the other one is, and then waits quietly.
    let (log, other) = (own.nodes[2].log(), own.nodes[1].kafka());
    let waits: Vec<&str> = log.lines().filter(|line| line.contains("this process waits up to")).collect();
    assert!(waits.len() == 1 && waits[0].contains(&other), "{log}");
    assert_records(&own);
}
