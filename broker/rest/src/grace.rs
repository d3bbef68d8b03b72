//! What happens to requests in progress when the node stops.

use tokio_util::sync::CancellationToken;

use crate::error::{Code, RestError, Result};
use crate::limits::STOP_GRACE;

/// Lets work go on for a moment after the node begins to stop, so that most writes get their answers.
pub(crate) async fn with_grace<T>(stop: &CancellationToken, work: impl Future<Output = T>) -> Result<T> {
    let over = async {
        stop.cancelled().await;
        tokio::time::sleep(STOP_GRACE).await;
    };
    tokio::select! {
        result = Box::pin(work) => Ok(result),
        () = over => Err(interrupted()),
    }
}

pub(crate) fn interrupted() -> RestError {
    Code::NO_BROKER
        .because("the outcome is unknown: the node stopped working on the request; use another node")
}
