//! UnregisterBroker 0: removes a broker from the cluster's metadata (KIP-500). Its replicas stay assigned to it.

use std::sync::Arc;
use std::time::Duration;

use ottla_api::authorization::REFUSED;
use ottla_api::context::BrokerContext;
use ottla_api::operations::permissions;
use ottla_proto::controller as proto;
use ottla_wire::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_wire::text::Text;

use super::forward::submit;
use super::{Answer, Call};

/// The request names no timeout; this is the broker's `request.timeout.ms`.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: UnregisterBrokerRequest) -> Answer {
    let context = Arc::clone(context);
    if let Err(code) = context.access(&call).cluster(permissions::UNREGISTER_BROKER) {
        return call.ready(&UnregisterBrokerResponse {
            error_code: code.code(),
            error_message: Some(REFUSED.into()),
            ..Default::default()
        });
    }
    let command = proto::UnregisterBroker { broker_id: request.broker_id };
    let by = Arc::clone(&call.principal);
    call.exclusive(async move {
        let outcome = submit(&context, &by, command, PATIENCE).await;
        let mut response = UnregisterBrokerResponse::default();
        if let Err((code, message)) = outcome {
            response.error_code = code.code();
            response.error_message = Some(Text::from(message));
        }
        response
    })
}
