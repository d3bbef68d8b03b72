//! The files of a whole log directory: its owner, its lock, its checkpoints and its partitions.

use std::collections::HashMap;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_files::Durability;
use ottla_ids::{BrokerEpoch, LeaderEpoch, Offset};
use uuid::Uuid;

use crate::checkpoint::{read_lines, write_lines};
use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::fs;

/// High watermarks.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// Offsets up to which logs are synced.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// First offsets.
pub const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// First offsets that no pass of compaction has seen.
pub const CLEANER_OFFSETS: &str = "cleaner-offset-checkpoint";
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
const LOCK: &str = ".lock";
const META: &str = "meta.properties";
const PARTITION_METADATA: &str = "partition.metadata";

/// Held as long as a process uses a directory.
#[derive(Debug)]
pub struct DirectoryLock {
    _file: File,
}

/// Whether a lock of the other kind is held: Apache Kafka takes those of `fcntl`, which `flock` does not see. Where a file system has
/// none, nobody holds one. On macOS the two kinds exclude each other: `flock` is enough, and our own would make this call fail.
fn is_refused(file: &File, operation: rustix::fs::FlockOperation) -> bool {
    use rustix::io::Errno;
    cfg!(target_os = "linux")
        && matches!(rustix::fs::fcntl_lock(file, operation), Err(Errno::AGAIN | Errno::ACCESS))
}

/// The process that has the directory, Apache Kafka or a node, in words. Changes nothing.
pub fn user_of(path: &Path) -> Option<String> {
    let mut file = File::open(path.join(LOCK)).ok()?;
    let shared = rustix::fs::FlockOperation::NonBlockingLockShared;
    let is_taken = rustix::fs::flock(&file, shared).is_err() || is_refused(&file, shared);
    is_taken.then(|| named_in(&mut file))
}

/// The process that has written its number into the file of a lock, in words.
fn named_in(file: &mut File) -> String {
    let mut owner = String::new();
    // The number is a courtesy: the lock holds without it.
    let _ = file.read_to_string(&mut owner);
    let owner = owner.trim();
    if owner.is_empty() { "another process".to_owned() } else { format!("process {owner}") }
}

/// Creates the directory if need be and takes it for this process, from Apache Kafka too. The refusal names the process that has it.
/// Nothing but the lock's own file changes.
pub fn lock(path: &Path) -> Result<DirectoryLock, LogError> {
    std::fs::create_dir_all(path).map_err(LogError::io("cannot create", path))?;
    let lock_path = path.join(LOCK);
    let mut file = fs::open(&lock_path)?;
    let is_taken = rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_err()
        || is_refused(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive);
    if is_taken {
        return Err(LogError::Foreign(format!(
            "the log directory {} is in use by {}; stop it, or change the 'log.dirs' property",
            path.display(),
            named_in(&mut file)
        )));
    }
    let written =
        file.set_len(0).and_then(|()| file.rewind()).and_then(|()| write!(file, "{}", std::process::id()));
    match written.map_err(LogError::io("cannot write", &lock_path)) {
        // A full disk must not keep a node from starting: it may be the one that makes room.
        Err(error) if !error.is_passing() => Err(error),
        _ => Ok(DirectoryLock { _file: file }),
    }
}

/// Takes away what others may do with a directory that is this node's. Older versions let everybody read it.
pub fn make_private(path: &Path) {
    if let Err(error) = ottla_files::make_private(path) {
        tracing::warn!(%error, "other users on this machine may be able to read this node's files");
    }
}

/// Who a directory belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// Empty: not known yet.
    pub cluster_id: String,
    /// `node.id`.
    pub node_id: i32,
    /// Of this directory.
    pub directory_id: Uuid,
}

/// Reads `meta.properties`; none: the directory is new.
pub fn read_owner(path: &Path) -> Result<Option<Owner>, LogError> {
    let path = path.join(META);
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(LogError::io("cannot read", &path)(error)),
    };
    let damaged = |reason: &str| LogError::corrupt(&path, 0, reason);
    // With two values nobody can tell which one is right.
    let value = |name: &str| {
        let lines =
            text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
        let mut values = lines.filter(|(key, _)| key.trim() == name).map(|(_, value)| value.trim());
        let first = values.next();
        match values.find(|other| Some(*other) != first) {
            Some(_) => Err(damaged(&format!("it contains two different values for {name}"))),
            None => Ok(first),
        }
    };
    let node_id = value("node.id")?
        .or(value("broker.id")?)
        .and_then(|id| id.parse().ok())
        .ok_or_else(|| damaged("node.id is missing or not valid"))?;
    let directory_id = match value("directory.id")? {
        Some(id) => decode_id(id).ok_or_else(|| damaged("directory.id is not valid"))?,
        None => Uuid::nil(),
    };
    let cluster_id = value("cluster.id")?.unwrap_or_default().to_owned();
    Ok(Some(Owner { cluster_id, node_id, directory_id }))
}

