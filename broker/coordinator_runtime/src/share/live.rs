//! One share-partition of a partition that this broker leads: its state machine behind a lock, and the requests that wait for its
//! writes or for records.

use std::sync::Arc;

use ottla_coordinator::share_partition::SharePartition;
use ottla_coordinator::share_state::ShareKey;
use ottla_partitions::Partition;
use ottla_partitions::waiter::FetchInterest;
use ottla_security::asker::Asker;
use ottla_wire::error_code::ErrorCode;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::caller::Caller;
use crate::client_memory::{ClientMemory, Taken};

/// Estimated memory for a share-partition without its group's id: about 1,300 bytes for itself and the first node of its ranges, and the
/// tasks that wait to load it, or to write its state and its dead letters.
const LIVE_BYTES: usize = 4_096;
/// How often a byte of that id counts: the requests to the share coordinator have copies.
const GROUP_ID_COPIES: usize = 4;
/// Estimated memory for a range of offsets that have the same state: its place in a half-empty node, and in a write that waits.
const RANGE_BYTES: usize = 192;
/// So many ranges are part of [`LIVE_BYTES`]. Members that process their records in order can go on with these when no memory is left.
const RANGES_INCLUDED: usize = 8;
/// Ranges of one share-partition. Each fetch and each acknowledgement looks at all of them.
const RANGES_MAX: usize = 40_000;
/// One acknowledgement can take a partition from there up to so many. A member gets whole batches, and a compacted one can have a gap
/// behind each record.
const RANGES_AT_ONCE_MAX: usize = 250_000;
/// With so many, members get no new records. The rest is for the acknowledgements of the records that they have.
const RANGES_FOR_NEW_RECORDS_MAX: usize = 30_000;

/// What became of what a member said.
pub(crate) type AcknowledgeOutcome = Result<(), ErrorCode>;

/// Somebody who waits for a write of this number, or a later one.
pub(super) type SaveWait = (u64, oneshot::Sender<AcknowledgeOutcome>);

/// What the lock guards.
pub(super) struct Inner {
    /// None: it is being loaded.
    pub(super) machine: Option<SharePartition>,
    pub(super) state_epoch: i32,
    /// It is of no use any more.
    pub(super) ended: Option<ErrorCode>,
    /// A task is at it.
    pub(super) writes_dead_letters: bool,
    pub(super) saves: Vec<SaveWait>,
    interests: Vec<(Arc<FetchInterest>, u32)>,
    /// The client that last got records. Its states and dead letters count for that one, also if they come of locks that expire.
    pub(super) caller: Caller,
    pub(super) memory: RangesMemory,
}

impl Inner {
    /// Takes note of the memory that the ranges need now.
    pub(super) fn weigh(&mut self) {
        self.memory.note(self.machine.as_ref().map_or(0, SharePartition::ranges_count));
    }
}

/// The memory of a share-partition, which grows with its ranges.
pub(super) struct RangesMemory {
    taken: Taken,
    fixed_bytes: usize,
}

impl RangesMemory {
    /// For a new share-partition. `None`: the client has no memory left.
    pub(super) fn take(all: &Arc<ClientMemory>, client: Option<&Asker>, group_id: &str) -> Option<Self> {
        let fixed_bytes = LIVE_BYTES + GROUP_ID_COPIES * group_id.len();
        Some(Self { taken: all.take(client, fixed_bytes)?, fixed_bytes })
    }

    fn bytes(&self, ranges: usize) -> usize {
        self.fixed_bytes + ranges.saturating_sub(RANGES_INCLUDED) * RANGE_BYTES
    }

    pub(super) fn has_room_for(&self, ranges: usize) -> bool {
        self.taken.has_room_for(self.bytes(ranges))
    }

    /// Whether acknowledgements may change the number of ranges like this.
    pub(super) fn may_grow(&self, before: usize, after: usize) -> bool {
        let ranges_max = if before < RANGES_MAX { RANGES_AT_ONCE_MAX } else { before };
        after <= ranges_max && self.has_room_for(after)
    }

    /// Whether members may get new records, which need another range.
    pub(super) fn may_add_to(&self, ranges: usize) -> bool {
        ranges < RANGES_FOR_NEW_RECORDS_MAX && self.has_room_for(ranges + 1)
    }

    pub(super) fn note(&mut self, ranges: usize) {
        self.taken.note(self.bytes(ranges));
    }
}

/// See the module.
pub(super) struct LivePartition {
    pub(super) key: ShareKey,
    pub(super) leader_epoch: i32,
    pub(super) replica: Arc<Partition>,
    inner: Mutex<Inner>,
}

