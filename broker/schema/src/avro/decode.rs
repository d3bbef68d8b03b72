//! From Avro's binary encoding to its JSON one.
//!
//! A few bytes can stand for a billion nulls, or repeat a long name. So each value and each string is paid
//! for before it is made, and no count in the data reserves memory.

use serde_json::{Map, Value};

use super::model::{Branches, Fields, Kind, TypeId, Types};
use super::{deeper, numbers};
use crate::budget::STEPS_PER_VALUE;
use crate::error::excerpt;
use crate::framing::take_zigzag;
use crate::{Budget, SchemaError};

/// Bytes that follow the value are ignored, as Java's deserializer ignores them.
pub(super) fn decode(types: &Types, bytes: &[u8], budget: &mut Budget) -> Result<Value, SchemaError> {
    let mut decoder = Decoder { types, rest: bytes, budget };
    match types[types.root].kind {
        // Serializers write a record that is nothing but bytes without their length.
        Kind::Bytes => decoder.bytes(bytes.len()),
        _ => decoder.value(types.root, 0),
    }
}

fn broken(what: &str) -> SchemaError {
    SchemaError::Mismatch(format!("the data is truncated or has no valid {}", excerpt(what)))
}

struct Decoder<'a> {
    types: &'a Types,
    rest: &'a [u8],
    budget: &'a mut Budget,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, id: TypeId, depth: usize) -> Result<Value, SchemaError> {
        self.budget.spend(STEPS_PER_VALUE)?;
        let depth = deeper(depth)?;
        match &self.types[id].kind {
            Kind::Union(branches) => self.union(branches, depth),
            Kind::Record { fields, .. } => self.record(fields, depth),
            Kind::Array(inner) => self.array(*inner, depth),
            Kind::Map(inner) => self.map(*inner, depth),
            Kind::String => self.string().map(Value::String),
            Kind::Bytes => self.count().and_then(|length| self.bytes(length)),
            Kind::Fixed { size_bytes } => self.bytes(*size_bytes),
            Kind::Enum { symbols, .. } => {
                let symbol = symbols.get_index(self.count()?).ok_or_else(|| broken("symbol"))?;
                self.copy(symbol).map(Value::String)
            }
            kind => self.scalar(kind).ok_or_else(|| broken(kind.keyword())),
        }
    }

    fn scalar(&mut self, kind: &Kind) -> Option<Value> {
        let fraction =
            |number: f64| numbers::name_of_non_finite(number).map_or_else(|| number.into(), Value::from);
        Some(match kind {
            Kind::Null => Value::Null,
            Kind::Boolean => (*self.rest.split_off_first().filter(|byte| **byte <= 1)? == 1).into(),
            Kind::Int => i32::try_from(take_zigzag(&mut self.rest)?).ok()?.into(),
            Kind::Long => take_zigzag(&mut self.rest)?.into(),
            // By way of its digits, or 0.1 would come out as 0.10000000149011612.
            Kind::Float => fraction(f32::from_le_bytes(self.chunk()?).to_string().parse().ok()?),
            Kind::Double => fraction(f64::from_le_bytes(self.chunk()?)),
            _ => return None,
        })
    }

    fn chunk<const BYTES: usize>(&mut self) -> Option<[u8; BYTES]> {
        self.rest.split_off(..BYTES)?.try_into().ok()
    }

    fn long(&mut self) -> Result<i64, SchemaError> {
        take_zigzag(&mut self.rest).ok_or_else(|| broken("length or index"))
    }

    fn count(&mut self) -> Result<usize, SchemaError> {
        usize::try_from(self.long()?).map_err(|_| broken("length or index"))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], SchemaError> {
        let bytes = self.rest.split_off(..length).ok_or_else(|| broken("length"))?;
        // As text a byte may take up to three.
        self.budget.spend_on_bytes(if bytes.is_ascii() { length } else { length.saturating_mul(3) })?;
        Ok(bytes)
    }

    fn bytes(&mut self, length: usize) -> Result<Value, SchemaError> {
        Ok(Value::String(self.take(length)?.iter().copied().map(char::from).collect()))
    }

    fn string(&mut self) -> Result<String, SchemaError> {
        let length = self.count()?;
        Ok(String::from_utf8_lossy(self.take(length)?).into_owned())
    }

    fn copy(&mut self, name: &str) -> Result<String, SchemaError> {
        self.budget.spend_on_bytes(name.len())?;
        Ok(name.to_owned())
    }

    fn union(&mut self, branches: &Branches, depth: usize) -> Result<Value, SchemaError> {
        let (label, branch) =
            branches.get_index(self.count()?).ok_or_else(|| broken("branch of the union"))?;
        if label == "null" {
            return Ok(Value::Null);
        }
        let mut wrapper = Map::with_capacity(1);
        wrapper.insert(self.copy(label)?, self.value(*branch, depth)?);
        Ok(Value::Object(wrapper))
    }

    fn record(&mut self, fields: &Fields, depth: usize) -> Result<Value, SchemaError> {
        // Paid ahead, since a recursive record reserves this room at every level before it reads a field.
        self.budget.spend(fields.len())?;
        let mut members = Map::with_capacity(fields.len());
        for (name, field) in fields {
            members.insert(
                self.copy(name)?,
                self.value(field.type_id, depth).map_err(|error| error.inside(name))?,
            );
        }
        Ok(Value::Object(members))
    }

    fn array(&mut self, inner: TypeId, depth: usize) -> Result<Value, SchemaError> {
        let mut items = Vec::new();
        while let count @ 1.. = self.block_count()? {
            for _ in 0..count {
                items.push(self.value(inner, depth)?);
            }
        }
        Ok(Value::Array(items))
    }

    fn map(&mut self, inner: TypeId, depth: usize) -> Result<Value, SchemaError> {
        let mut members = Map::new();
        while let count @ 1.. = self.block_count()? {
            for _ in 0..count {
                members.insert(self.string()?, self.value(inner, depth)?);
            }
        }
        Ok(Value::Object(members))
    }

    fn block_count(&mut self) -> Result<u64, SchemaError> {
        self.budget.spend(STEPS_PER_VALUE)?;
        let count = self.long()?;
        if count < 0 {
            // The size of the block in bytes follows, for readers that skip it.
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }
}
