//! The HTTP port that every node has: `/metrics` for Prometheus, `/livez` and `/readyz` for health checks, and the console for people.

use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use ottla_admin::http::{HttpCaller, incoming};
use ottla_admin::work_threads::on_work_threads;
use ottla_link::NodeStatus;
use ottla_security::HttpSecurity;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::Console;
use crate::metrics_page::MetricsPage;

/// The content type of the text format that `/metrics` answers in.
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves the HTTP port, with `security` within TLS, until told to stop. Only health checks are answered on the caller's threads,
/// everything else by `work`.
pub async fn serve(
    listener: TcpListener,
    status: Arc<NodeStatus>,
    console: Arc<Console>,
    security: Option<Arc<HttpSecurity>>,
    work: Handle,
    stopping: CancellationToken,
) {
    let metered =
        Metered { status: Arc::clone(&status), console: Arc::clone(&console), page: Arc::default() };
    let metrics = Router::new().route("/metrics", get(metrics)).with_state(metered);
    let slow = metrics.merge(console.router()).layer(from_fn_with_state(work, on_work_threads));
    let router = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .with_state(status)
        .merge(slow);
    incoming::serve("HTTP", listener, security, router, stopping).await;
}

/// What `/metrics` needs.
#[derive(Clone)]
struct Metered {
    status: Arc<NodeStatus>,
    console: Arc<Console>,
    page: Arc<MetricsPage>,
}

async fn metrics(
    State(Metered { status, console, page }): State<Metered>,
    ConnectInfo(from): ConnectInfo<HttpCaller>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let with_names = match console.shows_names(&uri, &headers, &from).await {
        Ok(with_names) => with_names,
        Err(refused) => return *refused,
    };
    match page.get(&status, with_names).await {
        Some(text) => ([(header::CONTENT_TYPE, OPENMETRICS)], text).into_response(),
        None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn readyz(State(status): State<Arc<NodeStatus>>) -> impl IntoResponse {
    if status.is_ready() {
        (StatusCode::OK, "ok\n".to_owned())
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, status.explain())
    }
}
