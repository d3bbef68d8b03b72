//! Asks other brokers, over connections that are kept while nobody needs them.
//!
//! Each purpose has its own [`Peers`], so that one kind of request does not wait for another. A broker must not need the same kind of
//! request to answer one: two brokers could then wait for each other until the timeout.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_link::log_limit::LogLimit;
use ottla_metadata::image::BrokerId;
use ottla_partitions::ReplicaManager;
use ottla_partitions::replication::peer::{Peer, PeerError};
use ottla_security::asker::{Asker, user_share};
use ottla_security::turns::{Taken, Turns};
use ottla_wire::between_brokers::BrokerRequest;
use ottla_wire::decode::{Decoded, Decoder};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::Request;
use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Connections to one broker. Each needs a local port, and all purposes share those. With 10 ms for an answer, these carry 50,000
/// requests per second.
const CONNECTIONS_MAX: usize = 512;
/// Connections to one broker that are being opened. Hundreds at once would overflow its listen backlog (50 by default), or time out behind
/// each other's handshakes and begin again, and no other connection to that broker would get through meanwhile.
const OPENING_MAX: usize = 8;
/// Connections to one broker that are kept however long they are idle.
const IDLE_CONNECTIONS_KEPT: usize = 32;
/// The others are kept for so long. A closed connection blocks its port for a minute, so bursts must not open new ones each time.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);

/// Why a broker did not answer.
#[derive(Debug, thiserror::Error)]
pub enum PeersError {
    /// It is not part of the cluster, or has no address that brokers use.
    #[error("broker {0} cannot be reached")]
    NoAddress(i32),
    /// No connection became free in time, so the request was not sent.
    #[error("all connections to broker {0} are in use")]
    Busy(i32),
    /// There is no connection, so the request was not sent.
    #[error(transparent)]
    Connect(PeerError),
    /// The connection failed. The broker may have carried the request out.
    #[error(transparent)]
    Peer(#[from] PeerError),
}

impl PeersError {
    /// Whether the request has certainly not arrived.
    pub fn is_unsent(&self) -> bool {
        !matches!(self, Self::Peer(_))
    }

    /// The error for the client that needs the answer.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NoAddress(_) => ErrorCode::CoordinatorNotAvailable,
            Self::Busy(_) | Self::Connect(_) | Self::Peer(_) => ErrorCode::NetworkException,
        }
    }
}

type ByBroker<T> = Mutex<HashMap<i32, Arc<T>>>;

/// See the module.
pub struct Peers {
    /// What the connections are called in the logs and metrics of other brokers.
    client_id: &'static str,
    /// How long a broker may take to answer, and how long a request waits for a connection.
    timeout: Duration,
    /// A turn for each connection in use.
    places: ByBroker<Turns>,
    /// A permit for each connection that is being opened.
    openings: ByBroker<Semaphore>,
    /// By broker, each with the time of its last use; the oldest first.
    idle: Mutex<HashMap<i32, VecDeque<(Peer, Instant)>>>,
}

impl Peers {
    /// No connection yet.
    pub fn new(client_id: &'static str, timeout: Duration) -> Self {
        Self {
            client_id,
            timeout,
            places: Mutex::default(),
            openings: Mutex::default(),
            idle: Mutex::default(),
        }
    }

    /// Sends a request in the newest version, which brokers of one cluster speak. The request may arrive twice, because the other end may
    /// have closed an idle connection.
    pub async fn ask<R: Request>(
        &self,
        replicas: &ReplicaManager,
        broker: i32,
        request: &R,
    ) -> Result<R::Response, PeersError> {
        self.ask_for(None, replicas, broker, request).await
    }

