//! Replicas that are offline for a temporary reason. They come back without a restart of the broker.
//!
//! | reason | then |
//! |---|---|
//! | the disk was full, or no file could be opened, when a new replica was created | the broker creates it |
//! | the disk was full when a log was opened at the start | the broker opens it again |
//! | a log could not continue, because somebody changed one of its files or a file could not be opened during a change | the broker opens it again, as after a crash, and continues if nothing is missing |
//!
//! The first attempt follows within a second. If the log still cannot be opened, the broker reports the replica to the controller as
//! interrupted, so that a complete replica leads. After four attempts, which take about 7 seconds, it reports the replica as lost. Only
//! that can cause an unclean election.
//!
//! A leader whose log could not continue is reported immediately. It does not lead again in the same leader epoch: another
//! replica takes over, or, if there is none, the controller lets this one lead in a new epoch as soon as its log is open.
//!
//! In a crash: none of this is stored on disk. A starting broker opens all existing logs and creates every replica in its
//! metadata that has no log.

use std::collections::HashMap;
use std::sync::Arc;

use ottla_ids::Offset;
use ottla_link::Clock;
use ottla_link::log_limit::LogLimit;
use ottla_log::{Log, OpenOptions};
use parking_lot::Mutex;

use super::ReplicaManager;
use super::log_reports::LogReporter;
use crate::directories::log_dir::LogDir;
use crate::directories::{Created, Directories};
use crate::partition::{Absence, Partition};
use crate::shared::{PartitionId, WorkQueue};

/// So many are looked at in one round: images wait meanwhile.
const TRIED_PER_ROUND_MAX: usize = 100;
/// Pauses between attempts grow from the first to the last.
const PAUSE_MS_MIN: u64 = 1_000;
const PAUSE_MS_MAX: u64 = 30_000;
/// A replica that is to wait for longer than this is lost.
const LOST_PAUSE_MS: u64 = 4_000;

/// A replica that is offline, and when it is tried again.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attempt {
    /// Where its log ended; none: it was never made.
    end_offset: Option<Offset>,
    due_ms: u64,
    pause_ms: u64,
}

impl Attempt {
    /// A replica that is to be made.
    pub(super) fn to_make() -> Self {
        Self { end_offset: None, due_ms: 0, pause_ms: PAUSE_MS_MIN }
    }

    /// A log that is to be opened, or opened again.
    pub(super) fn to_open(end_offset: Offset) -> Self {
        Self { end_offset: Some(end_offset), ..Self::to_make() }
    }

    /// What to report when this attempt has failed. A new replica holds up nobody at first, for it has no records.
    fn absence(self) -> Option<Absence> {
        if self.pause_ms > LOST_PAUSE_MS {
            Some(Absence::Lost)
        } else {
            self.end_offset.map(|_| Absence::Interrupted)
        }
    }

    fn later(self, now_ms: u64) -> Self {
        let pause_ms = (self.pause_ms * 2).min(PAUSE_MS_MAX);
        Self { due_ms: now_ms + self.pause_ms, pause_ms, ..self }
    }
}

/// The replicas that are offline and may come back.
#[derive(Debug, Default)]
pub(super) struct OfflineReplicas(Mutex<HashMap<PartitionId, Attempt>>);

impl OfflineReplicas {
    pub(super) fn insert(&self, id: PartitionId, attempt: Attempt) {
        self.0.lock().insert(id, attempt);
    }

    fn remove(&self, id: PartitionId) {
        self.0.lock().remove(&id);
    }

    /// Adds the logs that were interrupted since the last call, and returns the replicas to try in this round.
    fn due(
        &self,
        now_ms: u64,
        interrupted: &WorkQueue<Offset>,
        directories: &Directories,
    ) -> Vec<(PartitionId, Attempt)> {
        let mut waiting = self.0.lock();
        let interrupted = interrupted.take_now().into_iter();
        waiting.extend(interrupted.map(|(id, end_offset)| (id, Attempt::to_open(end_offset))));
        let has_room = directories.has_room();
        let is_due =
            |attempt: &Attempt| attempt.due_ms <= now_ms && (has_room || attempt.end_offset.is_some());
        let due = waiting.iter().filter(|(_, attempt)| is_due(attempt));
        due.map(|(id, attempt)| (*id, *attempt)).take(TRIED_PER_ROUND_MAX).collect()
    }
}

/// What became of an attempt.
enum Outcome {
    Log(Box<Log>, Arc<LogDir>),
    Later,
    /// It would fail in the same way again.
    Never,
}

