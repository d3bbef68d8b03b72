//! The metadata and the settings that a cluster starts with.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_ids::BrokerId;
use ottla_metadata::image::MetadataImage;
use ottla_partitions::ReplicaOptions;

use super::host::Settings;
use super::plan::Plan;
use crate::fault::Fault;
use crate::metadata::{self, Controller, TOPICS};

/// The first controller, and the metadata of the cluster that it has created.
pub(super) fn first_controller(plan: &Plan, fault: Fault) -> (Controller, Arc<MetadataImage>) {
    let mut controller = Controller::new(plan.min_insync_replicas, fault == Fault::UncleanElection);
    if plan.failing_disks && fault != Fault::BelievesReturned {
        controller = controller.comparing_logs();
    }
    let ids: Vec<i32> = (1..=plan.brokers).collect();
    let replicas =
        |partition: i32| -> Vec<i32> { (0..3).map(|at| (partition + at) % plan.brokers + 1).collect() };
    let of_topics =
        [0..plan.partitions, plan.partitions..plan.places_at(), plan.places_at()..plan.all_partitions()];
    let [data, internal @ ..] = of_topics.map(|numbers| numbers.map(replicas).collect::<Vec<_>>());
    let mut first = controller.first_image(&ids, &data);
    for (name, partitions) in
        TOPICS[1..].iter().zip(internal).filter(|(_, partitions)| !partitions.is_empty())
    {
        first = controller.with_topic(&first, name, &partitions);
    }
    if plan.has_different_files() && fault != Fault::MinimumOfOwnFile {
        first = metadata::commit(&first, &controller.begin_properties(&first));
    }
    (controller, first)
}

/// `first` is the first image.
pub(super) fn settings_of(
    id: i32,
    plan: &Plan,
    first: &MetadataImage,
    fault: Fault,
    drift_ppm: u64,
) -> Settings {
    let minimum = if fault == Fault::NoMinimum { 1 } else { plan.minimum_in_file(id) };
    let mut properties = BTreeMap::from([("min.insync.replicas".to_owned(), minimum.to_string())]);
    if plan.synced_only && fault != Fault::NoSync {
        properties.insert("log.flush.interval.messages".to_owned(), "1".to_owned());
    }
    let disk = PathBuf::from(format!("broker-{id}"));
    let log_dirs =
        if plan.administrators { vec![disk.join("a"), disk.join("b")] } else { vec![disk.join("a")] };
    let mut replica = ReplicaOptions {
        replica_lag_time_ms_max: plan.lag_ms_max,
        // A follower that waits for records must not seem to lag.
        replica_fetch_wait_ms_max: i32::try_from(plan.lag_ms_max / 2).map_or(500, |half| half.min(500)),
        // About 20 batches, so that a follower needs several fetches to catch up.
        replica_fetch_partition_bytes_max: 2_000,
        replica_socket_timeout_ms: 2_000,
        // Several threads would share the logs out in any order.
        recovery_threads: 1,
        high_watermark_checkpoint_ms: 1_500,
        recovery_point_checkpoint_ms: if plan.administrators { 3_000 } else { 60_000 },
        delete_delay_ms: 2_000,
        ..ReplicaOptions::new(BrokerId(id), log_dirs)
    };
    replica.cleaner.enable = false;
    let of_topic = |name| {
        (0..)
            .take(first.topic_by_name(name).map_or(0, |topic| topic.partitions.len()))
            .map(move |index| (name, index))
    };
    Settings {
        seed: plan.seed,
        fault,
        disk,
        replica,
        properties: Arc::new(properties),
        partitions: TOPICS.into_iter().flat_map(of_topic).collect(),
        controllers: plan.controllers,
        session_timeout_ms: plan.session_timeout_ms,
        drift_ppm,
    }
}
