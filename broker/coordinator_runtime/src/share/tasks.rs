//! Runs the background work of share groups.

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Tasks that end when the broker stops.
#[derive(Clone)]
pub(super) struct Tasks {
    tracker: TaskTracker,
    stopping: CancellationToken,
}

impl Tasks {
    pub(super) fn new(tracker: &TaskTracker, stopping: &CancellationToken) -> Self {
        Self { tracker: tracker.clone(), stopping: stopping.clone() }
    }

    /// Takes a closure, because the task would need room for two copies of a future. One fetch can start thousands of tasks.
    pub(super) fn spawn<F: Future<Output = ()> + Send>(&self, work: impl FnOnce() -> F + Send + 'static) {
        let stopping = self.stopping.clone();
        self.tracker.spawn(async move {
            tokio::select! {
                () = work() => {}
                () = stopping.cancelled() => {}
            }
        });
    }
}
