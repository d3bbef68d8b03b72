//! Checks who can connect and what others can read: listeners, users, keys.

use ottla_metadata::config::{get_list, get_string};
use ottla_security::SecurityProtocol;

use super::{Finding, Level, Readings};
use crate::node_config::{ClientListener, HttpAddress, is_local};
use crate::secret_files::SecretFile;

const AUTHORIZER: &str = "authorizer.class.name";
/// One property alone does not secure a node, and some would lock everyone out.
const SECURE_IT: &str = "set up encryption, logins and ACLs as described in docs/security.md, or use a network that only \
                         trusted machines can reach";

/// Judges a node's security, if there is a configuration.
pub(super) fn check(readings: &Readings) -> Vec<Finding> {
    let mut findings = files(readings);
    if !readings.listeners.is_empty() {
        findings.extend(listeners(readings));
        findings.extend(http(readings));
        findings.extend(readings.client_ports.iter().map(|port| client_port(port, readings)));
        findings.extend(rules(readings));
    }
    findings
}

/// Whether nodes know one another by a secret, so that nobody else is one.
fn has_secret(readings: &Readings) -> bool {
    let names = ["ottla.cluster.secret", "ottla.cluster.secret.file"];
    names.iter().any(|name| !get_string(&readings.properties, name).is_empty())
}

fn listeners(readings: &Readings) -> Vec<Finding> {
    let (has_secret, has_rules) =
        (has_secret(readings), !get_string(&readings.properties, AUTHORIZER).is_empty());
    let offers_plain = get_list(&readings.properties, "sasl.enabled.mechanisms").contains(&"PLAIN");
    let judge = |listener: &super::readings::Listening| {
        let check = format!("listener {}", listener.name);
        let host = if listener.host.is_empty() { "all addresses" } else { &listener.host };
        let spoken = format!("{} on {host}", listener.protocol);
        if is_local(&listener.host) {
            return Finding::ok(check, format!("{spoken}: only this machine can connect"));
        }
        match listener.protocol {
            SecurityProtocol::Plaintext if listener.is_controller && has_secret && has_rules => Finding::ok(
                check,
                format!("{spoken}: nodes use the cluster secret, and ACLs apply to everyone else"),
            ),
            SecurityProtocol::Plaintext if listener.is_controller => Finding::bad(
                Level::Warning,
                check,
                spoken,
                if has_secret {
                    "anyone who can connect can change the cluster without authenticating"
                } else {
                    "anyone who can connect can change the cluster and join its quorum without authenticating"
                },
                SECURE_IT,
            ),
            SecurityProtocol::Plaintext => Finding::bad(
                Level::Advice,
                check,
                spoken,
                "anyone who can connect can read and write all topics, and others on the network can \
                 eavesdrop",
                SECURE_IT,
            ),
            SecurityProtocol::SaslPlaintext => Finding::bad(
                if offers_plain { Level::Warning } else { Level::Advice },
                check,
                spoken,
                if offers_plain {
                    "PLAIN passwords and all records cross the network unencrypted"
                } else {
                    "all records cross the network unencrypted"
                },
                format!("set listener.security.protocol.map={}:SASL_SSL", listener.name),
            ),
            SecurityProtocol::Ssl | SecurityProtocol::SaslSsl => Finding::ok(check, spoken),
        }
    };
    readings.listeners.iter().map(judge).collect()
}

/// The console takes the logins of Kafka listeners: they are no better kept than its port keeps them.
fn http(readings: &Readings) -> Option<Finding> {
    const NAME: &str = "ottla.http.listener";
    let takes_logins = readings.listeners.iter().any(|listener| listener.protocol.uses_sasl());
    let bound = HttpAddress::parse(get_string(&readings.properties, NAME)).ok()?;
    if !takes_logins || bound.is_tls || is_local(&bound.address.host) {
        return None;
    }
    Some(Finding::bad(
        Level::Advice,
        NAME,
        format!("unencrypted on {}", bound.address),
        "passwords that you type into the console cross the network unencrypted",
        format!("set {NAME}=https://{}, or use an address that only this machine can reach", bound.address),
    ))
}

