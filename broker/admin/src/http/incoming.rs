//! Connections to an HTTP port after their TLS handshake, and who the caller is.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use ottla_link::log_limit::LogLimit;
use ottla_security::entrance::Port;
use ottla_security::peer::PeerStream;
use ottla_security::visitor::Admission;
use ottla_security::{HttpSecurity, Principal, Unread, Visitor, handshakes, lasting};

/// The client of a connection to an HTTP port.
#[derive(Debug, Clone)]
pub struct HttpCaller {
    /// From where.
    pub address: SocketAddr,
    /// Who, by a certificate; `None`: none was shown.
    pub principal: Option<Principal>,
    /// Answers on this connection that it has not read.
    pub unread: Arc<Unread>,
    /// For ports whose requests can wait for long.
    pub(super) admission: Admission,
}

impl Connected<IncomingStream<'_, Incoming>> for HttpCaller {
    fn connect_info(stream: IncomingStream<'_, Incoming>) -> Self {
        stream.remote_addr().clone()
    }
}

/// Gives connections whose handshake is done.
pub(super) struct Incoming {
    ready: mpsc::Receiver<(Box<dyn PeerStream>, HttpCaller)>,
    bound: SocketAddr,
}

impl Incoming {
    /// Accepts until `stop`; without `security` as it comes. The log calls the port `name`.
    pub(super) fn new(
        name: &'static str,
        listener: TcpListener,
        security: Option<Arc<HttpSecurity>>,
        stop: CancellationToken,
    ) -> io::Result<Self> {
        let bound = listener.local_addr()?;
        let (sender, ready) = mpsc::channel(handshakes::HANDSHAKES_MAX);
        let handshake = move |socket, address| handshake(name, security.clone(), socket, address);
        tokio::spawn(stop.run_until_cancelled_owned(handshakes::accept(
            (name, Port::Clients),
            listener,
            sender,
            handshake,
        )));
        Ok(Self { ready, bound })
    }
}

impl Listener for Incoming {
    type Io = Box<dyn PeerStream>;
    type Addr = HttpCaller;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        match self.ready.recv().await {
            Some(accepted) => accepted,
            // The node is stopping, and so is the caller.
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<HttpCaller> {
        Ok(HttpCaller {
            address: self.bound,
            principal: None,
            unread: Arc::default(),
            admission: Admission::default(),
        })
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
