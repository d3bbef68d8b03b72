//! The config and the mode of a subject, of a context, and of the whole registry. The narrowest scope that has a value counts.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::answer::document;
use crate::content::ENTRY_BYTES;
use crate::contract::{Contract, Metadata, RuleSet};
use crate::deletes::tombstones;
use crate::records::Record;
use crate::request::bad_body;
use crate::rights::topic_of;
use crate::subject::{GLOBAL, check_name, context_of, qualified, scopes, split};
use crate::turn::{Decision, Turn};
use crate::{Reason, Refusal, Registry, Right};

/// The longest `compatibilityGroup`. A check for compatibility looks it up in every earlier version.
const GROUP_BYTES_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum PolicyName {
    Strict,
    Lenient,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Mode {
    ReadWrite,
    ReadOnly,
    /// Read-only, whatever narrower scopes say.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Schemas bring their ids along.
    Import,
    /// Another registry takes the writes.
    Forward,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Config {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) compatibility_level: Option<Level>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) compatibility_policy: Option<PolicyName>,
    /// A metadata property: only versions with the same value are compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) alias: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) normalize: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) validate_fields: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) override_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_rule_set: Option<RuleSet>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) override_rule_set: Option<RuleSet>,
}

impl Config {
    fn rule_sets(&self) -> impl Iterator<Item = &RuleSet> {
        self.default_rule_set.iter().chain(&self.override_rule_set)
    }

    /// Estimated bytes of memory.
    pub(crate) fn weight(&self) -> usize {
        let mut weight = size_of::<Self>();
        let mut count = |text: &str| weight += ENTRY_BYTES + text.len();
        self.alias.iter().chain(&self.compatibility_group).for_each(|text| count(text));
        self.default_metadata.iter().chain(&self.override_metadata).for_each(|one| one.texts(&mut count));
        self.rule_sets().for_each(|rules| rules.texts(&mut count));
        weight
    }
}

impl Registry {
    pub(crate) fn config_in_force(&self, scope: &str) -> Config {
        let layers = scopes(scope).map(|scope| self.configs.get(&scope));
        let all = || layers.into_iter().flatten();
        Config {
            compatibility_level: Some(all().find_map(|one| one.compatibility_level).unwrap_or_default()),
            compatibility_policy: all().find_map(|one| one.compatibility_policy),
            compatibility_group: all().find_map(|one| one.compatibility_group.clone()),
            alias: layers[0].and_then(|own| own.alias.clone()),
            normalize: all().find_map(|one| one.normalize),
            validate_fields: all().find_map(|one| one.validate_fields),
            default_metadata: all().find_map(|one| one.default_metadata.clone()),
            override_metadata: all().find_map(|one| one.override_metadata.clone()),
            default_rule_set: all().find_map(|one| one.default_rule_set.clone()),
            override_rule_set: all().find_map(|one| one.override_rule_set.clone()),
        }
    }

    /// The subject that a name stands for. An alias of an alias is not followed.
    pub(crate) fn unaliased(&self, subject: &str) -> String {
        match self.configs.get(subject).and_then(|config| config.alias.as_deref()) {
            Some(alias) if !alias.is_empty() && !split(subject).1.is_empty() => {
                qualified(context_of(subject), alias)
            }
            _ => subject.to_owned(),
        }
    }

    pub(crate) fn mode_in_force(&self, scope: &str) -> Mode {
        let layers = scopes(scope).map(|scope| self.modes.get(&scope).copied());
        if layers.contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        layers.into_iter().flatten().next().unwrap_or(Mode::ReadWrite)
    }

    pub(crate) fn check_writable(&self, scope: &str) -> Result<(), Refusal> {
        match self.mode_in_force(scope) {
            Mode::ReadWrite | Mode::Import => Ok(()),
            _ if scope == GLOBAL => Err(Reason::NotPermitted.because("The registry is in read-only mode")),
            _ => Err(Reason::NotPermitted.because(format!("Subject '{scope}' is in read-only mode"))),
        }
    }

    /// What is set for a scope itself. Clients expect a level in it.
    fn own_config(&self, scope: &str) -> Option<Config> {
        let own = self.configs.get(scope).map(|own| (**own).clone());
        let own = own.or_else(|| (scope == GLOBAL).then(Config::default))?;
        Some(Config { compatibility_level: self.config_in_force(scope).compatibility_level, ..own })
    }

    fn own_mode(&self, scope: &str) -> Option<Mode> {
        self.modes.get(scope).copied().or((scope == GLOBAL).then_some(Mode::ReadWrite))
    }
}

/// Everybody may see the settings that their subjects inherit.
fn check_visible(turn: Turn<'_>, scope: &str) -> Result<(), Refusal> {
    if split(scope).1.is_empty() { Ok(()) } else { turn.require(Right::Describe(topic_of(scope))) }
}

pub(crate) fn config(turn: Turn<'_>, scope: &str) -> Result<Bytes, Refusal> {
    check_visible(turn, scope)?;
    if turn.query.is("defaultToGlobal") {
        return document(&turn.registry.config_in_force(scope));
    }
    let not_set = || Reason::ConfigNotSet.because(format!("Subject '{scope}' has no config of its own"));
    document(&turn.registry.own_config(scope).ok_or_else(not_set)?)
}

