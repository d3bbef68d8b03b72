//! `ottla dev`: a whole cluster in one process.

use std::fmt::Write as _;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use ottla_commands::failure::{Failure, Failures};
use ottla_commands::node_config::ClientApi;
use ottla_commands::node_config::{self, LogFormat, NodeConfig};
use ottla_commands::output::{Format, Output, print};
use ottla_commands::parse::name_value;
use ottla_commands::signals::Stop;
use ottla_link::{ControlRuntime, control_runtime};
use serde_json::json;

use crate::server::logging;
use crate::server::node::Node;
use crate::server::ports::Ports;

/// Ports of the next node are so much higher.
const PORT_STEP: u16 = 100;
/// Nodes of one process; more would only compete for it.
const NODES_MAX: u16 = 9;

/// Run a whole cluster in this process, for development
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  ottla dev --nodes 3 --ephemeral")]
pub(crate) struct Dev {
    /// Number of nodes; all are brokers, and the first three (five if there are at least five nodes) are also controllers
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: u16,
    /// Data directory [default: ottla-data, or a temporary directory with --ephemeral]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Create a new data directory, and delete it when the cluster stops
    #[arg(long)]
    ephemeral: bool,
    /// Stop when standard input closes, so that the cluster ends with the program that started it
    #[arg(long)]
    stop_with_stdin: bool,
    /// Kafka port of the first node; 0 picks free ports
    #[arg(long, default_value_t = 9092)]
    kafka_port: u16,
    /// gRPC port of the first node; 0 picks free ports
    #[arg(long, default_value_t = 9093)]
    grpc_port: u16,
    /// HTTP port of the first node, for the web console and the metrics; 0 picks free ports
    #[arg(long, default_value_t = 9644)]
    http_port: u16,
    /// Schema registry port of the first node; 0 picks free ports [default: 8081 if it is free, or 0 with --kafka-port 0]
    #[arg(long)]
    registry_port: Option<u16>,
    /// REST API port of the first node; 0 picks free ports [default: 8082 if it is free, or 0 with --kafka-port 0]
    #[arg(long)]
    rest_port: Option<u16>,
    /// Turn on tiered storage, with the folder "tier" in the data directory as the store
    #[arg(long)]
    tier: bool,
    /// Property to set on every node
    #[arg(long, value_name = "NAME=VALUE", value_parser = name_value)]
    set: Vec<(String, String)>,
}

/// The ports of one node.
#[derive(Debug)]
struct NodePorts {
    kafka: u16,
    grpc: u16,
    http: u16,
    /// Of the APIs whose ports are not left to the default.
    clients: Vec<(ClientApi, u16)>,
}

impl NodePorts {
    fn has(&self, port: u16) -> bool {
        [self.kafka, self.grpc, self.http].contains(&port) || self.clients.iter().any(|(_, own)| *own == port)
    }
}

/// A data directory that goes with the process.
struct Ephemeral(PathBuf);

impl Ephemeral {
    /// Refuses a directory that exists, so that we only delete what we have created.
    fn create(wanted: Option<PathBuf>) -> Result<Self, Failure> {
        let temporary = || std::env::temp_dir().join(format!("ottla-dev-{:016x}", rand::random::<u64>()));
        let path = wanted.unwrap_or_else(temporary);
        std::fs::create_dir(&path).map_err(|error| {
            Failure::new(format!("cannot create {}: {error}", path.display()))
                .hint("use --data to choose a directory that does not exist yet, inside one that does")
        })?;
        Ok(Self(path))
    }
}

