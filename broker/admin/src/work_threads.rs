//! Moves the work of a request from the threads that answer health checks to the work threads, where it can take long.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

/// Answers a request on other threads than those of its connection. It ends with the connection.
pub async fn on_work_threads(State(work): State<Handle>, request: Request, next: Next) -> Response {
    let answering = AbortOnDropHandle::new(work.spawn(next.run(request)));
    // A handler that panicked has said so.
    answering.await.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}
