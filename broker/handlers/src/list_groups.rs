//! ListGroups 0-5: lists the groups that this broker coordinates.

use std::sync::Arc;

use ottla_api::authorization::{Operation, Resource};
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::GroupFilter;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::list_groups_response::Group;
use ottla_wire::messages::{ListGroupsRequest, ListGroupsResponse};

use super::lists::each_once;
use super::{Answer, Call};

/// Names of states, or types, at most: there are about ten.
const FILTER_NAMES_MAX: usize = 1_000;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, mut request: ListGroupsRequest) -> Answer {
    // Each coordinator looks for them; names of types and states are short.
    for names in [&mut request.states_filter, &mut request.types_filter] {
        each_once(names, Clone::clone);
        if names.len() > FILTER_NAMES_MAX {
            let error_code = ErrorCode::InvalidRequest.code();
            return call.ready(&ListGroupsResponse { error_code, ..Default::default() });
        }
    }
    let filter = GroupFilter { states: request.states_filter, types: request.types_filter };
    let access = context.access(&call);
    let sees_all = access.has_cluster(Operation::Describe);
    let response = match context.groups.query_all(|machine| machine.list(&filter)) {
        Ok(lists) => ListGroupsResponse {
            groups: lists
                .into_iter()
                .flatten()
                .map(Group::from)
                .filter(|group| {
                    sees_all || access.sees(Operation::Describe, Resource::Group, &group.group_id)
                })
                .collect(),
            ..Default::default()
        },
        Err(error) => ListGroupsResponse { error_code: error.code(), ..Default::default() },
    };
    call.ready(&response)
}
