//! A lock whose holder can take long, such as a coordinator that assigns 100,000 tasks, or a partition that waits for its disk.
//!
//! With a plain lock, each request that waits for it would occupy one work thread. So a few requests for one group or partition could stop all
//! producers and consumers of the broker.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::control_runtime::aside;

/// How long a work thread waits before it passes its other tasks to another thread. Usual steps take microseconds.
const PATIENCE: Duration = Duration::from_millis(10);

/// See the module.
#[derive(Debug)]
pub struct Lock<T>(Mutex<T>);

impl<T> Lock<T> {
    /// Not locked.
    pub fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    /// `None` if somebody holds it.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock()
    }

    /// Waits for as long as it takes.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.try_lock_for(PATIENCE).unwrap_or_else(|| aside(|| self.0.lock()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;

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
