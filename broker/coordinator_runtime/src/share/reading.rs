//! ShareFetch: reads partitions that may have records, gives the records to the member, and waits if there are none.

use std::fs::File;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::share_partition::session::{Partition as SessionPartition, SessionKey};
use ottla_coordinator::share_partition::{
    AcquiredRecords, FetchedBatch, ShareLimits, SharePartition, Wanted,
};
use ottla_coordinator::share_state::ShareKey;
use ottla_link::log_limit::LogLimit;
use ottla_partitions::read::FetchPartition;
use ottla_partitions::waiter::{FetchInterest, InterestKind};
use ottla_partitions::{FetchResult, Isolation, Partition, PartitionTraffic, ReadSlice};
use ottla_security::fetch_budgets::Reader;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::{Batch, BatchHeader, Batches, ControlRecord, EndTransaction, HEADER_BYTES};
use ottla_wire::text::Text;
use tokio::time::Instant;

use super::ShareService;
use super::live::{Inner, LivePartition};
use super::settings::GroupSettings;
use crate::caller::Caller;
use crate::client_memory::ShardMemory;

/// What is read of one partition at a time, in bytes: the batches are looked at here before they are sent.
pub(super) const READ_BYTES_MAX: usize = 1024 * 1024;

/// A fetch that has found records stops when it has read so many bytes. It may send only a few of them.
const LOOKED_AT_BYTES_MAX: usize = 16 * READ_BYTES_MAX;

/// A ShareFetch, as far as reading goes.
#[derive(Debug, Clone)]
pub struct ShareFetch {
    /// The group.
    pub group_id: Text,
    /// Who asks.
    pub member_id: Text,
    /// Longest wait for records.
    pub wait: Duration,
    /// Answers with less wait.
    pub bytes_min: usize,
    /// Of all records in the answer.
    pub bytes_max: usize,
    /// How many records, and how they are acquired.
    pub wanted: Wanted,
    /// In the order in which they get room.
    pub partitions: Vec<SessionPartition>,
    /// Limits the files that the answer refers to.
    pub reader: Reader,
    /// What is written because of these records counts for it.
    pub caller: Caller,
}

/// Records of a file.
#[derive(Debug, Clone)]
pub struct RecordRange {
    /// The data file.
    pub file: Arc<File>,
    /// Where they start in it.
    pub position: u64,
    /// In bytes.
    pub length: usize,
    /// Where they are counted when they are sent.
    pub traffic: Option<Arc<PartitionTraffic>>,
}

/// What there is to say of one partition.
#[derive(Debug)]
pub struct SharePartitionAnswer {
    /// The topic and the partition.
    pub partition: SessionPartition,
    /// `None`, or why there are no records.
    pub error: ErrorCode,
    /// With an error about leadership: the leader and its epoch.
    pub current_leader: Option<(i32, i32)>,
    /// The batches that have the acquired records.
    pub records: Option<RecordRange>,
    /// What the member has now.
    pub acquired: Vec<AcquiredRecords>,
    /// Bytes that were read to find them.
    pub looked_at_bytes: usize,
}

impl SharePartitionAnswer {
    /// An error without more.
    pub fn refused(partition: SessionPartition, error: ErrorCode) -> Self {
        Self {
            partition,
            error,
            current_leader: None,
            records: None,
            acquired: Vec::new(),
            looked_at_bytes: 0,
        }
    }
}

/// A waiting fetch is known to partitions and share-partitions, until it is answered or dropped.
struct Interested<'a> {
    service: &'a Arc<ShareService>,
    group_id: &'a Text,
    interest: Arc<FetchInterest>,
    of: Vec<(Arc<LivePartition>, u32)>,
}

impl Drop for Interested<'_> {
    fn drop(&mut self) {
        for (live, slot) in &self.of {
            live.remove_interest(&self.interest, *slot);
            live.replica.remove_interest(&self.interest, *slot);
        }
        // The session may have ended while this fetch loaded share-partitions: nobody else would drop those.
        self.service.drop_unused(self.group_id);
    }
}

