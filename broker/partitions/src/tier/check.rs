//! `ottla tier check`: finds lost objects before a consumer does, and deletes orphans.

use std::sync::Arc;

use ottla_ids::Offset;
use ottla_tier::{Agreed, Checked, Folder, TierIndex};
use ottla_tier_store::{StoreError, Sweep, Swept};

use super::on_disk;
use super::sweeps::{own_notes, sweep};
use crate::manager::ReplicaManager;
use crate::partition::Partition;

/// Why a partition cannot be checked.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// There is nothing to check here.
    #[error("this broker does not lead the partition, or the topic does not use tiered storage")]
    NotHere,
    /// A request to the store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The result of [`check`].
#[derive(Debug)]
pub struct CheckReport {
    /// Where the partition's objects are.
    pub folder: Folder,
    /// Of these objects. The deleted ones are left out of `unused`.
    pub checked: Checked,
    /// How many of them were deleted.
    pub deleted_objects: usize,
    /// Of the topic's shared objects. Only partition 0 looks at them.
    pub shared: Swept,
}

struct Seen {
    folder: Folder,
    index: TierIndex,
    local_start: i64,
    agreed: Option<Agreed>,
}

/// Compares the leader's tier index with the names and sizes of the objects in the store. It downloads no records.
pub async fn check(
    manager: &ReplicaManager,
    partition: Arc<Partition>,
    deletes: bool,
) -> Result<CheckReport, CheckError> {
    let store = partition.shared.options.tier.clone().ok_or(CheckError::NotHere)?;
    let look = async || {
        let partition = Arc::clone(&partition);
        on_disk(move || Seen::of(&partition)).await.flatten().ok_or(CheckError::NotHere)
    };
    // In this order, neither an upload nor a deletion in between looks like a loss.
    let Seen { folder, index, local_start, agreed } = look().await?;
    let found = store.list(&folder, i64::MAX).await?;
    let has_slices = index.parts().iter().any(|part| part.shared.is_some());
    let shared = if has_slices { store.list_shared(&folder.topic()).await? } else { Vec::new() };
    let now = look().await?;
    if now.folder != folder {
        return Err(CheckError::NotHere);
    }
    let log_start = now.index.log_start_offset();
    let checked = on_disk(move || index.check(&found, &shared, log_start, local_start)).await;
    let mut checked = checked.ok_or(CheckError::NotHere)?;
    let mut report =
        CheckReport { folder, checked: Checked::default(), deleted_objects: 0, shared: Swept::default() };
    if store.is_read_only() {
        return Ok(CheckReport { checked, ..report });
    }
    // If an object is lost, its duplicate is the last copy.
    let still_agreed = agreed.filter(|_| deletes && checked.unreadable.is_empty() && now.agreed.is_some());
    if let Some(agreed) = still_agreed {
        let orphans = checked.unused.extract_if(.., |(name, _)| agreed.is_orphan(name)).map(|(name, _)| name);
        report.deleted_objects = store.discard(&folder, &orphans.collect::<Vec<_>>()).await?;
    }
    if folder.partition == 0 {
        let how = if deletes { Sweep::Thorough } else { Sweep::DryRun };
        report.shared =
            sweep(&manager.image(), &store, &own_notes(&store).await?, folder.topic(), how).await?;
    }
    Ok(CheckReport { checked, ..report })
}

impl Seen {
    /// `None`: it does not lead a tiered partition.
    fn of(partition: &Partition) -> Option<Self> {
        let state = &mut *partition.lock();
        let (log, tier, machine) = (state.log.as_deref()?, state.tier.as_deref_mut()?, &state.machine);
        if !machine.is_leader() {
            return None;
        }
        let is_settled = partition.shared.grant.now().has_lease()
            && machine.low_watermark() == Offset(tier.index.log_start_offset());
        let followers = machine.followers().map(|follower| follower.broker);
        let agreed = tier.agreed(machine.leader_epoch(), followers).filter(|_| is_settled);
        Some(Self {
            folder: tier.folder(partition.id()),
            index: tier.index.clone(),
            local_start: log.log_start_offset().0,
            agreed,
        })
    }
}
