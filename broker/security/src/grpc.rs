//! TLS and SASL on the gRPC listener. It uses the same properties as Kafka listeners: `listener.name.controller.ssl.*` and
//! `listener.name.controller.sasl.*`, or those for all listeners.
//!
//! A node uses the same certificate as server and as client. SASL comes before HTTP/2, as Kafka requests (`login`). So every call
//! on a connection belongs to its user, and a new connection authenticates again. When a session ends (KIP-368) or a certificate
//! expires, so does the connection. Nodes can use the cluster secret instead, on a listener of any protocol (`cluster_secret`): the
//! first four bytes of a connection tell which one it uses.
//!
//! Whether clients must show certificates can change while the node runs, as on Kafka listeners. Everything else is as the node's file
//! says: nodes find each other through this listener, so a mistake in the metadata could not be corrected any more.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use hyper_util::rt::TokioIo;
use ottla_link::control_runtime::ControlRuntime;
use ottla_link::log_limit::LogLimit;
use ottla_link::{Clock, ImageHandle};
use ottla_proto::transport::Dial;
use ottla_wire::encode::Segments;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::codegen::Service;
use tonic::codegen::http::{self, Uri};
use tonic::transport::Endpoint;
use tonic::transport::server::Connected;

use super::cluster_secret::{GREETING, NodeLogin};
use super::credentials::Credentials;
use super::doors::asks;
use super::listener::ListenerSecurity;
use super::login::ClientSecurity;
use super::node::{Sources, sources};
use super::peer::PeerStream;
use super::principal::Principal;
use super::properties::{ListenerProperties, Properties, merged_some};
use super::protocol::SecurityProtocol;
use super::publish::{Publisher, token_secret};
use super::recipient::Recipient;
use super::sasl::server::{Authenticator, Session, Step};
use super::{SecurityError, authority, handshakes, lasting, tls};
use crate::entrance::Port;
use crate::regulars::Regulars;
use crate::{Memory, Unread, Visitor};

/// What both sides must speak.
const HTTP2: &[u8] = b"h2";
/// Bytes that tell what a connection begins with.
const BEGINNING_BYTES: usize = 4;
/// What HTTP/2 begins with.
const HTTP2_BEGINNING: [u8; BEGINNING_BYTES] = *b"PRI ";
/// How the log calls a caller that has shown the cluster's secret.
const NODE_NAME: &str = "a node of the cluster";
/// How often the files of keys and certificates are looked at.
const FILES_CHECK_PERIOD: Duration = Duration::from_secs(5);
/// What the metadata can change: whether clients must show certificates, and of which authorities.
const CHANGEABLE: [&str; 2] = ["ssl.client.auth", "ssl.truststore."];

/// Who calls over gRPC: found in the extensions of a request.
#[derive(Debug, Clone)]
pub struct GrpcCaller {
    /// From where.
    pub address: SocketAddr,
    /// Who, by SASL or by the certificate.
    pub principal: Principal,
    /// A node of the cluster, by the cluster's secret.
    pub is_node: bool,
    /// Answers on this connection that it has not read.
    pub unread: Arc<Unread>,
}

struct Shared {
    name: String,
    protocol: SecurityProtocol,
    /// The node's file.
    properties: Arc<Properties>,
    node_id: i32,
    listener: ListenerSecurity,
    /// The properties that the listener goes by: the last ones that could be used.
    accepted: Mutex<Arc<Properties>>,
    /// Ends the connections of callers who have not said who they are.
    unnamed: Mutex<CancellationToken>,
    client: Arc<ArcSwap<ClientSecurity>>,
    nodes: NodeLogin,
    /// Where the users of SCRAM and the tokens are.
    image: ImageHandle,
    publisher: Publisher,
    /// See [`GrpcSecurity::stays_open`].
    stays_open: Arc<AtomicBool>,
}

/// The protection of gRPC on a node. Clones share it.
#[derive(Clone)]
pub struct GrpcSecurity(Arc<Shared>);

