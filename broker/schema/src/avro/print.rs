//! Prints a schema byte for byte as Java's Avro does: producers look their schema up by that text.

use std::collections::HashSet;

use super::model::{Field, Kind, Named, Properties, Type, TypeId, Types};
use super::numbers;
use crate::SchemaError;
use crate::document::{Document, MAX_DEPTH, Members, java_order, too_deep};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Imported types appear by name.
    Canonical,
    /// The same layout, with properties and aliases sorted and defaults written in one way.
    Normalized,
    /// Imported types are defined where they are first used.
    Resolved,
}

pub(super) fn print(types: &Types, style: Style) -> Result<String, SchemaError> {
    let document = Printer { types, style, defined: HashSet::new() }.any_type(types.root, "", 0)?;
    if document.depth() > MAX_DEPTH { Err(too_deep()) } else { Ok(document.to_string()) }
}

#[derive(Default)]
struct Object(Box<Members>);

impl Object {
    fn put(&mut self, key: &str, value: impl Into<Document>) {
        self.0.insert(key.to_owned(), value.into());
    }

    fn put_some(&mut self, key: &str, value: Option<impl Into<Document>>) {
        if let Some(value) = value {
            self.put(key, value);
        }
    }

    fn put_aliases<'a>(&mut self, aliases: impl Iterator<Item = &'a str>) {
        let aliases: Vec<_> = aliases.map(Document::from).collect();
        self.put_some("aliases", (!aliases.is_empty()).then_some(Document::Array(aliases)));
    }
}

struct Printer<'a> {
    types: &'a Types,
    style: Style,
    defined: HashSet<TypeId>,
}

