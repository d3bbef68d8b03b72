//! From bytes to JSON. As in Confluent's REST proxy, a field that cannot be absent shows its zero.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::well_known::{self, WellKnown};
use crate::protobuf::limits::{MAX_VALUE_DEPTH, check_depth};
use crate::protobuf::scalar::Scalar;
use crate::protobuf::symbols::{Member, Symbol, SymbolId, Symbols, ValueType};
use crate::protobuf::wire::{self, Raw, WireType};
use crate::{Budget, SchemaError};

/// What a JSON value takes in memory besides its text.
const VALUE_BYTES: usize = size_of::<Value>();

/// The values of each field that is present, by its number.
type Gathered<'s, 'b> = BTreeMap<i32, (&'s Member, Vec<Raw<'b>>)>;

/// Sorts the bytes of a message by field. A message can come in several `parts`, which add up.
pub(in crate::protobuf) fn gather<'s, 'b>(
    message: &'s Symbol,
    parts: &[Raw<'b>],
    budget: &mut Budget,
) -> Result<Gathered<'s, 'b>, SchemaError> {
    let (mut found, mut chosen) = (Gathered::new(), BTreeMap::new());
    for mut bytes in parts.iter().map(|part| part.bytes) {
        while !bytes.is_empty() {
            let (number, wire_type, mut raw) = wire::take_field(&mut bytes, budget)?;
            let Some(member) = message.member(number) else { continue };
            let is_packed = wire_type == WireType::Delimited && member.can_be_packed();
            // Protobuf takes a field that is written in another way for an unknown one.
            if !is_packed && wire_type != member.value_type.wire_type() {
                continue;
            }
            if let Some(rival) = member.oneof.and_then(|oneof| chosen.insert(oneof, number))
                && rival != number
            {
                found.remove(&rival);
            }
            let (_, values) = found.entry(number).or_insert((member, Vec::new()));
            if !is_packed {
                values.push(raw);
                continue;
            }
            while !raw.bytes.is_empty() {
                budget.spend(1)?;
                values.push(
                    wire::take_value(&mut raw.bytes, member.value_type.wire_type())
                        .ok_or_else(wire::malformed)?,
                );
            }
        }
    }
    Ok(found)
}

pub(in crate::protobuf) fn decode(
    symbols: &Symbols,
    message: SymbolId,
    bytes: &[u8],
    budget: &mut Budget,
) -> Result<Value, SchemaError> {
    Decoder { symbols, budget }.message(&symbols[message], &[Raw { bits: 0, bytes }], 1)
}

fn values_of<'g, 'b>(found: &'g Gathered<'_, 'b>, number: i32) -> &'g [Raw<'b>] {
    found.get(&number).map_or(&[], |(_, values)| values)
}

struct Decoder<'a> {
    symbols: &'a Symbols,
    budget: &'a mut Budget,
}

impl Decoder<'_> {
    fn message(&mut self, message: &Symbol, parts: &[Raw<'_>], depth: usize) -> Result<Value, SchemaError> {
        check_depth(depth, MAX_VALUE_DEPTH)?;
        self.budget.spend(message.members.len())?;
        let found = gather(message, parts, self.budget)?;
        let special = WellKnown::of(message);
        if special == Some(WellKnown::Any) && !found.is_empty() {
            return self.any(&found, depth);
        }
        let is_shown = |member: &&Member| {
            !member.has_presence() || member.is_required() || found.contains_key(&member.number)
        };
        let shown: Vec<_> = message.members.iter().filter(is_shown).collect();
        let mut object = Map::with_capacity(shown.len());
        for member in shown {
            let values = values_of(&found, member.number);
            if member.is_required() && values.is_empty() {
                return Err(SchemaError::Mismatch(format!(
                    "{}.{} is required",
                    message.full_name(),
                    member.name
                )));
            }
            self.budget.spend_on_bytes(VALUE_BYTES + member.json_name.len())?;
            object.insert(member.json_name.clone(), self.member(member, values, depth)?);
        }
        let Some(special) = special else { return Ok(Value::Object(object)) };
        special
            .abbreviate(object)
            .ok_or_else(|| SchemaError::Mismatch(format!("a {} is out of range", message.full_name())))
    }

    fn any(&mut self, found: &Gathered<'_, '_>, depth: usize) -> Result<Value, SchemaError> {
        let url = self.single(ValueType::Scalar(Scalar::String), values_of(found, 1), depth)?;
        let content = [values_of(found, 2).last().copied().unwrap_or_default()];
        let message = url.as_str().and_then(|url| well_known::message_of_url(self.symbols, url));
        let value_type = message.map_or(ValueType::Scalar(Scalar::Bytes), ValueType::Message);
        self.budget.spend_on_bytes(4 * VALUE_BYTES)?;
        let mut object = Map::from_iter([(well_known::TYPE_KEY.to_owned(), url)]);
        match self.single(value_type, &content, depth)? {
            Value::Object(fields) if message.is_some_and(|id| WellKnown::of(&self.symbols[id]).is_none()) => {
                object.extend(fields);
            }
            other => drop(object.insert("value".into(), other)),
        }
        Ok(Value::Object(object))
    }

    fn member(&mut self, member: &Member, values: &[Raw<'_>], depth: usize) -> Result<Value, SchemaError> {
        if !member.is_repeated() {
            return self.single(member.value_type, values, depth);
        }
        // A growing list has room to spare.
        self.budget.spend_on_bytes(VALUE_BYTES * (values.len() + 1))?;
        let Some((entry, key, value)) = self.symbols.map_of(member) else {
            return values.chunks(1).map(|item| self.single(member.value_type, item, depth)).collect();
        };
        let mut object = Map::new();
        for item in values.chunks(1) {
            let found = gather(entry, item, self.budget)?;
            let name = match self.single(key.value_type, values_of(&found, key.number), depth)? {
                Value::String(text) => text,
                other => other.to_string(),
            };
            object.insert(name, self.single(value.value_type, values_of(&found, value.number), depth)?);
        }
        Ok(Value::Object(object))
    }

    fn single(
        &mut self,
        value_type: ValueType,
        parts: &[Raw<'_>],
        depth: usize,
    ) -> Result<Value, SchemaError> {
        let last = parts.last().copied().unwrap_or_default();
        let value = match value_type {
            ValueType::Scalar(scalar) => scalar_value(scalar, last),
            ValueType::Enum(_) if well_known::takes_null(self.symbols, value_type) => Value::Null,
            ValueType::Enum(id) => self.symbols[id]
                .constants
                .get(&last.int32())
                .map_or(last.int32().into(), |name| name.as_str().into()),
            ValueType::Message(id) | ValueType::Group(id) => {
                self.message(&self.symbols[id], parts, depth + 1)?
            }
        };
        self.budget.spend_on_bytes(VALUE_BYTES + value.as_str().map_or(0, str::len))?;
        Ok(value)
    }
}

fn scalar_value(scalar: Scalar, raw: Raw<'_>) -> Value {
    match scalar {
        Scalar::Bool => (raw.bits != 0).into(),
        Scalar::Bytes => STANDARD.encode(raw.bytes).into(),
        Scalar::Int32 | Scalar::Sfixed32 => raw.int32().into(),
        Scalar::Uint32 | Scalar::Fixed32 => raw.low_bits().into(),
        Scalar::Sint32 => scalar.text_of(raw).parse::<i32>().ok().into(),
        // By way of its text, a float of 0.1 does not become 0.10000000149011612.
        Scalar::Float | Scalar::Double => match scalar.text_of(raw).as_str() {
            "nan" => "NaN".into(),
            "inf" => "Infinity".into(),
            "-inf" => "-Infinity".into(),
            digits => digits.parse::<f64>().ok().into(),
        },
        // Integers of 64 bits are strings, since JavaScript would round them.
        _ => scalar.text_of(raw).into(),
    }
}
