//! Calls the other controllers: channels, envelopes, and openraft's network on top of them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use ottla_proto::controller::controller_client::ControllerClient;
use ottla_proto::raft::raft_client::RaftClient;
use ottla_proto::raft::{Envelope, HelloReply, HelloRequest, SnapshotPart};
use ottla_proto::transport::Dial;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

use crate::codec;
use crate::identity::Identity;
use crate::types::{Membership, Node, RaftId, Snapshot, SnapshotMeta, TypeConfig, Vote};

/// Largest message between controllers. An entry is smaller, and a backlog is sent in several requests.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Largest snapshot that is taken in.
pub(crate) const SNAPSHOT_BYTES_MAX: usize = 1 << 30;
/// A snapshot is sent in parts of this size.
const SNAPSHOT_PART_BYTES: usize = 256 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection that is silent for so long is asked whether it lives; a stale one would make a follower look dead.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// For calls that openraft gives no time.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// For entries. openraft gives them one heartbeat interval, in which a large one does not get through a slow network: it would be sent
/// again for ever. Nothing else waits for them, and a broken connection ends the call at once.
const ENTRIES_TIMEOUT: Duration = Duration::from_secs(10);

/// Why an address cannot be dialled at all.
pub(crate) type AddressError = tonic::transport::Error;

/// A channel to `host:port` that connects when used, and again when broken; the name is resolved each time.
pub fn channel(dial: &Dial, address: &str) -> Result<Channel, AddressError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(8 << 20)
        .initial_connection_window_size(32 << 20);
    Ok(dial.channel(&endpoint))
}

/// A client of the Raft service at an address.
pub(crate) fn raft_client(dial: &Dial, address: &str) -> Result<RaftClient<Channel>, AddressError> {
    Ok(RaftClient::new(channel(dial, address)?)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX))
}

