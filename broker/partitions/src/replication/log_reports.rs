//! Sends log reports (`manager::log_reports`) to the controller, in batches, until it has them.

use std::sync::Arc;
use std::time::Duration;

use ottla_link::{ControllerClient, SubmitError};
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::manager::ReplicaManager;
use crate::shared::PartitionId;

/// Logs in one command: a broker that starts may have to tell of all that it has.
const LOGS_MAX: usize = 1_000;
/// Between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Sends until cancelled. Nobody that is fenced can lead: what it has is told when it is not any more, and is acted on at once.
pub async fn run(
    manager: Arc<ReplicaManager>,
    client: ControllerClient,
    mut fenced: watch::Receiver<bool>,
    stop: CancellationToken,
) {
    let tell_all = async {
        loop {
            let asked = manager.shared().logs_to_tell.take().await;
            if fenced.wait_for(|fenced| !fenced).await.is_err() {
                return;
            }
            let mut asked: Vec<PartitionId> = asked.into_keys().collect();
            asked.sort_unstable();
            for part in asked.chunks(LOGS_MAX) {
                if !tell(&manager, &client, part).await {
                    // What came in between is told with it.
                    for id in part {
                        manager.shared().logs_to_tell.put(*id, ());
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    };
    tokio::select! {
        () = tell_all => {}
        () = stop.cancelled() => {}
    }
}

/// False: it is to be told again.
async fn tell(manager: &ReplicaManager, client: &ControllerClient, part: &[PartitionId]) -> bool {
    let logs: Vec<_> = part.iter().filter_map(|id| manager.log_report(*id)).collect();
    if logs.is_empty() {
        return true;
    }
    let broker_id = manager.shared().options.broker_id;
    let broker_epoch = manager.shared().grant.broker_epoch();
    let command = proto::ReportLogs { broker_id: broker_id.0, broker_epoch, logs };
    let Err(error) = client.submit(command, ControllerClient::PATIENCE).await else { return true };
    tracing::debug!(%error, "cannot send the report on this broker's logs to the controller");
    // A controller of an older version does not need the report.
    matches!(error, SubmitError::Refused(ErrorCode::InvalidRequest, _))
}
