//! Passes requests on to the schema registry, so that the `ottla` command needs no other address or login for it.

use ottla_api::identity::Identity;
use ottla_proto::admin::{CallRegistryReply, CallRegistryRequest};
use ottla_registry::{Call, Refusal};
use ottla_wire::error_code::ErrorCode;
use tonic::{Code, Status};

use super::status;
use crate::operations::{Node, Requester};

pub(super) async fn call(
    node: &Node,
    caller: &Requester,
    request: CallRegistryRequest,
) -> Result<CallRegistryReply, Status> {
    node.ready().await?;
    let Some(context) = node.broker() else {
        return Ok(CallRegistryReply { no_broker: true, ..CallRegistryReply::default() });
    };
    // The registry treats its callers as Kafka clients: they get the ACLs for `User:*`, and every schema by its id.
    if caller.principal.is_anonymous() && node.rights.doors().clients_are_asked() {
        return Err(status(
            Code::Unauthenticated,
            ErrorCode::SaslAuthenticationFailed,
            "the schema registry requires a login, because the Kafka listeners do",
            "enable SASL or client certificates on the gRPC listener and authenticate, or use the registry's HTTP port",
        ));
    }
    let identity = Identity::new(caller.principal.clone(), caller.address.to_canonical());
    let CallRegistryRequest { method, target, body } = request;
    Ok(match context.ask_registry(&identity, Call { method, target, body }).await {
        Ok(body) => CallRegistryReply { body, ..CallRegistryReply::default() },
        Err(Refusal { code, message }) => {
            CallRegistryReply { error_code: code, message, ..CallRegistryReply::default() }
        }
    })
}
