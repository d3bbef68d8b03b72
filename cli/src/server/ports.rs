//! Binds the gRPC and HTTP ports of a node, before anything else happens.

use std::io;

use anyhow::Context;
use ottla_commands::failure::Failure;
use ottla_commands::node_config::{Address, ClientListener, NodeConfig};
use ottla_link::ControlRuntime;
use tokio::net::TcpListener;

/// The ports that are bound.
#[derive(Debug)]
pub(crate) struct Ports {
    pub(super) grpc: Option<TcpListener>,
    pub(super) http: Option<TcpListener>,
    /// The schema registry and the REST API.
    pub(super) clients: Vec<(ClientListener, TcpListener)>,
}

impl Ports {
    /// Binds what the configuration names. Errors name the property to change.
    pub(crate) async fn bind(config: &NodeConfig, control: &ControlRuntime) -> anyhow::Result<Self> {
        let grpc = match &config.grpc {
            Some(grpc) => {
                Some(for_control(&grpc.listener.address, &grpc.listener.name, "listeners", control).await?)
            }
            None => None,
        };
        let http = match &config.http {
            Some(http) => Some(for_control(&http.address, "HTTP", "ottla.http.listener", control).await?),
            None => None,
        };
        let mut clients = Vec::new();
        for wanted in &config.client_ports {
            clients.extend(for_clients(wanted).await?.map(|socket| (wanted.clone(), socket)));
        }
        Ok(Self { grpc, http, clients })
    }
}

/// The control threads accept new connections even when all work threads are busy.
async fn for_control(
    address: &Address,
    what: &str,
    property: &str,
    control: &ControlRuntime,
) -> anyhow::Result<TcpListener> {
    Ok(control.spawn(listen(address.clone())).await.context("startup was interrupted")?.map_err(|error| {
        Failure::new(format!("cannot listen on {address} for {what}: {}", reason(&error)))
            .hint(format!("change {what} in the '{property}' property, or stop the other process"))
    })?)
}

/// `None`: the node does without the port.
async fn for_clients(wanted: &ClientListener) -> Result<Option<TcpListener>, Failure> {
    let (address, name, property) = (&wanted.http.address, wanted.api.name(), wanted.api.property());
    let problem = match listen(address.clone()).await {
        Ok(socket) => return Ok(Some(socket)),
        Err(error) => format!("cannot listen on {address} for the {name}: {}", reason(&error)),
    };
    let hint = format!("set {property} to another address, or leave it empty to disable the port");
    if !wanted.is_default {
        return Err(Failure::new(problem).hint(hint));
    }
    tracing::warn!("{problem}; starting without it: {hint}");
    Ok(None)
}

/// Connections that the kernel keeps until the node accepts them. When the queue is full, a client tries again only after 1, 3 and 7 s,
/// which is too late for a health probe. The default is 128.
const BACKLOG: i32 = 4_096;

async fn listen(address: Address) -> io::Result<TcpListener> {
    let host = if address.host.is_empty() { "0.0.0.0" } else { &address.host };
    let listener = TcpListener::bind((host, address.port)).await?;
    rustix::net::listen(&listener, BACKLOG)?;
    Ok(listener)
}

fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "another process is using the port".to_owned(),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use ottla_commands::node_config::ClientApi;
    use ottla_commands::node_config::HttpAddress;

    use super::*;

    #[tokio::test]
    async fn a_port_that_is_taken_stops_the_node_only_if_it_was_set() {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = HttpAddress::parse(&taken.local_addr().unwrap().to_string()).unwrap();
        let wanted = ClientListener { api: ClientApi::Registry, http, is_default: true };
        assert!(for_clients(&wanted).await.unwrap().is_none());
        let error = for_clients(&ClientListener { is_default: false, ..wanted }).await.unwrap_err();
        let text = ottla_commands::failure::messages(&error.into()).join(" ");
        assert!(text.contains("another process") && text.contains("ottla.registry.listener"), "{text}");
    }
}
