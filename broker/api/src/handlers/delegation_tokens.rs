//! Shared code of the four APIs of delegation tokens (KIP-48): who can use them, and the names of principals in requests.

use ottla_link::Question;
use ottla_link::log_limit::LogLimit;
use ottla_metadata::credentials::Principal as Owner;
use ottla_proto::controller as proto;
use ottla_proto::metadata as records;
use ottla_security::{Principal, TokenSecret};
use ottla_wire::error_code::ErrorCode;

use super::Call;
use super::forward::{REQUEST_TIMEOUT, Requester, submit_in_turn};
use crate::context::BrokerContext;
use crate::quotas::changes;

/// Who came by a token gets no further ones, and nobody does who has not said who it is; without a secret there are none.
pub(super) fn check_offered<'a>(
    context: &'a BrokerContext,
    call: &Call,
) -> Result<&'a TokenSecret, ErrorCode> {
    if call.principal.by_token || *call.principal == Principal::anonymous() {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    context.token_secret.as_ref().ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// The sender of a request, in the form that the metadata use for principals.
pub(super) fn requester(call: &Call) -> Owner {
    Owner { kind: call.principal.principal_type.to_string(), name: call.principal.name.to_string() }
}

/// As [`requester`], for a command.
pub(super) fn requester_of(call: &Call) -> records::Principal {
    requester(call).to_proto()
}

/// The id of the token with an HMAC; empty: there is none, as the controller will say.
pub(super) fn token_of(context: &BrokerContext, secret: &TokenSecret, hmac: &[u8]) -> String {
    secret.find(hmac, &context.image.current()).unwrap_or_default()
}

/// Has a command carried out; its reply, or the code of its refusal.
pub(super) async fn carry_out(
    context: &BrokerContext,
    call: &Call,
    question: impl Into<Question<proto::DelegationTokenReply>>,
) -> Result<proto::DelegationTokenReply, ErrorCode> {
    let question = question.into();
    let changes = changes::of_command(question.command(), &context.image.current(), 0);
    if !context.quotas.mutations(&call.principal, call.client_name(), true).try_take(changes) {
        return Err(ErrorCode::ThrottlingQuotaExceeded);
    }
    match submit_in_turn(context, &Requester::from(call), question, REQUEST_TIMEOUT).await {
        Ok(reply) => {
            tracing::info!(target: "ottla::audit", by = %call.principal, api = ?call.api_key, "delegation token changed");
            Ok(reply)
        }
        Err((code, message)) => {
            static REFUSED: LogLimit = LogLimit::of_events();
            if let Some(left_out) = REFUSED.line(&(&call.principal, code.code())) {
                tracing::info!(by = %call.principal, api = ?call.api_key, ?code, message, left_out, "refused");
            }
            Err(code)
        }
    }
}