impl Printer<'_> {
    /// `depth` counts the arrays and objects around the type.
    fn any_type(&mut self, id: TypeId, namespace: &str, depth: usize) -> Result<Document, SchemaError> {
        if depth > MAX_DEPTH {
            return Err(too_deep());
        }
        let printed = &self.types[id];
        if let Some(named) = &printed.named {
            if (named.is_imported && self.style != Style::Resolved) || !self.defined.insert(id) {
                return Ok(named.name.written_in(namespace).into());
            }
            return self.definition(printed, named, namespace, depth);
        }
        let mut inner = |id: &TypeId| self.any_type(*id, namespace, depth + 1);
        let mut object = Object::default();
        object.put("type", printed.kind.keyword());
        match &printed.kind {
            Kind::Union(branches) => {
                return branches.values().map(inner).collect::<Result<_, _>>().map(Document::Array);
            }
            Kind::Array(items) => object.put("items", inner(items)?),
            Kind::Map(values) => object.put("values", inner(values)?),
            primitive if printed.properties.is_empty() => return Ok(primitive.keyword().into()),
            _ => {}
        }
        self.put_properties(&printed.properties, logical_type_keys(printed), &mut object);
        Ok(Document::Object(object.0))
    }

    fn definition(
        &mut self,
        printed: &Type,
        named: &Named,
        enclosing: &str,
        depth: usize,
    ) -> Result<Document, SchemaError> {
        let is_normalized = self.style == Style::Normalized;
        let is_error = matches!(printed.kind, Kind::Record { is_error: true, .. });
        let namespace = named.name.namespace();
        let mut object = Object::default();
        object.put("type", if is_error && !is_normalized { "error" } else { printed.kind.keyword() });
        object.put("name", named.name.simple());
        object.put_some("namespace", (namespace != enclosing).then_some(namespace));
        object.put_some("doc", named.doc.as_deref().filter(|doc| !(is_normalized && doc.is_empty())));
        match &printed.kind {
            Kind::Record { fields, .. } => {
                let fields = fields.iter().map(|(name, field)| self.field(name, field, namespace, depth + 2));
                object.put("fields", Document::Array(fields.collect::<Result<_, _>>()?));
            }
            Kind::Enum { symbols, default } => {
                object
                    .put("symbols", Document::Array(symbols.iter().cloned().map(Document::String).collect()));
                object.put_some("default", default.as_deref());
            }
            Kind::Fixed { size_bytes } => object.put("size", Document::Number(size_bytes.to_string())),
            _ => {}
        }
        self.put_properties(&printed.properties, logical_type_keys(printed), &mut object);
        let aliases = self.in_order(&named.aliases, |alias| alias.full());
        object.put_aliases(aliases.into_iter().map(|alias| alias.written_in(namespace)));
        Ok(Document::Object(object.0))
    }

    fn field(
        &mut self,
        name: &str,
        field: &Field,
        namespace: &str,
        depth: usize,
    ) -> Result<Document, SchemaError> {
        let mut object = Object::default();
        object.put("name", name);
        object.put("type", self.any_type(field.type_id, namespace, depth + 1)?);
        object.put_some("doc", field.doc.as_deref());
        if let Some(default) = &field.default {
            let mut default = default.printed.clone();
            if self.style == Style::Normalized {
                self.normalize_fractions(field.type_id, &mut default);
                default = default.sorted();
            }
            object.put("default", default);
        }
        object.put_some("order", field.order);
        object.put_aliases(self.in_order(&field.aliases, String::as_str).into_iter().map(String::as_str));
        self.put_properties(&field.properties, &[], &mut object);
        Ok(Document::Object(object.0))
    }

    /// Makes `1` and `1.0` the same default of a float or a double.
    fn normalize_fractions(&self, id: TypeId, default: &mut Document) {
        match (&self.types[id].kind, &mut *default) {
            (Kind::Float | Kind::Double, Document::Number(text)) => {
                if let Ok(number) = text.parse::<f64>() {
                    *default = numbers::fraction(number);
                }
            }
            (Kind::Union(branches), _) => {
                if let Some((_, first)) = branches.first() {
                    self.normalize_fractions(*first, default);
                }
            }
            (Kind::Array(inner), Document::Array(items)) => {
                for item in items {
                    self.normalize_fractions(*inner, item);
                }
            }
            (Kind::Map(inner), Document::Object(members)) => {
                members.values_mut().for_each(|value| self.normalize_fractions(*inner, value));
            }
            (Kind::Record { fields, .. }, Document::Object(members)) => {
                for (field, value) in
                    members.iter_mut().filter_map(|(name, value)| Some((fields.get(name)?, value)))
                {
                    self.normalize_fractions(field.type_id, value);
                }
            }
            _ => {}
        }
    }

    fn in_order<'a, Item>(
        &self,
        items: impl IntoIterator<Item = &'a Item>,
        key: fn(&Item) -> &str,
    ) -> Vec<&'a Item> {
        let mut items: Vec<_> = items.into_iter().collect();
        if self.style == Style::Normalized {
            items.sort_by(|left, right| java_order(key(left), key(right)));
        }
        items
    }

    /// In the normal form the properties named by `leading` come before the others.
    fn put_properties(&self, properties: &Properties, leading: &[&str], object: &mut Object) {
        if self.style != Style::Normalized {
            return object.0.extend(properties.iter().cloned());
        }
        let mut properties = self.in_order(properties, |(key, _)| key);
        properties.sort_by_key(|(key, _)| !leading.contains(&key.as_str()));
        object.0.extend(properties.into_iter().map(|(key, value)| (key.clone(), value.clone().sorted())));
    }
}

/// The properties that make up the type's logical type, if it has one that Avro knows.
fn logical_type_keys(annotated: &Type) -> &'static [&'static str] {
    let property = |name| annotated.properties.iter().find(|(key, _)| key == name).map(|(_, value)| value);
    let count = |name| property(name).and_then(|value| value.as_number()?.as_u64()).unwrap_or(0);
    match (property("logicalType").and_then(Document::as_str).unwrap_or_default(), &annotated.kind) {
        ("decimal", Kind::Bytes | Kind::Fixed { .. }) if count("precision") >= count("scale").max(1) => {
            if count("scale") == 0 {
                &["logicalType", "precision"]
            } else {
                &["logicalType", "precision", "scale"]
            }
        }
        ("big-decimal", Kind::Bytes)
        | ("uuid", Kind::String | Kind::Fixed { size_bytes: 16 })
        | ("duration", Kind::Fixed { size_bytes: 12 })
        | ("date" | "time-millis", Kind::Int)
        | (
            "time-micros"
            | "timestamp-millis"
            | "timestamp-micros"
            | "timestamp-nanos"
            | "local-timestamp-millis"
            | "local-timestamp-micros"
            | "local-timestamp-nanos",
            Kind::Long,
        ) => &["logicalType"],
        _ => &[],
    }
}
