//! CreateDelegationToken 1-3: creates a temporary password for the caller or, from version 3 on, for another user (KIP-48,
//! KIP-373).

use std::sync::Arc;

use ottla_api::context::BrokerContext;
use ottla_api::operations::tokens::owner as owner_of;
use ottla_metadata::credentials::Principal as Owner;
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use ottla_wire::text::Text;

use super::delegation_tokens::{carry_out, tokens};
use super::{Answer, Call};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: CreateDelegationTokenRequest,
) -> Answer {
    let context = Arc::clone(context);
    let owner = match &request.owner_principal_name {
        Some(name) if !name.is_empty() => Owner {
            kind: request.owner_principal_type.as_deref().unwrap_or_default().to_owned(),
            name: name.to_string(),
        },
        _ => owner_of(&call.principal),
    };
    let permitted =
        tokens(&context, &call).and_then(|tokens| tokens.check_owner(&context.access(&call), &owner));
    if let Err(code) = permitted {
        return call.ready(&answer(&call, &owner, Err(code)));
    }
    let at = call.clone();
    call.exclusive(async move {
        let created = create(&context, &at, &request, &owner).await;
        answer(&at, &owner, created)
    })
}

/// A new token: its id, its HMAC and its times.
type Created = (String, bytes::Bytes, proto::DelegationTokenReply);

async fn create(
    context: &BrokerContext,
    call: &Call,
    request: &CreateDelegationTokenRequest,
    owner: &Owner,
) -> Result<Created, ErrorCode> {
    let tokens = tokens(context, call)?;
    let renewers: Vec<Owner> = request
        .renewers
        .iter()
        .map(|renewer| Owner {
            kind: renewer.principal_type.to_string(),
            name: renewer.principal_name.to_string(),
        })
        .collect();
    let command = tokens.create(owner, &renewers, request.max_lifetime_ms).map_err(|error| error.code())?;
    let token_id = command.token_id.clone();
    let reply = carry_out(context, call, command).await?;
    let hmac = tokens.hmac(&token_id);
    Ok((token_id, hmac, reply))
}

fn answer(call: &Call, owner: &Owner, created: Result<Created, ErrorCode>) -> CreateDelegationTokenResponse {
    let requester = owner_of(&call.principal);
    let mut response = CreateDelegationTokenResponse {
        principal_type: Text::from(owner.kind.as_str()),
        principal_name: Text::from(owner.name.as_str()),
        token_requester_principal_type: Text::from(requester.kind),
        token_requester_principal_name: Text::from(requester.name),
        issue_timestamp_ms: -1,
        expiry_timestamp_ms: -1,
        max_timestamp_ms: -1,
        ..Default::default()
    };
    match created {
        Ok((token_id, hmac, reply)) => {
            response.issue_timestamp_ms = reply.issue_ms;
            response.expiry_timestamp_ms = reply.expiry_ms;
            response.max_timestamp_ms = reply.max_ms;
            response.token_id = Text::from(token_id);
            response.hmac = hmac;
        }
        Err(code) => response.error_code = code.code(),
    }
    response
}
