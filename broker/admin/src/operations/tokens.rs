//! Delegation tokens in the admin plane (KIP-48), for callers who have signed in. The rules are those of the Kafka protocol.

use std::collections::HashSet;

use ottla_api::operations::tokens::{NoTokens, Tokens, owner};
use ottla_metadata::credentials::{DelegationToken, Principal as Owner};
use ottla_proto::admin as proto;
use ottla_security::Principal;

use super::{AdminError, Kind, Node, Requester, permit};

/// Creates a token for the caller, or for the owner that it names.
pub(crate) async fn create(
    node: &Node,
    by: &Requester,
    request: proto::CreateTokenRequest,
) -> Result<proto::Token, AdminError> {
    let tokens = tokens(node, by).await?;
    let access = node.rights.access(by)?;
    let caller = owner(&by.principal);
    let owner = if request.owner.is_empty() { caller.clone() } else { principal(&request.owner)? };
    permit(tokens.check_owner(&access, &owner))?;
    let renewers = request.renewers.iter().map(|text| principal(text)).collect::<Result<Vec<_>, _>>()?;
    let command = tokens.create(&owner, &renewers, request.lifetime_ms)?;
    let id = command.token_id.clone();
    let reply = node.changes.submit(&by.principal, command).await?;
    Ok(proto::Token {
        hmac: tokens.hmac(&id),
        id,
        owner: owner.to_string(),
        requester: caller.to_string(),
        renewers: renewers.iter().map(ToString::to_string).collect(),
        issue_ms: reply.issue_ms,
        expiry_ms: reply.expiry_ms,
        max_ms: reply.max_ms,
    })
}

/// The tokens of these owners that the caller may see. No owners: of all.
pub(crate) async fn list(
    node: &Node,
    by: &Requester,
    owners: &[String],
) -> Result<Vec<proto::Token>, AdminError> {
    let tokens = tokens(node, by).await?;
    let access = node.rights.access(by)?;
    let owners = owners.iter().map(|text| principal(text)).collect::<Result<HashSet<_>, _>>()?;
    let image = node.image.current();
    let shown = tokens.describe(&image, &access, Some(&owners).filter(|owners| !owners.is_empty()));
    Ok(shown.map(|token| to_answer(token, &tokens)).collect())
}

/// Renews or ends a token. Returns when it expires now, in milliseconds since 1970.
pub(crate) async fn change(
    node: &Node,
    by: &Requester,
    request: proto::ChangeTokenRequest,
) -> Result<i64, AdminError> {
    let tokens = tokens(node, by).await?;
    let reply = if request.expire {
        let expire = tokens.expire(&node.image.current(), &request.hmac, request.period_ms);
        node.changes.submit(&by.principal, expire).await?
    } else {
        // One that was forgotten does not end the token now.
        let period_ms = if request.period_ms > 0 { request.period_ms } else { -1 };
        let renew = tokens.renew(&node.image.current(), &request.hmac, period_ms);
        node.changes.submit(&by.principal, renew).await?
    };
    Ok(reply.expiry_ms)
}

/// The tokens, once the node has metadata, if the caller may work with them.
async fn tokens<'a>(node: &'a Node, by: &Requester) -> Result<Tokens<'a>, AdminError> {
    node.ready().await?;
    Tokens::for_caller(&by.principal, node.token_secret.as_ref()).map_err(refusal)
}

fn refusal(why: NoTokens) -> AdminError {
    let (kind, message, hint) = match why {
        NoTokens::ByToken => (
            Kind::PermissionDenied,
            "you authenticated with a delegation token, which cannot be used to create other tokens",
            "authenticate with your own password or certificate",
        ),
        NoTokens::Anonymous => (
            Kind::PermissionDenied,
            "only authenticated users can create delegation tokens",
            "authenticate with --tls-cert FILE --tls-key FILE, or with --sasl-user NAME \
             --sasl-password-file FILE",
        ),
        NoTokens::Disabled => (
            Kind::FailedPrecondition,
            "delegation tokens are disabled",
            "set delegation.token.secret.key to the same secret on every node",
        ),
    };
    AdminError::new(kind, why.code(), message, hint)
}

/// Somebody as it is typed.
fn principal(text: &str) -> Result<Owner, AdminError> {
    let named = Principal::parse(text).ok_or_else(|| {
        let message = format!("'{text}' is not a principal");
        AdminError::invalid(&message, "use User:NAME")
    })?;
    Ok(owner(&named))
}

fn to_answer(token: &DelegationToken, tokens: &Tokens<'_>) -> proto::Token {
    proto::Token {
        id: token.id.clone(),
        hmac: tokens.hmac(&token.id),
        owner: token.owner.to_string(),
        requester: token.requester.to_string(),
        renewers: token.renewers.iter().map(ToString::to_string).collect(),
        issue_ms: token.issue_ms,
        expiry_ms: token.expiry_ms,
        max_ms: token.max_ms,
    }
}
