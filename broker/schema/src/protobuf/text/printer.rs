//! Lays a file out as Confluent's registry does. Guids are hashes of this text, so every space counts.

use super::escapes::quote;
use crate::protobuf::syntax::{
    Claim, Claims, Enum, Field, FieldBlock, File, ImportKind, Literal, MAX_FIELD_NUMBER, Message, Method,
    Payload, Setting, Shape,
};

pub(in crate::protobuf) fn print(file: &File) -> String {
    let mut page = Page::default();
    if let Some(syntax) = file.syntax {
        page.put(&["syntax = \"", syntax.name(), "\";\n"]);
    }
    if !file.package.is_empty() {
        page.put(&["package ", &file.package, ";\n"]);
    }
    let mut imports: Vec<_> = file.imports.iter().collect();
    imports.sort_by_key(|(kind, _)| *kind);
    page.section(imports, |page, (kind, path)| {
        let keyword = match kind {
            ImportKind::Plain => "import ",
            ImportKind::Public => "import public ",
            ImportKind::Weak => "import weak ",
        };
        page.put(&[keyword, &quote(path.as_bytes()), ";\n"]);
    });
    page.section(&file.top.options, Page::option);
    page.types(&file.top);
    page.section(&file.top.extends, |page, extend| page.field_block("extend ", extend));
    page.section(&file.services, |page, service| {
        page.block(&["service ", &service.name], "}\n", |page| {
            page.section(&service.options, Page::option);
            page.section(&service.methods, Page::method);
        });
    });
    page.text
}

#[derive(Default)]
struct Page {
    text: String,
    depth: usize,
}

impl Page {
    /// Only the last piece may end a line.
    fn put(&mut self, pieces: &[&str]) {
        self.indent(self.depth);
        self.text.extend(pieces.iter().copied());
    }

    fn indent(&mut self, depth: usize) {
        if self.text.ends_with('\n') {
            self.text.push_str(&"  ".repeat(depth));
        }
    }

    /// Ends the line of an opening brace, or else leaves a blank one, which is indented like that brace.
    fn gap(&mut self) {
        self.indent(self.depth.saturating_sub(1));
        self.text.push('\n');
    }

    fn section<T>(&mut self, items: impl IntoIterator<Item = T>, print: impl Fn(&mut Self, T)) {
        for (index, item) in items.into_iter().enumerate() {
            if index == 0 {
                self.gap();
            }
            print(self, item);
        }
    }

    fn block(&mut self, head: &[&str], closing: &str, print: impl FnOnce(&mut Self)) {
        self.put(head);
        self.put(&[" {"]);
        self.depth += 1;
        print(self);
        self.depth -= 1;
        self.put(&[closing]);
    }

    fn types(&mut self, parent: &Message) {
        if !parent.messages.is_empty() || !parent.enums.is_empty() {
            self.gap();
        }
        for message in &parent.messages {
            self.block(&["message ", &message.name], "}\n", |page| page.message(message));
        }
        for enumeration in &parent.enums {
            self.block(&["enum ", &enumeration.name], "}\n", |page| page.enumeration(enumeration));
        }
    }

    fn message(&mut self, message: &Message) {
        self.section(&message.reserved, |page, claims| page.claims("reserved ", claims));
        self.section(&message.options, Self::option);
        self.fields(&message.fields, &message.oneofs);
        self.section(&message.extension_ranges, |page, claims| page.claims("extensions ", claims));
        self.section(&message.extends, |page, extend| page.field_block("extend ", extend));
        self.types(message);
    }

    fn field_block(&mut self, keyword: &str, block: &FieldBlock) {
        self.block(&[keyword, &block.name], "}\n", |page| {
            page.section(&block.options, Self::option);
            page.fields(&block.fields, &[]);
        });
    }

    fn fields(&mut self, fields: &[Field], oneofs: &[FieldBlock]) {
        let (groups, others): (Vec<_>, Vec<_>) =
            fields.iter().partition(|field| matches!(field.shape, Shape::Group(_)));
        self.section(others, Self::field);
        self.section(oneofs, |page, oneof| page.field_block("oneof ", oneof));
        self.section(groups, Self::field);
    }

