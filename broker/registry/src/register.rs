//! Registers a schema under a subject: chooses its id and its version.

use std::sync::Arc;

use bytes::Bytes;
use ottla_schema::{Budget, Schema};

use crate::answer::Shown;
use crate::lookup::{Candidate, Search};
use crate::records::{Record, StoredSchema};
use crate::request::Wanted;
use crate::settings::Mode;
use crate::state::{Entry, Version};
use crate::subject::{DEFAULT_CONTEXT, check_name, context_of, qualified, split};
use crate::turn::{Decision, Turn};
use crate::{Reason, Refusal, Registry, Right, compatibility};

/// Contexts that any user can create. The highest id of a context is kept for ever, so deleting it frees no memory.
pub(crate) const CONTEXTS_FREE: usize = 1_000;

/// The response if the subject has the schema already. That needs no leader, and works in every mode.
pub(crate) fn known(turn: Turn<'_>, subject: &str) -> Result<Option<Bytes>, Refusal> {
    let mut candidate = candidate(turn, subject)?;
    match candidate.search(false, &mut Budget::default())? {
        Search::Found(version) => confirm(turn, &candidate, version).map(Some),
        Search::New(_) => Ok(None),
    }
}

pub(crate) fn decide(turn: Turn<'_>, subject: &str) -> Result<Decision, Refusal> {
    let (mut candidate, mut budget) = (candidate(turn, subject)?, Budget::default());
    let given_text = Arc::clone(&candidate.content.text);
    let schema = match candidate.search(false, &mut budget)? {
        Search::Found(version) => {
            return Ok(Decision { records: Vec::new(), answer: confirm(turn, &candidate, version)? });
        }
        Search::New(schema) => schema,
    };
    let (id, number) = match check_mode(turn.registry, &candidate)? {
        Some(id) => {
            // A backup can have an id twice, with a text that another registry has printed.
            if turn
                .registry
                .entry(context_of(subject), id)
                .is_some_and(|known| known.content.text == given_text)
            {
                candidate.content.text = given_text;
            }
            (id, imported_version(turn.registry, &candidate, id)?)
        }
        None => {
            candidate.content = candidate.completed();
            check_new(turn, &candidate, &schema, &mut budget)?;
            (choose_id(turn.registry, &candidate)?, next_version(turn.registry, &candidate)?)
        }
    };
    store(turn, &candidate, id, number)
}

fn candidate<'a>(turn: Turn<'a>, subject: &'a str) -> Result<Candidate<'a>, Refusal> {
    check_name(subject)?;
    if split(subject).1.is_empty() {
        return Err(Reason::InvalidSubject.because("The subject name is empty"));
    }
    Candidate::read(turn, subject)
}

fn confirm(turn: Turn<'_>, candidate: &Candidate<'_>, version: &Version) -> Result<Bytes, Refusal> {
    let entry = &version.entry;
    if let Some(id) = candidate.id.filter(|id| *id != entry.id) {
        check_mode(turn.registry, candidate)?;
        return Err(Reason::OtherId.because(format!("This schema has the id {}, not {id}", entry.id)));
    }
    candidate.show(entry, Shown::registered(entry, version.number))
}

/// The id to import, if the subject is in that mode.
fn check_mode(registry: &Registry, candidate: &Candidate<'_>) -> Result<Option<i32>, Refusal> {
    let subject = candidate.subject;
    registry.check_writable(subject)?;
    let problem = match (registry.mode_in_force(subject) == Mode::Import, candidate.id) {
        (true, None) => "is in IMPORT mode, so a schema needs an id",
        (false, Some(_)) => "is not in IMPORT mode, so you cannot choose the id",
        (_, id) => return Ok(id),
    };
    Err(Reason::NotPermitted.because(format!("Subject '{subject}' {problem}")))
}

