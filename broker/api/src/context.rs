//! What all Kafka API handlers can use: the metadata image, the replicas, the connection to the controller.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use ottla_coordinator_runtime::client_memory::CoordinatorsMemory;
use ottla_coordinator_runtime::groups::GroupService;
use ottla_coordinator_runtime::peers::Peers;
use ottla_coordinator_runtime::schemas::{SchemaFoundation, SchemaService};
use ottla_coordinator_runtime::share::{ShareFoundation, ShareService};
use ottla_coordinator_runtime::transactions::{Foundation, TransactionService};
use ottla_link::producer_ids::ProducerIds;
use ottla_link::{Clock, ControllerClient, Grant, ImageHandle};
use ottla_metadata::acl::AuthorizerOptions;
use ottla_metadata::config::DescribedConfig;
use ottla_metadata::features::{SUPPORTED, SupportedFeature};
use ottla_metadata::image::{BrokerId, MetadataDelta, MetadataImage};
use ottla_metadata::internal_topics::{SHARE_GROUP_STATE, new_topic};
use ottla_partitions::{FetchSessions, ReplicaManager};
use ottla_security::publish::{Publisher, token_secret};
use ottla_security::turns::Turns;
use ottla_security::{NodeSecurity, TokenSecret};
use ottla_wire::text::Text;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::Call;
use crate::authorization::Access;
use crate::deleted_topics::DeletedTopics;
use crate::departed::Departed;
use crate::expressions::Expressions;
use crate::metrics::Metrics;
use crate::network::ConnectionLimits;
use crate::options::BrokerOptions;
use crate::own_configs::OwnConfigs;
use crate::quotas::Quotas;
use crate::registry::RegistryQueues;
use crate::telemetry::Telemetry;

/// A broker as clients of one listener reach it.
#[derive(Debug, Clone)]
pub struct NodeAddress {
    /// Its broker ID.
    pub id: i32,
    /// Where clients of the listener reach it.
    pub host: Text,
    /// Where clients of the listener reach it.
    pub port: i32,
    /// Where it stands.
    pub rack: Option<String>,
}

/// Shared by all connections of a broker.
pub struct BrokerContext {
    /// The settings of the node.
    pub options: BrokerOptions,
    /// The metadata of the cluster.
    pub image: ImageHandle,
    /// The partitions of this broker.
    pub replicas: Arc<ReplicaManager>,
    /// Fetch sessions.
    pub sessions: FetchSessions,
    /// The lease of this broker.
    pub grant: Arc<Grant>,
    /// Where commands go.
    pub controller: ControllerClient,
    /// Producer IDs for new producers.
    pub producer_ids: Arc<ProducerIds>,
    /// Coordinators of groups.
    pub groups: Arc<GroupService>,
    /// Coordinators of transactions.
    pub transactions: Arc<TransactionService>,
    /// Coordinators of share groups, and their partitions.
    pub share: Arc<ShareService>,
    /// The memory that these coordinators share.
    pub coordinators_memory: Arc<CoordinatorsMemory>,
    /// The schema registry.
    pub schemas: Arc<SchemaService>,
    /// Where requests to it wait.
    pub registry_queues: RegistryQueues,
    /// Connections for requests in the name of clients that use HTTP.
    pub relays: Peers,
    /// What is counted.
    pub metrics: Arc<Metrics>,
    /// Empty until the listeners accept.
    pub connections: OnceLock<Arc<ConnectionLimits>>,
    /// TLS and SASL of the listeners.
    pub security: Arc<NodeSecurity>,
    /// Whether its own properties may be changed to something.
    pub own_configs: OwnConfigs,
    /// Limits for clients.
    pub quotas: Arc<Quotas>,
    /// `None`: everybody may do everything.
    pub authorizer: Option<Arc<AuthorizerOptions>>,
    /// Of delegation tokens; `None`: they are not offered.
    pub token_secret: Option<TokenSecret>,
    /// Metrics that clients send.
    pub telemetry: Telemetry,
    /// For patterns that clients send.
    pub expressions: Expressions,
    /// For searches by timestamp.
    pub searches: Turns,
    /// For Produce requests whose records take long to check.
    pub large_batches: Turns,
    /// For small batches that the workers have no time for: their topic has a slow codec, or their request has many.
    pub small_batches: Turns,
    /// For share groups that have partitions initialized.
    pub initializations: Turns,
    /// For requests for the offsets of share groups.
    pub share_descriptions: Turns,
    /// For DescribeLogDirs requests.
    pub log_dir_descriptions: Turns,
    /// For commands to the controller that need no right on the cluster.
    pub changes: Turns,
    /// Brokers that have left and are still listed for clients.
    pub departed: Departed,
    /// Names for clients that ask for deleted topics by id.
    pub deleted_topics: DeletedTopics,
    /// The features that this version supports.
    pub features: &'static [SupportedFeature],
}

