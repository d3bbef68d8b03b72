//! Reads what the registry has, and carries out steps.

use std::collections::{BTreeMap, BTreeSet};

use ottla_schema::Schema;
use serde_json::{Map, Value, json};

use super::plan::{Step, Work};
use super::{DEFAULT_LEVEL, IMPORT, LEVEL, Place, READWRITE, Subject, Subjects, Version, WHOLE, shown};
use crate::failure::Failure;
use crate::output::visible;
use crate::registry::shapes::Definition;
use crate::registry::{Registry, gather, setting_path, version_path};

fn path(kind: &str, name: &str) -> String {
    setting_path(kind, Some(name).filter(|name| *name != WHOLE))
}

/// Everything, for a backup.
pub(crate) async fn read_all(registry: &Registry) -> Result<Subjects, Failure> {
    let mut subjects = versions(registry).await?;
    for context in registry.get::<Vec<String>>("/contexts").await? {
        subjects.entry(if context == "." { WHOLE.to_owned() } else { format!(":{context}:") }).or_default();
    }
    gather(subjects.iter_mut().map(|(name, subject)| read_settings(registry, name, subject))).await?;
    Ok(subjects)
}

/// All versions, and of the wanted subjects also the settings.
pub(crate) async fn read(registry: &Registry, wanted: &Subjects) -> Result<Subjects, Failure> {
    let mut subjects = versions(registry).await?;
    for name in wanted.keys() {
        subjects.entry(name.clone()).or_default();
    }
    let pairs = subjects.iter_mut().filter_map(|(name, subject)| Some((name, subject, wanted.get(name)?)));
    gather(pairs.map(|(name, subject, wanted)| async move {
        for version in &wanted.versions {
            let definition = &version.definition;
            if !subject.versions.is_empty()
                && !subject.has(version)
                && let Some(found) = registry.look_up(name, definition, version.place.is_some()).await?
            {
                subject.recognized.push((definition.clone(), found.id));
            }
        }
        read_settings(registry, name, subject).await
    }))
    .await?;
    Ok(subjects)
}

async fn versions(registry: &Registry) -> Result<Subjects, Failure> {
    let mut subjects = Subjects::new();
    for one in registry.all_versions().await? {
        for alias in one.aliases {
            subjects.entry(alias).or_default();
        }
        let place = Some(Place { version: one.version, id: one.id });
        let version = Version { place, is_deleted: one.deleted, definition: one.definition };
        subjects.entry(one.subject).or_default().versions.push(version);
    }
    Ok(subjects)
}

/// Leaves out what the whole registry has by default.
async fn read_settings(registry: &Registry, name: &str, subject: &mut Subject) -> Result<(), Failure> {
    subject.config = registry.get_optional(&path("config", name)).await?.unwrap_or_default();
    let level =
        subject.config.remove("compatibilityLevel").filter(|level| name != WHOLE || level != DEFAULT_LEVEL);
    subject.config.extend(level.map(|level| (LEVEL.to_owned(), level)));
    subject.mode =
        mode(registry, &path("mode", name)).await?.filter(|mode| name != WHOLE || mode != READWRITE);
    Ok(())
}

async fn mode(registry: &Registry, target: &str) -> Result<Option<String>, Failure> {
    let answer = registry.get_optional::<BTreeMap<String, String>>(target).await?;
    Ok(answer.and_then(|mut answer| answer.remove("mode")))
}

async fn set_mode(registry: &Registry, name: &str, mode: Option<&str>) -> Result<(), Failure> {
    match mode {
        // Without `force`, IMPORT is refused if there are versions, and removes soft-deleted ones.
        Some(mode) => {
            registry.put(&format!("{}?force=true", path("mode", name)), &json!({ "mode": mode })).await
        }
        None => registry.unset(&path("mode", name)).await,
    }
}

