//! The lock of a partition. Appends, fetches and timers all take it, so its holder must not sync; see [`ottla_files::waits`].

use std::ops::{Deref, DerefMut};

use ottla_files::waits::NoSyncs;
use ottla_link::Lock;
use parking_lot::MutexGuard;

#[derive(Debug)]
pub(super) struct PartitionLock<T>(Lock<T>);

impl<T> PartitionLock<T> {
    pub(super) fn new(state: T) -> Self {
        Self(Lock::new(state))
    }

    pub(super) fn lock(&self) -> Locked<'_, T> {
        Locked { state: self.0.lock(), _no_syncs: NoSyncs::begin() }
    }

    pub(super) fn try_lock(&self) -> Option<Locked<'_, T>> {
        Some(Locked { state: self.0.try_lock()?, _no_syncs: NoSyncs::begin() })
    }
}

/// The lock is held until this is dropped.
#[must_use = "the lock is free again when this is dropped"]
pub(crate) struct Locked<'a, T> {
    state: MutexGuard<'a, T>,
    _no_syncs: NoSyncs,
}

impl<T> Deref for Locked<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.state
    }
}

impl<T> DerefMut for Locked<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.state
    }
}