    /// The same for a client, whose user leaves a quarter of the connections to others. `None`: the broker asks for itself.
    pub async fn ask_for<R: Request>(
        &self,
        client: Option<&Asker>,
        replicas: &ReplicaManager,
        broker: i32,
        request: &R,
    ) -> Result<R::Response, PeersError> {
        let _place = self.place(client, broker).await?;
        let version = *R::KEY.versions().end();
        if let Some(mut peer) = self.take(replicas, broker)
            && let Ok(answer) =
                peer.call(request, version).await.inspect_err(|error| self.close_older(broker, error))
        {
            self.keep(broker, peer);
            return Ok(answer);
        }
        let mut peer = self.connect(replicas, broker).await?;
        let answer = peer.call(request, version).await.inspect_err(|error| self.log(broker, error))?;
        self.keep(broker, peer);
        Ok(answer)
    }

    /// Sends a request that only Ottla's brokers know. It arrives at most once. `client` is as for [`Self::ask_for`].
    pub async fn ask_once<T>(
        &self,
        client: Option<&Asker>,
        replicas: &ReplicaManager,
        broker: i32,
        request: &impl BrokerRequest,
        read: impl FnOnce(&mut Decoder) -> Decoded<T>,
    ) -> Result<T, PeersError> {
        let _place = self.place(client, broker).await?;
        let mut peer = match self.take(replicas, broker) {
            Some(peer) => peer,
            None => self.connect(replicas, broker).await?,
        };
        let answer = peer.call_broker(request, read).await.inspect_err(|error| {
            self.close_older(broker, error);
            self.log(broker, error);
        })?;
        self.keep(broker, peer);
        Ok(answer)
    }

    /// Waits until a connection may be used. One is opened only if none is idle, so this limits the idle ones too.
    async fn place(
        &self,
        client: Option<&Asker>,
        broker: i32,
    ) -> Result<(Option<OwnedSemaphorePermit>, Taken), PeersError> {
        let new = || Arc::new(Turns::new(CONNECTIONS_MAX, user_share(CONNECTIONS_MAX)));
        let places = Arc::clone(self.places.lock().entry(broker).or_insert_with(new));
        let place = async {
            match client {
                Some(client) => places.take(client).await.map(|(first, turn)| (Some(first), turn)),
                None => places.next(&Asker::default()).await.map(|turn| (None, turn)),
            }
        };
        self.in_time(broker, place).await
    }

    async fn opening(&self, broker: i32) -> Result<OwnedSemaphorePermit, PeersError> {
        let new = || Arc::new(Semaphore::new(OPENING_MAX));
        let openings = Arc::clone(self.openings.lock().entry(broker).or_insert_with(new));
        self.in_time(broker, openings.acquire_owned()).await
    }

    async fn in_time<T>(
        &self,
        broker: i32,
        place: impl Future<Output = Result<T, AcquireError>>,
    ) -> Result<T, PeersError> {
        let place = tokio::time::timeout(self.timeout, place).await;
        let place = place.ok().and_then(Result::ok).ok_or(PeersError::Busy(broker));
        place.inspect_err(|error| self.log(broker, error))
    }

    fn take(&self, replicas: &ReplicaManager, broker: i32) -> Option<Peer> {
        let endpoint = replicas.broker_endpoint(BrokerId(broker));
        let next = || self.idle.lock().get_mut(&broker).and_then(VecDeque::pop_back);
        std::iter::from_fn(next)
            .find_map(|(mut peer, _)| (peer.is_to(endpoint.as_ref()) && peer.is_open()).then_some(peer))
    }

    /// After a timeout, closes the connections that were idle all that time. A proxy that has silently dropped one has probably dropped
    /// them all, and each would cost another timeout.
    fn close_older(&self, broker: i32, error: &PeerError) {
        if matches!(error, PeerError::Timeout { .. })
            && let Some(kept) = self.idle.lock().get_mut(&broker)
        {
            kept.retain(|(_, used_at)| used_at.elapsed() < self.timeout);
        }
    }

    fn take_used_since(&self, broker: i32, since: Instant) -> Option<Peer> {
        let mut idle = self.idle.lock();
        let kept =
            idle.get_mut(&broker).filter(|kept| kept.back().is_some_and(|(_, used_at)| *used_at > since))?;
        kept.pop_back().map(|(peer, _)| peer)
    }

