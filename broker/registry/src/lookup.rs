//! Reads the schema in a request, and finds the version of a subject that has it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_schema::{Budget, Schema, SchemaType};
use serde::Deserialize;

use crate::answer::Shown;
use crate::content::{Content, Reference};
use crate::contract::{Contract, Metadata, RuleSet, or_default};
use crate::references::{REFERENCES_MAX, too_many};
use crate::request::{Shape, Wanted};
use crate::rights::topic_of;
use crate::settings::Config;
use crate::state::{Entry, Version};
use crate::subject::{context_of, qualified};
use crate::turn::Turn;
use crate::{Reason, Refusal, Right};

/// So many of the newest versions are parsed to see whether they are the same schema in another spelling.
const RESPELLED_VERSIONS_MAX: usize = 20;
/// Steps for parsing them: 2 MB of text. Every new schema pays this twice, while other requests wait.
const RESPELLED_STEPS_MAX: u64 = 500_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    schema: Option<String>,
    schema_type: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    references: Vec<Reference>,
    metadata: Option<Metadata>,
    rule_set: Option<RuleSet>,
    id: Option<i32>,
    version: Option<i32>,
}

/// The schema that a request brings for a subject.
pub(crate) struct Candidate<'a> {
    turn: Turn<'a>,
    pub(crate) subject: &'a str,
    /// The settings that count for the subject.
    pub(crate) config: Config,
    pub(crate) content: Content,
    /// The text of the request, if that is a Protobuf descriptor in base64.
    descriptor: Option<Arc<str>>,
    pub(crate) id: Option<i32>,
    pub(crate) version: Option<i32>,
}

/// Whether a subject has a schema.
pub(crate) enum Search<'a> {
    Found(&'a Version),
    New(Box<Schema>),
}

impl<'a> Candidate<'a> {
    pub(crate) fn read(turn: Turn<'a>, subject: &'a str) -> Result<Self, Refusal> {
        let Body { schema, schema_type, references, metadata, rule_set, id, version } =
            turn.request.body()?;
        rule_set.iter().try_for_each(RuleSet::check)?;
        let latest = turn.registry.newest(subject, false).next();
        let may_inherit = schema.is_none() || metadata.is_some() || rule_set.is_some();
        let content = match (schema.filter(|text| !text.trim().is_empty()), latest) {
            (Some(text), _) => {
                let (schema_type, references) =
                    (type_named(schema_type)?, pinned(turn, subject, references)?);
                Content { schema_type, references, metadata, rule_set, text: text.into() }
            }
            // Only metadata or rules change.
            (None, Some(latest)) if may_inherit => {
                Content { metadata, rule_set, ..latest.entry.content.clone() }
            }
            (None, _) => return Err(Reason::InvalidSchema.because("Invalid schema: it is empty")),
        };
        // Clients send 0 or -1 for "none".
        let (id, version) = (id.filter(|id| *id > 0), version.filter(|version| *version > 0));
        let is_descriptor =
            content.schema_type == SchemaType::Protobuf && !content.text.contains([';', '{', ' ']);
        let descriptor = is_descriptor.then(|| Arc::clone(&content.text));
        Ok(Self {
            turn,
            subject,
            config: turn.registry.config_in_force(subject),
            content,
            descriptor,
            id,
            version,
        })
    }

    /// The response with the schema. A client that has sent a descriptor gets it back: Python's client caches the response, and cannot
    /// read Protobuf as text.
    pub(crate) fn show(&self, entry: &Entry, mut shown: Shown<'_>) -> Result<Bytes, Refusal> {
        if let Some(descriptor) = &self.descriptor {
            shown.content.to_mut().text = Arc::clone(descriptor);
        }
        self.turn.show(entry, shown, Shape::Whole)
    }

    /// Parses the text, and replaces it with its canonical or normal form.
    pub(crate) fn parse(&mut self, budget: &mut Budget) -> Result<Schema, Refusal> {
        let schema = self.turn.registry.source_of(context_of(self.subject), &self.content)?.parse(budget)?;
        if self.is_normalized() {
            self.content.text = schema.normalized_text().into();
            self.content.references.sort();
            self.content.references.dedup();
        } else {
            self.content.text = schema.canonical_text().into();
        }
        Ok(schema)
    }

    fn is_normalized(&self) -> bool {
        self.turn.query.is("normalize") || self.config.normalize == Some(true)
    }

