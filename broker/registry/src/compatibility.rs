//! Compares a new schema with the earlier versions that the subject's compatibility level names.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_schema::{Budget, Policy, Schema};
use serde_json::json;

use crate::answer::document;
use crate::content::Content;
use crate::lookup::Candidate;
use crate::request::Wanted;
use crate::settings::{Level, PolicyName};
use crate::state::Version;
use crate::turn::Turn;
use crate::{Reason, Refusal, Registry};

/// Metadata property with the names that no field may have, separated by commas. It counts if `validateFields` is set.
const RESERVED: &str = "confluent:reserved";

/// Why the schema is not compatible with `earlier`, which begins with the newest version. Empty: it is compatible.
pub(crate) fn problems<'a>(
    registry: &Registry,
    candidate: &Candidate<'_>,
    schema: &Schema,
    earlier: impl Iterator<Item = &'a Version>,
    budget: &mut Budget,
) -> Result<Vec<String>, Refusal> {
    let Candidate { config, content, .. } = candidate;
    let mut earlier = earlier.peekable();
    let mut problems = Vec::new();
    if config.validate_fields == Some(true) {
        problems = reserved_problems(content, schema, earlier.peek().map(|latest| &latest.entry.content));
    }
    let (backward, forward, versions) = match config.compatibility_level.unwrap_or_default() {
        Level::None => (false, false, 0),
        Level::Backward => (true, false, 1),
        Level::BackwardTransitive => (true, false, usize::MAX),
        Level::Forward => (false, true, 1),
        Level::ForwardTransitive => (false, true, usize::MAX),
        Level::Full => (true, true, 1),
        Level::FullTransitive => (true, true, usize::MAX),
    };
    let policy = if config.compatibility_policy == Some(PolicyName::Lenient) {
        Policy::Lenient
    } else {
        Policy::Strict
    };
    let group = config.compatibility_group.as_deref().map(|name| (name, content.property(name)));
    let is_in_group =
        |version: &&Version| group.is_none_or(|(name, value)| version.entry.content.property(name) == value);
    for Version { number, entry, .. } in earlier.filter(is_in_group).take(versions) {
        let old = registry.parse(entry, budget).map_err(|refusal| {
            Reason::InvalidSchema
                .because(format!("Cannot compare the schema with version {number}. {refusal}"))
        })?;
        if backward {
            let found = schema.problems_reading(&old, policy, budget)?;
            problems.extend(
                found
                    .iter()
                    .map(|why| format!("the new schema cannot read data from version {number}: {why}")),
            );
        }
        if forward {
            let found = old.problems_reading(schema, policy, budget)?;
            problems.extend(
                found
                    .iter()
                    .map(|why| format!("version {number} cannot read data from the new schema: {why}")),
            );
        }
        if !problems.is_empty() {
            break;
        }
    }
    Ok(problems)
}

fn reserved(content: &Content) -> BTreeSet<&str> {
    let names = content.property(RESERVED).into_iter().flat_map(|names| names.split(','));
    names.map(str::trim).filter(|name| !name.is_empty()).collect()
}

fn reserved_problems(content: &Content, schema: &Schema, latest: Option<&Content>) -> Vec<String> {
    let names = reserved(content);
    let used = schema.field_names().into_iter().filter(|name| names.contains(name.as_str()));
    let released = latest.into_iter().flat_map(reserved).filter(|name| !names.contains(name));
    used.map(|name| format!("the field name '{name}' is reserved"))
        .chain(released.map(|name| format!("the field name '{name}' must stay reserved")))
        .collect()
}

/// `POST /compatibility/subjects/NAME/versions`, with or without a version.
pub(crate) fn answer(turn: Turn<'_>, subject: &str, wanted: Option<Wanted>) -> Result<Bytes, Refusal> {
    let versions = turn.registry.newest(subject, false);
    let earlier: Vec<&Version> = match wanted {
        None => versions.collect(),
        Some(Wanted::Latest) => versions.take(1).collect(),
        Some(number) => {
            let found = turn.registry.version(subject, number, false);
            vec![found.map_err(|refusal| Reason::VersionNotFound.because(refusal.message))?]
        }
    };
    let compared = Candidate::read(turn, subject).and_then(|mut candidate| {
        let mut budget = Budget::default();
        let schema = candidate.parse(&mut budget)?;
        schema.check_new()?;
        candidate.content = candidate.completed();
        problems(turn.registry, &candidate, &schema, earlier.into_iter(), &mut budget)
    });
    if !turn.query.is("verbose") {
        return document(&json!({"is_compatible": compared?.is_empty()}));
    }
    let messages = match compared {
        Err(refusal) if refusal.is(Reason::InvalidSchema) => vec![refusal.message],
        other => other?,
    };
    document(&json!({"is_compatible": messages.is_empty(), "messages": messages}))
}
