//! Connections over real sockets: TLS, SASL, certificates, answers from files. The tests use [`Peer`] or send raw bytes.

use std::io::Write;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use ottla_partitions::replication::peer::{Peer, PeerError};
use ottla_security::properties::Properties;
use ottla_security::sasl::scram::ScramMechanism;
use ottla_security::turns::Asker;
use ottla_security::{
    CredentialSnapshot, Credentials, ListenerSecurity, Memory, PeerSecurity, Principal, SecurityProtocol,
};
use ottla_wire::decode::Decoder;
use ottla_wire::encode::{Encoder, Records, encode_response_frame};
use ottla_wire::header::RequestHeader;
use ottla_wire::messages::{ApiVersionsRequest, ApiVersionsResponse, api_versions_response};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::quotas::rate::Windows;
use crate::quotas::{QuotaWindows, Quotas};
use crate::{Answer, Client, FileRange, Response};

const PATIENCE: Duration = Duration::from_secs(10);
/// The client at 127.0.0.x that has the rights of a broker.
const BROKER_HOST: u8 = 91;

/// An authority and what it issues, as PEM.
struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::new([]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn pem(&self) -> String {
        self.0.pem()
    }

    /// Certificate and key.
    fn issue(&self, name: &str) -> (String, String) {
        self.issue_until(name, None)
    }

    /// As [`Self::issue`], for a certificate whose last second is this one since 1970.
    fn issue_until(&self, name: &str, last_second: Option<u64>) -> (String, String) {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "tests");
        params.distinguished_name.push(DnType::CommonName, name);
        if let Some(last_second) = last_second {
            params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(last_second);
        }
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    /// The properties of a node that shows a certificate of this authority and trusts it.
    fn properties(&self, name: &str) -> Properties {
        let (certificate, key) = self.issue(name);
        properties(&[
            ("ssl.keystore.certificate.chain", &certificate),
            ("ssl.keystore.key", &key),
            ("ssl.truststore.certificates", &self.pem()),
        ])
    }
}

fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

const USERS: &str = "a.PlainLoginModule required username=\"me\" password=\"mine\" user_me=\"mine\";";

fn with_sasl(mut all: Properties) -> Properties {
    all.extend(properties(&[
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.jaas.config", USERS),
    ]));
    all
}

