//! Starts and stops a broker.
//!
//! To start, it binds the ports and checks the settings first, because these fail most often. Then it registers, because
//! everything else needs the broker epoch. Then it opens the logs, and last it accepts clients. Until the cluster has accepted
//! the broker, it changes nothing on its disks: they may belong to another cluster or to a node that runs elsewhere.
//!
//! To stop, it moves the leadership away and lets clients follow. Then it closes the connections, stops replicating, closes the
//! logs, and writes the marker of a clean stop.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_api::network::dynamic_limits;
use ottla_api::network::{ConnectionContext, ConnectionLimits, Handler, Listener};
use ottla_api::options::BrokerOptions;
use ottla_link::{Grant, ImageHandle};
use ottla_metadata::config;
use ottla_metadata::election::may_lead;
use ottla_metadata::image::BrokerId;
use ottla_partitions::ReplicaManager;
use ottla_partitions::directories::{CORDONED, Directories, OpenError, check_cordons};
use ottla_proto::controller::RegisterBrokerRequest;
use ottla_security::{Memory, NodeSecurity, SecurityError};
use ottla_tier_store::{TierOptions, TierStore};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::registration::{advertised, register, registration};
use crate::start::Start;
pub use crate::start_error::StartError;

/// A controlled shutdown that takes longer than this is cut short: the others will notice soon enough.
const CONTROLLED_SHUTDOWN_MAX: Duration = Duration::from_secs(30);
/// The same for a broker that has nobody to hand over to. If the others have stopped, the quorum has often gone with them.
const LAST_SHUTDOWN_MAX: Duration = Duration::from_secs(1);
/// How long clients can still reach this broker after its leadership has moved away. If it refuses a producer and names the next
/// leader, the producer goes there immediately. If the connection simply ended during a request, the producer would first have to
/// ask for the leader.
const FAREWELL: Duration = Duration::from_millis(100);
/// How long a broker that may stop waits for the metadata that names the next leaders.
const SUCCESSORS_WAIT_MAX: Duration = Duration::from_secs(5);
/// How often it is looked whether clients are there still.
const FAREWELL_LOOK: Duration = Duration::from_millis(10);
/// A start that opens many logs, or checks large ones, says so often how far it is: at `/readyz`, and, one time in ten, in the log.
const RECOVERY_TOLD_EVERY: Duration = Duration::from_millis(500);
const RECOVERY_LOGGED_EVERY: u32 = 10;

/// A running broker.
pub struct Broker {
    context: Arc<BrokerContext>,
    addresses: Vec<(String, SocketAddr)>,
    tasks: TaskTracker,
    connections: TaskTracker,
    /// Ends accepting and the connections.
    stop_clients: CancellationToken,
    /// Ends everything else.
    stop: CancellationToken,
    want_shut_down: watch::Sender<bool>,
    may_stop: watch::Receiver<bool>,
    fenced: watch::Receiver<bool>,
    failed: watch::Receiver<Option<String>>,
}

/// A broker whose settings are right and whose ports are bound. Nothing on disk has changed.
pub struct PreparedBroker {
    options: BrokerOptions,
    security: Arc<NodeSecurity>,
    listeners: Vec<(String, Listener)>,
    addresses: Vec<(String, SocketAddr)>,
}

/// A broker that the cluster has taken. Its logs are not open yet.
pub struct RegisteredBroker {
    prepared: PreparedBroker,
    directories: Directories,
    grant: Arc<Grant>,
    registration: RegisterBrokerRequest,
    epoch: i64,
}

impl PreparedBroker {
    /// Claims the log directories and registers; returns when the cluster has taken the broker.
    pub fn register(self) -> BoxFuture<'static, Result<RegisteredBroker, StartError>> {
        Box::pin(self.claim_and_register())
    }

    async fn claim_and_register(self) -> Result<RegisteredBroker, StartError> {
        let (replica, properties) = (self.options.replica.clone(), Arc::clone(&self.options.properties));
        let claimed = tokio::task::spawn_blocking(move || Directories::claim(&replica, &properties)).await;
        let directories = claimed.map_err(|error| StartError::Interrupted(error.to_string()))??;
        let advertised = advertised(&self.options.advertised_listeners, &self.addresses);
        let registration = registration(&self.options, &directories, advertised);
        let grant = Arc::new(Grant::new());
        // Until a controller says it.
        let lease_ms = config::get_i64(&self.options.properties, "broker.session.timeout.ms");
        grant.set_lease_ms(u64::try_from(lease_ms).unwrap_or(0));
        let epoch = register(&self.options, &grant, &directories, &registration).await?;
        Ok(RegisteredBroker { prepared: self, directories, grant, registration, epoch })
    }
}

