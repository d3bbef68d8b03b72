//! Reads and searches below the local start. The partition's lock is only held to find the part, and nobody waits for the store (T7).

use std::ops::Range;
use std::sync::Arc;

use ottla_ids::{LeaderEpoch, Offset};
use ottla_log::{Log, ReadSlice};
use ottla_tier::{Folder, Part, Wanted};
use ottla_tier_store::{Found, Lookup, Requester, TierStore};
use ottla_wire::error_code::ErrorCode;

use super::read::{FetchPartition, FetchResult, FoundOffset, Isolation};
use super::traffic::PartitionTraffic;
use crate::shared::PartitionId;
use crate::tier::replica::ReplicaTier;

/// Where in the store some offsets are.
#[derive(Debug)]
pub(super) struct Place {
    folder: Folder,
    part: Part,
    /// The part after it, unless its records are on disk.
    next: Option<Part>,
    /// The offsets of the part that the reader wants and may see.
    offsets: Range<Offset>,
}

impl ReplicaTier {
    /// Whether a follower has to start again with the leader's tier index. `is_lost`: the leader cannot continue its log.
    pub(super) fn sends_follower_on(&self, log: &Log, fetch: &FetchPartition, is_lost: bool) -> bool {
        let local_start = log.log_start_offset();
        let is_empty = !fetch.last_fetched_epoch.is_known();
        let skips =
            is_empty && self.rules.new_replicas_skip_store && self.index.end_offset() > Some(fetch.offset.0);
        skips || (self.index.log_start_offset() < local_start.0 && (is_lost || fetch.offset < local_start))
    }

    /// Where to read some offsets. A gap in the index is an error: these records exist, and nobody may skip them.
    pub(super) fn place_of(
        &self,
        partition: PartitionId,
        log: &Log,
        offsets: Range<Offset>,
    ) -> Result<Place, ErrorCode> {
        let part = *self.index.part_with(offsets.start.0).ok_or(ErrorCode::KafkaStorageError)?;
        let is_remote = part.end_offset < log.log_start_offset().0;
        let next = self.index.part_with(part.end_offset).copied().filter(|_| is_remote);
        let offsets = offsets.start..offsets.end.min(Offset(part.end_offset));
        Ok(Place { folder: self.folder(partition), part, next, offsets })
    }

    /// Where to search for a time, from an offset on. `None`: on disk.
    pub(super) fn place_of_time(
        &self,
        partition: PartitionId,
        log: &Log,
        timestamp: i64,
        from: Offset,
    ) -> Result<Option<Place>, ErrorCode> {
        let (mut from, local_start) =
            (from.max(Offset(self.index.log_start_offset())), log.log_start_offset());
        for part in self.index.parts_from(from.0) {
            if from >= local_start || part.first_offset > from.0 || part.max_timestamp >= timestamp {
                break;
            }
            from = Offset(part.end_offset);
        }
        (from < local_start).then(|| self.place_of(partition, log, from..local_start)).transpose()
    }

    /// The first offset of the whole log.
    pub(super) fn earliest(&self, log: &Log) -> Result<FoundOffset, ErrorCode> {
        let offset = self.index.log_start_offset();
        let of_part = || self.index.part_with(offset).map(|part| LeaderEpoch(part.first_leader_epoch));
        let leader_epoch =
            log.epoch_for_offset(Offset(offset)).or_else(of_part).unwrap_or(LeaderEpoch::UNKNOWN);
        let found = FoundOffset { timestamp: -1, offset: Offset(offset), leader_epoch };
        self.is_start_known.then_some(found).ok_or(ErrorCode::OffsetNotAvailable)
    }

    /// The last offset in the store.
    pub(super) fn latest_tiered(&self) -> Option<Offset> {
        self.index.end_offset().map(|end| Offset(end - 1))
    }

    /// The first offset that still has to be uploaded (KIP-1023).
    pub(super) fn earliest_pending(&self) -> Option<Offset> {
        self.is_start_known.then(|| Offset(self.index.end_offset().unwrap_or(self.index.log_start_offset())))
    }
}

impl Place {
    /// Adds the records at this place to an answer, if they are in the cache. `Err`: the place has none, so go on at this offset.
    pub(super) fn read(
        self,
        store: Option<&Arc<TierStore>>,
        fetch: &FetchPartition,
        mut result: FetchResult,
        traffic: &Arc<PartitionTraffic>,
        by: Requester<'_>,
    ) -> Result<FetchResult, Offset> {
        let unreadable = FetchResult::refused(ErrorCode::KafkaStorageError);
        let Some(store) = store else { return Ok(unreadable) };
        let Self { folder, part, next, offsets } = self;
        let wanted = Wanted {
            offset: offsets.start.0,
            until: offsets.end.0,
            bytes_max: fetch.bytes_max,
            at_least_one_batch: fetch.at_least_one_batch,
        };
        let wants_aborted = fetch.isolation == Isolation::ReadCommitted;
        result.aborted = wants_aborted.then(Vec::new);
        match store.cache().read(folder, (part, next), wanted, wants_aborted, by) {
            Lookup::Failed => return Ok(unreadable),
            Lookup::Ready(Found::NotBefore(offset)) => return Err(Offset(offset)),
            Lookup::Ready(Found::Here(records)) if records.length > 0 => {
                let ottla_tier_store::Records { file, position, length, next_offset_max, aborted } = records;
                result.slice =
                    Some(ReadSlice { file, position, length, next_offset_max: Offset(next_offset_max) });
                let typed = |(producer_id, first_offset)| (producer_id, Offset(first_offset));
                result.aborted = aborted.map(|aborted| aborted.into_iter().map(typed).collect());
                result.traffic = Some(Arc::clone(traffic));
            }
            Lookup::Throttled => result.is_throttled = true,
            Lookup::Ready(Found::Here(_)) | Lookup::Pending => {}
        }
        Ok(result)
    }

    /// Searches this place for a time. `REPLICA_NOT_AVAILABLE`: the records are being downloaded, so ask again soon.
    pub(super) fn search(
        self,
        store: Option<&Arc<TierStore>>,
        timestamp: i64,
    ) -> Result<Found<FoundOffset>, ErrorCode> {
        let store = store.ok_or(ErrorCode::KafkaStorageError)?;
        match store.cache().find_time(
            self.folder,
            self.part,
            timestamp,
            self.offsets.start.0..self.offsets.end.0,
        ) {
            Lookup::Ready(Found::Here((timestamp, offset, leader_epoch))) => Ok(Found::Here(FoundOffset {
                timestamp,
                offset: Offset(offset),
                leader_epoch: LeaderEpoch(leader_epoch),
            })),
            Lookup::Ready(Found::NotBefore(offset)) => Ok(Found::NotBefore(offset)),
            Lookup::Pending | Lookup::Throttled => Err(ErrorCode::ReplicaNotAvailable),
            Lookup::Failed => Err(ErrorCode::KafkaStorageError),
        }
    }
}