/// Whether an address refuses connections, which shows that its process has ended. No answer within the patience shows nothing.
pub(crate) async fn refuses(address: &str, patience: Duration) -> bool {
    let dialled = tokio::time::timeout(patience, tokio::net::TcpStream::connect(address)).await;
    matches!(dialled, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Makes connections to peers.
#[derive(Clone)]
pub(crate) struct Network {
    identity: Arc<Identity>,
    /// Configured addresses by node id: they win over what a membership remembers, so that a move is a change of
    /// configuration only.
    voters: Arc<BTreeMap<i32, String>>,
    /// One channel for each address, shared by everything but heartbeats.
    channels: Arc<Mutex<BTreeMap<String, RaftClient<Channel>>>>,
    /// Where the members are by the newest membership: a member may move.
    members: Arc<Mutex<BTreeMap<RaftId, String>>>,
    silent: Arc<Mutex<Silent>>,
    dial: Dial,
}

/// A controller counts as silent when all calls have failed for this long. On a busy machine, single calls time out all the time.
const SILENCE_MIN: Duration = Duration::from_secs(1);

/// The controllers whose last call failed. So the log has one line when a node disappears and one when it is back. Otherwise,
/// heartbeats would repeat the line ten times per second while the node is down.
#[derive(Default)]
struct Silent(BTreeMap<RaftId, Silence>);

struct Silence {
    since: Instant,
    is_logged: bool,
}

impl Silent {
    /// Takes note of how a call went; returns whether that is news.
    fn learn(&mut self, peer: RaftId, answered: bool, now: Instant) -> bool {
        if answered {
            return self.0.remove(&peer).is_some_and(|silence| silence.is_logged);
        }
        let silence = self.0.entry(peer).or_insert(Silence { since: now, is_logged: false });
        let is_news = !silence.is_logged && now.duration_since(silence.since) >= SILENCE_MIN;
        silence.is_logged |= is_news;
        is_news
    }
}

impl Network {
    pub(crate) fn new(identity: Arc<Identity>, voters: Arc<BTreeMap<i32, String>>, dial: Dial) -> Self {
        let (channels, members, silent) = Default::default();
        Self { identity, voters, channels, members, silent, dial }
    }

    /// Takes note of where the members are, and forgets channels to where nobody is any more.
    pub(crate) fn learn(&self, membership: &Membership) {
        let members: BTreeMap<RaftId, String> =
            membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect();
        let mut known = self.members.lock();
        if *known == members {
            return;
        }
        let is_used = |address: &String| {
            members.values().any(|used| used == address) || self.voters.values().any(|used| used == address)
        };
        self.channels.lock().retain(|address, _| is_used(address));
        self.silent.lock().0.retain(|peer, _| members.contains_key(peer));
        *known = members;
    }

    /// Where a member is.
    pub(crate) fn address(&self, membership: &Membership, id: RaftId) -> Option<String> {
        let told = membership.get_node(&id).map(|node| node.addr.clone());
        self.voters.get(&id.node_id).cloned().or(told)
    }

    /// Who answers at an address; `None`: nobody does, or it is of another cluster.
    pub(crate) async fn identify(&self, address: &str) -> Option<RaftId> {
        RaftId::from_bytes(&self.hello(address).await?.raft_id)
    }

    /// What the controller at an address says of itself; `None`: likewise.
    pub(crate) async fn hello(&self, address: &str) -> Option<HelloReply> {
        let mut client = self.client(address).ok()?;
        let own = self.identity.raft_id();
        let mut request = Request::new(HelloRequest {
            node_id: own.node_id,
            cluster_id: self.identity.cluster_id(),
            raft_id: own.to_bytes(),
        });
        request.set_timeout(CALL_TIMEOUT);
        client.hello(request).await.ok().map(Response::into_inner)
    }

    /// A client of the service that brokers use, at an address.
    pub(crate) fn controller_client(&self, address: &str) -> Result<ControllerClient<Channel>, AddressError> {
        Ok(ControllerClient::new(channel(&self.dial, address)?))
    }

    /// A client of the Raft service at an address.
    pub(crate) fn client(&self, address: &str) -> Result<RaftClient<Channel>, AddressError> {
        let mut channels = self.channels.lock();
        if let Some(client) = channels.get(address) {
            return Ok(client.clone());
        }
        let client = raft_client(&self.dial, address)?;
        channels.insert(address.to_owned(), client.clone());
        Ok(client)
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: RaftId, node: &Node) -> Connection {
        Connection { network: self.clone(), target, address: node.addr.clone() }
    }

    /// With a channel of its own: a heartbeat behind a large entry would come too late, and the followers would elect another leader.
    async fn new_heartbeat_client(&mut self, target: RaftId, node: &Node) -> Connection {
        let network = Self { channels: Arc::default(), ..self.clone() };
        Connection { network, target, address: node.addr.clone() }
    }
}

/// The way to one peer.
pub(crate) struct Connection {
    network: Network,
    target: RaftId,
    /// Where it was when it became a member.
    address: String,
}

/// Nobody is there: openraft backs off. Everything else is tried again at once.
fn rpc_error(status: &Status) -> RPCError<TypeConfig> {
    match status.code() {
        Code::Unavailable | Code::FailedPrecondition | Code::Unimplemented | Code::PermissionDenied => {
            RPCError::Unreachable(Unreachable::new(&io::Error::other(status.message().to_owned())))
        }
        _ => RPCError::Network(NetworkError::new(&io::Error::other(status.message().to_owned()))),
    }
}

fn unreachable(error: &(impl std::error::Error + 'static)) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

fn streaming(error: RPCError<TypeConfig>) -> StreamingError<TypeConfig> {
    match error {
        RPCError::Unreachable(error) => StreamingError::Unreachable(error),
        error => StreamingError::Network(NetworkError::new(&error)),
    }
}

fn append_timeout(request: &AppendEntriesRequest<TypeConfig>, option: &RPCOption) -> Duration {
    if request.entries.is_empty() { option.hard_ttl() } else { ENTRIES_TIMEOUT }
}

enum Call {
    Append,
    Vote,
    PreVote,
    Transfer,
}

impl Connection {
    fn client(&self) -> Result<RaftClient<Channel>, RPCError<TypeConfig>> {
        let configured = self.network.voters.get(&self.target.node_id).cloned();
        let address = configured.or_else(|| self.network.members.lock().get(&self.target).cloned());
        self.network
            .client(&address.unwrap_or_else(|| self.address.clone()))
            .map_err(|error| unreachable(&error))
    }

    /// Says in the log what is new about the peer.
    fn announce<T>(&self, answer: &Result<T, Status>) {
        if !self.network.silent.lock().learn(self.target, answer.is_ok(), Instant::now()) {
            return;
        }
        let controller = self.target.node_id;
        match answer {
            Ok(_) => tracing::info!(controller, "a controller responds again"),
            Err(status) => {
                tracing::warn!(controller, error = status.message(), "a controller does not respond");
            }
        }
    }

    fn envelope(&self, payload: Bytes) -> Envelope {
        let identity = &self.network.identity;
        Envelope {
            cluster_id: identity.cluster_id(),
            from: identity.raft_id().to_bytes(),
            to: self.target.to_bytes(),
            payload,
        }
    }

    async fn call<T: DeserializeOwned>(
        &self,
        call: Call,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<T, RPCError<TypeConfig>> {
        let mut client = self.client()?;
        let mut request = Request::new(self.envelope(payload));
        request.set_timeout(timeout);
        let answer = match call {
            Call::Append => client.append_entries(request).await,
            Call::Vote => client.vote(request).await,
            Call::PreVote => client.pre_vote(request).await,
            Call::Transfer => client.transfer_leader(request).await,
        };
        self.announce(&answer);
        let answer = answer.map_err(|status| rpc_error(&status))?.into_inner();
        serde_json::from_slice(&answer.payload).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    async fn call_json<T: DeserializeOwned>(
        &self,
        call: Call,
        request: &impl Serialize,
        option: &RPCOption,
    ) -> Result<T, RPCError<TypeConfig>> {
        let payload = serde_json::to_vec(request).map_err(|error| unreachable(&error))?;
        self.call(call, payload.into(), option.hard_ttl()).await
    }
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let payload = codec::encode_append(&request).map_err(|error| unreachable(&error))?;
        self.call(Call::Append, payload, append_timeout(&request, &option)).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call_json(Call::Vote, &request, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call_json(Call::PreVote, &request, &option).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call_json(Call::Transfer, &request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = self.client().map_err(streaming)?;
        let payload = serde_json::to_vec(&SnapshotHead { vote, meta: snapshot.meta.clone() })
            .map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
        let head = SnapshotPart { head: Some(self.envelope(payload.into())), data: Bytes::new() };
        let body = snapshot.snapshot;
        let parts = (0..body.len()).step_by(SNAPSHOT_PART_BYTES).map(move |from| {
            let until = body.len().min(from + SNAPSHOT_PART_BYTES);
            SnapshotPart { head: None, data: body.slice(from..until) }
        });
        let mut request = Request::new(futures_util::stream::iter(std::iter::once(head).chain(parts)));
        request.set_timeout(option.hard_ttl());
        let answer = tokio::select! {
            answer = client.install_snapshot(request) => answer,
            closed = cancel => return Err(StreamingError::Closed(closed)),
        };
        let answer = answer.map_err(|status| streaming(rpc_error(&status)))?.into_inner();
        serde_json::from_slice(&answer.payload)
            .map_err(|error| StreamingError::Network(NetworkError::new(&error)))
    }
}

/// What stands before a snapshot's bytes.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct SnapshotHead {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Entry, LogId};

    #[test]
    fn entries_have_longer_than_a_heartbeat() {
        let id = RaftId { node_id: 1, incarnation: 7 };
        let option = RPCOption::new(Duration::from_millis(100));
        let timeout = |entries: Vec<Entry>| {
            let vote = Vote::new(1, id);
            let request = AppendEntriesRequest { vote, prev_log_id: None, leader_commit: None, entries };
            append_timeout(&request, &option)
        };
        assert_eq!(timeout(Vec::new()), Duration::from_millis(100));
        let leader = openraft::impls::leader_id_std::LeaderId { term: 1, voted_for: id };
        let log_id = LogId::new(openraft::vote::RaftLeaderId::to_committed(&leader), 1);
        let entry = Entry { log_id, payload: openraft::EntryPayload::Blank };
        assert_eq!(timeout(vec![entry]), ENTRIES_TIMEOUT);
    }

    #[test]
    fn silence_is_news_once_and_so_is_its_end() {
        let mut silent = Silent::default();
        let (one, two) = (RaftId { node_id: 1, incarnation: 7 }, RaftId { node_id: 2, incarnation: 7 });
        let begun = Instant::now();
        let mut learn = |peer, answered, ms| silent.learn(peer, answered, begun + Duration::from_millis(ms));
        assert!(!learn(one, true, 0), "a peer that was never silent is not back");
        assert!(!learn(one, false, 100) && !learn(one, true, 200), "a single call says nothing");
        assert!(!learn(one, false, 1_000) && !learn(one, false, 1_900));
        assert!(learn(one, false, 2_000) && !learn(one, false, 2_100));
        assert!(!learn(two, false, 2_100) && learn(two, false, 3_200));
        assert!(learn(one, true, 4_000) && !learn(one, true, 4_100));
    }
}