struct Server {
    address: SocketAddr,
    security: Arc<ListenerSecurity>,
    stop: CancellationToken,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Server {
    async fn start(protocol: SecurityProtocol, all: &Properties, handler: Handler) -> Self {
        Self::with_memory(protocol, all, handler, Memory::of_process()).await
    }

    async fn with_memory(
        protocol: SecurityProtocol,
        all: &Properties,
        handler: Handler,
        memory: &'static Memory,
    ) -> Self {
        let options = ListenerOptions {
            name: "TEST".to_owned(),
            protocol,
            bind: "127.0.0.1:0".to_owned(),
            backlog: 8,
            send_buffer_bytes: None,
            receive_buffer_bytes: None,
        };
        let all = Arc::new(all.clone());
        let security =
            Arc::new(ListenerSecurity::open("TEST", protocol, &all, Credentials::default()).unwrap());
        let listener = Listener::bind(&options).await.unwrap();
        let address = listener.local_address().unwrap();
        let context = Arc::new(ConnectionContext {
            handler,
            may_replicate: Box::new(|client| *client.host == format!("127.0.0.{BROKER_HOST}")),
            times: None,
            listener: "TEST".into(),
            security: Arc::clone(&security),
            frame_bytes_max: 1 << 20,
            idle_max: None,
            stalled_max: PATIENCE,
            memory,
        });
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let limits = ConnectionLimits::new(
            ConnectionMaxima { node: 100, address: 100, ..Default::default() },
            ConnectionRates::default(),
            Quotas::new(QuotaWindows::default()),
            Windows::default(),
        );
        tokio::spawn(listener.accept(context, limits, tasks, stop.clone()));
        Self { address, security, stop }
    }

    async fn peer(&self, protocol: SecurityProtocol, all: &Properties) -> Result<Peer, PeerError> {
        let security = PeerSecurity::default();
        security.configure("TEST", protocol, &Arc::new(all.clone())).unwrap();
        Peer::connect("127.0.0.1", self.address.port(), "me", PATIENCE, &security).await
    }
}

/// Answers ApiVersions with the count of bytes of the principal's name as its error code.
fn names_length() -> Handler {
    Arc::new(|client: &mut Client, frame: Bytes| {
        let header = RequestHeader::decode(&mut Decoder::new(frame)).unwrap();
        let error_code = i16::try_from(client.principal.name.len()).unwrap();
        let body = ApiVersionsResponse { error_code, ..Default::default() };
        let key = ottla_wire::api::ApiKey::ApiVersions;
        let segments = encode_response_frame(key, header.api_version, header.correlation_id, &body).unwrap();
        Answer::Ready(Response { segments, ..Default::default() })
    })
}

async fn name_length(peer: &mut Peer) -> i16 {
    peer.call(&ApiVersionsRequest::default(), 0).await.unwrap().error_code
}

#[tokio::test]
async fn every_protocol_serves_and_knows_its_client() {
    let authority = Authority::new("ca");
    let all = with_sasl(authority.properties("node"));
    for (protocol, expected) in [
        (SecurityProtocol::Plaintext, "ANONYMOUS"),
        (SecurityProtocol::Ssl, "ANONYMOUS"),
        (SecurityProtocol::SaslPlaintext, "me"),
        (SecurityProtocol::SaslSsl, "me"),
    ] {
        let server = Server::start(protocol, &all, names_length()).await;
        let mut peer = server.peer(protocol, &all).await.unwrap();
        for _ in 0..3 {
            assert_eq!(usize::try_from(name_length(&mut peer).await).unwrap(), expected.len(), "{protocol}");
        }
    }
}

#[tokio::test]
async fn brokers_authenticate_by_scram() {
    for (name, mechanism) in
        [("SCRAM-SHA-256", ScramMechanism::Sha256), ("SCRAM-SHA-512", ScramMechanism::Sha512)]
    {
        let all = properties(&[
            ("sasl.enabled.mechanisms", name),
            ("sasl.mechanism.inter.broker.protocol", name),
            ("sasl.jaas.config", "a.ScramLoginModule required username=\"b,=\" password=\"mine\";"),
        ]);
        let server = Server::start(SecurityProtocol::SaslPlaintext, &all, names_length()).await;
        assert!(server.peer(SecurityProtocol::SaslPlaintext, &all).await.is_err());
        let mut snapshot = CredentialSnapshot::default();
        let iterations = NonZeroU32::new(4096).unwrap();
        let credential = mechanism.credential(b"mine", Bytes::from_static(b"salt"), iterations);
        Arc::make_mut(&mut snapshot.scram).insert(("b,=".to_owned(), mechanism), credential);
        server.security.credentials.publish(snapshot);
        let mut peer = server.peer(SecurityProtocol::SaslPlaintext, &all).await.unwrap();
        assert_eq!(name_length(&mut peer).await, 3);
    }
}

#[tokio::test]
async fn a_certificate_names_its_client_and_a_foreign_one_is_refused() {
    let authority = Authority::new("ca");
    let mut all = authority.properties("node");
    all.insert("ssl.client.auth".to_owned(), "required".to_owned());
    let server = Server::start(SecurityProtocol::Ssl, &all, names_length()).await;
    let carol = authority.properties("carol");
    let mut peer = server.peer(SecurityProtocol::Ssl, &carol).await.unwrap();
    assert_eq!(usize::try_from(name_length(&mut peer).await).unwrap(), "CN=carol,O=tests".len());

    let mut nobody = carol.clone();
    nobody.retain(|name, _| name.starts_with("ssl.truststore"));
    let mut foreign = Authority::new("rogue").properties("carol");
    foreign.insert("ssl.truststore.certificates".to_owned(), authority.pem());
    for all in [nobody, foreign] {
        // TLS 1.3: the client learns of the refusal when it reads.
        if let Ok(mut peer) = server.peer(SecurityProtocol::Ssl, &all).await {
            assert!(peer.call(&ApiVersionsRequest::default(), 0).await.is_err());
        }
    }
}

/// As a token or a session does: otherwise a client that stays connected would keep its rights for ever.
#[tokio::test]
async fn a_connection_ends_with_the_certificate_of_its_client() {
    let authority = Authority::new("ca");
    let mut all = authority.properties("node");
    all.insert("ssl.client.auth".to_owned(), "required".to_owned());
    let server = Server::start(SecurityProtocol::Ssl, &all, names_length()).await;
    let last_second = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3;
    let (certificate, key) = authority.issue_until("carol", Some(last_second));
    all.extend(properties(&[("ssl.keystore.certificate.chain", &certificate), ("ssl.keystore.key", &key)]));
    let mut peer = server.peer(SecurityProtocol::Ssl, &all).await.unwrap();
    name_length(&mut peer).await;
    let end = std::time::UNIX_EPOCH + Duration::from_secs(last_second + 1);
    tokio::time::sleep(end.duration_since(std::time::SystemTime::now()).unwrap()).await;
    assert!(peer.call(&ApiVersionsRequest::default(), 0).await.is_err());
}

#[tokio::test]
async fn a_client_does_not_talk_to_a_server_it_does_not_trust() {
    let server =
        Server::start(SecurityProtocol::Ssl, &Authority::new("ca").properties("node"), names_length()).await;
    let stranger = Authority::new("other").properties("node");
    assert!(server.peer(SecurityProtocol::Ssl, &stranger).await.is_err());
}

#[tokio::test]
async fn a_reload_counts_for_new_connections_and_leaves_the_old_ones() {
    let (first, second) = (Authority::new("first"), Authority::new("second"));
    let all = first.properties("node");
    let server = Server::start(SecurityProtocol::Ssl, &all, names_length()).await;
    let mut before = server.peer(SecurityProtocol::Ssl, &all).await.unwrap();
    let changed = second.properties("node");
    server.security.reload(&Arc::new(changed.clone())).unwrap();
    assert!(server.peer(SecurityProtocol::Ssl, &all).await.is_err());
    let mut after = server.peer(SecurityProtocol::Ssl, &changed).await.unwrap();
    assert_eq!(name_length(&mut before).await, name_length(&mut after).await);
    // What cannot be read changes nothing.
    assert!(server.security.reload(&Arc::default()).is_err());
    server.peer(SecurityProtocol::Ssl, &changed).await.unwrap();
}

#[tokio::test]
async fn a_wrong_password_is_told_after_a_pause() {
    let all = with_sasl(Properties::new());
    let server = Server::start(SecurityProtocol::SaslPlaintext, &all, names_length()).await;
    let wrong = properties(&[
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.jaas.config", "a.PlainLoginModule required username=\"me\" password=\"yours\";"),
    ]);
    let began = Instant::now();
    let error = server.peer(SecurityProtocol::SaslPlaintext, &wrong).await.unwrap_err();
    assert!(matches!(error, PeerError::Login { .. }), "{error}");
    assert!(began.elapsed() >= Duration::from_millis(100));
}