impl ShareService {
    /// Answers after as long a wait as the request allows, when there is nothing to tell. Partitions without anything to
    /// tell are not in the answer. `None`: there is nothing, and the fetch cannot wait, because too many do.
    pub async fn fetch(self: &Arc<Self>, fetch: &ShareFetch) -> Option<Vec<SharePartitionAnswer>> {
        let deadline = Instant::now() + fetch.wait;
        let mut interested = Interested {
            service: self,
            group_id: &fetch.group_id,
            interest: FetchInterest::new(InterestKind::Consumer),
            of: Vec::new(),
        };
        let mut found: Vec<SharePartitionAnswer> = Vec::new();
        let session = SessionKey { group_id: fetch.group_id.clone(), member_id: fetch.member_id.clone() };
        let mut wait = fetch.reader.wait_for(fetch.partitions.len());
        loop {
            // Each lock keeps the member's id, so all of them share the session's copy.
            let Some((member_id, owner)) = self.sessions.lock().member_and_owner(&session) else {
                return Some(found); // Who waits after that would get records that nobody takes back.
            };
            let address = ShardMemory::address_of(owner.rsplit('@').next());
            // The first look loads what is not here yet; to wait for more bytes, nothing may be given before.
            if fetch.bytes_min <= 1
                || wait.is_none()
                || Instant::now() >= deadline
                || self.has_enough(fetch, address)
            {
                self.look(fetch, &member_id, address, &mut found);
            }
            if !found.is_empty() || Instant::now() >= deadline {
                return Some(found);
            }
            let next_look =
                wait.as_mut()?.next_look(if fetch.bytes_min > 1 { fetch.partitions.len() } else { 0 });
            if interested.of.is_empty() && !fetch.partitions.is_empty() {
                self.register(fetch, &mut interested);
                if !interested.of.is_empty() {
                    continue; // What came before that has to be seen.
                }
            }
            if !interested.interest.woken_between(next_look, deadline).await {
                return Some(found);
            }
        }
    }

    /// Whether there are as many bytes as are asked for, or something else that the member is to hear.
    fn has_enough(self: &Arc<Self>, fetch: &ShareFetch, address: Option<IpAddr>) -> bool {
        let settings = self.settings(&fetch.group_id);
        let mut bytes = 0;
        for partition in &fetch.partitions {
            let Ok((replica, leader_epoch)) = self.led(*partition) else { return true };
            let Some(live) = self.live(&key_of(fetch, *partition), &replica, leader_epoch, address) else {
                continue;
            };
            let inner = live.lock();
            if inner.ended.is_some() {
                return true;
            }
            let Some(machine) = inner.machine.as_ref().filter(|machine| machine.may_acquire()) else {
                continue;
            };
            let result = read(&replica, machine.next_fetch_offset(), settings.isolation, fetch.bytes_max);
            if result.error != ErrorCode::None {
                return true;
            }
            bytes += result.slice.map_or(0, |slice| slice.length);
        }
        bytes >= fetch.bytes_min
    }

    fn register(self: &Arc<Self>, fetch: &ShareFetch, interested: &mut Interested<'_>) {
        for (slot, partition) in (0..).zip(&fetch.partitions) {
            let key = key_of(fetch, *partition);
            let Some(replica) = self.led(*partition).ok().map(|(replica, _)| replica) else { continue };
            let Some(live) = self.known(&key).filter(|live| Arc::ptr_eq(&live.replica, &replica)) else {
                continue;
            };
            live.add_interest(&interested.interest, slot);
            replica.add_interest(&interested.interest, slot);
            interested.of.push((live, slot));
        }
    }

