//! Downloads what readers have asked for, and keeps it: footers in memory, chunks of records on disk.
//!
//! Nobody waits here. A reader that misses gets nothing, and the download goes on without it. Later, [`Cache::arrivals`] names the
//! partition, and its readers look again. So a slow download is never cut off and begun again, and two readers share one request.

use std::collections::{HashMap, HashSet};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ottla_link::Throttle;
use ottla_link::log_limit::LogLimit;
use ottla_tier::{BatchMarks, CHUNK_BYTES, Chunk, Folder, Footer, Lru, ObjectName, Part};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::bucket::{Bucket, StoreError};
use crate::courtesy;
use crate::objects::place_of;
use crate::queue::Queues;
use crate::read::Lookup;
use crate::requester::Requester;
use crate::threads::{Threads, on_disk};

/// Memory for footers. One of a 1 GiB segment without aborted transactions takes 8 KiB.
const FOOTER_BYTES_MAX: u64 = 64 << 20;
/// A chunk counts as at least so large. That limits the number of files, and the memory for their names.
const CHUNK_WEIGHT_MIN: u64 = 64 << 10;
/// After a download has failed, its readers get an error for so long. Then the next one tries again.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// A footer, or the chunk at a position.
type Key = (Folder, ObjectName, Option<u64>);

/// Something to download.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Download {
    pub(crate) folder: Folder,
    pub(crate) part: Part,
    /// `None`: the footer.
    pub(crate) chunk: Option<Chunk>,
}

impl Download {
    fn key(&self) -> Key {
        (self.folder, self.part.object, self.chunk.map(|chunk| chunk.position))
    }

    /// Whether it is a single batch that is larger than other chunks.
    pub(crate) fn is_large(&self) -> bool {
        self.chunk.is_some_and(|chunk| chunk.length as usize > CHUNK_BYTES)
    }
}

/// A chunk on disk. Its bytes were checked before they were written.
#[derive(Debug)]
pub(crate) struct CachedChunk {
    pub(crate) path: PathBuf,
    pub(crate) marks: BatchMarks,
}

struct State {
    footers: Lru<Key, Arc<Footer>>,
    chunks: Lru<Key, Arc<CachedChunk>>,
    queue: Queues,
    /// In the queue, or being downloaded.
    pending: HashSet<Key>,
    /// One for each worker that is busy.
    running: Vec<Download>,
    workers: usize,
    failed: HashMap<Key, Instant>,
    /// Partitions whose readers should look again.
    arrived: HashSet<Folder>,
    /// See [`Cache::take_missed`].
    missed: HashSet<Folder>,
}

/// The records and footers that this broker has downloaded, and the downloads that are under way.
pub struct Cache {
    bucket: Arc<Bucket>,
    threads: Arc<Threads>,
    throttle: Arc<Throttle>,
    downloads_max: AtomicUsize,
    state: Mutex<State>,
    arrival: Notify,
}

/// Whether somebody waits for a download.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Now,
    /// A reader will probably want it soon. It is only downloaded if nobody has to wait for that.
    Ahead,
}

impl Cache {
    pub(crate) fn new(bucket: Arc<Bucket>, threads: Arc<Threads>, throttle: Arc<Throttle>) -> Self {
        let state = State {
            footers: Lru::new(FOOTER_BYTES_MAX),
            chunks: Lru::new(bucket.options.cache_bytes),
            queue: Queues::default(),
            pending: HashSet::new(),
            running: Vec::new(),
            workers: 0,
            failed: HashMap::new(),
            arrived: HashSet::new(),
            missed: HashSet::new(),
        };
        Self {
            bucket,
            threads,
            throttle,
            downloads_max: AtomicUsize::new(1),
            state: Mutex::new(state),
            arrival: Notify::new(),
        }
    }

    /// `remote.log.reader.threads`: how many downloads run at the same time.
    pub fn set_downloads_max(&self, count: usize) {
        self.downloads_max.store(count.max(1), Ordering::Relaxed);
    }

