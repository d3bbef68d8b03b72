//! The HTTP side of the schema registry: media types, and limits for bodies. The paths are in `ottla-registry`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::HttpBody;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use bytes::Bytes;
use ottla_api::context::BrokerContext;
use ottla_api::identity::Identity;
use ottla_registry::{BODY_BYTES_MAX, Call, Reason, Refusal};
use ottla_security::turns::{Asker, Capacity, Turns};

use crate::http::read_body;

/// Types of responses; we prefer the first.
const MEDIA_TYPES: [&str; 3] =
    ["application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json"];
/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(20);
/// KiB of the bodies of all requests that are under way.
const BODIES_KIB_MAX: usize = 256 << 10;

struct Port {
    context: Arc<BrokerContext>,
    /// A permit for each KiB of a body.
    bodies: Capacity,
    /// The same for each client.
    clients: Turns,
}

/// All paths of the registry. Requests must have an [`Identity`] in their extensions.
pub fn router(context: Arc<BrokerContext>) -> Router {
    let port = Port { context, bodies: Capacity::new(BODIES_KIB_MAX), clients: Turns::default() };
    Router::new().fallback(respond).with_state(Arc::new(port))
}

async fn respond(
    State(port): State<Arc<Port>>,
    Extension(identity): Extension<Identity>,
    request: Request,
) -> Response {
    let accepted = accepted_type(request.headers());
    let answer =
        match accepted {
            Some(_) => port.answer(&identity, request).await,
            None => Err(Reason::NotAcceptable
                .because("The registry responds with JSON: send 'Accept: application/json'")),
        };
    let media_type = [(header::CONTENT_TYPE, accepted.unwrap_or(MEDIA_TYPES[0]))];
    match answer {
        Ok(body) if body.is_empty() => StatusCode::NO_CONTENT.into_response(),
        Ok(body) => (media_type, body).into_response(),
        Err(refusal) => {
            let status = StatusCode::from_u16(refusal.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            (status, media_type, Json(refusal)).into_response()
        }
    }
}

impl Port {
    async fn answer(&self, identity: &Identity, request: Request) -> Result<Bytes, Refusal> {
        let (head, body) = request.into_parts();
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned();
        let mut call = Call { method: head.method.to_string(), target, body: Bytes::new() };
        if may_be_old_java(&head.headers) {
            call.ask_for_old_fields();
        }
        if body.is_end_stream() {
            return self.context.ask_registry(identity, call).await;
        }
        let stated = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
        let bytes = stated.unwrap_or(usize::MAX).min(BODY_BYTES_MAX);
        let busy = || Reason::TooManyRequests.because("Too many large requests are in progress: try again");
        let asker = Asker::from(identity);
        let of_client = self.clients.wait_with(&asker, bytes).ok_or_else(busy)?;
        let of_all = self.bodies.try_take(&asker, bytes >> 10).ok_or_else(busy)?;
        call.body = tokio::time::timeout(BODY_TIMEOUT, read_body(body, BODY_BYTES_MAX))
            .await
            .map_err(|_| Reason::SlowRequest.because("The request body did not arrive in time"))?
            .ok_or_else(ottla_registry::Request::too_large)?;
        if !is_json(&head.headers) {
            return Err(Reason::UnsupportedMediaType
                .because("The body must be JSON: send 'Content-Type: application/json'"));
        }
        self.context.ask_registry_with(Arc::new((of_client, of_all)), identity, call).await
    }
}

/// Confluent's Java client 5 fails if a response has a field that it does not know. It does not say its version, but the versions that need
/// the newer fields ask for them.
fn may_be_old_java(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Java/"))
        && !headers.contains_key("confluent-accept-unknown-properties")
}

/// The media types in a header, in lower case and without parameters. Those with the weight 0 are left out.
fn media_types(headers: &HeaderMap, name: header::HeaderName) -> impl Iterator<Item = String> {
    let ranges = headers.get_all(name).into_iter().flat_map(|value| value.to_str().unwrap_or("?").split(','));
    ranges.filter_map(|range| {
        let mut parts = range.split(';').map(str::trim);
        let media_type = parts.next()?.to_ascii_lowercase();
        let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok());
        weight.is_none_or(|weight| weight > 0.0).then_some(media_type)
    })
}

fn accepted_type(headers: &HeaderMap) -> Option<&'static str> {
    let is_accepted = |ours: &&str| {
        media_types(headers, header::ACCEPT)
            .any(|range| [*ours, "*/*", "application/*", "*", ""].contains(&&*range))
    };
    MEDIA_TYPES.into_iter().find(|ours| !headers.contains_key(header::ACCEPT) || is_accepted(ours))
}

fn is_json(headers: &HeaderMap) -> bool {
    media_types(headers, header::CONTENT_TYPE)
        .all(|given| MEDIA_TYPES.contains(&&*given) || given == "application/octet-stream")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(name: header::HeaderName, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name, value.parse().unwrap())])
    }

    #[test]
    fn a_response_has_our_first_type_that_the_client_accepts() {
        let accepted = |value| accepted_type(&one(header::ACCEPT, value));
        assert_eq!(accepted_type(&HeaderMap::new()), Some(MEDIA_TYPES[0]));
        assert_eq!(accepted("text/html, *; q=.2, */*; q=.2"), Some(MEDIA_TYPES[0]));
        assert_eq!(accepted("Application/JSON;q=0.5"), Some("application/json"));
        assert_eq!((accepted("text/html"), accepted("application/json; q=0")), (None, None));
    }

    #[test]
    fn what_a_web_form_can_send_is_not_json() {
        let is_json = |value| is_json(&one(header::CONTENT_TYPE, value));
        assert!(is_json("application/json; charset=utf-8") && is_json("application/octet-stream"));
        assert!(!is_json("text/plain") && !is_json("application/x-www-form-urlencoded"));
    }
}
