//! Reads and deletes shared objects ([`ottla_tier::Directory`]).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use futures_util::{StreamExt, TryStreamExt, future, stream};
use object_store::path::Path;
use ottla_tier::{
    Directory, FormatError, Lru, ObjectName, Part, SharedName, SliceEntry, TopicFolder, unseal,
};
use parking_lot::Mutex;

use crate::bucket::StoreError;
use crate::counters::Operation;
use crate::objects::READS_AT_ONCE;
use crate::store::TierStore;

/// Memory for the directories of shared objects.
const DIRECTORY_BYTES_MAX: u64 = 32 << 20;
/// Topics whose slices are remembered. Partitions ask for them one after the other, topic by topic.
const TOPICS_MAX: usize = 4;
/// Slices are spent in about the order in which they were written. So a quick sweep stops after so many objects in a row that are needed.
const NEEDED_IN_A_ROW_MAX: usize = 8;

/// By partition.
pub type Slices = BTreeMap<i32, Vec<Part>>;

/// The slices of a topic, and when we began to list them. The task that lists them holds the lock, so the others wait and use its result.
type Listing = Arc<tokio::sync::Mutex<Option<(Instant, Arc<Slices>)>>>;

pub(crate) struct SharedCache {
    directories: Mutex<Lru<(TopicFolder, SharedName), Arc<Directory>>>,
    /// Begins with the topic that was asked for last.
    topics: Mutex<VecDeque<(TopicFolder, Listing)>>,
}

impl Default for SharedCache {
    fn default() -> Self {
        Self { directories: Mutex::new(Lru::new(DIRECTORY_BYTES_MAX)), topics: Mutex::default() }
    }
}

impl SharedCache {
    pub(crate) fn listing(&self, topic: TopicFolder) -> Listing {
        let mut topics = self.topics.lock();
        let known = topics.iter().position(|(known, _)| *known == topic).and_then(|at| topics.remove(at));
        let listing = known.map(|(_, listing)| listing).unwrap_or_default();
        topics.truncate(TOPICS_MAX - 1);
        topics.push_front((topic, Arc::clone(&listing)));
        listing
    }
}

/// The result of [`TierStore::sweep`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Swept {
    /// Shared objects that the store had.
    pub objects: usize,
    /// Those that nobody needs.
    pub spent_objects: usize,
    /// Their bytes.
    pub spent_bytes: u64,
}

/// How much a sweep does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sweep {
    /// Deletes among the oldest objects.
    Quick,
    /// Deletes among all.
    Thorough,
    /// Only counts.
    DryRun,
}

pub(crate) fn path_of(topic: &TopicFolder, name: &SharedName) -> Path {
    Path::from(format!("{topic}/shared/{name}"))
}

impl TierStore {
    /// The shared objects of a topic with their sizes, sorted.
    pub async fn list_shared(&self, topic: &TopicFolder) -> Result<Vec<(SharedName, u64)>, StoreError> {
        let found =
            self.bucket.client.list(Some(&Path::from(format!("{topic}/shared")))).try_filter_map(|object| {
                future::ok(
                    object.location.filename().and_then(SharedName::parse).map(|name| (name, object.size)),
                )
            });
        let mut found: Vec<_> =
            self.bucket.request(Operation::List, async { Ok(found.try_collect().await?) }).await?;
        found.sort_unstable();
        Ok(found)
    }

    /// `None`: the object is damaged, or has just been deleted.
    async fn directory(
        &self,
        topic: TopicFolder,
        (name, size): (SharedName, u64),
    ) -> Result<Option<Arc<Directory>>, StoreError> {
        if let Some(known) = self.shared.directories.lock().get(&(topic, name)) {
            return Ok(Some(Arc::clone(known)));
        }
        let path = path_of(&topic, &name);
        let read = self.bucket.get_tail(&path, size).await.and_then(|tail| {
            let (directory, slice_bytes) = unseal::<Directory>(&tail)?;
            let is_here = |slice: &SliceEntry| slice.part.shared.is_some_and(|place| place.name == name);
            if slice_bytes + tail.len() as u64 == size && directory.slices.iter().all(is_here) {
                return Ok(Arc::new(directory));
            }
            Err(FormatError::Damaged("the directory belongs to another object".to_owned()).into())
        });
        let directory = self.bucket.unless_unusable(&path, read)?;
        if let Some(directory) = &directory {
            let weight = size_of_val(&*directory.slices) as u64 + 200;
            self.shared.directories.lock().insert((topic, name), Arc::clone(directory), weight);
        }
        Ok(directory)
    }

    /// All slices of a topic, according to a listing that began at `not_before` or later.
    pub async fn slices(&self, topic: TopicFolder, not_before: Instant) -> Result<Arc<Slices>, StoreError> {
        let listing = self.shared.listing(topic);
        let mut listed = listing.lock().await;
        if let Some((_, known)) = listed.as_ref().filter(|(began, _)| *began >= not_before) {
            return Ok(Arc::clone(known));
        }
        let (began, mut slices) = (Instant::now(), Slices::new());
        let found = stream::iter(self.list_shared(&topic).await?);
        let mut directories =
            found.map(|object| self.directory(topic, object)).buffer_unordered(READS_AT_ONCE);
        while let Some(directory) = directories.try_next().await? {
            for slice in directory.iter().flat_map(|directory| &directory.slices) {
                slices.entry(slice.partition).or_default().push(slice.part);
            }
        }
        let slices = Arc::new(slices);
        *listed = Some((began, Arc::clone(&slices)));
        Ok(slices)
    }

    /// Deletes the shared objects of a topic whose slices are all spent. One that cannot be read stays.
    pub async fn sweep(
        &self,
        topic: TopicFolder,
        sweep: Sweep,
        is_spent: impl Fn(i32, &ObjectName) -> bool,
    ) -> Result<Swept, StoreError> {
        let found = self.list_shared(&topic).await?;
        let (mut swept, mut paths) = (Swept { objects: found.len(), ..Swept::default() }, Vec::new());
        for of_owner in found.chunk_by(|(one, _), (other, _)| one.owner_generation == other.owner_generation)
        {
            let mut needed_in_a_row = 0;
            for &(name, size) in of_owner {
                if sweep == Sweep::Quick && needed_in_a_row == NEEDED_IN_A_ROW_MAX {
                    break;
                }
                let directory = self.directory(topic, (name, size)).await?;
                needed_in_a_row += 1;
                if directory.is_some_and(|found| {
                    found.slices.iter().all(|slice| is_spent(slice.partition, &slice.part.object))
                }) {
                    needed_in_a_row = 0;
                    swept.spent_bytes += size;
                    paths.push(path_of(&topic, &name));
                }
            }
        }
        swept.spent_objects = if sweep == Sweep::DryRun { paths.len() } else { self.delete(paths).await? };
        Ok(swept)
    }
}
