//! Opens all logs when the broker starts, in parallel: `num.recovery.threads.per.data.dir` threads for each directory, and all
//! directories at the same time. After a clean stop, there are more threads.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_ids::{BrokerId, Offset};
use ottla_link::Clock;
use ottla_link::simulation::{Rule, is_off};
use ottla_log::directory::{self, FoundDirectory, Kind};
use ottla_log::{Log, LogError, OpenOptions};
use ottla_metadata::image::MetadataImage;
use ottla_replica::on_disk::{Fate, fates};
use parking_lot::Mutex;
use uuid::Uuid;

use super::checkpoints::Checkpointed;
use super::log_dir::LogDir;
use super::{Damaged, Deletion, Directories, Loaded};
use crate::recovery::Recovery;
use crate::rules::Rules;
use crate::shared::PartitionId;

/// When a thread has loaded this many more producers, its earlier logs forget what is now beyond their share.
const PRODUCERS_BETWEEN_CHECKS: usize = 100_000;
/// After a clean stop, opening a log takes a few small reads. They wait for the disk and not for processors, so many can run at once.
pub(super) const CLEAN_THREADS_MIN: usize = 16;

/// What a log directory has, and how many threads open it.
pub(super) struct Candidates {
    pub(super) log_dir: Arc<LogDir>,
    pub(super) logs: Vec<Candidate>,
    pub(super) threads: usize,
}

/// A partition's directory and what the checkpoints say of it.
pub(super) struct Candidate {
    id: PartitionId,
    topic: String,
    path: PathBuf,
    options: OpenOptions,
    checkpointed: Checkpointed,
}

/// The logs that a start has found, until the first image says which of them this broker has.
#[derive(Debug, Default)]
pub struct FoundLogs {
    logs: HashMap<PartitionId, Loaded>,
    /// Further directories with the topic id and the partition of one of those.
    more: Vec<(PartitionId, Loaded)>,
}

impl FoundLogs {
    fn add(&mut self, id: PartitionId, loaded: Loaded) {
        match self.logs.entry(id) {
            Entry::Vacant(free) => {
                free.insert(loaded);
            }
            Entry::Occupied(_) => self.more.push((id, loaded)),
        }
    }

    /// Takes out a replica's log.
    pub(crate) fn take(&mut self, id: &PartitionId) -> Option<Loaded> {
        self.logs.remove(id)
    }

    /// All that are left.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&PartitionId, &Loaded)> {
        self.logs.iter().chain(self.more.iter().map(|(id, loaded)| (id, loaded)))
    }

    /// All that are left.
    pub(crate) fn into_all(self) -> Vec<(PartitionId, Loaded)> {
        self.logs.into_iter().chain(self.more).collect()
    }

    /// Keeps one log of each replica that this broker has; gives the others and what becomes of them. `topic_of` gives the topic's name
    /// of a replica that it has.
    pub(crate) fn sort_out<'a>(
        &mut self,
        topic_of: impl Fn(&PartitionId) -> Option<&'a str>,
    ) -> Vec<(PartitionId, Loaded, Fate)> {
        let mut copies: HashMap<PartitionId, Vec<Loaded>> = HashMap::new();
        for (id, loaded) in std::mem::take(&mut self.more) {
            copies.entry(id).or_default().push(loaded);
        }
        let is_in_doubt = |id: &PartitionId, loaded: &mut Loaded| {
            copies.contains_key(id) || topic_of(id) != Some(loaded.topic.as_str())
        };
        let in_doubt: Vec<_> = self.logs.extract_if(is_in_doubt).collect();
        for (id, loaded) in in_doubt {
            copies.entry(id).or_default().push(loaded);
        }
        let mut others = Vec::new();
        for (id, copies) in copies {
            let mut found: Vec<_> = copies.iter().map(Loaded::found).collect();
            if is_off(Rule::ServeFullestCopy) {
                for found in &mut found {
                    found.end = None;
                }
            }
            let decided = fates(&found, topic_of(&id), |one, other| copies[one].has_all_of(&copies[other]));
            // What cannot be read may have been the more complete one.
            let has_unread = copies.iter().any(|loaded| loaded.log.is_none());
            for (mut loaded, fate) in copies.into_iter().zip(decided) {
                if fate == Fate::Serve {
                    loaded.is_short |= has_unread;
                    loaded.was_never_flushed &= !has_unread;
                    self.logs.insert(id, loaded);
                } else {
                    others.push((id, loaded, fate));
                }
            }
        }
        others
    }
}

