//! Heartbeat 0-4: keeps a member in its classic group and tells it about rebalances.

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::Heartbeat;
use ottla_wire::messages::{HeartbeatRequest, HeartbeatResponse};

use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: HeartbeatRequest) -> Answer {
    let permitted = context.access(&call).group(Operation::Read, &request.group_id);
    let command = Heartbeat::from_request(request);
    let reply = context.groups.submit_if(&call.caller, permitted, command);
    call.waiting(async move {
        let code = reply.await;
        HeartbeatResponse { error_code: code.code(), ..Default::default() }
    })
}