impl RegisteredBroker {
    /// Opens the logs and follows the metadata. The listeners accept as soon as the cluster lets the broker serve.
    /// `handler` creates what answers their requests.
    pub fn start(
        self,
        handler: fn(Arc<BrokerContext>) -> Handler,
    ) -> BoxFuture<'static, Result<Broker, StartError>> {
        Box::pin(self.open_and_start(handler))
    }

    async fn open_and_start(self, handler: fn(Arc<BrokerContext>) -> Handler) -> Result<Broker, StartError> {
        let Self { prepared, directories, grant, registration, epoch } = self;
        let PreparedBroker { options, security, listeners, addresses } = prepared;
        let replicas = open_replicas(&options, directories, Arc::clone(&grant)).await?;
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let context = Arc::new(BrokerContext::new(options, security, replicas, grant, &tasks, &stop));
        let (failed_sender, failed) = watch::channel(None);
        let start = Start { context: &context, tasks: &tasks, stop: &stop, failed: failed_sender };
        start.follow(epoch);
        context.security.start(context.image.clone(), &tasks, &stop);
        context.image.wait_for(epoch, context.options.registration_timeout).await;
        let image = context.image.current();
        for (property, in_file, of_cluster) in config::overruled(&image, &context.options.properties) {
            tracing::warn!(
                property,
                in_file,
                of_cluster,
                "ignoring the value in the property file: all nodes use the cluster's value; change it with 'ottla config set --cluster'"
            );
        }
        start.replicate();
        let (want_shut_down, may_stop, fenced) = start.keep_session(epoch, registration);
        let stop_clients = stop.child_token();
        let connections = accept(&context, &handler(Arc::clone(&context)), listeners, &fenced, &stop_clients);
        start.publish_metrics();
        Ok(Broker {
            context,
            addresses,
            tasks,
            connections,
            stop_clients,
            stop,
            want_shut_down,
            may_stop,
            fenced,
            failed,
        })
    }
}

impl Broker {
    /// Looks at the settings and binds the listeners.
    pub async fn prepare(mut options: BrokerOptions) -> Result<PreparedBroker, StartError> {
        options.status.set("broker", Some("starting".into()));
        let cordoned = config::get_string(&options.properties, CORDONED);
        check_cordons(&options.replica.log_dirs, cordoned).map_err(OpenError::Cordoned)?;
        let security = security(&options)?;
        if let Some(log_dir) = options.replica.log_dirs.first() {
            options.replica.tier =
                TierOptions::of(&options.properties, log_dir)?.map(TierStore::open).transpose()?;
        }
        let mut listeners = Vec::new();
        for listener in &options.listeners {
            listeners
                .push((listener.name.clone(), Listener::bind(listener).await.map_err(StartError::Listen)?));
        }
        let addresses = bound(&listeners)?;
        Ok(PreparedBroker { options, security, listeners, addresses })
    }

    /// What the listeners are bound to: name and address.
    pub fn addresses(&self) -> &[(String, SocketAddr)] {
        &self.addresses
    }

    /// The replicas on this node.
    pub fn replicas(&self) -> Arc<ReplicaManager> {
        Arc::clone(&self.context.replicas)
    }

    /// The tasks that the broker waits for before it closes its logs, and the token that tells them to end.
    pub fn tasks(&self) -> (&TaskTracker, CancellationToken) {
        (&self.tasks, self.stop.child_token())
    }

    /// What it was started with.
    pub fn options(&self) -> &BrokerOptions {
        &self.context.options
    }

    /// What the console, the schema registry and the REST API work with.
    pub fn context(&self) -> Arc<BrokerContext> {
        Arc::clone(&self.context)
    }

    /// Waits until the cluster lets this broker serve.
    pub fn unfenced(&self) -> impl Future<Output = ()> + use<> {
        let mut fenced = self.fenced.clone();
        // The sender lives as long as this broker.
        async move { drop(fenced.wait_for(|fenced| !fenced).await) }
    }

    /// Ends when something happened that this process cannot go on after; the text says what.
    pub async fn failed(&self) -> String {
        let mut failed = self.failed.clone();
        match failed.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => std::future::pending().await,
        }
    }

    /// Controlled shutdown: leadership moves first, then everything ends, in phases.
    pub async fn shut_down(self) {
        self.context.options.status.set("broker", Some("stopping".into()));
        if self.context.options.controlled_shutdown_enable {
            self.want_shut_down.send_replace(true);
            // A bool, and not what was waited for: that holds a lock of the channel, and the session that sends would stand
            // still for it.
            let moved = {
                let mut may_stop = self.may_stop.clone();
                let moved = may_stop.wait_for(|may_stop| *may_stop);
                let is_last = async {
                    await_no_successor(&self.context.image, BrokerId(self.context.options.node_id)).await;
                    tokio::time::sleep(LAST_SHUTDOWN_MAX).await;
                };
                tokio::select! {
                    moved = tokio::time::timeout(CONTROLLED_SHUTDOWN_MAX, moved) => matches!(moved, Ok(Ok(_))),
                    () = is_last => false,
                }
            };
            tracing::info!(moved, "leadership handover finished");
            if moved {
                self.see_off().await;
            }
        }
        self.stop_clients.cancel();
        self.connections.close();
        let connections = self.connections.len();
        self.connections.wait().await;
        tracing::info!(connections, "all connections are closed");
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        let replicas = Arc::clone(&self.context.replicas);
        if let Err(error) = tokio::task::spawn_blocking(move || replicas.close()).await {
            tracing::error!(%error, "some logs were not closed cleanly");
        }
        tracing::info!("broker stopped");
    }
}

