//! From a file to a descriptor with all names resolved, which every runtime of Protobuf can load.

use std::collections::BTreeSet;
use std::convert::Infallible;

use super::options;
use super::tags::{self, OptionsTag};
use crate::protobuf::scalar::{Scalar, parse_integer};
use crate::protobuf::symbols::{SymbolId, Symbols, ValueType};
use crate::protobuf::syntax::{
    Claim, Claims, Enum, Field, File, ImportKind, Label, Literal, Message, Service, Setting, Shape,
    standard_option,
};
use crate::protobuf::text::escapes::escape_bytes;
use crate::protobuf::wire::Writer;

/// A registered file has no name of its own. Clients expect this one, and replace it for imports.
const FILE_NAME: &str = "default";

pub(super) fn write(
    file: &File,
    symbols: &Symbols,
    package: SymbolId,
    missing_imports: &BTreeSet<String>,
) -> Vec<u8> {
    let mut out = named(FILE_NAME);
    let scope = Scope { symbols, id: package, is_proto3: file.is_proto3() };
    if !file.package.is_empty() {
        out.bytes(tags::FILE_PACKAGE, &file.package);
    }
    // A runtime refuses a file with an import that it cannot load or that is listed twice.
    let mut left_out: BTreeSet<_> = missing_imports.iter().collect();
    for (index, (kind, path)) in (0..).zip(file.imports.iter().filter(|(_, path)| left_out.insert(path))) {
        out.bytes(tags::FILE_DEPENDENCY, path);
        match kind {
            ImportKind::Plain => {}
            ImportKind::Public => out.integer(tags::FILE_PUBLIC_DEPENDENCY, index),
            ImportKind::Weak => out.integer(tags::FILE_WEAK_DEPENDENCY, index),
        }
    }
    scope.declarations(&file.top, [tags::FILE_MESSAGE, tags::FILE_ENUM, tags::FILE_EXTENSION], &mut out);
    for service in &file.services {
        out.bytes(tags::FILE_SERVICE, scope.service(service));
    }
    let mut out = Writer(scope.finish(out, &file.top.options, tags::FILE_OPTIONS));
    if let Some(syntax) = file.syntax {
        out.bytes(tags::FILE_SYNTAX, syntax.name());
    }
    out.0
}

fn named(name: &str) -> Writer {
    let mut out = Writer::default();
    out.bytes(tags::NAME, name);
    out
}

#[derive(Clone, Copy)]
struct Scope<'a> {
    symbols: &'a Symbols,
    id: SymbolId,
    is_proto3: bool,
}

