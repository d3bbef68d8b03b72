//! The settings of a topic in the form that its partitions need: for the log, for replication, and to validate what producers
//! send.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_log::LogConfig;
use ottla_metadata::config::{self, SchemaValidation, TierLimits, TopicConfig};
use ottla_metadata::image::MetadataImage;
use ottla_replica::MachineOptions;
use ottla_tier::{Limits, TierRules};
use ottla_wire::compression::Codec;
use ottla_wire::records::TimestampType;
use ottla_wire::records::inspect::Inspector;
use ottla_wire::records::validate::{
    ProduceRules, Refusal, RefusalReason, TargetCompression, ValidatedBatch, validate_inspected,
};

use super::appends::ProduceRefusal;
use super::options::ReplicaOptions;
use super::throttles::ThrottledReplicas;

const PRODUCER_ID_EXPIRATION: &str = "producer.id.expiration.ms";
const NEW_REPLICAS_SKIP_STORE: &str = "follower.fetch.last.tiered.offset.enable";
const EXPANSION_MAX: &str = "ottla.records.expansion.max";

/// It takes a few milliseconds at most to check a batch that has this size after decompression, and no more records or headers than
/// [`ITEMS_SMALL`]. Larger ones wait for their turn.
const DECOMPRESSED_SMALL_BYTES: u64 = 4 << 20;
/// The same for batches that the broker compresses again with the codec of the topic.
const RECOMPRESSED_SMALL_BYTES: u64 = 1 << 20;
const ITEMS_SMALL: u64 = 50_000;
/// From this version of Produce on, batches may use Zstandard (KIP-110).
const ZSTD_FROM: i16 = 7;

/// The settings of a topic. All its partitions share one value, which is replaced when a setting changes.
#[derive(Debug, Clone, PartialEq)]
pub struct Rules {
    min_insync_replicas: usize,
    flush_messages: i64,
    /// With time 0 and every codec; each request sets its own.
    produce: ProduceRules,
    schemas: Option<SchemaValidation>,
    log: Arc<LogConfig>,
    tier: Option<TierRules>,
    throttled_leaders: ThrottledReplicas,
    throttled_followers: ThrottledReplicas,
}

/// Records that are ready to append.
#[derive(Debug)]
pub struct Checked {
    /// The original records, or with corrected timestamps, or compressed again.
    pub records: Bytes,
    /// The time that was written into the records (log-append time); otherwise -1.
    pub log_append_time_ms: i64,
    /// Bytes of the records after decompression.
    pub plain_bytes: u64,
}

/// Why records are not ready to append.
#[derive(Debug)]
pub enum Unchecked {
    /// The records break a rule.
    Refused(ProduceRefusal),
    /// The records come back unchanged. Checking them takes long: they are many, or grow much when they are decompressed.
    Large(Bytes),
}

fn produce_rules(topic: &TopicConfig, expansion_max: i32) -> ProduceRules {
    ProduceRules {
        expansion_max: expansion_max.unsigned_abs(),
        record_bytes_max: u64::from(topic.max_decompressed_message_bytes.unsigned_abs()),
        max_message_bytes: positive(topic.max_message_bytes),
        keys_required: topic.cleanup_policy.compact,
        timestamp_type: if topic.log_append_time {
            TimestampType::LogAppendTime
        } else {
            TimestampType::CreateTime
        },
        timestamp_before_max_ms: topic.message_timestamp_before_max_ms,
        timestamp_after_max_ms: topic.message_timestamp_after_max_ms,
        compression: match topic.compression_type.as_str() {
            "uncompressed" => TargetCompression::Codec(Codec::None, None),
            "gzip" => TargetCompression::Codec(Codec::Gzip, Some(topic.compression_gzip_level)),
            "snappy" => TargetCompression::Codec(Codec::Snappy, None),
            "lz4" => TargetCompression::Codec(Codec::Lz4, Some(topic.compression_lz4_level)),
            "zstd" => TargetCompression::Codec(Codec::Zstd, Some(topic.compression_zstd_level)),
            _ => TargetCompression::Producer,
        },
        ..ProduceRules::default()
    }
}

