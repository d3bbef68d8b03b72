//! Turns fetched batches into the JSON of one response: unpacks records, looks their schemas up, and writes them.
//!
//! A record that cannot be shown in the client's format is never skipped. Its partition stops in front of it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use base64::Engine as _;
use bytes::Bytes;
use ottla_coordinator_runtime::schemas::ParsedSchema;
use ottla_schema::Budget;
use ottla_schema::framing::{self, KEY_HEADER, SchemaMark, VALUE_HEADER};
use ottla_wire::records::{Aborted, Batches, RecordHeader};
use serde_json::value::RawValue;

use super::fetch::{Isolation, ReadOptions};
use super::{Offsets, TopicPartition};
use crate::client::{Client, Held};
use crate::error::{Code, RestError, Result};
use crate::format::{BASE64, Format, Schemas};
use crate::json;
use crate::limits::{
    ANSWER_BYTES_MAX, BODY_BYTES_MAX, DECODE_STEPS_MAX, HEADERS_MAX, RECORDS_MAX, SCHEMAS_MAX, TURN_MAX,
    UNPACKED_BYTES_MAX,
};

/// What a leader has sent for a partition.
pub(super) struct Fetched {
    pub(super) partition: TopicPartition,
    /// The first batch can begin before it.
    pub(super) offset: i64,
    pub(super) batches: Bytes,
    pub(super) aborted: Aborted,
}

#[derive(Default)]
pub(crate) struct Page {
    /// A list without its closing bracket; empty if there are no records.
    pub(crate) json: Vec<u8>,
    pub(crate) held: Held,
    pub(crate) records: u64,
    /// Where to go on after this page, for the partitions that have moved.
    pub(crate) next: Offsets,
    /// Partitions that cannot go on.
    pub(super) errors: Vec<(TopicPartition, RestError)>,
}

/// The records of a partition that have room on the page.
struct Run {
    partition: TopicPartition,
    entries: Vec<Entry>,
    /// After the entries and whatever was skipped behind them.
    next: Option<i64>,
}

struct Entry {
    offset: i64,
    key: Option<Bytes>,
    value: Option<Bytes>,
}

/// What the runs of a page have used so far.
#[derive(Default)]
struct Used {
    records: usize,
    bytes: usize,
    marks: HashSet<Named>,
    is_full: bool,
}

