//! UpdateFeatures 0-2: raises and lowers the levels of cluster features (KIP-584, KIP-1022). Either all changes of a request are
//! made or none.

use std::sync::Arc;

use ottla_api::authorization::REFUSED;
use ottla_api::context::BrokerContext;
use ottla_api::operations::{controller, permissions};
use ottla_proto::controller as proto;
use ottla_security::Principal;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::update_features_request::FeatureUpdate;
use ottla_wire::messages::update_features_response::Result as Updated;
use ottla_wire::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_wire::text::Text;

use super::forward::{patience, submit};
use super::{Answer, Call};

/// From this version on the request says how a level may change, and not only whether it may sink.
const UPGRADE_TYPE_FROM: i16 = 1;
/// From this version on there is one outcome for all.
const ONE_OUTCOME_FROM: i16 = 2;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: UpdateFeaturesRequest) -> Answer {
    let context = Arc::clone(context);
    let version = call.version;
    if let Err(code) = context.access(&call).cluster(permissions::UPDATE_FEATURES) {
        let mut response = UpdateFeaturesResponse::default();
        refuse(&mut response, code, REFUSED.to_owned());
        return call.ready(&response);
    }
    let by = Arc::clone(&call.principal);
    call.exclusive(async move { update(&context, &by, version, request).await })
}

async fn update(
    context: &BrokerContext,
    by: &Principal,
    version: i16,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let command = proto::UpdateFeatures {
        validate_only: version >= UPGRADE_TYPE_FROM && request.validate_only,
        updates: request.feature_updates.iter().map(|update| to_command(version, update)).collect(),
        ..proto::UpdateFeatures::default()
    };
    let outcome = submit(context, by, command, patience(request.timeout_ms)).await.and_then(|reply| {
        let mut features = reply.features.into_iter();
        Ok(features.try_for_each(|feature| controller::outcome(feature.error_code, feature.message))?)
    });
    let mut response = UpdateFeaturesResponse::default();
    match outcome {
        Ok(()) if version < ONE_OUTCOME_FROM => {
            response.results = request
                .feature_updates
                .iter()
                .map(|update| Updated { feature: update.feature.clone(), ..Default::default() })
                .collect();
        }
        Ok(()) => {}
        Err((code, message)) => refuse(&mut response, code, message),
    }
    response
}

fn refuse(response: &mut UpdateFeaturesResponse, code: ErrorCode, message: String) {
    response.error_code = code.code();
    response.error_message = Some(Text::from(message));
}

fn to_command(version: i16, update: &FeatureUpdate) -> proto::FeatureUpdate {
    let upgrade_type = match version {
        UPGRADE_TYPE_FROM.. => i32::from(update.upgrade_type),
        _ => controller::upgrade_type(update.allow_downgrade),
    };
    proto::FeatureUpdate {
        name: update.feature.to_string(),
        level_max: i32::from(update.max_version_level),
        upgrade_type,
    }
}