fn log_config(topic: &TopicConfig, producer_id_expiration_ms: i64) -> LogConfig {
    LogConfig {
        segment_bytes: positive(topic.segment_bytes),
        segment_ms: topic.segment_ms,
        segment_jitter_ms: topic.segment_jitter_ms,
        segment_index_bytes: positive(topic.segment_index_bytes),
        index_interval_bytes: positive(topic.index_interval_bytes).min(INDEX_INTERVAL_BYTES_MAX),
        retention_ms: topic.retention_ms,
        retention_bytes: topic.retention_bytes,
        // With tiered storage, the partition moves the start of the log, and the log only deletes what is before it.
        deletes: topic.cleanup_policy.delete && topic.tier.is_none(),
        file_delete_delay_ms: topic.file_delete_delay_ms,
        compacts: topic.cleanup_policy.compact && topic.tier.is_none(),
        min_cleanable_dirty_ratio: topic.min_cleanable_dirty_ratio,
        min_compaction_lag_ms: topic.min_compaction_lag_ms,
        max_compaction_lag_ms: topic.max_compaction_lag_ms,
        delete_retention_ms: topic.delete_retention_ms,
        flush_messages: topic.flush_messages,
        flush_ms: topic.flush_ms,
        producer_id_expiration_ms,
        is_tiered: topic.tier.is_some(),
    }
}

fn tier_rules(topic: &TopicConfig, new_replicas_skip_store: bool) -> Option<TierRules> {
    let tier = topic.tier?;
    let both = |of: fn(TierLimits) -> i64| Limits { ms: of(tier.ms), bytes: of(tier.bytes) };
    Some(TierRules {
        generation: tier.generation,
        retention: if topic.cleanup_policy.delete { both(|limits| limits.retention) } else { Limits::NONE },
        local_retention: both(|limits| limits.local_retention),
        copy_lag: (!tier.is_copy_disabled).then(|| both(|limits| limits.copy_lag)),
        new_replicas_skip_store,
    })
}

/// A reader goes over so many bytes of batches at most until it finds its own, and others wait for it meanwhile.
const INDEX_INTERVAL_BYTES_MAX: usize = 64 * 1024;

/// Converts a size; it was checked to be positive when it was set.
fn positive(size: i32) -> usize {
    usize::try_from(size).unwrap_or(0)
}

