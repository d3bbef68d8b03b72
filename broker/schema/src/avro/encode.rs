//! From Avro's JSON encoding to its binary one.
//!
//! Two things are accepted beyond that encoding: a field with a default may be left out, and the value of
//! a union need not name its branch if it fits only one.

use serde_json::{Map, Value};

use super::model::{Branches, Fields, Kind, Type, TypeId, Types};
use super::{deeper, numbers};
use crate::error::excerpt;
use crate::framing::put_zigzag;
use crate::{Budget, SchemaError};

pub(super) fn encode(
    types: &Types,
    value: &Value,
    out: &mut Vec<u8>,
    budget: &mut Budget,
) -> Result<(), SchemaError> {
    let root = &types[types.root];
    if matches!(root.kind, Kind::Bytes) {
        // Serializers write a record that is nothing but bytes without their length.
        let bytes = bytes_of(value).ok_or_else(|| expected(root))?;
        out.extend(&bytes);
        return budget.spend_on_bytes(bytes.len());
    }
    Encoder { types, out, budget, is_in_default: false }.value(types.root, value, 0)
}

struct Encoder<'a> {
    types: &'a Types,
    out: &'a mut Vec<u8>,
    budget: &'a mut Budget,
    /// Defaults never name the branch of a union: they mean the first one that fits.
    is_in_default: bool,
}

