//! The log directories of a broker: who owns them, which one gets a new replica, and how replicas are removed.
//!
//! | module | contents |
//! |---|---|
//! | `log_dir` | one directory: its health and its free space |
//! | `loading` | opens all logs at the start |
//! | `checkpoints` | the checkpoint files; closes all logs |
//! | `disk_turns` | lets topics take turns with work that waits for a disk |
//! | `append_pace` | notices when appends wait for a disk |

mod append_pace;
pub(crate) mod checkpoints;
pub(crate) mod disk_turns;
pub(crate) mod loading;
pub(crate) mod log_dir;

use std::collections::{BTreeMap, HashMap};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch};
use ottla_link::Clock;
use ottla_link::simulation::{Rule, is_off};
use ottla_log::directory::{self, DirectoryLock, Owner};
use ottla_log::{Log, LogError, OpenOptions};
use ottla_metadata::config;
use ottla_replica::on_disk::{self, Fate, Found, LogEnd};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::checkpoints::Checkpointed;
use self::loading::{CLEAN_THREADS_MIN, Candidates, FoundLogs, load_all};
use self::log_dir::LogDir;
use crate::options::ReplicaOptions;
use crate::rules::Rules;
use crate::shared::{PartitionId, ReplicaShared};

/// Log directories that take no new replicas (KIP-1066).
pub const CORDONED: &str = "cordoned.log.dirs";

/// At most this many files wait for `file.delete.delay.ms`. A topic can ask for any delay, and each file takes memory and an inode.
pub(super) const DELAYED_FILES_MAX: usize = 200_000;

/// Why the log directories cannot be used at all.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Every directory failed.
    #[error("no log directory is usable: {0}")]
    NoDirectory(String),
    /// `cordoned.log.dirs` names something else than the directories.
    #[error("{0}")]
    Cordoned(String),
    /// Another process has a directory, or its files are another node's.
    #[error(transparent)]
    Directory(#[from] LogError),
}

/// A log found on disk.
#[derive(Debug)]
pub struct Loaded {
    /// Its topic's name.
    pub topic: String,
    /// None: it could not be read.
    pub log: Option<Box<Log>>,
    /// Where it lies.
    pub log_dir: Arc<LogDir>,
    /// What its directory's checkpoints say of it.
    pub checkpointed: Checkpointed,
    /// The log ends before an offset of a checkpoint: records are missing that were there.
    pub is_short: bool,
    /// See [`ottla_log::LoadReport::was_never_flushed`].
    pub was_never_flushed: bool,
    /// It was not opened because records that were on disk are damaged.
    pub damaged: Option<Box<Damaged>>,
    /// It could not be opened for a reason that passes, such as a full disk.
    pub is_to_retry: bool,
}

impl Loaded {
    /// What the checkpoints are to say of it.
    pub fn offsets(&self) -> Checkpointed {
        let known = self.checkpointed;
        self.log.as_ref().map_or(known, |log| Checkpointed::of(log, known.high_watermark))
    }

    /// As the rules of [`on_disk`] see it.
    pub(super) fn found(&self) -> Found<'_> {
        let end_of = |log: &Log| LogEnd {
            last_epoch: log.epoch_for_offset(log.end_offset() - 1).unwrap_or(LeaderEpoch::UNKNOWN),
            end_offset: log.end_offset(),
        };
        Found { topic: &self.topic, end: self.log.as_deref().map(end_of) }
    }

    /// Whether every record of another one is in this one.
    pub(super) fn has_all_of(&self, other: &Self) -> bool {
        self.log.as_deref().zip(other.log.as_deref()).is_some_and(|(log, other)| log.has_all_of(other))
    }
}

/// A log that lost what was on disk once.
#[derive(Debug)]
pub struct Damaged {
    pub(crate) reason: String,
    pub(crate) path: PathBuf,
    pub(crate) options: OpenOptions,
}

/// What became of a new replica.
#[derive(Debug)]
pub struct Created {
    /// None: it could not be made.
    pub log: Option<Log>,
    pub(crate) log_dir: Arc<LogDir>,
    /// There was no room for it, or for an open file: it is to be tried again.
    pub is_to_retry: bool,
}

/// A renamed replica.
#[derive(Debug)]
pub(super) struct Deletion {
    pub(super) due_ms: u64,
    pub(super) path: PathBuf,
}

