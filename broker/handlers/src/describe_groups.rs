//! DescribeGroups 0-6: describes groups as their coordinator sees them.

use std::sync::Arc;

use ottla_api::authorization::{OPERATIONS_OMITTED, Operation};
use ottla_api::context::BrokerContext;
use ottla_wire::messages::describe_groups_response::Group;
use ottla_wire::messages::{DescribeGroupsRequest, DescribeGroupsResponse};

use super::groups::ResponseBudget;
use super::lists::each_once;
use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, mut request: DescribeGroupsRequest) -> Answer {
    each_once(&mut request.groups, Clone::clone);
    let access = context.access(&call);
    let with_operations = request.include_authorized_operations;
    let mut budget = ResponseBudget::default();
    let groups = request
        .groups
        .into_iter()
        .map(|group_id| {
            let described = access.group(Operation::Describe, &group_id).and_then(|()| {
                budget.describe(&context.groups, &group_id, |machine| machine.describe(&group_id))
            });
            match described {
                Ok(description) => Group {
                    authorized_operations: if with_operations {
                        access.group_operations(&group_id)
                    } else {
                        OPERATIONS_OMITTED
                    },
                    ..description.into_response(group_id, call.version)
                },
                Err(error) => Group { error_code: error.code(), group_id, ..Default::default() },
            }
        })
        .collect();
    call.ready(&DescribeGroupsResponse { groups, ..Default::default() })
}
