//! Threads for what must never wait.
//!
//! Most of a node runs on one group of threads, the work threads. A slow disk, or requests that compute for seconds, can hold up all
//! of them. The cluster must not take the node for dead then. So Raft, the broker's session with the controllers, and the gRPC
//! connections of other nodes run on a few threads of their own. Clients never run there: the HTTP port and the other gRPC connections have
//! one more thread each, and pass calls that can take long to the work threads.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::runtime::{Builder, EnterGuard, Handle, Runtime, RuntimeFlavor};
use tokio::task::JoinHandle;

use crate::simulation::simulator;

/// One for Raft, and one for everything that answers while Raft applies an entry.
const THREADS: usize = 2;
/// An append takes 10 µs, or ten times as long if the log has been idle.
const FEW_PARTITIONS_MAX: usize = 200;

/// A thread that was started for work that blocks ends after so long without work. Idle threads get new work in turn, so as many of them
/// stay as there are jobs in this time. With Tokio's 10 s, even a node's timers keep all the threads of its largest burst.
const IDLE_THREAD_TIME: Duration = Duration::from_millis(500);

/// Begins to build a runtime with several threads, for a node. It starts threads for work that blocks when it needs them, so a slow disk
/// does not take those of others, and it ends them soon after.
pub fn builder() -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.thread_keep_alive(IDLE_THREAD_TIME);
    builder
}

/// Does work that can take long without holding up a worker of the runtime: the worker's other tasks go on elsewhere.
pub fn aside<T>(work: impl FnOnce() -> T) -> T {
    let has_others =
        Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_others { tokio::task::block_in_place(work) } else { work() }
}

/// As [`aside`], for a loop that writes to so many partitions. A few take less time than it takes to change threads.
pub fn aside_if_many<T>(partitions: usize, work: impl FnOnce() -> T) -> T {
    if partitions > FEW_PARTITIONS_MAX { aside(work) } else { work() }
}

/// Runs a task that starts once in the life of a node. Tokio compiles some 200 functions for each type of task, so all of these share one.
pub fn spawn_once(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(task.boxed())
}

/// Runs work that waits for a disk on a blocking thread. The simulation has no threads, and runs it as a task after a delay.
pub fn on_disk<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let Some(simulator) = simulator() else { return tokio::task::spawn_blocking(work) };
    let delay = tokio::time::sleep(simulator.disk_delay());
    tokio::spawn(async move {
        delay.await;
        work()
    })
}

/// Starts the threads. They end with the returned runtime; the nodes of a process share them.
pub fn start(on_park: impl Fn() + Send + Sync + 'static) -> std::io::Result<Runtime> {
    builder().worker_threads(THREADS).thread_name("control").enable_all().on_thread_park(on_park).build()
}

/// A handle on these threads.
#[derive(Debug, Clone)]
pub struct ControlRuntime(Handle);

impl ControlRuntime {
    /// The threads of the runtime that [`start`] returned.
    pub fn new(runtime: Handle) -> Self {
        Self(runtime)
    }

    /// Runs a task there. What the task spawns stays there, and so do its timers and sockets.
    pub fn spawn<F: Future<Output: Send + 'static> + Send + 'static>(
        &self,
        work: F,
    ) -> JoinHandle<F::Output> {
        self.0.spawn(work.boxed())
    }

    /// Tasks that the caller spawns go there until the guard is dropped.
    pub fn enter(&self) -> EnterGuard<'_> {
        self.0.enter()
    }

    /// The runtime's own handle.
    pub fn handle(&self) -> &Handle {
        &self.0
    }
}

/// The connections of a gRPC channel.
impl<F: Future<Output: Send + 'static> + Send + 'static> hyper::rt::Executor<F> for ControlRuntime {
    fn execute(&self, connection: F) {
        drop(self.0.spawn(connection));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use super::*;

    #[test]
    fn the_threads_of_a_burst_end_although_timers_keep_using_some() {
        const BURST: usize = 32;
        let (ended, endings) = std::sync::mpsc::channel();
        let runtime = builder().worker_threads(1).on_thread_stop(move || _ = ended.send(())).build().unwrap();
        let all_run = Arc::new(Barrier::new(BURST + 1));
        for all_run in std::iter::repeat_n(Arc::clone(&all_run), BURST) {
            runtime.spawn_blocking(move || all_run.wait());
        }
        all_run.wait();
        let mut count = 0;
        let has_shrunk = (0..600).any(|_| {
            runtime.spawn_blocking(|| ());
            std::thread::sleep(Duration::from_millis(100));
            count += endings.try_iter().count();
            count >= BURST - 8
        });
        assert!(has_shrunk, "{count} threads have ended");
    }
}