#[tokio::test]
async fn a_session_that_is_over_closes_unless_the_client_authenticates_anew() {
    let mut all = with_sasl(Properties::new());
    all.insert("connections.max.reauth.ms".to_owned(), "1500".to_owned());
    let server = Server::start(SecurityProtocol::SaslPlaintext, &all, names_length()).await;
    let mut peer = server.peer(SecurityProtocol::SaslPlaintext, &all).await.unwrap();
    for _ in 0..3 {
        assert_eq!(name_length(&mut peer).await, 2);
        // The client authenticates again after four fifths of the time.
        tokio::time::sleep(Duration::from_millis(1300)).await;
    }
    tokio::time::sleep(Duration::from_millis(300)).await;
    let mut late = TcpStream::connect(server.address).await.unwrap();
    late.write_all(&[0, 0, 0, 4, 0, 3, 0, 12]).await.unwrap();
    let mut answer = Vec::new();
    assert_eq!(late.read_to_end(&mut answer).await.unwrap(), 0);
}

#[tokio::test]
async fn more_than_an_unknown_client_may_send_closes() {
    let server =
        Server::start(SecurityProtocol::SaslPlaintext, &with_sasl(Properties::new()), names_length()).await;
    let mut socket = TcpStream::connect(server.address).await.unwrap();
    socket.write_all(&600_000i32.to_be_bytes()).await.unwrap();
    let mut answer = Vec::new();
    drop(socket.read_to_end(&mut answer).await);
    assert!(answer.is_empty());
}

