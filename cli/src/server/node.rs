//! Starts and stops a node.
//!
//! To start, it binds all ports and checks the settings first, because most errors are there and nothing has happened yet. Then
//! it starts the controller and the gRPC server, because the broker registers through them, and the broker last. A node that
//! takes over a Kafka cluster first waits until all nodes agree on what it begins with.
//!
//! To stop, it begins with the schema registry and the REST API, which need the broker. The broker is next, because it needs the quorum
//! to move its leaders. Then the controller hands over its leadership. gRPC and the HTTP port stop last.

use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use ottla_admin::grpc::{AdminService, node_gate};
use ottla_api::quotas::Quotas;
use ottla_broker::{Broker, StartError};
use ottla_commands::failure::Failure;
use ottla_commands::node_config::{Address, HttpAddress, NodeConfig};
use ottla_console::Console;
use ottla_controller::{Controller, ControllerOptions};
use ottla_handlers::Dispatcher;
use ottla_link::control_runtime::spawn_once;
use ottla_link::{ControlRuntime, ControllerClient, ImageHandle, NodeStatus, follow_metadata};
use ottla_log::directory::{self, DirectoryLock, Owner};
use ottla_metadata::config::get_i32;
use ottla_metadata::image::{MetadataDelta, MetadataImage};
use ottla_security::{Doors, Entrance, GrpcSecurity, HttpSecurity, NodeLogin};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::{Routes, RoutesBuilder};
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use uuid::Uuid;

use super::client_ports::ClientPorts;
use super::grpc_port::GrpcPort;
use super::options::{self, Shared};
use super::own_thread;
use super::ports::Ports;
use super::secret;
use ottla_commands::adopt::roll_call::{self, RollCall};
use ottla_commands::adopt::{Beginning, progress};

/// The other controllers get so long to say which cluster they belong to.
const STRANGERS_PATIENCE: Duration = Duration::from_millis(500);

/// A running node.
pub(crate) struct Node {
    id: i32,
    /// Addresses of the Kafka listeners.
    pub(crate) kafka: Vec<String>,
    /// Where gRPC is reached, if it is.
    pub(crate) grpc: Option<String>,
    /// The HTTP port, if there is one.
    pub(crate) http: Option<String>,
    /// The schema registry and the REST API.
    pub(crate) client_ports: ClientPorts,
    controller: Option<Arc<Controller>>,
    broker: Option<Broker>,
    health: Option<HealthReporter>,
    /// Ends gRPC, HTTP and the following of metadata.
    stop: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
    /// Held as long as the node runs: no other process may have the controller's directory.
    lock: Option<DirectoryLock>,
    security: GrpcSecurity,
    nodes: NodeLogin,
    doors: Doors,
}

