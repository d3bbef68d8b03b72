//! Describes the metadata quorum, and changes its voters and its leader.

use std::time::Duration;

use ottla_api::authorization::Operation;
use ottla_api::operations::audit::Author;
use ottla_api::operations::controller::change_quorum;
use ottla_api::operations::{OperationError, permissions};
use ottla_proto::admin as proto;
use ottla_proto::admin::change_quorum_request::Change;
use ottla_proto::controller::{self, QuorumMember};
use ottla_wire::id::ShownId;

use super::changes::current_turn;
use super::error::given;
use super::{AdminError, Node, Requester};

/// How long a change is tried for a caller that names no time.
const PATIENCE: Duration = Duration::from_secs(30);
/// Nobody waits longer.
const PATIENCE_MAX: Duration = Duration::from_secs(600);

/// Whichever controller has the most complete log.
const ANY: i32 = -1;

/// The quorum as its leader sees it.
pub async fn describe(node: &Node, by: &Requester) -> Result<proto::DescribeQuorumReply, AdminError> {
    node.rights.check_cluster(by, Operation::Describe)?;
    ask_leader(node).await
}

pub(super) async fn ask_leader(node: &Node) -> Result<proto::DescribeQuorumReply, AdminError> {
    let quorum = node.controller.describe_quorum().await.map_err(OperationError::from)?;
    let members = |members: Vec<QuorumMember>| members.into_iter().map(member).collect();
    Ok(proto::DescribeQuorumReply {
        leader_id: quorum.leader_id,
        leader_epoch: quorum.leader_epoch,
        high_watermark: quorum.high_watermark,
        voters: members(quorum.voters),
        observers: members(quorum.observers),
    })
}

/// Which votes the quorum lacks, a sentence each. A node can run, and its broker can serve, while its vote is missing.
pub fn troubles(quorum: &proto::DescribeQuorumReply) -> Vec<String> {
    let trouble = |id: i32| {
        if quorum.observers.iter().any(|observer| observer.node_id == id && !observer.is_silent) {
            format!(
                "controller {id} has no vote, because it runs with another disk than before: check that the \
                 right disk is mounted, then run 'ottla quorum add {id}'"
            )
        } else {
            format!("no response from controller {id}")
        }
    };
    quorum.voters.iter().filter(|voter| voter.is_silent).map(|voter| trouble(voter.node_id)).collect()
}

/// Adds or removes a voter, or lets another one lead.
pub async fn change(
    node: &Node,
    by: &Requester,
    request: proto::ChangeQuorumRequest,
) -> Result<proto::ChangeQuorumReply, AdminError> {
    use controller::change_quorum_request::Change as Asked;
    node.rights.check_cluster(by, permissions::CHANGE_QUORUM)?;
    node.changes.check_change(&by.principal).await?;
    let directory = match &*request.directory_id {
        "" => bytes::Bytes::new(),
        text => {
            let id = ShownId::parse(text).ok_or_else(|| {
                let hint = "'ottla quorum status --output json' shows the directory_id of each node";
                let text = format!("'{text}' is not a directory id");
                AdminError::invalid(&text, hint)
            })?;
            bytes::Bytes::copy_from_slice(id.0.as_bytes())
        }
    };
    let node_id = match request.change() {
        Change::TransferLeadership => request.node_id.unwrap_or(ANY),
        Change::AddVoter | Change::RemoveVoter => given(request.node_id, "node_id")?,
    };
    let change = match request.change() {
        Change::AddVoter => {
            let endpoint = String::new();
            Asked::Add(controller::AddVoter { node_id, incarnation: directory, endpoint })
        }
        Change::RemoveVoter => Asked::Remove(controller::RemoveVoter { node_id, incarnation: directory }),
        Change::TransferLeadership => Asked::Transfer(controller::TransferLeadership { node_id }),
    };
    let asked = u64::try_from(request.timeout_ms).ok().filter(|ms| *ms > 0);
    let patience = asked.map_or(PATIENCE, Duration::from_millis).min(PATIENCE_MAX);
    let author = Author::admin(&by.principal);
    let reply =
        change_quorum(&node.controller, &node.image, author, current_turn(), change, patience).await?;
    Ok(proto::ChangeQuorumReply { leader_id: reply.leader_id, voters: reply.voters })
}

fn member(member: QuorumMember) -> proto::QuorumMember {
    proto::QuorumMember {
        node_id: member.node_id,
        directory_id: uuid::Uuid::from_slice(&member.incarnation)
            .map(|id| ShownId(id).to_string())
            .unwrap_or_default(),
        log_end_offset: member.log_end_offset,
        last_fetch_ms: member.last_fetch_ms,
        last_caught_up_ms: member.last_caught_up_ms,
        endpoint: member.endpoint,
        is_silent: member.is_silent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn troubles_of(voters: &[(i32, bool)], observers: &[(i32, bool)]) -> Vec<String> {
        let member = |&(node_id, is_silent): &(i32, bool)| proto::QuorumMember {
            node_id,
            is_silent,
            ..Default::default()
        };
        troubles(&proto::DescribeQuorumReply {
            voters: voters.iter().map(member).collect(),
            observers: observers.iter().map(member).collect(),
            ..Default::default()
        })
    }

    #[test]
    fn a_missing_vote_is_named_with_its_reason() {
        assert_eq!(troubles_of(&[(1, false), (2, false)], &[(1, true), (4, true)]), Vec::<String>::new());
        let voters = [(1, true), (2, false), (3, false)];
        assert_eq!(troubles_of(&voters, &[(1, true), (4, false)]), ["no response from controller 1"]);
        let replaced = troubles_of(&voters, &[(1, false)]).concat();
        assert!(replaced.ends_with("run 'ottla quorum add 1'"), "{replaced}");
    }
}
