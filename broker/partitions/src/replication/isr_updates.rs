//! Sends the ISR proposals of all partitions that this broker leads to the controller, in batches, and passes the answers on.
//!
//! The next batch is collected while one is sent. If a batch gets no answer, nobody knows whether it was committed. Its
//! partitions are told so and propose again. This is safe, because the controller compares the partition epoch before it changes
//! anything.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};
use ottla_link::log_limit::LogLimit;
use ottla_link::{ControllerClient, SubmitError};
use ottla_proto::controller::{
    AlterPartitions, AlterPartitionsReply, AlteredPartition, IsrMember, PartitionAlteration,
};
use ottla_replica::{Input, IsrAnswer, IsrState};
use ottla_wire::error_code::ErrorCode;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::manager::ReplicaManager;
use crate::shared::{IsrProposal, PartitionId};

/// Partitions in one request: a broker that loses a peer shrinks the ISR of all that it leads.
const BATCH_PARTITIONS_MAX: usize = 1_000;

/// Sends proposals until cancelled.
pub async fn run(manager: Arc<ReplicaManager>, client: Arc<ControllerClient>, stop: CancellationToken) {
    loop {
        let proposals = tokio::select! {
            () = stop.cancelled() => return,
            proposals = manager.shared().isr_queue.take() => proposals,
        };
        let mut proposals: Vec<IsrProposal> = proposals.into_values().collect();
        proposals.sort_by_key(|proposal| proposal.id);
        for batch in proposals.chunks(BATCH_PARTITIONS_MAX) {
            let grant = &manager.shared().grant;
            let command = alter_partitions(
                manager.shared().options.broker_id,
                BrokerEpoch(grant.broker_epoch()),
                batch,
            );
            let reply = tokio::select! {
                () = stop.cancelled() => return,
                reply = client.submit(command, ControllerClient::PATIENCE) => reply,
            };
            let answers = match reply {
                Ok(decided) => by_partition(decided.reply),
                Err(SubmitError::Refused(code, _)) => {
                    static REFUSED: LogLimit = LogLimit::of_troubles();
                    if let Some(left_out) = REFUSED.line(&code.code()) {
                        tracing::warn!(error = code.name(), left_out, "the controller refused ISR changes");
                    }
                    HashMap::new()
                }
                Err(SubmitError::Link(error)) => {
                    tracing::debug!(%error, "the controller did not respond to proposed ISR changes; proposing them again");
                    HashMap::new()
                }
            };
            deliver(&manager, batch, &answers);
        }
    }
}

fn alter_partitions(
    broker_id: BrokerId,
    broker_epoch: BrokerEpoch,
    batch: &[IsrProposal],
) -> AlterPartitions {
    let partitions = batch
        .iter()
        .map(|proposal| PartitionAlteration {
            topic_id: Bytes::copy_from_slice(proposal.id.topic_id.as_bytes()),
            partition: proposal.id.index,
            leader_epoch: proposal.leader_epoch.0,
            partition_epoch: proposal.partition_epoch.0,
            isr: proposal
                .isr
                .iter()
                .map(|member| IsrMember {
                    broker_id: member.broker.0,
                    broker_epoch: if member.broker == broker_id {
                        broker_epoch.0
                    } else {
                        member.broker_epoch.0
                    },
                })
                .collect(),
            // A leader that proposes has taken over with what it has: an unclean election is over.
            recovering: false,
        })
        .collect();
    AlterPartitions { broker_id: broker_id.0, broker_epoch: broker_epoch.0, partitions }
}

fn by_partition(reply: AlterPartitionsReply) -> HashMap<PartitionId, AlteredPartition> {
    reply
        .partitions
        .into_iter()
        .filter_map(|altered| {
            let topic_id = Uuid::from_slice(&altered.topic_id).ok()?;
            Some((PartitionId { topic_id, index: altered.partition }, altered))
        })
        .collect()
}

fn deliver(
    manager: &ReplicaManager,
    batch: &[IsrProposal],
    answers: &HashMap<PartitionId, AlteredPartition>,
) {
    for proposal in batch {
        let Some(partition) = manager.by_id(proposal.id) else { continue };
        let answer = answers.get(&proposal.id).map_or(IsrAnswer::Unknown, |altered| {
            if altered.error_code != 0 {
                manager.shared().counters.isr_refusals.add(1);
                tracing::debug!(
                    topic = %partition.topic(), partition = proposal.id.index, isr = ?proposal.isr,
                    error = error_of(altered.error_code).name(), "the controller refused an ISR change"
                );
            }
            answer_of(altered)
        });
        partition.report(Input::IsrAnswered {
            leader_epoch: proposal.leader_epoch,
            partition_epoch: proposal.partition_epoch,
            answer,
        });
    }
}

fn error_of(code: i32) -> ErrorCode {
    ErrorCode::from_code(i16::try_from(code).unwrap_or(-1))
}

/// The controller's answer for one partition in the machine's words.
fn answer_of(altered: &AlteredPartition) -> IsrAnswer {
    let state = altered.state.as_ref().map(|state| IsrState {
        leader_epoch: LeaderEpoch(state.leader_epoch),
        partition_epoch: PartitionEpoch(state.partition_epoch),
        isr: state.isr.iter().copied().map(BrokerId).collect(),
    });
    match (error_of(altered.error_code), state) {
        (ErrorCode::None, Some(state)) => IsrAnswer::Accepted(state),
        (ErrorCode::None, None) => IsrAnswer::Outdated(None),
        (ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted, _) => IsrAnswer::Ineligible,
        (
            ErrorCode::InvalidUpdateVersion
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::NewLeaderElected
            | ErrorCode::InvalidRequest
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition,
            state,
        ) => IsrAnswer::Outdated(state),
        _ => IsrAnswer::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_proto::metadata::PartitionRecord;

    fn altered(error_code: i32) -> AlteredPartition {
        let state =
            PartitionRecord { leader_epoch: 3, partition_epoch: 9, isr: vec![1, 2], ..Default::default() };
        AlteredPartition { error_code, state: Some(state), ..Default::default() }
    }

    #[test]
    fn answers_are_told_apart() {
        let state = IsrState {
            leader_epoch: LeaderEpoch(3),
            partition_epoch: PartitionEpoch(9),
            isr: vec![BrokerId(1), BrokerId(2)],
        };
        assert_eq!(answer_of(&altered(0)), IsrAnswer::Accepted(state.clone()));
        assert_eq!(answer_of(&altered(95)), IsrAnswer::Outdated(Some(state)));
        assert_eq!(answer_of(&altered(107)), IsrAnswer::Ineligible);
        assert_eq!(answer_of(&altered(41)), IsrAnswer::Unknown);
    }

    #[test]
    fn the_own_epoch_is_filled_in() {
        let member = |broker, broker_epoch| ottla_replica::IsrMember { broker, broker_epoch };
        let proposal = IsrProposal {
            id: PartitionId { topic_id: Uuid::from_u128(7), index: 2 },
            isr: vec![member(BrokerId(1), BrokerEpoch::UNKNOWN), member(BrokerId(2), BrokerEpoch(40))],
            leader_epoch: LeaderEpoch(3),
            partition_epoch: PartitionEpoch(8),
        };
        let command = alter_partitions(BrokerId(1), BrokerEpoch(77), &[proposal]);
        let epochs: Vec<i64> = command.partitions[0].isr.iter().map(|member| member.broker_epoch).collect();
        assert_eq!(epochs, [77, 40]);
    }
}
