//! Reads every in-sync replica separately at the end of a run and records its batches, so that the checker can compare them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::cluster::{Cluster, RETRY_PAUSE};
use ottla_verify::Event;
use ottla_wire::encode::Records;
use ottla_wire::messages::{FetchRequest, MetadataRequest, fetch_request, metadata_request};
use ottla_wire::records::BatchSlices;
use ottla_wire::text::Text;

use super::reader::end_of;
use super::run::Run;

/// Since this version a follower answers consumers, too; it names topics.
const FETCH_VERSION: i16 = 12;
const METADATA_VERSION: i16 = 7;
const FETCH_BYTES_MAX: i32 = 1024 * 1024;
const WAIT_MS_MAX: i32 = 250;
/// Batches of one piece that is compared.
const PIECE_BATCHES: u32 = 200;
/// A replica that stands still for so long is left out.
const PATIENCE: Duration = Duration::from_secs(20);

/// Reads all replicas of all partitions.
pub(super) async fn read_all(run: &Run) {
    let mut cluster = run.cluster();
    let Some(in_sync) = in_sync(run, &mut cluster).await else { return };
    let mut addresses = BTreeMap::new();
    for id in cluster.broker_ids() {
        addresses.extend(cluster.address(id).map(|address| (id, address.to_owned())));
    }
    let mut by_broker: BTreeMap<i32, Vec<u32>> = BTreeMap::new();
    for (partition, brokers) in in_sync {
        for broker in brokers {
            by_broker.entry(broker).or_default().push(partition);
        }
    }
    let readers = by_broker.into_iter().filter_map(|(broker, partitions)| {
        let address = addresses.get(&broker)?.clone();
        Some(async move {
            let mut cluster = run.cluster();
            for partition in partitions {
                read(run, &mut cluster, (broker, &address), partition).await;
            }
        })
    });
    join_all(readers).await;
}

/// The brokers in sync, by partition. None: no broker answers.
async fn in_sync(run: &Run, cluster: &mut Cluster) -> Option<BTreeMap<u32, Vec<i32>>> {
    let topics = run.plan.topics.iter().map(|name| metadata_request::Topic {
        name: Some(Text::from(name.as_str())),
        ..metadata_request::Topic::default()
    });
    let request = MetadataRequest { topics: Some(topics.collect()), ..MetadataRequest::default() };
    cluster.refresh(&run.plan.topics).await.ok()?;
    let answer = cluster.ask_any(&request, METADATA_VERSION).await.ok()?;
    let mut found = BTreeMap::new();
    for partition in 0..run.partitions() {
        let (name, index) = run.place(partition);
        let topic = answer.topics.iter().find(|topic| topic.name.as_deref() == Some(name));
        let known = topic.and_then(|topic| topic.partitions.iter().find(|one| one.partition_index == index));
        found.insert(partition, known.map(|one| one.isr_nodes.clone()).unwrap_or_default());
    }
    Some(found)
}

/// One replica from where the run began to the end.
async fn read(run: &Run, cluster: &mut Cluster, (broker, address): (i32, &str), p: u32) {
    let (topic, partition) = run.place(p);
    let ends = run.ends.borrow().clone().unwrap_or_default();
    let (Some(start), Some(end)) = (end_of(&run.starts, p), end_of(&ends, p)) else { return };
    let mut piece = Piece { from: start, next: start, batches: 0, sum: SEED };
    let mut moved = std::time::Instant::now();
    while piece.next < end && moved.elapsed() < PATIENCE {
        let request = FetchRequest {
            max_wait_ms: WAIT_MS_MAX,
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            topics: vec![fetch_request::Topic {
                topic: Text::from(topic),
                partitions: vec![fetch_request::Partition {
                    partition,
                    fetch_offset: piece.next,
                    partition_max_bytes: FETCH_BYTES_MAX,
                    ..fetch_request::Partition::default()
                }],
                ..fetch_request::Topic::default()
            }],
            ..FetchRequest::default()
        };
        let answer = cluster.ask_at(address, &request, FETCH_VERSION).await;
        let answer = answer.ok().and_then(|answer| answer.responses.into_iter().next());
        let found = answer.and_then(|topic| topic.partitions.into_iter().next());
        let Some(Records::Bytes(bytes)) = found.filter(|one| one.error_code == 0).and_then(|one| one.records)
        else {
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        };
        for (header, _) in BatchSlices::new(&bytes).map_while(Result::ok) {
            if header.next_offset() <= piece.next {
                continue;
            }
            moved = std::time::Instant::now();
            piece.next = header.next_offset();
            piece.batches += 1;
            let parts = [
                header.base_offset,
                header.next_offset(),
                i64::from(header.partition_leader_epoch),
                i64::from(header.crc),
            ];
            for part in parts {
                piece.sum = mixed(piece.sum, part);
            }
            if piece.batches == PIECE_BATCHES || piece.next >= end {
                let Piece { from, next, sum, .. } = piece;
                run.recorder.record(&Event::Copy { t: run.recorder.now(), b: broker, p, from, next, sum });
                piece = Piece { from: next, next, batches: 0, sum: SEED };
            }
            if piece.next >= end {
                break;
            }
        }
    }
    if piece.next < end {
        run.recorder.note(format!(
            "broker {broker}: {topic}:{partition} was read only up to offset {} of {end}",
            piece.next
        ));
    }
}

/// Batches that are compared together.
struct Piece {
    from: i64,
    next: i64,
    batches: u32,
    sum: u64,
}

const SEED: u64 = 0xcbf2_9ce4_8422_2325;

/// FNV-1a: enough to notice differences that no adversary made.
fn mixed(sum: u64, value: i64) -> u64 {
    value.to_be_bytes().iter().fold(sum, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
