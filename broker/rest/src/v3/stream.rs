//! `POST /v3/clusters/{cluster}/topics/{topic}/records`: a stream of records in, and a stream of answers out, in the same order.
//!
//! Records that have arrived together are written together. The stream reads on only as the client takes its answers.

use std::convert::Infallible;

use axum::body::{Body, BodyDataStream};
use axum::response::Response;
use bytes::Bytes;
use chrono::{DateTime, SecondsFormat};
use futures_util::{FutureExt, stream};
use ottla_api::authorization::Operation;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::documents::Documents;
use super::record::{Described, Document, Side};
use crate::client::{Client, Held};
use crate::error::{Code, RestError, Result};
use crate::grace::with_grace;
use crate::http::{self, BODY_COPIES, Call};
use crate::json;
use crate::limits::{BATCH_BYTES_MAX, PATIENCE, STREAM_IDLE_MAX, STREAM_RECORDS_MAX, TURN_MAX};
use crate::node::Place;
use crate::producer::{self, NewRecord, Outcome};
use crate::routes::Service;
use crate::throttle::Quota;

#[derive(Serialize)]
struct Answer<'a> {
    error_code: u16,
    cluster_id: &'a str,
    topic_name: &'a str,
    partition_id: i32,
    offset: i64,
    timestamp: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Described>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Described>,
}

/// The body of the request.
struct Input {
    chunks: BodyDataStream,
    documents: Documents,
    /// Counts the document that is arriving.
    held: Held,
    /// When that document must be complete.
    deadline: Option<Instant>,
    has_ended: bool,
}

/// Records that are written together.
#[derive(Default)]
struct Round {
    /// One for each document. Those that are `Ok` have a record.
    documents: Vec<Result<[Option<Described>; 2]>>,
    records: Vec<NewRecord>,
    held: Held,
}

struct Stream {
    client: Client,
    topic: String,
    input: Input,
    answers: mpsc::Sender<Bytes>,
    stop: CancellationToken,
}

pub(crate) async fn produce(
    service: &Service,
    call: Call,
    body: Body,
    topic: &str,
    place: Place,
) -> Result<Response> {
    call.check_json()?;
    let client = call.client;
    producer::writable_topic(&client, topic).await?;
    let mut input = Input {
        chunks: body.into_data_stream(),
        documents: Documents::default(),
        held: Held::default(),
        deadline: None,
        has_ended: false,
    };
    let first = input
        .next(&client)
        .await?
        .ok_or_else(|| Code::INVALID.because("the body must contain at least one record"))?;
    let (answers, mut receiver) = mpsc::channel(1);
    let mut stream = Stream { client, topic: topic.to_owned(), input, answers, stop: service.stop.clone() };
    service.tasks.spawn(async move {
        let stop = stream.stop.clone();
        if let Err(error) = with_grace(&stop, stream.run(first)).await.flatten() {
            let mut last = Vec::new();
            write_line(&error, &mut last);
            let _ = with_grace(&stop, stream.send(last)).await;
        }
        drop(place);
    });
    let lines = stream::poll_fn(move |context| {
        receiver.poll_recv(context).map(|lines| lines.map(Ok::<_, Infallible>))
    });
    Ok(Response::new(Body::from_stream(lines)))
}

impl Input {
    /// The next document, or `None` at the end. Nothing is lost if this is dropped while it waits.
    async fn next(&mut self, client: &Client) -> Result<Option<(Vec<u8>, Held)>> {
        let idle_deadline = Instant::now() + STREAM_IDLE_MAX;
        while !self.has_ended {
            let document = self.documents.take()?;
            let bytes = document.as_ref().map_or(self.documents.begun_bytes(), Vec::len);
            client.hold(&mut self.held, bytes * BODY_COPIES)?;
            if let Some(document) = document {
                self.deadline = None;
                return Ok(Some((document, std::mem::take(&mut self.held))));
            }
            let deadline = if bytes == 0 {
                idle_deadline
            } else {
                *self.deadline.get_or_insert_with(|| Instant::now() + PATIENCE)
            };
            match http::next_chunk(&mut self.chunks, deadline).await? {
                Some(chunk) => self.documents.unread = chunk,
                None if bytes > 0 => {
                    return Err(Code::BAD_REQUEST.because("invalid JSON: the body ends inside a record"));
                }
                None => self.has_ended = true,
            }
        }
        Ok(None)
    }

