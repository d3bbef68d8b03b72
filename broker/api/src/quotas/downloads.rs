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
            DownloadQuota::new(move |bytes| {
                quotas.try_count_download(&principal, &client_id, bytes, quotas.now_ms())
            })
        })
    }

    /// A client without debt gets a download of any size, and then owes all of it. If a chunk had to fit into what is left of the
    /// burst, that rest would never be used.
    fn try_count_download(&self, principal: &Principal, client_id: &str, bytes: u64, now_ms: u64) -> bool {
        let limits = self.limits.load();
        let Some((limit, sharers)) = limits.limit(KIND, &principal.name, client_id) else { return true };
        let windows = self.windows.client;
        let mut rates = self.downloads.lock();
        let is_idle = |rate: &Rate| now_ms.saturating_sub(rate.last_ms()) >= windows.memory_ms();
        let rate = rates.entry((KIND, sharers), || (KIND, Arc::clone(&principal.name)), now_ms, is_idle);
        // Charging nothing also keeps a client that waits from counting as idle, which would cancel its debt.
        let may_download = limit > 0.0 && rate.charge(0.0, limit, now_ms, windows, f64::INFINITY) == 0;
        if may_download {
            rate.charge(bytes as f64, limit, now_ms, windows, f64::INFINITY);
        }
        may_download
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
        assert!(quotas.try_count_download(&u, "a", 4 << 20, 0), "even a small quota allows one chunk");
        assert!(!quotas.try_count_download(&u, "b", 4 << 20, 0));
        assert_eq!(quotas.try_count_bytes(KIND, &u, "a", 50_000), 0);
    }

    #[test]
    fn a_consumer_gets_its_whole_quota_however_large_a_chunk_is() {
        for limit in [50_000.0, 400_000.0, 800_000.0, 1_200_000.0, 5_000_000.0] {
            let (quotas, mut limits) = (Quotas::new(QuotaWindows::default()), QuotaLimits::default());
            limits.set(&[("user", Some("u"))], "consumer_byte_rate", limit);
            quotas.publish(limits);
            let (user, mut bytes) = (Principal::user("u"), 0.0);
            for now_ms in (0..3_600_000).step_by(500) {
                // An object's footer comes before its chunk.
                while quotas.try_count_download(&user, "a", 100, now_ms)
                    && quotas.try_count_download(&user, "a", 4 << 20, now_ms)
                {
                    bytes += f64::from(4 << 20);
                }
            }
            let share = bytes / 3_600.0 / limit;
            assert!((0.95..1.05).contains(&share), "{share} of {limit}");
        }
    }
}
