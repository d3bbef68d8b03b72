//! Shows keys and values that name a schema as JSON. Only the messages of an answer are decoded, not all that were searched.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_api::context::BrokerContext;
use ottla_registry::Located;
use ottla_schema::framing::{self, SchemaMark};
use ottla_schema::{Budget, Schema};
use ottla_wire::records::Record;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::Console;

/// Different schemas of one answer.
const SCHEMAS_MAX: usize = 32;
/// If the registry takes longer, messages are shown as they are.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);
/// Work for all keys and values of one answer. Each gets an equal part, so that one cannot spoil the others.
const STEPS_MAX: u64 = 4_000_000;
/// Work for one of them: about 32 MB of memory.
const FIELD_STEPS_MAX: u64 = 1_000_000;

/// `key` or `value`, and a mark. The two can have their schemas in different contexts.
type Named = (&'static str, SchemaMark);

/// A key or value that names a schema.
#[derive(Debug)]
pub(crate) struct Encoded {
    /// `key` or `value`.
    side: &'static str,
    mark: SchemaMark,
    /// `None`: it is too large to be kept.
    payload: Option<Vec<u8>>,
}

impl Encoded {
    /// Those of a record, each with its bytes if it has at most `bytes_max`.
    pub(crate) fn of(record: &Record, bytes_max: usize) -> Vec<Self> {
        let of_side = |side, field: Option<&[u8]>, header_name: &str| {
            let header = record.headers.iter().rfind(|header| header.key == header_name);
            let (framed, rest) = match header.and_then(|header| header.value.as_deref()) {
                Some(header) => (header, field?),
                None => (field?, &[][..]),
            };
            // A small binary number looks like the id 0.
            let (mark, first) =
                framing::split(framed).filter(|(mark, _)| !matches!(mark, SchemaMark::Id(..1)))?;
            let payload = (first.len() + rest.len() <= bytes_max).then(|| [first, rest].concat());
            Some(Self { side, mark, payload })
        };
        let key = of_side("key", record.key.as_deref(), framing::KEY_HEADER);
        key.into_iter().chain(of_side("value", record.value.as_deref(), framing::VALUE_HEADER)).collect()
    }

    /// Adds `schema` to a field as the API shows it, and `decoded` if that works.
    fn show(&self, schema: Result<&Schema, &str>, mut budget: Budget, shown_bytes: usize, field: &mut Value) {
        field["schema"] = match self.mark {
            SchemaMark::Id(id) => json!({ "id": id }),
            SchemaMark::Guid(guid) => json!({ "guid": Uuid::from_bytes(guid).to_string() }),
        };
        let decoded = schema.map_err(str::to_owned).and_then(|schema| {
            field["schema"]["type"] = schema.schema_type().name().into();
            let payload = self.payload.as_ref().ok_or("it is too large for this response")?;
            schema.decode_json(payload, &mut budget).map_err(|error| error.to_string())
        });
        match decoded {
            // As text, because JavaScript would round large numbers.
            Ok(value) => {
                let text = value.get();
                let shown = (0..=shown_bytes.min(text.len())).rev().find_map(|end| text.get(..end));
                field["decoded"] = json!({ "text": shown, "cut": text.len() > shown_bytes });
            }
            Err(reason) => field["schema"]["error"] = reason.into(),
        }
    }
}

/// The schemas to ask for. Values come first: binary keys can look like any number of ids.
fn marks(encoded: &[Vec<Encoded>]) -> Vec<Named> {
    let of_side = |side| encoded.iter().flatten().filter(move |one| one.side == side);
    let mut marks = Vec::new();
    for one in of_side("value").chain(of_side("key")) {
        if marks.len() < SCHEMAS_MAX && !marks.contains(&(one.side, one.mark)) {
            marks.push((one.side, one.mark));
        }
    }
    marks
}

async fn look_up(context: &BrokerContext, topic: &str, named: Named) -> (Named, Result<Located, String>) {
    let (side, mark) = named;
    match tokio::time::timeout(LOOKUP_TIME_MAX, context.schemas.find(mark, &format!("{topic}-{side}"))).await
    {
        Ok(found) => (named, found.map_err(|refusal| refusal.message)),
        Err(_) => (named, Err("the schema registry is not responding".to_owned())),
    }
}

/// Adds to each of `messages` what its entry in `encoded` means.
pub(crate) async fn decode(
    console: &Console,
    context: &BrokerContext,
    topic: &str,
    encoded: &[Vec<Encoded>],
    shown_bytes: usize,
    messages: &mut [Value],
) {
    let count: usize = encoded.iter().map(Vec::len).sum();
    let Some(steps) = STEPS_MAX.checked_div(count as u64) else { return };
    let lookups = marks(encoded).into_iter().map(|named| look_up(context, topic, named));
    let found: HashMap<_, _> = join_all(lookups).await.into_iter().collect();
    let too_many = Err(format!("these messages have more than {SCHEMAS_MAX} different schemas"));
    let work = || {
        let mut parsing = Budget::default();
        for (message, fields) in messages.iter_mut().zip(encoded) {
            for one in fields {
                let schema =
                    found.get(&(one.side, one.mark)).unwrap_or(&too_many).clone().and_then(|found| {
                        context.schemas.parsed(&found, &mut parsing).map_err(|refusal| refusal.message)
                    });
                one.show(
                    schema.as_deref().map_err(String::as_str),
                    Budget::new(steps.min(FIELD_STEPS_MAX)),
                    shown_bytes,
                    &mut message[one.side],
                );
            }
        }
    };
    console.steps.compute(work).await;
}

#[cfg(test)]
mod tests {
    use ottla_schema::SchemaType;
    use ottla_wire::records::RecordHeader;

    use super::*;

    fn record(value: &[u8]) -> Record {
        Record { offset: 0, timestamp: 0, key: None, value: Some(value.to_vec().into()), headers: Vec::new() }
    }

    fn shown(schema: &str, record: &Record, kept_bytes: usize, shown_bytes: usize) -> Value {
        let (schema, mut field) = (Schema::parse(SchemaType::Avro, schema, &[]).unwrap(), json!({}));
        for one in Encoded::of(record, kept_bytes) {
            one.show(Ok(&schema), Budget::new(1_000), shown_bytes, &mut field);
        }
        field
    }

    #[test]
    fn a_value_is_decoded_whole_and_cut_between_letters() {
        let (string, value) = (r#""string""#, record("\0\0\0\0\x07\x06aä".as_bytes()));
        assert_eq!(shown(string, &value, 4, 5)["decoded"], json!({ "text": "\"aä\"", "cut": false }));
        assert_eq!(shown(string, &value, 4, 3)["decoded"], json!({ "text": "\"a", "cut": true }));
        assert_eq!(shown(string, &value, 3, 5)["schema"]["error"], "it is too large for this response");
        assert_eq!(shown(string, &record(&42_i64.to_be_bytes()), 9, 9), json!({}));
    }

    #[test]
    fn a_header_can_name_the_schema() {
        let header = RecordHeader { key: framing::VALUE_HEADER.into(), value: Some(vec![1; 17].into()) };
        let field = shown(r#""int""#, &Record { headers: vec![header], ..record(&[4]) }, 9, 9);
        assert_eq!(field["schema"]["guid"], "01010101-0101-0101-0101-010101010101");
        assert_eq!(field["decoded"]["text"], "2");
    }

    #[test]
    fn a_few_bytes_cannot_become_a_billion_items() {
        let bomb = record(&[0, 0, 0, 0, 1, 0xfe, 0xff, 0xff, 0xff, 0x07, 0]);
        assert!(shown(r#"{"type":"array","items":"null"}"#, &bomb, 99, 99)["schema"]["error"].is_string());
    }

    #[test]
    fn keys_do_not_use_up_the_lookups_of_values() {
        let keyed = |id| Record {
            key: Some(framing::prefix(id).to_vec().into()),
            ..record(&framing::prefix(id / 100))
        };
        let marks = marks(&(100..=200).map(|id| Encoded::of(&keyed(id), 9)).collect::<Vec<_>>());
        assert_eq!((marks.len(), marks[1]), (SCHEMAS_MAX, ("value", SchemaMark::Id(2))));
    }
}