    /// The next document if it has arrived already.
    async fn next_at_hand(&mut self, client: &Client) -> Result<Option<(Vec<u8>, Held)>> {
        if let Some(next) = self.next(client).now_or_never() {
            return next;
        }
        // The connection's task passes on one chunk at a time, and many clients send a chunk per record.
        tokio::task::yield_now().await;
        let next = self.next(client).now_or_never();
        // The time that the next write takes is not the client's fault.
        self.deadline = None;
        next.unwrap_or(Ok(None))
    }
}

impl Stream {
    /// An error is the last answer of the stream.
    async fn run(&mut self, first: (Vec<u8>, Held)) -> Result<()> {
        let (client, mut next) = (self.client.clone(), Some(first));
        while let Some(first) = next {
            self.client.user.throttle.wait(Quota::Requests, Instant::now() + PATIENCE).await?;
            let mut round = Round::default();
            // Invalid records reach no broker, so nothing else counts their time.
            let gathered = client.counted(Box::pin(self.gather(first, &mut round))).await;
            let lines = write(&self.client, &self.topic, round).await;
            self.send(lines).await?;
            gathered?;
            next = self
                .stop
                .run_until_cancelled(self.input.next(&self.client))
                .await
                .ok_or_else(RestError::stopping)??;
        }
        Ok(())
    }

    async fn gather(&mut self, first: (Vec<u8>, Held), round: &mut Round) -> Result<()> {
        let client = &self.client;
        let (mut sides, mut next) = (Side::both(client, &self.topic), Some(first));
        let (mut bytes, began) = (0, Instant::now());
        while let Some((text, held)) = next {
            let record = match client.compute_linear(text.len(), || json::parse::<Document>(&text)).await {
                Ok(document) => document.into_record(&mut sides).await,
                // After broken JSON, nobody knows where the next record begins.
                Err(error) if error.code == Code::BAD_REQUEST => return Err(error),
                Err(error) => Err(error),
            };
            bytes += record.as_ref().map_or(0, |(record, _)| record.bytes()).max(text.len());
            drop((text, held));
            round.documents.push(record.and_then(|(record, described)| {
                client.hold(&mut round.held, bytes * BODY_COPIES)?;
                round.records.push(record);
                Ok(described)
            }));
            if bytes >= BATCH_BYTES_MAX
                || round.documents.len() >= STREAM_RECORDS_MAX
                || began.elapsed() > TURN_MAX
            {
                break;
            }
            next = self.input.next_at_hand(client).await?;
        }
        Ok(())
    }

    async fn send(&mut self, lines: Vec<u8>) -> Result<()> {
        match timeout(PATIENCE, self.answers.send(lines.into())).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(Code::TOO_SLOW.because(
                "the outcome is unknown for records without a response: read responses while you send",
            )),
        }
    }
}

/// Writes the records of a round, and returns a line for each of its documents.
async fn write(client: &Client, topic_name: &str, round: Round) -> Vec<u8> {
    // A stream can outlive rights, the number of partitions, and the topic itself.
    let outcomes = match client.topic(Operation::Write, topic_name).await {
        Ok(topic) => producer::write(client, &topic, round.records).await,
        Err(error) => vec![Err(error); round.records.len()],
    };
    client.counted(async { lines(client, topic_name, round.documents, outcomes) }).await
}

/// A line for each document. Those that are `Ok` have an outcome.
fn lines(
    client: &Client,
    topic_name: &str,
    documents: Vec<Result<[Option<Described>; 2]>>,
    outcomes: Vec<Outcome>,
) -> Vec<u8> {
    let (image, mut outcomes, mut lines) = (client.image(), outcomes.into_iter(), Vec::new());
    for document in documents {
        let answer = document.and_then(|[key, value]| {
            let (produced, timestamp_ms) = outcomes.next().ok_or_else(RestError::stopping)??;
            let timestamp = DateTime::from_timestamp_millis(timestamp_ms)
                .map(|time| time.to_rfc3339_opts(SecondsFormat::AutoSi, true));
            Ok(Answer {
                error_code: 200,
                cluster_id: image.cluster_id(),
                topic_name,
                partition_id: produced.partition,
                offset: produced.offset,
                timestamp,
                key,
                value,
            })
        });
        match answer {
            Ok(answer) => write_line(&answer, &mut lines),
            Err(error) => write_line(&error, &mut lines),
        }
    }
    lines
}

fn write_line(answer: &impl Serialize, out: &mut Vec<u8>) {
    json::write(answer, out);
    out.extend_from_slice(b"\r\n");
}
