//! Protobuf schemas.
//!
//! A text (`text`) or a descriptor (`descriptor`) becomes a syntax tree (`syntax`), which is printed as the
//! canonical text. Linking it with its imports gives `symbols`, on which `compatibility` and `values` work.
//!
//! A compiler's library does not fit here. The canonical text keeps what a descriptor forgets: how names and
//! numbers were spelled, the order of options, which numbers were reserved together. Registries also hold
//! files that no compiler takes (see `linker`), and all work must stay within `limits` and the budget.

mod built_in;
mod canonical_form;
mod compatibility;
mod descriptor;
mod imports;
mod limits;
mod linker;
mod normal_form;
mod scalar;
mod symbols;
mod syntax;
#[cfg(test)]
mod tests;
mod text;
mod values;
mod wire;
mod without_extensions;

use std::collections::BTreeSet;

use serde_json::Value;

use self::imports::Imported;
use self::limits::ElementCount;
use self::linker::Linked;
use self::symbols::{SymbolId, Symbols};
use self::syntax::File;
use crate::{Budget, Import, SchemaError, framing};

/// The message indexes of the first message of a file, in their short form.
const FIRST_MESSAGE: u8 = 0;

/// A `.proto` file with all that it imports.
#[derive(Debug)]
pub(crate) struct ProtobufSchema {
    file: File,
    symbols: Symbols,
    package: SymbolId,
    missing_imports: BTreeSet<String>,
    flaw: Option<String>,
}

impl ProtobufSchema {
    #[cfg(test)]
    fn parse(source: &str, imports: &[Import]) -> Result<Self, SchemaError> {
        Self::parse_within(source, imports, &mut Budget::default())
    }

    /// `source` is the text of a file, or a `FileDescriptorProto` in base64.
    pub(crate) fn parse_within(
        source: &str,
        imports: &[Import],
        budget: &mut Budget,
    ) -> Result<Self, SchemaError> {
        let Some(bytes) = descriptor::from_base64(source) else {
            return Self::link(imports, budget, |count, _| text::parse(source, count));
        };
        // A descriptor has its options by number, and may itself declare them: so it is read twice.
        let bare =
            Self::link(imports, budget, |count, budget| descriptor::read(&bytes, None, count, budget))?;
        let printed = text::print(&ElementCount::paid(budget, |count, budget| {
            descriptor::read(&bytes, Some(&bare.symbols), count, budget)
        })?);
        drop(bare);
        budget.spend_on_bytes(printed.len())?;
        // The text is what gets stored, so it is the text that must be valid.
        Self::link(imports, budget, |count, _| text::parse(&printed, count))
    }

    fn link(
        imports: &[Import],
        budget: &mut Budget,
        read: impl FnOnce(&mut ElementCount, &mut Budget) -> Result<File, SchemaError>,
    ) -> Result<Self, SchemaError> {
        ElementCount::paid(budget, |count, budget| {
            let file = read(count, budget)?;
            let Imported { mut symbols, missing } =
                imports::load(&file, imports, read_import, count, budget)?;
            let Linked { package, flaw } = linker::link(&file, false, &mut symbols, count)?;
            Ok(Self { file, symbols, package, missing_imports: missing, flaw })
        })
    }

    pub(crate) fn check_new(&self) -> Result<(), SchemaError> {
        self.flaw.clone().map_or(Ok(()), |flaw| Err(SchemaError::Invalid(flaw)))
    }

    pub(crate) fn canonical_text(&self) -> String {
        text::print(&canonical_form::of(self))
    }

    pub(crate) fn normalized_text(&self) -> String {
        text::print(&normal_form::of(self))
    }

    pub(crate) fn formatted(&self, format: &str) -> Option<String> {
        match format {
            "serialized" => {
                Some(descriptor::to_base64(&self.file, &self.symbols, self.package, &self.missing_imports))
            }
            "ignore_extensions" => Some(text::print(&without_extensions::of(canonical_form::of(self)))),
            _ => None,
        }
    }

    pub(crate) fn record_name(&self, message_indexes: &[u32]) -> Option<String> {
        let message =
            self.message_at(if message_indexes.is_empty() { &[0] } else { message_indexes }).ok()?;
        Some(self.symbols[message].full_name().into())
    }

    /// Of all messages at the top of the file, since a record can be any of them.
    pub(crate) fn field_names(&self) -> Vec<String> {
        let fields = self.file.top.messages.iter().flat_map(syntax::Message::own_fields);
        fields.map(|(field, _)| field.name.clone()).collect()
    }

    pub(crate) fn problems_reading(
        &self,
        writer: &Self,
        budget: &mut Budget,
    ) -> Result<Vec<String>, SchemaError> {
        compatibility::problems(self, writer, budget)
    }

    /// Writes `value` as the first message of the file.
    pub(crate) fn encode(
        &self,
        value: &Value,
        out: &mut Vec<u8>,
        budget: &mut Budget,
    ) -> Result<(), SchemaError> {
        let payload = values::encode(&self.symbols, self.message_at(&[0])?, value, budget)?;
        out.push(FIRST_MESSAGE);
        out.extend(payload);
        Ok(())
    }

    pub(crate) fn decode(&self, bytes: &[u8], budget: &mut Budget) -> Result<Value, SchemaError> {
        let (indexes, payload) = framing::message_indexes(bytes)
            .ok_or_else(|| SchemaError::Mismatch("the record does not begin with message indexes".into()))?;
        values::decode(&self.symbols, self.message_at(&indexes)?, payload, budget)
    }

    fn message_at(&self, indexes: &[u32]) -> Result<SymbolId, SchemaError> {
        let found = indexes.iter().try_fold((&self.file.top, self.package), |(parent, scope), &index| {
            let message = parent.messages.get(index as usize)?;
            Some((message, self.symbols.child(scope, &message.name)?))
        });
        let absent = || SchemaError::Mismatch(format!("the schema has no message at index path {indexes:?}"));
        found.map(|(_, id)| id).ok_or_else(absent)
    }
}

fn read_import(source: &str, count: &mut ElementCount, budget: &mut Budget) -> Result<File, SchemaError> {
    match descriptor::from_base64(source) {
        Some(bytes) => descriptor::read(&bytes, None, count, budget),
        None => text::parse(source, count),
    }
}
