//! Answers GET requests. Everybody may read a schema by its id. Lists leave out the subjects that the caller may not see.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_schema::SchemaType;
use serde_json::json;

use crate::answer::{Shown, document, list};
use crate::request::{Read, Shape, Wanted};
use crate::state::{Entry, Version};
use crate::subject::{DEFAULT_CONTEXT, context_of, qualified, split};
use crate::turn::Turn;
use crate::{Reason, Refusal, Registry, Request, compatibility, lookup, settings};

/// Schemas in one response to `/schemas`.
const SCHEMAS_LISTED_MAX: usize = 1_000;
/// At the beginning of `subjectPrefix`: subjects of all contexts.
const ALL_CONTEXTS: &str = ":*:";

pub(crate) fn answer(turn: Turn<'_>, read: &Read) -> Result<Bytes, Refusal> {
    let Turn { registry, query, .. } = turn;
    match read {
        Read::Root => document(&json!({})),
        Read::Types => document(&[SchemaType::Json, SchemaType::Protobuf, SchemaType::Avro]),
        Read::ServerId => {
            let clusters = json!({"kafka-cluster": turn.environment.cluster_id, "schema-registry-cluster": "schema-registry"});
            document(&json!({"scope": {"path": [], "clusters": clusters}, "id": ""}))
        }
        Read::ServerVersion => document(&json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "ottla"})),
        Read::ById(id, shape) => by_id(turn, *id, *shape),
        Read::SubjectsOfId(id) => {
            let subjects: BTreeSet<&str> = uses(turn, *id)?.map(|version| &*version.subject).collect();
            list(query.page(subjects.into_iter()))
        }
        Read::VersionsOfId(id) => list(
            query.page(uses(turn, *id)?).map(|one| json!({"subject": &*one.subject, "version": one.number})),
        ),
        Read::ByGuid(guid) => {
            let entry = registry.with_guid(*guid).next().ok_or_else(Refusal::no_schema)?;
            turn.show(entry, Shown::schema(entry), Shape::Whole)
        }
        Read::IdsOfGuid(guid) => list(
            query.page(registry.with_guid(*guid)).map(|one| json!({"context": &*one.context, "id": one.id})),
        ),
        Read::Schemas => schemas(turn),
        Read::Subjects => {
            let is_listed = |subject: &&str| query.lists(registry.newest(subject, false).next().is_none());
            list(query.page(subjects(turn, ALL_CONTEXTS).filter(is_listed)))
        }
        Read::Contexts => contexts(turn),
        Read::Versions(subject) => versions(turn, &turn.visible(subject)?),
        Read::Version(subject, wanted, shape) => {
            let version = registry.version(&turn.visible(subject)?, *wanted, query.is("deleted"))?;
            turn.show(&version.entry, Shown::version(version), *shape)
        }
        Read::ReferencedBy(subject, wanted) => {
            let version = registry.version(&turn.visible(subject)?, *wanted, true)?;
            let referrers = registry
                .referrers(version)
                .filter(|entry| registry.uses(entry).any(|one| query.lists(one.is_deleted)));
            list(query.page(referrers.map(|entry| entry.id).collect::<BTreeSet<_>>().into_iter()))
        }
        Read::ByMetadata(subject) => by_metadata(turn, &turn.visible(subject)?),
        Read::Lookup(subject) => lookup::answer(turn, &turn.visible(subject)?),
        Read::Compatibility(subject, wanted) => compatibility::answer(turn, &turn.visible(subject)?, *wanted),
        Read::Config(scope) => settings::config(turn, scope),
        Read::Mode(scope) => settings::mode(turn, scope),
    }
}

/// The subject or context in which a request looks for an id.
fn named_subject(registry: &Registry, request: &Request) -> String {
    let context = request.context.as_deref().unwrap_or(DEFAULT_CONTEXT);
    registry.unaliased(&qualified(context, request.query.text("subject").unwrap_or("")))
}

/// The schema if its id is right there, so that [`find`] does not have to look in other contexts.
pub(crate) fn exact<'a>(registry: &'a Registry, request: &Request, id: i32) -> Option<&'a Entry> {
    let subject = named_subject(registry, request);
    let (context, name) = split(&subject);
    registry
        .entry(context, id)
        .filter(|entry| name.is_empty() || registry.uses_in(entry, &subject).next().is_some())
}

/// The schema with an id, and its version in the subject that the request names.
///
/// If the request names no context, the other contexts count too, because records do not say which context their id is from. But an id
/// that the default context has ever given out means another schema only if that one is registered under the subject's name.
fn find(turn: Turn<'_>, id: i32) -> Result<(&Entry, Option<&Version>), Refusal> {
    let Turn { registry, request, query, .. } = turn;
    let given = query.text("subject").unwrap_or("");
    let subject = named_subject(registry, request);
    let (context, name) = split(&subject);
    let is_anywhere = request.context.is_none() && !given.starts_with(":.") && context == DEFAULT_CONTEXT;
    let own = registry.entry(context, id);
    let others = || registry.with_id(id).take_while(|_| is_anywhere);
    let used = |entry: &Entry| registry.uses_in(entry, &qualified(&entry.context, name)).next_back();
    if !name.is_empty()
        && let Some(version) = own.into_iter().chain(others()).find_map(used)
    {
        return Ok((&version.entry, Some(version)));
    }
    let entry = own.or_else(|| others().next().filter(|_| id > registry.highest_id(context)));
    Ok((entry.ok_or_else(|| Reason::SchemaNotFound.because(format!("Schema {id} not found")))?, None))
}