impl ReplicaManager {
    /// Whether [`Self::bring_back`] may have work.
    pub(crate) fn has_offline(&self) -> bool {
        !self.shared.interrupted.is_empty() || !self.offline.0.lock().is_empty()
    }

    /// Tries replicas again that are offline. Called regularly; blocks on the disk.
    pub fn bring_back(&self) {
        let now_ms = self.shared.grant.clock().monotonic_ms();
        let due = self.offline.due(now_ms, &self.shared.interrupted, &self.directories);
        if due.is_empty() {
            return;
        }
        // No image takes a replica away, or gives it another role, before it has both its log and its role.
        let applying = self.applying.lock();
        let image = self.image();
        for (id, attempt) in due {
            // What is not there any more was removed.
            let known = self.by_id(id).zip(image.partition(id.topic_id.into(), id.index));
            let Some((replica, partition)) = known else {
                self.offline.remove(id);
                continue;
            };
            let outcome = match attempt.end_offset {
                None => self.make_again(&replica),
                Some(end_offset) => open_again(&replica, end_offset),
            };
            match outcome {
                Outcome::Log(log, log_dir) => {
                    self.offline.remove(id);
                    if replica.take_log(log, log_dir) {
                        replica.assign_as(partition, &replica.rules());
                        LogReporter { image: &image, replica: &replica, partition }.queue_if_asked();
                        self.shared.counters.partitions_resumed.add(1);
                        tracing::info!(topic = %replica.topic(), partition = id.index, "the replica is online again");
                    }
                }
                Outcome::Later => {
                    self.offline.insert(id, attempt.later(now_ms));
                    if let Some(absence) = attempt.absence() {
                        replica.give_up_place(absence);
                    }
                }
                Outcome::Never => {
                    self.offline.remove(id);
                    replica.give_up_place(Absence::Lost);
                }
            }
        }
        drop(applying);
        self.shared.placement_changed.notify_one();
    }

    fn make_again(&self, replica: &Partition) -> Outcome {
        match self.factory().make_log(replica.topic(), replica.id(), &replica.rules()) {
            Created { log: Some(log), log_dir, .. } => Outcome::Log(Box::new(log), log_dir),
            Created { is_to_retry: true, .. } => Outcome::Later,
            Created { .. } => Outcome::Never,
        }
    }
}

/// Opens a log as after a crash: everything since its recovery point is read and checked. The cluster counts on what this replica
/// had, so a log that has lost its end does not go on.
fn open_again(replica: &Partition, end_offset: Offset) -> Outcome {
    let (topic, index, log_dir) = (replica.topic(), replica.index(), replica.log_dir());
    let Some(checkpointed) = replica.checkpointed(&log_dir).filter(|_| !log_dir.is_offline()) else {
        return Outcome::Never;
    };
    let Some(path) = Directories::place_of(topic, replica.id(), &log_dir) else {
        static MISSING: LogLimit = LogLimit::of_troubles();
        if let Some(left_out) = MISSING.line(&replica.id()) {
            tracing::error!(%topic, partition = index, directory = %log_dir.path().display(), left_out,
                "the directory of the replica is missing or cannot be read, so the replica stays offline. Put it back or correct its \
                 permissions. If it was deleted, restart this node, which then copies the records from another replica");
        }
        return Outcome::Later;
    };
    let options = OpenOptions {
        recovery_point: checkpointed.recovery_point,
        clean_shutdown: false,
        log_start_offset: checkpointed.log_start,
        now_ms: Clock::wall_ms(),
        keeps_damage: true,
    };
    match Log::open(&path, replica.rules().log_config(), options) {
        Ok((log, _)) if log.end_offset() >= end_offset => Outcome::Log(Box::new(log), log_dir),
        Ok((log, _)) => {
            tracing::error!(%topic, partition = index, log_end = log.end_offset().0, end_offset = end_offset.0, "the end of the log is missing; the partition stays offline until this node restarts");
            Outcome::Never
        }
        Err(error) if error.is_passing() || error.can_be_opened_again() => {
            tracing::error!(%topic, partition = index, %error, "cannot open the log; trying again");
            Outcome::Later
        }
        Err(error) => {
            tracing::error!(%topic, partition = index, %error, "cannot open the log; the partition stays offline until this node restarts");
            Outcome::Never
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_cannot_be_opened_is_lost_after_seven_seconds() {
        let mut attempt = Attempt::to_open(Offset(5));
        for _ in 0..3 {
            assert_eq!(attempt.absence(), Some(Absence::Interrupted));
            attempt = attempt.later(attempt.due_ms);
        }
        assert_eq!((attempt.due_ms, attempt.absence()), (7_000, Some(Absence::Lost)));
    }
}
