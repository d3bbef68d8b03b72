//! The settings of a topic in the form that its partitions need: for the log, for replication, and to validate what producers
//! send.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_ids::{BrokerId, LeaderEpoch};
use ottla_log::LogConfig;
use ottla_metadata::config::{self, SchemaValidation, TierLimits, TopicConfig};
use ottla_metadata::image::MetadataImage;
use ottla_replica::MachineOptions;
use ottla_replica::verification::VerificationGuard;
use ottla_tier::{Limits, TierRules};
use ottla_wire::compression::Codec;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::inspect::Inspector;
use ottla_wire::records::validate::{
    ProduceRules, Refusal, RefusalReason, TargetCompression, ValidatedBatch, validate_inspected,
};
use ottla_wire::records::{BatchHeader, TimestampType};

use crate::options::ReplicaOptions;
use crate::throttles::ThrottledReplicas;

const PRODUCER_ID_EXPIRATION: &str = "producer.id.expiration.ms";
const NEW_REPLICAS_SKIP_STORE: &str = "follower.fetch.last.tiered.offset.enable";
const EXPANSION_MAX: &str = "ottla.records.expansion.max";

/// It takes a few milliseconds at most to check a batch that has this size after decompression, and no more records or headers than
/// [`ITEMS_SMALL`]. Its compressed blocks and their tables may take as long again. Larger ones wait for their turn.
const DECOMPRESSED_SMALL_BYTES: u64 = 4 << 20;
/// The same for batches that the broker compresses again with the codec of the topic. With a slow codec, that can take 0.1 s.
const RECOMPRESSED_SMALL_BYTES: u64 = 1 << 20;
/// The same for the size of a compressed batch as it was sent. Many bytes can decompress to nothing.
const COMPRESSED_SMALL_BYTES: usize = 2 << 20;
/// To compress a byte takes at worst so many times as long as to check it: with LZ4, Snappy and the fast levels of Zstandard, and with
/// the others. Zstandard at level 12 needs 0.3 µs for each byte of a random text of two letters.
const FAST_CODEC_FACTOR: u64 = 4;
const SLOW_CODEC_FACTOR: u64 = 512;
const ZSTD_FAST_LEVEL_MAX: i32 = 3;
/// To set up a decoder, or an encoder, takes as long as to check so many bytes.
const BATCH_WORK_BYTES: u64 = 4 << 10;
const ENCODER_WORK_BYTES: u64 = 64 << 10;
const ITEMS_SMALL: u64 = 50_000;
/// No topic takes a larger batch, also after decompression. Followers refuse a response of twice this size.
pub(crate) const BATCH_BYTES_MAX: usize = 128 << 20;
/// The topic's codec may make a batch this large, or [`GROWTH_MAX`] times as large as it was sent.
const GROWN_BYTES_MAX: usize = 16 << 20;
const GROWTH_MAX: usize = 32;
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
    /// Estimated time that they took, as the number of uncompressed bytes that can be checked in that time.
    pub work_bytes: u64,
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
        max_message_bytes: positive(topic.max_message_bytes).min(BATCH_BYTES_MAX),
        // Checks and searches take turns between batches, so one batch must not take long. Zstandard can need 3.5 s for each GB.
        decompressed_bytes_max: BATCH_BYTES_MAX as u64,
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
        upload_interval_ms: Some(tier.upload_interval_ms).filter(|ms| *ms >= 0 && !tier.is_copy_disabled),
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
        broker_id: BrokerId,
        topic: &str,
    ) -> Self {
        let throttled = |property: &str| {
            let value = config::topic_value(image, properties, Some(broker_id.0), topic, property);
            ThrottledReplicas::parse(&value.unwrap_or_default(), broker_id)
        };
        let throttled_leaders = throttled("leader.replication.throttled.replicas");
        let throttled_followers = throttled("follower.replication.throttled.replicas");
        let schemas = SchemaValidation::of(image, topic);
        let topic = TopicConfig::effective(image, properties, broker_id.0, topic);
        let expiration = config::broker_value(image, properties, Some(broker_id.0), PRODUCER_ID_EXPIRATION);
        let producer_id_expiration_ms = expiration
            .and_then(|text| text.trim().parse().ok())
            .unwrap_or_else(|| config::get_i64(properties, PRODUCER_ID_EXPIRATION));
        let skips = config::broker_value(image, properties, Some(broker_id.0), NEW_REPLICAS_SKIP_STORE);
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
        let defaults = Self::of(&MetadataImage::default(), &BTreeMap::new(), BrokerId(1), "");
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

    /// Whether the topic has a codec of its own, so that the log can get many more bytes than a client has sent.
    pub fn recompresses(&self) -> bool {
        self.produce.compression != TargetCompression::Producer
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

    /// `file.delete.delay.ms`: how long the files of a deleted segment stay.
    pub fn file_delete_delay_ms(&self) -> u64 {
        self.log.file_delete_delay_ms.unsigned_abs()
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

    /// Whether `flush.messages` asks for a flush after so many records.
    pub fn is_flush_due(&self, unflushed_records: i64) -> bool {
        unflushed_records >= self.flush_messages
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
    /// other requests would have to wait for it. A request that has a turn for it also gets slow codecs, for small batches.
    pub fn check_quickly(
        &self,
        records: Bytes,
        request: &ClientRequest,
        inspector: Option<&mut dyn Inspector>,
    ) -> Result<Checked, Unchecked> {
        let rules = self.produce_rules(request.version, request.now_ms);
        let is_compressed =
            || BatchHeader::parse(&records).is_ok_and(|header| header.codec() != Ok(Codec::None));
        if records.len() > COMPRESSED_SMALL_BYTES
            && records.len() <= rules.max_message_bytes
            && is_compressed()
        {
            return Err(Unchecked::Large(records));
        }
        let small_bytes = match rules.compression {
            TargetCompression::Producer => DECOMPRESSED_SMALL_BYTES,
            TargetCompression::Codec(..) => RECOMPRESSED_SMALL_BYTES,
        };
        let small = ProduceRules {
            decompressed_bytes_max: rules.decompressed_bytes_max.min(small_bytes),
            setup_bytes_max: small_bytes,
            items_max: ITEMS_SMALL,
            ..rules
        };
        match validate_inspected(&records, &small, inspector) {
            Err(refusal)
                if refusal.reason == RefusalReason::TooLarge && records.len() <= rules.max_message_bytes =>
            {
                Err(Unchecked::Large(records))
            }
            // Records that came uncompressed have met no limit yet.
            Ok(valid) if valid.recompress.is_some() && valid.plain_bytes > RECOMPRESSED_SMALL_BYTES => {
                Err(Unchecked::Large(records))
            }
            Ok(valid) if !request.has_turn && compression_work_bytes(&valid) > DECOMPRESSED_SMALL_BYTES => {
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

/// See [`Checked::work_bytes`].
fn compression_work_bytes(valid: &ValidatedBatch) -> u64 {
    let factor = match valid.recompress {
        None => return 0,
        Some((Codec::Gzip, _)) => SLOW_CODEC_FACTOR,
        Some((Codec::Zstd, Some(level))) if level > ZSTD_FAST_LEVEL_MAX => SLOW_CODEC_FACTOR,
        Some(_) => FAST_CODEC_FACTOR,
    };
    valid.plain_bytes.saturating_mul(factor).max(ENCODER_WORK_BYTES)
}

fn stored(valid: &ValidatedBatch, records: Bytes, rules: &ProduceRules) -> Result<Checked, Refusal> {
    let mut valid = *valid;
    if let Some((_, Some(level))) = &mut valid.recompress
        && valid.plain_bytes > RECOMPRESSED_SMALL_BYTES
    {
        // Other large batches wait meanwhile. Batches of the size that clients send by default keep their level.
        *level = 1;
    }
    let grown_bytes_max = records.len().saturating_mul(GROWTH_MAX).max(GROWN_BYTES_MAX);
    let rules = &ProduceRules { max_message_bytes: rules.max_message_bytes.min(grown_bytes_max), ..*rules };
    let log_append_time_ms = match rules.timestamp_type {
        TimestampType::LogAppendTime => rules.now_ms,
        TimestampType::CreateTime => -1,
    };
    let checked_bytes = valid.plain_bytes.max(records.len() as u64).max(BATCH_WORK_BYTES);
    // To convert the records, the broker decompresses them up to twice more.
    let setup_bytes = valid.setup_bytes * if valid.recompress.is_some() { 3 } else { 1 };
    Ok(Checked {
        records: valid.store(records, rules)?,
        log_append_time_ms,
        work_bytes: (checked_bytes + setup_bytes).saturating_add(compression_work_bytes(&valid)),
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

/// A client's request, as far as its appends depend on it.
#[derive(Debug, Clone, Copy)]
pub struct ClientRequest {
    /// 0, 1 or -1.
    pub acks: i16,
    /// Version of Produce: old versions do not allow every codec.
    pub version: i16,
    /// The check that the transaction coordinator has confirmed; the first records of a transaction need it.
    pub verified: Option<VerificationGuard>,
    /// Wall clock.
    pub now_ms: i64,
    /// It has waited for a turn, and holds up no other request.
    pub has_turn: bool,
}

/// Why an append was refused.
#[derive(Debug)]
pub struct ProduceRefusal {
    /// For the client.
    pub code: ErrorCode,
    /// Message for the client; empty if the code says everything.
    pub message: String,
    /// Invalid records: index in the batch, and what is wrong.
    pub record_errors: Vec<(i32, String)>,
    /// With `NOT_LEADER_OR_FOLLOWER`: the leader and its epoch, or -1 if unknown.
    pub current_leader: Option<(BrokerId, LeaderEpoch)>,
}

impl From<ErrorCode> for ProduceRefusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: String::new(), record_errors: Vec::new(), current_leader: None }
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::records::{BatchBuilder, BatchOptions, set_max_timestamp};

    use super::*;

    #[test]
    fn empty_compressed_blocks_count_as_work() {
        let properties = [("message.max.bytes".to_owned(), "10000000".to_owned())].into();
        let rules = Rules::of(&MetadataImage::default(), &properties, BrokerId(1), "t");
        let check = |padding_bytes: usize| {
            let mut builder =
                BatchBuilder::new(BatchOptions { codec: Codec::Gzip, ..BatchOptions::default() });
            builder.add(0, None, Some(b"value"), &[]).unwrap();
            let mut batch = builder.finish().unwrap().to_vec();
            // Stored blocks without content, after the headers of the batch and of gzip.
            batch.splice(71..71, [0, 0, 0, 0xff, 0xff].repeat(padding_bytes / 5));
            let length = u32::try_from(batch.len() - 12).unwrap();
            batch[8..12].copy_from_slice(&length.to_be_bytes());
            // This renews the checksum.
            set_max_timestamp(&mut batch, TimestampType::CreateTime, 0).unwrap();
            let request = ClientRequest { acks: 1, version: 9, verified: None, now_ms: 0, has_turn: false };
            rules.check_quickly(batch.into(), &request, None)
        };
        assert!(check(50_000).unwrap().work_bytes > 50_000);
        assert!(matches!(check(COMPRESSED_SMALL_BYTES), Err(Unchecked::Large(_))));
    }

    #[test]
    fn the_tables_of_compressed_blocks_count_as_work() {
        let rules = Rules::of(&MetadataImage::default(), &BTreeMap::new(), BrokerId(1), "t");
        let batch = |value_bytes: usize, tables: usize| {
            let mut builder =
                BatchBuilder::new(BatchOptions { codec: Codec::Gzip, ..BatchOptions::default() });
            builder.add(0, None, Some(&vec![7; value_bytes]), &[]).unwrap();
            let mut batch = builder.finish().unwrap().to_vec();
            // A second member, without content. Each block with tables is followed by a stored one, which ends with a whole byte.
            let blocks = [4, 0xc0, 0x81, 0, 0, 0, 0, 0, 0x90, 0xff, 0x6b, 0, 0, 0, 0xff, 0xff];
            let empty = ottla_wire::compression::compress(Codec::Gzip, None, b"").unwrap();
            batch.extend([&empty[..10], &blocks.repeat(tables), &empty[10..]].concat());
            let length = u32::try_from(batch.len() - 12).unwrap();
            batch[8..12].copy_from_slice(&length.to_be_bytes());
            set_max_timestamp(&mut batch, TimestampType::CreateTime, 0).unwrap();
            Bytes::from(batch)
        };
        let request = ClientRequest { acks: 1, version: 9, verified: None, now_ms: 0, has_turn: false };
        let quickly = |records| rules.check_quickly(records, &request, None);
        assert!(quickly(batch(5, 20)).unwrap().work_bytes > 40_000, "a request can have many such batches");
        assert!(matches!(quickly(batch(100_000, 4_000)), Err(Unchecked::Large(_))));
        assert!(rules.check(batch(100_000, 4_000), 9, 0, None).is_ok());
        assert!(matches!(quickly(batch(5, 4_000)), Err(Unchecked::Refused(_))));
    }

    /// `None`: the records need a turn, or a better one.
    fn work_bytes(codec: &str, level: &str, value_bytes: usize, has_turn: bool) -> Option<u64> {
        let properties = [
            ("compression.type", codec),
            ("compression.zstd.level", level),
            ("message.max.bytes", "10000000"),
        ];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(0, None, Some(&vec![7; value_bytes]), &[]).unwrap();
        let request = ClientRequest { acks: 1, version: 9, verified: None, now_ms: 0, has_turn };
        let rules = Rules::of(&MetadataImage::default(), &properties, BrokerId(1), "t");
        match rules.check_quickly(builder.finish().unwrap(), &request, None) {
            Ok(checked) => Some(checked.work_bytes),
            Err(Unchecked::Large(_)) => None,
            Err(refused) => panic!("{refused:?}"),
        }
    }

    #[test]
    fn a_large_uncompressed_batch_is_not_compressed_in_the_turns_of_small_ones() {
        for (codec, is_large) in [("gzip", true), ("lz4", true), ("uncompressed", false), ("producer", false)]
        {
            assert!(work_bytes(codec, "3", 1_048_000, true).is_some(), "{codec}");
            assert_eq!(work_bytes(codec, "3", 1_049_000, true).is_none(), is_large, "{codec}");
        }
    }

    #[test]
    fn no_setting_lets_a_batch_decompress_to_more_than_the_largest_batch() {
        let properties = [(EXPANSION_MAX, "2147483647"), ("message.max.bytes", "2147483647")];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let rules = Rules::of(&MetadataImage::default(), &properties, BrokerId(1), "t");
        let check = |value_bytes: usize| {
            let mut builder =
                BatchBuilder::new(BatchOptions { codec: Codec::Zstd, ..BatchOptions::default() });
            builder.add(0, None, Some(&vec![0; value_bytes]), &[]).unwrap();
            let checked = ottla_wire::records::validate_produce(&builder.finish().unwrap(), &rules.produce);
            checked.map(drop).map_err(|refusal| refusal.reason)
        };
        assert_eq!(check(BATCH_BYTES_MAX - 100), Ok(()));
        assert_eq!(check(BATCH_BYTES_MAX), Err(RefusalReason::TooLarge));
    }

    #[test]
    fn no_setting_of_a_topic_lets_a_small_batch_become_a_huge_one() {
        let properties = [("compression.type", "uncompressed"), ("message.max.bytes", "2147483647")];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let rules = Rules::of(&MetadataImage::default(), &properties, BrokerId(1), "t");
        assert_eq!(rules.produce.max_message_bytes, BATCH_BYTES_MAX);
        let stored = |value_bytes: usize| {
            let mut builder =
                BatchBuilder::new(BatchOptions { codec: Codec::Zstd, ..BatchOptions::default() });
            builder.add(0, None, Some(&vec![7; value_bytes]), &[]).unwrap();
            rules.check(builder.finish().unwrap(), 9, 0, None).map(drop).map_err(|refusal| refusal.code)
        };
        let too_large = ottla_wire::error_code::ErrorCode::MessageTooLarge;
        assert_eq!([stored(15 << 20), stored(17 << 20)], [Ok(()), Err(too_large)]);
    }

    #[test]
    fn only_small_batches_get_the_compression_level_of_their_topic() {
        let stored = |level: &str, value_bytes: usize| {
            let properties = [("compression.type", "gzip"), ("compression.gzip.level", level)];
            let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let rules = Rules::of(&MetadataImage::default(), &properties, BrokerId(1), "t");
            let mut builder =
                BatchBuilder::new(BatchOptions { codec: Codec::Zstd, ..BatchOptions::default() });
            builder.add(0, None, Some(&vec![7; value_bytes]), &[]).unwrap();
            rules.check(builder.finish().unwrap(), 9, 0, None).unwrap().records
        };
        let keeps_level = |value_bytes| stored("9", value_bytes) != stored("1", value_bytes);
        assert_eq!([keeps_level(1_048_000), keeps_level(1_049_000)], [true, false]);
    }

    #[test]
    fn a_slow_codec_runs_on_the_workers_only_for_a_few_kilobytes() {
        for (codec, level, is_slow) in [
            ("gzip", "3", true),
            ("zstd", "4", true),
            ("zstd", "3", false),
            ("lz4", "3", false),
            ("producer", "3", false),
        ] {
            assert_eq!(work_bytes(codec, level, 20_000, false).is_none(), is_slow, "{codec} {level}");
            assert!(work_bytes(codec, level, 20_000, true).is_some());
            let small = work_bytes(codec, level, 4_000, false).unwrap();
            assert_eq!(small > 1 << 20, is_slow, "a request can have only a few of them");
        }
        assert_eq!(work_bytes("producer", "3", 0, false), Some(BATCH_WORK_BYTES));
    }
}
