//! Decides what a cluster begins with when it takes over the disks of several Kafka nodes (`docs/adr/003-taking-over-a-cluster.md`).
//!
//! Every node reports what is on its disks. When all voters and all brokers with replicas have reported, the newest metadata log
//! among the voters counts: its owner could have won Kafka's next election and committed all of it. No partition has a leader at
//! first. The replicas that Kafka knew to be complete are *returning*, so they compare their logs as after any other full stop.

use std::collections::{BTreeMap, BTreeSet};

use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{MetadataRecord, PartitionRecord, ResourceType};
use ottla_proto::take_over::{Agreement, KafkaState, NodeReport, Obstacle, Replica};

use super::beginning::{MIN_ISR, setting};
use super::obstacles::{
    brokers_with_replicas, has_stopped_cleanly, obstacle, other_cluster, rank, replicas_of, wrong_moment,
    wrong_setup,
};
use crate::image::{LogIndex, MetadataImage};

/// What the reports so far allow.
#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    /// These nodes must report too.
    Waiting(Vec<i32>),
    /// The disks cannot be taken over.
    Refused(Vec<Obstacle>),
    /// They can.
    Agreed(Box<Agreement>),
}

/// The report with the newest metadata log; of equal ones, the last.
pub fn newest<'a>(reports: impl IntoIterator<Item = &'a NodeReport>) -> Option<&'a NodeReport> {
    reports.into_iter().filter(|report| report.state.is_some()).max_by_key(|report| rank(report))
}

/// The nodes that must take part.
pub fn needed_nodes(state: &KafkaState) -> BTreeSet<i32> {
    let mut needed = brokers_with_replicas(state);
    needed.extend(&state.voters);
    needed
}

/// Judges the reports, which are by node id. `voters`: those in `controller.quorum.voters`.
pub fn decide(voters: &[i32], reports: &BTreeMap<i32, NodeReport>) -> Verdict {
    let mut all = reports.values();
    // First, because another cluster's log would name nodes that never come.
    if let Some(stranger) = all.next().and_then(|first| all.find_map(|other| other_cluster(first, other))) {
        return Verdict::Refused(vec![stranger]);
    }
    let has_log = |id: &i32| reports.get(id).is_some_and(|report| report.state.is_some());
    let awaited: Vec<i32> = voters.iter().copied().filter(|id| !has_log(id)).collect();
    let chosen = newest(voters.iter().filter_map(|id| reports.get(id))).filter(|_| awaited.is_empty());
    let Some((chosen, state)) = chosen.and_then(|chosen| Some((chosen, chosen.state.as_ref()?))) else {
        return Verdict::Waiting(awaited);
    };
    let awaited: Vec<i32> = needed_nodes(state).into_iter().filter(|id| !reports.contains_key(id)).collect();
    // With the wrong voters, the missing ones do not know that they should report here.
    if !awaited.is_empty() && state.voters == voters {
        return Verdict::Waiting(awaited);
    }
    let mut obstacles: Vec<_> = reports.values().flat_map(|report| obstacles(chosen, report)).collect();
    obstacles.dedup();
    if !obstacles.is_empty() {
        return Verdict::Refused(obstacles);
    }
    let state = first_state(state, reports);
    if let Err(error) = MetadataImage::default().apply(LogIndex(1), &state.records) {
        let problem = format!("Kafka's metadata contradicts itself: {error}");
        return Verdict::Refused(vec![obstacle(
            problem,
            "copy the data with MirrorMaker instead (docs/migrating.md)",
        )]);
    }
    let positions = reports.iter().filter_map(|(id, report)| Some((*id, report.position?))).collect();
    let newest = NodeReport { state: Some(state), directories: Vec::new(), ..chosen.clone() };
    Verdict::Agreed(Box::new(Agreement { newest: Some(newest), positions }))
}

