//! AddPartitionsToTxn 0-5: adds partitions to a transaction. Brokers use version 4 and later, for several transactions at once:
//! either to add partitions for a producer or only to check them (KIP-890).

use std::sync::Arc;

use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_api::quotas::WriteCharge;
use ottla_coordinator::group::TopicPartition;
use ottla_coordinator::transaction::{
    AddPartitions, PRODUCER_FENCED_SINCE_ADD_PARTITIONS, TransactionVersion, for_request_version,
};
use ottla_coordinator_runtime::caller::Caller;
use ottla_coordinator_runtime::transactions::verification::ADDITION_WAIT_MS_MAX;
use ottla_metadata::image::MetadataImage;
use ottla_security::asker::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::add_partitions_to_txn_request::Transaction;
use ottla_wire::messages::add_partitions_to_txn_response::{
    ResultsByPartition, ResultsByTopicV3AndBelow, ResultsByTopicV3AndBelowResultsByPartition,
    ResultsByTransaction, TopicResult,
};
use ottla_wire::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use ottla_wire::text::Text;

use super::{Answer, Call};

/// From this version on several transactions are asked about at once.
pub(super) const MANY_FROM: i16 = 4;
/// From this version on brokers add for producers of transactions version 2.
const VERSION_2_FROM: i16 = 5;

/// One transaction of a request, whatever its version.
struct Asked {
    transactional_id: Text,
    producer_id: i64,
    producer_epoch: i16,
    verify_only: bool,
    topics: Vec<(Text, Vec<i32>)>,
}

impl From<Transaction> for Asked {
    fn from(asked: Transaction) -> Self {
        Self {
            transactional_id: asked.transactional_id,
            producer_id: asked.producer_id,
            producer_epoch: asked.producer_epoch,
            verify_only: asked.verify_only,
            topics: asked.topics.into_iter().map(|topic| (topic.name, topic.partitions)).collect(),
        }
    }
}

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: AddPartitionsToTxnRequest) -> Answer {
    let context = Arc::clone(context);
    let version = call.version;
    if version < MANY_FROM {
        let asked = Asked {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request
                .v3_and_below_topics
                .into_iter()
                .map(|topic| (topic.name, topic.partitions))
                .collect(),
        };
        let refused = forbidden(&context.access(&call), &asked);
        let caller = call.caller.clone();
        return call.exclusive(async move {
            let codes = match refused {
                Some(codes) => codes,
                None => carry_out(&context, &caller, &caller, version, &asked).await,
            };
            let results_by_topic_v3_and_below = by_topic(&asked, &codes)
                .map(|(name, partitions)| ResultsByTopicV3AndBelow {
                    name,
                    results_by_partition: partitions
                        .map(|(partition_index, code)| ResultsByTopicV3AndBelowResultsByPartition {
                            partition_index,
                            partition_error_code: code.code(),
                        })
                        .collect(),
                })
                .collect();
            AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() }
        });
    }
    // Only brokers send this, and they have already checked the rights of their clients.
    if let Err(code) = context.access(&call).cluster(Operation::ClusterAction) {
        return call.ready(&AddPartitionsToTxnResponse { error_code: code.code(), ..Default::default() });
    }
    let of_owner = |owner: &Text| WriteCharge::of_owner(&context.quotas, Asker::from_broker(owner));
    let producer = request.owner.as_ref().map(of_owner).map(Caller::new).unwrap_or_default();
    let answer = async move {
        let asked = request.transactions.into_iter().map(Asked::from);
        let each = asked.map(|asked| one_of_many(&context, &producer, version, asked));
        let results_by_transaction = futures_util::future::join_all(each).await;
        AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() }
    };
    call.exclusive(answer)
}

async fn one_of_many(
    context: &BrokerContext,
    producer: &Caller,
    version: i16,
    asked: Asked,
) -> ResultsByTransaction {
    let codes = carry_out(context, &Caller::default(), producer, version, &asked).await;
    let topic_results = by_topic(&asked, &codes)
        .map(|(name, partitions)| TopicResult {
            name,
            results_by_partition: partitions
                .map(|(partition_index, code)| ResultsByPartition {
                    partition_index,
                    partition_error_code: code.code(),
                })
                .collect(),
        })
        .collect();
    ResultsByTransaction { transactional_id: asked.transactional_id, topic_results }
}

