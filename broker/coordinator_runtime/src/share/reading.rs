//! ShareFetch: reads partitions that may have records, gives the records to the member, and waits if there are none.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::share_partition::session::{Partition as SessionPartition, SessionKey};
use ottla_coordinator::share_partition::{AcquiredRecords, ShareLimits, SharePartition, Wanted};
use ottla_coordinator::share_state::ShareKey;
use ottla_link::log_limit::LogLimit;
use ottla_partitions::waiter::{FetchInterest, InterestKind};
use ottla_partitions::{Isolation, Partition, PartitionTraffic, ReplicaManager};
use ottla_security::fetch_budgets::Reader;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use tokio::time::Instant;

use super::batches::{READ_BYTES_MAX, fetched, heads, read};
use super::live::{Inner, LivePartition};
use super::live_partitions::LivePartitions;
use super::settings::{GroupSettings, Settings};
use super::{ShareCounters, ShareService};
use crate::caller::Caller;

/// A fetch stops when it has read so many bytes in one look. It may send only a few of them, or none.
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

impl ShareService {
    /// Answers after as long a wait as the request allows, when there is nothing to tell. Partitions without anything to
    /// tell are not in the answer. `None`: there is nothing, and the fetch cannot wait, because too many do.
    pub async fn fetch(&self, fetch: &ShareFetch) -> Option<Vec<SharePartitionAnswer>> {
        let deadline = Instant::now() + fetch.wait;
        let mut fetching = Fetching::new(self, fetch);
        let mut found: Vec<SharePartitionAnswer> = Vec::new();
        let session = SessionKey { group_id: fetch.group_id.clone(), member_id: fetch.member_id.clone() };
        let (mut wait, mut turn) = (fetch.reader.wait_for(fetch.partitions.len()), None);
        loop {
            // Each lock keeps the member's id, so all of them share the session's copy.
            let Some(member_id) = self.sessions.member_id(&session) else {
                return Some(found); // Who waits after that would get records that nobody takes back.
            };
            // The first look loads what is not here yet; to wait for more bytes, nothing may be given before.
            if fetch.bytes_min <= 1 || wait.is_none() || Instant::now() >= deadline || fetching.has_enough() {
                fetching.look(&member_id, &mut found);
            }
            if !found.is_empty() || Instant::now() >= deadline {
                return Some(found);
            }
            let wait = wait.as_mut()?;
            let next_look = wait.next_look(if fetch.bytes_min > 1 { fetch.partitions.len() } else { 0 });
            if fetching.registered.is_empty() && !fetch.partitions.is_empty() {
                fetching.register();
                if !fetching.registered.is_empty() {
                    continue; // What came before that has to be seen.
                }
            }
            turn.take();
            if fetching.interest.woken_between(next_look, deadline).await {
                turn = wait.turn_to_look_again(fetch.partitions.len(), deadline).await;
            } else if fetch.bytes_min <= 1 {
                // One that has waited for more bytes looks once more, and takes what there is.
                return Some(found);
            }
        }
    }
}

/// One fetch, until it is answered or dropped.
struct Fetching<'a> {
    fetch: &'a ShareFetch,
    partitions: &'a Arc<LivePartitions>,
    replicas: &'a ReplicaManager,
    settings: &'a Settings,
    counters: &'a ShareCounters,
    interest: Arc<FetchInterest>,
    /// These share-partitions and their replicas wake the fetch while it waits.
    registered: Vec<(Arc<LivePartition>, u32)>,
}

impl Drop for Fetching<'_> {
    fn drop(&mut self) {
        for (live, slot) in &self.registered {
            live.remove_interest(&self.interest, *slot);
            live.replica.remove_interest(&self.interest, *slot);
        }
        // The session may have ended while this fetch loaded share-partitions: nobody else would drop those.
        self.partitions.drop_unused(&self.fetch.group_id);
    }
}

impl<'a> Fetching<'a> {
    fn new(service: &'a ShareService, fetch: &'a ShareFetch) -> Self {
        let ShareService { partitions, replicas, settings, counters, .. } = service;
        let interest = FetchInterest::new(InterestKind::Consumer);
        Self { fetch, partitions, replicas, settings, counters, interest, registered: Vec::new() }
    }

