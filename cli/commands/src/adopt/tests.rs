//! Uses a metadata log that Apache Kafka 4.4 has written (`testdata/`), complete and damaged, and directories without one.

use std::collections::BTreeSet;

use ottla_metadata::config::CLEANUP_ENABLE;
use ottla_metadata::image::{LogIndex, MetadataImage};
use ottla_proto::metadata::ResourceType;
use ottla_wire::encode::Encoder;
use ottla_wire::records::{BatchBuilder, BatchOptions};

use super::one_node::{FIRST_PRODUCER_ID, without_settings};
use super::progress::{end, undo, was_cut_short};
use super::*;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/adopt/testdata");
/// Topics of the fixture, as `partition.metadata` names them, and how many partitions they have.
const TOPICS: [(&str, &str, i32); 4] = [
    ("ledger", "h39tFpxYSg6YbsfFTed0fQ", 1),
    ("_schemas", "AI0syRuzSB6Dtq9W8APNQw", 1),
    ("orders", "eKeA63rHR9mVtHZIg2jLGg", 4),
    ("later", "MG8jEK41QBuMvXsLdvW7Ww", 2),
];
const LAST_SEGMENT: &str = "__cluster_metadata-0/00000000000000000081.log";

/// A copy of the node's log directory.
struct Disk(tempfile::TempDir);

impl Disk {
    fn new() -> Self {
        let disk = Self(tempfile::tempdir().unwrap());
        let log = Path::new(FIXTURE).join("__cluster_metadata-0");
        std::fs::create_dir(disk.path("__cluster_metadata-0")).unwrap();
        for entry in std::fs::read_dir(log).unwrap() {
            let entry = entry.unwrap();
            std::fs::copy(entry.path(), disk.path("__cluster_metadata-0").join(entry.file_name())).unwrap();
        }
        std::fs::copy(Path::new(FIXTURE).join("meta.properties"), disk.path("meta.properties")).unwrap();
        for (topic, id, partitions) in TOPICS {
            (0..partitions).for_each(|partition| disk.partition(&format!("{topic}-{partition}"), id));
        }
        disk
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn partition(&self, name: &str, id: &str) {
        let path = self.path(name);
        std::fs::create_dir(&path).unwrap();
        std::fs::write(path.join("partition.metadata"), format!("version: 0\ntopic_id: {id}\n")).unwrap();
        std::fs::write(path.join("leader-epoch-checkpoint"), "0\n2\n0 0\n7 20\n").unwrap();
    }

    fn config(&self, set: &[(&str, &str)]) -> NodeConfig {
        let is_dynamic = set.iter().any(|(name, _)| *name == "controller.quorum.bootstrap.servers");
        let voters = if is_dynamic { "" } else { "controller.quorum.voters=1@127.0.0.1:9093" };
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\n\
             controller.listener.names=CONTROLLER\n{voters}\nlog.dirs={}\n",
            self.0.path().display()
        );
        let set: Vec<_> = set.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
        let (config, findings) = NodeConfig::load(&text, [], &set);
        config.unwrap_or_else(|| panic!("{findings:?}"))
    }

    fn adopt(&self, set: &[(&str, &str)]) -> Result<MetadataImage, String> {
        let mut beginning = Beginning::default();
        beginning.adopt(&self.config(set)).map_err(|error| crate::failure::messages(&error).join("\n"))?;
        assert_eq!(beginning.cluster_id.as_deref(), Some("MkU3OEVBNTcwNTJENDM2Qg"));
        Ok(MetadataImage::default().apply(LogIndex(1), &beginning.records).unwrap().0)
    }

    fn change(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = std::fs::read(self.path(name)).unwrap();
        change(&mut bytes);
        std::fs::write(self.path(name), bytes).unwrap();
    }
}

fn value<'a>(image: &'a MetadataImage, kind: ResourceType, resource: &str, name: &str) -> Option<&'a str> {
    image.config(kind, resource)?.get(name).map(String::as_str)
}

fn keeps_everything(image: &MetadataImage) -> bool {
    value(image, ResourceType::Broker, "", CLEANUP_ENABLE) == Some("false")
}

