//! The lock of a partition. Appends, fetches and timers all take it, so its holder must not sync; see [`ottla_files::waits`].

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use ottla_files::waits::NoSyncs;
use ottla_link::Lock;
use parking_lot::MutexGuard;

use super::State;
use crate::shared::PartitionId;
use crate::shared::awake::AwakePartitions;

#[derive(Debug)]
pub(super) struct PartitionLock {
    state: Lock<State>,
    awake: Arc<AwakePartitions>,
    id: PartitionId,
}

impl PartitionLock {
    pub(super) fn new(state: State, awake: Arc<AwakePartitions>, id: PartitionId) -> Self {
        Self { state: Lock::new(state), awake, id }
    }

    pub(super) fn lock(&self) -> Locked<'_> {
        Locked { state: self.state.lock(), lock: self, _no_syncs: NoSyncs::begin() }
    }

    pub(super) fn lock_unless_stuck(&self) -> Option<Locked<'_>> {
        Some(Locked { state: self.state.lock_unless_stuck()?, lock: self, _no_syncs: NoSyncs::begin() })
    }

    pub(super) fn try_lock(&self) -> Option<Locked<'_>> {
        Some(Locked { state: self.state.try_lock()?, lock: self, _no_syncs: NoSyncs::begin() })
    }
}

/// The lock is held until this is dropped. That wakes a sleeping partition if the timers now have work there.
#[must_use = "the lock is free again when this is dropped"]
pub(crate) struct Locked<'a> {
    state: MutexGuard<'a, State>,
    lock: &'a PartitionLock,
    _no_syncs: NoSyncs,
}

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        self.state.wake_unless_idle(&self.lock.awake, self.lock.id);
    }
}
