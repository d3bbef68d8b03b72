//! What Produce has to ask before records of a transaction may be appended (KIP-890): for each partition where the
//! transaction is not open yet, whether its coordinator has the partition in it. From version 12 on the partition is added
//! by the same question. A request without a transactional id has nothing to ask: it may not have records of a transaction.
//!
//! The request keeps its records in memory until it has the answer. So it gets only one question, and its bytes count for its client.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_api::quotas::WriteCharge;
use ottla_coordinator::group::TopicPartition;
use ottla_coordinator::transaction::PARTITIONS_PER_TRANSACTION_MAX;
use ottla_coordinator::transaction::verification::error_for_produce;
use ottla_coordinator_runtime::caller::Caller;
use ottla_coordinator_runtime::transactions::verification::Question;
use ottla_partitions::{Partition, TransactionCheck, is_transactional};
use ottla_replica::verification::VerificationGuard;
use ottla_security::memory::Memory;
use ottla_security::turns::{Asker, Turns};
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::ProduceRequest;
use ottla_wire::records::BatchHeader;
use ottla_wire::text::Text;

use super::BY_ID_FROM;
use super::turns::wait_with;
use crate::Call;

/// From this version on the leader adds its partition to the transaction.
const ADDS_FROM: i16 = 12;
/// How often the coordinator is asked again because a marker came between its answer and the append.
const ATTEMPTS_MAX: usize = 5;

/// A partition of the request whose transaction is not open here.
struct Asking {
    /// Topic and partition by their places in the request.
    place: (usize, usize),
    replica: Arc<Partition>,
    partition: TopicPartition,
    sequence: Option<i32>,
    guard: VerificationGuard,
}

/// Whether any batch of the request is part of a transaction. Bytes that are no batch do not count: the append refuses them as corrupt.
pub(super) fn has_transactional(request: &ProduceRequest) -> bool {
    let is_part = |records: &[u8]| is_transactional(records) && BatchHeader::parse(records).is_ok();
    let data = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    data.filter_map(|data| data.records.as_ref())
        .any(|records| matches!(records, Records::Bytes(records) if is_part(records)))
}

/// The questions of a request.
#[derive(Default)]
pub(super) struct Questions {
    version: i16,
    acks: i16,
    transactional_id: Text,
    /// The ID and epoch in all batches that are asked about.
    producer: (i64, i16),
    asking: Vec<Asking>,
}

/// What was answered, by places in the request.
#[derive(Default)]
pub(super) struct Verified(BTreeMap<(usize, usize), Result<VerificationGuard, ErrorCode>>);

impl Verified {
    /// The guard to append with: none where nothing had to be asked.
    pub(super) fn of(&self, topic: usize, partition: usize) -> Result<Option<VerificationGuard>, ErrorCode> {
        if self.0.is_empty() {
            return Ok(None);
        }
        self.0.get(&(topic, partition)).copied().transpose()
    }
}

impl Questions {
    /// An error is for the whole request.
    pub(super) fn of(
        context: &BrokerContext,
        access: &Access,
        version: i16,
        request: &ProduceRequest,
    ) -> Result<Self, ErrorCode> {
        let Some(transactional_id) = &request.transactional_id else { return Ok(Self::default()) };
        let mut questions = Self {
            version,
            acks: request.acks,
            transactional_id: transactional_id.clone(),
            ..Self::default()
        };
        for (topic_place, topic) in request.topic_data.iter().enumerate() {
            let known = if version >= BY_ID_FROM {
                context.replicas.topic_by_id(topic.topic_id)
            } else {
                context.replicas.topic_by_name(&topic.name)
            };
            let Some(known) = known else { continue };
            // Its append is refused.
            if access.topic(Operation::Write, known.name()).is_err() {
                continue;
            }
            for (place, data) in topic.partition_data.iter().enumerate() {
                if let (Some(Records::Bytes(records)), Ok(replica)) =
                    (&data.records, known.partition(data.index))
                {
                    questions.add((topic_place, place), replica, records)?;
                }
            }
        }
        Ok(questions)
    }

