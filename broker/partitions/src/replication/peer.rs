//! A Kafka client connection to another broker. You can send requests before earlier ones are answered; the answers come in the
//! same order.
//!
//! Each answer is read into its own buffer, and records are slices of it, without a copy.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use ottla_link::simulation::simulator;
use ottla_wire::between_brokers::{BrokerRequest, request_frame};
use ottla_wire::decode::{DecodeError, Decoder};
use ottla_wire::encode::encode_request_frame;
use ottla_wire::messages::{Message, Request, SaslAuthenticateRequest, SaslHandshakeRequest};
use rustix::net::sockopt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

use ottla_security::PeerSecurity;
use ottla_security::peer::PeerStream;
use ottla_security::sasl::client::ClientAuthentication;

use super::answer_memory::{self, Reserved};

/// Largest answer of another broker, in bytes. A fetch returns at most `max_bytes` and one more batch; a larger answer cannot be
/// Kafka's protocol.
const ANSWER_BYTES_MAX: usize = 2 * crate::rules::BATCH_BYTES_MAX;

/// After this time, we give up a connection attempt and start a new one. During a network partition, the operating system retries
/// less and less often, and would notice much too late that the network works again.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(2);
/// A peer whose machine has not acknowledged a byte or a probe for so long cannot be reached, and the connection is of no use: TCP
/// would wait for minutes, and pause longer and longer. One that is only slow, or stands still, is not meant: its system answers.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(5);
/// A connection on which nothing is said is probed after so long, and as often until it is given up.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// The handshake behind which tokens travel in requests.
const HANDSHAKE_VERSION: i16 = 1;
/// The authentication whose answer tells how long it is good for.
const AUTHENTICATE_VERSION: i16 = 2;

/// Whatever a peer says, a login is renewed by then.
const LOGIN_LIFETIME_MAX: Duration = Duration::from_secs(86_400);

/// In front of each answer.
const LENGTH_BYTES: usize = 4;

/// The buffer of an answer grows by at most this much at a time: memory follows what was received, not what was claimed.
const READ_STEP_BYTES: usize = 1 << 20;

/// Why a peer could not be asked. The connection is of no use afterwards.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The address cannot be reached, or the connection broke.
    #[error("the connection to broker {peer} failed: {source}")]
    Io {
        /// Its address.
        peer: String,
        /// The cause.
        source: io::Error,
    },
    /// No answer in time.
    #[error("broker {peer} did not respond within {timeout_ms} ms")]
    Timeout {
        /// Its address.
        peer: String,
        /// How long it was waited for.
        timeout_ms: u128,
    },
    /// It does not take this broker for who it is, or is not who it should be.
    #[error("cannot authenticate with broker {peer}: {what}")]
    Login {
        /// Its address.
        peer: String,
        /// What it said.
        what: String,
    },
    /// The answer cannot be read.
    #[error("unexpected response from broker {peer}: {what}")]
    Protocol {
        /// Its address.
        peer: String,
        /// What is wrong.
        what: String,
    },
}

/// Has the system end a connection to a peer that cannot be reached any more.
fn notice_partitions(socket: &TcpStream) -> io::Result<()> {
    let probes = u32::try_from(UNREACHABLE_AFTER.as_secs() / PROBE_EVERY.as_secs()).unwrap_or(u32::MAX);
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, PROBE_EVERY)?;
    sockopt::set_tcp_keepintvl(socket, PROBE_EVERY)?;
    sockopt::set_tcp_keepcnt(socket, probes)?;
    // Probes cover only idle connections. Other systems give up on unacknowledged bytes after their own, longer time.
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_user_timeout(socket, u32::try_from(UNREACHABLE_AFTER.as_millis()).unwrap_or(u32::MAX))?;
    Ok(())
}

/// A connection to a peer broker.
#[derive(Debug)]
pub struct Peer {
    stream: Box<dyn PeerStream>,
    endpoint: (String, u16),
    name: String,
    security: PeerSecurity,
    /// The peer wants another authentication by then (KIP-368); a part of the time is left.
    login_due: Option<Instant>,
    client_id: String,
    timeout: Duration,
    next_correlation_id: i32,
    /// Correlation id and response header version of requests without an answer.
    unanswered: VecDeque<(i32, i16)>,
    /// What has arrived of the next length (4 bytes) or, with `frame_length`, of the next answer.
    incoming: BytesMut,
    frame_length: Option<usize>,
    /// The room for the next answer, if it is read on behalf of a client.
    reserved: Option<Reserved>,
}

