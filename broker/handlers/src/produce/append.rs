//! Decides for each batch of a request: refuse it, append it at once, or defer it until the client has a turn.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_api::quotas::WriteCharge;
use ottla_coordinator_runtime::schemas::Patience;
use ottla_metadata::internal_topics::is_internal;
use ottla_partitions::{
    AppendedRecords, ClientAppend, ClientRequest, Partition, PartitionId, ProduceRefusal, Writer,
};
use ottla_security::asker::Asker;
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::produce_request::TopicData;
use ottla_wire::messages::produce_response::{PartitionResponse, Response as TopicResponse};
use ottla_wire::messages::{ProduceRequest, ProduceResponse};

use super::BY_ID_FROM;
use super::acks::Acks;
use super::growth::Growth;
use super::response::{Place, Refusals, leader_of};
use super::schemas::{append_quickly, append_slowly};
use super::transactional::Verified;
use crate::{Answer, Call};

/// Client id of Kafka's tools that write to internal topics. Anybody can choose it, so it also takes the right of a node: one record that
/// a coordinator cannot read keeps all groups or transactions of its partition from loading.
const ADMIN_CLIENT: &str = "__admin_client";

/// Once a request's records have taken as long as to check so many bytes, its other batches wait for turns.
const CHECKED_QUICKLY_BYTES_MAX: u64 = 8 << 20;
/// What a check counts as if it ends without saying how much work it was.
const UNFINISHED_CHECK_BYTES: u64 = CHECKED_QUICKLY_BYTES_MAX / 2;

const OVER_QUOTA: &str = "the client is far above its producer_byte_rate quota";
const GROWN_TOO_MUCH: &str =
    "the client's batches have grown too much with the topic's compression.type; it has to wait";

/// Refuses records whose transaction the coordinator has not confirmed. If the producer will send them again, its next batch must not
/// overtake them: a partition that does not know a producer takes any sequence as its first.
fn unverified(replica: &Partition, records: &[u8], code: ErrorCode) -> ProduceRefusal {
    if matches!(code, ErrorCode::NotEnoughReplicas | ErrorCode::ConcurrentTransactions) {
        drop(replica.as_leader().refuse_for_now(records, ""));
    }
    ProduceRefusal::from(code)
}

/// Records that wait for a turn.
pub(super) struct Deferred {
    pub(super) place: Place,
    replica: Arc<Partition>,
    records: Bytes,
}

/// The deferred batches of a request, in their order.
struct Backlog<B> {
    batches: Vec<B>,
    partitions: HashSet<PartitionId>,
}

impl<B> Backlog<B> {
    fn new() -> Self {
        Self { batches: Vec::new(), partitions: HashSet::new() }
    }

    fn push(&mut self, partition: PartitionId, batch: B) {
        self.partitions.insert(partition);
        self.batches.push(batch);
    }

    /// Whether a further batch for this partition has to wait too. If a request names a partition twice, its batches keep their order.
    fn holds_up(&self, partition: PartitionId) -> bool {
        self.partitions.contains(&partition)
    }

    fn take(&mut self) -> Vec<B> {
        self.partitions.clear();
        std::mem::take(&mut self.batches)
    }
}

/// One request while its batches are appended.
pub(super) struct Append {
    context: Arc<BrokerContext>,
    access: Access,
    /// Whether the client may write to internal topics.
    is_admin: bool,
    /// The client is far above its quota, so all its records are refused.
    is_overdrawn: bool,
    writer: Writer,
    version: i16,
    verified: Verified,
    growth: Growth,
    /// See [`AppendedRecords::work_bytes`].
    checked_bytes: u64,
    /// A batch waits for the client's rate. The rest of the request waits too, so that its batches keep their order.
    waits_for_rate: bool,
    deferred: Backlog<Deferred>,
    refusals: Refusals,
    acks: Acks,
}

