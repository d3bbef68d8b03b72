//! Serves the schema registry and the REST API of a broker.

use std::sync::Arc;
use std::time::Duration;

use ottla_admin::http::{self, ClientPort, Login};
use ottla_broker::Broker;
use ottla_commands::node_config::{Address, ClientApi, ClientListener, HttpAddress};
use ottla_rest::RestOptions;
use ottla_security::HttpSecurity;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// When the node stops, open requests have this long to finish, and consumers to leave their groups.
const DRAIN_MAX: Duration = Duration::from_secs(3);

/// The ports that are being served.
#[derive(Default)]
pub(crate) struct ClientPorts {
    addresses: Vec<(ClientApi, String)>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl ClientPorts {
    /// Where an API is served, if it is.
    pub(crate) fn address(&self, api: ClientApi) -> Option<&str> {
        self.addresses.iter().find(|(served, _)| *served == api).map(|(_, address)| address.as_str())
    }

    /// Serves a port on the work threads.
    pub(super) fn serve(
        &mut self,
        (wanted, socket): (ClientListener, TcpListener),
        broker: &Broker,
        login: Arc<Login>,
        security: Option<Arc<HttpSecurity>>,
    ) -> std::io::Result<()> {
        let (api, is_tls, bound) = (wanted.api, wanted.http.is_tls, socket.local_addr()?);
        let (served, routes) = match api {
            ClientApi::Registry => {
                (http::ClientApi::Registry, ottla_admin::registry::router(broker.context()))
            }
            ClientApi::Rest => {
                let options = RestOptions { is_tls, port: bound.port() };
                let routes =
                    ottla_rest::router(broker.context(), options, &self.tasks, self.stop.child_token());
                (http::ClientApi::Rest, routes)
            }
        };
        let address =
            HttpAddress { address: Address { host: bound.ip().to_string(), port: bound.port() }, is_tls };
        tracing::info!(%address, property = api.property(), "serving the {}", api.name());
        self.addresses.push((api, address.to_string()));
        let port = ClientPort { api: served, login, security: security.filter(|_| is_tls) };
        let (unfenced, stop) = (broker.unfenced(), self.stop.clone());
        self.tasks.spawn(async move {
            // Like the Kafka listeners: until then, the broker's users and ACLs may be out of date.
            if stop.run_until_cancelled(unfenced).await.is_some() {
                port.serve(socket, routes, stop).await;
            }
        });
        Ok(())
    }

    /// Call this while the broker still runs, because the last requests go through it.
    pub(super) async fn shut_down(&self) {
        self.stop.cancel();
        self.tasks.close();
        if tokio::time::timeout(DRAIN_MAX, self.tasks.wait()).await.is_err() {
            tracing::info!("stopping even though some HTTP requests are still open");
        }
    }
}
