//! Collects the texts that a schema refers to, directly or through others, so that it can be parsed.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_schema::framing::SchemaMark;
use ottla_schema::{Budget, Import, Schema, SchemaType};
use uuid::Uuid;

use crate::content::{Content, Reference};
use crate::request::Wanted;
use crate::state::Entry;
use crate::subject::{DEFAULT_CONTEXT, qualified, split};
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

/// The schema that a record names, which an id alone does not tell: each context counts its own ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Located {
    /// In its context.
    pub id: i32,
    /// With its dot.
    pub context: Arc<str>,
    /// The language of its text.
    pub schema_type: SchemaType,
    /// The subject does not have this schema. Newer records could give it one with the same id.
    pub is_guess: bool,
}

impl Registry {
    /// Finds the schema that a record names. `subject` is where its topic keeps schemas, or empty for the default context.
    ///
    /// A schema of that subject wins, in whatever context. Anybody can use up the same id under another name, but a name needs the same
    /// rights in all contexts.
    pub fn locate(&self, mark: SchemaMark, subject: &str) -> Result<Located, Refusal> {
        let subject = self.unaliased(subject);
        let (context, name) = split(&subject);
        let (own, all): (_, Box<dyn Iterator<Item = &Entry>>) = match mark {
            SchemaMark::Id(id) => (self.entry(context, id), Box::new(self.with_id(id))),
            SchemaMark::Guid(guid) => {
                let guid = Uuid::from_bytes(guid);
                let own = self.with_guid_in(context, guid).chain(self.with_guid(guid)).next();
                (own, Box::new(self.with_guid(guid)))
            }
        };
        let others = all.take_while(|_| context == DEFAULT_CONTEXT && !name.is_empty());
        let used = own
            .into_iter()
            .chain(others)
            .find(|entry| self.uses_in(entry, &qualified(&entry.context, name)).next().is_some());
        let entry = used.or(own).ok_or_else(Refusal::no_schema)?;
        Ok(Located {
            id: entry.id,
            context: Arc::clone(&entry.context),
            schema_type: entry.content.schema_type,
            is_guess: used.is_none() && !name.is_empty(),
        })
    }

    /// A number that stands for a schema for as long as this registry exists: a key for caches.
    pub fn serial(&self, schema: &Located) -> Result<u64, Refusal> {
        self.entry(&schema.context, schema.id).map(|entry| entry.serial).ok_or_else(Refusal::no_schema)
    }

    /// The texts of a schema.
    pub fn source(&self, schema: &Located) -> Result<Source, Refusal> {
        let entry = self.entry(&schema.context, schema.id).ok_or_else(Refusal::no_schema)?;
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
