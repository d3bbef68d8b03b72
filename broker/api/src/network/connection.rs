//! One client connection: reads requests in order and writes the answers in the same order.
//!
//! Requests overlap. While one waits (a write for its replicas, a read for new records), the connection already reads
//! the next. A request changes its partitions as soon as it is dispatched, so each partition sees the requests in the
//! order in which the client sent them. Some requests take time to have an effect that later requests may need. These
//! are `Exclusive`: the connection dispatches nothing else until they are done. Only some requests can begin early at
//! all; see [`super::overlap`].

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Fuse, FusedFuture};
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use ottla_link::alarm::sleep_until;
use ottla_link::control_runtime::aside;
use ottla_security::entrance::Guest;
use ottla_security::handshakes::unless_sent_away;
use ottla_security::holdings::Holding;
use ottla_security::memory::{Memory, STALL_BYTES, STALL_LOOK};
use ottla_security::principal_mapping::CertifiedClient;
use ottla_security::recipient::Recipient;
use ottla_security::regulars::Regulars;
use ottla_security::turns::{Asker, Turns};
use ottla_security::{ListenerSecurity, Principal};
use ottla_wire::api::ApiKey;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::authentication::{Admitted, Authentication};
use super::frame_reader::{FrameError, FrameReader};
use super::in_flight::{Arrived, Asked, InFlight, is_steady};
use super::large_requests::{is_large, is_of, large_turn};
use super::late_requests::LateRequests;
use super::overlap::may_overlap;
use super::pace::{Pace, Place, TURN_MAX, is_share_state};
use super::request_clock::RequestClock;
use super::stream::{Stream, WriteSide};
use super::writer::Outbox;
use crate::metrics::RequestTimes;
use crate::{Answer, Client, Response};

/// Most requests of one connection that may wait at the same time. At this limit, the connection stops reading.
const IN_FLIGHT_REQUESTS_MAX: usize = 128;
/// Bytes of a connection's requests that wait for something. Decoded, they take ten times as much.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Every connection can have so many bytes wait. Beyond that, they count for its client.
const PARKED_BYTES_FREE: usize = 16 << 10;
/// Most bytes of answers that the client has not read yet. At this limit, the connection stops reading requests.
const UNWRITTEN_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Longest time for a TLS handshake.
const TLS_HANDSHAKE_MAX: Duration = Duration::from_secs(30);
/// A client must have asked something within this time, as who it is where that is asked.
const FIRST_REQUEST_MAX: Duration = Duration::from_secs(30);
/// Nothing is read for so long when memory is short and the client has to read earlier answers first.
const MEMORY_PAUSE: Duration = Duration::from_millis(50);
/// Requests that a connection dispatches before others have their turn.
const TURN_REQUESTS_MAX: usize = 64;
/// The same for bytes of answers: they grow with the work that a request causes.
const TURN_ANSWER_BYTES_MAX: u64 = 64 * 1024;
/// How long a connection that is about to be closed waits for its client to take the last answer.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

/// What answers requests of clients that are known: the dispatcher, or a test.
pub type Handler = Arc<dyn Fn(&mut Client, Bytes) -> Answer + Send + Sync>;

