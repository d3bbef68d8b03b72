//! The settings of the replicas.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_ids::BrokerId;
use ottla_security::PeerSecurity;
use ottla_tier_store::TierStore;

use crate::recovery::Recovery;

/// Settings of replicas and of replication. Names in Kafka's words where Kafka has the setting.
#[derive(Debug, Clone)]
pub struct ReplicaOptions {
    /// `node.id`.
    pub broker_id: BrokerId,
    /// `log.dirs`, at least one.
    pub log_dirs: Vec<PathBuf>,
    /// Name of the listener by which brokers reach each other. Default PLAINTEXT.
    pub inter_broker_listener: String,
    /// How brokers are reached by that listener; plain until it is configured.
    pub peer_security: PeerSecurity,
    /// `replica.lag.time.max.ms`: a follower that was not caught up for longer leaves the ISR. Default 30 s.
    pub replica_lag_time_ms_max: u64,
    /// `replica.fetch.wait.max.ms`: how long a leader may hold a follower's fetch that has no news. Default 500.
    pub replica_fetch_wait_ms_max: i32,
    /// `replica.fetch.min.bytes`. Default 1.
    pub replica_fetch_bytes_min: i32,
    /// `replica.fetch.max.bytes`: of one partition in an answer. Default 1 MiB.
    pub replica_fetch_partition_bytes_max: i32,
    /// `replica.fetch.response.max.bytes`. Default 10 MiB.
    pub replica_fetch_response_bytes_max: i32,
    /// `replica.fetch.backoff.ms`: pause of a partition that failed, and between connection attempts. Default 1 s.
    pub replica_fetch_backoff_ms: u64,
    /// `replica.socket.timeout.ms`: a leader that is silent for longer is taken for dead. Default 30 s.
    pub replica_socket_timeout_ms: u64,
    /// How long a fetcher appends the records of one response itself, before it leaves the rest to other threads. Not a property: 50 ms.
    pub fetcher_append_ms_max: u64,
    /// If an append takes so long, the next ones to its log directory leave the work threads. Not a property: 20 ms.
    pub slow_append_ms_min: u64,
    /// `num.recovery.threads.per.data.dir`. Default 2.
    pub recovery_threads: usize,
    /// `replica.high.watermark.checkpoint.interval.ms`. Default 5 s.
    pub high_watermark_checkpoint_ms: u64,
    /// `log.flush.offset.checkpoint.interval.ms`: recovery points and log starts. Default 60 s.
    pub recovery_point_checkpoint_ms: u64,
    /// `log.retention.check.interval.ms`. Default 5 min.
    pub retention_check_ms: u64,
    /// `log.segment.delete.delay.ms`: between the renaming of a deleted file and its removal. Default 60 s.
    pub delete_delay_ms: u64,
    /// `max.incremental.fetch.session.cache.slots`. Default 1,000.
    pub fetch_session_slots: usize,
    /// Compaction.
    pub cleaner: CleanerOptions,
    /// Where the start tells how far it is.
    pub recovery: Arc<Recovery>,
    /// Tiered storage; `None` if this broker has none.
    pub tier: Option<Arc<TierStore>>,
}

impl ReplicaOptions {
    /// Kafka's defaults.
    pub fn new(broker_id: BrokerId, log_dirs: Vec<PathBuf>) -> Self {
        Self {
            broker_id,
            log_dirs,
            inter_broker_listener: "PLAINTEXT".to_owned(),
            peer_security: PeerSecurity::default(),
            replica_lag_time_ms_max: 30_000,
            replica_fetch_wait_ms_max: 500,
            replica_fetch_bytes_min: 1,
            replica_fetch_partition_bytes_max: 1 << 20,
            replica_fetch_response_bytes_max: 10 << 20,
            replica_fetch_backoff_ms: 1_000,
            replica_socket_timeout_ms: 30_000,
            fetcher_append_ms_max: 50,
            slow_append_ms_min: 20,
            recovery_threads: 2,
            high_watermark_checkpoint_ms: 5_000,
            recovery_point_checkpoint_ms: 60_000,
            retention_check_ms: 300_000,
            delete_delay_ms: 60_000,
            fetch_session_slots: 1_000,
            cleaner: CleanerOptions::default(),
            recovery: Arc::default(),
            tier: None,
        }
    }
}

/// Settings of the compaction.
#[derive(Debug, Clone, PartialEq)]
pub struct CleanerOptions {
    /// `log.cleaner.enable`.
    pub enable: bool,
    /// `log.cleaner.threads`.
    pub threads: usize,
    /// `log.cleaner.backoff.ms`: the pause when nothing is to be done.
    pub backoff_ms: u64,
    /// `log.cleaner.dedupe.buffer.size`: of all threads together.
    pub dedupe_buffer_bytes: usize,
    /// `log.cleaner.io.max.bytes.per.second`: of all threads together, read and written.
    pub io_bytes_per_second_max: f64,
}

impl Default for CleanerOptions {
    fn default() -> Self {
        Self {
            enable: true,
            threads: 1,
            backoff_ms: 15_000,
            dedupe_buffer_bytes: 128 << 20,
            io_bytes_per_second_max: f64::MAX,
        }
    }
}