    /// A connection that has answered another request while this one waited is as good as a new one.
    async fn connect(&self, replicas: &ReplicaManager, broker: i32) -> Result<Peer, PeersError> {
        let asked_at = Instant::now();
        let _opening = self.opening(broker).await?;
        let endpoint = replicas.broker_endpoint(BrokerId(broker));
        if let Some(peer) =
            self.take_used_since(broker, asked_at).filter(|peer| peer.is_to(endpoint.as_ref()))
        {
            return Ok(peer);
        }
        let (host, port) = endpoint.ok_or(PeersError::NoAddress(broker))?;
        self.forget_removed(replicas);
        let security = &replicas.shared().options.peer_security;
        let connected = Peer::connect(&host, port, self.client_id, self.timeout, security).await;
        connected.inspect_err(|error| self.log(broker, error)).map_err(PeersError::Connect)
    }

    /// Closes the idle connections to brokers that have left the cluster. Nobody would ever ask for them again. Each broker that replaces
    /// one needs a new connection, so it is enough to do this then.
    fn forget_removed(&self, replicas: &ReplicaManager) {
        let image = replicas.image();
        let is_registered = |broker: &i32| image.broker(BrokerId(*broker)).is_some();
        self.idle.lock().retain(|broker, _| is_registered(broker));
        self.places.lock().retain(|broker, _| is_registered(broker));
        self.openings.lock().retain(|broker, _| is_registered(broker));
    }

    fn keep(&self, broker: i32, peer: Peer) {
        let mut idle = self.idle.lock();
        let kept = idle.entry(broker).or_default();
        kept.push_back((peer, Instant::now()));
        while kept.len() > IDLE_CONNECTIONS_KEPT
            && kept.front().is_some_and(|(_, used_at)| used_at.elapsed() > IDLE_TIME_MAX)
        {
            kept.pop_front();
        }
    }

