//! Gives a new replica its log: the one that the start has found, a damaged one that is cut, or an empty one.

use std::sync::Arc;

use ottla_link::simulation::{Rule, is_off};
use ottla_log::Log;
use ottla_metadata::image::{MetadataImage, PartitionImage};
use parking_lot::Mutex;
use uuid::Uuid;

use super::ReplicaManager;
use super::checkpointer::Checkpointer;
use super::offline::{Attempt, OfflineReplicas};
use crate::directories::loading::{FoundLogs, open_cut};
use crate::directories::{Created, Damaged, Directories, Loaded};
use crate::partition::Partition;
use crate::rules::Rules;
use crate::shared::{PartitionId, ReplicaShared};

/// Creates replicas and their logs. It blocks on the disk.
pub(super) struct ReplicaFactory<'a> {
    shared: &'a Arc<ReplicaShared>,
    directories: &'a Directories,
    found: &'a Mutex<FoundLogs>,
    offline: &'a OfflineReplicas,
    checkpointer: Checkpointer<'a>,
}

impl ReplicaManager {
    pub(super) fn factory(&self) -> ReplicaFactory<'_> {
        let Self { shared, directories, found, offline, .. } = self;
        ReplicaFactory { shared, directories, found, offline, checkpointer: self.checkpointer() }
    }
}

impl ReplicaFactory<'_> {
    /// A replica without a role, with the log that the start has found or with a new one.
    pub(super) fn create(
        &self,
        image: &MetadataImage,
        topic_id: Uuid,
        topic: &Arc<str>,
        index: i32,
        rules: &Arc<Rules>,
        partition: &PartitionImage,
    ) -> Arc<Partition> {
        let id = PartitionId { topic_id, index };
        let loaded = self.found.lock().take(&id);
        // Whatever was not found as it was. Of a log that is opened later it is known then.
        let is_short = loaded.as_ref().is_some_and(|loaded| loaded.is_short && !loaded.is_to_retry);
        let was_never_flushed = loaded.as_ref().is_some_and(|loaded| loaded.was_never_flushed);
        if let Some(Loaded { is_to_retry: true, checkpointed, .. }) = &loaded {
            let end_offset = checkpointed.high_watermark.max(checkpointed.recovery_point);
            self.offline.insert(id, Attempt::to_open(end_offset));
        }
        let mut waits_for_others = None;
        let (log, log_dir, checkpointed) = match loaded {
            Some(Loaded { damaged: Some(damaged), log_dir, checkpointed, .. }) => {
                let log = self.replace_damaged(&damaged, topic, index, rules, partition);
                waits_for_others = (!self.is_another_in_sync(partition)).then_some(damaged);
                // A log that was cut there has the committed records from its leader again.
                let kept = if log.is_none() { Some(checkpointed) } else { None };
                (log.map(Box::new), log_dir, kept)
            }
            Some(loaded) => (loaded.log, loaded.log_dir, Some(loaded.checkpointed)),
            None if self.directories.is_missing(partition.directory(self.shared.options.broker_id)) => {
                tracing::error!(
                    topic = &**topic,
                    partition = index,
                    "this replica's log directory is not available; the partition is offline on this broker"
                );
                (None, Directories::without_directory(), None)
            }
            None => {
                let created = self.make_log(topic, id, rules);
                if created.is_to_retry {
                    self.offline.insert(id, Attempt::to_make());
                }
                (created.log.map(Box::new), created.log_dir, None)
            }
        };
        tracing::debug!(topic = &**topic, partition = index, replicas = ?partition.replicas, "this broker has a replica of the partition");
        let replica = Partition::new(
            Arc::clone(self.shared),
            Arc::clone(topic),
            id,
            Arc::clone(rules),
            log,
            log_dir,
            (checkpointed, ottla_metadata::tier::recovered(image, topic_id.into(), index)),
        );
        let mut state = replica.lock();
        (state.is_short, state.was_never_flushed) = (is_short, was_never_flushed);
        state.damaged = waits_for_others;
        drop(state);
        Arc::new(replica)
    }

    fn is_another_in_sync(&self, partition: &PartitionImage) -> bool {
        partition.isr.iter().any(|replica| *replica != self.shared.options.broker_id)
    }

    /// Brings back a damaged replica that was the only one in sync when the broker started, as soon as another one is in sync.
    pub(super) fn replace_damaged_later(
        &self,
        replica: &Partition,
        rules: &Rules,
        partition: &PartitionImage,
    ) {
        if !self.is_another_in_sync(partition) {
            return;
        }
        let Some(damaged) = replica.lock().damaged.take() else { return };
        if let Some(log) = self.replace_damaged(&damaged, replica.topic(), replica.index(), rules, partition)
        {
            replica.take_log(Box::new(log), replica.log_dir());
        }
    }

    /// A log of which records are damaged that were on disk once (I29). If another replica is in sync, the log is cut and gets
    /// them from there. If there is none, they may be the only copy: the partition is offline, and its files are as they were.
    fn replace_damaged(
        &self,
        damaged: &Damaged,
        topic: &str,
        index: i32,
        rules: &Rules,
        partition: &PartitionImage,
    ) -> Option<Log> {
        if !self.is_another_in_sync(partition) {
            tracing::error!(
                topic,
                partition = index,
                reason = damaged.reason,
                "records on disk are damaged, and no other replica is in sync: this replica is \
                 offline until one is. `ottla log dump` shows where. Restore the files or, to discard everything after \
                 the damage, stop the node, remove recovery-point-offset-checkpoint in the log directory, \
                 and start it again"
            );
            return None;
        }
        tracing::error!(
            topic,
            partition = index,
            reason = damaged.reason,
            "records on disk are damaged: truncating the log there and copying them from the leader"
        );
        match open_cut(damaged, rules, &damaged.path) {
            Ok(log) => Some(log),
            Err(error) => {
                tracing::error!(topic, partition = index, %error, "cannot open a damaged log; its partition is offline");
                None
            }
        }
    }

    /// An empty log for a new replica, once no checkpoint has the offsets of another one of its name.
    pub(super) fn make_log(&self, topic: &str, id: PartitionId, rules: &Rules) -> Created {
        if is_off(Rule::ForgetStaleNames) || self.checkpointer.forget_stale(topic, id.index) {
            self.directories.create(topic, id, rules)
        } else {
            Created { log: None, log_dir: Directories::without_directory(), is_to_retry: true }
        }
    }
}
