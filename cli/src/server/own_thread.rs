//! Gives a port that strangers can reach a thread of its own. However busy they keep it, Raft and the broker's lease do not wait.

use std::io;

use ottla_link::control_runtime::spawn_once;
use tokio::task::JoinHandle;

/// Runs `serving`, and the tasks that it spawns, on a new thread. The returned task ends when all of them are gone.
pub(super) fn spawn(
    name: &str,
    serving: impl Future<Output = ()> + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (done, ended) = tokio::sync::oneshot::channel::<()>();
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        runtime.block_on(serving);
        // Its tasks use the controller, whose files must be closed before the node can start again.
        drop((runtime, done));
    })?;
    Ok(spawn_once(async { drop(ended.await) }))
}
