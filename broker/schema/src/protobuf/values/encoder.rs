//! From JSON to bytes. Fields are written in the order of their numbers, as generated code does, so that
//! equal keys land in the same partition whoever wrote them.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde_json::Value;

use super::well_known::{self, WellKnown};
use crate::error::excerpt;
use crate::protobuf::limits::{MAX_VALUE_DEPTH, check_depth};
use crate::protobuf::scalar::Scalar;
use crate::protobuf::symbols::{Member, Symbol, SymbolId, Symbols, ValueType};
use crate::protobuf::wire::{Raw, Writer};
use crate::{Budget, SchemaError};

/// From here on a float no longer tells neighbouring integers apart.
const FIRST_INEXACT_INTEGER: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

pub(in crate::protobuf) fn encode(
    symbols: &Symbols,
    message: SymbolId,
    value: &Value,
    budget: &mut Budget,
) -> Result<Vec<u8>, SchemaError> {
    Encoder { symbols, budget }.message(&symbols[message], value, 1)
}

fn expected(what: &str) -> SchemaError {
    SchemaError::Mismatch(format!("expected a valid {}", what.trim_start_matches('.')))
}

/// A [`Raw`] that owns its bytes.
#[derive(Default, PartialEq)]
struct Encoded {
    bits: u64,
    bytes: Vec<u8>,
}

impl Encoded {
    fn of_bits(bits: u64) -> Self {
        Self { bits, bytes: Vec::new() }
    }

    fn of_bytes(bytes: Vec<u8>) -> Self {
        Self { bits: 0, bytes }
    }

    fn raw(&self) -> Raw<'_> {
        Raw { bits: self.bits, bytes: &self.bytes }
    }

    fn write_as(&self, member: &Member, out: &mut Writer) {
        out.field(member.number, member.value_type.wire_type(), self.raw());
    }
}

struct Encoder<'a> {
    symbols: &'a Symbols,
    budget: &'a mut Budget,
}

