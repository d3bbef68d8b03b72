//! Gets the cluster secret from the properties, or from a file that the first node creates.

use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ottla_commands::failure::Failure;
use ottla_commands::node_config::{NodeConfig, SecretSource, is_local};
use ottla_metadata::acl::AuthorizerOptions;
use ottla_security::{ClusterSecret, NodeLogin, doors};

/// Random bytes of a secret that is made here.
const SECRET_BYTES: usize = 32;

/// By what this node and others know each other. Reads, and may write, a file: blocks.
pub(super) fn login(config: &NodeConfig) -> anyhow::Result<NodeLogin> {
    let secret = &config.secret;
    let text = match &secret.source {
        Some(SecretSource::Text(text)) => text.expose().to_owned(),
        Some(SecretSource::File(path)) => read_or_make(path)
            .with_context(|| format!("cannot use the cluster secret in {}", path.display()))?,
        None => return Ok(NodeLogin::of_node(own_addresses(config))?),
    };
    let parsed = ClusterSecret::parse(&text)
        .map_err(|message| Failure::usage(format!("the cluster secret (ottla.cluster.secret) {message}")))?;
    Ok(NodeLogin::of_cluster(parsed, secret.is_required))
}

/// Tells in the log what strangers may do on the gRPC port.
pub(super) fn warn(config: &NodeConfig) {
    for warning in warnings(config) {
        tracing::warn!("{warning}");
    }
}

fn warnings(config: &NodeConfig) -> Vec<String> {
    let (name, secret) = (&config.controller_listener, &config.secret);
    let mut warnings = Vec::new();
    if secret.source.is_some() && !secret.is_required {
        warnings.push(format!(
            "anyone can connect to {name} as a node without the cluster secret: remove \
             ottla.cluster.secret.required=false once all nodes have the secret"
        ));
    }
    let asks = |name: &str| doors::asks(name, config.protocol(name), &config.properties);
    let is_open = config.grpc.as_ref().is_some_and(|grpc| !is_local(&grpc.listener.address.host))
        && !asks(name)
        && AuthorizerOptions::from_properties(&config.properties).is_none();
    if !is_open {
        return warnings;
    }
    if secret.source.is_none() && config.roles.controller {
        warnings.push(format!(
            "anyone who can connect to {name} can change the cluster and even act as a node. To stop them from acting \
             as a node, set ottla.cluster.secret.file on all nodes. To stop changes too, require logins; see docs/security.md"
        ));
    } else if let Some(asking) = config.listeners.iter().find(|listener| asks(&listener.name)) {
        let asking = &asking.name;
        warnings.push(format!(
            "clients must authenticate on {asking}, but anyone who can connect to {name} can change the \
             cluster without authenticating: set authorizer.class.name on all nodes, and see docs/security.md"
        ));
    }
    warnings
}

/// Under which addresses the node calls its own gRPC listener.
fn own_addresses(config: &NodeConfig) -> Vec<String> {
    let own = config.voters.iter().filter(|(id, _)| *id == config.node_id).map(|(_, address)| address);
    own.chain(config.grpc.as_ref().map(|grpc| &grpc.endpoint)).map(ToString::to_string).collect()
}

/// Of several nodes that find no file at the same time one makes it, whole, and all read the same.
fn read_or_make(path: &Path) -> anyhow::Result<String> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        read => return Ok(read?),
    }
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let drawn: [u8; SECRET_BYTES] = rand::random();
    let beside = folder.join(format!(".cluster-secret-{:016x}", rand::random::<u64>()));
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&beside)?;
    let made = writeln!(file, "{}", BASE64.encode(drawn))
        .and_then(|()| file.sync_all())
        .and_then(|()| std::fs::hard_link(&beside, path));
    drop(std::fs::remove_file(&beside));
    match made {
        Ok(()) => tracing::info!(
            file = %path.display(),
            "created the cluster secret; if you add nodes on other machines, copy this file to them first"
        ),
        // Another node was first.
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error.into()),
    }
    Ok(std::fs::read_to_string(path)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_port_that_asks_for_less_than_the_others_is_named() {
        const SECRET: (&str, &str) = ("ottla.cluster.secret", "a-secret-of-32-characters-or-more");
        let of = |set: &[(&str, &str)]| {
            let text = "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@h:9093\nlog.dirs=/tmp/a\n\
                        listeners=CLIENTS://h:9092,CONTROLLER://h:9093\ncontroller.listener.names=CONTROLLER\n\
                        inter.broker.listener.name=CLIENTS\nsasl.enabled.mechanisms=PLAIN\n\
                        listener.security.protocol.map=CLIENTS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
                        sasl.mechanism.inter.broker.protocol=PLAIN\n\
                        listener.name.clients.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
                        required username=\"n\" password=\"p\" user_n=\"p\";\n";
            let set: Vec<_> =
                set.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let (config, findings) = NodeConfig::load(text, [], &set);
            warnings(&config.unwrap_or_else(|| panic!("{findings:?}"))).join("\n")
        };
        assert!(of(&[]).contains("even act as a node"));
        let named = of(&[SECRET]);
        assert!(
            named.starts_with(
                "clients must authenticate on CLIENTS, but anyone who can connect to CONTROLLER"
            )
        );
        let rules = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        assert_eq!(of(&[SECRET, ("authorizer.class.name", rules)]), "");
        assert_eq!(of(&[SECRET, ("listeners", "CLIENTS://h:9092,CONTROLLER://127.0.0.1:9093")]), "");
    }

    #[test]
    fn nodes_that_start_together_have_the_same_secret() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("shared/secret");
        let read: Vec<String> = std::thread::scope(|scope| {
            let nodes: Vec<_> = (0..8).map(|_| scope.spawn(|| read_or_make(&path).unwrap())).collect();
            nodes.into_iter().map(|node| node.join().unwrap()).collect()
        });
        assert!(read.iter().all(|secret| *secret == read[0]));
        ClusterSecret::parse(&read[0]).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(
            std::fs::read_dir(path.parent().unwrap()).unwrap().count(),
            1,
            "nothing is left beside it"
        );
        std::fs::write(&path, "of the user's own").unwrap();
        assert_eq!(read_or_make(&path).unwrap(), "of the user's own");
    }
}