    fn field(&mut self, field: &Field) {
        if let Some(label) = field.label {
            self.put(&[label.name(), " "]);
        }
        match &field.shape {
            Shape::Named(type_name) => self.put(&[type_name, " ", &field.name]),
            Shape::Map { key, value } => self.put(&["map<", key, ", ", value, "> ", &field.name]),
            Shape::Group(group) => self.put(&["group ", &group.name]),
        }
        self.put(&[" = ", &field.number.to_string()]);
        self.trailing_options(&field.options);
        match &field.shape {
            Shape::Group(group) => self.block(&[], "}\n", |page| page.message(group)),
            _ => self.put(&[";\n"]),
        }
    }

    fn claims(&mut self, keyword: &str, statement: &Claims) {
        let claims = statement.claims.iter().map(|claim| match claim {
            Claim::Numbers { first, last: None } => first.to_string(),
            Claim::Numbers { first, last: Some(MAX_FIELD_NUMBER..) } => format!("{first} to max"),
            Claim::Numbers { first, last: Some(last) } => format!("{first} to {last}"),
            Claim::Name(name) => quote(name.as_bytes()),
        });
        self.put(&[keyword, &claims.collect::<Vec<_>>().join(", ")]);
        self.trailing_options(&statement.options);
        self.put(&[";\n"]);
    }

    fn enumeration(&mut self, Enum { reserved, options, constants, .. }: &Enum) {
        if reserved.len() + options.len() + constants.len() > 0 {
            self.gap();
        }
        for claims in reserved {
            self.claims("reserved ", claims);
        }
        for option in options {
            self.option(option);
        }
        for constant in constants {
            self.put(&[&constant.name, " = ", &constant.number.to_string()]);
            self.trailing_options(&constant.options);
            self.put(&[";\n"]);
        }
    }

    fn method(&mut self, method: &Method) {
        let [request, response] =
            [&method.request, &method.response].map(|Payload { is_stream, type_name }| {
                [if *is_stream { "stream " } else { "" }, type_name].concat()
            });
        self.put(&["rpc ", &method.name, " (", &request, ") returns (", &response, ")"]);
        if !method.options.is_empty() {
            self.block(&[], "}", |page| page.section(&method.options, Self::option));
        }
        self.put(&[";\n"]);
    }

    fn option(&mut self, option: &Setting) {
        self.put(&["option "]);
        self.setting(option);
        self.put(&[";\n"]);
    }

    fn trailing_options(&mut self, options: &[Setting]) {
        if !options.is_empty() {
            self.put(&[" "]);
            self.compact_list(options, Self::setting);
        }
    }

    fn setting(&mut self, setting: &Setting) {
        let keys = std::iter::once(&setting.key).chain(&setting.path);
        let keys =
            keys.map(|key| if key.is_extension { format!("({})", key.name) } else { key.name.clone() });
        self.put(&[&keys.collect::<Vec<_>>().join("."), " = "]);
        match &setting.value {
            Literal::List(items) => self.compact_list(items, Self::literal),
            value => self.literal(value),
        }
    }

    fn literal(&mut self, literal: &Literal) {
        match literal {
            Literal::Word(word) => self.put(&[word]),
            Literal::Quoted(bytes) => self.put(&[&quote(bytes)]),
            Literal::List(items) => self.column(["[", "]"], items.iter(), Self::literal),
            Literal::Message(entries) => self.column(["{", "}"], entries.iter(), |page, (key, value)| {
                page.put(&[&key.in_value(), ": "]);
                page.literal(value);
            }),
        }
    }

    /// A list that stays on its line if it has just one item.
    fn compact_list<T>(&mut self, items: &[T], print: fn(&mut Self, &T)) {
        let [only] = items else { return self.column(["[", "]"], items.iter(), print) };
        self.put(&["["]);
        print(self, only);
        self.put(&["]"]);
    }

    fn column<T>(
        &mut self,
        [opening, closing]: [&str; 2],
        mut items: impl ExactSizeIterator<Item = T>,
        print: impl Fn(&mut Self, T),
    ) {
        self.put(&[opening, "\n"]);
        self.depth += 1;
        while let Some(item) = items.next() {
            print(self, item);
            self.put(&[if items.len() == 0 { "\n" } else { ",\n" }]);
        }
        self.depth -= 1;
        self.put(&[closing]);
    }
}