/// `telemetry.max.bytes`.
fn telemetry_bytes_max(options: &BrokerOptions) -> usize {
    let bytes = ottla_metadata::config::get_i32(&options.properties, "telemetry.max.bytes");
    usize::try_from(bytes).unwrap_or(0)
}

impl BrokerContext {
    /// Starts the services of this broker around its replicas.
    pub fn new(
        options: BrokerOptions,
        security: Arc<NodeSecurity>,
        replicas: Arc<ReplicaManager>,
        grant: Arc<Grant>,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Self {
        let controller = options.controller.clone();
        let image = options.image.clone();
        let metrics = Arc::new(Metrics::new());
        let coordinators_memory = CoordinatorsMemory::new(options.coordinators_memory_bytes);
        let groups = GroupService::new(
            options.groups.clone(),
            Arc::clone(&replicas),
            &coordinators_memory,
            tasks.clone(),
            stop.child_token(),
        );
        let producer_ids = Arc::new(ProducerIds::new(controller.clone(), options.node_id));
        let transactions = TransactionService::new(
            options.transactions.clone(),
            Foundation {
                replicas: Arc::clone(&replicas),
                groups: Arc::clone(&groups),
                producer_ids: Arc::clone(&producer_ids),
                grant: Arc::clone(&grant),
                memory: Arc::clone(&coordinators_memory),
                tasks: tasks.clone(),
                stopping: stop.child_token(),
            },
        );
        let share = ShareService::new(
            options.share.clone(),
            ShareFoundation {
                replicas: Arc::clone(&replicas),
                controller: controller.clone(),
                state_topic: new_topic(&options.properties, SHARE_GROUP_STATE),
                properties: Arc::clone(&options.properties),
                memory: Arc::clone(&coordinators_memory),
                tasks: tasks.clone(),
                stopping: stop.child_token(),
            },
        );
        let schemas = SchemaFoundation {
            replicas: Arc::clone(&replicas),
            image: image.clone(),
            controller: controller.clone(),
            properties: Arc::clone(&options.properties),
        };
        let sessions = FetchSessions::new(options.replica.fetch_session_slots);
        let own_configs = OwnConfigs::new(
            options.node_id,
            Arc::clone(&options.properties),
            image.clone(),
            Arc::clone(&replicas),
            Arc::clone(&security),
        );
        Self {
            coordinators_memory,
            producer_ids,
            image,
            replicas,
            sessions,
            grant,
            controller,
            connections: OnceLock::new(),
            metrics,
            groups,
            transactions,
            share,
            schemas: SchemaService::start(schemas, tasks, stop.child_token()),
            registry_queues: RegistryQueues::default(),
            relays: crate::relay::connections(),
            telemetry: Telemetry::new(telemetry_bytes_max(&options)),
            departed: Departed::default(),
            deleted_topics: DeletedTopics::default(),
            expressions: Expressions::default(),
            searches: Turns::default(),
            large_batches: Turns::default(),
            small_batches: Turns::for_computing(),
            initializations: Turns::for_waits(),
            share_descriptions: Turns::for_surveys(),
            log_dir_descriptions: Turns::for_surveys(),
            changes: Turns::for_changes(),
            features: &SUPPORTED,
            security,
            own_configs,
            quotas: Arc::clone(&options.quotas),
            authorizer: AuthorizerOptions::from_properties(&options.properties).map(Arc::new),
            token_secret: token_secret(&options.properties),
            options,
        }
    }

    /// Lets the replicas and the coordinators take a new image, before it is published. Blocks: it creates and deletes files.
    pub fn apply_image(
        &self,
        image: &Arc<MetadataImage>,
        delta: Option<&MetadataDelta>,
        publisher: &Publisher,
    ) {
        self.departed.apply_image(image, Instant::now());
        self.deleted_topics.apply_image(&self.image.current(), image, delta);
        self.replicas.apply_image(image, delta);
        self.groups.apply_image(image, delta);
        self.transactions.apply_image(image);
        self.share.apply_image(image);
        publisher.apply_image(image);
        self.quotas.apply_image(image, delta);
        self.grant.applied(image.index().0);
    }

    /// The rights of the client that sent a request, according to the current ACLs.
    pub fn access(&self, call: &Call) -> Access {
        if self.authorizer.is_none() {
            return Access::everything();
        }
        self.access_of(&call.principal.to_string().into(), &call.client_host)
    }

    /// Milliseconds since 1970.
    pub fn now_ms() -> i64 {
        Clock::wall_ms()
    }

    /// The current rights of a principal (`type:name`) at an address. Use this after a wait: ACLs may have changed meanwhile.
    pub fn access_of(&self, principal: &Arc<str>, host: &Arc<str>) -> Access {
        let Some(options) = &self.authorizer else { return Access::everything() };
        Access::new(options, self.image.current(), Arc::clone(principal), Arc::clone(host))
    }

    /// This broker's epoch; 0 before it is registered.
    pub fn broker_epoch(&self) -> i64 {
        self.grant.broker_epoch()
    }

    /// How clients of a listener reach a broker; `None` when it is not alive or has no such listener.
    pub fn node(&self, id: i32, listener: &str) -> Option<NodeAddress> {
        node_in(&self.image.current(), id, listener)
    }

    /// How clients of a listener reach the leaders that a response names: each once, ordered by id.
    pub fn endpoints(&self, mut leaders: Vec<i32>, listener: &str) -> impl Iterator<Item = NodeAddress> {
        leaders.sort_unstable();
        leaders.dedup();
        leaders.into_iter().filter_map(move |id| self.node(id, listener))
    }

    /// Whether clients of a listener can be sent to a broker. What an answer names without its address leads them nowhere.
    pub fn is_reached(&self, id: i32, listener: &str) -> bool {
        self.node(id, listener).is_some()
    }

    /// Every broker that is alive, as clients of a listener reach it.
    pub fn nodes(image: &MetadataImage, listener: &str) -> Vec<NodeAddress> {
        image
            .brokers()
            .filter(|broker| !broker.fenced)
            .filter_map(|broker| address_of(broker, listener))
            .collect()
    }

    /// Every broker that is alive, and those that left a moment ago and that a client which has been connected since a time may
    /// know.
    pub fn nodes_known(
        &self,
        image: &MetadataImage,
        listener: &str,
        connected_at: Instant,
    ) -> Vec<NodeAddress> {
        let mut nodes = Self::nodes(image, listener);
        let unreachable = self.replicas.shared().unreachable.now();
        let has_ended = |id: BrokerId| unreachable.contains(&id);
        for id in self.departed.named(Instant::now(), connected_at, has_ended) {
            let left = image.broker(id).filter(|broker| broker.fenced);
            nodes.extend(left.and_then(|broker| address_of(broker, listener)));
        }
        nodes.sort_by_key(|node| node.id);
        nodes
    }

    /// Every property of a topic, as DescribeConfigs shows it.
    pub fn describe_topic_configs(&self, topic: &str) -> Vec<DescribedConfig> {
        let image = self.image.current();
        ottla_metadata::config::describe_topic(&image, &self.options.properties, self.options.node_id, topic)
    }

    /// Every broker that is registered but fenced.
    pub fn fenced_nodes(image: &MetadataImage, listener: &str) -> Vec<NodeAddress> {
        image
            .brokers()
            .filter(|broker| broker.fenced)
            .filter_map(|broker| address_of(broker, listener))
            .collect()
    }

    /// Whom clients send what only a controller decides to: this very broker, which passes it on. A client keeps the answer
    /// long after the one that leads the quorum has changed, and a broker that answers lives. (Kafka names any broker.)
    pub fn controller_id(&self, nodes: &[NodeAddress]) -> i32 {
        let own = self.options.node_id;
        if nodes.iter().any(|node| node.id == own) { own } else { nodes.first().map_or(-1, |node| node.id) }
    }
}

/// How clients of a listener reach a broker; `None` when it is not alive or has no such listener.
pub fn node_in(image: &MetadataImage, id: i32, listener: &str) -> Option<NodeAddress> {
    image.broker(id.into()).filter(|broker| !broker.fenced).and_then(|broker| address_of(broker, listener))
}

fn address_of(broker: &ottla_metadata::image::BrokerRegistration, listener: &str) -> Option<NodeAddress> {
    let endpoint = broker.endpoints.iter().find(|endpoint| endpoint.name == listener)?;
    Some(NodeAddress {
        id: broker.id.0,
        host: Text::from(endpoint.host.as_str()),
        port: i32::from(endpoint.port),
        rack: broker.rack.as_deref().map(str::to_owned),
    })
}
