//! Compares the disks of one node with the newest metadata, and says why they cannot be taken over.

use std::collections::{BTreeMap, BTreeSet};

use ottla_proto::metadata::PartitionRecord;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::take_over::{KafkaState, NodeReport, Obstacle, Replica};
use uuid::Uuid;

use super::names_directory;

const SAME_MOMENT: &str = "use the disks that Kafka ran on last, on every node. If these are those disks, start Kafka on all \
                           nodes, wait until all replicas are in sync, and stop it again";
/// Ottla's own leaders write such records too, and then Kafka must not start.
const RAN_BEFORE: &str = "use the disks that Kafka ran on last, on every node. If Ottla has already run on this node and has \
                          lost its metadata, move __cluster_metadata-0 to another location and start without --adopt";

pub(super) fn obstacle(problem: String, hint: impl Into<String>) -> Obstacle {
    Obstacle { problem, hint: hint.into() }
}

/// Node ids in a sentence.
pub fn listed<'a>(ids: impl IntoIterator<Item = &'a i32>) -> String {
    ids.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The replicas on a node's disks with the ids of their log directories, by topic id and partition.
pub(super) fn replicas_of(report: &NodeReport) -> BTreeMap<(&[u8], i32), (&Replica, &bytes::Bytes)> {
    let mut found: BTreeMap<_, (&Replica, _)> = BTreeMap::new();
    for directory in &report.directories {
        for replica in &directory.replicas {
            let key = (&replica.topic_id[..], replica.partition);
            // Of two copies, the broker serves the one that reaches further.
            let rank = |replica: &Replica| (replica.last_epoch, replica.log_end);
            if found.get(&key).is_none_or(|(other, _)| rank(other) < rank(replica)) {
                found.insert(key, (replica, &directory.directory_id));
            }
        }
    }
    found
}

/// Every partition with the name of its topic.
pub(super) fn partitions(state: &KafkaState) -> impl Iterator<Item = (&str, &PartitionRecord)> {
    // The partitions of a topic follow its record.
    let mut topic = "";
    state.records.iter().filter_map(move |record| match record.record.as_ref()? {
        Record::Topic(record) => {
            topic = &record.name;
            None
        }
        Record::Partition(partition) => Some((topic, partition)),
        _ => None,
    })
}

/// Names the first partition and counts the others.
fn some_of(found: &[(&str, &PartitionRecord)]) -> Option<String> {
    let ((topic, partition), others) = found.split_first()?;
    let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
    Some(format!("partition {} of topic {topic}{more}", partition.partition))
}

/// Whether two nodes belong to different clusters.
pub(super) fn other_cluster(one: &NodeReport, other: &NodeReport) -> Option<Obstacle> {
    (one.cluster_id != other.cluster_id).then(|| {
        let problem = format!(
            "the disks of node {} belong to cluster {}, but those of node {} belong to cluster {}",
            other.node_id, other.cluster_id, one.node_id, one.cluster_id
        );
        obstacle(problem, "check controller.quorum.voters, log.dirs and metadata.log.dir on both nodes")
    })
}

/// What is wrong with a node's property file or mounts. This does not change while Kafka runs.
pub fn wrong_setup(newest: &NodeReport, report: &NodeReport) -> Vec<Obstacle> {
    if let Some(stranger) = other_cluster(newest, report) {
        return vec![stranger];
    }
    let Some(state) = &newest.state else { return Vec::new() };
    [wrong_voters(state, report), missing_role(state, report), missing_directory(state, report)]
        .into_iter()
        .flatten()
        .collect()
}

/// Only all of Kafka's voters together are sure to have the newest log.
fn wrong_voters(state: &KafkaState, report: &NodeReport) -> Option<Obstacle> {
    if state.voters.is_empty() {
        let problem = "Kafka's metadata log does not say which controllers vote".to_owned();
        return Some(obstacle(problem, "start Kafka on all nodes, and stop it again"));
    }
    (report.is_controller && report.configured_voters != state.voters).then(|| {
        let problem = format!(
            "controller.quorum.voters on node {} does not list exactly the voters of Kafka's quorum: {}",
            report.node_id,
            listed(&state.voters)
        );
        let voters: Vec<_> = state.voters.iter().map(|id| format!("{id}@HOST:PORT")).collect();
        obstacle(problem, format!("set controller.quorum.voters={} on every controller", voters.join(",")))
    })
}

fn missing_role(state: &KafkaState, report: &NodeReport) -> Option<Obstacle> {
    let id = report.node_id;
    (!report.is_broker && brokers_with_replicas(state).contains(&id)).then(|| {
        obstacle(
            format!("node {id} has replicas in Kafka, but is not a broker"),
            "add broker to process.roles",
        )
    })
}

/// The registered brokers that have a replica.
pub(super) fn brokers_with_replicas(state: &KafkaState) -> BTreeSet<i32> {
    let used: BTreeSet<i32> =
        partitions(state).flat_map(|(_, partition)| partition.replicas.iter().copied()).collect();
    state.brokers.iter().map(|broker| broker.broker_id).filter(|id| used.contains(id)).collect()
}

/// A replica that is missing from a directory that is here was about to be created. One whose directory is missing may have records.
fn missing_directory(state: &KafkaState, report: &NodeReport) -> Option<Obstacle> {
    let found = replicas_of(report);
    let is_missing = |partition: &PartitionRecord| {
        let Some(at) = partition.replicas.iter().position(|id| *id == report.node_id) else { return false };
        let named =
            partition.directories.get(at).filter(|id| Uuid::from_slice(id).is_ok_and(names_directory));
        let is_elsewhere = named.map_or(!report.blank_directories.is_empty(), |id| {
            report.directories.iter().all(|directory| directory.directory_id != *id)
        });
        report.is_broker
            && is_elsewhere
            && !found.contains_key(&(&partition.topic_id[..], partition.partition))
    };
    let missing: Vec<_> = partitions(state).filter(|(_, partition)| is_missing(partition)).collect();
    let problem = format!(
        "{} is in a directory that is not listed in log.dirs on node {}",
        some_of(&missing)?,
        report.node_id
    );
    Some(obstacle(problem, where_is_the_directory(&report.blank_directories)))
}

/// The hint for a missing log directory. `blank`: the paths in `log.dirs` that nobody has written to.
pub fn where_is_the_directory(blank: &[String]) -> String {
    if blank.is_empty() {
        "add all of Kafka's log directories to log.dirs".to_owned()
    } else {
        format!("{} is empty: is its disk mounted?", blank.join(", "))
    }
}

/// Proof that a node's disks and the newest metadata log are not from the same stop of Kafka.
pub(super) fn wrong_moment(newest: &NodeReport, report: &NodeReport) -> Option<Obstacle> {
    let state = newest.state.as_ref()?;
    let id = report.node_id;
    let problem = if let Some(epoch) = forked_at(newest, report) {
        format!(
            "the metadata logs of nodes {id} and {} differ in epoch {epoch}: Kafka has run on two copies of these disks",
            newest.node_id
        )
    } else if rank(report) > rank(newest) {
        format!("the controllers' disks are older than those of node {id}, whose metadata log is longer")
    } else if let Some(partition) = newer_records(state, report) {
        let problem = format!(
            "the controllers' disks are older than those of node {id}: {partition} has records from a leader that \
             Kafka's metadata log does not know"
        );
        return Some(obstacle(problem, RAN_BEFORE));
    } else if has_missed_last_start(state, report) {
        format!("the disks of node {id} are from before its last start in Kafka")
    } else if has_stopped_in_part(report) {
        format!(
            "Kafka has closed only some log directories of node {id} cleanly: the others may be an earlier copy"
        )
    } else {
        return None;
    };
    Some(obstacle(problem, SAME_MOMENT))
}

/// Raft's order of logs: the greatest has every committed record.
pub(super) fn rank(report: &NodeReport) -> Option<(i32, i64)> {
    report.position.map(|position| (position.last_epoch, position.end_offset))
}

/// An epoch has one leader, so all logs of one cluster begin it with the same batch.
fn forked_at(newest: &NodeReport, report: &NodeReport) -> Option<i32> {
    let known: BTreeMap<_, _> =
        newest.epoch_starts.iter().map(|start| (start.epoch, start.checksum)).collect();
    let mut starts = report.epoch_starts.iter();
    starts
        .find(|start| known.get(&start.epoch).is_some_and(|sum| *sum != start.checksum))
        .map(|start| start.epoch)
}

fn newer_records(state: &KafkaState, report: &NodeReport) -> Option<String> {
    let found = replicas_of(report);
    let is_newer = |partition: &PartitionRecord| {
        let replica = found.get(&(&partition.topic_id[..], partition.partition));
        replica.is_some_and(|(replica, _)| replica.last_epoch > partition.leader_epoch)
    };
    some_of(&partitions(state).filter(|(_, partition)| is_newer(partition)).collect::<Vec<_>>())
}

/// Whether Kafka has flushed all logs of a broker at the end of its last registration.
pub(super) fn has_stopped_cleanly(state: &KafkaState, report: &NodeReport) -> bool {
    let own = state.brokers.iter().find(|broker| broker.broker_id == report.node_id);
    own.is_some_and(|broker| stops(report).all(|epoch| epoch == broker.broker_epoch))
}

/// A copy from a running broker has no marker of a clean shutdown. Kafka writes the markers of all directories within moments.
fn has_stopped_in_part(report: &NodeReport) -> bool {
    stops(report).any(|epoch| epoch >= 0) && stops(report).any(|epoch| epoch < 0)
}

/// The broker epochs in the markers of the directories that have replicas; -1: there is no marker.
fn stops(report: &NodeReport) -> impl Iterator<Item = i64> {
    let used = report.directories.iter().filter(|directory| !directory.replicas.is_empty());
    used.map(|directory| directory.stopped_broker_epoch)
}

/// Before Kafka unfences a broker, the broker has copied its own registration and removed the markers of its last clean shutdown.
fn has_missed_last_start(state: &KafkaState, report: &NodeReport) -> bool {
    let own = state.brokers.iter().find(|broker| broker.broker_id == report.node_id && broker.has_served);
    own.filter(|_| report.is_broker).is_some_and(|broker| {
        let mut stops = report.directories.iter().map(|directory| directory.stopped_broker_epoch);
        report.position.is_none_or(|position| position.end_offset <= broker.broker_epoch)
            || stops.any(|epoch| (0..broker.broker_epoch).contains(&epoch))
    })
}
