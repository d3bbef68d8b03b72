//! PushTelemetry 0: receives the metrics of a client (KIP-714).

use std::sync::Arc;

use ottla_api::context::BrokerContext;
use ottla_api::telemetry::Push;
use ottla_link::log_limit::LogLimit;
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{PushTelemetryRequest, PushTelemetryResponse};

use super::get_telemetry_subscriptions::attributes;
use super::{Answer, Call, Client};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    client: &mut Client,
    call: Call,
    request: PushTelemetryRequest,
) -> Answer {
    let context = Arc::clone(context);
    let attributes = attributes(client, &call);
    let asker = Asker::from(&call);
    let now_ms = context.grant.clock().monotonic_ms();
    // Decompression takes a while: not in front of the other connections' requests.
    call.waiting(async move {
        let turn = context.telemetry.turns.take(&asker).await;
        let pushed = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let push = Push {
                instance: request.client_instance_id,
                subscription_id: request.subscription_id,
                is_terminating: request.terminating,
                compression_type: request.compression_type,
            };
            let image = context.image.current();
            context.telemetry.push(&image, push, &attributes, &request.metrics, now_ms)
        });
        let code = match pushed.await {
            Ok(outcome) => outcome.err().unwrap_or(ErrorCode::None),
            Err(error) => {
                static FAILED: LogLimit = LogLimit::of_events();
                if let Some(left_out) = FAILED.line(&()) {
                    tracing::error!(%error, left_out, "cannot accept client metrics");
                }
                ErrorCode::UnknownServerError
            }
        };
        PushTelemetryResponse { error_code: code.code(), ..Default::default() }
    })
}