impl Drop for Ephemeral {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

impl Dev {
    pub(crate) fn run(&self, output: Output) -> anyhow::Result<()> {
        logging::start(LogFormat::Text, None);
        crate::server::limits::keep_files_private();
        let ephemeral = self.ephemeral.then(|| Ephemeral::create(self.data.clone())).transpose()?;
        let lasting = self.data.clone().unwrap_or_else(|| "ottla-data".into());
        let data = ephemeral.as_ref().map_or(&lasting, |ephemeral| &ephemeral.0);
        std::fs::create_dir_all(data).map_err(|error| {
            Failure::new(format!("cannot create {}: {error}", data.display()))
                .hint("choose another directory with --data")
        })?;
        let data = std::path::absolute(data)?;
        check_size(&data, self.nodes)?;
        crate::server::limits::take_open_files();
        let runtime =
            control_runtime::builder().enable_all().build().context("cannot start the async runtime")?;
        let control = control_runtime::start(|| {}).context("cannot start the async runtime")?;
        let outcome =
            runtime.block_on(self.serve(&data, output, &ControlRuntime::new(control.handle().clone())));
        drop((runtime, control));
        drop(ephemeral);
        outcome
    }

    async fn serve(
        &self,
        data: &std::path::Path,
        output: Output,
        control: &ControlRuntime,
    ) -> anyhow::Result<()> {
        let mut stop = Stop::new()?;
        if self.stop_with_stdin {
            stop.watch_stdin()?;
        }
        let configs = self.configs(data)?;
        let mut starting = Vec::new();
        for config in &configs {
            starting.push((config, Ports::bind(config, control).await?));
        }
        let started = starting.into_iter().map(|(config, ports)| async move {
            let node = Node::start(config, ports, Vec::new(), control).await?;
            node.ready().await;
            Ok::<_, anyhow::Error>(node)
        });
        let nodes: Vec<Node> = tokio::select! {
            nodes = futures_util::future::try_join_all(started) => nodes?,
            () = stop.wait() => return Ok(()),
        };
        announce(&nodes, output)?;
        let failed = futures_util::future::select_all(nodes.iter().map(|node| Box::pin(node.failed())));
        let failure = tokio::select! {
            (reason, node, _) = failed => Some((node + 1, reason)),
            () = stop.wait() => None,
        };
        if let Some((node, reason)) = failure {
            return Err(Failure::new(format!("node {node} failed: {reason}")).into());
        }
        let all = futures_util::future::join_all(nodes.into_iter().map(Node::shut_down));
        tokio::select! {
            _ = all => {}
            () = stop.wait() => {}
        }
        Ok(())
    }

    fn configs(&self, data: &std::path::Path) -> anyhow::Result<Vec<NodeConfig>> {
        let ports = self.ports()?;
        let controllers = match self.nodes {
            0..=2 => 1,
            3..=4 => 3,
            _ => 5,
        };
        let voters: Vec<String> = (1..=controllers)
            .zip(&ports)
            .map(|(id, NodePorts { grpc, .. })| format!("{id}@127.0.0.1:{grpc}"))
            .collect();
        let replicas = self.nodes.min(3);
        let isr = if replicas == 3 { 2 } else { 1 };
        let mut configs = Vec::new();
        for (id, NodePorts { kafka, grpc, http, clients }) in (1..=self.nodes).zip(&ports) {
            let roles = if id <= controllers { "broker,controller" } else { "broker" };
            // All nodes stop together: nobody would be left to take leadership over.
            let mut text = format!(
                "process.roles={roles}\nnode.id={id}\ncontroller.quorum.voters={}\n\
                 listeners=PLAINTEXT://127.0.0.1:{kafka},CONTROLLER://127.0.0.1:{grpc}\n\
                 advertised.listeners=PLAINTEXT://127.0.0.1:{kafka}\ncontroller.listener.names=CONTROLLER\n\
                 listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
                 log.dirs={}\nbroker.rack=rack{id}\nottla.http.listener=127.0.0.1:{http}\n\
                 default.replication.factor={replicas}\nmin.insync.replicas={isr}\n\
                 offsets.topic.replication.factor={replicas}\ngroup.initial.rebalance.delay.ms=0\n\
                 transaction.state.log.replication.factor={replicas}\ntransaction.state.log.min.isr={isr}\n\
                 share.coordinator.state.topic.replication.factor={replicas}\n\
                 share.coordinator.state.topic.min.isr={isr}\n\
                 ottla.cluster.secret.file={}\n",
                voters.join(","),
                data.join(format!("node-{id}")).display(),
                data.join("cluster-secret").display(),
            );
            if self.tier {
                let store = data.join("tier");
                std::fs::create_dir_all(&store)
                    .with_context(|| format!("cannot create {}", store.display()))?;
                // Somebody is watching, and should not have to wait for minutes.
                writeln!(
                    text,
                    "remote.log.storage.system.enable=true\nottla.tier.url=file://{}\n\
                     remote.log.manager.task.interval.ms=1000\nlog.retention.check.interval.ms=1000\nottla.tier.upload.interval.ms=10000",
                    store.display()
                )?;
            }
            for (api, port) in clients {
                writeln!(text, "{}=127.0.0.1:{port}", api.property())?;
            }
            let (config, findings) = NodeConfig::load(&text, node_config::environment(), &self.set);
            Failures::check(
                findings.problems.iter().map(|problem| Failure::usage(problem.to_string())).collect(),
            )?;
            configs.extend(config.map(|config| with_own_defaults(config, id, &ports)));
        }
        Ok(configs)
    }

