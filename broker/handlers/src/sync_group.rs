//! SyncGroup 0-5: the leader of a classic group sends the assignment, and every member gets its part.

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::Sync;
use ottla_wire::messages::SyncGroupRequest;

use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: SyncGroupRequest) -> Answer {
    let permitted = context.access(&call).group(Operation::Read, &request.group_id);
    let command = Sync::from_request(request, call.version);
    let reply = context.groups.submit_if(&call.caller, permitted, command);
    call.waiting(async move { reply.await.into_response() })
}
