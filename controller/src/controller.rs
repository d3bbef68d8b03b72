//! Starts and stops a controller with all its parts.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use futures_util::future::BoxFuture;
use openraft::SnapshotPolicy;
use openraft::async_runtime::WatchReceiver;
use ottla_metadata::config;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::leases::LeaseOptions;
use ottla_proto::controller::controller_server::ControllerServer;
use ottla_proto::metadata::MetadataRecord;
use ottla_proto::raft::raft_server::RaftServer;
use ottla_proto::transport::{Dial, Gate};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::RoutesBuilder;
use tonic::service::interceptor::InterceptedService;

use crate::identity::{Identity, IdentityError};
use crate::leader::{Decided, LeaderOptions, LeaderTask};
use crate::leadership::{Leader, Leadership};
use crate::network::{MESSAGE_BYTES_MAX, Network, refuses};
use crate::quorum::{Divergence, Keeper, Places, Pulse, QuorumChanges, Registrar, Succession, stand_aside};
use crate::service::controller::ControllerService;
use crate::service::raft::RaftService;
use crate::snapshots::{SnapshotLimits, write_in_time};
use crate::state_machine::{Raft, StateMachine, snapshot_file};
use crate::store::{SledStore, StoreError};
use crate::{identity, metrics};

/// Name of the directory of the Raft log inside the metadata directory.
pub(crate) const LOG_DIRECTORY: &str = "raft-log";
/// Default of `snapshot_entries`.
const SNAPSHOT_ENTRIES: u64 = 10_000;
/// Default of `snapshot_bytes`: Kafka's.
const SNAPSHOT_BYTES: u64 = 20 << 20;
/// Default of `kept_entries`.
const KEPT_ENTRIES: u64 = 2_000;
/// Entries that one request to a follower carries at most.
const REQUEST_ENTRIES_MAX: u64 = 64;
/// How long a snapshot may take to reach a follower, in milliseconds.
const SNAPSHOT_TIMEOUT_MS: u64 = 30_000;
/// How long a leader that stops waits for another one to take over.
const TRANSFER_PATIENCE: Duration = Duration::from_millis(1_500);
/// How often it checks meanwhile whether that one has ended too, as it does when a whole cluster stops.
const SUCCESSOR_CHECK: Duration = Duration::from_millis(100);
/// Kafka's observers are forgotten after so long, too.
const OBSERVER_SILENCE_MAX: Duration = Duration::from_secs(300);
/// A member that has not answered the leader for so many election timeouts counts as down.
const DOWN_AFTER_TIMEOUTS: u64 = 4;
/// A leader sends a heartbeat every `heartbeat_interval_ms`. If this many are missing, we check whether its process has ended.
const SILENT_AFTER_HEARTBEATS: u64 = 2;
/// How soon after a broker is back leadership may return to it.
const REBALANCE_SOON: Duration = Duration::from_secs(1);