    /// Whether there are as many bytes as are asked for, or something else that the member is to hear.
    fn has_enough(&self) -> bool {
        let fetch = self.fetch;
        let settings = self.settings.of(&fetch.group_id);
        let mut bytes = 0;
        for partition in &fetch.partitions {
            let Ok((replica, leader_epoch)) = self.led(*partition) else { return true };
            let Some(live) = self.partitions.get_or_load(
                &key_of(fetch, *partition),
                &replica,
                leader_epoch,
                fetch.caller.owner(),
            ) else {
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
            if result.error != ErrorCode::None || result.is_cut_short() {
                return true;
            }
            bytes += result.slice.map_or(0, |slice| slice.length);
        }
        bytes >= fetch.bytes_min
    }

    fn register(&mut self) {
        let fetch = self.fetch;
        for (slot, partition) in (0..).zip(&fetch.partitions) {
            let key = key_of(fetch, *partition);
            let Some(replica) = self.led(*partition).ok().map(|(replica, _)| replica) else { continue };
            let Some(live) = self.partitions.known(&key).filter(|live| Arc::ptr_eq(&live.replica, &replica))
            else {
                continue;
            };
            live.add_interest(&self.interest, slot);
            replica.add_interest(&self.interest, slot);
            self.registered.push((live, slot));
        }
    }

    /// The replica, if this broker leads it, with the epoch.
    fn led(
        &self,
        (topic_id, index): SessionPartition,
    ) -> Result<(Arc<Partition>, i32), Box<SharePartitionAnswer>> {
        let refused = |error| Box::new(SharePartitionAnswer::refused((topic_id, index), error));
        let image = self.replicas.image();
        let known = image.topic_by_id(topic_id.into()).ok_or_else(|| refused(ErrorCode::UnknownTopicId))?;
        let known = usize::try_from(index).ok().and_then(|index| known.partitions.get(index));
        let known = known.ok_or_else(|| refused(ErrorCode::UnknownTopicOrPartition))?;
        let replica = self
            .replicas
            .topic_by_id(topic_id)
            .and_then(|topic| topic.partition(index).ok())
            .filter(|replica| replica.is_leader());
        match replica {
            Some(replica) => {
                let leader_epoch = replica.view().leader_epoch;
                Ok((replica, leader_epoch.0))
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
    fn look(&self, member_id: &Text, found: &mut Vec<SharePartitionAnswer>) {
        let fetch = self.fetch;
        let settings = self.settings.of(&fetch.group_id);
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
            let Some(live) = self.partitions.get_or_load(
                &key_of(fetch, *partition),
                &replica,
                leader_epoch,
                fetch.caller.owner(),
            ) else {
                continue;
            };
            let wanted = Wanted { records_max: records_left, ..fetch.wanted };
            let answer = self.look_at(member_id, &live, settings, wanted, bytes_left);
            let Some(answer) = answer else { continue };
            records_left -= answer.acquired.iter().map(|part| part.last - part.first + 1).sum::<i64>();
            bytes_left =
                bytes_left.saturating_sub(answer.records.as_ref().map_or(0, |records| records.length));
            looked_at_bytes += answer.looked_at_bytes;
            // Only markers or aborted records. If there were too many of those, the empty answer ends the fetch.
            let is_empty = answer.error == ErrorCode::None && answer.acquired.is_empty();
            if is_empty && looked_at_bytes < LOOKED_AT_BYTES_MAX {
                continue;
            }
            files_left -= usize::from(answer.records.is_some());
            found.push(answer);
        }
    }

    fn look_at(
        &self,
        member_id: &Text,
        live: &Arc<LivePartition>,
        settings: GroupSettings,
        wanted: Wanted,
        bytes_max: usize,
    ) -> Option<SharePartitionAnswer> {
        let partition = (live.key.topic_id, live.key.partition);
        let mut inner = live.lock();
        if let Some(error) = inner.ended {
            drop(inner);
            self.partitions.give_up(live, error);
            // Nobody coordinates now, or a newer state is to be read: the next look does.
            let passes = matches!(error, ErrorCode::CoordinatorNotAvailable | ErrorCode::FencedStateEpoch);
            return (!passes).then(|| SharePartitionAnswer::refused(partition, error));
        }
        let Inner { machine, memory, .. } = &mut *inner;
        let machine = machine.as_mut()?;
        // Without memory for another range, members get only the records that came back. Those make room when they are finished.
        let has_room = memory.may_add_to(machine.ranges_count());
        machine.set_limits(if has_room {
            settings.limits
        } else {
            ShareLimits { record_locks: 0, ..settings.limits }
        });
        let expired = machine.expire_locks(self.partitions.now_ms());
        let answer = self.acquire(member_id, live, machine, settings.isolation, wanted, bytes_max);
        inner.weigh();
        let has_acquired = answer.as_ref().is_some_and(|answer| !answer.acquired.is_empty());
        if has_acquired {
            inner.caller = self.fetch.caller.clone();
        }
        drop(inner);
        if expired {
            self.partitions.save(live);
        }
        if has_acquired {
            self.partitions.note_lock();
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
            machine.log_starts_at(view.log_start_offset.0);
            offset = machine.next_fetch_offset();
            result = read(&live.replica, offset, isolation, bytes_max);
        }
        if result.error != ErrorCode::None {
            let current_leader = result.current_leader.map(|(leader, epoch)| (leader.0, epoch.0));
            return Some(SharePartitionAnswer {
                current_leader,
                ..SharePartitionAnswer::refused(partition, result.error)
            });
        }
        machine.log_starts_at(result.log_start_offset.0);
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
        let now_ms = self.partitions.now_ms();
        let acquired = machine.acquire(now_ms, member_id, offset, &fetched, wanted);
        let looked_at_bytes = slice.length.min(READ_BYTES_MAX);
        let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else {
            return Some(SharePartitionAnswer {
                looked_at_bytes,
                ..SharePartitionAnswer::refused(partition, ErrorCode::None)
            });
        };
        let (first, last) = (first.first, last.last);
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
            looked_at_bytes,
        })
    }
}

fn key_of(fetch: &ShareFetch, (topic_id, partition): SessionPartition) -> ShareKey {
    ShareKey { group_id: fetch.group_id.clone(), topic_id, partition }
}
