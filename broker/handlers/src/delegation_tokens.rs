//! Shared code of the four APIs of delegation tokens (KIP-48). [`ottla_api::operations::tokens`] has the rules.

use ottla_api::context::BrokerContext;
use ottla_api::operations::tokens::{NoTokens, Tokens};
use ottla_api::quotas::changes;
use ottla_link::Question;
use ottla_link::log_limit::LogLimit;
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;

use super::Call;
use super::forward::{REQUEST_TIMEOUT, Requester, submit_in_turn};

/// The tokens, if the sender of a request may work with them.
pub(super) fn tokens<'a>(context: &'a BrokerContext, call: &Call) -> Result<Tokens<'a>, ErrorCode> {
    Tokens::for_caller(&call.principal, context.token_secret.as_ref()).map_err(NoTokens::code)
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
        Ok(reply) => Ok(reply),
        Err((code, message)) => {
            static REFUSED: LogLimit = LogLimit::of_events();
            if let Some(left_out) = REFUSED.line(&(&call.principal, code.code())) {
                tracing::info!(by = %call.principal, api = ?call.api_key, ?code, message, left_out, "refused");
            }
            Err(code)
        }
    }
}