/// A topic, `key` or `value`, and a mark. The first two tell which context an id is from.
type Named = (Arc<str>, &'static str, SchemaMark);

impl Page {
    /// Fails if there is only an error to tell. Otherwise, a later read meets the error again.
    pub(crate) fn check(&self) -> Result<()> {
        self.errors.first().filter(|_| self.records == 0).map_or(Ok(()), |(_, error)| Err(error.clone()))
    }

    pub(super) fn fail(&mut self, partition: &TopicPartition, offset: i64, error: RestError) {
        if !error.is_retriable() {
            let (topic, index) = partition;
            self.errors.push((
                partition.clone(),
                error.about(format_args!("offset {offset} in partition {index} of \"{topic}\"")),
            ));
        }
    }

    /// `held` counts the batches. If memory is short, the page stays empty.
    pub(super) async fn fill(
        &mut self,
        client: &Client,
        fetched: Vec<Fetched>,
        held: Held,
        options: ReadOptions,
    ) {
        let (runs, used) = client.compute(|| self.unpack(fetched, options)).await;
        drop(held);
        let mut held = Held::default();
        if client.hold(&mut held, used.bytes + used.records * size_of::<Entry>()).is_err() {
            return;
        }
        let mut found = HashMap::new();
        for named in used.marks {
            let (topic, side, mark) = &named;
            let schema = client.context.schemas.find(*mark, &format!("{topic}-{side}")).await;
            found.insert(named, schema.map_err(RestError::from));
        }
        let schemas = |named: Named| match found.get(&named) {
            Some(Ok(schema)) => client.parsed(schema, &mut Budget::default()),
            Some(Err(error)) => Err(error.clone()),
            None => Err(Code::UNREADABLE_RECORD.because("cannot find its schema")),
        };
        client.compute(|| self.write(runs, options.format, &schemas)).await;
        drop(held);
        if client.hold(&mut self.held, self.json.len()).is_err() {
            *self = Self::default();
        }
    }

    fn unpack(&mut self, fetched: Vec<Fetched>, options: ReadOptions) -> (Vec<Run>, Used) {
        let (mut runs, mut used, ends) = (Vec::new(), Used::default(), Instant::now() + TURN_MAX);
        for one in fetched {
            let (mut run, offset) =
                (Run { partition: one.partition.clone(), entries: Vec::new(), next: None }, one.offset);
            if let Err(error) = run.unpack(one, options, &mut used, ends) {
                self.fail(&run.partition, run.next.unwrap_or(offset), error);
            }
            runs.push(run);
            if used.is_full || Instant::now() >= ends {
                break;
            }
        }
        (runs, used)
    }

    fn write(&mut self, runs: Vec<Run>, format: Format, schemas: &impl Fn(Named) -> Result<ParsedSchema>) {
        let began = Instant::now();
        'runs: for Run { partition, entries, next } in runs {
            for entry in entries {
                let has_begun = self.records > 0 || !self.errors.is_empty();
                if has_begun && (self.json.len() > ANSWER_BYTES_MAX || began.elapsed() > TURN_MAX) {
                    return;
                }
                let length = self.json.len();
                self.json.push(if length == 0 { b'[' } else { b',' });
                if let Err(error) = entry.write(&partition, format, schemas, &mut self.json) {
                    self.json.truncate(length);
                    self.json.shrink_to_fit();
                    self.fail(&partition, entry.offset, error);
                    continue 'runs;
                }
                self.records += 1;
                self.next.insert(partition.clone(), entry.offset.saturating_add(1));
            }
            self.next.extend(next.map(|next| (partition, next)));
        }
    }
}

impl Run {
    fn unpack(
        &mut self,
        fetched: Fetched,
        options: ReadOptions,
        used: &mut Used,
        ends: Instant,
    ) -> Result<()> {
        let Fetched { offset, batches, mut aborted, .. } = fetched;
        for batch in Batches::new(batches) {
            let batch = batch.map_err(unreadable)?;
            batch.verify_crc().map_err(unreadable)?;
            let header = batch.header;
            aborted.advance(header.last_offset());
            let mut records =
                batch.records_limited(UNPACKED_BYTES_MAX).map_err(unreadable)?.with_headers_max(HEADERS_MAX);
            let is_aborted = header.is_transactional() && aborted.holds(header.producer_id);
            if header.is_control() {
                if let Some(Ok(marker)) = records.next() {
                    aborted.end(header.producer_id, &marker);
                }
            } else if !is_aborted || options.isolation == Isolation::Uncommitted {
                for record in records {
                    let record = record.map_err(unreadable)?;
                    if record.offset < offset {
                        continue;
                    }
                    let headers = if let Format::Schema(_) = options.format { &*record.headers } else { &[] };
                    let key = record.key.map(|key| with_mark(&key, headers, KEY_HEADER));
                    let value = record.value.map(|value| with_mark(&value, headers, VALUE_HEADER));
                    let entry = Entry { offset: record.offset, key, value };
                    if !used.take(&self.partition.0, &entry, options)? {
                        return Ok(());
                    }
                    self.next = Some(entry.offset.saturating_add(1));
                    self.entries.push(entry);
                }
            }
            self.next = Some(header.next_offset()).filter(|next| *next > offset);
            if self.next.is_some() && Instant::now() >= ends {
                break;
            }
        }
        Ok(())
    }
}

/// Copies a key or value, so that it does not keep its batch in memory. If a header names its schema, that goes in front.
fn with_mark(data: &[u8], headers: &[RecordHeader], name: &str) -> Bytes {
    let mark = headers.iter().rfind(|header| header.key == name).and_then(|header| header.value.as_deref());
    [mark.unwrap_or_default(), data].concat().into()
}

