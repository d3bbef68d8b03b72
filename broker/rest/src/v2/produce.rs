//! `POST /topics/{topic}`: writes a list of records. Nothing is written unless all of them can be encoded.

use axum::body::Body;
use axum::response::Response;
use ottla_api::authorization::Operation;
use ottla_schema::Budget;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::client::{Client, Held, partition_of};
use crate::error::{Code, Result};
use crate::format::{Encoder, Format};
use crate::http::{self, BODY_COPIES, Call, V2_TYPE};
use crate::json::List;
use crate::limits::{BODY_BYTES_MAX, RECORDS_MAX};
use crate::producer::{self, NewRecord, Outcome};

#[derive(Deserialize)]
struct Request<'a> {
    #[serde(borrow)]
    records: List<Entry<'a>, RECORDS_MAX>,
    key_schema: Option<String>,
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    value_schema_id: Option<i32>,
}

#[derive(Deserialize)]
struct Entry<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    partition: Option<i32>,
}

#[derive(Serialize)]
struct Answer<'a> {
    offsets: Vec<Offset<'a>>,
    key_schema_id: Option<i32>,
    value_schema_id: Option<i32>,
}

#[derive(Serialize, Default)]
struct Offset<'a> {
    partition: Option<i32>,
    offset: Option<i64>,
    error_code: Option<Code>,
    error: Option<&'a str>,
}

pub(crate) async fn produce(
    mut call: Call,
    body: Body,
    name: &str,
    partition: Option<i32>,
) -> Result<Response> {
    call.receive(body, BODY_BYTES_MAX).await?;
    let client = &call.client;
    client.may(Operation::Write, name)?;
    let format = format_of(&call.content_type())?;
    let request: Request = call.parse().await?;
    request.check(format)?;
    // Three bytes of JSON make an entry, so the entries can be much larger than the body.
    let mut entries_held = Held::default();
    client.hold(&mut entries_held, request.records.0.capacity() * size_of::<Entry>())?;
    let topic = producer::writable_topic(client, name).await?;
    if let Some(index) = partition {
        partition_of(&topic, index)?;
    }
    let keys =
        encoder(client, format, &format!("{name}-key"), request.key_schema_id, request.key_schema).await?;
    let values =
        encoder(client, format, &format!("{name}-value"), request.value_schema_id, request.value_schema)
            .await?;
    let work = || encode(client, request.records.0, [keys.as_ref(), values.as_ref()], partition);
    let (records, bytes) = match format {
        Format::Schema(_) => client.compute(work).await?,
        _ => client.compute_linear(call.body.len(), work).await?,
    };
    drop(entries_held);
    call.body = Vec::new();
    client.hold(&mut call.held, bytes * BODY_COPIES)?;

    let outcomes = producer::write(client, &topic, records).await;
    let is_refused =
        |outcome: &Outcome| outcome.as_ref().is_err_and(|error| matches!(error.status(), 403 | 429));
    if let Some(Err(error)) = outcomes.first()
        && outcomes.iter().all(is_refused)
    {
        return Err(error.clone());
    }
    let [key_schema_id, value_schema_id] = [keys, values].map(|encoder| encoder?.schema_id());
    Ok(http::ok(&Answer { offsets: outcomes.iter().map(offset).collect(), key_schema_id, value_schema_id }))
}

fn format_of(content_type: &str) -> Result<Format> {
    Format::from_media_type(content_type).or((content_type == V2_TYPE).then_some(Format::Binary)).ok_or_else(
        || {
            let names = Format::NAMES;
            Code::WRONG_CONTENT_TYPE.because(format!(
                "set Content-Type to application/vnd.kafka.FORMAT.v2+json, where FORMAT is {names}"
            ))
        },
    )
}

impl Request<'_> {
    fn check(&self, format: Format) -> Result<()> {
        let records = &self.records.0;
        if records.is_empty() {
            return Err(Code::INVALID.because("\"records\" must contain at least one record"));
        }
        let Format::Schema(_) = format else { return Ok(()) };
        if self.key_schema.is_none()
            && self.key_schema_id.is_none()
            && records.iter().any(|record| record.key.is_some())
        {
            return Err(Code::NO_KEY_SCHEMA.because("records with keys need key_schema or key_schema_id"));
        }
        if self.value_schema.is_none()
            && self.value_schema_id.is_none()
            && records.iter().any(|record| record.value.is_some())
        {
            return Err(
                Code::NO_VALUE_SCHEMA.because("records with values need value_schema or value_schema_id")
            );
        }
        Ok(())
    }
}

/// `None` if the format needs a schema and the request names none.
async fn encoder(
    client: &Client,
    format: Format,
    subject: &str,
    id: Option<i32>,
    text: Option<String>,
) -> Result<Option<Encoder>> {
    let Format::Schema(schema_type) = format else { return Ok(Encoder::plain(format)) };
    let id = match (id, text) {
        (Some(id), _) => id,
        (None, Some(text)) => {
            client.context.register_schema(&client.identity, subject, schema_type, &text).await?.id
        }
        (None, None) => return Ok(None),
    };
    Encoder::of_schema(client, id, subject, Some(format)).await.map(Some)
}

/// The records and their size. The defaults of a schema can make them much larger than their JSON.
fn encode(
    client: &Client,
    entries: Vec<Entry>,
    [keys, values]: [Option<&Encoder>; 2],
    partition: Option<i32>,
) -> Result<(Vec<NewRecord>, usize)> {
    let (mut records, mut bytes, mut budget) = (Vec::with_capacity(entries.len()), 0, Budget::default());
    for (place, entry) in entries.into_iter().enumerate() {
        let mut field = |name, encoder: Option<&Encoder>, data| {
            let encoded = encoder.zip(data).map(|(encoder, data)| encoder.encode(data, client, &mut budget));
            encoded.transpose().map_err(|error| error.about(format_args!("records[{place}].{name}")))
        };
        let (key, value) = (field("key", keys, entry.key)?, field("value", values, entry.value)?);
        let record = NewRecord { partition: partition.or(entry.partition), key, value, ..Default::default() };
        bytes += record.bytes();
        if bytes > BODY_BYTES_MAX {
            return Err(Code::TOO_LARGE
                .because(format!("the records in a request must not exceed {BODY_BYTES_MAX} bytes")));
        }
        records.push(record);
    }
    Ok((records, bytes))
}

fn offset(outcome: &Outcome) -> Offset<'_> {
    match outcome {
        Ok((produced, _)) => Offset {
            partition: Some(produced.partition),
            offset: Some(produced.offset),
            ..Default::default()
        },
        Err(error) => {
            let code = if error.is_retriable() { Code::TRY_AGAIN } else { Code::FAILED };
            Offset { error_code: Some(code), error: Some(&error.message), ..Default::default() }
        }
    }
}
