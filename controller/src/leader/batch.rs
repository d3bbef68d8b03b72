//! Combines several decisions into one entry.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use ottla_metadata::decide::{
    BACKGROUND_PARTITIONS_MAX, Decision, RegistrationDecision, Situation, decide, default_features,
    features_of_older_software, register,
};
use ottla_metadata::features::METADATA_VERSION;
use ottla_metadata::image::{BrokerId, LogIndex, MetadataImage};
use ottla_proto::controller as proto;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{ClusterRecord, CompletedCommandRecord, MetadataBatch, MetadataRecord};
use ottla_wire::error_code::ErrorCode;
use prost::Message;
use tokio::sync::oneshot;

use super::announce::{Decided, announce};
use super::remembered::Remembered;
use super::{Ask, Chore, LeaderOptions};
use crate::state_machine::Raft;
use crate::types::Batch as EntryBatch;

/// Records of one entry, after which the next command waits for the next entry.
const RECORDS_MAX: usize = 10_000;
/// Bytes of one entry, likewise.
const BYTES_MAX: usize = 1 << 20;
/// Bytes of the records of one command: more would keep all that comes behind them from the other controllers for long.
const COMMAND_BYTES_MAX: usize = 8 << 20;
/// No command is decided after this time: elections, and the answers to the earlier commands, wait meanwhile.
const DECIDING_MAX: Duration = Duration::from_millis(50);
/// Bytes of an answer that is kept in the log: a longer one is remembered by this leader only.
const KEPT_REPLY_BYTES_MAX: usize = 16 << 10;
/// Switches unclean elections on and off.
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// Somebody whose answer the entry makes true.
pub(super) enum Waiting {
    Command {
        id: bytes::Bytes,
        answer: proto::CommandReply,
        changes_isr: bool,
        reply: oneshot::Sender<proto::CommandReply>,
    },
    Register {
        cluster_id: String,
        reply: oneshot::Sender<proto::RegisterBrokerReply>,
    },
}

impl Waiting {
    /// Whether it changes an ISR.
    pub(super) fn changed_isr(&self) -> bool {
        matches!(self, Self::Command { changes_isr: true, .. })
    }

    /// The answer goes out; a command's is given back to be remembered.
    pub(super) fn release(self, index: i64) -> Option<(bytes::Bytes, proto::CommandReply)> {
        // The client may have disconnected; the command is carried out anyway.
        match self {
            Self::Command { id, mut answer, reply, .. } => {
                // It may rest on an earlier entry than this one.
                answer.index = answer.index.max(index);
                drop(reply.send(answer.clone()));
                Some((id, answer))
            }
            Self::Register { cluster_id, reply } => {
                let answer = proto::RegisterBrokerReply { failure: None, broker_epoch: index, cluster_id };
                drop(reply.send(answer));
                None
            }
        }
    }

    /// It is not known whether the entry is committed: the command is to be sent again, under its id.
    pub(super) fn fail(self, failure: proto::Failure) {
        let failure = Some(failure);
        match self {
            Self::Command { reply, .. } => {
                drop(reply.send(proto::CommandReply { failure, ..Default::default() }));
            }
            Self::Register { reply, .. } => {
                drop(reply.send(proto::RegisterBrokerReply { failure, ..Default::default() }));
            }
        }
    }
}

pub(super) enum Outcome {
    Applied {
        index: i64,
        waiting: Vec<Waiting>,
    },
    /// With what the leader was doing of itself, and its term.
    Failed {
        waiting: Vec<Waiting>,
        chores: Vec<Chore>,
        term: u64,
    },
}

pub(super) type InFlight = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// Waits for the entry under way; for ever if there is none.
pub(super) async fn finished(in_flight: &mut Option<InFlight>) -> Outcome {
    match in_flight {
        Some(in_flight) => in_flight.await,
        None => std::future::pending().await,
    }
}

/// What a new cluster's log starts with.
pub(super) fn first_records(
    image: &MetadataImage,
    cluster_id: &str,
    configured: &[MetadataRecord],
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    let is_new = image.cluster_id().is_empty();
    if is_new {
        let cluster = ClusterRecord { cluster_id: cluster_id.to_owned() };
        records.push(MetadataRecord { record: Some(Record::Cluster(cluster)) });
    }
    // A cluster without the level of its own metadata is new, or was made before levels were kept.
    if image.feature_level(METADATA_VERSION) == 0 {
        records.extend(if is_new { default_features() } else { features_of_older_software() });
    }
    // Behind the defaults: a cluster that is taken over keeps its levels.
    if is_new {
        records.extend_from_slice(configured);
    }
    records
}

