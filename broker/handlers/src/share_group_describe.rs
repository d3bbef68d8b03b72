//! ShareGroupDescribe 1: describes share groups as their coordinator sees them (KIP-932).

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::consumer_group::Refusal;
use ottla_coordinator::group::ShareGroupDescription;
use ottla_metadata::features::SHARE_VERSION;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use super::groups::ResponseBudget;
use super::lists::each_once;
use super::{Answer, Call};

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    mut request: ShareGroupDescribeRequest,
) -> Answer {
    each_once(&mut request.group_ids, Clone::clone);
    let is_served = context.image.current().feature_level(SHARE_VERSION) > 0;
    let access = context.access(&call);
    let mut budget = ResponseBudget::default();
    let groups = request.group_ids.into_iter().map(|group_id| {
        let refused = |group_id, code| ShareGroupDescription::refused(group_id, &Refusal::from_code(code));
        if !is_served {
            return refused(group_id, ErrorCode::UnsupportedVersion);
        }
        if let Err(code) = access.group(Operation::Describe, &group_id) {
            return refused(group_id, code);
        }
        let described = budget
            .describe(&context.groups, &group_id, |machine| Ok(machine.describe_share_group(&group_id)));
        let mut group = match described {
            Ok(Ok(description)) => description.into_response(group_id),
            Ok(Err(refusal)) => return ShareGroupDescription::refused(group_id, &refusal),
            Err(code) => return refused(group_id, code),
        };
        // The right to describe a group does not include its topics.
        let mut topics = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
        let seen = topics.all(|topic| access.sees_topic(Operation::Describe, &topic.topic_name));
        if !seen {
            return refused(group.group_id, ErrorCode::TopicAuthorizationFailed);
        }
        if request.include_authorized_operations {
            group.authorized_operations = access.group_operations(&group.group_id);
        }
        group
    });
    call.ready(&ShareGroupDescribeResponse { groups: groups.collect(), ..Default::default() })
}
