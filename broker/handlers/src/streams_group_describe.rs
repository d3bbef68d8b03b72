//! StreamsGroupDescribe 0 and 1: describes streams groups as their coordinator sees them (KIP-1071).

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::StreamsGroupDescription;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

use super::groups::ResponseBudget;
use super::lists::each_once;
use super::streams_group_heartbeat::is_served;
use super::{Answer, Call};

/// The status of a topology's description (KIP-1331) that was asked for: nobody has stored one, because there is no plugin that would.
const NO_DESCRIPTION: i8 = 1;

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    mut request: StreamsGroupDescribeRequest,
) -> Answer {
    each_once(&mut request.group_ids, Clone::clone);
    let is_served = is_served(context);
    let access = context.access(&call);
    let mut budget = ResponseBudget::default();
    let groups = request.group_ids.into_iter().map(|group_id| {
        if !is_served {
            return StreamsGroupDescription::refused(group_id, ErrorCode::UnsupportedVersion);
        }
        let described = access.group(Operation::Describe, &group_id).and_then(|()| {
            budget.describe(&context.groups, &group_id, |machine| machine.describe_streams_group(&group_id))
        });
        let mut group = match described {
            Ok(description) => description.into_response(group_id),
            Err(error) => return StreamsGroupDescription::refused(group_id, error),
        };
        if request.include_topology_description {
            group.topology_description_status = NO_DESCRIPTION;
        }
        // Who may see a group may not see of which topics it reads.
        let subtopologies =
            group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
        let mut topics = subtopologies.flat_map(|subtopology| {
            let internal = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
            let changelogs = subtopology.state_changelog_topics.iter().map(|topic| &topic.name);
            let plain = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
            plain.chain(internal).chain(changelogs)
        });
        let seen = topics.all(|topic| access.sees_topic(Operation::Describe, topic));
        drop(topics);
        if !seen {
            group = StreamsGroupDescription::refused(group.group_id, ErrorCode::TopicAuthorizationFailed);
        } else if request.include_authorized_operations {
            group.authorized_operations = access.group_operations(&group.group_id);
        }
        group
    });
    call.ready(&StreamsGroupDescribeResponse { groups: groups.collect(), ..Default::default() })
}