impl Node {
    /// Starts all roles; returns when the broker is registered and takes connections. A cluster that is formed begins with
    /// `first`.
    pub(crate) async fn start(
        config: &NodeConfig,
        ports: Ports,
        first: impl Into<Beginning>,
        control: &ControlRuntime,
    ) -> anyhow::Result<Self> {
        let connections_max = get_i32(&config.properties, "ottla.connections.max");
        Entrance::of_process().set_max(usize::try_from(connections_max).unwrap_or(0));
        let name = &config.controller_listener;
        let image = ImageHandle::default();
        let protocol = config.protocol(name);
        let nodes = secret::login(config)?;
        secret::warn(config);
        let own = (image.clone(), config.node_id);
        let security = GrpcSecurity::open(name, protocol, &config.properties, own.clone(), nodes.clone())
            .map_err(|error| Failure::usage(error.to_string()))?;
        let kafka: Vec<_> = config
            .listeners
            .iter()
            .map(|listener| (listener.name.clone(), config.protocol(&listener.name)))
            .collect();
        let doors = Doors::new(&kafka, (name, protocol), &config.properties, own).with_grpc(&security);
        let controllers = config.controllers.iter().map(ToString::to_string).collect();
        let shared = Shared {
            controller: ControllerClient::dialled(controllers, security.dial(control)),
            control: control.clone(),
            image,
            status: NodeStatus::new(),
            quotas: Quotas::new(options::quota_windows(&config.properties)),
        };
        let mut node = Self {
            id: config.node_id,
            kafka: Vec::new(),
            grpc: None,
            http: None,
            client_ports: ClientPorts::default(),
            controller: None,
            broker: None,
            health: None,
            stop: CancellationToken::new(),
            tasks: Vec::new(),
            lock: None,
            security,
            nodes,
            doors,
        };
        let first = first.into();
        // One of several nodes must keep what it has promised the others.
        let adopts = first.adopts && first.report.is_none();
        let started = node.start_roles(config, ports, shared, first).await;
        match started {
            Ok(()) => Ok(node),
            Err(error) => {
                // Another process may have the directory, or want it as soon as this one lets it go.
                let lock = node.lock.take();
                // What has started stops in order, so that the next start finds nothing half done.
                node.shut_down().await;
                if adopts
                    && lock.is_some()
                    && let Err(error) = on_disk(config, progress::undo).await
                {
                    tracing::warn!("{error:#}");
                }
                drop(lock);
                Err(error)
            }
        }
    }

    async fn start_roles(
        &mut self,
        config: &NodeConfig,
        ports: Ports,
        shared: Shared,
        mut first: Beginning,
    ) -> anyhow::Result<()> {
        options::limit_memory(&config.properties);
        if config.roles.broker {
            shared.status.set("broker", Some("starting".into()));
        }
        let replicas = Arc::new(OnceLock::new());
        let admin = AdminService::new(
            self.id,
            shared.image.clone(),
            shared.controller.clone(),
            Arc::clone(&replicas),
            Arc::clone(&config.properties),
            self.doors.clone(),
            Arc::clone(&shared.quotas),
        );
        let console = Console::new(admin.clone());
        if let (Some(listener), Some(grpc)) = (&ports.grpc, &config.grpc) {
            // A port that was left to the system is known only now.
            let bound = listener.local_addr()?.port();
            let port = if grpc.endpoint.port == 0 { bound } else { grpc.endpoint.port };
            self.grpc = Some(Address { port, ..grpc.endpoint.clone() }.to_string());
        }
        // What may be wrong with the broker's settings is known before anything is written.
        let broker = if config.roles.broker {
            Some(Broker::prepare(options::broker(config, self.grpc.clone(), shared.clone())).await?)
        } else {
            None
        };
        let https = self.open_https(config, &shared)?;
        if let Some(listener) = ports.http {
            self.serve_http(config, listener, &shared, Arc::clone(&console), https.clone())?;
        }
        if first.report.is_some() {
            first = self.agree(config, first, ports.grpc.as_ref(), &admin, &shared).await?;
        }
        let adopts = first.adopts;
        if config.roles.controller {
            refuse_strangers(config, &shared.controller).await?;
        }
        if config.roles.controller || adopts {
            self.lock = Some(lock(config).await?);
            first = on_disk(config, move |path| first.begin(path).map(|()| first)).await?;
        }
        let mut routes = RoutesBuilder::from(admin.routes());
        if config.roles.controller {
            let (gate, dial) = (node_gate(&admin, &self.nodes), self.security.dial(&shared.control));
            if let Some(agreement) = first.agreement {
                RollCall::Closed(agreement).add_to(&mut routes, gate.clone());
            }
            let options = ControllerOptions {
                first_records: first.records,
                cluster_id: first.cluster_id,
                disks_of: first.disks_of,
                dial,
                gate,
                ..options::controller(config)
            };
            let starting = shared.control.spawn(Controller::start(options));
            let controller = Arc::new(starting.await.context("startup was interrupted")??);
            claim(&config.metadata_dir, config.node_id, &controller).await?;
            controller.add_routes(&mut routes);
            shared.status.add_metrics(controller.metrics());
            self.controller = Some(controller);
        }
        if let Some(listener) = ports.grpc {
            self.serve_grpc(listener, routes.routes(), admin, &shared.control).await?;
        }
        let Some(broker) = broker else {
            self.follow(&shared);
            self.claim_later(config);
            if adopts {
                self.end_take_over_later(config);
            }
            return Ok(());
        };
        let broker = broker.register().await.map_err(|error| self.explain(error))?;
        if adopts {
            // Before the first log is opened: as long as the marker is there, the disks can be Kafka's again.
            on_disk(config, progress::end).await?;
        }
        let broker = broker.start(Dispatcher::handler).await?;
        // Nobody else sets it.
        drop(replicas.set(broker.replicas()));
        let (tasks, stop) = broker.tasks();
        console.attach(&broker.context(), tasks, stop);
        self.kafka = broker.addresses().iter().map(|(name, bound)| advertised(config, name, bound)).collect();
        let broker = self.broker.insert(broker);
        for port in ports.clients {
            self.client_ports.serve(port, broker, console.login(), https.clone())?;
        }
        Ok(())
    }

