//! Finds the active controller and sends it commands. All code that changes metadata uses this.

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU32, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_metadata::decide::check_size;
use ottla_proto::controller as proto;
use ottla_proto::controller::controller_client::ControllerClient as GrpcClient;
use ottla_proto::transport::Dial;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::Channel;

use super::channel::{MESSAGE_BYTES_MAX, connect};
use crate::log_limit::LogLimit;
use crate::simulation::simulator;
use crate::{Decided, Question, SubmitError};

/// Kafka's NOT_CONTROLLER.
const NOT_CONTROLLER: i32 = 41;
/// Pause before the next controller is tried when none answered as the leader.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The pause grows to this while there is no leader.
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(250);
/// One call may take this long; the leader commits within it or is not one any more.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Rounded to 10 ms for messages: the time that is left of a limit has nanoseconds.
fn rounded(duration: Duration) -> Duration {
    let near = duration + Duration::from_millis(5);
    Duration::new(near.as_secs(), near.subsec_millis() / 10 * 10_000_000)
}

/// Why a command got no answer from a leader.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LinkError {
    /// Nobody led, or nobody could be reached, for as long as the caller would wait. The command may have taken effect.
    #[error("the active controller did not respond within {limit:?}: {1}", limit = rounded(*.0))]
    Unavailable(Duration, String),
    /// A controller refused the call itself.
    #[error("the controller refused the request: {0}")]
    Refused(String),
}

/// A handle on the metadata quorum. Clones share the channels and the knowledge of who leads.
#[derive(Clone)]
pub struct ControllerClient {
    shared: Arc<Shared>,
}

struct Shared {
    voters: Vec<String>,
    dial: Dial,
    leader_id: AtomicI32,
    /// Endpoint of the controller that is believed to lead.
    leader: watch::Sender<Option<String>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Controllers that we know from the metadata, but not from the properties.
    learned: Vec<String>,
    channels: HashMap<String, Channel>,
    next: usize,
}

impl ControllerClient {
    /// How long a broker tries a command of its own, for which no client has set a timeout.
    pub const PATIENCE: Duration = Duration::from_secs(30);

    /// `voters` are the controllers' gRPC endpoints, `host:port`; at least one.
    pub fn new(voters: Vec<String>) -> Self {
        Self::dialled(voters, Dial::default())
    }

    /// As [`Self::new`], with channels that `dial` opens.
    pub fn dialled(voters: Vec<String>, dial: Dial) -> Self {
        let (leader_id, leader) = (AtomicI32::new(-1), watch::Sender::default());
        Self { shared: Arc::new(Shared { voters, dial, leader_id, leader, state: Mutex::default() }) }
    }

    /// A channel to any node.
    pub fn channel(&self, endpoint: &str) -> Result<Channel, tonic::transport::Error> {
        connect(&self.shared.dial, endpoint)
    }

    /// Decides and commits one command on the leader. Commands that are not idempotent by themselves carry an id, so
    /// that a retry after a lost answer does nothing twice. It gives up after `patience`.
    pub async fn submit<R>(
        &self,
        question: impl Into<Question<R>>,
        patience: Duration,
    ) -> Result<Decided<R>, SubmitError> {
        self.submit_and_observe(question, patience, |_, _, _| {}).await
    }

    /// As [`Self::submit`], and shows the command together with the controller's reply to `observe`, if there is one. The
    /// third argument says that an attempt whose answer was lost may have taken effect. For the audit log.
    pub async fn submit_and_observe<R>(
        &self,
        question: impl Into<Question<R>>,
        patience: Duration,
        observe: impl FnOnce(&proto::command::Command, Option<&proto::CommandReply>, bool),
    ) -> Result<Decided<R>, SubmitError> {
        let (command, read) = question.into().split();
        check_size(&command).map_err(|refusal| SubmitError::Refused(refusal.code, refusal.message))?;
        let (reply, is_retried) = self.send(&command, patience).await;
        observe(
            &command,
            reply.as_ref().ok(),
            is_retried || matches!(reply, Err(LinkError::Unavailable(..))),
        );
        read(reply?)
    }