fn names(image: &MetadataImage) -> BTreeSet<String> {
    image.topics().map(|topic| topic.name.to_string()).collect()
}

#[test]
fn everything_that_kafka_knew_comes_along() {
    let image = Disk::new().adopt(&[]).unwrap();
    assert_eq!(names(&image), TOPICS.map(|(name, ..)| name.to_owned()).into());
    let orders = image.topic_by_name("orders").unwrap();
    assert_eq!(
        (orders.id.0, orders.partitions.len()),
        (Uuid::from_u128(0x78a7_80eb_7ac7_47d9_95b4_7648_8368_cb1a), 4)
    );
    // Kafka's own count of leaders is 3 by now, but records are there of a seventh.
    assert_eq!((orders.partitions[0].leader_epoch.0, orders.partitions[0].isr.len()), (7, 1));
    let topic = |name, key| value(&image, ResourceType::Topic, name, key);
    assert_eq!(topic("ledger", "retention.ms"), Some("-1"));
    assert_eq!(topic("_schemas", "cleanup.policy"), Some("compact"));
    assert_eq!(topic("later", "cleanup.policy"), Some("compact,delete"));
    assert_eq!(
        (topic("orders", "retention.ms"), topic("orders", "max.message.bytes")),
        (Some("31536000000"), None)
    );
    let broker = |resource, key| value(&image, ResourceType::Broker, resource, key);
    assert_eq!(broker("", "log.retention.ms"), Some("2592000000"));
    assert_eq!(broker("1", "log.cleaner.threads"), Some("2"));
    assert_eq!(broker("1", "listener.name.sasl.ssl.truststore.password"), None);
    assert_eq!(value(&image, ResourceType::Group, "readers", "consumer.session.timeout.ms"), Some("50000"));
    assert_eq!(value(&image, ResourceType::ClientMetrics, "clocks", "interval.ms"), Some("60000"));
    assert_eq!(image.acls().iter().count(), 3);
    let users: Vec<_> = image.scram_credentials().map(|(user, ..)| user).collect();
    assert_eq!((users, image.delegation_tokens().count()), (vec!["alice"], 1));
    assert_eq!(image.client_quotas().iter().map(|(_, limits)| limits.len()).sum::<usize>(), 3);
    assert_eq!((image.next_producer_id(), image.feature_level("transaction.version")), (2_000, 2));
    assert!(!keeps_everything(&image));
}

#[test]
fn without_a_readable_log_topics_come_from_the_directories_and_nothing_is_deleted() {
    let missing = Disk::new();
    std::fs::remove_dir_all(missing.path("__cluster_metadata-0")).unwrap();
    missing.partition("__consumer_offsets-0", "CQAAAAAAAAAAAAAAAAAAAA");
    missing.partition("__share_group_state-0", "CgAAAAAAAAAAAAAAAAAAAA");
    let damaged = Disk::new();
    damaged.change("__cluster_metadata-0/00000000000000000064.log", |bytes| bytes[200] ^= 1);
    let gone = Disk::new();
    std::fs::remove_file(gone.path("__cluster_metadata-0/00000000000000000051.log")).unwrap();
    for disk in [&missing, &damaged, &gone] {
        let image = disk.adopt(&[]).unwrap();
        assert!(keeps_everything(&image));
        assert!(names(&image).is_superset(&TOPICS.map(|(name, ..)| name.to_owned()).into()));
        assert_eq!((image.scram_credentials().count(), image.next_producer_id()), (0, FIRST_PRODUCER_ID));
        assert_eq!(value(&image, ResourceType::Topic, "ledger", "retention.ms"), None);
    }
    let image = missing.adopt(&[]).unwrap();
    assert_eq!(value(&image, ResourceType::Topic, "__consumer_offsets", "cleanup.policy"), Some("compact"));
    assert_eq!(value(&image, ResourceType::Topic, "_schemas", "cleanup.policy"), Some("compact"));
    let share_states = |name| value(&image, ResourceType::Topic, "__share_group_state", name);
    assert_eq!((share_states("cleanup.policy"), share_states("retention.ms")), (Some("delete"), Some("-1")));
    // What rules protected is not opened to everybody.
    let open = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    assert!(missing.adopt(&open).unwrap_err().contains("would give everyone access"));
    assert!(Disk::new().adopt(&open).is_ok());
}

