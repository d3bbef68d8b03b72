//! Whether one file reads what another wrote. Messages are matched by name and fields by number.
//!
//! Each problem begins with the name that Confluent's registry has for it, since people search for those.

use std::collections::{BTreeSet, VecDeque};

use super::ProtobufSchema;
use super::limits::MAX_PROBLEMS;
use super::scalar::Scalar;
use super::symbols::{Member, Symbol, SymbolId, SymbolKind, Symbols, ValueType};
use super::syntax::Label;
use crate::{Budget, SchemaError};

/// What it costs to look a field or a message up on the other side and to compare their names.
const STEPS_PER_ELEMENT: usize = 8;

pub(super) fn problems(
    reader: &ProtobufSchema,
    writer: &ProtobufSchema,
    budget: &mut Budget,
) -> Result<Vec<String>, SchemaError> {
    let mut comparison = Comparison {
        reader: &reader.symbols,
        writer: &writer.symbols,
        waiting: VecDeque::new(),
        seen: BTreeSet::new(),
        problems: Vec::new(),
    };
    let (read, written) = (&reader.file, &writer.file);
    if read.package != written.package {
        let what = format_args!(
            "the writer has the package '{}' and the reader '{}'",
            written.package, read.package
        );
        comparison.report("PACKAGE_CHANGED", what);
    }
    budget.spend(STEPS_PER_ELEMENT * (read.top.messages.len() + written.top.messages.len()))?;
    // A message that moved to an imported file of the same package has no message index any more.
    let kept: BTreeSet<_> = read.top.messages.iter().map(|message| &message.name).collect();
    for name in written.top.messages.iter().map(|message| &message.name) {
        let counterpart = reader.symbols.child(reader.package, name).filter(|_| kept.contains(name));
        comparison.expect_message(counterpart, writer.symbols.enter(writer.package, name));
    }
    while let Some((read, written)) = comparison.waiting.pop_front() {
        let (read, written) = (&reader.symbols[read], &writer.symbols[written]);
        let elements =
            1 + read.members.len() + read.oneofs.len() + written.members.len() + written.children.len();
        budget.spend(STEPS_PER_ELEMENT * elements)?;
        comparison.fields(read, written);
        comparison.oneofs(read, written);
        comparison.nested_messages(read, written);
    }
    Ok(comparison.problems)
}

struct Comparison<'a> {
    reader: &'a Symbols,
    writer: &'a Symbols,
    /// Pairs of the reader's and the writer's message. A queue, since chains of types can be long.
    waiting: VecDeque<(SymbolId, SymbolId)>,
    seen: BTreeSet<(SymbolId, SymbolId)>,
    problems: Vec<String>,
}

