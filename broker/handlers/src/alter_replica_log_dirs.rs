//! AlterReplicaLogDirs 1-2: moves replicas of this broker to other log directories (KIP-113). It answers when the moves have
//! begun; DescribeLogDirs shows their progress.

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::alter_replica_log_dirs_response::{Partition, Result as Moved};
use ottla_wire::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};

use super::{Answer, Call};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: AlterReplicaLogDirsRequest,
) -> Answer {
    let replicas = &context.replicas;
    let permitted = context.access(&call).cluster(Operation::Alter);
    let mut results: Vec<Moved> = Vec::new();
    for directory in &request.dirs {
        for topic in &directory.topics {
            let partitions = topic
                .partitions
                .iter()
                .map(|index| {
                    let moved =
                        permitted.and_then(|()| replicas.move_replica(&topic.name, *index, &directory.path));
                    let error_code = moved.err().unwrap_or(ErrorCode::None).code();
                    Partition { partition_index: *index, error_code }
                })
                .collect();
            results.push(Moved { topic_name: topic.name.clone(), partitions });
        }
    }
    call.ready(&AlterReplicaLogDirsResponse { results, ..Default::default() })
}
