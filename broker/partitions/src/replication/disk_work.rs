//! What a follower has to do that waits for a disk: a sync, a new segment, a truncation. It runs beside the fetcher, so that only its own
//! partition waits. The partitions of a leader share a fetcher, even if they belong to different users.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::task::JoinSet;

use crate::partition::Partition;
use crate::partition::follower::{FollowError, Wait};
use crate::shared::PartitionId;

/// With more records than this waiting for the disks, the fetcher waits too.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The work on a partition is over. `Ok`: it can be fetched from where its log ends.
pub(super) type Done = (PartitionId, Result<(), FollowError>);

/// The work of one fetcher. What has not begun is given up when this is dropped.
#[derive(Default)]
pub(super) struct DiskWork {
    tasks: JoinSet<Done>,
    /// The bytes of records that each partition's work holds.
    waiting: HashMap<PartitionId, usize>,
    waiting_bytes: usize,
}

impl DiskWork {
    /// Changes a partition when it is its topic's turn. In a turn with the disk, it also syncs it if `flush.messages=1` asks for that.
    ///
    /// Nobody may fetch the partition until the work is done. Otherwise a late truncation could remove records that the leader counts on.
    pub(super) fn start(
        &mut self,
        partition: Arc<Partition>,
        wait: Wait,
        held_bytes: usize,
        change: impl FnOnce(&Partition) -> Result<(), FollowError> + Send + 'static,
    ) {
        let (id, log_dir) = (partition.id(), partition.log_dir());
        let earlier = self.waiting.insert(id, held_bytes);
        debug_assert!(earlier.is_none(), "{id:?} was fetched while it waited for the disk");
        self.waiting_bytes += held_bytes;
        self.tasks.spawn(async move {
            let turns = match wait {
                Wait::PageCache => &log_dir.follower_append_turns,
                Wait::Disk => &log_dir.follower_turns,
            };
            let work = turns.run(id.topic_id, move || {
                change(&partition)?;
                if wait == Wait::Disk && partition.flusher().must_sync() && !partition.flusher().sync() {
                    Err(FollowError::NotSynced)
                } else {
                    Ok(())
                }
            });
            (id, work.await.unwrap_or_else(|error| Err(FollowError::Refused(error.to_string()))))
        });
    }

    /// Whether the partition's work has not been taken back with [`Self::next`] or [`Self::next_now`].
    pub(super) fn has(&self, id: PartitionId) -> bool {
        self.waiting.contains_key(&id)
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting_bytes > WAITING_BYTES_MAX
    }

    /// Waits until some work is done; for ever if there is none. It is safe to cancel.
    pub(super) async fn next(&mut self) -> Done {
        match self.tasks.join_next().await {
            Some(Ok(done)) => self.take_back(done),
            // The tasks cannot panic, and they are only cancelled when the runtime ends.
            Some(Err(_)) | None => std::future::pending().await,
        }
    }

    /// Work that is done already.
    pub(super) fn next_now(&mut self) -> Option<Done> {
        let done = self.tasks.try_join_next()?.ok()?;
        Some(self.take_back(done))
    }

    fn take_back(&mut self, done: Done) -> Done {
        self.waiting_bytes -= self.waiting.remove(&done.0).unwrap_or(0);
        done
    }
}