    /// Every request of a client can meet the same trouble as long as it lasts.
    fn log(&self, broker: i32, error: &impl std::fmt::Display) {
        static UNREACHABLE: LogLimit = LogLimit::of_troubles();
        if let Some(left_out) = UNREACHABLE.line(&(self.client_id, broker)) {
            tracing::warn!(client_id = self.client_id, broker, %error, left_out, "a request to another broker failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::between_brokers::ReadTierIndexes;
    use ottla_wire::messages::ListOffsetsRequest;

    use super::*;

    #[tokio::test]
    async fn a_request_opens_no_connection_beyond_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        let (replicas, _grant) = crate::test_replicas::led(directory.path());
        let (peers, request) = (Peers::new("test", Duration::from_millis(10)), ListOffsetsRequest::default());
        let mut in_use = Vec::new();
        for _ in 0..CONNECTIONS_MAX {
            in_use.push(peers.place(None, 98).await.unwrap());
        }
        assert!(matches!(peers.ask(&replicas, 98, &request).await, Err(PeersError::Busy(98))));
        // These brokers do not exist: a request that gets as far as their address had a place.
        assert!(matches!(peers.ask(&replicas, 99, &request).await, Err(PeersError::NoAddress(99))));
        drop(in_use.pop());
        assert!(matches!(peers.ask(&replicas, 98, &request).await, Err(PeersError::NoAddress(98))));
    }

    #[tokio::test]
    async fn only_a_few_connections_to_a_broker_are_opened_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let (replicas, _grant) = crate::test_replicas::led(directory.path());
        let (peers, request) = (Peers::new("test", Duration::from_millis(10)), ListOffsetsRequest::default());
        let mut opening = Vec::new();
        for _ in 0..OPENING_MAX {
            opening.push(peers.opening(98).await.unwrap());
        }
        assert!(matches!(peers.ask(&replicas, 98, &request).await, Err(PeersError::Busy(98))));
        assert!(matches!(peers.ask(&replicas, 99, &request).await, Err(PeersError::NoAddress(99))));
        drop(opening.pop());
        assert!(matches!(peers.ask(&replicas, 98, &request).await, Err(PeersError::NoAddress(98))));
    }

    #[tokio::test]
    async fn a_user_with_many_addresses_leaves_connections_to_others() {
        let (peers, eve) =
            (Peers::new("test", Duration::from_millis(10)), ottla_security::Principal::user("eve"));
        let askers: Vec<_> = (0..250).map(|host| Asker::new(&eve, [10, 0, 0, host].into())).collect();
        let mut in_use = Vec::new();
        for asker in askers.iter().cycle() {
            let Ok(place) = peers.place(Some(asker), 98).await else { break };
            in_use.push(place);
        }
        assert_eq!(in_use.len(), user_share(CONNECTIONS_MAX));
        let directory = tempfile::tempdir().unwrap();
        let (replicas, _grant) = crate::test_replicas::led(directory.path());
        let request = ReadTierIndexes { questions: bytes::Bytes::new() };
        let ask = |client| peers.ask_once(Some(client), &replicas, 98, &request, |_| Ok(()));
        let bob = Asker::named("bob");
        assert!(matches!(ask(&askers[0]).await, Err(PeersError::Busy(98))));
        assert!(matches!(ask(&bob).await, Err(PeersError::NoAddress(98))));
    }

    /// Gives broker 2 a new address, where connections are accepted and never answered.
    fn listen(replicas: &ReplicaManager) -> std::net::TcpListener {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        replicas.apply_image(&ottla_test_images::image(port, 1, 1, (5, 0), &[1, 2]), None);
        listener
    }

    #[tokio::test]
    async fn a_connection_to_the_former_address_of_a_broker_is_not_used() {
        let directory = tempfile::tempdir().unwrap();
        let (replicas, _grant) = crate::test_replicas::led(directory.path());
        let (peers, _former) = (Peers::new("test", Duration::from_secs(60)), listen(&replicas));
        peers.keep(2, peers.connect(&replicas, 2).await.unwrap());
        peers.keep(2, peers.take(&replicas, 2).unwrap());
        let _corrected = listen(&replicas);
        assert!(peers.take(&replicas, 2).is_none());
    }

    #[tokio::test]
    async fn silent_connections_cost_only_one_timeout() {
        let directory = tempfile::tempdir().unwrap();
        let (replicas, _grant) = crate::test_replicas::led(directory.path());
        let (peers, _listener) = (Peers::new("test", Duration::from_millis(200)), listen(&replicas));
        for _ in 0..3 {
            peers.keep(2, peers.connect(&replicas, 2).await.unwrap());
        }
        let request = ReadTierIndexes { questions: bytes::Bytes::new() };
        let answer = peers.ask_once(None, &replicas, 2, &request, |_| Ok(())).await;
        assert!(matches!(answer, Err(PeersError::Peer(PeerError::Timeout { .. }))), "{answer:?}");
        assert!(peers.take(&replicas, 2).is_none());
    }

    #[tokio::test]
    async fn connections_to_a_broker_that_has_left_the_cluster_are_closed() {
        let directory = tempfile::tempdir().unwrap();
        let (replicas, _grant) = crate::test_replicas::led(directory.path());
        let _listener = listen(&replicas);
        let peers = Peers::new("test", Duration::from_secs(60));
        for broker in [2, 98] {
            drop((peers.place(None, broker).await.unwrap(), peers.opening(broker).await.unwrap()));
            peers.keep(broker, peers.connect(&replicas, 2).await.unwrap());
        }
        peers.connect(&replicas, 2).await.unwrap();
        assert_eq!(peers.idle.lock().keys().collect::<Vec<_>>(), [&2]);
        assert_eq!((peers.places.lock().len(), peers.openings.lock().len()), (1, 1));
    }
}
