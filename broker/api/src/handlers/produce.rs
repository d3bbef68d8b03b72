//! Produce 3-13: appends batches to the partitions that this broker leads.
//!
//! The broker appends everything when it dispatches the request, so that records of one connection keep their order.
//! With `acks=all`, the answer then waits until every member of the ISR has the records; the connection does not wait.
//! With `acks=0` there is no answer. If such a write fails, the broker closes the connection, because the client cannot
//! notice anything else.
//!
//! The first records of a transaction in a partition wait until the transaction's coordinator has confirmed them
//! (`produce_transactional.rs`). Until then, the connection dispatches nothing else.
//!
//! A few kilobytes can hold so many records, or so large ones, that checking them takes long. Such batches wait until it is the client's
//! turn, and the connection dispatches nothing else meanwhile either. Other clients are not delayed.
//!
//! If the topic requires schemas and this broker does not know a schema id, the batch waits in the same way, until the broker has read
//! the newest schemas. The producer may have registered it on another broker a moment ago.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_coordinator_runtime::caller::Account;
use ottla_coordinator_runtime::log::fate;
use ottla_coordinator_runtime::schemas::Patience;
use ottla_link::control_runtime::aside;
use ottla_metadata::internal_topics::is_internal;
use ottla_partitions::{
    AckState, AppendedRecords, ClientAppend, ClientRequest, Partition, PartitionId, ProduceRefusal, Waiter,
};
use ottla_security::memory::Memory;
use ottla_security::turns::Asker;
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::produce_request::TopicData;
use ottla_wire::messages::produce_response::{
    CurrentLeader, NodeEndpoint, PartitionResponse, RecordError, Response as TopicResponse,
};
use ottla_wire::messages::{ProduceRequest, ProduceResponse};
use ottla_wire::text::Text;

use super::authorization::{Access, Operation};
use super::produce_transactional::{Questions, Verified, has_transactional};
use super::{Answer, Call, Client, Dispatcher};
use crate::context::BrokerContext;
use crate::quotas::WriteCharge;

/// From this version on, requests identify topics by id.
const BY_ID_FROM: i16 = 13;
/// From this version on, an answer that sends the client elsewhere names the new leader (KIP-951).
const LEADER_HINT_FROM: i16 = 10;

/// Client id of Kafka's tools that write to internal topics. Anybody can choose it, so it also takes the right of a node: one record that
/// a coordinator cannot read keeps all groups or transactions of its partition from loading.
const ADMIN_CLIENT: &str = "__admin_client";

/// Once a request's records have taken as long as to check so many bytes, its other batches wait for turns.
const CHECKED_QUICKLY_BYTES_MAX: u64 = 8 << 20;
/// While a request waits, each of its topics and partitions counts as so many bytes of other requests, which take ten times their size.
const ENTRY_HELD_BYTES: usize = 16;
/// Why a client has to send large batches again.
const TOO_MUCH_WAITS: &str = "too many large batches from this client are waiting to be checked";
const OVER_QUOTA: &str = "the client is far above its producer_byte_rate quota";
const GROWN_TOO_MUCH: &str =
    "the client's batches have grown too much with the topic's compression.type; it has to wait";
const NO_REGISTRY: &str = "cannot check the schema ids: the schema registry is not available";

/// A partition that has not acknowledged its records yet.
struct Open {
    topic: usize,
    partition: usize,
    replica: Arc<Partition>,
    appended: AppendedRecords,
    /// It waits for the leader's own disk, because of `flush.messages`, and not for followers.
    is_own_disk: bool,
}

impl Open {
    fn wait(&self, waiter: &Arc<Waiter>) -> AckState {
        if self.is_own_disk {
            self.replica.await_synced(&self.appended, waiter)
        } else {
            self.replica.await_ack(&self.appended, waiter)
        }
    }

