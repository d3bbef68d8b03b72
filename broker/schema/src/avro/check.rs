//! What a new schema must satisfy. Older versions of Avro checked less, and what they let through must
//! stay readable, also as an import.

use serde_json::Value;

use super::model::{Kind, Name, TypeId, Types};
use super::parse::invalid;
use super::{deeper, numbers};
use crate::{Budget, SchemaError};

pub(super) fn names_and_defaults(types: &Types) -> Result<(), SchemaError> {
    let mut defaults = Defaults { types, budget: Budget::default() };
    for checked in types.iter() {
        let Some(named) = checked.named.as_ref().filter(|named| !named.is_imported) else { continue };
        named
            .name
            .full()
            .split('.')
            .chain(named.aliases.iter().map(Name::simple))
            .try_for_each(identifier)?;
        match &checked.kind {
            Kind::Enum { symbols, .. } => symbols.iter().try_for_each(|symbol| identifier(symbol))?,
            Kind::Record { fields, .. } => {
                for (name, field) in fields {
                    identifier(name)?;
                    if let Some(default) = &field.default
                        && !defaults.fits(field.type_id, &default.value, 0)?
                    {
                        return Err(invalid("field", name, "has a default that does not match its type"));
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn identifier(name: &str) -> Result<(), SchemaError> {
    if name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|character| character.is_alphanumeric() || character == '_')
    {
        return Ok(());
    }
    Err(invalid("name", name, "must begin with a letter or '_' and contain only letters, digits and '_'"))
}

struct Defaults<'a> {
    types: &'a Types,
    budget: Budget,
}

impl Defaults<'_> {
    /// Looser than encoding the value: Java takes any string for an enum or a fixed type.
    fn fits(&mut self, id: TypeId, value: &Value, depth: usize) -> Result<bool, SchemaError> {
        self.budget.spend(1)?;
        let depth = deeper(depth)?;
        Ok(match (&self.types[id].kind, value) {
            (Kind::Null, Value::Null) | (Kind::Boolean, Value::Bool(_)) => true,
            (Kind::String | Kind::Bytes | Kind::Enum { .. } | Kind::Fixed { .. }, Value::String(_)) => true,
            (Kind::Int, _) => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
            (Kind::Long, _) => value.is_i64(),
            (Kind::Float | Kind::Double, _) => numbers::from_json(value).is_some(),
            (Kind::Array(inner), Value::Array(items)) => all(items, |item| self.fits(*inner, item, depth))?,
            (Kind::Map(inner), Value::Object(members)) => {
                all(members.values(), |item| self.fits(*inner, item, depth))?
            }
            (Kind::Union(branches), _) => {
                !all(branches.values(), |branch| Ok(!self.fits(*branch, value, depth)?))?
            }
            (Kind::Record { fields, .. }, Value::Object(members)) => all(fields, |(name, field)| {
                self.budget.spend_on_bytes(name.len())?;
                let given = members.get(name).or(field.default.as_ref().map(|default| &default.value));
                given.map_or(Ok(false), |given| self.fits(field.type_id, given, depth))
            })?,
            _ => false,
        })
    }
}

fn all<Item>(
    items: impl IntoIterator<Item = Item>,
    mut test: impl FnMut(Item) -> Result<bool, SchemaError>,
) -> Result<bool, SchemaError> {
    for item in items {
        if !test(item)? {
            return Ok(false);
        }
    }
    Ok(true)
}