/// What a client that lacks a right is told, a code for each partition; none: it has them all.
fn forbidden(access: &Access, asked: &Asked) -> Option<Vec<ErrorCode>> {
    let partitions = || asked.topics.iter().map(|(topic, partitions)| (topic, partitions.len()));
    if let Err(code) = access.transactional_id(Operation::Write, &asked.transactional_id) {
        return Some(vec![code; partitions().map(|(_, count)| count).sum()]);
    }
    let mut is_refused = false;
    let codes = partitions().flat_map(|(topic, count)| {
        let permitted = access.topic(Operation::Write, topic);
        is_refused |= permitted.is_err();
        std::iter::repeat_n(permitted.err().unwrap_or(ErrorCode::OperationNotAttempted), count)
    });
    let codes = codes.collect();
    is_refused.then_some(codes)
}

/// The codes, given in the order of the request, by topic.
fn by_topic<'a>(
    asked: &'a Asked,
    codes: &'a [ErrorCode],
) -> impl Iterator<Item = (Text, impl Iterator<Item = (i32, ErrorCode)> + 'a)> + 'a {
    let mut rest = codes.iter().copied();
    asked.topics.iter().map(move |(name, partitions)| {
        let of_topic: Vec<(i32, ErrorCode)> = partitions.iter().copied().zip(rest.by_ref()).collect();
        (name.clone(), of_topic.into_iter())
    })
}

/// One code a partition, in the order of the request.
async fn carry_out(
    context: &BrokerContext,
    caller: &Caller,
    producer: &Caller,
    version: i16,
    asked: &Asked,
) -> Vec<ErrorCode> {
    if let Some(codes) = unknown(&context.image.current(), asked) {
        return codes;
    }
    let partitions: Vec<TopicPartition> = asked
        .topics
        .iter()
        .flat_map(|(topic, partitions)| {
            partitions.iter().map(|partition| TopicPartition { topic: topic.clone(), partition: *partition })
        })
        .collect();
    let count = partitions.len();
    let for_client = |error| for_request_version(error, version, PRODUCER_FENCED_SINCE_ADD_PARTITIONS);
    let (producer_id, producer_epoch) = (asked.producer_id, asked.producer_epoch);
    if asked.verify_only {
        let verified = context.transactions.query(&asked.transactional_id, |machine| {
            machine.verify(&asked.transactional_id, producer_id, producer_epoch, &partitions)
        });
        return verified.unwrap_or_else(|error| vec![for_client(error); count]);
    }
    let is_version_2 = version >= VERSION_2_FROM;
    let command = AddPartitions {
        transactional_id: asked.transactional_id.clone(),
        producer_id,
        producer_epoch,
        client_version: if is_version_2 { TransactionVersion::V2 } else { TransactionVersion::V0 },
        partitions,
        wait_ms_max: if is_version_2 { ADDITION_WAIT_MS_MAX } else { 0 },
    };
    let error = context.transactions.submit_for(caller, producer, command).await;
    vec![for_client(error); count]
}

/// If a partition does not exist nothing is added; none: all exist.
fn unknown(image: &MetadataImage, asked: &Asked) -> Option<Vec<ErrorCode>> {
    let mut all_exist = true;
    let codes = asked.topics.iter().flat_map(|(name, partitions)| {
        let count = image.topic_by_name(name).map_or(0, |topic| topic.partitions.len());
        partitions.iter().map(move |partition| usize::try_from(*partition).is_ok_and(|index| index < count))
    });
    let codes = codes.map(|exists| {
        all_exist &= exists;
        if exists { ErrorCode::OperationNotAttempted } else { ErrorCode::UnknownTopicOrPartition }
    });
    let codes = codes.collect();
    (!all_exist).then_some(codes)
}
