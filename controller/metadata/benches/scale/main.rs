//! Measures how the work with metadata grows with the cluster, and prints the table of `docs/sizing.md`:
//!
//!     cargo bench -p ottla-metadata --bench scale -- [BROKERS,PARTITIONS,PARTITIONS_PER_TOPIC]...
//!
//! It runs the controller's decisions and applies their records, on one thread, without Raft, disks or a network.

#![allow(clippy::unwrap_used, reason = "a step that fails ends the measurement")]

mod cluster;
mod meter;

use ottla_metadata::image::{BrokerId, MetadataImage, PartitionImage, TopicImage};
use ottla_metadata::snapshot;
use ottla_proto::controller::SnapshotChunk;
use ottla_proto::metadata::ResourceType;
use ottla_wire::api::ApiKey;
use ottla_wire::encode::{Segments, encode_response_frame};
use ottla_wire::messages::{MetadataResponse, metadata_response};
use ottla_wire::text::Text;
use prost::Message;

use self::cluster::{Cluster, LISTENER, scramble};
use self::meter::{bytes, live_bytes, measure};

const SIZES: [&str; 4] = ["10,10000,100", "100,100000,100", "1000,1000000,100", "1000,1000000,1000"];
/// `cargo test --benches` only shows that the program works.
const TEST_SIZE: &str = "6,100,10";
/// As in the controller's snapshots.
const CHUNK_RECORDS: usize = 1_000;

fn main() {
    let (flags, mut sizes): (Vec<_>, Vec<_>) =
        std::env::args().skip(1).partition(|word| word.starts_with('-'));
    if !flags.iter().any(|flag| flag == "--bench") {
        sizes = vec![TEST_SIZE.to_owned()];
    } else if sizes.is_empty() {
        sizes = SIZES.map(str::to_owned).to_vec();
    }
    let columns: Vec<_> = sizes.iter().map(|size| column(size)).collect();
    for (row, (name, _)) in columns[0].iter().enumerate() {
        let cells: Vec<&str> = columns.iter().map(|column| column[row].1.as_str()).collect();
        println!("| {name} | {} |", cells.join(" | "));
        if row == 0 {
            println!("|---|{}", "---|".repeat(cells.len()));
        }
    }
}

fn column(size: &str) -> Vec<(&'static str, String)> {
    let numbers: Vec<i32> = size.split(',').filter_map(|number| number.parse().ok()).collect();
    let [brokers, partitions, topic_partitions] = numbers[..] else {
        panic!("write the size {size} as BROKERS,PARTITIONS,PARTITIONS_PER_TOPIC");
    };
    let before = live_bytes();
    let cluster = Cluster::new(brokers, partitions / topic_partitions, topic_partitions);
    let (image, image_bytes) = (&cluster.image, live_bytes() - before);
    let snapshot = write_snapshot(image);
    let changed = |change: &dyn Fn(&mut Cluster)| measure(|| change(&mut cluster.clone()));
    let mut column = vec![
        ("brokers", brokers.to_string()),
        ("partitions", partitions.to_string()),
        ("partitions per topic", topic_partitions.to_string()),
        ("memory of the image", bytes(image_bytes)),
        ("size of a snapshot", bytes(snapshot.iter().map(Vec::len).sum())),
        ("clone the image", measure(|| image.clone())),
        (
            "change a setting of a topic",
            changed(&|next| next.set_config(ResourceType::Topic, "topic-0", "retention.ms", "1000")),
        ),
        (
            "change `min.insync.replicas` of the cluster",
            changed(&|next| next.set_config(ResourceType::Broker, "", "min.insync.replicas", "2")),
        ),
        ("create a topic with 100 partitions", changed(&|next| next.create_topic("new", 100))),
        ("Metadata response, one topic", measure(|| response(image, image.topics().take(1)))),
        ("Metadata response, all topics", measure(|| response(image, image.topics()))),
        ("write a snapshot", measure(|| write_snapshot(image))),
        ("load a snapshot", measure(|| load_snapshot(image, &snapshot))),
    ];
    column.push(("restart one broker", restart(&cluster)));
    column.push(("fence a third of the brokers, and bring them back", storm(&cluster, brokers)));
    column
}

