//! `request_percentage` (KIP-124): a request costs the time until its handler returns.

use std::sync::Arc;
use std::time::Instant;

use ottla_security::Principal;
use ottla_wire::api::ApiKey;
use ottla_wire::text::Text;

use super::throttle::tell_later;
use super::{QuotaKind, Quotas};
use crate::{Answer, Call, Client};

/// A request of a client that has a limit; of all others there is none.
pub struct RequestCharge {
    quotas: Arc<Quotas>,
    principal: Arc<Principal>,
    client_id: Option<Text>,
    api_key: ApiKey,
    version: i16,
}

impl RequestCharge {
    /// Looks whether the client has a limit. Without any limits in the cluster this costs next to nothing.
    pub fn new(quotas: &Arc<Quotas>, client: &Client, call: &Call) -> Option<Self> {
        if !quotas.is_limited(QuotaKind::Request, &client.principal, call.client_name()) {
            return None;
        }
        Some(Self {
            quotas: Arc::clone(quotas),
            principal: Arc::clone(&client.principal),
            client_id: call.client_id.clone(),
            api_key: call.api_key,
            version: call.version,
        })
    }

    /// Counts the time since `started`; the answer tells the client to be quiet if that was too much. Brokers are let be.
    pub fn apply(charge: Option<Self>, client: &Client, started: Instant, answer: Answer) -> Answer {
        let Some(charge) = charge.filter(|_| !client.is_broker && !client.asks_for_others) else {
            return answer;
        };
        let client_id = charge.client_id.as_deref().unwrap_or_default();
        let throttle_time_ms = charge.quotas.count_time(&charge.principal, client_id, started.elapsed());
        tell_later(answer, charge.api_key, charge.version, throttle_time_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::quotas::{QuotaLimits, QuotaWindows};

    #[test]
    fn what_a_broker_asks_for_its_clients_counts_for_no_default_quota() {
        let (quotas, mut limits) = (Quotas::new(QuotaWindows::default()), QuotaLimits::default());
        limits.set(&[("user", None)], "request_percentage", 0.001);
        quotas.publish(limits);
        let mut client = Client::new(([10, 0, 0, 1], 1).into(), "INTERNAL".into());
        for asks_for_others in [true, false] {
            client.asks_for_others = asks_for_others;
            let charge = RequestCharge {
                quotas: Arc::clone(&quotas),
                principal: Arc::clone(&client.principal),
                client_id: None,
                api_key: ApiKey::WriteTxnMarkers,
                version: 1,
            };
            let started = Instant::now().checked_sub(Duration::from_secs(1)).unwrap();
            drop(RequestCharge::apply(Some(charge), &client, started, Answer::None));
            assert_eq!(quotas.count_time(&client.principal, "", Duration::ZERO) == 0, asks_for_others);
        }
    }
}
