//! From a descriptor to a file, with full names and with the entries of maps still spelled out.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::options;
use super::tags::{self, OptionsTag};
use crate::error::excerpt;
use crate::protobuf::limits::{ElementCount, check_name_length};
use crate::protobuf::scalar::Scalar;
use crate::protobuf::symbols::Symbols;
use crate::protobuf::syntax::{
    Claim, Claims, Constant, Enum, Field, FieldBlock, File, ImportKind, Label, Literal, Message, Method,
    Payload, Service, Setting, Shape, Syntax, camel_case, is_dotted_name, is_identifier,
};
use crate::protobuf::text::escapes::unescape;
use crate::protobuf::wire::{self, Raw, WireType};
use crate::{Budget, SchemaError};

/// Custom options are only read if `symbols` declare them.
pub(in crate::protobuf) fn read(
    bytes: &[u8],
    symbols: Option<&Symbols>,
    count: &mut ElementCount,
    budget: &mut Budget,
) -> Result<File, SchemaError> {
    let mut reader = Reader { symbols, count, budget, depth: 0, is_proto3: false };
    reader.file(bytes).map_err(|error| match error {
        SchemaError::TooComplex(_) => error,
        _ => SchemaError::Invalid(format!(
            "this is neither a .proto file nor a valid descriptor in base64: {error}"
        )),
    })
}

/// The fields of one message of the descriptor.
struct Node<'a>(Vec<(i32, WireType, Raw<'a>)>);

impl<'a> Node<'a> {
    fn all(&self, tag: i32, wire_type: WireType) -> impl DoubleEndedIterator<Item = Raw<'a>> {
        self.0.iter().filter(move |field| (field.0, field.1) == (tag, wire_type)).map(|field| field.2)
    }

    fn integer(&self, tag: i32) -> Option<i32> {
        self.all(tag, WireType::Varint).next_back().map(Raw::int32)
    }

    fn flag(&self, tag: i32) -> bool {
        self.integer(tag).is_some_and(|value| value != 0)
    }

    fn bytes(&self, tag: i32) -> Option<&'a [u8]> {
        self.all(tag, WireType::Delimited).next_back().map(|raw| raw.bytes)
    }

    /// A text that is printed without quotes, and so must not smuggle statements in.
    fn word(&self, tag: i32, is_valid: fn(&str) -> bool) -> Result<String, SchemaError> {
        let word = String::from_utf8_lossy(self.bytes(tag).unwrap_or_default());
        check_name_length(word.len())?;
        if !is_valid(&word) {
            return Err(SchemaError::Invalid(format!("{:?} is not a valid name or value", excerpt(&word))));
        }
        Ok(word.into_owned())
    }

    fn name(&self) -> Result<String, SchemaError> {
        self.word(tags::NAME, is_identifier)
    }
}

/// The messages of a scope by name. A group takes its own out.
type Nested = IndexMap<String, Option<Message>>;

struct Reader<'a> {
    symbols: Option<&'a Symbols>,
    count: &'a mut ElementCount,
    budget: &'a mut Budget,
    depth: usize,
    is_proto3: bool,
}

