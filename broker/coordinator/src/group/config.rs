//! The settings of a group coordinator.

use crate::consumer_group::ConsumerGroupConfig;
use crate::share_group::ShareGroupConfig;
use crate::streams_group::StreamsGroupConfig;

/// The settings of classic groups and offsets; Kafka's names and defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`
    pub session_timeout_ms_max: i32,
    /// `group.max.size`
    pub group_size_max: usize,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: u64,
    /// `offset.metadata.max.bytes`; UTF-16 code units, as Kafka counts.
    pub offset_metadata_length_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// Of consumer groups (KIP-848).
    pub consumer: ConsumerGroupConfig,
    /// Of share groups (KIP-932).
    pub share: ShareGroupConfig,
    /// Of streams groups (KIP-1071).
    pub streams: StreamsGroupConfig,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            group_size_max: usize::MAX,
            initial_rebalance_delay_ms: 3_000,
            offset_metadata_length_max: 4_096,
            offsets_retention_ms: 10_080 * 60 * 1000,
            consumer: ConsumerGroupConfig::default(),
            share: ShareGroupConfig::default(),
            streams: StreamsGroupConfig::default(),
        }
    }
}
