//! `POST /topics/{name}/messages`: writes one message as the caller, so that ACLs, quotas and schema validation apply.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Path, State};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ottla_api::authorization::Operation;
use ottla_api::identity::Identity;
use ottla_rest::{NewRecord, RestError, produce_one};
use ottla_schema::Budget;
use ottla_schema::framing::{self, SchemaMark};
use ottla_wire::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::json;

use crate::answer::{Answer, ApiError, Json};
use crate::login::Caller;
use crate::{Console, body};

/// Steps for encoding a key or value: about 3 MB. The defaults of a schema can make a short text grow to any size.
const ENCODE_STEPS_MAX: u64 = 100_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewMessage {
    key: Option<Content>,
    /// May be null, but not missing: a forgotten value must not delete a key.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<Content>,
    #[serde(default)]
    headers: Vec<(String, Option<String>)>,
    partition: Option<i32>,
}

/// A key or a value.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Content {
    Text(String),
    Base64(String),
    /// For the topic's latest schema. It comes as text, because JavaScript would round large numbers.
    Json(String),
}

/// The handler.
pub(crate) async fn write(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Path(topic): Path<String>,
    body: Bytes,
) -> Answer {
    let (context, identity) = (console.context()?, console.login.identity(&caller)?);
    // The leader checks again. This saves the work of encoding.
    caller.access(&console.node).topic(Operation::Write, &topic).map_err(ApiError::plain)?;
    let NewMessage { key, value, headers, partition } = body::read(&body)?;
    let record = NewRecord {
        partition,
        key: bytes_of(&console, &identity, &topic, "key", key).await?,
        value: bytes_of(&console, &identity, &topic, "value", value).await?,
        headers: headers.into_iter().map(|(name, value)| (name, value.map(Bytes::from))).collect(),
        timestamp_ms: None,
    };
    let produced = produce_one(context, &identity, &topic, record).await.map_err(refused)?;
    Ok(Json(json!({ "partition": produced.partition, "offset": produced.offset })))
}

async fn bytes_of(
    console: &Console,
    identity: &Identity,
    topic: &str,
    side: &str,
    content: Option<Content>,
) -> Result<Option<Bytes>, ApiError> {
    let invalid = |reason: String| ApiError::invalid(format!("the {side} {reason}"));
    let bytes = match content {
        None => return Ok(None),
        Some(Content::Text(text)) => text.into_bytes(),
        Some(Content::Base64(text)) => {
            BASE64.decode(text.trim()).map_err(|error| invalid(format!("is not valid base64: {error}")))?
        }
        Some(Content::Json(text)) => {
            let value = ottla_json::from_str(&text)
                .map_err(|error| invalid(format!("is not valid JSON: {error}")))?;
            let (context, subject) = (console.context()?, format!("{topic}-{side}"));
            let latest = context.schema_version(identity, &subject, None).await?;
            let found = context.schemas.find(SchemaMark::Id(latest.id), &subject).await?;
            let mut bytes = framing::prefix(latest.id).to_vec();
            let encode = || {
                let schema = context.schemas.parsed(&found, &mut Budget::default());
                schema.map(|schema| schema.encode_json(value, &mut bytes, &mut Budget::new(ENCODE_STEPS_MAX)))
            };
            let encoded = console.steps.compute(encode).await?;
            encoded.map_err(|error| {
                invalid(format!("does not match version {} of {subject}: {error}", latest.version))
            })?;
            bytes
        }
    };
    Ok(Some(bytes.into()))
}

fn refused(error: RestError) -> ApiError {
    let code = match error.status() {
        403 => ErrorCode::TopicAuthorizationFailed,
        404 => ErrorCode::UnknownTopicOrPartition,
        413 => ErrorCode::MessageTooLarge,
        429 => ErrorCode::ThrottlingQuotaExceeded,
        500.. => ErrorCode::RequestTimedOut,
        _ => ErrorCode::InvalidRecord,
    };
    ApiError::of_code(code, error.to_string())
}