/// What all connections of a listener share.
pub struct ConnectionContext {
    /// Answers the requests.
    pub handler: Handler,
    /// Whether a client has the right to fetch as a follower.
    pub may_replicate: Box<dyn Fn(&Client) -> bool + Send + Sync>,
    /// Measures how long requests take; `None`: not measured.
    pub times: Option<RequestTimes>,
    /// Name of the listener in upper case.
    pub listener: Arc<str>,
    /// TLS and SASL.
    pub security: Arc<ListenerSecurity>,
    /// `socket.request.max.bytes`.
    pub frame_bytes_max: usize,
    /// `connections.max.idle.ms`; `None`: no limit.
    pub idle_max: Option<Duration>,
    /// `ottla.connections.stalled.max.ms`.
    pub stalled_max: Duration,
    /// What all connections hold.
    pub memory: &'static Memory,
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ending {
    #[error("closed by the client")]
    ByClient,
    #[error("the client gave up before its request arrived")]
    Late,
    #[error("idle for longer than connections.max.idle.ms")]
    Idle,
    #[error("the client sent no request within {} s", FIRST_REQUEST_MAX.as_secs())]
    Silent,
    #[error("the connection holds memory but makes no progress (ottla.connections.stalled.max.ms)")]
    Stalled,
    #[error("the node is stopping, or closed the connection to make room for another client")]
    Stopping,
    #[error("{0}")]
    Refused(String),
    #[error("the TLS handshake failed: {0}")]
    Tls(String),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Serves one connection to its end.
pub(crate) async fn serve(
    socket: TcpStream,
    peer: SocketAddr,
    context: Arc<ConnectionContext>,
    mut guest: Guest,
) -> Ending {
    let stopping = guest.leave().clone();
    let (mut stream, certified) = match unless_sent_away(&stopping, open(socket, &mut guest, &context)).await
    {
        Some(Ok(opened)) => opened,
        Some(Err(ending)) => return ending,
        None => return Ending::Stopping,
    };
    let mut client = Client::new(peer, Arc::clone(&context.listener));
    let certificate_ends_at_ms = certified.as_ref().map(|certified| certified.ends_at_ms);
    client.principal = Arc::new(certified.map_or_else(Principal::anonymous, |certified| certified.principal));
    Regulars::of_process().note(&client.principal, peer.ip());
    let authentication = Authentication::new(&context.security, peer.ip(), certificate_ends_at_ms);
    let recipient = Arc::new(Recipient::new(context.memory, &client.principal, peer.ip(), stopping.clone()));
    let reader = match authentication.frame_bytes_max() {
        Some(frame_bytes_max) => FrameReader::of_stranger(
            frame_bytes_max,
            Arc::new(Recipient::stranger(peer.ip(), stopping.clone())),
        ),
        None => FrameReader::new(context.frame_bytes_max, context.memory, Arc::clone(&recipient)),
    };
    let mut connection = Connection {
        reader,
        recipient,
        address: peer.ip(),
        guest,
        has_asked: false,
        stall: None,
        large: None,
        has_more: false,
        pace: Pace::of(&client.principal, peer.ip()),
        turn: Turn::Free,
        late: LateRequests::new(Instant::now()),
        may_be_late: false,
        waiting: FuturesOrdered::new(),
        waiting_bytes: 0,
        outbox: Outbox::default(),
        exclusive: false,
        authentication,
        refusal: None,
        muted_until: None,
        clock: RequestClock::new(context.times.clone()),
        context,
        client,
    };
    let ending = match connection.run(&mut stream, &stopping).await {
        Ok(never) => match never {},
        Err(ending) => ending,
    };
    // Others may need the memory, and closing can take a while.
    (connection.outbox, connection.waiting) = (Outbox::default(), FuturesOrdered::new());
    // Without this, the next of its client's connections would get the place at once. If they all end after one slow request, they keep
    // a worker from looking at any socket.
    connection.finish_turn().await;
    if let Stream::Tls(stream) = &mut stream {
        // Close properly, so that the client can tell this from a lost connection. It does not matter if that fails.
        drop(timeout(FAREWELL_MAX, stream.shutdown()).await);
    }
    ending
}

/// Does the TLS handshake if the listener needs one, and returns who the client is if it has shown a certificate.
async fn open(
    socket: TcpStream,
    guest: &mut Guest,
    context: &ConnectionContext,
) -> Result<(Stream, Option<CertifiedClient>), Ending> {
    static TURNS: LazyLock<Turns> = LazyLock::new(Turns::for_handshakes);
    let security = &context.security;
    let Some(config) = security.tls() else {
        return Ok((Stream::Plain(socket), None));
    };
    let asker = guest.asker().clone();
    let handshake = async {
        // A handshake that has had a turn must outlast those that wait for their first, or in a flood none would ever finish.
        socket.peek(&mut [0]).await?;
        guest.speaks();
        TlsAcceptor::from(config).accept(socket).await
    };
    let accepted = timeout(TLS_HANDSHAKE_MAX, TURNS.step_by_step(&asker, handshake)).await;
    let stream = match accepted {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return Err(no_handshake(security, error.to_string())),
        Err(_) => {
            return Err(no_handshake(
                security,
                format!("it did not complete within {} s", TLS_HANDSHAKE_MAX.as_secs()),
            ));
        }
    };
    let certified = security
        .client(stream.get_ref().1.peer_certificates())
        .map_err(|reason| Ending::Refused(reason.to_owned()))?;
    Ok((Stream::Tls(Box::new(stream)), certified))
}

fn no_handshake(security: &ListenerSecurity, reason: String) -> Ending {
    security.count_failure();
    Ending::Tls(reason)
}

struct Connection {
    reader: FrameReader,
    /// Answers that are not there yet, in the order of their requests.
    waiting: FuturesOrdered<InFlight>,
    /// See [`WAITING_BYTES_MAX`].
    waiting_bytes: usize,
    outbox: Outbox,
    /// The newest waiting request must finish before another one is dispatched.
    exclusive: bool,
    authentication: Authentication,
    /// The client failed to authenticate. It will get the answer later, and then the connection closes.
    refusal: Option<Refusal>,
    /// The client exceeded a quota: read nothing before this time.
    muted_until: Option<Instant>,
    clock: RequestClock,
    context: Arc<ConnectionContext>,
    client: Client,
    address: IpAddr,
    recipient: Arc<Recipient>,
    guest: Guest,
    /// The client is known, and has sent a request.
    has_asked: bool,
    /// While it holds much memory.
    stall: Option<Stall>,
    /// A request that takes a while, until it is its turn.
    large: Option<Bytes>,
    /// Complete requests may be left in the reader: a limit, or the turn of others, came first.
    has_more: bool,
    pace: Pace,
    turn: Turn,
    late: LateRequests,
    /// The next request waits until we know whether its client has given up.
    may_be_late: bool,
}

/// Whether a connection may use a worker for its next requests.
enum Turn {
    Free,
    /// It waits behind the other connections of its client.
    Queued,
    Granted(Place),
    /// Other connections come first. It keeps its client's place until then.
    Over(Place),
}

impl Turn {
    /// Goes on after the check for a late request. A second wait in the queue could be long enough to need another check, and so on.
    fn resume(&mut self) {
        if let Self::Over(place) = self {
            *self = Self::Granted(std::mem::take(place));
        }
    }
}

/// How a connection went on that holds memory.
struct Stall {
    since: Instant,
    /// Bytes that had passed then, in both directions.
    passed_bytes: u64,
    look_at: Instant,
}

/// A failed authentication. Waiting before the answer slows down people who try passwords (KIP-306).
struct Refusal {
    due: Instant,
    response: Option<Response>,
    reason: String,
}

enum Never {}

impl Connection {
    async fn run(&mut self, stream: &mut Stream, stopping: &CancellationToken) -> Result<Never, Ending> {
        let (mut read_side, mut write_side) = stream.split();
        let idle_max = self.context.idle_max.unwrap_or(Duration::from_secs(86_400 * 365));
        let began_at = Instant::now();
        let idle = tokio::time::sleep(idle_max.min(FIRST_REQUEST_MAX));
        tokio::pin!(idle);
        let mut active_at = began_at;
        let mut written_bytes = 0;
        // These last from one pass to the next. New ones would begin at the back of their queues.
        let (mut next_large_turn, mut next_place) = (pin!(Fuse::terminated()), pin!(Fuse::terminated()));
        loop {
            self.dispatch_arrived()?;
            if std::mem::take(&mut self.may_be_late) {
                drop((read_side, write_side));
                stream.acknowledge_now();
                (read_side, write_side) = stream.split();
                if self.late.has_client_left(&mut self.reader, &mut read_side).await? {
                    return Err(Ending::Late);
                }
                self.turn.resume();
                active_at = Instant::now();
                continue;
            }
            if self.outbox.has_file() {
                // The write can wait for a disk. If a turn came meanwhile, everybody behind it would wait too.
                if let Turn::Over(place) = &mut self.turn {
                    place.leave_to_other_clients();
                }
                next_large_turn.set(Fuse::terminated());
                next_place.set(Fuse::terminated());
                self.pace.leave_queue_of_answers();
            }
            // Also if the outbox is empty: the last bytes of an answer can still wait in the buffer of TLS.
            let drained = self.outbox.write(&mut write_side).await?;
            self.clock.written(self.outbox.bytes());
            self.finish_turn().await;
            let may_read = self.may_dispatch();
            // No event tells of requests that have already arrived.
            let has_more = self.has_more && may_read;
            let alarm = self.refusal.as_ref().map(|refusal| refusal.due).or(self.muted_until);
            let look_at = self.watch_memory();
            if self.large.is_some() && next_large_turn.is_terminated() {
                next_large_turn.set(large_turn(self.asker()).fuse());
            }
            if matches!(self.turn, Turn::Queued) && next_place.is_terminated() {
                next_place.set(self.pace.place().fuse());
            }
            tokio::select! {
                biased;
                Some(arrived) = self.pace.timed(self.waiting.next(), !self.client.is_broker), if !self.waiting.is_empty() => {
                    if self.authentication.is_long_over() {
                        return Err(Ending::Refused("the client's login expired while it waited".to_owned()));
                    }
                    active_at = Instant::now();
                    self.push(arrived, Some(active_at));
                    self.take_ready(active_at).await;
                }
                ready = self.outbox.wait(&mut write_side), if !drained => ready?,
                more = self.reader.fill(&mut read_side), if may_read && !has_more => {
                    if !more? {
                        return Err(Ending::ByClient);
                    }
                    // Read the clock once for many requests. An incomplete frame does not count as activity:
                    // otherwise one byte now and then would keep a connection open forever.
                    let read_at = Instant::now();
                    self.clock.read(read_at);
                    if self.dispatch_arrived()? {
                        active_at = read_at;
                    }
                }
                () = sleep_until(alarm), if alarm.is_some() => {
                    if let Some(refusal) = self.refusal.take() {
                        return Err(self.refuse(refusal, &mut write_side).await);
                    }
                    self.muted_until = None;
                    active_at = Instant::now();
                }
                turn = &mut next_large_turn, if self.large.is_some() => {
                    let ended = self.dispatch_large();
                    drop(turn);
                    ended?;
                }
                place = &mut next_place, if matches!(self.turn, Turn::Queued) => self.turn = Turn::Granted(place),
                () = sleep_until(look_at), if look_at.is_some() => self.check_stall()?,
                () = &mut idle => {
                    if !self.has_asked && began_at.elapsed() >= FIRST_REQUEST_MAX && alarm.is_none() {
                        return Err(Ending::Silent);
                    }
                    let deadline = active_at + idle_max;
                    // Answers that nobody takes keep a connection no longer than silence does.
                    let taken_bytes = self.outbox.written_bytes();
                    let is_taking = !self.outbox.is_empty() && taken_bytes != written_bytes;
                    written_bytes = taken_bytes;
                    if deadline <= Instant::now() && self.waiting.is_empty() && !is_taking && alarm.is_none() {
                        return Err(Ending::Idle);
                    }
                    let deadline = if is_taking { Instant::now() + idle_max } else { deadline };
                    idle.as_mut().reset(deadline.max(Instant::now() + Duration::from_millis(100)));
                }
                () = stopping.cancelled() => return Err(Ending::Stopping),
                () = tokio::task::yield_now(), if has_more => active_at = Instant::now(),
            }
        }
    }

    /// After a turn, lets the runtime look at the other sockets, and only then gives up the place.
    async fn finish_turn(&mut self) {
        if matches!(self.turn, Turn::Over(_)) {
            tokio::task::yield_now().await;
            self.turn = Turn::Free;
        }
    }

    /// Queues an answer that is there since `now` (`None`: at once); a quota may have it that nothing is read for a while.
    fn push(&mut self, arrived: Arrived, now: Option<Instant>) {
        let Arrived { response, charge, waited_bytes, parked: _ } = arrived;
        self.waiting_bytes -= waited_bytes;
        self.clock.answered(now, &response);
        if response.mute_ms > 0 {
            let until = Instant::now() + Duration::from_millis(response.mute_ms.into());
            self.muted_until = self.muted_until.max(Some(until));
        }
        if let Some(reason) = response.close {
            self.refusal = Some(Refusal { due: Instant::now(), response: None, reason });
            // The client would take the next answer for this one.
            (self.waiting, self.waiting_bytes) = (FuturesOrdered::new(), 0);
            return;
        }
        self.outbox.push(response, charge);
        self.clock.queued(self.outbox.bytes());
    }

    async fn refuse(&mut self, refusal: Refusal, write_side: &mut WriteSide<'_>) -> Ending {
        if let Some(response) = refusal.response {
            self.outbox.push(response, None);
            // A client that does not take it has lost nothing.
            drop(timeout(FAREWELL_MAX, self.outbox.write_all(write_side)).await);
        }
        Ending::Refused(refusal.reason)
    }

    /// Whose turns it uses. Strangers can have any number of addresses.
    fn asker(&self) -> Asker {
        if self.authentication.is_done() {
            Asker::new(&self.client.principal, self.address)
        } else {
            self.guest.asker().clone()
        }
    }

    /// Handles a frame. As long as the client has not signed in, that is an authentication step.
    fn dispatch(&mut self, frame: Bytes) -> Answer {
        match self.authentication.admit(frame) {
            Admitted::Request(frame) => {
                if !self.has_asked && self.authentication.is_done() {
                    self.has_asked = true;
                    self.guest.settle();
                } else if !self.has_asked {
                    self.guest.speaks();
                }
                self.client.is_signing_in = !self.authentication.is_done();
                let (api, asked_for_others) = (Asked::of(&frame).api, self.client.asks_for_others);
                let answer = (self.context.handler)(&mut self.client, frame);
                if self.client.asks_for_others && !asked_for_others {
                    self.pace.queue_by_kind(api);
                }
                answer
            }
            Admitted::Answer(response) => Answer::Ready(response),
            Admitted::Known(response, principal) => {
                self.has_asked = true;
                self.guest.settle();
                Regulars::of_process().note(&principal, self.address);
                let close = self.guest.leave().clone();
                self.recipient =
                    Arc::new(Recipient::new(self.context.memory, &principal, self.address, close));
                self.pace = Pace::of(&principal, self.address);
                self.client.asks_for_others = false;
                self.client.principal = Arc::new(principal);
                self.reader.trust(
                    self.context.frame_bytes_max,
                    self.context.memory,
                    Arc::clone(&self.recipient),
                );
                Answer::Ready(response)
            }
            Admitted::Refused { response, reason, delay } => {
                self.refusal = Some(Refusal { due: Instant::now() + delay, response, reason });
                Answer::None
            }
            Admitted::Expired(reason) => Answer::Close(reason.to_owned()),
        }
    }

    fn may_dispatch(&self) -> bool {
        !self.exclusive
            && self.refusal.is_none()
            && self.muted_until.is_none()
            && self.large.is_none()
            && matches!(self.turn, Turn::Free | Turn::Granted(_))
            && self.waiting.len() < IN_FLIGHT_REQUESTS_MAX
            && self.waiting_bytes < WAITING_BYTES_MAX
            && self.outbox.bytes() < UNWRITTEN_BYTES_MAX
            // Where memory is short each has one answer at a time.
            && (!self.context.memory.is_full() || (self.waiting.is_empty() && self.outbox.is_empty()))
    }

    fn holds_memory(&self) -> bool {
        self.outbox.holds_memory() || self.reader.holds_memory()
    }

    /// When to check whether a connection that holds memory makes progress; `None`: it holds too little to matter.
    fn watch_memory(&mut self) -> Option<Instant> {
        if !self.holds_memory() {
            self.stall = None;
            return None;
        }
        let passed_bytes = self.outbox.written_bytes() + self.reader.received_bytes();
        let stall = self.stall.get_or_insert_with(|| {
            let since = Instant::now();
            Stall { since, passed_bytes, look_at: since + STALL_LOOK }
        });
        Some(stall.look_at)
    }

    fn check_stall(&mut self) -> Result<(), Ending> {
        let passed_bytes = self.outbox.written_bytes() + self.reader.received_bytes();
        // Who has taken everything and is not read from is held up here.
        let is_held_up = !self.holds_memory() || (self.outbox.is_empty() && !self.may_dispatch());
        let Some(stall) = &mut self.stall else { return Ok(()) };
        let now = Instant::now();
        stall.look_at = now + STALL_LOOK;
        if is_held_up || passed_bytes >= stall.passed_bytes + STALL_BYTES {
            (stall.since, stall.passed_bytes) = (now, passed_bytes);
            return Ok(());
        }
        let memory = self.context.memory;
        if now.duration_since(stall.since) < memory.patience(self.context.stalled_max) {
            return Ok(());
        }
        memory.stalled.add(1);
        Err(Ending::Stalled)
    }

    /// Dispatches a request that takes a while, without a worker of the runtime: others carry on with what must not wait.
    fn dispatch_large(&mut self) -> Result<(), Ending> {
        let Some(frame) = self.large.take() else { return Ok(()) };
        let asked = Asked::of(&frame);
        self.pace.leave_queue_of_answers();
        let answer = aside(|| self.dispatch_timed(frame));
        self.take(answer, asked)
    }

    fn dispatch_timed(&mut self, frame: Bytes) -> Answer {
        let (length, is_produce) = (frame.len(), is_of(&frame, ApiKey::Produce));
        let answer = self.dispatch(frame);
        // An answer that is built only when it is awaited would escape the limits on a turn and on unread bytes.
        let answer = if is_produce { answer } else { answer.ready_if_possible() };
        let is_answered = !matches!(answer, Answer::None | Answer::Close(_));
        self.clock.dispatched(self.client.handled.take(), length, is_answered);
        answer
    }

    /// Queues what comes of a request, be it that the connection ends.
    fn take(&mut self, answer: Answer, mut asked: Asked) -> Result<(), Ending> {
        asked.held_bytes = asked.held_bytes.max(std::mem::take(&mut self.client.held_bytes));
        self.exclusive |= matches!(answer, Answer::Exclusive(_));
        match answer {
            Answer::Ready(response) if self.waiting.is_empty() => {
                self.push(Arrived::new(response, asked, &self.recipient), None);
            }
            Answer::Ready(response) => {
                let mut arrived = Arrived::new(response, asked, &self.recipient);
                if arrived.charge.is_none() && arrived.response.files.is_empty() {
                    arrived.waited_bytes = arrived.response.segments.length();
                    arrived.parked = self.park(arrived.waited_bytes);
                }
                self.waiting.push_back(InFlight::Here(Some(arrived)));
            }
            Answer::Waiting(future) | Answer::Exclusive(future) => {
                let parked = self.park(asked.held_bytes);
                self.waiting.push_back(InFlight::Later(future, asked, Arc::clone(&self.recipient), parked));
            }
            Answer::None => {}
            Answer::Close(reason) if self.waiting.is_empty() && self.outbox.is_empty() => {
                return Err(Ending::Refused(reason));
            }
            // The earlier requests have had their effect. Without their answers, the client would repeat them.
            Answer::Close(reason) => {
                let last = Response { close: Some(reason), ..Response::default() };
                self.take(Answer::Ready(last), asked)?;
                self.exclusive = true;
            }
        }
        Ok(())
    }

    /// Counts bytes that stay in memory until an answer is there.
    fn park(&mut self, bytes: usize) -> Option<Holding> {
        self.waiting_bytes += bytes;
        let counts = bytes > 0 && self.waiting_bytes > PARKED_BYTES_FREE && !self.client.is_broker;
        counts.then(|| self.recipient.hold_waiting(bytes))
    }

    /// Dispatches all complete frames, as far as the limits allow; returns whether there was one.
    fn dispatch_arrived(&mut self) -> Result<bool, Ending> {
        let mut any = false;
        let bytes_max = self.outbox.bytes() + TURN_ANSWER_BYTES_MAX;
        self.has_more = true;
        let (mut began, mut ended) = (None, None);
        let mut is_long = false;
        // A request that ends its connection has used the turn too.
        let mut outcome = Ok(());
        for _ in 0..TURN_REQUESTS_MAX {
            if is_long || outcome.is_err() || !self.may_dispatch() || self.outbox.bytes() >= bytes_max {
                break;
            }
            let api = self.reader.next_api();
            if api.is_some_and(|api| !is_steady(api) && self.recipient.must_wait(api)) {
                self.muted_until = self.muted_until.max(Some(Instant::now() + MEMORY_PAUSE));
                break;
            }
            if self.reader.has_frame() {
                let now = *began.get_or_insert_with(Instant::now);
                if api.is_some_and(is_share_state) && !self.client.is_broker && self.authentication.is_done()
                {
                    self.client.is_broker = (self.context.may_replicate)(&self.client);
                }
                if !self.waiting.is_empty() && !self.client.is_broker && !api.is_some_and(may_overlap) {
                    self.exclusive = true;
                    break;
                }
                if !any
                    && matches!(self.turn, Turn::Free)
                    && !self.client.is_broker
                    && self.pace.must_queue(now)
                {
                    self.turn = Turn::Queued;
                    break;
                }
                if api.is_some_and(|api| self.late.must_check(api, now)) {
                    self.may_be_late = true;
                    break;
                }
            }
            let frame = self.reader.next().unwrap_or_else(|error| {
                outcome = Err(error.into());
                None
            });
            let Some(frame) = frame else {
                self.has_more = false;
                break;
            };
            any = true;
            if is_large(&frame, || (self.context.may_replicate)(&self.client)) {
                self.large = Some(frame);
                // It has taken time to find that out.
                ended = Some(Instant::now());
                break;
            }
            let asked = Asked::of(&frame);
            let answer = self.dispatch_timed(frame);
            outcome = self.take(answer, asked);
            let now = *ended.insert(Instant::now());
            is_long = began.is_some_and(|began| now.duration_since(began) >= TURN_MAX);
        }
        if let Some((began, ended)) = began.zip(ended) {
            self.pace.note_turn(began, ended);
        }
        self.turn = match std::mem::replace(&mut self.turn, Turn::Free) {
            Turn::Granted(place) => Turn::Over(place),
            Turn::Free if is_long => Turn::Over(Place::default()),
            other => other,
        };
        outcome.map(|()| any)
    }

    /// Moves all answers that are ready to the outbox, so that one write sends them together.
    async fn take_ready(&mut self, now: Instant) {
        while !self.waiting.is_empty() {
            let ready = std::future::poll_fn(|task| match self.waiting.poll_next_unpin(task) {
                std::task::Poll::Ready(response) => std::task::Poll::Ready(response),
                std::task::Poll::Pending => std::task::Poll::Ready(None),
            })
            .await;
            let Some(arrived) = ready else { return };
            self.push(arrived, Some(now));
        }
        self.exclusive = false;
    }
}
