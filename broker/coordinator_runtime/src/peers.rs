//! Asks other brokers, over connections that are kept while nobody needs them.

use std::collections::HashMap;
use std::time::Duration;

use ottla_link::log_limit::LogLimit;
use ottla_partitions::ReplicaManager;
use ottla_partitions::replication::peer::{Peer, PeerError};
use ottla_wire::between_brokers::BrokerRequest;
use ottla_wire::decode::{Decoded, Decoder};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::Request;
use parking_lot::Mutex;

/// Connections to one broker that are kept.
const IDLE_CONNECTIONS_MAX: usize = 32;

/// Why a broker did not answer.
#[derive(Debug, thiserror::Error)]
pub enum PeersError {
    /// It is not part of the cluster, or has no address that brokers use.
    #[error("broker {0} cannot be reached")]
    NoAddress(i32),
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
            Self::Connect(_) | Self::Peer(_) => ErrorCode::NetworkException,
        }
    }
}

/// See the module.
pub struct Peers {
    /// What the connections are called in the logs and metrics of other brokers.
    client_id: &'static str,
    /// How long a broker may take to answer.
    timeout: Duration,
    idle: Mutex<HashMap<i32, Vec<Peer>>>,
}

impl Peers {
    /// No connection yet.
    pub fn new(client_id: &'static str, timeout: Duration) -> Self {
        Self { client_id, timeout, idle: Mutex::default() }
    }

    /// Sends a request in the newest version, which brokers of one cluster speak. The request may arrive twice, because the other end may
    /// have closed an idle connection.
    pub async fn ask<R: Request>(
        &self,
        replicas: &ReplicaManager,
        broker: i32,
        request: &R,
    ) -> Result<R::Response, PeersError> {
        let version = *R::KEY.versions().end();
        if let Some(mut peer) = self.take(broker)
            && let Ok(answer) = peer.call(request, version).await
        {
            self.keep(broker, peer);
            return Ok(answer);
        }
        let mut peer = self.connect(replicas, broker).await?;
        let answer = peer.call(request, version).await.inspect_err(|error| self.log(broker, error))?;
        self.keep(broker, peer);
        Ok(answer)
    }

    /// Sends a request that only Ottla's brokers know. It arrives at most once.
    pub async fn ask_once<T>(
        &self,
        replicas: &ReplicaManager,
        broker: i32,
        request: &impl BrokerRequest,
        read: impl FnOnce(&mut Decoder) -> Decoded<T>,
    ) -> Result<T, PeersError> {
        let mut peer = match self.take(broker) {
            Some(peer) => peer,
            None => self.connect(replicas, broker).await?,
        };
        let answer = peer.call_broker(request, read).await.inspect_err(|error| self.log(broker, error))?;
        self.keep(broker, peer);
        Ok(answer)
    }

    fn take(&self, broker: i32) -> Option<Peer> {
        let next = || self.idle.lock().get_mut(&broker).and_then(Vec::pop);
        std::iter::from_fn(next).find_map(|mut peer| peer.is_open().then_some(peer))
    }

    async fn connect(&self, replicas: &ReplicaManager, broker: i32) -> Result<Peer, PeersError> {
        let (host, port) = replicas.broker_endpoint(broker).ok_or(PeersError::NoAddress(broker))?;
        let security = &replicas.shared().options.peer_security;
        let connected = Peer::connect(&host, port, self.client_id, self.timeout, security).await;
        connected.inspect_err(|error| self.log(broker, error)).map_err(PeersError::Connect)
    }

    fn keep(&self, broker: i32, peer: Peer) {
        let mut idle = self.idle.lock();
        let kept = idle.entry(broker).or_default();
        if kept.len() < IDLE_CONNECTIONS_MAX {
            kept.push(peer);
        }
    }

    /// Every request of a client can meet the same trouble as long as it lasts.
    fn log(&self, broker: i32, error: &PeerError) {
        static UNREACHABLE: LogLimit = LogLimit::of_troubles();
        if let Some(left_out) = UNREACHABLE.line(&(self.client_id, broker)) {
            tracing::warn!(client_id = self.client_id, broker, %error, left_out, "a request to another broker failed");
        }
    }
}