    /// Also returns whether it took more than one attempt.
    async fn send(
        &self,
        command: &proto::command::Command,
        patience: Duration,
    ) -> (Result<proto::CommandReply, LinkError>, bool) {
        if let Some(simulator) = simulator() {
            return (simulator.submit(command.clone(), patience).await, true);
        }
        let command_id = bytes::Bytes::copy_from_slice(uuid::Uuid::new_v4().as_bytes());
        let attempts = AtomicU32::new(0);
        let mut reply = self
            .on_leader(patience, CALL_TIMEOUT, |mut client| {
                attempts.fetch_add(1, Ordering::Relaxed);
                let command =
                    proto::Command { command_id: command_id.clone(), command: Some(command.clone()) };
                async move { client.submit(command).await.map(tonic::Response::into_inner) }
            })
            .await;
        let is_retried = attempts.into_inner() > 1;
        if is_retried && let Ok(reply) = &mut reply {
            forget_unchanged(reply);
        }
        (reply, is_retried)
    }

    /// Registers this broker; the reply's failure is the caller's to judge.
    pub async fn register(
        &self,
        request: proto::RegisterBrokerRequest,
        patience: Duration,
    ) -> Result<proto::RegisterBrokerReply, LinkError> {
        self.on_leader(patience, CALL_TIMEOUT, |mut client| {
            let request = request.clone();
            async move { client.register_broker(request).await.map(tonic::Response::into_inner) }
        })
        .await
    }

    /// Changes who votes or who leads; the reply's failure is the caller's to judge. The leader answers when it is done.
    pub async fn change_quorum(
        &self,
        request: proto::ChangeQuorumRequest,
        patience: Duration,
    ) -> Result<proto::ChangeQuorumReply, LinkError> {
        self.on_leader(patience, patience + CALL_TIMEOUT, |mut client| {
            let request = request.clone();
            async move { client.change_quorum(request).await.map(tonic::Response::into_inner) }
        })
        .await
    }

    /// The quorum's state as its leader sees it.
    pub async fn describe_quorum(&self) -> Result<proto::DescribeQuorumReply, LinkError> {
        let mut last = String::from("no controller is configured");
        let mut is_redirected = false;
        for _ in 0..=self.known() {
            let endpoint = self.endpoint();
            match self.grpc(&endpoint).describe_quorum(proto::DescribeQuorumRequest {}).await {
                Ok(reply) => {
                    let reply = reply.into_inner();
                    let leads = reply.voters.iter().find(|voter| voter.node_id == reply.leader_id);
                    // Only the leader hears of the others.
                    if let Some(leader) = leads
                        && leader.endpoint != endpoint
                        && !std::mem::replace(&mut is_redirected, true)
                    {
                        self.note_leader(&leader.endpoint);
                        continue;
                    }
                    if reply.leader_id >= 0 {
                        return Ok(reply);
                    }
                    last = format!("{endpoint} does not know which controller is the leader");
                }
                Err(status) => last = format!("{endpoint}: {}", status.message()),
            }
            self.forget(&endpoint);
        }
        Err(LinkError::Unavailable(Duration::ZERO, last))
    }

    /// Asks controllers which cluster they belong to. None: one of them belongs to `own`, or none has answered in time. Otherwise who
    /// belongs to another one, and to which.
    pub async fn other_cluster(
        &self,
        own: &str,
        endpoints: Vec<String>,
        patience: Duration,
    ) -> Option<(String, String)> {
        let ask = |endpoint: String| async move {
            let reply = self.grpc(&endpoint).identify(proto::IdentifyRequest {}).await;
            (endpoint, reply.map(|reply| reply.into_inner().cluster_id).unwrap_or_default())
        };
        let mut asked: FuturesUnordered<_> = endpoints.into_iter().map(ask).collect();
        let deadline = tokio::time::Instant::now() + patience;
        let mut other = None;
        while let Ok(Some((endpoint, cluster))) = tokio::time::timeout_at(deadline, asked.next()).await {
            if cluster == own {
                return None;
            }
            if !cluster.is_empty() {
                other = Some((endpoint, cluster));
            }
        }
        other
    }

