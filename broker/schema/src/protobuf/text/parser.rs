//! The grammar of proto2 and proto3. Options are taken as they are written, declared or not.

use indexmap::IndexMap;

use super::scanner::Scanner;
use crate::SchemaError;
use crate::protobuf::limits::ElementCount;
use crate::protobuf::scalar::Scalar;
use crate::protobuf::syntax::{
    Claim, Claims, Constant, Enum, Field, FieldBlock, File, ImportKind, Key, Label, Literal,
    MAX_FIELD_NUMBER, Message, Method, Payload, Service, Setting, Shape, Syntax,
};

const BRACES: [char; 2] = ['{', '}'];

pub(in crate::protobuf) fn parse(text: &str, count: &mut ElementCount) -> Result<File, SchemaError> {
    Parser { input: Scanner::new(text), count, depth: 0, is_proto3: false }.file()
}

struct Parser<'a> {
    input: Scanner<'a>,
    count: &'a mut ElementCount,
    depth: usize,
    is_proto3: bool,
}

/// Where a field stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Message,
    Oneof,
    Extend,
}

impl Parser<'_> {
    fn file(mut self) -> Result<File, SchemaError> {
        while self.input.sign(';') {}
        if self.input.peek().is_none() {
            return Err(self.input.expected("a declaration"));
        }
        let mut file = File { syntax: self.syntax()?, ..File::default() };
        self.is_proto3 = file.is_proto3();
        while self.input.peek().is_some() {
            if self.input.sign(';') {
                continue;
            }
            self.count.admit(0)?;
            if file.package.is_empty() && self.input.keyword("package") {
                file.package = self.input.dotted_name()?.trim_start_matches('.').into();
                self.input.require(';')?;
            } else if self.input.keyword("import") {
                let kinds = [("public", ImportKind::Public), ("weak", ImportKind::Weak)];
                let kind = kinds.into_iter().find(|(word, _)| self.input.keyword(word));
                file.imports
                    .push((kind.map_or(ImportKind::Plain, |(_, kind)| kind), self.input.quoted_text()?));
                self.input.require(';')?;
            } else if self.input.keyword("service") {
                file.services.push(self.service()?);
            } else if !self.declaration(&mut file.top)? {
                return Err(self.input.expected("message, enum, import, option, extend or service"));
            }
        }
        Ok(file)
    }

    fn syntax(&mut self) -> Result<Option<Syntax>, SchemaError> {
        if self.input.keyword("edition") {
            return Err(self.input.error("editions are not supported: use proto2 or proto3 syntax"));
        }
        if !self.input.keyword("syntax") {
            return Ok(None);
        }
        self.input.require('=')?;
        let syntax = Syntax::from_name(&self.input.quoted_text()?);
        let syntax = syntax.ok_or_else(|| self.input.error("the syntax must be proto2 or proto3"))?;
        self.input.require(';')?;
        Ok(Some(syntax))
    }

    /// Reads what stands between two brackets. All recursion passes through here and is bounded here.
    fn block(
        &mut self,
        [opening, closing]: [char; 2],
        mut statement: impl FnMut(&mut Self) -> Result<(), SchemaError>,
    ) -> Result<(), SchemaError> {
        self.input.require(opening)?;
        self.depth += 1;
        while !self.input.sign(closing) {
            if !self.input.sign(';') {
                self.count.admit(self.depth)?;
                statement(self)?;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    /// One or more items with commas between them. The first is counted with its statement.
    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, SchemaError>) -> Result<Vec<T>, SchemaError> {
        let mut items = vec![item(self)?];
        while self.input.sign(',') && self.input.peek() != Some(']') {
            self.count.admit(self.depth)?;
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// A list in square brackets, if one comes next.
    fn bracketed<T>(&mut self, item: fn(&mut Self) -> Result<T, SchemaError>) -> Result<Vec<T>, SchemaError> {
        if !self.input.sign('[') || self.input.sign(']') {
            return Ok(Vec::new());
        }
        let items = self.list(item)?;
        self.input.require(']')?;
        Ok(items)
    }

    /// Reads a statement that both files and messages can have, if one comes next.
    fn declaration(&mut self, parent: &mut Message) -> Result<bool, SchemaError> {
        if self.input.keyword("message") {
            let name = self.input.identifier()?;
            parent.messages.push(self.message(name)?);
        } else if self.input.keyword("enum") {
            parent.enums.push(self.enumeration()?);
        } else if self.input.keyword("extend") {
            let name = self.input.dotted_name()?;
            parent.extends.push(self.field_block(name, Place::Extend)?);
        } else {
            return self.option(&mut parent.options);
        }
        Ok(true)
    }

    fn message(&mut self, name: String) -> Result<Message, SchemaError> {
        let mut message = Message { name, ..Message::default() };
        self.block(BRACES, |parser| {
            if parser.input.keyword("reserved") {
                message.reserved.push(parser.claims(MAX_FIELD_NUMBER)?);
            } else if parser.input.keyword("extensions") {
                message.extension_ranges.push(parser.claims(MAX_FIELD_NUMBER)?);
            } else if parser.input.keyword("oneof") {
                let name = parser.input.identifier()?;
                message.oneofs.push(parser.field_block(name, Place::Oneof)?);
            } else if !parser.declaration(&mut message)? {
                message.fields.push(parser.field(Place::Message)?);
            }
            Ok(())
        })?;
        Ok(message)
    }

    fn field_block(&mut self, name: String, place: Place) -> Result<FieldBlock, SchemaError> {
        let mut block = FieldBlock { name, ..FieldBlock::default() };
        self.block(BRACES, |parser| {
            if place == Place::Extend || !parser.option(&mut block.options)? {
                block.fields.push(parser.field(place)?);
            }
            Ok(())
        })?;
        Ok(block)
    }

    fn field(&mut self, place: Place) -> Result<Field, SchemaError> {
        let label = Label::ALL.into_iter().find(|label| self.input.keyword(label.name()));
        let mut shape = self.shape()?;
        self.check_label(label, &shape, place)?;
        let mut name = self.input.identifier()?;
        self.input.require('=')?;
        let number = self.input.integer()?;
        if !(1..=MAX_FIELD_NUMBER).contains(&number) {
            return Err(self
                .input
                .error(&format!("the number of {name} must be from 1 to {MAX_FIELD_NUMBER}")));
        }
        let mut options = self.bracketed(Self::setting)?;
        // The canonical text has these two after the real options.
        options
            .sort_by_key(|option| ["default", "json_name"].iter().position(|name| option.key.name == *name));
        if matches!(&shape, Shape::Named(word) if word == "group") && self.input.peek() == Some('{') {
            shape = Shape::Group(Box::new(self.message(name.clone())?));
            name.make_ascii_lowercase();
        } else {
            self.input.require(';')?;
        }
        Ok(Field { label, shape, name, number, options })
    }

    fn shape(&mut self) -> Result<Shape, SchemaError> {
        let name = self.input.dotted_name()?;
        if name != "map" || !self.input.sign('<') {
            return Ok(Shape::Named(name));
        }
        let key = self.input.identifier()?;
        if !Scalar::from_name(&key).is_some_and(Scalar::can_be_key) {
            return Err(self.input.error("the key of a map must be an integer, a bool or a string"));
        }
        self.input.require(',')?;
        let value = self.input.dotted_name()?;
        self.input.require('>')?;
        Ok(Shape::Map { key, value })
    }

    fn check_label(&self, label: Option<Label>, shape: &Shape, place: Place) -> Result<(), SchemaError> {
        let is_map = matches!(shape, Shape::Map { .. });
        let takes_label = !is_map && place != Place::Oneof;
        Err(self.input.error(match label {
            _ if is_map && place != Place::Message => "a map cannot be in a oneof or an extend",
            Some(_) if !takes_label => {
                "maps and the fields of a oneof cannot be optional, required or repeated"
            }
            Some(Label::Required) if self.is_proto3 => "proto3 has no required fields",
            None if takes_label && !self.is_proto3 => {
                "in proto2 a field must be optional, required or repeated"
            }
            _ => return Ok(()),
        }))
    }

    fn claims(&mut self, number_max: i32) -> Result<Claims, SchemaError> {
        let claims = self.list(|Self { input, .. }| {
            if input.is_at_quote() {
                return Ok(Claim::Name(input.quoted_text()?));
            }
            let first = input.integer()?;
            let last = input
                .keyword("to")
                .then(|| if input.keyword("max") { Ok(number_max) } else { input.integer() });
            Ok(Claim::Numbers { first, last: last.transpose()? })
        })?;
        let options = self.bracketed(Self::setting)?;
        self.input.require(';')?;
        Ok(Claims { claims, options })
    }

    fn enumeration(&mut self) -> Result<Enum, SchemaError> {
        let mut parsed = Enum { name: self.input.identifier()?, ..Enum::default() };
        self.block(BRACES, |parser| {
            if parser.input.keyword("reserved") {
                parsed.reserved.push(parser.claims(i32::MAX)?);
            } else if !parser.option(&mut parsed.options)? {
                let name = parser.input.identifier()?;
                parser.input.require('=')?;
                let number = parser.input.integer()?;
                parsed.constants.push(Constant { name, number, options: parser.bracketed(Self::setting)? });
                parser.input.require(';')?;
            }
            Ok(())
        })?;
        Ok(parsed)
    }

    fn service(&mut self) -> Result<Service, SchemaError> {
        let mut service = Service { name: self.input.identifier()?, ..Service::default() };
        self.block(BRACES, |parser| {
            if parser.input.keyword("rpc") {
                service.methods.push(parser.method()?);
            } else if !parser.option(&mut service.options)? {
                return Err(parser.input.expected("rpc or option"));
            }
            Ok(())
        })?;
        Ok(service)
    }

    fn method(&mut self) -> Result<Method, SchemaError> {
        let (name, request) = (self.input.identifier()?, self.payload()?);
        if !self.input.keyword("returns") {
            return Err(self.input.expected("returns"));
        }
        let (response, mut options) = (self.payload()?, Vec::new());
        if !self.input.sign(';') {
            self.block(BRACES, |parser| {
                if parser.option(&mut options)? { Ok(()) } else { Err(parser.input.expected("option")) }
            })?;
        }
        Ok(Method { name, request, response, options })
    }

    fn payload(&mut self) -> Result<Payload, SchemaError> {
        self.input.require('(')?;
        let payload =
            Payload { is_stream: self.input.keyword("stream"), type_name: self.input.dotted_name()? };
        self.input.require(')')?;
        Ok(payload)
    }

    /// Reads an `option` statement, if one comes next.
    fn option(&mut self, options: &mut Vec<Setting>) -> Result<bool, SchemaError> {
        if !self.input.keyword("option") {
            return Ok(false);
        }
        options.push(self.setting()?);
        self.input.require(';')?;
        Ok(true)
    }

    fn setting(&mut self) -> Result<Setting, SchemaError> {
        let (key, mut path) = (self.key(['(', ')'])?, Vec::new());
        // Each step of the path becomes a level of the value in the normal form.
        while self.input.sign('.') {
            self.depth += 1;
            self.count.admit(self.depth)?;
            path.push(self.key(['(', ')'])?);
        }
        self.input.require('=')?;
        let value = self.literal_or_list()?;
        self.depth -= path.len();
        Ok(Setting { key, path, value })
    }

    fn key(&mut self, [opening, closing]: [char; 2]) -> Result<Key, SchemaError> {
        if !self.input.sign(opening) {
            return Ok(Key { name: self.input.identifier()?, is_extension: false });
        }
        let name = self.input.dotted_name()?;
        self.input.require(closing)?;
        Ok(Key { name, is_extension: true })
    }

    fn literal_or_list(&mut self) -> Result<Literal, SchemaError> {
        if self.input.peek() == Some('[') {
            self.bracketed(Self::literal).map(Literal::List)
        } else {
            self.literal()
        }
    }

    fn literal(&mut self) -> Result<Literal, SchemaError> {
        let brackets = match self.input.peek() {
            Some('{') => BRACES,
            Some('<') => ['<', '>'],
            _ if self.input.is_at_quote() => return self.input.quoted().map(Literal::Quoted),
            _ => return self.input.word().map(Literal::Word),
        };
        let mut entries = IndexMap::<Key, Literal>::new();
        self.block(brackets, |parser| {
            let key = parser.key(['[', ']'])?;
            parser.input.sign(':');
            let value = parser.literal_or_list()?;
            parser.input.sign(',');
            match entries.get_mut(&key) {
                Some(earlier) => earlier.append(value),
                None => drop(entries.insert(key, value)),
            }
            Ok(())
        })?;
        Ok(Literal::Message(entries))
    }
}