    fn result(&self) -> AckState {
        if self.is_own_disk {
            self.replica.synced_result(&self.appended)
        } else {
            // If only the lease is late, the records are in the log, and the client must not send them again as new ones.
            fate(&self.replica, &self.appended)
        }
    }
}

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
    dispatcher: &Dispatcher,
    client: &mut Client,
    call: Call,
    request: ProduceRequest,
) -> Answer {
    let context = &dispatcher.context;
    let allowance = Allowance::of(context, client, &call, request.acks);
    let throttle_time_ms = allowance.throttle_time_ms;
    let access = context.access(&call);
    let permitted = match &request.transactional_id {
        Some(id) => access.transactional_id(Operation::Write, id),
        // Whose transaction it is cannot be known, and so nobody has the right to it.
        None if has_transactional(&request) => Err(ErrorCode::TransactionalIdAuthorizationFailed),
        None => Ok(()),
    };
    if let Err(code) = permitted {
        let response = ProduceResponse { throttle_time_ms, ..refuse_all(&request, code) };
        return call.ready(&response).muted(throttle_time_ms);
    }
    let questions = Questions::of(context, &access, call.version, &request);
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
        let verified = questions.ask(&context).await;
        append(&context, call, access, request, verified, allowance).0.response().await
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
    let acks = request.acks;
    if !(-1..=1).contains(&acks) {
        return (
            call.ready(&refuse_all(&request, ErrorCode::InvalidRequiredAcks)).muted(throttle_time_ms),
            0,
        );
    }
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let is_admin = call.client_name() == ADMIN_CLIENT && access.cluster(Operation::ClusterAction).is_ok();
    let version = call.version;
    let mut append = Append {
        context: Arc::clone(context),
        access,
        is_admin,
        is_overdrawn,
        version,
        acks,
        verified,
        growth: None,
        growth_pause_ms: 0,
        checked_bytes: 0,
        error_text_bytes_left: ERROR_TEXT_BYTES_MAX,
        open: Vec::new(),
        large: Vec::new(),
        failed: false,
    };
    let responses = request
        .topic_data
        .into_iter()
        .enumerate()
        .map(|(index, topic)| append.topic(&call, index, topic))
        .collect();
    let mut response = ProduceResponse { responses, throttle_time_ms, ..Default::default() };
    let error_text_bytes = ERROR_TEXT_BYTES_MAX - append.error_text_bytes_left;
    if append.large.is_empty() {
        return (finish(call, append, response, timeout), error_text_bytes);
    }
    let answer = Answer::Exclusive(Box::pin(async move {
        let (context, asker) = (Arc::clone(&append.context), Asker::from(&call));
        if let Some(waits) = context.large_batches.wait_with(&asker, call.request_bytes) {
            let memory = Memory::of_process().charge(call.request_bytes);
            let took = append.in_turns(&asker, &mut response).await;
            let wait_ms = context.quotas.count_time(&call.principal, call.client_name(), took);
            response.throttle_time_ms = response.throttle_time_ms.max(wait_ms);
            // The client's next request can begin while followers copy this one's records.
            drop((waits, memory));
        } else {
            append.refuse_large(&mut response);
        }
        finish(call, append, response, timeout).response().await
    }));
    (answer, error_text_bytes)
}

/// Answers a request whose records are all appended or refused.
fn finish(call: Call, append: Append, mut response: ProduceResponse, timeout: Duration) -> Answer {
    let Append { context, acks, growth, growth_pause_ms, open, failed, .. } = append;
    let pause_ms = growth.map_or(0, |growth| growth.pause_ms().max(growth_pause_ms));
    let throttle_time_ms = response.throttle_time_ms.max(pause_ms);
    response.throttle_time_ms = throttle_time_ms;
    acknowledge(context, call, response, (acks, timeout), open, failed).muted(throttle_time_ms)
}

/// Answers at once, or when the records in `open` are acknowledged.
fn acknowledge(
    context: Arc<BrokerContext>,
    call: Call,
    mut response: ProduceResponse,
    (acks, timeout): (i16, Duration),
    open: Vec<Open>,
    failed: bool,
) -> Answer {
    let version = call.version;
    if acks == 0 {
        return if failed { Answer::Close("a write with acks=0 failed".into()) } else { Answer::None };
    }
    if call.version >= LEADER_HINT_FROM && failed {
        add_endpoints(&context, &call, &mut response);
    }
    if open.is_empty() {
        return call.ready(&response);
    }
    let waiter = Waiter::new(open.len());
    let open: Vec<Open> = open
        .into_iter()
        .filter(|open| {
            open.wait(&waiter) == AckState::Pending || {
                settle(&context, &mut response, open);
                waiter.complete_one();
                false
            }
        })
        .collect();
    if open.is_empty() {
        if call.version >= LEADER_HINT_FROM {
            add_endpoints(&context, &call, &mut response);
        }
        return call.ready(&response);
    }
    let at = call.clone();
    call.waiting(async move {
        let _ = tokio::time::timeout(timeout, waiter.wait()).await;
        for open in &open {
            settle(&context, &mut response, open);
        }
        if version >= LEADER_HINT_FROM {
            add_endpoints(&context, &at, &mut response);
        }
        response
    })
}

