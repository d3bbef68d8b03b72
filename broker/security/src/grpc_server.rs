//! Serves gRPC on connections that have authenticated (`grpc`), with limits on what their HTTP/2 frames can cost.

use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use ottla_link::log_limit::LogLimit;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::service::{InterceptorLayer, Routes};
use tonic::transport::Server;
use tonic::{Request, Status};

use crate::grpc::GrpcStream;

/// Calls that are under way when the node stops get so long.
const DRAIN: Duration = Duration::from_millis(500);
/// Pings on idle gRPC connections: a peer that is gone without a word is noticed.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Calls of one connection that were given up before this node had looked at them. One more ends the connection, since a flood of them
/// is an attack. Controllers give up a call after a fraction of a second: the default of 20 cut them off from a node that had merely
/// stood still for some seconds, and it then missed more calls.
const GIVEN_UP_CALLS_MAX: usize = 500;
/// Bytes of the headers of a call, after decompression.
const HEADER_BYTES_MAX: u32 = 4 << 10;

/// Serves `routes` on each of the `connections`, with at most `calls_max` open calls on each. Ends soon after `stop`.
pub fn serve(
    routes: Routes,
    calls_max: u32,
    mut connections: mpsc::Receiver<GrpcStream>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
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
                static STOPPED: LogLimit = LogLimit::of_troubles();
                if let Some(left_out) = STOPPED.line(&()) {
                    tracing::error!(%error, left_out, "the gRPC server stopped");
                }
            },
            () = drained => {}
        }
    })
}

/// No page of a web site calls this port, whatever name its address was given: a browser says where a page is from.
fn no_web_page(request: Request<()>) -> Result<Request<()>, Status> {
    let is_of_a_page = ["origin", "sec-fetch-site"].iter().any(|name| request.metadata().contains_key(*name));
    if is_of_a_page { Err(Status::permission_denied("not from a web page")) } else { Ok(request) }
}
