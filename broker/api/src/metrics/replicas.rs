//! Metrics of the replicas on this node, read during the scrape: Kafka's `kafka.server:type=ReplicaManager`,
//! `kafka.cluster:type=Partition`, `kafka.log:type=Log` and the topic part of `BrokerTopicMetrics`.

use std::fmt::{Debug, Error, Formatter};
use std::sync::Arc;

use ottla_partitions::{Partition, PartitionView, ReplicaManager};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::MetricType;

use super::scrape::{counter, counters, gauge, gauges, whole};
use super::topics::Topics;

/// So many partitions and topics have series of their own; the rest is in the sums only, and counted.
const LISTED_PARTITIONS_MAX: usize = 5_000;

pub(super) struct Replicas {
    manager: Arc<ReplicaManager>,
    topics: Mutex<Topics>,
}

impl Replicas {
    pub(super) fn new(manager: Arc<ReplicaManager>) -> Self {
        Self { manager, topics: Mutex::default() }
    }
}

impl Debug for Replicas {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Replicas")
    }
}

#[derive(Clone, Debug, EncodeLabelSet)]
struct PartitionLabel {
    topic: String,
    partition: i32,
}

#[derive(Clone, Debug, EncodeLabelSet)]
struct TopicLabel {
    topic: String,
}

#[derive(Clone, Debug, EncodeLabelSet)]
struct DirectoryLabel {
    directory: String,
}

struct Seen {
    label: PartitionLabel,
    view: PartitionView,
}

impl Collector for Replicas {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let mut partitions = self.manager.partitions();
        partitions.sort_by(|one, other| (one.topic(), one.index()).cmp(&(other.topic(), other.index())));
        let unlisted = partitions.len().saturating_sub(LISTED_PARTITIONS_MAX);
        let seen: Vec<Seen> = partitions
            .iter()
            .map(|partition| Seen {
                label: PartitionLabel { topic: partition.topic().to_string(), partition: partition.index() },
                view: partition.view(),
            })
            .collect();
        sums(&mut encoder, &seen)?;
        gauge(
            &mut encoder,
            "unlisted_partitions",
            "Replicas on this node that appear only in the totals because there are too many",
            whole(unlisted),
        )?;
        self.counted(&mut encoder)?;
        self.directories(&mut encoder, &seen)?;
        self.by_topic(&mut encoder, partitions.iter().take(LISTED_PARTITIONS_MAX))?;
        by_partition(&mut encoder, seen.get(..LISTED_PARTITIONS_MAX).unwrap_or(&seen))
    }
}

fn sums(encoder: &mut DescriptorEncoder<'_>, seen: &[Seen]) -> Result<(), Error> {
    let count = |is: fn(&PartitionView) -> bool| whole(seen.iter().filter(|one| is(&one.view)).count());
    gauge(encoder, "partitions", "Replicas on this node", whole(seen.len()))?;
    gauge(encoder, "leaders", "Partitions that this node leads", count(|view| view.is_leader))?;
    gauge(
        encoder,
        "under_replicated_partitions",
        "Partitions led by this node with fewer in-sync replicas than replicas",
        count(|view| view.is_leader && view.isr.len() < view.replica_count),
    )?;
    gauge(
        encoder,
        "under_min_isr_partitions",
        "Partitions led by this node with fewer in-sync replicas than min.insync.replicas",
        count(|view| view.is_leader && view.is_under_min_isr),
    )?;
    gauge(
        encoder,
        "at_min_isr_partitions",
        "Partitions led by this node with exactly min.insync.replicas in-sync replicas: if one more fails, acks=all stops",
        count(|view| view.is_at_min_isr),
    )?;
    gauge(
        encoder,
        "producer_ids",
        "Idempotent producers known to the logs on this node, counted once per partition",
        whole(seen.iter().map(|one| one.view.producers).sum::<usize>()),
    )?;
    let behind = |view: &PartitionView| {
        let known = view.followers.iter().filter(|follower| follower.log_end.is_known());
        known.map(|follower| view.log_end_offset - follower.log_end).max().unwrap_or(0)
    };
    gauge(
        encoder,
        "follower_lag_max",
        "Records that the slowest follower still has to copy from a partition led by this node",
        seen.iter().filter(|one| one.view.is_leader).map(|one| behind(&one.view)).max().unwrap_or(0).max(0),
    )?;
    gauge(
        encoder,
        "offline_replicas",
        "Replicas on this node whose log cannot be used",
        count(|view| view.is_offline),
    )
}

impl Replicas {
    fn counted(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), Error> {
        let counted = &self.manager.shared().counters;
        for (name, help, value) in [
            (
                "isr_shrinks",
                "Replicas that fell out of sync in partitions led by this node",
                &counted.isr_shrinks,
            ),
            (
                "isr_expands",
                "Replicas that came back into sync in partitions led by this node",
                &counted.isr_expands,
            ),
            ("isr_refusals", "ISR changes that the controller refused", &counted.isr_refusals),
            (
                "failed_partitions",
                "Replicas taken offline since the process started",
                &counted.partitions_failed,
            ),
            (
                "resumed_partitions",
                "Replicas that came back online automatically",
                &counted.partitions_resumed,
            ),
            ("full_disk_refusals", "Writes refused because a disk was full", &counted.appends_without_space),
            (
                "replicated_in_bytes",
                "Bytes that followers on this node have copied from leaders",
                &counted.replicated_bytes,
            ),
            ("truncations", "Logs truncated after a leader change", &counted.truncations),
            (
                "replica_fetch_failures",
                "Fetches from leaders that failed completely",
                &counted.fetch_failures,
            ),
            ("compactions", "Completed passes of log compaction", &counted.compactions),
            ("compacted_bytes", "Bytes read by completed passes of log compaction", &counted.compacted_bytes),
            ("uncleanable", "Logs that cannot be compacted", &counted.uncleanable_partitions),
        ] {
            counter(encoder, name, help, value.get())?;
        }
        let (sum, count, buckets) = counted.flush_times.read();
        let help = "Time to flush a partition's log to disk: because of flush.ms or flush.messages, or because a segment was closed";
        encoder
            .encode_descriptor("log_flush_seconds", help, None, MetricType::Histogram)?
            .encode_histogram::<TopicLabel>(sum, count, &buckets, None)
    }