impl Encoder<'_> {
    fn message(&mut self, message: &Symbol, value: &Value, depth: usize) -> Result<Vec<u8>, SchemaError> {
        check_depth(depth, MAX_VALUE_DEPTH)?;
        match WellKnown::of(message) {
            Some(WellKnown::Any) => self.any(value, depth),
            Some(special) => {
                let fields = special.spell_out(value, self.budget)?.ok_or_else(|| expected(&message.path))?;
                self.fields(message, fields.iter().map(|(name, value)| (*name, value.as_ref())), depth)
            }
            None => self.fields(message, entries(value)?, depth),
        }
    }

    fn any(&mut self, value: &Value, depth: usize) -> Result<Vec<u8>, SchemaError> {
        if entries(value)?.next().is_none() {
            return Ok(Vec::new());
        }
        let url = value
            .get(well_known::TYPE_KEY)
            .and_then(Value::as_str)
            .ok_or_else(|| expected(well_known::TYPE_KEY))?;
        let content = match (well_known::message_of_url(self.symbols, url), value.get("value")) {
            (Some(id), _) if WellKnown::of(&self.symbols[id]).is_none() => {
                let fields = entries(value)?.filter(|(name, _)| *name != well_known::TYPE_KEY);
                self.fields(&self.symbols[id], fields, depth + 1)?
            }
            (message, Some(content)) if entries(value)?.count() == 2 => {
                self.single(
                    message.map_or(ValueType::Scalar(Scalar::Bytes), ValueType::Message),
                    content,
                    depth,
                )?
                .bytes
            }
            _ => {
                return Err(SchemaError::Mismatch(format!(
                    "expected only \"value\" alongside the type {}",
                    excerpt(url)
                )));
            }
        };
        let mut out = Writer::default();
        out.bytes(1, url);
        if !content.is_empty() {
            out.bytes(2, content);
        }
        Ok(out.0)
    }

    fn fields<'v>(
        &mut self,
        message: &Symbol,
        fields: impl Iterator<Item = (&'v str, &'v Value)>,
        depth: usize,
    ) -> Result<Vec<u8>, SchemaError> {
        let refusal =
            |name, fault| SchemaError::Mismatch(format!("{}.{} {fault}", message.full_name(), excerpt(name)));
        let (mut given, mut oneofs) = (BTreeMap::new(), BTreeSet::new());
        for (name, value) in fields {
            self.budget.spend_on_bytes(name.len())?;
            let member = message.member_named(name).ok_or_else(|| refusal(name, "is not in the schema"))?;
            if value.is_null()
                && (member.is_repeated() || !well_known::takes_null(self.symbols, member.value_type))
            {
                continue;
            }
            if given.insert(member.number, (member, value)).is_some() {
                return Err(refusal(name, "is given twice"));
            }
            if member.oneof.is_some_and(|oneof| !oneofs.insert(oneof)) {
                return Err(refusal(name, "is set along with another field in its oneof"));
            }
        }
        // Counting first spares a small value the search through a wide message.
        if given.values().filter(|(member, _)| member.is_required()).count() < message.required_count {
            let absent = message
                .members
                .iter()
                .find(|member| member.is_required() && !given.contains_key(&member.number));
            return Err(refusal(absent.map_or("", |member| &member.name), "is required"));
        }
        let mut out = Writer::default();
        for (member, value) in given.into_values() {
            self.member(member, value, depth, &mut out).map_err(|error| match error {
                SchemaError::Mismatch(what) => {
                    SchemaError::Mismatch(format!("{}: {what}", excerpt(&member.name)))
                }
                other => other,
            })?;
        }
        Ok(out.0)
    }

    fn member(
        &mut self,
        member: &Member,
        value: &Value,
        depth: usize,
        out: &mut Writer,
    ) -> Result<(), SchemaError> {
        if let Some((_, key, content)) = self.symbols.map_of(member) {
            for (name, value) in entries(value)? {
                let mut entry = Writer::default();
                self.single(key.value_type, &name.into(), depth)?.write_as(key, &mut entry);
                self.single(content.value_type, value, depth)?.write_as(content, &mut entry);
                out.bytes(member.number, entry.0);
            }
        } else if member.is_repeated() {
            let mut packed = Writer::default();
            for item in value.as_array().ok_or_else(|| expected("array"))? {
                let item = self.single(member.value_type, item, depth)?;
                if member.is_packed {
                    packed.value(member.value_type.wire_type(), item.raw());
                } else {
                    item.write_as(member, out);
                }
            }
            if !packed.0.is_empty() {
                out.bytes(member.number, packed.0);
            }
        } else {
            let single = self.single(member.value_type, value, depth)?;
            if member.has_presence() || single != Encoded::default() {
                single.write_as(member, out);
            }
        }
        Ok(())
    }

    fn single(&mut self, value_type: ValueType, value: &Value, depth: usize) -> Result<Encoded, SchemaError> {
        let encoded = match (value_type, value) {
            (ValueType::Message(id) | ValueType::Group(id), _) => {
                Some(Encoded::of_bytes(self.message(&self.symbols[id], value, depth + 1)?))
            }
            (ValueType::Scalar(scalar), _) => encode_scalar(scalar, value),
            (ValueType::Enum(_), Value::Null) => {
                well_known::takes_null(self.symbols, value_type).then(Encoded::default)
            }
            (ValueType::Enum(_), Value::String(name)) => {
                self.symbols.bits_of_word(value_type, name).map(Encoded::of_bits)
            }
            (ValueType::Enum(_), _) => encode_scalar(Scalar::Int32, value),
        };
        let encoded = encoded.ok_or_else(|| expected(self.symbols.type_name(value_type)))?;
        self.budget.spend_on_bytes(size_of::<Encoded>() + encoded.bytes.len())?;
        Ok(encoded)
    }
}

fn entries(value: &Value) -> Result<impl Iterator<Item = (&str, &Value)>, SchemaError> {
    Ok(value
        .as_object()
        .ok_or_else(|| expected("object"))?
        .iter()
        .map(|(name, value)| (name.as_str(), value)))
}

fn encode_scalar(scalar: Scalar, value: &Value) -> Option<Encoded> {
    // An integer may be written as 1.0 or 1e3.
    let number = |text: &str| {
        let plain = || {
            Some(text.parse::<f64>().ok().filter(|number| number.abs() < FIRST_INEXACT_INTEGER)?.to_string())
        };
        scalar.bits_of(text).or_else(|| scalar.bits_of(&plain()?)).map(Encoded::of_bits)
    };
    match (scalar, value) {
        (Scalar::String, Value::String(text)) => Some(Encoded::of_bytes(text.as_bytes().into())),
        (Scalar::Bytes, Value::String(text)) => {
            let text = text.trim_end_matches('=');
            STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok().map(Encoded::of_bytes)
        }
        (_, Value::String(text)) => number(text),
        (_, Value::Number(_) | Value::Bool(_)) => number(&value.to_string()),
        _ => None,
    }
}
