//! `GET …/records`: waits for records, of a consumer instance or of one partition.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use ottla_api::authorization::Operation;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::consumer::fetch::{Edge, Isolation, ReadOptions, edge_of, read};
use crate::consumer::page::Page;
use crate::consumer::{Instance, Offsets, TopicPartition};
use crate::error::{Code, Result};
use crate::format::Format;
use crate::http::{self, Call};
use crate::limits::{PATIENCE, READ_BYTES_MAX, RETRY_PAUSE};

/// How long a read waits for records if the client does not say.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn of_instance(call: &Call, instance: Arc<Instance>) -> Result<Response> {
    let format = instance.settings.read.format;
    let accepted = accepted_formats(call);
    if !accepted.is_empty() && !accepted.contains(&format) {
        return Err(Code::WRONG_FORMAT.because(format!(
            "this consumer was created for another format; set Accept to {}",
            format.media_type()
        )));
    }
    let options = ReadOptions { bytes_max: bytes_max(call)?, ..instance.settings.read };
    let deadline = deadline(call, instance.settings.timeout)?;
    // Held until the response is handed out or dropped, so two reads never get the same records.
    let Ok(reading) = timeout_at(deadline, Arc::clone(&instance.reading).lock_owned()).await else {
        return Ok(respond(call, Page::default(), format, |_| ()));
    };
    let (page, revision) = instance.poll(&call.client, options, deadline).await?;
    Ok(respond(call, page, format, move |next| {
        instance.state.lock().handed_out(revision, &next);
        drop(reading);
    }))
}

pub(super) async fn of_partition(call: &Call, partition: TopicPartition) -> Result<Response> {
    let client = &call.client;
    client.may(Operation::Read, &partition.0)?;
    let format = accepted_formats(call).first().copied().unwrap_or(Format::Binary);
    let options =
        ReadOptions { format, isolation: Isolation::Uncommitted, bytes_min: 1, bytes_max: bytes_max(call)? };
    let deadline = deadline(call, DEFAULT_TIMEOUT)?;
    let offset = match call.number("offset")? {
        Some(offset) => offset,
        None => edge_of(client, &partition, Edge::Beginning, options.isolation).await?,
    };
    let (mut offsets, skipping_ends) = (Offsets::from([(partition, offset)]), Instant::now() + PATIENCE);
    loop {
        let next_round = Instant::now() + RETRY_PAUSE;
        let page = read(client, &offsets, options, deadline).await;
        page.check()?;
        // The client cannot learn how many transaction markers we have skipped, so it could never get past them by asking again.
        let is_skipping = !page.next.is_empty();
        if page.records > 0 || Instant::now() >= if is_skipping { skipping_ends } else { deadline } {
            return Ok(respond(call, page, format, |_| ()));
        }
        if is_skipping {
            offsets = page.next;
        } else {
            sleep_until(next_round.min(deadline)).await;
        }
    }
}

fn respond(
    call: &Call,
    page: Page,
    format: Format,
    handed_out: impl FnOnce(Offsets) + Send + 'static,
) -> Response {
    let Page { mut json, held, next, records, .. } = page;
    json.extend_from_slice(if records == 0 { b"[]" } else { b"]" });
    let consumed = call.client.node.metrics.consumed_records.clone();
    http::tracked(json, held, format.media_type(), move || {
        consumed.inc_by(records);
        handed_out(next);
    })
}

fn accepted_formats(call: &Call) -> Vec<Format> {
    http::accepted(&call.head).filter_map(|media_type| Format::from_media_type(&media_type)).collect()
}

/// Clients send -1 for "not set", here and for the timeout.
fn bytes_max(call: &Call) -> Result<usize> {
    let bytes = call.number::<i64>("max_bytes")?.and_then(|bytes| usize::try_from(bytes).ok());
    Ok(bytes.filter(|bytes| *bytes > 0).unwrap_or(READ_BYTES_MAX).min(READ_BYTES_MAX))
}

fn deadline(call: &Call, default: Duration) -> Result<Instant> {
    let timeout_ms = call.number::<i64>("timeout")?.and_then(|timeout_ms| u64::try_from(timeout_ms).ok());
    Ok(Instant::now() + timeout_ms.map_or(default, Duration::from_millis).min(PATIENCE))
}