impl Encoder<'_> {
    fn value(&mut self, id: TypeId, value: &Value, depth: usize) -> Result<(), SchemaError> {
        self.budget.spend_on_bytes(value.as_str().map_or(0, str::len))?;
        let depth = deeper(depth)?;
        let wanted = &self.types[id];
        match (&wanted.kind, value) {
            (Kind::Union(branches), _) => self.union(branches, value, depth),
            (Kind::Record { fields, .. }, Value::Object(members)) => self.record(fields, members, depth),
            (Kind::Array(inner), Value::Array(items)) => {
                self.block(items.iter().enumerate(), |this, (position, item)| {
                    this.value(*inner, item, depth).map_err(|error| error.inside(&position.to_string()))
                })
            }
            (Kind::Map(inner), Value::Object(members)) => self.block(members.iter(), |this, (key, item)| {
                this.budget.spend_on_bytes(key.len())?;
                this.put_with_length(key.as_bytes());
                this.value(*inner, item, depth).map_err(|error| error.inside(key))
            }),
            (kind, _) => self.scalar(kind, value).ok_or_else(|| expected(wanted)),
        }
    }

    fn scalar(&mut self, kind: &Kind, value: &Value) -> Option<()> {
        match kind {
            Kind::Null => value.as_null()?,
            Kind::Boolean => self.out.push(value.as_bool()?.into()),
            Kind::Int => put_zigzag(i32::try_from(integer_of(value)?).ok()?.into(), self.out),
            Kind::Long => put_zigzag(integer_of(value)?, self.out),
            Kind::Float => self.out.extend(numbers::nearest_float(numbers::from_json(value)?).to_le_bytes()),
            Kind::Double => self.out.extend(numbers::from_json(value)?.to_le_bytes()),
            Kind::String => self.put_with_length(value.as_str()?.as_bytes()),
            Kind::Bytes => self.put_with_length(&bytes_of(value)?),
            Kind::Fixed { size_bytes } => {
                self.out.extend(bytes_of(value).filter(|bytes| bytes.len() == *size_bytes)?);
            }
            Kind::Enum { symbols, .. } => self.put_count(symbols.get_index_of(value.as_str()?)?),
            Kind::Array(_) | Kind::Map(_) | Kind::Union(_) | Kind::Record { .. } => return None,
        }
        Some(())
    }

    fn put_count(&mut self, count: usize) {
        put_zigzag(count as i64, self.out);
    }

    fn put_with_length(&mut self, bytes: &[u8]) {
        self.put_count(bytes.len());
        self.out.extend(bytes);
    }

    /// Writes all items as one block, and the empty block that ends an array or a map.
    fn block<Item>(
        &mut self,
        items: impl ExactSizeIterator<Item = Item>,
        put: impl Fn(&mut Self, Item) -> Result<(), SchemaError>,
    ) -> Result<(), SchemaError> {
        if items.len() > 0 {
            self.put_count(items.len());
        }
        for item in items {
            put(self, item)?;
        }
        self.put_count(0);
        Ok(())
    }

    fn record(
        &mut self,
        fields: &Fields,
        members: &Map<String, Value>,
        depth: usize,
    ) -> Result<(), SchemaError> {
        let was_in_default = self.is_in_default;
        let mut took_default = false;
        for (name, field) in fields {
            self.budget.spend_on_bytes(name.len())?;
            let given = members.get(name);
            let Some(value) = given.or(field.default.as_ref().map(|default| &default.value)) else {
                return Err(
                    SchemaError::Mismatch("the field is missing and has no default".into()).inside(name)
                );
            };
            took_default |= given.is_none();
            self.is_in_default |= given.is_none();
            let outcome = self.value(field.type_id, value, depth);
            self.is_in_default = was_in_default;
            outcome.map_err(|error| error.inside(name))?;
        }
        // Java skips what follows a complete record. Beside a missing field, an unknown one is more likely
        // a misspelling, and taking the default would lose its value.
        if took_default && !was_in_default {
            for name in members.keys() {
                self.budget.spend_on_bytes(name.len())?;
                if !fields.contains_key(name) {
                    return Err(SchemaError::Mismatch("the record has no such field".into()).inside(name));
                }
            }
        }
        Ok(())
    }

    fn union(&mut self, branches: &Branches, value: &Value, depth: usize) -> Result<(), SchemaError> {
        let wrapper = value.as_object().filter(|members| members.len() == 1 && !self.is_in_default);
        let labelled =
            wrapper.and_then(|members| members.iter().next()).map(|(label, inner)| (label.as_str(), inner));
        if let Some((label, inner)) = labelled.or(value.is_null().then_some(("null", value))) {
            self.budget.spend_on_bytes(label.len())?;
            if let Some((position, _, branch)) = branches.get_full(label) {
                self.put_count(position);
                return self.value(*branch, inner, depth).map_err(|error| error.inside(label));
            }
        }
        self.bare_union(branches, value, depth)
    }

    fn bare_union(&mut self, branches: &Branches, value: &Value, depth: usize) -> Result<(), SchemaError> {
        let has_one_candidate = branches.len() == 1 + usize::from(branches.contains_key("null"));
        let mut is_written = false;
        for (position, (label, branch)) in
            branches.iter().enumerate().filter(|(_, (label, _))| *label != "null")
        {
            let start = self.out.len();
            self.put_count(position);
            let outcome = self.value(*branch, value, depth);
            if has_one_candidate || (self.is_in_default && outcome.is_ok()) {
                return outcome;
            }
            if !self.budget.settle_attempt(outcome)? {
                self.out.truncate(start);
            } else if std::mem::replace(&mut is_written, true) {
                return Err(SchemaError::Mismatch(format!(
                    "the value matches several branches of the union: name one, as in {{\"{}\": ...}}",
                    excerpt(label)
                )));
            }
        }
        if is_written {
            Ok(())
        } else {
            Err(SchemaError::Mismatch("the value matches no branch of the union".into()))
        }
    }
}

/// An integer, also one written as `3.0` if a double holds it exactly.
fn integer_of(value: &Value) -> Option<i64> {
    const FIRST_INEXACT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    value
        .as_i64()
        .or_else(|| value.as_f64().filter(|number| number.abs() < FIRST_INEXACT)?.to_string().parse().ok())
}

/// In Avro's JSON each character of a string stands for one byte.
fn bytes_of(value: &Value) -> Option<Vec<u8>> {
    value.as_str()?.chars().map(|character| u8::try_from(character).ok()).collect()
}

fn expected(wanted: &Type) -> SchemaError {
    SchemaError::Mismatch(match wanted.kind {
        Kind::Bytes => "expected bytes, as a string of characters up to \\u00FF".into(),
        Kind::Fixed { size_bytes } => format!("expected a string of {size_bytes} characters up to \\u00FF"),
        Kind::Enum { .. } => format!("expected a symbol of {}", excerpt(wanted.label())),
        _ => format!("expected a value of type {}", excerpt(wanted.label())),
    })
}
