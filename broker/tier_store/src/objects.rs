//! The objects of partitions: finds, checks and deletes them.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, future, stream};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use ottla_tier::{Folder, Footer, FormatError, ObjectName, Part, TopicFolder};

use crate::bucket::{READ_TIMEOUT, StoreError, read_error, within};
use crate::counters::Operation;
use crate::options::Location;
use crate::store::TierStore;
use crate::threads::on_disk;

/// Footers that one job reads at the same time.
pub(crate) const READS_AT_ONCE: usize = 16;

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

impl TierStore {
    /// Checks that this broker sees the object of a part.
    pub async fn check(&self, folder: &Folder, part: &Part) -> Result<(), StoreError> {
        let (path, position) = place_of(folder, part);
        let look = async { self.bucket.client.head(&path).await.map_err(read_error) };
        let found = self.bucket.request(Operation::Get, within(READ_TIMEOUT, look)).await?;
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
        let found =
            self.bucket.client.list(Some(&Path::from(topic.to_string()))).try_fold(BTreeMap::new(), add);
        self.bucket.request(Operation::List, async { Ok(found.await?) }).await
    }

    /// The objects of a partition that begin before an offset, with their sizes.
    pub async fn list(&self, folder: &Folder, before: i64) -> Result<Vec<(ObjectName, u64)>, StoreError> {
        // Buckets list by name, so its later pages are not needed.
        let is_sorted = matches!(self.bucket.options.location, Location::Bucket { .. });
        let found = self
            .bucket
            .client
            .list(Some(&Path::from(folder.to_string())))
            .try_filter_map(|object| {
                let name = object.location.filename().and_then(ObjectName::parse);
                future::ok(name.map(|name| (name, object.size)))
            })
            .try_take_while(move |(name, _)| future::ok(!is_sorted || name.first_offset < before))
            .try_filter(move |(name, _)| future::ready(name.first_offset < before));
        self.bucket.request(Operation::List, async { Ok(found.try_collect().await?) }).await
    }

    /// Reads from listed objects what a tier index would say about them (T11). It leaves out damaged ones.
    pub async fn describe(
        &self,
        folder: &Folder,
        found: Vec<(ObjectName, u64)>,
    ) -> Result<Vec<Part>, StoreError> {
        let describe = |(name, size): (ObjectName, u64)| async move {
            let path = path_of(folder, &name);
            let tail = self.bucket.get_tail(&path, size).await;
            self.bucket.unless_unusable(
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
            let mut deleted = self.bucket.client.delete_stream(paths);
            while let Some(result) = deleted.next().await {
                match result {
                    // An earlier leader was faster.
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(())
        };
        self.ownership.change(Operation::Delete, deletion).await
    }

    /// Deletes all objects of a topic (`<topic id>`) or of one of its generations (`<topic id>/<generation>`).
    pub async fn delete_prefix(&self, prefix: &str) -> Result<(), StoreError> {
        let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !prefix.split('/').all(is_digits) {
            return Err(FormatError::Damaged(format!("'{prefix}' is not the folder of a topic")).into());
        }
        let Location::Folder(root) = &self.bucket.options.location else {
            let found = self.bucket.client.list(Some(&Path::from(prefix)));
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
        self.ownership.change(Operation::Delete, removal).await
    }
}
