//! The transaction coordinator (KIP-98, KIP-890): one state machine for each partition of `__transaction_state` that this broker
//! leads, the markers that end transactions, and the questions of brokers to coordinators.
//!
//! | module | contents |
//! |---|---|
//! | `coordinator` | the coordinator of one partition |
//! | `lanes` | decides which of a client's markers are next, and how many at a time |
//! | `loading` | reads the log of the partition into the state machine |
//! | `markers` | sends markers to the leaders of a transaction's partitions, and writes those of this broker |
//! | `verification` | asks the coordinator before the first record of a transaction is appended |

mod coordinator;
mod lanes;
mod loading;
pub mod markers;
#[cfg(test)]
mod tests;
pub mod verification;

use std::sync::Arc;

use ottla_coordinator::Question;
use ottla_coordinator::transaction::{
    Command, Reply, TRANSACTIONAL_IDS_BYTES_MAX, TransactionConfig, TransactionCoordinator,
    TransactionVersion,
};
use ottla_link::Grant;
use ottla_link::log_limit::LogLimit;
use ottla_link::producer_ids::ProducerIds;
use ottla_metadata::features::TRANSACTION_VERSION;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::internal_topics::TRANSACTION_STATE;
use ottla_partitions::ReplicaManager;
use ottla_wire::error_code::ErrorCode;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::caller::Caller;
use crate::client_memory::{ClientMemory, CoordinatorsMemory};
use crate::groups::GroupService;
use crate::peers::Peers;
use crate::shard::{Shard, reply_of};
use crate::shards::Shards;

use markers::MarkerSender;

/// A command needs one fresh producer id; should the answer get lost with a leadership, another one.
const PRODUCER_IDS_PER_COMMAND_MAX: usize = 3;

/// What transactions are configured with beside the machine's own settings.
#[derive(Debug, Clone)]
pub struct TransactionOptions {
    /// Of the machine; the version is the cluster's.
    pub machine: TransactionConfig,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub abort_check_ms: u64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_check_ms: u64,
    /// `request.timeout.ms` of brokers among each other: a record of the coordinator that is not on every in-sync replica by
    /// then has failed, a marker is tried again.
    pub commit_timeout_ms: u64,
}

impl Default for TransactionOptions {
    fn default() -> Self {
        Self {
            machine: TransactionConfig::default(),
            abort_check_ms: 10_000,
            expiry_check_ms: 3_600_000,
            commit_timeout_ms: 30_000,
        }
    }
}

/// What the service is built on.
pub struct Foundation {
    /// The partitions of this broker.
    pub replicas: Arc<ReplicaManager>,
    /// The group coordinators, which hear of markers.
    pub groups: Arc<GroupService>,
    /// Producer IDs for new producers.
    pub producer_ids: Arc<ProducerIds>,
    /// The lease of this broker.
    pub grant: Arc<Grant>,
    /// The memory that all coordinators of this broker share.
    pub memory: Arc<CoordinatorsMemory>,
    /// Waits for the tasks of this service when the broker stops.
    pub tasks: TaskTracker,
    /// Cancelled when the broker stops.
    pub stopping: CancellationToken,
}

/// All transaction coordinators of this broker.
pub struct TransactionService {
    options: TransactionOptions,
    foundation: Foundation,
    shards: Shards<TransactionCoordinator>,
    /// With the cluster's transaction.version.
    config: Mutex<TransactionConfig>,
    markers: Arc<MarkerSender>,
    /// Coordinators on other brokers.
    coordinators: Peers,
    /// For transactional ids.
    memory: Arc<ClientMemory>,
}

impl TransactionService {
    /// Coordinates nothing until an image says so.
    pub fn new(options: TransactionOptions, foundation: Foundation) -> Arc<Self> {
        let Foundation { replicas, groups, tasks, stopping, .. } = &foundation;
        let markers = MarkerSender::start(replicas, groups, tasks, stopping, options.commit_timeout_ms);
        let config = Mutex::new(options.machine.clone());
        Arc::new(Self {
            options,
            coordinators: Peers::new("ottla-transactions", verification::ANSWER_TIMEOUT),
            memory: foundation.memory.part("transactional ids", TRANSACTIONAL_IDS_BYTES_MAX),
            shards: Shards::new(TRANSACTION_STATE, &foundation.tasks, &foundation.stopping),
            config,
            markers,
            foundation,
        })
    }

