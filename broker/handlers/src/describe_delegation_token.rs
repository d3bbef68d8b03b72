//! DescribeDelegationToken 1-3: returns the tokens of some owners or of all: the caller's own, those that it can renew, and those
//! that it may see.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_api::context::BrokerContext;
use ottla_api::operations::tokens::Tokens;
use ottla_metadata::credentials::{DelegationToken, Principal as Owner};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::describe_delegation_token_response::{Renewer, Token};
use ottla_wire::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use ottla_wire::text::Text;

use super::delegation_tokens::tokens;
use super::{Answer, Call};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: DescribeDelegationTokenRequest,
) -> Answer {
    let response = match describe(context, &call, request) {
        Ok(tokens) => DescribeDelegationTokenResponse { tokens, ..Default::default() },
        Err(code) => DescribeDelegationTokenResponse { error_code: code.code(), ..Default::default() },
    };
    call.ready(&response)
}

fn describe(
    context: &BrokerContext,
    call: &Call,
    request: DescribeDelegationTokenRequest,
) -> Result<Vec<Token>, ErrorCode> {
    let tokens = tokens(context, call)?;
    let owners: Option<HashSet<Owner>> = request.owners.map(|owners| {
        let owner = |owner: ottla_wire::messages::describe_delegation_token_request::Owner| Owner {
            kind: owner.principal_type.to_string(),
            name: owner.principal_name.to_string(),
        };
        owners.into_iter().map(owner).collect()
    });
    let (access, image) = (context.access(call), context.image.current());
    Ok(tokens.describe(&image, &access, owners.as_ref()).map(|token| to_answer(token, &tokens)).collect())
}

fn to_answer(token: &DelegationToken, tokens: &Tokens<'_>) -> Token {
    let renewer = |renewer: &Owner| Renewer {
        principal_type: Text::from(renewer.kind.as_str()),
        principal_name: Text::from(renewer.name.as_str()),
    };
    Token {
        principal_type: Text::from(token.owner.kind.as_str()),
        principal_name: Text::from(token.owner.name.as_str()),
        token_requester_principal_type: Text::from(token.requester.kind.as_str()),
        token_requester_principal_name: Text::from(token.requester.name.as_str()),
        issue_timestamp: token.issue_ms,
        expiry_timestamp: token.expiry_ms,
        max_timestamp: token.max_ms,
        token_id: Text::from(token.id.as_str()),
        hmac: tokens.hmac(&token.id),
        renewers: token.renewers.iter().map(renewer).collect(),
    }
}
