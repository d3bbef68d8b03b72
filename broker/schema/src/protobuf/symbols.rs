//! All that a file and its imports declare, as a tree of names with the types of fields resolved.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

use super::limits::check_name_length;
use super::scalar::{Scalar, in_decimal};
use super::syntax::Label;
use super::wire::WireType;
use crate::SchemaError;

/// Valid in the [`Symbols`] that gave it out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SymbolId(usize);

/// The package without a name, which holds all others.
pub(super) const ROOT: SymbolId = SymbolId(0);

#[derive(Debug)]
pub(super) struct Symbols(Vec<Symbol>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SymbolKind {
    #[default]
    Package,
    Message,
    /// The message of a key and a value that a map is a list of.
    MapEntry,
    Enum,
    Extension {
        is_repeated: bool,
    },
    Service,
}

#[derive(Debug, Default)]
pub(super) struct Symbol {
    pub kind: SymbolKind,
    /// With a dot before each part: `.shop.Order`.
    pub path: String,
    pub parent: SymbolId,
    /// Whether it is in a file that the schema only imports indirectly, and so may not use.
    pub is_hidden: bool,
    pub children: BTreeMap<String, SymbolId>,
    /// Of a message: its fields in the order of [`super::syntax::Message::own_fields`], and its extensions.
    pub members: Vec<Member>,
    pub member_positions: BTreeMap<i32, usize>,
    pub oneofs: Vec<String>,
    pub required_count: usize,
    /// The last number of each range for extensions, by its first.
    pub extension_ranges: BTreeMap<i32, i32>,
    /// Of members by their names and JSON names; of an enum's constants by their names.
    pub numbers: BTreeMap<String, i32>,
    pub constants: BTreeMap<i32, String>,
}

/// A field or an extension of a message.
#[derive(Debug)]
pub(super) struct Member {
    /// An extension is called `[its.full.name]`, as in JSON and in the values of options.
    pub name: String,
    pub json_name: String,
    pub number: i32,
    pub label: Option<Label>,
    pub value_type: ValueType,
    pub oneof: Option<usize>,
    pub is_packed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueType {
    Scalar(Scalar),
    Enum(SymbolId),
    Message(SymbolId),
    Group(SymbolId),
}

impl Index<SymbolId> for Symbols {
    type Output = Symbol;

    fn index(&self, id: SymbolId) -> &Symbol {
        &self.0[id.0]
    }
}

impl IndexMut<SymbolId> for Symbols {
    fn index_mut(&mut self, id: SymbolId) -> &mut Symbol {
        &mut self.0[id.0]
    }
}

impl Default for Symbols {
    fn default() -> Self {
        Self(vec![Symbol::default()])
    }
}

impl Symbols {
    /// Only a package can be declared more than once.
    pub(super) fn declare(
        &mut self,
        parent: SymbolId,
        name: &str,
        kind: SymbolKind,
    ) -> Result<SymbolId, SchemaError> {
        let path = format!("{}.{name}", self[parent].path);
        check_name_length(path.len())?;
        match self.child(parent, name) {
            Some(id) if kind == SymbolKind::Package && self[id].kind == kind => Ok(id),
            Some(id) => Err(SchemaError::Invalid(format!("{} is declared twice", self[id].full_name()))),
            None => {
                let id = SymbolId(self.0.len());
                self.0.push(Symbol { kind, path, parent, ..Symbol::default() });
                self[parent].children.insert(name.into(), id);
                Ok(id)
            }
        }
    }

    pub(super) fn child(&self, parent: SymbolId, name: &str) -> Option<SymbolId> {
        self[parent].children.get(name).copied()
    }

    /// The scope within a message of the linked file.
    pub(super) fn enter(&self, parent: SymbolId, name: &str) -> SymbolId {
        self.child(parent, name).unwrap_or(parent)
    }

    pub(super) fn descend(&self, from: SymbolId, dotted_name: &str) -> Option<SymbolId> {
        dotted_name.split('.').try_fold(from, |parent, name| self.child(parent, name))
    }

    /// `scope` and all around it, from the inside out.
    pub(super) fn outwards(&self, scope: SymbolId) -> impl Iterator<Item = SymbolId> {
        std::iter::successors(Some(scope), |&id| (id != ROOT).then(|| self[id].parent))
    }

    /// As in `protoc`, the innermost scope that has the first part of a name must have the rest.
    fn resolve(&self, scope: SymbolId, name: &str, is_wanted: fn(SymbolKind) -> bool) -> Option<SymbolId> {
        let named = |name| self.outwards(scope).filter_map(move |scope| self.child(scope, name));
        let found = match name.split_once('.') {
            Some(("", rest)) => self.descend(ROOT, rest),
            Some((first, rest)) => {
                self.descend(named(first).find(|&id| !self[id].kind.is_extension())?, rest)
            }
            None => named(name).find(|&id| is_wanted(self[id].kind)),
        };
        found.filter(|&id| is_wanted(self[id].kind))
    }

    pub(super) fn resolve_extension(&self, scope: SymbolId, name: &str) -> Option<&Symbol> {
        self.resolve(scope, name, SymbolKind::is_extension).map(|id| &self[id])
    }

    pub(super) fn resolve_type(&self, scope: SymbolId, name: &str) -> Option<ValueType> {
        Scalar::from_name(name).map(ValueType::Scalar).or_else(|| {
            let is_type =
                |kind| matches!(kind, SymbolKind::Message | SymbolKind::MapEntry | SymbolKind::Enum);
            let id = self.resolve(scope, name, is_type)?;
            Some(if self[id].kind == SymbolKind::Enum { ValueType::Enum(id) } else { ValueType::Message(id) })
        })
    }

    /// The name that means this type in every scope.
    pub(super) fn type_name(&self, value_type: ValueType) -> &str {
        match value_type {
            ValueType::Scalar(scalar) => scalar.name(),
            ValueType::Enum(id) | ValueType::Message(id) | ValueType::Group(id) => &self[id].path,
        }
    }

    pub(super) fn qualify(&self, scope: SymbolId, type_name: &str) -> String {
        self.resolve_type(scope, type_name).map_or(type_name, |found| self.type_name(found)).into()
    }

    /// The entry, its key and its value, if `member` is a map.
    pub(super) fn map_of(&self, member: &Member) -> Option<(&Symbol, &Member, &Member)> {
        let ValueType::Message(id) = member.value_type else { return None };
        let entry =
            Some(&self[id]).filter(|entry| entry.kind == SymbolKind::MapEntry && member.is_repeated())?;
        Some((entry, entry.member(1)?, entry.member(2)?))
    }

    /// The bits of a number, a boolean or a constant as a `.proto` file spells it.
    pub(super) fn bits_of_word(&self, value_type: ValueType, word: &str) -> Option<u64> {
        match value_type {
            ValueType::Scalar(scalar) => scalar.bits_of(&in_decimal(word)),
            ValueType::Enum(id) => match self[id].numbers.get(word) {
                Some(&number) => Some(i64::from(number).cast_unsigned()),
                None => Scalar::Int32.bits_of(word),
            },
            ValueType::Message(_) | ValueType::Group(_) => None,
        }
    }
}

impl SymbolKind {
    fn is_extension(self) -> bool {
        matches!(self, Self::Extension { .. })
    }
}

impl Symbol {
    pub(super) fn full_name(&self) -> &str {
        self.path.trim_start_matches('.')
    }

    pub(super) fn member(&self, number: i32) -> Option<&Member> {
        self.members.get(*self.member_positions.get(&number)?)
    }

    pub(super) fn member_named(&self, name: &str) -> Option<&Member> {
        self.member(*self.numbers.get(name)?)
    }
}

impl Member {
    pub(super) fn extension_name(&self) -> Option<&str> {
        self.name.strip_prefix('[')?.strip_suffix(']')
    }

    pub(super) fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated)
    }

    pub(super) fn is_required(&self) -> bool {
        self.label == Some(Label::Required)
    }

    pub(super) fn can_be_packed(&self) -> bool {
        self.is_repeated() && !matches!(self.value_type.wire_type(), WireType::Delimited | WireType::Group)
    }

    /// Whether being absent differs from being zero or empty.
    pub(super) fn has_presence(&self) -> bool {
        let is_message = matches!(self.value_type, ValueType::Message(_) | ValueType::Group(_));
        self.extension_name().is_some()
            || (!self.is_repeated() && (is_message || self.label.is_some() || self.oneof.is_some()))
    }
}

impl ValueType {
    pub(super) fn wire_type(self) -> WireType {
        match self {
            Self::Scalar(scalar) => scalar.wire_type(),
            Self::Enum(_) => WireType::Varint,
            Self::Message(_) => WireType::Delimited,
            Self::Group(_) => WireType::Group,
        }
    }
}
