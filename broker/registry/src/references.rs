//! Collects the texts that a schema refers to, directly or through others, so that it can be parsed.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_schema::framing::SchemaMark;
use ottla_schema::{Budget, Import, Schema, SchemaType};

use crate::content::{Content, Reference};
use crate::request::Wanted;
use crate::state::Entry;
use crate::subject::qualified;
use crate::{Reason, Refusal, Registry};

/// Length of a chain of references.
pub(crate) const DEPTH_MAX: usize = 100;
/// References of one schema and of all schemas that it uses, together.
pub(crate) const REFERENCES_MAX: usize = 10_000;
/// Bytes of all these texts together.
const TEXT_BYTES_MAX: usize = 4 << 20;

/// Everything that is needed to parse a schema. It does not borrow the registry.
#[derive(Debug)]
pub struct Source {
    schema_type: SchemaType,
    text: Arc<str>,
    imports: Vec<Import>,
    bytes: usize,
    references: usize,
}

impl Source {
    /// Parses the texts, if the budget is large enough.
    pub fn parse(&self, budget: &mut Budget) -> Result<Schema, Refusal> {
        budget.spend(self.references)?;
        Ok(Schema::parse_within(self.schema_type, &self.text, &self.imports, budget)?)
    }
}

impl Registry {
    /// A number that stands for the schema that a record names, for as long as this registry exists: a key for caches.
    pub fn serial(&self, mark: SchemaMark) -> Result<u64, Refusal> {
        self.marked(mark).map(|entry| entry.serial).ok_or_else(Refusal::no_schema)
    }

    /// The type of the schema that a record names.
    pub fn schema_type(&self, mark: SchemaMark) -> Result<SchemaType, Refusal> {
        self.marked(mark).map(|entry| entry.content.schema_type).ok_or_else(Refusal::no_schema)
    }

    /// The texts of the schema that a record names.
    pub fn source(&self, mark: SchemaMark) -> Result<Source, Refusal> {
        let entry = self.marked(mark).ok_or_else(Refusal::no_schema)?;
        self.source_of(&entry.context, &entry.content)
    }

    pub(crate) fn parse(&self, entry: &Entry, budget: &mut Budget) -> Result<Schema, Refusal> {
        self.source_of(&entry.context, &entry.content)?.parse(budget)
    }

    pub(crate) fn source_of(&self, context: &str, content: &Content) -> Result<Source, Refusal> {
        let (schema_type, text) = (content.schema_type, Arc::clone(&content.text));
        let mut source = Source { schema_type, bytes: text.len(), text, imports: Vec::new(), references: 0 };
        self.import(context, &content.references, 0, &mut BTreeSet::new(), &mut source)?;
        Ok(source)
    }

    /// Depth first. The first text of a name wins, which also ends cycles.
    fn import<'a>(
        &'a self,
        context: &str,
        references: &'a [Reference],
        depth: usize,
        names: &mut BTreeSet<&'a str>,
        source: &mut Source,
    ) -> Result<(), Refusal> {
        source.references += references.len();
        if depth > DEPTH_MAX || source.references > REFERENCES_MAX || source.bytes > TEXT_BYTES_MAX {
            return Err(too_many());
        }
        for reference in references {
            source.bytes += reference.name.len();
            if !names.insert(&reference.name) {
                continue;
            }
            let found = self.version(&qualified(context, &reference.subject), reference.wanted(), true);
            let Entry { context, content, .. } = &*found.map_err(|_| reference.dangles())?.entry;
            source.bytes += content.text.len();
            self.import(context, &content.references, depth + 1, names, source)?;
            source.imports.push(Import { name: reference.name.clone(), text: Arc::clone(&content.text) });
        }
        Ok(())
    }
}

pub(crate) fn too_many() -> Refusal {
    Reason::InvalidSchema.because(format!(
        "Invalid schema: it can have at most {REFERENCES_MAX} references, {DEPTH_MAX} levels deep, with {TEXT_BYTES_MAX} bytes in total"
    ))
}

impl Reference {
    pub(crate) fn wanted(&self) -> Wanted {
        if self.version == -1 { Wanted::Latest } else { Wanted::Number(self.version) }
    }

    pub(crate) fn dangles(&self) -> Refusal {
        let Self { name, subject, version } = self;
        Reason::InvalidSchema.because(format!(
            "Invalid schema: the reference '{name}' points to version {version} of subject '{subject}', which does not exist"
        ))
    }
}
