//! UnregisterController 0: removes a controller from the cluster's metadata (KIP-1312). It keeps its vote, and it registers again
//! if it still runs.

use std::sync::Arc;
use std::time::Duration;

use ottla_api::authorization::{Operation, REFUSED};
use ottla_api::context::BrokerContext;
use ottla_proto::controller as proto;
use ottla_wire::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use ottla_wire::text::Text;

use super::forward::submit;
use super::{Answer, Call};

/// The request names no timeout; this is the broker's `request.timeout.ms`.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: UnregisterControllerRequest,
) -> Answer {
    let context = Arc::clone(context);
    let mut response = UnregisterControllerResponse::default();
    if let Err(code) = context.access(&call).cluster(Operation::Alter) {
        response.error_code = code.code();
        response.error_message = Some(REFUSED.into());
        return call.ready(&response);
    }
    // The active controller adds its own id.
    let command = proto::UnregisterController { node_id: request.controller_id, leader_id: -1 };
    let by = Arc::clone(&call.principal);
    call.exclusive(async move {
        if let Err((code, message)) = submit(&context, &by, command, PATIENCE).await {
            response.error_code = code.code();
            response.error_message = Some(Text::from(message));
        }
        response
    })
}
