//! `ottla server --adopt` with disks of Apache Kafka. Kafka 4.4 has written the metadata log, and the records are so old that
//! every default retention would delete them.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ottla_tests::{Cluster, eventually};
use ottla_wire::records::{BatchBuilder, BatchOptions};

const KAFKA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/commands/src/adopt/testdata");
pub(crate) const METADATA_LOG: &str = "__cluster_metadata-0";
/// Kept for ever, and for a year, by Kafka's settings.
const LEDGER: (&str, &str, i32) = ("ledger", "h39tFpxYSg6YbsfFTed0fQ", 1);
const ORDERS: (&str, &str, i32) = ("orders", "eKeA63rHR9mVtHZIg2jLGg", 4);
const OTHERS: [(&str, &str, i32); 2] =
    [("_schemas", "AI0syRuzSB6Dtq9W8APNQw", 1), ("later", "MG8jEK41QBuMvXsLdvW7Ww", 2)];
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
const RECORDS: usize = 10;
const DAY_MS: i64 = 86_400_000;

/// Files below a directory.
pub(crate) fn files(root: &Path) -> Vec<PathBuf> {
    let mut files = vec![root.to_owned()];
    let mut at = 0;
    while let Some(path) = files.get(at).cloned() {
        if path.is_dir() {
            files.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        at += 1;
    }
    files.sort();
    files
}

/// Ten records, 400 days old.
fn old_records() -> Vec<u8> {
    let now_ms = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
    let mut builder =
        BatchBuilder::new(BatchOptions { partition_leader_epoch: 0, ..BatchOptions::default() });
    for number in 0..RECORDS {
        let text = number.to_string();
        builder.add(now_ms - 400 * DAY_MS, Some(text.as_bytes()), Some(text.as_bytes()), &[]).unwrap();
    }
    builder.finish().unwrap().to_vec()
}

/// A node whose log directory is Kafka's; not started.
fn left_by_kafka() -> Cluster {
    let cluster = Cluster::prepare(1, &[("log.retention.check.interval.ms", "50")]).unwrap();
    let data = cluster.nodes[0].data_directory();
    std::fs::create_dir_all(data.join(METADATA_LOG)).unwrap();
    std::fs::copy(Path::new(KAFKA).join("meta.properties"), data.join("meta.properties")).unwrap();
    for entry in std::fs::read_dir(Path::new(KAFKA).join(METADATA_LOG)).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), data.join(METADATA_LOG).join(entry.file_name())).unwrap();
    }
    for (topic, id, partitions) in [LEDGER, ORDERS].into_iter().chain(OTHERS) {
        for partition in 0..partitions {
            let path = data.join(format!("{topic}-{partition}"));
            std::fs::create_dir(&path).unwrap();
            std::fs::write(path.join("partition.metadata"), format!("version: 0\ntopic_id: {id}\n")).unwrap();
            std::fs::write(path.join("00000000000000000000.log"), old_records()).unwrap();
        }
    }
    cluster
}

pub(crate) fn count(cluster: &Cluster, topic: &str) -> usize {
    let read = cluster.ottla(&["consume", topic, "--from", "beginning", "--exit-at-end", "--format", "%v\n"]);
    read.unwrap().ok().unwrap().stdout.lines().count()
}

fn status(cluster: &Cluster) -> (Option<i32>, String) {
    let status = cluster.ottla(&["cluster", "status"]).unwrap();
    (status.code, status.stdout)
}

