//! Sends requests to the share coordinator of a share-partition, here or on another broker. The first request creates the topic
//! `__share_group_state`.

use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::share_state::{Command, ReadState, ShareKey, StateBatch};
use ottla_link::log_limit::LogLimit;
use ottla_link::{ControllerClient, Decided};
use ottla_metadata::image::BrokerId;
use ottla_metadata::internal_topics::SHARE_GROUP_STATE;
use ottla_partitions::ReplicaManager;
use ottla_proto::controller as proto;
use ottla_security::turns::{Asker, Turn, Turns};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, Request, WriteShareGroupStateRequest,
    delete_share_group_state_request as delete, initialize_share_group_state_request as initialize,
    read_share_group_state_request as read, read_share_group_state_summary_request as summary,
    write_share_group_state_request as write,
};
use ottla_wire::text::Text;
use tokio::sync::AcquireError;
use tokio::time::Instant;

use super::coordinators::ShareCoordinators;
use super::{Refused, ShareFoundation};
use crate::caller::Caller;
use crate::peers::{Peers, PeersError};

/// How long one share coordinator may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long another one is looked for, while nobody coordinates or the one asked is not (yet) it.
const SEARCH_MAX: Duration = Duration::from_secs(20);
/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(100);
/// How long the creation of the topic may take.
const CREATION_PATIENCE: Duration = Duration::from_secs(5);
/// Between two attempts to create the topic.
const CREATION_PAUSE: Duration = Duration::from_millis(500);
/// After the controller has refused the topic, it is asked again after so long.
const REFUSED_PAUSE: Duration = Duration::from_secs(2);
/// A record of the share coordinator in its log, without the group's id and the batches.
const STATE_RECORD_BYTES: usize = 128;

/// Share-partitions whose states are loaded, initialized or deleted at the same time. They leave most connections to the acknowledgements.
const LOADS_MAX: usize = 128;
/// And those of one client.
const LOADS_PER_CLIENT_MAX: usize = 32;
/// States that are written at the same time. The locks of all of a client's share-partitions can expire at once.
const WRITES_MAX: usize = 2_048;
/// And those of one client.
const WRITES_PER_CLIENT_MAX: usize = 512;

/// One question: a command, or `None` for what is known.
struct Question<'a> {
    key: &'a ShareKey,
    command: Option<&'a Command>,
    /// The client whose memory the state needs.
    owner: Option<&'a Asker>,
}

/// See the module.
pub(super) struct Persister {
    here: Arc<ShareCoordinators>,
    /// Share coordinators on other brokers.
    elsewhere: Peers,
    /// For the requests that load, initialize or delete share-partitions.
    turns: Turns,
    /// For those that write them.
    writes: Turns,
    /// Held while the topic of share states is created. It says when the controller last refused the topic.
    creation: tokio::sync::Mutex<Option<Instant>>,
    state_topic: proto::NewTopic,
    controller: ControllerClient,
    replicas: Arc<ReplicaManager>,
}

impl Persister {
    pub(super) fn new(foundation: &ShareFoundation, here: &Arc<ShareCoordinators>) -> Self {
        Self {
            here: Arc::clone(here),
            elsewhere: Peers::new("ottla-share", ANSWER_TIMEOUT),
            turns: Turns::new(LOADS_MAX, LOADS_PER_CLIENT_MAX),
            writes: Turns::new(WRITES_MAX, WRITES_PER_CLIENT_MAX),
            creation: tokio::sync::Mutex::default(),
            state_topic: foundation.state_topic.clone(),
            controller: foundation.controller.clone(),
            replicas: Arc::clone(&foundation.replicas),
        }
    }

    /// Waits for a client's turn to load, initialize or delete a share-partition. Nobody closes the semaphores, so this does not fail.
    pub(super) async fn turn(&self, asker: &Asker) -> Result<Turn, AcquireError> {
        self.turns.take(asker).await
    }

    /// Has a command carried out by the share coordinator; tries again while it is being looked for.
    pub(super) async fn persist(
        &self,
        key: &ShareKey,
        command: &Command,
        owner: Option<&Asker>,
    ) -> Result<ReadState, Refused> {
        // Asking needs kilobytes. Without the box, each task would have them while it still waits for its turn.
        Box::pin(self.ask(&Question { key, command: Some(command), owner })).await
    }