    /// What cannot be asked is refused by the append itself, which finds the reason again.
    fn add(
        &mut self,
        place: (usize, usize),
        replica: Arc<Partition>,
        records: &[u8],
    ) -> Result<(), ErrorCode> {
        let Ok(header) = BatchHeader::parse(records) else { return Ok(()) };
        if !header.is_transactional() || !header.has_producer_id() {
            return Ok(());
        }
        let sequence = (self.version < ADDS_FROM).then_some(header.base_sequence);
        let (producer_id, producer_epoch) = (header.producer_id, header.producer_epoch);
        let (id, now_ms) = (&self.transactional_id, BrokerContext::now_ms());
        let check = replica.transactions().check(id, producer_id, producer_epoch, sequence, now_ms);
        if let Ok(TransactionCheck::Ask(guard)) = check {
            fits_question(self.asking.len(), self.producer, (producer_id, producer_epoch))?;
            self.producer = (producer_id, producer_epoch);
            let topic = match self.asking.last() {
                Some(last) if last.place.0 == place.0 => last.partition.topic.clone(),
                _ => Text::from(&**replica.topic()),
            };
            let partition = TopicPartition { topic, partition: replica.index() };
            self.asking.push(Asking { place, replica, partition, sequence, guard });
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.asking.is_empty()
    }

    /// Asks until every partition has an answer that counts, or none.
    pub(super) async fn ask(self, context: &BrokerContext, call: &Call) -> Verified {
        let caller = Caller::new(WriteCharge::of_request(&context.quotas, call));
        let Self { version, acks, transactional_id, producer, mut asking } = self;
        let Some(_held) = hold(&context.large_batches, &Asker::from(call), call.request_bytes, acks) else {
            return Verified(
                asking.iter().map(|one| (one.place, Err(ErrorCode::NotEnoughReplicas))).collect(),
            );
        };
        let (producer_id, producer_epoch) = producer;
        let mut verified = BTreeMap::new();
        for attempt in 1..=ATTEMPTS_MAX {
            let question = Question {
                transactional_id: transactional_id.clone(),
                producer_id,
                producer_epoch,
                partitions: asking.iter().map(|one| one.partition.clone()).collect(),
                add: version >= ADDS_FROM,
                producer: caller.clone(),
            };
            let codes = context.transactions.ask(&question).await;
            let codes = codes.unwrap_or_else(|error| vec![error; asking.len()]);
            for (mut one, code) in std::mem::take(&mut asking).into_iter().zip(codes) {
                if code != ErrorCode::None {
                    verified.insert(one.place, Err(error_for_produce(code, version)));
                    continue;
                }
                let transactions = one.replica.transactions();
                transactions.note_holder(producer_id, &transactional_id, BrokerContext::now_ms());
                if attempt == ATTEMPTS_MAX || transactions.is_verified(producer_id, one.guard) {
                    verified.insert(one.place, Ok(one.guard));
                } else if let Some(guard) = one.stand_again(&transactional_id, producer) {
                    one.guard = guard;
                    asking.push(one);
                }
            }
            if asking.is_empty() {
                break;
            }
        }
        Verified(verified)
    }
}

/// Whether a batch of the producer `next` can join a question about so many batches of `producer`. As in Kafka, a request has only one.
fn fits_question(batches: usize, producer: (i64, i16), next: (i64, i16)) -> Result<(), ErrorCode> {
    if batches > 0 && next != producer {
        return Err(ErrorCode::InvalidProducerIdMapping);
    }
    if batches < PARTITIONS_PER_TRANSACTION_MAX { Ok(()) } else { Err(ErrorCode::PolicyViolation) }
}

/// Counts a request that waits for the coordinator, until the result is dropped. `None`: too much of this client waits already.
fn hold(turns: &Turns, asker: &Asker, bytes: usize, acks: i16) -> Option<impl Sized + use<>> {
    Some((wait_with(turns, asker, bytes, acks)?, Memory::of_process().charge(bytes)))
}

impl Asking {
    /// The answer came too late: another question, unless the transaction is open by now or can never be.
    fn stand_again(&self, transactional_id: &str, (id, epoch): (i64, i16)) -> Option<VerificationGuard> {
        let now_ms = BrokerContext::now_ms();
        match self.replica.transactions().check(transactional_id, id, epoch, self.sequence, now_ms) {
            Ok(TransactionCheck::Ask(guard)) => Some(guard),
            Ok(TransactionCheck::Open) | Err(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_gets_one_question_that_a_transaction_has_room_for() {
        assert_eq!(fits_question(0, (0, 0), (7, 1)), Ok(()));
        assert_eq!(fits_question(PARTITIONS_PER_TRANSACTION_MAX - 1, (7, 1), (7, 1)), Ok(()));
        assert_eq!(
            fits_question(PARTITIONS_PER_TRANSACTION_MAX, (7, 1), (7, 1)),
            Err(ErrorCode::PolicyViolation)
        );
        for other in [(8, 1), (7, 2)] {
            assert_eq!(fits_question(1, (7, 1), other), Err(ErrorCode::InvalidProducerIdMapping));
        }
    }

    #[test]
    fn records_that_wait_for_the_coordinator_count_for_their_client() {
        let turns = Turns::new(1, 1);
        let waits = |user: &str| hold(&turns, &Asker::named(user), 10 << 20, -1);
        let mut held: Vec<_> = (0..10).map_while(|_| waits("eve")).collect();
        assert_eq!(held.len(), 3);
        assert!(waits("bob").is_some());
        held.clear();
        assert!(waits("eve").is_some());
    }
}
