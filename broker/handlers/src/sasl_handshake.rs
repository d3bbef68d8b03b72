//! SaslHandshake outside an authentication: refused. During an authentication, the connection handles this request itself.

use ottla_api::context::BrokerContext;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::{Answer, Call};

pub(super) fn handle(_: &BrokerContext, call: Call, _: SaslHandshakeRequest) -> Answer {
    call.ready(&SaslHandshakeResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        ..Default::default()
    })
}
