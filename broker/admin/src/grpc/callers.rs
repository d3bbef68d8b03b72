//! Who calls the gRPC port, and whether it may act as a node.

use ottla_api::authorization::{Access, Operation};
use ottla_proto::transport::Gate;
use ottla_security::{GrpcCaller, NodeLogin};
use tonic::{Request, Status};

use super::AdminService;
use crate::operations::Requester;

/// Who calls, as the connection says, and the message. Without a caller a request is refused: an identity that is made up here could
/// pass by a rule that denies something to an address.
pub(super) fn identify<T>(request: Request<T>) -> Result<(Requester, T), Status> {
    let caller = request.extensions().get::<GrpcCaller>().map(requester);
    let caller = caller.ok_or_else(|| Status::unauthenticated("the request does not identify the caller"))?;
    Ok((caller, request.into_inner()))
}

fn requester(caller: &GrpcCaller) -> Requester {
    Requester { principal: caller.principal.clone(), address: caller.address.ip(), is_node: caller.is_node }
}

/// Decides who can do what nodes do. If the cluster secret is required, that is only who has it: commands of nodes are carried out
/// without further checks, so the right ClusterAction would be as much as that of a super user.
///
/// Without a required secret, callers with the right ClusterAction pass. The ACLs come from this node's image, which a starting node does
/// not have yet; super users need none. Without an authorizer, everybody passes. A caller that we know nothing about does not pass.
pub fn node_gate(admin: &AdminService, nodes: &NodeLogin) -> Gate {
    let (admin, nodes) = (admin.clone(), nodes.clone());
    Gate::new(move |extensions| {
        let Some(caller) = extensions.get::<GrpcCaller>() else { return false };
        acts_as_node(&admin, &nodes, caller, |rights| rights.cluster(Operation::ClusterAction).is_ok())
    })
}

pub(super) fn acts_as_node(
    admin: &AdminService,
    nodes: &NodeLogin,
    caller: &GrpcCaller,
    has_right: fn(&Access) -> bool,
) -> bool {
    if caller.is_node {
        return true;
    }
    // Where callers have to sign in, one by the name of ANONYMOUS is a user as any other.
    if nodes.is_being_introduced()
        && admin.node.rights.doors().grpc_was_open()
        && caller.principal.is_anonymous()
    {
        return true;
    }
    // Without an authorizer, everybody has every right.
    !nodes.is_required() && has_right(&admin.node.rights.of(&requester(caller)))
}
