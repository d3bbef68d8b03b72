//! SaslAuthenticate outside an authentication: refused. During an authentication, the connection handles this request itself.

use ottla_api::context::BrokerContext;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use super::{Answer, Call};

pub(super) fn handle(_: &BrokerContext, call: Call, _: SaslAuthenticateRequest) -> Answer {
    call.ready(&SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some("SaslAuthenticate request received after successful authentication".into()),
        ..Default::default()
    })
}
