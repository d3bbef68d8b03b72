//! Moves partitions and elects their leaders.

use ottla_api::operations::controller::code_of;
use ottla_api::operations::permissions;
use ottla_proto::admin as proto;
use ottla_proto::controller;

use super::{AdminError, Node, Requester};

/// Moves partitions to other brokers, or cancels such moves.
pub(crate) async fn reassign(
    node: &Node,
    by: &Requester,
    request: proto::MovePartitionsRequest,
) -> Result<proto::PartitionResults, AdminError> {
    node.rights.check_cluster(by, permissions::ALTER_REASSIGNMENTS)?;
    let partitions = request.partitions.into_iter().map(|asked| controller::Reassignment {
        topic: asked.topic,
        partition: asked.partition,
        cancel: asked.cancel,
        replicas: asked.brokers,
    });
    let command = controller::AlterReassignments {
        allow_replication_factor_change: true,
        partitions: partitions.collect(),
    };
    let reply = node.changes.submit(&by.principal, command).await?;
    Ok(results(reply.partitions))
}

/// No partitions: all of them.
pub(crate) async fn elect_leaders(
    node: &Node,
    by: &Requester,
    request: proto::ElectLeadersRequest,
) -> Result<proto::PartitionResults, AdminError> {
    node.rights.check_cluster(by, permissions::ELECT_LEADERS)?;
    if request.unclean && request.partitions.is_empty() {
        let hint = "specify the partitions whose records you are willing to lose";
        return Err(AdminError::invalid("an unclean election requires a list of partitions", hint));
    }
    let partitions = request
        .partitions
        .into_iter()
        .map(|asked| controller::TopicPartition { topic: asked.topic, partition: asked.partition });
    let command = controller::ElectLeaders { unclean: request.unclean, partitions: partitions.collect() };
    let reply = node.changes.submit(&by.principal, command).await?;
    Ok(results(reply.partitions))
}

fn results(outcomes: Vec<controller::ElectedLeader>) -> proto::PartitionResults {
    let partitions = outcomes.into_iter().map(|outcome| proto::PartitionResult {
        topic: outcome.topic,
        partition: outcome.partition,
        error_code: outcome.error_code,
        error: code_of(outcome.error_code).name().to_owned(),
        message: outcome.message,
    });
    proto::PartitionResults { partitions: partitions.collect() }
}