impl Broker {
    /// Serves on for a moment, where there are clients and somebody else to go to.
    async fn see_off(&self) {
        let own = BrokerId(self.context.options.node_id);
        if !has_successor(&self.context.image, own) {
            return;
        }
        // The controller's permission to stop can overtake the entry that begins the shutdown and moves the leadership.
        let deadline = tokio::time::Instant::now() + SUCCESSORS_WAIT_MAX;
        while may_lead(&self.context.image.current(), own) && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(FAREWELL_LOOK).await;
        }
        let is_left = || self.context.connections.get().is_none_or(|limits| limits.open() == 0);
        let deadline = tokio::time::Instant::now() + FAREWELL;
        while !is_left() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(FAREWELL_LOOK).await;
        }
    }
}

/// Whether another broker could take over partitions.
fn has_successor(image: &ImageHandle, own: BrokerId) -> bool {
    image.current().brokers().any(|broker| broker.id != own && broker.is_eligible())
}

async fn await_no_successor(image: &ImageHandle, own: BrokerId) {
    // The handle keeps the sender alive.
    drop(image.watch().wait_for(|_| !has_successor(image, own)).await);
}

fn security(options: &BrokerOptions) -> Result<Arc<NodeSecurity>, SecurityError> {
    let listeners: Vec<_> =
        options.listeners.iter().map(|listener| (listener.name.clone(), listener.protocol)).collect();
    NodeSecurity::open(
        &listeners,
        &options.inter_broker_listener,
        options.replica.peer_security.clone(),
        Arc::clone(&options.properties),
        options.node_id,
    )
}

fn bound(listeners: &[(String, Listener)]) -> Result<Vec<(String, SocketAddr)>, StartError> {
    listeners
        .iter()
        .map(|(name, listener)| Ok((name.clone(), listener.local_address().map_err(StartError::Listen)?)))
        .collect()
}

async fn open_replicas(
    options: &BrokerOptions,
    directories: Directories,
    grant: Arc<Grant>,
) -> Result<Arc<ReplicaManager>, StartError> {
    let replica_options = options.replica.clone();
    let properties = Arc::clone(&options.properties);
    let recovery = Arc::clone(&replica_options.recovery);
    let load = move || ReplicaManager::load(directories, replica_options, properties, grant);
    let mut opening = tokio::task::spawn_blocking(load);
    let mut pauses = 0_u32;
    let opened = loop {
        tokio::select! {
            opened = &mut opening => break opened,
            () = tokio::time::sleep(RECOVERY_TOLD_EVERY) => {}
        }
        if recovery.is_done() {
            continue;
        }
        options.status.set("broker", Some(recovery.to_string()));
        if pauses.is_multiple_of(RECOVERY_LOGGED_EVERY) {
            tracing::info!("{recovery}");
        }
        pauses += 1;
    };
    options.status.set("broker", Some("starting".into()));
    Ok(opened.map_err(|error| StartError::Interrupted(error.to_string()))??)
}

/// Accepts on every listener once the cluster lets this broker serve. Clients that connect earlier wait in the backlog: an
/// answer that names no broker would send them away for longer than the wait takes.
fn accept(
    context: &Arc<BrokerContext>,
    handler: &Handler,
    listeners: Vec<(String, Listener)>,
    fenced: &watch::Receiver<bool>,
    stop_clients: &CancellationToken,
) -> TaskTracker {
    let connections = TaskTracker::new();
    let options = &context.options;
    let limits = ConnectionLimits::new(
        options.connections_max.clone(),
        options.connection_rate_max.clone(),
        Arc::clone(&context.quotas),
        options.quota_windows.client,
    );
    // Nobody else sets it.
    drop(context.connections.set(Arc::clone(&limits)));
    dynamic_limits::follow(&limits, options, &context.image, &connections, stop_clients);
    for (name, listener) in listeners {
        let Some(security) = context.security.listener(&name) else { continue };
        let broker = Arc::clone(context);
        let shared = Arc::new(ConnectionContext {
            handler: Arc::clone(handler),
            may_replicate: Box::new(move |client| {
                let access = broker.access_of(&client.principal.to_string().into(), &client.host);
                access.has_cluster(Operation::ClusterAction)
            }),
            times: Some(context.metrics.requests.clone()),
            security,
            listener: name.into(),
            frame_bytes_max: options.request_bytes_max,
            idle_max: options.connection_idle_max,
            stalled_max: options.connection_stalled_max,
            memory: Memory::of_process(),
        });
        let accepting =
            listener.accept(shared, Arc::clone(&limits), connections.clone(), stop_clients.clone());
        let mut fenced = fenced.clone();
        let stopping = stop_clients.clone();
        connections.spawn(async move {
            tokio::select! {
                unfenced = fenced.wait_for(|fenced| !fenced) => if unfenced.is_err() { return },
                () = stopping.cancelled() => return,
            }
            accepting.await;
        });
    }
    connections
}
