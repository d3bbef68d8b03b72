//! Connections to an HTTP port after their TLS handshake, and who the caller is.
//!
//! The ports speak only HTTP/1, so a connection has one request at a time, and the limits on connections also limit requests. With HTTP/2,
//! a stranger could open hundreds on each, with headers that grow when they are decompressed.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::ConnectInfo;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use ottla_link::log_limit::LogLimit;
use ottla_security::entrance::Port;
use ottla_security::peer::PeerStream;
use ottla_security::visitor::Admission;
use ottla_security::{HttpSecurity, Principal, Unread, Visitor, handshakes, lasting};

/// Bytes of a request's first line and headers: what a caller can make us keep before it has signed in.
const HEAD_BYTES_MAX: usize = 32 << 10;

/// The client of a connection to an HTTP port.
#[derive(Debug, Clone)]
pub struct HttpCaller {
    /// From where.
    pub address: SocketAddr,
    /// Who, by a certificate; `None`: none was shown.
    pub principal: Option<Principal>,
    /// Answers on this connection that it has not read.
    pub unread: Arc<Unread>,
    /// Granted when it is let in.
    pub(super) admission: Admission,
}

/// Answers requests until `stop`, and returns when the open ones are answered. The log calls the port `name`.
pub async fn serve(
    name: &'static str,
    listener: TcpListener,
    security: Option<Arc<HttpSecurity>>,
    routes: Router,
    stop: CancellationToken,
) {
    let (sender, mut ready) = mpsc::channel(handshakes::HANDSHAKES_MAX);
    let handshake = move |socket: Visitor, address| {
        let (leave, done) = (socket.leave().clone(), handshake(name, security.clone(), socket, address));
        async move { Some((done.await?, leave)) }
    };
    tokio::spawn(stop.clone().run_until_cancelled_owned(handshakes::accept(
        (name, Port::Clients),
        listener,
        sender,
        handshake,
    )));
    let (connections, routes) = (TaskTracker::new(), routes.with_state(()));
    while let Some(Some(((stream, caller), leave))) = stop.run_until_cancelled(ready.recv()).await {
        // While a request waits, hyper may not look at the socket, and would not notice that it has to go.
        connections.spawn(leave.run_until_cancelled_owned(converse(
            stream,
            caller,
            routes.clone(),
            stop.clone(),
        )));
    }
    connections.close();
    connections.wait().await;
}

async fn converse(stream: Box<dyn PeerStream>, caller: HttpCaller, routes: Router, stop: CancellationToken) {
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(|mut request: hyper::Request<hyper::body::Incoming>| {
        request.extensions_mut().insert(ConnectInfo(caller.clone()));
        let answer = routes.call(request);
        async move {
            // A connection with many pipelined requests gets one answered per turn, like any other.
            tokio::task::yield_now().await;
            answer.await
        }
    });
    let connection =
        http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    // An error only means that the client has gone, or has not sent HTTP.
    if stop.run_until_cancelled(connection.as_mut()).await.is_none() {
        connection.as_mut().graceful_shutdown();
        drop(connection.await);
    }
}

async fn handshake(
    name: &'static str,
    security: Option<Arc<HttpSecurity>>,
    socket: Visitor,
    address: SocketAddr,
) -> Option<(Box<dyn PeerStream>, HttpCaller)> {
    // Otherwise the second part of an answer waits until the client acknowledges the first. This only fails if the client has gone.
    drop(socket.set_nodelay(true));
    let (unread, admission) = (Arc::clone(socket.unread()), socket.admission());
    let Some(security) = security else {
        return Some((Box::new(socket), HttpCaller { address, principal: None, unread, admission }));
    };
    let accepted = TlsAcceptor::from(security.config()).accept(socket).await.and_then(|stream| {
        let client = security.client(stream.get_ref().1.peer_certificates());
        Ok((client.map_err(io::Error::other)?, stream))
    });
    match accepted {
        Ok((client, stream)) => {
            let ends_at_ms = client.as_ref().map(|client| client.ends_at_ms);
            let principal = client.map(|client| client.principal);
            Some((
                lasting::until(Box::new(stream), ends_at_ms),
                HttpCaller { address, principal, unread, admission },
            ))
        }
        Err(error) => {
            static REFUSED: LogLimit = LogLimit::of_events();
            if let Some(left_out) = REFUSED.line(&address.ip()) {
                tracing::info!(%address, %error, left_out, "refused a connection to the {name} port");
            }
            None
        }
    }
}
