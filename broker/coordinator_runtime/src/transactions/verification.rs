//! Asks transaction coordinators (KIP-890). Before the leader of a partition appends the first record of a transaction, the
//! coordinator verifies the transaction, or adds the partition to it if the producer uses transaction version 2.

use std::collections::HashMap;
use std::time::Duration;

use indexmap::IndexMap;
use ottla_coordinator::group::TopicPartition;
use ottla_coordinator::transaction::{AddPartitions, TransactionVersion};
use ottla_link::Clock;
use ottla_link::simulation::{Rule, is_off};
use ottla_metadata::image::BrokerId;
use ottla_metadata::internal_topics::TRANSACTION_STATE;
use ottla_partitions::{Partition, TransactionCheck};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::AddPartitionsToTxnRequest;
use ottla_wire::messages::add_partitions_to_txn_request::{Topic, Transaction};
use ottla_wire::text::Text;
use tokio::time::Instant;

use super::TransactionService;
use crate::caller::Caller;

/// The property that turns the questions about transactions version 1 off, while brokers run.
const VERIFICATION: &str = "transaction.partition.verification.enable";
/// An addition that comes before the last transaction is over waits for that as long as this, in milliseconds. Then the
/// producer comes again.
pub const ADDITION_WAIT_MS_MAX: u64 = 1_000;
/// How long a coordinator may take to answer.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// What a coordinator is asked.
pub struct Question {
    /// Of the producer.
    pub transactional_id: Text,
    /// Of the producer.
    pub producer_id: i64,
    /// Of the producer.
    pub producer_epoch: i16,
    /// What the producer wants to write to.
    pub partitions: Vec<TopicPartition>,
    /// Add them (transactions version 2), or else only look whether they are in the transaction.
    pub add: bool,
    /// The producer's client. Its question waits for a connection behind those of the same user.
    pub producer: Caller,
}

impl TransactionService {
    /// Asks the coordinator, here or elsewhere: one code for each partition, or why there is no answer.
    pub async fn ask(&self, question: &Question) -> Result<Vec<ErrorCode>, ErrorCode> {
        // Without verification a producer of transactions version 1 is believed, as before KIP-890. The partition of one of
        // version 2 is added by this very question: it has to be asked.
        if !question.add && !self.foundation.replicas.is_enabled(VERIFICATION) || is_off(Rule::Verification) {
            return Ok(vec![ErrorCode::None; question.partitions.len()]);
        }
        match self.shard_of(&question.transactional_id) {
            Ok(_) => self.ask_here(question).await,
            Err(ErrorCode::NotCoordinator) => self.ask_elsewhere(question).await,
            Err(error) => Err(error),
        }
    }

    async fn ask_here(&self, question: &Question) -> Result<Vec<ErrorCode>, ErrorCode> {
        let Question { transactional_id, producer_id, producer_epoch, partitions, add, producer } = question;
        if !add {
            return self.query(transactional_id, |machine| {
                machine.verify(transactional_id, *producer_id, *producer_epoch, partitions)
            });
        }
        let command = AddPartitions {
            transactional_id: transactional_id.clone(),
            producer_id: *producer_id,
            producer_epoch: *producer_epoch,
            client_version: TransactionVersion::V2,
            partitions: partitions.clone(),
            wait_ms_max: ADDITION_WAIT_MS_MAX,
        };
        Ok(vec![self.submit_for(&Caller::default(), producer, command).await; partitions.len()])
    }

    async fn ask_elsewhere(&self, question: &Question) -> Result<Vec<ErrorCode>, ErrorCode> {
        let replicas = &self.foundation.replicas;
        let index =
            self.partition_of(&question.transactional_id).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let image = replicas.image();
        let leader = image
            .topic_by_name(TRANSACTION_STATE)
            .and_then(|topic| topic.partitions.get(usize::try_from(index).ok()?)?.leader)
            .ok_or(ErrorCode::CoordinatorNotAvailable)?
            .0;
        if BrokerId(leader) == replicas.shared().options.broker_id {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let asked =
            self.coordinators.ask_for(question.producer.owner(), replicas, leader, &request(question)).await;
        let answer = asked.map_err(|error| error.code())?;
        if answer.error_code != 0 {
            return Err(ErrorCode::from_code(answer.error_code));
        }
        let mut codes: HashMap<(&Text, i32), i16> = HashMap::new();
        for topic in answer.results_by_transaction.iter().flat_map(|result| &result.topic_results) {
            let of_topic = topic.results_by_partition.iter();
            codes.extend(of_topic.map(|p| ((&topic.name, p.partition_index), p.partition_error_code)));
        }
        let code = |partition: &TopicPartition| {
            let code = codes.get(&(&partition.topic, partition.partition));
            code.map_or(ErrorCode::UnknownServerError, |code| ErrorCode::from_code(*code))
        };
        Ok(question.partitions.iter().map(code).collect())
    }

    /// Lets the offsets that a transaction commits into a partition of the offsets topic.
    pub async fn admit_offsets(&self, partition: &Partition, question: &Question) -> Result<(), ErrorCode> {
        let (producer_id, producer_epoch) = (question.producer_id, question.producer_epoch);
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        loop {
            let (id, now_ms) = (&question.transactional_id, Clock::wall_ms());
            let check = partition.transactions().check(id, producer_id, producer_epoch, None, now_ms);
            let guard = match check.map_err(|refusal| refusal.code)? {
                TransactionCheck::Open => return Ok(()),
                TransactionCheck::Ask(guard) => guard,
            };
            let codes = self.ask(question).await?;
            if let Some(error) = codes.into_iter().find(|code| *code != ErrorCode::None) {
                return Err(error);
            }
            partition.transactions().note_holder(producer_id, id, now_ms);
            if partition.transactions().confirm(producer_id, producer_epoch, guard) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(ErrorCode::ConcurrentTransactions);
            }
        }
    }
}

fn request(question: &Question) -> AddPartitionsToTxnRequest {
    let mut topics: IndexMap<&Text, Vec<i32>> = IndexMap::new();
    for partition in &question.partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| Topic { name: name.clone(), partitions });
    AddPartitionsToTxnRequest {
        transactions: vec![Transaction {
            transactional_id: question.transactional_id.clone(),
            producer_id: question.producer_id,
            producer_epoch: question.producer_epoch,
            verify_only: !question.add,
            topics: topics.collect(),
        }],
        owner: question.producer.owner().map(|owner| owner.to_string().into()),
        ..Default::default()
    }
}