/// Whether a command that is carried out twice would be answered otherwise: its answer is kept in the log, so that the next
/// leader gives it too.
fn must_not_repeat(command: &proto::command::Command) -> bool {
    use proto::command::Command;
    match command {
        Command::CreateTopics(_)
        | Command::RestoreTopics(_)
        | Command::DeleteTopics(_)
        | Command::CreatePartitions(_)
        | Command::UnregisterBroker(_)
        | Command::UnregisterController(_)
        | Command::ElectLeaders(_)
        | Command::AlterReassignments(_)
        | Command::DeleteAcls(_)
        | Command::AlterScramCredentials(_)
        | Command::CreateDelegationToken(_)
        | Command::RenewDelegationToken(_)
        | Command::ExpireDelegationToken(_) => true,
        // A second time these change nothing and say the same; producer ids may be left out.
        Command::AlterConfigs(_)
        | Command::AlterPartitions(_)
        | Command::AllocateProducerIds(_)
        | Command::UpdateFeatures(_)
        | Command::AlterClientQuotas(_)
        | Command::CreateAcls(_)
        | Command::AssignReplicasToDirectories(_)
        | Command::ReportLogs(_)
        | Command::ReportDeletedFolders(_)
        | Command::RegisterController(_) => false,
    }
}

/// The record that keeps an answer, if it is to be kept.
fn kept_reply(
    id: &bytes::Bytes,
    command: &proto::command::Command,
    decision: &Decision<proto::command_reply::Reply>,
) -> Option<MetadataRecord> {
    if id.is_empty() || decision.records.is_empty() || !must_not_repeat(command) {
        return None;
    }
    let reply = proto::CommandReply { reply: Some(decision.reply.clone()), ..Default::default() };
    if reply.encoded_len() > KEPT_REPLY_BYTES_MAX {
        return None;
    }
    let completed =
        CompletedCommandRecord { command_id: id.clone(), reply: reply.encode_to_vec().into(), index: 0 };
    Some(MetadataRecord { record: Some(Record::CompletedCommand(completed)) })
}

/// Whether a command may bring back replicas that should lead again. This is not the case if all of its partitions are being
/// reassigned, because then the client that asked for the reassignment decides when leaders change.
fn brings_replicas_back(image: &MetadataImage, command: &proto::command::Command) -> bool {
    let proto::command::Command::AlterPartitions(command) = command else { return false };
    command.partitions.iter().any(|asked| {
        let topic_id = uuid::Uuid::from_slice(&asked.topic_id).unwrap_or_default();
        let partition = image.partition(topic_id.into(), asked.partition);
        partition.is_some_and(|partition| !partition.is_reassigning())
    })
}

/// Whether records may let partitions elect that could not before.
fn switches_unclean_elections(records: &[MetadataRecord]) -> bool {
    records.iter().any(|record| match &record.record {
        Some(Record::Config(config)) => config.name == UNCLEAN_ELECTION,
        _ => false,
    })
}

pub(super) struct Batch {
    /// The applied image.
    before: Arc<MetadataImage>,
    /// The applied image and what was decided since. Indices in it run ahead of the log; nothing that is decided here
    /// depends on them.
    image: Arc<MetadataImage>,
    records: Vec<MetadataRecord>,
    bytes: usize,
    waiting: Vec<Waiting>,
    /// What the records are of that nobody asked for.
    chores: Vec<Chore>,
    /// Index of the applied image. Later entries are decided but not committed.
    applied: LogIndex,
    elects: bool,
    decided: Arc<Decided>,
}

fn encoded_len(records: &[MetadataRecord]) -> usize {
    records.iter().map(Message::encoded_len).sum()
}

