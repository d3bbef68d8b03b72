//! Reads batches from a partition's log, and finds out which of them have records for a share group.

use ottla_coordinator::share_partition::FetchedBatch;
use ottla_ids::Offset;
use ottla_metadata::image::{BrokerId, LeaderEpoch};
use ottla_partitions::FetchPartition;
use ottla_partitions::{FetchResult, Isolation, Partition, ReadSlice};
use ottla_wire::records::{Batch, BatchHeader, Batches, ControlRecord, EndTransaction, HEADER_BYTES};

/// What is read of one partition at a time, in bytes: the batches are looked at here before they are sent.
pub(super) const READ_BYTES_MAX: usize = 1024 * 1024;

pub(super) fn read(replica: &Partition, offset: i64, isolation: Isolation, bytes_max: usize) -> FetchResult {
    replica.reader().fetch(&FetchPartition {
        offset: Offset(offset),
        bytes_max: bytes_max.min(READ_BYTES_MAX),
        current_leader_epoch: LeaderEpoch::UNKNOWN,
        last_fetched_epoch: LeaderEpoch::UNKNOWN,
        log_start_offset: Offset::UNKNOWN,
        isolation,
        replica: None,
        is_eligible: false,
        allow_follower: false,
        preferred_read_replica: BrokerId::NONE,
        at_least_one_batch: true,
    })
}

/// What a share group needs to know of a batch.
pub(super) struct Head {
    pub(super) header: BatchHeader,
    is_abort: bool,
}

/// Of a batch that is larger than [`READ_BYTES_MAX`], this reads only the header. Such a batch comes alone, and is no marker.
pub(super) fn heads(slice: &ReadSlice) -> std::io::Result<Vec<Head>> {
    if slice.length > READ_BYTES_MAX {
        let bytes = ReadSlice { length: HEADER_BYTES, ..slice.clone() }.to_bytes()?;
        let header = BatchHeader::parse(&bytes).map_err(std::io::Error::other)?;
        return Ok(vec![Head { header, is_abort: false }]);
    }
    let head =
        |batch: Batch| Head { header: batch.header, is_abort: batch.header.is_control() && is_abort(&batch) };
    Ok(Batches::new(slice.to_bytes()?).map_while(Result::ok).map(head).collect())
}

/// The batches as the machine sees them. Of aborted transactions, known with read committed, nobody gets anything.
pub(super) fn fetched(batches: &[Head], result: &FetchResult) -> Vec<FetchedBatch> {
    let mut aborted = result.aborted.clone().unwrap_or_default();
    aborted.sort_by_key(|(_, first_offset)| std::cmp::Reverse(*first_offset));
    let mut open = std::collections::BTreeSet::new();
    let mut fetched = Vec::with_capacity(batches.len());
    for batch in batches {
        let header = &batch.header;
        while aborted.last().is_some_and(|(_, first_offset)| first_offset.0 <= header.last_offset()) {
            open.extend(aborted.pop().map(|(producer_id, _)| producer_id));
        }
        if batch.is_abort {
            open.remove(&header.producer_id);
        }
        let is_aborted = header.is_transactional() && open.contains(&header.producer_id);
        fetched.push(FetchedBatch {
            first: header.base_offset,
            last: header.last_offset(),
            is_void: header.is_control() || is_aborted,
        });
    }
    fetched
}

fn is_abort(batch: &Batch) -> bool {
    let Ok(mut records) = batch.records() else { return false };
    let Some(Ok(record)) = records.next() else { return false };
    matches!(
        ControlRecord::parse(&record),
        Ok(ControlRecord::EndTransaction { end: EndTransaction::Abort, .. })
    )
}