impl Comparison<'_> {
    fn report(&mut self, kind: &str, what: std::fmt::Arguments<'_>) {
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(format!("{kind}: {what}"));
        }
    }

    fn report_field(&mut self, kind: &str, message: &Symbol, field: &Member, what: &str) {
        self.report(
            kind,
            format_args!("field {} ({}) of {} {what}", field.number, field.name, message.full_name()),
        );
    }

    fn compare_later(&mut self, read: SymbolId, written: SymbolId) {
        if self.seen.insert((read, written)) {
            self.waiting.push_back((read, written));
        }
    }

    fn expect_message(&mut self, read: Option<SymbolId>, written: SymbolId) {
        let message = &self.writer[written];
        match read {
            _ if message.kind != SymbolKind::Message => {}
            Some(read) if self.reader[read].kind == SymbolKind::Message => self.compare_later(read, written),
            _ => self.report(
                "MESSAGE_REMOVED",
                format_args!("the reader lacks the message {}", message.full_name()),
            ),
        }
    }

    fn nested_messages(&mut self, read: &Symbol, written: &Symbol) {
        // A group comes and goes like the field that it is.
        let groups: BTreeSet<_> = own_fields(written)
            .filter_map(|field| if let ValueType::Group(id) = field.value_type { Some(id) } else { None })
            .collect();
        for (name, &nested) in written.children.iter().filter(|(_, id)| !groups.contains(id)) {
            self.expect_message(read.children.get(name).copied(), nested);
        }
    }

    fn fields(&mut self, read: &Symbol, written: &Symbol) {
        for field in own_fields(written) {
            match own_field(read, field.number) {
                Some(counterpart) => {
                    if let Some(kind) = self.field_change(counterpart, field) {
                        let (before, after) =
                            (describe(self.writer, field), describe(self.reader, counterpart));
                        self.report_field(
                            kind,
                            written,
                            field,
                            &format!("is written as {before} but read as {after}"),
                        );
                    }
                }
                None if field.is_required() => {
                    self.report_field(
                        "REQUIRED_FIELD_REMOVED",
                        written,
                        field,
                        "is required, but the reader lacks it",
                    );
                }
                None => {}
            }
        }
        for field in own_fields(read).filter(|field| field.is_required()) {
            if own_field(written, field.number).is_none_or(|counterpart| counterpart.oneof.is_some()) {
                self.report_field(
                    "REQUIRED_FIELD_ADDED",
                    read,
                    field,
                    "is required, but the writer may leave it out",
                );
            }
        }
    }

    fn field_change(&mut self, read: &Member, written: &Member) -> Option<&'static str> {
        match (self.reader.map_of(read), self.writer.map_of(written)) {
            (None, None) => self.value_change(read, written),
            (Some((_, read_key, read_value)), Some((_, key, value))) => {
                self.value_change(read_key, key).or_else(|| self.value_change(read_value, value))
            }
            _ => Some("FIELD_KIND_CHANGED"),
        }
    }

    fn value_change(&mut self, read: &Member, written: &Member) -> Option<&'static str> {
        if let (ValueType::Message(read), ValueType::Message(written))
        | (ValueType::Group(read), ValueType::Group(written)) = (read.value_type, written.value_type)
        {
            if name_in_package(self.reader, read) != name_in_package(self.writer, written) {
                return Some("FIELD_NAMED_TYPE_CHANGED");
            }
            self.compare_later(read, written);
            return None;
        }
        let is_relabelled = read.label.zip(written.label).is_some_and(|(one, other)| one != other);
        match family(read.value_type).zip(family(written.value_type)) {
            None => Some("FIELD_KIND_CHANGED"),
            Some((one, other)) if one != other => Some("FIELD_SCALAR_KIND_CHANGED"),
            // Repeated numbers may be packed, which a reader of a single one does not understand.
            Some((family, _)) if is_relabelled && family != Scalar::Bytes => {
                Some("FIELD_NUMERIC_LABEL_CHANGED")
            }
            Some(_) => None,
        }
    }

    fn oneofs(&mut self, read: &Symbol, written: &Symbol) {
        for choices in read.members.chunk_by(|one, next| one.oneof == next.oneof) {
            let Some(oneof) = choices.first().and_then(|field| oneof_name(read, field)) else { continue };
            let known: Vec<_> = choices.iter().filter_map(|field| own_field(written, field.number)).collect();
            let kind = match known.iter().filter(|field| field.oneof.is_none()).count() {
                2.. => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                1 if known.len() > 1 => "FIELD_MOVED_TO_EXISTING_ONEOF",
                _ => continue,
            };
            self.report(
                kind,
                format_args!("the writer may set several fields of the oneof {}.{oneof}", read.full_name()),
            );
        }
        let kept: BTreeSet<_> = read.oneofs.iter().collect();
        for field in own_fields(written) {
            let Some(oneof) = oneof_name(written, field).filter(|oneof| kept.contains(oneof)) else {
                continue;
            };
            let is_still_read = own_field(read, field.number)
                .is_some_and(|counterpart| oneof_name(read, counterpart).is_none_or(|name| name == oneof));
            if !is_still_read {
                self.report_field(
                    "ONEOF_FIELD_REMOVED",
                    written,
                    field,
                    "is missing from the reader's oneof",
                );
            }
        }
    }
}

fn own_fields(message: &Symbol) -> impl Iterator<Item = &Member> {
    message.members.iter().filter(|member| member.extension_name().is_none())
}

fn own_field(message: &Symbol, number: i32) -> Option<&Member> {
    message.member(number).filter(|member| member.extension_name().is_none())
}

fn oneof_name<'a>(message: &'a Symbol, field: &Member) -> Option<&'a String> {
    message.oneofs.get(field.oneof?)
}

/// An imported message may move to another package.
fn name_in_package(symbols: &Symbols, message: SymbolId) -> Option<&str> {
    let package = symbols.outwards(message).find(|&id| symbols[id].kind == SymbolKind::Package)?;
    symbols[message].path.strip_prefix(&symbols[package].path)
}

/// One type that stands for all which are written alike.
fn family(value_type: ValueType) -> Option<Scalar> {
    Some(match value_type {
        ValueType::Message(_) | ValueType::Group(_) => return None,
        ValueType::Enum(_) => Scalar::Int64,
        ValueType::Scalar(scalar) => match scalar {
            Scalar::Int32 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool => Scalar::Int64,
            Scalar::Sint32 => Scalar::Sint64,
            Scalar::Sfixed32 => Scalar::Fixed32,
            Scalar::Sfixed64 => Scalar::Fixed64,
            Scalar::String => Scalar::Bytes,
            other => other,
        },
    })
}

fn describe(symbols: &Symbols, field: &Member) -> String {
    let type_name = |member: &Member| symbols.type_name(member.value_type).trim_start_matches('.');
    match symbols.map_of(field) {
        Some((_, key, value)) => format!("map<{}, {}>", type_name(key), type_name(value)),
        None => format!("{} {}", field.label.map_or("", Label::name), type_name(field)).trim_start().into(),
    }
}