    /// The replica, if this broker leads it, with the epoch.
    fn led(
        &self,
        (topic_id, index): SessionPartition,
    ) -> Result<(Arc<Partition>, i32), Box<SharePartitionAnswer>> {
        let refused = |error| Box::new(SharePartitionAnswer::refused((topic_id, index), error));
        let image = self.foundation.replicas.image();
        let known = image.topic_by_id(topic_id.into()).ok_or_else(|| refused(ErrorCode::UnknownTopicId))?;
        let known = usize::try_from(index).ok().and_then(|index| known.partitions.get(index));
        let known = known.ok_or_else(|| refused(ErrorCode::UnknownTopicOrPartition))?;
        let replica = self
            .foundation
            .replicas
            .topic_by_id(topic_id)
            .and_then(|topic| topic.partition(index).ok())
            .filter(|replica| replica.is_leader());
        match replica {
            Some(replica) => {
                let leader_epoch = replica.view().leader_epoch;
                Ok((replica, leader_epoch))
            }
            None => {
                let leader = known.leader.map_or(-1, |leader| leader.0);
                let mut answer = refused(ErrorCode::NotLeaderOrFollower);
                answer.current_leader = Some((leader, known.leader_epoch.0));
                Err(answer)
            }
        }
    }

    /// One look at every partition, as far as there is room.
    fn look(
        self: &Arc<Self>,
        fetch: &ShareFetch,
        member_id: &Text,
        address: Option<IpAddr>,
        found: &mut Vec<SharePartitionAnswer>,
    ) {
        let settings = self.settings(&fetch.group_id);
        let mut records_left = fetch.wanted.records_max;
        let mut bytes_left = fetch.bytes_max;
        let mut files_left = fetch.reader.files_left();
        let mut looked_at_bytes = 0;
        for partition in &fetch.partitions {
            if records_left <= 0
                || bytes_left == 0
                || files_left == 0
                || looked_at_bytes >= LOOKED_AT_BYTES_MAX
            {
                break;
            }
            let (replica, leader_epoch) = match self.led(*partition) {
                Ok(led) => led,
                Err(refused) => {
                    found.push(*refused);
                    continue;
                }
            };
            let Some(live) = self.live(&key_of(fetch, *partition), &replica, leader_epoch, address) else {
                continue;
            };
            let wanted = Wanted { records_max: records_left, ..fetch.wanted };
            let answer = self.look_at(member_id, &fetch.caller, &live, settings, wanted, bytes_left);
            let Some(answer) = answer else { continue };
            records_left -= answer.acquired.iter().map(|part| part.last - part.first + 1).sum::<i64>();
            bytes_left =
                bytes_left.saturating_sub(answer.records.as_ref().map_or(0, |records| records.length));
            looked_at_bytes += answer.looked_at_bytes;
            files_left -= usize::from(answer.records.is_some());
            found.push(answer);
        }
    }

    fn look_at(
        self: &Arc<Self>,
        member_id: &Text,
        caller: &Caller,
        live: &Arc<LivePartition>,
        settings: GroupSettings,
        wanted: Wanted,
        bytes_max: usize,
    ) -> Option<SharePartitionAnswer> {
        let partition = (live.key.topic_id, live.key.partition);
        let mut inner = live.lock();
        if let Some(error) = inner.ended {
            drop(inner);
            self.give_up(live, error);
            // Nobody coordinates now, or a newer state is to be read: the next look does.
            let passes = matches!(error, ErrorCode::CoordinatorNotAvailable | ErrorCode::FencedStateEpoch);
            return (!passes).then(|| SharePartitionAnswer::refused(partition, error));
        }
        let Inner { machine, memory, .. } = &mut *inner;
        let machine = machine.as_mut()?;
        // Without memory for another range, members get only the records that came back. Those make room when they are finished.
        let has_room = memory.has_room_for(machine.ranges_count() + 1);
        machine.set_limits(if has_room {
            settings.limits
        } else {
            ShareLimits { record_locks: 0, ..settings.limits }
        });
        let expired = machine.expire_locks(self.clock.monotonic_ms());
        let answer = self.acquire(member_id, live, machine, settings.isolation, wanted, bytes_max);
        inner.weigh();
        let has_acquired = answer.as_ref().is_some_and(|answer| !answer.acquired.is_empty());
        if has_acquired {
            inner.caller = caller.clone();
        }
        drop(inner);
        if expired {
            self.save(live);
        }
        if has_acquired {
            self.lock_taken.notify_one();
        }
        answer
    }