/// Writes `meta.properties`, durably.
pub fn write_owner(path: &Path, owner: &Owner) -> Result<(), LogError> {
    let text = format!(
        "version=1\ncluster.id={}\nnode.id={}\ndirectory.id={}\n",
        owner.cluster_id,
        owner.node_id,
        encode_id(owner.directory_id)
    );
    fs::replace(&path.join(META), text.as_bytes(), Durability::Synced)
}

fn encode_id(id: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(id.as_bytes())
}

fn decode_id(text: &str) -> Option<Uuid> {
    Uuid::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

/// What a directory's name says it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A partition's log.
    Partition,
    /// On its way to be removed.
    Deleted,
    /// A copy that is being moved here.
    Future,
}

/// A partition's directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundDirectory {
    /// Where.
    pub path: PathBuf,
    /// The topic's name (of a deleted one, as far as it can be told).
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// See the type.
    pub kind: Kind,
}

/// The name of a partition's directory.
pub fn partition_directory_name(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}

/// A name for the copy of a partition that is being moved into this log directory (KIP-113):
/// `topic-partition.<uuid>-future`. When it has caught up, [`crate::Log::rename_directory`] gives it the partition's name.
pub fn future_directory_name(topic: &str, partition: i32) -> String {
    name_with_id(topic, &partition.to_string(), "-future")
}

/// Renames the directory of a replica that nobody knows: `topic-partition.<uuid>-stray`, as Kafka names them. Nothing reads it any
/// more, and nothing removes it. Gives the new name, which needs [`sync_names`].
pub fn set_aside(path: &Path, topic: &str, partition: i32) -> Result<PathBuf, LogError> {
    rename_with_id(path, topic, partition, "-stray")
}

/// Renames the directory of a replica that is to go, and has no open log: `topic-partition.<uuid>-delete`. Gives the new name, for
/// the removal after [`sync_names`]. With an open log: [`crate::Log::rename_for_deletion`].
pub fn rename_for_deletion(path: &Path, topic: &str, partition: i32) -> Result<PathBuf, LogError> {
    rename_with_id(path, topic, partition, "-delete")
}

fn rename_with_id(path: &Path, topic: &str, partition: i32, suffix: &str) -> Result<PathBuf, LogError> {
    let to = path.with_file_name(name_with_id(topic, &partition.to_string(), suffix));
    fs::rename(path, &to)?;
    Ok(to)
}

/// Flushes the names in a log directory, once for any number of replicas that were renamed. Until then, a crash can bring the old names
/// back. So call it before their files are removed, and before another replica takes one of those names.
pub fn sync_names(log_directory: &Path) -> Result<(), LogError> {
    fs::sync_directory(log_directory)
}

