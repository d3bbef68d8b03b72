//! Enters the declarations of a file into [`Symbols`] and checks them.
//!
//! Confluent's registry takes what Java's runtime can load, which is more than `protoc` compiles: a field
//! may use a reserved number, an enum need not begin with zero, and an option need not be declared.

use std::collections::BTreeSet;

use super::limits::{ElementCount, check_name_length};
use super::scalar::Scalar;
use super::symbols::{Member, ROOT, SymbolId, SymbolKind, Symbols, ValueType};
use super::syntax::{
    Claim, Enum, Field, File, Label, Literal, Message, Shape, standard_flag, standard_option,
};
use crate::SchemaError;

pub(super) struct Linked {
    pub package: SymbolId,
    /// The first fault that does not keep records from being read. Only new schemas are refused for it.
    pub flaw: Option<String>,
}

/// Links `file`, whose imports are in `symbols` already.
pub(super) fn link(
    file: &File,
    is_hidden: bool,
    symbols: &mut Symbols,
    count: &mut ElementCount,
) -> Result<Linked, SchemaError> {
    let mut package = ROOT;
    for (depth, name) in file.package.split_terminator('.').enumerate() {
        count.admit(depth)?;
        package = symbols.declare(package, name, SymbolKind::Package)?;
    }
    let mut linker = Linker { symbols, count, is_proto3: file.is_proto3(), is_hidden, flaw: None };
    linker.declare_within(package, &file.top)?;
    linker.resolve_within(package, &file.top)?;
    for service in &file.services {
        let id = linker.symbols.declare(package, &service.name, SymbolKind::Service)?;
        linker.check_unique(id, service.methods.iter().map(|method| &method.name))?;
        for payload in service.methods.iter().flat_map(|method| [&method.request, &method.response]) {
            linker.resolve_message(package, &payload.type_name)?;
        }
    }
    Ok(Linked { package, flaw: linker.flaw })
}

struct Linker<'a> {
    symbols: &'a mut Symbols,
    count: &'a mut ElementCount,
    is_proto3: bool,
    is_hidden: bool,
    flaw: Option<String>,
}

