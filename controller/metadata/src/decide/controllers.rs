//! The controllers that the cluster knows, and the features that they support. The quorum itself decides who votes.

use ottla_proto::controller as proto;
use ottla_proto::metadata as records;
use ottla_proto::metadata::MetadataRecord;
use ottla_proto::metadata::metadata_record::Record;
use ottla_wire::error_code::ErrorCode;
use uuid::Uuid;

use super::{Refusal, Situation, record};
use crate::features::{
    CONTROLLERS_METADATA_VERSION, FeatureRange, METADATA_VERSION, UNREGISTER_CONTROLLER_METADATA_VERSION,
    misfit,
};

/// Registers a controller, or takes note of what has changed with it.
pub(super) fn register(
    situation: Situation<'_>,
    command: &proto::RegisterController,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let image = situation.image;
    let Some(registration) = &command.registration else {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "the registration is missing"));
    };
    if registration.node_id < 0 || Uuid::from_slice(&registration.incarnation).is_err() {
        let text = "a controller must have an id of at least 0 and an incarnation of 16 bytes";
        return Err(Refusal::new(ErrorCode::InvalidRegistration, text));
    }
    // Nodes may run that do not understand the record.
    if image.feature_level(METADATA_VERSION) < CONTROLLERS_METADATA_VERSION {
        return Ok(Vec::new());
    }
    let ranges: Vec<FeatureRange> = registration.features.iter().map(FeatureRange::from).collect();
    if let Some(why) = misfit(image, &ranges) {
        let text = format!("the controller's software is not compatible: {why}");
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, text));
    }
    let known = image.controller(registration.node_id);
    if known.is_some_and(|known| known.to_record() == *registration) {
        return Ok(Vec::new());
    }
    Ok(vec![record(Record::RegisterController(registration.clone()))])
}

/// Forgets a controller at somebody's wish.
pub(super) fn unregister(
    situation: Situation<'_>,
    command: proto::UnregisterController,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let id = command.node_id;
    if id == command.leader_id {
        let text = format!("controller {id} leads the quorum and cannot be unregistered");
        return Err(Refusal::new(ErrorCode::InvalidRequest, text));
    }
    if situation.image.feature_level(METADATA_VERSION) < UNREGISTER_CONTROLLER_METADATA_VERSION {
        let text = format!(
            "unregistering controllers requires {METADATA_VERSION} \
                     {UNREGISTER_CONTROLLER_METADATA_VERSION}; once all nodes run this version of Ottla, run \
                     'ottla feature upgrade {METADATA_VERSION} {UNREGISTER_CONTROLLER_METADATA_VERSION}'"
        );
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, text));
    }
    let forgotten = forget_controller(situation, id);
    if forgotten.is_empty() {
        let text = format!("controller {id} is not registered");
        return Err(Refusal::new(ErrorCode::ControllerIdNotRegistered, text));
    }
    Ok(forgotten)
}

/// Forgets a controller that follows the quorum no more.
pub fn forget_controller(situation: Situation<'_>, node_id: i32) -> Vec<MetadataRecord> {
    let known = situation.image.controller(node_id);
    let forgotten = |_| record(Record::UnregisterController(records::UnregisterControllerRecord { node_id }));
    known.map(forgotten).into_iter().collect()
}