#[test]
fn a_log_that_may_not_be_everything_is_taken_and_doubted() {
    let torn = Disk::new();
    torn.change(LAST_SEGMENT, |bytes| bytes.truncate(bytes.len() - 9));
    let zeroes = Disk::new();
    zeroes.change(LAST_SEGMENT, |bytes| bytes.extend(std::iter::repeat_n(0, 70_000)));
    let others = Disk::new();
    std::fs::write(others.path("__cluster_metadata-0/quorum-state"), "{}").unwrap();
    // The voters that the log itself names.
    assert!(!keeps_everything(&others.adopt(&[]).unwrap()));
    for disk in [&torn, &zeroes] {
        let image = disk.adopt(&[]).unwrap();
        assert!(keeps_everything(&image));
        assert_eq!(value(&image, ResourceType::Topic, "ledger", "retention.ms"), Some("-1"));
    }
    let two = Disk::new();
    let mut builder =
        BatchBuilder::new(BatchOptions { base_offset: 91, control: true, ..Default::default() });
    // LeaderChange, version 0: leader 1, voters 1 and 2.
    let change = [0, 0, 0, 0, 0, 1, 3, 0, 0, 0, 1, 0, 0, 0, 0, 2, 0, 1, 0];
    builder.add(1, Some(&[0, 0, 0, 2]), Some(&change), &[]).unwrap();
    let batch = builder.finish().unwrap();
    two.change(LAST_SEGMENT, |bytes| bytes.extend_from_slice(&batch));
    let image = two.adopt(&[]).unwrap();
    assert!(keeps_everything(&image));
    assert_eq!((image.next_producer_id(), image.scram_credentials().count()), (FIRST_PRODUCER_ID, 1));
}

#[test]
fn what_a_newer_kafka_wrote_is_named_and_refused() {
    let disk = Disk::new();
    let mut encoder = Encoder::new();
    for number in [1, 77, 2, 0] {
        encoder.unsigned_varint(number);
    }
    let value = encoder.finish().into_bytes();
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: 91, ..Default::default() });
    builder.add(1, None, Some(&value), &[]).unwrap();
    let batch = builder.finish().unwrap();
    disk.change(LAST_SEGMENT, |bytes| bytes.extend_from_slice(&batch));
    let refusal = disk.adopt(&[]).unwrap_err();
    assert!(refusal.contains("offset 91: a record of type 77, version 2"), "{refusal}");
}

#[test]
fn a_partition_that_is_not_whole_here_is_refused_by_name() {
    let disk = Disk::new();
    // As after a kill right behind the creation: Kafka would make it, too.
    std::fs::remove_dir_all(disk.path("later-1")).unwrap();
    std::fs::remove_file(disk.path("later-0/partition.metadata")).unwrap();
    let mut beginning = Beginning::default();
    beginning.adopt(&disk.config(&[])).unwrap();
    let later = Uuid::from_u128(0x306f_2310_ae35_401b_8cbd_7b0b_76f5_bb5b);
    assert_eq!(beginning.unnamed, [(disk.path("later-0"), later)]);
    // The partitions of another disk are not created again.
    let meta = std::fs::read_to_string(disk.path("meta.properties")).unwrap();
    let other = meta.replace("1RKqfFQ_fK1k6fK7fN0PXQ", "BwAAAAAAAAAAAAAAAAAAAA");
    std::fs::write(disk.path("meta.properties"), other).unwrap();
    let refusal = disk.adopt(&[]).unwrap_err();
    assert!(
        refusal.contains("partition 1 of topic later is in a directory that is not listed in log.dirs"),
        "{refusal}"
    );
}

