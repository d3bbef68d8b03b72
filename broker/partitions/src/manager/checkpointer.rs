//! Writes the offsets of all replicas into the checkpoints of their log directories.
//!
//! Checkpoints contain the names of partitions. If a topic is deleted and created again, the new topic must not get the offsets
//! of the old one, because the next recovery would truncate it to the old start. So the checkpoints are written again before a
//! new replica is created whose name may still be in them.

use std::collections::HashMap;
use std::sync::Arc;

use ottla_ids::Offset;
use parking_lot::{Mutex, RwLock};

use super::{ReplicaManager, Topics};
use crate::directories::checkpoints::{CheckpointFile, Checkpointed, Checkpoints, Entry, is_written};
use crate::directories::loading::FoundLogs;
use crate::directories::log_dir::LogDir;
use crate::partition::Partition;

/// Writes checkpoints. It blocks on the disk and takes the locks of partitions.
#[derive(Debug)]
pub struct Checkpointer<'a> {
    log_dirs: &'a [Arc<LogDir>],
    topics: &'a RwLock<Topics>,
    found: &'a Mutex<FoundLogs>,
}

impl ReplicaManager {
    /// To write checkpoints.
    pub fn checkpointer(&self) -> Checkpointer<'_> {
        Checkpointer { log_dirs: self.directories.all(), topics: &self.topics, found: &self.found }
    }

    /// To write those of one log directory, without waiting for another.
    pub(crate) fn checkpointer_of<'a>(&'a self, log_dir: &'a Arc<LogDir>) -> Checkpointer<'a> {
        Checkpointer { log_dirs: std::slice::from_ref(log_dir), ..self.checkpointer() }
    }
}

impl Checkpointer<'_> {
    /// High watermarks, from which a leader starts that has not heard of its followers yet. False: a file is as it was.
    pub fn write_high_watermarks(&self) -> bool {
        self.write(|files| &files.high_watermarks, |offsets| offsets.high_watermark)
    }

    /// Recovery points and log starts. False: a file is as it was.
    pub fn write_recovery_points(&self) -> bool {
        let points = self.write(|files| &files.recovery_points, |offsets| offsets.recovery_point);
        self.write(|files| &files.log_starts, |offsets| offsets.log_start) && points
    }

    /// To be called after logs were truncated. What is appended there since is new to the compaction, also after a restart.
    pub(crate) fn lower_cleaner_offsets(&self) {
        for log_dir in self.log_dirs.iter().filter(|dir| !dir.is_offline()) {
            let lower = |offsets: &mut HashMap<(String, i32), Offset>| {
                for partition in self.partitions() {
                    let name = (partition.topic().to_string(), partition.index());
                    let Some(offset) = offsets.get_mut(&name) else { continue };
                    let state = partition.lock();
                    if let Some(log) = state.log.as_ref().filter(|_| Arc::ptr_eq(&state.log_dir, log_dir)) {
                        *offset = log.first_dirty(*offset);
                    }
                }
            };
            is_written(log_dir, log_dir.checkpoints.cleaner_offsets.revise(lower));
        }
    }

    /// Sees to it that no checkpoint has the offsets of a deleted replica of this name. False: one still may.
    pub fn forget_stale(&self, topic: &str, index: i32) -> bool {
        let name = (topic.to_owned(), index);
        let log_dirs = self.log_dirs;
        !log_dirs.iter().any(|dir| dir.stale_names.lock().contains(&name)) || self.forget_all_stale()
    }

    /// The same for all deleted replicas. A timer does this too, because most names never return and would fill the memory.
    pub fn forget_all_stale(&self) -> bool {
        let log_dirs = self.log_dirs;
        let stale: Vec<_> = log_dirs.iter().map(|dir| dir.stale_names.lock().to_map()).collect();
        if stale.iter().all(HashMap::is_empty) {
            return true;
        }
        tracing::debug!(
            names = stale.iter().map(HashMap::len).sum::<usize>(),
            "removing deleted replicas from the checkpoints"
        );
        let mut are_written = self.write_high_watermarks();
        are_written &= self.write_recovery_points();
        for (dir, names) in log_dirs.iter().zip(&stale).filter(|(dir, _)| !dir.is_offline()) {
            let forget = |offsets: &mut HashMap<_, _>| offsets.retain(|name, _| !names.contains_key(name));
            are_written &= is_written(dir, dir.checkpoints.cleaner_offsets.revise(forget));
        }
        if are_written {
            for (dir, names) in log_dirs.iter().zip(&stale) {
                dir.stale_names.lock().remove(names);
            }
        }
        are_written
    }

    fn write(&self, file: fn(&Checkpoints) -> &CheckpointFile, offset: fn(&Checkpointed) -> Offset) -> bool {
        let mut are_written = true;
        for log_dir in self.log_dirs.iter().filter(|dir| !dir.is_offline()) {
            let entries = || {
                let partitions = self.partitions();
                let entry = |partition: &Arc<Partition>| {
                    let offsets = partition.checkpointed(log_dir)?;
                    Some((partition.topic().to_string(), partition.index(), offset(&offsets)))
                };
                let mut entries: Vec<Entry> = partitions.iter().filter_map(entry).collect();
                // What no image has claimed yet would lose its offsets.
                let found = self.found.lock();
                let found = found.iter().filter(|(_, loaded)| Arc::ptr_eq(&loaded.log_dir, log_dir));
                entries.extend(found.map(|(id, it)| (it.topic.clone(), id.index, offset(&it.offsets()))));
                entries
            };
            are_written &= is_written(log_dir, file(&log_dir.checkpoints).write(entries));
        }
        are_written
    }

    fn partitions(&self) -> Vec<Arc<Partition>> {
        self.topics.read().partitions()
    }
}
