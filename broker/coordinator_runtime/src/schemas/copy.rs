//! This broker's copy of the registry: all committed records up to an offset.

use std::fmt::Display;

use ottla_link::Counter;
use ottla_link::log_limit::{LogLimit, cut};
use ottla_registry::{Counts, Located, Registry};
use ottla_wire::between_brokers::ReadSchemas;
use ottla_wire::records::{Batch, RecordError};
use uuid::Uuid;

use super::parsed::{Cache, ParsedSchema};

/// Bytes of a compressed batch that are read after decompression. The registry itself compresses nothing.
const PLAIN_BYTES_MAX: u64 = 32 << 20;

/// See the module.
#[derive(Default)]
pub(super) struct LocalCopy {
    registry: Registry,
    /// Where the next records come from.
    pub(super) next: ReadSchemas,
    /// It has reached the end of the log at least once.
    pub(super) is_loaded: bool,
    /// Its keys only have a meaning in this copy.
    pub(super) parsed: Cache,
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
        for record in batch.records_limited(PLAIN_BYTES_MAX)?.with_headers_max(0) {
            let record = record?;
            if let Some(key) = record.key.filter(|_| record.offset >= self.next.offset)
                && let Err(error) = self.registry.apply(&key, record.value.as_deref(), record.timestamp)
            {
                skip(record.offset, &error, unreadable);
            }
        }
        Ok(())
    }

    pub(super) fn cached(&self, schema: &Located) -> Option<ParsedSchema> {
        self.parsed.get(self.registry()?.serial(schema).ok()?)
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
