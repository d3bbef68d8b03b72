//! ACLs: who may do what, and from where.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use ottla_admin::operations::acls;
use ottla_api::operations::permissions;
use ottla_proto::admin as proto;
use ottla_wire::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::answer::{Answer, ApiError, Json};
use crate::login::Caller;
use crate::parameters::Parameters;
use crate::{Console, body};

/// Operations in one request: more than there are. Each of them repeats the rest of the body.
const OPERATIONS_MAX: usize = 16;

/// ACLs that differ only in their operation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewAcls {
    principal: String,
    host: String,
    permission: String,
    operations: BTreeSet<String>,
    resource_type: String,
    resource_name: String,
    pattern: String,
}

/// `GET /acls?search=&page=&size=`: those with a text in the principal, the host or the resource's name.
pub(crate) async fn list(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    parameters: Parameters,
) -> Answer {
    let page = parameters.page()?;
    let search = parameters.search();
    let mut acls = acls::list(&console.node, &caller.requester(), proto::AclFilter::default()).await?;
    let has_text = |acl: &proto::Acl| {
        [&acl.principal, &acl.host, &acl.resource_name]
            .iter()
            .any(|text| text.to_lowercase().contains(&search))
    };
    acls.retain(|acl| search.is_empty() || has_text(acl));
    let (acls, page) = page.cut(acls);
    let acls: Vec<Value> = acls.iter().map(shown).collect();
    let may_alter = caller.access(&console.node).has_cluster(permissions::ALTER_ACLS);
    Ok(Json(json!({ "acls": acls, "page": page, "may_alter": may_alter })))
}

/// `POST /acls`.
pub(crate) async fn add(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Answer {
    let NewAcls { principal, host, permission, operations, resource_type, resource_name, pattern } =
        body::read(&body)?;
    if !(1..=OPERATIONS_MAX).contains(&operations.len()) {
        return Err(ApiError::invalid(format!("\"operations\" must have 1 to {OPERATIONS_MAX} entries")));
    }
    let shared = proto::Acl {
        principal,
        host,
        permission,
        resource_type,
        resource_name,
        pattern,
        ..Default::default()
    };
    let acls: Vec<_> =
        operations.into_iter().map(|operation| proto::Acl { operation, ..shared.clone() }).collect();
    let added: Value = acls.iter().map(shown).collect();
    acls::create(&console.node, &caller.requester(), acls).await?;
    Ok(Json(json!({ "acls": added })))
}

/// `DELETE /acls` with every field of one ACL as a parameter. A field that is left out must not mean "any".
pub(crate) async fn remove(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    parameters: Parameters,
) -> Answer {
    let given = |name: &str| match parameters.text(name) {
        Some(text) => Ok(Some(text.to_owned())),
        None => Err(ApiError::invalid(format!("\"{name}\" is missing"))),
    };
    parameters.word("pattern", &["literal", "prefixed"])?;
    let filter = proto::AclFilter {
        resource_type: given("resource_type")?,
        resource_name: given("resource_name")?,
        pattern: given("pattern")?,
        principal: given("principal")?,
        host: given("host")?,
        operation: given("operation")?,
        permission: given("permission")?,
    };
    let gone = acls::delete(&console.node, &caller.requester(), filter).await?;
    if gone.is_empty() {
        return Err(ApiError::not_found(ErrorCode::ResourceNotFound, "this ACL does not exist"));
    }
    Ok(Json(json!({ "acls": gone.iter().map(shown).collect::<Value>() })))
}

fn shown(acl: &proto::Acl) -> Value {
    json!({
        "principal": acl.principal,
        "host": acl.host,
        "permission": acl.permission,
        "operation": acl.operation,
        "resource_type": acl.resource_type,
        "resource_name": acl.resource_name,
        "pattern": acl.pattern,
    })
}