fn by_id(turn: Turn<'_>, id: i32, shape: Shape) -> Result<Bytes, Refusal> {
    let (entry, version) = find(turn, id)?;
    let shown =
        version.filter(|one| turn.sees(&one.subject)).map_or_else(|| Shown::schema(entry), Shown::version);
    let max_id = turn.query.is("fetchMaxId").then(|| turn.registry.highest_id(&entry.context));
    turn.show(entry, Shown { id: None, max_id, ..shown }, shape)
}

fn uses(turn: Turn<'_>, id: i32) -> Result<impl Iterator<Item = &Version>, Refusal> {
    let uses = turn.registry.uses(find(turn, id)?.0);
    Ok(uses.filter(move |version| turn.query.lists(version.is_deleted) && turn.sees(&version.subject)))
}

/// The subjects that fit `subjectPrefix`, including soft-deleted ones.
fn subjects<'a>(turn: Turn<'a>, default_prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let prefix = turn.query.text("subjectPrefix").unwrap_or(default_prefix);
    let of_path = turn.request.context.as_deref();
    let (context, prefix) = match prefix.strip_prefix(ALL_CONTEXTS) {
        Some(rest) => (of_path, rest),
        None if prefix.starts_with(":.") => (Some(context_of(prefix)), split(prefix).1),
        None => (of_path.or(Some(DEFAULT_CONTEXT)), prefix),
    };
    turn.registry.subjects("").filter(move |subject| {
        let (own_context, name) = split(subject);
        context.is_none_or(|context| context == own_context) && name.starts_with(prefix) && turn.sees(subject)
    })
}

fn schemas(turn: Turn<'_>) -> Result<Bytes, Refusal> {
    let Turn { registry, query, .. } = turn;
    let mut aliases: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    if query.is("aliases") {
        for (name, _) in
            registry.configs.iter().filter(|(name, config)| config.alias.is_some() && turn.sees(name))
        {
            aliases.entry(registry.unaliased(name)).or_default().push(name);
        }
    }
    let versions = subjects(turn, "").flat_map(|subject| {
        let latest = registry.newest(subject, query.is("deleted")).next().filter(|_| query.is("latestOnly"));
        registry.versions(subject).filter(move |one| latest.is_none_or(|latest| latest.number == one.number))
    });
    let has_rule = |version: &Version, executor| {
        version.entry.content.rule_set.as_ref().is_some_and(|rules| rules.has_type(executor))
    };
    let versions = versions.filter(|one| {
        query.lists(one.is_deleted) && query.text("ruleType").is_none_or(|name| has_rule(one, name))
    });
    list(query.page(versions).take(SCHEMAS_LISTED_MAX).map(|version| Shown {
        aliases: aliases.get(&*version.subject).map(Vec::as_slice),
        ..Shown::version(version)
    }))
}

fn contexts(turn: Turn<'_>) -> Result<Bytes, Refusal> {
    let is_visible = |name: &&str| {
        let scope = qualified(name, "");
        turn.sees(&scope) || turn.registry.subjects(&scope).any(|subject| turn.sees(subject))
    };
    let others =
        turn.registry.contexts.iter().filter(|(name, context)| context.exists && *name != DEFAULT_CONTEXT);
    let names =
        std::iter::once(DEFAULT_CONTEXT).chain(others.map(|(name, _)| name.as_str()).filter(is_visible));
    let prefix = turn.query.text("contextPrefix").unwrap_or("");
    list(turn.query.page(names.filter(|name| name.starts_with(prefix))))
}

fn versions(turn: Turn<'_>, subject: &str) -> Result<Bytes, Refusal> {
    let Turn { registry, query, .. } = turn;
    let as_negative = query.is("deletedAsNegative");
    registry.version(subject, Wanted::Latest, query.lists(true))?;
    let versions = registry.versions(subject).filter(|version| query.lists(version.is_deleted));
    list(
        query
            .page(versions)
            .map(|one| if one.is_deleted && as_negative { one.number.saturating_neg() } else { one.number }),
    )
}

fn by_metadata(turn: Turn<'_>, subject: &str) -> Result<Bytes, Refusal> {
    let Turn { registry, query, .. } = turn;
    registry.version(subject, Wanted::Latest, query.is("deleted"))?;
    let fits = |version: &&Version| {
        query
            .all("key")
            .zip(query.all("value"))
            .all(|(key, value)| version.entry.content.property(key) == Some(value))
    };
    let version = registry.newest(subject, query.is("deleted")).find(fits).ok_or_else(Refusal::no_schema)?;
    turn.show(&version.entry, Shown::version(version), Shape::Whole)
}