#[test]
fn what_cannot_be_read_or_is_of_zookeeper_changes_nothing() {
    let disk = Disk::new();
    // Also root may not follow a link that leads to itself.
    let snapshot = disk.path("__cluster_metadata-0/00000000000000000051.log");
    std::fs::remove_file(&snapshot).unwrap();
    std::os::unix::fs::symlink(&snapshot, &snapshot).unwrap();
    let refusal = disk.adopt(&[]).unwrap_err();
    assert!(refusal.contains("the owner of all files in log.dirs"), "{refusal}");
    std::fs::remove_dir_all(disk.path("__cluster_metadata-0")).unwrap();
    std::fs::write(
        disk.path("meta.properties"),
        "version=0\nbroker.id=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n",
    )
    .unwrap();
    let refusal = disk.adopt(&[]).unwrap_err();
    assert!(refusal.contains("ZooKeeper") && refusal.contains("MirrorMaker"), "{refusal}");
}

#[test]
fn the_file_of_a_broker_with_zookeeper_is_refused_with_the_first_step() {
    let refusal = refuse_zookeeper_file("broker.id=1\nzookeeper.connect = zk:2181\n#process.roles=broker\n")
        .unwrap_err();
    assert!(crate::failure::messages(&refusal.into())[1].contains("finish its migration to KRaft"));
    assert_eq!(refuse_zookeeper_file("process.roles=broker\nzookeeper.connect=zk:2181\n"), Ok(()));
}

#[test]
fn a_move_that_has_left_only_its_copy_is_refused() {
    let disk = Disk::new();
    let copy = disk.path(&format!("ledger-0.{}-future", "a".repeat(32)));
    std::fs::create_dir(&copy).unwrap();
    assert!(disk.adopt(&[]).is_ok());
    std::fs::remove_dir_all(disk.path("ledger-0")).unwrap();
    assert!(disk.adopt(&[]).unwrap_err().contains("let it finish the move"));
}

#[test]
fn disks_with_records_in_a_store_that_the_node_would_own_are_refused() {
    let disk = Disk::new();
    let tiered = [("remote.log.storage.system.enable", "true"), ("ottla.tier.url", "file:///store")];
    assert!(disk.adopt(&tiered).is_ok());
    std::fs::write(disk.path("orders-2/tier-index"), "").unwrap();
    // Kafka's metadata log may still be there from an earlier take-over.
    assert!(disk.adopt(&tiered).unwrap_err().contains("orders-2 has records in tiered storage"));
    std::fs::remove_dir_all(disk.path("__cluster_metadata-0")).unwrap();
    assert!(disk.adopt(&tiered).unwrap_err().contains("ottla tier recover"));
    assert!(disk.adopt(&[]).is_ok());
}

#[test]
fn one_of_several_nodes_needs_its_whole_metadata_log_and_a_list_of_voters() {
    let refusal = |disk: &Disk, set: &[(&str, &str)]| {
        crate::failure::messages(&Beginning::default().adopt(&disk.config(set)).unwrap_err()).join("\n")
    };
    let disk = Disk::new();
    let dynamic = [("controller.quorum.bootstrap.servers", "a:1,b:1")];
    assert!(refusal(&disk, &dynamic).contains("set controller.quorum.voters=1@HOST:PORT"));
    disk.change("__cluster_metadata-0/00000000000000000064.log", |bytes| bytes[200] ^= 1);
    let three = [("controller.quorum.voters", "1@127.0.0.1:9093,2@h:1,3@h:2")];
    assert!(refusal(&disk, &three).contains("repair this node in Kafka first"));
}

#[test]
fn an_agreement_is_read_back_unless_it_is_damaged() {
    let disk = Disk::new();
    let newest = Survey::read(&disk.config(&[])).unwrap().report;
    assert_eq!((newest.position.unwrap().end_offset, newest.directories[0].replicas.len()), (91, 8));
    let agreement = Agreement { newest: Some(newest), ..Agreement::default() };
    progress::begin(disk.0.path(), Some(&agreement)).unwrap();
    assert_eq!(progress::agreement(disk.0.path()).unwrap(), Some(agreement));
    disk.change("kafka-agreement", |bytes| bytes[30] ^= 1);
    assert!(progress::agreement(disk.0.path()).unwrap_err().to_string().contains("is damaged"));
}

