//! The metadata and the settings that a cluster starts with.

use std::sync::Arc;

use ottla_coordinator::transaction::TransactionVersion;
use ottla_metadata::image::MetadataImage;
use ottla_replica::MachineOptions;

use super::broker::Settings;
use super::plan::{Family, Plan};
use crate::fault::Fault;
use crate::metadata::{self, Controller};

/// The first controller, and the metadata of the cluster that it has created.
pub(super) fn first_controller(plan: &Plan, fault: Fault) -> (Controller, Arc<MetadataImage>) {
    let mut controller = Controller::new(plan.min_insync_replicas, fault == Fault::UncleanElection);
    if plan.failing_disks && fault != Fault::BelievesReturned {
        controller = controller.comparing_logs();
    }
    let ids: Vec<i32> = (1..=plan.brokers).collect();
    let replicas =
        |partition: i32| -> Vec<i32> { (0..3).map(|at| (partition + at) % plan.brokers + 1).collect() };
    let partitions: Vec<Vec<i32>> = (0..plan.all_partitions()).map(replicas).collect();
    let mut first = controller.first_image(&ids, &partitions);
    if plan.family == Family::Properties && fault != Fault::MinimumOfOwnFile {
        first = metadata::commit(&first, &controller.begin_properties(&first));
    }
    (controller, first)
}

pub(super) fn settings_of(
    id: i32,
    plan: &Plan,
    image: &MetadataImage,
    fault: Fault,
    trace: bool,
) -> Settings {
    let min_insync_replicas =
        if fault == Fault::NoMinimum { 1 } else { metadata::minimum(image, plan.minimum_in_file(id)) };
    Settings {
        machine: MachineOptions {
            lag_ms_max: plan.lag_ms_max,
            min_insync_replicas,
            synced_only: plan.synced_only && fault != Fault::NoSync,
        },
        fault,
        forgets_syncs: plan.family == Family::Recovery,
        heartbeat_us: plan.session_timeout_ms * 1_000 / 5,
        lease_ms: plan.session_timeout_ms,
        trace,
        coordinators_from: plan.partitions,
        places_at: plan.places_at(),
        transaction_version: TransactionVersion::V2,
    }
}
