//! AddRaftVoter 0-1: gives a vote to a controller that follows the quorum (KIP-853). With version 1, a client can ask for an
//! answer before the change is committed (KIP-1186). We always answer after the commit, which tells the client more.

use std::sync::Arc;

use ottla_api::authorization::REFUSED;
use ottla_api::context::BrokerContext;
use ottla_api::operations::audit::Author;
use ottla_api::operations::{controller, permissions};
use ottla_metadata::config::get_list;
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::add_raft_voter_request::Listener;
use ottla_wire::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use ottla_wire::text::Text;

use super::forward::{cluster_turn, patience};
use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: AddRaftVoterRequest) -> Answer {
    let context = Arc::clone(context);
    if let Err(code) = context.access(&call).cluster(permissions::CHANGE_QUORUM) {
        return call.ready(&AddRaftVoterResponse {
            error_code: code.code(),
            error_message: Some(REFUSED.into()),
            ..Default::default()
        });
    }
    let author = Author::kafka(&call.principal);
    call.exclusive(async move {
        let mut response = AddRaftVoterResponse::default();
        if let Err((code, message)) = add(&context, author, request).await {
            response.error_code = code.code();
            response.error_message = Some(Text::from(message));
        }
        response
    })
}

async fn add(
    context: &BrokerContext,
    author: Author,
    request: AddRaftVoterRequest,
) -> Result<(), (ErrorCode, String)> {
    check_cluster(context, request.cluster_id.as_deref())?;
    if request.voter_id < 0 {
        return Err((ErrorCode::InvalidRequest, format!("{} is not a valid node id", request.voter_id)));
    }
    if request.voter_directory_id.is_nil() {
        let text = "the voter's directory id is missing: 'ottla quorum status' shows it for each observer";
        return Err((ErrorCode::InvalidRequest, text.to_owned()));
    }
    let endpoint = endpoint(context, &request.listeners)?;
    let change = proto::change_quorum_request::Change::Add(proto::AddVoter {
        node_id: request.voter_id,
        incarnation: bytes::Bytes::copy_from_slice(request.voter_directory_id.as_bytes()),
        endpoint,
    });
    change_quorum(context, author, change, request.timeout_ms).await
}

/// Where the new voter is: at the listener that has the name of this node's controllers' listener, or else the first.
fn endpoint(context: &BrokerContext, listeners: &[Listener]) -> Result<String, (ErrorCode, String)> {
    let names = get_list(&context.options.properties, "controller.listener.names");
    let named =
        listeners.iter().find(|listener| names.iter().any(|name| listener.name.eq_ignore_ascii_case(name)));
    let listener = named
        .or_else(|| listeners.first())
        .filter(|listener| listener.port != 0 && !listener.host.is_empty());
    let Some(listener) = listener else {
        let text = "the host and port of the new voter's listener are missing".to_owned();
        return Err((ErrorCode::InvalidRequest, text));
    };
    let (host, port) = (&*listener.host, listener.port);
    Ok(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

/// Refuses a request that is meant for another cluster.
pub(super) fn check_cluster(
    context: &BrokerContext,
    cluster_id: Option<&str>,
) -> Result<(), (ErrorCode, String)> {
    let image = context.image.current();
    match cluster_id {
        Some(theirs) if theirs != image.cluster_id() => {
            let text =
                format!("the request is for cluster {theirs}, but this is cluster {}", image.cluster_id());
            Err((ErrorCode::InconsistentClusterId, text))
        }
        _ => Ok(()),
    }
}

/// Has the controller that leads change the quorum.
pub(super) async fn change_quorum(
    context: &BrokerContext,
    author: Author,
    change: proto::change_quorum_request::Change,
    timeout_ms: i32,
) -> Result<(), (ErrorCode, String)> {
    let patience = patience(timeout_ms);
    let turn = cluster_turn(patience).await?;
    controller::change_quorum(&context.controller, &context.image, author, turn, change, patience).await?;
    Ok(())
}
