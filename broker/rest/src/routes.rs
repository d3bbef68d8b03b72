//! Finds the handler of a request.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use ottla_api::BrokerContext;
use ottla_api::identity::Identity;
use percent_encoding::percent_decode_str;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::client::{Client, Held};
use crate::consumer::Instances;
use crate::error::{Code, RestError, Result};
use crate::grace::{interrupted, with_grace};
use crate::http::{self, Call, JSON_TYPE, V2_TYPE};
use crate::limits::NAME_BYTES_MAX;
use crate::node::Node;
use crate::{v2, v3};

/// No path has more segments.
const SEGMENTS_MAX: usize = 6;

/// How clients reach the port, for the addresses in responses.
#[derive(Debug, Clone, Copy)]
pub struct RestOptions {
    /// Whether the port uses TLS.
    pub is_tls: bool,
    /// The port that is bound.
    pub port: u16,
}

impl RestOptions {
    pub(crate) fn scheme(self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }
}

/// What the handlers of a port share.
pub(crate) struct Service {
    context: Arc<BrokerContext>,
    node: Arc<Node>,
    pub(crate) options: RestOptions,
    pub(crate) instances: Arc<Instances>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

/// All routes. Each request must have an [`Identity`] in its extensions.
///
/// After `stop`, consumer instances leave their groups, so cancel it and wait for `tasks` while the broker still serves.
pub fn router(
    context: Arc<BrokerContext>,
    options: RestOptions,
    tasks: &TaskTracker,
    stop: CancellationToken,
) -> Router {
    let node = Node::of(&context);
    let counted = Arc::clone(&node);
    context.options.status.add_metrics(move || counted.metrics.page());
    let instances = Arc::new(Instances::new(&context, tasks.clone(), stop.clone()));
    Router::new().fallback(serve).with_state(Arc::new(Service {
        context,
        node,
        options,
        instances,
        tasks: tasks.clone(),
        stop,
    }))
}

async fn serve(State(service): State<Arc<Service>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let is_plain = head.uri.path().starts_with("/v3")
        || http::accepted(&head).next().is_some_and(|first| first == JSON_TYPE);
    let is_read = head.method == Method::GET;
    let work = Box::pin(until_stopped(Arc::clone(&service), head, body));
    // A change runs to its end even if the client hangs up. Otherwise, a client could write and never hear of its throttle time.
    let result = if is_read {
        work.await
    } else {
        service.tasks.spawn(work).await.unwrap_or_else(|_| Err(interrupted()))
    };
    let mut response = result.unwrap_or_else(|error| http::refusal(&error));
    if response.status() != StatusCode::NO_CONTENT {
        let content_type = HeaderValue::from_static(if is_plain { JSON_TYPE } else { V2_TYPE });
        response.headers_mut().entry(CONTENT_TYPE).or_insert(content_type);
    }
    service.node.metrics.requests.get_or_create(&[("status", response.status().as_u16())]).inc();
    response
}

async fn until_stopped(service: Arc<Service>, head: Parts, body: Body) -> Result<Response> {
    if service.stop.is_cancelled() {
        return Err(RestError::stopping());
    }
    with_grace(&service.stop, dispatch(&service, head, body)).await?
}

async fn dispatch(service: &Service, head: Parts, body: Body) -> Result<Response> {
    let identity =
        head.extensions.get::<Identity>().ok_or_else(|| Code::NOT_SIGNED_IN.because("sign in first"))?;
    let client = Client::new(&service.context, identity.clone());
    let place = client.admit().await?;
    let segments = segments(head.uri.path())?;
    let path: Vec<&str> = segments.iter().map(String::as_str).collect();
    let mut call = Call { client, head, body: Vec::new(), held: Held::default() };
    match (call.head.method == Method::POST, path.as_slice()) {
        (true, ["topics", topic]) => v2::produce(call, body, topic, None).await,
        (true, ["topics", topic, "partitions", index]) => {
            v2::produce(call, body, topic, Some(partition_index(index)?)).await
        }
        (true, ["v3", "clusters", cluster, "topics", topic, "records"]) => {
            v3::check_cluster(&call, cluster)?;
            v3::produce(service, call, body, topic, place).await
        }
        (_, path) => {
            call.receive_settings(body).await?;
            match path {
                ["v3", path @ ..] => v3::route(service, &call, path).await,
                ["consumers", group, path @ ..] => v2::route_consumers(service, &call, group, path).await,
                _ => v2::route_topics(&call, path).await,
            }
        }
    }
}

/// Empty segments are skipped, because clients join addresses that end with a slash to paths that begin with one.
fn segments(path: &str) -> Result<Vec<String>> {
    let decode = |segment| match percent_decode_str(segment).decode_utf8() {
        Ok(name) if name.len() <= NAME_BYTES_MAX => Ok(name.into_owned()),
        _ => Err(Code::BAD_REQUEST
            .because(format!("names in the path must be UTF-8 and at most {NAME_BYTES_MAX} bytes"))),
    };
    path.split('/').filter(|segment| !segment.is_empty()).take(SEGMENTS_MAX + 1).map(decode).collect()
}

pub(crate) fn partition_index(segment: &str) -> Result<i32> {
    segment
        .parse()
        .map_err(|_| Code::NO_PARTITION.because(format!("\"{segment}\" is not a valid partition number")))
}

pub(crate) fn no_path() -> RestError {
    Code::NOT_FOUND.because("unknown path; this port serves /topics, /brokers, /consumers and /v3/clusters")
}

pub(crate) fn wrong_method(call: &Call) -> RestError {
    Code::WRONG_METHOD.because(format!("this path does not support {}", call.head.method))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_split_before_they_are_decoded() {
        assert_eq!(segments("//consumers/a%2Fb/").unwrap(), ["consumers", "a/b"]);
        assert!(segments("/topics/%ff").is_err());
        assert!(segments(&"x".repeat(NAME_BYTES_MAX + 1)).is_err());
        assert_eq!(segments(&"/x".repeat(1_000)).unwrap().len(), SEGMENTS_MAX + 1);
    }
}