    /// As `persist`, for a client: it waits until the client is within its rate, and counts the record for it.
    pub(super) async fn persist_for(
        &self,
        caller: &Caller,
        key: &ShareKey,
        command: &Command,
    ) -> Result<(), Refused> {
        let batches =
            if let Command::Write { batches, .. } = command { size_of_val(&batches[..]) } else { 0 };
        caller.wait().await;
        caller.count(STATE_RECORD_BYTES + key.group_id.len() + batches);
        let owner = caller.owner();
        // One request can change thousands of states, so clients take turns. A client that waits for its rate has none.
        let turns = if matches!(command, Command::Write { .. }) { &self.writes } else { &self.turns };
        let _turn = turns.take(&owner.cloned().unwrap_or_default()).await;
        self.persist(key, command, owner).await.map(drop)
    }

    /// What the share coordinator knows of a share-partition.
    pub(super) async fn summary(&self, key: &ShareKey) -> Result<ReadState, Refused> {
        self.ask(&Question { key, command: None, owner: None }).await
    }

    async fn ask(&self, question: &Question<'_>) -> Result<ReadState, Refused> {
        let deadline = Instant::now() + SEARCH_MAX;
        loop {
            let answer = if self.here.partition_of(question.key).is_some() {
                self.ask_once(question).await
            } else if self.create_state_topic().await {
                Err(ErrorCode::CoordinatorNotAvailable.into())
            } else {
                return Err(ErrorCode::CoordinatorNotAvailable.into());
            };
            match answer {
                Err(refused) if may_pass(refused.error) && Instant::now() < deadline => {
                    tracing::debug!(key = question.key.coordinator_key(), error = %refused.error, "there is no share coordinator yet");
                    tokio::time::sleep(PAUSE).await;
                }
                other => return other,
            }
        }
    }

    async fn ask_once(&self, question: &Question<'_>) -> Result<ReadState, Refused> {
        let replicas = &self.replicas;
        let index = self.here.partition_of(question.key);
        let index = index.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let leader = replicas
            .image()
            .topic_by_name(SHARE_GROUP_STATE)
            .and_then(|topic| topic.partitions.get(usize::try_from(index).ok()?)?.leader)
            .ok_or(ErrorCode::CoordinatorNotAvailable)?
            .0;
        if BrokerId(leader) == replicas.shared().options.broker_id {
            return match question.command {
                Some(command) => {
                    Ok(self.here.submit(question.key, command, question.owner).await?.unwrap_or_default())
                }
                None => self.here.summary(question.key).await,
            };
        }
        let asked = Asked { coordinators: &self.elsewhere, replicas, leader, owner: question.owner };
        asked.answer(question).await.unwrap_or_else(|error| Err(error.code().into()))
    }

    /// Creates the topic of share states, if nobody else of this broker is at it. Returns whether it may be there soon: a request can ask for
    /// thousands of partitions, and each would wait in vain if the controller refuses the topic.
    async fn create_state_topic(&self) -> bool {
        let Ok(mut refused_at) = self.creation.try_lock() else { return true };
        if refused_at.is_some_and(|at| at.elapsed() < REFUSED_PAUSE) {
            return false;
        }
        *refused_at = None;
        let command = proto::CreateTopics { validate_only: false, topics: vec![self.state_topic.clone()] };
        let refusal = match self.controller.submit(command, CREATION_PATIENCE).await {
            Ok(Decided { reply, .. }) => {
                // Another broker may have been faster.
                let is_there = [0, i32::from(ErrorCode::TopicAlreadyExists.code())];
                let refused = reply.topics.into_iter().find(|topic| !is_there.contains(&topic.error_code));
                *refused_at = refused.as_ref().map(|_| Instant::now());
                refused.map(|topic| topic.message)
            }
            Err(error) => Some(error.to_string()),
        };
        static NOT_CREATED: LogLimit = LogLimit::of_events();
        if let Some(reason) = refusal
            && let Some(left_out) = NOT_CREATED.line(&())
        {
            tracing::info!(reason, left_out, "cannot create the share state topic; trying again");
        }
        if refused_at.is_some() {
            return false;
        }
        // It is in the image soon, or cannot be created now.
        tokio::time::sleep(CREATION_PAUSE).await;
        true
    }
}

/// Whether another attempt may find the coordinator.
fn may_pass(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NetworkException
    )
}

type Answer = Result<Result<ReadState, Refused>, PeersError>;

/// The one partition of an answer.
fn outcome(code: i16, message: Option<Text>) -> Result<ReadState, Refused> {
    let error = ErrorCode::from_code(code);
    if error == ErrorCode::None {
        return Ok(ReadState::default());
    }
    Err(Refused { error, message: message.unwrap_or_else(|| Text::from(error.message())) })
}

/// An answer that does not have the partition that was asked for.
fn missing() -> Result<ReadState, Refused> {
    Err(ErrorCode::UnknownServerError.into())
}