/// Writes the result for one partition into the answer. If another broker leads the partition now, the answer names
/// it (KIP-951), because that is what clients need when leadership moves while records are in flight.
fn settle(context: &BrokerContext, response: &mut ProduceResponse, open: &Open) {
    let code = match open.result() {
        AckState::Done => return,
        AckState::Pending => ErrorCode::RequestTimedOut,
        AckState::Failed(code) => code,
    };
    if let Some(answer) = response
        .responses
        .get_mut(open.topic)
        .and_then(|topic| topic.partition_responses.get_mut(open.partition))
    {
        answer.error_code = code.code();
        answer.base_offset = -1;
        answer.log_append_time_ms = -1;
        answer.log_start_offset = -1;
        if code == ErrorCode::NotLeaderOrFollower {
            answer.current_leader = leader_of(context, open.replica.id());
        }
    }
}

fn leader_of(context: &BrokerContext, id: PartitionId) -> CurrentLeader {
    let (leader_id, leader_epoch) = context.replicas.leader_of(id);
    CurrentLeader { leader_id, leader_epoch }
}

/// Records that take long to check, by their places in the request.
struct Large {
    topic: usize,
    partition: usize,
    replica: Arc<Partition>,
    records: Bytes,
}

struct Append {
    context: Arc<BrokerContext>,
    access: Access,
    /// Whether the client may write to internal topics.
    is_admin: bool,
    /// See [`Allowance::is_overdrawn`].
    is_overdrawn: bool,
    version: i16,
    acks: i16,
    verified: Verified,
    /// Counts what is written, from the first topic on that has a codec of its own. One small request could otherwise write gigabytes.
    growth: Option<WriteCharge>,
    /// How long the client's quota has it be quiet because of that.
    growth_pause_ms: i32,
    /// See [`AppendedRecords::work_bytes`].
    checked_bytes: u64,
    open: Vec<Open>,
    large: Vec<Large>,
    failed: bool,
    /// What is left of [`ERROR_TEXT_BYTES_MAX`].
    error_text_bytes_left: usize,
}

/// Bytes of all error messages in one response. A batch of a few hundred bytes can have a hundred faults, and a request very many batches.
const ERROR_TEXT_BYTES_MAX: usize = 1 << 20;

/// Leaves only the code of a refusal whose messages do not fit any more.
fn fit_texts(refusal: &mut ProduceRefusal, bytes_left: &mut usize) {
    let of_records: usize = refusal.record_errors.iter().map(|(_, message)| message.len()).sum();
    match bytes_left.checked_sub(of_records + refusal.message.len()) {
        Some(left) => *bytes_left = left,
        None => (refusal.record_errors, refusal.message) = Default::default(),
    }
}

impl Append {
    fn topic(&mut self, call: &Call, index: usize, topic: TopicData) -> TopicResponse {
        let TopicData { topic_id, name, partition_data } = topic;
        let replicas = &self.context.replicas;
        let known = if self.version >= BY_ID_FROM {
            let permitted = self.access.topic_by_id(Operation::Write, topic_id);
            permitted.and_then(|()| replicas.topic_by_id(topic_id).ok_or(ErrorCode::UnknownTopicId))
        } else {
            let permitted = self.access.topic(Operation::Write, &name);
            permitted.and_then(|()| replicas.topic_by_name(&name).ok_or(ErrorCode::UnknownTopicOrPartition))
        };
        let partition_responses = partition_data
            .into_iter()
            .enumerate()
            .map(|(position, data)| {
                let replica =
                    known.as_ref().map_err(|code| *code).and_then(|topic| topic.partition(data.index));
                let replica = replica.and_then(|replica| self.check_writable(replica));
                match replica {
                    Ok(replica) => self.partition(call, (index, position), &replica, data.records),
                    Err(code) => {
                        let mut refused = self.refused(data.index, ProduceRefusal::from(code));
                        if let (ErrorCode::NotLeaderOrFollower, Ok(topic)) = (code, &known) {
                            let id = PartitionId { topic_id: topic.id(), index: data.index };
                            refused.current_leader = leader_of(&self.context, id);
                        }
                        refused
                    }
                }
            })
            .collect();
        // The name is a part of the request, which must not stay in memory until the followers have answered.
        TopicResponse { topic_id, name: name.detached(), partition_responses }
    }

