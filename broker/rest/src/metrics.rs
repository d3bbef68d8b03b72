//! What is counted. The brokers' metrics count the Kafka requests behind these, as they do for any client.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Default)]
pub(crate) struct Metrics {
    pub(crate) requests: Family<[(&'static str, u16); 1], Counter>,
    pub(crate) produced_records: Counter,
    pub(crate) failed_records: Counter,
    pub(crate) consumed_records: Counter,
    pub(crate) consumers: Gauge,
}

impl Metrics {
    /// The metrics in the Prometheus text format.
    pub(crate) fn page(&self) -> String {
        let mut registry = Registry::with_prefix("ottla_rest");
        registry.register("requests", "HTTP requests, by response status code", self.requests.clone());
        registry.register(
            "produced_records",
            "Records that were written and acknowledged",
            self.produced_records.clone(),
        );
        registry.register(
            "failed_records",
            "Records that brokers refused or did not acknowledge",
            self.failed_records.clone(),
        );
        registry.register(
            "consumed_records",
            "Records that were sent to HTTP clients",
            self.consumed_records.clone(),
        );
        registry.register("consumers", "Consumer instances on this node", self.consumers.clone());
        let mut page = String::new();
        // Writing to a string cannot fail.
        let _ = prometheus_client::encoding::text::encode(&mut page, &registry);
        page
    }
}
