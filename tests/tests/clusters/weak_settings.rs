//! What `docs/guarantees.md` promises for `min.insync.replicas=1` and for `acks=1`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use ottla_tests::{Cluster, Connection, eventually, ottla};
use ottla_wire::error_code::ErrorCode;

const PATIENCE: Duration = Duration::from_secs(120);

fn cut_in_half(log: &Path) {
    let file = File::options().write(true).open(log.join("00000000000000000000.log")).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
}

fn remove(log: &Path) {
    fs::remove_dir_all(log).unwrap();
}

/// Writes one record with `acks=1` and one with `acks=all`, which shows that all replicas have both. Returns the leader.
fn write_both(cluster: &mut Cluster, round: usize) -> i32 {
    eventually(PATIENCE, "three replicas have the records", || {
        cluster.await_in_sync("t", 3, PATIENCE)?;
        let leader = cluster.leader("t", 0)?;
        let mut connection = Connection::open(&cluster.node(leader)?.kafka(), PATIENCE)?;
        for acks in [1, -1] {
            let error = connection.produce("t", 0, acks, &format!("{round}/{acks}"))?.error;
            ensure!(error == ErrorCode::None, "{error:?}");
        }
        cluster.await_in_sync("t", 3, PATIENCE)?;
        Ok(Some(leader))
    })
    .unwrap()
}

#[test]
fn records_that_another_replica_has_survive_the_leaders_disk() {
    type Loss = fn(&Path);
    let rounds: [(bool, Loss); 5] =
        [(false, |_| ()), (false, cut_in_half), (false, remove), (true, |_| ()), (true, cut_in_half)];
    let mut cluster = Cluster::start(3, &[]).unwrap();
    cluster.create_topic("t", 1, 3, &["min.insync.replicas=1"]).unwrap();
    for (round, (kills_all, lose)) in rounds.into_iter().enumerate() {
        let leader = write_both(&mut cluster, round);
        let killed: Vec<i32> = (1..=3).filter(|id| kills_all || *id == leader).collect();
        for id in &killed {
            cluster.node(*id).unwrap().kill().unwrap();
        }
        lose(&cluster.node(leader).unwrap().data_directory().join("t-0"));
        for id in &killed {
            cluster.node(*id).unwrap().start().unwrap();
        }
        cluster.await_brokers(3).unwrap();
    }
    write_both(&mut cluster, rounds.len());
    let read = cluster.ottla(&["consume", "t", "--from", "beginning", "--exit-at-end", "--format", "%v\n"]);
    let read = read.unwrap().ok().unwrap().stdout;
    for value in (0..rounds.len()).flat_map(|round| [format!("{round}/1"), format!("{round}/-1")]) {
        assert!(read.lines().any(|line| line == value), "{value} is lost:\n{read}");
    }
}

/// How many topics have had a partition with this field in the metadata log. Only a dump shows that, and it refuses the directory of a
/// running node, so it gets a copy.
fn topics_with(data: &Path, field: &str) -> anyhow::Result<usize> {
    let copy = tempfile::tempdir()?;
    let copied =
        Command::new("cp").arg("-R").arg(data.join("__cluster_metadata")).arg(copy.path()).output()?;
    ensure!(copied.status.success(), "{copied:?}");
    let dump = ottla(&["metadata", "dump", &copy.path().display().to_string()], b"")?.ok()?.stdout;
    // A partition can have several records. Each begins with the ID of the topic.
    let topics: BTreeSet<&str> = dump
        .lines()
        .filter(|line| line.contains(field))
        .filter_map(|line| line.split(", partition: ").next())
        .collect();
    Ok(topics.len())
}

#[test]
fn an_only_replica_goes_on_after_a_power_failure_but_waits_for_files_that_are_missing() {
    const DATA_FILE: &str = "00000000000000000000.log";
    let mut cluster = Cluster::start(1, &[]).unwrap();
    for topic in ["emptied", "without-file", "without-directory"] {
        cluster.create_topic(topic, 1, 1, &[]).unwrap();
        eventually(PATIENCE, "the topic takes a record", || {
            let mut connection = Connection::open(&cluster.node(1)?.kafka(), PATIENCE)?;
            Ok((connection.produce(topic, 0, -1, "value")?.error == ErrorCode::None).then_some(()))
        })
        .unwrap();
    }
    // The broker tells the controller in the background that the partitions have records.
    let node = cluster.node(1).unwrap();
    let data = node.data_directory();
    eventually(PATIENCE, "the controller knows that the three topics have records", || {
        Ok((topics_with(&data, "has_records: true")? == 3).then_some(()))
    })
    .unwrap();
    node.kill().unwrap();
    File::create(data.join("emptied-0").join(DATA_FILE)).unwrap();
    fs::remove_file(data.join("without-file-0").join(DATA_FILE)).unwrap();
    remove(&data.join("without-directory-0"));
    let address = node.kafka();
    let produce = |topic: &str| {
        anyhow::Ok(
            Connection::open(&address, PATIENCE)?.produce(topic, 0, -1, "next")?.error == ErrorCode::None,
        )
    };
    let await_leader = |topic: &str| {
        eventually(PATIENCE, "the partition has a leader", || Ok(produce(topic)?.then_some(()))).unwrap();
    };
    let node = cluster.node(1).unwrap();
    node.start().unwrap();
    await_leader("emptied");
    eventually(PATIENCE, "the controller knows that two replicas have lost their records", || {
        Ok((topics_with(&data, "is_whole: false")? == 2).then_some(()))
    })
    .unwrap();
    assert!(!produce("without-file").unwrap() && !produce("without-directory").unwrap());

    // After another crash, their new logs look as if they had never been flushed.
    node.kill().unwrap();
    node.start().unwrap();
    await_leader("emptied");
    assert!(!produce("without-file").unwrap() && !produce("without-directory").unwrap());

    // One unclean election is enough, also if the node restarts before the next record.
    let elect = ["partition", "elect", "without-file:0", "--unclean"];
    cluster.ottla(&elect).unwrap().ok().unwrap();
    let node = cluster.node(1).unwrap();
    node.stop().unwrap();
    node.start().unwrap();
    await_leader("without-file");
    assert!(!produce("without-directory").unwrap());
}
