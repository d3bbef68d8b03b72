//! Deletes versions, subjects and contexts. A soft delete hides a version, but consumers can still read its schema by id. Only after
//! that can it be deleted permanently.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::answer::{document, list};
use crate::records::{HIGHEST_ID, Record, StoredSchema};
use crate::request::Wanted;
use crate::state::Version;
use crate::subject::{context_of, qualified};
use crate::turn::{Decision, Turn};
use crate::{LogRecord, Reason, Refusal, Registry};

pub(crate) fn subject(turn: Turn<'_>, subject: &str) -> Result<Decision, Refusal> {
    let (registry, is_permanent) = (turn.registry, turn.query.is("permanent"));
    match (registry.version(subject, Wanted::Latest, true)?.is_deleted, is_permanent) {
        (true, false) => {
            return Err(Reason::SubjectSoftDeleted.because(format!("Subject '{subject}' {IS_DELETED}")));
        }
        (false, true) => {
            return Err(Reason::SubjectNotSoftDeleted.because(format!("Subject '{subject}' {IS_LIVE}")));
        }
        _ => {}
    }
    let versions: Vec<_> = registry.versions(subject).filter(|one| one.is_deleted == is_permanent).collect();
    check_deletable(registry, subject, &versions)?;
    let records = if is_permanent {
        removal(registry, subject, &versions)
    } else {
        // Compaction replaces the subject's previous record of this type, so this one must cover that one's versions too.
        let highest = registry.versions(subject).next_back().map(|version| version.number);
        vec![Record::DeleteSubject(highest).encode(subject)]
    };
    Ok(Decision { records, answer: list(versions.iter().map(|version| version.number))? })
}

const IS_DELETED: &str = "was soft deleted. Set permanent=true to delete it permanently";
const IS_LIVE: &str = "must be soft deleted before you can delete it permanently";

pub(crate) fn version(turn: Turn<'_>, subject: &str, wanted: Wanted) -> Result<Decision, Refusal> {
    let (registry, is_permanent) = (turn.registry, turn.query.is("permanent"));
    let version = registry.version(subject, wanted, is_permanent || wanted != Wanted::Latest)?;
    let Version { number, entry, .. } = version;
    let name = format!("Version {number} of subject '{subject}'");
    match (version.is_deleted, is_permanent) {
        (true, false) => return Err(Reason::VersionSoftDeleted.because(format!("{name} {IS_DELETED}"))),
        (false, true) => return Err(Reason::VersionNotSoftDeleted.because(format!("{name} {IS_LIVE}"))),
        _ => {}
    }
    check_deletable(registry, subject, &[version])?;
    let records = if is_permanent {
        removal(registry, subject, &[version])
    } else {
        let stored =
            StoredSchema { id: entry.id, guid: entry.guid, content: entry.content.clone(), is_deleted: true };
        vec![Record::Version(*number, Some(Box::new(stored))).encode(subject)]
    };
    Ok(Decision { records, answer: document(number)? })
}

pub(crate) fn context(turn: Turn<'_>, scope: &str) -> Result<Decision, Refusal> {
    if turn.registry.versions_in(scope).next().is_some() {
        return Err(
            Reason::ContextNotEmpty.because("The context still has subjects: delete them permanently first")
        );
    }
    let known = turn.registry.contexts.get(context_of(scope));
    let records = known.map(|_| Record::Context { exists: false }.encode(scope)).into_iter().collect();
    Ok(Decision { records, answer: Bytes::new() })
}

/// Versions of one subject can go together if nobody else needs them. A soft-deleted schema needs its references to exist, but they
/// can be soft-deleted too.
fn check_deletable(registry: &Registry, subject: &str, versions: &[&Version]) -> Result<(), Refusal> {
    registry.check_writable(subject)?;
    let numbers: BTreeSet<i32> = versions.iter().map(|version| version.number).collect();
    let stays = |other: &&Version| &*other.subject != subject || !numbers.contains(&other.number);
    // One schema can refer to all of these versions, and have many versions itself.
    let mut seen = BTreeSet::new();
    for version in versions {
        let schemas = registry.referrers(version).filter(|entry| seen.insert(entry.serial));
        let mut referrers = schemas.flat_map(|entry| registry.uses(entry)).filter(stays);
        if let Some(other) = referrers.find(|other| version.is_deleted || !other.is_deleted) {
            return Err(Reason::Referenced.because(format!(
                "The schema with id {} refers to version {} of subject '{subject}': delete that schema first",
                other.entry.id, version.number
            )));
        }
    }
    Ok(())
}

/// Removes versions of a subject for good, and with the last one its settings.
fn removal(registry: &Registry, subject: &str, versions: &[&Version]) -> Vec<LogRecord> {
    let mut records = tombstones(registry, subject, versions);
    if registry.versions(subject).count() == versions.len() {
        records.push(Record::DeleteSubject(None).encode(subject));
        records.extend(registry.configs.get(subject).map(|_| Record::Config(None).encode(subject)));
        records.extend(registry.modes.get(subject).map(|_| Record::Mode(None).encode(subject)));
    }
    records
}

/// Removes versions of one context. The highest id is written first, because compaction may remove the only record that has it. Newer
/// versions go before older ones, to which they may refer.
pub(crate) fn tombstones(registry: &Registry, scope: &str, versions: &[&Version]) -> Vec<LogRecord> {
    let context = context_of(scope);
    let highest = versions
        .first()
        .map(|_| Record::HighestId(registry.highest_id(context)).encode(&qualified(context, HIGHEST_ID)));
    let removed =
        versions.iter().rev().map(|version| Record::Version(version.number, None).encode(&version.subject));
    highest.into_iter().chain(removed).collect()
}