    /// A client of the controller that is believed to lead, or of the next one in turn.
    pub fn leader(&self) -> (String, GrpcClient<Channel>) {
        let endpoint = self.endpoint();
        let client = self.grpc(&endpoint);
        (endpoint, client)
    }

    /// Endpoint of the controller that is believed to lead, as it changes.
    pub fn watch_leader(&self) -> watch::Receiver<Option<String>> {
        self.shared.leader.subscribe()
    }

    /// A client of any controller, a different one at each call.
    pub fn any(&self) -> (String, GrpcClient<Channel>) {
        let endpoint = self.next_in_turn();
        let client = self.grpc(&endpoint);
        (endpoint, client)
    }

    /// Node id of the controller that leads, as far as the metadata stream told; -1: not known.
    pub fn leader_id(&self) -> i32 {
        self.shared.leader_id.load(Ordering::Relaxed)
    }

    /// Takes note of the leader's node id.
    pub fn note_leader_id(&self, id: i32) {
        self.shared.leader_id.store(id, Ordering::Relaxed);
    }

    /// Takes note of who leads; an empty endpoint is no news.
    pub fn note_leader(&self, endpoint: &str) {
        if !endpoint.is_empty() {
            self.shared.leader.send_if_modified(|leader| {
                let is_news = leader.as_deref() != Some(endpoint);
                *leader = Some(endpoint.to_owned());
                is_news
            });
        }
    }

    /// The controller at `endpoint` does not lead, or is not responding.
    pub fn forget(&self, endpoint: &str) {
        self.shared.leader.send_if_modified(|leader| {
            let is_it = leader.as_deref() == Some(endpoint);
            if is_it {
                *leader = None;
            }
            is_it
        });
    }

