//! What a handler gets besides the body of the request, and what it returns.

use std::fs::File;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use ottla_coordinator_runtime::caller::Caller;
use ottla_link::log_limit::LogLimit;
use ottla_security::Principal;
use ottla_security::fetch_budgets::{Held, Reader};
use ottla_security::turns::Asker;
use ottla_wire::api::ApiKey;
use ottla_wire::encode::{ErrorCounts, Segments, encode_counted_frame};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::Message;
use ottla_wire::text::Text;
use tracing::{Instrument, Span};

/// A range of a file that belongs to an answer.
#[derive(Debug, Clone)]
pub struct FileRange {
    /// The file stays open until the bytes are sent, so that a deleted segment remains readable.
    pub file: Arc<File>,
    /// First byte.
    pub position: u64,
    /// Number of bytes.
    pub length: u64,
}

/// An encoded answer, its length in front; record bytes may be ranges of files.
#[derive(Debug, Default)]
pub struct Response {
    /// The bytes, some of them in files.
    pub segments: Segments,
    /// What `Segment::External` tokens stand for, by index.
    pub files: Vec<FileRange>,
    /// Counts them until they are sent.
    pub open_files: Option<Held>,
    /// A quota says: nothing more is read of this client for so long after the answer, in milliseconds (KIP-219).
    pub mute_ms: u32,
    /// The error codes in it, for the metrics.
    pub errors: ErrorCounts,
    /// The connection is closed instead of answered; the text says why.
    pub close: Option<String>,
}

impl Response {
    /// The answer of a client that is to be quiet for a while.
    pub fn muted(self, throttle_time_ms: i32) -> Self {
        Self { mute_ms: u32::try_from(throttle_time_ms).unwrap_or(0).max(self.mute_ms), ..self }
    }
}

impl From<Segments> for Response {
    fn from(segments: Segments) -> Self {
        Self { segments, ..Self::default() }
    }
}

/// What a handler does with a request.
pub enum Answer {
    /// The answer is here.
    Ready(Response),
    /// The answer comes later; the connection continues in the meantime.
    Waiting(Pin<Box<dyn Future<Output = Response> + Send>>),
    /// The answer comes later, and nothing behind this request is dispatched before.
    Exclusive(Pin<Box<dyn Future<Output = Response> + Send>>),
    /// There is no answer (Produce with acks=0).
    None,
    /// The connection is closed; the text says why.
    Close(String),
}

impl Answer {
    /// Waits for the response. It is empty where a request has none.
    pub async fn response(self) -> Response {
        match self {
            Self::Ready(response) => response,
            Self::Waiting(response) | Self::Exclusive(response) => response.await,
            Self::None => Response::default(),
            Self::Close(reason) => Response { close: Some(reason), ..Response::default() },
        }
    }

    /// Polls a waiting answer once. If it has to wait, the caller must poll it again before it can be woken.
    pub fn ready_if_possible(mut self) -> Self {
        let (Self::Waiting(response) | Self::Exclusive(response)) = &mut self else { return self };
        futures_util::FutureExt::now_or_never(response.as_mut()).map_or(self, Self::Ready)
    }

    /// The answer, awaited within a span that ends with it.
    pub fn within(self, span: Span) -> Self {
        if span.is_disabled() {
            return self;
        }
        let told = |span: &Span, response: &Response| {
            if !response.errors.is_empty() {
                let names: Vec<_> =
                    response.errors.iter().map(|(code, _)| ErrorCode::from_code(*code).name()).collect();
                span.record("errors", names.join(",")).record("otel.status_code", "ERROR");
            }
        };
        let awaited = |answer: Pin<Box<dyn Future<Output = Response> + Send>>| {
            let future = async move {
                let response = answer.await;
                told(&Span::current(), &response);
                response
            };
            Box::pin(future.instrument(span.clone()))
        };
        match self {
            Self::Waiting(answer) => Self::Waiting(awaited(answer)),
            Self::Exclusive(answer) => Self::Exclusive(awaited(answer)),
            Self::Ready(response) => {
                told(&span, &response);
                Self::Ready(response)
            }
            other => other,
        }
    }

