//! Reads requests and builds responses, and counts the memory of both.

use std::convert::Infallible;
use std::str::FromStr;

use axum::body::{Body, BodyDataStream};
use axum::http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HOST, RETRY_AFTER};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::client::{Client, Held};
use crate::error::{Code, RestError, Result};
use crate::json;
use crate::limits::{NAME_BYTES_MAX, PATIENCE, SETTINGS_BYTES_MAX};

pub(crate) const JSON_TYPE: &str = "application/json";
pub(crate) const V2_TYPE: &str = "application/vnd.kafka.v2+json";
/// A body counts this many times: it becomes records, then batches, then a Kafka request.
pub(crate) const BODY_COPIES: usize = 3;
/// The connection takes a response with records in pieces of this size.
const PIECE_BYTES: usize = 64 << 10;

/// A request in progress.
pub(crate) struct Call {
    pub(crate) client: Client,
    pub(crate) head: Parts,
    /// Empty until [`Self::receive`] has run.
    pub(crate) body: Vec<u8>,
    pub(crate) held: Held,
}

impl Call {
    pub(crate) async fn receive(&mut self, body: Body, bytes_max: usize) -> Result<()> {
        let (mut chunks, deadline) = (body.into_data_stream(), Instant::now() + PATIENCE);
        let mut outcome = Ok(());
        let mut bytes = 0;
        // Most clients see a refusal only if they could send their whole body, so we read on for a while and keep nothing.
        while bytes <= 2 * bytes_max
            && let Some(chunk) = next_chunk(&mut chunks, deadline).await?
        {
            bytes += chunk.len();
            if bytes > bytes_max {
                outcome = Err(Code::TOO_LARGE.because(format!("the body must not exceed {bytes_max} bytes")));
            }
            outcome = outcome.and_then(|()| self.client.hold(&mut self.held, bytes * BODY_COPIES));
            if outcome.is_ok() {
                self.body.extend_from_slice(&chunk);
            } else {
                (self.body, self.held) = Default::default();
            }
        }
        outcome
    }

    /// Receives a body that contains no records.
    pub(crate) async fn receive_settings(&mut self, body: Body) -> Result<()> {
        self.receive(body, SETTINGS_BYTES_MAX).await?;
        if self.body.trim_ascii().is_empty() {
            self.body = b"{}".to_vec();
            return Ok(());
        }
        self.check_json()
    }

    pub(crate) async fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T> {
        self.client.compute_linear(self.body.len(), || json::parse(&self.body)).await
    }

    pub(crate) fn content_type(&self) -> String {
        self.head
            .headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .map(bare_type)
            .unwrap_or_default()
    }

    /// Refuses the content types that a form on any web site can send.
    pub(crate) fn check_json(&self) -> Result<()> {
        let found = self.content_type();
        if found == JSON_TYPE || found.starts_with("application/vnd.kafka") && found.ends_with("+json") {
            return Ok(());
        }
        Err(Code::WRONG_CONTENT_TYPE.because(format!("set the Content-Type header to {JSON_TYPE}")))
    }

    /// The host and port that the client has connected to, in its own words.
    pub(crate) fn authority(&self) -> Option<Authority> {
        let host = self.head.headers.get(HOST)?.as_bytes();
        // Lists repeat it for every item. No name in the DNS is longer.
        Authority::try_from(host).ok().filter(|_| host.len() <= NAME_BYTES_MAX)
    }

    /// A number in the query.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let mut pairs = form_urlencoded::parse(self.head.uri.query().unwrap_or_default().as_bytes());
        let parsed = pairs.find(|(key, _)| key == name).map(|(_, value)| value.parse()).transpose();
        parsed.map_err(|_| Code::BAD_REQUEST.because(format!("the parameter {name} must be a whole number")))
    }

    /// Builds a response whose size depends on the cluster, and not on the request.
    pub(crate) async fn list<T: Serialize>(&self, build: impl FnOnce() -> T) -> Result<Response> {
        self.list_of(0, build).await
    }

    /// The same, from data that the request holds while it waits for its turn. `data_bytes` counts from now on.
    pub(crate) async fn list_of<T: Serialize>(
        &self,
        data_bytes: usize,
        build: impl FnOnce() -> T,
    ) -> Result<Response> {
        let mut held = Held::default();
        self.client.hold(&mut held, data_bytes)?;
        self.client
            .compute(|| {
                let mut bytes = Vec::new();
                json::write(&build(), &mut bytes);
                self.client.hold(&mut held, bytes.len())?;
                Ok(Response::new(Bytes::from_owner(Counted { bytes, _held: held }).into()))
            })
            .await
    }
}

/// The media types in `Accept`.
pub(crate) fn accepted(head: &Parts) -> impl Iterator<Item = String> {
    let values = head.headers.get_all(ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(bare_type)
}

fn bare_type(media_type: &str) -> String {
    media_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

pub(crate) async fn next_chunk(chunks: &mut BodyDataStream, deadline: Instant) -> Result<Option<Bytes>> {
    let chunk = timeout_at(deadline, chunks.next())
        .await
        .map_err(|_| Code::TOO_SLOW.because("the body did not arrive in time"))?;
    chunk.transpose().map_err(|error| Code::BAD_REQUEST.because(format!("cannot read the body: {error}")))
}

/// Bytes that are counted until the connection has sent the last of them.
struct Counted {
    bytes: Vec<u8>,
    _held: Held,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// For responses that are small, or that say what was done and must be sent however short memory is. The port counts them.
pub(crate) fn ok(value: &impl Serialize) -> Response {
    let mut bytes = Vec::new();
    json::write(value, &mut bytes);
    Response::new(bytes.into())
}

pub(crate) fn no_content() -> Response {
    StatusCode::NO_CONTENT.into_response()
}

pub(crate) fn refusal(error: &RestError) -> Response {
    let mut response = ok(error);
    *response.status_mut() =
        StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    if error.is_retriable() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(1));
    }
    response
}

/// A response that calls `handed_out` when the connection takes its last piece, and never if the connection ends before that.
pub(crate) fn tracked(
    bytes: Vec<u8>,
    held: Held,
    content_type: String,
    handed_out: impl FnOnce() + Send + 'static,
) -> Response {
    let headers = [(CONTENT_TYPE, content_type), (CONTENT_LENGTH, bytes.len().to_string())];
    let (mut rest, mut handed_out) = (Bytes::from_owner(Counted { bytes, _held: held }), Some(handed_out));
    let pieces = std::iter::from_fn(move || {
        let piece = rest.split_to(rest.len().min(PIECE_BYTES));
        if rest.is_empty() {
            handed_out.take()?();
        }
        Some(Ok::<_, Infallible>(piece))
    });
    (headers, Body::from_stream(stream::iter(pieces))).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_is_handed_out_only_with_its_last_piece() {
        for (pieces, expected) in [(0, false), (1, false), (2, true), (3, true)] {
            let (sender, receiver) = std::sync::mpsc::channel();
            let response = tracked(vec![0; PIECE_BYTES + 1], Held::default(), JSON_TYPE.into(), move || {
                sender.send(()).unwrap();
            });
            response.into_body().into_data_stream().take(pieces).count().await;
            assert_eq!(receiver.try_recv().is_ok(), expected, "{pieces}");
        }
    }
}
