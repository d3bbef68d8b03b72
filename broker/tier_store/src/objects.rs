//! Single requests to the store: read, list, delete.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use ottla_tier::{Folder, Footer, FormatError, ObjectName, Part, TRAILER_BYTES, tail_bytes};

use crate::options::Location;
use crate::store::{Operation, TierStore, on_disk};

/// A read holds one of a few places, so it must not hang for long.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Folders have no time limit of their own, and a shared disk can hang.
const FOLDER_TIMEOUT: Duration = Duration::from_secs(30);

/// Why the store has not done something.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The store is down, slow, or refuses this broker.
    #[error("{0}")]
    Store(String),
    /// The store works, and does not have this object.
    #[error("the store has no object {0}")]
    Missing(String),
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
fn read_error(error: object_store::Error) -> StoreError {
    match error {
        object_store::Error::NotFound { path, .. } => StoreError::Missing(path),
        other => other.into(),
    }
}

pub(crate) fn path_of(folder: &Folder, name: &ObjectName) -> Path {
    Path::from(format!("{folder}/{name}"))
}

async fn within<T>(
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
        let path = path.clone();
        let gone =
            |path: &std::path::Path| StoreError::Store(format!("the folder {} is gone", path.display()));
        within(FOLDER_TIMEOUT, on_disk(move || if path.is_dir() { Ok(()) } else { Err(gone(&path)) })).await
    }

    pub(crate) async fn get(
        &self,
        folder: &Folder,
        name: &ObjectName,
        range: Range<u64>,
    ) -> Result<Bytes, StoreError> {
        let path = path_of(folder, name);
        let read = async { self.client.get_range(&path, range).await.map_err(read_error) };
        self.request(Operation::Get, within(READ_TIMEOUT, read)).await
    }

    /// Checks that this broker sees the object of a part.
    pub async fn check(&self, folder: &Folder, part: &Part) -> Result<(), StoreError> {
        let path = path_of(folder, &part.object);
        let look = async { self.client.head(&path).await.map_err(read_error) };
        let found = self.request(Operation::Get, within(READ_TIMEOUT, look)).await?;
        if found.size == part.record_bytes + part.tail_bytes {
            return Ok(());
        }
        Err(FormatError::Damaged(format!("{path} has the wrong size")).into())
    }

    /// The objects of a partition that begin before an offset, with their sizes.
    pub async fn list(&self, folder: &Folder, before: i64) -> Result<Vec<(ObjectName, u64)>, StoreError> {
        // S3 lists by name, so its later pages are not needed.
        let is_sorted = matches!(self.options.location, Location::S3 { .. });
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

    /// Reads from the objects themselves what a tier index would say about those that are wanted (T11). It leaves out damaged ones.
    pub async fn survey(
        &self,
        folder: &Folder,
        before: i64,
        is_wanted: impl Fn(&ObjectName) -> bool,
    ) -> Result<Vec<Part>, StoreError> {
        let mut parts = Vec::new();
        for (name, size) in self.list(folder, before).await? {
            if !is_wanted(&name) {
                continue;
            }
            match self.describe(folder, name, size).await {
                Ok(part) => parts.push(part),
                Err(error @ (StoreError::Missing(_) | StoreError::Format(_))) => {
                    self.counters.unreadable_objects.add(1);
                    tracing::error!(%folder, object = %name, %error, "cannot use an object in tiered storage");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(parts)
    }

    async fn describe(&self, folder: &Folder, name: ObjectName, size: u64) -> Result<Part, StoreError> {
        let last = |bytes: usize| size.saturating_sub(bytes as u64)..size;
        let trailer =
            if size == 0 { Bytes::new() } else { self.get(folder, &name, last(TRAILER_BYTES)).await? };
        let tail = self.get(folder, &name, last(tail_bytes(&trailer)?)).await?;
        Ok(Footer::from_tail(&tail, &name)?.part(name, tail.len()))
    }

    /// Deletes the objects of a partition that are wholly before a log start, whoever has uploaded them. Returns how many.
    pub async fn delete_below(&self, folder: &Folder, log_start_offset: i64) -> Result<usize, StoreError> {
        let found = self.list(folder, log_start_offset).await?;
        let expired = found.iter().filter(|(name, _)| name.is_below(log_start_offset));
        self.delete(expired.map(|(name, _)| path_of(folder, name)).collect()).await
    }

    /// Deletes an object that no replica lists.
    pub async fn discard(&self, folder: &Folder, name: &ObjectName) -> Result<(), StoreError> {
        self.delete(vec![path_of(folder, name)]).await.map(drop)
    }

    async fn delete(&self, paths: Vec<Path>) -> Result<usize, StoreError> {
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
