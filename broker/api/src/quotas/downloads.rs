//! Counts what a broker downloads from tiered storage for a client. A fetch of one byte can cause a download of several megabytes.
//!
//! The limit is the client's `consumer_byte_rate`, but downloads have their own measure. Otherwise a client that reads all of them would
//! pay twice.

use std::sync::Arc;

use ottla_partitions::DownloadQuota;
use ottla_security::Principal;
use ottla_wire::text::Text;

use super::rate::Rate;
use super::{QuotaKind, Quotas};

const KIND: QuotaKind = QuotaKind::Fetch;

impl Quotas {
    /// For one fetch. `None`: the client has no limit.
    pub fn for_downloads(
        self: &Arc<Self>,
        principal: &Arc<Principal>,
        client_id: Option<&Text>,
    ) -> Option<DownloadQuota> {
        self.is_limited(KIND, principal, client_id.map_or("", Text::as_str)).then(|| {
            let (quotas, principal) = (Arc::clone(self), Arc::clone(principal));
            let client_id = client_id.cloned().unwrap_or_default();
            DownloadQuota::new(move |bytes| quotas.try_count_download(&principal, &client_id, bytes))
        })
    }

    fn try_count_download(&self, principal: &Principal, client_id: &str, bytes: u64) -> bool {
        let limits = self.limits.load();
        let Some((limit, sharers)) = limits.limit(KIND, &principal.name, client_id) else { return true };
        let (now_ms, windows) = (self.now_ms(), self.windows.client);
        let mut rates = self.downloads.lock();
        let is_idle = |rate: &Rate| now_ms.saturating_sub(rate.last_ms()) >= windows.memory_ms();
        let rate = rates.entry((KIND, sharers), || (KIND, Arc::clone(&principal.name)), now_ms, is_idle);
        rate.try_charge(bytes as f64, limit, now_ms, windows) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::super::{QuotaLimits, QuotaWindows};
    use super::*;

    #[test]
    fn downloads_have_the_limit_of_fetches_and_do_not_use_it_up() {
        let (quotas, mut limits) = (Quotas::new(QuotaWindows::default()), QuotaLimits::default());
        limits.set(&[("user", Some("u"))], "consumer_byte_rate", 10_000.0);
        quotas.publish(limits);
        let (u, v) = (Arc::new(Principal::user("u")), Arc::new(Principal::user("v")));
        assert!(quotas.for_downloads(&u, None).is_some() && quotas.for_downloads(&v, None).is_none());
        assert!(quotas.try_count_download(&u, "a", 4 << 20), "even a small quota allows one chunk");
        assert!(!quotas.try_count_download(&u, "b", 4 << 20));
        assert_eq!(quotas.try_count_bytes(KIND, &u, "a", 50_000), 0);
    }
}