    fn directories(&self, encoder: &mut DescriptorEncoder<'_>, seen: &[Seen]) -> Result<(), Error> {
        let all = self.manager.directories().all();
        let label = |directory: &ottla_partitions::LogDir| DirectoryLabel {
            directory: directory.path().display().to_string(),
        };
        gauges(
            encoder,
            "log_directory_offline",
            "1 if the log directory has failed",
            self.manager
                .directories()
                .configured()
                .map(|directory| (label(directory), i64::from(directory.is_offline()))),
        )?;
        gauges(
            encoder,
            "log_directory_bytes",
            "Total size of the logs in a directory",
            all.iter().map(|directory| {
                let own = seen.iter().filter(|one| Arc::ptr_eq(&one.view.log_dir, directory));
                (label(directory), whole(own.map(|one| one.view.size_bytes).sum::<u64>()))
            }),
        )?;
        // A directory that failed tells nothing of its disk.
        let disks: Vec<_> = all
            .iter()
            .filter_map(|directory| {
                let space = rustix::fs::statvfs(directory.path()).ok().filter(|_| !directory.is_offline())?;
                let bytes = |blocks: u64| whole(blocks.saturating_mul(space.f_frsize));
                Some((label(directory), bytes(space.f_blocks), bytes(space.f_bavail)))
            })
            .collect();
        gauges(
            encoder,
            "log_directory_disk_bytes",
            "Size of the disk that contains the log directory",
            disks.iter().map(|(label, total, _)| (label.clone(), *total)),
        )?;
        gauges(
            encoder,
            "log_directory_disk_free_bytes",
            "Free bytes that this process can still write to the disk that contains the log directory",
            disks.iter().map(|(label, _, free)| (label.clone(), *free)),
        )
    }

    fn by_topic<'a>(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        partitions: impl Iterator<Item = &'a Arc<Partition>>,
    ) -> Result<(), Error> {
        let counted = partitions.map(|partition| {
            let traffic = &partition.traffic;
            let counts = [&traffic.produced_bytes, &traffic.produced_records, &traffic.fetched_bytes];
            (&**partition.topic(), partition.index(), counts.map(ottla_link::Counter::get))
        });
        let topics = self.topics.lock().look(counted);
        for (kind, name, help) in [
            (0, "topic_produced_bytes", "Bytes received from producers, by topic"),
            (1, "topic_produced_records", "Records received from producers, by topic"),
            (2, "topic_fetched_bytes", "Bytes sent to consumers, by topic"),
        ] {
            let values = topics.iter().filter_map(|(topic, counts)| {
                Some((TopicLabel { topic: topic.clone() }, *counts.get(kind)?))
            });
            counters(encoder, name, help, values)?;
        }
        Ok(())
    }
}

fn by_partition(encoder: &mut DescriptorEncoder<'_>, seen: &[Seen]) -> Result<(), Error> {
    let mut one = |name: &str, help: &str, value: fn(&PartitionView) -> i64| {
        let values = seen.iter().map(|one| (one.label.clone(), value(&one.view)));
        gauges(encoder, name, help, values)
    };
    one("partition_log_start_offset", "First offset in a replica's log", |view| view.log_start_offset.0)?;
    one("partition_log_end_offset", "Offset of the next record in a replica's log", |view| {
        view.log_end_offset.0
    })?;
    one("partition_high_watermark", "High watermark: first offset that may not be committed yet", |view| {
        view.high_watermark.0
    })?;
    one(
        "partition_last_stable_offset",
        "Last stable offset: consumers with read_committed see only records before it",
        |view| view.last_stable_offset.0,
    )?;
    one("partition_size_bytes", "Size of a replica's log in bytes", |view| whole(view.size_bytes))?;
    let led = || seen.iter().filter(|one| one.view.is_leader);
    gauges(
        encoder,
        "partition_in_sync_replicas",
        "In-sync replicas of a partition led by this node",
        led().map(|one| (one.label.clone(), whole(one.view.isr.len()))),
    )?;
    gauges(
        encoder,
        "partition_under_replicated",
        "1 if a partition led by this node has fewer in-sync replicas than replicas",
        led().map(|one| (one.label.clone(), i64::from(one.view.isr.len() < one.view.replica_count))),
    )?;
    gauges(
        encoder,
        "partition_under_min_isr",
        "1 if a partition led by this node has fewer in-sync replicas than min.insync.replicas",
        led().map(|one| (one.label.clone(), i64::from(one.view.is_under_min_isr))),
    )
}