/// The schema registry and the REST API should be as well protected as the Kafka listeners.
fn client_port(port: &ClientListener, readings: &Readings) -> Finding {
    let (name, address) = (port.api.property(), &port.http.address);
    if port.http.is_tls {
        return Finding::ok(name, format!("TLS on {address}"));
    }
    let found = format!("unencrypted on {address}");
    if is_local(&address.host) {
        return Finding::ok(name, format!("{found}: only this machine can connect"));
    }
    let mut kafka = readings.listeners.iter().filter(|listener| !listener.is_controller);
    if kafka.all(|listener| listener.protocol == SecurityProtocol::Plaintext) {
        let effect = format!("anyone who can connect can use the {}", port.api.name());
        return Finding::bad(Level::Advice, name, found, effect, SECURE_IT);
    }
    let mend = format!("set {name}=https://{address}, or leave it empty to disable the port");
    Finding::bad(
        Level::Warning,
        name,
        found,
        "passwords, tokens and data cross the network unencrypted",
        mend,
    )
}

fn rules(readings: &Readings) -> Vec<Finding> {
    let properties = &readings.properties;
    let mut findings = Vec::new();
    let knows_callers =
        readings.listeners.iter().any(|listener| listener.protocol != SecurityProtocol::Plaintext);
    let has_rules = !get_string(properties, AUTHORIZER).is_empty();
    if knows_callers && !has_rules {
        findings.push(Finding::bad(
            Level::Warning,
            "rules",
            "clients authenticate, but every user may then do everything",
            "any user or certificate can delete every topic",
            format!(
                "set {AUTHORIZER}=org.apache.kafka.metadata.authorizer.StandardAuthorizer and super.users on every node, then add ACLs with 'ottla acl add'"
            ),
        ));
    }
    let set =
        |name: &str| properties.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    if has_rules && set("allow.everyone.if.no.acl.found") {
        findings.push(Finding::bad(
            Level::Warning,
            "allow.everyone.if.no.acl.found",
            "anyone may use resources that have no ACL",
            "anyone can read and write a new topic until you add an ACL for it",
            "remove it, and allow access by name: 'ottla acl add --topic orders- --prefixed …'",
        ));
    }
    let super_users = properties.get("super.users").map(String::as_str).unwrap_or_default();
    if has_rules && super_users.trim().is_empty() {
        findings.push(Finding::bad(
            Level::Warning,
            "super.users",
            "there is no super user",
            "nobody can do anything without an ACL, and nobody can add the first one",
            "set super.users=User:NAME on every node, where NAME is an administrator who can log in",
        ));
    }
    if has_rules && super_users.split(';').any(|user| user.trim() == "User:ANONYMOUS") {
        findings.push(Finding::bad(
            Level::Problem,
            "super.users",
            "User:ANONYMOUS is one of them",
            "clients that do not authenticate may do everything, so ACLs protect nothing",
            "list the nodes' and administrators' users instead",
        ));
    }
    let is_unnamed = properties.get("ssl.endpoint.identification.algorithm").is_some_and(String::is_empty);
    if is_unnamed && readings.listeners.iter().any(|listener| listener.protocol.uses_tls()) {
        findings.push(Finding::bad(
            Level::Advice,
            "ssl.endpoint.identification.algorithm",
            "nodes do not check names against certificates",
            "anyone with a certificate from the same authority can impersonate any node",
            "remove the empty value, and include each node's name in its certificate",
        ));
    }
    findings
}