#[tokio::test]
async fn answers_out_of_files_go_through_tls_whole() {
    const LENGTH: usize = 3_000_000;
    let content: Vec<u8> = (0..LENGTH).map(|at| u8::try_from(at % 251).unwrap()).collect();
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&content).unwrap();
    let file = Arc::new(file);
    let handler: Handler = Arc::new(move |_: &mut Client, frame: Bytes| {
        let header = RequestHeader::decode(&mut Decoder::new(frame)).unwrap();
        let mut encoder = Encoder::new();
        encoder.i32(i32::try_from(LENGTH + 8).unwrap());
        encoder.i32(header.correlation_id);
        encoder.nullable_records(Some(&Records::External { token: 0, length: LENGTH }), false).unwrap();
        let range = FileRange { file: Arc::clone(&file), position: 0, length: LENGTH as u64 };
        Answer::Ready(Response { segments: encoder.finish(), files: vec![range], ..Default::default() })
    });
    let all = Authority::new("ca").properties("node");
    let server = Server::start(SecurityProtocol::Ssl, &all, handler).await;
    let security = PeerSecurity::default();
    security.configure("TEST", SecurityProtocol::Ssl, &Arc::new(all)).unwrap();
    let socket = TcpStream::connect(server.address).await.unwrap();
    let mut stream = security.secure(socket, "127.0.0.1").await.unwrap();
    for round in 0..2i32 {
        // Metadata 0, correlation id, no client id, no topics.
        let mut request = vec![0, 0, 0, 14, 0, 3, 0, 0];
        request.extend(round.to_be_bytes());
        request.extend([0xff, 0xff, 0, 0, 0, 0]);
        stream.write_all(&request).await.unwrap();
        stream.flush().await.unwrap();
        let mut head = [0; 12];
        stream.read_exact(&mut head).await.unwrap();
        assert_eq!(head[4..8], round.to_be_bytes());
        let mut got = vec![0; LENGTH];
        stream.read_exact(&mut got).await.unwrap();
        assert!(got == content);
    }
}

#[tokio::test]
async fn a_throttled_client_is_answered_at_once_and_then_not_read() {
    let muting = |muted_ms| -> Handler {
        Arc::new(move |_: &mut Client, frame: Bytes| {
            let header = RequestHeader::decode(&mut Decoder::new(frame)).unwrap();
            let key = ottla_wire::api::ApiKey::ApiVersions;
            let entry = api_versions_response::ApiKey::default();
            let body = ApiVersionsResponse { api_keys: vec![entry], ..Default::default() };
            let segments = encode_response_frame(key, 0, header.correlation_id, &body).unwrap();
            Answer::Ready(Response { segments, ..Default::default() }.muted(muted_ms))
        })
    };
    // The answer does not wait for the end of a long pause.
    let long = Server::start(SecurityProtocol::Plaintext, &Properties::new(), muting(30_000)).await;
    let mut peer = long.peer(SecurityProtocol::Plaintext, &Properties::new()).await.unwrap();
    tokio::time::timeout(PATIENCE, name_length(&mut peer)).await.unwrap();

    let short = Server::start(SecurityProtocol::Plaintext, &Properties::new(), muting(500)).await;
    let mut peer = short.peer(SecurityProtocol::Plaintext, &Properties::new()).await.unwrap();
    let began = Instant::now();
    name_length(&mut peer).await;
    name_length(&mut peer).await;
    assert!(began.elapsed() >= Duration::from_millis(500));
}

