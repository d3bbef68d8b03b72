//! JoinGroup 0-9: a member joins a classic group and waits for the others.

use ottla_coordinator::group::Join;
use ottla_wire::messages::JoinGroupRequest;

use super::authorization::Operation;
use super::groups::client_of;
use super::{Answer, Call, Client, Dispatcher};

pub(super) fn handle(
    dispatcher: &Dispatcher,
    _: &mut Client,
    call: Call,
    request: JoinGroupRequest,
) -> Answer {
    let permitted = dispatcher.context.access(&call).group(Operation::Read, &request.group_id);
    let join = Join::from_request(request, call.version, client_of(&call), uuid::Uuid::new_v4());
    let reply = dispatcher.context.groups.submit_if(&call.caller, permitted, join);
    let version = call.version;
    call.waiting(async move { reply.await.into_response(version) })
}
