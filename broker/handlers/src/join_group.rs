//! JoinGroup 0-9: a member joins a classic group and waits for the others.

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::Join;
use ottla_wire::messages::JoinGroupRequest;

use super::groups::client_of;
use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: JoinGroupRequest) -> Answer {
    let permitted = context.access(&call).group(Operation::Read, &request.group_id);
    let join = Join::from_request(request, call.version, client_of(&call), uuid::Uuid::new_v4());
    let reply = context.groups.submit_if(&call.caller, permitted, join);
    let version = call.version;
    call.waiting(async move { reply.await.into_response(version) })
}
