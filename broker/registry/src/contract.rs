//! Metadata and rules that go with a schema (a "data contract"). The registry stores them and checks their form. Clients run the rules.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize};

use crate::{Reason, Refusal};

/// Reads `null` as if the field were missing: the .NET client sends all fields.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// Metadata or rules.
pub(crate) trait Contract: Clone {
    /// Adds `other`, which wins where both have an entry.
    fn merge(&mut self, other: &Self);

    /// All texts, in the order in which they go into the guid.
    fn texts(&self, take: &mut impl FnMut(&str));

    /// The layers that exist, merged; later ones win.
    fn layered(layers: [Option<&Self>; 3]) -> Option<Self> {
        let mut layers = layers.into_iter().flatten();
        let mut merged = layers.next()?.clone();
        layers.for_each(|layer| merged.merge(layer));
        Some(merged)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    sensitive: BTreeSet<String>,
}

impl Contract for Metadata {
    fn merge(&mut self, other: &Self) {
        self.tags.extend(other.tags.clone());
        self.properties.extend(other.properties.clone());
        self.sensitive.extend(other.sensitive.clone());
    }

    fn texts(&self, take: &mut impl FnMut(&str)) {
        let tags = self.tags.iter().flat_map(|(path, tags)| std::iter::once(path).chain(tags));
        tags.chain(pairs(&self.properties)).chain(&self.sensitive).for_each(|text| take(text));
    }
}

fn pairs(map: &BTreeMap<String, String>) -> impl Iterator<Item = &String> {
    map.iter().flat_map(|(key, value)| [key, value])
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RuleSet {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    migration_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    domain_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    encoding_rules: Vec<Rule>,
    /// Where the rules run.
    #[serde(skip_serializing_if = "Option::is_none")]
    enable_at: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    #[serde(deserialize_with = "or_default")]
    name: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    doc: String,
    #[serde(deserialize_with = "or_default")]
    kind: Kind,
    #[serde(deserialize_with = "or_default")]
    mode: RuleMode,
    #[serde(rename = "type", deserialize_with = "or_default")]
    executor: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    tags: BTreeSet<String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    params: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    expr: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    on_success: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    on_failure: String,
    #[serde(deserialize_with = "or_default")]
    disabled: bool,
}

/// We fill in the defaults of this and of [`RuleMode`], because Python's client silently skips a rule that lacks one of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Kind(String);

impl Default for Kind {
    fn default() -> Self {
        Self("TRANSFORM".to_owned())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RuleMode(String);

impl Default for RuleMode {
    fn default() -> Self {
        Self("WRITEREAD".to_owned())
    }
}

/// The last mode of each list stands for both directions.
const MIGRATION_MODES: [&str; 3] = ["UPGRADE", "DOWNGRADE", "UPDOWN"];
const DATA_MODES: [&str; 3] = ["WRITE", "READ", "WRITEREAD"];

impl Rule {
    fn problem(&self, modes: [&str; 3]) -> Option<String> {
        let is_name = self.name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && self.name.chars().all(|one| one.is_alphanumeric() || matches!(one, '_' | '-'));
        let mode = self.mode.0.as_str();
        let has_two_actions = self.on_success.contains(',') || self.on_failure.contains(',');
        Some(if !is_name {
            "needs a name that begins with a letter or _ and contains only letters, digits, _ and -"
                .to_owned()
        } else if self.executor.is_empty() {
            "has no type".to_owned()
        } else if !matches!(self.kind.0.as_str(), "TRANSFORM" | "CONDITION") {
            "must be of kind TRANSFORM or CONDITION".to_owned()
        } else if !modes.contains(&mode) {
            format!("must have one of the modes {}", modes.join(", "))
        } else if has_two_actions && mode != modes[2] {
            format!("can have two actions only in {} mode", modes[2])
        } else {
            return None;
        })
    }
}

impl RuleSet {
    fn all(&self) -> impl Iterator<Item = &Rule> {
        self.migration_rules.iter().chain(&self.domain_rules).chain(&self.encoding_rules)
    }

    pub(crate) fn has_type(&self, executor: &str) -> bool {
        self.all().any(|rule| rule.executor == executor)
    }

    pub(crate) fn check(&self) -> Result<(), Refusal> {
        for (rules, modes) in [
            (&self.migration_rules, MIGRATION_MODES),
            (&self.domain_rules, DATA_MODES),
            (&self.encoding_rules, DATA_MODES),
        ] {
            let mut names = BTreeSet::new();
            for rule in rules {
                let problem = if names.insert(&rule.name) {
                    rule.problem(modes)
                } else {
                    Some("appears twice".to_owned())
                };
                if let Some(problem) = problem {
                    return Err(Reason::InvalidRules.because(format!("The rule '{}' {problem}", rule.name)));
                }
            }
        }
        Ok(())
    }
}

impl Contract for RuleSet {
    fn merge(&mut self, other: &Self) {
        self.enable_at = other.enable_at.clone().or(self.enable_at.take());
        for (own, others) in [
            (&mut self.migration_rules, &other.migration_rules),
            (&mut self.domain_rules, &other.domain_rules),
            (&mut self.encoding_rules, &other.encoding_rules),
        ] {
            let replaced: BTreeSet<_> = others.iter().map(|rule| &rule.name).collect();
            own.retain(|rule| !replaced.contains(&rule.name));
            own.extend_from_slice(others);
        }
    }

    fn texts(&self, take: &mut impl FnMut(&str)) {
        for rule in self.all() {
            [&rule.name, &rule.doc, &rule.kind.0, &rule.mode.0, &rule.executor]
                .into_iter()
                .chain(&rule.tags)
                .chain(pairs(&rule.params))
                .chain([&rule.expr, &rule.on_success, &rule.on_failure])
                .for_each(|text| take(text));
            if rule.disabled {
                take("\u{1}");
            }
        }
        if let Some(place) = self.enable_at.as_deref().filter(|place| *place != "ALL") {
            take(place);
        }
    }
}
