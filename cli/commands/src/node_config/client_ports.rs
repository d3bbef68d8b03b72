//! The addresses of a broker's schema registry and REST API.
//!
//! Both are on by default, also on a node whose property file was written for Kafka. So a default must not expose more than the Kafka
//! listeners do, and must never keep a node from starting.

use ottla_metadata::config::get_string;

use super::address::{Address, HttpAddress, is_local};
use super::network::Network;
use super::settings::{Findings, Settings};

/// What a port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientApi {
    /// The schema registry.
    Registry,
    /// Records over HTTP.
    Rest,
}

impl ClientApi {
    /// Each has its own port.
    pub const ALL: [Self; 2] = [Self::Registry, Self::Rest];

    /// Its name in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Registry => "schema registry",
            Self::Rest => "REST API",
        }
    }

    /// The property with its address.
    pub fn property(self) -> &'static str {
        match self {
            Self::Registry => "ottla.registry.listener",
            Self::Rest => "ottla.rest.listener",
        }
    }
}

/// The port of one of these APIs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientListener {
    /// What it serves.
    pub api: ClientApi,
    /// Where it listens.
    pub http: HttpAddress,
    /// Nobody has asked for this address, so the node starts without the port if it cannot bind it.
    pub is_default: bool,
}

/// The ports that are on. A node that is only a controller has none, so that all nodes can share these properties.
pub(super) fn read(
    settings: &Settings,
    network: &Network,
    console: Option<&HttpAddress>,
    findings: &mut Findings,
) -> Vec<ClientListener> {
    let mut wanted: Vec<_> =
        ClientApi::ALL.into_iter().filter_map(|api| listener(api, settings, network, findings)).collect();
    // An address that was set wins over a default.
    wanted.sort_by_key(|listener| listener.is_default);
    let others = network.listeners.iter().chain(network.grpc.iter().map(|grpc| &grpc.listener));
    let mut taken: Vec<(&str, Address)> =
        others.map(|other| (other.name.as_str(), other.address.clone())).collect();
    taken.extend(console.map(|http| ("ottla.http.listener", http.address.clone())));
    wanted.retain(|ClientListener { api, http, is_default }| {
        // Two names can stand for the same address, so a default avoids the number altogether.
        let collides = |other: &Address| {
            if *is_default { other.port == http.address.port } else { other.overlaps(&http.address) }
        };
        let Some((other, _)) = taken.iter().find(|(_, other)| collides(other)) else {
            taken.push((api.property(), http.address.clone()));
            return true;
        };
        let message = format!("{other} already uses port {}: choose another port", http.address.port);
        if *is_default {
            findings.warning(
                settings,
                api.property(),
                format!("the {} is off, because {message}", api.name()),
            );
        } else {
            findings.problem(settings, api.property(), message);
        }
        false
    });
    wanted
}

fn listener(
    api: ClientApi,
    settings: &Settings,
    network: &Network,
    findings: &mut Findings,
) -> Option<ClientListener> {
    let (name, properties) = (api.property(), settings.values());
    let text = get_string(&properties, name);
    if text.is_empty() || network.listeners.is_empty() {
        return None;
    }
    let mut http = HttpAddress::parse(text)
        .map_err(|message| {
            findings.problem(
                settings,
                name,
                format!("{message}; leave it empty to disable the {}", api.name()),
            );
        })
        .ok()?;
    let is_default = settings.get(name).is_none();
    if is_default {
        default_host(network).clone_into(&mut http.address.host);
    } else if uses_tls(network) && !http.is_tls && !is_local(&http.address.host) {
        let message =
            format!("is not encrypted, although a Kafka listener uses TLS: use https://{}", http.address);
        findings.warning(settings, name, message);
    }
    Some(ClientListener { api, http, is_default })
}

fn uses_tls(network: &Network) -> bool {
    let mut protocols = network.listeners.iter().filter_map(|listener| network.protocols.get(&listener.name));
    protocols.any(|protocol| protocol.uses_tls())
}

/// The host of the Kafka listener that most clients can reach. The default has no TLS, so beside TLS it stays on this machine.
fn default_host(network: &Network) -> &str {
    let addresses = network.listeners.iter().map(|listener| &listener.address);
    match addresses.min_by_key(|address| (!address.is_wildcard(), is_local(&address.host))) {
        Some(widest) if !uses_tls(network) && widest.host != "localhost" => &widest.host,
        _ => "127.0.0.1",
    }
}

#[cfg(test)]
mod tests {
    use super::super::NodeConfig;

    /// The addresses of a node with these Kafka listeners, and what `config check` says about the two properties.
    fn read(kafka: &str, more: &str) -> (String, String) {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@n1:9093\n\
             listeners={kafka},CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n{more}"
        );
        let (config, findings) = NodeConfig::load(&text, [], &[]);
        let addresses = config.map_or("refused".to_owned(), |config| {
            config.client_ports.iter().map(|port| port.http.to_string()).collect::<Vec<_>>().join(" ")
        });
        let said = findings.problems.iter().chain(&findings.warnings);
        (addresses, said.filter(|one| one.name.contains("listener")).map(ToString::to_string).collect())
    }

    #[test]
    fn defaults_expose_no_more_than_the_kafka_listeners() {
        let map =
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,B:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT";
        for (kafka, host) in [
            ("PLAINTEXT://:9092", ""),
            ("PLAINTEXT://10.0.0.1:9092", "10.0.0.1"),
            ("PLAINTEXT://localhost:9092", "127.0.0.1"),
            ("PLAINTEXT://[::1]:9092", "[::1]"),
            ("PLAINTEXT://127.0.0.1:9092,B://10.0.0.1:9094", "10.0.0.1"),
            ("PLAINTEXT://10.0.0.1:9092,B://:9094", ""),
            ("PLAINTEXT://:9092,SSL://:9094", "127.0.0.1"),
        ] {
            assert_eq!(read(kafka, map), (format!("{host}:8081 {host}:8082"), String::new()), "{kafka}");
        }
    }

    #[test]
    fn an_address_that_is_set_is_used_as_it_is() {
        let kafka = "PLAINTEXT://:9092,SSL://:9094";
        let set = "ottla.registry.listener=https://:1\nottla.rest.listener=\nlistener.name.http.ssl.client.auth=none";
        assert_eq!(read(kafka, set), ("https://:1".to_owned(), String::new()));
        let (addresses, said) = read(kafka, "ottla.registry.listener=:1");
        assert!(addresses == ":1 127.0.0.1:8082" && said.contains("use https://:1"), "{addresses} {said}");
        assert_eq!(read(kafka, "ottla.rest.listener=nowhere").0, "refused");
    }

    #[test]
    fn a_default_gives_way_to_other_ports_of_the_node() {
        let (addresses, said) = read("PLAINTEXT://:8081", "");
        assert!(addresses == ":8082" && said.contains("the schema registry is off"), "{addresses} {said}");
        assert_eq!(read("PLAINTEXT://:9092", "ottla.rest.listener=n1:8081").0, "n1:8081");
        assert_eq!(read("PLAINTEXT://:9092", "ottla.rest.listener=n1:9644").0, "refused");
        assert_eq!(
            read("PLAINTEXT://:9092", "ottla.rest.listener=:0\nottla.registry.listener=:0").0,
            ":0 :0"
        );
    }

    #[test]
    fn a_controller_has_neither_port() {
        let set = "process.roles=controller\nlisteners=CONTROLLER://:9093\nottla.registry.listener=:1";
        assert_eq!(read("", set).0, "");
    }
}
