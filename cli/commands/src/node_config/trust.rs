//! Checks how the nodes of a cluster identify each other, and whether any listener uses the given settings.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_metadata::acl::{AuthorizerOptions, EVERYBODY, mistake_of_principal};
use ottla_metadata::config::{ConfigKind, definition, get_bool, get_list};
use ottla_security::http::HTTP_LISTENER;
use ottla_security::properties::Secret;
use ottla_security::{ClusterSecret, SecurityProtocol, doors};

use super::Roles;
use super::network::Network;
use super::quorum::Quorum;
use super::settings::{Findings, Problem, Settings};

const SECRET: &str = "ottla.cluster.secret";
const FILE: &str = "ottla.cluster.secret.file";
const AUTHORIZER: &str = "authorizer.class.name";
const PREFIX: &str = "listener.name.";

/// Where the cluster's secret is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretSource {
    /// In the properties.
    Text(Secret),
    /// In a file, which the first node makes.
    File(PathBuf),
}

/// The cluster's secret, if there is one, and whether nobody is a node without it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSecret {
    /// `None`: there is no secret.
    pub source: Option<SecretSource>,
    /// Whether every node must show the secret.
    pub is_required: bool,
}

pub(super) fn secret(settings: &Settings, findings: &mut Findings) -> NodeSecret {
    let (text, file) = (settings.filled(SECRET), settings.filled(FILE));
    if text.is_some() && file.is_some() {
        findings.problem(settings, FILE, format!("set only one of {SECRET} and {FILE}"));
    }
    if let Some(message) = text.and_then(|text| ClusterSecret::parse(text).err()) {
        findings.problem(settings, SECRET, message);
    }
    let source = text
        .map(|text| SecretSource::Text(Secret::new(text)))
        .or_else(|| file.map(|file| SecretSource::File(PathBuf::from(file))));
    NodeSecret { source, is_required: get_bool(&settings.values(), "ottla.cluster.secret.required") }
}

/// With an authorizer only nodes may do what nodes do. Where nothing tells them from others, the cluster could not form: that is said
/// before anything starts.
pub(super) fn check(
    settings: &Settings,
    (roles, node_id): (Roles, Option<i32>),
    (network, quorum): (&Network, &Quorum),
    secret: &NodeSecret,
    findings: &mut Findings,
) {
    let properties = settings.values();
    let Some(rules) = AuthorizerOptions::from_properties(&properties) else { return };
    let is_alone = roles.controller
        && !quorum.voters.is_empty()
        && quorum.voters.iter().all(|(voter, _)| Some(*voter) == node_id);
    if secret.source.is_some() || is_alone || rules.super_users.contains("User:ANONYMOUS") {
        return;
    }
    let all = Arc::new(properties);
    let asks = |name: &str| doors::asks(name, network.protocols.get(name).copied().unwrap_or_default(), &all);
    let is_open_to_all = rules.allow_everyone_if_no_acl_found
        && !network.listeners.iter().any(|listener| asks(&listener.name));
    if asks(&network.controller) || is_open_to_all || network.controller.is_empty() {
        return;
    }
    let name = &network.controller;
    let protocol = network.protocols.get(name).copied().unwrap_or_default().name();
    let message = format!(
        "an authorizer is configured, so nodes must authenticate to each other, but listener {name} uses \
         {protocol} without authentication. Either set {FILE} (or {SECRET}) to the same secret on all nodes, \
         or set listener.security.protocol.map={name}:SASL_SSL and create users for the nodes"
    );
    findings.problem(settings, AUTHORIZER, message);
}