    fn acquire(
        &self,
        member_id: &Text,
        live: &LivePartition,
        machine: &mut SharePartition,
        isolation: Isolation,
        wanted: Wanted,
        bytes_max: usize,
    ) -> Option<SharePartitionAnswer> {
        let partition = (live.key.topic_id, live.key.partition);
        if !machine.may_acquire() {
            return None;
        }
        let mut offset = machine.next_fetch_offset();
        let mut result = read(&live.replica, offset, isolation, bytes_max);
        if result.error == ErrorCode::OffsetOutOfRange {
            let view = live.replica.view();
            machine.log_starts_at(view.log_start_offset);
            offset = machine.next_fetch_offset();
            result = read(&live.replica, offset, isolation, bytes_max);
        }
        if result.error != ErrorCode::None {
            let current_leader = result.current_leader;
            return Some(SharePartitionAnswer {
                current_leader,
                ..SharePartitionAnswer::refused(partition, result.error)
            });
        }
        machine.log_starts_at(result.log_start_offset);
        let slice = result.slice.as_ref()?;
        let batches = match heads(slice) {
            Ok(batches) => batches,
            Err(error) => {
                static UNREADABLE: LogLimit = LogLimit::of_troubles();
                if let Some(left_out) = UNREADABLE.line(&live.key.coordinator_key()) {
                    let (topic, partition) = (live.replica.topic(), live.key.partition);
                    tracing::error!(%topic, partition, %error, left_out, "cannot read a partition for a share group");
                }
                return Some(SharePartitionAnswer::refused(partition, ErrorCode::KafkaStorageError));
            }
        };
        let fetched = fetched(&batches, &result);
        let now_ms = self.clock.monotonic_ms();
        let acquired = machine.acquire(now_ms, member_id, offset, &fetched, wanted);
        let (first, last) = (acquired.first()?.first, acquired.last()?.last);
        let records = acquired.iter().map(|part| usize::try_from(part.last - part.first + 1).unwrap_or(0));
        self.counters.acquired_records.add(records.sum());
        // Only the batches that something was taken of are sent.
        let before = batches.iter().take_while(|batch| batch.header.last_offset() < first);
        let skipped: usize = before.map(|batch| batch.header.total_length()).sum();
        let taken = batches
            .iter()
            .filter(|batch| batch.header.last_offset() >= first && batch.header.base_offset <= last);
        let length = taken.map(|batch| batch.header.total_length()).sum();
        let records = RecordRange {
            file: Arc::clone(&slice.file),
            position: slice.position + skipped as u64,
            length,
            traffic: result.traffic.clone(),
        };
        Some(SharePartitionAnswer {
            partition,
            error: ErrorCode::None,
            current_leader: None,
            records: Some(records),
            acquired,
            looked_at_bytes: slice.length.min(READ_BYTES_MAX),
        })
    }
}

fn key_of(fetch: &ShareFetch, (topic_id, partition): SessionPartition) -> ShareKey {
    ShareKey { group_id: fetch.group_id.clone(), topic_id, partition }
}

pub(super) fn read(replica: &Partition, offset: i64, isolation: Isolation, bytes_max: usize) -> FetchResult {
    replica.fetch(&FetchPartition {
        offset,
        bytes_max: bytes_max.min(READ_BYTES_MAX),
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        isolation,
        replica: None,
        is_eligible: false,
        allow_follower: false,
        preferred_read_replica: -1,
        at_least_one_batch: true,
    })
}

/// What a share group needs to know of a batch.
struct Head {
    header: BatchHeader,
    is_abort: bool,
}

/// Of a batch that is larger than [`READ_BYTES_MAX`], this reads only the header. Such a batch comes alone, and is no marker.
fn heads(slice: &ReadSlice) -> std::io::Result<Vec<Head>> {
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
fn fetched(batches: &[Head], result: &FetchResult) -> Vec<FetchedBatch> {
    let mut aborted = result.aborted.clone().unwrap_or_default();
    aborted.sort_by_key(|(_, first_offset)| std::cmp::Reverse(*first_offset));
    let mut open = std::collections::BTreeSet::new();
    let mut fetched = Vec::with_capacity(batches.len());
    for batch in batches {
        let header = &batch.header;
        while aborted.last().is_some_and(|(_, first_offset)| *first_offset <= header.last_offset()) {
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
