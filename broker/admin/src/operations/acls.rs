//! Lists, adds and removes ACLs. Callers name the parts of an ACL with words, not with Kafka's numbers.

use bytes::Bytes;
use ottla_api::operations::acl_words::{OPERATIONS, PATTERNS, PERMISSIONS, RESOURCES};
use ottla_api::operations::controller::outcome;
use ottla_api::operations::{OperationError, permissions};
use ottla_metadata::acl::{Acl, AclOperation, AclResourceType, PatternType, Permission};
use ottla_metadata::decide::acl_filter;
use ottla_proto::admin as proto;
use ottla_proto::controller;
use ottla_proto::metadata as records;
use uuid::Uuid;

use super::{AdminError, Node, Requester};

/// The number of a filter's field that means any.
const ANY: i32 = 1;
/// The number of a pattern filter that means every rule that holds for the name.
const MATCH: i32 = 2;

/// The ACLs that match a filter, in order.
pub async fn list(
    node: &Node,
    by: &Requester,
    filter: proto::AclFilter,
) -> Result<Vec<proto::Acl>, AdminError> {
    node.ready().await?;
    permissions::describe_acls(&node.rights.access(by)?, node.rights.authorizer())?;
    let filter = acl_filter(&wire_filter(filter)?).map_err(OperationError::from)?;
    let image = node.image.current();
    let mut acls: Vec<&Acl> = image.acls().filtered(&filter).map(|(_, acl)| acl).collect();
    acls.sort_unstable();
    Ok(acls.into_iter().map(shown).collect())
}

/// Adds ACLs. Adding one that exists succeeds.
pub async fn create(node: &Node, by: &Requester, acls: Vec<proto::Acl>) -> Result<(), AdminError> {
    permissions::alter_acls(&node.rights.access(by)?, node.rights.authorizer())?;
    let acls = acls.into_iter().map(record).collect::<Result<Vec<_>, _>>()?;
    // An ACL that denies something is in force, or refused.
    if let Some(mistake) = acls.iter().filter_map(Acl::from_record).find_map(|acl| acl.mistake()) {
        return Err(AdminError::invalid(
            &format!("the ACL would never apply: {}", mistake.message),
            &mistake.hint,
        ));
    }
    let reply = node.changes.submit(&by.principal, controller::CreateAcls { acls }).await?;
    Ok(reply.acls.into_iter().try_for_each(|created| outcome(created.error_code, created.message))?)
}

/// Removes the ACLs that match a filter, and returns them.
pub async fn delete(
    node: &Node,
    by: &Requester,
    filter: proto::AclFilter,
) -> Result<Vec<proto::Acl>, AdminError> {
    permissions::alter_acls(&node.rights.access(by)?, node.rights.authorizer())?;
    if filter.is_everything() {
        let hint = "specify a resource, a principal, a host, an operation or a permission";
        return Err(AdminError::invalid("the filter would remove all ACLs", hint));
    }
    let filters = vec![wire_filter(filter)?];
    let reply = node.changes.submit(&by.principal, controller::DeleteAcls { filters }).await?;
    let mut gone = Vec::new();
    for found in reply.filters {
        outcome(found.error_code, found.message)?;
        gone.extend(found.acls.iter().filter_map(Acl::from_record).map(|acl| shown(&acl)));
    }
    Ok(gone)
}

/// What a word stands for. The refusal names the words that there are.
pub(super) fn meaning<T: Copy>(words: &[(&str, T)], what: &str, word: &str) -> Result<T, AdminError> {
    let found = words.iter().find(|(known, _)| known.eq_ignore_ascii_case(word));
    found.map(|(_, value)| *value).ok_or_else(|| {
        let known: Vec<_> = words.iter().map(|(word, _)| *word).collect();
        let hint = format!("use one of: {}", known.join(", "));
        AdminError::invalid(&format!("'{word}' is not a valid {what}"), &hint)
    })
}

fn word<T: PartialEq>(words: &[(&'static str, T)], value: &T) -> String {
    words.iter().find(|(_, known)| known == value).map(|(word, _)| (*word).to_owned()).unwrap_or_default()
}

fn shown(acl: &Acl) -> proto::Acl {
    proto::Acl {
        resource_type: word(&RESOURCES, &acl.resource_type),
        resource_name: acl.resource_name.clone(),
        pattern: word(&PATTERNS, &acl.pattern_type),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: word(&OPERATIONS, &acl.operation),
        permission: word(&PERMISSIONS, &acl.permission),
        mistake: acl.mistake().map(|mistake| mistake.message).unwrap_or_default(),
    }
}

fn record(acl: proto::Acl) -> Result<records::AclRecord, AdminError> {
    Ok(records::AclRecord {
        id: Bytes::copy_from_slice(Uuid::new_v4().as_bytes()),
        resource_type: meaning(&RESOURCES, "resource type", &acl.resource_type)?.code().into(),
        resource_name: acl.resource_name,
        pattern_type: meaning(&PATTERNS, "pattern", &acl.pattern)?.code().into(),
        principal: acl.principal,
        host: acl.host,
        operation: meaning(&OPERATIONS, "operation", &acl.operation)?.code().into(),
        permission: meaning(&PERMISSIONS, "permission", &acl.permission)?.code().into(),
    })
}

fn wire_filter(filter: proto::AclFilter) -> Result<controller::AclFilter, AdminError> {
    fn number<T: Copy>(
        words: &[(&str, T)],
        what: &str,
        word: Option<&String>,
        code: impl Fn(T) -> i8,
    ) -> Result<i32, AdminError> {
        word.map_or(Ok(ANY), |word| Ok(i32::from(code(meaning(words, what, word)?))))
    }
    let pattern_type = match filter.pattern.as_deref() {
        Some("match") => MATCH,
        _ => number(&PATTERNS, "pattern", filter.pattern.as_ref(), PatternType::code)?,
    };
    let kind = filter.resource_type.as_ref();
    Ok(controller::AclFilter {
        resource_type: number(&RESOURCES, "resource type", kind, AclResourceType::code)?,
        resource_name: filter.resource_name,
        pattern_type,
        principal: filter.principal,
        host: filter.host,
        operation: number(&OPERATIONS, "operation", filter.operation.as_ref(), AclOperation::code)?,
        permission: number(&PERMISSIONS, "permission", filter.permission.as_ref(), Permission::code)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_stands_for_what_it_shows() {
        assert!(
            AclOperation::ALL
                .iter()
                .all(|one| meaning(&OPERATIONS, "x", &word(&OPERATIONS, one)).unwrap() == *one)
        );
        assert!(
            AclResourceType::ALL
                .iter()
                .all(|one| meaning(&RESOURCES, "x", &word(&RESOURCES, one)).unwrap() == *one)
        );
        let refused = meaning(&PATTERNS, "pattern", "regex").unwrap_err();
        assert_eq!(refused.message, "'regex' is not a valid pattern");
    }

    #[test]
    fn what_a_filter_leaves_out_does_not_matter() {
        let filter = wire_filter(proto::AclFilter::default()).unwrap();
        assert_eq!(
            (filter.resource_type, filter.pattern_type, filter.operation, filter.permission),
            (1, 1, 1, 1)
        );
        let filter = proto::AclFilter { pattern: Some("match".to_owned()), ..Default::default() };
        assert_eq!(wire_filter(filter).unwrap().pattern_type, 2);
        let filter = proto::AclFilter { operation: Some("fly".to_owned()), ..Default::default() };
        assert!(wire_filter(filter).is_err());
    }
}
