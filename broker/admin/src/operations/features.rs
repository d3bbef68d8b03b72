//! Lists the features of the cluster and changes their levels.

use ottla_api::operations::controller::{outcome, upgrade_type};
use ottla_api::operations::permissions;
use ottla_metadata::features::SUPPORTED;
use ottla_proto::admin as proto;
use ottla_proto::controller;

use super::error::given;
use super::{AdminError, Node, Requester};

/// Everybody may see them, as in the Kafka protocol.
pub(crate) async fn describe(node: &Node) -> Result<Vec<proto::Feature>, AdminError> {
    node.ready().await?;
    let image = node.image.current();
    let features = SUPPORTED.iter().map(|feature| proto::Feature {
        name: feature.name.to_owned(),
        level: image.feature_level(feature.name).into(),
        level_min: feature.level_min.into(),
        level_max: feature.level_max.into(),
    });
    Ok(features.collect())
}

/// Raises or lowers the level of one feature.
pub(crate) async fn update(
    node: &Node,
    by: &Requester,
    request: proto::UpdateFeatureRequest,
) -> Result<(), AdminError> {
    node.rights.check_cluster(by, permissions::UPDATE_FEATURES)?;
    let command = controller::UpdateFeatures {
        validate_only: request.validate_only,
        updates: vec![controller::FeatureUpdate {
            name: request.name,
            level_max: given(request.level, "level")?,
            upgrade_type: upgrade_type(request.downgrade),
        }],
        ..controller::UpdateFeatures::default()
    };
    let reply = node.changes.submit(&by.principal, command).await?;
    let updated = reply.features.into_iter().try_for_each(|one| outcome(one.error_code, one.message));
    updated
        .map_err(|error| AdminError::from(error).with_hint("'ottla feature list' shows the available levels"))
}
