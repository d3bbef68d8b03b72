//! Lists and changes the quotas of users, client ids and addresses.

use ottla_api::operations::controller::outcome;
use ottla_api::operations::{OperationError, permissions};
use ottla_metadata::decide::describe_client_quotas;
use ottla_metadata::quotas;
use ottla_proto::admin as proto;
use ottla_proto::controller;
use ottla_proto::metadata as records;

use super::{AdminError, Node, Requester};

/// Every quota.
pub async fn list(node: &Node, by: &Requester) -> Result<Vec<proto::Quota>, AdminError> {
    node.ready().await?;
    node.rights.check_cluster(by, permissions::DESCRIBE_QUOTAS)?;
    let all = describe_client_quotas(&node.image.current(), &[], false).map_err(OperationError::from)?;
    let quota = |(entity, limits): ottla_metadata::decide::DescribedQuota| proto::Quota {
        entity: entity
            .parts()
            .into_iter()
            .map(|part| proto::QuotaPart { r#type: part.r#type, name: part.name })
            .collect(),
        limits: limits.into_iter().collect(),
    };
    Ok(all.into_iter().map(quota).collect())
}

/// Sets and removes limits of one entity.
pub async fn alter(node: &Node, by: &Requester, request: proto::AlterQuotaRequest) -> Result<(), AdminError> {
    node.rights.check_cluster(by, permissions::ALTER_QUOTAS)?;
    let user =
        request.entity.iter().find(|part| part.r#type == quotas::USER).and_then(|part| part.name.as_deref());
    // Quotas name users without the type that ACLs have.
    if let Some(name) = user.and_then(|user| user.strip_prefix("User:")).filter(|_| !request.set.is_empty()) {
        return Err(AdminError::invalid(
            &format!("the quota would never apply: there is no user 'User:{name}'"),
            &format!("use the name {name}, without the type"),
        ));
    }
    let part = |part: proto::QuotaPart| records::QuotaEntityPart { r#type: part.r#type, name: part.name };
    let set = request.set.into_iter().map(|(key, value)| controller::QuotaChange { key, value: Some(value) });
    let unset = request.unset.into_iter().map(|key| controller::QuotaChange { key, value: None });
    let entry = controller::QuotaAlteration {
        entity: request.entity.into_iter().map(part).collect(),
        changes: set.chain(unset).collect(),
    };
    let command =
        controller::AlterClientQuotas { validate_only: request.validate_only, entries: vec![entry] };
    let reply = node.changes.submit(&by.principal, command).await?;
    Ok(reply.entries.into_iter().try_for_each(|altered| outcome(altered.error_code, altered.message))?)
}