    /// Gets what the nodes of Kafka's cluster agree on, from this node's disk or from a controller. Writes nothing.
    async fn agree(
        &mut self,
        config: &NodeConfig,
        mut first: Beginning,
        grpc: Option<&TcpListener>,
        admin: &AdminService,
        shared: &Shared,
    ) -> anyhow::Result<Beginning> {
        let report = first.report.take().unwrap_or_default();
        let agreement = match first.agreement.take() {
            Some(stored) => stored,
            None => {
                let stop = self.stop.child_token();
                let _until_agreed = stop.clone().drop_guard();
                let deciding = RollCall::open(&report).zip(grpc);
                let decides = deciding.is_some();
                if let Some((service, listener)) = deciding {
                    let mut routes = RoutesBuilder::default();
                    service.add_to(&mut routes, node_gate(admin, &self.nodes));
                    // The port stays bound for the server that follows this one.
                    let socket = std::net::TcpListener::from(listener.as_fd().try_clone_to_owned()?);
                    let _control = shared.control.enter();
                    self.serve_routes(TcpListener::from_std(socket)?, routes.routes(), admin.clone(), stop)?;
                }
                let dial = self.security.dial(&shared.control);
                let agreed = roll_call::report(config, &report, &dial, &shared.status).await;
                if agreed.is_err() && decides {
                    tokio::time::sleep(roll_call::REFUSAL_LINGER).await;
                }
                Arc::new(agreed?)
            }
        };
        let config = config.clone();
        let agreed = tokio::task::spawn_blocking(move || first.agree(&config, agreement).map(|()| first));
        agreed.await.context("startup was interrupted")?
    }

    /// A controller without a broker needs Kafka's metadata until the new cluster has committed it.
    fn end_take_over_later(&mut self, config: &NodeConfig) {
        let Some(controller) = self.controller.clone() else { return };
        let (config, stop) = (config.clone(), self.stop.clone());
        self.tasks.push(spawn_once(async move {
            let mut applied = controller.watch_applied();
            let begun = async {
                while controller.image().cluster_id().is_empty() {
                    applied.changed().await.ok()?;
                }
                Some(())
            };
            if stop.run_until_cancelled(begun).await.flatten().is_some()
                && let Err(error) = on_disk(&config, progress::end).await
            {
                tracing::warn!("the next start needs --adopt again: {error:#}");
            }
        }));
    }

    /// Tells a broker that could not register which controllers it waited for.
    fn explain(&self, error: StartError) -> anyhow::Error {
        if !matches!(error, StartError::Registration(..)) {
            return error.into();
        }
        let waited_for = self.controller.as_ref().and_then(|controller| controller.waits_for());
        let hint = waited_for.unwrap_or_else(|| {
            "a majority of the controllers must be running, and when a new cluster starts for the first time, all of them"
                .to_owned()
        });
        Failure::new(error.to_string()).hint(hint).into()
    }