impl Linker<'_> {
    fn note_flaw(&mut self, name: &str, fault: &str) {
        self.flaw.get_or_insert_with(|| format!("{name} {fault}"));
    }

    fn check_unique<'n>(
        &self,
        scope: SymbolId,
        mut names: impl Iterator<Item = &'n String>,
    ) -> Result<(), SchemaError> {
        let (mut seen, scope) = (BTreeSet::new(), &self.symbols[scope]);
        match names.find(|&name| !seen.insert(name) || scope.children.contains_key(name)) {
            Some(name) => {
                Err(SchemaError::Invalid(format!("{}.{name} is declared twice", scope.full_name())))
            }
            None => Ok(()),
        }
    }

    fn declare_within(&mut self, scope: SymbolId, parent: &Message) -> Result<(), SchemaError> {
        parent.visit_nested(|message| {
            let kind = if is_map_entry(message) { SymbolKind::MapEntry } else { SymbolKind::Message };
            let id = self.symbols.declare(scope, &message.name, kind)?;
            self.count.admit_name(&self.symbols[id].path)?;
            let symbol = &mut self.symbols[id];
            symbol.is_hidden = self.is_hidden;
            symbol.oneofs = message.oneofs.iter().map(|oneof| oneof.name.clone()).collect();
            for claim in message.extension_ranges.iter().flat_map(|statement| &statement.claims) {
                if let Claim::Numbers { first, last } = *claim {
                    symbol.extension_ranges.insert(first, last.unwrap_or(first));
                }
            }
            self.declare_within(id, message)
        })?;
        parent.enums.iter().try_for_each(|enumeration| self.declare_enum(scope, enumeration))
    }

    fn declare_enum(&mut self, scope: SymbolId, enumeration: &Enum) -> Result<(), SchemaError> {
        let id = self.symbols.declare(scope, &enumeration.name, SymbolKind::Enum)?;
        self.check_unique(id, enumeration.constants.iter().map(|constant| &constant.name))?;
        if enumeration.constants.is_empty() {
            self.note_flaw(&enumeration.name, "must have at least one value");
        }
        let symbol = &mut self.symbols[id];
        symbol.is_hidden = self.is_hidden;
        for constant in &enumeration.constants {
            symbol.numbers.insert(constant.name.clone(), constant.number);
            symbol.constants.entry(constant.number).or_insert_with(|| constant.name.clone());
        }
        Ok(())
    }

    fn resolve_within(&mut self, scope: SymbolId, message: &Message) -> Result<(), SchemaError> {
        let names = message.own_fields().map(|(field, _)| &field.name);
        self.check_unique(scope, names.chain(message.oneofs.iter().map(|oneof| &oneof.name)))?;
        for (field, oneof) in message.own_fields() {
            let member = Member { oneof, ..self.member(scope, field)? };
            if !self.add(scope, member) {
                let (name, number) = (self.symbols[scope].full_name(), field.number);
                return Err(SchemaError::Invalid(format!("{name} has two fields with the number {number}")));
            }
        }
        message
            .visit_nested(|nested| self.resolve_within(self.symbols.enter(scope, &nested.name), nested))?;
        for extend in &message.extends {
            let extended = self.resolve_message(scope, &extend.name)?;
            extend.fields.iter().try_for_each(|field| self.extend(scope, extended, field))?;
        }
        Ok(())
    }

    fn extend(&mut self, scope: SymbolId, extended: SymbolId, field: &Field) -> Result<(), SchemaError> {
        let member = self.member(scope, field)?;
        let kind = SymbolKind::Extension { is_repeated: member.is_repeated() };
        let id = self.symbols.declare(scope, &field.name, kind)?;
        self.count.admit_name(&self.symbols[id].path)?;
        self.count.admit_name(&self.symbols[extended].path)?;
        let range = self.symbols[extended].extension_ranges.range(..=field.number).next_back();
        if range.is_some_and(|(_, &last)| field.number <= last) {
            let name = format!("[{}]", self.symbols[id].full_name());
            // Unrelated files often give their options the same number. The first one keeps it.
            self.add(extended, Member { json_name: name.clone(), name, ..member });
        } else {
            self.note_flaw(
                &field.name,
                "has a number that the extended message does not allow for extensions",
            );
        }
        Ok(())
    }

    /// Adds `member` unless its number is taken.
    fn add(&mut self, message: SymbolId, member: Member) -> bool {
        let message = &mut self.symbols[message];
        if message.member(member.number).is_some() {
            return false;
        }
        message.member_positions.insert(member.number, message.members.len());
        message.numbers.insert(member.json_name.clone(), member.number);
        message.numbers.entry(member.name.clone()).or_insert(member.number);
        message.required_count += usize::from(member.is_required());
        message.members.push(member);
        true
    }

    fn member(&mut self, scope: SymbolId, field: &Field) -> Result<Member, SchemaError> {
        let (label, value_type) = match (&field.shape, self.resolve(scope, &field.type_name())?) {
            (Shape::Group(_), ValueType::Message(id)) => (field.label, ValueType::Group(id)),
            (Shape::Map { .. }, entry) => (Some(Label::Repeated), entry),
            (_, value_type) => (field.label, value_type),
        };
        let (name, json_name, number) = (field.name.clone(), field.json_name(), field.number);
        check_name_length(json_name.len())?;
        let member = Member { name, json_name, number, label, value_type, oneof: None, is_packed: false };
        let packed = standard_flag(&field.options, "packed");
        if packed == Some(true) && !member.can_be_packed() {
            self.note_flaw(&field.name, "cannot be packed: only repeated numbers can");
        }
        let default_fits = |default: &Literal| match default {
            _ if member.is_repeated() => false,
            Literal::Quoted(_) => matches!(value_type, ValueType::Scalar(Scalar::String | Scalar::Bytes)),
            Literal::Word(word) => self.symbols.bits_of_word(value_type, word).is_some(),
            Literal::Message(_) | Literal::List(_) => false,
        };
        if !standard_option(&field.options, "default").is_none_or(default_fits) {
            self.note_flaw(&field.name, "has a default that does not match its type");
        }
        Ok(Member { is_packed: member.can_be_packed() && packed.unwrap_or(self.is_proto3), ..member })
    }

    fn resolve(&mut self, scope: SymbolId, name: &str) -> Result<ValueType, SchemaError> {
        let found = self.symbols.resolve_type(scope, name).ok_or_else(|| {
            SchemaError::Invalid(format!(
                "the type {name} is unknown: declare it, or import its file and add a reference"
            ))
        })?;
        self.count.admit_name(self.symbols.type_name(found))?;
        if matches!(found, ValueType::Enum(id) | ValueType::Message(id) if self.symbols[id].is_hidden) {
            self.note_flaw(name, "is in a file that this one does not import: add the import");
        }
        Ok(found)
    }

    fn resolve_message(&mut self, scope: SymbolId, name: &str) -> Result<SymbolId, SchemaError> {
        match self.resolve(scope, name)? {
            ValueType::Message(id) => Ok(id),
            _ => Err(SchemaError::Invalid(format!("{name} is not a message"))),
        }
    }
}

/// Older serialisers spell the entries of maps out, so anybody can claim that a message is one.
fn is_map_entry(message: &Message) -> bool {
    let [key, value] = message.fields.as_slice() else { return false };
    let is_single =
        |field: &Field| field.label != Some(Label::Repeated) && matches!(field.shape, Shape::Named(_));
    standard_flag(&message.options, "map_entry") == Some(true)
        && (key.number, value.number) == (1, 2)
        && is_single(key)
        && is_single(value)
        && Scalar::from_name(&key.type_name()).is_some_and(Scalar::can_be_key)
        && message.messages.len() + message.enums.len() + message.oneofs.len() + message.extends.len() == 0
}