pub(crate) fn mode(turn: Turn<'_>, scope: &str) -> Result<Bytes, Refusal> {
    check_visible(turn, scope)?;
    if !turn.query.is("defaultToGlobal") && turn.registry.own_mode(scope).is_none() {
        return Err(Reason::ModeNotSet.because(format!("Subject '{scope}' has no mode of its own")));
    }
    document(&json!({"mode": turn.registry.mode_in_force(scope)}))
}

/// Reads a name from a fixed list, in any case.
fn named<T: DeserializeOwned>(value: &Value, reason: Reason, what: &str) -> Result<Option<T>, Refusal> {
    let value = value.as_str().map_or_else(|| value.clone(), |text| text.to_ascii_uppercase().into());
    serde_json::from_value(value).map_err(|error| reason.because(format!("Invalid {what}: {error}")))
}

/// A field that is missing keeps its value, and `null` removes it.
pub(crate) fn set_config(turn: Turn<'_>, scope: &str) -> Result<Decision, Refusal> {
    check_name(scope)?;
    let mut given: Map<String, Value> = turn.request.body()?;
    let old = turn.registry.configs.get(scope);
    let mut fields = old.map_or_else(|| json!({}), |old| json!(old));
    for (name, value) in &given {
        match name.as_str() {
            "compatibility" => {
                fields["compatibilityLevel"] =
                    json!(named::<Level>(value, Reason::InvalidLevel, "compatibility level")?);
            }
            "compatibilityPolicy" => {
                fields[name] = json!(named::<PolicyName>(value, Reason::InvalidLevel, "policy")?);
            }
            // This is its name in responses only.
            "compatibilityLevel" => {}
            _ => fields[name] = value.clone(),
        }
    }
    let config: Config = serde_json::from_value(fields).map_err(bad_body)?;
    config.rule_sets().try_for_each(RuleSet::check)?;
    // Only a name that is given now counts, so that a stored one does not block other changes.
    if given
        .get("compatibilityGroup")
        .and_then(Value::as_str)
        .is_some_and(|name| name.len() > GROUP_BYTES_MAX)
    {
        return Err(Reason::Unprocessable.because(format!(
            "compatibilityGroup is longer than {GROUP_BYTES_MAX} bytes: use a shorter name"
        )));
    }
    if let Some(alias) = given.get("alias").and_then(Value::as_str).filter(|alias| !alias.is_empty()) {
        check_name(alias)?;
        // Otherwise one could lead an administrator's delete to somebody else's subject.
        turn.require(crate::rights::to_configure(alias))?;
    }
    turn.registry.check_writable(scope)?;
    if old.is_none_or(|old| old.weight() < config.weight()) {
        turn.check_room(config.weight())?;
    }
    let stored = json!(config);
    given.retain(|name, value| match name.as_str() {
        "compatibility" => !value.is_null(),
        _ => name != "compatibilityLevel" && stored.get(name).is_some(),
    });
    Ok(Decision {
        records: vec![Record::Config(Some(Box::new(config))).encode(scope)],
        answer: document(&given)?,
    })
}

pub(crate) fn delete_config(turn: Turn<'_>, scope: &str) -> Result<Decision, Refusal> {
    let old = turn.registry.own_config(scope).ok_or_else(|| Refusal::no_subject(scope))?;
    turn.registry.check_writable(scope)?;
    Ok(Decision { records: vec![Record::Config(None).encode(scope)], answer: document(&old)? })
}

pub(crate) fn set_mode(turn: Turn<'_>, scope: &str) -> Result<Decision, Refusal> {
    let registry = turn.registry;
    check_name(scope)?;
    let body: Value = turn.request.body()?;
    let mode: Mode = named(&body["mode"], Reason::InvalidMode, "mode")?
        .ok_or_else(|| Reason::InvalidMode.because("The request has no mode"))?;
    if mode == Mode::Forward && scope != GLOBAL {
        return Err(Reason::InvalidMode.because("Only the whole registry can be in FORWARD mode"));
    }
    if registry.own_mode(scope).is_none() {
        turn.check_room(ENTRY_BYTES)?;
    }
    let mut records = Vec::new();
    if mode == Mode::Import {
        // All subjects of a context share its ids: an import can use them up, or give an old id a new meaning.
        turn.require(Right::AlterClusterConfigs)?;
        if registry.mode_in_force(scope) != Mode::Import && !turn.query.is("force") {
            if registry.versions_in(scope).any(|version| !version.is_deleted) {
                return Err(
                    Reason::NotPermitted.because("Schemas already exist: set force=true to import more")
                );
            }
            let unused =
                registry.versions_in(scope).filter(|version| registry.referrers(version).next().is_none());
            records = tombstones(registry, scope, &unused.collect::<Vec<_>>());
        }
    }
    records.push(Record::Mode(Some(mode)).encode(scope));
    Ok(Decision { records, answer: document(&json!({"mode": mode}))? })
}

pub(crate) fn delete_mode(turn: Turn<'_>, scope: &str) -> Result<Decision, Refusal> {
    let old = turn.registry.own_mode(scope).ok_or_else(|| Refusal::no_subject(scope))?;
    let mut records = vec![Record::Mode(None).encode(scope)];
    if let (context, "") = split(scope)
        && turn.query.is("recursive")
    {
        let inner =
            turn.registry.modes.keys().filter(|other| *other != scope && context_of(other) == context);
        records.extend(inner.map(|other| Record::Mode(None).encode(other)));
    }
    Ok(Decision { records, answer: document(&json!({"mode": old}))? })
}
