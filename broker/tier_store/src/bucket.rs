//! Sends single requests to the bucket, or to the folder that stands for it. Counts them, and notices outages.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt};
use ottla_link::Throttle;
use ottla_link::log_limit::LogLimit;
use ottla_tier::{CHUNK_BYTES, FormatError, tail_bytes};
use parking_lot::Mutex;

use crate::counters::{Operation, TierCounters};
use crate::courtesy;
use crate::options::{Location, OptionsError, TierOptions};
use crate::threads::on_disk;

/// A read holds one of a few places, so it must not hang for long.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Folders have no time limit of their own, and a shared disk can hang.
const FOLDER_TIMEOUT: Duration = Duration::from_secs(30);
/// One request for so many bytes at the end of an object finds nearly every footer.
const TAIL_GUESS_BYTES: u64 = 16 << 10;
/// A transfer that waits for its rate looks so often whether somebody has changed the rate.
const THROTTLE_CHECK_MS: u64 = 1_000;
/// For so long after a failure, only a request of the same kind shows that the store works again.
const OUTAGE_MEMORY: Duration = Duration::from_secs(120);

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

pub(crate) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let late = |_| StoreError::Store(format!("no response within {} s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

/// The connection to the bucket, which all parts of the store share.
pub(crate) struct Bucket {
    pub(crate) options: TierOptions,
    /// Run its requests with [`Self::request`].
    pub(crate) client: Arc<dyn ObjectStore>,
    pub(crate) counters: Arc<TierCounters>,
    /// This cluster has owned the store, so the store cannot be empty.
    was_claimed: AtomicBool,
    outage: Mutex<Option<Outage>>,
    opened: Instant,
}

impl Bucket {
    /// This sends no request.
    pub(crate) fn open(options: TierOptions) -> Result<Self, OptionsError> {
        Ok(Self {
            client: options.client()?,
            options,
            counters: Arc::default(),
            was_claimed: AtomicBool::new(false),
            outage: Mutex::default(),
            opened: Instant::now(),
        })
    }

    pub(crate) fn set_claimed(&self) {
        self.was_claimed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn was_claimed(&self) -> bool {
        self.was_claimed.load(Ordering::Relaxed)
    }

    /// For how long the current outage has lasted. All requests of one kind fail during an outage.
    pub(crate) fn down_for(&self) -> Option<Duration> {
        self.outage.lock().map(|outage| outage.began.elapsed())
    }

    /// Runs a request, counts it, and logs when an outage begins or ends. To write or delete objects, use [`crate::Ownership::change`].
    pub(crate) async fn request<T>(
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

    /// A folder that is gone must not look like an empty store (T6), and an upload must not create it on the wrong disk.
    async fn check_folder(&self) -> Result<(), StoreError> {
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

    pub(crate) async fn get_range(&self, path: &Path, range: Range<u64>) -> Result<Bytes, StoreError> {
        let expected_bytes =
            usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(0).min(CHUNK_BYTES);
        let read = async {
            let response = self.client.get_opts(path, GetOptions::new().with_range(Some(range))).await;
            courtesy::receive(response.map_err(read_error)?, expected_bytes).await.map_err(read_error)
        };
        self.request(Operation::Get, within(READ_TIMEOUT, read)).await
    }

    /// A small object, and when it was written in milliseconds since 1970.
    pub(crate) async fn get_whole(&self, path: &Path) -> Result<(Bytes, i64), StoreError> {
        let read = async {
            let found = self.client.get(path).await.map_err(read_error)?;
            let written_ms = found.meta.last_modified.timestamp_millis();
            Ok((found.bytes().await.map_err(read_error)?, written_ms))
        };
        self.request(Operation::Get, within(READ_TIMEOUT, read)).await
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

#[cfg(test)]
impl Bucket {
    pub(crate) fn has_logged_outage(&self) -> bool {
        self.outage.lock().is_some_and(|outage| outage.is_logged)
    }
}
