//! The store of a broker, and the parts that make it up.

use std::sync::Arc;
use std::time::Duration;

use ottla_link::Throttle;
use tokio::runtime::Handle;

use crate::bucket::Bucket;
use crate::cache::Cache;
use crate::counters::TierCounters;
use crate::notes::ClusterNotes;
use crate::options::{OptionsError, TierOptions};
use crate::owner::Ownership;
use crate::shared::SharedCache;
use crate::threads::Threads;
use crate::upload::Uploader;

/// Lists, checks and deletes objects. Its parts upload, read, and keep the notes.
pub struct TierStore {
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) shared: SharedCache,
    threads: Arc<Threads>,
    cache: Arc<Cache>,
    uploader: Uploader,
    /// `remote.log.manager.copy.max.bytes.per.second`.
    pub copy_throttle: Arc<Throttle>,
    /// `remote.log.manager.fetch.max.bytes.per.second`.
    pub fetch_throttle: Arc<Throttle>,
    /// What is counted.
    pub counters: Arc<TierCounters>,
}

impl std::fmt::Debug for TierStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.url())
    }
}

impl TierStore {
    /// Starts the threads. This changes no file and sends no request.
    pub fn open(options: TierOptions) -> Result<Arc<Self>, OptionsError> {
        let bucket = Arc::new(Bucket::open(options)?);
        let threads = Arc::new(Threads::start()?);
        let ownership = Arc::new(Ownership::new(Arc::clone(&bucket)));
        let (copy_throttle, fetch_throttle) = (Arc::default(), Arc::default());
        Ok(Arc::new(Self {
            cache: Arc::new(Cache::new(
                Arc::clone(&bucket),
                Arc::clone(&threads),
                Arc::clone(&fetch_throttle),
            )),
            uploader: Uploader::new(Arc::clone(&bucket), Arc::clone(&ownership), Arc::clone(&copy_throttle)),
            counters: Arc::clone(&bucket.counters),
            shared: SharedCache::default(),
            bucket,
            ownership,
            threads,
            copy_throttle,
            fetch_throttle,
        }))
    }

    /// The store's own threads. Run everything there that waits for the store.
    pub fn threads(&self) -> &Handle {
        self.threads.handle()
    }

    /// Reads records.
    pub fn cache(&self) -> &Arc<Cache> {
        &self.cache
    }

    /// Writes records.
    pub fn uploader(&self) -> &Uploader {
        &self.uploader
    }

    /// Knows which cluster may change the store.
    pub fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// Writes and reads what clusters note about themselves.
    pub fn notes(&self) -> ClusterNotes<'_> {
        ClusterNotes { bucket: &self.bucket, ownership: &self.ownership }
    }

    /// `ottla.tier.url`.
    pub fn url(&self) -> &str {
        &self.bucket.options.url
    }

    /// Whether this cluster only reads the store of another one.
    pub fn is_read_only(&self) -> bool {
        self.bucket.options.is_read_only
    }

    /// False if the last request has failed.
    pub fn is_up(&self) -> bool {
        self.down_for().is_none()
    }

    /// For how long the current outage has lasted. All requests of one kind fail during an outage.
    pub fn down_for(&self) -> Option<Duration> {
        self.bucket.down_for()
    }
}
