//! The simulated time: it jumps from one event to the next.

use std::collections::BTreeMap;

/// Events that are still to come. Those of the same moment come in the order in which they were scheduled.
#[derive(Debug)]
pub(super) struct Agenda<E> {
    now_us: u64,
    scheduled: u64,
    events: BTreeMap<(u64, u64), E>,
}

impl<E> Agenda<E> {
    pub(super) fn new() -> Self {
        Self { now_us: 1, scheduled: 0, events: BTreeMap::new() }
    }

    pub(super) fn now_us(&self) -> u64 {
        self.now_us
    }

    pub(super) fn schedule(&mut self, after_us: u64, event: E) {
        self.scheduled += 1;
        self.events.insert((self.now_us + after_us, self.scheduled), event);
    }

    /// Moves the time to the next event.
    pub(super) fn advance(&mut self) -> Option<E> {
        let ((at_us, _), event) = self.events.pop_first()?;
        self.now_us = at_us;
        Some(event)
    }
}
