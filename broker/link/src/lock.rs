//! A lock whose holder can take long, such as a coordinator that assigns 100,000 tasks, or a partition that waits for its disk.
//!
//! With a plain lock, each request that waits for it would occupy one work thread. So a few requests for one group or partition could stop all
//! producers and consumers of the broker.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::control_runtime::aside;

/// How long a work thread waits before it passes its other tasks to another thread. Usual steps take microseconds.
const PATIENCE: Duration = Duration::from_millis(10);

/// See the module.
#[derive(Debug)]
pub struct Lock<T> {
    mutex: Mutex<T>,
    /// Somebody has waited in vain, and nobody has got the lock since. Otherwise, a hundred requests per second for a stuck partition
    /// would take all the time of a work thread.
    is_stuck: AtomicBool,
}

impl<T> Lock<T> {
    /// Not locked.
    pub fn new(value: T) -> Self {
        Self { mutex: Mutex::new(value), is_stuck: AtomicBool::new(false) }
    }

    /// `None` if somebody holds it.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.mutex.try_lock()
    }

    /// Waits for a usual step of another thread. `None`: the holder takes longer.
    pub fn lock_unless_stuck(&self) -> Option<MutexGuard<'_, T>> {
        let guard = self.mutex.try_lock_for(self.patience());
        self.set_stuck(guard.is_none());
        guard
    }

    /// Waits for as long as it takes.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.lock_unless_stuck().unwrap_or_else(|| {
            let guard = aside(|| self.mutex.lock());
            self.set_stuck(false);
            guard
        })
    }

    fn patience(&self) -> Duration {
        if self.is_stuck.load(Ordering::Relaxed) { Duration::ZERO } else { PATIENCE }
    }

    /// Only writes a change, so that the usual case costs a read.
    fn set_stuck(&self, is_stuck: bool) {
        if self.is_stuck.load(Ordering::Relaxed) != is_stuck {
            self.is_stuck.store(is_stuck, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;

    #[test]
    fn only_the_first_who_finds_a_lock_stuck_waits_on_its_work_thread() {
        let lock = Lock::new(());
        let held = lock.lock();
        assert_eq!(lock.patience(), PATIENCE);
        assert!(lock.lock_unless_stuck().is_none());
        assert_eq!(lock.patience(), Duration::ZERO);
        drop(held);
        drop(lock.lock());
        assert_eq!(lock.patience(), PATIENCE);
    }

    #[test]
    fn other_tasks_go_on_while_requests_wait_for_the_lock() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (lock, (sender, begun)) = (Arc::new(Lock::new(())), mpsc::channel());
        let held = lock.lock();
        for _ in 0..3 {
            let (lock, sender) = (Arc::clone(&lock), sender.clone());
            runtime.spawn(async move {
                sender.send(()).unwrap();
                drop(lock.lock());
            });
        }
        let count = (0..3).map_while(|_| begun.recv_timeout(Duration::from_secs(60)).ok()).count();
        drop(held);
        assert_eq!(count, 3, "the first task has kept the only work thread");
    }
}
