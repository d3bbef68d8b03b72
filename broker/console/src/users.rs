//! Users with SCRAM passwords. No answer contains their salts or keys.

use std::num::NonZeroU32;
use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Path, State};
use ottla_admin::operations::users;
use ottla_api::operations::permissions;
use ottla_metadata::credentials::ScramMechanism;
use ottla_proto::admin as proto;
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::scram::ITERATIONS_MIN;
use ottla_wire::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::answer::{Answer, ApiError, Json};
use crate::login::Caller;
use crate::parameters::Parameters;
use crate::{Console, body};

/// Random bytes of a salt.
const SALT_BYTES: usize = 24;
const MECHANISMS: [ScramMechanism; 2] = [ScramMechanism::Sha256, ScramMechanism::Sha512];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewPassword {
    password: String,
    #[serde(default)]
    create_only: bool,
}

/// `GET /users?search=&page=&size=`.
pub(crate) async fn list(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    parameters: Parameters,
) -> Answer {
    let search = parameters.search();
    let mut users = users::list(&console.node, &caller.requester(), false).await?;
    users.retain(|user| user.name.to_lowercase().contains(&search));
    users.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let (users, page) = parameters.page()?.cut(users);
    let shown = |user: &proto::User| {
        let mechanisms = user
            .mechanisms
            .iter()
            .map(|one| json!({ "mechanism": one.mechanism, "iterations": one.iterations }));
        json!({ "name": user.name, "mechanisms": mechanisms.collect::<Value>() })
    };
    let may_alter = caller.access(&console.node).has_cluster(permissions::ALTER_USERS);
    Ok(Json(
        json!({ "users": users.iter().map(shown).collect::<Value>(), "page": page, "may_alter": may_alter }),
    ))
}

/// `PUT /users/{name}` with `{"password", "create_only"}`. A new user gets both mechanisms; one that exists keeps its own.
pub(crate) async fn set_password(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    body: Bytes,
) -> Answer {
    let mut mechanisms = mechanisms_to_change(&console, &caller, &name)?;
    let NewPassword { password, create_only } = body::read(&body)?;
    if password.is_empty() {
        return Err(ApiError::invalid("the password is empty"));
    }
    if mechanisms.is_empty() {
        mechanisms = MECHANISMS.map(|mechanism| (mechanism.name(), ITERATIONS_MIN.cast_signed())).to_vec();
    } else if create_only {
        return Err(ApiError::of_code(
            ErrorCode::DuplicateResource,
            format!("user \"{name}\" already exists"),
        ));
    }
    let derive = || {
        mechanisms
            .iter()
            .map(|(mechanism, iterations)| credential(mechanism, *iterations, &password))
            .collect::<Option<_>>()
    };
    let set = console
        .steps
        .compute(derive)
        .await
        .ok_or_else(|| ApiError::plain(ErrorCode::UnacceptableCredential))?;
    let request = proto::AlterUserRequest { name: name.clone(), set, remove: Vec::new() };
    users::alter(&console.node, &caller.requester(), request).await?;
    Ok(Json(json!({ "name": name })))
}

/// `DELETE /users/{name}`.
pub(crate) async fn delete(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Answer {
    let mechanisms = mechanisms_to_change(&console, &caller, &name)?;
    if mechanisms.is_empty() {
        return Err(ApiError::not_found(
            ErrorCode::ResourceNotFound,
            format!("user \"{name}\" does not exist"),
        ));
    }
    let remove = mechanisms.into_iter().map(|(mechanism, _)| mechanism.to_owned()).collect();
    let request = proto::AlterUserRequest { name: name.clone(), set: Vec::new(), remove };
    users::alter(&console.node, &caller.requester(), request).await?;
    Ok(Json(json!({ "name": name })))
}

/// A user's mechanisms with their iterations. The right is checked here already, so that others can neither learn who exists nor have
/// passwords hashed.
fn mechanisms_to_change(
    console: &Console,
    caller: &Caller,
    name: &str,
) -> Result<Vec<(&'static str, i32)>, ApiError> {
    caller.access(&console.node).cluster(permissions::ALTER_USERS).map_err(ApiError::plain)?;
    let image = console.node.image.current();
    Ok(MECHANISMS
        .into_iter()
        .filter_map(|one| Some((one.name(), image.scram_credential(name, one)?.iterations)))
        .collect())
}

fn credential(mechanism: &str, iterations: i32, password: &str) -> Option<proto::UserCredential> {
    let salt = Bytes::copy_from_slice(&rand::random::<[u8; SALT_BYTES]>());
    let count = NonZeroU32::new(u32::try_from(iterations).ok()?)?;
    let made = Mechanism::from_name(mechanism)?.scram()?.credential(password.as_bytes(), salt, count);
    Some(proto::UserCredential {
        mechanism: mechanism.to_owned(),
        iterations,
        salt: made.salt,
        stored_key: made.stored_key,
        server_key: made.server_key,
    })
}
