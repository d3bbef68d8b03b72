//! Answers of the console's API: JSON, and errors as `{"error": {"code", "message", "hint"}}` with Kafka's name of the code.

use std::io;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use ottla_admin::operations::{AdminError, Kind, NO_RIGHT_HINT};
use ottla_registry::Refusal;
use ottla_wire::error_code::ErrorCode;
use serde_json::{Value, json};

use crate::peers::AskError;

/// Bytes of JSON in an answer. The largest ordinary one is a page of messages, with 12 MiB before they are encoded.
const JSON_BYTES_MAX: usize = 32 << 20;

/// An answer that worked.
pub(crate) type Answer = Result<Json, ApiError>;

/// One JSON document.
#[derive(Debug)]
pub(crate) struct Json(pub(super) Value);

impl IntoResponse for Json {
    fn into_response(self) -> Response {
        let kind = [(header::CONTENT_TYPE, "application/json; charset=utf-8")];
        let mut written = Limited(Vec::new());
        if serde_json::to_writer(&mut written, &self.0).is_err() {
            let message = format!("the response would be larger than {JSON_BYTES_MAX} bytes");
            let hint = "ask for less with \"size\" or \"limit\"".to_owned();
            return ApiError { hint, ..ApiError::invalid(message) }.into_response();
        }
        (kind, written.0).into_response()
    }
}

/// Takes at most [`JSON_BYTES_MAX`]. Clients choose many of the strings in an answer, and JSON can make them six times as long.
struct Limited(Vec<u8>);

impl io::Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > JSON_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Why a request was not carried out.
#[derive(Debug)]
pub(crate) struct ApiError {
    status: StatusCode,
    code: &'static str,
    message: String,
    hint: String,
}

impl ApiError {
    fn new(status: StatusCode, code: ErrorCode, message: impl Into<String>) -> Self {
        Self { status, code: code.name(), message: message.into(), hint: String::new() }
    }

    /// The request makes no sense; the text says which part.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, message)
    }

    /// There is no such thing.
    pub(crate) fn not_found(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, code, message)
    }

    /// The caller must sign in.
    pub(crate) fn unauthenticated(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, ErrorCode::SaslAuthenticationFailed, message)
    }

    /// Under a name that is none of this cluster's, without a login.
    pub(crate) fn unknown_host(host: &str) -> Self {
        Self {
            hint: format!(
                "use an IP address, localhost or an advertised name, sign in, or add the name to {}",
                ottla_admin::http::hosts::HOSTS
            ),
            ..Self::forged(format!("'{host}' is not a known host name of this node or its cluster"))
        }
    }

    /// Without a login from elsewhere, where that is not wanted.
    pub(crate) fn not_from_here() -> Self {
        Self {
            hint: "sign in, or connect from the machine itself: 'kubectl port-forward POD 9644', 'ssh -L 9644:localhost:9644 HOST'"
                .to_owned(),
            ..Self::forged(format!("you must sign in to use the console from here ({})", super::login::ANONYMOUS))
        }
    }

    /// Not from another site.
    pub(crate) fn forged(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, ErrorCode::InvalidRequest, message)
    }

    /// Longer than what is taken.
    pub(crate) fn too_long(message: impl Into<String>) -> Self {
        Self::new(StatusCode::URI_TOO_LONG, ErrorCode::InvalidRequest, message)
    }

    /// A body that is too large.
    pub(crate) fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::InvalidRequest, message)
    }

    /// Too many at once.
    pub(crate) fn busy(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, ErrorCode::RequestTimedOut, message)
    }

    /// This node cannot answer it.
    pub(crate) fn no_broker() -> Self {
        Self {
            hint: "open the console of a node with process.roles=broker".to_owned(),
            ..Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                ErrorCode::BrokerNotAvailable,
                "this node is not a broker, or its broker has not started yet, so it cannot show messages, schemas or groups",
            )
        }
    }

    /// Kafka's error of one part of an answer.
    pub(crate) fn of_code(code: ErrorCode, message: impl Into<String>) -> Self {
        let status = match code {
            ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound => StatusCode::NOT_FOUND,
            ErrorCode::TopicAlreadyExists | ErrorCode::NonEmptyGroup | ErrorCode::DuplicateResource => {
                StatusCode::CONFLICT
            }
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed => StatusCode::FORBIDDEN,
            ErrorCode::NotController
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::KafkaStorageError
            | ErrorCode::RequestTimedOut => StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::ThrottlingQuotaExceeded => StatusCode::TOO_MANY_REQUESTS,
            ErrorCode::UnknownServerError => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, code, message)
    }

    /// As [`Self::of_code`], without words of its own.
    pub(crate) fn plain(code: ErrorCode) -> Self {
        match refused(code) {
            Some(message) => Self { hint: NO_RIGHT_HINT.to_owned(), ..Self::of_code(code, message) },
            None => Self::of_code(code, format!("the request failed: {}", code.name())),
        }
    }

    /// Whether the caller must sign in.
    pub(crate) fn is_unauthenticated(&self) -> bool {
        self.status == StatusCode::UNAUTHORIZED
    }

    /// Whether the caller lacks a right.
    pub(crate) fn is_forbidden(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }

    /// For the message in a list of partial failures.
    pub(crate) fn message(&self) -> &str {
        &self.message
    }
}

