//! ExpireDelegationToken 1-2: ends a token, identified by its HMAC, now or at a given time.

use std::sync::Arc;

use ottla_api::context::BrokerContext;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use super::delegation_tokens::{carry_out, tokens};
use super::{Answer, Call};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: ExpireDelegationTokenRequest,
) -> Answer {
    let context = Arc::clone(context);
    let at = call.clone();
    call.exclusive(async move {
        let expired = expire(&context, &at, &request).await;
        ExpireDelegationTokenResponse {
            error_code: expired.err().map_or(0, ErrorCode::code),
            expiry_timestamp_ms: expired.unwrap_or(-1),
            ..Default::default()
        }
    })
}

async fn expire(
    context: &BrokerContext,
    call: &Call,
    request: &ExpireDelegationTokenRequest,
) -> Result<i64, ErrorCode> {
    let command =
        tokens(context, call)?.expire(&context.image.current(), &request.hmac, request.expiry_time_period_ms);
    let reply = carry_out(context, call, command).await?;
    Ok(reply.expiry_ms)
}