impl Directories {
    /// Directories of partitions. What was renamed for deletion before the last stop is noted for removal.
    pub(super) fn candidates(
        &self,
        log_dir: &LogDir,
        clean_shutdown: bool,
        threads: usize,
    ) -> Result<Vec<Candidate>, LogError> {
        let path = log_dir.path();
        let mut high_watermarks = read_checkpoint(&path.join(directory::HIGH_WATERMARKS))?;
        let mut recovery_points = read_checkpoint(&path.join(directory::RECOVERY_POINTS))?;
        let mut log_starts = read_checkpoint(&path.join(directory::LOG_STARTS))?;
        let mut cleaner_offsets = read_checkpoint(&path.join(directory::CLEANER_OFFSETS))?;
        let mut candidates = Vec::new();
        let all = directory::scan(path)?;
        let topic_ids = read_topic_ids(&all, threads);
        for (found, topic_id) in all.into_iter().zip(topic_ids) {
            if matches!(found.kind, Kind::Future)
                && let Ok(Some(topic_id)) = topic_id
            {
                // The copy starts again, because we do not know which part of it was synced.
                let id = PartitionId { topic_id, index: found.partition };
                self.interrupted_moves.lock().push((id, path.to_owned()));
            }
            if !matches!(found.kind, Kind::Partition) {
                self.deletions.lock().push(Deletion { due_ms: 0, path: found.path });
                continue;
            }
            // Without a topic id nobody can say whose records these are: a stray, left alone and never served (I36).
            let topic_id = match topic_id {
                Ok(Some(topic_id)) => topic_id,
                Ok(None) => {
                    tracing::warn!(path = %found.path.display(), "ignoring a directory without a topic id");
                    continue;
                }
                Err(error @ LogError::Corrupt { .. }) => {
                    tracing::error!(path = %found.path.display(), %error, "ignoring a directory whose topic id cannot be read");
                    continue;
                }
                Err(error) if error.is_disk_fault() => return Err(error),
                Err(error) => {
                    tracing::error!(path = %found.path.display(), %error, "ignoring a directory that cannot be read");
                    continue;
                }
            };
            let key = (found.topic, found.partition);
            cleaner_offsets.remove(&key);
            let offset =
                |offsets: &mut HashMap<(String, i32), Offset>| offsets.remove(&key).unwrap_or(Offset::ZERO);
            let checkpointed = Checkpointed {
                high_watermark: offset(&mut high_watermarks),
                recovery_point: offset(&mut recovery_points),
                log_start: offset(&mut log_starts),
            };
            candidates.push(Candidate {
                id: PartitionId { topic_id, index: found.partition },
                options: OpenOptions {
                    recovery_point: checkpointed.recovery_point,
                    clean_shutdown,
                    log_start_offset: checkpointed.log_start,
                    now_ms: Clock::wall_ms(),
                    keeps_damage: true,
                },
                checkpointed,
                topic: key.0,
                path: found.path,
            });
        }
        let unclaimed = [high_watermarks, recovery_points, log_starts, cleaner_offsets];
        *log_dir.stale_names.lock() = unclaimed.into_iter().flat_map(HashMap::into_keys).collect();
        Ok(candidates)
    }
}