/// What a right was wanting for, in words.
fn refused(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::TopicAuthorizationFailed => Some("you do not have permission to do this with this topic"),
        ErrorCode::GroupAuthorizationFailed => Some("you do not have permission to do this with this group"),
        ErrorCode::ClusterAuthorizationFailed => {
            Some("you do not have permission to do this with the cluster")
        }
        _ => None,
    }
}

impl From<AdminError> for ApiError {
    fn from(error: AdminError) -> Self {
        let status = match error.kind {
            Kind::InvalidArgument => StatusCode::BAD_REQUEST,
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::AlreadyExists | Kind::FailedPrecondition => StatusCode::CONFLICT,
            Kind::PermissionDenied => StatusCode::FORBIDDEN,
            Kind::Unauthenticated => StatusCode::UNAUTHORIZED,
            Kind::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Kind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        };
        let message = refused(error.code).map_or(error.message, str::to_owned);
        Self { status, code: error.code.name(), message, hint: error.hint }
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        match refusal.status() {
            403 => Self { message: refusal.message, ..Self::plain(ErrorCode::TopicAuthorizationFailed) },
            404 => Self::not_found(ErrorCode::ResourceNotFound, refusal.message),
            429 | 500.. => Self::busy(refusal.message),
            _ => Self::invalid(refusal.message),
        }
    }
}

impl From<AskError> for ApiError {
    fn from(error: AskError) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, ErrorCode::BrokerNotAvailable, error.to_string())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = json!({
            "error": { "code": self.code, "message": self.message, "hint": self.hint }
        });
        (self.status, Json(body)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_a_limit() {
        let status = |bytes| Json(Value::String("x".repeat(bytes))).into_response().status();
        assert_eq!((status(1_000), status(JSON_BYTES_MAX)), (StatusCode::OK, StatusCode::BAD_REQUEST));
    }

    #[test]
    fn a_refusal_of_the_admin_plane_keeps_its_code_and_hint() {
        let message = "topic \"x\" does not exist";
        let error = ApiError::from(AdminError::new(
            Kind::NotFound,
            ErrorCode::UnknownTopicOrPartition,
            message,
            "look",
        ));
        assert_eq!(
            (error.status, error.code, &*error.hint),
            (StatusCode::NOT_FOUND, "UNKNOWN_TOPIC_OR_PARTITION", "look")
        );
        let denied = AdminError::new(Kind::PermissionDenied, ErrorCode::UnknownServerError, "no", "");
        assert_eq!(ApiError::from(denied).status, StatusCode::FORBIDDEN);
    }
}