impl GrpcSecurity {
    /// Reads keys, certificates and users.
    pub fn open(
        listener: &str,
        protocol: SecurityProtocol,
        properties: &Arc<Properties>,
        (image, node_id): (ImageHandle, i32),
        nodes: NodeLogin,
    ) -> Result<Self, SecurityError> {
        let opened = ListenerSecurity::open(listener, protocol, properties, Credentials::default());
        let server = opened.map_err(|error| error.of_listener(listener))?;
        let publisher = Publisher::new(server.credentials.clone(), token_secret(properties));
        let client =
            client(listener, protocol, properties, &nodes).map_err(|error| error.of_listener(listener))?;
        Ok(Self(Arc::new(Shared {
            name: listener.to_owned(),
            protocol,
            properties: Arc::clone(properties),
            node_id,
            listener: server,
            accepted: Mutex::new(Arc::clone(properties)),
            unnamed: Mutex::default(),
            client: Arc::new(ArcSwap::from_pointee(client)),
            nodes,
            image,
            publisher,
            stays_open: Arc::default(),
        })))
    }

    /// Whether the listener could not take the setting that clients must show certificates. It does not ask for any then, so nobody could
    /// use it if callers without one were refused.
    pub(super) fn stays_open(&self) -> &Arc<AtomicBool> {
        &self.0.stays_open
    }

    /// Opens channels to other nodes.
    pub fn dial(&self, control: &ControlRuntime) -> Dial {
        let connector = Connector(Arc::clone(&self.0.client), Some(self.0.nodes.clone()));
        let control = control.clone();
        Dial::new(move |endpoint| {
            endpoint.clone().executor(control.clone()).connect_with_connector_lazy(connector.clone())
        })
    }

    /// Connections whose handshake is done, until `stop`.
    pub fn incoming(
        &self,
        listener: TcpListener,
        stop: CancellationToken,
    ) -> ReceiverStream<io::Result<GrpcStream>> {
        let (sender, receiver) = mpsc::channel(handshakes::HANDSHAKES_MAX);
        let shared = Arc::clone(&self.0);
        let greet = move |socket, address| greet(Arc::clone(&shared), socket, address);
        tokio::spawn(stop.run_until_cancelled_owned(handshakes::accept(
            ("gRPC", Port::Nodes),
            listener,
            sender,
            greet,
        )));
        ReceiverStream::new(receiver)
    }

    /// Reloads keys and certificates when their files change, until `stop`. New connections use them.
    pub async fn keep_fresh(self, stop: CancellationToken) {
        if self.0.protocol == SecurityProtocol::Plaintext {
            return;
        }
        if let Some((url, keys)) = self.0.listener.authority() {
            let view = ListenerProperties::new(Arc::clone(&self.0.properties), &self.0.name);
            let fetching = authority::keep_fresh(url.to_owned(), view, Arc::clone(keys));
            tokio::spawn(stop.clone().run_until_cancelled_owned(fetching));
        }
        let mut seen = sources([&*self.0.name], &self.0.properties);
        loop {
            let pause = async {
                // What the metadata says counts as soon as it is there.
                if self.0.image.index() < 0 {
                    self.0.image.wait_for(0, FILES_CHECK_PERIOD).await;
                } else {
                    tokio::time::sleep(FILES_CHECK_PERIOD).await;
                }
            };
            if stop.run_until_cancelled(pause).await.is_none() {
                return;
            }
            let security = self.clone();
            let now = seen.clone();
            let looked = tokio::task::spawn_blocking(move || security.refresh(now));
            if let Ok(sources) = looked.await {
                seen = sources;
            }
        }
    }

