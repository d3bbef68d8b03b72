//! Deletes the objects of topics that were deleted, or whose tiered storage was turned off. The metadata lists their folders until a
//! broker reports that they are gone (`ottla_metadata::tier`). The same broker notes in the metadata that the cluster has claimed the store.

use std::collections::HashSet;
use std::time::Duration;

use ottla_link::ControllerClient;
use ottla_link::log_limit::LogLimit;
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
    let (mut rounds, mut seen) = (rounds(manager), HashSet::new());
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
        for folder in due(folders_to_delete(&image), &mut seen) {
            if !store.is_read_only() {
                // The store logs why it fails.
                if store.delete_prefix(folder).await.is_err() {
                    break;
                }
                static DELETED: LogLimit = LogLimit::of_events();
                if let Some(left_out) = DELETED.line(&folder) {
                    tracing::info!(folder, left_out, "deleted the objects of a topic from tiered storage");
                }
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

/// The folders to delete in this round. `seen` has those of the last one.
///
/// A folder waits for a round, so that its uploads, downloads and checks can end. Otherwise they would fail, and look like an outage or
/// like lost objects. If there are too many folders, none waits.
fn due<'a>(listed: impl Iterator<Item = &'a str>, seen: &mut HashSet<String>) -> Vec<&'a str> {
    let mut folders: Vec<_> = listed.take(FOLDERS_MAX).collect();
    let earlier = std::mem::replace(seen, folders.iter().map(|folder| (*folder).to_owned()).collect());
    if folders.len() < FOLDERS_MAX {
        folders.retain(|folder| earlier.contains(*folder));
    }
    folders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_waits_for_one_round_unless_there_are_too_many() {
        let mut seen = HashSet::new();
        assert!(due(["a/0"].into_iter(), &mut seen).is_empty());
        assert_eq!(due(["a/0", "a/1"].into_iter(), &mut seen), ["a/0"]);
        assert_eq!(due(["a/1"].into_iter(), &mut seen), ["a/1"]);
        assert_eq!(due(std::iter::repeat("b"), &mut seen).len(), FOLDERS_MAX);
    }
}