    /// The partition that holds a transactional id, as far as the topic exists.
    pub fn partition_of(&self, transactional_id: &str) -> Option<i32> {
        self.shards.partition_of(transactional_id)
    }

    /// Follows leadership of the topic of transactions; the replica manager has applied the image before.
    pub fn apply_image(&self, image: &MetadataImage) {
        self.take_version(TransactionVersion(image.feature_level(TRANSACTION_VERSION)));
        self.shards.follow(image, &self.foundation.replicas, |partition, leader_epoch| {
            let config = self.config.lock().clone();
            Shard::new(partition, leader_epoch, config, &self.options, &self.markers, &self.memory)
        });
    }

    fn take_version(&self, version: TransactionVersion) {
        let mut config = self.config.lock();
        if config.version != version {
            config.version = version;
            for shard in self.shards.all() {
                shard.set(|machine| machine.set_config(config.clone()));
            }
        }
    }

    /// Carries a command out and gives its reply, when that is true.
    pub async fn submit<Q: Question<Command, Reply>>(&self, caller: &Caller, question: Q) -> Q::Reply {
        self.submit_for(caller, &Caller::default(), question).await
    }

    /// Likewise, for a broker that adds partitions for `producer`. An id without an owner counts for that client from now on.
    pub async fn submit_for<Q: Question<Command, Reply>>(
        &self,
        caller: &Caller,
        producer: &Caller,
        question: Q,
    ) -> Q::Reply {
        let outcome = self.carry_out(caller, producer, question.clone().into()).await;
        question.reply(outcome)
    }

    async fn carry_out(
        &self,
        caller: &Caller,
        producer: &Caller,
        mut command: Command,
    ) -> Result<Reply, ErrorCode> {
        for _ in 0..PRODUCER_IDS_PER_COMMAND_MAX {
            let begun = self.shard_of(command.transactional_id())?.submit(caller, &command, producer);
            match reply_of(begun).await? {
                Reply::ProducerIdNeeded => {}
                reply => return Ok(reply),
            }
            let broker_epoch = self.foundation.grant.broker_epoch();
            match self.foundation.producer_ids.next(broker_epoch).await {
                Ok(id) => give_producer_id(&mut command, id),
                Err(error) => {
                    static FAILED: LogLimit = LogLimit::of_events();
                    if let Some(left_out) = FAILED.line(&()) {
                        tracing::warn!(%error, left_out, "cannot get a producer id");
                    }
                    return Err(ErrorCode::CoordinatorNotAvailable);
                }
            }
        }
        Err(ErrorCode::UnknownServerError)
    }

    /// Reads from the machine that coordinates a transactional id.
    pub fn query<T>(
        &self,
        transactional_id: &str,
        read: impl FnOnce(&TransactionCoordinator) -> Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        self.shard_of(transactional_id)?.query(read)
    }

    /// Reads from every machine of this broker; one that cannot answer now is an error.
    pub fn query_all<T>(
        &self,
        read: impl Fn(&TransactionCoordinator) -> Result<T, ErrorCode>,
    ) -> Result<Vec<T>, ErrorCode> {
        self.shards.query_all(read)
    }

    /// How many transactions are open, and when the oldest was begun, milliseconds since the Unix epoch.
    pub fn open(&self) -> (usize, Option<i64>) {
        let of_shard = |shard: Arc<Shard<_>>| {
            let begun = |machine: &TransactionCoordinator| {
                let starts = machine.durable().open().map(|open| open.start_ms);
                Ok(starts.fold((0, None), |(count, oldest): (usize, Option<i64>), start_ms| {
                    (count + 1, Some(oldest.map_or(start_ms, |oldest| oldest.min(start_ms))))
                }))
            };
            // A coordinator that is being loaded knows nothing yet, and of one that is cut off others know better.
            shard.query(begun).unwrap_or_default()
        };
        self.shards.all().into_iter().map(of_shard).fold((0, None), |(count, oldest), (more, begun)| {
            (count + more, oldest.into_iter().chain(begun).min())
        })
    }

    fn shard_of(&self, transactional_id: &str) -> Result<Arc<Shard<TransactionCoordinator>>, ErrorCode> {
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        self.shards.of(transactional_id)
    }
}

fn give_producer_id(command: &mut Command, id: i64) {
    match command {
        Command::InitProducerId(command) => command.fresh_producer_id = Some(id),
        Command::EndTxn(command) => command.fresh_producer_id = Some(id),
        Command::AddPartitions(_) => {}
    }
}
