//! Reads Kafka's metadata log from its files: the newest snapshot, then the segments after it. It writes nothing.
//!
//! If the last batch is incomplete, it was never synced as a whole and so never committed, and Kafka would truncate the log there
//! too. Because this is not certain, it counts as a doubt. After any other damage, nothing in the log is trusted.

use std::fs::File;
use std::io::{BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use crate::node_config::NodeConfig;
use bytes::Bytes;
use ottla_metadata::kafka::{KafkaLog, KafkaLogError, KafkaLogReader};
use ottla_wire::records::{Batch, BatchHeader, HEADER_BYTES};
use serde::Deserialize;

/// The log's directory, beside partitions.
const DIRECTORY: &str = "__cluster_metadata-0";
/// Kafka's own batches of metadata have up to 8 MiB; a length that is larger is damage.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// What was read.
#[derive(Debug)]
pub(super) struct MetadataLog {
    pub(super) content: KafkaLog,
    /// Why it may not be everything: a sentence each.
    pub(super) doubts: Vec<String>,
}

/// Why nothing of the log is taken over.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReadError {
    /// There is none.
    Missing(String),
    /// Its content cannot be understood, or not to its end.
    Damaged(String),
    /// The operating system does not let us read it.
    Unreadable(String),
    /// It holds something that is not known here.
    Newer(String),
    /// ZooKeeper still has a part of the metadata.
    Migrating,
}

/// Kafka's metadata log of this node, if there is one.
pub(crate) fn find(config: &NodeConfig) -> Option<PathBuf> {
    let base = config.metadata_dir.parent();
    let bases = base.into_iter().chain(config.log_dirs.iter().map(PathBuf::as_path));
    // One that nobody may look at is there.
    let is_missing =
        |path: &Path| std::fs::metadata(path).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    bases.map(|base| base.join(DIRECTORY)).find(|path| !is_missing(path))
}

pub(super) fn read(config: &NodeConfig) -> Result<MetadataLog, ReadError> {
    let path = find(config).ok_or_else(|| {
        ReadError::Missing(format!("{DIRECTORY} was not found in metadata.log.dir or log.dirs"))
    })?;
    read_directory(&path)
}

pub(super) fn read_directory(directory: &Path) -> Result<MetadataLog, ReadError> {
    let files = Files::list(directory)?;
    let mut reader = KafkaLogReader::default();
    if let Some(((end_offset, last_epoch), path)) = &files.snapshot {
        let mut batches = Batches::open_at(path, 0).map_err(unreadable(path))?;
        while let Some(batch) = batches.next().map_err(|broken| broken.into_error(path))? {
            reader.snapshot_batch(&batch).map_err(|error| refused(path, &error))?;
        }
        reader.end_snapshot(*end_offset, *last_epoch).map_err(|error| refused(path, &error))?;
    }
    let mut doubts = Vec::new();
    let first = files.segments.iter().rposition(|(base, _)| *base <= reader.next_offset()).unwrap_or(0);
    let segments = files.segments.get(first..).unwrap_or_default();
    for (at, (_, path)) in segments.iter().enumerate() {
        let is_last = at + 1 == segments.len();
        let mut batches = Batches::open_at(path, 0).map_err(unreadable(path))?;
        loop {
            match batches.next() {
                Ok(Some(batch)) => reader.log_batch(&batch).map_err(|error| refused(path, &error))?,
                Ok(None) => break,
                Err(broken) if is_last && broken.is_torn => {
                    doubts.push(format!(
                        "Kafka's metadata log ends inside a batch ({}): {}",
                        path.display(),
                        broken.why
                    ));
                    break;
                }
                Err(broken) => return Err(broken.into_error(path)),
            }
        }
    }
    let mut content = reader.finish();
    if content.metadata.uses_zookeeper() {
        return Err(ReadError::Migrating);
    }
    if content.voters.is_none() {
        content.voters = voters(directory);
    }
    Ok(MetadataLog { content, doubts })
}

fn refused(path: &Path, error: &KafkaLogError) -> ReadError {
    let text = format!("{}: {error}", path.display());
    if error.error.is_newer() { ReadError::Newer(text) } else { ReadError::Damaged(text) }
}

fn unreadable(path: &Path) -> impl FnOnce(std::io::Error) -> ReadError {
    move |error| ReadError::Unreadable(format!("{}: {error}", path.display()))
}

/// The files that count.
#[derive(Debug, Default)]
struct Files {
    /// The newest snapshot: the offset at which the log continues, the epoch before it, and its file.
    snapshot: Option<((i64, i32), PathBuf)>,
    /// By their first offset.
    segments: Vec<(i64, PathBuf)>,
}

