//! Deletes the objects of topics that were deleted, or whose tiered storage was turned off. The metadata lists their folders until a
//! broker reports that they are gone (`ottla_metadata::tier`). The same broker notes in the metadata that the cluster has claimed the store.

use std::time::Duration;

use ottla_link::ControllerClient;
use ottla_metadata::tier::{folders_to_delete, has_claimed_store};
use ottla_proto::controller::{ReportDeletedFolders, RestoreTopics};
use ottla_tier_store::TierStore;

use super::{is_first_broker, rounds};
use crate::manager::ReplicaManager;

/// Folders in one round.
const FOLDERS_MAX: usize = 1_000;
/// Between rounds while more folders wait. The report needs a moment to reach this broker's image.
const PAUSE_WHILE_BEHIND: Duration = Duration::from_millis(200);

pub(super) async fn run(manager: &ReplicaManager, store: &TierStore, controller: &ControllerClient) {
    let mut rounds = rounds(manager);
    loop {
        rounds.tick().await;
        if !is_first_broker(manager) {
            continue;
        }
        let image = manager.image();
        let claim = RestoreTopics { owner_generation: 1, ..RestoreTopics::default() };
        if store.ownership().was_claimed()
            && !has_claimed_store(&image)
            && let Err(error) = controller.submit(claim, ControllerClient::PATIENCE).await
        {
            tracing::debug!(%error, "cannot note that this cluster owns tiered storage; trying again in the next round");
        }
        let mut folders = Vec::new();
        for folder in folders_to_delete(&image).take(FOLDERS_MAX) {
            if !store.is_read_only() {
                // The store logs why it fails.
                if store.delete_prefix(folder).await.is_err() {
                    break;
                }
                tracing::info!(folder, "deleted the objects of a topic from tiered storage");
            }
            folders.push(folder.to_owned());
        }
        if folders.is_empty() {
            continue;
        }
        let is_full = folders.len() == FOLDERS_MAX;
        match controller.submit(ReportDeletedFolders { folders }, ControllerClient::PATIENCE).await {
            // Otherwise, clients could add folders to the metadata faster than they go.
            Ok(_) if is_full => rounds.reset_after(PAUSE_WHILE_BEHIND),
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, "cannot report deleted folders; deleting them again in the next round");
            }
        }
    }
}