    /// The content as a new version would have it: with metadata and rules from the latest version and from the settings.
    pub(crate) fn completed(&self) -> Content {
        let Self { config, content, .. } = self;
        let latest = self.turn.registry.newest(self.subject, false).next().map(|one| &one.entry.content);
        let metadata = content.metadata.as_ref().or_else(|| latest?.metadata.as_ref());
        let rules = content.rule_set.as_ref().or_else(|| latest?.rule_set.as_ref());
        Content {
            metadata: Contract::layered([
                config.default_metadata.as_ref(),
                metadata,
                config.override_metadata.as_ref(),
            ]),
            rule_set: Contract::layered([
                config.default_rule_set.as_ref(),
                rules,
                config.override_rule_set.as_ref(),
            ]),
            schema_type: content.schema_type,
            references: content.references.clone(),
            text: Arc::clone(&content.text),
        }
    }

    /// Producers do this whenever they start. Most of them send the text as it is stored, which needs no parser.
    pub(crate) fn search(&mut self, with_deleted: bool, budget: &mut Budget) -> Result<Search<'a>, Refusal> {
        if let Some(version) = self.identical(with_deleted) {
            return Ok(Search::Found(version));
        }
        let schema = self.parse(budget)?;
        let found = self.identical(with_deleted).or_else(|| self.respelled(with_deleted));
        Ok(found.map_or_else(|| Search::New(Box::new(schema)), Search::Found))
    }

    fn is_meant(&self, version: &Version) -> bool {
        self.version.is_none_or(|number| number == version.number)
    }

    fn identical(&self, with_deleted: bool) -> Option<&'a Version> {
        let registry = self.turn.registry;
        let find = |content: &Content| {
            let entries = registry.with_content(context_of(self.subject), content);
            let uses = entries.into_iter().flat_map(|entry| registry.uses_in(entry, self.subject));
            uses.filter(|version| (with_deleted || !version.is_deleted) && self.is_meant(version)).max_by_key(
                |version| (Some(version.entry.id) == self.id, !version.is_deleted, version.number),
            )
        };
        find(&self.content).or_else(|| find(&self.completed()))
    }

    /// A version that another registry has printed differently, or that has references where the request has their texts inline.
    fn respelled(&self, with_deleted: bool) -> Option<&'a Version> {
        let (registry, completed, mut budget) =
            (self.turn.registry, self.completed(), Budget::new(RESPELLED_STEPS_MAX));
        let wanted = &self.content;
        registry.newest(self.subject, with_deleted).take(RESPELLED_VERSIONS_MAX).find(|version| {
            let stored = &version.entry.content;
            let has_contract =
                |other: &Content| other.metadata == stored.metadata && other.rule_set == stored.rule_set;
            let has_references = stored.references == wanted.references;
            let is_alike = self.is_meant(version)
                && stored.schema_type == wanted.schema_type
                && (has_references || wanted.references.is_empty())
                && (has_contract(wanted) || has_contract(&completed));
            is_alike
                && registry.parse(&version.entry, &mut budget).is_ok_and(|schema| {
                    let text = if has_references {
                        Some(schema.canonical_text())
                    } else {
                        schema.formatted("resolved")
                    };
                    text.as_deref() == Some(&wanted.text)
                })
        })
    }
}

fn type_named(name: Option<String>) -> Result<SchemaType, Refusal> {
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(SchemaType::Avro) };
    SchemaType::from_name(&name).ok_or_else(|| {
        Reason::InvalidSchema.because(format!("Invalid schema type '{name}': use AVRO, JSON or PROTOBUF"))
    })
}

/// Replaces "the latest version" with its number, so that the schema never changes.
fn pinned(turn: Turn<'_>, subject: &str, mut references: Vec<Reference>) -> Result<Vec<Reference>, Refusal> {
    if references.len() > REFERENCES_MAX {
        return Err(too_many());
    }
    let mut numbers = BTreeMap::new();
    for reference in &mut references {
        let target = qualified(context_of(subject), &reference.subject);
        turn.require(Right::Describe(topic_of(&target)))?;
        // Finding the latest version can mean passing many deleted ones.
        let number = numbers.entry((target, reference.version)).or_insert_with_key(|(target, _)| {
            turn.registry.version(target, reference.wanted(), true).ok().map(|found| found.number)
        });
        reference.version = number.ok_or_else(|| reference.dangles())?;
    }
    Ok(references)
}

/// `POST /subjects/NAME`.
pub(crate) fn answer(turn: Turn<'_>, subject: &str) -> Result<Bytes, Refusal> {
    let with_deleted = turn.query.is("deleted");
    turn.registry.version(subject, Wanted::Latest, with_deleted)?;
    let mut candidate = Candidate::read(turn, subject)?;
    match candidate.search(with_deleted, &mut Budget::default())? {
        Search::Found(version) => candidate.show(&version.entry, Shown::version(version)),
        Search::New(_) => Err(Refusal::no_schema()),
    }
}