    /// The answer of a client that is to be quiet for a while; where there is none, only the quiet.
    pub fn muted(self, throttle_time_ms: i32) -> Self {
        if throttle_time_ms <= 0 {
            return self;
        }
        match self {
            Self::Ready(response) => Self::Ready(response.muted(throttle_time_ms)),
            Self::Waiting(answer) => {
                Self::Waiting(Box::pin(async move { answer.await.muted(throttle_time_ms) }))
            }
            Self::Exclusive(answer) => {
                Self::Exclusive(Box::pin(async move { answer.await.muted(throttle_time_ms) }))
            }
            Self::None => Self::Ready(Response::default().muted(throttle_time_ms)),
            Self::Close(reason) => Self::Close(reason),
        }
    }
}

/// One request, without its body.
#[derive(Debug, Clone)]
pub struct Call {
    /// The API.
    pub api_key: ApiKey,
    /// The version of the API.
    pub version: i16,
    /// The client finds its request by it.
    pub correlation_id: i32,
    /// What the client calls itself.
    pub client_id: Option<Text>,
    /// Header and body, without the length in front.
    pub request_bytes: usize,
    /// Who the client is.
    pub principal: Arc<Principal>,
    /// Address of the client, without the port.
    pub client_host: Arc<str>,
    /// Name of the listener that it came in by.
    pub listener: Arc<str>,
    /// What a coordinator keeps and writes because of this request counts for it.
    pub caller: Caller,
}

impl From<&Call> for Asker {
    fn from(call: &Call) -> Self {
        Self::at_host(&call.principal, &call.client_host)
    }
}

impl Call {
    /// What the client calls itself, for quotas and logs.
    pub fn client_name(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    /// Encodes an answer that holds no file ranges.
    pub fn respond(&self, body: &impl Message) -> Response {
        self.respond_with_files(body, Vec::new())
    }

    /// Whose share of open files the answer uses.
    pub fn reader(&self) -> Reader {
        Reader::client(&self.principal, &self.client_host)
    }

    /// Encodes an answer whose external records are `files`, by token.
    pub fn respond_with_files(&self, body: &impl Message, files: Vec<FileRange>) -> Response {
        match encode_counted_frame(self.api_key, self.version, self.correlation_id, body) {
            Ok((segments, errors)) => {
                let open_files = if files.is_empty() { None } else { self.reader().hold(files.len()) };
                Response { segments, files, open_files, errors, ..Response::default() }
            }
            Err(error) => {
                // Only an answer that does not fit the protocol's integers gets here.
                static FAILED: LogLimit = LogLimit::of_events();
                let (api, version) = (self.api_key, self.version);
                if let Some(left_out) = FAILED.line(&(api.code(), version)) {
                    tracing::error!(?api, version, %error, left_out, "cannot encode a response");
                }
                // The client would wait for an answer for ever.
                Response { close: Some(format!("cannot encode a response: {error}")), ..Response::default() }
            }
        }
    }

    /// An answer that is here.
    pub fn ready(&self, body: &impl Message) -> Answer {
        Answer::Ready(self.respond(body))
    }

    /// An answer that comes later and that later requests of the connection may build on.
    pub fn exclusive<Body: Message>(self, body: impl Future<Output = Body> + Send + 'static) -> Answer {
        Answer::Exclusive(Box::pin(async move {
            let body = body.await;
            self.respond(&body)
        }))
    }

    /// An answer that comes later; the connection continues in the meantime.
    pub fn waiting<Body: Message>(self, body: impl Future<Output = Body> + Send + 'static) -> Answer {
        Answer::Waiting(Box::pin(async move {
            let body = body.await;
            self.respond(&body)
        }))
    }
}