/// Replicas that were renamed, until [`Directories::finish_renaming`] flushes their new names. A topic can have thousands, and with a
/// sync for each, the broker would apply no other metadata for minutes.
#[derive(Debug, Default)]
pub(super) struct Renamed {
    /// The log directories to sync, each with the paths to remove afterwards.
    by_directory: Vec<(Arc<LogDir>, Vec<PathBuf>)>,
}

impl Renamed {
    fn add(&mut self, log_dir: &Arc<LogDir>, to_remove: Option<PathBuf>) {
        match self.by_directory.iter_mut().find(|(known, _)| Arc::ptr_eq(known, log_dir)) {
            Some((_, paths)) => paths.extend(to_remove),
            None => self.by_directory.push((Arc::clone(log_dir), to_remove.into_iter().collect())),
        }
    }
}

/// All log directories.
#[derive(Debug)]
pub struct Directories {
    all: Vec<Arc<LogDir>>,
    /// The directories in `log.dirs` that could not be opened. They contain no replicas as long as this process runs, and operators
    /// can see them.
    unusable: Vec<Arc<LogDir>>,
    /// Held until the process ends.
    locks: Vec<DirectoryLock>,
    pub(super) deletions: Mutex<Vec<Deletion>>,
    /// Whose directories these are, by path; written when the cluster is known.
    owners: Mutex<Vec<(PathBuf, Owner)>>,
    /// From the clean-shutdown marker; -1: the last stop was not a clean one.
    previous_broker_epoch: BrokerEpoch,
    /// Replicas that were on their way into a directory when the last process ended.
    pub(super) interrupted_moves: Mutex<Vec<(PartitionId, PathBuf)>>,
    /// Where replicas are to be made that are not here yet (KIP-113).
    preferred: Mutex<HashMap<(String, i32), Arc<LogDir>>>,
    #[cfg(test)]
    pub(super) syncs_of_renamed: std::sync::atomic::AtomicUsize,
}

impl Directories {
    /// Takes the directories for this process and looks whose they are. Nothing in them changes but the file of the lock: the cluster may
    /// still refuse this broker.
    pub fn claim(options: &ReplicaOptions, properties: &BTreeMap<String, String>) -> Result<Self, OpenError> {
        let mut directories = Self {
            all: Vec::new(),
            unusable: Vec::new(),
            locks: Vec::new(),
            deletions: Mutex::default(),
            owners: Mutex::default(),
            previous_broker_epoch: BrokerEpoch::UNKNOWN,
            interrupted_moves: Mutex::default(),
            preferred: Mutex::default(),
            #[cfg(test)]
            syncs_of_renamed: Default::default(),
        };
        check_cordons(&options.log_dirs, config::get_string(properties, CORDONED))
            .map_err(OpenError::Cordoned)?;
        let mut failures = Vec::new();
        for path in &options.log_dirs {
            match directories.claim_one(options.broker_id, path) {
                Ok(()) => {}
                Err(error) if error.is_storage_fault() => {
                    // We must not report any replicas in it.
                    directories.owners.lock().retain(|(owned, _)| owned != path);
                    failures.push(error.to_string());
                    let log_dir = LogDir::new(path.clone());
                    log_dir.fail(&error);
                    directories.unusable.push(log_dir);
                }
                Err(error) => return Err(error.into()),
            }
        }
        if directories.all.is_empty() {
            return Err(OpenError::NoDirectory(failures.join("; ")));
        }
        if !failures.is_empty() {
            // This may be everything that the broker had of a partition.
            directories.previous_broker_epoch = BrokerEpoch::UNKNOWN;
        }
        Ok(directories)
    }

    fn claim_one(&mut self, broker_id: BrokerId, path: &Path) -> Result<(), LogError> {
        self.locks.push(directory::lock(path)?);
        self.note_owner(broker_id.0, path)?;
        // One directory that was not closed cleanly is enough: what it held may be gone.
        let epoch = directory::read_clean_shutdown(path)?.unwrap_or(BrokerEpoch::UNKNOWN);
        let is_first = self.all.is_empty();
        self.previous_broker_epoch = if is_first { epoch } else { self.previous_broker_epoch.min(epoch) };
        self.all.push(LogDir::new(path.to_owned()));
        Ok(())
    }