impl Used {
    /// Counts an entry if it has room. The first always has.
    fn take(&mut self, topic: &Arc<str>, entry: &Entry, options: ReadOptions) -> Result<bool> {
        let fields = || entry.key.iter().chain(&entry.value);
        let bytes: usize = fields().map(Bytes::len).sum();
        if bytes > BODY_BYTES_MAX {
            return Err(Code::UNREADABLE_RECORD.because(format!(
                "the record is larger than {BODY_BYTES_MAX} bytes; read it with a Kafka client"
            )));
        }
        self.is_full = self.records > 0
            && (self.bytes + bytes > options.bytes_max
                || self.records == RECORDS_MAX
                || self.marks.len() >= SCHEMAS_MAX);
        if !self.is_full {
            self.records += 1;
            self.bytes += bytes;
            if let Format::Schema(_) = options.format {
                for (side, field) in [("key", &entry.key), ("value", &entry.value)] {
                    let framed = field.as_deref().and_then(framing::split);
                    self.marks.extend(framed.map(|(mark, _)| (Arc::clone(topic), side, mark)));
                }
            }
        }
        Ok(!self.is_full)
    }
}

impl Entry {
    fn write(
        &self,
        (topic, index): &TopicPartition,
        format: Format,
        schemas: &impl Fn(Named) -> Result<ParsedSchema>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let schema_of = |side| move |mark| schemas((Arc::clone(topic), side, mark));
        out.extend_from_slice(b"{\"topic\":");
        json::write(&**topic, out);
        out.extend_from_slice(b",\"key\":");
        if let Err(error) = write_field(self.key.as_deref(), format, schema_of("key"), out) {
            // Many topics have plain text as keys, whatever their values are.
            let plain = self
                .key
                .as_deref()
                .filter(|key| framing::split(key).is_none())
                .and_then(|key| str::from_utf8(key).ok());
            json::write(plain.ok_or_else(|| error.about("key"))?, out);
        }
        out.extend_from_slice(b",\"value\":");
        write_field(self.value.as_deref(), format, schema_of("value"), out)?;
        out.extend_from_slice(format!(",\"partition\":{index},\"offset\":{}}}", self.offset).as_bytes());
        Ok(())
    }
}

/// Writes nothing if it fails.
fn write_field(
    field: Option<&[u8]>,
    format: Format,
    schema_of: impl FnOnce(SchemaMark) -> Result<ParsedSchema>,
    out: &mut Vec<u8>,
) -> Result<()> {
    let wrong = |why: &dyn std::fmt::Display| {
        Code::UNREADABLE_RECORD.because(format!(
            "cannot read it as {}; use the binary format, or seek past it: {why}",
            format.name()
        ))
    };
    match (field, format) {
        (None, _) | (Some([]), Format::Json) => out.extend_from_slice(b"null"),
        (Some(bytes), Format::Binary) => json::write(&BASE64.encode(bytes), out),
        (Some(bytes), Format::String) => {
            json::write(str::from_utf8(bytes).map_err(|error| wrong(&error))?, out);
        }
        (Some(bytes), Format::Json) => {
            json::write(json::parse::<&RawValue>(bytes).map_err(|error| wrong(&error))?, out);
        }
        (Some(bytes), Format::Schema(_)) => {
            let (mark, payload) = framing::split(bytes).ok_or_else(|| wrong(&"it has no schema ID"))?;
            let schema = schema_of(mark)?;
            let value = schema.decode_json(payload, &mut Budget::new(DECODE_STEPS_MAX));
            json::write(&value.map_err(|error| wrong(&error))?, out);
        }
    }
    Ok(())
}

fn unreadable(error: impl std::fmt::Display) -> RestError {
    Code::UNREADABLE_RECORD.because(format!("cannot unpack the batch: {error}"))
}

#[cfg(test)]
mod tests {
    use ottla_schema::SchemaType;
    use ottla_wire::compression::Codec;
    use ottla_wire::messages::fetch_response::AbortedTransaction;
    use ottla_wire::records::{Batch, BatchBuilder, BatchOptions};

    use super::*;

    const JSON: ReadOptions = ReadOptions {
        format: Format::Json,
        isolation: Isolation::Committed,
        bytes_min: 1,
        bytes_max: 1 << 20,
    };
    const ABORTED_PRODUCER: i64 = 7;

