//! LeaveGroup 0-5: members leave a classic group; from version 3 on, several at once.

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::Leave;
use ottla_wire::messages::LeaveGroupRequest;

use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: LeaveGroupRequest) -> Answer {
    let version = call.version;
    let permitted = context.access(&call).group(Operation::Read, &request.group_id);
    let command = Leave::from_request(request, version);
    let reply = context.groups.submit_if(&call.caller, permitted, command);
    call.waiting(async move { reply.await.into_response(version) })
}
