//! Requests to add partitions that wait for an earlier change of their transactional id.
//!
//! With transaction version 2 (KIP-890), a producer begins its next transaction as soon as the end of the last one is decided,
//! and several brokers add partitions for it at the same time. If the coordinator answered CONCURRENT_TRANSACTIONS, they could
//! only ask again and again. So the coordinator keeps the requests that say how long they can wait, and writes those of one
//! producer together.

use std::collections::BTreeSet;

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::command::{AddPartitions, Effects, Reply};
use super::decide::{Decision, Transition};
use super::{SMALL_BYTES_MAX, Then, TransactionCoordinator};
use crate::{Now, RequestToken};

/// Additions that wait for one id. One more is told CONCURRENT_TRANSACTIONS.
pub const WAITING_ADDITIONS_MAX: usize = 256;

/// An addition that waits.
#[derive(Debug, Clone)]
pub(super) struct Waiter {
    tokens: Vec<RequestToken>,
    command: AddPartitions,
    until_ms: u64,
    /// Its client had memory for a small transaction. When its turn comes, the coordinator knows only what the latest client has.
    had_room: bool,
}

impl Waiter {
    fn is_of_same_producer(&self, other: &Self) -> bool {
        let identity = |waiter: &Self| {
            let command = &waiter.command;
            (command.producer_id, command.producer_epoch, command.client_version)
        };
        identity(self) == identity(other)
    }
}

/// Asserts that the additions that wait for an id are few, and that each has a timer.
pub(super) fn check(id: &Text, waiters: &[Waiter], timers: &BTreeSet<(u64, Text)>) {
    assert!(waiters.len() <= WAITING_ADDITIONS_MAX, "too many additions wait for {id}");
    let has_timer = |waiter: &Waiter| timers.contains(&(waiter.until_ms, id.clone()));
    assert!(waiters.iter().all(has_timer), "an addition waits for {id} without a timer");
}

impl TransactionCoordinator {
    /// Keeps an addition that comes too early, if it can wait; else false.
    pub(super) fn wait(&mut self, now: Now, token: RequestToken, command: &AddPartitions) -> bool {
        if command.wait_ms_max == 0 {
            return false;
        }
        let id = command.transactional_id.detached();
        // What waits outlives its request's frame.
        let mut command = AddPartitions { transactional_id: id.clone(), ..command.clone() };
        let mut name = Text::new();
        for partition in &mut command.partitions {
            if partition.topic != name {
                name = partition.topic.detached();
            }
            partition.topic = name.clone();
        }
        let waiters = &mut self.live.entry(id.clone()).or_default().waiters;
        if waiters.len() >= WAITING_ADDITIONS_MAX {
            return false;
        }
        let until_ms = now.monotonic_ms.saturating_add(command.wait_ms_max);
        let had_room = self.ids_bytes_left >= SMALL_BYTES_MAX;
        waiters.push(Waiter { tokens: vec![token], command, until_ms, had_room });
        self.waiting_until.insert((until_ms, id));
        true
    }

    /// Nothing is on its way for the id any more: those who waited have their turn, all of one producer together.
    pub(super) fn serve_waiters(&mut self, now: Now, id: &Text, effects: &mut Effects) {
        let is_prepared = self.durable.transaction(id).is_some_and(|found| found.state.is_prepared());
        let Some(live) = self.live.get_mut(id).filter(|live| !is_prepared && !live.is_changing) else {
            return;
        };
        let mut merged: Vec<Waiter> = Vec::new();
        for waiter in std::mem::take(&mut live.waiters) {
            self.waiting_until.remove(&(waiter.until_ms, id.clone()));
            match merged.iter_mut().find(|other| other.is_of_same_producer(&waiter)) {
                Some(other) => {
                    other.tokens.extend(waiter.tokens);
                    other.command.partitions.extend(waiter.command.partitions);
                }
                None => merged.push(waiter),
            }
        }
        for waiter in merged {
            // One of another producer has begun a change: the others have their turn after it.
            if let Some(live) = self.live.get_mut(id).filter(|live| live.is_changing) {
                self.waiting_until.insert((waiter.until_ms, id.clone()));
                live.waiters.push(waiter);
                continue;
            }
            let Waiter { tokens, command, had_room, .. } = waiter;
            let refuse = |error| Reply::AddPartitions(error);
            let mut view = self.view(now, id);
            view.admits_small |= had_room;
            match view.add_partitions(&command) {
                Err(error) => effects.replies.extend(tokens.into_iter().map(|token| (token, refuse(error)))),
                Ok(Decision::Answer(reply)) => {
                    effects.replies.extend(tokens.into_iter().map(|token| (token, reply)));
                }
                Ok(Decision::Write(transition)) => self.write_for(tokens, id, transition, effects),
            }
        }
    }

    /// Refuses requests that have waited long enough: they came too early.
    pub(super) fn end_waits(&mut self, now: Now, effects: &mut Effects) {
        while let Some((until_ms, id)) = self.waiting_until.pop_first() {
            if until_ms > now.monotonic_ms {
                self.waiting_until.insert((until_ms, id));
                return;
            }
            if let Some(live) = self.live.get_mut(&id) {
                live.waiters.retain(|waiter| {
                    let waits = waiter.until_ms > now.monotonic_ms;
                    if !waits {
                        let too_early = Reply::AddPartitions(ErrorCode::ConcurrentTransactions);
                        effects.replies.extend(waiter.tokens.iter().map(|token| (*token, too_early)));
                    }
                    waits
                });
            }
            self.drop_if_nothing(&id);
            self.check(&id);
        }
    }

    /// Leadership is lost.
    pub(super) fn send_waiters_away(&mut self, effects: &mut Effects) {
        let gone = Reply::AddPartitions(ErrorCode::NotCoordinator);
        for waiter in self.live.values_mut().flat_map(|live| std::mem::take(&mut live.waiters)) {
            effects.replies.extend(waiter.tokens.iter().map(|token| (*token, gone)));
        }
        self.waiting_until.clear();
    }

    /// Appends a change that several requests asked for.
    pub(super) fn write_for(
        &mut self,
        tokens: Vec<RequestToken>,
        id: &Text,
        transition: Transition,
        effects: &mut Effects,
    ) {
        let Transition { next, last_producer_epoch, reply } = transition;
        let refused = reply.failed(ErrorCode::UnknownServerError);
        let told = tokens.clone();
        if !self.write(id, &next, Then::Reply { tokens, reply, last_producer_epoch }, effects) {
            effects.replies.extend(told.into_iter().map(|token| (token, refused)));
        }
    }
}
