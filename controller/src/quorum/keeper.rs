//! Lets a controller join its quorum and stay in it. The disk decides how:
//!
//! | disk | what happens |
//! |---|---|
//! | empty, and the node is in `controller.quorum.voters` | all configured voters form a cluster together, or the node joins the existing one |
//! | empty, with only `controller.quorum.bootstrap.servers` | the node follows the quorum as an observer until somebody adds it |
//! | of a voter | the log lists the members |
//! | of a former voter | the node follows as an observer and has no vote until somebody adds it again |
//!
//! A cluster is formed only if every configured voter reports an empty disk, and only by the voter with the lowest node id, so
//! two clusters can never be formed at the same time. Each disk has its own incarnation: after it was wiped, it counts as another
//! member. A controller that does not hear from a leader asks the others. If it was removed while it was down, it learns that
//! from them and does not stand for election again and again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use ottla_proto::raft::{HelloReply, HelloRequest, JoinRequest, JoinRole};
use ottla_wire::error_code::ErrorCode;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Request, Status};

use super::{QuorumChanges, Role};
use crate::identity::{Identity, IdentityError};
use crate::network::{CALL_TIMEOUT, Network};
use crate::state_machine::Raft;
use crate::store::SledStore;
use crate::types::{Node, RaftId};

const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// A join waits until the log has been copied.
const JOIN_TIMEOUT: Duration = Duration::from_secs(35);
/// A member that hears of no leader for so long asks whether it is a member still. Far above an election.
const LEADERLESS_MAX: Duration = Duration::from_secs(3);
/// After a refusal the same is asked again this much later.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);

/// Where controllers are, as the properties say.
#[derive(Debug, Clone, Default)]
pub(crate) struct Places {
    /// `controller.quorum.voters`.
    pub(crate) voters: Arc<BTreeMap<i32, String>>,
    /// `controller.quorum.bootstrap.servers`.
    pub(crate) bootstrap_servers: Vec<String>,
    /// Where this one is.
    pub(crate) own_endpoint: String,
    /// `controller.quorum.auto.join.enable`.
    pub(crate) joins_by_itself: bool,
}

/// Keeps a controller in its quorum.
pub(crate) struct Keeper {
    pub(crate) identity: Arc<Identity>,
    pub(crate) places: Places,
    pub(crate) network: Network,
    pub(crate) raft: Raft,
    pub(crate) store: SledStore,
    pub(crate) changes: QuorumChanges,
    /// When the leader was last heard of. Who led last is known for ever; whether this node is still told is another matter.
    pub(crate) heard: Arc<Mutex<Instant>>,
    pub(crate) proposed_cluster_id: String,
    /// The cluster of this node's log directories, whose metadata are not here: no other is formed.
    pub(crate) disks_of: Option<String>,
    /// What a node waits for that is not part of a cluster yet.
    pub(crate) waits_for: Arc<Mutex<Option<String>>>,
}

/// What one run remembers.
#[derive(Default)]
struct Memory {
    /// Nothing is asked for before.
    not_before: Option<Instant>,
    /// What was said last: nothing is said twice in a row.
    said: String,
}

impl Memory {
    fn say(&mut self, text: String) {
        if self.said != text {
            tracing::info!("{text}");
            self.said = text;
        }
    }
}

enum Step {
    Settled,
    Again,
}

/// What the others answered.
#[derive(Default)]
struct Answers {
    /// Disks that are empty, by node.
    empty: BTreeMap<RaftId, Node>,
    /// Nodes without metadata whose log directories belong to a cluster, and to which.
    strangers: Vec<(i32, String)>,
    answered: usize,
    /// Where the leader is, and whether it knows us.
    leader: Option<(String, bool)>,
    /// Where somebody said that the leader is.
    hearsay: Option<String>,
    exists: bool,
}

impl Keeper {
    /// What has to be done before anybody is asked: a cluster of one is formed, or led again, at once.
    pub(crate) async fn begin(&self) -> Result<(), String> {
        let own = self.identity.raft_id();
        if self.store.is_used().map_err(|error| error.to_string())? {
            let is_alone = self.effective_voters() == BTreeSet::from([own]);
            if is_alone {
                return self.raft.trigger().elect(false).await.map_err(|error| error.to_string());
            }
            return Ok(());
        }
        let is_alone = self.places.voters.len() == 1 && self.places.voters.contains_key(&own.node_id);
        if is_alone && self.others().is_empty() {
            let members = BTreeMap::from([(own, Node::new(self.places.own_endpoint.clone()))]);
            return self.form(members).await;
        }
        Ok(())
    }