impl Batch {
    /// Decides what waits, as much as fits one entry.
    pub(super) fn decide(
        image: Arc<MetadataImage>,
        options: &LeaderOptions,
        chores: &mut VecDeque<Chore>,
        asks: &mut VecDeque<Ask>,
        remembered: &Remembered,
        is_held: impl Fn(BrokerId) -> bool,
    ) -> Self {
        let applied = image.index();
        let mut batch = Self {
            before: Arc::clone(&image),
            image,
            records: Vec::new(),
            bytes: 0,
            waiting: Vec::new(),
            chores: Vec::new(),
            applied,
            elects: false,
            decided: Arc::clone(&options.decided),
        };
        while !batch.is_full()
            && let Some(chore) = chores.pop_front()
        {
            let image = Arc::clone(&batch.image);
            let records = chore.decide(situation(&image, options), options);
            // An election in the background stops at a limit: the rest follows.
            if records.len() >= BACKGROUND_PARTITIONS_MAX && chore.comes_in_parts() {
                chores.push_back(chore.clone());
            }
            if !records.is_empty() {
                batch.chores.push(chore.clone());
            }
            if let Err(error) = batch.add(records) {
                tracing::error!(
                    ?chore,
                    "the controller made a decision that contradicts its own state: {error}"
                );
            }
        }
        let started = Instant::now();
        while !batch.is_full()
            && started.elapsed() < DECIDING_MAX
            && let Some(ask) = asks.pop_front()
        {
            match ask {
                // Nobody waits for it any more: who asked has sent it again.
                Ask::Command(_, reply) if reply.is_closed() => {}
                Ask::Command(command, reply) => batch.command(command, reply, options, remembered),
                Ask::Register(request, reply) => {
                    // Its epoch is the entry's index: nothing that could look at it is decided behind it.
                    if batch.register(&request, reply, options, &is_held) {
                        break;
                    }
                }
            }
        }
        if batch.elects {
            chores.push_back(Chore::ElectLeaderless);
        }
        batch
    }

    fn is_full(&self) -> bool {
        self.records.len() >= RECORDS_MAX || self.bytes >= BYTES_MAX
    }

    fn add(&mut self, records: Vec<MetadataRecord>) -> Result<(), ottla_metadata::apply::ApplyError> {
        if records.is_empty() {
            return Ok(());
        }
        let (image, _) = self.image.apply(LogIndex(self.image.index().0 + 1), &records)?;
        self.image = Arc::new(image);
        self.bytes += encoded_len(&records);
        self.records.extend(records);
        Ok(())
    }

    fn command(
        &mut self,
        command: proto::Command,
        reply: oneshot::Sender<proto::CommandReply>,
        options: &LeaderOptions,
        remembered: &Remembered,
    ) {
        let id = command.command_id;
        // The first of two may have been decided while the second waited.
        if let Some(answer) = remembered.get(&id) {
            drop(reply.send(answer));
            return;
        }
        let image = Arc::clone(&self.image);
        // An earlier leader may have carried it out, or this very entry does.
        if let Some(completed) = image.completed_command(&id).filter(|_| !id.is_empty())
            && let Ok(mut answer) = proto::CommandReply::decode(completed.reply.clone())
        {
            answer.index = if completed.index > self.applied { 0 } else { completed.index.0 };
            self.waiting.push(Waiting::Command { id, answer, changes_isr: false, reply });
            return;
        }
        let failed = |failure| proto::CommandReply { failure: Some(failure), ..Default::default() };
        let mut changes_isr = false;
        let answer = match &command.command {
            None => {
                failed(failure(ErrorCode::InvalidRequest, "this controller does not support the command"))
            }
            Some(command) => match decide(situation(&image, options), command) {
                Err(refusal) => failed(refusal.to_failure()),
                Ok(decision) if encoded_len(&decision.records) > COMMAND_BYTES_MAX => {
                    let text = "the request changes too much at once: split it";
                    failed(failure(ErrorCode::PolicyViolation, text))
                }
                Ok(mut decision) => {
                    decision.records.extend(kept_reply(&id, command, &decision));
                    self.elects |= switches_unclean_elections(&decision.records);
                    changes_isr = brings_replicas_back(&image, command) && !decision.records.is_empty();
                    let unchanged = decision.records.is_empty();
                    match self.add(decision.records) {
                        Ok(()) => proto::CommandReply {
                            reply: Some(decision.reply),
                            unchanged,
                            ..Default::default()
                        },
                        Err(error) => failed(failure(ErrorCode::UnknownServerError, &error.to_string())),
                    }
                }
            },
        };
        self.waiting.push(Waiting::Command { id, answer, changes_isr, reply });
    }

