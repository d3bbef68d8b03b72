//! The steps that make a registry match the files. Pure.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{DEFAULT_LEVEL, IMPORT, LEVEL, Place, READWRITE, Subject, Subjects, Version, WHOLE, shown};
use crate::command::apply::plan::Action;
use crate::failure::Failure;
use crate::registry::shapes::Definition;

/// One change of a subject, or of the whole registry.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Step {
    pub(super) subject: String,
    pub(super) work: Work,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Work {
    Import(Place, Box<Definition>),
    Register(Box<Definition>),
    /// Soft-deletes a version.
    Delete(i32),
    /// Each setting before and after; null is not set. `is_emptied`: none remains.
    Config {
        change: BTreeMap<String, (Value, Value)>,
        is_emptied: bool,
    },
    Mode {
        before: Option<String>,
        after: Option<String>,
    },
}

impl Step {
    pub(in crate::command::apply) fn action(&self) -> Action {
        match self.work {
            Work::Import(..) | Work::Register(_) => Action::Create,
            Work::Config { .. } | Work::Mode { .. } => Action::Change,
            Work::Delete(_) => Action::Delete,
        }
    }

    /// Kind, name and details.
    pub(crate) fn parts(&self) -> (&'static str, String, Vec<String>) {
        let schema = |detail: String| ("schema", self.subject.clone(), vec![detail]);
        let settings = |details| ("settings of", shown(&self.subject), details);
        let text = |value: &Value| match value {
            Value::Null => "(default)".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let line = |name: &str, before: &Value, after: &Value| {
            format!("{name}: {} -> {}", text(before), text(after))
        };
        match &self.work {
            Work::Import(Place { version, id }, definition) => {
                schema(format!("version {version} with ID {id}, {}", definition.schema_type.name()))
            }
            Work::Register(definition) => schema(format!("a new version, {}", definition.schema_type.name())),
            Work::Delete(version) => schema(format!("version {version} (soft delete)")),
            Work::Config { change, .. } => {
                settings(change.iter().map(|(name, (before, after))| line(name, before, after)).collect())
            }
            Work::Mode { before, after } => {
                settings(vec![line("mode", &before.clone().into(), &after.clone().into())])
            }
        }
    }

    fn order(&self) -> u8 {
        match &self.work {
            Work::Mode { after, .. } if after.as_deref().is_none_or(|mode| mode == READWRITE) => 0,
            // Before new versions take their ids, and before settings such as `normalize` and `alias` could change them.
            Work::Import(..) => 1,
            // New versions are not compared with deleted ones.
            Work::Delete(_) => 2,
            Work::Config { .. } => 3,
            Work::Register(_) => 4,
            Work::Mode { .. } => 5,
        }
    }
}

/// Compares. `delete`: subjects that are not wanted are soft-deleted, and wanted ones lose the settings that are not.
pub(crate) fn plan(wanted: &Subjects, current: &Subjects, delete: bool) -> Result<Vec<Step>, Vec<Failure>> {
    let nothing = Subject::default();
    let there = |name: &str| current.get(name).unwrap_or(&nothing);
    let step = |name: &str, work| Step { subject: name.to_owned(), work };
    let (mut steps, mut deletes, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    for (name, version) in dependencies_first(wanted) {
        let (there, definition) = (there(name), || Box::new(version.definition.clone()));
        let Some(place) = version.place else {
            steps.extend((!there.has(version)).then(|| step(name, Work::Register(definition()))));
            continue;
        };
        let was_deleted = there.numbered(place.version).map(|own| own.is_deleted);
        if was_deleted.is_some() && !there.has(version) {
            let text = format!(
                "version {} of subject {name} has a different ID or schema than in the file",
                place.version
            );
            failures.push(
                Failure::new(text).hint("a version cannot change; to add a new one, omit version and id"),
            );
        }
        if was_deleted.is_none_or(|was_deleted| was_deleted && !version.is_deleted) {
            steps.push(step(name, Work::Import(place, definition())));
        }
        if version.is_deleted && was_deleted != Some(true) {
            deletes.push(step(name, Work::Delete(place.version)));
        }
    }
    if delete {
        let gone = dependencies_first(current)
            .into_iter()
            .filter(|(name, one)| !one.is_deleted && !wanted.contains_key(*name));
        deletes.extend(gone.filter_map(|(name, one)| Some(step(name, Work::Delete(one.place?.version)))));
    }
    steps.extend(deletes.into_iter().rev());
    for (name, subject) in wanted {
        let works = [config(name, subject, there(name), delete), mode(name, subject, there(name), delete)];
        steps.extend(works.into_iter().flatten().map(|work| step(name, work)));
    }
    steps.sort_by_key(Step::order);
    if failures.is_empty() { Ok(steps) } else { Err(failures) }
}

fn config(name: &str, wanted: &Subject, there: &Subject, delete: bool) -> Option<Work> {
    let is_emptied = delete && wanted.config.is_empty();
    // Beside other settings the registry always shows a level, even an inherited one, which could never be removed.
    let unwanted = there.config.keys().filter(|key| delete && (is_emptied || *key != LEVEL));
    let mut change = BTreeMap::new();
    for key in wanted.config.keys().chain(unwanted) {
        let [before, after] = [there, wanted].map(|side| side.config.get(key).cloned().unwrap_or_default());
        let is_default = name == WHOLE && key == LEVEL && before.is_null() && after == DEFAULT_LEVEL;
        if before != after && !is_default {
            change.insert(key.clone(), (before, after));
        }
    }
    (!change.is_empty()).then_some(Work::Config { change, is_emptied })
}

fn mode(name: &str, wanted: &Subject, there: &Subject, delete: bool) -> Option<Work> {
    // A restore that was killed leaves one subject in this mode, in which producers cannot register schemas.
    let is_left_over =
        there.mode.as_deref() == Some(IMPORT) && wanted.versions.iter().any(|one| one.place.is_some());
    let after = wanted.mode.clone().filter(|mode| name != WHOLE || mode != READWRITE);
    let is_meant = wanted.mode.is_some() || delete || is_left_over;
    (is_meant && after != there.mode).then(|| Work::Mode { before: there.mode.clone(), after })
}

/// All versions, each after the earlier ones of its subject and after those that it refers to. A circle is cut where it closes; the
/// registry then says what is missing.
fn dependencies_first(subjects: &Subjects) -> Vec<(&str, &Version)> {
    enum Visit<'a> {
        /// So many of a subject's first versions.
        Need(&'a str, &'a Subject, usize),
        Take(&'a str, &'a Version),
    }
    let mut stack: Vec<_> =
        subjects.iter().rev().map(|(name, subject)| Visit::Need(name, subject, usize::MAX)).collect();
    let mut begun: BTreeMap<&str, usize> = BTreeMap::new();
    let mut ordered = Vec::new();
    while let Some(visit) = stack.pop() {
        match visit {
            Visit::Take(name, version) => ordered.push((name, version)),
            Visit::Need(name, subject, count) => {
                let next = begun.entry(name).or_default();
                let Some(version) = subject.versions.get(*next).filter(|_| *next < count) else { continue };
                *next += 1;
                stack.extend([Visit::Need(name, subject, count), Visit::Take(name, version)]);
                stack.extend(version.definition.references.iter().filter_map(|reference| {
                    let (other, target) = subjects
                        .get_key_value(&reference.subject_from(name))
                        .filter(|(other, _)| *other != name)?;
                    // Where the files give no numbers, version N is at most the Nth that they list.
                    let count = target.position(reference.version).map(|position| position + 1);
                    Some(Visit::Need(other, target, count.or(usize::try_from(reference.version).ok())?))
                }));
            }
        }
    }
    ordered
}
