//! Runs the schema registry on the partition `_schemas-0`. The decisions are in `ottla-registry`.
//!
//! Unlike the state of other coordinators, the registry is on every broker, and clients may write to its topic too. So it has no
//! [`Shard`](crate::shard::Shard): every broker builds its copy from the committed records, and the leader decides from its copy.
//!
//! | module | contents |
//! |---|---|
//! | `copy` | this broker's copy of the registry |
//! | `follower` | keeps the copy up to date, and lets requests wait for that |
//! | `leader` | serves records to other brokers, and makes changes |
//! | `parsed` | the cache of parsed schemas |
//! | `topic` | finds the leader, and creates the topic |
//! | `validation` | checks that produced records name a registered schema |

mod copy;
mod follower;
mod leader;
mod parsed;
mod topic;
mod validation;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use ottla_link::Counter;
use ottla_link::control_runtime::aside;
use ottla_link::{ControllerClient, ImageHandle};
use ottla_metadata::config::get_i64;
use ottla_partitions::ReplicaManager;
use ottla_registry::{Located, Reason, Refusal, Registry};
use ottla_schema::Budget;
use ottla_schema::framing::SchemaMark;
use tokio::sync::{Mutex, RwLock, RwLockWriteGuard, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::copy::LocalCopy;
use self::follower::Progress;
pub use self::parsed::ParsedSchema;
pub use self::validation::{Patience, SchemaInspector};
use crate::peers::Peers;

/// How long a request waits for a leader, and for its records to be committed.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long we wait for newer records before we use a schema that the subject of a record does not have.
const GUESS_WAIT_MAX: Duration = Duration::from_millis(500);
/// Requests that parse or compare schemas, or build long lists, at the same time.
const COMPUTATIONS_MAX: u32 = 2;

/// What the registry needs from its broker.
pub struct SchemaFoundation {
    /// The partitions of this broker.
    pub replicas: Arc<ReplicaManager>,
    /// Says who leads.
    pub image: ImageHandle,
    /// Creates the topic.
    pub controller: ControllerClient,
    /// Of the node.
    pub properties: Arc<BTreeMap<String, String>>,
}

/// What is counted for `/metrics`.
#[derive(Debug, Default)]
pub struct SchemaCounters {
    /// Requests of clients.
    pub requests: Counter,
    /// Requests that ended with a status of 500 or more.
    pub failed_requests: Counter,
    /// Batches that were refused because of their schemas.
    pub refused_batches: Counter,
    unreadable_records: Counter,
}

/// See the module.
pub struct SchemaService {
    foundation: SchemaFoundation,
    /// `ottla.registry.memory.bytes`.
    pub memory_bytes_max: usize,
    /// For `/metrics`.
    pub counters: SchemaCounters,
    /// A comparison of schemas can hold this lock for a while, so it must not block the threads of those who wait.
    copy: RwLock<LocalCopy>,
    /// Goes up whenever somebody needs the newest records.
    tickets: watch::Sender<u64>,
    progress: watch::Sender<Progress>,
    computations: Semaphore,
    /// Changes are made one after the other.
    writer: Mutex<()>,
    peers: Peers,
}

impl SchemaService {
    /// Follows the topic, as soon as it exists, until `stopping` is cancelled.
    pub fn start(
        foundation: SchemaFoundation,
        tasks: &TaskTracker,
        stopping: CancellationToken,
    ) -> Arc<Self> {
        let memory_bytes_max = get_i64(&foundation.properties, "ottla.registry.memory.bytes");
        let service = Arc::new(Self {
            foundation,
            memory_bytes_max: usize::try_from(memory_bytes_max).unwrap_or(usize::MAX),
            counters: SchemaCounters::default(),
            copy: RwLock::default(),
            tickets: watch::Sender::default(),
            progress: watch::Sender::default(),
            computations: Semaphore::new(COMPUTATIONS_MAX as usize),
            writer: Mutex::default(),
            peers: Peers::new("ottla-registry", REQUEST_TIMEOUT),
        });
        tasks.spawn(stopping.run_until_cancelled_owned(Arc::clone(&service).follow()));
        service
    }

    /// Looks something up in this broker's copy. `None`: the copy is still being loaded.
    pub async fn look<T>(&self, read: impl FnOnce(&Registry) -> T) -> Option<T> {
        self.copy.read().await.registry().map(read)
    }

    /// Does the same for work that can take long, without holding up other tasks.
    pub async fn compute<T>(&self, work: impl FnOnce(&Registry) -> T) -> Option<T> {
        let _turn = self.computations.acquire().await;
        self.look(|registry| aside(|| work(registry))).await
    }

    /// Locks the copy to change it. We wait for long readers before we ask for the lock, because from then on quick readers wait too.
    async fn lock_copy(&self) -> RwLockWriteGuard<'_, LocalCopy> {
        let _turns = self.computations.acquire_many(COMPUTATIONS_MAX).await;
        self.copy.write().await
    }

    /// The schema that a record names; see [`Registry::locate`]. If this broker does not have it under `subject`, it catches up first.
    pub async fn find(&self, mark: SchemaMark, subject: &str) -> Result<Located, Refusal> {
        let locate = || self.look(|registry| registry.locate(mark, subject));
        if let Some(Ok(found)) = locate().await {
            // Many topics keep their schemas under other names, and must stay readable without a leader.
            if !found.is_guess || self.progress.borrow().trouble.is_some() {
                return Ok(found);
            }
            let _ = tokio::time::timeout(GUESS_WAIT_MAX, self.catch_up()).await;
        } else {
            tokio::time::timeout(REQUEST_TIMEOUT, self.catch_up()).await.map_err(|_| self.unavailable())?;
        }
        locate().await.ok_or_else(loading)?
    }

    /// Borrows a schema that [`Self::find`] has found. This blocks the thread and can take long, so call it in a turn to compute. Parsing
    /// is paid from `budget`.
    pub fn parsed(&self, found: &Located, budget: &mut Budget) -> Result<ParsedSchema, Refusal> {
        let copy = self.copy.blocking_read();
        if let Some(schema) = copy.cached(found) {
            return Ok(schema);
        }
        let registry = copy.registry().ok_or_else(loading)?;
        let (serial, source, cache) = (registry.serial(found)?, registry.source(found)?, copy.parsed.clone());
        // Otherwise new records would wait for the parser, and all readers would wait behind them.
        drop(copy);
        cache.parse(serial, &source, budget)
    }

    /// The registry's metrics.
    pub fn page(&self) -> String {
        let (counts, is_behind) = {
            let progress = self.progress.borrow();
            (progress.counts, progress.trouble.is_some())
        };
        let mut page = String::new();
        // Writing to a string cannot fail.
        for (name, help, value) in [
            ("schemas", "Schemas in the registry", counts.schemas),
            ("versions", "Versions of all subjects, including soft-deleted ones", counts.versions),
            ("memory_bytes", "Estimated memory used by the registry", counts.bytes),
            ("memory_max_bytes", "The value of ottla.registry.memory.bytes", self.memory_bytes_max),
            ("id_conflicts", "Records in _schemas that use the id of a different schema", counts.conflicts),
            ("behind", "1 if this broker cannot read the newest schemas", usize::from(is_behind)),
        ] {
            let name = format!("ottla_registry_{name}");
            let _ = write!(page, "# HELP {name} {help}.\n# TYPE {name} gauge\n{name} {value}\n");
        }
        let counters = &self.counters;
        for (name, help, counter) in [
            ("requests", "Requests to the schema registry", &counters.requests),
            (
                "failed_requests",
                "Requests to the schema registry that ended with a server error",
                &counters.failed_requests,
            ),
            (
                "refused_batches",
                "Batches that were refused because a record had no valid schema id",
                &counters.refused_batches,
            ),
            (
                "unreadable_records",
                "Records in _schemas that were skipped because they could not be read",
                &counters.unreadable_records,
            ),
        ] {
            let (name, value) = (format!("ottla_registry_{name}"), counter.get());
            let _ = write!(page, "# HELP {name} {help}.\n# TYPE {name} counter\n{name}_total {value}\n");
        }
        page + "# EOF\n"
    }
}

fn loading() -> Refusal {
    Reason::NoLeader.because("The registry is still loading")
}
