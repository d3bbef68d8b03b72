//! Checks a batch from a client before the leader stores it, and changes what must be changed.
//!
//! The rules are those of Kafka's validator: one batch per partition, format 2, base offset 0, a correct checksum, no control
//! records, offset deltas 0, 1, 2 and so on, counts that match the records, timestamps near the clock (KIP-937), and keys if the
//! topic is compacted. The records are not collected in memory: uncompressed ones are read in place, compressed ones as a stream.
//!
//! [`validate_produce`] only decides. [`ValidatedBatch::store`] does the work: it corrects the timestamps, or compresses the
//! records with the codec of the topic.

use bytes::Bytes;

use super::batch::{
    BATCH_OVERHEAD_BYTES, BatchError, BatchHeader, HEADER_BYTES, NO_TIMESTAMP, TimestampType, crc_of,
};
use super::build::{length_of, seal};
use super::inspect::{Field, Inspector, Look};
use super::iterate::{self, DECOMPRESSED_BYTES_MAX, begin_record, end_record, header_count, nullable_length};
use super::outline::Outline;
use super::source::{RecordError, SliceSource, Source};
use crate::compression::{self, Codec, CompressionError};
use crate::error_code::ErrorCode;

/// Record errors that an answer lists at most; a batch of keyless records could give hundreds of thousands.
pub const RECORD_ERRORS_MAX: usize = 100;

/// Plain bytes to which any compressed batch may grow, however small it is.
const PLAIN_FREE_BYTES: u64 = 64 * 1024 * 1024;
/// How many times its size a compressed batch may grow beyond that, unless rules say otherwise: gzip reaches a thousand.
pub const EXPANSION_MAX: u32 = 1_000;
/// Headers that a batch may have whatever its size. Equal ones take next to nothing compressed, but each is looked at.
const HEADERS_FREE: u64 = 100_000;
/// Further headers for each byte of a batch as it came.
const HEADERS_PER_BYTE: u64 = 16;

/// The codec in which a topic keeps its records (`compression.type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TargetCompression {
    /// As the producer sent them.
    #[default]
    Producer,
    /// In this codec, at this level (none: the codec's default).
    Codec(Codec, Option<i32>),
}