    /// Only coordinators may write to their own topics.
    fn check_writable(&self, replica: Arc<Partition>) -> Result<Arc<Partition>, ErrorCode> {
        if is_internal(replica.topic()) && !self.is_admin {
            return Err(ErrorCode::InvalidTopicException);
        }
        Ok(replica)
    }

    /// Appends the records of a partition. `place`: of the topic in the request, and of the partition in the topic.
    fn partition(
        &mut self,
        call: &Call,
        place: (usize, usize),
        replica: &Arc<Partition>,
        records: Option<Records>,
    ) -> PartitionResponse {
        let index = replica.index();
        let Some(Records::Bytes(records)) = records else {
            return self.refused(index, ProduceRefusal::from(ErrorCode::InvalidRecord));
        };
        if self.is_overdrawn {
            return self.refused(index, replica.refuse_for_now(&records, OVER_QUOTA));
        }
        if self.growth.is_none() && replica.recompresses() {
            self.growth = Some(WriteCharge::of_batches(&self.context.quotas, call));
        }
        if let Some(refused) = self.refuse_growth(replica, &records) {
            return refused;
        }
        if self.growth_to_wait_for(replica).is_some_and(Account::is_overdrawn) {
            // The rest of the request waits too, so that its batches keep their order.
            self.checked_bytes = u64::MAX;
        }
        if self.checked_bytes > CHECKED_QUICKLY_BYTES_MAX {
            return self.check_later(place, replica, records);
        }
        let length = records.len();
        let request = match self.request(place) {
            Ok(request) => request,
            Err(code) => return self.refused(index, ProduceRefusal::from(code)),
        };
        match append_quickly(&self.context, replica, records, &request) {
            ClientAppend::Over(appended) => self.appended(place, replica, length, appended),
            ClientAppend::Large(records) => {
                // To find that out took as long as to check a small batch.
                self.checked_bytes = self.checked_bytes.saturating_add(CHECKED_QUICKLY_BYTES_MAX / 2);
                self.check_later(place, replica, records)
            }
        }
    }

    /// Has the client send records again that could grow, if it is far ahead of its rate already.
    fn refuse_growth(&mut self, replica: &Partition, records: &[u8]) -> Option<PartitionResponse> {
        let growth = self.growth.as_ref().filter(|_| self.acks != 0 && replica.recompresses());
        let must_wait = growth.is_some_and(Account::is_overdrawn);
        must_wait.then(|| self.refused(replica.index(), replica.refuse_for_now(records, GROWN_TOO_MUCH)))
    }

    /// With `acks=0`, the client would not send them again. So these records wait here instead.
    fn growth_to_wait_for(&self, replica: &Partition) -> Option<&WriteCharge> {
        self.growth.as_ref().filter(|_| self.acks == 0 && replica.recompresses())
    }

    /// The response for the partition follows.
    fn check_later(
        &mut self,
        (topic, partition): (usize, usize),
        replica: &Arc<Partition>,
        records: Bytes,
    ) -> PartitionResponse {
        self.large.push(Large { topic, partition, replica: Arc::clone(replica), records });
        PartitionResponse::default()
    }

    fn request(&self, (topic, partition): (usize, usize)) -> Result<ClientRequest, ErrorCode> {
        let verified = self.verified.of(topic, partition)?;
        let now_ms = BrokerContext::now_ms();
        Ok(ClientRequest { acks: self.acks, version: self.version, verified, now_ms, has_turn: false })
    }

    /// Has the client send its large batches again, because too many wait already.
    fn refuse_large(&mut self, response: &mut ProduceResponse) {
        for Large { topic, partition, replica, records } in std::mem::take(&mut self.large) {
            let refusal = replica.refuse_for_now(&records, TOO_MUCH_WAITS);
            let answer = self.refused(replica.index(), refusal);
            put(response, (topic, partition), answer);
        }
    }