fn files(readings: &Readings) -> Vec<Finding> {
    let judge = |file: &SecretFile| {
        let check = file.named_by.clone();
        if !file.is_exposed {
            return Finding::ok(check, format!("other users cannot read {}", file.path.display()));
        }
        Finding::bad(Level::Warning, check, file.problem(), "it contains keys or passwords", file.mend())
    };
    readings.secret_files.iter().map(judge).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::readings::Listening;
    use super::*;

    fn listening(name: &str, host: &str, protocol: SecurityProtocol) -> Listening {
        Listening { name: name.into(), host: host.into(), protocol, is_controller: name == "CONTROLLER" }
    }

    fn readings(listeners: Vec<Listening>, set: &[(&str, &str)]) -> Readings {
        let pairs = set.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Readings { listeners, properties: pairs.collect::<BTreeMap<_, _>>(), ..Readings::default() }
    }

    fn levels(readings: &Readings) -> Vec<Level> {
        check(readings).iter().map(|finding| finding.level).collect()
    }

    #[test]
    fn what_is_open_is_told_by_how_bad_it_is() {
        use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
        assert_eq!(check(&Readings::default()), []);
        let of = |listeners: Vec<Listening>| levels(&readings(listeners, &[]));
        assert_eq!(of(vec![listening("PLAINTEXT", "127.0.0.1", Plaintext)]), [Level::Ok]);
        assert_eq!(of(vec![listening("PLAINTEXT", "0.0.0.0", Plaintext)]), [Level::Advice]);
        assert_eq!(of(vec![listening("CONTROLLER", "", Plaintext)]), [Level::Warning]);
        assert_eq!(
            of(vec![listening("A", "[::1]", Plaintext), listening("CONTROLLER", "::1", Plaintext)]),
            [Level::Ok; 2]
        );
        let secret = ("ottla.cluster.secret.file", "/s");
        let plain =
            |set: &[(&str, &str)]| levels(&readings(vec![listening("CONTROLLER", "", Plaintext)], set));
        assert_eq!(plain(&[secret]), [Level::Warning]);
        let boss = ("super.users", "User:boss");
        assert_eq!(plain(&[secret, (AUTHORIZER, "x"), boss]), [Level::Ok]);
        assert_eq!(
            plain(&[secret, (AUTHORIZER, "x")]),
            [Level::Ok, Level::Warning],
            "everyone is locked out"
        );
        // Who says who they are without rules: a warning beside the listener's own.
        assert_eq!(of(vec![listening("A", "h", Ssl)]), [Level::Ok, Level::Warning]);
        let http = ("ottla.http.listener", "https://:9644");
        let rules = [(AUTHORIZER, "x"), boss, ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"), http];
        assert_eq!(levels(&readings(vec![listening("A", "h", SaslPlaintext)], &rules)), [Level::Warning]);
        assert_eq!(levels(&readings(vec![listening("A", "h", SaslSsl)], &rules)), [Level::Ok]);
        assert_eq!(
            levels(&readings(vec![listening("A", "h", SaslSsl)], &rules[..3])),
            [Level::Ok, Level::Advice]
        );
    }

    #[test]
    fn a_registry_that_is_less_protected_than_kafka_is_told() {
        use SecurityProtocol::{Plaintext, SaslPlaintext, Ssl};
        let of = |address, protocol| {
            let (api, http) = (crate::node_config::ClientApi::Registry, HttpAddress::parse(address).unwrap());
            let port = ClientListener { api, http, is_default: false };
            client_port(&port, &readings(vec![listening("A", "", protocol)], &[])).level
        };
        assert_eq!([of("https://:1", Ssl), of("127.0.0.1:1", Ssl)], [Level::Ok; 2]);
        assert_eq!([of(":1", Ssl), of(":1", SaslPlaintext)], [Level::Warning; 2]);
        assert_eq!(of(":1", Plaintext), Level::Advice);
    }

    #[test]
    fn rules_that_rule_nothing_are_told() {
        let listeners = || vec![listening("A", "h", SecurityProtocol::Ssl)];
        let with = |name, value| {
            levels(&readings(listeners(), &[(AUTHORIZER, "x"), ("super.users", "User:boss"), (name, value)]))
        };
        assert_eq!(with("allow.everyone.if.no.acl.found", "true"), [Level::Ok, Level::Warning]);
        assert_eq!(with("super.users", "User:a; User:ANONYMOUS"), [Level::Ok, Level::Problem]);
        assert_eq!(with("super.users", "User:a"), [Level::Ok]);
        assert_eq!(with("ssl.endpoint.identification.algorithm", ""), [Level::Ok, Level::Advice]);
    }

    #[test]
    fn keys_are_for_their_owner() {
        let file = |is_exposed| SecretFile {
            named_by: "--config".into(),
            path: "/k.pem".into(),
            mode: 0o100_644,
            is_exposed,
        };
        let secret_files = vec![file(false), file(true)];
        let readings = Readings { secret_files, ..Readings::default() };
        assert_eq!(levels(&readings), [Level::Ok, Level::Warning], "also if the configuration is not valid");
    }
}
