//! The web console and its JSON API, `/api/v1`, and the HTTP port that serves them beside the metrics and health checks.
//!
//! For metadata, the console calls the same functions as the gRPC service ([`ottla_admin::operations`]), and they check the caller's rights. For
//! offsets, records and groups, this module checks the caller's rights itself and then asks the brokers in the Kafka protocol.
//! `docs/console.md` describes every path.
//!
//! | module | contents |
//! |---|---|
//! | `port`, `metrics_page` | serve the HTTP port that every node has, and build `/metrics` |
//! | `guard` | limits, same-origin check and security headers for every request |
//! | `login` | decides who gets in |
//! | `parameters`, `body` | read the query string and the body, with limits |
//! | `answer` | JSON and errors |
//! | `assets` | the pages: files in that directory, embedded in the binary |
//! | `peers` | connections to brokers |
//! | `steps` | users take turns with work that keeps a thread busy |
//! | `offsets` | first and last offsets of partitions, and their sizes |
//! | `group_details` | details of groups from their coordinators |
//! | `scan`, `filter` | reads a partition and skips what the user does not want to see |
//! | `decoding` | turns keys and values that have a schema into JSON |
//! | `cluster`, `topics`, `topic_changes`, `configs`, `groups`, `messages`, `produce`, `schemas`, `traffic`, `users`, `acls`, `quotas` | the API, one file for each subject |
//!
//! Start with [`Console::router`]. This crate uses `ottla-admin`, `ottla-rest` and the crates below it.

mod acls;
mod answer;
mod assets;
mod body;
mod cluster;
mod configs;
mod decoding;
mod filter;
mod group_details;
mod groups;
mod guard;
mod login;
mod messages;
mod metrics_page;
mod offsets;
mod parameters;
mod peers;
mod port;
mod produce;
mod quotas;
mod scan;
mod schemas;
mod steps;
mod topic_changes;
mod topics;
mod traffic;
mod users;

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{delete, get, post, put};
use ottla_admin::grpc::AdminService;
use ottla_admin::http::Login;
use ottla_admin::operations::Node;
use ottla_admin::operations::cluster::Overview;
use ottla_api::context::BrokerContext;
use ottla_security::turns::Turns;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::answer::ApiError;
use self::offsets::Sizes;
use self::peers::Peers;
pub use self::port::serve;
use self::steps::Steps;

/// Bytes of a request's body.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// The console of a node.
pub struct Console {
    node: Arc<Node>,
    /// Empty until the broker has started; for ever, if the node is none.
    broker: OnceLock<Arc<BrokerContext>>,
    peers: Peers,
    sizes: Sizes,
    overview: Overview,
    login: Arc<Login>,
    turns: Turns,
    /// For requests that read messages.
    readers: Turns,
    /// For lists of groups: one at a time for each user. They wait for brokers, so no user waits for the turn of another.
    group_lists: Turns,
    steps: Steps,
}

impl Console {
    /// The console of a node, beside its admin plane.
    pub fn new(admin: AdminService) -> Arc<Self> {
        Arc::new(Self {
            login: Login::new(Arc::clone(&admin.node)),
            node: admin.node,
            broker: OnceLock::new(),
            peers: Peers::default(),
            sizes: Sizes::default(),
            overview: Overview::default(),
            turns: Turns::new(guard::REQUESTS_MAX, guard::REQUESTS_PER_CLIENT_MAX),
            readers: Turns::new(guard::READERS_MAX, guard::READERS_PER_CLIENT_MAX),
            group_lists: Turns::new(Semaphore::MAX_PERMITS, 1),
            steps: Steps::default(),
        })
    }

    /// The node's broker has started: from now on there are messages and groups.
    pub fn attach(&self, context: &Arc<BrokerContext>, tasks: &TaskTracker, stop: CancellationToken) {
        let (metrics, counted) = (Arc::clone(&context.metrics), Arc::clone(context));
        let connections = move || counted.connections.get().map_or(0, |limits| limits.open());
        tasks.spawn(Arc::clone(&self.node.traffic).run(metrics, connections, stop));
        self.login.attach(&context.security);
        self.node.attach(context);
        // Nobody else sets it.
        drop(self.broker.set(Arc::clone(context)));
    }

    /// The node's broker.
    fn context(&self) -> Result<&Arc<BrokerContext>, ApiError> {
        self.broker.get().ok_or_else(ApiError::no_broker)
    }

    /// Every path of the console.
    pub fn router(self: Arc<Self>) -> Router {
        let readers = axum::middleware::from_fn_with_state(Arc::clone(&self), guard::readers);
        let api = Router::new()
            .route("/session", get(cluster::session))
            .route("/cluster", get(cluster::cluster))
            .route("/quorum", get(cluster::quorum))
            .route("/brokers/{id}", get(cluster::broker))
            .route("/traffic", get(traffic::traffic))
            .route("/acls", get(acls::list).post(acls::add).delete(acls::remove))
            .route("/users", get(users::list))
            .route("/users/{name}", put(users::set_password).delete(users::delete))
            .route("/quotas", get(quotas::list).put(quotas::alter))
            .route("/schemas", get(schemas::list))
            .route("/schemas/{subject}", get(schemas::describe))
            .route("/topics", get(topics::list).post(topic_changes::create))
            .route("/topics/{name}", get(topics::describe))
            .route("/topics/{name}", delete(topic_changes::delete))
            .route("/topics/{name}/partitions", post(topic_changes::grow))
            .route("/topics/{name}/messages", get(messages::read).layer(readers).post(produce::write))
            .route("/topics/{name}/schemas", get(schemas::of_topic))
            .route("/groups", get(groups::list))
            .route("/groups/{id}", get(groups::describe))
            .route("/groups/{id}", delete(groups::delete))
            .route("/configs/{scope}/{name}", get(configs::describe))
            .route("/configs/{scope}/{name}", put(configs::alter))
            .fallback(async || ApiError::not_found(NO_PATH, "this API path does not exist"))
            .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
            .layer(axum::middleware::from_fn_with_state(Arc::clone(&self), guard::api))
            .with_state(self);
        assets::router().nest("/api/v1", api).layer(axum::middleware::from_fn(guard::harden))
    }
}

/// What a path that is not there is called.
const NO_PATH: ottla_wire::error_code::ErrorCode = ottla_wire::error_code::ErrorCode::InvalidRequest;
