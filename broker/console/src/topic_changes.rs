//! Creates, extends and deletes topics.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Path, State};
use ottla_admin::operations::topics;
use ottla_api::operations::controller::code_of;
use ottla_proto::admin as proto;
use ottla_wire::error_code::ErrorCode;
use serde_json::{Map, Value, json};

use crate::Console;
use crate::answer::{Answer, ApiError, Json};
use crate::login::Caller;

/// Configs in one change.
pub(crate) const CONFIGS_MAX: usize = 200;

/// A body that is a JSON object whose fields are all known.
pub(crate) fn object(body: &Bytes, known: &[&str]) -> Result<Map<String, Value>, ApiError> {
    let value = ottla_json::from_slice(body)
        .map_err(|error| ApiError::invalid(format!("the body is not valid JSON: {error}")))?;
    let Value::Object(fields) = value else {
        return Err(ApiError::invalid("the body must be a JSON object"));
    };
    match fields.keys().find(|name| !known.contains(&name.as_str())) {
        Some(name) => {
            Err(ApiError::invalid(format!("unknown field \"{name}\"; the fields are: {}", known.join(", "))))
        }
        None => Ok(fields),
    }
}

/// A field that is text.
fn text<'a>(fields: &'a Map<String, Value>, name: &str) -> Result<&'a str, ApiError> {
    let found = fields.get(name).and_then(Value::as_str);
    found.ok_or_else(|| ApiError::invalid(format!("\"{name}\" must be a string")))
}

/// A field that is a whole number or absent.
fn whole(fields: &Map<String, Value>, name: &str) -> Result<Option<i32>, ApiError> {
    match fields.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => {
            let number = value.as_i64().and_then(|number| i32::try_from(number).ok());
            number.map(Some).ok_or_else(|| ApiError::invalid(format!("\"{name}\" must be a whole number")))
        }
    }
}

/// A field that is true, false or absent.
pub(crate) fn flag(fields: &Map<String, Value>, name: &str) -> Result<bool, ApiError> {
    match fields.get(name) {
        None | Some(Value::Null) => Ok(false),
        Some(Value::Bool(flag)) => Ok(*flag),
        Some(_) => Err(ApiError::invalid(format!("\"{name}\" must be true or false"))),
    }
}

/// A field that holds texts by name, or is absent.
pub(crate) fn texts(fields: &Map<String, Value>, name: &str) -> Result<HashMap<String, String>, ApiError> {
    let wrong =
        || ApiError::invalid(format!("\"{name}\" must be an object with at most {CONFIGS_MAX} strings"));
    let Some(value) = fields.get(name).filter(|value| !value.is_null()) else { return Ok(HashMap::new()) };
    let object = value.as_object().filter(|object| object.len() <= CONFIGS_MAX).ok_or_else(wrong)?;
    let pair = |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_owned()));
    object.iter().map(pair).collect::<Option<_>>().ok_or_else(wrong)
}

/// The outcome of a command for one topic.
fn outcome(result: Option<proto::TopicResult>) -> Answer {
    let result = result
        .ok_or_else(|| ApiError::of_code(ErrorCode::UnknownServerError, "the controller did not respond"))?;
    if result.error_code != 0 {
        return Err(ApiError::of_code(code_of(result.error_code), result.message));
    }
    Ok(Json(json!({
        "name": result.name,
        "id": result.id,
        "partitions": result.partitions,
        "replication_factor": result.replication_factor,
    })))
}

/// `POST /topics` with `{"name", "partitions", "replication_factor", "configs", "validate_only"}`.
pub(crate) async fn create(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Answer {
    let known = ["name", "partitions", "replication_factor", "configs", "validate_only"];
    let fields = object(&body, &known)?;
    // For the operation, 0 means the default; a caller who writes 0 here means something else.
    let counted = |name, code| match whole(&fields, name)? {
        Some(count) if count < 1 => Err(ApiError::of_code(code, format!("\"{name}\" must be at least 1"))),
        count => Ok(count.unwrap_or(-1)),
    };
    let topic = proto::NewTopic {
        name: text(&fields, "name")?.to_owned(),
        partitions: counted("partitions", ErrorCode::InvalidPartitions)?,
        replication_factor: counted("replication_factor", ErrorCode::InvalidReplicationFactor)?,
        assignments: Vec::new(),
        configs: texts(&fields, "configs")?,
    };
    let validate_only = flag(&fields, "validate_only")?;
    let created = topics::create(&console.node, &caller.requester(), vec![topic], validate_only).await?;
    outcome(created.into_iter().next())
}

/// `DELETE /topics/{name}`.
pub(crate) async fn delete(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Answer {
    let deleted = topics::delete(&console.node, &caller.requester(), vec![name]).await?;
    outcome(deleted.into_iter().next())
}

/// `POST /topics/{name}/partitions` with `{"count", "validate_only"}`.
pub(crate) async fn grow(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    body: Bytes,
) -> Answer {
    let fields = object(&body, &["count", "validate_only"])?;
    let count = whole(&fields, "count")?.ok_or_else(|| ApiError::invalid("\"count\" is missing"))?;
    let request = proto::CreatePartitionsRequest {
        validate_only: flag(&fields, "validate_only")?,
        name,
        count,
        assignments: Vec::new(),
    };
    outcome(topics::add_partitions(&console.node, &caller.requester(), request).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_are_objects_of_known_fields() {
        let read = |text: &str| object(&Bytes::copy_from_slice(text.as_bytes()), &["name", "count"]);
        assert!(read(r#"{"name": "t"}"#).is_ok());
        for wrong in ["", "[]", "null", "{", r#"{"nam": 1}"#, "\u{1}", &"[".repeat(60_000)] {
            assert!(read(wrong).is_err(), "{wrong:.20}");
        }
        let fields = read(r#"{"name": 7, "count": 1e99}"#).unwrap();
        assert!(text(&fields, "name").is_err() && whole(&fields, "count").is_err());
        assert_eq!(whole(&fields, "none").unwrap(), None);
        assert!(texts(&fields, "name").is_err() && flag(&fields, "name").is_err());
    }
}
