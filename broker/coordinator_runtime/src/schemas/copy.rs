//! This broker's copy of the registry: all committed records up to an offset.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;

use ottla_link::Counter;
use ottla_link::log_limit::{LogLimit, cut};
use ottla_registry::{Counts, Reason, Refusal, Registry};
use ottla_schema::framing::SchemaMark;
use ottla_schema::{Budget, Schema};
use ottla_wire::between_brokers::ReadSchemas;
use ottla_wire::records::{Batch, RecordError};
use parking_lot::Mutex;
use uuid::Uuid;

/// Bytes of a compressed batch that are read after decompression. The registry itself compresses nothing.
const PLAIN_BYTES_MAX: u64 = 32 << 20;
/// Bytes of the texts of all parsed schemas that are kept. A parsed schema takes about 20 times as much memory as its text.
const PARSED_BYTES_MAX: usize = 4 << 20;
/// A short text counts as so many bytes.
const PARSED_BYTES_MIN: usize = 2 << 10;

#[derive(Default)]
struct Parsed {
    by_serial: HashMap<u64, Arc<Schema>>,
    bytes: usize,
}

/// See the module.
#[derive(Default)]
pub(super) struct LocalCopy {
    registry: Registry,
    /// Where the next records come from.
    pub(super) next: ReadSchemas,
    /// It has reached the end of the log at least once.
    pub(super) is_loaded: bool,
    parsed: Mutex<Parsed>,
}

impl LocalCopy {
    /// An empty copy of a topic.
    pub(super) fn of(topic_id: Uuid) -> Self {
        Self { next: ReadSchemas { topic_id, offset: 0, last_epoch: -1 }, ..Self::default() }
    }

    /// `None` while it is being loaded: it may have things that were deleted long ago.
    pub(super) fn registry(&self) -> Option<&Registry> {
        self.is_loaded.then_some(&self.registry)
    }

    pub(super) fn counts(&self) -> Counts {
        self.registry.counts()
    }

    /// Applies the next batch. Clients can write anything to the topic, so a record that cannot be read is skipped, by all brokers alike.
    pub(super) fn apply(&mut self, batch: &Batch, unreadable: &Counter) {
        let conflicts = self.counts().conflicts;
        if !batch.header.is_control()
            && let Err(error) = self.apply_records(batch, unreadable)
        {
            skip(batch.header.base_offset, &error, unreadable);
        }
        static CONFLICT: LogLimit = LogLimit::of_events();
        if self.counts().conflicts > conflicts
            && let Some(left_out) = CONFLICT.line(&())
        {
            let offset = batch.header.base_offset;
            tracing::error!(
                offset,
                left_out,
                "two schemas in _schemas have the same id, and clients get the first one; is another registry writing to this topic?"
            );
        }
        self.next.offset = batch.header.next_offset();
        self.next.last_epoch = batch.header.partition_leader_epoch;
    }

    fn apply_records(&mut self, batch: &Batch, unreadable: &Counter) -> Result<(), RecordError> {
        for record in batch.records_limited(PLAIN_BYTES_MAX)? {
            let record = record?;
            if let Some(key) = record.key.filter(|_| record.offset >= self.next.offset)
                && let Err(error) = self.registry.apply(&key, record.value.as_deref(), record.timestamp)
            {
                skip(record.offset, &error, unreadable);
            }
        }
        Ok(())
    }

    pub(super) fn cached(&self, mark: SchemaMark) -> Option<Arc<Schema>> {
        let serial = self.registry()?.serial(mark).ok()?;
        self.parsed.lock().by_serial.get(&serial).cloned()
    }

    /// Parses a schema unless it is cached. This can take long.
    pub(super) fn parse(&self, mark: SchemaMark, budget: &mut Budget) -> Result<Arc<Schema>, Refusal> {
        if let Some(schema) = self.cached(mark) {
            return Ok(schema);
        }
        let registry = self.registry().ok_or_else(|| Reason::NoLeader.because("The registry is loading"))?;
        let (serial, source) = (registry.serial(mark)?, registry.source(mark)?);
        let schema = Arc::new(source.parse(budget)?);
        let mut parsed = self.parsed.lock();
        if parsed.bytes > PARSED_BYTES_MAX {
            *parsed = Parsed::default();
        }
        parsed.bytes += source.bytes().max(PARSED_BYTES_MIN);
        parsed.by_serial.insert(serial, Arc::clone(&schema));
        Ok(schema)
    }
}

fn skip(offset: i64, error: &dyn Display, unreadable: &Counter) {
    unreadable.add(1);
    static SKIPPED: LogLimit = LogLimit::of_events();
    if let Some(left_out) = SKIPPED.line(&()) {
        let error = error.to_string();
        tracing::warn!(
            offset,
            error = &*cut(&error),
            left_out,
            "skipping a record in _schemas that cannot be read"
        );
    }
}
