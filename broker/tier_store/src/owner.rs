//! Only one cluster changes a store (T12). Two would delete each other's objects.
//!
//! The object `owner/<generation>` names a cluster, and the highest generation counts. The first cluster creates generation 1, and
//! `ottla tier recover` the next one. A broker checks before each deletion, and once a minute while it uploads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{TryStreamExt, future};
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutMode};
use parking_lot::Mutex;

use crate::bucket::{Bucket, READ_TIMEOUT, StoreError, read_error, within};
use crate::counters::Operation;
use crate::notes::catalog;

const FOLDER: &str = "owner";
/// A replaced cluster can upload for so long. Nobody lists those objects.
const UPLOAD_TRUST: Duration = Duration::from_secs(60);
/// A cluster that does not own the store notices after this time that it has recovered it.
const REFUSAL_TRUST: Duration = Duration::from_secs(5);

/// The cluster that may change the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// Counts the owners, from 1.
    pub generation: u32,
    /// Its cluster id.
    pub cluster_id: String,
}

/// Which cluster owns the store, as far as this broker knows.
pub struct Ownership {
    bucket: Arc<Bucket>,
    /// This cluster, with the last generation whose recovery it has finished, or 1. `None` until the metadata is loaded.
    own: Mutex<Option<Owner>>,
    /// What the store said, and when it was asked.
    seen: Mutex<Option<(Owner, Instant)>>,
}

fn path_of(generation: u32) -> Path {
    Path::from(format!("{FOLDER}/{generation:010}"))
}

impl Ownership {
    pub(crate) fn new(bucket: Arc<Bucket>) -> Self {
        Self { bucket, own: Mutex::default(), seen: Mutex::default() }
    }

    /// Says which cluster this broker belongs to, and in which generation that has begun.
    pub fn set_cluster(&self, own: Owner) {
        *self.own.lock() = Some(own);
    }

    /// Says that this cluster has owned the store, perhaps before this broker started.
    pub fn set_claimed(&self) {
        self.bucket.set_claimed();
    }

    /// Whether this broker knows that its cluster has owned the store.
    pub fn was_claimed(&self) -> bool {
        self.bucket.was_claimed()
    }

    fn own(&self) -> Result<Owner, StoreError> {
        if self.bucket.options.is_read_only {
            return Err(StoreError::NotOwner("this cluster only reads it (ottla.tier.read.only)".to_owned()));
        }
        self.own
            .lock()
            .clone()
            .ok_or_else(|| StoreError::NotOwner("the metadata is not loaded yet".to_owned()))
    }

    /// The other cluster that owned the store when this broker last wanted to change it.
    pub fn foreign_owner(&self) -> Option<Owner> {
        let own = self.own().ok()?;
        let seen = self.seen.lock();
        seen.as_ref().map(|(owner, _)| owner).filter(|owner| owner.cluster_id != own.cluster_id).cloned()
    }

    /// Whether this cluster has taken over the store, and `ottla tier recover` has not finished.
    pub fn is_recovering(&self) -> bool {
        let Ok(own) = self.own() else { return false };
        self.seen
            .lock()
            .as_ref()
            .is_some_and(|(owner, _)| owner.cluster_id == own.cluster_id && owner.generation > own.generation)
    }

    /// Asks the store. `None`: nobody has used it yet.
    pub async fn owner(&self) -> Result<Option<Owner>, StoreError> {
        let generations = self.bucket.client.list(Some(&Path::from(FOLDER))).try_filter_map(|object| {
            future::ok(object.location.filename().and_then(|name| name.parse::<u32>().ok()))
        });
        let highest = generations.try_fold(0, |highest, generation| future::ok(highest.max(generation)));
        let generation =
            self.bucket.request(Operation::List, within(READ_TIMEOUT, async { Ok(highest.await?) })).await?;
        if generation == 0 {
            return self.owner_by_catalog().await;
        }
        let (bytes, _) = self.bucket.get_whole(&path_of(generation)).await?;
        Ok(Some(Owner { generation, cluster_id: String::from_utf8_lossy(&bytes).trim().to_owned() }))
    }

