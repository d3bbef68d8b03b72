//! Metrics of tiered storage. A broker without a store has none.

use std::fmt::{Debug, Error, Formatter};
use std::sync::Arc;

use ottla_partitions::tier::TierView;
use ottla_partitions::{Operation, ReplicaManager};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::MetricType;

use super::scrape::{counter, counters, gauge, whole};

pub(super) struct Tier(pub(super) Arc<ReplicaManager>);

impl Debug for Tier {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Tier")
    }
}

#[derive(Clone, Debug, EncodeLabelSet)]
struct RequestLabels {
    operation: &'static str,
    result: &'static str,
}

impl Collector for Tier {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let Some(store) = &self.0.shared().options.tier else { return Ok(()) };
        let leaders = self.0.partitions().into_iter().filter(|partition| partition.is_leader());
        let views: Vec<TierView> = leaders.filter_map(|partition| partition.tier_view()).collect();
        let sum = |of: fn(&TierView) -> u64| whole(views.iter().map(of).sum::<u64>());
        for (name, help, value) in [
            ("tier_store_up", "0 while requests to tiered storage fail", i64::from(store.is_up())),
            (
                "tier_store_foreign",
                "1 if this node cannot write to tiered storage because another cluster owns it, or because a recovery is not finished",
                i64::from(store.ownership().foreign_owner().is_some() || store.ownership().is_recovering()),
            ),
            (
                "tier_unstored_seconds",
                "How long committed records have waited for their upload at most; a lost cluster would lose them",
                views.iter().map(|view| view.unstored_ms / 1_000).max().unwrap_or(0),
            ),
            (
                "tier_bytes",
                "Bytes in tiered storage, of the partitions that this node leads",
                sum(|view| view.tiered_bytes),
            ),
            (
                "tier_copy_lag_bytes",
                "Bytes of closed segments that this node still has to upload",
                sum(|view| view.lag_bytes),
            ),
            (
                "tier_copy_lag_segments",
                "Closed segments that this node still has to upload",
                sum(|view| view.lag_segments as u64),
            ),
            (
                "tier_cache_bytes",
                "Disk space used for records that were read back",
                whole(store.cache().size_bytes()),
            ),
        ] {
            gauge(&mut encoder, name, help, value)?;
        }
        let counted = &store.counters;
        for (name, help, value) in [
            ("tier_copied_bytes", "Bytes of records uploaded to tiered storage", &counted.copied_bytes),
            ("tier_fetched_bytes", "Bytes of records downloaded from tiered storage", &counted.fetched_bytes),
            ("tier_cache_hits", "Reads of old records that the cache has served", &counted.cache_hits),
            ("tier_cache_misses", "Downloads that a reader had to wait for", &counted.cache_misses),
            (
                "tier_unreadable_objects",
                "Downloads that failed because the object was missing or damaged",
                &counted.unreadable_objects,
            ),
        ] {
            counter(&mut encoder, name, help, value.get())?;
        }
        let requests = Operation::ALL.into_iter().flat_map(|(kind, operation)| {
            let requests = counted.requests(kind);
            [("ok", &requests.succeeded), ("error", &requests.failed)]
                .map(|(result, count)| (RequestLabels { operation, result }, count.get()))
        });
        counters(&mut encoder, "tier_requests", "Requests to tiered storage", requests)?;
        let (sum, count, buckets) = counted.request_times.read();
        let help = "Time that a request to tiered storage takes";
        encoder
            .encode_descriptor("tier_request_seconds", help, None, MetricType::Histogram)?
            .encode_histogram::<RequestLabels>(sum, count, &buckets, None)
    }
}
