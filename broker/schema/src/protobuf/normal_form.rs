//! The form in which files that say the same look alike. Messages keep their order: records count them.

use std::mem::take;

use indexmap::IndexMap;

use super::scalar::in_decimal;
use super::symbols::{SymbolId, SymbolKind, Symbols};
use super::syntax::{Claim, Claims, Field, FieldBlock, File, Key, Literal, Message, Setting, Shape, Syntax};
use super::{ProtobufSchema, canonical_form};

pub(super) fn of(schema: &ProtobufSchema) -> File {
    let mut file = canonical_form::of(schema);
    let scope = Scope { symbols: &schema.symbols, id: schema.package };
    // A file of nothing but its syntax keeps it, since an empty text is no schema.
    if !file.package.is_empty()
        || !file.top.messages.is_empty()
        || !file.top.enums.is_empty()
        || !file.imports.is_empty()
    {
        file.syntax.take_if(|syntax| *syntax == Syntax::Proto2);
    }
    file.imports.sort();
    file.imports.dedup();
    scope.message(&mut file.top);
    for service in &mut file.services {
        scope.options(&mut service.options);
        for method in &mut service.methods {
            scope.qualify(&mut method.request.type_name);
            scope.qualify(&mut method.response.type_name);
            scope.options(&mut method.options);
        }
    }
    file
}

#[derive(Clone, Copy)]
struct Scope<'a> {
    symbols: &'a Symbols,
    id: SymbolId,
}

impl Scope<'_> {
    fn enter(self, name: &str) -> Self {
        Self { id: self.symbols.enter(self.id, name), ..self }
    }

    fn qualify(self, type_name: &mut String) {
        *type_name = self.symbols.qualify(self.id, type_name);
    }

    fn message(self, message: &mut Message) {
        self.claims(&mut message.reserved);
        self.claims(&mut message.extension_ranges);
        self.options(&mut message.options);
        self.fields(&mut message.fields);
        let mut extends = IndexMap::<String, Vec<Field>>::new();
        for mut extend in take(&mut message.extends) {
            self.qualify(&mut extend.name);
            extends.entry(extend.name).or_default().extend(extend.fields);
        }
        message.extends = extends
            .into_iter()
            .map(|(name, fields)| FieldBlock { name, fields, options: Vec::new() })
            .collect();
        for blocks in [&mut message.oneofs, &mut message.extends] {
            blocks.retain(|block| !block.fields.is_empty());
            for block in blocks {
                self.options(&mut block.options);
                self.fields(&mut block.fields);
            }
        }
        message.oneofs.sort_by_key(|oneof| oneof.fields.first().map(|field| field.number));
        for nested in &mut message.messages {
            self.enter(&nested.name).message(nested);
        }
        for enumeration in &mut message.enums {
            self.claims(&mut enumeration.reserved);
            self.options(&mut enumeration.options);
            enumeration
                .constants
                .sort_by(|one, other| (one.number, &one.name).cmp(&(other.number, &other.name)));
            for constant in &mut enumeration.constants {
                self.options(&mut constant.options);
            }
        }
    }

    fn fields(self, fields: &mut [Field]) {
        fields.sort_by_key(|field| field.number);
        for field in fields {
            self.options(&mut field.options);
            match &mut field.shape {
                Shape::Named(type_name) | Shape::Map { value: type_name, .. } => self.qualify(type_name),
                Shape::Group(group) => self.enter(&group.name).message(group),
            }
        }
    }

    /// One statement for each claim, except where that would multiply options.
    fn claims(self, statements: &mut Vec<Claims>) {
        for mut statement in take(statements) {
            for claim in &mut statement.claims {
                if let Claim::Numbers { first, last } = claim {
                    last.take_if(|last| last == first);
                }
            }
            if statement.options.is_empty() {
                let alone = |claim| Claims { claims: vec![claim], options: Vec::new() };
                statements.extend(statement.claims.into_iter().map(alone));
            } else {
                self.options(&mut statement.options);
                statements.push(statement);
            }
        }
        statements.sort_by(|one, other| one.claims.first().cmp(&other.claims.first()));
    }

    /// An option whose declaration is known gets its full name, and its parts are joined to one value.
    fn options(self, options: &mut Vec<Setting>) {
        let mut joined = IndexMap::new();
        for mut option in take(options) {
            match self.qualify_key(&mut option.key) {
                Some(SymbolKind::Extension { is_repeated: false }) => {
                    join(&mut joined, option.key.clone(), option.whole_value(), option.path.len());
                }
                _ => options.push(option),
            }
        }
        options.extend(joined.into_iter().map(|(key, value)| Setting { key, path: Vec::new(), value }));
        options.sort_by(|one, other| one.key.name.cmp(&other.key.name));
        for option in options {
            self.literal(&mut option.value);
        }
    }

    fn qualify_key(self, key: &mut Key) -> Option<SymbolKind> {
        let extension = key.is_extension.then(|| self.symbols.resolve_extension(self.id, &key.name))??;
        key.name = extension.full_name().into();
        Some(extension.kind)
    }

    fn literal(self, literal: &mut Literal) {
        match literal {
            Literal::Word(word) => *word = in_decimal(word),
            Literal::Quoted(_) => {}
            Literal::List(items) => {
                for item in items.iter_mut() {
                    self.literal(item);
                }
                if items.len() == 1 {
                    *literal = items.remove(0);
                }
            }
            Literal::Message(entries) => {
                for (mut key, mut value) in take(entries) {
                    self.qualify_key(&mut key);
                    self.literal(&mut value);
                    if !matches!(&value, Literal::List(items) if items.is_empty()) {
                        join(entries, key, value, 0);
                    }
                }
                entries.sort_by_cached_key(|key, _| key.in_value());
            }
        }
    }
}

/// The messages along an option's path are one and the same; what is given twice at its end is a list.
fn join(entries: &mut IndexMap<Key, Literal>, key: Key, value: Literal, path_length: usize) {
    match (entries.get_mut(&key), value) {
        (Some(Literal::Message(earlier)), Literal::Message(later)) if path_length > 0 => {
            for (key, value) in later {
                join(earlier, key, value, path_length - 1);
            }
        }
        (Some(earlier), value) => earlier.append(value),
        (None, value) => drop(entries.insert(key, value)),
    }
}
