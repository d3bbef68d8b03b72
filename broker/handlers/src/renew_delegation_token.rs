//! RenewDelegationToken 1-2: extends the life of a token, identified by its HMAC.

use std::sync::Arc;

use ottla_api::context::BrokerContext;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use super::delegation_tokens::{carry_out, tokens};
use super::{Answer, Call};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: RenewDelegationTokenRequest,
) -> Answer {
    let context = Arc::clone(context);
    let at = call.clone();
    call.exclusive(async move {
        let renewed = renew(&context, &at, &request).await;
        RenewDelegationTokenResponse {
            error_code: renewed.err().map_or(0, ErrorCode::code),
            expiry_timestamp_ms: renewed.unwrap_or(-1),
            ..Default::default()
        }
    })
}

async fn renew(
    context: &BrokerContext,
    call: &Call,
    request: &RenewDelegationTokenRequest,
) -> Result<i64, ErrorCode> {
    let command =
        tokens(context, call)?.renew(&context.image.current(), &request.hmac, request.renew_period_ms);
    let reply = carry_out(context, call, command).await?;
    Ok(reply.expiry_ms)
}