/// Warns about super users that match no client, and about authorizer settings without an authorizer.
pub(super) fn check_rules(settings: &Settings, findings: &mut Findings) {
    const SUPER_USERS: &str = "super.users";
    const OPEN: &str = "allow.everyone.if.no.acl.found";
    let has_rules = settings.filled(AUTHORIZER).is_some();
    let mut warn = |name: &str, message: String| {
        findings.warnings.push(Problem { origin: settings.origin(name), name: name.to_owned(), message });
    };
    for name in [SUPER_USERS, OPEN].into_iter().filter(|name| !has_rules && settings.filled(name).is_some()) {
        let message = format!("has no effect, because everyone may do everything: set {AUTHORIZER} too");
        warn(name, message);
    }
    let users = settings.filled(SUPER_USERS).unwrap_or_default().split(';').map(str::trim);
    let mut unreadable = None;
    for user in users.filter(|user| !user.is_empty()) {
        if !user.contains(':') {
            unreadable = unreadable.or(Some(user));
        } else if user.contains(",User:") {
            warn(SUPER_USERS, format!("'{user}' is one user: separate users with semicolons"));
        } else if user == EVERYBODY {
            warn(SUPER_USERS, format!("'{user}' matches nobody: name each super user"));
        } else if let Some(mistake) = mistake_of_principal(user) {
            warn(SUPER_USERS, format!("{}: {}", mistake.message, mistake.hint));
        }
    }
    if let Some(user) = unreadable {
        findings.problem(settings, SUPER_USERS, format!("'{user}' is not a principal: write User:{user}"));
    }
}

/// `listener.name.<listener>.` in front of a property: somebody has to read it.
pub(super) fn check_listeners(
    settings: &Settings,
    network: &Network,
    has_https: bool,
    findings: &mut Findings,
) {
    warn_of_unasked_certificates(settings, network, findings);
    let values = settings.values();
    let mapped: Vec<String> = get_list(&values, "listener.security.protocol.map")
        .into_iter()
        .filter_map(|item| Some(item.split_once(':')?.0.trim().to_ascii_lowercase()))
        .collect();
    for name in values.keys().filter(|name| name.starts_with(PREFIX)) {
        let Some((listener, _)) = name[PREFIX.len()..].split_once('.') else { continue };
        let protocol = if listener.eq_ignore_ascii_case(HTTP_LISTENER) {
            Some(if has_https { SecurityProtocol::Ssl } else { SecurityProtocol::Plaintext })
        } else {
            network.protocols.get(&listener.to_ascii_uppercase()).copied()
        };
        let Some(protocol) = protocol else {
            // A file may be the same for nodes with other listeners: then the map names them.
            let is_elsewhere = mapped.iter().any(|mapped| mapped == listener)
                || network.controller.eq_ignore_ascii_case(listener);
            if !network.protocols.is_empty() && !is_elsewhere {
                let message = format!(
                    "listener {} does not exist, so the property has no effect",
                    listener.to_ascii_uppercase()
                );
                findings.problem(settings, name, message);
            }
            continue;
        };
        let base = definition(ConfigKind::Broker, name).map_or("", |found| found.name);
        let is_read = match base.split_once('.') {
            Some(("sasl", _)) => protocol.uses_sasl(),
            Some(("ssl", _)) => protocol.uses_tls(),
            _ => true,
        };
        if !is_read {
            let message =
                format!("has no effect: {} uses {}", listener.to_ascii_uppercase(), protocol.name());
            findings.warnings.push(Problem { origin: settings.origin(name), name: name.clone(), message });
        }
    }
}

/// As in Kafka, `ssl.client.auth` for all listeners does not count for those with SASL. Its author may believe that it does.
fn warn_of_unasked_certificates(settings: &Settings, network: &Network, findings: &mut Findings) {
    const CLIENT_AUTH: &str = "ssl.client.auth";
    if !settings.filled(CLIENT_AUTH).is_some_and(|value| value.eq_ignore_ascii_case("required")) {
        return;
    }
    for (listener, _) in
        network.protocols.iter().filter(|(_, protocol)| **protocol == SecurityProtocol::SaslSsl)
    {
        let own = format!("{PREFIX}{}.{CLIENT_AUTH}", listener.to_ascii_lowercase());
        if settings.get(&own).is_none() {
            let message = format!(
                "has no effect on {listener}, because its clients use SASL: to require certificates as well, set \
                 {own}=required; otherwise, set it to none"
            );
            let origin = settings.origin(CLIENT_AUTH);
            findings.warnings.push(Problem { origin, name: CLIENT_AUTH.to_owned(), message });
        }
    }
}