impl Peer {
    /// Connects; `timeout` is also the limit of each later answer.
    pub async fn connect(
        host: &str,
        port: u16,
        client_id: &str,
        timeout: Duration,
        security: &PeerSecurity,
    ) -> Result<Self, PeerError> {
        let name = format!("{host}:{port}");
        let connect = async {
            if let Some(simulator) = simulator() {
                return Ok(Box::new(simulator.connect(host)) as Box<dyn PeerStream>);
            }
            let connecting = TcpStream::connect((host, port));
            let socket = tokio::time::timeout(CONNECT_TIMEOUT_MAX, connecting).await??;
            socket.set_nodelay(true)?;
            notice_partitions(&socket)?;
            security.secure(socket, host).await
        };
        let stream = match tokio::time::timeout(timeout, connect).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(source)) => return Err(PeerError::Io { peer: name, source }),
            Err(_) => return Err(PeerError::Timeout { peer: name, timeout_ms: timeout.as_millis() }),
        };
        let mut peer = Self {
            stream,
            endpoint: (host.to_owned(), port),
            name,
            security: security.clone(),
            login_due: None,
            client_id: client_id.to_owned(),
            timeout,
            next_correlation_id: 1,
            unanswered: VecDeque::new(),
            incoming: BytesMut::new(),
            frame_length: None,
            reserved: None,
        };
        peer.log_in().await?;
        Ok(peer)
    }

    /// Says who this broker is, where the peer wants to know.
    async fn log_in(&mut self) -> Result<(), PeerError> {
        self.login_due = None;
        let Some(login) = self.security.login() else { return Ok(()) };
        let refused = |peer: &Self, what: String| PeerError::Login { peer: peer.name.clone(), what };
        let handshake = SaslHandshakeRequest { mechanism: login.mechanism.name().into() };
        self.send_now(&handshake, HANDSHAKE_VERSION).await?;
        let answer = self.receive::<SaslHandshakeRequest>(HANDSHAKE_VERSION).await?;
        if answer.error_code != 0 {
            return Err(refused(self, format!("it does not support {}", login.mechanism)));
        }
        let began = Instant::now();
        let mut exchange =
            ClientAuthentication::new(&login).map_err(|error| refused(self, error.to_string()))?;
        let mut last = None;
        let mut lifetime_ms = 0;
        while let Some(auth_bytes) =
            exchange.next(last.as_ref()).map_err(|error| refused(self, error.to_string()))?
        {
            self.send_now(&SaslAuthenticateRequest { auth_bytes }, AUTHENTICATE_VERSION).await?;
            let answer = self.receive::<SaslAuthenticateRequest>(AUTHENTICATE_VERSION).await?;
            if answer.error_code != 0 {
                let what = answer.error_message.map(|text| text.to_string()).unwrap_or_default();
                return Err(refused(self, what));
            }
            last = Some(answer.auth_bytes);
            lifetime_ms = answer.session_lifetime_ms;
        }
        if let Some(lifetime_ms) = u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0) {
            let lifetime = Duration::from_millis(lifetime_ms).min(LOGIN_LIFETIME_MAX);
            self.login_due = Some(began + lifetime * 4 / 5);
        }
        Ok(())
    }

    /// Whether it was opened to this host and port. Ask this before you use a kept connection: the broker may have registered another
    /// address since, and the old one may belong to another broker, which keeps the connection open and refuses every request.
    pub fn is_to(&self, endpoint: Option<&(String, u16)>) -> bool {
        endpoint == Some(&self.endpoint)
    }

    /// How many requests have no answer yet.
    pub fn unanswered_count(&self) -> usize {
        self.unanswered.len()
    }

    /// Sends a request; [`Peer::receive`] reads the answer.
    pub async fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<(), PeerError> {
        self.renew_login().await?;
        self.send_now(request, version).await
    }

    async fn renew_login(&mut self) -> Result<(), PeerError> {
        if self.unanswered.is_empty() && self.login_due.is_some_and(|due| due <= Instant::now()) {
            self.log_in().await?;
        }
        Ok(())
    }

    /// Whether an idle connection is still open, as far as we know without waiting.
    pub fn is_open(&mut self) -> bool {
        pin!(self.stream.read_u8()).poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    async fn send_now<R: Request>(&mut self, request: &R, version: i16) -> Result<(), PeerError> {
        let frame =
            encode_request_frame(R::KEY, version, self.next_correlation_id, Some(&self.client_id), request)
                .map_err(|error| self.protocol(&error.to_string()))?;
        self.write(frame.into_bytes(), R::KEY.response_header_version(version)).await
    }

    /// Sends a frame that has the next correlation id.
    async fn write(&mut self, bytes: Bytes, response_header_version: i16) -> Result<(), PeerError> {
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id = self.next_correlation_id.wrapping_add(1);
        self.stream.write_all(&bytes).await.map_err(|source| self.io(source))?;
        // Encrypted data may still be in this process.
        self.stream.flush().await.map_err(|source| self.io(source))?;
        self.unanswered.push_back((correlation_id, response_header_version));
        Ok(())
    }

    /// Reads the next answer. May be dropped at any time without losing a byte: what has arrived stays here.
    pub async fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, PeerError> {
        self.receive_with(|decoder| R::Response::decode(decoder, version)).await
    }

    /// One request that only Ottla's brokers know. `read` gets what follows the correlation id of the response.
    pub async fn call_broker<T>(
        &mut self,
        request: &impl BrokerRequest,
        read: impl FnOnce(&mut Decoder) -> Result<T, DecodeError>,
    ) -> Result<T, PeerError> {
        self.renew_login().await?;
        let frame = request_frame(self.next_correlation_id, &self.client_id, request)
            .map_err(|error| self.protocol(&error.to_string()))?;
        self.write(frame, 0).await?;
        self.receive_with(read).await
    }

    async fn receive_with<T>(
        &mut self,
        body: impl FnOnce(&mut Decoder) -> Result<T, DecodeError>,
    ) -> Result<T, PeerError> {
        if self.unanswered.is_empty() {
            return Err(self.protocol("the response does not match any request"));
        }
        let timeout = self.timeout;
        let frame = match tokio::time::timeout(timeout, self.read_frame()).await {
            Ok(frame) => frame?,
            Err(_) => {
                return Err(PeerError::Timeout { peer: self.name.clone(), timeout_ms: timeout.as_millis() });
            }
        };
        let (correlation_id, header_version) = self.unanswered.pop_front().unwrap_or_default();
        self.decode(frame, correlation_id, header_version, body)
    }

    /// One request and its answer.
    pub async fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, PeerError> {
        self.send(request, version).await?;
        self.receive::<R>(version).await
    }

    async fn read_frame(&mut self) -> Result<Bytes, PeerError> {
        loop {
            let wanted = self.frame_length.unwrap_or(LENGTH_BYTES);
            if self.incoming.len() < wanted {
                if self.incoming.is_empty() && self.reserved.is_none() {
                    self.reserved = answer_memory::reserve(wanted).await;
                    if self.reserved.is_some() {
                        // A buffer that grows in steps could take twice what is counted.
                        self.incoming.reserve(wanted);
                    }
                }
                let missing = wanted - self.incoming.len();
                self.incoming.reserve(missing.min(READ_STEP_BYTES));
                let read = (&mut self.stream).take(missing as u64).read_buf(&mut self.incoming).await;
                if read.map_err(|source| self.io(source))? == 0 {
                    return Err(self.io(io::ErrorKind::UnexpectedEof.into()));
                }
                continue;
            }
            let arrived = std::mem::take(&mut self.incoming).freeze();
            if self.frame_length.take().is_some() {
                return Ok(match self.reserved.take() {
                    Some(reserved) => reserved.attach(arrived),
                    None => arrived,
                });
            }
            let length = arrived.first_chunk().map_or(-1, |length| i32::from_be_bytes(*length));
            let length = usize::try_from(length).ok().filter(|length| *length <= ANSWER_BYTES_MAX);
            let Some(length) = length else {
                return Err(self.protocol("the response has an invalid length"));
            };
            self.frame_length = Some(length);
        }
    }

    fn decode<T>(
        &self,
        mut frame: Bytes,
        correlation_id: i32,
        header_version: i16,
        body: impl FnOnce(&mut Decoder) -> Result<T, DecodeError>,
    ) -> Result<T, PeerError> {
        if frame.len() < 4 || frame.get_i32() != correlation_id {
            return Err(self.protocol("the response belongs to another request"));
        }
        let mut decoder = Decoder::new(frame);
        let read = |decoder: &mut Decoder| -> Result<T, DecodeError> {
            if header_version >= 1 {
                decoder.skip_tagged_fields()?;
            }
            body(decoder)
        };
        read(&mut decoder).map_err(|error| self.protocol(&error.to_string()))
    }

    fn io(&self, source: io::Error) -> PeerError {
        PeerError::Io { peer: self.name.clone(), source }
    }

    fn protocol(&self, what: &str) -> PeerError {
        PeerError::Protocol { peer: self.name.clone(), what: what.to_owned() }
    }
}