    /// Loads every log in the directories.
    ///
    /// Crash story of the clean-shutdown marker: it is removed before the first log is opened for writing, so that a broker that dies right
    /// after its start is not taken for one that was stopped cleanly. Before that the cluster has taken the broker: a start that is refused
    /// leaves the marker, and the next one reads no log.
    pub fn load(
        &self,
        shared: &ReplicaShared,
        properties: &BTreeMap<String, String>,
    ) -> Result<FoundLogs, OpenError> {
        let mut candidates = Vec::new();
        let mut failures = Vec::new();
        for log_dir in &self.all {
            match self.open_one(log_dir, shared.options.recovery_threads) {
                Ok(found) => candidates.push(found),
                Err(error) => {
                    failures.push(error.to_string());
                    log_dir.fail(&error);
                }
            }
        }
        if candidates.is_empty() {
            return Err(OpenError::NoDirectory(failures.join("; ")));
        }
        Ok(load_all(properties, &shared.options.recovery, candidates))
    }

    fn open_one(&self, log_dir: &Arc<LogDir>, threads: usize) -> Result<Candidates, LogError> {
        let path = log_dir.path();
        directory::make_private(path);
        let is_clean = directory::read_clean_shutdown(path)?.is_some();
        if is_clean {
            directory::remove_clean_shutdown(path)?;
        }
        ottla_files::remove_leftovers(path)?;
        log_dir.measure_room();
        let threads = if is_clean { threads.max(CLEAN_THREADS_MIN) } else { threads };
        Ok(Candidates {
            log_dir: Arc::clone(log_dir),
            logs: self.candidates(log_dir, is_clean, threads)?,
            threads,
        })
    }

    /// The cluster that the directories belong to; none: they are new.
    pub fn cluster_id(&self) -> Option<String> {
        self.owners.lock().iter().map(|(_, owner)| owner.cluster_id.clone()).find(|id| !id.is_empty())
    }

    /// Ids of the directories.
    pub fn ids(&self) -> Vec<Uuid> {
        self.owners.lock().iter().map(|(_, owner)| owner.directory_id).collect()
    }

