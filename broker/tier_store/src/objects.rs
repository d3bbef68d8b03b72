//! Single requests to the store: read, list, delete.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStoreExt};
use ottla_tier::{CHUNK_BYTES, Folder, Footer, FormatError, ObjectName, Part, TopicFolder, tail_bytes};

use crate::courtesy;
use crate::options::Location;
use crate::store::{Operation, TierStore, on_disk};

/// A read holds one of a few places, so it must not hang for long.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Folders have no time limit of their own, and a shared disk can hang.
const FOLDER_TIMEOUT: Duration = Duration::from_secs(30);
/// One request for so many bytes at the end of an object finds nearly every footer.
const TAIL_GUESS_BYTES: u64 = 16 << 10;
/// Footers that one job reads at the same time.
pub(crate) const READS_AT_ONCE: usize = 16;

/// Why the store has not done something.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The store is down, slow, or refuses this broker.
    #[error("{0}")]
    Store(String),
    /// The store works, and does not have this object.
    #[error("the store has no object {0}")]
    Missing(String),
    /// This cluster may not change the store.
    #[error("cannot change tiered storage: {0}")]
    NotOwner(String),
    /// The bytes are wrong.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// A file of this broker cannot be read or written.
    #[error("cannot use a local file: {0}")]
    Disk(#[from] std::io::Error),
}

impl From<object_store::Error> for StoreError {
    fn from(error: object_store::Error) -> Self {
        Self::Store(error.to_string())
    }
}

/// Only a read can miss an object. For other requests, "not found" is about the bucket.
pub(crate) fn read_error(error: object_store::Error) -> StoreError {
    match error {
        object_store::Error::NotFound { path, .. } => StoreError::Missing(path),
        other => other.into(),
    }
}

pub(crate) fn path_of(folder: &Folder, name: &ObjectName) -> Path {
    Path::from(format!("{folder}/{name}"))
}

/// The object with a part, and the first byte of the part's records in it.
pub(crate) fn place_of(folder: &Folder, part: &Part) -> (Path, u64) {
    match &part.shared {
        Some(place) => (crate::shared::path_of(&folder.topic(), &place.name), place.position),
        None => (path_of(folder, &part.object), 0),
    }
}