#[tokio::test]
async fn clients_that_do_not_read_large_answers_keep_nobody_else_waiting() {
    const LARGE_BYTES: usize = 14 << 20;
    const METADATA: u8 = 3;
    const DESCRIBE_GROUPS: u8 = 15;
    let memory: &'static Memory = Box::leak(Box::default());
    memory.set_max(LARGE_BYTES / 4);
    let large = Records::Bytes(vec![7; LARGE_BYTES].into());
    let handler: Handler = Arc::new(move |_: &mut Client, frame: Bytes| {
        let mut encoder = Encoder::new();
        encoder.nullable_records((frame[1] == DESCRIBE_GROUPS).then_some(&large), false).unwrap();
        Answer::Ready(Response { segments: encoder.finish(), ..Default::default() })
    });
    let server = Server::with_memory(SecurityProtocol::Plaintext, &properties(&[]), handler, memory).await;
    let ask = async |host: u8, api: u8| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let mut stream = socket.connect(server.address).await.unwrap();
        stream.write_all(&[0, 0, 0, 14, 0, api, 0, 0, 0, 0, 0, 1, 0xff, 0xff, 0, 0, 0, 0]).await.unwrap();
        stream
    };
    let mut first = ask(1, DESCRIBE_GROUPS).await;
    first.read_i32().await.unwrap();
    let mut second = ask(1, DESCRIBE_GROUPS).await;
    for host in [1, 2] {
        ask(host, METADATA).await.read_i32().await.unwrap();
    }
    assert_eq!((memory.held() / LARGE_BYTES, memory.stalled.get()), (1, 0), "only the second one waits");
    // Another client needs the memory, so the first connection has to go. Then it is the turn of the second.
    let mut other = ask(2, DESCRIBE_GROUPS).await;
    other.read_i32().await.unwrap();
    assert!(memory.stalled.get() > 0);
    let mut answer = vec![0; LARGE_BYTES];
    first.read_exact(&mut answer).await.unwrap_err();
    second.read_exact(&mut answer).await.unwrap();
}

fn empty_request(api: u8) -> Vec<u8> {
    vec![0, 0, 0, 14, 0, api, 0, 0, 0, 0, 0, 1, 0xff, 0xff, 0, 0, 0, 0]
}

/// Sends ApiVersions, and waits for an answer of one byte.
fn ask(stream: &mut std::net::TcpStream) {
    stream.write_all(&empty_request(18)).unwrap();
    std::io::Read::read_exact(stream, &mut [0]).unwrap();
}

/// Opens a connection from 127.0.0.x for each of these hosts, and asks once on each.
async fn connect_from(hosts: impl Iterator<Item = u8>, server: &Server) -> Vec<std::net::TcpStream> {
    let mut streams = Vec::new();
    for host in hosts {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let mut stream = socket.connect(server.address).await.unwrap().into_std().unwrap();
        stream.set_nonblocking(false).unwrap();
        ask(&mut stream);
        streams.push(stream);
    }
    streams
}

/// Counts requests instead of time, so the speed of the machine does not matter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_many_connections_and_slow_requests_gets_no_more_turns_than_another() {
    const METADATA: u8 = 3;
    const CONNECTIONS: usize = 90;
    let slow_ones = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&slow_ones);
    let handler: Handler = Arc::new(move |_: &mut Client, frame: Bytes| {
        if frame[1] == METADATA {
            std::thread::sleep(Duration::from_millis(20));
            counted.fetch_add(1, Ordering::Relaxed);
        }
        let mut encoder = Encoder::new();
        encoder.i8(1);
        Answer::Ready(Response { segments: encoder.finish(), ..Default::default() })
    });
    let server = Server::start(SecurityProtocol::Plaintext, &properties(&[]), handler).await;
    let mut streams = connect_from(std::iter::repeat_n(77, CONNECTIONS).chain([78]), &server).await;
    let mut other = streams.pop().unwrap();
    for stream in &mut streams {
        stream.write_all(&empty_request(METADATA).repeat(20)).unwrap();
    }
    let mut overtaken_by: Vec<usize> = (0..7)
        .map(|_| {
            let before = slow_ones.load(Ordering::Relaxed);
            ask(&mut other);
            slow_ones.load(Ordering::Relaxed) - before
        })
        .collect();
    overtaken_by.sort_unstable();
    assert!(overtaken_by[3] < CONNECTIONS / 5, "{overtaken_by:?}");
    assert!(slow_ones.load(Ordering::Relaxed) < CONNECTIONS * 20, "the slow requests were over too early");
}