impl Scope<'_> {
    /// Ends a declaration with its options.
    fn finish(self, mut out: Writer, settings: &[Setting], OptionsTag(tag, holder): OptionsTag) -> Vec<u8> {
        let bytes = options::write(settings, holder, self.symbols, self.id);
        if !bytes.is_empty() {
            out.bytes(tag, bytes);
        }
        out.0
    }

    fn declarations(
        self,
        parent: &Message,
        [message_tag, enum_tag, extension_tag]: [i32; 3],
        out: &mut Writer,
    ) {
        let Ok(()) = parent.visit_nested::<Infallible>(|message| {
            out.bytes(
                message_tag,
                Self { id: self.symbols.enter(self.id, &message.name), ..self }.message(message),
            );
            Ok(())
        });
        for enumeration in &parent.enums {
            out.bytes(enum_tag, self.enumeration(enumeration));
        }
        for extend in &parent.extends {
            let extended = self.symbols.qualify(self.id, &extend.name);
            for field in &extend.fields {
                let mut extension = self.field(field);
                extension.bytes(tags::FIELD_EXTENDEE, &extended);
                out.bytes(extension_tag, extension.0);
            }
        }
    }

    fn message(self, message: &Message) -> Vec<u8> {
        let mut out = named(&message.name);
        let oneofs: Vec<_> = message.oneofs.iter().filter(|oneof| !oneof.fields.is_empty()).collect();
        // Each optional field of proto3 has a oneof of its own, after the real ones.
        let mut implied_oneofs = Vec::new();
        for field in &message.fields {
            let mut written = self.field(field);
            if self.is_proto3_optional(field) {
                written.integer(tags::FIELD_ONEOF_INDEX, (oneofs.len() + implied_oneofs.len()) as i64);
                implied_oneofs.push(field);
            }
            out.bytes(tags::MESSAGE_FIELD, written.0);
        }
        for (index, oneof) in (0..).zip(&oneofs) {
            for field in &oneof.fields {
                let mut written = self.field(field);
                written.integer(tags::FIELD_ONEOF_INDEX, index);
                out.bytes(tags::MESSAGE_FIELD, written.0);
            }
            out.bytes(
                tags::MESSAGE_ONEOF,
                self.finish(named(&oneof.name), &oneof.options, tags::ONEOF_OPTIONS),
            );
        }
        let symbol = &self.symbols[self.id];
        let taken: BTreeSet<_> =
            symbol.numbers.keys().chain(symbol.children.keys()).chain(&symbol.oneofs).collect();
        for field in implied_oneofs {
            let mut name = format!("_{}", field.name);
            while taken.contains(&name) {
                name.insert(0, 'X');
            }
            out.bytes(tags::MESSAGE_ONEOF, named(&name).0);
        }
        self.declarations(
            message,
            [tags::MESSAGE_MESSAGE, tags::MESSAGE_ENUM, tags::MESSAGE_EXTENSION],
            &mut out,
        );
        self.claims(
            &message.extension_ranges,
            [tags::MESSAGE_EXTENSION_RANGE, tags::MESSAGE_RESERVED_NAME],
            1,
            &mut out,
        );
        self.claims(
            &message.reserved,
            [tags::MESSAGE_RESERVED_RANGE, tags::MESSAGE_RESERVED_NAME],
            1,
            &mut out,
        );
        self.finish(out, &message.options, tags::MESSAGE_OPTIONS)
    }

    fn is_proto3_optional(self, field: &Field) -> bool {
        self.is_proto3 && field.label == Some(Label::Optional)
    }

    fn field(self, field: &Field) -> Writer {
        let mut out = named(&field.name);
        out.integer(tags::FIELD_NUMBER, field.number.into());
        let implied_label =
            if matches!(field.shape, Shape::Map { .. }) { Label::Repeated } else { Label::Optional };
        out.integer(tags::FIELD_LABEL, field.label.unwrap_or(implied_label) as i64);
        let value_type = self.symbols.resolve_type(self.id, &field.type_name());
        let type_number = match value_type {
            Some(ValueType::Scalar(scalar)) => scalar as i32,
            Some(ValueType::Enum(_)) => tags::TYPE_ENUM,
            _ if matches!(field.shape, Shape::Group(_)) => tags::TYPE_GROUP,
            _ => tags::TYPE_MESSAGE,
        };
        out.integer(tags::FIELD_TYPE, type_number.into());
        if let Some(ValueType::Enum(id) | ValueType::Message(id)) = value_type {
            out.bytes(tags::FIELD_TYPE_NAME, &self.symbols[id].path);
        }
        match standard_option(&field.options, "default").filter(|_| !self.is_proto3) {
            Some(Literal::Quoted(bytes)) if type_number == Scalar::Bytes as i32 => {
                out.bytes(tags::FIELD_DEFAULT, escape_bytes(bytes));
            }
            Some(Literal::Quoted(text)) => out.bytes(tags::FIELD_DEFAULT, text),
            Some(Literal::Word(word)) => {
                out.bytes(
                    tags::FIELD_DEFAULT,
                    parse_integer(word).map_or_else(|| word.clone(), |number| number.to_string()),
                );
            }
            _ => {}
        }
        out.bytes(tags::FIELD_JSON_NAME, field.json_name());
        if self.is_proto3_optional(field) {
            out.integer(tags::FIELD_PROTO3_OPTIONAL, 1);
        }
        Writer(self.finish(out, &field.options, tags::FIELD_OPTIONS))
    }

    /// The end of a range lies `past_last` beyond its last number: 1 in messages, 0 in enums.
    fn claims(
        self,
        statements: &[Claims],
        [range_tag, name_tag]: [i32; 2],
        past_last: i32,
        out: &mut Writer,
    ) {
        for statement in statements {
            // Only the first range gets the options: a copy for each would grow with the square of the text.
            let mut settings = statement.options.as_slice();
            for claim in &statement.claims {
                match claim {
                    Claim::Name(name) => out.bytes(name_tag, name),
                    &Claim::Numbers { first, last } => {
                        let mut range = Writer::default();
                        range.integer(tags::RANGE_START, first.into());
                        range
                            .integer(tags::RANGE_END, last.unwrap_or(first).saturating_add(past_last).into());
                        out.bytes(
                            range_tag,
                            self.finish(range, std::mem::take(&mut settings), tags::RANGE_OPTIONS),
                        );
                    }
                }
            }
        }
    }

    fn enumeration(self, enumeration: &Enum) -> Vec<u8> {
        let mut out = named(&enumeration.name);
        for constant in &enumeration.constants {
            let mut written = named(&constant.name);
            written.integer(tags::CONSTANT_NUMBER, constant.number.into());
            out.bytes(tags::ENUM_CONSTANT, self.finish(written, &constant.options, tags::CONSTANT_OPTIONS));
        }
        self.claims(
            &enumeration.reserved,
            [tags::ENUM_RESERVED_RANGE, tags::ENUM_RESERVED_NAME],
            0,
            &mut out,
        );
        self.finish(out, &enumeration.options, tags::ENUM_OPTIONS)
    }

    fn service(self, service: &Service) -> Vec<u8> {
        let mut out = named(&service.name);
        for method in &service.methods {
            let mut written = named(&method.name);
            for (payload, type_tag, stream_tag) in [
                (&method.request, tags::METHOD_INPUT, tags::METHOD_CLIENT_STREAMING),
                (&method.response, tags::METHOD_OUTPUT, tags::METHOD_SERVER_STREAMING),
            ] {
                written.bytes(type_tag, self.symbols.qualify(self.id, &payload.type_name));
                if payload.is_stream {
                    written.integer(stream_tag, 1);
                }
            }
            out.bytes(tags::SERVICE_METHOD, self.finish(written, &method.options, tags::METHOD_OPTIONS));
        }
        self.finish(out, &service.options, tags::SERVICE_OPTIONS)
    }
}