#[test]
fn kafkas_settings_hold_from_the_first_moment() {
    let mut cluster = left_by_kafka();
    let data = cluster.nodes[0].data_directory();
    let before = files(&data);
    // Without being asked to, nothing is taken over and nothing is touched.
    cluster.nodes[0].start().unwrap();
    assert!(!cluster.nodes[0].wait(PATIENCE).unwrap().success());
    assert!(cluster.nodes[0].log().contains("ottla server --adopt"), "{}", cluster.nodes[0].log());
    assert_eq!(files(&data), before);

    cluster.nodes[0].set_arguments(&["--adopt"]);
    cluster.nodes[0].start().unwrap();
    cluster.await_brokers(1).unwrap();
    eventually(PATIENCE, "what is older than a year is gone", || {
        Ok((count(&cluster, "orders") == 0).then_some(()))
    })
    .unwrap();
    assert_eq!(count(&cluster, "ledger"), RECORDS);
    let (code, text) = status(&cluster);
    assert_eq!(code, Some(0), "{text}");
    let shown = cluster.ottla(&["user", "list"]).unwrap().ok().unwrap().stdout;
    assert!(shown.contains("alice") && !shown.contains("bob"), "{shown}");
    let log = cluster.nodes[0].log();
    assert!(log.contains("listener.name.sasl.ssl.truststore.password") && !log.contains("a-secret-password"));

    // The second start is one as any other, with the argument and without it.
    for arguments in [&["--adopt"][..], &[]] {
        cluster.nodes[0].stop().unwrap();
        cluster.nodes[0].set_arguments(arguments);
        cluster.nodes[0].start().unwrap();
        cluster.await_brokers(1).unwrap();
        assert_eq!(count(&cluster, "ledger"), RECORDS);
    }
    assert_eq!(cluster.nodes[0].log().matches("taking over Kafka's cluster").count(), 1);
}

#[test]
fn without_kafkas_settings_nothing_goes_until_somebody_has_confirmed_them() {
    let mut cluster = left_by_kafka();
    std::fs::remove_dir_all(cluster.nodes[0].data_directory().join(METADATA_LOG)).unwrap();
    cluster.nodes[0].set_arguments(&["--adopt"]);
    for _ in 0..2 {
        cluster.nodes[0].start().unwrap();
        cluster.await_brokers(1).unwrap();
        // Twenty times as long as it takes to look for old records.
        std::thread::sleep(Duration::from_secs(1));
        assert_eq!((count(&cluster, "ledger"), count(&cluster, "orders")), (RECORDS, 4 * RECORDS));
        let (code, text) = status(&cluster);
        assert!(
            code == Some(1) && text.contains("ottla config set --cluster ottla.cleanup.enable=true"),
            "{text}"
        );
        let file = cluster.nodes[0].directory().join("server.properties");
        let doctor = cluster.ottla(&["doctor", "--config", &file.display().to_string()]).unwrap();
        assert!(doctor.stdout.contains("ottla.cleanup.enable=false"), "{}", doctor.stdout);
        cluster.nodes[0].stop().unwrap();
    }
    assert_eq!(cluster.nodes[0].log().matches("no old records are deleted or compacted").count(), 2);

    cluster.nodes[0].start().unwrap();
    cluster.await_brokers(1).unwrap();
    cluster.ottla(&["topic", "alter", "ledger", "--set", "retention.ms=-1"]).unwrap().ok().unwrap();
    cluster.ottla(&["config", "set", "--cluster", "ottla.cleanup.enable=true"]).unwrap().ok().unwrap();
    eventually(PATIENCE, "what is older than a week is gone", || {
        Ok((count(&cluster, "orders") == 0).then_some(()))
    })
    .unwrap();
    assert_eq!((count(&cluster, "ledger"), status(&cluster).0), (RECORDS, Some(0)));
}

#[test]
fn a_new_cluster_names_the_controllers_that_it_waits_for() {
    let mut cluster = Cluster::prepare(3, &[("initial.broker.registration.timeout.ms", "2000")]).unwrap();
    // Node 2 is there before node 1 begins to wait, and stays longer. Otherwise it would be named too.
    cluster.rewrite(2, &[]).unwrap();
    cluster.nodes[1].start().unwrap();
    eventually(PATIENCE, "node 2 listens", || Ok(TcpStream::connect(cluster.nodes[1].grpc()).ok().map(drop)))
        .unwrap();
    cluster.nodes[0].start().unwrap();
    assert!(!cluster.nodes[0].wait(PATIENCE).unwrap().success());
    let missing = format!("Waiting for 3 at {}", cluster.nodes[2].grpc());
    let log = cluster.nodes[0].log();
    let last = log.lines().last().unwrap_or_default();
    assert!(
        last.contains("all 3 controllers in controller.quorum.voters") && last.contains(&missing),
        "{log}"
    );
}
