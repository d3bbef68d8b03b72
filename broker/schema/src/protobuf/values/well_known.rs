//! The messages of `google.protobuf` that have a short form in JSON.
//!
//! A schema can declare something else under these names, so nothing here relies on their fields.

use std::borrow::Cow;

use serde_json::{Map, Value};

use super::time;
use crate::protobuf::symbols::{ROOT, Symbol, SymbolId, SymbolKind, Symbols, ValueType};
use crate::protobuf::syntax::camel_case;
use crate::{Budget, SchemaError};

/// Where an `Any` names the type of its content.
pub(super) const TYPE_KEY: &str = "@type";

type Fields<'a> = Vec<(&'static str, Cow<'a, Value>)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WellKnown {
    /// Content of a type that the schema does not know stands in base64 under `value`.
    Any,
    Timestamp,
    Duration,
    FieldMask,
    /// Any JSON value.
    Value,
    /// A message that is written as its only field, which has this name.
    Wrapper(&'static str),
}

impl WellKnown {
    pub(super) fn of(message: &Symbol) -> Option<Self> {
        Some(match message.path.strip_prefix(".google.protobuf.")? {
            "Any" => Self::Any,
            "Timestamp" => Self::Timestamp,
            "Duration" => Self::Duration,
            "FieldMask" => Self::FieldMask,
            "Value" => Self::Value,
            "Struct" => Self::Wrapper("fields"),
            "ListValue" => Self::Wrapper("values"),
            "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value" | "UInt32Value"
            | "BoolValue" | "StringValue" | "BytesValue" => Self::Wrapper("value"),
            _ => return None,
        })
    }

    /// The short form of a message with these fields. Of `Any` only the empty one comes here.
    pub(super) fn abbreviate(self, fields: Map<String, Value>) -> Option<Value> {
        let time = || Some((fields.get("seconds")?.as_str()?.parse().ok()?, fields.get("nanos")?.as_i64()?));
        Some(match self {
            Self::Any => Map::new().into(),
            Self::Timestamp => time::format_timestamp(time()?)?.into(),
            Self::Duration => time::format_duration(time()?)?.into(),
            Self::FieldMask => {
                let paths = fields.get("paths")?.as_array()?.iter().filter_map(Value::as_str);
                paths.map(camel_case).collect::<Vec<_>>().join(",").into()
            }
            Self::Value | Self::Wrapper(_) => fields.into_values().next().unwrap_or_default(),
        })
    }

    /// The fields that a short form stands for, if it is one.
    pub(super) fn spell_out<'a>(
        self,
        value: &'a Value,
        budget: &mut Budget,
    ) -> Result<Option<Fields<'a>>, SchemaError> {
        let as_field = |name| Some(vec![(name, Cow::Borrowed(value))]);
        let as_time = |(seconds, nanos): time::SecondsAndNanos| {
            vec![("seconds", Cow::Owned(seconds.into())), ("nanos", Cow::Owned(nanos.into()))]
        };
        Ok(match (self, value) {
            (Self::Timestamp, Value::String(text)) => time::parse_timestamp(text).map(as_time),
            (Self::Duration, Value::String(text)) => time::parse_duration(text).map(as_time),
            (Self::FieldMask, Value::String(text)) => {
                let paths = text.split(',').filter(|path| !path.is_empty());
                budget.spend_on_bytes(paths.clone().count() * 2 * size_of::<Value>())?;
                Some(vec![("paths", Cow::Owned(paths.map(snake_case).collect()))])
            }
            (Self::Value, Value::Null) => as_field("null_value"),
            (Self::Value, Value::Bool(_)) => as_field("bool_value"),
            (Self::Value, Value::Number(_)) => as_field("number_value"),
            (Self::Value, Value::String(_)) => as_field("string_value"),
            (Self::Value, Value::Array(_)) => as_field("list_value"),
            (Self::Value, Value::Object(_)) => as_field("struct_value"),
            (Self::Wrapper(name), _) if !value.is_null() => as_field(name),
            _ => None,
        })
    }
}

/// Whether `null` is a value of this type. For all others it means that the field is absent.
pub(super) fn takes_null(symbols: &Symbols, value_type: ValueType) -> bool {
    matches!(symbols.type_name(value_type), ".google.protobuf.Value" | ".google.protobuf.NullValue")
}

pub(super) fn message_of_url(symbols: &Symbols, url: &str) -> Option<SymbolId> {
    symbols.descend(ROOT, url.rsplit('/').next()?).filter(|&id| symbols[id].kind == SymbolKind::Message)
}

fn snake_case(name: &str) -> String {
    let letters = name
        .chars()
        .flat_map(|letter| [letter.is_ascii_uppercase().then_some('_'), Some(letter.to_ascii_lowercase())]);
    letters.flatten().collect()
}