/// In the order of the directories. Each id is in a file of its own, so the threads share this work too.
fn read_topic_ids(all: &[FoundDirectory], threads: usize) -> Vec<Result<Option<Uuid>, LogError>> {
    let read = |found: &FoundDirectory| match found.kind {
        Kind::Deleted => Ok(None),
        Kind::Partition | Kind::Future => directory::read_topic_id(&found.path),
    };
    std::thread::scope(|scope| {
        let shares = all.chunks(all.len().div_ceil(threads.max(1)).max(1));
        let workers: Vec<_> =
            shares.map(|share| scope.spawn(move || share.iter().map(read).collect::<Vec<_>>())).collect();
        let joined = workers.into_iter().map(std::thread::ScopedJoinHandle::join);
        joined.flat_map(|ids| ids.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

/// A checkpoint is a cache (I28): of one that is damaged nothing is believed, and recovery reads more.
pub(crate) fn read_checkpoint(path: &Path) -> Result<HashMap<(String, i32), Offset>, LogError> {
    match directory::read_checkpoint(path) {
        Err(error @ LogError::Corrupt { .. }) => {
            tracing::warn!(%error, "cannot use a checkpoint; reading the logs instead");
            Ok(HashMap::new())
        }
        read => read,
    }
}

/// Opens the logs of all directories side by side. One that cannot be opened is kept without its log: the partition is offline,
/// others are not.
pub(super) fn load_all(
    properties: &BTreeMap<String, String>,
    recovery: &Recovery,
    directories: Vec<Candidates>,
) -> FoundLogs {
    let count = directories.iter().map(|found| found.logs.len()).sum();
    recovery.logs.store(count, Ordering::Relaxed);
    // Settings of topics are not known before the image is; they come with it.
    let config = Rules::of(&MetadataImage::default(), properties, BrokerId::NONE, "").log_config();
    let work = |queue: &Mutex<Vec<Candidate>>, log_dir: &Arc<LogDir>| {
        let mut found: Vec<(PartitionId, Loaded)> = Vec::new();
        let mut producers = 0;
        loop {
            let Some(next) = queue.lock().pop() else { return found };
            let id = next.id;
            let opened =
                Log::open_with_progress(&next.path, Arc::clone(&config), next.options, &recovery.bytes);
            recovery.logs_open.fetch_add(1, Ordering::Relaxed);
            producers += opened.as_ref().map_or(0, |(log, _)| log.producers().len());
            found.push((id, loaded(next, opened, log_dir)));
            if producers >= PRODUCERS_BETWEEN_CHECKS {
                producers = 0;
                let logs = found.iter_mut().filter_map(|(_, loaded)| loaded.log.as_deref_mut());
                logs.for_each(Log::forget_surplus_producers);
            }
        }
    };
    let queues: Vec<_> = directories
        .into_iter()
        .map(|Candidates { log_dir, logs, threads }| {
            log_dir.partitions.store(logs.len(), Ordering::Relaxed);
            (log_dir, threads.clamp(1, logs.len().max(1)), Mutex::new(logs))
        })
        .collect();
    let mut found = FoundLogs { logs: HashMap::with_capacity(count), more: Vec::new() };
    std::thread::scope(|scope| {
        let mut workers = Vec::new();
        for (log_dir, threads, queue) in &queues {
            for _ in 0..*threads {
                workers.push(scope.spawn(|| work(queue, log_dir)));
            }
        }
        for worker in workers {
            match worker.join() {
                Ok(logs) => logs.into_iter().for_each(|(id, loaded)| found.add(id, loaded)),
                // Its logs are not known now, and are taken for none of this broker's: better not to start.
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
    });
    found
}

fn loaded(
    candidate: Candidate,
    opened: Result<(Log, ottla_log::LoadReport), LogError>,
    log_dir: &Arc<LogDir>,
) -> Loaded {
    let Candidate { topic, path, options, checkpointed, .. } = candidate;
    let mut damaged = None;
    let (mut is_short, mut was_never_flushed, mut is_to_retry) = (true, false, false);
    let log = match opened {
        Ok((log, report)) => {
            is_short = report.is_short || log.end_offset() < checkpointed.high_watermark;
            was_never_flushed = report.was_never_flushed;
            Some(Box::new(log))
        }
        Err(error @ LogError::Damaged { .. }) => {
            damaged = Some(Box::new(Damaged { reason: error.to_string(), path, options }));
            None
        }
        Err(error) => {
            is_to_retry = error.is_passing() || error.can_be_opened_again();
            tracing::error!(path = %path.display(), %error, is_to_retry, "cannot open a log; its partition is offline");
            None
        }
    };
    Loaded {
        topic,
        log,
        log_dir: Arc::clone(log_dir),
        checkpointed,
        is_short,
        was_never_flushed,
        damaged,
        is_to_retry,
    }
}

/// Opens a damaged log for all that, cut where the damage begins: the rest comes from its leader again.
pub(crate) fn open_cut(damaged: &Damaged, rules: &Rules, path: &Path) -> Result<Log, LogError> {
    let options = OpenOptions { keeps_damage: false, now_ms: Clock::wall_ms(), ..damaged.options };
    Log::open(path, rules.log_config(), options).map(|(log, _)| log)
}
