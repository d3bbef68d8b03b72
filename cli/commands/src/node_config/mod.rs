//! Reads a node's configuration from Kafka's property names, checks it as a whole, and reports all problems at once.
//!
//! Defaults come first, then the file, then the environment, then `--set`. Later values override earlier ones.

mod address;
mod client_ports;
mod network;
mod pod;
mod quorum;
mod security;
mod settings;
#[cfg(test)]
mod tests;
mod trust;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::config::{get_list, get_string};
use ottla_security::SecurityProtocol;
use ottla_tier_store::TierOptions;

pub use self::address::{Address, HttpAddress, Listener, is_local};
pub use self::client_ports::{ClientApi, ClientListener};
use self::network::Network;
use self::settings::Settings;
pub use self::settings::{Findings, Origin, Problem};
pub use self::trust::{NodeSecret, SecretSource};
use crate::failure::Failure;

/// What a node is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Roles {
    /// It serves Kafka clients.
    pub broker: bool,
    /// It takes part in the quorum.
    pub controller: bool,
}

/// How logs are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Lines for people.
    Text,
    /// One JSON object per line.
    Json,
}

/// The listener for gRPC: Raft, broker-to-controller, admin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrpcListener {
    /// Name and where to bind.
    pub listener: Listener,
    /// Where others reach it.
    pub endpoint: Address,
}

/// Everything that a node is started with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// `node.id`.
    pub node_id: i32,
    /// `process.roles`.
    pub roles: Roles,
    /// Kafka listeners; none of a node that is no broker.
    pub listeners: Vec<Listener>,
    /// The addresses that clients get. Port 0 stands for the port that is bound.
    pub advertised: Vec<Listener>,
    /// What each listener speaks, by its name.
    pub protocols: BTreeMap<String, SecurityProtocol>,
    /// Name of the listener that other brokers use.
    pub inter_broker_listener: String,
    /// Name of the listener that controllers are reached by.
    pub controller_listener: String,
    /// `None`: a broker without an admin plane of its own.
    pub grpc: Option<GrpcListener>,
    /// Node ids and gRPC endpoints of the controllers; empty of a broker that knows only endpoints.
    pub voters: Vec<(i32, Address)>,
    /// gRPC endpoints by which a controller finds a quorum that does not know it yet.
    pub bootstrap_servers: Vec<Address>,
    /// gRPC endpoints of the controllers.
    pub controllers: Vec<Address>,
    /// Where partitions are stored.
    pub log_dirs: Vec<PathBuf>,
    /// Where a controller stores the metadata.
    pub metadata_dir: PathBuf,
    /// `None`: no HTTP port.
    pub http: Option<HttpAddress>,
    /// The schema registry and the REST API, if they are on.
    pub client_ports: Vec<ClientListener>,
    /// By what the nodes of the cluster know one another.
    pub secret: NodeSecret,
    /// How log events are written.
    pub log_format: LogFormat,
    /// Where spans of requests go; `None`: nowhere.
    pub otlp_endpoint: Option<String>,
    /// Everything that was set, by Kafka's names.
    pub properties: Arc<BTreeMap<String, String>>,
}

/// A controller's directory in `metadata.log.dir`. No topic can have this name, so partitions can be in the same place.
const METADATA_DIRECTORY: &str = "__cluster_metadata";

/// The authorizer that is there goes by the name of Kafka's.
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

impl NodeConfig {
    /// What a listener speaks.
    pub fn protocol(&self, listener: &str) -> SecurityProtocol {
        self.protocols.get(listener).copied().unwrap_or_default()
    }

    /// Whether any HTTP port uses TLS. They share the settings for it.
    pub fn has_https(&self) -> bool {
        has_https(self.http.as_ref(), &self.client_ports)
    }

    /// Reads and checks. With problems there is no configuration.
    pub fn load(
        text: &str,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: &[(String, String)],
    ) -> (Option<Self>, Findings) {
        let mut findings = Findings::default();
        let settings = Settings::gather(text, environment, flags, &mut findings);
        findings.wants_json = settings.get("ottla.log.format") == Some("json");
        let config = Self::derive(&settings, &mut findings);
        findings.sort();
        (config.filter(|_| findings.problems.is_empty()), findings)
    }