/// How a controller is set up.
#[derive(Debug, Clone)]
pub struct ControllerOptions {
    /// `node.id`.
    pub node_id: i32,
    /// Where identity, log and snapshots live; made if it is not there.
    pub metadata_dir: PathBuf,
    /// `controller.quorum.voters`: node id and `host:port` of those that form a new cluster. Who votes later is in the log.
    pub voters: Vec<(i32, String)>,
    /// `controller.quorum.bootstrap.servers`: `host:port` of controllers by which a node that `voters` does not name finds
    /// the quorum. With neither this node is a cluster of its own.
    pub bootstrap_servers: Vec<String>,
    /// `controller.quorum.auto.join.enable`: a controller without a vote asks for one.
    pub joins_by_itself: bool,
    /// An observer that has not answered the leader for so long is forgotten; it comes again by itself.
    pub observer_silence_max: Duration,
    /// `host:port` under which the other controllers reach this one, when `voters` does not name it.
    pub own_endpoint: String,
    /// The id of a cluster that is formed; `None`: drawn at random.
    pub cluster_id: Option<String>,
    /// The cluster that this node's log directories belong to when its metadata are not here. Such a node joins that cluster and forms
    /// none: a new one would know none of the topics.
    pub disks_of: Option<String>,
    /// What a cluster that is formed begins with beside its own records: credentials of a first user, or what was taken over.
    pub first_records: Vec<MetadataRecord>,
    /// How other controllers are reached.
    pub dial: Dial,
    /// Who may call what nodes do among themselves.
    pub gate: Gate,
    /// The node's static properties: defaults of the cluster.
    pub properties: Arc<BTreeMap<String, String>>,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// How long a broker whose session broke has to open another.
    pub broken_session_grace_ms: u64,
    /// How often a Raft leader says that it lives, in milliseconds.
    pub heartbeat_interval_ms: u64,
    /// Without a word from the leader for `election_timeout_max_ms` and then this long at least, an election begins, in
    /// milliseconds.
    pub election_timeout_min_ms: u64,
    /// The upper end of that time; each node draws its own between the two, in milliseconds.
    pub election_timeout_max_ms: u64,
    /// Entries after which the image is written to a snapshot file.
    pub snapshot_entries: u64,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`; `None`: time alone is no reason for a snapshot.
    pub snapshot_interval: Option<Duration>,
    /// Entries that stay in the log behind a snapshot, so that a follower that is a little late needs no snapshot.
    pub kept_entries: u64,
}

impl Default for ControllerOptions {
    fn default() -> Self {
        Self {
            node_id: 0,
            metadata_dir: PathBuf::new(),
            voters: Vec::new(),
            bootstrap_servers: Vec::new(),
            joins_by_itself: false,
            observer_silence_max: OBSERVER_SILENCE_MAX,
            own_endpoint: String::new(),
            cluster_id: None,
            disks_of: None,
            first_records: Vec::new(),
            dial: Dial::default(),
            gate: Gate::default(),
            properties: Arc::default(),
            session_timeout_ms: 9_000,
            broken_session_grace_ms: ottla_metadata::leases::BROKEN_SESSION_GRACE_MS,
            heartbeat_interval_ms: 100,
            // Followers wait for a lease of the longest timeout first and then for their own: a leader that is silent is
            // replaced after 0.8 to 1.0 seconds, and one whose process has ended after 0.2 to 0.3.
            election_timeout_min_ms: 300,
            election_timeout_max_ms: 500,
            snapshot_entries: SNAPSHOT_ENTRIES,
            snapshot_bytes: SNAPSHOT_BYTES,
            snapshot_interval: None,
            kept_entries: KEPT_ENTRIES,
        }
    }
}

/// Why a controller cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The directory belongs to somebody else.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The log cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The disk.
    #[error("cannot use the metadata directory {0}: {1}")]
    Io(String, io::Error),
    /// What the options ask for cannot be.
    #[error("{0}")]
    Options(String),
    /// Raft refuses to start.
    #[error("cannot start the metadata quorum: {0}")]
    Raft(String),
}

/// A running controller.
pub struct Controller {
    identity: Arc<Identity>,
    raft: Raft,
    store: SledStore,
    machine: StateMachine,
    leadership: Leadership,
    changes: QuorumChanges,
    decided: Arc<Decided>,
    raft_service: RaftServer<RaftService>,
    service: ControllerServer<ControllerService>,
    gate: Gate,
    failed: Arc<watch::Sender<Option<String>>>,
    waits_for: Arc<parking_lot::Mutex<Option<String>>>,
    stop: CancellationToken,
    tasks: parking_lot::Mutex<Vec<JoinHandle<()>>>,
}

struct Opened {
    identity: Arc<Identity>,
    store: SledStore,
    machine: StateMachine,
}

/// Opens everything on disk. Blocks.
fn open(directory: &Path, node_id: i32) -> Result<Opened, StartError> {
    let io_error = |error| StartError::Io(directory.display().to_string(), error);
    std::fs::create_dir_all(directory).map_err(io_error)?;
    let mut identity = Identity::open(directory, node_id)?;
    let (cluster_id, raft_id) = (identity.cluster_id(), identity.raft_id());
    if identity.has_diverged() {
        tracing::warn!(
            directory = %directory.display(),
            "the other controllers have continued without some of this one's metadata: it moves its own aside, and rejoins as a new member"
        );
        // The identity goes last, so that the next start continues after a crash.
        identity::set_aside(directory, &[LOG_DIRECTORY, snapshot_file::NAME, identity::NAME])
            .map_err(io_error)?;
        identity = Identity::open(directory, node_id)?;
    }
    let store = SledStore::open(&directory.join(LOG_DIRECTORY))?;
    // The store's lock is the whole directory's.
    ottla_files::remove_leftovers(directory).map_err(|error| io_error(error.into()))?;
    if identity.has_voted() && !store.is_used().map_err(io_error)? {
        // Its votes are forgotten, and what it had acknowledged: under the same name it could help to elect who lacks that.
        tracing::error!(
            directory = %directory.display(),
            "this controller has lost its Raft log: it rejoins as a new member, as it would after \
             losing its disk"
        );
        identity::set_aside(directory, &[snapshot_file::NAME, identity::NAME]).map_err(io_error)?;
        identity = Identity::open(directory, node_id)?;
    }
    if identity.raft_id() != raft_id && !cluster_id.is_empty() {
        identity.note_cluster_to_join(&cluster_id)?;
    }
    let identity = Arc::new(identity);
    store.give_up_leadership(identity.raft_id()).map_err(io_error)?;
    let machine =
        StateMachine::open(directory.to_path_buf(), Some(Arc::clone(&identity))).map_err(io_error)?;
    Ok(Opened { identity, store, machine })
}

fn raft_config(options: &ControllerOptions) -> Result<Arc<openraft::Config>, StartError> {
    let config = openraft::Config {
        heartbeat_interval: options.heartbeat_interval_ms,
        election_timeout_min: options.election_timeout_min_ms,
        election_timeout_max: options.election_timeout_max_ms,
        enable_pre_vote: Some(true),
        max_payload_entries: REQUEST_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_entries),
        max_in_snapshot_log_to_keep: options.kept_entries,
        install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
        ..Default::default()
    };
    config.validate().map(Arc::new).map_err(|error| StartError::Options(error.to_string()))
}

/// With nothing configured this node is a cluster of its own.
fn places(options: &ControllerOptions) -> Places {
    let mut voters: BTreeMap<i32, String> = options.voters.iter().cloned().collect();
    if voters.is_empty() && options.bootstrap_servers.is_empty() {
        voters.insert(options.node_id, options.own_endpoint.clone());
    }
    let own_endpoint = voters.get(&options.node_id).cloned().unwrap_or_else(|| options.own_endpoint.clone());
    Places {
        voters: Arc::new(voters),
        bootstrap_servers: options.bootstrap_servers.clone(),
        own_endpoint,
        joins_by_itself: options.joins_by_itself,
    }
}

fn leader_options(options: &ControllerOptions, identity: Arc<Identity>) -> LeaderOptions {
    let properties = &*options.properties;
    let interval =
        u64::try_from(config::get_i64(properties, "leader.imbalance.check.interval.seconds")).unwrap_or(300);
    let is_automatic = config::get_bool(properties, "auto.leader.rebalance.enable");
    LeaderOptions {
        identity,
        first_records: options.first_records.clone(),
        properties: properties.clone(),
        leases: LeaseOptions {
            session_timeout_ms: options.session_timeout_ms,
            broken_session_grace_ms: options.broken_session_grace_ms,
        },
        rebalance: is_automatic.then(|| Duration::from_secs(interval.max(1))),
        rebalance_soon: REBALANCE_SOON,
        quorum_silence_max: Duration::from_millis(options.election_timeout_max_ms),
        decided: Arc::default(),
    }
}

/// Starts the timers that depend on the leader's heartbeats. They are due together, and two tasks would wake two threads.
fn watch_over_leader(
    options: &ControllerOptions,
    changes: &QuorumChanges,
    machine: &StateMachine,
    heard: &Arc<parking_lot::Mutex<tokio::time::Instant>>,
    stop: &CancellationToken,
) -> JoinHandle<()> {
    let silence =
        Duration::from_millis(options.heartbeat_interval_ms.saturating_mul(SILENT_AFTER_HEARTBEATS));
    let succession =
        Succession { changes: changes.clone(), machine: machine.clone(), heard: Arc::clone(heard), silence };
    let pulse = Pulse {
        raft: changes.raft.clone(),
        leadership: changes.leadership.clone(),
        heard: Arc::clone(heard),
        started: *heard.lock(),
        heartbeat_interval: Duration::from_millis(options.heartbeat_interval_ms),
        silence,
    };
    let (succession, pulse) = (succession.watch(stop.clone()), pulse.keep(stop.clone()));
    tokio::spawn(async move {
        tokio::join!(succession, pulse);
    })
}

fn random_cluster_id() -> String {
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(rand::random::<[u8; 16]>())
}

impl Controller {
    /// Opens the metadata directory and starts; does not wait for the other controllers.
    pub fn start(options: ControllerOptions) -> BoxFuture<'static, Result<Self, StartError>> {
        // The crate that polls an `async fn` compiles it. Without the box, the binary's crate would compile all of Raft.
        Box::pin(Self::open_and_start(options))
    }

    async fn open_and_start(options: ControllerOptions) -> Result<Self, StartError> {
        let config = raft_config(&options)?;
        let places = places(&options);
        let voters = Arc::clone(&places.voters);
        let (directory, node_id) = (options.metadata_dir.clone(), options.node_id);
        let opened = tokio::task::spawn_blocking(move || open(&directory, node_id))
            .await
            .map_err(|error| StartError::Raft(error.to_string()))??;
        let Opened { identity, store, machine } = opened;
        if let Some(cluster_id) = &options.cluster_id {
            identity.check_cluster(cluster_id, "the configuration")?;
        }
        if let Some(cluster_id) = options.disks_of.clone() {
            let identity = Arc::clone(&identity);
            tokio::task::spawn_blocking(move || identity.note_cluster_to_join(&cluster_id))
                .await
                .map_err(|error| StartError::Raft(error.to_string()))??;
        }
        let known = Some(identity.cluster_id()).filter(|id| !id.is_empty());
        let cluster_id = known.or_else(|| options.cluster_id.clone()).unwrap_or_else(random_cluster_id);
        let network = Network::new(Arc::clone(&identity), Arc::clone(&voters), options.dial.clone());
        let raft = Raft::new(identity.raft_id(), config, network.clone(), store.clone(), machine.clone())
            .await
            .map_err(|error| StartError::Raft(error.to_string()))?;
        let failed = Arc::new(watch::Sender::new(None));
        let leadership = Leadership::follow(&raft, Arc::clone(&voters), Arc::clone(&failed));
        let stop = CancellationToken::new();
        let leader = leader_options(&options, Arc::clone(&identity));
        let decided = Arc::clone(&leader.decided);
        let (doors, leader_task) =
            LeaderTask::start(raft.clone(), machine.clone(), leadership.clone(), leader, stop.clone());
        let down_after =
            Duration::from_millis(options.election_timeout_max_ms.saturating_mul(DOWN_AFTER_TIMEOUTS));
        let changes = QuorumChanges {
            raft: raft.clone(),
            leadership: leadership.clone(),
            network: network.clone(),
            down_after,
            observer_silence_max: options.observer_silence_max,
            one: Arc::default(),
        };
        let warden = tokio::spawn(changes.clone().watch_over(stop.clone()));
        let limits =
            SnapshotLimits { bytes_max: options.snapshot_bytes, interval: options.snapshot_interval };
        let snapshots = tokio::spawn(write_in_time(raft.clone(), machine.clone(), limits, stop.clone()));
        let heard = Arc::new(parking_lot::Mutex::new(tokio::time::Instant::now()));
        let succession = watch_over_leader(&options, &changes, &machine, &heard, &stop);
        let aside = tokio::spawn(stand_aside(changes.clone(), machine.watch_unreadable(), stop.clone()));
        let raft_service = RaftService {
            identity: Arc::clone(&identity),
            voters: Arc::clone(&voters),
            raft: raft.clone(),
            store: store.clone(),
            leadership: leadership.clone(),
            proposed_cluster_id: cluster_id.clone(),
            changes: changes.clone(),
            divergence: Divergence::new(&identity, &store, &machine, &failed),
            heard: Arc::clone(&heard),
        };
        let registrar = Registrar {
            identity: Arc::clone(&identity),
            endpoint: places.own_endpoint.clone(),
            machine: machine.clone(),
            leadership: leadership.clone(),
            network: network.clone(),
            doors: doors.clone(),
        };
        let registrar = tokio::spawn(registrar.watch(stop.clone()));
        let service = ControllerService {
            identity: Arc::clone(&identity),
            raft: raft.clone(),
            machine: machine.clone(),
            leadership: leadership.clone(),
            doors,
            changes: changes.clone(),
            stop: stop.clone(),
        };
        let waits_for = Arc::default();
        let controller = Self {
            changes: changes.clone(),
            waits_for: Arc::clone(&waits_for),
            identity: Arc::clone(&identity),
            raft: raft.clone(),
            store: store.clone(),
            machine,
            leadership,
            decided,
            raft_service: RaftServer::new(raft_service)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
            service: ControllerServer::new(service)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
            gate: options.gate.clone(),
            failed,
            stop,
            tasks: parking_lot::Mutex::new(vec![
                leader_task,
                warden,
                snapshots,
                succession,
                aside,
                registrar,
            ]),
        };
        let keeper = Keeper {
            disks_of: identity.cluster_to_join(),
            identity,
            places,
            network,
            raft,
            store,
            changes,
            heard,
            proposed_cluster_id: cluster_id,
            waits_for,
        };
        controller.keep(keeper).await?;
        Ok(controller)
    }

    /// A cluster of one is formed, or led again, at once; all else happens in the background.
    async fn keep(&self, keeper: Keeper) -> Result<(), StartError> {
        keeper.begin().await.map_err(StartError::Raft)?;
        let failed = Arc::clone(&self.failed);
        let stop = self.stop.clone();
        let task = tokio::spawn(async move {
            if let Some(Err(error)) = stop.run_until_cancelled(keeper.run()).await {
                failed.send_replace(Some(error.to_string()));
            }
        });
        self.tasks.lock().push(task);
        Ok(())
    }

    /// A source of the page that `/metrics` shows of this controller.
    pub fn metrics(&self) -> impl Fn() -> String + Send + Sync + 'static {
        let (quorum, machine, sync) = (self.changes.clone(), self.machine.clone(), self.store.sync_times());
        let decided = Arc::clone(&self.decided);
        move || metrics::page(&quorum, &machine.image(), machine.is_unreadable(), &sync, &decided)
    }

    /// Adds the services of this crate to those of a listener.
    pub fn add_routes(&self, routes: &mut RoutesBuilder) {
        routes
            .add_service(InterceptedService::new(self.raft_service.clone(), self.gate.clone()))
            .add_service(InterceptedService::new(self.service.clone(), self.gate.clone()));
    }

    /// The committed metadata, as far as it is applied here.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.machine.image()
    }

    /// Node id and `host:port` of the controller that leads, if one is known.
    pub fn leader(&self) -> Option<(i32, String)> {
        self.leadership.leader().map(|leader| (leader.node_id, leader.endpoint))
    }

    /// Who leads, as it changes.
    pub fn watch_leader(&self) -> watch::Receiver<Option<Leader>> {
        self.leadership.watch()
    }

    /// What a node waits for that is not part of a cluster yet, or that cannot read the metadata: a sentence.
    pub fn waits_for(&self) -> Option<String> {
        let unreadable = self.machine.unreadable().map(|reason| {
            format!(
                "its controller cannot read the metadata ({reason}); if the node ran a newer version of \
                     Ottla before, reinstall that version"
            )
        });
        unreadable.or_else(|| self.waits_for.lock().clone())
    }

    /// The cluster's id; empty: not part of one yet.
    pub fn cluster_id(&self) -> String {
        self.identity.cluster_id()
    }

    /// Index of the last applied entry, as it moves; -1: none yet.
    pub fn watch_applied(&self) -> watch::Receiver<i64> {
        self.machine.watch_applied()
    }

    /// Returns when this controller cannot go on, with the reason: the node must then end. A clean stop does not count.
    pub async fn failed(&self) -> String {
        let mut failures = self.failed.subscribe();
        let reason = failures.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        match reason {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    /// The services of this crate as routes of their own.
    pub fn routes(&self) -> tonic::service::Routes {
        let mut routes = RoutesBuilder::default();
        self.add_routes(&mut routes);
        routes.routes()
    }

    /// The incarnation of this disk: Kafka's directory id.
    pub fn incarnation(&self) -> [u8; 16] {
        self.identity.raft_id().incarnation.to_be_bytes()
    }

    /// Hands leadership over, if this controller leads, and closes everything.
    pub fn shut_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.hand_over().await;
            self.abandon().await;
        })
    }

    /// Closes everything and hands nothing over: the others find out by themselves.
    pub async fn abandon(&self) {
        self.stop.cancel();
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            drop(task.await);
        }
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!("the metadata quorum did not stop cleanly: {error}");
        }
        let store = self.store.clone();
        drop(tokio::task::spawn_blocking(move || store.close()).await);
    }

    async fn hand_over(&self) {
        if !self.raft.is_leader() {
            return;
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        let own = metrics.id;
        let voters: std::collections::BTreeSet<_> =
            metrics.membership_config.membership().voter_ids().collect();
        // The one that has most of the log takes over soonest.
        let next = metrics
            .replication
            .iter()
            .flatten()
            .filter(|(id, at)| **id != own && voters.contains(id) && at.is_some());
        let Some((next, _)) = next.max_by_key(|(_, at)| at.as_ref().map(|at| at.index)) else { return };
        if self.raft.trigger().transfer_leader(*next).await.is_err() {
            return;
        }
        let mut leaders = self.leadership.watch();
        let taken =
            leaders.wait_for(|leader| leader.as_ref().is_some_and(|leader| leader.node_id != own.node_id));
        let address =
            self.changes.network.address(metrics.membership_config.membership(), *next).unwrap_or_default();
        let has_ended = async {
            tokio::time::sleep(SUCCESSOR_CHECK).await;
            while !refuses(&address, SUCCESSOR_CHECK).await {
                tokio::time::sleep(SUCCESSOR_CHECK).await;
            }
        };
        tokio::select! {
            taken = tokio::time::timeout(TRANSFER_PATIENCE, taken) => if taken.is_err() {
                tracing::info!("no other controller took over in time");
            },
            () = has_ended => tracing::info!("the controller that should take over has stopped too"),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_proto::metadata::metadata_record::Record;
    use ottla_proto::metadata::{MetadataBatch, RemoveTopicRecord, TopicRecord};
    use prost::Message;

    use super::*;
    use crate::leader::{NotWritten, write};
    use crate::types::Batch;

    async fn start(directory: &Path) -> Controller {
        let options = ControllerOptions {
            node_id: 1,
            metadata_dir: directory.to_owned(),
            voters: vec![(1, "127.0.0.1:1".to_owned())],
            own_endpoint: "127.0.0.1:1".to_owned(),
            ..ControllerOptions::default()
        };
        Controller::start(options).await.unwrap()
    }

    /// A cluster of one, and its term.
    async fn alone(directory: &Path) -> (Controller, u64) {
        let controller = start(directory).await;
        let mut leaders = controller.leadership.watch();
        let term = leaders.wait_for(Option::is_some).await.unwrap().as_ref().unwrap().term;
        // A new cluster writes its first records, and who its controller is. Each entry says on which one it rests; after that only
        // these tests write.
        while controller.image().controller(1).is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        (controller, term)
    }

    fn batch(records: impl IntoIterator<Item = Record>, follows_refused: Option<bool>) -> Batch {
        let records = records.into_iter().map(|record| MetadataRecord { record: Some(record) }).collect();
        Batch(MetadataBatch { records, follows_refused }.encode_to_vec().into())
    }

    fn topic(name: &str, id: u8) -> Record {
        Record::Topic(TopicRecord { name: name.into(), topic_id: vec![id; 16].into() })
    }

    /// Raft reports its metrics each time it has woken up. A slow machine only makes the count smaller.
    #[tokio::test(flavor = "multi_thread")]
    async fn an_idle_leader_wakes_raft_only_for_heartbeats() {
        let directory = tempfile::tempdir().unwrap();
        let (controller, _) = alone(directory.path()).await;
        let (mut metrics, began) = (controller.raft.metrics(), std::time::Instant::now());
        for _ in 0..20 {
            metrics.changed().await.unwrap();
        }
        assert!(began.elapsed() > Duration::from_secs(1), "{:?}", began.elapsed());
        controller.shut_down().await;
    }

    /// Software that did not compare the terms of leaderships could write such an entry. It stopped every controller, at every start.
    #[tokio::test(flavor = "multi_thread")]
    async fn an_entry_that_contradicts_the_state_is_left_out_now_and_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let (controller, term) = alone(directory.path()).await;
        let removal = Record::RemoveTopic(RemoveTopicRecord { topic_id: vec![9; 16].into() });
        let refusal = write(&controller.raft, batch([topic("half", 1), removal], None), term).await;
        assert_eq!(refusal, Err(NotWritten::Refused));
        write(&controller.raft, batch([topic("next", 2)], None), term).await.unwrap();
        let check = |controller: &Controller| {
            let image = controller.image();
            assert!(image.topic_by_name("half").is_none() && image.topic_by_name("next").is_some());
            assert_eq!((image.refused().count, controller.waits_for()), (1, None));
            assert!(controller.metrics()().contains("ottla_controller_refused_entries_total 1"));
        };
        check(&controller);
        controller.abandon().await;
        drop(controller);
        let (controller, term) = alone(directory.path()).await;
        write(&controller.raft, batch([topic("later", 3)], None), term).await.unwrap();
        check(&controller);
        controller.abandon().await;
    }

    /// Ending for it would take the quorum along in a rolling upgrade, and start again for ever.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_controller_that_does_not_understand_an_entry_goes_no_further_and_does_not_end() {
        let directory = tempfile::tempdir().unwrap();
        let (controller, term) = alone(directory.path()).await;
        // One record, of kind 100.
        let unknown = Batch(bytes::Bytes::from_static(&[0x0a, 3, 0xa2, 0x06, 0]));
        let refusal = write(&controller.raft, unknown, term).await;
        assert!(matches!(refusal, Err(NotWritten::Unconfirmed(_))), "{refusal:?}");
        let check = async |controller: &Controller, term| {
            let written = write(&controller.raft, batch([topic("later", 3)], None), term).await;
            let is_lost = matches!(written, Err(NotWritten::NotLeader | NotWritten::Unconfirmed(_)));
            assert!(is_lost, "{written:?}");
            assert!(controller.image().topic_by_name("later").is_none());
            assert!(
                controller.waits_for().unwrap().contains("newer version"),
                "{:?}",
                controller.waits_for()
            );
            assert!(controller.metrics()().contains("ottla_controller_metadata_unreadable 1"));
            let failed = tokio::time::timeout(Duration::from_millis(200), controller.failed()).await;
            assert!(failed.is_err(), "{failed:?}");
        };
        check(&controller, term).await;
        controller.abandon().await;
        drop(controller);
        // It reads the entry again before or after it would elect itself: it may have no leader now.
        let controller = start(directory.path()).await;
        controller.machine.watch_unreadable().wait_for(Option::is_some).await.unwrap();
        check(&controller, term).await;
        controller.abandon().await;
    }

    /// Two versions that judge an entry differently have two states. The one that follows notices it with the next entry.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_controller_notices_that_the_leader_has_another_state() {
        let directory = tempfile::tempdir().unwrap();
        let (controller, term) = alone(directory.path()).await;
        write(&controller.raft, batch([topic("a", 1)], None), term).await.unwrap();
        write(&controller.raft, batch([topic("b", 2)], Some(false)), term).await.unwrap();
        assert!(write(&controller.raft, batch([topic("c", 3)], Some(true)), term).await.is_err());
        let reason = controller.waits_for().unwrap();
        assert!(reason.contains("a different state"), "{reason}");
        controller.abandon().await;
    }

    /// Leadership that was lost and won again is another one: what was decided before rests on a state that may be past.
    #[tokio::test(flavor = "multi_thread")]
    async fn an_entry_of_an_earlier_leadership_is_not_taken() {
        let directory = tempfile::tempdir().unwrap();
        let (controller, term) = alone(directory.path()).await;
        let entry = crate::types::Batch::default;
        let refusal = write(&controller.raft, entry(), term - 1).await;
        assert_eq!(refusal, Err(NotWritten::NotLeader));
        let index = write(&controller.raft, entry(), term).await.unwrap();
        assert!(controller.machine.image().index().0 >= index);
        controller.abandon().await;
    }

    #[test]
    fn a_controller_that_lost_its_log_is_another_member() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let reopened = || {
            open(path, 1).map(|opened| {
                opened.store.close();
                opened.identity.raft_id()
            })
        };
        let opened = open(path, 1).unwrap();
        let first = opened.identity.raft_id();
        opened.identity.adopt_cluster("abc", "a test").unwrap();
        opened.store.close();
        drop(opened);
        assert_eq!(reopened().unwrap(), first, "it has not voted yet");
        Identity::open(path, 1).unwrap().note_voter().unwrap();
        std::fs::remove_dir_all(path.join(LOG_DIRECTORY)).unwrap();
        let other = reopened().unwrap();
        assert!(other.node_id == 1 && other != first);
        let to_join = Identity::open(path, 1).unwrap().cluster_to_join();
        assert_eq!(to_join.as_deref(), Some("abc"), "it joins its own cluster, and forms none");
    }
}