    /// For a store that was copied without `owner/`. A new cluster would replace the only catalog with its own, empty one.
    async fn owner_by_catalog(&self) -> Result<Option<Owner>, StoreError> {
        let list = async { Ok(self.bucket.client.list_with_delimiter(Some(&Path::from("cluster"))).await?) };
        let folders = self.bucket.request(Operation::List, within(READ_TIMEOUT, list)).await?.common_prefixes;
        let generations = folders.iter().filter_map(|folder| folder.filename()?.parse().ok());
        let Some(generation) = generations.max() else { return Ok(None) };
        Ok(catalog(&self.bucket, generation)
            .await?
            .map(|catalog| Owner { generation, cluster_id: catalog.cluster_id }))
    }

    /// Makes this cluster the owner in a generation, unless another one is faster. Returns the owner.
    pub async fn claim(&self, generation: u32) -> Result<Owner, StoreError> {
        let (path, content) = (path_of(generation), Bytes::from(self.own()?.cluster_id + "\n"));
        let create = async {
            match self.bucket.client.put_opts(&path, content.clone().into(), PutMode::Create.into()).await {
                Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
                // Somebody has said that this store has no conditional requests.
                Err(object_store::Error::NotImplemented { .. }) => {
                    Ok(self.bucket.client.put(&path, content.into()).await.map(drop)?)
                }
                Err(error) => Err(error.into()),
            }
        };
        self.bucket.request(Operation::Put, within(READ_TIMEOUT, create)).await?;
        // S3 also refuses while a rival's request runs, and that one can fail.
        let asked = Instant::now();
        let owner =
            self.owner().await?.ok_or_else(|| StoreError::Store(format!("{path} was not created")))?;
        self.note_owner(&owner, asked);
        Ok(owner)
    }

    fn note_owner(&self, owner: &Owner, asked: Instant) {
        let was_foreign = self.foreign_owner().is_some();
        *self.seen.lock() = Some((owner.clone(), asked));
        if self.own().is_ok_and(|own| own.cluster_id == owner.cluster_id) {
            self.set_claimed();
        }
        if self.foreign_owner().is_some() && !was_foreign {
            tracing::error!(
                url = self.bucket.options.url,
                cluster = owner.cluster_id,
                "tiered storage belongs to another cluster, so this \
                one uploads and deletes nothing. Use another ottla.tier.url, or take that cluster's place with 'ottla tier recover'"
            );
        }
    }

    /// The generation in which this cluster owns the store, if it may send such a request.
    pub(crate) async fn permit(&self, operation: Operation) -> Result<u32, StoreError> {
        let (own, asked) = (self.own()?, Instant::now());
        let is_own = |owner: &Owner| owner.cluster_id == own.cluster_id;
        let seen = self.seen.lock().clone();
        let owner = match seen {
            // A higher generation of its own means that this cluster has just finished a recovery.
            Some((owner, at))
                if !is_own(&owner) && own.generation <= owner.generation && at.elapsed() < REFUSAL_TRUST =>
            {
                owner
            }
            Some((owner, at))
                if is_own(&owner) && operation == Operation::Put && at.elapsed() < UPLOAD_TRUST =>
            {
                owner
            }
            seen => {
                let owner = match seen {
                    Some((owner, _))
                        if is_own(&owner) && !self.has_generation(owner.generation + 1).await? =>
                    {
                        owner
                    }
                    _ => match self.owner().await? {
                        Some(owner) => owner,
                        None => self.claim(own.generation).await?,
                    },
                };
                self.note_owner(&owner, asked);
                owner
            }
        };
        if is_own(&owner) {
            return Ok(owner.generation);
        }
        Err(StoreError::NotOwner(format!("it belongs to cluster {}", owner.cluster_id)))
    }

    /// Runs a request that writes or deletes objects, if this cluster is the owner.
    pub(crate) async fn change<T>(
        &self,
        operation: Operation,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        self.permit(operation).await?;
        self.bucket.request(operation, request).await
    }

    async fn has_generation(&self, generation: u32) -> Result<bool, StoreError> {
        let look = async {
            match self.bucket.client.head(&path_of(generation)).await.map_err(read_error) {
                Err(StoreError::Missing(_)) => Ok(false),
                found => found.map(|_| true),
            }
        };
        self.bucket.request(Operation::Get, within(READ_TIMEOUT, look)).await
    }

    /// The generation whose notes this cluster writes. It writes none during its recovery, because they would hide the complete ones.
    pub async fn notes_generation(&self) -> Result<u32, StoreError> {
        let generation = self.permit(Operation::Put).await?;
        if generation > self.own()?.generation {
            return Err(StoreError::NotOwner("the recovery has not finished".to_owned()));
        }
        Ok(generation)
    }
}