    fn batch(options: BatchOptions, values: &[&str]) -> Bytes {
        let mut builder = BatchBuilder::new(options);
        for value in values {
            builder
                .add(
                    0,
                    Some(b"k"),
                    Some(value.as_bytes()),
                    &[(VALUE_HEADER.as_bytes(), Some(&framing::prefix(1)))],
                )
                .unwrap();
        }
        builder.finish().unwrap()
    }

    fn fetched(batches: Bytes, offset: i64) -> Vec<Fetched> {
        let aborted =
            Aborted::new(vec![AbortedTransaction { producer_id: ABORTED_PRODUCER, first_offset: 0 }]);
        vec![Fetched { partition: ("t".into(), 0), offset, batches, aborted }]
    }

    fn page(batches: Bytes, offset: i64, options: ReadOptions) -> Page {
        let mut page = Page::default();
        let (runs, used) = page.unpack(fetched(batches, offset), options);
        page.write(runs, options.format, &|named| {
            assert!(used.marks.contains(&named));
            assert_eq!((&*named.0, named.1), ("t", "value"));
            "\"long\"".parsed(&ottla_registry::Located::default(), &mut Budget::default())
        });
        page
    }

    fn progress(page: &Page) -> (u64, Option<i64>) {
        (page.records, page.next.values().next().copied())
    }

    #[test]
    fn a_page_ends_at_its_limits_but_has_at_least_one_record() {
        let batches = batch(BatchOptions::default(), &vec!["1"; RECORDS_MAX + 1]);
        assert_eq!(progress(&page(batches.clone(), 3, ReadOptions { bytes_max: 1, ..JSON })), (1, Some(4)));
        assert_eq!(Page::default().unpack(fetched(batches, 0), JSON).1.records, RECORDS_MAX);
    }

    #[test]
    fn a_partition_stops_in_front_of_an_unreadable_record() {
        let batches = batch(BatchOptions::default(), &["1", "2,\"offset\":9", "3"]);
        let (first, second) = (page(batches.clone(), 0, JSON), page(batches, 1, JSON));
        assert_eq!((progress(&first), first.check()), ((1, Some(1)), Ok(())));
        assert_eq!(progress(&second), (0, None));
        assert!(second.check().unwrap_err().message.starts_with("offset 1 in partition 0"));
    }

    #[test]
    fn aborted_records_are_skipped_on_request() {
        let batches = batch(
            BatchOptions { producer_id: ABORTED_PRODUCER, transactional: true, ..Default::default() },
            &["1"],
        );
        assert_eq!(progress(&page(batches.clone(), 0, JSON)), (0, Some(1)));
        assert_eq!(
            progress(&page(batches, 0, ReadOptions { isolation: Isolation::Uncommitted, ..JSON })),
            (1, Some(1))
        );
    }

    #[test]
    fn a_header_can_name_the_schema_and_a_key_can_be_plain_text() {
        let page = page(
            batch(BatchOptions::default(), &["\x0e"]),
            0,
            ReadOptions { format: Format::Schema(SchemaType::Avro), ..JSON },
        );
        assert_eq!(page.json, br#"[{"topic":"t","key":"k","value":7,"partition":0,"offset":0}"#);
    }

    #[test]
    fn a_small_batch_cannot_grow_without_bounds() {
        let zstd = BatchOptions { codec: Codec::Zstd, ..Default::default() };
        for (bytes, expected) in [
            (BODY_BYTES_MAX, "Kafka client"),
            (usize::try_from(UNPACKED_BYTES_MAX).unwrap(), "cannot unpack"),
        ] {
            assert!(
                page(batch(zstd, &[&"1".repeat(bytes)]), 0, JSON)
                    .check()
                    .unwrap_err()
                    .message
                    .contains(expected)
            );
        }
        let mut records = Batch::parse(&batch(zstd, &["1"])).unwrap().records().unwrap().with_headers_max(0);
        assert!(records.next().unwrap().unwrap().headers.is_empty());
    }
}