/// A connection can end in the middle of its turn: its client has left, its request is refused, or its next bytes are no request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_that_end_after_a_slow_request_take_turns_too() {
    const ANSWERED: u8 = 3;
    const REFUSED: u8 = 16;
    const CONNECTIONS: usize = 90;
    let endings =
        [empty_request(ANSWERED), empty_request(REFUSED), [empty_request(ANSWERED), vec![0xff; 4]].concat()];
    for (ending, host) in endings.into_iter().zip(80..) {
        let slow_ones = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&slow_ones);
        let handler: Handler = Arc::new(move |_: &mut Client, frame: Bytes| {
            if [ANSWERED, REFUSED].contains(&frame[1]) {
                std::thread::sleep(Duration::from_millis(20));
                counted.fetch_add(1, Ordering::Relaxed);
            }
            let mut encoder = Encoder::new();
            encoder.i8(1);
            let response = Response { segments: encoder.finish(), ..Default::default() };
            if frame[1] == REFUSED { Answer::Close("refused".into()) } else { Answer::Ready(response) }
        });
        let server = Server::start(SecurityProtocol::Plaintext, &properties(&[]), handler).await;
        let mut streams = connect_from(std::iter::repeat_n(host, CONNECTIONS).chain([79]), &server).await;
        let mut other = streams.pop().unwrap();
        for stream in &mut streams {
            stream.write_all(&ending).unwrap();
        }
        while slow_ones.load(Ordering::Relaxed) < 4 {
            std::thread::sleep(Duration::from_millis(1));
        }
        for stream in streams {
            // With a reset, the node cannot write the answer.
            socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
        }
        for _ in 0..3 {
            ask(&mut other);
        }
        let overtaken_by = slow_ones.load(Ordering::Relaxed);
        assert!(overtaken_by < CONNECTIONS * 2 / 3, "{ending:?}: {overtaken_by}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_requests_of_one_client_share_a_limit_whatever_connection_they_use() {
    const JOIN_GROUP: u8 = 11;
    const REQUEST_BYTES: u32 = 1 << 20;
    let (dispatched, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let handler: Handler = Arc::new(move |_: &mut Client, frame: Bytes| {
        // The connection keeps this future, and so the sender, for as long as the request waits.
        let (waits, is_dropped) = tokio::sync::oneshot::channel::<()>();
        dispatched.send(is_dropped).unwrap();
        Answer::Waiting(Box::pin(async move {
            let _kept = (frame, waits);
            std::future::pending().await
        }))
    });
    let memory: &'static Memory = Box::leak(Box::default());
    memory.set_max(130 << 20);
    let server = Server::with_memory(SecurityProtocol::Plaintext, &properties(&[]), handler, memory).await;
    let mut request = [&REQUEST_BYTES.to_be_bytes()[..], &[0, JOIN_GROUP]].concat();
    request.resize(4 + REQUEST_BYTES as usize, 0);
    let (mut streams, mut requests) = (Vec::new(), Vec::new());
    for host in std::iter::repeat_n(79, 70).chain([80]) {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let mut stream = socket.connect(server.address).await.unwrap();
        stream.write_all(&request).await.unwrap();
        requests.push(tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap().unwrap());
        streams.push(stream);
    }
    let mut of_other_client = requests.pop().unwrap();
    let mut of_one_client: futures_util::stream::FuturesUnordered<_> = requests.into_iter().collect();
    // They share 65 MiB with the other client.
    while of_one_client.len() > 64 {
        tokio::time::timeout(PATIENCE, of_one_client.next()).await.unwrap();
    }
    assert!(of_one_client.next().now_or_never().is_none() && (&mut of_other_client).now_or_never().is_none());
}

/// Each request is short. Its answer is large, and is built when it is awaited: at once, or when all of them become possible.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_that_are_built_late_count_before_the_next_one_is_built() {
    const ANSWER_BYTES: usize = 14 << 20;
    const REQUESTS: usize = 50;
    const HEARTBEAT: u8 = 12;
    for opens_at in [1, REQUESTS] {
        let memory: &'static Memory = Box::leak(Box::default());
        memory.set_max(ANSWER_BYTES);
        let large = Records::Bytes(vec![7; ANSWER_BYTES].into());
        let (built, dispatched) = (Arc::new(AtomicUsize::new(0)), AtomicUsize::new(0));
        let (counted, gate) = (Arc::clone(&built), CancellationToken::new());
        let handler: Handler = Arc::new(move |_: &mut Client, _| {
            if dispatched.fetch_add(1, Ordering::Relaxed) + 1 == opens_at {
                gate.cancel();
            }
            let (large, built, gate) = (large.clone(), Arc::clone(&counted), gate.clone());
            Answer::Waiting(Box::pin(async move {
                gate.cancelled().await;
                built.fetch_add(1, Ordering::Relaxed);
                let mut encoder = Encoder::new();
                encoder.nullable_records(Some(&large), false).unwrap();
                encoder.finish().into()
            }))
        });
        let server =
            Server::with_memory(SecurityProtocol::Plaintext, &properties(&[]), handler, memory).await;
        let mut stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&empty_request(HEARTBEAT).repeat(REQUESTS)).await.unwrap();
        // The first bytes, or the end of the connection.
        _ = stream.read_u8().await;
        assert!((1..=4).contains(&built.load(Ordering::Relaxed)), "{built:?} with {opens_at}");
    }
}