fn check_new(
    turn: Turn<'_>,
    candidate: &Candidate<'_>,
    schema: &Schema,
    budget: &mut Budget,
) -> Result<(), Refusal> {
    schema.check_new()?;
    // A guid does not cover everything. Somebody could register a twin of another user's schema, without its rules.
    if turn
        .registry
        .with_guid(candidate.content.guid())
        .next()
        .is_some_and(|other| other.content != candidate.content)
    {
        return Err(Reason::InvalidSchema
            .because("A different schema has the same guid: change the text or the metadata of yours"));
    }
    for reference in &candidate.content.references {
        let target = qualified(context_of(candidate.subject), &reference.subject);
        turn.registry.version(&target, reference.wanted(), false).map_err(|_| reference.dangles())?;
    }
    if turn.query.is("force") {
        return Ok(());
    }
    let earlier = turn.registry.newest(candidate.subject, false);
    let problems = compatibility::problems(turn.registry, candidate, schema, earlier, budget)?;
    if problems.is_empty() {
        return Ok(());
    }
    // Programs look for the beginning of this sentence.
    Err(Reason::Incompatible.because(format!(
        "Schema being registered is incompatible with an earlier schema for subject \"{}\": {}",
        candidate.subject,
        problems.join("; ")
    )))
}

fn choose_id(registry: &Registry, candidate: &Candidate<'_>) -> Result<i32, Refusal> {
    let context = context_of(candidate.subject);
    let known = registry.with_content(context, &candidate.content).first().map(|entry| entry.id);
    known
        .or_else(|| registry.highest_id(context).checked_add(1))
        .ok_or_else(|| Reason::NotPermitted.because("All ids in this context have been used"))
}

fn next_version(registry: &Registry, candidate: &Candidate<'_>) -> Result<i32, Refusal> {
    let highest = registry.versions(candidate.subject).next_back().map_or(0, |version| version.number.max(0));
    let next = highest.checked_add(1);
    let next =
        next.ok_or_else(|| Reason::NotPermitted.because("All versions of this subject have been used"))?;
    match candidate.version.filter(|given| *given != next) {
        Some(given) => Err(Reason::InvalidSchema.because(format!("The next version is {next}, not {given}"))),
        None => Ok(next),
    }
}

/// An import never changes what an id or a version means.
fn imported_version(registry: &Registry, candidate: &Candidate<'_>, id: i32) -> Result<i32, Refusal> {
    if registry
        .entry(context_of(candidate.subject), id)
        .is_some_and(|known| known.content != candidate.content)
    {
        return Err(Reason::NotPermitted.because(format!("The id {id} belongs to another schema")));
    }
    let Some(number) = candidate.version else { return next_version(registry, candidate) };
    if registry
        .version(candidate.subject, Wanted::Number(number), true)
        .is_ok_and(|known| known.entry.id != id)
    {
        return Err(Reason::NotPermitted.because(format!("Version {number} belongs to another schema")));
    }
    Ok(number)
}

fn store(turn: Turn<'_>, candidate: &Candidate<'_>, id: i32, number: i32) -> Result<Decision, Refusal> {
    let (registry, subject, content) = (turn.registry, candidate.subject, candidate.content.clone());
    let content_bytes = content.weight();
    turn.check_room_in(subject, content_bytes)?;
    let (context, guid) = (context_of(subject), content.guid());
    if !registry.contexts.contains_key(context)
        && context != DEFAULT_CONTEXT
        && registry.contexts.len() >= CONTEXTS_FREE
    {
        turn.require(Right::AlterClusterConfigs)?;
    }
    let entry = Entry { id, context: context.into(), guid, content, content_bytes, serial: 0 };
    let answer = candidate.show(&entry, Shown::registered(&entry, number))?;
    let replaced = registry
        .uses_in(&entry, subject)
        .filter(|old| old.is_deleted && old.number < number && registry.referrers(old).next().is_none());
    // The new version comes first, so that the id always has a subject.
    let stored = StoredSchema { id, guid, content: entry.content, is_deleted: false };
    let mut records = vec![Record::Version(number, Some(Box::new(stored)))];
    records.extend(replaced.map(|old| Record::Version(old.number, None)));
    if context != DEFAULT_CONTEXT && !registry.contexts.get(context).is_some_and(|known| known.exists) {
        records.push(Record::Context { exists: true });
    }
    Ok(Decision { records: records.iter().map(|record| record.encode(subject)).collect(), answer })
}