impl Append {
    pub(super) fn new(
        context: &Arc<BrokerContext>,
        call: &Call,
        access: Access,
        request: &ProduceRequest,
        verified: Verified,
        is_overdrawn: bool,
    ) -> Self {
        let is_admin = call.client_name() == ADMIN_CLIENT && access.cluster(Operation::ClusterAction).is_ok();
        Self {
            context: Arc::clone(context),
            access,
            is_admin,
            is_overdrawn,
            writer: Writer::of(&Asker::from(call)),
            version: call.version,
            verified,
            growth: Growth::new(request.acks),
            checked_bytes: 0,
            waits_for_rate: false,
            deferred: Backlog::new(),
            refusals: Refusals::new(),
            acks: Acks::of(request),
        }
    }

    /// Handles the batches of the topic at this position in the request.
    pub(super) fn topic(&mut self, call: &Call, position: usize, topic: TopicData) -> TopicResponse {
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
            .map(|(partition, data)| {
                let replica =
                    known.as_ref().map_err(|code| *code).and_then(|topic| topic.partition(data.index));
                let replica = replica.and_then(|replica| self.check_writable(replica));
                match replica {
                    Ok(replica) => {
                        self.partition(call, Place { topic: position, partition }, &replica, data.records)
                    }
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

    fn partition(
        &mut self,
        call: &Call,
        place: Place,
        replica: &Arc<Partition>,
        records: Option<Records>,
    ) -> PartitionResponse {
        let index = replica.index();
        let Some(Records::Bytes(records)) = records else {
            return self.refused(index, ProduceRefusal::from(ErrorCode::InvalidRecord));
        };
        if self.is_overdrawn {
            return self.refused(index, replica.as_leader().refuse_for_now(&records, OVER_QUOTA));
        }
        replica.last_writer.set(self.writer);
        self.growth.watch(replica, &self.context.quotas, call);
        if self.growth.must_refuse(replica) {
            return self.refused(index, replica.as_leader().refuse_for_now(&records, GROWN_TOO_MUCH));
        }
        self.waits_for_rate |= self.growth.must_wait(replica);
        let follows_deferred = || self.deferred.holds_up(replica.id());
        if self.waits_for_rate || self.checked_bytes > CHECKED_QUICKLY_BYTES_MAX || follows_deferred() {
            return self.defer(place, replica, records);
        }
        let length = records.len();
        let request = match self.request(place) {
            Ok(request) => request,
            Err(code) => return self.refused(index, unverified(replica, &records, code)),
        };
        match append_quickly(&self.context, replica, records, &request) {
            ClientAppend::Over(appended) => self.appended(place, replica, length, appended),
            ClientAppend::Large(records) => {
                // To find that out took as long as to check a small batch.
                self.count_check(UNFINISHED_CHECK_BYTES);
                self.defer(place, replica, records)
            }
        }
    }

    /// Returns a stand-in: the response for the partition follows.
    fn defer(&mut self, place: Place, replica: &Arc<Partition>, records: Bytes) -> PartitionResponse {
        self.deferred.push(replica.id(), Deferred { place, replica: Arc::clone(replica), records });
        PartitionResponse::default()
    }

    pub(super) fn has_deferred(&self) -> bool {
        !self.deferred.batches.is_empty()
    }

    pub(super) fn take_deferred(&mut self) -> Vec<Deferred> {
        self.deferred.take()
    }

    pub(super) fn deferred_need_schemas(&self) -> bool {
        self.deferred.batches.iter().any(|batch| batch.replica.schema_validation().is_some())
    }

    /// See [`Growth::to_wait_for`].
    pub(super) fn charge_to_wait_for(&self, batch: &Deferred) -> Option<&WriteCharge> {
        self.growth.to_wait_for(&batch.replica)
    }

    /// Appends a deferred batch, unless it is large. Then it is deferred again.
    pub(super) fn small_batch(&mut self, batch: &Deferred) -> PartitionResponse {
        let Deferred { place, replica, records } = batch;
        if self.growth.must_refuse(replica) {
            return self.refuse_for_now(batch, GROWN_TOO_MUCH);
        }
        let Some(request) = self.request(*place).ok().filter(|_| !self.deferred.holds_up(replica.id()))
        else {
            return self.defer(*place, replica, records.clone());
        };
        let request = ClientRequest { has_turn: true, ..request };
        match append_quickly(&self.context, replica, records.clone(), &request) {
            ClientAppend::Over(appended) => self.appended(*place, replica, records.len(), appended),
            ClientAppend::Large(_) => self.defer(*place, replica, records.clone()),
        }
    }

    /// Appends a deferred batch, however long it takes to check.
    pub(super) fn large_batch(&mut self, batch: &Deferred, patience: Patience) -> PartitionResponse {
        let Deferred { place, replica, records } = batch;
        if self.growth.must_refuse(replica) {
            return self.refuse_for_now(batch, GROWN_TOO_MUCH);
        }
        let request = match self.request(*place) {
            Ok(request) => request,
            Err(code) => return self.refused(replica.index(), unverified(replica, records, code)),
        };
        let appended = append_slowly(&self.context, replica, records.clone(), &request, patience);
        self.appended(*place, replica, records.len(), appended)
    }

    /// Has the client send a deferred batch again.
    pub(super) fn refuse_for_now(&mut self, batch: &Deferred, reason: &'static str) -> PartitionResponse {
        self.refused(batch.replica.index(), batch.replica.as_leader().refuse_for_now(&batch.records, reason))
    }

    /// The bytes of the error messages so far.
    pub(super) fn error_text_bytes(&self) -> usize {
        self.refusals.text_bytes()
    }

    /// Answers a request whose records are all appended or refused.
    pub(super) fn answer(self, call: Call, mut response: ProduceResponse) -> Answer {
        let throttle_time_ms = response.throttle_time_ms.max(self.growth.pause_ms());
        response.throttle_time_ms = throttle_time_ms;
        self.acks.answer(self.context, call, response, !self.refusals.is_empty()).muted(throttle_time_ms)
    }

    fn request(&self, place: Place) -> Result<ClientRequest, ErrorCode> {
        let verified = self.verified.of(place.topic, place.partition)?;
        let now_ms = BrokerContext::now_ms();
        Ok(ClientRequest {
            acks: self.acks.required(),
            version: self.version,
            verified,
            now_ms,
            has_turn: false,
        })
    }

    fn count_check(&mut self, work_bytes: u64) {
        self.checked_bytes = self.checked_bytes.saturating_add(work_bytes);
    }

    /// Counts the outcome of an append of `length` bytes, and returns the response for its partition.
    fn appended(
        &mut self,
        place: Place,
        replica: &Arc<Partition>,
        length: usize,
        appended: Result<AppendedRecords, ProduceRefusal>,
    ) -> PartitionResponse {
        let index = replica.index();
        let appended = match appended {
            Ok(appended) => appended,
            Err(refusal) => {
                if refusal.code != ErrorCode::NotLeaderOrFollower {
                    // It may have been checked up to its last record.
                    self.count_check(UNFINISHED_CHECK_BYTES);
                }
                return self.refused(index, refusal);
            }
        };
        self.growth.count(appended.written_bytes);
        self.count_check(appended.work_bytes);
        let records = usize::try_from(appended.last_offset - appended.base_offset + 1).unwrap_or(0);
        self.context.metrics.produced_bytes.inc_by(length as u64);
        self.context.metrics.produced_records.inc_by(records as u64);
        replica.traffic.produced_bytes.add(length);
        replica.traffic.produced_records.add(records);
        self.acks.expect(place, replica, appended);
        PartitionResponse {
            index,
            base_offset: appended.base_offset.0,
            log_append_time_ms: appended.log_append_time_ms,
            log_start_offset: appended.log_start_offset.0,
            ..Default::default()
        }
    }

    fn refused(&mut self, index: i32, refusal: ProduceRefusal) -> PartitionResponse {
        self.context.metrics.failed_produces.inc();
        self.refusals.add(index, refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deferred_batch_holds_up_only_its_own_partition() {
        let partition = |topic: u128, index| PartitionId { topic_id: uuid::Uuid::from_u128(topic), index };
        let mut backlog = Backlog::new();
        backlog.push(partition(1, 0), "first");
        backlog.push(partition(1, 0), "second");
        let asked = [partition(1, 0), partition(1, 1), partition(2, 0)];
        assert_eq!(asked.map(|partition| backlog.holds_up(partition)), [true, false, false]);
        assert_eq!(backlog.take(), ["first", "second"]);
        assert!(!backlog.holds_up(partition(1, 0)), "the next round begins with the first batch");
    }
}
