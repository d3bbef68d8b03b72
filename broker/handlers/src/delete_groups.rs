//! DeleteGroups 0-3: deletes groups without members, and their offsets.

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::DeleteGroup;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::delete_groups_response::Result as Deleted;
use ottla_wire::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_wire::text::Text;

use super::delete_share_group_offsets;
use super::lists::each_once;
use super::{Answer, Call};

/// Groups that one request can delete. Each deletion waits until all replicas have it.
const GROUPS_MAX: usize = 10_000;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: DeleteGroupsRequest) -> Answer {
    let context = Arc::clone(context);
    let (group_ids, excess) = within_limit(request.groups_names);
    let at = call.clone();
    call.exclusive(async move {
        let mut results = Vec::with_capacity(group_ids.len() + excess.len());
        for group_id in group_ids {
            let error = delete(&context, &at, &group_id).await;
            results.push(Deleted { group_id, error_code: error.code(), error_message: None });
        }
        results.extend(excess);
        DeleteGroupsResponse { results, ..Default::default() }
    })
}

/// The groups to delete, each once, and the refusals of those that are too many.
fn within_limit(mut group_ids: Vec<Text>) -> (Vec<Text>, Vec<Deleted>) {
    each_once(&mut group_ids, Clone::clone);
    let excess = group_ids.split_off(group_ids.len().min(GROUPS_MAX));
    let refused = |group_id| Deleted {
        group_id,
        error_code: ErrorCode::PolicyViolation.code(),
        error_message: Some(Text::from(format!("a request can delete at most {GROUPS_MAX} groups"))),
    };
    (group_ids, excess.into_iter().map(refused).collect())
}

async fn delete(context: &BrokerContext, call: &Call, group_id: &Text) -> ErrorCode {
    // The earlier groups may have taken a while, and the ACLs may have changed meanwhile.
    let ready = match context.access(call).group(Operation::Delete, group_id) {
        // What a share group has of partitions goes first: a deletion cut short leaves a group that can be deleted again.
        Ok(()) => delete_share_group_offsets::forget_group(context, &call.caller, group_id).await,
        refused => refused,
    };
    let command = DeleteGroup { group_id: group_id.clone() };
    context.groups.submit_if(&call.caller, ready, command).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_deletes_each_group_once_and_not_too_many() {
        let names =
            |count: usize| (0..count).map(|number| Text::from(number.to_string())).collect::<Vec<_>>();
        let (group_ids, excess) = within_limit([names(3), names(5)].concat());
        assert_eq!((group_ids, excess.len()), (names(5), 0));
        let (group_ids, excess) = within_limit(names(GROUPS_MAX + 2));
        assert_eq!((group_ids.len(), excess.len()), (GROUPS_MAX, 2));
        assert_eq!(excess[0].error_code, ErrorCode::PolicyViolation.code());
    }
}
