//! Requests that only Ottla's brokers send (`ottla_wire::between_brokers`).
//!
//! With two of them, the sender says who the client is. So they are accepted only on the listener that brokers use among themselves,
//! and only with the right ClusterAction. For everybody else, they are APIs that do not exist.

use std::net::SocketAddr;
use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::identity::Identity;
use ottla_wire::api::ApiKey;
use ottla_wire::between_brokers::{
    Body, BrokerRequest, ChangeSchemas, ReadSchemas, ReadTierIndexes, Relay, SchemasChanged, VERSION,
    response_frame,
};
use ottla_wire::decode::Decoder;
use ottla_wire::header::RequestHeader;

use super::{Answer, Client, Dispatcher, Response};

/// What clients can do over HTTP. Nothing here changes who may do what.
const RELAYED: [ApiKey; 17] = [
    ApiKey::Metadata,
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::FindCoordinator,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::ListGroups,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::InitProducerId,
    ApiKey::DescribeConfigs,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
];

/// `None`: this is no valid request of a broker.
pub(super) fn handle(
    dispatcher: &Dispatcher,
    client: &mut Client,
    header: &RequestHeader,
    decoder: &mut Decoder,
) -> Option<Answer> {
    let context = &dispatcher.context;
    let is_known = header.api_version == VERSION
        && matches!(
            header.api_key,
            Relay::KEY | ReadSchemas::KEY | ChangeSchemas::KEY | ReadTierIndexes::KEY
        );
    if !is_known || client.is_signing_in || *client.listener != *context.options.inter_broker_listener {
        return None;
    }
    context
        .access_of(&client.principal.to_string().into(), &client.host)
        .cluster(Operation::ClusterAction)
        .ok()?;
    client.asks_for_others = true;
    let correlation_id = header.correlation_id;
    match header.api_key {
        Relay::KEY => relay(dispatcher, client, header, Relay::read(decoder).ok()?),
        ReadSchemas::KEY => Some(Answer::Ready(respond(
            correlation_id,
            &context.schemas.read(&ReadSchemas::read(decoder).ok()?),
        ))),
        ReadTierIndexes::KEY => {
            let (replicas, request) = (Arc::clone(&context.replicas), ReadTierIndexes::read(decoder).ok()?);
            Some(Answer::Exclusive(Box::pin(async move {
                let answers =
                    tokio::task::spawn_blocking(move || replicas.answer_tier_questions(request.questions));
                match answers.await {
                    Ok(Some(answers)) => respond(correlation_id, &answers),
                    _ => Response {
                        close: Some("cannot read a ReadTierIndexes request".to_owned()),
                        ..Response::default()
                    },
                }
            })))
        }
        _ => {
            let ChangeSchemas { sender, method, target, body } = ChangeSchemas::read(decoder).ok()?;
            let (context, identity) = (Arc::clone(context), Identity::of(&sender)?);
            let call = ottla_registry::Call { method: method.into(), target: target.into(), body };
            Some(Answer::Exclusive(Box::pin(async move {
                let changed = match context.change_registry(&identity, call).await {
                    Ok(body) => SchemasChanged { error_code: 0, body },
                    Err(refusal) => SchemasChanged { error_code: refusal.code, body: refusal.message.into() },
                };
                respond(correlation_id, &changed)
            })))
        }
    }
}

fn relay(
    dispatcher: &Dispatcher,
    broker: &mut Client,
    header: &RequestHeader,
    relay: Relay,
) -> Option<Answer> {
    let Relay { sender, api_key, api_version, body } = relay;
    ApiKey::from_code(api_key).filter(|key| RELAYED.contains(key))?;
    let mut client = Client::new(SocketAddr::new(sender.host.parse().ok()?, 0), Arc::clone(&broker.listener));
    client.principal = Identity::of(&sender)?.principal;
    let header = RequestHeader { api_key, api_version, ..header.clone() };
    let answer = dispatcher.dispatch_body(&mut client, header, body);
    broker.handled = client.handled;
    // The next request on this connection can be another client's.
    Some(Answer::Exclusive(Box::pin(async move { Response { mute_ms: 0, ..answer.response().await } })))
}

fn respond(correlation_id: i32, body: &impl Body) -> Response {
    match response_frame(correlation_id, body) {
        Ok(segments) => segments.into(),
        Err(error) => {
            Response { close: Some(format!("cannot encode a response: {error}")), ..Response::default() }
        }
    }
}
