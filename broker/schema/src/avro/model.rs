//! The types of a parsed schema. They stand in one list and refer to each other by position, so that
//! cycles need no shared ownership and dropping a long chain needs no recursion.

use std::ops::{Index, IndexMut};

use indexmap::{IndexMap, IndexSet};
use serde_json::Value;

use crate::document::Document;

/// A position that [`Types::add`] gave out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct TypeId(usize);

/// The types of a schema and of its imports.
#[derive(Debug, Default)]
pub(super) struct Types {
    all: Vec<Type>,
    pub(super) root: TypeId,
}

impl Types {
    pub(super) fn add(&mut self, added: Type) -> TypeId {
        self.all.push(added);
        TypeId(self.all.len() - 1)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Type> {
        self.all.iter()
    }
}

impl Index<TypeId> for Types {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.all[id.0]
    }
}

impl IndexMut<TypeId> for Types {
    fn index_mut(&mut self, id: TypeId) -> &mut Type {
        &mut self.all[id.0]
    }
}

/// Attributes that Avro keeps without reading them, in the order given. Logical types are among them.
pub(super) type Properties = Vec<(String, Document)>;

#[derive(Debug)]
pub(super) struct Type {
    pub(super) kind: Kind,
    /// Set for records, enums and fixed types.
    pub(super) named: Option<Box<Named>>,
    pub(super) properties: Properties,
}

impl Type {
    /// What tells it from the other branches of a union.
    pub(super) fn label(&self) -> &str {
        self.named.as_ref().map_or(self.kind.keyword(), |named| named.name.full())
    }
}

#[derive(Debug)]
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Branches),
    Record { fields: Fields, is_error: bool },
    Enum { symbols: IndexSet<String>, default: Option<String> },
    Fixed { size_bytes: usize },
}

/// The branches of a union by [`Type::label`].
pub(super) type Branches = IndexMap<String, TypeId>;
pub(super) type Fields = IndexMap<String, Field>;

impl Kind {
    pub(super) fn primitive(keyword: &str) -> Option<Self> {
        [
            Self::Null,
            Self::Boolean,
            Self::Int,
            Self::Long,
            Self::Float,
            Self::Double,
            Self::Bytes,
            Self::String,
        ]
        .into_iter()
        .find(|kind| kind.keyword() == keyword)
    }

    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record { .. } => "record",
            Self::Enum { .. } => "enum",
            Self::Fixed { .. } => "fixed",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Named {
    pub(super) name: Name,
    pub(super) doc: Option<String>,
    pub(super) aliases: IndexSet<Name>,
    pub(super) is_imported: bool,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) type_id: TypeId,
    pub(super) doc: Option<String>,
    pub(super) default: Option<Box<FieldDefault>>,
    /// `None` is ascending.
    pub(super) order: Option<&'static str>,
    pub(super) aliases: Vec<String>,
    pub(super) properties: Properties,
}

#[derive(Debug)]
pub(super) struct FieldDefault {
    pub(super) printed: Document,
    pub(super) value: Value,
}

/// A name with its namespace, if it has one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Name(String);

impl Name {
    /// What `written` means inside `namespace`. A name with a dot brings its own namespace.
    pub(super) fn new(written: &str, namespace: &str) -> Self {
        let (namespace, simple) = written.rsplit_once('.').unwrap_or((namespace, written));
        Self(if namespace.is_empty() { simple.to_owned() } else { format!("{namespace}.{simple}") })
    }

    pub(super) fn full(&self) -> &str {
        &self.0
    }

    pub(super) fn simple(&self) -> &str {
        self.0.rsplit_once('.').map_or(&self.0, |(_, simple)| simple)
    }

    pub(super) fn namespace(&self) -> &str {
        self.0.rsplit_once('.').map_or("", |(namespace, _)| namespace)
    }

    /// The shortest way to write it inside `namespace` that cannot be taken for a keyword.
    pub(super) fn written_in(&self, namespace: &str) -> &str {
        let simple = self.simple();
        let is_keyword = Kind::primitive(simple).is_some()
            || ["record", "enum", "fixed", "array", "map", "union"].contains(&simple);
        if self.namespace() == namespace && !is_keyword { simple } else { self.full() }
    }
}