/// Whether a partition's directory has a record in it, as far as the sizes of its files tell. Without one it is what a crash has
/// left of a replica that was being made.
pub fn has_records(path: &Path) -> Result<bool, LogError> {
    for entry in std::fs::read_dir(path).map_err(LogError::io("cannot list", path))? {
        let entry = entry.map_err(LogError::io("cannot list", path))?;
        let is_data = entry.file_name().to_str().is_none_or(|name| name.contains(".log"));
        if is_data && entry.metadata().map_err(LogError::io("cannot read", path))?.len() > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A long topic is cut, as Kafka does, for the name to fit into a file system's 255 bytes.
pub(crate) fn name_with_id(topic: &str, partition: &str, suffix: &str) -> String {
    const NAME_BYTES_MAX: usize = 255;
    let suffix = format!("-{partition}.{}{suffix}", Uuid::new_v4().simple());
    let mut end = topic.len().min(NAME_BYTES_MAX.saturating_sub(suffix.len()));
    while !topic.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{suffix}", &topic[..end])
}

/// The name before the id that [`name_with_id`] adds. None: somebody else has given this name, and knows what for.
fn without_id(stem: &str) -> Option<&str> {
    const ID_DIGITS: usize = 32;
    let (name, id) = stem.rsplit_once('.')?;
    (id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(name)
}

/// Every partition's directory in a log directory, and links to such.
pub fn scan(path: &Path) -> Result<Vec<FoundDirectory>, LogError> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(path).map_err(LogError::io("cannot list", path))? {
        let entry = entry.map_err(LogError::io("cannot list", path))?;
        let is_directory =
            |kind: std::fs::FileType| kind.is_dir() || kind.is_symlink() && entry.path().is_dir();
        if !entry.file_type().is_ok_and(is_directory) {
            continue;
        }
        let Some(name) = entry.file_name().to_str().map(str::to_owned) else { continue };
        let (stem, kind) = if let Some(stem) = name.strip_suffix("-delete") {
            (without_id(stem), Kind::Deleted)
        } else if let Some(stem) = name.strip_suffix("-future") {
            (without_id(stem), Kind::Future)
        } else if name.ends_with("-stray") {
            continue;
        } else {
            (Some(name.as_str()), Kind::Partition)
        };
        let Some((topic, partition)) = stem.and_then(|stem| stem.rsplit_once('-')) else { continue };
        // `a-00` is not the directory of `a-0`.
        let number = partition.parse::<i32>().ok().filter(|number| number.to_string() == partition);
        let Some(partition) = number else { continue };
        // Kafka's own metadata log is not a partition of ours.
        if topic == "__cluster_metadata" {
            continue;
        }
        found.push(FoundDirectory { path: entry.path(), topic: topic.to_owned(), partition, kind });
    }
    // As bytes: a comparison of paths takes them apart each time.
    found.sort_unstable_by(|a, b| a.path.as_os_str().cmp(b.path.as_os_str()));
    Ok(found)
}

/// The topic id in a partition's `partition.metadata`.
pub fn read_topic_id(path: &Path) -> Result<Option<Uuid>, LogError> {
    let path = path.join(PARTITION_METADATA);
    match std::fs::read_to_string(&path) {
        Ok(text) => text
            .lines()
            .find_map(|line| line.strip_prefix("topic_id:"))
            .and_then(|id| decode_id(id.trim()))
            .map(Some)
            .ok_or_else(|| LogError::corrupt(&path, 0, "topic_id is missing")),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(LogError::io("cannot read", &path)(error)),
    }
}

/// The latest leader epoch of a partition's directory, by its `leader-epoch-checkpoint`.
pub fn latest_epoch(path: &Path) -> Option<LeaderEpoch> {
    EpochCache::open(&Arc::from(path)).0.latest()
}

/// Where a partition's directory says what topic it is of.
pub(crate) fn topic_id_path(path: &Path) -> PathBuf {
    path.join(PARTITION_METADATA)
}

/// Says in a partition's directory what topic it is of. Durable with the log's first flush.
pub fn write_topic_id(path: &Path, id: Uuid) -> Result<(), LogError> {
    fs::replace(&topic_id_path(path), topic_id_text(id).as_bytes(), Durability::Unsynced)
}

/// The same in a directory that was just created.
pub(crate) fn write_first_topic_id(path: &Path, id: Uuid) -> Result<(), LogError> {
    fs::write_new(&topic_id_path(path), topic_id_text(id).as_bytes())
}

fn topic_id_text(id: Uuid) -> String {
    format!("version: 0\ntopic_id: {}\n", encode_id(id))
}

/// Reads the marker of a clean stop; gives the broker epoch in it.
pub fn read_clean_shutdown(path: &Path) -> Result<Option<BrokerEpoch>, LogError> {
    let marker = path.join(CLEAN_SHUTDOWN);
    let text = match std::fs::read_to_string(&marker) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(LogError::io("cannot read", &marker)(error)),
    };
    // Old markers are empty: a clean stop of an unknown epoch.
    let digits: String = text
        .split_once("\"brokerEpoch\":")
        .map(|(_, rest)| rest.trim_start().chars().take_while(|c| c.is_ascii_digit() || *c == '-').collect())
        .unwrap_or_default();
    Ok(Some(digits.parse().map_or(BrokerEpoch::UNKNOWN, BrokerEpoch)))
}

/// Removes the marker of a clean stop, durably: from now on logs may be written to.
pub fn remove_clean_shutdown(path: &Path) -> Result<(), LogError> {
    fs::remove(&path.join(CLEAN_SHUTDOWN))?;
    fs::sync_directory(path)
}

/// Writes the marker of a clean stop, durably: nothing may be written to the directory's logs after it.
pub fn write_clean_shutdown(path: &Path, broker_epoch: BrokerEpoch) -> Result<(), LogError> {
    let text = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
    fs::replace(&path.join(CLEAN_SHUTDOWN), text.as_bytes(), Durability::Synced)
}

/// Reads a checkpoint of offsets by topic and partition.
pub fn read_checkpoint(path: &Path) -> Result<HashMap<(String, i32), Offset>, LogError> {
    let mut offsets = HashMap::new();
    for line in read_lines(path)? {
        let mut words = line.split_whitespace();
        let entry = (|| Some((words.next()?, words.next()?.parse().ok()?, words.next()?.parse().ok()?)))();
        let (topic, partition, offset) =
            entry.ok_or_else(|| LogError::corrupt(path, 0, format!("'{line}' is not a valid entry")))?;
        offsets.insert((topic.to_owned(), partition), Offset(offset));
    }
    Ok(offsets)
}

/// Replaces a checkpoint of offsets, durably.
pub fn write_checkpoint(path: &Path, offsets: &[(String, i32, Offset)]) -> Result<(), LogError> {
    let lines: Vec<String> =
        offsets.iter().map(|(topic, partition, offset)| format!("{topic} {partition} {offset}")).collect();
    write_lines(path, &lines, Durability::Synced)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_in_use_is_refused_and_its_owner_named() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(user_of(directory.path()), None);
        let held = lock(directory.path()).unwrap();
        let own = format!("process {}", std::process::id());
        assert_eq!(user_of(directory.path()).as_ref(), Some(&own));
        let refusal = lock(directory.path()).unwrap_err().to_string();
        assert!(refusal.contains(&own), "{refusal}");
        drop(held);
        lock(directory.path()).unwrap();
    }

    #[test]
    fn checkpoints_owner_and_marker_come_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(HIGH_WATERMARKS);
        assert!(read_checkpoint(&path).unwrap().is_empty());
        write_checkpoint(&path, &[("a-b".into(), 3, Offset(77)), ("c".into(), 0, Offset(0))]).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "0\n2\na-b 3 77\nc 0 0\n");
        assert_eq!(read_checkpoint(&path).unwrap()[&("a-b".into(), 3)], Offset(77));
        let owner = Owner { cluster_id: "x".into(), node_id: 4, directory_id: Uuid::from_u128(9) };
        write_owner(directory.path(), &owner).unwrap();
        assert_eq!(read_owner(directory.path()).unwrap(), Some(owner));
        let meta = directory.path().join(META);
        let twice = std::fs::read_to_string(&meta).unwrap() + "node.id=5\n";
        std::fs::write(&meta, twice).unwrap();
        assert!(
            read_owner(directory.path()).unwrap_err().to_string().contains("different values for node.id")
        );
        assert_eq!(read_clean_shutdown(directory.path()).unwrap(), None);
        write_clean_shutdown(directory.path(), BrokerEpoch(12)).unwrap();
        assert_eq!(read_clean_shutdown(directory.path()).unwrap(), Some(BrokerEpoch(12)));
        remove_clean_shutdown(directory.path()).unwrap();
        assert_eq!(read_clean_shutdown(directory.path()).unwrap(), None);
    }

    #[test]
    fn only_names_that_a_broker_gives_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let id = "0123456789abcdef0123456789abcdef";
        for name in ["a-0", "a-00", "a-+1", "b-0-delete", "b-0.old-delete", "c-0.old-future", "notes-delete"]
        {
            std::fs::create_dir(root.path().join(name)).unwrap();
        }
        std::fs::create_dir(root.path().join(format!("d.e-3.{id}-delete"))).unwrap();
        std::fs::create_dir(root.path().join(format!("f-4.{id}-future"))).unwrap();
        std::fs::create_dir(root.path().join(format!("g-5.{id}-stray"))).unwrap();
        let found = scan(root.path()).unwrap();
        let found: Vec<_> = found.iter().map(|one| (one.topic.as_str(), one.partition, one.kind)).collect();
        assert_eq!(found, [("a", 0, Kind::Partition), ("d.e", 3, Kind::Deleted), ("f", 4, Kind::Future)]);
    }

    /// Somebody has moved a partition to another disk, and left a link in its place.
    #[test]
    fn a_link_to_a_partition_is_one() {
        let (root, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(other.path(), root.path().join("a-0")).unwrap();
        std::os::unix::fs::symlink("/no/such", root.path().join("a-1")).unwrap();
        let found = scan(root.path()).unwrap();
        assert_eq!(found.iter().map(|one| one.partition).collect::<Vec<_>>(), [0]);
    }
}