    /// Reloads everything if something has changed since the last time. Reads files.
    fn refresh(&self, seen: Sources) -> Sources {
        let (file, image) = (&self.0.properties, self.0.image.current());
        let properties = Arc::new(merged_some(file, &image, self.0.node_id, &CHANGEABLE));
        let sources = sources([&*self.0.name], &properties);
        if sources != seen {
            match self.reload(&properties) {
                Ok(()) => {
                    tracing::info!(listener = self.0.name, "reloaded the security settings");
                    *self.0.accepted.lock() = properties;
                    self.0.stays_open.store(false, Ordering::Relaxed);
                }
                Err(error) => {
                    tracing::error!(listener = self.0.name, %error, "cannot reload the security settings; keeping the old ones");
                    // The files that the old settings name may be new: a certificate that was renewed must be used all the same.
                    let accepted = Arc::clone(&self.0.accepted.lock());
                    self.0
                        .stays_open
                        .store(!asks(&self.0.name, self.0.protocol, &accepted), Ordering::Relaxed);
                    if let Err(error) = self.0.listener.reload(&accepted) {
                        tracing::error!(listener = self.0.name, %error, "cannot reload the certificates");
                    }
                }
            }
        }
        sources
    }

    fn reload(&self, properties: &Arc<Properties>) -> Result<(), SecurityError> {
        let Shared { name, protocol, listener, properties: file, .. } = &*self.0;
        // How this node connects to others depends on its file alone.
        self.0.client.store(Arc::new(client(name, *protocol, file, &self.0.nodes)?));
        if protocol.uses_tls() && properties != file {
            let view = ListenerProperties::new(Arc::clone(properties), name);
            tls::check_own(&view, (*protocol).into())?;
        }
        listener.reload(properties)?;
        if asks(name, *protocol, properties) {
            // A caller who came before this was known would keep the rights of a client.
            std::mem::take(&mut *self.0.unnamed.lock()).cancel();
        }
        Ok(())
    }
}

fn client(
    listener: &str,
    protocol: SecurityProtocol,
    properties: &Arc<Properties>,
    nodes: &NodeLogin,
) -> Result<ClientSecurity, SecurityError> {
    // Where every node has the cluster's secret, none needs a user.
    let protocol = match protocol {
        SecurityProtocol::SaslPlaintext if nodes.is_required() => SecurityProtocol::Plaintext,
        SecurityProtocol::SaslSsl if nodes.is_required() => SecurityProtocol::Ssl,
        _ => protocol,
    };
    Ok(ClientSecurity::of_node(listener, protocol, properties)?.for_grpc())
}

async fn greet(shared: Arc<Shared>, socket: Visitor, address: SocketAddr) -> Option<io::Result<GrpcStream>> {
    let admission = socket.admission();
    match handshake(&shared, socket, address).await {
        Ok(stream) => {
            admission.grant();
            return Some(Ok(stream));
        }
        // The client only checked whether the port is open, and closed the connection without sending anything.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            tracing::debug!(%address, "a gRPC connection was closed before the handshake was complete");
        }
        Err(error) => {
            static REFUSED: LogLimit = LogLimit::of_events();
            if let Some(left_out) = REFUSED.line(&address.ip()) {
                tracing::info!(%address, %error, left_out, "refused a gRPC connection");
            }
        }
    }
    None
}

