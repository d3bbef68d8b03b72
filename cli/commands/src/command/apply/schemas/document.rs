//! The section as it stands in files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{IMPORT, LEVEL, Place, READWRITE, Subject, Subjects, Version, WHOLE, shown};
use crate::command::apply::duplicates::twice;
use crate::failure::Failure;
use crate::registry::shapes::{self, Definition, LEVELS, Reference, one_of};

const MODES: [&str; 5] = [READWRITE, "READONLY", "READONLY_OVERRIDE", IMPORT, "FORWARD"];
/// The registry ignores settings that it does not know, so a misspelt one would never take effect.
const SETTINGS: [&str; 9] = [
    "alias",
    "compatibilityGroup",
    "compatibilityPolicy",
    "defaultMetadata",
    "defaultRuleSet",
    "normalize",
    "overrideMetadata",
    "overrideRuleSet",
    "validateFields",
];

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SubjectEntry {
    /// None for the settings of the whole registry.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    subject: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    compatibility: Option<String>,
    /// The other settings, by their names in the registry's API.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    configs: BTreeMap<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    versions: Vec<VersionEntry>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct VersionEntry {
    version: Option<i32>,
    id: Option<i32>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
    r#type: Option<String>,
    schema: Option<String>,
    /// Instead of `schema`; from the document's folder.
    #[serde(skip_serializing)]
    file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<Value>,
}

/// Adds the entries of one document.
pub(crate) fn add(subjects: &mut Subjects, entries: Vec<SubjectEntry>, folder: &Path) -> Result<(), Failure> {
    for entry in entries {
        let name = entry.subject.strip_prefix(":.:").unwrap_or(&entry.subject).to_owned();
        let shown = shown(&name);
        let subject = entry.read(folder).map_err(|reason| Failure::usage(format!("{shown}: {reason}")))?;
        if subjects.insert(name, subject).is_some() {
            return Err(twice(&format!("{shown} is")));
        }
    }
    Ok(())
}

/// What there is, as entries.
pub(crate) fn entries(subjects: Subjects) -> Vec<SubjectEntry> {
    let version = |Version { place, is_deleted, definition }| VersionEntry {
        version: place.map(|place| place.version),
        id: place.map(|place| place.id),
        deleted: is_deleted,
        r#type: Some(definition.schema_type.name().to_owned()),
        schema: Some(definition.schema),
        file: None,
        references: definition.references,
        metadata: definition.metadata,
        rule_set: definition.rule_set,
    };
    let entry = |(name, mut subject): (String, Subject)| SubjectEntry {
        subject: name,
        compatibility: subject.config.remove(LEVEL).and_then(|level| level.as_str().map(str::to_owned)),
        configs: subject.config,
        mode: subject.mode,
        versions: subject.versions.into_iter().map(version).collect(),
    };
    subjects.into_iter().filter(|(_, subject)| *subject != Subject::default()).map(entry).collect()
}

impl SubjectEntry {
    fn read(self, folder: &Path) -> Result<Subject, String> {
        if self.subject == WHOLE && !self.versions.is_empty() {
            return Err("an entry with versions needs a subject".to_owned());
        }
        let mut config = self.configs;
        if let Some(name) = config.keys().find(|name| !SETTINGS.contains(&name.as_str())) {
            return Err(format!("unknown config '{name}'; use one of: {}", SETTINGS.join(", ")));
        }
        let word = |names: &[&str], text: String| {
            one_of(names, &text).map_err(|hint| format!("'{text}' is not valid; {hint}"))
        };
        if let Some(level) = self.compatibility {
            config.insert(LEVEL.to_owned(), word(&LEVELS, level)?.into());
        }
        let mode = self.mode.map(|mode| word(&MODES, mode)).transpose()?;
        let mut numbers = BTreeSet::new();
        if let Some(number) =
            self.versions.iter().filter_map(|one| one.version).find(|one| !numbers.insert(*one))
        {
            return Err(format!("version {number} is defined more than once"));
        }
        let versions = self.versions.into_iter().map(|one| one.read(folder)).collect::<Result<_, _>>()?;
        Ok(Subject { config, mode, versions, recognized: Vec::new() })
    }
}

impl VersionEntry {
    fn read(self, folder: &Path) -> Result<Version, String> {
        let place = match (self.version, self.id) {
            (Some(version @ 1..), Some(id @ 1..)) => Some(Place { version, id }),
            (None, None) if !self.deleted => None,
            _ => return Err("to restore a version, specify both version and id, each at least 1; for a new one, omit version, id and deleted".to_owned()),
        };
        // With "the latest", the same file would mean another schema after it has been applied.
        if let Some(reference) = self.references.iter().find(|reference| reference.version < 1) {
            return Err(format!("the reference {} needs a version of at least 1", reference.name));
        }
        let schema = match (self.schema, &self.file) {
            (Some(schema), None) => schema,
            (None, Some(file)) => shapes::read_file(&folder.join(file)).map_err(|error| error.to_string())?,
            _ => return Err("each version needs either schema or file".to_owned()),
        };
        let schema_type = match self.r#type {
            Some(name) => {
                shapes::schema_type(&name).map_err(|hint| format!("unknown type '{name}'; {hint}"))?
            }
            None => shapes::guess_type(&self.file.unwrap_or_default(), &schema),
        };
        let Self { references, metadata, rule_set, .. } = self;
        let definition = Definition { schema, schema_type, references, metadata, rule_set };
        Ok(Version { place, is_deleted: self.deleted, definition })
    }
}