    /// Reads the key and certificates of the HTTP ports, if any of them uses TLS, and keeps them up to date.
    fn open_https(
        &mut self,
        config: &NodeConfig,
        shared: &Shared,
    ) -> Result<Option<Arc<HttpSecurity>>, Failure> {
        if !config.has_https() {
            return Ok(None);
        }
        let security = HttpSecurity::open(&config.properties, shared.image.clone(), self.id)
            .map_err(|error| Failure::usage(error.to_string()))?;
        self.tasks.push(shared.control.spawn(Arc::clone(&security).keep_fresh(self.stop.clone())));
        Ok(Some(security))
    }

    fn serve_http(
        &mut self,
        config: &NodeConfig,
        listener: TcpListener,
        shared: &Shared,
        console: Arc<Console>,
        https: Option<Arc<HttpSecurity>>,
    ) -> anyhow::Result<()> {
        let bound = listener.local_addr()?;
        let address = Address { host: bound.ip().to_string(), port: bound.port() };
        let is_tls = config.http.as_ref().is_some_and(|http| http.is_tls);
        self.http = Some(HttpAddress { address, is_tls }.to_string());
        let security = https.filter(|_| is_tls);
        let (status, stop) = (Arc::clone(&shared.status), self.stop.clone());
        let work = tokio::runtime::Handle::current();
        let serving = ottla_console::serve(listener, status, console, security, work, stop);
        let _control = shared.control.enter();
        self.tasks
            .push(own_thread::spawn("http", serving).context("cannot start the thread for the HTTP port")?);
        Ok(())
    }