async fn handshake(shared: &Shared, socket: Visitor, address: SocketAddr) -> io::Result<GrpcStream> {
    socket.set_nodelay(true)?;
    // Before the settings: if they change now, this connection ends.
    let unnamed = shared.unnamed.lock().clone();
    let unread = Arc::clone(socket.unread());
    let (mut inner, client): (Box<dyn PeerStream>, _) = match shared.listener.tls() {
        None => (Box::new(socket), Ok(None)),
        Some(config) => {
            let mut config = rustls::ServerConfig::clone(&config);
            config.alpn_protocols = vec![HTTP2.to_vec()];
            let stream = TlsAcceptor::from(Arc::new(config)).accept(socket).await?;
            let client = shared.listener.client(stream.get_ref().1.peer_certificates());
            (Box::new(stream), client)
        }
    };
    let mut beginning = [0; BEGINNING_BYTES];
    inner.read_exact(&mut beginning).await?;
    if beginning == GREETING {
        let (inner, is_node) = shared.nodes.receive(inner, address.ip()).await?;
        if !is_node {
            tokio::time::sleep(shared.listener.failed(address.ip())).await;
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the node has a different cluster secret",
            ));
        }
        let caller = GrpcCaller { address, principal: Principal::user(NODE_NAME), is_node: true, unread };
        // The secret says who this is, not a certificate, so the nodes stay connected when a certificate expires.
        return Ok(GrpcStream::new(inner, &[], caller));
    }
    if shared.listener.sasl().is_some() {
        let session = authenticate(shared, &mut inner, beginning, address).await?;
        let certificate_ends_at_ms = client.ok().flatten().map(|client| client.ends_at_ms);
        let ends_at_ms = session.ends_at_ms.into_iter().chain(certificate_ends_at_ms).min();
        let caller = GrpcCaller { address, principal: session.principal, is_node: false, unread };
        return Ok(GrpcStream::new(lasting::until(inner, ends_at_ms), &[], caller));
    }
    if beginning != HTTP2_BEGINNING {
        return Err(io::Error::other("the client does not use HTTP/2"));
    }
    let client = client.map_err(io::Error::other)?;
    let ends_at_ms = client.as_ref().map(|client| client.ends_at_ms);
    let principal = client.map_or_else(Principal::anonymous, |client| client.principal);
    let is_unnamed = principal.is_anonymous();
    let caller = GrpcCaller { address, principal, is_node: false, unread };
    let mut stream = GrpcStream::new(lasting::until(inner, ends_at_ms), &HTTP2_BEGINNING, caller);
    if is_unnamed {
        stream.unnamed = Some(Box::pin(unnamed.cancelled_owned()));
    }
    Ok(stream)
}

/// Takes Kafka's requests of an authentication until the caller is known. `beginning` is the length of the first.
async fn authenticate(
    shared: &Shared,
    stream: &mut Box<dyn PeerStream>,
    beginning: [u8; BEGINNING_BYTES],
    address: SocketAddr,
) -> io::Result<Session> {
    let settings = shared
        .listener
        .sasl()
        .ok_or_else(|| io::Error::other("the client did not authenticate with SASL"))?;
    // Callers are few: the metadata is looked at when one comes, not when it changes.
    shared.publisher.apply_image(&shared.image.current());
    let bytes_max = settings.receive_bytes_max;
    let mut authenticator = Authenticator::new(settings, shared.listener.credentials.clone());
    let mut length = i32::from_be_bytes(beginning);
    loop {
        let frame = read_frame(stream, address, length, bytes_max).await?;
        match authenticator.step(frame, Clock::wall_ms()) {
            Step::PassOn(_) => {
                return Err(io::Error::other("the client sent a request before authenticating with SASL"));
            }
            Step::Reply(response) => answer(stream, response).await?,
            Step::Done(response, session) => {
                answer(stream, response).await?;
                return Ok(session);
            }
            Step::Refused(response, reason) => {
                tokio::time::sleep(shared.listener.refuse(address.ip(), &reason)).await;
                if let Some(response) = response {
                    answer(stream, response).await?;
                }
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
            }
        }
        length = stream.read_i32().await?;
    }
}

async fn read_frame(
    stream: &mut Box<dyn PeerStream>,
    address: SocketAddr,
    length: i32,
    bytes_max: usize,
) -> io::Result<Bytes> {
    let length = usize::try_from(length).ok().filter(|length| *length <= bytes_max);
    // HTTP/2 begins with bytes that would be an impossible length for an authentication request.
    let length =
        length.ok_or_else(|| io::Error::other("the client did not start with SASL authentication"))?;
    let memory = Memory::of_strangers();
    let (charge, close) = (memory.charge(length), CancellationToken::new());
    let stranger = Recipient::stranger(address.ip(), close.clone());
    let too_many =
        || io::Error::other("too many clients are authenticating with large requests at the same time");
    if charge.is_some() && memory.is_full() && !stranger.has_little() {
        return Err(too_many());
    }
    let _holding = charge.is_some().then(|| stranger.hold_large_buffer(length));
    let mut frame = vec![0; length];
    close.run_until_cancelled(stream.read_exact(&mut frame)).await.ok_or_else(too_many)??;
    Ok(frame.into())
}