    /// Appends the batches that were left for later, one in each turn: a request can have thousands. Returns how long it has computed.
    async fn in_turns(&mut self, asker: &Asker, response: &mut ProduceResponse) -> Duration {
        let (context, mut took) = (Arc::clone(&self.context), Duration::ZERO);
        let mut timed = |work: &mut dyn FnMut()| {
            let began = Instant::now();
            aside(work);
            took += began.elapsed();
        };
        let first = context.small_batches.first_in_queue(asker).await;
        for large in std::mem::take(&mut self.large) {
            if let Some(growth) = self.growth_to_wait_for(&large.replica) {
                growth.wait_for_room().await;
            }
            let _turn = context.small_batches.next().await;
            timed(&mut || self.small(&large, response));
        }
        drop(first);
        if self.large.is_empty() {
            return took;
        }
        let needs_schemas = self.large.iter().any(|large| large.replica.schema_validation().is_some());
        let has_caught_up = needs_schemas && context.schemas.try_to_catch_up().await;
        let patience = if has_caught_up { Patience::CaughtUp } else { Patience::Behind };
        let _first = context.large_batches.first_in_queue(asker).await;
        for large in std::mem::take(&mut self.large) {
            if let Some(growth) = self.growth_to_wait_for(&large.replica) {
                growth.wait_for_room().await;
            }
            let _turn = context.large_batches.next().await;
            timed(&mut || self.large(&large, patience, response));
        }
        took
    }

    /// Appends records and completes the response, unless they are large. Then they go back into the list.
    fn small(&mut self, large: &Large, response: &mut ProduceResponse) {
        let Large { topic, partition, replica, records } = large;
        let place = (*topic, *partition);
        if let Some(refused) = self.refuse_growth(replica, records) {
            return put(response, place, refused);
        }
        // If a request names a partition twice, its batches keep their order.
        let is_behind = !self.large.is_empty();
        let appended = self.request(place).ok().filter(|_| !is_behind).map(|request| {
            append_quickly(
                &self.context,
                replica,
                records.clone(),
                &ClientRequest { has_turn: true, ..request },
            )
        });
        if let Some(ClientAppend::Over(appended)) = appended {
            let answer = self.appended(place, replica, records.len(), appended);
            put(response, place, answer);
        } else {
            self.check_later(place, replica, records.clone());
        }
    }

    /// Appends records that take long to check, and completes the response.
    fn large(&mut self, large: &Large, patience: Patience, response: &mut ProduceResponse) {
        let Large { topic, partition, replica, records } = large;
        let (place, length) = ((*topic, *partition), records.len());
        if let Some(refused) = self.refuse_growth(replica, records) {
            return put(response, place, refused);
        }
        let answer = match self.request(place) {
            Ok(request) => {
                let appended = append_slowly(&self.context, replica, records.clone(), &request, patience);
                self.appended(place, replica, length, appended)
            }
            Err(code) => self.refused(replica.index(), ProduceRefusal::from(code)),
        };
        put(response, place, answer);
    }

    fn appended(
        &mut self,
        (topic, partition): (usize, usize),
        replica: &Arc<Partition>,
        length: usize,
        appended: Result<AppendedRecords, ProduceRefusal>,
    ) -> PartitionResponse {
        let index = replica.index();
        match appended {
            Ok(appended) => {
                if let Some(growth) = &self.growth {
                    self.growth_pause_ms =
                        self.growth_pause_ms.max(growth.count_batch(appended.written_bytes));
                }
                self.checked_bytes = self.checked_bytes.saturating_add(appended.work_bytes);
                let records = usize::try_from(appended.last_offset - appended.base_offset + 1).unwrap_or(0);
                self.context.metrics.produced_bytes.inc_by(length as u64);
                self.context.metrics.produced_records.inc_by(records as u64);
                replica.traffic.produced_bytes.add(length);
                replica.traffic.produced_records.add(records);
                let open = |is_own_disk| Open {
                    topic,
                    partition,
                    replica: Arc::clone(replica),
                    appended,
                    is_own_disk,
                };
                // With `flush.messages=1`, the high watermark already waits for the disk.
                let waits_for_disk = if replica.is_synced_only() {
                    self.acks == 1
                } else {
                    self.acks != 0 && appended.is_flush_due
                };
                if waits_for_disk {
                    self.open.push(open(true));
                }
                if self.acks == -1 {
                    self.open.push(open(false));
                }
                PartitionResponse {
                    index,
                    base_offset: appended.base_offset,
                    log_append_time_ms: appended.log_append_time_ms,
                    log_start_offset: appended.log_start_offset,
                    ..Default::default()
                }
            }
            Err(refusal) => {
                if refusal.code != ErrorCode::NotLeaderOrFollower {
                    // It may have been checked up to its last record.
                    self.checked_bytes = self.checked_bytes.saturating_add(CHECKED_QUICKLY_BYTES_MAX / 2);
                }
                self.refused(index, refusal)
            }
        }
    }

