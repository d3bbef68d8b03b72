//! The HTTP ports, with or without TLS ([`HttpSecurity`]). Every node has the one that this file serves: `/metrics` for Prometheus,
//! `/livez` and `/readyz` for health checks, and the console for people. Brokers have two more, for applications.
//!
//! | module | contents |
//! |---|---|
//! | `incoming` | accepts connections |
//! | `client_port` | serves and guards the ports of the schema registry and the REST API |
//! | `bodies` | limits for their requests and answers |
//! | `login` | identifies callers, on all ports |
//! | `passwords`, `guesses` | check passwords, and slow down callers who guess them |
//! | `hosts`, `sites` | keep out the pages of other web sites |
//! | `metrics_page` | builds `/metrics` |

mod bodies;
mod client_port;
mod guesses;
pub(crate) mod hosts;
mod incoming;
pub(crate) mod login;
mod metrics_page;
mod passwords;
pub(crate) mod sites;

use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use ottla_link::NodeStatus;
use ottla_security::HttpSecurity;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

pub use self::client_port::{ClientApi, ClientPort};
pub use self::incoming::HttpCaller;
pub use self::login::Login;
use self::metrics_page::MetricsPage;
use crate::console::Console;
use crate::work_threads::on_work_threads;

/// The content type of the text format that `/metrics` answers in.
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// What `WWW-Authenticate` says to ask for a password.
pub(crate) const BASIC_CHALLENGE: &str = "Basic realm=\"Ottla\", charset=\"UTF-8\"";

/// A header's text; `None`: it is none.
fn printable(value: &HeaderValue) -> Option<&str> {
    value.to_str().ok()
}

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

/// Labels that hold names of users' things.
const NAMES: [&str; 3] = ["topic", "group", "client_id"];
/// Says that series are missing, so that nobody takes their absence for good news.
const HIDDEN: &str = "# HELP ottla_metrics_names_hidden Metrics with the names of topics, groups or clients \
                      are hidden because you do not have permission to see them.\n# TYPE \
                      ottla_metrics_names_hidden gauge\nottla_metrics_names_hidden 1\n# EOF\n";

/// The page for somebody who may not know what topics, groups and clients there are.
fn without_names(page: &str) -> String {
    let names = |line: &&str| {
        let labels = line.split_once('{').filter(|_| !line.starts_with('#')).map_or("", |(_, labels)| labels);
        // Quotes within a value have a backslash in front: this is never part of one.
        NAMES.iter().any(|name| {
            let label = format!("{name}=\"");
            labels.starts_with(&label) || labels.contains(&format!(",{label}"))
        })
    };
    let kept = page.trim_end_matches("# EOF\n").split_inclusive('\n').filter(|line| !names(line));
    kept.collect::<String>() + HIDDEN
}

async fn readyz(State(status): State<Arc<NodeStatus>>) -> impl IntoResponse {
    if status.is_ready() {
        (StatusCode::OK, "ok\n".to_owned())
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, status.explain())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_with_names_are_left_out_and_it_is_said() {
        let page = "# HELP a topic=\"x\"\na{topic=\"merger\",partition=\"0\"} 1\na{api=\"Fetch\"} 2\nb{type=\"x\",group=\"g\"} 3\n\
                    c{client_id=\"x\"} 4\nd 5\ne{x=\",topic=\\\"y\"} 6\n# EOF\n";
        let kept = without_names(page);
        assert!(
            kept.starts_with(
                "# HELP a topic=\"x\"\na{api=\"Fetch\"} 2\nd 5\ne{x=\",topic=\\\"y\"} 6\n# HELP"
            ),
            "{kept}"
        );
        assert!(kept.ends_with("ottla_metrics_names_hidden 1\n# EOF\n"));
    }
}