async fn answer(stream: &mut Box<dyn PeerStream>, response: Segments) -> io::Result<()> {
    stream.write_all(&response.into_bytes()).await?;
    stream.flush().await
}

/// A connection of a caller who is known.
pub struct GrpcStream {
    inner: Box<dyn PeerStream>,
    /// What was read of HTTP/2 to see that it begins, and is still to be given on.
    begun: &'static [u8],
    /// Of a caller who has not said who it is: ends the connection when callers must.
    unnamed: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    caller: GrpcCaller,
}

impl GrpcStream {
    fn new(inner: Box<dyn PeerStream>, begun: &'static [u8], caller: GrpcCaller) -> Self {
        Regulars::of_process().note(&caller.principal, caller.address.ip());
        Self { inner, begun, unnamed: None, caller }
    }
}

impl Connected for GrpcStream {
    type ConnectInfo = GrpcCaller;

    fn connect_info(&self) -> GrpcCaller {
        self.caller.clone()
    }
}

impl AsyncRead for GrpcStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.begun.is_empty() {
            let (now, later) = self.begun.split_at(self.begun.len().min(buffer.remaining()));
            buffer.put_slice(now);
            self.begun = later;
            return Poll::Ready(Ok(()));
        }
        if self.unnamed.as_mut().is_some_and(|unnamed| unnamed.as_mut().poll(context).is_ready()) {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "clients must now present a certificate (ssl.client.auth)",
            )));
        }
        Pin::new(&mut *self.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for GrpcStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.inner).poll_shutdown(context)
    }
}

/// Opens protected connections; keeps no names: each is looked up when it is dialled. Nodes show that they are nodes.
#[derive(Clone)]
pub(super) struct Connector(Arc<ArcSwap<ClientSecurity>>, Option<NodeLogin>);

impl ClientSecurity {
    /// A channel of gRPC that connects when it is first used, for a client that is no node.
    pub fn channel(&self, endpoint: &Endpoint) -> tonic::transport::Channel {
        endpoint.connect_with_connector_lazy(self.connector())
    }

    /// As [`Self::channel`], but connects at once, so that what keeps it from doing so is told.
    pub async fn connected_channel(
        &self,
        endpoint: &Endpoint,
    ) -> Result<tonic::transport::Channel, tonic::transport::Error> {
        endpoint.connect_with_connector(self.connector()).await
    }

    fn connector(&self) -> Connector {
        Connector(Arc::new(ArcSwap::from_pointee(self.clone().for_grpc())), None)
    }
}

type Connecting = Pin<Box<dyn Future<Output = io::Result<TokioIo<Box<dyn PeerStream>>>> + Send>>;

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn PeerStream>>;
    type Error = io::Error;
    type Future = Connecting;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Connecting {
        let (security, nodes) = (self.0.load_full(), self.1.clone());
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let port = uri.port_u16().ok_or_else(|| io::Error::other("the address has no port"))?;
            if let Some(nodes) = nodes
                && let Some(stream) = greet_node(&security, &nodes, &uri, (&host, port)).await?
            {
                return Ok(TokioIo::new(stream));
            }
            let (stream, _) = security.connect(&host, port).await?;
            Ok(TokioIo::new(stream))
        })
    }
}