    /// The ports of each node. Errors name the option to change.
    fn ports(&self) -> anyhow::Result<Vec<NodePorts>> {
        // Sockets are held until all are chosen, so that no port is chosen twice.
        let mut held = Vec::new();
        let mut port = |first: u16, node: u16, option: &str| -> anyhow::Result<u16> {
            let wanted = if first == 0 { Some(0) } else { first.checked_add(PORT_STEP * node) };
            let wanted = wanted.ok_or_else(|| {
                Failure::usage(format!(
                    "{option} {first} is too high: node {} would get a port above 65535",
                    node + 1
                ))
                .hint(format!("choose a lower port with {option}"))
            })?;
            let socket = std::net::TcpListener::bind(("127.0.0.1", wanted)).map_err(|error| {
                let why = match error.kind() {
                    std::io::ErrorKind::AddrInUse => "it is already in use".to_owned(),
                    _ => error.to_string(),
                };
                Failure::new(format!("cannot listen on port {wanted}: {why}")).hint(format!(
                    "choose another port with {option}, or let Ottla pick free ports with {option} 0"
                ))
            })?;
            let port = socket.local_addr()?.port();
            held.push(socket);
            Ok(port)
        };
        (0..self.nodes)
            .map(|node| {
                let mut ports = NodePorts {
                    kafka: port(self.kafka_port, node, "--kafka-port")?,
                    grpc: port(self.grpc_port, node, "--grpc-port")?,
                    http: port(self.http_port, node, "--http-port")?,
                    clients: Vec::new(),
                };
                for (api, first, option) in [
                    (ClientApi::Registry, self.registry_port, "--registry-port"),
                    (ClientApi::Rest, self.rest_port, "--rest-port"),
                ] {
                    if let Some(first) = first.or((self.kafka_port == 0).then_some(0)) {
                        ports.clients.push((api, port(first, node, option)?));
                    }
                }
                Ok(ports)
            })
            .collect()
    }
}

/// Gives each node its own default ports. They remain defaults, so the node does without one that is taken.
fn with_own_defaults(mut config: NodeConfig, id: u16, chosen: &[NodePorts]) -> NodeConfig {
    for port in config.client_ports.iter_mut().filter(|port| port.is_default) {
        port.http.address.port += PORT_STEP * (id - 1);
        // So that the node's settings show the real port.
        Arc::make_mut(&mut config.properties).insert(port.api.property().to_owned(), port.http.to_string());
    }
    config
        .client_ports
        .retain(|port| !port.is_default || !chosen.iter().any(|node| node.has(port.http.address.port)));
    config
}

/// Refuses to start a part of the cluster that is in the directory: its other controllers would be waited for, in vain. More nodes than
/// it has can join it.
fn check_size(data: &std::path::Path, nodes: u16) -> Result<(), Failure> {
    let held = (1..=NODES_MAX).take_while(|id| data.join(format!("node-{id}")).is_dir()).last().unwrap_or(0);
    if held <= nodes {
        return Ok(());
    }
    let data = data.display();
    Err(Failure::new(format!("{data} contains a cluster with {held} nodes"))
        .hint(format!("run 'ottla dev --nodes {held}', or choose another directory with --data")))
}

/// One line when everything can serve; on a terminal a few commands to try.
fn announce(nodes: &[Node], output: Output) -> anyhow::Result<()> {
    let kafka: Vec<&str> = nodes.iter().flat_map(|node| &node.kafka).map(String::as_str).collect();
    let grpc: Vec<&str> = nodes.iter().filter_map(|node| node.grpc.as_deref()).collect();
    let http: Vec<&str> = nodes.iter().filter_map(|node| node.http.as_deref()).collect();
    let [registry, rest] = [ClientApi::Registry, ClientApi::Rest]
        .map(|api| nodes.iter().filter_map(|node| node.client_ports.address(api)).collect::<Vec<_>>());
    if output.format == Format::Json {
        let document = json!({ "ready": true, "kafka": kafka, "grpc": grpc, "http": http, "registry": registry, "rest": rest });
        return print(&format!("{document}\n"));
    }
    let console = http.first().map(|address| format!("\nweb console: http://{address}\n"));
    let [kafka, grpc, http, registry, rest] = [kafka, grpc, http, registry, rest]
        .map(|all| if all.is_empty() { "off".to_owned() } else { all.join(",") });
    print(&format!("ready  kafka={kafka}  grpc={grpc}  http={http}  registry={registry}  rest={rest}\n"))?;
    if std::io::stdout().is_terminal() {
        print(&console.unwrap_or_default())?;
        print(
            "\ntry:\n  ottla topic create hello --partitions 3\n  echo 'first words' | ottla produce hello\n  ottla consume hello --from beginning --exit-at-end\n",
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Line {
        #[command(flatten)]
        dev: Dev,
    }

    #[test]
    fn an_error_about_a_port_names_the_option_to_change() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = taken.local_addr().map(|address| (taken, address.port().to_string())).unwrap();
        let options = ["--kafka-port", "--grpc-port", "--http-port", "--registry-port", "--rest-port"];
        for option in options {
            let ports =
                options.map(|name| format!("{name}={}", if name == option { &*taken.1 } else { "0" }));
            let line = std::iter::once("dev".to_owned()).chain(ports);
            let error = <Line as clap::Parser>::parse_from(line).dev.ports().unwrap_err();
            let text = ottla_commands::failure::messages(&error).join(" ");
            assert!(text.contains(&taken.1) && text.contains(&format!("with {option}")), "{text}");
        }
    }

    #[test]
    fn each_node_has_its_own_registry_and_rest_ports() {
        let line = ["dev", "--nodes=2", "--kafka-port=0", "--grpc-port=0", "--http-port=0"];
        let dev = <Line as clap::Parser>::parse_from(line).dev;
        let mut config = dev.configs(std::path::Path::new("/data")).unwrap().remove(1);
        assert_eq!(config.client_ports.iter().filter(|port| !port.is_default).count(), 2, "free ports");
        for (port, number) in config.client_ports.iter_mut().zip([8081, 8082]) {
            (port.is_default, port.http.address.port) = (true, number);
        }
        let chosen = NodePorts { kafka: 8182, grpc: 1, http: 2, clients: Vec::new() };
        let ports = with_own_defaults(config, 2, &[chosen]).client_ports;
        assert_eq!(ports.iter().map(|port| port.http.to_string()).collect::<Vec<_>>(), ["127.0.0.1:8181"]);
    }

    #[test]
    fn a_part_of_a_cluster_is_not_started() {
        let data = tempfile::tempdir().unwrap();
        assert!(check_size(data.path(), 1).is_ok());
        for id in 1..=3 {
            std::fs::create_dir(data.path().join(format!("node-{id}"))).unwrap();
        }
        assert!(check_size(data.path(), 1).is_err());
        assert!(check_size(data.path(), 3).is_ok() && check_size(data.path(), 5).is_ok());
    }
}
