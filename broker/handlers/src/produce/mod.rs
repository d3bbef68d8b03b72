//! Produce 3-13: appends batches to the partitions that this broker leads.
//!
//! The broker appends everything when it dispatches the request, so that records of one connection keep their order.
//! With `acks=all`, the answer then waits until every member of the ISR has the records; the connection does not wait.
//! With `acks=0` there is no answer. If such a write fails, the broker closes the connection, because the client cannot
//! notice anything else.
//!
//! The first records of a transaction in a partition wait until the transaction's coordinator has confirmed them
//! (`transactional.rs`). Until then, the connection dispatches nothing else.
//!
//! A few kilobytes can hold so many records, or so large ones, that checking them takes long. Such batches wait until it is the client's
//! turn, and the connection dispatches nothing else meanwhile either. Other clients are not delayed.
//!
//! If the topic requires schemas and this broker does not know a schema id, the batch waits in the same way, until the broker has read
//! the newest schemas. The producer may have registered it on another broker a moment ago.
//!
//! | module | contents |
//! |---|---|
//! | `transactional` | asks the coordinator before the first records of a transaction |
//! | `append` | decides for each batch: refuse it, append it at once, or defer it |
//! | `turns` | appends the deferred batches when it is the client's turn |
//! | `growth` | limits batches that grow because their topic has another codec |
//! | `schemas` | appends with a check of the schema ids, if the topic requires one |
//! | `acks` | waits for the followers or the disk, and then answers |
//! | `response` | refusals, and the leaders that a response names |

mod acks;
mod append;
mod growth;
mod response;
mod schemas;
mod transactional;
mod turns;

use std::sync::Arc;

use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_link::control_runtime::aside;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::produce_request::TopicData;
use ottla_wire::messages::{ProduceRequest, ProduceResponse};

use super::{Answer, Call, Client};
use append::Append;
use response::refuse_all;
use transactional::{Questions, Verified, has_transactional};

/// From this version on, requests identify topics by id.
const BY_ID_FROM: i16 = 13;
/// While a request waits, each of its topics and partitions counts as so many bytes of other requests, which take ten times their size.
const ENTRY_HELD_BYTES: usize = 16;
/// A request with more topics and partitions is dispatched beside the workers. It goes on there after it has waited for the coordinator.
const ENTRIES_ON_WORKER_MAX: usize = 5_000;

/// What the quota says about a request.
#[derive(Clone, Copy)]
struct Allowance {
    /// The client has to be quiet for at least this long afterwards.
    throttle_time_ms: i32,
    /// Its records are refused. Otherwise, a client could send each request on a new connection and never wait.
    is_overdrawn: bool,
}

impl Allowance {
    fn of(context: &BrokerContext, client: &mut Client, call: &Call, acks: i16) -> Self {
        // With acks=0, the records would be lost. A client that keeps its connection is slowed down anyway.
        let may_refuse = !std::mem::replace(&mut client.has_produced, true) || acks != 0;
        // As in Kafka, the size of the whole request counts, not only its records.
        let bytes = call.request_bytes as u64;
        let counted = context.quotas.count_produced(&call.principal, call.client_name(), bytes, may_refuse);
        Self { throttle_time_ms: counted.unwrap_or_else(|wait_ms| wait_ms), is_overdrawn: counted.is_err() }
    }
}

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    client: &mut Client,
    call: Call,
    request: ProduceRequest,
) -> Answer {
    let allowance = Allowance::of(context, client, &call, request.acks);
    let throttle_time_ms = allowance.throttle_time_ms;
    let access = context.access(&call);
    let permitted = match &request.transactional_id {
        Some(id) => access.transactional_id(Operation::Write, id),
        // Whose transaction it is cannot be known, and so nobody has the right to it.
        None if has_transactional(&request) => Err(ErrorCode::TransactionalIdAuthorizationFailed),
        None => Ok(()),
    };
    // Before the coordinator is asked, which would add the partitions to the transaction.
    let acks = if (-1..=1).contains(&request.acks) { Ok(()) } else { Err(ErrorCode::InvalidRequiredAcks) };
    let questions =
        match permitted.and(acks).and_then(|()| Questions::of(context, &access, call.version, &request)) {
            Ok(questions) => questions,
            Err(_) if request.acks == 0 => return acks::close_after_failure(),
            Err(code) => {
                let response = ProduceResponse { throttle_time_ms, ..refuse_all(&request, code) };
                return call.ready(&response).muted(throttle_time_ms);
            }
        };
    let entries = |topic: &TopicData| topic.name.len() + (1 + topic.partition_data.len()) * ENTRY_HELD_BYTES;
    client.held_bytes = call.client_name().len() + request.topic_data.iter().map(entries).sum::<usize>();
    if questions.is_empty() {
        let (answer, error_text_bytes) =
            append(context, call, access, request, Verified::default(), allowance);
        client.held_bytes += error_text_bytes;
        return answer;
    }
    let context = Arc::clone(context);
    Answer::Exclusive(Box::pin(async move {
        let verified = questions.ask(&context, &call).await;
        let count: usize = request.topic_data.iter().map(|topic| 1 + topic.partition_data.len()).sum();
        let work = || append(&context, call, access, request, verified, allowance).0;
        let answer = if count > ENTRIES_ON_WORKER_MAX { aside(work) } else { work() };
        answer.response().await
    }))
}

/// Appends the records. Returns the answer, and the bytes of the error messages that it has so far.
fn append(
    context: &Arc<BrokerContext>,
    call: Call,
    access: Access,
    request: ProduceRequest,
    verified: Verified,
    Allowance { throttle_time_ms, is_overdrawn }: Allowance,
) -> (Answer, usize) {
    let mut append = Append::new(context, &call, access, &request, verified, is_overdrawn);
    let acks = request.acks;
    let topics = request.topic_data.into_iter().enumerate();
    let responses = topics.map(|(position, topic)| append.topic(&call, position, topic)).collect();
    let mut response = ProduceResponse { responses, throttle_time_ms, ..Default::default() };
    let error_text_bytes = append.error_text_bytes();
    if !append.has_deferred() {
        return (append.answer(call, response), error_text_bytes);
    }
    let context = Arc::clone(context);
    let answer = Answer::Exclusive(Box::pin(async move {
        turns::append_deferred(&context, &call, acks, &mut append, &mut response).await;
        append.answer(call, response).response().await
    }));
    (answer, error_text_bytes)
}
