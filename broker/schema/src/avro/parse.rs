//! From the texts of a schema and its imports to types.

use indexmap::{IndexMap, IndexSet};

use super::model::{
    Branches, Field, FieldDefault, Fields, Kind, Name, Named, Properties, Type, TypeId, Types,
};
use super::numbers;
use crate::document::{Comments, Document, member_steps};
use crate::error::excerpt;
use crate::{Budget, Import, SchemaError};

/// The bytes of all uses of names, each with its namespace. A namespace is written once and inherited by
/// every name in it, so without this a small text could stand for gigabytes.
pub(super) const MAX_NAME_BYTES: usize = 16 << 20;

/// Never properties of a type, even of one that has no use for them.
const TYPE_ATTRIBUTES: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"];
const FIELD_ATTRIBUTES: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

pub(super) fn parse(text: &str, imports: &[Import], budget: &mut Budget) -> Result<Types, SchemaError> {
    let read = |text: &str| {
        let mut document = Document::parse(text, Comments::Allowed, budget)?;
        document.change_all(numbers::reprint);
        Ok(document)
    };
    let texts = imports.iter().map(|import| &*import.text).chain([text]);
    let documents = texts.map(read).collect::<Result<Vec<_>, SchemaError>>()?;
    let mut parser = Parser {
        types: Types::default(),
        names: IndexMap::new(),
        primitives: IndexMap::new(),
        name_bytes: 0,
        texts_to_come: documents.len(),
        budget,
    };
    for document in &documents {
        parser.texts_to_come -= 1;
        parser.types.root = parser.any_type(document, "")?;
    }
    match parser.names.iter().find(|(_, entry)| entry.definition.is_none()) {
        Some((name, _)) => {
            Err(invalid("type", name.full(), "is unknown: define it or add a reference to it"))
        }
        None => Ok(parser.types),
    }
}

pub(super) fn invalid(what: &str, name: &str, complaint: &str) -> SchemaError {
    SchemaError::Invalid(format!("the {what} '{}' {complaint}", excerpt(name)))
}

fn lacks(document: &Document, needed: &str) -> SchemaError {
    SchemaError::Invalid(format!("expected {needed} in {}", excerpt(&document.to_string())))
}

struct NameEntry<'a> {
    id: TypeId,
    /// The definition, and how many texts were to come after the one that holds it. A name may be used
    /// before it has one.
    definition: Option<(&'a Document, usize)>,
}

struct Parser<'a> {
    types: Types,
    names: IndexMap<Name, NameEntry<'a>>,
    /// Primitives without properties exist once, so that comparing a wide record takes few pairs.
    primitives: IndexMap<&'static str, TypeId>,
    name_bytes: usize,
    texts_to_come: usize,
    budget: &'a mut Budget,
}

impl<'a> Parser<'a> {
    fn any_type(&mut self, document: &'a Document, namespace: &str) -> Result<TypeId, SchemaError> {
        let keyword = match document {
            Document::String(name) => return self.reference(name, namespace),
            Document::Array(branches) => return self.union(branches, namespace),
            _ => document.text_of("type").ok_or_else(|| lacks(document, "a \"type\" that is a string"))?,
        };
        let mut inner =
            |key| self.any_type(document.get(key).ok_or_else(|| lacks(document, key))?, namespace);
        let kind = match (keyword, Kind::primitive(keyword)) {
            (_, Some(primitive)) => primitive,
            ("array", _) => Kind::Array(inner("items")?),
            ("map", _) => Kind::Map(inner("values")?),
            ("record" | "error" | "enum" | "fixed", _) => {
                return self.definition(keyword, document, namespace);
            }
            (name, _) => return self.reference(name, namespace),
        };
        let properties = properties(document, &TYPE_ATTRIBUTES, self.budget)?;
        Ok(self.types.add(Type { kind, named: None, properties }))
    }

    fn name(&mut self, written: &str, namespace: &str) -> Result<Name, SchemaError> {
        self.name_bytes += written.len() + namespace.len();
        if self.name_bytes > MAX_NAME_BYTES {
            return Err(SchemaError::TooComplex(format!(
                "the full names in the schema add up to more than {MAX_NAME_BYTES} bytes: shorten its namespaces"
            )));
        }
        // A name is kept twice if it labels the branch of a union.
        self.budget.spend_on_bytes(2 * (written.len() + namespace.len()))?;
        Ok(Name::new(written, namespace))
    }

