//! A client that hangs up drops the future that serves it, and with it its turns and permits. But another node goes on with what it was
//! asked for. So such work runs in a task that owns them: otherwise a client could pile it up.

use tracing::Instrument;

/// Runs `work` to its end, even if the caller leaves, and keeps `turn` until then. `None`: the node stops.
pub async fn outlive_caller<T: Send + 'static>(
    turn: impl Send + 'static,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let task = async move {
        let result = work.await;
        drop(turn);
        result
    };
    tokio::spawn(task.in_current_span()).await.ok()
}