impl LivePartition {
    pub(super) fn new(
        key: ShareKey,
        leader_epoch: i32,
        replica: Arc<Partition>,
        memory: RangesMemory,
    ) -> Arc<Self> {
        let inner = Inner {
            machine: None,
            state_epoch: 0,
            ended: None,
            writes_dead_letters: false,
            saves: Vec::new(),
            interests: Vec::new(),
            caller: Caller::default(),
            memory,
        };
        Arc::new(Self { key, leader_epoch, replica, inner: Mutex::new(inner) })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Offsets that members have now.
    pub(super) fn acquired(&self) -> i64 {
        self.inner.lock().machine.as_ref().map_or(0, SharePartition::acquired)
    }

    /// Offsets that wait for their dead letters.
    pub(super) fn archiving(&self) -> i64 {
        self.inner.lock().machine.as_ref().map_or(0, SharePartition::archiving)
    }

    pub(super) fn add_interest(&self, interest: &Arc<FetchInterest>, slot: u32) {
        self.inner.lock().interests.push((Arc::clone(interest), slot));
    }

    pub(super) fn remove_interest(&self, interest: &Arc<FetchInterest>, slot: u32) {
        let is_it = |(other, at): &(Arc<FetchInterest>, u32)| *at == slot && Arc::ptr_eq(other, interest);
        let mut inner = self.inner.lock();
        if let Some(at) = inner.interests.iter().position(is_it) {
            inner.interests.swap_remove(at);
        }
        // No limit counts the room that fetches leave behind.
        let count = inner.interests.len();
        if inner.interests.capacity() > 4 * (count + 1) {
            inner.interests.shrink_to(2 * count);
        }
    }

    /// Tells clients that wait for records to look again.
    pub(super) fn wake(&self) {
        let interests = self.inner.lock().interests.clone();
        for (interest, slot) in interests {
            interest.mark(slot);
            interest.wake();
        }
    }

    /// Nobody gets anything from it any more.
    pub(super) fn end(&self, error: ErrorCode) {
        let saves = {
            let mut inner = self.inner.lock();
            inner.ended.get_or_insert(error);
            std::mem::take(&mut inner.saves)
        };
        for (_, waiting) in saves {
            // Its client may be gone.
            let _ = waiting.send(Err(error));
        }
        self.wake();
    }

    /// Whether nothing of it would be lost by giving it up.
    pub(super) fn is_saved(&self) -> bool {
        let inner = self.inner.lock();
        let is_saved = |machine: &SharePartition| {
            !machine.is_writing() && !machine.has_unsaved() && machine.archiving() == 0
        };
        inner.machine.as_ref().is_none_or(is_saved)
    }
}

#[cfg(test)]
mod tests {
    use ottla_coordinator::share_partition::{
        AcknowledgeType, Acknowledgement, AcquireMode, FetchedBatch, ShareLimits, Wanted,
    };
    use ottla_partitions::waiter::InterestKind;

    use super::*;

    #[test]
    fn ranges_count_for_the_client_and_only_a_few_are_free() {
        let all = ClientMemory::new("tests", 1 << 20);
        let taken = all.take(Some(&Asker::named("eve")), LIVE_BYTES).unwrap();
        let mut memory = RangesMemory { taken, fixed_bytes: LIVE_BYTES };
        let mut machine = SharePartition::restore(ShareLimits::default(), 0, &[]).unwrap();
        let wanted = Wanted { records_max: 1, batch_size: 1, mode: AcquireMode::BatchOptimized };
        machine.acquire(0, &"m".into(), 0, &[FetchedBatch { first: 0, last: 9_999, is_void: false }], wanted);
        let alternating = |last: i64| {
            let kind = |at| if at % 2 == 0 { AcknowledgeType::Release } else { AcknowledgeType::Accept };
            [Acknowledgement { first: 0, last, types: (0..=last).map(kind).collect() }]
        };
        assert!(!memory.has_room_for(machine.ranges_after(&alternating(9_999))));
        assert_eq!(machine.ranges_after(&alternating(999)), 1_001);
        assert!(memory.has_room_for(1_001));
        machine.acknowledge(0, "m", &alternating(999)).unwrap();
        memory.note(machine.ranges_count());
        assert_eq!(all.needed_and_max().0, LIVE_BYTES + (1_001 - RANGES_INCLUDED) * RANGE_BYTES);
        let rest = [Acknowledgement { first: 1_000, last: 9_999, types: vec![AcknowledgeType::Accept] }];
        assert_eq!(machine.ranges_after(&rest), 1_001, "a whole range needs no memory");
        drop(memory);
        assert_eq!(all.needed_and_max().0, 0);
    }

    #[tokio::test]
    async fn fetches_that_have_waited_leave_no_room_behind() {
        let dir = tempfile::tempdir().unwrap();
        let (replicas, _grant) = crate::test_replicas::led(dir.path());
        let memory = RangesMemory::take(&ClientMemory::new("tests", usize::MAX), None, "g").unwrap();
        let key = ShareKey { group_id: "g".into(), topic_id: uuid::Uuid::nil(), partition: 0 };
        let live = LivePartition::new(key, 5, replicas.by_name(ottla_test_images::TOPIC, 0).unwrap(), memory);
        let interest = FetchInterest::new(InterestKind::Consumer);
        (0..1_000).for_each(|slot| live.add_interest(&interest, slot));
        (0..1_000).for_each(|slot| live.remove_interest(&interest, slot));
        assert!(live.lock().interests.capacity() <= 4);
    }

    #[test]
    fn a_share_partition_has_only_so_many_ranges_however_much_memory_is_left() {
        let memory = RangesMemory::take(&ClientMemory::new("tests", usize::MAX), None, "g").unwrap();
        assert!(memory.may_grow(1, RANGES_AT_ONCE_MAX) && !memory.may_grow(1, RANGES_AT_ONCE_MAX + 1));
        assert!(!memory.may_grow(RANGES_MAX, RANGES_MAX + 1));
        assert!(memory.may_grow(2 * RANGES_MAX, 2 * RANGES_MAX), "a loaded state can have more");
        assert!(memory.may_add_to(1) && !memory.may_add_to(RANGES_FOR_NEW_RECORDS_MAX));
    }
}
