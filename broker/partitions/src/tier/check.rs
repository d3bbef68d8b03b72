//! `ottla tier check`: finds lost objects before a consumer does.

use std::sync::Arc;

use ottla_tier::{Checked, Folder};
use ottla_tier_store::StoreError;

use super::on_disk;
use crate::partition::Partition;

/// Why a partition cannot be checked.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// There is nothing to check here.
    #[error("this broker does not lead the partition, or the topic does not use tiered storage")]
    NotHere,
    /// The objects cannot be listed.
    #[error("cannot list the objects in tiered storage: {0}")]
    Store(#[from] StoreError),
}

/// Compares the leader's tier index with the names and sizes of the objects in the store. It downloads and changes nothing.
pub async fn check(partition: Arc<Partition>) -> Result<(Folder, Checked), CheckError> {
    let store = partition.shared.options.tier.clone().ok_or(CheckError::NotHere)?;
    let look = async || {
        let partition = Arc::clone(&partition);
        let seen = on_disk(move || {
            let state = partition.lock();
            let (log, tier) = (state.log.as_deref()?, state.tier.as_deref()?);
            let seen = || (tier.folder(&partition), tier.index.clone(), log.log_start_offset());
            state.machine.is_leader().then(seen)
        });
        seen.await.flatten().ok_or(CheckError::NotHere)
    };
    // In this order, neither an upload nor a deletion in between looks like a loss.
    let (folder, index, local_start) = look().await?;
    let found = store.list(&folder, i64::MAX).await?;
    let (folder_now, index_now, _) = look().await?;
    if folder_now != folder {
        return Err(CheckError::NotHere);
    }
    let checked = on_disk(move || index.check(&found, index_now.log_start_offset(), local_start)).await;
    Ok((folder, checked.ok_or(CheckError::NotHere)?))
}
