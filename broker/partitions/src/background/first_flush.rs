//! Flushes each new log once, soon after its first record and whatever the settings (I33). After that, a power failure can take the
//! end of the log, but neither its directory nor the file that says whose it is.
//!
//! A producer can write to tens of thousands of new logs in a second, and after a crash, all small logs count as new again. So many are
//! flushed with one sync of their file system. A log that is left out stays young, and `Flusher::flush_if_due` names it again.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_link::control_runtime::on_disk;
use tokio_util::sync::CancellationToken;

use crate::directories::log_dir::LogDir;
use crate::manager::ReplicaManager;
use crate::partition::Partition;
use crate::shared::PartitionId;

/// After the first young log, the round that has found it gets so long to find the others.
const GATHERING: Duration = Duration::from_millis(50);

/// Flushes the young logs of a directory until `stop`.
pub(super) async fn run(manager: Arc<ReplicaManager>, log_dir: Arc<LogDir>, stop: CancellationToken) {
    while let Some(mut ids) = stop.run_until_cancelled(log_dir.young_logs.take()).await {
        if stop.run_until_cancelled(tokio::time::sleep(GATHERING)).await.is_none() {
            return;
        }
        ids.extend(log_dir.young_logs.take_now());
        let (manager, log_dir, stop) = (Arc::clone(&manager), Arc::clone(&log_dir), stop.clone());
        if let Err(error) = on_disk(move || flush(&manager, &log_dir, ids.into_keys(), &stop)).await {
            tracing::error!(%error, "flushing new logs failed unexpectedly");
        }
    }
}

/// A log as it was before the sync began.
struct Young {
    partition: Arc<Partition>,
    directory: PathBuf,
    generation: u64,
}

impl Young {
    fn of(partition: Arc<Partition>) -> Option<Self> {
        let state = partition.lock();
        let log = state.log.as_deref().filter(|log| log.is_young())?;
        let (directory, generation) = (log.directory().to_owned(), log.generation());
        drop(state);
        Some(Self { partition, directory, generation })
    }
}

/// Blocks on the disk. A broker that stops flushes the rest when it closes the logs.
pub(crate) fn flush(
    manager: &ReplicaManager,
    log_dir: &LogDir,
    ids: impl Iterator<Item = PartitionId>,
    stop: &CancellationToken,
) {
    let mut left: Vec<Young> = ids.filter_map(|id| manager.by_id(id)).filter_map(Young::of).collect();
    if let Some(file_system) = log_dir.file_system_for(left.len()) {
        let together: Vec<_> = left.extract_if(.., |young| file_system.holds(&young.directory)).collect();
        if log_dir.sync_file_system() {
            for Young { partition, generation, .. } in together {
                if let Some(log) = &mut partition.lock().log {
                    log.note_first_flush(generation);
                }
            }
        } else {
            left.extend(together);
        }
    }
    for young in left.iter().take_while(|_| !stop.is_cancelled() && !log_dir.is_offline()) {
        young.partition.flusher().flush_first();
    }
}
