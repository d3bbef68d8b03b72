//! Serves the gRPC port. Connections of nodes run on the control threads. Those of everybody else run on one thread of their own,
//! because merely decoding their HTTP/2 frames can take so long that leases would expire.

use std::io;

use futures_util::{Stream, StreamExt};
use ottla_admin::grpc::{AdminService, ClientConnections, is_node, limit_clients, limit_unread};
use ottla_link::control_runtime::spawn_once;
use ottla_link::log_limit::LogLimit;
use ottla_security::NodeLogin;
use ottla_security::grpc::GrpcStream;
use ottla_security::grpc_server::serve;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::server::Connected;

use super::own_thread;

/// Calls that one connection has open at the same time. A node has a few that last and one for each change that its clients ask for;
/// more than this wait on its side.
const NODE_CALLS_MAX: u32 = 1000;
/// The same for a client.
const CLIENT_CALLS_MAX: u32 = 32;
/// Connections that wait for a thread to take them.
const WAITING_CONNECTIONS_MAX: usize = 256;

/// See the module.
pub(super) struct GrpcPort {
    pub(super) routes: Routes,
    pub(super) admin: AdminService,
    pub(super) nodes: NodeLogin,
    pub(super) stop: CancellationToken,
}

impl GrpcPort {
    /// Call this on the control threads. The tasks end after `stop`.
    pub(super) fn serve(
        self,
        mut incoming: impl Stream<Item = io::Result<GrpcStream>> + Unpin + Send + 'static,
    ) -> io::Result<[JoinHandle<()>; 3]> {
        let Self { routes, admin, nodes, stop } = self;
        let routes = limit_unread(limit_clients(routes, &admin, &nodes));
        let [(to_nodes, of_nodes), (to_clients, of_clients)] =
            [(); 2].map(|()| mpsc::channel(WAITING_CONNECTIONS_MAX));
        let serving_clients = serve(routes.clone(), CLIENT_CALLS_MAX, of_clients, stop.clone());
        let serving_nodes = serve(routes, NODE_CALLS_MAX, of_nodes, stop.clone());
        let sorting = async move {
            let mut clients = ClientConnections::default();
            while let Some(Some(Ok(connection))) = stop.run_until_cancelled(incoming.next()).await {
                let caller = connection.connect_info();
                if is_node(&admin, &nodes, &caller) {
                    // This fails only when the node stops.
                    drop(to_nodes.send(connection).await);
                } else if !clients.admit(&caller) || to_clients.try_send(connection).is_err() {
                    static REFUSED: LogLimit = LogLimit::of_events();
                    if let Some(left_out) = REFUSED.line(&caller.address.ip()) {
                        tracing::info!(address = %caller.address, left_out, "refused a gRPC connection: the user has too many");
                    }
                }
            }
        };
        let clients = own_thread::spawn("grpc-clients", serving_clients)?;
        Ok([spawn_once(sorting), spawn_once(serving_nodes), clients])
    }
}