/// Has the registry check the new versions whose outcome does not depend on an earlier step.
pub(crate) async fn check(registry: &Registry, steps: impl Iterator<Item = &Step>) -> Vec<Failure> {
    let mut failures = Vec::new();
    let mut changed = BTreeSet::new();
    for Step { subject, work } in steps {
        if subject == WHOLE || subject.ends_with(':') {
            // Subjects inherit these settings.
            break;
        }
        if changed.insert(subject)
            && let Work::Register(definition) = work
            && !definition.references.iter().any(|one| changed.contains(&one.subject_from(subject)))
        {
            let failure = match registry.check(subject, definition, None).await {
                Ok(verdict) if verdict.is_compatible => continue,
                Ok(verdict) => Failure::new(verdict.messages.join("; ")),
                Err(failure) => failure,
            };
            failures.push(failure.prefixed(&format!("cannot add a version to subject {subject}: ")));
        }
    }
    failures
}

/// Makes one step.
pub(crate) async fn carry_out(registry: &Registry, Step { subject, work }: &Step) -> Result<(), Failure> {
    if matches!(work, Work::Import(..) | Work::Delete(_)) {
        let config: Value = registry.get_optional(&path("config", subject)).await?.unwrap_or_default();
        // The registry would change the versions of that other subject.
        if let Some(other) = config["alias"].as_str().filter(|other| !other.is_empty()) {
            return Err(Failure::new(format!("subject {subject} is an alias of {other}"))
                .hint("to change its own versions, first apply 'configs: {alias: null}'"));
        }
    }
    let result = match work {
        Work::Import(place, definition) => import(registry, subject, *place, definition).await,
        Work::Register(definition) => {
            registry.register(subject, &definition.to_request(), false).await.map(drop)
        }
        Work::Delete(version) => {
            registry.delete::<i32>(&version_path(subject, Some(*version))).await.map(drop)
        }
        Work::Config { is_emptied: true, .. } => registry.unset(&path("config", subject)).await,
        Work::Config { change, .. } => {
            let body: Map<_, _> =
                change.iter().map(|(name, (_, after))| (name.clone(), after.clone())).collect();
            registry.put(&path("config", subject), &Value::Object(body)).await
        }
        Work::Mode { after, .. } => set_mode(registry, subject, after.as_deref()).await,
    };
    result.map_err(|failure| failure.prefixed(&format!("{}: ", shown(subject))))
}

/// Only this subject is in IMPORT mode, and only for this moment, so the producers of all others go on working.
async fn import(
    registry: &Registry,
    subject: &str,
    place: Place,
    definition: &Definition,
) -> Result<(), Failure> {
    let own = mode(registry, &path("mode", subject)).await?;
    let in_force = mode(registry, &format!("{}?defaultToGlobal=true", path("mode", subject))).await?;
    if let Some(mode) = in_force.filter(|mode| mode != READWRITE && mode != IMPORT) {
        return Err(Failure::new(format!("its mode is {mode}")).hint("set 'mode: READWRITE' in the file"));
    }
    // The registry prints the text again, and the GUID depends on it: what was stored in normal form must be stored so again.
    let imports = registry.imports(subject, definition).await?;
    let normalize = Schema::parse(definition.schema_type, &definition.schema, &imports).is_ok_and(|schema| {
        schema.canonical_text() != definition.schema && schema.normalized_text() == definition.schema
    });
    let mut request = definition.to_request();
    request["id"] = place.id.into();
    request["version"] = place.version.into();
    set_mode(registry, subject, Some(IMPORT)).await?;
    let stored = registry.register(subject, &request, normalize).await;
    let reset = set_mode(registry, subject, own.as_deref()).await;
    if stored?.definition.schema != definition.schema {
        let (version, subject) = (place.version, visible(subject, |_| false));
        eprintln!(
            "warning: the registry reformatted version {version} of {subject}: it keeps its ID, but has a new GUID"
        );
    }
    reset
}
