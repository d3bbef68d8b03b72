//! A registered broker's process: the real replicas, coordinators and handlers, on a runtime that only runs when it is told to.

use std::sync::Arc;
use std::time::Duration;

use ottla_api::quotas::{QuotaWindows, Quotas};
use ottla_api::{BrokerContext, BrokerOptions};
use ottla_coordinator_runtime::transactions::TransactionOptions;
use ottla_handlers::Dispatcher;
use ottla_link::{ControlRuntime, ControllerClient, DirectoryStates, Grant, NodeStatus};
use ottla_metadata::image::{MetadataDelta, MetadataImage};
use ottla_partitions::directories::Directories;
use ottla_partitions::replication::{directory_updates, fetcher, isr_updates, log_reports, predecessors};
use ottla_partitions::{ReplicaManager, background};
use ottla_security::NodeSecurity;
use ottla_security::publish::Publisher;
use tokio::runtime::{Builder, EnterGuard, Handle, Runtime};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Settings;
use super::listener::Listener;
use super::ports::SharedPorts;
use crate::cluster::system;
use crate::metadata::LISTENER;

/// A runtime without threads. Dropping it ends all tasks wherever they wait, as `kill -9` does.
pub(super) struct Scheduler {
    runtime: Runtime,
    idle: Arc<Notify>,
}

impl Scheduler {
    fn new() -> Self {
        let idle = Arc::new(Notify::new());
        let parking = Arc::clone(&idle);
        let runtime = Builder::new_current_thread()
            .enable_time()
            .on_thread_park(move || parking.notify_waiters())
            .on_thread_start(|| {
                system::note_problem("a broker uses spawn_blocking and not on_disk".to_owned());
            })
            .build();
        Self { runtime: runtime.expect("cannot start a runtime"), idle }
    }

    /// Tasks and timers go to this runtime until the guard is dropped.
    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }

    /// Runs the tasks until all of them wait. No time passes meanwhile.
    pub(super) fn run(&self) {
        self.runtime.block_on(async {
            // This fires the timers that are due.
            tokio::task::yield_now().await;
            self.idle.notified().await;
        });
    }
}

/// See the module. It is put together as in `broker/src/start.rs`.
pub(super) struct Process {
    pub(super) scheduler: Scheduler,
    pub(super) context: Arc<BrokerContext>,
    pub(super) listener: Listener,
    pub(super) fenced: watch::Sender<bool>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Process {
    /// Opens the logs.
    pub(super) fn load(
        settings: &Settings,
        directories: Directories,
        grant: Grant,
        ports: SharedPorts,
    ) -> Self {
        let scheduler = Scheduler::new();
        let entered = scheduler.enter();
        let (options, grant) = (options(settings), Arc::new(grant));
        let properties = || Arc::clone(&settings.properties);
        let replicas =
            ReplicaManager::load(directories, settings.replica.clone(), properties(), Arc::clone(&grant));
        let replicas = replicas.expect("cannot open the logs");
        let security = NodeSecurity::open(
            &[],
            LISTENER,
            options.replica.peer_security.clone(),
            properties(),
            options.node_id,
        );
        let security = security.expect("cannot open a plain listener");
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let context = Arc::new(BrokerContext::new(options, security, replicas, grant, &tasks, &stop));
        let listener = Listener::new(Dispatcher::new(Arc::clone(&context)), ports);
        drop(entered);
        Self { scheduler, context, listener, fenced: watch::Sender::new(true), tasks, stop }
    }

    /// Applies an image and publishes it. After the first one, replication begins.
    pub(super) fn apply_image(&self, image: &Arc<MetadataImage>, delta: Option<&MetadataDelta>) {
        let _entered = self.scheduler.enter();
        let context = &self.context;
        let is_first = context.image.index() < 0;
        context.apply_image(image, delta, &Publisher::new(context.security.credentials.clone(), None));
        context.image.publish(Arc::clone(image));
        if is_first {
            self.replicate();
        }
    }

    fn replicate(&self) {
        let manager = || Arc::clone(&self.context.replicas);
        let (client, stop) = (|| self.context.controller.clone(), || self.stop.child_token());
        background::start(&self.context.replicas, &self.tasks, &self.stop);
        self.tasks.spawn(fetcher::run(manager(), stop()));
        self.tasks.spawn(predecessors::run(manager(), stop()));
        self.tasks.spawn(isr_updates::run(manager(), Arc::new(client()), stop()));
        self.tasks.spawn(log_reports::run(manager(), client(), self.fenced.subscribe(), stop()));
        let (states, failed) = (watch::Sender::new(DirectoryStates::default()), watch::Sender::new(None));
        self.tasks.spawn(directory_updates::run(manager(), client(), states, failed, stop()));
    }

    /// Ends the tasks, closes the logs and writes the marker of a clean stop.
    pub(super) fn shut_down(self) {
        self.stop.cancel();
        self.scheduler.run();
        drop(self.scheduler);
        self.context.replicas.close();
    }
}

/// Nothing listens, and the simulation keeps the session, so their settings have no effect.
fn options(settings: &Settings) -> BrokerOptions {
    BrokerOptions {
        coordinators_memory_bytes: 1 << 30,
        node_id: settings.replica.broker_id.0,
        rack: None,
        listeners: Vec::new(),
        advertised_listeners: Vec::new(),
        inter_broker_listener: LISTENER.to_owned(),
        grpc_endpoint: None,
        controller: ControllerClient::new(vec!["controllers:1".to_owned()]),
        control: ControlRuntime::new(Handle::current()),
        image: Default::default(),
        groups: Default::default(),
        transactions: TransactionOptions {
            abort_check_ms: 500,
            commit_timeout_ms: 3_000,
            ..Default::default()
        },
        share: Default::default(),
        replica: settings.replica.clone(),
        properties: Arc::clone(&settings.properties),
        auto_create_topics_enable: false,
        delete_topic_enable: true,
        request_bytes_max: 1 << 20,
        connection_idle_max: None,
        connection_stalled_max: Duration::MAX,
        connections_max: Default::default(),
        connection_rate_max: Default::default(),
        quota_windows: QuotaWindows::default(),
        quotas: Quotas::new(QuotaWindows::default()),
        fetch_bytes_max: 1 << 20,
        describe_partitions_max: 1_000,
        heartbeat_interval: Duration::MAX,
        registration_timeout: Duration::MAX,
        controlled_shutdown_enable: true,
        status: NodeStatus::new(),
    }
}