#[tokio::test]
async fn a_request_that_reads_sees_what_the_one_before_it_has_waited_for() {
    use ottla_wire::api::ApiKey::*;
    let reads =
        [ListOffsets, Metadata, Fetch, OffsetFetch, OffsetForLeaderEpoch, DescribeGroups, DeleteRecords];
    let writes = [Produce, OffsetCommit, Heartbeat];
    for (api, expected) in reads.map(|api| (api, 1)).into_iter().chain(writes.map(|api| (api, 0))) {
        let (state, requests) = (Arc::new(AtomicUsize::new(0)), AtomicUsize::new(0));
        let handler: Handler = Arc::new(move |_: &mut Client, _| {
            let state = Arc::clone(&state);
            let told = |state: &AtomicUsize| {
                let mut encoder = Encoder::new();
                encoder.i8(state.load(Ordering::Relaxed).try_into().unwrap());
                encoder.finish().into()
            };
            if requests.fetch_add(1, Ordering::Relaxed) > 0 {
                return Answer::Ready(told(&state));
            }
            Answer::Waiting(Box::pin(async move {
                tokio::time::sleep(Duration::from_millis(100)).await;
                state.store(1, Ordering::Relaxed);
                told(&state)
            }))
        });
        let server = Server::start(SecurityProtocol::Plaintext, &properties(&[]), handler).await;
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let both = [Fetch, api].map(|api| empty_request(api.code().try_into().unwrap()));
        stream.write_all(&both.concat()).await.unwrap();
        assert_eq!(stream.read_u16().await.unwrap().to_be_bytes(), [1, expected], "{api:?}");
    }
}

#[tokio::test]
async fn a_request_that_ends_its_connection_comes_after_the_earlier_answers() {
    const PRODUCE: u8 = 0;
    for is_waiting in [false, true] {
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        let handler: Handler = Arc::new(move |_: &mut Client, _| {
            let mut encoder = Encoder::new();
            encoder.i8(1);
            match counted.fetch_add(1, Ordering::Relaxed) {
                0 if is_waiting => Answer::Waiting(Box::pin(async move {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    encoder.finish().into()
                })),
                0 => Answer::Ready(encoder.finish().into()),
                _ => Answer::Close("refused".to_owned()),
            }
        });
        let server = Server::start(SecurityProtocol::Plaintext, &properties(&[]), handler).await;
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&empty_request(PRODUCE).repeat(3)).await.unwrap();
        let mut answers = Vec::new();
        tokio::time::timeout(PATIENCE, stream.read_to_end(&mut answers)).await.unwrap().unwrap();
        assert_eq!((answers, requests.load(Ordering::Relaxed)), (vec![1], 2), "{is_waiting}");
    }
}