/// What the topic and the request ask of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProduceRules {
    /// `max.message.bytes`: of the batch as it came and as it is stored.
    pub max_message_bytes: usize,
    /// Whether the topic is compacted, so that each record needs a key.
    pub keys_required: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`: how far a record's timestamp can be behind the clock.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how far a record may lie ahead of the clock.
    pub timestamp_after_max_ms: i64,
    /// The clock, ms.
    pub now_ms: i64,
    /// `compression.type` and its level.
    pub compression: TargetCompression,
    /// Whether the request's version may carry Zstandard: Produce from 7 on (KIP-110).
    pub zstd_allowed: bool,
    /// Plain bytes to which a compressed batch may grow.
    pub decompressed_bytes_max: u64,
    /// Most work that the blocks and tables of a compressed batch may take; see [`compression::Reader::setup_bytes`].
    pub setup_bytes_max: u64,
    /// `max.decompressed.message.bytes`: of a single record in a compressed batch, by the length that it states.
    pub record_bytes_max: u64,
    /// Most records and most headers that a batch may have: looking at them takes time, however few bytes they are.
    pub items_max: u64,
    /// `ottla.records.expansion.max`: how many times its size a compressed batch may grow beyond 64 MiB.
    pub expansion_max: u32,
}

impl ProduceRules {
    /// Plain bytes to which a batch of so many bytes may grow: work in proportion to what was sent.
    fn plain_bytes_max(&self, bytes: usize) -> u64 {
        let grown = (bytes as u64).saturating_mul(u64::from(self.expansion_max));
        self.decompressed_bytes_max.min(grown.max(PLAIN_FREE_BYTES))
    }

    fn earliest_ms(&self) -> i64 {
        self.now_ms.saturating_sub(self.timestamp_before_max_ms)
    }

    fn latest_ms(&self) -> i64 {
        self.now_ms.saturating_add(self.timestamp_after_max_ms)
    }
}

impl Default for ProduceRules {
    /// Kafka's defaults of a topic, at time 0.
    fn default() -> Self {
        Self {
            max_message_bytes: 1_048_588,
            keys_required: false,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            now_ms: 0,
            compression: TargetCompression::Producer,
            zstd_allowed: true,
            decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
            setup_bytes_max: u64::MAX,
            record_bytes_max: DECOMPRESSED_BYTES_MAX,
            items_max: u64::MAX,
            expansion_max: EXPANSION_MAX,
        }
    }
}

/// The kinds of refusal, each with its Kafka error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalReason {
    /// The checksum or the outermost structure is wrong.
    Corrupt,
    /// The batch or a record breaks a rule.
    InvalidRecord,
    /// A record lies too far from the clock.
    InvalidTimestamp,
    /// The codec is not allowed in this version of the request.
    UnsupportedCompression,
    /// Larger than the topic allows.
    TooLarge,
}

impl RefusalReason {
    /// The Kafka error.
    pub fn error_code(self) -> ErrorCode {
        match self {
            Self::Corrupt => ErrorCode::CorruptMessage,
            Self::InvalidRecord => ErrorCode::InvalidRecord,
            Self::InvalidTimestamp => ErrorCode::InvalidTimestamp,
            Self::UnsupportedCompression => ErrorCode::UnsupportedCompressionType,
            Self::TooLarge => ErrorCode::MessageTooLarge,
        }
    }
}

/// Why a batch is not stored; nothing of it is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The kind, which gives the error code.
    pub reason: RefusalReason,
    /// For the answer's `error_message`.
    pub message: String,
    /// The records at fault, by their index in the batch, where single ones are (KIP-467).
    pub record_errors: Vec<(i32, String)>,
}

impl Refusal {
    fn new(reason: RefusalReason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), record_errors: Vec::new() }
    }

    fn invalid(message: impl Into<String>) -> Self {
        Self::new(RefusalReason::InvalidRecord, message)
    }

    /// The Kafka error.
    pub fn error_code(&self) -> ErrorCode {
        self.reason.error_code()
    }
}

impl From<RecordError> for Refusal {
    fn from(error: RecordError) -> Self {
        // The checksum was right, so sending again would not help: INVALID_RECORD, which clients do not retry.
        let reason = match error {
            RecordError::Compression(CompressionError::OutputLimit { .. } | CompressionError::SetupLimit) => {
                RefusalReason::TooLarge
            }
            _ => RefusalReason::InvalidRecord,
        };
        Self::new(reason, error.to_string())
    }
}

/// A batch that may be stored, once what is stated here has been changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValidatedBatch {
    /// The header as it came.
    pub header: BatchHeader,
    /// Largest timestamp as it will be stored, ms; -1 if no record has one.
    pub max_timestamp: i64,
    /// Distance from the base offset to the first record of the largest timestamp.
    pub offset_delta_of_max_timestamp: i32,
    /// What the stored timestamps mean.
    pub timestamp_type: TimestampType,
    /// Whether timestamp type or largest timestamp differ from what came.
    pub timestamps_change: bool,
    /// Bytes of the records after decompression.
    pub plain_bytes: u64,
    /// The work of decompression that those do not show; see [`compression::Reader::setup_bytes`].
    pub setup_bytes: u64,
    /// The codec to bring the records into, if another than they came in.
    pub recompress: Option<(Codec, Option<i32>)>,
}

/// Decides about the `records` of one partition of a produce request.
pub fn validate_produce(records: &[u8], rules: &ProduceRules) -> Result<ValidatedBatch, Refusal> {
    validate(records, rules, ())
}

/// Does the same. If there is an inspector, it has to accept every record too.
pub fn validate_inspected(
    records: &[u8],
    rules: &ProduceRules,
    inspector: Option<&mut dyn Inspector>,
) -> Result<ValidatedBatch, Refusal> {
    match inspector {
        Some(inspector) => validate(records, rules, inspector),
        None => validate_produce(records, rules),
    }
}

fn validate(records: &[u8], rules: &ProduceRules, look: impl Look) -> Result<ValidatedBatch, Refusal> {
    let header = check_structure(records)?;
    let codec = header.codec().map_err(|error| Refusal::invalid(error.to_string()))?;
    if codec == Codec::Zstd && !rules.zstd_allowed {
        let message = "zstd requires version 7 or later of the Produce request";
        return Err(Refusal::new(RefusalReason::UnsupportedCompression, message));
    }
    check_size(records.len(), rules)?;
    let found = crc_of(records);
    if found != header.crc {
        let error = BatchError::Crc { stated: header.crc, found };
        return Err(Refusal::new(RefusalReason::Corrupt, error.to_string()));
    }
    check_header(&header)?;
    if u64::from(header.record_count.unsigned_abs()) > rules.items_max {
        return Err(too_many_items(rules));
    }

    let bytes = &records[HEADER_BYTES..];
    let mut walk = Walk::new(&header, rules, bytes.len());
    let (plain_bytes, setup_bytes) = match codec {
        // What came plain was not grown: max.message.bytes is its limit.
        Codec::None => {
            walk.records(&mut SliceSource::new(bytes), u64::MAX, look)?;
            (bytes.len() as u64, 0)
        }
        codec => {
            let mut plain =
                iterate::stream(codec, bytes, rules.plain_bytes_max(bytes.len()), rules.setup_bytes_max)?;
            walk.records(&mut plain, rules.record_bytes_max, look)?;
            let reader = plain.reader().reader();
            reader.check_java_can_read().map_err(RecordError::from)?;
            (plain.position(), reader.setup_bytes())
        }
    };
    walk.refuse_records()?;

    let (max_timestamp, offset_delta_of_max_timestamp) = match rules.timestamp_type {
        TimestampType::CreateTime => (walk.max_timestamp, walk.max_timestamp_at),
        TimestampType::LogAppendTime => (rules.now_ms, 0),
    };
    Ok(ValidatedBatch {
        header,
        max_timestamp,
        offset_delta_of_max_timestamp,
        timestamp_type: rules.timestamp_type,
        timestamps_change: max_timestamp != header.max_timestamp
            || rules.timestamp_type != header.timestamp_type(),
        plain_bytes,
        setup_bytes,
        recompress: match rules.compression {
            TargetCompression::Codec(target, level) if target != codec => Some((target, level)),
            _ => None,
        },
    })
}

/// Exactly one whole batch of format 2.
fn check_structure(records: &[u8]) -> Result<BatchHeader, Refusal> {
    let header = BatchHeader::parse_whole(records).map_err(|error| match error {
        BatchError::Truncated { .. } | BatchError::Magic(0 | 1) => Refusal::invalid(error.to_string()),
        error => Refusal::new(RefusalReason::Corrupt, error.to_string()),
    })?;
    if records.len() > header.total_length() {
        return Err(Refusal::invalid("a Produce request must contain exactly one batch for each partition"));
    }
    Ok(header)
}

fn check_size(bytes: usize, rules: &ProduceRules) -> Result<(), Refusal> {
    if bytes <= rules.max_message_bytes {
        return Ok(());
    }
    let limit = rules.max_message_bytes;
    let message = format!("the batch has {bytes} bytes, more than the topic's max.message.bytes of {limit}");
    Err(Refusal::new(RefusalReason::TooLarge, message))
}

fn too_many_items(rules: &ProduceRules) -> Refusal {
    let message = format!("the batch has more than {} records or headers", rules.items_max);
    Refusal::new(RefusalReason::TooLarge, message)
}

/// What the header alone can show. The checksum is known to be right.
fn check_header(header: &BatchHeader) -> Result<(), Refusal> {
    if header.base_offset != 0 {
        return Err(Refusal::invalid(format!("the base offset is {} but must be 0", header.base_offset)));
    }
    if header.is_control() {
        return Err(Refusal::invalid("clients cannot write control records"));
    }
    if header.has_delete_horizon() {
        return Err(Refusal::invalid("clients cannot set a delete horizon"));
    }
    if header.timestamp_type() == TimestampType::LogAppendTime {
        let message = "producers cannot set the timestamp type to LogAppendTime";
        return Err(Refusal::new(RefusalReason::InvalidTimestamp, message));
    }
    if header.record_count <= 0 || header.last_offset_delta != header.record_count - 1 {
        let (count, delta) = (header.record_count, header.last_offset_delta);
        return Err(Refusal::invalid(format!(
            "the record count {count} does not match the last offset delta {delta}"
        )));
    }
    if header.has_producer_id() && (header.producer_epoch < 0 || header.base_sequence < 0) {
        let (epoch, sequence) = (header.producer_epoch, header.base_sequence);
        return Err(Refusal::invalid(format!(
            "the producer epoch {epoch} or sequence {sequence} is negative"
        )));
    }
    if header.is_transactional() && !header.has_producer_id() {
        return Err(Refusal::invalid("a transactional batch must have a producer id"));
    }
    Ok(())
}

/// Headers that the records of a batch of this size may have.
fn headers_max(bytes: usize) -> u64 {
    HEADERS_FREE + HEADERS_PER_BYTE * bytes as u64
}

/// The walk over the records; keeps numbers only.
struct Walk<'a> {
    header: &'a BatchHeader,
    rules: &'a ProduceRules,
    max_timestamp: i64,
    max_timestamp_at: i32,
    /// How many more may come.
    headers_left: u64,
    /// Of the records as they came.
    bytes: usize,
    timestamps_wrong: bool,
    error_count: usize,
    errors: Vec<(i32, String)>,
}

impl<'a> Walk<'a> {
    fn new(header: &'a BatchHeader, rules: &'a ProduceRules, bytes: usize) -> Self {
        Self {
            header,
            rules,
            max_timestamp: NO_TIMESTAMP,
            max_timestamp_at: header.last_offset_delta,
            headers_left: headers_max(bytes).min(rules.items_max),
            bytes,
            timestamps_wrong: false,
            error_count: 0,
            errors: Vec::new(),
        }
    }

    fn records<L: Look>(
        &mut self,
        source: &mut impl Source,
        record_bytes_max: u64,
        mut look: L,
    ) -> Result<(), Refusal> {
        let mut index = 0;
        while index < self.header.record_count {
            if !L::SEES_FIELDS {
                let bytes = self.ordinary_records(source.buffered(), &mut index, record_bytes_max);
                source.skip(bytes)?;
            }
            if index < self.header.record_count {
                self.record(source, index, record_bytes_max, &mut look)?;
                index += 1;
            }
        }
        if !source.at_end()? {
            return Err(RecordError::RecordsBehind.into());
        }
        Ok(())
    }

    /// Passes the records at the start of `bytes` that [`Self::record`] would accept, only faster, and returns their size. It may stop early.
    fn ordinary_records(&mut self, bytes: &[u8], next_index: &mut i32, record_bytes_max: u64) -> usize {
        let (header, rules) = (self.header, self.rules);
        let times = match rules.timestamp_type {
            TimestampType::CreateTime => rules.earliest_ms()..=rules.latest_ms(),
            TimestampType::LogAppendTime => i64::MIN..=i64::MAX,
        };
        let (mut rest, mut index) = (bytes, *next_index);
        while index < header.record_count
            && let Some((record, after)) = Outline::parse(rest)
        {
            let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta_ms.into());
            let is_ordinary = record.offset_delta == index
                && (record.has_key || !rules.keys_required)
                && record.bytes as u64 <= record_bytes_max
                && record.headers as u64 <= self.headers_left
                && times.contains(&timestamp);
            if !is_ordinary {
                break;
            }
            self.headers_left -= record.headers as u64;
            self.note_largest(index, timestamp);
            (rest, index) = (after, index + 1);
        }
        *next_index = index;
        bytes.len() - rest.len()
    }

    /// Checks the next record field by field.
    fn record(
        &mut self,
        source: &mut impl Source,
        index: i32,
        record_bytes_max: u64,
        look: &mut impl Look,
    ) -> Result<(), Refusal> {
        let end = begin_record(source)?;
        let length = end - source.position();
        if length > record_bytes_max {
            return Err(Refusal::invalid(format!(
                "record {index} has {length} bytes after decompression, more than the topic's max.decompressed.message.bytes of \
                 {record_bytes_max}"
            )));
        }
        source.skip(1)?;
        let timestamp = self.header.base_timestamp.wrapping_add(source.varlong()?);
        let offset_delta = source.varint()?;
        if offset_delta != index {
            return Err(Refusal::invalid(format!(
                "record {index} has offset delta {offset_delta} instead of {index}"
            )));
        }
        let key = nullable_length(source, end)?;
        look.pass(source, Field::Key, key)?;
        let value = nullable_length(source, end)?;
        look.pass(source, Field::Value, value)?;
        let headers = header_count(source, end)?;
        self.headers_left =
            self.headers_left.checked_sub(headers as u64).ok_or_else(|| self.too_many_headers())?;
        for _ in 0..headers {
            let key = nullable_length(source, end)?.ok_or(RecordError::NegativeLength(-1))?;
            look.pass(source, Field::HeaderKey, Some(key))?;
            let value = nullable_length(source, end)?;
            look.pass(source, Field::HeaderValue, value)?;
        }
        end_record(source, end)?;
        if key.is_none() && self.rules.keys_required {
            self.record_error(index, "every record in a compacted topic must have a key".to_owned());
        } else if self.error_count < RECORD_ERRORS_MAX
            && let Err(message) = look.verdict()
        {
            self.record_error(index, message);
        }
        if self.rules.timestamp_type == TimestampType::CreateTime {
            self.timestamp(index, timestamp);
        }
        Ok(())
    }

    #[cold]
    fn too_many_headers(&self) -> Refusal {
        if headers_max(self.bytes) > self.rules.items_max {
            return too_many_items(self.rules);
        }
        Refusal::invalid("the records have too many headers for the size of the batch")
    }

    #[inline]
    fn note_largest(&mut self, index: i32, timestamp: i64) {
        if timestamp > self.max_timestamp {
            self.max_timestamp = timestamp;
            self.max_timestamp_at = index;
        }
    }

    #[inline]
    fn timestamp(&mut self, index: i32, timestamp: i64) {
        self.note_largest(index, timestamp);
        let behind_ms = self.rules.now_ms.saturating_sub(timestamp);
        let ahead_ms = timestamp.saturating_sub(self.rules.now_ms);
        let far =
            behind_ms > self.rules.timestamp_before_max_ms || ahead_ms > self.rules.timestamp_after_max_ms;
        if far && timestamp != NO_TIMESTAMP {
            self.timestamps_wrong = true;
            let (earliest, latest) = (self.rules.earliest_ms(), self.rules.latest_ms());
            self.record_error(
                index,
                format!("the timestamp {timestamp} is not between {earliest} and {latest}"),
            );
        }
    }

    #[cold]
    fn record_error(&mut self, index: i32, message: String) {
        self.error_count += 1;
        if self.errors.len() < RECORD_ERRORS_MAX {
            self.errors.push((index, message));
        }
    }

    fn refuse_records(&mut self) -> Result<(), Refusal> {
        if self.error_count == 0 {
            return Ok(());
        }
        let (reason, message) = if self.timestamps_wrong {
            let message = "the timestamps of some records are too far from the broker's clock".to_owned();
            (RefusalReason::InvalidTimestamp, message)
        } else {
            (
                RefusalReason::InvalidRecord,
                format!("{} records violate one of the topic's rules", self.error_count),
            )
        };
        Err(Refusal { reason, message, record_errors: std::mem::take(&mut self.errors) })
    }
}

impl ValidatedBatch {
    /// The bytes to store. Usually these are `records` (those that were validated), without a copy.
    pub fn store(&self, records: Bytes, rules: &ProduceRules) -> Result<Bytes, Refusal> {
        let mut batch = match self.recompress {
            Some((codec, level)) => self.recompressed(&records, codec, level, rules)?,
            None if self.timestamps_change => records.into(),
            None => return Ok(records),
        };
        if self.timestamps_change {
            super::batch::set_max_timestamp(&mut batch, self.timestamp_type, self.max_timestamp)
                .map_err(|error| Refusal::new(RefusalReason::Corrupt, error.to_string()))?;
        }
        Ok(batch.into())
    }

    /// The records' bytes are the same in every codec, so they go from one into the other as a stream.
    fn recompressed(
        &self,
        records: &[u8],
        codec: Codec,
        level: Option<i32>,
        rules: &ProduceRules,
    ) -> Result<Vec<u8>, Refusal> {
        let compressed = records.get(HEADER_BYTES..).unwrap_or_default();
        let from = self.header.codec().map_err(RecordError::from)?;
        let mut batch = compression::transcode(
            from,
            compressed,
            codec,
            level,
            &[0; HEADER_BYTES],
            rules.plain_bytes_max(compressed.len()),
            rules.max_message_bytes.saturating_sub(HEADER_BYTES),
        )
        .map_err(|error| match error {
            CompressionError::OutputLimit { .. } => {
                let limit = rules.max_message_bytes;
                let name = codec.name();
                let message = format!(
                    "the batch compressed with {name} is larger than the limit of {limit} bytes (max.message.bytes)"
                );
                Refusal::new(RefusalReason::TooLarge, message)
            }
            error => Refusal::invalid(error.to_string()),
        })?;
        let header = BatchHeader {
            batch_length: length_of(batch.len() - BATCH_OVERHEAD_BYTES)
                .map_err(|error| Refusal::new(RefusalReason::TooLarge, error.to_string()))?,
            attributes: (self.header.attributes & !Codec::ATTRIBUTE_MASK) | codec.id(),
            ..self.header
        };
        seal(&mut batch, &header);
        Ok(batch)
    }
}
