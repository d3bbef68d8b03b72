//! The requests that wait for one partition. Kafka keeps these in its purgatories.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_ids::Offset;
use ottla_replica::PartitionMachine;

use crate::waiter::{FetchInterest, InterestKind, Waiter, Wakes};

/// A reply that waits until the partition has reached an offset.
#[derive(Debug)]
struct Wait {
    offset: Offset,
    waiter: Arc<Waiter>,
}

/// A fetch session that has this partition.
#[derive(Debug)]
struct InterestEntry {
    interest: Arc<FetchInterest>,
    slot: u32,
}

/// The requests that wait for a partition. It wakes nobody itself: it adds them to [`Wakes`], which run when the lock is free.
#[derive(Debug, Default)]
pub(crate) struct WaitingRequests {
    /// Replies to acks=all, in the order of their last offsets.
    acks: VecDeque<Wait>,
    /// Replies to acks=1 that wait for this replica's disk.
    syncs: Vec<Wait>,
    /// Replies to `DeleteRecords` that wait for the followers to delete.
    deletions: Vec<Wait>,
    fetches: Vec<InterestEntry>,
}

impl WaitingRequests {
    pub(super) fn add_ack(&mut self, last_offset: Offset, waiter: &Arc<Waiter>) {
        // Requests of different connections may arrive here in another order than their appends.
        let at = self.acks.iter().rposition(|other| other.offset <= last_offset).map_or(0, |at| at + 1);
        self.acks.insert(at, Wait { offset: last_offset, waiter: Arc::clone(waiter) });
    }

    pub(super) fn add_sync(&mut self, last_offset: Offset, waiter: &Arc<Waiter>) {
        self.syncs.push(Wait { offset: last_offset, waiter: Arc::clone(waiter) });
    }

    pub(super) fn add_deletion(&mut self, log_start: Offset, waiter: &Arc<Waiter>) {
        self.deletions.push(Wait { offset: log_start, waiter: Arc::clone(waiter) });
    }

    pub(super) fn add_fetch(&mut self, interest: &Arc<FetchInterest>, slot: u32) {
        self.fetches.push(InterestEntry { interest: Arc::clone(interest), slot });
    }

    pub(super) fn remove_fetch(&mut self, interest: &Arc<FetchInterest>, slot: u32) {
        let is_it = |entry: &InterestEntry| entry.slot == slot && Arc::ptr_eq(&entry.interest, interest);
        if let Some(at) = self.fetches.iter().position(is_it) {
            self.fetches.swap_remove(at);
        }
    }

    /// Completes the replies whose records are on every in-sync replica.
    pub(super) fn release_acks(&mut self, machine: &PartitionMachine, wakes: &mut Wakes) {
        let high_watermark = machine.high_watermark();
        while self.acks.front().is_some_and(|wait| wait.offset < high_watermark) {
            if let Some(wait) = self.acks.pop_front() {
                wakes.add_waiter(wait.waiter);
            }
        }
    }

    /// Completes the replies whose records are on this replica's disk.
    pub(super) fn release_syncs(&mut self, synced_end: Offset, wakes: &mut Wakes) {
        for wait in self.syncs.extract_if(.., |wait| wait.offset < synced_end) {
            wakes.add_waiter(wait.waiter);
        }
    }

    /// Completes the replies whose records are deleted on every replica that is up.
    pub(super) fn release_deletions(&mut self, machine: &PartitionMachine, wakes: &mut Wakes) {
        if self.deletions.is_empty() {
            return;
        }
        let low_watermark = machine.live_low_watermark();
        for wait in self.deletions.extract_if(.., |wait| wait.offset <= low_watermark) {
            wakes.add_waiter(wait.waiter);
        }
    }

    /// Completes the replies to acks=all, committed or not.
    pub(super) fn release_all_acks(&mut self, wakes: &mut Wakes) {
        for wait in self.acks.drain(..) {
            wakes.add_waiter(wait.waiter);
        }
    }

    /// Completes all replies and wakes all fetches.
    pub(super) fn release_all(&mut self, wakes: &mut Wakes) {
        for wait in self.acks.drain(..).chain(self.syncs.drain(..)).chain(self.deletions.drain(..)) {
            wakes.add_waiter(wait.waiter);
        }
        self.wake_fetches(wakes);
    }

    /// Makes all fetches look at the partition again.
    pub(crate) fn wake_fetches(&self, wakes: &mut Wakes) {
        for entry in &self.fetches {
            entry.interest.mark(entry.slot);
            wakes.add_interest(&entry.interest);
        }
    }

    /// Wakes the fetches of one kind. The others get the news with their next answer.
    pub(super) fn mark_fetches_and_wake(&self, kind: InterestKind, wakes: &mut Wakes) {
        for entry in &self.fetches {
            entry.interest.mark(entry.slot);
            if entry.interest.kind() == kind {
                wakes.add_interest(&entry.interest);
            }
        }
    }

    /// The log is longer: followers have something to fetch.
    pub(super) fn wake_followers(&self, wakes: &mut Wakes) {
        for entry in &self.fetches {
            if entry.interest.kind() == InterestKind::Follower {
                entry.interest.mark(entry.slot);
                wakes.add_interest(&entry.interest);
            }
        }
    }

    /// Whether only fetches wait. They need no timer of the partition.
    pub(super) fn has_no_replies(&self) -> bool {
        self.acks.is_empty() && self.syncs.is_empty() && self.deletions.is_empty()
    }

    /// Forgets the replies whose clients are gone.
    pub(super) fn drop_abandoned(&mut self) {
        let is_wanted = |wait: &Wait| Arc::strong_count(&wait.waiter) > 1;
        self.acks.retain(is_wanted);
        self.syncs.retain(is_wanted);
        self.deletions.retain(is_wanted);
    }

    /// Frees the memory that earlier requests have needed.
    pub(super) fn shrink(&mut self) {
        self.acks.shrink_to_fit();
        self.syncs.shrink_to_fit();
        self.deletions.shrink_to_fit();
        self.fetches.shrink_to_fit();
    }
}