impl Reader<'_> {
    fn node<'b>(&mut self, mut bytes: &'b [u8]) -> Result<Node<'b>, SchemaError> {
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            fields.push(wire::take_field(&mut bytes, self.budget)?);
        }
        Ok(Node(fields))
    }

    /// Reads each message in the field `tag`. All recursion passes through here and is bounded here.
    fn each<T>(
        &mut self,
        parent: &Node<'_>,
        tag: i32,
        mut read: impl FnMut(&mut Self, &Node<'_>) -> Result<T, SchemaError>,
    ) -> Result<Vec<T>, SchemaError> {
        let mut items = Vec::new();
        for raw in parent.all(tag, WireType::Delimited) {
            self.count.admit(self.depth)?;
            let node = self.node(raw.bytes)?;
            self.depth += 1;
            items.push(read(self, &node)?);
            self.depth -= 1;
        }
        Ok(items)
    }

    fn texts(&mut self, node: &Node<'_>, tag: i32) -> Result<Vec<String>, SchemaError> {
        let texts = node.all(tag, WireType::Delimited);
        texts.map(|raw| self.count.admit(0).map(|()| Scalar::String.text_of(raw))).collect()
    }

    fn options(
        &mut self,
        node: &Node<'_>,
        OptionsTag(tag, holder): OptionsTag,
    ) -> Result<Vec<Setting>, SchemaError> {
        let parts: Vec<_> = node.all(tag, WireType::Delimited).collect();
        if parts.is_empty() {
            return Ok(Vec::new());
        }
        options::read(&parts, holder, self.symbols, self.count, self.budget)
    }

    fn file(&mut self, bytes: &[u8]) -> Result<File, SchemaError> {
        let node = self.node(bytes)?;
        // An edition counts as no syntax, that is proto2, which is closest to it.
        let syntax = Syntax::from_name(
            &node.word(tags::FILE_SYNTAX, |name| matches!(name, "" | "proto2" | "proto3" | "editions"))?,
        );
        self.is_proto3 = syntax == Some(Syntax::Proto3);
        let kinds = [
            (tags::FILE_PUBLIC_DEPENDENCY, ImportKind::Public),
            (tags::FILE_WEAK_DEPENDENCY, ImportKind::Weak),
        ]
        .map(|(tag, kind)| (kind, node.all(tag, WireType::Varint).map(Raw::int32).collect::<BTreeSet<_>>()));
        let kind_at = |index| {
            kinds
                .iter()
                .find(|(_, indexes)| indexes.contains(&index))
                .map_or(ImportKind::Plain, |found| found.0)
        };
        let mut nested = self.nested(&node, tags::FILE_MESSAGE)?;
        Ok(File {
            syntax,
            package: node
                .word(tags::FILE_PACKAGE, |name| name.is_empty() || name.split('.').all(is_identifier))?,
            imports: (0..).map(kind_at).zip(self.texts(&node, tags::FILE_DEPENDENCY)?).collect(),
            top: Message {
                options: self.options(&node, tags::FILE_OPTIONS)?,
                extends: self.extends(&node, tags::FILE_EXTENSION, &mut nested)?,
                messages: nested.into_values().flatten().collect(),
                enums: self.each(&node, tags::FILE_ENUM, Self::enumeration)?,
                ..Message::default()
            },
            services: self.each(&node, tags::FILE_SERVICE, Self::service)?,
        })
    }

    fn nested(&mut self, parent: &Node<'_>, tag: i32) -> Result<Nested, SchemaError> {
        let mut nested = Nested::new();
        for message in self.each(parent, tag, Self::message)? {
            if let Some(Some(twin)) = nested.insert(message.name.clone(), Some(message)) {
                return Err(SchemaError::Invalid(format!("{} is declared twice", twin.name)));
            }
        }
        Ok(nested)
    }

    fn message(&mut self, node: &Node<'_>) -> Result<Message, SchemaError> {
        let mut nested = self.nested(node, tags::MESSAGE_MESSAGE)?;
        let mut oneofs = self.each(node, tags::MESSAGE_ONEOF, |reader, node| {
            Ok(FieldBlock {
                name: node.name()?,
                options: reader.options(node, tags::ONEOF_OPTIONS)?,
                fields: Vec::new(),
            })
        })?;
        let mut fields = Vec::new();
        self.each(node, tags::MESSAGE_FIELD, |reader, node| {
            let field = reader.field(node, &mut nested)?;
            // An optional field of proto3 has a oneof of its own, which the text does not show.
            match node.integer(tags::FIELD_ONEOF_INDEX).filter(|_| !node.flag(tags::FIELD_PROTO3_OPTIONAL)) {
                None => fields.push(field),
                Some(index) => {
                    let oneof = usize::try_from(index).ok().and_then(|index| oneofs.get_mut(index));
                    oneof
                        .ok_or_else(|| lacks(&field.name, "oneof"))?
                        .fields
                        .push(Field { label: None, ..field });
                }
            }
            Ok(())
        })?;
        oneofs.retain(|oneof| !oneof.fields.is_empty());
        let mut reserved = self.ranges(node, tags::MESSAGE_RESERVED_RANGE, 1)?;
        reserved.extend(self.texts(node, tags::MESSAGE_RESERVED_NAME)?.into_iter().map(reserved_name));
        Ok(Message {
            name: node.name()?,
            reserved,
            options: self.options(node, tags::MESSAGE_OPTIONS)?,
            fields,
            oneofs,
            extension_ranges: self.ranges(node, tags::MESSAGE_EXTENSION_RANGE, 1)?,
            extends: self.extends(node, tags::MESSAGE_EXTENSION, &mut nested)?,
            messages: nested.into_values().flatten().collect(),
            enums: self.each(node, tags::MESSAGE_ENUM, Self::enumeration)?,
        })
    }

    /// The end of a range lies `past_last` beyond its last number: 1 in messages, 0 in enums.
    fn ranges(&mut self, parent: &Node<'_>, tag: i32, past_last: i32) -> Result<Vec<Claims>, SchemaError> {
        self.each(parent, tag, |reader, node| {
            let [first, end] = [tags::RANGE_START, tags::RANGE_END].map(|tag| node.integer(tag).unwrap_or(0));
            let last = Some(end.saturating_sub(past_last)).filter(|&last| last != first);
            Ok(Claims {
                claims: vec![Claim::Numbers { first, last }],
                options: reader.options(node, tags::RANGE_OPTIONS)?,
            })
        })
    }

    fn extends(
        &mut self,
        parent: &Node<'_>,
        tag: i32,
        nested: &mut Nested,
    ) -> Result<Vec<FieldBlock>, SchemaError> {
        let mut extends = IndexMap::<String, Vec<Field>>::new();
        self.each(parent, tag, |reader, node| {
            extends
                .entry(node.word(tags::FIELD_EXTENDEE, is_dotted_name)?)
                .or_default()
                .push(reader.field(node, nested)?);
            Ok(())
        })?;
        Ok(extends
            .into_iter()
            .map(|(name, fields)| FieldBlock { name, options: Vec::new(), fields })
            .collect())
    }

    fn field(&mut self, node: &Node<'_>, nested: &mut Nested) -> Result<Field, SchemaError> {
        let (name, type_number) = (node.name()?, node.integer(tags::FIELD_TYPE));
        let type_name = node.word(tags::FIELD_TYPE_NAME, |name| name.is_empty() || is_dotted_name(name))?;
        let scalar = type_number.and_then(Scalar::from_number).filter(|_| type_name.is_empty());
        let shape = match scalar {
            Some(scalar) => Shape::Named(scalar.name().into()),
            None if type_name.is_empty() => return Err(lacks(&name, "type")),
            None if type_number == Some(tags::TYPE_GROUP) => {
                let group = type_name.rsplit('.').next().and_then(|name| nested.get_mut(name)?.take());
                Shape::Group(Box::new(group.ok_or_else(|| lacks(&name, "group"))?))
            }
            None => Shape::Named(type_name),
        };
        let label =
            Label::ALL.into_iter().find(|&label| node.integer(tags::FIELD_LABEL) == Some(label as i32));
        let is_label_shown =
            !self.is_proto3 || label == Some(Label::Repeated) || node.flag(tags::FIELD_PROTO3_OPTIONAL);
        let mut options = self.options(node, tags::FIELD_OPTIONS)?;
        if let Some(default) = node.bytes(tags::FIELD_DEFAULT).filter(|_| !self.is_proto3) {
            let value =
                match scalar {
                    Some(Scalar::String) => Literal::Quoted(default.into()),
                    Some(Scalar::Bytes) => {
                        Literal::Quoted(unescape(default).ok_or_else(|| lacks(&name, "default"))?)
                    }
                    _ => Literal::Word(node.word(tags::FIELD_DEFAULT, |word| {
                        is_identifier(word) || word.parse::<f64>().is_ok()
                    })?),
                };
            options.push(Setting::standard("default", value));
        }
        // Some compilers fill the JSON name in and some do not; the schema is the same.
        if let Some(json_name) =
            node.bytes(tags::FIELD_JSON_NAME).filter(|given| *given != camel_case(&name).as_bytes())
        {
            options.push(Setting::standard("json_name", Literal::Quoted(json_name.into())));
        }
        let number = node.integer(tags::FIELD_NUMBER).ok_or_else(|| lacks(&name, "number"))?;
        Ok(Field {
            label: is_label_shown.then_some(label.unwrap_or(Label::Optional)),
            shape,
            name,
            number,
            options,
        })
    }

    fn enumeration(&mut self, node: &Node<'_>) -> Result<Enum, SchemaError> {
        let mut reserved = self.ranges(node, tags::ENUM_RESERVED_RANGE, 0)?;
        reserved.extend(self.texts(node, tags::ENUM_RESERVED_NAME)?.into_iter().map(reserved_name));
        let constants = self.each(node, tags::ENUM_CONSTANT, |reader, node| {
            let number = node.integer(tags::CONSTANT_NUMBER).unwrap_or(0);
            Ok(Constant {
                name: node.name()?,
                number,
                options: reader.options(node, tags::CONSTANT_OPTIONS)?,
            })
        })?;
        Ok(Enum { name: node.name()?, reserved, options: self.options(node, tags::ENUM_OPTIONS)?, constants })
    }

    fn service(&mut self, node: &Node<'_>) -> Result<Service, SchemaError> {
        let methods = self.each(node, tags::SERVICE_METHOD, |reader, node| {
            let payload = |type_tag, stream_tag| {
                node.word(type_tag, is_dotted_name)
                    .map(|type_name| Payload { is_stream: node.flag(stream_tag), type_name })
            };
            Ok(Method {
                name: node.name()?,
                request: payload(tags::METHOD_INPUT, tags::METHOD_CLIENT_STREAMING)?,
                response: payload(tags::METHOD_OUTPUT, tags::METHOD_SERVER_STREAMING)?,
                options: reader.options(node, tags::METHOD_OPTIONS)?,
            })
        })?;
        Ok(Service { name: node.name()?, options: self.options(node, tags::SERVICE_OPTIONS)?, methods })
    }
}

fn reserved_name(name: String) -> Claims {
    Claims { claims: vec![Claim::Name(name)], options: Vec::new() }
}

fn lacks(field_name: &str, what: &str) -> SchemaError {
    SchemaError::Invalid(format!("the field {field_name} has no valid {what}"))
}
