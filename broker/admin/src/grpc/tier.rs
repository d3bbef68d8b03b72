//! Checks tiered storage.

use ottla_api::authorization::Operation;
use ottla_partitions::tier::{self, CheckError, CheckReport};
use ottla_proto::admin as proto;
use ottla_tier::{Fault, Unreadable};
use ottla_wire::error_code::ErrorCode;
use tonic::{Code, Status};

use super::status;
use crate::operations::{Node, Requester};

/// Ranges that one reply names.
const UNREADABLE_MAX: usize = 100;

fn refusal(error: &CheckError) -> Status {
    let (code, kafka_code, hint) = match error {
        CheckError::NotHere => (Code::FailedPrecondition, ErrorCode::NotLeaderOrFollower, "try again"),
        CheckError::Store(_) => (Code::Unavailable, ErrorCode::KafkaStorageError, "see the broker's log"),
    };
    status(code, kafka_code, &error.to_string(), hint)
}

/// Compares a partition with what the store has of it.
pub(super) async fn check(
    node: &Node,
    by: &Requester,
    asked: proto::CheckTierRequest,
) -> Result<proto::CheckTierReply, Status> {
    // Also if it deletes nothing, because the store charges for requests.
    node.rights.check_cluster(by, Operation::Alter)?;
    if asked.delete_orphans {
        node.changes.check_change(&by.principal).await?;
    }
    let replicas = node.replicas.get().ok_or_else(|| refusal(&CheckError::NotHere))?;
    let partition =
        replicas.by_name(&asked.topic, asked.partition).ok_or_else(|| refusal(&CheckError::NotHere))?;
    let report =
        tier::check(replicas, partition, asked.delete_orphans).await.map_err(|error| refusal(&error))?;
    let CheckReport { folder, checked, deleted_objects, shared } = report;
    let (swept, spent, spent_bytes) = if asked.delete_orphans {
        (shared.spent_objects, 0, 0)
    } else {
        (0, shared.spent_objects, shared.spent_bytes)
    };
    let describe = |&Unreadable { first_offset, end_offset, fault }: &Unreadable| {
        let (object, reason) = match fault {
            Fault::Missing(name) => (format!("{folder}/{name}"), "the object is missing"),
            Fault::WrongSize(name) => (format!("{folder}/{name}"), "the object has the wrong size"),
            Fault::MissingShared(name) => {
                (format!("{}/shared/{name}", folder.topic()), "the object is missing or too short")
            }
            Fault::NoObject => (String::new(), "no object is known"),
        };
        proto::UnreadableRecords { first_offset, end_offset, object, reason: reason.to_owned() }
    };
    Ok(proto::CheckTierReply {
        objects: (checked.objects + shared.objects - deleted_objects - swept) as u64,
        unused_objects: (checked.unused.len() + spent) as u64,
        unused_bytes: checked.unused.iter().map(|(_, size)| size).sum::<u64>() + spent_bytes,
        deleted_objects: (deleted_objects + swept) as u64,
        unreadable_count: checked.unreadable.len() as u64,
        unreadable: checked.unreadable.iter().take(UNREADABLE_MAX).map(describe).collect(),
    })
}