    /// True: it is part of the entry.
    fn register(
        &mut self,
        request: &proto::RegisterBrokerRequest,
        reply: oneshot::Sender<proto::RegisterBrokerReply>,
        options: &LeaderOptions,
        is_held: &impl Fn(BrokerId) -> bool,
    ) -> bool {
        let image = Arc::clone(&self.image);
        let id = BrokerId(request.registration.as_ref().map_or(-1, |registration| registration.broker_id));
        let cluster_id = image.cluster_id().to_owned();
        let failed = |failure| proto::RegisterBrokerReply { failure: Some(failure), ..Default::default() };
        let answer = match register(situation(&image, options), request, is_held(id)) {
            Err(refusal) => failed(refusal.to_failure()),
            Ok(RegistrationDecision::Already(epoch)) => {
                proto::RegisterBrokerReply { failure: None, broker_epoch: epoch.0, cluster_id }
            }
            Ok(RegistrationDecision::Register(records)) => match self.add(records) {
                Ok(()) => {
                    self.waiting.push(Waiting::Register { cluster_id, reply });
                    return true;
                }
                Err(error) => failed(failure(ErrorCode::UnknownServerError, &error.to_string())),
            },
        };
        drop(reply.send(answer));
        false
    }

    /// The leadership has ended, so nothing is written.
    pub(super) fn fail(self, failure: &proto::Failure) {
        for waiting in self.waiting {
            waiting.fail(failure.clone());
        }
    }

    /// Sends the entry on its way. Without records the answers rest on what is committed already and go out at once.
    ///
    /// Only this term takes it: had another controller led meanwhile, the decisions would rest on a state that is past, and the entry
    /// could contradict what is committed before it, or overwrite it. `follows_refused`: whether the entry before it was left out.
    pub(super) fn propose(self, raft: &Raft, term: u64, follows_refused: Option<bool>) -> Option<InFlight> {
        if self.records.is_empty() {
            for waiting in self.waiting {
                drop(waiting.release(0));
            }
            return None;
        }
        let batch = MetadataBatch { records: self.records, follows_refused };
        let entry = EntryBatch(batch.encode_to_vec().into());
        let (raft, waiting, chores) = (raft.clone(), self.waiting, self.chores);
        let (before, decided) = (self.before, self.decided);
        Some(Box::pin(async move {
            match write(&raft, entry, term).await {
                Ok(index) => {
                    // Only now: what is not written is decided again, perhaps many times.
                    announce(&before, &batch.records, &decided);
                    Outcome::Applied { index, waiting }
                }
                // It would be refused again, so the client has to ask again.
                Err(NotWritten::Refused) => Outcome::Failed { waiting, chores: Vec::new(), term },
                // Normal when a controller hands over leadership, and repeated until another one has taken it.
                Err(NotWritten::NotLeader) => Outcome::Failed { waiting, chores, term },
                Err(NotWritten::Unconfirmed(reason)) => {
                    tracing::warn!("an entry in the metadata log may not have been committed: {reason}");
                    Outcome::Failed { waiting, chores, term }
                }
            }
        }))
    }
}

/// Why an entry changes nothing, as far as is known here.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NotWritten {
    /// It is committed and left out: it contradicts the state before it.
    Refused,
    /// It is not in the log: this controller does not lead, is handing over leadership, or has lost its quorum.
    NotLeader,
    /// Nobody has confirmed it, for this reason.
    Unconfirmed(String),
}

impl NotWritten {
    fn unconfirmed(reason: impl std::fmt::Display) -> Self {
        Self::Unconfirmed(reason.to_string())
    }
}

/// Appends an entry if this node leads in this very term; gives its index when it is applied.
pub(crate) async fn write(raft: &Raft, entry: EntryBatch, term: u64) -> Result<i64, NotWritten> {
    let (responder, written) = ProgressResponder::complete_only();
    let sent = raft.write(entry).with_leader(term).responder(responder).await;
    sent.map_err(NotWritten::unconfirmed)?;
    let written = written.await.map_err(|_| NotWritten::unconfirmed("this controller did not apply it"))?;
    let written = written.map_err(|error| match error {
        ClientWriteError::ForwardToLeader(_) => NotWritten::NotLeader,
        error => NotWritten::unconfirmed(error),
    })?;
    if written.data.is_refused {
        Err(NotWritten::Refused)
    } else {
        Ok(crate::types::image_index(&written.log_id))
    }
}

fn situation<'a>(image: &'a MetadataImage, options: &'a LeaderOptions) -> Situation<'a> {
    Situation { image, properties: &options.properties, seed: rand::random() }
}

fn failure(code: ErrorCode, message: &str) -> proto::Failure {
    proto::Failure {
        error_code: code.code().into(),
        message: message.to_owned(),
        leader_id: -1,
        leader_endpoint: String::new(),
    }
}
