//! Reads the batches of a snapshot, then those of the log after it.
//!
//! A snapshot (KIP-630) contains the state before the offset in its file name, between a header and a footer. It is committed.
//! For the log after it, one disk cannot tell how much a majority had. If this node is the only voter, that does not matter:
//! every complete batch was synced before it counted, and Kafka would also treat it as committed at its next start. If there are
//! other voters, we still read the log to its end, and [`KafkaLog::voters`] says whose logs must be compared with this one.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_proto::take_over::{EpochStart, LogPosition};
use ottla_wire::decode::Decoder;
use ottla_wire::messages::Message;
use ottla_wire::persisted::{LeaderChangeMessage, Persisted, VotersRecord, prefix};
use ottla_wire::records::{Batch, ControlRecord, Record};

use super::{KafkaMetadata, KafkaRecordError};

/// Plain bytes of one compressed batch. Kafka's own metadata batches have up to 8 MiB and are not compressed.
const PLAIN_BYTES_MAX: u64 = 64 << 20;

/// Types of control records.
const LEADER_CHANGE: i16 = 2;
const SNAPSHOT_HEADER: i16 = 3;
const SNAPSHOT_FOOTER: i16 = 4;
const KRAFT_VERSION: i16 = 5;
const VOTERS: i16 = 6;

/// Why a batch cannot be taken in, and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("at offset {offset}: {error}")]
pub struct KafkaLogError {
    /// Of the record or batch.
    pub offset: i64,
    /// What is wrong there.
    pub error: KafkaRecordError,
}

/// Everything that a snapshot and the log behind it say.
#[derive(Debug, Clone, Default)]
pub struct KafkaLog {
    /// The state.
    pub metadata: KafkaMetadata,
    /// Node ids of those who voted last; `None`: the log does not say.
    pub voters: Option<BTreeSet<i32>>,
    /// Where the log ends.
    pub position: LogPosition,
    /// The elections that the log still has.
    pub epoch_starts: Vec<EpochStart>,
}

/// Takes batches in, in their order.
#[derive(Debug, Default)]
pub struct KafkaLogReader {
    log: KafkaLog,
    has_header: bool,
    has_footer: bool,
}

impl KafkaLogReader {
    /// The next offset that is wanted of the log: batches that end before it are passed over.
    pub fn next_offset(&self) -> i64 {
        self.log.position.end_offset
    }

    /// The next batch of the snapshot.
    pub fn snapshot_batch(&mut self, batch: &Batch) -> Result<(), KafkaLogError> {
        let offset = batch.header.base_offset;
        if self.has_footer {
            return Err(damaged(offset, "the snapshot continues after its footer"));
        }
        self.records(batch, i64::MIN)?;
        if !self.has_header {
            return Err(damaged(offset, "the snapshot does not begin with a header"));
        }
        Ok(())
    }

    /// The snapshot is complete; the log continues at `end_offset`. `last_epoch` is the second number in the file's name.
    pub fn end_snapshot(&mut self, end_offset: i64, last_epoch: i32) -> Result<(), KafkaLogError> {
        if !self.has_footer {
            return Err(damaged(end_offset, "the snapshot has no footer, so it is incomplete"));
        }
        self.log.position = LogPosition { last_epoch, end_offset };
        Ok(())
    }

    /// The next batch of the log.
    pub fn log_batch(&mut self, batch: &Batch) -> Result<(), KafkaLogError> {
        let (first, last) = (batch.header.base_offset, batch.header.last_offset());
        let (next, epoch) = (self.next_offset(), batch.header.partition_leader_epoch);
        if first > next {
            return Err(damaged(first, format!("the records starting at offset {next} are missing")));
        }
        if last >= next {
            self.records(batch, next)?;
            if epoch > self.log.position.last_epoch {
                self.log.epoch_starts.push(EpochStart { epoch, checksum: batch.header.crc });
            }
            self.log.position = LogPosition { last_epoch: epoch, end_offset: last.saturating_add(1) };
        }
        Ok(())
    }

    /// Everything that was read. What a transaction holds that has not ended is left out: it was never committed.
    pub fn finish(self) -> KafkaLog {
        self.log
    }

    fn records(&mut self, batch: &Batch, from: i64) -> Result<(), KafkaLogError> {
        let base = batch.header.base_offset;
        let records = batch.records_limited(PLAIN_BYTES_MAX);
        for record in records.map_err(|error| damaged(base, error.to_string()))? {
            let record = record.map_err(|error| damaged(base, error.to_string()))?;
            if record.offset < from {
                continue;
            }
            let taken = if batch.header.is_control() { self.control(&record) } else { self.data(&record) };
            taken.map_err(|error| KafkaLogError { offset: record.offset, error })?;
        }
        Ok(())
    }

    fn data(&mut self, record: &Record) -> Result<(), KafkaRecordError> {
        let value = record.value.as_ref();
        let value = value.ok_or_else(|| KafkaRecordError::Damaged("a record without a value".to_owned()))?;
        self.log.metadata.apply(value)
    }

    fn control(&mut self, record: &Record) -> Result<(), KafkaRecordError> {
        let kind = match ControlRecord::parse(record) {
            Ok(ControlRecord::Unknown(kind)) => kind,
            Ok(ControlRecord::EndTransaction { .. }) => {
                return Err(KafkaRecordError::Damaged("an unexpected transaction marker".to_owned()));
            }
            Err(error) => return Err(KafkaRecordError::Damaged(error.to_string())),
        };
        let value = record.value.clone().unwrap_or_default();
        match kind {
            SNAPSHOT_HEADER => self.has_header = true,
            SNAPSHOT_FOOTER => self.has_footer = true,
            KRAFT_VERSION => {}
            LEADER_CHANGE => {
                let message: LeaderChangeMessage = versioned(&value)?;
                self.log.voters = Some(message.voters.iter().map(|voter| voter.voter_id).collect());
            }
            VOTERS => {
                let record: VotersRecord = versioned(&value)?;
                self.log.voters = Some(record.voters.iter().map(|voter| voter.voter_id).collect());
            }
            other => {
                return Err(KafkaRecordError::UnknownNumber(format!("a control record of type {other}")));
            }
        }
        Ok(())
    }
}

/// Control records begin with their version, which is one of their fields; a newer one is read by the fields that are known.
fn versioned<R: Persisted>(value: &Bytes) -> Result<R, KafkaRecordError> {
    let version = prefix(value)?.clamp(*R::VERSIONS.start(), *R::VERSIONS.end());
    Ok(<R as Message>::decode(&mut Decoder::new(value.clone()), version)?)
}

fn damaged(offset: i64, text: impl Into<String>) -> KafkaLogError {
    KafkaLogError { offset, error: KafkaRecordError::Damaged(text.into()) }
}