/// Measures something that ends with a healthy cluster.
fn recovery(cluster: &Cluster, events: impl Fn(&mut Cluster)) -> String {
    let mut last = None;
    let measured = measure(|| {
        last = None;
        events(last.insert(cluster.clone()));
    });
    assert!(last.unwrap().is_healthy());
    measured
}

fn restart(cluster: &Cluster) -> String {
    let id = BrokerId(1);
    let partitions = cluster.partitions_on(&[id]);
    recovery(cluster, |cluster| {
        cluster.shut_down(id);
        cluster.fence(id);
        cluster.register(id);
        cluster.unfence(id);
        cluster.grow_isrs(&partitions);
        cluster.rebalance();
    })
}

/// The brokers are from all racks, so some partitions lose all their replicas.
fn storm(cluster: &Cluster, brokers: i32) -> String {
    let mut third: Vec<BrokerId> = (0..brokers).map(BrokerId).collect();
    third.sort_by_key(|id| scramble(id.0.unsigned_abs().into()));
    third.truncate(third.len() / 3);
    third.sort_unstable();
    let partitions = cluster.partitions_on(&third);
    recovery(cluster, |cluster| {
        for id in &third {
            cluster.fence(*id);
        }
        for id in &third {
            cluster.unfence(*id);
        }
        cluster.grow_isrs(&partitions);
        cluster.rebalance();
    })
}

/// Fills the response as the broker's handler does, which needs a running broker. It checks no permissions.
fn response<'a>(image: &MetadataImage, topics: impl Iterator<Item = &'a TopicImage>) -> Segments {
    let brokers: Vec<_> = image
        .brokers()
        .map(|broker| metadata_response::Broker {
            node_id: broker.id.0,
            host: Text::from(broker.endpoints[0].host.as_str()),
            port: broker.endpoints[0].port.into(),
            rack: broker.rack.as_deref().map(Text::from),
        })
        .collect();
    let is_named = |id: &i32| brokers.binary_search_by_key(id, |broker| broker.node_id).is_ok();
    let partition = |partition_index, partition: &PartitionImage| metadata_response::Partition {
        error_code: 0,
        partition_index,
        leader_id: partition.leader.map(|id| id.0).filter(is_named).unwrap_or(-1),
        leader_epoch: partition.leader_epoch.0,
        replica_nodes: partition.replicas.iter().map(|id| id.0).collect(),
        isr_nodes: partition.isr.iter().map(|id| id.0).collect(),
        offline_replicas: image.offline_replicas(partition, LISTENER),
    };
    let topic = |topic: &TopicImage| metadata_response::Topic {
        name: Some(Text::from(&*topic.name)),
        topic_id: topic.id.0,
        partitions: (0..).zip(&topic.partitions).map(|(index, one)| partition(index, one)).collect(),
        ..Default::default()
    };
    let topics = topics.map(topic).collect();
    let response = MetadataResponse { brokers, topics, ..Default::default() };
    encode_response_frame(ApiKey::Metadata, 12, 0, &response).unwrap()
}

fn write_snapshot(image: &MetadataImage) -> Vec<Vec<u8>> {
    let (mut records, mut chunks) = (snapshot::records(image).peekable(), Vec::new());
    while records.peek().is_some() {
        let records = records.by_ref().take(CHUNK_RECORDS).collect();
        chunks.push(SnapshotChunk { records, ..Default::default() }.encode_to_vec());
    }
    chunks
}

fn load_snapshot(original: &MetadataImage, chunks: &[Vec<u8>]) -> MetadataImage {
    let records: Vec<_> =
        chunks.iter().flat_map(|chunk| SnapshotChunk::decode(&chunk[..]).unwrap().records).collect();
    MetadataImage::from_records(original.index(), &records, &snapshot::broker_states(original)).unwrap()
}
