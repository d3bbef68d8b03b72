//! A batch with one record, as clients and checks see it, and in Kafka's format.

use bytes::{Buf, Bytes};
use ottla_link::Clock;
use ottla_wire::records::{self, BatchBuilder, BatchOptions, ControlRecord, EndTransaction, Record};

use crate::log::Entry;

/// What a batch is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    /// A record outside of transactions.
    Plain,
    /// A record of this transaction. The number is for the checks; no broker looks at it.
    Transactional(u64),
    /// The end of a transaction.
    Marker {
        /// Commit, or abort.
        commit: bool,
        /// Leader epoch of the coordinator's partition.
        coordinator_epoch: i32,
    },
    /// A record of a coordinator. The batch's number is its checksum.
    Coordinator,
}

/// A batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// -1: not idempotent.
    pub producer_id: i64,
    /// See the protocol.
    pub producer_epoch: i16,
    /// See the protocol.
    pub sequence: i32,
    /// Who wrote it.
    pub writer: u32,
    /// Which of the writer's records of the partition it is.
    pub number: u64,
    /// What it is.
    pub kind: Kind,
}

impl Batch {
    /// The marker that ends a transaction.
    pub fn marker(producer_id: i64, producer_epoch: i16, commit: bool, coordinator_epoch: i32) -> Self {
        let kind = Kind::Marker { commit, coordinator_epoch };
        Self { producer_id, producer_epoch, sequence: -1, writer: 0, number: 0, kind }
    }

    /// Whether a consumer may be given it.
    pub fn is_data(&self) -> bool {
        matches!(self.kind, Kind::Plain | Kind::Transactional(_))
    }

    /// Whether it is a record of a transaction.
    pub fn is_transactional(&self) -> bool {
        matches!(self.kind, Kind::Transactional(_))
    }

    /// A client's batch in Kafka's format. The value has the writer, the number and the transaction.
    pub fn encode(&self) -> Bytes {
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            base_sequence: self.sequence,
            transactional: self.is_transactional(),
            ..BatchOptions::default()
        });
        let transaction = if let Kind::Transactional(number) = self.kind { number } else { 0 };
        let value =
            [&self.writer.to_be_bytes()[..], &self.number.to_be_bytes(), &transaction.to_be_bytes()].concat();
        builder.add(Clock::wall_ms(), None, Some(&value), &[]).expect("cannot add a record");
        builder.finish().expect("cannot build a batch")
    }

    /// One entry for each record of a batch in Kafka's format.
    pub fn entries(batch: &records::Batch) -> Vec<Entry<Self>> {
        let header = &batch.header;
        let (producer_id, producer_epoch, sequence) =
            (header.producer_id, header.producer_epoch, header.base_sequence);
        let payload = |record: Record| {
            if header.is_control()
                && let Ok(ControlRecord::EndTransaction { end, coordinator_epoch }) =
                    ControlRecord::parse(&record)
            {
                return Self::marker(
                    producer_id,
                    producer_epoch,
                    end == EndTransaction::Commit,
                    coordinator_epoch,
                );
            }
            let (writer, number, kind) = match (record.key, record.value) {
                (None, Some(mut value)) => {
                    let (writer, number, transaction) = (value.get_u32(), value.get_u64(), value.get_u64());
                    (
                        writer,
                        number,
                        if header.is_transactional() {
                            Kind::Transactional(transaction)
                        } else {
                            Kind::Plain
                        },
                    )
                }
                _ => (0, header.crc.into(), Kind::Coordinator),
            };
            Self { producer_id, producer_epoch, sequence, writer, number, kind }
        };
        let records =
            batch.records().expect("cannot read a batch").map(|record| record.expect("cannot read a record"));
        records
            .map(|record| Entry { epoch: header.partition_leader_epoch, payload: payload(record) })
            .collect()
    }
}
