//! Options between their text and their bytes. One that is declared nowhere has only one of these forms.

use std::sync::LazyLock;

use indexmap::IndexMap;

use crate::protobuf::limits::ElementCount;
use crate::protobuf::scalar::Scalar;
use crate::protobuf::symbols::{Member, ROOT, Symbol, SymbolId, Symbols, ValueType};
use crate::protobuf::syntax::{Key, Literal, Setting};
use crate::protobuf::values::gather;
use crate::protobuf::wire::{Raw, Writer};
use crate::protobuf::{imports, text};
use crate::{Budget, SchemaError};

/// The options that need no import: the standard ones and Confluent's.
static BUILT_IN: LazyLock<Symbols> = LazyLock::new(|| {
    let imported = ElementCount::paid(&mut Budget::default(), |count, budget| {
        let file = text::parse("import \"confluent/meta.proto\";", count)?;
        imports::load(&file, &[], |source, count, _| text::parse(source, count), count, budget)
    });
    imported.expect("the built-in files are valid").symbols
});

/// The options in `parts`, which together are a message called `holder`: first the standard ones, then
/// Confluent's, then those that `custom` declares.
pub(super) fn read(
    parts: &[Raw<'_>],
    holder: &str,
    custom: Option<&Symbols>,
    count: &mut ElementCount,
    budget: &mut Budget,
) -> Result<Vec<Setting>, SchemaError> {
    let mut entries = IndexMap::new();
    for (symbols, is_built_in) in [(Some(&*BUILT_IN), true), (custom, false)] {
        let Some(symbols) = symbols else { continue };
        let Some(holder) = symbols.descend(ROOT, holder).map(|id| &symbols[id]) else { continue };
        let mut found: Vec<_> = gather(holder, parts, budget)?.into_values().collect();
        if is_built_in {
            found.sort_by_key(|(member, _)| holder.member_positions.get(&member.number));
        }
        let mut reader = LiteralReader { symbols, count, budget };
        for (member, values) in found {
            if !entries.contains_key(&member.number) {
                entries.insert(member.number, (key_of(member), reader.member(member, &values, 0)?));
            }
        }
    }
    let mut options = Vec::new();
    for (key, value) in entries.into_values() {
        let values = if let Literal::List(items) = value { items } else { vec![value] };
        options.extend(values.into_iter().map(|value| Setting { key: key.clone(), path: Vec::new(), value }));
    }
    Ok(options)
}

fn key_of(member: &Member) -> Key {
    member
        .extension_name()
        .map_or_else(|| Key::plain(&member.name), |name| Key { name: name.into(), is_extension: true })
}

struct LiteralReader<'a> {
    symbols: &'a Symbols,
    count: &'a mut ElementCount,
    budget: &'a mut Budget,
}

impl LiteralReader<'_> {
    fn member(&mut self, member: &Member, values: &[Raw<'_>], depth: usize) -> Result<Literal, SchemaError> {
        if !member.is_repeated() {
            return self.single(member.value_type, values, depth);
        }
        let items = values.chunks(1).map(|value| self.single(member.value_type, value, depth));
        items.collect::<Result<_, _>>().map(Literal::List)
    }

    fn single(
        &mut self,
        value_type: ValueType,
        parts: &[Raw<'_>],
        depth: usize,
    ) -> Result<Literal, SchemaError> {
        self.count.admit(depth)?;
        let last = parts.last().copied().unwrap_or_default();
        Ok(match value_type {
            ValueType::Scalar(Scalar::String | Scalar::Bytes) => Literal::Quoted(last.bytes.into()),
            ValueType::Scalar(scalar) => Literal::Word(scalar.text_of(last)),
            ValueType::Enum(id) => {
                let name = self.symbols[id].constants.get(&last.int32());
                Literal::Word(name.cloned().unwrap_or_else(|| last.int32().to_string()))
            }
            ValueType::Message(id) | ValueType::Group(id) => {
                let (message, mut entries) = (&self.symbols[id], IndexMap::new());
                for (member, values) in gather(message, parts, self.budget)?.into_values() {
                    entries.insert(key_of(member), self.member(member, &values, depth + 1)?);
                }
                // The parameters of decimals are stored with the value first, and their ids depend on it.
                if message.full_name() == "confluent.Meta.ParamsEntry"
                    && matches!(entries.first(), Some((_, Literal::Quoted(key))) if key == b"precision" || key == b"scale")
                {
                    entries.reverse();
                }
                Literal::Message(entries)
            }
        })
    }
}

/// The bytes of a message called `holder` with all of `options` that are declared and fit their types.
pub(super) fn write(options: &[Setting], holder: &str, custom: &Symbols, scope: SymbolId) -> Vec<u8> {
    let writers =
        [LiteralWriter { symbols: custom, scope }, LiteralWriter { symbols: &BUILT_IN, scope: ROOT }];
    let written = options.iter().filter_map(|option| {
        writers.iter().find_map(|writer| {
            let (holder, mut out) =
                (&writer.symbols[writer.symbols.descend(ROOT, holder)?], Writer::default());
            writer.value(writer.member(holder, &option.key)?, &option.whole_value(), &mut out)?;
            Some(out.0)
        })
    });
    written.flatten().collect()
}

struct LiteralWriter<'a> {
    symbols: &'a Symbols,
    scope: SymbolId,
}

impl LiteralWriter<'_> {
    fn member<'m>(&self, message: &'m Symbol, key: &Key) -> Option<&'m Member> {
        if key.is_extension {
            message.member_named(&format!(
                "[{}]",
                self.symbols.resolve_extension(self.scope, &key.name)?.full_name()
            ))
        } else {
            // A group goes by the name of its type.
            message.member_named(&key.name).or_else(|| message.member_named(&key.name.to_ascii_lowercase()))
        }
    }

    fn value(&self, member: &Member, literal: &Literal, out: &mut Writer) -> Option<()> {
        let mut inner = Writer::default();
        let raw = match (literal, member.value_type) {
            (Literal::List(items), _) => {
                return items.iter().try_for_each(|item| self.value(member, item, out));
            }
            (Literal::Word(word), value_type) => {
                Raw { bits: self.symbols.bits_of_word(value_type, word)?, bytes: &[] }
            }
            (Literal::Quoted(bytes), ValueType::Scalar(Scalar::String | Scalar::Bytes)) => {
                Raw { bits: 0, bytes }
            }
            (Literal::Message(entries), ValueType::Message(id) | ValueType::Group(id)) => {
                for (key, value) in entries {
                    // An unknown key must not cost a field the tags beside it: clients encrypt by them.
                    if let Some(member) = self.member(&self.symbols[id], key) {
                        self.value(member, value, &mut inner);
                    }
                }
                Raw { bits: 0, bytes: &inner.0 }
            }
            _ => return None,
        };
        out.field(member.number, member.value_type.wire_type(), raw);
        Some(())
    }
}
