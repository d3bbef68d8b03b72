//! Answers of the console's API: JSON, and errors as `{"error": {"code", "message", "hint"}}` with Kafka's name of the code.

use std::io;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use ottla_registry::Refusal;
use ottla_wire::error_code::ErrorCode;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::peers::AskError;

/// Bytes of JSON in an answer. The largest ordinary one is a page of messages, with 12 MiB before they are encoded.
const JSON_BYTES_MAX: usize = 32 << 20;

/// An answer that worked.
pub(super) type Answer = Result<Json, ApiError>;

/// One JSON document.
#[derive(Debug)]
pub(super) struct Json(pub(super) Value);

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
pub(super) struct ApiError {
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
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, message)
    }

    /// There is no such thing.
    pub(super) fn not_found(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, code, message)
    }

    /// The caller must sign in.
    pub(super) fn unauthenticated(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, ErrorCode::SaslAuthenticationFailed, message)
    }

    /// Under a name that is none of this cluster's, without a login.
    pub(super) fn unknown_host(host: &str) -> Self {
        Self {
            hint: format!(
                "use an IP address, localhost or an advertised name, sign in, or add the name to {}",
                crate::http::hosts::HOSTS
            ),
            ..Self::forged(format!("'{host}' is not a known host name of this node or its cluster"))
        }
    }

    /// Without a login from elsewhere, where that is not wanted.
    pub(super) fn not_from_here() -> Self {
        Self {
            hint: "sign in, or connect from the machine itself: 'kubectl port-forward POD 9644', 'ssh -L 9644:localhost:9644 HOST'"
                .to_owned(),
            ..Self::forged(format!("you must sign in to use the console from here ({})", super::login::ANONYMOUS))
        }
    }

    /// Not from another site.
    pub(super) fn forged(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, ErrorCode::InvalidRequest, message)
    }

    /// Longer than what is taken.
    pub(super) fn too_long(message: impl Into<String>) -> Self {
        Self::new(StatusCode::URI_TOO_LONG, ErrorCode::InvalidRequest, message)
    }

    /// A body that is too large.
    pub(super) fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::InvalidRequest, message)
    }

    /// Too many at once.
    pub(super) fn busy(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, ErrorCode::RequestTimedOut, message)
    }

    /// This node cannot answer it.
    pub(super) fn no_broker() -> Self {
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
    pub(super) fn of_code(code: ErrorCode, message: impl Into<String>) -> Self {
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
            | ErrorCode::RequestTimedOut => StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::ThrottlingQuotaExceeded => StatusCode::TOO_MANY_REQUESTS,
            ErrorCode::UnknownServerError => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, code, message)
    }

    /// As [`Self::of_code`], without words of its own.
    pub(super) fn plain(code: ErrorCode) -> Self {
        match refused(code) {
            Some(message) => Self { hint: NO_RIGHT_HINT.to_owned(), ..Self::of_code(code, message) },
            None => Self::of_code(code, format!("the request failed: {}", code.name())),
        }
    }

    /// Whether the caller must sign in.
    pub(super) fn is_unauthenticated(&self) -> bool {
        self.status == StatusCode::UNAUTHORIZED
    }

    /// Whether the caller lacks a right.
    pub(super) fn is_forbidden(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }

    /// For the message in a list of partial failures.
    pub(super) fn message(&self) -> &str {
        &self.message
    }
}

/// The hint for callers who lack a right. The admin plane uses the same text.
const NO_RIGHT_HINT: &str = "a super user can add an ACL with 'ottla acl add'";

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

impl From<Status> for ApiError {
    fn from(status: Status) -> Self {
        let http = match status.code() {
            Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists | Code::FailedPrecondition => StatusCode::CONFLICT,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Code::Unavailable | Code::DeadlineExceeded => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let text = |key| status.metadata().get(key).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let named = text("ottla-error-code");
        let code = (-1..200).map(ErrorCode::from_code).find(|code| code.name() == named);
        let code = code.unwrap_or(ErrorCode::UnknownServerError);
        let message = refused(code).unwrap_or(status.message()).to_owned();
        Self { status: http, code: code.name(), message, hint: text("ottla-hint").to_owned() }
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
        let mut status = Status::new(Code::NotFound, "topic \"x\" does not exist");
        status.metadata_mut().insert("ottla-error-code", "UNKNOWN_TOPIC_OR_PARTITION".parse().unwrap());
        status.metadata_mut().insert("ottla-hint", "look".parse().unwrap());
        let error = ApiError::from(status);
        assert_eq!(
            (error.status, error.code, &*error.hint),
            (StatusCode::NOT_FOUND, "UNKNOWN_TOPIC_OR_PARTITION", "look")
        );
        assert_eq!(ApiError::from(Status::permission_denied("no")).status, StatusCode::FORBIDDEN);
    }
}
