//! Metrics of the quorum at `/metrics`: Kafka's `kafka.controller:type=KafkaController` and `raft-metrics`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_metadata::image::MetadataImage;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::leader::Decided;
use crate::quorum::QuorumChanges;

/// Upper bounds of sync times, in seconds.
const SYNC_SECONDS: [f64; 10] = [0.000_1, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0];

/// How long the metadata log's disk takes.
#[derive(Clone, Debug)]
pub(crate) struct SyncTimes(Histogram);

impl Default for SyncTimes {
    fn default() -> Self {
        Self(Histogram::new(SYNC_SECONDS))
    }
}

impl SyncTimes {
    pub(crate) fn observe(&self, took: Duration) {
        self.0.observe(took.as_secs_f64());
    }
}

#[derive(Debug, EncodeLabelSet)]
struct NodeLabel {
    node: i32,
}

/// Entries of the log that each other controller lacks. A collector, as a family without series would have no name either.
#[derive(Debug)]
struct FollowerLags(Vec<(NodeLabel, i64)>);

impl FollowerLags {
    /// A node that has changed its disk is a member twice, but a series must not occur twice. The larger lag counts.
    fn of(members: impl Iterator<Item = (i32, i64)>) -> Self {
        let mut lags = BTreeMap::new();
        for (node, lag) in members {
            let largest = lags.entry(node).or_insert(lag);
            *largest = lag.max(*largest);
        }
        Self(lags.into_iter().map(|(node, lag)| (NodeLabel { node }, lag)).collect())
    }
}

impl Collector for FollowerLags {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let help = "Entries in the metadata log that another controller has not confirmed yet; reported by the active controller";
        let mut family = encoder.encode_descriptor("raft_follower_lag", help, None, MetricType::Gauge)?;
        self.0.iter().try_for_each(|(label, lag)| ConstGauge::new(*lag).encode(family.encode_family(label)?))
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    topics: usize,
    partitions: usize,
    offline: usize,
    not_preferred: usize,
    reassigning: usize,
    brokers: usize,
    fenced: usize,
    stopping: usize,
}

fn count(image: &MetadataImage) -> Counts {
    let mut counts = Counts::default();
    for topic in image.topics() {
        counts.topics += 1;
        counts.partitions += topic.partitions.len();
        for partition in &topic.partitions {
            counts.offline += usize::from(partition.leader.is_none());
            counts.not_preferred += usize::from(partition.leader != partition.replicas.first().copied());
            let moves = !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty();
            counts.reassigning += usize::from(moves);
        }
    }
    for broker in image.brokers() {
        counts.brokers += usize::from(!broker.fenced);
        counts.fenced += usize::from(broker.fenced);
        counts.stopping += usize::from(broker.in_controlled_shutdown);
    }
    counts
}

/// The page of one controller, in the OpenMetrics text format. Every controller says what it has applied; who sums over
/// nodes takes the one that leads (`ottla_controller_active == 1`).
pub(crate) fn page(
    quorum: &QuorumChanges,
    image: &MetadataImage,
    is_unreadable: bool,
    sync: &SyncTimes,
    decided: &Decided,
) -> String {
    let mut registry = Registry::with_prefix("ottla_controller");
    let metrics = quorum.metrics();
    let index = |id: Option<&openraft::alias::LogIdOf<crate::types::TypeConfig>>| {
        id.map_or(-1, |id| i64::try_from(id.index).unwrap_or(i64::MAX))
    };
    let last = metrics.last_log_index.map_or(-1, |index| i64::try_from(index).unwrap_or(i64::MAX));
    let is_leader = metrics.current_leader.as_ref() == Some(&metrics.id);
    let counts = count(image);
    let whole = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let term = i64::try_from(metrics.current_term).unwrap_or(i64::MAX);
    let leader = metrics.current_leader.as_ref().map_or(-1, |id| i64::from(id.node_id));
    let voters = || metrics.membership_config.membership().voter_ids();
    let silent = voters().filter(|id| quorum.is_silent(&metrics, *id)).count();
    for (name, help, value) in [
        ("active", "1 if this controller leads the metadata quorum", i64::from(is_leader)),
        ("quorum_leader", "Node id of the active controller; -1 if unknown", leader),
        ("quorum_voters", "Voters of the metadata quorum", whole(voters().count())),
        (
            "quorum_silent_voters",
            "Voters that do not respond; reported by the active controller",
            whole(silent),
        ),
        ("raft_term", "Raft term, which is also the controller epoch", term),
        ("raft_last_log_index", "Last index in this controller's metadata log", last),
        (
            "raft_committed_index",
            "Last index that a majority of the voters has, as far as this controller knows",
            index(metrics.cluster_committed.as_ref()),
        ),
        ("raft_applied_index", "Last index that this controller has applied", image.index().0),
        (
            "metadata_unreadable",
            "1 if this controller cannot read the committed metadata; it votes, but does not lead",
            i64::from(is_unreadable),
        ),
        ("raft_snapshot_index", "Last index in this controller's snapshot", index(metrics.snapshot.as_ref())),
        ("topics", "Topics in the cluster", whole(counts.topics)),
        ("partitions", "Partitions in the cluster", whole(counts.partitions)),
        ("offline_partitions", "Partitions without a leader", whole(counts.offline)),
        (
            "not_preferred_leaders",
            "Partitions whose leader is not the preferred one",
            whole(counts.not_preferred),
        ),
        (
            "reassigning_partitions",
            "Partitions that are being moved to other brokers",
            whole(counts.reassigning),
        ),
        ("active_brokers", "Running brokers", whole(counts.brokers)),
        ("fenced_brokers", "Registered brokers that are not running", whole(counts.fenced)),
        ("stopping_brokers", "Brokers that are shutting down", whole(counts.stopping)),
    ] {
        registry.register(name, help, ConstGauge::new(value));
    }
    for (name, help, count) in [
        ("leader_elections", "Leader elections that this controller has decided", &decided.elections),
        (
            "unclean_leader_elections",
            "Elections of a leader that was not in sync, decided by this controller; each loses records",
            &decided.unclean_elections,
        ),
        ("broker_fencings", "Brokers that this controller has fenced", &decided.fencings),
    ] {
        registry.register(name, help, ConstCounter::new(count.load(Ordering::Relaxed)));
    }
    registry.register(
        "refused_entries",
        "Entries in the metadata log that all nodes skip because they contradict the state before them",
        ConstCounter::new(image.refused().count),
    );
    // Known where it leads; all others have no series.
    let followers = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
    let lag = |at: Option<&_>| last.saturating_sub(index(at));
    let lags = followers.map(|(id, at)| (id.node_id, lag(at.as_ref())));
    registry.register_collector(Box::new(FollowerLags::of(lags)));
    registry.register("sync_seconds", "Time to flush the metadata log to disk", sync.0.clone());
    let mut text = String::new();
    if let Err(error) = encode(&mut text, &registry) {
        tracing::error!(%error, "cannot encode the controller's metrics");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_cluster_counts_nothing() {
        assert_eq!(count(&MetadataImage::default()), Counts::default());
    }

    #[test]
    fn a_node_with_two_disks_has_one_lag() {
        let lags = FollowerLags::of([(1, 8), (2, 3), (1, 0)].into_iter());
        let lags: Vec<_> = lags.0.iter().map(|(label, lag)| (label.node, *lag)).collect();
        assert_eq!(lags, [(1, 8), (2, 3)]);
    }
}
