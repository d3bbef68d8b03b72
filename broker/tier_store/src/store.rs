//! The store of a broker: its threads, its limits, and what it counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use object_store::ObjectStore;
use ottla_link::log_limit::LogLimit;
use ottla_link::{Counter, Throttle, Times};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Semaphore;

use crate::cache::Cache;
use crate::objects::StoreError;
use crate::options::{OptionsError, TierOptions};
use crate::owner::Ownership;
use crate::shared::SharedCache;
use crate::upload::MEMORY_BYTES_MAX;

/// They sign, encrypt and check. Files are read and written on further threads.
const THREADS: usize = 2;
/// A transfer that waits for its rate looks so often whether somebody has changed the rate.
const THROTTLE_CHECK_MS: u64 = 1_000;
/// For so long after a failure, only a request of the same kind shows that the store works again.
const OUTAGE_MEMORY: Duration = Duration::from_secs(120);

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Writes an object, in one request or in pieces.
    Put,
    /// Reads a range of an object, or its size.
    Get,
    /// Lists a folder.
    List,
    /// Deletes objects.
    Delete,
}

impl Operation {
    /// All kinds, with their names in metrics.
    pub const ALL: [(Self, &str); 4] =
        [(Self::Put, "put"), (Self::Get, "get"), (Self::List, "list"), (Self::Delete, "delete")];
}

/// The requests of one kind.
#[derive(Debug, Default)]
pub struct Requests {
    /// Those that succeeded.
    pub succeeded: Counter,
    /// Those that failed.
    pub failed: Counter,
}

/// What is counted, for the metrics page.
#[derive(Debug, Default)]
pub struct TierCounters {
    requests: [Requests; Operation::ALL.len()],
    /// How long requests took.
    pub request_times: Times,
    /// Bytes of records that were uploaded.
    pub copied_bytes: Counter,
    /// Bytes of records that were downloaded.
    pub fetched_bytes: Counter,
    /// Reads that found their records in the cache.
    pub cache_hits: Counter,
    /// Downloads that a reader had to wait for.
    pub cache_misses: Counter,
    /// Objects that were missing or damaged when somebody wanted to read them.
    pub unreadable_objects: Counter,
}

impl TierCounters {
    /// The requests of one kind.
    pub fn requests(&self, operation: Operation) -> &Requests {
        &self.requests[operation as usize]
    }
}

/// See the crate.
pub struct TierStore {
    pub(crate) options: TierOptions,
    pub(crate) client: Arc<dyn ObjectStore>,
    /// It is only `None` while the store is dropped.
    runtime: Option<Runtime>,
    handle: Handle,
    pub(crate) cache: Cache,
    pub(crate) shared: SharedCache,
    pub(crate) ownership: Ownership,
    /// Bytes that uploads may hold in memory.
    pub(crate) upload_memory: Semaphore,
    /// `remote.log.manager.copy.max.bytes.per.second`.
    pub copy_throttle: Throttle,
    /// `remote.log.manager.fetch.max.bytes.per.second`.
    pub fetch_throttle: Throttle,
    pub(crate) downloads_max: AtomicUsize,
    /// What is counted.
    pub counters: TierCounters,
    outage: Mutex<Option<Outage>>,
    opened: Instant,
}

impl std::fmt::Debug for TierStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.options.url)
    }
}

impl TierStore {
    /// Starts the threads. This changes no file and sends no request.
    pub fn open(options: TierOptions) -> Result<Arc<Self>, OptionsError> {
        let client = options.client()?;
        let runtime =
            Builder::new_multi_thread().worker_threads(THREADS).thread_name("tier").enable_all().build();
        let runtime = runtime.map_err(|error| OptionsError {
            property: "remote.log.storage.system.enable",
            message: format!("cannot start threads: {error}"),
        })?;
        Ok(Arc::new(Self {
            cache: Cache::new(options.cache_directory.clone(), options.cache_bytes),
            shared: SharedCache::default(),
            ownership: Ownership::default(),
            options,
            client,
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
            upload_memory: Semaphore::new(MEMORY_BYTES_MAX),
            copy_throttle: Throttle::default(),
            fetch_throttle: Throttle::default(),
            downloads_max: AtomicUsize::new(1),
            counters: TierCounters::default(),
            outage: Mutex::default(),
            opened: Instant::now(),
        }))
    }