#[test]
fn the_metadata_of_a_take_over_is_refused_once_kafka_has_run_again() {
    let disk = Disk::new();
    let config = disk.config(&[]);
    let now = metadata_log::read(&config).ok().unwrap().content.position;
    std::fs::create_dir_all(&config.metadata_dir).unwrap();
    for (behind, is_refused) in [(0, false), (1, true)] {
        let then = ottla_proto::take_over::LogPosition { end_offset: now.end_offset - behind, ..now };
        let agreement = Agreement { newest: None, positions: [(config.node_id, then)].into() };
        progress::begin(&config.metadata_dir, Some(&agreement)).unwrap();
        progress::end(&config.metadata_dir).unwrap();
        assert_eq!(progress::refuse_if_kafka_ran(&config).is_err(), is_refused);
    }
}

#[test]
fn a_take_over_is_marked_until_the_broker_is_registered() {
    let directory = tempfile::tempdir().unwrap();
    let partition = directory.path().join("a-0");
    std::fs::create_dir(&partition).unwrap();
    let unnamed = vec![(partition.clone(), Uuid::from_u128(7))];
    let beginning = Beginning { adopts: true, unnamed, ..Beginning::default() };
    let metadata = directory.path().join("__cluster_metadata");
    std::fs::create_dir(&metadata).unwrap();
    beginning.begin(&metadata).unwrap();
    assert_eq!(ottla_log::directory::read_topic_id(&partition).unwrap(), Some(Uuid::from_u128(7)));
    assert!(was_cut_short(&metadata));
    end(&metadata).unwrap();
    end(&metadata).unwrap();
    undo(&metadata).unwrap();
    assert!(metadata.exists(), "what is part of a cluster stays");
    beginning.begin(&metadata).unwrap();
    undo(&metadata).unwrap();
    assert!(!metadata.exists());
}

/// Directories whose topics no metadata name.
fn found(root: &Path) -> anyhow::Result<Vec<MetadataRecord>> {
    let mut found = Found::default();
    found.add(root, Uuid::from_u128(5))?;
    Ok(without_settings(found, 3)?.records)
}

#[test]
fn whole_topics_become_records() {
    let disk = Disk(tempfile::tempdir().unwrap());
    let id = "BwAAAAAAAAAAAAAAAAAAAA";
    disk.partition("a-b-0", id);
    disk.partition("a-b-1", id);
    disk.partition("__consumer_offsets-0", "CQAAAAAAAAAAAAAAAAAAAA");
    // Kafka was killed before it wrote anything of these.
    std::fs::create_dir(disk.path("a-b-2")).unwrap();
    std::fs::create_dir(disk.path("never-written-0")).unwrap();
    let partitions: Vec<_> = found(disk.0.path())
        .unwrap()
        .iter()
        .filter_map(|record| match record.record.as_ref()? {
            Record::Partition(record) => {
                Some((record.partition, record.replicas.clone(), record.leader, record.leader_epoch))
            }
            _ => None,
        })
        .collect();
    let expected = [(0, 7), (0, 7), (1, 7), (2, 0)].map(|(index, epoch)| (index, vec![3], -1, epoch));
    assert_eq!(partitions, expected);
}

#[test]
fn a_topic_of_which_a_part_is_elsewhere_is_refused_by_name() {
    let disk = Disk(tempfile::tempdir().unwrap());
    disk.partition("orders-1", "BwAAAAAAAAAAAAAAAAAAAA");
    let refusal = found(disk.0.path()).unwrap_err().to_string();
    assert!(refusal.contains("partition 0 of topic orders"), "{refusal}");
    disk.partition("orders-0", "CQAAAAAAAAAAAAAAAAAAAA");
    assert!(found(disk.0.path()).is_err(), "two topics of one name");
    std::fs::remove_file(disk.path("orders-0/partition.metadata")).unwrap();
    assert!(found(disk.0.path()).is_ok(), "nothing is in it");
    std::fs::write(disk.path("orders-0/00000000000000000000.log"), "x").unwrap();
    assert!(found(disk.0.path()).is_err(), "whose records are these?");
}
