//! Builds the parts of a response: refusals, and the leaders that it sends the client to.

use ottla_api::context::BrokerContext;
use ottla_partitions::{PartitionId, ProduceRefusal};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::produce_response::{
    CurrentLeader, NodeEndpoint, PartitionResponse, RecordError, Response as TopicResponse,
};
use ottla_wire::messages::{ProduceRequest, ProduceResponse};
use ottla_wire::text::Text;

use crate::Call;

/// From this version on, an answer that sends the client elsewhere names the new leader (KIP-951).
const LEADER_HINT_FROM: i16 = 10;
/// Bytes of all error messages in one response. A batch of a few hundred bytes can have a hundred faults, and a request very many batches.
const ERROR_TEXT_BYTES_MAX: usize = 1 << 20;

/// Where a partition stands in the request, and so in the response.
#[derive(Clone, Copy)]
pub(super) struct Place {
    /// The position of its topic in the request.
    pub(super) topic: usize,
    /// Its position in that topic.
    pub(super) partition: usize,
}

impl Place {
    pub(super) fn find(self, response: &mut ProduceResponse) -> Option<&mut PartitionResponse> {
        response.responses.get_mut(self.topic)?.partition_responses.get_mut(self.partition)
    }

    /// Completes the response with the answer for this partition.
    pub(super) fn put(self, response: &mut ProduceResponse, answer: PartitionResponse) {
        if let Some(place) = self.find(response) {
            *place = answer;
        }
    }
}

/// The refusals of one request.
pub(super) struct Refusals {
    is_empty: bool,
    /// What is left of [`ERROR_TEXT_BYTES_MAX`].
    text_bytes_left: usize,
}

impl Refusals {
    pub(super) fn new() -> Self {
        Self { is_empty: true, text_bytes_left: ERROR_TEXT_BYTES_MAX }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.is_empty
    }

    pub(super) fn text_bytes(&self) -> usize {
        ERROR_TEXT_BYTES_MAX - self.text_bytes_left
    }

    /// Returns the answer for the partition with this index.
    pub(super) fn add(&mut self, index: i32, mut refusal: ProduceRefusal) -> PartitionResponse {
        fit_texts(&mut refusal, &mut self.text_bytes_left);
        self.is_empty = false;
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
                .map(|(leader, epoch)| CurrentLeader { leader_id: leader.0, leader_epoch: epoch.0 })
                .unwrap_or_default(),
            ..Default::default()
        }
    }
}

/// Leaves only the code of a refusal whose messages do not fit any more.
fn fit_texts(refusal: &mut ProduceRefusal, bytes_left: &mut usize) {
    let of_records: usize = refusal.record_errors.iter().map(|(_, message)| message.len()).sum();
    match bytes_left.checked_sub(of_records + refusal.message.len()) {
        Some(left) => *bytes_left = left,
        None => (refusal.record_errors, refusal.message) = Default::default(),
    }
}

pub(super) fn refuse_all(request: &ProduceRequest, code: ErrorCode) -> ProduceResponse {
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

pub(super) fn leader_of(context: &BrokerContext, id: PartitionId) -> CurrentLeader {
    let (leader, epoch) = context.replicas.leader_of(id);
    CurrentLeader { leader_id: leader.0, leader_epoch: epoch.0 }
}

/// Adds the addresses of the leaders that the answer names.
pub(super) fn add_endpoints(context: &BrokerContext, call: &Call, response: &mut ProduceResponse) {
    if call.version < LEADER_HINT_FROM {
        return;
    }
    let leaders: Vec<i32> = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses)
        .map(|partition| partition.current_leader.leader_id)
        .filter(|leader| *leader >= 0)
        .collect();
    response.node_endpoints = context
        .endpoints(leaders, &call.listener)
        .map(|node| NodeEndpoint {
            node_id: node.id,
            host: node.host,
            port: node.port,
            rack: node.rack.map(Text::from),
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
