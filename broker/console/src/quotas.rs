//! Quotas: how fast users, clients and addresses may be.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use ottla_admin::operations::quotas;
use ottla_api::operations::permissions;
use ottla_proto::admin as proto;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::answer::{Answer, Json};
use crate::login::Caller;
use crate::parameters::Parameters;
use crate::{Console, body};

/// Names by type; `None` is the default of the type.
type Entity = BTreeMap<String, Option<String>>;

#[derive(Serialize)]
struct Quota {
    entity: Entity,
    limits: BTreeMap<String, f64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    entity: Entity,
    #[serde(default)]
    set: HashMap<String, f64>,
    #[serde(default)]
    unset: Vec<String>,
    #[serde(default)]
    validate_only: bool,
}

/// `GET /quotas?search=&page=&size=`.
pub(crate) async fn list(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    parameters: Parameters,
) -> Answer {
    let search = parameters.search();
    let all = quotas::list(&console.node, &caller.requester()).await?;
    let shown = |quota: proto::Quota| Quota {
        entity: quota.entity.into_iter().map(|part| (part.r#type, part.name)).collect(),
        limits: quota.limits.into_iter().collect(),
    };
    let has_text =
        |name: &Option<String>| name.as_deref().unwrap_or("default").to_lowercase().contains(&search);
    let mut quotas: Vec<Quota> =
        all.into_iter().map(shown).filter(|quota| quota.entity.values().any(has_text)).collect();
    quotas.sort_unstable_by(|one, other| one.entity.cmp(&other.entity));
    let (quotas, page) = parameters.page()?.cut(quotas);
    let may_alter = caller.access(&console.node).has_cluster(permissions::ALTER_QUOTAS);
    Ok(Json(json!({ "quotas": quotas, "page": page, "may_alter": may_alter })))
}

/// `PUT /quotas` with `{"entity", "set", "unset", "validate_only"}`.
pub(crate) async fn alter(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Answer {
    let Change { entity, set, unset, validate_only } = body::read(&body)?;
    let answer = json!({ "entity": entity });
    let entity = entity.into_iter().map(|(kind, name)| proto::QuotaPart { r#type: kind, name }).collect();
    let request = proto::AlterQuotaRequest { entity, set, unset, validate_only };
    quotas::alter(&console.node, &caller.requester(), request).await?;
    Ok(Json(answer))
}