/// Why a node cannot take part in what was agreed. Its disks may have changed since it reported, or it comes late.
pub fn admit(agreement: &Agreement, report: &NodeReport) -> Vec<Obstacle> {
    let id = report.node_id;
    let Some(newest) = &agreement.newest else {
        return vec![obstacle(
            "the agreement is empty".to_owned(),
            "run the same version of Ottla on all nodes",
        )];
    };
    let has_changed = agreement.positions.get(&id).is_some_and(|then| Some(*then) != report.position);
    if has_changed && newest.cluster_id == report.cluster_id {
        return vec![obstacle(
            format!("Kafka's metadata log on node {id} has changed since the take-over began"),
            "stop all nodes, run 'ottla adopt undo' on each of them, and start them with --adopt again",
        )];
    }
    obstacles(newest, report)
}

fn obstacles(newest: &NodeReport, report: &NodeReport) -> Vec<Obstacle> {
    let mut found = wrong_setup(newest, report);
    if newest.cluster_id == report.cluster_id {
        found.extend(wrong_moment(newest, report));
    }
    found
}

/// Kafka's state, with what only the brokers' disks and files can tell.
fn first_state(state: &KafkaState, reports: &BTreeMap<i32, NodeReport>) -> KafkaState {
    let on_disks: BTreeMap<i32, _> = reports.iter().map(|(id, report)| (*id, replicas_of(report))).collect();
    let flushed: BTreeSet<i32> = reports
        .values()
        .filter(|report| has_stopped_cleanly(state, report))
        .map(|report| report.node_id)
        .collect();
    let mut first = state.clone();
    for record in &mut first.records {
        let Some(Record::Partition(partition)) = &mut record.record else { continue };
        let mut logs = BTreeMap::new();
        for (at, id) in partition.replicas.iter().enumerate() {
            let key = (&partition.topic_id[..], partition.partition);
            let Some((replica, directory)) = on_disks.get(id).and_then(|found| found.get(&key)) else {
                continue;
            };
            logs.insert(*id, (*replica).clone());
            // Kafka's metadata learns of a move between directories a little later.
            if let Some(known) = partition.directories.get_mut(at) {
                *known = (*directory).clone();
            }
        }
        partition.has_records = logs.values().any(|log| log.log_end > 0);
        let mut members = partition.isr.iter().chain(&partition.eligible_leader_replicas);
        partition.has_flushed_member = members.any(|id| logs.contains_key(id) && flushed.contains(id));
        partition.returning = returning(partition, &logs);
    }
    keep_minimum(&mut first, reports);
    first
}

/// The replicas that must show their logs before one of them leads.
fn returning(partition: &PartitionRecord, logs: &BTreeMap<i32, Replica>) -> Vec<i32> {
    let is_member = |id: &i32| partition.isr.contains(id) || partition.eligible_leader_replicas.contains(id);
    let members: Vec<_> = logs.iter().filter(|(id, _)| is_member(id)).map(|(_, log)| log).collect();
    // The members may have lost power, or their disks may be an earlier copy. A longer log then has records that they have lost.
    let is_ahead = |log: &Replica| {
        log.log_end > 0
            && !partition.has_flushed_member
            && members
                .iter()
                .all(|member| log.log_end > member.log_end && log.last_epoch >= member.last_epoch)
    };
    let is_anyone_complete = partition.replicas.iter().any(is_member);
    let counts = |id: &i32| !is_anyone_complete || is_member(id) || logs.get(id).is_some_and(is_ahead);
    partition.replicas.iter().copied().filter(counts).collect()
}

/// In Kafka, the file of a partition's leader sets `min.insync.replicas`. Here, the first controller's file would set it for all.
fn keep_minimum(first: &mut KafkaState, reports: &BTreeMap<i32, NodeReport>) {
    let of_brokers = reports.values().filter(|report| report.is_broker);
    let Some(highest) = of_brokers.map(|report| report.min_insync_replicas).max() else { return };
    let is_cluster_default = |record: &MetadataRecord| {
        matches!(&record.record, Some(Record::Config(config))
            if config.resource_type() == ResourceType::Broker && config.resource_name.is_empty() && config.name == MIN_ISR)
    };
    if reports.values().all(|report| report.min_insync_replicas == highest)
        || first.records.iter().any(is_cluster_default)
    {
        return;
    }
    first.records.push(setting(ResourceType::Broker, "", MIN_ISR, &highest.to_string()));
    first.differences.push(format!(
        "the property files differ in {MIN_ISR}, so the whole cluster uses the highest value of any broker: {highest}"
    ));
}