/// A connection on which this node has shown that it is one; `None`: it has to say otherwise who it is.
async fn greet_node(
    security: &ClientSecurity,
    nodes: &NodeLogin,
    uri: &Uri,
    (host, port): (&str, u16),
) -> io::Result<Option<Box<dyn PeerStream>>> {
    let address = uri.authority().map(http::uri::Authority::as_str).unwrap_or_default();
    let Some(secret) = nodes.for_address(address) else { return Ok(None) };
    match secret.greet(security.open_stream(host, port).await?).await {
        Ok(stream) => Ok(Some(stream)),
        // It has the secret not yet, or is of a version that knows of none.
        Err(_) if nodes.is_being_introduced() => Ok(None),
        Err(error) => {
            static REFUSED: LogLimit = LogLimit::of_troubles();
            if let Some(left_out) = REFUSED.line(&address) {
                tracing::warn!(
                    address,
                    left_out,
                    "{error}. If this continues, check that ottla.cluster.secret is the same on all nodes; while you add it to them one by one, use ottla.cluster.secret.required=false"
                );
            }
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use ottla_metadata::image::{LogIndex, MetadataImage};
    use ottla_proto::metadata::metadata_record::Record;
    use ottla_proto::metadata::{ConfigRecord, MetadataRecord, ResourceType};

    use super::*;
    use crate::Doors;

    /// A cluster in which somebody has set `ssl.client.auth=required`.
    fn image() -> ImageHandle {
        let required = ConfigRecord {
            resource_type: ResourceType::Broker.into(),
            name: "ssl.client.auth".to_owned(),
            value: Some("required".to_owned()),
            ..Default::default()
        };
        let records = [MetadataRecord { record: Some(Record::Config(required)) }];
        let handle = ImageHandle::default();
        handle.publish(Arc::new(MetadataImage::default().apply(LogIndex(0), &records).unwrap().0));
        handle
    }

    /// Nobody could show a certificate, so nobody is refused for want of one.
    #[test]
    fn a_listener_that_cannot_ask_for_certificates_stays_open() {
        const SSL: SecurityProtocol = SecurityProtocol::Ssl;
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
        let made = || rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (own, other) = (made(), made());
        fs::write(path("own"), own.cert.pem() + &own.signing_key.serialize_pem()).unwrap();
        fs::write(path("trusted"), other.cert.pem()).unwrap();
        let properties = [
            ("ssl.keystore.type", "PEM".to_owned()),
            ("ssl.keystore.location", path("own")),
            ("ssl.truststore.type", "PEM".to_owned()),
            ("ssl.truststore.location", path("trusted")),
        ];
        let file = Arc::new(properties.map(|(name, value)| (name.to_owned(), value)).into());
        let (image, nodes) = (image(), NodeLogin::of_node(Vec::new()).unwrap());
        let security = GrpcSecurity::open("CONTROLLER", SSL, &file, (image.clone(), 1), nodes).unwrap();
        let doors = Doors::new(&[], ("CONTROLLER", SSL), &file, (image, 1)).with_grpc(&security);
        assert!(!doors.grpc_is_open(), "the listener has not tried yet");
        security.refresh(Sources::default());
        assert!(doors.grpc_is_open(), "the node's own certificate would be refused");
        fs::write(path("trusted"), own.cert.pem()).unwrap();
        security.refresh(Sources::default());
        assert!(!doors.grpc_is_open());
    }

    #[tokio::test]
    async fn while_strangers_fill_their_memory_only_addresses_with_little_can_send_large_frames() {
        let read = async |host: u8, length: i32| {
            let mut stream: Box<dyn PeerStream> = Box::new(io::Cursor::new(vec![0; 64 << 10]));
            read_frame(&mut stream, ([10, 9, 9, host], 1).into(), length, 64 << 10).await.is_ok()
        };
        let memory = Memory::of_strangers();
        let greedy = Recipient::stranger([10, 9, 9, 1].into(), CancellationToken::new());
        let _holding = greedy.hold_large_buffer(memory.max() / 2);
        assert!(read(1, 64 << 10).await, "there is memory left");
        assert!(!read(1, -1).await && !read(1, (64 << 10) + 1).await);
        let _charge = memory.charge(memory.max());
        assert_eq!(
            [read(1, 64 << 10).await, read(1, 100).await, read(2, 64 << 10).await],
            [false, true, true]
        );
    }
}