/// The coordinator on another broker.
struct Asked<'a> {
    coordinators: &'a Peers,
    replicas: &'a ReplicaManager,
    leader: i32,
    /// Whose turn with the connections it takes.
    owner: Option<&'a Asker>,
}

impl Asked<'_> {
    async fn ask<R: Request>(&self, request: &R) -> Result<R::Response, PeersError> {
        self.coordinators.ask_for(self.owner, self.replicas, self.leader, request).await
    }

    async fn answer(&self, question: &Question<'_>) -> Answer {
        let ShareKey { group_id, topic_id, partition } = question.key;
        let (group_id, topic_id, partition) = (group_id.clone(), *topic_id, *partition);
        let owner = question.owner.map(|owner| Text::from(owner.to_string()));
        match question.command {
            None => {
                let partitions = vec![summary::Partition { partition, leader_epoch: -1 }];
                let request = ReadShareGroupStateSummaryRequest {
                    group_id,
                    topics: vec![summary::Topic { topic_id, partitions }],
                };
                let answer = self.ask(&request).await?;
                let found = answer.results.into_iter().flat_map(|result| result.partitions).next();
                Ok(found.map_or_else(missing, |found| {
                    outcome(found.error_code, found.error_message).map(|_| ReadState {
                        state_epoch: found.state_epoch,
                        leader_epoch: found.leader_epoch,
                        start_offset: found.start_offset,
                        delivery_complete_count: found.delivery_complete_count,
                        batches: Vec::new(),
                    })
                }))
            }
            Some(Command::Initialize { state_epoch, start_offset }) => {
                let asked = initialize::Partition {
                    partition,
                    state_epoch: *state_epoch,
                    start_offset: *start_offset,
                };
                let topics = vec![initialize::Topic { topic_id, partitions: vec![asked] }];
                let answer = self.ask(&InitializeShareGroupStateRequest { group_id, topics, owner }).await?;
                let found = answer.results.into_iter().flat_map(|result| result.partitions).next();
                Ok(found.map_or_else(missing, |found| outcome(found.error_code, found.error_message)))
            }
            Some(Command::Read { leader_epoch }) => {
                let asked = read::Partition { partition, leader_epoch: *leader_epoch };
                let topics = vec![read::Topic { topic_id, partitions: vec![asked] }];
                let answer = self.ask(&ReadShareGroupStateRequest { group_id, topics }).await?;
                let found = answer.results.into_iter().flat_map(|result| result.partitions).next();
                Ok(found.map_or_else(missing, |found| {
                    let batches = found.state_batches.iter().map(|batch| StateBatch {
                        first_offset: batch.first_offset,
                        last_offset: batch.last_offset,
                        delivery_state: batch.delivery_state,
                        delivery_count: batch.delivery_count,
                    });
                    let batches = batches.collect();
                    outcome(found.error_code, found.error_message).map(|_| ReadState {
                        state_epoch: found.state_epoch,
                        leader_epoch: *leader_epoch,
                        start_offset: found.start_offset,
                        delivery_complete_count: -1,
                        batches,
                    })
                }))
            }
            Some(Command::Write {
                state_epoch,
                leader_epoch,
                start_offset,
                delivery_complete_count,
                batches,
            }) => {
                let batch = |batch: &StateBatch| write::StateBatch {
                    first_offset: batch.first_offset,
                    last_offset: batch.last_offset,
                    delivery_state: batch.delivery_state,
                    delivery_count: batch.delivery_count,
                };
                let asked = write::Partition {
                    partition,
                    state_epoch: *state_epoch,
                    leader_epoch: *leader_epoch,
                    start_offset: *start_offset,
                    delivery_complete_count: *delivery_complete_count,
                    state_batches: batches.iter().map(batch).collect(),
                };
                let topics = vec![write::Topic { topic_id, partitions: vec![asked] }];
                let answer = self.ask(&WriteShareGroupStateRequest { group_id, topics, owner }).await?;
                let found = answer.results.into_iter().flat_map(|result| result.partitions).next();
                Ok(found.map_or_else(missing, |found| outcome(found.error_code, found.error_message)))
            }
            Some(Command::Delete) => {
                let topics =
                    vec![delete::Topic { topic_id, partitions: vec![delete::Partition { partition }] }];
                let answer = self.ask(&DeleteShareGroupStateRequest { group_id, topics }).await?;
                let found = answer.results.into_iter().flat_map(|result| result.partitions).next();
                Ok(found.map_or_else(missing, |found| outcome(found.error_code, found.error_message)))
            }
        }
    }
}