    /// The node, if enough is right to speak of one. Whatever is wrong is in the findings.
    fn derive(settings: &Settings, findings: &mut Findings) -> Option<Self> {
        // A node that looks protected and is not would be worse than none.
        if settings.get("authorizer.class.name").is_some_and(|name| !name.is_empty() && name != AUTHORIZER) {
            let message = format!("custom authorizers are not supported: use {AUTHORIZER}");
            findings.problem(settings, "authorizer.class.name", message);
        }
        let roles = roles(settings, findings);
        let node_id = node_id(settings, findings);
        let log_dirs = log_dirs(settings, findings);
        let network = Network::read(settings, roles, findings);
        let http = http(settings, &network, findings);
        let client_ports = client_ports::read(settings, &network, http.as_ref(), findings);
        let has_https = has_https(http.as_ref(), &client_ports);
        security::check(settings, &network, has_https, findings);
        let quorum = quorum::read(settings, roles, node_id, network.grpc.as_ref(), findings);
        let secret = trust::secret(settings, findings);
        trust::check(settings, (roles, node_id), (&network, &quorum), &secret, findings);
        trust::check_rules(settings, findings);
        trust::check_listeners(settings, &network, has_https, findings);
        let properties = settings.values();
        // Controllers only need to know that topics may use it.
        if roles.broker
            && let Err(error) = TierOptions::of(&properties, Path::new(""))
        {
            findings.problem(settings, error.property, error.message);
        }
        let log_format = if get_string(&properties, "ottla.log.format") == "json" {
            LogFormat::Json
        } else {
            LogFormat::Text
        };
        let otlp_endpoint = otlp_endpoint(settings, findings);
        let metadata_base =
            settings.filled("metadata.log.dir").map(PathBuf::from).or_else(|| log_dirs.first().cloned());
        Some(Self {
            node_id: node_id?,
            roles,
            listeners: network.listeners,
            advertised: network.advertised,
            protocols: network.protocols,
            inter_broker_listener: network.inter_broker,
            controller_listener: network.controller,
            grpc: network.grpc,
            voters: quorum.voters,
            bootstrap_servers: quorum.bootstrap_servers,
            controllers: quorum.controllers,
            metadata_dir: metadata_base?.join(METADATA_DIRECTORY),
            log_dirs,
            http,
            client_ports,
            secret,
            log_format,
            otlp_endpoint,
            properties: Arc::new(properties),
        })
    }
}

/// The text of a property file.
pub fn read_file(file: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(file)
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))
}

/// The process's environment. A variable that is no text cannot be one of ours.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

fn roles(settings: &Settings, findings: &mut Findings) -> Roles {
    const NAME: &str = "process.roles";
    let Some(text) = settings.filled(NAME) else {
        // A value that is no role was reported as such.
        if !findings.have(NAME) {
            findings.problem(settings, NAME, "is missing: set it to broker, controller or broker,controller");
        }
        return Roles::default();
    };
    let has = |role: &str| text.split(',').any(|item| item == role);
    Roles { broker: has("broker"), controller: has("controller") }
}

fn node_id(settings: &Settings, findings: &mut Findings) -> Option<i32> {
    let parsed = |name: &str| settings.get(name).and_then(|text| text.parse::<i32>().ok());
    let (id, old) = (parsed("node.id"), parsed("broker.id"));
    if let (Some(id), Some(old)) = (id, old)
        && id != old
    {
        findings.problem(settings, "broker.id", format!("is {old}, but node.id is {id}: remove broker.id"));
    }
    if id.or(old).is_none() && !findings.have("node.id") && !findings.have("broker.id") {
        findings.problem(settings, "node.id", "is missing: give each node in the cluster a unique number");
    }
    id.or(old).filter(|id| *id >= 0)
}

fn log_dirs(settings: &Settings, findings: &mut Findings) -> Vec<PathBuf> {
    let properties = settings.values();
    let mut all: Vec<PathBuf> = Vec::new();
    for directory in get_list(&properties, "log.dirs") {
        let path = PathBuf::from(directory);
        if all.contains(&path) {
            findings.problem(settings, "log.dirs", format!("{directory} appears twice"));
        }
        all.push(path);
    }
    if all.is_empty() {
        findings.problem(settings, "log.dirs", "is empty: specify at least one directory");
    }
    all
}

fn otlp_endpoint(settings: &Settings, findings: &mut Findings) -> Option<String> {
    const NAME: &str = "ottla.otlp.endpoint";
    let endpoint = settings.filled(NAME)?;
    if !cfg!(feature = "otlp") {
        findings.problem(
            settings,
            NAME,
            "requires a binary built with the 'otlp' feature: remove this property, or use such a binary",
        );
    } else if !endpoint.starts_with("http://") {
        findings.problem(settings, NAME, "is not http://HOST:PORT, the address of a collector's gRPC port");
    }
    Some(endpoint.to_owned())
}

fn has_https(http: Option<&HttpAddress>, client_ports: &[ClientListener]) -> bool {
    client_ports.iter().map(|port| &port.http).chain(http).any(|http| http.is_tls)
}

fn http(settings: &Settings, network: &Network, findings: &mut Findings) -> Option<HttpAddress> {
    const NAME: &str = "ottla.http.listener";
    let properties = settings.values();
    let text = get_string(&properties, NAME);
    if text.is_empty() {
        return None;
    }
    let mut http = HttpAddress::parse(text)
        .map_err(|message| {
            findings.problem(settings, NAME, format!("{message}; leave it empty to disable the HTTP port"));
        })
        .ok()?;
    // A node that nobody else can reach does not let others into its console, as long as nobody asks for it.
    let grpc = network.grpc.iter().map(|grpc| &grpc.listener);
    let mut listeners = network.listeners.iter().chain(grpc);
    if settings.get(NAME).is_none() && listeners.all(|listener| is_local(&listener.address.host)) {
        "127.0.0.1".clone_into(&mut http.address.host);
    }
    Some(http)
}
