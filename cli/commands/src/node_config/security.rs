//! Checks the security properties of the node's listeners, so that `config check` reports what would stop a node from starting.

use std::sync::Arc;

use ottla_metadata::config::get_list;
use ottla_security::{SecurityProtocol, check_certificates, check_listener};

use super::network::Network;
use super::settings::{Findings, Settings};

/// The HTTP ports' name in properties of listeners.
const HTTP: &str = "HTTP";

pub(super) fn check(settings: &Settings, network: &Network, has_https: bool, findings: &mut Findings) {
    let properties = Arc::new(settings.values());
    for name in properties.keys().filter(|name| name.ends_with("sasl.enabled.mechanisms")) {
        if get_list(&properties, name).contains(&"GSSAPI") {
            findings.warning(settings, name, "GSSAPI is not supported: clients cannot log in with Kerberos");
        }
    }
    let protocol = |name: &str| network.protocols.get(name).copied().unwrap_or_default();
    let kafka = network.listeners.iter().map(|listener| {
        let name = listener.name.as_str();
        (name, check_listener(name, protocol(name), &properties))
    });
    let grpc = network.grpc.iter().map(|grpc| {
        let name = grpc.listener.name.as_str();
        (name, check_certificates(name, protocol(name), &properties))
    });
    let http = has_https.then(|| {
        let checked = check_certificates(HTTP, SecurityProtocol::Ssl, &properties);
        (HTTP, checked)
    });
    for (listener, checked) in kafka.chain(grpc).chain(http) {
        let Err(error) = checked else { continue };
        let own = format!("listener.name.{}.{}", listener.to_ascii_lowercase(), error.property);
        let name = if settings.get(&own).is_some() { own.as_str() } else { error.property };
        // One property is read for each listener that has none of its own.
        if !findings.have(name) {
            findings.problem(settings, name, error.message);
        }
    }
}