#[tokio::test]
async fn an_answer_does_not_send_a_large_request_to_the_back_of_its_queue() {
    const JOIN_GROUP: u8 = 11;
    const WAITING: u16 = 14;
    const FIRST: u16 = 33_000;
    const SECOND: u16 = 33_001;
    let request = |length: u16| {
        let mut frame = [&u32::from(length).to_be_bytes()[..], &[0, JOIN_GROUP]].concat();
        frame.resize(4 + usize::from(length), 0);
        frame
    };
    // The server shares this thread, and each pause lets it do all that it can.
    let settle = async || {
        for _ in 0..50 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let (gate, (dispatched, mut lengths)) =
        (CancellationToken::new(), tokio::sync::mpsc::unbounded_channel());
    let opened = gate.clone();
    let handler: Handler = Arc::new(move |_: &mut Client, frame: Bytes| {
        dispatched.send(u16::try_from(frame.len()).unwrap()).unwrap();
        let opened = opened.clone();
        Answer::Waiting(Box::pin(async move {
            opened.cancelled().await;
            let mut encoder = Encoder::new();
            encoder.i8(1);
            encoder.finish().into()
        }))
    });
    let memory: &'static Memory = Box::leak(Box::default());
    memory.set_max(64 << 20);
    let server = Server::with_memory(SecurityProtocol::Plaintext, &properties(&[]), handler, memory).await;
    let turn = large_requests::large_turn(Asker::new(&Principal::anonymous(), server.address.ip())).await;
    let mut first = TcpStream::connect(server.address).await.unwrap();
    first.write_all(&[request(WAITING), request(FIRST)].concat()).await.unwrap();
    assert_eq!(lengths.recv().await, Some(WAITING));
    settle().await;
    let mut second = TcpStream::connect(server.address).await.unwrap();
    second.write_all(&request(SECOND)).await.unwrap();
    settle().await;
    gate.cancel();
    first.read_u8().await.unwrap();
    drop(turn);
    assert_eq!(tokio::time::timeout(PATIENCE, lengths.recv()).await.unwrap(), Some(FIRST));
}

/// Makes the connections from 127.0.0.x queue up, for as long as the result is kept.
fn crowd(host: u8) -> Vec<pace::Pace> {
    let of_host = |_| pace::Pace::of(&Principal::anonymous(), [127, 0, 0, host].into());
    let (all, now): (Vec<_>, _) = ((0..20).map(of_host).collect(), tokio::time::Instant::now());
    all[0].note_turn(now, now + Duration::from_secs(600));
    all
}

/// Answers each request with one byte.
async fn one_byte_server() -> Server {
    let handler: Handler = Arc::new(|_: &mut Client, _| {
        let mut encoder = Encoder::new();
        encoder.i8(1);
        Answer::Ready(encoder.finish().into())
    });
    Server::start(SecurityProtocol::Plaintext, &properties(&[]), handler).await
}

async fn send_from(host: u8, api: u8, server: &Server) -> TcpStream {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, host], 0).into()).unwrap();
    let mut stream = socket.connect(server.address).await.unwrap();
    stream.write_all(&empty_request(api)).await.unwrap();
    stream
}

#[tokio::test]
async fn a_change_that_has_waited_long_for_its_turn_is_checked_and_does_not_wait_again() {
    const OFFSET_COMMIT: u8 = 8;
    let (server, crowd) = (one_byte_server().await, crowd(90));
    let ahead = crowd[0].place().await;
    let mut patient = send_from(90, OFFSET_COMMIT, &server).await;
    let mut given_up = send_from(90, OFFSET_COMMIT, &server).await;
    tokio::time::sleep(late_requests::PAUSE_MIN * 3 / 2).await;
    given_up.shutdown().await.unwrap();
    drop(ahead);
    let _behind = crowd[0].place().await;
    assert_eq!(tokio::time::timeout(PATIENCE, patient.read_u8()).await.unwrap().unwrap(), 1);
    tokio::time::timeout(PATIENCE, given_up.read_u8()).await.unwrap().unwrap_err();
}

#[tokio::test]
async fn only_a_broker_skips_its_queue_and_only_for_share_states() {
    const METADATA: u8 = 3;
    const SHARE_STATES: std::ops::RangeInclusive<u8> = 83..=87;
    let (server, crowds) = (one_byte_server().await, [crowd(BROKER_HOST), crowd(92)]);
    let _ahead = (crowds[0][0].place().await, crowds[1][0].place().await);
    let queued = [
        send_from(BROKER_HOST, METADATA, &server).await,
        send_from(92, *SHARE_STATES.start(), &server).await,
    ];
    for api in SHARE_STATES {
        let mut stream = send_from(BROKER_HOST, api, &server).await;
        tokio::time::timeout(PATIENCE, stream.read_u8()).await.unwrap().unwrap();
    }
    for mut stream in queued {
        assert!(stream.read_u8().now_or_never().is_none());
    }
}
