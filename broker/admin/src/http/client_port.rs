//! The HTTP ports for applications: the schema registry and the REST API. Every request passes the guard here before it reaches their
//! routes, which find the caller's `Identity` in the request's extensions.

use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use ottla_security::HttpSecurity;
use ottla_security::asker::Asker;
use serde_json::json;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::login::{Caller, Login, LoginError};
use super::{BASIC_CHALLENGE, HttpCaller, bodies, hosts, incoming, sites};

/// Bytes of path and query.
const ADDRESS_BYTES_MAX: usize = 16 * 1024;

/// Answers contain what clients wrote. A browser must not run it, store it, or pass it to a page of another site.
const FOR_BROWSERS: [(&str, &str); 4] = [
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// What a port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientApi {
    /// The schema registry.
    Registry,
    /// Records over HTTP.
    Rest,
}

impl ClientApi {
    /// Its name in messages.
    fn name(self) -> &'static str {
        match self {
            Self::Registry => "schema registry",
            Self::Rest => "REST API",
        }
    }
}

/// One of these ports.
pub struct ClientPort {
    /// What it serves.
    pub api: ClientApi,
    /// The same as the console's.
    pub login: Arc<Login>,
    /// `None`: it does not use TLS.
    pub security: Option<Arc<HttpSecurity>>,
}

impl ClientPort {
    /// Serves the routes on the caller's threads. After `stop`, it returns when the open requests are answered.
    pub async fn serve(self, listener: TcpListener, routes: Router, stop: CancellationToken) {
        let (name, security) = (self.api.name(), self.security.clone());
        let guarded = routes.layer(from_fn_with_state(Arc::new(self), guard));
        incoming::serve(name, listener, security, guarded, stop).await;
    }

    /// Adds the caller's identity to a request that may pass.
    async fn admit(&self, head: &mut Parts, from: &HttpCaller) -> Result<Caller, Refusal> {
        if head.uri.path_and_query().is_some_and(|address| address.as_str().len() > ADDRESS_BYTES_MAX) {
            let message = format!("the URL is longer than {ADDRESS_BYTES_MAX} bytes");
            return Err(Refusal(StatusCode::URI_TOO_LONG, message));
        }
        if sites::is_foreign(&head.headers) {
            return Err(Refusal(StatusCode::FORBIDDEN, "other websites cannot use this port".into()));
        }
        // A GET request for records moves a consumer forward.
        if self.api == ClientApi::Rest && sites::is_untold(&head.headers) {
            let message =
                "the browser did not say which website sent this request: use HTTPS, localhost or curl";
            return Err(Refusal(StatusCode::FORBIDDEN, message.into()));
        }
        let caller = self.login.caller(&head.headers, from).await?;
        let identity = self.login.identity(&caller)?;
        if !caller.is_known {
            self.login.check_host(&head.uri, &head.headers)?;
        }
        if !from.unread.has_room(&Asker::from(&identity)) {
            // Before the routes act: an answer that we dropped could contain records that count as delivered.
            let message = "clients have not read their earlier responses, and there is no memory for more";
            return Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, message.into()));
        }
        head.extensions.insert(identity);
        Ok(caller)
    }

    fn refuse(&self, Refusal(status, message): Refusal) -> Response {
        // In both APIs, a code is the status and two more digits.
        let body = json!({ "error_code": u32::from(status.as_u16()) * 100 + 1, "message": message });
        let mut response = (status, axum::Json(body)).into_response();
        // Otherwise a stranger could keep the threads that serve Kafka clients busy with thousands of pipelined requests.
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        if status == StatusCode::UNAUTHORIZED {
            let bearer = self.login.takes_tokens().then_some("Bearer realm=\"Ottla\"");
            for challenge in [BASIC_CHALLENGE].into_iter().chain(bearer) {
                response.headers_mut().append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
            }
        }
        response
    }
}

async fn guard(
    State(port): State<Arc<ClientPort>>,
    ConnectInfo(from): ConnectInfo<HttpCaller>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    let mut response = match port.admit(&mut head, &from).await {
        Ok(caller) => {
            from.admission.grant();
            let request = Request::from_parts(head, bodies::request(body, caller.ends_at));
            let client = Asker::new(&caller.principal, caller.address.ip());
            bodies::answer(next.run(request).await, from.unread, client, caller.ends_at)
        }
        Err(refusal) => port.refuse(refusal),
    };
    for (name, value) in FOR_BROWSERS {
        response.headers_mut().insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    response
}

/// Why a request does not reach the routes.
struct Refusal(StatusCode, String);

impl From<LoginError> for Refusal {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Unauthenticated(message) => Self(StatusCode::UNAUTHORIZED, message.into()),
            LoginError::Busy(message) => Self(StatusCode::SERVICE_UNAVAILABLE, message.into()),
            LoginError::NoBroker => {
                Self(StatusCode::SERVICE_UNAVAILABLE, "the broker has not started yet".into())
            }
            LoginError::UnknownHost(host) => Self(
                StatusCode::FORBIDDEN,
                format!(
                    "'{host}' is not a known host name of this node or its cluster: use an IP address, localhost or an \
                     advertised name, or add the name to {}",
                    hosts::HOSTS
                ),
            ),
        }
    }
}
