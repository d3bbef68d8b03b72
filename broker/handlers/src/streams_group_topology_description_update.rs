//! StreamsGroupTopologyDescriptionUpdate 0: a member describes its topology for people who inspect the group (KIP-1331). Kafka
//! leaves the storage to a plugin. We answer as Kafka does without a plugin, and never ask a member for a description.

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};
use ottla_wire::text::Text;

use super::{Answer, Call};

/// Kafka's own words: clients log them.
const NO_PLUGIN: &str = "The broker has no streams group topology description plugin configured.";

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
) -> Answer {
    let access = context.access(&call);
    let (error, message) = match access.group(Operation::Read, &request.group_id) {
        Ok(()) => (ErrorCode::UnsupportedVersion, NO_PLUGIN),
        Err(refused) => (refused, refused.message()),
    };
    call.ready(&StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: error.code(),
        error_message: Some(Text::from_static(message)),
        ..Default::default()
    })
}