    /// The entry of a name. Its type has nothing but the name until the definition is read.
    fn entry(&mut self, name: Name) -> &mut NameEntry<'a> {
        self.names.entry(name).or_insert_with_key(|name| {
            let named = Some(Box::new(Named { name: name.clone(), ..Named::default() }));
            NameEntry {
                id: self.types.add(Type { kind: Kind::Null, named, properties: Vec::new() }),
                definition: None,
            }
        })
    }

    fn reference(&mut self, written: &str, namespace: &str) -> Result<TypeId, SchemaError> {
        if let Some(kind) = Kind::primitive(written) {
            let entry = self.primitives.entry(kind.keyword());
            return Ok(
                *entry.or_insert_with(|| self.types.add(Type { kind, named: None, properties: Vec::new() }))
            );
        }
        let name = self.name(written, namespace)?;
        let defined =
            |name: &Name| self.names.get(name).and_then(|entry| entry.definition.and(Some(entry.id)));
        let known = defined(&name).or_else(|| defined(&Name::new(written, "")));
        Ok(known.unwrap_or_else(|| self.entry(name).id))
    }

    fn union(&mut self, documents: &'a [Document], namespace: &str) -> Result<TypeId, SchemaError> {
        let mut branches = Branches::with_capacity(documents.len());
        for document in documents {
            if document.as_array().is_some() {
                return Err(SchemaError::Invalid(
                    "a union cannot be a branch of a union: merge the two".into(),
                ));
            }
            let id = self.any_type(document, namespace)?;
            let label = self.types[id].label();
            if branches.insert(label.to_owned(), id).is_some() {
                return Err(invalid("type", label, "appears twice in a union"));
            }
        }
        Ok(self.types.add(Type { kind: Kind::Union(branches), named: None, properties: Vec::new() }))
    }

    fn definition(
        &mut self,
        keyword: &str,
        document: &'a Document,
        namespace: &str,
    ) -> Result<TypeId, SchemaError> {
        let named = self.named(document, namespace)?;
        let has_fields =
            document.get("fields").and_then(Document::as_array).is_some_and(|all| !all.is_empty());
        let this_text = self.texts_to_come;
        let entry = self.entry(named.name.clone());
        let id = entry.id;
        match entry.definition {
            None => entry.definition = Some((document, this_text)),
            // Generated schemas each carry their own copy of a type that they share. Within one
            // text, Java allows that only for types without fields.
            Some((earlier, text))
                if (text != this_text || !has_fields) && define_the_same(earlier, document) =>
            {
                return Ok(id);
            }
            Some(_) => {
                return Err(invalid("type", named.name.full(), "is defined twice: refer to it by its name"));
            }
        }
        let mut properties = properties(document, &TYPE_ATTRIBUTES, self.budget)?;
        let kind = match keyword {
            "fixed" => fixed(document)?,
            "enum" => {
                properties.retain(|(key, _)| key != "default");
                enumeration(document)?
            }
            _ => Kind::Record {
                fields: self.fields(document, named.name.namespace())?,
                is_error: keyword == "error",
            },
        };
        self.types[id] = Type { kind, named: Some(named), properties };
        Ok(id)
    }

    fn named(&mut self, document: &Document, namespace: &str) -> Result<Box<Named>, SchemaError> {
        let written = document.text_of("name").ok_or_else(|| lacks(document, "a \"name\""))?;
        let name = self.name(written, document.text_of("namespace").unwrap_or(namespace))?;
        if Kind::primitive(name.full()).is_some() {
            return Err(invalid("name", written, "belongs to a primitive type: choose another"));
        }
        let namespace = name.namespace();
        Ok(Box::new(Named {
            aliases: aliases(document)?
                .into_iter()
                .map(|alias| self.name(alias, namespace))
                .collect::<Result<_, _>>()?,
            name,
            doc: document.text_of("doc").map(str::to_owned),
            is_imported: self.texts_to_come > 0,
        }))
    }

    fn fields(&mut self, record: &'a Document, namespace: &str) -> Result<Fields, SchemaError> {
        let documents = record
            .get("fields")
            .and_then(Document::as_array)
            .ok_or_else(|| lacks(record, "a list of \"fields\""))?;
        let mut fields = Fields::new();
        for document in documents {
            let name = document.text_of("name").ok_or_else(|| lacks(document, "a \"name\""))?;
            let type_id =
                self.any_type(document.get("type").ok_or_else(|| lacks(document, "a \"type\""))?, namespace)?;
            let field = Field {
                type_id,
                doc: document.text_of("doc").map(str::to_owned),
                default: document
                    .get("default")
                    .map(|given| field_default(given, &self.types[type_id].kind, self.budget).map(Box::new))
                    .transpose()?,
                order: order(document)?,
                aliases: aliases(document)?.into_iter().map(str::to_owned).collect(),
                properties: properties(document, &FIELD_ATTRIBUTES, self.budget)?,
            };
            if fields.insert(name.to_owned(), field).is_some() {
                return Err(invalid("field", name, "appears twice in a record"));
            }
        }
        fields.shrink_to_fit();
        Ok(fields)
    }
}