    /// The store's own threads. Run everything there that waits for the store.
    pub fn threads(&self) -> &Handle {
        &self.handle
    }

    /// `remote.log.reader.threads`: how many downloads run at the same time.
    pub fn set_downloads_max(&self, count: usize) {
        self.downloads_max.store(count.max(1), Ordering::Relaxed);
    }

    /// False if the last request has failed.
    pub fn is_up(&self) -> bool {
        self.outage.lock().is_none()
    }

    /// `ottla.tier.url`.
    pub fn url(&self) -> &str {
        &self.options.url
    }

    /// For how long the current outage has lasted. All requests of one kind fail during an outage.
    pub fn down_for(&self) -> Option<Duration> {
        self.outage.lock().map(|outage| outage.began.elapsed())
    }

    /// Runs a request. One that changes the store needs this cluster to be its owner (T12).
    pub(crate) async fn request<T>(
        &self,
        operation: Operation,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        if matches!(operation, Operation::Put | Operation::Delete) {
            self.permit(operation).await?;
        }
        self.send_request(operation, request).await
    }

    /// Runs any request, counts it, and logs when an outage begins or ends.
    pub(crate) async fn send_request<T>(
        &self,
        operation: Operation,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let began = Instant::now();
        let result = match self.check_folder().await {
            Ok(()) => request.await,
            Err(error) => Err(error),
        };
        self.counters.request_times.observe(began.elapsed());
        let (requests, url) = (self.counters.requests(operation), &self.options.url);
        if result.is_ok() { &requests.succeeded } else { &requests.failed }.add(1);
        let (mut outage, now) = (self.outage.lock(), Instant::now());
        match (&result, *outage) {
            (Err(StoreError::Store(error)), _) => {
                let current =
                    outage.get_or_insert(Outage { began: now, operation, failed: now, is_logged: false });
                if operation != Operation::Delete {
                    (current.operation, current.failed) = (operation, now);
                }
                // A store that is nearly full takes small objects and refuses large ones, so its outages end and begin all the time.
                static DOWN: LogLimit = LogLimit::of_troubles();
                if !current.is_logged
                    && let Some(left_out) = DOWN.line(url)
                {
                    current.is_logged = true;
                    tracing::error!(
                        url,
                        error,
                        left_out,
                        "cannot use tiered storage: new records stay on disk, and reads of old records wait"
                    );
                }
            }
            (Ok(_), Some(known)) if known.ends_with(operation, now) => {
                *outage = None;
                if known.is_logged {
                    let after_seconds = known.began.elapsed().as_secs();
                    tracing::info!(url, after_seconds, "tiered storage works again");
                }
            }
            _ => {}
        }
        result
    }

    /// Counts bytes against a rate, after the earlier ones are paid for.
    pub(crate) async fn pay(&self, throttle: &Throttle, bytes: u64) {
        let now_ms = || u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        while throttle.is_exceeded(now_ms()) {
            let wait_ms = throttle.due_ms().saturating_sub(now_ms()).clamp(1, THROTTLE_CHECK_MS);
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        }
        throttle.count(now_ms(), bytes);
    }
}

#[derive(Debug, Clone, Copy)]
struct Outage {
    began: Instant,
    /// The last request that has failed, and when.
    operation: Operation,
    failed: Instant,
    /// Only then is its end logged too.
    is_logged: bool,
}

impl Outage {
    /// A store that lists but refuses uploads stays down, so that the alert fires. Refused deletions must not slow down uploads.
    fn ends_with(&self, success: Operation, now: Instant) -> bool {
        [success, Operation::Delete].contains(&self.operation) || now - self.failed >= OUTAGE_MEMORY
    }
}

impl Drop for TierStore {
    fn drop(&mut self) {
        // Waiting for the threads could mean waiting for a store that hangs.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs work that waits for a disk.
pub(crate) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| StoreError::Disk(std::io::Error::other(error)))?
}

#[cfg(test)]
impl TierStore {
    pub(crate) fn has_logged_outage(&self) -> bool {
        self.outage.lock().is_some_and(|outage| outage.is_logged)
    }
}
