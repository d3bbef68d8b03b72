//! Finds the Kafka addresses that a command connects to first.

use ottla_client::Bootstrap;
use ottla_security::SecurityProtocol;

use crate::admin::Admin;
use crate::failure::Failure;
use crate::profile::Session;

/// The Kafka addresses to begin with: what the user named, or the brokers that the admin plane names.
pub(crate) async fn bootstrap(session: &Session) -> Result<Bootstrap, Failure> {
    let access = &session.access;
    if !session.bootstrap.is_empty() {
        let addresses = session.bootstrap.clone();
        return Ok(Bootstrap { addresses, security: access.to(access.protocol())? });
    }
    let cluster = Admin::connect(session).await?.describe_cluster().await?;
    let listeners =
        || cluster.brokers.iter().filter(|broker| !broker.fenced).flat_map(|broker| &broker.listeners);
    for protocol in access.preferred() {
        let speaking =
            listeners().filter(|listener| protocol_of(&listener.security_protocol) == Some(*protocol));
        let named = speaking.map(|listener| (listener.host.clone(), listener.port));
        let addresses = nearest_first(named, &session.servers);
        if !addresses.is_empty() {
            return Ok(Bootstrap { addresses, security: access.to(*protocol)? });
        }
    }
    let mut spoken: Vec<&str> = listeners().map(|listener| listener.security_protocol.as_str()).collect();
    spoken.sort_unstable();
    spoken.dedup();
    let spoken = if spoken.is_empty() { "none".to_owned() } else { spoken.join(", ") };
    let hint = if access.protocol().uses_tls() {
        "if only the gRPC addresses use TLS, add --server-protocol SSL instead of --tls"
    } else {
        "connect with --tls-ca FILE and --sasl-user NAME, or choose a listener with --bootstrap HOST:PORT"
    };
    let message = format!("no broker has a {} listener; available protocols: {spoken}", access.protocol());
    Err(Failure::new(message).hint(hint))
}

/// A cluster may have listeners that only its own network reaches. What has the host by which the admin plane was reached is
/// reached from here; all others stay, behind it.
fn nearest_first(listeners: impl Iterator<Item = (String, u32)>, servers: &[String]) -> Vec<String> {
    let mut listeners: Vec<_> = listeners.collect();
    let is_known = |host: &str| {
        servers.iter().any(|server| server.rsplit_once(':').is_some_and(|(known, _)| known == host))
    };
    listeners.sort_by_key(|(host, _)| !is_known(host));
    listeners.into_iter().map(|(host, port)| format!("{host}:{port}")).collect()
}

fn protocol_of(name: &str) -> Option<SecurityProtocol> {
    if name.is_empty() { Some(SecurityProtocol::Plaintext) } else { name.parse().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_on_the_host_of_the_admin_plane_is_tried_first() {
        let listeners = [("ottla-1", 19092), ("localhost", 9092), ("ottla-2", 19092), ("localhost", 9192)];
        let listeners = || listeners.iter().map(|(host, port)| ((*host).to_owned(), *port));
        assert_eq!(
            nearest_first(listeners(), &["localhost:9093".to_owned()]),
            ["localhost:9092", "localhost:9192", "ottla-1:19092", "ottla-2:19092"]
        );
        assert_eq!(nearest_first(listeners(), &["elsewhere:9093".to_owned()])[0], "ottla-1:19092");
    }
}
