//! What the leader of `_schemas-0` does: it serves committed records to all brokers, and makes changes.
//!
//! No id is given twice, because the leader decides only when its copy has the whole log, and appends only in the leader epoch in which
//! it has seen that. So a change whose client has given up, or that an earlier leader has left behind, counts for the next decision.

use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::group::CoordinatorRecord;
use ottla_ids::Offset;
use ottla_link::control_runtime::aside;
use ottla_metadata::image::LeaderEpoch;
use ottla_metadata::internal_topics::SCHEMAS;
use ottla_partitions::{AckState, Isolation, OffsetQuery, Partition, Waiter};
use ottla_registry::{Decision, LogRecord, Reason, Refusal, Registry};
use ottla_wire::between_brokers::{ReadSchemas, SchemaRecords};
use ottla_wire::error_code::ErrorCode;

use super::SchemaService;
use super::topic::{leader_lost, no_leader};
use crate::log::encode;

/// Bytes of records in one response, unless a single batch is larger.
const READ_BYTES: usize = 1 << 20;
/// Records in one batch. Only tombstones come in such numbers, and each has less than 3 KiB.
const BATCH_RECORDS_MAX: usize = 256;

impl SchemaService {
    fn partition(&self) -> Option<Arc<Partition>> {
        self.foundation.replicas.by_name(SCHEMAS, 0).filter(|partition| partition.is_leader())
    }

    /// Committed records for a broker's copy.
    pub fn read(&self, request: &ReadSchemas) -> SchemaRecords {
        let partition = self.partition().filter(|partition| partition.topic_id() == request.topic_id);
        let read =
            partition.ok_or(ErrorCode::NotLeaderOrFollower).and_then(|partition| read(&partition, request));
        read.unwrap_or_else(|code| SchemaRecords { error_code: code.code(), ..SchemaRecords::default() })
    }

    /// Decides a change and writes it. `appended` is called as soon as records are in the log, because they can be committed even if
    /// nobody waits for that. After [`Reason::NoLeader`], nothing was written.
    pub async fn change(
        &self,
        decide: impl FnOnce(&Registry) -> Result<Decision, Refusal>,
        appended: impl FnOnce(),
    ) -> Result<Bytes, Refusal> {
        let _writer = self.writer.lock().await;
        let partition = self.partition().ok_or_else(no_leader)?;
        let view = partition.view();
        if view.is_under_min_isr {
            return Err(Reason::NoLeader.because("The topic _schemas has too few in-sync replicas"));
        }
        let Decision { records, answer } = {
            if !self.try_to_catch_up().await {
                return Err(no_leader());
            }
            let _turn = self.computations.acquire().await;
            let copy = self.copy.read().await;
            let has_all =
                copy.next.topic_id == partition.topic_id() && copy.next.offset >= view.log_end_offset.0;
            let registry = copy.registry().filter(|_| has_all).ok_or_else(no_leader)?;
            aside(|| decide(registry))?
        };
        let (mut appended, mut last) = (Some(appended), None);
        for batch in batches(records, self.batch_bytes_max()?)? {
            match partition.as_leader().append_as_coordinator(batch, -1, view.leader_epoch) {
                Ok(place) => last = Some(place),
                Err(_) if last.is_some() => return Err(leader_lost()),
                Err(refusal) => {
                    return Err(
                        Reason::NoLeader.because(format!("Cannot write to _schemas: {}", refusal.code))
                    );
                }
            }
            if let Some(appended) = appended.take() {
                appended();
            }
        }
        let Some(last) = last else { return Ok(answer) };
        loop {
            let waiter = Waiter::new(1);
            match partition.as_leader().await_ack(&last, &waiter) {
                AckState::Done => return Ok(answer),
                AckState::Pending => waiter.wait().await,
                AckState::Failed(_) => return Err(leader_lost()),
            }
        }
    }
}

fn read(partition: &Partition, request: &ReadSchemas) -> Result<SchemaRecords, ErrorCode> {
    // This fails as long as another leader may have committed more.
    let high_watermark = partition
        .reader()
        .list_offset(OffsetQuery::Latest, Some(Isolation::ReadUncommitted), LeaderEpoch::UNKNOWN)?
        .offset
        .0;
    // After an unclean election, the log can lack records that a copy has.
    let is_shared = request.last_epoch < 0
        || partition
            .reader()
            .end_offset_for_leader_epoch(LeaderEpoch(request.last_epoch), LeaderEpoch::UNKNOWN)?
            .is_some_and(|end| {
                end.epoch == LeaderEpoch(request.last_epoch) && end.end_offset >= Offset(request.offset)
            });
    if !is_shared || request.offset > high_watermark {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let mut answer = SchemaRecords { high_watermark, ..SchemaRecords::default() };
    if let Some(slice) = partition.reader().read_own(Offset(request.offset), READ_BYTES, false)? {
        answer.records = aside(|| slice.to_bytes()).map_err(|_| ErrorCode::KafkaStorageError)?;
    }
    Ok(answer)
}

fn batches(records: Vec<LogRecord>, bytes_max: usize) -> Result<Vec<Bytes>, Refusal> {
    let records: Vec<_> =
        records.into_iter().map(|LogRecord { key, value }| CoordinatorRecord { key, value }).collect();
    let batch = |records| {
        encode(records, None).ok().filter(|batch| batch.len() <= bytes_max).ok_or_else(|| {
            Reason::SchemaTooLarge
                .because(format!("The schema is too large: max.message.bytes for _schemas is {bytes_max}"))
        })
    };
    records.chunks(BATCH_RECORDS_MAX).map(batch).collect()
}