    /// Makes the directories the cluster's for good. One whose disk fails at that costs no other.
    pub fn set_cluster_id(&self, cluster_id: &str) -> Result<(), OpenError> {
        for (path, owner) in self.owners.lock().iter_mut() {
            let new = Owner { cluster_id: cluster_id.to_owned(), ..owner.clone() };
            // It may lack the directory's id, or somebody has removed it.
            if directory::read_owner(path).is_ok_and(|written| written.as_ref() == Some(&new)) {
                *owner = new;
                continue;
            }
            let log_dir = self.all.iter().find(|log_dir| log_dir.path() == path);
            match directory::write_owner(path, &new) {
                Ok(()) => *owner = new,
                Err(error) if log_dir.is_some_and(|log_dir| log_dir.note(&error)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Reads who a directory belongs to; another node's, or one of another cluster than its neighbours', is refused.
    fn note_owner(&self, node_id: i32, path: &Path) -> Result<(), LogError> {
        let owner = match directory::read_owner(path)? {
            Some(owner) if owner.node_id != node_id => {
                return Err(LogError::Foreign(format!(
                    "the log directory {} belongs to node {}, but this is node {node_id}; change 'node.id' or 'log.dirs'",
                    path.display(),
                    owner.node_id
                )));
            }
            Some(owner) => owner,
            None => Owner { cluster_id: String::new(), node_id, directory_id: Uuid::nil() },
        };
        if let Some(cluster) = self.cluster_id()
            && !owner.cluster_id.is_empty()
            && owner.cluster_id != cluster
        {
            return Err(LogError::Foreign(format!(
                "the log directory {} belongs to cluster {}, but another one belongs to cluster {cluster}",
                path.display(),
                owner.cluster_id
            )));
        }
        let directory_id = if owner.directory_id.is_nil() { Uuid::new_v4() } else { owner.directory_id };
        self.owners.lock().push((path.to_owned(), Owner { directory_id, ..owner }));
        Ok(())
    }

    /// Broker epoch of the last registration if the last stop was a clean one; -1: it was not.
    pub fn previous_broker_epoch(&self) -> BrokerEpoch {
        self.previous_broker_epoch
    }

    /// All directories that could be opened.
    pub fn all(&self) -> &[Arc<LogDir>] {
        &self.all
    }

    /// All directories of `log.dirs`: those that could not be opened are offline.
    pub fn configured(&self) -> impl Iterator<Item = &Arc<LogDir>> {
        self.all.iter().chain(&self.unusable)
    }

    /// Whether a directory that is in service has room for records.
    pub fn has_room(&self) -> bool {
        self.all.iter().any(|log_dir| !log_dir.is_offline() && log_dir.has_room())
    }

    /// A new replica goes where there is room and the fewest are. Without a usable directory it has no log.
    pub fn create(&self, topic: &str, id: PartitionId, rules: &Rules) -> Created {
        // A disk that was unmounted leaves a directory on another one in its place.
        for log_dir in self.all.iter().filter(|log_dir| !log_dir.is_offline()) {
            log_dir.check();
        }
        // The controller gives a broker nothing new when all are cordoned; a decision of before may still come.
        let is_open = |dir: &&Arc<LogDir>| !dir.is_offline();
        let has_open = self.all.iter().any(|dir| is_open(&dir) && !dir.is_cordoned());
        let usable = self.all.iter().filter(|dir| is_open(dir) && !(has_open && dir.is_cordoned()));
        let preferred = self.preferred.lock().remove(&(topic.to_owned(), id.index));
        let preferred = preferred.as_ref().filter(|dir| !dir.is_offline());
        let Some(log_dir) = preferred
            .or_else(|| usable.min_by_key(|dir| (!dir.has_room(), dir.partitions.load(Ordering::Relaxed))))
            .or(self.all.first())
        else {
            return Created { log: None, log_dir: Self::without_directory(), is_to_retry: false };
        };
        log_dir.partitions.fetch_add(1, Ordering::Relaxed);
        let path = log_dir.path().join(directory::partition_directory_name(topic, id.index));
        let create = |()| Log::create(&path, id.topic_id, rules.log_config(), Clock::wall_ms());
        let log = self.clear_place(&path, topic, id).and_then(create);
        let log = log.inspect_err(|error| {
            log_dir.partitions.fetch_sub(1, Ordering::Relaxed);
            tracing::error!(topic, partition = id.index, %error, "cannot create a replica");
        });
        let is_to_retry = log.as_ref().is_err_and(|error| !log_dir.note(error));
        Created { log: log.ok(), log_dir: Arc::clone(log_dir), is_to_retry }
    }

    /// Something lies where a replica is to be made, and belongs to none (I36): replicas rename their directories when they go.
    /// What cannot be looked at stays, and nothing is made there.
    pub(crate) fn clear_place(&self, path: &Path, topic: &str, id: PartitionId) -> Result<(), LogError> {
        match path.symlink_metadata() {
            Ok(_) if is_off(Rule::MakeWay) => return Ok(()),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(LogError::io("cannot access", path)(error)),
        }
        // A link may lead to a disk that is not mounted.
        let is_directory = path.metadata().map_err(LogError::io("cannot access", path))?.is_dir();
        let fate = if is_directory {
            let owner = match directory::read_topic_id(path) {
                Err(error @ LogError::Io { .. }) => return Err(error),
                read => read.ok().flatten(),
            };
            on_disk::make_way(owner == Some(id.topic_id), directory::has_records(path)?)
        } else {
            Some(Fate::SetAside)
        };
        let sync = || path.parent().map_or(Ok(()), directory::sync_names);
        match fate {
            Some(Fate::Remove) => {
                let path = directory::rename_for_deletion(path, topic, id.index)?;
                sync()?;
                self.deletions.lock().push(Deletion { due_ms: 0, path });
            }
            Some(Fate::SetAside) => {
                let to = directory::set_aside(path, topic, id.index)?;
                sync()?;
                tracing::warn!(from = %path.display(), to = %to.display(), "moved aside files that do not belong to any replica; delete them when you no longer need them");
            }
            Some(Fate::Serve) | None => {
                let text = "records of this replica appeared there while the node was running: restart the node to use them";
                return Err(LogError::io("cannot create", path)(std::io::Error::new(
                    ErrorKind::AlreadyExists,
                    text,
                )));
            }
        }
        Ok(())
    }

    /// Notes renamed files for removal: readers that began before may still be sending them.
    pub fn delete_later(&self, shared: &ReplicaShared, delay_ms: u64, paths: Vec<PathBuf>) {
        let mut deletions = self.deletions.lock();
        // Readers do not need the delay: they have opened the file already.
        let delay_ms = if deletions.len() + paths.len() > DELAYED_FILES_MAX { 0 } else { delay_ms };
        let due_ms = shared.grant.clock().monotonic_ms().saturating_add(delay_ms);
        deletions.extend(paths.into_iter().map(|path| Deletion { due_ms, path }));
    }

    /// Takes out what is due in all log directories.
    #[cfg(test)]
    pub(crate) fn take_due(&self, now_ms: u64) -> Vec<PathBuf> {
        self.take_due_in(Path::new(""), now_ms)
    }

    /// Takes out what is due in one log directory.
    pub(crate) fn take_due_in(&self, log_dir: &Path, now_ms: u64) -> Vec<PathBuf> {
        let mut deletions = self.deletions.lock();
        let is_due = |deletion: &Deletion| deletion.due_ms <= now_ms && deletion.path.starts_with(log_dir);
        let (due, later) = std::mem::take(&mut *deletions).into_iter().partition(is_due);
        *deletions = later;
        let due: Vec<Deletion> = due;
        due.into_iter().map(|deletion| deletion.path).collect()
    }

    /// Whether a replica lies, by the metadata, in a directory that could not be opened. An empty one must not be made in its
    /// place: if it were the last in-sync replica it would be elected, and all records would be gone.
    pub fn is_missing(&self, directory: Uuid) -> bool {
        let has_failed = !self.unusable.is_empty() || self.all.iter().any(|log_dir| log_dir.is_offline());
        let works = |log_dir: &Arc<LogDir>| !log_dir.is_offline() && self.id_of(log_dir) == Some(directory);
        has_failed && directory.as_u128() > UNNAMED_MAX && !self.all.iter().any(works)
    }

    /// A replica that lies where nothing can be read.
    pub fn without_directory() -> Arc<LogDir> {
        LogDir::new(PathBuf::new())
    }

    /// A replica that may come is to be made there.
    pub fn prefer(&self, topic: &str, index: i32, log_dir: &Arc<LogDir>) {
        let mut preferred = self.preferred.lock();
        if preferred.len() < PREFERRED_MAX {
            preferred.insert((topic.to_owned(), index), Arc::clone(log_dir));
        }
    }

    /// Takes out what was on its way, and where to.
    pub fn take_interrupted_moves(&self) -> Vec<(PartitionId, PathBuf)> {
        std::mem::take(&mut *self.interrupted_moves.lock())
    }

    /// The id of a directory.
    pub fn id_of(&self, log_dir: &LogDir) -> Option<Uuid> {
        let owners = self.owners.lock();
        owners.iter().find(|(path, _)| path == log_dir.path()).map(|(_, owner)| owner.directory_id)
    }

    /// `cordoned.log.dirs`: paths, or `*`.
    pub fn apply_cordons(&self, cordoned: Option<&str>) {
        let cordoned = cordoned.unwrap_or_default();
        for log_dir in &self.all {
            let is_named = |path: &str| path == "*" || Path::new(path) == log_dir.path();
            log_dir.set_cordoned(cordoned.split(',').map(str::trim).any(is_named));
        }
    }

    /// See [`check_cordons`].
    pub fn check_cordons(&self, cordoned: &str) -> Result<(), String> {
        let known: Vec<PathBuf> = self.configured().map(|log_dir| log_dir.path().to_owned()).collect();
        check_cordons(&known, cordoned)
    }

    /// Where a replica lies that has no open log. None: nowhere, or another replica of its name has that place now.
    pub(super) fn place_of(topic: &str, id: PartitionId, log_dir: &LogDir) -> Option<PathBuf> {
        if log_dir.path().as_os_str().is_empty() {
            return None;
        }
        let path = log_dir.path().join(directory::partition_directory_name(topic, id.index));
        // If the file cannot be read, the directory has no owner, and its content stays.
        let owner = directory::read_topic_id(&path).ok().flatten();
        (owner == Some(id.topic_id)).then_some(path)
    }

    /// Renames the directory of a replica that nobody knows. The broker does not serve it, but people can find it.
    pub(super) fn set_aside(id: PartitionId, stray: &Loaded, renamed: &mut Renamed) {
        let (topic, log_dir) = (stray.topic.as_str(), &stray.log_dir);
        log_dir.partitions.fetch_sub(1, Ordering::Relaxed);
        log_dir.stale_names.lock().insert(topic, id.index);
        let Some(path) = Self::place_of(topic, id, log_dir) else { return };
        match directory::set_aside(&path, topic, id.index) {
            Ok(to) => {
                renamed.add(log_dir, None);
                tracing::warn!(topic, partition = id.index, topic_id = %id.topic_id, to = %to.display(),
                    "this node should no longer have the replica: its topic was deleted, or it was moved, while the node was down. \
                     Its files were moved aside; delete them when you no longer need them");
            }
            Err(error) => {
                tracing::error!(topic, partition = id.index, %error, "cannot rename the directory of a stray replica");
            }
        }
    }

    /// Renames the replica's directory, so that its name is free immediately, and marks it for deletion. This also works without a
    /// log, if the log could not be used but its directory may exist.
    pub(super) fn delete(
        topic: &str,
        id: PartitionId,
        log: Option<Log>,
        log_dir: &Arc<LogDir>,
        renamed: &mut Renamed,
    ) {
        let new_path = match log {
            // By now somebody may have put something else there.
            Some(log) if Self::place_of(topic, id, log_dir).is_none() => {
                let path = log.directory().display();
                Err(LogError::Foreign(format!("{path} is missing, or contains another replica's files")))
            }
            Some(log) => log.rename_for_deletion(),
            None if log_dir.is_offline() => return,
            None => match Self::place_of(topic, id, log_dir) {
                Some(path) => directory::rename_for_deletion(&path, topic, id.index),
                None => return,
            },
        };
        log_dir.partitions.fetch_sub(1, Ordering::Relaxed);
        log_dir.stale_names.lock().insert(topic, id.index);
        match new_path {
            Ok(path) => renamed.add(log_dir, Some(path)),
            Err(error) => {
                tracing::error!(topic, partition = id.index, %error, "cannot rename the directory of a removed replica");
                log_dir.note(&error);
            }
        }
    }

    /// Flushes the new names, with one sync for each log directory. Only then are the deleted replicas due for removal: otherwise, a
    /// crash could bring one back under its old name without some of its files.
    pub(super) fn finish_renaming(&self, shared: &ReplicaShared, renamed: &mut Renamed) {
        for (log_dir, paths) in renamed.by_directory.drain(..) {
            #[cfg(test)]
            self.syncs_of_renamed.fetch_add(1, Ordering::Relaxed);
            if let Err(error) = directory::sync_names(log_dir.path()) {
                tracing::error!(directory = %log_dir.path().display(), %error,
                    "cannot flush the names of removed replicas; their files stay until the node restarts");
                log_dir.note(&error);
                continue;
            }
            let due_ms = shared.grant.clock().monotonic_ms().saturating_add(shared.options.delete_delay_ms);
            self.deletions.lock().extend(paths.into_iter().map(|path| Deletion { due_ms, path }));
        }
    }
}

/// Replicas that are not here and of which a place is remembered; more are made where there is most room.
const PREFERRED_MAX: usize = 10_000;

/// Ids up to this one name no directory: not assigned, lost, being moved.
const UNNAMED_MAX: u128 = 2;

/// Whether `cordoned.log.dirs` names directories of `log.dirs`, or `*` alone; the text says what it may be.
pub fn check_cordons(log_dirs: &[PathBuf], cordoned: &str) -> Result<(), String> {
    let named: Vec<&str> = cordoned.split(',').map(str::trim).filter(|path| !path.is_empty()).collect();
    if named == ["*"] {
        return Ok(());
    }
    let is_known = |path: &str| log_dirs.iter().any(|log_dir| Path::new(path) == log_dir);
    match named.iter().find(|path| !is_known(path)) {
        None => Ok(()),
        Some(&"*") => {
            Err("cordoned.log.dirs: '*' means every directory and must be the only value".to_owned())
        }
        Some(path) => {
            let known: Vec<String> = log_dirs.iter().map(|log_dir| log_dir.display().to_string()).collect();
            Err(format!("cordoned.log.dirs: {path} is not one of log.dirs: {}", known.join(",")))
        }
    }
}

/// Removes renamed files and directories until `stop`. The next start finds the others by their names.
pub(crate) fn remove_until(paths: &[PathBuf], stop: &CancellationToken) {
    for path in paths.iter().take_while(|_| !stop.is_cancelled()) {
        remove(path);
    }
}

/// Removes a renamed file or directory for good. Only for names that the program gives once: behind any other name something else may lie
/// by now. What fails stays on disk until the next start.
pub fn remove(path: &Path) {
    let removed = if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    if let Err(error) = removed
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::error!(path = %path.display(), %error, "cannot remove a deleted file");
    }
}
