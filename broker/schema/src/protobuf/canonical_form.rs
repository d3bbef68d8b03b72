//! Takes out of a file what only a compiler puts in, so that it is the same whichever client sends it.

use std::collections::BTreeSet;

use super::ProtobufSchema;
use super::symbols::{SymbolId, Symbols};
use super::syntax::{Field, File, Key, Message, Shape, camel_case};

/// The schema itself stays as it was written: the message indexes of stored records count spelled-out entries.
pub(super) fn of(schema: &ProtobufSchema) -> File {
    let mut file = schema.file.clone();
    tidy(&mut file.top, &schema.symbols, schema.package);
    file
}

fn tidy(message: &mut Message, symbols: &Symbols, scope: SymbolId) {
    fold_maps(message, symbols, scope);
    let in_blocks = message.oneofs.iter_mut().chain(&mut message.extends).flat_map(|block| &mut block.fields);
    for field in message.fields.iter_mut().chain(in_blocks) {
        if field.json_name() == camel_case(&field.name) {
            field.options.retain(|option| option.key != Key::plain("json_name"));
        }
        if let Shape::Group(group) = &mut field.shape {
            let scope = symbols.enter(scope, &group.name);
            tidy(group, symbols, scope);
        }
    }
    for nested in &mut message.messages {
        tidy(nested, symbols, symbols.enter(scope, &nested.name));
    }
}

/// Writes `map<K, V>` for each list of spelled-out entries that have the name which that implies.
/// The parser of Go's client, like `protoc`, refuses the option `map_entry`.
fn fold_maps(message: &mut Message, symbols: &Symbols, scope: SymbolId) {
    let mut spelled_out: BTreeSet<_> = message.messages.iter().map(|nested| nested.name.clone()).collect();
    for field in message.fields.iter_mut().filter(|field| matches!(field.shape, Shape::Named(_))) {
        let map = symbols[scope].member(field.number).and_then(|member| symbols.map_of(member));
        let Some((entry, key, value)) = map else { continue };
        let [key, value] = [key, value].map(|member| symbols.type_name(member.value_type).into());
        let as_map = Field { label: None, shape: Shape::Map { key, value }, ..field.clone() };
        let implied = as_map.type_name();
        if entry.parent == scope
            && entry.path.ends_with(&format!(".{implied}"))
            && spelled_out.remove(&implied)
        {
            *field = as_map;
        }
    }
    message.messages.retain(|nested| spelled_out.contains(&nested.name));
}