impl Rules {
    /// The settings of a topic in an image; static properties of the node are the fallback.
    pub fn of(
        image: &MetadataImage,
        properties: &BTreeMap<String, String>,
        broker_id: i32,
        topic: &str,
    ) -> Self {
        let throttled = |property: &str| {
            let value = config::topic_value(image, properties, Some(broker_id), topic, property);
            ThrottledReplicas::parse(&value.unwrap_or_default(), broker_id)
        };
        let throttled_leaders = throttled("leader.replication.throttled.replicas");
        let throttled_followers = throttled("follower.replication.throttled.replicas");
        let schemas = SchemaValidation::of(image, topic);
        let topic = TopicConfig::effective(image, properties, broker_id, topic);
        let expiration = config::broker_value(image, properties, Some(broker_id), PRODUCER_ID_EXPIRATION);
        let producer_id_expiration_ms = expiration
            .and_then(|text| text.trim().parse().ok())
            .unwrap_or_else(|| config::get_i64(properties, PRODUCER_ID_EXPIRATION));
        let skips = config::broker_value(image, properties, Some(broker_id), NEW_REPLICAS_SKIP_STORE);
        Self {
            tier: tier_rules(&topic, skips.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))),
            throttled_leaders,
            throttled_followers,
            schemas,
            min_insync_replicas: positive(topic.min_insync_replicas).max(1),
            flush_messages: topic.flush_messages,
            produce: produce_rules(&topic, config::get_i32(properties, EXPANSION_MAX)),
            log: Arc::new(log_config(&topic, producer_id_expiration_ms)),
        }
    }

    /// The defaults, with every replica under the throttle.
    #[cfg(test)]
    pub fn default_throttled() -> std::sync::Arc<Self> {
        let defaults = Self::of(&MetadataImage::default(), &BTreeMap::new(), 1, "");
        let (throttled_leaders, throttled_followers) = (ThrottledReplicas::All, ThrottledReplicas::All);
        std::sync::Arc::new(Self { throttled_leaders, throttled_followers, ..defaults })
    }

    /// Whether records sent to followers that are catching up count towards the throttle (KIP-73).
    pub fn is_throttled_as_leader(&self, index: i32) -> bool {
        self.throttled_leaders.contains(index)
    }

    /// Whether records fetched while catching up count towards the throttle (KIP-73).
    pub fn is_throttled_as_follower(&self, index: i32) -> bool {
        self.throttled_followers.contains(index)
    }

    /// Which parts of a record must name a registered schema.
    pub fn schema_validation(&self) -> Option<SchemaValidation> {
        self.schemas
    }

    /// For the log.
    pub fn log_config(&self) -> Arc<LogConfig> {
        Arc::clone(&self.log)
    }

    /// The settings for tiered storage; `None` if the topic does not use it.
    pub fn tier(&self) -> Option<TierRules> {
        self.tier
    }

    /// Whether `cleanup.policy` contains `compact`.
    pub fn compacts(&self) -> bool {
        self.log.compacts
    }

    /// Whether only compaction removes records.
    pub fn is_only_compacted(&self) -> bool {
        self.log.compacts && !self.log.deletes
    }

    /// `flush.ms`: flush records to disk after this time at the latest.
    pub fn flush_ms(&self) -> i64 {
        self.log.flush_ms
    }

    /// For the machine.
    pub fn machine_options(&self, options: &ReplicaOptions) -> MachineOptions {
        MachineOptions {
            lag_ms_max: options.replica_lag_time_ms_max,
            min_insync_replicas: self.min_insync_replicas,
            synced_only: self.is_synced_only(),
        }
    }

    /// `flush.messages=1`: records only count when they are on disk.
    pub fn is_synced_only(&self) -> bool {
        self.flush_messages <= 1
    }

    /// Validates the records of a producer and converts them to the format in which the log stores them. This can take seconds.
    pub fn check(
        &self,
        records: Bytes,
        produce_version: i16,
        now_ms: i64,
        inspector: Option<&mut dyn Inspector>,
    ) -> Result<Checked, ProduceRefusal> {
        let rules = self.produce_rules(produce_version, now_ms);
        validate_inspected(&records, &rules, inspector)
            .and_then(|valid| stored(&valid, records, &rules))
            .map_err(refusal)
    }

    /// Does the same, but gives up on records that take more than a few milliseconds. A few kilobytes can decompress to so much that
    /// other requests would have to wait for it.
    pub fn check_quickly(
        &self,
        records: Bytes,
        produce_version: i16,
        now_ms: i64,
        inspector: Option<&mut dyn Inspector>,
    ) -> Result<Checked, Unchecked> {
        let rules = self.produce_rules(produce_version, now_ms);
        let small_bytes = match rules.compression {
            TargetCompression::Producer => DECOMPRESSED_SMALL_BYTES,
            TargetCompression::Codec(..) => RECOMPRESSED_SMALL_BYTES,
        };
        let small = ProduceRules {
            decompressed_bytes_max: rules.decompressed_bytes_max.min(small_bytes),
            items_max: ITEMS_SMALL,
            ..rules
        };
        match validate_inspected(&records, &small, inspector) {
            Err(refusal)
                if refusal.reason == RefusalReason::TooLarge && records.len() <= rules.max_message_bytes =>
            {
                Err(Unchecked::Large(records))
            }
            valid => valid
                .and_then(|valid| stored(&valid, records, &rules))
                .map_err(|error| Unchecked::Refused(refusal(error))),
        }
    }

    fn produce_rules(&self, produce_version: i16, now_ms: i64) -> ProduceRules {
        ProduceRules { now_ms, zstd_allowed: produce_version >= ZSTD_FROM, ..self.produce }
    }
}

fn stored(valid: &ValidatedBatch, records: Bytes, rules: &ProduceRules) -> Result<Checked, Refusal> {
    let log_append_time_ms = match rules.timestamp_type {
        TimestampType::LogAppendTime => rules.now_ms,
        TimestampType::CreateTime => -1,
    };
    Ok(Checked {
        records: valid.store(records, rules)?.freeze(),
        log_append_time_ms,
        plain_bytes: valid.plain_bytes,
    })
}

fn refusal(refusal: Refusal) -> ProduceRefusal {
    let code = refusal.error_code();
    // Some clients show only this message.
    let message = match refusal.record_errors.first() {
        Some((index, first)) => format!("{}; record {index}: {first}", refusal.message),
        None => refusal.message,
    };
    ProduceRefusal { message, record_errors: refusal.record_errors, ..ProduceRefusal::from(code) }
}
