//! The section `schemas`. A version with an id is from a backup and is put back exactly; one without is registered as usual.

pub(super) mod cluster;
pub(super) mod document;
pub(super) mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::registry::shapes::Definition;

/// The name under which the settings of the whole registry stand among the subjects.
const WHOLE: &str = "";
/// The compatibility level in a config.
const LEVEL: &str = "compatibility";
const DEFAULT_LEVEL: &str = "BACKWARD";
const READWRITE: &str = "READWRITE";
const IMPORT: &str = "IMPORT";

/// By name. Contexts (`:.name:`) and the whole registry are among them, with settings only.
pub(crate) type Subjects = BTreeMap<String, Subject>;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Subject {
    /// As `PUT /config` takes it.
    config: BTreeMap<String, Value>,
    mode: Option<String>,
    /// The oldest first.
    versions: Vec<Version>,
    /// Only of a cluster: wanted schemas that it has in another spelling, with their ids.
    recognized: Vec<(Definition, i32)>,
}

#[derive(Debug, Clone, PartialEq)]
struct Version {
    /// `None`: the registry chooses.
    place: Option<Place>,
    is_deleted: bool,
    definition: Definition,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    version: i32,
    id: i32,
}

impl Subject {
    fn position(&self, number: i32) -> Option<usize> {
        self.versions.iter().position(|one| one.place.is_some_and(|place| place.version == number))
    }

    fn numbered(&self, number: i32) -> Option<&Version> {
        self.versions.get(self.position(number)?)
    }

    /// Whether one of its versions is this schema.
    fn is_same(&self, own: &Version, definition: &Definition) -> bool {
        let is_its = |id: i32| own.place.is_some_and(|place| place.id == id);
        own.definition == *definition
            || self.recognized.iter().any(|(known, id)| is_its(*id) && known == definition)
    }

    /// Whether it has a wanted version: in its place if it names one, otherwise among those that are not deleted.
    fn has(&self, wanted: &Version) -> bool {
        let counts =
            |own: &Version| if wanted.place.is_some() { own.place == wanted.place } else { !own.is_deleted };
        self.versions.iter().any(|own| counts(own) && self.is_same(own, &wanted.definition))
    }
}

/// A name for people.
fn shown(name: &str) -> String {
    if name == WHOLE { "the schema registry".to_owned() } else { format!("subject {name}") }
}