    async fn serve_grpc(
        &mut self,
        listener: TcpListener,
        routes: Routes,
        admin: AdminService,
        control: &ControlRuntime,
    ) -> anyhow::Result<()> {
        let (reporter, health) = tonic_health::server::health_reporter();
        reporter.set_service_status("", ServingStatus::NotServing).await;
        let reflection = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(ottla_proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .build_v1()
            .context("gRPC reflection is not available")?;
        let routes = routes.add_service(health).add_service(reflection);
        let _control = control.enter();
        self.tasks.push(spawn_once(self.security.clone().keep_fresh(self.stop.clone())));
        self.serve_routes(listener, routes, admin, self.stop.clone())?;
        self.health = Some(reporter);
        Ok(())
    }

    /// Call this on the control threads.
    fn serve_routes(
        &mut self,
        listener: TcpListener,
        routes: Routes,
        admin: AdminService,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let incoming = self.security.incoming(listener, stop.clone());
        let serving = GrpcPort { routes, admin, nodes: self.nodes.clone(), stop }.serve(incoming);
        self.tasks.extend(serving.context("cannot start the thread for gRPC clients")?);
        Ok(())
    }

    /// A broker writes the cluster's id beside its logs when it registers; a node without one does so when it is part of a
    /// cluster.
    fn claim_later(&mut self, config: &NodeConfig) {
        let Some(controller) = self.controller.clone() else { return };
        let (metadata_dir, node_id, stop) = (config.metadata_dir.clone(), config.node_id, self.stop.clone());
        self.tasks.push(spawn_once(async move {
            let mut applied = controller.watch_applied();
            let joined = async { applied.wait_for(|index| *index >= 0).await.is_ok() };
            if stop.run_until_cancelled(joined).await != Some(true) {
                return;
            }
            if let Err(error) = claim(&metadata_dir, node_id, &controller).await {
                tracing::warn!("cannot store the cluster id next to the metadata: {error:#}");
            }
        }));
    }

    /// A node without a broker follows the metadata for its admin plane alone.
    fn follow(&mut self, shared: &Shared) {
        let (client, image) = (shared.controller.clone(), shared.image.clone());
        // Without a broker there is no registration to wait for.
        let quotas = Arc::clone(&shared.quotas);
        let on_image = move |image: &Arc<MetadataImage>, delta: Option<&MetadataDelta>| {
            quotas.apply_image(image, delta);
        };
        let follow = follow_metadata(client, self.id, image, 0, on_image, self.stop.clone());
        self.tasks.push(spawn_once(follow));
    }

    /// Waits until the cluster lets the node serve.
    pub(crate) async fn ready(&self) {
        if let Some(broker) = &self.broker {
            broker.unfenced().await;
        }
        if let Some(health) = &self.health {
            health.set_service_status("", ServingStatus::Serving).await;
        }
    }

    /// Ends when something happened that the node cannot go on after; says what.
    pub(crate) async fn failed(&self) -> String {
        let controller = async {
            match &self.controller {
                Some(controller) => controller.failed().await,
                None => std::future::pending().await,
            }
        };
        let broker = async {
            match &self.broker {
                Some(broker) => broker.failed().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            reason = controller => reason,
            reason = broker => reason,
        }
    }

    /// Stops in order; leadership moves away first.
    pub(crate) async fn shut_down(mut self) {
        if let Some(health) = &self.health {
            health.set_service_status("", ServingStatus::NotServing).await;
        }
        self.client_ports.shut_down().await;
        if let Some(broker) = self.broker.take() {
            broker.shut_down().await;
        }
        if let Some(controller) = self.controller.take() {
            controller.shut_down().await;
        }
        self.stop.cancel();
        for task in self.tasks.drain(..) {
            // A task that panicked has said so.
            drop(task.await);
        }
        drop(self.lock.take());
        tracing::info!(node = self.id, "node stopped");
    }
}

/// The address at which clients reach a Kafka listener.
fn advertised(config: &NodeConfig, name: &str, bound: &SocketAddr) -> String {
    let told = config.advertised.iter().find(|listener| listener.name == name);
    let host = told.map_or_else(|| bound.ip().to_string(), |listener| listener.address.host.clone());
    let port = told.map(|listener| listener.address.port).filter(|port| *port != 0);
    Address { host, port: port.unwrap_or(bound.port()) }.to_string()
}

/// The other controllers may be of another cluster than this disk: they are asked before anything is written to it. If none of them
/// answers, it is found out later.
async fn refuse_strangers(config: &NodeConfig, controllers: &ControllerClient) -> anyhow::Result<()> {
    let owner = ottla_controller::owner_of(&config.metadata_dir)?;
    let Some((_, own)) = owner.filter(|(_, cluster)| !cluster.is_empty()) else { return Ok(()) };
    let others = config.voters.iter().filter(|(id, _)| *id != config.node_id);
    let others = others.map(|(_, address)| address.to_string()).collect();
    let Some((endpoint, cluster)) = controllers.other_cluster(&own, others, STRANGERS_PATIENCE).await else {
        return Ok(());
    };
    let metadata = config.metadata_dir.display();
    let text = format!(
        "{metadata} belongs to cluster {own}, but the controller at {endpoint} belongs to cluster {cluster}"
    );
    Err(Failure::new(text).hint("check controller.quorum.voters, log.dirs and metadata.log.dir").into())
}

/// Writes `meta.properties` next to the controller's directory if it does not exist. Kafka's `kafka-metadata-quorum.sh
/// add-controller` reads the directory id there, which it needs to give this disk a vote. An existing file stays as it is; `ottla
/// quorum status` always shows the id.
async fn claim(metadata_dir: &Path, node_id: i32, controller: &Controller) -> anyhow::Result<()> {
    let Some(base) = metadata_dir.parent().map(Path::to_path_buf) else { return Ok(()) };
    let directory_id = Uuid::from_bytes(controller.incarnation());
    let owner = Owner { cluster_id: controller.cluster_id(), node_id, directory_id };
    let written = tokio::task::spawn_blocking(move || match directory::read_owner(&base)? {
        None => directory::write_owner(&base, &owner),
        // The cluster was not known when it was written.
        Some(old) if old == (Owner { cluster_id: String::new(), ..owner.clone() }) => {
            directory::write_owner(&base, &owner)
        }
        Some(_) => Ok(()),
    });
    Ok(written.await.context("startup was interrupted")??)
}

/// Does something in the metadata directory, where it may block.
async fn on_disk<T: Send + 'static>(
    config: &NodeConfig,
    work: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let path = config.metadata_dir.clone();
    let done = tokio::task::spawn_blocking(move || {
        work(&path).with_context(|| format!("cannot write to {}", path.display()))
    });
    done.await.context("startup was interrupted")?
}

async fn lock(config: &NodeConfig) -> anyhow::Result<DirectoryLock> {
    let path = config.metadata_dir.clone();
    let locked = tokio::task::spawn_blocking(move || {
        std::fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        let lock = directory::lock(&path)?;
        directory::make_private(&path);
        anyhow::Ok(lock)
    });
    locked.await.context("startup was interrupted")?
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::time::Instant;

    use ottla_link::control_runtime;
    use ottla_metadata::image::BrokerId;

    use super::*;

    /// Twice the lease, which itself outlasts a stall of a busy machine.
    const STANDSTILL: Duration = Duration::from_secs(8);
    /// Far shorter than the standstill; far longer than an answer takes on a busy machine.
    const ANSWER_MAX: Duration = Duration::from_secs(4);

    fn config(directory: &Path) -> NodeConfig {
        let held = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = held.local_addr().unwrap().port();
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@127.0.0.1:{port}\n\
             listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}\ncontroller.listener.names=CONTROLLER\n\
             ottla.http.listener=127.0.0.1:0\nlog.dirs={}\nbroker.session.timeout.ms=4000\n\
             broker.heartbeat.interval.ms=200\nottla.registry.listener=\nottla.rest.listener=\n",
            directory.display()
        );
        NodeConfig::load(&text, [], &[]).0.unwrap()
    }

    fn status_of(address: &str, path: &str) -> String {
        let mut connection = TcpStream::connect(address.trim_start_matches("http://")).unwrap();
        connection.set_read_timeout(Some(ANSWER_MAX)).unwrap();
        write!(connection, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        connection.read_to_string(&mut answer).unwrap();
        answer.lines().next().unwrap_or_default().to_owned()
    }

    /// Disks that hang and requests that compute for seconds hold up all work threads.
    #[test]
    fn a_node_whose_work_threads_stand_still_keeps_its_lease_and_answers_health_checks() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(directory.path());
        let (work, control) =
            (tokio::runtime::Runtime::new().unwrap(), control_runtime::start(|| {}).unwrap());
        let handle = ControlRuntime::new(control.handle().clone());
        let node = work.block_on(async {
            let ports = Ports::bind(&config, &handle).await.unwrap();
            let node = Node::start(&config, ports, Vec::new(), &handle).await.unwrap();
            node.ready().await;
            node
        });
        let (http, controller) = (node.http.clone().unwrap(), node.controller.clone().unwrap());
        // What `/readyz` shows is written by a task of the work threads, a moment after the lease was granted.
        while status_of(&http, "/readyz") != "HTTP/1.1 200 OK" {
            std::thread::sleep(Duration::from_millis(10));
        }
        let until = Instant::now() + STANDSTILL;
        for _ in 0..work.metrics().num_workers() {
            work.spawn(async { std::thread::sleep(STANDSTILL) });
        }
        while Instant::now() < until {
            for path in ["/livez", "/readyz"] {
                assert_eq!(status_of(&http, path), "HTTP/1.1 200 OK", "{path}");
            }
            assert!(!controller.image().broker(BrokerId(1)).unwrap().fenced);
            std::thread::sleep(Duration::from_millis(50));
        }
        drop(controller);
        work.block_on(node.shut_down());
    }
}