pub(crate) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let late = |_| StoreError::Store(format!("no response within {} s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

impl TierStore {
    /// A folder that is gone must not look like an empty store (T6), and an upload must not create it on the wrong disk.
    pub(crate) async fn check_folder(&self) -> Result<(), StoreError> {
        let Location::Folder(path) = &self.options.location else { return Ok(()) };
        let (path, was_claimed) = (path.clone(), self.was_claimed());
        let look = move || {
            let problem = if !path.is_dir() {
                "is gone"
            } else if was_claimed && !["owner", "cluster"].iter().any(|name| path.join(name).is_dir()) {
                // A mount point is a folder even while nothing is mounted there.
                "has lost its content: mount it again. To go on with an empty store, create the folder 'owner' in it"
            } else {
                return Ok(());
            };
            Err(StoreError::Store(format!("the folder {} {problem}", path.display())))
        };
        within(FOLDER_TIMEOUT, on_disk(look)).await
    }

    async fn get_range(&self, path: &Path, range: Range<u64>) -> Result<Bytes, StoreError> {
        let expected_bytes =
            usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(0).min(CHUNK_BYTES);
        let read = async {
            let response = self.client.get_opts(path, GetOptions::new().with_range(Some(range))).await;
            courtesy::receive(response.map_err(read_error)?, expected_bytes).await.map_err(read_error)
        };
        self.send_request(Operation::Get, within(READ_TIMEOUT, read)).await
    }

    /// Reads bytes of a part, counted from its first record.
    pub(crate) async fn get(
        &self,
        folder: &Folder,
        part: &Part,
        range: Range<u64>,
    ) -> Result<Bytes, StoreError> {
        let (path, position) = place_of(folder, part);
        self.get_range(&path, position + range.start..position + range.end).await
    }

    /// A small object, and when it was written in milliseconds since 1970.
    pub(crate) async fn get_whole(&self, path: &Path) -> Result<(Bytes, i64), StoreError> {
        let read = async {
            let found = self.client.get(path).await.map_err(read_error)?;
            let written_ms = found.meta.last_modified.timestamp_millis();
            Ok((found.bytes().await.map_err(read_error)?, written_ms))
        };
        self.send_request(Operation::Get, within(READ_TIMEOUT, read)).await
    }

    /// The footer and the trailer of an object of this size.
    pub(crate) async fn get_tail(&self, path: &Path, size: u64) -> Result<Bytes, StoreError> {
        let last = |bytes: u64| self.get_range(path, size.saturating_sub(bytes)..size);
        let end = if size == 0 { Bytes::new() } else { last(TAIL_GUESS_BYTES).await? };
        let length = tail_bytes(&end)?;
        match end.len().checked_sub(length) {
            Some(before) => Ok(end.slice(before..)),
            None => last(length as u64).await,
        }
    }

    /// `None` for an object that is damaged, or was deleted after it was listed.
    pub(crate) fn unless_unusable<T>(
        &self,
        path: &Path,
        read: Result<T, StoreError>,
    ) -> Result<Option<T>, StoreError> {
        match read {
            Err(StoreError::Missing(_)) => Ok(None),
            Err(StoreError::Format(error)) => {
                self.counters.unreadable_objects.add(1);
                tracing::error!(object = %path, %error, "cannot use an object in tiered storage");
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    /// Checks that this broker sees the object of a part.
    pub async fn check(&self, folder: &Folder, part: &Part) -> Result<(), StoreError> {
        let (path, position) = place_of(folder, part);
        let look = async { self.client.head(&path).await.map_err(read_error) };
        let found = self.request(Operation::Get, within(READ_TIMEOUT, look)).await?;
        let end = position + part.record_bytes + part.tail_bytes;
        if found.size == end || (found.size > end && part.shared.is_some()) {
            return Ok(());
        }
        Err(FormatError::Damaged(format!("{path} has the wrong size")).into())
    }

    /// The own objects of all partitions of a topic, by partition.
    pub async fn list_topic(
        &self,
        topic: &TopicFolder,
    ) -> Result<BTreeMap<i32, Vec<ObjectName>>, StoreError> {
        let add = |mut found: BTreeMap<i32, Vec<ObjectName>>, object: object_store::ObjectMeta| {
            let mut parts = object.location.as_ref().rsplit('/');
            let (name, partition) =
                (parts.next().and_then(ObjectName::parse), parts.next().and_then(|text| text.parse().ok()));
            if let Some((name, partition)) = name.zip(partition) {
                found.entry(partition).or_default().push(name);
            }
            future::ok(found)
        };
        let found = self.client.list(Some(&Path::from(topic.to_string()))).try_fold(BTreeMap::new(), add);
        self.request(Operation::List, async { Ok(found.await?) }).await
    }

    /// The objects of a partition that begin before an offset, with their sizes.
    pub async fn list(&self, folder: &Folder, before: i64) -> Result<Vec<(ObjectName, u64)>, StoreError> {
        // Buckets list by name, so its later pages are not needed.
        let is_sorted = matches!(self.options.location, Location::Bucket { .. });
        let found = self
            .client
            .list(Some(&Path::from(folder.to_string())))
            .try_filter_map(|object| {
                let name = object.location.filename().and_then(ObjectName::parse);
                future::ok(name.map(|name| (name, object.size)))
            })
            .try_take_while(move |(name, _)| future::ok(!is_sorted || name.first_offset < before))
            .try_filter(move |(name, _)| future::ready(name.first_offset < before));
        self.request(Operation::List, async { Ok(found.try_collect().await?) }).await
    }

    /// Reads from listed objects what a tier index would say about them (T11). It leaves out damaged ones.
    pub async fn describe(
        &self,
        folder: &Folder,
        found: Vec<(ObjectName, u64)>,
    ) -> Result<Vec<Part>, StoreError> {
        let describe = |(name, size): (ObjectName, u64)| async move {
            let path = path_of(folder, &name);
            let tail = self.get_tail(&path, size).await;
            self.unless_unusable(
                &path,
                tail.and_then(|tail| Ok(Footer::from_tail(&tail, &name)?.part(name, tail.len()))),
            )
        };
        stream::iter(found)
            .map(describe)
            .buffer_unordered(READS_AT_ONCE)
            .try_filter_map(future::ok)
            .try_collect()
            .await
    }

    /// Deletes the objects of a partition that are wholly before a log start, including those of earlier leaders. Returns how many.
    pub async fn delete_below(&self, folder: &Folder, log_start_offset: i64) -> Result<usize, StoreError> {
        let found = self.list(folder, log_start_offset).await?;
        let expired = found.iter().filter(|(name, _)| name.is_below(log_start_offset));
        self.delete(expired.map(|(name, _)| path_of(folder, name)).collect()).await
    }

    /// Deletes objects that no replica lists. Returns how many.
    pub async fn discard(&self, folder: &Folder, names: &[ObjectName]) -> Result<usize, StoreError> {
        self.delete(names.iter().map(|name| path_of(folder, name)).collect()).await
    }

    pub(crate) async fn delete(&self, paths: Vec<Path>) -> Result<usize, StoreError> {
        let count = paths.len();
        if count > 0 {
            self.delete_all(stream::iter(paths).map(Ok).boxed()).await?;
        }
        Ok(count)
    }

    async fn delete_all(
        &self,
        paths: stream::BoxStream<'static, object_store::Result<Path>>,
    ) -> Result<(), StoreError> {
        let deletion = async {
            let mut deleted = self.client.delete_stream(paths);
            while let Some(result) = deleted.next().await {
                match result {
                    // An earlier leader was faster.
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(())
        };
        self.request(Operation::Delete, deletion).await
    }

    /// Deletes all objects of a topic (`<topic id>`) or of one of its generations (`<topic id>/<generation>`).
    pub async fn delete_prefix(&self, prefix: &str) -> Result<(), StoreError> {
        let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !prefix.split('/').all(is_digits) {
            return Err(FormatError::Damaged(format!("'{prefix}' is not the folder of a topic")).into());
        }
        let Location::Folder(root) = &self.options.location else {
            let found = self.client.list(Some(&Path::from(prefix)));
            return self.delete_all(found.map_ok(|object| object.location).boxed()).await;
        };
        // This also removes the directories, and the files of uploads that a crash has interrupted.
        let path = root.join(prefix);
        let removal = on_disk(move || match std::fs::remove_dir_all(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(StoreError::Store(format!("cannot delete {}: {error}", path.display())))
            }
            _ => Ok(()),
        });
        self.request(Operation::Delete, removal).await
    }
}