/// Compares two definitions of one name, in time that is linear in the later one.
fn define_the_same(earlier: &Document, later: &Document) -> bool {
    const IGNORED: [&str; 5] = ["name", "namespace", "doc", "aliases", "default"];
    let (Some(earlier), Some(later)) = (earlier.as_object(), later.as_object()) else { return false };
    let [earlier_count, later_count] = [earlier, later]
        .map(|members| members.len() - IGNORED.iter().filter(|key| members.contains_key(**key)).count());
    earlier_count == later_count
        && later.iter().all(|(key, value)| IGNORED.contains(&key.as_str()) || earlier.get(key) == Some(value))
}

fn properties(
    document: &Document,
    attributes: &[&str],
    budget: &mut Budget,
) -> Result<Properties, SchemaError> {
    let members = document.as_object().into_iter().flatten();
    members
        .filter(|(key, _)| !attributes.contains(&key.as_str()))
        .map(|(key, value)| {
            budget.spend(member_steps(key) + value.steps())?;
            Ok((key.clone(), value.clone()))
        })
        .collect()
}

fn aliases(document: &Document) -> Result<IndexSet<&str>, SchemaError> {
    let aliases = document.get("aliases").map_or(Some(Vec::new()), Document::as_strings);
    aliases.map(IndexSet::from_iter).ok_or_else(|| lacks(document, "\"aliases\" to be a list of strings"))
}

fn order(field: &Document) -> Result<Option<&'static str>, SchemaError> {
    let Some(given) = field.get("order") else { return Ok(None) };
    match given.as_str().map(str::to_ascii_lowercase).as_deref() {
        Some("ascending") => Ok(None),
        Some("descending") => Ok(Some("descending")),
        Some("ignore") => Ok(Some("ignore")),
        _ => Err(lacks(field, "an \"order\" of ascending, descending or ignore")),
    }
}

fn field_default(given: &Document, kind: &Kind, budget: &mut Budget) -> Result<FieldDefault, SchemaError> {
    // It is kept twice: as a value and as it is printed.
    budget.spend(2 * given.steps())?;
    let quoted_number = match (kind, given) {
        (Kind::Float | Kind::Double, Document::String(text)) => text.trim().parse::<f64>().ok(),
        _ => None,
    };
    let printed = quoted_number.map_or_else(|| given.clone(), numbers::fraction);
    Ok(FieldDefault { value: printed.to_value(), printed })
}

fn fixed(document: &Document) -> Result<Kind, SchemaError> {
    let size = document.get("size").and_then(|size| i32::try_from(size.as_number()?.as_i64()?).ok());
    let size_bytes = size.and_then(|size| usize::try_from(size).ok());
    Ok(Kind::Fixed { size_bytes: size_bytes.ok_or_else(|| lacks(document, "a \"size\" in bytes"))? })
}

fn enumeration(document: &Document) -> Result<Kind, SchemaError> {
    let given = document.get("symbols").and_then(Document::as_strings);
    let mut symbols = IndexSet::new();
    for symbol in given.ok_or_else(|| lacks(document, "a list of \"symbols\""))? {
        if !symbols.insert(symbol.to_owned()) {
            return Err(invalid("symbol", symbol, "appears twice in an enum"));
        }
    }
    match document.text_of("default") {
        Some(default) if !symbols.contains(default) => {
            Err(invalid("default", default, "is not a symbol of its enum"))
        }
        default => Ok(Kind::Enum { symbols, default: default.map(str::to_owned) }),
    }
}