impl Files {
    fn list(directory: &Path) -> Result<Self, ReadError> {
        let mut snapshots = Vec::new();
        let mut files = Self::default();
        for entry in std::fs::read_dir(directory).map_err(unreadable(directory))? {
            let path = entry.map_err(unreadable(directory))?.path();
            let Some(stem) = path.file_stem().and_then(|stem| stem.to_str()) else { continue };
            // What was not finished, or is on its way out, ends otherwise.
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("log") => files.segments.extend(stem.parse().ok().map(|base: i64| (base, path.clone()))),
                Some("checkpoint") => {
                    let offset_and_epoch =
                        stem.split_once('-').and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
                    snapshots.extend(offset_and_epoch.map(|key: (i64, i32)| (key, path.clone())));
                }
                _ => {}
            }
        }
        files.segments.sort();
        files.snapshot = snapshots.into_iter().max();
        if files.snapshot.is_none() && files.segments.is_empty() {
            return Err(ReadError::Missing(format!("{} is empty", directory.display())));
        }
        Ok(files)
    }
}

/// Why the next batch of a file cannot be had.
#[derive(Debug)]
pub(super) struct Broken {
    why: String,
    /// Nothing complete can follow it.
    is_torn: bool,
}

impl Broken {
    fn into_error(self, path: &Path) -> ReadError {
        ReadError::Damaged(format!("{}: {}", path.display(), self.why))
    }
}

/// The batches of one file, one in memory at a time.
pub(super) struct Batches {
    file: BufReader<File>,
    position: u64,
    size: u64,
}

impl Batches {
    pub(super) fn open_at(path: &Path, position: u64) -> std::io::Result<Self> {
        let mut file = File::open(path)?;
        let size = file.metadata()?.len();
        file.seek(SeekFrom::Start(position))?;
        Ok(Self { file: BufReader::new(file), position, size })
    }

    pub(super) fn next(&mut self) -> Result<Option<Batch>, Broken> {
        let position = self.position;
        let broken = |why: String, is_torn| Broken { why: format!("at byte {position}: {why}"), is_torn };
        let left = self.size.saturating_sub(position);
        if left == 0 {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        self.read(&mut bytes, HEADER_BYTES)?;
        if bytes.len() < HEADER_BYTES {
            return Err(broken(format!("{} bytes are too few for a batch", bytes.len()), true));
        }
        if bytes.iter().all(|byte| *byte == 0) {
            // Room that a file system had given and nobody had written to when the power went.
            let is_torn = self.rest_is_zero()?;
            return Err(broken("found zeros instead of a batch".to_owned(), is_torn));
        }
        let header = BatchHeader::parse(&bytes).map_err(|error| broken(error.to_string(), false))?;
        let length = header.total_length();
        if length > BATCH_BYTES_MAX {
            return Err(broken(format!("a batch has an invalid length: {length}"), false));
        }
        let reaches_end = length as u64 >= left;
        self.read(&mut bytes, length.saturating_sub(HEADER_BYTES))?;
        let batch =
            Batch::parse(&Bytes::from(bytes)).map_err(|error| broken(error.to_string(), reaches_end))?;
        batch.verify_crc().map_err(|error| broken(error.to_string(), reaches_end))?;
        self.position += length as u64;
        Ok(Some(batch))
    }

    /// Reads up to `count` more bytes; memory grows as they come.
    fn read(&mut self, bytes: &mut Vec<u8>, count: usize) -> Result<(), Broken> {
        let read = self.file.by_ref().take(count as u64).read_to_end(bytes);
        read.map(drop).map_err(|error| Broken { why: error.to_string(), is_torn: false })
    }

    fn rest_is_zero(&mut self) -> Result<bool, Broken> {
        let mut piece = Vec::new();
        loop {
            piece.clear();
            self.read(&mut piece, 1 << 16)?;
            if piece.is_empty() {
                return Ok(true);
            }
            if piece.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct QuorumState {
    #[serde(default)]
    current_voters: Vec<Voter>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Voter {
    voter_id: i32,
}

/// Who votes, by the file beside the log: the record that says it may have been given up with an old segment.
fn voters(directory: &Path) -> Option<std::collections::BTreeSet<i32>> {
    let text = std::fs::read(directory.join("quorum-state")).ok()?;
    let state: QuorumState = ottla_json::from_slice(&text).ok()?;
    (!state.current_voters.is_empty())
        .then(|| state.current_voters.iter().map(|voter| voter.voter_id).collect())
}