    /// Runs for ever.
    ///
    /// # Errors
    /// Another cluster was met: no retry heals that.
    pub(crate) async fn run(self) -> Result<(), IdentityError> {
        let mut memory = Memory::default();
        let mut pause = RETRY_MIN;
        loop {
            match self.step(&mut memory).await? {
                Step::Settled => {
                    pause = RETRY_MAX;
                    self.waits_for.lock().take();
                }
                Step::Again => {}
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    fn effective_voters(&self) -> BTreeSet<RaftId> {
        self.raft.metrics().borrow_watched().membership_config.membership().voter_ids().collect()
    }

    async fn step(&self, memory: &mut Memory) -> Result<Step, IdentityError> {
        let own = self.identity.raft_id();
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        self.network.learn(membership);
        let is_voter = membership.voter_ids().any(|id| id == own);
        let is_configured = self.places.voters.contains_key(&own.node_id);
        let wants_vote =
            !is_voter && (self.places.joins_by_itself || (is_configured && !self.identity.has_voted()));
        let has_moved = membership.get_node(&own).is_some_and(|node| node.addr != self.places.own_endpoint);
        let is_member = membership.get_node(&own).is_some();
        if is_member {
            let is_early = memory.not_before.is_some_and(|at| Instant::now() < at);
            let hears = self.raft.is_leader() || self.heard.lock().elapsed() < LEADERLESS_MAX;
            if hears && (is_early || (!wants_vote && !has_moved)) {
                return Ok(Step::Settled);
            }
        }
        if self.raft.is_leader() {
            // Only its own address can be wrong.
            memory.not_before = Some(Instant::now() + REFUSED_PAUSE);
            let endpoint = self.places.own_endpoint.clone();
            if let Err(refusal) = self.changes.join(own, endpoint, Role::Observer, JOIN_TIMEOUT).await {
                memory.say(format!("this controller has not reported its address yet: {}", refusal.message));
            }
            return Ok(Step::Settled);
        }
        let answers = self.ask().await?;
        let Some((leader, knows_us)) = self.find_leader(&answers).await? else {
            return self.without_leader(memory, answers).await;
        };
        if is_member && knows_us && !wants_vote && !has_moved {
            return Ok(Step::Again);
        }
        let role = match (wants_vote, self.places.joins_by_itself) {
            (true, true) => JoinRole::Voter,
            (true, false) => JoinRole::Configured,
            (false, _) => JoinRole::Observer,
        };
        self.join(&leader, role, memory).await
    }

    /// Nobody leads, or no cluster is there.
    async fn without_leader(&self, memory: &mut Memory, answers: Answers) -> Result<Step, IdentityError> {
        let own = self.identity.raft_id();
        if answers.exists || self.store.is_used().unwrap_or(true) {
            return Ok(Step::Again);
        }
        if !self.places.voters.contains_key(&own.node_id) {
            memory.say(format!(
                "no cluster exists at {} yet; waiting for one. To form a new cluster, set \
                 controller.quorum.voters on its controllers",
                self.places.bootstrap_servers.join(", ")
            ));
            return Ok(Step::Again);
        }
        if let Some(cluster) = &self.disks_of {
            let text = format!(
                "this node's log directories belong to cluster {cluster}, but the cluster metadata is missing; waiting for that cluster's controllers instead of forming a new cluster"
            );
            self.wait_for(memory, text);
            return Ok(Step::Again);
        }
        let mut empty: BTreeMap<RaftId, Node> = answers.empty;
        empty.retain(|id, _| self.places.voters.contains_key(&id.node_id));
        empty.insert(own, Node::new(self.places.own_endpoint.clone()));
        let here: BTreeSet<i32> = empty.keys().map(|id| id.node_id).collect();
        let is_lowest = self.places.voters.keys().next() == Some(&own.node_id);
        let is_whole = empty.len() == self.places.voters.len() && answers.answered == self.others().len();
        if is_whole && is_lowest {
            match self.form(empty).await {
                Ok(()) => return Ok(Step::Settled),
                Err(error) => memory.say(format!("cannot form a cluster: {error}")),
            }
        }
        if !is_whole {
            self.wait_for(memory, missing(&self.places.voters, &here, &answers.strangers));
        }
        Ok(Step::Again)
    }

    fn wait_for(&self, memory: &mut Memory, text: String) {
        *self.waits_for.lock() = Some(text.clone());
        memory.say(text);
    }

    async fn form(&self, members: BTreeMap<RaftId, Node>) -> Result<(), String> {
        if let Some(cluster) = &self.disks_of {
            return Err(format!(
                "the log directories belong to cluster {cluster}, but the cluster metadata is missing; a new \
                 cluster would not have any of its topics. Restore the metadata, or move what is left of it away and use --adopt"
            ));
        }
        let identity = Arc::clone(&self.identity);
        let cluster_id = self.proposed_cluster_id.clone();
        // The name is durable before the cluster is: a crash in between leads to the same name again.
        tokio::task::spawn_blocking(move || identity.adopt_cluster(&cluster_id, "this node"))
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())?;
        self.raft.initialize(members).await.map_err(|error| error.to_string())
    }

    /// Addresses at which another controller may be, with its node id where that is known.
    fn others(&self) -> BTreeMap<String, Option<i32>> {
        let own = self.identity.raft_id();
        let metrics = self.raft.metrics().borrow_watched().clone();
        let mut others = BTreeMap::new();
        for address in &self.places.bootstrap_servers {
            others.insert(address.clone(), None);
        }
        for (id, node) in metrics.membership_config.membership().nodes() {
            others.insert(node.addr.clone(), Some(id.node_id));
        }
        for (id, address) in &*self.places.voters {
            others.insert(address.clone(), Some(*id));
        }
        others.retain(|address, id| *id != Some(own.node_id) && *address != self.places.own_endpoint);
        others
    }

    async fn ask(&self) -> Result<Answers, IdentityError> {
        let others: Vec<(String, Option<i32>)> = self.others().into_iter().collect();
        let asked = others.iter().map(|(address, id)| self.hello(*id, address));
        let replies = futures_util::future::join_all(asked).await;
        let mut answers = Answers::default();
        for ((address, id), reply) in others.into_iter().zip(replies) {
            let reply = match reply {
                Ok(reply) => reply,
                Err(status) if status.code() == tonic::Code::FailedPrecondition => {
                    tracing::error!(peer = id, %address, "{}", status.message());
                    continue;
                }
                Err(status) => {
                    tracing::debug!(peer = id, %address, "no response yet: {}", status.message());
                    continue;
                }
            };
            self.identity
                .check_cluster(&reply.cluster_id, &format!("node {} at {address}", reply.node_id))?;
            answers.answered += 1;
            if reply.leads {
                answers.leader = Some((address, reply.knows_you));
                answers.exists = true;
            } else if reply.initialised {
                answers.exists = true;
                if reply.leader_id >= 0 && !reply.leader_endpoint.is_empty() {
                    answers.hearsay = Some(reply.leader_endpoint);
                }
            } else if ![String::new(), self.identity.cluster_id()].contains(&reply.cluster_id) {
                answers.strangers.push((reply.node_id, reply.cluster_id));
            } else if let Some(raft_id) = RaftId::from_bytes(&reply.raft_id) {
                answers.empty.insert(raft_id, Node::new(address));
            }
        }
        Ok(answers)
    }

    /// The leader, if one was met or heard of.
    async fn find_leader(&self, answers: &Answers) -> Result<Option<(String, bool)>, IdentityError> {
        if answers.leader.is_some() {
            return Ok(answers.leader.clone());
        }
        let Some(address) = answers.hearsay.as_ref().filter(|address| **address != self.places.own_endpoint)
        else {
            return Ok(None);
        };
        let Ok(reply) = self.hello(None, address).await else { return Ok(None) };
        self.identity.check_cluster(&reply.cluster_id, &format!("node {} at {address}", reply.node_id))?;
        Ok(reply.leads.then(|| (address.clone(), reply.knows_you)))
    }

    async fn hello(&self, node_id: Option<i32>, address: &str) -> Result<HelloReply, Status> {
        let mut client =
            self.network.client(address).map_err(|error| Status::unavailable(error.to_string()))?;
        let own = self.identity.raft_id();
        let mut request = Request::new(HelloRequest {
            node_id: own.node_id,
            cluster_id: self.identity.cluster_id(),
            raft_id: own.to_bytes(),
        });
        request.set_timeout(CALL_TIMEOUT);
        let reply = client.hello(request).await?.into_inner();
        if node_id.is_some_and(|node_id| reply.node_id != node_id) {
            return Err(Status::failed_precondition(format!(
                "{address} should be node {} but is node {}; check controller.quorum.voters",
                node_id.unwrap_or(-1),
                reply.node_id
            )));
        }
        Ok(reply)
    }

    async fn join(&self, leader: &str, role: JoinRole, memory: &mut Memory) -> Result<Step, IdentityError> {
        let own = self.identity.raft_id();
        let Ok(mut client) = self.network.client(leader) else { return Ok(Step::Again) };
        let mut request = Request::new(JoinRequest {
            node_id: own.node_id,
            raft_id: own.to_bytes(),
            endpoint: self.places.own_endpoint.clone(),
            cluster_id: self.identity.cluster_id(),
            role: role.into(),
        });
        request.set_timeout(JOIN_TIMEOUT);
        let reply = match client.join(request).await {
            Ok(reply) => reply.into_inner(),
            Err(status) => {
                memory.say(format!(
                    "the active controller at {leader} is not responding: {}",
                    status.message()
                ));
                return Ok(Step::Again);
            }
        };
        memory.not_before = Some(Instant::now() + REFUSED_PAUSE);
        if reply.error_code == 0 {
            // A voter asks in the same way when it only reports its address.
            let is_voter =
                self.changes.metrics().membership_config.membership().voter_ids().any(|id| id == own);
            if role == JoinRole::Observer && !is_voter {
                memory.say(format!(
                    "this controller is an observer without a vote; run 'ottla quorum add {}' to give it one",
                    own.node_id
                ));
            }
            return Ok(Step::Settled);
        }
        memory.say(format!(
            "the active controller at {leader} does not accept this controller yet: {}",
            reply.message
        ));
        let is_not_wanted = reply.error_code == i32::from(ErrorCode::InvalidRequest.code());
        if role == JoinRole::Configured && is_not_wanted {
            // It can follow at least, until somebody adds it.
            return Box::pin(self.join(leader, JoinRole::Observer, memory)).await;
        }
        Ok(Step::Again)
    }
}

/// Why no cluster is formed yet. A majority is enough later on; the first start needs all, or two halves could begin a cluster each.
fn missing(voters: &BTreeMap<i32, String>, here: &BTreeSet<i32>, strangers: &[(i32, String)]) -> String {
    let is_stranger = |id: &i32| strangers.iter().any(|(stranger, _)| stranger == id);
    let missing: Vec<String> = voters
        .iter()
        .filter(|(id, _)| !here.contains(id) && !is_stranger(id))
        .map(|(id, address)| format!("{id} at {address}"))
        .collect();
    let text = format!(
        "a new cluster starts once all {} controllers in controller.quorum.voters are running; later, a \
         majority is enough",
        voters.len()
    );
    let missing = (!missing.is_empty()).then(|| format!("Waiting for {}", missing.join(", ")));
    let strangers = strangers
        .iter()
        .map(|(id, cluster)| format!("The disks of controller {id} belong to cluster {cluster}"));
    std::iter::once(text).chain(missing).chain(strangers).collect::<Vec<_>>().join(". ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_waited_for_is_named() {
        let voters = (1..=3).map(|id| (id, format!("host-{id}:9093"))).collect();
        let text = missing(&voters, &BTreeSet::from([1, 2]), &[]);
        assert!(
            text.contains("all 3 controllers") && text.ends_with("Waiting for 3 at host-3:9093"),
            "{text}"
        );
        let text = missing(&voters, &BTreeSet::from([1, 2]), &[(3, "abc".to_owned())]);
        assert!(!text.contains("Waiting") && text.ends_with("controller 3 belong to cluster abc"), "{text}");
    }
}