    async fn on_leader<Reply, Call, Sent>(
        &self,
        patience: Duration,
        call_timeout: Duration,
        call: Call,
    ) -> Result<Reply, LinkError>
    where
        Reply: HasFailure,
        Call: Fn(GrpcClient<Channel>) -> Sent,
        Sent: Future<Output = Result<Reply, tonic::Status>>,
    {
        let started = tokio::time::Instant::now();
        let mut pause = RETRY_PAUSE;
        let mut last;
        loop {
            let (endpoint, client) = self.leader();
            match tokio::time::timeout(call_timeout, call(client)).await {
                Ok(Ok(reply)) => match reply.failure() {
                    Some(failure) if failure.error_code == NOT_CONTROLLER => {
                        last = format!("{endpoint} is not the leader");
                        self.forget(&endpoint);
                        self.note_leader(&failure.leader_endpoint);
                    }
                    _ => {
                        self.note_leader(&endpoint);
                        return Ok(reply);
                    }
                },
                // The request or its reply is too large for a message, and would be so again.
                Ok(Err(status)) if status.code() == tonic::Code::OutOfRange => {
                    return Err(LinkError::Refused(format!("{endpoint}: {}", status.message())));
                }
                Ok(Err(status)) => {
                    last = format!("{endpoint}: {}", status.message());
                    self.forget(&endpoint);
                    if matches!(status.code(), tonic::Code::InvalidArgument | tonic::Code::PermissionDenied) {
                        return Err(LinkError::Refused(last));
                    }
                }
                Err(_) => {
                    last = format!("{endpoint}: no response within {:?}", rounded(call_timeout));
                    self.forget(&endpoint);
                }
            }
            if started.elapsed() + pause > patience {
                return Err(LinkError::Unavailable(patience, last));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    fn endpoint(&self) -> String {
        if let Some(leader) = &*self.shared.leader.borrow() {
            return leader.clone();
        }
        self.next_in_turn()
    }

    /// How many controllers are known.
    fn known(&self) -> usize {
        self.shared.voters.len() + self.shared.state.lock().learned.len()
    }

    fn next_in_turn(&self) -> String {
        let mut state = self.shared.state.lock();
        state.next += 1;
        let at = state.next % (self.shared.voters.len() + state.learned.len());
        let mut known = self.shared.voters.iter().chain(&state.learned);
        known.nth(at).cloned().unwrap_or_default()
    }

    /// Takes note of where all controllers are; nothing told is no news.
    pub fn note_controllers(&self, endpoints: Vec<String>) {
        if endpoints.is_empty() {
            return;
        }
        let mut state = self.shared.state.lock();
        let is_used =
            |endpoint: &String| endpoints.contains(endpoint) || self.shared.voters.contains(endpoint);
        state.channels.retain(|endpoint, _| is_used(endpoint));
        state.learned =
            endpoints.into_iter().filter(|endpoint| !self.shared.voters.contains(endpoint)).collect();
    }

    fn grpc(&self, endpoint: &str) -> GrpcClient<Channel> {
        let mut state = self.shared.state.lock();
        if !state.channels.contains_key(endpoint) {
            match connect(&self.shared.dial, endpoint) {
                Ok(channel) => {
                    state.channels.insert(endpoint.to_owned(), channel);
                }
                Err(error) => {
                    static INVALID: LogLimit = LogLimit::of_troubles();
                    if let Some(left_out) = INVALID.line(&endpoint) {
                        tracing::warn!(endpoint, %error, left_out, "not a valid controller address");
                    }
                }
            }
        }
        // An endpoint that cannot even be parsed falls back to one that could.
        let channel = state.channels.get(endpoint).cloned();
        drop(state);
        let channel = channel
            .unwrap_or_else(|| tonic::transport::Endpoint::from_static("http://127.0.0.1:1").connect_lazy());
        GrpcClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

/// What was so already when a command came again may have become so by its first attempt, whose answer was lost.
fn forget_unchanged(reply: &mut proto::CommandReply) {
    use proto::command_reply::Reply;
    reply.unchanged = false;
    match &mut reply.reply {
        Some(Reply::AlterConfigs(reply)) => reply.resources.iter_mut().for_each(|one| one.unchanged = false),
        Some(Reply::AlterClientQuotas(reply)) => {
            reply.entries.iter_mut().for_each(|one| one.unchanged = false);
        }
        Some(Reply::CreateAcls(reply)) => reply.acls.iter_mut().for_each(|one| one.unchanged = false),
        Some(Reply::AlterScramCredentials(reply)) => {
            reply.users.iter_mut().for_each(|one| one.unchanged = false);
        }
        _ => {}
    }
}

/// Replies that say when they do not come from the leader.
trait HasFailure {
    fn failure(&self) -> Option<&proto::Failure>;
}

impl HasFailure for proto::CommandReply {
    fn failure(&self) -> Option<&proto::Failure> {
        self.failure.as_ref()
    }
}

impl HasFailure for proto::RegisterBrokerReply {
    fn failure(&self) -> Option<&proto::Failure> {
        self.failure.as_ref()
    }
}

impl HasFailure for proto::ChangeQuorumReply {
    fn failure(&self) -> Option<&proto::Failure> {
        self.failure.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_round_times() {
        let error =
            LinkError::Unavailable(Duration::from_nanos(59_999_999_766), "h:1 is not the leader".to_owned());
        assert_eq!(
            error.to_string(),
            "the active controller did not respond within 60s: h:1 is not the leader"
        );
    }

    #[tokio::test]
    async fn what_is_too_large_is_not_sent_or_not_sent_again() {
        let client = ControllerClient::new(vec!["127.0.0.1:1".to_owned()]);
        let topics = vec![proto::TopicName::default(); ottla_metadata::decide::RESOURCES_MAX + 1];
        let outcome = client.submit(proto::DeleteTopics { topics }, Duration::ZERO).await;
        assert!(matches!(outcome, Err(SubmitError::Refused(..))), "{outcome:?}");

        let attempts = AtomicU32::new(0);
        let call = |_: GrpcClient<Channel>| {
            attempts.fetch_add(1, Ordering::Relaxed);
            std::future::ready(Err::<proto::CommandReply, _>(tonic::Status::out_of_range("too large")))
        };
        let outcome = client.on_leader(Duration::from_secs(1), CALL_TIMEOUT, call).await;
        assert!(matches!(outcome, Err(LinkError::Refused(_))), "{outcome:?}");
        assert_eq!(attempts.into_inner(), 1);
    }
}