    fn refused(&mut self, index: i32, mut refusal: ProduceRefusal) -> PartitionResponse {
        fit_texts(&mut refusal, &mut self.error_text_bytes_left);
        self.failed = true;
        self.context.metrics.failed_produces.inc();
        PartitionResponse {
            index,
            error_code: refusal.code.code(),
            base_offset: -1,
            log_start_offset: -1,
            record_errors: refusal
                .record_errors
                .into_iter()
                .map(|(batch_index, message)| RecordError {
                    batch_index,
                    batch_index_error_message: Some(message.into()),
                })
                .collect(),
            error_message: (!refusal.message.is_empty()).then(|| refusal.message.into()),
            current_leader: refusal
                .current_leader
                .map(|(leader_id, leader_epoch)| CurrentLeader { leader_id, leader_epoch })
                .unwrap_or_default(),
            ..Default::default()
        }
    }
}

fn append_quickly(
    context: &BrokerContext,
    replica: &Partition,
    records: Bytes,
    request: &ClientRequest,
) -> ClientAppend {
    let Some(demands) = replica.schema_validation() else {
        return replica.append_quickly(records, request, None);
    };
    let mut inspector = context.schemas.inspector(replica.topic(), demands, Patience::None);
    match replica.append_quickly(records.clone(), request, Some(&mut inspector)) {
        ClientAppend::Over(Err(refusal)) => {
            if inspector.finish() {
                ClientAppend::Over(Err(refusal))
            } else {
                ClientAppend::Large(records)
            }
        }
        other => other,
    }
}

fn append_slowly(
    context: &BrokerContext,
    replica: &Partition,
    records: Bytes,
    request: &ClientRequest,
    patience: Patience,
) -> Result<AppendedRecords, ProduceRefusal> {
    let Some(demands) = replica.schema_validation() else {
        return replica.append_of_client(records, request, None);
    };
    let mut inspector = context.schemas.inspector(replica.topic(), demands, patience);
    let appended = replica.append_of_client(records.clone(), request, Some(&mut inspector));
    appended.map_err(
        |refusal| if inspector.finish() { refusal } else { replica.refuse_for_now(&records, NO_REGISTRY) },
    )
}

/// Completes the response with the answer for a partition.
fn put(response: &mut ProduceResponse, (topic, partition): (usize, usize), answer: PartitionResponse) {
    let answers = response.responses.get_mut(topic).map(|topic| &mut topic.partition_responses);
    if let Some(place) = answers.and_then(|answers| answers.get_mut(partition)) {
        *place = answer;
    }
}

fn refuse_all(request: &ProduceRequest, code: ErrorCode) -> ProduceResponse {
    let responses = request
        .topic_data
        .iter()
        .map(|topic| TopicResponse {
            topic_id: topic.topic_id,
            name: topic.name.clone(),
            partition_responses: topic
                .partition_data
                .iter()
                .map(|data| PartitionResponse {
                    index: data.index,
                    error_code: code.code(),
                    base_offset: -1,
                    ..Default::default()
                })
                .collect(),
        })
        .collect();
    ProduceResponse { responses, ..Default::default() }
}

/// Adds the addresses of the leaders that the answer names.
fn add_endpoints(context: &BrokerContext, call: &Call, response: &mut ProduceResponse) {
    let mut leaders: Vec<i32> = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses)
        .map(|partition| partition.current_leader.leader_id)
        .filter(|leader| *leader >= 0)
        .collect();
    leaders.sort_unstable();
    leaders.dedup();
    response.node_endpoints = leaders
        .into_iter()
        .filter_map(|node_id| {
            let node = context.node(node_id, &call.listener)?;
            Some(NodeEndpoint { node_id, host: node.host, port: node.port, rack: node.rack.map(Text::from) })
        })
        .collect();
    // A leader that this listener does not lead to is of no use to the client.
    let is_named = |id: i32| response.node_endpoints.iter().any(|endpoint| endpoint.node_id == id);
    for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses) {
        if !is_named(partition.current_leader.leader_id) {
            partition.current_leader = CurrentLeader::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_all_refusals_of_a_request_share_a_limit() {
        let mut bytes_left = 250;
        let kept = [(); 3].map(|()| {
            let mut refusal = ProduceRefusal::from(ErrorCode::InvalidRecord);
            (refusal.message, refusal.record_errors) = ("m".repeat(20), vec![(0, "r".repeat(40)); 2]);
            fit_texts(&mut refusal, &mut bytes_left);
            assert_eq!(refusal.code, ErrorCode::InvalidRecord);
            (refusal.message.len(), refusal.record_errors.len())
        });
        assert_eq!(kept, [(20, 2), (20, 2), (0, 0)]);
    }
}
