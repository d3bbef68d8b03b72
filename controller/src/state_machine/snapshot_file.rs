//! Snapshot files. A file is always replaced as a whole.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | `OTTLASN1` |
//! | 4 | CRC-32C of everything after it, big-endian |
//! | 4 | length of the head, big-endian |
//! | head | JSON: last log id, membership |
//! | body | `SnapshotChunk` messages, each after its length (varint) |

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use ottla_metadata::image::{LogIndex, MetadataImage};
use ottla_metadata::snapshot;
use ottla_proto::controller::SnapshotChunk;
use parking_lot::Mutex;
use prost::Message;

use crate::types::{LogId, Snapshot, SnapshotMeta};

pub(crate) const NAME: &str = "metadata.snapshot";
const MAGIC: &[u8; 8] = b"OTTLASN1";
/// Records of one chunk.
const CHUNK_RECORDS: usize = 1_000;
/// A chunk ends with the record that reaches this size. Brokers refuse messages that are too large, so chunks must stay far below that,
/// however large the records are.
const CHUNK_BYTES: usize = 1 << 20;

fn broken(path: &Path, what: &str) -> io::Error {
    let text = format!(
        "the snapshot {} is damaged ({what}); empty this controller's metadata directory, and the controller will copy \
         the metadata from the other controllers",
        path.display()
    );
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// An image in chunks.
pub(crate) fn chunks(image: &MetadataImage, term: u64) -> impl Iterator<Item = SnapshotChunk> {
    let index = image.index().0;
    let mut records = snapshot::records(image).peekable();
    let mut brokers = Some(snapshot::broker_states(image));
    let mut refused = image.refused().to_proto();
    std::iter::from_fn(move || {
        // The chunk that holds the last records takes the brokers with it; without records there is one chunk all the same.
        brokers.as_ref()?;
        let mut bytes = 0;
        let mut part = Vec::new();
        while part.len() < CHUNK_RECORDS
            && bytes < CHUNK_BYTES
            && let Some(record) = records.next()
        {
            bytes += record.encoded_len();
            part.push(record);
        }
        let last = records.peek().is_none();
        // The epochs come last: every registration that they belong to is then there.
        let broker_epochs = if last { brokers.take().unwrap_or_default() } else { Vec::new() };
        let refused = if last { refused.take() } else { None };
        Some(SnapshotChunk { index, term, records: part, broker_epochs, last, refused })
    })
}

/// The body of an image's snapshot.
pub(crate) fn from_image(image: &MetadataImage, term: u64) -> Bytes {
    let mut body = BytesMut::new();
    for chunk in chunks(image, term) {
        body.extend_from_slice(&chunk.encode_length_delimited_to_vec());
    }
    body.freeze()
}

/// The image of a body.
pub(crate) fn to_image(index: i64, body: &Bytes) -> io::Result<MetadataImage> {
    let mut rest = body.clone();
    let (mut records, mut brokers, mut refused) = (Vec::new(), Vec::new(), None);
    while !rest.is_empty() {
        let chunk = SnapshotChunk::decode_length_delimited(&mut rest).map_err(io::Error::other)?;
        records.extend(chunk.records);
        brokers.extend(chunk.broker_epochs);
        refused = refused.or(chunk.refused);
    }
    let image = MetadataImage::from_records(LogIndex(index), &records, &brokers).map_err(io::Error::other)?;
    Ok(image.with_refused(refused))
}

/// The snapshot of a controller, and the only writer of its file: it may receive one while it writes its own.
#[derive(Debug)]
pub(crate) struct SnapshotFile {
    directory: PathBuf,
    /// The last entry of what the file has.
    newest: Mutex<Option<LogId>>,
}

impl SnapshotFile {
    /// With the snapshot that is there.
    pub(crate) fn open(directory: PathBuf) -> io::Result<(Self, Option<Snapshot>)> {
        let found = read(&directory)?;
        let newest = Mutex::new(found.as_ref().and_then(|snapshot| snapshot.meta.last_log_id));
        Ok((Self { directory, newest }, found))
    }

    /// Replaces the snapshot, durable on return. False: a newer one is there, and stays: the log before it may be gone. Blocks.
    pub(crate) fn replace(&self, meta: &SnapshotMeta, body: &[u8]) -> io::Result<bool> {
        let mut newest = self.newest.lock();
        if *newest > meta.last_log_id {
            return Ok(false);
        }
        let head = serde_json::to_vec(meta)?;
        let length = u32::try_from(head.len()).map_err(io::Error::other)?.to_be_bytes();
        let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        for part in [&length[..], &head, body] {
            digest.update(part);
        }
        let crc = u32::try_from(digest.finalize()).map_err(io::Error::other)?.to_be_bytes();
        ottla_files::replace(&self.directory.join(NAME), &[MAGIC, &crc, &length, &head, body])?;
        *newest = meta.last_log_id;
        Ok(true)
    }

    /// The snapshot, if there is one. Blocks.
    pub(crate) fn read(&self) -> io::Result<Option<Snapshot>> {
        read(&self.directory)
    }
}

/// The snapshot of a directory, if there is one.
pub(crate) fn read(directory: &Path) -> io::Result<Option<Snapshot>> {
    let path = directory.join(NAME);
    let bytes = match fs::read(&path) {
        Ok(bytes) => Bytes::from(bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let number =
        |at: usize| bytes.get(at..at + 4).and_then(|part| part.try_into().ok()).map(u32::from_be_bytes);
    let (Some(crc), Some(length)) = (number(8), number(12)) else {
        return Err(broken(&path, "it is too short"));
    };
    if !bytes.starts_with(MAGIC) {
        return Err(broken(&path, "it has an unknown format"));
    }
    if crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &bytes[12..]) != u64::from(crc) {
        return Err(broken(&path, "its checksum is wrong"));
    }
    let end = 16 + usize::try_from(length).map_err(io::Error::other)?;
    if end > bytes.len() {
        return Err(broken(&path, "it is too short"));
    }
    let meta: SnapshotMeta = serde_json::from_slice(&bytes[16..end])?;
    Ok(Some(Snapshot { meta, snapshot: bytes.slice(end..) }))
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_std::LeaderId;

    use super::*;
    use crate::types::RaftId;

    fn meta(index: u64) -> SnapshotMeta {
        let leader = LeaderId { term: 1, voted_for: RaftId { node_id: 1, incarnation: 7 } };
        let last = LogId::new(openraft::vote::RaftLeaderId::to_committed(&leader), index);
        SnapshotMeta { last_log_id: Some(last), ..Default::default() }
    }

    /// Brokers refuse messages that are too large, and then could not start.
    #[test]
    fn chunks_stay_small_however_large_the_records_are() {
        let records: Vec<_> = (1..=20_u8)
            .map(|number| {
                let name = format!("{number}{}", "x".repeat(300_000));
                let topic = ottla_proto::metadata::TopicRecord { name, topic_id: vec![number; 16].into() };
                ottla_proto::metadata::MetadataRecord {
                    record: Some(ottla_proto::metadata::metadata_record::Record::Topic(topic)),
                }
            })
            .collect();
        let image = MetadataImage::default().apply(ottla_metadata::image::LogIndex(1), &records).unwrap().0;
        let sizes: Vec<_> = chunks(&image, 1).map(|chunk| chunk.encoded_len()).collect();
        assert!(sizes.len() >= 5 && sizes.iter().all(|size| *size < 2 << 20), "{sizes:?}");
        assert_eq!(to_image(1, &from_image(&image, 1)).unwrap().topics().count(), 20);
    }

    #[test]
    fn an_older_snapshot_never_replaces_a_newer_one() {
        let directory = tempfile::tempdir().unwrap();
        let (file, found) = SnapshotFile::open(directory.path().to_owned()).unwrap();
        assert!(found.is_none());
        assert!(file.replace(&meta(5), b"five").unwrap());
        assert!(!file.replace(&meta(3), b"three").unwrap());
        let (file, found) = SnapshotFile::open(directory.path().to_owned()).unwrap();
        assert_eq!(found.unwrap().snapshot, &b"five"[..]);
        assert!(!file.replace(&meta(4), b"four").unwrap() && file.replace(&meta(6), b"six").unwrap());
    }

    /// A controller writes its own snapshots while it receives others.
    #[test]
    fn snapshots_that_come_at_the_same_time_leave_the_newest_whole() {
        let directory = tempfile::tempdir().unwrap();
        let (file, _) = SnapshotFile::open(directory.path().to_owned()).unwrap();
        std::thread::scope(|scope| {
            for first in 0..3 {
                let file = &file;
                scope.spawn(move || {
                    for index in (first..150).step_by(3) {
                        file.replace(&meta(index), &vec![b'x'; usize::try_from(index).unwrap()]).unwrap();
                    }
                });
            }
        });
        let left = file.read().unwrap().unwrap();
        assert_eq!((left.meta, left.snapshot.len()), (meta(149), 149));
    }
}
