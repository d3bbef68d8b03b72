//! Starts an Ottla cluster for the tests of a program that uses Kafka. `docs/testing-with-ottla.md` has examples.
//!
//! [`Cluster::start`] runs `ottla dev` on free ports of 127.0.0.1, so each test can have a cluster of its own. The crate does not contain
//! the server. It runs the binary from [`Builder::binary`], or else from the variable `OTTLA_BINARY`, or else `ottla` from `PATH`.

mod error;
mod server;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub use error::Error;
use server::Server;

/// A cluster needs a fraction of a second. The rest is for machines that run many tests at once.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// `ottla dev` picks free ports before it listens on them, and another process can take one in between.
const STARTS_MAX: u32 = 5;

/// A running cluster. It stops and deletes its data when you drop it, or when this process ends in any other way.
#[derive(Debug)]
#[must_use = "the cluster stops when you drop it"]
pub struct Cluster {
    server: Server,
    binary: PathBuf,
    kafka: String,
    grpc: String,
    registry_url: String,
    rest_url: String,
}

impl Cluster {
    /// Starts one node, and waits until clients can use it.
    pub fn start() -> Result<Self, Error> {
        Self::builder().start()
    }

    /// Lets you choose nodes, properties and topics before the cluster starts.
    pub fn builder() -> Builder {
        Builder { binary: None, nodes: 1, properties: Vec::new(), topics: Vec::new(), timeout: START_TIMEOUT }
    }

    /// The value for a client's `bootstrap.servers`: `HOST:PORT` of each node, separated by commas.
    pub fn bootstrap_servers(&self) -> &str {
        &self.kafka
    }

    /// The value for a client's `schema.registry.url`, such as `http://127.0.0.1:40123`.
    pub fn schema_registry_url(&self) -> &str {
        &self.registry_url
    }

    /// The URL for producing and consuming records over HTTP.
    pub fn rest_url(&self) -> &str {
        &self.rest_url
    }

    /// The temporary directory that contains the data of all nodes.
    pub fn data_directory(&self) -> &Path {
        self.server.data()
    }

    /// The most recent lines of the cluster's log.
    pub fn log(&self) -> String {
        self.server.log()
    }

    /// An `ottla` command that connects to this cluster. Add arguments such as `["group", "list"]`, and run it.
    pub fn command(&self) -> Command {
        let mut command = server::command(&self.binary);
        command.env("OTTLA_SERVER", &self.grpc);
        command
    }

    /// Creates a topic. It has as many replicas as the cluster has nodes, but at most 3.
    pub fn create_topic(&self, name: &str, partitions: u32) -> Result<(), Error> {
        let output = self
            .command()
            .args(["topic", "create", "--partitions", &partitions.to_string(), "--", name])
            .output()
            .map_err(|source| Error::CannotRun { binary: self.binary.clone(), source })?;
        if output.status.success() {
            return Ok(());
        }
        let reason = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(Error::Topic { name: name.to_owned(), reason })
    }
}

/// Describes a cluster. Get one from [`Cluster::builder`].
#[derive(Debug, Clone)]
#[must_use = "nothing runs until you call start"]
pub struct Builder {
    binary: Option<PathBuf>,
    nodes: u16,
    properties: Vec<String>,
    topics: Vec<(String, u32)>,
    timeout: Duration,
}

impl Builder {
    /// Runs this `ottla` binary, instead of the one from `OTTLA_BINARY` or `PATH`.
    pub fn binary(mut self, path: impl Into<PathBuf>) -> Self {
        self.binary = Some(path.into());
        self
    }

    /// Starts this many nodes, from 1 (the default) to 9. They all run in one process.
    pub fn nodes(mut self, nodes: u16) -> Self {
        self.nodes = nodes;
        self
    }

    /// Sets a broker property on every node. The names are the same as in Kafka.
    pub fn property(mut self, name: &str, value: &str) -> Self {
        self.properties.push(format!("--set={name}={value}"));
        self
    }

    /// Creates this topic before [`Self::start`] returns.
    pub fn topic(mut self, name: &str, partitions: u32) -> Self {
        self.topics.push((name.to_owned(), partitions));
        self
    }

    /// Gives up if the nodes are not ready after this time. The default is 60 seconds.
    pub fn start_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Starts the cluster, and waits until clients can use it.
    pub fn start(&self) -> Result<Cluster, Error> {
        let from_environment = || std::env::var_os("OTTLA_BINARY").filter(|path| !path.is_empty());
        let binary = self
            .binary
            .clone()
            .unwrap_or_else(|| from_environment().unwrap_or_else(|| "ottla".into()).into());
        let mut starts = 1;
        let (server, line) = loop {
            match Server::start(&binary, self.nodes, &self.properties, self.timeout) {
                Err(Error::Exited { log }) if log.contains("cannot listen on") && starts < STARTS_MAX => {
                    starts += 1;
                }
                outcome => break outcome?,
            }
        };
        let cluster = Cluster {
            server,
            binary,
            kafka: addresses(&line, "kafka")?.to_owned(),
            grpc: addresses(&line, "grpc")?.to_owned(),
            registry_url: first_url(addresses(&line, "registry")?),
            rest_url: first_url(addresses(&line, "rest")?),
        };
        for (name, partitions) in &self.topics {
            cluster.create_topic(name, *partitions)?;
        }
        Ok(cluster)
    }
}

/// Reads one field of a line such as `ready  kafka=127.0.0.1:9092,127.0.0.1:9192  grpc=…`.
fn addresses<'a>(line: &'a str, name: &str) -> Result<&'a str, Error> {
    line.split_whitespace()
        .find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
        .ok_or_else(|| Error::UnexpectedOutput { line: line.trim().to_owned() })
}

/// Every node gives the same answers, and not every client accepts a list of URLs.
fn first_url(addresses: &str) -> String {
    format!("http://{}", addresses.split_once(',').map_or(addresses, |(first, _)| first))
}
