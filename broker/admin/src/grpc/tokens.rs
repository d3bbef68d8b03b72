//! Delegation tokens in the admin plane (KIP-48), for callers who have signed in. The rules are those of the Kafka protocol.

use std::collections::HashSet;

use ottla_api::context::BrokerContext;
use ottla_api::handlers::authorization::Operation;
use ottla_metadata::credentials::{DelegationToken, Principal as Owner};
use ottla_metadata::decide::describe_delegation_tokens;
use ottla_proto::admin as proto;
use ottla_proto::controller;
use ottla_security::{Principal, TokenSecret};
use ottla_wire::error_code::ErrorCode;
use tonic::{Code, Request, Status};

use super::access::permit;
use super::{AdminService, status};

/// Somebody as it is typed.
fn principal(text: &str) -> Result<Owner, Status> {
    let named = Principal::parse(text).ok_or_else(|| {
        let message = format!("'{text}' is not a principal");
        status(Code::InvalidArgument, ErrorCode::InvalidRequest, &message, "use User:NAME")
    })?;
    Ok(owner(&named))
}

fn owner(principal: &Principal) -> Owner {
    Owner { kind: principal.principal_type.to_string(), name: principal.name.to_string() }
}

impl AdminService {
    /// Who calls, and the secret: nobody who is not known gets tokens, and without a secret there are none.
    fn check_tokens<T>(&self, request: &Request<T>) -> Result<(Owner, TokenSecret), Status> {
        let caller = Self::caller(request)?;
        if caller.by_token {
            return Err(status(
                Code::PermissionDenied,
                ErrorCode::DelegationTokenRequestNotAllowed,
                "you authenticated with a delegation token, which cannot be used to create other tokens",
                "authenticate with your own password or certificate",
            ));
        }
        if caller.is_anonymous() {
            return Err(status(
                Code::PermissionDenied,
                ErrorCode::DelegationTokenRequestNotAllowed,
                "only authenticated users can create delegation tokens",
                "authenticate with --tls-cert FILE --tls-key FILE, or with --sasl-user NAME \
                 --sasl-password-file FILE",
            ));
        }
        let secret = self.token_secret.clone().ok_or_else(|| {
            status(
                Code::FailedPrecondition,
                ErrorCode::DelegationTokenAuthDisabled,
                "delegation tokens are disabled",
                "set delegation.token.secret.key to the same secret on every node",
            )
        })?;
        Ok((owner(&caller), secret))
    }

    pub(super) async fn make_token(
        &self,
        request: Request<proto::CreateTokenRequest>,
    ) -> Result<proto::Token, Status> {
        let (caller, secret) = self.check_tokens(&request)?;
        let by = Self::caller(&request)?;
        let access = self.access(&request)?;
        let request = request.into_inner();
        let owner = if request.owner.is_empty() { caller.clone() } else { principal(&request.owner)? };
        if owner != caller {
            permit(access.user(Operation::CreateTokens, &owner.to_string()))?;
        }
        let renewers = request.renewers.iter().map(|text| principal(text)).collect::<Result<Vec<_>, _>>()?;
        let id = ottla_security::tokens::new_id();
        let command = controller::CreateDelegationToken {
            token_id: id.clone(),
            owner: Some(owner.to_proto()),
            requester: Some(caller.to_proto()),
            renewers: renewers.iter().map(Owner::to_proto).collect(),
            lifetime_ms: request.lifetime_ms,
            now_ms: BrokerContext::now_ms(),
        };
        let reply = self.submit(&by, command).await?;
        Ok(proto::Token {
            hmac: secret.hmac(&id),
            id,
            owner: owner.to_string(),
            requester: caller.to_string(),
            renewers: renewers.iter().map(ToString::to_string).collect(),
            issue_ms: reply.issue_ms,
            expiry_ms: reply.expiry_ms,
            max_ms: reply.max_ms,
        })
    }

    pub(super) fn tokens(
        &self,
        request: &Request<proto::ListTokensRequest>,
    ) -> Result<Vec<proto::Token>, Status> {
        let (caller, secret) = self.check_tokens(request)?;
        let access = self.access(request)?;
        let owners =
            request.get_ref().owners.iter().map(|text| principal(text)).collect::<Result<HashSet<_>, _>>()?;
        let is_shown = |token: &DelegationToken| {
            (owners.is_empty() || token.managers().any(|one| owners.contains(one)))
                && (token.may_be_managed_by(&caller)
                    || access.sees_token(&token.id, &token.owner.to_string()))
        };
        let image = self.image.current();
        let shown = describe_delegation_tokens(&image, None, BrokerContext::now_ms(), is_shown);
        Ok(shown.map(|token| to_answer(token, &secret)).collect())
    }

    pub(super) async fn end_token_later(
        &self,
        request: Request<proto::ChangeTokenRequest>,
    ) -> Result<proto::ChangeTokenReply, Status> {
        let (caller, secret) = self.check_tokens(&request)?;
        let by = Self::caller(&request)?;
        let request = request.into_inner();
        let token_id = secret.find(&request.hmac, &self.image.current()).unwrap_or_default();
        let (requester, now_ms) = (Some(caller.to_proto()), BrokerContext::now_ms());
        let reply = if request.expire {
            let expiry_period_ms = request.period_ms;
            let expire = controller::ExpireDelegationToken { token_id, requester, expiry_period_ms, now_ms };
            self.submit(&by, expire).await?
        } else {
            // One that was forgotten does not end the token now.
            let renew_period_ms = if request.period_ms > 0 { request.period_ms } else { -1 };
            let renew = controller::RenewDelegationToken { token_id, requester, renew_period_ms, now_ms };
            self.submit(&by, renew).await?
        };
        Ok(proto::ChangeTokenReply { expiry_ms: reply.expiry_ms })
    }
}

fn to_answer(token: &DelegationToken, secret: &TokenSecret) -> proto::Token {
    proto::Token {
        id: token.id.clone(),
        hmac: secret.hmac(&token.id),
        owner: token.owner.to_string(),
        requester: token.requester.to_string(),
        renewers: token.renewers.iter().map(ToString::to_string).collect(),
        issue_ms: token.issue_ms,
        expiry_ms: token.expiry_ms,
        max_ms: token.max_ms,
    }
}
