//! Serves the gRPC port. Connections of nodes run on the control threads. Those of everybody else run on one thread of their own,
//! because merely decoding their HTTP/2 frames can take so long that leases would expire.

use std::io;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use ottla_admin::grpc::{AdminService, ClientConnections, is_node, limit_clients, limit_unread};
use ottla_link::log_limit::LogLimit;
use ottla_security::NodeLogin;
use ottla_security::grpc::GrpcStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::{InterceptorLayer, Routes};
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tonic::{Request, Status};

use super::own_thread;

/// Calls that are under way when the node stops get so long.
const DRAIN: Duration = Duration::from_millis(500);
/// Pings on idle gRPC connections: a peer that is gone without a word is noticed.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Calls of one connection that were given up before this node had looked at them. One more ends the connection, since a flood of them
/// is an attack. Controllers give up a call after a fraction of a second: the default of 20 cut them off from a node that had merely
/// stood still for some seconds, and it then missed more calls.
const GIVEN_UP_CALLS_MAX: usize = 500;
/// Calls that one connection has open at the same time. A node has a few that last and one for each change that its clients ask for;
/// more than this wait on its side.
const NODE_CALLS_MAX: u32 = 1000;
/// The same for a client.
const CLIENT_CALLS_MAX: u32 = 32;
/// Bytes of the headers of a call, after decompression.
const HEADER_BYTES_MAX: u32 = 4 << 10;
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
        Ok([tokio::spawn(sorting), tokio::spawn(serving_nodes), clients])
    }
}

async fn serve(
    routes: Routes,
    calls_max: u32,
    mut connections: mpsc::Receiver<GrpcStream>,
    stop: CancellationToken,
) {
    let incoming = stream::poll_fn(move |task| connections.poll_recv(task)).map(io::Result::Ok);
    let serving = Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_max_pending_accept_reset_streams(Some(GIVEN_UP_CALLS_MAX))
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .max_concurrent_streams(Some(calls_max))
        .layer(InterceptorLayer::new(no_web_page))
        .add_routes(routes)
        .serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned());
    let drained = async {
        stop.cancelled().await;
        tokio::time::sleep(DRAIN).await;
    };
    tokio::select! {
        served = serving => if let Err(error) = served {
            tracing::error!(%error, "the gRPC server stopped");
        },
        () = drained => {}
    }
}

/// No page of a web site calls this port, whatever name its address was given: a browser says where a page is from.
fn no_web_page(request: Request<()>) -> Result<Request<()>, Status> {
    let is_of_a_page = ["origin", "sec-fetch-site"].iter().any(|name| request.metadata().contains_key(*name));
    if is_of_a_page { Err(Status::permission_denied("not from a web page")) } else { Ok(request) }
}