    /// Removes the files of an earlier process. Call it before the first read. Blocks.
    pub fn clear(&self) {
        if let Err(error) = std::fs::remove_dir_all(&self.bucket.options.cache_directory)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(directory = %self.bucket.options.cache_directory.display(), %error, "cannot empty the cache");
        }
    }

    /// Bytes that the cache uses on disk.
    pub fn size_bytes(&self) -> u64 {
        self.state.lock().chunks.weight()
    }

    /// In a read-only cluster: the partitions whose readers have missed an object since the last call.
    pub fn take_missed(&self) -> HashSet<Folder> {
        std::mem::take(&mut self.state.lock().missed)
    }

    /// Waits until downloads have ended, and returns the partitions whose readers should look again.
    pub async fn arrivals(&self) -> HashSet<Folder> {
        loop {
            let arrived = std::mem::take(&mut self.state.lock().arrived);
            if !arrived.is_empty() {
                return arrived;
            }
            self.arrival.notified().await;
        }
    }

    pub(crate) fn count_hit(&self) {
        self.bucket.counters.cache_hits.add(1);
    }

    pub(crate) fn footer(
        self: &Arc<Self>,
        folder: Folder,
        part: Part,
        need: Need,
        by: Requester<'_>,
    ) -> Lookup<Arc<Footer>> {
        let download = Download { folder, part, chunk: None };
        let mut state = self.state.lock();
        let found = state.footers.get(&download.key()).cloned();
        found.map_or_else(|| self.ask(&mut state, download, need, by), Lookup::Ready)
    }

    pub(crate) fn chunk(
        self: &Arc<Self>,
        download: Download,
        need: Need,
        by: Requester<'_>,
    ) -> Lookup<Arc<CachedChunk>> {
        let mut state = self.state.lock();
        let found = state.chunks.get(&download.key()).cloned();
        found.map_or_else(|| self.ask(&mut state, download, need, by), Lookup::Ready)
    }

    /// The file of a chunk is gone or damaged: downloads it again.
    pub(crate) fn lost<T>(
        self: &Arc<Self>,
        download: Download,
        error: &std::io::Error,
        by: Requester<'_>,
    ) -> Lookup<T> {
        // Otherwise the file may be sound, for example if the process has too many open files.
        if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof | ErrorKind::InvalidData) {
            return Lookup::Failed;
        }
        let mut state = self.state.lock();
        if let Some(chunk) = state.chunks.remove(&download.key()) {
            // The next start removes what is left.
            self.threads.handle().spawn_blocking(move || drop(std::fs::remove_file(&chunk.path)));
        }
        self.ask(&mut state, download, Need::Now, by)
    }

    fn ask<T>(
        self: &Arc<Self>,
        state: &mut State,
        download: Download,
        need: Need,
        by: Requester<'_>,
    ) -> Lookup<T> {
        let key = download.key();
        if state.failed.get(&key).is_some_and(|at| at.elapsed() < FAILURE_PAUSE) {
            return Lookup::Failed;
        }
        let downloads_max = self.downloads_max.load(Ordering::Relaxed);
        if state.pending.contains(&key) || (need == Need::Ahead && state.pending.len() >= downloads_max) {
            return Lookup::Pending;
        }
        let (user, bytes) =
            (by.user_id(), download.chunk.map_or(download.part.tail_bytes, |chunk| chunk.length.into()));
        if state.queue.has_room(user, &download) && !by.try_count(bytes) {
            return Lookup::Throttled;
        }
        if !state.queue.push(user, download) {
            return Lookup::Pending;
        }
        self.bucket.counters.cache_misses.add(usize::from(need == Need::Now));
        state.pending.insert(key);
        if state.workers < downloads_max {
            state.workers += 1;
            self.threads.handle().spawn(Arc::clone(self).work());
        }
        Lookup::Pending
    }

    async fn work(self: Arc<Self>) {
        while let Some(download) = self.next_download() {
            let result = match self.download(download).await {
                // A byte may have changed on the way.
                Err(StoreError::Format(_)) => self.download(download).await,
                other => other,
            };
            if let Err(error) = &result {
                self.report(download, error);
            }
            let mut state = self.state.lock();
            state.pending.remove(&download.key());
            state.running.retain(|other| other.key() != download.key());
            state.failed.retain(|_, at| at.elapsed() < FAILURE_PAUSE);
            if result.is_err() {
                state.failed.insert(download.key(), Instant::now());
            }
            state.arrived.insert(download.folder);
            self.arrival.notify_one();
        }
    }

    fn next_download(&self) -> Option<Download> {
        let mut state = self.state.lock();
        let is_surplus = state.workers > self.downloads_max.load(Ordering::Relaxed);
        let State { queue, running, arrived, .. } = &mut *state;
        let next = if is_surplus { None } else { queue.pop(running, arrived) };
        if !arrived.is_empty() {
            self.arrival.notify_one();
        }
        state.running.extend(next);
        state.workers -= usize::from(next.is_none());
        next
    }

    async fn download(&self, download: Download) -> Result<(), StoreError> {
        let Download { folder, part, chunk } = download;
        let (path, start) = place_of(&folder, &part);
        let get = |from, to| self.bucket.get_range(&path, start + from..start + to);
        let Some(chunk) = chunk else {
            let tail = get(part.record_bytes, part.record_bytes + part.tail_bytes).await?;
            let footer = Footer::from_tail(&tail, &part.object)?;
            let weight = footer.memory_bytes() as u64;
            self.state.lock().footers.insert(download.key(), Arc::new(footer), weight);
            return Ok(());
        };
        self.bucket.pay(&self.throttle, chunk.length.into()).await;
        let bytes = get(chunk.position, chunk.end_position()).await?;
        self.bucket.counters.fetched_bytes.add(bytes.len());
        let directory = self.bucket.options.cache_directory.clone();
        let cached = on_disk(move || {
            let marks = chunk.check(&bytes)?;
            let path = directory.join(format!("{:016x}.chunk", rand::random::<u64>()));
            if let Err(error) =
                std::fs::create_dir_all(&directory).and_then(|()| courtesy::write(&path, &bytes))
            {
                // A full disk needs the room.
                drop(std::fs::remove_file(&path));
                return Err(error.into());
            }
            Ok(Arc::new(CachedChunk { path, marks }))
        });
        let (cached, weight) = (cached.await?, u64::from(chunk.length).max(CHUNK_WEIGHT_MIN));
        let dropped = self.state.lock().chunks.insert(download.key(), cached, weight);
        if dropped.is_empty() {
            return Ok(());
        }
        on_disk(move || {
            for chunk in dropped {
                // The next start removes what is left.
                drop(std::fs::remove_file(&chunk.path));
            }
            Ok(())
        })
        .await
    }

    fn report(&self, download: Download, error: &StoreError) {
        match error {
            // An outage has its own log line.
            StoreError::Store(_) | StoreError::NotOwner(_) => return,
            // The other cluster deletes objects without telling this one.
            StoreError::Missing(_) if self.bucket.options.is_read_only => {
                self.state.lock().missed.insert(download.folder);
                return;
            }
            StoreError::Missing(_) | StoreError::Format(_) => self.bucket.counters.unreadable_objects.add(1),
            StoreError::Disk(_) => {}
        }
        static UNREADABLE: LogLimit = LogLimit::of_troubles();
        // A full disk is the same trouble for all objects.
        let about = (!matches!(error, StoreError::Disk(_))).then_some(download.part.object);
        if let Some(left_out) = UNREADABLE.line(&about) {
            let (folder, object) = (download.folder, place_of(&download.folder, &download.part).0);
            let (first_offset, end_offset) = (download.part.first_offset, download.part.end_offset);
            tracing::error!(%folder, %object, first_offset, end_offset, %error, left_out, "cannot read records from tiered storage");
        }
    }
}
